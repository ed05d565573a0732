//! What connects the cores of a node: the mesh and its order, the barrier, and counters that they share.

pub mod barrier;
pub mod batch;
pub mod census;
pub mod heartbeat;
pub mod last_stop;
pub mod ledger;
pub mod linked_slots;
pub mod loans;
mod mailbox;
pub mod merge;
pub mod mesh;
pub mod order;
pub mod positions;
pub mod tied_slots;
