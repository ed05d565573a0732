//! Why links are refused, and the recent refusals for the log and for INFO.

use std::fmt;

use crate::base::repeats::Repeats;

/// A refusal is shown for so long after its last attempt.
const SHOWN_MS: u64 = 60_000;
/// A provisional refusal is reported only if it has lasted so long. Most end within a tick.
const PROVISIONAL_MS: u64 = 2000;
/// The refusals of so many addresses are kept.
const REFUSALS_MAX: usize = 64;

/// Why one end of a link refuses the other. The numbers are those on the bus.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// A message was damaged, out of order, or made for another link. Also a cause of a later release.
    BadHandshake = 0,
    OtherGroup = 1,
    NoPassword = 2,
    UnlistedWitness = 3,
    EarlierRelease = 4,
    NoSecret = 5,
    OtherSecret = 6,
    NotInvited = 7,
    OtherCluster = 8,
    ProtectedMode = 9,
}

/// Each cause with its word in INFO, and its explanation.
const CAUSES: [(Cause, &str, &str); 10] = [
    (Cause::BadHandshake, "bad-handshake", "the handshake is not valid"),
    (Cause::OtherGroup, "other-group", "the two nodes belong to different groups, or to a group and a cluster"),
    (
        Cause::NoPassword,
        "no-password",
        "a new member needs a password or a certificate with which it may replicate. Check masteruser and masterauth",
    ),
    (
        Cause::UnlistedWitness,
        "unlisted-witness",
        "a witness needs the group's password, or its address in the group-members of all members",
    ),
    (
        Cause::EarlierRelease,
        "earlier-release",
        "it runs a slotcore before 0.15. Upgrade all nodes to 0.15 first, or stop all of them and then upgrade",
    ),
    (Cause::NoSecret, "no-secret", "only one of the two nodes has a cluster-secret"),
    (Cause::OtherSecret, "other-secret", "the two nodes have different values of cluster-secret"),
    (
        Cause::NotInvited,
        "not-invited",
        "a new node, or a copy of a member, needs the cluster's password in plain text, such as masterauth. Or, only if it \
         belongs to this cluster, send a member CLUSTER MEET with its address",
    ),
    (
        Cause::OtherCluster,
        "other-cluster",
        "the two nodes belong to different clusters that claim the same slots, so their meeting could erase keys. Check the \
         address of CLUSTER MEET. To move a node, first remove it with slotcore cluster del-node",
    ),
    (
        Cause::ProtectedMode,
        "protected-mode",
        "a node in protected mode admits no new node from another host. Give all nodes a password, or send that node CLUSTER \
         MEET with the new node's address",
    ),
];

impl Cause {
    pub(super) fn of_code(code: u8) -> Cause {
        CAUSES.get(usize::from(code)).map_or(Cause::BadHandshake, |row| row.0)
    }

    /// The word for it in INFO.
    pub fn name(self) -> &'static str {
        CAUSES[self as usize].1
    }

    /// A clause for the log.
    pub fn explanation(self) -> &'static str {
        CAUSES[self as usize].2
    }
}

/// The last failed handshake with one address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    pub ip: String,
    pub bus_port: u16,
    pub cause: Cause,
    /// The other node has refused this one.
    pub is_by_peer: bool,
    /// This node has dialled the address, and a member has answered. Otherwise the refusal says nothing about this node's health.
    pub is_member: bool,
}

/// The value of a line of INFO.
impl fmt::Display for Refusal {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let refuser = if self.is_by_peer { "peer" } else { "myself" };
        let (ip, port, member, cause) = (&self.ip, self.bus_port, u8::from(self.is_member), self.cause.name());
        write!(out, "ip={ip},bus_port={port},member={member},refused_by={refuser},cause={cause}")
    }
}

/// Times are monotonic milliseconds.
struct Entry {
    refusal: Refusal,
    first_ms: u64,
    last_ms: u64,
    is_reported: bool,
}

/// The refusals of the last minute, the oldest first.
#[derive(Default)]
pub(super) struct Refusals {
    entries: Vec<Entry>,
    repeats: Repeats,
}

impl Refusals {
    /// Keeps a refusal, and logs it once a minute. Returns false if it is provisional and has not lasted yet.
    pub fn note(&mut self, now_ms: u64, mut refusal: Refusal, is_provisional: bool) -> bool {
        let before = self.take(&refusal.ip, refusal.bus_port);
        // The links of both directions fail in turn.
        refusal.is_member |= before.as_ref().is_some_and(|entry| entry.refusal.is_member);
        let first_ms = before.as_ref().map_or(now_ms, |entry| entry.first_ms);
        let was_reported = before.is_some_and(|entry| entry.is_reported);
        let is_reported = was_reported || !is_provisional || now_ms >= first_ms + PROVISIONAL_MS;
        if is_reported {
            let node = format!("node at {} with the bus port {}", refusal.ip, refusal.bus_port);
            let what = if refusal.is_by_peer {
                format!("The {node} refuses this node")
            } else {
                format!("Refusing the {node}")
            };
            self.repeats.warn(now_ms, &format!("{what}: {}", refusal.cause.explanation()));
        }
        if self.entries.len() == REFUSALS_MAX {
            self.entries.remove(0);
        }
        self.entries.push(Entry { refusal, first_ms, last_ms: now_ms, is_reported });
        is_reported
    }

    /// A handshake with this address has succeeded.
    pub fn end(&mut self, ip: &str, bus_port: u16) {
        self.take(ip, bus_port);
    }

    /// Forgets the refusals that have not been repeated.
    pub fn tick(&mut self, now_ms: u64) {
        self.entries.retain(|entry| now_ms < entry.last_ms + if entry.is_reported { SHOWN_MS } else { PROVISIONAL_MS });
    }

    /// Why the last link with this address was refused, if that was within the last minute.
    pub fn cause_at(&self, ip: &str, bus_port: u16) -> Option<Cause> {
        self.entries
            .iter()
            .map(|entry| &entry.refusal)
            .find(|it| it.ip == ip && it.bus_port == bus_port)
            .map(|it| it.cause)
    }

    /// Those between members come first.
    pub fn reported(&self) -> Vec<Refusal> {
        let all = || self.entries.iter().filter(|entry| entry.is_reported).map(|entry| &entry.refusal);
        all().filter(|it| it.is_member).chain(all().filter(|it| !it.is_member)).cloned().collect()
    }

    fn take(&mut self, ip: &str, bus_port: u16) -> Option<Entry> {
        let place =
            self.entries.iter().position(|entry| entry.refusal.ip == ip && entry.refusal.bus_port == bus_port)?;
        Some(self.entries.remove(place))
    }
}
