//! Moves slots: as a whole where both nodes can (`whole`), else key by key, with the commands that every version of Redis Cluster
//! has: CLUSTER SETSLOT and MIGRATE.
//!
//! ```text
//! target  SETSLOT n IMPORTING source      from now on who is sent there with ASK is served
//! source  SETSLOT n MIGRATING target      and for keys that are not here it sends them
//! source  GETKEYSINSLOT n, MIGRATE ...    until there is none left, in one database after the other
//! source  SETSLOT n MIGRATING target      again: a node that has lost the slot lists no keys either
//! target  SETSLOT n NODE target           first, so that the slot always has somebody who serves it
//! source, then all other primaries        SETSLOT n NODE target
//! ```
//!
//! Several slots are under way at once, and are opened and closed together. A source that stands still while it sends keys, as
//! redis-server does, is given one MIGRATE at a time; one that does not, several.
//! All of it runs in one thread: requests go out to all, then their replies are read. When something goes wrong nothing new is begun; slots that are under way stay open, which `fix` closes.
//!
//! Called by `reshard` and `fix`, which say what is to move.

mod strays;
mod whole;

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use super::Failure;
use super::arguments::{Moving, Settings};
use super::client::{Client, HostPort, Trouble};
use super::databases;
use super::members::{Cluster, Member};
use super::output::{Output, count, duration, keys};
use super::reply::Reply;
use super::shares::Move;
use super::turns;
use crate::base::hex::HexId;
use crate::base::slot::{SLOTS_COUNT, Slot};

/// Slots of one source under way at once, where it serves others meanwhile, and where it does not.
const LANES_OF_SLOTCORE: usize = 16;
const LANES_OF_OTHERS: usize = 8;
/// Longer than MIGRATE may take for the keys of one request, beyond its own time limit.
const MIGRATE_SLACK: std::time::Duration = std::time::Duration::from_secs(30);
/// What a source that has become a replica says: it has given its last slot away.
const IS_REPLICA: &str = "ERR Please use SETSLOT only with masters.";
/// `timeout` is a second at least.
const SIGN_OF_LIFE: Duration = Duration::from_millis(400);
/// Of DEBUG DIGEST-VALUE for a key that is not there.
const NO_DIGEST: &[u8] = b"0000000000000000000000000000000000000000";

/// What has been moved.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Moved {
    pub slots: usize,
    pub keys: u64,
}

/// The primaries that know what moves, as places to connect to.
pub struct Ground<'c> {
    settings: &'c Settings,
    moving: &'c Moving,
    primaries: Vec<MoveEnd>,
    /// Connections to sources that no lane uses.
    spare: Vec<(HexId, Client)>,
    /// When the nodes from which other administrators are kept last heard of this one.
    heard: Instant,
    /// The user has agreed that stray keys are deleted if the slot's owner has them too.
    deletes_copies: bool,
}

/// A primary: its id, where it is, whether it goes on serving while it sends keys, and whether it moves slots as a whole.
struct MoveEnd {
    id: HexId,
    address: HostPort,
    /// Where MIGRATE reaches it.
    address_for_nodes: HostPort,
    /// For slot states; the lanes have connections of their own.
    client: Client,
    /// Other administrators are to be kept from it.
    is_reserved: bool,
    /// They are, as long as this connection lasts.
    has_turn: bool,
    serves_meanwhile: bool,
    moves_whole: bool,
    /// It may also be the target of such a move. Valkey 9.1 with several databases may not: its replicas would put keys
    /// into the wrong ones.
    takes_whole: bool,
}

/// A slot under way.
struct Lane {
    step: Move,
    source: Client,
    /// Keys whose MIGRATE was sent. They are in the database that `source` has selected.
    sent: Vec<Vec<u8>>,
    /// The other databases that may have keys of the slot, and are still to come.
    databases: Vec<u64>,
}

impl Lane {
    /// Asks for the next keys of the selected database.
    fn ask_for_keys(&mut self, count: u64) -> Result<(), Trouble> {
        let (slot, count) = (self.step.slot.to_string(), count.to_string());
        self.source.renew()?;
        self.source.send_words(&[b"CLUSTER", b"GETKEYSINSLOT", slot.as_bytes(), count.as_bytes()])
    }

    /// Reads the answer into `sent`, and goes on to the next databases while there are no keys.
    fn receive_keys(&mut self, count: u64) -> Result<(), Trouble> {
        loop {
            let listed = self.source.receive_reply("CLUSTER GETKEYSINSLOT")?;
            self.sent = listed.items().iter().map(|key| key.bytes().to_vec()).collect();
            let Some(db) = self.databases.pop_if(|_| self.sent.is_empty()) else { return Ok(()) };
            self.source.select(db)?;
            self.ask_for_keys(count)?;
        }
    }

    /// Notes the databases that the source uses. The first is selected already.
    fn plan(&mut self, in_use: &[u64]) {
        self.databases = in_use.iter().skip(1).rev().copied().collect();
    }
}

/// How far all of it is, as the user sees it.
struct Progress {
    begun: Instant,
    slots_total: usize,
    keys_total: u64,
    moved: Moved,
    /// Sent by slots that have moved as a whole; nobody counts those of MIGRATE.
    bytes: u64,
}

impl<'c> Ground<'c> {
    /// Connects to all primaries of the cluster.
    ///
    /// # Errors
    /// One does not answer.
    pub fn new(cluster: &Cluster, settings: &'c Settings, moving: &'c Moving) -> Result<Ground<'c>, Failure> {
        let mut ground = Ground {
            settings,
            moving,
            primaries: Vec::new(),
            spare: Vec::new(),
            heard: Instant::now(),
            deletes_copies: settings.yes,
        };
        ground.connect(cluster)?;
        Ok(ground)
    }

    /// Begins anew with the primaries that there are now.
    ///
    /// # Errors
    /// One does not answer.
    pub fn connect(&mut self, cluster: &Cluster) -> Result<(), Failure> {
        self.release();
        for member in cluster.primaries() {
            self.primaries.push(MoveEnd::new(member, self.settings)?);
        }
        Ok(())
    }

    /// Keeps other administrators from these primaries, for as long as this lives. What was known of them before may be out of date.
    ///
    /// # Errors
    /// One is at work there, or a node is gone.
    pub fn reserve(&mut self, is_meant: impl Fn(HexId) -> bool) -> Result<(), Failure> {
        for place in self.primaries.iter_mut().filter(|place| is_meant(place.id)) {
            place.is_reserved = true;
            place.take_turn()?;
        }
        Ok(())
    }

    /// Lets other administrators work until the next `connect` and `reserve`.
    pub fn release(&mut self) {
        self.primaries.clear();
        self.spare.clear();
    }

    /// Says something to the nodes that are kept from other administrators, now and then: `timeout` would close the connection, and with it
    /// the turn would end.
    ///
    /// # Errors
    /// A connection was closed all the same, and another administrator is at work now.
    fn keep_turns(&mut self) -> Result<(), Failure> {
        self.keep_turns_at(|_| true)
    }

    fn keep_turns_at(&mut self, is_meant: fn(&MoveEnd) -> bool) -> Result<(), Failure> {
        if self.heard.elapsed() < SIGN_OF_LIFE {
            return Ok(());
        }
        for place in self.primaries.iter_mut().filter(|place| place.is_reserved && is_meant(place)) {
            // What else is wrong there is found when the node is needed.
            match place.client.renew() {
                Ok(is_new) => place.has_turn &= !is_new,
                Err(_) => continue,
            }
            place.take_turn()?;
            let _ = place.client.raw(&[b"PING"]);
        }
        self.heard = Instant::now();
        Ok(())
    }

    /// The reply to a MIGRATE, which may take long. Redis answers nobody meanwhile, nor does it close connections.
    fn migrated(&mut self, source: &mut Client) -> Result<Reply, Trouble> {
        let (begun, limit) = (Instant::now(), self.moving.timeout + MIGRATE_SLACK);
        while !source.hears_within(SIGN_OF_LIFE) {
            if begun.elapsed() >= limit {
                source.wait_for_replies(SIGN_OF_LIFE);
                break;
            }
            // The next look finds out again.
            let _ = self.keep_turns_at(|place| place.serves_meanwhile);
        }
        source.receive_reply("MIGRATE")
    }

    fn name_of(&self, id: HexId) -> String {
        let place = self.primaries.iter().find(|place| place.id == id);
        place.map_or(id.to_string(), |place| place.address.to_string())
    }

    fn place(&mut self, id: HexId) -> Result<&mut MoveEnd, Failure> {
        let place = self.primaries.iter_mut().find(|place| place.id == id);
        place.ok_or_else(|| Failure::line(format!("the primary {id} is not there any more")))
    }

    /// The connection to a primary, for a request: one that was idle may have been closed.
    ///
    /// # Errors
    /// It is gone, or another administrator is at work there.
    pub fn client(&mut self, id: HexId) -> Result<&mut Client, Failure> {
        self.place(id)?.client()
    }

    /// Moves these slots with all their keys. The states of slots are set on the way.
    ///
    /// # Errors
    /// What went wrong first, and which slots are half moved.
    pub fn move_slots(&mut self, moves: &[Move], output: &mut Output) -> Result<Moved, Failure> {
        let counts = self.count_keys(moves)?;
        let keys_total = counts.iter().fold(0u64, |sum, keys| sum.saturating_add(*keys));
        let mut progress =
            Progress { begun: Instant::now(), slots_total: moves.len(), keys_total, moved: Moved::default(), bytes: 0 };
        let (whole, single): (Vec<Move>, Vec<Move>) = moves.iter().partition(|step| self.can_move_whole(step));
        let what = format!("{} with {}", count(moves.len(), "slot"), keys(keys_total));
        output.begin(&match (whole.len(), single.len()) {
            (_, 0) => format!("Moving {what}, each slot at one moment"),
            (0, _) => format!("Moving {what}, key by key"),
            (whole, single) => format!("Moving {what}: {whole} at one moment each, {single} key by key"),
        });
        if let Err(failure) = self.move_whole(&whole, &counts, &mut progress, output) {
            return Err(half_moved(failure, &[], progress.moved));
        }
        self.move_key_by_key(&single, &mut progress, output)?;
        Ok(progress.moved)
    }

    /// Whether both ends of a move have CLUSTER MIGRATESLOTS, and may use it.
    fn can_move_whole(&self, step: &Move) -> bool {
        let end = |id| self.primaries.iter().find(|place| place.id == id);
        !self.moving.key_by_key
            && end(step.from).is_some_and(|source| source.moves_whole)
            && end(step.to).is_some_and(|target| target.takes_whole)
    }

    fn move_key_by_key(&mut self, moves: &[Move], progress: &mut Progress, output: &mut Output) -> Result<(), Failure> {
        let mut queues = self.queues(moves);
        let mut lanes: Vec<Lane> = Vec::new();
        let mut failure = None;
        loop {
            if failure.is_none() {
                failure = self.fill_lanes(&mut queues, &mut lanes).err();
            }
            if lanes.is_empty() || failure.is_some() {
                break;
            }
            failure = self.round(&mut lanes, progress, output).err();
            progress.show(0, 0, output);
        }
        failure.map_or(Ok(()), |failure| Err(half_moved(failure, &lanes, progress.moved)))
    }

    /// The slots that go from each source, in their order.
    fn queues(&self, moves: &[Move]) -> Vec<(HexId, usize, VecDeque<Move>)> {
        let of = |place: &MoveEnd| {
            let own: VecDeque<Move> = moves.iter().filter(|step| step.from == place.id).copied().collect();
            (place.id, if place.serves_meanwhile { LANES_OF_SLOTCORE } else { LANES_OF_OTHERS }, own)
        };
        self.primaries.iter().map(of).filter(|(_, _, own)| !own.is_empty()).collect()
    }

    /// How many keys each of the slots has now, by its number. Fails if a target lacks a database that has some.
    fn count_keys(&mut self, moves: &[Move]) -> Result<Vec<u64>, Failure> {
        let (mut counts, mut needed) = (vec![0_u64; SLOTS_COUNT], Vec::new());
        for place in &mut self.primaries {
            let own: Vec<&Move> = moves.iter().filter(|step| step.from == place.id).collect();
            let slots: Vec<Slot> = own.iter().map(|step| step.slot).collect();
            let client = place.client()?;
            let in_use = if own.is_empty() { Vec::new() } else { databases::in_use(client)? };
            for db in in_use {
                for (step, keys) in own.iter().zip(databases::keys_of_slots_in(client, db, &slots)?) {
                    let sum = &mut counts[step.slot.index()];
                    *sum = sum.saturating_add(keys);
                    if db != 0 && keys > 0 && !needed.contains(&(step.to, db)) {
                        needed.push((step.to, db));
                    }
                }
            }
        }
        for (target, db) in needed {
            databases::within(self.client(target)?, db, |_| Ok(()))?;
        }
        Ok(counts)
    }

    /// Begins slots while there are lanes for them: all targets are told first, then all sources.
    fn fill_lanes(
        &mut self,
        queues: &mut [(HexId, usize, VecDeque<Move>)],
        lanes: &mut Vec<Lane>,
    ) -> Result<(), Failure> {
        let mut steps: Vec<Move> = Vec::new();
        for (source, width, queue) in queues {
            let used = lanes.iter().filter(|lane| lane.step.from == *source).count();
            steps.extend(queue.drain(..queue.len().min(width.saturating_sub(used))));
        }
        let importing = steps.iter().map(|step| (step.to, set_slot(step.slot, "IMPORTING", step.from)));
        self.order_all(&importing.collect::<Vec<_>>(), &[])?;
        for step in &steps {
            lanes.push(self.lane(*step)?);
        }
        self.set_migrating(&steps)?;
        // Only from now on, the slots get no keys in further databases.
        let first_new = lanes.len() - steps.len();
        for of_source in lanes[first_new..].chunk_by_mut(|a, b| a.step.from == b.step.from) {
            let in_use = databases::in_use(&mut of_source[0].source)?;
            of_source.iter_mut().for_each(|lane| lane.plan(&in_use));
        }
        Ok(())
    }

    /// Opens the slots on their sources. Only a primary that owns the slot accepts that.
    fn set_migrating(&mut self, steps: &[Move]) -> Result<(), Failure> {
        let orders = steps.iter().map(|step| (step.from, set_slot(step.slot, "MIGRATING", step.to)));
        self.order_all(&orders.collect::<Vec<_>>(), &[])
    }

    /// Sends orders to primaries, all of them before the first reply is read. The refusals in `harmless` do not matter.
    fn order_all(&mut self, orders: &[(HexId, Vec<String>)], harmless: &[&str]) -> Result<(), Failure> {
        for (id, _) in orders {
            self.client(*id)?;
        }
        for (id, words) in orders {
            let words: Vec<&[u8]> = words.iter().map(String::as_bytes).collect();
            self.place(*id)?.client.send_words(&words)?;
        }
        // All replies are read, whatever one of them says: the connections are used again.
        let mut failure = None;
        for (id, words) in orders {
            match self.place(*id)?.client.receive_reply(&words.join(" ")) {
                Err(trouble) if trouble.reply().is_some_and(|reply| harmless.contains(&reply)) => {}
                Err(trouble) => failure = failure.or(Some(trouble)),
                Ok(_) => {}
            }
        }
        failure.map_or(Ok(()), |trouble| Err(trouble.into()))
    }

    fn lane(&mut self, step: Move) -> Result<Lane, Failure> {
        if let Some(at) = self.spare.iter().position(|(id, _)| *id == step.from) {
            let (_, mut source) = self.spare.swap_remove(at);
            source.renew()?;
            source.select(0)?;
            return Ok(Lane { step, source, sent: Vec::new(), databases: Vec::new() });
        }
        let (settings, timeout) = (self.settings, self.moving.timeout);
        let mut source = Client::connect(&self.place(step.from)?.address, &settings.credentials)?;
        source.wait_for_replies(timeout + MIGRATE_SLACK);
        Ok(Lane { step, source, sent: Vec::new(), databases: Vec::new() })
    }

    /// The next keys of each lane, and their move. Lanes without keys are closed.
    fn round(&mut self, lanes: &mut Vec<Lane>, progress: &mut Progress, output: &mut Output) -> Result<(), Failure> {
        self.keep_turns()?;
        for lane in lanes.iter_mut() {
            // A source that has lost power may have forgotten that the slot is open, and would not redirect clients.
            if lane.source.renew()? {
                self.set_migrating(&[lane.step])?;
            }
        }
        lanes.iter_mut().try_for_each(|lane| lane.ask_for_keys(self.moving.pipeline))?;
        lanes.iter_mut().try_for_each(|lane| lane.receive_keys(self.moving.pipeline))?;
        let (full, empty): (Vec<Lane>, Vec<Lane>) =
            std::mem::take(lanes).into_iter().partition(|lane| !lane.sent.is_empty());
        *lanes = full;
        let moved = self.move_keys_of(lanes, progress, output);
        // Also where something went wrong: these are through.
        let closed = self.close(&empty.iter().map(|lane| lane.step).collect::<Vec<_>>());
        match closed {
            Ok(()) => {
                progress.moved.slots += empty.len();
                self.spare.extend(empty.into_iter().map(|lane| (lane.step.from, lane.source)));
            }
            Err(_) => lanes.extend(empty),
        }
        moved.and(closed)
    }

    /// One MIGRATE in each lane: of a source that stands still meanwhile one at a time, of others all at once.
    fn move_keys_of(
        &mut self,
        lanes: &mut [Lane],
        progress: &mut Progress,
        output: &mut Output,
    ) -> Result<(), Failure> {
        let goes_on: Vec<HexId> =
            self.primaries.iter().filter(|place| place.serves_meanwhile).map(|place| place.id).collect();
        let is_one_by_one = |lane: &Lane| !goes_on.contains(&lane.step.from);
        for lane in lanes.iter_mut().filter(|lane| !is_one_by_one(lane)) {
            self.send_keys(lane, false)?;
        }
        // All replies are read, whatever one of them says.
        let mut failure = None;
        for lane in lanes.iter_mut() {
            let sent = if is_one_by_one(lane) { self.send_keys(lane, false) } else { Ok(()) };
            let outcome = sent.and_then(|()| match self.migrated(&mut lane.source) {
                Err(trouble) if is_busy(&trouble) => self.replace(lane, output),
                Err(trouble) => Err(trouble.into()),
                Ok(_) => Ok(()),
            });
            match outcome {
                Ok(()) => progress.moved.keys += lane.sent.len() as u64,
                Err(error) => failure = failure.or(Some(error)),
            }
            lane.sent.clear();
        }
        failure.map_or(Ok(()), Err)
    }

    fn send_keys(&mut self, lane: &mut Lane, replace: bool) -> Result<(), Failure> {
        let HostPort { host, port } = self.place(lane.step.to)?.address_for_nodes.clone();
        let numbers = [port.into(), lane.source.db().into(), self.moving.timeout.as_millis()];
        let [port, db, timeout_ms] = numbers.map(|number: u128| number.to_string());
        let mut words = ["MIGRATE", &host, &port, "", &db, &timeout_ms].map(str::as_bytes).to_vec();
        words.extend(replace.then_some(&b"REPLACE"[..]));
        match (&self.settings.credentials.user, &self.settings.credentials.password) {
            (Some(user), Some(password)) => words.extend([&b"AUTH2"[..], user, password]),
            (None, Some(password)) => words.extend([&b"AUTH"[..], password]),
            (_, None) => {}
        }
        words.push(b"KEYS");
        words.extend(lane.sent.iter().map(Vec::as_slice));
        lane.source.renew()?;
        Ok(lane.source.send_words(&words)?)
    }

    /// Keys of this request are at the target already: where the values are the same, or it was said so, they are replaced.
    fn replace(&mut self, lane: &mut Lane, output: &mut Output) -> Result<(), Failure> {
        if !self.moving.replace {
            self.must_be_the_same(lane, &lane.sent)?;
        }
        output.warning(&format!("slot {}: keys that are at the target already are replaced", lane.step.slot));
        self.send_keys(lane, true)?;
        self.migrated(&mut lane.source)?;
        Ok(())
    }

    /// Both sides say of which value each key is, in the lane's database.
    fn must_be_the_same(&mut self, lane: &Lane, keys: &[Vec<u8>]) -> Result<(), Failure> {
        let step = &lane.step;
        let [from, to] = [step.from, step.to].map(|id| self.name_of(id));
        let mut words: Vec<&[u8]> = vec![b"DEBUG", b"DIGEST-VALUE"];
        words.extend(keys.iter().map(Vec::as_slice));
        let mut digests = Vec::new();
        for id in [step.from, step.to] {
            let reply = databases::within(self.client(id)?, lane.source.db(), |client| {
                client.send_words(&words)?;
                client.receive_reply("DEBUG DIGEST-VALUE")
            });
            digests.push(match reply {
                Ok(Reply::Array(items)) if items.len() == keys.len() => items,
                Ok(reply) => return Err(Failure::line(format!("DEBUG DIGEST-VALUE has an unknown answer: {}", reply.text()))),
                Err(trouble) => {
                    let line = format!(
                        "{trouble}; so {from} and {to} may have other values of the same keys; --cluster-replace keeps those of {from}: give it only if the others are old"
                    );
                    return Err(Failure::line(line));
                }
            });
        }
        let [here, there] = digests.as_slice() else { return Ok(()) };
        let pairs = keys.iter().zip(here.iter().zip(there));
        let different = pairs.filter(|(_, (here, there))| {
            here.bytes() != there.bytes() && here.bytes() != NO_DIGEST && there.bytes() != NO_DIGEST
        });
        let names: Vec<String> = different.map(|(key, _)| format!("'{}'", key.escape_ascii())).collect();
        if names.is_empty() {
            return Ok(());
        }
        Err(Failure::line(format!(
            "slot {}: {from} and {to} have other values of {}; --cluster-replace keeps those of {from}: give it only if the others are old",
            step.slot,
            names.join(", ")
        )))
    }

    /// Gives the targets the slots of which the sources have listed no more keys. The targets are told first.
    fn close(&mut self, steps: &[Move]) -> Result<(), Failure> {
        // A source that has become a replica may lack keys that its successor still has.
        self.set_migrating(steps)?;
        let owners = steps.iter().map(|step| (step.to, set_slot(step.slot, "NODE", step.to)));
        self.order_all(&owners.collect::<Vec<_>>(), &[])?;
        let ids: Vec<HexId> = self.primaries.iter().map(|place| place.id).collect();
        let mut others = Vec::new();
        for step in steps {
            // The source before those who only look on.
            let told = std::iter::once(step.from).chain(ids.iter().copied().filter(|id| *id != step.from));
            let told = told.filter(|id| *id != step.to);
            others.extend(told.map(|id| (id, set_slot(step.slot, "NODE", step.to))));
        }
        // A replica by now has given its last slot away. Of a target it would mean that another has taken over, who gets the slots by
        // `fix`: those that look on must not give them to the old one.
        self.order_all(&others, &[IS_REPLICA])
    }
}

impl MoveEnd {
    /// The connection, opened again if the node has closed it. Other administrators are kept from the node as before.
    fn client(&mut self) -> Result<&mut Client, Failure> {
        self.has_turn &= !self.client.renew()?;
        self.take_turn()?;
        Ok(&mut self.client)
    }

    fn take_turn(&mut self) -> Result<(), Failure> {
        if self.is_reserved && !self.has_turn {
            turns::take(&mut self.client)?;
            self.has_turn = true;
        }
        Ok(())
    }

    fn new(member: &Member, settings: &Settings) -> Result<MoveEnd, Failure> {
        let at = member.client.address();
        let address = HostPort { host: at.ip().to_canonical().to_string(), port: at.port() };
        let mut client = Client::connect(&address, &settings.credentials)?;
        let serves_meanwhile = client.raw(&[b"INFO", b"server"])?.text().contains("server_name:slotcore");
        let address_for_nodes = member.address_for_nodes(&mut client);
        let known = client.raw(&[b"COMMAND", b"INFO", b"CLUSTER|MIGRATESLOTS"])?;
        let moves_whole = known.items().iter().any(|command| matches!(command, Reply::Array(_)));
        let takes_whole = moves_whole && (serves_meanwhile || !databases::may_have(&mut client, 1)?);
        Ok(MoveEnd {
            id: member.id(),
            address,
            address_for_nodes,
            client,
            is_reserved: false,
            has_turn: false,
            serves_meanwhile,
            moves_whole,
            takes_whole,
        })
    }
}

impl Progress {
    /// With keys and bytes of what is under way and not yet moved.
    fn show(&self, keys_sent: u64, bytes_sent: u64, output: &mut Output) {
        let seconds = self.begun.elapsed().as_secs_f64();
        let (slots, keys) = (self.moved.slots, self.moved.keys + keys_sent);
        let done = match self.keys_total {
            0 => slots as f64 / self.slots_total.max(1) as f64,
            total => (keys as f64 / total as f64).min(1.0),
        };
        let left = if done > 0.0 { format!(", {} left", duration(seconds / done - seconds)) } else { String::new() };
        let bytes = match self.bytes + bytes_sent {
            0 => String::new(),
            bytes => format!(", {:.1} MB", bytes as f64 / 1e6),
        };
        let rate = keys as f64 / seconds.max(0.001);
        output.bar(done, &format!("slots {slots}/{}, keys {keys}{bytes}, {rate:.0} keys/s{left}", self.slots_total));
    }
}

/// Names the slots that are half moved.
fn half_moved(failure: Failure, lanes: &[Lane], moved: Moved) -> Failure {
    let Failure::Failed(mut lines) = failure else { return failure };
    let slots: Vec<String> = lanes.iter().map(|lane| lane.step.slot.to_string()).collect();
    let done = format!("{} were moved before", count(moved.slots, "slot"));
    lines.push(match slots.as_slice() {
        [] => format!("{done}; no slot is half moved"),
        _ => format!("{done}; half moved: {}; 'slotcore cluster fix' finishes that", slots.join(", ")),
    });
    Failure::Failed(lines)
}

fn is_busy(trouble: &Trouble) -> bool {
    trouble.reply().is_some_and(|reply| reply.contains("BUSYKEY"))
}

fn set_slot(slot: Slot, word: &str, id: HexId) -> Vec<String> {
    vec!["CLUSTER".to_owned(), "SETSLOT".to_owned(), slot.to_string(), word.to_owned(), id.to_string()]
}
