//! The append-only files, without I/O.
//!
//! Each core has a `recorder`: a state machine that takes the core's journal, says what is to be written and synced, and
//! knows how far that is safe. Its `writer` keeps the bytes in a `backlog` until they are safe, within a `budget`.
//! `hang` notices a disk that makes no progress.
//! Core 0 has the other state machine, `files`, which gives the recorders their files (`orders`). Commands see its
//! `books`. `waits` are those who wait for all cores, as in WAITAOF.
//!
//! `format` has the manifest and the contents of the files.
//!
//! `runtime::features::aof` has the drivers and the folder.

mod backlog;
pub mod batching;
pub mod books;
mod boundaries;
pub mod budget;
pub mod changed_slots;
pub mod fault;
pub mod files;
pub mod format;
pub mod hang;
pub mod orders;
pub mod recorder;
mod sync_lag;
mod timestamps;
pub mod waits;
mod writer;
