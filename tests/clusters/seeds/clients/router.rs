//! A cluster client: sends requests to the nodes of their slots, follows redirections, and writes the history.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::thread::sleep;
use std::time::Duration;

use super::super::group;
use super::super::history::{Answer, Exchange};
use super::super::plan::Life;
use super::super::stage::Stage;
use super::request::{Meaning, Request};
use crate::cluster::{Client, Node, Value};
use crate::linux::{self, Process};
use crate::random::Random;

const REPLY_LIMIT: Duration = Duration::from_millis(600);
const ATTEMPTS_MAX: usize = 5;

/// The errors that say that a request has not run.
const REFUSALS: &[&str] =
    &["MOVED", "ASK", "TRYAGAIN", "CLUSTERDOWN", "LOADING", "MISCONF", "UNBLOCKED", "EXECABORT", "NOREPLICAS"];
/// The same, of the members of a failover group.
const FENCES: &[&str] = &["READONLY", "MASTERDOWN"];
/// What random commands may also be answered.
const COMMAND_ERRORS: &[&str] = &["ERR", "NOGROUP", "BUSYGROUP"];
/// Redis's whole errors for a filter's key that is missing or taken, and for a late TS.INCRBY. They have no code.
const MODULE_ERRORS: &[&str] = &[
    "Not found",
    "TSDB: timestamp must be equal to or higher than the maximum existing timestamp",
    "CMS: key does not exist",
    "CMS: key already exists",
    "TopK: key does not exist",
    "TopK: key already exists",
];

/// A connection whose client has stopped waiting, but has left it open.
pub struct Unanswered {
    pub client: Client,
    pub address: SocketAddr,
    /// The process at the other end.
    pub process: Process,
    pub commands: Vec<String>,
    pub missing_replies_count: usize,
}

struct Connection {
    client: Client,
    process: Process,
}

pub struct Router<'s> {
    stage: &'s Stage,
    random: Random,
    owners: BTreeMap<u16, SocketAddr>,
    connections: BTreeMap<SocketAddr, Connection>,
    pub unanswered: Vec<Unanswered>,
}

impl<'s> Router<'s> {
    pub fn new(stage: &'s Stage, name: &str) -> Router<'s> {
        let random = stage.plan.stream(&format!("router of {name}"));
        Router { stage, random, owners: BTreeMap::new(), connections: BTreeMap::new(), unanswered: Vec::new() }
    }

    /// Closes all connections, so that the next requests are the first of theirs.
    pub fn disconnect(&mut self) {
        self.connections.clear();
    }

    /// Where requests for `slot` go: the node that has last served it, or any.
    pub fn address_of(&mut self, slot: u16) -> SocketAddr {
        *self.owners.entry(slot).or_insert_with(|| {
            let nodes = self.stage.cluster.nodes();
            nodes[self.random.index(nodes.len())].address()
        })
    }

    /// Sends `requests` as one pipeline to the node of the first, with `confirmation` (`WAIT` or `WAITAOF`) after them.
    /// Those that are redirected follow one by one. Returns what has become of each.
    pub fn send(&mut self, requests: &[Request], confirmation: Option<&str>) -> Vec<Exchange> {
        let address = self.address_of(requests[0].slot);
        let mut exchanges = self.exchange(address, requests, false, confirmation);
        for exchange in &mut exchanges {
            for _ in 1..ATTEMPTS_MAX {
                let Some((address, is_asking)) = self.redirection(exchange) else { break };
                *exchange =
                    self.exchange(address, std::slice::from_ref(&exchange.request), is_asking, confirmation).remove(0);
            }
            if !matches!(exchange.answer, Answer::Replies(_)) && self.random.chance(70) {
                self.owners.remove(&exchange.request.slot);
            }
        }
        self.stage.history().exchanges.extend(exchanges.iter().cloned());
        exchanges
    }

    /// Where a request is tried next, and whether after `ASKING`.
    fn redirection(&mut self, exchange: &Exchange) -> Option<(SocketAddr, bool)> {
        let Answer::Refused(error) = &exchange.answer else { return None };
        let slot = exchange.request.slot;
        match error.split(' ').collect::<Vec<_>>()[..] {
            ["MOVED", _, address] => {
                // A node whose address is unknown has none here.
                self.owners.insert(slot, address.parse().ok()?);
                Some((self.address_of(slot), false))
            }
            ["ASK", _, address] => Some((address.parse().ok()?, true)),
            ["TRYAGAIN", ..] => {
                sleep(Duration::from_millis(5));
                Some((self.address_of(slot), false))
            }
            _ => None,
        }
    }

    fn exchange(
        &mut self,
        address: SocketAddr,
        requests: &[Request],
        is_asking: bool,
        confirmation: Option<&str>,
    ) -> Vec<Exchange> {
        let lines: Vec<Vec<&str>> = requests.iter().map(|request| commands(request, is_asking)).collect();
        let pipeline: Vec<&str> = lines.iter().flatten().copied().chain(confirmation).collect();
        let (node, began) = (Node::index_at(address), linux::now());
        let replies = self.converse(address, &pipeline);
        let (replicas_count, is_on_disk) = match replies.as_deref().ok().and_then(|all| all.get(pipeline.len() - 1)) {
            Some((_, Value::Integer(count))) if confirmation.is_some() => (*count, false),
            Some((_, Value::Array(counts))) if confirmation.is_some() => {
                (counts[1].integer(), counts[0].integer() == 1)
            }
            _ => (0, false),
        };
        let mut first = 0;
        let exchange = |(request, lines): (&Request, &Vec<&str>)| {
            let own = replies.as_ref().map(|replies| replies.get(first..first + lines.len()));
            first += lines.len();
            let (ended, answer) = match own {
                Ok(Some(own)) => {
                    (own[own.len() - 1].0, answer(self.stage.plan.life, request, &own[usize::from(is_asking)..]))
                }
                Ok(None) => (linux::now(), Answer::Unknown),
                Err(error) => (linux::now(), Answer::Refused(format!("no connection: {error}"))),
            };
            let replicas_count = usize::try_from(replicas_count).expect("a count");
            let request = request.clone();
            let exchange = Exchange { request, node: Some(node), began, ended, answer, replicas_count, is_on_disk };
            linux::note(&exchange);
            if matches!(exchange.answer, Answer::Replies(_)) {
                self.stage.note_reply(node);
            }
            exchange
        };
        requests.iter().zip(&lines).map(exchange).collect()
    }

    /// The replies that come before the connection fails, with their times.
    ///
    /// # Errors
    /// There is no connection, so nothing was sent.
    fn converse(&mut self, address: SocketAddr, pipeline: &[&str]) -> io::Result<Vec<(Duration, Value)>> {
        let connection = match self.connections.entry(address) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                // Taken first: should the node restart meanwhile, nobody waits for a process that never got the request.
                let process = self.stage.cluster.node(Node::index_at(address)).process();
                let client = match self.stage.plan.life {
                    Life::Group => group::connect(address, REPLY_LIMIT, self.random.chance(50))?,
                    _ => Client::connect(address, REPLY_LIMIT)?,
                };
                entry.insert(Connection { client, process })
            }
        };
        if connection.client.send(pipeline).is_err() {
            self.connections.remove(&address);
            return Ok(Vec::new());
        }
        let mut replies = Vec::new();
        let received = pipeline
            .iter()
            .try_for_each(|_| connection.client.receive().map(|reply| replies.push((linux::now(), reply))));
        if let Err(error) = received {
            let Connection { client, process } = self.connections.remove(&address).expect("it was just used");
            if error.kind() == ErrorKind::TimedOut && self.random.chance(60) {
                let commands = pipeline.iter().map(|command| (*command).to_owned()).collect();
                let missing_replies_count = pipeline.len() - replies.len();
                self.unanswered.push(Unanswered { client, address, process, commands, missing_replies_count });
            }
        }
        Ok(replies)
    }
}

fn commands(request: &Request, is_asking: bool) -> Vec<&str> {
    let is_transaction = request.calls.len() > 1;
    let before = [is_asking.then_some("ASKING"), is_transaction.then_some("MULTI")];
    let calls = request.calls.iter().map(|call| call.command.as_str());
    before.into_iter().flatten().chain(calls).chain(is_transaction.then_some("EXEC")).collect()
}

/// What the replies to the [`commands`] of a request mean.
///
/// # Panics
/// They have an error that the request must not get.
fn answer(life: Life, request: &Request, replies: &[(Duration, Value)]) -> Answer {
    let is_one_of = |codes: &[&str], error: &str| codes.contains(&error.split(' ').next().unwrap_or_default());
    let results = match &replies[replies.len() - 1].1 {
        Value::Error(error) if is_one_of(REFUSALS, error) || life == Life::Group && is_one_of(FENCES, error) => {
            // In a transaction, the first error is the reason.
            let first = replies.iter().find(|(_, reply)| reply.is_error()).expect("the last one is an error");
            return Answer::Refused(first.1.to_string()[1..].to_owned());
        }
        reply if request.calls.len() > 1 => reply.items().to_vec(),
        reply => vec![reply.clone()],
    };
    assert_eq!(results.len(), request.calls.len(), "a transaction has too few replies: {request:?}");
    // As in Redis, a transaction that writes only through scripts runs on a failing disk, and each script is refused.
    let mut writes = request
        .calls
        .iter()
        .zip(&results)
        .filter(|(call, _)| !matches!(call.meaning, Meaning::Read(_)) && call.command != "DBSIZE");
    let is_refused =
        |result: &Value| matches!(result, Value::Error(error) if is_one_of(&["MISCONF", "NOREPLICAS"], error));
    if results.iter().any(is_refused) && writes.all(|(_, result)| is_refused(result)) {
        return Answer::Refused("a refusal in each script".to_owned());
    }
    for (call, result) in request.calls.iter().zip(&results) {
        if let Value::Error(error) = result {
            let is_random = matches!(call.meaning, Meaning::Modelled | Meaning::Free);
            let is_expected = is_one_of(COMMAND_ERRORS, error) || MODULE_ERRORS.contains(&error.as_str());
            assert!(is_random && is_expected, "an unexpected error: {error} for {}", call.command);
        }
    }
    Answer::Replies(results)
}
