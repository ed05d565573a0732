//! `add-node` and `del-node`: a node joins a cluster that stands, or leaves it.

use super::Failure;
use super::agreement::{Expected, bring_together, expected_by};
use super::arguments::{NewRole, Settings};
use super::check::{must_be_in_order, warning_line};
use super::client::{HostPort, Trouble};
use super::members::{Cluster, Member, Missing};
use super::monitor::{Info, once};
use super::output::{Output, keys};
use super::reply::Reply;
use super::turns;
use crate::base::hex::HexId;
use crate::base::slot::Slot;
use crate::base::verdict::Reason;

/// Lets the empty node `new` join the cluster of `existing`, and waits until all know it and it serves clients.
/// Warns if users, functions or directives differ between the nodes then.
///
/// # Errors
/// The cluster is not in order, the node is not empty, the primary is none, or nodes do not agree in time.
pub fn add(
    new: &HostPort,
    existing: &HostPort,
    role: &NewRole,
    settings: &Settings,
    output: &mut Output,
) -> Result<(), Failure> {
    let mut cluster = Cluster::load(existing, settings, output)?;
    must_be_in_order(&cluster)?;
    let named = match role {
        NewRole::Replica(Some(id)) => Some(primary_with_id(&cluster, id)?),
        _ => None,
    };
    let mut member = Member::connect(new, &settings.credentials)?;
    if cluster.members.iter().any(|known| known.id() == member.id()) {
        return Err(Failure::line(format!(
            "{new} is a node of this cluster already; 'slotcore cluster info' shows it"
        )));
    }
    let primary = match role {
        NewRole::Replica(None) => Some(cluster.primary_for(&member.place()?, None)?.id()),
        _ => named,
    };
    member.reserve()?;
    if primary.is_none() {
        copy_functions(cluster.entry(), &mut member)?;
    }
    let (entry, id) = (cluster.entry().id(), member.id());
    // Whoever is missing cannot be expected to be reached.
    let there: Vec<HexId> = cluster.members.iter().map(Member::id).collect();
    // Others may add and remove nodes meanwhile: what the entry says now counts.
    let expected = |members: &[Member]| {
        let entry = members.iter().find(|member| member.id() == entry);
        let mut expected = entry.map_or(Vec::new(), |entry| expected_by(&entry.view));
        expected.retain(|node| there.contains(&node.id));
        expected.push(Expected { id, primary, slots: Vec::new() });
        expected
    };
    cluster.entry().invite(&member.meeting())?;
    member.meet(&cluster.entry().meeting())?;
    cluster.members.push(member);
    let role = match primary {
        Some(primary) => format!("a replica of {}", cluster.member(primary).map_or("", Member::name)),
        None => "a primary without slots".to_owned(),
    };
    let replicas: Vec<(HexId, HexId)> = primary.into_iter().map(|primary| (id, primary)).collect();
    output.begin(&format!("Waiting until all nodes know {new} as {role}"));
    bring_together(&mut cluster.members, &expected, &replicas, settings.wait, output)?;
    output.line(&format!("[OK] {new} is part of the cluster: {role} ({id})."));
    for finding in once::differences(&mut cluster.members, &settings.tls_options) {
        output.warning(&warning_line(&finding));
    }
    Ok(())
}

fn primary_with_id(cluster: &Cluster, text: &str) -> Result<HexId, Failure> {
    let id = cluster.find_id(text)?;
    match cluster.member(id) {
        Some(member) if member.is_primary() => Ok(id),
        Some(member) => Err(Failure::line(format!("{} is itself a replica; name its primary", member.name()))),
        None => Err(Failure::line(format!("the primary {id} does not answer; start it, or name another"))),
    }
}

/// A new primary gets the cluster's functions; a replica has them from its primary.
fn copy_functions(from: &mut Member, to: &mut Member) -> Result<(), Failure> {
    let Ok(Reply::Bulk(functions)) = from.client.raw(&[b"FUNCTION", b"DUMP"]) else {
        // A server without functions has none to give.
        return Ok(());
    };
    // Without libraries the dump is a version and a checksum; a node that knows no functions would refuse it.
    const EMPTY_DUMP_BYTES: usize = 10;
    if functions.len() <= EMPTY_DUMP_BYTES {
        return Ok(());
    }
    match to.client.raw(&[b"FUNCTION", b"RESTORE", &functions])? {
        Reply::Error(_) => Err(Failure::line(format!(
            "{} does not take the cluster's functions; send it FUNCTION FLUSH if it has others",
            to.name()
        ))),
        _ => Ok(()),
    }
}

/// Takes the node with this id out of the cluster: its replicas go to other primaries, all others forget it, and it is reset.
///
/// # Errors
/// No node has the id, it serves slots or has keys, or a node refuses.
pub fn delete(entry: &HostPort, id: &str, settings: &Settings, output: &mut Output) -> Result<(), Failure> {
    let mut cluster = Cluster::load(entry, settings, output)?;
    let id = cluster.find_id(id)?;
    let missing = cluster.missing.iter().find(|missing| missing.node.id == id);
    let name = missing.map_or_else(|| cluster.name_of(id), Missing::name);
    let is_missing = missing.is_some();
    let views = cluster.members.iter().filter_map(|member| member.view.get(id));
    let slots = views.map(|node| node.slots_count()).max().unwrap_or(0);
    must_serve_nothing(&name, slots)?;
    must_hold_nothing(&mut cluster, id, &name)?;
    must_not_be_last_copy(&mut cluster, id, &name)?;
    move_replicas(&mut cluster, id, output)?;
    // It goes first: a node with keys refuses, and nobody has forgotten it then. With another id it can be added again at once, while
    // others do not let the old one in.
    if let Some(member) = cluster.member_mut(id) {
        reset(member)?;
    }
    for member in cluster.members.iter_mut().filter(|member| member.id() != id) {
        member.forget(id)?;
    }
    if is_missing {
        output.warning(&format!("{name} does not answer: before it starts again, remove its nodes.conf"));
    }
    let others_missing = cluster.missing.len() - usize::from(is_missing);
    if others_missing > 0 {
        output.warning("nodes that were left out still know it and will bring it back: repeat this when they answer");
    }
    output.line(&format!("[OK] {name} ({id}) is no longer part of the cluster."));
    Ok(())
}

/// Resets a node so that it still redirects the clients that are connected to it.
fn reset(member: &mut Member) -> Result<(), Trouble> {
    match member.client.ask(&["CLUSTER", "RESET", "HARD", "REDIRECT"]) {
        // Redis and Valkey lack the option, and word that differently. Any other refusal comes again.
        Err(trouble) if trouble.reply().is_some() => member.client.ask(&["CLUSTER", "RESET", "HARD"]).map(drop),
        other => other.map(drop),
    }
}

/// Fails for a replica with data whose primary is down or has lost its data.
fn must_not_be_last_copy(cluster: &mut Cluster, id: HexId, name: &str) -> Result<(), Failure> {
    let Some(replica) = cluster.member_mut(id) else { return Ok(()) };
    let Some(primary_id) = replica.myself().primary else { return Ok(()) };
    let replication = replica.replication()?;
    let is_member = replication.is_set("sync_member");
    let has_slots = replica.view.get(primary_id).is_some_and(|primary| primary.slots_count() > 0);
    let is_linked = replication.text("master_link_status") == "up";
    if !(is_member || has_slots && replica.keys_count()? > 0) {
        return Ok(());
    }
    if let Some(primary) = cluster.member_mut(primary_id)
        && (is_linked && !is_member || has_its_data(primary, is_member)?)
    {
        return Ok(());
    }
    Err(Failure::line(format!(
        "{name} may have the last copy of its shard, because its primary is down; wait for the failover"
    )))
}

/// Whether a primary has its shard's data. `has_set`: the shard has an in-sync set.
fn has_its_data(primary: &mut Member, has_set: bool) -> Result<bool, Trouble> {
    if has_set {
        return Ok(primary.replication()?.is_set("sync_member"));
    }
    // So says a primary that has restarted and waits for a replica with newer data.
    let server = Info::parse(primary.client.raw(&[b"INFO", b"server"])?.bytes());
    Ok(server.text("serves_reads_reason") != Reason::ClusterDown.code())
}

fn must_serve_nothing(name: &str, slots: usize) -> Result<(), Failure> {
    match slots {
        0 => Ok(()),
        _ => Err(Failure::line(format!("{name} serves {slots} slots; move them to other nodes first"))),
    }
}

/// Fails when keys would go with the node: a primary without slots has those of slots that are half moved, or were when somebody
/// gave up.
fn must_hold_nothing(cluster: &mut Cluster, id: HexId, name: &str) -> Result<(), Failure> {
    let is_other_end = |(_, node): &&(Slot, String)| node.as_str() == id.as_str();
    // Replicas repeat what their primaries say.
    let half_moved = cluster.primaries().find_map(|member| {
        member.myself().open_slots().find(|slot| member.id() == id || is_other_end(slot)).map(|(slot, _)| *slot)
    });
    if let Some(slot) = half_moved {
        return Err(Failure::line(format!(
            "slot {slot} is half moved, and {name} may have some of its keys; 'slotcore cluster fix' finishes that, then repeat this"
        )));
    }
    let Some(member) = cluster.member_mut(id).filter(|member| member.is_primary()) else { return Ok(()) };
    turns::take(&mut member.client)?;
    member.refresh()?;
    must_serve_nothing(name, member.myself().slots_count())?;
    match member.keys_count()? {
        0 => Ok(()),
        keys_count => Err(Failure::line(format!(
            "{name} has {} of slots that others serve; 'slotcore cluster fix --cluster-search-multiple-owners' brings them there, or send it FLUSHALL if they can go",
            keys(keys_count)
        ))),
    }
}

/// Gives the replicas of `id` to the primaries that have the fewest.
fn move_replicas(cluster: &mut Cluster, id: HexId, output: &mut Output) -> Result<(), Failure> {
    while let Some(number) = cluster.members.iter().position(|member| member.myself().primary == Some(id)) {
        let place = cluster.members[number].place()?;
        let primary = cluster.primary_for(&place, Some(id))?.id();
        let name = cluster.name_of(primary);
        let replica = &mut cluster.members[number];
        replica.client.ask(&["CLUSTER", "REPLICATE", primary.as_str()])?;
        replica.refresh()?;
        if replica.myself().primary == Some(id) {
            return Err(Failure::line(format!("{} stays with {id}; look at its log", replica.name())));
        }
        output.line(&format!("{} now replicates {name}.", replica.name()));
    }
    Ok(())
}
