//! `/livez` and `/readyz`.

use std::process::Command;

use nix::sys::signal::Signal;

use super::{Scrape, Watched, eventually};
use crate::admin::{ended, program};
use crate::cluster::nodes::{CLUSTER, join, lines, replicate};
use crate::support::check;

fn kill(node: &mut Watched) {
    node.server.signal(Signal::SIGKILL);
    node.server.wait_for_exit();
}

/// Waits for this answer of `/readyz`. `slotcore health --ready` must then say the same.
#[track_caller]
fn expect_readiness(node: &Watched, answer: &str) {
    node.expect_probe("/readyz", answer);
    let mut command = Command::new(program());
    command.args(["health", "--ready", &node.server.address()]).env_remove("REDISCLI_AUTH");
    ended(&mut command, "").must(i32::from(answer != "ready"), &[&format!(" is {answer}")]);
}

#[test]
fn a_node_that_loads_is_alive_and_not_ready() {
    let slow = ["--key-load-delay", "10000", "--loading-process-events-interval-bytes", "1024"];
    let mut node = Watched::start(&[&slow[..], &["--enable-debug-command", "yes"]].concat());
    node.server.connect().pipeline(&["DEBUG POPULATE 20000", "SAVE"]);
    node.expect_probe("/readyz", "ready");
    kill(&mut node);
    node.server.restart();
    expect_readiness(&node, "not ready: the node is loading");
    node.assert_alive();
    assert!(node.expect(&[("loading", 1.0), ("ready", 0.0)]).sum("loading_size_bytes") > 0.0);
}

#[test]
fn the_figures_of_a_core_that_has_stopped_ticking_do_not_age() {
    let node = Watched::start(&["--cores", "3", "--active-cores", "1", "--hz", "100"]);
    let age = |scrape: &Scrape, core: usize| scrape.value(&format!("core_snapshot_age_seconds{{core=\"{core}\"}}"));
    // Cores that tick publish at the same time.
    node.scrape_until(|scrape| age(scrape, 0) > Some(0.5) && age(scrape, 1) > Some(0.5) && age(scrape, 2) == Some(0.0));
    node.expect_probe("/readyz", "ready");
    check(&mut node.server.connect(), &[("CONFIG SET active-cores 3", "+OK")]);
    node.scrape_until(|scrape| age(scrape, 2).is_some_and(|age| age > 0.5));
}

#[test]
fn a_node_with_a_slow_script_is_alive_and_not_ready() {
    let node = Watched::start(&["--busy-reply-threshold", "10"]);
    let (mut runner, mut client) = (node.server.connect(), node.server.connect());
    runner.send(b"EVAL \"while true do end\" 0\r\n");
    node.expect_probe("/readyz", "not ready: core 0 is busy with a slow script");
    node.assert_alive();
    node.expect(&[(r#"core_busy_script{core="0"}"#, 1.0)]);
    check(&mut client, &[("SCRIPT KILL", "+OK")]);
    node.expect_probe("/readyz", "ready");
}

#[test]
fn a_replica_is_ready_only_with_its_link() {
    let primary = Watched::start(&["--requirepass", "secret", "--repl-diskless-sync-delay", "0"]);
    let replica = Watched::start(&["--replicaof", "127.0.0.1", &primary.server.port.to_string()]);
    replica.expect_probe("/readyz", "not ready: the replica is not synchronised");
    replica.assert_alive();
    replica.server.connect().must("CONFIG SET masterauth secret");
    expect_readiness(&replica, "ready");
}

#[test]
fn a_member_is_ready_without_other_shards_and_a_cluster_can_start_node_by_node() {
    let args = [CLUSTER, &["--cluster-node-timeout", "1000", "--cluster-replica-no-failover", "yes"]].concat();
    let [mut first, mut second, mut replica] = [(); 3].map(|()| Watched::start(&args));
    expect_readiness(&first, "not ready: the node is not part of a cluster");
    first.assert_alive();
    join(&[&first.server, &second.server]);
    first.server.connect().must(&format!("CLUSTER MEET 127.0.0.1 {}", replica.server.port));
    replicate(&[&first.server, &second.server, &replica.server], &replica.server, &second.server);
    [&first, &second, &replica].into_iter().for_each(|node| node.expect_probe("/readyz", "ready"));

    kill(&mut second);
    replica.expect_probe("/readyz", "not ready: the replica is not synchronised");
    first.expect(&[("cluster_ok", 0.0), (r#"cluster_slots{state="pfail"}"#, 8192.0), ("ready", 1.0)]);

    // The cluster is running, so the empty replica has no reason to be ready when it finds its primary failing.
    kill(&mut replica);
    replica.server.restart();
    replica.expect(&[(r#"cluster_slots{state="pfail"}"#, 8192.0)]);
    // By then it would be ready in a cold start.
    assert!(eventually(|| replica.server.connect().info_number("uptime_in_seconds") >= 4));
    expect_readiness(&replica, "not ready: the replica is not synchronised");

    [&mut first, &mut replica].into_iter().for_each(kill);
    for node in [&mut replica, &mut first] {
        node.server.restart();
        node.expect_probe("/readyz", "ready");
    }
}

#[test]
fn a_primary_that_returns_is_ready_when_the_others_have_cleared_its_failure() {
    let args = [CLUSTER, &["--cluster-node-timeout", "1500"]].concat();
    let [mut back, second, third] = [(); 3].map(|()| Watched::start(&args));
    join(&[&back.server, &second.server, &third.server]);
    let has_failure = |node: &Watched| lines(&mut node.server.connect()).iter().any(|line| line.flags == "master,fail");
    kill(&mut back);
    assert!(eventually(|| has_failure(&second) && has_failure(&third)));
    back.server.restart();
    back.expect_probe("/readyz", "ready");
    assert!(!has_failure(&second) && !has_failure(&third));
}
