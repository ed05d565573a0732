//! The shard map: the primary, the in-sync set and the slots of every shard.
//!
//! Each version is whole, and is chosen by the voters of the version before it. So a voter knows all sets before it
//! votes. The same text stands in nodes.conf and travels on the bus:
//!
//! ```text
//! map      version.origin;shard;shard...
//!          version.origin.node+node...;shard      in a failover group, with its voters
//! shard    id,version,since,member+member...,first-last+first-last...
//! member   node:copy
//! ```
//!
//! Reserves follow the members, behind a member whose node and copy are zeros.

use std::fmt;

use crate::base::hex::HexId;
use crate::base::member::{CopyId, Member};
use crate::base::slot::{Slot, SlotSet};

/// Counts the changes of the map. 0 before the first one.
pub type Version = u32;
/// A packet's header has 31 bits for the version.
pub const VERSION_MAX: Version = (1 << 31) - 1;

/// Stands between the members and the reserves.
const SEPARATOR: Member = Member { node: HexId::ZEROS, copy: CopyId::NONE };

/// One shard in the map.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shard {
    pub id: HexId,
    /// The version of the map in which the primary or the set has last changed.
    pub version: Version,
    /// From when on no acknowledged write is lost, in Unix seconds. 0 until then.
    pub since_s: i64,
    /// The in-sync set, with the primary first. Never empty.
    pub members: Vec<Member>,
    /// Replicas outside of the set that have every acknowledged write (`machine::in_sync::reserves`).
    pub reserves: Vec<Member>,
    pub slots: Box<SlotSet>,
}

impl Shard {
    pub fn primary(&self) -> Member {
        self.members[0]
    }

    /// The copies that have every acknowledged write: the members and the reserves.
    pub fn electable(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().chain(&self.reserves)
    }

    /// False until the shard's primary has entered its set. Until then the entry only names a voter, and gossip
    /// decides on its slots.
    pub fn has_set(&self) -> bool {
        self.primary().copy != CopyId::NONE
    }

    fn parse(text: &str) -> Option<Shard> {
        let [id, version, since_s, members, ranges] = text.split(',').collect::<Vec<_>>()[..] else { return None };
        let member = |text: &str| {
            let (node, copy) = text.split_once(':')?;
            Some(Member { node: HexId::parse(node.as_bytes())?, copy: CopyId::parse(copy)? })
        };
        let mut slots = Box::new(SlotSet::new());
        for range in ranges.split_terminator('+') {
            let (first, last) = range.split_once('-')?;
            let (first, last) = (Slot::checked(first.parse().ok()?)?, Slot::checked(last.parse().ok()?)?);
            (first.get()..=last.get()).all(|number| slots.insert(Slot::new(number))).then_some(())?;
        }
        let mut members: Vec<Member> = members.split('+').map(member).collect::<Option<_>>()?;
        let count = 1 + members[1..].iter().take_while(|member| **member != SEPARATOR).count();
        let reserves = members.drain(count..).skip(1).collect();
        Some(Shard {
            id: HexId::parse(id.as_bytes())?,
            version: version.parse().ok()?,
            since_s: since_s.parse().ok()?,
            members,
            reserves,
            slots,
        })
    }
}

/// One version of the map. It has no shards while the mode is off.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShardMap {
    pub version: Version,
    /// The copy id of the node that has proposed the first version. Versions of different origins are unrelated.
    pub origin: CopyId,
    /// The voters of a failover group, in both modes of replication. Empty in a cluster.
    pub group: Vec<HexId>,
    pub shards: Vec<Shard>,
}

impl ShardMap {
    /// A cluster has no more shards than slots.
    const SHARDS_MAX: usize = crate::base::slot::SLOTS_COUNT;

    #[inline]
    pub fn is_on(&self) -> bool {
        !self.shards.is_empty()
    }

    /// Whether this is the map of a failover group that has formed.
    pub fn is_group(&self) -> bool {
        !self.group.is_empty()
    }

    /// The nodes that choose the next version: the members of a group, or else the primaries with slots.
    pub fn voters(&self) -> impl Iterator<Item = HexId> {
        let owners = self.shards.iter().filter(|shard| !self.is_group() && !shard.slots.is_empty());
        self.group.iter().copied().chain(owners.map(|shard| shard.primary().node))
    }

    /// The shards that have an in-sync set. The map alone decides on their primaries and slots.
    pub fn with_sets(&self) -> impl Iterator<Item = &Shard> {
        self.shards.iter().filter(|shard| shard.has_set())
    }

    /// The shard with this id, if it has a set.
    pub fn shard(&self, id: &HexId) -> Option<&Shard> {
        self.with_sets().find(|shard| shard.id == *id)
    }

    /// The shard with a set whose primary is this node.
    pub fn led_by(&self, node: &HexId) -> Option<&Shard> {
        self.with_sets().find(|shard| shard.primary().node == *node)
    }

    /// The members of all sets, and the voters without one.
    pub fn members(&self) -> impl Iterator<Item = &Member> {
        self.shards.iter().flat_map(|shard| &shard.members)
    }

    /// The slots of the shards that have a set.
    pub fn governed_slots(&self) -> SlotSet {
        let free = self.with_sets().fold(SlotSet::full(), |free, shard| free.without(&shard.slots));
        SlotSet::full().without(&free)
    }

    /// The same shards under the next version. `None` when the versions are used up.
    pub fn next(&self) -> Option<ShardMap> {
        (self.version < VERSION_MAX).then(|| ShardMap { version: self.version + 1, ..self.clone() })
    }

    /// Enters a shard in place of the one with its id or its primary. Its slots leave all other shards.
    pub fn put(&mut self, shard: Shard) {
        self.shards.retain_mut(|other| {
            *other.slots = other.slots.without(&shard.slots);
            let is_replaced = other.id == shard.id || other.primary().node == shard.primary().node;
            !is_replaced && (other.has_set() || !other.slots.is_empty())
        });
        self.shards.push(shard);
    }

    /// Reads what `Display` writes. `None` if the text is damaged, or two shards have the same slot.
    pub fn parse(text: &str) -> Option<ShardMap> {
        let mut parts = text.split(';');
        let mut head = parts.next()?.splitn(3, '.');
        let (version, origin) = (head.next()?, head.next()?);
        let voters = head.flat_map(|voters| voters.split('+'));
        let group = voters.map(|id| HexId::parse(id.as_bytes())).collect::<Option<_>>()?;
        let version = version.parse().ok().filter(|version| *version <= VERSION_MAX)?;
        let (mut shards, mut free) = (Vec::new(), SlotSet::full());
        for part in parts {
            let shard = Shard::parse(part).filter(|shard| shard.slots.without(&free).is_empty())?;
            free = free.without(&shard.slots);
            (shards.len() < Self::SHARDS_MAX).then(|| shards.push(shard))?;
        }
        Some(ShardMap { version, origin: CopyId::parse(origin)?, group, shards })
    }
}

impl fmt::Display for ShardMap {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}.{}", self.version, self.origin)?;
        for (place, id) in self.group.iter().enumerate() {
            write!(out, "{}{id}", if place == 0 { '.' } else { '+' })?;
        }
        for Shard { id, version, since_s, members, reserves, slots } in &self.shards {
            let all = members.iter().chain((!reserves.is_empty()).then_some(&SEPARATOR)).chain(reserves);
            let members: Vec<String> = all.map(|Member { node, copy }| format!("{node}:{copy}")).collect();
            let ranges: Vec<String> = slots.ranges().map(|(first, last)| format!("{first}-{last}")).collect();
            write!(out, ";{id},{version},{since_s},{},{}", members.join("+"), ranges.join("+"))?;
        }
        Ok(())
    }
}
