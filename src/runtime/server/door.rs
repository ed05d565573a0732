//! The door to the handlers for work that has left its connection: it has crossed to this core, or has waited here.
//!
//! The gate has accepted the work by the decrees of that moment. [`CoreServer::enter`] asks again, with the same rules
//! (`gate::late`). The answer is one of three: the work runs, is refused, or waits (`held`, `put_off`). A request skips
//! the door only if nothing has changed since the gate (`CoreServer::is_still_admitted`).

use super::CoreServer;
use super::exec_state::SharedState;
use super::message::Message;
use crate::base::core_id::CoreId;
use crate::engine::accounts;
use crate::engine::core::Core;
use crate::engine::error::CommandError;
use crate::engine::execute::{self, Call, Share};
use crate::engine::gate::late;
use crate::engine::large_writes;
use crate::engine::spec::{Flags, Group};
use crate::engine::transactions::{self, Exec};
use crate::keyspace::Key;
use crate::persistence::aof::recorder::KeyScope;
use crate::resp::ReplyBuffer;
use crate::runtime::cores::batch::{OwnedCall, ReplyTarget};
use crate::runtime::net::connection::Connection;

/// What a client wants a core to do.
pub enum Work {
    Call {
        call: Box<OwnedCall>,
        sequence: u32,
    },
    Exec {
        target: ReplyTarget,
        exec: Box<Exec>,
    },
    /// This core's share of a command of all cores, which the core `from` gathers.
    Share {
        from: CoreId,
        gather: u32,
        call: Box<OwnedCall>,
    },
    /// The end of the client's watches on this core: for EXEC, or else for UNWATCH, DISCARD or RESET.
    EndWatches {
        client_id: u64,
        exec: Option<WatchingExec>,
    },
}

/// A transaction whose core asks whether the watched keys of this core are unchanged.
pub struct WatchingExec {
    pub from: CoreId,
    pub ticket: u32,
    pub number: u64,
    pub state: Box<SharedState>,
}

/// The door's answer.
enum Admission {
    /// The work runs now. `is_slot_open` says whether its slot is moving between nodes.
    Admitted {
        is_slot_open: bool,
    },
    Refused(CommandError),
    /// The work waits for keys that MIGRATE moves or a snapshot takes, or for earlier work of its client.
    Held,
    /// The work waits for the end of a slow script. It cannot be refused, because other cores have done their shares.
    PutOff,
}

impl Work {
    pub fn call(call: &Call<'_>, sequence: u32) -> Work {
        Work::Call { call: Box::new(OwnedCall::new(call)), sequence }
    }

    pub fn client_id(&self) -> u64 {
        match self {
            Work::Call { call, .. } | Work::Share { call, .. } => call.caller.client.id,
            Work::Exec { exec, .. } => exec.caller.client.id,
            Work::EndWatches { client_id, .. } => *client_id,
        }
    }

    pub fn may_write(&self) -> bool {
        match self {
            Work::Call { call, .. } | Work::Share { call, .. } => call.command.spec().may_write(),
            Work::Exec { exec, .. } => exec.may_write(),
            Work::EndWatches { .. } => false,
        }
    }

    /// The keys for whose values the work waits until a snapshot has them, and their database.
    pub fn snapshot_keys(&self, core: &Core) -> (usize, Vec<Key<'_>>) {
        match self {
            Work::Call { call, .. } if large_writes::may_wait(core, &call.caller) => {
                let db = call.caller.db;
                (usize::from(db), large_writes::awaited_keys(core, db, call.command.spec(), call.args.as_args()))
            }
            Work::Exec { exec, .. } if large_writes::may_wait(core, &exec.caller) => {
                let (db, queue) = (exec.caller.db, exec.queue.iter());
                let keys =
                    queue.flat_map(|one| large_writes::awaited_keys(core, db, one.command.spec(), one.args.as_args()));
                (usize::from(db), keys.collect())
            }
            _ => (0, Vec::new()),
        }
    }

    /// Whether the work must not overtake held work of its own client. Commands of core 0 may, because they can end the wait.
    fn keeps_order(&self) -> bool {
        !matches!(self, Work::Call { call, .. } if !call.command.spec().run.is_for_owner())
    }

    /// Whether the work must not overtake a slow script of its own client. In Redis, a client's next request runs when
    /// its script has ended. Here, what ends the script or only reports on the node may go ahead.
    fn follows_own_script(&self) -> bool {
        match self {
            Work::Call { call, .. } => {
                let spec = call.command.spec();
                spec.run.is_for_owner() || !spec.flags.has(Flags::ALLOW_BUSY)
            }
            Work::Share { call, .. } => call.command.spec().flags.has(Flags::READONLY),
            Work::Exec { .. } => true,
            Work::EndWatches { exec, .. } => exec.is_some(),
        }
    }

    /// Whether this is a share that would change what a slow script sees.
    fn disturbs_script(&self) -> bool {
        let Work::Share { call, .. } = self else { return false };
        let spec = call.command.spec();
        (spec.flags.has(Flags::WRITE) || spec.group == Group::Scripting) && !spec.flags.has(Flags::ALLOW_BUSY)
    }
}

impl CoreServer {
    /// Whether a request may run without a second look. The gate had applied `decree` when it accepted the request.
    #[inline]
    pub fn is_still_admitted(&self, call: &Call<'_>, decree: u64) -> bool {
        decree == self.mesh.decree() && !late::has_own_objections(&self.core) && !self.awaits_keys(call)
    }

    /// Whether a request must wait for keys that MIGRATE moves or a snapshot takes, or behind a request of its client that waits.
    #[inline]
    pub fn awaits_keys(&self, call: &Call<'_>) -> bool {
        let core = &self.core;
        core.key_moves.is_active() && core.key_moves.holds(call)
            || large_writes::may_wait(core, &call.caller)
                && !large_writes::awaited_keys(core, call.caller.db, call.command.spec(), call.args).is_empty()
    }

    /// Runs the work, refuses it, or lets it wait. `connection` is the client's, if its input is being run.
    pub fn enter(&mut self, work: Work, connection: Option<&mut Connection>) {
        let admission = self.admit(&work);
        self.follow_admission(work, admission, connection);
    }

    /// Runs or refuses work whose wait has been ended for it.
    pub fn enter_without_waiting(&mut self, work: Work) {
        let admission = self.judge(&work);
        self.follow_admission(work, admission, None);
    }

    fn admit(&self, work: &Work) -> Admission {
        let (key_moves, client_id) = (&self.core.key_moves, work.client_id());
        let is_behind_held = key_moves.is_active() && key_moves.holds_client(client_id) && work.keeps_order();
        if is_behind_held || self.core.is_busy_with(client_id) && work.follows_own_script() {
            return Admission::Held;
        }
        if self.core.is_busy() && work.disturbs_script() {
            return Admission::PutOff;
        }
        let admission = self.judge(work);
        let awaits_keys = match work {
            Work::Call { call, .. } => self.awaits_keys(&call.as_call()),
            Work::Exec { exec, .. } => {
                key_moves.is_active() && key_moves.holds_transaction(exec)
                    || !work.snapshot_keys(&self.core).1.is_empty()
            }
            Work::Share { .. } | Work::EndWatches { .. } => false,
        };
        match admission {
            Admission::Admitted { .. } if awaits_keys => Admission::Held,
            admission => admission,
        }
    }

    fn judge(&self, work: &Work) -> Admission {
        let verdict = match work {
            Work::Call { call, .. } => late::judge_call(&self.core, &call.as_call()),
            Work::Exec { exec, .. } => late::judge_transaction(&self.core, exec),
            Work::Share { call, .. } => late::judge_share(&self.core, &call.as_call()).map(|()| false),
            Work::EndWatches { .. } => Ok(false),
        };
        verdict.map_or_else(Admission::Refused, |is_slot_open| Admission::Admitted { is_slot_open })
    }

    fn follow_admission(&mut self, mut work: Work, admission: Admission, connection: Option<&mut Connection>) {
        match admission {
            Admission::Admitted { is_slot_open } => self.run_work(work, is_slot_open, connection),
            Admission::Refused(error) => self.refuse_work(work, error, connection),
            Admission::Held => {
                if let Work::Exec { target, exec } = &mut work {
                    self.prepare_to_wait(*target, exec, connection);
                }
                self.hold(work);
            }
            Admission::PutOff => self.put_share_off(work),
        }
    }

    fn run_work(&mut self, work: Work, is_slot_open: bool, connection: Option<&mut Connection>) {
        match work {
            Work::Call { mut call, sequence } => {
                if let Err(error) = accounts::admit_again(&mut self.core, &call.as_call()) {
                    return self.refuse_work(Work::Call { call, sequence }, error, connection);
                }
                call.caller.is_slot_open = is_slot_open;
                self.run_call(&call.as_call(), sequence, connection);
            }
            Work::Exec { target, mut exec } => {
                exec.caller.is_slot_open = is_slot_open;
                self.run_exec(target, exec, connection);
            }
            Work::Share { from, gather, call } => {
                let scope = self.scope_of_call(&call.as_call());
                let share = self.run_part(&call.as_call());
                self.finish_share(scope, from, gather, call.command, share);
            }
            Work::EndWatches { client_id, exec: None } => _ = transactions::end_watches(&mut self.core, client_id),
            Work::EndWatches { client_id, exec: Some(WatchingExec { from, ticket, number, state }) } => {
                let intact = transactions::leave_watches(&mut self.core, client_id, number, state);
                self.mesh.send(from, Message::WatchesEnded { ticket, intact });
            }
        }
    }

    #[cold]
    fn refuse_work(&mut self, work: Work, error: CommandError, connection: Option<&mut Connection>) {
        match work {
            Work::Call { call, sequence } => {
                // A redirection may lead to keys that have just left, so it waits like any reply about an open slot.
                let is_slot_open = call.caller.is_slot_open || matches!(error, CommandError::Moved { .. });
                let scope = self.scope(if is_slot_open { KeyScope::Write(None) } else { KeyScope::None });
                let mut reply = Box::new(ReplyBuffer::new());
                execute::refuse_late(&mut self.core, &call.as_call(), &error, &mut reply);
                self.finish(scope, ReplyTarget { client: call.caller.client, sequence }, reply, connection);
            }
            Work::Exec { target, exec } => self.refuse_exec(target, exec, &error, connection),
            Work::Share { from, gather, call } => {
                self.give_share(
                    from,
                    gather,
                    call.command,
                    Share { part: Err(error), duration_ns: 0, counted_bytes: 0 },
                );
            }
            Work::EndWatches { .. } => unreachable!("no rule refuses the end of watches"),
        }
    }
}
