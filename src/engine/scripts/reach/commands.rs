//! Judges one `redis.call` by what is known of its arguments.

use std::num::NonZeroU16;

use super::Reach;
use super::flow::{Value, Values};
use crate::engine::spec::footprint::Links;
use crate::engine::spec::{CommandSpec, Flags, Keys, RunKind};
use crate::engine::table::table;

/// What a call with these arguments may use. The first is the name of the command.
pub(super) fn reach_of_call(arguments: &Values<'_>) -> Reach {
    let command = match arguments.get(0) {
        Value::Nothing => None,
        Value::SingleKeyCommand => return reach_of_key(arguments.get(1)),
        Value::Text(name) => table().find(name),
        _ => return Reach::WholeNode,
    };
    let command = match (command, arguments.get(1)) {
        (Some(container), Value::Text(sub)) if container.spec().run.is_container() => table().find_sub(container, sub),
        (Some(container), _) if container.spec().run.is_container() => return Reach::WholeNode,
        _ => command,
    };
    // A call without a known command fails by itself.
    let Some(spec) = command.map(|command| command.spec()) else { return Reach::DeclaredKeys };
    match (spec.run, spec.keys) {
        (RunKind::Anywhere | RunKind::OnConnection, Keys::None) => Reach::DeclaredKeys,
        (_, Keys::None) if spec.is_publish() => Reach::DeclaredKeys,
        _ if has_keys_of_owner(spec) => match (spec.footprint().links, reach_of_keys(spec.keys, arguments)) {
            // A loan covers the links that the declared keys have before the script.
            (Links::Ignored, Some(reach)) | (Links::Renamed, Some(reach @ Reach::DeclaredKeys)) => reach,
            _ => Reach::AnyKey,
        },
        _ => Reach::WholeNode,
    }
}

/// Whether this names a command whose first argument is its only key.
pub(super) fn has_single_key(name: &[u8]) -> bool {
    let spec = table().find(name).map(|command| command.spec());
    spec.filter(|spec| spec.footprint().links == Links::Ignored)
        .is_some_and(|spec| has_keys_of_owner(spec) && matches!(spec.keys, Keys::At(1, _)))
}

fn has_keys_of_owner(spec: &CommandSpec) -> bool {
    spec.run.is_for_owner()
        && !matches!(spec.keys, Keys::None | Keys::SlotNumber(_))
        && !spec.flags.has(Flags::ANY_NODE)
}

/// `None` if the places of the keys depend on values that are not known.
fn reach_of_keys(keys: Keys, arguments: &Values<'_>) -> Option<Reach> {
    let count = arguments.listed.len();
    let number_at = |at: usize| match arguments.get(at) {
        Value::Text(digits) => {
            str::from_utf8(digits).ok()?.parse::<NonZeroU16>().ok().map(|number| usize::from(number.get()))
        }
        _ => None,
    };
    // With too few arguments, the gate finds no keys and asks for all.
    let counted = |at: usize, step: usize| {
        Some(at + 1 + step * number_at(at)?).filter(|end| *end <= count || arguments.rest != Value::Nothing)
    };
    let (single, first, end, step) = match keys {
        Keys::At(at, _) => (None, at, at + 1, 1),
        Keys::Pair(at, ..) => (None, at, at + 2, 1),
        Keys::Range { first, last, step, .. } if arguments.rest == Value::Nothing && last < 0 => {
            (None, first, (count + 1).saturating_add_signed(last), step)
        }
        Keys::Range { first, step, .. } => (None, first, usize::MAX, step),
        Keys::Into(at, _) => (None, at, usize::MAX, 1),
        Keys::Counted { count_at: at, .. } => (None, at + 1, counted(at, 1)?, 1),
        Keys::CountedPairs { count_at: at, .. } => (None, at + 1, counted(at, 2)?, 2),
        Keys::IntoCounted { into, count_at: at } => (Some(into), at + 1, counted(at, 1)?, 1),
        _ => return None,
    };
    // All arguments behind the listed ones are alike, so one of them is enough.
    let places = (first..end.min(count.max(first) + step)).step_by(step).chain(single);
    Some(places.map(|at| reach_of_key(arguments.get(at))).max().unwrap_or_default())
}

fn reach_of_key(value: Value<'_>) -> Reach {
    match value {
        Value::Nothing | Value::Key => Reach::DeclaredKeys,
        Value::ExtendedKey => Reach::ExtendedKeys,
        _ => Reach::AnyKey,
    }
}
