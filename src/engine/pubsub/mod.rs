//! Pub/Sub: channels, patterns and shard channels.
//!
//! Every core keeps the whole table (`subscriptions`), so any core can publish. Messages leave as `Effect::Deliver`.

pub mod subscriptions;

pub use subscriptions::{Delivery, Kind, Subscriptions, encoded_invalidation};

use super::core::{Core, Effect};
use super::routing;
use crate::resp::{Reply, ReplyBuffer};

/// Delivers a message to whoever has subscribed; how many receivers there are.
pub fn publish(core: &mut Core, channel: &[u8], payload: &[u8]) -> usize {
    if !core.subscriptions.is_anyone_listening() {
        return 0;
    }
    let deliveries = core.subscriptions.deliveries(channel, payload);
    let receivers = deliveries.iter().map(|(to, _)| to.len()).sum();
    core.effects.extend(deliveries.into_iter().map(|(to, delivery)| Effect::Deliver { to, delivery }));
    receivers
}

/// Delivers a message to whoever has subscribed to a shard channel; how many receivers there are.
pub fn publish_in_shard(core: &mut Core, channel: &[u8], payload: &[u8]) -> usize {
    let delivery = core.subscriptions.shard_delivery(channel, payload);
    let receivers = delivery.as_ref().map_or(0, |(to, _)| to.len());
    core.effects.extend(delivery.map(|(to, delivery)| Effect::Deliver { to, delivery }));
    receivers
}

/// Ends subscriptions to shard channels of slots whose messages do not come here any more. Every core does so; each tells its own
/// clients.
pub fn leave_slots(core: &mut Core) {
    let names = core.subscriptions.names(Kind::Shard);
    let left: Vec<bytes::Bytes> = names.filter(|name| !routing::hears_channel(core, name)).cloned().collect();
    for name in left {
        for to in core.subscriptions.remove_name(Kind::Shard, &name) {
            let counts = core.subscriptions.counts_of(to.id);
            let Some(client) = core.own_client(to) else { continue };
            client.subscriptions = counts;
            let mut buffer = ReplyBuffer::new();
            let mut reply = Reply::new(&mut buffer, client.resp);
            write_confirmation(&mut reply, "sunsubscribe", Some(&name), counts[Kind::Shard as usize]);
            core.effects.push(Effect::Push { to, bytes: buffer.to_vec().into() });
        }
    }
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
