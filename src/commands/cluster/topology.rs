//! CLUSTER's descriptions of the topology: NODES, SLOTS, SHARDS, LINKS, INFO.
//!
//! This node's own address is empty until it is announced or learned from a peer; clients then keep the one they came by.

use crate::base::hash::HashMap;
use crate::cluster::machine::{Link, LinkId};
use crate::cluster::replies::{Replies, Shown};
use crate::commands::data::fields::{bulk_field, integer_field};
use crate::engine::arguments::is_word;
use crate::engine::context::FirstContext;
use crate::engine::error::CommandError;
use crate::engine::node::LinkBuffers;
use crate::engine::spec::CommandResult;
use crate::resp::{Args, Reply};

/// Has a reply written that describes the topology.
fn describe_topology<T>(
    cx: &mut FirstContext<'_>,
    write: impl FnOnce(&mut Replies, &Shown<'_>, &mut Reply<'_>) -> T,
) -> Result<T, CommandError> {
    let node = cx.core.node_mut();
    let own_offset = node.replication.log.end();
    let (replies, shown) = node.cluster()?.replies(own_offset, cx.caller.kind);
    Ok(write(replies, &shown, &mut cx.reply))
}

/// CLUSTER NODES [INTERNAL]. With INTERNAL, which only slotcore has, tools get the nodes' own addresses.
pub fn nodes(cx: &mut FirstContext<'_>, args: &Args<'_>) -> CommandResult {
    let is_internal = match args.get(2) {
        None => false,
        Some(word) if args.len() == 3 && is_word(word, "INTERNAL") => true,
        Some(_) => return Err(CommandError::WrongArity("cluster|nodes".into())),
    };
    describe_topology(cx, |replies, shown, reply| reply.verbatim("txt", replies.nodes(shown, is_internal).as_bytes()))
}

/// CLUSTER SLOTS.
pub fn slots(cx: &mut FirstContext<'_>, _: &Args<'_>) -> CommandResult {
    describe_topology(cx, Replies::slots)
}

/// CLUSTER SHARDS.
pub fn shards(cx: &mut FirstContext<'_>, _: &Args<'_>) -> CommandResult {
    describe_topology(cx, Replies::shards)
}

/// CLUSTER INFO.
pub fn info(cx: &mut FirstContext<'_>, _: &Args<'_>) -> CommandResult {
    let text = cx.core.node().cluster_info().ok_or(CommandError::ClusterDisabled)?;
    cx.reply.verbatim("txt", text.as_bytes());
    Ok(())
}

/// CLUSTER LINKS: of each node, the connection to it and the one from it.
pub fn links(cx: &mut FirstContext<'_>, _: &Args<'_>) -> CommandResult {
    let node = cx.core.node();
    let machine = node.in_cluster().ok_or(CommandError::ClusterDisabled)?.machine();
    let known: HashMap<LinkId, &Link> = machine.peers().links().collect();
    let nodes = machine.state().nodes().iter();
    let ids = nodes.flat_map(|node| [node.contact.link, node.contact.inbound].map(|id| id.map(|id| (node.id, id))));
    let shown: Vec<_> = ids.flatten().filter_map(|(node, id)| Some((node, id, *known.get(&id)?))).collect();
    cx.reply.array(shown.len());
    for (peer, id, link) in shown {
        let LinkBuffers { queued_bytes, allocated_bytes, .. } = node.links.get(&id).copied().unwrap_or_default();
        let reply = &mut cx.reply;
        reply.map(6);
        bulk_field(reply, "direction", if link.is_inbound { "from" } else { "to" });
        bulk_field(reply, "node", peer.as_bytes());
        integer_field(reply, "create-time", link.created.get());
        reply.bulk(b"events");
        reply.bulk(match (link.is_up, queued_bytes > 0) {
            (false, _) => b"",
            (true, false) => b"r",
            (true, true) => b"rw",
        });
        for (name, bytes) in [("send-buffer-allocated", allocated_bytes), ("send-buffer-used", queued_bytes)] {
            integer_field(reply, name, bytes as i64);
        }
    }
    Ok(())
}
