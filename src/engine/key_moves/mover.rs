//! One core's MIGRATE jobs on their way, as a state machine. It reaches the targets only through a [`Network`].
//!
//! ```text
//! a job is new       it takes a connection that is kept, or makes one, or waits in line for one
//! it is connected    AUTH and SELECT where they are needed. Then the keys, in slices, while not too much waits to leave.
//!                    They wait for the reply to a SELECT that changes the database
//! replies come       a line each
//! all is answered    keys whose version the target has refused are sent once more, in the other dialect
//!                    then the rest of the confirmation, if the job needs one
//!                    then, or when something has gone wrong, the job has ended
//! ```

use std::io;
use std::net::{IpAddr, SocketAddr};

use bytes::Bytes;

use super::confirmation::{Confirmation, Verdict};
use super::{Dialogue, Dumper, Outcome, Selection};
use crate::base::number::parse_u64_lenient;
use crate::base::slot::key_slot;
use crate::engine::core::Core;
use crate::engine::key_locks::Job;

/// While so many bytes of a job wait to leave, no more are made.
const WINDOW_BYTES: usize = 1 << 20;
/// Bytes that one step dumps.
const STEP_BYTES: usize = 8 << 10;

/// What to connect with, as the client has named it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Target {
    pub host: Vec<u8>,
    pub port: Vec<u8>,
}

impl Target {
    /// The address, if the host is one.
    pub fn address(&self) -> Option<SocketAddr> {
        let ip: IpAddr = std::str::from_utf8(&self.host).ok()?.parse().ok()?;
        Some(SocketAddr::new(ip, self.port_number()))
    }

    /// The port as C reads it: digits up to where they end, 0 for none, and the low 16 bits of what is too large.
    pub fn port_number(&self) -> u16 {
        let text = self.port.trim_ascii_start();
        let end = text.iter().position(|byte| !byte.is_ascii_digit()).unwrap_or(text.len());
        parse_u64_lenient(&text[..end]).unwrap_or(0) as u16
    }
}

/// What happens to a connection.
#[derive(Debug)]
pub enum LinkEvent {
    /// It has been established.
    Open,
    /// These lines have come, without their ends.
    Lines(Vec<Vec<u8>>),
    /// More can be sent.
    Room,
    /// It is broken or closed. These lines came before that.
    Lost(Vec<Vec<u8>>),
}

/// The connections of one core to targets. Each has a number, and nothing here waits.
pub trait Network {
    /// The addresses of the target's name, in the order in which they must be tried. `None` while it is looked up.
    fn addresses(&mut self, target: &Target) -> Option<Vec<SocketAddr>>;

    /// Takes a connection to this target that nobody uses.
    fn take_kept(&mut self, target: &Target) -> Option<u32>;

    /// Makes room for one more connection to this target. Returns false if too many are in use.
    fn make_room(&mut self, target: &Target) -> bool;

    /// Begins to connect. `Open` or `Lost` tells the outcome.
    ///
    /// # Errors
    /// It is known at once that the address cannot be reached.
    fn connect(&mut self, target: &Target, address: SocketAddr) -> io::Result<u32>;

    /// The database that a connection has selected.
    fn selection(&self, link: u32) -> Selection;

    /// Puts bytes behind those that wait to leave.
    fn push(&mut self, link: u32, bytes: Bytes);

    fn queued_bytes(&self, link: u32) -> usize;

    /// Sends what the socket takes, and returns how many bytes that were.
    ///
    /// # Errors
    /// The connection is broken.
    fn flush(&mut self, link: u32) -> io::Result<usize>;

    /// Keeps a connection for the next job. The time is in monotonic milliseconds.
    fn keep(&mut self, link: u32, selection: Selection, now_ms: u64);

    fn close(&mut self, link: u32);
}

/// A job that has ended: its number, the places of the keys that the target has, and what the client hears.
pub type Ended = (usize, Vec<usize>, Outcome);

/// Where a job stands.
enum Stage {
    /// The name of the target is looked up.
    Searching,
    /// All connections that there may be are in use.
    InLine(Vec<SocketAddr>),
    /// `others` are tried if this one fails.
    Connecting {
        link: u32,
        others: Vec<SocketAddr>,
    },
    Talking {
        link: u32,
    },
    Ended {
        moved: Vec<usize>,
        outcome: Outcome,
    },
}

/// A job under way.
struct Move {
    number: usize,
    target: Target,
    stage: Stage,
    dumper: Dumper,
    dialogue: Dialogue,
    confirmation: Option<Confirmation>,
    /// When something last happened, in monotonic milliseconds.
    moved_ms: u64,
    timeout_ms: u64,
    has_retried: bool,
}

/// The jobs of one core that have begun.
#[derive(Default)]
pub struct Mover(Vec<Move>);

impl Mover {
    /// Begins the job of this number.
    pub fn take_up(&mut self, core: &Core, network: &mut impl Network, number: usize) {
        let Job { order, keys, db, .. } = core.key_users.key_moves.job(number);
        let is_move = !order.copies && usize::try_from(order.db) == Ok(*db);
        let target = Target { host: order.host.clone(), port: order.port.clone() };
        let confirmed = core.view.migration.confirmed_moves.as_ref();
        let confirmed = confirmed
            .filter(|moves| is_move && keys.iter().all(|key| moves.includes(key_slot(key), target.port_number())));
        let mut job = Move {
            number,
            target,
            stage: Stage::InLine(Vec::new()),
            dumper: Dumper::new(core),
            dialogue: Dialogue::default(),
            confirmation: confirmed.map(|moves| Confirmation::new(moves.term)),
            moved_ms: 0,
            timeout_ms: order.timeout_ms,
            has_retried: false,
        };
        job.begin(core, network);
        self.0.push(job);
    }

    /// Goes on with the jobs that wait for an address or for a connection.
    pub fn connect_waiting(&mut self, core: &Core, network: &mut impl Network) {
        self.0.iter_mut().for_each(|job| job.connect_if_waiting(core, network));
    }

    /// Dumps a few keys of the first job that has room for them. Returns false if none has.
    pub fn dump_step(&mut self, core: &mut Core, network: &mut impl Network) -> bool {
        let Some(job) = self.0.iter_mut().find(|job| job.wants_to_dump(core, network)) else { return false };
        let Stage::Talking { link } = job.stage else { return false };
        job.dumper.go_on(core, job.number, STEP_BYTES);
        let (pieces, complete) = job.dumper.take();
        pieces.into_iter().for_each(|piece| network.push(link, piece));
        complete.into_iter().for_each(|place| job.dialogue.expect_key(place));
        job.moved_ms = now_ms(core);
        true
    }

    /// Sends what the sockets take, and ends the jobs in which everything is sent and answered.
    pub fn send(&mut self, core: &Core, network: &mut impl Network) {
        self.0.iter_mut().for_each(|job| job.send(core, network));
    }

    /// Something has happened to a connection.
    pub fn link_event(&mut self, core: &Core, network: &mut impl Network, link: u32, event: LinkEvent) {
        let Some(job) = self.0.iter_mut().find(|job| job.link() == Some(link)) else {
            // Nobody has asked for anything, so it is of no use any more.
            return network.close(link);
        };
        job.moved_ms = now_ms(core);
        match event {
            LinkEvent::Open => job.talk(core, network, link),
            LinkEvent::Room => {}
            LinkEvent::Lines(lines) => {
                if !lines.iter().all(|line| job.heard(line)) {
                    job.lost(core, network, false);
                }
            }
            LinkEvent::Lost(lines) => {
                lines.iter().for_each(|line| _ = job.heard(line));
                job.lost(core, network, false);
            }
        }
    }

    /// Ends the jobs in which nothing has happened for too long.
    pub fn time_out(&mut self, core: &Core, network: &mut impl Network) {
        for job in self.0.iter_mut().filter(|job| job.deadline_ms().is_some_and(|ms| ms <= now_ms(core))) {
            // It is not the target's fault if this core has not got to the keys.
            match job.wants_to_dump(core, network) {
                true => job.moved_ms = now_ms(core),
                false => job.lost(core, network, true),
            }
        }
    }

    /// Ends all jobs as if their connections had broken. No key counts as moved.
    pub fn call_off(&mut self, network: &mut impl Network) {
        for job in &mut self.0 {
            job.link().into_iter().for_each(|link| network.close(link));
            job.stage = Stage::Ended { moved: Vec::new(), outcome: Outcome::Broken { while_writing: false } };
        }
    }

    /// Returns a job that has ended, and forgets it.
    pub fn next_ended(&mut self) -> Option<Ended> {
        let job = self.0.remove(self.0.iter().position(|job| matches!(job.stage, Stage::Ended { .. }))?);
        let Stage::Ended { moved, outcome } = job.stage else { return None };
        Some((job.number, moved, outcome))
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether a job waits for the look-up of a name.
    #[inline]
    pub fn awaits_name(&self) -> bool {
        self.0.iter().any(|job| matches!(job.stage, Stage::Searching))
    }

    /// Whether a job waits for a free connection.
    pub fn has_line(&self) -> bool {
        self.0.iter().any(|job| matches!(job.stage, Stage::InLine(_)))
    }

    /// Whether [`Mover::dump_step`] would do something.
    #[inline]
    pub fn wants_to_dump(&self, core: &Core, network: &impl Network) -> bool {
        self.0.iter().any(|job| job.wants_to_dump(core, network))
    }

    /// When the first job has waited long enough, in monotonic milliseconds.
    #[inline]
    pub fn deadline_ms(&self) -> Option<u64> {
        self.0.iter().filter_map(Move::deadline_ms).min()
    }
}

impl Move {
    fn link(&self) -> Option<u32> {
        match self.stage {
            Stage::Connecting { link, .. } | Stage::Talking { link } => Some(link),
            _ => None,
        }
    }

    fn deadline_ms(&self) -> Option<u64> {
        (!matches!(self.stage, Stage::Ended { .. })).then(|| self.moved_ms.saturating_add(self.timeout_ms))
    }

    /// A reply has come. Returns false if nobody has asked for it.
    fn heard(&mut self, line: &[u8]) -> bool {
        match self.confirmation.as_mut().filter(|confirmation| confirmation.awaits_reply()) {
            Some(confirmation) => confirmation.heard(line),
            None => return self.dialogue.heard(line),
        }
        true
    }

    /// Whether there are keys that could be sent now.
    fn has_keys_to_send(&self, core: &Core) -> bool {
        self.dialogue.takes_keys()
            && self.confirmation.as_ref().is_none_or(Confirmation::takes_keys)
            && !self.dumper.is_done(core.key_users.key_moves.job(self.number))
    }

    fn wants_to_dump(&self, core: &Core, network: &impl Network) -> bool {
        matches!(self.stage, Stage::Talking { link } if self.has_keys_to_send(core) && network.queued_bytes(link) < WINDOW_BYTES)
    }

    /// Begins, or begins again: on a connection that is kept, or by finding out where the target is.
    fn begin(&mut self, core: &Core, network: &mut impl Network) {
        self.moved_ms = now_ms(core);
        if let Some(link) = network.take_kept(&self.target) {
            return self.talk(core, network, link);
        }
        if let Some(address) = self.target.address() {
            return self.connect(network, vec![address]);
        }
        self.stage = Stage::Searching;
        self.connect_if_waiting(core, network);
    }

    fn connect_if_waiting(&mut self, core: &Core, network: &mut impl Network) {
        match &mut self.stage {
            Stage::Searching => {
                if let Some(addresses) = network.addresses(&self.target) {
                    self.connect(network, addresses);
                }
            }
            Stage::InLine(addresses) => {
                let addresses = std::mem::take(addresses);
                match network.take_kept(&self.target) {
                    Some(link) => self.talk(core, network, link),
                    None => self.connect(network, addresses),
                }
            }
            _ => {}
        }
    }

    /// Connects to the first of these addresses that does not refuse at once, when there may be one more connection.
    fn connect(&mut self, network: &mut impl Network, mut addresses: Vec<SocketAddr>) {
        if !network.make_room(&self.target) {
            self.stage = Stage::InLine(addresses);
            return;
        }
        while !addresses.is_empty() {
            if let Ok(link) = network.connect(&self.target, addresses.remove(0)) {
                self.stage = Stage::Connecting { link, others: addresses };
                return;
            }
        }
        self.end(Some(Outcome::Unreachable));
    }

    fn talk(&mut self, core: &Core, network: &mut impl Network, link: u32) {
        let mut bytes = Vec::new();
        self.dialogue =
            Dialogue::begin(&core.key_users.key_moves.job(self.number).order, network.selection(link), &mut bytes);
        self.dumper.restart();
        self.confirmation.iter_mut().for_each(Confirmation::restart);
        if !bytes.is_empty() {
            network.push(link, Bytes::from(bytes));
        }
        (self.stage, self.moved_ms) = (Stage::Talking { link }, now_ms(core));
    }

    fn send(&mut self, core: &Core, network: &mut impl Network) {
        let Stage::Talking { link } = self.stage else { return };
        match network.flush(link) {
            Ok(0) => {}
            Ok(_) => self.moved_ms = now_ms(core),
            Err(_) => return self.lost(core, network, false),
        }
        if !self.has_keys_to_send(core) && network.queued_bytes(link) == 0 && self.dialogue.is_answered() {
            if self.dumper.has_other_dialect()
                && let places = self.dialogue.take_wrong_version()
                && !places.is_empty()
            {
                return self.dumper.repeat_in_other_dialect(places);
            }
            if self.confirmation.as_ref().is_some_and(Confirmation::awaits_reply) {
                return;
            }
            if let Some(request) = self.confirming_request(core.key_users.key_moves.job(self.number)) {
                network.push(link, Bytes::from(request));
                return self.send(core, network);
            }
            let selection = self.dialogue.selection(core.key_users.key_moves.job(self.number).order.db);
            network.keep(link, selection, now_ms(core));
            self.end(None);
        }
    }

    /// What the confirmation says next, now that everything is answered.
    fn confirming_request(&mut self, job: &Job) -> Option<Vec<u8>> {
        let confirmation = self.confirmation.as_mut()?;
        let keys = self.dialogue.acknowledged().iter().filter_map(|place| job.keys.get(*place));
        confirmation.next_request(job.db, &keys.map(|key| &**key).collect::<Vec<_>>(), self.timeout_ms)
    }

    /// The connection is of no use any more. Before the target has answered for a key, the job is tried once more, unless
    /// it `is_late`.
    fn lost(&mut self, core: &Core, network: &mut impl Network, is_late: bool) {
        match std::mem::replace(&mut self.stage, Stage::InLine(Vec::new())) {
            Stage::Connecting { link, others } => {
                network.close(link);
                if is_late {
                    self.end(Some(Outcome::Unreachable));
                } else if !others.is_empty() {
                    self.connect(network, others);
                } else {
                    // Redis finds out when it writes, and tries once more.
                    self.try_again(core, network, Outcome::Broken { while_writing: true });
                }
            }
            Stage::Talking { link } => {
                let broken =
                    Outcome::Broken { while_writing: self.has_keys_to_send(core) || network.queued_bytes(link) > 0 };
                network.close(link);
                match is_late || self.dialogue.has_heard_of_keys() {
                    true => self.end(Some(broken)),
                    false => self.try_again(core, network, broken),
                }
            }
            Stage::Searching | Stage::InLine(_) => self.end(Some(Outcome::Unreachable)),
            ended @ Stage::Ended { .. } => self.stage = ended,
        }
    }

    fn try_again(&mut self, core: &Core, network: &mut impl Network, failure: Outcome) {
        match std::mem::replace(&mut self.has_retried, true) {
            true => self.end(Some(failure)),
            false => self.begin(core, network),
        }
    }

    /// The keys that were acknowledged have moved, unless they lack a confirmation. The client hears `failure`, if there is
    /// one and it has kept keys from moving.
    fn end(&mut self, failure: Option<Outcome>) {
        let dialogue = std::mem::take(&mut self.dialogue);
        let (moved, outcome) = match self.confirmation.take().map(Confirmation::into_verdict) {
            None | Some(Verdict::Unsupported) => dialogue.into_outcome(failure),
            Some(Verdict::Moved) => dialogue.into_outcome(None),
            Some(Verdict::Unconfirmed) => (Vec::new(), dialogue.into_outcome(failure).1),
            Some(Verdict::Refused(line)) => (Vec::new(), Outcome::Refused(line)),
        };
        self.stage = Stage::Ended { moved, outcome };
    }
}

fn now_ms(core: &Core) -> u64 {
    core.time.clock.monotonic_us() / 1000
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_and_ports_are_read_as_they_are_written() {
        for (host, port, address) in [
            ("127.0.0.1", "7000", Some("127.0.0.1:7000")),
            ("::1", "7000x", Some("[::1]:7000")),
            ("127.0.0.1", "x", Some("127.0.0.1:0")),
            ("localhost", "7000", None),
            ("", "7000", None),
        ] {
            let target = Target { host: host.into(), port: port.into() };
            assert_eq!(target.address().map(|address| address.to_string()).as_deref(), address, "{host} {port}");
        }
    }
}
