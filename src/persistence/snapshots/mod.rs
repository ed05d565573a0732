//! Snapshots, without I/O.
//!
//! - `machine`: which snapshot is made when, and in which order its parts are written
//! - `cut`: what the cores tell each other about a snapshot
//! - `saving`: what commands and INFO know, and when a save point is reached
//!
//! `persistence::rdb` has the format. `keyspace::snapshot` hands out the keys as they were at the cut.

pub mod cut;
pub mod machine;
pub mod saving;
