//! The replicas whose full synchronisation has exceeded `client-output-buffer-limit`.
//!
//! After one overflow, the next attempt may slow writers down (`sync_throttle`). After more, each attempt must also wait,
//! because it costs the primary a snapshot and its writers half of their rate.

use crate::base::clock::MonotonicMillis;

/// The pause after the second overflow in a row. It doubles with each further one.
const PAUSE_MIN_MS: i64 = 2000;
const PAUSE_MAX_MS: i64 = 60_000;
/// An overflow says nothing about an attempt that comes so much later.
const FORGET_AFTER_MS: i64 = 3_600_000;
/// The oldest of more replicas is forgotten.
const REPLICAS_MAX: usize = 64;

/// The last overflows of one replica.
#[derive(Clone, Debug)]
pub struct Overflow {
    host: String,
    port: u16,
    /// How many attempts in a row have overflowed.
    pub count: u32,
    at: MonotonicMillis,
}

impl Overflow {
    /// For how many milliseconds after this overflow the replica gets no full synchronisation.
    pub fn pause_ms(&self) -> i64 {
        self.count.checked_sub(2).map_or(0, |doublings| (PAUSE_MIN_MS << doublings.min(16)).min(PAUSE_MAX_MS))
    }

    pub fn is_paused(&self, now: MonotonicMillis) -> bool {
        now.since(self.at) < self.pause_ms()
    }
}

/// Core 0's list. A replica is known by its host and the port that it announces.
#[derive(Debug, Default)]
pub struct Overflows(Vec<Overflow>);

impl Overflows {
    pub fn of(&self, host: &str, port: u16, now: MonotonicMillis) -> Option<&Overflow> {
        self.0.iter().find(|one| one.host == host && one.port == port && now.since(one.at) < FORGET_AFTER_MS)
    }

    /// Notes that an attempt has overflowed.
    pub fn note(&mut self, host: &str, port: u16, now: MonotonicMillis) -> &Overflow {
        let count = self.of(host, port, now).map_or(0, |last| last.count).saturating_add(1);
        self.forget(host, port);
        if self.0.len() == REPLICAS_MAX {
            self.0.remove(0);
        }
        self.0.push_mut(Overflow { host: host.to_owned(), port, count, at: now })
    }

    /// Notes that an attempt has succeeded.
    pub fn forget(&mut self, host: &str, port: u16) {
        self.0.retain(|one| one.host != host || one.port != port);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_begin_with_the_second_overflow_and_grow_to_a_minute() {
        let mut overflows = Overflows::default();
        let pauses = [(); 8].map(|()| overflows.note("a", 1, MonotonicMillis(0)).pause_ms() / 1000);
        assert_eq!(pauses, [0, 2, 4, 8, 16, 32, 60, 60]);
        assert!(overflows.of("a", 2, MonotonicMillis(0)).is_none());
        assert_eq!(overflows.note("a", 1, MonotonicMillis(FORGET_AFTER_MS)).count, 1);
    }
}
