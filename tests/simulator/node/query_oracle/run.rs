//! Lets the clients and the cores of one seed take steps, and judges each answer when it is complete.

use std::collections::{BTreeSet, VecDeque};
use std::ops::RangeInclusive;
use std::time::Duration;

use slotcore::base::random::Random;
use slotcore::base::slot::key_slot;
use slotcore::runtime::simulation::{ClientId, Options};

use super::queries::{Answer, Query};
use super::writes::{CREATE, HASH_TAGS_COUNT, WRITERS_COUNT, Writer};
use crate::node::reply::Value;
use crate::node::script::TestNode;

/// The writers are the first clients, the readers follow, and the administrator is the last.
const ADMINISTRATOR: usize = WRITERS_COUNT + 3;
/// A run ends when so many answers are judged.
const ANSWERS_COUNT: usize = 120;
/// The most units of a writer that are under way.
const PIPELINE_MAX: usize = 2;
/// No run takes nearly as many steps.
const STEPS_MAX: usize = 200_000;

#[derive(Clone, Copy, Debug)]
pub struct Setup {
    pub seed: u64,
    pub cores_count: usize,
    pub is_cluster: bool,
    /// Otherwise a client begins only when all replies have come, and all cursors have ended.
    pub overlaps: bool,
    /// Slots move between cores, and the index gets fields.
    pub has_administrator: bool,
}

/// By writer: from its last acknowledged version to the last one that it has sent.
type Moment = [RangeInclusive<usize>; WRITERS_COUNT];

/// A query that has not been judged.
struct Reading {
    query: Query,
    answer: Answer,
    /// Indexes of `Run::moments`: that of its request, and that of its first reply.
    first_moment: usize,
    last_moment: Option<usize>,
    /// A writer sees exactly the units that it has sent before: its index, and that version.
    own_version: Option<(usize, usize)>,
}

/// What a reply means.
enum Awaited {
    Nothing,
    /// A unit has run. It may be a transaction that ends with a query.
    Unit(Option<Reading>),
    Page(Reading),
    Field,
}

struct Client {
    id: ClientId,
    awaited: VecDeque<(String, Awaited)>,
    /// A cursor between two reads.
    cursor: Option<(i64, Reading)>,
}

pub struct Run {
    setup: Setup,
    node: TestNode,
    random: Random,
    clients: Vec<Client>,
    writers: Vec<Writer>,
    /// A new one begins whenever a unit is sent or acknowledged.
    moments: Vec<Moment>,
    added_fields_count: u64,
    judged_count: usize,
    is_logged: bool,
}

impl Run {
    pub fn start(setup: Setup) -> Run {
        let mut random = Random::new(setup.seed << 1 | u64::from(setup.is_cluster));
        let mut node = TestNode::with(&Options {
            seed: setup.seed,
            cores_count: setup.cores_count,
            directives: if setup.is_cluster { "cluster-enabled yes" } else { "cluster-enabled no" },
            has_short_io: false,
            // With a slow clock, queries and indexing take many slices.
            clock_reading_ns: [5_000, 20_000, 60_000][random.below(3) as usize],
        });
        let connect = |_| {
            let id = node.client(random.below(setup.cores_count as u64) as usize);
            Client { id, awaited: VecDeque::new(), cursor: None }
        };
        let clients: Vec<Client> = (0..=ADMINISTRATOR).map(connect).collect();
        let (writers, mut lines): (Vec<_>, Vec<_>) = (0..WRITERS_COUNT).map(|at| Writer::new(at, &mut random)).unzip();
        lines.insert(random.below(WRITERS_COUNT as u64 + 1) as usize, vec![CREATE.to_owned()]);
        lines.concat().iter().for_each(|line| assert!(!node.call(clients[0].id, line).is_error(), "{line}"));
        let moments = vec![std::array::from_fn(|_| 0..=0)];
        let is_logged = crate::number_from_env("SLOTCORE_SIM_SEED").is_some();
        Run { setup, node, random, clients, writers, moments, added_fields_count: 0, judged_count: 0, is_logged }
    }

    /// Panics at the first wrong reply.
    pub fn finish(mut self) {
        // A core is drawn as often as it is listed, so some lag.
        let listed = |core| vec![core; [1, 4, 4, 12][self.random.below(4) as usize]];
        let cores: Vec<usize> = (0..self.setup.cores_count).flat_map(listed).collect();
        for _ in 0..STEPS_MAX {
            if self.judged_count >= ANSWERS_COUNT && self.is_idle() {
                return;
            }
            let awake: Vec<usize> = cores.iter().copied().filter(|core| self.node.is_awake(*core)).collect();
            if self.random.below(2) == 0 {
                let client = self.random.below(self.clients.len() as u64) as usize;
                self.act(client);
            } else if awake.is_empty() {
                self.node.jump(Duration::from_millis(1));
            } else {
                self.node.step(awake[self.random.below(awake.len() as u64) as usize]);
                (0..self.clients.len()).for_each(|client| self.receive(client));
            }
        }
        let lines = Vec::from_iter(self.clients.iter().filter_map(|client| Some(&client.awaited.front()?.0)));
        panic!("{:?}: no reply comes to {lines:#?}", self.setup);
    }

    fn is_idle(&self) -> bool {
        self.clients.iter().all(|client| client.awaited.is_empty() && client.cursor.is_none())
    }

    fn act(&mut self, client: usize) {
        if let Some((cursor, reading)) = self.clients[client].cursor.take() {
            return self.send(client, format!("FT.CURSOR READ i {cursor}"), Awaited::Page(reading));
        }
        match client {
            _ if self.judged_count >= ANSWERS_COUNT || !(self.setup.overlaps || self.is_idle()) => {}
            0..WRITERS_COUNT => self.write(client),
            _ if !self.clients[client].awaited.is_empty() => {}
            ADMINISTRATOR => self.administer(),
            _ => {
                let reading = self.draw_reading(None);
                self.send(client, reading.query.request(), Awaited::Page(reading));
            }
        }
    }

    fn draw_reading(&mut self, own_version: Option<(usize, usize)>) -> Reading {
        let query = Query::draw(self.added_fields_count, own_version.is_none(), &mut self.random);
        Reading {
            query,
            answer: Answer::default(),
            first_moment: self.moments.len() - 1,
            last_moment: None,
            own_version,
        }
    }

    /// Sends a unit. Some have a query at the end of their transaction, or behind them in the pipeline.
    fn write(&mut self, writer: usize) {
        if self.moments[self.moments.len() - 1][writer].clone().count() > PIPELINE_MAX {
            return;
        }
        let mut lines = self.writers[writer].draw_unit(self.setup.is_cluster, &mut self.random);
        self.begin_moment(writer, 0, 1);
        let version = self.writers[writer].versions.len() - 1;
        let mut reading = (self.random.below(12) == 0).then(|| self.draw_reading(Some((writer, version))));
        let last = lines.pop().expect("a unit has a request");
        let queued = reading.take_if(|_| last == "EXEC" && !self.setup.is_cluster);
        lines.extend(queued.iter().map(|reading| reading.query.request()));
        lines.into_iter().for_each(|line| self.send(writer, line, Awaited::Nothing));
        self.send(writer, last, Awaited::Unit(queued));
        if let Some(reading) = reading {
            self.send(writer, reading.query.request(), Awaited::Page(reading));
        }
    }

    fn administer(&mut self) {
        let core = self.random.below(self.setup.cores_count as u64);
        let slot = key_slot(self.random.below(HASH_TAGS_COUNT).to_string().as_bytes());
        let (line, awaited) = match self.random.below(if self.setup.overlaps { 30 } else { 6 }) {
            _ if !self.setup.has_administrator => return,
            0 => (format!("FT.ALTER i SCHEMA ADD level AS added{} NUMERIC", self.added_fields_count), Awaited::Field),
            1 => (format!("CONFIG SET active-cores {}", core + 1), Awaited::Nothing),
            2..=4 if self.setup.is_cluster => (format!("DEBUG SLOT-CORE {slot} {core}"), Awaited::Nothing),
            _ => return,
        };
        self.send(ADMINISTRATOR, line, awaited);
    }

    fn begin_moment(&mut self, writer: usize, acknowledged_count: usize, sent_count: usize) {
        let mut moment = self.moments[self.moments.len() - 1].clone();
        moment[writer] = moment[writer].start() + acknowledged_count..=moment[writer].end() + sent_count;
        self.moments.push(moment);
    }

    fn send(&mut self, client: usize, line: String, awaited: Awaited) {
        if self.is_logged {
            println!("client {client} sends {}", line.replace(",more", ""));
        }
        self.node.send(self.clients[client].id, &line);
        self.clients[client].awaited.push_back((line, awaited));
    }

    fn receive(&mut self, client: usize) {
        while let Some(reply) = self.node.try_frame(self.clients[client].id) {
            let (line, awaited) = self.clients[client].awaited.pop_front().expect("each reply has a request");
            if self.is_logged {
                println!("client {client} gets {reply}");
            }
            let has_failed = reply.is_error() || line == "EXEC" && reply.items().iter().any(Value::is_error);
            assert!(!has_failed, "{:?}: {line:.300} gets {reply}", self.setup);
            match awaited {
                Awaited::Nothing => {}
                Awaited::Field => self.added_fields_count += 1,
                Awaited::Page(reading) => self.read(client, reading, &reply),
                Awaited::Unit(reading) => {
                    self.begin_moment(client, 1, 0);
                    if let Some(reading) = reading {
                        self.read(client, reading, reply.items().last().expect("that of the query"));
                    }
                }
            }
        }
    }

    fn read(&mut self, client: usize, mut reading: Reading, reply: &Value) {
        let last_moment = *reading.last_moment.get_or_insert(self.moments.len() - 1);
        match reading.query.read(reply, &mut reading.answer) {
            Some(cursor) => self.clients[client].cursor = Some((cursor, reading)),
            None => {
                self.judge(&reading, &self.moments[reading.first_moment..=last_moment]);
                self.judged_count += 1;
            }
        }
    }

    fn judge(&self, reading: &Reading, moments: &[Moment]) {
        let mut states: BTreeSet<Vec<usize>> = moments.iter().flat_map(states_at).collect();
        states.retain(|state| reading.own_version.is_none_or(|(writer, version)| state[writer] == version));
        let mut misses = Vec::new();
        for state in &states {
            let hashes = self.writers.iter().zip(state).flat_map(|(writer, version)| &writer.versions[*version]);
            match reading.query.faults(&reading.answer, hashes) {
                faults if faults.is_empty() => return,
                faults => misses.push((state, faults)),
            }
        }
        let (state, faults) = misses.iter().min_by_key(|(_, faults)| faults.len()).expect("a moment has a state");
        panic!(
            "{:?}: none of {} states explains the answer to {}\nThe closest is after the units {state:?}: {faults:#?}",
            self.setup,
            states.len(),
            reading.query.request()
        );
    }
}

/// Each choice of one version for each writer.
fn states_at(moment: &Moment) -> Vec<Vec<usize>> {
    moment.iter().fold(vec![Vec::new()], |states, versions| {
        states.iter().flat_map(|state| versions.clone().map(move |version| [&state[..], &[version]].concat())).collect()
    })
}
