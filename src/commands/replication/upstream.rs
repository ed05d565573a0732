//! REPLICAOF and ROLE. REPLICAOF changes the role, and leaves the link to the runtime (`Effect::Follow`).

use crate::base::number::parse_i64;
use crate::base::user_data;
use crate::cluster::machine::Event as ClusterEvent;
use crate::cluster::view::GroupRole;
use crate::config::Primary;
use crate::engine::arguments::is_word;
use crate::engine::context::FirstContext;
use crate::engine::core::{Core, Effect, FirstCore, StateUpdate};
use crate::engine::error::CommandError;
use crate::engine::row::{CommandRow, Run};
use crate::engine::spec::{Arity, CommandResult, CommandSpec, Flags, Group, Keys, Trait};
use crate::replication::upstream::FollowOrder;
use crate::resp::Args;

const ELECTED: CommandError =
    CommandError::text_static("ERR REPLICAOF not allowed in a failover group. Use FAILOVER command instead.");

/// Makes this node a replica of another one: core 0. What every core must know is published before the reply leaves.
pub fn follow(core: &mut FirstCore<'_>, primary: &Primary) {
    let now = core.time.clock.monotonic();
    core.node_mut().replication.follow(primary, now);
    core.effects.push(Effect::Follow(FollowOrder::Begin));
    role_changed(core, Some(primary.clone()));
}

/// Makes this node a primary, with the data that it has.
pub fn lead(core: &mut FirstCore<'_>) {
    let now = core.time.clock.monotonic();
    let (node, _, random) = core.split();
    node.replication.lead(now, random);
    core.effects.push(Effect::Follow(FollowOrder::End));
    role_changed(core, None);
}

/// The settings and all cores follow what the books say now.
fn role_changed(core: &mut FirstCore<'_>, primary: Option<Primary>) {
    note_role(core, primary.is_none());
    let node = core.node_mut();
    node.config.replicaof = primary;
    let config = Box::new(node.config.clone());
    let view = node.replication.view(0);
    core.effects.push(Effect::Publish(StateUpdate::Config(config)));
    core.effects.push(Effect::Publish(StateUpdate::Replication(view)));
}

/// Tells a failover group that has not formed yet whether this member was promoted, and so must found it.
fn note_role(core: &mut FirstCore<'_>, is_promoted: bool) {
    let clock = core.time.clock;
    if let Some(group) =
        core.node_mut().cluster.as_deref_mut().filter(|group| group.machine().group().takes_replicaof())
    {
        let step = group.step(&clock, ClusterEvent::Replicaof { is_promoted });
        core.take_step(step);
    }
}

/// Whether this request is a REPLICAOF NO ONE that will not be refused.
pub fn is_promotion(core: &Core, spec: &CommandSpec, args: &Args<'_>) -> bool {
    let is_refused = core.view.config.cluster_enabled || core.node.as_ref().is_some_and(|node| node.has_elected_role());
    matches!(spec.name, "replicaof" | "slaveof") && !is_refused && names_no_one(args)
}

/// Whether this request may make a replica the primary.
pub fn may_promote(spec: &CommandSpec, args: &Args<'_>) -> bool {
    matches!(spec.name, "cluster|failover" | "failover")
        || matches!(spec.name, "replicaof" | "slaveof") && names_no_one(args)
}

fn names_no_one(args: &Args<'_>) -> bool {
    is_word(&args[1], "NO") && is_word(&args[2], "ONE")
}

/// REPLICAOF host port | NO ONE.
fn replicaof(cx: &mut FirstContext<'_>, args: &Args<'_>) -> CommandResult {
    if cx.core.view.config.cluster_enabled {
        return Err(CommandError::text_static("ERR REPLICAOF not allowed in cluster mode."));
    }
    let (asked_by, is_elected) = (asked_by(cx), cx.core.node().has_elected_role());
    if names_no_one(args) {
        if is_elected && cx.core.view.cluster.group != GroupRole::Serving {
            return Err(ELECTED);
        }
        if cx.core.node().replication.upstream.is_some() {
            lead(&mut cx.core);
            tracing::warn!("MASTER MODE enabled (user request from '{asked_by}')");
        } else {
            note_role(&mut cx.core, true);
        }
        cx.reply.ok();
        return Ok(());
    }
    let invalid = CommandError::text_static("ERR Invalid master port");
    let port = parse_i64(&args[2]).and_then(|port| u16::try_from(port).ok()).ok_or(invalid)?;
    let host = String::from_utf8_lossy(&args[1]).into_owned();
    let upstream = cx.core.node().replication.upstream.as_ref();
    // A halted replica takes the order to synchronise again.
    if upstream.is_some_and(|upstream| upstream.is(&host, port) && !upstream.needs_order()) {
        tracing::info!(
            "REPLICAOF would result into synchronization with the master we are already connected with. No operation performed."
        );
        // This order takes back a promotion that waits for the buffer.
        let replication = &mut cx.core.node_mut().replication;
        if replication.has_large_buffer() {
            replication.repeated_orders_count += 1;
            let view = replication.view(0);
            cx.core.effects.push(Effect::Publish(StateUpdate::Replication(view)));
        }
        cx.reply.simple("OK Already connected to specified master");
        return Ok(());
    }
    if is_elected && !upstream.is_some_and(|upstream| upstream.is(&host, port)) {
        return Err(ELECTED);
    }
    follow(&mut cx.core, &Primary { host: host.clone(), port });
    tracing::warn!("REPLICAOF {host}:{port} enabled (user request from '{asked_by}')");
    cx.reply.ok();
    Ok(())
}

/// Who asks, as far as this core knows.
fn asked_by(cx: &mut FirstContext<'_>) -> String {
    let client = cx.caller.client;
    match cx.core.own_client(client) {
        Some(found) => format!("id={} addr={} name={}", found.id, found.peer, user_data::value(&found.name)),
        None => format!("id={}", client.id),
    }
}

/// ROLE.
fn role(cx: &mut FirstContext<'_>, _: &Args<'_>) -> CommandResult {
    let replication = &cx.core.node().replication;
    match &replication.upstream {
        Some(upstream) => {
            let place = if upstream.is_linked() { upstream.applied.cast_signed() } else { -1 };
            cx.reply.array(5);
            cx.reply.bulk(b"slave");
            cx.reply.bulk(upstream.host.as_bytes());
            cx.reply.integer(i64::from(upstream.port));
            cx.reply.bulk(upstream.link.word().as_bytes());
            cx.reply.integer(place);
        }
        None if cx.core.view.config.group_witness => {
            cx.reply.array(1);
            cx.reply.bulk(b"witness");
        }
        None => {
            cx.reply.array(3);
            cx.reply.bulk(b"master");
            cx.reply.integer(replication.log.end().cast_signed());
            replication.replicas.write_role(&mut cx.reply);
        }
    }
    Ok(())
}

const REPLICAOF: CommandRow = CommandRow {
    name: "replicaof",
    arity: Arity::Exactly(3),
    flags: Flags::ADMIN
        .and(Flags::NOSCRIPT)
        .and(Flags::STALE)
        .and(Flags::NO_ASYNC_LOADING)
        .and(Flags::AT_BARRIER)
        .and(Flags::ALL_CORES),
    traits: &[Trait::ChangesRole, Trait::NeedsAllKeys, Trait::Audited],
    keys: Keys::None,
    group: Group::Server,
    since: "5.0.0",
    summary: "Makes the node a replica of another one, or a primary.",
    complexity: "O(1)",
    syntax: "<host port | NO ONE>",
    run: Run::OnFirstCore(replicaof),
};

/// The rows of this family.
pub const COMMANDS: &[CommandRow] = &[
    REPLICAOF,
    CommandRow {
        name: "slaveof",
        traits: &[Trait::ChangesRole, Trait::NeedsAllKeys, Trait::Audited],
        since: "1.0.0",
        summary: "Makes the node a replica of another one, or a primary.",
        ..REPLICAOF
    },
    CommandRow {
        name: "role",
        arity: Arity::Exactly(1),
        flags: Flags::NOSCRIPT.and(Flags::LOADING).and(Flags::STALE).and(Flags::FAST).and(Flags::ADMIN_CATEGORY),
        traits: &[Trait::OnlyReports],
        keys: Keys::None,
        group: Group::Server,
        since: "2.8.12",
        summary: "Tells whether the node is a primary or a replica, and of whom.",
        complexity: "O(1)",
        syntax: "",
        run: Run::OnFirstCore(role),
    },
];
