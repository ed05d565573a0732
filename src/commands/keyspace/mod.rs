//! The commands that concern whole databases, or take keys to other nodes and back.

pub mod dump;
pub mod flush;
pub mod migrate;
pub mod scan;
pub mod swap;
pub mod trim_slots;
