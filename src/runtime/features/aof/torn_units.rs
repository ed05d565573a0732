//! Finds where incremental files must end because a spanning unit lacks a part (`format::spanning`).

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use super::clean_stop;
use crate::base::folder::reason;
use crate::persistence::aof::format::{CommandReader, Manifest, PartsTally, Step, UnitMark, Units};

/// Bytes read at a time.
const CHUNK_BYTES: u64 = 1 << 20;

/// The spanning units of some files. These are read only when the first mark is judged, so other files cost nothing.
pub struct TornUnits {
    paths: Vec<PathBuf>,
    /// Another program has gone on with the files since the crash, so nothing may be dropped.
    were_continued: bool,
    tally: OnceLock<Result<PartsTally, String>>,
}

impl TornUnits {
    /// The incremental files of `manifest` in `folder`, whose `appendfilename` is `file_name`, without the `orphans`.
    pub fn new(folder: &Path, file_name: &str, manifest: &Manifest, orphans: &[&Path]) -> TornUnits {
        let paths = manifest.increments.iter().map(|entry| folder.join(OsStr::from_bytes(&entry.name)));
        // Redis 8 writes the manifest anew, and earlier releases leave a note when they stop.
        let were_continued =
            manifest.writers.is_none() || clean_stop::is_right(folder, file_name, &manifest.increments);
        TornUnits {
            paths: paths.filter(|path| !orphans.contains(&&**path)).collect(),
            were_continued,
            tally: OnceLock::new(),
        }
    }

    /// Whether a file must end before this mark.
    ///
    /// # Errors
    /// A line for the operator: a file cannot be read.
    pub fn excludes(&self, mark: UnitMark) -> Result<bool, String> {
        let tally = self.tally.get_or_init(|| count_parts(&self.paths)).as_ref();
        tally.map(|tally| tally.excludes(mark) && !self.were_continued).map_err(String::clone)
    }

    /// What the files need so that later starts drop nothing either. Ask after all marks have been judged.
    pub fn settlements(&self) -> Vec<UnitMark> {
        let tally = self.tally.get().and_then(|tally| tally.as_ref().ok()).filter(|_| self.were_continued);
        tally.map_or_else(Vec::new, PartsTally::settlements)
    }

    /// The files that must be shortened, the last one first, each with its new length in bytes.
    ///
    /// # Errors
    /// As for [`TornUnits::excludes`].
    pub fn cuts(&self) -> Result<Vec<(&Path, u64)>, String> {
        let mut cuts = Vec::new();
        for path in self.paths.iter().rev() {
            let mut marks = Marks::open(path)?;
            while let Some((begin, mark)) = marks.next()? {
                if self.excludes(mark)? {
                    cuts.push((path.as_path(), begin));
                    break;
                }
            }
        }
        Ok(cuts)
    }
}

/// Reads the files side by side in the order of the units, so that the tally stays small.
fn count_parts(paths: &[PathBuf]) -> Result<PartsTally, String> {
    let mut heads = Vec::new();
    for path in paths {
        let mut marks = Marks::open(path)?;
        heads.extend(marks.next()?.map(|(_, mark)| (mark, marks)));
    }
    let mut tally = PartsTally::default();
    while let Some(at) = (0..heads.len()).min_by_key(|at| (heads[*at].0.run != heads[0].0.run, heads[*at].0.number)) {
        tally.add(heads[at].0);
        match heads[at].1.next()? {
            Some((_, mark)) => heads[at].0 = mark,
            None => _ = heads.remove(at),
        }
    }
    Ok(tally)
}

/// The marks in the whole units of one file, up to its end or its first damage.
struct Marks<'p> {
    path: &'p Path,
    file: File,
    bytes: Vec<u8>,
    /// Where `bytes` begin in the file, and where the next command begins in `bytes`.
    offset: u64,
    at: usize,
    reader: CommandReader,
    units: Units,
}

impl Marks<'_> {
    fn open(path: &Path) -> Result<Marks<'_>, String> {
        let file = File::open(path).map_err(|error| unreadable(path, &error))?;
        let (reader, units) = Default::default();
        Ok(Marks { path, file, bytes: Vec::new(), offset: 0, at: 0, reader, units })
    }

    /// The next mark, and the offset at which its unit begins.
    fn next(&mut self) -> Result<Option<(u64, UnitMark)>, String> {
        let mut found = None;
        while found.is_none() || self.units.is_open {
            let (data, offset) = (&self.bytes[self.at..], self.offset + self.at as u64);
            match self.reader.next(data) {
                Ok(Step::Command { bytes }) => {
                    self.units.command(self.reader.args(data).get(0).unwrap_or_default(), offset + bytes as u64);
                    self.reader.pass();
                    self.at += bytes;
                }
                Ok(Step::Annotation { bytes }) => {
                    found = found.or(UnitMark::parse(&data[..bytes]).map(|mark| (self.units.whole_bytes, mark)));
                    self.units.annotation(offset + bytes as u64);
                    self.at += bytes;
                }
                Ok(Step::Incomplete) if self.fill()? => {}
                Ok(Step::Incomplete) | Err(_) => return Ok(None),
            }
        }
        Ok(found)
    }

    /// Reads on. Returns false at the end of the file.
    fn fill(&mut self) -> Result<bool, String> {
        self.offset += self.at as u64;
        self.bytes.drain(..std::mem::take(&mut self.at));
        let read = (&self.file).take(CHUNK_BYTES).read_to_end(&mut self.bytes);
        read.map(|count| count > 0).map_err(|error| unreadable(self.path, &error))
    }
}

fn unreadable(path: &Path, error: &io::Error) -> String {
    format!("Can't read the AOF file {}: {}", path.display(), reason(error))
}
