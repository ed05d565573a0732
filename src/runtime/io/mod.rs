//! What a core asks of the kernel: sockets, files, timers and wake-ups.

pub mod backend;
pub mod bells;
pub mod disk;
pub mod preflight;
pub mod ring;
pub mod socket;
