//! Where a cluster node runs a script whose source does not prove that it keeps to the slot of its declared keys.
//!
//! Libraries build keys from ARGV, but in a cluster they must keep to one hash tag. So the first calls of such a script get
//! all keys. If they keep to their slots, the later ones run on the cores of their slots. One that then leaves its slot
//! takes a `detour`, and from then on the script gets all keys again.

use super::Scripting;
use super::detour::ScriptMessage;
use super::reach::Profile;
use crate::engine::core::{Core, Effect};
use crate::engine::spec::CommandSpec;
use crate::resp::Args;
use crate::script::Digest;

/// So many calls of a new script get all keys.
const TRIALS_COUNT: u8 = 3;

/// What the calls of a script have shown. It only rises, so the cores agree in whichever order they hear of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Habit {
    /// So many calls on this core have kept to their slots.
    OnTrial(u8),
    Stays,
    /// A call has used another slot, or a command about the whole node.
    Leaves,
}

impl Habit {
    pub const UNKNOWN: Habit = Habit::OnTrial(0);

    fn after_call(self, has_left: bool) -> Habit {
        match self {
            _ if has_left => Habit::Leaves,
            Habit::OnTrial(count) if count + 1 < TRIALS_COUNT => Habit::OnTrial(count + 1),
            _ => self.max(Habit::Stays),
        }
    }
}

/// Whether this is a script that may need all keys although the gate gives it none. Code that this core does not know may
/// arrive before the request runs.
#[inline]
pub fn may_borrow_late(core: &Core, spec: &CommandSpec, args: &Args<'_>) -> bool {
    spec.runs_script()
        && core.cluster.enabled
        && core.scripting.profile_of(spec, args).is_none_or(|profile| profile.is_placed_by_habit(args))
}

/// Whether this is a script that another call has shown to leave its slot. The gate may not have known that yet.
#[inline]
pub fn is_known_to_leave(core: &Core, spec: &CommandSpec, args: &Args<'_>) -> bool {
    let leaves = |profile: Profile| profile.habit == Habit::Leaves && profile.is_placed_by_habit(args);
    core.scripting.has_leavers && spec.runs_script() && core.scripting.profile_of(spec, args).is_some_and(leaves)
}

/// Learns from the call `args`, which has ended, and tells the other cores. `name` is a digest, or that of a function.
pub(super) fn note_call(core: &mut Core, name: &[u8], is_function: bool, args: &Args<'_>, has_left: bool) {
    if !core.cluster.enabled || core.facts.cores_count == 1 {
        return;
    }
    let profile = core.scripting.profile_by_name(name, is_function);
    let Some(Profile { habit: old, .. }) = profile.filter(|profile| profile.is_placed_by_habit(args)) else { return };
    let habit = old.after_call(has_left);
    // The core that has sent this call may have evicted the script, and got it anew.
    let is_loan_needless = habit == Habit::Stays && core.is_borrowing();
    if habit == old && !is_loan_needless {
        return;
    }
    if habit == Habit::Leaves {
        let name = String::from_utf8_lossy(name);
        tracing::debug!("The script {name} has left the slot of its keys. From now on each call of it gets all keys");
    }
    core.scripting.note_habit(name, is_function, habit);
    if habit >= Habit::Stays {
        core.effects.push(Effect::Script(Box::new(ScriptMessage::Habit { name: name.to_vec(), is_function, habit })));
    }
}

impl Scripting {
    /// Notes what any core has learned of a script or function, if this core still has that.
    pub fn note_habit(&mut self, name: &[u8], is_function: bool, habit: Habit) {
        let profile = match is_function {
            true => self.libraries.profile_mut(name),
            false => Digest::named(name).and_then(|digest| self.cache.profile_mut(digest)),
        };
        if let Some(profile) = profile {
            profile.habit = profile.habit.max(habit);
            self.has_leavers |= habit == Habit::Leaves;
        }
    }
}
