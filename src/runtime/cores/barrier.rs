//! The barrier: lets all cores of a node stop at the same time.
//!
//! One core opens a *call*. The cores then hold *meetings*. At a meeting each core gives a [`Report`], and when the last
//! one has arrived, all of them get the sum of the reports. The call ends with the first meeting at which no core has
//! anything left to do. `server::at_barrier` describes what the cores do between the meetings.
//!
//! No function here waits. A core arrives, and polls for the result until another core wakes it.
//!
//! A call may be for the *working* cores only, so that the others sleep on. Each arrival can extend it to more cores.
//!
//! # Slow cores
//!
//! A core that has waited for [`PATIENCE_US`] may leave the meeting and serve its clients again. The meeting stays open.
//! When every core has come, but some have left again, a new *round* begins, and those come back. So a slow command
//! stops the other cores once, however many requests need the barrier meanwhile.
//!
//! If several cores run slow commands all the time, one of them could be missing in every round. So a core that is late
//! again also waits for as long as it has been late in earlier rounds. Only such cores ever wait longer.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering, fence};

use crate::base::core_id::CoreId;
use crate::runtime::io::wake::Wakers;

/// How long a core waits at a meeting before it may leave. A core that takes longer to arrive is late.
pub const PATIENCE_US: u64 = 20_000;

/// What one core reports at a meeting, or the sum of all reports.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// Messages between cores may be in flight.
    pub has_messages: bool,
    /// A request has begun, and the cores have not ended its moment yet. A core that joins the call learns that here.
    pub has_begun: bool,
    /// The core that runs a request next: the highest one that has a request for the barrier.
    pub wanted_by: Option<CoreId>,
    /// That core is in the middle of a request, so it goes before all others.
    pub is_mid_request: bool,
}

impl Report {
    const BITS: u32 = 12;

    fn plus(self, other: Report) -> Report {
        let (is_mid_request, wanted_by) =
            (self.is_mid_request, self.wanted_by).max((other.is_mid_request, other.wanted_by));
        Report {
            has_messages: self.has_messages || other.has_messages,
            has_begun: self.has_begun || other.has_begun,
            wanted_by,
            is_mid_request,
        }
    }

    /// Whether a meeting with this result is the last one of its call.
    pub fn ends_call(self) -> bool {
        !self.has_messages && self.wanted_by.is_none()
    }

    fn pack(self) -> u64 {
        let wanted_by = self.wanted_by.map_or(0, |core| core.index() as u64 + 1);
        u64::from(self.is_mid_request) << 10
            | wanted_by << 2
            | u64::from(self.has_begun) << 1
            | u64::from(self.has_messages)
    }

    fn unpack(bits: u64) -> Report {
        Report {
            has_messages: bits & 1 != 0,
            has_begun: bits & 2 != 0,
            wanted_by: (bits >> 2 & 0xff).checked_sub(1).map(|index| CoreId::new(index as usize)),
            is_mid_request: bits >> 10 & 1 != 0,
        }
    }
}

/// The state of the meeting at which a core waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Meeting {
    /// Other cores are missing.
    Waiting,
    /// All cores have arrived. This is the sum of their reports.
    Complete(Report),
    /// This core has run out of patience and has left. [`Barrier::is_called`] tells when it must come back.
    Left,
}

/// The state of the barrier, which fits one atomic word.
///
/// ```text
/// bits  0..12 reports   12..24 result   24..32 present   32..40 came   40..48 round   48 is_odd   49 is_open   56..64 called
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct State {
    /// The sum of the reports at this meeting so far.
    reports: Report,
    /// The sum of the reports at the previous meeting.
    result: Report,
    /// How many of the first cores the call is for.
    called: u8,
    /// How many cores wait at this meeting.
    present: u8,
    /// How many cores have come in this round, including those that have left again.
    came: u8,
    /// Changes with each round and each meeting, and wraps. Both need every called core, so none can miss one.
    round: u8,
    /// Changes with each meeting.
    is_odd: bool,
    is_open: bool,
}

const _: () = assert!(CoreId::COUNT_MAX < 0xff, "a number of cores fits a byte");
const OPEN_BIT: u64 = 1 << 49;

impl State {
    fn pack(self) -> u64 {
        let counts = u64::from(self.round) << 16 | u64::from(self.came) << 8 | u64::from(self.present);
        let flags = u64::from(self.called) << 8 | u64::from(self.is_open) << 1 | u64::from(self.is_odd);
        flags << 48 | counts << 24 | self.result.pack() << Report::BITS | self.reports.pack()
    }

    fn unpack(word: u64) -> State {
        State {
            reports: Report::unpack(word),
            result: Report::unpack(word >> Report::BITS),
            called: (word >> 56) as u8,
            present: (word >> 24) as u8,
            came: (word >> 32) as u8,
            round: (word >> 40) as u8,
            is_odd: word >> 48 & 1 != 0,
            is_open: word & OPEN_BIT != 0,
        }
    }

    /// The state after one more core has arrived. The first one opens the call.
    fn with_arrival(self, report: Report, cores_count: u8) -> State {
        let (reports, present, came) = (self.reports.plus(report), self.present + 1, self.came + 1);
        let round = self.round.wrapping_add(1);
        let called = if self.is_open { self.called.max(cores_count) } else { cores_count };
        if present == called {
            State {
                result: reports,
                called,
                round,
                is_odd: !self.is_odd,
                is_open: !reports.ends_call(),
                ..State::default()
            }
        } else if came == called {
            State { reports, called, present, came: present, round, ..self }
        } else {
            State { reports, called, present, came, is_open: true, ..self }
        }
    }
}

/// What the cores share.
#[derive(Default)]
struct Shared {
    state: AtomicU64,
    /// When the current round began, in monotonic microseconds.
    round_began_us: AtomicU64,
    /// How many calls have ended. Calls for fewer cores can overwrite the last result before a core has taken it. Core 0 is
    /// in each call, and counts before that can happen.
    ended_count: AtomicU64,
    /// How many of the first cores work (`server::resting`).
    working_count: AtomicUsize,
}

/// A core's stay at one meeting.
#[derive(Clone, Copy)]
struct Stay {
    /// `State::is_odd` of that meeting.
    is_odd: bool,
    /// When the core may leave, in monotonic microseconds.
    until_us: u64,
    /// If the meeting can be the last of its call: `Shared::ended_count` before it.
    ended_count: Option<u64>,
}

/// One core's end of the barrier.
pub struct Barrier {
    shared: Arc<Shared>,
    wakers: Wakers,
    me: CoreId,
    stay: Option<Stay>,
    /// The round in which this core has left, until it comes back.
    left_round: Option<u8>,
    /// The sum of the times by which this core was late at the current meeting.
    late_us: u64,
}

impl Barrier {
    /// Returns the ends of a barrier for 1 to `CoreId::COUNT_MAX` cores, by core.
    pub fn build(cores_count: usize, wakers: &Wakers) -> Vec<Barrier> {
        let shared = Arc::<Shared>::default();
        let end = |index| Barrier {
            shared: shared.clone(),
            wakers: wakers.clone(),
            me: CoreId::new(index),
            stay: None,
            left_round: None,
            late_us: 0,
        };
        (0..cores_count).map(end).collect()
    }

    /// How many of the first cores work.
    #[inline]
    pub fn working_count(&self) -> usize {
        self.shared.working_count.load(Ordering::SeqCst)
    }

    /// Only allowed at the start of the node, or while all cores are at a meeting.
    pub fn set_working_count(&self, count: usize) {
        self.shared.working_count.store(count, Ordering::SeqCst);
    }

    /// Makes this core a working one. Returns false if a call has begun without it. It must take no client then.
    pub fn join_working(&self) -> bool {
        self.shared.working_count.fetch_max(self.me.index() + 1, Ordering::SeqCst);
        // Pairs with the fence in `arrive`: this core sees the call, or its second meeting is for this core too.
        fence(Ordering::SeqCst);
        let state = self.state();
        !state.is_open || self.me.index() < usize::from(state.called)
    }

    /// Whether a call is open and this core, which is not at a meeting, must arrive.
    #[inline]
    pub fn is_called(&self) -> bool {
        let word = self.shared.state.load(Ordering::Acquire);
        let calls_me =
            |state: State| self.me.index() < usize::from(state.called) && self.left_round != Some(state.round);
        word & OPEN_BIT != 0 && calls_me(State::unpack(word))
    }

    /// Whether this core has left a meeting and is not back yet. It may arrive only when it [`Barrier::is_called`].
    #[inline]
    pub fn has_left(&self) -> bool {
        self.left_round.is_some()
    }

    /// Whether this core has arrived at a meeting and has not taken its result yet.
    #[inline]
    pub fn is_at_meeting(&self) -> bool {
        self.stay.is_some()
    }

    /// Whether the meeting at which this core waits is complete.
    pub fn has_result(&self) -> bool {
        self.stay.is_some_and(|stay| self.result_of(stay, self.state()).is_some())
    }

    /// The result of the meeting of `stay`, if it is complete by a state that was loaded before.
    fn result_of(&self, stay: Stay, state: State) -> Option<Report> {
        if stay.ended_count.is_some_and(|count| count != self.shared.ended_count.load(Ordering::Acquire)) {
            return Some(Report::default());
        }
        (state.is_odd != stay.is_odd).then_some(state.result)
    }

    /// Arrives at the current meeting, and opens a call if there is none. Wakes the other cores if they must act. The call
    /// is for at least the first `cores_count` cores from now on, which must include this one.
    ///
    /// A core that comes from serving clients must report `has_messages`, because earlier reports may be outdated.
    pub fn arrive(&mut self, report: Report, cores_count: usize, now_us: u64) {
        assert!(self.me.index() < cores_count, "a core is in its own call");
        assert!(self.stay.is_none() && (!self.has_left() || self.is_called()), "a core arrives once in a round");
        if !self.state().is_open {
            // Before the call opens, so that no core takes the time of the last call for that of this one.
            self.shared.round_began_us.store(now_us, Ordering::Relaxed);
        }
        let ended_count = report.ends_call().then(|| self.shared.ended_count.load(Ordering::Acquire));
        let (old, new) = self.update(|old| old.with_arrival(report, cores_count as u8));
        fence(Ordering::SeqCst);
        let began_us = self.shared.round_began_us.load(Ordering::Relaxed);
        let late_us = if old.is_open { now_us.saturating_sub(began_us) } else { 0 };
        let mut until_us = now_us + PATIENCE_US;
        if late_us > PATIENCE_US {
            until_us += self.late_us;
            self.late_us += late_us;
        }
        (self.stay, self.left_round) = (Some(Stay { is_odd: old.is_odd, until_us, ended_count }), None);
        if !old.is_open || new.round != old.round || new.called != old.called {
            self.shared.round_began_us.store(now_us, Ordering::Relaxed);
            let cores = (0..usize::from(new.called)).map(CoreId::new);
            cores.filter(|core| *core != self.me).for_each(|core| self.wakers.wake(core));
        }
    }

    /// Returns the state of the meeting at which this core has arrived. With `may_leave`, the core leaves if its
    /// patience has run out.
    ///
    /// # Panics
    /// The core is not at a meeting.
    pub fn poll(&mut self, now_us: u64, may_leave: bool) -> Meeting {
        let stay = self.stay.expect("the core has arrived");
        let leaves = may_leave && now_us >= stay.until_us;
        let without_me = |old: State| match self.result_of(stay, old).is_none() {
            true => State { present: old.present - 1, ..old },
            false => old,
        };
        let state = if leaves { self.update(without_me).1 } else { self.state() };
        if let Some(result) = self.result_of(stay, state) {
            if result.ends_call() && self.me == CoreId::FIRST {
                self.shared.ended_count.fetch_add(1, Ordering::AcqRel);
            }
            (self.stay, self.late_us) = (None, 0);
            Meeting::Complete(result)
        } else if leaves {
            (self.stay, self.left_round) = (None, Some(state.round));
            Meeting::Left
        } else {
            Meeting::Waiting
        }
    }

    fn state(&self) -> State {
        State::unpack(self.shared.state.load(Ordering::Acquire))
    }

    /// Changes the state atomically. Returns the old state and the new one.
    fn update(&self, change: impl Fn(State) -> State) -> (State, State) {
        let next = |word| Some(change(State::unpack(word)).pack());
        let (Ok(old) | Err(old)) = self.shared.state.try_update(Ordering::AcqRel, Ordering::Acquire, next);
        (State::unpack(old), change(State::unpack(old)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::random::Random;

    const GOES_ON: Report = Report { has_messages: true, has_begun: false, wanted_by: None, is_mid_request: false };

    fn ends(count: usize) -> Vec<Barrier> {
        Barrier::build(count, &Wakers::new(count).unwrap())
    }

    #[test]
    fn a_state_fits_its_word() {
        let wanted_by = Some(CoreId::new(CoreId::COUNT_MAX - 1));
        let all = Report { has_messages: true, has_begun: true, wanted_by, is_mid_request: true };
        let count = CoreId::COUNT_MAX as u8;
        let full = State {
            reports: all,
            result: all,
            called: count,
            present: count,
            came: 1,
            round: 0xff,
            is_odd: true,
            is_open: true,
        };
        for state in [full, State { reports: GOES_ON, is_odd: false, ..full }, State { result: GOES_ON, ..full }] {
            assert_eq!(State::unpack(state.pack()), state);
        }
    }

    #[test]
    fn a_core_in_the_middle_of_a_request_goes_first() {
        let begun = Report { wanted_by: Some(CoreId::new(1)), is_mid_request: true, ..Report::default() };
        let later = Report { wanted_by: Some(CoreId::new(2)), ..Report::default() };
        assert_eq!([begun.plus(later), later.plus(begun)], [begun; 2]);
    }

    #[test]
    fn all_threads_get_the_same_result_at_each_meeting() {
        const CORES: usize = 4;
        let run = |core: usize, mut end: Barrier| {
            let mut meet = |report| {
                end.arrive(report, CORES, 0);
                while !end.has_result() {
                    std::thread::yield_now();
                }
                end.poll(0, false)
            };
            for meeting in 0..200 {
                let wanted_by = (core <= meeting % CORES).then(|| CoreId::new(core));
                let own = Report { wanted_by, ..Report::default() };
                let wanted_by = Some(CoreId::new(meeting % CORES));
                let all = Report { wanted_by, ..Report::default() };
                assert_eq!(meet(own), Meeting::Complete(all));
            }
            assert_eq!(meet(Report::default()), Meeting::Complete(Report::default()));
            assert!(!end.is_called(), "the call has ended");
        };
        std::thread::scope(|scope| {
            ends(CORES).into_iter().enumerate().for_each(|(core, end)| _ = scope.spawn(move || run(core, end)));
        });
    }

    #[test]
    fn a_core_that_has_left_is_called_back_when_the_slow_core_arrives() {
        let Ok([mut quick, mut slow]) = <[Barrier; 2]>::try_from(ends(2)) else { panic!() };
        quick.arrive(GOES_ON, 2, 0);
        assert_eq!(quick.poll(PATIENCE_US - 1, true), Meeting::Waiting);
        assert_eq!(quick.poll(PATIENCE_US, false), Meeting::Waiting);
        assert_eq!(quick.poll(PATIENCE_US, true), Meeting::Left);
        assert!(quick.has_left() && !quick.is_called() && slow.is_called());
        slow.arrive(GOES_ON, 2, 5_000_000);
        assert!(quick.is_called());
        quick.arrive(GOES_ON, 2, 5_000_000);
        assert_eq!([&mut quick, &mut slow].map(|end| end.poll(u64::MAX, true)), [Meeting::Complete(GOES_ON); 2]);
    }

    #[test]
    fn a_core_learns_that_its_call_has_ended_although_others_have_met_without_it() {
        for meetings_count in 0..3 {
            let Ok([mut first, mut slow]) = <[Barrier; 2]>::try_from(ends(2)) else { panic!() };
            slow.arrive(Report::default(), 2, 0);
            first.arrive(Report::default(), 1, 0);
            assert_eq!(first.poll(0, false), Meeting::Complete(Report::default()));
            for _ in 0..meetings_count {
                first.arrive(GOES_ON, 1, 0);
                assert_eq!(first.poll(0, false), Meeting::Complete(GOES_ON));
            }
            first.arrive(GOES_ON, 2, 0);
            assert_eq!(slow.poll(u64::MAX, true), Meeting::Complete(Report::default()));
            assert!(slow.is_called());
            slow.arrive(GOES_ON, 2, 0);
            assert!(first.has_result());
        }
    }

    #[test]
    fn a_meeting_completes_although_several_cores_always_run_slow_commands() {
        const STEP_US: u64 = 1000;
        for seed in 0..200 {
            let (mut random, mut ends) = (Random::new(seed), ends(6));
            // Cores 0 and 1 run no slow commands.
            let command_us = [0, 0, 1, 1, 1, 1].map(|is_slow| is_slow * (25_000 + random.below(400_000)));
            let mut busy_until_us = command_us.map(|length_us| random.below(length_us));
            let mut arrived_us = [0; 6];
            ends[0].arrive(GOES_ON, 6, 0);
            let completes = (0..20_000).map(|step| step * STEP_US).any(|now_us| {
                ends.iter_mut().enumerate().any(|(core, end)| {
                    if now_us < busy_until_us[core] {
                        return false;
                    }
                    if !end.is_at_meeting() && end.is_called() {
                        end.arrive(GOES_ON, 6, now_us);
                        arrived_us[core] = now_us;
                    }
                    match end.is_at_meeting().then(|| end.poll(now_us, true)) {
                        Some(Meeting::Complete(_)) => return true,
                        Some(Meeting::Waiting) => assert!(core > 1 || now_us - arrived_us[core] < PATIENCE_US),
                        Some(Meeting::Left) | None => busy_until_us[core] = now_us + command_us[core],
                    }
                    false
                })
            });
            assert!(completes, "seed {seed}");
        }
    }
}
