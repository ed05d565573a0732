//! The commands of vector sets, with the replies of Redis 8.8.
//!
//! As in Redis, they publish no keyspace events of their own. `CAS` and `NOTHREAD` change nothing, because a command always
//! runs on the core of its key.

mod add;
mod inspect;
mod similar;

use crate::base::number::{parse_f64, parse_i64};
use crate::engine::arguments::is_word;
use crate::engine::context::DataContext;
use crate::engine::error::CommandError;
use crate::engine::row::{CommandRow, Run};
use crate::engine::spec::{Access, Arity, CommandResult, Flags, Group, Keys};
use crate::keyspace::modules::vector_set::{DIMENSIONS_MAX, VectorSet};
use crate::resp::{Args, Reply};

const INVALID_VECTOR: CommandError = error("ERR invalid vector specification");
/// The greatest `EF`.
const WIDTH_MAX: usize = 1_000_000;

const fn error(text: &'static str) -> CommandError {
    CommandError::text_static(text)
}

/// Redis names the commands of this type in upper case.
fn wrong_arity(name: &'static str) -> CommandError {
    CommandError::WrongArity(name.into())
}

fn other_dimensions(given: usize, set: &VectorSet) -> CommandError {
    let own = set.shape().dimensions;
    CommandError::Text(format!("ERR Vector dimension mismatch - got {given} but set has {own}").into_bytes().into())
}

fn other_input_dimensions(given: usize, expected: usize) -> CommandError {
    let text = format!("ERR Input dimension mismatch for projection - got {given} but projection expects {expected}");
    CommandError::Text(text.into_bytes().into())
}

/// An integer from 1 to `max`.
fn positive(word: &[u8], max: usize) -> Option<usize> {
    usize::try_from(parse_i64(word)?).ok().filter(|number| (1..=max).contains(number))
}

/// Reads `FP32 bytes` or `VALUES count number ...` from the index `at` on. Returns the numbers and the index behind them.
fn read_vector(args: &Args<'_>, at: usize) -> Option<(Vec<f32>, usize)> {
    let form = args.get(at)?;
    let first = args.get(at + 1)?;
    if is_word(form, "FP32") {
        let (numbers, rest) = first.as_chunks();
        let is_sound = rest.is_empty() && (1..=DIMENSIONS_MAX).contains(&numbers.len());
        return is_sound.then(|| (numbers.iter().map(|bytes| f32::from_le_bytes(*bytes)).collect(), at + 2));
    }
    let end = at + 2 + positive(first, DIMENSIONS_MAX).filter(|_| is_word(form, "VALUES"))?;
    let numbers = (at + 2..end).map(|index| parse_f64(args.get(index)?).map(|number| number as f32));
    Some((numbers.collect::<Option<_>>()?, end))
}

/// The set at the command's key, and the reply.
fn read_set<'c, 'r>(
    cx: &'c mut DataContext<'r>,
    args: &Args<'_>,
) -> Result<(Option<&'c VectorSet>, &'c mut Reply<'r>), CommandError> {
    let db = cx.db();
    let key = cx.key(&args[1]);
    Ok((cx.keyspace.read_as(db, key)?, &mut cx.reply))
}

/// A distance from 0 to 2 as a similarity from 1 to 0.
fn score(distance: f64) -> f64 {
    1.0 - distance / 2.0
}

fn reply_optional(reply: &mut Reply<'_>, bytes: Option<&[u8]>) {
    if let Some(bytes) = bytes { reply.bulk(bytes) } else { reply.null() }
}

/// VREM key element.
fn remove(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let db = cx.db();
    let key = cx.key(&args[1]);
    let mut entry = cx.keyspace.write(db, key);
    let found = entry.collection::<VectorSet>()?.and_then(|set| Some((set.find(&args[2])?, set.rows_count())));
    match found {
        Some((_, 1)) => {
            entry.remove();
            // A slot move must see that the key and its expiry are gone.
            cx.journal_as_removal(key.bytes, false);
        }
        Some((row, _)) => {
            entry.collection_mut::<VectorSet>()?.expect("it has the element").remove(row);
            entry.commit(1);
        }
        None => {}
    }
    cx.reply.boolean(found.is_some());
    Ok(())
}

/// VSETATTR key element attributes.
fn set_attributes(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let db = cx.db();
    let key = cx.key(&args[1]);
    let mut entry = cx.keyspace.write(db, key);
    let row = entry.collection::<VectorSet>()?.and_then(|set| set.find(&args[2]));
    if let Some(row) = row {
        entry.collection_mut::<VectorSet>()?.expect("it has the element").set_attributes(row, &args[3]);
        entry.commit(1);
    }
    cx.reply.boolean(row.is_some());
    Ok(())
}

const READS: CommandRow = CommandRow {
    name: "",
    arity: Arity::Exactly(2),
    flags: Flags::READONLY.and(Flags::MODULE).and(Flags::FAST),
    traits: &[],
    keys: Keys::At(1, Access::READ),
    group: Group::Module,
    since: "8.0.0",
    summary: "",
    complexity: "O(log N)",
    syntax: "key",
    run: Run::Container,
};

const SLOW_READS: CommandRow = CommandRow { flags: Flags::READONLY.and(Flags::MODULE), ..READS };

const WRITES: CommandRow =
    CommandRow { flags: Flags::WRITE.and(Flags::MODULE), keys: Keys::At(1, Access::CHANGE_AND_RETURN), ..READS };

pub const COMMANDS: &[CommandRow] = &[
    CommandRow {
        name: "vadd",
        arity: Arity::AtLeast(5),
        flags: WRITES.flags.and(Flags::DENYOOM),
        summary: "Adds an element to a vector set, or replaces its vector.",
        syntax: "key [REDUCE dim] <FP32 vector | VALUES num value [value ...]> element [CAS] [NOQUANT | Q8 | BIN] \
                 [EF build-exploration-factor] [SETATTR attributes] [M numlinks]",
        run: Run::OnKeys(add::add),
        ..WRITES
    },
    CommandRow {
        name: "vrem",
        arity: Arity::Exactly(3),
        summary: "Removes an element from a vector set.",
        syntax: "key element",
        run: Run::OnKeys(remove),
        ..WRITES
    },
    CommandRow {
        name: "vsetattr",
        arity: Arity::Exactly(4),
        flags: WRITES.flags.and(Flags::FAST),
        summary: "Sets or removes the attributes of an element of a vector set.",
        syntax: "key element json",
        run: Run::OnKeys(set_attributes),
        ..WRITES
    },
    CommandRow {
        name: "vsim",
        arity: Arity::AtLeast(4),
        summary: "Returns the elements of a vector set that are most similar to a vector.",
        complexity: "O(log N), and O(N) with TRUTH",
        syntax: "key <ELE element | FP32 vector | VALUES num value [value ...]> [WITHSCORES] [WITHATTRIBS] [COUNT count] \
                 [EPSILON delta] [EF search-exploration-factor] [FILTER expression] [FILTER-EF max-filtering-effort] \
                 [TRUTH] [NOTHREAD]",
        flags: SLOW_READS.flags.and(Flags::SLICED),
        run: Run::OnKeys(similar::similar),
        ..SLOW_READS
    },
    CommandRow {
        name: "vemb",
        arity: Arity::AtLeast(3),
        summary: "Returns the vector of an element of a vector set.",
        syntax: "key element [RAW]",
        run: Run::OnKeys(inspect::vector),
        ..READS
    },
    CommandRow {
        name: "vcard",
        summary: "Returns the number of elements of a vector set.",
        complexity: "O(1)",
        run: Run::OnKeys(inspect::count),
        ..READS
    },
    CommandRow {
        name: "vdim",
        summary: "Returns the dimensions of the vectors of a vector set.",
        complexity: "O(1)",
        run: Run::OnKeys(inspect::dimensions),
        ..READS
    },
    CommandRow {
        name: "vinfo",
        summary: "Returns the options and the size of a vector set.",
        complexity: "O(1)",
        run: Run::OnKeys(inspect::info),
        ..READS
    },
    CommandRow {
        name: "vlinks",
        arity: Arity::AtLeast(3),
        summary: "Returns the neighbors of an element on each level of the graph of a vector set.",
        syntax: "key element [WITHSCORES]",
        run: Run::OnKeys(inspect::links),
        ..READS
    },
    CommandRow {
        name: "vgetattr",
        arity: Arity::Exactly(3),
        summary: "Returns the attributes of an element of a vector set.",
        syntax: "key element",
        run: Run::OnKeys(inspect::attributes),
        ..READS
    },
    CommandRow {
        name: "vismember",
        arity: Arity::Exactly(3),
        since: "8.2.0",
        summary: "Tells whether a vector set has an element.",
        syntax: "key element",
        run: Run::OnKeys(inspect::is_member),
        ..SLOW_READS
    },
    CommandRow {
        name: "vrandmember",
        arity: Arity::AtLeast(2),
        summary: "Returns random elements of a vector set.",
        complexity: "O(N) in the count",
        syntax: "key [count]",
        run: Run::OnKeys(inspect::random_members),
        ..SLOW_READS
    },
    CommandRow {
        name: "vrange",
        arity: Arity::AtLeast(4),
        since: "8.4.0",
        summary: "Returns the elements of a vector set whose names are in a range.",
        complexity: "O(log N + M) for M elements in the reply",
        syntax: "key start end [count]",
        run: Run::OnKeys(inspect::range),
        ..SLOW_READS
    },
];
