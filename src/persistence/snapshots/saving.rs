//! Snapshots: whether one is under way, how the last one ended, and when the next one is due.
//!
//! SAVE and BGSAVE do the same work, and the node serves its clients meanwhile. Only the client of SAVE waits for the file.

use std::time::Duration;

use crate::base::slot::SlotSet;
use crate::config::{Config, SavePoint};

/// The options of SHUTDOWN.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ShutdownOptions {
    pub now: bool,
    pub force: bool,
    pub safe: bool,
    pub failover: bool,
    /// `Some(true)` for SAVE, `Some(false)` for NOSAVE.
    pub save: Option<bool>,
    /// DEBUG RESTART: the process starts again so long after the node has ended.
    pub restart_after: Option<Duration>,
}

/// How long after a failure no save point makes the next attempt due.
const RETRY_DELAY_S: i64 = 5;
/// A snapshot is due this long after the last slot has left, so that a reshard leads to one and not to many.
const AFTER_SLOTS_LEFT_S: i64 = 3;
/// A snapshot is due this long after keys have come from another shard: before their source takes one without them.
const AFTER_ARRIVAL_S: i64 = 1;

/// Whether the node takes snapshots by itself, and a start would read the last one.
pub fn relies_on_snapshots(config: &Config) -> bool {
    !config.appendonly && !config.save.is_empty()
}

/// Who wants a snapshot in `dbfilename`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SaveFor {
    /// BGSAVE and save points: nobody waits.
    Background,
    /// SAVE: the reply that was just written waits.
    Foreground,
    /// SHUTDOWN, or a signal: from the cut on no reply leaves, so that nothing is acknowledged that the file does not have.
    Shutdown(ShutdownOptions),
    /// BGREWRITEAOF and its like: the base of the append-only files, which goes to their folder.
    Rewrite,
    /// Replicas, whose sockets it goes to.
    Replicas,
    /// Replicas that are sent the file.
    ReplicasFile,
    /// DEBUG RELOAD: the reply waits, and the file is loaded again.
    Reload,
}

/// What is known of snapshots; core 0's.
#[derive(Debug, Default)]
pub struct Saving {
    current: Option<CurrentSave>,
    /// BGSAVE was asked for at a time when it could not begin, or was given up.
    scheduled: bool,
    after_flush: AfterFlush,
    moves: Moves,
    /// The number of the last snapshot that has ended with a file or with a failure, and whether it has a file.
    last_ended: (u64, bool),
    last_save_s: i64,
    last_try_s: i64,
    /// The last one in the background.
    failed: bool,
    last_duration_s: Option<i64>,
    /// The number of the last snapshot that has begun.
    last_number: u64,
    counts: Counts,
    /// The sum of the cores' changes that the last file has.
    saved_changes: u64,
    /// SHUTDOWN has begun and waits for its snapshot.
    shutting_down: bool,
    /// A signal has asked for that.
    signalled: bool,
    /// What was loaded last broke off: the file has more.
    is_partial: bool,
}

/// The snapshot that follows at once when all keys were removed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum AfterFlush {
    #[default]
    NotNeeded,
    Due,
    /// It is the one that begins next.
    Next,
}

/// The counters of INFO, which CONFIG RESETSTAT sets to zero.
#[derive(Debug, Default)]
struct Counts {
    saves: u64,
    failures_in_a_row: u64,
}

/// The moves of slots that make a snapshot due.
#[derive(Debug, Default)]
struct Moves {
    /// The slots that this node had at the last tick, and when the last one has left that the file may still have.
    own_slots: Option<Box<SlotSet>>,
    slots_left_s: Option<i64>,
    /// When the first keys came from another shard that no snapshot has.
    arrived_s: Option<i64>,
}

/// A snapshot under way.
#[derive(Debug)]
struct CurrentSave {
    purpose: SaveFor,
    begun_s: i64,
    changes: u64,
    keys_total: u64,
    keys_processed: u64,
    /// By BGSAVE CANCEL: it is not made again later.
    is_cancelled: bool,
    follows_flush: bool,
}

/// What INFO shows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SavingFigures {
    pub in_progress: bool,
    pub last_save_s: i64,
    pub failed: bool,
    pub failures_in_a_row: u64,
    pub last_duration_s: Option<i64>,
    pub begun_s: Option<i64>,
    pub saves: u64,
    pub saved_changes: u64,
    pub keys_processed: u64,
    pub keys_total: u64,
}

impl Saving {
    /// Of a node that has been started now, whose data are as new as that.
    pub fn new(now_s: i64) -> Saving {
        Saving { last_save_s: now_s, ..Saving::default() }
    }

    /// Whether a snapshot is under way.
    pub fn is_under_way(&self) -> bool {
        self.current.is_some()
    }

    /// Whether the snapshot under way is what a flush or BGSAVE CANCEL has left. For their clients these commands are over, so
    /// a command that needs a snapshot waits for its end, and is not refused.
    pub fn is_finishing(&self) -> bool {
        self.current.as_ref().is_some_and(|current| current.follows_flush || current.is_cancelled)
    }

    /// Whether this process has ever begun a snapshot.
    pub fn has_begun_any(&self) -> bool {
        self.last_number > 0
    }

    /// Whether SHUTDOWN waits for its snapshot.
    pub fn is_shutting_down(&self) -> bool {
        self.shutting_down
    }

    pub fn set_shutting_down(&mut self, shutting_down: bool) {
        self.shutting_down = shutting_down;
        self.signalled &= shutting_down;
    }

    /// Whether the node ends because of a signal.
    pub fn is_ending_by_signal(&self) -> bool {
        self.signalled
    }

    /// A signal has come. If the node ends, it ends because of that.
    pub fn signalled(&mut self) {
        self.signalled = self.shutting_down;
    }

    /// The changes of all cores, `changes` since their start, that the file does not have.
    pub fn unsaved(&self, changes: u64) -> u64 {
        changes.saturating_sub(self.saved_changes)
    }

    /// The data are those of the file: they were just loaded. `changes`: of all cores since their start.
    pub fn forget_changes(&mut self, changes: u64) {
        self.saved_changes = changes;
    }

    /// Data were loaded again, all or (`is_partial`) some of them.
    pub fn note_loaded(&mut self, is_partial: bool) {
        self.is_partial = is_partial;
    }

    /// Whether loading has broken off, and nobody has removed what there is.
    pub fn has_partial_data(&self) -> bool {
        self.is_partial
    }

    /// All keys were removed. With save points the file must not bring them back.
    pub fn note_flush(&mut self, config: &Config) {
        self.is_partial = false;
        self.after_flush = if config.save.is_empty() { AfterFlush::NotNeeded } else { AfterFlush::Due };
    }

    /// A flush could neither replace nor remove the file. This counts like a failed background snapshot.
    pub fn note_failure(&mut self, now_s: i64) {
        (self.failed, self.last_try_s) = (true, now_s);
        self.counts.failures_in_a_row += 1;
    }

    /// Notes which slots this node serves as a primary (`None` on a replica). If slots have left and a start would read the
    /// snapshot, a new one becomes due. The old one would bring their keys back as stray copies after a crash.
    pub fn note_own_slots(&mut self, config: &Config, slots: Option<&SlotSet>, now_s: i64) {
        if self.moves.own_slots.as_deref() == slots {
            return;
        }
        let have_left =
            self.moves.own_slots.as_deref().zip(slots).is_some_and(|(old, new)| !old.without(new).is_empty());
        if have_left {
            self.note_departure(config, now_s);
        }
        self.moves.own_slots = slots.cloned().map(Box::new);
    }

    /// The keys of slots that have left were deleted.
    pub fn note_departure(&mut self, config: &Config, now_s: i64) {
        if relies_on_snapshots(config) {
            self.moves.slots_left_s = Some(now_s);
        }
    }

    /// Keys have come from another shard. If a start would read the snapshot, a new one becomes due.
    pub fn note_arrival(&mut self, config: &Config, now_s: i64) {
        if relies_on_snapshots(config) {
            self.moves.arrived_s.get_or_insert(now_s);
        }
    }

    /// The number of the snapshot that has begun last, or 0.
    pub fn last_number(&self) -> u64 {
        self.last_number
    }

    /// Whether a snapshot that began after the one with this number has been saved or has failed. `None` until one has.
    pub fn outcome_after(&self, number: u64) -> Option<bool> {
        let (ended, is_saved) = self.last_ended;
        (ended > number).then_some(is_saved)
    }

    /// Like [`Saving::outcome_after`], and schedules a snapshot while there is none.
    pub fn demand_after(&mut self, number: u64) -> Option<bool> {
        let outcome = self.outcome_after(number);
        self.scheduled |= outcome.is_none() && self.current.is_none();
        outcome
    }

    /// BGSAVE SCHEDULE: a snapshot begins as soon as it can.
    pub fn schedule(&mut self) {
        self.scheduled = true;
    }

    /// Takes back BGSAVE SCHEDULE. Returns false if nothing was scheduled.
    pub fn unschedule(&mut self) -> bool {
        std::mem::take(&mut self.scheduled)
    }

    /// Marks the snapshot of BGSAVE or of a save point as cancelled. Returns false if none is under way.
    pub fn cancel_background(&mut self) -> bool {
        let Some(current) = self.current_for(SaveFor::Background) else { return false };
        current.is_cancelled = true;
        true
    }

    /// One begins. Handlers say it before the runtime does, so that there are never two.
    pub fn begin(&mut self, purpose: SaveFor, now_s: i64) {
        assert!(self.current.is_none(), "one snapshot at a time");
        if !matches!(purpose, SaveFor::Shutdown(_)) {
            self.last_number += 1;
            self.counts.saves += 1;
        }
        self.last_try_s = now_s;
        self.moves.arrived_s.take_if(|_| purpose == SaveFor::Background);
        let follows_flush = self.after_flush == AfterFlush::Next;
        if matches!(purpose, SaveFor::Background | SaveFor::Foreground) {
            self.after_flush = AfterFlush::NotNeeded;
        }
        self.current = Some(CurrentSave {
            purpose,
            begun_s: now_s,
            changes: 0,
            keys_total: 0,
            keys_processed: 0,
            is_cancelled: false,
            follows_flush,
        });
    }

    /// All cores have begun: what there is to save, and the changes that the file will have.
    pub fn cut(&mut self, purpose: SaveFor, keys_total: u64, changes: u64) {
        if let Some(current) = self.current_for(purpose) {
            (current.keys_total, current.changes) = (keys_total, changes);
        }
    }

    /// So many more keys are on their way to the file.
    pub fn progressed(&mut self, purpose: SaveFor, keys: u64) {
        if let Some(current) = self.current_for(purpose) {
            current.keys_processed += keys;
        }
    }

    /// The snapshot under way if it is for this: a rewrite has its own books, and SAVE may wait for its end.
    fn current_for(&mut self, purpose: SaveFor) -> Option<&mut CurrentSave> {
        self.current.as_mut().filter(|current| current.purpose == purpose)
    }

    /// The file is in its place, or the attempt has failed or was given up (`outcome` is `None`).
    pub fn end(&mut self, purpose: SaveFor, outcome: Option<bool>, now_s: i64) {
        let Some(current) = self.current.take_if(|current| current.purpose == purpose) else { return };
        let is_background = matches!(current.purpose, SaveFor::Background | SaveFor::ReplicasFile);
        if current.purpose == SaveFor::Replicas {
            return; // there is no file
        }
        if let Some(is_saved) = outcome {
            self.last_ended = (self.last_number, is_saved);
        }
        match outcome {
            Some(true) => {
                self.saved_changes = current.changes;
                (self.last_save_s, self.failed, self.counts.failures_in_a_row) = (now_s, false, 0);
            }
            // As in Redis: whoever waits for the reply knows.
            Some(false) => {
                self.failed |= is_background;
                self.counts.failures_in_a_row += u64::from(is_background);
            }
            // It is made as soon as what came in between is over, be it SHUTDOWN that was called off.
            None => self.scheduled |= current.purpose == SaveFor::Background && !current.is_cancelled,
        }
        if is_background && outcome.is_some() {
            self.last_duration_s = Some(now_s - current.begun_s);
        }
    }

    /// Whether commands that write are refused because the last snapshot failed.
    pub fn refuses_writes(&self, config: &Config) -> bool {
        self.failed && config.stop_writes_on_bgsave_error && !config.save.is_empty()
    }

    /// Whether a snapshot is to begin now; `is_busy` while another kind of work on files excludes it.
    pub fn is_due(&mut self, config: &Config, now_s: i64, changes: u64, is_busy: bool) -> bool {
        if self.current.is_some() || is_busy || self.shutting_down {
            return false;
        }
        if self.after_flush == AfterFlush::Due {
            self.after_flush = AfterFlush::Next;
            return true;
        }
        // The clock may have gone back.
        let may_try = !self.failed || !(0..=RETRY_DELAY_S).contains(&(now_s - self.last_try_s));
        if !may_try {
            return false;
        }
        if std::mem::take(&mut self.scheduled) {
            return true;
        }
        // No save point may be reached as long as writes are refused.
        if self.refuses_writes(config) {
            tracing::info!("Writes are refused until a snapshot succeeds. Saving...");
            return true;
        }
        let has_arrived =
            self.moves.arrived_s.take_if(|at_s| !(0..AFTER_ARRIVAL_S).contains(&(now_s - *at_s))).is_some();
        if has_arrived && self.unsaved(changes) > 0 {
            tracing::info!("Keys have come from another node. Saving...");
            return true;
        }
        if self.moves.slots_left_s.take_if(|left_s| !(0..AFTER_SLOTS_LEFT_S).contains(&(now_s - *left_s))).is_some() {
            tracing::info!("Slots have left this node. Saving...");
            return true;
        }
        let (unsaved, age_s) = (self.unsaved(changes), now_s - self.last_save_s);
        let is_reached = |point: &&SavePoint| {
            unsaved >= u64::from(point.changes) && age_s > i64::try_from(point.seconds).unwrap_or(i64::MAX)
        };
        let reached = config.save.iter().find(is_reached);
        if let Some(point) = reached {
            tracing::info!("{} changes in {} seconds. Saving...", point.changes, point.seconds);
        }
        reached.is_some()
    }

    /// Sets the counters of INFO to zero (CONFIG RESETSTAT).
    pub fn reset_stats(&mut self) {
        self.counts = Counts::default();
    }

    pub fn figures(&self) -> SavingFigures {
        let current = self.current.as_ref();
        SavingFigures {
            in_progress: current.is_some(),
            last_save_s: self.last_save_s,
            failed: self.failed,
            failures_in_a_row: self.counts.failures_in_a_row,
            last_duration_s: self.last_duration_s,
            begun_s: current.map(|current| current.begun_s),
            saves: self.counts.saves,
            saved_changes: self.saved_changes,
            keys_processed: current.map_or(0, |current| current.keys_processed),
            keys_total: current.map_or(0, |current| current.keys_total),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(points: &[(u64, u32)]) -> Config {
        let save = points.iter().map(|(seconds, changes)| SavePoint { seconds: *seconds, changes: *changes }).collect();
        Config { save, ..Config::default() }
    }

    #[test]
    fn a_save_point_needs_its_changes_and_more_than_its_seconds() {
        let config = config(&[(60, 100), (10, 1000)]);
        let mut saving = Saving::new(1000);
        for (now_s, changes, due) in
            [(1061, 99, false), (1060, 100, false), (1061, 100, true), (1010, 1000, false), (1011, 1000, true)]
        {
            assert_eq!(saving.is_due(&config, now_s, changes, false), due, "{now_s} {changes}");
            assert!(!saving.is_due(&config, now_s, changes, true));
        }
    }

    #[test]
    fn one_snapshot_follows_the_last_slot_that_leaves() {
        let slots = |count: u16| (0..count).map(crate::base::slot::Slot::new).collect::<SlotSet>();
        let with_files = Config { appendonly: true, ..config(&[(3600, 1)]) };
        for (config, expected_s) in [(config(&[(3600, 1)]), vec![6]), (config(&[]), vec![]), (with_files, vec![])] {
            let mut saving = Saving::new(0);
            let is_due = |now_s: &i64| {
                let count = [5, 6, 5, 4].get(*now_s as usize).copied().unwrap_or(4);
                saving.note_own_slots(&config, Some(&slots(count)), *now_s);
                saving.is_due(&config, *now_s, 0, false)
            };
            assert_eq!((0..20).filter(is_due).collect::<Vec<_>>(), expected_s);
        }
    }

    #[test]
    fn a_demand_is_met_only_by_a_snapshot_that_begins_after_it() {
        let (mut saving, config) = (Saving::new(0), config(&[(3600, 1)]));
        saving.begin(SaveFor::Background, 1);
        let number = saving.last_number();
        saving.end(SaveFor::Background, Some(true), 2);
        assert_eq!(saving.demand_after(number), None);
        assert!(saving.is_due(&config, 2, 0, false));
        saving.begin(SaveFor::Background, 2);
        assert_eq!(saving.demand_after(number), None);
        saving.end(SaveFor::Background, Some(true), 3);
        assert_eq!(saving.demand_after(number), Some(true));
        assert!(!saving.is_due(&config, 3, 0, false));
    }

    #[test]
    fn what_was_saved_counts_as_changed_no_more() {
        let mut saving = Saving::new(0);
        saving.begin(SaveFor::Background, 10);
        saving.cut(SaveFor::Background, 3, 70);
        saving.end(SaveFor::Background, Some(true), 12);
        assert_eq!(saving.unsaved(100), 30);
        saving.begin(SaveFor::Background, 20);
        saving.cut(SaveFor::Background, 3, 100);
        saving.end(SaveFor::Background, Some(false), 21);
        assert_eq!(saving.unsaved(100), 30);
        let figures = saving.figures();
        assert_eq!((figures.last_save_s, figures.last_duration_s, figures.failed), (12, Some(1), true));
    }

    #[test]
    fn after_a_failure_the_next_attempt_waits_and_writes_are_refused() {
        let mut config = config(&[(1, 1)]);
        let mut saving = Saving::new(0);
        saving.begin(SaveFor::Background, 10);
        saving.end(SaveFor::Background, Some(false), 10);
        assert!(saving.refuses_writes(&config));
        assert!(!saving.is_due(&config, 15, 1, false));
        assert!(saving.is_due(&config, 16, 0, false));
        config.stop_writes_on_bgsave_error = false;
        assert!(!saving.is_due(&config, 16, 0, false));
        assert!(!saving.refuses_writes(&config));
    }

    #[test]
    fn a_snapshot_that_is_given_up_is_made_again_unless_it_was_cancelled() {
        for is_cancelled in [false, true] {
            let mut saving = Saving::new(0);
            saving.begin(SaveFor::Background, 10);
            assert!(!is_cancelled || saving.cancel_background());
            saving.end(SaveFor::Background, None, 10);
            assert_eq!(saving.is_due(&config(&[]), 11, 1, false), !is_cancelled);
        }
    }

    #[test]
    fn a_failed_save_in_the_foreground_refuses_no_writes() {
        let mut saving = Saving::new(0);
        saving.begin(SaveFor::Foreground, 10);
        saving.end(SaveFor::Foreground, Some(false), 10);
        assert!(!saving.refuses_writes(&config(&[(1, 1)])));
    }

    #[test]
    fn a_flush_makes_one_due_where_there_are_save_points() {
        let mut saving = Saving::new(0);
        saving.note_flush(&config(&[]));
        assert!(!saving.is_due(&config(&[]), 1, 5, false));
        saving.note_flush(&config(&[(3600, 1)]));
        assert!(saving.is_due(&config(&[(3600, 1)]), 1, 5, false));
        assert!(!saving.is_due(&config(&[(3600, 1)]), 1, 5, false));
        saving.begin(SaveFor::Background, 1);
        assert!(saving.is_finishing());
    }

    #[test]
    fn a_snapshot_that_a_client_asks_for_stands_in_for_that_of_a_flush() {
        let (mut saving, config) = (Saving::new(0), config(&[(3600, 1)]));
        saving.note_flush(&config);
        saving.begin(SaveFor::Background, 1);
        assert!(!saving.is_finishing());
        saving.end(SaveFor::Background, Some(true), 1);
        assert!(!saving.is_due(&config, 1, 5, false));
    }
}
