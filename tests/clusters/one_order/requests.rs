//! The requests of the clients. Each write leaves its number in the data, so any copy of the data tells which it has.

use slotcore::base::random::Random;

/// Hash tags of slots that are on different cores if there are four.
const TAGS: [&str; 4] = ["{a}", "{b}", "{d}", "{f}"];
/// The keys of each tag to which writes append their marks.
const LEDGERS: [&str; 2] = ["x", "y"];
/// The end of a key that only the commands of [`Request::preparation`] write.
pub const PREPARATION_KEY: &str = "prepared";

const APPEND_DECLARED: &str = "redis.call('APPEND', KEYS[1], ARGV[1]) redis.call('APPEND', KEYS[2], ARGV[1])";
const APPEND_UNDECLARED: &str = "redis.call('APPEND', KEYS[1], ARGV[2]) redis.call('APPEND', ARGV[1], ARGV[2])";

/// One command, or a transaction.
#[derive(Clone)]
pub struct Request {
    /// No other request has it. A write has it in its keys or values, as a [`mark`].
    pub number: usize,
    pub commands: Vec<String>,
    pub changes: Vec<Change>,
    /// The ledgers whose values the last reply has.
    pub reads: Vec<String>,
}

/// What a write does to one key. No other write creates or removes the same key.
#[derive(Clone)]
pub enum Change {
    Appends(String),
    Creates(String),
    Removes(String),
}

pub struct Generator {
    pub random: Random,
    /// The keys of one request must have one slot then.
    is_cluster: bool,
    /// MIGRATE locks ledgers. A script that writes one without declaring it would be refused.
    has_locks: bool,
    /// Of how many writes nine have several keys. These can hide a wrong order of the others.
    writes_per_nine: u64,
    requests_count: usize,
}

/// One of the keys to which writes append.
pub fn any_ledger(random: &mut Random) -> String {
    format!("{}{}", TAGS[random.below(4) as usize], LEDGERS[random.below(2) as usize])
}

fn mark(number: usize) -> String {
    format!("<{number}>")
}

/// The numbers of all marks in a text, in their order.
pub fn marks(text: &str) -> impl Iterator<Item = usize> {
    text.split('<').skip(1).filter_map(|rest| rest.split_once('>')?.0.parse().ok())
}

impl Request {
    /// The commands that create the keys which this request removes.
    pub fn preparation(&self) -> impl Iterator<Item = String> {
        self.changes.iter().filter_map(|change| match change {
            Change::Removes(key) => Some(format!("MSET {key} 1 {{{}}}{PREPARATION_KEY} 1", &key[1..2])),
            _ => None,
        })
    }
}

impl Generator {
    pub fn new(mut random: Random, is_cluster: bool, has_locks: bool) -> Generator {
        let writes_per_nine = [18, 200][random.below(2) as usize];
        Generator { random, is_cluster, has_locks, writes_per_nine, requests_count: 0 }
    }

    /// A read or a write.
    pub fn any(&mut self) -> Request {
        if self.random.below(4) == 0 { self.read() } else { self.write() }
    }

    pub fn read(&mut self) -> Request {
        let [one, other] = self.ledgers();
        match self.random.below(4) {
            0 => self.request(&format!("MGET {one} {other}"), Vec::new(), vec![one, other]),
            _ => self.request(&format!("GET {one}"), Vec::new(), vec![one]),
        }
    }

    fn write(&mut self) -> Request {
        let mark = mark(self.requests_count);
        let [one, other] = self.ledgers();
        let own = [&one, &other].map(|ledger| format!("{ledger}{mark}"));
        let [first, second] = &own;
        let both = [&one, &other].map(|ledger| Change::Appends(ledger.clone())).to_vec();
        let (commands, changes) = match self.random.below(self.writes_per_nine) {
            0..3 => (format!("MULTI;APPEND {one} {mark};APPEND {other} {mark};EXEC"), both),
            3..5 => (format!("MSET {first} 1 {second} 1"), own.clone().map(Change::Creates).to_vec()),
            5 => (format!("DEL {first} {second}"), own.clone().map(Change::Removes).to_vec()),
            6 => (
                format!("RENAME {first} {second}"),
                vec![Change::Removes(first.clone()), Change::Creates(second.clone())],
            ),
            7 => (format!("EVAL \"{APPEND_DECLARED}\" 2 {one} {other} {mark}"), both),
            8 if !self.has_locks => (format!("EVAL \"{APPEND_UNDECLARED}\" 1 {one} {other} {mark}"), both),
            _ => (format!("APPEND {one} {mark}"), vec![Change::Appends(one)]),
        };
        self.request(&commands, changes, Vec::new())
    }

    /// Two different ledgers that one request may use.
    fn ledgers(&mut self) -> [String; 2] {
        let tag = self.random.below(4) as usize;
        let other_tag = if self.is_cluster { tag } else { self.random.below(4) as usize };
        let name = self.random.below(2) as usize;
        [format!("{}{}", TAGS[tag], LEDGERS[name]), format!("{}{}", TAGS[other_tag], LEDGERS[1 - name])]
    }

    fn request(&mut self, commands: &str, changes: Vec<Change>, reads: Vec<String>) -> Request {
        let number = self.requests_count;
        self.requests_count += 1;
        Request { number, commands: commands.split(';').map(str::to_owned).collect(), changes, reads }
    }
}
