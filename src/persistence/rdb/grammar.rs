//! What follows each opcode and each type of value, as tables, and the scan that finds the end of it.
//!
//! The scan looks at lengths only and makes nothing. It stops where bytes are missing and goes on there once they have come,
//! so that a value of any size is passed over once.

use Part::{ArrayElements, ArrayValue, Bytes, Fields, Length, Repeat, Score, Sequence, String};

use super::array;
use super::cursor::{Stop, length, string_end};
use super::module::field_end;
use super::types::*;

/// One piece.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Part {
    String,
    Length,
    Bytes(u8),
    /// A number as text, behind a byte with its length or what it is instead.
    Score,
    /// A length, and that many times these parts.
    Repeat(&'static [Part]),
    /// These parts, once.
    Sequence(&'static [Part]),
    /// The fields of a module, up to their end.
    Fields,
    /// The head of an array, and as many indexes and values as it announces.
    ArrayElements,
    ArrayValue,
}

/// Bytes of a time in milliseconds, a double, and the id of an entry of a stream.
const TIME: Part = Bytes(8);
const DOUBLE: Part = Bytes(8);
const ENTRY_ID: Part = Bytes(16);

const STRINGS: &[Part] = &[Repeat(&[String])];
const PAIRS: &[Part] = &[Repeat(&[String, String])];
/// Nodes with their ids.
const NODES: Part = Repeat(&[String, String]);
/// An entry that waits: id, time, deliveries.
const PENDING: Part = Repeat(&[ENTRY_ID, TIME, Length]);
const OWN_PENDING: Part = Repeat(&[ENTRY_ID]);
/// Name, time seen, ids of what waits for it.
const CONSUMERS: Part = Repeat(&[String, TIME, OWN_PENDING]);
const CONSUMERS_3: Part = Repeat(&[String, TIME, TIME, OWN_PENDING]);
/// Name; idempotent ids, each with the id of its entry.
const PRODUCERS: Part = Repeat(&[String, Repeat(&[String, Length, Length])]);
/// Length, last id, first id, greatest deleted id, entries added.
const COUNTERS: Part = Sequence(&[Length; 8]);
const GROUPS_3: Part = Repeat(&[String, Length, Length, Length, PENDING, CONSUMERS_3]);
const GROUPS_5: Part = Repeat(&[String, Length, Length, Length, PENDING, CONSUMERS_3, OWN_PENDING]);
/// Two limits, the producers, two counters.
const IDEMPOTENCY: Part = Sequence(&[Length, Length, PRODUCERS, Length, Length]);

/// Whether a value of this type is stored as a single string.
#[inline]
pub(super) fn is_one_string(kind: u8) -> bool {
    matches!(kind, STRING | HASH_ZIPMAP | LIST_ZIPLIST | SET_INTSET | SORTED_SET_ZIPLIST | HASH_ZIPLIST)
        || matches!(kind, HASH_LISTPACK | SORTED_SET_LISTPACK | SET_LISTPACK)
}

/// What a value of a type consists of; `None` for types that there are none of.
pub(super) fn value_parts(kind: u8) -> Option<&'static [Part]> {
    Some(match kind {
        _ if is_one_string(kind) => &[String],
        LIST | SET | LIST_QUICKLIST => STRINGS,
        HASH => PAIRS,
        MODULE => &[Length, Fields],
        ARRAY => &[ArrayElements],
        SORTED_SET => &[Repeat(&[String, Score])],
        SORTED_SET_2 => &[Repeat(&[String, DOUBLE])],
        LIST_QUICKLIST_2 => &[Repeat(&[Length, String])],
        HASH_WITH_EXPIRIES => &[Repeat(&[String, String, TIME])],
        HASH_METADATA => &[TIME, Repeat(&[Length, String, String])],
        HASH_LISTPACK_EX => &[TIME, String],
        HASH_TEMPLATE_LISTPACK => &[String],
        // Its template says how many values follow.
        HASH_TEMPLATE => &[Length],
        // Nodes, length, last id; groups: name, last id, what waits, consumers.
        STREAM => &[NODES, Length, Length, Length, Repeat(&[String, Length, Length, PENDING, CONSUMERS])],
        STREAM_2 => &[NODES, COUNTERS, Repeat(&[String, Length, Length, Length, PENDING, CONSUMERS])],
        STREAM_3 => &[NODES, COUNTERS, GROUPS_3],
        STREAM_4 => &[NODES, COUNTERS, GROUPS_3, IDEMPOTENCY],
        STREAM_5 => &[NODES, COUNTERS, GROUPS_5, IDEMPOTENCY],
        _ => return None,
    })
}

/// What follows an opcode; `None` for no opcodes.
pub(super) fn opcode_parts(opcode: u8) -> Option<&'static [Part]> {
    Some(match opcode {
        OP_SLOT_IMPORT => &[String, Repeat(&[Length, Length])],
        OP_TEMPLATE => &[Length, Repeat(&[String])],
        OP_SLOT_INFO => &[Length, Length, Length],
        OP_FUNCTION => &[String],
        OP_IDLE | OP_SELECT_DB => &[Length],
        OP_FREQ => &[Bytes(1)],
        OP_AUX => &[String, String],
        OP_RESIZE_DB => &[Length, Length],
        OP_EXPIRY_MS => &[TIME],
        OP_EXPIRY_S => &[Bytes(4)],
        OP_MODULE_AUX => &[Length, Fields],
        OP_EOF => &[],
        _ => return None,
    })
}

/// Lengths of scores that are no lengths: not a number, and the infinities.
pub(super) const SCORE_NAN: u8 = 253;
pub(super) const SCORE_INFINITY: u8 = 254;
pub(super) const SCORE_NEGATIVE_INFINITY: u8 = 255;

/// Parts that are being passed over.
#[derive(Clone, Debug)]
struct Frame {
    parts: &'static [Part],
    next: usize,
    /// How often the parts still come, this time included.
    left: u64,
}

/// A scan, resumable. Frames are at most as deep as the tables: four.
#[derive(Clone, Debug, Default)]
pub(super) struct Scan {
    frames: Vec<Frame>,
    /// What is still to come of a string that [`Scan::run_into_strings`] has begun.
    unpassed_bytes: u64,
}

impl Scan {
    /// Begins to pass over so many strings.
    pub fn start_strings(&mut self, count: u64) {
        self.frames.clear();
        self.frames.extend((count > 0).then_some(Frame { parts: &[String], next: 0, left: count }));
    }

    /// Begins with parts that come once.
    pub fn start(&mut self, parts: &'static [Part]) {
        self.frames.clear();
        self.frames.push(Frame { parts, next: 0, left: 1 });
    }

    /// As [`Scan::run`], but it also passes the beginning of a string whose end has not come. Once a scan has used this, it
    /// must do so up to its end.
    ///
    /// # Errors
    /// As there.
    pub fn run_into_strings(&mut self, bytes: &[u8], at: &mut usize, bytes_max: u64) -> Result<(), Stop> {
        loop {
            let passed_bytes = self.unpassed_bytes.min((bytes.len() - *at) as u64);
            self.unpassed_bytes -= passed_bytes;
            *at += passed_bytes as usize;
            if self.unpassed_bytes > 0 {
                return Err(Stop::More(*at as u64 + 1));
            }
            let stop = self.run(bytes, at, bytes_max);
            let (Err(Stop::More(_)), Some(frame)) = (&stop, self.frames.last_mut()) else { return stop };
            let part = frame.parts[frame.next];
            let end = match part {
                String => string_end(bytes, *at)?,
                ArrayValue => array::value_end(bytes, *at)?,
                Fields => field_end(bytes, *at)?.0,
                _ => return stop,
            };
            frame.next += usize::from(part != Fields);
            self.unpassed_bytes = end - *at as u64;
        }
    }

    /// Goes on at `at`, and moves it behind what has been passed. `bytes_max`: what there will ever be of the bytes.
    ///
    /// # Errors
    /// What is missing, or wrong. When something is missing the scan may go on with more bytes.
    #[inline]
    pub fn run(&mut self, bytes: &[u8], at: &mut usize, bytes_max: u64) -> Result<(), Stop> {
        let reach = |end: u64| match usize::try_from(end) {
            Ok(end) if end <= bytes.len() => Ok(end),
            _ if end > bytes_max => Err(Stop::Damage("more is announced than there is")),
            _ => Err(Stop::More(end)),
        };
        while let Some(frame) = self.frames.last_mut() {
            let Some(part) = frame.parts.get(frame.next) else {
                frame.left -= 1;
                frame.next = 0;
                if frame.left == 0 {
                    self.frames.pop();
                }
                continue;
            };
            let end = match part {
                String => reach(string_end(bytes, *at)?)?,
                Length => length(bytes, *at)?.1,
                Bytes(count) => reach(*at as u64 + u64::from(*count))?,
                Score => {
                    let first = bytes.get(*at).ok_or(Stop::More(*at as u64 + 1))?;
                    let count = if *first < SCORE_NAN { u64::from(*first) } else { 0 };
                    reach(*at as u64 + 1 + count)?
                }
                Fields => {
                    let (end, is_last) = field_end(bytes, *at)?;
                    *at = reach(end)?;
                    frame.next += usize::from(is_last);
                    continue;
                }
                ArrayValue => reach(array::value_end(bytes, *at)?)?,
                Sequence(parts) => {
                    frame.next += 1;
                    self.frames.push(Frame { parts, next: 0, left: 1 });
                    continue;
                }
                Repeat(_) | ArrayElements => {
                    let (parts, (count, end)) = match part {
                        Repeat(parts) => (*parts, length(bytes, *at)?),
                        _ => (&[Length, ArrayValue][..], array::head_end(bytes, *at)?),
                    };
                    if count > bytes_max.saturating_sub(end as u64) {
                        return Err(Stop::Damage("more elements are announced than there are bytes for"));
                    }
                    frame.next += 1;
                    *at = end;
                    if count > 0 {
                        self.frames.push(Frame { parts, next: 0, left: count });
                    }
                    continue;
                }
            };
            frame.next += 1;
            *at = end;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scan_goes_on_where_it_stopped() {
        // A sorted set of two: "a" 1.5, "b" infinity; and a byte behind it.
        let bytes = b"\x02\x01a\x031.5\x01b\xfe\xff";
        let mut scan = Scan::default();
        let mut at = 0;
        scan.start(value_parts(SORTED_SET).unwrap());
        for cut in 0..bytes.len() - 1 {
            let before = at;
            match scan.run(&bytes[..cut], &mut at, u64::MAX) {
                Err(Stop::More(wanted)) => assert!(wanted > cut as u64 && at >= before),
                other => panic!("{other:?}"),
            }
        }
        assert_eq!(scan.run(bytes, &mut at, u64::MAX), Ok(()));
        assert_eq!(at, bytes.len() - 1);
    }

    #[test]
    fn what_cannot_fit_is_refused_at_once() {
        let run = |kind, bytes: &[u8], max| {
            let mut scan = Scan::default();
            scan.start(value_parts(kind).unwrap());
            scan.run(bytes, &mut 0, max)
        };
        assert_eq!(run(STRING, b"\x05ab", 6), Err(Stop::More(6)));
        assert!(matches!(run(STRING, b"\x05ab", 5), Err(Stop::Damage(_))));
        assert!(matches!(run(SET, b"\x05", 5), Err(Stop::Damage(_))));
        assert_eq!(run(SET, b"\x05", 6), Err(Stop::More(2)));
    }

    #[test]
    fn every_supported_type_has_its_parts() {
        for kind in 0..=255u8 {
            assert_eq!(value_parts(kind).is_some(), matches!(kind, 0..=5 | 7 | 9..=22 | 24..=28 | 30 | 32), "{kind}");
            assert!(value_parts(kind).is_none() || opcode_parts(kind).is_none());
        }
    }
}
