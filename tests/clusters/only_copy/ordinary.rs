//! Restarts, failovers, slot moves and lagging replicas set nothing aside.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;

use super::{SAVE_POINTS, STANDALONE, reasons, with_files};
use crate::cluster::script::sleep_ms;
use crate::cluster::{Cluster, Node, PORT, slot_of, tool, wait_until};
use crate::run::simulate;

const ROUNDS_COUNT: usize = 20;

/// How a primary and its replica change their roles.
#[derive(Clone, Copy, PartialEq)]
enum Mode {
    Cluster,
    Group,
    /// The test sends what Sentinel sends.
    Sentinel,
}

/// Nodes of which one takes the writes of the key `counter`.
struct Deployment {
    mode: Mode,
    cluster: Cluster,
    /// Those that have the key.
    shard: Vec<Node>,
}

impl Deployment {
    /// Twelve seeds in a row have all modes with both kinds of files, and with one and two cores.
    fn start(seed: u64, options: &str) -> Deployment {
        let (mode, options) =
            ([Mode::Cluster, Mode::Group, Mode::Sentinel][seed as usize % 3], with_files(seed, options));
        let (cluster, shard) = match mode {
            Mode::Cluster => (Cluster::joined(3, &[usize::from(slot_of("counter")) * 3 / 16384], &options), vec![1, 3]),
            Mode::Group => (Cluster::group(3, 1, &options), vec![0, 1]),
            Mode::Sentinel => (Cluster::unjoined(2, &format!("{STANDALONE} {options}")), vec![0, 1]),
        };
        let shard = shard.into_iter().map(|index| cluster.node(index)).collect();
        let deployment = Deployment { mode, cluster, shard };
        deployment.demote(&deployment.shard[1], &deployment.shard[0]);
        deployment
    }

    /// Waits until the shard has a primary and a replica that is linked to it, and returns them.
    fn roles(&self) -> (Node, Node) {
        match self.mode {
            Mode::Cluster => self.cluster.wait_until_settled(),
            Mode::Group => _ = self.cluster.wait_for_group(),
            Mode::Sentinel => {}
        }
        let is_linked = |node: &Node| node.info("master_link_status") == "up";
        wait_until("a replica is linked", || self.shard.iter().filter(|node| is_linked(node)).count() == 1);
        let at = usize::from(is_linked(&self.shard[0]));
        (self.shard[at].clone(), self.shard[1 - at].clone())
    }

    fn demote(&self, node: &Node, primary: &Node) {
        if self.mode == Mode::Sentinel {
            node.must(&format!("REPLICAOF {} {PORT}", primary.host.ip()));
        }
    }

    fn fail_over(&self) {
        let (primary, replica) = self.roles();
        sleep_ms(300);
        match self.mode {
            Mode::Cluster => replica.take_over(),
            Mode::Group => _ = primary.must("FAILOVER"),
            // Sentinel does not pause the primary, so it takes some writes that are lost.
            Mode::Sentinel => {
                replica.must("REPLICAOF NO ONE");
                sleep_ms(300);
                self.demote(&primary, &replica);
            }
        }
        wait_until("the replica takes over", || replica.info("role") == "master");
    }

    /// Runs `steps` while a client writes, and then checks that no process has set anything aside.
    fn live(&self, steps: impl FnOnce()) {
        let is_over = Arc::new(AtomicBool::new(false));
        let (shard, has_ended) = (self.shard.clone(), is_over.clone());
        // As a client library, it stays with one node while that takes its writes.
        let writer = thread::spawn(move || {
            let mut at = 0;
            while !has_ended.load(Relaxed) {
                let is_primary = shard[at].try_ask("INCR counter").is_ok_and(|reply| !reply.is_error());
                at ^= usize::from(!is_primary);
                sleep_ms(50);
            }
        });
        steps();
        let (primary, replica) = self.roles();
        is_over.store(true, Relaxed);
        writer.join().unwrap();
        replica.wait_for_data_of(&primary);
        assert!(primary.must("GET counter").text().parse::<u64>().unwrap() > 10);
        self.shard.iter().for_each(|node| _ = node.must("SAVE"));
        self.assert_nothing_is_kept();
    }

    fn assert_nothing_is_kept(&self) {
        for node in self.cluster.nodes() {
            assert_eq!(reasons(node.host), [""; 0], "{node}");
        }
    }
}

#[test]
fn rolling_restarts_keep_nothing() {
    simulate(6, |seed| {
        let deployment = Deployment::start(seed, "");
        deployment.live(|| {
            for _ in 0..ROUNDS_COUNT / 2 {
                for _ in 0..2 {
                    let (primary, replica) = deployment.roles();
                    replica.shut_down();
                    replica.restart();
                    deployment.demote(&replica, &primary);
                    deployment.fail_over();
                }
            }
        });
    });
}

#[test]
fn restarts_of_a_primary_keep_nothing() {
    simulate(6, |seed| {
        let deployment = Deployment::start(seed, "");
        deployment.live(|| {
            for _ in 0..ROUNDS_COUNT {
                let (primary, _) = deployment.roles();
                sleep_ms(200);
                primary.shut_down();
                primary.restart();
            }
        });
    });
}

#[test]
fn planned_failovers_keep_nothing() {
    simulate(6, |seed| {
        let deployment = Deployment::start(seed, "");
        deployment.live(|| (0..ROUNDS_COUNT).for_each(|_| deployment.fail_over()));
    });
}

#[test]
fn kills_of_a_primary_that_end_in_a_failover_keep_nothing() {
    simulate(6, |seed| {
        let deployment = Deployment::start(seed, "");
        deployment.live(|| {
            for round in 0..ROUNDS_COUNT as u64 {
                let (primary, replica) = deployment.roles();
                sleep_ms(500 + 130 * round);
                (round % 3 == 0).then(|| primary.must("SAVE"));
                // The primary has writes that its replica lacks.
                deployment.cluster.isolate(&primary, true);
                sleep_ms(round % 4 * 100);
                primary.kill();
                if deployment.mode == Mode::Sentinel {
                    replica.must("REPLICAOF NO ONE");
                }
                wait_until("the replica takes over", || replica.info("role") == "master");
                sleep_ms(200);
                deployment.cluster.isolate(&primary, false);
                primary.restart();
                deployment.demote(&primary, &replica);
            }
        });
    });
}

#[test]
fn a_replica_that_falls_out_of_the_backlog_keeps_nothing() {
    simulate(6, |seed| {
        let deployment = Deployment::start(seed, "--repl-backlog-size 16kb --cluster-node-timeout 5000");
        deployment.live(|| {
            for round in 0..3 {
                let (primary, replica) = deployment.roles();
                let synchronisations = primary.info("sync_full");
                sleep_ms(500);
                replica.must("SAVE");
                match round {
                    0 => replica.process().pause(),
                    1 => replica.kill(),
                    _ => replica.shut_down(),
                }
                primary.must("CLIENT KILL TYPE replica");
                (0..40).for_each(|_| _ = primary.must(&format!("SET {{counter}}large {}", "x".repeat(10_000))));
                sleep_ms(500);
                if round == 0 {
                    replica.process().resume();
                } else {
                    replica.restart();
                    deployment.demote(&replica, &primary);
                }
                wait_until("the replica gets all data", || primary.info("sync_full") != synchronisations);
            }
        });
    });
}

#[test]
fn a_reshard_keeps_nothing() {
    simulate(8, |seed| {
        let way = ["", "--key-by-key"][seed as usize / 4 % 2];
        // The first node gives all its slots away, and so becomes a replica.
        let cluster = Cluster::unjoined(4, &with_files(seed, ""));
        cluster.join_with(&[Some(0..=9), Some(10..=8000), Some(8001..=16383)], &[0]);
        let [source, target] = cluster.first();
        for key in (0..).map(|number| format!("key-{number}")).filter(|key| slot_of(key) < 10).take(30) {
            source.must(&format!("SET {key} 1"));
        }
        cluster.nodes().iter().for_each(|node| _ = node.must("SAVE"));
        for _ in 0..2 {
            let slots = format!("--from {} --to {} --slots 5", source.id(), target.id());
            tool(&format!("reshard {} {slots} {way} --yes", target.address())).unwrap();
            cluster.wait_until_settled();
        }
        assert_eq!(target.must("DBSIZE").integer(), 30);
        for node in cluster.nodes() {
            wait_until("the node saves", || !node.ask("SAVE").is_error());
            wait_until(&format!("{node} has no copy"), || reasons(node.host).is_empty());
        }
    });
}

#[test]
fn a_stop_after_a_key_by_key_move_keeps_nothing() {
    simulate(2, |seed| {
        let cluster = Cluster::joined(3, &[], SAVE_POINTS);
        let [source, target] = cluster.first();
        let key = (0..).map(|number| format!("key-{number}")).find(|key| slot_of(key) == 0).unwrap();
        source.client().check(&[(&format!("SET {key} 1"), "+OK"), ("SAVE", "+OK")]);
        if seed == 0 {
            let slots = format!("--from {} --to {} --slots 1", source.id(), target.id());
            tool(&format!("reshard {} {slots} --key-by-key --yes", target.address())).unwrap();
        } else {
            source.must(&format!("CLUSTER SETSLOT 0 MIGRATING {}", target.id()));
            source.must("CLUSTER SETSLOT 0 STABLE");
        }
        sleep_ms(2000);
        source.shut_down();
        assert_eq!(reasons(source.host), [""; 0]);
    });
}
