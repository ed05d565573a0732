//! Lets a replica take a stream of many small pieces in fewer, larger ones. A wake-up costs both nodes more than a write does.
//!
//! During a *pause*, the core sleeps without a receive on the link to its primary, and the bytes gather in the socket. Any event
//! ends the pause, and is handled only after two receives of these bytes. So requests and promotions do not overtake small writes.
//!
//! A core pauses only while nobody seems to wait for the stream: it has sent nothing lately, and is in no in-sync set.

use std::io;
use std::time::Duration;

use super::Worker;
use crate::cluster::view::SyncRole;
use crate::runtime::io::backend::{Backend, Completion, Operation, Timer};

/// The length of a pause. Pieces are *frequent* if the core waits less long for them.
const PAUSE_US: u64 = 500;
pub(super) const PAUSE: Duration = Duration::from_micros(PAUSE_US);
/// A piece of this size is worth its wake-up.
const LARGE_BYTES: usize = 32 << 10;
/// Pauses need so many frequent pieces. Each long wait halves their count, which has a maximum.
const FREQUENT_COUNT_MIN: u32 = 16;
const FREQUENT_COUNT_MAX: u32 = 64;
/// There is no pause for so long after a send. It may have been an acknowledgement for WAIT, or a message for a subscriber.
const AWAITED_US: u64 = 20_000;

/// What core 0 has seen of its primary's stream. Times are monotonic microseconds.
#[derive(Default)]
pub(super) struct Pacing {
    /// The index of the link during a pause.
    pub paused: Option<u32>,
    /// Events wait for a second receive.
    is_catching_up: bool,
    /// When the core began to wait for the next piece. A pause does not count.
    waits_since_us: u64,
    frequent_count: u32,
    /// The core's count of sends at the last piece.
    sends_count: u64,
    awaited_until_us: u64,
}

impl Pacing {
    /// Notes a piece of the stream. Returns true if a pause after it would probably pay.
    fn note_piece(&mut self, now_us: u64, sends_count: u64) -> bool {
        let since_us = std::mem::replace(&mut self.waits_since_us, now_us);
        if std::mem::replace(&mut self.sends_count, sends_count) != sends_count {
            self.awaited_until_us = since_us + AWAITED_US;
            self.frequent_count = 0;
        }
        self.frequent_count = match now_us < since_us + PAUSE_US {
            true => FREQUENT_COUNT_MAX.min(self.frequent_count + 1),
            false => self.frequent_count / 2,
        };
        self.frequent_count >= FREQUENT_COUNT_MIN && now_us >= self.awaited_until_us
    }

    fn note_end_of_pause(&mut self, now_us: u64, has_piece: bool) {
        self.waits_since_us = now_us;
        if !has_piece {
            self.frequent_count /= 2;
        }
    }
}

impl<B: Backend> Worker<B> {
    /// Receives from the primary again, now or after a pause. The last receive has brought `bytes` into a room of `room_bytes`.
    pub(super) fn resume_stream(&mut self, index: u32, bytes: usize, room_bytes: usize) {
        let core = &self.server.core;
        // The clients of other cores would not end the pause.
        let may_pause = core.view.active_cores == 1 && core.view.cluster.sync == SyncRole::Off;
        let pays = self.idle.pacing.note_piece(core.time.clock.monotonic_us(), core.stats.writes_processed);
        match self.idle.pacing.is_catching_up || may_pause && pays && bytes < LARGE_BYTES.min(room_bytes) {
            true => self.idle.pacing.paused = Some(index),
            false => self.resume_receiving(index),
        }
    }

    /// Collects the completions after a pause. What has gathered of the stream comes first.
    ///
    /// One receive may stop at the end of a chunk. So other events wait for the next turn, which follows at once and begins in the
    /// same way.
    #[inline(never)]
    pub(super) fn end_pause(&mut self, index: u32) -> io::Result<()> {
        self.resume_receiving(index);
        self.backend.submit(0)?;
        self.backend.reap(&mut self.completions);
        let place = self.completions.iter().position(|event| event.operation == Operation::Receive(index));
        place.into_iter().for_each(|place| self.completions[..=place].rotate_right(1));
        let is_other = |event: &Completion| event.operation != Operation::Timer(Timer::Nap);
        let pacing = &mut self.idle.pacing;
        pacing.is_catching_up = !pacing.is_catching_up && place.is_some() && self.completions[1..].iter().any(is_other);
        if pacing.is_catching_up {
            self.later.extend(self.completions.drain(1..));
        }
        self.server.core.read_clock();
        self.idle.pacing.note_end_of_pause(self.server.core.time.clock.monotonic_us(), place.is_some());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many of 1,000 pieces are followed by a pause. The core sends something after each `unanswered_count` of them.
    fn pauses_count(gap_us: u64, unanswered_count: u64) -> usize {
        let mut pacing = Pacing::default();
        (0..1000).filter(|number| pacing.note_piece(number * gap_us, number / unanswered_count)).count()
    }

    #[test]
    fn only_frequent_pieces_are_followed_by_pauses() {
        assert_eq!(pauses_count(50, u64::MAX), 1001 - FREQUENT_COUNT_MIN as usize);
        assert_eq!(pauses_count(PAUSE_US, u64::MAX), 0);
    }

    #[test]
    fn a_core_that_keeps_sending_makes_no_more_pauses() {
        assert_eq!(pauses_count(50, 5), 0);
        assert_eq!(pauses_count(50, 200), 201 - FREQUENT_COUNT_MIN as usize);
    }

    #[test]
    fn pauses_in_which_nothing_comes_do_not_go_on() {
        let mut pacing = Pacing { frequent_count: FREQUENT_COUNT_MAX, ..Pacing::default() };
        let pauses = [1, 2, 3].map(|number| {
            pacing.note_end_of_pause(number * 2 * PAUSE_US, false);
            pacing.note_piece(number * 2 * PAUSE_US + 1, 0)
        });
        assert_eq!(pauses, [true, true, false]);
    }
}
