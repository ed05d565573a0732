//! The files in `conf/monitoring`, with promtool and a real Prometheus.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Child;

use nix::sys::signal::Signal;
use serde::Deserialize;

use super::set_aside::scrape_with_copy;
use super::{Scrape, Watched, eventually, get, program, promtool};
use crate::cluster::nodes::{CLUSTER, PATIENT, id_of, join, replicate};
use crate::support::Kind;
use crate::support::ports::free_port;
use crate::support::server::fresh_dir;
use crate::tls::authority::Authority;

const CONFIGURATION: &str = include_str!("../../../conf/monitoring/prometheus.yml");
const RULES: &str = include_str!("../../../conf/monitoring/alerts.yml");
const RULE_TESTS: &str = include_str!("../../../conf/monitoring/alerts-test.yml");
const BOARD: &str = include_str!("../../../conf/monitoring/grafana.json");
const MANUAL: &str = include_str!("../../../docs/guides/monitoring.md");

#[derive(Deserialize)]
struct Board {
    panels: Vec<Panel>,
}

#[derive(Deserialize)]
struct Panel {
    targets: Option<Vec<Target>>,
}

#[derive(Deserialize)]
struct Target {
    expr: String,
}

/// The queries of the board, with values for its variables.
fn board_queries() -> Vec<String> {
    let board: Board = serde_json::from_str(BOARD).expect("the board is JSON");
    let values = [("$job", "slotcore"), ("$cluster", "main"), ("$instance", ".*"), ("$__rate_interval", "1m")];
    let targets = board.panels.into_iter().flat_map(|panel| panel.targets.unwrap_or_default());
    targets.map(|target| values.iter().fold(target.expr, |query, (name, value)| query.replace(name, value))).collect()
}

/// The words of a text that begin with `prefix`, without it.
fn words_after<'a>(prefix: &str, text: &'a str) -> BTreeSet<&'a str> {
    let words = text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
    words.filter_map(|word| word.strip_prefix(prefix)).collect()
}

/// A Prometheus on loopback with the shipped files, but with short intervals. It is killed when it is dropped.
struct Prometheus {
    child: Child,
    port: u16,
    dir: PathBuf,
}

impl Prometheus {
    fn start(nodes: &[&Watched]) -> Prometheus {
        let (dir, port) = (fresh_dir(), free_port());
        let targets: Vec<String> = nodes.iter().map(|node| format!("\"127.0.0.1:{}\"", node.port)).collect();
        let adapt = |line: &str| match line.split_once(": ") {
            Some((key, _)) if key.ends_with("_interval") => format!("{key}: 1s\n"),
            Some((key, _)) if key.ends_with(" targets") => format!("{key}: [{}]\n", targets.join(", ")),
            Some((key, _)) if key.trim() == "for" => format!("{key}: 0s\n"),
            _ => format!("{line}\n"),
        };
        for (name, text) in [("prometheus.yml", CONFIGURATION), ("alerts.yml", RULES)] {
            fs::write(dir.join(name), text.lines().map(adapt).collect::<String>()).expect("a file");
        }
        let mut command = program("prometheus");
        command.args(["--config.file=prometheus.yml", "--storage.tsdb.path=data"]).current_dir(&dir);
        command.arg(format!("--web.listen-address=127.0.0.1:{port}"));
        let child = command.stderr(File::create(dir.join("log")).expect("a log")).spawn();
        Prometheus { child: child.expect("prometheus starts; tools/test installs it"), port, dir }
    }

    /// The status and the JSON of the answer. Status 0 if there is none.
    fn query(&self, query: &str) -> (u16, String) {
        let encoded: String = query.bytes().map(|byte| format!("%{byte:02X}")).collect();
        get(self.port, &format!("/api/v1/query?query={encoded}")).unwrap_or_default()
    }

    fn has_result(&self, query: &str) -> bool {
        self.query(query).1.contains("\"value\"")
    }

    #[track_caller]
    fn expect_result(&self, query: &str) {
        let log = || fs::read_to_string(self.dir.join("log")).unwrap_or_default();
        assert!(eventually(|| self.has_result(query)), "{query}: {:?}\n{}", self.query(query), log());
    }
}

impl Drop for Prometheus {
    fn drop(&mut self) {
        _ = self.child.kill();
        _ = self.child.wait();
        _ = fs::remove_dir_all(&self.dir);
    }
}

#[test]
fn promtool_accepts_the_configuration_and_the_rules_pass_their_tests() {
    promtool(&["check", "config", "prometheus.yml"], "");
    promtool(&["test", "rules", "alerts-test.yml"], "");
    let alerts = words_after("Slotcore", RULES);
    assert_eq!(words_after("Slotcore", RULE_TESTS), alerts, "each alert has a test");
    assert_eq!(words_after("Slotcore", MANUAL), alerts, "each alert is in the manual");
}

/// Two primaries and a replica of the first, with TLS and append-only files.
fn start_cluster(authority: &Authority) -> [Watched; 3] {
    let files = ["--appendonly", "yes", "--appendfsync", "always", "--cluster-ping-interval", "250"];
    let start = |own: &[&str]| authority.node(Kind::Slotcore, &[CLUSTER, PATIENT, &files, own].concat()).server;
    let nodes = [(); 3].map(|()| Watched::start_with(start));
    let [first, second, replica] = nodes.each_ref().map(|node| &node.server);
    join(&[first, second]);
    first.connect().must(&format!("CLUSTER MEET 127.0.0.1 {}", replica.port));
    replicate(&[first, second, replica], replica, first);
    nodes
}

/// Moves 10 slots and one key from the first primary to the second, and opens another slot.
fn move_slots([first, second, _]: &[Watched; 3]) {
    let (mut client, target) = (first.server.connect(), id_of(&second.server));
    // The slot of this key is 3300.
    client.must("SET b 1");
    client.must(&format!("CLUSTER MIGRATESLOTS SLOTSRANGE 3300 3309 NODE {target}"));
    first.expect(&[(r#"migrations_total{direction="out",result="success"}"#, 1.0)]);
    client.must(&format!("CLUSTER SETSLOT 0 MIGRATING {target}"));
}

fn scrape_cluster([first, second, replica]: &[Watched; 3]) -> [Scrape; 3] {
    // Not the lag: pings and acknowledgements both come each second, so every scrape may see one ping outstanding.
    let online = format!("replica_online{{replica=\"127.0.0.1:{}\"}}", replica.server.port);
    [
        first.expect(&[
            ("cluster_ok", 1.0),
            ("cluster_own_slots", 8182.0),
            (r#"cluster_slots{state="ok"}"#, 16384.0),
            (r#"cluster_nodes{role="primary",state="ok"}"#, 2.0),
            (r#"cluster_nodes{role="replica",state="ok"}"#, 1.0),
            (r#"cluster_open_slots{direction="out"}"#, 1.0),
            (r#"migration_slots{direction="out"}"#, 0.0),
            (r#"migration_moved_slots_total{direction="out"}"#, 10.0),
            ("migration_sent_keys_total", 1.0),
            (&online, 1.0),
        ]),
        second.expect(&[(r#"migration_moved_slots_total{direction="in"}"#, 10.0), (r#"db_keys{db="0"}"#, 1.0)]),
        replica.expect(&[("primary", 0.0), ("primary_link_up", 1.0), ("ready", 1.0), ("aof_enabled", 1.0)]),
    ]
}

/// The metrics of a primary that is the only member of its in-sync set.
fn scrape_sync_mode() -> Scrape {
    let node = Watched::start(&[CLUSTER, &["--replication-mode", "sync"]].concat());
    node.server.connect().must("CLUSTER ADDSLOTSRANGE 0 16383");
    let scrape = node.expect(&[("sync_wanted", 1.0), ("sync_on", 1.0), ("sync_set_size", 1.0), ("sync_member", 1.0)]);
    scrape.lint();
    scrape
}

/// The metrics of a member whose group has not formed.
fn scrape_group() -> Scrape {
    let node = Watched::start(&["--group-name", "jobs", "--group-members", "dns:127.0.0.1"]);
    let scrape = node.expect(&[("group_ok", 0.0), ("group_voters", 0.0)]);
    scrape.lint();
    scrape
}

#[test]
fn prometheus_finds_all_metrics_of_a_cluster_and_alerts_when_a_node_is_killed() {
    let authority = Authority::new();
    let nodes = start_cluster(&authority);
    let prometheus = Prometheus::start(&nodes.each_ref());
    move_slots(&nodes);
    let scrapes = scrape_cluster(&nodes);
    scrapes.iter().for_each(Scrape::lint);
    assert_eq!(scrapes[0].sum("core_slots"), 8182.0);
    assert!(scrapes[0].sum("aof_fsync_duration_seconds_count") > 0.0);
    let mut named = &words_after("slotcore_", RULES) | &words_after("slotcore_", BOARD);
    let of_other_modes = [scrape_sync_mode(), scrape_group(), scrape_with_copy()];
    named.retain(|name| scrapes.iter().chain(&of_other_modes).all(|scrape| scrape.values(name).is_empty()));
    assert!(named.is_empty(), "the rules or the board name metrics that do not exist: {named:?}");

    prometheus.expect_result("sum(up) == 3");
    for query in board_queries() {
        let (status, answer) = prometheus.query(&query);
        assert_eq!(status, 200, "{query}: {answer}");
    }
    // The certificates of tests last for a day.
    prometheus.expect_result(r#"ALERTS{alertname="SlotcoreCertificateExpiringNow", certificate="server"}"#);
    prometheus.expect_result("min(slotcore_tls_certificate_expiry_timestamp_seconds) - time() > 80000 < 86401");
    assert!(!prometheus.has_result(r#"ALERTS{alertname=~"Slotcore(Primary|Replica)Down"}"#));

    let [_, primary, replica] = &nodes;
    [primary, replica].into_iter().for_each(|node| node.server.signal(Signal::SIGKILL));
    for (node, alert) in [(primary, "SlotcorePrimaryDown"), (replica, "SlotcoreReplicaDown")] {
        let labels = format!(r#"alertname="{alert}", instance="127.0.0.1:{}", cluster="main""#, node.port);
        prometheus.expect_result(&format!(r#"ALERTS{{alertstate="firing", {labels}}}"#));
    }
}
