//! Several sorted sets (or sets) made one: ZUNION, ZINTER, ZDIFF, the same stored, and ZINTERCARD.
//!
//! Scores are added up in Redis's order, the smallest input first, so that sums of doubles come out the same to the
//! last bit.

use hashbrown::HashMap;

use super::source::{Source, look_up};
use super::{limits, reply_entries, store, store_and_journal_members};
use crate::base::number::parse_f64;
use crate::commands::data::arguments::not_negative;
use crate::commands::data::elements::Member;
use crate::engine::arguments::{integer, is_word};
use crate::engine::context::DataContext;
use crate::engine::error::CommandError;
use crate::engine::row::{CommandRow, Run};
use crate::engine::spec::{Access, Arity, CommandResult, Flags, Group, Keys};
use crate::keyspace::Key;
use crate::keyspace::listpack::{Digits, Element};
use crate::keyspace::packing::are_too_large_to_hold;
use crate::keyspace::sorted_set::SortedSet;
use crate::resp::{Args, BULK_BYTES_MIN};

/// What is made of the inputs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Operation {
    Union,
    Intersection,
    Difference,
}

/// How the scores of one member become one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Aggregate {
    Sum,
    Min,
    Max,
    /// The sum of the weights of the inputs that have the member.
    Count,
}

impl Aggregate {
    /// What a member with this score in an input contributes.
    fn weighted(self, score: f64, weight: f64) -> f64 {
        if self == Aggregate::Count { weight } else { weight * score }
    }

    /// Infinities of both signs add up to 0.
    fn of(self, score: f64, other: f64) -> f64 {
        match self {
            Aggregate::Sum | Aggregate::Count => number_or_zero(score + other),
            Aggregate::Min if other < score => other,
            Aggregate::Max if other > score => other,
            Aggregate::Min | Aggregate::Max => score,
        }
    }
}

fn number_or_zero(score: f64) -> f64 {
    if score.is_nan() { 0.0 } else { score }
}

/// A listpack gets an index when so many members have been looked for in it. One command indexes so many members at most.
const INDEXED_LOOK_UPS_MIN: usize = 8;
const INDEXED_MEMBERS_MAX: usize = 1 << 16;

/// An input with what its scores are multiplied by.
struct Input<'a> {
    source: Source<'a>,
    weight: f64,
}

/// A member of a result.
type Entry<'a> = (Member<'a>, f64);

/// What a command says by its name.
#[derive(Clone, Copy)]
struct Form {
    name: &'static str,
    operation: Operation,
    /// Where the number of keys stands.
    count_at: usize,
    result: ResultKind,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ResultKind {
    Members,
    Stored,
    Count,
}

/// What stands behind the keys.
struct Options {
    /// One for each key; none when they are all 1.
    weights: Vec<f64>,
    aggregate: Aggregate,
    with_scores: bool,
    limit: usize,
}

impl Options {
    fn parse(args: &Args<'_>, mut index: usize, keys_count: usize, form: Form) -> Result<Options, CommandError> {
        let mut options =
            Options { weights: Vec::new(), aggregate: Aggregate::Sum, with_scores: false, limit: usize::MAX };
        let has_scores = form.operation != Operation::Difference && form.result != ResultKind::Count;
        while let Some(option) = args.get(index) {
            let left = args.len() - index;
            index += 1;
            if has_scores && left > keys_count && is_word(option, "WEIGHTS") {
                let weight =
                    |argument| parse_f64(argument).ok_or(CommandError::text_static("ERR weight value is not a float"));
                options.weights = args.iter().skip(index).take(keys_count).map(weight).collect::<Result<_, _>>()?;
                index += keys_count;
            } else if has_scores && left >= 2 && is_word(option, "AGGREGATE") {
                options.aggregate = match &args[index] {
                    word if is_word(word, "SUM") => Aggregate::Sum,
                    word if is_word(word, "MIN") => Aggregate::Min,
                    word if is_word(word, "MAX") => Aggregate::Max,
                    word if is_word(word, "COUNT") => Aggregate::Count,
                    _ => return Err(CommandError::Syntax),
                };
                index += 1;
            } else if form.result == ResultKind::Members && is_word(option, "WITHSCORES") {
                options.with_scores = true;
            } else if form.result == ResultKind::Count && left >= 2 && is_word(option, "LIMIT") {
                let limit = not_negative(&args[index], "ERR LIMIT can't be negative")?;
                options.limit = if limit == 0 { usize::MAX } else { limit };
                index += 1;
            } else {
                return Err(CommandError::Syntax);
            }
        }
        Ok(options)
    }
}

fn combine(cx: &mut DataContext<'_>, args: &Args<'_>, form: Form) -> CommandResult {
    let Form { name, operation, count_at, result } = form;
    let keys_count = integer(&args[count_at])?;
    if keys_count < 1 {
        return Err(CommandError::formatted(format!("ERR at least 1 input key is needed for '{name}' command")));
    }
    let first = count_at + 1;
    let keys_count = usize::try_from(keys_count).ok().filter(|count| *count <= args.len() - first);
    let keys_count = keys_count.ok_or(CommandError::Syntax)?;
    let keys: Vec<Key<'_>> = args.iter().skip(first).take(keys_count).map(|name| cx.key(name)).collect();
    let (db, limits) = (cx.db(), limits(cx));
    let budget = cx.work_budget().filter(|_| result == ResultKind::Members);
    let parse_options = || Options::parse(args, first + keys_count, keys_count, form);
    let combined;
    let (sources, options, aggregate) = if are_too_large_to_hold(cx.keyspace, db, &keys) {
        let lens = keys.iter().map(|key| Source::of(cx.keyspace.read(db, *key)).map(Source::len));
        let lens = lens.collect::<Result<Vec<_>, _>>()?;
        let options = parse_options()?;
        combined = combine_singly(cx, &keys, &lens, operation, &options)?;
        (vec![Source::Sorted(&combined)], Options { weights: Vec::new(), ..options }, Aggregate::Sum)
    } else {
        let sources = look_up(cx.keyspace, db, &keys)?;
        let options = parse_options()?;
        let aggregate = options.aggregate;
        (sources, options, aggregate)
    };
    let weights = options.weights.iter().copied().chain(std::iter::repeat(1.0));
    let mut inputs: Vec<Input<'_>> =
        sources.into_iter().zip(weights).map(|(source, weight)| Input { source, weight }).collect();
    if operation != Operation::Difference {
        inputs.sort_by_key(|input| input.source.len());
    }
    if result == ResultKind::Count {
        let mut count = 0;
        intersection(&inputs, aggregate, &mut |_| {
            count += 1;
            count < options.limit
        });
        cx.reply.integer(count as i64);
        return Ok(());
    }
    if let Some((budget, largest)) = budget.zip(inputs.last()).filter(|_| operation == Operation::Union) {
        // A table and a list of all members.
        budget.check(2 * largest.source.len() * size_of::<Entry<'_>>())?;
    }
    // With so many entries, the reply has no room. The others need not be found.
    let count_max = if result == ResultKind::Members { cx.reply.room_bytes() / BULK_BYTES_MIN + 1 } else { usize::MAX };
    let mut entries = match operation {
        Operation::Union => union(&inputs, aggregate, count_max),
        Operation::Difference => difference(&inputs, count_max),
        Operation::Intersection => {
            let mut entries = Vec::new();
            intersection(&inputs, aggregate, &mut |entry| {
                entries.push(entry);
                entries.len() < count_max
            });
            entries
        }
    };
    if result == ResultKind::Members && !cx.reply.expect(entries.len() * BULK_BYTES_MIN) {
        return Ok(());
    }
    sort(&mut entries);
    let sorted = entries.iter().map(|(member, score)| (member.as_element(), *score));
    if result == ResultKind::Stored {
        let set = SortedSet::from_sorted(sorted, limits);
        match options.aggregate {
            Aggregate::Count => store_and_journal_members(cx, &args[1], set, name, 1),
            _ => store(cx, &args[1], set, name, 1),
        }
    } else {
        reply_entries(&mut cx.reply, sorted, entries.len(), options.with_scores);
    }
    Ok(())
}

/// Makes the result from one input at a time, because the copies of compressed ones are too many to hold. The inputs have
/// `lens` members.
#[cold]
fn combine_singly(
    cx: &mut DataContext<'_>,
    keys: &[Key<'_>],
    lens: &[usize],
    operation: Operation,
    options: &Options,
) -> Result<SortedSet, CommandError> {
    let (db, budget, aggregate) = (cx.db(), cx.work_budget(), options.aggregate);
    let mut order: Vec<usize> = (0..keys.len()).collect();
    if operation != Operation::Difference {
        order.sort_by_key(|index| lens[*index]);
    }
    let mut scores: HashMap<Vec<u8>, f64, ahash::RandomState> = HashMap::default();
    let (mut members_bytes, mut digits) = (0, Digits::new());
    for (step, index) in order.into_iter().enumerate() {
        let source = Source::of(cx.keyspace.peek(db, keys[index]))?;
        let weighted = |score| aggregate.weighted(score, options.weights.get(index).copied().unwrap_or(1.0));
        let score_of = |member: &[u8]| source.score(Member::of(Element::Bytes(member)));
        if step == 0 || operation == Operation::Union {
            for (member, score) in source.iter() {
                let (member, score) =
                    (member.as_element().as_bytes(&mut digits).to_vec(), number_or_zero(weighted(score)));
                scores.entry(member).and_modify(|sum| *sum = aggregate.of(*sum, score)).or_insert_with_key(|member| {
                    members_bytes += member.len();
                    score
                });
            }
            // The table, and the sorted set that is made of it.
            budget.map_or(Ok(()), |budget| budget.check(2 * (members_bytes + scores.allocation_size())))?;
        } else if operation == Operation::Intersection {
            scores.retain(|member, sum| {
                score_of(member).inspect(|score| *sum = aggregate.of(*sum, weighted(*score))).is_some()
            });
        } else if source.len() < scores.len() {
            source.iter().for_each(|(member, _)| _ = scores.remove(member.as_element().as_bytes(&mut digits)));
        } else {
            scores.retain(|member, _| score_of(member).is_none());
        }
    }
    let mut entries: Vec<_> =
        scores.iter().map(|(member, score)| (Member::of(Element::Bytes(member)), *score)).collect();
    sort(&mut entries);
    // A listpack would lose the sign of a zero.
    let mut limits = limits(cx);
    limits.entries = 0;
    Ok(SortedSet::from_sorted(entries.iter().map(|(member, score)| (member.as_element(), *score)), limits))
}

/// Sorts by score, and then each run of equal scores by member. Comparing integers is several times faster than the whole order.
fn sort(entries: &mut [Entry<'_>]) {
    entries.sort_unstable_by_key(|(_, score)| {
        // The sum has no negative zero.
        let bits = (score + 0.0).to_bits().cast_signed();
        bits ^ (bits >> 63 & i64::MAX)
    });
    for equal in entries.chunk_by_mut(|one, next| one.1 == next.1).filter(|equal| equal.len() > 1) {
        equal.sort_unstable_by(|(one, _), (other, _)| {
            one.as_element().as_bytes(&mut Digits::new()).cmp(other.as_element().as_bytes(&mut Digits::new()))
        });
    }
}

/// The members of all inputs. Stops at `count_max` of them, whose scores are incomplete then.
fn union<'a>(inputs: &[Input<'a>], aggregate: Aggregate, count_max: usize) -> Vec<Entry<'a>> {
    let largest = inputs.iter().map(|input| input.source.len()).max().unwrap_or(0);
    let mut scores: HashMap<Member<'a>, f64, ahash::RandomState> = HashMap::default();
    scores.reserve(largest.min(count_max));
    'inputs: for Input { source, weight } in inputs {
        for (member, score) in source.iter() {
            if scores.len() == count_max {
                break 'inputs;
            }
            let score = number_or_zero(aggregate.weighted(score, *weight));
            scores.entry(member).and_modify(|sum| *sum = aggregate.of(*sum, score)).or_insert(score);
        }
    }
    scores.into_iter().collect()
}

/// Looks for members in one input. Searching a listpack for each of many members would take quadratic time.
enum Finder<'a> {
    /// With the number of searches so far.
    Searching(usize),
    Indexed(HashMap<Member<'a>, f64, ahash::RandomState>),
}

impl<'a> Finder<'a> {
    /// `indexable_count` is how many more members the command may index.
    fn score(&mut self, source: Source<'a>, member: Member<'a>, indexable_count: &mut usize) -> Option<f64> {
        match self {
            Finder::Indexed(index) => return index.get(&member).copied(),
            Finder::Searching(INDEXED_LOOK_UPS_MIN) if source.is_listpack() && source.len() <= *indexable_count => {
                *indexable_count -= source.len();
                let mut index = HashMap::with_capacity_and_hasher(source.len(), ahash::RandomState::default());
                index.extend(source.iter());
                *self = Finder::Indexed(index);
            }
            Finder::Searching(count) => *count += 1,
        }
        source.score(member)
    }
}

/// Visits what is in all inputs, the smallest of which comes first, until `visit` has had enough.
fn intersection<'a>(inputs: &[Input<'a>], aggregate: Aggregate, visit: &mut dyn FnMut(Entry<'a>) -> bool) {
    let Some((first, others)) = inputs.split_first() else { return };
    let mut finders: Vec<Finder<'a>> = others.iter().map(|_| Finder::Searching(0)).collect();
    let mut indexable_count = INDEXED_MEMBERS_MAX;
    'members: for (member, score) in first.source.iter() {
        let mut sum = number_or_zero(aggregate.weighted(score, first.weight));
        for (Input { source, weight }, finder) in others.iter().zip(&mut finders) {
            let found = finder.score(*source, member, &mut indexable_count);
            let Some(score) = found else { continue 'members };
            sum = aggregate.of(sum, aggregate.weighted(score, *weight));
        }
        if !visit((member, sum)) {
            return;
        }
    }
}

/// What is in the first input and in none of the others: either each member is looked for in the others, or those of
/// the others are taken out of a copy of the first, whichever is less work. Returns at most `count_max` members.
fn difference<'a>(inputs: &[Input<'a>], count_max: usize) -> Vec<Entry<'a>> {
    let Some((first, others)) = inputs.split_first() else { return Vec::new() };
    let others: Vec<Source<'a>> = others.iter().map(|input| input.source).filter(|source| source.len() > 0).collect();
    let in_others: usize = others.iter().map(|source| source.len()).sum();
    let look_ups = first.source.len().saturating_mul(others.len());
    if look_ups / 2 <= first.source.len().saturating_add(in_others) {
        let is_left = |entry: &Entry<'a>| others.iter().all(|source| source.score(entry.0).is_none());
        return first.source.iter().filter(is_left).take(count_max).collect();
    }
    let mut left: HashMap<Member<'a>, f64, ahash::RandomState> = first.source.iter().collect();
    for source in others {
        for (member, _) in source.iter() {
            left.remove(&member);
        }
        if left.is_empty() {
            break;
        }
    }
    left.into_iter().take(count_max).collect()
}

const REPLY: Form = Form { name: "", operation: Operation::Union, count_at: 1, result: ResultKind::Members };
const STORE: Form = Form { name: "", operation: Operation::Union, count_at: 2, result: ResultKind::Stored };

/// ZUNION numkeys key [key ...] [WEIGHTS weight ...] [AGGREGATE SUM | MIN | MAX | COUNT] [WITHSCORES].
fn zunion(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    combine(cx, args, Form { name: "zunion", ..REPLY })
}

/// ZINTER, with the arguments of ZUNION.
fn zinter(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    combine(cx, args, Form { name: "zinter", operation: Operation::Intersection, ..REPLY })
}

/// ZDIFF numkeys key [key ...] [WITHSCORES].
fn zdiff(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    combine(cx, args, Form { name: "zdiff", operation: Operation::Difference, ..REPLY })
}

/// ZUNIONSTORE destination numkeys key [key ...] [WEIGHTS weight ...] [AGGREGATE SUM | MIN | MAX | COUNT].
fn zunionstore(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    combine(cx, args, Form { name: "zunionstore", ..STORE })
}

/// ZINTERSTORE, with the arguments of ZUNIONSTORE.
fn zinterstore(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    combine(cx, args, Form { name: "zinterstore", operation: Operation::Intersection, ..STORE })
}

/// ZDIFFSTORE destination numkeys key [key ...].
fn zdiffstore(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    combine(cx, args, Form { name: "zdiffstore", operation: Operation::Difference, ..STORE })
}

/// ZINTERCARD numkeys key [key ...] [LIMIT limit]: counts no further than the limit, 0 being none.
fn zintercard(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let form = Form { name: "zintercard", operation: Operation::Intersection, result: ResultKind::Count, ..REPLY };
    combine(cx, args, form)
}

const STORE_KEYS: Keys = Keys::IntoCounted { into: 1, count_at: 2 };
const UNION: &str = "O(N)+O(M*log(M)), N being the members of all inputs and M those of the result";
const INTERSECTION: &str = "O(N*K)+O(M*log(M)), N being the size of the smallest of K inputs and M that of the result";
const DIFFERENCE: &str = "O(L)+O(M*log(M)), L being the members of all inputs and M those of the result";

const ZUNION: CommandRow = CommandRow {
    name: "zunion",
    arity: Arity::AtLeast(3),
    flags: Flags::READONLY,
    traits: &[],
    keys: Keys::Counted { count_at: 1, access: Access::READ },
    group: Group::SortedSet,
    since: "6.2.0",
    summary: "Returns the union of several sorted sets.",
    complexity: UNION,
    syntax: "numkeys key [key ...] [WEIGHTS weight [weight ...]] [AGGREGATE <SUM | MIN | MAX | COUNT>] [WITHSCORES]",
    run: Run::OnKeys(zunion),
};

const ZUNIONSTORE: CommandRow = CommandRow {
    name: "zunionstore",
    arity: Arity::AtLeast(4),
    flags: Flags::WRITE.and(Flags::DENYOOM),
    traits: &[],
    keys: STORE_KEYS,
    group: Group::SortedSet,
    since: "2.0.0",
    summary: "Stores the union of several sorted sets.",
    complexity: UNION,
    syntax: "destination numkeys key [key ...] [WEIGHTS weight [weight ...]] [AGGREGATE <SUM | MIN | MAX | COUNT>]",
    run: Run::OnKeys(zunionstore),
};

pub const COMMANDS: &[CommandRow] = &[
    ZUNION,
    CommandRow {
        name: "zinter",
        summary: "Returns the intersection of several sorted sets.",
        complexity: INTERSECTION,
        run: Run::OnKeys(zinter),
        ..ZUNION
    },
    CommandRow {
        name: "zdiff",
        summary: "Returns what the first of several sorted sets has and the others have not.",
        complexity: DIFFERENCE,
        syntax: "numkeys key [key ...] [WITHSCORES]",
        run: Run::OnKeys(zdiff),
        ..ZUNION
    },
    ZUNIONSTORE,
    CommandRow {
        name: "zinterstore",
        summary: "Stores the intersection of several sorted sets.",
        complexity: INTERSECTION,
        run: Run::OnKeys(zinterstore),
        ..ZUNIONSTORE
    },
    CommandRow {
        name: "zdiffstore",
        since: "6.2.0",
        summary: "Stores what the first of several sorted sets has and the others have not.",
        complexity: DIFFERENCE,
        syntax: "destination numkeys key [key ...]",
        run: Run::OnKeys(zdiffstore),
        ..ZUNIONSTORE
    },
    CommandRow {
        name: "zintercard",
        since: "7.0.0",
        summary: "Counts the members that several sorted sets have in common.",
        complexity: "O(N*K), N being the size of the smallest of K inputs",
        syntax: "numkeys key [key ...] [LIMIT limit]",
        run: Run::OnKeys(zintercard),
        ..ZUNION
    },
];
