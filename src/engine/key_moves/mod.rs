//! MIGRATE: keys that go to another node, one after the other acknowledged there before it is removed here.
//!
//! In Redis this is one step in which the node does nothing else. Here the core goes on serving, and nobody can tell but by that:
//!
//! ```text
//! MIGRATE           the handler reads the options, looks for the keys and leaves a `Job`; nothing is answered yet
//!   -> the keys     are *on their way* from now on, by their names, on the core that owns them (`KeyMoves`): reads go on; a request that
//!                   writes one of them waits on this core, and so does everything behind it of the same client that comes to
//!                   this core; all of them run, in their order, when the job has ended
//!   -> a connection is taken from those that are kept for 10 s, or made (`mover`)
//!   -> RESTORE      for each key in turn, or RESTORE-ASKING in cluster mode, made in slices (`dump`); a large value is complete
//!                   before its first byte leaves, since its length stands in front
//!   -> the replies  are read as they come (`dialogue`)
//!   -> the target   makes the keys safe and keeps receipts, if the slot moves to a slotcore node (`confirmation`)
//!   -> the end      (`end`): what was acknowledged is removed, in one unit of the journal (DEL), which replicas and files
//!                   get; then the client is answered, and those who have waited run
//! ```
//!
//! What comes between:
//! - *A key expires, is evicted or flushed, its slot goes to another node*: it is gone here, and nobody can make it anew before the end. If its
//!   RESTORE was under way it is there now, as if it had gone right after MIGRATE; otherwise it is passed over, as one that was not there.
//!   If its slot has gone, the slot's new owner may have it too, and the client gets `IOERR`.
//! - *MULTI*: the gate refuses MIGRATE in a transaction, which must not wait. A transaction that writes such a key waits, and runs whole.
//! - *Another MIGRATE of the key* waits like any write, and then finds nothing.
//! - *Who waits for a key* (BLPOP) and would be served with a request that writes one on its way waits on, and is looked at again at the end.
//! - *The client goes*: the job goes on, as in Redis, which would not have noticed before its end.
//! - *The connection breaks, or nothing moves for the time limit*: what was acknowledged is removed, the rest stays, `IOERR`. The target may have
//!   a key of which its answer was lost: so it is in Redis. Before the first answer it is tried once more, on a new connection.
//!   Keys that need a confirmation stay unless they have it. A target that refuses it deletes its copies.
//! - *Writes are held* (CLIENT PAUSE, a failover ordered by hand, a shutdown): the end waits for that, because it writes.
//! - *The node becomes a replica, or loads data* (DEBUG RELOAD): the job ends as if the connection had broken; those who have waited are
//!   told where the slot is by then.
//! - *The node ends*: as if it had been killed. The key is on both sides then, and `slotcore cluster fix` puts that right.
//!
//! The other side: RESTORE of a large value is a job of this core, too (`key_locks::restore`). Its key is on its way in the same sense until the value
//! is made, in slices, and put in its place at once.
//!
//! Called by the gate's way to handlers, by `blocking::run` (which admits the job) and by the runtime. Knows no socket.

mod confirmation;
mod dialogue;
mod dump;
mod job;
mod mover;

pub use dialogue::{Dialogue, Outcome, Selection};
pub use dump::Dumper;
pub use job::end;
pub use mover::{LinkEvent, Mover, Network, Target};
