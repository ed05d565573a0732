//! A migration sends a large module's value, or an array, from a copy. The commands that change it meanwhile are kept here.

use std::collections::BTreeMap;

use crate::base::hash::HashMap;
use crate::engine::spec::{Group, Keys};
use crate::engine::table::table;
use crate::resp::write_request;

/// With more bytes of commands, a value is sent anew.
const BYTES_MAX: usize = 64 << 20;

/// The kept requests, by database and key. A key is dropped if its requests cannot repeat its changes.
#[derive(Default)]
pub struct ModuleCommands(BTreeMap<usize, HashMap<Box<[u8]>, Vec<u8>>>);

impl ModuleCommands {
    /// Those of one database. Inserting a key makes the journal keep its commands.
    pub fn of(&mut self, db: usize) -> &mut HashMap<Box<[u8]>, Vec<u8>> {
        self.0.entry(db).or_default()
    }

    /// Takes in a command that is recorded. The keyspace sees what commands for any type do (`keyspace::followed`).
    pub(super) fn note(&mut self, db: usize, words: &[&[u8]]) {
        let Some(kept) = self.0.get_mut(&db).filter(|kept| !kept.is_empty()) else { return };
        let [name, key, ..] = *words else { return };
        match table().find_recorded(name, None).map(|command| (command.spec().group, command.spec().keys)) {
            Some((Group::Generic, _)) => {}
            Some((_, Keys::At(1, _) | Keys::Range { first: 1, last: 1, .. })) => match kept.get_mut(key) {
                Some(requests) if requests.len() < BYTES_MAX => write_request(requests, words.iter().copied()),
                _ => _ = kept.remove(key),
            },
            _ => words[1..].iter().for_each(|word| _ = kept.remove(*word)),
        }
    }
}
