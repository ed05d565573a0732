//! ACL LOG: the latest refusals of the whole node. Core 0 keeps it.

use std::collections::VecDeque;

use crate::base::clock::UnixMillis;

/// Equal refusals are one entry if they follow each other within this time.
const GROUP_WITHIN_MS: i64 = 60_000;
/// How many of the latest entries are searched for an equal one.
const GROUP_AMONG: usize = 10;

/// What was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    Password,
    Command,
    Key,
    Channel,
    Database,
    /// A client's certificate names no user that is on.
    Certificate,
}

impl Reason {
    pub const COUNT: usize = Reason::Certificate as usize + 1;

    /// The word in ACL LOG.
    pub fn name(self) -> &'static str {
        match self {
            Reason::Password => "auth",
            Reason::Command => "command",
            Reason::Key => "key",
            Reason::Channel => "channel",
            Reason::Database => "database",
            Reason::Certificate => "tls-cert",
        }
    }
}

/// Where the request stood.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RefusalContext {
    Alone,
    Transaction,
    Script,
}

impl RefusalContext {
    /// The word in ACL LOG.
    pub fn name(self) -> &'static str {
        match self {
            RefusalContext::Alone => "toplevel",
            RefusalContext::Transaction => "multi",
            RefusalContext::Script => "lua",
        }
    }
}

/// One refused request or login.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    pub reason: Reason,
    pub place: RefusalContext,
    /// The command, key, channel or database.
    pub object: Vec<u8>,
    pub username: Vec<u8>,
}

/// Equal refusals.
pub struct Entry {
    /// Counted from 0 since the start of the node.
    pub id: u64,
    pub refusal: Refusal,
    pub count: u64,
    pub created: UnixMillis,
    pub updated: UnixMillis,
    /// The line of CLIENT LIST for the latest client. Empty if it had gone.
    pub client: Vec<u8>,
}

/// The entries, the latest first.
#[derive(Default)]
pub struct RefusalLog {
    pub entries: VecDeque<Entry>,
    next_id: u64,
}

impl RefusalLog {
    /// Adds a refusal, and keeps `length_max` entries at most.
    pub fn add(&mut self, refusal: Refusal, client: Vec<u8>, now: UnixMillis, length_max: usize) {
        let is_equal = |entry: &Entry| entry.refusal == refusal && now.since(entry.updated).abs() <= GROUP_WITHIN_MS;
        let equal = self.entries.iter().take(GROUP_AMONG).position(is_equal);
        let entry = match equal.and_then(|at| self.entries.remove(at)) {
            Some(entry) => Entry { count: entry.count + 1, updated: now, client, ..entry },
            None => {
                self.next_id += 1;
                Entry { id: self.next_id - 1, refusal, count: 1, created: now, updated: now, client }
            }
        };
        self.entries.push_front(entry);
        self.entries.truncate(length_max);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_refusals_within_a_minute_are_one_entry() {
        let mut log = RefusalLog::default();
        for (key, now_ms) in [("a", 0), ("b", 1), ("a", 60_000), ("b", 60_002), ("c", 60_003)] {
            let refusal =
                Refusal { reason: Reason::Key, place: RefusalContext::Alone, object: key.into(), username: Vec::new() };
            log.add(refusal, Vec::new(), UnixMillis(now_ms), 3);
        }
        let entries: Vec<_> = log.entries.iter().map(|entry| (entry.id, entry.count, entry.created.0)).collect();
        assert_eq!(entries, [(3, 1, 60_003), (2, 1, 60_002), (0, 2, 0)]);
    }
}
