//! Slots that move as a whole, and a fault at each word of the protocol, under a load that knows what must be there.

#[path = "../blackbox/cluster/moving/proxy.rs"]
mod proxy;

use std::net::TcpListener;

use proxy::{Stop, WORDS, WordProxy};

use crate::cluster::load::{MixedLoad, Random};
use crate::cluster::script::{DURABLE, PATIENT, sleep_ms, with_cores};
use crate::cluster::{Cluster, Node, Value, slot_of, wait_until};
use crate::run::simulate;

const PROXY_PORT: u16 = 7001;
/// These are in the slots that move, from 0 to 199.
const TAGS: [&str; 3] = ["{06S}", "{4ks}", "{t3344}"];

/// Three shards. Other nodes reach the client port of each node through its proxy.
struct Stage {
    cluster: Cluster,
    proxies: Vec<WordProxy>,
}

impl Stage {
    fn new(seed: u64, followed: &[usize], options: &str) -> Stage {
        let options = with_cores(seed, &format!("--cluster-announce-port {PROXY_PORT} {options}"));
        let cluster = Cluster::unjoined(3 + followed.len(), &options);
        let start_proxy = |node: &Node| {
            let (proxy, address) = (WordProxy::default(), node.address());
            let shared = proxy.clone();
            node.host.spawn("proxy", move || {
                shared.serve(&TcpListener::bind((address.ip(), PROXY_PORT)).unwrap(), address);
                0
            });
            proxy
        };
        let proxies = cluster.nodes().iter().map(start_proxy).collect();
        cluster.join(followed);
        Stage { cluster, proxies }
    }

    /// Begins a move, and returns when `word` has been said.
    fn move_until(&self, word: &str, stop: Stop, source: &Node, target: &Node) {
        crate::linux::note(format_args!("{stop:?} {word} from {source} to {target}"));
        let proxy = &self.proxies[target.index];
        proxy.stop_at(word, stop);
        begin_move(source, target);
        assert!((0..5000).inspect(|_| sleep_ms(1)).any(|_| proxy.has_struck()), "{word} is not said");
    }

    /// Moves the slots under load from their owner to the next shard. `fault` gets source and target at the word.
    fn interrupt(&self, load_seed: u64, word: &str, stop: Stop, fault: &mut dyn FnMut(&Node, &Node)) {
        let source = self.cluster.primary_of(0);
        let primaries = [1000, 6000, 12000].map(|slot| self.cluster.primary_of(slot));
        let target = &primaries[(primaries.iter().position(|node| *node == source).unwrap() + 1) % 3];
        let load = MixedLoad::of_all_types(&self.cluster, load_seed, TAGS);
        load.hurry();
        self.move_until(word, stop, &source, target);
        fault(&source, target);
        load.hurry();
        self.proxies[target.index].release();
        self.check_settled();
        load.end(&self.cluster);
    }

    /// No job goes on, all agree, and only the shard that owns the slots has keys of them.
    fn check_settled(&self) {
        for node in self.cluster.nodes() {
            wait_until("the job ends", || ["", "success", "failed", "cancelled"].contains(&&*last_job(&node, "state")));
        }
        self.cluster.wait_until_settled();
        let owner = self.cluster.primary_of(0).id();
        for (node, myself) in self.cluster.roles() {
            if myself.primary_id.unwrap_or(myself.id) != owner {
                let is_empty = |tag: &&str| node.ask(&format!("CLUSTER COUNTKEYSINSLOT {}", slot_of(tag))) == ":0";
                wait_until(&format!("{node} drops the keys of others"), || TAGS.iter().all(is_empty));
            }
        }
    }
}

/// A field of the job that the node has begun or heard of last.
fn last_job(node: &Node, field: &str) -> String {
    let Value::Array(jobs) = node.ask("CLUSTER GETSLOTMIGRATIONS") else { return String::new() };
    jobs.first().and_then(|job| job.field(field)).map(Value::text).unwrap_or_default()
}

fn begin_move(source: &Node, target: &Node) {
    source.must(&format!("CLUSTER MIGRATESLOTS SLOTSRANGE 0 199 NODE {}", target.id()));
}

fn assert_moves(source: &Node, target: &Node) {
    begin_move(source, target);
    wait_until("the move succeeds", || [source, target].iter().all(|node| last_job(node, "state") == "success"));
}

/// Three seeds share the words. `fault` gets the source, the target and the target's proxy.
fn at_each_word(stop: Stop, fault: fn(&Node, &Node, &WordProxy)) {
    simulate(9, move |seed| {
        let stage = Stage::new(seed + seed / 3, &[], DURABLE);
        for (round, word) in (0..).zip(WORDS).filter(|(round, _)| (round + 1) % 3 == seed % 3) {
            stage.interrupt(round, word, stop, &mut |source, target| {
                fault(source, target, &stage.proxies[target.index])
            });
        }
    });
}

/// What was on its way to the other end arrives while the victim is down.
fn kill_and_release(victim: &Node, proxy: &WordProxy) {
    victim.kill();
    proxy.release();
    sleep_ms(10);
    victim.restart();
}

#[test]
fn a_link_that_is_cut_before_any_word_loses_and_doubles_nothing() {
    at_each_word(Stop::CutBefore, |_, _, _| {});
}

#[test]
fn a_link_that_is_cut_behind_any_word_loses_and_doubles_nothing() {
    at_each_word(Stop::CutBehind, |_, _, _| {});
}

#[test]
fn a_source_that_is_killed_at_any_word_comes_back_with_its_slots_or_without() {
    at_each_word(Stop::HoldBefore, |source, _, proxy| kill_and_release(source, proxy));
}

#[test]
fn a_target_that_is_killed_at_any_word_comes_back_with_the_slots_or_without_their_keys() {
    at_each_word(Stop::HoldBefore, |_, target, proxy| kill_and_release(target, proxy));
}

#[test]
fn a_target_that_never_comes_back_is_not_waited_for_longer_than_for_a_failed_node() {
    simulate(3, |seed| {
        let stage = Stage::new(seed, &[], &format!("{DURABLE} --cluster-require-full-coverage no"));
        let [source, target] = stage.cluster.first();
        let (load, id) = (MixedLoad::of_all_types(&stage.cluster, seed, TAGS), target.id());
        stage.move_until("FAILOVER-GRANTED", Stop::CutBefore, &source, &target);
        target.kill();
        wait_until("the source gives up", || last_job(&source, "state") == "failed");
        let fails = source.view().unwrap().iter().any(|member| member.id == id && !member.is_healthy());
        assert!(fails || last_job(&source, "message").contains("in time"));
        load.end(&stage.cluster);
        target.restart();
        stage.check_settled();
        assert!(stage.cluster.primary_of(0) == source);
    });
}

#[test]
fn a_target_that_restarts_with_a_snapshot_drops_what_had_come() {
    simulate(3, |seed| {
        let stage = Stage::new(seed, &[], "--save \"3600 1\"");
        let [source, target] = stage.cluster.first();
        TAGS.iter().for_each(|tag| _ = source.must(&format!("SET {tag} 1")));
        stage.move_until("SNAPSHOT-EOF", Stop::HoldBefore, &source, &target);
        target.shut_down();
        stage.proxies[1].release();
        target.restart();
        stage.check_settled();
        assert!(target.myself().unwrap().open_slots.is_empty());
        assert_moves(&source, &target);
        assert_eq!(target.ask("DBSIZE"), ":3");
    });
}

#[test]
fn a_source_or_target_that_hands_over_to_its_replica_ends_the_move() {
    simulate(6, |seed| {
        let stage = Stage::new(seed, &[0, 1], &format!("{DURABLE} {PATIENT}"));
        let replica = stage.cluster.node(3 + seed as usize % 2);
        stage.interrupt(seed, "SNAPSHOT-EOF", Stop::HoldBefore, &mut |_, _| replica.take_over());
        assert_moves(&stage.cluster.primary_of(1000), &stage.cluster.primary_of(6000));
    });
}

#[test]
fn faults_in_shards_with_replicas_lose_and_double_nothing() {
    simulate(11, |seed| {
        let (stage, mut random) = (Stage::new(seed, &[0, 1], &format!("{DURABLE} {PATIENT}")), Random::new(seed));
        let nodes = stage.cluster.nodes();
        stage.interrupt(seed, random.pick(&WORDS), Stop::HoldBefore, &mut |source, _| {
            sleep_ms(random.below(30));
            match seed as usize % 11 {
                index @ 0..5 => nodes[index].restart(),
                5 => nodes[3].take_over(),
                6 => nodes[4].take_over(),
                7 => {
                    nodes[3].restart();
                    nodes[4].take_over();
                }
                8 => drop(source.ask("CLUSTER CANCELSLOTMIGRATIONS")),
                fault => {
                    nodes[fault % 2].process().pause();
                    sleep_ms(random.below(2500));
                    nodes[fault % 2].process().resume();
                }
            }
        });
        (0..2).for_each(|shard| nodes[shard + 3].wait_for_data_of(&nodes[shard]));
    });
}
