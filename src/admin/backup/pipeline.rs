//! Sends requests to the owners of their slots, in batches.
//!
//! Each node has a connection for each database, so that writes to several databases do not wait for each other. A
//! connection has one batch in flight while the next one fills, which bounds the memory. A request that is redirected
//! or must wait is deferred. All other work then stops, and the deferred requests are sent one by one, in their order,
//! until the target serves them again.

use std::time::{Duration, Instant};

pub use super::batch::Purpose;
use super::batch::{Batch, BatchSize, Label, Request};
use super::layout::{Layout, redirect_target};
use crate::admin::Failure;
use crate::admin::client::{Client, Credentials, HostPort, Trouble, TroubleKind};
use crate::admin::monitor::Info;
use crate::admin::names::Names;
use crate::admin::reply::{Reply, read_reply};
use crate::base::slot::{SLOTS_COUNT, Slot, key_slot};

/// Before a further database would need more connections than this, all are closed.
const CONNECTIONS_MAX: usize = 256;
/// When so many deferred requests in a row have succeeded at once, the others are sent in batches again.
const SUCCESSES_MIN: usize = 16;
const REDIRECTS_MAX: usize = 4;
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// The errors after which a request has not run, and may succeed later or elsewhere.
const TEMPORARY_ERRORS: [&str; 8] =
    ["MOVED ", "ASK ", "TRYAGAIN ", "CLUSTERDOWN ", "LOADING ", "MASTERDOWN ", "BUSY ", "NOREPLICAS "];
/// Stands for the reply to a query if `read_reply` refuses that, as it does a string above 512 MiB.
const UNREADABLE: &[u8] = b"its reply is too long, or damaged";

/// A request that got an error reply for good.
pub struct Refusal {
    pub node: HostPort,
    pub words: Vec<Vec<u8>>,
    pub purpose: Purpose,
    pub error: String,
}

/// The connection to one database of a node.
struct Node {
    address: HostPort,
    db: u64,
    client: Option<Client>,
    queued: Batch,
    in_flight: Batch,
}

pub struct Pipeline {
    credentials: Credentials,
    /// How long a reply may take, and how long a request is retried.
    wait: Duration,
    names: Names,
    layout: Layout,
    nodes: Vec<Node>,
    /// For each slot, the index in `nodes` of a connection to its owner, for any database.
    owners: Vec<usize>,
    db: u64,
    /// The databases that the target is known to have.
    databases: Vec<u64>,
    batch_size: BatchSize,
    changes: u64,
    deferred: Batch,
    refusals: Vec<Refusal>,
    answers: Vec<Reply>,
}

impl Pipeline {
    /// Reads the layout behind `entry`. Connections are opened when they are needed.
    ///
    /// # Errors
    /// Those of `Layout::read`.
    pub fn open(entry: &HostPort, credentials: &Credentials, wait: Duration) -> Result<Pipeline, Failure> {
        let mut pipeline = Pipeline {
            credentials: credentials.clone(),
            wait,
            names: Names::from_environment(),
            layout: Layout::read(entry, credentials)?,
            nodes: Vec::new(),
            owners: vec![0; SLOTS_COUNT],
            db: 0,
            databases: vec![0],
            batch_size: BatchSize::LEAST,
            changes: 0,
            deferred: Batch::default(),
            refusals: Vec::new(),
            answers: Vec::new(),
        };
        pipeline.assign_owners();
        Ok(pipeline)
    }

    /// The layout that was read last. `ask_primaries` returns its replies in the order of these shards.
    pub fn layout(&self) -> &Layout {
        &self.layout
    }

    /// The database that requests go to.
    pub fn db(&self) -> u64 {
        self.db
    }

    /// How many requests that may change the target were made so far.
    pub fn changes(&self) -> u64 {
        self.changes
    }

    /// Queues a request for the owner of `slot`. An error reply appears later in `take_refusals`.
    ///
    /// # Errors
    /// The target has not served a request in time, the fate of a write is unknown, or memory is short.
    pub fn push(&mut self, slot: Slot, purpose: Purpose, words: &[&[u8]]) -> Result<(), Failure> {
        let (label, is_query) = (Label { db: self.db, slot, purpose }, matches!(purpose, Purpose::Query(_)));
        self.changes += u64::from(!is_query);
        let owner = self.owner(label);
        let batch = &mut self.nodes[owner].queued;
        batch.write(label, words, &self.names)?;
        // The replies to queries can be large, and the target holds them until the whole batch is sent.
        if batch.is_full(if is_query { BatchSize::LEAST } else { self.batch_size }) {
            self.advance(owner)?;
            if !self.deferred.is_empty() {
                self.drain()?;
            }
        }
        Ok(())
    }

    /// Waits until every request has its final reply.
    ///
    /// # Errors
    /// Those of `push`.
    pub fn drain(&mut self) -> Result<(), Failure> {
        loop {
            // The first round sends what is queued, and the second reads its replies.
            for _ in 0..2 {
                (0..self.nodes.len()).try_for_each(|node| self.advance(node))?;
            }
            if self.deferred.is_empty() {
                return Ok(());
            }
            self.deliver_deferred()?;
        }
    }

    /// Forgets all requests and closes all connections, so that the pipeline can be used again after an error.
    pub fn reset(&mut self) {
        // Requests that have left must not run after those of the next connection.
        (0..self.nodes.len()).for_each(|node| _ = self.collect(node));
        self.refusals.clear();
        self.deferred = Batch::default();
        self.close_all();
    }

    /// Returns the requests that were refused since the last call.
    pub fn take_refusals(&mut self) -> Vec<Refusal> {
        std::mem::take(&mut self.refusals)
    }

    /// Sends `command key` for each key, and returns the replies in that order.
    ///
    /// # Errors
    /// Those of `push`, or an error reply.
    pub fn query<'k>(&mut self, command: &str, keys: impl Iterator<Item = &'k [u8]>) -> Result<Vec<Reply>, Failure> {
        self.query_allowing(command, keys, None)
    }

    /// As `query` for DUMP. A value that is too long to be read gets an error reply, and does not fail the call.
    ///
    /// # Errors
    /// Those of `query`.
    pub fn dump<'k>(&mut self, keys: impl Iterator<Item = &'k [u8]>) -> Result<Vec<Reply>, Failure> {
        self.query_allowing("DUMP", keys, Some(UNREADABLE))
    }

    fn query_allowing<'k>(
        &mut self,
        command: &str,
        keys: impl Iterator<Item = &'k [u8]>,
        allowed_error: Option<&[u8]>,
    ) -> Result<Vec<Reply>, Failure> {
        self.answers.clear();
        for (index, key) in keys.enumerate() {
            self.answers.push(Reply::Nil);
            self.push(key_slot(key), Purpose::Query(index), &[command.as_bytes(), key])?;
        }
        self.drain()?;
        match self
            .answers
            .iter()
            .find(|reply| matches!(reply, Reply::Error(text) if Some(text.as_slice()) != allowed_error))
        {
            Some(error) => Err(Failure::line(format!("the target refuses {command}: {}", error.text()))),
            None => Ok(std::mem::take(&mut self.answers)),
        }
    }

    /// Sends later requests to the database `db`. They may overtake earlier requests to other databases.
    ///
    /// # Errors
    /// Those of `push`, or the target has no such database.
    pub fn select(&mut self, db: u64) -> Result<(), Failure> {
        if !self.databases.contains(&db) {
            let replies = self.ask_primaries(&[b"SELECT", db.to_string().as_bytes()]);
            // The connections that were asked have left their database.
            self.close_all();
            if let Some((node, error)) = replies?.iter().find(|(_, reply)| matches!(reply, Reply::Error(_))) {
                return Err(Failure::line(format!(
                    "the source uses database {db}, which {node} does not have ({}); --cluster-db N copies only \
                     database N, into database 0; or raise the target's databases or cluster-databases",
                    error.text()
                )));
            }
            self.databases.push(db);
        }
        let is_crowded = self.nodes.len() + self.layout.shards.len() > CONNECTIONS_MAX;
        if is_crowded && self.nodes.iter().all(|node| node.db != db) {
            self.drain()?;
            self.close_all();
        }
        self.db = db;
        Ok(())
    }

    /// Sends a repeatable request to every primary, after all earlier requests. Returns the replies, also errors. The
    /// slowest reply decides the size of later batches.
    ///
    /// # Errors
    /// Those of `push`.
    pub fn ask_primaries(&mut self, words: &[&[u8]]) -> Result<Vec<(HostPort, Reply)>, Failure> {
        self.drain()?;
        let begun = Instant::now();
        loop {
            let primaries: Vec<HostPort> = self.layout.shards.iter().map(|shard| shard.primary.clone()).collect();
            let mut slowest = Duration::ZERO;
            let ask = |address: HostPort| {
                let (reply, round_trip) = self.ask_once(&address, words)?;
                slowest = slowest.max(round_trip);
                Ok((address, reply))
            };
            match primaries.into_iter().map(ask).collect() {
                Ok(replies) => {
                    self.batch_size = BatchSize::new(slowest, self.nodes.len());
                    return Ok(replies);
                }
                Err(trouble) => self.pause(trouble, begun)?,
            }
        }
    }

    /// Reads the layout again, and returns the INFO of every primary.
    ///
    /// # Errors
    /// Those of `push`, or a primary refuses.
    pub fn read_infos(&mut self) -> Result<Vec<(HostPort, Info)>, Failure> {
        self.current_layout()?;
        let parse = |(node, reply): (HostPort, Reply)| match reply {
            Reply::Error(_) => Err(Failure::line(format!("{node} refuses INFO: {}", reply.text()))),
            _ => Ok((node, Info::parse(reply.bytes()))),
        };
        self.ask_primaries(&[b"INFO"])?.into_iter().map(parse).collect()
    }

    /// As `ask_primaries`, for a request that changes them.
    ///
    /// # Errors
    /// Those of `push`.
    pub fn change_primaries(&mut self, words: &[&[u8]]) -> Result<Vec<(HostPort, Reply)>, Failure> {
        self.changes += 1;
        self.ask_primaries(words)
    }

    /// Sends a repeatable request to the owner of slot 0, and returns its reply, which may be an error.
    ///
    /// # Errors
    /// Those of `push`.
    pub fn ask_any(&mut self, words: &[&[u8]]) -> Result<Reply, Failure> {
        self.ask_owner(Slot::new(0), words)
    }

    /// The same for the owner of `slot`. The request may overtake earlier ones.
    ///
    /// # Errors
    /// Those of `push`.
    pub fn ask_owner(&mut self, slot: Slot, words: &[&[u8]]) -> Result<Reply, Failure> {
        self.answers = vec![Reply::Nil];
        self.push(slot, Purpose::Query(0), words)?;
        self.drain()?;
        Ok(self.answers.pop().unwrap_or(Reply::Nil))
    }

    /// Sends a request to one node, after all earlier requests.
    ///
    /// # Errors
    /// Those of `push`, no reply, or an error reply.
    pub fn ask(&mut self, address: &HostPort, words: &[&[u8]]) -> Result<Reply, Failure> {
        self.drain()?;
        let node = self.node_at(address, self.db);
        let client = self.connect(node)?;
        let reply = client.raw(words)?;
        Ok(client.accepted(&String::from_utf8_lossy(words.first().copied().unwrap_or_default()), reply)?)
    }

    /// Reads the layout again, after all earlier requests, and returns it.
    ///
    /// # Errors
    /// Those of `push`.
    pub fn current_layout(&mut self) -> Result<Layout, Failure> {
        self.drain()?;
        self.refresh();
        Ok(self.layout.clone())
    }

    /// Closes all connections, and forgets their batches.
    fn close_all(&mut self) {
        self.nodes.clear();
        self.owners.fill(0);
        self.assign_owners();
    }

    /// Returns the reply, and how long it took.
    fn ask_once(&mut self, address: &HostPort, words: &[&[u8]]) -> Result<(Reply, Duration), Trouble> {
        let (node, is_group) = (self.node_at(address, self.db), self.layout.is_group);
        let client = self.connect(node)?;
        let sent = Instant::now();
        let reply = client.raw(words)?;
        let reply = if is_temporary(&reply, is_group) { client.accepted("a request", reply)? } else { reply };
        Ok((reply, sent.elapsed()))
    }

    /// Reads the replies to a node's batch in flight, and sends its queued batch. If one of its requests was deferred,
    /// the queued ones are deferred behind it.
    fn advance(&mut self, node: usize) -> Result<(), Failure> {
        let deferred_before = self.deferred.len();
        self.collect(node)?;
        let batch = std::mem::take(&mut self.nodes[node].queued);
        if batch.is_empty() {
            return Ok(());
        }
        if self.deferred.len() == deferred_before
            && let Ok(client) = self.connect(node)
        {
            // If this fails, so does the read of a reply, which then says what to do.
            let _ = client.send(batch.bytes());
            self.nodes[node].in_flight = batch;
        } else {
            batch.requests().for_each(|request| self.deferred.push(request));
        }
        Ok(())
    }

    fn collect(&mut self, node: usize) -> Result<(), Failure> {
        let batch = std::mem::take(&mut self.nodes[node].in_flight);
        for request in batch.requests() {
            match self.nodes[node].client.as_mut().map(Client::receive) {
                Some(Ok(reply)) if !is_temporary(&reply, self.layout.is_group) => {
                    self.check_order(request)?;
                    self.finish(node, request, reply);
                }
                Some(Ok(_)) => self.deferred.push(request),
                Some(Err(trouble)) => {
                    self.nodes[node].client = None;
                    check_repeatable(request, &trouble.to_string())?;
                    self.deferred.push(request);
                }
                None => {
                    check_repeatable(request, &format!("the connection to {} broke", self.nodes[node].address))?;
                    self.deferred.push(request);
                }
            }
        }
        Ok(())
    }

    /// Fails if `request` has run although an earlier write of its key was deferred.
    fn check_order(&self, request: Request<'_>) -> Result<(), Failure> {
        match self.deferred.must_precede(request.label, self.layout.is_cluster) {
            true => Err(Failure::line(format!(
                "the target has refused a write in slot {} and accepted a later one, so a key may be wrong",
                request.label.slot
            ))),
            false => Ok(()),
        }
    }

    fn finish(&mut self, node: usize, request: Request<'_>, reply: Reply) {
        match (request.label.purpose, &reply) {
            (Purpose::Query(index), _) => self.answers[index] = reply,
            (purpose, Reply::Error(_)) => {
                let words = read_reply(&mut &*request.bytes).ok().and_then(Reply::into_words).unwrap_or_default();
                self.refusals.push(Refusal {
                    node: self.nodes[node].address.clone(),
                    words,
                    purpose,
                    error: reply.text(),
                });
            }
            _ => {}
        }
    }

    /// Sends deferred requests one by one until the target serves them again, and queues the others.
    fn deliver_deferred(&mut self) -> Result<(), Failure> {
        let deferred = std::mem::take(&mut self.deferred);
        // A node that has stopped answering may have been replaced, and another attempt would wait as long again. After
        // a failover, each slot would need a redirect.
        let is_cut_off = |request: Request<'_>| {
            let owner = self.owner(request.label);
            self.nodes[owner].client.is_none()
        };
        if deferred.len() > SUCCESSES_MIN || deferred.requests().any(is_cut_off) {
            self.refresh();
        }
        let mut successes = 0;
        for request in deferred.requests() {
            if successes < SUCCESSES_MIN {
                successes = if self.deliver(request)? { successes + 1 } else { 0 };
            } else {
                let owner = self.owner(request.label);
                self.nodes[owner].queued.push(request);
            }
        }
        Ok(())
    }

    /// Sends one request until it gets a final reply. Follows redirects, and waits for failovers. Returns whether the
    /// first attempt has succeeded.
    fn deliver(&mut self, request: Request<'_>) -> Result<bool, Failure> {
        let (begun, mut importer, mut redirects, mut is_first) = (Instant::now(), None, 0, true);
        loop {
            let (is_asking, is_group) = (importer.is_some(), self.layout.is_group);
            let node = importer.take().unwrap_or_else(|| self.owner(request.label));
            let outcome = match self.connect(node) {
                Err(trouble) => Err(trouble),
                Ok(client) => match exchange(client, request.bytes, is_asking) {
                    Ok(reply) if !is_temporary(&reply, is_group) => Ok(reply),
                    Ok(reply) => client.accepted(&format!("a request for slot {}", request.label.slot), reply),
                    Err(trouble) => {
                        self.nodes[node].client = None;
                        check_repeatable(request, &trouble.to_string())?;
                        match (&trouble.kind, request.label.purpose) {
                            (TroubleKind::NotRedis, Purpose::Query(_)) => Ok(Reply::Error(UNREADABLE.to_vec())),
                            _ => Err(trouble),
                        }
                    }
                },
            };
            let trouble = match outcome {
                Ok(reply) => {
                    self.finish(node, request, reply);
                    return Ok(is_first);
                }
                Err(trouble) => trouble,
            };
            is_first = false;
            // Nodes that disagree redirect in a circle, so a longer chain waits like any other error.
            redirects += 1;
            match trouble
                .reply()
                .filter(|_| redirects <= REDIRECTS_MAX)
                .and_then(|error| self.redirect(node, request.label.slot, error))
            {
                Some((true, target)) => importer = Some(target),
                Some((false, target)) => self.owners[request.label.slot.index()] = target,
                _ => {
                    redirects = 0;
                    self.pause(trouble, begun)?;
                }
            }
        }
    }

    /// Reads `MOVED slot address` or `ASK slot address` from `node`. Returns whether it is ASK, and the node that it
    /// means.
    fn redirect(&mut self, node: usize, slot: Slot, error: &str) -> Option<(bool, usize)> {
        let [kind @ ("MOVED" | "ASK"), _, address] = error.split(' ').collect::<Vec<_>>()[..] else { return None };
        let target = match self.layout.nodes().find(|known| known.to_string() == address) {
            Some(known) => known.clone(),
            None => redirect_target(&self.nodes[node].address, slot, &self.credentials)?,
        };
        Some((kind == "ASK", self.node_at(&target, self.nodes[node].db)))
    }

    /// Waits before the next attempt at a request that was first sent at `begun`, and reads the layout again.
    fn pause(&mut self, trouble: Trouble, begun: Instant) -> Result<(), Failure> {
        let is_final = trouble.reply().is_some_and(|error| !is_temporary_text(error.as_bytes(), self.layout.is_group));
        if is_final || trouble.is_tls_refusal() || begun.elapsed() >= self.wait {
            return Err(trouble.into());
        }
        std::thread::sleep(RETRY_INTERVAL);
        self.refresh();
        Ok(())
    }

    /// Takes the layout from the first node that answers. Keeps the old one if none does. No request may be queued.
    fn refresh(&mut self) {
        let read = |node| Layout::read(node, &self.credentials).ok().filter(Layout::is_elected);
        let layout = if self.layout.is_elected() { self.layout.nodes().find_map(read) } else { None };
        if let Some(layout) = layout {
            self.layout = layout;
            self.assign_owners();
        }
    }

    fn assign_owners(&mut self) {
        for shard in self.layout.shards.clone() {
            let node = self.node_at(&shard.primary, self.db);
            shard.slots.iter().for_each(|slot| self.owners[slot.index()] = node);
        }
    }

    /// The index in `nodes` of the connection for a request.
    fn owner(&mut self, label: Label) -> usize {
        let node = self.owners[label.slot.index()];
        if self.nodes[node].db == label.db { node } else { self.node_at(&self.nodes[node].address.clone(), label.db) }
    }

    fn node_at(&mut self, address: &HostPort, db: u64) -> usize {
        self.nodes.iter().position(|node| node.db == db && node.address == *address).unwrap_or_else(|| {
            let (queued, in_flight) = Default::default();
            self.nodes.push(Node { address: address.clone(), db, client: None, queued, in_flight });
            self.nodes.len() - 1
        })
    }

    /// Returns an open connection to a node, with its database selected. No reply may be outstanding.
    fn connect(&mut self, node: usize) -> Result<&mut Client, Trouble> {
        let node = &mut self.nodes[node];
        let mut client = match node.client.take() {
            Some(mut client) => client.renew().map(|_| client)?,
            None => {
                let mut client = Client::connect(&node.address, &self.credentials)?;
                client.wait_for_replies(self.wait);
                client
            }
        };
        client.select(node.db)?;
        Ok(node.client.insert(client))
    }
}

fn exchange(client: &mut Client, request: &[u8], is_asking: bool) -> Result<Reply, Trouble> {
    if is_asking {
        client.raw(&[b"ASKING"])?;
    }
    client.send(request)?;
    client.receive()
}

/// Fails for a write whose reply is lost, since nobody knows whether it has run.
fn check_repeatable(request: Request<'_>, cause: &str) -> Result<(), Failure> {
    match request.label.purpose {
        Purpose::Write { .. } => Err(Failure::line(format!("{cause}; it is unknown whether the last writes have run"))),
        Purpose::Repeatable | Purpose::Piece | Purpose::Query(_) => Ok(()),
    }
}

fn is_temporary(reply: &Reply, is_group: bool) -> bool {
    matches!(reply, Reply::Error(text) if is_temporary_text(text, is_group))
}

/// The former primary of a failover group says READONLY, where that of a cluster says MOVED.
fn is_temporary_text(error: &[u8], is_group: bool) -> bool {
    TEMPORARY_ERRORS.iter().chain(is_group.then_some(&"READONLY ")).any(|start| error.starts_with(start.as_bytes()))
}
