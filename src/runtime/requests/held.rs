//! Requests that wait for keys on their way to other nodes (`migrate`).
//!
//! A request that must wait is held as it came: with its place among its client's replies. A client of this core is not read from
//! meanwhile; of a client of another core all that comes to this one waits behind it. When a job has ended, what need not wait any more
//! runs in the order in which it came, judged anew: meanwhile the slot may have gone, or this node may have become a replica.

use std::collections::VecDeque;

use super::Requests;
use super::exec_state::SharedState;
use crate::base::core_id::CoreId;
use crate::base::slot::{Slot, SlotSet};
use crate::command::blocking;
use crate::command::client::{Caller, ClientRef};
use crate::command::execute::{self, Call, Share};
use crate::command::gate::late;
use crate::command::spec::{CommandSpec, Flags};
use crate::command::transactions::{self, Exec};
use crate::resp::ReplyBuffer;
use crate::runtime::batch::{OwnedCall, ReplyTarget};
use crate::runtime::connection::Connection;
use crate::runtime::mesh::Message;

/// What waits for keys on their way.
enum Held {
    Call {
        call: Box<OwnedCall>,
        sequence: u32,
    },
    Exec {
        target: ReplyTarget,
        exec: Box<Exec>,
    },
    /// This core's share of a command of all cores.
    Part {
        from: CoreId,
        gather: u32,
        call: Box<OwnedCall>,
    },
    /// The end of watches on this core, before a transaction on another.
    EndWatches(EndOfWatches),
    /// The end of watches without a transaction. A WATCH may wait before it.
    Unwatch {
        client_id: u64,
    },
}

/// A client calls EXEC, and has watched keys of this core.
pub(super) struct EndOfWatches {
    pub from: CoreId,
    pub ticket: u32,
    pub client_id: u64,
    pub number: u64,
    pub state: Box<SharedState>,
}

impl Held {
    fn client_id(&self) -> u64 {
        match self {
            Held::Call { call, .. } | Held::Part { call, .. } => call.caller.client.id,
            Held::Exec { exec, .. } => exec.caller.client.id,
            Held::EndWatches(end) => end.client_id,
            Held::Unwatch { client_id } => *client_id,
        }
    }

    fn may_write(&self) -> bool {
        match self {
            Held::Call { call, .. } | Held::Part { call, .. } => call.command.spec().may_write(),
            Held::Exec { exec, .. } => exec.may_write(),
            Held::EndWatches(_) | Held::Unwatch { .. } => false,
        }
    }
}

/// One core's.
#[derive(Default)]
pub(super) struct HeldRequests(VecDeque<Held>);

impl Requests {
    /// A request of a client of this core has to wait for keys on their way.
    #[cold]
    pub(super) fn hold_back(&mut self, connection: &mut Connection, call: &Call<'_>, wanted: bool) {
        let sequence = connection.await_reply(wanted);
        connection.hold_until(sequence);
        let client = &mut self.core.clients[call.caller.client.index as usize];
        (client.blocked, client.has_footprint) = (call.command.spec().flags.has(Flags::BLOCKING), true);
        client.is_wait_ahead = client.blocked;
        self.hold_call(call, sequence);
    }

    #[cold]
    pub(super) fn hold_call(&mut self, call: &Call<'_>, sequence: u32) {
        self.hold_until_moved(Held::Call { call: Box::new(OwnedCall::new(call)), sequence });
    }

    #[cold]
    pub(super) fn hold_exec(&mut self, target: ReplyTarget, exec: Box<Exec>) {
        self.hold_until_moved(Held::Exec { target, exec });
    }

    /// This core's share of a command of all cores, of a client that waits here. It comes back when it need not wait.
    pub(super) fn hold_part(&mut self, from: CoreId, gather: u32, call: Box<OwnedCall>) -> Option<Box<OwnedCall>> {
        let client_id = call.caller.client.id;
        let reads_keys = call.command.spec().flags.has(Flags::READONLY);
        let waits = self.holds_request_of(client_id) || reads_keys && self.core.is_busy_with(client_id);
        if !waits {
            return Some(call);
        }
        self.hold_until_moved(Held::Part { from, gather, call });
        None
    }

    /// Ends a client's watches, when nothing of the client waits here any more.
    pub(super) fn end_watches_or_wait(&mut self, end: EndOfWatches) {
        match self.holds_request_of(end.client_id) || self.core.is_busy_with(end.client_id) {
            true => self.hold_until_moved(Held::EndWatches(end)),
            false => self.end_watches_for(end),
        }
    }

    /// Forgets a client's watches, when nothing of the client waits here any more.
    pub(super) fn unwatch_or_wait(&mut self, client_id: u64) {
        match self.holds_request_of(client_id) {
            true => self.hold_until_moved(Held::Unwatch { client_id }),
            false => _ = transactions::end_watches(&mut self.core, client_id),
        }
    }

    fn holds_request_of(&self, client_id: u64) -> bool {
        self.core.migrations.is_active() && self.core.migrations.holds_client(client_id)
    }

    /// Whether shares of commands of all cores wait here.
    pub(super) fn holds_shares(&self) -> bool {
        self.held_requests
            .0
            .iter()
            .any(|held| matches!(held, Held::Part { .. } | Held::EndWatches(_) | Held::Unwatch { .. }))
    }

    /// Whether requests for these slots wait here.
    pub(super) fn holds_requests_for(&self, slots: &SlotSet) -> bool {
        let is_among = |slot: Option<Slot>| slot.is_some_and(|slot| slots.contains(slot));
        self.held_requests.0.iter().any(|held| match held {
            Held::Call { call, .. } => is_among(call.slot),
            Held::Exec { exec, .. } => exec.queue.iter().any(|queued| is_among(queued.slot)),
            Held::Part { .. } | Held::EndWatches(_) | Held::Unwatch { .. } => true,
        })
    }

    fn hold_until_moved(&mut self, held: Held) {
        self.core.migrations.note_waiting(held.client_id());
        self.held_requests.0.push_back(held);
    }

    /// Whether a request of this client waits here that may wait for ever once it has run.
    pub(super) fn holds_wait_of(&self, client: ClientRef) -> bool {
        self.held_requests.0.iter().any(|held| match held {
            Held::Call { call, .. } => {
                call.caller.client.id == client.id && call.command.spec().flags.has(Flags::BLOCKING)
            }
            _ => false,
        })
    }

    /// A client has gone: what it has asked to be written is, and nobody hears the rest.
    pub(super) fn forget_held(&mut self, client: ClientRef) {
        let held = self.held_requests.0.iter_mut().filter_map(|held| match held {
            Held::Exec { exec, .. } => Some(exec),
            _ => None,
        });
        let standing = self.standing.iter_mut().map(|standing| &mut standing.exec);
        held.chain(standing).filter(|exec| exec.caller.client.id == client.id).for_each(|exec| exec.client_has_left());
        self.forget_held_calls(client, |spec| !spec.may_write() || spec.flags.has(Flags::BLOCKING));
    }

    /// A client sends nothing more, and may still read: what it waits for may never come, and all else is answered.
    pub(super) fn forget_held_wait(&mut self, client: ClientRef) {
        self.forget_held_calls(client, |spec| spec.flags.has(Flags::BLOCKING));
    }

    fn forget_held_calls(&mut self, client: ClientRef, is_forgotten: fn(&CommandSpec) -> bool) {
        let migrations = &mut self.core.migrations;
        self.held_requests.0.retain(|held| {
            let is_kept = match held {
                Held::Call { call, .. } if call.caller.client.id == client.id => !is_forgotten(call.command.spec()),
                _ => true,
            };
            if !is_kept {
                migrations.note_released(client.id);
            }
            is_kept
        });
    }

    /// Runs what need not wait any more, in the order in which it came. `holds_writes`: what may write waits on.
    pub(super) fn run_held(&mut self, holds_writes: bool) {
        if self.core.is_busy() {
            return; // `settle` comes back to it when the script has ended
        }
        let held = std::mem::take(&mut self.held_requests.0);
        held.iter().for_each(|held| self.core.migrations.note_released(held.client_id()));
        for held in held {
            let migrations = &self.core.migrations;
            // A script among them may take too long.
            let waits_on = self.core.is_busy()
                || holds_writes && held.may_write()
                || migrations.is_active()
                    && match &held {
                        Held::Call { call, .. } => migrations.holds(&call.as_call()),
                        Held::Exec { exec, .. } => migrations.holds_transaction(exec),
                        Held::Part { .. } | Held::EndWatches(_) | Held::Unwatch { .. } => {
                            migrations.holds_client(held.client_id())
                        }
                    };
            if waits_on {
                self.hold_until_moved(held);
            } else {
                self.core.stats.last_instant_ns = self.core.nanos.now_ns();
                self.run_late(held);
            }
        }
        self.carry_out_effects();
    }

    fn run_late(&mut self, held: Held) {
        match held {
            Held::Call { call, sequence } => self.run_call_late(&call.as_call(), sequence),
            Held::Exec { target, exec } => self.run_exec(target, exec),
            Held::Part { from, gather, call } => self.run_part_for(from, gather, &call),
            Held::EndWatches(end) => self.end_watches_for(end),
            Held::Unwatch { client_id } => _ = transactions::end_watches(&mut self.core, client_id),
        }
    }

    pub(super) fn run_call_late(&mut self, call: &Call<'_>, sequence: u32) {
        let target = ReplyTarget { client: call.caller.client, sequence };
        let mut reply = Box::new(ReplyBuffer::new());
        // Whatever the slot is by now.
        let before = self.before_call(&Caller { is_slot_open: true, ..call.caller });
        let mut call = Call { command: call.command, caller: call.caller, slot: call.slot, args: call.args };
        match late::judge_call(&self.core, &call) {
            Err(error) => execute::refuse_late(&mut self.core, &call, &error, &mut reply),
            Ok(is_slot_open) => {
                call.caller.is_slot_open = is_slot_open;
                if call.command.spec().run.is_for_first_core() {
                    return self.run_on_first(&call, sequence, None);
                }
                if call.command.spec().runs_script() {
                    return self.run_script_late(&call, target);
                }
                if !call.may_wait() {
                    execute::run(&mut self.core, &call, &mut reply);
                } else if !blocking::run(&mut self.core, &call, sequence, &mut reply) {
                    return self.wait_begun(target);
                }
            }
        }
        self.answer_durably(before, target, reply);
    }

    fn run_script_late(&mut self, call: &Call<'_>, target: ReplyTarget) {
        if let Some((before, reply)) = self.run_script(call, target) {
            return self.answer_durably(before, target, reply);
        }
        if let Some(client) = self.core.own_client(target.client) {
            client.blocked = true;
        }
    }

    /// This core's share of a command of every core. What this node was when the gate let it pass it need not be any more.
    pub(super) fn run_part_for(&mut self, from: CoreId, gather: u32, call: &OwnedCall) {
        if !self.puts_share_off(from, gather, call) {
            self.do_share_for(from, gather, call);
        }
    }

    pub(super) fn do_share_for(&mut self, from: CoreId, gather: u32, call: &OwnedCall) {
        let (before, call) = (self.core.journal.position(), call.as_call());
        self.durability.flushed_slot = None;
        let share = match late::judge_share(&self.core, &call) {
            Ok(()) => self.run_part(&call),
            Err(error) => Share { part: Err(error), duration_ns: 0 },
        };
        if self.must_hold_share(before) {
            self.hold_share(from, gather, share);
        } else {
            self.give_share(from, gather, call.command, share);
        }
    }

    fn end_watches_for(&mut self, end: EndOfWatches) {
        let EndOfWatches { from, ticket, client_id, number, state } = end;
        let intact = transactions::leave_watches(&mut self.core, client_id, number, state);
        self.mesh.send(from, Message::WatchesEnded { ticket, intact });
    }
}
