//! What is made of several sets: intersections, unions and differences, replied, counted or stored.
//!
//! A key that is not there is an empty set. Which form a stored result has follows from how Redis makes it, so the steps here
//! are its steps: where they begin with an intset, so do these.

use super::sources::{Operation, Sources};
use super::{limits, reply_members};
use crate::base::hash::HashSet;
use crate::commands::data::arguments::{at_least_one, not_negative};
use crate::commands::data::elements::{Member, reply_element};
use crate::config::NotifyFlags;
use crate::engine::arguments::is_word;
use crate::engine::context::DataContext;
use crate::engine::error::CommandError;
use crate::engine::row::{CommandRow, Run};
use crate::engine::spec::{Access, Arity, CommandResult, Flags, Group, Keys};
use crate::keyspace::Key;
use crate::keyspace::listpack::Element;
use crate::keyspace::set::{Set, SetForm, SetLimits};
use crate::resp::{Args, Reply};

/// So many searches in a listpack cost about as much as hashing its members.
const SEARCHES_MAX: usize = 4;

/// SINTER key [key ...].
fn sinter(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let keys = keys_from(cx, args, 1);
    let sources = Sources::look_up(cx, &keys, Operation::Intersection)?;
    let sets = sources.sets(cx.keyspace);
    let Some(sets) = smallest_first(sets) else {
        cx.reply.set(0);
        return Ok(());
    };
    if let Some(common) = sets[0].filter_integers(&sets[1..], true, limits(cx.config)) {
        reply_members(&mut cx.reply, &common);
        return Ok(());
    }
    reply_uncounted(&mut cx.reply, intersection(&sets));
    Ok(())
}

/// SINTERCARD numkeys key [key ...] [LIMIT limit]: counts no further than the limit, 0 being none.
fn sintercard(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let (keys, limit) = parse_counting(cx, args, false)?;
    let sources = Sources::look_up(cx, &keys, Operation::Intersection)?;
    let sets = sources.sets(cx.keyspace);
    let count = smallest_first(sets).map_or(0, |sets| {
        count_integers(sets[0], &sets[1..], true, limit).unwrap_or_else(|| intersection(&sets).take(limit).count())
    });
    cx.reply.integer(count as i64);
    Ok(())
}

/// SUNIONCARD numkeys key [key ...] [APPROX] [LIMIT limit]. The count is exact also with APPROX.
fn sunioncard(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let (keys, limit) = parse_counting(cx, args, true)?;
    let sources = Sources::look_up(cx, &keys, Operation::Union)?;
    let mut sets: Vec<&Set> = sources.sets(cx.keyspace).into_iter().flatten().collect();
    sets.sort_by_key(|set| set.len());
    let count = sets.split_last().map_or(0, |(largest, others)| {
        let mut seen: HashSet<Member<'_>> = HashSet::default();
        let is_new = |member: &Element<'_>| !largest.contains(*member);
        let new =
            others.iter().flat_map(|set| set.iter()).filter(is_new).filter(|member| seen.insert(Member::of(*member)));
        largest.len().min(limit) + new.take(limit.saturating_sub(largest.len())).count()
    });
    cx.reply.integer(count as i64);
    Ok(())
}

/// SDIFFCARD numkeys key [key ...] [LIMIT limit].
fn sdiffcard(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let (keys, limit) = parse_counting(cx, args, false)?;
    let sources = Sources::look_up(cx, &keys, Operation::Difference)?;
    let sets = sources.sets(cx.keyspace);
    let others: Vec<&Set> = sets[1..].iter().flatten().copied().collect();
    let count = sets[0].map_or(0, |first| {
        count_integers(first, &others, false, limit).unwrap_or_else(|| only_in(first, &others).take(limit).count())
    });
    cx.reply.integer(count as i64);
    Ok(())
}

/// Counts as [`Set::filtered_integers`] filters. `None` also if the limit may end a count member by member early.
fn count_integers(first: &Set, others: &[&Set], are_common: bool, limit: usize) -> Option<usize> {
    (first.len() <= limit).then(|| first.filtered_integers(others, are_common)).flatten().map(|kept| kept.len())
}

/// The keys and the limit of a command that counts. There is at least one key.
fn parse_counting<'a>(
    cx: &DataContext<'_>,
    args: &Args<'a>,
    takes_approx: bool,
) -> Result<(Vec<Key<'a>>, usize), CommandError> {
    let keys_count = at_least_one(&args[1], "ERR numkeys should be greater than 0")?;
    if keys_count > args.len() - 2 {
        return Err(CommandError::text_static("ERR Number of keys can't be greater than number of args"));
    }
    let limit = parse_limit(args, 2 + keys_count, takes_approx)?;
    Ok((args.iter().skip(2).take(keys_count).map(|name| cx.key(name)).collect(), limit))
}

/// The options from `index` on; the last LIMIT counts.
fn parse_limit(args: &Args<'_>, mut index: usize, takes_approx: bool) -> Result<usize, CommandError> {
    let mut limit = 0;
    while let Some(option) = args.get(index) {
        if takes_approx && is_word(option, "APPROX") {
            index += 1;
            continue;
        }
        let argument = args.get(index + 1).filter(|_| is_word(option, "LIMIT")).ok_or(CommandError::Syntax)?;
        limit = not_negative(argument, "ERR LIMIT can't be negative")?;
        index += 2;
    }
    Ok(if limit == 0 { usize::MAX } else { limit })
}

/// SINTERSTORE destination key [key ...].
fn sinterstore(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let limits = limits(cx.config);
    let keys = keys_from(cx, args, 2);
    let sources = Sources::look_up(cx, &keys, Operation::Intersection)?;
    let sets = sources.sets(cx.keyspace);
    let result = smallest_first(sets).map_or_else(Set::default, |sets| {
        if let Some(common) = sets[0].filter_integers(&sets[1..], true, limits) {
            return common;
        }
        let mut result = match sets.first().map(|set| set.form()) {
            Some(SetForm::Integers(_)) => Set::default(),
            _ => Set::small(),
        };
        for member in intersection(&sets) {
            result.add(member, limits);
        }
        result.make_integers(limits);
        result
    });
    store(cx, args, result, "sinterstore");
    Ok(())
}

/// SUNION key [key ...].
fn sunion(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let limits = limits(cx.config);
    let keys = keys_from(cx, args, 1);
    let sources = Sources::look_up(cx, &keys, Operation::Union)?;
    let sets = sources.sets(cx.keyspace);
    let mut there: Vec<&Set> = sets.into_iter().flatten().collect();
    if let Some(union) = Set::union_of_integers(&there, limits) {
        reply_members(&mut cx.reply, &union);
        return Ok(());
    }
    // The members of the largest set are known to differ, so they are only hashed if a search in it is slow.
    let largest = (0..there.len()).max_by_key(|index| there[*index].len()).map(|index| there.remove(index));
    let others_count: usize = there.iter().map(|set| set.len()).sum();
    let is_searched =
        largest.is_some_and(|set| !matches!(set.form(), SetForm::Small(_)) || others_count <= SEARCHES_MAX);
    let mut seen: HashSet<Member<'_>> = HashSet::default();
    if let Some(set) = largest.filter(|_| !is_searched) {
        seen.reserve(2 * set.len());
        seen.extend(set.iter().map(Member::of));
    }
    let is_new = |member: &Element<'_>| !(is_searched && largest.is_some_and(|set| set.contains(*member)));
    let others =
        there.iter().flat_map(|set| set.iter()).filter(is_new).filter(|member| seen.insert(Member::of(*member)));
    let (deferred, mut count) = (cx.reply.begin_set(), 0);
    for member in largest.into_iter().flat_map(Set::iter).chain(others) {
        if cx.reply.is_cut_off() {
            break;
        }
        reply_element(&mut cx.reply, member);
        count += 1;
    }
    cx.reply.finish(deferred, count);
    Ok(())
}

/// SUNIONSTORE destination key [key ...].
fn sunionstore(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let limits = limits(cx.config);
    let keys = keys_from(cx, args, 2);
    let sources = Sources::look_up(cx, &keys, Operation::Union)?;
    let sets = sources.sets(cx.keyspace);
    let there: Vec<&Set> = sets.into_iter().flatten().collect();
    let result = union_of(&there, limits);
    store(cx, args, result, "sunionstore");
    Ok(())
}

/// SDIFF key [key ...]: what is in the first set only.
fn sdiff(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let limits = limits(cx.config);
    let keys = keys_from(cx, args, 1);
    let sources = Sources::look_up(cx, &keys, Operation::Difference)?;
    let sets = sources.sets(cx.keyspace);
    let plan = Difference::plan(&sets);
    if let Difference::Ask { first, others } = &plan
        && matches!(first.form(), SetForm::Large(_))
    {
        // What is big goes out without a copy in between.
        reply_uncounted(&mut cx.reply, only_in(first, others));
    } else {
        reply_members(&mut cx.reply, &plan.result(limits));
    }
    Ok(())
}

/// SDIFFSTORE destination key [key ...].
fn sdiffstore(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let limits = limits(cx.config);
    let keys = keys_from(cx, args, 2);
    let sources = Sources::look_up(cx, &keys, Operation::Difference)?;
    let sets = sources.sets(cx.keyspace);
    let result = Difference::plan(&sets).result(limits);
    store(cx, args, result, "sdiffstore");
    Ok(())
}

/// Writes a set whose size is known only at its end.
fn reply_uncounted<'s>(reply: &mut Reply<'_>, members: impl Iterator<Item = Element<'s>>) {
    let deferred = reply.begin_set();
    let mut count = 0;
    for member in members {
        reply_element(reply, member);
        count += 1;
    }
    reply.finish(deferred, count);
}

fn keys_from<'a>(cx: &DataContext<'_>, args: &Args<'a>, first: usize) -> Vec<Key<'a>> {
    args.iter().skip(first).map(|name| cx.key(name)).collect()
}

/// The sets in order of their size, `None` when one of them is not there.
fn smallest_first(sets: Vec<Option<&Set>>) -> Option<Vec<&Set>> {
    let mut sets = sets.into_iter().collect::<Option<Vec<&Set>>>()?;
    sets.sort_by_key(|set| set.len());
    Some(sets)
}

/// The members of the first set that are in all others.
fn intersection<'s>(sets: &'s [&'s Set]) -> impl Iterator<Item = Element<'s>> {
    let (first, others) = sets.split_first().map_or((None, sets), |(first, others)| (Some(*first), others));
    let is_in = move |member: &Element<'_>, set: &&Set| {
        first.is_some_and(|first| std::ptr::eq(first, *set)) || set.contains(*member)
    };
    first.into_iter().flat_map(Set::iter).filter(move |member| others.iter().all(|set| is_in(member, set)))
}

/// All members of all sets.
pub(super) fn union_of(sets: &[&Set], limits: SetLimits) -> Set {
    if let Some(union) = Set::union_of_integers(sets, limits) {
        return union;
    }
    let largest = sets.iter().enumerate().max_by_key(|(_, set)| set.len());
    let (mut union, copied) = match largest {
        // Whatever the others have, it comes to the large form; and a copy costs less than its members one by one.
        Some((index, set)) if set.is_beyond_small_forms(limits) => ((*set).clone(), Some(index)),
        _ => (Set::default(), None),
    };
    let others = sets.iter().enumerate().filter(|(index, _)| Some(*index) != copied);
    for member in others.flat_map(|(_, set)| set.iter()) {
        union.add(member, limits);
    }
    union
}

/// How a difference is made. Redis takes what is less work, and so do we: the form of the result follows from it.
enum Difference<'s> {
    Empty,
    /// Every other set is asked for each member of the first.
    Ask {
        first: &'s Set,
        others: Vec<&'s Set>,
    },
    /// The members of the others are removed from a copy of the first.
    Remove {
        first: &'s Set,
        others: Vec<&'s Set>,
    },
}

impl<'s> Difference<'s> {
    fn plan(sets: &[Option<&'s Set>]) -> Difference<'s> {
        let Some((Some(first), others)) = sets.split_first() else { return Difference::Empty };
        let mut others: Vec<&Set> = others.iter().copied().flatten().collect();
        if others.iter().any(|set| std::ptr::eq(*set, *first)) {
            return Difference::Empty;
        }
        // Asking often stops early: half the price.
        let asking = first.len().saturating_mul(1 + others.len()) / 2;
        let removing = others.iter().map(|set| set.len()).fold(first.len(), usize::saturating_add);
        if asking <= removing {
            others.sort_by_key(|set| std::cmp::Reverse(set.len()));
            Difference::Ask { first, others }
        } else {
            Difference::Remove { first, others }
        }
    }

    fn result(&self, limits: SetLimits) -> Set {
        if let Difference::Ask { first, others } = self
            && let Some(rest) = first.filter_integers(others, false, limits)
        {
            return rest;
        }
        let mut result = Set::default();
        match self {
            Difference::Empty => {}
            Difference::Ask { first, others } => {
                for member in only_in(first, others) {
                    result.add(member, limits);
                }
            }
            Difference::Remove { first, others } => {
                for member in first.iter() {
                    result.add(member, limits);
                }
                for member in others.iter().flat_map(|set| set.iter()) {
                    if result.is_empty() {
                        break;
                    }
                    result.remove(member);
                }
            }
        }
        result
    }
}

/// The members of the first set that are in none of the others.
fn only_in<'s>(first: &'s Set, others: &'s [&'s Set]) -> impl Iterator<Item = Element<'s>> {
    first.iter().filter(move |member| !others.iter().any(|set| set.contains(*member)))
}

/// Puts a result in place of whatever is at the first argument; an empty one removes it. Replies how many members it has.
fn store(cx: &mut DataContext<'_>, args: &Args<'_>, result: Set, event: &'static str) {
    let count = result.len();
    let key = cx.key(&args[1]);
    let mut entry = cx.keyspace.write(cx.db(), key);
    let existed = entry.exists();
    entry.set_collection(result);
    entry.set_expiry(None);
    cx.reply.integer(count as i64);
    if count > 0 {
        cx.notify(NotifyFlags::SET, event, &args[1]);
    } else if existed {
        cx.notify(NotifyFlags::GENERIC, "del", &args[1]);
    }
}

const SUNION: CommandRow = CommandRow {
    name: "sunion",
    arity: Arity::AtLeast(2),
    flags: Flags::READONLY,
    traits: &[],
    keys: Keys::Range { first: 1, last: -1, step: 1, access: Access::READ },
    group: Group::Set,
    since: "1.0.0",
    summary: "Returns the members that any of several sets has.",
    complexity: "O(N) in the number of members of all sets",
    syntax: "key [key ...]",
    run: Run::OnKeys(sunion),
};

const SUNIONSTORE: CommandRow = CommandRow {
    name: "sunionstore",
    arity: Arity::AtLeast(3),
    flags: Flags::WRITE.and(Flags::DENYOOM),
    traits: &[],
    keys: Keys::Into(1, Access::WRITE),
    group: Group::Set,
    since: "1.0.0",
    summary: "Stores the members that any of several sets has.",
    complexity: "O(N) in the number of members of all sets",
    syntax: "destination key [key ...]",
    run: Run::OnKeys(sunionstore),
};

const SINTERCARD: CommandRow = CommandRow {
    name: "sintercard",
    arity: Arity::AtLeast(3),
    flags: Flags::READONLY,
    traits: &[],
    keys: Keys::Counted { count_at: 1, access: Access::READ },
    group: Group::Set,
    since: "7.0.0",
    summary: "Counts the members that all of several sets have.",
    complexity: "O(N*M) with N the size of the smallest set and M the number of sets",
    syntax: "numkeys key [key ...] [LIMIT limit]",
    run: Run::OnKeys(sintercard),
};

pub const COMMANDS: &[CommandRow] = &[
    CommandRow {
        name: "sinter",
        summary: "Returns the members that all of several sets have.",
        complexity: "O(N*M) with N the size of the smallest set and M the number of sets",
        run: Run::OnKeys(sinter),
        ..SUNION
    },
    SINTERCARD,
    CommandRow {
        name: "sunioncard",
        since: "8.10.0",
        summary: "Counts the members that any of several sets has.",
        complexity: "O(N) in the number of members of all sets but the largest",
        syntax: "numkeys key [key ...] [APPROX] [LIMIT limit]",
        run: Run::OnKeys(sunioncard),
        ..SINTERCARD
    },
    CommandRow {
        name: "sdiffcard",
        since: "8.10.0",
        summary: "Counts the members of a set that none of several others has.",
        complexity: "O(N*M) with N the size of the first set and M the number of sets",
        run: Run::OnKeys(sdiffcard),
        ..SINTERCARD
    },
    CommandRow {
        name: "sinterstore",
        summary: "Stores the members that all of several sets have.",
        complexity: "O(N*M) with N the size of the smallest set and M the number of sets",
        run: Run::OnKeys(sinterstore),
        ..SUNIONSTORE
    },
    SUNION,
    SUNIONSTORE,
    CommandRow {
        name: "sdiff",
        summary: "Returns the members that only the first of several sets has.",
        run: Run::OnKeys(sdiff),
        ..SUNION
    },
    CommandRow {
        name: "sdiffstore",
        summary: "Stores the members that only the first of several sets has.",
        run: Run::OnKeys(sdiffstore),
        ..SUNIONSTORE
    },
];
