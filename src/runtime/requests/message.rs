//! Everything that one core can tell another.

use bytes::Bytes;

use super::exec_state::SharedState;
use super::migration::MigrationMessage;
use super::relocation::RelocationMessage;
use super::replication::LogMark;
use super::replication::apply::ApplyBatch;
use super::replication::arrivals::Arrival;
use crate::base::client_ref::ClientRef;
use crate::base::core_id::CoreId;
use crate::base::slot::SlotSet;
use crate::engine::client::{Caller, Client};
use crate::engine::core::Publication;
use crate::engine::error::CommandError;
use crate::engine::execute::Share;
use crate::engine::pubsub::Delivery;
use crate::engine::slowlog::SlowEntry;
use crate::engine::transactions::{Exec, Queued};
use crate::persistence::append_only::orders::{AppendFile, FileReport, Order};
use crate::persistence::loading::Reload;
use crate::replication::state::Hold;
use crate::runtime::allocator::Uncounted;
use crate::runtime::batch::{OwnedCall, ReplyTarget, RequestBatch};
use crate::runtime::listen::Accepted;
use crate::runtime::mesh::Mail;
use crate::runtime::persistence::loading::LoadOrder;
use crate::runtime::persistence::snapshot::{AtCut, Chunk};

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
    /// A message for clients of the receiver: of Pub/Sub or of client-side caching.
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
    /// A client of the sender calls EXEC on a slot of the receiver that is open. The receiver sends `KeysJudged`.
    JudgeKeys {
        ticket: u32,
        keys: Box<(Caller, Vec<Queued>)>,
    },
    /// Whether the transaction may run, considering which of its keys the sender still has, or has already.
    KeysJudged {
        ticket: u32,
        verdict: Result<(), CommandError>,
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
    /// At the barrier: the receiver sends `KeysAreLocked` if this transaction would have to wait for MIGRATE there.
    AreKeysLocked(Vec<Queued>),
    KeysAreLocked,
    /// Wakes the receiver, which must free memory at the end of its turn.
    FreeMemory,
    /// A new connection for the receiver.
    Connection(Box<Accepted>),
    /// The receiver must stop.
    Stop,
}

impl Mail for Message {
    fn of_requests(batch: Box<RequestBatch>) -> Message {
        Message::Requests(batch)
    }

    #[inline]
    fn as_requests(&mut self) -> Option<&mut RequestBatch> {
        if let Message::Requests(batch) = self { Some(batch) } else { None }
    }

    fn is_for_subscribers(&self) -> bool {
        matches!(self, Message::Deliver { .. } | Message::Broadcast { .. })
    }
}
