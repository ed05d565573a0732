//! The disk as a core's append-only file meets it: writes and fsyncs through the core's own ring, and the seam where tests put
//! faults in.
//!
//! The turn loop gives it the operations of the core's recorder. One write and one fsync
//! are under way at a time; nothing here waits.

use std::fs::File;
use std::os::fd::{AsRawFd, RawFd};

use crate::persistence::append_only::fault::{DiskFault, DiskOperation, FaultKind};
use crate::persistence::append_only::recorder;
use crate::runtime::ring::{ClientRing, Operation};

/// Bytes of one write: the rest is another.
const WRITE_BYTES_MAX: usize = 64 << 20;

/// One core's way to its file.
#[derive(Default)]
pub struct Disk {
    write_fault: Option<DiskFault>,
    sync_fault: Option<DiskFault>,
    /// An fsync that a fault holds back.
    held_sync: Option<RawFd>,
    /// How the write and the fsync under way end, where a fault says so.
    write_error: Option<i32>,
    sync_error: Option<i32>,
}

impl Disk {
    /// Begins an operation, which ends with `Operation::DiskWrite` or `Operation::DiskSync`.
    ///
    /// # Safety
    /// The bytes of a write must stay where they are until it has ended.
    pub unsafe fn begin(&mut self, ring: &mut ClientRing, operation: recorder::Operation<'_, File>) {
        match operation {
            // SAFETY: as the caller promises.
            recorder::Operation::Write { file, bytes, offset } => unsafe { self.write(ring, file, bytes, offset) },
            recorder::Operation::Sync { file } => self.sync(ring, file),
        }
    }

    unsafe fn write(&mut self, ring: &mut ClientRing, file: &File, bytes: &[u8], offset: u64) {
        let mut bytes = bytes.get(..WRITE_BYTES_MAX).unwrap_or(bytes);
        match take(&mut self.write_fault) {
            FaultKind::Error(number) => {
                self.write_error = Some(-number);
                return ring.complete(Operation::DiskWrite);
            }
            FaultKind::Short => bytes = bytes.get(..bytes.len().div_ceil(2)).unwrap_or(bytes),
            FaultKind::Hold | FaultKind::None => {}
        }
        // SAFETY: as the caller of `begin` promises.
        unsafe { ring.write_file(file.as_raw_fd(), bytes, offset) };
    }

    fn sync(&mut self, ring: &mut ClientRing, file: &File) {
        match take(&mut self.sync_fault) {
            FaultKind::Error(number) => {
                self.sync_error = Some(-number);
                return ring.complete(Operation::DiskSync);
            }
            FaultKind::Hold => {
                self.held_sync = Some(file.as_raw_fd());
                return;
            }
            FaultKind::Short | FaultKind::None => {}
        }
        ring.sync_file(file.as_raw_fd());
    }

    /// What became of the write that has ended with this result: bytes written, or a negated error number.
    pub fn write_ended(&mut self, result: i32) -> i32 {
        self.write_error.take().unwrap_or(result)
    }

    /// What became of the fsync that has ended with this result: 0, or a negated error number.
    pub fn sync_ended(&mut self, result: i32) -> i32 {
        self.sync_error.take().unwrap_or(result)
    }

    /// An fsync is held back no longer, since nobody can say so any more.
    pub fn release(&mut self, ring: &mut ClientRing) {
        self.sync_fault.take_if(|fault| fault.kind == FaultKind::Hold);
        if let Some(descriptor) = self.held_sync.take() {
            ring.sync_file(descriptor);
        }
    }

    /// From now on the disk has this fault, instead of any other of the same operation.
    pub fn inject(&mut self, ring: &mut ClientRing, fault: DiskFault) {
        let kept = (fault.kind != FaultKind::None).then_some(fault);
        match fault.operation {
            DiskOperation::Write => self.write_fault = kept,
            DiskOperation::Fsync => {
                self.sync_fault = kept;
                if let Some(descriptor) = self.held_sync.take() {
                    ring.sync_file(descriptor);
                }
            }
        }
    }
}

/// The fault for one operation.
#[inline]
fn take(fault: &mut Option<DiskFault>) -> FaultKind {
    let Some(left) = fault else { return FaultKind::None };
    let kind = left.kind;
    left.times -= 1;
    if left.times == 0 {
        *fault = None;
    }
    kind
}
