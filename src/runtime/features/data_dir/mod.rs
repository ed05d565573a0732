//! Keeps a node from destroying the only copy of data in its `dir`. This is no driver: the start, the snapshots and the
//! append-only files call it. `persistence::ancestry` has the rule for what may be overwritten.
//!
//! `place` replaces the file `dbfilename`, which `snapshot_file` examines. `stored_files` replaces the append-only files, which it
//! knows by their `names`, their `last_user` and their `files_record`. What the new data do not cover goes to `copies`. That includes
//! the node's own files while it has `doubts` about them.
//!
//! For two nodes in one folder, `name_lock` chooses the snapshot names, and `lock` keeps the second out of the append-only files.
//! `owner` is for the files that a tool creates.

pub mod copies;
pub mod doubts;
pub mod files_record;
pub mod last_user;
pub mod lock;
pub mod name_lock;
pub mod names;
pub mod owner;
pub mod place;
pub mod snapshot_file;
pub mod stored_files;
