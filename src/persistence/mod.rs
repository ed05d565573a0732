//! Snapshots and append-only files, without I/O: their rules and their formats.
//!
//! - `snapshots`, `aof`, `loading`: the state machines of these three features
//! - `state`: what commands see of them, and what every core must know
//! - `rdb`: the format of snapshots, full synchronisations and single values (DUMP)
//! - `aof::format`: the format of append-only files
//!
//! `commands::persistence` has the commands. `runtime::features` reads and writes the files.

pub mod ancestry;
pub mod aof;
pub mod copies;
pub mod loading;
pub mod rdb;
pub mod snapshots;
pub mod state;
