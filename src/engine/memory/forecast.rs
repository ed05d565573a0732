//! The memory that large writes and scripts will need. Neither can stop halfway, so the room must be there before they run.

use super::available::size;
use super::state::CoreMemory;
use crate::base::clock::Clock;
use crate::base::consumers::Consumer;
use crate::config::BytesOrPercent;
use crate::engine::view::NodeView;
use crate::keyspace::EvictionRule;

/// After a long script, the next ones are expected to take much memory for so long.
const LONG_SCRIPTS_MS: u64 = 1000;

/// What one core expects.
#[derive(Default)]
pub(super) struct Forecast {
    /// What its clients have sent of large writes and transactions, and these will copy when they run.
    pub incoming_bytes: usize,
    /// How often the journal, its readers and a snapshot need those bytes again.
    recorded_copies_count: usize,
    /// Until this monotonic millisecond, each script counts as a large request.
    long_scripts_end_ms: u64,
}

impl Forecast {
    pub fn has_incoming(&self) -> bool {
        self.incoming_bytes > 0
    }
}

/// Large writes.
impl CoreMemory {
    /// Takes the number of copies that files and other nodes need of a write.
    pub(in crate::engine) fn set_recorded_copies(&mut self, count: usize) {
        self.work.forecast.recorded_copies_count = count;
    }

    /// Comes before a large request or a transaction runs. What it stores is data, so eviction must not expect it as well.
    #[inline]
    pub fn forget_incoming(&mut self) {
        if std::mem::take(&mut self.work.forecast.incoming_bytes) != 0 {
            self.ledger.settle_incoming(0);
            self.ledger.enter_expected(0);
        }
    }

    /// What the large writes that are arriving on all cores will copy when they run: to their keys, and for files and other nodes.
    pub(super) fn incoming_copies_bytes(&self) -> usize {
        size(self.ledger.settle_incoming(self.work.forecast.incoming_bytes as i64))
            * (1 + self.work.forecast.recorded_copies_count)
    }

    /// How much eviction must free before those writes run, because no key is evicted meanwhile. This is 0 unless the
    /// container lacks the room for the copies.
    pub(super) fn expected_bytes(&self, view: &NodeView, data_bytes: usize, used_bytes: usize) -> usize {
        let config = &view.config;
        let copies_bytes = self.incoming_copies_bytes();
        if copies_bytes == 0 || config.maxmemory.bytes == 0 || EvictionRule::of(config.maxmemory_policy).is_none() {
            return 0;
        }
        let room_bytes = self.unshared_room_beside(view, data_bytes.max(config.maxmemory.bytes as usize));
        let lacking_bytes = (used_bytes + copies_bytes).saturating_sub(room_bytes - room_bytes / 8);
        lacking_bytes.min(copies_bytes).min(config.maxmemory.bytes as usize / 2)
    }
}

/// Scripts.
impl CoreMemory {
    /// Notes that a script runs for long.
    pub(in crate::engine) fn note_long_script(&mut self, clock: &Clock) {
        self.work.forecast.long_scripts_end_ms = clock.monotonic_us() / 1000 + LONG_SCRIPTS_MS;
    }

    /// Whether such a script has lately run on this core.
    pub(in crate::engine) fn has_long_scripts(&self, clock: &Clock) -> bool {
        clock.monotonic_us() / 1000 < self.work.forecast.long_scripts_end_ms
    }

    /// Whether the `brake` needs a measurement before each script, because one alone may write much.
    #[inline]
    pub fn watches_scripts(&self, clock: &Clock) -> bool {
        self.brake.is_watching() && self.has_long_scripts(clock)
    }

    /// Whether a script that has not written must end, because it has allocated so many bytes in Lua. Redis has no such limit, so
    /// a script fails only for a budget in bytes, or to save the process. Its reservation must be up to date.
    pub fn is_script_too_large(&self, view: &NodeView, grown_bytes: usize) -> bool {
        match view.config.maxmemory_work {
            Some(BytesOrPercent::Bytes(_)) => grown_bytes > self.hard_limit_bytes(view),
            // Each core may run a script, and a table that grows is copied.
            Some(BytesOrPercent::Percent(_)) | None => {
                grown_bytes > self.hard_limit_bytes(view) / view.active_cores
                    && grown_bytes / 2 > self.last_room_bytes(view)
            }
        }
    }

    /// Whether the garbage of all Lua machines leaves no room for as much again.
    pub fn must_collect_scripts(&self, view: &NodeView) -> bool {
        self.work.is_on() && size(self.ledger.reserved_bytes(Consumer::Scripts)) > self.unshared_room_bytes(view)
    }
}
