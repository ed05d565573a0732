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
/// The time of a command without statistics of its own, such as one with subcommands.
const UNKNOWN_CALL_US: f64 = 1.0;

/// A database, and the name of a key in it.
type DatabaseKey = (u64, Vec<u8>);

/// The keys whose commands have taken the most CPU time during a sample.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct HottestKeys {
    /// The times are not measured by HOTKEYS: each command in MONITOR counts with the mean time of its kind.
    pub is_estimate: bool,
    /// The CPU time of all commands with keys. Above 0 if there are `keys`.
    pub total_us: f64,
    /// How long the sample has taken.
    pub seconds: f64,
    /// At most 20, the hottest first.
    pub keys: Vec<HotKey>,
}

/// One of [`HottestKeys`].
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct HotKey {
    pub name: String,
    pub database: u64,
    pub cpu_us: f64,
}

/// Samples the node for up to one second. The connection must not be used afterwards.
///
/// # Errors
/// The node does not answer, or refuses INFO. Or HOTKEYS cannot be used, and the node refuses COMMAND or MONITOR.
pub fn hottest_keys(client: &mut Client) -> Result<HottestKeys, Trouble> {
    let info = client.info(&[])?;
    // HOTKEYS does not tell the database of a key. On a replica, the primary's writes would hide the reads.
    let suits = !info.is_replica() && info.databases().iter().all(|(database, _)| *database == 0);
    let measured = if suits { measure(client)? } else { None };
    measured.map_or_else(|| watch(client, !info.is_replica()), Ok)
}

/// Runs a session of HOTKEYS for a second, and removes it. Returns `None` if the node refuses that, or has the session of somebody
/// else, which must stay.
fn measure(client: &mut Client) -> Result<Option<HottestKeys>, Trouble> {
    let get = |client: &mut Client| client.raw(&[b"HOTKEYS", b"GET"]);
    let count = KEYS_SHOWN.to_string();
    let start = ["HOTKEYS", "START", "METRICS", "1", "CPU", "COUNT", &count, "DURATION", SESSION_LIMIT_S];
    if !matches!(get(client)?, Reply::Nil) || matches!(client.raw(&start.map(str::as_bytes))?, Reply::Error(_)) {
        return Ok(None);
    }
    let begun = get(client)?;
    std::thread::sleep(WATCH_LIMIT);
    let session = get(client)?;
    let number = |reply: &Reply, name| reply.items().first()?.field(name)?.count();
    let [first, last] = [&begun, &session].map(|reply| number(reply, "collection-start-time-unix-ms"));
    if first.is_none() || first != last {
        return Ok(None);
    }
    client.pipeline(&[vec!["HOTKEYS", "STOP"], vec!["HOTKEYS", "RESET"]])?;
    let times = session.items().first().and_then(|fields| fields.field("by-cpu-time-us")).map_or(&[][..], Reply::items);
    let hot = |[key, cpu_us]: &[Reply; 2]| {
        Some(HotKey { name: printable(key.bytes()), database: 0, cpu_us: cpu_us.count()? as f64 })
    };
    let keys = Vec::from_iter(times.as_chunks().0.iter().filter_map(hot));
    let all_us = number(&session, "all-commands-all-slots-us").unwrap_or(0).max(1) as f64;
    let total_us = all_us.max(keys.iter().map(|key| key.cpu_us).sum());
    let seconds = number(&session, "collection-duration-ms").unwrap_or(0).max(1) as f64 / 1000.0;
    Ok(Some(HottestKeys { is_estimate: false, total_us, seconds, keys }))
}

/// Adds up the commands in MONITOR by their first keys, for one second or 20,000 commands.
fn watch(client: &mut Client, counts_writes: bool) -> Result<HottestKeys, Trouble> {
    let positions = FirstKeys::new(&client.ask(&["COMMAND"])?, counts_writes);
    let statistics = client.info(&["commandstats"])?;
    client.ask(&["MONITOR"])?;
    let (mut times_ns, begun) = (BTreeMap::new(), Instant::now());
    for _ in 0..WATCHED_COMMANDS_MAX {
        let left = WATCH_LIMIT.saturating_sub(begun.elapsed());
        if left < Duration::from_millis(1) || !client.hears_within(left) {
            break;
        }
        if let Some((command, key)) = first_key(&client.receive_line(LINE_BYTES_MAX)?, &positions) {
            let mean_us = statistics.mean_call_us(&command).unwrap_or(UNKNOWN_CALL_US);
            *times_ns.entry(key).or_insert(0) += (mean_us * 1000.0).ceil() as u64;
        }
    }
    let hot = |((database, key), ns): (DatabaseKey, u64)| HotKey {
        name: printable(&key),
        database,
        cpu_us: ns as f64 / 1000.0,
    };
    let (total_us, seconds) = (times_ns.values().sum::<u64>() as f64 / 1000.0, begun.elapsed().as_secs_f64());
    Ok(HottestKeys { is_estimate: true, total_us, seconds, keys: top(times_ns).map(hot).collect() })
}

/// Returns the command in lower case and the first key in the start of a line such as `+1.5 [0 127.0.0.1:5] "get" "key"`.
fn first_key(line: &[u8], positions: &FirstKeys) -> Option<(String, DatabaseKey)> {
    let after = |text: &[u8]| memchr::memmem::find(line, text).map(|at| at + text.len());
    let database = line[after(b" [")?..].split(|byte| *byte == b' ').next()?;
    let quoted = &line[after(b"] \"")? - 1..];
    // A line that was cut ends within a word. Quotes within words are escaped, so `" "` ends the last whole one.
    let whole = || split_words(&quoted[..=memchr::memmem::rfind(quoted, b"\" \"")?]);
    let mut words = split_words(quoted).or_else(whole)?;
    let position = positions.find(&words)?;
    let key = (std::str::from_utf8(database).ok()?.parse().ok()?, std::mem::take(words.get_mut(position)?));
    Some((String::from_utf8_lossy(words.first()?).to_lowercase(), key))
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
            assert_eq!(
                first_key(line.as_bytes(), &positions).map(|(_, key)| key),
                expected.map(|(db, key)| (db, key.to_vec())),
                "{line}"
            );
        }
    }
}
