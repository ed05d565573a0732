//! Reading on from an id in several streams, waiting for entries if need be: XREAD, and XREADGROUP for a consumer of a group.
//!
//! Both look at all streams before they reply or change anything, then go over them again to give out what is there. Where
//! nothing is, and BLOCK was given, the client waits and the handler is run again (`blocking`).

use super::ids;
use super::recorded::{Recorded, announce_consumer};
use super::{at_most, no_group_to_read, now_ms, reply_entry, reply_id, reply_id_and_fields};
use crate::base::number::parse_i64;
use crate::engine::arguments::{integer, is_word, text};
use crate::engine::context::DataContext;
use crate::engine::error::CommandError;
use crate::engine::row::{CommandRow, Run};
use crate::engine::spec::{Access, Arity, CommandResult, Flags, Group, Keys};
use crate::engine::waiters::{Nothing, Timeout, Wait};
use crate::keyspace::ValueKind;
use crate::keyspace::stream::{self, ConsumerId, Entry, IdText, Log, Pending, Stream, StreamId};
use crate::resp::{Args, ArgsBuf, Deferred, Reply, RespVersion};

/// A consumer that waits with CLAIM looks at the pending entries again after its least idle time, but not sooner than
/// this, unless it knows of an entry that is due earlier.
const CLAIM_RETRY_MS_MIN: i64 = 1000;

/// XREAD [COUNT count] [BLOCK milliseconds] STREAMS key [key ...] id [id ...].
fn xread(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let request = Request::parse(args, None)?;
    for (name, after) in request.streams(args) {
        let (db, key) = (cx.db(), cx.key(name));
        let stream = cx.keyspace.read_as::<Stream>(db, key)?;
        read_after(after, stream)?;
    }
    let mut answer = Answer::new(&request, &cx.reply);
    for (name, after) in request.streams(args) {
        let (db, key) = (cx.db(), cx.key(name));
        let Some(stream) = cx.keyspace.read_as::<Stream>(db, key)? else { continue };
        let after = read_after(after, Some(stream))?;
        if has_more(&stream.log, after) && answer.totals.have_room(&cx.reply) {
            answer.begin_stream(&mut cx.reply, name);
            let start = after.next().unwrap_or(StreamId::MAX);
            let (array, mut replied) = (cx.reply.begin_array(), 0);
            for entry in stream.log.range(start, StreamId::MAX).take(at_most(request.count)) {
                if !answer.totals.take_entry(&cx.reply) {
                    break;
                }
                reply_entry(&mut cx.reply, &entry);
                replied += 1;
            }
            cx.reply.finish(array, replied);
        }
    }
    if answer.finish(&mut cx.reply) {
        return Ok(());
    }
    let Some(timeout) = request.block else {
        cx.reply.null_array();
        return Ok(());
    };
    let resolved = resolved(cx, args, &request);
    cx.wait(request.wait(args, timeout, resolved))
}

/// XREADGROUP GROUP group consumer [COUNT count] [BLOCK milliseconds] [NOACK] STREAMS key [key ...] id [id ...]. An id asks
/// for what the consumer has not acknowledged since, `>` for what no consumer got yet. With `CLAIM min-idle-time`, `>`
/// first takes the pending entries that have been idle this long.
fn xreadgroup(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let mut names = None;
    let request = Request::parse(args, Some(&mut names))?;
    let (group, consumer) = names.ok_or(CommandError::text_static("ERR Missing GROUP option for XREADGROUP"))?;
    for (name, after) in request.streams(args) {
        let (db, key) = (cx.db(), cx.key(name));
        let stream = cx.keyspace.read_as::<Stream>(db, key)?;
        if stream.is_none_or(|stream| stream.groups.get(group).is_none()) {
            return Err(no_group_to_read(name, group));
        }
        group_after(after)?;
    }
    let mut answer = Answer::new(&request, &cx.reply);
    let mut retry_ms = request.min_idle_ms.map(|min_idle_ms| min_idle_ms.max(CLAIM_RETRY_MS_MIN).cast_unsigned());
    for (name, after) in request.streams(args) {
        let after = group_after(after)?;
        let due_in_ms = read_as_consumer(cx, &request, &mut answer, name, after, group, consumer)?;
        retry_ms = retry_ms.into_iter().chain(due_in_ms).min();
    }
    // As in Redis, of a consumer that got nothing nobody is told.
    cx.journal_nothing();
    if answer.finish(&mut cx.reply) {
        return Ok(());
    }
    match request.block {
        Some(timeout) => {
            // What CLAIM finds depends on its own argument.
            let group = request.min_idle_ms.is_none().then(|| group.into());
            cx.wait(Wait { or_removed: true, group, retry_ms, ..request.wait(args, timeout, None) })
        }
        None => {
            cx.reply.null_array();
            Ok(())
        }
    }
}

/// The options, and where keys and ids stand.
#[derive(Default)]
struct Request {
    /// 0: all.
    count: u64,
    /// MAXCOUNT and MAXSIZE, which concern all streams together.
    total_count: usize,
    total_bytes: usize,
    block: Option<Timeout>,
    no_ack: bool,
    /// The argument of CLAIM.
    min_idle_ms: Option<i64>,
    first_key: usize,
    keys_count: usize,
}

impl Request {
    /// Reads the options; `group`, which only XREADGROUP has, gets the names of group and consumer.
    fn parse<'a>(
        args: &Args<'a>,
        mut group: Option<&mut Option<(&'a [u8], &'a [u8])>>,
    ) -> Result<Request, CommandError> {
        let mut request = Request { total_count: usize::MAX, total_bytes: usize::MAX, ..Request::default() };
        let mut at = 1;
        while let Some(option) = args.get(at) {
            let value = args.get(at + 1);
            match (value, args.get(at + 2)) {
                (Some(value), _) if is_word(option, "BLOCK") => {
                    request.block = Some(Timeout::milliseconds(value)?);
                    at += 1;
                }
                (Some(value), _) if is_word(option, "COUNT") => {
                    request.count = u64::try_from(integer(value)?).unwrap_or(0);
                    at += 1;
                }
                (Some(value), _) if is_word(option, "MAXCOUNT") => {
                    request.total_count = positive(value, "ERR MAXCOUNT must be a positive integer")?;
                    at += 1;
                }
                (Some(value), _) if is_word(option, "MAXSIZE") => {
                    request.total_bytes = positive(value, "ERR MAXSIZE must be a positive integer")?;
                    at += 1;
                }
                (Some(value), _) if is_word(option, "CLAIM") => {
                    group.as_ref().ok_or(ONLY_FOR_GROUPS[2].clone())?;
                    request.min_idle_ms = Some(min_idle_ms(value)?);
                    at += 1;
                }
                (Some(_), _) if is_word(option, "STREAMS") => {
                    request.first_key = at + 1;
                    let words_count = args.len() - request.first_key;
                    if !words_count.is_multiple_of(2) {
                        return Err(unbalanced(group.is_some()));
                    }
                    request.keys_count = words_count / 2;
                    break;
                }
                (Some(name), Some(consumer)) if is_word(option, "GROUP") => {
                    *group.as_deref_mut().ok_or(ONLY_FOR_GROUPS[0].clone())? = Some((name, consumer));
                    at += 2;
                }
                _ if is_word(option, "NOACK") => {
                    group.as_ref().ok_or(ONLY_FOR_GROUPS[1].clone())?;
                    request.no_ack = true;
                }
                _ => return Err(CommandError::Syntax),
            }
            at += 1;
        }
        if request.count > request.total_count as u64 {
            return Err(CommandError::text_static("ERR MAXCOUNT must be greater than or equal to COUNT"));
        }
        if request.first_key == 0 { Err(CommandError::Syntax) } else { Ok(request) }
    }

    /// Each key with the id that was given for it.
    fn streams<'a>(&self, args: &Args<'a>) -> impl Iterator<Item = (&'a [u8], &'a [u8])> + use<'a> {
        let keys = args.iter().skip(self.first_key).take(self.keys_count);
        keys.zip(args.iter().skip(self.first_key + self.keys_count))
    }

    fn wait(&self, args: &Args<'_>, timeout: Timeout, request: Option<ArgsBuf>) -> Wait {
        let keys = self.streams(args).map(|(key, _)| key.to_vec()).collect();
        Wait { request, ..Wait::for_keys(keys, ValueKind::Stream, timeout, Nothing::NullArray) }
    }
}

/// What XREAD has not: GROUP, NOACK and CLAIM.
const ONLY_FOR_GROUPS: [CommandError; 3] = [
    CommandError::text_static("ERR The GROUP option is only supported by XREADGROUP. You called XREAD instead."),
    CommandError::text_static("ERR The NOACK option is only supported by XREADGROUP. You called XREAD instead."),
    CommandError::text_static("ERR The CLAIM option is only supported by XREADGROUP. You called XREAD instead."),
];

fn positive(argument: &[u8], refusal: &'static str) -> Result<usize, CommandError> {
    usize::try_from(integer(argument)?).ok().filter(|number| *number > 0).ok_or(CommandError::text_static(refusal))
}

fn min_idle_ms(argument: &[u8]) -> Result<i64, CommandError> {
    match parse_i64(argument) {
        Some(idle_ms @ 0..) => Ok(idle_ms),
        Some(_) => Err(CommandError::text_static("ERR min-idle-time must be a positive integer")),
        None => Err(CommandError::text_static("ERR min-idle-time is not an integer or out of range")),
    }
}

fn unbalanced(is_group: bool) -> CommandError {
    CommandError::text_static(if is_group {
        "ERR Unbalanced 'xreadgroup' list of streams: for each stream key an ID or '>' must be specified."
    } else {
        "ERR Unbalanced 'xread' list of streams: for each stream key an ID, '+', or '$' must be specified."
    })
}

/// The id behind which XREAD reads; `$` is the last one that the stream has given, and `+` reads the last entry.
fn read_after(after: &[u8], stream: Option<&Stream>) -> Result<StreamId, CommandError> {
    match text(after) {
        b"$" => Ok(stream.map_or(StreamId::MIN, |stream| stream.log.last_id())),
        b"+" => Ok(stream.and_then(|stream| stream.log.last_live_id()?.previous()).unwrap_or(StreamId::MIN)),
        b">" => Err(CommandError::text_static(
            "ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option.",
        )),
        _ => ids::strict(after, 0),
    }
}

/// From where XREADGROUP reads: the consumer's own entries behind an id, or, `None`, what is new to the group.
fn group_after(after: &[u8]) -> Result<Option<StreamId>, CommandError> {
    match text(after) {
        b"$" => Err(CommandError::text_static(
            "ERR The $ ID is meaningless in the context of XREADGROUP: you want to read the history of this consumer \
             by specifying a proper ID, or use the > ID to get new messages. The $ ID would just return an empty \
             result set.",
        )),
        b"+" => Err(CommandError::text_static(
            "ERR The + ID is meaningless in the context of XREADGROUP: you want to read the history of this consumer \
             by specifying a proper ID, or use the > ID to get new messages. The + ID would just return an empty \
             result set.",
        )),
        b">" => Ok(None),
        // Redis keeps `>` as the last possible id, and does not tell that id from it.
        _ => Ok(Some(ids::strict(after, 0)?).filter(|id| *id != StreamId::MAX)),
    }
}

fn has_more(log: &Log, after: StreamId) -> bool {
    log.last_live_id().is_some_and(|last| last > after)
}

/// The request with the ids that `$` stands for now, when it has any.
fn resolved(cx: &mut DataContext<'_>, args: &Args<'_>, request: &Request) -> Option<ArgsBuf> {
    request.streams(args).find(|(_, after)| text(after) == b"$")?;
    let mut resolved: ArgsBuf = args.iter().take(request.first_key + request.keys_count).collect();
    for (name, after) in request.streams(args) {
        if text(after) != b"$" {
            resolved.push(after);
            continue;
        }
        let (db, key) = (cx.db(), cx.key(name));
        let stream = cx.keyspace.peek(db, key).and_then(|value| value.collection::<Stream>().ok());
        let last_id = stream.map_or(StreamId::MIN, |stream| stream.log.last_id());
        resolved.push(last_id.format(&mut IdText::new()));
    }
    Some(resolved)
}

/// The streams of a reply: a map since version 3, pairs before. Begun by the first one that has something.
struct Answer {
    begun: Option<Deferred>,
    streams: usize,
    totals: Totals,
}

/// What MAXCOUNT and MAXSIZE leave for further entries.
struct Totals {
    left_count: usize,
    /// No entry begins at or behind this length of the output, except the first.
    end_bytes: usize,
    has_entry: bool,
}

impl Totals {
    fn have_room(&self, reply: &Reply<'_>) -> bool {
        self.left_count > 0 && (!self.has_entry || reply.output_bytes() < self.end_bytes)
    }

    /// No more entries than so many have room.
    fn entries_max(&self, reply: &Reply<'_>) -> usize {
        const ENTRY_BYTES_MIN: usize = 16;
        self.left_count.min(1 + self.end_bytes.saturating_sub(reply.output_bytes()) / ENTRY_BYTES_MIN)
    }

    /// Counts an entry that is about to be written. Returns false if there is no room for it.
    fn take_entry(&mut self, reply: &Reply<'_>) -> bool {
        let has_room = self.have_room(reply);
        self.left_count -= usize::from(has_room);
        self.has_entry = true;
        has_room
    }
}

impl Answer {
    fn new(request: &Request, reply: &Reply<'_>) -> Answer {
        let end_bytes = reply.output_bytes().saturating_add(request.total_bytes);
        Answer {
            begun: None,
            streams: 0,
            totals: Totals { left_count: request.total_count, end_bytes, has_entry: false },
        }
    }

    fn begin_stream(&mut self, reply: &mut Reply<'_>, name: &[u8]) {
        let is_map = reply.version() == RespVersion::V3;
        if self.begun.is_none() {
            self.begun = Some(if is_map { reply.begin_map() } else { reply.begin_array() });
        }
        if !is_map {
            reply.array(2);
        }
        reply.bulk(name);
        self.streams += 1;
    }

    /// Ends the reply; whether there is any.
    fn finish(self, reply: &mut Reply<'_>) -> bool {
        let Some(begun) = self.begun else { return false };
        reply.finish(begun, self.streams);
        true
    }
}

/// One stream of XREADGROUP. The consumer is created even when there is nothing for it. Returns in how many
/// milliseconds CLAIM could take a further entry, if that is known.
fn read_as_consumer(
    cx: &mut DataContext<'_>,
    request: &Request,
    answer: &mut Answer,
    name: &[u8],
    after: Option<StreamId>,
    group_name: &[u8],
    consumer_name: &[u8],
) -> Result<Option<u64>, CommandError> {
    let journals = if after.is_some() { cx.has_taps() } else { cx.journals() };
    let now_ms = now_ms(cx);
    // Redis has looked the key up once more by now.
    cx.keyspace.stats.hits += 1;
    let (db, key) = (cx.db(), cx.key(name));
    let mut entry = cx.keyspace.write(db, key);
    let Some(Stream { log, groups }) = entry.collection_mut::<Stream>()? else { return Ok(None) };
    let Some(group) = groups.get_mut(group_name) else { return Ok(None) };
    let mut recorded = Recorded::new(journals);
    let (consumer, is_created) = group.consumer_or_new(consumer_name, now_ms);
    group.consumer_mut(consumer).seen_ms = now_ms;
    let (idle, due_in_ms) = match request.min_idle_ms.filter(|_| after.is_none()) {
        Some(min_idle_ms) => {
            let count = at_most(request.count).min(answer.totals.entries_max(&cx.reply));
            idle_entries(log, group, min_idle_ms, count, now_ms)
        }
        None => (Vec::new(), None),
    };
    let is_served =
        (after.is_some() || !idle.is_empty() || has_more(log, group.last_id)) && answer.totals.have_room(&cx.reply);
    if is_served {
        answer.begin_stream(&mut cx.reply, name);
        let (array, totals) = (cx.reply.begin_array(), &mut answer.totals);
        let mut delivery = Delivery { reply: &mut cx.reply, totals, group, consumer, now_ms, recorded: &mut recorded };
        let count = match after {
            Some(after) => delivery.deliver_own(log, after, at_most(request.count)),
            None => {
                let claimed_count = idle.iter().take_while(|(entry, pending)| delivery.claim(entry, pending)).count();
                claimed_count + delivery.deliver_new(log, request, at_most(request.count) - claimed_count)
            }
        };
        cx.reply.finish(array, count);
    }
    entry.commit_aside(u64::from(is_created) + u64::from(is_served));
    if is_created {
        announce_consumer(cx, name, group_name, consumer_name);
        if request.no_ack {
            // Otherwise what it was given tells of it.
            cx.journal_as(&[b"XGROUP", b"CREATECONSUMER", name, group_name, consumer_name]);
        }
    }
    match after {
        Some(_) => recorded.record_for_taps(cx, name, group_name),
        None => recorded.record(cx, name, group_name),
    }
    Ok(due_in_ms)
}

/// Returns the pending entries that CLAIM takes, at most `count`, and in how many milliseconds the next one is
/// due. Entries that the stream no longer has stay pending.
fn idle_entries<'a>(
    log: &'a Log,
    group: &mut stream::Group,
    min_idle_ms: i64,
    count: usize,
    now_ms: i64,
) -> (Vec<(Entry<'a>, Pending)>, Option<u64>) {
    let mut idle = Vec::new();
    for (id, pending) in group.longest_idle_first() {
        if idle.len() >= count {
            break;
        }
        if !pending.is_idle_for(min_idle_ms, now_ms) {
            let due_in_ms = pending.delivered_ms.saturating_add(min_idle_ms).saturating_sub(now_ms);
            return (idle, Some(due_in_ms.max(1).cast_unsigned()));
        }
        idle.extend(log.get(id).map(|entry| (entry, pending)));
    }
    (idle, None)
}

/// Gives entries to one consumer, as elements of the reply.
struct Delivery<'a, 'r> {
    reply: &'a mut Reply<'r>,
    totals: &'a mut Totals,
    group: &'a mut stream::Group,
    consumer: ConsumerId,
    now_ms: i64,
    recorded: &'a mut Recorded,
}

impl Delivery<'_, '_> {
    /// Moves a pending entry to the consumer. NOACK does not apply to it. Returns false if the reply has no room for it.
    fn claim(&mut self, entry: &Entry<'_>, before: &Pending) -> bool {
        if !self.totals.take_entry(self.reply) {
            return false;
        }
        self.reply_with_history(entry, self.now_ms.saturating_sub(before.delivered_ms).max(0), before.deliveries);
        let deliveries = before.deliveries.saturating_add(1);
        self.group.assign(entry.id(), Pending { delivered_ms: self.now_ms, deliveries, consumer: self.consumer });
        self.group.consumer_mut(self.consumer).active_ms = self.now_ms;
        self.recorded.claim_of(entry.id(), self.group);
        true
    }

    /// Delivers up to `count` entries that the group has not read, and returns their number. They become pending, unless
    /// NOACK is given.
    fn deliver_new(&mut self, log: &Log, request: &Request, count: usize) -> usize {
        let Some(start) = self.group.last_id.next() else { return 0 };
        let mut replied = 0;
        for entry in log.range(start, StreamId::MAX).take(count) {
            if !self.totals.take_entry(self.reply) {
                break;
            }
            self.group.advance(log, entry.id());
            match request.min_idle_ms {
                Some(_) => self.reply_with_history(&entry, 0, 0),
                None => reply_entry(self.reply, &entry),
            }
            if !request.no_ack {
                self.group.deliver(entry.id(), self.consumer, self.now_ms);
                self.recorded.claim_of(entry.id(), self.group);
            }
            replied += 1;
        }
        if replied > 0 {
            self.recorded.place_of(self.group);
        }
        replied
    }

    /// Delivers up to `count` entries behind `after` once more that wait for the consumer, and returns their number. Those
    /// that were deleted since have no fields.
    fn deliver_own(&mut self, log: &Log, after: StreamId, count: usize) -> usize {
        let mut replied = 0;
        let mut start = after.next();
        while let Some(from) = start.filter(|_| replied < count) {
            let next = self.group.consumer(self.consumer).pending().range(from..).next().copied();
            let Some(id) = next.filter(|_| self.totals.take_entry(self.reply)) else { break };
            match log.get(id) {
                Some(entry) => {
                    reply_entry(self.reply, &entry);
                    self.group.redeliver(id, self.now_ms);
                    self.recorded.claim_of(id, self.group);
                }
                None => {
                    self.reply.array(2);
                    reply_id(self.reply, id);
                    self.reply.null_array();
                }
            }
            replied += 1;
            start = id.next();
        }
        replied
    }

    /// With CLAIM, each entry comes with its idle time and the number of its earlier deliveries.
    fn reply_with_history(&mut self, entry: &Entry<'_>, idle_ms: i64, deliveries: i64) {
        self.reply.array(4);
        reply_id_and_fields(self.reply, entry);
        self.reply.integer(idle_ms);
        self.reply.integer(deliveries);
    }
}

/// Finds the keys as the handlers do; where they would find an error, there are none.
fn find_keys(args: &Args<'_>, found: &mut Vec<usize>) -> Result<(), CommandError> {
    let mut at = 1;
    while let Some(option) = args.get(at) {
        match () {
            _ if ["BLOCK", "COUNT", "MAXCOUNT", "MAXSIZE", "CLAIM"].iter().any(|name| is_word(option, name)) => at += 2,
            _ if is_word(option, "GROUP") => at += 3,
            _ if is_word(option, "NOACK") => at += 1,
            _ if is_word(option, "STREAMS") => {
                let words_count = args.len() - at - 1;
                if words_count.is_multiple_of(2) {
                    found.extend(at + 1..at + 1 + words_count / 2);
                }
                break;
            }
            _ => break,
        }
    }
    Ok(())
}

pub const COMMANDS: &[CommandRow] = &[
    CommandRow {
        name: "xread",
        arity: Arity::AtLeast(4),
        flags: Flags::BLOCKING.and(Flags::READONLY),
        traits: &[],
        keys: Keys::Behind { word: "STREAMS", from: 1, finder: find_keys, access: Access::READ },
        group: Group::Stream,
        since: "5.0.0",
        summary: "Returns the entries of several streams behind given ids, and waits for them if need be.",
        complexity: "O(N) in the number of entries returned, for each stream",
        syntax: "[COUNT count] [MAXCOUNT maxcount] [MAXSIZE maxsize] [BLOCK milliseconds] STREAMS <key [key ...] id [id ...]>",
        run: Run::OnKeys(xread),
    },
    CommandRow {
        name: "xreadgroup",
        arity: Arity::AtLeast(7),
        flags: Flags::BLOCKING.and(Flags::WRITE),
        traits: &[],
        keys: Keys::Behind { word: "STREAMS", from: 4, finder: find_keys, access: Access::READ },
        group: Group::Stream,
        since: "5.0.0",
        summary: "Returns new entries of several streams to a consumer of a group, or those that it has not acknowledged.",
        complexity: "O(N) in the number of entries returned, for each stream",
        syntax: "GROUP <group consumer> [COUNT count] [MAXCOUNT maxcount] [MAXSIZE maxsize] [BLOCK milliseconds] [CLAIM min-idle-time] [NOACK] STREAMS <key [key ...] id [id ...]>",
        run: Run::OnKeys(xreadgroup),
    },
];
