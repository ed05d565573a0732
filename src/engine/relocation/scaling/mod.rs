//! `active-cores auto`: how many cores the load needs. A pure decision, made about ten times a second.
//!
//! A hop is cheap only between busy cores. So the node uses few cores, and takes more when one of them is saturated. Each
//! step is a *trial*: the node compares its throughput before and after, and takes back a step that has gained nothing.
//! It remembers the load at which that happened, and does not try again while the load stays like that.
//!
//! A step doubles the active cores. While steps gain much, it is a *leap* to four times as many, so that a large machine
//! is in use within two seconds. If a leap fails or wastes CPU time, the node tries the number that it has left out.
//!
//! Where no CPU seems free, as beside a load generator, a trial is *crowded*, and will probably lose. It ends as soon as it
//! does, and the next crowded one waits, whatever the load. They never stop, because the other programs may give way.

#[cfg(test)]
mod tests;

use std::collections::VecDeque;

use super::Layout;
use super::clients::ClientLoad;

/// Periods whose mean counts as one measurement.
const WINDOW_PERIODS: usize = 3;
/// A trial whose gain is in doubt goes on for so many periods.
const LONG_TRIAL_PERIODS: usize = 10;

/// Shares of a core's time in which it has work. Requests queue up at a saturated core. The load of calm cores may fit on
/// fewer, which are then about as busy as `TARGET`. An idle node forgets its trials.
const SATURATED: f64 = 0.85;
const CALM: f64 = 0.75;
const TARGET: f64 = 0.6;
const IDLE: f64 = 0.2;
/// One core has no hops, so it can do what keeps several busy for this much time in all.
const FITS_ONE_CORE: f64 = 1.3;
/// If commands take less than this part of the time, one core keeps all slots for the clients of two.
const COMMANDS_DOMINATE: f64 = 0.35;
/// A core that spends this share of its time in commands gains little by giving clients away.
const FULL_OF_COMMANDS: f64 = 0.6;

/// Throughput after a step, to that before. More cores stay with a clear gain, or with a small one in a long trial.
const CLEAR_GAIN: f64 = 1.15;
const SMALL_GAIN: f64 = 1.05;
/// The small gain does not count if the CPU time has grown by this factor.
const MUCH_MORE_CPU: f64 = 1.5;
const COSTLY_GAIN: f64 = 1.1;
/// A leap follows a step whose gain was at least the factor of its cores to this power.
const LEAP_EXPONENT: f64 = 0.6;
/// Half of the cores of a leap cannot give this gain.
const BEYOND_DOUBLING: f64 = 2.15;
/// If a command takes this multiple of its CPU time on one core, fewer cores may do as much.
const WASTEFUL: f64 = 1.8;
/// Below this, a step has done harm.
const LOSS: f64 = 0.93;
/// Below this, the load itself has changed during the trial.
const COLLAPSE: f64 = 0.33;

/// Cores that have a CPU for less than this part of their busy time gain only by getting more CPU time.
const STARVED: f64 = 0.5;
/// With fewer idle CPUs than this, none is free, and a trial is crowded.
const FREE_CPU: f64 = 0.85;
/// After a crowded trial has failed, the next one waits so long. The time doubles with each failure in a row.
const CROWDED_PAUSE_MS: u64 = 20_000;
const CROWDED_PAUSE_MS_MAX: u64 = 160_000;
/// With fewer idle CPUs than this, another core would only take time from somebody else. That is tried only after a
/// long saturation, because the node may be entitled to that time.
const IDLE_CPUS_MIN: f64 = 0.3;
const LONG_SATURATION_MS: u64 = 5000;
/// Slots do not spread while this part of the commands needs all keys, and gather at twice as much. Fewer such requests
/// a second than the minimum never matter.
const ALL_KEYS_SHARE_MAX: f64 = 0.005;
const ALL_KEYS_PER_S_MIN: f64 = 500.0;
/// Cores gather when they have been calm or wasteful for so long. The time doubles whenever they must spread again soon.
const GATHER_AFTER_MS: u64 = 2000;
const GATHER_DOUBLINGS_MAX: u32 = 5;
const SOON_MS: u64 = 30_000;
/// The result of a trial holds for so long at most.
const LESSON_MS: u64 = 300_000;
/// After a step that could not be carried out, the next one waits so long. Clients can spread without the slots.
const RETRY_AFTER_MS: u64 = 1000;
const RETRY_SLOTS_AFTER_MS: u64 = 30_000;

/// What one core has done in a period.
#[derive(Clone, Debug, Default)]
pub struct CoreLoad {
    /// The share of the period in which it had work, 0 to 1: its thread has used a CPU, or waited for one.
    pub busy: f64,
    /// The part of `busy` in which it has used a CPU.
    pub cpu: f64,
    /// The part of `busy` that commands have taken.
    pub in_commands: f64,
    pub commands_per_s: f64,
    pub turns_per_s: f64,
    /// Requests that stop all cores if the slots are spread.
    pub all_keys_requests_per_s: f64,
    /// The clients that could move. An active core leaves out those that were idle.
    pub clients: Vec<ClientLoad>,
}

/// The node at the end of a period.
pub struct Context<'a> {
    /// Monotonic milliseconds.
    pub now_ms: u64,
    pub layout: Layout,
    /// The most cores that may be active: no more than the process has CPUs.
    pub cores_max: usize,
    /// For how many active cores the node has memory. Only a saturated node asks.
    pub cores_with_room: &'a dyn Fn() -> usize,
    /// Whether the number of cores with slots may change.
    pub may_move_slots: bool,
    /// By core.
    pub cores: &'a [CoreLoad],
    /// How many of the process's CPUs were idle, if that was measured.
    pub idle_cpus: Option<f64>,
}

/// A change of the layout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Step {
    pub layout: Layout,
    /// For the log and INFO.
    pub reason: &'static str,
}

/// The figures of the whole node in one period, or their mean over several.
#[derive(Clone, Copy, Debug, Default)]
struct Load {
    /// Shares of one core's time: of the busiest core, and of all together.
    busiest: f64,
    busy: f64,
    cpu: f64,
    most_in_commands: f64,
    in_commands: f64,
    commands_per_s: f64,
    all_keys_requests_per_s: f64,
    /// Grows with the queue.
    commands_per_turn: f64,
    clients_count: f64,
}

impl Load {
    fn of(cores: &[CoreLoad]) -> Load {
        let sum = |figure: fn(&CoreLoad) -> f64| cores.iter().map(figure).sum::<f64>();
        let most = |figure: fn(&CoreLoad) -> f64| cores.iter().map(figure).fold(0.0, f64::max);
        Load {
            busiest: most(|core| core.busy),
            busy: sum(|core| core.busy),
            cpu: sum(|core| core.cpu),
            most_in_commands: most(|core| core.in_commands),
            in_commands: sum(|core| core.in_commands),
            commands_per_s: sum(|core| core.commands_per_s),
            all_keys_requests_per_s: sum(|core| core.all_keys_requests_per_s),
            commands_per_turn: sum(|core| core.commands_per_s) / sum(|core| core.turns_per_s).max(1.0),
            clients_count: sum(|core| core.clients.iter().filter(|client| client.bytes > 0).count() as f64),
        }
    }

    fn mean(periods: &VecDeque<Load>) -> Load {
        let mean = |figure: fn(&Load) -> f64| periods.iter().map(figure).sum::<f64>() / periods.len() as f64;
        Load {
            busiest: mean(|load| load.busiest),
            busy: mean(|load| load.busy),
            cpu: mean(|load| load.cpu),
            most_in_commands: mean(|load| load.most_in_commands),
            in_commands: mean(|load| load.in_commands),
            commands_per_s: mean(|load| load.commands_per_s),
            all_keys_requests_per_s: mean(|load| load.all_keys_requests_per_s),
            commands_per_turn: mean(|load| load.commands_per_turn),
            clients_count: mean(|load| load.clients_count),
        }
    }

    /// The CPU time of a command, in seconds.
    fn cost_s(&self) -> f64 {
        self.cpu / self.commands_per_s.max(1.0)
    }

    /// Whether more than this share of the commands needs all keys.
    fn needs_all_keys(&self, share: f64) -> bool {
        self.all_keys_requests_per_s > ALL_KEYS_PER_S_MIN.max(share * self.commands_per_s)
    }

    /// Whether two loads on the same layout differ by more than noise.
    fn differs_from(&self, other: &Load) -> bool {
        let factor = |a: f64, b: f64| a.max(b).max(1.0) / a.min(b).max(1.0);
        factor(self.commands_per_s, other.commands_per_s) > 1.5
            || factor(self.commands_per_turn, other.commands_per_turn) > 2.5
            || factor(self.clients_count, other.clients_count) > 1.5
    }
}

/// A step whose gain is being measured.
#[derive(Clone, Copy)]
struct Trial {
    before: Layout,
    load_before: Load,
    is_spread: bool,
    is_crowded: bool,
    /// What was known about the layout before. It holds again if the step is taken back.
    lessons: Lessons,
}

/// A trial has shown that a step in one direction does not pay at this load.
#[derive(Clone, Copy)]
struct Lesson {
    load: Load,
    /// When it was learnt, and when the load last was like that, in monotonic milliseconds.
    learnt_ms: u64,
    confirmed_ms: u64,
}

/// What trials have shown about the present layout.
#[derive(Clone, Copy, Default)]
struct Lessons {
    against_spreading: Option<Lesson>,
    against_gathering: Option<Lesson>,
    /// The last step to more cores has gained too little for a leap to follow.
    is_near_limit: bool,
}

/// The wait after a crowded trial that has failed. Unlike a lesson, it outlasts the load.
#[derive(Clone, Copy)]
struct Pause {
    length_ms: u64,
    /// Monotonic milliseconds.
    end_ms: u64,
}

impl Pause {
    fn after(last: Option<Pause>, now_ms: u64) -> Pause {
        let length_ms = last.map_or(CROWDED_PAUSE_MS, |last| CROWDED_PAUSE_MS_MAX.min(2 * last.length_ms));
        Pause { length_ms, end_ms: now_ms + length_ms }
    }
}

/// What the decision remembers from one period to the next.
#[derive(Default)]
pub struct Scaler {
    /// The last periods on the present layout.
    periods: VecDeque<Load>,
    /// The layout of the last step, until the period in which it was carried out is over.
    ordered: Option<Layout>,
    trial: Option<Trial>,
    lessons: Lessons,
    /// The CPU time of a command when one core last was busy alone, in seconds.
    cost_alone_s: Option<f64>,
    /// Steps that were taken back since the node was last idle.
    failures_count: u32,
    /// A step could not be carried out, so slots do not spread until this time, in monotonic milliseconds.
    slots_resume_ms: u64,
    /// Monotonic milliseconds: since when the node is saturated, or calm or wasteful, when it last gathered, when it may act again.
    saturated_ms: Option<u64>,
    calm_ms: Option<u64>,
    gathered_ms: Option<u64>,
    resume_ms: u64,
    gather_doublings: u32,
    /// The mean of the idle CPUs during this saturation.
    idle_cpus: Option<f64>,
    /// The last one, unless more cores have paid since.
    pause: Option<Pause>,
}

impl Scaler {
    /// Whether the idle CPUs must be measured at the end of the period with these loads. The first result comes a period later.
    pub fn needs_idle_cpus(&self, cores: &[CoreLoad]) -> bool {
        let is_saturated = self.saturated_ms.is_some() || cores.iter().any(|core| core.busy >= SATURATED);
        is_saturated && self.lessons.against_spreading.is_none()
    }

    /// Whether no CPU seems free. Until that is measured, the last trial tells.
    fn is_crowded(&self) -> bool {
        self.idle_cpus.map_or(self.pause.is_some(), |idle| idle < FREE_CPU)
    }

    /// Whether a step is being judged. Moving clients meanwhile would blur the result.
    pub fn is_in_trial(&self) -> bool {
        self.trial.is_some()
    }

    /// Takes a period in. Returns the step to take, which must be done or given up before the next period ends.
    pub fn decide(&mut self, cx: &Context<'_>) -> Option<Step> {
        if let Some(ordered) = self.ordered.take() {
            // This period has the relocation in it.
            self.periods.clear();
            (self.saturated_ms, self.calm_ms, self.idle_cpus) = (None, None, None);
            if ordered != cx.layout {
                self.slots_resume_ms = cx.now_ms + RETRY_SLOTS_AFTER_MS;
                (self.trial, self.resume_ms) = (None, cx.now_ms + RETRY_AFTER_MS);
            }
            return None;
        }
        self.take_in(cx);
        let step = match self.trial {
            Some(trial) => self.judge(cx, trial),
            None if self.periods.len() < WINDOW_PERIODS || cx.now_ms < self.resume_ms => None,
            None => self.begin_trial(cx),
        };
        self.ordered = step.map(|step| step.layout);
        step
    }

    fn take_in(&mut self, cx: &Context<'_>) {
        let load = Load::of(cx.cores);
        self.periods.push_back(load);
        while self.trial.is_none() && self.periods.len() > WINDOW_PERIODS {
            self.periods.pop_front();
        }
        let mean = Load::mean(&self.periods);
        let since = |began_ms: Option<u64>, holds: bool| holds.then(|| began_ms.unwrap_or(cx.now_ms));
        self.saturated_ms = since(self.saturated_ms, load.busiest.max(mean.busiest) >= SATURATED);
        if cx.layout.active_cores == 1 && mean.busiest >= CALM {
            self.cost_alone_s = Some(mean.cost_s());
        }
        let is_wasteful = self.cost_alone_s.is_some_and(|alone_s| mean.cost_s() >= WASTEFUL * alone_s);
        self.calm_ms = since(self.calm_ms, mean.busiest < CALM || is_wasteful);
        self.idle_cpus = cx.idle_cpus.map(|idle| self.idle_cpus.map_or(idle, |before| before.midpoint(idle)));
        if mean.busy < IDLE {
            (self.lessons, self.failures_count) = (Lessons::default(), 0);
        }
        // A load that keeps a core busy, and that has not fallen, still needs its cores.
        let is_needed =
            |old: &&mut Lesson| mean.busiest >= CALM && mean.commands_per_s >= LOSS * old.load.commands_per_s;
        for old in self.lessons.against_gathering.iter_mut().filter(is_needed) {
            (old.learnt_ms, old.confirmed_ms) = (cx.now_ms, cx.now_ms);
        }
        let has_lesson = self.lessons.against_spreading.is_some();
        // The more steps have failed, the longer a load must be different before it counts as another one.
        let patience_ms = 100 << (2 * self.failures_count.min(5));
        for lesson in [&mut self.lessons.against_spreading, &mut self.lessons.against_gathering] {
            lesson.iter_mut().filter(|old| !old.load.differs_from(&mean)).for_each(|old| old.confirmed_ms = cx.now_ms);
            lesson.take_if(|old| cx.now_ms > (old.confirmed_ms + patience_ms).min(old.learnt_ms + LESSON_MS));
        }
        // A load that has fallen or changed has another limit.
        self.lessons.is_near_limit &= mean.busiest >= CALM && has_lesson == self.lessons.against_spreading.is_some();
    }

    fn begin_trial(&mut self, cx: &Context<'_>) -> Option<Step> {
        let load = Load::mean(&self.periods);
        if cx.may_move_slots && cx.layout.slot_cores > 1 && load.needs_all_keys(2.0 * ALL_KEYS_SHARE_MAX) {
            return Some(Step { layout: Layout { slot_cores: 1, ..cx.layout }, reason: "many requests need all keys" });
        }
        let spread = self.spread(cx, &load);
        let (step, is_spread) = (spread.or_else(|| self.gather(cx, &load))?, spread.is_some());
        if is_spread {
            let is_soon = self.gathered_ms.take().map(|gathered_ms| cx.now_ms < gathered_ms + SOON_MS);
            self.gather_doublings = match is_soon {
                Some(true) => GATHER_DOUBLINGS_MAX.min(self.gather_doublings + 1),
                Some(false) => self.gather_doublings.saturating_sub(1),
                None => self.gather_doublings,
            };
        } else {
            self.gathered_ms = Some(cx.now_ms);
        }
        let lessons = std::mem::take(&mut self.lessons);
        let is_crowded = step.layout.active_cores > cx.layout.active_cores && self.is_crowded();
        // A load that has just begun is uneven, and against its mean a loss can look like a gain. So a crowded second core
        // must beat the best period. Later cores add too little for that.
        let best = self.periods.iter().copied().max_by(|a, b| a.commands_per_s.total_cmp(&b.commands_per_s));
        let load_before = best.filter(|_| is_crowded && cx.layout.active_cores == 1).unwrap_or(load);
        self.trial = Some(Trial { before: cx.layout, load_before, is_spread, is_crowded, lessons });
        Some(step)
    }

    fn spread(&self, cx: &Context<'_>, load: &Load) -> Option<Step> {
        if load.busiest < SATURATED || load.commands_per_s == 0.0 || self.lessons.against_spreading.is_some() {
            return None;
        }
        let Layout { active_cores, slot_cores } = cx.layout;
        let may_spread_slots =
            cx.may_move_slots && cx.now_ms >= self.slots_resume_ms && !load.needs_all_keys(ALL_KEYS_SHARE_MAX);
        let cores_max =
            if active_cores < cx.cores_max { cx.cores_max.min((cx.cores_with_room)()) } else { cx.cores_max };
        let is_at_limit = active_cores >= cores_max;
        if may_spread_slots && slot_cores < active_cores && (is_at_limit || load.most_in_commands >= FULL_OF_COMMANDS) {
            let layout = Layout { active_cores, slot_cores: active_cores };
            return Some(Step { layout, reason: "requests queue up for the slots" });
        }
        let must_take_time = self.idle_cpus.is_some_and(|idle| idle < IDLE_CPUS_MIN);
        let may_take_time = self.saturated_ms.is_some_and(|since_ms| cx.now_ms >= since_ms + LONG_SATURATION_MS);
        let is_paused = self.is_crowded() && self.pause.is_some_and(|pause| cx.now_ms < pause.end_ms);
        if is_at_limit || is_paused || must_take_time && !may_take_time {
            return None;
        }
        let may_leap = !self.lessons.is_near_limit && load.clients_count >= 4.0 * active_cores as f64;
        let added_max = if may_leap { 3 * active_cores } else { active_cores };
        let added = self.idle_cpus.map_or(added_max, |idle| (idle.ceil() as usize).clamp(1, added_max));
        let active_cores = cores_max.min(active_cores + added);
        let needs_slots = active_cores > 2 || load.in_commands >= COMMANDS_DOMINATE * load.busy;
        let slot_cores = if may_spread_slots && needs_slots { active_cores } else { slot_cores };
        let is_of_use = slot_cores > cx.layout.slot_cores || load.clients_count > 0.0;
        is_of_use.then_some(Step { layout: Layout { active_cores, slot_cores }, reason: "requests queue up" })
    }

    fn gather(&self, cx: &Context<'_>, load: &Load) -> Option<Step> {
        let is_due = cx.now_ms >= self.calm_ms? + (GATHER_AFTER_MS << self.gather_doublings);
        let half = cx.layout.active_cores.div_ceil(2);
        let is_wasteful = self.cost_alone_s.is_some_and(|alone_s| load.cost_s() >= WASTEFUL * alone_s);
        let (active_cores, reason) = match (load.busy / TARGET).ceil() as usize {
            _ if load.busiest >= CALM => (half, "fewer cores may do as much"),
            _ if load.busy <= FITS_ONE_CORE => (1, "the load has fallen"),
            needed if is_wasteful && needed > half => (half, "fewer cores may do as much"),
            needed => (needed, "the load has fallen"),
        };
        let active_cores = if cx.may_move_slots { active_cores } else { active_cores.max(cx.layout.slot_cores) };
        let layout = Layout { active_cores, slot_cores: active_cores.min(cx.layout.slot_cores) };
        (is_due && active_cores < cx.layout.active_cores && self.lessons.against_gathering.is_none())
            .then_some(Step { layout, reason })
    }

    /// Ends the trial if its result is clear. Returns the step back, if the trial has failed.
    fn judge(&mut self, cx: &Context<'_>, trial: Trial) -> Option<Step> {
        let Trial { before, load_before, is_spread, is_crowded, lessons } = trial;
        let (load, periods_count) = (Load::mean(&self.periods), self.periods.len());
        let gain = load.commands_per_s / load_before.commands_per_s.max(1.0);
        let is_saturated = load.busiest >= SATURATED;
        let factor = cx.layout.active_cores as f64 / before.active_cores as f64;
        // Under a quota, more threads get no more CPU time, and long waits make the throughput of a few periods random.
        let is_at_quota =
            factor > 1.0 && load_before.cpu < STARVED * load_before.busy && load.cpu < factor.cbrt() * load_before.cpu;
        let pays = match () {
            () if is_spread && gain < COLLAPSE => {
                // Nothing can be learnt. The new load keeps the cores if it fills them.
                self.trial = None;
                return (load.busiest < CALM).then_some(Step { layout: before, reason: "the load has fallen" });
            }
            () if is_crowded && gain < 1.0 => false,
            () if periods_count < WINDOW_PERIODS => return None,
            () if !is_spread => !is_saturated || gain >= LOSS,
            () if is_at_quota => false,
            () if periods_count >= LONG_TRIAL_PERIODS && load.cpu >= MUCH_MORE_CPU * load_before.cpu => {
                gain >= COSTLY_GAIN
            }
            () if periods_count >= LONG_TRIAL_PERIODS => gain >= SMALL_GAIN,
            () if (LOSS..CLEAR_GAIN).contains(&gain) => return None,
            () => gain >= CLEAR_GAIN,
        };
        let is_leap = factor > 2.0;
        if is_leap && !pays {
            let active_cores = 2 * before.active_cores;
            let layout = Layout { active_cores, slot_cores: cx.layout.slot_cores.min(active_cores) };
            return Some(Step { layout, reason: "more cores gained nothing" });
        }
        self.trial = None;
        let lesson =
            Lesson { load: if pays { load } else { load_before }, learnt_ms: cx.now_ms, confirmed_ms: cx.now_ms };
        if !pays {
            self.lessons = lessons;
        }
        match pays == is_spread {
            true => self.lessons.against_gathering = (!is_leap || gain >= BEYOND_DOUBLING).then_some(lesson),
            // A trial that was cut short may have met only cold caches. Its pause is enough, and a free CPU ends that.
            false if periods_count < WINDOW_PERIODS => {}
            false => self.lessons.against_spreading = (is_spread || is_saturated).then_some(lesson),
        }
        if is_spread {
            self.lessons.is_near_limit = !pays || gain < factor.powf(LEAP_EXPONENT);
        }
        if is_crowded || is_spread && pays {
            self.pause = (!pays).then(|| Pause::after(self.pause, cx.now_ms));
        }
        self.failures_count += u32::from(!pays);
        let reason = if is_spread { "more cores gained nothing" } else { "fewer cores were too slow" };
        (!pays).then_some(Step { layout: before, reason })
    }
}
