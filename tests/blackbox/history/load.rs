//! The clients, and what they have seen.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use super::checker::{Outcome, Step, Transaction};
use super::failovers::Failovers;
use super::moves;
use super::stage::{Stage, StageKind};
use crate::support::client::encode;
use crate::support::random::Random;
use crate::support::reply::Value;
use crate::support::{Client, Saturation, Server, StopAtEnd, WRONG_DATA, holds_within};

const CLIENTS: u64 = 20;
/// Of each client in a round.
const TRANSACTIONS: usize = 60;
/// Hash tags, whose slots are spread over the cores. Each has two lists, and one of jobs.
pub const TAGS: [&str; 8] = ["a", "b", "c", "d", "e", "f", "g", "h"];
const LISTS: usize = TAGS.len() * 2;
const LIMIT: Duration = Duration::from_secs(60);

/// Takes a while, then reads one list and appends to another.
const SCRIPT: &str = "for _ = 1, ARGV[2] do end local seen = redis.call('LRANGE', KEYS[1], 0, -1) \
    return {seen, redis.call('RPUSH', KEYS[2], ARGV[1])}";
const SLOW_READ: &str = "for _ = 1, ARGV[1] do end return redis.call('LRANGE', KEYS[1], 0, -1)";
/// What a script is told whose slot has left while it stood still.
const GONE: &str = "-ERR Script attempted to access a non local key";
/// Rounds of a loop that takes longer than `busy-reply-threshold`: most often just so, and sometimes five times as long.
const LOOPS: [u64; 8] = [300_000, 300_000, 300_000, 300_000, 300_000, 300_000, 300_000, 1_500_000];

/// What has happened in all rounds.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counts {
    /// Appends, reads and flushes whose result was checked, and the requests and transactions that they belong to.
    pub operations: usize,
    pub ran: usize,
    pub refused: usize,
    /// Transactions that have run after WATCH, and those that were aborted.
    pub watched: usize,
    pub aborted: usize,
    pub jobs: usize,
    /// How often a slot has changed its core or its node.
    pub moves: usize,
}

/// What a client is about to do with a list.
#[derive(Clone, Copy)]
enum Plan {
    Append(usize, u64),
    Read(usize),
    /// After so many rounds of a loop.
    ReadSlowly(usize, u64),
}

/// The names of one round's lists.
#[derive(Clone, Copy)]
struct Names(u64);

impl Names {
    fn list(self, list: usize) -> String {
        format!("{{{}}}:{}:{}", TAGS[list / 2], list % 2, self.0)
    }

    fn jobs(self, tag: usize) -> String {
        format!("{{{}}}:jobs:{}", TAGS[tag], self.0)
    }
}

impl Plan {
    fn words(self, names: Names) -> Vec<String> {
        let words = |words: &[&str]| words.iter().map(|word| (*word).to_owned()).collect();
        match self {
            Plan::Append(list, element) => words(&["RPUSH", &names.list(list), &element.to_string()]),
            Plan::Read(list) => words(&["LRANGE", &names.list(list), "0", "-1"]),
            Plan::ReadSlowly(list, loops) => words(&["EVAL", SLOW_READ, "1", &names.list(list), &loops.to_string()]),
        }
    }

    fn step(self, reply: &Value) -> Step {
        match self {
            Plan::Append(list, element) => appended(list, element, reply),
            Plan::Read(list) | Plan::ReadSlowly(list, _) => Step::Read { list, elements: numbers(reply) },
        }
    }
}

/// Whether another node serves the slot now.
fn is_sent_away(reply: &Value) -> bool {
    reply.is_error()
        && ["-MOVED", "-UNBLOCKED", "-READONLY", GONE].iter().any(|word| reply.to_string().starts_with(word))
}

fn appended(list: usize, element: u64, reply: &Value) -> Step {
    Step::Appended { list, element, length: usize::try_from(reply.integer()).ok() }
}

fn numbers(reply: &Value) -> Vec<u64> {
    reply.items().iter().map(|item| item.text().parse().expect("an element is a number")).collect()
}

/// Jobs that were pushed, perhaps pushed, and popped.
#[derive(Default)]
struct Jobs {
    pushed: BTreeSet<u64>,
    maybe_pushed: BTreeSet<u64>,
    popped: Vec<u64>,
}

struct Writer<'a> {
    stage: &'a Stage,
    /// One for each node.
    clients: Vec<Client>,
    /// The node that serves each tag, as far as this client knows.
    owners: [usize; TAGS.len()],
    /// The node that it has asked last.
    asked: usize,
    names: Names,
    random: Random,
    origin: Instant,
    /// The last element that it has used.
    element: u64,
    history: Vec<Transaction>,
    counts: Counts,
    jobs: Jobs,
}

/// Runs one round, and returns what all clients have done, and each list as it is in the end.
pub fn run(stage: &Stage, seed: u64, counts: &mut Counts) -> (Vec<Transaction>, Vec<Vec<u64>>) {
    let (names, origin, is_over) = (Names(seed), Instant::now(), AtomicBool::new(false));
    let (done, mut failovers) = (Mutex::new(Vec::new()), Failovers::new(stage, origin));
    // Every second round, one client drops all keys once. Of two nodes with slots each drops its own: that is not one moment.
    let is_flushed = seed.is_multiple_of(2) && stage.kind != StageKind::Primaries;
    let flushes = is_flushed.then(|| (0, Random::new(seed).index(TRANSACTIONS)));
    std::thread::scope(|scope| {
        let _saturation: Vec<_> = stage.nodes.iter().map(Saturation::start_if_wanted).collect();
        let running = StopAtEnd(&is_over);
        let mover = scope.spawn(|| moves::go_on(stage, &mut failovers, &mut Random::new(seed), &is_over));
        let writers: Vec<_> = (0..CLIENTS)
            .map(|number| {
                let mut writer = Writer {
                    stage,
                    clients: stage.nodes.iter().map(Server::connect).collect(),
                    owners: [0; TAGS.len()],
                    asked: 0,
                    names,
                    random: Random::new(seed ^ (number + 1) << 32),
                    origin,
                    element: number * 1_000_000,
                    history: Vec::new(),
                    counts: Counts::default(),
                    jobs: Jobs::default(),
                };
                let done = &done;
                scope.spawn(move || {
                    for turn in 0..TRANSACTIONS {
                        if Some((number, turn)) == flushes {
                            writer.flush_all();
                        }
                        writer.act();
                    }
                    let Writer { history, counts, jobs, .. } = writer;
                    done.lock().expect("no writer has failed").push((history, counts, jobs));
                })
            })
            .collect();
        let ended: Vec<_> = writers.into_iter().map(std::thread::ScopedJoinHandle::join).collect();
        drop(running);
        counts.moves += mover.join().expect("slots have moved");
        assert!(ended.iter().all(Result::is_ok), "a client has failed: SLOTCORE_TEST_SEED={seed}");
    });
    let (mut history, mut all) = (Vec::new(), Jobs::default());
    for (mut own, own_counts, jobs) in done.into_inner().expect("no writer has failed") {
        history.append(&mut own);
        all.pushed.extend(jobs.pushed);
        all.maybe_pushed.extend(jobs.maybe_pushed);
        all.popped.extend(jobs.popped);
        counts.operations += own_counts.operations;
        counts.ran += own_counts.ran;
        counts.refused += own_counts.refused;
        counts.watched += own_counts.watched;
        counts.aborted += own_counts.aborted;
    }
    failovers.excuse_reads(&mut history);
    counts.jobs += all.popped.len();
    let mut reader = Reader(stage.nodes.iter().map(Server::connect).collect());
    let mut last = reader.read_lists(names);
    let is_still = || {
        let before = std::mem::replace(&mut last, reader.read_lists(names));
        before == last
    };
    assert!(holds_within(LIMIT, is_still), "lists still grow");
    (0..TAGS.len()).for_each(|tag| all.popped.extend(reader.read(&names.jobs(tag))));
    if is_flushed {
        all.maybe_pushed.append(&mut all.pushed);
    }
    check_jobs(&all, seed);
    // Otherwise snapshots and moves take longer with each round.
    let lists = (0..LISTS).map(|list| names.list(list));
    lists.chain((0..TAGS.len()).map(|tag| names.jobs(tag))).for_each(|name| _ = reader.ask(&["DEL", &name]));
    (history, last)
}

/// Each job comes to one client, or is still there.
fn check_jobs(jobs: &Jobs, seed: u64) {
    let found: BTreeSet<u64> = jobs.popped.iter().copied().collect();
    assert_eq!(found.len(), jobs.popped.len(), "{WRONG_DATA} a job was done twice: SLOTCORE_TEST_SEED={seed}");
    let lost: Vec<&u64> = jobs.pushed.difference(&found).collect();
    assert!(lost.is_empty(), "{WRONG_DATA} jobs are lost: {lost:?}, SLOTCORE_TEST_SEED={seed}");
    let strange = found.iter().filter(|job| !jobs.pushed.contains(job) && !jobs.maybe_pushed.contains(job));
    assert_eq!(strange.count(), 0, "nobody has pushed some jobs: SLOTCORE_TEST_SEED={seed}");
}

/// Reads what is there when all clients have gone.
struct Reader(Vec<Client>);

impl Reader {
    fn read_lists(&mut self, names: Names) -> Vec<Vec<u64>> {
        // Requests of clients that have gone may still run.
        for client in &mut self.0 {
            let is_alone = || client.line("CLIENT LIST TYPE normal").to_string().matches(" addr=").count() == 1;
            assert!(holds_within(LIMIT, is_alone), "clients do not go");
        }
        (0..LISTS).map(|list| self.read(&names.list(list))).collect()
    }

    fn read(&mut self, name: &str) -> Vec<u64> {
        numbers(&self.ask(&["LRANGE", name, "0", "-1"]))
    }

    /// The reply of the node that serves the key.
    fn ask(&mut self, words: &[&str]) -> Value {
        let mut found = None;
        let is_served = holds_within(LIMIT, || {
            found = self.0.iter_mut().map(|client| client.cmd(words)).find(|reply| !reply.is_error());
            found.is_some()
        });
        assert!(is_served, "nobody serves {words:?}");
        found.expect("a reply").value
    }
}

impl Writer<'_> {
    fn act(&mut self) {
        match self.random.below(100) {
            0..35 => self.ask_alone(),
            35..50 => self.run_transaction(false),
            50..75 => self.run_transaction(true),
            75..85 => self.run_script(),
            85..90 => self.push_job(),
            90..97 => self.pop_job(),
            _ => self.leave(),
        }
    }

    fn now_ns(&self) -> u64 {
        u64::try_from(self.origin.elapsed().as_nanos()).expect("a round is short")
    }

    fn element(&mut self) -> u64 {
        self.element += 1;
        self.element
    }

    fn loops(&mut self) -> u64 {
        LOOPS[self.random.index(LOOPS.len())]
    }

    fn plan(&mut self, tag: usize) -> Plan {
        let list = tag * 2 + self.random.index(2);
        match self.random.below(200) {
            0 => Plan::ReadSlowly(list, self.loops()),
            1..100 => Plan::Read(list),
            _ => Plan::Append(list, self.element()),
        }
    }

    fn plans(&mut self, tag: usize) -> Vec<Plan> {
        (0..1 + self.random.below(4)).map(|_| self.plan(tag)).collect()
    }

    fn tag(&mut self) -> usize {
        self.random.index(TAGS.len())
    }

    /// A tag that the same node serves.
    fn tag_beside(&mut self, tag: usize) -> usize {
        let other = self.tag();
        if self.owners[other] == self.owners[tag] { other } else { tag }
    }

    fn client(&mut self, tag: usize) -> &mut Client {
        self.asked = self.owners[tag];
        &mut self.clients[self.asked]
    }

    /// Asks the next node from now on if this one has sent the client away.
    fn follow(&mut self, tag: usize, replies: &[Value]) {
        if replies.iter().any(is_sent_away) {
            self.owners[tag] = (self.owners[tag] + 1) % self.stage.nodes.len();
        }
    }

    /// Notes what has happened between a moment and now.
    fn note(&mut self, began_ns: u64, outcome: Outcome, steps: Vec<Step>) {
        match outcome {
            Outcome::Ran => {
                self.counts.ran += 1;
                self.counts.operations += steps.len();
            }
            Outcome::Refused => self.counts.refused += 1,
            Outcome::Unknown => {}
        }
        let ended_ns = if outcome == Outcome::Unknown { u64::MAX } else { self.now_ns() };
        self.history.push(Transaction { node: self.asked, began_ns, ended_ns, outcome, steps });
    }

    /// What a request would have appended that was refused, or whose reply nobody has read.
    fn note_planned(&mut self, began_ns: u64, outcome: Outcome, plans: &[Plan]) {
        let appended = plans.iter().filter_map(|plan| match plan {
            Plan::Append(list, element) => Some(Step::Appended { list: *list, element: *element, length: None }),
            Plan::Read(_) | Plan::ReadSlowly(..) => None,
        });
        self.note(began_ns, outcome, appended.collect());
    }

    fn refuse(&mut self, began_ns: u64, reply: &Value, plans: &[Plan]) {
        let said = reply.to_string();
        let expected = ["-BUSY", "-EXECABORT", "-CLUSTERDOWN", "nil"];
        let is_expected = expected.iter().any(|word| said.starts_with(word)) || is_sent_away(reply);
        assert!(is_expected, "{said}");
        self.note_planned(began_ns, Outcome::Refused, plans);
    }

    /// Some requests at once, which have no order among them.
    fn ask_alone(&mut self) {
        let first = self.tag();
        let plans: Vec<(usize, Plan)> = (0..1 + self.random.below(3))
            .map(|_| {
                let tag = self.tag_beside(first);
                (tag, self.plan(tag))
            })
            .collect();
        let requests: Vec<Vec<u8>> = plans.iter().map(|(_, plan)| encode(&plan.words(self.names))).collect();
        let (began_ns, at) = (self.now_ns(), self.owners[first]);
        self.client(first).send(&requests.concat());
        for (tag, plan) in plans {
            let reply = self.clients[at].read().value;
            if reply.is_error() {
                self.refuse(began_ns, &reply, &[plan]);
                if self.owners[tag] == at {
                    self.follow(tag, &[reply]);
                }
            } else {
                self.note(began_ns, Outcome::Ran, vec![plan.step(&reply)]);
            }
        }
    }

    fn transaction(&self, plans: &[Plan]) -> Vec<u8> {
        let requests: Vec<Vec<u8>> = plans.iter().map(|plan| encode(&plan.words(self.names))).collect();
        [encode(&["MULTI"]), requests.concat(), encode(&["EXEC"])].concat()
    }

    /// A list that a transaction may watch. A node does not know what becomes of other nodes' slots.
    fn watchable(&mut self, tag: usize) -> usize {
        let tag = if self.stage.kind == StageKind::Primaries { tag } else { self.tag() };
        tag * 2 + self.random.index(2)
    }

    fn run_transaction(&mut self, watches: bool) {
        let tag = self.tag();
        let plans = self.plans(tag);
        let mut steps = Vec::new();
        let watched_count = if watches { 1 + self.random.below(2) } else { 0 };
        for _ in 0..watched_count {
            let list = self.watchable(tag);
            let name = self.names.list(list);
            let replies = [vec!["WATCH", &name], vec!["LRANGE", &name, "0", "-1"]]
                .map(|words| self.client(tag).cmd(&words).value);
            if replies.iter().any(Value::is_error) {
                self.client(tag).must("UNWATCH");
                return self.follow(tag, &replies);
            }
            // It still holds when the transaction runs.
            steps.push(Step::Read { list, elements: numbers(&replies[1]) });
        }
        let (began_ns, requests) = (self.now_ns(), self.transaction(&plans));
        self.client(tag).send(&requests);
        let replies: Vec<Value> = (0..plans.len() + 2).map(|_| self.client(tag).read().value).collect();
        let reply = &replies[replies.len() - 1];
        if reply.is_error() || reply.is_nil() {
            self.counts.aborted += usize::from(reply.is_nil());
            self.refuse(began_ns, reply, &plans);
            return self.follow(tag, &replies);
        }
        // A script stood still while the slot left. Nothing was changed before it, and nothing runs after it.
        if let Some(error) = reply.items().iter().find(|reply| reply.is_error()) {
            self.refuse(began_ns, error, &plans);
            return self.follow(tag, reply.items());
        }
        self.counts.watched += usize::from(watches);
        steps.extend(plans.iter().zip(reply.items()).map(|(plan, reply)| plan.step(reply)));
        self.note(began_ns, Outcome::Ran, steps);
    }

    fn run_script(&mut self) {
        let (tag, element) = (self.tag(), self.element());
        let [from, to] = [tag * 2, tag * 2 + 1];
        let names = [from, to].map(|list| self.names.list(list));
        let loops = if self.random.chance(3) { self.loops() } else { 1 };
        let words = ["EVAL", SCRIPT, "2", &names[0], &names[1], &element.to_string(), &loops.to_string()];
        let began_ns = self.now_ns();
        let reply = self.client(tag).cmd(&words).value;
        if reply.is_error() {
            self.refuse(began_ns, &reply, &[Plan::Append(to, element)]);
            return self.follow(tag, &[reply]);
        }
        let items = reply.items();
        let steps = vec![Step::Read { list: from, elements: numbers(&items[0]) }, appended(to, element, &items[1])];
        self.note(began_ns, Outcome::Ran, steps);
    }

    /// Drops all keys at the node that may.
    fn flush_all(&mut self) {
        const REFUSALS: [&str; 3] = ["-READONLY", "-BUSY", "-CLUSTERDOWN"];
        let mut began_ns = 0;
        let is_flushed = holds_within(LIMIT, || {
            (0..self.clients.len()).any(|at| {
                (began_ns, self.asked) = (self.now_ns(), at);
                let said = self.clients[at].line("FLUSHALL").to_string();
                assert!(said == "+OK" || REFUSALS.iter().any(|word| said.starts_with(word)), "{said}");
                said == "+OK"
            })
        });
        assert!(is_flushed, "FLUSHALL is refused again and again");
        self.note(began_ns, Outcome::Ran, vec![Step::Flushed]);
    }

    fn push_job(&mut self) {
        let (tag, job) = (self.tag(), self.element());
        let name = self.names.jobs(tag);
        let reply = self.client(tag).cmd(&["RPUSH", &name, &job.to_string()]).value;
        if !reply.is_error() {
            self.jobs.pushed.insert(job);
        }
        self.follow(tag, &[reply]);
    }

    fn pop_job(&mut self) {
        let tag = self.tag();
        let name = self.names.jobs(tag);
        let reply = self.client(tag).cmd(&["BLPOP", &name, "0.01"]).value;
        if !reply.is_error() && !reply.is_nil() {
            self.jobs.popped.push(reply.items()[1].text().parse().expect("a job is a number"));
        }
        if self.stage.kind == StageKind::Shard {
            // A node that becomes a replica closes the connection of a client that waits.
            *self.client(tag) = self.stage.nodes[self.owners[tag]].connect();
        }
        self.follow(tag, &[reply]);
    }

    /// Sends something, and is gone.
    fn leave(&mut self) {
        let tag = self.tag();
        let (plans, job, watched) = (self.plans(tag), self.element(), self.watchable(tag));
        let requests = [
            encode(&["WATCH", &self.names.list(watched)]),
            self.transaction(&plans),
            encode(&["RPUSH", &self.names.jobs(tag), &job.to_string()]),
        ];
        let began_ns = self.now_ns();
        self.client(tag).send(&requests.concat());
        if self.random.chance(50) {
            self.client(tag).read();
        }
        *self.client(tag) = self.stage.nodes[self.owners[tag]].connect();
        self.note_planned(began_ns, Outcome::Unknown, &plans);
        self.jobs.maybe_pushed.insert(job);
    }
}
