//! A node is put into each state in which it refuses or holds requests. The state must show in INFO, the metrics, the
//! probes, `slotcore health`, the dashboard's page and an alert.

use std::any::Any;
use std::fs;
use std::io::{Read, Write};
use std::process::Command;
use std::sync::Mutex;
use std::time::Duration;

use nix::sys::signal::Signal;
use slotcore::base::verdict::{Impact, Question, Reason};

use super::{Scrape, Watched, eventually, get};
use crate::admin::{ended, program};
use crate::cluster::nodes::{CLUSTER, PATIENT, id_of, join, meet, wait_until_all_agree, wait_until_linked};
use crate::dashboard::Dashboard;
use crate::dashboard::browser::Browser;
use crate::replication::fake::FakePrimary;
use crate::support::client::encode;
use crate::support::server::fresh_dir;
use crate::support::{Server, holds_within, uninterrupted};

const DEBUG: [&str; 2] = ["--enable-debug-command", "yes"];
const SYNC: &[&str] = &["--replication-mode", "sync"];
const FOR_EVER_MS: u32 = 600_000;

/// A node in some state.
struct State {
    node: Watched,
    question: Question,
    /// How the reply to GET or SET begins. `None` if the request is held, served or redirected, or the question is about promotion.
    refusal: Option<&'static str>,
    /// Whatever keeps the node in its state.
    _kept: Box<dyn Any>,
}

fn state(node: Watched, question: Question, refusal: Option<&'static str>, kept: impl Any) -> State {
    State { node, question, refusal, _kept: Box::new(kept) }
}

/// Sends requests without waiting for their replies. Returns the connection.
fn send(node: &Watched, lines: &str) -> impl Any {
    let mut client = node.server.connect();
    client.send(format!("{lines}\r\n").as_bytes());
    client
}

fn with_replica(options: &[&str]) -> (Watched, Server) {
    let primary = Watched::start(&[options, &["--repl-diskless-sync-delay", "0"]].concat());
    let replica = Server::slotcore(&["--replicaof", "127.0.0.1", &primary.server.port.to_string()]);
    wait_until_linked(&replica);
    assert!(eventually(|| primary.server.connect().info("slave0").is_some_and(|line| line.contains("state=online"))));
    (primary, replica)
}

/// A replica of a primary that has sent a snapshot, and then `stream`.
fn replica_after(stream: &[u8], options: &[&str]) -> (Watched, impl Any) {
    let primary = FakePrimary::start();
    let node = Watched::start(&[options, &["--replicaof", "127.0.0.1", &primary.port.to_string()]].concat());
    let mut link = primary.synchronised("k", "v", 100);
    wait_until_linked(&node.server);
    link.send(stream);
    (node, (primary, link))
}

/// A cluster of a primary and a node that has been told to be its replica. `options[0]` are for the watched node.
fn cluster_pair(is_primary_watched: bool, options: [&[&str]; 2]) -> (Watched, Server) {
    let node = Watched::start(&[CLUSTER, options[0]].concat());
    let other = Server::slotcore(&[CLUSTER, options[1]].concat());
    let (primary, empty) = if is_primary_watched { (&node.server, &other) } else { (&other, &node.server) };
    primary.connect().must("CLUSTER ADDSLOTSRANGE 0 16383");
    meet(primary, &[empty]);
    wait_until_all_agree(&[primary, empty]);
    primary.connect().must("SET k v");
    empty.connect().must(&format!("CLUSTER REPLICATE {}", id_of(primary)));
    (node, other)
}

/// `None` for the reasons that are no fault, and for that of a replica which is about to end. A primary that waits at its
/// shutdown says `handover`.
fn enter(reason: Reason) -> Option<State> {
    use Question::{Promotion, Reads, Writes};
    let after = |options: &[&str], lines: &str, question, refusal| {
        let node = Watched::start(&[options, &DEBUG].concat());
        // There are no metrics until each core has run.
        node.scrape_until(|_| true);
        let client = send(&node, lines);
        state(node, question, refusal, client)
    };
    let files = ["--appendonly", "yes", "--appendfsync"];
    Some(match reason {
        Reason::Primary | Reason::Replica | Reason::NoSlots | Reason::NoFailover => return None,
        Reason::ShuttingDown | Reason::Witness => return None,
        Reason::Unconfirmed => {
            let options = ["--group-name", "alone", "--group-members", "dns:127.0.0.1"];
            state(Watched::start(&options), Writes, Some("READONLY"), ())
        }
        Reason::Blocked => after(&[], "DEBUG SLEEP 600", Reads, None),
        Reason::BusyScript => {
            after(&["--busy-reply-threshold", "10"], "EVAL \"while true do end\" 0", Reads, Some("BUSY"))
        }
        Reason::Loading => {
            let slow = ["--key-load-delay", "20000", "--loading-process-events-interval-bytes", "1024"];
            after(&slow, "DEBUG POPULATE 20000\r\nDEBUG RELOAD", Reads, Some("LOADING"))
        }
        Reason::ClusterDown => after(CLUSTER, "CLUSTER ADDSLOTSRANGE 0 16382", Reads, Some("CLUSTERDOWN")),
        Reason::LinkDown => {
            let silent = FakePrimary::start();
            let options = ["--replica-serve-stale-data", "no", "--replicaof", "127.0.0.1", &silent.port.to_string()];
            state(Watched::start(&options), Reads, Some("MASTERDOWN"), silent)
        }
        Reason::NoData => {
            let (node, primary) = cluster_pair(false, [PATIENT, &["--repl-diskless-sync-delay", "600"]]);
            node.expect(&[("may_be_promoted", 0.0)]);
            state(node, Reads, None, primary)
        }
        Reason::Outdated => {
            let (node, primary) = cluster_pair(false, [&["--cluster-replica-validity-factor", "1"], &[]]);
            wait_until_linked(&node.server);
            primary.signal(Signal::SIGKILL);
            state(node, Promotion, None, primary)
        }
        Reason::Unsynchronised => {
            let silent = FakePrimary::start();
            let entered = after(&[], &format!("SET k v\r\nREPLICAOF 127.0.0.1 {}", silent.port), Promotion, None);
            State { _kept: Box::new((silent, entered._kept)), ..entered }
        }
        Reason::Halted => {
            let (node, primary) = replica_after(&encode(&["NOSUCH", "k"]), &[]);
            node.expect(&[("may_be_promoted", 0.0)]);
            state(node, Reads, None, primary)
        }
        Reason::SaveFailed => {
            let node = Watched::start(&["--save", "3600 1"]);
            fs::create_dir(node.server.dir.join("dump.rdb")).unwrap();
            let client = send(&node, "BGSAVE");
            state(node, Writes, Some("MISCONF"), client)
        }
        Reason::AofFailed => after(
            &[&files[..], &["everysec"]].concat(),
            "DEBUG DISK-FAULT WRITE 28\r\nSET k v",
            Writes,
            Some("MISCONF"),
        ),
        Reason::SlowDisk => {
            after(&[&files[..], &["always"]].concat(), "DEBUG DISK-FAULT FSYNC HOLD\r\nSET k v", Writes, None)
        }
        Reason::TooFewReplicas => after(&[], "CONFIG SET min-replicas-to-write 1", Writes, Some("NOREPLICAS")),
        Reason::Paused => after(&[], &format!("CLIENT PAUSE {FOR_EVER_MS} WRITE"), Writes, None),
        Reason::OutOfMemory => after(&[], "CONFIG SET maxmemory 1", Writes, Some("OOM")),
        Reason::Handover => {
            let (node, replica) = with_replica(&["--repl-timeout", "600"]);
            replica.signal(Signal::SIGSTOP);
            let client = send(&node, "SET k v\r\nFAILOVER");
            state(node, Writes, None, (replica, client))
        }
        Reason::CutOff => {
            let (node, replica) = cluster_pair(true, [&["--cores", "2", "--active-cores", "1"], &[]]);
            // Without a replica, nobody could take over.
            node.expect(&[("connected_replicas", 1.0)]);
            let client = send(&node, "DEBUG SLEEP 600");
            state(node, Writes, None, (replica, client))
        }
        Reason::NotInSync => {
            // Its only set names data that it has started without.
            let dir = fresh_dir();
            let stored = include_str!("../../fixtures/sync-map/nodes.conf");
            fs::write(dir.join("nodes.conf"), stored).unwrap();
            let options = [CLUSTER, SYNC, &["--dir", dir.to_str().unwrap()]].concat();
            state(Watched::start(&options), Reads, Some("CLUSTERDOWN"), ())
        }
        Reason::AwaitsSet => {
            let options = [SYNC, &["--cluster-node-timeout", "600000", "--cluster-ping-interval", "250"]].concat();
            let (node, replica) = cluster_pair(true, [&options, &options]);
            node.expect(&[("sync_set_size", 2.0), ("sync_on", 1.0)]);
            replica.signal(Signal::SIGSTOP);
            let client = send(&node, "SET k v");
            state(node, Writes, None, (replica, client))
        }
        Reason::Migration => {
            let options = [CLUSTER, PATIENT].concat();
            let (node, target) = (Watched::start(&options), Server::slotcore(&options));
            join(&[&node.server, &target]);
            node.server.connect().must("SET b 1");
            target.connect().must("DEBUG SLOTMIGRATION PREVENT-FAILOVER 1");
            let request = encode(&["CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", "3300", "3300", "NODE", &id_of(&target)]);
            let mut client = node.server.connect();
            // A job holds writes only for seconds, so the next one follows. The thread ends with the node.
            std::thread::spawn(move || {
                while client.try_send(&request).and_then(|()| client.try_read()).is_ok() {
                    std::thread::sleep(Duration::from_millis(50));
                }
            });
            state(node, Writes, None, target)
        }
        Reason::SlowReplica => {
            let node = Watched::start(&["--repl-diskless-sync-delay", "0", "--repl-diskless-sync", "no"]);
            let (mut replica, mut writer) = (node.server.connect().writer(), node.server.connect());
            replica.write_all(b"SYNC\r\n").unwrap();
            // Both threads end with the node.
            std::thread::spawn(move || {
                while uninterrupted(|| replica.read(&mut [0; 32 << 10])).is_ok_and(|count| count > 0) {
                    std::thread::sleep(Duration::from_millis(20));
                }
            });
            let request = encode(&["SET", "k", &"v".repeat(256 << 10)]);
            std::thread::spawn(move || while writer.try_send(&request).and_then(|()| writer.try_read()).is_ok() {});
            state(node, Writes, None, ())
        }
    })
}

/// Whether some alert fires within ten minutes of this scrape.
fn fires_alert(scrape: &Scrape) -> bool {
    let series =
        |(name, value): (&String, &f64)| format!("      - {{series: 'slotcore_{name}', values: '{value}x10'}}\n");
    // Without `up`, the node would count as gone. Memory and CPU say nothing about the state.
    let is_state =
        |(name, _): &(&String, &f64)| !["memory_", "command_", "core_cpu"].iter().any(|start| name.starts_with(start));
    let rules = concat!(env!("CARGO_MANIFEST_DIR"), "/conf/monitoring/alerts.yml");
    let test = format!(
        "rule_files: [{rules}]\ntests:\n  - interval: 1m\n    input_series:\n      - {{series: up, values: 1x10}}\n{}    \
         promql_expr_test:\n      - expr: group(ALERTS{{alertstate=\"firing\"}})\n        eval_time: 10m\n        \
         exp_samples: [{{labels: '{{}}', value: 1}}]\n",
        scrape.samples.iter().filter(is_state).map(series).collect::<String>()
    );
    let dir = fresh_dir();
    fs::write(dir.join("test.yml"), test).unwrap();
    let output = super::program("promtool").args(["test", "rules"]).arg(dir.join("test.yml")).output().unwrap();
    fs::remove_dir_all(dir).unwrap();
    output.status.success()
}

fn check(reason: Reason, browser: &Mutex<Browser>) {
    let Some(State { node, question, refusal, _kept }) = enter(reason) else { return };
    let (is_yes, [answer_field, reason_field]) = (reason.impact() == Impact::Delay, question.fields());
    let labels =
        format!(r#"impact="{}",question="{}",reason="{}""#, reason.impact().name(), question.name(), reason.code());
    let samples = [(answer_field, f64::from(is_yes)), (&format!("verdict_reason_info{{{labels}}}"), 1.0)];
    let scrape = node.expect(&samples);
    // A core that does not run cannot answer INFO or a request. The page says that the node does not answer.
    let is_silent = matches!(reason, Reason::Blocked | Reason::CutOff);
    let shown = if is_silent { "does not answer" } else { reason.text() };
    if question != Question::Promotion {
        let (status, _) = get(node.port, &format!("/{}", question.name())).unwrap();
        assert_eq!(status, if is_yes { 200 } else { 503 });
    }
    if question != Question::Promotion && !is_silent {
        let mut health = Command::new(program());
        health.args(["health", &format!("--{}", question.name()), &node.server.address()]).env_remove("REDISCLI_AUTH");
        assert!(holds_within(super::LIMIT, || {
            let ended = ended(&mut health, "");
            ended.code == i32::from(!is_yes) && ended.all().contains(shown)
        }));
    }
    if !is_silent && reason != Reason::BusyScript {
        assert!(eventually(|| node.server.connect().info(reason_field).unwrap() == reason.code()));
    }
    if let Some(refusal) = refusal {
        let reply = node.server.connect().line(if question == Question::Reads { "GET k" } else { "SET k v" });
        assert!(reply.raw.starts_with(format!("-{refusal}").as_bytes()), "{reply:?}");
    }
    let dashboard = Dashboard::start(&node.server, &["--wait"]);
    let id = dashboard.id_of(&node.server);
    let browser = browser.lock().unwrap_or_else(|failed| failed.into_inner());
    browser.open(&format!("http://{}/#node/{id}", dashboard.address));
    browser.wait_for_text(if is_silent { ".problem" } else { "#verdict" }, shown);
    drop(browser);
    // The figures of one core can name the reason before those of another one show what an alert needs.
    assert!(fires_alert(&scrape) || eventually(|| fires_alert(&node.expect(&samples))), "no alert fires");
}

#[test]
fn each_state_shows_in_the_verdict_on_the_page_and_in_an_alert() {
    let browser = Mutex::new(Browser::start());
    // Most states only wait. These two take a CPU, so they come alone.
    let is_alone = |reason: &&Reason| matches!(reason, Reason::BusyScript | Reason::SlowReplica);
    std::thread::scope(|scope| {
        for reason in Reason::ALL.iter().filter(|reason| !is_alone(reason)) {
            let thread = std::thread::Builder::new().name(reason.code().to_owned());
            thread.spawn_scoped(scope, || check(*reason, &browser)).unwrap();
        }
    });
    Reason::ALL.iter().filter(is_alone).for_each(|reason| check(*reason, &browser));
}

#[test]
fn a_node_that_refuses_each_large_value_takes_no_writes_until_it_has_room() {
    let node = Server::slotcore(&[]);
    let (mut client, value) = (node.connect(), "v".repeat(8 << 20));
    let limit_bytes = client.info_number("used_memory") + (4 << 20);
    client.must(&format!("CONFIG SET maxmemory {limit_bytes}"));
    assert!(eventually(|| {
        let mut client = node.connect();
        client.must("DEL k");
        client.cmd(&["SET", "k", &value]).raw.starts_with(b"-OOM")
            && client.info("takes_writes_reason").unwrap() == "out-of-memory"
    }));
    client.must("CONFIG SET maxmemory 1gb");
    assert!(eventually(|| node.connect().info("takes_writes").unwrap() == "1"));
}

#[test]
fn a_healthy_pair_says_yes_to_all_that_its_roles_allow() {
    let (primary, replica) = with_replica(&[]);
    let answers = |node: &Server| {
        let fields = Question::ALL.into_iter().flat_map(Question::fields);
        fields.map(|field| node.connect().info(field).unwrap()).collect::<Vec<_>>().join(" ")
    };
    assert_eq!(answers(&primary.server), "1 none 1 none 0 primary");
    assert_eq!(answers(&replica), "1 none 0 replica 1 none");
    replica.connect().must("CONFIG SET replica-priority 0 replica-read-only no");
    assert_eq!(answers(&replica), "1 none 1 none 0 no-failover");
    primary.expect_probe("/writes", "takes writes");
    assert_eq!(answers(&Server::slotcore(CLUSTER)), "0 no-slots 0 no-slots 0 primary");
}
