//! What a rule of one part may use, if it needs no other part.

use super::Machine;
use super::outbox::Outbox;
use super::ownership::Ownership;
use super::peers::Peers;
use crate::base::random::Random;
use crate::cluster::state::ClusterState;

/// A part's own state, and what all parts share. The rule leaves what follows in the outbox.
pub(super) struct Scope<'m, Part> {
    pub own: &'m mut Part,
    pub state: &'m mut ClusterState,
    pub random: &'m mut Random,
    pub outbox: &'m mut Outbox,
}

impl Machine {
    pub(super) fn peers_scope(&mut self) -> Scope<'_, Peers> {
        Scope { own: &mut self.peers, state: &mut self.state, random: &mut self.random, outbox: &mut self.outbox }
    }

    pub(super) fn ownership_scope(&mut self) -> Scope<'_, Ownership> {
        Scope { own: &mut self.ownership, state: &mut self.state, random: &mut self.random, outbox: &mut self.outbox }
    }
}
