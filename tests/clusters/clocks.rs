//! Timeouts and delays do not depend on the wall clock.

use std::thread::sleep;
use std::time::Duration;

use crate::cluster::{Cluster, wait_until};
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
