//! The commands for replication.

pub mod failover;
mod group_failover;
pub mod peers;
pub mod upstream;
pub mod waits;
