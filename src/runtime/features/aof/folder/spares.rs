//! The empty incremental files that the manifest names before the cores switch to them (`persistence::aof::files`).

use std::io;

use super::Folder;
use crate::base::core_id::CoreId;
use crate::persistence::aof::orders::AppendFile;

/// The spare files of a folder.
#[derive(Default)]
pub(super) struct SpareFiles {
    /// In the order of their numbers.
    unused: Vec<(CoreId, AppendFile)>,
    /// The numbers of those that cores have taken, until `Folder::written_to` has them.
    pub taken: Vec<(CoreId, u64)>,
}

impl SpareFiles {
    /// Closes the unused files. They are empty, so the next change of the manifest removes them.
    pub fn close_unused(&mut self) {
        self.unused.clear();
    }

    /// The lowest number of an unused file that is above those of all taken ones.
    pub fn first_behind_taken(&self) -> Option<u64> {
        let last_taken = self.taken.iter().map(|(_, sequence)| *sequence).max();
        self.unused.iter().map(|(_, file)| file.sequence).find(|sequence| Some(*sequence) > last_taken)
    }
}

impl Folder {
    /// Takes the spare file of a core, if the last job has made one. Does not use the disk.
    pub fn take_spare_file(&mut self, core: CoreId) -> Option<AppendFile> {
        let (_, file) = self.spares.unused.extract_if(.., |(owner, _)| *owner == core).next()?;
        self.spares.taken.push((core, file.sequence));
        Some(file)
    }

    /// Makes a spare file for each of these cores, and names them in the manifest.
    pub(super) fn add_spare_files(&mut self, cores: &[CoreId]) -> io::Result<()> {
        let (entries, files) = self.make_increments(cores)?;
        let mut manifest = self.manifest.clone();
        manifest.switching_from = entries.first().map(|entry| entry.sequence);
        manifest.writers = manifest.writers.map(|count| count + entries.len());
        manifest.increments.extend(entries);
        self.commit(manifest)?;
        self.spares.unused = cores.iter().copied().zip(files).collect();
        Ok(())
    }

    /// Notes in the manifest that the switch of files is over, unless a new base has ended it.
    pub(super) fn settle(&mut self) -> io::Result<()> {
        let Some(from) = self.manifest.switching_from.take() else { return Ok(()) };
        self.add(&[], None, 0).map(drop).inspect_err(|_| self.manifest.switching_from = Some(from))
    }
}
