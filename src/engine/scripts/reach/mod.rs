//! Which keys a script may use, as far as its source proves.
//!
//! A script that provably uses only its declared keys runs on their owner. Any other script that declares keys of one slot runs
//! there as an `attempt`, and the rest get all keys. A doubt costs time, and never changes a result.
//!
//! `parser` reads the source, `flow` follows keys and `redis.call` through variables and functions, and `commands` judges
//! each call by the command table.

mod commands;
mod flow;
mod parser;
#[cfg(test)]
mod tests;

use super::Scripting;
use super::habits::Habit;
use crate::base::slot::{Slot, hash_tag, key_slot};
use crate::engine::keys;
use crate::engine::spec::{CommandSpec, Trait};
use crate::engine::view::NodeView;
use crate::resp::Args;
use crate::script::tokens::{Token, tokens};
use crate::script::{FunctionFacts, FunctionFlags};
use flow::{Flow, Source};

/// The proof is not tried for longer sources.
const TOKENS_MAX: usize = 1 << 16;
/// Each pass through the source takes a value at least one step backwards. Usual scripts need two or three.
const PASSES_MAX: usize = 16;

/// What a script may use. Each variant includes the earlier ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reach {
    /// Only the keys that the request declares.
    #[default]
    DeclaredKeys,
    /// Keys that begin with a declared key. They are in its slot if it has a hash tag.
    ExtendedKeys,
    /// Any key, but only through commands that name their keys.
    AnyKey,
    /// Any command, also one about the whole node such as SCAN.
    WholeNode,
}

impl Reach {
    /// Reads the source of a script, without its shebang.
    pub fn of_script(source: &[u8]) -> Reach {
        follow(source, Source::Script).map_or(Reach::WholeNode, |flow| flow.reach_of_script())
    }

    /// Reads the source of a library, without its first line. Returns the reach of each of its `functions`.
    pub fn of_functions(source: &[u8], functions: &[FunctionFacts]) -> Vec<Reach> {
        match follow(source, Source::Library) {
            Some(flow) => flow.reach_of_functions(functions.iter().map(|facts| facts.name.as_slice())),
            None => vec![Reach::WholeNode; functions.len()],
        }
    }
}

/// What decides where a script or function runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Profile {
    pub reach: Reach,
    /// `None` for a script without a shebang.
    pub flags: Option<FunctionFlags>,
    pub habit: Habit,
}

impl Profile {
    /// The profile of code that has not run yet.
    pub(in crate::engine) fn new(reach: Reach, flags: Option<FunctionFlags>) -> Profile {
        Profile { reach, flags, habit: Habit::default() }
    }

    /// Whether the request `args` may use more than the slots of its declared keys.
    pub(in crate::engine) fn leaves_declared_slots(self, args: &Args<'_>, is_cluster: bool) -> bool {
        // Such a script is refused any other slot. Without declared keys, its first command chooses the slot.
        let is_confined = is_cluster
            && self.flags.is_some_and(|flags| !flags.has(FunctionFlags::ALLOW_CROSS_SLOT))
            && declared_keys(args).next().is_some();
        match self.reach {
            Reach::DeclaredKeys => false,
            Reach::ExtendedKeys => !is_confined && declared_keys(args).any(|key| hash_tag(key).len() == key.len()),
            Reach::AnyKey => !is_confined,
            Reach::WholeNode => true,
        }
    }
}

/// The slot of the keys that the request `args` declares. `None` if there are none, or they have several slots.
pub(in crate::engine) fn declared_slot(args: &Args<'_>) -> Option<Slot> {
    let mut slots = declared_keys(args).map(key_slot);
    let first = slots.next()?;
    slots.all(|slot| slot == first).then_some(first)
}

fn declared_keys<'a>(args: &'a Args<'_>) -> impl Iterator<Item = &'a [u8]> {
    (3..3 + keys::keys_count(args, 2).unwrap_or(0)).map(|at| &args[at])
}

/// Whether a command calls a function. That can change the variables of its library, and so cannot be undone.
pub(in crate::engine) fn is_function(spec: &CommandSpec) -> bool {
    spec.has(Trait::CallsFunction)
}

/// Goes through the source until a pass finds nothing new. `None` if that takes too long, or the source is not Lua.
fn follow(source: &[u8], kind: Source) -> Option<Flow<'_>> {
    let tokens: Vec<Token<'_>> = tokens(source).take(TOKENS_MAX + 1).collect();
    if tokens.len() > TOKENS_MAX {
        return None;
    }
    let mut flow = Flow::new(kind);
    for _ in 0..PASSES_MAX {
        flow.begin_pass();
        parser::read(&tokens, &mut flow)?;
        if flow.is_settled() {
            return Some(flow);
        }
    }
    None
}

impl Scripting {
    /// Whether this is a script that gets all keys, whichever it declares. An unknown one gets none: it only fails.
    #[inline]
    pub fn is_roaming_script(&self, view: &NodeView, spec: &CommandSpec, args: &Args<'_>) -> bool {
        spec.runs_script() && view.facts.cores_count > 1 && self.does_script_roam(view, spec, args) == Some(true)
    }

    /// Whether the script of a request needs all keys. `None` if this core does not know the script.
    pub fn does_script_roam(&self, view: &NodeView, spec: &CommandSpec, args: &Args<'_>) -> Option<bool> {
        let profile = self.profile_of(spec, args)?;
        let is_attempted = || !profile.habit.needs_all_keys && !is_function(spec) && declared_slot(args).is_some();
        Some(profile.leaves_declared_slots(args, view.cluster.enabled) && !is_attempted())
    }

    /// Whether this is a script that may be undone and run again if it does not get all keys. Code that this core does not know
    /// may arrive before the request runs.
    #[inline]
    pub fn may_be_undone(&self, view: &NodeView, spec: &CommandSpec, args: &Args<'_>) -> bool {
        let is_unproven = |profile: Profile| profile.leaves_declared_slots(args, view.cluster.enabled);
        spec.runs_script() && !is_function(spec) && self.profile_of(spec, args).is_none_or(is_unproven)
    }
}
