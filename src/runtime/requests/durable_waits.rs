//! WAITAOF: a client of this core, the primary or a migration waits until all cores have their records on the disk.

use hashbrown::HashMap;
use slab::Slab;

use super::Requests;
use super::message::Message;
use crate::base::client_ref::ClientRef;
use crate::base::core_id::CoreId;
use crate::engine::blocking;
use crate::engine::journal::JournalReader;
use crate::persistence::append_only::recorder::Asker;

/// Ids from here on stand for targets of migrations, not for clients.
pub(super) const MIGRATIONS: u64 = 1 << 62;
/// The id that stands for the primary. Those of clients begin with 1.
pub(super) const PRIMARY: u64 = 0;

/// The waits of one core.
#[derive(Default)]
pub(super) struct DurableWaits {
    /// By ticket: the id of who waits, and how many cores have not answered.
    awaiting: Slab<(u64, usize)>,
    /// The last ticket of each of them. A client may have given up, and wait again.
    tickets: HashMap<u64, u32>,
    /// This core's answers to itself: the ticket, and whether there are files.
    own_durable: Vec<(u32, bool)>,
    /// Who is told when there is a base (core 0 only).
    curious_of_base: Vec<(CoreId, u32)>,
}

impl Requests {
    /// WAITAOF: asks all cores.
    pub(super) fn await_durable(&mut self, client: ClientRef) {
        let others: Vec<CoreId> = self.mesh.others().collect();
        let ticket = self.durable_waits.awaiting.insert((client.id, others.len() + 1)) as u32;
        self.durable_waits.tickets.insert(client.id, ticket);
        others.into_iter().for_each(|core| self.mesh.send(core, Message::AwaitDurable { ticket }));
        self.tell_when_durable(self.core.id, ticket);
    }

    /// Tells the core `who` when everything is durable that this core has recorded so far.
    pub(super) fn tell_when_durable(&mut self, who: CoreId, ticket: u32) {
        if self.core.id == CoreId::FIRST && self.awaits_base() {
            // What is in the files already is of no use yet.
            return self.durable_waits.curious_of_base.push((who, ticket));
        }
        if !self.core.journal.is_for(JournalReader::File) {
            // Core 0 has a file whenever there are any.
            return self.tell_durable(who, ticket, self.core.id != CoreId::FIRST);
        }
        self.appending.recorder.ask(self.core.journal.position(), Asker { core: who, ticket });
        self.act_for_recorder();
    }

    /// On core 0: there is a base now, or there is to be none any more.
    pub(super) fn tell_of_base(&mut self) {
        for (who, ticket) in std::mem::take(&mut self.durable_waits.curious_of_base) {
            self.tell_when_durable(who, ticket);
        }
    }

    /// There will be no base.
    pub(super) fn tell_of_no_base(&mut self) {
        for (who, ticket) in std::mem::take(&mut self.durable_waits.curious_of_base) {
            self.tell_durable(who, ticket, false);
        }
    }

    pub(super) fn tell_durable(&mut self, who: CoreId, ticket: u32, has_file: bool) {
        if who == self.core.id {
            // At the beginning of the next turn: the connection of the client that asks may be in use now.
            self.durable_waits.own_durable.push((ticket, has_file));
        } else {
            self.mesh.send(who, Message::Durable { ticket, has_file });
        }
    }

    /// Whether this core has something to say to its own clients that wait for the disk.
    pub(super) fn has_own_durable(&self) -> bool {
        !self.durable_waits.own_durable.is_empty()
    }

    pub(super) fn tell_own_durable(&mut self) {
        for (ticket, has_file) in std::mem::take(&mut self.durable_waits.own_durable) {
            self.core_is_durable(ticket, has_file);
        }
        self.carry_out_effects();
    }

    pub(super) fn core_is_durable(&mut self, ticket: u32, has_file: bool) {
        let Some((client_id, missing)) = self.durable_waits.awaiting.get_mut(ticket as usize) else {
            unreachable!("a ticket is kept until all cores have answered")
        };
        *missing -= 1;
        let (client_id, is_last) = (*client_id, *missing == 0);
        if is_last {
            self.durable_waits.awaiting.remove(ticket as usize);
        }
        let is_current = self.durable_waits.tickets.get(&client_id) == Some(&ticket);
        if is_current && (is_last || !has_file) {
            self.durable_waits.tickets.remove(&client_id);
            match client_id {
                PRIMARY => self.stream_is_durable(has_file),
                id if id >= MIGRATIONS => self.import_is_durable(id),
                _ => blocking::is_safe(&mut self.core, client_id, has_file),
            }
        }
    }
}
