//! How all members of a group get its key.
//!
//! The primary draws a key if no member has one. Each member sends its key to the voters that lack it, masked for their link.
//! A group draws a second key only while all members with the first are away. The key with the lower id then stays.

use super::facts::is_member;
use super::message::AuthMessage;
use super::rules::Basis;
use super::{Admission, Authenticator, Stage};
use crate::cluster::group_key::{GroupKey, KeyId};
use crate::cluster::machine::{Fact, Machine};
use crate::cluster::state::ClusterState;
use crate::cluster::view::GroupRole;

impl Authenticator {
    /// Periodic work: draws the key, and sends it to members.
    pub(super) fn share_key(&mut self, machine: &mut Machine) {
        if machine.state().group_key.is_none() && machine.state().group_role() == GroupRole::Serving {
            let has_key = |stage: &Stage| matches!(stage, Stage::Admitted(admission) if admission.group_key.is_some());
            if !self.links.values().any(has_key) {
                machine.note(Fact::GroupKey(GroupKey(self.process.draw())));
            }
        }
        let state = machine.state();
        let Some(key) = &state.group_key else { return };
        let (id, mut messages) = (key.id(), Vec::new());
        for (link, stage) in &mut self.links {
            if let Stage::Admitted(admission) = stage
                && let Some(session) = &admission.session
                && admission.group_key.is_none_or(|known| id < known)
                && is_member(state, &admission.node)
                && has_joined(state, admission)
            {
                admission.group_key = Some(id);
                messages.push((*link, AuthMessage::Key { id, masked: session.outgoing.mask_key(key) }));
            }
        }
        messages.iter().for_each(|(link, message)| self.send(*link, message));
    }

    /// Takes over the key that a member has sent, unless this node has a better one.
    pub(super) fn take_key(&self, machine: &mut Machine, admission: &Admission, id: KeyId, masked: [u8; 32]) {
        let state = machine.state();
        let is_wanted = state.map().is_group() && state.group_key.as_ref().is_none_or(|own| id < own.id());
        // The sender may be a voter of a later version of the map, and sends the key only once.
        let is_known = is_member(state, &admission.node) || has_joined(state, admission);
        let is_trusted = admission.basis != Basis::Myself && is_known && self.holds(state, admission);
        let session = admission.session.as_ref().filter(|_| is_wanted && is_trusted);
        if let Some(key) = session.and_then(|session| session.incoming.unmask_key(id, masked)) {
            machine.note(Fact::GroupKey(key));
        }
    }
}

/// Whether the other end of a link has joined this group. No other node takes a key.
fn has_joined(state: &ClusterState, admission: &Admission) -> bool {
    let told = state.find(&admission.node).and_then(|index| state.node(index).contact.group.as_ref());
    told.is_some_and(|told| told.origin == state.map().origin)
}
