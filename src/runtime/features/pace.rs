//! How much of a core's time background work takes: the walks of snapshots and migrations, MIGRATE and RESTORE.
//!
//! A core that never sleeps loses what the kernel gives to those that do: the CPU at once, when something comes for it.
//! With fewer CPUs than threads that want them a request then waits for whole time slices of others, here and at whoever sent
//! it. So each request buys a calm time, in which the walk takes only a share and sleeps in between. Otherwise it takes all
//! the time. A thousand requests a second hardly slow the walk, and from 5,000 for all cores together it is always calm.
//!
//! The share is kept in credit: time that passes earns it, slices spend it.

use crate::engine::core::Core;

/// Of the time, while requests come, one part in so many: of a core that walks alone, and of each of several, which have less
/// to walk.
const SHARE_ALONE: i64 = 4;
const SHARE_OF_SEVERAL: i64 = 8;
/// The calm time that one request buys, for each core that has slots: each sees only its part of the requests.
const CALM_PER_REQUEST_NS: u64 = 200_000;
/// The most that one request buys, which a walk also begins with, and the most that can be left over.
const CALM_PER_REQUEST_MAX_NS: u64 = 2_000_000;
const CALM_MAX_NS: u64 = 50_000_000;
/// What is earned at most while nothing can be spent: how far the walk may catch up in one go.
const CREDIT_MAX_NS: i64 = 500_000;
/// The longest slice, after a long turn. Requests that come meanwhile wait for it.
const SLICE_MAX_NS: u64 = 5_000_000;
/// What one slice costs at most. The clock may have jumped meanwhile.
const SPENT_MAX_NS: u64 = 100_000_000;

/// The walk's account.
#[derive(Clone, Copy, Debug, Default)]
pub struct Pace {
    /// One part of the time in so many. None when somebody waits for the end of the walk: all of the time, always.
    share: Option<i64>,
    credit_ns: i64,
    /// When it was last looked at.
    at_ns: u64,
    /// What the core had run then, and how much calm time was left.
    requests: u64,
    calm_ns: u64,
    calm_per_request_ns: u64,
}

impl Pace {
    /// The account of work that begins now on this core.
    pub fn begin(core: &Core) -> Pace {
        Pace {
            at_ns: core.nanos.now_ns(),
            requests: core.stats.commands_processed,
            ..Pace::among(core.owners.cores_count())
        }
    }

    /// For one of so many cores that have slots.
    fn among(cores_count: usize) -> Pace {
        Pace {
            share: Some(if cores_count > 1 { SHARE_OF_SEVERAL } else { SHARE_ALONE }),
            credit_ns: CREDIT_MAX_NS,
            calm_ns: CALM_PER_REQUEST_MAX_NS,
            calm_per_request_ns: CALM_PER_REQUEST_MAX_NS.min(CALM_PER_REQUEST_NS * cores_count as u64),
            ..Pace::default()
        }
    }

    /// Earns what the time since the last look is worth. `requests` is what the core has run since it began.
    pub fn earn(&mut self, now_ns: u64, requests: u64) {
        let bought_ns = requests.saturating_sub(self.requests).saturating_mul(self.calm_per_request_ns);
        let passed_ns = now_ns.saturating_sub(self.at_ns);
        (self.requests, self.at_ns) = (requests, now_ns);
        self.calm_ns = self.calm_ns.saturating_add(bought_ns).saturating_sub(passed_ns).min(CALM_MAX_NS);
        let earned = match self.share.filter(|_| self.calm_ns > 0) {
            Some(share) => i64::try_from(passed_ns).unwrap_or(i64::MAX) / share,
            None => CREDIT_MAX_NS,
        };
        self.credit_ns = self.credit_ns.saturating_add(earned).min(CREDIT_MAX_NS);
    }

    /// How long the next slice may take: `usual_ns`, or the walk's share of the last turn if that is more. With slices
    /// of a fixed length, the share would shrink as the load makes the turns longer.
    pub fn slice_ns(&self, usual_ns: u64, turn_ns: u64) -> u64 {
        (turn_ns / self.share.map_or(1, i64::unsigned_abs)).min(SLICE_MAX_NS).max(usual_ns)
    }

    /// From now on somebody waits for the end.
    pub fn hurry(&mut self) {
        self.share = None;
    }

    pub fn spend(&mut self, spent_ns: u64) {
        self.credit_ns = self.credit_ns.saturating_sub_unsigned(spent_ns.min(SPENT_MAX_NS));
    }

    /// Whether there is time for a slice.
    #[inline]
    pub fn has_time(&self) -> bool {
        self.credit_ns > 0
    }

    /// Whether the slice is due even where requests wait: they have kept the walk from its share.
    #[inline]
    pub fn is_behind(&self) -> bool {
        self.share.is_none() || self.credit_ns >= CREDIT_MAX_NS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What is spent in a second of slices of 100 us, looked for every 20 us, with so many requests in that second.
    fn spent_ns(mut pace: Pace, rate: u64) -> u64 {
        let (mut now_ns, mut spent) = (0, 0);
        while now_ns < 1_000_000_000 {
            pace.earn(now_ns, now_ns * rate / 1_000_000_000);
            if pace.has_time() {
                pace.spend(100_000);
                spent += 100_000;
                now_ns += 100_000;
            }
            now_ns += 20_000;
        }
        spent
    }

    #[test]
    fn a_share_while_requests_come_and_all_when_none_do_or_somebody_waits() {
        for (cores_count, expected) in [(1, 240_000_000..260_000_000), (2, 120_000_000..130_000_000)] {
            for rate in [6_000, 100_000] {
                let share = spent_ns(Pace::among(cores_count), rate);
                assert!(expected.contains(&share), "{share} at {rate}");
            }
        }
        assert!(spent_ns(Pace::among(1), 0) > 780_000_000);
        assert!(spent_ns(Pace { share: None, ..Pace::among(1) }, 100_000) > 820_000_000);
    }

    #[test]
    fn long_turns_leave_the_walk_its_share() {
        for turn_ns in [1_000_000, 3_000_000, 20_000_000] {
            let (mut pace, mut now_ns, mut walked_ns) = (Pace::among(1), 0, 0);
            for turn in 1..=1000 {
                now_ns += turn_ns;
                pace.earn(now_ns, turn * 1000);
                let slice_ns = if pace.is_behind() { pace.slice_ns(100_000, turn_ns) } else { 0 };
                pace.spend(slice_ns);
                now_ns += slice_ns;
                walked_ns += slice_ns;
            }
            assert_eq!(walked_ns / turn_ns, 250);
        }
    }

    #[test]
    fn the_share_falls_as_the_load_rises() {
        let shares = [1_000, 4_800, 6_000].map(|rate| spent_ns(Pace::among(1), rate));
        assert!(shares.is_sorted_by(|more, less| more > less) && shares[0] > 700_000_000, "{shares:?}");
    }

    #[test]
    fn what_could_not_be_spent_is_due_and_has_a_limit() {
        let mut pace = Pace::among(1);
        pace.spend(CREDIT_MAX_NS as u64);
        assert!(!pace.has_time() && !pace.is_behind());
        pace.earn(1_000_000, 1);
        assert!(pace.has_time() && !pace.is_behind());
        pace.earn(1_000_000_000, 2);
        assert!(pace.is_behind());
        pace.spend(CREDIT_MAX_NS as u64);
        assert!(!pace.has_time());
    }
}
