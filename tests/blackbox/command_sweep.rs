//! Every row of the table of commands beside those of the peers: what COMMAND INFO says of commands and sub-commands.
//!
//! What differs on purpose stands in `command_exceptions.txt`, with its reason. The tests read that file when they run.
//! `SLOTCORE_WRITE_DOCS=1` makes them write docs/reference/commands.md instead of checking it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::time::Duration;

use crate::support::{Client, Kind, Server, Value, holds_within, number_from_env, on_both};

const EXCEPTIONS: &str = "tests/blackbox/command_exceptions.txt";
const REDIS_8_10: [&str; 5] = ["lmovem", "blmovem", "sunioncard", "sdiffcard", "himport"];
const PAGE: &str = "docs/reference/commands.md";
/// The last rows of the page. The peers run without modules, so they cannot be asked for these.
const MISSING_OF_MODULES: &str = "\
| Redis 8.8 with its modules | Those of search that are not listed above, such as \
    `FT.DROP` and `FT.GET` | [Search](../guides/search.md) lacks them |
";
const PAGE_HEAD: &str = "# Commands

All commands of slotcore by family, with the other servers that have them. `COMMAND DOCS name` shows the arguments of a
command. [Differences](differences.md#commands-of-redis-8-and-valkey-9) lists the newer options, and whose reply
slotcore gives where the two servers differ. A [test](../internals/testing.md#newer-peers) writes this page.
";

/// What COMMAND INFO says of one command, each fact as a text in which the order of sets does not show.
type Facts = BTreeMap<&'static str, String>;
/// Every command and sub-command of a server, by its full name in lower case.
type Table = BTreeMap<String, Facts>;

/// One command of one line of the file of exceptions.
struct Exception {
    peers: String,
    fact: String,
    command: String,
    reason: String,
    is_used: bool,
}

struct Exceptions(Vec<Exception>);

impl Exceptions {
    fn read() -> Exceptions {
        let text = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(EXCEPTIONS)).expect("the exceptions");
        let mut all = Vec::new();
        for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
            let parts: Vec<&str> = line.splitn(4, " ; ").collect();
            let [peers, fact, commands, reason] = parts[..] else { panic!("{EXCEPTIONS}: not four columns: {line}") };
            all.extend(commands.split(' ').map(|command| Exception {
                peers: peers.to_owned(),
                fact: fact.to_owned(),
                command: command.to_owned(),
                reason: reason.to_owned(),
                is_used: false,
            }));
        }
        Exceptions(all)
    }

    /// Why a fact of a command differs, if the file says so.
    fn reason(&mut self, peer: &str, fact: &str, name: &str) -> Option<String> {
        let found = self.0.iter_mut().find(|exception| {
            let Exception { command, .. } = &**exception;
            let is_named = command.strip_suffix('*').map_or(command == name, |prefix| name.starts_with(prefix));
            let is_for_peer =
                exception.peers.trim_end_matches('?') == peer || exception.peers == "newer" && peer != "7.0";
            is_named && exception.fact == fact && (is_for_peer || fact == "missing")
        })?;
        found.is_used = true;
        Some(found.reason.clone())
    }

    /// What differs from a peer's table and has no exception, each as the beginning of a line for the file.
    fn findings(&mut self, peer: &str, ours: &Table, theirs: &Table) -> Vec<String> {
        let mut findings = Vec::new();
        for (name, their_facts) in theirs {
            let Some(facts) = ours.get(name) else {
                if self.reason(peer, "missing", name).is_none() {
                    findings.push(format!("newer ; missing ; {name} ;"));
                }
                continue;
            };
            for (fact, our) in facts {
                let their = &their_facts[fact];
                for difference in differences(fact, our, their) {
                    if self.reason(peer, &difference, name).is_none() {
                        findings.push(format!("{peer} ; {difference} ; {name} ;\n  slotcore: {our}\n  peer: {their}"));
                    }
                }
            }
        }
        findings
    }

    fn unused(&self, peers: &str) -> impl Iterator<Item = String> {
        let unused = self.0.iter().filter(move |exception| exception.peers == peers && !exception.is_used);
        unused.map(|Exception { peers, fact, command, .. }| format!("no longer needed: {peers} ; {fact} ; {command}"))
    }
}

/// The names of the differences in one fact. Each flag is one, so that an exception for it hides no other.
fn differences(fact: &str, our: &str, their: &str) -> Vec<String> {
    if fact != "flags" {
        return (our != their).then(|| fact.to_owned()).into_iter().collect();
    }
    let [our, their] = [our, their].map(|flags| flags.split_whitespace().collect::<BTreeSet<_>>());
    our.symmetric_difference(&their).map(|flag| format!("flag {flag}")).collect()
}

fn assert_none(findings: &[String]) {
    assert!(findings.is_empty(), "{} findings for {EXCEPTIONS}\n{}", findings.len(), findings.join("\n"));
}

/// Commands that this redis-server lacks are left to the test beside the newer peers.
#[test]
fn command_table_is_that_of_redis() {
    let (ours, theirs) = (Server::slotcore(&[]), Server::redis(&[]));
    let (mut ours, mut theirs) = (ours.connect(), theirs.connect());
    let mut exceptions = Exceptions::read();
    // Many tips are newer than this server.
    let mut our_facts = all_facts(&mut ours);
    our_facts.values_mut().for_each(|facts| facts.retain(|fact, _| *fact != "tips"));
    let mut findings = exceptions.findings("7.0", &our_facts, &all_facts(&mut theirs));
    if theirs.info("redis_version").expect("a version").starts_with("7.0.") {
        findings.extend(exceptions.unused("7.0"));
    }
    assert_none(&findings);
}

/// The tables of slotcore, Redis 8 and Valkey, if this machine has both peers.
fn newer_tables(test: &str) -> Option<[Table; 3]> {
    let table = |kind| {
        let server = Server::start(kind, &[]);
        all_facts(&mut server.connect())
    };
    (Kind::newer_peers(test).len() == 2).then(|| [Kind::Slotcore, Kind::Redis8, Kind::Valkey].map(table))
}

#[test]
fn command_table_is_that_of_the_newer_peers() {
    let Some([ours, redis, valkey]) = newer_tables("command_table_is_that_of_the_newer_peers") else { return };
    let mut exceptions = Exceptions::read();
    let mut findings = exceptions.findings("redis", &ours, &redis);
    findings.extend(exceptions.findings("valkey", &ours, &valkey));
    for name in ours.keys().filter(|name| !redis.contains_key(*name) && !valkey.contains_key(*name)) {
        if exceptions.reason("newer", "only here", name).is_none() {
            findings.push(format!("newer ; only here ; {name} ;"));
        }
    }
    findings.extend(["newer", "redis", "valkey"].into_iter().flat_map(|peers| exceptions.unused(peers)));
    assert_none(&findings);
}

#[test]
fn the_manual_lists_all_commands() {
    let Some([ours, redis, valkey]) = newer_tables("the_manual_lists_all_commands") else { return };
    let peers_of = |name: &String| match (redis.contains_key(name), valkey.contains_key(name)) {
        (true, true) => (0, "Both"),
        (true, false) => (1, "Redis 8.8"),
        (false, true) => (2, "Valkey 9.1"),
        (false, false) if matches!(&name[..], "ft._define" | "ft._shard") => (5, "Neither: for slotcore's nodes"),
        (false, false) if name.contains('.') => (3, "Redis 8.8 with its modules"),
        (false, false) if REDIS_8_10.iter().any(|newer| name.split('|').next() == Some(newer)) => {
            (4, "Neither: Redis 8.10")
        }
        (false, false) => (4, "Neither"),
    };
    // A container is shown by its sub-commands.
    let is_shown = |name: &&String| {
        let subcommand = format!("{name}|");
        let mut all = [&ours, &redis, &valkey].into_iter().flat_map(|table| table.keys());
        *name == "command" || !all.any(|other| other.starts_with(&subcommand))
    };
    let shown = |name: &String| format!("`{}`", name.replace('|', " ").to_uppercase());
    let server = Server::slotcore(&[]);
    let docs = server.connect().must("COMMAND DOCS");
    let mut families: BTreeMap<String, BTreeMap<_, Vec<String>>> = BTreeMap::new();
    for name in ours.keys().filter(is_shown) {
        let container = name.split('|').next().and_then(|container| docs.field(container));
        let family = container.and_then(|docs| docs.field("group")).expect("a group").text();
        families.entry(family).or_default().entry(peers_of(name)).or_default().push(shown(name));
    }
    let mut page = PAGE_HEAD.to_owned();
    for (family, rows) in families {
        let title = family[..1].to_uppercase() + &family[1..].replace('-', " ");
        page += &format!("\n## {title}\n\n| Redis 8.8 or Valkey 9.1 | Commands |\n|---|---|\n");
        page.extend(rows.iter().map(|((_, peers), names)| format!("| {peers} | {} |\n", names.join(", "))));
    }
    let (mut exceptions, mut missing) = (Exceptions::read(), BTreeMap::<_, Vec<String>>::new());
    let theirs: BTreeSet<&String> = redis.keys().chain(valkey.keys()).collect();
    for name in theirs.into_iter().filter(|name| !ours.contains_key(*name)).filter(is_shown) {
        let reason = exceptions.reason("newer", "missing", name).unwrap_or_default();
        missing.entry((peers_of(name), reason)).or_default().push(shown(name));
    }
    page += "\n## Not in slotcore\n\n| Redis 8.8 or Valkey 9.1 | Commands | Why |\n|---|---|---|\n";
    page.extend(
        missing.iter().map(|(((_, peers), why), names)| format!("| {peers} | {} | {why} |\n", names.join(", "))),
    );
    page += MISSING_OF_MODULES;

    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(PAGE);
    if number_from_env("SLOTCORE_WRITE_DOCS", 0) > 0 {
        fs::write(&path, &page).expect("the page can be written");
    }
    let is_current = fs::read_to_string(&path).is_ok_and(|written| written == page);
    assert!(is_current, "{PAGE} is out of date: run this test with SLOTCORE_WRITE_DOCS=1");
}

#[test]
fn list_and_count_agree_with_the_table() {
    on_both(|server| {
        let client = &mut server.connect();
        let facts = all_facts(client);
        let listed: BTreeSet<String> = client.must("COMMAND LIST").items().iter().map(Value::text).collect();
        assert_eq!(listed, facts.keys().cloned().collect());
        let top_level = facts.keys().filter(|name| !name.contains('|')).count();
        assert_eq!(client.must("COMMAND COUNT").integer(), i64::try_from(top_level).expect("a count"));
    });
}

/// Asserts that the node refuses with `code` exactly those commands that lack `flag`. A transaction only queues the others.
fn assert_refusals_follow(flag: &str, code: &str, client: &mut Client, table: &Table) {
    let runs_at_once = ["multi", "exec", "discard", "watch", "quit", "reset"];
    let commands: Vec<_> = table.iter().filter(|(name, _)| !runs_at_once.contains(&name.as_str())).collect();
    let mut lines = vec!["MULTI".to_owned()];
    for (name, facts) in &commands {
        let mut request: Vec<&str> = name.split('|').collect();
        request.resize(facts["arity"].trim_start_matches([':', '-']).parse().expect("an arity"), "1");
        lines.push(request.join(" "));
    }
    lines.push("DISCARD".to_owned());
    let mut queued_count = 0;
    for ((name, facts), reply) in commands.iter().zip(&client.pipeline(&lines)[1..]) {
        let reply = reply.to_string();
        // Containers, and commands that no transaction may have, are refused earlier.
        if !reply.starts_with("-ERR") {
            let expected = if facts["flags"].split(' ').any(|own| own == flag) { "+QUEUED" } else { code };
            assert!(reply.starts_with(expected), "{name}: {reply}");
            queued_count += usize::from(reply == "+QUEUED");
        }
    }
    assert!(queued_count >= 10, "only {queued_count} commands have the flag {flag}");
}

#[test]
fn the_flags_say_which_commands_a_loading_stale_or_busy_node_refuses() {
    // With one core, the state of the node is that of the client's core.
    let server = Server::slotcore(&["--cores", "1", "--enable-debug-command", "yes", "--busy-reply-threshold", "1"]);
    let (client, other) = (&mut server.connect(), &mut server.connect());
    let table = all_facts(client);
    let mut check_while = |flag, code: &str| {
        assert!(holds_within(Duration::from_secs(30), || client.line("GET a").to_string().starts_with(code)), "{code}");
        assert_refusals_follow(flag, code, client, &table);
    };

    other.send(b"EVAL \"while true do end\" 0\r\n");
    check_while("allow_busy", "-BUSY");
    server.connect().must("SCRIPT KILL");
    assert!(other.read().is_error());

    // This primary never answers.
    let primary = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    other.must("CONFIG SET replica-serve-stale-data no replica-read-only no");
    // A replica without keys is not only stale: it also refuses the read-only scripts that may run on stale data.
    other.must("SET old 1");
    other.must(&format!("REPLICAOF 127.0.0.1 {}", primary.local_addr().expect("an address").port()));
    check_while("stale", "-MASTERDOWN");
    other.must("REPLICAOF NO ONE");

    other.must("DEBUG POPULATE 10000");
    other.must("CONFIG SET key-load-delay 10000 loading-process-events-interval-bytes 1024");
    other.send(b"DEBUG RELOAD\r\n");
    check_while("loading", "-LOADING");
    client.must("CONFIG SET key-load-delay 0");
}

fn all_facts(client: &mut Client) -> Table {
    let mut facts = BTreeMap::new();
    let mut left = vec![client.must("COMMAND")];
    while let Some(commands) = left.pop() {
        for command in commands.items() {
            let items = command.items();
            assert_eq!(items.len(), 10, "{command}");
            let keys: Vec<String> = items[3..6].iter().map(Value::to_string).collect();
            let of_one: Facts = [
                ("arity", items[1].to_string()),
                ("flags", words(&items[2])),
                ("first, last, step", keys.join(" ")),
                ("categories", words(&items[6])),
                ("tips", words(&items[7])),
                ("key specifications", items[8].items().iter().map(key_specification).collect::<Vec<_>>().join("; ")),
            ]
            .into();
            let name = items[0].text().to_lowercase();
            assert!(facts.insert(name.clone(), of_one).is_none(), "{name} is there twice");
            left.push(items[9].clone());
        }
    }
    facts
}

/// A set of words as one text.
fn words(value: &Value) -> String {
    let mut words: Vec<String> = value.items().iter().map(Value::text).collect();
    words.sort();
    words.join(" ")
}

fn key_specification(value: &Value) -> String {
    let part = |name: &str| value.field(name).unwrap_or_else(|| panic!("{value} has no {name}"));
    format!("{} from {} by {}", words(part("flags")), part("begin_search"), part("find_keys"))
}
