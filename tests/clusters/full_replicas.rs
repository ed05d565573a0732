//! A replica whose container is full of memory that is about to return.

use slotcore::base::simulated::set_waste_bytes;
use slotcore::base::system_memory::usable_bytes;

use crate::cluster::script::{sleep_ms, with_cores};
use crate::cluster::{Cluster, Node, wait_until};
use crate::run::simulate;

/// Starts a primary and a replica. Simulated waste fills the containers of all nodes, so only the replica limits its work.
fn primary_and_replica(seed: u64) -> [Node; 2] {
    let cluster = Cluster::unjoined(2, &with_cores(seed, "--cluster-enabled no"));
    let [primary, replica] = cluster.first();
    primary.must("CONFIG SET maxmemory-work 0");
    replica.must(&format!("CONFIG SET maxmemory {} maxmemory-work auto activedefrag yes", usable_bytes().unwrap() / 2));
    replica.must(&format!("REPLICAOF {} {}", primary.address().ip(), primary.address().port()));
    primary.must("SET first 1");
    wait_until("the replica has the key", || replica.ask("EXISTS first") == ":1");
    [primary, replica]
}

/// Leaves about so many bytes of the container free. That is beside the margin for the kernel.
fn leave_free(replica: &Node, free_bytes: usize) {
    let container_bytes = usable_bytes().unwrap() as usize;
    let used_bytes: usize = replica.info("used_memory").parse().unwrap();
    set_waste_bytes(container_bytes - (8 << 20) - used_bytes - free_bytes);
    sleep_ms(120);
}

fn fill_container(replica: &Node) {
    set_waste_bytes(usable_bytes().unwrap() as usize);
    wait_until("the backstop is on", || replica.info("write_stalls") != "none");
}

#[test]
fn a_large_transaction_of_the_primary_waits_only_if_the_container_lacks_room_for_its_copies() {
    simulate(12, |seed| {
        let ([primary, replica], lacks_room) = (primary_and_replica(seed), seed % 6 < 3);
        leave_free(&replica, if lacks_room { 12 << 20 } else { 60 << 20 });
        primary.must("SET small 1");
        sleep_ms(50);
        assert_eq!(replica.ask("DBSIZE"), ":2");
        if seed >= 6 {
            // The transaction arrives whole while the stream is put aside.
            replica.must("CLIENT PAUSE 100 WRITE");
        }
        let script = "for n = 1, 2000 do redis.call('SET', n, string.rep('x', 4000)) end";
        primary.must(&format!("EVAL \"{script}\" 0"));
        sleep_ms(300);
        assert_eq!(replica.ask("DBSIZE"), if lacks_room { ":2" } else { ":2002" });
        set_waste_bytes(1);
        wait_until("the replica has applied it", || replica.ask("DBSIZE") == ":2002");
        assert_eq!(primary.info("sync_full"), "1");
    });
}

#[test]
fn waste_that_never_returns_holds_many_small_writes_for_half_a_second() {
    simulate(3, |seed| {
        let [primary, replica] = primary_and_replica(seed);
        fill_container(&replica);
        primary.client().ask_all(&vec![format!("SET small {}", "x".repeat(2000)); 1000]);
        sleep_ms(200);
        assert_eq!(replica.ask("DBSIZE"), ":1");
        sleep_ms(600);
        assert_eq!(replica.ask("DBSIZE"), ":2");
    });
}

#[test]
fn a_promotion_keeps_the_writes_that_have_waited_for_room() {
    simulate(3, |seed| {
        let [primary, replica] = primary_and_replica(seed);
        fill_container(&replica);
        for _ in 0..20 {
            primary.must("INCR count");
            sleep_ms(2);
        }
        assert_eq!(replica.ask("EXISTS count"), ":0");
        primary.kill();
        replica.must("REPLICAOF NO ONE");
        assert_eq!(replica.ask("GET count").text(), "20");
    });
}
