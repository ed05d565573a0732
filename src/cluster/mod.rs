//! The cluster: its members, and which node serves which slot.
//!
//! Core 0 owns the `Membership`: the `ClusterState`, which is plain data, and the file that stores it. Every core
//! routes requests by its copy of the `ClusterView`. Core 0 replaces the whole view when the topology changes.
//!
//! The handlers of CLUSTER, core 0's timer and every packet of the bus call this module. `machine` decides what
//! happens, and is pure. `message` defines the packets, and `auth` decides whose packets count.
//! Nothing here opens a socket or reads a clock, and only `file`
//! uses the disk.

pub mod announced;
pub mod auth;
pub mod clones;
mod contact;
pub mod core_ports;
pub mod describe;
mod epochs;
pub mod figures;
pub mod file;
pub mod group;
pub mod group_key;
pub mod group_users;
mod health;
pub mod journal;
pub mod machine;
pub mod membership;
pub mod message;
pub mod migration;
pub mod node;
pub mod node_key;
pub mod nodes_conf;
mod queries;
pub mod replies;
mod round_trips;
mod routes;
pub mod sentinel;
pub mod settings;
pub mod slot_changes;
pub mod standing;
pub mod state;
pub mod store;
pub mod sync;
mod unclaimed;
pub mod view;
