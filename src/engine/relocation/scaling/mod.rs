//! `active-cores auto`: how many cores the load needs. A pure decision, made about ten times a second.
//!
//! A hop is cheap only between busy cores. So the node uses few cores, and takes more when one of them is saturated. Each
//! step is a *trial*: the node compares its throughput before and after, and takes back a step that has gained nothing.
//! It remembers the load at which that happened, and does not try again while the load stays like that.

#[cfg(test)]
mod tests;

use std::collections::VecDeque;

use super::Layout;
use super::clients::ClientLoad;

/// Periods whose mean counts as one measurement.
const WINDOW_PERIODS: usize = 3;
/// A trial whose gain is in doubt goes on for so many periods.
const LONG_TRIAL_PERIODS: usize = 10;

/// Shares of a core's time. Requests queue up at a saturated core. The load of calm cores may fit on fewer, which are then
/// about as busy as `TARGET`. An idle node forgets its trials.
const SATURATED: f64 = 0.85;
const CALM: f64 = 0.75;
const TARGET: f64 = 0.6;
const IDLE: f64 = 0.2;
/// One core has no hops, so it can do what keeps several busy for this much time in all.
const FITS_ONE_CORE: f64 = 1.3;
/// If commands take this part of the cores' time, slots spread as far as clients do.
const COMMANDS_DOMINATE: f64 = 0.35;
/// A core that spends this share of its time in commands gains little by giving clients away.
const FULL_OF_COMMANDS: f64 = 0.6;

/// Throughput after a step, to that before. More cores stay with a clear gain, or with a small one in a long trial.
const CLEAR_GAIN: f64 = 1.15;
const SMALL_GAIN: f64 = 1.05;
/// Below this, a step has done harm.
const LOSS: f64 = 0.93;
/// Below this, the load itself has changed during the trial.
const COLLAPSE: f64 = 0.33;

/// With fewer idle CPUs than this, another core would only take time from somebody else. That is tried only after a
/// long saturation, because the node may be entitled to that time.
const IDLE_CPUS_MIN: f64 = 0.3;
const CROWDED_AFTER_MS: u64 = 5000;
/// Slots do not spread while this part of the commands needs all keys, and gather at twice as much. Fewer such requests
/// a second than the minimum never matter.
const ALL_KEYS_SHARE_MAX: f64 = 0.005;
const ALL_KEYS_PER_S_MIN: f64 = 500.0;
/// Cores gather when they have been calm for so long. The time doubles whenever they must spread again soon.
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
    /// The share of the period in which its thread has used a CPU, 0 to 1.
    pub busy: f64,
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
            most_in_commands: mean(|load| load.most_in_commands),
            in_commands: mean(|load| load.in_commands),
            commands_per_s: mean(|load| load.commands_per_s),
            all_keys_requests_per_s: mean(|load| load.all_keys_requests_per_s),
            commands_per_turn: mean(|load| load.commands_per_turn),
            clients_count: mean(|load| load.clients_count),
        }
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
}

/// A trial has shown that a step in one direction does not pay at this load.
#[derive(Clone, Copy)]
struct Lesson {
    load: Load,
    /// When it was learnt, and when the load last was like that, in monotonic milliseconds.
    learnt_ms: u64,
    confirmed_ms: u64,
}

/// What the decision remembers from one period to the next.
#[derive(Default)]
pub struct Scaler {
    /// The last periods on the present layout.
    periods: VecDeque<Load>,
    /// The layout of the last step, until the period in which it was carried out is over.
    ordered: Option<Layout>,
    trial: Option<Trial>,
    against_spreading: Option<Lesson>,
    against_gathering: Option<Lesson>,
    /// Steps that were taken back since the node was last idle.
    failures_count: u32,
    /// A step could not be carried out, so slots do not spread until this time, in monotonic milliseconds.
    slots_resume_ms: u64,
    /// Monotonic milliseconds: since when the node is saturated or calm, when it last gathered, when it may act again.
    saturated_ms: Option<u64>,
    calm_ms: Option<u64>,
    gathered_ms: Option<u64>,
    resume_ms: u64,
    gather_doublings: u32,
    /// The mean of the idle CPUs during this saturation.
    idle_cpus: Option<f64>,
}

impl Scaler {
    /// Whether the next period must tell the idle CPUs.
    pub fn needs_idle_cpus(&self) -> bool {
        self.saturated_ms.is_some() && self.against_spreading.is_none()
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
            (self.saturated_ms, self.calm_ms) = (None, None);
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
        self.calm_ms = since(self.calm_ms, mean.busiest < CALM);
        self.idle_cpus = cx.idle_cpus.map(|idle| self.idle_cpus.map_or(idle, |before| before.midpoint(idle)));
        if mean.busy < IDLE {
            (self.against_spreading, self.against_gathering, self.failures_count) = (None, None, 0);
        }
        // The more steps have failed, the longer a load must be different before it counts as another one.
        let patience_ms = 100 << (2 * self.failures_count.min(5));
        for lesson in [&mut self.against_spreading, &mut self.against_gathering] {
            lesson.iter_mut().filter(|old| !old.load.differs_from(&mean)).for_each(|old| old.confirmed_ms = cx.now_ms);
            lesson.take_if(|old| cx.now_ms > (old.confirmed_ms + patience_ms).min(old.learnt_ms + LESSON_MS));
        }
    }

    fn begin_trial(&mut self, cx: &Context<'_>) -> Option<Step> {
        let load = Load::mean(&self.periods);
        if cx.may_move_slots && cx.layout.slot_cores > 1 && load.needs_all_keys(2.0 * ALL_KEYS_SHARE_MAX) {
            return Some(Step { layout: Layout { slot_cores: 1, ..cx.layout }, reason: "many requests need all keys" });
        }
        let step = self.spread(cx, &load).or_else(|| self.gather(cx, &load))?;
        let is_spread = load.busiest >= SATURATED;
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
        (self.against_spreading, self.against_gathering) = (None, None);
        self.trial = Some(Trial { before: cx.layout, load_before: load, is_spread });
        Some(step)
    }

    fn spread(&self, cx: &Context<'_>, load: &Load) -> Option<Step> {
        if load.busiest < SATURATED || load.commands_per_s == 0.0 || self.against_spreading.is_some() {
            return None;
        }
        let Layout { active_cores, slot_cores } = cx.layout;
        let may_spread_slots =
            cx.may_move_slots && cx.now_ms >= self.slots_resume_ms && !load.needs_all_keys(ALL_KEYS_SHARE_MAX);
        let is_at_limit = active_cores >= cx.cores_max;
        if may_spread_slots && slot_cores < active_cores && (is_at_limit || load.most_in_commands >= FULL_OF_COMMANDS) {
            let layout = Layout { active_cores, slot_cores: active_cores.min(2 * slot_cores) };
            return Some(Step { layout, reason: "requests queue up for the slots" });
        }
        let is_crowded = self.idle_cpus.is_some_and(|idle| idle < IDLE_CPUS_MIN);
        let may_crowd = self.saturated_ms.is_some_and(|since_ms| cx.now_ms >= since_ms + CROWDED_AFTER_MS);
        if is_at_limit || is_crowded && !may_crowd {
            return None;
        }
        let added = self.idle_cpus.map_or(active_cores, |idle| (idle.ceil() as usize).clamp(1, active_cores));
        let active_cores = cx.cores_max.min(active_cores + added);
        let commands_share = load.in_commands / load.busy;
        let wanted = (active_cores as f64 * commands_share / COMMANDS_DOMINATE) as usize;
        let slot_cores = if may_spread_slots { wanted.clamp(slot_cores, active_cores) } else { slot_cores };
        let is_of_use = slot_cores > cx.layout.slot_cores || load.clients_count > 0.0;
        is_of_use.then_some(Step { layout: Layout { active_cores, slot_cores }, reason: "requests queue up" })
    }

    fn gather(&self, cx: &Context<'_>, load: &Load) -> Option<Step> {
        let is_due = cx.now_ms >= self.calm_ms? + (GATHER_AFTER_MS << self.gather_doublings);
        let active_cores = if load.busy <= FITS_ONE_CORE { 1 } else { (load.busy / TARGET).ceil() as usize };
        let active_cores = if cx.may_move_slots { active_cores } else { active_cores.max(cx.layout.slot_cores) };
        let layout = Layout { active_cores, slot_cores: active_cores.min(cx.layout.slot_cores) };
        (is_due && active_cores < cx.layout.active_cores && self.against_gathering.is_none())
            .then_some(Step { layout, reason: "the load has fallen" })
    }

    /// Ends the trial if its result is clear. Returns the step back, if the trial has failed.
    fn judge(&mut self, cx: &Context<'_>, Trial { before, load_before, is_spread }: Trial) -> Option<Step> {
        let (load, periods_count) = (Load::mean(&self.periods), self.periods.len());
        let gain = load.commands_per_s / load_before.commands_per_s.max(1.0);
        let is_saturated = load.busiest >= SATURATED;
        let pays = match () {
            () if is_spread && gain < COLLAPSE => {
                // Nothing can be learnt. The new load keeps the cores if it fills them.
                self.trial = None;
                return (load.busiest < CALM).then_some(Step { layout: before, reason: "the load has fallen" });
            }
            () if periods_count < WINDOW_PERIODS => return None,
            () if !is_spread => !is_saturated || gain >= LOSS,
            () if periods_count >= LONG_TRIAL_PERIODS => gain >= SMALL_GAIN,
            () if (LOSS..CLEAR_GAIN).contains(&gain) => return None,
            () => gain >= CLEAR_GAIN,
        };
        self.trial = None;
        let lesson =
            Lesson { load: if pays { load } else { load_before }, learnt_ms: cx.now_ms, confirmed_ms: cx.now_ms };
        match pays == is_spread {
            true => self.against_gathering = Some(lesson),
            false => self.against_spreading = (is_spread || is_saturated).then_some(lesson),
        }
        self.failures_count += u32::from(!pays);
        let reason = if is_spread { "more cores gained nothing" } else { "fewer cores were too slow" };
        (!pays).then_some(Step { layout: before, reason })
    }
}
