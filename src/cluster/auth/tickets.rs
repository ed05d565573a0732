//! How a member replicates when its `masterauth` is refused, as during a change of the password in the files.
//!
//! It logs in with a ticket, which both ends derive from the group's key and from the link that the primary has dialled. So only
//! the process at the member's address has the ticket, and only while that link lasts. The key alone is not enough: the member
//! must be a voter with data, and must have shown a password or a certificate since it became one. And its address must be in
//! `group-members`, because a copy of its volume takes its place while it is down.

use std::collections::BTreeSet;

use super::session::{Direction, Session, Subject};
use super::{Authenticator, Reached, Stage};
use crate::acl::PasswordDigest;
use crate::base::hex::{self, HexId};
use crate::cluster::group_users::UserEvent;
use crate::cluster::machine::{Fact, LinkId, Machine, Now};
use crate::cluster::state::ClusterState;
use crate::cluster::view::GroupRole;

impl Authenticator {
    /// Periodic work of the primary: tells the group which voters have shown a password or a certificate.
    pub(super) fn note_trusted(&self, machine: &mut Machine, now: Now) {
        let state = machine.state();
        if state.group_role() != GroupRole::Serving {
            return;
        }
        let logged_in = self.links.values().filter_map(|stage| match stage {
            Stage::Admitted(admission) if admission.has_login => Some(admission.node),
            _ => None,
        });
        let known = state.group_users.trusted();
        let mut trusted: BTreeSet<HexId> = logged_in.chain(known.iter().copied()).chain([state.myself().id]).collect();
        trusted.retain(|member| state.map().group.contains(member));
        if trusted != *known {
            let at_ms = u64::try_from(now.unix.get()).unwrap_or(0);
            machine.note(Fact::Users { event: UserEvent::Trusted(trusted), at_ms });
        }
    }

    /// The digests of the tickets with which members may replicate from this node now.
    pub fn accepted_tickets(&self, machine: &Machine) -> Vec<PasswordDigest> {
        let (state, users) = (machine.state(), &machine.state().group_users);
        let may_replicate =
            |member: &&HexId| state.map().group.contains(member) && users.has_data(member) == Some(true);
        let ticket = |member: &HexId| {
            let dialled = state.node(state.find(member)?).contact.link?;
            let session = self.session_with(*member, dialled)?;
            let is_listed = |at: &Reached| at.process == session.peer && machine.group().lists(&at.ip, at.bus_port);
            ticket_of(state, &session.outgoing).filter(|_| self.reached.iter().any(is_listed))
        };
        users.trusted().iter().filter(may_replicate).filter_map(ticket).map(|text| PasswordDigest::of(&text)).collect()
    }

    /// This node's ticket for its primary. `None` outside of a group, and while the primary has no link to this node.
    pub fn own_ticket(&self, state: &ClusterState) -> Option<Vec<u8>> {
        let primary = state.node(state.myself().primary()?);
        ticket_of(state, &self.session_with(primary.id, primary.contact.inbound?)?.incoming)
    }

    fn session_with(&self, member: HexId, link: LinkId) -> Option<&Session> {
        let Stage::Admitted(admission) = self.links.get(&link)? else { return None };
        admission.session.as_ref().filter(|_| admission.node == member)
    }
}

fn ticket_of(state: &ClusterState, from_primary: &Direction) -> Option<Vec<u8>> {
    let mut ticket = Vec::new();
    hex::encode(&from_primary.tag(Subject::Ticket(state.group_key.as_ref()?)), &mut ticket);
    Some(ticket)
}
