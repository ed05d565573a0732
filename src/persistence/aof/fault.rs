//! Faults of the disk that tests ask for (DEBUG DISK-FAULT).

/// DEBUG DISK-FAULT: what the disk shall do instead of what it is asked, so that tests see what the node makes of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskFault {
    pub operation: DiskOperation,
    pub kind: FaultKind,
    /// For so many operations.
    pub times: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskOperation {
    Write,
    Fsync,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultKind {
    /// It fails with this number.
    Error(i32),
    /// It writes only half.
    Short,
    /// It does not begin until another fault, or none, takes the place of this one, or the node ends.
    Hold,
    /// It works.
    None,
}
