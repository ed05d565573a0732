//! The clients of one core, and what it knows about the clients of all cores.

use std::ops::{Deref, DerefMut, Range};

use slab::Slab;

use super::audit::{Departed, Identity};
use super::caching::Caching;
use super::client::Client;
use super::client_figures::{ClientFigures, MANY_CLIENTS, RoundSums};
use super::subscriptions::Subscriptions;
use crate::base::client_ref::ClientRef;
use crate::base::clock::Clock;
use crate::base::index_set::IndexSet;

/// For so long the sums of a round are used, in microseconds.
const RECENT_US: u64 = 1_500_000;

/// Gives the clients of this core by their indexes, as a [`Slab`] does.
#[derive(Default)]
pub struct Clients {
    table: Slab<Client>,
    /// Those that have sent or received anything since the load was last measured. Some may have gone.
    active: IndexSet,
    /// Their sums in the last round of visits, if they were many.
    sums: Option<Box<RoundSums>>,
    /// Clients of any core in MONITOR mode.
    monitors: Vec<ClientRef>,
    /// The channels to which the clients of all cores have subscribed.
    pub subscriptions: Subscriptions,
    pub caching: Caching,
    departed: Departed,
}

impl Deref for Clients {
    type Target = Slab<Client>;

    #[inline(always)]
    fn deref(&self) -> &Slab<Client> {
        &self.table
    }
}

impl DerefMut for Clients {
    #[inline(always)]
    fn deref_mut(&mut self) -> &mut Slab<Client> {
        &mut self.table
    }
}

impl Clients {
    /// Returns a client that has sent or received bytes, and lists it for the next measurement of the load.
    #[inline(always)]
    pub fn note_activity(&mut self, index: u32) -> Option<&mut Client> {
        let client = self.table.get_mut(index as usize)?;
        client.traffic.note_activity(index, &mut self.active);
        Some(client)
    }

    /// Lists a client that is new on this core. It may have been listed on another.
    pub fn list_as_active(&mut self, index: u32) {
        self.table[index as usize].traffic.list_as_active(index, &mut self.active);
    }

    /// Lists these indexes too, whether or not they have active clients.
    pub fn list_idle(&mut self, indexes: Range<usize>) {
        indexes.for_each(|index| self.active.insert(index as u32));
    }

    /// Takes out the list, for a measurement of the load.
    pub fn take_active(&mut self) -> Vec<u32> {
        self.active.take()
    }

    /// Keeps the sums of a round of visits, if the clients were many.
    pub fn keep_sums(&mut self, round: RoundSums) {
        self.sums = (round.clients_count >= MANY_CLIENTS).then(|| Box::new(round));
    }

    /// Those sums, if the clients are still many and the round has ended lately.
    pub fn recent_sums(&self, clock: &Clock) -> Option<&RoundSums> {
        let is_usable =
            |last: &&RoundSums| self.len() >= MANY_CLIENTS && clock.monotonic_us() < last.made_us + RECENT_US;
        self.sums.as_deref().filter(is_usable)
    }

    /// The sums over all clients of this core. With many clients, all but their count come from the last round of visits.
    pub fn figures(&self, clock: &Clock) -> ClientFigures {
        if let Some(recent) = self.recent_sums(clock) {
            let count = (recent.sums.count + self.len() as u64).saturating_sub(recent.clients_count as u64);
            return ClientFigures { count, ..recent.sums };
        }
        let mut figures = ClientFigures::default();
        self.table.iter().for_each(|(_, client)| figures.count_in(client));
        figures
    }

    /// Keeps the address and the name of a client that has gone while a request of it runs.
    pub fn remember(&mut self, departed: &Client) {
        self.departed.add(departed);
    }

    /// The address and the name of a client of this core, which may have gone.
    pub fn identity_of(&self, client: ClientRef) -> Identity {
        let own = self.table.get(client.index as usize).filter(|own| own.id == client.id);
        own.map(Identity::of).or_else(|| self.departed.find(client.id)).unwrap_or_default()
    }

    /// The clients of any core in MONITOR mode.
    #[inline]
    pub fn monitors(&self) -> &[ClientRef] {
        &self.monitors
    }

    /// Returns false if the client is a monitor already.
    pub fn add_monitor(&mut self, client: ClientRef) -> bool {
        let is_new = !self.monitors.contains(&client);
        self.monitors.extend(is_new.then_some(client));
        is_new
    }

    pub fn remove_monitor(&mut self, client: ClientRef) {
        self.monitors.retain(|monitor| *monitor != client);
    }

    /// Takes over the monitors of a core that has worked while this one rested.
    pub fn adopt_monitors(&mut self, monitors: &[ClientRef]) {
        monitors.clone_into(&mut self.monitors);
    }

    /// Notes the new address of a client that has moved to another core.
    pub fn note_move(&mut self, client: ClientRef) {
        self.subscriptions.move_client(client);
        self.caching.moved_clients.insert(client.id, client);
    }
}
