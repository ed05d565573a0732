//! What each consumer holds on this core, and the allowances that follow for the node (`base::allowances`).

use super::measure::size;
use super::state::CoreMemory;
use crate::base::allowances::{Allowances, data_limit_bytes};
use crate::base::consumers::{ByConsumer, Consumer};
use crate::engine::view::NodeView;

/// The other cores learn of a holding that has changed by so much. So small requests touch no shared counter.
const BATCH_BYTES: i64 = 64 << 10;

/// What one consumer holds on one core, and what the ledger has of that.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Holding {
    bytes: i64,
    entered_bytes: i64,
}

impl CoreMemory {
    /// Sets what a consumer holds on this core. It can be negative, if the core has taken over what another has allocated.
    #[inline]
    pub fn hold(&mut self, consumer: Consumer, bytes: i64) {
        let own = &mut self.own_holdings[consumer];
        own.bytes = bytes;
        let change_bytes = bytes - own.entered_bytes;
        if change_bytes.abs() >= BATCH_BYTES || bytes == 0 && change_bytes != 0 {
            own.entered_bytes = bytes;
            self.ledger.add_held(consumer, change_bytes);
        }
    }

    /// What a consumer holds on this core.
    pub fn held_bytes(&self, consumer: Consumer) -> usize {
        size(self.own_holdings[consumer].bytes)
    }

    /// What the consumers of the whole node hold, without the small changes of other cores.
    pub fn holdings(&self) -> ByConsumer<u64> {
        ByConsumer::from_rows(|row| {
            let own = self.own_holdings[row.consumer];
            size(self.ledger.held_by(row.consumer) + own.bytes - own.entered_bytes) as u64
        })
    }

    /// Whether the garbage of all Lua machines leaves no room for as much again.
    pub fn must_collect_scripts(&self) -> bool {
        self.work.is_on() && size(self.ledger.held_by(Consumer::Scripts)) > self.room_bytes()
    }

    /// Divides the room that the node has now.
    pub(in crate::engine) fn allowances(&self, view: &NodeView) -> Allowances {
        let limit_bytes = data_limit_bytes(view.config.maxmemory.bytes, self.system_bytes).min(self.system_bytes);
        let free_bytes = if self.work.is_on() { self.room_bytes() as u64 } else { u64::MAX };
        Allowances::new(limit_bytes, &self.holdings(), free_bytes)
    }
}
