//! Requests and replies on a simulated node, for tests that choose the order of events themselves.
//!
//! A request is a line as for redis-cli. Replies are compared in the text form of `reply`. All methods of [`Node`] can
//! be used too: `connect`, `step`, `hold`, `release`, `settle`, `advance`.

use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};
use std::time::Duration;

use slotcore::base::slot::key_slot;
use slotcore::base::words::split_words;
use slotcore::cluster::view::SlotOwners;
use slotcore::runtime::simulation::{ClientId, Node, Options};

use super::reply::{self, Value};

/// How long `reply` waits, in virtual milliseconds.
const PATIENCE_MS: usize = 2000;

pub struct TestNode {
    node: Node,
    cores_count: usize,
    /// By client: the bytes that it has received, and that have not been returned as frames.
    unread: BTreeMap<u64, Vec<u8>>,
}

impl TestNode {
    pub fn with(options: &Options<'_>) -> TestNode {
        let node = Node::start(options).unwrap_or_else(|line| panic!("{line}"));
        TestNode { node, cores_count: options.cores_count, unread: BTreeMap::new() }
    }

    /// A cluster node that has all slots. `cluster-enabled no` among the directives makes it a standalone node.
    pub fn new(cores_count: usize, directives: &str) -> TestNode {
        let directives = &format!("cluster-enabled yes\n{directives}");
        TestNode::with(&Options { seed: 1, cores_count, directives, has_short_io: false, clock_reading_ns: 5_000 })
    }

    /// Connects a client to a core, and lets the node take it up.
    pub fn client(&mut self, core: usize) -> ClientId {
        let client = self.connect(core);
        self.settle();
        client
    }

    /// A key that begins with `name`, and that belongs to this core unless its slot was relocated.
    pub fn key(&self, core: usize, name: &str) -> String {
        let owners = SlotOwners::striped(self.cores_count);
        let mut keys = (0..).map(|number| format!("{name}{number}"));
        keys.find(|key| owners.owner(key_slot(key.as_bytes())).index() == core).expect("every core has slots")
    }

    /// Sends requests, one a line. No core runs.
    pub fn send(&mut self, client: ClientId, lines: &str) {
        for line in lines.lines() {
            self.send_bytes(client, &encode(&split_words(line.as_bytes()).expect("the quotes are balanced")));
        }
    }

    /// The next reply or push that has arrived. No core runs.
    pub fn try_frame(&mut self, client: ClientId) -> Option<Value> {
        let unread = self.unread.entry(client.number).or_default();
        unread.extend(self.node.take_output(client));
        let (value, length) = reply::parse(unread).unwrap_or_else(|error| panic!("{error}"))?;
        unread.drain(..length);
        Some(value)
    }

    /// The text of all replies and pushes that have arrived. No core runs.
    pub fn frames(&mut self, client: ClientId) -> Vec<String> {
        std::iter::from_fn(|| self.try_frame(client)).map(|value| value.to_string()).collect()
    }

    /// Runs the cores that are not held until the next reply or push arrives. Time passes only while all sleep.
    #[track_caller]
    pub fn reply(&mut self, client: ClientId) -> Value {
        let end_ns = self.now_ns() + PATIENCE_MS as u64 * 1_000_000;
        while self.now_ns() < end_ns {
            if let Some(value) = self.try_frame(client) {
                return value;
            }
            if !self.step_all() {
                self.jump(Duration::from_millis(1));
            }
        }
        panic!("client {} gets no reply", client.number)
    }

    /// Sends one request, and waits for the next frame.
    #[track_caller]
    pub fn call(&mut self, client: ClientId, line: &str) -> Value {
        self.send(client, line);
        self.reply(client)
    }

    /// Sends requests as one pipeline, and checks the next frames.
    #[track_caller]
    pub fn expect(&mut self, client: ClientId, lines: &str, frames: &[&str]) {
        self.send(client, lines);
        let mut got = Vec::new();
        for _ in frames {
            got.push(self.reply(client).to_string());
        }
        assert_eq!(got, frames, "after {lines:?}");
    }

    /// The text of `INFO guards`, for a new client. No core may be held.
    #[track_caller]
    pub fn guards(&mut self) -> String {
        let client = self.client(0);
        self.call(client, "INFO guards").text()
    }
}

impl Deref for TestNode {
    type Target = Node;

    fn deref(&self) -> &Node {
        &self.node
    }
}

impl DerefMut for TestNode {
    fn deref_mut(&mut self) -> &mut Node {
        &mut self.node
    }
}

/// A request as an array of bulk strings.
pub fn encode(words: &[impl AsRef<[u8]>]) -> Vec<u8> {
    let mut bytes = format!("*{}\r\n", words.len()).into_bytes();
    for word in words.iter().map(AsRef::as_ref) {
        bytes.extend([format!("${}\r\n", word.len()).as_bytes(), word, b"\r\n"].concat());
    }
    bytes
}
