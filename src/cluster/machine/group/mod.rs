//! The part `group`: what only the members of a failover group do. They find each other (`meetings`), found the group and
//! choose its voters (`voters`), agree on its `users`, and describe it to clients (`status`).

mod meetings;
mod status;
mod users;
mod voters;

pub use status::GroupFailoverRefusal;

pub(super) use meetings::{is_needed_for_data, is_of_own_group, own_group_contact};
pub(super) use status::{choose_replica, group_route, group_status};
pub(super) use users::{
    answer_for_users, ask_voters_for_users, compare_users, merge_users, record_users, tick_users, users_for,
};
pub(super) use voters::{
    follow_primary_of_group, note_new_voters, note_starting_role, plan_takeover, takes_replicaof, wanted_voters,
};

use std::collections::BTreeSet;

use crate::base::hex::HexId;
use crate::cluster::group_users::SharedUsers;
use crate::cluster::node::NodeAddress;

/// What a member knows of its group beside nodes.conf.
#[derive(Clone, Debug, Default)]
pub(super) struct GroupState {
    listed: Vec<Listed>,
    /// Every name in `group-members` has an address.
    are_names_resolved: bool,
    /// This node has loaded keys or function libraries at its start.
    has_data: bool,
    /// This node was sent REPLICAOF NO ONE before its group had formed.
    is_promoted: bool,
    /// The users among which this primary has last looked for needless commands.
    reviewed_users: SharedUsers,
    /// The voters that were asked for users since they last answered a ping.
    asked_for_users: BTreeSet<HexId>,
}

/// One address of `group-members`.
#[derive(Clone, Debug)]
struct Listed {
    ip: String,
    bus_port: u16,
    /// The member that has last answered a handshake there.
    member: Option<HexId>,
    /// When a node of a cluster or of another group has last answered there, in monotonic milliseconds.
    stranger_ms: Option<u64>,
    /// Why the last link to it has failed the authentication.
    refusal: Option<&'static str>,
}

impl Listed {
    fn is_at(&self, address: &NodeAddress) -> bool {
        self.ip == address.ip && self.bus_port == address.bus_port
    }
}

impl GroupState {
    pub(super) fn note_loaded_keys(&mut self, has_keys: bool) {
        self.has_data = has_keys;
    }

    /// Whether this node was sent REPLICAOF NO ONE before its group had formed.
    pub(super) fn is_promoted(&self) -> bool {
        self.is_promoted
    }
}
