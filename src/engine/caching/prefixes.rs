//! The prefixes of clients in broadcasting mode. Every core knows all of them, and tells of its own keys.

use bytes::Bytes;

use crate::base::client_ref::ClientRef;
use crate::base::hash::HashMap;

/// The prefixes on one core.
#[derive(Clone, Default)]
pub struct Prefixes {
    prefixes: HashMap<Bytes, Prefix>,
    /// Some prefix has gathered keys.
    has_news: bool,
}

/// Who listens to a prefix, and the keys that have changed since they were told, each with the client that changed it last.
#[derive(Clone, Default)]
struct Prefix {
    clients: HashMap<u64, ClientRef>,
    changed: HashMap<Bytes, u64>,
}

/// Keys to be told to clients, each with the client that changed it (0: none).
pub struct Changes {
    pub to: Vec<ClientRef>,
    pub keys: Vec<(Bytes, u64)>,
}

impl Prefixes {
    /// Prefixes that somebody listens to.
    pub fn prefixes_count(&self) -> usize {
        self.prefixes.len()
    }

    pub fn has_prefixes(&self) -> bool {
        !self.prefixes.is_empty()
    }

    /// Gathers a key for those who listen to its prefixes. `by` is the client that has changed it, or 0.
    pub fn key_changed(&mut self, key: &[u8], by: u64) {
        for (prefix, listeners) in &mut self.prefixes {
            if key.starts_with(prefix) {
                listeners.changed.insert(Bytes::copy_from_slice(key), by);
                self.has_news = true;
            }
        }
    }

    /// The clients that listen, once for each of their prefixes.
    pub fn listeners(&self) -> impl Iterator<Item = ClientRef> {
        self.prefixes.values().flat_map(|prefix| prefix.clients.values().copied())
    }

    /// The client listens to a prefix from now on.
    pub fn add_prefix(&mut self, prefix: &[u8], client: ClientRef) {
        self.prefixes.entry(Bytes::copy_from_slice(prefix)).or_default().clients.insert(client.id, client);
    }

    /// The client no longer listens to a prefix.
    pub fn remove_prefix(&mut self, prefix: &[u8], client_id: u64) {
        if let Some(listeners) = self.prefixes.get_mut(prefix) {
            listeners.clients.remove(&client_id);
            if listeners.clients.is_empty() {
                self.prefixes.remove(prefix);
            }
        }
    }

    /// The client no longer listens to any prefix.
    pub fn remove_client(&mut self, client_id: u64) {
        self.prefixes.retain(|_, listeners| {
            listeners.clients.remove(&client_id);
            !listeners.clients.is_empty()
        });
    }

    /// Whether there is something to tell those who listen to prefixes.
    #[inline]
    pub fn has_news(&self) -> bool {
        self.has_news
    }

    /// What has changed under each prefix since the last call.
    pub fn take_news(&mut self) -> Vec<Changes> {
        self.has_news = false;
        let changed = self.prefixes.values_mut().filter(|listeners| !listeners.changed.is_empty());
        changed
            .map(|listeners| Changes {
                to: listeners.clients.values().copied().collect(),
                keys: std::mem::take(&mut listeners.changed).into_iter().collect(),
            })
            .collect()
    }
}
