//! Searching a list: LPOS.

use std::ops::ControlFlow;

use crate::commands::data::arguments::not_negative;
use crate::engine::arguments::{is_word, negatable};
use crate::engine::context::DataContext;
use crate::engine::error::CommandError;
use crate::engine::row::{CommandRow, Run};
use crate::engine::spec::{Access, Arity, CommandResult, Flags, Group, Keys};
use crate::keyspace::list::{End, List};
use crate::keyspace::listpack::Needle;
use crate::resp::Args;

/// What is searched for besides the element.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Search {
    /// From the tail on.
    backwards: bool,
    /// Matches that are passed over.
    skip: usize,
    /// How many matches are wanted in an array; 0: all. Without it, one alone.
    count: Option<usize>,
    /// How many elements are compared; 0: all.
    max_len: usize,
}

impl Search {
    /// Reads the options behind key and element.
    fn parse(args: &Args<'_>) -> Result<Search, CommandError> {
        let mut search = Search { backwards: false, skip: 0, count: None, max_len: 0 };
        let mut index = 3;
        while let Some(option) = args.get(index) {
            let value = args.get(index + 1).ok_or(CommandError::Syntax)?;
            if is_word(option, "RANK") {
                let rank = rank(value)?;
                search.backwards = rank < 0;
                search.skip = usize::try_from(rank.unsigned_abs() - 1).unwrap_or(usize::MAX);
            } else if is_word(option, "COUNT") {
                search.count = Some(not_negative(value, "ERR COUNT can't be negative")?);
            } else if is_word(option, "MAXLEN") {
                search.max_len = not_negative(value, "ERR MAXLEN can't be negative")?;
            } else {
                return Err(CommandError::Syntax);
            }
            index += 2;
        }
        Ok(search)
    }

    /// Calls `found` with the index of each wanted match, in the order of the search. Returns their number.
    fn run(&self, list: &List, needle: Needle<'_>, mut found: impl FnMut(usize)) -> usize {
        let len = list.len();
        let compared = if self.max_len == 0 { len } else { self.max_len.min(len) };
        let wanted = match self.count {
            None => 1,
            Some(0) => usize::MAX,
            Some(count) => count,
        };
        let (start, from) = if self.backwards { (len - compared, End::Back) } else { (0, End::Front) };
        let (mut seen, mut matches) = (0, 0usize);
        list.walk(start, compared, from, |item| {
            seen += 1;
            if !needle.is(item.element()) {
                return ControlFlow::Continue(());
            }
            matches += 1;
            if matches > self.skip {
                found(if self.backwards { len - seen } else { seen - 1 });
            }
            if matches.saturating_sub(self.skip) < wanted { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        matches.saturating_sub(self.skip)
    }
}

/// A rank: the first match is 1, the last one -1.
fn rank(argument: &[u8]) -> Result<i64, CommandError> {
    match negatable(argument)? {
        0 => Err(CommandError::text_static(
            "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use negative to start \
             from the end of the list",
        )),
        rank => Ok(rank),
    }
}

/// LPOS key element [RANK rank] [COUNT num-matches] [MAXLEN len]: an index or null; with COUNT an array of them.
fn lpos(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let search = Search::parse(args)?;
    let (db, key) = (cx.db(), cx.key(&args[1]));
    let list = cx.keyspace.read_as::<List>(db, key)?;
    let array = search.count.map(|_| cx.reply.begin_array());
    let write = |index: usize| cx.reply.integer(index as i64);
    let count = list.map_or(0, |list| search.run(list, Needle::new(&args[2]), write));
    match array {
        Some(array) => cx.reply.finish(array, count),
        None if count == 0 => cx.reply.null(),
        None => {}
    }
    Ok(())
}

pub const COMMANDS: &[CommandRow] = &[CommandRow {
    name: "lpos",
    arity: Arity::AtLeast(3),
    flags: Flags::READONLY,
    traits: &[],
    keys: Keys::At(1, Access::READ),
    group: Group::List,
    since: "6.0.6",
    summary: "Returns the indexes of elements that are equal to one.",
    complexity: "O(N) in the number of elements compared",
    syntax: "key element [RANK rank] [COUNT num-matches] [MAXLEN len]",
    run: Run::OnKeys(lpos),
}];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keyspace::list::Incoming;
    use crate::resp::ArgsBuf;

    fn found(options: &str) -> Vec<usize> {
        let mut list = List::default();
        "abcabca".bytes().for_each(|byte| list.push(End::Back, Incoming::copied(&[byte])));
        let args: ArgsBuf = format!("lpos k a {options}").split_ascii_whitespace().collect();
        let mut found = Vec::new();
        let count = Search::parse(&args.as_args()).unwrap().run(&list, Needle::new(b"a"), |index| found.push(index));
        assert_eq!(count, found.len());
        found
    }

    #[test]
    fn rank_count_and_maxlen_go_together() {
        for (options, expected) in [
            ("", &[0][..]),
            ("rank 2", &[3]),
            ("rank 4", &[]),
            ("rank -1", &[6]),
            ("rank -2", &[3]),
            ("count 0", &[0, 3, 6]),
            ("count 2", &[0, 3]),
            ("count 0 rank -1", &[6, 3, 0]),
            ("count 0 rank 2", &[3, 6]),
            ("count 0 maxlen 4", &[0, 3]),
            ("count 0 maxlen 4 rank -2", &[3]),
            ("maxlen 3 rank 2", &[]),
            ("rank 9223372036854775807", &[]),
        ] {
            assert_eq!(found(options), expected, "{options}");
        }
    }
}
