//! SORT and SORT_RO: the elements of a list, a set or a sorted set in order, or what keys named after them hold.
//!
//! `options` reads what is asked for, `pattern` looks values up. The elements are copied out first, because looking up the
//! values of other keys may change the keyspace (expiry, access dates); sorting moves indexes only.
//!
//! Text is compared byte by byte up to a NUL, as Redis does in the C locale.

mod options;
mod pattern;

use std::cmp::Ordering;

use options::{Options, Reach};
use pattern::{Found, Pattern};

use crate::base::account::Account;
use crate::base::number::parse_f64;
use crate::commands::data::footprints;
use crate::config::NotifyFlags;
use crate::engine::arguments::{is_word, text};
use crate::engine::context::DataContext;
use crate::engine::error::CommandError;
use crate::engine::row::{CommandRow, Run};
use crate::engine::spec::{Access, Arity, CommandResult, Flags, Group, Keys};
use crate::keyspace::list::{End, Incoming, List};
use crate::keyspace::listpack::Digits;
use crate::keyspace::sorted_set::SortedSet;
use crate::keyspace::{Edit, Object, StringValue, Value, ValueKind};
use crate::resp::{Args, BULK_BYTES_MIN, Reply};

/// SORT key [BY pattern] [LIMIT offset count] [GET pattern ...] [ASC | DESC] [ALPHA] [STORE destination].
fn sort(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    run(cx, args, true)
}

/// SORT_RO: SORT without STORE.
fn sort_ro(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    run(cx, args, false)
}

fn run(cx: &mut DataContext<'_>, args: &Args<'_>, may_store: bool) -> CommandResult {
    let reach = Reach {
        only_slot: cx.config.cluster_enabled.then(|| cx.key(&args[1]).slot),
        may_read_any_key: cx.may_read_any_key(args),
    };
    let mut options = Options::parse(args, may_store, reach)?;
    let (elements, wanted) = gather(cx, &args[1], &mut options)?;
    let order = if options.unsorted { Vec::new() } else { sorted(cx, &elements, &options, wanted.end)? };
    let chosen = wanted.map(|place| elements.get(order.get(place).copied().unwrap_or(place)));
    match options.store_at.map(|at| &args[at]) {
        None => reply(cx, chosen, &options.get),
        Some(destination) => {
            let has_patterns = !options.get.is_empty() || options.by.is_some_and(|by| by.depends_on_element());
            let changes_before = *cx.keyspace.dirty_mut();
            store(cx, chosen, &options.get, destination);
            if has_patterns && cx.config.cluster_enabled && cx.journals() && *cx.keyspace.dirty_mut() != changes_before
            {
                journal_stored(cx, destination);
            }
        }
    }
    Ok(())
}

// ---- elements -----------------------------------------------------------------------------------------------------------

/// Texts one behind the other.
#[derive(Default)]
struct Texts {
    bytes: Vec<u8>,
    ends: Vec<usize>,
}

impl Texts {
    fn push(&mut self, text: &[u8]) {
        self.bytes.extend_from_slice(text);
        self.ends.push(self.bytes.len());
    }

    fn len(&self) -> usize {
        self.ends.len()
    }

    fn get(&self, index: usize) -> &[u8] {
        let start = index.checked_sub(1).map_or(0, |before| self.ends[before]);
        &self.bytes[start..self.ends[index]]
    }

    fn sorted(&self) -> Texts {
        let mut all: Vec<&[u8]> = (0..self.len()).map(|index| self.get(index)).collect();
        all.sort_unstable();
        let mut sorted = Texts::default();
        all.into_iter().for_each(|text| sorted.push(text));
        sorted
    }
}

/// Copies the elements out: all of them, or those that are wanted where the order of the key stays. Also says at which
/// places the wanted ones stand once the elements are in order. Copies none if the reply has no room for them.
///
/// # Errors
/// `WrongType`, or sorting would exceed `maxmemory-work`.
fn gather(
    cx: &mut DataContext<'_>,
    name: &[u8],
    options: &mut Options<'_>,
) -> Result<(Texts, std::ops::Range<usize>), CommandError> {
    let is_in_script = cx.is_in_script();
    let (db, key) = (cx.db(), cx.key(name));
    let mut texts = Texts::default();
    let mut digits = Digits::new();
    let budget = cx.work_budget();
    let object = match cx.keyspace.read(db, key) {
        None => return Ok((texts, 0..0)),
        Some(Value::Object(object)) => object,
        Some(Value::String(_)) => return Err(CommandError::WrongType),
    };
    if options.store_at.is_none() && !cx.reply.expect(least_reply_bytes(object, options)) {
        return Ok((texts, 0..0));
    }
    if let Some(budget) = budget.filter(|_| !options.unsorted) {
        budget.check(sorting_bytes(object))?;
    }
    let is_sorted_set = object.kind() == ValueKind::SortedSet;
    match object {
        Object::List(list) if options.unsorted => {
            let wanted = options.range(list.len());
            let (start, from) =
                if options.descending { (list.len() - wanted.end, End::Back) } else { (wanted.start, End::Front) };
            list.for_each(start, wanted.len(), from, |item| texts.push(item.as_bytes(&mut digits)));
        }
        Object::SortedSet(set) if options.unsorted => {
            let (len, wanted) = (set.len(), options.range(set.len()));
            let ranks = if options.descending { len - wanted.end..len - wanted.start } else { wanted };
            let members = set.walk(ranks, options.descending);
            members.for_each(|(member, _)| texts.push(member.as_bytes(&mut digits)));
        }
        Object::List(list) => list.for_each(0, list.len(), End::Front, |item| texts.push(item.as_bytes(&mut digits))),
        Object::SortedSet(set) => set.iter().for_each(|(member, _)| texts.push(member.as_bytes(&mut digits))),
        Object::Set(set) => {
            // What is stored must not depend on the order in which this set happens to have its members.
            if options.unsorted && (options.store_at.is_some() || is_in_script) {
                (options.unsorted, options.alpha, options.by) = (false, true, None);
            }
            set.iter().for_each(|member| texts.push(member.as_bytes(&mut digits)));
            // Members with equal texts as weights stay in the order in which they come.
            if options.store_at.is_some() && options.alpha && options.by.is_some() {
                texts = texts.sorted();
            }
            let wanted = options.range(texts.len());
            return Ok((texts, wanted));
        }
        Object::Hash(_) | Object::Stream(_) | Object::Module(_) => return Err(CommandError::WrongType),
    }
    if is_sorted_set {
        enlarge(cx, name);
    }
    let wanted = if options.unsorted { 0..texts.len() } else { options.range(texts.len()) };
    Ok((texts, wanted))
}

/// The number of elements of a list, a set or a sorted set. 0 for any other value.
fn elements_count(object: &Object) -> usize {
    match object {
        Object::List(list) => list.len(),
        Object::Set(set) => set.len(),
        Object::SortedSet(set) => set.len(),
        Object::Hash(_) | Object::Stream(_) | Object::Module(_) => 0,
    }
}

/// The least size of the reply without STORE. A sort by numbers may fail, and then has only an error.
fn least_reply_bytes(object: &Object, options: &Options<'_>) -> usize {
    const NULL_BYTES: usize = b"_\r\n".len();
    if !(options.alpha || options.unsorted) {
        return 0;
    }
    let bytes_each = if options.get.is_empty() { BULK_BYTES_MIN } else { options.get.len() * NULL_BYTES };
    options.range(elements_count(object)).len().saturating_mul(bytes_each)
}

/// About the least memory that sorting takes: for each element a copy, its end, its weight and its place.
fn sorting_bytes(object: &Object) -> usize {
    const SAMPLES_COUNT: usize = 1024;
    match elements_count(object) {
        0 => 0,
        count => (object.memory_bytes(SAMPLES_COUNT) / 2).max(count * 3 * size_of::<usize>()),
    }
}

/// Redis makes a sorted set large for good before it sorts it, and OBJECT ENCODING tells.
fn enlarge(cx: &mut DataContext<'_>, name: &[u8]) {
    let _scope = Account::Data.enter();
    let (db, key, limits) = (cx.db(), cx.key(name), super::sorted_sets::limits(cx));
    _ = cx.keyspace.write(db, key).edit(|set: &mut Edit<'_, SortedSet>| set.expect(usize::MAX, 0, limits));
}

// ---- order --------------------------------------------------------------------------------------------------------------

/// What the elements are sorted by, in the order of the elements.
enum Weights<'a> {
    Numbers(Vec<f64>),
    /// `None` where a pattern leads to nothing. Those come first.
    Texts(Vec<Option<&'a [u8]>>),
}

/// Indexes of the elements in order, at least for the first `wanted` places.
///
/// # Errors
/// Something that is to be sorted by number is none.
fn sorted(
    cx: &mut DataContext<'_>,
    elements: &Texts,
    options: &Options<'_>,
    wanted: usize,
) -> Result<Vec<usize>, CommandError> {
    // What is stored is compared beyond a NUL, too, so that it is the same on every node.
    let compared = |bytes| if options.store_at.is_some() { bytes } else { text(bytes) };
    let mut found = Texts::default();
    let weights = match (options.alpha, &options.by) {
        (true, None) => Weights::Texts((0..elements.len()).map(|index| Some(compared(elements.get(index)))).collect()),
        (true, Some(by)) => {
            let places = look_up_texts(cx, elements, by, &mut found);
            Weights::Texts(places.into_iter().map(|place| Some(compared(found.get(place?)))).collect())
        }
        (false, by) => Weights::Numbers(numbers(cx, elements, by.as_ref())?),
    };
    let compare = |one: &usize, other: &usize| {
        let ordering = weights.compare(elements, *one, *other);
        // Equal ones stay in the order in which they came.
        if options.descending { ordering.reverse() } else { ordering }.then(one.cmp(other))
    };
    let mut order: Vec<usize> = (0..elements.len()).collect();
    if wanted < order.len() {
        order.select_nth_unstable_by(wanted, compare);
        order.truncate(wanted);
    }
    order.sort_unstable_by(compare);
    Ok(order)
}

impl Weights<'_> {
    /// Compares two elements.
    fn compare(&self, elements: &Texts, one: usize, other: usize) -> Ordering {
        match self {
            Weights::Numbers(numbers) => {
                let ordering = numbers[one].partial_cmp(&numbers[other]).unwrap_or(Ordering::Equal);
                ordering.then_with(|| elements.get(one).cmp(elements.get(other)))
            }
            Weights::Texts(texts) => texts[one].cmp(&texts[other]),
        }
    }
}

/// The numbers that elements, or the values that a pattern leads to, spell; 0 where there is no value.
fn numbers(cx: &mut DataContext<'_>, elements: &Texts, by: Option<&Pattern<'_>>) -> Result<Vec<f64>, CommandError> {
    let (db, mut name, mut digits) = (cx.db(), Vec::new(), Digits::new());
    let (mut all_spelled, is_replayed) = (true, !cx.has_strict_arguments());
    let mut number = |text: &[u8]| {
        let number = parse_f64(text).or_else(|| spelled(text).filter(|_| is_replayed));
        all_spelled &= number.is_some();
        number.unwrap_or(0.0)
    };
    let numbers = (0..elements.len()).map(|index| {
        let element = elements.get(index);
        match by {
            None => number(element),
            Some(by) => match by.look_up(cx.keyspace, db, element, &mut name) {
                Some(found) => number(found.as_bytes(&mut digits)),
                None => 0.0,
            },
        }
    });
    let numbers = numbers.collect();
    if all_spelled {
        Ok(numbers)
    } else {
        Err(CommandError::text_static("ERR One or more scores can't be converted into double"))
    }
}

/// A number as C's `strtod` reads it: after white space, up to a NUL. An empty text is 0. Redis 7 sorts such texts,
/// so its stream and older files can have a SORT of them.
fn spelled(bytes: &[u8]) -> Option<f64> {
    let text = text(bytes);
    if text.is_empty() {
        return Some(0.0);
    }
    let is_space = |byte: &u8| matches!(byte, b' ' | b'\t'..=b'\r');
    let begin = text.iter().position(|byte| !is_space(byte))?;
    parse_f64(&text[begin..]).filter(|number| !number.is_subnormal())
}

/// Appends the texts that a pattern leads to. Returns for each element the index of its text, if it has one.
fn look_up_texts(
    cx: &mut DataContext<'_>,
    elements: &Texts,
    by: &Pattern<'_>,
    texts: &mut Texts,
) -> Vec<Option<usize>> {
    let (db, mut name, mut digits) = (cx.db(), Vec::new(), Digits::new());
    let places = (0..elements.len()).map(|index| {
        let found = by.look_up(cx.keyspace, db, elements.get(index), &mut name)?;
        texts.push(found.as_bytes(&mut digits));
        Some(texts.len() - 1)
    });
    places.collect()
}

// ---- results ------------------------------------------------------------------------------------------------------------

/// Replies the elements, or for each what the patterns lead to.
fn reply<'e>(cx: &mut DataContext<'_>, chosen: impl ExactSizeIterator<Item = &'e [u8]>, get: &[Pattern<'_>]) {
    let (db, mut name) = (cx.db(), Vec::new());
    cx.reply.array(chosen.len() * get.len().max(1));
    for element in chosen {
        if get.is_empty() {
            cx.reply.bulk(element);
        }
        for pattern in get {
            write_found(&mut cx.reply, pattern.look_up(cx.keyspace, db, element, &mut name));
        }
    }
}

fn write_found(reply: &mut Reply<'_>, found: Option<Found<'_>>) {
    match found {
        None => reply.null(),
        Some(Found::String(StringValue::Shared(bytes))) => reply.bulk_shared(bytes),
        Some(found) => reply.bulk(found.as_bytes(&mut Digits::new())),
    }
}

/// Puts a list of them in place of what is at `destination`, and replies its length. An empty one removes the key.
fn store<'e>(
    cx: &mut DataContext<'_>,
    chosen: impl ExactSizeIterator<Item = &'e [u8]>,
    get: &[Pattern<'_>],
    destination: &[u8],
) {
    let (db, mut name, mut digits) = (cx.db(), Vec::new(), Digits::new());
    let limits = super::lists::limits(cx);
    let mut list = List::large(limits);
    for element in chosen {
        if get.is_empty() {
            list.push(End::Back, Incoming::copied(element));
        }
        for pattern in get {
            let found = pattern.look_up(cx.keyspace, db, element, &mut name);
            // A copy, because the buffer of a string may be a short-lived one that counts for no limit.
            let bytes = found.map_or(&b""[..], |found| found.as_bytes(&mut digits));
            list.push(End::Back, Incoming::copied(bytes));
        }
    }
    list.built(limits);
    let count = list.len();
    let key = cx.key(destination);
    let mut entry = cx.keyspace.write(db, key);
    if count > 0 {
        entry.set_collection(list);
        entry.set_expiry(None);
        // Storing has counted one.
        entry.commit(count as u64 - 1);
        cx.notify(NotifyFlags::LIST, "sortstore", destination);
    } else if entry.remove() {
        cx.notify(NotifyFlags::GENERIC, "del", destination);
    }
    cx.reply.integer(count as i64);
}

/// Records the stored list in place of the request. Redis 7 refuses patterns in a cluster, and the target of a slot
/// migration may not have the keys that they name yet.
fn journal_stored(cx: &mut DataContext<'_>, destination: &[u8]) {
    const ELEMENTS_PER_COMMAND: usize = 1024;
    let mut elements = Texts::default();
    if let Some(Value::Object(Object::List(list))) = cx.keyspace.glance(cx.db(), cx.key(destination)) {
        let mut digits = Digits::new();
        list.for_each(0, list.len(), End::Front, |item| elements.push(item.as_bytes(&mut digits)));
    }
    cx.journal_as_removal(destination, true);
    for first in (0..elements.len()).step_by(ELEMENTS_PER_COMMAND) {
        let some = (first..elements.len()).take(ELEMENTS_PER_COMMAND).map(|index| elements.get(index));
        cx.journal_as(&[&b"RPUSH"[..], destination].into_iter().chain(some).collect::<Vec<_>>());
    }
}

// ---- rows ---------------------------------------------------------------------------------------------------------------

/// The key that is sorted, and the one behind the last STORE, as the handler finds it. It stores nothing if an option is wrong.
fn keys(args: &Args<'_>, found: &mut Vec<usize>) -> Result<(), CommandError> {
    found.push(1);
    found.extend(match Options::parse(args, true, Reach::ANY_KEY) {
        Ok(options) => options.store_at,
        Err(_) => apparent_destination(args),
    });
    Ok(())
}

/// What Redis takes for the destination of a request whose options are wrong.
fn apparent_destination(args: &Args<'_>) -> Option<usize> {
    let (mut destination, mut index) = (None, 2);
    while let Some(word) = args.get(index) {
        if is_word(word, "STORE") && index + 1 < args.len() {
            destination = Some(index + 1);
        }
        index += match word {
            _ if is_word(word, "LIMIT") => 3,
            _ if is_word(word, "GET") || is_word(word, "BY") => 2,
            _ => 1,
        };
    }
    destination
}

/// The key that is sorted.
fn key(_args: &Args<'_>, found: &mut Vec<usize>) -> Result<(), CommandError> {
    found.push(1);
    Ok(())
}

const SORT: CommandRow = CommandRow {
    name: "sort",
    arity: Arity::AtLeast(2),
    flags: Flags::WRITE.and(Flags::DENYOOM).and(Flags::DANGEROUS).and(Flags::SORTS),
    traits: &[],
    keys: Keys::AtAndFound {
        at: 1,
        access: Access::READ.with(&footprints::SORT),
        finder: keys,
        more: &[Access::READ, Access::WRITE],
    },
    group: Group::Generic,
    since: "1.0.0",
    summary: "Sorts a list, a set or a sorted set, and returns or stores the result.",
    complexity: "O(N+M*log(M)) with N elements of which M are returned, O(N) where the order stays",
    syntax: "key [BY by-pattern] [LIMIT offset count] [GET get-pattern [GET get-pattern ...]] [ASC | DESC] [ALPHA] \
             [STORE destination]",
    run: Run::OnKeys(sort),
};

pub const COMMANDS: &[CommandRow] = &[
    SORT,
    CommandRow {
        name: "sort_ro",
        flags: Flags::READONLY.and(Flags::DANGEROUS).and(Flags::SORTS),
        keys: Keys::AtAndFound {
            at: 1,
            access: Access::READ.with(&footprints::SORT),
            finder: key,
            more: &[Access::READ],
        },
        since: "7.0.0",
        summary: "Returns a list, a set or a sorted set in order.",
        syntax: "key [BY by-pattern] [LIMIT offset count] [GET get-pattern [GET get-pattern ...]] [ASC | DESC] [ALPHA]",
        run: Run::OnKeys(sort_ro),
        ..SORT
    },
];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resp::ArgsBuf;

    #[test]
    fn numbers_are_read_as_strtod_does() {
        for (text, number) in [
            (&b""[..], Some(0.0)),
            (b"12", Some(12.0)),
            (b" \t\n12", Some(12.0)),
            (b"12 ", None),
            (b" ", None),
            (b"12\0abc", Some(12.0)),
            (b"\0abc", Some(0.0)),
            (b"-inf", Some(f64::NEG_INFINITY)),
            (b"0x10", Some(16.0)),
            (b"nan", None),
            (b"1e400", None),
            (b"1e-310", None),
            (b"abc", None),
        ] {
            assert_eq!(spelled(text), number, "{}", String::from_utf8_lossy(text));
        }
    }

    #[test]
    fn the_last_store_names_the_second_key() {
        let found = |line: &str| {
            let args: ArgsBuf = line.split(' ').collect();
            let mut found = Vec::new();
            keys(&args.as_args(), &mut found).unwrap();
            found
        };
        assert_eq!(found("sort k"), [1]);
        assert_eq!(found("sort k store a"), [1, 3]);
        assert_eq!(found("sort k store a desc STORE b"), [1, 6]);
        assert_eq!(found("sort k by store get store limit store store"), [1]);
        assert_eq!(found("sort k alpha store"), [1]);
    }

    #[test]
    fn patterns_stay_in_the_slot_only_with_its_hash_tag_before_the_star() {
        for (options, stays) in [
            ("get # by nosort", true),
            ("by {a}w_* get x{a}*->f", true),
            ("by {b}w_*", false),
            ("get {a}* get a*", false),
            ("get *{a}", false),
            ("get {}{a}*", false),
            ("get {a*}", false),
        ] {
            let args: crate::resp::ArgsBuf = format!("sort {{a}}list {options}").split(' ').collect();
            let reach = Reach { only_slot: Some(crate::base::slot::key_slot(b"a")), may_read_any_key: true };
            assert_eq!(Options::parse(&args.as_args(), true, reach).is_ok(), stays, "{options}");
        }
    }
}
