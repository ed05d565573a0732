//! Client-side caching: clients that keep copies of what they read are told when it changes.
//!
//! A read of a client in default mode is remembered in the keyspace that has the key (`remember`, called after the handler); a
//! change comes back from the keyspace through `attention::settle` ([`key_changed`]) and leaves as `Effect::Deliver` of a
//! [`Delivery::Invalidate`](Delivery) to the core of the client, where [`receive`] decides by the client's options
//! whether and in which form it is told. Keys for clients in broadcasting mode are gathered until the end of the turn ([`broadcast`]).

use bytes::Bytes;

use super::call::Call;
use super::client::Client;
use super::core::{Core, Effect};
use super::delivery::{self, Delivery};
use super::keys;
use super::memory::{Posted, Use};
use super::scripts::Held;
use super::spec::{Flags, Group};
use crate::base::client_ref::ClientRef;
use crate::base::core_id::CoreId;
use crate::base::guards::Guard;
use crate::keyspace::{Key, NotesWanted, ReadKey};
use crate::resp::RespVersion;

/// So many keys are forgotten at a time when there are too many: some 100 microseconds.
const FORGOTTEN_AT_ONCE: usize = 256;
/// So many are freed at a time after a flush, which takes as long.
const FREED_AT_ONCE: usize = 1024;
/// About what one reader of one key takes.
const PAIR_BYTES: usize = 128;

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
    keys::named(spec, &call.args).for_each(|key| note_read(core, db, key, client));
}

/// Remembers that a client has read a key of this core.
pub(super) fn add_reader(core: &mut Core, db: usize, key: &[u8], client: ClientRef) {
    core.keyspace.add_reader(db, Key::new(key), client);
    limit(core);
}

/// A marked key, or any key while somebody listens to prefixes, has changed.
pub fn key_changed(core: &mut Core, db: usize, key: &[u8]) {
    let by = core.running.client_id;
    if core.clients.caching.prefixes.has_prefixes() {
        core.clients.caching.prefixes.key_changed(key, by);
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
        let Some(redirect) = core.clients.caching.redirects.get(client.id) else { return true };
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
    for changes in core.clients.caching.prefixes.take_news() {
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
    if core.running.is_at_barrier() {
        return;
    }
    // Another core may have flushed earlier, and its clients may have read keys here since it told them.
    readers.extend(core.clients.caching.prefixes.listeners());
    readers.retain(|reader| core.clients.caching.moved_clients.get(&reader.id).unwrap_or(reader).core != core.view.id);
    readers.sort_unstable_by_key(|reader| reader.id);
    readers.dedup();
    if !readers.is_empty() {
        core.effects.push(Effect::Deliver { to: readers, delivery: Delivery::InvalidateAll { is_again: true } });
    }
}

/// The ids of the clients that redirect their invalidations, in order, and what tells their receivers that all keys have gone.
pub fn invalidate_all_redirected(core: &Core) -> (Vec<u64>, Vec<(ClientRef, Delivery)>) {
    core.clients.caching.redirects.iter().map(|redirect| (redirect.from.id, redirect.invalidate(None))).unzip()
}

/// The tracking clients of this core, except those whose ids are in the sorted `told`.
pub fn own_clients(core: &Core, told: &[u64]) -> Vec<ClientRef> {
    let is_due = |client: &Client| client.tracking.is_some() && told.binary_search(&client.id).is_err();
    core.clients
        .iter()
        .filter(|(_, client)| is_due(client))
        .map(|(_, client)| client.caller(core.view.id).client)
        .collect()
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
#[inline(always)]
fn excess(core: &Core) -> usize {
    let (count, max) = (core.keyspace.readers().keys_count() as u64, core.view.config.tracking_table_max_keys);
    core.memory.ledger().post_for(core.keys_owner(), Posted::TrackedKeys, count);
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
    if count <= share {
        0
    } else {
        (count - share).min(core.memory.ledger().posted(Posted::TrackedKeys).saturating_sub(max)) as usize
    }
}

/// About the memory of this core's table.
pub fn memory_bytes(core: &Core) -> usize {
    core.keyspace.readers().pairs_count() * PAIR_BYTES
}

/// How many keys this core must forget so that the tables of all cores take at most half of the limit for work. It assumes
/// that the keys of other cores have as many readers as its own.
fn unfit_count(core: &Core) -> usize {
    let readers = core.keyspace.readers();
    let pairs_max = core.memory.work.limit_bytes(Use::All) / 2 / PAIR_BYTES;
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
            Told::Here(delivery::encoded_invalidation(keys.as_deref(), client.resp))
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
    let wanted = NotesWanted { changed: core.clients.caching.prefixes.has_prefixes(), ..core.keyspace.notes_wanted() };
    core.keyspace.set_notes(wanted);
}

/// The client that is told in this one's place: 0 for none, -1 without tracking.
pub fn redirection(client: &Client) -> i64 {
    match &client.tracking {
        None => -1,
        Some(tracking) => tracking.redirect.map_or(0, |to| to.id as i64),
    }
}

/// Remembers that a client which caches has read a key, now or at the commit of the running attempt.
fn note_read(core: &mut Core, db: usize, key: &[u8], client: ClientRef) {
    match core.scripting.attempt.is_on() {
        true => core.scripting.attempt.hold(core.effects.len(), Held::Read { db, key: key.into(), client }),
        false => add_reader(core, db, key, client),
    }
}

/// Forgets that a client of any core tracks these key prefixes.
pub fn untrack(core: &mut Core, client: ClientRef, prefixes: &[Vec<u8>]) {
    prefixes.iter().for_each(|prefix| core.clients.caching.prefixes.remove_prefix(prefix, client.id));
    prefixes_changed(core);
}
