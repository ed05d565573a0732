//! Whether one core can run a request with its own keys. If not, it may need a loan (`loans`).
//!
//! The answer does not depend on how many cores have slots. So it still holds for a request that has waited.

use super::arguments::is_word;
use super::core::Core;
use super::keys;
use super::spec::footprint::Links;
use super::spec::{CommandSpec, Flags, Keys, RunKind, Trait};
use crate::base::core_id::CoreSet;
use crate::base::slot::{Slot, hash_tag, key_slot};
use crate::keyspace::modules::ModuleKind;
use crate::keyspace::modules::time_series::TimeSeries;
use crate::keyspace::{Key, ValueKind};
use crate::persistence::rdb::payload;
use crate::resp::Args;

/// The keys that a request may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Span {
    NoKeys,
    Slot(Slot),
    AllKeys,
}

/// The span of a command that runs on one core, by its arguments. A script may use more.
#[inline]
pub fn of_arguments(spec: &CommandSpec, args: &Args<'_>) -> Span {
    match spec.keys {
        // A replica needs the keys to apply what it has received, before it takes over.
        Keys::None if spec.has(Trait::NeedsAllKeys) => Span::AllKeys,
        _ if !spec.run.is_for_owner() => Span::NoKeys,
        Keys::At(at, _) => args.get(at).map_or(Span::NoKeys, |key| Span::Slot(key_slot(key))),
        _ => of_several_keys(spec, args),
    }
}

/// Whether this is a SORT that may read keys which are not among its arguments.
pub fn has_key_patterns(spec: &CommandSpec, args: &Args<'_>) -> bool {
    spec.footprint().has_patterns.is_some_and(|of_request| of_request(args))
}

/// Whether this is a command of time series that may use the source or the destinations of a compaction rule. In a cluster
/// these have the slot of its own key.
#[inline]
pub fn reaches_linked_keys(spec: &CommandSpec, args: &Args<'_>) -> bool {
    let links = spec.footprint().links;
    links == Links::Followed || links == Links::FollowedForLatest && args.iter().any(|word| is_word(word, "LATEST"))
}

/// Without cluster mode: the slot of a command on time series that needs no other unless a rule leads there
/// (`runtime::cores::linked_slots`). A replica gets its rules from its primary at any time, so it always takes a loan.
pub fn slot_of_series(core: &Core, spec: &CommandSpec, args: &Args<'_>) -> Option<Slot> {
    let is_for_series = matches!(spec.run, RunKind::OnKeys) && reaches_linked_keys(spec, args);
    if !is_for_series || spec.flags.has(Flags::SLICED) || core.view.replication.role.is_replica() {
        return None;
    }
    let Span::Slot(slot) = of_named_keys(spec, args) else { return None };
    (!may_create_destinations(core, spec, args)).then_some(slot)
}

fn of_several_keys(spec: &CommandSpec, args: &Args<'_>) -> Span {
    if has_key_patterns(spec, args) || reaches_linked_keys(spec, args) {
        Span::AllKeys
    } else {
        of_named_keys(spec, args)
    }
}

/// The span of the keys among the arguments.
#[inline]
pub fn of_named_keys(spec: &CommandSpec, args: &Args<'_>) -> Span {
    let Ok(indexes) = keys::indexes(spec, args) else { return Span::AllKeys };
    let mut slots = indexes.map(|index| key_slot(&args[index]));
    match slots.next() {
        None => Span::NoKeys,
        Some(first) if slots.all(|slot| slot == first) => Span::Slot(first),
        Some(_) => Span::AllKeys,
    }
}

/// Whether this request may use keys of several slots.
pub fn needs_all_keys(core: &Core, spec: &CommandSpec, args: &Args<'_>) -> bool {
    !core.view.cluster.enabled && of_arguments(spec, args) == Span::AllKeys
        || core.scripting.is_roaming_script(&core.view, spec, args)
}

/// The cores with the sources and destinations of the time series that a request names, if it may use them. Only series that
/// are at hand count, so a loan may show that a larger one is needed.
pub fn linked_owners(core: &Core, spec: &CommandSpec, args: &Args<'_>) -> CoreSet {
    linked_slots(core, spec, args)
        .map_or(core.view.slot_cores(), |all| all.iter().map(|slot| core.view.owners.owner(*slot)).collect())
}

/// Whether a request may use keys of other slots that are linked to those which it names.
pub fn uses_links(core: &Core, spec: &CommandSpec, args: &Args<'_>) -> bool {
    !core.view.cluster.enabled
        && (spec.footprint().links == Links::Renamed || reaches_linked_keys(spec, args) || spec.runs_script())
}

/// Whether all series that a request may use beside those which it names are in this slot.
pub fn are_links_within(core: &Core, spec: &CommandSpec, args: &Args<'_>, slot: Slot) -> bool {
    linked_slots(core, spec, args).is_some_and(|all| all.iter().all(|linked| *linked == slot))
}

/// Whether a request that [uses links](uses_links) may create series in other slots, by `ts-compaction-policy`.
pub fn may_create_destinations(core: &Core, spec: &CommandSpec, args: &Args<'_>) -> bool {
    !core.view.config.ts_compaction_policy.rules.is_empty()
        && spec.flags.has(Flags::DENYOOM)
        && keys::named(spec, args).any(|key| hash_tag(key).len() == key.len())
}

/// Whether a request with a loan may begin a compaction rule between two slots.
pub fn may_link(core: &Core, spec: &CommandSpec, args: &Args<'_>) -> bool {
    let links =
        || spec.runs_script() || matches!(spec.keys, Keys::Pair(..)) || may_create_destinations(core, spec, args);
    uses_links(core, spec, args) && links() || restores_series(core, spec, args)
}

/// Whether a request stores a time series whose rules may lead to other cores.
#[inline]
pub fn restores_series(core: &Core, spec: &CommandSpec, args: &Args<'_>) -> bool {
    !core.view.cluster.enabled
        && spec.footprint().links == Links::Restored
        && args.get(3).and_then(payload::module_kind) == Some(ModuleKind::TimeSeries)
}

/// The slots for [`linked_owners`]. `None` if the request may create destinations in any slot.
fn linked_slots(core: &Core, spec: &CommandSpec, args: &Args<'_>) -> Option<Vec<Slot>> {
    let mut slots = Vec::new();
    if !uses_links(core, spec, args) {
        return Some(slots);
    }
    if may_create_destinations(core, spec, args) {
        return None;
    }
    // A transaction or a script may select any database.
    let databases = 0..core.keyspace.databases();
    for key in keys::named(spec, args).map(Key::new) {
        let used = databases.clone().filter(|db| core.keyspace.has_module_values(*db, key.slot));
        // A value of another type may be compressed. An expired key has no type here, but can still have links.
        let series = ValueKind::Module(ModuleKind::TimeSeries);
        let used = used.filter(|db| core.keyspace.kind_of(*db, key).is_none_or(|kind| kind == series));
        let all = used.filter_map(|db| core.keyspace.entry_as_it_is(db, key)?.value.collection::<TimeSeries>().ok());
        slots.extend(all.flat_map(TimeSeries::linked_keys).map(key_slot));
    }
    Some(slots)
}
