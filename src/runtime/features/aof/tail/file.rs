//! The file of a tail: `<appendfilename>.<number>-<number>.tail`. No name is used twice, so a late removal harms no other tail.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};

use nix::sys::statfs::{self, FsType};

use super::segments::{self, Segments};
use crate::persistence::aof::format::{FileEnd, Manifest, manifest_name};
use crate::runtime::features::data_dir::names::TAIL_SUFFIX;
use crate::runtime::io::mapping::FileMapping;

/// Each of the two segments holds so many bytes.
pub const SEGMENT_BYTES: usize = 256 << 10;
/// A tail must not take the last room of the disk.
const FREE_BYTES_MIN: u64 = 16 << 20;
/// Elsewhere a page fault may wait for the network, or for a copy on write.
const FILE_SYSTEMS: [FsType; 4] =
    [statfs::EXT4_SUPER_MAGIC, FsType(libc::XFS_SUPER_MAGIC as _), statfs::TMPFS_MAGIC, statfs::OVERLAYFS_SUPER_MAGIC];

/// A mapped tail. Dropping it removes the file, unless that has unwritten bytes.
pub struct TailFile {
    path: PathBuf,
    mapping: FileMapping,
    segments: Segments,
    /// So many bytes of each segment were touched last. The others take no copies.
    room_bytes: usize,
}

impl TailFile {
    /// Creates, fills, maps and touches the file. This waits for the disk.
    ///
    /// # Errors
    /// `Unsupported` for a file system that was never tried, `StorageFull` if it has little room, or an error of the disk.
    pub fn create(path: PathBuf) -> io::Result<TailFile> {
        let mut file = File::options().read(true).write(true).create_new(true).open(&path)?;
        let mapped = check_file_system(&file)
            .and_then(|()| file.write_all(&segments::empty_tail(SEGMENT_BYTES)))
            .and_then(|()| FileMapping::new(&file));
        let mapping = mapped.inspect_err(|_| _ = fs::remove_file(&path))?;
        let mut tail = TailFile { path, mapping, segments: Segments::default(), room_bytes: 0 };
        // All pages are dirty anyway.
        tail.touch(SEGMENT_BYTES);
        Ok(tail)
    }

    /// See [`Segments::copy`].
    pub fn copy<'a, S: Iterator<Item = &'a [u8]>>(
        &mut self,
        sequence: u64,
        unwritten: &Range<u64>,
        slices_from: impl FnOnce(u64) -> S,
    ) -> bool {
        let TailFile { mapping, segments, room_bytes, .. } = self;
        !mapping.has_failed()
            && mapping.change(|tail| segments.copy(tail, *room_bytes, sequence, unwritten, slices_from)) == Some(true)
    }

    /// Notes that an append-only file is written up to here. This makes no store.
    pub fn note_written(&mut self, end: FileEnd) {
        self.segments.note_written(end);
    }

    /// See [`Segments::store_owed`].
    pub fn store_owed(&mut self) {
        self.mapping.change(|tail| self.segments.store_owed(tail));
    }

    /// Makes so many bytes of each segment writable, so that the next stores take no page fault. This can wait for the disk.
    pub fn touch(&mut self, room_bytes: usize) {
        self.room_bytes = room_bytes;
        for range in segments::used_ranges(segments::tail_bytes(SEGMENT_BYTES), room_bytes) {
            self.mapping.touch(range);
        }
        self.store_owed();
    }

    /// Whether so many bytes are more than a segment takes now, and a touch could change that.
    pub fn is_outgrown(&self, bytes: usize) -> bool {
        self.room_bytes < bytes.min(SEGMENT_BYTES)
    }

    pub fn owes_store(&self) -> bool {
        self.segments.owes_store()
    }

    pub fn has_unwritten(&self) -> bool {
        self.segments.has_unwritten()
    }

    /// Whether the file takes nothing more.
    pub fn has_failed(&self) -> bool {
        self.mapping.has_failed()
    }

    /// Removes the file, whatever it holds.
    pub fn remove(mut self) {
        self.segments = Segments::default();
    }
}

impl Drop for TailFile {
    fn drop(&mut self) {
        if !self.has_unwritten() {
            _ = fs::remove_file(&self.path);
        }
    }
}

/// The path of a new tail for the core that writes the file with this `sequence`. `prefix` ends with `appendfilename`.
pub fn new_path(prefix: &Path, sequence: u64, now_us: u64) -> PathBuf {
    let mut path = prefix.as_os_str().to_owned();
    path.push(format!(".{sequence}-{now_us}{TAIL_SUFFIX}"));
    path.into()
}

/// Checks that Redis and Valkey refuse the manifest, which they then do until the cores have given up their files. `prefix`
/// ends with `appendfilename`. This waits for the disk.
///
/// # Errors
/// `WouldBlock` if there is no manifest with a stop line yet, or an error of the disk.
pub fn check_stop_line(prefix: &Path) -> io::Result<()> {
    let name = manifest_name(&prefix.file_name().unwrap_or_default().to_string_lossy());
    match fs::read(prefix.with_file_name(name)) {
        Ok(text) if Manifest::parse(&text).is_ok_and(|manifest| manifest.has_stop_line) => Ok(()),
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => Err(ErrorKind::WouldBlock.into()),
    }
}

fn check_file_system(file: &File) -> io::Result<()> {
    let found = statfs::fstatfs(file)?;
    if !FILE_SYSTEMS.contains(&found.filesystem_type()) {
        return Err(io::Error::new(ErrorKind::Unsupported, "it needs ext4, XFS, tmpfs or overlayfs"));
    }
    if found.blocks_available().saturating_mul(found.block_size() as u64) < FREE_BYTES_MIN {
        return Err(io::Error::new(ErrorKind::StorageFull, "the disk is nearly full"));
    }
    Ok(())
}
