//! Paths and open files of the running process. There are no symbolic links, owners or permissions.

use std::os::fd::RawFd;

use nix::errno::Errno;
use slotcore::base::random::Random;

use super::descriptors::Object;
use super::disk::{File, FileSystem, Inode, ROOT};
use super::kernel::{Dice, Kernel, Result};

/// An open file or folder.
#[derive(Clone, Copy)]
pub struct OpenFile {
    pub inode: usize,
    pub offset: usize,
    /// As given to `open`.
    pub flags: i32,
}

impl Kernel {
    /// The file system of the running process.
    pub fn files(&mut self) -> &mut FileSystem {
        &mut self.host().files
    }

    pub fn open_file(&mut self, descriptor: RawFd) -> Result<&mut OpenFile> {
        self.note_use_of(descriptor, false);
        match &mut self.description(descriptor)?.object {
            Object::File(file) => Ok(file),
            _ => Err(Errno::EINVAL),
        }
    }

    fn is_thread_watched(&mut self) -> bool {
        self.process()
            .file_uses
            .as_ref()
            .map(|uses| uses.0)
            .is_some_and(|name| self.scheduler.running().name.starts_with(name))
    }

    /// Keeps a name for `Process::used_files`.
    fn note_use(&mut self, name: &[u8]) {
        if self.is_thread_watched()
            && let Some((_, names)) = &mut self.process().file_uses
        {
            names.insert(String::from_utf8_lossy(name).into_owned());
        }
    }

    /// The same for a call on a descriptor. A close needs the disk only if the file has blocks, which it may free.
    pub fn note_use_of(&mut self, descriptor: RawFd, is_close: bool) {
        let Ok(&mut Object::File(OpenFile { inode, .. })) = self.description(descriptor).map(|one| &mut one.object)
        else {
            return;
        };
        let is_free =
            self.files().file(inode).map_or(is_close, |file| file.is_in_memory || is_close && file.content.is_empty());
        if !is_free && self.is_thread_watched() {
            let name = self.files().name_of(inode).unwrap_or(b"a removed file").to_vec();
            self.note_use(&name);
        }
    }

    /// Splits a path into the inode of its folder and its last name. `base` is a folder's descriptor, or `AT_FDCWD`.
    pub fn locate<'a>(&mut self, base: RawFd, path: &'a [u8]) -> Result<(usize, &'a [u8])> {
        if !path.starts_with(b"/proc/") && !path.starts_with(b"/sys/") {
            self.note_use(path);
        }
        let start = match path.first() {
            None => return Err(Errno::ENOENT),
            Some(b'/') => ROOT,
            Some(_) if base == libc::AT_FDCWD => self.process().folder,
            Some(_) => self.open_file(base)?.inode,
        };
        let mut names = path.split(|byte| *byte == b'/').filter(|name| !name.is_empty());
        let (last, files) = (names.next_back().unwrap_or_default(), self.files());
        Ok((names.try_fold(start, |folder, name| files.child(folder, name))?, last))
    }

    /// The inode at a path.
    pub fn resolve(&mut self, base: RawFd, path: &[u8]) -> Result<usize> {
        if let Some(number) = path.strip_prefix(b"/proc/self/fd/") {
            let descriptor = String::from_utf8_lossy(number).parse().map_err(|_| Errno::ENOENT)?;
            return Ok(self.open_file(descriptor)?.inode);
        }
        let (folder, name) = self.locate(base, path)?;
        self.files().child(folder, name)
    }

    /// `openat`.
    pub fn open_path(&mut self, base: RawFd, path: &[u8], flags: i32) -> Result<RawFd> {
        if path == b"/dev/urandom" {
            return Ok(self.open(Object::Entropy, false));
        }
        if path == b"/proc/sys/kernel/random/boot_id" {
            let text = format!("{:032x}\n", self.host().booted_ns);
            let inode = self.files().create_file_in_memory();
            self.files().write(inode, 0, text.as_bytes(), &mut Dice(Random::new(0)))?;
            return Ok(self.open(Object::File(OpenFile { inode, offset: 0, flags }), false));
        }
        let has = |flag: i32| flags & flag == flag;
        let inode = match self.resolve(base, path) {
            Ok(_) if has(libc::O_TMPFILE) => return Ok(self.open_nameless_file(flags)),
            Ok(_) if has(libc::O_CREAT | libc::O_EXCL) => return Err(Errno::EEXIST),
            Err(Errno::ENOENT) if has(libc::O_CREAT) => {
                let (folder, name) = self.locate(base, path)?;
                self.files().create_file(folder, name)?
            }
            found => found?,
        };
        self.files().file(inode).into_iter().for_each(|file| file.follow_mapping());
        if has(libc::O_DIRECTORY) {
            self.files().entries(inode)?;
        }
        if flags & libc::O_ACCMODE != libc::O_RDONLY
            && !self.files().file(inode)?.content.is_empty()
            && has(libc::O_TRUNC)
        {
            self.files().resize(inode, 0)?;
            let now_ns = self.scheduler.now_ns().cast_signed() + self.host().clock_offset_ns;
            self.files().file(inode)?.modified_ns = now_ns;
        }
        Ok(self.open(Object::File(OpenFile { inode, offset: 0, flags }), false))
    }

    fn open_nameless_file(&mut self, flags: i32) -> RawFd {
        self.files().inodes.push(Inode::File(File::default()));
        let inode = self.files().inodes.len() - 1;
        self.open(Object::File(OpenFile { inode, offset: 0, flags }), false)
    }

    /// Reads at `offset`, or else at the file's own offset, which then moves on.
    pub fn read_file(&mut self, descriptor: RawFd, into: &mut [u8], offset: Option<usize>) -> Result<usize> {
        let file = *self.open_file(descriptor)?;
        if file.flags & libc::O_ACCMODE == libc::O_WRONLY {
            return Err(Errno::EBADF);
        }
        let rest = self.files().file(file.inode)?.content.get(offset.unwrap_or(file.offset)..).unwrap_or_default();
        let count = rest.len().min(into.len());
        into[..count].copy_from_slice(&rest[..count]);
        if offset.is_none() {
            self.open_file(descriptor)?.offset += count;
        }
        Ok(count)
    }

    /// Writes like [`Kernel::read_file`] reads. As on Linux, `O_APPEND` wins over `offset`.
    pub fn write_file(&mut self, descriptor: RawFd, bytes: &[u8], offset: Option<usize>) -> Result<usize> {
        let (file, host) = (*self.open_file(descriptor)?, self.process().host);
        if file.flags & libc::O_ACCMODE == libc::O_RDONLY {
            return Err(Errno::EBADF);
        }
        let now_ns = self.scheduler.now_ns().cast_signed() + self.hosts[host].clock_offset_ns;
        let files = &mut self.hosts[host].files;
        let start = match file.flags & libc::O_APPEND {
            0 => offset.unwrap_or(file.offset),
            _ => files.file(file.inode)?.content.len(),
        };
        let count = files.write(file.inode, start, bytes, &mut self.random)?;
        files.file(file.inode)?.modified_ns = now_ns;
        self.hosts[host].written_bytes += count as u64;
        if offset.is_none() {
            self.open_file(descriptor)?.offset = start + count;
        }
        Ok(count)
    }
}
