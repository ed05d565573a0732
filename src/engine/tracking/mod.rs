//! Client-side caching: clients that keep copies of what they read are told when it changes.
//!
//! A read of a client in default mode is remembered in the keyspace that has the key (`remember`, called after the handler); a
//! change comes back from the keyspace through `attention::settle` ([`key_changed`]) and leaves as `Effect::Deliver` of a
//! [`Delivery::Invalidate`](super::pubsub::Delivery) to the core of the client, where [`receive`] decides by the client's options
//! whether and in which form it is told. Keys for clients in broadcasting mode are gathered until the end of the turn ([`broadcast`]).

mod prefixes;
mod redirects;

use bytes::Bytes;

use self::redirects::Filter;
use super::attention;
use super::client::Client;
use super::core::{Core, Effect};
use super::execute::Call;
use super::keys;
use super::pubsub::Delivery;
use super::spec::{Flags, Group};
use crate::base::client_ref::ClientRef;
use crate::base::core_id::CoreId;
use crate::base::guards::Guard;
use crate::keyspace::{Key, NotesWanted, ReadKey};
use crate::resp::RespVersion;

pub use prefixes::Prefixes;
pub use redirects::{Redirect, Redirects};

/// So many keys are forgotten at a time when there are too many: some 100 microseconds.
const FORGOTTEN_AT_ONCE: usize = 256;
/// So many are freed at a time after a flush, which takes as long.
const FREED_AT_ONCE: usize = 1024;
/// About what a prefix takes in the tables of one core, beside its bytes.
const PREFIX_BYTES: usize = 384;
/// About what one reader of one key takes.
const PAIR_BYTES: usize = 128;

/// What CLIENT TRACKING ON has set.
#[derive(Clone, Debug, Default)]
pub struct Tracking {
    pub bcast: bool,
    pub optin: bool,
    pub optout: bool,
    pub noloop: bool,
    /// Who is told in the client's place.
    pub redirect: Option<ClientRef>,
    pub broken_redirect: bool,
    /// CLIENT CACHING was given for the next command.
    pub caching: bool,
    /// It may have read something since it was told that all keys have gone.
    pub has_read: bool,
    pub prefixes: Vec<Vec<u8>>,
    /// About the memory that these take, here and on all cores.
    pub prefixes_bytes: usize,
}

impl Tracking {
    /// Whether what the client reads now is to be remembered.
    pub fn remembers(&self) -> bool {
        let in_default_mode = !self.bcast;
        in_default_mode && if self.optin { self.caching } else { !(self.optout && self.caching) }
    }

    /// Sets `prefixes_bytes` for a node with so many active cores.
    pub fn weigh_prefixes(&mut self, cores_count: usize) {
        let weigh = |prefix: &Vec<u8>| prefix.len() + (PREFIX_BYTES + prefix.len()) * cores_count;
        self.prefixes_bytes = self.prefixes.iter().map(weigh).sum();
    }

    fn filter(&self, client_id: u64) -> Filter {
        Filter { client_id, bcast: self.bcast, noloop: self.noloop }
    }

    /// What all cores must know if the client `from`, which has these options, redirects its invalidations.
    pub fn redirect_of(&self, from: ClientRef) -> Option<Redirect> {
        self.redirect.map(|to| Redirect { from, to, filter: self.filter(from.id), is_broken: false })
    }
}

/// Remembers who has read the keys of a command on this core.
#[cold]
pub fn remember(core: &mut Core, call: &Call<'_>) {
    let spec = call.command.spec();
    // What a script reads is what its commands read.
    if !spec.flags.has(Flags::READONLY) || spec.group == Group::PubSub || spec.runs_script() {
        return;
    }
    if spec.is_routed_without_key() {
        return;
    }
    let (db, client) = (usize::from(call.caller.db), call.caller.client);
    keys::named(spec, &call.args).for_each(|key| attention::note_read(core, db, key, client));
}

/// Remembers that a client has read a key of this core.
pub(super) fn add_reader(core: &mut Core, db: usize, key: &[u8], client: ClientRef) {
    core.keyspace.add_reader(db, Key::new(key), client);
    limit(core);
}

/// A marked key, or any key while somebody listens to prefixes, has changed.
pub fn key_changed(core: &mut Core, db: usize, key: &[u8]) {
    let by = core.running.client_id;
    if core.caching.prefixes.has_prefixes() {
        core.caching.prefixes.key_changed(key, by);
    }
    if let Some(read) = core.keyspace.take_readers(db, key) {
        invalidate(core, &read, by);
    }
}

fn invalidate(core: &mut Core, read: &ReadKey, by: u64) {
    send(core, read.readers(), vec![(Bytes::copy_from_slice(read.key()), by)], false);
}

/// Sends an invalidation to tracking clients, or to those that they redirect it to.
fn send(core: &mut Core, mut to: Vec<ClientRef>, keys: Vec<(Bytes, u64)>, bcast: bool) {
    to.retain(|client| {
        let Some(redirect) = core.caching.redirects.get(client.id) else { return true };
        let told = redirect.filter.keys_of(&keys, bcast).map(|keys| redirect.invalidate(Some(keys)));
        core.effects.extend(told.map(|(to, delivery)| Effect::Deliver { to: vec![to], delivery }));
        false
    });
    if !to.is_empty() {
        core.effects.push(Effect::Deliver { to, delivery: Delivery::Invalidate { keys, bcast } });
    }
}

/// Tells those who listen to prefixes what has changed in this turn.
pub fn broadcast(core: &mut Core) {
    for changes in core.caching.prefixes.take_news() {
        send(core, changes.to, changes.keys, true);
    }
}

/// Tells tracking clients that databases of this core are about to be flushed. Each must be told after its last read.
/// `has_all_keys` says that core 0 flushes for all cores.
pub fn flushed(core: &mut Core, has_all_keys: bool) {
    let mut readers = core.keyspace.take_all_readers();
    core.keyspace.free_readers(FREED_AT_ONCE);
    if has_all_keys || !core.view.config.cluster_enabled && !core.view.are_slots_spread() {
        core.effects.extend((core.keys_owner() == CoreId::FIRST).then_some(Effect::InvalidateAll));
        return;
    }
    invalidate_all_here(core);
    if core.is_at_barrier {
        return;
    }
    // Another core may have flushed earlier, and its clients may have read keys here since it told them.
    readers.extend(core.caching.prefixes.listeners());
    readers.retain(|reader| core.caching.moved_clients.get(&reader.id).unwrap_or(reader).core != core.id);
    readers.sort_unstable_by_key(|reader| reader.id);
    readers.dedup();
    if !readers.is_empty() {
        core.effects.push(Effect::Deliver { to: readers, delivery: Delivery::InvalidateAll { is_again: true } });
    }
}

/// The ids of the clients that redirect their invalidations, in order, and what tells their receivers that all keys have gone.
pub fn invalidate_all_redirected(core: &Core) -> (Vec<u64>, Vec<(ClientRef, Delivery)>) {
    core.caching.redirects.iter().map(|redirect| (redirect.from.id, redirect.invalidate(None))).unzip()
}

/// The tracking clients of this core, except those whose ids are in the sorted `told`.
pub fn own_clients(core: &Core, told: &[u64]) -> Vec<ClientRef> {
    let is_due = |client: &Client| client.tracking.is_some() && told.binary_search(&client.id).is_err();
    core.clients.iter().filter(|(_, client)| is_due(client)).map(|(_, client)| client.caller(core.id).client).collect()
}

/// Tells the tracking clients of this core that all keys have gone.
fn invalidate_all_here(core: &mut Core) {
    let to = own_clients(core, &[]);
    if !to.is_empty() {
        core.effects.push(Effect::Deliver { to, delivery: Delivery::InvalidateAll { is_again: false } });
    }
}

/// How many keys this core must forget. `tracking-table-max-keys` is the node's limit. When the node is above it, only
/// cores with more than an even share forget keys. This also tells the other cores the count.
#[inline]
fn excess(core: &Core) -> usize {
    let (count, max) = (core.keyspace.readers().keys_count() as u64, core.view.config.tracking_table_max_keys);
    core.ledger.enter_tracked_keys(core.keys_owner(), count);
    if count == 0 {
        return 0;
    }
    unfit_count(core).max(if max == 0 { 0 } else { excess_over(core, max) })
}

/// How many keys this core must forget so that the node has at most `max`.
fn excess_over(core: &Core, max: u64) -> usize {
    let count = core.keyspace.readers().keys_count() as u64;
    // The shares of all cores add up to the limit.
    let share = max.saturating_sub(core.keys_owner().index() as u64).div_ceil(core.view.owners.cores_count() as u64);
    if count <= share { 0 } else { (count - share).min(core.ledger.tracked_keys().saturating_sub(max)) as usize }
}

/// How many keys this core must forget so that the tables of all cores take at most half of the limit for work. It assumes
/// that the keys of other cores have as many readers as its own.
fn unfit_count(core: &Core) -> usize {
    let readers = core.keyspace.readers();
    let pairs_max = core.memory.work.limit_bytes() / 2 / PAIR_BYTES;
    if readers.pairs_count() <= pairs_max / core.view.owners.cores_count() {
        return 0;
    }
    excess_over(core, (pairs_max as u128 * readers.keys_count() as u128 / readers.pairs_count() as u128) as u64)
}

/// Makes clients forget keys that are too many, but only a few at a time. [`tidy`] does the rest.
pub fn limit(core: &mut Core) {
    let count = excess(core).min(FORGOTTEN_AT_ONCE);
    if count > 0 {
        core.note_guard(Guard::TrackedKeys, unfit_count(core).min(count));
    }
    for _ in 0..count {
        let read = core.keyspace.take_any_readers().expect("the keys were counted");
        invalidate(core, &read, 0);
    }
}

/// Whether [`tidy`] has something to do.
#[inline]
pub fn is_untidy(core: &Core) -> bool {
    excess(core) > 0 || core.keyspace.readers().has_discarded()
}

/// Does a step of the work that a lower limit or a flush has left. Returns true if there is more.
pub fn tidy(core: &mut Core) -> bool {
    limit(core);
    core.keyspace.free_readers(FREED_AT_ONCE);
    is_untidy(core)
}

/// What becomes of an invalidation on the core of its client.
pub enum Told {
    Nothing,
    /// These bytes for the client itself.
    Here(Bytes),
    /// For the client that is told in its place.
    Redirected(ClientRef, Delivery),
}

/// An invalidation has reached the core of the client that it is for. `awaits_replies`: requests of the client are under way, and may still bring
/// what was there before.
pub fn receive(client: &mut Client, me: ClientRef, delivery: &Delivery, awaits_replies: bool) -> Told {
    let Some(tracking) = &mut client.tracking else { return Told::Nothing };
    let keys = match delivery {
        Delivery::Invalidate { keys, bcast } => match tracking.filter(me.id).keys_of(keys, *bcast) {
            None => return Told::Nothing,
            keys => keys,
        },
        Delivery::InvalidateAll { is_again } => {
            if !std::mem::replace(&mut tracking.has_read, awaits_replies) && *is_again {
                return Told::Nothing;
            }
            None
        }
        _ => None,
    };
    match tracking.redirect {
        Some(to) => Told::Redirected(to, Delivery::Redirected { keys, from: me }),
        None if client.resp == RespVersion::V3 => {
            Told::Here(super::pubsub::encoded_invalidation(keys.as_deref(), client.resp))
        }
        None => Told::Nothing,
    }
}

/// What another client would have been told has reached the client to which it is redirected. With `is_early`, the last request
/// of that client has not taken effect for it yet.
pub fn redirected(client: &Client, delivery: &Delivery, is_early: bool) -> Told {
    // In version 2 only a client that listens can be told anything.
    if client.resp == RespVersion::V3 || if is_early { client.was_listening } else { client.is_listening() } {
        Told::Here(delivery.encoded(client.resp))
    } else {
        Told::Nothing
    }
}

/// The client that was told in this one's place has gone.
pub fn redirect_broken(client: &mut Client, delivery: &Delivery) -> Told {
    let Some(tracking) = &mut client.tracking else { return Told::Nothing };
    tracking.broken_redirect = true;
    if client.resp == RespVersion::V3 { Told::Here(delivery.encoded(client.resp)) } else { Told::Nothing }
}

/// While somebody listens to prefixes every change is noted.
pub fn prefixes_changed(core: &mut Core) {
    let wanted = NotesWanted { changed: core.caching.prefixes.has_prefixes(), ..core.keyspace.notes_wanted() };
    core.keyspace.set_notes(wanted);
}

/// The client that is told in this one's place: 0 for none, -1 without tracking.
pub fn redirection(client: &Client) -> i64 {
    match &client.tracking {
        None => -1,
        Some(tracking) => tracking.redirect.map_or(0, |to| to.id as i64),
    }
}
