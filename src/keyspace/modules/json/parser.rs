//! From text to a document, without recursion, and in slices if need be. The errors have Redis's words and positions.
//!
//! Values are written packed. An array or an object that outgrows that form goes on in a `Builder`.

use std::fmt;

use super::container::Builder;
use super::number::parse_float;
use super::packed::{self, HEADER_BYTES};
use super::strings::{EscapeError, control_character, push_escaped, read_unicode_escape};
use super::{Document, Form, PACKED_BYTES_MAX};
use crate::keyspace::modules::Damage;

const END_IN_VALUE: &str = "EOF while parsing a value";
const END_IN_STRING: &str = "EOF while parsing a string";
const INVALID_ESCAPE: &str = "invalid escape";
const INVALID_NUMBER: &str = "invalid number";

/// Where a text comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Strictness {
    Client,
    /// From a file or a primary. Other servers accept deeper values, strings that are no UTF-8, and text behind the value.
    Stored,
}

impl Strictness {
    /// How many arrays and objects may enclose each other. For clients, it is what Redis can load.
    pub fn depth_max(self) -> usize {
        if self == Strictness::Client { 127 } else { 256 }
    }
}

/// Why a text is no JSON.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ParseError {
    pub reason: &'static str,
    /// From 1.
    pub line: usize,
    /// The bytes of the line up to and including the wrong one.
    pub column: usize,
}

impl ParseError {
    /// The error after `read` has been read.
    pub fn after(read: &[u8], reason: &'static str) -> ParseError {
        let column = read.len() - memchr::memrchr(b'\n', read).map_or(0, |at| at + 1);
        ParseError { reason, line: 1 + memchr::memchr_iter(b'\n', read).count(), column }
    }
}

impl fmt::Display for ParseError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} at line {} column {}", self.reason, self.line, self.column)
    }
}

#[derive(Clone, Debug)]
pub struct Parsed {
    pub document: Document,
    /// How many arrays and objects enclose each other in it: 0 for a scalar.
    pub depth: usize,
}

/// # Errors
/// The text is no JSON, or is nested too deeply.
pub fn parse(text: &[u8], strictness: Strictness) -> Result<Parsed, ParseError> {
    let mut parser = Parser::new(text.len(), strictness);
    match parser.run(text, usize::MAX) {
        Ok(document) => Ok(Parsed { document: document.expect("there is no limit"), depth: parser.depth }),
        Err(reason) => Err(ParseError::after(&text[..parser.at.min(text.len())], reason)),
    }
}

/// An array or an object that is open.
#[derive(Debug)]
struct Frame {
    is_object: bool,
    /// Where in the output its header and its current entry begin.
    start: usize,
    entry_start: usize,
    count: usize,
    /// Has the earlier entries, once they are too large to be packed.
    builder: Option<Box<Builder>>,
}

#[derive(Debug)]
pub(super) struct Parser {
    strictness: Strictness,
    /// How much of the text has been read. After an error, that includes the wrong byte.
    pub at: usize,
    out: Vec<u8>,
    frames: Vec<Frame>,
    /// The hashes of the packed members' names in all open objects, to find a name that comes twice.
    name_hashes: Vec<u32>,
    depth: usize,
}

impl Parser {
    pub fn new(text_bytes: usize, strictness: Strictness) -> Parser {
        let out = Vec::with_capacity(text_bytes.min(PACKED_BYTES_MAX) + HEADER_BYTES);
        Parser { strictness, at: 0, out, frames: Vec::new(), name_hashes: Vec::new(), depth: 0 }
    }

    /// Reads values until the text ends, or one begins at or behind `until`.
    pub fn run(&mut self, text: &[u8], until: usize) -> Result<Option<Document>, Damage> {
        while self.at < until {
            // A value is at the end of the output, unless it is large.
            let (start, mut large) = (self.out.len(), None);
            match self.next_token(text).ok_or(END_IN_VALUE)? {
                b'"' => {
                    self.string(text)?;
                    if self.out.len() - start > PACKED_BYTES_MAX {
                        large = Some(Document::from(packed::decode(&self.out[start..])));
                        self.out.truncate(start);
                    }
                }
                b'-' | b'0'..=b'9' => self.number(text)?,
                b'n' => self.literal(text, b"ull", packed::NULL)?,
                b't' => self.literal(text, b"rue", packed::TRUE)?,
                b'f' => self.literal(text, b"alse", packed::FALSE)?,
                bracket @ (b'[' | b'{') if self.open(text, bracket == b'{')? => continue,
                b'[' | b'{' => {}
                _ => return Err("expected value"),
            }
            while !self.frames.is_empty() {
                self.end_entry(large.take());
                if self.begin_next_entry(text)? {
                    break;
                }
                large = self.close();
            }
            if self.frames.is_empty() {
                if self.strictness == Strictness::Client && self.next_token(text).is_some() {
                    return Err("trailing characters");
                }
                return Ok(Some(large.unwrap_or_else(|| Document(Form::Packed(self.out[..].into())))));
            }
        }
        Ok(None)
    }

    /// Reads the next byte that is no white space.
    #[inline]
    fn next_token(&mut self, text: &[u8]) -> Option<u8> {
        loop {
            let byte = *text.get(self.at)?;
            self.at += 1;
            if !matches!(byte, b' ' | b'\n' | b'\r' | b'\t') {
                return Some(byte);
            }
        }
    }

    /// Begins an array or an object. Returns false if it is empty, and so complete.
    fn open(&mut self, text: &[u8], is_object: bool) -> Result<bool, Damage> {
        if self.frames.len() == self.strictness.depth_max() {
            return Err("recursion limit exceeded");
        }
        self.depth = self.depth.max(self.frames.len() + 1);
        let start = self.out.len();
        self.out.extend_from_slice(&packed::container_header(is_object, 0, 0));
        let token = self.next_token(text).ok_or(end_in(is_object))?;
        if token == closing_bracket(is_object) {
            return Ok(false);
        }
        self.frames.push(Frame { is_object, start, entry_start: self.out.len(), count: 0, builder: None });
        self.begin_entry(text, is_object, token).map(|()| true)
    }

    /// Reads up to the value of an entry whose first token has been read.
    #[inline]
    fn begin_entry(&mut self, text: &[u8], is_object: bool, token: u8) -> Result<(), Damage> {
        if !is_object {
            self.at -= 1;
            return Ok(());
        }
        if token != b'"' {
            return Err("key must be a string");
        }
        self.string(text)?;
        if self.next_token(text).ok_or(end_in(true))? == b':' { Ok(()) } else { Err("expected `:`") }
    }

    /// Reads what follows an entry. Returns false if that is the closing bracket.
    #[inline]
    fn begin_next_entry(&mut self, text: &[u8]) -> Result<bool, Damage> {
        let is_object = self.frames.last().is_some_and(|frame| frame.is_object);
        match self.next_token(text).ok_or(end_in(is_object))? {
            b',' => match self.next_token(text).ok_or(END_IN_VALUE)? {
                token if token == closing_bracket(is_object) => Err("trailing comma"),
                token => self.begin_entry(text, is_object, token).map(|()| true),
            },
            token if token == closing_bracket(is_object) => Ok(false),
            _ => Err(if is_object { "expected `,` or `}`" } else { "expected `,` or `]`" }),
        }
    }

    /// Adds the entry at the end of the output to the innermost array or object. A `large` value is not in the output.
    #[inline]
    fn end_entry(&mut self, large: Option<Document>) {
        let Parser { out, frames, name_hashes, .. } = self;
        let frame = frames.last_mut().expect("an entry is in a frame");
        let name = frame.is_object.then(|| packed::take_content(&mut &out[frame.entry_start..]));
        if frame.builder.is_none() && large.is_none() && out.len() - frame.start <= PACKED_BYTES_MAX {
            let hash = name.map(hash_of);
            if hash.is_none_or(|hash| !name_hashes[name_hashes.len() - frame.count..].contains(&hash)) {
                name_hashes.extend(hash);
                frame.count += 1;
                frame.entry_start = out.len();
                return;
            }
        }
        let builder = frame.builder.get_or_insert_with(|| Box::new(Builder::new(frame.is_object)));
        let first = frame.start + HEADER_BYTES;
        match large {
            None => builder.push_packed(&out[first..]),
            Some(value) => {
                builder.push_packed(&out[first..frame.entry_start]);
                builder.push(name, value);
            }
        }
        out.truncate(first);
        frame.entry_start = first;
    }

    /// Ends the innermost array or object. Returns it if it is large.
    fn close(&mut self) -> Option<Document> {
        let Frame { is_object, start, count, builder, .. } = self.frames.pop().expect("a frame is open");
        self.name_hashes.truncate(self.name_hashes.len() - if is_object { count } else { 0 });
        let Some(builder) = builder else {
            let header = packed::container_header(is_object, self.out.len() - start - HEADER_BYTES, count);
            self.out[start..start + HEADER_BYTES].copy_from_slice(&header);
            return None;
        };
        self.out.truncate(start);
        let document = Document::of_container(builder.finish());
        let Some(bytes) = document.as_packed() else { return Some(document) };
        self.out.extend_from_slice(bytes);
        None
    }

    fn literal(&mut self, text: &[u8], rest: &[u8], tag: u8) -> Result<(), Damage> {
        for expected in rest {
            let byte = text.get(self.at).ok_or(END_IN_VALUE)?;
            self.at += 1;
            if byte != expected {
                return Err("expected ident");
            }
        }
        self.out.push(tag);
        Ok(())
    }

    /// Reads a string behind its opening quote.
    #[inline]
    fn string(&mut self, text: &[u8]) -> Result<(), Damage> {
        let start = self.out.len();
        self.out.push(0);
        loop {
            let (length, may_be_unicode) = plain_prefix(&text[self.at..]);
            let plain = &text[self.at..self.at + length];
            if may_be_unicode
                && self.strictness == Strictness::Client
                && let Err(error) = str::from_utf8(plain)
            {
                self.at += error.valid_up_to() + 1;
                return Err("invalid unicode code point");
            }
            self.out.extend_from_slice(plain);
            self.at += length + 1;
            match text.get(self.at - 1).ok_or(END_IN_STRING)? {
                b'"' => break,
                b'\\' => self.escape(text)?,
                _ => return Err("control character (\\u0000-\\u001F) found while parsing a string"),
            }
        }
        match self.out.len() - start - 1 {
            length @ ..=packed::SHORT_STRING_BYTES_MAX => self.out[start] = length as u8,
            length if u32::try_from(length).is_err() => return Err("string too long"),
            length => _ = self.out.splice(start..=start, packed::string_header(length).0),
        }
        Ok(())
    }

    /// Reads an escape behind its backslash, and writes it in the form that Redis prints.
    fn escape(&mut self, text: &[u8]) -> Result<(), Damage> {
        self.at += 1;
        let character = match *text.get(self.at - 1).ok_or(END_IN_STRING)? {
            b'u' => read_unicode_escape(text, &mut self.at).map_err(|error| match error {
                EscapeError::CutOff => END_IN_STRING,
                EscapeError::NoDigit => INVALID_ESCAPE,
                EscapeError::NoSecondEscape => "unexpected end of hex escape",
                EscapeError::LoneSurrogate => "lone leading surrogate in hex escape",
            })?,
            byte @ (b'"' | b'\\' | b'/') => byte.into(),
            letter => control_character(letter).ok_or(INVALID_ESCAPE)?.into(),
        };
        push_escaped(character.encode_utf8(&mut [0; 4]).as_bytes(), &mut self.out);
        Ok(())
    }

    /// Reads at least one digit.
    #[inline]
    fn digits<'t>(&mut self, text: &'t [u8]) -> Result<&'t [u8], Damage> {
        let rest = &text[self.at..];
        let count = rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
        self.at += count.max(1);
        if count > 0 { Ok(&rest[..count]) } else { Err(if rest.is_empty() { END_IN_VALUE } else { INVALID_NUMBER }) }
    }

    /// Reads a number whose first byte has been read.
    fn number(&mut self, text: &[u8]) -> Result<(), Damage> {
        let start = self.at - 1;
        let is_negative = text[start] == b'-';
        self.at = start + usize::from(is_negative);
        let whole = self.digits(text)?;
        if whole.len() > 1 && whole[0] == b'0' {
            self.at -= whole.len() - 2;
            return Err(INVALID_NUMBER);
        }
        let mut fraction: &[u8] = &[];
        if text.get(self.at) == Some(&b'.') {
            self.at += 1;
            fraction = self.digits(text)?;
        }
        let has_exponent = matches!(text.get(self.at), Some(b'e' | b'E'));
        if has_exponent {
            self.at += 1 + usize::from(matches!(text.get(self.at + 1), Some(b'+' | b'-')));
            self.digits(text)?;
        }
        let (mut number, mut buffer) = (&text[start..self.at], ryu::Buffer::new());
        let is_integer = !has_exponent && fraction.is_empty() && fits_integer(whole, is_negative);
        if !is_integer && (has_exponent || !is_shortest(whole, fraction)) {
            let float = Some(parse_float(number)).filter(|float| float.is_finite()).ok_or("number out of range")?;
            number = buffer.format_finite(float).as_bytes();
        }
        self.out.push(if is_integer { packed::INTEGER } else { packed::FLOAT } | number.len() as u8);
        self.out.extend_from_slice(number);
        Ok(())
    }
}

fn closing_bracket(is_object: bool) -> u8 {
    if is_object { b'}' } else { b']' }
}

fn end_in(is_object: bool) -> Damage {
    if is_object { "EOF while parsing an object" } else { "EOF while parsing a list" }
}

/// Whether digits are an integer of 64 bits. -0 is none.
fn fits_integer(digits: &[u8], is_negative: bool) -> bool {
    let limit: &[u8] = if is_negative { b"9223372036854775808" } else { b"18446744073709551615" };
    (digits.len(), digits) <= (limit.len(), limit) && !(is_negative && digits == b"0")
}

/// Whether a number with these digits around its point is printed as it is written. A double keeps any 15 digits.
fn is_shortest(whole: &[u8], fraction: &[u8]) -> bool {
    let needs_exponent = whole == b"0" && fraction.starts_with(b"00000");
    let has_needless_zero = fraction.len() > 1 && fraction.ends_with(b"0");
    !fraction.is_empty() && whole.len() + fraction.len() <= 15 && !needs_exponent && !has_needless_zero
}

/// How many bytes come before the first quote, backslash or control character, and whether some may be no ASCII.
#[inline]
fn plain_prefix(bytes: &[u8]) -> (usize, bool) {
    const ONES: u64 = u64::MAX / 0xff;
    const HIGH_BITS: u64 = ONES << 7;
    // The lowest byte of a word that is below `limit` has its high bit set in the result.
    let below = |word: u64, limit: u8| word.wrapping_sub(ONES * u64::from(limit)) & !word & HIGH_BITS;
    let (words, rest) = bytes.as_chunks::<8>();
    let mut seen = 0;
    for (index, word) in words.iter().enumerate() {
        let word = u64::from_le_bytes(*word);
        seen |= word;
        let ends =
            below(word, b' ') | below(word ^ (ONES * u64::from(b'"')), 1) | below(word ^ (ONES * u64::from(b'\\')), 1);
        if ends != 0 {
            return (index * 8 + ends.trailing_zeros() as usize / 8, seen & HIGH_BITS != 0);
        }
    }
    (words.len() * 8 + rest.iter().take_while(|byte| !matches!(byte, ..b' ' | b'"' | b'\\')).count(), true)
}

/// A quick hash of a name. A collision costs only time: the builder then compares the names.
#[inline]
fn hash_of(name: &[u8]) -> u32 {
    let mix = |hash: u64, word: u64| (hash ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(32);
    let (words, rest) = name.as_chunks::<8>();
    let hash = words.iter().fold(name.len() as u64, |hash, word| mix(hash, u64::from_le_bytes(*word)));
    mix(mix(hash, 0), rest.iter().fold(0, |word, byte| word << 8 | u64::from(*byte))) as u32
}
