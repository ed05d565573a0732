//! What a member of a failover group tells INFO, Sentinel's clients and `group-port`, and the failovers that they order.

use std::net::{IpAddr, SocketAddr};

use super::{GroupState, meetings, voters};
use crate::base::leadership::Condition;
use crate::cluster::announced::ClientKind;
use crate::cluster::group::{GroupProgress, GroupStatus, MemberHealth, MemberRole, MemberStatus, Route, StartingRole};
use crate::cluster::machine::failover::{FailoverKind, FailoverRefusal, may_take_over};
use crate::cluster::machine::{Machine, Now, data, peers, step};
use crate::cluster::message::Body;
use crate::cluster::node::{ClusterNode, NodeIndex};
use crate::cluster::standing::{Lifecycle, Standing};
use crate::cluster::state::ClusterState;
use crate::cluster::sync::message::SyncMessage;
use crate::config::EndpointType;

/// Why a member cannot have a replica take over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupFailoverRefusal {
    InProgress,
    NoMajority,
    /// No replica, or not the one that was named, is up and has the data.
    NoReplica,
}

impl GroupFailoverRefusal {
    /// The error reply, with Sentinel's code.
    pub fn error(self) -> &'static str {
        match self {
            GroupFailoverRefusal::InProgress => "INPROG Failover already in progress",
            GroupFailoverRefusal::NoMajority => "NOQUORUM No majority of the group answers",
            GroupFailoverRefusal::NoReplica => "NOGOODSLAVE No suitable replica to promote",
        }
    }
}

impl GroupState {
    fn reason_for_forming(&self, state: &ClusterState) -> String {
        match self.founder(state).map(|id| state.find(&id).map(|index| state.node(index))) {
            Ok(Some(node)) if !node.is_myself() => {
                format!("the member at {} must found the group. See its INFO group", node.log_name())
            }
            Ok(_) => "the members are voting".to_owned(),
            Err(reason) => reason,
        }
    }
}

impl Machine {
    /// Has a replica take over: the one at this host and port, or else the one with the most data.
    ///
    /// # Errors
    /// No replica could win the election now.
    pub fn order_failover(&mut self, now: Now, target: Option<(&str, i64)>) -> Result<(), GroupFailoverRefusal> {
        if self.failover.is_in_manual_failover() {
            return Err(GroupFailoverRefusal::InProgress);
        }
        if !self.state.reaches_majority() {
            return Err(GroupFailoverRefusal::NoMajority);
        }
        let is_candidate = |index: &NodeIndex| {
            let member = member_status(self, *index);
            let own = [false, true].map(|is_tls| (member.address.ip.clone(), member.address.port_with(is_tls)));
            let mut places = member.endpoints.iter().chain(&own).map(|(host, port)| (host.as_str(), i64::from(*port)));
            member.is_electable && target.is_none_or(|target| places.any(|place| place == target))
        };
        let copy = |index: &NodeIndex| {
            let (standing, lifecycle) = data_of(self, self.state.node(*index));
            standing.copy(lifecycle)
        };
        let best = self.state.indexes().filter(is_candidate).max_by(|one, other| copy(one).compare(&copy(other)));
        match best.ok_or(GroupFailoverRefusal::NoReplica)? {
            NodeIndex::MYSELF => take_over_by_order(self, now).map_err(|_| GroupFailoverRefusal::NoReplica),
            replica => {
                peers::send_to(self, replica, Body::Sync(Box::new(SyncMessage::TakeOver)));
                Ok(())
            }
        }
    }
}

/// The group as this node sees it. `None` in a cluster.
pub fn group_status(machine: &Machine) -> Option<GroupStatus> {
    let (settings, primary) = (machine.state.settings.group.as_ref()?, voters::primary_of_group(&machine.state));
    let known = machine.state.indexes().filter(|index| !machine.state.node(*index).is_in_handshake());
    let members: Vec<MemberStatus> = known.map(|index| member_status(machine, index)).collect();
    // A member that is still loading has no links, and knows the others only from nodes.conf.
    let has_started = machine.data.files().is_some();
    let answers =
        |(place, one): &(usize, &MemberStatus)| one.health == MemberHealth::Up && (has_started || *place == 0);
    let reachable_count = members.iter().enumerate().filter(answers).filter(|(_, one)| one.is_voter).count();
    let progress = match () {
        () if !machine.state.map().is_group() => {
            GroupProgress::Forming(machine.group.reason_for_forming(&machine.state))
        }
        () if voters::serving_member(&machine.state).is_some() => GroupProgress::Ok,
        () if reachable_count < machine.state.quorum() => GroupProgress::NoMajority,
        () => GroupProgress::NoPrimary,
    };
    Some(GroupStatus {
        name: settings.name.clone(),
        progress,
        epoch: primary.map(|primary| machine.state.node(primary).config_epoch).unwrap_or_default(),
        node_timeout_ms: machine.state.timeout_ms(),
        voters_count: machine.state.map().group.len(),
        reachable_count,
        members,
    })
}

/// The link has the IP address of a member that announces a name.
fn ip_of(machine: &Machine, node: &ClusterNode) -> Option<IpAddr> {
    let link = node.contact.link.and_then(|link| machine.peers.link(link)).filter(|link| link.is_up);
    link.map_or(&node.address.ip, |link| &link.ends.peer_ip).parse().ok()
}

fn member_status(machine: &Machine, index: NodeIndex) -> MemberStatus {
    let node = machine.state.node(index);
    let told = if node.is_myself() { meetings::own_group_contact(&machine.state) } else { node.contact.group.clone() };
    let role = match &told {
        _ if voters::primary_of_group(&machine.state) == Some(index) => MemberRole::Primary,
        Some(told) if told.starting_role == StartingRole::Witness => MemberRole::Witness,
        _ => MemberRole::Replica,
    };
    let health = match () {
        () if node.has_failed() => MemberHealth::Failed,
        () if node.is_unreachable() => MemberHealth::Suspected,
        () => MemberHealth::Up,
    };
    let endpoint = |client: ClientKind| {
        let has_name = machine.state.endpoint_type() == EndpointType::Hostname && !node.hostname.is_empty();
        let host = if has_name { &node.hostname } else { node.client_ip(client) };
        (host.to_owned(), node.client_port(client.is_tls))
    };
    let (standing, lifecycle) = data_of(machine, node);
    MemberStatus {
        id: node.id,
        role,
        health,
        is_voter: machine.state.is_voter(node),
        address: node.address.clone(),
        ip: ip_of(machine, node),
        endpoints: ClientKind::ALL.map(endpoint),
        is_announced: told.as_ref().is_none_or(|told| told.is_announced),
        sentinel_port: told.map_or(0, |told| told.sentinel_port),
        offset: standing.offset,
        has_data: matches!(standing.copy(lifecycle).condition, Condition::Current | Condition::Outdated),
        is_electable: is_electable(machine, node),
    }
}

fn data_of(machine: &Machine, node: &ClusterNode) -> (Standing, Lifecycle) {
    if node.is_myself() {
        let data::Report { standing, lifecycle } = step::report(machine);
        (standing, lifecycle)
    } else {
        (node.contact.standing, node.contact.lifecycle)
    }
}

/// Whether a member is a replica that is up, and would stand for election.
fn is_electable(machine: &Machine, node: &ClusterNode) -> bool {
    let is_willing = if node.is_myself() { !machine.state.settings.no_failover } else { may_take_over(node) };
    let follows =
        node.is_replica() && node.primary.is_some() && node.primary == voters::primary_of_group(&machine.state);
    follows && is_willing && !data_of(machine, node).0.stands_back
}

/// Where the clients of `group-port` must go.
pub fn group_route(machine: &Machine) -> Route {
    let Some(node) = voters::serving_member(&machine.state).map(|index| machine.state.node(index)) else {
        return Route::Nowhere;
    };
    let has_told = node.contact.group.as_ref().is_some_and(|told| told.is_handing_over);
    if has_told || node.is_myself() && machine.state.outlook.is_handing_over {
        return Route::HandingOver(node.id);
    }
    if node.is_myself() {
        return Route::Here;
    }
    let port = node.contact.group.as_ref().map(|told| told.port).filter(|port| *port != 0);
    Route::Member(node.id, ip_of(machine, node).zip(port).map(|(ip, port)| SocketAddr::new(ip, port)))
}

/// Begins a manual failover, with the primary's help unless that has failed.
pub fn take_over_by_order(machine: &mut Machine, now: Now) -> Result<(), FailoverRefusal> {
    // A primary that has returned keeps the flag of its failure for a while, and takes writes.
    let is_gone = |primary: &ClusterNode| {
        primary.has_failed() && now.ms.saturating_sub(primary.contact.answered_ms) > machine.state.timeout_ms() / 2
    };
    match machine.state.myself().primary.is_some_and(|primary| is_gone(machine.state.node(primary))) {
        _ if machine.failover.is_in_manual_failover() => Ok(()),
        true => machine.fail_over(now, FailoverKind::Force),
        false => machine.fail_over(now, FailoverKind::Ordered),
    }
}
