//! The part of LATENCY DOCTOR that lists the longest stalls.

use std::cmp::Reverse;

use crate::base::sorting::CompactSort;
use crate::base::words::quote_into;
use crate::engine::command_log::LogEntry;

const SHOWN_COUNT: usize = 10;
/// The arguments of an entry that come before its key.
const BEFORE_KEY_COUNT: usize = 3;

/// One paragraph as of `now_s`, or nothing without stalls. Keys and clients are named only with `shows_user_data`.
pub fn report(mut stalls: Vec<LogEntry>, shows_user_data: bool, now_s: i64) -> String {
    if stalls.is_empty() {
        return String::new();
    }
    stalls.compact_sort_by_key(|stall| Reverse((stall.value.cast_signed(), stall.id)));
    let lines: String = stalls.iter().take(SHOWN_COUNT).map(|stall| line(stall, shows_user_data, now_s)).collect();
    format!("The longest stalls, of {} that COMMANDLOG GET -1 STALL lists:\n\n{lines}\n", stalls.len())
}

/// Such as `- 158 ms, 70 s ago: transaction core-0 hset "user:7", client 10.0.0.9:51234 "worker"`.
fn line(stall: &LogEntry, shows_user_data: bool, now_s: i64) -> String {
    let ago_s = (now_s - stall.unix_us.div_euclid(1_000_000)).max(0);
    let (words, key) = stall.arguments.split_at(BEFORE_KEY_COUNT.min(stall.arguments.len()));
    let mut line = format!("- {} ms, {ago_s} s ago: ", stall.value / 1000).into_bytes();
    line.extend(words.join(&b' '));
    let add_quoted = |bytes: &[u8], line: &mut Vec<u8>| {
        line.push(b' ');
        quote_into(bytes, line);
    };
    if shows_user_data {
        key.iter().for_each(|key| add_quoted(key, &mut line));
        if !stall.client_address.is_empty() {
            line.extend(format!(", client {}", stall.client_address).bytes());
        }
        if !stall.client_name.is_empty() {
            add_quoted(&stall.client_name, &mut line);
        }
    }
    String::from_utf8_lossy(&line).into_owned() + "\n"
}
