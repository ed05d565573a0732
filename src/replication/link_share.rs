//! Divides a link between a snapshot and the stream that travels beside it on another connection.
//!
//! TCP would give each half of the link, and a stream that needs more would pile up on the primary. So while the stream is
//! behind, the snapshot yields: it takes only a tenth. It stops that for a time if it does not help:
//!
//! - The stream still does not catch up, because the replica has stopped reading it, or the link is slower than the writes. The
//!   sooner the snapshot ends then, the less piles up.
//! - A short probe without yielding shows that the link has room for both. Something else limits the stream, such as a disk.

/// The stream is behind while more bytes than this wait on the primary.
const BEHIND_BYTES: u64 = 1 << 20;
/// For so many bytes of the stream, the snapshot may send one.
const STREAM_PARTS: u64 = 9;
/// The snapshot yields for this long before the result is judged, and runs freely for so long in a probe.
const YIELD_MS: u64 = 1000;
const PROBE_MS: u64 = 500;
/// It then runs freely for this long if yielding has not helped. Otherwise it yields so many more times before the next probe.
const FREE_MS: u64 = 3000;
const YIELDS_PER_PROBE: u32 = 8;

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
    /// `None` unless the stream is behind.
    period: Option<Period>,
    /// In monotonic milliseconds.
    free_until_ms: u64,
    yields_left: u32,
}

#[derive(Debug)]
struct Period {
    begun_ms: u64,
    begin: StreamProgress,
    snapshot_bytes: u64,
    /// In a probe: the rates while the snapshot has last yielded.
    yielding: Option<Rates>,
}

/// In bytes a second.
#[derive(Clone, Copy, Debug)]
struct Rates {
    written: u64,
    stream: u64,
    /// Of the stream and the snapshot together.
    link: u64,
}

impl Rates {
    /// Whether the link has carried much more in this probe than while the snapshot yielded, at little cost to the stream.
    fn show_room(self, yielding: Rates) -> bool {
        self.link > yielding.link / 2 * 3 && self.stream >= yielding.stream / 4 * 3
    }
}

impl Period {
    fn new(begun_ms: u64, begin: StreamProgress, yielding: Option<Rates>) -> Period {
        Period { begun_ms, begin, snapshot_bytes: 0, yielding }
    }

    /// Returns its rates if it is over.
    fn end(&self, now_ms: u64, stream: StreamProgress) -> Option<Rates> {
        let passed_ms = now_ms - self.begun_ms;
        let rate = |bytes: u64| bytes.saturating_mul(1000) / passed_ms;
        let stream_bytes = stream.sent.saturating_sub(self.begin.sent);
        (passed_ms >= if self.yielding.is_some() { PROBE_MS } else { YIELD_MS }).then(|| Rates {
            written: rate(stream.written.saturating_sub(self.begin.written)),
            stream: rate(stream_bytes),
            link: rate(stream_bytes + self.snapshot_bytes),
        })
    }
}

impl LinkShare {
    /// Whether the snapshot may send its next piece now.
    pub fn allows(&mut self, now_ms: u64, stream: StreamProgress) -> bool {
        if stream.written.saturating_sub(stream.sent) <= BEHIND_BYTES || now_ms < self.free_until_ms {
            self.period = None;
            return true;
        }
        let period = self.period.get_or_insert(Period::new(now_ms, stream, None));
        let yielding = period.yielding;
        let has_credit = period.snapshot_bytes < stream.sent.saturating_sub(period.begin.sent) / STREAM_PARTS;
        if let Some(rates) = period.end(now_ms, stream) {
            let helps = yielding.map_or(rates.written < rates.link, |yielding| !rates.show_room(yielding));
            let probes = yielding.is_none() && self.yields_left == 0;
            self.yields_left = match yielding {
                _ if !helps => 0,
                Some(_) => YIELDS_PER_PROBE,
                None => self.yields_left.saturating_sub(1),
            };
            self.period = Some(Period::new(now_ms, stream, probes.then_some(rates)));
            self.free_until_ms = if helps { 0 } else { now_ms + FREE_MS };
        }
        has_credit || yielding.is_some()
    }

    /// Counts bytes of the snapshot that have been sent.
    pub fn note_sent(&mut self, bytes: u64) {
        self.period.iter_mut().for_each(|period| period.snapshot_bytes += bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: u64 = 1_000_000;

    /// Runs a link of 50 MB/s for 20 s, which the connections with bytes to send share equally. Returns the MB/s of the
    /// snapshot, and the most MB of the stream that have waited.
    fn run(writes_mb: u64, waiting_mb: u64, read_mb: u64) -> (u64, u64) {
        let (mut share, mut stream) = (LinkShare::default(), StreamProgress { written: waiting_mb * MB, sent: 0 });
        let (mut snapshot_bytes, mut peak_bytes) = (0, 0);
        for now_ms in 0..20_000 {
            stream.written += writes_mb * MB / 1000;
            let (link_bytes, has_snapshot) = (50 * MB / 1000, share.allows(now_ms, stream));
            let wanted_bytes = (stream.written - stream.sent).min(read_mb * MB / 1000);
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
        assert_eq!(run(10, 0, 50), (40, 0));
        assert_eq!(run(40, 0, 50), (10, 1));
    }

    #[test]
    fn the_snapshot_keeps_a_tenth_while_the_stream_catches_up() {
        assert!((5..=7).contains(&run(10, 1000, 50).0));
    }

    #[test]
    fn the_snapshot_hardly_waits_for_a_stream_that_cannot_catch_up() {
        assert!(run(70, 0, 50).0 >= 19);
        assert!(run(10, 0, 0).0 >= 37);
    }

    #[test]
    fn the_snapshot_hardly_waits_for_a_stream_that_is_read_slowly_on_a_free_link() {
        assert!(run(3, 100, 4).0 >= 33);
    }
}
