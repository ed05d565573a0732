//! The clients of a seed. They send few requests in quiet times, and bursts around events and after errors.

pub mod commands;
mod ledger;
mod request;
mod router;

use std::io::ErrorKind;
use std::sync::Arc;
use std::thread::sleep;
use std::time::Duration;

pub use commands::KEYS;
pub use ledger::{Ledger, element};
use request::Generator;
pub use request::{Call, Meaning, Request, SLOTS, free_prefix, modelled_prefix, tag, use_plain_keys};
pub use router::Router;
use router::Unanswered;

use super::history::{Answer, Exchange, MissingOnReplica};
use super::plan::spread;
use super::stage::{Phase, Stage};
use crate::cluster::{Client, Node};
use crate::linux::{self, Process};

/// Families that say how requests are sent, besides those that say which commands.
const MANNERS: [&str; 4] = ["transactions", "pipelines", "wait", "waitaof"];

/// So many elements are each client's own.
const ELEMENTS_PER_CLIENT: u64 = 1_000_000;

/// How long a request may still wait in a cluster that has recovered.
const WAITING_LIMIT: Duration = Duration::from_secs(10);

const PIPELINE_MAX: u64 = 6;
/// How many quick requests follow when a node serves again.
const BURST_LENGTH: u32 = 6;

pub fn family_names() -> impl Iterator<Item = &'static str> {
    commands::FAMILIES.iter().map(|family| family.name).chain(MANNERS)
}

/// Starts the clients of the plan. Each ends after the cluster has recovered, when all its requests are answered.
pub fn start_all(stage: &Arc<Stage>) -> Vec<Process> {
    stage.plan.clients.iter().map(|name| start(stage, name)).collect()
}

fn start(stage: &Arc<Stage>, name: &str) -> Process {
    let (shared, own_name) = (Arc::clone(stage), name.to_owned());
    stage.clients_host.spawn(name, move || {
        run(&shared, &own_name);
        0
    })
}

fn run(stage: &Stage, name: &str) {
    let plan = &stage.plan;
    let number: u64 = name.trim_start_matches("client-").parse().expect("a client has a number");
    let (mut random, mut router) = (plan.stream(name), Router::new(stage, name));
    let mut generator = Generator::new(plan, (number + 1) * ELEMENTS_PER_CLIENT);
    let mut burst_left = BURST_LENGTH;
    while stage.phase() == Phase::Events {
        let slot = plan.pick_slot(&mut random);
        if number == 0 && plan.has("reader") {
            router.send(&[Request { slot, calls: vec![Call::read(slot, Ledger::List)] }], None);
            stage.rest(Duration::from_micros(random.below(1000)), Duration::from_millis(100));
            continue;
        }
        let mut requests = vec![generator.draw(slot, &mut random)];
        if plan.has("pipelines") && random.chance(30) {
            let address = router.address_of(slot);
            let slots: Vec<u16> = SLOTS.into_iter().filter(|slot| router.address_of(*slot) == address).collect();
            for _ in 0..random.below(PIPELINE_MAX) {
                requests.push(generator.draw(slots[random.index(slots.len())], &mut random));
            }
        }
        let confirmation = match random.below(10) {
            0..3 if plan.has("wait") => Some("WAIT 1 50"),
            3 if plan.has("waitaof") && plan.persistence().is_append_only() => Some("WAITAOF 1 0 200"),
            _ => None,
        };
        if random.chance(10) {
            router.disconnect();
        }
        let exchanges = router.send(&requests, confirmation);
        exchanges
            .iter()
            .filter(|exchange| exchange.replicas_count > 0)
            .for_each(|write| read_on_replicas(stage, write));
        let is_served = exchanges.iter().all(|exchange| matches!(exchange.answer, Answer::Replies(_)));
        burst_left = if is_served { burst_left.saturating_sub(1) } else { BURST_LENGTH };
        let quick = spread(&mut random, Duration::from_micros(100), Duration::from_millis(10));
        let slow = Duration::from_millis(20 + random.below(if is_served { 200 } else { 60 }));
        stage.rest(quick, if is_served && burst_left > 0 { Duration::ZERO } else { slow });
    }
    while stage.phase() != Phase::Recovered {
        sleep(Duration::from_millis(100));
    }
    for unanswered in std::mem::take(&mut router.unanswered) {
        expect_replies(stage, unanswered, &mut router, &mut generator);
    }
}

/// Looks for a confirmed write on the replicas of its node. Those that lack it go into the history.
fn read_on_replicas(stage: &Stage, write: &Exchange) {
    let appended = write.request.calls.iter().find_map(|call| match call.meaning {
        Meaning::Append(ledger, element) => Some((ledger, element)),
        _ => None,
    });
    let (Some((ledger, element)), Some(primary), Answer::Replies(_)) = (appended, write.node, &write.answer) else {
        return;
    };
    for replica in stage.roles().replicas_of(primary, linux::now()) {
        let read = || {
            let mut client = Client::connect(stage.cluster.node(replica).address(), Duration::from_millis(20))?;
            client.send(&["READONLY", &ledger.read(&tag(write.request.slot))])?;
            client.receive().and_then(|_| client.receive())
        };
        if read().is_ok_and(|reply| !reply.is_error() && !ledger.elements(&reply).contains(&element)) {
            let missing = MissingOnReplica { write: write.clone(), replica, at: linux::now() };
            stage.history().missing_on_replicas.push(missing);
        }
    }
}

/// Nobody waits for ever: a node that still runs at the same address answers, or closes the connection. Meanwhile the
/// queues that the requests wait for get new elements.
fn expect_replies(stage: &Stage, mut waiting: Unanswered, router: &mut Router<'_>, generator: &mut Generator<'_>) {
    let node = stage.cluster.node(Node::index_at(waiting.address));
    if waiting.process.exit().is_some() || node.host.ip() != waiting.address.ip() {
        return;
    }
    waiting.client.set_timeout(Duration::from_millis(50)).expect("a socket has timeouts");
    let deadline = linux::now() + WAITING_LIMIT;
    while waiting.missing_replies_count > 0 {
        match waiting.client.receive() {
            Ok(_) => waiting.missing_replies_count -= 1,
            Err(error) if error.kind() != ErrorKind::TimedOut => return,
            Err(_) => {
                let missing = &waiting.commands[waiting.commands.len() - waiting.missing_replies_count..];
                assert!(linux::now() < deadline, "a client waits for ever: {node} does not answer {missing:?}");
                for slot in SLOTS.into_iter().filter(|slot| missing[0].starts_with(&format!("BLMOVE {}", tag(*slot)))) {
                    router.send(&[generator.append(slot, Ledger::Queue)], None);
                }
            }
        }
    }
}
