//! Files and folders.

use std::ffi::{c_char, c_int, c_uint, c_void};

use libc::{AT_FDCWD, DIR, dirent64, mode_t};
use nix::errno::Errno;

use super::{bytes, bytes_mut, call, length, number, pointer, status, text};
use crate::linux::descriptors::Object;
use crate::linux::disk::{FileSystem, Inode};
use crate::linux::files::OpenFile;
use crate::linux::kernel::{self, Result};
use crate::linux::scheduler;

/// What `opendir` returns: the names that the folder had then.
struct Listing {
    descriptor: c_int,
    entries: Vec<dirent64>,
    read_count: usize,
}

replace! {
    fn open64(path: *const c_char, flags: c_int, _mode: mode_t) -> c_int {
        number(call(|kernel| kernel.open_path(AT_FDCWD, unsafe { text(path) }, flags)))
    }

    fn memfd_create(_name: *const c_char, _flags: c_uint) -> c_int {
        number(call(|kernel| {
            let inode = kernel.files().create_file_in_memory();
            Ok(kernel.open(Object::File(OpenFile { inode, offset: 0, flags: libc::O_RDWR }), false))
        }))
    }

    fn futimens(descriptor: c_int, times: *const libc::timespec) -> c_int {
        let modified = unsafe { *times.add(1) };
        number(call(|kernel| {
            let inode = kernel.open_file(descriptor)?.inode;
            kernel.files().file(inode)?.modified_ns = modified.tv_sec * 1_000_000_000 + modified.tv_nsec;
            Ok(0)
        }))
    }

    fn pread64(descriptor: c_int, into: *mut c_void, count: usize, offset: i64) -> isize {
        delay_read();
        length(call(|kernel| kernel.read_file(descriptor, unsafe { bytes_mut(into, count) }, Some(offset as usize))))
    }

    fn pwrite64(descriptor: c_int, from: *const c_void, count: usize, offset: i64) -> isize {
        delay_write(descriptor);
        length(call(|kernel| kernel.write_file(descriptor, unsafe { bytes(from, count) }, Some(offset as usize))))
    }

    fn pwrite(descriptor: c_int, from: *const c_void, count: usize, offset: i64) -> isize {
        unsafe { pwrite64(descriptor, from, count, offset) }
    }

    fn pwritev(descriptor: c_int, pieces: *const libc::iovec, count: c_int, offset: i64) -> isize {
        let pieces = unsafe { std::slice::from_raw_parts(pieces, count as usize) }.iter();
        let all = pieces.map(|piece| unsafe { bytes(piece.iov_base, piece.iov_len) }).collect::<Vec<_>>().concat();
        unsafe { pwrite64(descriptor, all.as_ptr().cast(), all.len(), offset) }
    }

    fn lseek64(descriptor: c_int, distance: i64, origin: c_int) -> i64 {
        number(call(|kernel| {
            let file = *kernel.open_file(descriptor)?;
            let start = match origin {
                libc::SEEK_SET => 0,
                libc::SEEK_CUR => file.offset,
                _ => kernel.files().file(file.inode)?.content.len(),
            };
            let offset = start.checked_add_signed(distance as isize).ok_or(Errno::EINVAL)?;
            kernel.open_file(descriptor)?.offset = offset;
            Ok(offset as i64)
        }))
    }

    fn ftruncate64(descriptor: c_int, length: i64) -> c_int {
        status(on_inode(descriptor, |files, inode| files.resize(inode, length as usize)))
    }

    fn fsync(descriptor: c_int) -> c_int {
        status(sync(descriptor))
    }

    fn fdatasync(descriptor: c_int) -> c_int {
        status(sync(descriptor))
    }

    fn flock(descriptor: c_int, operation: c_int) -> c_int {
        status(kernel::with(|kernel| kernel.description_id(descriptor)).and_then(|description| {
            on_inode(descriptor, |files, inode| {
                if operation == libc::LOCK_UN {
                    files.unlock(description);
                    return Ok(());
                }
                assert!(operation & libc::LOCK_NB != 0, "a lock that waits is not simulated");
                files.lock(inode, description, operation & libc::LOCK_EX != 0)
            })
        }))
    }

    fn statx(base: c_int, path: *const c_char, _flags: c_int, _mask: c_uint, into: *mut libc::statx) -> c_int {
        // Rust's library finds out in this way, once per real process, whether statx exists.
        if path.is_null() {
            return status(Err(Errno::EFAULT));
        }
        status(call(|kernel| {
            let inode = match unsafe { text(path) } {
                b"" if base != AT_FDCWD => kernel.open_file(base).map(|file| file.inode),
                path => kernel.resolve(base, path),
            };
            inode.map(|inode| unsafe { into.write(facts(kernel.files(), inode)) })
        }))
    }

    // Holes are not simulated.
    fn fallocate(_descriptor: c_int, _mode: c_int, _offset: i64, _length: i64) -> c_int {
        Errno::EOPNOTSUPP.set();
        -1
    }

    fn fstatfs64(_descriptor: c_int, into: *mut libc::statfs64) -> c_int {
        let mut facts: libc::statfs64 = unsafe { std::mem::zeroed() };
        facts.f_type = libc::EXT4_SUPER_MAGIC;
        facts.f_bsize = 1;
        facts.f_bavail = kernel::with(|kernel| kernel.files().disk.free_bytes.unwrap_or(u64::MAX));
        unsafe { into.write(facts) };
        0
    }

    // A file is mapped whole. It keeps a second mapping of the same memory, so `munmap` stays real, as `mmap` does.
    fn mmap64(at: *mut c_void, count: usize, rights: c_int, flags: c_int, descriptor: c_int, _offset: i64) -> *mut c_void {
        let memory = unsafe { libc::mmap(at, count, rights, flags | libc::MAP_ANONYMOUS, -1, 0) };
        if flags & libc::MAP_ANONYMOUS == 0 {
            let second = unsafe { bytes_mut(libc::mremap(memory, 0, count, libc::MREMAP_MAYMOVE), count) };
            on_inode(descriptor, |files, inode| {
                second.copy_from_slice(&files.file(inode)?.content);
                files.file(inode)?.mapping = Some(second);
                Ok(())
            })
            .expect("an open file");
        }
        memory
    }

    fn rename(from: *const c_char, to: *const c_char) -> c_int {
        unsafe { renameat2(AT_FDCWD, from, AT_FDCWD, to, 0) }
    }

    fn renameat2(from_base: c_int, from: *const c_char, to_base: c_int, to: *const c_char, flags: c_uint) -> c_int {
        status(call(|kernel| {
            let (from, to) = unsafe { (kernel.locate(from_base, text(from))?, kernel.locate(to_base, text(to))?) };
            kernel.files().rename(from, to, flags)
        }))
    }

    fn linkat(from_base: c_int, from: *const c_char, to_base: c_int, to: *const c_char, _flags: c_int) -> c_int {
        status(call(|kernel| {
            let (inode, to) = unsafe { (kernel.resolve(from_base, text(from))?, kernel.locate(to_base, text(to))?) };
            kernel.files().link(to.0, to.1, inode).map(drop)
        }))
    }

    fn unlink(path: *const c_char) -> c_int {
        status(on_name(unsafe { text(path) }, |files, folder, name| files.remove(folder, name, false)))
    }

    fn rmdir(path: *const c_char) -> c_int {
        status(on_name(unsafe { text(path) }, |files, folder, name| files.remove(folder, name, true)))
    }

    fn mkdir(path: *const c_char, _mode: mode_t) -> c_int {
        status(on_name(unsafe { text(path) }, |files, folder, name| files.create_folder(folder, name).map(drop)))
    }

    fn chdir(path: *const c_char) -> c_int {
        status(call(|kernel| {
            let folder = kernel.resolve(AT_FDCWD, unsafe { text(path) })?;
            kernel.files().entries(folder)?;
            kernel.process().folder = folder;
            Ok(())
        }))
    }

    fn getcwd(into: *mut c_char, room: usize) -> *mut c_char {
        pointer(call(|kernel| {
            let folder = kernel.process().folder;
            let path = c_path(kernel.files().path_of(folder)?);
            unsafe { bytes_mut(into.cast(), room) }.get_mut(..path.len()).ok_or(Errno::ERANGE)?.copy_from_slice(&path);
            Ok(into)
        }))
    }

    fn realpath(path: *const c_char, _into: *mut c_char) -> *mut c_char {
        pointer(on_name(unsafe { text(path) }, |files, folder, name| {
            let inode = files.child(folder, name)?;
            let path = match files.inodes[inode] {
                Inode::Folder { .. } => files.path_of(inode)?,
                Inode::File(_) => [&files.path_of(folder)?[..], b"/", name].concat(),
            };
            Ok(unsafe { libc::strdup(c_path(path).as_ptr().cast()) })
        }))
    }

    fn readlink(path: *const c_char, _into: *mut c_char, _room: usize) -> isize {
        length(unsafe { exists(path) }.and(Err(Errno::EINVAL)))
    }

    fn opendir(path: *const c_char) -> *mut DIR {
        pointer(call(|kernel| {
            let descriptor = kernel.open_path(AT_FDCWD, unsafe { text(path) }, libc::O_DIRECTORY)?;
            let (folder, files) = (kernel.open_file(descriptor)?.inode, &*kernel.files());
            let entries = files.entries(folder)?.iter().map(|(name, inode)| entry(files, name, *inode)).collect();
            Ok(Box::into_raw(Box::new(Listing { descriptor, entries, read_count: 0 })).cast())
        }))
    }

    fn readdir64(listing: *mut DIR) -> *mut dirent64 {
        let listing = unsafe { &mut *listing.cast::<Listing>() };
        listing.read_count += 1;
        listing.entries.get_mut(listing.read_count - 1).map_or(std::ptr::null_mut(), std::ptr::from_mut)
    }

    fn dirfd(listing: *mut DIR) -> c_int {
        unsafe { (*listing.cast::<Listing>()).descriptor }
    }

    fn closedir(listing: *mut DIR) -> c_int {
        status(call(|kernel| kernel.close(kernel.process_id(), unsafe { Box::from_raw(listing.cast::<Listing>()) }.descriptor)))
    }

    fn eaccess(path: *const c_char, _mode: c_int) -> c_int { status(unsafe { exists(path) }) }
    fn chmod(path: *const c_char, _mode: mode_t) -> c_int { status(unsafe { exists(path) }) }
    fn chown(path: *const c_char, _user: u32, _group: u32) -> c_int { status(unsafe { exists(path) }) }
    fn fchmod(_descriptor: c_int, _mode: mode_t) -> c_int { 0 }
    fn fchown(_descriptor: c_int, _user: u32, _group: u32) -> c_int { 0 }
    fn posix_fadvise(_descriptor: c_int, _offset: i64, _length: i64, _advice: c_int) -> c_int { 0 }

    // Without these three, Rust's library copies with `read` and `write`.
    fn copy_file_range(_from: c_int, _at: *mut i64, _to: c_int, _to_at: *mut i64, _count: usize, _flags: c_uint) -> isize {
        length(Err(Errno::ENOSYS))
    }

    fn splice(_from: c_int, _at: *mut i64, _to: c_int, _to_at: *mut i64, _count: usize, _flags: c_uint) -> isize {
        length(Err(Errno::ENOSYS))
    }

    fn sendfile64(_to: c_int, _from: c_int, _at: *mut i64, _count: usize) -> isize {
        length(Err(Errno::ENOSYS))
    }
}

/// Blocks as long as the disk wants, if `descriptor` is a file.
pub fn delay_write(descriptor: c_int) {
    wait_while_hung(descriptor);
    let delay_ns = kernel::with(|kernel| {
        let longest = kernel.files().disk.write_delay_max;
        (!longest.is_zero() && kernel.open_file(descriptor).is_ok()).then(|| kernel.random.delay_ns(longest))
    });
    delay_ns.into_iter().for_each(scheduler::sleep);
}

fn delay_read() {
    let delay = kernel::with(|kernel| kernel.files().disk.read_delay);
    if !delay.is_zero() {
        scheduler::sleep(delay.as_nanos() as u64);
    }
}

fn wait_while_hung(descriptor: c_int) {
    const LOOK_EVERY_NS: u64 = 20_000_000;
    while kernel::with(|kernel| kernel.files().disk.is_hung && kernel.open_file(descriptor).is_ok()) {
        scheduler::sleep(LOOK_EVERY_NS);
    }
}

/// Makes durable what was written before the call began.
fn sync(descriptor: c_int) -> Result<()> {
    let (inode, serial, disk) = on_inode(descriptor, |files, inode| Ok((inode, files.serial, files.disk.clone())))?;
    wait_while_hung(descriptor);
    let delay_ns = kernel::with(|kernel| kernel.random.delay_ns(disk.sync_delay_max));
    scheduler::sleep(disk.sync_time.as_nanos() as u64 + delay_ns);
    kernel::with(|kernel| {
        let host = kernel.process().host;
        kernel.hosts[host].files.sync(inode, serial, &mut kernel.random)
    })
}

fn on_inode<T>(descriptor: c_int, work: impl FnOnce(&mut FileSystem, usize) -> Result<T>) -> Result<T> {
    call(|kernel| kernel.open_file(descriptor).map(|file| file.inode).and_then(|inode| work(kernel.files(), inode)))
}

fn on_name<T>(path: &[u8], work: impl FnOnce(&mut FileSystem, usize, &[u8]) -> Result<T>) -> Result<T> {
    call(|kernel| kernel.locate(AT_FDCWD, path).and_then(|(folder, name)| work(kernel.files(), folder, name)))
}

unsafe fn exists(path: *const c_char) -> Result<()> {
    call(|kernel| kernel.resolve(AT_FDCWD, unsafe { text(path) }).map(drop))
}

/// Ends a path with a zero byte. The empty path is the root.
fn c_path(path: Vec<u8>) -> Vec<u8> {
    if path.is_empty() { b"/\0".to_vec() } else { [path, vec![0]].concat() }
}

fn facts(files: &FileSystem, inode: usize) -> libc::statx {
    let mut facts: libc::statx = unsafe { std::mem::zeroed() };
    let (mode, length) = match &files.inodes[inode] {
        Inode::File(file) => {
            facts.stx_mtime.tv_sec = file.modified_ns / 1_000_000_000;
            facts.stx_mtime.tv_nsec = (file.modified_ns % 1_000_000_000) as u32;
            (libc::S_IFREG | 0o644, file.content.len())
        }
        Inode::Folder { .. } => (libc::S_IFDIR | 0o755, 0),
    };
    (facts.stx_mask, facts.stx_mode, facts.stx_size) = (libc::STATX_BASIC_STATS, mode as u16, length as u64);
    (facts.stx_ino, facts.stx_nlink) = (inode as u64 + 1, files.names_count(inode) as u32);
    facts
}

fn entry(files: &FileSystem, name: &[u8], inode: usize) -> dirent64 {
    let mut entry: dirent64 = unsafe { std::mem::zeroed() };
    entry.d_ino = inode as u64 + 1;
    entry.d_type = if files.entries(inode).is_ok() { libc::DT_DIR } else { libc::DT_REG };
    entry.d_name.iter_mut().zip(name).for_each(|(place, byte)| *place = *byte as c_char);
    entry
}
