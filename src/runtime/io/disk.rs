//! The disk as a core's append-only file meets it: writes and fsyncs, and the seam where tests put faults in.
//!
//! `features::aof` gives it the operations of the core's write log. They go through the core's backend, one write and one
//! fsync at a time. The core makes the system call itself only while the kernel cannot start the threads
//! that run the backend's file operations.

use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, RawFd};
use std::time::{Duration, Instant};

use super::backend::{Backend, FileWrite};
use crate::persistence::aof::fault::{DiskFault, DiskOperation, FaultKind};
use crate::persistence::aof::writer;
use crate::runtime::process::placement;

/// After the kernel has had no thread for an operation, the backend is not used for this long.
const WITHOUT_THREADS: Duration = Duration::from_secs(30);

/// An operation that has ended within [`Disk::begin`]. Errors are negated error numbers, as the backend reports them.
#[derive(Clone, Copy, Debug)]
pub enum Ended {
    /// The number of bytes written, or an error.
    Write(i32),
    /// 0, or an error.
    Sync(i32),
}

/// One core's way to its file.
#[derive(Default)]
pub struct Disk {
    write_fault: Option<DiskFault>,
    sync_fault: Option<DiskFault>,
    /// An fsync that a fault holds back.
    held_sync: Option<RawFd>,
    /// When the kernel last cancelled an operation for lack of a thread.
    cancelled: Option<Instant>,
    /// Those of the last write.
    pieces: Vec<libc::iovec>,
    /// The fsync under way is linked to a write.
    is_linked: bool,
}

impl Disk {
    /// Whether [`Disk::begin`] may be given a write with a linked fsync.
    pub fn can_link(&self) -> bool {
        self.write_fault.is_none() && self.sync_fault.is_none() && !self.lacks_threads()
    }

    /// Begins an operation. Returns its result if it has ended already. Otherwise it ends with the backend's
    /// `Operation::DiskWrite` or `Operation::DiskSync`.
    ///
    /// # Safety
    /// The bytes of a write must stay where they are until it has ended.
    pub unsafe fn begin(&mut self, backend: &mut dyn Backend, operation: writer::Operation<'_, File>) -> Option<Ended> {
        match operation {
            writer::Operation::Write { file, slices, offset, then_sync } => {
                match take(&mut self.write_fault) {
                    FaultKind::Error(number) => return Some(Ended::Write(-number)),
                    FaultKind::Short => self.set_pieces(slices.take(1).map(|bytes| &bytes[..bytes.len().div_ceil(2)])),
                    FaultKind::Hold | FaultKind::None => self.set_pieces(slices),
                }
                self.is_linked |= then_sync;
                let write =
                    FileWrite { file: file.file.as_raw_fd(), pieces: self.pieces.as_slice(), offset, then_sync };
                // SAFETY: the caller keeps the bytes, and the list stays until the next write.
                unsafe {
                    if self.lacks_threads() {
                        return Some(Ended::Write(write.run()));
                    }
                    backend.write_file(write);
                }
            }
            writer::Operation::Sync { file } => match take(&mut self.sync_fault) {
                FaultKind::Error(number) => return Some(Ended::Sync(-number)),
                FaultKind::Hold => self.held_sync = Some(file.as_raw_fd()),
                _ if self.lacks_threads() => return Some(Ended::Sync(file.sync_data().map_or_else(negated, |()| 0))),
                FaultKind::Short | FaultKind::None => backend.sync_file(file.as_raw_fd()),
            },
        }
        None
    }

    /// Slices of one chunk mostly follow each other in memory, and are one piece then.
    fn set_pieces<'a>(&mut self, slices: impl Iterator<Item = &'a [u8]>) {
        self.pieces.clear();
        for slice in slices {
            match self.pieces.last_mut().filter(|last| last.iov_base.addr() + last.iov_len == slice.as_ptr().addr()) {
                Some(last) => last.iov_len += slice.len(),
                None => {
                    self.pieces.push(libc::iovec { iov_base: slice.as_ptr().cast_mut().cast(), iov_len: slice.len() })
                }
            }
        }
    }

    /// Notes the result of a write or an fsync of the backend. The kernel cancels them if the process may start no more
    /// threads (`pids.max`, `RLIMIT_NPROC`). The recorder then repeats the operation.
    pub fn note_completion(&mut self, ended: Ended) {
        placement::unpin_ring_threads();
        let result = match ended {
            // It is also cancelled with its write.
            Ended::Sync(_) if std::mem::take(&mut self.is_linked) => return,
            Ended::Write(result) | Ended::Sync(result) => result,
        };
        if result == -libc::ECANCELED && !self.lacks_threads() {
            tracing::warn!(
                "The kernel cannot start a thread for the AOF file, so clients wait for the disk. Raise the limit of \
                 threads (pids.max, TasksMax, RLIMIT_NPROC)."
            );
            self.cancelled = Some(Instant::now());
        }
    }

    fn lacks_threads(&self) -> bool {
        self.cancelled.is_some_and(|cancelled| cancelled.elapsed() < WITHOUT_THREADS)
    }

    /// An fsync is held back no longer, since nobody can say so any more.
    pub fn release(&mut self, backend: &mut dyn Backend) {
        self.sync_fault.take_if(|fault| fault.kind == FaultKind::Hold);
        if let Some(descriptor) = self.held_sync.take() {
            backend.sync_file(descriptor);
        }
    }

    /// From now on the disk has this fault, instead of any other of the same operation.
    pub fn inject(&mut self, backend: &mut dyn Backend, fault: DiskFault) {
        let kept = (fault.kind != FaultKind::None).then_some(fault);
        match fault.operation {
            DiskOperation::Write => self.write_fault = kept,
            DiskOperation::Fsync => {
                self.sync_fault = kept;
                if let Some(descriptor) = self.held_sync.take() {
                    backend.sync_file(descriptor);
                }
            }
        }
    }
}

fn negated(error: io::Error) -> i32 {
    -error.raw_os_error().unwrap_or(libc::EIO)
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
