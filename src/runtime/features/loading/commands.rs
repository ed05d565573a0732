//! Cuts a file of commands into sections. It knows only MULTI, EXEC and SELECT, and never cuts a transaction.

use super::section::{self, Content, Section};
use super::window::Window;
use crate::engine::replay::{Destination, Routes};
use crate::persistence::aof::format::{
    CommandReader, Coverage, Damage, LastMarks, Step, UnitMark, Units, compression_in, import_fact,
};
use crate::resp::Args;

/// What the log calls a file of commands.
pub const FILE_KIND: &str = "append log";

/// Where the cutting of a file stands.
pub struct CommandCutter<'r> {
    window: Window,
    routes: &'r Routes,
    reader: CommandReader,
    units: Units,
    /// Where in the window the next command begins.
    at: usize,
    /// The database of that command, and the one behind the last whole unit.
    db: u16,
    whole_db: u16,
    /// `aof-load-corrupt-tail-max-size`.
    corrupt_bytes_max: u64,
    findings: Findings,
}

/// What a file has beside its commands.
#[derive(Default)]
pub struct Findings {
    pub coverage: Coverage,
    /// What it says of imports of slots.
    pub imports: Vec<String>,
    /// If it ends in the middle of a command or a transaction: how many of its bytes are whole.
    pub whole_bytes: Option<u64>,
    /// What follows these is damaged, and short enough to be dropped.
    pub has_corrupt_tail: bool,
    /// What follows these is a unit of which another file lacks its part, or builds on one.
    pub has_torn_unit: bool,
    /// The last marks of the replication offset.
    pub marks: LastMarks,
    /// What it has last said of `value-compression`.
    pub compression: Option<bool>,
}

impl<'r> CommandCutter<'r> {
    /// The commands begin where the window does. Damage ends the file if at most `corrupt_bytes_max` are lost by that.
    pub fn new(window: Window, routes: &'r Routes, corrupt_bytes_max: u64) -> CommandCutter<'r> {
        let units = Units { whole_bytes: window.offset, is_open: false };
        let reader = CommandReader::default();
        CommandCutter {
            window,
            routes,
            reader,
            units,
            at: 0,
            db: 0,
            whole_db: 0,
            corrupt_bytes_max,
            findings: Findings::default(),
        }
    }

    /// The next section, or `None` at the end. The window goes on in `buffer`. `visit` sees each command once, with its
    /// offset in the file.
    ///
    /// # Errors
    /// A line for the operator, also from `visit`.
    pub fn next_section(
        &mut self,
        buffer: Vec<u8>,
        mut visit: impl FnMut(u64, &Args<'_>) -> Result<(), String>,
    ) -> Result<Option<Section>, String> {
        let db = self.whole_db;
        loop {
            self.pass_window(&mut visit)?;
            let length = (self.units.whole_bytes - self.window.offset) as usize;
            if length > 0 {
                self.at -= length;
                return Ok(Some(self.window.cut(length, Content::Commands { db }, buffer)));
            }
            if self.window.is_at_end || self.findings.has_corrupt_tail || self.findings.has_torn_unit {
                return Ok(None);
            }
            self.window.fill(0)?;
        }
    }

    /// What has been found so far.
    pub fn findings(&self) -> &Findings {
        &self.findings
    }

    /// All sections have been taken.
    ///
    /// # Errors
    /// A line for the operator: an unfinished transaction has a command that cannot run. It may be a damaged EXEC.
    pub fn finish(self) -> Result<Findings, String> {
        let Window { file, offset, bytes, .. } = &self.window;
        section::route_commands(file, *offset, &bytes[..self.at], self.routes, |_, _, _| {})?;
        if self.units.is_open && self.at == bytes.len() {
            tracing::warn!("Revert incomplete MULTI/EXEC transaction in AOF file {}", file.name);
        }
        Ok(Findings { whole_bytes: (!bytes.is_empty()).then_some(*offset), ..self.findings })
    }

    /// Goes on to the end of the last whole command in the window.
    fn pass_window(&mut self, visit: &mut impl FnMut(u64, &Args<'_>) -> Result<(), String>) -> Result<(), String> {
        while !(self.findings.has_corrupt_tail || self.findings.has_torn_unit) {
            let data = &self.window.bytes[self.at..];
            let offset = self.window.offset + self.at as u64;
            match self.reader.next(data) {
                Ok(Step::Command { bytes }) => {
                    let args = self.reader.args(data);
                    let name = args.get(0).unwrap_or_default();
                    visit(offset, &args)?;
                    if name.eq_ignore_ascii_case(b"select")
                        && let Destination::Select(db) =
                            section::destination(&self.window.file, offset, &args, self.routes)?
                    {
                        self.db = db;
                    }
                    self.units.command(name, offset + bytes as u64);
                    if !self.units.is_open {
                        self.whole_db = self.db;
                    }
                    self.reader.pass();
                    self.at += bytes;
                }
                Ok(Step::Annotation { bytes }) if self.is_torn(&data[..bytes])? => self.findings.has_torn_unit = true,
                Ok(Step::Annotation { bytes }) => {
                    self.findings.marks.read(&data[..bytes]);
                    self.findings.compression = compression_in(&data[..bytes]).or(self.findings.compression);
                    self.findings.coverage.annotation(&data[..bytes]);
                    self.findings.imports.extend(import_fact(&data[..bytes]).map(str::to_owned));
                    self.units.annotation(offset + bytes as u64);
                    self.at += bytes;
                }
                Ok(Step::Incomplete) => return Ok(()),
                Err(_) if self.may_drop_tail() => self.findings.has_corrupt_tail = true,
                Err(damage) => return Err(report_damage(&self.window.file.name, offset, damage)),
            }
        }
        Ok(())
    }

    /// Whether the file must end before the unit of this annotation.
    fn is_torn(&self, annotation: &[u8]) -> Result<bool, String> {
        let found = self.window.file.torn_units.as_ref().zip(UnitMark::parse(annotation));
        found.map_or(Ok(false), |(torn_units, mark)| torn_units.excludes(mark))
    }

    fn may_drop_tail(&self) -> bool {
        let file = &self.window.file;
        file.may_be_cut && file.bytes.saturating_sub(self.units.whole_bytes) <= self.corrupt_bytes_max
    }
}

/// Logs the remedy, and returns the line for the operator. The damaged command begins at `offset`.
#[cold]
fn report_damage(name: &str, offset: u64, damage: Damage) -> String {
    tracing::error!(
        "Bad file format reading the append only file {name}: make a backup of your AOF file, then use \
         slotcore check-aof --fix <filename.manifest>"
    );
    let offset = offset + damage.at as u64;
    format!("Bad file format reading the append only file {name}, offset {offset}: {}", damage.reason)
}
