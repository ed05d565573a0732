//! `engine`, `runtime` and the console know no command by name. What they must know of one, its row says.

use std::path::Path;

use slotcore::commands::ROWS;

use crate::source::sources;

/// Where the rule holds.
const PLACES: [&str; 4] = ["engine/", "runtime/", "admin/dashboard/data/console.rs", "admin/dashboard/data/limits.rs"];

/// The strings that spell the name of a command and are compared with no row: the file, the words, and what they are.
const OTHER_USES: &[(&str, &str, &str)] = &[
    (
        "admin/dashboard/data/console.rs",
        "DBSIZE COMMAND INFO AUTH CLIENT script|kill function|kill migrate command type",
        "requests that it sends, words of replies, and commands that it must know before it may ask the node",
    ),
    (
        "admin/dashboard/data/limits.rs",
        "readonly pubsub ft.aggregate ft.profile geosearch georadius",
        "flags, and queries whose options it reads",
    ),
    ("engine/group_users.rs", "set", "a word of the log"),
    ("engine/accounts/log.rs", "auth command multi", "words of ACL LOG"),
    ("engine/attention.rs", "del HDEL", "an event, and a record that it writes"),
    ("engine/compression/setting.rs", "REPLCONF", "a record that it writes"),
    ("engine/execute.rs", "command", "an event of the latency monitor"),
    ("engine/flush.rs", "FLUSHALL", "a record that it writes"),
    ("engine/rules.rs", "set get", "requests that it makes up, to ask whether the node reads and writes"),
    ("engine/write_log/journal/lent_files.rs", "SELECT", "the framing of records"),
    ("engine/write_log/journal/mod.rs", "DEL UNLINK SELECT", "records that it writes"),
    ("engine/write_log/journal/stream.rs", "SELECT", "the framing of records"),
    ("engine/key_moves/confirmation.rs", "DISCARD CLUSTER", "requests that it sends"),
    ("engine/key_moves/dialogue.rs", "AUTH SELECT", "requests that it sends"),
    ("engine/key_moves/dump.rs", "RESTORE RESTORE-ASKING", "requests that it sends"),
    ("engine/key_moves/job.rs", "del DEL", "an event, and a record that it writes"),
    ("engine/keys.rs", "eval", "a guess for the prefetch, before the row is known"),
    ("engine/migration/bundle.rs", "CLUSTER", "a request that it sends"),
    ("engine/primary_stream.rs", "MULTI EXEC REPLCONF SELECT", "the framing of records"),
    ("engine/pubsub.rs", "sunsubscribe", "a push that it writes"),
    ("engine/redact.rs", "auth keys", "options"),
    ("engine/scripting/call.rs", "CLUSTER", "a section of INFO"),
    ("engine/scripts/reach/flow.rs", "type KEYS", "names in Lua"),
    ("engine/scripts/reach/parser.rs", "function", "a word of Lua"),
    ("engine/search.rs", "del UNLINK PING", "an event, and records that it writes"),
    ("engine/spec.rs", "set readonly module pubsub asking cluster", "flags and groups"),
    ("engine/table.rs", "PING ft._define", "how a definition of indexes is recorded"),
    ("engine/stall_watch.rs", "command", "a cause of stalls"),
    (
        "engine/transactions.rs",
        "exec command",
        "what it shows to monitors and counts, and an event of the latency monitor",
    ),
    ("runtime/features/aof/check_aof.rs", "incr", "a kind of file"),
    ("runtime/features/aof/folder.rs", "sync", "a part of a file's name"),
    ("engine/accounts/replication.rs", "psync", "a request that it makes up, to ask for a user's rights"),
    ("runtime/features/group/facts.rs", "failover", "a request that it makes up, to ask for a user's rights"),
    ("runtime/features/loading/commands.rs", "select", "the framing of records"),
    ("runtime/features/loading/reader.rs", "incr", "a kind of file"),
    ("runtime/features/migration/export.rs", "CLUSTER", "a request that it sends"),
    ("runtime/features/migration/import.rs", "CLUSTER", "a request that it sends"),
    ("runtime/features/migration/libraries.rs", "FUNCTION", "a request that it sends"),
    ("runtime/features/migration/mod.rs", "CLUSTER DISCARD", "a request that it sends, and a word of SYNCSLOTS"),
    ("runtime/features/migration/ownership.rs", "CLUSTER", "a request that it sends"),
    ("runtime/features/migration/request.rs", "CLUSTER", "a request that it sends"),
    ("runtime/features/replication/cluster.rs", "REPLCONF", "a record that it writes"),
    ("runtime/features/replication/indexing.rs", "MULTI EXEC", "the framing of records"),
    ("runtime/features/replication/link/mod.rs", "sync memory", "a file in memory, and a word of the log"),
    ("runtime/features/replication/stream/dealing.rs", "select", "a request that it shows to monitors"),
    ("runtime/features/shutdown/handover.rs", "CLUSTER FAILOVER", "a request that it sends"),
    ("runtime/mod.rs", "cluster", "a mode, in the log"),
    ("runtime/net/dial.rs", "AUTH", "a request that it sends"),
    ("runtime/net/listen.rs", "cluster", "a port, in the log"),
    ("runtime/process/log/line.rs", "debug info role", "levels and a field of the log"),
];

/// The files that may compare the name of a command, and why no row can replace that.
const COMPARISONS: &[(&str, &str)] = &[
    ("admin/dashboard/data/console.rs", "it finds the reply to COMMAND INFO by name, and asks nothing during a script"),
    ("admin/dashboard/data/limits.rs", "it judges the commands of Redis and Valkey too, which have no rows"),
];

/// Ways to match a name, or a part of one.
const MATCHES: [&str; 8] = [
    ".name ==",
    ".name !=",
    ".name {",
    ".name, \"",
    ".name.starts_with",
    ".name.ends_with",
    ".name.contains",
    ".name.eq",
];

fn compares_name(line: &str) -> bool {
    MATCHES.iter().any(|end| ["spec", "spec()", "row"].iter().any(|row| line.contains(&format!("{row}{end}"))))
}

#[test]
fn no_command_is_matched_by_name() {
    let names = Vec::from_iter(ROWS.specs().map(|spec| spec.name));
    let is_name = |word: &str| names.iter().any(|name| name.eq_ignore_ascii_case(word));
    let mut found = Vec::new();
    for source in sources().iter().filter(|source| PLACES.iter().any(|place| source.path.starts_with(place))) {
        let text =
            std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("src").join(&source.path)).unwrap();
        let allowed = OTHER_USES.iter().find(|(path, ..)| *path == source.path).map_or("", |(_, words, _)| words);
        let may_compare = COMPARISONS.iter().any(|(path, _)| *path == source.path);
        // The lines of tests are empty in `code`.
        let lines = text.lines().zip(source.code.lines()).filter(|(_, code)| !code.is_empty());
        for (line, _) in lines.filter(|(line, _)| !line.trim_start().starts_with("//")) {
            let reads_name = line.split(".name").skip(1).any(|rest| !rest.starts_with(char::is_alphabetic));
            let is_allowed = |word: &str| allowed.split(' ').any(|own| own == word) && (may_compare || !reads_name);
            if line.split('"').any(|word| is_name(word) && !is_allowed(word)) || compares_name(line) && !may_compare {
                found.push(format!("{}: {}", source.path, line.trim()));
            }
        }
    }
    assert!(found.is_empty(), "{}", found.join("\n"));
}
