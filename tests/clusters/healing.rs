//! A matrix of ordinary life: with each set-up of passwords, a cluster heals by itself after each event and each pair of events.
//!
//! The simulation has no TLS and no Redis, so `tests/blackbox/cluster/healing.rs` has those set-ups. The guide "Cluster" lists
//! what does not heal, under "New addresses and passwords". The last tests here show those exceptions and their remedies.

use std::net::Ipv4Addr;

use slotcore::acl::PasswordDigest;

use crate::cluster::script::{DURABLE, sleep_ms};
use crate::cluster::{Cluster, Node, PORT, slot_of, wait_until};
use crate::linux;
use crate::run::simulate;

/// One key for each of three shards.
const KEYS: [&str; 3] = ["b", "c", "a"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SetUp {
    NoPassword,
    /// Without replicas, which could not log in.
    Requirepass,
    Masterauth,
    /// An ACL file with a plain-text password, and no replicas.
    PlainFile,
    /// An ACL file with digests, and `masteruser`.
    HashedFile,
    /// The same without `masteruser`: the nodes can prove no password.
    OnlyDigests,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Event {
    OneMoves,
    AllMove,
    TwoSwap,
    StrangerTakesAddress,
    PasswordChanges,
}

const EVENTS: [Event; 5] =
    [Event::OneMoves, Event::AllMove, Event::TwoSwap, Event::StrangerTakesAddress, Event::PasswordChanges];
/// Each event alone, and each pair.
const ROLLOUTS_COUNT: u64 = 15;

impl SetUp {
    /// Gives a node this set-up for its next start.
    pub fn apply(self, node: &Node, password: &str) {
        let digest = String::from_utf8(PasswordDigest::of(password.as_bytes()).text()).unwrap();
        let with_file = |text: String| {
            node.write_file("/data/users.acl", text);
            "--aclfile /data/users.acl".to_owned()
        };
        let hashed = format!("user default on #{digest} ~* &* +@all\nuser copy on #{digest} +psync +replconf +ping\n");
        node.add_options(&match self {
            SetUp::NoPassword => return,
            SetUp::Requirepass => format!("--requirepass {password}"),
            SetUp::Masterauth => format!("--requirepass {password} --masterauth {password}"),
            SetUp::PlainFile => with_file(format!("user default on >{password} ~* &* +@all\n")),
            SetUp::HashedFile => format!("{} --masteruser copy --masterauth {password}", with_file(hashed)),
            SetUp::OnlyDigests => with_file(hashed),
        });
        node.log_in_with(password);
    }

    /// Three shards with one key each. They have replicas if those can log in.
    pub fn cluster(self) -> Cluster {
        let has_replicas = matches!(self, SetUp::NoPassword | SetUp::Masterauth | SetUp::HashedFile);
        let followed: &[usize] = if has_replicas { &[0, 1, 2] } else { &[] };
        let cluster = Cluster::unjoined(0, DURABLE);
        for _ in 0..3 + followed.len() {
            let node = cluster.add_host();
            self.apply(&node, "old");
            node.restart();
        }
        if self == SetUp::OnlyDigests {
            cluster.nodes()[1..].iter().for_each(|node| meet(node, &cluster.node(0)));
            cluster.nodes()[1..].iter().for_each(|node| meet(&cluster.node(0), node));
            wait_until("all know each other", || cluster.nodes().iter().all(|node| node.view().unwrap().len() == 3));
            for (node, range) in cluster.nodes().iter().zip(["0 5460", "5461 10922", "10923 16383"]) {
                node.must(&format!("CLUSTER ADDSLOTSRANGE {range}"));
            }
            cluster.wait_until_settled();
        } else {
            cluster.join(followed);
        }
        for key in KEYS {
            let mut client = cluster.primary_of(slot_of(key)).client();
            client.check(&[(&format!("SET {key} kept"), "+OK")]);
            client.ask(&format!("WAIT {} 0", followed.len() / 3));
        }
        cluster
    }
}

pub fn meet(from: &Node, to: &Node) {
    from.must(&format!("CLUSTER MEET {} {PORT}", to.host.ip()));
}

/// Waits until the cluster is whole, and checks that it has its keys and no other node.
pub fn assert_healed(cluster: &Cluster) {
    cluster.wait_until_settled();
    KEYS.iter().for_each(|key| assert_eq!(cluster.primary_of(slot_of(key)).ask(&format!("GET {key}")).text(), "kept"));
    wait_until("all are ready", || cluster.nodes().iter().all(|node| node.info("readiness") == "ready"));
}

/// Starts the only node of another cluster at this address. It has all slots, a high epoch and a key.
pub fn start_stranger(cluster: &Cluster, ip: Option<Ipv4Addr>, set_up: SetUp, password: &str) -> Node {
    let stranger = cluster.add_host();
    stranger.dismiss();
    ip.into_iter().for_each(|ip| stranger.host.set_ip(ip));
    set_up.apply(&stranger, password);
    stranger.restart();
    stranger.client().check(&[("CLUSTER SET-CONFIG-EPOCH 99999", "+OK"), ("CLUSTER ADDSLOTSRANGE 0 16383", "+OK")]);
    wait_until("the stranger serves", || stranger.ask("SET foreign 1") == "+OK");
    stranger
}

/// Restarts the nodes that the events of this seed concern, one after the other. Like many orchestrators, it does not wait for them.
fn roll_out(set_up: SetUp, seed: u64) {
    let pairs = (0..EVENTS.len()).flat_map(|first| (first..EVENTS.len()).map(move |second| [first, second]));
    let events = pairs.cycle().nth(seed as usize).unwrap().map(|index| EVENTS[index]);
    linux::note(format_args!("{set_up:?} with {events:?}"));
    let (cluster, has) = (set_up.cluster(), |event| events.contains(&event));
    let mut stranger = None;
    // Node 0 restarts with node 1 if the two swap their addresses.
    for node in cluster.nodes().iter().skip(usize::from(has(Event::TwoSwap))) {
        let swaps = has(Event::TwoSwap) && node.index == 1;
        let is_taken = has(Event::StrangerTakesAddress) && node.index == 2;
        let moves = is_taken || has(Event::OneMoves) && node.index == 2 || has(Event::AllMove) && !swaps;
        if !(swaps || moves || has(Event::PasswordChanges)) {
            continue;
        }
        let restarted: Vec<Node> = swaps.then(|| cluster.node(0)).into_iter().chain([node.clone()]).collect();
        restarted.iter().for_each(|node| if seed.is_multiple_of(2) { node.shut_down() } else { node.kill() });
        let old_ip = node.host.ip();
        if swaps {
            node.swap_addresses(&cluster.node(0));
        } else if moves {
            node.change_address();
        }
        if is_taken {
            // It has the same password, unless that changes.
            let password = if has(Event::PasswordChanges) { "other" } else { "old" };
            stranger = Some(start_stranger(&cluster, Some(old_ip), set_up, password));
        }
        for node in &restarted {
            set_up.apply(node, if has(Event::PasswordChanges) { "new" } else { "old" });
            node.restart();
        }
        sleep_ms(1500);
    }
    assert_healed(&cluster);
    if let Some(stranger) = stranger {
        assert_eq!((stranger.ask("DBSIZE").to_string(), stranger.view().unwrap().len()), (":1".to_owned(), 1));
    }
    // While nodes without a proof form their cluster, two may refuse each other until gossip has introduced them.
    for node in cluster.nodes().iter().filter(|_| set_up != SetUp::OnlyDigests) {
        assert!(!node.process().output().contains("with the bus port"), "{node} has logged a refusal on the bus");
    }
}

#[test]
fn a_cluster_without_a_password_heals() {
    simulate(ROLLOUTS_COUNT, |seed| roll_out(SetUp::NoPassword, seed));
}

#[test]
fn a_cluster_with_requirepass_heals() {
    simulate(ROLLOUTS_COUNT, |seed| roll_out(SetUp::Requirepass, seed));
}

#[test]
fn a_cluster_with_masterauth_heals() {
    simulate(ROLLOUTS_COUNT, |seed| roll_out(SetUp::Masterauth, seed));
}

#[test]
fn a_cluster_with_a_plain_text_acl_file_heals() {
    simulate(ROLLOUTS_COUNT, |seed| roll_out(SetUp::PlainFile, seed));
}

#[test]
fn a_cluster_with_a_hashed_acl_file_heals() {
    simulate(ROLLOUTS_COUNT, |seed| roll_out(SetUp::HashedFile, seed));
}

#[test]
fn a_cluster_that_can_prove_no_password_heals() {
    simulate(ROLLOUTS_COUNT, |seed| roll_out(SetUp::OnlyDigests, seed));
}

#[test]
fn a_cluster_gets_its_first_password_and_loses_it_at_new_addresses() {
    simulate(2, |_| {
        let cluster = SetUp::NoPassword.cluster();
        for password in ["first", ""] {
            for node in cluster.nodes() {
                node.shut_down();
                node.change_address();
                node.add_options(&format!("--requirepass \"{password}\" --masterauth \"{password}\""));
                node.log_in_with(password);
                node.restart();
                sleep_ms(1500);
            }
            assert_healed(&cluster);
        }
    });
}

#[test]
fn the_first_node_of_a_cold_start_is_ready_although_a_stranger_has_a_members_address() {
    simulate(8, |seed| {
        let set_up = [SetUp::Masterauth, SetUp::NoPassword][seed as usize % 2];
        let cluster = set_up.cluster();
        cluster.nodes().iter().for_each(Node::kill);
        // A primary, or the replica of the member that has lost its address.
        let (first, moved) = (cluster.node([1, 3][seed as usize / 2 % 2]), cluster.node(0));
        let old_ip = moved.host.ip();
        moved.change_address();
        let stranger = start_stranger(&cluster, Some(old_ip), set_up, ["other", "old"][seed as usize / 4]);
        // The second start is from a nodes.conf without that address.
        for _ in 0..2 {
            first.restart();
            wait_until("it is ready", || first.info("readiness") == "ready");
            sleep_ms(3000);
            assert_eq!([first.info("readiness"), first.info("refused0"), stranger.info("refused0")], ["ready", "", ""]);
            assert_eq!(stranger.info("sync_full"), "0", "a replica has copied the stranger");
        }
        cluster.nodes().iter().filter(|node| !node.is_running()).for_each(Node::restart);
        assert_healed(&cluster);
    });
}

// ---- exceptions -----------------------------------------------------------------------------------------------------

#[test]
fn if_all_addresses_change_at_once_one_meet_for_each_node_is_enough_whatever_their_passwords() {
    simulate(1, |_| {
        let cluster = SetUp::Requirepass.cluster();
        cluster.nodes().iter().for_each(Node::kill);
        for node in cluster.nodes() {
            node.change_address();
            SetUp::Requirepass.apply(&node, &format!("own{}", node.index));
            node.restart();
        }
        sleep_ms(3000);
        assert!(cluster.settled().is_err(), "nobody knows an address");
        cluster.nodes()[1..].iter().for_each(|node| meet(&cluster.node(0), node));
        assert_healed(&cluster);
    });
}

#[test]
fn a_node_that_can_prove_nothing_says_so_unless_it_is_a_member() {
    simulate(2, |seed| {
        let set_up = [SetUp::OnlyDigests, SetUp::PlainFile][seed as usize];
        let node = set_up.cluster().node(0);
        let has_warned = || node.process().output().contains("Set masteruser and masterauth");
        assert_eq!(has_warned(), set_up == SetUp::OnlyDigests);
        node.restart();
        sleep_ms(500);
        assert!(!has_warned());
    });
}
