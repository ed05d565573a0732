//! The append-only files, without I/O.
//!
//! Each core's write log (`engine::write_log`) has a `writer`: a state machine that takes the core's journal, says what is to
//! be written and synced, and knows how far that has come. It keeps the bytes in a `backlog` until they are durable, within a
//! `budget`. `hang` notices a disk that makes no progress.
//! Core 0 has the other state machine, `files`, which gives the cores their files (`orders`). Commands see its `books`.
//! `waits` are those who wait for all cores, as in WAITAOF.
//!
//! `format` has the manifest and the contents of the files.
//!
//! `runtime::features::aof` has the drivers and the folder.

mod backlog;
pub mod batching;
pub mod books;
mod boundaries;
pub mod budget;
pub mod fault;
pub mod files;
pub mod format;
pub mod hang;
pub mod orders;
mod sync_lag;
mod timestamps;
pub mod waits;
pub mod writer;
