//! The commands of arrays, with the replies of Redis 8.8, and its order of checks.
//!
//! `writes` changes arrays, and `reads` looks at single elements. `ranges` has the reads that can take long, and runs them
//! in slices. `aggregate` and `grep` do the work of AROP and ARGREP, and `regex` the regular expressions of ARGREP.

mod aggregate;
mod grep;
pub mod ranges;
pub mod reads;
mod regex;
mod regex_shape;
pub mod writes;

pub use regex::Regex;

use crate::base::number::parse_unsigned;
use crate::base::steps;
use crate::engine::arguments::integer;
use crate::engine::error::CommandError;
use crate::keyspace::listpack::Element;
use crate::keyspace::modules::array::INDEX_MAX;
use crate::resp::Reply;

const INVALID_INDEX: CommandError = CommandError::text_static("ERR invalid array index");

/// Counts the work of a long read, and ends its step when that is enough. A unit is about one nanosecond.
#[derive(Default)]
pub struct Pace {
    spent: usize,
}

impl Pace {
    const STEP: usize = 40_000;
    /// The work of visiting one element, without its bytes.
    const ELEMENT: usize = 40;

    async fn spend(&mut self, work: usize) {
        self.spent = self.spent.saturating_add(work);
        if self.spent >= Pace::STEP {
            self.spent = 0;
            steps::pause().await;
        }
    }

    /// The work of comparing or copying an element.
    fn work_of(value: Option<Element<'_>>) -> usize {
        Pace::ELEMENT + if let Some(Element::Bytes(text)) = value { text.len() } else { 0 }
    }
}

/// Reads an index from 0 to [`INDEX_MAX`].
fn read_index(word: &[u8]) -> Result<u64, CommandError> {
    parse_unsigned(word).filter(|index| *index <= INDEX_MAX).ok_or(INVALID_INDEX)
}

/// Reads the number behind LIMIT.
fn read_limit(word: &[u8]) -> Result<u64, CommandError> {
    let limit = integer(word)?;
    if limit > 0 { Ok(limit.unsigned_abs()) } else { Err(CommandError::text_static("ERR LIMIT must be positive")) }
}

/// Writes an index or a length. One that is too large for an integer of the protocol is a big number.
fn reply_index(reply: &mut Reply<'_>, index: u64) {
    match i64::try_from(index) {
        Ok(index) => reply.integer(index),
        Err(_) => reply.big_number(itoa::Buffer::new().format(index)),
    }
}
