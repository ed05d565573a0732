//! Finds the largest and the hottest keys of a node in a sample that is bounded in size and time.
//!
//! These functions block, and make the node work for up to a few seconds. They run only when a user asks.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use serde::Serialize;

use super::first_keys::FirstKeys;
use super::text::printable;
use crate::admin::client::{Client, Trouble};
use crate::base::sorting::CompactSort;
use crate::base::words::split_words;

const KEYS_SHOWN: usize = 20;
/// A node with at most this many keys is scanned. Of a larger one, this many are drawn at random.
const SAMPLE_KEYS_MAX: u64 = 50_000;
const SAMPLE_LIMIT: Duration = Duration::from_secs(3);
/// Keys of one round trip. Other clients wait for at most this many commands.
const BATCH_KEYS: usize = 200;
const WATCH_LIMIT: Duration = Duration::from_secs(1);
const WATCHED_COMMANDS_MAX: usize = 20_000;
/// The part of a line of MONITOR that is kept. The key is near its start, and values can be huge.
const LINE_BYTES_MAX: usize = 2048;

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

/// The keys that most commands of a sample have named.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct HottestKeys {
    /// The commands of the sample that had a key.
    pub commands: u64,
    /// How long the sample has taken.
    pub seconds: f64,
    /// At most 20, the hottest first.
    pub keys: Vec<HotKey>,
}

/// One of [`HottestKeys`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct HotKey {
    pub name: String,
    pub database: u64,
    /// The commands whose first key it was.
    pub commands: u64,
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

/// Watches the commands of the node with MONITOR, for one second or 20,000 commands. This works with every
/// `maxmemory-policy`, while OBJECT FREQ needs LFU. Writes count only on a primary. The connection must not be used afterwards.
///
/// # Errors
/// The node does not answer, or refuses INFO, COMMAND or MONITOR.
pub fn hottest_keys(client: &mut Client) -> Result<HottestKeys, Trouble> {
    let counts_writes = !client.info(&[])?.is_replica();
    let positions = FirstKeys::new(&client.ask(&["COMMAND"])?, counts_writes);
    client.ask(&["MONITOR"])?;
    let (mut counts, begun) = (BTreeMap::new(), Instant::now());
    for _ in 0..WATCHED_COMMANDS_MAX {
        let left = WATCH_LIMIT.saturating_sub(begun.elapsed());
        if left < Duration::from_millis(1) || !client.hears_within(left) {
            break;
        }
        if let Some(key) = first_key(&client.receive_line(LINE_BYTES_MAX)?, &positions) {
            *counts.entry(key).or_insert(0) += 1;
        }
    }
    let hot = |((database, key), commands): ((u64, Vec<u8>), u64)| HotKey { name: printable(&key), database, commands };
    let seconds = begun.elapsed().as_secs_f64();
    Ok(HottestKeys { commands: counts.values().sum(), seconds, keys: top(counts).map(hot).collect() })
}

/// Returns the database and the first key in the start of a line such as `+1.5 [0 127.0.0.1:5] "get" "key"`.
fn first_key(line: &[u8], positions: &FirstKeys) -> Option<(u64, Vec<u8>)> {
    let after = |text: &[u8]| memchr::memmem::find(line, text).map(|at| at + text.len());
    let database = line[after(b" [")?..].split(|byte| *byte == b' ').next()?;
    let quoted = &line[after(b"] \"")? - 1..];
    // A line that was cut ends within a word. Quotes within words are escaped, so `" "` ends the last whole one.
    let whole = || split_words(&quoted[..=memchr::memmem::rfind(quoted, b"\" \"")?]);
    let mut words = split_words(quoted).or_else(whole)?;
    let position = positions.find(&words)?;
    Some((std::str::from_utf8(database).ok()?.parse().ok()?, std::mem::take(words.get_mut(position)?)))
}

/// Returns the entries with the highest values, the highest first.
fn top<K>(values: BTreeMap<K, u64>) -> impl Iterator<Item = (K, u64)> {
    let mut entries: Vec<(K, u64)> = values.into_iter().collect();
    entries.compact_sort_by_key(|(_, value)| Reverse(*value));
    entries.into_iter().take(KEYS_SHOWN)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::reply::Reply;

    #[test]
    fn the_first_key_is_found_in_a_line_of_monitor() {
        let command =
            |name: &str, at| Reply::Array(vec![Reply::Bulk(name.into()), Reply::Nil, Reply::Nil, Reply::Integer(at)]);
        let positions = FirstKeys::new(&Reply::Array(vec![command("set", 1), command("bitop", 2)]), true);
        for (line, expected) in [
            (r#"+1.5 [0 127.0.0.1:5] "SET" "a \"b\"\xff" "v""#, Some((0, &b"a \"b\"\xff"[..]))),
            (r#"+1.5 [3 [::1]:5] "bitop" "and" "to" "from""#, Some((3, b"to"))),
            (r#"+1.5 [0 lua] "set" "cut" "a long val"#, Some((0, b"cut"))),
            (r#"+1.5 [0 lua] "set" "a long ke"#, None),
            (r#"+1.5 [0 lua] "ping" "x""#, None),
            ("-ERR", None),
        ] {
            assert_eq!(first_key(line.as_bytes(), &positions), expected.map(|(db, key)| (db, key.to_vec())), "{line}");
        }
    }
}
