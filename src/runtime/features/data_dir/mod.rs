//! Keeps the nodes that use one `dir`, at the same time or one after the other, from destroying each other's files. This is
//! no driver: the start, the snapshots and the append-only files call it.
//!
//! `name_lock` chooses a node's snapshot name, and `place` replaces the file of that name. `lock` keeps a second node out of
//! the append-only files, and `last_user` says whose they are. `set_aside` moves those files out of the way, which it knows
//! by their `names`. `owner` is for the files that a tool creates.

pub mod last_user;
pub mod lock;
pub mod name_lock;
pub mod names;
pub mod owner;
pub mod place;
pub mod set_aside;
