//! Runs a workload on a node with several cores, in an order that the seed decides, and records the history.
//!
//! It also checks what needs no second node: nobody waits for ever, a pause holds, and nothing is left behind.

use std::collections::VecDeque;
use std::time::Duration;

use slotcore::base::clock::{Clock, UnixMillis};
use slotcore::base::random::Random;
use slotcore::runtime::simulation::{ClientId, Options};

use super::commands::Feature;
use super::history::{BurstHistory, Frame, History, Op, Time, is_push};
use super::workload::{Action, EXPIRY_MS, Mode, OBSERVER, Step, Workload};
use crate::node::reply::Value;
use crate::node::script::{TestNode, encode};

/// A burst is over when nothing has happened for this long: more than any timeout or pause, and than a tick.
const QUIET_NS: u64 = 170_000_000;
/// The observer waits only for the naps after short sends.
const AUDIT_QUIET_NS: u64 = 20_000_000;
/// How far the node's idea of the time may be off: each reading of a clock takes time, and it reads several.
const CLOCK_ERROR_NS: u64 = 20_000;
/// Most bursts take about this long, so they begin at most this long before their deadline.
const DEADLINE_LEAD_MAX_US: u64 = 700;
/// No burst takes nearly as many events.
const EVENTS_MAX: usize = 200_000;
/// What the observer asks after each burst.
const AUDIT: [&[&str]; 3] = [&["DEBUG", "DIGEST"], &["PUBSUB", "NUMPAT"], &["FUNCTION", "LIST", "WITHCODE"]];
/// Fields of INFO that are 0 when all clients have gone.
const ZERO_FIELDS: [&str; 8] = [
    "blocked_clients",
    "tracking_clients",
    "clients_in_timeout_table",
    "total_blocking_keys",
    "pubsub_channels",
    "pubsub_patterns",
    "pubsubshard_channels",
    "tracking_total_prefixes",
];

struct Client {
    id: ClientId,
    /// Steps that it has not begun to send.
    queue: VecDeque<Step>,
    /// The bytes of the first of these steps that it has sent.
    sent_bytes: usize,
    /// Its requests that the node has not begun, and those that it has not answered.
    unbegun: VecDeque<usize>,
    unanswered: VecDeque<usize>,
    ops_count: usize,
}

struct Run<'a> {
    workload: &'a Workload,
    history: &'a mut History,
    node: TestNode,
    random: Random,
    clients: Vec<Client>,
    burst: BurstHistory,
    /// By core: how likely it is to take the next step, and until when it takes none.
    speeds: Vec<u64>,
    held_until: Vec<Time>,
    active_at: Time,
    /// A CLIENT PAUSE that has answered: its op, and the node's count of changes at that time.
    pause: Option<(usize, u64)>,
}

/// Lets the time pass until a burst is due, and for some ticks more, in which the expired keys are deleted.
pub fn await_burst(node: &mut TestNode, workload: &Workload, index: usize) {
    node.jump(time_until(workload.due_time(index)));
    node.advance(Duration::from_millis(EXPIRY_MS));
    node.settle();
}

/// How long it is until this millisecond begins, on the clock of the node that this thread simulates.
pub fn time_until(time: UnixMillis) -> Duration {
    Duration::from_micros(u64::try_from(time.get() * 1000 - Clock::read().unix_us()).unwrap_or(0))
}

/// Fills `history`. Panics if a check fails.
pub fn run(workload: &Workload, history: &mut History) {
    // The replay never compresses or defragments, so a difference shows.
    let compresses = if workload.seed.is_multiple_of(3) { "yes" } else { "no" };
    let defragments = if workload.seed.is_multiple_of(2) { "yes" } else { "no" };
    let background =
        format!("debug-compress-all {compresses}\nactivedefrag {defragments}\nactive-defrag-ignore-bytes 8");
    let node = TestNode::with(&Options {
        seed: workload.seed,
        cores_count: workload.cores_count,
        directives: &format!("{}\n{background}", workload.directives()),
        has_short_io: workload.has(Feature::ShortIo),
        clock_reading_ns: 5_000,
    });
    let mut random = Random::new(!workload.seed);
    let speeds = (0..workload.cores_count).map(|_| [1, 4, 4, 16][random.below(4) as usize]).collect();
    let (clients, burst, held_until) = (Vec::new(), BurstHistory::default(), vec![0; workload.cores_count]);
    let mut run =
        Run { workload, history, node, random, clients, burst, speeds, held_until, active_at: 0, pause: None };
    (0..workload.bursts.len()).for_each(|index| run.run_burst(index));
    run.check_leftovers();
}

impl Run<'_> {
    /// The time of a new event.
    fn now(&mut self) -> Time {
        self.node.jump(Duration::from_nanos(1));
        self.node.now_ns()
    }

    fn run_burst(&mut self, index: usize) {
        let burst = &self.workload.bursts[index];
        self.history.note(self.node.now_ns(), format_args!("---- burst {index}"));
        for core in &burst.new_clients {
            let id = self.node.client(*core);
            let (queue, unbegun, unanswered) = Default::default();
            self.clients.push(Client { id, queue, sent_bytes: 0, unbegun, unanswered, ops_count: 0 });
            self.history
                .note(self.node.now_ns(), format_args!("client {} connects to core {core}", self.clients.len()));
        }
        if self.workload.has(Feature::Expiry) {
            self.let_keys_expire(index);
        }
        // The first burst only stops the expiry in the background.
        if self.workload.has(Feature::Deadlines) && index > 0 {
            self.add_deadline(index);
        }
        burst.steps.iter().for_each(|step| self.clients[step.client].queue.push_back(step.clone()));
        self.run_until_quiet(QUIET_NS);
        self.clients[OBSERVER].queue.extend(AUDIT.map(|words| {
            let action = Action::Request(words.iter().map(ToString::to_string).collect());
            Step { client: OBSERVER, action, waits: false }
        }));
        self.run_until_quiet(AUDIT_QUIET_NS);
        self.burst.end = self.now();
        self.burst.closed = self.clients.iter().map(|client| self.node.is_closed(client.id)).collect();
        self.check_waits();
        self.add_ends();
        self.history.bursts.push(std::mem::take(&mut self.burst));
    }

    fn let_keys_expire(&mut self, burst: usize) {
        let sent = self.now();
        await_burst(&mut self.node, self.workload, burst);
        (0..self.clients.len()).for_each(|client| self.receive(client));
        let step = Step { client: OBSERVER, action: Action::AwaitBurst(burst), waits: false };
        let (sequence, reply) =
            (2 * self.clients[OBSERVER].ops_count + 1, Frame { value: Value::Null, time: self.now() });
        self.burst.order.push(self.history.ops.len());
        self.history.ops.push(Op { step, sequence, sent, begun: Some(sent), reply: Some(reply) });
    }

    /// Lets time pass until just before the keys with this burst's deadline expire, and adds that moment as an op.
    /// Requests that are under way then may come before or after it.
    fn add_deadline(&mut self, burst: usize) {
        let left = time_until(self.workload.deadline(burst).plus(1));
        let moment = self.node.now_ns() + left.as_nanos() as u64;
        self.node.jump(left.saturating_sub(Duration::from_micros(self.random.below(DEADLINE_LEAD_MAX_US))));
        self.history.note(self.node.now_ns(), format_args!("keys expire at {:.3} ms", moment as f64 / 1e6));
        let step = Step { client: OBSERVER, action: Action::PassDeadline(burst), waits: false };
        let sequence = 2 * self.clients[OBSERVER].ops_count + 1;
        let reply = Frame { value: Value::Null, time: moment + CLOCK_ERROR_NS };
        self.burst.order.push(self.history.ops.len());
        self.history.ops.push(Op {
            step,
            sequence,
            sent: moment - CLOCK_ERROR_NS,
            begun: Some(moment),
            reply: Some(reply),
        });
    }

    fn run_until_quiet(&mut self, quiet_ns: u64) {
        self.active_at = self.now();
        for _ in 0..EVENTS_MAX {
            let now = self.node.now_ns();
            let is_free = |core: &usize| self.held_until[*core] <= now;
            let free: Vec<usize> = (0..self.speeds.len()).filter(is_free).collect();
            let awake: Vec<usize> = free.iter().copied().filter(|core| self.node.is_awake(*core)).collect();
            let senders: Vec<usize> = (0..self.clients.len()).filter(|client| self.may_send(*client)).collect();
            if !senders.is_empty() && (awake.is_empty() || self.random.below(3) > 0) {
                let client = senders[self.random.below(senders.len() as u64) as usize];
                self.send(client);
            } else if !awake.is_empty() {
                let mut point = self.random.below(awake.iter().map(|core| self.speeds[*core]).sum());
                let hit = |core: &usize| point.checked_sub(self.speeds[*core]).inspect(|rest| point = *rest).is_none();
                let core = awake.into_iter().find(hit).expect("the point is below the sum");
                self.step_or_hold(core, quiet_ns == QUIET_NS);
            } else {
                let timers = free.iter().filter_map(|core| self.node.next_timer_ns(*core));
                let next = timers.chain(self.held_until.iter().copied().filter(|until| *until > now)).min();
                match next.filter(|next| *next <= self.active_at + quiet_ns) {
                    Some(next) => self.node.jump(Duration::from_nanos(next.saturating_sub(now))),
                    None => return,
                }
            }
        }
        panic!("the node does not come to rest");
    }

    fn step_or_hold(&mut self, core: usize, may_hold: bool) {
        let is_busy = self.node.now_ns() < self.active_at + 1_000_000;
        if may_hold && is_busy && self.workload.has(Feature::SlowCores) && self.random.below(25) == 0 {
            let length_ms = [1, 3, 10, 30, 70][self.random.below(5) as usize];
            self.history.note(self.node.now_ns(), format_args!("core {core} lags for {length_ms} ms"));
            self.held_until[core] = self.node.now_ns() + length_ms * 1_000_000;
            return;
        }
        self.node.step(core);
        let mut begun = self.node.take_begun(core);
        if self.workload.mode == Mode::OneCore {
            // The search must not depend on the order in which a turn has begun the requests of different clients.
            let mask = self.random.below(8);
            begun.sort_by_key(|id| id.number ^ mask);
        }
        for id in begun {
            let client = self.clients.iter().position(|client| client.id == id).expect("the client is known");
            let op = self.clients[client].unbegun.pop_front().expect("a request begins once");
            self.active_at = self.now();
            self.history.ops[op].begun = Some(self.active_at);
            self.burst.order.push(op);
            let line = format!("core {core} begins  {}", self.history.ops[op]);
            self.history.note(self.active_at, format_args!("{line}"));
        }
        self.check_pause();
        (0..self.clients.len()).for_each(|client| self.receive(client));
        if self.held_until[core] > 0 {
            (self.held_until[core], self.active_at) = (0, self.now());
        }
    }

    fn may_send(&self, client: usize) -> bool {
        let client = &self.clients[client];
        client.queue.front().is_some_and(|step| !step.waits || client.unanswered.is_empty())
            && !self.node.is_closed(client.id)
    }

    /// Sends the client's next step, or a part of it.
    fn send(&mut self, index: usize) {
        let client = &mut self.clients[index];
        match &client.queue[0].action {
            Action::Request(words) => {
                let bytes = encode(words);
                let rest = &bytes[client.sent_bytes..];
                let is_cut = self.workload.has(Feature::ShortIo) && self.random.below(4) == 0;
                let count = if is_cut { 1 + self.random.below(rest.len() as u64) as usize } else { rest.len() };
                self.node.send_bytes(client.id, &rest[..count]);
                client.sent_bytes += count;
                if count < rest.len() {
                    return;
                }
                client.unbegun.push_back(self.history.ops.len());
                client.unanswered.push_back(self.history.ops.len());
            }
            Action::EndInput => self.node.end_input(client.id),
            Action::Break => self.node.break_connection(client.id),
            Action::TimeOut(_) | Action::AwaitBurst(_) | Action::PassDeadline(_) => unreachable!("no client sends it"),
        }
        (client.sent_bytes, client.ops_count) = (0, client.ops_count + 1);
        let (step, sequence) = (client.queue.pop_front().expect("it was looked at"), 2 * client.ops_count);
        self.active_at = self.now();
        let op = Op { step, sequence, sent: self.active_at, begun: None, reply: None };
        self.history.note(op.sent, format_args!("sent           {op}"));
        self.history.ops.push(op);
    }

    fn receive(&mut self, client: usize) {
        while let Some(value) = self.node.try_frame(self.clients[client].id) {
            self.active_at = self.now();
            let frame = Frame { value, time: self.active_at };
            if is_push(&frame.value) {
                if !frame.value.to_string().ends_with("\"TIME\"") {
                    self.history
                        .note(frame.time, format_args!("push           client {}: {}", client + 1, frame.value));
                    self.burst.pushes.push((client, frame));
                }
                continue;
            }
            let Some(index) = self.clients[client].unanswered.pop_front() else {
                panic!("client {} has a reply to no request: {}", client + 1, frame.value)
            };
            let line = format!("reply          {}  ->  {:.200}", self.history.ops[index], frame.value.to_string());
            self.history.note(frame.time, format_args!("{line}"));
            let op = &mut self.history.ops[index];
            assert!(op.begun.is_some(), "the node has not reported the beginning of {op}");
            if op.is(&["CLIENT", "PAUSE"]) && !frame.value.is_error() {
                self.pause = Some((index, self.node.changes_count()));
            }
            op.reply = Some(frame);
        }
    }

    /// Between the reply to CLIENT PAUSE and the end of the pause, no key changes. With ALL, none is read either.
    fn check_pause(&mut self) {
        let Some((index, changes_count)) = self.pause else { return };
        let pause = &self.history.ops[index];
        // The node counts in whole milliseconds.
        let length_ns = (pause.words()[2].parse::<u64>().expect("a number") - 1) * 1_000_000;
        let ends_it = |op: &Op| op.is(&["CLIENT", "UNPAUSE"]) && op.answered() > pause.sent;
        if self.node.now_ns() >= pause.sent + length_ns || self.history.ops.iter().any(ends_it) {
            self.pause = None;
            return;
        }
        assert!(self.node.changes_count() == changes_count, "a key has changed during {pause}");
        let has_read =
            |op: &Op| op.is(&["GET"]) && op.sent > pause.answered() && op.reply.is_some() && op.error().is_empty();
        assert!(pause.words()[3] != "ALL" || !self.history.ops.iter().any(has_read), "a key was read during {pause}");
    }

    /// At rest, only a blocking command without a timeout may lack its reply, and the requests behind it.
    fn check_waits(&self) {
        for (index, client) in self.clients.iter().enumerate() {
            let Some(op) = client.unanswered.front().map(|op| &self.history.ops[*op]) else { continue };
            let has = |is_meant: &dyn Fn(&Op) -> bool| self.history.ops.iter().any(is_meant);
            let has_ended = has(&|other| other.step.client == index && other.step.action == Action::EndInput);
            // As in Redis, a client that ends its input is closed if it is blocked or paused.
            let is_dropped = has_ended && (op.timeout_ns().is_some() || has(&|other| other.is(&["CLIENT", "PAUSE"])));
            let may_wait = match self.burst.closed[index] {
                true => is_dropped || self.history.is_cut_off(index, self.burst.end),
                false => op.begun.is_some() && op.timeout_ns() == Some(0),
            };
            assert!(may_wait, "no reply comes to {op}");
        }
    }

    /// Adds the ends of connections and of timeouts to the order of the burst, where they have most likely happened.
    fn add_ends(&mut self) {
        let ops = &mut self.history.ops;
        let start = self.history.bursts.last().map_or(0, |burst| burst.end);
        for index in self.burst.order.clone() {
            let op = &ops[index];
            let Some(timeout_ns) = op.timeout_ns().filter(|timeout_ns| *timeout_ns > 0) else { continue };
            // The node counts in whole milliseconds.
            let due = op.sent + timeout_ns - 1_000_000;
            if op.reply.as_ref().is_none_or(|reply| reply.value.is_nil() && reply.time >= due) {
                let is_later = |other: &&Op| other.step.client == op.step.client && other.sequence > op.sequence;
                let next_begun = ops.iter().filter(is_later).filter_map(|other| other.begun).min();
                let begun =
                    op.begun.map(|begun| (begun + timeout_ns).min(op.answered()).min(next_begun.unwrap_or(Time::MAX)));
                if begun < Some(due) {
                    continue;
                }
                let step = Step { action: Action::TimeOut(index), ..op.step };
                self.burst.order.push(ops.len());
                ops.push(Op { step, sequence: op.sequence + 1, sent: due, begun, reply: op.reply.clone() });
            }
        }
        // QUIT is answered at once, but its client stays until the reply has left.
        let quits = self.burst.order.iter().map(|op| &ops[*op]).filter(|op| op.is(&["QUIT"]));
        let end = |op: &Op| {
            let step = Step { action: Action::EndInput, ..op.step };
            Op { step, sequence: op.sequence + 1, sent: op.sent.max(start + 1), begun: None, reply: None }
        };
        ops.extend(quits.filter(|op| op.error().is_empty()).map(end).collect::<Vec<_>>());
        for index in 0..ops.len() {
            let op = &ops[index];
            if op.sent > start && matches!(op.step.action, Action::EndInput | Action::Break) {
                let own = ops.iter().filter(|other| other.step.client == op.step.client && !other.words().is_empty());
                ops[index].begun = own.filter_map(|other| other.begun).chain([op.sent]).max();
                self.burst.order.push(index);
            }
        }
        self.burst.order.sort_by_key(|op| (ops[*op].begun, ops[*op].sequence));
    }

    fn check_leftovers(&mut self) {
        self.clients.iter().for_each(|client| self.node.break_connection(client.id));
        self.node.advance(Duration::from_nanos(QUIET_NS));
        assert_eq!(self.node.leftovers(), Vec::<String>::new(), "all clients have gone");
        let client = self.node.connect(0);
        let info = Value::text(&self.node.call(client, "INFO everything"));
        for line in ZERO_FIELDS.map(|field| format!("{field}:0")).into_iter().chain(["connected_clients:1".to_owned()])
        {
            assert!(info.lines().any(|shown| shown == line), "all clients have gone, but INFO lacks {line}");
        }
    }
}
