//! One node with two cores: the real machines, and a driver that has lists of numbers for data.

use std::collections::VecDeque;

use slotcore::base::client_ref::ClientRef;
use slotcore::base::clock::{Clock, UnixMillis};
use slotcore::base::core_id::CoreId;
use slotcore::base::hex::HexId;
use slotcore::config::{Config, Primary};
use slotcore::replication::failover::{Failover, Stage};
use slotcore::replication::handshake::{Handshake, Introduction, Next};
use slotcore::replication::history::HistoryFacts;
use slotcore::replication::log::Piece;
use slotcore::replication::machine::{
    self, Action, Context, Delivery, Following, FullSync, HoldMessage, Holds, LogMark, Outputs, Serving, Ticket, Waits,
    hand_over,
};
use slotcore::replication::payload::{Form, Payload, Taken};
use slotcore::replication::replicas::{Having, PeerFacts, Replica, ReplicaQuestion, SyncRequest};
use slotcore::replication::state::{Hold, Replication};
use slotcore::replication::upstream::{FollowOrder, Upstream};
use slotcore::resp::write_request;

use super::Surroundings;
use super::wire::{Link, client_of};

const CORES: usize = 2;

/// For each core, the numbers of the writes that it has run.
pub type Data = [Vec<u32>; CORES];

/// What a node starts with.
#[derive(Clone, Default)]
pub struct Files {
    pub data: Data,
    pub history: HistoryFacts,
}

#[derive(Default)]
struct Machines {
    serving: Serving,
    waits: Waits,
    following: Following,
    holds: Holds,
}

/// How far the attempt to connect is.
enum Attempt {
    Greets(Box<Handshake>),
    AwaitsData(FullSync),
    Receives(FullSync, Payload, Vec<u8>, bool),
    /// The data, and whether their end was a mark.
    Received(Vec<u8>, bool),
}

/// A write that core 1 must apply, with the place at which it begins.
struct Unapplied {
    write: u32,
    begin: u64,
    ticket: Ticket,
}

pub struct Node {
    number: usize,
    config: Config,
    pub books: Replication,
    machines: Machines,
    pub data: Data,
    /// What core 1 has recorded and not sent to core 0, and what it was sent and has not applied.
    unfed: Vec<u8>,
    unapplied: VecDeque<Unapplied>,
    /// The link to its primary.
    link: Option<usize>,
    attempt: Option<Attempt>,
    /// Data are being loaded.
    is_loading: bool,
    /// The snapshot for replicas that is being made, and the links that it is streamed to.
    snapshot: Option<(Delivery, Vec<ClientRef>, Vec<u8>)>,
    /// The links that it serves, and when it has last heard something on each link.
    served: Vec<usize>,
    heard: Vec<(usize, UnixMillis)>,
}

/// Nodes are known by their ports.
fn address(node: usize) -> Primary {
    Primary { host: "node".to_owned(), port: node as u16 }
}

impl Node {
    /// Starts a node, as a replica if it has a primary.
    pub fn start(
        number: usize,
        config: Config,
        files: Files,
        primary: Option<usize>,
        world: &mut Surroundings,
    ) -> Node {
        let (mut books, now) = (Replication::new(&mut world.random, CORES), world.clock().unix());
        match primary {
            Some(primary) => books.upstream = Some(Upstream::new(&address(primary), now)),
            None => books.log.keep(),
        }
        books.take_history_up(files.history, now);
        let (machines, unfed, unapplied, link, attempt, snapshot, served, heard) = Default::default();
        let (data, is_loading) = (files.data, false);
        Node {
            number,
            config,
            books,
            machines,
            data,
            unfed,
            unapplied,
            link,
            attempt,
            is_loading,
            snapshot,
            served,
            heard,
        }
    }

    /// The process ends, and the kernel closes its sockets.
    pub fn crash(&mut self, world: &mut Surroundings) {
        self.served.iter().for_each(|link| world.links[*link].is_open_at_primary = false);
        self.link.iter().for_each(|link| world.links[*link].is_open_at_replica = false);
    }

    // ---- what clients and operators do -------------------------------------------------------------------------------

    /// Runs a write, if the node takes writes now.
    pub fn write(&mut self, write: u32, padding: usize) -> bool {
        if self.books.upstream.is_some() || self.books.are_writes_held() || self.is_loading {
            return false;
        }
        let core = write as usize % CORES;
        self.data[core].push(write);
        if self.books.feeds_log() {
            let mut bytes = Vec::new();
            write_request(&mut bytes, [b"SET", write.to_string().as_bytes(), &vec![b'v'; padding]].into_iter());
            match core {
                0 => self.books.intake.put(&mut self.books.log, 0, &bytes),
                _ => self.unfed.extend(bytes),
            }
        }
        true
    }

    /// WAIT for one replica, after this write. The write is the client's id.
    pub fn wait(&mut self, world: &mut Surroundings, write: u32) {
        let client = ClientRef { core: CoreId::FIRST, index: 0, id: write.into() };
        let question = ReplicaQuestion { client, having: Having::Applied, wanted: 1, of_nothing: false };
        let mark = LogMark { question, wait: self.books.term, deadline_ms: Some(world.now_ms + 2000) };
        self.step(world, |machines, cx| machines.waits.marked(cx, mark));
        self.settle_cores();
        self.step(world, |machines, cx| machines.waits.marked(cx, mark));
    }

    /// REPLICAOF.
    pub fn follow(&mut self, world: &mut Surroundings, primary: Option<usize>) {
        let order = match primary {
            None if self.books.upstream.is_none() => return,
            None => {
                self.books.lead(world.clock().unix(), &mut world.random);
                FollowOrder::End
            }
            Some(primary) => {
                self.books.follow(&address(primary), world.clock().unix());
                FollowOrder::Begin
            }
        };
        // The cores hear of the role behind everything that they were sent before.
        self.settle_cores();
        self.step(world, |machines, cx| machines.following.follow(cx, order));
    }

    /// FAILOVER TIMEOUT.
    pub fn fail_over(&mut self, world: &mut Surroundings) {
        if self.books.upstream.is_none() && self.books.failover.is_none() && !self.books.replicas.list.is_empty() {
            let deadline_ms = Some(world.now_ms + 3000);
            self.books.failover = Some(Failover { target: None, force: false, deadline_ms, stage: Stage::Stopping });
            self.step(world, |machines, cx| machines.holds.begin(cx, Hold::HandOver));
        }
    }

    /// FAILOVER ABORT.
    pub fn call_failover_off(&mut self, world: &mut Surroundings) {
        self.step(world, |_, cx| hand_over::call_off(cx, "aborted"));
    }

    /// SAVE. `None` while there are no whole data.
    pub fn save(&mut self) -> Option<Files> {
        self.settle_cores();
        let has_place = self.books.log.is_kept() || self.books.upstream.is_some();
        let (id, place) = (has_place.then_some(self.books.history.id), Some(self.books.log.end()));
        (!self.is_loading)
            .then(|| Files { data: self.data.clone(), history: HistoryFacts { id, place, ..HistoryFacts::default() } })
    }

    /// The history and the place at which the node says that its data are, if its cores have nothing on its way.
    pub fn claim(&self) -> Option<(HexId, u64)> {
        let is_claimed = self.books.upstream.as_ref().map_or(self.books.log.is_kept(), |upstream| upstream.resumes);
        let is_settled = self.unfed.is_empty() && self.unapplied.is_empty() && !self.is_loading;
        (is_claimed && is_settled).then(|| (self.books.history.id, self.books.log.end()))
    }

    // ---- a turn ------------------------------------------------------------------------------------------------------

    pub fn turn(&mut self, world: &mut Surroundings) {
        if world.random.below(3) == 0 {
            self.settle_cores();
        }
        self.served.clone().into_iter().for_each(|link| self.serve(world, link));
        self.go_on_with_snapshot(world);
        self.read_primary(world);
        self.load(world);
        if self.machines.following.awaits_attempt() && !self.is_loading {
            self.step(world, |machines, cx| machines.following.begin_if_due(cx));
        }
        self.step(world, |machines, cx| machines.following.acknowledge_if_applied(cx));
        if world.random.below(3) == 0 {
            self.tick(world);
        }
        machine::feed(
            &mut self.books,
            self.config.repl_backlog_size,
            world.clock().unix(),
            &mut Wires(&mut world.links),
        );
    }

    fn tick(&mut self, world: &mut Surroundings) {
        let all = self.heard.clone();
        let heard = |link: u64| all.iter().find(|(other, _)| *other as u64 == link).map(|(_, time)| *time);
        self.step(world, |_, cx| hand_over::go_on(cx));
        self.begin_snapshot_if_due(world);
        if !self.is_loading {
            self.step(world, |machines, cx| machines.serving.tick(cx, |replica| heard(replica.id)));
        }
        let heard = self.link.and_then(|link| heard(link as u64)).unwrap_or(world.clock().unix());
        self.step(world, |machines, cx| machines.following.tick(cx, heard));
    }

    /// The messages between the cores arrive.
    fn settle_cores(&mut self) {
        self.books.intake.put(&mut self.books.log, 1, &std::mem::take(&mut self.unfed));
        for Unapplied { write, ticket, .. } in self.unapplied.drain(..) {
            self.data[1].push(write);
            self.machines.following.applying.applied(ticket);
        }
    }

    fn note_heard(&mut self, link: usize, now: UnixMillis) {
        self.heard.retain(|(other, _)| *other != link);
        self.heard.push((link, now));
    }

    // ---- as a primary ------------------------------------------------------------------------------------------------

    pub fn accept(&mut self, link: usize) {
        self.served.push(link);
    }

    fn serve(&mut self, world: &mut Surroundings, number: usize) {
        let (now, link) = (world.clock().unix(), &mut world.links[number]);
        if !link.is_open_at_primary || !link.is_open_at_replica && !link.is_cut {
            link.is_open_at_primary = false;
            self.served.retain(|other| *other != number);
            return self.step(world, |machines, cx| machines.serving.left(cx, number as u64));
        }
        if link.deliver_up(&mut world.random) {
            self.note_heard(number, now);
        }
        while let Some((words, _)) = world.links[number].up.command() {
            let words: Vec<&str> = words.iter().map(String::as_str).collect();
            match words[..] {
                ["REPLCONF", "ACK", place, ..] => {
                    let has_snapshot = self.books.replicas.acked(number as u64, place.parse().unwrap(), None, now);
                    self.step(world, |machines, cx| machines.serving.acked(cx, number as u64, has_snapshot, false));
                    self.step(world, |_, cx| hand_over::go_on(cx));
                }
                ["PSYNC", ..] if self.is_loading => world.links[number].down.send(b"-LOADING\r\n"),
                ["PSYNC", id, offset, ..] => self.psync(world, number, id, offset, words.len() == 4),
                _ => world.links[number].down.send(b"+OK\r\n"),
            }
        }
    }

    fn psync(&mut self, world: &mut Surroundings, link: usize, id_text: &str, offset: &str, takes_over: bool) {
        let (id, place) = (HexId::parse(id_text.as_bytes()), offset.parse::<u64>().ok().map(|offset| offset - 1));
        if takes_over {
            if let Err(text) = hand_over::may_take_over(&self.books, id) {
                return world.links[link].down.send(format!("-{text}\r\n").as_bytes());
            }
            self.follow(world, None);
            world.count.failovers += 1;
        }
        let port = world.replica_of_link[link] as u16;
        let facts = PeerFacts { port, eof: true, psync2: true, ..PeerFacts::default() };
        let replica = Replica::waiting(facts, "node".to_owned(), client_of(link), world.clock().unix());
        let request = SyncRequest::Psync { id, id_text: id_text.into(), place, takes_over };
        self.step(world, |machines, cx| machines.serving.asks(cx, replica, 0, &request));
        self.begin_snapshot_if_due(world);
    }

    fn begin_snapshot_if_due(&mut self, world: &mut Surroundings) {
        let due = self.step(world, |machines, cx| machines.serving.due_snapshot(cx));
        let Some(delivery) = due.filter(|_| self.snapshot.is_none() && !self.is_loading) else { return };
        self.settle_cores();
        self.step(world, |machines, cx| machines.serving.begin_snapshot(cx, delivery));
        let mut bytes = format!("{:?};{:?}", self.data[0], self.data[1]).into_bytes();
        let mut receivers = Vec::new();
        if delivery == Delivery::Stream {
            let mark;
            (receivers, mark) = self.step(world, |machines, cx| machines.serving.begin_stream(cx));
            bytes.extend(mark.as_bytes());
        }
        let place = self.books.log.end();
        let preface = self.step(world, |machines, cx| machines.serving.cut(cx, delivery, place)).unwrap_or_default();
        receivers.iter().for_each(|replica| world.links[replica.id as usize].down.send(&preface));
        self.snapshot = Some((delivery, receivers, bytes));
    }

    fn go_on_with_snapshot(&mut self, world: &mut Surroundings) {
        let Some((delivery, receivers, bytes)) = self.snapshot.take_if(|_| world.random.below(4) == 0) else { return };
        let is_saved = !world.has_fault();
        self.step(world, |machines, cx| machines.serving.saved(cx, delivery, is_saved));
        if !is_saved {
            return;
        }
        receivers.iter().for_each(|replica| world.links[replica.id as usize].down.send(&bytes));
        if delivery == Delivery::File {
            for replica in self.step(world, |machines, cx| machines.serving.begin_file(cx)) {
                world.links[replica.id as usize]
                    .down
                    .send(&[format!("${}\r\n", bytes.len()).as_bytes(), &bytes].concat());
                self.step(world, |machines, cx| machines.serving.file_is_sent(cx, replica.id));
            }
        }
    }

    // ---- as a replica ------------------------------------------------------------------------------------------------

    fn read_primary(&mut self, world: &mut Surroundings) {
        let Some(number) = self.link.filter(|_| !matches!(self.attempt, Some(Attempt::Received(..)))) else { return };
        let (now, link) = (world.clock().unix(), &mut world.links[number]);
        if link.deliver_down(&mut world.random) {
            self.note_heard(number, now);
        }
        let is_closed = !link.is_open_at_replica || !link.is_open_at_primary && !link.is_cut;
        // The thread of an attempt has its own timeout.
        let is_late = self.attempt.is_some() && link.is_cut && world.random.below(20) == 0;
        if is_closed || is_late {
            let was_attempt = self.close_link(world);
            return match was_attempt {
                true => self.step(world, |machines, cx| machines.following.failed(cx, "lost")),
                false => self.step(world, |machines, cx| machines.following.left(cx)),
            };
        }
        while self.attempt.is_some() && self.go_on_with_attempt(world, number) {}
        while self.machines.following.client() == Some(client_of(number))
            && let Some((words, bytes)) = world.links[number].down.command()
        {
            self.apply(world, &words, &bytes);
        }
    }

    /// Returns true if it has got on.
    fn go_on_with_attempt(&mut self, world: &mut Surroundings, number: usize) -> bool {
        let Link { up, down, .. } = &mut world.links[number];
        match &mut self.attempt {
            Some(Attempt::Greets(handshake)) => match down.line().map(|line| handshake.answer(&line)) {
                None => return false,
                Some(Next::Wait) => {}
                Some(Next::Send(bytes)) => up.send(&bytes),
                Some(Next::Full { id, place }) => {
                    self.attempt = Some(Attempt::AwaitsData(FullSync { id, place }));
                    self.step(world, |machines, cx| machines.following.full_sync_begins(cx));
                }
                Some(Next::Continue { id }) => {
                    (self.attempt, world.count.partial_syncs) = (None, world.count.partial_syncs + 1);
                    self.step(world, |machines, cx| machines.following.continues(cx, id));
                    self.step(world, |machines, cx| machines.following.linked(cx, client_of(number), false));
                }
                Some(Next::Failed(line) | Next::Refused(line)) => {
                    self.close_link(world);
                    self.step(world, |machines, cx| machines.following.refused(cx, &line));
                    return false;
                }
            },
            Some(Attempt::AwaitsData(sync)) => {
                let Some(line) = down.line() else { return false };
                if let Some(form) = Form::parse(&line).expect("the line before the data") {
                    let by_mark = matches!(form, Form::Mark(_));
                    self.attempt = Some(Attempt::Receives(*sync, Payload::new(form), Vec::new(), by_mark));
                }
            }
            Some(Attempt::Receives(sync, payload, bytes, by_mark)) => {
                let count = down.arrived.len().min(payload.wanted_max().try_into().unwrap_or(usize::MAX));
                let taken = payload.take(&down.arrived[..count], |more| std::io::Write::write_all(bytes, more));
                let rest = if let Ok(Taken::End { rest }) = taken { Some(rest) } else { None };
                down.arrived.drain(..count - rest.unwrap_or(0));
                if rest.is_some() {
                    self.machines.following.received(*sync);
                    self.attempt = Some(Attempt::Received(std::mem::take(bytes), *by_mark));
                }
                return false;
            }
            Some(Attempt::Received(..)) | None => return false,
        }
        true
    }

    /// Loading takes some turns, in which the role may change.
    fn load(&mut self, world: &mut Surroundings) {
        if self.machines.following.awaits_loading() {
            if let Some((delivery, ..)) = self.snapshot.take() {
                self.step(world, |machines, cx| machines.serving.saved(cx, delivery, false));
            }
            self.settle_cores();
            self.step(world, |machines, cx| machines.following.announce_loading(cx));
            self.step(world, |machines, cx| machines.following.begin_loading(cx));
            self.is_loading = true;
        }
        let is_done = self.is_loading && world.random.below(3) == 0;
        let Some(Attempt::Received(bytes, by_mark)) = self.attempt.take_if(|_| is_done) else { return };
        self.is_loading = false;
        if world.has_fault() {
            self.data = Data::default();
            self.close_link(world);
            return self.step(world, |machines, cx| machines.following.not_loaded(cx));
        }
        let text = String::from_utf8(bytes).expect("numbers");
        let numbers = |list: &str| list.split(['[', ',', ' ', ']']).filter_map(|number| number.parse().ok()).collect();
        self.data = <[&str; CORES]>::from(text.split_once(';').expect("two cores")).map(numbers);
        self.data.iter().flatten().for_each(|write| world.has_got(self.number, *write));
        world.count.full_syncs += 1;
        let client = client_of(self.link.expect("the link of the data"));
        match self.step(world, |machines, cx| machines.following.loaded(cx, HistoryFacts::default())) {
            true => {
                self.note_heard(client.id as usize, world.clock().unix());
                self.step(world, |machines, cx| machines.following.linked(cx, client, by_mark));
            }
            false => _ = self.close_link(world),
        }
    }

    fn apply(&mut self, world: &mut Surroundings, words: &[String], bytes: &[u8]) {
        let begin = self.books.place_of_all();
        self.books.intake.put_stream(&mut self.books.log, 0, bytes);
        match words[0].as_str() {
            "REPLCONF" => self.machines.following.ack_is_wanted(begin),
            "SET" => {
                let (write, end) = (words[1].parse().expect("a number"), self.books.place_of_all());
                world.has_got(self.number, write);
                if (write as usize).is_multiple_of(CORES) {
                    return self.data[0].push(write);
                }
                let ticket = self.machines.following.applying.sent(begin, end - begin, 1);
                self.unapplied.push_back(Unapplied { write, begin, ticket });
            }
            name => assert_eq!(name, "PING"),
        }
    }

    /// Returns true if the link was still an attempt.
    fn close_link(&mut self, world: &mut Surroundings) -> bool {
        self.link.take().into_iter().for_each(|link| world.links[link].is_open_at_replica = false);
        self.attempt.take().is_some()
    }

    // ---- actions -----------------------------------------------------------------------------------------------------

    fn step<T>(&mut self, world: &mut Surroundings, event: impl FnOnce(&mut Machines, &mut Context<'_>) -> T) -> T {
        let clock: Clock = world.clock();
        let mut cx = Context {
            books: &mut self.books,
            config: &self.config,
            clock,
            random: &mut world.random,
            cores_count: CORES,
            has_files: false,
            holds_acks: false,
            actions: Vec::new(),
        };
        let outcome = event(&mut self.machines, &mut cx);
        cx.actions.into_iter().for_each(|action| self.carry_out(world, action));
        outcome
    }

    fn carry_out(&mut self, world: &mut Surroundings, action: Action) {
        let is_to_primary = |client: ClientRef| world.replica_of_link[client.id as usize] == self.number;
        match action {
            Action::Send(client, bytes) if is_to_primary(client) => {
                let acked: u64 = String::from_utf8_lossy(&bytes).lines().last().unwrap().parse().expect("an offset");
                let applied = self.unapplied.front().map_or(self.books.log.end(), |unapplied| unapplied.begin);
                assert!(acked <= applied, "node {} acknowledges {acked}, and has applied {applied}", self.number);
                world.links[client.id as usize].up.send(&bytes);
            }
            Action::Send(client, bytes) | Action::Answer { client, bytes, .. } => {
                world.links[client.id as usize].down.send(&bytes);
            }
            Action::Close(client, _) if !is_to_primary(client) => {
                world.links[client.id as usize].is_open_at_primary = false
            }
            Action::Close(client, _) if self.machines.following.client() == Some(client) => {
                world.links[client.id as usize].is_open_at_replica = false;
            }
            Action::Close(..) | Action::CancelAttempt | Action::DiscardData => _ = self.close_link(world),
            // A change of the role ends the waits of clients.
            Action::TellCount { client, wait, count: 1.. } if wait == self.books.term => {
                world.is_confirmed(self.number, client.id as u32);
            }
            Action::Connect { known } => {
                let upstream = self.books.upstream.as_ref().expect("a primary");
                let introduction = Introduction { known, hands_over: upstream.takes_over, ..Introduction::default() };
                let mut handshake = Box::new(Handshake::new(introduction));
                let link = world.connect(self.number, upstream.port.into());
                world.links[link].up.send(&handshake.begin());
                (self.link, self.attempt) = (Some(link), Some(Attempt::Greets(handshake)));
            }
            Action::TellCores(HoldMessage::EndMoves { number, .. }) => {
                (0..CORES).for_each(|_| self.step(world, |machines, cx| machines.holds.moves_ended(cx, number)));
            }
            Action::TellCores(HoldMessage::StopWrites(number)) => {
                self.settle_cores();
                (0..CORES).for_each(|_| self.step(world, |machines, cx| machines.holds.stands_still(cx, number)));
            }
            Action::MovesEnded(hold) => self.step(world, |machines, cx| machines.holds.stop_writes(cx, hold)),
            Action::WritesStopped(_) => self.step(world, |_, cx| hand_over::writes_have_stopped(cx)),
            Action::Release(hold) => self.step(world, |machines, cx| machines.holds.release(cx, hold)),
            Action::HandOverTo(replica) => {
                self.data.iter().flatten().for_each(|write| world.assert_has_got(replica.port.into(), *write));
                self.follow(world, Some(replica.port.into()));
                self.books.upstream.iter_mut().for_each(|upstream| upstream.takes_over = true);
            }
            Action::Lead => self.follow(world, None),
            Action::TellCores(_) | Action::AwaitDurable => panic!("{action:?} has no cause"),
            Action::PublishRole
            | Action::AdoptReplica(_)
            | Action::ReplicasChanged
            | Action::TellOpenSlots
            | Action::TellCount { .. }
            | Action::CutStreamOff => {}
        }
    }
}

struct Wires<'a>(&'a mut [Link]);

impl Outputs for Wires<'_> {
    fn unsent_bytes(&self, replica: ClientRef) -> Option<usize> {
        let link = &self.0[replica.id as usize];
        link.is_open_at_primary.then(|| link.down.unsent_bytes())
    }

    fn push(&mut self, replica: ClientRef, piece: Piece<'_>) {
        self.0[replica.id as usize].down.send(&piece);
    }

    fn close(&mut self, _: ClientRef) {
        panic!("the simulated replicas know all commands");
    }

    fn note_waiting(&mut self, _: &Replica, _: u64) {}
}
