//! Eviction chooses among the keys of all cores.

use std::ops::Range;
use std::time::Duration;

use slotcore::runtime::simulation::ClientId;

use super::script::{TestNode, encode};

const VALUE_BYTES: usize = 1000;
const HOT_COUNT: usize = 100;
/// Requests that are sent at once.
const BATCH_COUNT: usize = 50;
const OOM: &str = "-OOM command not allowed when used memory > 'maxmemory'.";

const RANKING_POLICIES: [&str; 7] =
    ["allkeys-lru", "allkeys-lfu", "allkeys-lrm", "volatile-lru", "volatile-lfu", "volatile-lrm", "volatile-ttl"];

/// A node with three cores and one client. Keys are named by their core and a number.
struct Cache {
    node: TestNode,
    client: ClientId,
}

impl Cache {
    fn new(policy: &str, client_core: usize) -> Cache {
        let mut node = TestNode::new(3, &format!("maxmemory-policy {policy}\nlfu-log-factor 0"));
        let client = node.client(client_core);
        let mut cache = Cache { node, client };
        // The first requests to a core allocate buffers.
        for core in 0..3 {
            cache.set(core, 0..BATCH_COUNT, VALUE_BYTES, &[]);
            cache.run("DEL", core, 0..BATCH_COUNT, &[]);
        }
        cache
    }

    /// Runs a command for each of these keys, and returns the replies.
    fn run(&mut self, command: &str, core: usize, numbers: Range<usize>, arguments: &[&str]) -> Vec<String> {
        let tag = self.node.key(core, "tag");
        let mut replies = Vec::new();
        for batch in numbers.collect::<Vec<_>>().chunks(BATCH_COUNT) {
            for number in batch {
                let key = format!("{{{tag}}}{number}");
                self.node.send_bytes(self.client, &encode(&[&[command, key.as_str()], arguments].concat()));
            }
            replies.extend(batch.iter().map(|_| self.node.reply(self.client).to_string()));
        }
        replies
    }

    fn set(&mut self, core: usize, numbers: Range<usize>, value_bytes: usize, options: &[&str]) {
        let value = "x".repeat(value_bytes);
        let replies = self.run("SET", core, numbers, &[&[value.as_str()], options].concat());
        assert!(replies.iter().all(|reply| reply == "+OK"), "{replies:?}");
    }

    fn set_cold(&mut self, core: usize, numbers: Range<usize>) {
        self.set(core, numbers, VALUE_BYTES, &["EX", "600"]);
    }

    /// Makes the first keys of a core hotter than all others under each policy. It creates none.
    fn heat(&mut self, core: usize) {
        self.node.advance(Duration::from_secs(1));
        self.set_if_present(core);
        self.set_if_present(core);
    }

    fn set_if_present(&mut self, core: usize) {
        self.run("SET", core, 0..HOT_COUNT, &[&"x".repeat(VALUE_BYTES), "XX", "EX", "86400"]);
    }

    fn count(&mut self, core: usize, numbers: Range<usize>) -> usize {
        self.run("EXISTS", core, numbers, &[]).iter().filter(|reply| *reply == ":1").count()
    }

    fn info(&mut self, field: &str) -> i64 {
        let text = self.node.call(self.client, "INFO").text();
        let value = text.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
        value.expect("INFO has the field").parse().expect("the field is a number")
    }

    /// Sets `maxmemory` to so many bytes more than are in use, and returns it.
    fn limit(&mut self, room_bytes: i64) -> i64 {
        let limit_bytes = self.info("used_memory") + room_bytes;
        self.node.expect(self.client, &format!("CONFIG SET maxmemory {limit_bytes}"), &["+OK"]);
        self.node.settle();
        limit_bytes
    }
}

#[test]
fn hot_keys_stay_while_cold_keys_are_written_to_another_core() {
    for (policy, (hot_core, cold_core)) in
        RANKING_POLICIES.into_iter().zip([(0, 1), (1, 0), (1, 2)].into_iter().cycle())
    {
        let mut cache = Cache::new(policy, 0);
        cache.set_cold(hot_core, 0..HOT_COUNT);
        cache.set_cold(cold_core, 0..600);
        cache.heat(hot_core);
        cache.limit(0);
        for first in (600..1500).step_by(300) {
            cache.set_cold(cold_core, first..first + 300);
            cache.heat(hot_core);
        }
        assert!(cache.info("evicted_keys") > 800, "{policy}");
        assert_eq!(cache.count(hot_core, 0..HOT_COUNT), HOT_COUNT, "{policy}");
    }
}

#[test]
fn a_new_limit_takes_the_cold_keys_of_an_idle_core() {
    for policy in RANKING_POLICIES {
        let mut cache = Cache::new(policy, 0);
        cache.set_cold(0, 0..HOT_COUNT);
        cache.set_cold(2, 0..400);
        cache.heat(0);
        cache.limit(-200_000);
        assert_eq!(cache.count(0, 0..HOT_COUNT), HOT_COUNT, "{policy}");
        let left = cache.count(2, 0..400);
        assert!((50..300).contains(&left), "{policy}: {left}");
    }
}

#[test]
fn hot_keys_go_when_the_cold_ones_are_used_up() {
    let mut cache = Cache::new("allkeys-lru", 0);
    cache.set_cold(2, 0..100);
    cache.node.advance(Duration::from_secs(5));
    cache.set_cold(1, 0..600);
    cache.limit(-300_000);
    assert_eq!(cache.count(2, 0..100), 0);
    let left = cache.count(1, 0..600);
    assert!((250..500).contains(&left), "{left}");
}

#[test]
fn keys_that_have_become_hot_since_their_sample_stay() {
    let mut cache = Cache::new("allkeys-lfu", 0);
    cache.set_cold(1, 0..HOT_COUNT);
    cache.set_cold(0, 0..800);
    cache.run("TOUCH", 0, 0..800, &[]);
    cache.limit(250_000);
    // The sample of core 1 shows the coldest keys of the node. No time passes for a new one.
    (0..3).for_each(|_| _ = cache.run("TOUCH", 1, 0..HOT_COUNT, &[]));
    assert_eq!(cache.count(1, 0..HOT_COUNT), HOT_COUNT, "the node is still within its limit");
    cache.set(0, 800..801, 300_000, &[]);
    cache.node.settle();
    let left = (cache.count(1, 0..HOT_COUNT), cache.count(0, 0..800));
    assert!(left.0 == HOT_COUNT && left.1 < 800, "{left:?}");
}

#[test]
fn a_random_policy_gives_large_and_small_keys_of_all_cores_the_same_chance() {
    for is_limit_lowered in [true, false] {
        let mut cache = Cache::new("volatile-random", 0);
        cache.set(1, 0..600, 100, &["EX", "600"]);
        cache.set(2, 0..300, 3000, &["EX", "600"]);
        cache.limit(if is_limit_lowered { -500_000 } else { 0 });
        if !is_limit_lowered {
            (0..450).for_each(|number| cache.set(0, number..number + 1, VALUE_BYTES, &[]));
        }
        let left_percent = [cache.count(1, 0..600) / 6, cache.count(2, 0..300) / 3];
        assert!(left_percent.iter().all(|percent| (35..65).contains(percent)), "{left_percent:?}");
    }
}

#[test]
fn a_core_without_candidates_is_refused_only_when_no_core_has_any() {
    let mut cache = Cache::new("volatile-lru", 0);
    cache.set_cold(1, 0..300);
    cache.limit(0);
    cache.set(0, 0..100, VALUE_BYTES, &[]);
    let replies = cache.run("SET", 0, 100..600, &[&"x".repeat(VALUE_BYTES)]);
    assert_eq!(replies.last().map(String::as_str), Some(OOM));
    assert_eq!((cache.count(0, 0..100), cache.count(1, 0..300)), (100, 0));
}

#[test]
fn the_limit_holds_while_the_core_with_the_cold_keys_is_stalled() {
    let mut cache = Cache::new("allkeys-lru", 0);
    cache.set_cold(1, 0..100);
    cache.node.advance(Duration::from_secs(5));
    let limit_bytes = cache.limit(0);
    cache.node.hold(1);
    let before_bytes = cache.node.allocated_bytes();
    cache.set(0, 0..600, 10_000, &[]);
    let grown_bytes = cache.node.allocated_bytes() - before_bytes;
    assert!(grown_bytes < 2 << 20, "{grown_bytes}");
    cache.node.release(1);
    cache.node.settle();
    assert!(cache.info("used_memory") < limit_bytes + 100_000);
}

#[test]
fn eviction_does_not_wake_a_core_without_keys() {
    let mut cache = Cache::new("allkeys-lru", 0);
    cache.set_cold(1, 0..200);
    cache.node.advance(Duration::from_secs(1));
    cache.limit(0);
    cache.node.hold(2);
    cache.set_cold(0, 0..100);
    assert!(cache.node.next_timer_ns(2) > Some(cache.node.now_ns()), "the tick of core 2 is not due yet");
    assert!(!cache.node.is_awake(2));
    cache.node.release(2);
    assert!(cache.info("evicted_keys") > 50);
}
