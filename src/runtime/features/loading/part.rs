//! A core's part in loading: it takes parcels between its turns, a slice at a time.

use std::ops::ControlFlow;
use std::sync::atomic::Ordering;

use super::large_value::{LargeValue, Progress, ValueOrigin};
use super::parcel::{Inbox, KeyItem, Parcel};
use crate::base::client_ref::ClientRef;
use crate::base::user_data;
use crate::engine::call::{Call, Caller};
use crate::engine::core::Core;
use crate::engine::execute;
use crate::engine::origin::Origin;
use crate::engine::scheduler::TimeSlice;
use crate::engine::scripting::replayed::{self, Replayed, ReplayedScript};
use crate::engine::scripting::{OTHER_CORE, libraries};
use crate::engine::scripts::RestorePolicy;
use crate::engine::search;
use crate::keyspace::{Disposal, Key, LoadedValue, Lookup, Object};
use crate::persistence::rdb::{LoadLimits, RdbError, active_times, decode_value, form_name};
use crate::resp::{Args, ReplyBuffer};

/// Items whose memory is fetched at once.
const GROUP_ITEMS: usize = 16;
/// Empty keys that are named in the log.
const EMPTY_NAMED_MAX: u64 = 10;

/// What became of the keys of an RDB file.
#[derive(Clone, Copy, Debug)]
pub struct KeyRules {
    /// Keys whose time has come are left out: a primary's snapshot, and not the base of append-only files, whose commands count
    /// on what was there.
    pub drops_expired: bool,
    /// A key that is there is replaced (DEBUG RELOAD MERGE).
    pub replaces: bool,
}

/// What a slice came to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Slice {
    /// There was nothing to do.
    Idle,
    Worked,
    /// All is loaded.
    Ended,
}

pub struct Part {
    inbox: Inbox,
    rules: KeyRules,
    limits: LoadLimits,
    current: Option<Current>,
    large: LargeValue,
    scratch: ReplyBuffer,
}

/// The parcel that is being worked on.
struct Current {
    parcel: Parcel,
    /// The next key or command.
    next: usize,
    /// Where its words begin.
    spans_begin: usize,
    /// The next command, if it is a slow script and has been begun.
    script: Option<Box<ReplayedScript>>,
}

impl Part {
    pub fn new(inbox: Inbox, rules: KeyRules, core: &Core) -> Part {
        Part {
            inbox,
            rules,
            limits: LoadLimits::of(&core.view.config),
            current: None,
            large: LargeValue::default(),
            scratch: ReplyBuffer::new(),
        }
    }

    /// Whether there is something to do at once.
    pub fn has_more(&self) -> bool {
        self.current.is_some() || !self.inbox.is_empty()
    }

    /// What the files have last said of `value-compression`.
    pub fn compression(&self) -> Option<bool> {
        self.inbox.shared.notes().compression
    }

    /// Works for one slice, or until `loading-process-events-interval-bytes` are done.
    pub fn slice(&mut self, core: &mut Core) -> Slice {
        let time = TimeSlice::of_requests(core.time.nanos.now_ns(), core.stats.turn_ns());
        let mut bytes_left = u64::from(core.view.config.loading_process_events_interval_bytes);
        let mut came_to = Slice::Idle;
        loop {
            let mut current = match self.current.take() {
                Some(current) => current,
                None => match self.inbox.receive() {
                    None => return came_to,
                    Some(parcel) if parcel.is_end => {
                        self.inbox.give_back(parcel);
                        return Slice::Ended;
                    }
                    Some(parcel) => Current { parcel, next: 0, spans_begin: 0, script: None },
                },
            };
            came_to = Slice::Worked;
            let done_bytes = self.group(core, &mut current);
            match current.next < current.parcel.keys.len().max(current.parcel.commands.len()) {
                true => self.current = Some(current),
                false => self.inbox.give_back(current.parcel),
            }
            bytes_left = bytes_left.saturating_sub(done_bytes);
            if bytes_left == 0 || !time.lasts(&core.time.nanos) {
                return came_to;
            }
        }
    }

    /// The next items of a parcel; returns how many bytes they had.
    fn group(&mut self, core: &mut Core, current: &mut Current) -> u64 {
        if self.inbox.shared.failure.get().is_some() {
            // What is given up is given back.
            (current.next, self.large, current.script) = (usize::MAX, LargeValue::default(), None);
            return 0;
        }
        let codes = std::mem::take(&mut current.parcel.libraries);
        if !codes.is_empty()
            && let Err(text) = libraries::restore(core, &codes, RestorePolicy::Replace)
        {
            self.failed(format!("Failed creating the library: {}", user_data::command_error(&text)));
            return 0;
        }
        if let Some((update, mut core)) = current.parcel.indexes.take().zip(core.first()) {
            search::apply(&mut core, update);
        }
        let items = current.parcel.keys.len().max(current.parcel.commands.len());
        if current.next >= items {
            return 0;
        }
        if current.parcel.keys.is_empty() { self.commands(core, current) } else { self.keys(core, current) }
    }

    fn keys(&mut self, core: &mut Core, current: &mut Current) -> u64 {
        let Current { parcel, next, .. } = current;
        let items = &parcel.keys[*next..];
        let items =
            &items[..items.iter().take(GROUP_ITEMS).take_while(|item| !LargeValue::takes(parcel, item)).count()];
        let Some(first) = items.first() else { return self.large_key(core, parcel, next) };
        *next += items.len();
        core.keyspace.prefetch(usize::from(first.db), items.iter().map(|item| parcel.key_of(item)));
        let (mut loaded, mut expired, mut bytes) = (0, 0, 0);
        for item in items {
            bytes += (item.key.length + item.value.length) as u64;
            let decoded = decode_value(item.kind, parcel.value_of(item), &self.limits);
            match self.key(core, parcel, item, decoded, || ValueOrigin::of(parcel, item)) {
                Fate::Loaded => loaded += 1,
                Fate::Expired => expired += 1,
                Fate::LeftOut => {}
            }
        }
        self.count_keys(loaded, expired);
        bytes
    }

    /// Does one step with the item `next`, which is a large value or a portion of one.
    fn large_key(&mut self, core: &mut Core, parcel: &Parcel, next: &mut usize) -> u64 {
        let item = &parcel.keys[*next];
        match self.large.step(parcel, item, self.limits, self.inbox.shared.total_bytes) {
            Progress::Paused => return 0,
            Progress::NeedsNextItem => {}
            Progress::Ended(decoded, origin) => {
                let fate = self.key(core, parcel, item, decoded, || origin);
                self.count_keys(matches!(fate, Fate::Loaded).into(), matches!(fate, Fate::Expired).into());
            }
        }
        *next += 1;
        item.value.length as u64
    }

    #[inline]
    fn count_keys(&self, loaded_count: u64, expired_count: u64) {
        let keys = &self.inbox.shared.keys;
        keys.loaded.fetch_add(loaded_count, Ordering::Relaxed);
        if expired_count > 0 {
            keys.expired.fetch_add(expired_count, Ordering::Relaxed);
        }
    }

    /// Stores the value of an item, or reports its damage.
    #[inline]
    fn key(
        &self,
        core: &mut Core,
        parcel: &Parcel,
        item: &KeyItem,
        decoded: Result<Option<LoadedValue<'_>>, RdbError>,
        origin: impl FnOnce() -> ValueOrigin,
    ) -> Fate {
        let (key, db) = (parcel.key_of(item), usize::from(item.db));
        let mut value = match decoded {
            Ok(Some(value)) => value,
            Ok(None) => return self.empty(key),
            Err(error) => {
                let error = error.shifted(origin().offset);
                let line = format!(
                    "Internal error in RDB reading offset {} of {}: {} integrity check failed: {}",
                    error.offset,
                    parcel.chunk.file,
                    form_name(item.kind),
                    error.reason
                );
                return self.failed(line);
            }
        };
        if let LoadedValue::Object(object) = &mut value
            && let Object::Stream(stream) = object
            && let Some(fact) = origin().active_times
        {
            active_times::restore(stream, &fact);
        }
        if self.rules.drops_expired && item.expiry.is_some_and(|expiry| expiry < core.keyspace.now()) {
            // With DEBUG RELOAD NOFLUSH there may be another.
            if core.keyspace.inspect(db, key, Lookup::Quiet).is_none() {
                core.log.journal.record_left_out(item.db, key.bytes, core.view.config.lazyfree_lazy_expire);
            }
            return Fate::Expired;
        }
        if self.rules.replaces {
            core.keyspace.remove(db, key, Disposal::Now);
        }
        if !core.keyspace.load(db, key, value, item.expiry, item.access) {
            let shown = user_data::value(key.bytes);
            return self.failed(format!("RDB has duplicated key '{shown}' in DB {db}: {}", parcel.chunk.file));
        }
        Fate::Loaded
    }

    #[cold]
    fn failed(&self, line: String) -> Fate {
        self.inbox.shared.fail(line);
        Fate::LeftOut
    }

    #[cold]
    fn empty(&self, key: Key<'_>) -> Fate {
        if self.inbox.shared.keys.empty.fetch_add(1, Ordering::Relaxed) < EMPTY_NAMED_MAX {
            tracing::info!("rdbLoadObject skipping empty key: {}", user_data::value(key.bytes));
        }
        Fate::LeftOut
    }

    fn commands(&mut self, core: &mut Core, current: &mut Current) -> u64 {
        let Current { parcel, next, spans_begin, script, .. } = current;
        let items = &parcel.commands[*next..];
        let items = &items[..items.len().min(GROUP_ITEMS)];
        let mut begin = *spans_begin;
        let args = |item: &super::parcel::CommandItem| {
            let spans = &parcel.spans[begin..item.spans_end];
            begin = item.spans_end;
            Args::from_parts(item.place.of(&parcel.chunk.bytes), spans, &[])
        };
        let all: Vec<Args<'_>> = items.iter().map(args).collect();
        core.prefetch(items.first().map_or(0, |item| usize::from(item.db)), all.iter().copied());
        let mut bytes = 0;
        for (item, args) in items.iter().zip(all) {
            bytes += item.place.length as u64;
            let call = Call { command: item.command, caller: nobody(item.db), slot: item.slot, args };
            let replayed = match call.command.spec().runs_script() {
                true => self.run_script(core, &call, script.take()),
                false => ControlFlow::Break(execute::replay(core, &call, &mut self.scratch)),
            };
            let result = match replayed {
                ControlFlow::Break(result) => result,
                ControlFlow::Continue(suspended) => {
                    *script = Some(suspended);
                    break;
                }
            };
            (*next, *spans_begin) = (*next + 1, item.spans_end);
            if let Err(error) = result {
                let (chunk, name) = (&parcel.chunk, call.command.spec().name);
                // The operator needs this remedy also while user data are hidden.
                let reason = match error.text().contains(OTHER_CORE) {
                    true => OTHER_CORE.to_owned(),
                    false => user_data::command_error(&error.line()),
                };
                self.failed(format!(
                    "Error reading the append only file {}, offset {}: the command '{name}' has failed: {reason}",
                    chunk.file,
                    chunk.offset + item.place.start as u64,
                ));
                break;
            }
        }
        bytes
    }

    /// Begins the script of a call, or runs its next slice.
    #[cold]
    fn run_script(&mut self, core: &mut Core, call: &Call<'_>, begun: Option<Box<ReplayedScript>>) -> Replayed {
        match begun {
            Some(script) => script.resume(core),
            None => replayed::replay(core, call, &mut self.scratch),
        }
    }
}

/// What became of a key.
enum Fate {
    Loaded,
    Expired,
    LeftOut,
}

/// Who runs the commands of a file.
fn nobody(db: u16) -> Caller {
    Caller { local: true, ..Caller::of_node(Origin::File, ClientRef::default(), db) }
}
