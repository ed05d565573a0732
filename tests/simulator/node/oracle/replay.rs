//! Replays a history on a node with one core, one op at a time in a given order, and lists the differences.

use std::collections::{BTreeMap, BTreeSet};

use slotcore::runtime::simulation::{ClientId, Options};

use super::history::{History, Op, is_push};
use super::pushes::{self, Content, Output};
use super::run::{await_burst, time_until};
use super::workload::{Action, OBSERVER, Workload};
use crate::node::reply::Value;
use crate::node::script::{TestNode, encode};

/// Commands whose replies have the order of a hash table.
const UNORDERED_REPLIES: [&str; 4] = ["KEYS", "SUNION", "SINTER", "SDIFF"];

/// One way to explain a history.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Explanation {
    /// The order of the ops of each burst.
    pub orders: Vec<Vec<usize>>,
    /// Requests without a reply that are taken to have had no effect.
    pub dropped: BTreeSet<usize>,
}

/// Something that the node with one core has done otherwise.
#[derive(PartialEq)]
pub struct Difference {
    /// The ops to blame, as far as they are known.
    pub ops: Vec<usize>,
    pub text: String,
}

/// The first burst with differences.
pub struct Failure {
    pub burst: usize,
    pub differences: Vec<Difference>,
}

struct Replay<'a> {
    workload: &'a Workload,
    history: &'a History,
    node: TestNode,
    clients: Vec<ClientId>,
    /// By client: the request that has no reply yet.
    waiting: Vec<Option<usize>>,
    /// The replies of this burst, by their ops.
    replies: BTreeMap<usize, Value>,
    /// The replies and pushes of this burst, each client's in their order.
    outputs: Vec<Output>,
    differences: Vec<Difference>,
}

/// Returns `None` if the node with one core gives the same replies and pushes.
pub fn replay(workload: &Workload, history: &History, explanation: &Explanation) -> Option<Failure> {
    // Next to no time passes here. Timeouts, pauses and slow scripts are replaced by their outcomes.
    let directives = &workload.directives();
    let options = Options { seed: workload.seed, cores_count: 1, directives, has_short_io: false, clock_reading_ns: 1 };
    let (clients, waiting, replies, outputs, differences) = Default::default();
    let mut replay =
        Replay { workload, history, node: TestNode::with(&options), clients, waiting, replies, outputs, differences };
    for (burst, order) in explanation.orders.iter().enumerate() {
        for _ in &workload.bursts[burst].new_clients {
            replay.clients.push(replay.node.client(0));
            replay.waiting.push(None);
        }
        order.iter().for_each(|op| replay.perform(*op, explanation.dropped.contains(op)));
        replay.compare(burst, order);
        if !replay.differences.is_empty() {
            return Some(Failure { burst, differences: replay.differences });
        }
    }
    None
}

impl Replay<'_> {
    fn differ(&mut self, op: usize, text: &str) {
        self.differences.push(Difference { ops: vec![op], text: format!("{}: {text}", self.history.ops[op]) });
    }

    fn perform(&mut self, index: usize, is_dropped: bool) {
        let op = &self.history.ops[index];
        let (client, id) = (op.step.client, self.clients[op.step.client]);
        match op.step.action {
            Action::Request(_) if self.node.is_closed(id) => {}
            Action::Request(_) if self.waiting[client].is_some() => {
                if op.reply.is_some() {
                    self.differ(index, "with one core, its client is still blocked");
                }
            }
            Action::Request(_) => {
                let words = stand_in(self.history, op, is_dropped).unwrap_or_else(|| without_delay(op));
                self.node.send_bytes(id, &encode(&words));
                self.waiting[client] = Some(index);
            }
            Action::EndInput | Action::Break => self.node.end_input(id),
            Action::TimeOut(request) if self.waiting[client] == Some(request) => {
                self.node.call(self.clients[OBSERVER], &format!("CLIENT UNBLOCK {} TIMEOUT", id.number));
            }
            Action::TimeOut(_) => {}
            Action::AwaitBurst(burst) => await_burst(&mut self.node, self.workload, burst),
            Action::PassDeadline(burst) => self.node.jump(time_until(self.workload.deadline(burst).plus(2))),
        }
        self.node.settle();
        for client in 0..self.clients.len() {
            while let Some(value) = self.node.try_frame(self.clients[client]) {
                let content = if is_push(&value) {
                    Content::Push(value)
                } else {
                    let request = self.waiting[client].take().expect("one core answers only requests");
                    self.replies.insert(request, value);
                    Content::Reply(request)
                };
                self.outputs.push(Output { client, cause: index, content });
            }
        }
    }

    fn compare(&mut self, burst: usize, order: &[usize]) {
        let history = self.history;
        let (seen, start) = (&history.bursts[burst], burst.checked_sub(1).map_or(0, |last| history.bursts[last].end));
        let replies = std::mem::take(&mut self.replies);
        for (index, op) in history.ops.iter().enumerate().filter(|(_, op)| !op.words().is_empty()) {
            let reply = op.reply.as_ref().filter(|reply| (start..seen.end).contains(&reply.time));
            match (reply, replies.get(&index)) {
                (None, None) => {}
                (None, Some(_)) if history.is_cut_off(op.step.client, seen.end) && op.reply.is_none() => {}
                (None, Some(expected)) => self.differ(index, &format!("no reply, but {expected} with one core")),
                (Some(reply), None) => self.differ(index, &format!("{}, but no reply with one core", reply.value)),
                (Some(_), Some(_)) if stand_in(history, op, false).is_some() => {}
                (Some(reply), Some(expected)) => {
                    let queue = history.queue_of(op);
                    if comparable(op, &queue, &reply.value) != comparable(op, &queue, expected) {
                        self.differ(index, &format!("{}, but {expected} with one core", reply.value));
                    }
                }
            }
        }
        for (client, is_closed) in seen.closed.iter().enumerate() {
            if self.node.is_closed(self.clients[client]) != *is_closed {
                let text = format!("client {}: is closed: {is_closed}, but not so with one core", client + 1);
                self.differences.push(Difference { ops: Vec::new(), text });
            }
        }
        self.differences.extend(pushes::compare(history, seen, order, &std::mem::take(&mut self.outputs)));
    }
}

/// The request, changed so that it takes no time. `run` has checked that the pause holds.
fn without_delay(op: &Op) -> Vec<String> {
    let mut words = op.words().to_vec();
    if op.is_slow_script() {
        words[4] = "0".to_owned();
    } else if op.is(&["CLIENT", "PAUSE"]) {
        words[2] = "0".to_owned();
    }
    words
}

/// What to send instead of a request that has met a slow script, was lost, or names a core. It has the same effect, and
/// its reply is not compared.
fn stand_in(history: &History, op: &Op, is_dropped: bool) -> Option<Vec<String>> {
    let words = |words: &[&str]| Some(words.iter().map(ToString::to_string).collect());
    let any_other = |is_meant: &dyn Fn(&Op) -> bool| {
        history.ops.iter().any(|other| other.step.client != op.step.client && is_meant(other))
    };
    let runs_slow_script = |other: &Op| history.meets_slow_script(op, other);
    let is_busy = op.is_busy() && any_other(&runs_slow_script);
    let is_killed = op.error().contains("Script killed by user")
        && any_other(&|other| other.is(&["SCRIPT", "KILL"]) && other.overlaps(op) && other.error().is_empty());
    if op.is_slow_script() && (is_killed || is_dropped) {
        Some([&op.words()[..4], &["0".to_owned(), String::new()]].concat())
    } else if is_busy || is_dropped {
        // An EXEC that is refused ends its transaction.
        words(if op.is(&["EXEC"]) { &["EXEC", "REFUSED"] } else { &["REFUSED"] })
    } else if op.is(&["SCRIPT", "KILL"]) && op.error().is_empty() && any_other(&runs_slow_script) {
        words(&["SCRIPT", "KILL"])
    } else if op.is(&["QUIT"]) && op.error().is_empty() {
        // The end of the connection is an op of its own.
        words(&["REFUSED"])
    } else if op.is(&["DEBUG", "SLOT-CORE"]) {
        words(&["DEBUG", "SLOT-CORE", &op.words()[2]])
    } else {
        None
    }
}

/// The text of a reply, without what two runs on one core would not agree on either.
fn comparable(op: &Op, queue: &[&Op], reply: &Value) -> String {
    match reply {
        Value::Array(replies) if op.is(&["EXEC"]) && replies.len() == queue.len() => {
            queue.iter().zip(replies).map(|(op, reply)| comparable(op, &[], reply) + "; ").collect()
        }
        Value::Array(names) | Value::Set(names) if UNORDERED_REPLIES.iter().any(|command| op.is(&[command])) => {
            let mut names: Vec<String> = names.iter().map(Value::to_string).collect();
            names.sort();
            names.join(" ")
        }
        Value::Integer(seconds @ 0..) if op.is(&["TTL"]) => format!("about {} seconds", (seconds + 25) / 50 * 50),
        reply => reply.to_string(),
    }
}
