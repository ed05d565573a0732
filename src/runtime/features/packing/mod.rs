//! The driver of packing (`keyspace::packing`): when a core packs values, and how dictionaries reach the cores.
//!
//! A core packs values for three reasons:
//!
//! - A *pass* in the background packs cold values, with a share of the core's time.
//! - With compression, writes that add memory are followed by packing that frees as much. So plain values never fill the
//!   node, and leave no sparse pages behind when they are compressed.
//! - Above `maxmemory`, the command that needs room sweeps before it evicts keys (`engine::memory_limit`).

mod trainer;

use trainer::Trainer;

use super::defragmentation;
use super::time_credit::TimeCredit;
use crate::base::core_id::CoreId;
use crate::base::simulated;
use crate::engine::core::Core;
use crate::engine::settings::pack_settings;
use crate::keyspace::packing::{Encoder, PackMode, Progress, Sample, Urgency};
use crate::runtime::features::{Driver, Feature, Host};
use crate::runtime::process::pages;

/// Keys between two looks at the clock.
const VISITS_PER_LOOK: usize = 64;
/// The share of time that a pass with compression gets while requests wait.
const BUSY_PERCENT: u32 = 10;
/// A pass is fruitful if it packs one in so many of the keys. It leaves sparse pages if these are so many.
const FRUITFUL_DIVISOR: u64 = 16;
const MANY_PACKED_COUNT: u64 = 1000;
/// Another pass is followed by a pause of so many times its length. That doubles with each further one, up to so many times.
const PAUSE_FACTOR: u64 = 10;
const PAUSE_DOUBLINGS_MAX: u32 = 5;
/// A pass counts as at least so long for each key, because writes may have done most of it.
const VISIT_NS: u64 = 100;

/// Writes must have added so much memory before values are packed for them.
const GROWTH_BYTES_MIN: i64 = 4 << 10;
/// For each change, at most so many keys are looked at, and for each of these bytes at most one.
const VISITS_PER_CHANGE: u64 = 1024;
const GROWTH_BYTES_PER_VISIT: i64 = 16;
/// For each change, at most so many values are tried.
const ATTEMPTS_PER_CHANGE: u64 = 2;
/// The longest packing after one turn's writes. While memory is short it must keep up with any pipeline.
const CALM_SLICE_NS: u64 = 300_000;
const URGENT_SLICE_NS: u64 = 25_000_000;

/// The most that values which are read often may take at a time by becoming plain.
const ROOM_BYTES_MAX: i64 = 256 << 10;
/// They leave this fraction of the limit free, for buffers and for what the cores have not told each other yet.
const RESERVE_DIVISOR: i64 = 8;
/// A cache that evicts for writes has no free memory. Its hot values get so many bytes for each change.
const ROOM_BYTES_PER_CHANGE: u64 = 64;
/// What a sweep has found is out of date when the node's memory is this fraction of the limit away from where it was then.
const DRIFT_DIVISOR: u64 = 16;
/// A sample that has got no value for so long is complete.
const QUIET_MS: u64 = 500;

/// What the cores tell each other about dictionaries.
pub enum PackingMessage {
    /// To core 0, which has it trained.
    Train(Box<Sample>),
    Adopt(Encoder),
}

/// One core's state.
#[derive(Default)]
pub struct PackingDriver {
    /// The time that the pass under way has earned, and what it has spent.
    pass: Option<TimeCredit>,
    pass_ns: u64,
    /// Monotonic milliseconds.
    next_pass_ms: u64,
    vain_passes_count: u32,
    /// The core's memory at its last look at the writes.
    seen_bytes: i64,
    /// The node's memory and the core's count of changes after it has last packed values for writes.
    paid: (i64, u64),
    /// The node's memory when the core has last forgotten its sweeps.
    swept_bytes: i64,
    /// The counts of changes and of evicted keys at the last tick.
    ticked: (u64, u64),
    /// The count of compressions when a tick has last found it changed, and the time of that tick.
    last_compression: (u64, u64),
    /// Core 0 only.
    trainer: Trainer,
}

impl Feature for PackingDriver {
    type Message = PackingMessage;

    fn receive(host: &mut impl Host, _: CoreId, message: PackingMessage) {
        let (core, own) = host.split::<Self>();
        match message {
            PackingMessage::Train(sample) => own.trainer.add(sample),
            PackingMessage::Adopt(encoder) => core.keyspace.packing.adopt(encoder),
        }
    }

    fn tick(host: &mut impl Host) {
        tend_dictionaries(host);
        let (now_ms, (core, own)) = (host.now_ms(), host.split::<Self>());
        let (settings, used_bytes) = (pack_settings(core), core.ledger.settle(core.allocated_bytes()));
        // The memory of simulated nodes differs from run to run.
        let is_small = settings.mode == PackMode::Collections
            && (simulated::must_repeat() || used_bytes <= core.config.active_defrag_ignore_bytes.cast_signed());
        let data_bytes = used_bytes - core.ledger.spared_bytes();
        let has_drifted = data_bytes.abs_diff(own.swept_bytes) > core.config.maxmemory.bytes / DRIFT_DIVISOR;
        let free_bytes = room_bytes(core, used_bytes);
        let (stats, packing) = (&core.keyspace.stats, &mut core.keyspace.packing);
        if has_drifted && (!packing.is_sweeping() || free_bytes > 0) {
            own.swept_bytes = data_bytes;
            packing.forget_sweeps();
        }
        let (old_changes_count, old_evicted_count) =
            std::mem::replace(&mut own.ticked, (stats.dirty, stats.evicted_keys));
        let changes_count = stats.dirty.saturating_sub(old_changes_count);
        packing.configure(settings);
        packing.pause_passes(is_small || settings.mode == PackMode::CompressAll);
        let earned_bytes =
            if stats.evicted_keys > old_evicted_count { changes_count * ROOM_BYTES_PER_CHANGE } else { 0 };
        packing.set_room(free_bytes.max(earned_bytes.min(ROOM_BYTES_MAX.unsigned_abs()) as usize));
        if changes_count > 0 && packing.compresses() {
            packing.note_news();
        }
        if !packing.has_work() {
            own.vain_passes_count = 0;
        } else if own.pass.is_none() && now_ms >= own.next_pass_ms {
            (own.pass, own.pass_ns) = (Some(TimeCredit::new(core.nanos.now_ns())), 0);
        }
    }

    #[inline]
    fn has_work(host: &impl Host) -> bool {
        let own = host.state::<Self>();
        own.pass.as_ref().is_some_and(TimeCredit::has_slice)
            || compresses_for_writes(host.core()) && host.core().allocated_bytes() - own.seen_bytes >= GROWTH_BYTES_MIN
    }

    #[inline]
    fn needs_short_timer(host: &impl Host) -> bool {
        host.state::<Self>().pass.is_some()
    }

    #[inline]
    fn work_between_turns(host: &mut impl Host, is_asked: bool) {
        if host.core().keyspace.packing.has_copies() {
            end_reads(host);
        }
        if compresses_for_writes(host.core()) {
            pack_for_writes(host);
        }
        if Self::needs_short_timer(host) {
            continue_pass(host, is_asked);
        }
    }
}

#[inline]
fn compresses_for_writes(core: &Core) -> bool {
    core.keyspace.packing.mode() == PackMode::Compress
}

/// `maxmemory`, or else the memory of the machine or the container.
fn limit_bytes(core: &Core) -> i64 {
    let bytes = if core.config.maxmemory.bytes == 0 { core.memory.system_bytes } else { core.config.maxmemory.bytes };
    i64::try_from(bytes).unwrap_or(i64::MAX)
}

/// What the hot values of this core may take by becoming plain, if the node has `used_bytes`. They get only a part of the
/// memory that is free, so that reads never take the node above its limit.
fn room_bytes(core: &Core, used_bytes: i64) -> usize {
    let free_bytes = limit_bytes(core) - limit_bytes(core) / RESERVE_DIVISOR - used_bytes.max(0);
    (free_bytes / (2 * core.owners.cores_count() as i64)).clamp(0, ROOM_BYTES_MAX) as usize
}

/// Frees the copies of packed values, and gives hot values more room if they have asked for it.
#[inline(never)]
fn end_reads(host: &mut impl Host) {
    let core = host.core_mut();
    if core.keyspace.packing.end_turn() {
        let used_bytes = core.ledger.settle(core.allocated_bytes());
        if let bytes @ 1.. = room_bytes(core, used_bytes) {
            core.keyspace.packing.set_room(bytes);
        }
    }
}

/// Packs values until that has freed what the last writes have added, or has cost too much.
#[inline(never)]
fn pack_for_writes(host: &mut impl Host) {
    let (core, own) = host.split::<PackingDriver>();
    own.seen_bytes = core.allocated_bytes();
    // The core of a connection allocates a large value, and not the core that stores it. So the whole node counts.
    let (used_bytes, changes_count) = (core.ledger.settle(own.seen_bytes), core.keyspace.stats.dirty);
    let mut debt_bytes = used_bytes - own.paid.0;
    if (0..GROWTH_BYTES_MIN).contains(&debt_bytes) {
        return;
    }
    // Loading counts no changes.
    let new_count = if core.disk.loading { u64::MAX } else { changes_count.saturating_sub(own.paid.1) };
    if debt_bytes > 0 && new_count > 0 && !core.is_busy() {
        let is_short = core.disk.loading || used_bytes >= limit_bytes(core) / 2;
        let (urgency, slice_ns) =
            if is_short { (Urgency::High, URGENT_SLICE_NS) } else { (Urgency::Low, CALM_SLICE_NS) };
        let mut visits_left = new_count.saturating_mul(VISITS_PER_CHANGE);
        let mut attempts_left = new_count.saturating_mul(ATTEMPTS_PER_CHANGE);
        let (begun_ns, mut spent_ns, mut ends_count) = (core.nanos.now_ns(), 0, 0);
        while debt_bytes > 0 && visits_left > 0 && attempts_left > 0 && spent_ns < slice_ns && ends_count < 2 {
            let step = core.keyspace.packer().step(urgency, visits_left.min(VISITS_PER_LOOK as u64) as usize);
            let Progress { visits_count, attempts_count, freed_bytes, .. } = step.progress;
            debt_bytes -= freed_bytes as i64 + visits_count.cast_signed() * GROWTH_BYTES_PER_VISIT;
            visits_left -= visits_count;
            attempts_left -= attempts_count;
            ends_count += u32::from(step.ended_pass.is_some());
            spent_ns = core.nanos.now_ns().saturating_sub(begun_ns);
        }
        core.note_latency("packing-cycle", spent_ns);
    }
    own.seen_bytes = core.allocated_bytes();
    own.paid = (core.ledger.settle(own.seen_bytes), changes_count);
    send_sample(host, false);
}

/// Does a slice of the pass, if there is credit for one.
#[cold]
fn continue_pass(host: &mut impl Host, is_asked: bool) {
    let (now_ms, (core, own)) = (host.now_ms(), host.split::<PackingDriver>());
    if !core.keyspace.packing.has_work() {
        own.pass = None;
    }
    let (Some(credit), begun_ns) = (&mut own.pass, core.nanos.now_ns()) else { return };
    let percent = match (is_asked, core.keyspace.packing.compresses()) {
        (false, _) => core.config.active_defrag_cycle_max,
        (true, true) => core.config.active_defrag_cycle_max.min(BUSY_PERCENT),
        (true, false) => core.config.active_defrag_cycle_min,
    };
    let Some(slice_ns) = credit.slice_ns(begun_ns, percent, core.config.active_defrag_cycle_us, is_asked) else {
        return;
    };
    let (mut ended_pass, mut spent_ns) = (None, 0);
    pages::releasing_at_once(|| {
        while ended_pass.is_none() && spent_ns < slice_ns {
            ended_pass = core.keyspace.packer().step(Urgency::Low, VISITS_PER_LOOK).ended_pass;
            spent_ns = core.nanos.now_ns().saturating_sub(begun_ns);
        }
    });
    credit.spend(spent_ns);
    core.note_latency("packing-cycle", spent_ns);
    own.pass_ns += spent_ns;
    if let Some(Progress { visits_count, packed_count, .. }) = ended_pass {
        let is_fruitful = packed_count > visits_count / FRUITFUL_DIVISOR;
        let pass_ns = own.pass_ns.max(visits_count * VISIT_NS);
        let pause_ns = if is_fruitful { 0 } else { (pass_ns * PAUSE_FACTOR) << own.vain_passes_count };
        own.vain_passes_count = if is_fruitful { 0 } else { (own.vain_passes_count + 1).min(PAUSE_DOUBLINGS_MAX) };
        (own.pass, own.next_pass_ms) = (None, now_ms + pause_ns / 1_000_000);
        if is_fruitful && packed_count >= MANY_PACKED_COUNT {
            defragmentation::expect_waste(host);
        }
    }
    send_sample(host, false);
}

fn send_sample(host: &mut impl Host, is_quiet: bool) {
    if let Some(sample) = host.core_mut().keyspace.packing.take_sample(is_quiet) {
        PackingDriver::send(host, CoreId::FIRST, PackingMessage::Train(Box::new(sample)));
    }
}

/// Sends this core's sample if it is ready, drops what no value needs, and on core 0 hands out a new dictionary.
fn tend_dictionaries(host: &mut impl Host) {
    let (now_ms, (core, own)) = (host.now_ms(), host.split::<PackingDriver>());
    let compressions_count = core.keyspace.packing.compressions_count();
    if compressions_count != own.last_compression.0 {
        own.last_compression = (compressions_count, now_ms);
    }
    let is_quiet = now_ms >= own.last_compression.1 + QUIET_MS;
    if is_quiet && core.keyspace.packing.compresses() && !core.disk.loading && core.keyspace.used_databases().is_empty()
    {
        core.keyspace.packing.forget_dictionary();
    }
    core.keyspace.packing.free_unused();
    if let Some(training) = own.trainer.take_result() {
        core.keyspace.packing.note_training(training.time_ns);
        if let Some(encoder) = training.encoder {
            PackingDriver::send_to_all(host, || PackingMessage::Adopt(encoder.clone()));
        }
    }
    send_sample(host, is_quiet);
}
