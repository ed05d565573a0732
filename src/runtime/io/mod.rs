//! What a core asks of the kernel: sockets, files, timers and wake-ups.
//!
//! `backend` is the trait. `ring` implements it with io_uring, and `epoll` for machines that forbid io_uring.

pub mod backend;
pub mod disk;
pub mod epoll;
pub mod mapping;
pub mod preflight;
pub mod ring;
pub mod socket;
#[cfg(test)]
mod tests;
pub mod wake;
