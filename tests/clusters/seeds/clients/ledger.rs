//! Ledgers: keys that only grow, by elements that are appended once. What a ledger has in the end tells which writes
//! were kept, and in which order. Each slot in use has one of each kind.

use crate::cluster::Value;

/// The digits of an element in a string.
const DIGITS: usize = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Ledger {
    List,
    String,
    Stream,
    /// The value of a field is its position.
    Hash,
    /// The score of a member is its position.
    SortedSet,
    /// Two lists. Consumers move elements from the head of `queue` to the tail of `taken`.
    Queue,
}

impl Ledger {
    pub const ALL: [Ledger; 6] =
        [Ledger::List, Ledger::String, Ledger::Stream, Ledger::Hash, Ledger::SortedSet, Ledger::Queue];

    /// The family of commands that turns it on. Every seed has the list.
    pub fn family(self) -> Option<&'static str> {
        match self {
            Ledger::List => None,
            Ledger::String => Some("strings"),
            Ledger::Stream => Some("streams"),
            Ledger::Hash => Some("hashes"),
            Ledger::SortedSet => Some("sorted-sets"),
            Ledger::Queue => Some("blocking"),
        }
    }

    /// The command that appends `element`. `tag` is the hash tag with its braces.
    pub fn append(self, tag: &str, element: u64) -> String {
        let script = |count: &str, add: &str, key: &str| {
            let code = format!("local n = redis.call('{count}', KEYS[1]) + 1 redis.call({add}) return n");
            format!("EVAL \"{code}\" 1 {tag}{key} {element}")
        };
        match self {
            Ledger::List => format!("RPUSH {tag}list {element}"),
            Ledger::String => format!("APPEND {tag}string {element:0DIGITS$}"),
            Ledger::Stream => format!("XADD {tag}stream * element {element}"),
            Ledger::Hash => script("HLEN", "'HSET', KEYS[1], ARGV[1], n", "hash"),
            Ledger::SortedSet => script("ZCARD", "'ZADD', KEYS[1], n, ARGV[1]", "zset"),
            Ledger::Queue => format!("RPUSH {tag}queue {element}"),
        }
    }

    /// A script that appends `element` to the list and to the string, and replies with both lengths.
    pub fn append_to_list_and_string(tag: &str, element: u64) -> String {
        let code = "return {redis.call('RPUSH', KEYS[1], ARGV[1]), redis.call('APPEND', KEYS[2], ARGV[2])}";
        format!("EVAL \"{code}\" 2 {tag}list {tag}string {element} {element:0DIGITS$}")
    }

    /// The number of elements, if the reply to [`append`](Self::append) tells it.
    pub fn length(self, reply: &Value) -> Option<usize> {
        let number = || usize::try_from(reply.integer()).expect("a length");
        match self {
            Ledger::List | Ledger::Hash | Ledger::SortedSet => Some(number()),
            Ledger::String => Some(number() / DIGITS),
            Ledger::Stream | Ledger::Queue => None,
        }
    }

    /// The command that reads all elements.
    pub fn read(self, tag: &str) -> String {
        match self {
            Ledger::List => format!("LRANGE {tag}list 0 -1"),
            Ledger::String => format!("GET {tag}string"),
            Ledger::Stream => format!("XRANGE {tag}stream - +"),
            Ledger::Hash => format!("HGETALL {tag}hash"),
            Ledger::SortedSet => format!("ZRANGE {tag}zset 0 -1"),
            Ledger::Queue => {
                let code = "return {redis.call('LRANGE', KEYS[1], 0, -1), redis.call('LRANGE', KEYS[2], 0, -1)}";
                format!("EVAL_RO \"{code}\" 2 {tag}taken {tag}queue")
            }
        }
    }

    /// The elements in the reply to [`read`](Self::read), in their order.
    pub fn elements(self, reply: &Value) -> Vec<u64> {
        match self {
            Ledger::List | Ledger::SortedSet => reply.items().iter().map(element).collect(),
            Ledger::String if reply.is_nil() => Vec::new(),
            Ledger::String => reply.bytes().chunks(DIGITS).map(|digits| element(&Value::Bulk(digits.into()))).collect(),
            Ledger::Stream => reply.items().iter().map(|entry| element(&entry.items()[1].items()[1])).collect(),
            Ledger::Hash => {
                let mut pairs: Vec<&[Value]> = reply.items().chunks(2).collect();
                pairs.sort_by_key(|pair| element(&pair[1]));
                pairs.iter().map(|pair| element(&pair[0])).collect()
            }
            Ledger::Queue => reply.items().iter().flat_map(Value::items).map(element).collect(),
        }
    }
}

pub fn element(value: &Value) -> u64 {
    value.text().parse().unwrap_or_else(|_| panic!("a ledger has something that is no element: {value}"))
}
