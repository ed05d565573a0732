//! Histories that are written by hand, to show what the oracle accepts and what it refuses.

use super::history::{BurstHistory, Frame, History, Op};
use super::search;
use super::workload::{Action, Burst, Mode, Step, Workload};
use crate::node::reply::Value;

const CLIENTS_COUNT: usize = 4;

/// A request that a client sends, and its reply.
type Exchange = (usize, &'static str, Value);

fn ok() -> Value {
    Value::Simple("OK".to_owned())
}

fn bulk(text: &str) -> Value {
    Value::Bulk(text.into())
}

/// Whether an order explains these exchanges, and these pushes with their clients. The exchanges of `first` end before
/// the others begin. All of `concurrent` are sent before the first push or reply of them arrives.
fn is_explained(first: &[Exchange], concurrent: &[Exchange], pushes: &[(usize, Value)]) -> bool {
    let mut workload = Workload::draw(0, Mode::OneCore);
    workload.is_cluster = false;
    workload.features.clear();
    workload.bursts = vec![Burst { new_clients: vec![0; CLIENTS_COUNT], steps: Vec::new() }];
    let op = |(sequence, (client, line, value)): (usize, &Exchange)| {
        let action = Action::Request(line.split(' ').map(str::to_owned).collect());
        let (sent, answered) = if sequence < first.len() { (0, 100) } else { (200, 400) };
        let sent = sent + sequence as u64;
        let reply = Some(Frame { value: value.clone(), time: answered + sequence as u64 });
        Op { step: Step { client: *client, action, waits: false }, sequence, sent, begun: Some(sent), reply }
    };
    let ops: Vec<Op> = first.iter().chain(concurrent).enumerate().map(op).collect();
    let frames =
        pushes.iter().zip(300..).map(|((client, value), time)| (*client, Frame { value: value.clone(), time }));
    let order = (0..ops.len()).collect();
    let burst = BurstHistory { order, pushes: frames.collect(), closed: vec![false; CLIENTS_COUNT], end: 500 };
    search::explain(&workload, &History { ops, bursts: vec![burst], log: String::new() }).is_ok()
}

#[test]
fn nobody_may_see_the_later_write_of_a_pipeline_alone() {
    let reads_are_explained = |later: Value, earlier: Value| {
        let exchanges =
            [(1, "SET {a} 1", ok()), (1, "SET {b} 1", ok()), (2, "GET {b}", later), (2, "GET {a}", earlier)];
        is_explained(&[], &exchanges, &[])
    };
    assert!(reads_are_explained(Value::NullBulk, Value::NullBulk));
    assert!(reads_are_explained(Value::NullBulk, bulk("1")));
    assert!(!reads_are_explained(bulk("1"), Value::NullBulk));
}

#[test]
fn a_read_may_miss_only_a_write_that_is_under_way() {
    let write = (1, "SET {a} 1", ok());
    let read = (2, "GET {a}", Value::NullBulk);
    assert!(is_explained(&[], &[write.clone(), read.clone()], &[]));
    assert!(!is_explained(&[write], &[read], &[]));
}

#[test]
fn subscribers_must_agree_on_the_order_of_messages() {
    let confirmation = Value::Array(vec![bulk("subscribe"), bulk("channel"), Value::Integer(1)]);
    let subscriptions = [0, 1].map(|client| (client, "SUBSCRIBE channel", confirmation.clone()));
    let messages = [(2, "PUBLISH channel x", Value::Integer(2)), (3, "PUBLISH channel y", Value::Integer(2))];
    let pushes_are_explained = |received: [(usize, &str); 4]| {
        let push = |(client, text)| (client, Value::Array(vec![bulk("message"), bulk("channel"), bulk(text)]));
        is_explained(&subscriptions, &messages, &received.map(push))
    };
    assert!(pushes_are_explained([(0, "y"), (0, "x"), (1, "y"), (1, "x")]));
    assert!(!pushes_are_explained([(0, "x"), (0, "y"), (1, "y"), (1, "x")]));
}
