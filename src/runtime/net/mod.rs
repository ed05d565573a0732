//! Listening sockets, connections of clients, and links to other nodes.

pub mod acceptor;
pub mod admission;
pub mod arrivals;
pub mod connection;
pub mod dial;
pub mod link_pool;
pub mod listen;
pub mod names;
pub mod peer_socket;
pub mod read_budget;
pub mod send_queue;
pub mod standby;
pub mod starved;
pub mod stream_share;
pub mod tcp;
pub mod transport;
