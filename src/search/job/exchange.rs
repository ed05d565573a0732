//! Gives this node's catalog to other primaries, and gets theirs.
//!
//! ```text
//! request   FT._DEFINE, update, id of the sender, full digest of its catalog
//! reply     1 + the time up to which FLUSHALL has asked to drop names, or 0; then an update, unless both catalogs are equal
//! ```
//!
//! The first request has only the latest change, because mostly nothing else differs. A node refuses a sender that it does not
//! know, so nothing passes between two clusters through a node that was reset.
//!
//! FLUSHALL drops indexes, but in a cluster it reaches one shard at a time. They are dropped when every shard was flushed.

use super::port::{Member, Port, Round, Topology};
use crate::base::hex::HexId;
use crate::resp::write_request;
use crate::search::catalog::Update;
use crate::search::codec::{Reader, put_number};

/// How long a command waits for the catalog of a primary.
const PATIENCE_MS: u64 = 2000;
/// The error of a node that does not know the sender, or not yet.
pub const UNKNOWN_SENDER: &str = "TRYAGAIN this node does not know the sender";

/// What an exchange has brought.
#[derive(Debug, Default)]
pub struct Exchanged {
    /// The encoded catalogs that differ from this node's.
    pub updates: Vec<Vec<u8>>,
    /// The primaries that do not know this node yet.
    pub strangers: Vec<HexId>,
    /// Every other shard was flushed a moment ago, and had the entries up to this time then.
    pub flushed_until_ms: Option<u64>,
    /// This node knows no other primary.
    pub is_alone: bool,
}

/// The reply to FT._DEFINE. `own` is the encoded catalog, unless it is the sender's.
pub fn reply_to_exchange(flushed_until_ms: Option<u64>, own: Option<&[u8]>) -> Vec<u8> {
    let mut reply = Vec::new();
    put_number(flushed_until_ms.map_or(0, |time_ms| time_ms + 1), &mut reply);
    reply.extend_from_slice(own.unwrap_or_default());
    reply
}

/// Exchanges with these primaries, or with all. Those that do not answer get the entries later.
pub(super) async fn exchange(port: &Port, only: Option<Vec<HexId>>, news: Option<Vec<u8>>) -> Exchanged {
    let Topology { own_id, full_digest, own_slots, members, .. } = *port.topology().await;
    let is_asked = |member: &&Member| !member.is_failing && only.as_ref().is_none_or(|ids| ids.contains(&member.id));
    let mut exchanged = Exchanged { is_alone: members.is_empty(), ..Exchanged::default() };
    let sender = [own_id.as_ref().map_or("", HexId::as_str).as_bytes(), &full_digest.to_le_bytes()];
    let news = news.unwrap_or_else(Update::encode_empty);
    let (mut answers, mut differing) = (Vec::new(), Vec::new());
    for (member, answer) in ask(port, members.iter().filter(is_asked).cloned().collect(), &news, &sender).await {
        match answer {
            Ok(bytes) => {
                differing.extend(has_catalog(&bytes).then(|| member.clone()));
                answers.push((member.id, bytes));
            }
            Err(reason) => exchanged.strangers.extend((reason == UNKNOWN_SENDER).then_some(member.id)),
        }
    }
    if !differing.is_empty() {
        ask(port, differing, &port.catalog().await, &sender).await;
    }
    let mut flushes = Vec::new();
    for (id, bytes) in answers {
        let mut reader = Reader(&bytes);
        flushes.extend(reader.number().and_then(|number| number.checked_sub(1)).map(|time_ms| (id, time_ms)));
        exchanged.updates.extend((!reader.0.is_empty()).then(|| reader.0.to_vec()));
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

/// Sends an update to these primaries, with more arguments behind it. Returns each one's answer.
async fn ask(
    port: &Port,
    members: Vec<Member>,
    update: &[u8],
    more: &[&[u8]],
) -> Vec<(Member, Result<Vec<u8>, String>)> {
    if members.is_empty() {
        return Vec::new();
    }
    let mut request = Vec::new();
    write_request(&mut request, [&[b"FT._DEFINE", update][..], more].concat().into_iter());
    let answers =
        port.round(Round { own: None, members: members.clone(), request, patience_ms: Some(PATIENCE_MS) }).await;
    members.into_iter().zip(answers.members).collect()
}

fn has_catalog(reply: &[u8]) -> bool {
    let mut reader = Reader(reply);
    reader.number().is_some() && !reader.0.is_empty()
}
