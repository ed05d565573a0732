//! What core 0 knows about each job beside its state: its connection, what is on its way, and which cores have answered.

use std::collections::VecDeque;

use super::Event;
use crate::base::client_ref::ClientRef;
use crate::base::core_id::CoreId;
use crate::base::hash::HashMap;
use crate::base::hex::HexId;
use crate::base::slot::Slot;

/// So much may wait in the connection to a target before a core gets its window back.
pub const QUEUED_BYTES_MAX: usize = 1 << 20;
/// A job's slots take writes again when this many bytes fewer wait than made them stop.
const BRAKE_MARGIN_BYTES: usize = 256 << 10;
/// A target that has read nothing for this long has stalled, and no write waits for it.
const STALL_MS: u64 = 1000;
/// A job that is ready for its last step waits this long for its connection to run empty by itself.
const DRAIN_MS: u64 = 500;

/// What is on its way to a target.
#[derive(Default)]
struct Outflow {
    /// Cores that have not come to the end of their walk, and cores that are not quiet.
    to_walk: usize,
    to_be_quiet: usize,
    /// The sizes of the chunks in the connection that do not count as sent, with their cores. And their sum.
    unsent: VecDeque<(CoreId, usize)>,
    unsent_bytes: usize,
    /// The bytes of all chunks so far.
    put_bytes: u64,
    brake: Brake,
}

/// Holds the writes to a job's slots while its target reads more slowly than clients write. Otherwise the job would
/// never end, or fail at the limit of its connection. Also holds those to a slot that a walk cannot get through.
#[derive(Default)]
struct Brake {
    is_on: bool,
    /// The slots whose walks wait for a hold, with their cores, and those of them that are held.
    asked: Vec<(CoreId, Slot)>,
    held: Vec<Slot>,
    /// How many bytes the target has read, and when that last grew or nothing waited, in monotonic milliseconds.
    read_bytes: u64,
    read_ms: u64,
    /// Since when the job has been ready for its last step.
    ready_ms: Option<u64>,
}

/// The connection to a target at one moment.
#[derive(Clone, Copy, Debug)]
pub struct Backlog {
    /// Monotonic milliseconds.
    pub now_ms: u64,
    pub queued_bytes: usize,
    /// Writes are held while more than this waits.
    pub tolerated_bytes: usize,
    /// The job waits only for the connection to run empty.
    pub is_ready: bool,
}

/// What comes from a source.
struct Inflow {
    /// The core of its connection.
    core: CoreId,
    /// Cores that are not ready for the slots, and cores that have not dropped them again. 0 if they were not asked.
    to_prepare: usize,
    to_drop: usize,
}

/// The books, by the names of the jobs.
#[derive(Default)]
pub struct Traffic {
    /// The connections to the other nodes.
    ends: Vec<(HexId, ClientRef)>,
    outflows: HashMap<HexId, Outflow>,
    inflows: HashMap<HexId, Inflow>,
}

impl Traffic {
    // ---- connections -------------------------------------------------------------------------------------------------

    /// This client is the other node of the job.
    pub fn connected(&mut self, job: HexId, client: ClientRef) {
        self.ends.push((job, client));
    }

    /// Forgets the connection of a job, and returns it.
    pub fn disconnect(&mut self, job: HexId) -> Option<ClientRef> {
        self.ends.extract_if(.., |(name, _)| *name == job).last().map(|(_, client)| client)
    }

    pub fn job_of(&self, client: ClientRef) -> Option<HexId> {
        self.ends.iter().find(|(_, end)| *end == client).map(|(job, _)| *job)
    }

    pub fn end_of(&self, job: HexId) -> Option<ClientRef> {
        self.ends.iter().find(|(name, _)| *name == job).map(|(_, end)| *end)
    }

    // ---- the source's side -------------------------------------------------------------------------------------------

    /// So many cores begin their walks.
    pub fn begin_export(&mut self, job: HexId, cores_count: usize) {
        self.outflows.insert(job, Outflow { to_walk: cores_count, to_be_quiet: cores_count, ..Outflow::default() });
    }

    /// Returns true if the cores had begun, and must be stopped.
    pub fn end_export(&mut self, job: HexId) -> bool {
        self.outflows.remove(&job).is_some()
    }

    /// A core's chunk goes into the connection. Returns false if the job is over.
    pub fn put(&mut self, job: HexId, from: CoreId, bytes: usize) -> bool {
        let Some(outflow) = self.outflows.get_mut(&job) else { return false };
        outflow.unsent.push_back((from, bytes));
        outflow.unsent_bytes += bytes;
        outflow.put_bytes += bytes as u64;
        true
    }

    /// So much waits in the connection. Returns the chunks that count as sent now. `None` if the walks have not begun.
    pub fn take_sent(&mut self, job: HexId, queued_bytes: usize) -> Option<Vec<(CoreId, usize)>> {
        let Outflow { unsent, unsent_bytes, .. } = self.outflows.get_mut(&job)?;
        let (kept_bytes, mut sent) = (queued_bytes.saturating_sub(QUEUED_BYTES_MAX), Vec::new());
        while let Some((core, bytes)) = unsent.pop_front_if(|(_, bytes)| *unsent_bytes - *bytes >= kept_bytes) {
            *unsent_bytes -= bytes;
            sent.push((core, bytes));
        }
        Some(sent)
    }

    /// Decides whether writes to the job's slots must wait for its target. Returns true if that has changed.
    pub fn update_brake(&mut self, job: HexId, backlog: Backlog) -> bool {
        let Some(Outflow { put_bytes, brake, .. }) = self.outflows.get_mut(&job) else { return false };
        let Backlog { now_ms, queued_bytes, tolerated_bytes, is_ready } = backlog;
        let read_bytes = put_bytes.saturating_sub(queued_bytes as u64);
        if read_bytes > brake.read_bytes || queued_bytes == 0 {
            (brake.read_bytes, brake.read_ms) = (read_bytes, now_ms);
        }
        brake.ready_ms = is_ready.then(|| brake.ready_ms.unwrap_or(now_ms));
        let limit_bytes = match () {
            () if brake.ready_ms.is_some_and(|ready_ms| now_ms >= ready_ms + DRAIN_MS) => 0,
            () if brake.is_on => tolerated_bytes.saturating_sub(BRAKE_MARGIN_BYTES),
            () => tolerated_bytes,
        };
        let is_reading = now_ms <= brake.read_ms + STALL_MS;
        let is_on = queued_bytes > limit_bytes && is_reading;
        let held = Vec::from_iter(brake.asked.iter().map(|(_, slot)| *slot).filter(|_| is_reading));
        let has_changed = is_on != brake.is_on || held != brake.held;
        (brake.is_on, brake.held) = (is_on, held);
        has_changed
    }

    /// A core's walk needs the writes to this slot to be held, or no hold any more. [`Traffic::update_brake`] decides.
    pub fn hold_for_walk(&mut self, job: HexId, from: CoreId, slot: Option<Slot>) {
        if let Some(Outflow { brake, .. }) = self.outflows.get_mut(&job) {
            brake.asked.retain(|(core, _)| *core != from);
            brake.asked.extend(slot.map(|slot| (from, slot)));
        }
    }

    /// The slots of the job whose writes wait for a walk.
    pub fn held_for_walks(&self, job: HexId) -> impl Iterator<Item = Slot> {
        self.outflows.get(&job).into_iter().flat_map(|outflow| outflow.brake.held.iter().copied())
    }

    /// Whether writes to the job's slots wait for its target.
    pub fn is_braking(&self, job: HexId) -> bool {
        self.outflows.get(&job).is_some_and(|outflow| outflow.brake.is_on)
    }

    /// A core is through its slots. Returns the job's event if it was the last.
    pub fn walk_ended(&mut self, job: HexId) -> Option<Event> {
        is_last(&mut self.outflows.get_mut(&job)?.to_walk).then_some(Event::SnapshotSent)
    }

    /// A core writes to the slots no more. Returns the job's event if it was the last.
    pub fn is_quiet(&mut self, job: HexId) -> Option<Event> {
        is_last(&mut self.outflows.get_mut(&job)?.to_be_quiet).then_some(Event::Quiet)
    }

    // ---- the target's side -------------------------------------------------------------------------------------------

    /// This client wants to send slots, and so many cores are asked to prepare.
    pub fn begin_import(&mut self, job: HexId, client: ClientRef, cores_count: usize) {
        self.connected(job, client);
        self.inflows.insert(job, Inflow { core: client.core, to_prepare: cores_count, to_drop: 0 });
    }

    /// A core has prepared. Returns true if it was the last.
    pub fn prepared(&mut self, job: HexId) -> bool {
        self.inflows.get_mut(&job).is_some_and(|inflow| is_last(&mut inflow.to_prepare))
    }

    /// So many cores are asked to drop the keys that have come. Returns the core that must tell them: that of the
    /// connection, behind what it has sent them.
    pub fn begin_undo(&mut self, job: HexId, cores_count: usize) -> CoreId {
        let inflow = self.inflows.entry(job).or_insert(Inflow { core: CoreId::FIRST, to_prepare: 0, to_drop: 0 });
        (inflow.to_prepare, inflow.to_drop) = (0, cores_count);
        inflow.core
    }

    /// A core has dropped them. Returns the job's event if it was the last.
    pub fn dropped(&mut self, job: HexId) -> Option<Event> {
        is_last(&mut self.inflows.get_mut(&job)?.to_drop).then_some(Event::Dropped)
    }

    pub fn end_import(&mut self, job: HexId) {
        self.inflows.remove(&job);
    }
}

/// Counts an answer. Returns true if it was the last that is awaited.
fn is_last(missing: &mut usize) -> bool {
    let was_awaited = *missing > 0;
    *missing = missing.saturating_sub(1);
    was_awaited && *missing == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    const JOB: HexId = HexId::ZEROS;

    #[test]
    fn a_core_gets_its_window_back_when_little_enough_waits() {
        let (mut traffic, cores) = (Traffic::default(), [0, 1].map(CoreId::new));
        traffic.begin_export(JOB, 2);
        cores.into_iter().for_each(|core| assert!(traffic.put(JOB, core, QUEUED_BYTES_MAX)));
        assert_eq!(traffic.take_sent(JOB, 2 * QUEUED_BYTES_MAX + 1), Some(vec![]));
        assert_eq!(traffic.take_sent(JOB, QUEUED_BYTES_MAX + 1), Some(vec![(cores[0], QUEUED_BYTES_MAX)]));
        assert_eq!(traffic.take_sent(JOB, QUEUED_BYTES_MAX), Some(vec![(cores[1], QUEUED_BYTES_MAX)]));
    }

    #[test]
    fn writes_wait_for_a_walk_unless_the_target_has_stalled() {
        let (mut traffic, slot) = (Traffic::default(), crate::base::slot::key_slot(b"key"));
        traffic.begin_export(JOB, 1);
        // Time, bytes that the walk adds, bytes that wait then, whether it asks for a hold, and whether it has one.
        for (now_ms, put_bytes, queued_bytes, asks, is_held) in [
            (10, 0, 0, true, true),
            (5000, 0, 0, true, true),
            (5010, 100, 100, true, true),
            (6001, 0, 100, true, false),
            (6010, 0, 50, true, true),
            (6020, 0, 50, false, false),
        ] {
            traffic.put(JOB, CoreId::FIRST, put_bytes);
            traffic.hold_for_walk(JOB, CoreId::FIRST, asks.then_some(slot));
            traffic.update_brake(JOB, Backlog { now_ms, queued_bytes, tolerated_bytes: 8 << 20, is_ready: false });
            assert!(traffic.held_for_walks(JOB).eq(is_held.then_some(slot)) && !traffic.is_braking(JOB), "at {now_ms}");
        }
    }

    #[test]
    fn writes_wait_for_a_slow_target_but_not_for_one_that_has_stalled() {
        let mut traffic = Traffic::default();
        traffic.begin_export(JOB, 1);
        traffic.put(JOB, CoreId::FIRST, 20 << 20);
        for (now_ms, queued_mib, is_ready, is_braking) in [
            (10, 12, false, true),
            (1011, 12, false, false),
            (1020, 11, false, true),
            (1030, 7, false, false),
            (1040, 6, true, false),
            (1540, 5, true, true),
            (1550, 0, true, false),
        ] {
            traffic.update_brake(
                JOB,
                Backlog { now_ms, queued_bytes: queued_mib << 20, tolerated_bytes: 8 << 20, is_ready },
            );
            assert_eq!(traffic.is_braking(JOB), is_braking, "at {now_ms}");
        }
    }

    #[test]
    fn an_import_that_is_undone_does_not_begin() {
        let (mut traffic, core) = (Traffic::default(), CoreId::new(1));
        traffic.begin_import(JOB, ClientRef { core, index: 0, id: 1 }, 2);
        assert!(!traffic.prepared(JOB));
        assert_eq!(traffic.begin_undo(JOB, 2), core);
        assert!(!traffic.prepared(JOB));
        assert!(matches!([(); 2].map(|()| traffic.dropped(JOB)), [None, Some(Event::Dropped)]));
    }
}
