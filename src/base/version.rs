//! The version of Redis that the node reports to clients, scripts and readers of its files.
//!
//! Clients decide by it which commands they use. It has no part in replication, where `replication::handshake` says what
//! this node can load.

/// The release of Redis whose commands the node has.
pub const REDIS_VERSION: &str = "8.8.0";

/// [`REDIS_VERSION`] as `0x00MMmmpp`: one byte each for the major version, the minor version and the patch level.
pub fn redis_version_number() -> u32 {
    REDIS_VERSION.split('.').fold(0, |number, part| number << 8 | part.parse::<u32>().expect("a number"))
}
