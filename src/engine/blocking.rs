//! Blocking commands: a handler that finds nothing leaves its client waiting until a key gets what it wants.
//!
//! A handler is written as if it did not block: it takes what it finds and replies. Only where it finds nothing it ends
//! with `DataContext::wait`, writing nothing. When one of the keys gets a value of the right kind, the same handler is run again with
//! the same arguments, for the clients that wait longest first; it either replies now or ends with that again.
//!
//! The way of a request that waits: the runtime calls [`run`] instead of `execute::run` for rows with `Flags::BLOCKING`; a
//! [`Wait`] that the handler left becomes a waiter in [`Blocked`] on the core that owns the keys, which marks them in the
//! keyspace. A change of a marked key comes back through `attention::settle`, which calls [`Blocked::key_changed`]; after the command
//! (the whole of a transaction) the runtime calls [`serve`]. The reply leaves as `Effect::Answer` to wherever the client is.

use std::collections::{BTreeSet, VecDeque};

use slab::Slab;

use super::accounts;
use super::client::Caller;
use super::core::{Core, Effect};
use super::error::CommandError;
use super::execute::{self, Call};
use super::gate::rules::{self, Asked};
use super::keys;
use super::routing::{self, Standing};
use super::spec::Flags;
use super::stamps::Copies;
use super::table::CommandId;
use crate::base::clock::Clock;
use crate::base::hash::HashMap;
use crate::base::long_double::LongDouble;
use crate::base::number::{parse_f64, parse_i64};
use crate::base::slot::{Slot, SlotSet, key_slot};
use crate::base::sorting::CompactSort;
use crate::base::sparse::Sparse;
use crate::base::stamp::Stamp;
use crate::keyspace::{Key, Keyspace, ValueKind};
use crate::resp::{ArgsBuf, Reply, ReplyBuffer};

/// What a command that found nothing waits for.
pub struct Wait {
    /// Any of these keys, in the order in which the handler looks at them.
    pub keys: Vec<Vec<u8>>,
    /// Only a value of this kind ends the wait.
    pub kind: ValueKind,
    /// The handler is run again also when a key goes away or changes its kind (XREADGROUP).
    pub or_removed: bool,
    pub timeout: Timeout,
    /// The handler is run again after so many milliseconds, although no key has changed (XREADGROUP CLAIM).
    pub retry_ms: Option<u64>,
    /// The reply when the client must not wait. When the time is over it is a null array for all who wait for keys.
    pub nothing: Nothing,
    /// What to run in place of the request (XREAD has found out what `$` means).
    pub request: Option<ArgsBuf>,
}

/// The reply that says: nothing came.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Nothing {
    Null,
    NullArray,
    /// Of WAIT and WAITAOF: the counts so far.
    Copies(CopiesWait),
}

/// How many copies of its writes a client asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wanted {
    /// WAIT.
    Applied { replicas: usize },
    /// WAITAOF. With `here`, this node must have fsynced them too.
    Synced { here: bool, replicas: usize },
}

/// The wait of WAIT or WAITAOF for the writes up to `stamp`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CopiesWait {
    pub stamp: Stamp,
    pub wanted: Wanted,
    pub copies: Copies,
}

impl CopiesWait {
    pub fn lacks_replicas(&self) -> bool {
        match self.wanted {
            Wanted::Applied { replicas } => self.copies.applied < replicas,
            Wanted::Synced { replicas, .. } => self.copies.synced < replicas,
        }
    }

    pub fn lacks_file(&self) -> bool {
        matches!(self.wanted, Wanted::Synced { here: true, .. }) && !self.copies.is_synced_here
    }

    pub fn is_over(&self) -> bool {
        !self.lacks_replicas() && !self.lacks_file()
    }

    /// Writes the reply with the counts so far.
    pub fn write(&self, reply: &mut Reply<'_>) {
        match self.wanted {
            Wanted::Applied { .. } => reply.integer(self.copies.applied as i64),
            Wanted::Synced { .. } => {
                reply.array(2);
                reply.integer(i64::from(self.copies.is_synced_here));
                reply.integer(self.copies.synced as i64);
            }
        }
    }
}

/// Redis refuses a timeout whose end, as a Unix time in milliseconds, overflows 63 bits. From this one on, it has done
/// so since 2023.
const TIMEOUT_OUT_OF_RANGE_MS: u64 = i64::MAX as u64 - 1_700_000_000_000;

/// How much later a request is run again if the core may not write when its `Wait::retry_ms` is over.
const RETRY_DELAY_MS: u64 = 50;

/// How long to wait, in milliseconds; `None` for ever.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timeout(pub Option<u64>);

impl Timeout {
    /// Seconds with a fraction, 0 for ever; rounded up to milliseconds.
    ///
    /// # Errors
    /// Redis's texts for what is no number, negative or too large.
    pub fn seconds(argument: &[u8]) -> Result<Timeout, CommandError> {
        let seconds = match parse_f64(argument) {
            Some(seconds) => seconds,
            // Redis reads a wider float.
            None if LongDouble::parse(argument).is_some() => f64::INFINITY,
            None => return Err(CommandError::text_static("ERR timeout is not a float or out of range")),
        };
        Timeout::of((seconds * 1000.0).ceil() as i64)
    }

    /// Whole milliseconds, 0 for ever.
    ///
    /// # Errors
    /// Redis's texts for what is no integer, negative or too large.
    pub fn milliseconds(argument: &[u8]) -> Result<Timeout, CommandError> {
        let millis =
            parse_i64(argument).ok_or(CommandError::text_static("ERR timeout is not an integer or out of range"))?;
        Timeout::of(millis)
    }

    fn of(millis: i64) -> Result<Timeout, CommandError> {
        match u64::try_from(millis) {
            Err(_) => Err(CommandError::text_static("ERR timeout is negative")),
            Ok(0) => Ok(Timeout(None)),
            Ok(TIMEOUT_OUT_OF_RANGE_MS..) => Err(CommandError::text_static("ERR timeout is out of range")),
            Ok(millis) => Ok(Timeout(Some(millis))),
        }
    }
}

impl Nothing {
    pub fn write(self, reply: &mut Reply<'_>) {
        match self {
            Nothing::Null => reply.null(),
            Nothing::NullArray => reply.null_array(),
            Nothing::Copies(wait) => wait.write(reply),
        }
    }
}

/// A request that waits on this core, whose client may be on another.
struct Waiter {
    command: CommandId,
    caller: Caller,
    slot: Option<Slot>,
    args: ArgsBuf,
    /// The place of the request among its client's.
    sequence: u32,
    wait: Wait,
    /// Monotonic milliseconds.
    deadline_ms: Option<u64>,
    /// When `Wait::retry_ms` is over, in monotonic milliseconds.
    retry_at_ms: Option<u64>,
    /// Who has come before has a lower one.
    arrival: u64,
}

/// The requests that wait for keys of some slots, on their way to another core: who has come first first.
pub struct MovedWaiters(Vec<Waiter>);

impl MovedWaiters {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// The requests that wait on one core.
#[derive(Default)]
pub struct Blocked {
    waiters: Slab<Waiter>,
    arrivals: u64,
    by_key: HashMap<KeyInDb, Line>,
    /// How many of these keys have a waiter whose wait ends when the key is removed.
    keys_or_removed: usize,
    by_client: HashMap<u64, usize>,
    deadlines: BTreeSet<(u64, usize)>,
    retries: BTreeSet<(u64, usize)>,
    /// The waiters of WAIT and WAITAOF.
    for_copies: BTreeSet<usize>,
    /// Keys that have changed since the waiters were last looked at.
    ready: VecDeque<KeyInDb>,
    /// Keys that were ready while MIGRATE or RESTORE held one of their waiters.
    put_off: BTreeSet<KeyInDb>,
    /// By client id: the sequence number and the deadline of a request that cannot wait here yet ([`try_once`]).
    early_deadlines: HashMap<u64, (u32, u64)>,
}

/// The number of a database, and a key.
type KeyInDb = (usize, Box<[u8]>);

/// Who waits for one key.
#[derive(Default)]
struct Line {
    /// In the order of arrival.
    waiters: Vec<usize>,
    /// How many of them have `Wait::or_removed`.
    or_removed_count: usize,
    /// The key is in [`Blocked::ready`].
    is_ready: bool,
}

/// Who waits, in numbers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WaitFigures {
    /// Clients that wait for a limited time.
    pub with_deadline: usize,
    /// Keys that are waited for.
    pub keys: usize,
    /// Of those, keys whose removal ends a wait, too.
    pub keys_or_removed: usize,
}

impl WaitFigures {
    /// Another core's numbers.
    pub fn add(&mut self, other: WaitFigures) {
        self.with_deadline += other.with_deadline;
        self.keys += other.keys;
        self.keys_or_removed += other.keys_or_removed;
    }
}

impl Blocked {
    pub fn len(&self) -> usize {
        self.waiters.len()
    }

    pub fn is_empty(&self) -> bool {
        self.waiters.is_empty()
    }

    /// Whether keys that somebody waits for have changed.
    #[inline]
    pub fn has_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    /// The next moment, in monotonic milliseconds, when somebody has waited long enough, or is to be run again.
    pub fn next_deadline_ms(&self) -> Option<u64> {
        self.deadlines.first().into_iter().chain(self.retries.first()).map(|(at_ms, _)| *at_ms).min()
    }

    /// The deadline of a request that waits for `timeout`, counted from its first try.
    fn deadline_of(&mut self, caller: &Caller, sequence: u32, timeout: Timeout, now_ms: u64) -> Option<u64> {
        let early = self.early_deadlines.remove(&caller.client.id).filter(|(own, _)| *own == sequence);
        timeout.0.map(|timeout_ms| early.map_or(now_ms.saturating_add(timeout_ms), |(_, deadline_ms)| deadline_ms))
    }

    fn set_retry(&mut self, index: usize, at_ms: Option<u64>) {
        if let Some(old_ms) = std::mem::replace(&mut self.waiters[index].retry_at_ms, at_ms) {
            self.retries.remove(&(old_ms, index));
        }
        self.retries.extend(at_ms.map(|at_ms| (at_ms, index)));
    }

    /// A marked key has changed.
    pub fn key_changed(&mut self, db: usize, key: &[u8]) {
        if !self.waiters.is_empty() {
            self.make_ready((db, Box::from(key)));
        }
    }

    fn make_ready(&mut self, place: KeyInDb) {
        if self.by_key.get_mut(&place).is_some_and(|line| !std::mem::replace(&mut line.is_ready, true)) {
            self.ready.push_back(place);
        }
    }

    /// Takes the key that has been ready longest, and returns it with its waiters.
    fn next_ready(&mut self) -> Option<(KeyInDb, Vec<usize>)> {
        let place = self.ready.pop_front()?;
        let waiters = self.by_key.get_mut(&place).map(|line| {
            line.is_ready = false;
            line.waiters.clone()
        });
        Some((place, waiters.unwrap_or_default()))
    }

    /// MIGRATE or RESTORE has given its keys back: the waiters that it has held get another chance.
    pub fn resume_put_off(&mut self) {
        std::mem::take(&mut self.put_off).into_iter().for_each(|place| self.make_ready(place));
    }

    /// What INFO tells.
    pub fn figures(&self) -> WaitFigures {
        WaitFigures {
            with_deadline: self.deadlines.len(),
            keys: self.by_key.len(),
            keys_or_removed: self.keys_or_removed,
        }
    }

    /// The slots of the requests that wait with keys of several slots. They must stay on this core.
    pub fn tied_slots(&self) -> SlotSet {
        let mut slots = SlotSet::new();
        for (_, waiter) in self.waiters.iter().filter(|(_, waiter)| waiter.caller.needs_all_keys) {
            let args = waiter.args.as_args();
            let indexes = keys::indexes(waiter.command.spec(), &args).into_iter().flatten();
            indexes.for_each(|index| _ = slots.insert(key_slot(&args[index])));
        }
        slots
    }

    /// Takes out who waits for keys of these slots. Nothing that they wait for may be ready.
    pub fn take_slots(&mut self, keyspace: &mut Keyspace, slots: &SlotSet) -> MovedWaiters {
        assert!(self.ready.is_empty(), "who can be served is served first");
        let is_among = |key: &Vec<u8>| slots.contains(key_slot(key));
        // Of one slot, all of them.
        let among = self.waiters.iter().filter(|(_, waiter)| waiter.wait.keys.first().is_some_and(is_among));
        let among: Vec<usize> = among.map(|(index, _)| index).collect();
        let mut moved: Vec<Waiter> = among.into_iter().map(|index| self.remove(keyspace, index)).collect();
        moved.compact_sort_by_key(|waiter| waiter.arrival);
        MovedWaiters(moved)
    }

    /// Puts in who has waited on another core.
    pub fn put_slots(&mut self, keyspace: &mut Keyspace, moved: MovedWaiters) {
        moved.0.into_iter().for_each(|waiter| self.add(keyspace, waiter));
    }

    fn add(&mut self, keyspace: &mut Keyspace, mut waiter: Waiter) {
        self.arrivals += 1;
        waiter.arrival = self.arrivals;
        let (db, client) = (usize::from(waiter.caller.db), waiter.caller.client.id);
        let index = self.waiters.vacant_key();
        for key in &waiter.wait.keys {
            let line = self.by_key.entry((db, key.as_slice().into())).or_default();
            if line.waiters.last() != Some(&index) {
                line.waiters.push(index);
                keyspace.mark(db, key);
                if waiter.wait.or_removed {
                    self.keys_or_removed += usize::from(line.or_removed_count == 0);
                    line.or_removed_count += 1;
                }
            }
        }
        if let Some(deadline_ms) = waiter.deadline_ms {
            self.deadlines.insert((deadline_ms, index));
        }
        self.retries.extend(waiter.retry_at_ms.map(|at_ms| (at_ms, index)));
        self.for_copies.extend(matches!(waiter.wait.nothing, Nothing::Copies(_)).then_some(index));
        self.by_client.insert(client, index);
        self.waiters.insert(waiter);
    }

    fn remove(&mut self, keyspace: &mut Keyspace, index: usize) -> Waiter {
        let waiter = self.waiters.remove(index);
        let db = usize::from(waiter.caller.db);
        for key in &waiter.wait.keys {
            let place = (db, Box::from(key.as_slice()));
            let Some(Line { waiters: waiting, or_removed_count, .. }) = self.by_key.get_mut(&place) else { continue };
            let before = waiting.len();
            waiting.retain(|other| *other != index);
            if waiting.len() < before {
                keyspace.unmark(db, key);
                if waiter.wait.or_removed {
                    *or_removed_count -= 1;
                    self.keys_or_removed -= usize::from(*or_removed_count == 0);
                }
            }
            if waiting.is_empty() {
                self.by_key.remove(&place);
            }
        }
        if let Some(deadline_ms) = waiter.deadline_ms {
            self.deadlines.remove(&(deadline_ms, index));
        }
        if let Some(at_ms) = waiter.retry_at_ms {
            self.retries.remove(&(at_ms, index));
        }
        self.for_copies.remove(&index);
        self.by_client.remove(&waiter.caller.client.id);
        self.by_key.shrink_if_sparse();
        self.by_client.shrink_if_sparse();
        waiter
    }
}

/// Runs a command that may block, or is answered late. False when it waits now, without a reply.
pub fn run(core: &mut Core, call: &Call<'_>, sequence: u32, output: &mut ReplyBuffer) -> bool {
    execute::run(core, call, output);
    if core.key_moves.admit(call, sequence) {
        return false;
    }
    let Some(mut wait) = core.wait.take() else { return true };
    let args = wait.request.take().unwrap_or_else(|| ArgsBuf::from(&call.args));
    let now_ms = core.clock.monotonic_us() / 1000;
    let deadline_ms = core.blocked.deadline_of(&call.caller, sequence, wait.timeout, now_ms);
    let retry_at_ms = wait.retry_ms.map(|retry_ms| now_ms.saturating_add(retry_ms));
    let (command, caller, slot) = (call.command, call.caller, call.slot);
    let waiter = Waiter { command, caller, slot, args, sequence, wait, deadline_ms, retry_at_ms, arrival: 0 };
    core.blocked.add(&mut core.keyspace, waiter);
    false
}

/// Runs a blocking command whose keys are borrowed, so that it cannot wait for them. Unless it has its reply, returns the
/// arguments with which it must be run again. Its timeout counts from the first try.
pub fn try_once(core: &mut Core, call: &Call<'_>, sequence: u32, output: &mut ReplyBuffer) -> Option<ArgsBuf> {
    execute::run(core, call, output);
    let (wait, now_ms) = (core.wait.take()?, core.clock.monotonic_us() / 1000);
    if let Some(deadline_ms) = core.blocked.deadline_of(&call.caller, sequence, wait.timeout, now_ms) {
        if deadline_ms <= now_ms {
            Nothing::NullArray.write(&mut Reply::new(output, call.caller.resp));
            core.stats.called(call.command, 0, false, false);
            return None;
        }
        core.blocked.early_deadlines.insert(call.caller.client.id, (sequence, deadline_ms));
    }
    Some(wait.request.unwrap_or_else(|| ArgsBuf::from(&call.args)))
}

/// Data were loaded: everybody who waits is looked at as if all keys had changed.
pub fn look_again(core: &mut Core) {
    let places: Vec<KeyInDb> = core.blocked.by_key.keys().cloned().collect();
    places.into_iter().for_each(|place| core.blocked.make_ready(place));
}

/// Serves those who wait for keys that have changed, the longest waiting first, until nobody can be served. Not while data are loaded: what is
/// there then may be from the past.
pub fn serve(core: &mut Core) {
    if core.disk.loading {
        while core.blocked.next_ready().is_some() {}
        return;
    }
    if core.replication.is_failing_over && core.replication.role.is_replica() {
        // The new primary has written, so it has taken over. Nothing must be popped here.
        dismiss_waiters(core);
    }
    // Keys may have expired while the command that made them ready took its time.
    core.read_clock();
    while let Some((place, waiting)) = core.blocked.next_ready() {
        for index in waiting {
            let Some(waiter) = core.blocked.waiters.get(index) else { continue };
            let kind = core.keyspace.glance(place.0, Key::new(&place.1)).map(|value| value.kind());
            if let Some(redirection) = redirection(core, waiter, kind.is_none()) {
                refuse(core, index, &redirection);
            } else if kind == Some(waiter.wait.kind) || waiter.wait.or_removed {
                serve_one(core, index, &place);
            }
        }
    }
}

/// Returns the error that sends a waiter after its keys, if they have moved to another node since it began to wait.
/// `is_key_gone` tells of the key that has just changed.
fn redirection(core: &Core, waiter: &Waiter, is_key_gone: bool) -> Option<CommandError> {
    if !core.cluster.enabled {
        // The new primary's first writes may arrive before the end of FAILOVER is published.
        return slot_or_role_redirection(core, waiter);
    }
    // XREADGROUP needs all its keys. The other commands can wait while any of their keys is here.
    let needs_all_keys = waiter.wait.or_removed;
    let slot = waiter.slot.filter(|_| is_key_gone || needs_all_keys)?;
    if core.cluster.is_settled_here(slot) {
        return None;
    }
    let args = waiter.args.as_args();
    let error = routing::judge_call(core, &waiter.caller, Some(slot), waiter.command.spec(), &args).err()?;
    (needs_all_keys || matches!(error, CommandError::Ask { .. } | CommandError::Moved { .. })).then_some(error)
}

/// Runs the waiter's request again, because the key at `place` is ready.
fn serve_one(core: &mut Core, index: usize, place: &KeyInDb) {
    let waiter = &mut core.blocked.waiters[index];
    let args = std::mem::take(&mut waiter.args);
    let (command, caller, slot) = (waiter.command, waiter.caller, waiter.slot);
    let call = Call { command, caller, slot, args: args.as_args() };
    if core.key_moves.is_active() && core.key_moves.holds(&call) {
        core.blocked.waiters[index].args = args;
        core.blocked.put_off.insert(place.clone());
        return;
    }
    // What is taken for a client that has gone would be lost.
    if (core.facts.has_gone)(caller.descriptor) {
        core.blocked.waiters[index].args = args;
        core.effects.push(Effect::Gone(caller.client));
        return;
    }
    let mut reply = Box::new(ReplyBuffer::new());
    if let Err(error) = accounts::admit_again(core, &call) {
        execute::refuse(core, Some(command), &error, &mut reply);
        return answer(core, index, reply, false);
    }
    core.begin_requests();
    let effects_before = core.effects.len();
    execute::run(core, &call, &mut reply);
    if let Some(wait) = core.wait.take() {
        let now_ms = core.clock.monotonic_us() / 1000;
        core.blocked.set_retry(index, wait.retry_ms.map(|retry_ms| now_ms.saturating_add(retry_ms)));
        core.blocked.waiters[index].args = args;
        return;
    }
    answer(core, index, reply, true);
    // The reply comes before what the command tells its own client, as it does for one that did not wait.
    core.effects[effects_before..].rotate_right(1);
}

/// Ends a wait with a reply. `has_run` is false for a timeout or a refusal.
fn answer(core: &mut Core, index: usize, reply: Box<ReplyBuffer>, has_run: bool) {
    let waiter = core.blocked.remove(&mut core.keyspace, index);
    core.effects.push(Effect::Answer { to: waiter.caller.client, sequence: waiter.sequence, reply, has_run });
}

/// Ends the waits whose time is over, and runs those requests again whose `Wait::retry_ms` is over.
pub fn time_out(core: &mut Core) {
    let now_ms = core.clock.monotonic_us() / 1000;
    while let Some((deadline_ms, index)) = core.blocked.deadlines.first().copied()
        && deadline_ms <= now_ms
    {
        nothing_came(core, index);
    }
    // Such a request may write.
    let is_paused = core.is_handing_over() || core.pause.holds(true, Clock::read().unix());
    let must_wait = is_paused || core.is_busy() || core.disk.loading;
    while let Some((at_ms, index)) = core.blocked.retries.first().copied()
        && at_ms <= now_ms
    {
        core.blocked.set_retry(index, must_wait.then_some(now_ms + RETRY_DELAY_MS));
        let waiter = &core.blocked.waiters[index];
        if let Some(key) = waiter.wait.keys.first().filter(|_| !must_wait) {
            let place = (usize::from(waiter.caller.db), Box::from(key.as_slice()));
            core.blocked.make_ready(place);
            serve(core);
        }
    }
}

fn nothing_came(core: &mut Core, index: usize) {
    count_copies(core, index);
    let waiter = &core.blocked.waiters[index];
    let mut reply = Box::new(ReplyBuffer::new());
    let nothing = match waiter.wait.nothing {
        Nothing::Null | Nothing::NullArray => Nothing::NullArray,
        counts => counts,
    };
    nothing.write(&mut Reply::new(&mut reply, waiter.caller.resp));
    let command = waiter.command;
    core.stats.called(command, 0, false, false);
    answer(core, index, reply, false);
}

/// All that the cores had recorded when a client began WAITAOF is on this node's disk. Without `has_files` it never will be.
pub fn is_safe(core: &mut Core, client_id: u64, has_files: bool) {
    let Some(index) = core.blocked.by_client.get(&client_id).copied() else { return };
    let Nothing::Copies(wait) = &mut core.blocked.waiters[index].wait.nothing else { return };
    if !wait.lacks_file() {
        return;
    }
    if !has_files {
        return refuse(core, index, &no_files());
    }
    wait.copies.is_synced_here = true;
    if count_copies(core, index) {
        nothing_came(core, index);
    }
}

/// Ends the waits of WAIT and WAITAOF for which there are enough copies now.
pub fn recount_copies(core: &mut Core) {
    for index in core.blocked.for_copies.iter().copied().collect::<Vec<_>>() {
        if count_copies(core, index) {
            nothing_came(core, index);
        }
    }
}

/// Updates the counts of a waiter of WAIT or WAITAOF. Returns true if they suffice.
fn count_copies(core: &mut Core, index: usize) -> bool {
    let Nothing::Copies(mut wait) = core.blocked.waiters[index].wait.nothing else { return false };
    let copies = core.copies_of(wait.stamp);
    let stays_synced = wait.copies.is_synced_here && core.records_in_files();
    wait.copies = Copies { is_synced_here: copies.is_synced_here || stays_synced, ..copies };
    core.blocked.waiters[index].wait.nothing = Nothing::Copies(wait);
    wait.is_over()
}

/// CLIENT UNBLOCK: ends the wait of a client as if its time were over, or with an error. False when it does not wait here.
pub fn unblock(core: &mut Core, client_id: u64, with_error: bool) -> bool {
    let Some(index) = core.blocked.by_client.get(&client_id).copied() else { return false };
    if with_error {
        let error = CommandError::text_static("UNBLOCKED client unblocked via CLIENT UNBLOCK");
        refuse(core, index, &error);
    } else {
        nothing_came(core, index);
    }
    true
}

/// Ends the waits for keys that another node serves now. Their clients get the redirection and keep their connections.
pub fn redirect(core: &mut Core) {
    // During FAILOVER, the other node may still be a replica. It would send the clients back.
    if core.cluster.is_closed || !core.cluster.enabled && core.replication.holds_writes {
        return;
    }
    let waiters = core.blocked.waiters.iter();
    let redirected: Vec<(usize, CommandError)> =
        waiters.filter_map(|(index, waiter)| Some((index, slot_or_role_redirection(core, waiter)?))).collect();
    redirected.into_iter().for_each(|(index, error)| refuse(core, index, &error));
}

/// Returns the error that sends a waiter to the node that serves it now: the slot's owner, or this node's primary.
fn slot_or_role_redirection(core: &Core, waiter: &Waiter) -> Option<CommandError> {
    let (key, spec, args) = (waiter.wait.keys.first()?, waiter.command.spec(), &waiter.args.as_args());
    match core.cluster.enabled {
        // All keys have the same slot.
        true => routing::judge_waiter(core, key_slot(key), Standing::of_call(&waiter.caller, spec, args)).err(),
        false => rules::redirection(core, Asked { spec, args, queue: &[] }, waiter.caller.routing),
    }
}

/// Ends a wait with an error.
fn refuse(core: &mut Core, index: usize, error: &CommandError) {
    let mut reply = Box::new(ReplyBuffer::new());
    let command = core.blocked.waiters[index].command;
    core.stats.called(command, 0, true, false);
    execute::refuse(core, None, error, &mut reply);
    answer(core, index, reply, false);
}

/// The node has become a replica. Ends the waits that a replica cannot serve and that [`redirect`] will not end. Their
/// clients get UNBLOCKED and are closed, so that they look for the primary.
///
/// During FAILOVER they go on waiting, because the node may become the primary again. Call this again when it has ended.
pub fn on_demotion(core: &mut Core) {
    if !core.replication.is_failing_over {
        dismiss_waiters(core);
    }
}

fn dismiss_waiters(core: &mut Core) {
    let can_stay = |waiter: &Waiter| match core.cluster.enabled {
        _ if waiter.wait.keys.is_empty() => false,
        true => !waiter.command.spec().flags.has(Flags::WRITE),
        false => waiter.caller.routing.follows_redirects(),
    };
    let waiters = core.blocked.waiters.iter();
    let dismissed: Vec<usize> = waiters.filter(|(_, waiter)| !can_stay(waiter)).map(|(index, _)| index).collect();
    for index in dismissed {
        // Before the reply, so that no later request of the client runs.
        core.effects.push(Effect::Dismiss(core.blocked.waiters[index].caller.client));
        refuse(core, index, &CommandError::STATE_CHANGED);
    }
}

/// The client has gone: nobody waits for the answer. True when it was waiting here.
pub fn forget(core: &mut Core, client_id: u64) -> bool {
    core.blocked.early_deadlines.remove(&client_id);
    let waiting = core.blocked.by_client.get(&client_id).copied();
    if let Some(index) = waiting {
        core.blocked.remove(&mut core.keyspace, index);
    }
    waiting.is_some()
}

/// WAITAOF without append-only files.
pub fn no_files() -> CommandError {
    CommandError::text_static("ERR WAITAOF cannot be used when numlocal is set but appendonly is disabled.")
}

/// A wait that no key ends.
pub fn waits(timeout: Timeout, nothing: Nothing) -> Wait {
    Wait {
        keys: Vec::new(),
        kind: ValueKind::String,
        or_removed: false,
        timeout,
        retry_ms: None,
        nothing,
        request: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_of_a_move_looks_only_at_keys_that_were_put_off_and_at_each_once() {
        let place = |number: u32| (0, Box::from(number.to_be_bytes()));
        let mut blocked = Blocked::default();
        blocked.by_key.extend((0..1000).map(|number| (place(number), Line::default())));
        blocked.resume_put_off();
        assert!(!blocked.has_ready());
        // Nobody waits for the last one any more.
        blocked.put_off.extend([7, 9, 5000].map(place));
        blocked.make_ready(place(9));
        blocked.resume_put_off();
        let ready: Vec<KeyInDb> = std::iter::from_fn(|| blocked.next_ready()).map(|(place, _)| place).collect();
        assert_eq!(ready, [9, 7].map(place));
        blocked.make_ready(place(9));
        assert!(blocked.has_ready());
    }
}
