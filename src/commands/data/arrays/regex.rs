//! The regular expressions of ARGREP: POSIX extended expressions over bytes, with the common escapes such as `\d` and `\b`.
//!
//! A pattern is translated into the syntax of `regex-automata`, which differs above all inside brackets. Its lazy DFA is
//! stepped byte by byte here, so a search takes linear time and can pause within an element.

use std::fmt::Write as _;

use regex_automata::Input;
use regex_automata::hybrid::dfa::{Cache, DFA};
use regex_automata::nfa::thompson::{self, WhichCaptures};
use regex_automata::util::syntax;

use super::Pace;
use super::regex_shape::{Piece, Shape};
use crate::engine::error::CommandError;

/// The highest count in braces, as in Redis.
const REPETITIONS_MAX: u32 = 255;
/// How deeply groups and repetitions may be nested. The compiler recurses over them.
const NESTING_MAX: u32 = 100;
/// The memory for the states that a search has met. It is cleared when it is full.
const CACHE_BYTES: usize = 256 << 10;
/// Opens the group of a byte that was written as `\xHH`. No other group has these flags.
const EXACT_BYTE: &str = "(?s-i:";
const CLASS_NAMES: &str = "alnum alpha blank cntrl digit graph lower print punct space upper xdigit";

/// Why a pattern is invalid, in Redis's words.
type Fault = &'static str;
const BAD_COUNTS: Fault = "Invalid contents of {}";
const BAD_RANGE: Fault = "Invalid character range";
const OPEN_BRACKET: Fault = "Missing ']'";
const INVALID: Fault = "Invalid regexp";

/// A compiled pattern.
pub struct Regex {
    dfa: DFA,
}

/// A pattern during one search.
pub struct Matcher<'a> {
    dfa: &'a DFA,
    cache: Cache,
}

impl Regex {
    /// The most memory of all compiled patterns of a request. It also bounds the time of compiling them.
    pub const COMPILED_BYTES_MAX: usize = 2 << 20;

    /// Compiles a pattern, and takes its memory off `room_bytes`. The request has `patterns_count` patterns, at least 1,
    /// whose searches share as much memory again.
    ///
    /// # Errors
    /// The pattern is empty, invalid, has a back reference, is nested too deeply, or needs more than `room_bytes`.
    pub fn compile(
        pattern: &[u8],
        ignores_case: bool,
        patterns_count: usize,
        room_bytes: &mut usize,
    ) -> Result<Regex, CommandError> {
        if pattern.is_empty() {
            return Err(CommandError::text_static("ERR regular expression is empty"));
        }
        let mut translation = Translation { rest: pattern, ..Translation::default() };
        translation
            .run()
            .map_err(|fault| CommandError::formatted(format!("ERR invalid regular expression: {fault}")))?;
        if translation.has_back_reference {
            return Err(CommandError::text_static("ERR regular expression backreferences are not supported"));
        }
        if ignores_case && translation.shape.has_only_texts() {
            translation.out = translation.out.replace(EXACT_BYTE, "(?:");
        }
        let bytes = syntax::Config::new().unicode(false).utf8(false).dot_matches_new_line(true);
        let automaton = thompson::Config::new().utf8(false).which_captures(WhichCaptures::None);
        let cache_bytes = CACHE_BYTES.min(Regex::COMPILED_BYTES_MAX / patterns_count);
        let dfa = DFA::builder()
            .configure(DFA::config().cache_capacity(cache_bytes).skip_cache_capacity_check(true))
            .syntax(bytes.case_insensitive(ignores_case).nest_limit(NESTING_MAX))
            .thompson(automaton.nfa_size_limit(Some(*room_bytes)))
            .build(&translation.out)
            .map_err(|_| CommandError::text_static("ERR regular expression is too complex"))?;
        *room_bytes = room_bytes.saturating_sub(dfa.get_nfa().memory_usage());
        Ok(Regex { dfa })
    }

    pub fn matcher(&self) -> Matcher<'_> {
        Matcher { dfa: &self.dfa, cache: self.dfa.create_cache() }
    }
}

impl Matcher<'_> {
    /// Whether some part of the text matches.
    pub async fn matches(&mut self, text: &[u8], pace: &mut Pace) -> bool {
        const GOES_ON: &str = "a DFA without quit bytes and without a limit on its clears never gives up";
        let Matcher { dfa, cache } = self;
        // A byte that leads to a new state can cost a visit of the whole automaton.
        let byte_work = dfa.get_nfa().states().len();
        let mut state = dfa.start_state_forward(cache, &Input::new(text)).expect(GOES_ON);
        for piece in text.chunks(Pace::STEP.div_ceil(byte_work)) {
            pace.spend(piece.len() * byte_work).await;
            for byte in piece {
                state = dfa.next_state(cache, state, *byte).expect(GOES_ON);
                if state.is_match() || state.is_dead() {
                    return state.is_match();
                }
            }
        }
        dfa.next_eoi_state(cache, state).expect(GOES_ON).is_match()
    }
}

#[derive(PartialEq)]
enum Group {
    Written,
    /// What follows a flag such as `(?i)`, with its alternatives. It ends with the group around it.
    BehindFlag,
}

/// A pattern on its way into the syntax of `regex-automata`.
#[derive(Default)]
struct Translation<'a> {
    rest: &'a [u8],
    out: String,
    /// The groups that are open in `out`, the innermost last.
    groups: Vec<Group>,
    /// Whether `out` ends with something that can be repeated.
    has_operand: bool,
    has_back_reference: bool,
    shape: Shape,
}

impl Translation<'_> {
    fn run(&mut self) -> Result<(), Fault> {
        while let Some(byte) = self.next() {
            let had_operand = std::mem::replace(&mut self.has_operand, true);
            match byte {
                b'*' | b'+' | b'?' | b'{' => self.repetition(byte, had_operand)?,
                b'(' => self.group()?,
                b')' if self.groups.contains(&Group::Written) => _ = self.close_group(),
                b'|' => {
                    self.has_operand = false;
                    self.operator('|', Piece::Or);
                }
                b'.' => self.operator('.', Piece::Other),
                b'^' => self.operator('^', Piece::Start),
                b'$' => self.operator('$', Piece::End),
                b'[' => self.bracket()?,
                b'\\' => self.escape()?,
                _ => self.literal(byte),
            }
        }
        if self.close_group() { Err("Missing ')'") } else { Ok(()) }
    }

    /// Closes the groups up to the innermost written one. Returns false if there was none.
    fn close_group(&mut self) -> bool {
        while let Some(group) = self.groups.pop() {
            self.out.push(')');
            self.shape.close_group();
            if group == Group::Written {
                return true;
            }
        }
        false
    }

    fn next(&mut self) -> Option<u8> {
        self.rest.split_off_first().copied()
    }

    /// Passes over `prefix` if the rest begins with it.
    fn take(&mut self, prefix: &[u8]) -> bool {
        self.rest.strip_prefix(prefix).map(|rest| self.rest = rest).is_some()
    }

    /// Returns the text before `end`, and passes over both. `None` if `end` does not come.
    fn take_until(&mut self, end: &[u8]) -> Option<String> {
        let (text, rest) = self.rest.split_at(memchr::memmem::find(self.rest, end)?);
        self.rest = &rest[end.len()..];
        Some(text.iter().copied().map(char::from).collect())
    }

    fn operator(&mut self, operator: char, piece: Piece) {
        self.out.push(operator);
        self.shape.push(piece);
    }

    fn literal(&mut self, byte: u8) {
        self.shape.push(Piece::Byte);
        _ = write!(self.out, "\\x{byte:02x}");
    }

    /// Without an operand, the empty text is repeated. The `?` of a lazy repetition is kept, because another may follow it.
    fn repetition(&mut self, operator: u8, has_operand: bool) -> Result<(), Fault> {
        self.shape.push(Piece::Other);
        if !has_operand {
            self.out.push_str("(?:)");
        }
        if operator == b'{' {
            self.counts()?;
        } else {
            self.out.push(operator.into());
        }
        if self.take(b"?") {
            self.out.push('?');
        } else if matches!(self.rest, [b'*' | b'+', ..]) {
            return Err("Invalid use of repetition operators");
        }
        Ok(())
    }

    /// Translates what follows a `{`.
    fn counts(&mut self) -> Result<(), Fault> {
        let least = self.count();
        let has_comma = self.take(b",");
        let most = if has_comma { self.count() } else { least };
        if least.zip(most).is_some_and(|(least, most)| least > most) {
            return Err(BAD_COUNTS);
        }
        if least.max(most) > Some(REPETITIONS_MAX) {
            return Err("Maximum repetition in {} larger than 255");
        }
        if self.next().ok_or("Missing '}'")? != b'}' || least.is_none() && !has_comma {
            return Err(BAD_COUNTS);
        }
        _ = write!(self.out, "{{{},{}}}", least.unwrap_or(0), most.map_or(String::new(), |most| most.to_string()));
        Ok(())
    }

    fn count(&mut self) -> Option<u32> {
        let (digits, rest) = self.rest.split_at(self.rest.iter().take_while(|byte| byte.is_ascii_digit()).count());
        self.rest = rest;
        let digits = digits.iter().map(|digit| u32::from(digit - b'0'));
        digits.reduce(|count, digit| count.saturating_mul(10).saturating_add(digit))
    }

    /// Translates what follows a `(`: a group, a comment, or the flag `i` for the rest of its group or for a new one.
    fn group(&mut self) -> Result<(), Fault> {
        self.has_operand = false;
        if self.take(b"?#") {
            self.shape.push(Piece::Other);
            return self.take_until(b")").map(drop).ok_or(INVALID);
        }
        let has_flags = self.take(b"?");
        let flag = ["i", "-i"].into_iter().find(|flag| has_flags && self.take(flag.as_bytes())).unwrap_or("");
        if !has_flags || self.take(b":") {
            self.groups.push(Group::Written);
        } else if self.take(b")") {
            self.groups.push(Group::BehindFlag);
        } else {
            return Err(INVALID);
        }
        if flag == "-i" {
            self.shape.push(Piece::Other);
        }
        self.shape.push(Piece::Open { captures: !has_flags });
        _ = write!(self.out, "(?{flag}:");
        Ok(())
    }

    /// Translates what follows a `[`. A backslash stands for itself there, and so does a `]` at the beginning.
    fn bracket(&mut self) -> Result<(), Fault> {
        let opening = if self.take(b"^") { "[^" } else { "[" };
        self.out.push_str(opening);
        self.shape.push(Piece::Open { captures: false });
        if opening == "[^" {
            self.shape.push(Piece::Other);
        }
        loop {
            match *self.rest {
                [low, b'-', high, ..] if high != b']' => {
                    if low > high {
                        return Err(BAD_RANGE);
                    }
                    _ = write!(self.out, "\\x{low:02x}-\\x{high:02x}");
                    self.rest = &self.rest[3..];
                    self.shape.push(if low == high { Piece::Byte } else { Piece::Other });
                }
                [b'[', b'.' | b'=', ..] => return Err("Unknown collating element"),
                [b'[', b':', ..] => {
                    self.shape.push(Piece::Other);
                    let class = self.take_until(b":]").unwrap_or_default();
                    let name = CLASS_NAMES.split(' ').find(|name| class.get(2..) == Some(name));
                    _ = write!(self.out, "[:{}:]", name.ok_or("Unknown character class name")?);
                }
                _ => {
                    let byte = self.next().ok_or(OPEN_BRACKET)?;
                    self.literal(byte);
                }
            }
            match *self.rest {
                [b']', ..] => break,
                [b'-', next, ..] if next != b']' && next != b'-' => return Err(BAD_RANGE),
                _ => self.shape.push(Piece::Or),
            }
        }
        self.next();
        self.out.push(']');
        self.shape.close_group();
        Ok(())
    }

    /// Translates what follows a backslash outside of brackets.
    fn escape(&mut self) -> Result<(), Fault> {
        match self.next().ok_or("Trailing backslash")? {
            letter if b"dDsSwWbB<>afnrt".contains(&letter) => {
                self.shape.push(if b"afnrt".contains(&letter) { Piece::Byte } else { Piece::Other });
                _ = write!(self.out, "(?:\\{})", char::from(letter));
            }
            b'e' => self.literal(0x1b),
            b'0'..=b'9' => {
                self.has_back_reference = true;
                self.out.push_str("(?:)");
            }
            b'x' => {
                // As in Redis, such a byte matches only in its own case, unless the pattern has only texts.
                let byte = self.hexadecimal()?;
                self.out.push_str(EXACT_BYTE);
                self.literal(byte);
                self.out.push(')');
            }
            b'Q' => {
                self.shape.push(Piece::Other);
                self.has_operand = false;
                while !self.take(b"\\E")
                    && let Some(byte) = self.next()
                {
                    self.literal(byte);
                }
            }
            byte => self.literal(byte),
        }
        Ok(())
    }

    /// Reads the byte behind `\x`: up to two digits, or digits in braces.
    fn hexadecimal(&mut self) -> Result<u8, Fault> {
        if self.take(b"{") {
            return u8::from_str_radix(&self.take_until(b"}").ok_or("Missing '}'")?, 16).map_err(|_| INVALID);
        }
        let mut byte = 0;
        for _ in 0..2 {
            let Some(digit) = self.rest.first().and_then(|digit| char::from(*digit).to_digit(16)) else { break };
            byte = byte << 4 | digit as u8;
            self.next();
        }
        Ok(byte)
    }
}
