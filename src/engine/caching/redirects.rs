//! The clients whose invalidations go to another client (CLIENT TRACKING ON REDIRECT).
//!
//! Every core knows all of them. So the core that changes a key sends the invalidation straight to its receiver, and it
//! arrives before anything that follows the reply to the write. By way of the tracking client's core it could be later.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use crate::base::client_ref::ClientRef;
use crate::engine::delivery::Delivery;

/// Which invalidations a tracking client wants.
#[derive(Clone, Copy, Debug)]
pub struct Filter {
    pub client_id: u64,
    pub bcast: bool,
    pub noloop: bool,
}

impl Filter {
    /// The keys that the client is told of, or `None` if there are none. Each key comes with the client that changed it.
    pub fn keys_of(self, keys: &[(Bytes, u64)], bcast: bool) -> Option<Vec<Bytes>> {
        // An invalidation of the other mode is from before the client changed its mode.
        let is_wanted = |by: u64| bcast == self.bcast && !(self.noloop && by == self.client_id);
        let wanted: Vec<Bytes> = keys.iter().filter(|(_, by)| is_wanted(*by)).map(|(key, _)| key.clone()).collect();
        (!wanted.is_empty()).then_some(wanted)
    }
}

/// Where the invalidations of one client go.
#[derive(Clone, Copy, Debug)]
pub struct Redirect {
    pub from: ClientRef,
    pub to: ClientRef,
    pub filter: Filter,
    /// The client `to` has gone.
    pub is_broken: bool,
}

impl Redirect {
    /// The effect that tells of these keys. `None` stands for all keys.
    pub fn invalidate(&self, keys: Option<Vec<Bytes>>) -> (ClientRef, Delivery) {
        match self.is_broken {
            false => (self.to, Delivery::Redirected { keys, from: self.from }),
            true => (self.from, Delivery::RedirectBroken { to: self.to.id }),
        }
    }
}

/// One core's copy of all redirects.
#[derive(Clone, Default)]
pub struct Redirects {
    /// By the id of the tracking client.
    by_client: BTreeMap<u64, Redirect>,
    /// The ids of the receiver and of the tracking client of each.
    receivers: BTreeSet<(u64, u64)>,
}

impl Redirects {
    pub fn is_empty(&self) -> bool {
        self.by_client.is_empty()
    }

    pub fn get(&self, client_id: u64) -> Option<&Redirect> {
        self.by_client.get(&client_id)
    }

    pub fn iter(&self) -> impl Iterator<Item = &Redirect> {
        self.by_client.values()
    }

    /// Whether some client redirects its invalidations to this one.
    pub fn has_receiver(&self, client_id: u64) -> bool {
        self.receivers.range((client_id, 0)..=(client_id, u64::MAX)).next().is_some()
    }

    /// Replaces or removes the redirect of a tracking client.
    pub fn set(&mut self, client_id: u64, redirect: Option<Redirect>) {
        if let Some(old) = self.by_client.remove(&client_id) {
            self.receivers.remove(&(old.to.id, client_id));
        }
        if let Some(new) = redirect {
            self.by_client.insert(client_id, new);
            self.receivers.insert((new.to.id, client_id));
        }
    }

    /// Notes that a client has gone which may have been the receiver of redirects.
    pub fn on_receiver_gone(&mut self, client_id: u64) {
        for (_, from) in self.receivers.range((client_id, 0)..=(client_id, u64::MAX)) {
            self.by_client.entry(*from).and_modify(|redirect| redirect.is_broken = true);
        }
    }
}
