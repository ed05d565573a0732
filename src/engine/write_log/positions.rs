//! The positions of all cores' write logs, as each core sees them. `runtime::cores::positions` shares them between threads.
//!
//! A reply can depend on writes of any core, so LSNs are node-wide. A core draws one for each batch, not for each write.

use crate::base::core_id::{CoreId, CoreSet};
use crate::base::lsn::FileLsn;
use crate::replication::machine::CommitPoint;

/// What anybody may read.
pub trait Positions {
    /// The last file LSN that any core has given out.
    fn last_file_lsn(&self) -> u64;

    /// The last replication LSN that any core has given out.
    fn last_replication_lsn(&self) -> u64;

    /// The file LSN up to which the batches of `core` are safe.
    fn last_safe(&self, core: CoreId) -> u64;

    /// Whether output that waits for this LSN may leave.
    fn is_safe(&self, lsn: FileLsn) -> bool;

    /// Whether the files lead to the data, and the batches of all cores up to this file LSN are durable.
    fn is_durable(&self, number: u64) -> bool;

    /// How far the in-sync set has come.
    fn commit_point(&self) -> CommitPoint;

    /// Whether the file of any core is so far behind that writes must wait.
    fn is_any_behind(&self) -> bool;

    /// Whether core 0 records for a file.
    fn is_first_recording(&self) -> bool;

    /// Asks to be woken when more batches of that core are safe. Returns false if this LSN is safe already.
    fn await_safe(&self, lsn: FileLsn) -> bool;

    /// Asks to be woken at the next commit point. The caller must read the point again afterwards.
    fn await_commit_point(&self);
}

/// What only the write log does. Each core has its own handle.
pub trait SharedPositions: Positions {
    /// Gives out the next replication LSN. The numbers have no gaps, so each one must reach core 0.
    fn next_replication_lsn(&self) -> u64;

    /// Gives out the next file LSN. Each one must reach [`SharedPositions::publish_safe`], or output waits for ever.
    fn next_file_lsn(&self) -> u64;

    /// Publishes that the batches of `core` up to this file LSN are safe. Returns the cores that must be woken.
    fn publish_safe(&self, core: CoreId, number: u64) -> CoreSet;

    /// Publishes that the batches of `core` up to this file LSN are durable.
    fn publish_durable(&self, core: CoreId, number: u64);

    /// Publishes the commit point (core 0). Returns the cores that must be woken.
    fn publish_commit_point(&self, point: CommitPoint) -> CoreSet;

    /// Shortens the lease to this monotonic time in milliseconds, if it is longer (core 0).
    fn limit_lease(&self, until_ms: u64);

    /// Publishes whether this core's file is too slow for reads to wait for any file. Returns the cores that must be woken.
    fn publish_slow(&self, is_slow: bool) -> CoreSet;

    /// Publishes whether this core's file is so far behind that writes must wait. Returns true if it has just caught up.
    fn publish_behind(&self, is_behind: bool) -> bool;

    /// Publishes whether the append-only files lead to the data: they are on, and have a base (core 0).
    fn publish_has_files(&self, has_files: bool);

    /// Publishes whether core 0 records for a file.
    fn publish_first_recording(&self, is_recording: bool);

    /// Publishes the number of the last atomic record that spans several files (core 0).
    fn publish_last_spanning(&self, number: u64);

    /// That number, or 0.
    fn last_spanning(&self) -> u64;
}
