//! Divides a link between a snapshot and the stream that travels beside it on another connection.
//!
//! TCP would give each half of the link, and a stream that needs more would pile up on the primary. So while the stream is
//! behind, the snapshot takes only a tenth. That stops if the stream still does not catch up, because the replica has stopped
//! reading it, or the link is slower than the writes. The sooner the snapshot ends then, the less piles up.

/// The stream is behind while more bytes than this wait on the primary.
const BEHIND_BYTES: u64 = 1 << 20;
/// For so many bytes of the stream, the snapshot may send one.
const STREAM_PARTS: u64 = 9;
/// The stream has this long to show that it catches up. If it does not, the snapshot is not held for `FREE_MS`.
const TRIAL_MS: u64 = 1000;
const FREE_MS: u64 = 3000;

/// How far the stream is, in replication offsets.
#[derive(Clone, Copy, Debug, Default)]
pub struct StreamProgress {
    pub written: u64,
    /// What the replica's socket has taken.
    pub sent: u64,
}

/// The account of one replica's snapshot.
#[derive(Debug, Default)]
pub struct LinkShare {
    /// `None` unless the stream goes first.
    trial: Option<Trial>,
    /// In monotonic milliseconds.
    free_until_ms: u64,
}

#[derive(Debug)]
struct Trial {
    begun_ms: u64,
    begin: StreamProgress,
    snapshot_bytes: u64,
}

impl LinkShare {
    /// Whether the snapshot may send its next piece now.
    pub fn allows(&mut self, now_ms: u64, stream: StreamProgress) -> bool {
        if stream.written.saturating_sub(stream.sent) <= BEHIND_BYTES || now_ms < self.free_until_ms {
            self.trial = None;
            return true;
        }
        let trial = self.trial.get_or_insert(Trial { begun_ms: now_ms, begin: stream, snapshot_bytes: 0 });
        let stream_bytes = stream.sent.saturating_sub(trial.begin.sent);
        let has_credit = trial.snapshot_bytes < stream_bytes / STREAM_PARTS;
        if now_ms >= trial.begun_ms + TRIAL_MS {
            let written_bytes = stream.written.saturating_sub(trial.begin.written);
            if written_bytes >= stream_bytes + trial.snapshot_bytes {
                self.free_until_ms = now_ms + FREE_MS;
            }
            self.trial = None;
        }
        has_credit
    }

    /// Counts bytes of the snapshot that have been sent.
    pub fn note_sent(&mut self, bytes: u64) {
        self.trial.iter_mut().for_each(|trial| trial.snapshot_bytes += bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: u64 = 1_000_000;

    /// Runs a link of 50 MB/s for 20 s, which the connections with bytes to send share equally. Returns the MB/s of the
    /// snapshot, and the most MB of the stream that have waited.
    fn run(writes_mb: u64, waiting_mb: u64, is_stream_read: bool) -> (u64, u64) {
        let (mut share, mut stream) = (LinkShare::default(), StreamProgress { written: waiting_mb * MB, sent: 0 });
        let (mut snapshot_bytes, mut peak_bytes) = (0, 0);
        for now_ms in 0..20_000 {
            stream.written += writes_mb * MB / 1000;
            let (link_bytes, has_snapshot) = (50 * MB / 1000, share.allows(now_ms, stream));
            let wanted_bytes = if is_stream_read { stream.written - stream.sent } else { 0 };
            let stream_bytes = wanted_bytes.min(if has_snapshot { link_bytes / 2 } else { link_bytes });
            stream.sent += stream_bytes;
            if has_snapshot {
                share.note_sent(link_bytes - stream_bytes);
                snapshot_bytes += link_bytes - stream_bytes;
            }
            peak_bytes = peak_bytes.max(stream.written - stream.sent);
        }
        (snapshot_bytes / 20 / MB, peak_bytes / MB)
    }

    #[test]
    fn the_stream_goes_first_and_the_snapshot_gets_the_rest() {
        assert_eq!(run(10, 0, true), (40, 0));
        assert_eq!(run(40, 0, true), (10, 1));
    }

    #[test]
    fn the_snapshot_keeps_a_tenth_while_the_stream_catches_up() {
        assert!((4..=5).contains(&run(10, 1000, true).0));
    }

    #[test]
    fn the_snapshot_hardly_waits_for_a_stream_that_cannot_catch_up() {
        assert!(run(70, 0, true).0 >= 19);
        assert!(run(10, 0, false).0 >= 37);
    }
}
