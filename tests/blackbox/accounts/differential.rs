//! Random users and random requests on slotcore, redis-server 7.0 and valkey-server 9.1: the verdicts must be the same.
//!
//! Each request is judged by ACL DRYRUN and when it is queued in a transaction. Harmless ones also run, directly and from
//! a script. `SLOTCORE_ACL_VERDICTS` is how many verdicts are compared with each server, `SLOTCORE_ACL_SEED` repeats a run.

use crate::support::client::encode;
use crate::support::random::Random;
use crate::support::{Client, Kind, Server, Value, fresh_seed, number_from_env};

const VERDICTS: u64 = 6_000;
const REQUESTS_PER_USER: usize = 50;

const PATTERNS: &[&str] = &["a*", "b*", "*1", "?2", "[ab]1", "c", "*", "a\\1", "1", "long:prefix:*"];
const WORDS: &[&str] = &["a1", "a2", "b1", "b2", "c", "a*", "0", "1", "1", "2", "long:prefix:x", "long:prefiy"];
const WRONG_RULES: &[&str] =
    &["+nosuch", "+@nosuch", "-get|a1", "+config|get|x", "+get|", "%X~a", "(+get", "#00", "<x", "?"];

/// Requests whose keys or databases follow from keywords. `K` is a random key, `N` a small number.
const FORMS: &[&str] = &[
    "set K v get",
    "set K v ex 100",
    "bitfield K get u8 0",
    "bitfield K get u8 0 set u8 0 1",
    "sort K alpha store K",
    "sort K by K get K",
    "sort_ro K by nosort get #",
    "georadius K 0 0 1 km store K",
    "georadiusbymember K m 1 km storedist K",
    "xread count 1 streams K K 0 0",
    "xreadgroup group g c streams K >",
    "zunionstore K 2 K K",
    "zinter 2 K K withscores",
    "lmpop 2 K K left",
    "blmpop 1 1 K left",
    "migrate 127.0.0.1 1 K 0 1",
    "migrate 127.0.0.1 1  0 1 copy auth keys keys K K",
    "eval return 2 K K",
    "copy K K db N",
    "move K N",
    "select N",
    "swapdb N N",
];

/// Commands that are left out. Valkey refuses CLIENT REPLY in a transaction before it looks at the rights, and lets a user
/// who may only read a hash expire its fields by HGETEX. It checks no databases for CLUSTER FLUSHSLOT. Redis 7.0 does not
/// count WAIT as blocking.
fn left_out(kind: Kind) -> &'static [&'static str] {
    if kind == Kind::Valkey { &["client|reply", "hgetex", "cluster|flushslot"] } else { &["wait"] }
}

/// A command that both servers have.
struct Row {
    name: String,
    arity: i64,
    flags: Vec<String>,
    has_keys: bool,
}

fn rows(client: &mut Client) -> Vec<Row> {
    let all = client.must("COMMAND");
    let with_subcommands = all.items().iter().flat_map(|row| std::iter::once(row).chain(row.items()[9].items()));
    let row = |row: &Value| {
        let fields = row.items();
        let flags = fields[2].items().iter().map(Value::text).collect();
        Row { name: fields[0].text(), arity: fields[1].integer(), flags, has_keys: !fields[8].items().is_empty() }
    };
    let mut rows: Vec<Row> = with_subcommands.map(row).collect();
    rows.sort_by(|one, other| one.name.cmp(&other.name));
    rows
}

struct Generator {
    random: Random,
    rows: Vec<Row>,
    categories: Vec<String>,
    has_databases: bool,
}

impl Generator {
    fn row(&mut self) -> &Row {
        &self.rows[self.random.index(self.rows.len())]
    }

    fn rule(&mut self) -> String {
        let sign = self.random.pick(&["+", "+", "-"]);
        match self.random.below(20) {
            0..=4 => format!("{sign}@{}", self.categories[self.random.index(self.categories.len())]),
            5..=7 => format!("{sign}{}", self.row().name),
            8 => format!("+{}|{}", self.random.pick(&["get", "select", "echo", "publish"]), self.random.pick(WORDS)),
            9..=13 => format!("{}~{}", self.random.pick(&["", "", "%R", "%W", "%rw"]), self.random.pick(PATTERNS)),
            14..=15 => format!("&{}", self.random.pick(PATTERNS)),
            16 if self.has_databases => {
                self.random.pick(&["db=0", "db=1,2", "db=0,1", "resetdbs", "alldbs"]).to_owned()
            }
            17 => self.random.pick(&["resetkeys", "resetchannels", "nocommands"]).to_owned(),
            18 if self.random.chance(20) => self.random.pick(WRONG_RULES).to_owned(),
            _ => "+@all".to_owned(),
        }
    }

    fn rules(&mut self) -> Vec<String> {
        // Only slotcore lets this rule follow `~*`.
        (0..self.random.below(9)).map(|_| self.rule().replace("%rw~*", "%rw~**")).collect()
    }

    /// The words of ACL SETUSER. The last selector lets the test begin transactions and scripts.
    fn user(&mut self) -> Vec<String> {
        let mut words = words("ACL SETUSER u reset on nopass");
        words.extend(self.rules());
        for _ in 0..self.random.below(3) {
            words.push(format!("({})", self.rules().join(" ")));
        }
        words.push("(+multi +discard +eval)".to_owned());
        words
    }

    /// A request with the right number of arguments, and the index of its row.
    fn request(&mut self) -> (usize, Vec<String>) {
        loop {
            let mut request = words(self.random.pick(FORMS));
            let mut index = self.rows.iter().position(|row| row.name == request[0]);
            let chosen = self.random.index(self.rows.len());
            if self.random.chance(75) {
                let Row { name, arity, .. } = &self.rows[chosen];
                let count = arity.unsigned_abs() + if *arity < 0 { self.random.below(3) } else { 0 };
                (index, request) = (Some(chosen), name.split('|').map(str::to_owned).collect());
                request.resize(count as usize, "K".to_owned());
            }
            for word in &mut request {
                match word.as_str() {
                    "K" => *word = self.random.pick(WORDS).to_owned(),
                    "N" => *word = self.random.below(3).to_string(),
                    _ => {}
                }
            }
            let is_container = |row: &Row| self.rows.iter().any(|sub| sub.name.starts_with(&format!("{}|", row.name)));
            if let Some(index) = index.filter(|index| !is_container(&self.rows[*index])) {
                return (index, request);
            }
        }
    }
}

fn words(line: &str) -> Vec<String> {
    line.split(' ').map(str::to_owned).collect()
}

/// What a reply says about rights, in words that all versions share.
fn verdict(reply: &Value) -> String {
    let text = match reply {
        Value::Error(_) | Value::Bulk(_) => reply.to_string(),
        _ => return "allowed".to_owned(),
    };
    let kinds = [
        ("due to insufficient ACL", "patterns of SORT"),
        ("permissions to run", "command"),
        ("can't run this command", "command"),
        ("access database", "database"),
        ("channel", "channel"),
        ("key", "key"),
    ];
    let is_refusal = ["NOPERM", "no permissions", "ACL failure", "insufficient ACL", "executing the script can't"];
    let found =
        kinds.iter().find(|(phrase, _)| is_refusal.iter().any(|word| text.contains(word)) && text.contains(phrase));
    found.map_or("allowed", |(_, kind)| kind).to_owned()
}

/// One server, with a client of the default user and one of the random user.
struct Side {
    _server: Server,
    admin: Client,
    user: Client,
}

impl Side {
    fn start(kind: Kind) -> Side {
        let server = Server::start(kind, &[]);
        let (mut admin, mut user) = (server.connect(), server.connect());
        admin.must("ACL SETUSER u on nopass");
        user.must("AUTH u any");
        Side { _server: server, admin, user }
    }

    /// The verdicts of ACL DRYRUN, of the queue of a transaction, of running the request, and of a script.
    fn verdicts(&mut self, row: &Row, request: &[String]) -> Vec<String> {
        let has = |flag: &str| row.flags.iter().any(|own| own == flag);
        let mut verdicts = vec![verdict(&self.admin.cmd(&[&words("ACL DRYRUN u"), request].concat()).value)];
        let runs_at_once = ["multi", "exec", "discard", "watch", "quit", "reset"].contains(&row.name.as_str());
        // The other servers refuse to load modules before they look at the user.
        let is_protected = row.name.starts_with("module|");
        if !runs_at_once
            && !is_protected
            && !has("no_multi")
            && !["migrate", "debug", "bgsave", "failover"].contains(&row.name.as_str())
        {
            self.user.send(&[encode(&["MULTI"]), encode(request), encode(&["DISCARD"])].concat());
            let [_, queued, _] = [(); 3].map(|()| self.user.read());
            verdicts.push(verdict(&queued.value));
        }
        if is_harmless(row) {
            verdicts.push(verdict(&self.user.cmd(request).value));
            let script = ["EVAL", "return redis.pcall(unpack(ARGV))", "0"].map(str::to_owned);
            verdicts.push(verdict(&self.user.cmd(&[&script, request].concat()).value));
        }
        verdicts
    }
}

/// Whether the command changes nothing but keys, and never waits.
fn is_harmless(row: &Row) -> bool {
    let has = |flag: &str| row.flags.iter().any(|own| own == flag);
    (row.has_keys || row.name == "publish")
        && !has("blocking")
        && !has("noscript")
        && !has("admin")
        && row.name != "migrate"
}

fn compare_with(kind: Kind) {
    let seed = number_from_env("SLOTCORE_ACL_SEED", fresh_seed());
    println!("SLOTCORE_ACL_SEED={seed}");
    let (mut ours, mut theirs) = (Side::start(Kind::Slotcore), Side::start(kind));
    let their_rows = rows(&mut theirs.admin);
    let mut common = rows(&mut ours.admin);
    common.retain(|row| their_rows.iter().any(|other| (&other.name, other.arity) == (&row.name, row.arity)));
    common.retain(|row| !left_out(kind).contains(&row.name.as_str()));
    // Valkey 9.1.0 does not check the selected database for these two. Later releases do.
    if theirs.admin.info("valkey_version").as_deref() == Some("9.1.0") {
        common.retain(|row| row.name != "move" && row.name != "copy");
    }
    assert!(common.len() > 330, "only {} commands are compared", common.len());
    // The peers lack the categories of modules.
    let [mut categories, their_categories] =
        [&mut ours, &mut theirs].map(|side| Vec::from_iter(side.admin.must("ACL CAT").items().iter().map(Value::text)));
    categories.retain(|name| their_categories.contains(name));
    let mut generator =
        Generator { random: Random::new(seed), rows: common, categories, has_databases: kind == Kind::Valkey };
    let (mut count, mut refused_count, mut differences) = (0, 0, Vec::new());
    while count < number_from_env("SLOTCORE_ACL_VERDICTS", VERDICTS) {
        let user = generator.user();
        assert_eq!(ours.admin.cmd(&user).to_string(), theirs.admin.cmd(&user).to_string(), "{user:?}");
        if ours.user.cmd(&["EVAL", "return", "0"]).is_error() {
            continue; // the first user had a wrong rule
        }
        for _ in 0..REQUESTS_PER_USER {
            let (index, request) = generator.request();
            let row = &generator.rows[index];
            let (own, other) = (ours.verdicts(row, &request), theirs.verdicts(row, &request));
            count += own.len() as u64;
            refused_count += own.iter().filter(|verdict| *verdict != "allowed").count() as u64;
            // The other servers do not check the key of a PFMERGE without sources, although they write to it.
            if own == other || row.name == "pfmerge" && request.len() == 2 && own[0] == "key" {
                continue;
            }
            // Servers differ in what they take for the databases of a request that makes no sense. It then fails anyway.
            let is_malformed = row.name == "swapdb" && request[1..].iter().any(|word| word.parse::<u8>().is_err());
            // Valkey checks no key of an MSETEX that has fewer pairs than it announces.
            let lacks_pairs =
                row.name == "msetex" && request[1].parse().is_ok_and(|pairs: usize| request.len() < 2 + 2 * pairs);
            if !is_malformed && !lacks_pairs {
                differences.push(format!("{request:?}: {own:?}, but {other:?}, for {:?}", &user[6..]));
            }
        }
        ours.admin.must("FLUSHALL");
        theirs.admin.must("FLUSHALL");
    }
    println!("{count} verdicts, {refused_count} refusals");
    assert!(differences.is_empty(), "{} differences:\n{}", differences.len(), differences.join("\n"));
    assert!((count / 10..count * 9 / 10).contains(&refused_count), "{refused_count} of {count} are refusals");
}

#[test]
fn verdicts_are_those_of_redis() {
    compare_with(Kind::Redis);
}

#[test]
fn verdicts_are_those_of_valkey() {
    if Kind::Valkey.is_there("verdicts_are_those_of_valkey") {
        compare_with(Kind::Valkey);
    }
}
