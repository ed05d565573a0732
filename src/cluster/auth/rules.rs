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
    /// While the peer is a member without `cluster-secret` that has answered at its address.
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
    let is_known = peer.is_member || peer.is_witness && peer.is_listed || is_trusted_by_new_node;
    if !own.is_in_group || evidence.is_entitled || peer.is_at_address && is_known {
        return Ok(Basis::Lasting);
    }
    let cause = if peer.is_witness { Cause::UnlistedWitness } else { Cause::NoPassword };
    evidence.open_user.clone().map(Basis::Open).ok_or(cause)
}

/// Whether a refusal may end as soon as this node has dialled the peer.
pub(super) fn is_provisional(own: Own, peer: Peer) -> bool {
    !peer.is_at_address && (peer.is_member || peer.is_witness || own.is_in_group && !own.has_joined)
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
