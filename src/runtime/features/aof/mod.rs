//! The append-only files at work. `persistence::aof` has their machines and formats.
//!
//! Each core's write log (`engine::write_log`) decides what is written and when replies may leave. `writer` drives it: it
//! writes to the core's incremental file, and copies unwritten bytes to the `tail`. Without cluster mode only core 0 has a
//! file, and the others `relay`.
//!
//! One manifest lists the files of all cores. Core 0's `manager` changes it when a core switches to another file, and
//! runs rewrites. `folder` has the files and the manifest, and holds their lock (`data_dir`).
//!
//! `contents` decides what a folder holds, and `repair` cuts off what is not usable, of which `dropped` keeps a copy. `start`
//! says what a node accepts, and `check_aof` is the tool for the rest. Beside the data, a node leaves evidence for its next start: `clean_stop` and
//! `marker` say whether the files may lack writes. `offset_file` keeps the replication offset over a normal restart, and
//! `offset_marks` a lower bound of it over a crash. `ancestry_notes` says which data may replace the files.

mod ancestry_notes;
pub mod check_aof;
mod clean_stop;
pub mod contents;
pub mod digest;
mod dropped;
mod file_set;
pub mod folder;
pub mod manager;
pub mod marker;
pub mod offset_file;
pub mod offset_marks;
pub mod relay;
mod repair;
pub mod start;
mod tail;
pub mod writer;

pub use folder::Folder;
