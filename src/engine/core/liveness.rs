//! Whether all cores are alive. A node is as healthy as its slowest core.
//!
//! A core shows life with each tick, while it runs a script, and while it waits for other cores. Any other long command
//! makes it *stuck*. A primary with replicas then says nothing on the bus, as if core 0 ran that command. So a failover does
//! not depend on which core has the key. A core that waits for its disk still ticks, and one that
//! has stopped ticking shows life as soon as it wakes.

use super::Core;
use crate::base::clock::Clock;
use crate::engine::memory::Posted;

/// A core is overdue when its sign of life is later than this.
const DELAY_MAX_MS: u64 = 300;

impl Core {
    /// Shows that this core is alive at `now_ms`, in monotonic milliseconds. The next sign is due a tick later.
    pub fn promise_life(&self, now_ms: u64) {
        self.memory.ledger().post(Posted::LifeDueMs, now_ms + 1000 / u64::from(self.view.config.hz.clamp(1, 500)));
    }

    /// This core owes no sign of life until its next promise.
    pub fn withdraw_promise(&self) {
        self.memory.ledger().post(Posted::LifeDueMs, 0);
    }

    /// Shows life while this core has no turn: in a script, at the barrier, and while its keys are lent. `turn` is the
    /// time of its last turn. After `repl-timeout` it gives up, so that a replica takes over from a script without end.
    pub fn show_life(&mut self, turn: Clock) {
        if !self.view.cluster.has_bus() {
            return;
        }
        let now = Clock::read();
        let now_ms = now.monotonic_us() / 1000;
        let busy_ms = now_ms.saturating_sub(turn.monotonic_us() / 1000);
        if busy_ms == 0 || busy_ms > u64::from(self.view.config.repl_timeout) * 1000 {
            return;
        }
        self.promise_life(now_ms);
        let speaks =
            self.node.is_some() && !(self.view.replication.has_replicas && self.overdue_since_ms(now_ms).is_some());
        if let Some(node) = self.node.as_mut().filter(|_| speaks) {
            node.show_life(&turn, now);
        }
    }

    /// When the slowest core should have shown life, if it is overdue.
    fn overdue_since_ms(&self, now_ms: u64) -> Option<u64> {
        Some(self.memory.ledger().posted(Posted::LifeDueMs))
            .filter(|due_ms| *due_ms > 0 && now_ms > due_ms + DELAY_MAX_MS)
    }
}

/// Finds stuck cores for core 0.
#[derive(Default)]
pub struct Watchdog {
    /// What the last check has found.
    overdue_since_ms: Option<u64>,
}

impl Watchdog {
    /// Returns true if a core was overdue at the last check, and has not shown life since. One check would also blame
    /// the cores of a process that has just been resumed, and several cores that are slow in turn.
    pub fn finds_stuck_core(&mut self, core: &Core) -> bool {
        let overdue_since_ms = core.overdue_since_ms(core.time.clock.monotonic_us() / 1000);
        std::mem::replace(&mut self.overdue_since_ms, overdue_since_ms) == overdue_since_ms
            && overdue_since_ms.is_some()
    }
}
