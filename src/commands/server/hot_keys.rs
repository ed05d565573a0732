//! HOTKEYS: the keys that take the most CPU time or traffic, as in Redis 8.6. Each core counts its own calls.

use crate::base::number::parse_i64;
use crate::base::slot::{SLOTS_COUNT, Slot, SlotSet};
use crate::commands::answer_ok;
use crate::engine::arguments::is_word;
use crate::engine::context::Context;
use crate::engine::core::Core;
use crate::engine::error::CommandError;
use crate::engine::hot_key_session::{Options, Session};
use crate::engine::hot_keys;
use crate::engine::row::{CommandRow, Run};
use crate::engine::spec::{Arity, CommandResult, Flags, Group, Keys, Part};
use crate::resp::{Args, Reply};

const DEFAULT_COUNT: usize = 10;

const ROW: CommandRow = CommandRow {
    name: "",
    arity: Arity::Exactly(2),
    // At the barrier, so that all cores have the same session whatever other clients do.
    flags: Flags::ADMIN.and(Flags::NOSCRIPT).and(Flags::ANNOUNCED).and(Flags::AT_BARRIER),
    traits: &[],
    keys: Keys::None,
    group: Group::Server,
    since: "8.6.0",
    summary: "",
    complexity: "O(1)",
    syntax: "",
    run: Run::Container,
};

/// The rows of this family.
pub const COMMANDS: &[CommandRow] = &[
    CommandRow {
        name: "hotkeys",
        arity: Arity::AtLeast(2),
        flags: Flags::NONE,
        summary: "Finds the keys that take the most CPU time or traffic.",
        complexity: "Depends on subcommand.",
        ..ROW
    },
    CommandRow {
        name: "hotkeys|start",
        arity: Arity::AtLeast(2),
        summary: "Begins to count the cost of keys.",
        syntax: "METRICS count [CPU] [NET] [COUNT k] [DURATION seconds] [SAMPLE ratio] [SLOTS count slot [slot ...]]",
        run: Run::OnEveryCore { part: start_part, merge: answer_ok },
        ..ROW
    },
    CommandRow {
        name: "hotkeys|stop",
        summary: "Stops counting, and keeps the results.",
        run: Run::OnEveryCore { part: stop_part, merge: stop_merge },
        ..ROW
    },
    CommandRow {
        name: "hotkeys|get",
        flags: Flags::ADMIN.and(Flags::NOSCRIPT),
        summary: "Lists the keys with the highest cost.",
        complexity: "O(N) where N is the number of keys that are counted",
        run: Run::OnEveryCore { part: get_part, merge: get_merge },
        ..ROW
    },
    CommandRow {
        name: "hotkeys|reset",
        summary: "Forgets the results.",
        run: Run::OnEveryCore { part: reset_part, merge: answer_ok },
        ..ROW
    },
    CommandRow {
        name: "hotkeys|help",
        flags: Flags::LOADING.and(Flags::STALE),
        summary: "Explains the subcommands of HOTKEYS.",
        run: Run::OnConnection(help),
        ..ROW
    },
];

/// A number from 1 to `max`.
fn positive(word: &[u8], max: i64, error: &'static str) -> Result<i64, CommandError> {
    parse_i64(word).filter(|number| (1..=max).contains(number)).ok_or(CommandError::text_static(error))
}

fn parse_options(core: &Core, args: &Args<'_>) -> Result<Options, CommandError> {
    let words: Vec<&[u8]> = args.iter().skip(2).collect();
    let (count, rest) = match words.as_slice() {
        [word, count, rest @ ..] if is_word(word, "METRICS") => (count, rest),
        _ => return Err(CommandError::text_static("ERR METRICS parameter is required")),
    };
    let count = positive(count, 2, "ERR METRICS count must be > 0 and <= 2")? as usize;
    let (metrics, mut rest) = rest
        .split_at_checked(count)
        .ok_or(CommandError::text_static("ERR METRICS count does not match number of metric types provided"))?;
    let is_tracked = |name: &str| match metrics.iter().filter(|word| is_word(word, name)).count() {
        count @ (0 | 1) => Ok(count == 1),
        _ => Err(CommandError::formatted(format!("ERR METRICS {name} defined more than once!"))),
    };
    let (tracks_cpu, tracks_net) = (is_tracked("CPU")?, is_tracked("NET")?);
    if !tracks_cpu && !tracks_net {
        return Err(CommandError::text_static("ERR METRICS no valid metrics passed. Supported: CPU|NET"));
    }
    let mut options =
        Options { tracks_cpu, tracks_net, count: DEFAULT_COUNT, duration_s: None, sample_ratio: 1, slots: None };
    while let [name, value, more @ ..] = rest {
        rest = more;
        if is_word(name, "COUNT") {
            options.count = positive(value, 64, "ERR COUNT must be between 1 and 64")? as usize;
        } else if is_word(name, "DURATION") {
            options.duration_s = Some(positive(value, 1_000_000, "ERR DURATION must be between 1 and 1000000")?);
        } else if is_word(name, "SAMPLE") {
            options.sample_ratio = positive(value, i32::MAX.into(), "ERR SAMPLE ratio must be positive")? as u64;
        } else if !is_word(name, "SLOTS") {
            return Err(CommandError::Syntax);
        } else if !core.view.cluster.enabled {
            return Err(CommandError::text_static("ERR SLOTS parameter cannot be used in non-cluster mode"));
        } else if options.slots.is_some() {
            return Err(CommandError::text_static("ERR SLOTS parameter already specified"));
        } else {
            let count = positive(value, SLOTS_COUNT as i64, "ERR SLOTS count must be between 1 and 16384")? as usize;
            let (numbers, more) = more
                .split_at_checked(count)
                .ok_or(CommandError::text_static("ERR not enough slot numbers provided"))?;
            (options.slots, rest) = (Some(parse_slots(core, numbers)?), more);
        }
    }
    if rest.is_empty() { Ok(options) } else { Err(CommandError::Syntax) }
}

fn parse_slots(core: &Core, numbers: &[&[u8]]) -> Result<Box<SlotSet>, CommandError> {
    let mut slots = Box::new(SlotSet::new());
    for number in numbers {
        let slot = parse_i64(number).and_then(Slot::checked).ok_or(CommandError::InvalidSlot)?;
        if !core.view.cluster.is_of_own_shard(slot) {
            return Err(CommandError::formatted(format!("ERR slot {slot} not handled by this node")));
        }
        if slots.contains(slot) {
            return Err(CommandError::text_static("ERR duplicate slot number"));
        }
        slots.insert(slot);
    }
    Ok(slots)
}

/// HOTKEYS START METRICS count [CPU] [NET] [COUNT k] [DURATION seconds] [SAMPLE ratio] [SLOTS count slot ...].
fn start_part(cx: &mut Context<'_>, args: &Args<'_>) -> Result<Part, CommandError> {
    hot_keys::stop_if_due(cx.core);
    if hot_keys::is_active(cx.core) {
        return Err(CommandError::text_static("ERR hotkey tracking session already in progress"));
    }
    let options = parse_options(cx.core, args)?;
    hot_keys::start(cx.core, options);
    Ok(Part::done())
}

fn stop_part(cx: &mut Context<'_>, _: &Args<'_>) -> Result<Part, CommandError> {
    Ok(Part::new(hot_keys::stop(cx.core)))
}

/// HOTKEYS STOP: null if no session runs.
fn stop_merge(cx: &mut Context<'_>, _: &Args<'_>, parts: Vec<Part>) -> CommandResult {
    match parts.into_iter().any(Part::take::<bool>) {
        true => cx.reply.ok(),
        false => cx.reply.null(),
    }
    Ok(())
}

/// HOTKEYS RESET.
fn reset_part(cx: &mut Context<'_>, _: &Args<'_>) -> Result<Part, CommandError> {
    hot_keys::stop_if_due(cx.core);
    if hot_keys::is_active(cx.core) {
        return Err(CommandError::text_static("ERR hotkey tracking session in progress, stop tracking first"));
    }
    hot_keys::replace(cx.core, None);
    Ok(Part::done())
}

fn get_part(cx: &mut Context<'_>, _: &Args<'_>) -> Result<Part, CommandError> {
    Ok(Part::new(hot_keys::results(cx.core)))
}

/// HOTKEYS GET: an array with one map, or null if there are no results.
fn get_merge(cx: &mut Context<'_>, _: &Args<'_>, parts: Vec<Part>) -> CommandResult {
    let mut sessions = parts.into_iter().filter_map(Part::take::<Option<Session>>);
    let Some(mut session) = sessions.next() else {
        cx.reply.null();
        return Ok(());
    };
    sessions.for_each(|other| session.merge(other));
    let (core, options) = (&*cx.core, &session.options);
    let own_slots =
        || Slot::all().filter(|slot| !core.view.cluster.enabled || core.view.cluster.is_of_own_shard(*slot));
    let slots: SlotSet = options.slots.as_deref().cloned().unwrap_or_else(|| own_slots().collect());
    let totals = totals(&session, session.ended.unwrap_or(core.time.clock.unix()).since(session.begun).max(0));
    let lists = [
        options.tracks_cpu.then_some(("by-cpu-time-us", &session.by_cpu, 1000)),
        options.tracks_net.then_some(("by-net-bytes", &session.by_net, 1)),
    ];
    let reply = &mut cx.reply;
    reply.array(1);
    reply.map(3 + totals.len() + lists.iter().flatten().count());
    write_number(reply, b"tracking-active", u64::from(session.ended.is_none()));
    write_number(reply, b"sample-ratio", options.sample_ratio);
    reply.bulk(b"selected-slots");
    reply.array(slots.ranges().count());
    for (first, last) in slots.ranges() {
        let ends = if first == last { vec![first] } else { vec![first, last] };
        reply.array(ends.len());
        ends.into_iter().for_each(|slot| reply.integer(slot.get().into()));
    }
    totals.into_iter().for_each(|(name, value)| write_number(reply, name.as_bytes(), value));
    for (name, keys, unit) in lists.into_iter().flatten() {
        let heaviest = keys.heaviest(options.count);
        reply.bulk(name.as_bytes());
        reply.array(heaviest.len() * 2);
        heaviest.into_iter().for_each(|(key, weight)| write_number(reply, key, weight / unit));
    }
    Ok(())
}

/// The sums that HOTKEYS GET shows for the options of the session.
fn totals(session: &Session, duration_ms: i64) -> Vec<(&'static str, u64)> {
    let Session { options, all, selected, sampled, process_cpu: [before, after], .. } = session;
    let has_slots = options.slots.is_some();
    let has_samples = has_slots && options.sample_ratio > 1;
    let totals = [
        (has_samples, "sampled-commands-selected-slots-us", sampled.cpu_ns / 1000),
        (has_slots, "all-commands-selected-slots-us", selected.cpu_ns / 1000),
        (true, "all-commands-all-slots-us", all.cpu_ns / 1000),
        (has_samples, "net-bytes-sampled-commands-selected-slots", sampled.net_bytes),
        (has_slots, "net-bytes-all-commands-selected-slots", selected.net_bytes),
        (true, "net-bytes-all-commands-all-slots", all.net_bytes),
        (true, "collection-start-time-unix-ms", session.begun.get().unsigned_abs()),
        (true, "collection-duration-ms", duration_ms.unsigned_abs()),
        (options.tracks_cpu, "total-cpu-time-user-ms", after.user_us.saturating_sub(before.user_us) / 1000),
        (options.tracks_cpu, "total-cpu-time-sys-ms", after.system_us.saturating_sub(before.system_us) / 1000),
        (options.tracks_net, "total-net-bytes", sampled.net_bytes),
    ];
    totals.into_iter().filter(|(is_shown, ..)| *is_shown).map(|(_, name, value)| (name, value)).collect()
}

fn write_number(reply: &mut Reply<'_>, name: &[u8], value: u64) {
    reply.bulk(name);
    reply.integer(i64::try_from(value).unwrap_or(i64::MAX));
}

/// HOTKEYS HELP.
fn help(cx: &mut Context<'_>, _: &Args<'_>) -> CommandResult {
    cx.help(
        "HOTKEYS",
        &[
            "START METRICS <count> [CPU] [NET] [COUNT <k>] [DURATION <seconds>] [SAMPLE <ratio>] [SLOTS <count> <slot> ...]",
            "    Count the CPU time, the traffic or both of each key. Options:",
            "    * COUNT: how many keys GET shows (default: 10, at most 64).",
            "    * DURATION: stop after this time (default: only at STOP).",
            "    * SAMPLE: count one call in so many (default: 1).",
            "    * SLOTS: count only keys of these slots.",
            "STOP",
            "    Stop counting, and keep the results.",
            "GET",
            "    List the keys with the highest cost.",
            "RESET",
            "    Forget the results, after STOP.",
        ],
    );
    Ok(())
}
