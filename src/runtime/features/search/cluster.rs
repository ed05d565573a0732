//! What search needs of the cluster: its primaries, and that they have the same catalog (core 0).
//!
//! A primary sends its catalog to all others when a client has changed it, and to each new one, which has no slots yet. Besides,
//! it asks one other primary after another, which mends what a failure has left behind.

use std::collections::BTreeSet;

use super::links::uses_tls;
use super::{SearchDriver, state, state_mut};
use crate::base::hex::HexId;
use crate::engine::{routing, search};
use crate::runtime::features::host::FirstHost;
use crate::search::catalog::Update;
use crate::search::job::{Exchanged, Job, Member, Topology};

/// The time between two exchanges without news.
const ROUTINE_MS: u64 = 1000;

/// Which primaries have this node's catalog.
#[derive(Default)]
pub struct Gossip {
    /// Those that it was sent to since its last change.
    told: BTreeSet<HexId>,
    /// The last one that was asked without news, and the monotonic time of that, in milliseconds.
    routine: (Option<HexId>, u64),
}

/// The primaries as this node sees them.
pub fn topology(host: &impl FirstHost) -> Topology {
    let Some(state) = host.node().in_cluster().map(|cluster| cluster.state()) else { return Topology::default() };
    let own_primary = state.leader_of(state.find(&state.myself().id).expect("a node knows itself"));
    let others = state
        .indexes()
        .map(|index| (index, state.node(index)))
        .filter(|(_, node)| node.is_primary() && !node.is_myself() && !node.is_in_handshake());
    let members = others.map(|(index, node)| Member {
        id: node.id,
        host: node.address.ip.clone(),
        port: node.address.port_with(uses_tls(host.core())),
        slots: node.slots().cloned().unwrap_or_default(),
        is_own_primary: own_primary == Some(index),
        is_failing: node.is_unreachable() || !node.has_address(),
    });
    Topology {
        own_id: Some(state.myself().id),
        full_digest: host.node().search.catalog.full_digest(),
        own_slots: state.myself().slots().cloned().unwrap_or_default(),
        members: members.collect(),
        is_down: routing::is_down_for(host.core(), false),
    }
}

/// Ends the requests that will get no answer, and begins an exchange if one is due.
pub fn tick(host: &mut impl FirstHost) {
    if !host.core().view.cluster.enabled {
        return;
    }
    let now_ms = host.now_ms();
    let members = topology(host).members;
    let reachable = reachable_nodes(host);
    let links = &mut state_mut(host).links;
    links.cancel(|ask| !reachable.contains(&ask.member), "it has failed, or has left the cluster");
    links.cancel(|ask| ask.deadline_ms.is_some_and(|deadline_ms| deadline_ms <= now_ms), "it takes too long");
    links.close_idle(now_ms);
    let core = host.core();
    if core.view.replication.role.is_replica()
        || core.view.disk.loading
        || host.node().search.catalog.is_empty() && !host.node().search.has_news
        || state(host).jobs.is_exchanging()
    {
        return;
    }
    let has_news = std::mem::take(&mut host.node_mut().search.has_news);
    let (core, SearchDriver { gossip, jobs, .. }) = host.split();
    let alive: BTreeSet<HexId> = members.iter().filter(|member| !member.is_failing).map(|member| member.id).collect();
    let mut due: Vec<HexId> = alive.iter().filter(|id| has_news || !gossip.told.contains(id)).copied().collect();
    if due.is_empty() && now_ms >= gossip.routine.1 + ROUTINE_MS {
        gossip.routine = (alive.iter().find(|id| Some(**id) > gossip.routine.0).or(alive.first()).copied(), now_ms);
        due.extend(gossip.routine.0);
    }
    gossip.told = alive;
    if has_news || !due.is_empty() {
        jobs.add_own(core.memory.ledger().next_ticket(), Job::exchange(Some(due)));
    }
}

/// The nodes that will answer. Replicas are among them, because a primary that is replaced ends what it has begun.
fn reachable_nodes(host: &impl FirstHost) -> BTreeSet<HexId> {
    let Some(state) = host.node().in_cluster().map(|cluster| cluster.state()) else { return BTreeSet::new() };
    let nodes = state.indexes().map(|index| state.node(index));
    nodes.filter(|node| !node.is_unreachable() && node.has_address()).map(|node| node.id).collect()
}

/// Takes the entries of other primaries, and drops the indexes if all shards were flushed. While this node may not write,
/// a later exchange does that.
pub fn take_exchanged(host: &mut impl FirstHost, exchanged: Exchanged) {
    state_mut(host).gossip.told.retain(|id| !exchanged.strangers.contains(id));
    let core = host.core();
    if core.view.replication.role.is_replica() || core.view.disk.loading || core.holds_late_writes() {
        return;
    }
    for bytes in exchanged.updates {
        let update = host.node().search.catalog.decode_news(&bytes);
        update.into_iter().for_each(|update| _ = search::apply_as_unit(&mut host.first_core(), update));
    }
    if let Some((own_ms, others_ms)) =
        host.node().search.flushed_until_ms(host.now_ms()).zip(exchanged.flushed_until_ms)
    {
        let own = &host.node().search;
        // A node that has left its cluster must not bring the end of the indexes into the next one.
        let is_cleared = exchanged.is_alone && own.catalog.latest_ms() <= own_ms;
        let update = if is_cleared { Update::clearing() } else { own.catalog.drop_until(own_ms.min(others_ms)) };
        let revision = own.catalog.revision();
        search::apply_as_unit(&mut host.first_core(), update);
        let own = &mut host.node_mut().search;
        own.has_news |= own.catalog.revision() != revision;
    }
    host.carry_out_effects();
}
