//! The cluster as this node knows it: its nodes, the owner of each slot, and the epochs.
//!
//! This is plain data. The time and random ids come in as arguments, and nothing here sends or writes. Each method is
//! one event. The caller saves and publishes what it changes (see `membership`). Roles, owners and epochs change only
//! through `node::table` and `epochs`, which assert their invariants.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use super::clones::StoredClones;
use super::epochs::Epochs;
use super::group_key::GroupKey;
use super::group_users::GroupUsers;
use super::health::Outlook;
pub use super::health::{Health, Outage};
pub use super::node::table::NODES_MAX;
use super::node::table::{NodeTable, StoredNode};
use super::node::{ClusterNode, Epoch, NodeFlags, NodeIndex};
use super::node_key::NodeKey;
use super::settings::ClusterSettings;
use super::standing::StoredData;
use super::sync::StoredSync;
use super::sync::map::{Shard, ShardMap};
use super::unclaimed::Unclaimed;
use super::view::ClusterView;
use crate::base::hex::HexId;
use crate::base::slot::{Slot, SlotSet};
use crate::config::EndpointType;

/// What an operator wants to do with slots.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SlotOrder {
    /// This node takes slots that have no owner.
    Assign,
    /// Slots lose their owner, whichever node that is.
    Release,
}

/// Why slots cannot be assigned or released.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SlotRefusal {
    Busy(Slot),
    Unassigned(Slot),
    Repeated(Slot),
}

/// The kinds of CLUSTER RESET.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reset {
    /// If the node is a replica, it leaves its shard for this new one.
    Soft { shard: HexId },
    /// The node also gets a new identity, and its epochs begin at 0 again.
    Hard { id: HexId, shard: HexId },
}

/// Why CLUSTER SET-CONFIG-EPOCH is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EpochRefusal {
    NodesKnown,
    AlreadySet,
}

/// The cluster state of one node.
#[derive(Clone)]
pub struct ClusterState {
    pub(super) nodes: NodeTable,
    /// Slots that move to another node key by key.
    pub(super) migrating_to: BTreeMap<Slot, NodeIndex>,
    /// Slots that come from another node key by key.
    pub(super) importing_from: BTreeMap<Slot, NodeIndex>,
    /// Slots that their owner does not claim for the time being. Those of this node it has granted to others.
    pub(super) unclaimed: Unclaimed,
    pub data: StoredData,
    pub group_users: GroupUsers,
    /// `None` in a cluster, and until another member has sent it.
    pub(super) group_key: Option<GroupKey>,
    /// `None` in a group, and until `auth` has drawn a new one.
    pub(super) node_key: Option<NodeKey>,
    pub(super) clones: StoredClones,
    /// Slots of this node that another may have taken without this one having heard of it. It does not serve them.
    pub(super) uncertain: SlotSet,
    pub(super) epochs: Epochs,
    pub(super) sync: StoredSync,
    /// Whether the cluster is healthy, and how sure this node can be of it.
    pub(super) outlook: Outlook,
    pub(super) settings: ClusterSettings,
    /// Of a node that has left its cluster: where it redirects clients, until it meets a node or gets a slot. Not saved.
    pub(super) former_view: Option<Box<ClusterView>>,
}

impl ClusterState {
    /// Creates the state of a node that knows no other nodes and serves no slots.
    pub fn new(id: HexId, shard: HexId, settings: ClusterSettings) -> ClusterState {
        let flags = NodeFlags::MYSELF.and(NodeFlags::PRIMARY);
        let myself = StoredNode { node: ClusterNode::new(id, shard, flags), primary: None, config_epoch: Epoch(0) };
        let mut state = ClusterState::with_nodes(NodeTable::new(vec![myself]), Epochs::NEW, settings.clone());
        state.announce(&settings, "");
        state
    }

    /// Creates a state with known nodes. The caller then sets the slots.
    pub(super) fn with_nodes(nodes: NodeTable, epochs: Epochs, settings: ClusterSettings) -> ClusterState {
        ClusterState {
            nodes,
            migrating_to: BTreeMap::new(),
            importing_from: BTreeMap::new(),
            unclaimed: Unclaimed::default(),
            data: StoredData::default(),
            group_users: GroupUsers::default(),
            group_key: None,
            node_key: None,
            clones: StoredClones::default(),
            uncertain: SlotSet::new(),
            epochs,
            sync: StoredSync::default(),
            outlook: Outlook::default(),
            settings,
            former_view: None,
        }
    }

    pub fn myself(&self) -> &ClusterNode {
        &self.nodes[0]
    }

    pub(super) fn myself_mut(&mut self) -> &mut ClusterNode {
        self.nodes.node_mut(NodeIndex::MYSELF)
    }

    /// All known nodes. This node is the first.
    pub fn nodes(&self) -> &[ClusterNode] {
        &self.nodes
    }

    pub fn node(&self, index: NodeIndex) -> &ClusterNode {
        &self.nodes[usize::from(index.0)]
    }

    pub(super) fn node_mut(&mut self, index: NodeIndex) -> &mut ClusterNode {
        self.nodes.node_mut(index)
    }

    /// The indexes of all known nodes. This node's index is the first.
    pub fn indexes(&self) -> impl DoubleEndedIterator<Item = NodeIndex> + ExactSizeIterator + use<> {
        (0..self.nodes.len() as u16).map(NodeIndex)
    }

    pub fn find(&self, id: &HexId) -> Option<NodeIndex> {
        self.nodes.find(id)
    }

    /// Adds a new node. Returns `None` if there is no room.
    pub(super) fn add(&mut self, node: ClusterNode) -> Option<NodeIndex> {
        let index = self.nodes.add(node)?;
        self.former_view = None;
        Some(index)
    }

    /// Removes a node. Its slots lose their owner, and its replicas lose their primary. The last node in the list gets
    /// the index of the removed one. So the caller must correct every index that is stored elsewhere.
    pub(super) fn remove(&mut self, index: NodeIndex) -> ClusterNode {
        self.release_slots_of(index);
        let removed = self.nodes.remove(index);
        let last = NodeIndex(self.nodes.len() as u16);
        let place = |at: NodeIndex| at.after_removal(index, last);
        for node in self.nodes.iter_mut() {
            node.contact.reports.retain(|(id, _)| *id != removed.id);
        }
        for list in [&mut self.migrating_to, &mut self.importing_from] {
            *list = std::mem::take(list).into_iter().filter_map(|(slot, at)| Some((slot, place(at)?))).collect();
        }
        removed
    }

    /// The indexes of a primary's replicas.
    pub fn replicas_of(&self, primary: NodeIndex) -> impl Iterator<Item = NodeIndex> + '_ {
        self.indexes().filter(move |index| {
            let node = self.node(*index);
            node.is_replica() && node.primary() == Some(primary)
        })
    }

    /// How many replicas of a primary are reachable.
    pub fn working_replicas(&self, primary: NodeIndex) -> usize {
        self.replicas_of(primary).filter(|replica| !self.node(*replica).is_unreachable()).count()
    }

    /// Returns a replica's primary, or the node itself if it is a primary.
    pub fn leader_of(&self, index: NodeIndex) -> Option<NodeIndex> {
        let node = self.node(index);
        if node.is_primary() { Some(index) } else { node.primary() }
    }

    pub fn current_epoch(&self) -> Epoch {
        self.epochs.current()
    }

    /// The epoch of this node's last vote.
    pub fn last_vote_epoch(&self) -> Epoch {
        self.epochs.last_vote()
    }

    /// The latest shard map of `replication-mode sync` that this node knows.
    pub fn map(&self) -> &ShardMap {
        &self.sync.map
    }

    /// This node's shard in the map, if the shard has an in-sync set.
    pub fn shard_set(&self) -> Option<&Shard> {
        self.sync.map.shard(&self.myself().shard)
    }

    /// Like [`ClusterState::shard_set`], only on the primary of that set.
    pub fn own_set(&self) -> Option<&Shard> {
        self.shard_set().filter(|shard| self.myself().is_primary() && shard.primary().node == self.myself().id)
    }

    pub fn endpoint_type(&self) -> EndpointType {
        self.settings.endpoint_type
    }

    // ---- slots -----------------------------------------------------------------------------------------------------

    /// Whether any slot comes to this node key by key.
    pub fn has_importing(&self) -> bool {
        !self.importing_from.is_empty()
    }

    /// Whether this node is a primary that clients can write to: it has slots, or imports one key by key.
    pub fn leads_data(&self) -> bool {
        self.myself().is_primary() && (self.myself().slots_count() > 0 || self.has_importing())
    }

    /// Whether any slot leaves this node key by key.
    pub fn has_migrating(&self) -> bool {
        !self.migrating_to.is_empty()
    }

    /// Whether the slot comes to this node key by key.
    pub fn is_importing(&self, slot: Slot) -> bool {
        self.importing_from.contains_key(&slot)
    }

    /// If slots are moving to or from the node `before`, they now move to or from its successor.
    pub(super) fn replace_partner(&mut self, before: NodeIndex, successor: NodeIndex) {
        let partners = self.migrating_to.values_mut().chain(self.importing_from.values_mut());
        partners.filter(|partner| **partner == before).for_each(|partner| *partner = successor);
    }

    pub fn owner(&self, slot: Slot) -> Option<NodeIndex> {
        self.nodes.owner(slot)
    }

    pub(super) fn set_owner(&mut self, slot: Slot, owner: Option<NodeIndex>) {
        if self.nodes.replace_owner(slot, owner) {
            self.former_view = None;
            self.unclaimed.remove(slot);
            _ = self.uncertain.remove(slot);
        }
    }

    /// Makes a node's slots lose their owner.
    pub(super) fn release_slots_of(&mut self, index: NodeIndex) {
        let Some(slots) = self.node(index).cloned_slots() else { return };
        slots.iter().for_each(|slot| self.set_owner(slot, None));
    }

    /// The longest ranges of slots with the same owner, in ascending order. Each has its owner, first slot and last
    /// slot.
    pub fn owned_ranges(&self) -> Vec<(NodeIndex, Slot, Slot)> {
        let mut ranges: Vec<(NodeIndex, Slot, Slot)> = Vec::new();
        for slot in Slot::all() {
            let Some(owner) = self.owner(slot) else { continue };
            match ranges.last_mut() {
                Some((last_owner, _, last)) if *last_owner == owner && last.get() + 1 == slot.get() => *last = slot,
                _ => ranges.push((owner, slot, slot)),
            }
        }
        ranges
    }

    /// How many slots each node has, by its index.
    pub fn slot_counts(&self) -> Vec<usize> {
        self.nodes.iter().map(ClusterNode::slots_count).collect()
    }

    /// Adds a range of slots to `picked`, the slots that are to be assigned or released.
    ///
    /// # Errors
    /// The first slot that already has an owner (or has none, if it is to be released), or that was picked before.
    pub fn pick(&self, order: SlotOrder, range: RangeInclusive<Slot>, picked: &mut SlotSet) -> Result<(), SlotRefusal> {
        for number in range.start().get()..=range.end().get() {
            let slot = Slot::new(number);
            match (order, self.owner(slot)) {
                (SlotOrder::Assign, Some(_)) => return Err(SlotRefusal::Busy(slot)),
                (SlotOrder::Release, None) => return Err(SlotRefusal::Unassigned(slot)),
                _ if !picked.insert(slot) => return Err(SlotRefusal::Repeated(slot)),
                _ => {}
            }
        }
        Ok(())
    }

    /// CLUSTER ADDSLOTS and DELSLOTS: assigns or releases the slots that `pick` has accepted.
    pub fn order(&mut self, order: SlotOrder, picked: &SlotSet) {
        for slot in picked.iter() {
            // The slot's owner is certain now, so its import ends.
            self.importing_from.remove(&slot);
            self.set_owner(slot, (order == SlotOrder::Assign).then_some(NodeIndex::MYSELF));
        }
    }

    /// CLUSTER FLUSHSLOTS: this node serves no slots any more.
    pub fn release_own_slots(&mut self) {
        self.release_slots_of(NodeIndex::MYSELF);
    }

    // ---- epochs and identity --------------------------------------------------------------------------------------

    /// The largest epoch that any known node has.
    pub fn max_epoch(&self) -> Epoch {
        self.nodes.iter().map(|node| node.config_epoch()).fold(self.current_epoch(), Epoch::max)
    }

    /// The epoch to show for a node. For a replica, this is its primary's.
    pub fn shown_epoch(&self, node: &ClusterNode) -> Epoch {
        match node.primary() {
            Some(primary) if node.is_replica() => self.node(primary).config_epoch(),
            _ => node.config_epoch(),
        }
    }

    /// Makes this the config epoch of this node, unless it has a later one.
    pub(super) fn take_epoch(&mut self, epoch: Epoch) {
        self.epochs.observe(epoch);
        self.nodes.raise_own_epoch(epoch, self.epochs);
    }

    /// CLUSTER BUMPEPOCH: takes a new epoch without asking other nodes, unless this node already has the largest one.
    /// Returns true if it has taken one.
    pub fn bump_epoch(&mut self) -> bool {
        let own = self.myself().config_epoch();
        if own != Epoch(0) && own == self.max_epoch() {
            return false;
        }
        self.take_epoch(self.current_epoch().next());
        true
    }

    /// CLUSTER SET-CONFIG-EPOCH: sets the epoch of a new node.
    ///
    /// # Errors
    /// This node knows other nodes, or has an epoch already.
    pub fn set_config_epoch(&mut self, epoch: Epoch) -> Result<(), EpochRefusal> {
        if self.nodes.len() > 1 {
            return Err(EpochRefusal::NodesKnown);
        }
        if self.myself().config_epoch() != Epoch(0) {
            return Err(EpochRefusal::AlreadySet);
        }
        self.take_epoch(epoch);
        Ok(())
    }

    /// CLUSTER RESET: forgets all slots and all other nodes. A replica becomes a primary.
    pub fn reset(&mut self, reset: Reset) {
        self.migrating_to.clear();
        self.importing_from.clear();
        self.uncertain = SlotSet::new();
        self.unclaimed.clear();
        self.data = StoredData::default();
        self.group_users = GroupUsers::default();
        self.group_key = None;
        self.node_key = None;
        self.clones = StoredClones::default();
        self.former_view = None;
        self.sync = StoredSync::default();
        self.outlook.end_doubt();
        match reset {
            Reset::Soft { shard } => {
                if self.myself().is_replica() {
                    self.myself_mut().shard = shard;
                }
                self.nodes.reset(None);
            }
            Reset::Hard { id, shard } => {
                self.myself_mut().shard = shard;
                self.nodes.reset(Some(id));
                self.epochs = Epochs::NEW;
            }
        }
    }

    /// Takes over changed settings. Returns true if something has changed that is saved or published.
    pub fn follow(&mut self, settings: &ClusterSettings) -> bool {
        if self.settings == *settings {
            return false;
        }
        let before = std::mem::replace(&mut self.settings, settings.clone());
        self.announce(settings, &before.announce_ip);
        true
    }

    /// Copies the announced settings into this node's entry. An IP address that this node has learned stays until the
    /// announced one changes.
    pub(super) fn announce(&mut self, settings: &ClusterSettings, announced_before: &str) {
        let myself = self.nodes.node_mut(NodeIndex::MYSELF);
        if settings.announce_ip != announced_before {
            myself.address.ip.clone_from(&settings.announce_ip);
        }
        myself.address.port = settings.port;
        myself.address.tls_port = settings.tls_port;
        myself.address.bus_port = settings.bus_port;
        myself.hostname.clone_from(&settings.hostname);
        myself.human_name.clone_from(&settings.human_name);
        myself.announced.clone_from(&settings.announced);
        match settings.no_failover {
            true => myself.add_flags(NodeFlags::NO_FAILOVER),
            false => myself.remove_flags(NodeFlags::NO_FAILOVER),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::random::Random;
    use crate::base::slot::SLOTS_COUNT;
    use crate::config::Config;
    use proptest::prelude::*;

    fn state() -> ClusterState {
        let mut random = Random::new(1);
        let settings = ClusterSettings::of(&Config { port: 7000, ..Config::default() });
        ClusterState::new(HexId::random(&mut random), HexId::random(&mut random), settings)
    }

    fn slots(first: u16, last: u16) -> RangeInclusive<Slot> {
        Slot::new(first)..=Slot::new(last)
    }

    fn assign(state: &mut ClusterState, first: u16, last: u16) {
        let mut picked = SlotSet::new();
        state.pick(SlotOrder::Assign, slots(first, last), &mut picked).unwrap();
        state.order(SlotOrder::Assign, &picked);
    }

    #[test]
    fn slots_are_assigned_once_and_released_once() {
        let mut state = state();
        assign(&mut state, 5, 7);
        let mut picked = SlotSet::new();
        assert_eq!(state.pick(SlotOrder::Assign, slots(7, 9), &mut picked), Err(SlotRefusal::Busy(Slot::new(7))));
        assert_eq!(
            state.pick(SlotOrder::Release, slots(8, 8), &mut picked),
            Err(SlotRefusal::Unassigned(Slot::new(8)))
        );
        assert_eq!(state.pick(SlotOrder::Release, slots(5, 6), &mut picked), Ok(()));
        assert_eq!(state.pick(SlotOrder::Release, slots(6, 7), &mut picked), Err(SlotRefusal::Repeated(Slot::new(6))));
        state.order(SlotOrder::Release, &picked);
        assert_eq!(state.owned_ranges(), [(NodeIndex::MYSELF, Slot::new(7), Slot::new(7))]);
    }

    #[test]
    fn an_epoch_is_bumped_until_it_is_the_largest() {
        let mut state = state();
        assert!(state.bump_epoch() && state.myself().config_epoch() == Epoch(1));
        assert!(!state.bump_epoch());
        assert_eq!(state.set_config_epoch(Epoch(7)), Err(EpochRefusal::AlreadySet));
        let other = HexId::ZEROS;
        state.reset(Reset::Soft { shard: other });
        assert_eq!(state.current_epoch(), Epoch(1));
        state.reset(Reset::Hard { id: other, shard: other });
        assert_eq!(
            (state.myself().id, state.current_epoch(), state.myself().config_epoch()),
            (other, Epoch(0), Epoch(0))
        );
        assert_eq!(state.set_config_epoch(Epoch(7)), Ok(()));
        assert_eq!(state.current_epoch(), Epoch(7));
    }

    #[test]
    fn a_replica_that_is_reset_leaves_its_shard_and_a_primary_keeps_its_own() {
        let mut state = state();
        let (own, new) = (state.myself().shard, HexId::ZEROS);
        state.reset(Reset::Soft { shard: new });
        assert_eq!(state.myself().shard, own);
        state.nodes.make_replica(NodeIndex::MYSELF, None);
        state.reset(Reset::Soft { shard: new });
        assert_eq!((state.myself().shard, state.myself().is_primary()), (new, true));
    }

    #[test]
    fn an_announced_address_is_shown_and_a_learned_one_stays() {
        let mut state = state();
        state.myself_mut().address.ip = "10.0.0.1".into();
        let mut settings = ClusterSettings { port: 7777, ..state.settings.clone() };
        assert!(state.follow(&settings));
        assert_eq!((state.myself().address.ip.as_str(), state.myself().address.port), ("10.0.0.1", 7777));
        settings.announce_ip = "10.0.0.2".into();
        state.follow(&settings);
        assert_eq!(state.myself().address.ip, "10.0.0.2");
        settings.announce_ip.clear();
        settings.no_failover = true;
        state.follow(&settings);
        assert_eq!(state.myself().address.ip, "");
        assert_eq!(state.myself().flags().to_string(), "myself,master,nofailover");
    }

    proptest! {
        #[test]
        fn ranges_and_counts_describe_the_owner_table(owners in proptest::collection::vec((0u16..16384, 0u16..3), 0..400)) {
            let mut state = state();
            state.add(ClusterNode::new(HexId::ZEROS, HexId::ZEROS, NodeFlags::PRIMARY));
            for (slot, owner) in owners {
                state.set_owner(Slot::new(slot), (owner < 2).then_some(NodeIndex(owner)));
            }
            let ranges = state.owned_ranges();
            let mut counts = vec![0; 2];
            let mut rebuilt = [u16::MAX; SLOTS_COUNT];
            for (owner, first, last) in &ranges {
                counts[usize::from(owner.0)] += usize::from(last.get() - first.get()) + 1;
                rebuilt[first.index()..=last.index()].fill(owner.0);
            }
            prop_assert_eq!(state.slot_counts(), counts);
            prop_assert!(rebuilt == *state.nodes.owners() && state.nodes.has_one_owner_per_slot());
            let maximal = ranges.windows(2).all(|pair| pair[0].0 != pair[1].0 || pair[0].2.get() + 1 < pair[1].1.get());
            prop_assert!(maximal);
        }
    }
}
