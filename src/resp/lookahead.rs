//! A few requests read ahead of running them, so that the keys of all of them can be fetched into the cache at once.

use std::ops::Range;

use super::args::{Args, Span};
use super::request::{LARGE_BYTES_MIN, Parse, RequestLimits, RequestParser};

/// Requests read ahead at most: as many keys as the processor can wait for at a time, and some.
pub const LOOKAHEAD_MAX: usize = 16;

/// Requests of very many arguments are rare: a table for more is not kept.
const SPANS_KEPT: usize = 1024 * LOOKAHEAD_MAX;

/// The largest number that [`small_number`] reads.
const SMALL_NUMBER_MAX: usize = 9999;
const _: () = assert!(SMALL_NUMBER_MAX < LARGE_BYTES_MIN);

/// Requests that lie whole in one buffer, small arguments only. Reused from call to call.
#[derive(Default)]
pub struct Lookahead {
    /// Where each request begins in the data, and which spans are its own.
    requests: Vec<(usize, Range<usize>)>,
    spans: Vec<Span>,
}

/// Why reading ahead stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stopped {
    /// As many as were asked for.
    Full,
    /// The parser holds a request that cannot be kept aside (inline, or with a large argument): run it by itself.
    Single { bytes: usize },
    /// As the parser says.
    Other(Parse),
}

impl Lookahead {
    /// Parses up to `count` requests of `data` from `at` on, which moves behind each one that is kept.
    pub fn fill(
        &mut self,
        parser: &mut RequestParser,
        data: &[u8],
        at: &mut usize,
        limits: &RequestLimits,
        count: usize,
    ) -> Stopped {
        self.requests.clear();
        self.spans.clear();
        if self.spans.capacity() > SPANS_KEPT {
            self.spans = Vec::new();
        }
        let allows_small = limits.authenticated && limits.bulk_bytes_max >= SMALL_NUMBER_MAX as u64;
        while self.requests.len() < count {
            if allows_small && !parser.has_begun() {
                *at = self.read_small(data, *at, count);
                if self.requests.len() == count {
                    break;
                }
                if *at == data.len() {
                    return Stopped::Other(Parse::Incomplete { keep: 0 });
                }
            }
            match parser.parse(&data[*at..], limits) {
                Parse::Request { bytes } => {
                    let Some(spans) = parser.plain_spans() else { return Stopped::Single { bytes } };
                    if !spans.is_empty() {
                        let before = self.spans.len();
                        self.spans.extend_from_slice(spans);
                        self.requests.push((*at, before..self.spans.len()));
                    }
                    parser.next();
                    *at += bytes;
                }
                other => return Stopped::Other(other),
            }
        }
        Stopped::Full
    }

    /// Adds the small requests from `at` on, until there are `count`. Returns where they end.
    #[inline(never)]
    fn read_small(&mut self, data: &[u8], at: usize, count: usize) -> usize {
        let mut rest = &data[at..];
        while self.requests.len() < count {
            let before = self.spans.len();
            let Some(behind) = small_request(rest, &mut self.spans) else {
                self.spans.truncate(before);
                break;
            };
            self.requests.push((data.len() - rest.len(), before..self.spans.len()));
            rest = behind;
        }
        data.len() - rest.len()
    }

    pub fn len(&self) -> usize {
        self.requests.len()
    }

    pub fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    /// The arguments of one request. `data` is what `fill` was given.
    ///
    /// # Panics
    /// There are not so many requests.
    #[inline(always)]
    pub fn request<'a>(&'a self, place: usize, data: &'a [u8]) -> Args<'a> {
        let (start, spans) = self.requests[place].clone();
        Args::from_parts(&data[start..], &self.spans[spans], &[])
    }
}

/// Reads the most common kind of request: an array that is complete, and whose numbers are small. Appends its spans, and
/// returns what follows it. For everything else it returns `None`, and the parser reads the same bytes.
#[inline(always)]
fn small_request<'a>(data: &'a [u8], spans: &mut Vec<Span>) -> Option<&'a [u8]> {
    let (count, mut rest) = small_number(data, b'*').filter(|(count, _)| *count > 0)?;
    for _ in 0..count {
        let (length, behind) = small_number(rest, b'$')?;
        // The two bytes after the argument are passed over unread, as in Redis.
        rest = behind.get(length + 2..)?;
        spans.push(Span::of(data.len() - behind.len(), length));
    }
    Some(rest)
}

/// Reads a line of `mark` and a number of one to four digits. Returns the number, and what follows the line.
#[inline(always)]
pub fn small_number(data: &[u8], mark: u8) -> Option<(usize, &[u8])> {
    let digit = |byte: u8| usize::from(byte - b'0');
    let (&line, rest) = data.split_first_chunk::<4>()?;
    // Of a line with one digit, only the value of that digit is left.
    let one = (u32::from_le_bytes(line) ^ u32::from_le_bytes([mark, b'0', b'\r', b'\n'])).rotate_right(8);
    if one < 10 {
        return Some((one as usize, rest));
    }
    let [first, a @ b'1'..=b'9', b @ b'0'..=b'9', third] = line else { return None };
    let two = digit(a) * 10 + digit(b);
    match (third, rest) {
        _ if first != mark => None,
        (b'\r', [b'\n', rest @ ..]) => Some((two, rest)),
        (b'0'..=b'9', [b'\r', b'\n', rest @ ..]) => Some((two * 10 + digit(third), rest)),
        (b'0'..=b'9', [d @ b'0'..=b'9', b'\r', b'\n', rest @ ..]) => {
            Some((two * 100 + digit(third) * 10 + digit(*d), rest))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::resp::write_request;

    const LIMITS: RequestLimits = RequestLimits { bulk_bytes_max: 512 << 20, authenticated: true };

    proptest! {
        #[test]
        fn the_parser_agrees_with_every_small_request(
            lengths in prop::collection::vec(prop_oneof![0usize..12, 98usize..102, 998usize..1002, 9998usize..10_002], 0..12),
            changes in prop::collection::vec((0usize..60, prop::sample::select(b"01239$*-+ \r\n\0".to_vec())), 0..3),
            missing in prop_oneof![3 => Just(0), 1 => 0usize..8],
        ) {
            let (words, mut data): (Vec<_>, _) = (lengths.iter().map(|length| vec![b'7'; *length]).collect(), Vec::new());
            write_request(&mut data, words.iter().map(Vec::as_slice));
            changes.iter().for_each(|(at, byte)| data.get_mut(*at).into_iter().for_each(|old| *old = *byte));
            data.truncate(data.len().saturating_sub(missing));
            let (mut spans, mut parser) = (Vec::new(), RequestParser::new());
            match small_request(&data, &mut spans) {
                Some(rest) => {
                    prop_assert_eq!(parser.parse(&data, &LIMITS), Parse::Request { bytes: data.len() - rest.len() });
                    prop_assert_eq!(parser.plain_spans(), Some(&spans[..]));
                }
                None => {
                    let is_small = lengths.iter().max().is_some_and(|longest| *longest <= SMALL_NUMBER_MAX);
                    prop_assert!(!is_small || missing > 0 || !changes.is_empty());
                }
            }
        }
    }
}
