//! The driver of defragmentation (`engine::defragmentation`): core 0's readings, and every core's slices.

mod releaser;

use releaser::Releaser;

use crate::base::core_id::CoreId;
use crate::base::{simulated, system_memory};
use crate::engine::defragmentation::{Defragmenter, FOREIGN_WINDOWS_COUNT, Order, Outcome, Reading};
use crate::engine::memory::{Figure, Posted, Sum};
use crate::engine::scheduler::{TimeSlice, Urgency};
use crate::keyspace::MoveCounts;
use crate::runtime::features::{Driver, Feature, Host};
use crate::runtime::process::pages;

/// Blocks between two looks at the clock.
const BLOCKS_PER_LOOK: usize = 64;
/// While no key changes, core 0 reads the resident size only so often.
const QUIET_READING_MS: u64 = 500;
/// After a core has taken in what others have freed, it pauses so many times as long as that took.
const COLLECT_PAUSE_FACTOR: u64 = 20;

/// What the cores tell each other about defragmentation.
pub enum DefragMessage {
    Order(Order),
    Answer(Outcome),
    /// The last round has ended: the cores return all empty pages, and do not answer.
    Purge,
    /// See [`expect_waste`].
    ExpectWaste,
}

/// One core's state.
#[derive(Default)]
pub struct DefragDriver {
    round: Option<Round>,
    purge: Option<Purge>,
    /// True from the end of a round until the release behind it.
    has_ended_round: bool,
    /// While any core is in a round: when this one next takes in its blocks that others have freed, in monotonic
    /// nanoseconds.
    collect_at_ns: Option<u64>,
    /// Core 0 only.
    machine: Defragmenter,
    releaser: Option<Releaser>,
    /// The releaser is at work. The cores get `Order::Release` afterwards.
    awaits_releaser: bool,
    peak_bytes: u64,
    /// The most that the used memory has exceeded the resident size since the last rounds. So much is allocated and was
    /// never written, such as the spare capacity of large strings. It would hide as much waste.
    untouched_bytes: u64,
    /// The last tick, and the last reading with its count of changes. Times are monotonic milliseconds.
    ticked_ms: u64,
    last_reading: (u64, u64),
    /// The count of changes at the end of the last round.
    defragmented_changes_count: u64,
}

/// One core's part in a round.
struct Round {
    window: u64,
    effort_percent: u32,
    outcome: Outcome,
}

/// One core's return of its empty pages.
#[derive(Default)]
struct Purge {
    prepared_pages_count: usize,
    /// Core 0 waits for its end.
    is_awaited: bool,
}

impl Feature for DefragDriver {
    type Message = DefragMessage;

    fn receive(host: &mut impl Host, _: CoreId, message: DefragMessage) {
        let (core, own) = host.split::<Self>();
        match message {
            DefragMessage::Order(Order::Release) => {
                own.collect_at_ns = None;
                if !std::mem::take(&mut own.has_ended_round) {
                    own.purge.get_or_insert_default().is_awaited = true;
                    return;
                }
                // A round returns the pages that it empties, so it needs no purge.
                let begun_ns = core.time.nanos.now_ns();
                pages::releasing_at_once(pages::collect);
                core.note_latency("active-defrag-cycle", core.time.nanos.now_ns().saturating_sub(begun_ns));
                Self::send(host, CoreId::FIRST, DefragMessage::Answer(Outcome::default()));
            }
            DefragMessage::Order(Order::Round { number, effort_percent }) => {
                let (window, now_ns) = (number % FOREIGN_WINDOWS_COUNT, core.time.nanos.now_ns());
                own.round = Some(Round { window, effort_percent, outcome: Outcome::default() });
                own.collect_at_ns = (core.view.facts.cores_count > 1).then_some(now_ns);
            }
            DefragMessage::Order(Order::Effort(percent)) => {
                own.round.iter_mut().for_each(|round| round.effort_percent = percent)
            }
            DefragMessage::Purge => _ = own.purge.get_or_insert_default(),
            DefragMessage::ExpectWaste => {
                own.machine.expect_waste();
                if core.memory.backstop().is_on() {
                    watch(host);
                }
            }
            DefragMessage::Answer(outcome) => {
                if own.machine.on_answer(outcome, core.view.facts.cores_count) {
                    let (reading, (core, own)) = (read(host), host.split::<Self>());
                    let had_rounds = own.machine.effort_percent() > 0;
                    let order = own.machine.advance(reading, &core.view.config);
                    if had_rounds && order.is_none() {
                        own.untouched_bytes = 0;
                        Self::send_to_all(host, || DefragMessage::Purge);
                    }
                    give(host, order);
                }
            }
        }
    }

    fn tick(host: &mut impl Host) {
        let (core, own) = host.split::<Self>();
        if let Some(due_ns) = own.collect_at_ns.as_mut().filter(|due_ns| **due_ns <= core.time.nanos.now_ns()) {
            let begun_ns = core.time.nanos.now_ns();
            pages::releasing_at_once(pages::collect);
            *due_ns = begun_ns + COLLECT_PAUSE_FACTOR * core.time.nanos.now_ns().saturating_sub(begun_ns);
        }
        if core.view.id == CoreId::FIRST {
            watch(host);
        }
    }

    fn needs_ticks(host: &impl Host) -> bool {
        host.state::<Self>().collect_at_ns.is_some()
    }

    fn is_idle(host: &impl Host) -> bool {
        !host.state::<Self>().awaits_releaser
    }

    #[inline]
    fn poll(host: &mut impl Host) -> bool {
        let own = host.split::<Self>().1;
        let has_ended = own.awaits_releaser && own.releaser.as_ref().is_some_and(Releaser::has_ended);
        if has_ended {
            own.awaits_releaser = false;
            Self::send_to_all(host, || DefragMessage::Order(Order::Release));
        }
        has_ended
    }
}

/// Tells core 0 that this core has just moved many values to smaller blocks, or that waste must return from a full container.
pub fn expect_waste(host: &mut impl Host) {
    DefragDriver::send(host, CoreId::FIRST, DefragMessage::ExpectWaste);
}

#[inline(always)]
pub fn round_urgency(host: &impl Host) -> Option<Urgency> {
    let busy_percent = host.state::<DefragDriver>().round.as_ref()?.effort_percent;
    let idle_percent = host.core().view.config.active_defrag_cycle_max;
    // Parts that a snapshot shares could not move, and the round would seem fruitless.
    match host.core().memory.backstop().is_helping() {
        true => Some(Urgency::Urgent),
        false => {
            (!host.core().keyspace.has_snapshot_copies()).then_some(Urgency::Configured { busy_percent, idle_percent })
        }
    }
}

pub fn continue_round(host: &mut impl Host, slice: TimeSlice) {
    let (core, own) = host.split::<DefragDriver>();
    let Some(round) = &mut own.round else { return };
    let slice = slice.at_most_us(core.view.config.active_defrag_cycle_us);
    let mut counts = MoveCounts::default();
    let deferred_count = &mut round.outcome.deferred_count;
    let step = || pages::defragment(&mut core.keyspace, BLOCKS_PER_LOOK, round.window, &mut counts, deferred_count);
    let has_more = core.view.config.activedefrag && pages::releasing_at_once(|| slice.repeat(&core.time.nanos, step));
    round.outcome.counts.add(counts);
    core.stats.defrag.counts.add(counts);
    core.note_latency("active-defrag-cycle", slice.spent_ns(&core.time.nanos));
    if let Some(round) = own.round.take_if(|_| !has_more) {
        own.has_ended_round = true;
        own.defragmented_changes_count = core.memory.ledger().posted(Posted::Changes);
        core.keyspace.rewind_defragmentation();
        DefragDriver::send(host, CoreId::FIRST, DefragMessage::Answer(round.outcome));
    }
}

#[inline]
pub fn purge_urgency(host: &impl Host) -> Option<Urgency> {
    host.state::<DefragDriver>().purge.as_ref().map(|_| Urgency::High)
}

/// Prepares the purge for a slice. Once all pages are prepared, it returns the empty ones.
pub fn continue_purge(host: &mut impl Host, slice: TimeSlice) {
    let (core, own) = host.split::<DefragDriver>();
    let Some(Purge { prepared_pages_count, .. }) = &mut own.purge else { return };
    let mut skipping_ns = 0;
    let has_more = pages::prepare_purge(&mut |pages_count| {
        if pages_count < *prepared_pages_count {
            return true;
        }
        let spent_ns = slice.spent_ns(&core.time.nanos);
        if pages_count == std::mem::replace(prepared_pages_count, pages_count) {
            skipping_ns = spent_ns;
        }
        // New pages get at least as much time as the prepared ones have taken, or a large heap would never end.
        spent_ns <= 2 * skipping_ns || slice.lasts(&core.time.nanos)
    });
    let ended = own.purge.take_if(|_| !has_more).inspect(|_| pages::purge());
    core.note_latency("active-defrag-cycle", slice.spent_ns(&core.time.nanos));
    if ended.is_some_and(|purge| purge.is_awaited) {
        DefragDriver::send(host, CoreId::FIRST, DefragMessage::Answer(Outcome::default()));
    }
}

/// Keeps the times for INFO, and gives the machine a reading (core 0).
fn watch(host: &mut impl Host) {
    let (now_ms, (core, own)) = (host.now_ms(), host.split::<DefragDriver>());
    let (stats, passed_ms) = (&mut core.stats.defrag, now_ms - std::mem::replace(&mut own.ticked_ms, now_ms));
    stats.effort_percent = own.machine.effort_percent();
    core.memory.ledger().set_figure(Figure::DefragPercent, stats.effort_percent.into());
    match stats.effort_percent {
        0 => stats.current_ms = 0,
        _ => (stats.current_ms, stats.total_ms) = (stats.current_ms + passed_ms, stats.total_ms + passed_ms),
    }
    let ((read_ms, read_changes_count), changes_count) =
        (own.last_reading, core.memory.ledger().posted(Posted::Changes));
    if changes_count != read_changes_count || core.memory.backstop().is_on() || now_ms >= read_ms + QUIET_READING_MS {
        own.last_reading = (now_ms, changes_count);
        let (reading, (core, own)) = (read(host), host.split::<DefragDriver>());
        let order = reading.and_then(|reading| own.machine.on_reading(reading, &core.view.config));
        give(host, order);
    }
}

/// `None` if the node must not defragment now.
fn read(host: &mut impl Host) -> Option<Reading> {
    let (core, own) = host.split::<DefragDriver>();
    let used_bytes = u64::try_from(core.memory.ledger().settle(core.memory.allocated_bytes())).unwrap_or(0);
    own.peak_bytes = own.peak_bytes.max(used_bytes);
    let reading = Reading {
        now_ms: core.time.clock.monotonic_us() / 1000,
        changes_count: core.memory.ledger().posted(Posted::Changes),
        is_loading: core.view.disk.loading,
        is_saving: core.node.as_ref().is_some_and(|node| node.persistence.saving.is_under_way()),
        ..Reading::default()
    };
    // Append-only files leave as much waste as their writes did, so a full container cannot wait for the end of a load.
    if !core.view.config.activedefrag || core.view.disk.loading && !core.memory.backstop().is_on() {
        return None;
    }
    if simulated::must_repeat() {
        // Simulated nodes share one process, whose size tells nothing about them. There, each change wastes one byte.
        let waste_bytes = reading.changes_count.saturating_sub(own.defragmented_changes_count);
        return Some(Reading { waste_bytes, ..reading });
    }
    if own.peak_bytes <= core.view.config.active_defrag_ignore_bytes {
        return None;
    }
    let resident_bytes = system_memory::anonymous_bytes()?;
    let used_bytes = used_bytes.saturating_sub(core.memory.ledger().sum(Sum::Unfilled).max(0).unsigned_abs());
    own.untouched_bytes = own.untouched_bytes.max(used_bytes.saturating_sub(resident_bytes)).min(used_bytes);
    let waste_bytes = resident_bytes + own.untouched_bytes - used_bytes;
    let spare_bytes = Some(core.memory.room_bytes() as u64);
    Some(Reading { used_bytes, waste_bytes, spare_bytes, ..reading })
}

fn give(host: &mut impl Host, order: Option<Order>) {
    let Some(order) = order else { return };
    if order == Order::Release && !simulated::is_active() {
        let (waker, own) = (host.waker(), host.split::<DefragDriver>().1);
        own.releaser = own.releaser.take().or_else(|| Releaser::start(waker));
        // Without the thread, the first core that releases its own pages does its work too.
        if let Some(releaser) = &own.releaser {
            own.awaits_releaser = true;
            return releaser.begin();
        }
    }
    DefragDriver::send_to_all(host, || DefragMessage::Order(order));
}
