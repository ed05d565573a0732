//! Counts the keys of the target, and verifies that count at the end of an import.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::{CLOCK_MARGIN_S, Loader};
use crate::admin::Failure;
use crate::admin::backup::pipeline::Pipeline;
use crate::admin::output::keys;

/// A run is taken to end before expiries that are further ahead. This bounds the table of expiries.
const EXPIRY_HORIZON_S: i64 = 86_400;
/// A count that is too low is taken again, since a slot may just have been between two nodes.
const COUNT_ATTEMPTS: usize = 5;
const COUNT_INTERVAL: Duration = Duration::from_millis(200);

/// The keys of all primaries of the target.
#[derive(Clone, Default)]
pub struct KeyCount {
    pub total: u64,
    /// At least the keys that may go by themselves: those with an expiry, and hashes whose fields expire.
    pub with_expiry: u64,
    pub has_expiring_fields: bool,
    /// The databases that have keys.
    pub databases: BTreeSet<u64>,
}

/// What tells how many keys the target must have at the end.
pub struct ExpectedCount {
    before: KeyCount,
    /// For each second, how many of the sent keys expire in it.
    expiring: BTreeMap<i64, u64>,
}

impl ExpectedCount {
    /// Counts the keys that the target has at the start.
    ///
    /// # Errors
    /// Those of [`count_keys`].
    pub fn begin(pipeline: &mut Pipeline) -> Result<ExpectedCount, Failure> {
        Ok(ExpectedCount { before: count_keys(pipeline)?, expiring: BTreeMap::new() })
    }

    /// Notes a key that goes by itself at `end_ms`.
    pub fn note_expiry(&mut self, end_ms: i64, now_ms: i64) {
        if end_ms / 1000 - now_ms / 1000 < EXPIRY_HORIZON_S {
            *self.expiring.entry(end_ms / 1000).or_default() += 1;
        }
    }
}

impl Loader {
    /// How many keys the target had at the start.
    pub fn keys_before(&self) -> u64 {
        self.expected.before.total
    }

    /// Returns how many keys the target has. Keys that had an expiry at the start, and sent keys that have expired, may
    /// be gone. All others must be there.
    ///
    /// # Errors
    /// Those of `settle`, or keys are or may be missing.
    pub fn verify_count(&mut self) -> Result<u64, Failure> {
        let mut attempts = 1..COUNT_ATTEMPTS;
        loop {
            let found = count_keys(&mut self.pipeline)?;
            self.poll()?;
            let may_be_gone: u64 = self
                .expected
                .expiring
                .range(..=self.clock.now_ms() / 1000 + CLOCK_MARGIN_S)
                .map(|(_, keys)| keys)
                .sum();
            let created = self.tally.sent - self.tally.equal.count() - self.tally.differing.count();
            let kept = self.expected.before.total.saturating_sub(self.expected.before.with_expiry);
            let least = kept.saturating_add(created).max(self.tally.sent).saturating_sub(may_be_gone);
            if found.total >= least {
                return self.check_history().map(|()| found.total);
            }
            if attempts.next().is_none() {
                return Err(Failure::line(format!(
                    "the target has {}, but should have at least {least}: it has evicted keys, lost them in a \
                     failover, or a client has deleted them; repeat the command",
                    keys(found.total)
                )));
            }
            std::thread::sleep(COUNT_INTERVAL);
        }
    }
}

/// Counts the keys of all primaries, after all earlier requests.
///
/// # Errors
/// A primary is gone or refuses.
pub fn count_keys(pipeline: &mut Pipeline) -> Result<KeyCount, Failure> {
    let mut count = KeyCount::default();
    for (_, info) in pipeline.read_infos()? {
        let hashes = info.hashes_with_expiries();
        count.with_expiry = count.with_expiry.saturating_add(info.keys_with_expiry()).saturating_add(hashes);
        count.has_expiring_fields |= hashes > 0;
        for (db, keys) in info.databases() {
            count.total = count.total.saturating_add(keys);
            count.databases.insert(db);
        }
    }
    Ok(count)
}
