//! Compares the pushes of a burst: messages, invalidations and MONITOR lines.
//!
//! The replay tells which op causes each push. The client must have had it, in a place that `Exception::PushOrder`
//! allows, and must have had no other.

use super::history::{BurstHistory, History, Op, Time};
use super::replay::Difference;
use super::workload::Action;
use crate::node::reply::Value;

/// A push of the node with one core.
pub struct ExpectedPush {
    pub client: usize,
    pub value: Value,
    pub cause: usize,
    /// The client's own request has caused it, and was answered after it.
    pub is_before_reply: bool,
}

/// A push in a form that can be compared. An invalidation has one for each of its keys.
#[derive(PartialEq)]
struct Item {
    text: String,
    /// The channel, pattern or key.
    subject: String,
    is_invalidation: bool,
}

fn items(push: &Value) -> Vec<Item> {
    let item = |text, subject, is_invalidation| Item { text, subject, is_invalidation };
    let parts = match push {
        // The replay runs neither the loop of a slow script nor QUIT.
        Value::Simple(line) if line.ends_with("\"TIME\"") || line.ends_with("\"QUIT\"") => return Vec::new(),
        Value::Simple(line) => {
            // Without the time, and without the arguments that the replay changes.
            let line = line.split_once(' ').map_or("", |(_, rest)| rest).split("--[[slow]]").next().unwrap_or_default();
            return vec![item(line.to_owned(), String::new(), false)];
        }
        push => push.items(),
    };
    let is_named = |part: &Value, name: &str| *part == Value::Bulk(name.into());
    match parts.last() {
        _ if is_named(&parts[0], "tracking-redir-broken") => vec![item(push.to_string(), String::new(), true)],
        Some(keys) if is_named(&parts[0], "invalidate") || is_named(&parts[1], "__redis__:invalidate") => match keys {
            Value::Array(keys) => keys.iter().map(|key| item(format!("invalidate {key}"), key.text(), true)).collect(),
            _ => vec![item("invalidate all".to_owned(), String::new(), true)],
        },
        _ => vec![item(push.to_string(), parts[1].text(), false)],
    }
}

pub fn compare(history: &History, seen: &BurstHistory, order: &[usize], expected: &[ExpectedPush]) -> Vec<Difference> {
    let mut differences = Vec::new();
    for client in 0..seen.closed.len() {
        let mut differ = |op: Option<usize>, item: &Item, what: String| {
            differences.push(Difference { op, text: format!("client {}: the push {} {what}", client + 1, item.text) });
        };
        let own = seen.pushes.iter().filter(|(to, _)| *to == client);
        let got: Vec<(Item, Time)> =
            own.flat_map(|(_, frame)| items(&frame.value).into_iter().map(|item| (item, frame.time))).collect();
        let own = expected.iter().filter(|push| push.client == client);
        let wanted: Vec<(Item, &ExpectedPush)> =
            own.flat_map(|push| items(&push.value).into_iter().map(move |item| (item, push))).collect();
        let mut is_used = vec![false; got.len()];
        let mut matched: Vec<(&Item, usize, Time)> = Vec::new();
        for (item, push) in &wanted {
            let (cause, (earliest, latest)) = (&history.ops[push.cause], window(history, order, item, push));
            // One invalidation may stand for several (`Exception::Invalidations`).
            let is_candidate = |at: &usize| got[*at].0 == *item && (item.is_invalidation || !is_used[*at]);
            let candidates: Vec<usize> = (0..got.len()).filter(is_candidate).collect();
            match candidates.iter().find(|at| (earliest..latest).contains(&got[**at].1)) {
                Some(at) => {
                    is_used[*at] = true;
                    matched.push((item, push.cause, got[*at].1));
                }
                None if latest == Time::MAX && history.is_cut_off(client, seen.end) => {}
                None if stops_listening(history, order, item, push) => {}
                None if candidates.is_empty() => differ(Some(push.cause), item, format!("is missing after {cause}")),
                None => {
                    is_used[candidates[0]] = true;
                    differ(Some(push.cause), item, format!("is too early or too late for {cause}"));
                }
            }
        }
        for ((item, time), _) in got.iter().zip(is_used).filter(|(_, is_used)| !is_used) {
            let is_cause =
                |(other, push): &(Item, &ExpectedPush)| other == item && history.ops[push.cause].sent < *time;
            if !(item.is_invalidation && wanted.iter().any(is_cause)) {
                differ(None, item, "does not come with one core".to_owned());
            }
        }
        matched.retain(|(item, ..)| !item.is_invalidation);
        for (at, (item, cause, time)) in matched.iter().enumerate() {
            let overtakes = |(_, earlier, earlier_time): &&(&Item, usize, Time)| {
                earlier_time > time && history.ops[*earlier].precedes(&history.ops[*cause])
            };
            if let Some((other, ..)) = matched[..at].iter().find(overtakes) {
                differ(Some(*cause), item, format!("has overtaken {}", other.text));
            }
        }
    }
    differences
}

/// Whether the client stops listening while the push is under way. A closing client gets no more pushes with one core
/// either. An invalidation is also dropped when tracking ends, or has not begun on all cores (`Exception::Invalidations`).
fn stops_listening(history: &History, order: &[usize], item: &Item, push: &ExpectedPush) -> bool {
    let cause = &history.ops[push.cause];
    let ends_tracking = |op: &Op| op.is(&["CLIENT", "TRACKING", "OFF"]) || op.is(&["RESET"]) || op.is(&["HELLO", "2"]);
    let changes_tracking = |op: &Op| ends_tracking(op) || op.words().last().is_some_and(|word| word == "BCAST");
    let own = order.iter().map(|op| &history.ops[*op]).filter(|op| op.step.client == push.client);
    own.filter(|op| op.sent < cause.answered()).any(|op| {
        op.step.action == Action::EndInput || item.is_invalidation && op.answered() > cause.sent && changes_tracking(op)
    })
}

/// The times between which a client must have had a push.
fn window(history: &History, order: &[usize], item: &Item, push: &ExpectedPush) -> (Time, Time) {
    let cause = &history.ops[push.cause];
    let (mut earliest, mut latest) = (cause.sent, Time::MAX);
    let mut is_before_cause = true;
    for &index in order {
        let op = &history.ops[index];
        is_before_cause &= index != push.cause;
        if op.step.client != push.client || op.reply.is_none() || op.words().is_empty() {
            continue;
        }
        let (must_follow, must_precede) = match is_before_cause {
            _ if index == push.cause => (!push.is_before_reply && concerns(op, item), false),
            true => (concerns(op, item), false),
            false => (false, cause.answered() < op.sent || !item.is_invalidation && concerns(op, item)),
        };
        if must_follow {
            earliest = earliest.max(op.answered());
        }
        if must_precede {
            latest = latest.min(op.answered());
        }
    }
    (earliest, latest)
}

/// Whether the meaning of a push depends on its side of this request's reply: a read of the key that it invalidates,
/// or the beginning or the end of its subscription.
fn concerns(op: &Op, item: &Item) -> bool {
    let names_it = op.words().contains(&item.subject);
    match item.is_invalidation {
        true => names_it && op.is(&["GET"]) && op.error().is_empty(),
        false => names_it && op.words()[0].ends_with("SUBSCRIBE") || op.is(&["RESET"]) || op.is(&["MONITOR"]),
    }
}
