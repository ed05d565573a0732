//! What every core knows of the cluster: enough to route a request, nothing that changes between topologies.

use std::collections::BTreeMap;
use std::ops::Range;

use super::announced::ClientKind;
use crate::acl::PasswordDigest;
use crate::base::core_id::CoreId;
use crate::base::immutable::Immutable;
use crate::base::slot::{SLOTS_COUNT, Slot, SlotSet};

/// Slots per stripe of the default table: any contiguous range that a cluster assigns is balanced over the cores,
/// and a slot map that names cores stays small (256 ranges).
pub const STRIPE_SLOTS: usize = 64;

/// Most runs of so many slots have one node and one core, which the CPU sees in a few instructions.
const RUN_SLOTS: usize = 64;

/// From so many cores on, core 0 has enough to do with what exists once per node, and gets no slots.
const MANY_CORES: usize = 8;

/// The indexes of the cores that get slots when these are spread over the first `cores_count`.
pub fn owning_cores(cores_count: usize) -> Range<usize> {
    usize::from(cores_count >= MANY_CORES)..cores_count
}

/// Which core of this node owns each slot's keys.
///
/// Each slot has a *home* among all cores. While the slots are spread over the first `n` cores, the owner is the home
/// modulo `n`. If that is not one of the [`owning_cores`], the slot's number chooses among these, so all get equal shares.
///
/// Clones share the tables until one of them changes, so all cores together need them once.
#[derive(Clone)]
pub struct SlotOwners {
    home: Immutable<[CoreId; SLOTS_COUNT]>,
    owner: Immutable<[CoreId; SLOTS_COUNT]>,
    /// The slots that [`SlotOwners::set_home`] has put on core 0. They stay there among any number of cores.
    kept_on_first: Immutable<SlotSet>,
    cores_count: usize,
    /// The most cores that the slots can be spread over.
    cores_max: usize,
}

impl SlotOwners {
    /// Stripes of homes dealt round-robin over the cores.
    pub fn striped(cores_count: usize) -> SlotOwners {
        let mut home = Immutable::new([CoreId::FIRST; SLOTS_COUNT]);
        for (stripe, core) in home.make_mut().chunks_mut(STRIPE_SLOTS).zip((0..cores_count).cycle()) {
            stripe.fill(CoreId::new(core));
        }
        let kept_on_first = Immutable::default();
        let mut owners = SlotOwners { owner: home.clone(), home, kept_on_first, cores_count, cores_max: cores_count };
        owners.spread_over(cores_count);
        owners
    }

    /// For a node whose cores have ports. Core 0 keeps its stripes, so that clients know its port: a script can gather all
    /// slots there, and SCAN and FLUSHALL on the known ports must still reach every key.
    pub fn for_core_ports(cores_count: usize) -> SlotOwners {
        let mut owners = SlotOwners::striped(cores_count);
        Slot::all().for_each(|slot| owners.set_home(slot, owners.home(slot)));
        owners
    }

    /// Every slot belongs to core 0.
    pub fn all_first() -> SlotOwners {
        SlotOwners::striped(1)
    }

    #[inline]
    pub fn owner(&self, slot: Slot) -> CoreId {
        self.owner[slot.index()]
    }

    /// The owner of each slot.
    pub fn table(&self) -> Box<[CoreId; SLOTS_COUNT]> {
        Box::new(*self.owner)
    }

    /// The slot's home. Rules that clients can notice go by it, because it does not depend on the load.
    #[inline]
    pub fn home(&self, slot: Slot) -> CoreId {
        self.home[slot.index()]
    }

    /// Whether two slots have one owner, however many cores are active.
    #[inline]
    pub fn are_always_together(&self, one: Slot, other: Slot) -> bool {
        let follows_home = |slot| {
            self.cores_max < MANY_CORES
                || (1..MANY_CORES).contains(&self.home(slot).index())
                || self.kept_on_first.contains(slot)
        };
        one == other || self.home(one) == self.home(other) && follows_home(one) && follows_home(other)
    }

    /// Only so many of the first cores can have slots. Any of them may have none, as core 0 has among many.
    #[inline]
    pub fn cores_count(&self) -> usize {
        self.cores_count
    }

    /// Puts all slots on the first `cores_count` cores, at least 1.
    pub fn spread_over(&mut self, cores_count: usize) {
        self.cores_count = cores_count;
        let by_home: [CoreId; CoreId::COUNT_MAX] = std::array::from_fn(|home| CoreId::new(home % cores_count));
        let mut owner = Immutable::new([CoreId::FIRST; SLOTS_COUNT]);
        for (slot, core) in Slot::all().zip(owner.make_mut()) {
            *core = self.place(slot, by_home[self.home(slot).index()]);
        }
        self.owner = owner;
    }

    /// Gives a slot another home. With core 0, that core owns it from now on.
    pub fn set_home(&mut self, slot: Slot, home: CoreId) {
        self.home.make_mut()[slot.index()] = home;
        match home {
            CoreId::FIRST => self.kept_on_first.make_mut().insert(slot),
            _ => self.kept_on_first.make_mut().remove(slot),
        };
        self.owner.make_mut()[slot.index()] = self.place(slot, CoreId::new(home.index() % self.cores_count));
    }

    /// The owner of a slot: this core, or another if this one gets no slots.
    #[inline]
    fn place(&self, slot: Slot, core: CoreId) -> CoreId {
        let owning = owning_cores(self.cores_count);
        let is_dealt = core.index() < owning.start && !self.kept_on_first.contains(slot);
        if is_dealt { CoreId::new(owning.start + slot.index() % owning.len()) } else { core }
    }
}

/// Where clients are sent, as `host:port`, in the order of [`ClientKind::ALL`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address(pub [String; ClientKind::ALL.len()]);

impl Address {
    /// The address of a node that is not known to be anywhere.
    pub const UNKNOWN: Address = Address([const { String::new() }; ClientKind::ALL.len()]);

    /// `None` if the address is not known.
    pub fn for_client(&self, client: ClientKind) -> Option<String> {
        Some(&self.0[client.index()]).filter(|address| !address.is_empty()).cloned()
    }
}

impl From<&str> for Address {
    /// The same for all clients.
    fn from(address: &str) -> Address {
        Address(ClientKind::ALL.map(|_| address.to_owned()))
    }
}

/// Whose a slot is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Serving<'a> {
    Here,
    /// `ip:port` of the node to redirect to, and whether this node is its replica.
    Elsewhere {
        address: &'a Address,
        is_primary: bool,
    },
    Nobody,
}

/// A slot on its way from one node to another, one of which is this one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Open<'a> {
    /// What is not here any more is there: `ip:port`.
    MigratingTo(&'a Address),
    Importing,
}

/// A node in the view.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ViewNode(u16);

impl ViewNode {
    pub const MYSELF: ViewNode = ViewNode(0);
    const NOBODY: ViewNode = ViewNode(u16::MAX);
    /// Says of a slot: look among the open ones.
    const OPEN: ViewNode = ViewNode(u16::MAX - 1);
}

#[derive(Clone, Copy)]
struct OpenSlot {
    owner: ViewNode,
    migrating_to: Option<ViewNode>,
    is_importing: bool,
}

/// A node's part in `replication-mode sync`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SyncRole {
    /// The cluster replicates asynchronously.
    #[default]
    Off,
    /// The node is the primary of an in-sync set, so its replies wait.
    Primary,
    /// The node is a replica, or a primary without a set.
    Other,
}

/// What a node may do for clients as a member of a failover group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum GroupRole {
    /// The node is in no group.
    #[default]
    Outside,
    /// It is the confirmed primary.
    Serving,
    Replica,
    /// It must serve no data: it is a primary that no majority has confirmed, a new member, or a witness.
    Fenced,
}

/// The routing part of the cluster state, replaced whole by core 0.
#[derive(Clone)]
pub struct ClusterView {
    pub enabled: bool,
    /// It is being decided whether this node gives up its slots. Who waits or listens here stays.
    pub is_closed: bool,
    /// `cluster_state:ok`: slots are covered as cluster-require-full-coverage asks. In a group: the node is not fenced.
    pub ok: bool,
    /// This primary has started from files that may lack writes, and waits for a replica that has them.
    pub has_lost_data: bool,
    /// Another process has this node's id. No setting lets this one serve reads.
    pub is_duplicate: bool,
    /// This primary holds writes, because a replica may be about to take over without them.
    pub is_cut_off: bool,
    pub sync: SyncRole,
    pub group: GroupRole,
    /// The digests of the tickets with which members of this node's group may log in as replicas.
    pub replica_tickets: Vec<PasswordDigest>,
    /// The open slots are those of this node's primary.
    pub(super) is_replica: bool,
    /// The owner of each slot; `OPEN` for the few that are on their way, so that one look tells whether all is plain. Clones
    /// share it until one of them changes.
    nodes: Immutable<[ViewNode; SLOTS_COUNT]>,
    open: BTreeMap<Slot, OpenSlot>,
    /// `ip:port` of each node in the view, and of each core with a port of its own; this node is entry 0.
    addresses: Vec<Address>,
    /// Of a replica: its primary, which is several entries where its cores have ports.
    primary: Vec<ViewNode>,
}

impl ClusterView {
    /// `cluster-enabled no`.
    pub fn disabled() -> ClusterView {
        let mut view = ClusterView::unassigned("".into());
        (view.enabled, view.ok) = (false, true);
        view.nodes.make_mut().fill(ViewNode::MYSELF);
        view
    }

    /// A view in which nobody serves anything yet.
    pub fn unassigned(address: Address) -> ClusterView {
        ClusterView {
            enabled: true,
            is_closed: false,
            ok: false,
            has_lost_data: false,
            is_duplicate: false,
            is_cut_off: false,
            sync: SyncRole::Off,
            group: GroupRole::Outside,
            replica_tickets: Vec::new(),
            is_replica: false,
            nodes: Immutable::new([ViewNode::NOBODY; SLOTS_COUNT]),
            open: BTreeMap::new(),
            addresses: vec![address],
            primary: Vec::new(),
        }
    }

    /// Keeps the memory that this view shares with its clones.
    pub fn shared_part(&self) -> Immutable<[ViewNode; SLOTS_COUNT]> {
        self.nodes.clone()
    }

    /// Another node, reachable at `address`. At most as many as there are slots, twice.
    pub fn add_node(&mut self, address: Address) -> ViewNode {
        let number = u16::try_from(self.addresses.len()).expect("a view has few nodes");
        assert!(number < ViewNode::OPEN.0, "the last numbers have another meaning");
        self.addresses.push(address);
        ViewNode(number)
    }

    /// Says whose a slot is.
    pub fn assign(&mut self, slot: Slot, owner: ViewNode) {
        assert!(!self.open.contains_key(&slot), "slots are assigned before they are opened");
        self.nodes.make_mut()[slot.index()] = owner;
    }

    /// Says that nobody serves a slot for the time being.
    pub fn release(&mut self, slot: Slot) {
        self.open.remove(&slot);
        self.assign(slot, ViewNode::NOBODY);
    }

    /// Lets this node serve nothing for a moment, in which it is decided whether it gives up its slots.
    pub fn close(&mut self) {
        self.is_closed = true;
        self.nodes.make_mut().fill(ViewNode::NOBODY);
        self.open.clear();
    }

    /// Says whose each slot is: `names[owners[slot]]`, nobody where that names none.
    pub fn assign_all(&mut self, owners: &[u16; SLOTS_COUNT], names: &[Option<ViewNode>]) {
        assert!(self.open.is_empty(), "slots are assigned before they are opened");
        let name = |owner: &u16| names.get(usize::from(*owner)).copied().flatten().unwrap_or(ViewNode::NOBODY);
        // Neighbours mostly have the same owner.
        for (nodes, owners) in self.nodes.make_mut().as_chunks_mut::<64>().0.iter_mut().zip(owners.as_chunks::<64>().0)
        {
            match *owners == [owners[0]; 64] {
                true => nodes.fill(name(&owners[0])),
                false => *nodes = owners.each_ref().map(name),
            }
        }
    }

    /// Says whose replica this node is: who serves its slots at this address is its primary.
    pub fn add_primary(&mut self, primary: ViewNode) {
        self.primary.push(primary);
    }

    /// Says that a slot moves to another node key by key.
    pub fn open_to(&mut self, slot: Slot, to: ViewNode) {
        self.opened(slot).migrating_to = Some(to);
    }

    /// Says that a slot comes here key by key.
    pub fn open_from_elsewhere(&mut self, slot: Slot) {
        self.opened(slot).is_importing = true;
    }

    fn opened(&mut self, slot: Slot) -> &mut OpenSlot {
        let owner = std::mem::replace(&mut self.nodes.make_mut()[slot.index()], ViewNode::OPEN);
        self.open.entry(slot).or_insert(OpenSlot { owner, migrating_to: None, is_importing: false })
    }

    /// Whether the slot is this node's and stays so: nothing more is to be asked then.
    #[inline]
    pub fn is_settled_here(&self, slot: Slot) -> bool {
        self.nodes[slot.index()] == ViewNode::MYSELF
    }

    /// No other node serves slots, as far as this one knows.
    pub fn is_alone(&self) -> bool {
        self.addresses.len() <= 1
    }

    /// Whether the node is in a cluster or a failover group, so that another node may be elected in its place.
    #[inline]
    pub fn has_bus(&self) -> bool {
        self.enabled || self.group != GroupRole::Outside
    }

    /// Whose the slot is, on its way or not.
    pub fn serving(&self, slot: Slot) -> Serving<'_> {
        let owner = match self.nodes[slot.index()] {
            ViewNode::OPEN => self.open[&slot].owner,
            owner => owner,
        };
        match owner {
            ViewNode::MYSELF => Serving::Here,
            ViewNode::NOBODY => Serving::Nobody,
            owner => Serving::Elsewhere { address: self.address(owner), is_primary: self.primary.contains(&owner) },
        }
    }

    /// Whether this node serves the slot, or its primary does.
    pub fn is_of_own_shard(&self, slot: Slot) -> bool {
        matches!(self.serving(slot), Serving::Here | Serving::Elsewhere { is_primary: true, .. })
    }

    /// For each of `cores_count` cores, how many slots of this node or of its primary it owns.
    pub fn count_own_slots(&self, owners: &SlotOwners, cores_count: usize) -> Vec<u32> {
        let mut counts = vec![0; cores_count];
        self.runs(owners)
            .filter(|(first, _)| self.is_of_own_shard(*first))
            .for_each(|(first, length)| counts[owners.owner(first).index()] += length as u32);
        counts
    }

    /// The slots of this node or of its primary that a core owns, or with `None` all of them.
    pub fn own_slots(&self, owners: &SlotOwners, core: Option<CoreId>) -> SlotSet {
        let mut slots = SlotSet::new();
        for (first, step) in self.runs(owners) {
            match core.is_none_or(|core| owners.owner(first) == core) && self.is_of_own_shard(first) {
                true if step == RUN_SLOTS => slots.insert_word(first),
                true => _ = slots.insert(first),
                false => {}
            }
        }
        slots
    }

    /// The first slot and the length of each run of slots with one node and one core: [`RUN_SLOTS`], or 1.
    fn runs(&self, owners: &SlotOwners) -> impl Iterator<Item = (Slot, usize)> {
        fn is_uniform<T: PartialEq>(run: &[T; RUN_SLOTS]) -> bool {
            run.iter().fold(true, |is_uniform, item| is_uniform & (*item == run[0]))
        }
        let runs = self.nodes.as_chunks::<RUN_SLOTS>().0.iter().zip(owners.owner.as_chunks::<RUN_SLOTS>().0);
        runs.zip((0..).step_by(RUN_SLOTS)).flat_map(|((nodes, cores), first)| {
            let step = if nodes[0] != ViewNode::OPEN && is_uniform(nodes) && is_uniform(cores) { RUN_SLOTS } else { 1 };
            (first..first + RUN_SLOTS).step_by(step).map(move |slot| (Slot::new(slot as u16), step))
        })
    }

    /// The slots that are moving from or to this shard key by key.
    pub fn open_slots(&self) -> impl Iterator<Item = (Slot, Open<'_>)> {
        self.open.keys().filter_map(|slot| Some((*slot, self.open_in_shard(*slot)?)))
    }

    /// How the slot is moving from or to this node. Always `None` on a replica.
    pub fn open(&self, slot: Slot) -> Option<Open<'_>> {
        self.open_in_shard(slot).filter(|_| !self.is_replica)
    }

    /// How the slot is moving from or to this node's primary. Always `None` on a primary.
    pub fn open_on_primary(&self, slot: Slot) -> Option<Open<'_>> {
        self.open_in_shard(slot).filter(|_| self.is_replica)
    }

    /// Only the shard that owns a slot can send it away.
    fn open_in_shard(&self, slot: Slot) -> Option<Open<'_>> {
        if self.nodes[slot.index()] != ViewNode::OPEN {
            return None;
        }
        let open = &self.open[&slot];
        match open.migrating_to {
            Some(to) if self.is_of_own_shard(slot) => Some(Open::MigratingTo(self.address(to))),
            _ => open.is_importing.then_some(Open::Importing),
        }
    }

    fn address(&self, node: ViewNode) -> &Address {
        &self.addresses[usize::from(node.0)]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stripes_balance_any_third_of_the_slots() {
        let owners = SlotOwners::striped(4);
        let mut counts = [0usize; 4];
        for number in 5461..10922 {
            counts[owners.owner(Slot::new(number)).index()] += 1;
        }
        assert!(counts.iter().max().unwrap() - counts.iter().min().unwrap() <= STRIPE_SLOTS, "{counts:?}");
    }

    #[test]
    fn many_cores_get_equal_shares_and_core_0_gets_none() {
        let mut owners = SlotOwners::striped(64);
        for cores_count in [8, 16, 32, 64] {
            owners.spread_over(cores_count);
            let mut counts = vec![0usize; cores_count];
            Slot::all().for_each(|slot| counts[owners.owner(slot).index()] += 1);
            let share = SLOTS_COUNT / (cores_count - 1);
            assert!(counts[0] == 0 && counts[1..].iter().all(|count| count.abs_diff(share) <= 8), "{counts:?}");
        }
    }

    #[test]
    fn slots_that_count_as_together_are_so_on_any_number_of_cores() {
        let mut owners = SlotOwners::striped(16);
        (0..2).for_each(|slot| owners.set_home(Slot::new(slot), CoreId::FIRST));
        let pairs = Slot::all().zip(Slot::all().skip(1));
        let together: Vec<_> = pairs.filter(|(one, other)| owners.are_always_together(*one, *other)).collect();
        assert_eq!(together[0], (Slot::new(0), Slot::new(1)));
        for cores_count in 1..=16 {
            owners.spread_over(cores_count);
            assert!(together.iter().all(|(one, other)| owners.owner(*one) == owners.owner(*other)));
            assert_eq!(owners.owner(Slot::new(0)), CoreId::FIRST);
        }
    }

    #[test]
    fn a_slot_is_served_by_whom_it_was_assigned_to() {
        let mut view = ClusterView::unassigned("127.0.0.1:7000".into());
        let [primary, other] = ["a:1", "a:2"].map(|address| view.add_node(address.into()));
        view.assign(Slot::new(1), ViewNode::MYSELF);
        view.assign(Slot::new(2), primary);
        view.assign(Slot::new(3), other);
        view.add_primary(primary);
        assert_eq!(view.serving(Slot::new(0)), Serving::Nobody);
        assert_eq!(view.serving(Slot::new(1)), Serving::Here);
        assert_eq!(view.serving(Slot::new(2)), Serving::Elsewhere { address: &"a:1".into(), is_primary: true });
        assert_eq!(view.serving(Slot::new(3)), Serving::Elsewhere { address: &"a:2".into(), is_primary: false });
        assert!(view.is_settled_here(Slot::new(1)) && !view.is_settled_here(Slot::new(2)));
    }

    #[test]
    fn nodes_with_one_address_are_told_apart() {
        let mut view = ClusterView::unassigned(":7000".into());
        let [primary, other] = [":7000", ":7000"].map(|address| view.add_node(address.into()));
        view.assign(Slot::new(1), other);
        view.add_primary(primary);
        assert_eq!(view.serving(Slot::new(1)), Serving::Elsewhere { address: &":7000".into(), is_primary: false });
    }

    #[test]
    fn a_slot_on_its_way_keeps_its_owner_and_is_not_settled() {
        let mut view = ClusterView::unassigned("".into());
        let other = view.add_node("a:1".into());
        (0..4).for_each(|slot| view.assign(Slot::new(slot), if slot < 2 { ViewNode::MYSELF } else { other }));
        view.open_to(Slot::new(1), other);
        view.open_from_elsewhere(Slot::new(2));
        assert_eq!(view.serving(Slot::new(1)), Serving::Here);
        assert_eq!(view.open(Slot::new(1)), Some(Open::MigratingTo(&"a:1".into())));
        assert_eq!(view.serving(Slot::new(2)), Serving::Elsewhere { address: &"a:1".into(), is_primary: false });
        assert_eq!(view.open(Slot::new(2)), Some(Open::Importing));
        assert!(!view.is_settled_here(Slot::new(1)) && view.is_settled_here(Slot::new(0)));
        assert_eq!((view.open(Slot::new(0)), view.open(Slot::new(3))), (None, None));
        // Sent away by somebody who does not have it: that does not count.
        view.open_to(Slot::new(3), other);
        assert_eq!(view.open(Slot::new(3)), None);
        // Both ways at once: away goes first, while this node is the owner.
        view.open_from_elsewhere(Slot::new(1));
        assert_eq!(view.open(Slot::new(1)), Some(Open::MigratingTo(&"a:1".into())));
        view.open_from_elsewhere(Slot::new(3));
        assert_eq!(view.open(Slot::new(3)), Some(Open::Importing));
    }
}
