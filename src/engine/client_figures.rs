//! The sums over a core's clients that INFO and the metrics show.

use super::client::{Client, MigrationEnd};

/// From so many clients on a core, INFO does not visit them. The core does that in any case, in rounds of a second.
pub const MANY_CLIENTS: usize = 1000;

/// The sums that a round has made.
#[derive(Clone, Copy, Debug)]
pub struct RoundSums {
    pub sums: ClientFigures,
    /// All connections that it has visited, those of replicas included.
    pub clients_count: usize,
    /// Monotonic microseconds.
    pub made_us: u64,
}

/// All clients together.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClientFigures {
    pub count: u64,
    /// Those whose next request waits.
    pub blocked_count: u64,
    /// Those that are told of changes of what they have read.
    pub tracking_count: u64,
    pub subscribers_count: u64,
    /// Those that watch keys, and the different keys that they watch.
    pub watching_count: u64,
    pub watched_keys_count: u64,
    pub memory_bytes: u64,
    /// The part of it that the connections of slot migrations take: those from sources, and those to targets.
    pub import_bytes: u64,
    pub export_bytes: u64,
    /// Memory of replicas, which are not counted among the clients.
    pub replicas_memory_bytes: u64,
    pub largest_input_bytes: u64,
    pub largest_output_bytes: u64,
}

impl ClientFigures {
    /// Adds one client to the sums.
    #[inline]
    pub fn count_in(&mut self, client: &Client) {
        if client.is_replica {
            self.replicas_memory_bytes += client.memory_bytes() as u64;
            return;
        }
        let memory_bytes = client.memory_bytes() as u64;
        match client.migration.as_deref() {
            None => {}
            Some(MigrationEnd::Import { .. }) => self.import_bytes += memory_bytes,
            Some(MigrationEnd::Export { .. }) => self.export_bytes += memory_bytes,
        }
        self.add(ClientFigures {
            count: 1,
            subscribers_count: u64::from(client.is_listening()),
            watching_count: u64::from(client.watched_keys.count() > 0),
            blocked_count: u64::from(client.shows_as_blocked()),
            tracking_count: u64::from(client.tracking.is_some()),
            memory_bytes,
            largest_input_bytes: client.traffic.largest_query_buffer_bytes as u64,
            largest_output_bytes: client.traffic.largest_output_bytes as u64,
            ..ClientFigures::default()
        });
    }

    /// Adds the clients of another core.
    pub fn add(&mut self, other: ClientFigures) {
        self.count += other.count;
        self.blocked_count += other.blocked_count;
        self.tracking_count += other.tracking_count;
        self.subscribers_count += other.subscribers_count;
        self.watching_count += other.watching_count;
        self.watched_keys_count += other.watched_keys_count;
        self.import_bytes += other.import_bytes;
        self.export_bytes += other.export_bytes;
        self.memory_bytes += other.memory_bytes;
        self.replicas_memory_bytes += other.replicas_memory_bytes;
        self.largest_input_bytes = self.largest_input_bytes.max(other.largest_input_bytes);
        self.largest_output_bytes = self.largest_output_bytes.max(other.largest_output_bytes);
    }
}
