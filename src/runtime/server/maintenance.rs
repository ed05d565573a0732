//! The `background` jobs that belong to no feature: active expiry, lazy free, compaction, and what removed keys leave behind.

use super::CoreServer;
use crate::engine::attention;
use crate::engine::core::Core;
use crate::engine::scheduler::{TimeSlice, Trend, Urgency};
use crate::engine::{flush, tracking};
use crate::keyspace::ExpireRound;
use crate::runtime::process::pages;

/// Buckets or entries that active expiry looks at after each tick, however few have expired: about 1 ms of work.
const LOOKS_PER_TICK: u64 = 20_000;
/// It goes on while one in so many has expired. About that part of the keys with a time to live is dead at most.
const ONE_DEAD_IN: u64 = 10;
/// The steps between two readings of the clock: looks of expiry, freed allocations, and keys of slots that have left.
const LOOKS_PER_STEP: usize = 500;
const FREED_PER_STEP: usize = 64;
const DROPPED_PER_STEP: usize = 32;
/// So many keys of slots that leave are reported in the same turn.
const DROPPED_AT_ONCE: usize = 512;
/// Of what is freed in the background, so much stays resident for a while, to be used again.
const REUSED_BYTES_MAX: u64 = 8 << 20;

/// One core's state of these jobs.
#[derive(Default)]
pub struct Maintenance {
    /// The pass through the keys with an expiry that is under way.
    expiring: Option<ExpireRound>,
    /// A suspended script has prevented the last slice of expiry. The next tick may meet another one.
    is_expiry_owed: bool,
    /// The last turn has had keys of slots that have left.
    had_dropped_keys: bool,
    expiry_trend: Trend,
    garbage_trend: Trend,
}

/// Begins another round through the keys with a time to live, unless one is under way. Most end within their first slice.
pub fn begin_expiry(server: &mut CoreServer) {
    match server.maintenance.expiring {
        Some(_) => server.core.stats.expire_budget_reached += 1,
        None => server.maintenance.expiring = Some(server.core.keyspace.begin_expire_round()),
    }
    continue_expiry(server, TimeSlice::first(server.core.time.nanos.now_ns()));
}

/// Makes up for the round that a script has prevented.
#[inline]
pub fn catch_up_on_expiry(server: &mut CoreServer) {
    if server.maintenance.is_expiry_owed && !server.core.scripting.parked.is_busy() {
        begin_expiry(server);
    }
}

#[inline]
pub fn expiry_urgency(server: &CoreServer) -> Option<Urgency> {
    server.maintenance.expiring.map(|_| server.maintenance.expiry_trend.urgency())
}

/// Goes on with a round that has more keys than one slice removes.
pub fn expire(server: &mut CoreServer, slice: TimeSlice) {
    pages::releasing_at_once(|| continue_expiry(server, slice));
}

fn continue_expiry(server: &mut CoreServer, slice: TimeSlice) {
    let CoreServer { core, maintenance, .. } = server;
    maintenance.is_expiry_owed = core.scripting.parked.is_busy();
    maintenance.expiring.take_if(|round| !remove_expired(core, round, slice));
    // As long as many of the keys that are looked at are dead, the number of keys tells whether the dead become more.
    let count_in = |db| core.keyspace.volatile_len(db) + core.keyspace.expiring_hashes(db);
    let keys_count = maintenance.expiring.map_or(0, |_| (0..core.keyspace.databases()).map(count_in).sum());
    maintenance.expiry_trend.note(keys_count);
    attention::settle_background(core);
    server.carry_out_effects();
}

/// Removes expired keys, unless they are being loaded or CLIENT PAUSE keeps them. A replica removes only its own ones.
/// Returns true if there is more to do before the next tick.
fn remove_expired(core: &mut Core, round: &mut ExpireRound, slice: TimeSlice) -> bool {
    if core.view.disk.loading
        || !core.view.debug.active_expire
        || core.scripting.parked.is_busy()
        || core.stalls.is_paused(core.time.clock.unix())
    {
        return false;
    }
    if core.view.replication.role.is_replica() {
        return flush::expire_own_keys(core, slice);
    }
    if core.view.config.import_mode {
        return false;
    }
    if !core.key_users.own_expiries.is_empty()
        && slice.repeat(&core.time.nanos, || core.key_users.own_expiries.forget_some())
    {
        return true;
    }
    let before = *round;
    let expired_before = core.keyspace.stats.expired_keys;
    let has_more =
        slice.repeat(&core.time.nanos, || core.keyspace.expire_some(round, LOOKS_PER_STEP, &mut |_, _, _| {}));
    let spent_ns = slice.spent_ns(&core.time.nanos);
    core.stats.expire_cycle_ns += spent_ns;
    core.stats.expired_keys_active += core.keyspace.stats.expired_keys - expired_before;
    core.note_latency("expire-cycle", spent_ns);
    let are_many_dead = (round.expired - before.expired) * ONE_DEAD_IN >= round.looked - before.looked;
    has_more && (round.looked < LOOKS_PER_TICK || are_many_dead)
}

#[inline]
pub fn lazy_free_urgency(server: &CoreServer) -> Option<Urgency> {
    server.core.keyspace.has_garbage().then(|| server.maintenance.garbage_trend.urgency())
}

pub fn free_garbage(server: &mut CoreServer, slice: TimeSlice) {
    let Core { keyspace, time, .. } = &mut server.core;
    let nanos = &time.nanos;
    let is_much = keyspace.garbage_bytes() > REUSED_BYTES_MAX;
    let step = || {
        keyspace.free_slice(FREED_PER_STEP);
        keyspace.has_garbage()
    };
    match is_much {
        true => pages::releasing_at_once(|| slice.repeat(nanos, step)),
        false => slice.repeat(nanos, step),
    };
    server.maintenance.garbage_trend.note(keyspace.garbage_bytes());
}

#[inline]
pub fn compaction_urgency(server: &CoreServer) -> Option<Urgency> {
    server.core.keyspace.is_compacting().then_some(Urgency::Low)
}

pub fn compact(server: &mut CoreServer, slice: TimeSlice) {
    slice.repeat(&server.core.time.nanos, || {
        pages::compact(&mut server.core.keyspace);
        server.core.keyspace.is_compacting()
    });
}

/// Replicas and tracking clients still have the keys of slots that have left this node. A half-done script may have written
/// these keys, and their removal must be recorded after that.
#[inline(always)]
pub fn dropped_keys_urgency(server: &CoreServer) -> Option<Urgency> {
    let core = &server.core;
    (core.keyspace.has_leaving_slots() && !core.scripting.parked.is_any_script_half_done()).then_some(Urgency::Urgent)
}

pub fn report_dropped_keys(server: &mut CoreServer, slice: TimeSlice) {
    while flush::tell_dropped(&mut server.core, DROPPED_PER_STEP) && slice.lasts(&server.core.time.nanos) {}
    server.carry_out_effects();
}

/// Reports the first keys of slots that have just left, or all if the core is about to stop. Returns true if it has.
#[inline(always)]
pub fn report_first_dropped_keys(server: &mut CoreServer) -> bool {
    let has_keys = dropped_keys_urgency(server).is_some();
    let had_keys = std::mem::replace(&mut server.maintenance.had_dropped_keys, has_keys);
    let is_due = has_keys && !had_keys || server.stopped.is_some();
    if is_due {
        flush::tell_dropped(&mut server.core, if server.stopped.is_some() { usize::MAX } else { DROPPED_AT_ONCE });
        server.carry_out_effects();
        server.maintenance.had_dropped_keys = dropped_keys_urgency(server).is_some();
    }
    is_due
}

/// The table of client-side caching is too large, or has memory to free.
#[inline(always)]
pub fn tracking_urgency(server: &CoreServer) -> Option<Urgency> {
    tracking::is_untidy(&server.core).then_some(Urgency::Urgent)
}

pub fn trim_tracking(server: &mut CoreServer, slice: TimeSlice) {
    while tracking::tidy(&mut server.core) && slice.lasts(&server.core.time.nanos) {}
    server.carry_out_effects();
}

/// The labels of time series must follow the slots that have come or gone.
#[inline]
pub fn labels_urgency(server: &CoreServer) -> Option<Urgency> {
    server.core.keyspace.has_replaced_tables().then_some(Urgency::Normal)
}

pub fn index_labels(server: &mut CoreServer, slice: TimeSlice) {
    slice.repeat(&server.core.time.nanos, || server.core.keyspace.update_labels());
}

#[inline]
pub fn script_garbage_urgency(server: &CoreServer) -> Option<Urgency> {
    server.core.scripting.is_collecting().then_some(Urgency::Normal)
}

pub fn collect_script_garbage(server: &mut CoreServer, slice: TimeSlice) {
    slice.repeat(&server.core.time.nanos, || server.core.scripting.collect_some());
}
