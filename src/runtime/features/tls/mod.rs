//! The drivers of TLS: the sessions of connections, and certificates that change on the disk.

pub mod certificates;
pub mod encryption;
pub mod loan;
