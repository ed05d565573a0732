//! CLIENT TRACKING, CACHING, GETREDIR and TRACKINGINFO. `engine::tracking` sends the invalidations.

use crate::base::client_ref::ClientRef;
use crate::base::sorting::CompactSort;
use crate::engine::arguments::{integer, is_word};
use crate::engine::caching::Tracking;
use crate::engine::client::Client;
use crate::engine::context::Context;
use crate::engine::core::Effect;
use crate::engine::error::CommandError;
use crate::engine::row::{CommandRow, Run};
use crate::engine::spec::{Arity, CommandResult, Flags, Part, Trait};
use crate::engine::tracking::{prefixes_changed, redirection};
use crate::resp::Args;

/// The options of CLIENT TRACKING.
#[derive(Default)]
struct Options {
    on: bool,
    redirect: Option<i64>,
    tracking: Tracking,
}

fn options(args: &Args<'_>) -> Result<Options, CommandError> {
    let mut options = Options::default();
    let mut at = 3;
    while let Some(word) = args.get(at) {
        let next = args.get(at + 1);
        at += 1;
        let tracking = &mut options.tracking;
        match next {
            Some(id) if is_word(word, "REDIRECT") => {
                if options.redirect.is_some_and(|id| id != 0) {
                    return Err(CommandError::text_static("ERR A client can only redirect to a single other client"));
                }
                options.redirect = Some(integer(id)?);
                at += 1;
            }
            Some(prefix) if is_word(word, "PREFIX") => {
                tracking.prefixes.push(prefix.to_vec());
                at += 1;
            }
            _ if is_word(word, "BCAST") => tracking.bcast = true,
            _ if is_word(word, "OPTIN") => tracking.optin = true,
            _ if is_word(word, "OPTOUT") => tracking.optout = true,
            _ if is_word(word, "NOLOOP") => tracking.noloop = true,
            _ => return Err(CommandError::Syntax),
        }
    }
    options.on = match &args[2] {
        word if is_word(word, "ON") => true,
        word if is_word(word, "OFF") => false,
        _ => return Err(CommandError::Syntax),
    };
    if options.tracking.bcast && options.tracking.prefixes.is_empty() {
        options.tracking.prefixes.push(Vec::new());
    }
    Ok(options)
}

/// CLIENT TRACKING, on every core: finds the client to redirect to, and listens to the prefixes. Should the client's own core
/// refuse the options, it takes the prefixes back.
fn tracking_part(cx: &mut Context<'_>, args: &Args<'_>) -> Result<Part, CommandError> {
    let options = options(args)?;
    let client = cx.caller.client;
    let core = &mut *cx.core;
    if options.on && options.tracking.bcast {
        options.tracking.prefixes.iter().for_each(|prefix| core.clients.caching.prefixes.add_prefix(prefix, client));
    } else if !options.on {
        core.clients.caching.prefixes.remove_client(client.id);
        core.clients.caching.redirects.set(client.id, None);
    }
    prefixes_changed(core);
    let wanted = options.redirect.and_then(|id| u64::try_from(id).ok());
    let found = core.clients.iter_mut().find(|(_, client)| Some(client.id) == wanted);
    Ok(Part::new(found.map(|(_, receiver)| {
        // All cores must hear when it goes.
        (receiver.has_footprint, receiver.is_receiver) = (true, true);
        receiver.caller(core.view.id).client
    })))
}

fn tracking_merge(cx: &mut Context<'_>, args: &Args<'_>, parts: Vec<Part>) -> CommandResult {
    let options = options(args)?;
    let redirect = parts.into_iter().find_map(Part::take::<Option<ClientRef>>);
    let own = cx.caller.client;
    if !options.on {
        cx.client().tracking = None;
        cx.reply.ok();
        return Ok(());
    }
    if let Err(error) = check(cx.client().tracking.as_deref(), &options, redirect) {
        let kept = cx.client().tracking.as_ref().map_or(Vec::new(), |tracking| tracking.prefixes.clone());
        let prefixes = options.tracking.prefixes.into_iter().filter(|prefix| !kept.contains(prefix)).collect();
        cx.core.effects.push(Effect::Untrack { client: own, prefixes });
        return Err(error);
    }
    let cores_count = cx.core.view.active_cores;
    switch_on(cx.client(), options.tracking, redirect, cores_count);
    let redirect = cx.client().tracking.as_ref().and_then(|tracking| tracking.redirect_of(own));
    if redirect.is_some() || cx.core.clients.caching.redirects.get(own.id).is_some() {
        cx.core.effects.push(Effect::Redirect { client_id: own.id, redirect: redirect.map(Box::new) });
    }
    cx.reply.ok();
    Ok(())
}

fn switch_on(client: &mut Client, tracking: Tracking, redirect: Option<ClientRef>, cores_count: usize) {
    // Within a transaction it may have been about to read.
    let mut tracking = Tracking { redirect, has_read: true, ..tracking };
    if let Some(before) = client.tracking.take() {
        (tracking.caching, tracking.has_read) = (before.caching, before.has_read);
        if before.bcast {
            tracking.prefixes.extend(before.prefixes);
        }
    }
    tracking.weigh_prefixes(cores_count);
    client.tracking = Some(Box::new(tracking));
    client.has_footprint = true;
}

/// Whether the options fit together, and what the client has set before.
fn check(before: Option<&Tracking>, options: &Options, redirect: Option<ClientRef>) -> Result<(), CommandError> {
    let error = |text| Err(CommandError::text_static(text));
    let new = &options.tracking;
    if options.redirect.is_some_and(|id| id != 0) && redirect.is_none() {
        return error("ERR The client ID you want redirect to does not exist");
    }
    if !new.bcast && !new.prefixes.is_empty() {
        return error("ERR PREFIX option requires BCAST mode to be enabled");
    }
    if before.is_some_and(|before| before.bcast != new.bcast) {
        return error(
            "ERR You can't switch BCAST mode on/off before disabling tracking for this client, and then re-enabling it \
             with a different mode.",
        );
    }
    if new.bcast && (new.optin || new.optout) {
        return error("ERR OPTIN and OPTOUT are not compatible with BCAST");
    }
    if new.optin && new.optout {
        return error("ERR You can't specify both OPTIN mode and OPTOUT mode");
    }
    if before.is_some_and(|before| new.optin && before.optout || new.optout && before.optin) {
        return error(
            "ERR You can't switch OPTIN/OPTOUT mode before disabling tracking for this client, and then re-enabling it \
             with a different mode.",
        );
    }
    if new.bcast { check_prefixes(before.map_or(&[][..], |before| &before.prefixes), &new.prefixes) } else { Ok(()) }
}

/// No two prefixes of a client may fit the same key.
fn check_prefixes(before: &[Vec<u8>], new: &[Vec<u8>]) -> Result<(), CommandError> {
    let collide = |one: &[u8], other: &[u8]| one.starts_with(other) || other.starts_with(one);
    let error = |one: &[u8], which: &str, other: &[u8]| {
        let text = [
            b"ERR Prefix '",
            one,
            b"' overlaps with ",
            which.as_bytes(),
            b" prefix '",
            other,
            b"'. Prefixes for a single client must not overlap.",
        ];
        Err(CommandError::Text(text.concat().into()))
    };
    for (index, prefix) in new.iter().enumerate() {
        if let Some(other) = before.iter().find(|other| collide(prefix, other)) {
            return error(prefix, "an existing", other);
        }
        if let Some(other) = new[index + 1..].iter().find(|other| collide(prefix, other)) {
            return error(prefix, "another provided", other);
        }
    }
    Ok(())
}

/// CLIENT CACHING YES | NO.
fn caching(cx: &mut Context<'_>, args: &Args<'_>) -> CommandResult {
    let Some(tracking) = &mut cx.client().tracking else {
        return Err(CommandError::text_static(
            "ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT mode enabled",
        ));
    };
    let (allowed, refusal) = match &args[2] {
        word if is_word(word, "YES") => {
            (tracking.optin, "ERR CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode.")
        }
        word if is_word(word, "NO") => {
            (tracking.optout, "ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode.")
        }
        _ => return Err(CommandError::Syntax),
    };
    if !allowed {
        return Err(CommandError::text_static(refusal));
    }
    tracking.caching = true;
    cx.reply.ok();
    Ok(())
}

/// CLIENT GETREDIR.
fn getredir(cx: &mut Context<'_>, _: &Args<'_>) -> CommandResult {
    let redirection = redirection(cx.client());
    cx.reply.integer(redirection);
    Ok(())
}

/// CLIENT TRACKINGINFO.
fn trackinginfo(cx: &mut Context<'_>, _: &Args<'_>) -> CommandResult {
    let redirection = redirection(cx.client());
    let tracking = cx.client().tracking.clone();
    let on = tracking.is_some();
    let tracking = tracking.unwrap_or_default();
    let flags = [
        (on, "on"),
        (!on, "off"),
        (tracking.bcast, "bcast"),
        (tracking.optin, "optin"),
        (tracking.optin && tracking.caching, "caching-yes"),
        (tracking.optout, "optout"),
        (tracking.optout && tracking.caching, "caching-no"),
        (tracking.noloop, "noloop"),
        (tracking.broken_redirect, "broken_redirect"),
    ];
    let flags: Vec<&str> = flags.iter().filter(|(set, _)| *set).map(|(_, name)| *name).collect();
    let reply = &mut cx.reply;
    reply.map(3);
    reply.bulk(b"flags");
    reply.set(flags.len());
    flags.iter().for_each(|flag| reply.bulk(flag.as_bytes()));
    reply.bulk(b"redirect");
    reply.integer(redirection);
    reply.bulk(b"prefixes");
    let mut prefixes = tracking.prefixes;
    prefixes.compact_sort();
    reply.array(prefixes.len());
    prefixes.iter().for_each(|prefix| reply.bulk(prefix));
    Ok(())
}

const SUB: CommandRow = CommandRow { since: "6.0.0", ..super::SUB };

pub const COMMANDS: &[CommandRow] = &[
    CommandRow {
        name: "client|caching",
        flags: SUB.flags.and(Flags::ALLOW_BUSY).and(Flags::UNORDERED),
        arity: Arity::Exactly(3),
        traits: &[Trait::SetsUpConnection],
        summary: "Says whether what the next command reads is kept by the client.",
        syntax: "<YES | NO>",
        run: Run::OnConnection(caching),
        ..SUB
    },
    CommandRow {
        name: "client|getredir",
        flags: SUB.flags.and(Flags::ALLOW_BUSY),
        summary: "Answers which client is told of changes in this one's place.",
        run: Run::OnConnection(getredir),
        ..SUB
    },
    CommandRow {
        name: "client|tracking",
        arity: Arity::AtLeast(3),
        traits: &[Trait::SetsUpConnection],
        summary: "Tells the client when keys that it has read change.",
        complexity: "O(1). Some options may introduce additional complexity.",
        syntax: "<ON | OFF> [REDIRECT client-id] [PREFIX prefix [PREFIX prefix ...]] [BCAST] [OPTIN] [OPTOUT] [NOLOOP]",
        run: Run::OnEveryCore { part: tracking_part, merge: tracking_merge },
        flags: SUB.flags.and(Flags::AT_BARRIER).and(Flags::ANNOUNCED),
        ..SUB
    },
    CommandRow {
        name: "client|trackinginfo",
        since: "6.2.0",
        summary: "Answers what CLIENT TRACKING has set.",
        run: Run::OnConnection(trackinginfo),
        ..SUB
    },
];
