//! Cores with their keys and indexes, which run jobs step by step. In a cluster, each core is a node.

use std::rc::Rc;

use super::documents::{Hash, SLOTS_COUNT, id_of, schema, slot_of};
use super::node::{Core, Node};
use crate::base::clock::UnixMillis;
use crate::base::core_id::{CoreId, CoreSet};
use crate::base::hex::HexId;
use crate::base::immutable::Immutable;
use crate::base::random::Random;
use crate::base::slot::{Slot, SlotSet};
use crate::resp::{ArgsBuf, RespVersion};
use crate::search::catalog::{Defined, Definitions, Version, Vocabulary};
use crate::search::index::{Indexes, Lack, View, Wish};
use crate::search::job::{
    Answers, Asker, ClusterCall, Cursor, Job, Member, Need, Order, Outcome, Part, Question, Round, Stand, Stop,
    Subject, Supply, Topology,
};
use crate::search::plan::{Defaults, Plan, QueryCommand, Request};
use crate::search::scan::{self, Failure, Fetched, Holdings, Progress, Share, Slice, Task, Work};
use crate::search::schema::Definition;
use crate::search::words::Words;

pub const INDEX: Version = Version { time_ms: 1, random: 0 };
const DEFAULTS: Defaults = Defaults { dialect: 2 };

/// A slot on its way from one node to another, and the steps that are left, the next one last.
struct Move {
    slot: Slot,
    source: usize,
    target: usize,
    steps: Vec<Step>,
}

#[derive(Clone, Copy)]
enum Step {
    Import,
    Migrate,
    /// Copies one key or deletes the copied one, until the source has none.
    MoveKeys,
    /// Copies all keys, and then the source serves the slot no more.
    HandOver,
    Claim,
    Release,
}

pub struct World {
    pub random: Random,
    pub cores: Vec<Core>,
    /// By node.
    pub indexes: Vec<Indexes>,
    /// Outside of a cluster: each key at the moment of the last view.
    pub viewed: Option<Vec<Vec<Option<Hash>>>>,
    pub versions_bytes_max: usize,
    pub drops_slots: bool,
    /// The steps of all scans.
    pub steps_count: usize,
    /// For each key, its versions since the last command began. The last one is the present one.
    pub versions: Vec<Vec<Option<Hash>>>,
    /// Something happens after so many of 100 steps of a command.
    pub unrest_percent: u64,
    /// Whether keys are written then, or only moved.
    pub has_writers: bool,
    definition: Definition,
    is_cluster: bool,
    now: UnixMillis,

    moving: Option<Move>,
    /// No slot changes its node twice during one command.
    moved_slots: SlotSet,
}

impl World {
    /// The keys exist before their index.
    pub fn new(seed: u64, cores_count: usize, keys_count: usize, is_cluster: bool) -> World {
        println!("seed {seed}");
        let now = UnixMillis(1_000_000);
        let words: ArgsBuf = schema(if seed % 2 == 1 { "HNSW" } else { "FLAT" }).split(' ').collect();
        let core = |index| {
            Core::new(Slot::all().filter(|slot| group_of(*slot) % cores_count == index).collect(), is_cluster, now)
        };
        let mut world = World {
            random: Random::new(seed),
            cores: (0..cores_count).map(core).collect(),
            versions: vec![vec![None]; keys_count],
            unrest_percent: 0,
            has_writers: true,
            definition: Definition::parse(Words(words.as_args())).unwrap(),
            is_cluster,
            now,
            indexes: (0..if is_cluster { cores_count } else { 1 }).map(|_| Indexes::default()).collect(),
            viewed: None,
            versions_bytes_max: usize::MAX,
            drops_slots: !is_cluster,
            steps_count: 0,
            moving: None,
            moved_slots: SlotSet::new(),
        };
        (0..keys_count).for_each(|id| world.write(id));
        let defined = Defined::new(Immutable::new(world.definition.clone()), 1);
        let definitions = Immutable::new(Definitions::new(1, [(INDEX, defined)].into_iter()));
        (0..world.indexes.len()).for_each(|node| world.node(node).follow(&definitions));
        world
    }

    /// The node of a core.
    pub fn node(&mut self, core: usize) -> Node<'_> {
        let cores = if self.is_cluster { core..core + 1 } else { 0..self.cores.len() };
        Node { indexes: &mut self.indexes[cores.start], cores: &mut self.cores[cores] }
    }

    /// Waits for a view, while things happen.
    pub fn view(&mut self, node: usize, wish: Wish) -> View {
        let (time, bytes_max) = (self.now, self.versions_bytes_max);
        let at_arrival = self.cores[node].view.clone();
        let mut claim = self.indexes[node].claim(wish, time, None);
        self.note_viewed(time);
        loop {
            self.indexes[node].inbox.end_cut();
            match self.indexes[node].view(&mut claim) {
                Ok(view) => {
                    return View { slots: Some(Immutable::new([at_arrival, self.cores[node].view.clone()])), ..view };
                }
                Err(Lack::Cut) if !self.indexes[node].inbox.is_cutting() => {
                    self.note_viewed(time);
                    self.node(node).cut(bytes_max);
                }
                Err(_) => self.stir(),
            }
            let mut node = self.node(node);
            for core in 0..8 * node.cores.len() {
                node.index_some(core % node.cores.len());
                if node.indexes.take_has_stopped() {
                    break;
                }
            }
        }
    }

    fn note_viewed(&mut self, time: UnixMillis) {
        let mut viewed = vec![vec![None]; self.versions.len()];
        let hashes = self.cores.iter().flat_map(|core| &core.keys.hashes).filter(|(_, hash)| !hash.has_expired(time));
        hashes.for_each(|((_, id), hash)| viewed[*id][0] = Some(hash.clone()));
        self.viewed = (!self.is_cluster).then_some(viewed);
    }

    fn stir(&mut self) {
        if self.random.below(100) < self.unrest_percent {
            (0..1 << self.pick(5)).for_each(|_| self.act());
        }
    }

    pub fn pick(&mut self, count: usize) -> usize {
        self.random.below(count as u64) as usize
    }

    /// Gives a key new values, of which some or all may be the old ones.
    pub fn write(&mut self, id: usize) {
        let new = Hash::any(id, self.now, &mut self.random);
        let hash = match (self.versions[id].last().unwrap().clone(), self.pick(4)) {
            (Some(old), 0) => Hash { revision: new.revision, expiry: new.expiry, ..old },
            (Some(old), 1) => Hash { revision: new.revision, tag: new.tag, ..old },
            _ => new,
        };
        self.set(id, Some(hash));
    }

    pub fn set(&mut self, id: usize, hash: Option<Hash>) {
        let slot = slot_of(id);
        let has_key = |core: &Core| core.keys.hashes.contains_key(&(slot, id));
        let is_home = |core: &Core| core.view.served.contains(slot) && !core.view.leaving.contains(slot);
        let home = self.cores.iter().position(is_home).unwrap_or_else(|| self.moving.as_ref().unwrap().target);
        let is_new = !self.cores.iter().any(has_key);
        for (index, core) in self.cores.iter_mut().enumerate() {
            if has_key(core) || is_new && index == home {
                core.put(id, hash.clone());
            }
        }
        self.versions[id].push(hash);
    }

    /// Lets one random thing happen.
    pub fn act(&mut self) {
        let id = self.pick(self.versions.len());
        let core = self.pick(self.cores.len());
        match self.pick(1000) {
            0..300 if self.has_writers => self.write(id),
            300..350 if self.has_writers => self.set(id, None),
            350..360 if self.has_writers => self.pass_time(),
            360 if self.has_writers && self.drops_slots => self.drop_slot(slot_of(id)),
            361..364 if !self.is_cluster => self.relocate(id, core),
            364..650 if self.is_cluster => self.advance_move(),
            _ => {
                let mut node = self.node(core);
                node.index_some(core % node.cores.len());
                node.keep_up();
            }
        }
    }

    /// Expired keys stay where they are, and nobody tells the indexes.
    fn pass_time(&mut self) {
        self.now = UnixMillis(self.now.get() + 1);
        self.cores.iter_mut().for_each(|core| core.keys.now = self.now);
        for versions in &mut self.versions {
            if versions.last().unwrap().as_ref().is_some_and(|hash| hash.has_expired(self.now)) {
                versions.push(None);
            }
        }
    }

    fn drop_slot(&mut self, slot: Slot) {
        self.cores.iter_mut().for_each(|core| core.drop_slot(slot));
        (0..self.versions.len()).filter(|id| slot_of(*id) == slot).for_each(|id| self.versions[id].push(None));
    }

    fn owner_of(&self, slot: Slot) -> usize {
        self.cores.iter().position(|core| core.view.served.contains(slot)).unwrap()
    }

    /// Gives another core the slot of a key, or all that its core has of its group.
    pub fn relocate(&mut self, id: usize, target: usize) {
        let slot = slot_of(id);
        let source = self.owner_of(slot);
        let is_whole = self.pick(3) > 0;
        let Ok([source, target]) = self.cores.get_disjoint_mut([source, target]) else { return };
        let goes = |other: &Slot| *other == slot || is_whole && group_of(*other) == group_of(slot);
        let slots: SlotSet = source.view.served.iter().filter(goes).collect();
        target.keys.hashes.extend(source.keys.hashes.extract_if(.., |(slot, _), _| slots.contains(*slot)));
        target.delta.put_slots(&slots, Some(source.delta.take_slots(&slots)), true);
        source.view.served = source.view.served.without(&slots);
        target.view.served = target.view.served.with(&slots);
        self.indexes[0].set_cores(CoreSet::first(self.cores.len()));
    }

    fn begin_move(&mut self) {
        let slot = slot_of(self.pick(SLOTS_COUNT));
        let source = self.owner_of(slot);
        let target = (source + 1 + self.pick(self.cores.len() - 1)) % self.cores.len();
        let steps = match self.pick(4) {
            0 => vec![Step::Release, Step::Claim, Step::HandOver],
            1 => vec![Step::Claim, Step::Release, Step::HandOver],
            _ => vec![Step::Release, Step::Claim, Step::MoveKeys, Step::Migrate, Step::Import],
        };
        self.moving = self.moved_slots.insert(slot).then_some(Move { slot, source, target, steps });
    }

    fn advance_move(&mut self) {
        let Some(Move { slot, source, target, steps }) = &mut self.moving else { return self.begin_move() };
        let slot = *slot;
        let [source, target] = self.cores.get_disjoint_mut([*source, *target]).unwrap();
        let first = source.keys.ids_in(slot).next();
        match steps.pop() {
            Some(Step::Import) => _ = target.view.arriving.insert(slot),
            Some(Step::Migrate) => _ = source.view.leaving.insert(slot),
            Some(Step::MoveKeys) => {
                let Some(id) = first else { return };
                steps.push(Step::MoveKeys);
                match target.keys.hashes.contains_key(&(slot, id)) {
                    true => source.put(id, None),
                    false => target.put(id, Some(source.keys.hashes[&(slot, id)].clone())),
                }
            }
            Some(Step::HandOver) => {
                source.keys.ids_in(slot).for_each(|id| target.put(id, Some(source.keys.hashes[&(slot, id)].clone())));
                source.view.served.remove(slot);
            }
            Some(Step::Claim) => {
                target.view.served.insert(slot);
                target.view.arriving.remove(slot);
            }
            Some(Step::Release) => {
                source.view.served.remove(slot);
                source.view.leaving.remove(slot);
                source.drop_slot(slot);
            }
            None => self.moving = None,
        }
    }

    /// Runs FT.SEARCH or FT.AGGREGATE with the words behind the index. Returns the numbers and texts of the reply.
    pub fn query(&mut self, command: QueryCommand, words: &[String]) -> Vec<String> {
        lines_of(self.ask(command, words)).0
    }

    /// Like [`World::query`] for FT.AGGREGATE with WITHCURSOR.
    pub fn open_cursor(&mut self, words: &[String]) -> (Vec<String>, Rc<Cursor>) {
        let (page, cursor) = lines_of(self.ask(QueryCommand::Aggregate, words));
        (page, cursor.unwrap())
    }

    pub fn read_cursor(&mut self, cursor: &Rc<Cursor>) -> Vec<String> {
        lines_of(self.command(None, |subject| Job::read_cursor(subject, cursor.clone()))).0
    }

    fn ask(&mut self, command: QueryCommand, words: &[String]) -> Outcome {
        let words: ArgsBuf = words.iter().collect();
        let request =
            Request::parse(command, Words(words.as_args()), &self.definition, DEFAULTS, Vocabulary::default()).unwrap();
        self.command(Some(&request), |subject| Job::query(subject, request.clone(), 1))
    }

    /// The first half of FT.DROPINDEX DD.
    pub fn delete_documents(&mut self) {
        assert!(matches!(self.command(None, Job::delete), Outcome::Deleted));
        while self.moving.is_some() {
            self.advance_move();
        }
    }

    /// Runs new jobs until one is not interrupted.
    fn command(&mut self, request: Option<&Request>, job: impl Fn(Subject) -> Job) -> Outcome {
        let mut attempts_count = 0;
        loop {
            self.versions.iter_mut().for_each(|versions| drop(versions.drain(..versions.len() - 1)));
            self.moved_slots = self.moving.iter().map(|moving| moving.slot).collect();
            let asker = Asker { user: Box::default(), resp: RespVersion::V2, defaults: DEFAULTS, digest: 0 };
            let call = ClusterCall { asker, command: ArgsBuf::default(), reads_replica: false };
            let cluster = self.is_cluster.then_some(call);
            let subject = Subject::new(INDEX, RespVersion::V2, cluster, attempts_count);
            match self.run_job(job(subject), 0, request) {
                Err(Stop::Interrupted) => attempts_count += u32::from(self.is_cluster),
                result => return result.unwrap(),
            }
        }
    }

    fn run_job(&mut self, mut job: Job, node: usize, request: Option<&Request>) -> Result<Outcome, Stop> {
        let mut supply = Supply::Nothing;
        loop {
            supply = match job.resume(std::mem::take(&mut supply)) {
                Stand::Ended(result) => return result,
                Stand::Needs(Need::Round(round)) => Supply::Answers(self.run_round(*round, node, request)),
                Stand::Needs(Need::View(wish)) => Supply::View(Some(self.view(node, wish))),
                Stand::Needs(Need::Topology) => Supply::Topology(Box::new(self.topology())),
                Stand::Needs(Need::Sleep { .. }) => {
                    self.advance_move();
                    Supply::Nothing
                }
                Stand::Needs(_) => Supply::Nothing,
            };
        }
    }

    /// The first node does not learn who has which slot. The port of a member is its index.
    fn topology(&self) -> Topology {
        let member = |index: usize| Member {
            id: HexId::random(&mut Random::new(index as u64)),
            host: String::new(),
            port: index as u16,
            slots: SlotSet::full(),
            is_own_primary: false,
            is_failing: false,
        };
        Topology { members: (1..self.cores.len()).map(member).collect(), ..Topology::default() }
    }

    fn run_round(&mut self, round: Round, node: usize, request: Option<&Request>) -> Answers {
        let mut answers = Answers { own: Vec::new(), members: vec![Ok(Vec::new()); round.members.len()] };
        let first = self.pick(round.members.len() + 1);
        for turn in (first..=round.members.len()).chain(0..first) {
            if let Some(member) = round.members.get(turn) {
                answers.members[turn] = Ok(self.ask_shard(member.port.into(), &round.request, request));
            } else if let Some(order) = &round.own {
                answers.own.push(self.run_task(node, order.clone()));
            }
        }
        answers
    }

    fn ask_shard(&mut self, node: usize, bytes: &[u8], request: Option<&Request>) -> Vec<u8> {
        let Question { part, scope, .. } = Question::decode(last_bulk(bytes, 4)).unwrap();
        let work = match part {
            Part::Count(plan) => Work::Count(request.unwrap().plans[plan].query.clone()),
            Part::Rows(plan, statistics) => {
                Work::Rows(Immutable::new(request.unwrap().plans[plan].clone()), Some(statistics))
            }
            Part::Keys(plan, statistics) => {
                let plan = Plan { shown: Vec::new(), ..request.unwrap().plans[plan].clone() };
                Work::Rows(Immutable::new(plan), Some(statistics))
            }
            Part::Load(rows) => Work::Load(Immutable::new(request.unwrap().plans[0].clone()), rows),
            Part::MayDelete => Work::Nothing,
            _ => Work::Delete,
        };
        let job = Job::answer(Ok(Some(Order::Index(scan::Order::new(INDEX, work, Some(scope))))));
        let Ok(Outcome::Reply(reply)) = self.run_job(job, node, None) else { panic!("a shard always answers") };
        last_bulk(&reply.into_vec(), 1).to_vec()
    }

    /// Each step runs on any core of the node.
    pub fn run_task(&mut self, node: usize, order: Order) -> Result<Share, Failure> {
        let Order::Index(order) = order else { panic!("this world has no time series") };
        let mut task = Task::new(order);
        loop {
            self.stir();
            self.steps_count += 1;
            let runner = if self.is_cluster { node } else { self.pick(self.cores.len()) };
            let keys = &self.cores[runner];
            let owner_of = &|slot| CoreId::new(if keys.has(slot) { runner } else { self.owner_of(slot) });
            let batches = match task.run(Slice { keys, owner_of, slots: &|| keys.view.clone(), is_over: &|| true }) {
                Progress::Paused => continue,
                Progress::Fetch(batches) => batches,
                Progress::Done(result) => return result,
            };
            for (owner, mut fetch) in batches {
                self.stir();
                let owner = &mut self.cores[owner.index()];
                while let fetched @ (Fetched::Loaded | Fetched::Doomed(_)) = fetch.step(owner) {
                    if let Fetched::Doomed(key) = fetched {
                        owner.put(id_of(&key), None);
                    }
                }
                task.supply(fetch);
            }
        }
    }
}

/// Slots move between cores in three groups, which have stripes of 64 slots.
fn group_of(slot: Slot) -> usize {
    slot.index() / 64 % 3
}

/// The bulk string at the end of a message, whose content follows so many lines.
fn last_bulk(message: &[u8], lines_count: usize) -> &[u8] {
    message.splitn(lines_count + 1, |byte| *byte == b'\n').last().unwrap().strip_suffix(b"\r\n").unwrap()
}

/// The numbers and texts of a reply, and its cursor.
fn lines_of(outcome: Outcome) -> (Vec<String>, Option<Rc<Cursor>>) {
    let (reply, cursor) = match outcome {
        Outcome::Reply(reply) => (reply, None),
        Outcome::Page(reply, cursor) => (reply, Some(cursor)),
        _ => panic!("a query ends with its reply"),
    };
    let reply = String::from_utf8(reply.into_vec()).unwrap();
    let lines = reply.lines().filter(|line| !line.starts_with(['*', '$']));
    (lines.map(|line| line.trim_start_matches(':').to_owned()).collect(), cursor)
}
