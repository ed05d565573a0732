//! Gives this node's catalog to other primaries, and gets theirs.
//!
//! ```text
//! request   FT._DEFINE, update
//! reply     1 + the time up to which FLUSHALL has asked to drop names, or 0; then an update, unless both catalogs are equal
//! ```
//!
//! FLUSHALL drops indexes, but in a cluster it reaches one shard at a time. They are dropped when every shard was flushed.

use super::port::{Member, Port, Round, Topology};
use crate::base::hex::HexId;
use crate::resp::write_request;
use crate::search::catalog::Update;
use crate::search::codec::{Reader, put_number};

/// How long a command waits for the catalog of a primary.
const PATIENCE_MS: u64 = 2000;

/// What an exchange has brought.
#[derive(Debug, Default)]
pub struct Exchanged {
    pub updates: Vec<Update>,
    /// Every other shard was flushed a moment ago, and had the entries up to this time then.
    pub flushed_until_ms: Option<u64>,
    /// This node knows no other primary.
    pub is_alone: bool,
}

/// The reply to FT._DEFINE. `own` is the encoded catalog, unless it is that of the request.
pub fn reply_to_exchange(flushed_until_ms: Option<u64>, own: Option<&[u8]>) -> Vec<u8> {
    let mut reply = Vec::new();
    put_number(flushed_until_ms.map_or(0, |time_ms| time_ms + 1), &mut reply);
    reply.extend_from_slice(own.unwrap_or_default());
    reply
}

/// Exchanges with these primaries, or with all. Those that do not answer get the entries later.
pub(super) async fn exchange(port: &Port, only: Option<Vec<HexId>>) -> Exchanged {
    let Topology { own_slots, members, .. } = *port.topology().await;
    let is_asked = |member: &&Member| !member.is_failing && only.as_ref().is_none_or(|ids| ids.contains(&member.id));
    let asked: Vec<Member> = members.iter().filter(is_asked).cloned().collect();
    let mut request = Vec::new();
    write_request(&mut request, [&b"FT._DEFINE"[..], &port.catalog().await].into_iter());
    let answers =
        port.round(Round { own: None, members: asked.clone(), request, patience_ms: Some(PATIENCE_MS) }).await;
    let mut exchanged = Exchanged { is_alone: members.is_empty(), ..Exchanged::default() };
    let mut flushes = Vec::new();
    for (member, bytes) in asked.iter().zip(answers.members).filter_map(|(member, answer)| Some((member, answer.ok()?)))
    {
        let mut reader = Reader(&bytes);
        flushes.extend(reader.number().and_then(|number| number.checked_sub(1)).map(|time_ms| (member.id, time_ms)));
        exchanged.updates.extend(Update::decode(reader.0));
    }
    let flush_of = |member: &Member| flushes.iter().find(|(id, _)| *id == member.id).map(|(_, time_ms)| *time_ms);
    let mut shards = members.iter().filter(|member| !member.slots.is_empty());
    exchanged.flushed_until_ms = shards.try_fold(u64::MAX, |earliest, member| Some(earliest.min(flush_of(member)?)));
    // A node that is joining does not know the shards yet.
    if !exchanged.is_alone && own_slots.is_empty() && members.iter().all(|member| member.slots.is_empty()) {
        exchanged.flushed_until_ms = None;
    }
    exchanged
}
