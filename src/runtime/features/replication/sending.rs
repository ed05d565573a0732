//! What core 0 keeps for the bytes that go to each replica: the encoder of a compressed stream, and what it shares with the
//! thread that sends the snapshot.

use std::sync::Arc;

use crate::replication::frames::Encoder;
use crate::replication::link_share::StreamProgress;
use crate::runtime::features::snapshots::sink::SinkCounters;

/// Both lists are by client id.
#[derive(Default)]
pub struct Sending {
    encoders: Vec<(u64, Encoder)>,
    sinks: Vec<(u64, Arc<SinkCounters>)>,
}

impl Sending {
    /// The encoder of a replica's stream. It is made at the first call.
    pub fn encoder(&mut self, client_id: u64) -> &mut Encoder {
        let at = self.encoders.iter().position(|(id, _)| *id == client_id).unwrap_or_else(|| {
            self.encoders.push((client_id, Encoder::default()));
            self.encoders.len() - 1
        });
        &mut self.encoders[at].1
    }

    /// A connection is gone.
    pub fn forget(&mut self, client_id: u64) {
        self.encoders.retain(|(id, _)| *id != client_id);
    }

    /// Returns the counters for a thread that sends a snapshot over this connection.
    pub fn add_sink(&mut self, client_id: u64) -> Arc<SinkCounters> {
        self.sinks.push_mut((client_id, Arc::default())).1.clone()
    }

    /// Tells the thread that sends a snapshot over this connection how far the stream beside it is.
    pub fn note_stream(&self, client_id: u64, progress: StreamProgress) {
        self.sinks.iter().filter(|(id, _)| *id == client_id).for_each(|(_, counters)| counters.set_stream(progress));
    }

    /// Returns the bytes that threads have sent since the last call, and forgets the threads that have ended.
    pub fn take_sent_bytes(&mut self) -> u64 {
        let mut total_bytes = 0;
        self.sinks.retain_mut(|(_, counters)| {
            let is_in_use = Arc::get_mut(counters).is_none();
            total_bytes += counters.take_sent_bytes();
            is_in_use
        });
        total_bytes
    }
}
