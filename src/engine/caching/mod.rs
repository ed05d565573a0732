//! Which clients cache keys, and with which options. `tracking` tells them of changes.

mod prefixes;
mod redirects;

use crate::base::client_ref::ClientRef;
use crate::base::hash::HashMap;
use redirects::Filter;

pub use prefixes::Prefixes;
pub use redirects::{Redirect, Redirects};

/// What one core knows about the clients of all cores that cache keys (`tracking`).
#[derive(Clone, Default)]
pub struct Caching {
    /// Which clients cache which keys (client-side caching).
    pub prefixes: Prefixes,
    /// Which of these clients have their invalidations sent to others.
    pub redirects: Redirects,
    /// By id: the present addresses of clients that have moved, and whose old ones may be stored for invalidations.
    pub moved_clients: HashMap<u64, ClientRef>,
}

/// About what a prefix takes in the tables of one core, beside its bytes.
const PREFIX_BYTES: usize = 384;

/// What CLIENT TRACKING ON has set.
#[derive(Clone, Debug, Default)]
pub struct Tracking {
    pub bcast: bool,
    pub optin: bool,
    pub optout: bool,
    pub noloop: bool,
    /// Who is told in the client's place.
    pub redirect: Option<ClientRef>,
    pub broken_redirect: bool,
    /// CLIENT CACHING was given for the next command.
    pub caching: bool,
    /// It may have read something since it was told that all keys have gone.
    pub has_read: bool,
    pub prefixes: Vec<Vec<u8>>,
    /// About the memory that these take, here and on all cores.
    pub prefixes_bytes: usize,
}

impl Tracking {
    /// Whether what the client reads now is to be remembered.
    pub fn remembers(&self) -> bool {
        let in_default_mode = !self.bcast;
        in_default_mode && if self.optin { self.caching } else { !(self.optout && self.caching) }
    }

    /// Sets `prefixes_bytes` for a node with so many active cores.
    pub fn weigh_prefixes(&mut self, cores_count: usize) {
        let weigh = |prefix: &Vec<u8>| prefix.len() + (PREFIX_BYTES + prefix.len()) * cores_count;
        self.prefixes_bytes = self.prefixes.iter().map(weigh).sum();
    }

    pub(super) fn filter(&self, client_id: u64) -> Filter {
        Filter { client_id, bcast: self.bcast, noloop: self.noloop }
    }

    /// What all cores must know if the client `from`, which has these options, redirects its invalidations.
    pub fn redirect_of(&self, from: ClientRef) -> Option<Redirect> {
        self.redirect.map(|to| Redirect { from, to, filter: self.filter(from.id), is_broken: false })
    }
}
