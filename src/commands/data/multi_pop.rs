//! The arguments that LMPOP, BLMPOP, ZMPOP and BZMPOP have in common.

use super::arguments::at_least_one;
use crate::engine::arguments::is_word;
use crate::engine::error::CommandError;
use crate::resp::Args;

/// What such a command is asked for. `E` is an end of a list or of a sorted set.
pub struct MultiPop<E> {
    /// Where the keys begin, and how many there are.
    first: usize,
    keys_count: usize,
    pub end: E,
    pub count: usize,
}

impl<E> MultiPop<E> {
    /// Reads `numkeys key [key ...] end [COUNT count]` from index `at` on.
    pub fn parse(
        args: &Args<'_>,
        at: usize,
        end_of: fn(&[u8]) -> Result<E, CommandError>,
    ) -> Result<Self, CommandError> {
        let keys_count = at_least_one(&args[at], "ERR numkeys should be greater than 0")?;
        let end_at = keys_count.checked_add(at + 1).ok_or(CommandError::Syntax)?;
        let end = end_of(args.get(end_at).ok_or(CommandError::Syntax)?)?;
        let mut count = None;
        for index in (end_at + 1..args.len()).step_by(2) {
            let number = args.get(index + 1).filter(|_| count.is_none() && is_word(&args[index], "COUNT"));
            count = Some(at_least_one(number.ok_or(CommandError::Syntax)?, "ERR count should be greater than 0")?);
        }
        Ok(MultiPop { first: at + 1, keys_count, end, count: count.unwrap_or(1) })
    }

    pub fn keys<'a>(&self, args: &Args<'a>) -> impl Iterator<Item = &'a [u8]> + use<'a, E> {
        args.iter().skip(self.first).take(self.keys_count)
    }
}
