//! Finds the atomic records that have parts in the files of several cores, and lack one of them (`format::spanning`).

use std::sync::{Arc, OnceLock};

use super::{Contents, DataFile, End, Flaw, Item, ScanWindow, Scanner};
use crate::persistence::aof::format::{PartsTally, UnitMark};

/// The parts that some incremental files have. They are counted when the first mark is judged, so files without marks
/// cost nothing.
pub struct SpanningRecords {
    files: Vec<Arc<DataFile>>,
    /// As in [`Contents`]. Nothing may be dropped then.
    were_continued: bool,
    tally: OnceLock<Result<PartsTally, String>>,
}

impl Contents {
    /// The spanning records of the incremental files for which `stays` is true.
    pub fn spanning_records(&self, stays: impl Fn(&DataFile) -> bool) -> SpanningRecords {
        let files = self.files.iter().filter(|file| file.is_incremental() && stays(file)).cloned().collect();
        SpanningRecords { files, were_continued: self.were_continued, tally: OnceLock::new() }
    }
}

impl SpanningRecords {
    /// Reads the files, and returns those with a [`Flaw::MissingPart`], the last one first.
    ///
    /// # Errors
    /// A line for the operator: a file cannot be read.
    pub fn find_ends(&self) -> Result<Vec<(&DataFile, End)>, String> {
        let mut ends = Vec::new();
        for file in self.files.iter().rev() {
            let mut marks = Marks::open(file, Some(self))?;
            while marks.next()?.is_some() {}
            ends.extend(marks.scanner.stop().filter(|end| end.flaw == Flaw::MissingPart).map(|end| (&**file, end)));
        }
        Ok(ends)
    }

    /// What the files need so that later starts drop nothing either. Ask after all files have been scanned.
    pub fn settlements(&self) -> Vec<UnitMark> {
        let tally = self.tally.get().and_then(|tally| tally.as_ref().ok()).filter(|_| self.were_continued);
        tally.map_or_else(Vec::new, PartsTally::settlements)
    }

    /// Whether a file must end before the atomic record with this mark.
    pub(super) fn excludes(&self, mark: UnitMark) -> Result<bool, String> {
        let tally = self.tally.get_or_init(|| self.count_parts()).as_ref();
        tally.map(|tally| tally.excludes(mark) && !self.were_continued).map_err(String::clone)
    }

    /// Reads the files side by side in the order of the records, so that the tally stays small.
    fn count_parts(&self) -> Result<PartsTally, String> {
        let mut heads = Vec::new();
        for file in &self.files {
            let mut marks = Marks::open(file, None)?;
            heads.extend(marks.next()?.map(|mark| (mark, marks)));
        }
        let mut tally = PartsTally::default();
        while let Some(at) = (0..heads.len()).min_by_key(|at| (heads[*at].0.run != heads[0].0.run, heads[*at].0.number))
        {
            tally.add(heads[at].0);
            match heads[at].1.next()? {
                Some(mark) => heads[at].0 = mark,
                None => _ = heads.remove(at),
            }
        }
        Ok(tally)
    }
}

/// The marks in the usable data of one file.
struct Marks<'a> {
    file: &'a DataFile,
    window: ScanWindow,
    scanner: Scanner<'a>,
}

impl<'a> Marks<'a> {
    fn open(file: &'a DataFile, spanning: Option<&'a SpanningRecords>) -> Result<Marks<'a>, String> {
        let (window, _) = ScanWindow::open(&file.path).map_err(|error| file.unreadable(&error))?;
        Ok(Marks { file, window, scanner: Scanner::new(0, spanning) })
    }

    /// The next mark whose transaction is whole.
    fn next(&mut self) -> Result<Option<UnitMark>, String> {
        let Marks { file, window, scanner } = self;
        let mut found = None;
        while found.is_none() || scanner.is_in_transaction() {
            match scanner.next(&window.bytes, window.offset)? {
                Some(Item::Annotation(annotation)) => found = found.or(UnitMark::parse(annotation)),
                Some(Item::Command(_)) => {}
                None => {
                    if !window.feed(scanner).map_err(|error| file.unreadable(&error))? {
                        return Ok(None);
                    }
                }
            }
        }
        Ok(found)
    }
}
