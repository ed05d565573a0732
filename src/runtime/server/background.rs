//! The table of a core's background jobs, and the loop that gives them the slices which `engine::scheduler` grants.
//!
//! A job is two functions. One returns its urgency, or `None` if it cannot get on. The other works for a slice. A job keeps no
//! account of time, and sets no timer.

use super::{CoreServer, maintenance};
use crate::engine::scheduler::{Scheduler, TimeSlice, TurnEnd, Urgency};
use crate::runtime::features::{defragmentation, key_moves, migration, packing, scaling, search, snapshots};

/// Where in a pass of the turn loop a job runs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Place {
    BeforeTurn,
    /// After the requests. The core has a place in the order there, so the job may record changes and send pushes.
    InTurn,
}

struct Job {
    /// What the log of stalls calls it.
    name: &'static str,
    place: Place,
    urgency: fn(&CoreServer) -> Option<Urgency>,
    work: fn(&mut CoreServer, TimeSlice),
}

macro_rules! jobs {
    ($($name:literal, $place:ident: $urgency:path => $work:path,)*) => {
        const JOBS: &[Job] = &[$(Job { name: $name, place: Place::$place, urgency: $urgency, work: $work },)*];

        /// Each turn asks this, so it makes no call through the table.
        #[inline]
        fn has_any_work(server: &CoreServer) -> bool {
            $($urgency(server).is_some())||*
        }
    };
}

jobs! {
    "lazy-free", BeforeTurn: maintenance::lazy_free_urgency => maintenance::free_garbage,
    "compaction", BeforeTurn: maintenance::compaction_urgency => maintenance::compact,
    "series-labels", BeforeTurn: maintenance::labels_urgency => maintenance::index_labels,
    "script-garbage", BeforeTurn: maintenance::script_garbage_urgency => maintenance::collect_script_garbage,
    "snapshot", BeforeTurn: snapshots::walk_urgency => snapshots::continue_walk,
    "slot-move", BeforeTurn: migration::walk_urgency => migration::continue_walk,
    "indexing", BeforeTurn: search::indexing_urgency => search::index_writes,
    "indexing", BeforeTurn: search::upkeep_urgency => search::keep_indexes_up,
    "defragmentation", BeforeTurn: defragmentation::round_urgency => defragmentation::continue_round,
    "defragmentation", BeforeTurn: defragmentation::purge_urgency => defragmentation::continue_purge,
    "compression", BeforeTurn: packing::recent_urgency => packing::pack_recent,
    "compression", BeforeTurn: packing::pass_urgency => packing::continue_pass,
    "expiry", InTurn: maintenance::expiry_urgency => maintenance::expire,
    "dropped-keys", InTurn: maintenance::dropped_keys_urgency => maintenance::report_dropped_keys,
    "tracking", InTurn: maintenance::tracking_urgency => maintenance::trim_tracking,
    "key-export", InTurn: key_moves::dump_urgency => key_moves::dump,
    "key-import", InTurn: key_moves::restore_urgency => key_moves::restore,
    "scaling", InTurn: scaling::survey_urgency => scaling::continue_survey,
}

/// One core's state.
#[derive(Default)]
pub struct Background {
    scheduler: Scheduler<{ JOBS.len() }>,
    has_work: bool,
    /// What the jobs have taken of this turn.
    in_turn_ns: u64,
}

impl Background {
    /// Whether any job had work at the end of the last turn. The core only naps then.
    #[inline]
    pub fn has_work(&self) -> bool {
        self.has_work
    }

    /// As [`Scheduler::begin_pass`].
    pub fn begin_pass(&mut self, is_asked: bool) {
        self.scheduler.begin_pass(is_asked);
    }
}

/// Runs the jobs of this place that have a slice in this pass. Returns true if there were any.
#[inline(never)]
pub fn run(server: &mut CoreServer, place: Place) -> bool {
    let mut has_run = false;
    for (index, job) in JOBS.iter().enumerate().filter(|(_, job)| job.place == place) {
        let slice = server.background.scheduler.take_slice(index, || server.core.time.nanos.now_ns());
        // A request or another job may have ended its work.
        let Some(slice) = slice.filter(|_| (job.urgency)(server).is_some()) else { continue };
        (job.work)(server, slice);
        let spent_ns = slice.spent_ns(&server.core.time.nanos);
        server.core.observed.stall_watch.note_job(job.name, spent_ns);
        if server.background.scheduler.charge(index, spent_ns) {
            server.core.stats.idle_upkeep_ns += spent_ns;
        }
        if place == Place::InTurn {
            server.background.in_turn_ns += spent_ns;
        }
        has_run = true;
    }
    has_run
}

/// Tells the scheduler which jobs have work. Returns true if the next pass must follow at once.
#[inline]
pub fn end_turn(server: &mut CoreServer) -> bool {
    let has_work = has_any_work(server);
    (std::mem::replace(&mut server.background.has_work, has_work) || has_work) && report_urgencies(server)
}

#[inline(never)]
fn report_urgencies(server: &mut CoreServer) -> bool {
    let urgencies = std::array::from_fn(|index| (JOBS[index].urgency)(server));
    let CoreServer { core, background, .. } = server;
    let now_ns = core.time.nanos.now_ns();
    let turn = TurnEnd {
        now_ns,
        turn_ns: now_ns.saturating_sub(core.stats.turn_begun_ns + std::mem::take(&mut background.in_turn_ns)),
        requests_count: core.stats.commands_processed,
        cores_count: core.view.owners.cores_count(),
    };
    background.scheduler.end_turn(urgencies, turn)
}
