//! Keeps the subscriptions stored once, although each core changes its own copy of their table.
//!
//! After changes, core 0 *offers* its copy to the other working cores. They adopt the parts that equal their own, and free
//! those. An offer never changes what a core sees, so it needs no place in the order and wakes nobody.
//!
//! For a request with many names, the offer would come too late. So its core sends a *preview* of the result ahead.

use super::message::Message;
use crate::base::core_id::CoreId;
use crate::base::immutable::Immutable;
use crate::base::trie::Adopt;
use crate::commands::pubsub::subscribed_kind;
use crate::engine::call::Call;
use crate::engine::core::Core;
use crate::engine::subscriptions::{Kind, Subscriptions};
use crate::runtime::cores::mesh::Mesh;

/// An offer is due at once when `Subscriptions::changed_bytes` has grown by this much. Otherwise it waits for the tick.
const URGENT_BYTES: u64 = 8 << 10;
/// With many names, all cores together may change so many bytes for each, which is about a quarter of their memory.
const URGENT_BYTES_PER_NAME: usize = 48;

/// A request with so many names has a preview.
const PREVIEW_NAMES_MIN: usize = 1000;

/// If this request subscribes to many names, sends a preview to the other working cores, and returns it for this one.
pub fn send_preview(core: &Core, mesh: &mut Mesh<Message>, call: &Call<'_>) -> Option<Immutable<Subscriptions>> {
    if call.args.len() <= PREVIEW_NAMES_MIN || core.view.active_cores == 1 {
        return None;
    }
    let preview =
        core.clients.subscriptions.preview(subscribed_kind(call.command.spec())?, &call.args, call.caller.client);
    mesh.announce(|| Message::SubscriptionsPreview(preview.clone()));
    Some(preview)
}

/// One core's offers.
#[derive(Default)]
pub struct Offers {
    /// On core 0: those that another core may still have. So their memory is freed by the core that is charged for it.
    made: Vec<Immutable<Subscriptions>>,
    /// On other cores: the last one. It may have come before the changes that it contains.
    received: Option<Immutable<Subscriptions>>,
    /// `Subscriptions::changed_bytes` at the last offer or adoption.
    shared_at_bytes: u64,
}

impl Offers {
    /// Makes an offer if this is core 0, and its subscriptions have changed much.
    pub fn after_change(&mut self, core: &Core, mesh: &mut Mesh<Message>) {
        // The changes after an offer must copy their nodes again. The copy of the standby core alone is not worth that.
        if core.view.active_cores > 1 {
            let names_count: usize = [Kind::Channel, Kind::Pattern, Kind::Shard]
                .map(|kind| core.clients.subscriptions.names_count(kind))
                .iter()
                .sum();
            let share_bytes = names_count * URGENT_BYTES_PER_NAME / mesh.working_count();
            self.make(core, mesh, URGENT_BYTES.max(share_bytes as u64));
        }
    }

    /// Makes an offer if this is core 0, and its subscriptions have changed at all.
    pub fn tick(&mut self, core: &Core, mesh: &mut Mesh<Message>) {
        self.make(core, mesh, 1);
    }

    /// Adopts an offer of core 0.
    pub fn receive(&mut self, own: &mut Subscriptions, offer: Immutable<Subscriptions>) {
        own.adopt(&offer);
        self.shared_at_bytes = own.changed_bytes();
        self.received = Some(offer);
    }

    /// Adopts the last offer again, if this core has made changes since.
    pub fn catch_up(&mut self, own: &mut Subscriptions) {
        if let Some(offer) = self.received.take_if(|_| own.changed_bytes() != self.shared_at_bytes) {
            self.receive(own, offer);
        }
    }

    fn make(&mut self, core: &Core, mesh: &mut Mesh<Message>, changed_bytes_min: u64) {
        // The cores give offers up in their order.
        let unused_count = self.made.iter().take_while(|offer| !offer.is_shared()).count();
        self.made.drain(..unused_count);
        let changed_bytes = core.clients.subscriptions.changed_bytes();
        let is_due = changed_bytes >= self.shared_at_bytes + changed_bytes_min;
        if is_due && core.view.id == CoreId::FIRST && core.view.facts.cores_count > 1 {
            self.shared_at_bytes = changed_bytes;
            let offer = Immutable::new(core.clients.subscriptions.clone());
            mesh.announce(|| Message::Subscriptions(offer.clone()));
            self.made.push(offer);
        }
    }
}
