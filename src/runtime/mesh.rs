//! The mesh: the queues between the cores of one node.
//!
//! Each pair of cores has a bounded queue in each direction, with one writer and one reader. During a turn, a core
//! collects everything for another core in an [`Envelope`]. At the end of the turn it sends at most one envelope to
//! each core, because messages between cores are cheap only in batches.
//!
//! The order is kept within an envelope and between envelopes. So the commands of one connection on one slot stay in
//! order.
//!
//! What core 0 publishes to all cores is a *decree*: settings, the role, the view of the cluster. All cores apply the
//! same decrees in the same order. An envelope says how many its sender had applied, and stays in its queue until the
//! receiver has applied as many. So no core acts by an older state than the core that has asked it to.
//!
//! A core that sends to a sleeping one wakes it with its bell ([`Bells`]).

use std::os::fd::RawFd;

use bytes::Bytes;
use rtrb::{Consumer, Producer, PushError, RingBuffer};

use super::allocator::Uncounted;
use super::barrier::Barrier;
use super::batch::{OwnedCall, ReplyBatch, ReplyTarget, RequestBatch};
use super::bells::{BellPull, Bells};
use super::heartbeat::Heartbeat;
use super::inbox::{Inbox, Letter};
use super::listen::Accepted;
use super::persistence::append_only::{AppendFile, FileReport, Order};
use super::persistence::loading::LoadOrder;
use super::persistence::snapshot::{AtCut, Chunk, Cut};
use super::requests::{ApplyBatch, Arrival, LogMark, MigrationMessage, RelocationMessage, SharedState};
use crate::base::client_ref::ClientRef;
use crate::base::core_id::CoreId;
use crate::base::slot::SlotSet;
use crate::engine::client::Client;
use crate::engine::core::Publication;
use crate::engine::error::CommandError;
use crate::engine::execute::Share;
use crate::engine::pubsub::Delivery;
use crate::engine::slowlog::SlowEntry;
use crate::engine::transactions::Exec;
use crate::persistence::loading::Reload;
use crate::replication::state::Hold;

/// Most envelopes in one queue. A turn sends one, so this is how many turns the sender may be ahead. If the queue is
/// full, the envelope stays with the sender and keeps growing. Its size is limited by what clients have sent.
const ENVELOPES_MAX: usize = 256;

/// Everything that one core sends to another at the end of a turn.
#[derive(Default)]
pub struct Envelope {
    /// The last cut that the sender had begun when it sent the envelope.
    pub cut: Cut,
    /// The last decree that the sender had applied by then.
    decree: u64,
    pub replies: ReplyBatch,
    pub messages: Vec<Message>,
}

impl Envelope {
    fn is_empty(&self) -> bool {
        self.replies.is_empty() && self.messages.is_empty()
    }
}

/// Everything except replies, in order.
pub enum Message {
    /// Requests to run. The receiver sends the replies.
    Requests(Box<RequestBatch>),
    /// A command that runs on every core. The receiver does its share and sends it as `Share`.
    Part {
        gather: u32,
        call: Box<OwnedCall>,
    },
    Share {
        gather: u32,
        share: Share,
    },
    /// A value from core 0 for every core. The receiver takes it over and sends `Published`.
    Publish {
        ticket: u32,
        publication: Publication,
    },
    Published {
        ticket: u32,
    },
    /// A reply that was not ready at once, for example because every core had to do its share.
    Reply {
        target: ReplyTarget,
        reply: Box<crate::resp::ReplyBuffer>,
    },
    /// Bytes for a client of the receiver.
    Push {
        to: ClientRef,
        bytes: Bytes,
    },
    /// A line for a client of the receiver in MONITOR mode.
    MonitorLine {
        to: ClientRef,
        line: Bytes,
    },
    /// A client of the sender has left MONITOR mode.
    MonitorLeft(ClientRef),
    /// A new script in the sender's cache. The receiver must cache it, too.
    Script {
        digest: String,
        code: Bytes,
    },
    /// A request of a client of the receiver has begun to wait on the sender.
    WaitBegun(ReplyTarget),
    /// The peer of this client has closed its stream. If the client waits on the receiver, its wait must end.
    PeerEnded(ClientRef),
    /// This client of the receiver no longer waits on the sender, because its peer has gone.
    WaitedInVain(ClientRef),
    /// A reply to this client of the receiver was cut off (`Effect::Overran`).
    Overran(ClientRef),
    /// The sender has put messages of Pub/Sub into the receiver's inbox.
    Inbox,
    /// A message of client-side caching for clients of the receiver.
    Deliver {
        to: Vec<ClientRef>,
        delivery: Delivery,
    },
    /// A transaction to run. The receiver sends the reply.
    Exec {
        target: ReplyTarget,
        exec: Box<Exec>,
    },
    /// The new state of a client of the receiver, whose transaction has run on the sender.
    ClientChanged(Box<Client>),
    /// The sender lets its clients wait, for CLIENT PAUSE. `asker` gathers the shares, under this number.
    GatePaused {
        asker: CoreId,
        gather: u32,
    },
    /// A script of the sender takes too long, and this is what it refuses requests with. `None`: not any more.
    Busy(Option<CommandError>),
    /// A script that a client of the receiver has sent takes too long. The client's next requests wait for this reply.
    ScriptStands(ReplyTarget),
    /// A client of the sender calls EXEC, which ends its watches. The receiver sends `WatchesEnded`, which says whether
    /// the keys are unchanged that the client watched there. If they are, it watches them on for the transaction until `LetGo`.
    EndWatches {
        ticket: u32,
        client_id: u64,
        number: u64,
        state: Box<SharedState>,
    },
    WatchesEnded {
        ticket: u32,
        intact: bool,
    },
    /// The transaction with this number has run, or will not.
    LetGo {
        number: u64,
    },
    /// A client of the sender no longer watches any keys.
    Unwatch {
        client_id: u64,
    },
    /// A client of the sender does not track these key prefixes after all.
    Untrack {
        client: ClientRef,
        prefixes: Vec<Vec<u8>>,
    },
    /// This client has gone. The receiver forgets what it knows about it.
    ClientLeft(ClientRef),
    /// An entry of the slow log, for a client of the receiver.
    Slow {
        client: ClientRef,
        entry: Box<SlowEntry>,
    },
    /// The append-only file that the receiver must write to from now on.
    AppendTo(Box<AppendFile>),
    /// An order for the writer of the receiver's append-only file. It counts only if the writer began at the cut with
    /// this number.
    FileOrder {
        begun_at: u64,
        order: Box<Order>,
    },
    /// A report about the sender's append-only file.
    FileReport(FileReport),
    /// The size of the sender's append-only file, now and at the last rewrite.
    AppendSize {
        size_bytes: u64,
        base_bytes: u64,
    },
    /// The receiver sends `Durable` when everything that it has recorded so far is on the disk.
    AwaitDurable {
        ticket: u32,
    },
    Durable {
        ticket: u32,
        has_file: bool,
    },
    /// A client of the sender waits until the data are loaded again.
    Reload {
        target: ReplyTarget,
        order: Reload,
    },
    /// The receiver sends `JournalWritten` when its journal is written, or cannot be written.
    WriteJournal,
    JournalWritten {
        is_written: bool,
    },
    /// The receiver must load its part of the data files.
    Load(Box<LoadOrder>),
    /// The sender has loaded its part. In cluster mode, `slots` are the slots that have keys.
    Loaded {
        slots: Option<Box<SlotSet>>,
    },
    /// What the sender has recorded, for the log.
    Feed(Uncounted),
    /// The sender has removed all its keys. What it records from now on comes after the flush.
    FlushPassed {
        /// As the sender knew it.
        term: u64,
    },
    /// The receiver sends what it has recorded, and then `LogMarked` with this mark.
    MarkLog(LogMark),
    LogMarked(LogMark),
    /// The receiver sends `MovesEnded` as soon as MIGRATE moves no keys of it. The number is that of the hold on writes.
    EndMoves {
        number: u64,
        hold: Hold,
    },
    MovesEnded(u64),
    /// The receiver sends `WritesStopped` to every core: no more writes come from it. The number is that of the hold on
    /// writes.
    StopWrites(u64),
    WritesStopped(u64),
    /// No core sends writes to the sender any more, and the receiver has everything that the sender has recorded.
    StandsStill(u64),
    /// `count` replicas have everything that a client of the receiver had written when it began to wait. `wait` is the
    /// number of that wait.
    ReplicasHave {
        client_id: u64,
        wait: u64,
        count: usize,
    },
    /// A client of the sender wants to become a replica and moves to the receiver.
    ReplicaArrives(Box<Arrival>),
    /// Makes the sender's envelope leave. The envelope says that the sender has begun a cut, and the receiver does the
    /// same.
    Cut,
    /// The sender has begun the cut, too.
    CutBegun {
        number: u64,
        at_cut: AtCut,
    },
    /// The receiver may send output to its clients again: all cores have begun this cut, or it was cancelled.
    ReleaseOutput {
        number: u64,
    },
    /// The next part of the sender's share of a snapshot.
    SnapshotChunk(Box<Chunk>),
    /// A part of the receiver's share has been written. This returns the buffer.
    ChunkWritten {
        number: u64,
        buffer: Uncounted,
    },
    /// Nobody needs this snapshot any more. The receiver removes what it keeps for it.
    AbandonSnapshot {
        number: u64,
    },
    // On a replica.
    /// Commands from the primary's stream. The receiver applies them and sends `Applied`.
    Apply(Box<ApplyBatch>),
    /// The node ends: the receiver does the shares of commands that it has put off, although a script stands still.
    DoPutOff,
    /// The sender has applied everything that it was sent up to this offset of the replication history. This was
    /// `bytes` bytes of the stream.
    Applied {
        place: u64,
        bytes: u64,
    },
    /// The receiver must delete all its keys, because the data that were loaded are damaged on some core.
    Empty,
    // In cluster mode.
    /// A client of the sender has published this message. The receiver sends it to the other nodes.
    Broadcast {
        channel: Bytes,
        message: Bytes,
        is_sharded: bool,
    },
    /// The sender was suspended for so long that its view of the cluster may be out of date. It needs a new one.
    StoodStill,
    /// These slots belong to another node. The receiver deletes their keys.
    DropSlots(Box<SlotSet>),
    /// About a migration: slots that move to another node, or come from one.
    Migration(Box<MigrationMessage>),
    /// About a relocation: slots that move to another core.
    Relocation(Box<RelocationMessage>),
    /// The sender has called the barrier. The receiver goes there before its next turn.
    Barrier,
    /// Wakes the receiver, which must free memory at the end of its turn.
    FreeMemory,
    /// A new connection for the receiver.
    Connection(Box<Accepted>),
    /// The receiver must stop.
    Stop,
}

/// One core's end of the mesh.
pub struct Mesh {
    me: CoreId,
    /// The last cut that this core has begun.
    cut: Cut,
    /// The number of the last decree that this core has applied. The first one has 1.
    decree: u64,
    to: Vec<Option<Producer<Envelope>>>,
    from: Vec<Option<Consumer<Envelope>>>,
    outgoing: Vec<Envelope>,
    inbox: Inbox,
    bells: Bells,
    barrier: Barrier,
    heartbeat: Heartbeat,
    /// Core 0: it is to say that it was there at this moment, and whether it has replicas.
    beats: Option<(u64, bool)>,
}

impl Mesh {
    /// Connects `count` cores with one another. Returns their ends of the mesh, by core.
    ///
    /// # Errors
    /// The process has no descriptors left.
    pub fn build(count: usize) -> std::io::Result<Vec<Mesh>> {
        let bells = Bells::new(count)?;
        let heartbeat = Heartbeat::new(count);
        let barrier = Barrier::new(count);
        let mut ends: Vec<Mesh> = Inbox::build(count)
            .into_iter()
            .enumerate()
            .map(|(index, inbox)| Mesh {
                inbox,
                me: CoreId::new(index),
                cut: Cut::default(),
                decree: 0,
                to: (0..count).map(|_| None).collect(),
                from: (0..count).map(|_| None).collect(),
                outgoing: (0..count).map(|_| Envelope::default()).collect(),
                bells: bells.clone(),
                barrier: barrier.clone(),
                heartbeat: heartbeat.clone(),
                beats: None,
            })
            .collect();
        for source in 0..count {
            for target in (0..count).filter(|target| *target != source) {
                let (producer, consumer) = RingBuffer::new(ENVELOPES_MAX);
                ends[source].to[target] = Some(producer);
                ends[target].from[source] = Some(consumer);
            }
        }
        Ok(ends)
    }

    pub fn bells(&self) -> Bells {
        self.bells.clone()
    }

    /// The last cut that this core has begun.
    #[inline]
    pub fn cut(&self) -> Cut {
        self.cut
    }

    /// Notes that this core has begun a cut. All later envelopes say so.
    pub fn begin_cut(&mut self, cut: Cut) {
        assert!(cut.number > self.cut.number, "cuts come in order");
        self.cut = cut;
    }

    /// The number of the last decree that this core has applied.
    #[inline]
    pub fn decree(&self) -> u64 {
        self.decree
    }

    /// Notes that this core has applied the next decree.
    pub fn count_decree(&mut self) {
        self.decree += 1;
    }

    /// The barrier of this node.
    pub fn barrier(&self) -> Barrier {
        self.barrier.clone()
    }

    /// Core 0 is there, now. The others see that when they can have all that it has sent up to the end of this turn, which may take long.
    pub fn beat(&mut self, now_ms: u64, has_replicas: bool) {
        self.beats = Some((now_ms, has_replicas));
    }

    /// Whether this core, which is not core 0, has been without that for too long.
    #[inline]
    pub fn misses_first(&self, now_ms: u64) -> bool {
        self.heartbeat.is_silent(self.me, now_ms)
    }

    /// Whether core 0 was there a moment ago. All that it has sent until then can be received.
    pub fn hears_first(&self, now_ms: u64) -> bool {
        self.heartbeat.is_heard(self.me, now_ms)
    }

    /// Returns a way to wake this core, for a thread that works for it.
    pub fn bell_pull(&self) -> BellPull {
        self.bells.pull(self.me)
    }

    /// The descriptor of this core's bell. The core's ring must watch it.
    pub fn bell_descriptor(&self) -> RawFd {
        self.bells.descriptor(self.me)
    }

    pub fn others(&self) -> impl Iterator<Item = CoreId> + use<> {
        let me = self.me;
        (0..self.to.len()).map(CoreId::new).filter(move |core| *core != me)
    }

    /// The batch of requests for `core`, to which the caller appends.
    #[inline]
    pub fn requests_to(&mut self, core: CoreId) -> &mut RequestBatch {
        let messages = &mut self.outgoing[core.index()].messages;
        if !matches!(messages.last(), Some(Message::Requests(batch)) if batch.has_room()) {
            messages.push(Message::Requests(Box::new(RequestBatch::after_decree(self.decree))));
        }
        match messages.last_mut() {
            Some(Message::Requests(batch)) => batch,
            _ => unreachable!("just pushed"),
        }
    }

    /// The batch of replies for the clients of `core`, to which the caller appends.
    pub fn replies_to(&mut self, core: CoreId) -> &mut ReplyBatch {
        &mut self.outgoing[core.index()].replies
    }

    pub fn send(&mut self, core: CoreId, message: Message) {
        assert!(core != self.me, "a core does not write to itself");
        self.outgoing[core.index()].messages.push(message);
    }

    /// Sends a message of Pub/Sub to subscribers on `core`. It arrives behind all that any core has posted before.
    pub fn post(&mut self, core: CoreId, letter: Letter) {
        self.inbox.post(core, letter);
        if !matches!(self.outgoing[core.index()].messages.last(), Some(Message::Inbox)) {
            self.send(core, Message::Inbox);
        }
    }

    /// Returns the next message of Pub/Sub for subscribers on this core.
    #[inline]
    pub fn take_letter(&self) -> Option<Letter> {
        self.inbox.take()
    }

    /// Whether anything has been collected for other cores.
    pub fn has_outgoing(&self) -> bool {
        self.outgoing.iter().any(|envelope| !envelope.is_empty())
    }

    /// Sends the collected envelopes, one to each core. Returns true if one had to stay, because its queue is full.
    pub fn flush(&mut self) -> bool {
        let mut held_back = false;
        for (index, envelope) in self.outgoing.iter_mut().enumerate() {
            if envelope.is_empty() {
                continue;
            }
            let Some(queue) = self.to[index].as_mut() else { continue };
            (envelope.cut, envelope.decree) = (self.cut, self.decree);
            match queue.push(std::mem::take(envelope)) {
                Ok(()) => self.bells.ring(CoreId::new(index)),
                Err(PushError::Full(back)) => {
                    *envelope = back;
                    held_back = true;
                }
            }
        }
        if let Some((now_ms, has_replicas)) = self.beats.take() {
            self.send_heartbeat(now_ms, has_replicas);
        }
        held_back
    }

    /// Not to a core whose queue is full: it does not know everything.
    fn send_heartbeat(&self, now_ms: u64, has_replicas: bool) {
        for core in self.others().filter(|core| self.outgoing[core.index()].is_empty()) {
            if self.heartbeat.beat(core, now_ms, has_replicas) {
                self.bells.ring(core);
            }
        }
    }

    /// Returns the next envelope from any other core.
    pub fn receive(&mut self) -> Option<(CoreId, Envelope)> {
        let from = self.next_sender()?;
        Some((from, self.from[from.index()].as_mut()?.pop().ok()?))
    }

    /// The first core whose next envelope may be opened. Those of core 0 always may, because they bring the decrees.
    #[inline]
    fn next_sender(&self) -> Option<CoreId> {
        let mut queues = self.from.iter().enumerate().map(|(index, queue)| (CoreId::new(index), queue));
        queues.find_map(|(from, queue)| {
            let envelope = queue.as_ref()?.peek().ok()?;
            (from == CoreId::FIRST || envelope.decree <= self.decree).then_some(from)
        })
    }

    /// Announces that this core is about to sleep. Returns false if an envelope has arrived meanwhile. The core must
    /// not sleep then.
    pub fn begin_wait(&mut self) -> bool {
        self.bells.begin_wait(self.me);
        let quiet = self.next_sender().is_none();
        if !quiet {
            self.end_wait();
        }
        quiet
    }

    /// Notes that this core is awake and looks into its queues by itself.
    pub fn end_wait(&mut self) {
        self.bells.end_wait(self.me);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pushed(envelope: Envelope) -> Vec<Bytes> {
        envelope
            .messages
            .into_iter()
            .filter_map(|m| if let Message::Push { bytes, .. } = m { Some(bytes) } else { None })
            .collect()
    }

    #[test]
    fn an_envelope_carries_a_turns_messages_in_order() {
        let mut ends = Mesh::build(2).unwrap();
        let mut second = ends.pop().unwrap();
        let mut first = ends.pop().unwrap();
        for text in ["a", "b"] {
            first.send(CoreId::new(1), Message::Push { to: ClientRef::default(), bytes: Bytes::from(text) });
        }
        assert!(!first.flush());
        let (from, envelope) = second.receive().unwrap();
        assert_eq!(from, CoreId::FIRST);
        assert_eq!(pushed(envelope), ["a", "b"]);
        assert!(second.receive().is_none());
    }

    #[test]
    fn a_full_queue_holds_the_envelope_back_and_loses_nothing() {
        let mut ends = Mesh::build(2).unwrap();
        let mut second = ends.pop().unwrap();
        let mut first = ends.pop().unwrap();
        let sent = ENVELOPES_MAX + 10;
        let mut held = false;
        for number in 0..sent {
            first.send(
                CoreId::new(1),
                Message::Push { to: ClientRef::default(), bytes: Bytes::from(number.to_string()) },
            );
            held = first.flush();
        }
        assert!(held);
        let mut received = Vec::new();
        while let Some((_, envelope)) = second.receive() {
            received.extend(pushed(envelope));
            first.flush();
        }
        assert_eq!(received, (0..sent).map(|n| Bytes::from(n.to_string())).collect::<Vec<_>>());
    }

    #[test]
    fn an_envelope_waits_for_the_decrees_that_its_sender_has_applied() {
        let Ok([mut first, mut second, mut third]) = <[Mesh; 3]>::try_from(Mesh::build(3).unwrap()) else { panic!() };
        [&mut first, &mut second].into_iter().for_each(Mesh::count_decree);
        second.send(third.me, Message::Cut);
        second.flush();
        assert!(third.receive().is_none());
        assert!(third.begin_wait(), "core 0 wakes it");
        first.send(third.me, Message::Cut);
        first.flush();
        assert_eq!(third.bells.take_rings(third.me), 1);
        assert_eq!(third.receive().map(|(from, _)| from), Some(first.me));
        assert!(third.receive().is_none());
        third.count_decree();
        assert_eq!(third.receive().map(|(from, _)| from), Some(second.me));
    }

    #[test]
    fn who_waits_is_told_of_what_came_before() {
        let mut ends = Mesh::build(2).unwrap();
        let mut second = ends.pop().unwrap();
        let mut first = ends.pop().unwrap();
        assert!(second.begin_wait());
        first.send(CoreId::new(1), Message::Stop);
        first.flush();
        assert_eq!(second.bells.take_rings(second.me), 1);
        assert!(!second.begin_wait());
    }
}
