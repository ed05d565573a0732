//! A script that is suspended after `busy-reply-threshold` or for a detour (`engine::scripting::parked`), and its transaction.
//!
//! The busy core tells all others when the script is suspended, first writes, and ends. Meanwhile their gates hold or refuse nearly
//! every command. A share that had passed a gate before waits for the script, if it
//! would disturb it. So does what a replica gets from its primary.

use super::CoreServer;
use super::exec::RunningExec;
use super::message::{Message, Progress};
use crate::base::client_ref::ClientRef;
use crate::base::core_id::CoreId;
use crate::base::hash::HashMap;
use crate::engine::core::{Core, Effect};
use crate::engine::error::CommandError;
use crate::engine::execute;
use crate::engine::gate::late;
use crate::engine::loans;
use crate::engine::scripting::parked::{self, Stretch};
use crate::engine::transactions::{self, Exec};
use crate::resp::ReplyBuffer;
use crate::runtime::cores::batch::ReplyTarget;
use crate::runtime::cores::loans::ScriptNews;
use crate::runtime::cores::mesh::Mesh;
use crate::runtime::features::replication;

/// What the server keeps about the suspended script of its core.
#[derive(Default)]
pub struct BusyScript {
    /// The resting cores know of the script too, because they may begin to work before it ends.
    is_known_to_all: bool,
    /// The transaction that the script belongs to.
    pub transaction: Option<RunningExec>,
    /// The rest of the transaction must not write: since it began, the node has been a replica or got other data.
    is_stale: bool,
    /// What a half-done script has published. Replicas get it after the script's writes.
    pub for_replicas: Vec<u8>,
    /// The script's first pushes, until the other cores know that it is slow. What those run meanwhile comes first.
    unshown: Option<Vec<Effect>>,
    /// Where its reply goes, until it has made a push, which must follow that reply.
    unbegun: Option<ReplyTarget>,
    /// By core, also this one: the number of the last news of its script. News in a loan overtake those in envelopes.
    news_numbers: HashMap<CoreId, u64>,
}

fn is_push(effect: &Effect) -> bool {
    matches!(effect, Effect::Deliver { .. } | Effect::MonitorLine { .. } | Effect::InvalidateAll)
}

impl BusyScript {
    /// Whether listeners must not learn of the script's changes yet.
    #[inline]
    pub fn hides_changes(&self, core: &Core) -> bool {
        self.unshown.is_some() && core.scripting.parked.has_half_done_script()
    }

    /// Keeps the pushes that the script has made so far. If it is slow, they are shown once all cores can know that.
    fn hide_pushes(&mut self, core: &mut Core, mesh: &mut Mesh<Message>) {
        self.unshown.get_or_insert_default().extend(core.effects.extract_if(.., |effect| is_push(effect)));
        if core.view.facts.cores_count > 1 && core.scripting.parked.slow_script().is_some() {
            mesh.send(core.view.id, Message::Busy(self.news(core)));
        }
    }

    /// The last news of this core's script.
    pub fn news(&self, core: &Core) -> ScriptNews {
        ScriptNews {
            number: self.news_numbers.get(&core.view.id).copied().unwrap_or(0),
            busy: core.scripting.parked.own_busy(),
        }
    }

    /// Keeps the transaction from using a client that has gone.
    pub fn on_client_gone(&mut self, client: ClientRef) {
        let running = self.transaction.iter_mut().filter(|running| running.target.client.id == client.id);
        running.for_each(|running| running.exec.client_has_left());
    }

    /// Forbids the script and its transaction to write, because the node becomes a replica. What they have read must not
    /// lead to a write later, when the node may be a primary again.
    pub fn forbid_writes(&mut self, core: &mut Core) {
        parked::forbid_parked_writes(core);
        self.is_stale = self.transaction.is_some();
        self.for_replicas.clear();
    }
}

impl CoreServer {
    /// The script of the request with this target has just been suspended.
    #[cold]
    pub(super) fn on_script_suspended(&mut self, target: ReplyTarget) {
        // A loan that was asked for an earlier script comes before the news of this one.
        (self.lending.is_slice_due, self.lending.is_for_slice) = (false, false);
        self.core.scripting.parked.answer_parked_as(target.sequence);
        self.announce_busy();
        self.replies().report(target, Progress::Delayed);
        self.busy_script.unbegun = Some(target);
        self.busy_script.hide_pushes(&mut self.core, &mut self.mesh);
        if self.core.view.facts.cores_count == 1 {
            self.show_script_begun();
        }
    }

    /// Lets listeners see what the suspended script has done so far. The caller carries out the effects.
    pub(super) fn show_script_begun(&mut self) {
        self.core.effects.splice(..0, self.busy_script.unshown.take().unwrap_or_default());
        let has_pushes = self.core.effects.iter().any(is_push) || self.core.clients.caching.prefixes.has_news();
        if let Some(target) =
            self.busy_script.unbegun.take_if(|_| has_pushes && self.core.scripting.parked.has_parked_script())
        {
            self.replies().report_in_order(target, Progress::Begun);
        }
    }

    /// Tells the other cores the state of this core's script.
    pub(super) fn announce_busy(&mut self) {
        *self.busy_script.news_numbers.entry(self.core.view.id).or_default() += 1;
        let news = self.busy_script.news(&self.core);
        let is_for_all = self.busy_script.is_known_to_all || news.busy.is_some_and(|busy| busy.may_last());
        self.busy_script.is_known_to_all = is_for_all && news.busy.is_some();
        match is_for_all {
            true => self.mesh.send_to_others(|| Message::Busy(news)),
            false => _ = self.mesh.announce(|| Message::Busy(news)),
        }
    }

    /// Notes the state of another core's script, unless later news have come.
    pub(super) fn on_script_news(&mut self, from: CoreId, news: ScriptNews) {
        if news.number > self.busy_script.news_numbers.get(&from).copied().unwrap_or(0) {
            self.busy_script.news_numbers.insert(from, news.number);
            let was_under_script = self.core.is_under_script();
            parked::note_busy(&mut self.core, from, news.busy);
            if was_under_script && !self.core.running.is_at_barrier() {
                self.after_script();
            }
        }
    }

    /// Runs what has waited for a script with this core's keys, unless there still is one.
    pub(super) fn after_script(&mut self) {
        if !self.core.is_under_script() {
            self.run_backlog();
            self.run_deferred();
            replication::stream::apply_held_units(self);
        }
    }

    /// Runs the next slice of the suspended script. Returns false if there is none that may run.
    pub(super) fn resume_script(&mut self) -> bool {
        if !self.core.has_script_to_go_on_with() {
            return false;
        }
        if self.busy_script.unshown.is_some() && self.core.scripting.parked.slow_script().is_some() {
            return true;
        }
        if !parked::lenders_of_parked_script(&self.core).is_empty() {
            self.lending.is_slice_due = true;
            return true;
        }
        self.run_script(Stretch::Slice);
        true
    }

    /// Runs a half-done script and its transaction to their end, because something has begun that must see all of them.
    /// A script that needs other cores stays. So such things are decided at the barrier, where core 0 knows of all scripts, or
    /// wait for `ParkedScripts::is_any_script_half_done`.
    pub(super) fn complete_script(&mut self) {
        let has_keys = |core: &Core| parked::lenders_of_parked_script(core).is_empty();
        while self.core.scripting.parked.has_half_done_script()
            && has_keys(&self.core)
            && !self.core.scripting.parked.is_on_detour()
        {
            self.run_script(Stretch::ToItsEnd);
        }
        if self.core.scripting.parked.is_on_detour() && has_keys(&self.core) {
            // It cannot end here. At least the data and the journal must agree.
            self.core.log.journal.record_unit_aside();
            loans::send_late_parts(&mut self.core);
        }
    }

    fn run_script(&mut self, stretch: Stretch) {
        let was_slow = self.core.scripting.parked.slow_script().is_some();
        if was_slow {
            self.show_script_begun();
        }
        self.carry_out_effects();
        self.core.effects.extend(self.busy_script.unshown.take().unwrap_or_default());
        let before = self.core.scripting.parked.own_busy();
        match self.busy_script.transaction.take() {
            Some(running) => self.resume_transaction(running, stretch),
            None => {
                parked::go_on_with_script(&mut self.core, stretch);
                if !self.core.scripting.parked.has_parked_script() {
                    // The reply is the last effect. It must precede the invalidations of keys that the script has read.
                    self.core.effects.rotate_right(1);
                }
            }
        }
        self.core.reset_time_of_keys();
        let has_ended = !self.core.scripting.parked.has_parked_script();
        if self.core.scripting.parked.own_busy() != before {
            // Before the reply, so that the client's next request finds no core that still answers BUSY.
            self.announce_busy();
        }
        if has_ended && !self.busy_script.for_replicas.is_empty() {
            let published = std::mem::take(&mut self.busy_script.for_replicas);
            replication::feed::append(self, published);
        }
        if self.busy_script.unshown.is_none() {
            match was_slow || has_ended {
                true => self.show_script_begun(),
                false => self.busy_script.hide_pushes(&mut self.core, &mut self.mesh),
            }
        }
        self.carry_out_effects();
        if has_ended {
            self.send_collected_invalidations();
            (self.busy_script.transaction, self.busy_script.is_stale) = (None, false);
            self.after_script();
        }
    }

    /// Ends the suspended script, because this core is about to get other data.
    pub(super) fn abort_script(&mut self) {
        self.complete_script();
        if self.core.scripting.parked.has_parked_script() {
            self.show_script_begun();
            parked::give_parked_script_up(&mut self.core);
            self.busy_script.is_stale = true;
            self.resume_script();
        }
    }

    /// Runs what other cores and the primary have sent and what waits for the script, even if that has not ended.
    pub(super) fn run_deferred(&mut self) {
        replication::apply::run_deferred(self);
        if !self.core.scripting.parked.is_any_script_half_done() {
            self.run_deferred_shares();
        }
    }

    /// Runs the next slice of a transaction's script. If the script ends, goes on with the transaction.
    fn resume_transaction(&mut self, mut running: RunningExec, stretch: Stretch) {
        let (core, own) = (&mut self.core, &mut self.busy_script);
        core.log.journal.begin_transaction();
        let dirty = core.keyspace.stats.dirty;
        parked::go_on_with_script(core, stretch);
        running.exec.has_written |= core.keyspace.stats.dirty != dirty;
        if core.scripting.parked.has_parked_script() {
            core.log.journal.end_transaction();
            own.transaction = Some(running);
            return;
        }
        let Some(Effect::Answer { reply: mut of_script, .. }) = core.effects.pop() else {
            unreachable!("a script that has ended is answered")
        };
        let lacks_keys = !loans::here(core).includes(running.lenders);
        let RunningExec { exec, reply, .. } = &mut running;
        let length = of_script.len_bytes();
        of_script.drain_into(reply, length);
        exec.drop_needless_copy(core);
        match judge_rest(core, exec, own.is_stale, lacks_keys) {
            Ok(()) => {}
            Err(error) if exec.has_written => transactions::refuse_rest(core, exec, &error, reply),
            Err(error) => {
                // Nothing has changed, so the client can send the transaction again, here or elsewhere.
                **reply = ReplyBuffer::new();
                execute::refuse(core, Some(exec.command), &error, reply);
                exec.queue.clear();
            }
        }
        let ran = transactions::go_on(core, exec, reply);
        self.after_exec_step(running, ran);
    }
}

/// Judges what is left of a transaction whose script has ended. Once it has written, only the loss of its keys stops it.
fn judge_rest(core: &Core, exec: &Exec, is_stale: bool, lacks_keys: bool) -> Result<(), CommandError> {
    // A handover waits for a transaction that has written.
    let must_not_write = is_stale || core.is_handing_over() && !exec.has_written;
    if lacks_keys || must_not_write && exec.may_write() {
        return Err(CommandError::STATE_CHANGED);
    }
    // It does not matter whether the slot is open: no key has left this core while the script was suspended.
    match late::judge_transaction(core, exec, true) {
        Err(error) if !exec.has_written || is_stale || matches!(error, CommandError::Moved { .. }) => Err(error),
        _ => Ok(()),
    }
}
