//! Listening sockets, connections of clients, and links to other nodes.

pub mod admission;
pub mod arrivals;
pub mod connection;
pub mod entrance;
pub mod listen;
pub mod peer_socket;
pub mod send_queue;
pub mod share;
pub mod starved;
pub mod tcp;
pub mod transport;
