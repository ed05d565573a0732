//! The server of the dashboard, without a browser.

use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::http::{Json, request};
use super::{Dashboard, LIMIT, form_cluster, id_of};
use crate::admin::{cluster, ended};
use crate::support::{Kind, Server, StopAtEnd, holds_within};

fn statuses(state: &Json) -> Vec<String> {
    let nodes = |shard: &Json| [vec![shard.at("primary")], shard.at("replicas").items()].concat();
    state.at("snapshot.shards").items().iter().flat_map(nodes).map(|node| node.at("status").text()).collect()
}

#[test]
fn nodes_of_slotcore_redis_and_valkey_show_with_their_details() {
    let third = if Kind::Valkey.is_there("the dashboard beside Valkey") { Kind::Valkey } else { Kind::Redis };
    let servers = form_cluster(&[Kind::Slotcore, Kind::Redis, third], "0");
    let dashboard = Dashboard::start(&servers[1], &[]);
    let state = dashboard.wait_for("three nodes up", |state| statuses(state) == ["up"; 3]);
    // These hash tags belong to the first, second and third shard.
    for (number, (server, (tag, slot))) in servers.iter().zip([("b", 3300), ("c", 7365), ("a", 15495)]).enumerate() {
        let program = state.at(&format!("snapshot.shards.{number}.primary.stats.server")).text().to_lowercase();
        assert!(program.starts_with(&format!("{:?} ", server.kind).to_lowercase()), "{program}");
        let (mut client, id) = (server.connect(), id_of(server));
        let large = [format!("{{{tag}}}\n").as_bytes(), b"\xff"].concat();
        client.must("CLIENT SETNAME application");
        client.must("CONFIG SET slowlog-log-slower-than 0");
        client.cmd(&[b"SET".as_slice(), &large, &vec![b'v'; 100_000]]);
        client.must(&format!("HSET {{{tag}}}small f v"));
        client.must("CONFIG SET slowlog-log-slower-than -1");
        let shown = format!(r"{{{tag}}}\x0a\xff");

        let keys = dashboard.get(&format!("/api/slots/{id}")).json().at("keys").items();
        assert_eq!((keys.len(), keys[slot].number(), keys[slot + 1].number()), (16384, Some(2.0), Some(0.0)));
        assert_eq!(keys[(slot + 8192) % 16384].number(), None);
        let log = dashboard.get(&format!("/api/slow-log/{id}")).json().items();
        assert!(log.iter().any(|entry| entry.at("words.1").text() == shown), "{log:?}");
        let clients = dashboard.get(&format!("/api/clients/{id}")).json().at("largest").items();
        assert!(clients.iter().any(|client| client.at("name").text() == "application"), "{clients:?}");
        let largest = dashboard.post(&format!("/api/largest-keys/{id}"), "").json();
        assert_eq!(["sampled", "keys.0.name", "keys.1.kind"].map(|at| largest.at(at).text()), ["2", &shown, "hash"]);

        let stop = AtomicBool::new(false);
        std::thread::scope(|scope| {
            let _stop = StopAtEnd(&stop);
            scope.spawn(|| {
                holds_within(LIMIT, || {
                    client.cmd(&[b"SET".as_slice(), &large, &vec![b'v'; 100_000]]);
                    stop.load(Ordering::Relaxed)
                })
            });
            let hottest = || dashboard.post(&format!("/api/hottest-keys/{id}"), "").json().at("keys.0.name").text();
            assert!(holds_within(LIMIT, || hottest() == shown));
            let requests = format!("snapshot.shards.{number}.primary.stats.load.requests_per_s");
            dashboard.wait_for("requests", |state| state.at(&requests).number() > Some(0.0));
        });
    }
    dashboard
        .wait_for("no requests but its own", |state| state.at("snapshot.load.requests_per_s").number() == Some(0.0));
}

#[test]
fn a_standalone_replica_leads_to_its_primary_and_a_stopped_node_holds_up_nothing() {
    let options = ["--requirepass", "word", "--masterauth", "word", "--repl-diskless-sync-delay", "0"];
    let primary = Server::slotcore(&options);
    let replica = Server::slotcore(&[&options[..], &["--replicaof", "127.0.0.1", &primary.port.to_string()]].concat());
    ended(&mut Dashboard::command(&replica.address(), &[]), "").must(1, &["NOAUTH", "REDISCLI_AUTH"]);
    let dashboard = Dashboard::start(&replica, &["-a", "word"]);
    let lag = "snapshot.shards.0.replicas.0.replication.lag_bytes";
    let state =
        dashboard.wait_for("in sync", |state| statuses(state) == ["up"; 2] && state.at(lag).number() == Some(0.0));
    assert_eq!(state.at("snapshot.shards.0.primary.id").text(), primary.address());

    primary.signal(Signal::SIGSTOP);
    let state = dashboard.wait_for("a silent primary", |state| statuses(state) == ["unreachable", "up"]);
    assert_eq!(state.at("snapshot.findings.0.severity").text(), "critical");
    dashboard.get(&format!("/api/slow-log/{}", replica.address())).json();
    primary.signal(Signal::SIGCONT);
    dashboard.wait_for("both up", |state| statuses(state) == ["up"; 2]);
}

#[test]
fn it_only_reads_and_refuses_foreign_hosts_origins_and_nodes() {
    let (server, other) = (Server::slotcore(&[]), Server::slotcore(&[]));
    let mut dashboard = Dashboard::start(&server, &[]);
    let status = |start, headers: &[_]| request(&dashboard.address, start, headers, "").status;
    assert_eq!(status("GET /api/state/0", &[("Host", "other.example")]), 421);
    // A host name stands for a proxy, so it needs a login.
    let proxied = Dashboard::start(&server, &["--allow-host", "Ops.Example"]);
    assert_eq!(request(&proxied.address, "GET /api/state/0", &[("Host", "ops.example:80")], "").status, 401);
    assert_eq!(status("POST /api/login", &[("Origin", "http://other.example")]), 403);
    assert_eq!(status("POST /api/login", &[]), 403);
    assert!(dashboard.get("/").head.contains("content-security-policy: default-src 'none'"));
    for path in ["plan/all".to_owned(), "rebalance/all".to_owned(), format!("failover/{}", server.address())] {
        let refused = dashboard.post(&format!("/api/{path}"), "");
        assert!(refused.status == 403 && refused.body.contains("--allow-changes"), "{path}: {}", refused.body);
        assert_eq!(dashboard.get(&format!("/api/{path}")).status, 404);
    }
    assert_eq!(dashboard.get(&format!("/api/clients/{}", other.address())).status, 404);
    assert_eq!(dashboard.get("/../Cargo.toml").status, 404);

    // Connections that send nothing do not keep others out.
    let _idle: Vec<TcpStream> = (0..200).map(|_| TcpStream::connect(&dashboard.address).unwrap()).collect();
    assert_eq!(dashboard.get("/").status, 200);
    kill(Pid::from_raw(dashboard.child.id().cast_signed()), Signal::SIGTERM).unwrap();
    assert_eq!(dashboard.child.wait().unwrap().code(), Some(0));
}

#[test]
fn a_stale_plan_and_a_replica_without_a_link_change_nothing() {
    let servers = form_cluster(&[Kind::Slotcore; 6], "1");
    let (entry, ids) = (servers[0].address(), servers.iter().map(id_of).collect::<Vec<_>>());
    cluster(&["set-timeout", &entry, "60000"]);
    let dashboard = Dashboard::start(&servers[0], &["--allow-changes"]);
    let error_of = |path: &str, body: &str| {
        dashboard.post(path, body).json();
        dashboard.wait_for("the end", |state| state.at("change.is_running").text() == "false").at("change.error").text()
    };
    let reshard = || cluster(&["reshard", &entry, "--from", &ids[0], "--to", &ids[1], "--slots", "300", "--yes"]);
    reshard().must(0, &[]);
    let plan = dashboard.post("/api/plan/serving", "").json().at("id").text();
    reshard().must(0, &[]);
    assert!(error_of("/api/rebalance/serving", &plan).contains("the cluster has changed"));

    let mut replica = servers[3].connect();
    assert!(holds_within(LIMIT, || replica.info("master_link_status").unwrap() == "up"));
    replica.must("CONFIG SET masteruser nobody masterauth wrong");
    replica.must("CLIENT KILL TYPE master");
    assert!(holds_within(LIMIT, || replica.info("master_link_status").unwrap() == "down"));
    assert!(error_of(&format!("/api/failover/{}", ids[3]), "").contains("has no link"));
}

#[test]
fn beyond_loopback_it_asks_for_a_password_that_it_prints() {
    let server = Server::slotcore(&[]);
    let dashboard = Dashboard::start(&server, &["--listen", "0.0.0.0:0"]);
    for path in ["state/0".to_owned(), format!("clients/{}", server.address())] {
        assert_eq!(dashboard.get(&format!("/api/{path}")).status, 401);
    }
    assert_eq!(dashboard.post("/api/login", "").status, 401);
    let password = dashboard.greeting.split("password ").nth(1).unwrap().split(',').next().unwrap();
    let token = format!("Bearer {}", dashboard.post("/api/login", password).json().text());
    assert_eq!(request(&dashboard.address, "GET /api/state/0", &[("Authorization", &token)], "").status, 200);
}

#[test]
fn a_start_that_cannot_work_says_why() {
    let (server, taken) = (Server::slotcore(&[]), TcpListener::bind("127.0.0.1:0").unwrap());
    let (node, taken) = (server.address(), taken.local_addr().unwrap().to_string());
    let start = |node, options: &[&str]| ended(&mut Dashboard::command(node, options), "");
    start(&node, &["--listen", &taken]).must(1, &["cannot listen on", "--listen"]);
    start(&node, &["--listen", "everywhere"]).must(2, &["--listen"]);
    start(&node, &["--login-file", "/dev/null"]).must(1, &["has no password"]);
    start(&node, &["--user", "reader"]).must(2, &["--user needs a password"]);
    start("127.0.0.1:1", &[]).must(1, &["127.0.0.1:1 does not answer"]);
    start("no-port", &[]).must(2, &["host:port"]);
}
