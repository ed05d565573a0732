//! What stands in a snapshot before its keys: core 0's part.

use bytes::Bytes;

use super::Requests;
use crate::cluster::migration::{End, Job};
use crate::persistence::rdb::file::{self, FileFacts, ReplicationFacts};
use crate::persistence::rdb::{Checksum, Encoder};
use crate::persistence::saving::SaveFor;

/// `redis-ver` in a file: whose formats these are, as in INFO.
const REDIS_VERSION: &str = "7.2.4";

/// What the header tells of core 0 as it was at its cut: what changes while others come to theirs stands behind the snapshot.
#[derive(Default)]
pub(super) struct Front {
    /// What was selected in the stream of this node's primary.
    stream_db: u16,
    /// The code of all libraries.
    functions: Vec<Bytes>,
    slot_imports: Vec<String>,
}

impl Requests {
    /// As it is now.
    pub(super) fn front(&mut self) -> Front {
        Front {
            stream_db: self.core.node().replication.stream_db,
            functions: self.core.scripting.libraries().values().map(|library| library.code.clone()).collect(),
            slot_imports: self.core.node().migrations.open(End::Import).map(Job::fact).collect(),
        }
    }

    /// The header of the snapshot under way, whose cut is at this place of the history.
    pub(super) fn header(&mut self, place: u64) -> Vec<u8> {
        let front = self.save.as_mut().map(|save| std::mem::take(&mut save.front)).unwrap_or_default();
        let is_base = self.save.as_ref().is_some_and(|save| save.purpose == SaveFor::Rewrite);
        let mut header = self.header_without_keys(front, is_base, place);
        let sizes = self.save.iter().flat_map(|save| save.at_cut.sizes.iter().enumerate());
        for (db, (keys, volatile)) in sizes.filter(|(_, (keys, _))| *keys > 0) {
            file::select_database(db, &mut header);
            file::resize_database(*keys, *volatile, &mut header);
        }
        header
    }

    /// A base of append-only files with all that stays when all keys are removed.
    pub(super) fn base_without_keys(&mut self) -> Vec<u8> {
        let front = self.front();
        let mut base = self.header_without_keys(front, true, 0);
        let checksum = self.core.config.rdbchecksum.then(|| {
            let mut checksum = Checksum::new();
            checksum.update(&base);
            checksum
        });
        file::footer(checksum, &mut base);
        base
    }

    fn header_without_keys(&mut self, front: Front, is_base: bool, place: u64) -> Vec<u8> {
        let replication = &self.core.node().replication;
        let history = replication.history.id;
        // What follows the base of append-only files is no longer at its place.
        let has_place = !is_base && (replication.log.is_kept() || replication.upstream.is_some());
        let offset = i64::try_from(place).unwrap_or(0);
        let facts = ReplicationFacts { stream_db: i64::from(front.stream_db), id: history.as_str(), offset };
        let own_bytes = self.core.allocated_bytes();
        let facts = FileFacts {
            server_version: REDIS_VERSION,
            created_s: self.core.clock.unix().seconds(),
            used_memory: u64::try_from(self.core.ledger.settle(own_bytes)).unwrap_or(0),
            replication: has_place.then_some(facts),
            aof_base: is_base,
            slot_imports: front.slot_imports,
        };
        let mut header = Vec::new();
        file::header(&facts, &mut header);
        let mut encoder = Encoder::new(self.core.config.rdbcompression);
        for code in &front.functions {
            file::function(code, &mut encoder, &mut header);
        }
        header
    }
}
