//! Matches the patterns of Lua 5.1 (section 5.4.1 of its manual), with the character classes of the C locale.
//!
//! The matcher backtracks, which can take exponential time. So it reports its work to the watchdog. As in Lua, a fault
//! in a pattern is found only when the match gets there.

use std::ffi::CStr;
use std::ops::Range;

use crate::script::native::until_nul;
use crate::script::watchdog::{BYTES_PER_WORK, Killed, Watchdog};

/// The longest pattern. The matcher can recurse once for every two bytes.
const PATTERN_BYTES_MAX: usize = 16 << 10;
/// `LUA_MAXCAPTURES`.
const CAPTURES_MAX: usize = 32;

/// Why a match has no result.
pub enum Error {
    /// Lua's text for a fault in the pattern.
    Invalid(&'static CStr),
    Killed,
}

impl From<Killed> for Error {
    fn from(_: Killed) -> Error {
        Error::Killed
    }
}

/// What a pair of parentheses has captured. Offsets count from 0.
#[derive(Clone, Copy)]
pub enum Capture {
    /// The closing parenthesis has not been reached.
    Open(usize),
    /// `()`.
    Position(usize),
    /// Start and end.
    Text(usize, usize),
}

/// The offset in the subject at which the match ends, if there is a match.
type End = Result<Option<usize>, Error>;

/// One pattern and one subject.
pub struct Matcher<'a> {
    pub subject: &'a [u8],
    pattern: &'a [u8],
    watchdog: &'a Watchdog,
    captures: [Capture; CAPTURES_MAX],
    captures_count: usize,
}

impl<'a> Matcher<'a> {
    /// The pattern ends at its first zero byte. A `^` at its start has no special meaning here.
    ///
    /// # Errors
    /// The pattern is too long.
    #[inline]
    pub fn new(subject: &'a [u8], pattern: &'a [u8], watchdog: &'a Watchdog) -> Result<Matcher<'a>, Error> {
        if pattern.len() > PATTERN_BYTES_MAX {
            return Err(Error::Invalid(c"pattern too complex"));
        }
        let captures = [Capture::Open(0); CAPTURES_MAX];
        Ok(Matcher { subject, pattern: until_nul(pattern), watchdog, captures, captures_count: 0 })
    }

    /// The first match that begins at `from`, or later unless it `is_anchored`. There is none after the subject's end.
    ///
    /// # Errors
    /// The pattern has a fault, or the script was killed.
    pub fn find(&mut self, from: usize, is_anchored: bool) -> Result<Option<Range<usize>>, Error> {
        let first = if is_anchored { None } else { first_class(self.pattern) };
        let mut start = from;
        while start <= self.subject.len() {
            if let Some(class) = first {
                start = self.end_of_run(start, class, false)?;
            }
            self.captures_count = 0;
            if let Some(end) = self.match_rest(start, self.pattern)? {
                return Ok(Some(start..end));
            }
            if is_anchored {
                break;
            }
            start += 1;
        }
        Ok(None)
    }

    /// The captures of the last match.
    pub fn captures(&self) -> &[Capture] {
        &self.captures[..self.captures_count]
    }

    /// Matches the rest of the pattern at the offset `at` of the subject.
    fn match_rest(&mut self, mut at: usize, mut pattern: &'a [u8]) -> End {
        loop {
            self.watchdog.spend(1)?;
            let (end, rest) = match pattern {
                [] => return Ok(Some(at)),
                [b'$'] => return Ok((at == self.subject.len()).then_some(at)),
                [b'(', b')', rest @ ..] => return self.open_capture(Capture::Position(at), at, rest),
                [b'(', rest @ ..] => return self.open_capture(Capture::Open(at), at, rest),
                [b')', rest @ ..] => return self.close_capture(at, rest),
                [b'%', b'b', open, close, rest @ ..] => (self.match_balanced(at, *open, *close)?, rest),
                [b'%', b'b', ..] => return Err(Error::Invalid(c"unbalanced pattern")),
                [b'%', b'f', rest @ ..] => self.match_frontier(at, rest)?,
                [b'%', digit @ b'0'..=b'9', rest @ ..] => (self.match_capture(at, *digit)?, rest),
                _ => {
                    let (class, rest) = split_class(pattern)?;
                    match rest {
                        [b'*', rest @ ..] => return self.match_longest(at, class, 0, rest),
                        [b'+', rest @ ..] => return self.match_longest(at, class, 1, rest),
                        [b'-', rest @ ..] => return self.match_shortest(at, class, rest),
                        [b'?', rest @ ..] => {
                            if self.is_at(at, class)?
                                && let Some(end) = self.match_rest(at + 1, rest)?
                            {
                                return Ok(Some(end));
                            }
                            (Some(at), rest)
                        }
                        _ => (self.is_at(at, class)?.then_some(at + 1), rest),
                    }
                }
            };
            let Some(end) = end else { return Ok(None) };
            (at, pattern) = (end, rest);
        }
    }

    /// Whether the subject has a byte of this class at `at`.
    #[inline]
    fn is_at(&self, at: usize, class: Class<'_>) -> Result<bool, Killed> {
        self.watchdog.spend(class.work())?;
        Ok(self.subject.get(at).is_some_and(|byte| class.contains(*byte)))
    }

    /// The end of the bytes from `at` on that are all in the class, or without `is_inside` all outside of it.
    #[inline]
    fn end_of_run(&self, mut at: usize, class: Class<'_>, is_inside: bool) -> Result<usize, Killed> {
        /// The watchdog hears of the work after so many bytes.
        const STRIDE_BYTES: usize = 64;
        for stride in self.subject[at..].chunks(STRIDE_BYTES) {
            let end = match class {
                Class::Any => (!is_inside).then_some(0),
                Class::Byte(expected) => stride.iter().position(|byte| (*byte == expected) != is_inside),
                Class::Escaped(letter) => stride.iter().position(|byte| escape_contains(letter, *byte) != is_inside),
                Class::Set(_) => stride.iter().position(|byte| class.contains(*byte) != is_inside),
            };
            let count = end.unwrap_or(stride.len());
            self.watchdog.spend((count + 1) * class.work())?;
            at += count;
            if end.is_some() {
                break;
            }
        }
        Ok(at)
    }

    /// `*` and `+`: as many bytes of the class as let the rest match, and at least `count_min`.
    fn match_longest(&mut self, at: usize, class: Class<'_>, count_min: usize, rest: &'a [u8]) -> End {
        let last = self.end_of_run(at, class, true)?;
        if rest.is_empty() {
            return Ok((last >= at + count_min).then_some(last));
        }
        for next in (at + count_min..last + 1).rev() {
            if let Some(end) = self.match_rest(next, rest)? {
                return Ok(Some(end));
            }
        }
        Ok(None)
    }

    /// `-`: as few bytes of the class as let the rest match.
    fn match_shortest(&mut self, mut at: usize, class: Class<'_>, rest: &'a [u8]) -> End {
        loop {
            let end = self.match_rest(at, rest)?;
            if end.is_some() || !self.is_at(at, class)? {
                return Ok(end);
            }
            at += 1;
        }
    }

    fn open_capture(&mut self, capture: Capture, at: usize, rest: &'a [u8]) -> End {
        *self.captures.get_mut(self.captures_count).ok_or(Error::Invalid(c"too many captures"))? = capture;
        self.captures_count += 1;
        let end = self.match_rest(at, rest)?;
        self.captures_count -= usize::from(end.is_none());
        Ok(end)
    }

    fn close_capture(&mut self, at: usize, rest: &'a [u8]) -> End {
        let innermost = self.captures().iter().enumerate().rev().find_map(|(index, capture)| match capture {
            Capture::Open(start) => Some((index, *start)),
            _ => None,
        });
        let (index, start) = innermost.ok_or(Error::Invalid(c"invalid pattern capture"))?;
        self.captures[index] = Capture::Text(start, at);
        let end = self.match_rest(at, rest)?;
        if end.is_none() {
            self.captures[index] = Capture::Open(start);
        }
        Ok(end)
    }

    /// `%1` to `%9`: the text of an earlier capture.
    fn match_capture(&self, at: usize, digit: u8) -> End {
        match digit.checked_sub(b'1').and_then(|index| self.captures().get(usize::from(index))) {
            None | Some(Capture::Open(_)) => Err(Error::Invalid(c"invalid capture index")),
            Some(Capture::Position(_)) => Ok(None),
            Some(&Capture::Text(start, end)) => {
                self.watchdog.spend((end - start) / BYTES_PER_WORK)?;
                Ok(self.subject[at..].starts_with(&self.subject[start..end]).then_some(at + end - start))
            }
        }
    }

    /// `%bxy`: from `open` to the `close` that balances it.
    fn match_balanced(&self, at: usize, open: u8, close: u8) -> End {
        if self.subject.get(at) != Some(&open) {
            return Ok(None);
        }
        let mut depth = 1_usize;
        for (offset, byte) in self.subject.iter().enumerate().skip(at + 1) {
            self.watchdog.spend(1)?;
            depth = if *byte == close { depth - 1 } else { depth + usize::from(*byte == open) };
            if depth == 0 {
                return Ok(Some(offset + 1));
            }
        }
        Ok(None)
    }

    /// `%f[set]`: between a byte that is not in the set and one that is. Beyond both ends of the subject is a zero
    /// byte. Also returns the pattern after the set.
    fn match_frontier(&self, at: usize, pattern: &'a [u8]) -> Result<(Option<usize>, &'a [u8]), Error> {
        if pattern.first() != Some(&b'[') {
            return Err(Error::Invalid(c"missing '[' after '%f' in pattern"));
        }
        let (set, rest) = split_class(pattern)?;
        self.watchdog.spend(pattern.len() - rest.len())?;
        let is_in_set =
            |at: Option<usize>| set.contains(at.and_then(|at| self.subject.get(at)).map_or(0, |byte| *byte));
        Ok(((!is_in_set(at.checked_sub(1)) && is_in_set(Some(at))).then_some(at), rest))
    }
}

/// The part of a pattern that matches one byte.
#[derive(Clone, Copy)]
enum Class<'a> {
    Any,
    Byte(u8),
    /// The byte after a `%`.
    Escaped(u8),
    /// The bytes between the brackets.
    Set(&'a [u8]),
}

impl Class<'_> {
    /// What the test of one byte counts for the watchdog.
    #[inline]
    fn work(self) -> usize {
        if let Class::Set(set) = self { set.len() } else { 1 }
    }

    #[inline]
    fn contains(self, byte: u8) -> bool {
        match self {
            Class::Any => true,
            Class::Byte(expected) => byte == expected,
            Class::Escaped(letter) => escape_contains(letter, byte),
            Class::Set([b'^', members @ ..]) => !set_contains(members, byte),
            Class::Set(members) => set_contains(members, byte),
        }
    }
}

/// The class that the first byte of every match is in, if the beginning of the pattern shows one.
#[inline]
fn first_class(pattern: &[u8]) -> Option<Class<'_>> {
    let pattern = pattern.strip_prefix(b"(").unwrap_or(pattern);
    if matches!(pattern, [b'$'] | [b'(' | b')', ..] | [b'%', b'b' | b'f' | b'0'..=b'9', ..]) {
        return None;
    }
    let (class, rest) = split_class(pattern).ok()?;
    (!matches!(rest, [b'*' | b'-' | b'?', ..])).then_some(class)
}

/// Splits a pattern that is not empty into its first class and the rest.
#[inline]
fn split_class(pattern: &[u8]) -> Result<(Class<'_>, &[u8]), Error> {
    match pattern {
        [] | [b'%'] => Err(Error::Invalid(c"malformed pattern (ends with '%')")),
        [b'%', letter, rest @ ..] => Ok((Class::Escaped(*letter), rest)),
        [b'.', rest @ ..] => Ok((Class::Any, rest)),
        [b'[', rest @ ..] => {
            let mut end = usize::from(rest.first() == Some(&b'^'));
            // The first member may be a `]`.
            while let Some(member) = rest.get(end) {
                end += if *member == b'%' { 2 } else { 1 };
                if rest.get(end) == Some(&b']') {
                    return Ok((Class::Set(&rest[..end]), &rest[end + 1..]));
                }
            }
            Err(Error::Invalid(c"malformed pattern (missing ']')"))
        }
        [byte, rest @ ..] => Ok((Class::Byte(*byte), rest)),
    }
}

fn set_contains(mut members: &[u8], byte: u8) -> bool {
    loop {
        let (is_member, rest) = match members {
            [] => return false,
            // Left over from a range such as `[a-%%]`. Lua lets it escape the closing bracket.
            [b'%'] => return byte == b']',
            [b'%', letter, rest @ ..] => (escape_contains(*letter, byte), rest),
            [first, b'-', last, rest @ ..] => ((*first..=*last).contains(&byte), rest),
            [member, rest @ ..] => (*member == byte, rest),
        };
        if is_member {
            return true;
        }
        members = rest;
    }
}

/// Whether `%letter` matches the byte. A capital stands for the complement of a class, and anything else for itself.
#[inline(always)]
fn escape_contains(letter: u8, byte: u8) -> bool {
    /// For each letter, a bit for each byte.
    static MATCHES: [[u64; 4]; 256] = {
        let (mut table, mut pair) = ([[0; 4]; 256], 0);
        while pair < 256 * 256 {
            table[pair / 256][pair % 256 / 64] |= (is_in_escape((pair / 256) as u8, pair as u8) as u64) << (pair % 64);
            pair += 1;
        }
        table
    };
    MATCHES[usize::from(letter)][usize::from(byte / 64)] >> (byte % 64) & 1 != 0
}

/// The definition of [`escape_contains`].
const fn is_in_escape(letter: u8, byte: u8) -> bool {
    let is_in_class = match letter.to_ascii_lowercase() {
        b'a' => byte.is_ascii_alphabetic(),
        b'c' => byte.is_ascii_control(),
        b'd' => byte.is_ascii_digit(),
        b'l' => byte.is_ascii_lowercase(),
        b'p' => byte.is_ascii_punctuation(),
        b's' => matches!(byte, b'\t'..=b'\r' | b' '),
        b'u' => byte.is_ascii_uppercase(),
        b'w' => byte.is_ascii_alphanumeric(),
        b'x' => byte.is_ascii_hexdigit(),
        b'z' => byte == 0,
        _ => return letter == byte,
    };
    is_in_class == letter.is_ascii_lowercase()
}
