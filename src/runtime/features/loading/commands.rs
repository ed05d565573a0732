//! Cuts a file of commands into sections. A section has only whole atomic records: the `Scanner` says where they end.

use super::section::{self, Content, Section};
use super::window::Window;
use crate::engine::replay::{Destination, Routes};
use crate::resp::Args;
use crate::runtime::features::aof::contents::{Item, Scanner};
use crate::runtime::features::aof::start::{Findings, ScanRules};

/// What the log calls a file of commands.
pub const FILE_KIND: &str = "append log";

/// Where the cutting of a file stands.
pub struct CommandCutter<'r> {
    window: Window,
    routes: &'r Routes,
    rules: &'r ScanRules,
    scanner: Scanner<'r>,
    /// The database of the next command, and the one behind the last whole atomic record.
    db: u16,
    whole_db: u16,
    findings: Findings,
}

impl<'r> CommandCutter<'r> {
    /// The commands begin where the window does.
    pub fn new(window: Window, routes: &'r Routes, rules: &'r ScanRules) -> CommandCutter<'r> {
        let scanner = rules.scanner(window.file.inspected(), window.offset);
        CommandCutter { window, routes, rules, scanner, db: 0, whole_db: 0, findings: Findings::default() }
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
            let length = (self.scanner.usable_bytes() - self.window.offset) as usize;
            if length > 0 {
                return Ok(Some(self.window.cut(length, Content::Commands { db }, buffer)));
            }
            if self.window.is_at_end || self.scanner.stop().is_some() {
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
    pub fn finish(mut self) -> Result<Findings, String> {
        let Window { file, offset, bytes, .. } = &self.window;
        let scanned = &bytes[..(self.scanner.offset() - offset) as usize];
        section::route_commands(file, *offset, scanned, self.routes, |_, _, _| {})?;
        if self.scanner.is_in_transaction() && scanned.len() == bytes.len() {
            tracing::warn!("Revert incomplete MULTI/EXEC transaction in AOF file {}", file.name);
        }
        self.findings.end = self.scanner.end(offset + bytes.len() as u64);
        Ok(self.findings)
    }

    /// Goes on to the end of the last whole command in the window.
    fn pass_window(&mut self, visit: &mut impl FnMut(u64, &Args<'_>) -> Result<(), String>) -> Result<(), String> {
        let Window { file, bytes, offset: window_offset, .. } = &self.window;
        loop {
            let offset = self.scanner.offset();
            match self.scanner.next(bytes, *window_offset)? {
                Some(Item::Command(args)) => {
                    visit(offset, &args)?;
                    if args.get(0).unwrap_or_default().eq_ignore_ascii_case(b"select")
                        && let Destination::Select(db) = section::destination(file, offset, &args, self.routes)?
                    {
                        self.db = db;
                    }
                    if !self.scanner.is_in_transaction() {
                        self.whole_db = self.db;
                    }
                }
                Some(Item::Annotation(annotation)) => self.findings.note(annotation),
                None => {
                    return self.scanner.stop().map_or(Ok(()), |end| self.rules.check_damage(file.inspected(), end));
                }
            }
        }
    }
}
