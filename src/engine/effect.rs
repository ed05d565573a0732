//! What leaves a core's data: the effects of handlers, and the state updates of core 0.

use bytes::Bytes;

use super::audit::AuditEntry;
use super::caching::Redirect;
use super::delivery::Delivery;
use super::scripts::{LibraryChange, ScriptMessage, ScriptUse};
use super::view::MigrationView;
use crate::base::client_ref::ClientRef;
use crate::base::core_id::{CoreId, CoreSet};
use crate::base::hex::HexId;
use crate::base::lsn::Lsn;
use crate::base::slot::Slot;
use crate::cluster::machine::Action;
use crate::cluster::migration::Act;
use crate::cluster::view::ClusterView;
use crate::config::Config;
use crate::engine::accounts::UserChanges;
use crate::engine::accounts::log::Refusal;
use crate::engine::client::CloseReason;
use crate::engine::command_log::LogEntry;
use crate::persistence::aof::fault::DiskFault;
use crate::persistence::loading::Reload;
use crate::persistence::snapshots::saving::{SaveFor, ShutdownOptions};
use crate::persistence::state::DiskView;
use crate::replication::replicas::SyncRequest;
use crate::replication::state::ReplicationView;
use crate::replication::upstream::FollowOrder;
use crate::resp::{ArgsBuf, ReplyBuffer};
use crate::tls::Credentials;

/// What a handler wants the runtime to do outside of its core's data.
pub enum Effect {
    /// Send a push message to a client of any core.
    Push {
        to: ClientRef,
        bytes: Bytes,
    },
    /// Send a line to a client of any core in MONITOR mode. The line is dropped if the client has left that mode.
    MonitorLine {
        to: ClientRef,
        line: Bytes,
    },
    /// A client of this core has left MONITOR mode. No core must send it lines any more.
    MonitorLeft(ClientRef),
    /// Close a client of this core.
    Close {
        index: u32,
        reason: CloseReason,
    },
    /// Close this client of any core. Output for it has exceeded its output limit, and was cut off or dropped.
    Overran(ClientRef),
    /// Close this client of any core. A reply to it was dropped, because of `maxmemory-clients`.
    Evict(ClientRef),
    /// Close this client of any core when it has the replies to the requests that have begun.
    Dismiss(ClientRef),
    /// Send a message to clients of any core.
    Deliver {
        to: Vec<ClientRef>,
        delivery: Delivery,
    },
    /// Tell the tracking clients of all cores that all keys have gone.
    InvalidateAll,
    /// A client has gone while its request waited here. Its core may not know that yet.
    Gone(ClientRef),
    /// Send the reply to a request that had to wait. With `has_run`, the reply may show keys or their changes.
    Answer {
        to: ClientRef,
        sequence: u32,
        reply: Box<ReplyBuffer>,
        has_run: bool,
    },
    /// A wait has ended, and `owner` must remove its copy of the waiter.
    EndWait {
        owner: CoreId,
        client_id: u64,
        sequence: u32,
    },
    /// A client no longer watches any keys. These cores must forget its watches.
    Unwatch {
        client: ClientRef,
        cores: CoreSet,
    },
    /// A client of this core does not track these key prefixes after all, because CLIENT TRACKING has failed.
    Untrack {
        client: ClientRef,
        prefixes: Vec<Vec<u8>>,
    },
    /// A client of this core redirects its invalidations in this way from now on, or no longer.
    Redirect {
        client_id: u64,
        redirect: Option<Box<Redirect>>,
    },
    /// This client of this core has been reset. The other cores must forget what they know about it.
    Left(ClientRef),
    /// Give every core a new copy of a value before the reply leaves (core 0 only).
    Publish(StateUpdate),
    /// Add an entry to a command log of the core that holds the client. That core completes the entry.
    Log {
        client: ClientRef,
        entry: Box<LogEntry>,
    },
    /// Add an entry to ACL LOG. The core that holds the client describes it, and core 0 keeps the entry.
    Refused {
        client: ClientRef,
        refusal: Box<Refusal>,
    },
    /// Say in the log who has run a command. The core that holds the client names it, and core 0 writes the line.
    Audit(Box<AuditEntry>),
    /// A pause has changed, so the waiting clients must be checked again.
    PauseChanged,
    /// End the process, after a snapshot if one is required (core 0 only).
    Shutdown(ShutdownOptions),
    /// DEBUG RELOAD or DEBUG LOADAOF: load the data again. The reply waits until that is done.
    Reload(Reload),
    /// Cancel the shutdown (core 0 only).
    CallShutdownOff,
    /// Begin a snapshot that `saving` has registered (core 0 only).
    Save(SaveFor),
    /// Give up the snapshot of BGSAVE, which `saving` has marked as cancelled (core 0 only).
    CancelSave,
    /// `FLUSHALL` has run, and no snapshot must bring the keys back. Core 0 reports it for the node, and with
    /// `is_partial` any core reports that it has flushed only its own keys. The output of `client` waits for the file.
    FlushSnapshot {
        client: ClientRef,
        is_partial: bool,
    },
    /// Wake another core that has been asked to free memory.
    FreeMemory(CoreId),
    /// This core has removed all its keys, and other cores have keys, too. The journal does not record this flush.
    /// Instead, this core's append-only file is replaced by an empty one. Core 0 records the flush in the log when all
    /// cores are done. With `db`, only that one of several databases is empty, and the file goes on.
    Flushed {
        db: Option<u16>,
    },
    /// Begin a rewrite of the append-only files that `append_only` has registered (core 0 only).
    Rewrite,
    /// These units belong in the append-only file of `owner`.
    UnitPart {
        owner: CoreId,
        bytes: Vec<u8>,
    },
    /// A client of this core wants to become a replica.
    Sync {
        client: ClientRef,
        request: SyncRequest,
    },
    /// A replica has acknowledged an offset (core 0 only). With `has_snapshot`, it has received its snapshot and can
    /// read the log from now on.
    ReplicaAcked {
        client: ClientRef,
        has_snapshot: bool,
    },
    /// A client of this core waits until replicas have the writes up to this LSN (WAIT, WAITAOF).
    AskReplicas(Lsn),
    /// FAILOVER: hand over to the replica that `failover` has registered. `CallFailoverOff` cancels this (core 0 only).
    HandOver,
    CallFailoverOff,
    /// Send bytes to the replicas that are not in the append-only files, such as PUBLISH.
    ForReplicas(Vec<u8>),
    /// Follow another primary, or none any more (core 0 only).
    Follow(FollowOrder),
    /// Carry out what the cluster's state machine has decided (core 0 only).
    Cluster(Vec<Action>),
    /// Carry out an order for a migration.
    Migration(MigrationEffect),
    /// DEBUG SLOT-CORE: give a slot another home. The reply waits until that is done.
    Relocate {
        slot: Slot,
        home: CoreId,
    },
    /// A client has published this message. Send it to the subscribers on other nodes.
    Broadcast {
        channel: Bytes,
        message: Bytes,
        is_sharded: bool,
    },
    /// A client of this core waits until everything that the cores have recorded so far is on the disk (WAITAOF).
    AwaitDurable(ClientRef),
    /// This core has used a script of EVAL. The caches of the other cores must record that, too.
    ScriptUse(Box<ScriptUse>),
    /// Tell or ask other cores something for a script.
    Script(Box<ScriptMessage>),
    /// Simulate this fault of the disk from now on. For tests only.
    DiskFault(DiskFault),
    /// Give every core the search indexes that the catalog has now (core 0 only).
    IndexesChanged,
    /// Return free memory of this core's thread to the system.
    PurgeMemory,
}

/// A value that core 0 publishes to every core, in one order (see `runtime::cores::mesh`).
#[derive(Clone)]
pub enum StateUpdate {
    Config(Box<Config>),
    Cluster(Box<ClusterView>),
    Disk(DiskView),
    Replication(ReplicationView),
    Migration(MigrationView),
    Libraries(LibraryChange),
    Tls(Credentials),
    /// With the client that has asked for the change.
    Users(UserChanges, ClientRef),
}

/// What is to be done for migrations beyond the data of a core.
pub enum MigrationEffect {
    /// What the state machine has decided of a job (core 0).
    Do { job: HexId, acts: Vec<Act> },
    /// A client has said a word of the dialogue.
    Word { client: ClientRef, words: ArgsBuf },
    /// What a client at the other end of a migration has sent cannot be done.
    Broken { client: ClientRef, why: String },
    /// Ask the source for the move that the request of this name describes (core 0).
    AskSource(HexId),
    /// MIGRATE has taken keys out of a slot that is not MIGRATING.
    KeysLeft(Slot),
    /// CLUSTER SETSLOT has been accepted for this slot (core 0).
    SlotSet { slot: Slot, is_importing: bool },
    /// The primary, or a file, has told of a job (core 0).
    Known,
}
