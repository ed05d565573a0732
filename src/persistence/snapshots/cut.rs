//! What the cores tell each other about a snapshot.

use crate::base::client_ref::ClientRef;
use crate::base::slot::SlotSet;
use crate::config::{Config, MaxmemoryPolicy};
use crate::keyspace::Keyspace;
use crate::keyspace::modules::ModuleKind;
use crate::persistence::rdb::Dialect;

/// A message between core 0 and another core. The numbers are those of cuts, and `B` is a buffer.
pub enum SnapshotMessage<B> {
    /// Makes the sender's envelope leave. The envelope says that the sender has begun a cut, and the receiver does the
    /// same.
    Cut,
    /// The sender has begun the cut, too.
    CutBegun {
        number: u64,
        at_cut: AtCut,
    },
    /// The receiver may send output to its clients again: all cores have begun this cut, or it was cancelled.
    ReleaseOutput {
        number: u64,
    },
    /// The next part of the sender's share.
    Chunk(Chunk<B>),
    /// A part of the receiver's share has been written. This returns the buffer.
    Written {
        number: u64,
        buffer: B,
    },
    /// Nobody needs this snapshot any more. The receiver removes what it keeps for it.
    Abandon {
        number: u64,
    },
    /// The receiver says in `Counted` whether it has keys of these slots, or any keys.
    Count {
        number: u64,
        slots: Option<Box<SlotSet>>,
    },
    Counted(Count),
    /// The sender alone has removed all its keys, for a client of its core port.
    CoreFlushed,
    /// The output of this client of the receiver waits for the snapshot of its `FLUSHALL`, or does so no longer.
    AwaitFlush {
        client: ClientRef,
        waits: bool,
    },
}

/// What a core has now, or all cores.
#[derive(Clone, Copy, Debug)]
pub struct Count {
    /// Of the question.
    pub number: u64,
    /// Since the start.
    pub changes: u64,
    pub has_keys: bool,
}

/// A cut through all cores. It goes with every envelope of the mesh: who hears of a number that is new to it begins it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cut {
    /// Of the first one 1.
    pub number: u64,
    pub plan: CutPlan,
}

/// What every core does at a cut.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CutPlan {
    /// `rdbcompression`.
    pub compress: bool,
    /// The form for what does not fit version 10. Cores write before the header knows whether there is any such value.
    pub dialect: Dialect,
    /// What of the access word is kept.
    pub access: KeptAccess,
    /// What follows goes to other append-only files.
    pub switches_files: bool,
    /// What follows goes to append-only files, and nothing did before.
    pub begins_files: bool,
    /// What follows goes to the log of replicas, from a SELECT on.
    pub feeds: bool,
    /// Somebody waits for the end of the snapshot: it takes the time of others.
    pub is_hurried: bool,
}

impl CutPlan {
    pub fn of(config: &Config) -> CutPlan {
        CutPlan {
            compress: config.rdbcompression,
            dialect: Dialect::of(config),
            access: KeptAccess::of(config.maxmemory_policy),
            ..CutPlan::default()
        }
    }
}

/// What a file tells of a key's use, which is what the eviction policy goes by.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum KeptAccess {
    #[default]
    Nothing,
    Idle,
    Frequency,
}

impl KeptAccess {
    fn of(policy: MaxmemoryPolicy) -> KeptAccess {
        match policy {
            MaxmemoryPolicy::VolatileLru | MaxmemoryPolicy::AllkeysLru => KeptAccess::Idle,
            MaxmemoryPolicy::VolatileLrm | MaxmemoryPolicy::AllkeysLrm => KeptAccess::Idle,
            MaxmemoryPolicy::VolatileLfu | MaxmemoryPolicy::AllkeysLfu => KeptAccess::Frequency,
            _ => KeptAccess::Nothing,
        }
    }
}

/// What one core had at the cut.
#[derive(Clone, Debug, Default)]
pub struct AtCut {
    /// Keys, and those with an expiry, by the number of the database.
    pub sizes: Vec<(u64, u64)>,
    /// Changes since the start of the core.
    pub changes: u64,
    /// Hashes that have fields with an expiry.
    pub expiring_hashes: u64,
    pub has_arrays: bool,
}

impl AtCut {
    pub fn of(keyspace: &Keyspace) -> AtCut {
        let sizes = (0..keyspace.databases()).map(|db| (keyspace.len(db), keyspace.volatile_len(db))).collect();
        let has_arrays = keyspace.module_kinds().contains(ModuleKind::Array);
        AtCut { sizes, changes: keyspace.stats.dirty, expiring_hashes: keyspace.all_expiring_hashes(), has_arrays }
    }

    /// Adds another core's.
    pub fn add(&mut self, other: &AtCut) {
        self.sizes.resize(self.sizes.len().max(other.sizes.len()), (0, 0));
        for (sum, more) in self.sizes.iter_mut().zip(&other.sizes) {
            *sum = (sum.0 + more.0, sum.1 + more.1);
        }
        self.changes += other.changes;
        self.expiring_hashes += other.expiring_hashes;
        self.has_arrays |= other.has_arrays;
    }
}

/// A piece of the file: entries, behind the numbers of their databases. `B` is a buffer.
#[derive(Debug, Default)]
pub struct Chunk<B> {
    /// Of the cut.
    pub number: u64,
    pub bytes: B,
    pub keys: u64,
    /// It ends within an entry: the core's next piece follows before those of others.
    pub is_open: bool,
    /// The core has no more.
    pub is_last: bool,
}
