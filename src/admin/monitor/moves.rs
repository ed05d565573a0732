//! Slots that move between nodes: asks a primary for its part in them, and joins the parts of all primaries.

use std::collections::BTreeMap;

use super::info::Info;
use super::model::{Move, Range};
use super::text::printable;
use crate::admin::client::{Client, Trouble};
use crate::admin::databases;
use crate::admin::reply::Reply;
use crate::admin::topology::KnownNode;
use crate::base::slot::{Slot, SlotSet};
use crate::base::sorting::CompactSort;

/// The keys of more open slots are not counted. Only a broken tool leaves that many.
const COUNTED_SLOTS_MAX: usize = 64;
/// The states of a job that has ended, in slotcore, Valkey and Redis.
const ENDED: [&[u8]; 5] = [b"success", b"failed", b"cancelled", b"completed", b"canceled"];

/// What one primary says of slots that move.
#[derive(Clone, Debug, Default)]
pub struct NodeMoves {
    pub open: Vec<OpenSlot>,
    /// The moves as a whole of which it is the source. `from` and `to` are ids.
    pub exports: Vec<Move>,
}

/// A slot that is MIGRATING or IMPORTING on a node.
#[derive(Clone, Debug)]
pub struct OpenSlot {
    pub slot: Slot,
    /// The id of the source.
    pub from: String,
    /// The id of the target.
    pub to: String,
    pub is_importing: bool,
    /// The keys that this node has in the slot.
    pub keys: Option<u64>,
}

/// Asks one node, and remembers what need not be asked again.
#[derive(Debug, Default)]
pub struct MoveReader {
    /// The node has refused to list its jobs. Asking again would only fill its error statistics and its ACL log.
    is_refused: bool,
    /// For each running job, the keys that its slots had when it was first seen.
    totals: BTreeMap<Vec<u8>, Option<u64>>,
}

impl MoveReader {
    /// Asks the primary `myself` for its open slots and its running exports.
    ///
    /// # Errors
    /// No reply came. Error replies only leave figures out.
    pub fn read(&mut self, client: &mut Client, info: &Info, myself: &KnownNode) -> Result<NodeMoves, Trouble> {
        let own = myself.id.to_string();
        let open = |(slot, other): &(Slot, String), is_importing| {
            let (own, other) = (own.clone(), printable(other.as_bytes()));
            let (from, to) = if is_importing { (other, own) } else { (own, other) };
            OpenSlot { slot: *slot, from, to, is_importing, keys: None }
        };
        let migrating = myself.migrating.iter().map(|entry| open(entry, false));
        let mut open: Vec<_> = migrating.chain(myself.importing.iter().map(|entry| open(entry, true))).collect();
        if open.len() <= COUNTED_SLOTS_MAX {
            let counts = count_keys(client, info, open.iter().map(|open| open.slot))?;
            open.iter_mut().zip(counts).for_each(|(open, keys)| open.keys = keys);
        }
        Ok(NodeMoves { open, exports: self.read_exports(client, info, &own)? })
    }

    fn read_exports(&mut self, client: &mut Client, info: &Info, own: &str) -> Result<Vec<Move>, Trouble> {
        let Some(command) = jobs_command(info).filter(|_| !self.is_refused) else { return Ok(Vec::new()) };
        let reply = client.raw(command)?;
        self.is_refused =
            matches!(&reply, Reply::Error(text) if text.starts_with(b"ERR") || text.starts_with(b"NOPERM"));
        let mut known = std::mem::take(&mut self.totals);
        let mut exports = Vec::new();
        for job in reply.items() {
            // The first name is that of slotcore and Valkey, the second that of Redis.
            let text = |names: [&str; 2]| names.iter().find_map(|name| job.field(name)).map_or(&[][..], Reply::bytes);
            let phase = text(["state", "state"]);
            if text(["source_node", "source"]) != own.as_bytes() || ENDED.contains(&phase) {
                continue;
            }
            let (name, slots) = (text(["name", "id"]), parse_ranges(text(["slot_ranges", "slots"])));
            let keys_total = match known.remove(name) {
                Some(total) => total,
                None => count_keys(client, info, slots.iter())?
                    .into_iter()
                    .try_fold(0_u64, |sum, keys| sum.checked_add(keys?)),
            };
            self.totals.insert(name.to_vec(), keys_total);
            exports.push(Move {
                from: own.to_owned(),
                to: printable(text(["target_node", "dest"])),
                slots: ranges_of(&slots),
                phase: printable(phase),
                keys_moved: job.field("sent_keys").and_then(Reply::count),
                keys_total,
                ..Move::default()
            });
        }
        Ok(exports)
    }
}

/// Returns the command that lists the moves as a whole, if this version of the server has one.
fn jobs_command(info: &Info) -> Option<&'static [&'static [u8]]> {
    let (program, version) = info.server();
    let version: Vec<u32> = version.split('.').map_while(|part| part.parse().ok()).collect();
    match program {
        "slotcore" => Some(&[b"CLUSTER", b"GETSLOTMIGRATIONS"]),
        "Valkey" if version >= vec![9] => Some(&[b"CLUSTER", b"GETSLOTMIGRATIONS"]),
        "Redis" if version >= vec![8, 4] => Some(&[b"CLUSTER", b"MIGRATION", b"STATUS", b"ALL"]),
        _ => None,
    }
}

/// Returns the number of keys in each of `slots`, in all databases that `info` names; `None` where the node refuses to say.
///
/// # Errors
/// No reply came.
pub fn count_keys(
    client: &mut Client,
    info: &Info,
    slots: impl Iterator<Item = Slot>,
) -> Result<Vec<Option<u64>>, Trouble> {
    let request = |slot: Slot| vec![b"CLUSTER".to_vec(), b"COUNTKEYSINSLOT".to_vec(), slot.to_string().into_bytes()];
    let requests: Vec<_> = slots.map(request).collect();
    let mut sums: Vec<_> = client.pipeline(&requests)?.iter().map(Reply::count).collect();
    for (db, _) in info.databases().into_iter().filter(|(db, _)| *db != 0 && !requests.is_empty()) {
        let replies = match databases::within(client, db, |client| client.pipeline(&requests)) {
            Err(refusal) if refusal.reply().is_some() => return Ok(vec![None; requests.len()]),
            replies => replies?,
        };
        for (sum, reply) in sums.iter_mut().zip(replies) {
            *sum = sum.zip(reply.count()).map(|(sum, keys)| sum.saturating_add(keys));
        }
    }
    Ok(sums)
}

/// Reads ranges such as `0-5 9-9`, with blanks or commas between them.
fn parse_ranges(text: &[u8]) -> SlotSet {
    let text = String::from_utf8_lossy(text);
    let range = |word: &str| {
        let (first, last) = word.split_once('-').unwrap_or((word, word));
        Some(Slot::checked(first.parse().ok()?)?.get()..=Slot::checked(last.parse().ok()?)?.get())
    };
    text.split([' ', ',']).filter_map(range).flatten().map(Slot::new).collect()
}

/// Returns `slots` as ascending ranges.
pub fn ranges_of(slots: &SlotSet) -> Vec<Range> {
    slots.ranges().map(|(first, last)| Range { first: first.get(), last: last.get() }).collect()
}

/// Returns all moves, with ids in `from` and `to`. The open slots between two nodes make one move, even if only one of
/// the two has them open.
pub fn join<'a>(nodes: impl Iterator<Item = &'a NodeMoves> + Clone) -> Vec<Move> {
    let mut open: Vec<&OpenSlot> = nodes.clone().flat_map(|node| &node.open).collect();
    open.compact_sort_by_key(|&open| (&open.from, &open.to));
    let pairs = open.chunk_by(|one, other| one.from == other.from && one.to == other.to);
    let of_pair = |sides: &[&OpenSlot]| {
        let sum = |only_target: bool| {
            let mut counted = sides.iter().filter(|open| open.is_importing || !only_target);
            counted.try_fold(0_u64, |sum, open| sum.checked_add(open.keys?))
        };
        let has_both_sides = sides.iter().any(|open| open.is_importing) && sides.iter().any(|open| !open.is_importing);
        Move {
            from: sides[0].from.clone(),
            to: sides[0].to.clone(),
            slots: ranges_of(&sides.iter().map(|open| open.slot).collect()),
            is_open: true,
            keys_moved: sum(true).filter(|_| has_both_sides),
            keys_total: sum(false).filter(|_| has_both_sides),
            ..Move::default()
        }
    };
    pairs.map(of_pair).chain(nodes.flat_map(|node| node.exports.iter().cloned())).collect()
}
