//! When the consumers of a stream last got something new: `inactive` in XINFO CONSUMERS.
//!
//! Streams of RDB version 10 have no place for these times, and Redis 7.0 reads no later version. So they are a fact that
//! stands before the key, which other servers pass over. It has unix milliseconds with blanks between them, for all
//! consumers in the order of the file. It is left out if each time is the one at which the consumer was last seen.

use super::file;
use super::types::STREAM_2;
use crate::keyspace::stream::{Consumer, Stream};

/// The name of the fact.
pub const FACT: &str = "slotcore-active-times";

/// Where a payload has the times, if it needs them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ActiveTimes {
    /// Nowhere. Every server reads that.
    #[default]
    Dropped,
    /// In the fact, behind the value. Other servers ignore it.
    InFact,
    /// In type 21, which Redis 7.0 refuses.
    InValue,
}

fn consumers(stream: &Stream) -> impl Iterator<Item = &Consumer> {
    stream.groups.iter().flat_map(|(_, group)| group.consumers())
}

/// Whether a reader of type 19 would get wrong times.
pub(super) fn are_needed(stream: &Stream) -> bool {
    consumers(stream).any(|consumer| consumer.active_ms != consumer.seen_ms)
}

/// Appends the fact, if this stream needs it.
pub(super) fn write(stream: &Stream, out: &mut Vec<u8>) {
    if are_needed(stream) {
        let times: Vec<String> = consumers(stream).map(|consumer| consumer.active_ms.to_string()).collect();
        file::auxiliary(FACT.as_bytes(), times.join(" ").as_bytes(), out);
    }
}

/// Whether a payload may have the fact.
pub fn may_be_in(payload: &[u8]) -> bool {
    payload.first() == Some(&STREAM_2) && memchr::memmem::rfind(payload, FACT.as_bytes()).is_some()
}

/// Gives the consumers the times of the fact. A fact that does not fit says nothing.
pub fn restore(stream: &mut Stream, fact: &str) {
    let times: Vec<i64> = fact.split(' ').map_while(|time| time.parse().ok()).collect();
    if times.len() == consumers(stream).count() {
        let mut times = times.into_iter();
        for group in stream.groups.iter_mut() {
            group.for_each_consumer(|consumer| consumer.active_ms = times.next().unwrap_or(consumer.active_ms));
        }
    }
}
