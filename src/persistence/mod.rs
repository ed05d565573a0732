//! Snapshots and append-only files, without I/O: their state and their formats.
//!
//! - `state`: what core 0 keeps, which is `saving`, `append_only` and `loading`, and what every core must know of it
//! - `rdb`: the format of snapshots, full synchronisations and single values (DUMP)
//! - `aof`: the format of append-only files
//!
//! `commands::persistence` has the commands. `runtime::persistence` reads and writes the files.

pub mod aof;
pub mod append_only;
pub mod loading;
pub mod rdb;
pub mod saving;
pub mod state;
