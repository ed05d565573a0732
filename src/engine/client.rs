//! A client as commands see it: who it is and what it has set up. The socket side is the runtime's.

use std::fmt;
use std::net::SocketAddr;

use super::accounts::UserId;
use super::caching::Tracking;
use super::call::{Caller, ClientPort, RoutingOptions};
use super::error::CommandError;
use super::fieldsets::Fieldsets;
use super::memory::Charge;
use super::origin::Origin;
use super::spec::{CommandSpec, Group, Keys, Trait};
use super::transaction_queue::Transaction;
use super::watch::WatchedKeys;
use super::write_log::ClientWrites;
use crate::base::client_ref::ClientRef;
use crate::base::clock::MonotonicMillis;
use crate::base::core_id::{CoreId, CoreSet};
use crate::base::hex::HexId;
use crate::base::index_set::IndexSet;
use crate::base::lsn::Lsn;
use crate::base::slot::SlotSet;
use crate::cluster::announced::ClientKind;
use crate::replication::replicas::PeerFacts;
use crate::resp::RespVersion;

/// Where a connection ends: an address or a Unix socket's path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Endpoint {
    Tcp(SocketAddr),
    Unix(String),
}

impl Default for Endpoint {
    /// The address that is not known.
    fn default() -> Endpoint {
        Endpoint::Tcp(([0; 4], 0).into())
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            // Redis prints IPv6 addresses in brackets, as std does.
            Endpoint::Tcp(address) => write!(f, "{address}"),
            Endpoint::Unix(path) => write!(f, "{path}:0"),
        }
    }
}

impl Endpoint {
    /// The endpoint that is shown as exactly this text, if there is one.
    pub fn shown_as(text: &[u8]) -> Option<Endpoint> {
        let text = str::from_utf8(text).ok()?;
        match text.parse() {
            Ok(address) => Some(Endpoint::Tcp(address)).filter(|endpoint| endpoint.to_string() == text),
            Err(_) => Some(Endpoint::Unix(text.strip_suffix(":0")?.to_owned())),
        }
    }

    /// Whether both are shown as the same text. The flow label of an IPv6 address is not shown.
    pub fn is_shown_like(&self, other: &Endpoint) -> bool {
        match (self, other) {
            (Endpoint::Tcp(SocketAddr::V6(one)), Endpoint::Tcp(SocketAddr::V6(other))) => {
                (one.ip(), one.port(), one.scope_id()) == (other.ip(), other.port(), other.scope_id())
            }
            _ => self == other,
        }
    }
}

/// What the other end of a migration is (`cluster::migration`).
#[derive(Clone, Debug)]
pub enum MigrationEnd {
    /// The source of these slots.
    Import { job: HexId, slots: Box<SlotSet> },
    /// The target.
    Export { job: HexId },
}

/// CLIENT REPLY.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum ReplyMode {
    #[default]
    On,
    Off,
    /// The reply to the next command is skipped.
    SkipNext,
    /// The reply to the running command is skipped.
    Skip,
}

impl ReplyMode {
    /// Returns whether the client wants the reply to its next request, and advances to the request after it.
    #[inline]
    pub fn advance(&mut self) -> bool {
        let is_wanted = matches!(self, ReplyMode::On | ReplyMode::Skip);
        *self = match *self {
            ReplyMode::SkipNext => ReplyMode::Skip,
            ReplyMode::Skip => ReplyMode::On,
            same => same,
        };
        is_wanted
    }
}

/// What other clients can see of a client's wait.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum WaitState {
    #[default]
    None,
    /// A pause holds its next request.
    Paused,
    /// It has sent a blocking command, which has not run yet.
    MayBlock,
    /// Its last request has run, and waits.
    Blocked,
}

/// Why a connection ends, for the log and INFO.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CloseReason {
    /// The peer closed or the socket failed.
    Peer,
    /// QUIT, or a protocol error: what is still to send goes out first.
    AfterReply,
    Killed,
    Timeout,
    OutputLimit,
    QueryBufferLimit,
    /// `maxmemory-clients`: all clients together took too much, this one most.
    Evicted,
}

/// What a connection takes besides its buffers: the client, the runtime's side of it, the kernel's not included.
const CLIENT_BYTES: usize = size_of::<Client>() + 512;

/// A connected client of this core.
#[derive(Clone, Default)]
pub struct Client {
    pub id: u64,
    pub index: u32,
    pub peer: Endpoint,
    pub local: Endpoint,
    /// The descriptor's number, as CLIENT LIST shows it.
    pub descriptor: i32,
    pub name: Vec<u8>,
    pub library_name: Vec<u8>,
    pub library_version: Vec<u8>,
    pub db: u16,
    pub resp: RespVersion,
    /// Until it is authenticated, the default user.
    pub user: UserId,
    pub authenticated: bool,
    /// It was authenticated before a RESET. Replies from that time may still wait.
    pub was_authenticated: bool,
    pub port: ClientPort,
    pub is_tls: bool,
    pub is_ipv6: bool,
    pub routing: RoutingOptions,
    pub asking: bool,
    pub no_evict: bool,
    pub no_touch: bool,
    pub bounds_replies: bool,
    pub is_import_source: bool,
    pub monitor: bool,
    pub reply_mode: ReplyMode,
    /// What was queued since MULTI.
    pub transaction: Option<Box<Transaction>>,
    /// CLIENT TRACKING.
    pub tracking: Option<Box<Tracking>>,
    /// HIMPORT PREPARE.
    pub fieldsets: Fieldsets,
    /// Cores on which the client watches keys.
    pub watch_cores: CoreSet,
    pub watched_keys: WatchedKeys,
    /// Channels, patterns and shard channels that it listens to.
    pub subscriptions: [usize; 3],
    /// About the memory that these take on all cores.
    pub subscribed_bytes: usize,
    pub wait: WaitState,
    /// The last request that a pause has held, as the `Traffic::requests_count` before it.
    pub paused_request: Option<u64>,
    /// Its last request may wait for a loan, and later ones may join it (`gate::order`).
    pub is_in_series: bool,
    pub writes: ClientWrites,
    /// What it has said with REPLCONF.
    pub replica_facts: Option<Box<PeerFacts>>,
    /// It is the primary that this node copies.
    pub is_upstream: bool,
    /// It is the other end of a migration of slots.
    pub migration: Option<Box<MigrationEnd>>,
    /// It has said PSYNC or SYNC: it reads the log.
    pub is_replica: bool,
    /// Other cores may know of this client, and are told when it leaves.
    pub has_footprint: bool,
    /// Another client has redirected its invalidations to this one.
    pub is_receiver: bool,
    /// It had subscriptions when its last request began.
    pub was_listening: bool,
    /// Set by handlers and limits; the runtime closes the connection at the end of the turn.
    pub closing: Option<CloseReason>,
    pub created: MonotonicMillis,
    pub last_interaction: MonotonicMillis,
    /// At the last tick it had said nothing for longer than `timeout`.
    pub was_idle: bool,
    pub last_command: Option<&'static CommandSpec>,
    /// Since when the output has been above its soft limit.
    pub output_soft_since: Option<MonotonicMillis>,
    /// Its part in what the core's clients take together; kept while memory is limited.
    pub charge: Charge,
    /// The bytes that had been sent to it at each of the last two ticks that found its socket full.
    pub sent_at_ticks: [u64; 2],
    pub traffic: Traffic,
    pub affinity: Affinity,
}

/// What the runtime reports of a connection's buffers, for CLIENT LIST and INFO.
#[derive(Clone, Copy, Debug, Default)]
pub struct Traffic {
    pub received_bytes: u64,
    pub sent_bytes: u64,
    /// How often bytes have arrived, and how many requests have begun.
    pub reads_count: u64,
    pub requests_count: u64,
    /// The sum of the received and sent bytes when the load of the core was last measured.
    measured_bytes: u64,
    /// Whether the client is listed as active in `Clients`.
    is_active: bool,
    /// Bytes of requests received and not yet run.
    pub query_buffer_bytes: usize,
    /// Capacity beyond that.
    pub query_buffer_free_bytes: usize,
    /// Replies that wait to be sent, or are on their way through the kernel.
    pub output_bytes: usize,
    /// Memory that those replies take.
    pub output_memory_bytes: usize,
    /// Of a replica: what waits for it outside of its connection. Replicas share that memory.
    pub shared_output_bytes: usize,
    /// Largest `query_buffer_bytes` and output in the last seconds.
    pub largest_query_buffer_bytes: usize,
    pub largest_output_bytes: usize,
    /// Requests that run on other cores now.
    pub elsewhere_count: usize,
}

impl Traffic {
    /// Lists the client with this index for the next measurement of the load.
    #[inline(always)]
    pub(super) fn note_activity(&mut self, index: u32, active_clients: &mut IndexSet) {
        if !self.is_active {
            self.list_as_active(index, active_clients);
        }
    }

    /// Does that even if the client has been listed, which may have been on another core.
    #[cold]
    pub(super) fn list_as_active(&mut self, index: u32, active_clients: &mut IndexSet) {
        self.is_active = true;
        active_clients.insert(index);
    }

    /// Returns the bytes that were sent and received since the last call.
    pub fn measure(&mut self) -> u64 {
        self.is_active = false;
        let total_bytes = self.received_bytes + self.sent_bytes;
        total_bytes.saturating_sub(std::mem::replace(&mut self.measured_bytes, total_bytes))
    }
}

impl Client {
    pub fn new(id: u64, index: u32, descriptor: i32, peer: Endpoint, local: Endpoint, now: MonotonicMillis) -> Client {
        Client {
            id,
            index,
            is_ipv6: matches!(peer, Endpoint::Tcp(address) if address.ip().to_canonical().is_ipv6()),
            peer,
            local,
            descriptor,
            created: now,
            last_interaction: now,
            ..Client::default()
        }
    }

    /// The address that it comes from, without the port.
    pub fn host(&self) -> String {
        match &self.peer {
            Endpoint::Tcp(address) => address.ip().to_string(),
            Endpoint::Unix(path) => path.clone(),
        }
    }

    pub fn is_on_unix_socket(&self) -> bool {
        matches!(self.peer, Endpoint::Unix(_))
    }

    pub fn is_local(&self) -> bool {
        match &self.peer {
            Endpoint::Tcp(address) => address.ip().is_loopback(),
            Endpoint::Unix(_) => true,
        }
    }

    /// Bytes that the client takes on all cores: its buffers, watches, subscriptions, tracked prefixes and fieldsets.
    pub fn memory_bytes(&self) -> usize {
        let prefixes_bytes = self.tracking.as_ref().map_or(0, |tracking| tracking.prefixes_bytes);
        let names_bytes = self.subscribed_bytes + prefixes_bytes + self.fieldsets.memory_bytes();
        CLIENT_BYTES + self.buffer_bytes() + self.watched_keys.memory_bytes() + names_bytes
    }

    /// The memory of its input and output as last reported, and of what it has queued since MULTI.
    pub fn buffer_bytes(&self) -> usize {
        let traffic = &self.traffic;
        let queue_bytes = self.transaction.as_ref().map_or(0, |transaction| transaction.memory_bytes());
        traffic.query_buffer_bytes + traffic.query_buffer_free_bytes + traffic.output_memory_bytes + queue_bytes
    }

    /// The database in which its next command will run. A SELECT may be queued before that.
    pub fn db_of_next_command(&self) -> u16 {
        self.transaction.as_ref().and_then(|transaction| transaction.selected_db).unwrap_or(self.db)
    }

    /// The origin of the requests that arrive on this connection. The stream of a primary does not arrive as requests.
    #[inline]
    pub fn origin(&self) -> Origin {
        if self.migration.is_some() { Origin::Migration } else { Origin::Client }
    }

    /// What travels with a request of this client.
    #[inline(always)]
    pub fn caller(&self, core: CoreId) -> Caller {
        Caller {
            client: ClientRef { core, index: self.index, id: self.id },
            user: self.user,
            db: self.db,
            resp: self.resp,
            no_touch: self.no_touch,
            no_evict: self.no_evict,
            bounds_replies: self.bounds_replies,
            asking: self.asking,
            routing: self.routing,
            local: self.is_local(),
            tracks: self.tracks(),
            wants_reply: true,
            is_import_source: self.is_import_source,
            port: self.port,
            kind: self.kind(),
            descriptor: self.descriptor,
            lsn: Lsn::UNKNOWN,
            ..Caller::default()
        }
    }

    /// Which addresses and ports of nodes it is given.
    #[inline]
    pub fn kind(&self) -> ClientKind {
        ClientKind { is_tls: self.is_tls, is_ipv6: self.is_ipv6 }
    }

    /// Whether what it reads now is to be remembered.
    pub fn tracks(&self) -> bool {
        self.tracking.as_ref().is_some_and(|tracking| tracking.remembers())
    }

    /// A request of a client that keeps copies is about to run. CLIENT CACHING is for one command, or one transaction.
    #[cold]
    pub fn note_request(&mut self, spec: &CommandSpec) {
        let is_client_command = spec.group == Group::Connection && spec.sub_name().is_some();
        if let Some(tracking) = &mut self.tracking {
            tracking.has_read |= !matches!(spec.keys, Keys::None) || spec.has(Trait::RunsTransaction);
            if self.transaction.is_none() && !is_client_command && !spec.has(Trait::BeginsTransaction) {
                tracking.caching = false;
            }
        }
    }

    /// A transaction has begun to run, with what CLIENT CACHING was given for it.
    pub fn end_caching(&mut self) {
        if let Some(tracking) = &mut self.tracking {
            tracking.caching = false;
        }
    }

    /// Whether the other end is a node: a replica, the primary, or one side of a slot migration.
    pub fn is_node(&self) -> bool {
        self.is_replica || self.is_upstream || self.migration.is_some()
    }

    /// Whether it listens to anything: in version 2 of the protocol it may then do little else.
    #[inline]
    pub fn is_listening(&self) -> bool {
        self.subscriptions != [0; 3]
    }

    /// Takes over what commands of a transaction have set on a copy of this client.
    pub fn take_over(&mut self, copy: Client) {
        let Client { name, library_name, library_version, db, resp, authenticated, routing, .. } = copy;
        (self.name, self.library_name, self.library_version) = (name, library_name, library_version);
        (self.db, self.resp, self.authenticated, self.routing) = (db, resp, authenticated, routing);
        (self.user, self.is_import_source) = (copy.user, copy.is_import_source);
        (self.no_evict, self.no_touch, self.reply_mode) = (copy.no_evict, copy.no_touch, copy.reply_mode);
        self.bounds_replies = copy.bounds_replies;
        self.fieldsets = copy.fieldsets;
    }

    /// Whether INFO and CLIENT LIST count it as blocked.
    pub fn shows_as_blocked(&self) -> bool {
        matches!(self.wait, WaitState::Paused | WaitState::Blocked) && !self.is_gone()
    }

    /// Whether it has been closed. It is removed some turns later.
    pub fn is_gone(&self) -> bool {
        self.closing.is_some_and(|reason| reason != CloseReason::AfterReply)
    }

    /// Whether its last request may wait for ever.
    pub fn may_be_blocked(&self) -> bool {
        matches!(self.wait, WaitState::MayBlock | WaitState::Blocked)
    }

    /// The flags column of CLIENT LIST.
    pub fn flags_text(&self) -> String {
        let flags = [
            (self.is_replica && !self.monitor, 'S'),
            (self.is_upstream, 'M'),
            (self.monitor, 'O'),
            (self.is_listening(), 'P'),
            (self.transaction.is_some(), 'x'),
            (self.tracking.is_some(), 't'),
            (self.tracking.as_ref().is_some_and(|tracking| tracking.broken_redirect), 'R'),
            (self.tracking.as_ref().is_some_and(|tracking| tracking.bcast), 'B'),
            (self.shows_as_blocked(), 'b'),
            (self.closing == Some(CloseReason::AfterReply), 'c'),
            (self.closing == Some(CloseReason::Killed), 'A'),
            (self.is_on_unix_socket(), 'U'),
            (self.routing.is_readonly(), 'r'),
            (self.no_evict, 'e'),
            (self.no_touch, 'T'),
            (self.is_import_source, 'I'),
            (matches!(self.migration.as_deref(), Some(MigrationEnd::Import { .. })), 'i'),
            (matches!(self.migration.as_deref(), Some(MigrationEnd::Export { .. })), 'E'),
        ];
        let text: String = flags.into_iter().filter_map(|(is_set, letter)| is_set.then_some(letter)).collect();
        if text.is_empty() { "N".to_owned() } else { text }
    }

    /// The capa column of CLIENT LIST.
    pub fn capabilities_text(&self) -> &'static str {
        if self.routing.follows_redirects() { "r" } else { "" }
    }

    /// RESET: everything but the connection itself as it was after the accept.
    pub fn reset(&mut self, authenticated: bool) {
        self.name.clear();
        self.db = 0;
        self.resp = RespVersion::V2;
        self.was_authenticated |= self.authenticated;
        (self.user, self.authenticated) = (UserId::DEFAULT, authenticated);
        self.routing.set_readonly(false);
        self.asking = false;
        self.no_evict = false;
        self.bounds_replies = false;
        self.no_touch = false;
        self.monitor = false;
        self.transaction = None;
        self.tracking = None;
        self.fieldsets.discard_all();
        self.watch_cores = CoreSet::default();
        self.watched_keys.clear();
        self.subscriptions = [0; 3];
        self.subscribed_bytes = 0;
        self.reply_mode = ReplyMode::On;
    }
}

/// Checks a connection or library name: printable, no spaces. `what` it is stands in the error.
pub fn check_name(name: &[u8], what: &[u8]) -> Result<(), CommandError> {
    if name.iter().all(|b| (b'!'..=b'~').contains(b)) {
        return Ok(());
    }
    Err(CommandError::quoting("ERR ", what, " cannot contain spaces, newlines or special characters."))
}

/// After so many samples in a row with keys of one core, a client counts as using only that core.
const STREAK_MIN: u8 = 32;

/// Finds out whether all keys of a client are on one core.
#[derive(Clone, Copy, Debug, Default)]
pub struct Affinity {
    core: CoreId,
    streak: u8,
}

impl Affinity {
    /// Takes a sample: a request of the client has gone to this core.
    #[inline]
    pub fn note(&mut self, core: CoreId) {
        *self = Affinity { core, streak: if core == self.core { self.streak.saturating_add(1) } else { 0 } };
    }

    /// The core of all recent keys, if there is one.
    pub fn core(self) -> Option<CoreId> {
        (self.streak >= STREAK_MIN).then_some(self.core)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_of_several_cores_give_no_affinity() {
        let mut affinity = Affinity::default();
        (0..1000).for_each(|sample| affinity.note(CoreId::new(sample / 20 % 2)));
        assert_eq!(affinity.core(), None);
        (0..1000).for_each(|_| affinity.note(CoreId::new(3)));
        assert_eq!(affinity.core(), Some(CoreId::new(3)));
    }
}
