//! The primary's side of the second channel, over which a replica gets its snapshot. `second_channel` shows the protocols.
//!
//! A replica that has been offered one is in `Replicas::offers`. It joins the list of replicas when its second connection asks.
//! With Valkey's protocol, the first connection is an ordinary client until it asks for the stream.

use super::{Action, Closing, Context};
use crate::replication::replicas::{Offer, PeerFacts, Replica, ReplicaState, SyncRequest};
use crate::replication::screen::ReplicaKind;
use crate::replication::second_channel::{Protocol, SnapshotChannel};

/// With more open offers, a replica gets its snapshot over its first connection. Failed ones make room.
const OFFERS_MAX: usize = 64;
/// A failed offer is kept for so many times `repl-timeout`.
const KEPT_TIMEOUTS: i64 = 10;

/// Offers a replica the second channel, if both sides want that. Returns the answer to its PSYNC then.
pub(super) fn offer(cx: &mut Context<'_>, replica: &Replica) -> Option<String> {
    let (config, facts, offers) = (cx.config, &replica.facts, &mut cx.books.replicas.offers);
    let is_slotcore = facts.kind == ReplicaKind::Complete;
    let protocol = match () {
        () if facts.rdb_only || replica.is_old => return None,
        () if facts.channel.takes_redis && config.repl_rdb_channel => Protocol::Redis,
        () if facts.channel.takes_valkey && config.dual_channel_replication_enabled && !is_slotcore => Protocol::Valkey,
        () => return None,
    };
    let is_own = |offer: &Offer| offer.replica.host == replica.host && offer.replica.facts.port == facts.port;
    let has_failed = offers.iter().any(is_own);
    let is_full = offers.len() >= OFFERS_MAX;
    offers.retain(|offer| !(offer.has_failed && (is_full || is_own(offer))));
    // slotcore goes on with one connection by itself. The others would try two again and again.
    let is_unfit = has_failed || !config.repl_diskless_sync || facts.channel.snapshot_client_id.is_some();
    if is_unfit && !is_slotcore || offers.len() >= OFFERS_MAX {
        return None;
    }
    tracing::info!("Replica {} gets its snapshot over a second connection", replica.name());
    offers.push(Offer { replica: replica.clone(), protocol, has_failed: false });
    Some(match protocol {
        Protocol::Redis => {
            cx.actions.push(Action::AdoptReplica(replica.client));
            format!("+RDBCHANNELSYNC {}\r\n", replica.client.id)
        }
        Protocol::Valkey => "+DUALCHANNELSYNC\r\n".to_owned(),
    })
}

/// Returns the replica that `second` has come for, with that connection as its channel. `None` without such an offer.
pub(super) fn accept(cx: &mut Context<'_>, second: &Replica) -> Option<Replica> {
    let PeerFacts { port, channel, .. } = &second.facts;
    let fits = |offer: &Offer| match offer.protocol {
        _ if offer.has_failed || offer.replica.facts.port != *port => false,
        Protocol::Redis => channel.main_client_id == Some(offer.replica.client.id),
        Protocol::Valkey => channel.main_client_id.is_none() && offer.replica.host == second.host,
    };
    let offers = &mut cx.books.replicas.offers;
    let Offer { mut replica, protocol, .. } = offers.remove(offers.iter().rposition(fits)?);
    replica.sync.channel = Some(SnapshotChannel { client: second.client, protocol, has_left: false });
    replica.asked = second.asked;
    if protocol == Protocol::Valkey {
        replica.client = second.client;
    }
    Some(replica)
}

/// Lets the first connection of a replica of Valkey take the stream that follows its snapshot. Returns false if this request
/// is not for that.
pub(super) fn join(cx: &mut Context<'_>, first: &Replica, request: &SyncRequest) -> bool {
    let (Some(second_id), SyncRequest::Psync { id, place, .. }) = (first.facts.channel.snapshot_client_id, request)
    else {
        return false;
    };
    let is_same_history = *id == Some(cx.books.history.id);
    let Some(replica) = cx.books.replicas.get_mut(second_id) else { return false };
    let fits = replica.sync.channel.is_some_and(|channel| channel.client == replica.client)
        && replica.state != ReplicaState::WaitsForSnapshot
        && is_same_history
        && *place == Some(replica.place);
    if fits {
        (replica.client, replica.sync.reads_early) = (first.client, true);
        cx.actions.push(Action::AdoptReplica(first.client));
    }
    fits
}

/// Handles the end of a replica that was in the list.
pub(super) fn replica_left(cx: &mut Context<'_>, mut replica: Replica) {
    let has_not_joined = replica.sync.channel.is_some_and(|channel| channel.client == replica.client);
    cx.actions.extend(close(&mut replica, Closing::Failed));
    let offers = &mut cx.books.replicas.offers;
    // A small snapshot may be loaded before the first connection has asked.
    if has_not_joined && !replica.state.is_online() && offers.len() < OFFERS_MAX {
        offers.push(Offer { replica, protocol: Protocol::Valkey, has_failed: true });
    }
}

/// Handles the end of a connection that is no replica's first one any more, or not yet.
pub(super) fn left(cx: &mut Context<'_>, client_id: u64) {
    let replicas = &mut cx.books.replicas;
    replicas.offers.iter_mut().for_each(|offer| offer.has_failed |= offer.replica.client.id == client_id);
    let Some(replica) = replicas.by_snapshot_client(client_id) else { return };
    replica.sync.channel.iter_mut().for_each(|channel| channel.has_left = true);
    // Later, the thread that sends the snapshot finds out whether the replica has got all of it.
    if matches!(replica.state, ReplicaState::WaitsForSnapshot | ReplicaState::WaitsForFile) {
        tracing::info!("Second connection of replica {} lost.", replica.name());
        let first = replica.client;
        replicas.remove(first.id, cx.clock.monotonic());
        cx.actions.push(Action::Close(first, Closing::Failed));
    }
}

/// Returns the action that closes the second connection of a replica, if it has one, and forgets that connection.
pub(super) fn close(replica: &mut Replica, closing: Closing) -> Option<Action> {
    let channel = replica.sync.channel.take().filter(|channel| !channel.has_left && channel.client != replica.client);
    channel.map(|channel| Action::Close(channel.client, closing))
}

/// Lets the offers fail that are older than `repl-timeout`, and forgets them after some more of that.
pub(super) fn expire_offers(cx: &mut Context<'_>) {
    let (now, timeout_ms) = (cx.clock.monotonic(), i64::from(cx.config.repl_timeout) * 1000);
    let offers = &mut cx.books.replicas.offers;
    for offer in offers.iter_mut().filter(|offer| now.since(offer.replica.asked) > timeout_ms) {
        if !std::mem::replace(&mut offer.has_failed, true) && offer.protocol == Protocol::Redis {
            tracing::warn!("Disconnecting replica {}: its second connection has not come", offer.replica.name());
            cx.actions.push(Action::Close(offer.replica.client, Closing::Silent));
        }
    }
    offers.retain(|offer| now.since(offer.replica.asked) <= KEPT_TIMEOUTS * timeout_ms);
}
