//! A shared, writable mapping of a file, whose failure does not end the process.
//!
//! A store raises SIGBUS if the file was cut, its file system has failed, or a copy on write finds the disk full. The
//! handler then puts anonymous memory in the mapping's place, so that the store can go on.

#![allow(unsafe_code)]

use std::cell::Cell;
use std::ffi::{c_int, c_void};
use std::fs::File;
use std::io;
use std::ops::Range;
use std::sync::atomic::{Ordering, compiler_fence};

use memmap2::MmapMut;
use nix::sys::signal::{SaFlags, SigAction, SigHandler, SigSet, Signal, sigaction};

use crate::runtime::process::crash;

/// No system has smaller pages.
const PAGE_BYTES_MIN: usize = 4096;

thread_local! {
    /// The mapping that this thread is changing. The handler takes it.
    static CHANGING: Cell<Option<*mut [u8]>> = const { Cell::new(None) };
}

/// All of one file.
pub struct FileMapping {
    memory: MmapMut,
    has_failed: bool,
}

impl FileMapping {
    /// # Errors
    /// The file is not open for reading and writing, or cannot be mapped.
    pub fn new(file: &File) -> io::Result<FileMapping> {
        let action = SigAction::new(SigHandler::SigAction(handle_bus_error), SaFlags::SA_ONSTACK, SigSet::empty());
        // SAFETY: unless the process ends, the handler makes only system calls, and uses a thread-local that needs no initialisation.
        unsafe { sigaction(Signal::SIGBUS, &action) }?;
        // SAFETY: only `touch` reads the memory, and decides nothing by it. So nothing depends on what other processes do to
        // the file.
        Ok(FileMapping { memory: unsafe { MmapMut::map_mut(file) }?, has_failed: false })
    }

    /// Lets `store` change the file. It must not read the bytes. Returns `None` if the mapping has failed, now or before:
    /// the file has none of the stores from the failed one on.
    #[inline]
    pub fn change<T>(&mut self, store: impl FnOnce(&mut [u8]) -> T) -> Option<T> {
        let memory = &mut self.memory[..];
        CHANGING.set(Some(&raw mut *memory));
        compiler_fence(Ordering::SeqCst);
        let result = store(memory);
        compiler_fence(Ordering::SeqCst);
        self.has_failed |= CHANGING.take().is_none();
        (!self.has_failed).then_some(result)
    }

    /// Takes the page faults that the next stores to these bytes would take, and changes no byte. This can wait for the disk, and
    /// can fail the mapping. Stores then take no fault until the kernel writes their page back.
    pub fn touch(&mut self, bytes: Range<usize>) {
        self.change(|memory| {
            let pages = &mut memory[bytes.start - bytes.start % PAGE_BYTES_MIN..bytes.end];
            for byte in pages.iter_mut().step_by(PAGE_BYTES_MIN).map(std::ptr::from_mut) {
                // SAFETY: the pointer comes from a mutable reference.
                unsafe { byte.write_volatile(byte.read_volatile()) };
            }
        });
    }

    pub fn has_failed(&self) -> bool {
        self.has_failed
    }
}

extern "C" fn handle_bus_error(_: c_int, info: *mut libc::siginfo_t, _: *mut c_void) {
    const RIGHTS: c_int = libc::PROT_READ | libc::PROT_WRITE;
    const FLAGS: c_int = libc::MAP_FIXED | libc::MAP_PRIVATE | libc::MAP_ANONYMOUS;
    // SAFETY: the kernel passes a valid `info`. Only the mapping that this thread has borrowed is replaced, at the same
    // address and with the same length.
    unsafe {
        let address = (*info).si_addr().addr();
        if let Some(memory) = CHANGING.take().filter(|memory| address.wrapping_sub(memory.addr()) < memory.len())
            && libc::mmap(memory.cast(), memory.len(), RIGHTS, FLAGS, -1, 0) != libc::MAP_FAILED
        {
            return;
        }
        crash::report_signal(&*info);
    }
}

#[cfg(test)]
mod tests {
    use nix::sys::resource::{UsageWho, getrusage};

    use super::*;

    fn faults_of(work: impl FnOnce()) -> i64 {
        let count =
            || getrusage(UsageWho::RUSAGE_THREAD).map(|used| used.minor_page_faults() + used.major_page_faults());
        let before = count().unwrap();
        work();
        count().unwrap() - before
    }

    #[test]
    fn a_touch_changes_no_byte_and_spares_the_next_stores_their_faults() {
        let path = std::env::temp_dir().join(format!("slotcore-touch-{}", std::process::id()));
        let content = vec![7; 64 * PAGE_BYTES_MIN + 80];
        std::fs::write(&path, &content).unwrap();
        let file = File::options().read(true).write(true).open(&path).unwrap();
        let mut mapping = FileMapping::new(&file).unwrap();
        // Another program may have the kernel write the pages back at any moment, so not every round must succeed.
        let spares_faults = |_| {
            file.sync_data().unwrap();
            mapping.touch(100..content.len());
            assert_eq!(std::fs::read(&path).unwrap(), content);
            faults_of(|| _ = mapping.change(|bytes| bytes.fill(7))) == 0
        };
        assert!((0..10).any(spares_faults));
        file.set_len(0).unwrap();
        mapping.touch(0..1);
        assert!(mapping.has_failed());
        std::fs::remove_file(path).unwrap();
    }

    #[test]
    fn a_store_that_the_kernel_refuses_fails_the_mapping_and_not_the_process() {
        let path = std::env::temp_dir().join(format!("slotcore-mapping-{}", std::process::id()));
        std::fs::write(&path, [0; 100]).unwrap();
        let file = File::options().read(true).write(true).open(&path).unwrap();
        let mut mapping = FileMapping::new(&file).unwrap();
        assert_eq!(mapping.change(|bytes| bytes.fill(1)), Some(()));
        assert_eq!(std::fs::read(&path).unwrap(), [1; 100]);
        for length in [0, 100] {
            file.set_len(length).unwrap();
            assert_eq!(mapping.change(|bytes| bytes.fill(2)), None);
        }
        assert_eq!(std::fs::read(&path).unwrap(), [0; 100]);
        std::fs::remove_file(path).unwrap();
    }
}
