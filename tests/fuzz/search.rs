//! The checks of search: its commands, its expressions, and what nodes send each other.

use slotcore::base::clock::UnixMillis;
use slotcore::base::core_id::{CoreId, CoreSet};
use slotcore::base::hex::HexId;
use slotcore::base::immutable::Immutable;
use slotcore::base::random::Random;
use slotcore::base::slot::{Slot, SlotSet, key_slot};
use slotcore::resp::{ArgsBuf, RespVersion};
use slotcore::search::catalog::{Catalog, Defined, Definitions, Update, Version, Vocabulary};
use slotcore::search::delta::Delta;
use slotcore::search::document::{Document, Documents, Item, KeyType};
use slotcore::search::index::{Indexes, Moment, View, Wish};
use slotcore::search::job::{
    self, Answers, Asker, ClusterCall, Described, Job, Member, Need, Outcome, Part, Question, Stand, Subject, Supply,
    Topology, Uses,
};
use slotcore::search::plan::{Defaults, QueryCommand, Request};
use slotcore::search::scan::{Failure, Fetched, Holdings, Order, Progress, Share, Slice, SlotView, Task, Work};
use slotcore::search::schema::Definition;
use slotcore::search::words::Words;

/// The index, unless the input defines another one.
const SCHEMA: &str = "SCHEMA t TEXT SORTABLE g TAG INDEXMISSING INDEXEMPTY n NUMERIC p GEO v VECTOR HNSW 6 TYPE UINT8 DIM 4 DISTANCE_METRIC L2";
const HASHES: [(&str, Hash); 4] = [
    ("a", Hash(&[("t", "Hello running world"), ("g", "x,y"), ("n", "1"), ("p", "13.4,52.5"), ("v", "abcd")])),
    ("b", Hash(&[("t", "runs in the w\u{f6}rld, hello"), ("g", ""), ("n", "-2.5e300"), ("v", "\0\0\0\0")])),
    ("c", Hash(&[("t", ""), ("n", "1700000000"), ("p", "-180,-85"), ("v", "dcba"), ("other", "2024-02-29")])),
    ("d", Hash(&[("t", "hello"), ("n", "no number")])),
];
const INDEX: Version = Version { time_ms: 1, random: 0 };
const DEFAULTS: Defaults = Defaults { dialect: 2 };
/// The commands that a shard's answer is for.
const ASKED: [(QueryCommand, &str); 3] = [
    (QueryCommand::Search, "hello WITHSCORES WITHSORTKEYS SORTBY n"),
    (QueryCommand::Hybrid, "SEARCH hello VSIM @v $v PARAMS 2 v abcd"),
    (
        QueryCommand::Aggregate,
        "* GROUPBY 1 @g REDUCE STDDEV 1 @n REDUCE TOLIST 1 @t REDUCE QUANTILE 2 @n 0.5 REDUCE FIRST_VALUE 1 @t \
         REDUCE RANDOM_SAMPLE 2 @n 2",
    ),
];

struct Hash(&'static [(&'static str, &'static str)]);

impl Document for Hash {
    fn expiry(&self) -> Option<UnixMillis> {
        None
    }

    fn select(&self, path: &[u8], visit: &mut dyn FnMut(Item<'_>)) {
        let found = self.0.iter().filter(|(name, _)| name.as_bytes() == path.strip_prefix(b"$.").unwrap_or(path));
        found.for_each(|(_, value)| visit(Item::Text(value.as_bytes())));
    }

    fn for_each_field(&self, visit: &mut dyn FnMut(&[u8], &[u8])) {
        self.0.iter().for_each(|(name, value)| visit(name.as_bytes(), value.as_bytes()));
    }

    fn write_json(&self, _: &[u8], out: &mut Vec<u8>) {
        out.extend_from_slice(b"{}");
    }
}

struct Hashes;

impl Documents for Hashes {
    fn read(&self, key: &[u8], _: Slot, _: KeyType, _: UnixMillis, visit: &mut dyn FnMut(&dyn Document)) {
        HASHES.iter().filter(|(name, _)| name.as_bytes() == key).for_each(|(_, hash)| visit(hash));
    }

    /// The keys come as writes.
    fn walk(&self, _: Slot, _: u64, _: &mut dyn FnMut(&[u8])) -> Option<u64> {
        None
    }

    fn now(&self) -> UnixMillis {
        UnixMillis(1)
    }
}

/// One core with one index over [`HASHES`].
struct Node {
    definition: Immutable<Definition>,
    indexes: Indexes,
    delta: Delta,
    /// Its tasks pause after every step.
    pauses: bool,
    /// What the other shard answers, once.
    answer: Option<Vec<u8>>,
}

impl Node {
    fn new(definition: Definition) -> Node {
        let (mut indexes, definition) = (Indexes::default(), Immutable::new(definition));
        let definitions =
            Immutable::new(Definitions::new(1, [(INDEX, Defined::new(definition.clone(), 1))].into_iter()));
        let mut delta = Delta::default();
        indexes.set_cores(CoreSet::first(1));
        indexes.follow(&definitions);
        delta.follow(&definitions);
        HASHES.iter().for_each(|(key, _)| delta.after_change(key.as_bytes(), key_slot(key.as_bytes())));
        indexes.begin_cut(Hashes.now(), 0, Vec::new()).into_iter().for_each(|(_, cut)| delta.pass(cut, true, &Hashes));
        while !indexes.inbox.end_cut() {
            delta.deliver(&Hashes).into_iter().for_each(|delivery| indexes.inbox.receive(CoreId::FIRST, delivery));
            indexes.route_some();
        }
        while indexes.index_some(Hashes.now()) {}
        Node { definition, indexes, delta, pauses: false, answer: None }
    }

    fn with_schema() -> Node {
        Node::new(Definition::parse(Words(spaced(SCHEMA).as_args())).expect("a schema of ours"))
    }

    fn parse(&self, command: QueryCommand, words: &ArgsBuf) -> Option<Request> {
        Request::parse(command, Words(words.as_args()), &self.definition, DEFAULTS, Vocabulary::default()).ok()
    }

    /// A query has the same reply, wherever it pauses.
    fn check_query(&mut self, command: QueryCommand, words: &ArgsBuf) {
        let Some(request) = self.parse(command, words) else { return };
        for resp in [RespVersion::V2, RespVersion::V3] {
            let [whole, sliced] = [false, true].map(|pauses| {
                self.pauses = pauses;
                self.run(Job::query(subject(resp, false), request.clone(), 1))
            });
            assert_eq!(whole, sliced);
        }
    }

    fn describe(&mut self, is_in_cluster: bool) -> Option<Vec<u8>> {
        let definition = self.definition.clone();
        let described = Described {
            name: Box::default(),
            definition,
            uses: Uses::default(),
            cursors_count: 0,
            own_cursors_count: 0,
        };
        self.run(Job::info(subject(RespVersion::V2, is_in_cluster), described))
    }

    /// The reply of a job, if it ends with one.
    fn run(&mut self, mut job: Job) -> Option<Vec<u8>> {
        let mut supply = Supply::Nothing;
        loop {
            supply = match job.resume(std::mem::take(&mut supply)) {
                Stand::Ended(Ok(Outcome::Reply(reply) | Outcome::TimedReply(reply) | Outcome::Page(reply, _))) => {
                    return Some(reply.into_vec());
                }
                Stand::Ended(_) => return None,
                Stand::Needs(Need::Round(round)) => Supply::Answers(Answers {
                    own: round.own.into_iter().map(|order| self.run_task(order)).collect(),
                    members: round.members.iter().map(|_| self.answer.take().ok_or("ERR".to_owned())).collect(),
                }),
                Stand::Needs(Need::View(wish)) => Supply::View(Some(self.view(wish))),
                Stand::Needs(Need::Topology) => Supply::Topology(Box::new(topology())),
                Stand::Needs(Need::Catalog) => Supply::Catalog(Vec::new()),
                Stand::Needs(Need::Pause | Need::Sleep { .. }) => Supply::Nothing,
            };
        }
    }

    /// Where the other shard has the documents, this one has no slots.
    fn slots(&self) -> SlotView {
        SlotView { served: if self.answer.is_some() { SlotSet::new() } else { SlotSet::full() }, ..SlotView::default() }
    }

    fn view(&mut self, wish: Wish) -> View {
        let mut claim = self.indexes.claim(wish, Hashes.now(), None);
        View {
            slots: Some(Immutable::new([self.slots(), self.slots()])),
            ..self.indexes.view(&mut claim).expect("no key changes")
        }
    }

    fn run_task(&mut self, order: job::Order) -> Result<Share, Failure> {
        let job::Order::Index(order) = order else { panic!("a query of an index orders work on it") };
        let mut task = Task::new(order);
        loop {
            match task.run(Slice {
                keys: self,
                owner_of: &|_| CoreId::FIRST,
                slots: &|| self.slots(),
                is_over: &|| self.pauses,
            }) {
                Progress::Done(result) => return result,
                Progress::Paused => {}
                Progress::Fetch(batches) => {
                    for (_, mut fetch) in batches {
                        while fetch.step(self) != Fetched::Ended {}
                        task.supply(fetch);
                    }
                }
            }
        }
    }
}

impl Holdings for Node {
    fn has(&self, _: Slot) -> bool {
        true
    }

    fn read_at(&self, moment: &Moment, key: &[u8], slot: Slot, visit: &mut dyn FnMut(&dyn Document, bool)) -> bool {
        self.delta.read_at(moment, (key, slot), &Hashes, visit)
    }
}

fn spaced(text: &str) -> ArgsBuf {
    text.split(' ').collect()
}

fn subject(resp: RespVersion, is_in_cluster: bool) -> Subject {
    let asker = Asker { user: Box::default(), resp, defaults: DEFAULTS, digest: 0 };
    let call = ClusterCall { asker, command: ArgsBuf::default(), reads_replica: false };
    Subject::new(INDEX, resp, is_in_cluster.then_some(call), 0)
}

fn topology() -> Topology {
    let other = Member {
        id: HexId::random(&mut Random::new(0)),
        host: String::new(),
        port: 0,
        slots: SlotSet::full(),
        is_own_primary: false,
        is_failing: false,
    };
    Topology { members: vec![other], ..Topology::default() }
}

/// Each line is a command without `FT.` and without the name of the index, with tabs between its words. It is refused or runs.
pub fn search_command(input: &[u8]) {
    const LINES_MAX: usize = 8;
    let mut node = Node::with_schema();
    for line in input.split(|byte| *byte == b'\n').take(LINES_MAX) {
        let mut words = line.split(|byte| *byte == b'\t');
        let name = words.next().unwrap_or_default();
        let words: ArgsBuf = words.collect();
        match name {
            b"CREATE" if let Ok(definition) = Definition::parse(Words(words.as_args())) => {
                node = Node::new(definition);
                assert!(node.describe(false).is_some());
            }
            b"AGGREGATE" => node.check_query(QueryCommand::Aggregate, &words),
            b"HYBRID" => node.check_query(QueryCommand::Hybrid, &words),
            b"PROFILE" => node.check_query(QueryCommand::Profile, &words),
            _ => node.check_query(QueryCommand::Search, &words),
        }
    }
}

/// An expression is refused or runs: in APPLY, in FILTER, and as the filter of an index.
pub fn search_expression(input: &[u8]) {
    let with_input = |text: &str| -> ArgsBuf {
        text.split(' ').map(|word| if word == "?" { input } else { word.as_bytes() }).collect()
    };
    let words = with_input("* LOAD 2 @other @__key APPLY ? AS result FILTER ? SORTBY 1 @result");
    Node::with_schema().check_query(QueryCommand::Aggregate, &words);
    if let Ok(definition) = Definition::parse(Words(with_input(&format!("FILTER ? {SCHEMA}")).as_args())) {
        Node::new(definition).check_query(QueryCommand::Search, &spaced("*"));
    }
}

/// What another node sends is refused or used. The first byte says what it is.
pub fn search_wire(input: &[u8]) {
    let Some((kind, bytes)) = input.split_first() else { return };
    let answered = || Node { answer: Some(bytes.to_vec()), ..Node::with_schema() };
    match usize::from(kind % 8) {
        0 => check_update(bytes),
        1 => check_question(bytes),
        2 => drop(answered().run(Job::exchange(None))),
        3 => drop(answered().describe(true)),
        kind => {
            let (command, words) = ASKED[(kind - 4) % ASKED.len()];
            let mut node = answered();
            let mut request = node.parse(command, &spaced(words)).expect("a command of ours");
            // The answer is for the round of the rows, and not for that of the statistics.
            request.plans.iter_mut().for_each(|plan| plan.scorer = None);
            node.run(Job::query(subject(RespVersion::V2, true), request, 1));
        }
    }
}

/// A catalog that has taken an update gives another one the same entries, and its indexes work.
fn check_update(bytes: &[u8]) {
    let Ok(update) = Update::decode(bytes) else { return };
    let mut catalog = Catalog::default();
    catalog.apply(update, true);
    let own = || Update::decode(&catalog.encode()).expect("an update of ours");
    let mut other = Catalog::default();
    other.apply(own(), true);
    assert_eq!((other.encode(), other.digest()), (catalog.encode(), catalog.digest()));
    assert!(other.apply(own(), true).is_none());
    for listed in catalog.indexes().take(2) {
        Node::new(Definition::clone(listed.definition)).check_query(QueryCommand::Search, &spaced("*"));
    }
}

/// A shard answers for any scope, and with any statistics.
fn check_question(bytes: &[u8]) {
    let Ok(Question { part, scope, .. }) = Question::decode(bytes) else { return };
    let mut node = Node::with_schema();
    let plan = node.parse(QueryCommand::Search, &spaced("hello WITHSCORES")).expect("a query of ours").plans.remove(0);
    let work = match part {
        Part::Count(_) => Work::Count(plan.query),
        Part::Rows(_, statistics) | Part::Keys(_, statistics) => Work::Rows(Immutable::new(plan), Some(statistics)),
        Part::Load(rows) => Work::Load(Immutable::new(plan), rows),
        Part::Delete => Work::Delete,
        Part::MayDelete => Work::Nothing,
        Part::Figures | Part::Whole | Part::Series(_) => Work::Figures,
    };
    let order = job::Order::Index(Order::new(INDEX, work, Some(scope)));
    assert!(node.run(Job::answer(Ok(Some(order)))).is_some());
}
