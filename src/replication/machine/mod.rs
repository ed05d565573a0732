//! Replication as state machines of core 0: events in, actions out.
//!
//! - `serving`: this node's replicas, from PSYNC to the log. `channels`: their second connections
//! - `feeding`: the log to their connections
//! - `waits`: which writes of clients they have. `commit`: which ones the in-sync set has
//! - `following`: the link to this node's primary. `applying`: how far the cores have applied its stream
//! - `holds`: how writes come to a stop on all cores. `hand_over`: FAILOVER
//!
//! They share the books (`state::Replication`), which commands read too.

mod applying;
mod channels;
mod commit;
mod feeding;
mod following;
pub mod hand_over;
mod holds;
mod serving;
mod waits;

pub use applying::{Applying, Ticket};
pub use commit::{Commit, CommitPoint, CommitStage, CommitTerm, common_offset};
pub use feeding::{Outputs, Waiting, are_fed, feed, output_limit};
pub use following::{Following, FullSync};
pub use holds::{CoreHolds, HoldMessage, Holds};
pub use serving::{Delivery, Serving};
pub use waits::{Receipt, Waits};

use super::state::{Hold, Replication};
use crate::base::client_ref::ClientRef;
use crate::base::clock::Clock;
use crate::base::guards::Guard;
use crate::base::hex::HexId;
use crate::base::member::CopyId;
use crate::base::random::Random;
use crate::config::{Config, Primary};

/// Why a connection is closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Closing {
    /// The other node must come again, or is not wanted any more.
    Obsolete,
    /// It has asked only for a snapshot, and was sent all of it.
    Done,
    /// It has not got its snapshot.
    Failed,
    /// Nothing has come for `repl-timeout`.
    Silent,
}

/// What the caller must do, in this order.
#[derive(Debug, PartialEq, Eq)]
pub enum Action {
    /// Send these bytes to a replica, or to the primary.
    Send(ClientRef, Vec<u8>),
    /// Answer the PSYNC or SYNC with this sequence number. There may be no bytes.
    Answer { client: ClientRef, sequence: u32, bytes: Vec<u8> },
    /// Close this connection. When it is gone, call [`Serving::left`] or [`Following::left`].
    Close(ClientRef, Closing),
    /// Give every core the view of replication, if it has changed.
    PublishRole,

    /// This client is a replica from now on.
    AdoptReplica(ClientRef),
    /// Count that this guard has refused a replica.
    NoteGuard(Guard),
    /// Replicas have come, gone, or got their data.
    ReplicasChanged,
    /// A replica reads the log from now on. Tell it which slots are open, and the users of the group.
    TellState,
    /// Call [`Waits::new_receipts`] in this turn.
    RenewReceipts,

    /// Begin an attempt to connect with the primary. `known` is the history and the place that this node has.
    Connect { known: Option<(HexId, u64)> },
    /// Cancel the attempt, if there is one.
    CancelAttempt,
    /// Delete the primary's data, which have not been loaded.
    DiscardData,
    /// No more of the stream comes over the last link.
    CutStreamOff,
    /// Call [`Following::is_durable`] when everything that the cores have applied is on the disk.
    AwaitDurable,
    /// Call [`Following::is_safe`] when everything that the cores have applied is as safe as `appendfsync` asks.
    AwaitSafe,

    /// Tell all cores, this one last.
    TellCores(HoldMessage),
    /// No keys move to other nodes any more. Call [`Holds::stop_writes`] if this hold is still wanted.
    MovesEnded(Hold),
    /// Nothing is written any more, and the log has everything that was.
    WritesStopped(Hold),
    /// End this hold.
    Release(Hold),
    /// Become a replica of this node, and ask it to take over.
    HandOverTo(Primary),
    /// Become a primary.
    Lead,
}

/// The surroundings of one event.
pub struct Context<'a> {
    pub books: &'a mut Replication,
    pub config: &'a Config,
    pub clock: Clock,
    pub random: &'a mut Random,
    pub cores_count: usize,
    /// This node records its changes in append-only files.
    pub has_files: bool,
    /// This replica must acknowledge nothing for now. Its primary has failed, and a sibling may take over without what
    /// still comes.
    pub holds_acks: bool,
    /// This primary has restarted, and waits for the members of its in-sync set. They get their snapshot without a delay.
    pub awaits_members: bool,
    /// In `replication-mode sync`: the name of this node's data.
    pub copy: Option<CopyId>,
    pub actions: Vec<Action>,
}

impl Context<'_> {
    fn now_ms(&self) -> u64 {
        self.clock.monotonic_us() / 1000
    }

    /// The replicas must come again, because they need other data, or another name for the history.
    fn close_replicas(&mut self) {
        let replicas = self.books.replicas.list.iter();
        self.actions.extend(replicas.map(|replica| Action::Close(replica.client, Closing::Obsolete)));
    }

    /// Tells the clients that wait how many replicas have their writes, if that has changed.
    fn tell_counts(&mut self) {
        self.actions.push(Action::RenewReceipts);
    }
}
