//! EXEC on its way (see `engine::transactions`).
//!
//! ```text
//! client's core    asks the other cores on which the client has watched keys (`EndWatches`)
//! each of them     answers whether these are untouched. A change after that aborts the transaction
//! client's core    sends the transaction to the core that runs it (`Exec`)
//! that core        begins it unless it was aborted, answers, and tells the others that it is over (`LetGo`)
//! ```
//!
//! Begun or aborted: all cores see which came first (`exec_state`). So nobody waits for anybody, and a transaction counts as if it had run at
//! one moment for all cores.

use super::CoreServer;
use super::door::Work;
use super::exec_state::SharedState;
use super::message::Message;
use super::standing::BegunExec;
use crate::base::core_id::CoreId;
use crate::engine::client::{Caller, Client};
use crate::engine::error::CommandError;
use crate::engine::execute::{self, Call};
use crate::engine::gate::late;
use crate::engine::memory_limit;
use crate::engine::relocation::Relocation;
use crate::engine::routing;
use crate::engine::spec::Flags;
use crate::engine::transactions::{self, Exec, Plan, Queued, Ran};
use crate::engine::watch::ExecState;
use crate::persistence::aof::recorder::KeyScope;
use crate::resp::ReplyBuffer;
use crate::runtime::cores::batch::ReplyTarget;
use crate::runtime::net::connection::Connection;

/// A transaction that waits to hear about keys on other cores: whether they have changed, or have left.
pub struct WatchedExec {
    exec: Box<Exec>,
    plan: Plan,
    target: ReplyTarget,
    missing: usize,
    intact: bool,
    /// What the owner of an open slot has said about the keys.
    verdict: Result<(), CommandError>,
}

impl WatchedExec {
    /// Whether what it sends in the end may be about slots of a relocation, or about watches that go with them. `me`: the client's core.
    pub fn concerns(&self, relocation: &Relocation, me: CoreId) -> bool {
        let runs_on = match self.plan {
            // It has still to ask there.
            _ if self.exec.watch_cores.contains(&relocation.from) => return true,
            Plan::Core(core) => core,
            Plan::Pieces => return true,
        };
        let is_among = |slot| relocation.slots.contains(slot);
        let asks_core = runs_on == relocation.from && (self.exec.watches || runs_on == me);
        asks_core || self.exec.queue.iter().any(|queued| queued.slot.is_some_and(is_among))
    }
}

impl CoreServer {
    /// EXEC of a client whose transaction may run.
    #[cold]
    pub fn begin_exec(&mut self, connection: &mut Connection, call: &Call<'_>, wanted: bool) {
        let client = &mut self.core.clients[call.caller.client.index as usize];
        let Some(mut transaction) = client.transaction.take() else { unreachable!("the gate has looked") };
        let watch_cores = std::mem::take(&mut client.watch_cores);
        client.watched_count = 0;
        let replicates = |queued: &Queued| queued.command.spec().flags.has_any(Flags::REPLICATES);
        client.has_written |= transaction.queue.iter().any(replicates);
        let lacks_memory = memory_limit::lacks_memory(&mut self.core);
        let lacks_needed = lacks_memory && transaction.needs_memory();
        let plan = transactions::plan(&self.core, &call.caller, &mut transaction)
            .and_then(|plan| if lacks_needed { Err(transactions::out_of_memory()) } else { Ok(plan) });
        let sequence = connection.await_reply(wanted);
        let target = ReplyTarget { client: call.caller.client, sequence };
        let plan = match plan.and_then(|plan| self.judge_pieces(&plan).map(|()| plan)) {
            Ok(plan) => plan,
            Err(error) => {
                self.unwatch(call.caller.client.id, &watch_cores);
                let mut reply = ReplyBuffer::new();
                execute::refuse(&mut self.core, Some(call.command), &error, &mut reply);
                return connection.arrived(sequence, reply.len_bytes(), &mut reply);
            }
        };
        let runs_on = self.runs_on(&plan);
        let others: Vec<CoreId> = watch_cores.iter().copied().filter(|core| *core != runs_on).collect();
        let state = (!others.is_empty()).then(|| SharedState::new(runs_on));
        self.last_exec += 1;
        // Monitors are shown where a command came from.
        let is_seen = Exec::needs_client(&transaction.queue) || !self.core.monitors.is_empty();
        let guest = is_seen && runs_on != self.core.id;
        let exec = Box::new(Exec {
            caller: Caller { is_slot_open: transaction.is_slot_open, lacks_memory, ..call.caller },
            command: call.command,
            queue: transaction.queue,
            guest: guest.then(|| Box::new(self.core.clients[call.caller.client.index as usize].clone())),
            watches: watch_cores.contains(&runs_on),
            state: state.clone().map(|state| Box::new(state) as Box<dyn ExecState>),
            watch_cores: others.clone(),
            number: self.last_exec,
            dirty_before: 0,
        });
        self.core.stats.called(call.command, 0, false, false);
        let judge = self.judge_of_keys(&exec, &plan);
        if state.is_none() && judge.is_none() {
            return self.launch(connection, exec, &plan, target);
        }
        connection.begin_exec(sequence);
        let (client_id, number) = (target.client.id, exec.number);
        let ticket = self.execs.vacant_key() as u32;
        let verdict = judge.map_or(Ok(()), |judge| self.ask_about_keys(judge, ticket, &exec));
        let missing = others.len() + usize::from(judge.is_some());
        self.execs.insert(WatchedExec { exec, plan, target, missing, intact: true, verdict });
        let Some(state) = state else { return };
        for core in others {
            let state = Box::new(state.clone());
            if core == self.core.id {
                // Answered at once as by any other core, but through the mailbox: the connection is in use here.
                let intact = transactions::leave_watches(&mut self.core, client_id, number, state);
                self.own_watches_ended.push((ticket, intact));
            } else {
                self.mesh.send(core, Message::EndWatches { ticket, client_id, number, state });
            }
        }
    }

    /// The core that must judge a transaction as a whole before it runs in pieces, because its slot is open.
    fn judge_of_keys(&self, exec: &Exec, plan: &Plan) -> Option<CoreId> {
        let is_needed = exec.caller.is_slot_open && matches!(plan, Plan::Pieces);
        is_needed.then(|| exec.slot()).flatten().map(|slot| self.core.owners.owner(slot))
    }

    /// Asks the owner of an open slot. Only this core's own verdict is known at once.
    fn ask_about_keys(&mut self, owner: CoreId, ticket: u32, exec: &Exec) -> Result<(), CommandError> {
        if owner == self.core.id {
            self.own_watches_ended.push((ticket, true));
            return routing::judge_transaction(&self.core, &exec.caller, &exec.queue);
        }
        self.mesh.send(owner, Message::JudgeKeys { ticket, keys: Box::new((exec.caller, exec.queue.clone())) });
        Ok(())
    }

    /// The owner of an open slot says whether the transaction may run.
    pub fn keys_judged(&mut self, ticket: u32, verdict: Result<(), CommandError>) {
        self.execs[ticket as usize].verdict = verdict;
        self.watches_ended(ticket, true);
    }

    /// Goes on with transactions that have waited for this core's own answers.
    pub fn settle_execs(&mut self) {
        for (ticket, intact) in std::mem::take(&mut self.own_watches_ended) {
            self.watches_ended(ticket, intact);
        }
    }

    /// In pieces, the watches of the client's own core are looked at there.
    fn runs_on(&self, plan: &Plan) -> CoreId {
        if let Plan::Core(core) = plan { *core } else { self.core.id }
    }

    /// A core says whether what the client watched there is untouched.
    pub fn watches_ended(&mut self, ticket: u32, intact: bool) {
        let waiting = &mut self.execs[ticket as usize];
        waiting.intact &= intact;
        waiting.missing -= 1;
        if waiting.missing > 0 {
            return;
        }
        let WatchedExec { mut exec, plan, target, intact, verdict, .. } = self.execs.remove(ticket as usize);
        let index = target.client.index as usize;
        let is_here = self.core.own_client(target.client).is_some();
        let connection = self.connections.get_mut(index).filter(|_| is_here).and_then(Option::take);
        let Some(mut connection) = connection else {
            // The client has gone, and with it what it watched.
            return self.let_watched_go(&exec);
        };
        let mut reply = ReplyBuffer::new();
        let is_redirected = verdict.is_err();
        let verdict = verdict
            .and_then(|()| late::judge_transaction(&self.core, &exec))
            .and_then(|is_open| self.judge_pieces(&plan).map(|()| is_open));
        let busy = || exec.watch_cores.iter().find_map(|core| self.core.busy_error_on(*core));
        if let Some(error) = (!intact).then(busy).flatten() {
            execute::refuse(&mut self.core, Some(exec.command), &transactions::discarded(&error), &mut reply);
        } else if !is_redirected && (!intact || self.is_exec_held(&exec.queue)) {
            // What is to be written to slots that have been held since is taken for touched.
            transactions::write_aborted(&exec.caller, &mut reply);
        } else {
            match verdict {
                Ok(is_slot_open) => exec.caller.is_slot_open = is_slot_open,
                Err(error) => execute::refuse(&mut self.core, Some(exec.command), &error, &mut reply),
            }
        }
        if reply.is_empty() {
            self.launch(&mut connection, exec, &plan, target);
        } else {
            self.let_watched_go(&exec);
            self.unwatch(target.client.id, &[self.runs_on(&plan)]);
            connection.arrived(target.sequence, reply.len_bytes(), &mut reply);
        }
        if connection.has_arrived(target.sequence)
            && !self.has_pieces_of(target.client)
            && connection.end_await(target.sequence)
        {
            self.released.push(target.client.index);
        }
        self.put_back(target.client.index, connection);
    }

    /// Runs the transaction here, sends it to its core, or takes it to pieces.
    fn launch(&mut self, connection: &mut Connection, mut exec: Box<Exec>, plan: &Plan, target: ReplyTarget) {
        let changes_rights = exec.queue.iter().any(|queued| queued.flags.has(Flags::COMPLETES_FIRST));
        match *plan {
            Plan::Core(core) if core == self.core.id => {
                self.enter(Work::Exec { target, exec }, Some(connection));
                if changes_rights && !connection.has_arrived(target.sequence) {
                    connection.hold_until(target.sequence);
                }
            }
            Plan::Core(core) => {
                // The client's next request may change its settings, or a key that it has watched.
                if exec.guest.is_some() || exec.state.is_some() || changes_rights {
                    connection.hold_until(target.sequence);
                }
                self.core.stats.requests_forwarded += 1;
                self.mesh.send(core, Message::Exec { target, exec });
            }
            Plan::Pieces => {
                self.run_in_pieces(connection, &mut exec, target);
                return self.let_watched_go(&exec);
            }
        }
        self.core.clients[target.client.index as usize].end_caching();
    }

    /// The transaction waits on this core. Later requests of its client wait, too, and the client may go.
    pub fn prepare_to_wait(&mut self, target: ReplyTarget, exec: &mut Exec, connection: Option<&mut Connection>) {
        if let Some(connection) = connection {
            connection.hold_until(target.sequence);
        }
        if target.client.core != self.core.id {
            return;
        }
        let Some(client) = self.core.own_client(target.client) else { return };
        client.has_footprint = true;
        exec.guest = Some(Box::new(client.clone()));
    }

    /// A transaction that is run in pieces is refused as a whole while a script of any core takes too long.
    fn judge_pieces(&self, plan: &Plan) -> Result<(), CommandError> {
        let busy = matches!(plan, Plan::Pieces).then(|| self.core.busy_error_of_any()).flatten();
        busy.map_or(Ok(()), |error| Err(transactions::discarded(&error)))
    }

    /// Answers a transaction that the door has refused.
    pub fn refuse_exec(
        &mut self,
        target: ReplyTarget,
        exec: Box<Exec>,
        error: &CommandError,
        connection: Option<&mut Connection>,
    ) {
        let scope = self.scope(if exec.caller.is_slot_open { KeyScope::Write(None) } else { KeyScope::None });
        let mut reply = Box::new(ReplyBuffer::new());
        transactions::refuse_late(&mut self.core, &exec, error, &mut reply);
        self.exec_has_ended(BegunExec::new(target, exec, reply, scope), connection);
    }

    /// Runs a transaction that the door has admitted.
    pub fn run_exec(&mut self, target: ReplyTarget, mut exec: Box<Exec>, connection: Option<&mut Connection>) {
        let scope = self.scope_of_exec(&exec);
        let mut reply = Box::new(ReplyBuffer::new());
        if target.client.core == self.core.id && self.core.own_client(target.client).is_some() {
            exec.guest = None; // it has waited, and its client is still here
        }
        let ran = transactions::run(&mut self.core, &mut exec, &mut reply);
        let transaction = BegunExec::new(target, exec, reply, scope);
        match ran {
            Ran::ToItsEnd => self.exec_has_ended(transaction, connection),
            Ran::UpToScript => self.stand_still(transaction, connection),
        }
    }

    /// Answers a transaction that has run, or will not.
    pub fn exec_has_ended(&mut self, ended: BegunExec, connection: Option<&mut Connection>) {
        let BegunExec { target, mut exec, reply, scope, .. } = ended;
        if let Some(guest) = exec.guest.take().filter(|_| target.client.core != self.core.id) {
            self.mesh.send(target.client.core, Message::ClientChanged(guest));
        }
        self.let_watched_go(&exec);
        self.finish_for_node(scope, target, reply, connection);
    }

    /// The transaction has run, or will not: other cores need not watch its keys any more.
    fn let_watched_go(&mut self, exec: &Exec) {
        let number = exec.number;
        for core in &exec.watch_cores {
            match *core == self.core.id {
                true => self.core.watches.let_go(&mut self.core.keyspace, number),
                false => self.mesh.send(*core, Message::LetGo { number }),
            }
        }
    }

    /// What a transaction that ran elsewhere has set on a client of this core.
    pub fn client_changed(&mut self, copy: Client) {
        let client = self.core.clients.get_mut(copy.index as usize).filter(|client| client.id == copy.id);
        if let Some(client) = client {
            client.take_over(copy);
        }
    }

    /// Ends a client's watches on these cores, whatever became of the keys.
    pub fn unwatch(&mut self, client_id: u64, cores: &[CoreId]) {
        for core in cores {
            if *core == self.core.id {
                transactions::end_watches(&mut self.core, client_id);
            } else {
                self.mesh.send(*core, Message::Unwatch { client_id });
            }
        }
    }

    /// Whether a transaction that has waited is to write while writes are paused, or to slots that are being handed over.
    fn is_exec_held(&self, queue: &[Queued]) -> bool {
        let is_paused = self.core.pause.holds_late(true, self.core.clock.unix());
        let held = self.core.migration.held.as_deref();
        if !is_paused && held.is_none() {
            return false;
        }
        let is_held = |slot| is_paused || held.is_some_and(|held| held.contains(slot));
        let writes = |queued: &Queued| queued.command.spec().may_write();
        queue.iter().any(|queued| writes(queued) && queued.slot.is_none_or(is_held))
    }
}
