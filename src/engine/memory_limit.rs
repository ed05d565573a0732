//! `maxmemory`: keys go when the node has more data than it may, and commands that add data are refused when none can go.
//! Only data count (`account`). All other memory is work, which has a budget of its own (`memory::work`).
//!
//! The limit is the node's, the keys are the cores'. A core that finds the node above its limit asks the cores with the
//! coldest keys to free the excess (`memory::shares`). A core works off what it is asked for before its next command and at the
//! end of its turns, for no longer than `maxmemory-eviction-tenacity` allows at a time. If its keys turn out to be too
//! hot, it passes the rest on. No write waits for another core. Each request is for a little more than the excess
//! (`headroom_bytes`), so that one round makes room for several writes.
//!
//! What waits to be freed goes first: before a key is evicted or a command refused this core frees what it has of that, and what the
//! others have counts as free. Then it packs values that are still plain (`packing`).
//!
//! `execute` asks [`refuses`] before a command, the runtime calls [`end_turn`]. The cores' counters are
//! behind `memory::Ledger`, which the runtime implements. While there is no limit only [`publish`] is.

mod account;
mod admission;
mod by_core;
mod packing;
mod queues;
mod replies;

use account::{bytes_to_evict, excess_bytes};
pub use account::{
    counted_bytes, follow_backstop, follow_system, note_growth, publish, renew_allowances, reserve_for_idle_work,
    update_budget,
};
pub use admission::{bytes_of_call, bytes_of_commands};
pub use by_core::HeldMemory;
pub use queues::{copies_bytes, is_huge, is_queue_full, may_be_huge, queued_bytes, recorded_copies_count};
pub(super) use queues::{is_forwarded_write_too_large, is_write_too_large};
pub(super) use replies::note_cut_reply;
pub use replies::{charge_reply, handle_overrun, limit_reply, output_bytes_max, read_again, reply_bytes_max};

use super::attention;
use super::call::Call;
use super::core::{Core, Effect};
use super::flush;
use super::loans;
use super::memory::Figure;
use super::memory::shares::{Contender, Shares, headroom_bytes, tolerance_bytes};
use super::origin::Check;
use super::spec::Flags;
use crate::base::account::{DataBuffer, data_bytes};
use crate::base::core_id::CoreId;
use crate::base::guards::Guard;
use crate::base::slot::key_slot;
use crate::base::system_memory::{MAXMEMORY_ADVISED_PERCENT, is_maxmemory_unsafe};
use crate::config::{Config, NotifyFlags};
use crate::keyspace::search;
use crate::keyspace::{Disposal, EvictionRule, NoVictim, retained_bytes};

/// A core that is asked for this much is woken; for less it waits until it does something anyway.
const WAKE_BYTES: i64 = 4 << 10;
/// Keys that are evicted between two looks at the clock.
const KEYS_PER_LOOK: u32 = 16;
/// Entries freed at a time while memory is short.
const FREED_AT_ONCE: usize = 64;
/// Keys of slots that have left whose removal is told at a time then.
const TOLD_AT_ONCE: usize = 32;

/// How the node stands to its limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Pressure {
    /// Within it.
    None,
    /// Above it, but keys are on their way out.
    Easing,
    /// Above it, and nothing can go.
    Full,
}

/// Makes room, if the node is above its limit, and says whether a command with these flags is to be refused. Call it only
/// when there is a limit.
#[inline]
pub fn refuses(core: &mut Core, flags: Flags) -> bool {
    is_full(core) && flags.has(Flags::DENYOOM)
}

/// Makes room for a call, and returns false if it must be refused. Call it only when there is a limit.
#[inline(never)]
pub fn admits(core: &mut Core, call: &Call<'_>) -> bool {
    // A transaction, a script and a migration have been checked as a whole.
    if call.caller.must_not_wait || !call.caller.origin.applies(Check::MaxMemory) {
        return true;
    }
    let flags = call.command.spec().flags;
    if !call.args.shared_buffers().is_empty()
        && flags.has(Flags::DENYOOM)
        && let Some(arguments) = arguments_as_data(core, call)
    {
        let is_refused = refuses(core, flags);
        drop(arguments);
        counted_bytes(core);
        return !is_refused;
    }
    !refuses(core, flags)
}

/// Counts the large arguments of a write as data, so that it is refused if they do not fit. `None` if eviction will surely
/// make room: that is better done after the write, which may replace a value.
#[cold]
fn arguments_as_data(core: &Core, call: &Call<'_>) -> Option<Vec<DataBuffer>> {
    let evicts_any = eviction_rule(core).is_some_and(|rule| !rule.volatile_only);
    let will_fit = evicts_any && (call.args.total_bytes() as u64) < core.view.config.maxmemory.bytes;
    (!will_fit).then(|| (0..call.args.len()).filter_map(|index| call.args.shared(index)).map(DataBuffer::new).collect())
}

/// Makes room, if the node is above its limit, and says whether it still lacks memory. Never within a transaction or a script: their
/// commands find the same keys.
pub fn lacks_memory(core: &mut Core) -> bool {
    core.view.config.maxmemory.bytes != 0 && is_full(core)
}

/// Whether this node evicts keys when it is above its limit.
fn may_evict(core: &Core) -> bool {
    let view = &core.view;
    let is_exempt = view.config.maxmemory.bytes == 0 || view.replication.role.is_replica() || view.disk.loading;
    !is_exempt && eviction_rule(core).is_some()
}

/// Does what a turn's end must do for the limit. Returns true if this core has still to free memory. Call it only when
/// there is a limit.
pub fn end_turn(core: &mut Core) -> bool {
    offer(core);
    let is_calm = excess_bytes(core) <= 0 && core.stats.eviction_exceeded_since_us == 0 && !is_asked(core);
    let pressure = if is_calm { Pressure::None } else { relieve(core) };
    if pressure == Pressure::None {
        core.memory.forget_excess();
    }
    pressure == Pressure::Easing && (is_asked(core) || packing::is_under_way(core) && bytes_to_evict(core) > 0)
}

/// Makes room unless other cores already do. Returns true if the node is above its limit and nothing can go.
#[inline]
fn is_full(core: &mut Core) -> bool {
    let excess_bytes = excess_bytes(core);
    let must_act = is_asked(core) || excess_bytes > 0 && !is_left_to_others(core, excess_bytes);
    must_act && relieve(core) == Pressure::Full
}

#[inline]
fn is_asked(core: &Core) -> bool {
    core.memory.ledger().asked(core.keys_owner()) > 0
}

/// Whether the cores are asked for the whole excess, and this one can do nothing for them.
fn is_left_to_others(core: &Core, excess_bytes: i64) -> bool {
    uncovered_bytes(core, excess_bytes) <= 0 && !core.keyspace.has_garbage() && loans::lenders(core).next().is_none()
}

/// The part of an excess that no core is asked for.
fn uncovered_bytes(core: &Core, excess_bytes: i64) -> i64 {
    let asked = (0..core.view.facts.cores_count).map(|other| core.memory.ledger().asked(CoreId::new(other)).max(0));
    asked.fold(excess_bytes, i64::saturating_sub)
}

/// Makes room on this core, and has others make room, if the node is above its limit.
#[cold]
fn relieve(core: &mut Core) -> Pressure {
    // CLIENT PAUSE keeps the data as they are, and so does a replica: its primary evicts. During a load, neither files nor
    // replicas would hear of an eviction.
    let ignores_limit = core.view.replication.role.is_replica() && core.view.config.replica_ignore_maxmemory;
    if ignores_limit || core.view.disk.loading || core.stalls.is_paused(core.time.clock.unix()) {
        // Packing changes no data, and a replica needs it to hold what its primary holds.
        if core.keyspace.packing.may_make_room() {
            packing::make_room(core, core.time.nanos.now_ns());
        }
        core.stalls.set(Guard::Compression, false);
        return Pressure::None;
    }
    if core.scripting.parked.is_busy() {
        // Other cores give what this one was asked for.
        core.memory.ledger().answer(core.keys_owner(), core.memory.ledger().asked(core.keys_owner()));
        return Pressure::None;
    }
    let begun_ns = core.time.nanos.now_ns();
    let is_cut = core.memory.ledger().figure(Figure::CutBytes) > 0;
    let pressure = match ease(core, begun_ns) {
        // No write is refused for the cut of the backstop.
        Pressure::Full if is_cut && counted_bytes(core).unsigned_abs() <= core.view.config.maxmemory.bytes => {
            Pressure::None
        }
        pressure => pressure,
    };
    note_exceeded(core, pressure);
    if pressure == Pressure::Full {
        core.memory.note_full(&core.time.clock);
    }
    // What this took is no part of the command that follows.
    let ended_ns = core.time.nanos.now_ns();
    core.stats.last_instant_ns = core.stats.last_instant_ns.max(ended_ns);
    core.note_latency("eviction-cycle", ended_ns.saturating_sub(begun_ns));
    core.observed.stall_watch.note_job("eviction", ended_ns.saturating_sub(begun_ns));
    pressure
}

/// Frees what waits for that on this core, as long as the node is above its limit and there is time. False when there was not enough time.
fn free_waste(core: &mut Core, begun_ns: u64) -> bool {
    let time_ns = time_limit_ns(core.view.config.maxmemory_eviction_tenacity);
    while excess_bytes(core) > 0 {
        if core.keyspace.has_garbage() {
            core.keyspace.free_slice(FREED_AT_ONCE);
        } else if !flush::tell_dropped(core, TOLD_AT_ONCE) {
            break;
        }
        if core.time.nanos.now_ns().saturating_sub(begun_ns) > time_ns {
            return false;
        }
    }
    true
}

fn ease(core: &mut Core, begun_ns: u64) -> Pressure {
    publish(core);
    if !free_waste(core, begun_ns) {
        return Pressure::Easing;
    }
    // Other cores allocate meanwhile, so the node can be above its limit again while this core still has garbage.
    let is_above = match core.keyspace.packing.may_make_room().then(|| packing::make_room(core, begun_ns)) {
        Some(packing::Outcome::UnderWay) => return Pressure::Easing,
        Some(packing::Outcome::HasRoom) => false,
        Some(packing::Outcome::NoHelp) | None => excess_bytes(core) > 0,
    };
    if is_above && (core.keyspace.has_garbage() || bytes_to_evict(core) <= 0) {
        return Pressure::Easing;
    }
    let Some(rule) = eviction_rule(core) else {
        core.memory.ledger().answer(core.keys_owner(), core.memory.ledger().asked(core.keys_owner()));
        return if is_above { Pressure::Full } else { Pressure::None };
    };
    if !is_above {
        // Its part of the headroom. Otherwise the cores that come first would give more than their share.
        work_off(core, rule, begun_ns);
        return Pressure::None;
    }
    offer(core);
    // A core that runs out of cold keys passes the rest on, and may be asked again: hence a second time.
    for _ in 0..2 {
        if !share_out(core, rule) {
            return Pressure::Full;
        }
        for lender in loans::lenders(core) {
            if core.memory.ledger().asked(lender) > 0 {
                loans::as_owner(core, lender, |core| work_off(core, rule, core.time.nanos.now_ns()));
            }
        }
        let has_cold_keys = work_off(core, rule, begun_ns);
        if bytes_to_evict(core) <= 0 {
            return Pressure::None;
        }
        if has_cold_keys {
            return Pressure::Easing;
        }
    }
    if share_out(core, rule) { Pressure::Easing } else { Pressure::Full }
}

/// Asks cores for what is above the limit and nobody is asked for yet. False when no core has a key to evict.
fn share_out(core: &mut Core, rule: EvictionRule) -> bool {
    let excess_bytes = bytes_to_evict(core);
    let is_lagging = core.memory.is_lagging(&core.view.config, excess_bytes);
    let offers = || slot_cores(core).map(|other| core.memory.ledger().offered(other, rule));
    if !is_lagging && offers().any(|offer| offer.is_none()) {
        // New settings have not reached a core, which may have the coldest keys. It shares the excess out when they do.
        return true;
    }
    if offers().flatten().all(|keys_count| keys_count == 0) {
        return false;
    }
    let uncovered_bytes = uncovered_bytes(core, excess_bytes);
    if uncovered_bytes <= 0 {
        return true;
    }
    let wanted_bytes = uncovered_bytes + headroom_bytes(core.view.config.maxmemory.bytes);
    if !core.view.are_slots_spread() {
        ask(core, CoreId::FIRST, wanted_bytes);
        return true;
    }
    let key_bytes_max = tolerance_bytes(core.view.config.maxmemory.bytes);
    for (other, bytes) in shares(core, rule, is_lagging).split(wanted_bytes, key_bytes_max, &mut core.random) {
        ask(core, other, bytes);
    }
    true
}

fn slot_cores(core: &Core) -> impl Iterator<Item = CoreId> + use<> {
    (0..core.view.owners.cores_count()).map(CoreId::new)
}

/// Compares the samples of the cores. While eviction lags, the cores that are far behind are left out, unless all are.
fn shares(core: &Core, rule: EvictionRule, is_lagging: bool) -> Shares {
    let contender = |other| {
        let keys_count = core.memory.ledger().offered(other, rule).filter(|count| *count > 0)?;
        Some(Contender { core: other, keys_count, sample: core.memory.ledger().sample(other) })
    };
    let mut contenders: Vec<Contender> = slot_cores(core).filter_map(contender).collect();
    let keeps_up =
        |other: &Contender| core.memory.ledger().asked(other.core) <= tolerance_bytes(core.view.config.maxmemory.bytes);
    if is_lagging && contenders.iter().any(keeps_up) {
        contenders.retain(keeps_up);
    }
    Shares::of(&contenders, core.view.config.maxmemory_samples)
}

/// The least score of a key that this core may evict. `None` if the samples show no cold key here.
fn threshold(core: &mut Core, rule: EvictionRule, excess_bytes: i64) -> Option<u64> {
    if !core.view.are_slots_spread() {
        return Some(0);
    }
    let is_lagging = core.memory.is_lagging(&core.view.config, excess_bytes);
    if is_lagging && core.memory.ledger().asked(core.keys_owner()) > tolerance_bytes(core.view.config.maxmemory.bytes) {
        // The other cores no longer compare their keys with those of this one.
        return Some(0);
    }
    let shares = shares(core, rule, is_lagging);
    shares.includes(core.keys_owner()).then_some(shares.threshold)
}

fn ask(core: &mut Core, of: CoreId, bytes: i64) {
    let asked = core.memory.ledger().ask(of, bytes);
    if of != core.view.id && asked >= WAKE_BYTES && asked - bytes < WAKE_BYTES {
        core.effects.push(Effect::FreeMemory(of));
    }
}

/// Frees what this core is asked for, while the node needs that and there is time. Returns false if this core has no key
/// that is cold enough. Nobody is asked for the rest then.
fn work_off(core: &mut Core, rule: EvictionRule, begun_ns: u64) -> bool {
    let time_ns = time_limit_ns(core.view.config.maxmemory_eviction_tenacity);
    let mut known_threshold = None;
    while is_asked(core) {
        let asked_bytes = core.memory.ledger().asked(core.keys_owner());
        let excess_bytes = bytes_to_evict(core);
        let due_bytes = asked_bytes.min(excess_bytes + headroom_bytes(core.view.config.maxmemory.bytes));
        let mut left_bytes = due_bytes;
        for _ in 0..KEYS_PER_LOOK {
            if left_bytes <= 0 {
                break;
            }
            let Some(freed_bytes) = free_one(core, rule, excess_bytes, &mut known_threshold) else {
                offer_own(core);
                core.memory.ledger().answer(core.keys_owner(), asked_bytes);
                return false;
            };
            left_bytes -= freed_bytes;
            // Keys do not come in bytes: a rest that is less than half of one is left, so that on average nobody gives more
            // than it was asked for.
            if left_bytes <= freed_bytes / 2 {
                left_bytes = 0;
            }
        }
        // The sum falls first. Otherwise another core would ask for these bytes again.
        publish(core);
        core.memory
            .ledger()
            .answer(core.keys_owner(), if left_bytes <= 0 { asked_bytes } else { due_bytes - left_bytes });
        if core.time.nanos.now_ns().saturating_sub(begun_ns) > time_ns {
            break;
        }
    }
    true
}

/// Frees a slice of what waits for that, or else a key. Returns the bytes, or `None` if no key is cold enough.
fn free_one(core: &mut Core, rule: EvictionRule, excess_bytes: i64, known_threshold: &mut Option<u64>) -> Option<i64> {
    if core.keyspace.has_garbage() {
        return Some(freed_by(core, |core| _ = core.keyspace.free_slice(FREED_AT_ONCE)).1.max(0));
    }
    loop {
        *known_threshold = known_threshold.or_else(|| threshold(core, rule, excess_bytes));
        match evict_one(core, rule, (*known_threshold)?) {
            Ok(freed_bytes) => {
                core.keyspace.packing.shorten_rest(freed_bytes as usize);
                return Some(freed_bytes);
            }
            Err(NoVictim::NoKeys) => return None,
            Err(NoVictim::TooHot) => {
                // A new sample finds a colder key, lowers the threshold, or shows that this core has no cold key.
                core.memory.ledger().offer_sample(core.keys_owner(), &core.keyspace.sample_candidates(rule));
                *known_threshold = None;
            }
        }
    }
}

/// Does some work, and also returns the bytes that it has freed, or left to a snapshot or to the upkeep of indexes.
fn freed_by<T>(core: &mut Core, work: impl FnOnce(&mut Core) -> T) -> (T, i64) {
    let counted_bytes = |core: &Core| data_bytes() - retained_bytes(&core.keyspace).cast_signed();
    let before_bytes = counted_bytes(core);
    let result = work(core);
    (result, before_bytes - counted_bytes(core))
}

/// Evicts a key with a score of at least `threshold`, and tells those who listen. Returns the bytes that are freed.
fn evict_one(core: &mut Core, rule: EvictionRule, threshold: u64) -> Result<i64, NoVictim> {
    let disposal = if core.view.config.lazyfree_lazy_eviction { Disposal::Background } else { Disposal::Now };
    let begun_ns = if core.view.config.latency_monitor_threshold > 0 { core.time.nanos.now_ns() } else { 0 };
    let (evicted, freed_bytes) = freed_by(core, |core| {
        let evicted = core.keyspace.evict(rule, core.view.config.maxmemory_samples, threshold, disposal);
        evicted.inspect(|evicted| search::note_eviction(&mut core.keyspace, evicted.db, &evicted.key))
    });
    let evicted = evicted?;
    if begun_ns > 0 {
        core.note_latency("eviction-del", core.time.nanos.now_ns().saturating_sub(begun_ns));
    }
    if core.keyspace.has_notes() {
        attention::settle_background(core);
    }
    // Databases are numbered with 16 bits.
    let db = evicted.db as u16;
    attention::notify(core, NotifyFlags::EVICTED, "evicted", db, &evicted.key);
    if core.log.journal.is_on() {
        core.log.journal.record_removal(db, &evicted.key, core.view.config.lazyfree_lazy_eviction);
        core.log.journal.close_unit();
        if core.log.is_sync_primary() {
            core.log.note_change(Some(key_slot(&evicted.key)));
        }
    }
    Ok(freed_bytes.max(0))
}

/// How long one round of freeing may take: up to tenacity 10 half a millisecond, then 15 % longer for each step, at 100
/// without an end.
fn time_limit_ns(tenacity: u32) -> u64 {
    match tenacity {
        0..=10 => u64::from(tenacity) * 50_000,
        11..=99 => (500_000.0 * 1.15f64.powf(f64::from(tenacity) - 10.0)) as u64,
        _ => u64::MAX,
    }
}

/// Keeps the time that the node was above its limit; core 0 does, for all.
fn note_exceeded(core: &mut Core, pressure: Pressure) {
    if core.view.id != CoreId::FIRST {
        return;
    }
    let (now_us, stats) = (core.time.clock.monotonic_us(), &mut core.stats);
    if pressure == Pressure::None {
        if stats.eviction_exceeded_since_us != 0 {
            stats.eviction_exceeded_us += now_us.saturating_sub(stats.eviction_exceeded_since_us);
            stats.eviction_exceeded_since_us = 0;
        }
    } else if stats.eviction_exceeded_since_us == 0 {
        stats.eviction_exceeded_since_us = now_us.max(1);
    }
}

/// Which keys may be evicted. None on a primary in `import-mode`, whose keys must stay those of the other server.
fn eviction_rule(core: &Core) -> Option<EvictionRule> {
    let is_importing = core.view.config.import_mode && !core.view.replication.role.is_replica();
    EvictionRule::of(core.view.config.maxmemory_policy).filter(|_| !is_importing)
}

/// Tells the other cores what could be evicted here: when a turn ends, and when the settings have changed.
fn offer(core: &mut Core) {
    offer_own(core);
    for lender in loans::lenders(core) {
        loans::as_owner(core, lender, offer_own);
    }
}

fn offer_own(core: &mut Core) {
    packing::offer(core);
    let Some(rule) = eviction_rule(core).filter(|_| core.view.config.maxmemory.bytes != 0) else {
        return core.memory.ledger().offer(core.keys_owner(), None, 0);
    };
    let keys_count = if core.scripting.parked.is_busy() { 0 } else { core.keyspace.evictable_len(rule) };
    if keys_count > 0 && core.view.are_slots_spread() && core.keyspace.is_sample_outdated(rule, keys_count) {
        core.memory.ledger().offer_sample(core.keys_owner(), &core.keyspace.sample_keys(rule));
    }
    core.memory.ledger().offer(core.keys_owner(), Some(rule), keys_count);
}

/// The settings have changed.
pub fn settings_changed(core: &mut Core) {
    core.memory.configure(&core.view.config);
    update_budget(core);
    core.keyspace.packing.forget_sweeps();
    offer(core);
    if core.view.config.maxmemory.bytes == 0 {
        note_exceeded(core, Pressure::None);
    }
}

/// Tells the operator that a new limit is less than what is in use.
pub fn warn_if_exceeded(core: &Core) {
    if core.view.config.maxmemory.bytes != 0 && excess_bytes(core) > 0 {
        tracing::warn!(
            "maxmemory ({} bytes) is less than what is in use: keys are evicted or writes refused, as maxmemory-policy says",
            core.view.config.maxmemory.bytes
        );
    }
}

/// Tells the operator if `maxmemory` does not keep the node within the limit of its container.
pub fn warn_of_container(config: &Config, limit_bytes: Option<u64>) {
    let bytes = config.maxmemory.bytes;
    if let Some(limit_bytes) = limit_bytes.filter(|limit_bytes| is_maxmemory_unsafe(bytes, *limit_bytes)) {
        let setting = if bytes == 0 { "not set".to_owned() } else { format!("{} MiB", bytes >> 20) };
        tracing::warn!(
            "WARNING The container may use {} MiB, and maxmemory is {setting}. The kernel kills or throttles a \
             node that exceeds the limit. Set 'maxmemory {MAXMEMORY_ADVISED_PERCENT}%' to leave room for buffers.",
            limit_bytes >> 20
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tenacity_is_a_time() {
        assert_eq!((time_limit_ns(0), time_limit_ns(1), time_limit_ns(10)), (0, 50_000, 500_000));
        assert_eq!(time_limit_ns(11), 575_000);
        assert!((100..200).contains(&(time_limit_ns(99) / 1_000_000_000)), "about two minutes");
        assert_eq!(time_limit_ns(100), u64::MAX);
    }
}
