//! What a member of a failover group tells INFO, Sentinel's clients and `group-port`, and the failovers that they order.

use std::net::{IpAddr, SocketAddr};

use super::handover::may_take_over;
use super::{FailoverKind, FailoverRefusal, Machine, Now};
use crate::base::leadership::Condition;
use crate::cluster::announced::ClientKind;
use crate::cluster::group::{GroupProgress, GroupStatus, MemberHealth, MemberRole, MemberStatus, Route, StartingRole};
use crate::cluster::message::Body;
use crate::cluster::node::{ClusterNode, NodeIndex};
use crate::cluster::standing::{Lifecycle, Standing};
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

impl Machine {
    /// The group as this node sees it. `None` in a cluster.
    pub fn group_status(&self) -> Option<GroupStatus> {
        let (settings, primary) = (self.state.settings.group.as_ref()?, self.primary_of_group());
        let known = self.state.indexes().filter(|index| !self.state.node(*index).is_in_handshake());
        let members: Vec<MemberStatus> = known.map(|index| self.member_status(index)).collect();
        let reachable_count = members.iter().filter(|one| one.is_voter && one.health == MemberHealth::Up).count();
        let progress = match () {
            () if !self.state.map().is_group() => GroupProgress::Forming(self.reason_for_forming()),
            () if self.serving_member().is_some() => GroupProgress::Ok,
            () if reachable_count < self.state.quorum() => GroupProgress::NoMajority,
            () => GroupProgress::NoPrimary,
        };
        Some(GroupStatus {
            name: settings.name.clone(),
            progress,
            epoch: primary.map(|primary| self.state.node(primary).config_epoch).unwrap_or_default(),
            node_timeout_ms: self.timeout_ms(),
            voters_count: self.state.map().group.len(),
            reachable_count,
            members,
        })
    }

    fn reason_for_forming(&self) -> String {
        match self.founder().map(|id| self.state.find(&id).map(|index| self.state.node(index))) {
            Ok(Some(node)) if !node.is_myself() => {
                format!("the member at {} must found the group. See its INFO group", node.log_name())
            }
            Ok(_) => "the members are voting".to_owned(),
            Err(reason) => reason,
        }
    }

    /// The link has the IP address of a member that announces a name.
    fn ip_of(&self, node: &ClusterNode) -> Option<IpAddr> {
        let link = node.contact.link.and_then(|link| self.links.get(&link)).filter(|link| link.is_up);
        link.map_or(&node.address.ip, |link| &link.ends.peer_ip).parse().ok()
    }

    fn member_status(&self, index: NodeIndex) -> MemberStatus {
        let node = self.state.node(index);
        let told = if node.is_myself() { self.own_group_contact() } else { node.contact.group.clone() };
        let role = match &told {
            _ if self.primary_of_group() == Some(index) => MemberRole::Primary,
            Some(told) if told.starting_role == StartingRole::Witness => MemberRole::Witness,
            _ => MemberRole::Replica,
        };
        let health = match () {
            () if node.has_failed() => MemberHealth::Failed,
            () if node.is_unreachable() => MemberHealth::Suspected,
            () => MemberHealth::Up,
        };
        let endpoint = |client: ClientKind| {
            let has_name = self.state.endpoint_type() == EndpointType::Hostname && !node.hostname.is_empty();
            let host = if has_name { &node.hostname } else { node.client_ip(client) };
            (host.to_owned(), node.client_port(client.is_tls))
        };
        let (standing, lifecycle) = self.data_of(node);
        MemberStatus {
            id: node.id,
            role,
            health,
            is_voter: self.state.is_voter(node),
            address: node.address.clone(),
            ip: self.ip_of(node),
            endpoints: ClientKind::ALL.map(endpoint),
            sentinel_port: told.map_or(0, |told| told.sentinel_port),
            offset: standing.offset,
            has_data: matches!(standing.copy(lifecycle).condition, Condition::Current | Condition::Outdated),
            is_electable: self.is_electable(node),
        }
    }

    fn data_of(&self, node: &ClusterNode) -> (Standing, Lifecycle) {
        if node.is_myself() {
            (self.standing(), self.lifecycle())
        } else {
            (node.contact.standing, node.contact.lifecycle)
        }
    }

    /// Whether a member is a replica that is up, and would stand for election.
    fn is_electable(&self, node: &ClusterNode) -> bool {
        let is_willing = if node.is_myself() { !self.state.settings.no_failover } else { may_take_over(node) };
        let follows = node.is_replica() && node.primary.is_some() && node.primary == self.primary_of_group();
        follows && is_willing && !self.data_of(node).0.stands_back
    }

    /// Where the clients of `group-port` must go.
    pub fn group_route(&self) -> Route {
        let Some(node) = self.serving_member().map(|index| self.state.node(index)) else { return Route::Nowhere };
        if node.is_myself() {
            return Route::Here;
        }
        let port = node.contact.group.as_ref().map(|told| told.port).filter(|port| *port != 0);
        Route::Member(node.id, self.ip_of(node).zip(port).map(|(ip, port)| SocketAddr::new(ip, port)))
    }

    /// Has a replica take over: the one at this host and port, or else the one with the most data.
    ///
    /// # Errors
    /// No replica could win the election now.
    pub fn order_failover(&mut self, now: Now, target: Option<(&str, i64)>) -> Result<(), GroupFailoverRefusal> {
        if self.manual.is_some() {
            return Err(GroupFailoverRefusal::InProgress);
        }
        if !self.reaches_majority() {
            return Err(GroupFailoverRefusal::NoMajority);
        }
        let is_candidate = |index: &NodeIndex| {
            let member = self.member_status(*index);
            let own = [false, true].map(|is_tls| (member.address.ip.clone(), member.address.port_with(is_tls)));
            let mut places = member.endpoints.iter().chain(&own).map(|(host, port)| (host.as_str(), i64::from(*port)));
            member.is_electable && target.is_none_or(|target| places.any(|place| place == target))
        };
        let copy = |index: &NodeIndex| {
            let (standing, lifecycle) = self.data_of(self.state.node(*index));
            standing.copy(lifecycle)
        };
        let best = self.state.indexes().filter(is_candidate).max_by(|one, other| copy(one).compare(&copy(other)));
        match best.ok_or(GroupFailoverRefusal::NoReplica)? {
            NodeIndex::MYSELF => self.take_over_by_order(now).map_err(|_| GroupFailoverRefusal::NoReplica),
            replica => {
                self.send_to(replica, Body::Sync(Box::new(SyncMessage::TakeOver)));
                Ok(())
            }
        }
    }

    /// Begins a manual failover, with the primary's help unless that has failed.
    pub(super) fn take_over_by_order(&mut self, now: Now) -> Result<(), FailoverRefusal> {
        // A primary that has returned keeps the flag of its failure for a while, and takes writes.
        let is_gone = |primary: &ClusterNode| {
            primary.has_failed() && now.ms.saturating_sub(primary.contact.answered_ms) > self.timeout_ms() / 2
        };
        match self.state.myself().primary.is_some_and(|primary| is_gone(self.state.node(primary))) {
            _ if self.manual.is_some() => Ok(()),
            true => self.fail_over(now, FailoverKind::Force),
            false => self.fail_over(now, FailoverKind::Ordered),
        }
    }
}
