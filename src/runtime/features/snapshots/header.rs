//! What stands in a snapshot before its keys. Core 0 writes it.

use bytes::Bytes;

use crate::base::slot::Slot;
use crate::base::version::REDIS_VERSION;
use crate::cluster::machine::SetSlot;
use crate::cluster::migration::{End, Job};
use crate::cluster::slot_changes::SlotChanges;
use crate::engine::core::FirstCore;
use crate::persistence::ancestry::Ancestry;
use crate::persistence::rdb::file::{self, FileFacts, ReplicationFacts};
use crate::persistence::rdb::{Checksum, Dialect, Encoder};
use crate::persistence::snapshots::cut::AtCut;
use crate::search::catalog::Catalog;

/// What a snapshot is, as far as its header tells.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// The data at this offset of the replication history.
    AtOffset(u64),
    /// The base of append-only files. Incremental files follow, so the data do not stay at its offset.
    Base,
    /// What a flush has left. Its offset is not known before all cores have passed on their records.
    Flushed,
}

/// What the header says of core 0 as it was at its cut. What changes until the other cores begin comes after the snapshot.
#[derive(Default)]
pub struct Front {
    /// The dialect in which the cores write.
    dialect: Dialect,
    /// The database that the stream of this node's primary had selected.
    stream_db: u16,
    /// The code of all libraries.
    functions: Vec<Bytes>,
    /// The encoded catalog of search, unless it is empty.
    indexes: Option<Vec<u8>>,
    slot_imports: Vec<String>,
    open_slots: Vec<(Slot, SetSlot)>,
    compresses: bool,
}

impl Front {
    pub fn of(core: &FirstCore<'_>, dialect: Dialect) -> Front {
        Front {
            dialect,
            compresses: core.view.config.compresses(),
            stream_db: core.node().replication.stream_db,
            functions: core.scripting.libraries().iter().map(|library| library.code.clone()).collect(),
            indexes: Some(&core.node().search.catalog).filter(|catalog| !catalog.is_empty()).map(Catalog::encode),
            slot_imports: core.node().migrations.open(End::Import).map(Job::fact).collect(),
            open_slots: core
                .node()
                .cluster
                .as_deref()
                .map_or(Vec::new(), |cluster| cluster.machine().ownership().open_slots()),
        }
    }

    /// Returns the bytes before the first key.
    pub fn header(self, core: &mut FirstCore<'_>, kind: Kind, at_cut: &AtCut, ancestry: Option<&Ancestry>) -> Vec<u8> {
        let replication = &core.node().replication;
        let (history, fork) = (replication.history.id, replication.history.fork());
        let replication = match kind {
            Kind::AtOffset(offset) if replication.log.is_kept() || replication.upstream.is_some() => {
                let offset = i64::try_from(offset).unwrap_or(0);
                Some(ReplicationFacts { stream_db: i64::from(self.stream_db), id: history.as_str(), offset })
            }
            _ => None,
        };
        let own_bytes = core.memory.allocated_bytes();
        let facts = FileFacts {
            server_version: REDIS_VERSION,
            created_s: core.time.clock.unix().seconds(),
            used_memory: u64::try_from(core.memory.ledger().settle(own_bytes)).unwrap_or(0),
            replication,
            aof_base: kind == Kind::Base,
            slot_imports: self.slot_imports,
        };
        let mut header = Vec::new();
        file::header_in(self.dialect.format(at_cut.expiring_hashes > 0, at_cut.has_arrays), &facts, &mut header);
        if let Some(fork) = fork.filter(|_| facts.replication.is_some()) {
            file::auxiliary(file::FORK_FACT.as_bytes(), fork.to_string().as_bytes(), &mut header);
        }
        // A base is not the end of its files, and `files_record` has their ancestry.
        if let Some(ancestry) = ancestry.filter(|_| kind != Kind::Base) {
            file::auxiliary(file::ANCESTRY_FACT.as_bytes(), ancestry.to_string().as_bytes(), &mut header);
        }
        if !self.open_slots.is_empty() {
            let text = SlotChanges::whole_set(self.open_slots).to_string();
            file::auxiliary(file::OPEN_SLOTS_FACT.as_bytes(), text.as_bytes(), &mut header);
        }
        if self.compresses {
            file::auxiliary(file::COMPRESSION_FACT.as_bytes(), b"yes", &mut header);
        }
        if let Some(indexes) = &self.indexes {
            file::auxiliary(file::INDEXES_FACT.as_bytes(), indexes, &mut header);
        }
        let mut encoder = Encoder::new(core.view.config.rdbcompression);
        for code in &self.functions {
            file::function(code, &mut encoder, &mut header);
        }
        for (db, (keys, volatile)) in at_cut.sizes.iter().enumerate().filter(|(_, (keys, _))| *keys > 0) {
            file::select_database(db, &mut header);
            file::resize_database(*keys, *volatile, &mut header);
        }
        header
    }
}

/// A snapshot without its footer, with everything that stays when all keys are removed.
pub fn without_keys(core: &mut FirstCore<'_>, kind: Kind, ancestry: Option<&Ancestry>) -> Vec<u8> {
    Front::of(core, Dialect::Redis7).header(core, kind, &AtCut::default(), ancestry)
}

/// A base of append-only files, with everything that stays when all keys are removed.
pub fn base_without_keys(core: &mut FirstCore<'_>) -> Vec<u8> {
    let mut base = without_keys(core, Kind::Base, None);
    let checksum = core.view.config.rdbchecksum.then(|| {
        let mut checksum = Checksum::new();
        checksum.update(&base);
        checksum
    });
    file::footer(checksum, &mut base);
    base
}
