//! The part `peers`: the other nodes, and the bus that leads to them.
//!
//! `links` opens connections and pings, `packets` finds out who has sent a packet, and `sending` encodes those of this
//! node. `meetings` and `gossip` add and remove members, and `failure` finds out which of them are down. `grace` delays
//! that after a partition. `host_names` finds members at new addresses. `duplicates` keeps a second process with a member's id
//! out, `vacancies` lets it in once the first has gone, and `stand_in` makes it give way again. `confirmation` asks whether the
//! slots of a returning primary are still its own.

mod confirmation;
mod duplicates;
mod failure;
mod faults;
mod gossip;
mod grace;
mod host_names;
mod links;
mod meetings;
mod packets;
mod presence;
mod sending;
mod stand_in;
mod vacancies;

pub use faults::{BusFaults, PacketFilter};
pub use links::{harmless_standstill_ms, standstill_ms};
pub use meetings::MeetRefusal;

pub(super) use confirmation::{note_confirmation, note_correction, tick_confirmations};
pub(super) use duplicates::{may_replicate, next_released_packet, note_new_id, screen_packet};
pub(super) use failure::{handle_fail, note_pong, reports_count};
pub(super) use faults::kill_links;
pub(super) use gossip::{handle_bans, handle_member_gossip};
pub(super) use grace::tick_grace;
pub(super) use host_names::tick_host_names;
pub(super) use links::{
    close as close_link, close_all_links, link_damaged, link_down, link_overran, link_up, notice_standstill, reconnect,
    redial, relink, remove_node, show_life, tick_links,
};
pub(super) use meetings::{meet, note_own_keys, tick_group_meetings, tick_meetings};
pub(super) use packets::{
    PingKind, accept_packet, confirm_identity, handle_request, is_late, note_header, note_inbound, note_member_key,
    note_sender, turn_away,
};
pub(super) use presence::{is_rejoining, tick_presence};
pub(super) use sending::{publish, send_packets};
pub(super) use stand_in::{note_first_files, tick_stand_in};
pub(super) use vacancies::{handle_clone, tell_last_files, tick_inquiries};

#[cfg(test)]
pub(super) use gossip::{gossip_for, handle_extensions};

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::{BusStats, Ends, LinkId, Now};
use crate::base::clock::UnixMillis;
use crate::base::hex::HexId;
use crate::base::random::Random;
use crate::cluster::node::{ClusterNode, NodeIndex};
use crate::cluster::standing::ProcessMark;
use crate::cluster::state::ClusterState;
use duplicates::Duplicates;
use host_names::Searches;
use presence::Presence;

/// The links, and what this node keeps about the bus as a whole. What it knows of one node is in that node's `Contact`.
#[derive(Clone)]
pub(super) struct Peers {
    /// In order, like all that is walked here: the same events must give the same actions.
    links: BTreeMap<LinkId, Link>,
    last_link: u64,
    /// Forgotten nodes that must not come back yet (CLUSTER FORGET).
    banned: BTreeMap<HexId, Ban>,
    presence: Presence,
    duplicates: Duplicates,
    searches: Searches,
    ticks: u64,
    ticked_ms: u64,
    /// Until when this node has sent signs of life without a long gap since its last tick, in monotonic milliseconds.
    shown_life_ms: u64,
    /// When the grace period after a partition ends, in monotonic milliseconds.
    grace_until_ms: Option<u64>,
    /// All members have been told once that this node is no longer empty.
    has_announced_keys: bool,
    /// Counts pings, so that no ping names the same node twice.
    pings: u64,
    /// Random, so that the nodes of a cluster ping different nodes first.
    ping_phase: u64,
    stats: BusStats,
    faults: BusFaults,
}

/// A connection of the cluster bus, as the machine knows it.
#[derive(Clone, Debug)]
pub struct Link {
    /// The node at the other end, if it is known.
    pub node: Option<NodeIndex>,
    /// The id that the other end gave when it was not a member.
    stranger: Option<HexId>,
    /// The process at the other end, if it has told its mark.
    process: Option<ProcessMark>,
    /// How long this node has waited for the connection to open.
    connect_ms: u64,
    /// Whether a packet has arrived.
    is_heard: bool,
    /// How many PINGs and MEETs have arrived, at most 255. A node sends the second one after an answer from the node that
    /// it expects. Other packets prove nothing: they also go to the former owner of this node's address.
    pings_count: u8,
    /// Whether the other end has opened the connection.
    pub is_inbound: bool,
    /// The port to which this node has opened it. `None` for an inbound link.
    pub dialled_port: Option<u16>,
    /// Whether it is possible to write to the connection.
    pub is_up: bool,
    pub created_ms: u64,
    pub created: UnixMillis,
    /// The addresses of both ends. For an outgoing connection, they are known when it is up.
    pub ends: Ends,
}

/// The ban of a forgotten node.
#[derive(Clone, Copy, Debug)]
struct Ban {
    /// When the ban ends, in monotonic milliseconds.
    until_ms: u64,
    /// Only nodes on links up to this one are told of the ban. A node that has been restarted since then has a newer
    /// link. It may have been ordered to accept the banned node again, and would not remember that. `None`: the node
    /// that got the order tells the others.
    told_up_to: Option<LinkId>,
}

impl Peers {
    pub(super) fn new(now: Now, random: &mut Random) -> Peers {
        let first_ping = random.next_u64() >> 32;
        Peers {
            links: BTreeMap::new(),
            last_link: 0,
            banned: BTreeMap::new(),
            presence: Presence::default(),
            duplicates: Duplicates::new(now, first_ping),
            searches: Searches::new(),
            ticks: 0,
            ticked_ms: now.ms,
            shown_life_ms: 0,
            grace_until_ms: None,
            has_announced_keys: false,
            pings: first_ping,
            ping_phase: first_ping,
            stats: BusStats::default(),
            faults: BusFaults::default(),
        }
    }

    /// The id that the next link will get.
    pub(super) fn next_link_id(&self) -> LinkId {
        LinkId(self.last_link + 1)
    }

    pub(super) fn is_banned(&self, id: &HexId) -> bool {
        self.banned.contains_key(id)
    }

    /// Bans a node at an operator's order. The nodes on the present links are told.
    pub(super) fn ban(&mut self, state: &ClusterState, now: Now, id: HexId) {
        let until_ms = now.ms + state.settings.ban_ms;
        self.banned.insert(id, Ban { until_ms, told_up_to: Some(LinkId(self.last_link)) });
    }

    pub(super) fn lift_bans(&mut self) {
        self.banned.clear();
    }

    /// Counts a tick, and ends the bans whose time is over.
    pub(super) fn note_tick(&mut self, now: Now) {
        self.ticked_ms = now.ms;
        self.ticks += 1;
        self.banned.retain(|_, ban| ban.until_ms > now.ms);
    }

    /// All connections, in no particular order.
    pub(super) fn links(&self) -> impl Iterator<Item = (LinkId, &Link)> {
        self.links.iter().map(|(id, link)| (*id, link))
    }

    pub(super) fn link(&self, id: LinkId) -> Option<&Link> {
        self.links.get(&id)
    }

    /// The node that this node has opened a link to. `None` for an inbound link.
    pub(super) fn dialled_node(&self, id: LinkId) -> Option<NodeIndex> {
        self.link(id).filter(|link| !link.is_inbound)?.node
    }

    /// The IP address at which a node is reached. The link has that of a member that announces a name.
    pub(super) fn ip_of(&self, node: &ClusterNode) -> Option<IpAddr> {
        let link = node.contact.link.and_then(|link| self.link(link)).filter(|link| link.is_up);
        link.map_or(&node.address.ip, |link| &link.ends.peer_ip).parse().ok()
    }

    /// Whether a silent node may be paused, loading or cut off. One that has ended refuses connections, so each tick opens
    /// a new link to it.
    pub(super) fn may_run(&self, node: &ClusterNode, now: Now) -> bool {
        node.contact.link.and_then(|link| self.link(link)).is_some_and(|link| link.is_up || link.created_ms < now.ms)
    }

    pub(super) fn stats(&self) -> &BusStats {
        &self.stats
    }

    /// CONFIG RESETSTAT: the counters of CLUSTER INFO begin at 0 again.
    pub(super) fn reset_stats(&mut self) {
        self.stats = BusStats::default();
    }
}

/// Whether the other end is a member, as far as its packets have told.
pub(super) fn knows(state: &ClusterState, link: &Link) -> bool {
    link.node.is_some() || link.stranger.is_some_and(|id| state.find(&id).is_some())
}
