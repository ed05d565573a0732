//! Clients that send the newer commands of Redis 8 or Valkey 9 to a cluster while it changes.
//!
//! Each acknowledged write also goes to a mirror: a single server of that kind, which nothing disturbs. The cluster must
//! give the mirror's replies, and have its data in the end. So a write that is lost, or applied twice, shows.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use super::load::Routed;
use super::nodes::LIMIT;
use crate::support::random::Random;
use crate::support::{Client, Kind, Server, StopAtEnd, Value, holds_within};

const WRITERS: usize = 2;
/// Hash tags of each writer.
const TAGS: usize = 12;
/// Between two writes of a writer, because others need the machine too.
const BETWEEN: Duration = Duration::from_millis(4);
/// Expiries are multiples of this. MIGRATE sends the time that a key has left, so its expiry moves a little.
const EXPIRY_STEP_MS: u64 = 1_000_000;
/// The time in the ids of stream entries. It lies ahead, so all servers give the same ids for `*`.
const STREAM_MS: &str = "99999999999999";

// In these requests, `#` is the hash tag, `%` the number of the write, `@` a number below 4, `^` a time far ahead, and
// `&` the id of a recent stream entry. The first argument with `#` is the key.

const OF_BOTH: &[&str] = &[
    "INCR #count",
    "HSET #hash f@ %",
    "HINCRBY #hash f@ 1",
    "HSETEX #hash PXAT ^ FIELDS 2 f@ % f@ %",
    "HSETEX #hash FXX KEEPTTL FIELDS 1 f@ %",
    "HSETEX #hash PX 200 FIELDS 1 brief% %",
    "HPEXPIREAT #hash ^ FIELDS 1 f@",
    "HGETEX #hash PXAT ^ FIELDS 1 f@",
    "HPERSIST #hash FIELDS 1 f@",
    "HGETDEL #hash FIELDS 1 f@",
    "SET #text@ @ IFEQ @ GET",
    "SET #text@ @ PXAT ^",
    "XADD #stream * step %",
    "XREADGROUP GROUP group c@ COUNT 2 STREAMS #stream >",
];

const OF_REDIS: &[&str] = &[
    "SET #text@ @ IFNE @ GET",
    "MSETEX 2 #text@ @ #text@ @ PXAT ^",
    "DELEX #text@ IFEQ @",
    "INCREX #limited BYINT @ UBOUND 100000 PXAT ^",
    "BITOP ONE #bits #text@ #count",
    "ZADD #zset@ % m@",
    "ZUNIONSTORE #union 2 #zset@ #zset@ AGGREGATE COUNT",
    "XADD #stream IDMP producer @@ * step %",
    "XADD #stream ACKED MAXLEN 30 IDMPAUTO auto * step @@",
    "XCFGSET #stream IDMP-DURATION 86400",
    "XACKDEL #stream group ACKED IDS 2 & &",
    "XDELEX #stream DELREF IDS 1 &",
    "XNACK #stream group FAIL IDS 1 &",
];

/// Without MSETEX: Valkey 9.1.0 runs it on any primary, whoever has the slot.
const OF_VALKEY: &[&str] = &[
    "DELIFEQ #text@ @",
    "HSETEX #hash FNX PXAT ^ FIELDS 1 f@ %",
    "HPEXPIREAT #hash ^ XX GT FIELDS 1 f@",
    "GEOADD #geo 1@.% 4@.% m@@",
    "GEOSEARCHSTORE #found #geo BYPOLYGON 3 10 40 14 40 10 44",
];

/// The hash tags of all keys of the load.
pub fn tags() -> impl Iterator<Item = String> {
    (0..WRITERS).flat_map(|writer| (0..TAGS).map(move |tag| hash_tag(writer, tag)))
}

fn hash_tag(writer: usize, tag: usize) -> String {
    format!("{{{writer}:{tag}}}")
}

/// Writers at work.
pub struct MirroredLoad {
    stop: StopAtEnd<Arc<AtomicBool>>,
    done: Arc<AtomicU64>,
    writers: Vec<JoinHandle<()>>,
    mirror: Server,
}

impl MirroredLoad {
    /// Starts writers that know the nodes at these ports, and use the commands of `kind`.
    pub fn start(kind: Kind, seeds: &[u16], seed: u64) -> MirroredLoad {
        let (stop, done) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
        let mirror = Server::start(kind, &[]);
        let requests = [OF_BOTH, if kind == Kind::Valkey { OF_VALKEY } else { OF_REDIS }].concat();
        let writers = (0..WRITERS).map(|number| {
            let (stop, done, requests) = (stop.clone(), done.clone(), requests.clone());
            let mut writer = Writer::new(number, Routed::new(seeds), mirror.connect(), seed);
            std::thread::spawn(move || {
                while !stop.load(Ordering::Relaxed) {
                    std::thread::sleep(BETWEEN);
                    writer.write_one_of(&requests);
                    done.fetch_add(1, Ordering::Relaxed);
                }
            })
        });
        MirroredLoad { writers: writers.collect(), stop: StopAtEnd(stop), done, mirror }
    }

    /// Waits until so many more writes are acknowledged.
    pub fn wait_for(&self, writes: u64) {
        let wanted = self.done.load(Ordering::Relaxed) + writes;
        let has_failed = || self.writers.iter().any(JoinHandle::is_finished);
        assert!(holds_within(LIMIT, || has_failed() || self.done.load(Ordering::Relaxed) >= wanted), "no writes");
        assert!(!has_failed(), "a writer has failed");
    }

    /// Stops writing, and checks that these primaries have exactly the data of the mirror.
    pub fn end(self, primaries: &[&Server]) {
        drop(self.stop);
        self.writers.into_iter().for_each(|writer| writer.join().expect("a writer at work"));
        println!("{} writes were acknowledged", self.done.load(Ordering::Relaxed));
        let mut cluster = Routed::new(&primaries.iter().map(|node| node.port).collect::<Vec<_>>());
        let mut mirror = self.mirror.connect();
        let (mut ours, mut theirs) = (Vec::new(), Vec::new());
        // Fields with a short life go at different moments.
        holds_within(LIMIT, || {
            let keys = keys_of(&[&self.mirror]);
            theirs = describe(&keys, |_, words| mirror.cmd(words).value);
            ours = describe(&keys_of(primaries), |key, words| cluster.cmd(key, words).value);
            ours == theirs
        });
        ours.iter().zip(&theirs).for_each(|(ours, theirs)| assert_eq!(ours, theirs));
        assert_eq!(ours.len(), theirs.len());
    }
}

struct Writer {
    number: usize,
    cluster: Routed,
    mirror: Client,
    random: Random,
    step: u64,
    /// For each tag, the sequence number of the stream's last entry.
    last_entries: [u64; TAGS],
}

impl Writer {
    fn new(number: usize, cluster: Routed, mirror: Client, seed: u64) -> Writer {
        let random = Random::new(seed ^ number as u64);
        let mut writer = Writer { number, cluster, mirror, random, step: 0, last_entries: [0; TAGS] };
        for tag in 0..TAGS {
            writer.write(tag, &format!("XADD #stream {STREAM_MS}-0 step %"));
            writer.write(tag, "XGROUP CREATE #stream group 0");
        }
        writer
    }

    fn write_one_of(&mut self, requests: &[&str]) {
        let (tag, request) = (self.random.index(TAGS), self.random.pick(requests));
        let reply = self.write(tag, request);
        if request.starts_with("XADD") {
            let sequence = reply.text().split_once('-').and_then(|(_, sequence)| sequence.parse().ok());
            self.last_entries[tag] = self.last_entries[tag].max(sequence.expect("an id"));
        }
    }

    /// Sends a request to the cluster and then to the mirror. Returns the reply of both.
    fn write(&mut self, tag: usize, request: &str) -> Value {
        self.step += 1;
        let line: String = request.chars().map(|sign| self.fill(tag, sign)).collect();
        let words: Vec<&str> = line.split(' ').collect();
        let key = words.iter().find(|word| word.starts_with('{')).expect("a key");
        // `Routed` repeats a request whose connection ends. Here a node ends only when it serves no slot any more.
        let reply = self.cluster.cmd(key, &words).value;
        assert!(!reply.is_error(), "{line}: {reply}");
        assert_eq!(reply.to_string(), self.mirror.cmd(&words).to_string(), "{line}");
        reply
    }

    fn fill(&mut self, tag: usize, sign: char) -> String {
        match sign {
            '#' => hash_tag(self.number, tag),
            '%' => self.step.to_string(),
            '@' => self.random.below(4).to_string(),
            '^' => (33_000_000_000_000 + self.random.below(1000) * EXPIRY_STEP_MS).to_string(),
            '&' => format!("{STREAM_MS}-{}", self.last_entries[tag].saturating_sub(self.random.below(6))),
            other => other.to_string(),
        }
    }
}

/// The keys of all these servers, sorted. A key that two of them have is there twice.
fn keys_of(servers: &[&Server]) -> Vec<String> {
    let of_one = |server: &&Server| server.connect().must("KEYS *").items().iter().map(Value::text).collect::<Vec<_>>();
    let mut keys: Vec<String> = servers.iter().flat_map(of_one).collect();
    keys.sort();
    keys
}

/// One line for each key, with its value and its expiries. `ask` gets the key and a request.
fn describe(keys: &[String], mut ask: impl FnMut(&str, &[&str]) -> Value) -> Vec<String> {
    let describe_one = |key: &String| {
        let mut ask = |line: &str| ask(key, &line.replace('#', key).split(' ').collect::<Vec<_>>());
        let value = match ask("TYPE #").text().as_str() {
            "hash" => {
                let mut fields: Vec<String> = ask("HKEYS #").items().iter().map(Value::text).collect();
                fields.sort();
                format!("{fields:?} {} {}", ask("HMGET # f0 f1 f2 f3"), ask("HPEXPIRETIME # FIELDS 4 f0 f1 f2 f3"))
            }
            "stream" => {
                // Without the idle times.
                let row = |row: &Value| [0, 1, 3].map(|column| row.items()[column].to_string());
                let pending: Vec<_> = ask("XPENDING # group - + 100000").items().iter().map(row).collect();
                format!("{} {pending:?}", ask("XRANGE # - +"))
            }
            "zset" => ask("ZRANGE # 0 -1 WITHSCORES").to_string(),
            _ => ask("GET #").to_string(),
        };
        let expiry = (ask("PEXPIRETIME #").integer() as f64 / EXPIRY_STEP_MS as f64).round();
        format!("{key} until {expiry}: {value}")
    };
    keys.iter().map(describe_one).collect()
}
