//! Finds the hottest keys of a node within a second: with HOTKEYS where that is possible, and else with MONITOR.
//!
//! Both work with every `maxmemory-policy`, while OBJECT FREQ needs LFU. They block, and run only when a user asks.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use serde::Serialize;

use super::first_keys::FirstKeys;
use super::sample::{KEYS_SHOWN, top};
use super::text::printable;
use crate::admin::client::{Client, Trouble};
use crate::admin::reply::Reply;
use crate::base::words::split_words;

const WATCH_LIMIT: Duration = Duration::from_secs(1);
/// The node ends a session of HOTKEYS by itself after so many seconds, in case this program is gone.
const SESSION_LIMIT_S: &str = "3";
const WATCHED_COMMANDS_MAX: usize = 20_000;
/// The part of a line of MONITOR that is kept. The key is near its start, and values can be huge.
const LINE_BYTES_MAX: usize = 2048;

/// What the amounts of [`HottestKeys`] count.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum HeatUnit {
    /// Microseconds of CPU time, from HOTKEYS.
    CpuUs,
    /// The commands whose first key it was, from MONITOR.
    Commands,
}

/// The keys that have made the most work during a sample.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct HottestKeys {
    pub unit: HeatUnit,
    /// The amount of all commands.
    pub total: u64,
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
    pub amount: u64,
}

/// Samples the node for up to one second. The connection must not be used afterwards.
///
/// # Errors
/// The node does not answer, or refuses INFO. Or HOTKEYS cannot be used, and the node refuses COMMAND or MONITOR.
pub fn hottest_keys(client: &mut Client) -> Result<HottestKeys, Trouble> {
    let info = client.info(&[])?;
    // HOTKEYS does not tell the database of a key.
    let has_one_database = info.databases().iter().all(|(database, _)| *database == 0);
    if has_one_database && start_session(client)? { read_session(client) } else { watch(client, !info.is_replica()) }
}

/// Starts a session of HOTKEYS. Returns false if the node refuses that, or has the session of somebody else, which a new one
/// would delete.
fn start_session(client: &mut Client) -> Result<bool, Trouble> {
    if !matches!(client.raw(&[b"HOTKEYS", b"GET"])?, Reply::Nil) {
        return Ok(false);
    }
    let count = KEYS_SHOWN.to_string();
    let words = ["HOTKEYS", "START", "METRICS", "1", "CPU", "COUNT", &count, "DURATION", SESSION_LIMIT_S];
    Ok(!matches!(client.raw(&words.map(str::as_bytes))?, Reply::Error(_)))
}

/// Lets the session count for a second, and removes it.
fn read_session(client: &mut Client) -> Result<HottestKeys, Trouble> {
    let begun = Instant::now();
    std::thread::sleep(WATCH_LIMIT);
    let replies = client.pipeline(&["STOP", "GET", "RESET"].map(|step| vec!["HOTKEYS", step]))?;
    let reply = client.accepted("HOTKEYS GET", replies.into_iter().nth(1).unwrap_or(Reply::Nil))?;
    let field = |name| reply.items().first()?.field(name);
    let hot = |[key, cpu_us]: &[Reply; 2]| {
        Some(HotKey { name: printable(key.bytes()), database: 0, amount: cpu_us.count()? })
    };
    let keys =
        Vec::from_iter(field("by-cpu-time-us").map_or(&[][..], Reply::items).as_chunks().0.iter().filter_map(hot));
    let all_us = field("all-commands-all-slots-us").and_then(Reply::count).unwrap_or(0);
    let total = all_us.max(keys.iter().map(|key| key.amount).sum()).max(1);
    Ok(HottestKeys { unit: HeatUnit::CpuUs, total, seconds: begun.elapsed().as_secs_f64(), keys })
}

/// Counts the first keys in MONITOR, for one second or 20,000 commands.
fn watch(client: &mut Client, counts_writes: bool) -> Result<HottestKeys, Trouble> {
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
    let hot = |((database, key), amount): ((u64, Vec<u8>), u64)| HotKey { name: printable(&key), database, amount };
    let (total, seconds) = (counts.values().sum(), begun.elapsed().as_secs_f64());
    Ok(HottestKeys { unit: HeatUnit::Commands, total, seconds, keys: top(counts).map(hot).collect() })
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

#[cfg(test)]
mod tests {
    use super::*;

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
