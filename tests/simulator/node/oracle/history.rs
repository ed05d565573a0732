//! What the clients have seen in one run, and when.

use std::fmt::Write;

use super::commands::SLOW_SCRIPT;
use super::workload::{Action, Step};
use crate::node::reply::Value;

/// A moment of a run, as virtual nanoseconds. No two events have the same one.
pub type Time = u64;

/// One step of a client, as it went.
#[derive(Clone)]
pub struct Op {
    pub step: Step,
    /// Orders the ops of one client.
    pub sequence: usize,
    /// When the node had its last byte.
    pub sent: Time,
    /// When the node began it. This only suggests an order: no check relies on it.
    pub begun: Option<Time>,
    pub reply: Option<Frame>,
}

/// A reply or a push.
#[derive(Clone)]
pub struct Frame {
    pub value: Value,
    /// When the client had it.
    pub time: Time,
}

#[derive(Default)]
pub struct BurstHistory {
    /// The ops that have begun in this burst, in that order.
    pub order: Vec<usize>,
    /// The pushes, with their clients.
    pub pushes: Vec<(usize, Frame)>,
    /// By client: whether its connection was closed when the burst ended.
    pub closed: Vec<bool>,
    pub end: Time,
}

#[derive(Default)]
pub struct History {
    pub ops: Vec<Op>,
    pub bursts: Vec<BurstHistory>,
    /// Everything that happened, for a reader.
    pub log: String,
}

impl Op {
    /// The words of the request. Other ops have none.
    pub fn words(&self) -> &[String] {
        if let Action::Request(words) = &self.step.action { words } else { &[] }
    }

    /// Whether the request begins with these words.
    pub fn is(&self, prefix: &[&str]) -> bool {
        self.words().len() >= prefix.len() && self.words().iter().zip(prefix).all(|(word, wanted)| word == wanted)
    }

    pub fn is_slow_script(&self) -> bool {
        self.is(&["EVAL", SLOW_SCRIPT])
    }

    /// The timeout of a blocking command, in nanoseconds. 0 means none.
    pub fn timeout_ns(&self) -> Option<u64> {
        let number = |word: &String| word.parse::<f64>().expect("a timeout is a number");
        match self.words().first()?.as_str() {
            "BLPOP" | "BRPOP" | "BLMOVE" | "BZPOPMIN" => Some((number(self.words().last()?) * 1e9) as u64),
            "XREAD" if self.is(&["XREAD", "BLOCK"]) => Some((number(&self.words()[2]) * 1e6) as u64),
            _ => None,
        }
    }

    /// When the reply came, or the end of time.
    pub fn answered(&self) -> Time {
        self.reply.as_ref().map_or(Time::MAX, |reply| reply.time)
    }

    /// The text of the reply if it is an error, and else nothing.
    pub fn error(&self) -> &str {
        if let Some(Frame { value: Value::Error(text), .. }) = &self.reply { text } else { "" }
    }

    /// Whether the request was refused because of a slow script.
    pub fn is_busy(&self) -> bool {
        self.error().contains("BUSY Redis is busy")
    }

    pub fn overlaps(&self, other: &Op) -> bool {
        self.sent < other.answered() && other.sent < self.answered()
    }

    /// Whether the request begins a transaction, or was queued in one.
    pub fn only_queues(&self) -> bool {
        self.is(&["MULTI"]) || matches!(&self.reply, Some(Frame { value: Value::Simple(text), .. }) if text == "QUEUED")
    }

    /// Whether every valid order has this op before `later`: by real time, or by the order of their connection.
    pub fn precedes(&self, later: &Op) -> bool {
        // A connection can end before the timeout of its blocked request does.
        let is_unordered = matches!(self.step.action, Action::TimeOut(_)) && later.words().is_empty();
        let is_same_client = self.step.client == later.step.client;
        self.answered() < later.sent || is_same_client && self.sequence < later.sequence && !is_unordered
    }
}

impl std::fmt::Display for Op {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let shown =
            |word: &String| if word == SLOW_SCRIPT { "<slow script>".to_owned() } else { word.replace('\n', " ") };
        write!(out, "client {}: ", self.step.client + 1)?;
        match &self.step.action {
            Action::Request(words) => write!(out, "{}", words.iter().map(shown).collect::<Vec<_>>().join(" ")),
            Action::EndInput => write!(out, "(ends its input)"),
            Action::Break => write!(out, "(breaks the connection)"),
            Action::TimeOut(_) => write!(out, "(times out)"),
            Action::AwaitBurst(_) => write!(out, "(lets keys expire)"),
            Action::PassDeadline(_) => write!(out, "(the deadline passes)"),
        }
    }
}

impl History {
    pub fn note(&mut self, time: Time, line: std::fmt::Arguments<'_>) {
        writeln!(self.log, "{:>14.3} ms  {line}", time as f64 / 1e6).expect("a string takes anything");
    }

    /// The requests that an EXEC runs. Other ops have none.
    pub fn queue_of(&self, exec: &Op) -> Vec<&Op> {
        if !exec.is(&["EXEC"]) {
            return Vec::new();
        }
        let is_earlier = |op: &&Op| op.step.client == exec.step.client && op.sequence < exec.sequence;
        let earlier = self.ops.iter().filter(is_earlier).filter(|op| !op.words().is_empty());
        let mut queue: Vec<&Op> = earlier.rev().take_while(|op| !op.is(&["MULTI"])).collect();
        queue.reverse();
        queue
    }

    /// Whether `other` is a slow script of another client, or a transaction with one, that may have run during `op`.
    pub fn meets_slow_script(&self, op: &Op, other: &Op) -> bool {
        other.step.client != op.step.client
            && other.overlaps(op)
            && (other.is_slow_script() || self.queue_of(other).iter().any(|queued| queued.is_slow_script()))
    }

    /// Whether Redis could have answered `op` in the middle of `other`: with BUSY, with an error that it checks
    /// before that one, or because a slow script allows the request.
    pub fn may_run_within(&self, op: &Op, other: &Op) -> bool {
        let allowed = ["MULTI", "DISCARD", "WATCH", "UNWATCH", "HELLO", "RESET", "QUIT", "SELECT"];
        let is_about_client = ["SETNAME", "GETNAME", "ID", "CACHING"].iter().any(|name| op.is(&["CLIENT", name]));
        let is_allowed = op.is(&["SCRIPT", "KILL"]) || is_about_client || allowed.iter().any(|name| op.is(&[name]));
        let early_errors = ["wrong number of arguments", "NOPERM", "Can't execute"];
        let is_refused = op.is_busy() || early_errors.iter().any(|text| op.error().contains(text));
        (is_allowed || is_refused) && self.meets_slow_script(op, other)
    }

    /// Whether this client may have lost output by this time, because its connection broke or was killed.
    pub fn is_cut_off(&self, client: usize, time: Time) -> bool {
        let id = (client + 1).to_string();
        let ends_it = |op: &Op| {
            op.step.client == client && op.step.action == Action::Break || op.is(&["CLIENT", "KILL", "ID", &id])
        };
        self.ops.iter().any(|op| op.sent <= time && ends_it(op))
    }
}

/// Whether a frame answers no request. The confirmation of a subscription counts as a reply.
pub fn is_push(value: &Value) -> bool {
    match value {
        Value::Simple(line) => line.contains("] \""),
        Value::Push(items) | Value::Array(items) => items.first().is_some_and(|kind| {
            let kinds = ["message", "pmessage", "smessage", "invalidate", "tracking-redir-broken"];
            matches!(kind, Value::Bulk(kind) if kinds.iter().any(|name| name.as_bytes() == kind))
        }),
        _ => false,
    }
}
