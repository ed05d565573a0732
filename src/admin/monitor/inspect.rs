//! Details of one node that are too costly to ask for every second: its slots, its slow log, its stalls and its clients.
//!
//! These functions block. Callers run them on another thread, with a connection from [`super::Monitor::access`].

use std::cmp::Reverse;

use serde::Serialize;

use super::info::Info;
use super::model::Node;
use super::moves::count_keys;
use super::text::printable;
use crate::admin::client::{Client, Trouble};
use crate::admin::reply::Reply;
use crate::admin::topology::{KnownNode, View};
use crate::base::slot::{SLOTS_COUNT, Slot};
use crate::base::sorting::CompactSort;

const SLOW_ENTRIES_MAX: &str = "50";
const CLIENTS_MAX: usize = 100;
/// One request for all slots would keep a node busy for many milliseconds.
const SLOTS_PER_REQUEST: usize = 1024;

/// Figures for all 16384 slots. A slot that the node's shard does not serve has `None`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct SlotHeat {
    pub keys: Vec<Option<u64>>,
    /// CPU time since the statistics were reset. Empty unless the node has `cluster-slot-stats-enabled yes`.
    pub cpu_us: Vec<Option<u64>>,
}

/// One entry of the slow log, or of the log of stalls.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct SlowEntry {
    /// Unix time.
    pub time_s: u64,
    pub duration_us: u64,
    /// The command and its arguments, as far as the node keeps them. A stall has its cause, its core, and what was running.
    pub words: Vec<String>,
    pub client_address: String,
    pub client_name: String,
}

/// The clients of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Clients {
    pub count: usize,
    /// The 100 that use the most memory, in that order.
    pub largest: Vec<ClientEntry>,
}

/// One line of CLIENT LIST.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ClientEntry {
    pub id: u64,
    pub address: String,
    pub name: String,
    pub user: String,
    pub last_command: String,
    pub age_s: u64,
    pub idle_s: u64,
    pub memory_bytes: u64,
}

/// Asks a node of a cluster for the keys and the CPU time of each slot.
///
/// # Errors
/// The node does not answer, refuses, or is not in cluster mode.
pub fn slot_heat(client: &mut Client) -> Result<SlotHeat, Trouble> {
    let mut heat = SlotHeat { keys: vec![None; SLOTS_COUNT], cpu_us: vec![None; SLOTS_COUNT] };
    for first in (0..SLOTS_COUNT).step_by(SLOTS_PER_REQUEST) {
        let (first, last) = (first.to_string(), (first + SLOTS_PER_REQUEST - 1).to_string());
        let reply = client.raw(&[b"CLUSTER", b"SLOT-STATS", b"SLOTSRANGE", first.as_bytes(), last.as_bytes()])?;
        if let Reply::Error(_) = reply {
            return counted_heat(client);
        }
        for entry in reply.items() {
            let [Reply::Integer(slot), figures] = entry.items() else { continue };
            let Some(slot) = Slot::checked(*slot) else { continue };
            heat.keys[slot.index()] = figures.field("key-count").and_then(Reply::count);
            heat.cpu_us[slot.index()] = figures.field("cpu-usec").and_then(Reply::count);
        }
    }
    if heat.cpu_us.iter().all(Option::is_none) {
        heat.cpu_us.clear();
    }
    Ok(heat)
}

/// For servers without CLUSTER SLOT-STATS, such as Redis 7.
fn counted_heat(client: &mut Client) -> Result<SlotHeat, Trouble> {
    let view = View::parse(client.ask(&["CLUSTER", "NODES"])?.bytes()).ok();
    let owner = view.as_ref().and_then(|view| view.get(view.myself().primary.unwrap_or(view.myself().id)));
    let slots = owner.into_iter().flat_map(KnownNode::served);
    // A refusal shows here, and not as a map without slots.
    client.ask(&["CLUSTER", "COUNTKEYSINSLOT", "0"])?;
    let mut keys = vec![None; SLOTS_COUNT];
    let info = Info::parse(client.raw(&[b"INFO", b"keyspace"])?.bytes());
    slots.clone().zip(count_keys(client, &info, slots)?).for_each(|(slot, count)| keys[slot.index()] = count);
    Ok(SlotHeat { keys, cpu_us: Vec::new() })
}

/// Returns the newest 50 entries of the slow log, the newest first.
///
/// # Errors
/// The node does not answer, or refuses.
pub fn slow_log(client: &mut Client) -> Result<Vec<SlowEntry>, Trouble> {
    Ok(entries_of(&client.ask(&["SLOWLOG", "GET", SLOW_ENTRIES_MAX])?))
}

/// Whether a node has a log of stalls. Redis and Valkey have none.
pub fn has_stalls(node: &Node) -> bool {
    node.stats.as_ref().is_none_or(|stats| stats.server.starts_with("slotcore"))
}

/// Returns the stalls of a slotcore node, the newest first. They have no values.
///
/// # Errors
/// The node does not answer, or refuses.
pub fn stalls(client: &mut Client) -> Result<Vec<SlowEntry>, Trouble> {
    Ok(entries_of(&client.ask(&["COMMANDLOG", "GET", "-1", "STALL"])?))
}

fn entries_of(log: &Reply) -> Vec<SlowEntry> {
    let entry = |entry: &Reply| {
        let [_id, time_s, duration_us, words, client @ ..] = entry.items() else { return None };
        let text = |at: usize| client.get(at).map(|text| printable(text.bytes())).unwrap_or_default();
        Some(SlowEntry {
            time_s: time_s.count()?,
            duration_us: duration_us.count()?,
            words: words.items().iter().map(|word| printable(word.bytes())).collect(),
            client_address: text(0),
            client_name: text(1),
        })
    };
    log.items().iter().filter_map(entry).collect()
}

/// Like [`slow_log`], but keeps only the command, its subcommand and its first key. Other arguments may be values.
///
/// # Errors
/// Those of `slow_log`.
pub fn slow_log_without_values(client: &mut Client) -> Result<Vec<SlowEntry>, Trouble> {
    let mut entries = slow_log(client)?;
    let request = |entry: &SlowEntry| {
        vec!["COMMAND".to_owned(), "INFO".to_owned(), entry.words.first().cloned().unwrap_or_default()]
    };
    let infos = client.pipeline(&entries.iter().map(request).collect::<Vec<_>>())?;
    for (entry, info) in entries.iter_mut().zip(infos) {
        entry.words = without_values(&entry.words, info.items().first().unwrap_or(&Reply::Nil));
    }
    Ok(entries)
}

/// Replaces each run of words that may be values with `…`. `command` is its entry of COMMAND INFO; without one, only the
/// name is kept.
fn without_values(words: &[String], command: &Reply) -> Vec<String> {
    const FIRST_KEY: usize = 3;
    const SUBCOMMANDS: usize = 9;
    let name = words.get(..2).unwrap_or_default().join("|");
    let is_named = |entry: &&Reply| entry.items().first().is_some_and(|own| own.text().eq_ignore_ascii_case(&name));
    let subcommand = command.items().get(SUBCOMMANDS).and_then(|all| all.items().iter().find(is_named));
    let key_at = subcommand.unwrap_or(command).items().get(FIRST_KEY).and_then(Reply::count);
    // A script's keys follow their number. Its text may have values, unlike its digest or the name of a function.
    let own_name = command.items().first().map(Reply::text).unwrap_or_default();
    let is_script = own_name.starts_with("eval") || own_name.starts_with("fcall");
    let key_at = if is_script { words.get(2).filter(|count| *count != "0").map(|_| 3) } else { key_at };
    let keeps_second = subcommand.is_some() || own_name.starts_with("evalsha") || own_name.starts_with("fcall");
    let is_kept = |at: u64| at == 0 || at == 1 && keeps_second || Some(at) == key_at;
    let shown = (0..).zip(words).filter(|(at, _)| is_kept(*at) || is_kept(at - 1));
    shown.map(|(at, word)| if is_kept(at) { word.clone() } else { "…".to_owned() }).collect()
}

/// Returns the clients. The node's work for this grows with their number.
///
/// # Errors
/// The node does not answer, or refuses.
pub fn clients(client: &mut Client) -> Result<Clients, Trouble> {
    let entry = |line: &[u8]| {
        let value = |name: &str| {
            let mut pairs = line.split(|byte| *byte == b' ');
            pairs.find_map(|pair| pair.strip_prefix(name.as_bytes())?.strip_prefix(b"=")).map(printable)
        };
        let number = |name| value(name).and_then(|digits| digits.parse().ok());
        Some(ClientEntry {
            id: number("id")?,
            address: value("addr")?,
            name: value("name").unwrap_or_default(),
            user: value("user").unwrap_or_default(),
            last_command: value("cmd").unwrap_or_default(),
            age_s: number("age").unwrap_or(0),
            idle_s: number("idle").unwrap_or(0),
            memory_bytes: number("tot-mem").unwrap_or(0),
        })
    };
    let reply = client.ask(&["CLIENT", "LIST"])?;
    let mut largest: Vec<ClientEntry> = reply.bytes().split(|byte| *byte == b'\n').filter_map(entry).collect();
    let count = largest.len();
    largest.compact_sort_by_key(|entry| (Reverse(entry.memory_bytes), entry.id));
    largest.truncate(CLIENTS_MAX);
    Ok(Clients { count, largest })
}
