//! Keys are evicted for data and not for buffers, and clients are charged with what they take on any core.

use std::ops::Range;
use std::time::Duration;

use slotcore::runtime::simulation::ClientId;

use super::script::{TestNode, encode};

/// With latency tracking, the first call of each command would allocate a histogram.
const DIRECTIVES: &str = "cluster-enabled no\nmaxmemory-policy volatile-lru\nlatency-tracking no";
const MIB: i64 = 1 << 20;
const KEYS_COUNT: usize = 6000;
const VALUE_BYTES: usize = 200;
/// About what a key takes with its value.
const KEY_BYTES: i64 = 240;
/// The buffers that count like keys, and lists that keep some room.
const SLACK_BYTES: i64 = 128 << 10;

/// A standalone node with keys of one size, and a record of what happens from when it is full.
struct Cache {
    node: TestNode,
    cores_count: usize,
    control: ClientId,
    /// The clients that read all their output.
    readers: Vec<ClientId>,
    limit_bytes: i64,
    peak_bytes: i64,
    written_bytes: i64,
}

impl Cache {
    fn new(cores_count: usize, directives: &str) -> Cache {
        let mut node = TestNode::new(cores_count, &format!("{DIRECTIVES}\n{directives}"));
        let control = node.client(0);
        let mut cache =
            Cache { node, cores_count, control, readers: Vec::new(), limit_bytes: 0, peak_bytes: 0, written_bytes: 0 };
        cache.write(0..KEYS_COUNT);
        cache
    }

    /// Connects clients to all cores, and lets each send these requests.
    fn connect(&mut self, count: usize, requests: &str) -> Vec<ClientId> {
        let clients: Vec<ClientId> = (0..count).map(|number| self.node.client(number % self.cores_count)).collect();
        self.send(&clients, requests);
        clients
    }

    /// Lets the requests of all clients arrive at once.
    fn send(&mut self, clients: &[ClientId], requests: &str) {
        clients.iter().for_each(|client| self.node.send(*client, requests));
        self.run();
    }

    fn run(&mut self) {
        let mut is_busy = true;
        while std::mem::take(&mut is_busy) {
            for core in 0..self.cores_count {
                is_busy |= self.node.step(core);
                self.peak_bytes = self.peak_bytes.max(self.node.allocated_bytes());
            }
            self.readers.iter().for_each(|reader| is_busy |= !self.node.take_output(*reader).is_empty());
        }
    }

    fn write(&mut self, numbers: Range<usize>) {
        let value = "x".repeat(VALUE_BYTES);
        for batch in numbers.collect::<Vec<_>>().chunks(100) {
            for number in batch {
                self.node.send_bytes(self.control, &encode(&["SETEX", &format!("key:{number:05}"), "9999", &value]));
            }
            self.run();
            batch.iter().for_each(|_| assert_eq!(self.node.reply(self.control).to_string(), "+OK"));
            self.written_bytes += batch.len() as i64 * KEY_BYTES;
        }
    }

    /// Makes a list of so many times 10,000 bytes on the last core, and returns its key. It is never evicted.
    fn list(&mut self, length: usize) -> String {
        let key = self.node.key(self.cores_count - 1, "list");
        (0..length).for_each(|_| _ = self.node.call(self.control, &format!("RPUSH {key} {}", "x".repeat(10_000))));
        key
    }

    fn info(&mut self, field: &str) -> i64 {
        let text = self.node.call(self.control, "INFO memory stats").text();
        let value = text.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
        value.expect("INFO has the field").parse().expect("the field is a number")
    }

    /// Sets `maxmemory` to the memory in use, once the buffers of idle clients are free. A new limit sets up to 1 MiB of
    /// work aside.
    fn fill_up(&mut self) {
        self.node.advance(Duration::from_secs(3));
        self.limit_bytes = self.info("used_memory") - (self.info("used_memory_work") - MIB).max(0);
        self.node.expect(self.control, &format!("CONFIG SET maxmemory {}", self.limit_bytes), &["+OK"]);
        (self.peak_bytes, self.written_bytes) = (0, 0);
        self.run();
    }

    /// Checks that about as many bytes were evicted as written, and that the node never had more than `above_bytes` too many.
    #[track_caller]
    fn check(&mut self, above_bytes: i64, case: &str) {
        let case = format!("{} cores, {case}", self.cores_count);
        let evicted_bytes = self.info("evicted_keys") * KEY_BYTES;
        let written_bytes = self.written_bytes;
        assert!((evicted_bytes - written_bytes).abs() < SLACK_BYTES, "{case}: {evicted_bytes} for {written_bytes}");
        // The node also notes its peak within a turn, before it closes clients.
        let excess_bytes = self.peak_bytes.max(self.info("used_memory_peak")) - self.limit_bytes;
        assert!(excess_bytes < above_bytes, "{case}: {excess_bytes} bytes above the limit");
    }
}

#[test]
fn the_news_of_evictions_evict_no_keys() {
    for (cores_count, request) in [1, 3].into_iter().flat_map(|cores_count| {
        ["CLIENT TRACKING ON BCAST", "SUBSCRIBE __keyevent@0__:evicted"].map(|request| (cores_count, request))
    }) {
        let mut cache = Cache::new(cores_count, "notify-keyspace-events Ee");
        cache.readers = cache.connect(20, &format!("HELLO 3\n{request}"));
        cache.fill_up();
        cache.write(KEYS_COUNT..KEYS_COUNT + 1000);
        cache.node.expect(cache.control, "SETRANGE large 299999 x", &[":300000"]);
        cache.written_bytes += 300_000;
        cache.run();
        cache.check(4 * MIB, request);
    }
}

#[test]
fn the_journal_evicts_no_keys() {
    for cores_count in [1, 3] {
        let run = |directives| {
            let mut cache = Cache::new(cores_count, directives);
            cache.fill_up();
            cache.write(KEYS_COUNT..KEYS_COUNT + 4000);
            cache.node.advance(Duration::from_secs(3));
            (cache.info("evicted_keys") * KEY_BYTES, cache)
        };
        // Tables that grow and envelopes evict keys without a journal too.
        let (control_bytes, _) = run("appendonly no");
        let (evicted_bytes, mut cache) = run("appendonly yes");
        assert!((evicted_bytes - control_bytes).abs() < SLACK_BYTES / 4, "{evicted_bytes} for {control_bytes}");
        cache.written_bytes = control_bytes;
        cache.check(4 * MIB, "files");
    }
}

#[test]
fn unread_replies_evict_no_keys() {
    for cores_count in [1, 3] {
        let mut cache = Cache::new(cores_count, "");
        let request = format!("LINDEX {} 0\n", cache.list(1));
        let clients = cache.connect(1, &request);
        cache.fill_up();
        (0..40).for_each(|_| cache.send(&clients, &request.repeat(5)));
        cache.check(3 * MIB, "unread replies");
    }
}

#[test]
fn a_burst_of_replies_closes_clients_before_it_takes_memory() {
    for cores_count in [1, 3] {
        let mut cache = Cache::new(cores_count, "maxmemory-clients 512kb");
        let list = cache.list(10);
        let other = cache.node.key(0, "other");
        let spared = cache.connect(1, "CLIENT NO-EVICT on");
        for requests in [
            format!("LRANGE {list} 0 -1"),
            format!("LRANGE {list} 0 -1\nGET {other}\nLRANGE {list} 0 -1"),
            format!("MULTI\nLRANGE {list} 0 -1\nEXEC"),
            format!("EVAL \"return redis.call('LRANGE', KEYS[1], 0, -1)\" 1 {list}"),
        ] {
            cache.node.expect(cache.control, "CONFIG SET maxmemory 0\nCONFIG RESETSTAT", &["+OK"; 2]);
            let clients = [cache.connect(80, "PING"), spared.clone()].concat();
            cache.readers.clone_from(&clients);
            cache.send(&spared, &requests);
            cache.fill_up();
            cache.send(&clients, &requests);
            cache.check(3 * MIB, &requests);
            assert!(cache.info("evicted_clients") > 0 && !cache.node.is_closed(spared[0]), "{requests}");
        }
    }
}

#[test]
fn a_client_is_charged_with_its_names_on_all_cores() {
    for (command, name_bytes) in ["WATCH", "SUBSCRIBE", "PSUBSCRIBE", "CLIENT TRACKING ON BCAST PREFIX"]
        .into_iter()
        .flat_map(|command| [(command, 8), (command, 2000)])
    {
        let mut node = TestNode::new(3, "cluster-enabled no\nmaxmemory-clients 256kb");
        let client = node.client(1);
        let before_bytes = node.allocated_bytes();
        let mut taken_bytes = 0;
        let is_closed = (0..2000).any(|number| {
            taken_bytes = node.allocated_bytes() - before_bytes;
            node.send(client, &format!("{command} {number:0name_bytes$}"));
            node.settle();
            node.take_output(client);
            node.is_closed(client)
        });
        assert!(is_closed && (MIB / 8..MIB / 2).contains(&taken_bytes), "{command}, {name_bytes}: {taken_bytes}");
    }
}

#[test]
fn a_tracked_key_takes_little_memory() {
    const COUNT: i64 = 30_000;
    let mut node = TestNode::new(1, "cluster-enabled no");
    let client = node.client(0);
    node.expect(client, "CLIENT TRACKING ON", &["+OK"]);
    let before_bytes = node.allocated_bytes();
    for first in (0..COUNT).step_by(100) {
        let keys: Vec<String> = (first..first + 100).map(|number| format!("user:{number}")).collect();
        node.call(client, &format!("EXISTS {}", keys.join(" ")));
    }
    let key_bytes = (node.allocated_bytes() - before_bytes) / COUNT;
    assert!((50..160).contains(&key_bytes), "{key_bytes}");
}

#[test]
fn a_key_that_was_written_during_a_loan_counts_for_its_owner() {
    let mut node = TestNode::new(3, "cluster-enabled no");
    let client = node.client(0);
    let [first, second] = [1, 2].map(|core| node.key(core, "key"));
    for (request, owner) in [
        (format!("EVAL \"redis.call('SETRANGE', ARGV[1], 20000000, 'x')\" 0 {first}"), Some(1)),
        (format!("RENAME {first} {second}"), Some(2)),
        (format!("DEL {second}"), None),
    ] {
        node.call(client, &request);
        let text = node.call(client, "INFO cores").text();
        let bytes = text.split(',').filter_map(|field| field.strip_prefix("memory=")?.parse::<i64>().ok());
        let has_key: Vec<bool> = bytes.map(|bytes| bytes > 10 * MIB).collect();
        assert_eq!(has_key, [0, 1, 2].map(|core| Some(core) == owner), "{request}: {text}");
    }
}

#[test]
fn the_tables_of_many_databases_do_not_fill_a_small_cache() {
    let mut node = TestNode::new(3, &format!("{DIRECTIVES}\nmaxmemory 6mb"));
    let client = node.client(0);
    // One key for every 64 slots makes each database allocate all its tables: 8 MiB together.
    let mut keys = std::collections::BTreeMap::new();
    for key in (0..3000).map(|number| format!("k{number}")) {
        keys.insert(slotcore::base::slot::key_slot(key.as_bytes()).index() / 64, key);
    }
    let sets: Vec<String> = keys.values().map(|key| format!("SET {key} 1")).collect();
    for db in 0..16 {
        node.expect(client, &format!("SELECT {db}\n{}", sets.join("\n")), &vec!["+OK"; sets.len() + 1]);
    }
    assert!(node.call(client, "INFO stats").text().contains("evicted_keys:0\r"));
}

#[test]
fn a_client_that_has_read_its_pipeline_is_not_charged_with_it() {
    // Each client may keep an output buffer of 64 KiB.
    let mut cache = Cache::new(3, "maxmemory-clients 3mb");
    let requests: Vec<String> = (0..800).map(|number| format!("GET key:{number:05}")).collect();
    cache.readers = cache.connect(30, "PING");
    for client in cache.readers.clone() {
        cache.send(&[client], &requests.join("\n"));
    }
    assert_eq!(cache.info("evicted_clients"), 0);
}

#[test]
fn unread_replies_that_share_a_value_make_no_room_for_keys() {
    let mut cache = Cache::new(1, "");
    cache.node.call(cache.control, &format!("SET large {}", "x".repeat(1 << 20)));
    cache.fill_up();
    cache.connect(20, "CLIENT TRACKING ON\nGET large");
    assert!(cache.info("used_memory") - cache.info("mem_not_counted_for_evict") > cache.limit_bytes - SLACK_BYTES);
}

#[test]
fn the_largest_client_is_closed_although_another_core_passes_the_limit() {
    let mut node = TestNode::new(2, &format!("{DIRECTIVES}\nmaxmemory-clients 1500000"));
    let (large, small) = (node.client(0), node.client(1));
    // Both requests lack their last byte, so they stay in the input.
    for (client, bytes) in [(large, 1_000_000), (small, 600_000)] {
        let request = encode(&["ECHO", &"x".repeat(bytes)]);
        node.send_bytes(client, &request[..request.len() - 1]);
        (0..200).for_each(|_| _ = node.step_all());
    }
    node.send_bytes(small, b"\n");
    assert_eq!(node.reply(small).text().len(), 600_000);
}

#[test]
fn the_buffers_of_a_busy_connection_shrink() {
    let mut node = TestNode::new(2, "");
    let client = node.client(0);
    let memory_bytes = |node: &mut TestNode| {
        let line = node.call(client, "CLIENT INFO").text();
        line.split(' ').find_map(|field| field.strip_prefix("tot-mem=")).unwrap().parse::<usize>().unwrap()
    };
    let before = memory_bytes(&mut node);
    for _ in 0..2 {
        node.call(client, &format!("ECHO {}", "x".repeat(15_000)));
    }
    assert!(memory_bytes(&mut node) > before + 15_000);
    for _ in 0..25 {
        node.expect(client, "PING", &["+PONG"]);
        node.advance(Duration::from_millis(100));
    }
    assert!(memory_bytes(&mut node) < before + 4096);
}
