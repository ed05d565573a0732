//! Everything that one core can tell another.

use bytes::Bytes;

use super::exec_state::SharedState;
use crate::base::client_ref::ClientRef;
use crate::base::core_id::CoreId;
use crate::engine::accounts::log::Refusal;
use crate::engine::client::{Caller, Client};
use crate::engine::core::Publication;
use crate::engine::error::CommandError;
use crate::engine::execute::Share;
use crate::engine::pubsub::Delivery;
use crate::engine::slowlog::SlowEntry;
use crate::engine::transactions::{Exec, Queued};
use crate::resp::{ArgsBuf, ReplyBuffer};
use crate::runtime::cores::batch::{OwnedCall, ReplyTarget, RequestBatch};
use crate::runtime::cores::mesh::Mail;
use crate::runtime::features::FeatureMessage;
use crate::runtime::net::listen::Accepted;
use crate::runtime::process::allocator::{counted, counted_list};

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
        /// Its memory.
        counted_bytes: i64,
    },
    Published {
        ticket: u32,
    },
    /// A reply that was not ready at once, for example because every core had to do its share.
    Reply {
        target: ReplyTarget,
        reply: Box<ReplyBuffer>,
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
        digest: crate::script::Digest,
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
    /// This client was killed. The receiver drops its requests that wait for a snapshot.
    ClientKilled(ClientRef),
    /// An entry of the slow log, for a client of the receiver.
    Slow {
        client: ClientRef,
        entry: Box<SlowEntry>,
    },
    /// An entry of ACL LOG. The core of the client adds `client_line` and sends it on to core 0.
    Refused {
        client: ClientRef,
        refusal: Box<Refusal>,
        client_line: Option<Vec<u8>>,
    },
    /// The node ends: the receiver does the shares of commands that it has put off, although a script stands still.
    DoPutOff,
    /// About one of the `features`.
    Feature(Box<FeatureMessage>),
    /// A client of the sender has published this message. The receiver sends it to the other nodes.
    Broadcast {
        channel: Bytes,
        message: Bytes,
        is_sharded: bool,
    },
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

    fn counted_bytes(&self) -> i64 {
        let of_args = |args: &ArgsBuf| args.allocations().map(counted).sum::<i64>();
        match self {
            Message::Requests(batch) => counted(size_of::<RequestBatch>()) + batch.counted_bytes(),
            Message::Part { call, .. } => counted(size_of::<OwnedCall>()) + of_args(&call.args),
            Message::Reply { reply, .. } => reply.allocations().chain([size_of::<ReplyBuffer>()]).map(counted).sum(),
            Message::Exec { exec, .. } => {
                let args_bytes: i64 = exec.queue.iter().map(|queued| of_args(&queued.args)).sum();
                counted(size_of::<Exec>()) + counted_list(&exec.queue) + args_bytes
            }
            Message::Share { share: Share { counted_bytes, .. }, .. } | Message::Publish { counted_bytes, .. } => {
                *counted_bytes
            }
            Message::Feature(message) => counted(size_of::<FeatureMessage>()) + message.counted_bytes(),
            _ => 0,
        }
    }
}
