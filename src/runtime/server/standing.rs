//! Scripts that take too long, and transactions that stand still with a script of theirs (`engine::scripting::parked`).

use super::CoreServer;
use super::message::Message;
use crate::engine::core::Effect;
use crate::engine::error::CommandError;
use crate::engine::execute;
use crate::engine::gate::late;
use crate::engine::transactions::{self, Exec, Ran};
use crate::resp::ReplyBuffer;
use crate::runtime::cores::batch::ReplyTarget;
use crate::runtime::features::replies::ReplyScope;
use crate::runtime::net::connection::Connection;

/// A slow script goes on in each turn, like the work of a feature.
#[derive(Default)]
pub struct SlowScripts {
    /// A transaction that stands still with a script.
    standing: Option<Box<BegunExec>>,
    /// Requests may have waited for the script that has ended.
    has_held: bool,
    /// The script that stands still ends because this core gets other data.
    is_giving_up: bool,
}

impl SlowScripts {
    /// The transaction that stands still with a script.
    pub fn exec(&mut self) -> Option<&mut Box<Exec>> {
        self.standing.as_mut().map(|standing| &mut standing.exec)
    }
}

/// A transaction that has begun to run on this core.
pub struct BegunExec {
    pub target: ReplyTarget,
    /// With what is left to run.
    pub exec: Box<Exec>,
    /// The replies so far.
    pub reply: Box<ReplyBuffer>,
    pub scope: ReplyScope,
    /// A script of it has changed something.
    pub has_written: bool,
    /// This node has been a replica since it began.
    pub is_stale: bool,
}

impl BegunExec {
    /// A transaction that has run, or is about to.
    pub fn new(target: ReplyTarget, exec: Box<Exec>, reply: Box<ReplyBuffer>, scope: ReplyScope) -> BegunExec {
        BegunExec { target, exec, reply, scope, has_written: false, is_stale: false }
    }
}

impl CoreServer {
    /// A script of the transaction takes too long.
    #[cold]
    pub fn stand_still(&mut self, mut standing: BegunExec, connection: Option<&mut Connection>) {
        let target = standing.target;
        self.prepare_to_wait(target, &mut standing.exec, connection);
        self.slow_scripts.standing = Some(Box::new(standing));
        self.script_stands(target, None);
    }

    /// The script that this client has sent takes too long. No later request of the client runs before its reply.
    pub fn script_stands(&mut self, target: ReplyTarget, connection: Option<&mut Connection>) {
        if let Some(connection) = connection {
            connection.hold_until(target.sequence);
        }
        if let Some(client) = self.core.own_client(target.client) {
            (client.blocked, client.has_footprint) = (true, true);
        }
        self.core.answer_parked_as(target.sequence);
        self.tell_whether_busy();
        if target.client.core != self.core.id {
            self.mesh.send(target.client.core, Message::ScriptStands(target));
        }
    }

    /// A script of a client of this core takes too long on another core: the client's next request waits, as in Redis.
    pub fn await_script(&mut self, target: ReplyTarget) {
        if self.core.own_client(target.client).is_none() {
            return;
        }
        if let Some(connection) = self.connection(target.client.index)
            && !connection.has_arrived(target.sequence)
            && !connection.awaits_answer()
        {
            connection.hold_until(target.sequence);
        }
    }

    /// This node becomes a replica. What a script has seen until now must not lead to a write later, when the node may lead again.
    pub fn forbid_writes_of_script(&mut self) {
        self.core.forbid_parked_writes();
        if let Some(standing) = &mut self.slow_scripts.standing {
            standing.is_stale = true;
        }
    }

    /// Goes on with a script that stands still. Returns true if there is one.
    pub fn attend_script(&mut self) -> bool {
        if !self.core.has_script_to_go_on_with() {
            return false;
        }
        match self.slow_scripts.standing.take() {
            Some(standing) => self.go_on_with_transaction(*standing),
            None => self.core.go_on_with_script(),
        }
        self.core.set_time_of_keys(self.core.clock.unix());
        self.carry_out_effects();
        if !self.core.is_busy() {
            self.script_has_ended();
            self.slow_scripts.has_held = true;
        }
        true
    }

    /// Runs the requests that have waited for a script, once it has ended. Writes among them may have to wait on.
    #[inline]
    pub fn run_held_behind_script(&mut self) {
        if self.slow_scripts.has_held && !self.core.is_busy() {
            self.slow_scripts.has_held = self.core.holds_late_writes();
            self.run_held(self.slow_scripts.has_held);
        }
    }

    /// This core is about to have other data: a script that stands still has read what does not hold any more.
    pub fn give_script_up(&mut self) {
        if !self.core.is_busy() {
            return;
        }
        self.core.give_parked_script_up();
        self.slow_scripts.is_giving_up = true;
        self.attend_script();
        self.slow_scripts.is_giving_up = false;
    }

    fn go_on_with_transaction(&mut self, mut standing: BegunExec) {
        // What the script changes belongs to the transaction.
        self.core.journal.begin_transaction();
        let dirty = self.core.keyspace.stats.dirty;
        self.core.go_on_with_script();
        standing.has_written |= self.core.keyspace.stats.dirty != dirty;
        if self.core.is_busy() {
            self.core.journal.end_transaction();
            self.slow_scripts.standing = Some(Box::new(standing));
            return;
        }
        let Some(Effect::Answer { reply: mut said, .. }) = self.core.effects.pop() else {
            unreachable!("a script that has ended is answered")
        };
        let length = said.len_bytes();
        said.drain_into(&mut standing.reply, length);
        let BegunExec { target, exec, reply, has_written, is_stale, .. } = &mut standing;
        if target.client.core == self.core.id && self.core.own_client(target.client).is_some() {
            exec.guest = None;
        }
        if !*has_written {
            // What the primary has sent meanwhile does not count.
            exec.dirty_before = self.core.keyspace.stats.dirty;
        }
        if let Err(error) = self.judge_rest(exec, *is_stale) {
            if !*has_written {
                // The client can ask again, here or elsewhere.
                **reply = ReplyBuffer::new();
                execute::refuse(&mut self.core, Some(exec.command), &error, reply);
                exec.queue.clear();
            } else {
                transactions::refuse_rest(&mut self.core, exec, &error, reply);
            }
        }
        match transactions::go_on(&mut self.core, exec, reply) {
            Ran::ToItsEnd => self.exec_has_ended(standing, None),
            Ran::UpToScript => self.stand_still(standing, None),
        }
    }

    /// Judges what is left of a transaction that has stood still.
    fn judge_rest(&self, exec: &Exec, is_stale: bool) -> Result<(), CommandError> {
        let must_not_write = is_stale || self.slow_scripts.is_giving_up || self.core.is_handing_over();
        if must_not_write && exec.may_write() {
            return Err(CommandError::STATE_CHANGED);
        }
        // It does not matter whether the slot is open: no key has left this core while the script stood still.
        late::judge_transaction(&self.core, exec).map(drop)
    }
}
