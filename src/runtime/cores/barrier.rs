//! The barrier: a place where all cores of a node wait for each other.
//!
//! One core *calls* the barrier. The cores then *meet* again and again, and at each meeting every core learns what all
//! have to say ([`News`]). The call ends with the first meeting at which nobody has anything left to do. While a core is
//! missing, the others may give the call up. `requests::at_barrier` says what the cores do between the meetings.
//!
//! The whole state is one atomic word. A waiting core polls it, because barriers are rare and short.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use crate::base::core_id::CoreId;

/// How long cores wait for a missing one before they give up. It doubles with each call that was given up, so that a
/// call succeeds in the end even if several cores run slow commands all the time.
const PATIENCE: Duration = Duration::from_millis(20);
const DOUBLINGS_MAX: u64 = 15;
/// A waiting core yields its CPU so often, then it sleeps between two looks.
const YIELDS_MAX: u32 = 50;
const NAP: Duration = Duration::from_micros(100);

/// What one core says at a meeting, or all of them together.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct News {
    /// Messages may be on their way between cores.
    pub has_messages: bool,
    /// MIGRATE or RESTORE has locked keys.
    pub has_locked_keys: bool,
    /// The last of the cores that have something to run at the barrier.
    pub wanted_by: Option<CoreId>,
    /// That core is in the middle of a request, so it goes before all others.
    pub is_amid: bool,
}

impl News {
    fn and(self, other: News) -> News {
        let (is_amid, wanted_by) = (self.is_amid, self.wanted_by).max((other.is_amid, other.wanted_by));
        News {
            has_messages: self.has_messages || other.has_messages,
            has_locked_keys: self.has_locked_keys || other.has_locked_keys,
            wanted_by,
            is_amid,
        }
    }

    fn ends_call(self) -> bool {
        !self.has_messages && self.wanted_by.is_none()
    }

    fn bits(self) -> u64 {
        let wanted_by = self.wanted_by.map_or(0, |core| core.index() as u64 + 1);
        u64::from(self.is_amid) << 10
            | wanted_by << 2
            | u64::from(self.has_locked_keys) << 1
            | u64::from(self.has_messages)
    }

    fn from_bits(bits: u64) -> News {
        let wanted_by = (bits >> 2 & 0xff).checked_sub(1).map(|index| CoreId::new(index as usize));
        News { has_messages: bits & 1 != 0, has_locked_keys: bits & 2 != 0, wanted_by, is_amid: bits >> 10 & 1 != 0 }
    }
}

/// The result of a meeting for one core.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Met {
    /// All cores have come, and the call goes on.
    All(News),
    /// The call has ended, or was given up because another core was missing.
    Over,
    /// The call was given up because this core was missing. It must call again, because no other core will.
    TooLate,
}

/// The number of one call. It wraps around.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CallNumber(u64);

/// The content of the word.
///
/// ```text
/// bits  0..11 news   11..22 last_news   22..30 arrived   30..34 given_up   34 is_odd   35 is_open   36..64 call
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct State {
    /// What the cores have said that wait at this meeting, and what all said at the one before.
    news: News,
    last_news: News,
    arrived: u64,
    /// How many calls in a row were given up.
    given_up: u64,
    /// Changes with each meeting. No core can miss a whole one.
    is_odd: bool,
    is_open: bool,
    call: u64,
}

const _: () = assert!(CoreId::COUNT_MAX < 0xff, "a number of cores fits a byte of the word");

impl State {
    fn word(self) -> u64 {
        let flags = u64::from(self.is_open) << 1 | u64::from(self.is_odd);
        let news = self.last_news.bits() << 11 | self.news.bits();
        self.call << 36 | flags << 34 | self.given_up << 30 | self.arrived << 22 | news
    }

    fn of(word: u64) -> State {
        State {
            news: News::from_bits(word),
            last_news: News::from_bits(word >> 11),
            arrived: word >> 22 & 0xff,
            given_up: word >> 30 & 0xf,
            is_odd: word >> 34 & 1 != 0,
            is_open: word >> 35 & 1 != 0,
            call: word >> 36,
        }
    }

    fn is_in(self, call: CallNumber) -> bool {
        self.is_open && self.call == call.0
    }

    /// One more core arrives.
    fn with(self, news: News, cores_count: u64) -> State {
        let news = self.news.and(news);
        match self.arrived + 1 == cores_count {
            false => State { news, arrived: self.arrived + 1, ..self },
            true if news.ends_call() => State { call: self.call, ..State::default() },
            true => State { news: News::default(), last_news: news, arrived: 0, is_odd: !self.is_odd, ..self },
        }
    }

    /// The cores that wait at this meeting give the call up.
    fn give_up(self) -> State {
        let given_up = DOUBLINGS_MAX.min(self.given_up + 1);
        State { call: self.call, is_odd: self.is_odd, given_up, ..State::default() }
    }

    /// What has become of the meeting of a core whose arrival left the state `entered`. `None` while it lasts.
    fn outcome_for(self, entered: State) -> Option<Met> {
        let has_met = entered.arrived == 0 || self.is_odd != entered.is_odd;
        match self.is_open {
            // The invitation to the next call follows.
            _ if self.call != entered.call => Some(Met::Over),
            true => has_met.then_some(Met::All(self.last_news)),
            // This core has slept through the end of its meeting, and the others have missed it at the next one.
            false if has_met && self.given_up > 0 => Some(Met::TooLate),
            false => Some(Met::Over),
        }
    }
}

/// One core's access to the barrier of its node.
#[derive(Clone)]
pub struct Barrier {
    word: Arc<AtomicU64>,
    cores_count: u64,
}

impl Barrier {
    /// A barrier for 1 to `CoreId::COUNT_MAX` cores. Each of them gets a clone.
    pub fn new(cores_count: usize) -> Barrier {
        Barrier { word: Arc::default(), cores_count: cores_count as u64 }
    }

    /// Joins the call under way, or makes a new one. Returns true for a new one: the other cores must be invited.
    pub fn join_or_call(&self) -> (CallNumber, bool) {
        let opened =
            |old: State| State { call: old.call + 1, is_open: true, given_up: old.given_up, ..State::default() };
        match self.change(|old| (!old.is_open).then(|| opened(old))) {
            Ok(new) => (CallNumber(new.call), true),
            Err(old) => (CallNumber(old.call), false),
        }
    }

    /// Waits until all cores have come. With `may_give_up`, it waits for a limited time only. It calls `meanwhile`
    /// between its naps.
    pub fn meet(&self, call: CallNumber, news: News, may_give_up: bool, mut meanwhile: impl FnMut()) -> Met {
        let Ok(entered) = self.change(|old| old.is_in(call).then(|| old.with(news, self.cores_count))) else {
            return Met::TooLate;
        };
        let deadline = may_give_up.then(|| Instant::now() + PATIENCE * (1 << entered.given_up));
        let (mut state, mut looks) = (entered, 0);
        loop {
            if let Some(met) = state.outcome_for(entered) {
                return met;
            }
            looks = YIELDS_MAX.min(looks + 1);
            match looks < YIELDS_MAX {
                true => std::thread::yield_now(),
                false => {
                    meanwhile();
                    std::thread::sleep(NAP);
                }
            }
            let is_overdue = deadline.is_some_and(|deadline| Instant::now() >= deadline);
            let give_up = |old: State| (is_overdue && old.outcome_for(entered).is_none()).then(|| old.give_up());
            let (Ok(now) | Err(now)) = self.change(give_up);
            state = now;
        }
    }

    /// Returns the new state, or the old one as an error if `next` leaves it.
    fn change(&self, next: impl Fn(State) -> Option<State>) -> Result<State, State> {
        let mut new = 0;
        let update = |word| next(State::of(word)).map(State::word).inspect(|word| new = *word);
        let outcome = self.word.fetch_update(Ordering::AcqRel, Ordering::Acquire, update);
        outcome.map(|_| State::of(new)).map_err(State::of)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOES_ON: News = News { has_messages: true, has_locked_keys: false, wanted_by: None, is_amid: false };

    #[test]
    fn a_state_fits_its_word() {
        let last = Some(CoreId::new(CoreId::COUNT_MAX - 1));
        let news = News { has_messages: true, has_locked_keys: true, wanted_by: last, is_amid: true };
        let full = State {
            news,
            last_news: news,
            arrived: CoreId::COUNT_MAX as u64,
            given_up: DOUBLINGS_MAX,
            is_odd: true,
            is_open: true,
            call: (1 << 28) - 1,
        };
        for state in [full, State { news: GOES_ON, is_odd: false, ..full }, State { last_news: GOES_ON, ..full }] {
            assert_eq!(State::of(state.word()), state);
        }
    }

    #[test]
    fn a_core_in_the_middle_of_a_request_goes_first() {
        let amid = News { wanted_by: Some(CoreId::new(1)), is_amid: true, ..News::default() };
        let later = News { wanted_by: Some(CoreId::new(2)), ..News::default() };
        assert_eq!([amid.and(later), later.and(amid)], [amid; 2]);
    }

    #[test]
    fn all_cores_learn_the_same_at_each_meeting() {
        const CORES: usize = 4;
        const MEETINGS: usize = 200;
        let barrier = Barrier::new(CORES);
        let (call, is_new) = barrier.join_or_call();
        assert!(is_new);
        let run = |core: usize| {
            assert_eq!(barrier.join_or_call(), (call, false));
            for meeting in 0..MEETINGS {
                let wanted_by = (core <= meeting % CORES).then(|| CoreId::new(core));
                let own = News { has_messages: false, has_locked_keys: core == meeting % 8, wanted_by, is_amid: false };
                let wanted_by = Some(CoreId::new(meeting % CORES));
                let all = News { has_messages: false, has_locked_keys: meeting % 8 < CORES, wanted_by, is_amid: false };
                assert_eq!(barrier.meet(call, own, false, || ()), Met::All(all));
            }
            assert_eq!(barrier.meet(call, News::default(), false, || ()), Met::Over);
        };
        std::thread::scope(|scope| (0..CORES).for_each(|core| _ = scope.spawn(move || run(core))));
        assert!(barrier.join_or_call().1, "the call has ended");
    }

    #[test]
    fn a_core_that_sleeps_at_a_meeting_learns_whether_it_was_missed() {
        for is_odd in [false, true] {
            let entered = State { is_open: true, is_odd, call: 7, ..State::default() }.with(News::default(), 2);
            assert_eq!(entered.outcome_for(entered), None);
            assert_eq!(entered.give_up().outcome_for(entered), Some(Met::Over));
            assert_eq!(entered.with(News::default(), 2).outcome_for(entered), Some(Met::Over));
            let next_meeting = entered.with(GOES_ON, 2).with(GOES_ON, 2);
            assert_eq!(next_meeting.outcome_for(entered), Some(Met::All(GOES_ON)));
            assert_eq!(next_meeting.give_up().outcome_for(entered), Some(Met::TooLate));
        }
    }

    #[test]
    fn a_core_that_comes_after_the_others_have_given_up_is_told_so() {
        let barrier = Barrier::new(2);
        let (first, _) = barrier.join_or_call();
        assert_eq!(barrier.meet(first, GOES_ON, true, || ()), Met::Over);
        assert_eq!(barrier.meet(first, GOES_ON, true, || ()), Met::TooLate);
        let (second, is_new) = barrier.join_or_call();
        assert!(is_new && second != first);
        assert_eq!(barrier.meet(first, GOES_ON, true, || ()), Met::TooLate, "it does not count for the next call");
        assert_eq!(State::of(barrier.word.load(Ordering::Relaxed)).given_up, 1);
    }
}
