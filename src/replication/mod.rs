//! Replication without I/O: its rules, its state and its formats.
//!
//! - `machine`: the state machines that serve replicas, follow a primary, and hold writes
//! - `state`: what core 0 keeps, and what every core must know of it. `figures`: what INFO shows of it
//! - `replicas`, `upstream`, `failover`: this node's replicas, its primary, and the state of FAILOVER
//! - `history`: the names of what a node has written, by which a replica is recognised. `role`: when they change
//! - `intake`: what several cores record, in one order
//! - `log`: the last bytes of it, from which replicas read on. `screen`: what a replica must not get of them
//! - `throttle`: how fast the node may write while a replica is behind
//! - `link_share`, `overflows`, `sync_throttle`: what keeps the stream from piling up during a full synchronisation
//! - `handshake`, `second_channel`, `payload`: what a replica says to its primary, and the data that it gets
//! - `frames`: a compressed link
//!
//! `commands::replication` has the commands. `runtime::features::replication` serves the connections.

pub mod chunks;
pub mod divergence;
pub mod failover;
pub mod figures;
pub mod frames;
pub mod handshake;
pub mod history;
pub mod intake;
pub mod link_share;
pub mod log;
pub mod machine;
pub mod modules;
pub mod overflows;
pub mod payload;
pub mod replicas;
mod role;
pub mod screen;
pub mod second_channel;
pub mod state;
pub mod sync_throttle;
pub mod throttle;
pub mod upstream;
