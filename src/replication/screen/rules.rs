//! The table of the writes that Redis 7.0 lacks, with the replicas that know them.

use super::command::Command;
use crate::base::number::parse_i64;
use crate::keyspace::modules::ModuleKind;
use ReplicaKind::{Redis7, Redis8, Redis74, Valkey9};

/// What a replica can apply, as far as its REPLCONF shows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReplicaKind {
    /// Redis 7, Valkey before 9, and any other that shows no sign of more.
    #[default]
    Redis7,
    /// One of these while `rdb-dialect` is `redis`.
    Redis74,
    Valkey9,
    Redis8,
    /// slotcore, and tools that only read the stream.
    Complete,
}

impl ReplicaKind {
    /// Whether the log may have commands that this kind lacks. `is_relayed` is true if the replica is about to read what
    /// a present or former primary of this node has written.
    pub fn needs_screening(self, is_relayed: bool) -> bool {
        self != ReplicaKind::Complete && (self != Redis8 || is_relayed)
    }

    /// Whether this kind can have several databases in cluster mode.
    pub fn has_cluster_databases(self) -> bool {
        matches!(self, Valkey9 | ReplicaKind::Complete)
    }
}

/// What is done for a replica that lacks a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Remedy {
    /// The command changes only state that the replica's snapshot would lack too.
    LeaveOut,
    Snapshot,
}

struct Rule {
    names: &'static [&'static str],
    /// Whether the arguments make the command one that some replicas lack.
    applies: fn(&Command<'_>) -> bool,
    known_by: &'static [ReplicaKind],
    remedy: Remedy,
}

const fn commands(names: &'static [&'static str], known_by: &'static [ReplicaKind]) -> Rule {
    options(names, known_by, |_| true)
}

const fn options(
    names: &'static [&'static str],
    known_by: &'static [ReplicaKind],
    applies: fn(&Command<'_>) -> bool,
) -> Rule {
    Rule { names, applies, known_by, remedy: Remedy::Snapshot }
}

const RESTORE: &[&str] = &["RESTORE", "RESTORE-ASKING"];

const RULES: &[Rule] = &[
    // This node records these itself.
    Rule { remedy: Remedy::LeaveOut, ..commands(&["XNACK", "XCFGSET", "XIDMPRECORD"], &[Redis8]) },
    commands(&["HPEXPIREAT", "HPERSIST"], &[Redis74, Valkey9, Redis8]),
    commands(&["HSETEX"], &[Valkey9, Redis8]),
    options(RESTORE, &[Redis74, Valkey9, Redis8], |command| command.payload_version(3) == 11),
    // These come only from a primary of Redis 8 or Valkey 9.
    options(RESTORE, &[Redis74, Redis8], |command| command.payload_version(3) == 12),
    options(RESTORE, &[Redis8], |command| (13..80).contains(&command.payload_version(3))),
    options(RESTORE, &[Valkey9], |command| command.payload_version(3) >= 80),
    commands(&["HEXPIRE", "HPEXPIRE", "HEXPIREAT"], &[Redis74, Valkey9, Redis8]),
    commands(&["HGETEX", "HGETDEL", "MSETEX"], &[Valkey9, Redis8]),
    commands(&["DELEX", "INCREX", "XDELEX", "XACKDEL", "TRIMSLOTS"], &[Redis8]),
    commands(&["DELIFEQ"], &[Valkey9]),
    options(&["SET"], &[Valkey9, Redis8], |command| has_option(command, 3, &["IFEQ"])),
    options(&["SET"], &[Redis8], |command| has_option(command, 3, &["IFNE", "IFDEQ", "IFDNE"])),
    options(&["HSETEX"], &[Valkey9], has_condition_on_key),
    options(&["BITOP"], &[Redis8], |command| command.word(1).is_one_of(&["DIFF", "DIFF1", "ANDOR", "ONE"])),
    options(&["XADD", "XTRIM"], &[Redis8], has_stream_option),
    options(&["ZUNIONSTORE", "ZINTERSTORE"], &[Redis8], aggregates_by_count),
    options(&["GEOSEARCHSTORE"], &[Valkey9], |command| has_option(command, 3, &["BYPOLYGON"])),
    options(&["CLUSTER"], &[Valkey9], |command| command.word(1).is_one_of(&["FLUSHSLOT"])),
    // Valkey's JSON module lacks these.
    commands(&["JSON.MERGE", "JSON.NUMPOWBY"], &[Redis7, Redis74, Redis8]),
];

/// For a replica that has only database 0. After a SELECT that has failed, it would apply the next writes there.
const DATABASE_RULES: &[Rule] = &[
    options(&["SELECT"], &[], |command| !command.word(1).is_one_of(&["0"])),
    commands(&["MOVE"], &[]),
    options(&["COPY"], &[], names_other_database),
];

/// Returns the name of the command and the remedy, if a replica of this kind lacks it.
pub fn find(kind: ReplicaKind, lacks_databases: bool, command: &Command<'_>) -> Option<(&'static str, Remedy)> {
    let of_databases = || lacks_databases.then(|| find_in(DATABASE_RULES, kind, command))?;
    find_in(RULES, kind, command).or_else(of_databases)
}

/// The module type that a replica needs for a command.
pub fn needed_module(command: &Command<'_>) -> Option<ModuleKind> {
    let name = command.word(0);
    if name.is_one_of(RESTORE) { command.payload_module(3) } else { ModuleKind::of_command(name.bytes()) }
}

#[inline]
fn find_in(rules: &[Rule], kind: ReplicaKind, command: &Command<'_>) -> Option<(&'static str, Remedy)> {
    let name = command.word(0);
    rules.iter().find_map(|rule| {
        let name = rule.names.iter().find(|known| known.as_bytes() == name.bytes())?;
        let is_known = kind == ReplicaKind::Complete || rule.known_by.contains(&kind);
        (!is_known && (rule.applies)(command)).then_some((*name, rule.remedy))
    })
}

fn has_option(command: &Command<'_>, first: usize, options: &[&str]) -> bool {
    command.words_from(first).any(|word| word.is_one_of(options))
}

/// COPY with a database other than 0.
fn names_other_database(command: &Command<'_>) -> bool {
    let mut pairs = command.words_from(3).zip(command.words_from(4));
    pairs.any(|(option, value)| option.is_one_of(&["DB"]) && !value.is_one_of(&["0"]))
}

/// HSETEX with NX or XX.
fn has_condition_on_key(command: &Command<'_>) -> bool {
    command.words_from(2).take_while(|word| !word.is_one_of(&["FIELDS"])).any(|word| word.is_one_of(&["NX", "XX"]))
}

/// XADD or XTRIM with an option of Redis 8. The options end at the id of the entry.
fn has_stream_option(command: &Command<'_>) -> bool {
    let mut at = 2;
    loop {
        at += match command.word(at).bytes() {
            b"KEEPREF" | b"DELREF" | b"ACKED" | b"IDMP" | b"IDMPAUTO" => return true,
            b"NOMKSTREAM" => 1,
            b"MAXLEN" | b"MINID" if command.word(at + 1).is_one_of(&["=", "~"]) => 3,
            b"MAXLEN" | b"MINID" | b"LIMIT" => 2,
            _ => return false,
        };
    }
}

/// ZUNIONSTORE or ZINTERSTORE with AGGREGATE COUNT.
fn aggregates_by_count(command: &Command<'_>) -> bool {
    let keys_count = parse_i64(command.word(2).bytes()).and_then(|count| usize::try_from(count).ok());
    keys_count.is_some_and(|count| has_option(command, count.saturating_add(3), &["COUNT"]))
}
