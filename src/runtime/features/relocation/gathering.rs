//! Slots that must be on core 0, whatever the load and `active-cores` say. Core 0 decides that.

use super::{has_orders, order, state_mut};
use crate::base::core_id::CoreId;
use crate::base::slot::Slot;
use crate::engine::relocation::{Layout, Relocation};
use crate::runtime::features::host::Host;
use crate::runtime::features::loading;

/// Why all slots must be on core 0 now, for the log and INFO.
pub fn reason(host: &impl Host) -> Option<&'static str> {
    (!host.core().view.cluster.enabled && loading::is_asked_for_commands(host))
        .then_some("append-only files are loaded")
}

/// `layout`, with no more cores for slots than there may be now.
pub fn limit(host: &impl Host, layout: Layout) -> Layout {
    if reason(host).is_some() { Layout { slot_cores: 1, ..layout } } else { layout }
}

/// Orders that these slots move to core 0, and stay there.
pub fn gather_slots(host: &mut impl Host, slots: &[Slot]) {
    let homes = slots.iter().map(|slot| (*slot, CoreId::FIRST));
    match state_mut(host).orders.last_waiting() {
        Some(relocation) => relocation.homes.extend(homes),
        None => order(host, Relocation { homes: homes.collect(), ..Relocation::default() }, None),
    }
}

/// Orders a relocation if the slots are spread, and must not be.
pub(super) fn order_if_due(host: &mut impl Host) {
    if let Some(reason) = reason(host).filter(|_| host.core().view.are_slots_spread() && !has_orders(host)) {
        let layout = Some(Layout { slot_cores: 1, ..Layout::present(&host.core().view) });
        order(host, Relocation { layout, reason, ..Relocation::default() }, None);
    }
}
