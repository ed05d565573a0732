//! Where the append-only files of one node are. A node gets this from its `Folder`, and a tool from its argument.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use crate::persistence::aof::format::{FileEntry, Manifest};

/// The files that a manifest names. Other nodes may have files of other names in the same folder.
#[derive(Clone, Copy)]
pub struct FileSet<'a> {
    pub folder: &'a Path,
    /// `appendfilename`, with which the names of the files begin.
    pub file_name: &'a str,
    pub manifest: &'a Manifest,
}

impl<'a> FileSet<'a> {
    /// The base and the incremental files, in the order in which they are loaded.
    pub fn entries(self) -> impl Iterator<Item = &'a FileEntry> {
        self.manifest.base.iter().chain(&self.manifest.increments)
    }

    pub fn path_of(self, entry: &FileEntry) -> PathBuf {
        self.folder.join(OsStr::from_bytes(&entry.name))
    }

    /// The path of `<appendfilename>.<extension>`.
    pub fn path_with(self, extension: &str) -> PathBuf {
        self.folder.join(format!("{}.{extension}", self.file_name))
    }
}

/// Creates a file with these bytes, and syncs it. The caller must sync the folder.
pub fn create_synced(path: &Path, bytes: &[u8]) -> io::Result<File> {
    let mut file = File::create(path)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    Ok(file)
}
