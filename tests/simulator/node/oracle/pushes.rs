//! Compares what each client has received in a burst with the replay: its pushes, and their places among its replies.
//!
//! Pushes are messages, keyspace events, invalidations and MONITOR lines. A client must get those of the replay and no
//! others, in the same order. All clients are held to one replay, so all subscribers agree.
//!
//! The replay runs one request a turn, and no script of it is slow. Redis differs from that in four ways, which are
//! allowed here:
//!
//! - It sends the invalidations of `BCAST` at the end of a turn, one for all changes of a key, and in the order
//!   of the keys' names.
//! - It answers some requests in the middle of a slow script.
//! - It goes through keys in the order of a hash table when it deletes expired ones in the background, for SWAPDB and for
//!   DEBUG DIGEST.
//! - It sends no more pushes to a client that it is closing.

use super::history::{BurstHistory, History, Op, Time};
use super::replay::Difference;
use super::workload::Action;
use crate::node::reply::Value;

/// A reply or a push that the replay has sent to a client.
pub struct Output {
    pub client: usize,
    /// The op whose run has sent it.
    pub cause: usize,
    pub content: Content,
}

pub enum Content {
    /// The reply to this op.
    Reply(usize),
    Push(Value),
}

/// A push in a form that can be compared. An invalidation has one for each of its keys.
#[derive(Clone, PartialEq)]
struct Item {
    text: String,
    /// The key of an invalidation.
    key: Option<String>,
    /// With `BCAST`, it waits for the end of its turn.
    may_be_grouped: bool,
}

/// An item that the client has received.
struct Received {
    item: Item,
    time: Time,
    is_matched: bool,
}

/// An output of the replay that the client has received too.
struct Match {
    content: Matched,
    cause: usize,
    time: Time,
}

enum Matched {
    Reply(usize),
    Push(String),
}

/// The comparison for one client.
struct Comparison<'a> {
    history: &'a History,
    burst: &'a BurstHistory,
    order: &'a [usize],
    client: usize,
    received: Vec<Received>,
    /// In the order of the replay.
    matches: Vec<Match>,
    differences: &'a mut Vec<Difference>,
}

/// Lists where the clients have not received `outputs`, which the replay has sent while it ran `order`.
pub fn compare(history: &History, burst: &BurstHistory, order: &[usize], outputs: &[Output]) -> Vec<Difference> {
    let mut differences = Vec::new();
    for client in 0..burst.closed.len() {
        let pushes = burst.pushes.iter().filter(|(to, _)| *to == client);
        let received = pushes.flat_map(|(_, frame)| {
            items(&frame.value).into_iter().map(|item| Received { item, time: frame.time, is_matched: false })
        });
        let mut comparison = Comparison {
            history,
            burst,
            order,
            client,
            received: received.collect(),
            matches: Vec::new(),
            differences: &mut differences,
        };
        comparison.match_outputs(outputs);
        comparison.check_order();
        comparison.check_real_time();
    }
    differences
}

fn items(push: &Value) -> Vec<Item> {
    let item = |text, may_be_grouped| Item { text, key: None, may_be_grouped };
    let invalidation =
        |key: &Value| Item { text: format!("invalidate {key}"), key: Some(key.text()), may_be_grouped: true };
    let parts = match push {
        // The replay runs neither the loop of a slow script nor QUIT.
        Value::Simple(line) if line.ends_with("\"TIME\"") || line.ends_with("\"QUIT\"") => return Vec::new(),
        Value::Simple(line) => {
            // Without the time, and without the arguments that the replay changes.
            let line = line.split_once(' ').map_or("", |(_, rest)| rest).split("--[[slow]]").next().unwrap_or_default();
            return vec![item(line.to_owned(), false)];
        }
        push => push.items(),
    };
    let is_named = |part: &Value, name: &str| *part == Value::Bulk(name.into());
    match parts.last() {
        _ if is_named(&parts[0], "tracking-redir-broken") => vec![item(push.to_string(), true)],
        Some(keys) if is_named(&parts[0], "invalidate") || is_named(&parts[1], "__redis__:invalidate") => match keys {
            Value::Array(keys) => keys.iter().map(invalidation).collect(),
            _ => vec![item("invalidate all".to_owned(), false)],
        },
        _ => vec![item(push.to_string(), false)],
    }
}

impl Comparison<'_> {
    fn differ(&mut self, ops: &[usize], text: &str) {
        self.differences.push(Difference { ops: ops.to_vec(), text: format!("client {} {text}", self.client + 1) });
    }

    /// Finds each output among what the client has received, and reports those that only one side has.
    fn match_outputs(&mut self, outputs: &[Output]) {
        let client = self.client;
        let broadcasters = self.broadcasters();
        let mut grouped: Vec<Item> = Vec::new();
        let own = || outputs.iter().filter(|output| output.client == client);
        let expected: Vec<Item> = own()
            .flat_map(|output| if let Content::Push(push) = &output.content { items(push) } else { Vec::new() })
            .collect();
        for output in own() {
            let cause = output.cause;
            match &output.content {
                Content::Reply(op) => {
                    let reply = self.history.ops[*op].reply.as_ref().filter(|reply| reply.time < self.burst.end);
                    self.matches.extend(reply.map(|reply| Match {
                        content: Matched::Reply(*op),
                        cause,
                        time: reply.time,
                    }));
                }
                Content::Push(push) => {
                    for item in items(push) {
                        if !item.may_be_grouped || broadcasters.is_empty() {
                            self.match_push(item, cause, &expected);
                            continue;
                        }
                        self.match_grouped(&item, cause, &broadcasters);
                        // Each slow script of a transaction ends a turn, also with one core.
                        let queue = self.history.queue_of(&self.history.ops[cause]);
                        let turns_count = 1 + queue.iter().filter(|queued| queued.is_slow_script()).count();
                        grouped.extend(std::iter::repeat_n(item, turns_count));
                    }
                }
            }
        }
        // A group can stand for several changes of a key, but no change is told twice.
        for Received { item, is_matched, .. } in std::mem::take(&mut self.received) {
            let change = grouped.iter().position(|other| *other == item).map(|at| grouped.swap_remove(at));
            if change.is_none() && !is_matched && !self.may_have_begun_to_listen(&item, &broadcasters) {
                let text = format!("has got {}, which does not come with one core", item.text);
                self.differ(&self.subscriptions(&item), &text);
            }
        }
    }

    /// Equal pushes are matched in their order. But if the client has too many of them, those are passed over that
    /// have come before the last match: then they count as one difference each, and not all others as misplaced.
    fn match_push(&mut self, item: Item, cause: usize, expected: &[Item]) {
        let received_count = self.received.iter().filter(|received| received.item == item).count();
        let has_too_many = received_count > expected.iter().filter(|other| **other == item).count();
        let earliest = self.matches.last().filter(|_| has_too_many).map_or(0, |last| last.time);
        let first_from = |time: Time| {
            self.received
                .iter()
                .position(|received| !received.is_matched && received.item == item && received.time >= time)
        };
        match first_from(earliest).or_else(|| first_from(0)) {
            Some(at) => {
                let received = &mut self.received[at];
                received.is_matched = true;
                self.matches.push(Match { content: Matched::Push(item.text), cause, time: received.time });
            }
            None if self.may_have_closed(cause) && !self.has_reply_after(cause) => {}
            None => {
                let text = format!("lacks {} of ({})", item.text, self.history.ops[cause]);
                self.differ(&[vec![cause], self.subscriptions(&item)].concat(), &text);
            }
        }
    }

    /// Looks for the group that has `item`. It comes after all earlier outputs, and before the reply to any request of a
    /// later turn. A slow script ends a turn in the middle of its transaction, also with one core.
    fn match_grouped(&mut self, item: &Item, cause: usize, broadcasters: &[usize]) {
        let history = self.history;
        let change = &history.ops[cause];
        let takes_turns = history.queue_of(change).iter().any(|queued| queued.is_slow_script());
        let may_follow = |other: usize| other == cause && takes_turns || self.may_interleave(other, cause);
        let earlier = self.matches.iter().filter(|earlier| !may_follow(earlier.cause));
        let earliest = earlier.map(|earlier| earlier.time).fold(change.sent, Time::max);
        let is_later_request = |op: &&Op| op.step.client == self.client && op.sent > change.answered();
        let latest = history.ops.iter().filter(is_later_request).map(Op::answered).min().unwrap_or(Time::MAX);
        let is_it = |received: &&Received| received.item == *item && (earliest..latest).contains(&received.time);
        let time = self.received.iter().find(is_it).map(|received| received.time);
        let is_cut_off = |client: &usize| history.is_cut_off(*client, change.answered());
        let is_excused = || {
            self.changes_of_listening(broadcasters).any(|op| op.overlaps(change))
                || broadcasters.iter().any(is_cut_off)
                || latest == Time::MAX && self.may_have_closed(cause)
        };
        if time.is_none() && !is_excused() {
            self.differ(&[cause], &format!("lacks {} in the turn of {change}", item.text));
        }
    }

    /// The client's requests of this burst that can begin or end its interest in `item`.
    fn subscriptions(&self, item: &Item) -> Vec<usize> {
        let is_one = |word: &String| {
            word.ends_with("SUBSCRIBE")
                || ["MONITOR", "RESET", "TRACKING"].contains(&word.as_str())
                || item.key.as_ref() == Some(word)
        };
        let is_own = |op: &Op| op.step.client == self.client && op.words().iter().any(is_one);
        self.order.iter().copied().filter(|op| is_own(&self.history.ops[*op])).collect()
    }

    /// The ops that decide whether this client gets the groups of `broadcasters`. What counts for a group is the state
    /// at the end of its turn.
    fn changes_of_listening(&self, broadcasters: &[usize]) -> impl Iterator<Item = &Op> {
        let commands: [&[&str]; 5] =
            [&["CLIENT", "TRACKING"], &["RESET"], &["HELLO"], &["QUIT"], &["SUBSCRIBE", "__redis__:invalidate"]];
        self.history.ops.iter().filter(move |op| {
            let is_listener = op.step.client == self.client || broadcasters.contains(&op.step.client);
            is_listener && (op.step.action == Action::EndInput || commands.iter().any(|command| op.is(command)))
        })
    }

    /// Whether `item` may tell of a change that came before the client listened, but in the same turn.
    fn may_have_begun_to_listen(&self, item: &Item, broadcasters: &[usize]) -> bool {
        let history = self.history;
        let names_key = |op: &Op| item.key.as_ref().is_some_and(|key| op.words().contains(key));
        let uses_key = |op: &&Op| names_key(op) || history.queue_of(op).into_iter().any(names_key);
        let is_in_its_turn = |op: &Op| self.changes_of_listening(broadcasters).any(|change| change.overlaps(op));
        !broadcasters.is_empty() && self.order.iter().map(|op| &history.ops[*op]).filter(uses_key).any(is_in_its_turn)
    }

    /// The clients that have asked for `BCAST`, and that are this client or redirect to it.
    fn broadcasters(&self) -> Vec<usize> {
        let redirect = ["CLIENT", "TRACKING", "ON", "REDIRECT", &(self.client + 1).to_string()];
        let is_request = |op: &&Op| {
            let asks = op.words().last().is_some_and(|word| word == "BCAST") && op.error().is_empty();
            asks && op.sent < self.burst.end && (op.step.client == self.client || op.is(&redirect))
        };
        let mut clients: Vec<usize> = self.history.ops.iter().filter(is_request).map(|op| op.step.client).collect();
        clients.sort_unstable();
        clients.dedup();
        clients
    }

    /// Whether the client's connection may have ended before a push of `cause` could leave.
    fn may_have_closed(&self, cause: usize) -> bool {
        let answered = self.history.ops[cause].answered();
        let ends_input =
            |op: &Op| op.step.client == self.client && op.step.action == Action::EndInput && op.sent < answered;
        self.history.is_cut_off(self.client, self.burst.end) || self.history.ops.iter().any(ends_input)
    }

    /// Whether the client has a reply to a request that comes after `cause` in the order.
    fn has_reply_after(&self, cause: usize) -> bool {
        let mut later = self.order.iter().skip_while(|op| **op != cause).skip(1).map(|op| &self.history.ops[*op]);
        later.any(|op| op.step.client == self.client && !op.words().is_empty() && op.reply.is_some())
    }

    /// Whether one thread can send outputs of the op `later` before the last output of the op `earlier`.
    fn may_interleave(&self, earlier: usize, later: usize) -> bool {
        let history = self.history;
        let (one, other) = (&history.ops[earlier], &history.ops[later]);
        let swaps = || history.queue_of(one).into_iter().chain([one]).any(|op| op.is(&["SWAPDB"]));
        match earlier == later {
            true => matches!(one.step.action, Action::AwaitBurst(_)) || one.is(&["DEBUG", "DIGEST"]) || swaps(),
            false => history.may_run_within(one, other) || history.may_run_within(other, one),
        }
    }

    /// The client has received its replies and pushes in the order of the replay.
    fn check_order(&mut self) {
        let mut inversions: Vec<([usize; 2], String)> = Vec::new();
        for (at, later) in self.matches.iter().enumerate() {
            for earlier in self.matches[..at].iter().filter(|earlier| earlier.time > later.time) {
                let causes = [earlier.cause, later.cause];
                let is_known = inversions.iter().any(|(known, _)| *known == causes);
                if !is_known && !self.may_interleave(earlier.cause, later.cause) {
                    inversions.push((causes, format!("has got {} before {}", self.show(later), self.show(earlier))));
                }
            }
        }
        inversions.iter().for_each(|(causes, text)| self.differ(causes, text));
    }

    /// An op has run when a client has an output of it. So it precedes all ops that were sent afterwards.
    fn check_real_time(&mut self) {
        for seen in std::mem::take(&mut self.matches) {
            let earlier = self.order.iter().copied().take_while(|op| *op != seen.cause);
            let is_too_late = |op: &usize| {
                self.history.ops[*op].sent > seen.time && (*op == seen.cause || !self.may_interleave(*op, seen.cause))
            };
            if let Some(op) = earlier.chain([seen.cause]).find(is_too_late) {
                let text = format!("has got {} before this was sent: {}", self.show(&seen), self.history.ops[op]);
                self.differ(&[op, seen.cause], &text);
            }
        }
    }

    fn show(&self, seen: &Match) -> String {
        match &seen.content {
            Matched::Reply(op) => format!("the reply to ({})", self.history.ops[*op]),
            Matched::Push(text) => format!("{text} of ({})", self.history.ops[seen.cause]),
        }
    }
}
