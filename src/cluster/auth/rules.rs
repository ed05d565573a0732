//! Who is admitted on a link. Pure: `mod.rs` gathers the facts.
//!
//! An address counts only if this node has dialled it. The source address of a connection says nothing behind a NAT, or
//! on a host with several nodes.
//!
//! | In a group, a peer is admitted if it | So that |
//! |---|---|
//! | Has the key, or a password or certificate that may replicate | |
//! | Is a voter, and has answered at its address | Members get their first key |
//! | Is a witness, and has answered at a listed address | A witness needs no password |
//! | Has joined a group, and this new node would follow it | A new node needs no users of its own |
//! | May replicate without a password | A group without a password admits everybody |
//!
//! | In a cluster with a password, a peer is admitted if it | So that |
//! |---|---|
//! | Has a password or certificate that may replicate | |
//! | Is a member, and has answered at its address | Passwords can change |
//! | Was dialled by this node, or has answered at the address of a `CLUSTER MEET` | Members can invite any node |
//! | Comes while a member asks for no proof, or while this node is alone and has no slots | Mixed clusters work, and so does an invitation |
//!
//! With `cluster-secret`, a peer must also have that secret. A member that has none stays in while it answers at its
//! address, so that the secret can be turned on and off node by node.

use super::credentials::Evidence;
use super::refusals::Cause;

/// What this node is.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Own {
    pub has_secret: bool,
    pub is_in_group: bool,
    pub has_joined: bool,
    pub is_witness: bool,
    /// It is a node of a cluster that asks strangers for a password now.
    pub wants_password: bool,
}

/// What this node knows of the other end, and what that claims.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Peer {
    /// Its id is that of a voter. Outside of a formed group, that of any known node.
    pub is_member: bool,
    /// It has answered on a link that this node has dialled.
    pub is_at_address: bool,
    /// That address is in `group-members`.
    pub is_listed: bool,
    /// In a cluster: this node has dialled it on this link, or is meeting that address.
    pub is_invited: bool,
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
    let is_trusted_by_new_node = !own.has_joined && (own.is_witness || peer.has_joined && would_follow);
    let is_known = peer.is_member || peer.is_invited || peer.is_witness && peer.is_listed || is_trusted_by_new_node;
    let is_entitled = evidence.has_key || evidence.has_login;
    if !(own.is_in_group || own.wants_password) || is_entitled || peer.is_at_address && is_known {
        return Ok(Basis::Lasting);
    }
    let cause = match () {
        () if !own.is_in_group => Cause::NotInvited,
        () if peer.is_witness => Cause::UnlistedWitness,
        () => Cause::NoPassword,
    };
    evidence.open_user.clone().map(Basis::Open).ok_or(cause)
}

/// Whether the packets of a link that a node of a cluster has opened count without a handshake. `is_unproven_peer` is true if
/// this node has dialled their sender, and has admitted it without a proof.
pub(super) fn admits_without_handshake(own: Own, is_unproven_peer: bool) -> bool {
    if own.has_secret { is_unproven_peer } else { !own.wants_password }
}

/// Whether a refusal may end as soon as this node has dialled the peer. `is_inviting` is true during a `CLUSTER MEET`.
pub(super) fn is_provisional(own: Own, peer: Peer, is_inviting: bool) -> bool {
    let expects_strangers = own.is_in_group && !own.has_joined || own.wants_password && is_inviting;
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
