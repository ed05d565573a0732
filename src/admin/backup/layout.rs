//! The shards behind an address. A standalone server or a failover group counts as one shard with all slots.

use crate::admin::Failure;
use crate::admin::client::{Client, Credentials, HostPort};
use crate::admin::members::Member;
use crate::admin::monitor::Info;
use crate::admin::monitor::model::{Group, GroupMember};
use crate::admin::topology::{KnownNode, show_ranges};
use crate::base::slot::{Slot, SlotSet};
use crate::base::sorting::CompactSort;

/// The states in which `CLUSTER GETSLOTMIGRATIONS` lists a migration that is over.
const FINAL_STATES: [&[u8]; 3] = [b"success", b"failed", b"cancelled"];

/// A primary with its replicas.
#[derive(Clone)]
pub struct Shard {
    pub primary: HostPort,
    pub replicas: Vec<HostPort>,
    pub slots: SlotSet,
    /// The primary's config epoch, which grows when it takes a slot. 0 for a standalone server.
    pub epoch: u64,
}

#[derive(Clone)]
pub struct Layout {
    pub is_cluster: bool,
    pub is_group: bool,
    /// In the order of their first slots. Never empty.
    pub shards: Vec<Shard>,
}

impl Layout {
    /// Returns the shards as `entry` knows them. Primaries without slots are among them, unless they are unreachable.
    ///
    /// # Errors
    /// The node does not answer, no node serves a slot, or its group has no primary.
    pub fn read(entry: &HostPort, credentials: &Credentials) -> Result<Layout, Failure> {
        let mut client = Client::connect(entry, credentials)?;
        let info = client.info(&[])?;
        if !info.is_set("cluster_enabled") {
            let group = info.group(credentials.tls.is_some()).filter(|group| group.has_formed || !info.is_replica());
            let (primary, replicas) = match &group {
                Some(group) => members_of(group, entry, &info)?,
                None => (entry.clone(), info.replicas()),
            };
            let shard = Shard { primary, replicas, slots: SlotSet::full(), epoch: 0 };
            return Ok(Layout { is_cluster: false, is_group: group.is_some(), shards: vec![shard] });
        }
        let view = Member::over(client)?.view;
        // The entry may be a name for several nodes, so the node's own address is better where others confirm it.
        let address = |node: &KnownNode| match node.is_myself && (node.ip.is_empty() || view.nodes().len() == 1) {
            true => entry.clone(),
            false => HostPort { host: node.ip.clone(), port: node.port },
        };
        let is_up = |node: &KnownNode| node.is_connected && !node.has_failed && !node.has_no_address;
        let shard = |primary: &KnownNode| {
            let replicas = view.settled().filter(|node| node.primary == Some(primary.id) && is_up(node));
            let (slots, epoch) = (primary.served().collect(), primary.config_epoch);
            Shard { primary: address(primary), replicas: replicas.map(address).collect(), slots, epoch }
        };
        let primaries = view.settled().filter(|node| !node.is_replica && (!node.slots.is_empty() || is_up(node)));
        let mut shards: Vec<Shard> = primaries.map(shard).collect();
        if shards.iter().all(|shard| shard.slots.is_empty()) {
            return Err(Failure::line(format!("no node serves a slot in the cluster of {entry}; create it first")));
        }
        shards.compact_sort_by_key(|shard| shard.slots.first_from(0));
        Ok(Layout { is_cluster: true, is_group: false, shards })
    }

    /// Returns the shards that have slots, each as its primary describes itself. Every key is then on exactly one.
    ///
    /// # Errors
    /// A primary does not answer, a slot is moving, or a slot has no owner or two.
    pub fn read_at_rest(entry: &HostPort, credentials: &Credentials) -> Result<Layout, Failure> {
        let mut layout = Layout::read(entry, credentials)?;
        if !layout.is_cluster {
            return Ok(layout);
        }
        let (mut served, mut disputed) = (SlotSet::new(), SlotSet::new());
        let (mut primaries, mut claimants) = (Vec::new(), Vec::new());
        for shard in &mut layout.shards {
            let mut member = Member::connect(&shard.primary, credentials)?;
            primaries.push(member.id());
            claimants.extend(member.view.settled().filter(|node| !node.slots.is_empty()).cloned());
            refuse_moving_slots(&mut member)?;
            (shard.slots, shard.epoch) = (member.myself().served().collect(), member.myself().config_epoch);
            disputed.extend(shard.slots.iter().filter(|slot| !served.insert(*slot)));
        }
        // A primary that is cut off from the others does not know that its replica has taken over, and lacks later writes.
        for claimant in claimants.iter().filter(|node| !primaries.contains(&node.id)) {
            let claimed: SlotSet = claimant.served().collect();
            for shard in layout.shards.iter().filter(|shard| shard.epoch < claimant.config_epoch) {
                shard.slots.common(&claimed).iter().for_each(|slot| _ = disputed.insert(slot));
            }
        }
        for (slots, fault) in [(SlotSet::full().without(&served), "no owner"), (disputed, "two owners")] {
            if !slots.is_empty() {
                let slots = show_ranges(slots.ranges());
                return Err(Failure::line(format!(
                    "the slots {slots} have {fault}; run 'slotcore cluster check {entry}'"
                )));
            }
        }
        layout.shards.retain(|shard| !shard.slots.is_empty());
        layout.shards.compact_sort_by_key(|shard| shard.slots.first_from(0));
        Ok(layout)
    }

    /// Whether the slots are divided in the same way, whichever nodes serve them.
    pub fn has_same_slots(&self, other: &Layout) -> bool {
        self.shards.iter().map(|shard| &shard.slots).eq(other.shards.iter().map(|shard| &shard.slots))
    }

    /// Checks that no slot has moved since `read_at_rest` returned this layout. The shards take their snapshots at
    /// different moments, so a key that has moved could be in none of them.
    ///
    /// # Errors
    /// A slot has moved or is moving, or a replica has taken over.
    pub fn confirm(&self, entry: &HostPort, credentials: &Credentials) -> Result<(), Failure> {
        if !self.is_cluster {
            return Ok(());
        }
        let now = Layout::read_at_rest(entry, credentials)?;
        if self.has_same_slots(&now) && self.shards.iter().zip(&now.shards).all(|(old, new)| old.epoch == new.epoch) {
            return Ok(());
        }
        Err(Failure::line(
            "slots have changed their owner during the copy, so keys could be missing; repeat the command",
        ))
    }

    /// Whether the nodes elect their primaries, so that the layout can change.
    pub fn is_elected(&self) -> bool {
        self.is_cluster || self.is_group
    }

    /// All nodes, primaries first.
    pub fn nodes(&self) -> impl Iterator<Item = &HostPort> {
        let primaries = self.shards.iter().map(|shard| &shard.primary);
        primaries.chain(self.shards.iter().flat_map(|shard| &shard.replicas))
    }
}

/// Returns the primary and the replicas of the failover group that the node at `entry` describes in `info`.
fn members_of(group: &Group, entry: &HostPort, info: &Info) -> Result<(HostPort, Vec<HostPort>), Failure> {
    let primary = group.members.iter().find(|member| member.is_primary).filter(|_| group.outage.is_empty());
    let advice = "SAVE on a member writes its own data to its folder";
    let primary = primary
        .ok_or_else(|| Failure::line(format!("the group of {entry} has no primary: {}; {advice}", group.outage)))?;
    let replicas = group.members.iter().filter(|member| member.is_up && !member.is_primary && !member.is_witness);
    // The entry may be `group-port`, and the only address that can be reached from here.
    let primary = if info.text("role") == "master" { entry.clone() } else { primary.address() };
    Ok((primary, replicas.map(GroupMember::address).collect()))
}

/// Returns the node to which `node` sends requests for `slot`: the one that imports the slot from it, or else the
/// owner. The address in a redirect is for clients, and may be a core's port or lie outside of this network.
pub fn redirect_target(node: &HostPort, slot: Slot, credentials: &Credentials) -> Option<HostPort> {
    let view = Member::connect(node, credentials).ok()?.view;
    let importer = view.myself().migrating.iter().find(|(open, _)| *open == slot);
    let is_target = |known: &&KnownNode| match importer {
        Some((_, id)) => known.id.as_str() == id,
        None => known.slots.iter().any(|(first, last)| (*first..=*last).contains(&slot)),
    };
    let target = view.settled().find(is_target).filter(|target| !target.is_myself)?;
    Some(HostPort { host: target.ip.clone(), port: target.port })
}

fn refuse_moving_slots(member: &mut Member) -> Result<(), Failure> {
    let name = member.name().to_owned();
    if let Some((slot, _)) = member.myself().open_slots().next() {
        return Err(Failure::line(format!(
            "slot {slot} is open on {name}, so keys could be missed; wait until it has moved, or run 'slotcore \
             cluster fix'"
        )));
    }
    // A server without this command replies with an error, which has no items.
    let migrations = member.client.raw(&[b"CLUSTER", b"GETSLOTMIGRATIONS"])?;
    let mut states = migrations.items().iter().filter_map(|migration| migration.field("state"));
    if states.any(|state| !FINAL_STATES.contains(&state.bytes())) {
        return Err(Failure::line(format!(
            "{name} is migrating slots, so keys could be missed; wait until that is over"
        )));
    }
    Ok(())
}
