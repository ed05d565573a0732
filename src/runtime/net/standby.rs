//! Decides when core 1 accepts clients in place of a busy core 0. It has no socket and no clock.
//!
//! Core 1 sleeps until a client arrives. If clients still wait one interval later, it sends core 0 a probe. While that
//! has no answer, core 1 accepts. So an idle node does nothing for this, and a busy one a little in each interval.

use std::time::Duration;

/// The time between two checks.
pub const CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// Core 1 accepts when so many checks have found no answer. One is too few: the whole process may have been stopped.
const SILENT_CHECKS_MIN: u32 = 2;
/// A core 0 that is silent for longer is not busy, but hangs. Core 1 then accepts no more, so that every kind of health
/// check fails.
const SILENCE_MAX_MS: u64 = 5_000;

/// What core 1 does after a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// Sleep until a client waits.
    AwaitClients,
    /// Send a probe, and check again after an interval.
    Probe,
    /// Check again after an interval.
    Check,
}

/// What core 1 knows about core 0.
#[derive(Default)]
pub struct Standby {
    /// While core 0 has not answered a probe: the checks since it was sent.
    checks_count: Option<u32>,
}

impl Standby {
    /// Whether core 1 accepts a client that arrives now. If not, it checks after an interval.
    /// `silent_ms` is the time since core 0's last tick.
    pub fn accepts(&self, silent_ms: u64) -> bool {
        self.checks_count.is_some_and(|count| count >= SILENT_CHECKS_MIN) && silent_ms < SILENCE_MAX_MS
    }

    /// Handles the end of an interval.
    pub fn check(&mut self, do_clients_wait: bool) -> Next {
        match &mut self.checks_count {
            Some(count) => {
                *count = count.saturating_add(1);
                if *count < SILENT_CHECKS_MIN { Next::Check } else { Next::AwaitClients }
            }
            None if do_clients_wait => {
                self.checks_count = Some(0);
                Next::Probe
            }
            None => Next::AwaitClients,
        }
    }

    /// Handles core 0's answer to the probe.
    pub fn on_answer(&mut self) {
        self.checks_count = None;
    }
}
