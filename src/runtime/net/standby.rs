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

/// A probe that core 0 has not answered.
struct Probe {
    /// In monotonic milliseconds.
    sent_ms: u64,
    checks_count: u32,
}

/// What core 1 knows about core 0.
#[derive(Default)]
pub struct Standby {
    probe: Option<Probe>,
}

impl Standby {
    /// Whether core 1 accepts a client that arrives now. If not, it checks after an interval.
    pub fn accepts(&self, now_ms: u64) -> bool {
        self.probe.as_ref().is_some_and(|probe| {
            probe.checks_count >= SILENT_CHECKS_MIN && now_ms.saturating_sub(probe.sent_ms) < SILENCE_MAX_MS
        })
    }

    /// Handles the end of an interval.
    pub fn check(&mut self, do_clients_wait: bool, now_ms: u64) -> Next {
        match &mut self.probe {
            Some(probe) => {
                probe.checks_count = probe.checks_count.saturating_add(1);
                if probe.checks_count < SILENT_CHECKS_MIN { Next::Check } else { Next::AwaitClients }
            }
            None if do_clients_wait => {
                self.probe = Some(Probe { sent_ms: now_ms, checks_count: 0 });
                Next::Probe
            }
            None => Next::AwaitClients,
        }
    }

    /// Handles core 0's answer to the probe.
    pub fn on_answer(&mut self) {
        self.probe = None;
    }
}
