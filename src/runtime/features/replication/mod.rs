//! The driver of replication (`replication::machine`).
//!
//! - `feed`: from the journals of the cores to the log, and from the log to the connections of replicas
//! - `replicas`: PSYNC, and the snapshots for replicas. `arrivals`: a replica's connection moves to core 0
//! - `probes`: asks replicas for their modules. `sending`: what core 0 keeps for the bytes that go to each
//! - `waits`: what the replicas have of the writes of clients. `commit`: what the in-sync set has
//! - `primary`: the link to this node's primary. `stream`: what comes over it. `apply`: how a core runs that
//! - `waiting_link`, `inbox`, `sync_buffer`: what comes of that stream before the snapshot is loaded, or compressed
//! - `indexing`: other cores parse that stream for core 0. `lists`: its commands by core
//! - `holds`: writes that stop for a failover or the end of the node. `throttle`: writes that a slow replica limits
//! - `lag`: writes that wait for a slow core
//! - `cluster`: what the cluster decides about this node's role

pub mod apply;
pub mod arrivals;
pub mod cluster;
pub mod commit;
pub mod feed;
pub mod holds;
mod inbox;
mod indexing;
mod lag;
mod link;
mod lists;
pub mod primary;
mod probes;
pub mod replicas;
mod sending;
pub mod stream;
mod sync_buffer;
pub mod throttle;
mod waiting_link;
pub mod waits;

use bytes::Bytes;

use super::aof::writer;
use super::host::First;
use super::{Driver, Feature, FirstHost, Host, bus, snapshots};
use crate::base::core_id::{CoreId, CoreSet};
use crate::base::guards::Guard;
use crate::commands::replication::upstream;
use crate::engine::client::{Client, CloseReason};
use crate::engine::core::StateUpdate;
use crate::persistence::aof::orders::Durability;
use crate::persistence::aof::waits::Waiter;
use crate::replication::history::HistoryFacts;
use crate::replication::machine::{
    Action, Closing, Commit, CommitTerm, Context, CoreHolds, Following, HoldMessage, Holds, Receipt, Serving, Waits,
};
use crate::replication::throttle::Limits;
use crate::replication::upstream::Halt;
use crate::resp::ReplyBuffer;
use crate::runtime::cores::batch::ReplyTarget;
use crate::runtime::io::backend::Backend;
use crate::runtime::process::allocator::counted_list;

/// What the cores tell each other about replication.
pub enum ReplicationMessage {
    /// The sender has removed all its keys in this term. What it records from now on comes after the flush.
    FlushPassed {
        /// The cores that have had no share in it.
        resting: CoreSet,
        /// The database, unless it has flushed all.
        db: Option<u16>,
        term: u64,
    },
    /// The node begins to lead an in-sync set. The receiver opens a batch, and sends its number in `TermBegun`.
    BeginTerm(CommitTerm),
    TermBegun {
        term: CommitTerm,
        number: u64,
    },
    /// The commit point has changed. This only wakes the receiver.
    Committed,
    /// A client of the sender waits until replicas have the batches up to this number.
    BatchAwaited(u64),
    /// What the online replicas have now.
    Receipts(Vec<Receipt>),
    /// A client of the sender wants to become a replica, and moves to the receiver.
    Arrival(Box<arrivals::Arrival>),
    /// Commands from the primary's stream. The receiver applies them and sends `Applied`.
    Apply(apply::ApplyBatch),
    /// A block of that stream, which the receiver parses for core 0. It sends `Indexed`.
    Index(Box<indexing::Job>),
    Indexed(Box<indexing::Job>),
    /// It is the turn of the batch that core 0 has kept for itself.
    ApplyOwn,
    /// The sender has applied this batch. It comes back so that core 0 frees it, whose memory it is.
    Applied(apply::ApplyBatch),
    /// A command of this stream has failed on the sender, which runs no more of it. `Applied` still follows.
    Failed {
        origin: apply::StreamGeneration,
        halt: Box<Halt>,
    },
    Hold(HoldMessage),
    /// From now on the node writes within these limits.
    LimitWrites(Limits),
    /// A client of the sender waits to promote this replica, which must first apply its buffer.
    PromotionWaits,
    /// Writers are slowed down until the snapshot under way has ended.
    HurrySnapshot,
}

/// Core 0's machines.
#[derive(Default)]
struct Machines {
    serving: Serving,
    waits: Waits,
    commit: Commit,
    following: Following,
    holds: Holds,
}

/// One core's state.
#[derive(Default)]
pub struct ReplicationDriver {
    arrivals: arrivals::Arrivals,
    core_holds: CoreHolds,
    applier: apply::Applier,
    /// `None` while writes are not limited.
    throttle: Option<Box<throttle::Throttle>>,
    /// When `lag` next checks the watermark, in monotonic milliseconds.
    lag_check_ms: u64,
    /// Core 0 only.
    machines: Machines,
    transfers: replicas::Transfers,
    /// The version of the view when the replicas were last given the log.
    fed_version: u64,
    link: primary::Link,
    dealer: stream::Dealer,
    /// The first commit point of a term has been entered, and the cluster has not been told.
    is_term_new: bool,
}

impl Feature for ReplicationDriver {
    type Message = ReplicationMessage;

    fn counted_bytes(message: &ReplicationMessage) -> i64 {
        match message {
            ReplicationMessage::Receipts(receipts) => counted_list(receipts),
            ReplicationMessage::Indexed(job) => job.counted_bytes(),
            _ => 0,
        }
    }

    fn receive(host: &mut impl Host, from: CoreId, message: ReplicationMessage) {
        match message {
            ReplicationMessage::FlushPassed { term, db, resting } => {
                host.on_first(|host| feed::flush_passed(host, resting.iter().chain([from]).collect(), term, db))
            }
            ReplicationMessage::BeginTerm(term) => commit::begin_term(host, term),
            ReplicationMessage::TermBegun { term, number } => state_mut(host).machines.commit.core_began(term, number),
            ReplicationMessage::Committed => {}
            ReplicationMessage::BatchAwaited(number) => {
                host.on_first(|host| host.node_mut().replication.replicas.await_batch(number))
            }
            ReplicationMessage::Receipts(receipts) => waits::on_receipts(host, receipts),
            ReplicationMessage::Arrival(arrival) => arrivals::arrive(host, *arrival),
            ReplicationMessage::Apply(batch) => apply::batch_or_put_off(host, batch),
            ReplicationMessage::Index(job) => stream::index_block(host, job),
            ReplicationMessage::Indexed(job) => state_mut(host).dealer.queue.finish(*job),
            ReplicationMessage::ApplyOwn => apply::run_next_own(host),
            ReplicationMessage::Applied(batch) => host.on_first(|host| stream::batch_applied(host, batch)),
            ReplicationMessage::Failed { origin, halt } => host.on_first(|host| stream::fail(host, origin, *halt)),
            ReplicationMessage::Hold(message) => holds::receive(host, message),
            ReplicationMessage::LimitWrites(limits) => throttle::set_limits(host, limits),
            ReplicationMessage::PromotionWaits => host.on_first(|host| stream::promotion_waits(host)),
            ReplicationMessage::HurrySnapshot => snapshots::hurry(host),
        }
    }

    fn tick(host: &mut impl Host) {
        if let Some(host) = &mut host.first() {
            replicas::tick(host);
            primary::tick(host);
        }
    }

    #[inline]
    fn begin_turn(host: &mut impl Host) {
        throttle::begin_turn(host);
        lag::watch(host);
    }

    #[inline(always)]
    fn poll(host: &mut impl Host) -> bool {
        // What the last turn has answered of moves has left by now.
        if state(host).core_holds.owes_message() {
            holds::tell_if_moves_have_ended(host);
            holds::tell_if_still(host);
        }
        let poll = |host: &mut First<'_, _>| {
            replicas::poll(host) | stream::poll(host) | primary::poll(host) | commit::poll(host)
        };
        host.first().as_mut().is_some_and(poll)
    }

    #[inline]
    fn after_poll(host: &mut impl Host) {
        arrivals::after_poll(host);
        waits::after_poll(host);
        commit::after_poll(host);
    }

    #[inline]
    fn end_turn(host: &mut impl Host) {
        feed::flush_journal(host);
        if let Some(host) = &mut host.first() {
            waits::end_turn(host);
        }
    }

    #[inline(always)]
    fn write_journal(host: &mut impl Host, _: &mut dyn Backend) {
        if let Some(host) = &mut host.first() {
            feed::send_to_replicas(host);
        }
        commit::follow_files(host);
        if commit::is_active(host) {
            host.on_first(|host| commit::advance(host));
        }
    }

    fn client_left(host: &mut impl Host, client: &Client) {
        if client.is_upstream {
            host.on_first(|host| primary::left(host, client.id));
        }
        if client.is_replica {
            host.on_first(|host| replicas::left(host, client.id));
        }
    }

    #[inline(always)]
    fn has_work(host: &impl Host) -> bool {
        let own = state(host);
        own.machines.waits.are_receipts_stale
            || host.core().log.has_open_batch()
            || own.arrivals.has_work()
            || own.dealer.has_had_stream() && (own.dealer.queue.has_work() || stream::has_buffered_work(host))
            || own.core_holds.owes_message() && (holds::have_moves_ended(host) || holds::is_still(host))
            || commit::has_news(host)
    }

    #[inline]
    fn needs_short_timer(host: &impl Host) -> bool {
        throttle::is_on(host)
            // Queued bytes may be waiting for an index, which they do only for a short time.
            || !state(host).dealer.queue.is_empty()
            || state(host).link.is_buffering()
            || host.core().stalls.has(Guard::SlowCore)
    }

    #[inline]
    fn has_more_output(host: &impl Host) -> bool {
        feed::has_unsent_log(host)
    }

    fn pauses_receiving(host: &impl Host, index: u32) -> bool {
        arrivals::is_departing(host, index) || primary::is_paused(host, index)
    }

    fn stop(host: &mut impl Host) {
        if let Some(host) = &mut host.first() {
            feed::send_to_replicas(host);
            primary::abandon(host);
        }
    }
}

#[inline]
fn state(host: &impl Host) -> &ReplicationDriver {
    host.state()
}

#[inline]
fn state_mut(host: &mut impl Host) -> &mut ReplicationDriver {
    host.split().1
}

/// Takes over the replication history from the files that were loaded at the start.
pub fn on_history_loaded(host: &mut impl FirstHost, facts: HistoryFacts) {
    let now = host.core().time.clock.monotonic();
    host.node_mut().replication.take_history_up(facts, now);
    publish_role(host);
}

/// Gives one of core 0's machines an event, and carries out its actions.
fn step<T>(host: &mut impl FirstHost, event: impl FnOnce(&mut Machines, &mut Context<'_>) -> T) -> T {
    let has_files = host.core().view.records_in_files();
    let clock = host.core().time.clock;
    let cores_count = host.core().view.facts.cores_count;
    let (mut core, own) = host.split_first::<ReplicationDriver>();
    let (node, config, random) = core.split();
    let machine = node.cluster.as_deref().map(|cluster| cluster.machine());
    let holds_acks = machine.is_some_and(|machine| machine.data().holds_acknowledgements());
    node.replication.replicas.refusal = machine.and_then(|machine| machine.failover().reason_against_replicas());
    let copy = machine.and_then(|machine| machine.in_sync().copy_to_acknowledge());
    let awaits_members = machine.is_some_and(|machine| machine.in_sync().awaits_members(clock.monotonic_us() / 1000));
    let books = &mut node.replication;
    let mut cx = Context {
        books,
        config,
        clock,
        random,
        cores_count,
        has_files,
        holds_acks,
        awaits_members,
        copy,
        actions: Vec::new(),
    };
    let outcome = event(&mut own.machines, &mut cx);
    cx.actions.into_iter().for_each(|action| carry_out(host, action));
    outcome
}

fn carry_out(host: &mut impl FirstHost, action: Action) {
    match action {
        Action::Send(client, bytes) => {
            if host.core_mut().own_client(client).is_some_and(|own| own.is_upstream) {
                host.core_mut().dependencies().acknowledge_after_files(client);
            }
            host.push(client, &Bytes::from(bytes));
        }
        Action::Answer { client, sequence, bytes } => {
            let mut reply = Box::new(ReplyBuffer::new());
            reply.extend(&bytes);
            host.answer(ReplyTarget { client, sequence }, reply);
        }
        Action::Close(client, Closing::Obsolete) => host.close(client.index, CloseReason::Killed),
        Action::Close(client, Closing::Done) => host.close(client.index, CloseReason::AfterReply),
        Action::Close(client, Closing::Failed) => host.close(client.index, CloseReason::Peer),
        Action::Close(client, Closing::Silent) => host.close(client.index, CloseReason::Timeout),
        Action::PublishRole => publish_role(host),
        Action::AdoptReplica(client) => replicas::adopt(host, client),
        Action::NoteGuard(guard) => host.core_mut().note_guard(guard, 1),
        Action::ReplicasChanged => bus::beat(host),
        Action::TellState => {
            cluster::tell_open_slots(host);
            crate::engine::compression::setting::tell_replicas(&mut host.first_core());
        }
        Action::RenewReceipts => state_mut(host).machines.waits.are_receipts_stale = true,
        Action::Connect { known } => primary::connect(host, known),
        Action::CancelAttempt => primary::cancel_attempt(host),
        Action::DiscardData => primary::discard_data(host),
        Action::CutStreamOff => stream::cut_off(host),
        Action::AwaitDurable => writer::await_all_cores(host, Waiter::Primary, Durability::Durable),
        Action::AwaitSafe => writer::await_all_cores(host, Waiter::Set, Durability::Safe),
        Action::TellCores(message) => ReplicationDriver::send_to_all(host, || ReplicationMessage::Hold(message)),
        Action::MovesEnded(hold) => holds::stop_writes(host, hold),
        Action::WritesStopped(hold) => holds::writes_have_stopped(host, hold),
        Action::Release(hold) => holds::release(host, hold),
        Action::HandOverTo(replica) => {
            upstream::follow(&mut host.first_core(), &replica);
            host.node_mut().replication.upstream.iter_mut().for_each(|upstream| upstream.takes_over = true);
            host.publish_effects();
        }
        Action::Lead => lead(host),
    }
}

/// Tells core 0 that a client of this core waits to promote this replica. Call this with each tick of the wait.
pub fn note_waiting_promotion(host: &mut impl Host) {
    ReplicationDriver::send(host, CoreId::FIRST, ReplicationMessage::PromotionWaits);
}

/// Makes this node a primary, with everything that it has received.
fn lead(host: &mut impl FirstHost) {
    stream::apply_before_leading(host);
    upstream::lead(&mut host.first_core());
    host.publish_effects();
}

/// Gives every core the view of replication, if it has changed.
pub fn publish_role(host: &mut impl FirstHost) {
    let now = host.core().time.clock.monotonic();
    let view = host.node().replication_view(now);
    if view != host.core().view.replication {
        host.publish(vec![StateUpdate::Replication(view)], None);
    }
}
