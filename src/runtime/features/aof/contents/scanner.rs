//! Finds where the usable commands of one file end. The loader, `check-aof` and the count of `spanning` all read
//! commands through a [`Scanner`], so they agree on that.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;

use super::{End, Flaw, SpanningRecords};
use crate::persistence::aof::format::{AtomicRecords, CommandReader, Step, UnitMark};
use crate::resp::Args;

/// Bytes that a [`ScanWindow`] reads at a time.
const CHUNK_BYTES: u64 = 1 << 20;

/// What stands in a file. It may belong to a transaction that turns out to be torn.
pub enum Item<'a> {
    Command(Args<'a>),
    /// With its line end.
    Annotation(&'a [u8]),
}

/// Goes through the commands of a file, up to its first flaw. It reads no file itself.
pub struct Scanner<'s> {
    reader: CommandReader,
    /// `reader` still has the arguments of the last item.
    has_command: bool,
    records: AtomicRecords,
    /// Where in the file the next item begins.
    offset: u64,
    spanning: Option<&'s SpanningRecords>,
    flaw: Option<Flaw>,
}

impl<'s> Scanner<'s> {
    /// The commands begin at this offset of the file. Without `spanning`, the scanner finds no [`Flaw::MissingPart`].
    pub fn new(offset: u64, spanning: Option<&'s SpanningRecords>) -> Scanner<'s> {
        let records = AtomicRecords { whole_bytes: offset, is_open: false };
        Scanner { reader: CommandReader::default(), has_command: false, records, offset, spanning, flaw: None }
    }

    /// Returns the next item, or `None` at a flaw or at the end of `bytes`. These begin at `bytes_offset` of the file,
    /// which must not be behind [`Scanner::offset`].
    ///
    /// # Errors
    /// A line for the operator: one of the files of `spanning` cannot be read.
    #[inline(always)]
    pub fn next<'a>(&'a mut self, bytes: &'a [u8], bytes_offset: u64) -> Result<Option<Item<'a>>, String> {
        if self.flaw.is_some() {
            return Ok(None);
        }
        if std::mem::take(&mut self.has_command) {
            self.reader.pass();
        }
        let data = &bytes[(self.offset - bytes_offset) as usize..];
        match self.reader.next(data) {
            Ok(Step::Command { bytes }) => {
                let args = self.reader.args(data);
                self.has_command = true;
                self.offset += bytes as u64;
                self.records.command(args.get(0).unwrap_or_default(), self.offset);
                return Ok(Some(Item::Command(args)));
            }
            Ok(Step::Annotation { bytes }) if self.lacks_part(&data[..bytes])? => self.flaw = Some(Flaw::MissingPart),
            Ok(Step::Annotation { bytes }) => {
                self.offset += bytes as u64;
                self.records.annotation(self.offset);
                return Ok(Some(Item::Annotation(&data[..bytes])));
            }
            Ok(Step::Incomplete) => {}
            Err(damage) => {
                self.flaw = Some(Flaw::Damaged { offset: self.offset + damage.at as u64, reason: damage.reason })
            }
        }
        Ok(None)
    }

    /// Where in the file the next item begins.
    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// From the start of the file to the end of the last whole atomic record so far.
    pub fn usable_bytes(&self) -> u64 {
        self.records.whole_bytes
    }

    /// Whether the last item stands between `MULTI` and `EXEC`, or is the `MULTI`.
    pub fn is_in_transaction(&self) -> bool {
        self.records.is_open
    }

    /// The flaw at which the scanner has stopped, whatever follows in the file.
    pub fn stop(&self) -> Option<End> {
        self.flaw.map(|flaw| End { usable_bytes: self.usable_bytes(), flaw })
    }

    /// Judges the file after its last item. The scanner was given its first `read_bytes`. `None` if all of it is usable.
    pub fn end(&self, read_bytes: u64) -> Option<End> {
        let flaw = if self.is_in_transaction() { Flaw::TornTransaction } else { Flaw::TornCommand };
        let usable_bytes = self.usable_bytes();
        self.stop().or((usable_bytes < read_bytes).then_some(End { usable_bytes, flaw }))
    }

    fn lacks_part(&self, annotation: &[u8]) -> Result<bool, String> {
        self.spanning.zip(UnitMark::parse(annotation)).map_or(Ok(false), |(spanning, mark)| spanning.excludes(mark))
    }
}

/// The bytes of a file from some offset on, for those who read it without loading it.
pub struct ScanWindow {
    file: File,
    pub bytes: Vec<u8>,
    /// Where in the file `bytes` begin.
    pub offset: u64,
    is_at_end: bool,
}

impl ScanWindow {
    /// Reads the first chunk of a file. Also returns the size of the file.
    ///
    /// # Errors
    /// Those of the system.
    pub fn open(path: &Path) -> io::Result<(ScanWindow, u64)> {
        ScanWindow::open_at(path, 0)
    }

    /// Like [`ScanWindow::open`], from this offset on.
    ///
    /// # Errors
    /// Those of the system.
    pub fn open_at(path: &Path, offset: u64) -> io::Result<(ScanWindow, u64)> {
        let mut file = File::open(path)?;
        let size_bytes = file.metadata()?.len();
        if offset > 0 {
            file.seek(SeekFrom::Start(offset))?;
        }
        let mut window = ScanWindow { file, bytes: Vec::new(), offset, is_at_end: false };
        window.fill()?;
        Ok((window, size_bytes))
    }

    /// Drops the first `count` bytes.
    pub fn pass(&mut self, count: usize) {
        self.bytes.drain(..count);
        self.offset += count as u64;
    }

    /// Reads another chunk. Returns false if the file had ended.
    ///
    /// # Errors
    /// Those of the system.
    pub fn fill(&mut self) -> io::Result<bool> {
        if self.is_at_end {
            return Ok(false);
        }
        let read = (&self.file).take(CHUNK_BYTES).read_to_end(&mut self.bytes)?;
        self.is_at_end = (read as u64) < CHUNK_BYTES;
        Ok(true)
    }

    /// Reads on for a scanner that has returned no item. Returns false if no more can come.
    ///
    /// # Errors
    /// Those of the system.
    pub fn feed(&mut self, scanner: &Scanner<'_>) -> io::Result<bool> {
        self.pass((scanner.offset - self.offset) as usize);
        Ok(scanner.flaw.is_none() && self.fill()?)
    }
}
