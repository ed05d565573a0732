//! The logs of COMMANDLOG: slow calls (which SLOWLOG shows, too), large requests and large replies, newest first.
//!
//! An entry lies on the core that holds its client, since only that core knows the client's address and name; the
//! core that ran the call sends it there.

use std::collections::VecDeque;

use super::core::Core;
use super::gate;
use super::redact::redacted;
use super::spec::{CommandSpec, Flags};
use crate::base::client_ref::ClientRef;
use crate::config::Config;
use crate::resp::Args;

/// Which of the three logs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogKind {
    Slow,
    LargeRequest,
    LargeReply,
}

impl LogKind {
    const ALL: [LogKind; 3] = [LogKind::Slow, LogKind::LargeRequest, LogKind::LargeReply];

    /// The log that COMMANDLOG calls by this name, in any letter case.
    pub fn parse(name: &[u8]) -> Option<LogKind> {
        let mut named = LogKind::ALL.into_iter().zip(["slow", "large-request", "large-reply"]);
        named.find(|(_, known)| name.eq_ignore_ascii_case(known.as_bytes())).map(|(kind, _)| kind)
    }

    /// How many entries the log shows. Each core may keep that many.
    pub fn length_max(self, config: &Config) -> usize {
        let length = match self {
            LogKind::Slow => config.slowlog_max_len,
            LogKind::LargeRequest => config.commandlog_large_request_max_len,
            LogKind::LargeReply => config.commandlog_large_reply_max_len,
        };
        usize::try_from(length).unwrap_or(usize::MAX)
    }
}

/// One logged call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogEntry {
    pub kind: LogKind,
    /// Grows with each entry of a core; cores interleave.
    pub id: u64,
    /// When the turn began in which the call ran.
    pub unix_us: i64,
    /// Microseconds in the slow log, and bytes in the others.
    pub value: u64,
    /// Without secrets, and shortened as `slowlog-entry-max-argc` and `slowlog-entry-max-string-len` say.
    pub arguments: Vec<Vec<u8>>,
    pub client_address: String,
    pub client_name: Vec<u8>,
}

impl LogEntry {
    /// An entry whose client is filled in by [`add`]. `None` for a command that is never logged.
    pub fn new(core: &Core, kind: LogKind, value: u64, spec: &CommandSpec, args: &Args<'_>) -> Option<LogEntry> {
        if spec.flags.has(Flags::SKIP_SLOWLOG) {
            return None;
        }
        let arguments = match redacted(spec, args) {
            Some(shown) => shortened(&core.view.config, &shown.as_args()),
            None => shortened(&core.view.config, args),
        };
        let unix_us = core.clock.unix_us();
        Some(LogEntry {
            kind,
            id: 0,
            unix_us,
            value,
            arguments,
            client_address: String::new(),
            client_name: Vec::new(),
        })
    }
}

fn shortened(config: &Config, args: &Args<'_>) -> Vec<Vec<u8>> {
    let count_max = config.slowlog_entry_max_argc as usize;
    let bytes_max = usize::try_from(config.slowlog_entry_max_string_len).unwrap_or(usize::MAX);
    let shorten = |argument: &[u8]| match argument.split_at_checked(bytes_max) {
        Some((kept, rest @ [_, ..])) => [kept, format!("... ({} more bytes)", rest.len()).as_bytes()].concat(),
        _ => argument.to_vec(),
    };
    let kept_count = if args.len() > count_max { count_max - 1 } else { args.len() };
    let mut kept: Vec<Vec<u8>> = args.iter().take(kept_count).map(shorten).collect();
    if args.len() > kept_count {
        kept.push(format!("... ({} more arguments)", args.len() - kept_count).into_bytes());
    }
    kept
}

/// The logged calls of one core's clients.
#[derive(Default)]
pub struct CommandLogs {
    /// By [`LogKind`], newest first.
    entries: [VecDeque<LogEntry>; 3],
    added_counts: [u64; 3],
}

impl CommandLogs {
    /// Newest first.
    pub fn entries(&self, kind: LogKind) -> &VecDeque<LogEntry> {
        &self.entries[kind as usize]
    }

    pub fn clear(&mut self, kind: LogKind) {
        self.entries[kind as usize].clear();
    }

    /// Empties all logs. Returns their entries, the oldest of each first.
    pub fn take_all(&mut self) -> Vec<LogEntry> {
        std::mem::take(&mut self.entries).into_iter().flatten().rev().collect()
    }

    /// Adds what [`CommandLogs::take_all`] has returned on another core.
    pub fn merge(&mut self, entries: Vec<LogEntry>, config: &Config) {
        for entry in entries {
            let log = &mut self.entries[entry.kind as usize];
            log.insert(log.partition_point(|own| own.unix_us > entry.unix_us), entry);
        }
        self.trim(config);
    }

    /// Drops the oldest entries of logs that are longer than the settings allow.
    pub fn trim(&mut self, config: &Config) {
        LogKind::ALL.into_iter().for_each(|kind| self.entries[kind as usize].truncate(kind.length_max(config)));
    }
}

/// Adds an entry on the core of its client. Its id, `added * cores_count + core`, is unique in the node's log.
pub fn add(core: &mut Core, client: ClientRef, mut entry: LogEntry) {
    if let Some(client) = core.own_client(client) {
        entry.client_address = client.peer.to_string();
        entry.client_name.clone_from(&client.name);
    }
    let (logs, kind) = (&mut core.observed.command_logs, entry.kind as usize);
    entry.id = logs.added_counts[kind] * core.view.facts.cores_count as u64 + core.id.index() as u64;
    logs.added_counts[kind] += 1;
    logs.entries[kind].push_front(entry);
    logs.trim(&core.view.config);
}

/// Logs a request of a client of this core if it reaches `commandlog-request-larger-than`. The runtime calls this where
/// it parses, and only for input that is large enough, so that small requests need no check of their own.
#[cold]
pub fn note_request(core: &mut Core, client: ClientRef, args: &Args<'_>) {
    let bytes = args.wire_bytes();
    if bytes < core.observed.large_request_bytes {
        return;
    }
    let is_open = core.accounts.is_open();
    let is_user = core.own_client(client).is_some_and(|own| (own.authenticated || is_open) && !own.is_node());
    // The secrets in an unknown command could not be covered.
    if is_user
        && let Ok(command) = gate::find(args)
        && let Some(entry) = LogEntry::new(core, LogKind::LargeRequest, bytes as u64, command.spec(), args)
    {
        add(core, client, entry);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resp::ArgsBuf;

    #[test]
    fn arguments_are_shortened_as_the_settings_say() {
        let config = Config { slowlog_entry_max_argc: 3, slowlog_entry_max_string_len: 4, ..Config::default() };
        for (line, expected) in
            [("set four fiver", "set|four|five... (1 more bytes)"), ("del a b c", "del|a|... (2 more arguments)")]
        {
            let args = ArgsBuf::from_iter(line.split(' '));
            assert_eq!(shortened(&config, &args.as_args()).join(&b'|'), expected.as_bytes());
        }
    }
}
