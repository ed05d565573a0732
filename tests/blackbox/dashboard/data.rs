//! The key browser and the console, without a browser.

use std::collections::BTreeSet;

use super::http::{Json, Response, quoted, request};
use super::{Dashboard, LIMIT, form_cluster, id_of};
use crate::cluster::nodes::CLUSTER;
use crate::support::{Kind, Server, holds_within};

/// A user who has logged in to the nodes.
pub struct User<'a> {
    dashboard: &'a Dashboard,
    token: String,
}

impl Dashboard {
    pub(super) fn log_in(&self, user: &str, password: &str) -> User<'_> {
        let token =
            self.post("/api/data/login", &format!(r#"{{"user":"{user}","password":"{password}"}}"#)).json().text();
        User { dashboard: self, token }
    }
}

/// The JSON of a value that is typed as plain text.
fn text(text: &str) -> String {
    format!(r#"{{"text":{},"is_escaped":false}}"#, quoted(text))
}

impl User<'_> {
    pub fn post(&self, what: &str, body: &str) -> Response {
        self.send(&format!("POST /api/data/{what}"), body)
    }

    fn send(&self, start: &str, body: &str) -> Response {
        let origin = format!("http://{}", self.dashboard.address);
        let headers =
            [("Origin", origin.as_str()), ("Authorization", &self.dashboard.authorization), ("X-Account", &self.token)];
        request(&self.dashboard.address, start, &headers, body)
    }

    /// The names that a whole search finds, and how many are hidden.
    fn search(&self, pattern: &str, kind: &str) -> (BTreeSet<String>, f64) {
        let (mut names, mut hidden, mut cursor) = (BTreeSet::new(), 0.0, Json::default());
        loop {
            let body = format!(r#"{{"pattern":{},"kind":"{kind}","cursor":{cursor}}}"#, quoted(pattern));
            let found = self.post("0/keys", &body).json();
            assert_eq!(found.at("problems").text(), "[]");
            names.extend(found.at("keys").items().iter().map(|key| key.at("name").text()));
            (hidden, cursor) = (hidden + found.at("hidden").number().unwrap(), found.at("cursor"));
            if cursor.text() == "null" {
                return (names, hidden);
            }
        }
    }

    pub fn page(&self, key: &str, cursor: &str) -> Response {
        self.post("0/value", &format!(r#"{{"key":{},"cursor":{}}}"#, quoted(key), quoted(cursor)))
    }

    /// The rows of all pages of a value, and the number of the pages.
    pub fn rows(&self, key: &str) -> (Vec<Json>, usize) {
        let (mut rows, mut cursor) = (Vec::new(), String::new());
        for pages_count in 1.. {
            let page = self.page(key, &cursor).json();
            rows.extend(page.at("rows").items());
            cursor = page.at("next").text();
            if cursor == "null" {
                return (rows, pages_count);
            }
        }
        unreachable!()
    }

    fn edit(&self, key: &str, kind: &str, action: &str, rest: &str) -> Response {
        self.post("0/edit", &format!(r#"{{"key":{},"kind":"{kind}","action":"{action}"{rest}}}"#, quoted(key)))
    }

    /// The kind and the text of the outcome.
    pub fn run(&self, line: &str, is_confirmed: bool) -> String {
        let outcome =
            self.post("0/console", &format!(r#"{{"text":{},"is_confirmed":{is_confirmed}}}"#, quoted(line))).json();
        format!("{}: {}", outcome.at("kind").text(), outcome.at("text").text())
    }
}

pub fn start(node: &Server, options: &[&str], nodes_count: usize) -> Dashboard {
    let dashboard = Dashboard::start(node, &[&["--allow-data"], options].concat());
    let is_up = |shard: &Json| shard.at("service").text() == "full";
    dashboard.wait_for("all shards", |state| {
        state.at("snapshot.shards").items().iter().filter(|shard| is_up(shard)).count() == nodes_count
    });
    dashboard
}

#[test]
fn all_keys_and_whole_values_come_in_pages_from_slotcore_redis_and_valkey() {
    let third = if Kind::Valkey.is_there("the key browser beside Valkey") { Kind::Valkey } else { Kind::Redis };
    let servers = form_cluster(&[Kind::Slotcore, Kind::Redis, third], "0");
    // These hash tags belong to the first, second and third shard.
    let tags = ["{b}", "{c}", "{a}"];
    for (server, tag) in servers.iter().zip(tags) {
        let line = |number| {
            [
                "SET K:N v",
                "HSET K:hash fN v",
                "RPUSH K:list N",
                "SADD K:set mN",
                "ZADD K:zset N mN",
                "XADD K:stream * f N",
            ]
            .map(|line| line.replace('K', tag).replace('N', &format!("{number}")))
        };
        let mut client = server.connect();
        client.pipeline(&(0..600).flat_map(line).collect::<Vec<_>>());
        client.cmd(&["SET", &format!("{tag}:string"), &"键".repeat(50_000)]);
        client.cmd(&[b"SET".as_slice(), &[tag.as_bytes(), b"*\xff\\"].concat(), b"\x00\\"]);
    }
    let dashboard = start(&servers[0], &[], 3);
    let user = dashboard.log_in("", "");
    assert_eq!(user.search("", "").0.len(), 3 * 607);
    assert_eq!(user.search("*", "zset").0, tags.map(|tag| format!("{tag}:zset")).into());
    assert_eq!(user.search(r"*\*\xff\\", "").0, tags.map(|tag| format!(r"{tag}*\xff\\")).into());
    assert_eq!((user.search("{c}:59?", "").0.len(), user.search("{a}:7", "").0.len()), (10, 1));
    for tag in tags {
        for kind in ["hash", "list", "set", "zset", "stream"] {
            let (rows, pages_count) = user.rows(&format!("{tag}:{kind}"));
            let names: BTreeSet<String> = rows.iter().map(|row| row.at("name.text").text()).collect();
            assert!(names.len() == 600 && pages_count >= 4, "{tag} {kind}: {} in {pages_count} pages", names.len());
        }
        let (parts, pages_count) = user.rows(&format!("{tag}:string"));
        let whole: String = parts.iter().map(|part| part.at("values.0.text").text()).collect();
        assert!(whole == "键".repeat(50_000) && pages_count == 3);
        assert_eq!(user.rows(&format!(r"{tag}*\xff\\")).0[0].at("values.0.text").text(), r"\x00\\");
        assert_eq!(user.run(&format!("hget {tag}:hash f1"), false), "reply: \"v\"");
    }
    let usage = user.post("0/memory", "").json();
    let group = |group: &Json| {
        format!("{} {} {}", group.at("path"), group.at("kind").text(), group.at("keys").number().unwrap())
    };
    assert!(usage.at("groups").items().iter().any(|one| group(one) == r#"["{c}",null] string 600"#), "{usage}");
    let help = user.post("0/help", "").json().items();
    let hset = help.iter().find(|help| help.at("name").text() == "HSET").unwrap();
    assert_eq!(hset.at("syntax").text(), "key field value [field value ...]");
}

#[test]
fn documents_and_filters_are_shown_and_a_small_document_is_edited() {
    let server = Server::slotcore(&[]);
    let members: Vec<String> = (0..150).map(|number| format!(r#""a\"{number}":"{}""#, "v".repeat(500))).collect();
    let mut client = server.connect();
    client.cmd(&["JSON.SET", "large", "$", &format!(r#"{{"huge":"{}",{}}}"#, "v".repeat(9000), members.join(","))]);
    client.pipeline(&["JSON.SET small $ [1]", "EXPIRE small 1000", "BF.MADD bloom a b", "CMS.INITBYDIM sketch 9 2"]);
    let dashboard = start(&server, &["--allow-changes"], 1);
    let user = dashboard.log_in("", "");
    assert_eq!(user.search("*", "ReJSON-RL").0.len(), 2);
    let shown = |key| {
        let row = |row: &Json| format!("{}={}", row.at("name.text").text(), row.at("values.0.text").text());
        Vec::from_iter(user.rows(key).0.iter().map(row))
    };
    let large = shown("large");
    assert_eq!((large.len(), &*large[0], &large[150][..10]), (151, "huge=", r#"a"149="vvv"#));
    assert_eq!(shown("small"), ["0=[\n  1\n]"]);
    assert!(shown("bloom").contains(&"Number of items inserted=2".to_owned()));
    assert_eq!(shown("sketch"), ["width=9", "depth=2", "count=0"]);
    client.pipeline(&[&format!("ARSET array 5{}", " a".repeat(200)), "ARSET array 18446744073709551614 z"]);
    let array = shown("array");
    assert_eq!((array.len(), &*array[0], &*array[200]), (201, "5=a", "18446744073709551614=z"));
    let edit = format!(r#","value":{},"old":{}"#, text("[2]"), text("[\n  1\n]"));
    user.edit("small", "ReJSON-RL", "put", &edit).json();
    assert!(user.edit("small", "ReJSON-RL", "put", &edit).body.contains("has changed"));
    assert!(client.must("JSON.GET small").text() == "[2]" && client.must("TTL small").integer() > 0);
}

#[test]
fn a_time_series_has_pages_of_samples_and_a_plot_of_all() {
    let server = Server::slotcore(&[]);
    server.connect().pipeline(&(1..=900).map(|time| format!("TS.ADD series {time} {time}")).collect::<Vec<_>>());
    let dashboard = start(&server, &[], 1);
    let user = dashboard.log_in("", "");
    let times = Vec::from_iter(user.rows("series").0.iter().map(|row| row.at("name.text").text()));
    assert_eq!(times, Vec::from_iter((1..=900).rev().map(|time| time.to_string())));
    let plot = user.post("0/value", r#"{"key":"series","cursor":"","path":[]}"#).json().at("plot").items();
    let figures = |at: usize| ["time", "lowest", "mean", "highest"].map(|name| plot[at].at(name).number().unwrap());
    assert_eq!((plot.len(), figures(0), figures(299)), (300, [1.0, 1.0, 2.0, 3.0], [898.0, 898.0, 899.0, 900.0]));
}

#[test]
fn a_large_document_is_read_and_edited_in_parts() {
    let kinds = [Kind::Slotcore, Kind::Redis8].into_iter().filter(|kind| kind.is_there("parts of a document"));
    for server in kinds.map(|kind| Server::start(kind, &[])) {
        let items = vec![format!(r#"{{"tags":[1],"text":"{}"}}"#, "z".repeat(2000)); 1000].join(",");
        let mut client = server.connect();
        if client.cmd(&["JSON.SET", "doc", "$", &format!(r#"{{"version":3,"a.\"b":[{items}]}}"#)]).raw != b"+OK\r\n" {
            assert_ne!(server.kind, Kind::Slotcore);
            continue;
        }
        let dashboard = start(&server, &["--allow-changes"], 1);
        let user = dashboard.log_in("", "");
        let part = |path: &str| user.post("0/value", &format!(r#"{{"key":"doc","cursor":"","path":{path}}}"#)).json();
        let step = part("[]").at("rows.1.step");
        assert_eq!(["length", "next"].map(|at| part(&format!("[{step}]")).at(at).text()), ["1000", "100"]);
        let path = format!(r#"[{step},7,"tags"]"#);
        assert_eq!(part(&path).at("rows.0.values.0.text").text(), "[\n  1\n]");
        let edit = format!(r#","path":{path},"value":{},"old":{}"#, text("2"), text("[\n  1\n]"));
        user.edit("doc", "ReJSON-RL", "put", &edit).json();
        assert_eq!(client.must("JSON.GET doc $.*[6:8].tags").text(), "[[1],2]");
        assert!(part(r#"["none"]"#).at("problem").text().contains("no such part"));
        if server.kind != Kind::Slotcore {
            continue;
        }
        for line in [
            "JSON.GET doc $.version",
            "JSON.GET doc INDENT x .version",
            "JSON.TYPE doc",
            "JSON.OBJLEN doc $",
            "JSON.GET doc $..tags",
        ] {
            assert!(user.run(line, false).starts_with("reply: "), "{line}");
        }
        for line in ["JSON.GET doc", "JSON.GET doc NOESCAPE", "JSON.GET doc .none $", "JSON.GET doc $..text"] {
            assert!(user.run(line, true).starts_with("refused: "), "{line}");
        }
    }
}

#[test]
fn keys_are_found_by_their_exact_names_made_and_deleted_by_pattern() {
    let server = Server::slotcore(&[]);
    let mut client = server.connect();
    let dashboard = start(&server, &["--allow-changes"], 1);
    let user = dashboard.log_in("", "");
    let long = "k".repeat(5000);
    for name in ["job[1]", r"App\Models\User", r"a\\b", r"\x41", "what?", &long] {
        client.cmd(&["SET", name, "v"]);
        assert_eq!(user.search(name, "").0, [name.replace('\\', r"\\")].into());
    }
    let first = format!(r#","name":{},"value":{}"#, text("n"), text("1"));
    for kind in ["string", "hash", "list", "set", "zset", "stream", "ReJSON-RL"] {
        let key = format!("new:{kind}");
        user.edit(&key, kind, "create", &first).json();
        assert_eq!(client.must(&format!("TYPE {key}")).text(), kind);
        assert!(user.edit(&key, "list", "create", &first).body.contains("already"), "{kind}");
    }
    client.pipeline(&Vec::from_iter((0..2000).map(|number| format!("SET new:{number} v"))));
    assert!(user.post("0/delete-keys", r#"{"pattern":"","kind":""}"#).body.contains("Name a pattern"));
    let (mut count, mut cursor) = (0.0, Json::default());
    while count == 0.0 || cursor.text() != "null" {
        let step =
            user.post("0/delete-keys", &format!(r#"{{"pattern":"new:*","kind":"string","cursor":{cursor}}}"#)).json();
        (count, cursor) = (count + step.at("count").number().unwrap(), step.at("cursor"));
    }
    assert_eq!((count, client.must("DBSIZE").integer()), (2001.0, 12));
}

#[test]
fn keys_of_a_slot_that_is_half_moved_are_found_measured_and_deleted() {
    let servers = form_cluster(&[Kind::Slotcore; 3], "0");
    let (mut source, mut target) = (servers[1].connect(), servers[2].connect());
    source.must("MSET {c}1 v {c}2 v");
    target.must(&format!("CLUSTER SETSLOT 7365 IMPORTING {}", id_of(&servers[1])));
    source.must(&format!("CLUSTER SETSLOT 7365 MIGRATING {}", id_of(&servers[2])));
    source.must(&format!("MIGRATE 127.0.0.1 {} {{c}}1 0 60000", servers[2].port));
    let dashboard = start(&servers[0], &["--allow-changes"], 3);
    dashboard.wait_for("the move", |state| !state.at("snapshot.moves").items().is_empty());
    let user = dashboard.log_in("", "");
    assert_eq!((user.search("*", "").0.len(), user.search("{c}*", "").0.len()), (2, 2));
    assert_eq!(user.post("0/memory", "{}").json().at("sampled").text(), "2");
    assert_eq!(user.post("0/delete-keys", r#"{"pattern":"*","kind":""}"#).json().at("count").text(), "2");
}

#[test]
fn the_memory_map_has_one_large_key_among_many() {
    let server = Server::slotcore(&["--enable-debug-command", "yes"]);
    let mut client = server.connect();
    client.must("DEBUG POPULATE 40000 session");
    client.pipeline(&vec![format!("RPUSH queue {}", "j".repeat(100)); 2000]);
    client.cmd(&["RPUSH", "queue", &"j".repeat(8 << 20)]);
    let dashboard = start(&server, &[], 1);
    let user = dashboard.log_in("", "");
    let (mut keys_count, mut bytes, mut body) = (0.0, 0.0, String::new());
    while body != r#"{"cursors":[]}"# {
        let part = user.post("0/memory", &body).json();
        keys_count += part.at("sampled").number().unwrap();
        bytes += part.at("memory_bytes").number().unwrap();
        body = format!(r#"{{"cursors":{}}}"#, part.at("cursors"));
    }
    assert!(keys_count == 40_001.0 && bytes > f64::from(8 << 20), "{keys_count} keys, {bytes} bytes");
}

#[test]
fn a_reader_changes_no_cluster_and_sees_no_value_in_the_slow_log() {
    let servers = form_cluster(&[Kind::Slotcore; 3], "0");
    for server in &servers {
        server.connect().pipeline(&[
            "ACL SETUSER reader on >word ~app:* +@read +@connection -@dangerous",
            "CONFIG SET slowlog-log-slower-than 0 slowlog-max-len 100000",
            "SET b private",
            "CONFIG SET slowlog-log-slower-than -1 requirepass all masterauth all",
        ]);
    }
    let dashboard = start(&servers[0], &["--allow-changes", "-a", "all"], 3);
    let (reader, admin) = (dashboard.log_in("reader", "word"), dashboard.log_in("", "all"));
    let wish = format!(r#"{{"slots":"0","to":"{}"}}"#, dashboard.id_of(&servers[1]));
    assert_eq!(dashboard.post("/api/plan", &wish).status, 401);
    assert!(reader.send("POST /api/plan", &wish).body.contains("NOPERM"));
    let confirmed = wish.replace('}', &format!(r#","plan":{}}}"#, admin.send("POST /api/plan", &wish).json().at("id")));
    let error_of = |user: &User<'_>| {
        user.send("POST /api/move-slots", &confirmed).json();
        dashboard.wait_for("the end", |state| state.at("change.is_running").text() == "false").at("change.error").text()
    };
    assert!(error_of(&reader).contains("NOPERM"));
    assert_eq!(error_of(&admin), "null");
    let sees =
        |user: &User<'_>, path: &str| user.send(&format!("GET /api/{path}"), "").json().text().contains("private");
    assert!(!sees(&reader, "slow-log") && !sees(&reader, "data/slow-log") && sees(&admin, "data/slow-log"));
}

#[test]
fn a_user_gets_only_what_the_nodes_allow_and_nothing_changes_without_the_option() {
    let server = Server::slotcore(&["--requirepass", "all"]);
    let mut client = server.connect();
    client.pipeline(&[
        "AUTH all",
        "MSET app:1 mine secret:1 hidden",
        "ACL SETUSER reader on >word ~app:* +@read +@connection -@dangerous",
    ]);
    let dashboard = start(&server, &["-a", "all"], 1);
    let stranger = User { dashboard: &dashboard, token: "guess".to_owned() };
    assert_eq!(stranger.page("app:1", "").status, 401);
    // The dashboard's own password stands in for no other.
    assert!(dashboard.post("/api/data/login", r#"{"user":"","password":""}"#).body.contains("WRONGPASS"));

    let reader = dashboard.log_in("reader", "word");
    assert_eq!(reader.search("*", ""), (["app:1".to_owned()].into(), 1.0));
    assert!(reader.page("secret:1", "").body.contains("NOPERM"));
    assert_eq!(reader.run("GET app:1", false), "reply: \"mine\"");
    assert!(reader.run("GET secret:1", false).contains("NOPERM"));
    assert!(!reader.post("0/memory", "").json().text().contains("secret"));
    reader.post("logout", "").json();
    assert_eq!(reader.page("app:1", "").status, 401);

    let admin = dashboard.log_in("default", "all");
    assert_eq!(admin.edit("app:1", "string", "delete", "").status, 403);
    for line in [
        "DEL app:1",
        "FLUSHALL",
        "GETEX app:1 PX 1",
        "EVAL \"return 1\" 0",
        "CONFIG SET maxmemory 1",
        "SHUTDOWN",
        "PUBLISH a b",
    ] {
        assert!(admin.run(line, true).starts_with("refused: The dashboard only reads"), "{line}");
    }
    assert_eq!(client.must("GET app:1").text(), "mine");
    let wrong = || dashboard.post("/api/data/login", r#"{"user":"reader","password":"no"}"#).status;
    assert!((0..10).any(|_| wrong() == 429));
}

#[test]
fn no_request_fetches_a_whole_large_value() {
    let server = Server::slotcore(&[]);
    let (mut client, large) = (server.connect(), "v".repeat(6 << 20));
    for words in [&["SET", "string"][..], &["HSET", "hash", "small", "v", "large"], &["RPUSH", "list"]] {
        client.cmd(&[words, &[&large]].concat());
    }
    client.cmd(&["RPUSH", "mixed", "first", &large]);
    client.pipeline(&vec!["RPUSH mixed small"; 5000]);
    let dashboard = start(&server, &["--allow-changes"], 1);
    let (user, before) = (dashboard.log_in("", ""), client.info_number("total_net_output_bytes"));
    assert_eq!(user.page("string", "").json().at("next").text(), "65536");
    let (fields, _) = user.rows("hash");
    assert_eq!(fields.iter().filter_map(|row| row.at("values.0.cut_from").number()).collect::<Vec<_>>(), [6291456.0]);
    assert!(user.page("list", "").json().at("problem").text().contains("too large"));
    for line in ["GET string", "HGETALL hash", "LRANGE list 0 -1", "DUMP hash", "HGET hash large", "MGET a string"] {
        assert!(user.run(line, true).starts_with("refused: "), "{line}");
    }
    assert_eq!(user.run("GETRANGE string 0 1", false), "reply: \"vv\"");
    assert_eq!(user.run("HMGET hash small", false), "reply: 1) \"v\"");
    assert!(client.info_number("total_net_output_bytes") - before < 3 << 20);
    // Nothing tells the length of one element, so it is asked for. The rest of its list can still be reached.
    assert_eq!(user.rows("mixed").0.len(), 5001);
}

#[test]
fn the_console_shows_no_password_to_the_slow_log_and_ends_a_slow_script() {
    let server = Server::slotcore(&["--slowlog-log-slower-than", "0", "--busy-reply-threshold", "1"]);
    let dashboard = start(&server, &["--allow-changes"], 1);
    let (user, mut client) = (dashboard.log_in("", ""), server.connect());
    for line in ["AUTH hush", "ACL SETUSER bob >hush", "CONFIG SET masterauth hush", "MIGRATE h 1 k 0 9 AUTH2 u hush"] {
        user.run(line, true);
        assert!(!String::from_utf8_lossy(&client.line("SLOWLOG GET 128").raw).contains("hush"), "{line}");
    }
    client.send(b"EVAL \"while true do end\" 0\r\n");
    assert!(holds_within(LIMIT, || user.run("script kill", true) == "reply: OK"));
}

#[test]
fn a_cluster_that_is_down_is_not_taken_for_an_empty_one() {
    let server = Server::slotcore(CLUSTER);
    let mut client = server.connect();
    client.must("CLUSTER ADDSLOTSRANGE 0 16383");
    let dashboard = start(&server, &[], 1);
    let user = dashboard.log_in("", "");
    client.pipeline(&["SET k v", "CLUSTER DELSLOTS 0"]);
    assert!(holds_within(LIMIT, || client.line("GET k").raw.starts_with(b"-CLUSTERDOWN")));
    for (what, body) in [
        ("0/keys", r#"{"pattern":"*","kind":""}"#),
        ("0/memory", ""),
        ("0/console", r#"{"text":"GET k","is_confirmed":false}"#),
    ] {
        assert!(user.post(what, body).body.contains("CLUSTERDOWN"), "{what}");
    }
}

#[test]
fn edits_change_what_was_shown_and_nothing_else() {
    let server = Server::slotcore(&[]);
    let mut client = server.connect();
    client.pipeline(&[
        "SET string old EX 1000",
        "HSET hash f v",
        "HEXPIRE hash 1000 FIELDS 1 f",
        "RPUSH list a b a",
        "SADD set m",
        "ZADD zset 1 m",
        "XADD stream 1-1 f v",
    ]);
    let dashboard = start(&server, &["--allow-changes"], 1);
    let user = dashboard.log_in("", "");
    let with = |name: &str, value: &str| format!(r#","name":{},"value":{}"#, text(name), text(value));
    let at = |index, old| with(index, "new") + &format!(r#","old":{}"#, text(old));
    for (key, action, rest, line, expected) in [
        ("string", "put", with("", r"a\x41"), "GET string", r#""a\\x41""#),
        ("string", "put", r#","value":{"text":"\\xff","is_escaped":true}"#.to_owned(), "GET string", r#""\xff""#),
        ("string", "expire", with("", ""), "TTL string", "(integer) -1"),
        ("hash", "put", with("g", "w"), "HGET hash g", r#""w""#),
        ("hash", "put", at("f", "v"), "HGET hash f", r#""new""#),
        ("hash", "put", at("g", "w"), "HPERSIST hash FIELDS 1 f", "1) (integer) 1"),
        ("hash", "remove", at("f", "new"), "HKEYS hash", r#"1) "g""#),
        ("list", "put", at("1", "b"), "LINDEX list 1", r#""new""#),
        ("list", "remove", at("2", "a"), "LRANGE list 0 -1", "1) \"a\"\n2) \"new\""),
        ("set", "put", with("n", ""), "SCARD set", "(integer) 2"),
        ("zset", "put", with("m", "2.5") + &format!(r#","old":{}"#, text("1")), "ZSCORE zset m", r#""2.5""#),
        ("stream", "remove", with("1-1", ""), "XLEN stream", "(integer) 0"),
        ("set", "delete", String::new(), "EXISTS set", "(integer) 0"),
    ] {
        assert!(key != "string" || client.line("TTL string").raw != b":-1\r\n");
        user.edit(key, key, action, &rest).json();
        assert_eq!(user.run(line, false), format!("reply: {expected}"));
    }
    for (key, action, rest, refusal) in [
        ("list", "remove", at("0", "shifted"), "has changed"),
        ("set", "put", with("n", ""), "has changed"),
        ("hash", "put", at("f", "new"), "has changed"),
        ("hash", "remove", at("g", "earlier"), "has changed"),
        ("hash", "remove", with("g", "") + r#","old":{"text":"o","is_escaped":false,"cut_from":3}"#, "has changed"),
        ("hash", "expire", with("", "90") + &format!(r#","old":{}"#, text("90")), "the expiry stays"),
        ("string", "put", at("", ""), "has changed"),
        ("hash", "put", with("g", "again"), "already"),
        ("hash", "expire", with("", "0"), "at least one second"),
        ("string", "put", r#","value":{"text":"part","is_escaped":false,"cut_from":99}"#.to_owned(), "Only a part"),
    ] {
        assert!(user.edit(key, key, action, &rest).body.contains(refusal), "{key}");
    }
    assert!(user.run("FLUSHALL", false).starts_with("confirm: "));
    assert_eq!(user.run("DBSIZE", false), "reply: (integer) 5");
    assert_eq!(user.run("FLUSHALL", true), "reply: OK");
}

#[test]
fn a_user_sees_and_queries_only_the_indexes_of_its_keys() {
    let servers = form_cluster(&[Kind::Slotcore; 3], "0");
    let mut client = servers[0].connect();
    client.must("FT.CREATE app PREFIX 1 app: SCHEMA n NUMERIC t AS text TEXT v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2");
    client.must("FT.CREATE secret PREFIX 1 secret: SCHEMA n NUMERIC");
    let mut lines: Vec<String> = (0..25).map(|n| format!("HSET app:{n} n {n} v abcd")).collect();
    lines.push(format!("HSET app:7 t {}", "é".repeat(300)));
    lines.extend(
        ["HSET app:bad n many", "ACL SETUSER app on >word ~app:* +@read +@connection -@dangerous"].map(str::to_owned),
    );
    servers.iter().for_each(|server| drop(server.connect().pipeline(&lines)));
    let dashboard = start(&servers[0], &["--allow-changes"], 3);
    let user = dashboard.log_in("app", "word");

    let listed = user.post("0/indexes", "").json().items();
    assert_eq!(listed.iter().map(|index| index.at("name").text()).collect::<Vec<_>>(), ["app"]);
    let facts = listed[0].at("facts");
    assert_eq!(["documents", "failures"].map(|name| facts.at(name).number()), [Some(25.0), Some(1.0)]);
    assert_eq!(facts.at("last_failure").items()[0].text(), "app:bad");
    let field = |field: &Json| ["name", "path", "kind"].map(|part| field.at(part).text()).join(" ");
    assert_eq!(
        facts.at("fields").items().iter().map(field).collect::<Vec<_>>(),
        ["n n NUMERIC", "text t TEXT", "v v VECTOR"]
    );

    let query = |index: &str, query: &str, offset: u64| {
        user.post("0/query", &format!(r#"{{"index":"{index}","query":"{query}","offset":{offset}}}"#))
    };
    let pages = [0, 20].map(|offset| query("app", "*", offset).json());
    let places = |page: &Json| ["total", "previous", "next"].map(|name| page.at(name).number());
    assert_eq!(pages.each_ref().map(places), [[Some(25.0), None, Some(20.0)], [Some(25.0), Some(0.0), None]]);
    let keys = pages.iter().flat_map(|page| page.at("rows").items()).map(|row| row.at("key").text());
    assert_eq!(keys.collect::<BTreeSet<_>>(), (0..25).map(|n| format!("app:{n}")).collect());
    let one = query("app", "@n:[7 7]", 0).json();
    assert_eq!([one.at("columns").text(), one.at("left_out").text()], [r#"["n","text"]"#, r#"["v"]"#]);
    let cells: Vec<String> = one.at("rows").items()[0].at("cells").items().iter().map(Json::text).collect();
    assert_eq!(cells, ["7".to_owned(), "é".repeat(200) + "…"]);
    for (response, reason) in [
        (query("app", "@n:[", 0), "Syntax error"),
        (query("secret", "*", 0), "NOPERM"),
        (query("app", "*", 10_000), "Narrow"),
    ] {
        assert!(response.body.contains(reason), "{}", response.body);
    }

    let owner = dashboard.log_in("", "");
    for (line, outcome) in [
        ("FT.SEARCH app * LIMIT 0 0", "reply: 1) (integer) 25"),
        ("FT.SEARCH app * LIMIT 0 10001", "reply:  1) (integer) 25"),
        ("FT._SHARD question FT.SEARCH app *", "refused: FT._SHARD is only for the nodes"),
        ("FT._DEFINE update", "refused: FT._DEFINE is only for the nodes"),
        ("FT.DROPINDEX app DD", "confirm: FT.DROPINDEX can lose data"),
    ] {
        let found = owner.run(line, false);
        assert!(found.starts_with(outcome), "{line}: {found}");
    }
}
