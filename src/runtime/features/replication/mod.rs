//! The driver of replication (`replication::machine`).
//!
//! - `log`: from the journals of the cores to the log, and from the log to the connections of replicas
//! - `replicas`: PSYNC, the snapshots for replicas, and WAIT. `arrivals`: a replica's connection moves to core 0
//! - `primary`: the link to this node's primary. `stream`: what comes over it. `apply`: how a core runs that
//! - `holds`: writes that stop for a failover or the end of the node
//! - `cluster`: what the cluster knows and decides about this node's role

pub mod apply;
pub mod arrivals;
pub mod cluster;
pub mod holds;
mod link;
pub mod log;
pub mod primary;
pub mod replicas;
pub mod stream;

use bytes::Bytes;

use super::aof::recording;
use super::{Feature, Tell, bus};
use crate::base::core_id::CoreId;
use crate::commands::replication::upstream;
use crate::engine::client::{Client, CloseReason};
use crate::engine::core::{Core, Publication};
use crate::persistence::aof::waits::Waiter;
use crate::replication::history::HistoryFacts;
use crate::replication::machine::{
    Action, Closing, Context, CoreHolds, Following, HoldMessage, Holds, LogMark, Serving, Waits,
};
use crate::replication::upstream::Halt;
use crate::resp::ReplyBuffer;
use crate::runtime::cores::batch::ReplyTarget;
use crate::runtime::process::allocator::Uncounted;
use crate::runtime::server::CoreServer;

/// What the cores tell each other about replication.
pub enum ReplicationMessage {
    /// What the sender has recorded, for the log.
    Feed(Uncounted),
    /// The sender has removed all its keys in this term. What it records from now on comes after the flush.
    FlushPassed {
        term: u64,
    },
    /// The receiver sends what it has recorded, and then `LogMarked`.
    MarkLog(LogMark),
    LogMarked(LogMark),
    /// So many replicas have what a client of the receiver had written when it began to wait.
    Count(replicas::Count),
    /// A client of the sender wants to become a replica, and moves to the receiver.
    Arrival(Box<arrivals::Arrival>),
    /// Commands from the primary's stream. The receiver applies them and sends `Applied`.
    Apply(Box<apply::ApplyBatch>),
    /// The sender has applied everything up to this place. The batch was about `bytes` bytes of the stream.
    Applied {
        place: u64,
        bytes: u64,
    },
    /// A command of this stream has failed on the sender, which runs no more of it. `Applied` still follows.
    Failed {
        origin: apply::Origin,
        halt: Box<Halt>,
    },
    Hold(HoldMessage),
}

/// Core 0's machines.
#[derive(Default)]
struct Machines {
    serving: Serving,
    waits: Waits,
    following: Following,
    holds: Holds,
}

/// One core's state.
#[derive(Default)]
pub struct ReplicationDriver {
    arrivals: arrivals::Arrivals,
    core_holds: CoreHolds,
    applier: apply::Applier,
    /// Core 0 only.
    machines: Machines,
    transfers: replicas::Transfers,
    link: primary::Link,
    dealer: stream::Dealer,
}

impl Feature for ReplicationDriver {
    type Message = ReplicationMessage;

    fn counted_bytes(message: &ReplicationMessage) -> i64 {
        if let ReplicationMessage::Apply(batch) = message { batch.counted_bytes() } else { 0 }
    }

    fn receive(requests: &mut CoreServer, from: CoreId, message: ReplicationMessage) {
        match message {
            ReplicationMessage::Feed(bytes) => log::fed(requests, from, &bytes),
            ReplicationMessage::FlushPassed { term } => log::flush_passed(requests, from, term),
            ReplicationMessage::MarkLog(mark) => {
                log::feed(requests);
                Self::tell(requests, CoreId::FIRST, ReplicationMessage::LogMarked(mark));
            }
            ReplicationMessage::LogMarked(mark) => step(requests, |machines, cx| machines.waits.marked(cx, mark)),
            ReplicationMessage::Count(count) => count.tell(&mut requests.core),
            ReplicationMessage::Arrival(arrival) => arrivals::arrive(requests, *arrival),
            ReplicationMessage::Apply(batch) => apply::batch_or_put_off(requests, *batch),
            ReplicationMessage::Applied { place, bytes } => stream::core_applied(requests, from, place, bytes),
            ReplicationMessage::Failed { origin, halt } => stream::fail(requests, origin, *halt),
            ReplicationMessage::Hold(message) => holds::receive(requests, message),
        }
    }

    fn tick(requests: &mut CoreServer) {
        if requests.core.id == CoreId::FIRST {
            replicas::tick(requests);
            primary::tick(requests);
        }
    }

    #[inline]
    fn attend(requests: &mut CoreServer) -> bool {
        // What the last turn has answered of moves has left by now.
        holds::tell_if_moves_have_ended(requests);
        requests.core.id == CoreId::FIRST && (replicas::attend(requests) | primary::attend(requests))
    }

    #[inline]
    fn settle(requests: &mut CoreServer) {
        arrivals::settle(requests);
        replicas::settle(requests);
    }

    #[inline]
    fn end_turn(requests: &mut CoreServer) {
        log::feed(requests);
        log::feed_replicas(requests);
    }

    fn client_left(requests: &mut CoreServer, client: &Client) {
        if client.is_upstream {
            primary::left(requests, client.id);
        }
        if client.is_replica {
            step(requests, |machines, cx| machines.serving.left(cx, client.id));
        }
    }

    #[inline]
    fn has_work(requests: &CoreServer) -> bool {
        let own = &requests.features.replication;
        own.transfers.has_work() || own.arrivals.has_work() || holds::have_moves_ended(requests)
    }
}

fn state(requests: &mut CoreServer) -> &mut ReplicationDriver {
    &mut requests.features.replication
}

/// The node has loaded its files at the start, and they say this about their history.
pub fn take_history_up(requests: &mut CoreServer, facts: HistoryFacts) {
    let now = requests.core.clock.unix();
    requests.core.node().replication.take_history_up(facts, now);
    publish_role(requests);
}

/// Gives one of core 0's machines an event, and carries out its actions.
fn step<T>(requests: &mut CoreServer, event: impl FnOnce(&mut Machines, &mut Context<'_>) -> T) -> T {
    let has_files = requests.core.records_in_files();
    let Core { node, config, clock, random, facts, .. } = &mut requests.core;
    let node = node.as_mut().expect("only core 0 has the machines");
    let holds_acks = node.cluster.as_deref().is_some_and(|cluster| cluster.machine().holds_acknowledgements());
    let (books, clock, cores_count) = (&mut node.replication, *clock, facts.cores_count);
    let mut cx = Context { books, config, clock, random, cores_count, has_files, holds_acks, actions: Vec::new() };
    let outcome = event(&mut requests.features.replication.machines, &mut cx);
    cx.actions.into_iter().for_each(|action| carry_out(requests, action));
    outcome
}

fn carry_out(requests: &mut CoreServer, action: Action) {
    match action {
        Action::Send(client, bytes) => requests.push(client, &Bytes::from(bytes)),
        Action::Answer { client, sequence, bytes } => {
            let mut reply = Box::new(ReplyBuffer::new());
            reply.extend(&bytes);
            requests.answer(ReplyTarget { client, sequence }, reply);
        }
        Action::Close(client, Closing::Obsolete) => requests.close(client.index, CloseReason::Killed),
        Action::Close(client, Closing::Done) => requests.close(client.index, CloseReason::AfterReply),
        Action::Close(client, Closing::Failed) => requests.close(client.index, CloseReason::Peer),
        Action::Close(client, Closing::Silent) => requests.close(client.index, CloseReason::Timeout),
        Action::PublishRole => publish_role(requests),
        Action::AdoptReplica(client) => replicas::adopt(requests, client),
        Action::ReplicasChanged => bus::beat(requests),
        Action::TellOpenSlots => cluster::tell_open_slots(requests),
        Action::TellCount { client, wait, count } => replicas::tell_count(requests, client, wait, count),
        Action::Connect { known } => primary::connect(requests, known),
        Action::CancelAttempt => primary::cancel_attempt(requests),
        Action::DiscardData => primary::discard_data(requests),
        Action::CutStreamOff => state(requests).dealer.cut_off(),
        Action::AwaitDurable => recording::await_durable(requests, Waiter::Primary),
        Action::TellCores(message) => ReplicationDriver::tell_all(requests, || ReplicationMessage::Hold(message)),
        Action::MovesEnded(hold) => holds::stop_writes(requests, hold),
        Action::WritesStopped(hold) => holds::writes_have_stopped(requests, hold),
        Action::Release(hold) => holds::release(requests, hold),
        Action::HandOverTo(replica) => {
            upstream::follow(&mut requests.core, &replica);
            requests.core.node().replication.upstream.iter_mut().for_each(|upstream| upstream.takes_over = true);
            requests.publish_effects();
        }
        Action::Lead => lead(requests),
    }
}

/// Makes this node a primary, with everything that it has received.
fn lead(requests: &mut CoreServer) {
    stream::apply_now(requests);
    upstream::lead(&mut requests.core);
    requests.publish_effects();
}

/// Gives every core the view of replication, if it has changed.
fn publish_role(requests: &mut CoreServer) {
    let now = requests.core.clock.unix();
    let view = requests.core.node().replication_view(now);
    if view != requests.core.replication {
        requests.publish(vec![Publication::Replication(view)], None);
    }
}
