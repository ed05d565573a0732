//! Wall clocks that jump, and keys that expire at a bad moment.

use std::thread::sleep;
use std::time::Duration;

use crate::cluster::{Cluster, wait_until};
use crate::linux::Disk;
use crate::run::simulate;

const HOUR_MS: i64 = 3_600_000;

#[test]
fn a_clock_that_goes_back_delays_no_full_synchronisation() {
    simulate(1, |_| {
        let cluster = Cluster::create(3, 1, "--repl-diskless-sync-delay 2");
        let primary = cluster.node(0);
        primary.client().ask_all(&["DEBUG CHANGE-REPL-ID", "CLIENT KILL TYPE replica"]);
        wait_until("the replica waits", || primary.ask("INFO replication").text().contains("wait_bgsave"));
        primary.host.shift_clock(-HOUR_MS);
        cluster.wait_until_settled();
    });
}

#[test]
fn a_clock_that_goes_ahead_closes_no_connection_and_prevents_no_failover() {
    simulate(1, |_| {
        let cluster = Cluster::create(3, 1, "--timeout 60");
        let primary = cluster.node(0);
        let (replica, mut client) = (cluster.replica_of(&primary), primary.client());
        assert_eq!(client.ask("PING"), "+PONG");
        cluster.nodes().iter().for_each(|node| node.host.shift_clock(HOUR_MS));
        sleep(Duration::from_secs(2));
        assert_eq!(client.ask("PING"), "+PONG");
        assert!(!replica.process().output().contains("Connection with master lost"));
        primary.kill();
        sleep(Duration::from_millis(100));
        replica.host.shift_clock(HOUR_MS);
        wait_until("the replica takes over", || replica.is_primary());
    });
}

/// While core 0 is silent, the other cores hold writes and keep expired keys.
#[test]
fn a_write_that_has_waited_for_core_0_removes_the_expired_keys_that_it_reads() {
    simulate(3, |_| {
        let cluster = Cluster::create(3, 1, "--cores 2 --active-cores all --cluster-node-timeout 15000");
        let primary = cluster.node(0);
        let replica = cluster.replica_of(&primary);
        primary.client().ask_all(&["DEBUG SLOT-CORE 0 1", "DEBUG SET-ACTIVE-EXPIRE 0"]);
        // Some of them are on core 1.
        let mut clients = [0, 1, 2, 3].map(|number| (format!("{{06S}}{number}"), primary.client()));
        for (key, client) in &mut clients {
            client.ask_all(&[format!("SADD {key}:old a"), format!("SADD {key} b"), format!("PEXPIRE {key}:old 100")]);
        }
        primary.host.set_disk(Disk { sync_delay_max: Duration::from_secs(3), ..Disk::default() });
        let mut administrator = primary.client();
        administrator.send(&["CLUSTER SAVECONFIG"]).unwrap();
        sleep(Duration::from_secs(1));
        for (key, client) in &mut clients {
            client.send(&[format!("SUNIONSTORE {key} {key} {key}:old")]).unwrap();
        }
        for (key, client) in &mut clients {
            assert_eq!(client.receive().unwrap(), ":1");
            assert_eq!(client.ask("WAIT 1 0"), ":1");
            assert_eq!(replica.client().ask_all(&["READONLY", &format!("SCARD {key}")])[1], ":1");
        }
    });
}

#[test]
fn pfcount_removes_no_key_on_a_replica_whose_clock_is_ahead() {
    simulate(1, |_| {
        let cluster = Cluster::create(3, 1, "");
        let replica = cluster.replica_of(&cluster.node(0));
        cluster.node(0).client().ask_all(&["PFADD {06S} a", "EXPIRE {06S} 60", "WAIT 1 0"]);
        replica.host.shift_clock(HOUR_MS);
        sleep(Duration::from_secs(1));
        assert_eq!(replica.client().ask_all(&["READONLY", "PFCOUNT {06S}", "DBSIZE"]), ["+OK", ":0", ":1"]);
    });
}

#[test]
fn a_clock_that_goes_back_does_not_delay_the_snapshot_after_a_failed_one() {
    simulate(1, |_| {
        let [node] = Cluster::joined(1, &[], "--save \"1 1\"").first();
        node.host.set_disk(Disk { write_error_chance: 1.0, ..Disk::default() });
        wait_until("writes are refused", || node.refuses("INCR a", "MISCONF"));
        node.host.shift_clock(-HOUR_MS);
        node.host.set_disk(Disk::default());
        wait_until("writes are accepted", || !node.ask("INCR a").is_error());
    });
}
