//! When the cores defragment, and how hard: a state machine of core 0.
//!
//! *Waste* is the resident memory that is not allocated. Some of it is out of reach: stacks, receive buffers, Lua, and
//! pages with blocks that cannot move. So what a fruitless round leaves is the *floor*, and only waste above it counts.
//!
//! ```text
//! idle      until the waste exceeds `active-defrag-ignore-bytes` and `active-defrag-threshold-lower`, or writes
//!           pause and have left some: the allocator returns no page while its thread frees none
//! release   each core returns its empty pages. If little waste is left, or the last round was fruitless: idle
//! round     each core moves the blocks of its keys out of sparse pages (`keyspace::defragmentation`). Then: release
//! ```

use crate::config::Config;
use crate::keyspace::MoveCounts;

/// A round empties only one in so many of the pages of other threads. Their blocks need new pages first, so emptying all
/// at once could nearly double the resident size.
pub const FOREIGN_WINDOWS_COUNT: u64 = 8;
/// The work goes on until the waste is below its threshold divided by this. A smaller gain counts as none.
const GOAL_DIVISOR: u64 = 4;
/// A run that has moved next to nothing has met memory that comes and goes, such as the buffers of large requests. For so
/// long, plus so many times its own length, only half as much waste again begins another.
const PAUSE_MS: u64 = 10_000;
const PAUSE_FACTOR: u64 = 20;
/// The floor is forgotten after so long, plus so many times the length of its round. Its blocks may be able to move by then.
const FLOOR_MS: u64 = 300_000;
const FLOOR_FACTOR: u64 = 100;
/// New waste may take one part in so many of the spare memory.
const SPARE_DIVISOR: u64 = 4;
/// One in so many is next to nothing.
const FEW_DIVISOR: u64 = 64;

/// The node's memory at one moment.
#[derive(Clone, Copy, Debug, Default)]
pub struct Reading {
    /// Monotonic milliseconds.
    pub now_ms: u64,
    pub used_bytes: u64,
    pub waste_bytes: u64,
    /// What the process leaves of the machine or container, if that is known.
    pub spare_bytes: Option<u64>,
    /// How many changes of keys there have been.
    pub changes_count: u64,
    /// A load changes keys without counting that.
    pub is_loading: bool,
    /// A snapshot is under way. The large values that it shares cannot move.
    pub is_saving: bool,
}

/// What one core, or all, have done in a round.
#[derive(Clone, Copy, Debug, Default)]
pub struct Outcome {
    pub counts: MoveCounts,
    /// Blocks in sparse pages of other threads that wait for a later round.
    pub deferred_count: u64,
}

/// What all cores must do. Each answers `Release` and `Round` once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    Release,
    Round {
        number: u64,
        effort_percent: u32,
    },
    /// The round under way gets this share of a busy core's time.
    Effort(u32),
}

/// What INFO shows.
#[derive(Clone, Copy, Debug, Default)]
pub struct DefragStats {
    pub counts: MoveCounts,
    /// Core 0 only: the effort, or 0. For how long the node has been defragmenting, now and in all.
    pub effort_percent: u32,
    pub current_ms: u64,
    pub total_ms: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Idle,
    Release,
    Round,
}

/// The waste that a fruitless round has left, and until when that counts, in monotonic milliseconds.
#[derive(Default)]
struct Floor {
    bytes: u64,
    until_ms: u64,
}

/// The state of the machine.
#[derive(Default)]
pub struct Defragmenter {
    phase: Phase,
    answers_count: usize,
    floor: Floor,
    /// The least waste since the last run. The counts of changes when leftovers were last released, and at the last reading.
    released_bytes: u64,
    released_changes_count: u64,
    changes_count: u64,
    /// The reading with which the last run has begun, and whether it has moved much.
    begun: Reading,
    has_moved: bool,
    /// The end of the pause in monotonic milliseconds, and the waste that it tolerates.
    pause: (u64, u64),
    rounds_count: u64,
    fruitless_count: u64,
    /// The reading before the last round of this run, and what that round has done.
    last_round: Option<(Reading, Outcome)>,
    effort_percent: u32,
    /// See [`Defragmenter::expect_waste`].
    expects_waste: bool,
    /// A run has met the last snapshot, so its floor and its pause end with that.
    has_met_snapshot: bool,
}

impl DefragStats {
    pub fn merge(&mut self, other: &DefragStats) {
        self.counts.add(other.counts);
        self.effort_percent += other.effort_percent;
        self.current_ms += other.current_ms;
        self.total_ms += other.total_ms;
    }
}

impl Defragmenter {
    /// The share of a busy core's time that the rounds take. 0 if there are none.
    pub fn effort_percent(&self) -> u32 {
        self.effort_percent
    }

    /// Notes that there is waste which will stay, because values have moved to smaller blocks. The next round begins at a
    /// fraction of the usual threshold, and even in a pause.
    pub fn expect_waste(&mut self) {
        (self.expects_waste, self.pause) = (true, (0, 0));
    }

    /// Takes a periodic reading.
    pub fn on_reading(&mut self, reading: Reading, config: &Config) -> Option<Order> {
        self.has_met_snapshot |= reading.is_saving && self.phase != Phase::Idle;
        if self.phase == Phase::Idle && !reading.is_saving && std::mem::take(&mut self.has_met_snapshot) {
            (self.floor.until_ms, self.pause) = (0, (0, 0));
        }
        self.floor.bytes =
            if reading.now_ms < self.floor.until_ms { self.floor.bytes.min(reading.waste_bytes) } else { 0 };
        self.released_bytes = self.released_bytes.min(reading.waste_bytes);
        let threshold_bytes = threshold_bytes(reading, config);
        let is_quiet = std::mem::replace(&mut self.changes_count, reading.changes_count) == reading.changes_count;
        let has_leftovers = is_quiet
            && reading.changes_count != self.released_changes_count
            && reading.waste_bytes - self.released_bytes > threshold_bytes / GOAL_DIVISOR;
        match self.phase {
            Phase::Idle if has_leftovers || !self.is_paused(reading) && self.has_much_waste(reading, config) => {
                if has_leftovers {
                    self.released_changes_count = reading.changes_count;
                }
                (self.phase, self.begun, self.has_moved) = (Phase::Release, reading, false);
                Some(Order::Release)
            }
            Phase::Round if self.effort_for(reading, config) != self.effort_percent => {
                self.effort_percent = self.effort_for(reading, config);
                Some(Order::Effort(self.effort_percent))
            }
            _ => None,
        }
    }

    /// One of `cores_count` cores has answered. Returns true if it was the last: [`Defragmenter::advance`] must follow.
    pub fn on_answer(&mut self, outcome: Outcome, cores_count: usize) -> bool {
        if let Some((_, sum)) = &mut self.last_round {
            sum.counts.add(outcome.counts);
            sum.deferred_count += outcome.deferred_count;
        }
        self.answers_count = (self.answers_count + 1) % cores_count;
        self.answers_count == 0
    }

    /// Begins the next phase. Without a reading, the work ends.
    pub fn advance(&mut self, reading: Option<Reading>, config: &Config) -> Option<Order> {
        self.has_met_snapshot |= reading.is_some_and(|reading| reading.is_saving);
        if self.phase == Phase::Round {
            self.phase = Phase::Release;
            return Some(Order::Release);
        }
        let due = reading.filter(|reading| self.is_round_due(*reading, config));
        self.expects_waste &= self.last_round.is_some();
        let Some(reading) = due else {
            (self.phase, self.effort_percent, self.last_round, self.fruitless_count) = (Phase::Idle, 0, None, 0);
            self.released_bytes = reading.map_or(0, |reading| reading.waste_bytes);
            // A release during a pause must not renew it. The tolerated waste would grow without end.
            if let Some(Reading { now_ms, .. }) = reading.filter(|_| !self.has_moved && !self.is_paused(self.begun)) {
                self.pause =
                    (now_ms + PAUSE_MS + PAUSE_FACTOR * (now_ms - self.begun.now_ms), self.begun.waste_bytes * 3 / 2);
            }
            return None;
        };
        self.rounds_count += 1;
        (self.phase, self.effort_percent) = (Phase::Round, self.effort_for(reading, config));
        self.last_round = Some((reading, Outcome::default()));
        Some(Order::Round { number: self.rounds_count, effort_percent: self.effort_percent })
    }

    fn is_paused(&self, reading: Reading) -> bool {
        reading.now_ms < self.pause.0 && reading.waste_bytes <= self.pause.1
    }

    fn has_much_waste(&self, now: Reading, config: &Config) -> bool {
        let divisor = if self.expects_waste { GOAL_DIVISOR } else { 1 };
        now.waste_bytes.saturating_sub(self.floor.bytes) > threshold_bytes(now, config) / divisor
    }

    fn is_round_due(&mut self, now: Reading, config: &Config) -> bool {
        let Some((before, Outcome { counts, deferred_count })) = self.last_round else {
            return !self.is_paused(self.begun) && self.has_much_waste(now, config);
        };
        let (goal_bytes, few_count) = (threshold_bytes(now, config) / GOAL_DIVISOR, counts.misses / FEW_DIVISOR);
        let sparse_count = counts.hits + deferred_count;
        self.has_moved |= sparse_count > few_count;
        // Writes, a load, a growing index or a large value that was freed may have wasted as much as the round has gained.
        let has_changed = now.changes_count.saturating_sub(before.changes_count) > sparse_count / FEW_DIVISOR
            || before.is_loading
            || now.used_bytes.abs_diff(before.used_bytes) > goal_bytes;
        let has_gained = now.waste_bytes + goal_bytes < before.waste_bytes || sparse_count > few_count && has_changed;
        self.fruitless_count = if has_gained { 0 } else { self.fruitless_count + 1 };
        if self.fruitless_count >= if deferred_count > few_count { FOREIGN_WINDOWS_COUNT } else { 1 } {
            self.floor.bytes = before.waste_bytes.min(now.waste_bytes);
            self.floor.until_ms = now.now_ms + FLOOR_MS + FLOOR_FACTOR * (now.now_ms - before.now_ms);
            return false;
        }
        now.waste_bytes.saturating_sub(self.floor.bytes) > goal_bytes
    }

    /// Grows from `active-defrag-cycle-min` at the lower threshold to `-max` at the upper one, or in a nearly full container.
    fn effort_for(&self, reading: Reading, config: &Config) -> u32 {
        if reading.spare_bytes.is_some_and(|bytes| bytes < reading.waste_bytes) {
            return config.active_defrag_cycle_max;
        }
        let percent = reading.waste_bytes.saturating_sub(self.floor.bytes) * 100 / reading.used_bytes.max(1);
        let (lower, most) = (config.active_defrag_threshold_lower, config.active_defrag_cycle_max);
        let range = config.active_defrag_threshold_upper.saturating_sub(lower).max(1);
        let (above, least) =
            (percent.saturating_sub(lower.into()).min(range.into()), config.active_defrag_cycle_min.min(most));
        least + (most - least) * above as u32 / range
    }
}

/// Waste must not take the last of a container's memory, so the threshold falls with that.
fn threshold_bytes(reading: Reading, config: &Config) -> u64 {
    let share_bytes = reading.used_bytes / 100 * u64::from(config.active_defrag_threshold_lower);
    let most_bytes = reading.spare_bytes.map_or(u64::MAX, |bytes| bytes / SPARE_DIVISOR);
    share_bytes.min(most_bytes).max(config.active_defrag_ignore_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Of 1000 MiB in use. Few keys change between two different readings.
    fn wasted(mebibytes: u64) -> Reading {
        Reading {
            now_ms: 0,
            used_bytes: 1000 << 20,
            waste_bytes: mebibytes << 20,
            spare_bytes: None,
            changes_count: mebibytes % 16,
            is_loading: false,
            is_saving: false,
        }
    }

    fn begun(mebibytes: u64) -> (Defragmenter, Config) {
        let (mut machine, config) = (Defragmenter::default(), Config::default());
        assert_eq!(machine.on_reading(wasted(mebibytes), &config), Some(Order::Release));
        assert!(matches!(machine.advance(Some(wasted(mebibytes)), &config), Some(Order::Round { .. })));
        (machine, config)
    }

    /// Ends a round that has moved half of the blocks. Returns whether another one follows.
    fn goes_on(machine: &mut Defragmenter, deferred_count: u64, reading: Reading) -> bool {
        let counts = MoveCounts { hits: 1000, misses: 1000, ..MoveCounts::default() };
        assert!(machine.on_answer(Outcome { counts, deferred_count }, 1));
        assert_eq!(machine.advance(Some(reading), &Config::default()), Some(Order::Release));
        machine.advance(Some(reading), &Config::default()).is_some()
    }

    #[test]
    fn little_waste_costs_nothing_and_empty_pages_cost_no_round() {
        let (mut machine, config) = (Defragmenter::default(), Config::default());
        assert_eq!(machine.on_reading(wasted(90), &config), None);
        assert_eq!(machine.on_reading(wasted(500), &config), Some(Order::Release));
        assert_eq!(machine.advance(Some(wasted(5)), &config), None);
    }

    #[test]
    fn a_nearly_full_container_lowers_the_threshold() {
        for (spare_mebibytes, order) in [(400, None), (100, Some(Order::Release))] {
            let reading = Reading { spare_bytes: Some(spare_mebibytes << 20), ..wasted(50) };
            assert_eq!(Defragmenter::default().on_reading(reading, &Config::default()), order);
        }
    }

    #[test]
    fn expected_waste_lowers_the_threshold_once() {
        let (mut machine, config) = (Defragmenter::default(), Config::default());
        machine.expect_waste();
        assert_eq!(machine.on_reading(wasted(50), &config), Some(Order::Release));
        assert!(matches!(machine.advance(Some(wasted(50)), &config), Some(Order::Round { .. })));
        assert!(!goes_on(&mut machine, 0, wasted(5)));
        assert_eq!(machine.on_reading(wasted(51), &config), None);
    }

    #[test]
    fn empty_pages_are_released_once_when_writes_pause() {
        let (mut machine, config) = (Defragmenter::default(), Config::default());
        assert_eq!([(); 2].map(|()| machine.on_reading(wasted(90), &config)), [None, Some(Order::Release)]);
        assert_eq!(machine.advance(Some(wasted(90)), &config), None);
        assert_eq!(machine.on_reading(wasted(90), &config), None);
    }

    #[test]
    fn waste_that_comes_and_goes_is_not_released_at_every_reading() {
        let (mut machine, config) = (Defragmenter::default(), Config::default());
        assert_eq!(machine.on_reading(wasted(200), &config), Some(Order::Release));
        assert_eq!(machine.advance(Some(wasted(5)), &config), None);
        assert_eq!(machine.on_reading(wasted(250), &config), None);
        assert_eq!(machine.on_reading(Reading { now_ms: PAUSE_MS, ..wasted(200) }, &config), Some(Order::Release));
    }

    #[test]
    fn waste_that_grows_slowly_between_releases_gets_a_round() {
        let (mut machine, config) = (Defragmenter::default(), Config::default());
        let first_round = (1..100).map(|step| step * 10).find(|&mebibytes| {
            let reading = Reading { changes_count: mebibytes, ..wasted(mebibytes) };
            let released = Reading { waste_bytes: reading.waste_bytes * 9 / 10, ..reading };
            (0..2).any(|_| {
                machine.on_reading(reading, &config).is_some() && machine.advance(Some(released), &config).is_some()
            })
        });
        assert!(matches!(first_round, Some(100..=180)), "{first_round:?}");
    }

    #[test]
    fn the_effort_grows_with_the_waste() {
        let (mut machine, config) = begun(101);
        assert_eq!(machine.effort_percent(), 1);
        assert_eq!(machine.on_reading(wasted(200), &config), Some(Order::Effort(13)));
        assert_eq!(machine.effort_for(Reading { spare_bytes: Some(100 << 20), ..wasted(200) }, &config), 25);
        assert_eq!(machine.on_reading(wasted(5000), &config), Some(Order::Effort(25)));
    }

    #[test]
    fn waste_that_no_round_removes_is_left_alone_until_it_grows() {
        let (mut machine, config) = begun(500);
        assert!(goes_on(&mut machine, 0, wasted(300)));
        assert!(!goes_on(&mut machine, 0, wasted(300)));
        assert_eq!(machine.on_reading(wasted(390), &config), None);
        assert_eq!(machine.on_reading(wasted(100), &config), None);
        assert_eq!(machine.on_reading(wasted(210), &config), Some(Order::Release));
    }

    #[test]
    fn waste_that_a_round_has_left_beside_a_snapshot_gets_another_after_that() {
        let (mut machine, config) = begun(300);
        assert!(!goes_on(&mut machine, 0, Reading { is_saving: true, ..wasted(300) }));
        let orders = [true, false].map(|is_saving| machine.on_reading(Reading { is_saving, ..wasted(300) }, &config));
        assert_eq!(orders, [None, Some(Order::Release)]);
    }

    #[test]
    fn waste_that_a_round_has_left_gets_another_after_some_minutes() {
        let (mut machine, config) = begun(300);
        assert!(!goes_on(&mut machine, 0, wasted(300)));
        let orders =
            [FLOOR_MS - 1, FLOOR_MS].map(|now_ms| machine.on_reading(Reading { now_ms, ..wasted(300) }, &config));
        assert_eq!(orders, [None, Some(Order::Release)]);
    }

    #[test]
    fn rounds_go_on_beside_writes_and_until_all_pages_of_other_threads_have_had_their_turn() {
        let (mut machine, _) = begun(300);
        assert!((1..20).all(|round| goes_on(&mut machine, 0, Reading { changes_count: round * 500, ..wasted(300) })));
        assert_eq!((1..20).find(|_| !goes_on(&mut machine, 500, wasted(300))), Some(FOREIGN_WINDOWS_COUNT));
    }
}
