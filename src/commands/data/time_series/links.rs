//! Compaction rules between keys: creating and ending them, writing to destinations, and following RENAME.
//!
//! A rule is in force while its two series name each other. So DEL, expiry and the like need not know about rules, and the keys
//! of a rule may arrive one by one, as in a slot migration. A destination is written like any key, so WATCH, client-side caches
//! and snapshots see that. Only the command on the source is recorded: whoever replays it has the rule too.

use super::creation::create_default;
use super::{edit, existing, is_only_on_primary, limits, notify, refused};
use crate::base::number::parse_i64;
use crate::engine::arguments::is_word;
use crate::engine::context::DataContext;
use crate::engine::error::CommandError;
use crate::engine::spec::CommandResult;
use crate::keyspace::Key;
use crate::keyspace::modules::time_series::{Change, Grid, Rule, TimeSeries, Update, parse_aggregation, wrong_arity};
use crate::resp::Args;

/// TS.CREATERULE source destination AGGREGATION aggregator bucket [alignment].
pub fn create_rule(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let refuse = |reason: &str| Err(CommandError::formatted(format!("ERR TSDB: {reason}")));
    if args.len() > 7 || !is_word(&args[3], "AGGREGATION") {
        return Err(refused(wrong_arity("ts.createrule")));
    }
    let (aggregators, bucket_ms) = parse_aggregation(args.get(4), args.get(5)).map_err(refused)?;
    let [aggregator] = aggregators[..] else { return refuse("CREATERULE requires exactly one aggregation type") };
    let Some(alignment_ms @ 0..) = args.get(6).map_or(Some(0), parse_i64) else {
        return refuse("Couldn't parse alignTimestamp");
    };
    let source = cx.key(&args[1]);
    let destination = cx.key(&args[2]);
    if source.bytes == destination.bytes {
        return refuse("the source key and destination key should be different");
    }
    for key in [source, destination] {
        if is_only_on_primary(cx, key) {
            create_default(cx, key);
        }
    }
    existing(cx, source)?;
    if source_in_force(cx, source).is_some() {
        return refuse("the source key already has a source rule");
    }
    existing(cx, destination)?;
    if !rules_in_force(cx, destination).is_empty() {
        return refuse("the destination key already has a dst rule");
    }
    if source_in_force(cx, destination).is_some() {
        return refuse("the destination key already has a src rule");
    }
    let rules_max = limits(cx).rules_count;
    if rules_in_force(cx, source).len() >= rules_max {
        return refuse(&format!("too many rules: the limit is {rules_max}"));
    }
    forget_ended_links(cx, source);
    forget_ended_links(cx, destination);
    link(cx, source, Rule::new(destination.bytes, aggregator, Grid { bucket_ms, alignment_ms }));
    notify(cx, "ts.createrule:src", source.bytes);
    notify(cx, "ts.createrule:dest", destination.bytes);
    cx.reply.ok();
    Ok(())
}

/// TS.DELETERULE source destination.
pub fn delete_rule(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let source = cx.key(&args[1]);
    let destination = cx.key(&args[2]);
    // A primary may have had a rule that this node lacks.
    if cx.has_strict_arguments() && !is_in_force(cx, source, destination) {
        existing(cx, source)?;
        return Err(CommandError::text_static("ERR TSDB: compaction rule does not exist"));
    }
    for (own, other, event) in [(source, destination, "ts.deleterule:src"), (destination, source, "ts.deleterule:dest")]
    {
        edit_always(cx, own, &mut |series| series.unlink(other.bytes));
        notify(cx, event, own.bytes);
    }
    cx.reply.ok();
    Ok(())
}

/// Gives a source and the rule's destination their link, and records that. Both series must exist.
pub fn link(cx: &mut DataContext<'_>, source: Key<'_>, rule: Rule) {
    let aggregation =
        format!("AGGREGATION {} {} {}", rule.aggregator.name(), rule.grid.bucket_ms, rule.grid.alignment_ms);
    let mut words = vec![b"TS.CREATERULE", source.bytes, &rule.destination];
    words.extend(aggregation.split(' ').map(str::as_bytes));
    cx.journal_as(&words);
    cx.keyspace.note_link(source.slot, &rule.destination);
    edit_always(cx, Key::new(&rule.destination), &mut |series| series.set_source(source.bytes));
    edit_always(cx, source, &mut |series| series.add_rule(rule.clone()));
}

/// Applies what the rules of `source` have computed to those destinations whose rules are in force.
#[inline]
pub fn deliver(cx: &mut DataContext<'_>, source: Key<'_>, updates: Vec<Update>) {
    for Update { destination, change } in updates {
        let destination = Key::new(&destination);
        if !is_in_force(cx, source, destination) {
            continue;
        }
        if let Change::Reopen(time) = change
            && let Some(value) = existing(cx, destination).ok().and_then(|series| series.value_at(time))
        {
            edit_always(cx, source, &mut |series| series.resume_rule(destination.bytes, value));
        }
        if edit(cx, destination, &mut |series| series.apply(change))
            && matches!(change, Change::Put(_) | Change::Amend(..))
        {
            notify(cx, "ts.add:dest", destination.bytes);
        }
    }
}

/// The rules of the series at a key whose destinations name it as their source.
pub fn rules_in_force(cx: &mut DataContext<'_>, source: Key<'_>) -> Vec<Rule> {
    let mut rules = existing(cx, source).map_or(Vec::new(), |series| series.rules().to_vec());
    rules.retain(|rule| is_in_force(cx, source, Key::new(&rule.destination)));
    rules
}

/// The source of the series at a key, if that has a rule for it.
pub fn source_in_force(cx: &mut DataContext<'_>, destination: Key<'_>) -> Option<Box<[u8]>> {
    let source: Box<[u8]> = existing(cx, destination).ok()?.source()?.into();
    is_in_force(cx, Key::new(&source), destination).then_some(source)
}

/// Refuses a RENAME within one slot of a series whose rule has a key of another slot. Such a request runs without the keys of
/// other cores. One between two slots gets a loan, which covers the linked keys (`engine::span::linked_owners`).
///
/// # Errors
/// The rule could not follow.
#[cold]
pub fn check_rename(cx: &mut DataContext<'_>, from: Key<'_>, to: Key<'_>) -> CommandResult {
    let is_checked = !cx.config.cluster_enabled && cx.has_strict_arguments() && from.slot == to.slot;
    let is_elsewhere = |key| Key::new(key).slot != from.slot;
    if is_checked && existing(cx, from).is_ok_and(|series| series.linked_keys().any(is_elsewhere)) {
        return Err(CommandError::text_static(
            "ERR TSDB: the series has a rule with a key of another slot: rename it to a key of another slot first",
        ));
    }
    Ok(())
}

/// Tells the source and the destinations of a series that it has just moved from one key to another.
#[cold]
pub fn follow_rename(cx: &mut DataContext<'_>, from: Key<'_>, to: Key<'_>) {
    let Ok(series) = existing(cx, to) else { return };
    let source = series.source().map(Box::<[u8]>::from);
    for name in series.linked_keys().map(Box::<[u8]>::from).collect::<Vec<_>>() {
        let other = Key::new(&name);
        let points_back = |series: &TimeSeries| match source.as_ref() == Some(&name) {
            true => series.rule_for(from.bytes).is_some(),
            false => series.source() == Some(from.bytes),
        };
        let is_at_hand = from.slot == other.slot || from.slot != to.slot;
        if is_at_hand && other.bytes != to.bytes && existing(cx, other).is_ok_and(points_back) {
            cx.keyspace.note_link(to.slot, &name);
            edit_always(cx, other, &mut |series| {
                series.unlink(to.bytes);
                series.follow_rename(from.bytes, to.bytes);
            });
        } else {
            unlink_quietly(cx, to, &name);
        }
    }
}

/// Takes all rules and the source from a series that COPY or MOVE has just stored.
#[cold]
pub fn forget_links(cx: &mut DataContext<'_>, db: usize, key: Key<'_>) {
    let series = cx.keyspace.peek(db, key).and_then(|value| value.collection::<TimeSeries>().ok());
    if series.is_some_and(|series| series.linked_keys().next().is_some()) {
        let mut entry = cx.keyspace.write(db, key);
        entry.collection_mut().ok().flatten().into_iter().for_each(TimeSeries::unlink_all);
    }
}

/// In a cluster, a key of another slot counts as missing even if this core has it.
fn is_in_force(cx: &mut DataContext<'_>, source: Key<'_>, destination: Key<'_>) -> bool {
    (!cx.config.cluster_enabled || source.slot == destination.slot)
        && source.bytes != destination.bytes
        && existing(cx, destination).is_ok_and(|series| series.source() == Some(source.bytes))
        && existing(cx, source).is_ok_and(|series| series.rule_for(destination.bytes).is_some())
}

/// Lets a series forget its source, and the destinations whose rules are not in force any more.
fn forget_ended_links(cx: &mut DataContext<'_>, key: Key<'_>) {
    let names = existing(cx, key).map_or(Vec::new(), |series| series.linked_keys().map(Box::<[u8]>::from).collect());
    for name in names {
        if !is_in_force(cx, key, Key::new(&name)) {
            unlink_quietly(cx, key, &name);
        }
    }
}

/// Like [`edit`], for a change that always counts.
fn edit_always(cx: &mut DataContext<'_>, key: Key<'_>, change: &mut dyn FnMut(&mut TimeSeries)) {
    edit(cx, key, &mut |series| {
        change(series);
        true
    });
}

/// For a series whose change the running command counts anyway.
fn unlink_quietly(cx: &mut DataContext<'_>, key: Key<'_>, other: &[u8]) {
    edit(cx, key, &mut |series| {
        series.unlink(other);
        false
    });
}
