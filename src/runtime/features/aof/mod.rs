//! The append-only files at work. `persistence::aof` has their machines and formats.
//!
//! A handler changes keys, and `execute` records the change in its core's `Journal`. At the end of a turn, that core's
//! `writer` writes the bytes to its own incremental file. An fsync follows as `appendfsync` says. The reply leaves
//! after the write or a copy to the `tail`, or with `always` after the fsync. Without cluster mode only core 0 has a file,
//! and the others `relay`.
//!
//! One manifest lists the files of all cores. Core 0's `manager` changes it when a core switches to another file, and
//! runs rewrites. `folder` has the files and the manifest, and holds their `lock`.
//!
//! `contents` decides what a folder holds, and `repair` cuts off what is not usable. `start` says what a node accepts,
//! and `check_aof` is the tool for the rest. Beside the data, a node leaves evidence for its next start: `clean_stop` and
//! `marker` say whether the files may lack writes. `offset_file` keeps the replication offset over a normal restart, and
//! `offset_marks` a lower bound of it over a crash.

pub mod check_aof;
mod clean_stop;
pub mod contents;
pub mod digest;
mod file_set;
pub mod folder;
pub mod lock;
pub mod manager;
pub mod marker;
pub mod offset_file;
pub mod offset_marks;
mod owner;
pub mod relay;
mod repair;
pub mod start;
mod tail;
pub mod writer;

pub use folder::Folder;
