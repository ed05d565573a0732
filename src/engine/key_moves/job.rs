//! The jobs of one core: which keys are on their way, for whom, and who waits for them.
//!
//! Called by the handler of MIGRATE, by `blocking` and by the runtime, which moves the bytes. Never touches a key but in [`end`].

use slab::Slab;

use super::dialogue::Outcome;
use super::restore::Restore;
use crate::base::client_ref::ClientRef;
use crate::base::hash::HashMap;
use crate::base::slot::{Slot, SlotSet, key_slot};
use crate::cluster::view::{Open, Serving};
use crate::config::NotifyFlags;
use crate::engine::attention;
use crate::engine::client::Caller;
use crate::engine::core::{Core, Effect};
use crate::engine::execute::{self, Call};
use crate::engine::flush;
use crate::engine::keys;
use crate::engine::migration;
use crate::engine::spec::footprint::Links;
use crate::engine::spec::{CommandSpec, Flags};
use crate::engine::table::CommandId;
use crate::engine::transactions::{Exec, Queued};
use crate::keyspace::{Disposal, Key, LoadedValue};
use crate::persistence::rdb::Sliced;
use crate::persistence::rdb::payload::PayloadError;
use crate::resp::{Args, Reply, ReplyBuffer};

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
    command: CommandId,
    caller: Caller,
    sequence: u32,
}

/// What a handler has left, until it is known who asks.
enum Begun {
    Move { order: MoveOptions, db: usize, keys: Vec<Box<[u8]>> },
    Restore(Sliced),
}

/// The jobs of one core.
#[derive(Default)]
pub struct KeyMoves {
    begun: Option<Begun>,
    jobs: Slab<Job>,
    /// Jobs that nobody has taken up yet.
    fresh: Vec<usize>,
    /// Large values in the making.
    pub(super) restores: Slab<Restore>,
    /// The value of the RESTORE that runs again.
    pub(super) made: Option<Result<LoadedValue<'static>, PayloadError>>,
    /// How often each key is on its way, in whatever database.
    keys: HashMap<Box<[u8]>, usize>,
    /// Connections to targets, those that are kept for later among them.
    pub sockets_count: usize,
}

impl KeyMoves {
    pub fn begin(&mut self, order: MoveOptions, db: usize, keys: Vec<Box<[u8]>>) {
        self.begun = Some(Begun::Move { order, db, keys });
    }

    /// A RESTORE is to be run again when this value is made.
    pub fn begin_restore(&mut self, sliced: Sliced) {
        self.begun = Some(Begun::Restore(sliced));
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
            Some(Begun::Restore(sliced)) => {
                let restore = Restore::new(call, sequence, sliced);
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

    pub(super) fn unlock(&mut self, key: &[u8]) {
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
            || migration::bundle::is_bundle(call) && self.keys.keys().any(|key| Some(key_slot(key)) == call.slot)
    }

    /// As [`KeyMoves::holds`], for a transaction.
    #[cold]
    pub fn holds_transaction(&self, exec: &Exec) -> bool {
        exec.queue.iter().any(|queued| self.is_written(queued.command.spec(), &queued.args.as_args()))
    }

    /// Whether a transaction for several cores cannot run now: it writes a key on its way, or removes all keys.
    pub fn obstructs(&self, queue: &[Queued]) -> bool {
        let is_obstructed = |queued: &Queued| {
            let spec = queued.command.spec();
            flush::drops_all_keys(spec) || self.is_written(spec, &queued.args.as_args())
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

    fn remove(&mut self, number: usize) -> Job {
        let job = self.jobs.remove(number);
        job.keys.iter().for_each(|key| self.unlock(key));
        job
    }
}

/// The answer to MIGRATE, and where it goes.
pub struct Answer {
    pub client: ClientRef,
    pub sequence: u32,
    pub reply: Box<ReplyBuffer>,
}

/// Ends a job: removes those of its keys (by their places) that have moved, and makes the answer. Who has waited for them can run.
pub fn end(core: &mut Core, number: usize, moved: &[usize], outcome: Outcome) -> Answer {
    let job = core.key_moves.remove(number);
    core.running.client_id = job.caller.client.id;
    let is_short = !job.order.copies && remove_keys(core, &job, moved) < moved.len();
    let slot = job.keys.first().map(|key| key_slot(key));
    let is_migrating = |slot: &Slot| matches!(core.view.cluster.open(*slot), Some(Open::MigratingTo(_)));
    if let Some(slot) = slot.filter(|slot| core.view.cluster.enabled && !job.order.copies && !is_migrating(slot)) {
        core.effects.push(Effect::Migration(migration::MigrationEffect::KeysLeft(slot)));
    }
    // A migration may have taken the keys along. As after a broken connection, two nodes may have them then.
    let has_left = |key: &[u8]| matches!(core.view.cluster.serving(key_slot(key)), Serving::Elsewhere { .. });
    let is_in_doubt = is_short && core.view.cluster.enabled && job.keys.first().is_some_and(|key| has_left(key));
    let outcome = if is_in_doubt { Outcome::Broken { while_writing: false } } else { outcome };
    let mut reply = Box::new(ReplyBuffer::new());
    let error = outcome.error();
    core.stats.called(job.command, 0, error.is_some(), false);
    match error {
        Some(error) => execute::refuse(core, None, &error, &mut reply),
        None => Reply::new(&mut reply, job.caller.resp).ok(),
    }
    core.blocked.resume_put_off();
    Answer { client: job.caller.client, sequence: job.sequence, reply }
}

/// Returns how many of them were there.
fn remove_keys(core: &mut Core, job: &Job, moved: &[usize]) -> usize {
    // Databases are numbered with 16 bits.
    let db_number = job.db as u16;
    let mut words: Vec<&[u8]> = vec![b"DEL"];
    for key in moved.iter().filter_map(|place| job.keys.get(*place)) {
        // Whoever has waited for this need not wait for the memory as well.
        if core.keyspace.remove(job.db, Key::new(key), Disposal::Background) {
            words.push(key);
            core.notify(NotifyFlags::GENERIC, "del", db_number, key);
        }
    }
    attention::settle(core);
    let count = words.len() - 1;
    if count > 0 && core.log.journal.is_on() {
        core.log.journal.record(db_number, words.into_iter());
    }
    core.log.journal.close_unit();
    count
}
