//! The driver of packing (`keyspace::packing`): when a core packs values, and how dictionaries reach the cores.
//!
//! A core packs values for three reasons:
//!
//! - A *pass* in the background packs cold values, with a share of the core's time.
//! - The oldest of the recently written values are compressed between turns. So plain values never fill
//!   the node, and leave no sparse pages behind.
//! - Above `maxmemory`, the command that needs room sweeps before it evicts keys (`engine::memory_limit`).

mod trainer;

use trainer::Trainer;

use super::defragmentation;
use crate::base::core_id::CoreId;
use crate::base::guards::Guard;
use crate::engine::compression::{budget, limit_bytes, setting, survey_bytes};
use crate::engine::core::Core;
use crate::engine::memory_limit::counted_bytes;
use crate::engine::scheduler::{TimeSlice, Urgency};
use crate::engine::settings::pack_settings;
use crate::keyspace::packing::{Encoder, Progress, Sample};
use crate::runtime::features::{Driver, Feature, FirstHost, Host};
use crate::runtime::process::pages;

/// Keys between two looks at the clock.
const VISITS_PER_LOOK: usize = 64;
/// The share of time that a pass gets while requests wait.
const BUSY_PERCENT: u32 = 10;
/// A pass is fruitful if it packs one in so many of the keys. It leaves sparse pages if these are so many.
const FRUITFUL_DIVISOR: u64 = 16;
const MANY_PACKED_COUNT: u64 = 1000;
/// Another pass is followed by a pause of so many times its length. That doubles with each further one, up to so many times.
const PAUSE_FACTOR: u64 = 10;
const PAUSE_DOUBLINGS_MAX: u32 = 5;
/// A pass counts as so long for each key. Its real time would include the packing, and whatever else has had the CPU.
const VISIT_NS: u64 = 200;

/// What a sweep has found is out of date when the node's memory is this fraction of the limit away from where it was then.
const DRIFT_DIVISOR: u64 = 16;
/// A sample that has got no value for so long is complete.
const QUIET_MS: u64 = 500;

/// What the cores tell each other about dictionaries.
pub enum PackingMessage {
    /// To core 0, which has it trained.
    Train(Box<Sample>),
    /// A training has ended. `None` if the dictionary in use stays.
    Trained(Option<Encoder>),
    /// Slots are about to come that were compressed with other dictionaries.
    ExpectMisfit,
    /// To core 0, which sends `DrawSurvey` to all cores unless a refit is under way.
    WantSurvey,
    DrawSurvey,
    /// One core's part, to core 0.
    Surveyed(Box<Sample>),
    /// As `Trained`, for the survey.
    Refitted(Option<Encoder>),
}

/// One core's state.
#[derive(Default)]
pub struct PackingDriver {
    is_in_pass: bool,
    /// Monotonic milliseconds.
    next_pass_ms: u64,
    vain_passes_count: u32,
    /// The node's memory when the core has last forgotten its sweeps.
    swept_bytes: i64,
    /// The count of changes at the last tick, and its time.
    ticked: (u64, u64),
    /// The count of compressions when a tick has last found it changed, and the time of that tick.
    last_compression: (u64, u64),
    /// `value-compression` at the last tick.
    has_compressed: bool,
    /// Core 0 only.
    trainer: Trainer,
}

impl Feature for PackingDriver {
    type Message = PackingMessage;

    fn receive(host: &mut impl Host, _: CoreId, message: PackingMessage) {
        let (core, own) = host.split::<Self>();
        match message {
            PackingMessage::Train(sample) => own.trainer.add(*sample),
            PackingMessage::Trained(Some(encoder)) => core.keyspace.packing.adopt(encoder),
            PackingMessage::Trained(None) => core.keyspace.packing.keep_dictionary(),
            PackingMessage::ExpectMisfit => core.keyspace.packing.expect_misfit(),
            PackingMessage::WantSurvey => {
                if own.trainer.begin_survey() {
                    Self::send_to_all(host, || PackingMessage::DrawSurvey);
                }
            }
            PackingMessage::DrawSurvey => {
                let bytes = survey_bytes(core);
                let part = core.keyspace.packer().survey(bytes, &mut core.random);
                Self::send(host, CoreId::FIRST, PackingMessage::Surveyed(Box::new(part)));
            }
            PackingMessage::Surveyed(part) => own.trainer.add_part(*part, core.view.facts.cores_count),
            PackingMessage::Refitted(encoder) => core.keyspace.packing.end_refit(encoder),
        }
    }

    fn tick(host: &mut impl Host) {
        tend_dictionaries(host);
        if let Some(core) = &mut host.core_mut().first() {
            setting::record_directive(core);
        }
        let (now_ms, (core, own)) = (host.now_ms(), host.split::<Self>());
        let settings = pack_settings(core);
        let data_bytes = counted_bytes(core);
        if std::mem::replace(&mut own.has_compressed, core.view.config.compresses()) && !own.has_compressed {
            warn_if_plain_data_exceed(core, data_bytes);
        }
        let has_drifted = data_bytes.abs_diff(own.swept_bytes) > core.view.config.maxmemory.bytes / DRIFT_DIVISOR;
        let budget = budget(core, data_bytes);
        let keys_count = if core.keyspace.packing.has_compression() { core.keyspace.total_len() } else { 0 };
        let (stats, packing) = (&core.keyspace.stats, &mut core.keyspace.packing);
        if has_drifted && (!packing.is_sweeping() || budget.room_bytes > 0) {
            own.swept_bytes = data_bytes;
            packing.forget_sweeps();
        }
        let (old_changes_count, ticked_ms) = std::mem::replace(&mut own.ticked, (stats.dirty, now_ms));
        packing.configure(settings);
        if budget.room_bytes > 0 && core.view.migration.hidden.is_none() {
            packing.note_fit();
        }
        packing.set_budget(budget);
        packing.pass_time(now_ms.saturating_sub(ticked_ms), keys_count);
        packing.free_unused();
        if stats.dirty > old_changes_count {
            packing.note_changes();
        }
        if !packing.has_work() {
            own.vain_passes_count = 0;
        } else if now_ms >= own.next_pass_ms {
            own.is_in_pass = true;
        }
    }

    /// Keys that come next have not aged while the core slept.
    fn set_ticking(host: &mut impl Host, _: bool) {
        host.state_mut::<Self>().ticked.1 = host.now_ms();
    }

    #[inline]
    fn needs_short_timer(host: &impl Host) -> bool {
        // Other cores do not say when they have made room.
        host.core().stalls.has(Guard::Compression)
    }

    #[inline]
    fn after_turn(host: &mut impl Host) {
        if host.core().keyspace.packing.has_copies() {
            host.core_mut().keyspace.packing.end_turn();
        }
    }
}

/// The source of a slot migration has said that it compresses its values.
pub fn expect_compressed_slots(host: &mut impl FirstHost) {
    setting::follow(&mut host.first_core(), true);
    host.publish_effects();
    PackingDriver::send_to_all(host, || PackingMessage::ExpectMisfit);
}

/// Tells the operator who has turned compression off if a restart would no longer fit into `maxmemory`. Core 0 takes its own
/// savings for those of each core in use.
fn warn_if_plain_data_exceed(core: &Core, data_bytes: i64) {
    let saved_bytes = core.keyspace.packing.stats().saved_bytes * core.view.active_cores as u64;
    let (plain_bytes, limit_bytes) = (data_bytes.unsigned_abs() + saved_bytes, core.view.config.maxmemory.bytes);
    if core.view.id == CoreId::FIRST && saved_bytes > 0 && (1..plain_bytes).contains(&limit_bytes) {
        tracing::warn!(
            "value-compression is off, and the plain data need about {} MiB, which is more than maxmemory. \
             After a restart, keys are evicted or writes refused. Raise maxmemory before that.",
            plain_bytes >> 20
        );
    }
}

/// While memory is short, packing must keep up with any pipeline.
#[inline(always)]
pub fn recent_urgency(host: &impl Host) -> Option<Urgency> {
    let core = host.core();
    (core.keyspace.packing.is_over_budget() && !core.scripting.parked.is_busy()).then(|| {
        let is_short = core.view.disk.loading || counted_bytes(core) >= limit_bytes(core) / 2;
        if is_short { Urgency::Critical } else { Urgency::Urgent }
    })
}

/// Compresses the oldest of the recently written values until the others are within their budget, or the time is over.
pub fn pack_recent(host: &mut impl Host, slice: TimeSlice) {
    let core = host.core_mut();
    let budget = budget(core, counted_bytes(core));
    core.keyspace.packing.set_budget(budget);
    while core.keyspace.packing.is_over_budget() {
        core.keyspace.packer().pack_oldest(true);
        if !slice.lasts(&core.time.nanos) {
            break;
        }
    }
    core.note_latency("packing-cycle", slice.spent_ns(&core.time.nanos));
    send_sample(host, false);
}

#[inline]
pub fn pass_urgency(host: &impl Host) -> Option<Urgency> {
    host.state::<PackingDriver>().is_in_pass.then(|| {
        let idle_percent = host.core().view.config.active_defrag_cycle_max;
        Urgency::Configured { busy_percent: idle_percent.min(BUSY_PERCENT), idle_percent }
    })
}

pub fn continue_pass(host: &mut impl Host, slice: TimeSlice) {
    let (now_ms, (core, own)) = (host.now_ms(), host.split::<PackingDriver>());
    own.is_in_pass = core.keyspace.packing.has_work();
    if !own.is_in_pass {
        return;
    }
    let mut ended_pass = None;
    let step = || {
        ended_pass = core.keyspace.packer().step(VISITS_PER_LOOK);
        ended_pass.is_none()
    };
    pages::releasing_at_once(|| {
        slice.at_most_us(core.view.config.active_defrag_cycle_us).repeat(&core.time.nanos, step)
    });
    core.note_latency("packing-cycle", slice.spent_ns(&core.time.nanos));
    if let Some(Progress { visits_count, packed_count, .. }) = ended_pass {
        let is_fruitful = packed_count > visits_count / FRUITFUL_DIVISOR;
        let pass_ns = visits_count * VISIT_NS;
        let pause_ns = if is_fruitful { 0 } else { (pass_ns * PAUSE_FACTOR) << own.vain_passes_count };
        own.vain_passes_count = if is_fruitful { 0 } else { (own.vain_passes_count + 1).min(PAUSE_DOUBLINGS_MAX) };
        (own.is_in_pass, own.next_pass_ms) = (false, now_ms + pause_ns / 1_000_000);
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

/// Sends this core's sample if it is ready, drops the dictionary of an empty keyspace, and on core 0 hands out a new dictionary.
fn tend_dictionaries(host: &mut impl Host) {
    let (now_ms, (core, own)) = (host.now_ms(), host.split::<PackingDriver>());
    let compressions_count = core.keyspace.packing.compressions_count();
    if compressions_count != own.last_compression.0 {
        own.last_compression = (compressions_count, now_ms);
    }
    let is_quiet = now_ms >= own.last_compression.1 + QUIET_MS;
    if is_quiet
        && core.keyspace.packing.compresses()
        && !core.view.disk.loading
        && core.keyspace.used_databases().is_empty()
    {
        core.keyspace.packing.forget_dictionary();
    }
    if let Some(training) = own.trainer.take_result() {
        core.keyspace.packing.note_training(training.time_ns);
        let message = if training.is_of_survey { PackingMessage::Refitted } else { PackingMessage::Trained };
        PackingDriver::send_to_all(host, || message(training.encoder.clone()));
    }
    if host.core_mut().keyspace.packing.take_wish_for_survey() {
        PackingDriver::send(host, CoreId::FIRST, PackingMessage::WantSurvey);
    }
    send_sample(host, is_quiet);
}
