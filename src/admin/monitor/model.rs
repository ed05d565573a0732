//! What the dashboard and `slotcore top` show: plain values, which the dashboard sends to its page as JSON.
//!
//! Text that comes from a node has passed `text::printable`, so it has no control characters. `page/types.d.ts` of the
//! dashboard repeats these types for the page.

use serde::{Serialize, Serializer};

use super::setup::Setup;
use crate::admin::client::HostPort;
use crate::admin::output::bytes;
use crate::base::leadership::{Condition, DataCopy};
use crate::base::verdict::{Impact, Question, Reason, Verdict};

/// A cluster, or a standalone node with its replicas, at one moment.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Snapshot {
    /// The address that the user has named.
    pub entry: String,
    pub is_cluster: bool,
    /// `None` unless the nodes are a failover group.
    pub group: Option<Group>,
    /// In the order of their first slots. Primaries without slots come last.
    pub shards: Vec<Shard>,
    /// Slots that no node claims. Empty without cluster mode.
    pub unassigned: Vec<Range>,
    pub moves: Vec<Move>,
    /// The most severe first.
    pub findings: Vec<Finding>,
    /// The sum over the primaries that answer. Replicas are left out, since they repeat each write.
    pub load: Load,
    /// Keys of the primaries that answer.
    pub keys: u64,
    /// Clients of all nodes that answer.
    pub clients: u64,
}

impl Snapshot {
    /// Returns all nodes, each primary before its replicas.
    pub fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.shards.iter().flat_map(Shard::nodes)
    }

    /// Returns the node with this [`Node::id`].
    pub fn node(&self, id: &str) -> Option<&Node> {
        self.nodes().find(|node| node.id == id)
    }
}

/// A failover group, as the member with the latest knowledge sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Group {
    pub name: String,
    /// Why no primary takes writes, as a clause. Empty if one does.
    pub outage: String,
    pub has_formed: bool,
    pub epoch: u64,
    /// How many members vote, and how many of those answer.
    pub voters: u64,
    pub voters_up: u64,
    /// Witnesses have no data, so no shard has them.
    pub members: Vec<GroupMember>,
}

impl Group {
    /// Whether enough voters answer to elect a primary.
    pub fn has_majority(&self) -> bool {
        self.voters_up > self.voters / 2
    }
}

/// One member of a failover group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct GroupMember {
    pub host: String,
    pub port: u16,
    pub is_primary: bool,
    pub is_witness: bool,
    /// It answers on the cluster bus.
    pub is_up: bool,
    /// The users that it has unlike most members.
    pub differing_users_count: u64,
}

impl GroupMember {
    pub fn address(&self) -> HostPort {
        HostPort { host: self.host.clone(), port: self.port }
    }
}

/// A primary and its replicas.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Shard {
    pub primary: Node,
    pub replicas: Vec<Node>,
    /// Ascending. Empty without cluster mode.
    pub slots: Vec<Range>,
    /// Follows from `primary`.
    pub service: Service,
}

/// What clients get from a shard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Service {
    #[default]
    Full,
    #[serde(rename = "reads")]
    ReadsOnly,
    /// The primary does not answer the monitor, and no other node says that it is down.
    Unknown,
    #[serde(rename = "none")]
    Nothing,
}

impl Service {
    /// The service of the shard whose primary this is.
    pub fn of(primary: &Node) -> Service {
        match primary.verdict.map(|judged| judged.verdict) {
            // The other nodes send no client to it, or will soon stop.
            _ if primary.status == Status::Failed => Service::Nothing,
            None if primary.status == Status::Suspected => Service::Nothing,
            None => Service::Unknown,
            Some(verdict) if !verdict.allows(Question::Reads) => Service::Nothing,
            Some(verdict) if !verdict.allows(Question::Writes) => Service::ReadsOnly,
            Some(_) => Service::Full,
        }
    }
}

impl Shard {
    /// Returns the primary, and then the replicas.
    pub fn nodes(&self) -> impl Iterator<Item = &Node> {
        std::iter::once(&self.primary).chain(&self.replicas)
    }

    /// Returns the number of slots that the primary serves.
    pub fn slots_count(&self) -> usize {
        slots_count(&self.slots)
    }
}

/// Slots from `first` to `last`, both included.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Range {
    pub first: u16,
    pub last: u16,
}

/// Returns the number of slots in `ranges`.
pub fn slots_count(ranges: &[Range]) -> usize {
    ranges.iter().map(|range| usize::from(range.last - range.first) + 1).sum()
}

/// One server process.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Node {
    /// The id in the cluster. Without cluster mode, the address.
    pub id: String,
    /// The host where the monitor asks the node. Empty if the cluster knows no address.
    pub host: String,
    /// The IP address that the cluster has for it. Empty if there is none.
    #[serde(skip)]
    pub ip: String,
    pub port: u16,
    pub is_replica: bool,
    /// It answers, follows no primary, and has not joined its group. So it is no primary either.
    pub is_joining: bool,
    pub status: Status,
    /// Why there are no `stats`, as a sentence.
    pub problem: Option<String>,
    /// `None` while the node does not answer.
    pub verdict: Option<Judgement>,
    /// `None` while the node does not answer, or is busy.
    pub stats: Option<Stats>,
    /// For a replica that answers.
    pub replication: Option<Replication>,
    /// For a node that answers, with `replication-mode sync`.
    pub sync: Option<SyncSet>,
    /// For a node that answers, and that has the directive `value-compression`.
    pub compression: Option<Compression>,
    /// Empty while the node does not answer.
    #[serde(skip)]
    pub setup: Setup,
}

impl Node {
    /// Returns the node's zone, if it answers and has one.
    pub fn zone(&self) -> Option<&str> {
        Some(self.stats.as_ref()?.zone.as_str()).filter(|zone| !zone.is_empty())
    }

    /// Returns the in-sync set of the node's shard, if the node answers and the shard has one.
    pub fn sync_set(&self) -> Option<&SyncSet> {
        self.sync.as_ref().filter(|set| set.version > 0)
    }

    /// Returns why the node does not do something, if it has said so.
    pub fn reason(&self, question: Question) -> Option<Reason> {
        self.verdict?.verdict.reason(question)
    }

    /// Returns why the node refuses or holds requests against its role, if it does, and whether that concerns reads too.
    pub fn outage(&self) -> Option<(Question, Reason)> {
        let reasons = [Question::Reads, Question::Writes].into_iter().filter_map(|of| Some((of, self.reason(of)?)));
        reasons.into_iter().find(|(_, reason)| reason.impact() == Impact::Outage)
    }

    /// Returns `host:port`.
    pub fn address(&self) -> String {
        format!("{}:{}", self.host, self.port)
    }
}

/// A node's verdict, and where it comes from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Judgement {
    #[serde(rename = "answers")]
    pub verdict: Verdict,
    /// The node has not stated it.
    pub is_inferred: bool,
}

/// One answer of a verdict, as the JSON has it.
#[derive(Serialize)]
struct Answer {
    is_yes: bool,
    reason: Option<&'static str>,
    impact: Option<&'static str>,
    text: String,
}

impl Serialize for Verdict {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let answer = |question| Answer {
            is_yes: self.allows(question),
            reason: self.reason(question).map(Reason::code),
            impact: self.reason(question).map(|reason| reason.impact().name()),
            text: self.describe(question),
        };
        serializer.collect_map(Question::ALL.map(|question| (question.name(), answer(question))))
    }
}

/// The health of a node. Where several apply, the last one counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Status {
    #[default]
    Up,
    /// It reads its data, and refuses most commands.
    Loading,
    /// It runs a slow script and refuses nearly everything, or CLIENT PAUSE holds all requests.
    Busy,
    /// The monitor has just learned of it, and waits for the first reply.
    Connecting,
    /// It does not answer the monitor, or refuses it. The cluster may still reach it.
    Unreachable,
    /// PFAIL: another node does not reach it.
    Suspected,
    /// FAIL: the majority of the primaries does not reach it.
    Failed,
}

/// What a node's INFO says.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Stats {
    /// The program and its version, such as `slotcore 0.1.0` or `Redis 8.8.0`.
    pub server: String,
    /// `availability-zone`; empty if the node has none.
    pub zone: String,
    pub uptime_s: u64,
    pub keys: u64,
    pub clients: u64,
    /// 0 if the node does not say.
    pub clients_max: u64,
    /// `maxmemory`; 0 for no limit.
    pub memory_max_bytes: u64,
    pub memory_policy: String,
    #[serde(flatten)]
    pub process: ProcessMemory,
    /// CPU time per time: 100 is one busy CPU. `None` until there are two replies.
    pub cpu_percent: Option<f64>,
    pub load: Load,
    /// Empty for Redis and Valkey.
    pub cores: Vec<Core>,
    /// The time until the first of its certificates expires. `None` without TLS, or if the node does not say.
    pub certificate_left_s: Option<u64>,
    pub failures: Failures,
    pub bus: BusAuthentication,
}

/// What one guard of a node has done, with its row of the table.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct GuardActions {
    pub name: String,
    /// This and the next three are empty for a guard that only a newer version knows.
    pub effect: &'static str,
    pub cause: &'static str,
    pub directive: &'static str,
    pub remedy: &'static str,
    pub count: u64,
    /// The sum of the waits that it has caused.
    pub delay_us: u64,
    /// Whether it has acted in the last second.
    pub is_active: bool,
}

impl Stats {
    /// Whether the node and a member refuse each other on the bus. A node that names no address may mean a member.
    pub fn fails_authentication(&self) -> bool {
        self.bus.refused_count > 0 && self.failures.bus_refusals.first().is_none_or(|refusal| refusal.is_member)
    }

    /// The memory that the node compares with `maxmemory`.
    pub fn counted_bytes(&self) -> Option<f64> {
        Some(
            self.load.memory_bytes?
                - self.process.memory_accounts.map_or(0.0, |accounts| accounts.uncounted_bytes as f64),
        )
    }
}

/// How a node's peers authenticate on the bus. All 0 if the node does not say.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct BusAuthentication {
    /// Addresses with which a link has failed authentication within the last minute, in either direction.
    pub refused_count: u64,
    /// Members that are admitted without a proof.
    pub unproven_count: u64,
    /// The address of one of them. Empty if the node names none.
    pub first_unproven: String,
}

/// The memory of a node's process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct ProcessMemory {
    /// The limit of the node's cgroup; 0 for none.
    pub container_limit_bytes: u64,
    pub resident_bytes: u64,
    /// `None` if the node does not tell data from work.
    pub memory_accounts: Option<MemoryAccounts>,
}

/// What a node's memory is used for.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct MemoryAccounts {
    pub data_bytes: u64,
    pub work_bytes: u64,
    /// `maxmemory-work`; 0 for no limit.
    pub work_max_bytes: u64,
    /// What does not count against `maxmemory`.
    pub uncounted_bytes: u64,
}

/// The in-sync set of a node's shard, as that node knows it.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct SyncSet {
    /// Why the shard may still lose acknowledged writes. Empty if it cannot, or has no slots.
    pub pending_reason: String,
    /// 0 without a set.
    pub version: u64,
    /// The ids of the nodes, with the primary first.
    pub members: Vec<String>,
    pub is_member: bool,
    /// From when on no acknowledged write is lost, in Unix seconds. 0 before.
    pub since_s: u64,
}

/// What `value-compression` saves on a node, and the time that it has taken since the statistics were reset.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Compression {
    /// Whether the directive is `yes`. Values stay compressed after it is turned off.
    pub is_on: bool,
    /// The values that are compressed now.
    pub values: u64,
    pub saved_bytes: u64,
    pub dictionaries_bytes: u64,
    pub compression_us: u64,
    pub decompression_us: u64,
    pub training_us: u64,
}

/// What has gone wrong on a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Failures {
    pub has_save_failed: bool,
    pub has_aof_write_failed: bool,
    /// The codes of error replies, each with its count since the statistics were reset. Redirections are left out.
    pub errors: Vec<(String, u64)>,
    /// The guards that have acted since then.
    pub guards: Vec<GuardActions>,
    /// The first of the addresses in [`BusAuthentication::refused_count`].
    #[serde(skip)]
    pub bus_refusals: Vec<BusRefusal>,
    #[serde(skip)]
    pub set_aside: SetAside,
}

/// The copies of data that a node has set aside.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SetAside {
    /// Also of those that INFO does not list.
    pub count: u64,
    /// From the oldest to the newest.
    pub listed: Vec<SetAsideFolder>,
}

/// One of these copies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SetAsideFolder {
    /// The path on the node's host. It may have any byte.
    pub folder: Vec<u8>,
    /// The word in INFO, such as `full-sync`.
    pub reason: String,
    pub bytes: u64,
}

/// A link on the bus that has failed authentication.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BusRefusal {
    pub ip: String,
    pub bus_port: u64,
    /// The other node has refused this one.
    pub is_by_peer: bool,
    /// The node has dialled the address, and a member has answered.
    pub is_member: bool,
    /// The word in INFO, such as `other-secret`.
    pub cause: String,
}

/// The values of the charts, over the last second. `None` means that there is nothing to measure.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct Load {
    /// Without the commands of monitoring and administration.
    pub requests_per_s: Option<f64>,
    /// The mean time that the node has spent on one of these requests.
    pub command_us: Option<f64>,
    /// The round trip of the monitor's PING. For several nodes, the longest.
    pub ping_us: Option<f64>,
    pub memory_bytes: Option<f64>,
    /// Reads of keys, whether they exist or not.
    pub lookups_per_s: Option<f64>,
    /// The share of the reads that found their key, from 0 to 1.
    pub hit_ratio: Option<f64>,
    pub evictions_per_s: Option<f64>,
    /// Error replies, without redirections. The total includes the replicas.
    pub errors_per_s: Option<f64>,
    /// What the node has received and sent.
    pub network_bytes_per_s: Option<f64>,
    /// The mean time that replies have waited for the in-sync set. For several nodes, the longest.
    pub sync_wait_us: Option<f64>,
}

/// One core of a slotcore node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct Core {
    pub busy_percent: f64,
    pub slots: u64,
    pub keys: u64,
    pub clients: u64,
    pub memory_bytes: u64,
}

/// How a replica follows its primary.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Replication {
    pub is_link_up: bool,
    /// A full synchronisation is running.
    pub is_syncing: bool,
    pub full_sync: FullSync,
    /// How far it has got in the stream. `None` if it has had no link since its start, so that it may have no data.
    pub offset: Option<u64>,
    /// Bytes of the stream that the replica lacks. `None` if the link is down, or the primary does not answer.
    pub lag_bytes: Option<u64>,
    /// The age of the oldest of these bytes, in whole seconds. If the link is down, for how long it has been.
    pub lag_s: Option<u64>,
    /// What decides whether it may be promoted.
    pub data: Option<DataCopy>,
}

impl Replication {
    /// Whether the replica has stopped at a command that it could not apply.
    pub fn is_halted(&self) -> bool {
        self.data.is_some_and(|data| data.condition == Condition::Halted)
    }

    /// Whether the replica has loaded the snapshot, and applies the writes that have waited meanwhile.
    pub fn is_catching_up(&self) -> bool {
        self.is_link_up && self.full_sync.buffered_bytes > 0 && !self.is_halted()
    }
}

/// How far a replica's full synchronisation has got. All 0 if none runs, or the replica does not say.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct FullSync {
    /// What has arrived of the snapshot.
    pub received_bytes: u64,
    /// 0 if the primary sends the snapshot while it makes it.
    pub total_bytes: u64,
    /// `None` until the replica loads the snapshot.
    pub loaded_percent: Option<u64>,
    /// The writes since the snapshot that wait on the replica. It applies them after the load, with its link up.
    pub buffered_bytes: u64,
    /// The part of `buffered_bytes` that is on its disk.
    pub spilled_bytes: u64,
}

impl FullSync {
    /// `1.50 MiB received`, `1.50 MiB of 3.00 MiB received`, `40 % loaded`.
    pub fn progress(&self) -> String {
        let received = bytes(self.received_bytes as f64);
        match (self.loaded_percent, self.total_bytes) {
            (Some(percent), _) => format!("{percent} % loaded"),
            (None, 0) => format!("{received} received"),
            (None, total_bytes) => format!("{received} of {} received", bytes(total_bytes as f64)),
        }
    }

    /// `12.0 MiB buffered, 10.0 MiB of it on disk`. `None` if no writes wait.
    pub fn buffer(&self) -> Option<String> {
        let buffered = bytes(self.buffered_bytes as f64);
        match (self.buffered_bytes, self.spilled_bytes) {
            (0, _) => None,
            (_, 0) => Some(format!("{buffered} buffered")),
            (_, spilled_bytes) => Some(format!("{buffered} buffered, {} of it on disk", bytes(spilled_bytes as f64))),
        }
    }
}

/// The JSON has only the condition.
impl Serialize for DataCopy {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&format!("{:?}", self.condition).to_lowercase())
    }
}

/// Slots on their way from one primary to another.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Move {
    /// An address, or the id of a node that is not known.
    pub from: String,
    /// As `from`.
    pub to: String,
    pub slots: Vec<Range>,
    /// The slots are open (MIGRATING or IMPORTING), and their keys move one by one. Otherwise they move as a whole.
    pub is_open: bool,
    /// The phase of a move as a whole, in the words of its source. Empty for open slots.
    pub phase: String,
    /// The keys that the target has got, if the nodes say.
    pub keys_moved: Option<u64>,
    /// The keys of the slots, if the nodes say.
    pub keys_total: Option<u64>,
    /// For how long the monitor has seen no progress.
    pub idle_s: u64,
}

/// Something that an operator should know, with the remedy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    pub severity: Severity,
    /// One line: what is wrong, and where.
    pub title: String,
    /// What follows from it, and what to do.
    pub advice: String,
    /// A shell command that mends it, or shows the cause. Words in capitals are for the operator to replace.
    pub command: String,
    /// The command can lose data. `advice` then says which.
    pub can_lose_data: bool,
}

/// Ordered from the most to the least severe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Requests fail, or will soon.
    Critical,
    Warning,
    Note,
}

/// The load in one second of the past.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct Point {
    /// Seconds since the monitor has started.
    pub second: u64,
    pub load: Load,
}
