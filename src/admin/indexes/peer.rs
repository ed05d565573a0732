//! Asks a running Redis or Valkey for its search indexes and their aliases. Changes nothing.

use std::collections::BTreeSet;

use super::{Definitions, described, is_missing, refusal};
use crate::admin::client::{Client, Trouble};
use crate::admin::monitor::text::printable;
use crate::admin::reply::Reply;

/// The commands that this file sends.
pub const COMMANDS: [&str; 3] = ["FT._LIST", "FT.INFO", "FT.SYNDUMP"];
/// The names that are tried in one round trip.
const BATCH_NAMES: usize = 64;

/// What one or more nodes have said. Of two indexes with one name, the first counts.
#[derive(Debug, Default)]
pub struct Listing {
    pub definitions: Definitions,
    /// The names of all indexes, also of those in `problems`.
    pub names: BTreeSet<Vec<u8>>,
    /// A sentence for each index that a node cannot have.
    pub problems: Vec<String>,
    /// Why a node has not listed its indexes. Most such nodes have no search.
    pub refusal: Option<String>,
}

impl Listing {
    /// Adds the indexes of a node.
    ///
    /// # Errors
    /// The node is gone, or refuses FT.INFO.
    pub fn add_indexes(&mut self, client: &mut Client) -> Result<(), Trouble> {
        let names = client.raw(&[b"FT._LIST"])?;
        if let Reply::Error(error) = &names {
            self.refusal = Some(format!("{} refuses FT._LIST: {}", client.name(), printable(error)));
        }
        for name in names.items().iter().map(Reply::bytes) {
            if self.names.contains(name) {
                continue;
            }
            let info = client.raw(&[b"FT.INFO", name])?;
            if is_missing(&info) {
                continue;
            }
            self.names.insert(name.to_vec());
            let definition = described::definition(&client.accepted("FT.INFO", info)?);
            // Valkey has neither synonyms nor this command.
            for [word, groups] in client.raw(&[b"FT.SYNDUMP", name])?.items().as_chunks().0 {
                let all = self.definitions.synonyms.entry(name.to_vec()).or_default();
                groups
                    .items()
                    .iter()
                    .for_each(|group| _ = all.entry(group.bytes().to_vec()).or_default().insert(word.bytes().to_vec()));
            }
            match definition {
                Ok(definition) => _ = self.definitions.indexes.insert(name.to_vec(), definition),
                Err(reason) => self.problems.push(refusal(name, &reason)),
            }
        }
        Ok(())
    }

    /// Adds the indexes that a Valkey has in this database as problems. There, each database has its own.
    ///
    /// # Errors
    /// The node is gone, or has no such database.
    pub fn add_misplaced(&mut self, client: &mut Client, db: u64) -> Result<(), Trouble> {
        client.select(db)?;
        let reason = format!("it is in database {db}, and only database 0 can have indexes");
        let names = client.raw(&[b"FT._LIST"])?;
        for problem in names.items().iter().map(|name| refusal(name.bytes(), &reason)) {
            if !self.problems.contains(&problem) {
                self.problems.push(problem);
            }
        }
        Ok(())
    }

    /// Adds those of `candidates` that are aliases. Not every Redis lists these, but FT.INFO of an alias names its index.
    ///
    /// # Errors
    /// The node is gone.
    pub fn add_aliases(&mut self, client: &mut Client, candidates: &BTreeSet<Vec<u8>>) -> Result<(), Trouble> {
        let is_open = |name: &&Vec<u8>| !self.names.contains(*name) && !self.definitions.aliases.contains_key(*name);
        let requests: Vec<Vec<&[u8]>> =
            candidates.iter().filter(is_open).map(|name| vec![&b"FT.INFO"[..], name]).collect();
        for batch in requests.chunks(BATCH_NAMES) {
            for (request, info) in batch.iter().zip(client.pipeline(batch)?) {
                if let Some(index) = info.field("index_name").filter(|index| index.bytes() != request[1]) {
                    self.definitions.aliases.insert(request[1].to_vec(), index.bytes().to_vec());
                }
            }
        }
        Ok(())
    }
}
