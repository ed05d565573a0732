//! What waits on one core for the watermark: when the core wakes for it, and how much may wait. `ordering` releases it.

use super::message::Message;
use crate::base::guards::Guard;
use crate::engine::core::Core;
use crate::engine::stalls::Stalls;
use crate::engine::view::NodeView;
use crate::engine::write_log::journal::Journal;
use crate::persistence::aof::budget::transit_bytes_max;
use crate::runtime::cores::merge::Merge;
use crate::runtime::cores::mesh::Mesh;

/// Core 0 merges about so many bytes in a turn. A replica gets one send a turn, and would starve if many cores made turns longer.
pub const SECTION_BYTES: usize = 512 << 10;

/// One core's merge of messages. That of records is in its journal.
pub struct Merging {
    pub messages: Merge<Message>,
    /// The watermark from before the last reading, until all envelopes below that reading have been opened.
    pub watermark: Option<u64>,
}

impl Merging {
    pub fn new(cores_count: usize) -> Merging {
        Merging { messages: Merge::new(cores_count), watermark: None }
    }

    /// Whether records or messages wait here for the watermark.
    #[inline]
    pub fn has_waiting(&self, core: &Core, mesh: &Mesh<Message>) -> bool {
        !self.messages.is_empty() || core.log.journal.ordering.is_merging() || mesh.records.has_published()
    }

    /// Announces that the watermark must wake this core, unless it polls. Returns false if something can be released already.
    #[cold]
    pub fn await_watermark(&self, core: &Core, mesh: &Mesh<Message>) -> bool {
        if mesh.records.is_polling() || mesh.records.has_published() {
            return mesh.records.is_polling();
        }
        mesh.order.await_watermark(true);
        let firsts =
            [self.messages.first().map(|(timestamp, _)| timestamp), core.log.journal.ordering.first_unmerged()];
        firsts.into_iter().flatten().min().is_none_or(|first| first.ns > mesh.order.watermark())
    }

    /// Decides whether core 0 polls for records while it sleeps. Returns true if it must start the timer for that.
    #[inline]
    pub fn plan_poll(&mut self, core: &Core, mesh: &mut Mesh<Message>) -> bool {
        // Somebody waits for the merge: a message, a reply, or a client in WAIT. Or it is behind.
        mesh.records.plan_poll(|| {
            !self.messages.is_empty()
                || core.log.journal.ordering.unmerged_bytes() > SECTION_BYTES
                || core.log.is_sync_primary()
                || core.log.journal.has_file() && !core.view.config.cluster_enabled
                || core.node.as_ref().is_some_and(|node| node.replication.replicas.is_awaited())
        })
    }

    /// Lets the senders of the opened envelopes send more, unless too much waits here.
    pub fn confirm_envelopes(&mut self, core: &Core, mesh: &mut Mesh<Message>) {
        if self.messages.len_bytes() + core.log.journal.ordering.unmerged_bytes() <= 2 * behind_bytes(&core.view) {
            mesh.confirm();
        }
    }
}

/// Writers wait when core 0 has more bytes than this to merge, until half of them are left. This limit holds for the whole node,
/// so their wait and the lag of replicas do not grow with the number of cores.
fn behind_bytes(view: &NodeView) -> usize {
    transit_bytes_max(&view.config, view.allowances(), 1)
}

/// Tells all cores when the merge falls behind, and when it has caught up. It is never behind because of records above
/// the watermark alone: that may advance only when the writers go on.
pub fn limit_writers(
    stalls: &mut Stalls,
    journal: &Journal,
    view: &NodeView,
    mesh: &mut Mesh<Message>,
    watermark: u64,
) {
    let ordering = &journal.ordering;
    let was_behind = stalls.has(Guard::Merge);
    let is_behind = ordering.unmerged_bytes() > if was_behind { behind_bytes(view) / 2 } else { behind_bytes(view) }
        && ordering.first_unmerged().is_some_and(|first| first.ns <= watermark);
    if stalls.set(Guard::Merge, is_behind) {
        mesh.send_to_others(|| Message::MergeIsBehind(is_behind));
    }
}
