//! The commands for replication.

pub mod failover;
pub mod peers;
pub mod upstream;
pub mod waits;
