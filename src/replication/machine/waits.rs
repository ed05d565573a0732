//! Clients that wait for replicas: WAIT and WAITAOF.
//!
//! The client's core asks all cores to send core 0 what they have recorded, and a mark behind it. When core 0 has all
//! marks, the end of the log covers everything that the client has written. Replicas that acknowledge that place are
//! counted. Each change of the count goes to the client's core, where the request waits.

use super::Context;
use crate::base::tally::Tally;
use crate::replication::replicas::{ReplicaQuestion, ReplicaWait};

/// What a core sends behind everything that it has recorded.
#[derive(Clone, Copy, Debug)]
pub struct LogMark {
    pub question: ReplicaQuestion,
    /// The number of the client's wait. No earlier wait has had it.
    pub wait: u64,
    /// Until when the client waits, in monotonic milliseconds.
    pub deadline_ms: Option<u64>,
}

/// The marks that have come, by client and wait.
#[derive(Default)]
pub struct Waits(Tally<(u64, u64)>);

impl Waits {
    /// A core's mark has come. For a client that has never written, only one comes.
    pub fn marked(&mut self, cx: &mut Context<'_>, mark: LogMark) {
        let LogMark { question: ReplicaQuestion { client, having, wanted, of_nothing }, wait, deadline_ms } = mark;
        let mut place = None;
        if !of_nothing {
            if !self.0.is_last((client.id, wait), cx.cores_count) {
                return;
            }
            place = Some(cx.books.place_of_data());
            cx.books.replicas.must_be_asked = true;
        }
        cx.books.replicas.wait(ReplicaWait { client, number: wait, deadline_ms, having, wanted, place, told: None });
        cx.tell_counts();
    }
}
