//! What SORT is asked for.

use std::ops::Range;

use super::pattern::Pattern;
use crate::base::slot::{Slot, slot_of_pattern};
use crate::engine::arguments::{integer, is_word};
use crate::engine::error::CommandError;
use crate::resp::Args;

/// Which keys the patterns of BY and GET may name.
#[derive(Clone, Copy, Debug)]
pub struct Reach {
    /// In cluster mode, the slot of the sorted key.
    pub only_slot: Option<Slot>,
    pub may_read_any_key: bool,
}

impl Reach {
    pub const ANY_KEY: Reach = Reach { only_slot: None, may_read_any_key: true };

    fn check(self, pattern: &[u8], option: &str) -> Result<(), CommandError> {
        let why = if self.only_slot.is_some_and(|slot| pattern != b"#" && slot_of_pattern(pattern) != Some(slot)) {
            "in Cluster mode when keys formed by the pattern may be in different slots"
        } else if !self.may_read_any_key {
            "due to insufficient ACL permissions"
        } else {
            return Ok(());
        };
        Err(CommandError::formatted(format!("ERR {option} option of SORT denied {why}.")))
    }
}

/// The options behind the key.
#[derive(Debug, Default)]
pub struct Options<'a> {
    pub descending: bool,
    /// By text, not by number.
    pub alpha: bool,
    /// LIMIT's first index and number of elements; negative: from the first, and to the last.
    limit: (i64, i64),
    /// The index of the argument behind the last STORE.
    pub store_at: Option<usize>,
    /// What to sort by in place of the elements.
    pub by: Option<Pattern<'a>>,
    /// A BY without `*`: the order stays as it is.
    pub unsorted: bool,
    /// What to return in place of the elements.
    pub get: Vec<Pattern<'a>>,
}

impl<'a> Options<'a> {
    /// Reads them, and refuses patterns that name keys out of `reach`.
    ///
    /// # Errors
    /// Of several mistakes, the first one's.
    pub fn parse(args: &Args<'a>, may_store: bool, reach: Reach) -> Result<Options<'a>, CommandError> {
        let mut options = Options { limit: (0, -1), ..Options::default() };
        let mut index = 2;
        while let Some(word) = args.get(index) {
            let (first, second) = (args.get(index + 1), args.get(index + 2));
            index += match (first, second) {
                _ if is_word(word, "ASC") => {
                    options.descending = false;
                    1
                }
                _ if is_word(word, "DESC") => {
                    options.descending = true;
                    1
                }
                _ if is_word(word, "ALPHA") => {
                    options.alpha = true;
                    1
                }
                (Some(start), Some(count)) if is_word(word, "LIMIT") => {
                    options.limit = (integer(start)?, integer(count)?);
                    3
                }
                (Some(_), _) if may_store && is_word(word, "STORE") => {
                    options.store_at = Some(index + 1);
                    2
                }
                (Some(pattern), _) if is_word(word, "BY") => {
                    options.sort_by(pattern, reach)?;
                    2
                }
                (Some(pattern), _) if is_word(word, "GET") => {
                    reach.check(pattern, "GET")?;
                    options.get.push(Pattern::new(pattern));
                    2
                }
                _ => return Err(CommandError::Syntax),
            };
        }
        Ok(options)
    }

    /// Once without `*`, the order stays, whatever BY comes behind it.
    fn sort_by(&mut self, text: &'a [u8], reach: Reach) -> Result<(), CommandError> {
        let pattern = Pattern::new(text);
        if !pattern.depends_on_element() {
            self.unsorted = true;
        } else {
            reach.check(text, "BY")?;
        }
        self.by = Some(pattern);
        Ok(())
    }

    /// Which of `len` sorted elements are wanted.
    pub fn range(&self, len: usize) -> Range<usize> {
        let within = |number: i64| usize::try_from(number.max(0)).unwrap_or(usize::MAX).min(len);
        let start = within(self.limit.0);
        let count = if self.limit.1 < 0 { len } else { within(self.limit.1) };
        start..start.saturating_add(count).min(len)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resp::ArgsBuf;

    #[test]
    fn a_limit_is_cut_to_what_is_there() {
        for (limit, expected) in [
            ("", 0..5),
            ("limit 1 2", 1..3),
            ("limit 3 10", 3..5),
            ("limit 5 1", 5..5),
            ("limit 9223372036854775807 9223372036854775807", 5..5),
            ("limit -3 2", 0..2),
            ("limit 2 -1", 2..5),
            ("limit 2 -9223372036854775808", 2..5),
            ("limit 2 0", 2..2),
            ("limit 2 1 limit 0 1", 0..1),
        ] {
            let args: ArgsBuf = format!("sort k {limit}").split_ascii_whitespace().collect();
            let args = args.as_args();
            assert_eq!(Options::parse(&args, true, Reach::ANY_KEY).unwrap().range(5), expected, "{limit}");
        }
    }

    #[test]
    fn a_constant_pattern_ends_the_sorting_for_good() {
        let args: ArgsBuf = "sort k by nosort by w_*".split(' ').collect();
        let args = args.as_args();
        assert!(Options::parse(&args, true, Reach::ANY_KEY).unwrap().unsorted);
        assert!(Options::parse(&args, true, Reach { may_read_any_key: false, ..Reach::ANY_KEY }).is_err());
    }
}
