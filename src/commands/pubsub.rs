//! The commands of Pub/Sub.
//!
//! Subscribing runs on every core in use, because each has its own view of the table. Publishing runs on the client's core.

use bytes::Bytes;

use crate::base::glob;
use crate::commands::data::arguments::unknown_form;
use crate::engine::context::Context;
use crate::engine::core::Effect;
use crate::engine::error::CommandError;
use crate::engine::origin::Check;
use crate::engine::pubsub::{publish, publish_in_shard, update_client, write_confirmation};
use crate::engine::routing;
use crate::engine::row::{CommandRow, Run};
use crate::engine::spec::{Access, Arity, CommandResult, CommandSpec, Flags, Group, Keys, Part, Trait};
use crate::engine::subscriptions::{Kind, Subscriptions};
use crate::resp::{Args, write_request};

/// Messages change no data and have no place in a file, but replicas are sent all of them. In a cluster they go over the bus, once:
/// what a primary's stream or a file has of them was told by whoever wrote it.
fn tell_others(cx: &mut Context<'_>, args: &Args<'_>, is_sharded: bool) {
    if cx.core.view.cluster.enabled {
        if cx.caller.origin.applies(Check::Consequences) {
            let (channel, message) = (Bytes::copy_from_slice(&args[1]), Bytes::copy_from_slice(&args[2]));
            cx.core.effects.push(Effect::Broadcast { channel, message, is_sharded });
        }
    } else if cx.core.view.replication.feeds {
        let mut bytes = Vec::new();
        write_request(&mut bytes, args.iter());
        cx.core.effects.push(Effect::ForReplicas(bytes));
        cx.core.dependencies().note_writer(cx.caller.client);
    }
}

/// PUBLISH channel message: the number of receivers.
fn publish_command(cx: &mut Context<'_>, args: &Args<'_>) -> CommandResult {
    tell_others(cx, args, false);
    let receivers = publish(cx.core, &args[1], &args[2]);
    cx.reply.integer(receivers as i64);
    Ok(())
}

/// SPUBLISH shardchannel message.
fn spublish(cx: &mut Context<'_>, args: &Args<'_>) -> CommandResult {
    tell_others(cx, args, true);
    let receivers = publish_in_shard(cx.core, &args[1], &args[2]);
    cx.reply.integer(receivers as i64);
    Ok(())
}

/// One line of the answer to an unsubscription: the name, if there was one, and how many are left.
type Confirmation = (Option<Vec<u8>>, usize);

/// A core's share of a subscription: how many the client had before, and for each argument whether it has added one.
type Additions = (usize, Vec<bool>);

/// What a command subscribes to, if anything.
pub fn subscribed_kind(spec: &CommandSpec) -> Option<Kind> {
    match spec.name {
        "subscribe" => Some(Kind::Channel),
        "psubscribe" => Some(Kind::Pattern),
        "ssubscribe" => Some(Kind::Shard),
        _ => None,
    }
}

fn subscribe(cx: &mut Context<'_>, args: &Args<'_>, kind: Kind) -> Result<Part, CommandError> {
    let client = cx.caller.client;
    // The slot may have left since the client's core did its share. That core then ends the subscription.
    let has_left =
        |name| kind == Kind::Shard && !cx.core.view.cluster.is_closed && !routing::hears_channel(cx.core, name);
    let positions: Vec<usize> = (1..args.len()).filter(|at| !has_left(&args[*at])).collect();
    let count = left(&cx.core.clients.subscriptions, kind, client.id);
    let additions: Additions = (count, cx.core.clients.subscriptions.add_all(kind, args, &positions, client));
    note_subscriptions(cx);
    Ok(Part::new(additions))
}

/// Like `confirm`, for a subscription.
fn confirm_additions(cx: &mut Context<'_>, args: &Args<'_>, parts: Vec<Part>, word: &str) -> CommandResult {
    let (mut count, are_new): Additions =
        parts.into_iter().nth(cx.core.view.id.index()).map(Part::take).unwrap_or_default();
    for (name, is_new) in args.iter().zip(are_new).skip(1) {
        count += usize::from(is_new);
        write_confirmation(&mut cx.reply, word, Some(name), count);
    }
    Ok(())
}

/// Without names: from all of that kind.
fn unsubscribe(cx: &mut Context<'_>, args: &Args<'_>, kind: Kind) -> Result<Part, CommandError> {
    let client = cx.caller.client;
    let mut names: Vec<Vec<u8>> = args.iter().skip(1).map(<[u8]>::to_vec).collect();
    if names.is_empty() {
        names = cx.core.clients.subscriptions.names_of(kind, client.id).iter().map(|name| name.to_vec()).collect();
    }
    let mut confirmations: Vec<Confirmation> = Vec::with_capacity(names.len());
    for name in names {
        cx.core.clients.subscriptions.remove(kind, &name, client.id);
        confirmations.push((Some(name), left(&cx.core.clients.subscriptions, kind, client.id)));
    }
    if confirmations.is_empty() {
        confirmations.push((None, left(&cx.core.clients.subscriptions, kind, client.id)));
    }
    note_subscriptions(cx);
    Ok(Part::new(confirmations))
}

/// Channels and patterns are counted together, shard channels by themselves.
fn left(subscriptions: &Subscriptions, kind: Kind, client_id: u64) -> usize {
    let [channels, patterns, shards] = subscriptions.counts_of(client_id);
    if kind == Kind::Shard { shards } else { channels + patterns }
}

/// The client's core remembers that it listens.
fn note_subscriptions(cx: &mut Context<'_>) {
    if let Some(client) = update_client(cx.core, cx.caller.client) {
        client.has_footprint = true;
    }
}

/// Every core has the same table: the client's own tells the answer.
fn confirm(cx: &mut Context<'_>, parts: Vec<Part>, word: &str) -> CommandResult {
    let own = cx.core.view.id.index();
    let confirmations: Vec<Confirmation> = parts.into_iter().nth(own).map(Part::take).unwrap_or_default();
    for (name, count) in confirmations {
        write_confirmation(&mut cx.reply, word, name.as_deref(), count);
    }
    Ok(())
}

/// PUBSUB CHANNELS [pattern] and SHARDCHANNELS.
fn channels(cx: &mut Context<'_>, args: &Args<'_>, kind: Kind) -> CommandResult {
    if args.len() > 3 {
        return Err(unknown_form(args, "PUBSUB"));
    }
    let fitting = |name: &[u8]| args.get(2).is_none_or(|pattern| glob::matches(pattern, name, false));
    let array = cx.reply.begin_array();
    let mut count = 0;
    cx.core.clients.subscriptions.for_each_name(kind, |name| {
        if fitting(name) {
            cx.reply.bulk(name);
            count += 1;
        }
    });
    cx.reply.finish(array, count);
    Ok(())
}

/// PUBSUB NUMSUB [channel ...] and SHARDNUMSUB.
fn subscribers(cx: &mut Context<'_>, args: &Args<'_>, kind: Kind) -> CommandResult {
    cx.reply.array(2 * (args.len() - 2));
    for name in args.iter().skip(2) {
        cx.reply.bulk(name);
        cx.reply.integer(cx.core.clients.subscriptions.subscribers_count(kind, name) as i64);
    }
    Ok(())
}

/// PUBSUB NUMPAT: patterns that somebody has subscribed to.
fn patterns_count(cx: &mut Context<'_>, _: &Args<'_>) -> CommandResult {
    cx.reply.integer(cx.core.clients.subscriptions.names_count(Kind::Pattern) as i64);
    Ok(())
}

/// PUBSUB HELP.
fn help(cx: &mut Context<'_>, _: &Args<'_>) -> CommandResult {
    cx.help(
        "PUBSUB",
        &[
            "CHANNELS [<pattern>]",
            "    Channels with subscribers, of those that fit the pattern (default: all).",
            "NUMPAT",
            "    Number of patterns that are subscribed to.",
            "NUMSUB [<channel> ...]",
            "    Number of subscribers of each channel, without those of patterns.",
            "SHARDCHANNELS [<pattern>]",
            "    Shard channels with subscribers, of those that fit the pattern (default: all).",
            "SHARDNUMSUB [<shardchannel> ...]",
            "    Number of subscribers of each shard channel.",
        ],
    );
    Ok(())
}

const LISTENING: CommandRow = CommandRow {
    name: "",
    arity: Arity::AtLeast(2),
    flags: Flags::PUBSUB.and(Flags::NOSCRIPT).and(Flags::LOADING).and(Flags::STALE),
    traits: &[],
    keys: Keys::None,
    group: Group::PubSub,
    since: "2.0.0",
    summary: "",
    complexity: "O(N) in the number of names",
    syntax: "channel [channel ...]",
    run: Run::Container,
};

const TELLING: CommandRow = CommandRow {
    arity: Arity::Exactly(3),
    flags: Flags::PUBSUB.and(Flags::LOADING).and(Flags::STALE).and(Flags::FAST).and(Flags::MAY_REPLICATE),
    complexity: "O(N + M) in the number of subscribers and of patterns",
    syntax: "channel message",
    ..LISTENING
};

const ASKING: CommandRow =
    CommandRow { flags: Flags::PUBSUB.and(Flags::LOADING).and(Flags::STALE), since: "2.8.0", ..LISTENING };

/// A shard channel has a slot, as a key has.
const SHARD_CHANNELS: Keys = Keys::Range { first: 1, last: -1, step: 1, access: Access::NOT_KEY };

pub const COMMANDS: &[CommandRow] = &[
    CommandRow {
        name: "subscribe",
        traits: &[Trait::Subscribes],
        summary: "Listens to channels.",
        run: Run::OnEveryCore {
            part: |cx, args| subscribe(cx, args, Kind::Channel),
            merge: |cx, args, parts| confirm_additions(cx, args, parts, "subscribe"),
        },
        ..LISTENING
    },
    CommandRow {
        name: "unsubscribe",
        arity: Arity::AtLeast(1),
        summary: "Stops listening to channels.",
        syntax: "[channel [channel ...]]",
        run: Run::OnEveryCore {
            part: |cx, args| unsubscribe(cx, args, Kind::Channel),
            merge: |cx, _, parts| confirm(cx, parts, "unsubscribe"),
        },
        ..LISTENING
    },
    CommandRow {
        name: "psubscribe",
        traits: &[Trait::Subscribes, Trait::TakesPatterns],
        summary: "Listens to all channels that fit a pattern.",
        syntax: "pattern [pattern ...]",
        run: Run::OnEveryCore {
            part: |cx, args| subscribe(cx, args, Kind::Pattern),
            merge: |cx, args, parts| confirm_additions(cx, args, parts, "psubscribe"),
        },
        ..LISTENING
    },
    CommandRow {
        name: "punsubscribe",
        arity: Arity::AtLeast(1),
        summary: "Stops listening to patterns.",
        syntax: "[pattern [pattern ...]]",
        run: Run::OnEveryCore {
            part: |cx, args| unsubscribe(cx, args, Kind::Pattern),
            merge: |cx, _, parts| confirm(cx, parts, "punsubscribe"),
        },
        ..LISTENING
    },
    CommandRow {
        name: "ssubscribe",
        traits: &[Trait::Subscribes],
        keys: SHARD_CHANNELS,
        since: "7.0.0",
        summary: "Listens to shard channels.",
        syntax: "shardchannel [shardchannel ...]",
        run: Run::OnEveryCore {
            part: |cx, args| subscribe(cx, args, Kind::Shard),
            merge: |cx, args, parts| confirm_additions(cx, args, parts, "ssubscribe"),
        },
        ..LISTENING
    },
    CommandRow {
        name: "sunsubscribe",
        // The slot may have just left. A redirection would be taken for the reply to the client's next request.
        flags: LISTENING.flags.and(Flags::ANY_NODE),
        arity: Arity::AtLeast(1),
        keys: SHARD_CHANNELS,
        since: "7.0.0",
        summary: "Stops listening to shard channels.",
        syntax: "[shardchannel [shardchannel ...]]",
        run: Run::OnEveryCore {
            part: |cx, args| unsubscribe(cx, args, Kind::Shard),
            merge: |cx, _, parts| confirm(cx, parts, "sunsubscribe"),
        },
        ..LISTENING
    },
    CommandRow {
        name: "publish",
        summary: "Sends a message to the listeners of a channel.",
        run: Run::OnOwner(publish_command),
        ..TELLING
    },
    CommandRow {
        name: "spublish",
        keys: Keys::At(1, Access::NOT_KEY),
        since: "7.0.0",
        summary: "Sends a message to the listeners of a shard channel.",
        complexity: "O(N) in the number of subscribers",
        syntax: "shardchannel message",
        run: Run::OnOwner(spublish),
        ..TELLING
    },
    CommandRow {
        name: "pubsub",
        flags: Flags::NONE,
        since: "2.8.0",
        summary: "Tells who listens.",
        complexity: "Depends on the sub-command.",
        syntax: "",
        ..LISTENING
    },
    CommandRow {
        name: "pubsub|channels",
        traits: &[Trait::OnlyReports],
        summary: "Lists the channels with subscribers.",
        complexity: "O(N) in the number of channels",
        syntax: "[pattern]",
        run: Run::OnConnection(|cx, args| channels(cx, args, Kind::Channel)),
        ..ASKING
    },
    CommandRow {
        name: "pubsub|help",
        flags: Flags::LOADING.and(Flags::STALE),
        arity: Arity::Exactly(2),
        since: "6.2.0",
        summary: "Lists the sub-commands.",
        complexity: "O(1)",
        syntax: "",
        run: Run::OnConnection(help),
        ..ASKING
    },
    CommandRow {
        name: "pubsub|numpat",
        arity: Arity::Exactly(2),
        traits: &[Trait::OnlyReports],
        summary: "Counts the patterns with subscribers.",
        complexity: "O(1)",
        syntax: "",
        run: Run::OnConnection(patterns_count),
        ..ASKING
    },
    CommandRow {
        name: "pubsub|numsub",
        traits: &[Trait::OnlyReports],
        summary: "Counts the subscribers of channels.",
        complexity: "O(N) in the number of channels",
        syntax: "[channel [channel ...]]",
        run: Run::OnConnection(|cx, args| subscribers(cx, args, Kind::Channel)),
        ..ASKING
    },
    CommandRow {
        name: "pubsub|shardchannels",
        traits: &[Trait::OnlyReports],
        since: "7.0.0",
        summary: "Lists the shard channels with subscribers.",
        complexity: "O(N) in the number of shard channels",
        syntax: "[pattern]",
        run: Run::OnConnection(|cx, args| channels(cx, args, Kind::Shard)),
        ..ASKING
    },
    CommandRow {
        name: "pubsub|shardnumsub",
        traits: &[Trait::OnlyReports],
        since: "7.0.0",
        summary: "Counts the subscribers of shard channels.",
        complexity: "O(N) in the number of shard channels",
        syntax: "[shardchannel [shardchannel ...]]",
        run: Run::OnConnection(|cx, args| subscribers(cx, args, Kind::Shard)),
        ..ASKING
    },
];
