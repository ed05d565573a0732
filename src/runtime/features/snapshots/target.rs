//! Where a snapshot goes: into a file, or to replicas. Core 0 hands the bytes over and hears what became of them in the same way.

use super::file::{SnapshotFile, Written};
use super::stream::SnapshotStream;
use crate::base::core_id::CoreId;
use crate::runtime::features::retired::Retired;
use crate::runtime::process::allocator::Uncounted;

/// Where the bytes of a snapshot go.
pub enum SnapshotTarget {
    File(SnapshotFile),
    Replicas(SnapshotStream),
}

impl SnapshotTarget {
    /// Appends bytes of this core.
    pub fn write(&self, core: CoreId, bytes: impl Into<Uncounted>) {
        match self {
            SnapshotTarget::File(file) => file.write(core, bytes),
            SnapshotTarget::Replicas(stream) => stream.write(core, bytes),
        }
    }

    /// All was written.
    pub fn finish(&self) {
        match self {
            SnapshotTarget::File(file) => file.finish(),
            SnapshotTarget::Replicas(stream) => stream.finish(),
        }
    }

    /// The next report, if there is one.
    pub fn report(&self) -> Option<Written> {
        match self {
            SnapshotTarget::File(file) => file.report(),
            SnapshotTarget::Replicas(stream) => stream.report(),
        }
    }

    /// Gives up what is not complete.
    ///
    /// # Errors
    /// A file that is being put in its place already: its end is reported in a moment.
    pub fn give_up(self) -> Result<Retired, SnapshotTarget> {
        match self {
            SnapshotTarget::File(file) => file.give_up().map_err(SnapshotTarget::File),
            SnapshotTarget::Replicas(stream) => Ok(stream.retire()),
        }
    }

    /// The end was reported.
    pub fn retire(self) -> Retired {
        match self {
            SnapshotTarget::File(file) => file.retire(),
            SnapshotTarget::Replicas(stream) => stream.retire(),
        }
    }

    /// Leaves nothing behind, for the end of the process.
    pub fn remove(self) {
        if let SnapshotTarget::File(file) = self {
            file.remove();
        }
    }
}
