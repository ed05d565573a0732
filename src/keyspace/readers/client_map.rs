//! A map from clients to values that allocates nothing for one client. Most keys and slots have only one reader.

use hashbrown::HashMap;

use crate::base::client_ref::ClientRef;
use crate::base::core_id::CoreId;
use crate::base::sparse::Sparse;

/// Clients are told apart by their ids.
#[derive(Default)]
pub enum ClientMap<V> {
    #[default]
    Empty,
    /// The fields of a `ClientRef`. Apart, they leave room for the tag.
    One {
        core: CoreId,
        index: u32,
        id: u64,
        value: V,
    },
    Many(Box<HashMap<u64, (ClientRef, V)>>),
}

const _: () = assert!(size_of::<ClientMap<()>>() == size_of::<ClientRef>());

impl<V: Copy> ClientMap<V> {
    pub fn len(&self) -> usize {
        match self {
            ClientMap::Empty => 0,
            ClientMap::One { .. } => 1,
            ClientMap::Many(all) => all.len(),
        }
    }

    pub fn get(&self, id: u64) -> Option<(ClientRef, V)> {
        match self {
            ClientMap::Many(all) => all.get(&id).copied(),
            _ => self.inline().filter(|(client, _)| client.id == id),
        }
    }

    /// Sets the value and the address of a client, which may have moved to another core. Returns true if it is new.
    pub fn insert(&mut self, client: ClientRef, value: V) -> bool {
        let ClientRef { core, index, id } = client;
        if let ClientMap::Many(all) = self {
            return all.insert(id, (client, value)).is_none();
        }
        let len_before = self.len();
        *self = match self.inline().filter(|(other, _)| other.id != id) {
            Some(other) => ClientMap::Many(Box::new(HashMap::from([(other.0.id, other), (id, (client, value))]))),
            None => ClientMap::One { core, index, id, value },
        };
        self.len() > len_before
    }

    pub fn remove(&mut self, id: u64) {
        if let ClientMap::Many(all) = self {
            all.remove(&id);
            all.shrink_if_sparse();
        } else if self.get(id).is_some() {
            *self = ClientMap::Empty;
        }
    }

    pub fn clients(&self) -> impl Iterator<Item = ClientRef> {
        let many = if let ClientMap::Many(all) = self { Some(all.values().copied()) } else { None };
        many.into_iter().flatten().chain(self.inline()).map(|(client, _)| client)
    }

    fn inline(&self) -> Option<(ClientRef, V)> {
        let ClientMap::One { core, index, id, value } = *self else { return None };
        Some((ClientRef { core, index, id }, value))
    }
}
