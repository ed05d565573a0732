//! The append-only files at work. `persistence::aof` has their machines and formats.
//!
//! A handler changes keys, and `execute` records the change in its core's `Journal`. At the end of a turn, that core's
//! `writer` writes the bytes to its own incremental file. An fsync follows as `appendfsync` says. The reply leaves
//! after the write or a copy to the `tail`, or with `always` after the fsync. Without cluster mode only core 0 has a file,
//! and the others `relay`.
//!
//! One manifest lists the files of all cores. Core 0's `manager` changes it when a core switches to another file, and
//! runs rewrites. `folder` has the files and the manifest, and holds their `lock`. `check_aof` is the tool that checks
//! and repairs them. `offset_file` keeps the node's replication offset over a normal restart, and `offset_marks` a lower
//! bound of it over a crash. `completeness`, `marker` and `clean_stop` tell a cluster node that starts whether the files
//! may lack writes. `successors` and `torn_units` find what a crash has left in one file without its base in another.

pub mod check_aof;
mod clean_stop;
pub mod completeness;
pub mod digest;
pub mod folder;
pub mod lock;
pub mod manager;
pub mod marker;
pub mod offset_file;
pub mod offset_marks;
mod owner;
pub mod relay;
pub mod successors;
mod tail;
pub mod torn_units;
pub mod writer;

pub use folder::{Folder, Loaded};
