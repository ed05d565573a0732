//! Finds the largest keys of a node in a sample that is bounded in size and time.
//!
//! These functions block, and make the node work for up to a few seconds. They run only when a user asks.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use serde::Serialize;

use super::text::printable;
use crate::admin::client::{Client, Trouble};
use crate::base::sorting::CompactSort;

pub(super) const KEYS_SHOWN: usize = 20;
/// A node with at most this many keys is scanned. Of a larger one, this many are drawn at random.
const SAMPLE_KEYS_MAX: u64 = 50_000;
const SAMPLE_LIMIT: Duration = Duration::from_secs(3);
/// Keys of one round trip. Other clients wait for at most this many commands.
const BATCH_KEYS: usize = 200;

/// The largest keys of a sample.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct LargestKeys {
    /// The keys that were measured.
    pub sampled: u64,
    /// The keys of the node.
    pub total: u64,
    /// At most 20, the largest first.
    pub keys: Vec<LargeKey>,
}

/// One of [`LargestKeys`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct LargeKey {
    pub name: String,
    pub database: u64,
    /// What TYPE says.
    pub kind: String,
    /// What MEMORY USAGE says.
    pub memory_bytes: u64,
}

/// Measures up to 50,000 keys for up to three seconds. This does not count as a use of the keys for eviction.
///
/// # Errors
/// The node does not answer, or refuses SCAN, RANDOMKEY or MEMORY USAGE.
pub fn largest_keys(client: &mut Client) -> Result<LargestKeys, Trouble> {
    let info = client.info(&[])?;
    if info.is_set("cluster_enabled") && info.is_replica() {
        client.ask(&["READONLY"])?;
    }
    let (mut largest, begun) = (LargestKeys { total: info.stats().keys, ..LargestKeys::default() }, Instant::now());
    let mut done = 0.0;
    for (database, keys) in info.databases() {
        if begun.elapsed() >= SAMPLE_LIMIT {
            break;
        }
        if database != 0 {
            client.ask(&["SELECT", &database.to_string()])?;
        }
        // Each database gets its share of the keys and of the time.
        let share = keys as f64 / largest.total.max(1) as f64;
        done = (done + share).min(1.0_f64);
        let draws = (largest.total > SAMPLE_KEYS_MAX).then_some((share * SAMPLE_KEYS_MAX as f64) as usize);
        let sizes = measure_database(client, draws, begun + SAMPLE_LIMIT.mul_f64(done))?;
        largest.sampled += sizes.len() as u64;
        for (key, memory_bytes) in top(sizes) {
            let kind = printable(client.raw(&[b"TYPE", &key])?.status());
            largest.keys.push(LargeKey { name: printable(&key), database, kind, memory_bytes });
        }
    }
    // Keys may have been added meanwhile.
    largest.total = largest.total.max(largest.sampled);
    largest.keys.compact_sort_by_key(|key| Reverse(key.memory_bytes));
    largest.keys.truncate(KEYS_SHOWN);
    Ok(largest)
}

/// The request for a key's memory. With the default of five samples, a list or a stream with one large element looks small.
pub fn memory_usage(key: &[u8]) -> Vec<&[u8]> {
    vec![b"MEMORY", b"USAGE", key, b"SAMPLES", b"200"]
}

/// Returns the sizes of `draws` random keys, or without `draws` of all keys, as far as it gets by `deadline`.
fn measure_database(
    client: &mut Client,
    draws: Option<usize>,
    deadline: Instant,
) -> Result<BTreeMap<Vec<u8>, u64>, Trouble> {
    let (mut sizes, mut cursor, mut drawn) = (BTreeMap::new(), "0".to_owned(), 0);
    loop {
        let keys = if draws.is_some() {
            drawn += BATCH_KEYS;
            client.ask_all(&vec![vec!["RANDOMKEY".to_owned()]; BATCH_KEYS])?
        } else {
            let reply = client.ask(&["SCAN", &cursor, "COUNT", &BATCH_KEYS.to_string()])?;
            let [next, keys] = reply.items() else { return Ok(sizes) };
            cursor = next.text();
            keys.items().to_vec()
        };
        let replies = client.pipeline(&keys.iter().map(|key| memory_usage(key.bytes())).collect::<Vec<_>>())?;
        for (key, reply) in keys.iter().zip(replies) {
            // A key that has moved or expired meanwhile is left out.
            let is_elsewhere =
                ["MOVED ", "ASK ", "TRYAGAIN "].iter().any(|code| reply.bytes().starts_with(code.as_bytes()));
            if !is_elsewhere && let Some(bytes) = client.accepted("MEMORY USAGE", reply)?.count() {
                sizes.insert(key.bytes().to_vec(), bytes);
            }
        }
        if draws.map_or(cursor == "0", |draws| drawn >= draws) || Instant::now() >= deadline {
            return Ok(sizes);
        }
    }
}

/// Returns the entries with the highest values, the highest first.
pub(super) fn top<K>(values: BTreeMap<K, u64>) -> impl Iterator<Item = (K, u64)> {
    let mut entries: Vec<(K, u64)> = values.into_iter().collect();
    entries.compact_sort_by_key(|(_, value)| Reverse(*value));
    entries.into_iter().take(KEYS_SHOWN)
}
