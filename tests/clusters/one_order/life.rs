//! One seed: clients send bursts of pipelines, while cores lag, spread and gather, and the node makes its copies.

use std::net::TcpListener;
use std::thread::{self, sleep};
use std::time::Duration;

use slotcore::base::random::Random;

use super::copies::{self, LAST_WRITE, Stream};
use super::history::{Data, Exchange, History, Image, Recording};
use super::requests::{self, Generator, Request};
use crate::cluster::{Client, Cluster, Node, PORT, Value, wait_until};
use crate::linux::{self, Disk, Host};

const BURSTS_COUNT: usize = 4;
/// The clients of the primary, and how many pipelines each sends in a burst.
const WRITERS_COUNT: usize = 3;
const WRITER_PIPELINES_COUNT: usize = 4;
/// The same for the replica.
const READERS_COUNT: usize = 2;
const READER_PIPELINES_COUNT: usize = 8;
const PIPELINE_MAX: u64 = 8;
/// A client of a host without power gives up after this time.
const REPLY_LIMIT: Duration = Duration::from_secs(5);
const LOADER_OPTIONS: &str = "--dir /data --bind 0.0.0.0 --protected-mode no --cores 1 --save \"\"";

/// A copy of the primary's data that a life checks.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Subject {
    Stream,
    Snapshots,
    /// The append-only file of a standalone node, which crashes in the last burst.
    File,
    ReadsOnReplica,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Cores {
    /// All are active at first, and then they gather and spread.
    Several,
    OneActive,
}

/// A connection, and the pipelines that it sends in each burst.
struct Session {
    number: usize,
    is_on_replica: bool,
    client: Client,
    bursts: Vec<Vec<Vec<Request>>>,
    random: Random,
}

struct Life {
    subjects: Vec<Subject>,
    cores: Cores,
    cores_count: u64,
    is_cluster: bool,
    is_fsync_always: bool,
    has_locks: bool,
    /// The primary, and the replica if reads on it are a subject.
    nodes: Vec<Node>,
    /// Loads the snapshots.
    loader: Node,
    random: Random,
    history: History,
}

/// Runs one seed.
///
/// # Panics
/// No order of the requests explains the replies and the copies.
pub fn run(seed: u64, subjects: &[Subject], cores: Cores) {
    let mut life = Life::start(seed, subjects, cores);
    let mut sessions = life.connect();
    let stream = life.has(Subject::Stream).then(|| Stream::open(&life.nodes[0]));
    let stream = stream.map(|stream| thread::spawn(|| stream.read_units()));
    // A replica that joins late gets a snapshot and the stream that follows it while clients write.
    let joining_burst = life.random.below(2 * BURSTS_COUNT as u64).saturating_sub(BURSTS_COUNT as u64 + 1) as usize;
    for burst in 0..BURSTS_COUNT {
        life.run_burst(&mut sessions, burst, joining_burst);
    }
    life.finish();
    if let Some(stream) = stream {
        let units = stream.join().unwrap();
        let is_whole =
            life.history.writes().all(|(_, write)| units.iter().any(|unit| unit.contains(&write.request.number)));
        assert!(is_whole || life.has(Subject::File), "the stream lacks a write");
        life.history.recordings.push(Recording { name: "the replication stream", units, is_from_start: true });
    }
    life.history.check();
}

impl Life {
    fn start(seed: u64, subjects: &[Subject], cores: Cores) -> Life {
        let mut random = Random::new(seed);
        let has_file = subjects.contains(&Subject::File);
        let is_cluster = !has_file && seed % 3 == 2;
        let is_fsync_always = random.below(2) == 0;
        let has_locks = random.below(2) == 0;
        let cores_count = 2 + random.below(3);
        let options = format!(
            "--cores {cores_count} --active-cores {} --cluster-enabled {} --appendonly {} --appendfsync {} \
             --rdb-key-save-delay {}",
            if cores == Cores::Several { "all" } else { "1" },
            if is_cluster { "yes" } else { "no" },
            if has_file { "yes" } else { "no" },
            if is_fsync_always { "always" } else { "everysec" },
            [0, 50][random.below(2) as usize],
        );
        let followed: &[usize] = if subjects.contains(&Subject::ReadsOnReplica) { &[0] } else { &[] };
        let cluster = Cluster::unjoined(1 + followed.len(), &options);
        if is_cluster {
            cluster.join(followed);
        }
        let nodes = cluster.nodes();
        nodes[0].host.set_disk(Disk { sync_delay_max: Duration::from_millis(1), ..Disk::default() });
        let loader = Node::new(nodes.len(), LOADER_OPTIONS);
        let subjects = subjects.to_vec();
        let history = History::default();
        Life { subjects, cores, cores_count, is_cluster, is_fsync_always, has_locks, nodes, loader, random, history }
    }

    fn has(&self, subject: Subject) -> bool {
        self.subjects.contains(&subject)
    }

    /// Connects the clients, draws their requests, and creates the keys that these remove.
    fn connect(&mut self) -> Vec<Session> {
        let mut generator = Generator::new(Random::new(self.random.next_u64()), self.is_cluster, self.has_locks);
        let readers_count = if self.has(Subject::ReadsOnReplica) { READERS_COUNT } else { 0 };
        let mut sessions = Vec::new();
        for number in 0..WRITERS_COUNT + readers_count {
            let is_on_replica = number >= WRITERS_COUNT;
            let mut client = Client::connect(self.nodes[usize::from(is_on_replica)].address(), REPLY_LIMIT).unwrap();
            if is_on_replica && self.is_cluster {
                assert_eq!(client.ask("READONLY"), "+OK");
            }
            let draw = if is_on_replica { Generator::read } else { Generator::any };
            let count = if is_on_replica { READER_PIPELINES_COUNT } else { WRITER_PIPELINES_COUNT };
            let mut pipeline = || (0..=generator.random.below(PIPELINE_MAX)).map(|_| draw(&mut generator)).collect();
            let bursts: Vec<Vec<Vec<Request>>> =
                (0..BURSTS_COUNT).map(|_| (0..count).map(|_| pipeline()).collect()).collect();
            let preparation: Vec<String> = bursts.iter().flatten().flatten().flat_map(Request::preparation).collect();
            client.ask_all(&preparation).iter().for_each(|reply| assert_eq!(*reply, "+OK"));
            sessions.push(Session {
                number,
                is_on_replica,
                client,
                bursts,
                random: Random::new(self.random.next_u64()),
            });
        }
        if self.has(Subject::File) {
            // Without these keys, it would seem that their removals have run.
            let replies = self.nodes[0].client().ask_all(&["SET synced 1", "WAITAOF 1 0 0"]);
            assert_eq!(replies[1].items()[0], ":1");
        }
        sessions
    }

    fn run_burst(&mut self, sessions: &mut [Session], burst: usize, joining_burst: usize) {
        let has_replica = self.has(Subject::ReadsOnReplica) && !self.is_cluster;
        if has_replica && burst == 0 && joining_burst == 0 {
            self.start_replication();
            self.nodes[1].wait_for_data_of(&self.nodes[0]);
        }
        self.choose_slow_cores();
        let crashes = self.has(Subject::File) && burst == BURSTS_COUNT - 1;
        let (saved_at, kept_until, exchanges) = thread::scope(|scope| {
            let threads: Vec<_> = sessions.iter_mut().map(|session| scope.spawn(move || session.send(burst))).collect();
            if has_replica && burst > 0 && burst == joining_burst {
                self.start_replication();
            }
            let saved_at = self.play_events();
            let kept_until = crashes.then(|| self.crash());
            (saved_at, kept_until, threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect::<Vec<_>>())
        });
        for exchange in &exchanges {
            assert!(crashes || exchange.answered.is_some(), "no reply comes to {:?}", exchange.request.commands);
        }
        self.history.exchanges.extend(exchanges);
        if let Some(covers) = kept_until {
            self.recover(covers);
        } else if let Some(covers) = saved_at {
            let data = copies::data_of_snapshot(&self.nodes[0], &self.loader);
            self.history.images.push(Image { name: "a snapshot", data, covers });
        }
    }

    fn start_replication(&self) {
        self.nodes[1].must(&format!("REPLICAOF {} {PORT}", self.nodes[0].host.ip()));
    }

    fn choose_slow_cores(&mut self) {
        for node in &self.nodes {
            for core in 0..self.cores_count {
                let lag_max = Duration::from_micros([0, 0, 300, 2000][self.random.below(4) as usize]);
                node.process().set_lag(&format!("core-{core}"), lag_max);
            }
        }
    }

    /// The time from one event of a burst to the next.
    fn draw_delay(&mut self) -> Duration {
        Duration::from_micros(self.random.below(1000))
    }

    /// What an administrator does during a burst. Returns the time of its BGSAVE, if the node has accepted one.
    fn play_events(&mut self) -> Option<Duration> {
        for node in self.nodes.clone() {
            if self.cores == Cores::Several && self.random.below(3) == 0 {
                let count = self.cores_count.min(1 + self.random.below(self.cores_count + 1));
                let delay = self.draw_delay();
                // The other events go on meanwhile. The node may have crashed when its turn comes.
                thread::spawn(move || {
                    sleep(delay);
                    _ = node.try_ask(&format!("CONFIG SET active-cores {count}"));
                });
            }
        }
        if self.has_locks {
            self.lock_keys();
        }
        sleep(self.draw_delay());
        if self.has(Subject::File) && self.random.below(4) == 0 {
            self.nodes[0].ask("BGREWRITEAOF");
        }
        let now = linux::now();
        (self.has(Subject::Snapshots) && !self.nodes[0].ask("BGSAVE").is_error()).then_some(now)
    }

    /// Lets MIGRATE lock a few ledgers in turn, for as long as it waits for a target that never answers.
    fn lock_keys(&mut self) {
        let primary = self.nodes[0].clone();
        let ledgers = [(); 3].map(|()| requests::any_ledger(&mut self.random));
        let (ip, port) = (Host::current().ip(), PORT + 1 + self.random.below(10_000) as u16);
        let target = TcpListener::bind((ip, port)).unwrap();
        thread::spawn(move || {
            ledgers.iter().for_each(|key| _ = primary.try_ask(&format!("MIGRATE {ip} {port} {key} 0 1 COPY")));
            drop(target);
        });
    }

    /// Ends the primary. Returns the time before which no answered write may be lost.
    fn crash(&mut self) -> Duration {
        sleep(self.draw_delay());
        let primary = &self.nodes[0];
        let loses_power = self.random.below(2) == 0;
        let covers = if loses_power && !self.is_fsync_always { Duration::ZERO } else { linux::now() };
        [Node::kill, Node::lose_power][usize::from(loses_power)](primary);
        covers
    }

    /// Reads the files of the primary that has crashed, and the data with which it starts again.
    fn recover(&mut self, covers: Duration) {
        let primary = &self.nodes[0];
        let units = copies::units_of_files(primary);
        self.history.recordings.push(Recording { name: "the append-only file", units, is_from_start: false });
        primary.restart();
        self.history.images.push(Image { name: "the data after the crash", data: copies::data_of(primary), covers });
    }

    /// Unless the primary has crashed: it has all writes in the end, and so has its replica.
    fn finish(&mut self) {
        if self.has(Subject::File) {
            return;
        }
        let primary = &self.nodes[0];
        primary.must(LAST_WRITE);
        self.history.images.push(Image { name: "the last data", data: copies::data_of(primary), covers: linux::now() });
        for replica in &self.nodes[1..] {
            wait_until("the replica has loaded", || !replica.ask("DBSIZE").is_error());
            replica.wait_for_data_of(primary);
        }
    }
}

impl Session {
    /// Sends the pipelines of a burst, each when the one before is answered. Leaves out reads that a replica refuses
    /// while it loads.
    fn send(&mut self, burst: usize) -> Vec<Exchange> {
        let mut exchanges = Vec::new();
        for pipeline in std::mem::take(&mut self.bursts[burst]) {
            sleep(Duration::from_micros(self.random.below(300)));
            let commands: Vec<&String> = pipeline.iter().flat_map(|request| &request.commands).collect();
            let sent = linux::now();
            let mut is_open = self.client.send(&commands).is_ok();
            for request in pipeline {
                let reply = if is_open { self.receive(&request) } else { None };
                is_open = reply.is_some();
                let values = match &reply {
                    Some(Value::Error(error)) if self.is_on_replica && error.starts_with("LOADING") => continue,
                    Some(Value::Error(error)) => panic!("{:?} has failed: {error}", request.commands),
                    Some(reply) => values(&request, reply),
                    None => Data::new(),
                };
                let answered = is_open.then(linux::now);
                exchanges.push(Exchange {
                    request,
                    client: self.number,
                    is_on_replica: self.is_on_replica,
                    sent,
                    answered,
                    values,
                });
            }
            if !is_open {
                break;
            }
        }
        exchanges
    }

    /// The last reply to a request. `None` if the connection ends first.
    fn receive(&mut self, request: &Request) -> Option<Value> {
        request.commands.iter().map(|_| self.client.receive().ok()).collect::<Option<Vec<_>>>()?.pop()
    }
}

fn values(request: &Request, reply: &Value) -> Data {
    let values = if let Value::Array(values) = reply { values } else { std::slice::from_ref(reply) };
    let text = |value: &Value| if value.is_nil() { String::new() } else { value.text() };
    request.reads.iter().zip(values).map(|(key, value)| (key.clone(), text(value))).collect()
}
