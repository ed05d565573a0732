//! The append-only files at work. `persistence::aof` has their machines and formats.
//!
//! A handler changes keys, and `execute` records the change in its core's `Journal`. At the end of a turn, that core's
//! `recording` writes the bytes to its own incremental file. An fsync follows as `appendfsync` says. The reply leaves
//! after the write, or with `always` after the fsync.
//!
//! One manifest lists the files of all cores. Core 0's `files` changes it when a core switches to another file, and
//! runs rewrites. `folder` has the files and the manifest, and holds their `lock`. `check_aof` is the tool that checks
//! and repairs them.

pub mod check_aof;
pub mod files;
pub mod folder;
pub mod lock;
mod owner;
pub mod recording;

pub use folder::{Folder, Loaded};
