//! The account of data has all of the keys' memory, and nothing else.

use slotcore::base::random::Random;

use super::super::script::encode;
use super::Cache;
use super::values::{VALUES, examples, requests_of};

/// Writes whose blocks change their owner or their account.
const MOVES: &[&str] = &[
    "SET {string}$n $large",
    "APPEND {string}$n $member",
    "RPUSH {list}$n $large $member $large",
    "RENAME {string}$n {list}$n",
    "COPY hash {set}$n REPLACE",
    "SUNIONSTORE {zset}$n set",
    "HSET {hash}$n $numbers | HPEXPIRE {hash}$n 1 FIELDS 2 1 3",
    "PSETEX {geo}$n 1 $large",
    "GET {string}$n | UNLINK {string}$n",
    "BLPOP {list}none 0.001",
];
/// What an empty database keeps on each core: its counts by slot, and buffers for changes.
const EMPTY_BYTES: i64 = 24 << 10;

impl Cache {
    /// Compares the account of data with a walk over the keys, in two ways. Removes the keys.
    #[track_caller]
    fn check_accounts(&mut self, case: &str) {
        self.rest();
        let data_bytes = self.info("used_memory_data");
        let keys: Vec<String> = self.must("KEYS *").items().iter().map(|key| key.text()).collect();
        let walked_bytes: i64 =
            keys.iter().map(|key| self.must(&format!("MEMORY USAGE {key} SAMPLES 0")).integer()).sum();
        let slack_bytes = EMPTY_BYTES * self.cores_count as i64;
        // MEMORY USAGE leaves out some unused capacity.
        let is_near = (data_bytes - walked_bytes).abs() <= walked_bytes / 4 + slack_bytes;
        assert!(is_near, "{case}: {data_bytes} bytes of data, {walked_bytes} by the keys");
        self.rest();
        let work_bytes = self.info("used_memory_work");
        keys.iter().for_each(|key| _ = self.must(&format!("DEL {key}")));
        self.rest();
        let left_bytes = self.info("used_memory_data");
        assert!((1..slack_bytes).contains(&left_bytes), "{case}: {left_bytes} bytes of data without keys");
        // The tables of the keys' slots are work.
        let freed_bytes = work_bytes - self.info("used_memory_work");
        assert!(
            freed_bytes < slack_bytes + 2048 * keys.len().min(VALUES.len()) as i64,
            "{case}: {freed_bytes} bytes of the keys were work"
        );
    }
}

#[test]
fn a_value_is_data_whether_commands_or_a_payload_have_made_it() {
    let mut cache = Cache::new(2, "appendonly yes");
    for (key, _) in VALUES {
        cache.create(key);
        let payload = cache.must(&format!("DUMP {key}"));
        cache.check_accounts(key);
        cache.node.send_bytes(cache.control, &encode(&[b"RESTORE", key.as_bytes(), b"0", payload.bytes()]));
        assert_eq!(cache.node.reply(cache.control).text(), "OK");
        cache.check_accounts(&format!("{key} from a payload"));
    }
}

#[test]
fn the_accounts_are_right_after_random_requests() {
    crate::for_each_seed(4, "the_accounts_are_right", |seed| {
        let mut random = Random::new(seed);
        let mut cache = Cache::new(1 + seed as usize % 3, "appendonly yes\nnotify-keyspace-events KEA");
        VALUES.iter().for_each(|(key, _)| cache.create(key));
        let clients = cache.connect(3);
        let is_usable =
            |example: &&str| !["FLUSH", "MOVE", "HINCRBY", "CLIENT"].iter().any(|it| example.starts_with(it));
        let examples: Vec<&str> = examples().filter(is_usable).collect();
        for _ in 0..150 {
            let list = if random.below(3) == 0 { MOVES } else { &examples };
            let example = list[random.below(list.len() as u64) as usize];
            for client in &clients {
                let requests = requests_of(example, 1 + random.below(3) as usize, "none");
                requests.iter().for_each(|words| cache.node.send_bytes(*client, &encode(words)));
            }
            cache.read(&clients, example.split(" | ").count());
        }
        cache.check_accounts("random requests");
    });
}

#[test]
fn an_index_is_data() {
    let mut cache = Cache::new(2, "");
    cache.run_code("none", "each(function(i, m) redis.call('HSET', i, 'user', m) end)");
    let mut measure = |request| {
        cache.must(request);
        cache.rest();
        [cache.info("used_memory_data"), cache.info("used_memory_work")]
    };
    let [before, with_index, after] = ["PING", "FT.CREATE i SCHEMA user TAG", "FT.DROPINDEX i"].map(&mut measure);
    assert!(with_index[0] - before[0] > 500_000 && with_index[1] - before[1] < 50_000, "{before:?} {with_index:?}");
    assert!((after[0] - before[0]).abs() < EMPTY_BYTES, "{before:?} {after:?}");
}

#[test]
fn the_words_of_a_dictionary_are_data() {
    let mut cache = Cache::new(1, "");
    let words: Vec<String> = (0..1000).map(|number| format!("{number:0200}")).collect();
    cache.must(&format!("FT.DICTADD words {}", words.join(" ")));
    assert!(cache.info("used_memory_data") > 200_000);
}

#[test]
fn a_removed_value_is_work_while_a_reply_has_it() {
    let mut cache = Cache::new(1, "");
    cache.must("SETRANGE large 9999999 x");
    let reader = cache.connect(1)[0];
    cache.node.send(reader, "GETDEL large");
    cache.run();
    assert!(cache.info("used_memory_data") < EMPTY_BYTES && cache.info("used_memory_work") > 10_000_000);
}
