//! The server of the dashboard, without a browser.

use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::http::{Json, request};
use super::{Dashboard, LIMIT, form_cluster, id_of};
use crate::admin::{cluster, ended};
use crate::recipes::manual::Section;
use crate::support::ports::free_port;
use crate::support::{Kind, Server, StopAtEnd, holds_within};
use crate::tls::authority::Authority;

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
        let words = |entry: &Json| Vec::from_iter(entry.at("words").items().iter().map(Json::text)).join(" ");
        for line in [format!("SET {shown} …"), format!("HSET {{{tag}}}small …"), "CONFIG SET …".to_owned()] {
            assert!(log.iter().any(|entry| words(entry) == line), "{line}: {log:?}");
        }
        let clients = dashboard.get(&format!("/api/clients/{id}")).json().at("largest").items();
        assert!(clients.iter().any(|client| client.at("name").text() == "application"), "{clients:?}");
        assert!(clients.iter().any(|client| client.at("name").text() == "slotcore-dashboard"), "{clients:?}");
        let verdict = state.at(&format!("snapshot.shards.{number}.primary.verdict"));
        assert_eq!(verdict.at("is_inferred").text(), (server.kind != Kind::Slotcore).to_string());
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
    let logs = dashboard.get("/api/slow-log").json().items();
    assert!(logs.len() == 3 && logs.iter().all(|part| !part.at("answer").items().is_empty()), "{logs:?}");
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
    for path in ["plan", "move-slots", "add-node", "failover/NODE", "remove-node/NODE"] {
        let path = path.replace("NODE", &server.address());
        let refused = dashboard.post(&format!("/api/{path}"), "");
        assert!(refused.status == 403 && refused.body.contains("--allow-changes"), "{path}: {}", refused.body);
        assert_eq!(dashboard.get(&format!("/api/{path}")).status, 404);
    }
    for path in ["login", "0/keys", "0/value", "0/console"] {
        let refused = dashboard.post(&format!("/api/data/{path}"), "");
        assert!(refused.status == 403 && refused.body.contains("--allow-data"), "{path}: {}", refused.body);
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
    let plan = dashboard.post("/api/plan", "{}").json().at("id").text();
    reshard().must(0, &[]);
    assert!(error_of("/api/move-slots", &format!(r#"{{"plan":"{plan}"}}"#)).contains("the cluster has changed"));

    let plan = dashboard.post("/api/plan/serving", "").json().at("id").text();
    assert!(error_of("/api/rebalance/all", "stale").contains("the cluster has changed"));
    assert_eq!(error_of("/api/rebalance/serving", &plan), "null");
    assert_eq!(dashboard.post("/api/plan/all", "").json().text(), "null");

    let mut replica = servers[3].connect();
    assert!(holds_within(LIMIT, || replica.info("master_link_status").unwrap() == "up"));
    replica.must("CONFIG SET masteruser nobody masterauth wrong");
    replica.must("CLIENT KILL TYPE master");
    assert!(holds_within(LIMIT, || replica.info("master_link_status").unwrap() == "down"));
    assert!(error_of(&format!("/api/failover/{}", ids[3]), "").contains("has no link"));
}

#[test]
fn a_group_fails_over_to_the_chosen_member() {
    let members = [(); 3].map(|()| {
        let options = format!(
            "--group-name jobs --group-members dns:127.0.0.1 --group-port {} --repl-diskless-sync-delay 0",
            free_port()
        );
        Server::slotcore(&options.split(' ').collect::<Vec<_>>())
    });
    let hosts = members.each_ref().map(Server::address).join(",");
    members.iter().for_each(|member| _ = member.connect().must(&format!("CONFIG SET group-members hosts:{hosts}")));
    let dashboard = Dashboard::start(&members[0], &["--allow-changes"]);
    let is_linked = |node: &Json| node.at("replication.is_link_up").text() == "true";
    let state = dashboard.wait_for("two replicas", |state| {
        state.at("snapshot.shards.0.replicas").items().into_iter().filter(is_linked).count() == 2
    });
    let chosen = state.at("snapshot.shards.0.replicas.1.id").text();
    dashboard.post(&format!("/api/failover/{chosen}"), "").json();
    let state = dashboard.wait_for("the end", |state| state.at("change.is_running").text() == "false");
    assert_eq!(state.at("change.error").text(), "null");
    dashboard.wait_for("the new primary", |state| state.at("snapshot.shards.0.primary.id").text() == chosen);
}

#[test]
fn beyond_loopback_it_asks_for_a_password_that_it_prints() {
    let server = Server::slotcore(&[]);
    let dashboard = Dashboard::start(&server, &["--listen", "0.0.0.0:0"]);
    for path in ["state/0".to_owned(), format!("clients/{}", server.address())] {
        assert_eq!(request(&dashboard.address, &format!("GET /api/{path}"), &[], "").status, 401);
    }
    assert_eq!(dashboard.post("/api/login", "").status, 401);
    let password = dashboard.greeting.split("password ").nth(1).unwrap().split(',').next().unwrap();
    let token = format!("Bearer {}", dashboard.post("/api/login", password).json().text());
    assert_eq!(request(&dashboard.address, "GET /api/state/0", &[("Authorization", &token)], "").status, 200);
}

#[test]
fn a_dashboard_that_logs_in_to_its_nodes_needs_a_login_on_loopback_too() {
    let server = Server::slotcore(&["--requirepass", "word"]);
    let file = server.dir.join("password");
    std::fs::write(&file, "word").unwrap();
    let command = || Dashboard::command(&server.address(), &[]);
    let dashboards = [
        Dashboard::start(&server, &["-a", "word"]),
        Dashboard::spawn(command().env("REDISCLI_AUTH", "word")),
        Dashboard::spawn(command().env("SLOTCORE_PASSWORD_FILE", &file)),
    ];
    for dashboard in dashboards {
        let origin = format!("http://{}", dashboard.address);
        for start in ["GET /api/state/0", "GET /api/slow-log", "POST /api/largest-keys"] {
            assert_eq!(request(&dashboard.address, start, &[("Origin", &origin)], "").status, 401, "{start}");
        }
        assert_eq!(dashboard.get("/api/state/0").status, 200);
    }
    // The log of a dashboard with a chosen password lets nobody in.
    let chosen = Dashboard::spawn(command().env("REDISCLI_AUTH", "word").env("DASHBOARD_PASSWORD", "chosen"));
    assert!(!chosen.greeting.contains("token") && chosen.get("/api/state/0").status == 401, "{}", chosen.greeting);
}

#[test]
fn a_client_certificate_counts_as_a_login_to_the_nodes() {
    let authority = Authority::new();
    let node = authority.node(Kind::Slotcore, &["--tls-auth-clients", "optional"]);
    let [ca, certificate, key] = ["ca.crt", "node.crt", "node.key"].map(|file| authority.path(file));
    for (identity, status) in [(&[][..], 200), (&["--cert", &certificate, "--key", &key], 401)] {
        let options = [&["--tls", "--cacert", &ca], identity].concat();
        let dashboard = Dashboard::spawn(&mut Dashboard::command(&format!("127.0.0.1:{}", node.tls_port), &options));
        assert_eq!(request(&dashboard.address, "GET /api/state/0", &[], "").status, status);
    }
}

#[test]
fn it_waits_for_its_node_and_follows_a_changed_password() {
    let mut server = Server::slotcore(&["--requirepass", "old"]);
    let file = server.dir.join("password");
    std::fs::write(&file, "old").unwrap();
    server.signal(Signal::SIGKILL);
    server.wait_for_exit();
    let mut command = Dashboard::command(&server.address(), &["--wait", "--login-file", file.to_str().unwrap()]);
    let dashboard = Dashboard::spawn(command.env("SLOTCORE_PASSWORD_FILE", &file));
    let log_in = |password| format!("Bearer {}", dashboard.post("/api/login", password).json().text());
    let state = |token: &str| request(&dashboard.address, "GET /api/state/0", &[("Authorization", token)], "");
    let old_token = log_in("old");
    assert!(holds_within(LIMIT, || statuses(&state(&old_token).json()) == ["unreachable"]));
    server.restart();
    assert!(holds_within(LIMIT, || statuses(&state(&old_token).json()) == ["up"]));

    std::fs::write(&file, "new").unwrap();
    assert_eq!(dashboard.post("/api/login", "old").status, 401);
    let token = log_in("new");
    assert_eq!(state(&old_token).status, 401);
    let ask = || {
        request(
            &dashboard.address,
            &format!("GET /api/slow-log/{}", server.address()),
            &[("Authorization", &token)],
            "",
        )
    };
    assert_eq!(ask().status, 200, "the node still has the old password");
    server.connect().pipeline(&["AUTH old", "CONFIG SET requirepass new"]);
    assert_eq!(ask().status, 200);
}

#[test]
fn a_node_joins_gets_chosen_slots_and_leaves() {
    let servers = form_cluster(&[Kind::Slotcore; 3], "0");
    let new = Server::slotcore(&["--cluster-enabled", "yes", "--cluster-port", &free_port().to_string()]);
    let dashboard = Dashboard::start(&servers[0], &["--allow-changes"]);
    let error_of = |path: &str, body: &str| {
        dashboard.post(path, body).json();
        dashboard.wait_for("the end", |state| state.at("change.is_running").text() == "false").at("change.error").text()
    };
    let add = |user| format!(r#"{{"address":"{}","account":{{"user":"{user}","password":""}}}}"#, new.address());
    assert!(dashboard.post("/api/add-node", &add("nobody")).body.contains("WRONGPASS"));
    assert_eq!(new.connect().info_number("connected_clients"), 1, "nothing connects for a wrong account");
    servers.iter().for_each(|server| _ = server.connect().must("ACL SETUSER reader on nopass +@all -@admin"));
    new.connect().must("ACL SETUSER reader on nopass +@all");
    assert!(error_of("/api/add-node", &add("reader")).contains("NOPERM"));
    assert_eq!(error_of("/api/add-node", &add("")), "null");

    servers[0].connect().must("SET b 1");
    let move_to = |id: &str| {
        let wish = format!(r#""slots":"3300, 7000-7001","to":"{id}""#);
        let plan = dashboard.post("/api/plan", &format!("{{{wish}}}")).json().at("id").text();
        assert_eq!(error_of("/api/move-slots", &format!(r#"{{{wish},"plan":"{plan}"}}"#)), "null");
    };
    let id = dashboard.id_of(&new);
    move_to(&id);
    assert_eq!(new.connect().must("GET b").text(), "1");
    assert!(dashboard.post("/api/plan", &format!(r#"{{"slots":"9-1","to":"{id}"}}"#)).body.contains("0 to 16383"));
    assert!(error_of(&format!("/api/remove-node/{id}"), "").contains("serves 3 slots"));
    move_to(&id_of(&servers[1]));
    assert_eq!(error_of(&format!("/api/remove-node/{id}"), ""), "null");
    dashboard.wait_for("three nodes", |state| statuses(state).len() == 3);
}

#[test]
fn the_rights_that_the_manual_names_are_enough() {
    let servers = form_cluster(&[Kind::Slotcore; 3], "0");
    let section = Section::of("guides/dashboard.md", "Access");
    let further = ["+cluster|slot-stats", "+hotkeys", "+acl|list"].map(|start| section.quote(start)).join(" ");
    let rules = format!("{} {further}", section.block("+ping").replace('\n', " "));
    servers.iter().for_each(|server| _ = server.connect().must(&format!("ACL SETUSER watcher on >word {rules}")));
    servers[0].connect().must("SET b 1");
    let dashboard = Dashboard::start(&servers[0], &["--user", "watcher", "-a", "word"]);
    dashboard.wait_for("three nodes up", |state| statuses(state) == ["up"; 3]);
    let id = id_of(&servers[0]);
    ["slots", "slow-log", "clients"]
        .into_iter()
        .for_each(|what| _ = dashboard.get(&format!("/api/{what}/{id}")).json());
    assert!(dashboard.get("/api/stalls").json().items().iter().all(|part| part.at("problem").text() == "null"));
    ["largest-keys", "hottest-keys"]
        .into_iter()
        .for_each(|what| _ = dashboard.post(&format!("/api/{what}/{id}"), "").json());
    assert!(servers[0].connect().must("ACL LOG").items().is_empty());
}

/// The calls of a command that have run, or with `rejected_calls` those that were refused.
fn calls_count(server: &Server, command: &str, field: &str) -> u64 {
    let info = server.connect().must("INFO commandstats").text();
    let line = info.lines().find_map(|line| line.strip_prefix(&format!("cmdstat_{command}:"))).unwrap_or_default();
    line.split(',').find_map(|item| item.strip_prefix(&format!("{field}="))?.parse().ok()).unwrap_or(0)
}

fn wait_for_polls(server: &Server, count: u64) {
    let before = calls_count(server, "cluster|nodes", "calls");
    assert!(holds_within(LIMIT, || calls_count(server, "cluster|nodes", "calls") >= before + count));
}

#[test]
fn users_and_functions_are_listed_again_only_when_they_change() {
    let third = if Kind::Valkey.is_there("the dashboard beside Valkey") { Kind::Valkey } else { Kind::Redis };
    let servers = form_cluster(&[Kind::Slotcore, Kind::Redis, third], "0");
    let load = |server: &Server, result: u32| {
        let code = format!("#!lua name=shop\nredis.register_function('f', function() return {result} end)");
        server.connect().cmd(&[b"FUNCTION".as_slice(), b"LOAD", b"REPLACE", code.as_bytes()]);
    };
    for server in &servers {
        server.connect().must("ACL SETUSER webshop on >word ~shop:* +get");
        load(server, 1);
    }
    let dashboard = Dashboard::start(&servers[0], &[]);
    let says = |state: &Json, text: &str| state.at("snapshot.findings").text().contains(text);
    let listings = |server| ["acl|list", "function|list"].map(|command| calls_count(server, command, "calls"));
    for server in &servers {
        wait_for_polls(server, 2);
        let before = listings(server);
        wait_for_polls(server, 2);
        assert!(before == listings(server) && !before.contains(&0), "{before:?}");
        assert!(!says(&dashboard.wait_for("three nodes up", |state| statuses(state) == ["up"; 3]), " differ"));
        server.connect().must("ACL SETUSER webshop +set");
        load(server, 2);
        let details = ["other rules or passwords for 'webshop'", "other code in 'shop'"];
        let texts = details.map(|detail| format!("On {}: {detail}.", server.address()));
        dashboard.wait_for("both findings", |state| texts.iter().all(|text| says(state, text)));
        server.connect().must("ACL SETUSER webshop reset on >word ~shop:* +get");
        load(server, 1);
        assert!(holds_within(LIMIT, || listings(server).iter().zip(before).all(|(now, then)| *now >= then + 2)));
    }
}

#[test]
fn a_listing_that_a_node_refuses_is_not_asked_for_with_each_poll() {
    let server = Server::slotcore(&[]);
    server.connect().must("ACL SETUSER watcher on >word +@all -acl");
    let dashboard = Dashboard::start(&server, &["--user", "watcher", "-a", "word"]);
    let wait_for_polls = || {
        let before = calls_count(&server, "ping", "calls");
        assert!(holds_within(LIMIT, || calls_count(&server, "ping", "calls") >= before + 2));
    };
    let refusals = || ["acl|list", "acl|users"].map(|command| calls_count(&server, command, "rejected_calls"));
    wait_for_polls();
    let before = refusals();
    server.connect().must("ACL SETUSER other");
    wait_for_polls();
    assert!(before == refusals() && !before.contains(&0), "{before:?}");
    dashboard.wait_for("the node up", |state| statuses(state) == ["up"]);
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

#[test]
fn a_pause_of_all_requests_is_named_while_it_lasts() {
    for kind in [Kind::Slotcore, Kind::Redis] {
        let server = Server::start(kind, &["--requirepass", "word"]);
        let dashboard = Dashboard::start(&server, &["-a", "word"]);
        server.connect().pipeline(&["AUTH word", "CLIENT PAUSE 600000"]);
        let is_named = |state: &Json| state.at("snapshot.findings.0.title").text().contains("CLIENT PAUSE is in force");
        assert_eq!(statuses(&dashboard.wait_for("the pause", is_named)), ["busy"]);
    }
}

#[test]
fn samples_find_a_list_with_one_large_element_keys_without_a_fixed_place_and_reads_on_replicas() {
    let primary = Server::slotcore(&["--repl-diskless-sync-delay", "0"]);
    let replica = Server::slotcore(&["--replicaof", "127.0.0.1", &primary.port.to_string()]);
    let (mut client, mut reader) = (primary.connect(), replica.connect());
    let small = "v".repeat(1000);
    (0..100).for_each(|_| _ = client.cmd(&["RPUSH", "list", &small]));
    client.cmd(&["RPUSH", "list", &"v".repeat(2 << 20)]);
    client.pipeline(&["XGROUP CREATE jobs group $ MKSTREAM", "WAIT 1 0"]);
    let dashboard = Dashboard::start(&primary, &[]);
    dashboard.wait_for("both nodes", |state| statuses(state) == ["up"; 2]);
    assert!(dashboard.post("/api/largest-keys", "").json().at("0.answer.keys.0.memory_bytes").number() > Some(2e6));

    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _stop = StopAtEnd(&stop);
        scope.spawn(|| {
            holds_within(LIMIT, || {
                client.pipeline(&["XREADGROUP GROUP group me STREAMS jobs >", "LMPOP 1 queue LEFT", "SET written 1"]);
                reader.must("OBJECT ENCODING list");
                stop.load(Ordering::Relaxed)
            })
        });
        let names = |part: &Json| {
            let mut names = Vec::from_iter(part.at("answer.keys").items().iter().map(|key| key.at("name").text()));
            names.sort();
            names.join(" ")
        };
        let hottest = || Vec::from_iter(dashboard.post("/api/hottest-keys", "").json().items().iter().map(names));
        let estimates = || {
            let parts = dashboard.post("/api/hottest-keys", "").json().items();
            Vec::from_iter(parts.iter().map(|part| part.at("answer.is_estimate").text()))
        };
        for is_estimate in ["false", "true"] {
            assert!(holds_within(LIMIT, || hottest() == ["jobs queue written", "list"]), "{:?}", hottest());
            assert_eq!(estimates(), [is_estimate, "true"]);
            // The results of an operator's session must stay, so MONITOR is used from now on.
            primary.connect().pipeline(&["HOTKEYS START METRICS 1 NET", "HOTKEYS STOP"]);
        }
        assert_eq!(primary.connect().must("HOTKEYS GET").items().len(), 1);
    });
}
