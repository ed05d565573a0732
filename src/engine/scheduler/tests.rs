//! Jobs that never end, beside turns of a given length.

use super::Urgency::{Critical, High, Low, Normal, Urgent};
use super::*;

const SECOND_NS: u64 = 1_000_000_000;
const QUARTER: Urgency = Urgency::Configured { busy_percent: 25, idle_percent: 25 };

/// Returns each job's percentage of ten seconds, and the most time that the jobs have taken in one pass.
fn run<const N: usize>(jobs: [Urgency; N], turn_ns: u64, requests_per_s: u64, is_asked: bool) -> ([f64; N], u64) {
    let mut scheduler = Scheduler::<N>::default();
    let mut spent_ns = [0; N];
    let mut longest_ns = 0;
    let mut now_ns = 0;
    while now_ns < 10 * SECOND_NS {
        now_ns += turn_ns;
        let turn = TurnEnd { now_ns, turn_ns, requests_count: now_ns * requests_per_s / SECOND_NS, cores_count: 1 };
        if !scheduler.end_turn(jobs.map(Some), turn) && !is_asked {
            now_ns += 1_000_000;
        }
        scheduler.begin_pass(is_asked);
        let begun_ns = now_ns;
        for (job, spent_ns) in spent_ns.iter_mut().enumerate() {
            if let Some(slice) = scheduler.take_slice(job, || now_ns) {
                scheduler.charge(job, slice.length_ns);
                *spent_ns += slice.length_ns;
                now_ns = slice.end_ns();
            }
        }
        longest_ns = longest_ns.max(now_ns - begun_ns);
    }
    (spent_ns.map(|spent_ns| spent_ns as f64 * 100.0 / now_ns as f64), longest_ns)
}

#[test]
fn a_normal_job_has_a_quarter_under_load_however_long_the_turns_are() {
    for (turn_ns, is_asked) in [(5_000, false), (20_000, true), (1_000_000, true), (15_000_000, true)] {
        assert_eq!(run([Normal], turn_ns, 100_000, is_asked).0.map(f64::round), [25.0], "{turn_ns}");
    }
}

#[test]
fn with_few_requests_only_the_settings_limit_a_job() {
    assert!(run([Normal], 5_000, 0, false).0[0] > 95.0);
    assert!(run([Normal], 5_000, 1000, false).0[0] > 70.0);
    assert_eq!(run([QUARTER], 5_000, 0, false).0.map(f64::round), [25.0]);
}

#[test]
fn paced_jobs_share_one_slice_and_half_of_the_time() {
    for turn_ns in [20_000, 2_000_000] {
        let (shares, longest_ns) = run([Normal, Normal, QUARTER, Normal], turn_ns, 100_000, true);
        assert_eq!(shares.map(f64::round), [8.0, 8.0, 25.0, 8.0]);
        assert!(longest_ns <= turn_ns.max(SLICE_NS), "{longest_ns}");
    }
}

#[test]
fn a_job_of_high_urgency_keeps_its_quarter_beside_three_others() {
    for turn_ns in [20_000, 2_000_000] {
        assert_eq!(
            run([High, Normal, Normal, Normal], turn_ns, 100_000, true).0.map(f64::round),
            [25.0, 8.0, 8.0, 8.0]
        );
        let (shares, _) = run([High, Normal, QUARTER, Normal], turn_ns, 100_000, true);
        assert_eq!(shares.map(f64::round), [25.0, 6.0, 25.0, 6.0]);
    }
}

#[test]
fn one_slow_slice_puts_a_job_off_only_for_a_moment() {
    let mut scheduler = Scheduler::<4>::default();
    let mut begins_ns = Vec::new();
    let mut now_ns = 0;
    while begins_ns.len() < 2 {
        now_ns += 100_000;
        scheduler
            .end_turn([Some(Normal); 4], TurnEnd { now_ns, turn_ns: 100_000, requests_count: now_ns, cores_count: 1 });
        scheduler.begin_pass(true);
        for job in 0..4 {
            if scheduler.take_slice(job, || now_ns).is_some() {
                let spent_ns = if job == 0 { SPENT_MAX_NS } else { SLICE_NS };
                begins_ns.extend((job == 0).then_some(now_ns));
                scheduler.charge(job, spent_ns);
                now_ns += spent_ns;
            }
        }
    }
    let pause_ns = begins_ns[1] - begins_ns[0] - SPENT_MAX_NS;
    assert!(pause_ns < PAUSE_MAX_NS * 11 / 10, "{pause_ns}");
}

#[test]
fn urgent_jobs_share_as_much_time_as_the_turns_take() {
    assert_eq!(run([Urgent, Urgent], 1_000_000, 100_000, true), ([25.0, 25.0], 1_000_000));
}

#[test]
fn a_job_keeps_its_share_beside_a_brief_one_and_a_busy_kernel() {
    let mut scheduler = Scheduler::<2>::default();
    let mut spent_ns = [0; 2];
    let mut now_ns = 0;
    while now_ns < SECOND_NS {
        now_ns += 800_000;
        let turn = TurnEnd { now_ns, turn_ns: 100_000, requests_count: now_ns, cores_count: 1 };
        scheduler.end_turn([Some(Normal), Some(QUARTER)], turn);
        scheduler.begin_pass(true);
        for (job, work_ns) in [5_000, u64::MAX].into_iter().enumerate() {
            let Some(slice) = scheduler.take_slice(job, || now_ns) else { continue };
            let used_ns = slice.length_ns.min(work_ns);
            scheduler.charge(job, used_ns);
            spent_ns[job] += used_ns;
            now_ns += used_ns;
        }
    }
    assert!(spent_ns[0] > 0 && spent_ns[1] > SECOND_NS / 100 * 24, "{spent_ns:?}");
}

#[test]
fn no_job_starves() {
    let most = Urgency::Configured { busy_percent: 99, idle_percent: 99 };
    for turn_ns in [20_000, 50_000_000] {
        let (shares, _) = run([Critical, Urgent, most, Normal, Normal, Low], turn_ns, 100_000, true);
        assert!(shares.iter().all(|share| *share > 0.05), "{shares:?}");
    }
}

/// Each of 2000 turns adds `made_ns` of work. Returns the work that is left, and the longest slice.
fn work_off(turn_ns: u64, made_ns: u64, mut pending_ns: u64) -> (u64, u64) {
    let mut scheduler = Scheduler::<1>::default();
    let mut trend = Trend::default();
    let mut longest_ns = 0;
    let mut now_ns = 0;
    for _ in 0..2000 {
        now_ns += turn_ns;
        pending_ns += made_ns;
        scheduler
            .end_turn([Some(trend.urgency())], TurnEnd { now_ns, turn_ns, requests_count: now_ns, cores_count: 1 });
        scheduler.begin_pass(true);
        let Some(slice) = scheduler.take_slice(0, || now_ns) else { continue };
        let spent_ns = slice.length_ns.min(pending_ns);
        scheduler.charge(0, spent_ns);
        now_ns += spent_ns;
        pending_ns -= spent_ns;
        trend.note(pending_ns);
        longest_ns = longest_ns.max(spent_ns);
    }
    (pending_ns, longest_ns)
}

#[test]
fn work_that_requests_make_is_done_as_fast_however_long_they_take() {
    for turn_ns in [20_000, 1_000_000, 80_000_000, 500_000_000] {
        for part in [100, 5, 2] {
            let (pending_ns, longest_ns) = work_off(turn_ns, turn_ns / part, 0);
            assert!(pending_ns <= SLICE_NS.max(turn_ns) * 12, "{turn_ns}, one part in {part}: {pending_ns}");
            assert!(longest_ns <= turn_ns.max(SLICE_NS), "{longest_ns}");
        }
    }
}

#[test]
fn work_that_does_not_grow_delays_nobody_for_long() {
    assert_eq!(work_off(2 * SECOND_NS, 0, 10 * SECOND_NS), (0, SLICE_MAX_NS));
    assert_eq!(work_off(20_000, 0, 10 * SECOND_NS).1, SLICE_NS);
}
