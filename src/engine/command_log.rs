//! The logs of COMMANDLOG: slow calls (which SLOWLOG shows, too), large requests, large replies and stalls, newest first.
//!
//! An entry lies on the core that holds its client, since only that core knows the client's address and name; the
//! core that ran the call sends it there.

use std::cmp::Reverse;
use std::collections::VecDeque;

use super::redact::{self, redacted};
use super::spec::{CommandSpec, Flags};
use super::stall_watch::{Cause, Stall};
use super::view::NodeView;
use crate::base::clock::Clock;
use crate::base::core_id::CoreId;
use crate::base::sorting::CompactSort;
use crate::config::Config;
use crate::resp::Args;

/// The log of stalls is never longer, because a full one is sorted for each new entry.
const STALLS_MAX: usize = 128;

/// Which of the logs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogKind {
    Slow,
    LargeRequest,
    LargeReply,
    Stall,
}

impl LogKind {
    const ALL: [LogKind; 4] = [LogKind::Slow, LogKind::LargeRequest, LogKind::LargeReply, LogKind::Stall];

    /// The log that COMMANDLOG calls by this name, in any letter case.
    pub fn parse(name: &[u8]) -> Option<LogKind> {
        let mut named = LogKind::ALL.into_iter().zip(["slow", "large-request", "large-reply", "stall"]);
        named.find(|(_, known)| name.eq_ignore_ascii_case(known.as_bytes())).map(|(kind, _)| kind)
    }

    /// How many entries the log shows. Each core may keep that many.
    pub fn length_max(self, config: &Config) -> usize {
        let length = match self {
            LogKind::Slow => config.slowlog_max_len,
            LogKind::LargeRequest => config.commandlog_large_request_max_len,
            LogKind::LargeReply => config.commandlog_large_reply_max_len,
            LogKind::Stall => return LogKind::Slow.length_max(config).min(STALLS_MAX),
        };
        usize::try_from(length).unwrap_or(usize::MAX)
    }

    /// Cuts a log, which has its newest entry first, to its length. Of stalls, the newest keep one half of the room and the longest
    /// the other. So many short stalls do not erase an incident.
    pub fn trim(self, entries: &mut VecDeque<LogEntry>, config: &Config) {
        let length_max = self.length_max(config);
        if self != LogKind::Stall || entries.len() <= length_max {
            return entries.truncate(length_max);
        }
        let mut older = Vec::from(entries.split_off(length_max.div_ceil(2)));
        older.compact_sort_by_key(|entry| Reverse((entry.value.cast_signed(), entry.id)));
        older.truncate(length_max / 2);
        older.compact_sort_by_key(|entry| Reverse((entry.unix_us, entry.id)));
        entries.extend(older);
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
    /// Microseconds in the slow log and for stalls, and bytes in the others.
    pub value: u64,
    /// Without secrets, and shortened as `slowlog-entry-max-argc` and `slowlog-entry-max-string-len` say.
    pub arguments: Vec<Vec<u8>>,
    pub client_address: String,
    pub client_name: Vec<u8>,
}

impl LogEntry {
    /// An entry whose client is filled in by [`CommandLogs::add`]. `None` for a command that is never logged.
    pub fn new(
        config: &Config,
        clock: &Clock,
        kind: LogKind,
        value: u64,
        spec: &CommandSpec,
        args: &Args<'_>,
    ) -> Option<LogEntry> {
        if spec.flags.has(Flags::SKIP_SLOWLOG) {
            return None;
        }
        let arguments = match redacted(spec, args) {
            Some(shown) => shortened(config, &shown.as_args()),
            None => shortened(config, args),
        };
        let unix_us = clock.unix_us();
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

    /// The entry of a stall on `core`. Its arguments are the cause and the core, and then the name of a job or a guard, or a command
    /// and its first key.
    pub fn of_stall(stall: Stall, core: CoreId, clock: &Clock) -> LogEntry {
        let subject = match stall.cause {
            Cause::Background(job) => Some(job),
            Cause::Guard(guard) => Some(guard.row().name),
            _ => stall.call.as_ref().map(|call| call.command.spec().name),
        };
        let mut arguments = vec![stall.cause.name().into(), format!("core-{}", core.index()).into_bytes()];
        arguments.extend(subject.map(Vec::from).into_iter().chain(stall.call.and_then(|call| call.key)));
        LogEntry {
            kind: LogKind::Stall,
            id: 0,
            unix_us: clock.unix_us(),
            value: stall.duration_ns / 1000,
            arguments,
            client_address: String::new(),
            client_name: Vec::new(),
        }
    }
}

fn shortened(config: &Config, args: &Args<'_>) -> Vec<Vec<u8>> {
    let kept_count = redact::shown_count(config, args);
    let mut kept: Vec<Vec<u8>> =
        args.iter().take(kept_count).map(|argument| redact::shortened(config, argument)).collect();
    if args.len() > kept_count {
        kept.push(format!("... ({} more arguments)", args.len() - kept_count).into_bytes());
    }
    kept
}

/// The logged calls of one core's clients.
#[derive(Default)]
pub struct CommandLogs {
    /// By [`LogKind`], newest first.
    entries: [VecDeque<LogEntry>; LogKind::ALL.len()],
    added_counts: [u64; LogKind::ALL.len()],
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

    /// Drops entries of logs that are longer than the settings allow.
    pub fn trim(&mut self, config: &Config) {
        LogKind::ALL.into_iter().for_each(|kind| kind.trim(&mut self.entries[kind as usize], config));
    }

    /// Gives an entry its id, and adds it.
    pub(super) fn add(&mut self, mut entry: LogEntry, view: &NodeView) {
        let kind = entry.kind as usize;
        entry.id = self.added_counts[kind] * view.facts.cores_count as u64 + view.id.index() as u64;
        self.added_counts[kind] += 1;
        self.entries[kind].push_front(entry);
        self.trim(&view.config);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resp::ArgsBuf;

    #[test]
    fn short_stalls_do_not_erase_a_long_one() {
        let (config, mut log) = (Config { slowlog_max_len: 4, ..Config::default() }, VecDeque::new());
        for (time_us, duration_us) in (0..).zip([11, 900, 12, 500, 13, 14, 15, 16]) {
            let stall = Stall { cause: Cause::NoCpu, duration_ns: duration_us * 1000, client: None, call: None };
            log.push_front(LogEntry::of_stall(stall, CoreId::FIRST, &Clock::at(time_us, 0)));
            LogKind::Stall.trim(&mut log, &config);
        }
        assert_eq!(Vec::from_iter(log.iter().map(|entry| entry.value)), [16, 15, 500, 900]);
    }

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
