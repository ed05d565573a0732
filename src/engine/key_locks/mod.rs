//! The keys of one core that are on their way: MIGRATE sends them to another node, or RESTORE makes their values. Writes to
//! these keys wait. `key_moves` does the work; this module never touches a key.

mod restore;

use slab::Slab;

use super::call::{Call, Caller};
use super::keys;
use super::spec::footprint::Links;
use super::spec::{CommandSpec, Flags, Trait};
use super::table::CommandId;
use super::transaction_queue::Queued;
use crate::base::hash::HashMap;
use crate::base::slot::{SlotSet, key_slot};
use crate::keyspace::LoadedValue;
use crate::persistence::rdb::payload::{LargePayload, PayloadError};

use crate::resp::Args;
pub use restore::{Decoding, Restore};

/// What AUTH is sent with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Login {
    pub user: Option<Vec<u8>>,
    pub password: Vec<u8>,
}

/// Where keys go, and how.
#[derive(Clone, Debug)]
pub struct MoveOptions {
    /// A name or an address, and a port, as the client has written them.
    pub host: Vec<u8>,
    pub port: Vec<u8>,
    /// The database there.
    pub db: i64,
    /// How long nothing may move.
    pub timeout_ms: u64,
    /// COPY: the keys stay here, too.
    pub copies: bool,
    /// REPLACE: what is there under their names goes.
    pub replaces: bool,
    pub login: Option<Login>,
}

/// Keys on their way.
#[derive(Debug)]
pub struct Job {
    pub order: MoveOptions,
    /// The database here.
    pub db: usize,
    pub keys: Vec<Box<[u8]>>,
    pub(super) command: CommandId,
    pub(super) caller: Caller,
    pub(super) sequence: u32,
}

/// What a handler has left, until it is known who asks.
enum Begun {
    Move { order: MoveOptions, db: usize, keys: Vec<Box<[u8]>> },
    Restore(LargePayload),
}

/// The jobs of one core.
pub struct KeyMoves {
    begun: Option<Begun>,
    jobs: Slab<Job>,
    /// Jobs that nobody has taken up yet.
    fresh: Vec<usize>,
    /// Large values in the making.
    restores: Slab<Restore>,
    /// The value of the RESTORE that runs again.
    made: Option<Result<LoadedValue<'static>, PayloadError>>,
    /// How often each key is on its way, in whatever database.
    keys: HashMap<Box<[u8]>, usize>,
    /// Connections to targets, those that are kept for later among them.
    pub sockets_count: usize,
}

impl KeyMoves {
    pub(super) fn new() -> KeyMoves {
        KeyMoves {
            begun: None,
            jobs: Slab::default(),
            fresh: Vec::default(),
            restores: Slab::default(),
            made: None,
            keys: HashMap::default(),
            sockets_count: 0,
        }
    }

    pub fn begin(&mut self, order: MoveOptions, db: usize, keys: Vec<Box<[u8]>>) {
        self.begun = Some(Begun::Move { order, db, keys });
    }

    /// A RESTORE is to be run again when this value is made.
    pub fn begin_restore(&mut self, payload: LargePayload) {
        self.begun = Some(Begun::Restore(payload));
    }

    /// The value that a RESTORE is run again with.
    pub fn take_made(&mut self) -> Option<Result<LoadedValue<'static>, PayloadError>> {
        self.made.take()
    }

    /// Whether the handler that has just run has left a job.
    #[inline]
    pub fn has_begun(&self) -> bool {
        self.begun.is_some()
    }

    /// Takes up what the handler has left, for a call that is answered when it has ended. False when it has left nothing.
    pub fn admit(&mut self, call: &Call<'_>, sequence: u32) -> bool {
        match self.begun.take() {
            None => return false,
            Some(Begun::Move { order, db, keys }) => {
                keys.iter().for_each(|key| self.lock(key));
                let job = Job { order, db, keys, command: call.command, caller: call.caller, sequence };
                self.fresh.push(self.jobs.insert(job));
            }
            Some(Begun::Restore(payload)) => {
                let restore = Restore::new(call, sequence, payload);
                self.lock(restore.key());
                self.restores.insert(restore);
            }
        }
        true
    }

    /// Whether large values are in the making.
    #[inline]
    pub fn has_restores(&self) -> bool {
        !self.restores.is_empty()
    }

    fn lock(&mut self, key: &[u8]) {
        *self.keys.entry(Box::from(key)).or_default() += 1;
    }

    fn unlock(&mut self, key: &[u8]) {
        if let Some(count) = self.keys.get_mut(key) {
            *count -= 1;
            if *count == 0 {
                self.keys.remove(key);
            }
        }
    }

    /// Jobs that are new.
    pub fn take_fresh(&mut self) -> Vec<usize> {
        std::mem::take(&mut self.fresh)
    }

    #[inline]
    pub fn has_fresh(&self) -> bool {
        !self.fresh.is_empty()
    }

    /// # Panics
    /// When the job has ended: our own mistake.
    pub fn job(&self, number: usize) -> &Job {
        &self.jobs[number]
    }

    /// Whether requests have to be looked at before they run.
    #[inline]
    pub fn is_active(&self) -> bool {
        !self.keys.is_empty()
    }

    /// Whether a key of these slots is on its way.
    pub fn locks_in(&self, slots: &SlotSet) -> bool {
        self.keys.keys().any(|key| slots.contains(key_slot(key)))
    }

    /// SWAPDB: keys on their way have another database now.
    pub fn databases_swapped(&mut self, first: usize, second: usize) {
        for (_, job) in &mut self.jobs {
            job.db = match job.db {
                db if db == first => second,
                db if db == second => first,
                db => db,
            };
        }
    }

    /// Whether a call on this core has to wait: it writes a key on its way.
    #[cold]
    pub fn holds(&self, call: &Call<'_>) -> bool {
        let spec = call.command.spec();
        spec.run.is_for_owner() && self.is_written(spec, &call.args)
            || call.is_bundle() && self.keys.keys().any(|key| Some(key_slot(key)) == call.slot)
    }

    /// As [`KeyMoves::holds`], for a transaction.
    #[cold]
    pub fn holds_transaction(&self, queue: &[Queued]) -> bool {
        queue.iter().any(|queued| self.is_written(queued.command.spec(), &queued.args.as_args()))
    }

    /// Whether a transaction for several cores cannot run now: it writes a key on its way, or removes all keys.
    pub fn obstructs(&self, queue: &[Queued]) -> bool {
        let is_obstructed = |queued: &Queued| {
            let spec = queued.command.spec();
            spec.has(Trait::Flushes) || self.is_written(spec, &queued.args.as_args())
        };
        self.is_active() && queue.iter().any(is_obstructed)
    }

    /// Whether a request would write a key that is on its way, or may.
    pub fn is_written(&self, spec: &CommandSpec, args: &Args<'_>) -> bool {
        let may_write = spec.flags.has(Flags::WRITE) || spec.runs_script();
        // A rule of a time series may write any key.
        let writes_any = || spec.footprint().links == Links::Followed;
        // Who has no right keys fails by itself.
        may_write
            && self.is_active()
            && (writes_any() || keys::named(spec, args).any(|key| self.keys.contains_key(key)))
    }

    pub(super) fn remove(&mut self, number: usize) -> Job {
        let job = self.jobs.remove(number);
        job.keys.iter().for_each(|key| self.unlock(key));
        job
    }
}
