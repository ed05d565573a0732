//! Finds the commands in the log. It skips their arguments, so a large value costs no more than a small one.

use std::ops::Range;

use crate::keyspace::modules::ModuleKind;
use crate::persistence::rdb::payload;
use crate::replication::log::{Log, Piece};

/// No name, option or count has more bytes.
const WORD_BYTES_MAX: usize = 20;

/// Reads the log from a place on.
pub struct Reader<'a> {
    log: &'a Log,
    place: u64,
    /// The piece that was read last, and the place at which it begins.
    piece: (u64, Piece<'a>),
    words: Vec<Range<u64>>,
}

/// A command in the log.
pub struct Command<'a> {
    log: &'a Log,
    /// The reader's last piece, which has most commands as a whole, and the place at which it begins.
    piece: (u64, &'a [u8]),
    words: &'a [Range<u64>],
    /// The place behind it.
    pub end: u64,
}

/// A short word in upper case. It is empty for a long or missing one.
#[derive(Default)]
pub struct Word {
    bytes: [u8; WORD_BYTES_MAX],
    length: usize,
}

impl<'a> Reader<'a> {
    pub fn new(log: &'a Log, place: u64) -> Reader<'a> {
        Reader { log, place, piece: (place, Piece::Borrowed(&[])), words: Vec::new() }
    }

    /// Returns the next command, unless the log ends before it does. Lines that are no RESP array count as a command
    /// without words.
    pub fn next_command(&mut self) -> Option<Command<'_>> {
        self.words.clear();
        for _ in 0..self.header(b'*')?.unwrap_or(0) {
            let Some(length) = self.header(b'$')? else {
                self.words.clear();
                break;
            };
            let end = self.place.checked_add(length)?;
            self.words.push(self.place..end);
            self.place = end.checked_add(2).filter(|place| *place <= self.log.end())?;
        }
        Some(Command { log: self.log, piece: (self.piece.0, &self.piece.1), words: &self.words, end: self.place })
    }

    /// Reads a line. The inner value is its number, if it has one after `sign`.
    fn header(&mut self, sign: u8) -> Option<Option<u64>> {
        let mut byte = self.byte()?;
        let mut number = (byte == sign).then_some(0_u64);
        while byte != b'\n' {
            byte = self.byte()?;
            number = match byte {
                b'0'..=b'9' => number.and_then(|number| number.checked_mul(10)?.checked_add(u64::from(byte - b'0'))),
                b'\r' | b'\n' => number,
                _ => None,
            };
        }
        Some(number)
    }

    fn byte(&mut self) -> Option<u8> {
        if self.place - self.piece.0 >= self.piece.1.len() as u64 {
            self.piece = (self.place, self.log.piece_at(self.place, usize::MAX)?);
        }
        let byte = self.piece.1[(self.place - self.piece.0) as usize];
        self.place += 1;
        Some(byte)
    }
}

impl Command<'_> {
    /// The word at this index. The name has the index 0.
    pub fn word(&self, index: usize) -> Word {
        let mut word = Word::default();
        if let Some(range) = self.words.get(index).filter(|range| range.end - range.start <= WORD_BYTES_MAX as u64) {
            word.length = (range.end - range.start) as usize;
            self.copy(range.start, &mut word.bytes[..word.length]);
            word.bytes.make_ascii_uppercase();
        }
        word
    }

    /// The words from this index on.
    pub fn words_from(&self, index: usize) -> impl Iterator<Item = Word> {
        (index..self.words.len()).map(|index| self.word(index))
    }

    /// The RDB version of the DUMP payload at this index: two bytes before a checksum of eight.
    pub fn payload_version(&self, index: usize) -> u16 {
        let mut version = [0; 2];
        if let Some(range) = self.words.get(index).filter(|range| range.end - range.start >= 10) {
            self.copy(range.end - 10, &mut version);
        }
        u16::from_le_bytes(version)
    }

    /// The module type of the DUMP payload at this index.
    pub fn payload_module(&self, index: usize) -> Option<ModuleKind> {
        let mut head = [0; payload::HEAD_BYTES];
        self.copy(self.words.get(index).filter(|range| range.end - range.start >= head.len() as u64)?.start, &mut head);
        payload::module_kind(&head)
    }

    fn copy(&self, place: u64, into: &mut [u8]) {
        let rest = place.checked_sub(self.piece.0).and_then(|first| self.piece.1.get(first as usize..));
        if let Some(bytes) = rest.and_then(|rest| rest.get(..into.len())) {
            return into.copy_from_slice(bytes);
        }
        let mut copied = 0;
        while copied < into.len()
            && let Some(piece) = self.log.piece_at(place + copied as u64, into.len() - copied)
        {
            into[copied..copied + piece.len()].copy_from_slice(&piece);
            copied += piece.len();
        }
    }
}

impl Word {
    pub fn bytes(&self) -> &[u8] {
        &self.bytes[..self.length]
    }

    pub fn is_one_of(&self, names: &[&str]) -> bool {
        names.iter().any(|name| name.as_bytes() == self.bytes())
    }
}
