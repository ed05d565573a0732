//! The end of each step: what follows from what was just learned.

use super::{Action, Following, Machine, Now};
use crate::base::slot::{Slot, SlotSet};
use crate::cluster::node::NodeIndex;

impl Machine {
    /// Draws the conclusions of a step. To be called after every event, before the actions are taken.
    pub fn settle(&mut self, now: Now) {
        self.note_starting_role();
        self.ping_stored_members(now);
        self.tend_manual_failover(now);
        self.tend_election(now);
        self.tend_sync(now);
        self.follow_primary_of_group(now);
        self.drop_lost_slots();
        self.follow_primary();
        self.report_new_map();
        if self.is_unpublished {
            self.report_open_slots();
        }
        if std::mem::take(&mut self.is_unjudged) && self.state.evaluate(now.ms) {
            self.is_unpublished = true;
            // The other members of a group send clients here, or stop doing so.
            self.has_news |= self.state.is_in_group();
        }
        if std::mem::take(&mut self.has_news) {
            self.broadcast_pong(|_, _| true);
        }
    }

    /// Keys of slots that now are another's. Where this node has become a replica, all its data are replaced anyway.
    fn drop_lost_slots(&mut self) {
        let Some(slots) = self.lost_slots.take() else { return };
        let is_lost =
            |slot: &Slot| self.state.owner(*slot) != Some(NodeIndex::MYSELF) && !self.state.is_importing(*slot);
        let slots: SlotSet = slots.iter().filter(is_lost).collect();
        if self.state.myself().is_primary() && !slots.is_empty() {
            self.actions.push(Action::DropKeys(Box::new(slots)));
        }
    }

    /// Copies whom this node should, or nobody.
    fn follow_primary(&mut self) {
        let myself = self.state.myself();
        let wanted = match myself.primary.map(|primary| self.state.node(primary)) {
            Some(primary) => {
                // Without an address the last one is kept. If there is none, the node is a replica all the same.
                let port = primary.address.port_for_replica(self.state.settings.tls_replication);
                let Some(port) = port.or(self.following.is_none().then_some(0)) else { return };
                Some(Following { id: primary.id, ip: primary.address.ip.clone(), port })
            }
            None if myself.is_replica() => return,
            None => None,
        };
        if wanted == self.following {
            return;
        }
        self.actions.push(match &wanted {
            Some(Following { ip, port, .. }) => {
                Action::Follow { ip: ip.clone(), port: *port, is_heir: self.has_handed_over }
            }
            None => Action::Lead,
        });
        self.following = wanted;
    }
}
