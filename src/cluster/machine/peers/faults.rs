//! Faults of the bus that tests cause with DEBUG.

use super::Peers;
use super::links;
use crate::base::hex::HexId;
use crate::cluster::machine::LinkId;
use crate::cluster::machine::scope::Scope;
use crate::cluster::message::Body;

/// Which incoming packets are dropped.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PacketFilter {
    #[default]
    None,
    /// The packets with this type number.
    Kind(u16),
    All,
}

/// The faults that are switched on. The default has none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BusFaults {
    pub dropped: PacketFilter,
    /// A dropped packet also closes its link.
    pub closes_link_on_drop: bool,
    /// This node opens no links.
    pub is_reconnection_disabled: bool,
    /// This node pings another one only when that is due.
    pub is_random_ping_disabled: bool,
}

impl Peers {
    pub fn faults_mut(&mut self) -> &mut BusFaults {
        &mut self.faults
    }
}

/// Closes this node's link to another node, that node's link to this one, or both. Returns false for an unknown id.
pub fn kill_links(scope: &mut Scope<'_, Peers>, id: &HexId, to: bool, from: bool) -> bool {
    let Some(index) = scope.state.find(id) else { return false };
    let contact = &scope.state.node(index).contact;
    let links = [contact.link.filter(|_| to), contact.inbound.filter(|_| from)];
    links.into_iter().flatten().for_each(|link| links::close(scope, link));
    true
}

/// Applies the packet filter. Returns true if the packet is dropped.
pub(super) fn drop_packet(scope: &mut Scope<'_, Peers>, link: LinkId, body: &Body) -> bool {
    let is_dropped = match scope.own.faults.dropped {
        PacketFilter::None => false,
        PacketFilter::Kind(number) => body.kind().is_some_and(|kind| kind as u16 == number),
        PacketFilter::All => true,
    };
    if is_dropped && scope.own.faults.closes_link_on_drop {
        links::close(scope, link);
    }
    is_dropped
}
