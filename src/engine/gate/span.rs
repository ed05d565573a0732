//! Whether one core can run a request with its own keys. If not, it may need a loan (`loans`).
//!
//! The answer does not depend on how many cores have slots. So it still holds for a request that has waited.

use crate::base::slot::{Slot, key_slot};
use crate::engine::arguments::is_word;
use crate::engine::core::Core;
use crate::engine::spec::footprint::Links;
use crate::engine::spec::{CommandSpec, Flags, Keys, RunKind, Trait};
use crate::engine::{keys, loans};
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
    (!loans::may_create_destinations(core, spec, args)).then_some(slot)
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
    !core.view.cluster.enabled && of_arguments(spec, args) == Span::AllKeys || core.is_roaming_script(spec, args)
}
