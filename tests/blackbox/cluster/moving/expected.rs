//! Random writes to keys of all types, and what these keys must be afterwards. tests/clusters uses this file, too.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::{Random, Value};

/// Keys with a short life have at most this one.
const SHORT_LIFE_MS: u64 = 60;

/// A client of a cluster.
pub trait Runner {
    /// Runs the lines on whoever serves them; the replies, or none when it is not known whether they have run.
    fn run(&mut self, lines: &[String]) -> Option<Vec<Value>>;
}

/// What is known of a number that only grows.
#[derive(Clone, Copy, Debug, Default)]
struct Counter {
    least: i64,
    /// Increments that may have happened.
    unknown: i64,
}

impl Counter {
    fn added(&mut self, reply: Option<i64>, what: &str) {
        match reply {
            Some(value) => {
                let range = self.least + 1..=self.least + 1 + self.unknown;
                assert!(range.contains(&value), "{what} is {value} after a write, not in {range:?}");
                (self.least, self.unknown) = (value, self.least + 1 + self.unknown - value);
            }
            None => self.unknown += 1,
        }
    }

    fn check(&self, value: i64, what: &str) {
        let range = self.least..=self.least + self.unknown;
        assert!(range.contains(&value), "{what} is {value}, not in {range:?}");
    }
}

/// What one writer's keys must be; all have one tag.
#[derive(Default)]
pub struct Expected {
    tag: String,
    counter: Counter,
    pair: Counter,
    field: Counter,
    score: Counter,
    /// Numbers that were appended, and whether that is known.
    list: Vec<(u64, bool)>,
    stream: Vec<(u64, bool)>,
    /// Members, and whether they are there; none when that is not known.
    set: BTreeMap<u64, Option<bool>>,
    /// The values that a key that is set and deleted may have.
    toggled: BTreeSet<Option<u64>>,
    short_lived: u64,
    pub writes: u64,
}

impl Expected {
    pub fn new(tag: String) -> Expected {
        Expected { tag, toggled: [None].into(), ..Expected::default() }
    }

    pub fn write(&mut self, client: &mut dyn Runner, random: &mut Random) {
        let (tag, number) = (self.tag.clone(), self.writes);
        self.writes += 1;
        let one = |client: &mut dyn Runner, line: String| client.run(&[line]).map(|mut replies| replies.remove(0));
        match random.below(12) {
            0 | 1 => {
                let reply = one(client, format!("INCR {tag}c"));
                self.counter.added(reply.map(|value| value.integer()), &format!("{tag}c"));
            }
            2 => {
                let reply = one(client, format!("RPUSH {tag}l {number}"));
                self.list.push((number, reply.is_some()));
            }
            3 => {
                let reply = one(client, format!("HINCRBY {tag}h f 1"));
                self.field.added(reply.map(|value| value.integer()), &format!("{tag}h"));
            }
            4 => {
                let reply = one(client, format!("ZINCRBY {tag}z 1 m"));
                self.score.added(reply.map(|value| value.text().parse().expect("a score")), &format!("{tag}z"));
            }
            5 => {
                let member = random.below(50);
                let is_added = random.below(2) == 0;
                let name = if is_added { "SADD" } else { "SREM" };
                let reply = one(client, format!("{name} {tag}s {member}"));
                let known = reply.map(|_| is_added);
                self.set.insert(member, known);
            }
            6 => {
                let lines = ["MULTI".to_owned(), format!("INCR {tag}a"), format!("INCR {tag}b"), "EXEC".to_owned()];
                let reply = client.run(&lines).map(|replies| match &replies[3] {
                    Value::Array(values) => {
                        let numbers: Vec<i64> = values.iter().map(Value::integer).collect();
                        assert_eq!(numbers[0], numbers[1], "{tag}a and {tag}b");
                        numbers[0]
                    }
                    other => panic!("EXEC: {other:?}"),
                });
                self.pair.added(reply, &format!("{tag}a"));
            }
            7 => {
                let value = (random.below(3) > 0).then_some(number);
                let line = value.map_or(format!("DEL {tag}d"), |value| format!("SET {tag}d {value}"));
                if one(client, line).is_some() {
                    self.toggled.clear();
                }
                self.toggled.insert(value);
            }
            8 => {
                self.short_lived = (self.short_lived + 1) % 20;
                let key = self.short_lived;
                let _ = one(client, format!("SET {tag}e{key} {number} PX {}", 1 + random.below(SHORT_LIFE_MS)));
            }
            9 => {
                let reply = one(client, format!("XADD {tag}x * f {number}"));
                self.stream.push((number, reply.is_some()));
            }
            10 => {
                if let Some(value) = one(client, format!("GET {tag}c")) {
                    let value = if value.is_nil() { 0 } else { value.text().parse().expect("a number") };
                    self.counter.check(value, &format!("{tag}c as read"));
                }
            }
            _ => {
                let _ = one(client, format!("SET {tag}long {number} PX 100000000"));
            }
        }
    }

    pub fn check(&self, client: &mut dyn Runner) {
        let tag = &self.tag;
        let mut ask = |line: String| loop {
            if let Some(mut replies) = client.run(std::slice::from_ref(&line)) {
                return replies.remove(0);
            }
        };
        let number = |value: Value| if value.is_nil() { 0 } else { value.text().parse().expect("a number") };
        self.counter.check(number(ask(format!("GET {tag}c"))), &format!("{tag}c"));
        let (a, b) = (number(ask(format!("GET {tag}a"))), number(ask(format!("GET {tag}b"))));
        self.pair.check(a, &format!("{tag}a"));
        assert_eq!(a, b, "{tag}a and {tag}b");
        self.field.check(number(ask(format!("HGET {tag}h f"))), &format!("{tag}h"));
        self.score.check(number(ask(format!("ZSCORE {tag}z m"))), &format!("{tag}z"));
        let list: Vec<u64> =
            ask(format!("LRANGE {tag}l 0 -1")).items().iter().map(|item| item.text().parse().expect("ours")).collect();
        check_order(&self.list, &list, &format!("{tag}l"));
        let stream = ask(format!("XRANGE {tag}x - +"));
        let stream: Vec<u64> =
            stream.items().iter().map(|entry| entry.items()[1].items()[1].text().parse().expect("ours")).collect();
        check_order(&self.stream, &stream, &format!("{tag}x"));
        let members: BTreeSet<u64> =
            ask(format!("SMEMBERS {tag}s")).items().iter().map(|item| item.text().parse().expect("ours")).collect();
        for (member, known) in &self.set {
            assert!(known.is_none_or(|known| members.contains(member) == known), "{member} of {tag}s: {known:?}");
        }
        assert!(members.iter().all(|member| self.set.contains_key(member)), "{tag}s has {members:?}");
        let toggled = ask(format!("GET {tag}d"));
        let toggled = (!toggled.is_nil()).then(|| toggled.text().parse().expect("a number"));
        assert!(self.toggled.contains(&toggled), "{tag}d is {toggled:?}, not one of {:?}", self.toggled);
        for key in 0..20 {
            let mut is_gone = || ask(format!("EXISTS {tag}e{key}")).integer() == 0;
            if !is_gone() {
                std::thread::sleep(Duration::from_millis(2 * SHORT_LIFE_MS));
                assert!(is_gone(), "{tag}e{key} does not expire");
            }
        }
    }
}

/// What was appended, but for what is not known, once each and in order.
fn check_order(appended: &[(u64, bool)], found: &[u64], what: &str) {
    let mut found = found.iter().peekable();
    for (number, is_known) in appended {
        match found.next_if(|next| *next == number) {
            Some(_) => {}
            None => assert!(!is_known, "{what} lacks {number}, which was acknowledged; next is {:?}", found.peek()),
        }
    }
    assert!(found.next().is_none(), "{what} has more than was appended");
}
