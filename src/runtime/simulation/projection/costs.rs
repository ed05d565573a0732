//! What a step of a simulated core would cost on a real machine, beyond what one thread can measure.

use super::super::backend::SocketWork;
use crate::runtime::cores::mesh::Traffic;

/// The cache lines that change their owner one after the other for each envelope, whatever it contains: the set of senders,
/// the queue, its two positions, the ticket, and the envelope itself.
const LINES_PER_ENVELOPE: f64 = 6.0;
/// The CPU loads so many lines of an envelope's content at the same time.
const LINES_IN_PARALLEL: f64 = 8.0;
const LINE_BYTES: f64 = 64.0;

/// Times in nanoseconds. `benches/projection` measures them between two real threads.
#[derive(Clone, Copy, Debug, Default)]
pub struct Costs {
    /// CPU time of one receive from a socket, and of one send.
    pub receive_ns: f64,
    pub send_ns: f64,
    /// What each byte adds to either.
    pub byte_ns: f64,
    /// CPU time of the system call that ends a pass.
    pub system_call_ns: f64,
    /// CPU time that a wake-up takes on each side. The sleeper runs after twice this time.
    pub wake_ns: f64,
    /// The time for which a core waits when a cache line changes its owner.
    pub line_ns: f64,
    /// From a reply until the client's next request arrives: the network and the client.
    pub client_ns: f64,
}

impl Costs {
    pub(super) fn of_receives(&self, work: &SocketWork) -> f64 {
        work.receives.iter().map(|bytes| self.receive_ns + self.byte_ns * *bytes as f64).sum()
    }

    pub(super) fn of_send(&self, bytes: usize) -> f64 {
        self.send_ns + self.byte_ns * bytes as f64
    }

    /// Of the envelopes that a core has opened between two readings of its traffic.
    pub(super) fn of_envelopes(&self, before: Traffic, after: Traffic) -> f64 {
        let (count, bytes) = (after.envelopes_count - before.envelopes_count, after.bytes - before.bytes);
        // A line of the content moves twice: it is read, and then taken over when the receiver fills the envelope again.
        self.line_ns * (count as f64 * LINES_PER_ENVELOPE + 2.0 * bytes as f64 / LINE_BYTES / LINES_IN_PARALLEL)
    }
}
