//! What a member of a failover group tells INFO, Sentinel's clients and `group-port`, and the failovers that they order.

use std::net::{IpAddr, SocketAddr};

use super::{GroupState, meetings, voters};
use crate::base::leadership::Condition;
use crate::cluster::announced::ClientKind;
use crate::cluster::group::{GroupProgress, GroupStatus, MemberHealth, MemberRole, MemberStatus, Route, StartingRole};
use crate::cluster::machine::data::Report;
use crate::cluster::machine::scope::Reader;
use crate::cluster::node::{ClusterNode, NodeIndex};
use crate::cluster::queries::is_up;
use crate::cluster::queries::may_take_over;
use crate::cluster::state::ClusterState;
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

/// Finds the IP address at which a member is reached.
pub type IpOf<'m> = &'m dyn Fn(&ClusterNode) -> Option<IpAddr>;

/// The replica that must take over at an order: the one at this host and port, or else the one with the usual users and the most data.
///
/// # Errors
/// No replica could win the election now.
pub fn choose_replica(
    reader: Reader<'_, GroupState>,
    target: Option<(&str, i64)>,
) -> Result<NodeIndex, GroupFailoverRefusal> {
    if reader.others.is_in_manual_failover {
        return Err(GroupFailoverRefusal::InProgress);
    }
    if !reader.state.reaches_majority() {
        return Err(GroupFailoverRefusal::NoMajority);
    }
    let is_candidate = |index: &NodeIndex| {
        let member = member_status(reader, &|_| None, *index);
        let own = [false, true].map(|is_tls| (member.address.ip.clone(), member.address.port_with(is_tls)));
        let mut places = member.endpoints.iter().chain(&own).map(|(host, port)| (host.as_str(), i64::from(*port)));
        member.is_electable && target.is_none_or(|target| places.any(|place| place == target))
    };
    let copy = |index: &NodeIndex| data_of(reader, reader.state.node(*index)).copy();
    let has_usual_users =
        |index: &NodeIndex| reader.state.group_users.differing_count(&reader.state.node(*index).id) == 0;
    let has_primary = voters::serving_member(reader.state).is_some_and(|index| is_up(reader.state.node(index)));
    let compare = |one: &NodeIndex, other: &NodeIndex| {
        let (by_users, by_data) = (has_usual_users(one).cmp(&has_usual_users(other)), copy(one).compare(&copy(other)));
        // While the primary serves, the replica catches up before it takes over.
        if has_primary { by_users.then(by_data) } else { by_data.then(by_users) }
    };
    let best = reader.state.indexes().filter(is_candidate).max_by(compare);
    best.ok_or(GroupFailoverRefusal::NoReplica)
}

/// The group as this node sees it. `None` in a cluster.
pub fn group_status(reader: Reader<'_, GroupState>, ip_of: IpOf<'_>) -> Option<GroupStatus> {
    let (settings, primary) = (reader.state.settings.group.as_ref()?, voters::primary_of_group(reader.state));
    let known = reader.state.indexes().filter(|index| !reader.state.node(*index).is_in_handshake());
    let members: Vec<MemberStatus> = known.map(|index| member_status(reader, ip_of, index)).collect();
    // A member that is still loading has no links, and knows the others only from nodes.conf.
    let has_started = reader.others.data.files().is_some();
    let answers =
        |(place, one): &(usize, &MemberStatus)| one.health == MemberHealth::Up && (has_started || *place == 0);
    let reachable_count = members.iter().enumerate().filter(answers).filter(|(_, one)| one.is_voter).count();
    let progress = match () {
        () if !reader.state.map().is_group() => GroupProgress::Forming(reader.own.reason_for_forming(reader.state)),
        () if voters::serving_member(reader.state).is_some() => GroupProgress::Ok,
        () if reachable_count < reader.state.quorum() => GroupProgress::NoMajority,
        () => GroupProgress::NoPrimary,
    };
    Some(GroupStatus {
        name: settings.name.clone(),
        progress,
        epoch: primary.map(|primary| reader.state.node(primary).config_epoch()).unwrap_or_default(),
        node_timeout_ms: reader.state.timeout_ms(),
        voters_count: reader.state.map().group.len(),
        reachable_count,
        members,
    })
}

fn member_status(reader: Reader<'_, GroupState>, ip_of: IpOf<'_>, index: NodeIndex) -> MemberStatus {
    let node = reader.state.node(index);
    let told = if node.is_myself() { meetings::own_group_contact(reader.state) } else { node.contact.group.clone() };
    let role = match &told {
        _ if voters::primary_of_group(reader.state) == Some(index) => MemberRole::Primary,
        Some(told) if told.starting_role == StartingRole::Witness => MemberRole::Witness,
        _ => MemberRole::Replica,
    };
    let health = match () {
        () if node.has_failed() => MemberHealth::Failed,
        () if node.is_unreachable() => MemberHealth::Suspected,
        () => MemberHealth::Up,
    };
    let endpoint = |client: ClientKind| {
        let has_name = reader.state.endpoint_type() == EndpointType::Hostname && !node.hostname.is_empty();
        let host = if has_name { &node.hostname } else { node.client_ip(client) };
        (host.to_owned(), node.client_port(client.is_tls))
    };
    let report = data_of(reader, node);
    MemberStatus {
        differing_users_count: reader.state.group_users.differing_count(&node.id),
        id: node.id,
        role,
        health,
        is_voter: reader.state.is_voter(node),
        address: node.address.clone(),
        ip: ip_of(node),
        endpoints: ClientKind::ALL.map(endpoint),
        is_announced: told.as_ref().is_none_or(|told| told.is_announced),
        sentinel_port: told.map_or(0, |told| told.sentinel_port),
        offset: report.standing.offset,
        has_data: matches!(report.copy().condition, Condition::Current | Condition::Outdated),
        is_electable: is_electable(reader, node),
    }
}

fn data_of(reader: Reader<'_, GroupState>, node: &ClusterNode) -> Report {
    let told = Report { standing: node.contact.standing, lifecycle: node.contact.lifecycle };
    if node.is_myself() { reader.others.report(reader.state) } else { told }
}

/// Whether a member is a replica that is up, and would stand for election.
fn is_electable(reader: Reader<'_, GroupState>, node: &ClusterNode) -> bool {
    let is_willing = if node.is_myself() { !reader.state.settings.no_failover } else { may_take_over(node) };
    let follows =
        node.is_replica() && node.primary().is_some() && node.primary() == voters::primary_of_group(reader.state);
    follows && is_willing && !data_of(reader, node).standing.stands_back
}

/// Where the clients of `group-port` must go.
pub fn group_route(reader: Reader<'_, GroupState>, ip_of: IpOf<'_>) -> Route {
    let Some(node) = voters::serving_member(reader.state).map(|index| reader.state.node(index)) else {
        return Route::Nowhere;
    };
    let has_told = node.contact.group.as_ref().is_some_and(|told| told.is_handing_over);
    if has_told || node.is_myself() && reader.state.outlook.is_handing_over {
        return Route::HandingOver(node.id);
    }
    if node.is_myself() {
        return Route::Here;
    }
    let port = node.contact.group.as_ref().map(|told| told.port).filter(|port| *port != 0);
    Route::Member(node.id, ip_of(node).zip(port).map(|(ip, port)| SocketAddr::new(ip, port)))
}
