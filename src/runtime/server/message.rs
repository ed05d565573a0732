//! Everything that one core can tell another.

use bytes::Bytes;

use super::accepting::StandbyMessage;
use super::resting::{Briefing, Records};
use super::work::Work;
use crate::base::client_ref::ClientRef;
use crate::base::clock::Clock;
use crate::base::immutable::Immutable;
use crate::engine::accounts::log::Refusal;
use crate::engine::audit::AuditEntry;
use crate::engine::caching::Redirect;
use crate::engine::call::{Caller, OwnedCall, PartialResult};
use crate::engine::client::Client;
use crate::engine::command_log::LogEntry;
use crate::engine::core::StateUpdate;
use crate::engine::delivery::Delivery;
use crate::engine::scripts::ScriptUse;
use crate::engine::subscriptions::Subscriptions;
use crate::engine::transaction_queue::{Objection, Queued};
use crate::engine::transactions::Exec;
use crate::resp::{ArgsBuf, ReplyBuffer};
use crate::runtime::cores::batch::ReplyTarget;
use crate::runtime::cores::loans::ScriptNews;
use crate::runtime::cores::mesh::Mail;
use crate::runtime::features::FeatureMessage;
use crate::runtime::net::listen::Accepted;
use crate::runtime::process::allocator::{counted, counted_list};

/// What has become of a request whose reply is not ready.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// It waits before or while it runs.
    Delayed,
    /// It waits, but has begun to take effect. No push may pass its reply.
    Begun,
    /// It has run and waits for something that may never come, as BLPOP does.
    Blocked,
    /// It has run. Its reply waits for the other cores.
    HasRun,
}

/// How a client leaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Departure {
    /// It sends nothing more, but may still read replies.
    InputEnded,
    /// The node closes it. `Gone` follows.
    Killed,
    /// It has sent RESET, and stays as a new client would.
    Reset,
    Gone,
}

/// Everything except the batches of requests and replies, in order.
pub enum Message {
    /// A request, a transaction or a share to run.
    Work(Work),
    /// Work whose attempt the sender has undone. Core 0 runs it with all keys, and sends `RerunEnded`.
    Rerun(Work),
    RerunEnded(ClientRef),
    /// The sender's share of a command that the receiver gathers under this number.
    Share {
        gather: u32,
        share: PartialResult,
    },
    /// The receiver puts this message into its merge, with the timestamp that it has in its batch.
    ToMerge(Box<Message>),
    /// A client of the sender is a listener from now on, or no longer (`listeners`).
    Listener {
        client_id: u64,
        is_listener: bool,
    },
    /// The receiver works from now on, or rests and answers with its records.
    Briefing(Immutable<Briefing>),
    Rest,
    Records(Box<Records>),
    /// The working cores have run this command at this time. The resting standby core does its share too.
    Missed(Box<OwnedCall>, Clock),
    /// This client of the receiver has its place in the order here (`listeners`).
    CatchUp(ClientRef),
    /// This client has got all pushes that come before its next request.
    CaughtUp(ClientRef),
    /// The log has all writes that come before this client's next request, once this message leaves core 0's merge.
    LogCaughtUp(ClientRef),
    /// Whether core 0's merge is so far behind that writers must wait.
    MergeIsBehind(bool),
    /// Core 0's subscriptions, whose memory the receiver may share.
    Subscriptions(Immutable<Subscriptions>),
    /// About what the subscriptions will be after the sender's next request.
    SubscriptionsPreview(Immutable<Subscriptions>),
    /// A value from core 0 for every core. The receiver takes it over and, with a ticket, sends `Published`.
    Publish {
        ticket: Option<u32>,
        update: StateUpdate,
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
    /// The sender has used a script of EVAL.
    ScriptUse(Box<ScriptUse>),
    /// About a request of a client of the receiver.
    Progress(ReplyTarget, Progress),
    /// A client of the sender is leaving.
    Departure(ClientRef, Departure),
    /// The client with this id, which gets the invalidations of others, is about to run QUIT.
    ReceiverQuits(u64),
    /// The sender has cancelled the blocking command of this client of the receiver, whose input has ended.
    Abandoned(ClientRef),
    /// Output for this client of the receiver has exceeded its limit, and was cut off or dropped.
    Overran(ClientRef),
    /// The sender has dropped a reply to this client of the receiver, because of `maxmemory-clients`.
    Evict(ClientRef),
    /// The receiver closes this client when it has the replies to the requests that have begun.
    Dismiss(ClientRef),
    /// The receiver tells its tracking clients that all keys have gone, except those that the sender has told.
    InvalidateAll {
        told: Vec<u64>,
    },
    /// A message for clients of the receiver: of Pub/Sub or of client-side caching.
    Deliver {
        to: Vec<ClientRef>,
        delivery: Delivery,
    },
    /// The new state of a client of the receiver, whose transaction has run on the sender.
    ClientChanged(Box<Client>),
    /// A script of the sender takes too long, or not any more.
    Busy(ScriptNews),
    /// The receiver removes its copy of a waiter, whose wait has ended.
    EndWait {
        client_id: u64,
        sequence: u32,
    },
    /// At the barrier: this client is about to run this transaction. The receiver sends its `Objection`, if it has one.
    CheckTransaction(Box<(Caller, Vec<Queued>)>),
    Objection(Objection),
    /// At the barrier: what the receiver records from now on is one unit.
    BeginUnit,
    /// That unit ends early, because other cores must get their parts of it.
    DivideUnit,
    /// Such a part, for the receiver's append-only file.
    UnitPart(Vec<u8>),
    /// That unit ends. The receiver sends this reply, which waits until its file has the unit.
    EndUnit {
        target: ReplyTarget,
        reply: Box<ReplyBuffer>,
        /// What the log must get after the unit.
        for_replicas: Vec<u8>,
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
    /// A client of the sender redirects its invalidations in this way from now on, or no longer.
    Redirect {
        client_id: u64,
        redirect: Option<Box<Redirect>>,
    },
    /// An entry of a command log, for a client of the receiver.
    Log {
        client: ClientRef,
        entry: Box<LogEntry>,
    },
    /// An entry of ACL LOG. The core of the client adds `client_line` and sends it on to core 0.
    Refused {
        client: ClientRef,
        refusal: Box<Refusal>,
        client_line: Option<Vec<u8>>,
    },
    /// A line for the log. The core of the client adds its identity, and sends it on to core 0.
    Audit(Box<AuditEntry>),
    /// The receiver runs what waits for its suspended script now.
    RunDeferred,
    /// About one of the `features`.
    Feature(Box<FeatureMessage>),
    /// A client of the sender has published this message. The receiver sends it to the other nodes.
    Broadcast {
        channel: Bytes,
        message: Bytes,
        is_sharded: bool,
    },
    /// Wakes the receiver, which must free memory at the end of its turn.
    FreeMemory,
    /// A new connection for the receiver.
    Connection(Box<Accepted>),
    /// About accepting clients while core 0 is busy.
    Standby(StandbyMessage),
    /// The receiver must stop.
    Stop,
}

impl Message {
    /// About the memory of a message without its payload.
    pub const OVERHEAD_BYTES: usize = size_of::<Message>() + 64;
}

impl Mail for Message {
    fn queued_bytes(&self) -> usize {
        let of_call = |call: &OwnedCall| call.args.as_args().total_bytes();
        let payload_bytes = match self {
            Message::Feature(message) => return message.queued_bytes(),
            Message::ToMerge(message) => return message.queued_bytes(),
            Message::Publish { .. } | Message::Published { .. } => return 0,
            Message::Work(Work::Call { call, .. } | Work::Share { call, .. })
            | Message::Missed(call, _)
            | Message::Rerun(Work::Call { call, .. }) => of_call(call),
            Message::Work(Work::Exec { exec, .. }) | Message::Rerun(Work::Exec { exec, .. }) => {
                exec.queue.iter().map(|queued| queued.args.as_args().total_bytes() + size_of::<Queued>()).sum()
            }
            Message::Share { share, .. } => usize::try_from(share.counted_bytes).unwrap_or(0),
            Message::Reply { reply, .. } => reply.len_bytes(),
            Message::Push { bytes, .. } | Message::MonitorLine { line: bytes, .. } => bytes.len(),
            Message::ScriptUse(used) => used.code.len(),
            Message::Deliver { to, delivery } => size_of_val(&to[..]) + delivery.memory_bytes(),
            Message::Broadcast { channel, message, .. } => channel.len() + message.len(),
            _ => 0,
        };
        Message::OVERHEAD_BYTES + payload_bytes
    }

    fn is_quiet(&self) -> bool {
        matches!(
            self,
            Message::Work(Work::Share { gather: None, .. })
                | Message::Listener { .. }
                | Message::Subscriptions(_)
                | Message::SubscriptionsPreview(_)
                | Message::EndWait { .. }
                | Message::Missed(..)
                | Message::Publish { ticket: None, .. }
                | Message::ReceiverQuits(_)
                | Message::MonitorLeft(_)
                | Message::Untrack { .. }
                | Message::Redirect { .. }
        )
    }

    fn counted_bytes(&self) -> i64 {
        match self {
            Message::Work(work) | Message::Rerun(work) => work_bytes(work),
            Message::Missed(call, _) => call.args.allocations().chain([size_of::<OwnedCall>()]).map(counted).sum(),
            Message::Reply { reply, .. } => reply.allocations().chain([size_of::<ReplyBuffer>()]).map(counted).sum(),
            Message::Share { share: PartialResult { counted_bytes, .. }, .. }
            | Message::Publish { counted_bytes, .. } => *counted_bytes,
            Message::Feature(message) => counted(size_of::<FeatureMessage>()) + message.counted_bytes(),
            _ => 0,
        }
    }
}

/// What a piece of work has allocated, as the allocator counts it.
pub fn work_bytes(work: &Work) -> i64 {
    let of_args = |args: &ArgsBuf| args.allocations().map(counted).sum::<i64>();
    match work {
        Work::Call { call, .. } | Work::Share { call, .. } => counted(size_of::<OwnedCall>()) + of_args(&call.args),
        Work::Exec { exec, .. } => {
            let args_bytes: i64 = exec.queue.iter().map(|queued| of_args(&queued.args)).sum();
            counted(size_of::<Exec>()) + counted_list(&exec.queue) + args_bytes
        }
    }
}
