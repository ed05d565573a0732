//! The end of each step: what follows from what was just learned.

use super::{Action, Following, Machine, Now};
use crate::base::slot::{Slot, SlotSet};
use crate::cluster::node::NodeIndex;

impl Machine {
    /// Draws the conclusions of a step. To be called after every event, before the actions are taken.
    pub fn settle(&mut self, now: Now) {
        self.tend_manual_failover(now);
        self.tend_election(now);
        self.drop_lost_slots();
        self.follow_primary();
        if self.is_unpublished {
            self.report_open_slots();
        }
        if std::mem::take(&mut self.is_unjudged) && self.state.evaluate(now.ms) {
            self.is_unpublished = true;
        }
        if std::mem::take(&mut self.has_news) {
            self.broadcast_pong(|_, _| true);
        }
    }

    /// This node has loaded its files, and has keys of these slots. Those of slots that it had given away since the files were written go
    /// again. What a replica has is its primary's affair. `coming`: slots that are on their way here as a whole.
    pub fn note_loaded(&mut self, with_keys: &SlotSet, coming: &SlotSet) {
        let is_old = |slot: &Slot| self.state.was_given_away(*slot);
        let old: SlotSet = with_keys.without(coming).iter().filter(is_old).collect();
        if self.state.myself().is_primary() && !old.is_empty() {
            tracing::info!(
                "{} slots have gone to other nodes since the files were written: their keys go",
                old.count()
            );
            self.lost_slots.get_or_insert_default().extend(old.iter());
        }
    }

    /// Keys of slots that now are another's. Where this node has become a replica, all its data are replaced anyway.
    fn drop_lost_slots(&mut self) {
        let Some(slots) = self.lost_slots.take() else { return };
        let is_lost =
            |slot: &Slot| self.state.owner(*slot) != Some(NodeIndex::MYSELF) && !self.state.is_importing(*slot);
        let slots: SlotSet = slots.iter().filter(is_lost).collect();
        if self.state.myself().is_primary() && !slots.is_empty() {
            self.state.given_away.extend(slots.iter());
            // Files that are being written may have keys of a slot that came back and leaves again.
            if let Some(before) = &mut self.given_away_before {
                **before = before.without(&slots);
            }
            self.is_unsaved = true;
            self.actions.push(Action::DropKeys(Box::new(slots)));
        }
    }

    /// This node begins to write its files anew.
    pub fn begin_files(&mut self) {
        self.given_away_before = Some(Box::new(self.state.given_away.clone())).filter(|slots| !slots.is_empty());
    }

    /// The files are there, and nothing reads the old ones any more.
    pub fn end_files(&mut self) {
        if let Some(slots) = self.given_away_before.take() {
            // On the disk at once: keys that come to such a slot again may be there before the next write of nodes.conf.
            self.keep_copy();
            self.state.given_away = self.state.given_away.without(&slots);
        }
    }

    /// Copies whom this node should, or nobody.
    fn follow_primary(&mut self) {
        let myself = self.state.myself();
        let wanted = match myself.primary.map(|primary| self.state.node(primary)) {
            Some(primary) => {
                let Some(port) = primary.address.port_for_replica(self.state.settings.tls_replication) else { return };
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
