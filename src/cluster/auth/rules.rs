//! Who is admitted on a link. Pure: `facts` gathers what the rules need.
//!
//! A group asks for a proof. So does a cluster with a password, and a node in protected mode if the peer is on another host.
//!
//! | A peer is admitted if it | So that |
//! |---|---|
//! | Has its key: the group's, or its own that this node has stored | Addresses and passwords can change |
//! | May replicate: by a password, by a certificate, or because anybody may | New nodes join |
//! | Is a member, and one end lacks the key. It must answer at its address, or in a cluster be silent there | Redis stays in |
//! | Answers at the address of a `CLUSTER MEET`, or is a witness at a listed address | It needs no password |
//! | Comes to a new node: one that is alone without slots, or that would follow this member of a group | An invitation works |
//! | Comes to a cluster with a password, while a member asks for none | Mixed clusters work |
//!
//! An address counts only if this node has dialled it. The source address of a connection says nothing behind a NAT, or
//! on a host with several nodes.
//!
//! With `cluster-secret`, a peer must also have that secret. A member that has none stays in while it answers at its
//! address, so that the secret can be turned on and off node by node. A cluster without a secret takes neither the key nor the id
//! of a peer that has one, so that a copy of a volume is set apart by its own secret.

use super::credentials::Evidence;
use super::refusals::Cause;

/// What this node is, for one link.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Own {
    pub has_secret: bool,
    pub is_in_group: bool,
    pub has_joined: bool,
    pub is_witness: bool,
    /// It is a node of a cluster that asks strangers for a password now.
    pub wants_password: bool,
    /// It is a node of a cluster in protected mode, and the peer is on another host.
    pub is_protected: bool,
}

impl Own {
    /// Whether it is a node of a cluster that refuses strangers.
    fn guards_cluster(self) -> bool {
        self.wants_password || self.is_protected
    }

    /// Why this node of a cluster refuses a stranger.
    pub fn cause_for_stranger(self) -> Cause {
        match () {
            () if self.has_secret => Cause::NoSecret,
            () if self.wants_password => Cause::NotInvited,
            () => Cause::ProtectedMode,
        }
    }
}

/// What this node knows of the other end, and what that claims.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Peer {
    /// Its id is that of a voter, or outside of a formed group that of any known node. And it shows no other key than the stored one.
    pub is_member: bool,
    /// In a cluster: this node has stored no key of that member.
    pub is_keyless: bool,
    /// That member does not answer at its address.
    pub is_silent: bool,
    /// It has answered on a link that this node has dialled.
    pub is_at_address: bool,
    /// That address is in `group-members`.
    pub is_listed: bool,
    /// In a cluster: this node is meeting that address.
    pub is_invited: bool,
    /// That member has answered at its address, and asks nobody for a proof. Its own links may lack the handshake.
    pub is_unproven: bool,
    pub has_secret: bool,
    pub has_joined: bool,
    pub is_witness: bool,
}

/// How long an admission holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Basis {
    /// For the life of the link.
    Lasting,
    /// While anybody may replicate as this user.
    Open(Vec<u8>),
    /// While [`admits_without_handshake`] says so.
    NoHandshake,
    /// The other end is this process, which has dialled its own address. A stranger can pass bytes between the two ends,
    /// so only pings and pongs count.
    Myself,
}

/// Judges a peer that has made the handshake. `would_follow` is true if this node would replicate from it.
///
/// # Errors
/// Why it is refused.
pub(super) fn judge(own: Own, peer: Peer, evidence: &Evidence, would_follow: bool) -> Result<Basis, Cause> {
    if evidence.secret.is_none() {
        check_without_secret(own, peer)?;
    }
    let is_trusted_by_new_node =
        own.is_in_group && !own.has_joined && (own.is_witness || peer.has_joined && would_follow);
    let is_known = peer.is_member || peer.is_invited || peer.is_witness && peer.is_listed || is_trusted_by_new_node;
    let is_set_apart = !own.is_in_group && peer.has_secret && !own.has_secret;
    let is_entitled = evidence.has_login || !is_set_apart && (evidence.has_key || peer.is_keyless && peer.is_silent);
    if !(own.is_in_group || own.guards_cluster()) || is_entitled || peer.is_at_address && is_known {
        return Ok(Basis::Lasting);
    }
    let cause = match () {
        () if !own.is_in_group => own.cause_for_stranger(),
        () if peer.is_witness => Cause::UnlistedWitness,
        () => Cause::NoPassword,
    };
    evidence.open_user.clone().filter(|_| !own.is_protected).map(Basis::Open).ok_or(cause)
}

/// Whether the packets of a link that a node of a cluster has opened count without a handshake.
pub(super) fn admits_without_handshake(own: Own, peer: Peer) -> bool {
    match own.has_secret {
        true => peer.is_unproven,
        false => !own.guards_cluster() || peer.is_keyless && (peer.is_silent || peer.is_unproven),
    }
}

/// Whether a refusal may end as soon as this node has dialled the peer. `is_inviting` is true during a `CLUSTER MEET`.
pub(super) fn is_provisional(own: Own, peer: Peer, is_inviting: bool) -> bool {
    let expects_strangers = own.is_in_group && !own.has_joined || own.guards_cluster() && is_inviting;
    !peer.is_at_address && (peer.is_member || peer.is_witness || expects_strangers)
}

/// Judges a peer that has not proved this node's `cluster-secret`.
pub(super) fn check_without_secret(own: Own, peer: Peer) -> Result<(), Cause> {
    match (own.has_secret, peer.has_secret) {
        (false, _) => Ok(()),
        (true, true) => Err(Cause::OtherSecret),
        (true, false) if peer.is_member && peer.is_at_address => Ok(()),
        (true, false) => Err(Cause::NoSecret),
    }
}
