//! Divides a core's time between requests and background jobs. It decides only: `runtime::server::background` has the jobs.
//!
//! Jobs run in slices, and a request that arrives meanwhile waits. Each pass of the turn loop has one slice for all *paced*
//! jobs together, and one for all urgent jobs. Both grow with the turn, or a job's share would shrink as the load rises.
//!
//! A paced job earns credit as time passes, and the core sleeps while no job has any. That matters if CPUs are scarce: the kernel
//! runs a thread that wakes at once, but lets one that never sleeps wait for whole time slices of others. So each request buys a
//! *calm* time, in which the shares apply. A thousand requests a second hardly slow a job, and from 5,000 it is always calm.

#[cfg(test)]
mod tests;

use crate::base::clock::NanoClock;

/// The length of a slice after a short turn, and after a long one.
const SLICE_NS: u64 = 100_000;
const SLICE_MAX_NS: u64 = 5_000_000;
/// The time between turns, which is the kernel's or that of other threads, lengthens a slice up to this.
const KERNEL_SLICE_MAX_NS: u64 = 400_000;
/// The slice of a request that takes many turns, such as a query, in a short turn.
const REQUEST_SLICE_NS: u64 = 250_000;
const CRITICAL_SLICE_NS: u64 = 25_000_000;
/// A job of low urgency goes before requests once in this time.
const LOW_PERIOD_NS: u64 = 100_000_000;
/// A slow slice puts its job off for at most this long, unless the settings give its share. The thread may have lost its CPU.
const PAUSE_MAX_NS: u64 = 50_000_000;

/// Shares of the time are in thousandths.
const WHOLE: u64 = 1000;
/// The share of all paced jobs together, unless the settings ask for more.
const BUDGET: u64 = 500;
/// The share of a normal job. It is half as much if several cores have slots, because each has less to do.
const NORMAL_SHARE: u64 = 250;

/// With so much credit a job is *behind*, and goes before requests. It can save one slice more than that.
const BEHIND_NS: i64 = 400_000;
/// What one slice costs at most. The clock may have jumped meanwhile.
const SPENT_MAX_NS: u64 = 100_000_000;
/// The calm time that one request buys, for each core that has slots: each sees only its part of the requests.
const CALM_PER_REQUEST_NS: u64 = 200_000;
/// The most that one request buys, and the most that can be left over.
const CALM_PER_REQUEST_MAX_NS: u64 = 2_000_000;
const CALM_MAX_NS: u64 = 50_000_000;

/// How much time a job needs. The first four are paced. The last two exceed the budget, because memory would run out otherwise.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Urgency {
    /// As `Normal`, but it hardly runs while requests wait.
    Low,
    /// The settings give its share: while requests wait, and while none does.
    Configured { busy_percent: u32, idle_percent: u32 },
    /// It has a share of the time while requests come, and otherwise all of it.
    Normal,
    /// As `Normal`, but other jobs do not reduce its share. Writes cost more memory and time while it lasts.
    High,
    /// Somebody waits for it. Such jobs together get as much time as the turns take, and the core does not sleep.
    Urgent,
    /// Requests add work faster than it is done. It gets as much time as the turns take, and its longest slice is doubled so often.
    Growing(u8),
    /// It must end before the next turn.
    Critical,
}

/// Finds the urgency of a job to whose work requests add.
#[derive(Default)]
pub struct Trend {
    /// The pending work after the last slice, and its minimum since there has been any.
    last: u64,
    least: u64,
    growths_count: u8,
}

impl Trend {
    /// Notes the work that a slice has left, in any unit.
    pub fn note(&mut self, pending: u64) {
        const GROWTHS_MAX: u8 = 10;
        self.least = if self.last == 0 { pending } else { self.least.min(pending) };
        if pending > std::mem::replace(&mut self.last, pending) {
            self.growths_count = GROWTHS_MAX.min(self.growths_count + 1);
        } else if pending == self.least {
            self.growths_count = self.growths_count.saturating_sub(1);
        }
    }

    /// The first growth is only the arrival of the work.
    #[inline]
    pub fn urgency(&self) -> Urgency {
        self.growths_count.checked_sub(2).map_or(Urgency::Normal, Urgency::Growing)
    }
}

/// The time that a piece of work may take now. Times are those of the core's [`NanoClock`].
#[derive(Clone, Copy, Debug)]
pub struct TimeSlice {
    begun_ns: u64,
    length_ns: u64,
}

impl TimeSlice {
    /// For a job whose first steps cannot wait for the next pass.
    pub fn first(now_ns: u64) -> TimeSlice {
        TimeSlice { begun_ns: now_ns, length_ns: SLICE_NS }
    }

    /// For requests that take many turns. They get half as much time as the other requests of this turn have taken.
    pub fn of_requests(now_ns: u64, turn_ns: u64) -> TimeSlice {
        TimeSlice { begun_ns: now_ns, length_ns: (turn_ns / 2).clamp(REQUEST_SLICE_NS, SLICE_MAX_NS) }
    }

    /// Applies a limit of the settings, down to the shortest slice.
    #[must_use]
    pub fn at_most_us(self, length_us: u32) -> TimeSlice {
        TimeSlice { length_ns: self.length_ns.min(SLICE_NS.max(u64::from(length_us) * 1000)), ..self }
    }

    pub fn end_ns(self) -> u64 {
        self.begun_ns.saturating_add(self.length_ns)
    }

    pub fn spent_ns(self, clock: &NanoClock) -> u64 {
        clock.now_ns().saturating_sub(self.begun_ns)
    }

    /// Whether there is time for another step. A job takes its first step without asking, so that it always gets on.
    pub fn lasts(self, clock: &NanoClock) -> bool {
        self.spent_ns(clock) < self.length_ns
    }

    /// Repeats `step` until it returns false, or the time is over. Returns its last result.
    pub fn repeat(self, clock: &NanoClock, mut step: impl FnMut() -> bool) -> bool {
        while step() {
            if !self.lasts(clock) {
                return true;
            }
        }
        false
    }
}

/// The facts at the end of a turn.
#[derive(Clone, Copy, Debug)]
pub struct TurnEnd {
    pub now_ns: u64,
    /// How long it has taken, without its jobs.
    pub turn_ns: u64,
    /// All requests that the core has ever run.
    pub requests_count: u64,
    /// How many cores have slots.
    pub cores_count: usize,
}

#[derive(Clone, Copy, Default)]
struct Account {
    /// `None` while the job has no work.
    urgency: Option<Urgency>,
    credit_ns: i64,
    credited_at_ns: u64,
    /// When its last slice has begun.
    ran_at_ns: u64,
    /// Its slice in this pass, or 0.
    granted_ns: u64,
    /// It has needed little of its last slice, so the next job may count on the rest.
    was_brief: bool,
}

impl Account {
    fn is_paced(&self) -> bool {
        matches!(self.urgency, Some(Urgency::Low | Urgency::Configured { .. } | Urgency::Normal | Urgency::High))
    }

    /// Whether the job may run. `is_asked` is true if requests wait.
    fn is_due(&self, is_asked: bool) -> bool {
        match self.urgency {
            Some(Urgency::Low) if is_asked => self.credited_at_ns.abs_diff(self.ran_at_ns) >= LOW_PERIOD_NS,
            _ if self.is_paced() => self.credit_ns >= if is_asked { BEHIND_NS } else { 1 },
            urgency => urgency.is_some(),
        }
    }
}

/// The accounts of one core's `N` jobs. A job is known by its index.
pub struct Scheduler<const N: usize> {
    accounts: [Account; N],
    last: TurnEnd,
    calm_ns: u64,
    /// What is left of the slice of all paced jobs.
    paced_ns: u64,
    /// Whether requests were waiting when this pass began.
    is_asked: bool,
    /// Whether it has followed the last one without a sleep.
    stays_awake: bool,
}

impl<const N: usize> Default for Scheduler<N> {
    fn default() -> Self {
        let last = TurnEnd { now_ns: 0, turn_ns: 0, requests_count: 0, cores_count: 1 };
        Scheduler {
            accounts: [Account::default(); N],
            last,
            calm_ns: 0,
            paced_ns: 0,
            is_asked: false,
            stays_awake: false,
        }
    }
}

impl<const N: usize> Scheduler<N> {
    /// Takes the urgency of each job that has work, and credits the time that has passed. Returns true if the next pass must
    /// follow at once.
    pub fn end_turn(&mut self, urgencies: [Option<Urgency>; N], turn: TurnEnd) -> bool {
        let last = std::mem::replace(&mut self.last, turn);
        let per_request_ns = CALM_PER_REQUEST_MAX_NS.min(CALM_PER_REQUEST_NS * turn.cores_count as u64);
        let bought_ns = turn.requests_count.saturating_sub(last.requests_count).saturating_mul(per_request_ns);
        let passed_ns = turn.now_ns.saturating_sub(last.now_ns);
        self.calm_ns = self.calm_ns.saturating_add(bought_ns).saturating_sub(passed_ns).min(CALM_MAX_NS);

        let shares = self.shares(urgencies);
        let total = shares.iter().sum::<u64>().min(WHOLE - 1);
        self.paced_ns = (turn.turn_ns.saturating_mul(total) / (WHOLE - total)).clamp(SLICE_NS, SLICE_MAX_NS);
        if self.stays_awake && self.is_asked {
            self.paced_ns = self.paced_ns.max(KERNEL_SLICE_MAX_NS.min(passed_ns.saturating_mul(total) / WHOLE));
        }
        let credit_max_ns = BEHIND_NS + self.paced_ns.cast_signed();
        for ((account, urgency), share) in self.accounts.iter_mut().zip(urgencies).zip(shares) {
            account.urgency = urgency;
            let credit_min_ns = match urgency {
                None => continue,
                Some(Urgency::Configured { .. }) => i64::MIN,
                Some(Urgency::Low | Urgency::Normal | Urgency::High) if self.calm_ns == 0 => credit_max_ns,
                Some(_) => -(PAUSE_MAX_NS * share / WHOLE).cast_signed(),
            };
            let earned_ns = turn.now_ns.saturating_sub(account.credited_at_ns).saturating_mul(share) / WHOLE;
            account.credit_ns =
                account.credit_ns.saturating_add_unsigned(earned_ns).clamp(credit_min_ns, credit_max_ns);
            account.credited_at_ns = turn.now_ns;
        }
        self.stays_awake = self.accounts.iter().any(|account| account.is_due(false));
        self.stays_awake
    }

    /// The share of each paced job. Normal ones divide what the others leave, and at least the share of one, or half of
    /// that beside a job of high urgency.
    fn shares(&self, urgencies: [Option<Urgency>; N]) -> [u64; N] {
        let full_share = if self.last.cores_count > 1 { NORMAL_SHARE / 2 } else { NORMAL_SHARE };
        let fixed = urgencies.map(|urgency| match urgency {
            Some(Urgency::Configured { busy_percent, idle_percent }) => {
                u64::from(if self.is_asked { busy_percent } else { idle_percent }) * WHOLE / 100
            }
            Some(Urgency::High) => full_share,
            _ => 0,
        });
        let is_normal = |job: &usize| matches!(urgencies[*job], Some(Urgency::Low | Urgency::Normal));
        let least = if urgencies.contains(&Some(Urgency::High)) { full_share / 2 } else { full_share };
        let left = BUDGET.saturating_sub(fixed.iter().sum()).max(least);
        let share = full_share.min(left / (0..N).filter(is_normal).count().max(1) as u64);
        std::array::from_fn(|job| if is_normal(&job) { share } else { fixed[job] })
    }

    /// Grants the slices of a pass. `is_asked` is true if requests wait.
    pub fn begin_pass(&mut self, is_asked: bool) {
        self.is_asked = is_asked;
        let turn_ns = self.last.turn_ns.max(SLICE_NS);
        let urgent_count = self.accounts.iter().filter(|account| account.urgency == Some(Urgency::Urgent)).count();
        for account in &mut self.accounts {
            account.granted_ns = match account.urgency {
                Some(Urgency::Urgent) => turn_ns.min(SLICE_MAX_NS) / urgent_count as u64,
                Some(Urgency::Growing(doublings)) => turn_ns.min(SLICE_MAX_NS << doublings),
                Some(Urgency::Critical) => CRITICAL_SLICE_NS,
                _ => 0,
            };
        }
        // The job that has waited longest comes first, so none starves.
        let mut left_ns = self.paced_ns;
        let waits = |account: &&mut Account| account.granted_ns == 0 && account.is_due(is_asked);
        while left_ns >= SLICE_NS
            && let Some(account) = self.accounts.iter_mut().filter(waits).min_by_key(|account| account.ran_at_ns)
        {
            account.granted_ns = u64::try_from(account.credit_ns).unwrap_or(0).clamp(SLICE_NS, left_ns);
            left_ns -= if std::mem::take(&mut account.was_brief) { 0 } else { account.granted_ns };
        }
    }

    /// Begins the slice of a job, if it has one in this pass. [`Scheduler::charge`] must follow.
    pub fn take_slice(&mut self, job: usize, now_ns: impl FnOnce() -> u64) -> Option<TimeSlice> {
        let account = &mut self.accounts[job];
        let left_ns = if account.is_paced() { self.paced_ns } else { u64::MAX };
        let length_ns = std::mem::take(&mut account.granted_ns).min(left_ns);
        account.ran_at_ns = (length_ns > 0).then(now_ns)?;
        Some(TimeSlice { begun_ns: account.ran_at_ns, length_ns })
    }

    /// Ends a slice. Returns true if the time was spare: no request has waited, and the job is in no hurry.
    pub fn charge(&mut self, job: usize, spent_ns: u64) -> bool {
        let account = &mut self.accounts[job];
        if account.is_paced() {
            account.credit_ns -= spent_ns.min(SPENT_MAX_NS).cast_signed();
            account.was_brief = spent_ns < SLICE_NS / 2;
            self.paced_ns = self.paced_ns.saturating_sub(spent_ns);
        }
        account.is_paced() && !self.is_asked
    }
}
