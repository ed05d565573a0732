//! The primary that this node copies, and the state of the link to it. Core 0 keeps this.

use crate::base::clock::MonotonicMillis;
use crate::config::{Config, DisklessLoad, Primary};

/// The primary, and how far the link to it is.
#[derive(Clone, Debug, Default)]
pub struct Upstream {
    pub host: String,
    pub port: u16,
    pub link: LinkState,
    /// The history that this node has is worth going on with: the primary is asked for what follows it.
    pub resumes: bool,
    /// The data are not what the history says: nobody may go on with it.
    pub is_diverged: bool,
    /// The command at which this node has stopped applying a stream. Kept until the data are replaced.
    pub halt: Option<Halt>,
    /// This node has had this primary's data.
    pub has_synced: bool,
    /// It is to take over from this node (FAILOVER).
    pub takes_over: bool,
    /// Since when there is no link, once there was one.
    pub down_since: Option<MonotonicMillis>,
    /// When something came over the link.
    pub last_io: MonotonicMillis,
    /// The full synchronisation under way.
    pub transfer: Transfer,
    /// The place up to which all cores have applied what came.
    pub applied: u64,
    /// How much has come over this or the last link, and waits to be applied.
    pub aside_bytes: u64,
    /// So much has come during the full synchronisation that this node must apply it before it may lead.
    pub has_large_buffer: bool,
    pub history: LinkHistory,
}

/// What has happened to the link to one primary.
#[derive(Clone, Copy, Debug, Default)]
pub struct LinkHistory {
    /// Attempts to connect: since the link last broke, and in all.
    pub attempts: u64,
    pub total_attempts: u64,
    /// When the link last came up.
    pub up_since: Option<MonotonicMillis>,
    /// The sum of the outages that are over.
    pub down_ms: i64,
}

/// A command of the primary that this node could not apply. Both texts are one line of printable ASCII.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Halt {
    pub command: String,
    pub error: String,
}

impl Halt {
    /// Takes the bytes as they came, and cuts and escapes them for INFO and the log.
    pub fn new(command: &[u8], error: &[u8]) -> Halt {
        let line = |bytes: &[u8], bytes_max: usize| {
            let shown = |byte: &u8| match byte {
                b' '..=b'~' => char::from(*byte).to_string(),
                _ => byte.escape_ascii().to_string(),
            };
            bytes.iter().take(bytes_max).map(shown).collect()
        };
        Halt { command: line(command, 64), error: line(error, 256) }
    }
}

/// How far the link to the primary is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LinkState {
    /// To be made.
    #[default]
    Down,
    /// The socket is being connected.
    Connecting,
    /// From PING to the answer to PSYNC.
    Handshake,
    /// The primary's data are coming, or being loaded.
    Syncing,
    /// The primary's stream is being applied.
    Up,
}

/// How far the data of a full synchronisation have come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Transfer {
    /// 0 while that is not known: the primary sends without saying how much it will be.
    pub total_bytes: u64,
    pub read_bytes: u64,
    /// All has come and is being loaded.
    pub is_loading: bool,
    /// This node's own data are an earlier state of the same history.
    pub is_same_history: bool,
}

/// What the runtime is to do about the primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FollowOrder {
    /// There is another one: make a link to it.
    Begin,
    /// There is none any more.
    End,
}

/// What INFO and ROLE tell of the primary.
#[derive(Clone, Debug)]
pub struct UpstreamFigures {
    pub host: String,
    pub port: u16,
    pub link: LinkState,
    pub down_since: Option<MonotonicMillis>,
    pub last_io: MonotonicMillis,
    pub transfer: Transfer,
    pub halt: Option<Halt>,
    /// Up to where the stream was received and applied; 1 if the data are at no known offset.
    pub received: u64,
    pub applied: u64,
    pub history: LinkHistory,
    /// The moment that all this is of.
    pub now: MonotonicMillis,
}

impl UpstreamFigures {
    /// `master_link_status`.
    pub fn link_status(&self) -> &'static str {
        if self.link == LinkState::Up { "up" } else { "down" }
    }

    /// Whether data are coming, or being loaded.
    pub fn is_syncing(&self) -> bool {
        self.link == LinkState::Syncing
    }

    /// Seconds since something came over the link that stands; -1 without one.
    pub fn silence_s(&self) -> i64 {
        if self.link == LinkState::Up { self.transfer_silence_s() } else { -1 }
    }

    /// Seconds since something came, over whatever link there is.
    pub fn transfer_silence_s(&self) -> i64 {
        (self.now.seconds() - self.last_io.seconds()).max(0)
    }

    /// Seconds since the link came up, while it stands.
    pub fn up_s(&self) -> Option<i64> {
        self.history.up_since.filter(|_| self.link == LinkState::Up).map(|since| self.now.since(since).max(0) / 1000)
    }

    /// Seconds of all outages of the link, the present one included.
    pub fn total_down_s(&self) -> i64 {
        (self.history.down_ms + self.down_since.map_or(0, |since| self.now.since(since).max(0))) / 1000
    }

    /// Seconds without a link; -1 when there never was one.
    pub fn down_s(&self) -> i64 {
        self.down_since.map_or(-1, |since| (self.now.seconds() - since.seconds()).max(0))
    }
}

impl Transfer {
    /// Whether the node serves its old data until the new ones are loaded (`async_loading`). Data of another history may
    /// have nothing to do with the new ones.
    pub fn is_async(&self, config: &Config) -> bool {
        self.is_same_history && config.repl_diskless_load == DisklessLoad::SwapDb
    }

    /// Bytes to come; 0 when that is not known.
    pub fn left_bytes(&self) -> i64 {
        self.total_bytes.cast_signed() - self.read_bytes.cast_signed()
    }

    /// What has come, in percent.
    pub fn percent(&self) -> f64 {
        if self.total_bytes == 0 { 0.0 } else { self.read_bytes as f64 * 100.0 / self.total_bytes as f64 }
    }
}

impl Upstream {
    pub fn new(primary: &Primary, now: MonotonicMillis) -> Upstream {
        Upstream { host: primary.host.clone(), port: primary.port, resumes: true, last_io: now, ..Upstream::default() }
    }

    /// Whether the primary's stream is being applied.
    pub fn is_linked(&self) -> bool {
        self.link == LinkState::Up
    }

    /// Whether this node has halted, and no attempt to synchronise it again is under way.
    pub fn needs_order(&self) -> bool {
        self.halt.is_some() && self.link == LinkState::Down
    }

    /// Whether it is this one.
    pub fn is(&self, host: &str, port: u16) -> bool {
        self.host.eq_ignore_ascii_case(host) && self.port == port
    }

    pub fn figures(&self, place: u64, now: MonotonicMillis) -> UpstreamFigures {
        let known = |place: u64| if self.resumes { place } else { 1 };
        UpstreamFigures {
            host: self.host.clone(),
            port: self.port,
            link: self.link,
            down_since: self.down_since,
            last_io: self.last_io,
            transfer: self.transfer,
            halt: self.halt.clone(),
            received: known(place + self.aside_bytes),
            applied: known(self.applied),
            history: self.history,
            now,
        }
    }
}

impl LinkState {
    /// The word of ROLE.
    pub fn word(self) -> &'static str {
        match self {
            LinkState::Down => "connect",
            LinkState::Connecting => "connecting",
            LinkState::Handshake => "handshake",
            LinkState::Syncing => "sync",
            LinkState::Up => "connected",
        }
    }
}
