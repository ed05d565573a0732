//! COMMANDLOG, HOTKEYS, MODULE, BGSAVE CANCEL and the newer fields of INFO.

use super::peers::{LIMIT, beside};
use crate::cluster_one_node::own_all_slots;
use crate::support::{Client, Kind, Server, Value, check, holds_within};

/// The size or duration, and the arguments, of each entry of a log.
fn entries(client: &mut Client, log: &str) -> Vec<(i64, String)> {
    let entries = client.must(&format!("COMMANDLOG GET -1 {log}"));
    entries.items().iter().map(|entry| (entry.items()[2].integer(), entry.items()[3].to_string())).collect()
}

#[test]
fn large_requests_and_replies_are_logged_with_their_sizes() {
    beside(Kind::Valkey, "large_requests_and_replies_are_logged_with_their_sizes", &[], |server| {
        let client = &mut server.connect();
        client.cmd(&["SET", "big", &"v".repeat(2 << 20)]);
        client.must("GET big");
        client.must("CONFIG SET commandlog-request-larger-than 228 commandlog-reply-larger-than 1000");
        client.pipeline(&[
            format!("SET a {}", "v".repeat(199)),
            format!("SET b {}", "v".repeat(200)),
            "GET b".to_owned(),
        ]);
        client.line(&format!("AUTH default {}", "p".repeat(300)));
        let requests = entries(client, "large-request");
        let sizes: Vec<i64> =
            requests.iter().map(|(size, _)| *size).filter(|size| !(300..400).contains(size)).collect();
        assert_eq!(sizes, [228, (2 << 20) + 34], "{requests:?}");
        assert!(requests.iter().all(|(_, arguments)| !arguments.contains("ppp")), "{requests:?}");
        assert_eq!(
            entries(client, "large-reply").last().map(|(_, arguments)| arguments.as_str()),
            Some("['GET', 'big']")
        );
        check(
            client,
            &[
                ("CONFIG SET commandlog-large-request-max-len 1", "+OK"),
                ("COMMANDLOG LEN large-request", ":1"),
                ("COMMANDLOG RESET LARGE-REQUEST", "+OK"),
                ("COMMANDLOG LEN large-request", ":0"),
                ("COMMANDLOG LEN x", "-ERR type should be one of the following: slow, large-request, large-reply"),
                ("COMMANDLOG GET -2 slow", "-ERR count should be greater than or equal to -1"),
                ("CONFIG SET commandlog-execution-slower-than 0 commandlog-slow-execution-max-len 2", "+OK"),
                ("ECHO hello", "'hello'"),
                ("SLOWLOG LEN", ":2"),
            ],
        );
        assert_eq!(entries(client, "slow")[1].1, "['ECHO', 'hello']");
    });
}

fn hot(client: &mut Client, field: &str) -> Value {
    client.must("HOTKEYS GET").items()[0].field(field).unwrap_or_else(|| panic!("no {field}")).clone()
}

#[test]
fn hot_keys_of_all_cores_are_found() {
    beside(Kind::Redis8, "hot_keys_of_all_cores_are_found", &["--cluster-enabled", "yes"], |server| {
        let client = &mut server.connect();
        own_all_slots(client);
        check(
            client,
            &[
                ("HOTKEYS GET", "nil"),
                ("HOTKEYS STOP", "nil"),
                ("HOTKEYS START", "-ERR METRICS parameter is required"),
                ("HOTKEYS START METRICS 2 CPU CPU", "-ERR METRICS CPU defined more than once!"),
                ("HOTKEYS START METRICS 1 CPU COUNT 65", "-ERR COUNT must be between 1 and 64"),
                ("HOTKEYS START METRICS 1 CPU COUNT", "-ERR syntax error"),
                ("HOTKEYS START METRICS 1 CPU SLOTS 2 1", "-ERR not enough slot numbers provided"),
                ("HOTKEYS START METRICS 2 CPU NET COUNT 3", "+OK"),
                ("HOTKEYS START METRICS 1 CPU", "-ERR hotkey tracking session already in progress"),
                ("HOTKEYS RESET", "-ERR hotkey tracking session in progress, stop tracking first"),
            ],
        );
        for (key, count) in [("a", 1), ("b", 4), ("c", 3), ("d", 2)] {
            client.pipeline(&vec![format!("SET {key} 1"); count]);
        }
        check(client, &[("HOTKEYS STOP", "+OK"), ("SET b 1", "+OK")]);
        assert_eq!(hot(client, "by-net-bytes").to_string(), "['b', :128, 'c', :96, 'd', :64]");
        assert_eq!(hot(client, "by-cpu-time-us").items().len() % 2, 0);
        assert_eq!(hot(client, "net-bytes-all-commands-all-slots").integer(), 320);
        assert_eq!(hot(client, "selected-slots").to_string(), "[[:0, :16383]]");

        // 15495 is the slot of `a`.
        client.must("HOTKEYS START METRICS 1 NET SLOTS 3 15495 1 2");
        client.pipeline(&["SET a 1", "SET b 1"]);
        assert_eq!(hot(client, "by-net-bytes").to_string(), "['a', :32]");
        assert_eq!(hot(client, "selected-slots").to_string(), "[[:1, :2], [:15495]]");
        check(client, &[("HOTKEYS STOP", "+OK"), ("HOTKEYS RESET", "+OK"), ("HOTKEYS GET", "nil")]);

        client.must("HOTKEYS START METRICS 1 CPU DURATION 1");
        assert!(holds_within(LIMIT, || hot(client, "tracking-active").integer() == 0));
    });
}

#[test]
fn modules_cannot_be_loaded() {
    let server = Server::slotcore(&["--enable-module-command", "yes"]);
    let refused = "-ERR slotcore does not support modules";
    let rows = [("MODULE LOAD a.so", refused), ("MODULE UNLOAD a", refused), ("MODULE HELP", "?")];
    check(&mut server.connect(), &rows);
}

#[test]
fn a_cancelled_snapshot_leaves_no_file_and_no_error() {
    let server = Server::slotcore(&["--save", "", "--rdb-key-save-delay", "100000"]);
    let client = &mut server.connect();
    client.pipeline(&(0..1000).map(|number| format!("SET key:{number} 1")).collect::<Vec<_>>());
    let none = "-ERR Background saving is currently not in progress or scheduled";
    check(client, &[("BGSAVE CANCEL", none), ("BGSAVE", "+Background saving started")]);
    check(client, &[("BGSAVE CANCEL", "+Background saving cancelled")]);
    assert!(holds_within(LIMIT, || client.info_number("rdb_bgsave_in_progress") == 0));
    check(
        client,
        &[
            ("BGSAVE CANCEL", none),
            ("MULTI", "+OK"),
            ("BGSAVE", "+QUEUED"),
            ("BGSAVE CANCEL", "+QUEUED"),
            ("EXEC", "[+Background saving scheduled, +Scheduled background saving cancelled]"),
        ],
    );
    assert_eq!(client.info("rdb_last_bgsave_status").as_deref(), Some("ok"));
    assert!(!server.dir.join("dump.rdb").exists());
    check(client, &[("CONFIG SET rdb-key-save-delay 0", "+OK"), ("SAVE", "+OK")]);
}

#[test]
fn info_shows_pauses_subscribers_and_the_cluster() {
    beside(Kind::Valkey, "info_shows_pauses_subscribers_and_the_cluster", &["--cluster-enabled", "yes"], |server| {
        let (client, subscriber) = (&mut server.connect(), &mut server.connect());
        subscriber.must("SUBSCRIBE news");
        assert_eq!(client.info_number("pubsub_clients"), 1);
        assert_eq!(client.info("server_mode").as_deref(), Some("cluster"));
        let pause =
            |client: &mut Client| ["paused_reason", "paused_actions"].map(|field| client.info(field).expect(field));
        assert_eq!(pause(client), ["none", "none"]);
        client.must("CLIENT PAUSE 100000 WRITE");
        assert_eq!(pause(client), ["client_pause", "write"]);
        assert!((1..=100_000).contains(&client.info_number("paused_timeout_milliseconds")));
        client.must("CLIENT UNPAUSE");
        let text = client.must("INFO cluster_info").text();
        assert!(text.starts_with("# Cluster Info\r\ncluster_state:fail\r\n"), "{text}");
        assert!(text.contains("\r\ncluster_voting_nodes_fail:0\r\n"), "{text}");
    });
}

#[test]
fn info_says_why_writes_wait() {
    let server = Server::slotcore(&[]);
    let mut client = server.connect();
    client.must("CLIENT PAUSE 100000 WRITE");
    assert_eq!(client.info("write_stalls").as_deref(), Some("client_pause"));
    client.must("CLIENT UNPAUSE");
    assert_eq!(client.info("write_stalls").as_deref(), Some("none"));
}

#[test]
fn exec_has_the_time_of_its_transaction() {
    let server = Server::slotcore(&["--latency-monitor-threshold", "5"]);
    let client = &mut server.connect();
    // Each script takes a millisecond of the node's own clock, so only their sum is slow.
    let script = "local function now() local t = redis.call('TIME') return t[1] * 1e6 + t[2] end \
                  local begun = now() while now() < begun + 1000 do end";
    client.must("MULTI");
    (0..20).for_each(|_| _ = client.cmd(&["EVAL", script, "1", "key"]));
    client.must("EXEC");
    let info = client.must("INFO commandstats latencystats").text();
    let usec = info.split_once("cmdstat_exec:calls=1,usec=").and_then(|(_, rest)| rest.split(',').next());
    assert!(
        usec.unwrap().parse::<u64>().unwrap() >= 19_000 && info.contains("latency_percentiles_usec_exec"),
        "{info}"
    );
    let events = client.must("LATENCY LATEST");
    let event = events.items().iter().find(|event| event.items()[0].text() == "command");
    assert!(event.unwrap().items()[3].integer() >= 19, "{events}");
}

#[test]
fn a_monitor_sees_no_write_that_is_refused_for_memory() {
    crate::support::on_both_with(&["--maxmemory", "1"], |server| {
        let (mut monitor, mut client) = (server.connect(), server.connect());
        monitor.must("MONITOR");
        // These keys are on different cores.
        for line in ["SET a 1", "SET b 1", "SET c 1", "RPUSH d 1", "BLMOVE d e LEFT LEFT 1", "MSET a 1 b 1 c 1"] {
            assert!(client.line(line).to_string().starts_with("-OOM"), "{line}");
        }
        assert!(client.cmd(&["EVAL", "return redis.call('set', KEYS[1], 1)", "1", "a"]).is_error());
        client.must("ECHO end");
        let lines = [(); 2].map(|()| monitor.read().to_string());
        assert!(lines[0].contains("EVAL") && lines[1].contains("ECHO"), "{lines:?}");
    });
}

#[test]
fn exec_has_the_time_of_a_transaction_that_is_split_over_cores() {
    let server = Server::slotcore(&[]);
    let client = &mut server.connect();
    client.pipeline(&["SETBIT a 8000000 1", "SETBIT b 8000000 1", "SETBIT c 8000000 1", "MULTI"]);
    client.pipeline(&["BITCOUNT a", "BITCOUNT b", "BITCOUNT c"].repeat(10));
    client.must("EXEC");
    let info = client.must("INFO commandstats").text();
    let usec = |name: &str| -> u64 {
        let line = info.lines().find(|line| line.starts_with(&format!("cmdstat_{name}:"))).unwrap();
        line.split([',', '=']).nth(3).unwrap().parse().unwrap()
    };
    assert!(usec("bitcount") > 0 && usec("exec") >= usec("bitcount"), "{info}");
    // One of the three keys' cores has taken at least a third of the time. A percentile is rounded.
    let percentiles = client.must("INFO latencystats").text();
    let line = percentiles.lines().find(|line| line.starts_with("latency_percentiles_usec_exec:")).unwrap();
    let highest: f64 = line.rsplit('=').next().unwrap().parse().unwrap();
    assert!(highest >= usec("bitcount") as f64 / 4.0, "{line} {info}");
}
