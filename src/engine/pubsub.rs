//! Pub/Sub: channels, patterns and shard channels.
//!
//! Every core in use sees the whole table (`subscriptions`), so any of them can publish. Messages leave as `Effect::Deliver`.

use super::client::Client;
use super::core::{Core, Effect};
use super::delivery::Delivery;
use super::routing;
use super::slot_usage::SlotCost;
use super::subscriptions::Kind;
use crate::base::client_ref::ClientRef;
use crate::base::slot::key_slot;
use crate::resp::{Reply, ReplyBuffer, wire_bytes};

/// Delivers a message to whoever has subscribed; how many receivers there are.
pub fn publish(core: &mut Core, channel: &[u8], payload: &[u8]) -> usize {
    if !core.clients.subscriptions.is_anyone_listening() {
        return 0;
    }
    let deliveries = core.clients.subscriptions.deliveries(channel, payload);
    let receivers = deliveries.iter().map(|(to, _)| to.len()).sum();
    deliveries.into_iter().for_each(|(to, delivery)| deliver(core, to, delivery));
    receivers
}

/// Delivers a message to whoever has subscribed to a shard channel; how many receivers there are.
pub fn publish_in_shard(core: &mut Core, channel: &[u8], payload: &[u8]) -> usize {
    let delivery = core.clients.subscriptions.shard_delivery(channel, payload);
    let receivers = delivery.as_ref().map_or(0, |(to, _)| to.len());
    if core.observed.slot_usage.is_measured() {
        let message_bytes = wire_bytes(3, [b"smessage".len(), channel.len(), payload.len()].into_iter());
        let sent_bytes = (receivers * message_bytes) as u64;
        core.observed.slot_usage.add(key_slot(channel), SlotCost { sent_bytes, ..SlotCost::default() });
    }
    delivery.into_iter().for_each(|(to, delivery)| deliver(core, to, delivery));
    receivers
}

/// Leaves a message as an effect. Effects wait for the end of a script, which can publish without end, so the output
/// limit of subscribers applies to them too.
fn deliver(core: &mut Core, mut to: Vec<ClientRef>, delivery: Delivery) {
    if core.running.origin.is_script() {
        let limit_bytes = core.view.config.client_output_buffer_limit.pubsub.hard_bytes;
        let overrun = core.scripting.published.add(&mut to, delivery.payload_bytes(), limit_bytes);
        core.effects.extend(overrun.into_iter().map(Effect::Overran));
    }
    if !to.is_empty() {
        core.effects.push(Effect::Deliver { to, delivery });
    }
}

/// Ends subscriptions to shard channels of slots whose messages do not come here any more. Every core does so; each tells its own
/// clients.
pub fn leave_slots(core: &mut Core) {
    let mut left = Vec::new();
    core.clients.subscriptions.for_each_name(Kind::Shard, |name| {
        if !routing::hears_channel(core, name) {
            left.push(name.clone());
        }
    });
    for name in left {
        for to in core.clients.subscriptions.remove_name(Kind::Shard, &name) {
            let Some(client) = update_client(core, to) else { continue };
            let mut buffer = ReplyBuffer::new();
            let mut reply = Reply::new(&mut buffer, client.resp);
            write_confirmation(&mut reply, "sunsubscribe", Some(&name), client.subscriptions[Kind::Shard as usize]);
            core.effects.push(Effect::Push { to, bytes: buffer.to_vec().into() });
        }
    }
}

/// Copies the number and the memory of a client's subscriptions into the client, and returns that if it is on this core.
pub fn update_client(core: &mut Core, client: ClientRef) -> Option<&mut Client> {
    let counts = core.clients.subscriptions.counts_of(client.id);
    let bytes = core.clients.subscriptions.memory_bytes_of(client.id);
    let own = core.own_client(client)?;
    own.subscriptions = counts;
    own.subscribed_bytes = bytes;
    Some(own)
}

/// `[subscribe, name, subscriptions]`, as a push in version 3.
pub fn write_confirmation(reply: &mut Reply<'_>, word: &str, name: Option<&[u8]>, count: usize) {
    reply.push(3);
    reply.bulk(word.as_bytes());
    match name {
        Some(name) => reply.bulk(name),
        None => reply.null(),
    }
    reply.integer(count as i64);
}
