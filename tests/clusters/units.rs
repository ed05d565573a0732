//! Requests with keys of several cores are whole and in one order, through crashes, rewrites, moves of slots and failovers.

use std::sync::Mutex;
use std::thread::{self, sleep};
use std::time::Duration;

use slotcore::base::random::Random;

use crate::checker::{self, Outcome, Step, Transaction};
use crate::cluster::{Client, Cluster, Node, PORT, Value, wait_until};
use crate::linux::{self, Disk};
use crate::run::simulate;

const OPTIONS: &str = "--dir /data --bind 0.0.0.0 --protected-mode no --enable-debug-command yes --active-cores all \
    --repl-diskless-sync-delay 0 --repl-timeout 20 --appendonly yes --save \"\" --databases 2";
/// Strings that grow by elements of `DIGITS` digits. They are in both databases, and on several cores.
const KEYS: [&str; 4] = ["a", "b", "c", "d"];
const DIGITS: usize = 6;
const APPEND_UNDECLARED: &str =
    "return {redis.call('APPEND', KEYS[1], ARGV[2]), redis.call('APPEND', ARGV[1], ARGV[2])}";
const CLIENTS_COUNT: u64 = 3;
const EVENTS_COUNT: usize = 6;

/// A primary and its replica without cluster mode.
struct Pair {
    nodes: [Node; 2],
    is_always: bool,
    shared: Mutex<Shared>,
}

#[derive(Default)]
struct Shared {
    /// Counts the beginnings and the ends of failovers.
    failover_steps: usize,
    /// Clients send requests only around events.
    requests_left: usize,
    is_over: bool,
    history: Vec<Transaction>,
}

fn now_ns() -> u64 {
    u64::try_from(linux::now().as_nanos()).unwrap()
}

fn elements(string: &Value) -> Vec<u64> {
    let bytes = if string.is_nil() { &[] } else { string.bytes() };
    bytes.chunks(DIGITS).map(|digits| str::from_utf8(digits).unwrap().parse().unwrap()).collect()
}

/// The commands of a request, and its steps without their results.
fn draw_request(element: u64, random: &mut Random) -> (Vec<String>, Vec<Step>) {
    let (db, first) = (usize::from(random.below(4) == 0), random.below(4) as usize);
    let second = (first + 1 + random.below(3) as usize) % KEYS.len();
    let append = |key: usize| Step::Appended { list: db * KEYS.len() + key, element, length: None };
    let read = |key: usize| Step::Read { list: db * KEYS.len() + key, elements: Vec::new() };
    let (one, other) = (KEYS[first], KEYS[second]);
    let (commands, steps) = match random.below(10) {
        0..3 => (format!("APPEND {one} $"), vec![append(first)]),
        3..6 => (format!("GET {one}"), vec![read(first)]),
        6 => (format!("MGET {one} {other}"), vec![read(first), read(second)]),
        7 => (format!("MULTI;APPEND {one} $;APPEND {other} $;EXEC"), vec![append(first), append(second)]),
        8 => (format!("MULTI;GET {one};APPEND {other} $;INFO keyspace;EXEC"), vec![read(first), append(second)]),
        _ => (format!("EVAL \"{APPEND_UNDECLARED}\" 1 {one} {other} $"), vec![append(first), append(second)]),
    };
    let commands = format!("SELECT {db};{commands}").replace('$', &format!("{element:0DIGITS$}"));
    (commands.split(';').map(str::to_owned).collect(), steps)
}

/// Sends a request, and enters the results in its steps.
fn exchange(client: &mut Client, commands: &[String], steps: &mut [Step]) -> Outcome {
    let replies = client.send(commands).and_then(|()| commands.iter().map(|_| client.receive()).collect());
    let results = match replies.map(|mut all: Vec<Value>| all.pop().unwrap()) {
        Err(_) => return Outcome::Unknown,
        Ok(Value::Error(error)) => {
            assert!(["LOADING", "READONLY", "EXECABORT"].iter().any(|code| error.starts_with(code)), "{error}");
            return Outcome::Refused;
        }
        Ok(Value::Array(results)) => results,
        Ok(result) => vec![result],
    };
    for (step, result) in steps.iter_mut().zip(&results) {
        match step {
            Step::Appended { length, .. } => *length = Some(result.integer() as usize / DIGITS),
            Step::Read { elements: read, .. } => *read = elements(result),
            Step::Flushed => unreachable!(),
        }
    }
    Outcome::Ran
}

impl Pair {
    fn with<T>(&self, work: impl FnOnce(&mut Shared) -> T) -> T {
        work(&mut self.shared.lock().unwrap())
    }

    fn primary_and_replica(&self) -> (&Node, &Node) {
        let primary = self.with(|shared| shared.failover_steps / 2 % 2);
        (&self.nodes[primary], &self.nodes[1 - primary])
    }

    fn run_client(&self, mut element: u64, mut random: Random) {
        while !self.with(|shared| shared.is_over) {
            if self.with(|shared| shared.requests_left == 0) {
                sleep(Duration::from_millis(5));
                continue;
            }
            let (failover_steps, node) = (self.with(|shared| shared.failover_steps), self.primary_and_replica().0);
            let mut client = Client::connect(node.address(), Duration::from_secs(2)).ok();
            sleep(Duration::from_micros(random.below(1000)));
            while let Some(connected) = client.as_mut().filter(|_| self.with(|shared| shared.requests_left > 0)) {
                element += 1;
                let (began_ns, (commands, mut steps)) = (now_ns(), draw_request(element, &mut random));
                let outcome = exchange(connected, &commands, &mut steps);
                linux::note(format_args!("{commands:?} {outcome:?}"));
                let mut shared = self.shared.lock().unwrap();
                // The node may have been a replica, whose data can be old.
                let may_be_stale = failover_steps % 2 == 1 || failover_steps != shared.failover_steps;
                steps.retain(|step| !(may_be_stale && matches!(step, Step::Read { .. })));
                let node = Node::index_at(node.address());
                shared.history.push(Transaction { node, began_ns, ended_ns: now_ns(), outcome, steps });
                shared.requests_left = shared.requests_left.saturating_sub(1);
                client.take_if(|_| may_be_stale || outcome != Outcome::Ran);
            }
        }
    }

    /// Does something to the primary, in the middle of a burst of requests.
    fn play_event(&self, random: &mut Random) {
        let (primary, _) = self.primary_and_replica();
        self.with(|shared| shared.requests_left = 16);
        let (event_at, deadline) = (4 + random.below(10) as usize, linux::now() + Duration::from_secs(10));
        while self.with(|shared| shared.requests_left > event_at) {
            assert!(linux::now() < deadline, "the clients get no replies");
            sleep(Duration::from_micros(1 + random.below(400)));
        }
        match random.below(10) {
            0..3 => drop(primary.ask("BGREWRITEAOF")),
            3..5 => drop(primary.must(&format!("CONFIG SET active-cores {}", 1 + random.below(4)))),
            5..8 => self.crash(primary),
            8 => self.fail_over(),
            _ => {
                primary.client().ask_all(&["CONFIG SET appendonly no", "CONFIG SET appendonly yes"]);
                wait_for_files(primary);
            }
        }
    }

    /// Ends a node in a way that must lose no acknowledged write, and starts it again.
    fn crash(&self, node: &Node) {
        if self.is_always {
            node.lose_power()
        } else {
            node.kill()
        }
        node.start();
        wait_until("the slots spread", || node.field("INFO cores", "slot_cores").is_some_and(|count| count != "1"));
    }

    fn fail_over(&self) {
        let (primary, replica) = self.primary_and_replica();
        wait_until("the replica follows", || primary.info("slave0").contains("state=online"));
        self.with(|shared| (shared.failover_steps, shared.requests_left) = (shared.failover_steps + 1, 16));
        primary.must("FAILOVER");
        wait_until("the replica takes over", || replica.info("role") == "master");
        wait_for_files(replica);
        self.with(|shared| shared.failover_steps += 1);
    }

    fn check_history(&self) {
        let mut client = self.primary_and_replica().0.client();
        let mut read = |db: usize| client.ask_all(&[format!("SELECT {db}"), format!("MGET {}", KEYS.join(" "))]);
        let last: Vec<Vec<u64>> = [read(0), read(1)].iter().flat_map(|all| all[1].items()).map(elements).collect();
        let mut history = self.with(|shared| std::mem::take(&mut shared.history));
        assert!(last.iter().any(|list| !list.is_empty()), "nothing was written");
        for transaction in &mut history {
            // Only with `always` do reads wait until the writes that they show are in the file.
            let saw_lost =
                |step: &Step| matches!(step, Step::Read { list, elements } if !last[*list].starts_with(elements));
            transaction.steps.retain(|step| self.is_always || !saw_lost(step));
            let mut are_kept = transaction.steps.iter().filter_map(|step| match step {
                Step::Appended { list, element, .. } => Some(last[*list].contains(element)),
                _ => None,
            });
            let first = are_kept.next();
            assert!(are_kept.all(|is_kept| Some(is_kept) == first), "half of this is kept: {transaction:?}");
        }
        checker::check(&history, &last).unwrap_or_else(|why| panic!("no order explains the history: {why}"));
    }
}

fn wait_for_files(node: &Node) {
    let is_durable = || node.client().ask_all(&["INCR mark", "WAITAOF 1 0 1000"])[1].items()[0] == ":1";
    wait_until("the files have the data", is_durable);
}

#[test]
fn one_order_explains_all_replies_without_cluster_mode() {
    simulate(40, |seed| {
        let (mut random, is_always) = (Random::new(seed), seed % 2 == 0);
        let options = format!("{OPTIONS} --appendfsync {}", if is_always { "always" } else { "everysec" });
        let nodes = [0, 1].map(|index| Node::new(index, &format!("{options} --cores {}", 2 + random.below(3))));
        for node in &nodes {
            node.host.set_disk(Disk { sync_delay_max: Duration::from_millis(3), ..Disk::default() });
            node.start();
            node.wait_until_up();
        }
        nodes[1].must(&format!("REPLICAOF {} {PORT}", nodes[0].host.ip()));
        let pair = &Pair { nodes, is_always, shared: Mutex::default() };
        thread::scope(|scope| {
            for number in 1..=CLIENTS_COUNT {
                let own = Random::new(random.next_u64());
                scope.spawn(move || pair.run_client(number * 100_000, own));
            }
            (0..EVENTS_COUNT).for_each(|_| pair.play_event(&mut random));
            pair.with(|shared| shared.is_over = true);
        });
        let (primary, replica) = pair.primary_and_replica();
        replica.wait_for_data_of(primary);
        pair.crash(primary);
        pair.check_history();
    });
}

#[test]
fn the_files_of_a_cluster_replica_have_a_script_of_several_slots_in_one_piece() {
    simulate(12, |seed| {
        let cluster = Cluster::joined(1, &[0], "--cores 4 --active-cores all --appendonly yes --appendfsync always");
        let [primary, replica] = cluster.first();
        wait_until("the replica has its files", || replica.info("aof_rewrites") != "0");
        wait_until("the replica has its base", || replica.info("aof_rewrite_in_progress") == "0");
        replica.host.set_disk(Disk { sync_delay_max: Duration::from_millis(20), ..Disk::default() });
        let script = "EVAL \"for _, key in ipairs(ARGV) do redis.call('SET', key, 1) end\" 0 a b c d";
        primary.client().ask_all(&[["PING", "FLUSHALL"][seed as usize % 2], script]);
        sleep(Duration::from_millis(seed * seed));
        primary.kill();
        replica.lose_power();
        replica.restart();
        assert_eq!(replica.ask("DBSIZE").integer() % 4, 0);
    });
}

#[test]
fn with_always_no_read_shows_a_transaction_in_pieces_before_its_fsync() {
    simulate(4, |_| {
        let node = Node::new(0, &format!("{OPTIONS} --appendfsync always --cores 4"));
        node.start();
        node.wait_until_up();
        wait_until("the slots spread", || node.field("INFO cores", "slot_cores").is_some_and(|count| count == "4"));
        wait_for_files(&node);
        node.must("DEBUG DISK-FAULT FSYNC HOLD");
        let mut writer = node.client();
        writer.send(&["MULTI", "MSET a 1 b 1 c 1 d 1", "INFO keyspace", "EXEC"]).unwrap();
        sleep(Duration::from_millis(100));
        for key in KEYS {
            let mut reader = Client::connect(node.address(), Duration::from_millis(100)).unwrap();
            reader.send(&[format!("GET {key}")]).unwrap();
            assert!(reader.receive().is_err(), "{key} is shown");
        }
    });
}
