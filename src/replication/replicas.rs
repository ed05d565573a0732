//! The replicas of this node, as core 0 keeps them.
//!
//! A replica is a client of core 0 that has said PSYNC or SYNC. It reads the log at once if that still has what it misses.
//! Otherwise it waits for a snapshot, receives it, and says that it has it. It reads the log from then on, or with a second
//! connection from the snapshot point on. What it has is a place in the history, which it tells each second.

use super::modules::PeerModules;
use super::overflows::Overflows;
use super::screen::ReplicaKind;
use super::second_channel::{ChannelFacts, Protocol, SnapshotChannel};
use super::sync_throttle::SyncThrottle;
use super::throttle::{DrainMeter, WriteLimit};
use crate::base::client_ref::ClientRef;
use crate::base::clock::MonotonicMillis;
use crate::base::hex::HexId;
use crate::base::member::CopyId;
use crate::config::Config;
use crate::persistence::rdb::Dialect;
use crate::resp::Reply;

/// How a replica has logged in.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PeerLogin {
    /// As `masteruser`, so it knows a password of that user.
    MasterUser,
    /// With a ticket, as a member of this node's group.
    Ticket,
    #[default]
    Other,
}

/// What a client that asks for the stream is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PeerRole {
    /// It has said neither of the others, like `redis-cli --replica`.
    #[default]
    Unknown,
    /// It has named its port, as every server does, also one without TCP.
    Server,
    /// A tool that copies the data (`REPLCONF capa only-reads`). It never counts as a replica, and nothing waits for it.
    Reader,
}

/// What a client has said of itself with REPLCONF.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerFacts {
    /// The port that it serves clients on; 0 when it has not said.
    pub port: u16,
    pub role: PeerRole,
    pub login: PeerLogin,
    /// Where it can be reached, if not where it comes from.
    pub address: Vec<u8>,
    /// It finds the end of a snapshot by a mark.
    pub eof: bool,
    /// It understands that a history has a new id.
    pub psync2: bool,
    /// It wants a snapshot and nothing behind it.
    pub rdb_only: bool,
    /// It wants a snapshot without keys.
    pub filter: Option<SnapshotFilter>,
    /// It is a slotcore node, which reads the changes of open slots in the stream.
    pub slot_states: bool,
    /// Its id in the cluster. slotcore and Valkey 9 say it, Redis does not.
    pub node_id: Option<HexId>,
    /// The dialect in which it loads hashes with expiring fields. `None` if it has shown no sign of knowing them.
    pub dialect: Option<Dialect>,
    /// Which commands it can apply.
    pub kind: ReplicaKind,
    /// This cluster node has several databases, and a node of the replica's kind has only database 0.
    pub lacks_databases: bool,
    pub modules: PeerModules,
    pub channel: ChannelFacts,
}

impl PeerFacts {
    /// Notes the port on which it serves clients. A reader stays one.
    pub fn name_port(&mut self, port: u16) {
        self.port = port;
        if !self.only_reads() {
            self.role = PeerRole::Server;
        }
    }

    pub fn is_server(&self) -> bool {
        self.role == PeerRole::Server
    }

    pub fn only_reads(&self) -> bool {
        self.role == PeerRole::Reader
    }

    /// The dialect of its snapshot. A replica without one can load any, as long as no field expires.
    pub fn snapshot_dialect(&self) -> Dialect {
        self.dialect.unwrap_or_default()
    }
}

/// What a snapshot without keys has: REPLCONF rdb-filter-only.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotFilter {
    Nothing,
    Functions,
}

/// How far a replica is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReplicaState {
    /// The snapshot that it will receive is not begun.
    #[default]
    WaitsForSnapshot,
    /// Its snapshot is being written to a file.
    WaitsForFile,
    /// The snapshot is on its way to it, as to all others in this state.
    Receives,
    /// The file is on its way to it alone.
    ReceivesFile,
    /// All of the snapshot has been sent, and it has not said yet that it has it.
    HasSnapshot,
    /// It reads the log.
    Online,
}

impl ReplicaState {
    /// The word of INFO. As in Redis and Valkey, it is `wait_bgsave` for as long as the snapshot is being made.
    pub fn name(self) -> &'static str {
        match self {
            ReplicaState::WaitsForSnapshot | ReplicaState::WaitsForFile | ReplicaState::Receives => "wait_bgsave",
            ReplicaState::ReceivesFile => "send_bulk",
            ReplicaState::HasSnapshot | ReplicaState::Online => "online",
        }
    }

    /// Whether the link is as good as up, as in Redis.
    pub fn is_online(self) -> bool {
        matches!(self, ReplicaState::HasSnapshot | ReplicaState::Online)
    }
}

/// One replica.
#[derive(Clone, Debug, Default)]
pub struct Replica {
    pub client: ClientRef,
    pub facts: PeerFacts,
    /// It has said SYNC: it wants no word before the snapshot, and never says what it has.
    pub is_old: bool,
    /// Where it comes from.
    pub host: String,
    pub state: ReplicaState,
    /// Since when it has waited for a snapshot.
    pub asked: MonotonicMillis,
    /// Up to where it has been sent the log.
    pub place: u64,
    /// Up to where the log has only commands that it can apply. A command begins there, unless `place` is further.
    pub screened: u64,
    /// The server log has said that commands are left out for it.
    pub has_left_out: bool,
    /// Up to where it says that it has applied it, and has it on its disk. `None` until it has said so: its snapshot
    /// may not have arrived, even if that stands at place 0.
    pub acked: Option<u64>,
    pub acked_durable: Option<u64>,
    /// In `replication-mode sync`: the name of its data, and up to where they are as safe as its `appendfsync` asks.
    pub safe: Option<(CopyId, u64)>,
    /// When it last said so.
    pub heard: MonotonicMillis,
    pub drain: DrainMeter,
    pub sync: SyncPlan,
}

/// How a replica gets through its full synchronisation.
#[derive(Clone, Copy, Debug, Default)]
pub struct SyncPlan {
    pub channel: Option<SnapshotChannel>,
    /// It reads the log before it has loaded its snapshot, and keeps those bytes itself.
    pub reads_early: bool,
    /// `None` unless its last attempt has overflowed.
    pub throttle: Option<SyncThrottle>,
}

/// A replica that has been offered a second channel, and whose second connection has not come.
pub struct Offer {
    pub replica: Replica,
    pub protocol: Protocol,
    /// It will not come any more. The offer stays, so that this replica's next attempt gets none.
    pub has_failed: bool,
}

impl Replica {
    /// A client that asks for a snapshot. `facts` is what it has said with REPLCONF.
    pub fn waiting(facts: PeerFacts, peer_host: String, at: ClientRef, now: MonotonicMillis) -> Replica {
        let host = match facts.address.is_empty() {
            true => peer_host,
            false => String::from_utf8_lossy(&facts.address).into_owned(),
        };
        Replica { client: at, facts, host, asked: now, heard: now, ..Replica::default() }
    }

    /// The name in the log: its address and port.
    pub fn name(&self) -> String {
        match self.facts.port {
            0 => format!("client id #{}", self.client.id),
            port if self.host.contains(':') => format!("[{}]:{port}", self.host),
            port => format!("{}:{port}", self.host),
        }
    }

    /// The connection over which it gets its snapshot.
    pub fn snapshot_client(&self) -> ClientRef {
        self.sync.channel.map_or(self.client, |channel| channel.client)
    }

    /// Whether it is sent the log now.
    #[inline]
    pub fn reads_log(&self) -> bool {
        self.state == ReplicaState::Online || self.sync.reads_early
    }

    /// Whether the log is kept for it from `place` on. A backup wants no stream.
    #[inline]
    pub fn needs_log(&self) -> bool {
        self.state != ReplicaState::WaitsForSnapshot && !self.facts.rdb_only
    }

    /// Whether it has not yet shown that it has loaded its snapshot.
    #[inline]
    pub fn is_synchronising(&self) -> bool {
        self.state != ReplicaState::Online || self.acked.is_none()
    }

    /// Seconds since it last said what it has.
    pub fn lag_s(&self, now: MonotonicMillis) -> i64 {
        (now.seconds() - self.heard.seconds()).max(0)
    }

    /// Whether it has been silent for longer than `timeout_s` (`repl-timeout`). `said` is when its last byte came: while it loads a snapshot
    /// it acknowledges nothing, and sends empty lines to show that it lives.
    pub fn is_late(&self, now: MonotonicMillis, said: MonotonicMillis, timeout_s: i64) -> bool {
        let is_silent = now.since(said) > timeout_s * 1000;
        match self.state {
            ReplicaState::Online => !self.is_old && self.lag_s(now) > timeout_s && is_silent,
            ReplicaState::HasSnapshot => self.lag_s(now) > timeout_s && is_silent,
            _ => false,
        }
    }

    /// Whether its acknowledgements count: it is online, and no tool that only reads.
    pub fn is_counted(&self) -> bool {
        self.state.is_online() && !self.facts.only_reads()
    }

    /// Whether it counts, and has applied everything up to `place`. Each one that counts has everything up to `None`.
    pub fn has(&self, place: Option<u64>) -> bool {
        self.is_counted() && place <= self.acked
    }

    /// Whether only the hard output limit applies to it, because what waits is expected to shrink again.
    pub fn is_spared_soft_limit(&self, config: &Config, now: MonotonicMillis) -> bool {
        let has_hard_limit = config.client_output_buffer_limit.replica.hard_bytes > 0;
        self.drain.is_catching_up(now) || self.is_synchronising() && has_hard_limit && config.repl_throttle_writes
    }

    /// Whether it counts for `min-replicas-to-write`.
    fn is_good(&self, config: &Config, now: MonotonicMillis) -> bool {
        self.is_counted() && self.lag_s(now) <= i64::from(config.min_replicas_max_lag)
    }
}

/// The last command of the log at which a replica of some kind was disconnected, because it could not apply it.
#[derive(Clone, Copy, Debug)]
pub struct Gap {
    pub kind: ReplicaKind,
    pub command: &'static str,
    /// The history, and the place behind the command. Such replicas cannot continue from an earlier place.
    pub history: HexId,
    pub end: u64,
    pub found: MonotonicMillis,
}

/// Core 0's list of them, and who waits for them.
#[derive(Default)]
pub struct Replicas {
    /// Where the log ended when they were last given its new bytes.
    pub fed_offset: u64,
    /// All were online then, and their sockets had taken everything.
    pub were_fed: bool,
    pub write_limit: WriteLimit,
    /// The dialect of the last snapshot for replicas.
    pub snapshot_dialect: Dialect,
    pub list: Vec<Replica>,
    /// The last batch of writes that a client waits for, until a question stands behind it in the log.
    pub awaited_batch: Option<u64>,
    /// A client has begun to wait since the last tick.
    pub has_new_waiter: bool,
    /// They must be asked what they have, at the end of the turn or as soon as the log may grow.
    pub must_be_asked: bool,
    /// A migration to this node waits for their acknowledgements.
    pub is_awaited_by_import: bool,
    /// Why no replica may synchronise now, as a clause. It would lose data that this node lacks.
    pub refusal: Option<&'static str>,
    /// At most one for each kind of replica.
    gaps: Vec<Gap>,
    /// Since when there has been none.
    pub none_since: Option<MonotonicMillis>,
    pub syncs: SyncCounts,
    pub offers: Vec<Offer>,
    pub overflows: Overflows,
}

/// How replicas have synchronised, for INFO.
#[derive(Clone, Copy, Debug, Default)]
pub struct SyncCounts {
    pub full: u64,
    pub partial: u64,
    pub partial_refused: u64,
    /// What this node keeps of its primary's stream during its own full synchronisation, and the most that it has kept.
    pub buffered_bytes: u64,
    pub buffered_peak_bytes: u64,
    /// The part of `buffered_bytes` that is on the disk.
    pub spilled_bytes: u64,
}

impl SyncCounts {
    /// The part of `buffered_bytes` that is in memory.
    pub fn memory_bytes(&self) -> u64 {
        self.buffered_bytes - self.spilled_bytes
    }

    pub fn note_buffered(&mut self, bytes: u64, spilled_bytes: u64) {
        (self.buffered_bytes, self.spilled_bytes) = (bytes, spilled_bytes);
        self.buffered_peak_bytes = self.buffered_peak_bytes.max(bytes);
    }
}

impl Replicas {
    /// A snapshot for replicas begins. Returns its dialect, which is that of the replica that has waited longest.
    pub fn choose_dialect(&mut self) -> Dialect {
        let first = self.in_state(ReplicaState::WaitsForSnapshot).next();
        self.snapshot_dialect = first.map_or(Dialect::default(), |first| first.facts.snapshot_dialect());
        self.snapshot_dialect
    }

    pub fn gap_of(&self, kind: ReplicaKind) -> Option<&Gap> {
        self.gaps.iter().find(|gap| gap.kind == kind)
    }

    pub fn note_gap(&mut self, gap: Gap) {
        self.gaps.retain(|other| other.kind != gap.kind);
        self.gaps.push(gap);
    }

    pub fn get_mut(&mut self, client_id: u64) -> Option<&mut Replica> {
        self.list.iter_mut().find(|replica| replica.client.id == client_id)
    }

    /// The replica that gets its snapshot over this connection.
    pub fn by_snapshot_client(&mut self, client_id: u64) -> Option<&mut Replica> {
        self.list.iter_mut().find(|replica| replica.snapshot_client().id == client_id)
    }

    /// All but the tools that only read.
    pub fn without_readers(&self) -> impl Iterator<Item = &Replica> {
        self.list.iter().filter(|replica| !replica.facts.only_reads())
    }

    /// Whether there is one that is not a tool that only reads.
    pub fn has_any(&self) -> bool {
        self.without_readers().next().is_some()
    }

    pub fn in_state(&self, state: ReplicaState) -> impl Iterator<Item = &Replica> {
        self.list.iter().filter(move |replica| replica.state == state)
    }

    pub fn add(&mut self, replica: Replica) {
        self.none_since = None;
        self.list.push(replica);
    }

    /// Takes a replica out of the list.
    pub fn remove(&mut self, client_id: u64, now: MonotonicMillis) -> Option<Replica> {
        let at = self.list.iter().position(|replica| replica.client.id == client_id)?;
        let replica = self.list.remove(at);
        if self.list.is_empty() {
            self.none_since = Some(now);
        }
        Some(replica)
    }

    /// A replica says what it has. True when it has been waiting for that before it reads on.
    pub fn acked(&mut self, client_id: u64, place: u64, durable: Option<u64>, now: MonotonicMillis) -> bool {
        let Some(replica) = self.get_mut(client_id) else { return false };
        replica.acked = replica.acked.max(Some(place));
        replica.acked_durable = replica.acked_durable.max(durable);
        replica.heard = now;
        replica.state == ReplicaState::HasSnapshot
    }

    /// A replica that has its snapshot asks for the stream, which it keeps until it has loaded that.
    pub fn begin_early_stream(&mut self, client_id: u64) {
        if let Some(replica) = self.get_mut(client_id).filter(|replica| replica.state == ReplicaState::HasSnapshot) {
            // Valkey's second connection takes no stream.
            replica.sync.reads_early |= replica.sync.channel.is_none();
        }
    }

    /// A replica says which data it has, and up to where they are safe.
    pub fn note_safe(&mut self, client_id: u64, copy: CopyId, offset: u64) {
        self.get_mut(client_id).into_iter().for_each(|replica| replica.safe = Some((copy, offset)));
    }

    /// The place of the replica that has been sent least of the log.
    pub fn least_place(&self) -> Option<u64> {
        self.list.iter().filter(|replica| replica.needs_log()).map(|replica| replica.place).min()
    }

    /// Those that do not have all up to `place`. Some may still wait for their first copy.
    pub fn behind(&self, place: u64) -> impl Iterator<Item = &Replica> {
        self.without_readers().filter(move |replica| !replica.has(Some(place)))
    }

    /// Replicas that keep up, as `min-replicas-max-lag` has it.
    pub fn good_count(&self, config: &Config, now: MonotonicMillis) -> usize {
        self.list.iter().filter(|replica| replica.is_good(config, now)).count()
    }

    /// A client waits for the batches of writes up to this number, so the replicas must be asked what they have.
    pub fn await_batch(&mut self, number: u64) {
        self.has_new_waiter = true;
        (self.awaited_batch, self.must_be_asked) = (self.awaited_batch.max(Some(number)), true);
    }

    /// Whether somebody waits: replicas are to be asked what they have.
    pub fn is_awaited(&self) -> bool {
        self.awaited_batch.is_some() || self.is_awaited_by_import
    }

    /// How many replicas have all up to `place`.
    pub fn count_having(&self, place: Option<u64>) -> usize {
        self.list.iter().filter(|replica| replica.has(place)).count()
    }

    /// ROLE's list: address, port and acknowledged place of those that read the log.
    pub fn write_role(&self, reply: &mut Reply<'_>) {
        let online: Vec<&Replica> = self.list.iter().filter(|replica| replica.state.is_online()).collect();
        reply.array(online.len());
        for replica in online {
            reply.array(3);
            reply.bulk(replica.host.as_bytes());
            reply.bulk(replica.facts.port.to_string().as_bytes());
            reply.bulk(replica.acked.unwrap_or(0).to_string().as_bytes());
        }
    }
}

/// What a client asks for that wants to be a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SyncRequest {
    /// SYNC: a snapshot, without a word before it.
    Sync,
    /// PSYNC: go on behind `place` of the history `id`, or a snapshot.
    Psync {
        id: Option<HexId>,
        /// As it was written, for the log.
        id_text: Vec<u8>,
        place: Option<u64>,
        /// The replica is to take over: FAILOVER of its primary.
        takes_over: bool,
    },
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::core_id::CoreId;

    const NOW: MonotonicMillis = MonotonicMillis(1_000_000);

    fn at(id: u64) -> ClientRef {
        ClientRef { core: CoreId::FIRST, index: 0, id }
    }

    fn replica(id: u64, state: ReplicaState) -> Replica {
        Replica { state, ..Replica::waiting(PeerFacts::default(), "127.0.0.1".to_owned(), at(id), NOW) }
    }

    #[test]
    fn a_replica_that_loads_for_long_is_not_late_as_long_as_it_says_something() {
        let later = |seconds: i64| MonotonicMillis(NOW.0 + seconds * 1000);
        for state in [ReplicaState::Online, ReplicaState::HasSnapshot] {
            let loading = replica(1, state);
            assert!(!loading.is_late(later(100), later(99), 60));
            assert!(loading.is_late(later(100), NOW, 60) && !loading.is_late(later(50), NOW, 60));
        }
        assert!(!replica(1, ReplicaState::Receives).is_late(later(100), NOW, 60));
    }

    #[test]
    fn a_replica_has_place_zero_only_when_it_says_so() {
        let mut replicas = Replicas::default();
        replicas.add(replica(1, ReplicaState::HasSnapshot));
        assert_eq!([None, Some(0)].map(|place| replicas.count_having(place)), [1, 0]);
        assert_eq!(replicas.behind(0).count(), 1);
        replicas.acked(1, 0, None, NOW);
        assert_eq!((replicas.count_having(Some(0)), replicas.list[0].acked_durable), (1, None));
    }

    #[test]
    fn a_tool_that_only_reads_neither_counts_nor_is_awaited() {
        let mut replicas = Replicas::default();
        let mut reader = replica(1, ReplicaState::Online);
        reader.facts.role = PeerRole::Reader;
        replicas.add(reader);
        replicas.acked(1, 100, None, NOW);
        assert_eq!([None, Some(100)].map(|place| replicas.count_having(place)), [0, 0]);
        assert_eq!((replicas.good_count(&Config::default(), NOW), replicas.behind(200).count()), (0, 0));
        assert!(!replicas.has_any() && replicas.least_place().is_some(), "the log is kept for it");
    }

    #[test]
    fn replicas_that_lag_do_not_count() {
        let mut replicas = Replicas::default();
        let config = Config { min_replicas_to_write: 1, min_replicas_max_lag: 10, ..Config::default() };
        assert!(replicas.good_count(&config, NOW) == 0);
        replicas.add(replica(1, ReplicaState::Receives));
        assert!(replicas.good_count(&config, NOW) == 0);
        replicas.add(replica(2, ReplicaState::Online));
        assert!(replicas.good_count(&config, NOW.plus(10_000)) == 1);
        assert!(replicas.good_count(&config, NOW.plus(11_000)) == 0);
        replicas.remove(2, NOW);
        assert!(replicas.none_since.is_none());
        replicas.remove(1, NOW);
        assert_eq!(replicas.none_since, Some(NOW));
    }
}
