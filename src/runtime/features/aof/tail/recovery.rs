//! Completes the append-only files from the tails that a crash has left, before anything else reads them.
//!
//! A tail adds only the bytes that its core would have written next, and only to a file that is as that core left it. So the
//! files are then as after a crash a moment later. This also holds for a copy of the folder, and after a restart of the machine.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Seek, SeekFrom};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use super::file::SEGMENT_BYTES;
use super::segments::{Damaged, Excerpt};
use crate::base::folder::{self, reason};
use crate::runtime::features::aof::file_set::FileSet;
use crate::runtime::features::data_dir::names::is_tail;

/// What a tail means for the files.
enum Finding {
    Nothing,
    Missing(Addition),
    Damaged,
    /// The file lacks bytes that it has had.
    Shortened,
    /// Another server has gone on with the files, or they are others.
    Stale,
}

struct Addition {
    path: PathBuf,
    offset: u64,
    bytes: Vec<u8>,
}

/// What happens if the disk has no room for the bytes of a tail.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum IfFull {
    Fail,
    /// The tails are removed first, which risks their bytes. A node must start without an operator.
    MakeRoom,
}

/// The tails of one node.
pub struct Tails<'a> {
    folder: &'a Path,
    found: Vec<(PathBuf, Finding)>,
}

impl<'a> Tails<'a> {
    /// Reads the tails of the files of `set`. Changes nothing.
    ///
    /// # Errors
    /// A line for the operator: a file cannot be read.
    pub fn read(set: FileSet<'a>) -> Result<Tails<'a>, String> {
        let folder = set.folder;
        let unlisted = |error| format!("Can't list the append-only dir {}: {}", folder.display(), reason(&error));
        let mut found = Vec::new();
        for entry in fs::read_dir(folder).map_err(unlisted)? {
            let name = entry.map_err(unlisted)?.file_name();
            if is_tail(&name, set.file_name) {
                let path = folder.join(name);
                let finding = match examine(&path, set) {
                    Err(error) if error.kind() == ErrorKind::NotFound => Finding::Nothing,
                    result => result.map_err(|error| failure(&path, &error))?,
                };
                found.push((path, finding));
            }
        }
        Ok(Tails { folder, found })
    }

    /// How many bytes the files lack.
    pub fn missing_bytes(&self) -> usize {
        self.additions().map(|(_, addition)| addition.bytes.len()).sum()
    }

    /// Completes the files, and removes the tails durably. After an interruption, it can be done again. The caller must hold
    /// the lock. `said` gets lines for the operator, and `note_loss` is called before acknowledged writes may be lost.
    ///
    /// # Errors
    /// A line for the operator. The tails with missing bytes are still there.
    pub fn complete_files(
        &self,
        if_full: IfFull,
        said: &mut dyn FnMut(String),
        note_loss: &mut dyn FnMut(),
    ) -> Result<(), String> {
        let mut refused = Vec::new();
        for (tail, addition) in self.additions() {
            match addition.apply(said) {
                Err(error)
                    if if_full == IfFull::MakeRoom
                        && matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) =>
                {
                    refused.push(addition)
                }
                result => result.map_err(|error| failure(tail, &error))?,
            }
        }
        if !refused.is_empty()
            || self.found.iter().any(|(_, finding)| matches!(finding, Finding::Damaged | Finding::Shortened))
        {
            note_loss();
        }
        self.remove(said)?;
        // The tails have made room.
        for addition in refused {
            if let Err(error) = addition.apply(said) {
                said(format!("The last writes to the AOF {} are lost: {}", addition.path.display(), reason(&error)));
            }
        }
        Ok(())
    }

    fn additions(&self) -> impl Iterator<Item = (&Path, &Addition)> {
        self.found.iter().filter_map(|(tail, finding)| match finding {
            Finding::Missing(addition) => Some((tail.as_path(), addition)),
            _ => None,
        })
    }

    fn remove(&self, said: &mut dyn FnMut(String)) -> Result<(), String> {
        for (tail, finding) in &self.found {
            let name = tail.display();
            match finding {
                Finding::Damaged => said(format!(
                    "Ignoring the AOF tail {name}, which is damaged, as after a loss of power. The last writes may be lost."
                )),
                Finding::Shortened | Finding::Stale => {
                    said(format!("Ignoring the AOF tail {name}: the files have changed since."))
                }
                Finding::Nothing | Finding::Missing(_) => {}
            }
            if let Some(error) = fs::remove_file(tail).err().filter(|error| error.kind() != ErrorKind::NotFound) {
                return Err(format!("Can't remove the AOF tail {name}: {}", reason(&error)));
            }
        }
        let synced = if self.found.is_empty() { Ok(()) } else { folder::sync(self.folder) };
        synced.map_err(|error| format!("Can't sync the append-only dir {}: {}", self.folder.display(), reason(&error)))
    }
}

impl Addition {
    fn apply(&self, said: &mut dyn FnMut(String)) -> io::Result<()> {
        let file = File::options().write(true).open(&self.path)?;
        let modified = file.metadata()?.modified()?;
        let written = file.write_all_at(&self.bytes, self.offset);
        // The time tells `contents` whether the machine has restarted since.
        _ = file.set_modified(modified);
        written.and_then(|()| file.sync_all())?;
        said(format!("Completed the AOF {} with {} bytes from its tail", self.path.display(), self.bytes.len()));
        Ok(())
    }
}

fn examine(tail: &Path, set: FileSet<'_>) -> io::Result<Finding> {
    let manifest = set.manifest;
    let excerpt = match Excerpt::read(&read_part(tail, 0, 3 * SEGMENT_BYTES)?) {
        Ok(Some(excerpt)) => excerpt,
        Ok(None) => return Ok(Finding::Nothing),
        Err(Damaged) => return Ok(Finding::Damaged),
    };
    // A base has replaced the file, or there never was one for it.
    let Some(entry) = manifest.increments.iter().find(|entry| entry.sequence == excerpt.sequence) else {
        return Ok(Finding::Nothing);
    };
    let path = set.path_of(entry);
    let found = read_part(&path, excerpt.start, excerpt.bytes.len())?;
    // Another server would have removed the seal or the canary, or appended to the only file in use.
    let is_only_file = manifest.writers <= Some(1) && manifest.increments.last() == Some(entry);
    let is_own = manifest.writers.is_some() && (manifest.canary.is_some() || is_only_file);
    Ok(match excerpt.missing_after(&found) {
        Some([]) => Finding::Nothing,
        Some(bytes) if is_own => {
            Finding::Missing(Addition { path, offset: excerpt.start + found.len() as u64, bytes: bytes.to_vec() })
        }
        None if is_own && excerpt.bytes.starts_with(&found) => Finding::Shortened,
        _ => Finding::Stale,
    })
}

fn read_part(path: &Path, offset: u64, bytes_max: usize) -> io::Result<Vec<u8>> {
    let mut file = File::open(path)?;
    let mut bytes = Vec::new();
    file.seek(SeekFrom::Start(offset))?;
    file.take(bytes_max as u64).read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn failure(tail: &Path, error: &io::Error) -> String {
    format!(
        "Can't complete the append-only files from {}: {}. Mend that, or remove this file to drop the last writes.",
        tail.display(),
        reason(error)
    )
}
