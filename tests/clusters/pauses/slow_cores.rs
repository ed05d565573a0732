//! A node is as healthy as its slowest core, whichever that is.

use std::time::Duration;

use crate::cluster::script::{PATIENT, sleep_ms};
use crate::cluster::{Client, Cluster, Node, PORT, slot_of, wait_until};
use crate::guards::{Guard, assert_acted, assert_silent};
use crate::linux;
use crate::run::simulate;
use crate::slow_scripts::SPIN;

const CORES: &str = "--cores 3 --active-cores all";

/// A key of this core in the first third of the slots.
fn key_on(core: usize) -> String {
    let fits = |slot: usize| slot < 5000 && slot / 64 % 3 == core;
    (0..).map(|number| format!("k{number}")).find(|key| fits(slot_of(key).into())).unwrap()
}

/// A client of each core, by core.
fn clients_by_core(node: &Node) -> [Client; 3] {
    let (mut observer, mut clients, mut others) = (node.client(), [None, None, None], Vec::new());
    let mut counts = || -> Vec<String> {
        let info = observer.ask("INFO cores").to_string();
        info.split("clients=").skip(1).map(|rest| rest.split(',').next().unwrap().to_owned()).collect()
    };
    sleep_ms(10);
    while clients.iter().any(Option::is_none) {
        let (before, mut client) = (counts(), node.client());
        client.ask("PING");
        let core = counts().iter().zip(before).position(|(now, before)| *now != before).unwrap();
        others.extend(clients[core].replace(client));
    }
    clients.map(Option::unwrap)
}

/// Counts up every 10 ms until a write waits, and returns the last count.
fn count_until_held(writer: &mut Client, key: &str) -> i64 {
    writer.set_timeout(Duration::from_millis(200)).unwrap();
    let replies = (0..200).map_while(|_| writer.try_ask(&format!("INCR {key}")).ok().inspect(|_| sleep_ms(10)));
    let count = replies.last().unwrap().integer();
    writer.set_timeout(Duration::from_secs(30)).unwrap();
    count
}

#[test]
fn writes_wait_while_a_slow_core_keeps_them_from_the_replica() {
    simulate(6, |seed| {
        let is_standalone = seed % 2 == 1;
        let mode = if is_standalone { "--cluster-enabled no" } else { PATIENT };
        let cluster = Cluster::unjoined(2, &format!("{CORES} {mode}"));
        let [primary, replica] = cluster.first();
        match is_standalone {
            true => _ = replica.must(&format!("REPLICAOF {} {PORT}", primary.host.ip())),
            false => cluster.join(&[0]),
        }
        wait_until("the replica follows", || primary.client().ask_all(&["INCR c", "WAIT 1 100"])[1] == ":1");
        let (slow, other) = (seed as usize % 3, (seed as usize + 1) % 3);
        let (mut clients, key) = (clients_by_core(&primary), key_on(other));
        clients[slow].send(&["DEBUG SLEEP 3"]).unwrap();
        let count = count_until_held(&mut clients[other], &key);
        assert!(count <= 45, "{count} writes were acknowledged");
        assert_eq!(clients[other].receive().unwrap().integer(), count + 1);
        replica.wait_for_data_of(&primary);
        // In a cluster, a slow core 0 is cut off as well.
        if is_standalone || slow != 0 {
            assert_acted(Guard::SlowCore, &primary.guards());
        }
    });
}

#[test]
fn a_command_of_a_quarter_second_holds_no_write_and_a_long_one_on_core_0_cuts_the_node_off() {
    simulate(3, |_| {
        let [primary, replica] = Cluster::joined(1, &[0], &format!("{CORES} {PATIENT}")).first();
        let mut clients = clients_by_core(&primary);
        for slow in 0..3 {
            let other = (slow + 1) % 3;
            clients[slow].send(&["DEBUG SLEEP 0.25"]).unwrap();
            for count in 1..=40 {
                assert_eq!(clients[other].ask(&format!("INCR {}", key_on(other))).integer(), count);
                sleep_ms(10);
            }
            assert_eq!(clients[slow].receive().unwrap(), "+OK");
        }
        let guards = primary.guards();
        assert_silent(Guard::SlowCore, &guards);
        assert_silent(Guard::CutOff, &guards);

        clients[0].send(&["DEBUG SLEEP 2"]).unwrap();
        sleep_ms(1000);
        assert_eq!(clients[1].ask(&format!("INCR {}", key_on(1))), ":41");
        assert_acted(Guard::CutOff, &primary.guards());
        replica.wait_for_data_of(&primary);
    });
}

#[test]
fn a_command_that_outlasts_the_node_timeout_causes_a_failover_on_any_core() {
    simulate(3, |seed| {
        let cluster = Cluster::joined(3, &[0], CORES);
        let [primary, _, _, replica] = cluster.first();
        let (slow, other) = (seed as usize % 3, (seed as usize + 1) % 3);
        let mut clients = clients_by_core(&primary);
        clients[slow].send(&["DEBUG SLEEP 5"]).unwrap();
        count_until_held(&mut clients[other], &key_on(other));
        sleep_ms(4000);
        assert!(replica.is_primary());
        assert!(clients[other].receive().unwrap().is_error(), "the write that has waited would be lost");
        cluster.wait_until_settled();
        primary.wait_for_data_of(&replica);
    });
}

#[test]
fn a_slow_script_or_a_slow_tick_causes_no_failover_on_any_core() {
    simulate(2, |seed| {
        let cluster = Cluster::joined(3, &[0], &format!("{CORES} --hz 1"));
        let (primary, key) = (cluster.node(0), key_on(seed as usize % 3));
        linux::preempt_busy_threads();
        linux::set_reading_time(Duration::from_micros(50));
        assert_eq!(primary.ask(&format!("EVAL \"{SPIN} return 1\" 1 {key} 4500")), ":1");
        cluster.wait_until_settled();
        assert!(primary.is_primary());
    });
}
