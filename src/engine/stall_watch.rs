//! Finds stalls and their causes, for the log `stall` of COMMANDLOG.
//!
//! A *hold* lasts from the moment at which a core should have been running to the end of its turn. A long hold is a stall, and so is a
//! long wait of a client for a guard. During a hold, one call in each millisecond is sampled. So short turns cost two comparisons.

use super::call::Call;
use super::keys;
use super::redact::{shortened, shown_count};
use super::spec::{Flags, Trait};
use super::table::CommandId;
use crate::base::client_ref::ClientRef;
use crate::base::guards::Guard;
use crate::config::Config;

/// Nothing shorter is a stall, whatever `slowlog-log-slower-than` says.
const STALL_NS_MIN: u64 = 10_000_000;
const SAMPLE_NS: u64 = 1_000_000;
/// The CPU time of the thread is read at most so often, because that is a system call. It is less than half of any stall.
const CPU_READING_NS: u64 = 4_000_000;
/// A core has lacked a CPU if it has had one for less than one in so many parts of a stall.
const STARVED_PARTS: u64 = 8;
/// The clients that are told apart in one hold.
const SHARES_MAX: usize = 16;
/// A time that never comes, and that can be added to another one.
pub const NEVER_NS: u64 = u64::MAX / 4;

/// Why a core or a client was held.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    Command,
    Transaction,
    /// Many commands of one client.
    Pipeline,
    ManyClients,
    /// With the name of the job.
    Background(&'static str),
    Guard(Guard),
    /// The core has waited at the barrier, or has lent its keys.
    OtherCore,
    NoCpu,
    /// Work outside of commands and jobs, such as parsing and sending.
    Other,
}

impl Cause {
    pub fn name(self) -> &'static str {
        match self {
            Cause::Command => "command",
            Cause::Transaction => "transaction",
            Cause::Pipeline => "pipeline",
            Cause::ManyClients => "many-clients",
            Cause::Background(_) => "background",
            Cause::Guard(_) => "guard",
            Cause::OtherCore => "other-core",
            Cause::NoCpu => "no-cpu",
            Cause::Other => "other",
        }
    }
}

/// One stall.
#[derive(Debug)]
pub struct Stall {
    pub cause: Cause,
    pub duration_ns: u64,
    /// The client that has caused it, or that a guard has held longest.
    pub client: Option<ClientRef>,
    /// The longest call of that client which was sampled.
    pub call: Option<SampledCall>,
}

/// What is kept of a call. It has no value and no secret.
#[derive(Clone, Debug)]
pub struct SampledCall {
    pub command: CommandId,
    /// As much of its first key as the slow log would show.
    pub key: Option<Vec<u8>>,
    duration_ns: u64,
}

impl SampledCall {
    fn new(call: &Call<'_>, duration_ns: u64, config: &Config) -> SampledCall {
        let spec = call.command.spec();
        let key_at = keys::indexes(spec, &call.args).ok().and_then(|mut indexes| indexes.next());
        let is_shown = |at: &usize| *at < shown_count(config, &call.args) && !spec.flags.has(Flags::SKIP_SLOWLOG);
        let key = key_at.filter(is_shown).and_then(|at| call.args.get(at));
        SampledCall { command: call.command, key: key.map(|key| shortened(config, key)), duration_ns }
    }
}

/// What one client has taken of a hold.
struct Share {
    client: ClientRef,
    total_ns: u64,
    /// Its longest transaction.
    transaction_ns: u64,
    longest: SampledCall,
}

/// What is known of the present hold.
#[derive(Default)]
struct Evidence {
    shares: Vec<Share>,
    /// The time of all calls, also of clients without a share.
    calls_ns: u64,
    /// The longest slice of a background job.
    job: Option<(u64, &'static str)>,
    has_awaited_cores: bool,
}

impl Evidence {
    /// Names the cause of a hold in which the thread has used `cpu_ns` at most.
    fn judge(&self, held_ns: u64, cpu_ns: u64) -> Stall {
        let is_most = |duration_ns: u64| duration_ns >= held_ns / 2;
        let share = self.shares.iter().find(|share| is_most(share.total_ns));
        // No other command sleeps.
        let may_sleep = share.is_some_and(|share| share.longest.command.spec().has(Trait::Debugs));
        let is_starved = cpu_ns < (held_ns / 2).min(STALL_NS_MIN).max(held_ns / STARVED_PARTS) && !may_sleep;
        let (cause, share) = match (self.job.filter(|(job_ns, _)| is_most(*job_ns)), share) {
            (None, None) if self.has_awaited_cores => (Cause::OtherCore, None),
            _ if is_starved => (Cause::NoCpu, None),
            (Some((_, name)), _) => (Cause::Background(name), None),
            (None, Some(own)) if is_most(own.transaction_ns) => (Cause::Transaction, share),
            (None, Some(own)) if is_most(own.longest.duration_ns) => (Cause::Command, share),
            (None, Some(_)) => (Cause::Pipeline, share),
            (None, None) if is_most(self.calls_ns) => (Cause::ManyClients, None),
            (None, None) => (Cause::Other, None),
        };
        let (client, call) = share.map(|share| (share.client, share.longest.clone())).unzip();
        Stall { cause, duration_ns: held_ns, client, call }
    }
}

/// One core's state. Times are those of its `NanoClock`.
pub struct StallWatch {
    /// [`NEVER_NS`] for both while the slow log is off.
    threshold_ns: u64,
    sample_ns: u64,
    /// When the present hold has begun. Between turns, when the next one begins at the latest.
    begun_ns: u64,
    next_sample_ns: u64,
    /// The end of a turn has work from then on: 0 if there is evidence.
    next_review_ns: u64,
    /// The last reading of the thread's CPU time, and its time.
    cpu_reading: (u64, u64),
    evidence: Evidence,
    /// The stalls of this turn that are no hold.
    waits: Vec<Stall>,
}

impl Default for StallWatch {
    fn default() -> StallWatch {
        StallWatch {
            threshold_ns: NEVER_NS,
            sample_ns: NEVER_NS,
            begun_ns: NEVER_NS,
            next_sample_ns: NEVER_NS,
            next_review_ns: 0,
            cpu_reading: (0, 0),
            evidence: Evidence::default(),
            waits: Vec::new(),
        }
    }
}

impl StallWatch {
    /// Follows `slowlog-log-slower-than`.
    pub fn configure(&mut self, config: &Config) {
        (self.threshold_ns, self.sample_ns) = match u64::try_from(config.slowlog_log_slower_than) {
            Ok(slow_us) => (slow_us.saturating_mul(1000).clamp(STALL_NS_MIN, NEVER_NS), SAMPLE_NS),
            Err(_) => (NEVER_NS, NEVER_NS),
        };
        self.next_review_ns = 0;
    }

    /// A turn begins, or goes on after the core has waited for others.
    #[inline]
    pub fn begin_pass(&mut self, now_ns: u64) {
        self.begun_ns = self.begun_ns.min(now_ns);
        self.next_sample_ns = now_ns + self.sample_ns;
    }

    /// Says when the next turn should begin at the latest. If it begins later, its hold includes the delay.
    #[inline]
    pub fn expect_turn(&mut self, due_ns: u64) {
        self.begun_ns = due_ns;
    }

    /// Notes a call that has run on this core until `ended_ns`.
    #[inline(always)]
    pub fn note_call(&mut self, call: &Call<'_>, begun_ns: u64, ended_ns: u64, config: &Config) {
        if ended_ns >= self.next_sample_ns {
            self.sample(call, ended_ns.saturating_sub(begun_ns), ended_ns, config);
        }
    }

    /// Charges the client of a call for the time since the last sample, as far as calls can have taken that.
    #[cold]
    #[inline(never)]
    fn sample(&mut self, call: &Call<'_>, duration_ns: u64, ended_ns: u64, config: &Config) {
        // The script itself is sampled when it ends.
        if call.caller.origin.is_script() {
            return;
        }
        let weight_ns = (ended_ns - self.next_sample_ns).min(duration_ns) + SAMPLE_NS;
        self.next_sample_ns = ended_ns + self.sample_ns;
        let Evidence { shares, calls_ns, .. } = self.evidence();
        *calls_ns += weight_ns;
        let (client, sampled) = (call.caller.client, || SampledCall::new(call, duration_ns, config));
        if let Some(share) = shares.iter_mut().find(|share| share.client.id == client.id) {
            share.total_ns += weight_ns;
            if duration_ns > share.longest.duration_ns {
                share.longest = sampled();
            }
            return;
        }
        if shares.len() == SHARES_MAX {
            let least = (0..shares.len()).min_by_key(|at| shares[*at].total_ns);
            shares.swap_remove(least.unwrap_or_default());
        }
        shares.push(Share { client, total_ns: weight_ns, transaction_ns: 0, longest: sampled() });
    }

    /// Notes that the last calls of a client were a transaction of this length.
    #[inline]
    pub fn note_transaction(&mut self, client: ClientRef, duration_ns: u64) {
        if let Some(share) = self.evidence.shares.iter_mut().find(|share| share.client.id == client.id) {
            share.transaction_ns = share.transaction_ns.max(duration_ns);
        }
    }

    /// Notes work beside the requests. A stall shows its `name`.
    #[inline]
    pub fn note_job(&mut self, name: &'static str, duration_ns: u64) {
        if duration_ns >= STALL_NS_MIN / 2 {
            let job = &mut self.evidence().job;
            *job = (*job).max(Some((duration_ns, name)));
        }
    }

    /// Notes that the core waits for other cores in the middle of a hold.
    pub fn note_wait_for_cores(&mut self) {
        self.evidence().has_awaited_cores = true;
    }

    /// Notes that a guard has held a client for so many microseconds. Of a turn, the longest wait for each guard is kept.
    #[inline]
    pub fn note_guard(&mut self, guard: Guard, client: ClientRef, waited_us: u64) {
        if waited_us.saturating_mul(1000) >= self.threshold_ns {
            self.add_wait(Stall {
                cause: Cause::Guard(guard),
                duration_ns: waited_us * 1000,
                client: Some(client),
                call: None,
            });
        }
    }

    /// Notes a script that has ended after many turns.
    pub fn note_busy_script(&mut self, call: &Call<'_>, duration_ns: u64, config: &Config) {
        if duration_ns >= self.threshold_ns {
            let (client, call) = (Some(call.caller.client), Some(SampledCall::new(call, duration_ns, config)));
            self.add_wait(Stall { cause: Cause::Command, duration_ns, client, call });
        }
    }

    #[cold]
    fn add_wait(&mut self, stall: Stall) {
        self.next_review_ns = 0;
        match self.waits.iter_mut().find(|known| known.cause == stall.cause) {
            Some(known) if known.duration_ns >= stall.duration_ns => {}
            Some(known) => *known = stall,
            None => self.waits.push(stall),
        }
    }

    fn evidence(&mut self) -> &mut Evidence {
        self.next_review_ns = 0;
        &mut self.evidence
    }

    /// Whether a turn that ends now needs [`StallWatch::review`]. After any stall it does, because the reading of the CPU time is due.
    #[inline]
    pub fn needs_review(&self, now_ns: u64) -> bool {
        now_ns >= self.next_review_ns
    }

    /// Ends a hold, and returns the stalls of its turn. `cpu_ns` reads the CPU time of the thread. Unless `is_serving`, a long hold is
    /// no stall, because the node refuses requests anyway.
    pub fn review(&mut self, now_ns: u64, is_serving: bool, cpu_ns: impl FnOnce() -> u64) -> Vec<Stall> {
        let mut stalls = std::mem::take(&mut self.waits);
        let held_ns = now_ns.saturating_sub(self.begun_ns);
        let (cpu_before_ns, read_ns) = self.cpu_reading;
        if now_ns.abs_diff(read_ns) >= CPU_READING_NS {
            self.cpu_reading = (cpu_ns(), now_ns);
        }
        if held_ns >= self.threshold_ns && is_serving {
            stalls.push(self.evidence.judge(held_ns, self.cpu_reading.0.saturating_sub(cpu_before_ns)));
        }
        self.evidence = Evidence::default();
        self.next_review_ns =
            if self.threshold_ns == NEVER_NS { NEVER_NS } else { self.cpu_reading.1 + CPU_READING_NS };
        stalls
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;

    /// The causes and the milliseconds of the stalls of a turn that was due at 100 ms, and runs from `begun_ms` to `ended_ms`.
    fn stalls(begun_ms: u64, ended_ms: u64, cpu_ms: u64, during: impl Fn(&mut StallWatch)) -> Vec<(Cause, u64)> {
        let mut watch = StallWatch::default();
        watch.configure(&Config::default());
        watch.review(50 * MS, true, || 0);
        watch.expect_turn(100 * MS);
        watch.begin_pass(begun_ms * MS);
        during(&mut watch);
        assert!(watch.needs_review(ended_ms * MS));
        let stalls = watch.review(ended_ms * MS, true, || cpu_ms * MS);
        stalls.iter().map(|stall| (stall.cause, stall.duration_ns / MS)).collect()
    }

    #[test]
    fn sleep_is_no_stall_but_a_late_turn_is() {
        assert_eq!(stalls(90, 99, 9, |_| {}), []);
        assert_eq!(stalls(105, 109, 4, |_| {}), []);
        assert_eq!(stalls(140, 141, 1, |_| {}), [(Cause::NoCpu, 41)]);
        assert_eq!(stalls(90, 130, 40, |_| {}), [(Cause::Other, 40)]);
    }

    #[test]
    fn a_job_is_the_cause_only_if_it_has_had_a_cpu_and_most_of_the_time() {
        let job = |watch: &mut StallWatch| watch.note_job("expiry", 30 * MS);
        assert_eq!(stalls(100, 140, 15, job), [(Cause::Background("expiry"), 40)]);
        assert_eq!(stalls(100, 140, 2, job), [(Cause::NoCpu, 40)]);
        assert_eq!(stalls(100, 200, 100, job), [(Cause::Other, 100)]);
        assert_eq!(stalls(100, 200, 1, StallWatch::note_wait_for_cores), [(Cause::OtherCore, 100)]);
    }

    #[test]
    fn a_turn_has_one_stall_for_each_guard_with_its_longest_wait() {
        let waits = |watch: &mut StallWatch| {
            for (guard, waited_us) in
                [(Guard::Disk, 20_000), (Guard::Disk, 30_000), (Guard::Disk, 25_000), (Guard::Merge, 9999)]
            {
                watch.note_guard(guard, ClientRef::default(), waited_us);
            }
        };
        assert_eq!(stalls(100, 101, 1, waits), [(Cause::Guard(Guard::Disk), 30)]);
    }
}
