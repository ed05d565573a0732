//! The memory that large writes and scripts will need. Neither can stop halfway, so the room must be there before they run.

use super::available::size;
use super::ledger::Ledger;
use super::limit_cut::{Container, LimitCut};
use super::snapshot_room::SnapshotRoom;
use super::state::CoreMemory;
use crate::base::clock::Clock;
use crate::base::consumers::Consumer;
use crate::config::BytesOrPercent;
use crate::engine::view::NodeView;
use crate::keyspace::EvictionRule;

/// After a long script, the next ones are expected to take much memory for so long.
const LONG_SCRIPTS_MS: u64 = 1000;
/// A guess of what a script will write is at most this fraction of the container.
const GUESS_DIVISOR: usize = 8;

/// The long scripts that have lately run on any core.
#[derive(Clone, Copy, Debug, Default)]
pub struct LongScripts {
    /// Until this monotonic millisecond, each script counts as a large request.
    pub end_ms: u64,
    /// The most that one of them has allocated outside of Lua: in keys, and for files and other nodes.
    pub written_bytes: usize,
}

impl LongScripts {
    pub(super) fn recent(ledger: &dyn Ledger, clock: &Clock) -> LongScripts {
        let known = ledger.long_scripts();
        if clock.monotonic_us() / 1000 < known.end_ms { known } else { LongScripts::default() }
    }
}

/// What one core expects.
#[derive(Default)]
pub(super) struct Forecast {
    /// What its clients or the primary have sent of large writes and transactions, and these will copy when they run.
    pub incoming_bytes: usize,
    /// How often the journal, its readers and a snapshot need those bytes again.
    recorded_copies_count: usize,
    /// On core 0.
    limit_cut: LimitCut,
    pub snapshot: SnapshotRoom,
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
            self.ledger.enter_expected(self.ledger.limit_cut_bytes() as i64);
        }
    }

    /// What the large writes that are arriving on all cores will copy when they run: to their keys, and for files and other
    /// nodes. The next long script counts too.
    pub(super) fn forecast_bytes(&self, clock: &Clock) -> usize {
        let incoming_bytes = size(self.ledger.settle_incoming(self.work.forecast.incoming_bytes as i64));
        // The keys that a script's writes evict may have to be saved first.
        let script_bytes = LongScripts::recent(&*self.ledger, clock).written_bytes / 2 * 3;
        incoming_bytes * (1 + self.work.forecast.recorded_copies_count) + script_bytes
    }

    /// How far below `maxmemory` eviction must go: the `limit_cut`, and room for those writes, because no key is evicted while
    /// they run. This is 0 unless the container lacks room.
    pub(super) fn expected_bytes(&self, view: &NodeView, clock: &Clock, data_bytes: usize, used_bytes: usize) -> usize {
        let config = &view.config;
        if config.maxmemory.bytes == 0 || EvictionRule::of(config.maxmemory_policy).is_none() {
            return 0;
        }
        let (copies_bytes, cut_bytes) = (self.forecast_bytes(clock), self.ledger.limit_cut_bytes());
        if copies_bytes == 0 {
            return cut_bytes;
        }
        let room_bytes = self.unshared_room_beside(view, data_bytes.max(config.maxmemory.bytes as usize));
        let lacking_bytes = (used_bytes + copies_bytes).saturating_sub(room_bytes - room_bytes / 8);
        (lacking_bytes.min(copies_bytes) + cut_bytes).min(config.maxmemory.bytes as usize / 2)
    }

    /// Adapts the `limit_cut` to a measurement of the container (core 0).
    pub(super) fn set_limit_cut(&mut self, now_ms: u64, container: Container, maxmemory_bytes: usize) {
        let bytes = self.work.forecast.limit_cut.follow(now_ms, container, maxmemory_bytes);
        if bytes != self.ledger.limit_cut_bytes() {
            self.ledger.enter_limit_cut(bytes);
            self.ledger.enter_expected(bytes as i64);
        }
    }
}

/// Scripts.
impl CoreMemory {
    /// Notes that a script runs for long, or that it has allocated so many bytes outside of Lua.
    pub(in crate::engine) fn note_long_script(&self, clock: &Clock, written_bytes: usize) {
        let end_ms = clock.monotonic_us() / 1000 + LONG_SCRIPTS_MS;
        let known = LongScripts::recent(&*self.ledger, clock);
        // Scripts that write little do not keep the figure of a large one alive.
        if written_bytes >= known.written_bytes / 2 && (written_bytes, end_ms) != (known.written_bytes, known.end_ms) {
            self.ledger.enter_long_scripts(LongScripts { end_ms, written_bytes });
        }
    }

    /// Notes that a script is about to run which may store so many bytes. No earlier one may have shown what it needs.
    pub(in crate::engine) fn expect_script(&self, clock: &Clock, stored_bytes: usize) {
        let bytes = stored_bytes.saturating_mul(1 + self.work.forecast.recorded_copies_count);
        if LongScripts::recent(&*self.ledger, clock).written_bytes == 0 {
            self.note_long_script(clock, bytes.min(self.system_bytes as usize / GUESS_DIVISOR));
        }
    }

    /// Whether such a script has lately run.
    pub(in crate::engine) fn has_long_scripts(&self, clock: &Clock) -> bool {
        LongScripts::recent(&*self.ledger, clock).end_ms != 0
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
