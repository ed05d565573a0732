//! Gives the log to the connections of replicas, at the end of each turn of core 0.
//!
//! A connection holds only a window of the log, which grows with what the turn has written. So a replica gets the writes
//! of a turn of core 0 before their clients get the replies, unless its socket is full.
//! If it stays behind, writers are slowed down (`throttle`, `sync_throttle`), but not for a tool that only reads.

use super::serving::say;
use crate::base::client_ref::ClientRef;
use crate::base::clock::MonotonicMillis;
use crate::config::{Config, OutputLimit};
use crate::replication::log::{Log, Piece};
use crate::replication::modules::PeerModules;
use crate::replication::replicas::{Gap, Replica, ReplicaState};
use crate::replication::screen::{Obstacle, screen};
use crate::replication::state::Replication;
use crate::replication::throttle::{Limits, Reading};

/// The window of an idle node. This is enough to keep a socket busy.
const WINDOW_MIN_BYTES: u64 = 256 << 10;
/// More new bytes than this do not widen the window, because no socket would take them in one turn.
const NEW_BYTES_MAX: u64 = 4 << 20;

/// What waits for one replica.
#[derive(Clone, Copy, Debug)]
pub struct Waiting {
    /// The end of the log.
    pub offset: u64,
    /// In the log and in the replica's connection.
    pub stream_bytes: u64,
    /// See [`Outputs::snapshot_bytes`].
    pub snapshot_bytes: u64,
}

impl Waiting {
    /// What counts for the output limit.
    pub fn bytes(self) -> u64 {
        self.stream_bytes + self.snapshot_bytes
    }
}

/// The connections of replicas.
pub trait Outputs {
    /// The bytes that have not been sent to a replica. `None` if its connection is being closed.
    fn unsent_bytes(&self, replica: ClientRef) -> Option<usize>;

    /// The bytes that have been sent to a replica, and that its host has not received yet.
    fn socket_bytes(&self, replica: ClientRef) -> usize;

    /// The bytes that wait beside the log for the replicas that receive a snapshot.
    fn snapshot_bytes(&self) -> u64;

    /// Appends a piece of the log to the output of a replica.
    fn push(&mut self, replica: &Replica, piece: Piece<'_>);

    /// Closes the connection of a replica that cannot apply the next command.
    fn close(&mut self, replica: ClientRef);

    /// Ends the pieces of this turn for a replica, and notes what waits for it.
    fn note_waiting(&mut self, replica: &Replica, waiting: Waiting);
}

/// The limit for what waits for one replica, in its connection and in the log.
#[inline]
pub fn output_limit(config: &Config) -> OutputLimit {
    let limit = config.client_output_buffer_limit.replica;
    // The log is kept for the size of the backlog whatever replicas do, so a lower limit would save nothing.
    let raised = |bytes: u64| if bytes > 0 { bytes.max(config.repl_backlog_size) } else { 0 };
    OutputLimit { hard_bytes: raised(limit.hard_bytes), soft_bytes: raised(limit.soft_bytes), ..limit }
}

/// Whether [`feed`] would change nothing, unless the settings have changed.
#[inline]
pub fn are_fed(Replication { log, replicas, .. }: &Replication) -> bool {
    replicas.were_fed
        && replicas.fed_offset == log.end()
        && !replicas.must_be_asked
        && replicas.list.iter().all(|replica| replica.place == log.end() && !replica.is_synchronising())
}

/// Gives the replicas what is new in the log, as far as they take it. The log must have everything that core 0 has
/// recorded. Returns true if `Replicas::write_limit` has changed.
pub fn feed(books: &mut Replication, config: &Config, now: MonotonicMillis, outputs: &mut impl Outputs) -> bool {
    if books.replicas.must_be_asked {
        let is_wanted = books.leaves_by.is_some() || books.failover.is_some() || books.replicas.is_awaited();
        books.replicas.must_be_asked = is_wanted && !say(books, &[b"REPLCONF", b"GETACK", b"*"]);
    }
    let Replication { log, replicas, history, upstream, .. } = books;
    let new_bytes = log.end().saturating_sub(std::mem::replace(&mut replicas.fed_offset, log.end()));
    // With twice the new bytes, a replica that is behind catches up under any load.
    let window_bytes = WINDOW_MIN_BYTES + 2 * new_bytes.min(NEW_BYTES_MAX);
    let throttles = config.repl_throttle_writes && upstream.is_none();
    let mut limits = Limits::default();
    let mut gaps = Vec::new();
    let limit = output_limit(config);
    // The least place that a replica or its connection still needs.
    let mut wanted = u64::MAX;
    let mut fed_count = 0;
    for replica in replicas.list.iter_mut().filter(|replica| replica.state != ReplicaState::WaitsForSnapshot) {
        let Some(mut unsent_bytes) = outputs.unsent_bytes(replica.client) else { continue };
        if replica.reads_log() {
            let (begin, kind) = (replica.place, replica.facts.kind);
            let until = log.end().min(begin + window_bytes.saturating_sub(unsent_bytes as u64));
            if throttles && !replica.is_synchronising() && !replica.facts.only_reads() {
                // The socket has not been offered the new bytes yet.
                let sent_offset = begin.saturating_sub(unsent_bytes as u64);
                let reading = Reading {
                    waiting_bytes: (log.end() - new_bytes).saturating_sub(sent_offset),
                    received_offset: || sent_offset.saturating_sub(outputs.socket_bytes(replica.client) as u64),
                    acked_offset: replica.acked,
                };
                if let Some(rate) = replica.drain.update(now, reading, limit) {
                    limits.lag = Some(limits.lag.map_or(rate, |other| other.min(rate)));
                }
            }
            let is_relayed = upstream.is_some() || history.is_inherited(begin);
            if !kind.needs_screening(is_relayed)
                && !replica.facts.lacks_databases
                && replica.facts.modules == PeerModules::ALL
            {
                replica.screened = log.end();
                send(log, replica, until, outputs);
            } else if let Some((command, end)) = send_screened(log, replica, until, outputs) {
                gaps.push(Gap { kind, command, history: history.id, end, found: now });
            }
            unsent_bytes += (replica.place - begin) as usize;
            wanted = wanted.min(replica.place.saturating_sub(unsent_bytes as u64));
        }
        let snapshot_bytes = if replica.state == ReplicaState::Receives { outputs.snapshot_bytes() } else { 0 };
        let stream_bytes = if replica.needs_log() { log.end() - replica.place + unsent_bytes as u64 } else { 0 };
        let waiting = Waiting { offset: log.end(), stream_bytes, snapshot_bytes };
        if replica.sync.throttle.is_some() && !replica.is_synchronising() {
            replica.sync.throttle = None;
            replicas.overflows.forget(&replica.host, replica.facts.port);
        }
        if throttles && let Some(throttle) = &mut replica.sync.throttle {
            let rate = throttle.update(now, waiting.offset, waiting.bytes(), limit);
            limits.full_sync = limits.full_sync.into_iter().chain(rate).min();
        }
        fed_count += usize::from(stream_bytes == 0 && !replica.is_synchronising());
        outputs.note_waiting(replica, waiting);
    }
    replicas.were_fed = fed_count == replicas.list.len() && limits == Limits::default();
    for gap in gaps {
        replicas.note_gap(gap);
    }
    // A connection keeps the blocks allocated of which it has unsent slices. So the log keeps them too, and counts them.
    log.trim(config.repl_backlog_size, Some(replicas.least_place().map_or(wanted, |place| place.min(wanted))));
    replicas.write_limit.update(now, limits)
}

/// Gives a replica the log up to the place `until`.
fn send(log: &Log, replica: &mut Replica, until: u64, outputs: &mut impl Outputs) {
    while replica.place < until
        && let Some(piece) = log.piece_at(replica.place, (until - replica.place) as usize)
    {
        replica.place += piece.len() as u64;
        outputs.push(replica, piece);
    }
}

/// Like `send`, without the commands that the replica lacks. If it needs a snapshot because of one, closes its link and
/// returns the name of that command and the place behind it.
fn send_screened(
    log: &Log,
    replica: &mut Replica,
    until: u64,
    outputs: &mut impl Outputs,
) -> Option<(&'static str, u64)> {
    while replica.place < until {
        let (place, obstacle) = screen(log, &replica.facts, replica.screened.max(replica.place), until);
        replica.screened = place;
        send(log, replica, place.min(until), outputs);
        match obstacle? {
            Obstacle::LeftOut { name, stand_in } => {
                if !std::mem::replace(&mut replica.has_left_out, true) {
                    let replica = replica.name();
                    tracing::warn!("Replica {replica} cannot hold what {name} changes. Such commands are left out.");
                }
                replica.place += stand_in.len() as u64;
                outputs.push(replica, Piece::Borrowed(&stand_in));
            }
            Obstacle::ModulesUnknown => {
                if replica.facts.modules == PeerModules::Unknown {
                    replica.facts.modules = PeerModules::Wanted;
                }
                return None;
            }
            Obstacle::NeedsSnapshot { name, end } => {
                let client = replica.name();
                tracing::warn!("Disconnecting replica {client}: it cannot apply {name}, and needs a full resync.");
                outputs.close(replica.client);
                return Some((name, end));
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::random::Random;
    use crate::replication::replicas::{PeerFacts, PeerRole};
    use crate::replication::screen::ReplicaKind;

    /// A connection whose socket takes everything after each turn.
    #[derive(Default)]
    struct Sent(u64);

    impl Outputs for Sent {
        fn unsent_bytes(&self, _: ClientRef) -> Option<usize> {
            Some(0)
        }

        fn socket_bytes(&self, _: ClientRef) -> usize {
            0
        }

        fn snapshot_bytes(&self) -> u64 {
            0
        }

        fn push(&mut self, _: &Replica, piece: Piece<'_>) {
            self.0 += piece.len() as u64;
        }

        fn close(&mut self, _: ClientRef) {
            panic!("the replica has all commands");
        }

        fn note_waiting(&mut self, _: &Replica, _: Waiting) {}
    }

    #[test]
    fn the_limit_for_a_full_synchronisation_does_not_replace_that_for_a_lagging_replica() {
        let (books, config) = (&mut Replication::new(&mut Random::new(1), 1), &Config::default());
        books.log.keep();
        let facts = PeerFacts { kind: ReplicaKind::Complete, modules: PeerModules::ALL, ..PeerFacts::default() };
        let mut replica = Replica::waiting(facts, String::new(), ClientRef::default(), MonotonicMillis(0));
        books.replicas.add(Replica { state: ReplicaState::Online, acked: Some(0), ..replica.clone() });
        replica.sync.throttle = Some(Default::default());
        books.replicas.add(Replica { state: ReplicaState::Receives, ..replica });
        feed(books, config, MonotonicMillis(0), &mut Sent::default());
        books.log.append(&vec![0; 160 << 20]);
        [5000, 5001].into_iter().for_each(|now| _ = feed(books, config, MonotonicMillis(now), &mut Sent::default()));
        let limits = books.replicas.write_limit.current;
        assert!(limits.full_sync.is_some() && limits.full_sync < limits.lag, "{limits:?}");
    }

    #[test]
    fn a_tool_that_only_reads_slows_no_writer() {
        for role in [PeerRole::Server, PeerRole::Reader] {
            let (books, config) = (&mut Replication::new(&mut Random::new(1), 1), &Config::default());
            books.log.keep();
            let kind = ReplicaKind::Complete;
            let facts = PeerFacts { role, kind, modules: PeerModules::ALL, ..PeerFacts::default() };
            let replica = Replica::waiting(facts, String::new(), ClientRef::default(), MonotonicMillis(0));
            books.replicas.add(Replica { state: ReplicaState::Online, acked: Some(0), ..replica });
            books.log.append(&vec![0; 160 << 20]);
            [0, 1].into_iter().for_each(|now| _ = feed(books, config, MonotonicMillis(now), &mut Sent::default()));
            assert_eq!(books.replicas.write_limit.current == Limits::default(), role == PeerRole::Reader);
        }
    }

    #[test]
    fn replicas_count_as_fed_only_when_nothing_waits_for_any() {
        let (books, config) = (&mut Replication::new(&mut Random::new(1), 1), &Config::default());
        let feeds = |books: &mut Replication| {
            [(); 2].map(|()| {
                assert!(!are_fed(books));
                feed(books, config, MonotonicMillis(0), &mut Sent::default());
                are_fed(books)
            })
        };
        books.log.keep();
        let facts = PeerFacts { kind: ReplicaKind::Complete, modules: PeerModules::ALL, ..PeerFacts::default() };
        let replica = Replica::waiting(facts, String::new(), ClientRef::default(), MonotonicMillis(0));
        books.replicas.add(Replica { state: ReplicaState::Online, acked: Some(0), ..replica.clone() });
        for _ in 0..2 {
            books.log.append(b"write");
            assert_eq!(feeds(books), [false, true]);
        }
        books.replicas.add(replica);
        assert_eq!(feeds(books), [false, false]);
    }

    #[test]
    fn a_replica_catches_up_under_load_and_then_gets_all_that_each_turn_writes() {
        let (books, config, now) =
            (&mut Replication::new(&mut Random::new(1), 1), &Config::default(), Default::default());
        let (turn, mut sent) = (vec![0; 2 << 20], Sent::default());
        books.log.keep();
        (0..5).for_each(|_| books.log.append(&turn));
        let facts = PeerFacts { kind: ReplicaKind::Complete, modules: PeerModules::ALL, ..PeerFacts::default() };
        let replica = Replica::waiting(facts, String::new(), ClientRef::default(), now);
        books.replicas.add(Replica { state: ReplicaState::Online, ..replica });
        for number in 0..8 {
            books.log.append(&turn);
            feed(books, config, now, &mut sent);
            assert!(number < 4 || sent.0 == books.log.end() && books.replicas.write_limit.current.lag.is_none());
        }
    }
}
