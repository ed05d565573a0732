//! A failover group: standalone nodes that elect their primary over the cluster bus. See docs/guides/groups.md.
//!
//! On the bus a group is a cluster of one shard, whose primary has all slots. The difference is who votes: the members
//! that the shard map lists, whatever their roles. This file has the plain data. `machine::group`
//! has the rules.

use std::fmt;
use std::net::IpAddr;

use super::announced::ClientKind;
use super::node::{Epoch, NodeAddress};
use crate::base::hex::HexId;
use crate::base::member::CopyId;
use crate::config::{Config, Discovery};

/// The `group-*` directives, as far as the state machine follows them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupSettings {
    pub name: String,
    /// How many members the group is meant to have, at least 3.
    pub size: usize,
    pub is_witness: bool,
    /// `replica-announced`.
    pub is_announced: bool,
    /// `group-port` and `group-sentinel-port`. 0 for none.
    pub port: u16,
    pub sentinel_port: u16,
}

impl GroupSettings {
    /// `None` if the node is in no group.
    pub fn of(config: &Config) -> Option<GroupSettings> {
        let hosts_count = || match Discovery::parse(&config.group_members) {
            Ok(Some(Discovery::Hosts(hosts))) => hosts.len(),
            _ => 0,
        };
        config.is_in_group().then(|| GroupSettings {
            name: config.group_name.clone(),
            size: hosts_count().max(config.group_size as usize),
            is_witness: config.group_witness,
            is_announced: config.replica_announced,
            port: config.group_port,
            sentinel_port: config.group_sentinel_port,
        })
    }
}

/// What a node brings to a group that has not formed yet. This decides which node is the first primary.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum StartingRole {
    #[default]
    Empty,
    Witness,
    /// It has loaded keys or function libraries from its files.
    HasKeys,
    /// It is a replica by `replicaof`, of a server that may be outside of the group.
    Following,
    /// It was sent REPLICAOF NO ONE.
    Promoted,
}

impl StartingRole {
    const NAMES: [(StartingRole, &'static str); 5] = [
        (StartingRole::Empty, "empty"),
        (StartingRole::Witness, "witness"),
        (StartingRole::HasKeys, "keys"),
        (StartingRole::Following, "following"),
        (StartingRole::Promoted, "promoted"),
    ];
}

/// What a member says about itself in each ping and pong.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupContact {
    pub name: String,
    /// The origin of its shard map, which tells groups of one name apart. [`CopyId::NONE`] until it has joined one.
    pub origin: CopyId,
    pub starting_role: StartingRole,
    /// It is the confirmed primary, and takes writes.
    pub is_serving: bool,
    pub port: u16,
    pub sentinel_port: u16,
    /// The primary that it knows, with that node's config epoch.
    pub primary: Option<(HexId, Epoch)>,
    /// As a replica, it may be offered to clients.
    pub is_announced: bool,
    /// It is the primary, and is about to close its clients for a planned handover.
    pub is_handing_over: bool,
    /// The digest of users that release 0.15 compares. A later release says 0 while it knows no such member.
    /// `None` from an earlier release, which `auth` refuses.
    pub whole_users_digest: Option<u64>,
    /// Equal on members that know the same about users. Release 0.15 sends none.
    pub users_digest: Option<u64>,
}

impl GroupContact {
    /// Reads what `Display` writes, and passes over the words that later releases add. `None` if the text is damaged.
    pub fn parse(text: &str) -> Option<GroupContact> {
        let words: Vec<&str> = text.split(' ').take(17).collect();
        let [name, origin, role, is_serving, port, sentinel_port, primary, epoch, ..] = words[..] else { return None };
        let number = |place: usize| words.get(place)?.parse::<u64>().ok();
        Some(GroupContact {
            name: name.to_owned(),
            origin: CopyId::parse(origin)?,
            starting_role: StartingRole::NAMES.iter().find(|(_, name)| *name == role)?.0,
            is_serving: is_serving == "1",
            port: port.parse().ok()?,
            sentinel_port: sentinel_port.parse().ok()?,
            primary: HexId::parse(primary.as_bytes()).zip(epoch.parse().ok().map(Epoch)),
            is_announced: number(8)? != 0,
            is_handing_over: number(10)? == 1,
            whole_users_digest: number(15),
            users_digest: number(16),
        })
    }
}

impl fmt::Display for GroupContact {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let GroupContact { name, origin, port, sentinel_port, .. } = self;
        let role = StartingRole::NAMES.iter().find(|(role, _)| *role == self.starting_role).map_or("", |row| row.1);
        write!(out, "{name} {origin} {role} {} {port} {sentinel_port} ", u8::from(self.is_serving))?;
        match self.primary {
            Some((id, epoch)) => write!(out, "{id} {epoch}")?,
            None => write!(out, "- 0")?,
        }
        // The words are read by their positions, of which five are unused.
        write!(out, " {} 0 {} 0 0 0 0", u8::from(self.is_announced), u8::from(self.is_handing_over))?;
        write!(out, " {}", self.whole_users_digest.unwrap_or(0))?;
        self.users_digest.map_or(Ok(()), |digest| write!(out, " {digest}"))
    }
}

/// Whether a group has a primary, as one member sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GroupProgress {
    /// This node has not joined a group yet, for this reason.
    Forming(String),
    NoMajority,
    /// A majority answers, but no primary takes writes.
    NoPrimary,
    Ok,
}

impl GroupProgress {
    /// The word for it in INFO.
    pub fn name(&self) -> &'static str {
        match self {
            GroupProgress::Forming(_) => "forming",
            GroupProgress::NoMajority => "no-majority",
            GroupProgress::NoPrimary => "no-primary",
            GroupProgress::Ok => "ok",
        }
    }

    /// A clause that says what is missing.
    pub fn reason(&self) -> Option<&str> {
        match self {
            GroupProgress::Forming(reason) => Some(reason),
            GroupProgress::NoMajority => Some("no majority of the members answers"),
            GroupProgress::NoPrimary => Some("no primary is confirmed"),
            GroupProgress::Ok => None,
        }
    }
}

/// What a member does in its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberRole {
    Primary,
    /// Also a member that is about to become one, and a former primary that has not heard of its successor.
    Replica,
    Witness,
}

impl MemberRole {
    /// The word for it in INFO.
    pub fn name(self) -> &'static str {
        match self {
            MemberRole::Primary => "primary",
            MemberRole::Replica => "replica",
            MemberRole::Witness => "witness",
        }
    }
}

/// Whether a member answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MemberHealth {
    Up,
    /// It has not answered this node for the node timeout.
    Suspected,
    /// A majority says so.
    Failed,
}

impl MemberHealth {
    /// The word for it in INFO.
    pub fn name(self) -> &'static str {
        match self {
            MemberHealth::Up => "up",
            MemberHealth::Suspected => "suspected",
            MemberHealth::Failed => "failed",
        }
    }
}

/// One member, as this node knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberStatus {
    pub id: HexId,
    pub role: MemberRole,
    pub health: MemberHealth,
    pub is_voter: bool,
    /// Where other members reach it.
    pub address: NodeAddress,
    /// The IP address at which this node's link has reached it, or else the one that it announces. `None` for a name.
    pub ip: Option<IpAddr>,
    /// The host and port that clients are told, in the order of [`ClientKind::ALL`].
    pub endpoints: [(String, u16); ClientKind::ALL.len()],
    pub sentinel_port: u16,
    /// Its replication offset. 0 for a replica without its primary's data.
    pub offset: u64,
    /// It has data of the primary, which may be behind.
    pub has_data: bool,
    /// It is a replica that would stand for election.
    pub is_electable: bool,
    /// As a replica, it may be offered to clients.
    pub is_announced: bool,
    /// The users that it has unlike most members.
    pub differing_users_count: usize,
}

impl MemberStatus {
    /// Whether Sentinel's clients must not use it. They read from replicas, so one without its primary's data is down.
    pub fn is_down(&self) -> bool {
        self.health != MemberHealth::Up || self.role == MemberRole::Replica && !self.has_data
    }
}

/// The value of a line of INFO.
impl fmt::Display for MemberStatus {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let MemberStatus { id, address, offset, .. } = self;
        let (port, tls_port) = (address.port_with(false), address.port_with(true));
        write!(out, "id={id},ip={},port={port},tls_port={tls_port},role={}", address.ip, self.role.name())?;
        let (voter, candidate) = (u8::from(self.is_voter), u8::from(self.is_electable));
        write!(out, ",health={},voter={voter},candidate={candidate},offset={offset}", self.health.name())?;
        write!(out, ",differing_users={}", self.differing_users_count)
    }
}

/// A group, as one of its members sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupStatus {
    pub name: String,
    pub progress: GroupProgress,
    /// The config epoch of the primary. It grows with each failover.
    pub epoch: Epoch,
    pub node_timeout_ms: u64,
    /// How many members vote, and how many of those answer. This node has not met all of them at times.
    pub voters_count: usize,
    pub reachable_count: usize,
    /// This node is the first.
    pub members: Vec<MemberStatus>,
}

impl GroupStatus {
    /// How many votes elect a primary.
    pub fn quorum(&self) -> usize {
        self.voters_count / 2 + 1
    }

    /// The member that was last known to be the primary, whether or not it serves.
    pub fn primary(&self) -> Option<&MemberStatus> {
        self.members.iter().find(|member| member.role == MemberRole::Primary)
    }

    /// The primary, if clients may be sent to it.
    pub fn serving_primary(&self) -> Option<&MemberStatus> {
        self.primary().filter(|_| self.progress == GroupProgress::Ok)
    }
}

/// Where the clients of `group-port` must go.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Route {
    /// No primary is confirmed, so they wait.
    #[default]
    Nowhere,
    Here,
    /// To the `group-port` of this member. Its address is `None` while it is not known.
    Member(HexId, Option<std::net::SocketAddr>),
    /// This member is handing over. It closes the clients that it has, and new ones wait for its successor.
    HandingOver(HexId),
}

/// How many connections the ports of a group have on this node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PortFigures {
    /// Clients of `group-port` whose bytes go to another member.
    pub forwarded_count: usize,
    /// Clients of `group-port` that wait for a primary, or have sent nothing yet.
    pub waiting_count: usize,
    pub sentinel_count: usize,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_contact_is_read_as_it_was_written_and_later_words_are_passed_over() {
        for (starting_role, _) in StartingRole::NAMES {
            for primary in [None, Some((HexId::ZEROS, Epoch(7)))] {
                let contact = GroupContact {
                    name: "jobs".to_owned(),
                    origin: CopyId::parse("1f").unwrap(),
                    starting_role,
                    is_serving: primary.is_some(),
                    port: 6380,
                    sentinel_port: 26379,
                    primary,
                    is_announced: primary.is_none(),
                    is_handing_over: primary.is_some(),
                    whole_users_digest: Some(5),
                    users_digest: primary.map(|_| 6),
                };
                assert_eq!(GroupContact::parse(&format!("{contact} later")), Some(contact));
            }
        }
        assert_eq!(GroupContact::parse("jobs 0 empty 0 70000 0 - 0 1 0 0 0 6 7 8 9"), None);
        assert_eq!(GroupContact::parse("jobs 0 empty"), None);
    }
}
