//! Moving several elements from an end of one list to an end of another: LMOVEM and BLMOVEM of Redis 8.10.
//!
//! Replicas and files get a pop and a push, which older servers know too.

use super::pops::{end_of, pop_event};
use super::{limits, push_event, uncount_one};
use crate::commands::data::arguments::at_least_one;
use crate::config::NotifyFlags;
use crate::engine::arguments::is_word;
use crate::engine::context::DataContext;
use crate::engine::error::CommandError;
use crate::engine::row::{CommandRow, Run};
use crate::engine::spec::{Access, Arity, CommandResult, Flags, Group, Keys};
use crate::engine::waiters::{Nothing, Timeout, Wait};
use crate::keyspace::list::{End, Incoming, List, ListLimits};
use crate::keyspace::{Edit, Lookup, ValueKind};
use crate::resp::Args;

/// A recorded push ends after so many bytes, because the reader of files refuses a command of 4 GiB.
const PUSH_BYTES: usize = 1 << 20;
const FRAMING_BYTES: usize = 16;

/// What a command asks for.
struct Move {
    from: End,
    to: End,
    count: usize,
    /// EXACTLY: a shorter list gives nothing.
    is_exact: bool,
    /// BULK: the elements keep their order. Otherwise they are pushed in the order of their pops.
    keeps_order: bool,
}

/// LMOVEM source destination LEFT|RIGHT LEFT|RIGHT [COUNT count|EXACTLY count OBO|BULK]: the elements, in the order that
/// they have in the destination. Null if none moves.
fn lmovem(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    if !Move::parse(args, 5)?.run(cx, &args[1], &args[2])? {
        cx.reply.null_array();
    }
    Ok(())
}

/// BLMOVEM source destination LEFT|RIGHT LEFT|RIGHT timeout [COUNT count|EXACTLY count OBO|BULK].
fn blmovem(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let (wanted, timeout) = (Move::parse(args, 6)?, Timeout::seconds(&args[5])?);
    if wanted.run(cx, &args[1], &args[2])? {
        return Ok(());
    }
    cx.wait(Wait::for_keys(vec![args[1].to_vec()], ValueKind::List, timeout, Nothing::NullArray))
}

impl Move {
    fn parse(args: &Args<'_>, options_at: usize) -> Result<Move, CommandError> {
        let one =
            Move { from: end_of(&args[3])?, to: end_of(&args[4])?, count: 1, is_exact: false, keeps_order: false };
        if args.len() == options_at {
            return Ok(one);
        }
        let [selector, count, order] = args.iter().skip(options_at).collect::<Vec<_>>()[..] else {
            return Err(CommandError::Syntax);
        };
        let (is_exact, keeps_order) = (is_word(selector, "EXACTLY"), is_word(order, "BULK"));
        if !(is_exact || is_word(selector, "COUNT")) || !(keeps_order || is_word(order, "OBO")) {
            return Err(CommandError::Syntax);
        }
        let count = at_least_one(count, "ERR count should be greater than 0")?;
        Ok(Move { count, is_exact, keeps_order, ..one })
    }

    /// Moves the elements and replies with them. Returns false if the source has too few, and then writes nothing.
    ///
    /// # Errors
    /// `WrongType` of either key; of the destination only when there is a source.
    fn run(&self, cx: &mut DataContext<'_>, source: &[u8], destination: &[u8]) -> Result<bool, CommandError> {
        let (db, limits) = (cx.db(), limits(cx));
        let (source_key, destination_key) = (cx.key(source), cx.key(destination));
        let is_wrong =
            cx.keyspace.inspect(db, destination_key, Lookup::Quiet).is_some_and(|facts| facts.kind != ValueKind::List);
        let mut entry = cx.keyspace.write(db, source_key);
        let Some(length) = entry.collection::<List>()?.map(List::len) else { return Ok(false) };
        if is_wrong {
            return Err(CommandError::WrongType);
        } else if self.is_exact && length < self.count {
            return Ok(false);
        }
        let is_one_list = source == destination;
        let pushed = entry.edit(|list: &mut Edit<'_, List>| {
            let pushed = self.take(list, self.count.min(length));
            if is_one_list {
                push_all(list, self.to, &pushed, limits);
            }
            list.shrunk(limits);
            pushed
        })?;
        let pushed = pushed.expect("it has just been read");
        let is_gone = entry.commit(1);
        if !is_one_list {
            let mut entry = cx.keyspace.write(db, destination_key);
            entry.edit_or_new(|list| push_all(list, self.to, &pushed, limits))?;
            entry.commit(1);
            uncount_one(cx);
        }
        self.record(cx, source, destination, &pushed, is_one_list && pushed.len() == length);
        cx.reply.array(pushed.len());
        match self.to {
            End::Back => pushed.iter().for_each(|element| cx.reply.bulk(element)),
            End::Front => pushed.iter().rev().for_each(|element| cx.reply.bulk(element)),
        }
        cx.notify(NotifyFlags::LIST, push_event(self.to), destination);
        cx.notify(NotifyFlags::LIST, pop_event(self.from), source);
        if is_gone {
            cx.notify(NotifyFlags::GENERIC, "del", source);
        }
        Ok(true)
    }

    /// Pops `count` elements, and returns them in the order in which they must be pushed.
    fn take(&self, list: &mut Edit<'_, List>, count: usize) -> Vec<Vec<u8>> {
        let start = if self.from == End::Front { 0 } else { list.len() - count };
        let mut elements = Vec::with_capacity(count);
        // All are read first, because a full undo log leaves the removal out.
        list.for_each(start, count, self.from, |item| elements.push(item.to_vec()));
        list.remove_end(self.from, count);
        if self.keeps_order && self.from == self.to {
            elements.reverse();
        }
        elements
    }

    /// A list that `is_replaced` by its own elements is pushed to first, so that it keeps its expiry.
    fn record(
        &self,
        cx: &mut DataContext<'_>,
        source: &[u8],
        destination: &[u8],
        pushed: &[Vec<u8>],
        is_replaced: bool,
    ) {
        let pops_front = if is_replaced { self.to == End::Back } else { self.from == End::Front };
        let count = pushed.len().to_string();
        let pop: [&[u8]; 3] = [if pops_front { b"LPOP" } else { b"RPOP" }, source, count.as_bytes()];
        if !is_replaced {
            cx.journal_as(&pop);
        }
        let mut push: Vec<&[u8]> = vec![if self.to == End::Front { b"LPUSH" } else { b"RPUSH" }, destination];
        let mut push_bytes = 0;
        for (number, element) in pushed.iter().enumerate() {
            push.push(element);
            push_bytes += element.len() + FRAMING_BYTES;
            if push_bytes >= PUSH_BYTES || number + 1 == pushed.len() {
                cx.journal_as(&push);
                push.truncate(2);
                push_bytes = 0;
            }
        }
        if is_replaced {
            cx.journal_as(&pop);
        }
    }
}

fn push_all(list: &mut Edit<'_, List>, end: End, elements: &[Vec<u8>], limits: ListLimits) {
    list.grow_for(elements.len(), elements.iter().map(Vec::len).sum(), limits);
    elements.iter().for_each(|element| list.push(end, Incoming::copied(element)));
}

pub const COMMANDS: &[CommandRow] = &[
    CommandRow {
        name: "lmovem",
        arity: Arity::AtLeast(5),
        flags: Flags::WRITE.and(Flags::DENYOOM),
        traits: &[],
        keys: Keys::Pair(1, Access::TAKE, Access::INSERT),
        group: Group::List,
        since: "8.10.0",
        summary: "Moves elements from an end of a list to an end of another and returns them.",
        complexity: "O(N) in the number of elements moved",
        syntax: "source destination <LEFT | RIGHT> <LEFT | RIGHT> [<COUNT count | EXACTLY exactly> <OBO | BULK>]",
        run: Run::OnKeys(lmovem),
    },
    CommandRow {
        name: "blmovem",
        arity: Arity::AtLeast(6),
        flags: Flags::WRITE.and(Flags::DENYOOM).and(Flags::BLOCKING),
        traits: &[],
        keys: Keys::Pair(1, Access::TAKE, Access::INSERT),
        group: Group::List,
        since: "8.10.0",
        summary: "Moves elements from an end of a list to an end of another; waits until there are enough.",
        complexity: "O(N) in the number of elements moved",
        syntax: "source destination <LEFT | RIGHT> <LEFT | RIGHT> timeout [<COUNT count | EXACTLY exactly> <OBO | BULK>]",
        run: Run::OnKeys(blmovem),
    },
];
