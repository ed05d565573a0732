//! Parks a script that takes too long or waits for other cores, and goes on with it. `scripts::parked` has its state.

use std::any::Any;

use super::run::{Came, Failure, Script, now_us, reply_of};
use crate::base::core_id::{CoreId, CoreSet};
use crate::base::slot::Slot;
use crate::engine::call::{Call, Caller};
use crate::engine::core::{Core, Effect};
use crate::engine::error::CommandError;
use crate::engine::execute;
use crate::engine::loans;
use crate::engine::scripts::{Busy, Detour, Parked, Running, Suspended};
use crate::engine::table::table;
use crate::script::{Outcome, Supply, error_reply};

/// For how long a parked script goes on.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Stretch {
    Slice,
    ToItsEnd,
}

/// Leaves a script standing that was to be slow at `until_us`.
pub(super) fn park(core: &mut Core, caller: Caller, script: Script, running: Running, until_us: Option<u64>) {
    let lenders = loans::lenders_for_script(core);
    core.scripting.parked.park(Box::new(Parked::new(
        Box::new(script),
        running,
        caller,
        &core.keyspace,
        lenders,
        until_us,
    )));
    core.set_time_of_keys(core.keyspace.now());
}

/// Counts a script that has stood still, for INFO, SLOWLOG and LATENCY.
fn count(core: &mut Core, caller: Caller, slot: Option<Slot>, running: &Running, failed: bool) {
    let Running { words, begun_us, .. } = running;
    let args = words.as_args();
    if let Some(command) = args.get(0).and_then(|name| table().find(name)) {
        let duration_us = now_us().saturating_sub(*begun_us);
        let call = Call { command, caller, slot, args };
        execute::count_late(core, &call, duration_us * 1000, failed);
        core.observed.stall_watch.note_busy_script(&call, duration_us * 1000, &core.view.config);
    }
}

/// Undoes `ParkedScripts::suspend_transaction`.
pub fn resume_transaction(core: &mut Core) {
    core.scripting.parked.end_suspension();
    core.set_time_of_keys(core.keyspace.now());
}

/// Hands the parked script to a caller that resumes it by itself. The core is no longer busy.
pub(super) fn take_parked_script(core: &mut Core) -> Option<Script> {
    let parked = core.scripting.parked.take_parked()?;
    core.set_time_of_keys(parked.time_of_keys);
    core.keyspace.expire_as_of(parked.expiry_time);
    Some(own_script(parked.script))
}

/// The cores whose keys the parked script needs for its next slice, and which this core does not have now.
pub fn lenders_of_parked_script(core: &Core) -> CoreSet {
    core.scripting.parked.lenders_of_parked().without(loans::here(core))
}

/// The script that stands still must not write any more. If it has written, it fails: its writes will not last.
pub fn forbid_parked_writes(core: &mut Core) {
    if core.scripting.parked.has_half_done_script() {
        give_parked_script_up(core);
    }
    core.scripting.parked.forbid_writes();
}

/// What the script has read will not hold any more: it is to end. Its writes so far are recorded now, so that the
/// replication offset stands for the data.
pub fn give_parked_script_up(core: &mut Core) {
    if core.scripting.parked.give_parked_up() {
        core.log.journal.record_unit_aside();
        loans::send_late_parts(core);
    }
}

/// Notes the state of another core's parked script, or its end.
pub fn note_busy(core: &mut Core, other: CoreId, busy: Option<Busy>) {
    core.scripting.parked.set_busy(other, busy);
    core.set_time_of_keys(core.keyspace.now());
}

/// Goes on with the script that is parked. Its reply, if it is done, is an effect. The time of keys
/// stays the script's, for the rest of its transaction: the caller sets it back.
pub fn go_on_with_script(core: &mut Core, stretch: Stretch) {
    let Some(mut parked) = core.scripting.parked.take_parked() else { return };
    let supply = parked.killed.map_or(Supply::GoOn, |text| Supply::Kill(text.to_vec()));
    let until_us = (parked.killed.is_none() && stretch == Stretch::Slice).then(|| parked.begin_slice());
    core.set_time_of_keys(parked.time_of_keys);
    core.keyspace.expire_as_of(parked.expiry_time);
    let was_held = core.log.journal.hold();
    let present_view = parked.view.take().map(|view| core.view.replace_cluster(view));
    let script: &mut dyn Any = &mut *parked.script;
    let came = script.downcast_mut::<Script>().expect(OWN_TYPE).go_on(core, supply, until_us);
    parked.view = present_view.map(|view| core.view.replace_cluster(view));
    if matches!(came, Came::ToAnEnd(_)) {
        core.log.journal.bring_unit_back();
    }
    if !was_held {
        core.log.journal.end_transaction();
    }
    match came {
        Came::ThisFar => core.scripting.parked.park(parked),
        Came::ToAnEnd(outcome) => {
            let is_given_up = parked.is_given_up();
            let Parked { script, running, caller, sequence, .. } = *parked;
            let Script { machine, run, .. } = own_script(script);
            // A script that has changed nothing can be sent again when the new data are there.
            let can_retry = !run.is_half_done() && (core.view.disk.loading || core.view.replication.role.is_replica());
            core.scripting.put_back(machine);
            let failed = !matches!(outcome, Outcome::Reply { failed: false, .. });
            count(core, caller, run.slot(), &running, failed);
            let outcome = match is_given_up {
                true if can_retry => Err(Failure { error: CommandError::Loading, is_counted: false }),
                true => Err(Failure { error: CommandError::STATE_CHANGED, is_counted: false }),
                false => reply_of(core, &caller, outcome).map(|exchange| exchange.reply),
            };
            let reply = outcome.unwrap_or_else(|Failure { error, is_counted }| {
                let line = error.line();
                if !is_counted {
                    core.stats.error(&line);
                }
                error_reply(&line)
            });
            core.effects.push(Effect::Answer { to: caller.client, sequence, reply: Box::new(reply), has_run: true });
        }
    }
}

const OWN_TYPE: &str = "only this module parks scripts";

fn own_script(script: Box<dyn Suspended>) -> Script {
    *(script as Box<dyn Any>).downcast().expect(OWN_TYPE)
}

impl Suspended for Script {
    fn is_half_done(&self) -> bool {
        self.run.is_half_done()
    }

    fn has_written(&self) -> bool {
        self.run.has_written()
    }

    fn only_reads(&self) -> bool {
        self.run.only_reads()
    }

    fn forbid_writes(&mut self) {
        self.run.forbid_writes();
    }

    fn detour(&self) -> Option<&Detour> {
        self.detour.as_deref()
    }

    fn detour_mut(&mut self) -> Option<&mut Detour> {
        self.detour.as_deref_mut()
    }
}
