//! The commands of time series, with the replies of Redis 8.
//!
//! A rule lets a command use keys that it does not name. In a cluster these have the slot of the named key. Without cluster mode
//! they may be anywhere, and are borrowed if another core has them (`engine::loans`, `runtime::cores::linked_slots`).
//! The commands that select by labels are in `commands::search::series`.

mod creation;
mod links;
mod reads;
mod writes;

pub use links::{check_rename, follow_rename, forget_links};

use crate::commands::data::footprints;
use crate::config::NotifyFlags;
use crate::engine::context::DataContext;
use crate::engine::error::CommandError;
use crate::engine::row::{CommandRow, Run};
use crate::engine::spec::{Access, Arity, Flags, Group, Keys};
use crate::keyspace::modules::time_series::{Direction, Limits, Refusal, TimeSeries};
use crate::keyspace::{Key, Lookup, Value};

const NO_KEY: CommandError = CommandError::text_static("ERR TSDB: the key does not exist");
const OTHER_TYPE: CommandError =
    CommandError::text_static("ERR WRONGTYPE Operation against a key holding the wrong kind of value");

fn refused(refusal: Refusal) -> CommandError {
    CommandError::formatted(refusal.into_owned())
}

/// The series that a lookup has found.
fn series_of(value: Option<Value<'_>>) -> Result<&TimeSeries, CommandError> {
    value.ok_or(NO_KEY)?.collection().map_err(|_| OTHER_TYPE)
}

/// The series at a key. Counts no hit or miss.
fn existing<'c>(cx: &'c mut DataContext<'_>, key: Key<'_>) -> Result<&'c TimeSeries, CommandError> {
    series_of(cx.keyspace.peek(cx.db(), key))
}

/// Changes the series at a key, if there is one. `change` returns whether it has changed anything, and so does this.
fn edit(cx: &mut DataContext<'_>, key: Key<'_>, change: &mut dyn FnMut(&mut TimeSeries) -> bool) -> bool {
    let mut entry = cx.keyspace.write(cx.db(), key);
    let has_changed = entry.collection_mut().ok().flatten().is_some_and(change);
    entry.commit(has_changed.into());
    has_changed
}

/// A primary or a file may have more than a client may ask for.
fn limits(cx: &DataContext<'_>) -> Limits {
    if cx.has_size_limits() { Limits::OF_CLIENTS } else { Limits::STORED }
}

/// Whether a replayed command names a key that this node lacks. Redis does not pass on the series that its
/// `ts-compaction-policy` creates.
fn is_only_on_primary(cx: &mut DataContext<'_>, key: Key<'_>) -> bool {
    !cx.has_strict_arguments() && cx.keyspace.inspect(cx.db(), key, Lookup::Quiet).is_none()
}

fn notify(cx: &mut DataContext<'_>, event: &'static str, key: &[u8]) {
    cx.notify(NotifyFlags::MODULE, event, key);
}

/// The first argument. With `Keys::At`, the gate would not ask whether a request needs other keys.
const fn first_key(access: Access) -> Keys {
    Keys::Range { first: 1, last: 1, step: 1, access }
}

const WITH_RULES: Access = Access::CHANGE_AND_RETURN.with(&footprints::USES_RULES);

const GET: CommandRow = CommandRow {
    name: "ts.get",
    arity: Arity::AtLeast(2),
    flags: Flags::READONLY.and(Flags::MODULE),
    traits: &[],
    keys: first_key(Access::READ.with(&footprints::READS_SAMPLES)),
    group: Group::Module,
    since: "8.0.0",
    summary: "Returns the newest sample of a time series.",
    complexity: "O(1)",
    syntax: "key [LATEST]",
    run: Run::OnKeys(reads::get),
};

const RANGE: CommandRow = CommandRow {
    name: "ts.range",
    arity: Arity::AtLeast(4),
    flags: GET.flags.and(Flags::SLICED),
    summary: "Returns the samples of a time series between two times, or their aggregates by bucket.",
    complexity: "O(N) in the number of samples between the times",
    syntax: "key from to [LATEST] [FILTER_BY_TS timestamp [timestamp ...]] [FILTER_BY_VALUE <lowest highest>] \
        [COUNT count] [ALIGN alignment] [AGGREGATION <aggregators bucket>] [BUCKETTIMESTAMP edge] [EMPTY]",
    run: Run::OnKeys(|cx, args| reads::range(cx, args, "ts.range", Direction::Forward)),
    ..GET
};

const DEL: CommandRow = CommandRow {
    name: "ts.del",
    arity: Arity::Exactly(4),
    flags: Flags::WRITE.and(Flags::MODULE),
    keys: first_key(WITH_RULES),
    summary: "Removes the samples of a time series between two times.",
    complexity: "O(N) in the number of removed samples",
    syntax: "key from to",
    run: Run::OnKeys(writes::remove),
    ..GET
};

const ADD: CommandRow = CommandRow {
    name: "ts.add",
    arity: Arity::AtLeast(4),
    flags: DEL.flags.and(Flags::DENYOOM),
    summary: "Adds a sample to a time series, which it creates if needed.",
    complexity: "O(M) in the number of rules",
    syntax: "key timestamp value [RETENTION milliseconds] [ENCODING encoding] [CHUNK_SIZE size] \
        [DUPLICATE_POLICY policy] [ON_DUPLICATE override] [IGNORE <duration difference>] [LABELS <label value> \
        [<label value> ...]]",
    run: Run::OnKeys(writes::add),
    ..DEL
};

const INCRBY: CommandRow = CommandRow {
    name: "ts.incrby",
    arity: Arity::AtLeast(3),
    summary: "Adds a sample whose value is higher than the newest by a number.",
    syntax: "key value [TIMESTAMP timestamp] [RETENTION milliseconds] [ENCODING encoding] [CHUNK_SIZE size] \
        [DUPLICATE_POLICY policy] [IGNORE <duration difference>] [LABELS <label value> [<label value> ...]]",
    run: Run::OnKeys(|cx, args| writes::add_to_newest(cx, args, "ts.incrby", 1.0)),
    ..ADD
};

const CREATE: CommandRow = CommandRow {
    name: "ts.create",
    arity: Arity::AtLeast(2),
    flags: Flags::WRITE.and(Flags::DENYOOM).and(Flags::MODULE),
    keys: Keys::At(1, Access::CHANGE_AND_RETURN),
    summary: "Creates an empty time series.",
    complexity: "O(1)",
    syntax: "key [RETENTION milliseconds] [ENCODING encoding] [CHUNK_SIZE size] [DUPLICATE_POLICY policy] \
        [IGNORE <duration difference>] [LABELS <label value> [<label value> ...]]",
    run: Run::OnKeys(creation::create),
    ..ADD
};

const CREATERULE: CommandRow = CommandRow {
    name: "ts.createrule",
    arity: Arity::AtLeast(6),
    keys: Keys::Pair(1, WITH_RULES, Access::CHANGE),
    summary: "Lets one time series get the aggregates of another, one for each bucket of time.",
    syntax: "sourcekey destkey AGGREGATION <aggregator bucket> [alignment]",
    run: Run::OnKeys(links::create_rule),
    ..ADD
};

/// The rows of this family.
pub const COMMANDS: &[CommandRow] = &[
    GET,
    RANGE,
    DEL,
    ADD,
    INCRBY,
    CREATE,
    CREATERULE,
    CommandRow {
        name: "ts.revrange",
        summary: "Returns a range of a time series, the newest sample first.",
        run: Run::OnKeys(|cx, args| reads::range(cx, args, "ts.revrange", Direction::Backward)),
        ..RANGE
    },
    CommandRow {
        name: "ts.info",
        keys: first_key(Access::READ.with(&footprints::USES_RULES)),
        summary: "Returns the options, labels, rules and size of a time series.",
        syntax: "key [DEBUG]",
        run: Run::OnKeys(reads::info),
        ..GET
    },
    CommandRow {
        name: "ts.madd",
        keys: Keys::Range { first: 1, last: -1, step: 3, access: WITH_RULES },
        summary: "Adds samples to time series that exist.",
        complexity: "O(N * M) in the numbers of samples and of rules",
        syntax: "<key timestamp value> [<key timestamp value> ...]",
        run: Run::OnKeys(writes::add_many),
        ..ADD
    },
    CommandRow {
        name: "ts.decrby",
        summary: "Adds a sample whose value is lower than the newest by a number.",
        run: Run::OnKeys(|cx, args| writes::add_to_newest(cx, args, "ts.decrby", -1.0)),
        ..INCRBY
    },
    CommandRow {
        name: "ts.alter",
        summary: "Changes the options or the labels of a time series.",
        syntax: "key [RETENTION milliseconds] [CHUNK_SIZE size] [DUPLICATE_POLICY policy] \
            [IGNORE <duration difference>] [LABELS <label value> [<label value> ...]]",
        run: Run::OnKeys(creation::alter),
        ..CREATE
    },
    CommandRow {
        name: "ts.deleterule",
        arity: Arity::Exactly(3),
        flags: DEL.flags,
        summary: "Ends a compaction rule. Both time series stay.",
        syntax: "sourcekey destkey",
        run: Run::OnKeys(links::delete_rule),
        ..CREATERULE
    },
];
