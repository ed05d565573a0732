//! The manifest of append-only files, in Redis 7's format: lines of `file <name> seq <number> type <b|i|h>`.
//!
//! Names with blanks or quotes are quoted as in redis.conf; lines that begin with `#` are for people, and one of them is ours,
//! the *seal*:
//!
//! ```text
//! # slotcore writers <count> crc64 <16 hexadecimal digits>
//! ```
//!
//! The last `count` incremental files belong to as many cores, in their order, so that they may be continued by as many (0: it is not
//! known which core wrote which file, so each may end in the middle of a command, and none is continued). The checksum is the one of
//! RDB files, over all bytes of the manifest but its own digits, so that no byte can change unnoticed. Redis skips the line, and leaves it
//! out when it writes the manifest anew: a manifest without it is taken as it is. A comment that has one of the seal's words and is no
//! seal is a seal that was damaged.
//!
//! While cores go on to new files, the line `# switching from <number>` follows. Any file may end in the middle of a command
//! then, and the files from that number on may name `predecessors`.
//!
//! With several writers, the history has an empty file, the *canary*. Redis, Valkey and earlier releases delete all history when
//! they start. So while the manifest names the canary, no other server has gone on with the files.
//!
//! While tails may hold writes, the seal is followed by the *stop line*: an empty line, and a comment that says how to remove it.
//! Redis and Valkey read no tails, and refuse a manifest with an empty line. Earlier releases read tails, and skip the line.
//!
//! What an editor adds when it saves the file does not count, nor for the checksum: another encoding, other line ends,
//! blanks at the end of a line, and empty lines.

use std::fmt;

use crate::base::text::{lines, to_utf8, with_lookalike};
use crate::base::words::{is_bare, quote_into, split_words};
use crate::persistence::rdb::Checksum;

/// Longest line with its end; Redis's limit.
const LINE_BYTES_MAX: usize = 1024;
/// What our own line consists of, beside a count and the digits.
const SEAL: &[u8] = b"# slotcore writers ";
const SEAL_CHECKSUM: &[u8] = b" crc64 ";
const SEAL_DIGITS: usize = 16;
/// No other comment has one of these.
const SEAL_WORDS: [&[u8]; 2] = [b"slotcore", b"crc64"];
const SEAL_BROKEN: &str = "The checksum of slotcore's own line does not match the manifest, which was damaged or edited. \
                           If its other lines are as they should be, remove this line, or run 'slotcore check-aof --fix' on it";
const SWITCHING: &str = "# switching from ";
/// The comments below the stop line. They must not have one of [`SEAL_WORDS`], or earlier releases would refuse them.
const STOP_REASON: &str =
    "# Redis and Valkey must stop at the empty line above: they would miss the writes in the .tail files.\n";
const STOP_REMEDY: &str =
    "# To remove the line, stop the node normally, or run Slotcore's 'check-aof --fix' on this manifest.\n";
/// The canary's name is `appendfilename` and this.
const CANARY: &str = ".canary";
const NO_LINE_END: &str =
    "The last line has no line end, so the manifest may be cut off. If it is whole, add the line end";

/// One file of the folder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileEntry {
    /// A name without a folder.
    pub name: Vec<u8>,
    /// From 1; incremental files are read in its order.
    pub sequence: u64,
}

/// The files of a folder.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Manifest {
    pub base: Option<FileEntry>,
    pub increments: Vec<FileEntry>,
    /// Files that are no longer needed and wait to be deleted.
    pub history: Vec<FileEntry>,
    /// It is not in `history`, although its line says so.
    pub canary: Option<FileEntry>,
    /// How many of the last incremental files are one for each core; 0 when that is not known. None when there is no seal: a stock server has
    /// one writer.
    pub writers: Option<usize>,
    /// The incremental files from this number on may have been written to before the earlier ones were durable.
    pub switching_from: Option<u64>,
    /// Redis and Valkey refuse the manifest, because tails may hold writes.
    pub has_stop_line: bool,
}

/// Why a manifest is refused, in Redis's words.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ManifestError {
    /// From 1; 0 when no line is to blame.
    pub line_number: usize,
    pub line: Vec<u8>,
    pub reason: &'static str,
}

impl fmt::Display for ManifestError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.line_number == 0 {
            return f.write_str(self.reason);
        }
        let line = String::from_utf8_lossy(&self.line);
        write!(f, "line {} '{}': {}", self.line_number, line.escape_debug(), with_lookalike(self.reason, &self.line))
    }
}

impl Manifest {
    /// Reads a whole manifest.
    ///
    /// # Errors
    /// The first line that is not as Redis writes it, or the seal that does not match.
    pub fn parse(text: &[u8]) -> Result<Manifest, ManifestError> {
        let lines = Line::all(text)?;
        let mut manifest = Manifest::of_lines(&lines)?;
        for (at, seal) in lines.iter().enumerate().filter(|(_, line)| line.is_seal()) {
            let writers = check_seal(&lines, at).ok_or_else(|| seal.error(SEAL_BROKEN))?;
            manifest.writers = Some(if writers > manifest.increments.len() { 0 } else { writers });
        }
        Ok(manifest)
    }

    /// As `parse`, whatever the seal says. It is not known which cores the files belong to.
    ///
    /// # Errors
    /// The first line that is not as Redis writes it.
    pub fn parse_unsealed(text: &[u8]) -> Result<Manifest, ManifestError> {
        Ok(Manifest { writers: Some(0), ..Manifest::of_lines(&Line::all(text)?)? })
    }

    fn of_lines(lines: &[Line]) -> Result<Manifest, ManifestError> {
        let switching = lines.iter().find_map(|line| line.bytes.trim_ascii_end().strip_prefix(SWITCHING.as_bytes()));
        let switching_from = switching.and_then(parse_sequence);
        let has_stop_line = lines.iter().any(|line| line.follows_empty_line && line.bytes == STOP_REASON.as_bytes());
        let mut manifest = Manifest { switching_from, has_stop_line, ..Manifest::default() };
        for line in lines.iter().filter(|line| !line.bytes.starts_with(b"#")) {
            manifest.take_line(&line.bytes).map_err(|reason| line.error(reason))?;
        }
        Ok(manifest)
    }

    fn take_line(&mut self, line: &[u8]) -> Result<(), &'static str> {
        const MALFORMED: &str = "Invalid AOF manifest file format";
        if line.len() > LINE_BYTES_MAX {
            return Err("The AOF manifest file contains too long line");
        }
        let words = split_words(line).filter(|words| words.len() >= 6 && words.len() % 2 == 0).ok_or(MALFORMED)?;
        let (mut name, mut sequence, mut kind) = (None, None, None);
        for [key, value] in words.as_chunks().0 {
            match key.as_slice() {
                b"file" => {
                    if value.iter().any(|byte| matches!(byte, b'/' | b'\\')) {
                        return Err("File can't be a path, just a filename");
                    }
                    name = Some(value.clone());
                }
                b"seq" => sequence = parse_sequence(value),
                b"type" => kind = Some(value.clone()),
                // Of a later version.
                _ => {}
            }
        }
        let name = name.filter(|name| is_file_name(name)).ok_or(MALFORMED)?;
        let entry = FileEntry { name, sequence: sequence.ok_or(MALFORMED)? };
        self.add(entry, &kind.ok_or(MALFORMED)?)
    }

    fn add(&mut self, entry: FileEntry, kind: &[u8]) -> Result<(), &'static str> {
        match kind {
            b"b" if self.base.is_some() => return Err("Found duplicate base file information"),
            b"b" => self.base = Some(entry),
            b"h" if entry.name.ends_with(CANARY.as_bytes()) => self.canary = Some(entry),
            b"h" => self.history.push(entry),
            b"i" if self.increments.last().is_some_and(|last| entry.sequence <= last.sequence) => {
                return Err("Found a non-monotonic sequence number");
            }
            b"i" => self.increments.push(entry),
            _ => return Err("Unknown AOF file type"),
        }
        Ok(())
    }

    /// The manifest's text, to be read by this node and, unless it has the stop line, by Redis.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut head = SEAL.to_vec();
        head.extend_from_slice(self.writers.unwrap_or(0).to_string().as_bytes());
        head.extend_from_slice(SEAL_CHECKSUM);
        let mut out = vec![b'\n'];
        if self.has_stop_line {
            out.extend_from_slice([STOP_REASON, STOP_REMEDY].concat().as_bytes());
        }
        if let Some(sequence) = self.switching_from {
            out.extend_from_slice(format!("{SWITCHING}{sequence}\n").as_bytes());
        }
        // Redis's order.
        let base = self.base.iter().map(|entry| (entry, 'b'));
        let history = self.history.iter().chain(&self.canary).map(|entry| (entry, 'h'));
        let increments = self.increments.iter().map(|entry| (entry, 'i'));
        for (entry, kind) in base.chain(history).chain(increments) {
            out.extend_from_slice(b"file ");
            match is_bare(&entry.name) && entry.name.is_ascii() {
                true => out.extend_from_slice(&entry.name),
                false => quote_into(&entry.name, &mut out),
            }
            out.extend_from_slice(format!(" seq {} type {kind}\n", entry.sequence).as_bytes());
        }
        let digits = seal_digits(&head, &out);
        head.extend_from_slice(digits.as_bytes());
        // The checksum covers no empty line.
        head.extend(self.has_stop_line.then_some(b'\n'));
        head.append(&mut out);
        head
    }

    /// The canary that this manifest must have, if any. `file_name` is `appendfilename`.
    pub fn due_canary(&self, file_name: &str) -> Option<FileEntry> {
        (self.writers > Some(1)).then(|| FileEntry { name: format!("{file_name}{CANARY}").into_bytes(), sequence: 1 })
    }

    /// The greatest numbers of a base and of an incremental file, needed or not.
    pub fn last_numbers(&self) -> (u64, u64) {
        let is_increment = |entry: &&FileEntry| memchr::memmem::find(&entry.name, b".incr.").is_some();
        let (increments, bases): (Vec<&FileEntry>, Vec<&FileEntry>) = self.history.iter().partition(is_increment);
        let last = |entries: Vec<&FileEntry>| entries.iter().map(|entry| entry.sequence).max().unwrap_or(0);
        let (base, increment) = (self.base.as_ref(), self.increments.last());
        let number = |entry: Option<&FileEntry>| entry.map_or(0, |entry| entry.sequence);
        (last(bases).max(number(base)), last(increments).max(number(increment)))
    }

    /// Whether the incremental file at this place may end in the middle of a command, because a core wrote to it when the node died, or
    /// nothing was written to those that the core went on to. `is_empty` says that of a place.
    pub fn may_be_torn(&self, at: usize, is_empty: impl Fn(usize) -> bool) -> bool {
        match self.writers.unwrap_or(1) {
            _ if self.switching_from.is_some() => true,
            0 => true,
            writers => (at + writers..self.increments.len()).step_by(writers).all(is_empty),
        }
    }

    /// The incremental files that `writers` cores may go on with, in the order of the cores. A stock server has one writer.
    pub fn continuable(&self, writers: usize) -> Option<&[FileEntry]> {
        let first = self.increments.len().checked_sub(writers)?;
        if self.writers.unwrap_or(1) != writers { None } else { self.increments.get(first..) }
    }
}

/// A line of a manifest that is not empty.
struct Line {
    /// From 1.
    number: usize,
    /// As a node writes it: in UTF-8, without blanks at the end, and with LF.
    bytes: Vec<u8>,
    follows_empty_line: bool,
}

impl Line {
    /// The lines of a manifest. There is at least one.
    fn all(text: &[u8]) -> Result<Vec<Line>, ManifestError> {
        let text = to_utf8(text).map_err(|reason| error_at(0, b"", reason))?;
        let mut all: Vec<Line> = Vec::new();
        let mut numbered = lines(&text).zip(1..).peekable();
        while let Some((bytes, number)) = numbered.next() {
            let Some(last) = bytes.iter().rposition(|byte| !matches!(byte, b' ' | b'\t')) else { continue };
            if numbered.peek().is_none() {
                return Err(error_at(number, bytes, NO_LINE_END));
            }
            let follows_empty_line = all.last().map_or(0, |line| line.number) + 1 < number;
            all.push(Line { number, bytes: [&bytes[..=last], b"\n"].concat(), follows_empty_line });
        }
        if all.is_empty() { Err(error_at(0, b"", "Found an empty AOF manifest")) } else { Ok(all) }
    }

    /// Whether this is a seal, or what is left of one.
    fn is_seal(&self) -> bool {
        self.bytes.starts_with(b"#") && SEAL_WORDS.iter().any(|word| memchr::memmem::find(&self.bytes, word).is_some())
    }

    fn error(&self, reason: &'static str) -> ManifestError {
        error_at(self.number, &self.bytes, reason)
    }
}

/// What the seal in `lines[at]` says of writers, if it is whole and matches the manifest.
fn check_seal(lines: &[Line], at: usize) -> Option<usize> {
    let seal = lines[at].bytes.strip_suffix(b"\n")?;
    let (start, digits) = seal.split_at_checked(seal.len().checked_sub(SEAL_DIGITS)?)?;
    let count = match start.strip_prefix(SEAL)?.strip_suffix(SEAL_CHECKSUM)? {
        b"0" => 0,
        count => usize::try_from(parse_sequence(count)?).ok()?,
    };
    let joined = |lines: &[Line]| lines.iter().flat_map(|line| &line.bytes).copied().collect::<Vec<u8>>();
    let head = [&joined(&lines[..at]), start].concat();
    let tail = [&b"\n"[..], &joined(&lines[at + 1..])].concat();
    (digits == seal_digits(&head, &tail).as_bytes()).then_some(count)
}

/// The digits that stand between these bytes.
fn seal_digits(head: &[u8], tail: &[u8]) -> String {
    let mut checksum = Checksum::new();
    checksum.update(head);
    checksum.update(tail);
    format!("{:016x}", checksum.value())
}

fn error_at(line_number: usize, line: &[u8], reason: &'static str) -> ManifestError {
    ManifestError { line_number, line: line.trim_ascii().to_vec(), reason }
}

/// A number from 1 on that leaves room for many more.
fn parse_sequence(text: &[u8]) -> Option<u64> {
    let text = std::str::from_utf8(text).ok()?;
    if !text.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    text.parse::<u64>().ok().filter(|sequence| (1..=u64::MAX / 4).contains(sequence))
}

/// Whether the bytes name a file in a folder.
fn is_file_name(name: &[u8]) -> bool {
    !matches!(name, b"" | b"." | b"..") && !name.contains(&0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn reason(text: &str) -> String {
        Manifest::parse(text.as_bytes()).unwrap_err().to_string()
    }

    fn entry(name: &str, sequence: u64) -> FileEntry {
        FileEntry { name: name.into(), sequence }
    }

    #[test]
    fn what_redis_writes_is_read() {
        let text = "file appendonly.aof.2.base.rdb seq 2 type b\nfile old seq 1 type h\n# a note\n\
                    file appendonly.aof.3.incr.aof seq 3 type i\nfile \"a b\\x41\" seq 5 type i more x\n";
        let manifest = Manifest::parse(text.as_bytes()).unwrap();
        assert_eq!(manifest.base, Some(entry("appendonly.aof.2.base.rdb", 2)));
        assert_eq!(manifest.history, [entry("old", 1)]);
        assert_eq!(manifest.increments, [entry("appendonly.aof.3.incr.aof", 3), entry("a bA", 5)]);
        assert_eq!((manifest.last_numbers(), manifest.writers), ((2, 5), None));
    }

    #[test]
    fn what_is_written_is_text_that_redis_reads() {
        let manifest = Manifest {
            base: Some(entry("a.1.base.rdb", 1)),
            increments: vec![entry("a.1.incr.aof", 1), entry("with blank", 2)],
            history: vec![entry("h", 1)],
            canary: None,
            writers: Some(2),
            switching_from: Some(2),
            has_stop_line: false,
        };
        let text = manifest.to_bytes();
        let expected = "# slotcore writers 2 crc64 DIGITS\n# switching from 2\n\
                        file a.1.base.rdb seq 1 type b\nfile h seq 1 type h\n\
                        file a.1.incr.aof seq 1 type i\nfile \"with blank\" seq 2 type i\n";
        let digits = text["# slotcore writers 2 crc64 ".len()..][..SEAL_DIGITS].to_vec();
        let expected = expected.replace("DIGITS", &String::from_utf8(digits).unwrap());
        assert_eq!(String::from_utf8(text.clone()).unwrap(), expected);
        assert_eq!(Manifest::parse(&text).unwrap(), manifest);
    }

    #[test]
    fn a_damaged_manifest_is_refused_with_its_line_and_redis_s_reason() {
        for (text, expected) in [
            ("", "Found an empty AOF manifest"),
            ("\n", "Found an empty AOF manifest"),
            ("file a seq 1\n", "line 1 'file a seq 1': Invalid AOF manifest file format"),
            ("file a seq 0 type i\n", "line 1 'file a seq 0 type i': Invalid AOF manifest file format"),
            ("file a/b seq 1 type i\n", "line 1 'file a/b seq 1 type i': File can't be a path, just a filename"),
            ("file .. seq 1 type i\n", "line 1 'file .. seq 1 type i': Invalid AOF manifest file format"),
            ("file a seq 1 type x\n", "line 1 'file a seq 1 type x': Unknown AOF file type"),
            ("file a seq 1 type incr\n", "line 1 'file a seq 1 type incr': Unknown AOF file type"),
            ("File a seq 1 type i\n", "line 1 'File a seq 1 type i': Invalid AOF manifest file format"),
            (
                "file a seq 1 type b\nfile b seq 2 type b\n",
                "line 2 'file b seq 2 type b': Found duplicate base file information",
            ),
            (
                "file a seq 2 type i\nfile b seq 2 type i\n",
                "line 2 'file b seq 2 type i': Found a non-monotonic sequence number",
            ),
        ] {
            assert_eq!(reason(text), expected, "{text:?}");
        }
        assert_eq!(reason("\nfile a seq 1 type i"), format!("line 2 'file a seq 1 type i': {NO_LINE_END}"));
        assert!(reason("file\u{a0}a seq 1 type i\n").contains("invisible character U+00A0"));
        let long = format!("file {} seq 1 type i\n", "a".repeat(LINE_BYTES_MAX));
        assert!(reason(&long).ends_with("too long line"));
    }

    #[test]
    fn only_as_many_cores_as_wrote_the_last_files_go_on_with_them() {
        let increments = vec![entry("a", 1), entry("b", 2), entry("c", 3)];
        let written = Manifest { increments, writers: Some(2), ..Manifest::default() };
        let manifest = Manifest::parse(&written.to_bytes()).unwrap();
        assert_eq!(manifest.continuable(2), Some(&[entry("b", 2), entry("c", 3)][..]));
        assert_eq!(manifest.continuable(3), None);
        let fewer = Manifest { increments: vec![entry("a", 1)], ..written };
        let fewer = Manifest::parse(&fewer.to_bytes()).unwrap();
        assert_eq!((fewer.writers, fewer.continuable(2), fewer.continuable(1)), (Some(0), None, None));
    }

    #[test]
    fn a_file_may_be_torn_when_its_core_has_written_nothing_behind_it() {
        let may_be_torn = |writers: Option<usize>, sizes: &[u64], at: usize| {
            let increments = (1..=sizes.len() as u64).map(|number| entry("a", number)).collect();
            let manifest = Manifest { increments, writers, ..Manifest::default() };
            manifest.may_be_torn(at, |at| sizes[at] == 0)
        };
        assert!(may_be_torn(None, &[5], 0) && may_be_torn(None, &[5, 0, 0], 0) && may_be_torn(None, &[5, 5], 1));
        assert!(!may_be_torn(None, &[5, 5], 0) && !may_be_torn(None, &[5, 0, 5], 0));
        assert!(may_be_torn(Some(2), &[5, 5, 0, 5], 0) && may_be_torn(Some(2), &[5, 5, 0, 5], 2));
        assert!(!may_be_torn(Some(2), &[5, 5, 0, 5], 1));
        // Files of a version that did not say which core wrote which.
        assert!((0..3).all(|at| may_be_torn(Some(0), &[5, 5, 5], at)));
    }

    #[test]
    fn the_last_numbers_are_those_of_any_file() {
        let numbers = |text: &str| Manifest::parse(text.as_bytes()).unwrap().last_numbers();
        assert_eq!(Manifest::default().last_numbers(), (0, 0));
        let text = "file a.4.base.rdb seq 4 type b\nfile a.3.base.rdb seq 3 type h\nfile a.7.incr.aof seq 7 type h\n";
        assert_eq!(numbers(text), (4, 7));
        assert_eq!(numbers(&format!("{text}file a.9.incr.aof seq 9 type i\n")), (4, 9));
    }

    fn of_two_cores() -> Vec<u8> {
        let manifest = Manifest {
            base: Some(entry("appendonly.aof.2.base.rdb", 2)),
            increments: vec![entry("appendonly.aof.3.incr.aof", 3), entry("appendonly.aof.4.incr.aof", 4)],
            history: vec![entry("appendonly.aof.1.base.rdb", 1)],
            canary: None,
            writers: Some(2),
            switching_from: Some(4),
            has_stop_line: false,
        };
        manifest.to_bytes()
    }

    #[test]
    fn no_byte_of_a_sealed_manifest_can_be_another() {
        let text = of_two_cores();
        for at in 0..text.len() {
            for flip in 1..=255 {
                let mut damaged = text.clone();
                damaged[at] ^= flip;
                if (text[at], damaged[at]) == (b'\n', b'\r') {
                    assert_eq!(Manifest::parse(&damaged), Manifest::parse(&text), "another line end at {at}");
                    continue;
                }
                assert!(Manifest::parse(&damaged).is_err(), "byte {at} ^ {flip}: {}", damaged.escape_ascii());
            }
            let cut = Manifest::parse(&text[..at]);
            assert!(cut.is_err(), "cut at {at}");
        }
        assert!(Manifest::parse(&[&text[..], b"# a note\n"].concat()).is_err());
    }

    #[test]
    fn a_manifest_that_an_editor_has_saved_keeps_its_seal() {
        let text = String::from_utf8(of_two_cores()).unwrap();
        for line_end in ["\r\n", "\r", " \t\n", "\n\n \n"] {
            let saved = format!("\u{feff}{}", text.replace('\n', line_end));
            for form in [saved.encode_utf16().flat_map(u16::to_le_bytes).collect(), saved.into_bytes()] {
                assert_eq!(Manifest::parse(&form), Manifest::parse(text.as_bytes()), "{line_end:?}");
            }
        }
    }

    #[test]
    fn the_stop_line_is_an_empty_line_that_the_seal_does_not_cover() {
        let plain = Manifest::parse(&of_two_cores()).unwrap();
        let stopping = Manifest { has_stop_line: true, ..plain.clone() };
        let text = String::from_utf8(stopping.to_bytes()).unwrap();
        assert_eq!(text.lines().nth(1), Some(""));
        assert_eq!(Manifest::parse(text.as_bytes()), Ok(stopping));
        // The comments alone stop nobody.
        assert_eq!(Manifest::parse(text.replace("\n\n", "\n").as_bytes()), Ok(plain));
    }

    #[test]
    fn a_seal_that_does_not_match_says_how_to_go_on() {
        let text = String::from_utf8(of_two_cores()).unwrap();
        let edited = text.replace("file appendonly.aof.3.incr.aof seq 3 type i\n", "");
        let said = reason(&edited);
        assert!(said.starts_with("line 1 '# slotcore writers 2 crc64 ") && said.ends_with(SEAL_BROKEN), "{said}");
        // Without it, or for `check-aof --fix`, the rest counts.
        let (_, rest) = edited.split_once('\n').unwrap();
        let manifest = Manifest::parse(rest.as_bytes()).unwrap();
        assert_eq!((manifest.increments.len(), manifest.writers), (1, None));
        assert_eq!(Manifest::parse_unsealed(edited.as_bytes()), Ok(Manifest { writers: Some(0), ..manifest }));
        // What is left of a seal is no comment.
        for line in ["# slotcore writers 2", "# writers 2 crc64 0123456789abcdef", "#slotcore", "# crc64"] {
            assert_eq!(reason(&format!("{rest}{line}\n")), format!("line 5 '{line}': {SEAL_BROKEN}"));
        }
    }

    /// As it is read back: it has a seal then.
    fn sealed(manifest: Manifest) -> Manifest {
        Manifest { writers: Some(manifest.writers.unwrap_or(0)), ..manifest }
    }

    proptest! {
        #[test]
        fn nothing_makes_the_reader_panic_and_what_it_accepts_it_writes_back(
            text in proptest::collection::vec(any::<u8>(), 0..200)
        ) {
            if let Ok(manifest) = Manifest::parse(&text) {
                prop_assert!(manifest == Manifest::default() || Manifest::parse(&manifest.to_bytes()) == Ok(sealed(manifest)));
            }
        }

        #[test]
        fn any_names_are_read_back(names in proptest::collection::vec("[^/\\\\\0]{1,40}", 0..5)) {
            let named = names.iter().filter(|name| !matches!(name.as_str(), "." | ".."));
            let increments: Vec<FileEntry> = named.zip(1..).map(|(name, sequence)| entry(name, sequence)).collect();
            let manifest = Manifest { increments, base: Some(entry("base", 7)), ..Manifest::default() };
            prop_assert_eq!(Manifest::parse(&manifest.to_bytes()), Ok(sealed(manifest)));
        }
    }
}
