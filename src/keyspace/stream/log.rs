//! The entries of a stream in the order of their ids, and what is known about those that were there before.
//!
//! Nodes stand in the order of their own ids, those of their first entries (`nodes`). Consumer groups live beside the log (`groups`)
//! and ask it what they need; the log knows nothing of them.

use super::id::StreamId;
use super::idempotency::{Idempotency, Retention};
use super::node::{Backward, Fields, Forward, Head, Node};
use super::nodes::{NodePlace, Nodes};
use crate::base::sharing::Share;
use crate::keyspace::defragmentation::Mover;
use crate::keyspace::listpack::{Damaged, Listpack};
use crate::keyspace::object::extrapolate;
use crate::keyspace::trail::{Ending, Trail};

/// The most bytes of a node, and of an entry's names and values together, whatever the configuration allows
/// (Redis: STREAM_LISTPACK_MAX_SIZE).
pub const NODE_BYTES_MAX: u64 = 1 << 30;

/// When an entry begins a node of its own: `stream-node-max-bytes` and `stream-node-max-entries`, 0 for no limit.
#[derive(Clone, Copy, Debug)]
pub struct NodeLimits {
    pub bytes: u64,
    pub entries: u64,
}

/// What to cut off the front of a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Trim {
    pub to: Threshold,
    /// Only nodes of which no entry is to stay (`~`).
    pub whole_nodes: bool,
    /// No more entries than that; 0 for no limit.
    pub limit: u64,
}

/// How far a stream is cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Threshold {
    /// So many entries stay.
    Length(u64),
    /// Entries from this id on stay.
    Id(StreamId),
}

/// The entries of a stream.
#[derive(Clone, Debug, Default)]
pub struct Log {
    nodes: Nodes,
    /// Entries that are not deleted.
    length: u64,
    first_id: StreamId,
    last_id: StreamId,
    max_deleted_id: StreamId,
    entries_added: u64,
    /// `None` until the stream uses idempotent ids, or gets its own limits for them.
    idempotency: Option<Box<Idempotency>>,
    trail: Trail<Log>,
}

/// An entry where it lies.
#[derive(Clone, Copy, Debug)]
pub struct Entry<'a> {
    node: &'a Node,
    head: Head,
}

impl<'a> Entry<'a> {
    pub fn id(&self) -> StreamId {
        self.head.id
    }

    /// Names and values, in the order in which they were added.
    pub fn fields(&self) -> Fields<'a> {
        self.node.fields(&self.head)
    }
}

impl Log {
    /// Entries that are not deleted.
    pub fn len(&self) -> u64 {
        self.length
    }

    pub fn is_empty(&self) -> bool {
        self.length == 0
    }

    /// The id of the first entry, zero when there is none.
    pub fn first_id(&self) -> StreamId {
        self.first_id
    }

    /// The greatest id ever given, be its entry there or not.
    pub fn last_id(&self) -> StreamId {
        self.last_id
    }

    /// The greatest id ever deleted by name, zero when none was.
    pub fn max_deleted_id(&self) -> StreamId {
        self.max_deleted_id
    }

    /// Entries ever added.
    pub fn entries_added(&self) -> u64 {
        self.entries_added
    }

    pub fn idempotency(&self) -> Option<&Idempotency> {
        self.idempotency.as_deref()
    }

    /// The idempotent ids, to be changed. `retention` counts only if the stream has had none.
    pub fn idempotency_or_new(&mut self, retention: Retention) -> &mut Idempotency {
        match &mut self.idempotency {
            Some(state) if self.trail.is_open() => state.open_trail(),
            Some(_) => {}
            None => self.trail.add(|log| log.idempotency = None),
        }
        self.idempotency.get_or_insert_with(|| Box::new(Idempotency::new(retention)))
    }

    /// Takes over stored idempotent ids.
    pub fn set_idempotency(&mut self, state: Idempotency) {
        self.idempotency = Some(Box::new(state));
    }

    /// The nodes that a dump writes, with their ids, in order.
    ///
    /// Trimming by id can leave the first node with deleted entries only. It is left out, because Redis 8 refuses it.
    pub fn nodes(&self) -> impl Iterator<Item = (StreamId, &Listpack)> {
        self.nodes.iter().skip(self.nodes.len() - self.stored_nodes_count()).map(|(id, node)| (id, node.listpack()))
    }

    /// The number of [`Log::nodes`].
    pub fn stored_nodes_count(&self) -> usize {
        let is_first_empty = self.nodes.iter().next().is_some_and(|(_, node)| node.live() == 0);
        self.nodes.len() - usize::from(is_first_empty)
    }

    /// The one of [`Log::nodes`] that follows the node with this id, or the first one.
    pub fn node_after(&self, id: Option<StreamId>) -> Option<(StreamId, &Listpack)> {
        let Some(id) = id else { return self.nodes().next() };
        let place = self.nodes.next(self.nodes.at_or_before(id)?)?;
        self.nodes.get(place).map(|(id, node)| (id, node.listpack()))
    }

    /// Takes over nodes from outside, each under its own id; last id and counters are the caller's to set (`set_ids`).
    ///
    /// # Errors
    /// `Damaged`: a listpack is no node, or two have the same id.
    pub fn from_nodes(nodes: impl IntoIterator<Item = (StreamId, Listpack)>) -> Result<Log, Damaged> {
        let mut log = Log::default();
        for (id, listpack) in nodes {
            log.take_node(id, listpack)?;
        }
        log.nodes_taken();
        Ok(log)
    }

    /// As `from_nodes`, one node at a time. `nodes_taken` follows the last. A node with deleted entries only is dropped.
    ///
    /// # Errors
    /// `Damaged`: the listpack is no node, or there is one of this id.
    pub fn take_node(&mut self, id: StreamId, listpack: Listpack) -> Result<(), Damaged> {
        let (id, node) = Node::from_listpack(listpack)?.with_id_before_entries(id);
        if node.live() == 0 {
            return Ok(());
        }
        self.length = self.length.checked_add(node.live()).ok_or(Damaged)?;
        if self.nodes.insert(id, node) { Ok(()) } else { Err(Damaged) }
    }

    /// Frees the first node and returns its id, but still counts its entries. What remains is good only for checking the
    /// counters of a stored stream.
    pub fn forget_first_node(&mut self) -> Option<StreamId> {
        let (base, _) = self.nodes.first_mut()?;
        self.remove_node(base);
        Some(base)
    }

    /// Lets go of most nodes before an id, but still counts their entries. For a copy that is read once, from the
    /// front.
    pub fn forget_before(&mut self, id: StreamId) {
        self.nodes.drop_runs_before(id);
    }

    /// A copy as if all entries had been trimmed, and none deleted by name.
    pub fn without_entries(&self) -> Log {
        let idempotency = self.idempotency.clone();
        Log { last_id: self.last_id, entries_added: self.entries_added, idempotency, ..Log::default() }
    }

    /// All nodes have come.
    pub fn nodes_taken(&mut self) {
        self.find_first();
    }

    /// The id that an entry gets whose client names none: of the time `now_ms`, unless that is not behind the last one.
    /// `None` when the last possible id is taken.
    pub fn next_id(&self, now_ms: u64) -> Option<StreamId> {
        if now_ms > self.last_id.ms { Some(StreamId::new(now_ms, 0)) } else { self.last_id.next() }
    }

    /// Adds an entry; `words` are names and values in turn, at most [`NODE_BYTES_MAX`] bytes of them.
    ///
    /// # Panics
    /// When `id` is not behind the last one: the caller checks that.
    pub fn append<'a>(
        &mut self,
        id: StreamId,
        words: impl ExactSizeIterator<Item = &'a [u8]> + Clone,
        limits: NodeLimits,
    ) {
        assert!(id > self.last_id, "ids only grow");
        let added_bytes: u64 = words.clone().map(|word| word.len() as u64).sum();
        match self.nodes.last_mut() {
            Some((base, last)) if has_room(last, added_bytes, limits) => {
                last.append(base, id, words);
                self.trail.add(move |log| log.node_mut(base).pop(base));
            }
            last => {
                if let Some((_, full)) = last {
                    full.shrink_to_fit();
                }
                let mut node = Node::new(words.clone());
                node.append(id, id, words);
                if self.nodes.insert(id, node) {
                    self.trail.add(move |log| log.remove_node(id));
                }
            }
        }
        self.length += 1;
        self.entries_added = self.entries_added.wrapping_add(1);
        self.last_id = id;
        if self.length == 1 {
            self.first_id = id;
        }
    }

    /// Deletes entries by name; how many were there.
    pub fn delete(&mut self, ids: impl Iterator<Item = StreamId>) -> u64 {
        let (mut deleted, mut lost_first) = (0, false);
        for id in ids {
            if self.delete_one(id) {
                deleted += 1;
                lost_first |= id == self.first_id;
                self.max_deleted_id = self.max_deleted_id.max(id);
            }
        }
        if lost_first {
            self.find_first();
        }
        deleted
    }

    /// A node without entries that are left goes.
    fn delete_one(&mut self, id: StreamId) -> bool {
        let Some(place) = self.nodes.at_or_before(id) else { return false };
        let Some((base, node)) = self.nodes.get_mut(place) else { return false };
        let Some(head) = find(node, base, id) else { return false };
        if node.live() <= 1 {
            self.remove_node(base);
        } else {
            node.toggle_deleted(&head);
            self.trail.add(move |log| log.undelete(base, id));
        }
        self.length = self.length.saturating_sub(1);
        true
    }

    /// Cuts off the front; how many entries went.
    pub fn trim(&mut self, trim: &Trim) -> u64 {
        let mut removed = 0u64;
        loop {
            let second_id = self.nodes.iter().nth(1).map(|(id, _)| id);
            let Some((base, first)) = self.nodes.first_mut() else { break };
            let live = first.live();
            if matches!(trim.to, Threshold::Length(keep) if self.length <= keep) {
                break;
            }
            if trim.limit != 0 && removed.saturating_add(live) > trim.limit {
                break;
            }
            let goes_whole = match trim.to {
                Threshold::Length(keep) => self.length.saturating_sub(live) >= keep,
                // After XSETID, a node may end with a deleted entry whose id is greater than those of the next node.
                Threshold::Id(keep) => {
                    second_id.is_some_and(|id| id <= keep) || first.last_id(base).unwrap_or_default() < keep
                }
            };
            if goes_whole {
                self.remove_node(base);
                self.length = self.length.saturating_sub(live);
                removed += live;
                continue;
            }
            if !trim.whole_nodes {
                let length = self.length;
                let cut = first.delete_front(base, |id, cut| {
                    let goes = match trim.to {
                        Threshold::Length(keep) => length.saturating_sub(cut) > keep,
                        Threshold::Id(keep) => id < keep,
                    };
                    if goes {
                        self.trail.add(move |log| log.undelete(base, id));
                    }
                    goes
                });
                self.length = self.length.saturating_sub(cut);
                removed += cut;
            }
            break;
        }
        if removed > 0 || self.length == 0 {
            self.find_first();
        }
        removed
    }

    /// The ids, in order, that `trim` removes if it may remove only entries up to `end` that `may_go` accepts. It then
    /// works entry by entry, so `~` only brings in the limit, which counts whole nodes.
    pub fn ids_to_trim(&self, trim: &Trim, end: StreamId, may_go: impl Fn(StreamId) -> bool) -> Vec<StreamId> {
        let mut ids = Vec::new();
        for (base, node) in self.nodes.iter() {
            if trim.limit != 0 && (ids.len() as u64).saturating_add(node.live()) > trim.limit {
                break;
            }
            for head in node.forward(base).filter(Head::is_live) {
                let is_short_enough = match trim.to {
                    Threshold::Length(keep) => self.length.saturating_sub(ids.len() as u64) <= keep,
                    Threshold::Id(keep) => head.id >= keep,
                };
                if is_short_enough || head.id > end {
                    return ids;
                }
                if may_go(head.id) {
                    ids.push(head.id);
                }
            }
        }
        ids
    }

    /// Opens the trail, and returns what restores the counters. `None` if it is open already.
    pub(super) fn open_trail(&mut self) -> Option<impl FnOnce(&mut Log) + use<>> {
        let Log { length, first_id, last_id, max_deleted_id, entries_added, .. } = *self;
        self.trail.open().then_some(move |log: &mut Log| {
            *log = Log { length, first_id, last_id, max_deleted_id, entries_added, ..std::mem::take(log) };
        })
    }

    pub(super) fn close_trail(&mut self, ending: Ending) {
        std::mem::take(&mut self.trail).close(self, ending);
        self.idempotency.iter_mut().for_each(|state| state.close_trail(ending));
    }

    /// The node with this id, for a record of the trail.
    fn node_mut(&mut self, base: StreamId) -> &mut Node {
        self.nodes.at_or_before(base).and_then(|place| self.nodes.get_mut(place)).expect("the node is back").1
    }

    /// Takes the deletion of an entry back. After XSETID, entries before it may have had its id.
    fn undelete(&mut self, base: StreamId, id: StreamId) {
        let node = self.node_mut(base);
        let head = node.backward(base).find(|head| head.id == id && !head.is_live()).expect("the entry was deleted");
        node.toggle_deleted(&head);
    }

    fn remove_node(&mut self, base: StreamId) {
        if let Some(node) = self.nodes.at_or_before(base).and_then(|place| self.nodes.remove(place)) {
            self.trail.add(move |log| _ = log.nodes.insert(base, node));
        }
    }

    fn find_first(&mut self) {
        let first = self.range(StreamId::MIN, StreamId::MAX).next();
        self.first_id = first.map_or(StreamId::MIN, |entry| entry.id());
    }

    /// Entries from `start` to `end`, both included.
    pub fn range(&self, start: StreamId, end: StreamId) -> Range<'_> {
        let first = if start > end { None } else { self.nodes.at_or_before(start).or(self.nodes.first()) };
        Range { nodes: &self.nodes, place: first, entries: None, start, end }
    }

    /// Entries from `end` back to `start`, both included.
    pub fn range_back(&self, start: StreamId, end: StreamId) -> RangeBack<'_> {
        let last = if start > end { None } else { self.nodes.at_or_before(end) };
        RangeBack { nodes: &self.nodes, place: last, entries: None, start, end }
    }

    /// The entry of an id, unless it is deleted.
    pub fn get(&self, id: StreamId) -> Option<Entry<'_>> {
        let (base, node) = self.nodes.get(self.nodes.at_or_before(id)?)?;
        find(node, base, id).map(|head| Entry { node, head })
    }

    /// The id of the last entry that is there.
    pub fn last_live_id(&self) -> Option<StreamId> {
        self.range_back(StreamId::MIN, StreamId::MAX).next().map(|entry| entry.id())
    }

    /// Whether a node with entries, or one of the entries, has a greater id than `id`.
    pub fn has_entries_after(&self, id: StreamId) -> bool {
        self.last_live_id().is_some_and(|last| last > id)
            || self.nodes.iter().any(|(base, node)| base > id && node.live() > 0)
    }

    /// Sets what XSETID does; `None` leaves as it is. No entry may have a greater id than `last_id`.
    pub fn set_ids(&mut self, last_id: StreamId, entries_added: Option<u64>, max_deleted_id: Option<StreamId>) {
        // Trimming can leave a node that has only deleted entries. New entries must not get into a node with a greater id.
        while let Some((base, _)) = self.nodes.last_mut().filter(|(base, node)| *base > last_id && node.live() == 0) {
            self.remove_node(base);
        }
        self.last_id = last_id;
        self.entries_added = entries_added.unwrap_or(self.entries_added);
        self.max_deleted_id = max_deleted_id.unwrap_or(self.max_deleted_id);
    }

    /// Whether XDEL has deleted an entry with the id `start` or a greater one. The entries after `start` cannot be counted
    /// by subtraction then.
    pub fn has_gaps_from(&self, start: StreamId) -> bool {
        self.length > 0 && !self.max_deleted_id.is_zero() && start <= self.max_deleted_id
    }

    /// How many entries were added up to `id`. The counters tell that only at both ends of the stream, and at its front only
    /// if XDEL has deleted nothing after `id`. The rules are those of Valkey 9.1.
    pub fn entries_added_up_to(&self, id: StreamId) -> Option<i64> {
        let added = self.entries_added.cast_signed();
        if added == 0 {
            return Some(0);
        }
        if (self.length == 0 && id <= self.last_id) || id == self.last_id {
            return Some(added);
        }
        if id > self.last_id || (!id.is_zero() && id < self.max_deleted_id) {
            return None;
        }
        if self.max_deleted_id.is_zero() || self.max_deleted_id < self.first_id {
            let before_first = added.wrapping_sub(self.length.cast_signed());
            if id < self.first_id {
                return Some(before_first);
            }
            if id == self.first_id {
                return Some(before_first.wrapping_add(1));
            }
        }
        None
    }

    /// Bytes allocated; see `Object::memory_bytes`. Nodes count here, as in Redis, not entries.
    pub fn memory_bytes(&self, samples: usize) -> usize {
        let listpacks = self.nodes.iter().map(|(_, node)| (1, node.listpack().memory_bytes()));
        let idempotency = self.idempotency().map_or(0, Idempotency::memory_bytes);
        extrapolate(listpacks, self.nodes_count(), samples) + self.nodes.memory_bytes() + idempotency
    }

    /// Frees nodes, for `Object::dismantle`.
    pub(super) fn dismantle(&mut self, budget: &mut usize) -> bool {
        while *budget > 0 && self.nodes.dismantle_last() {
            *budget -= 1;
        }
        self.nodes.is_empty() && self.idempotency.as_mut().is_none_or(|state| state.dismantle(budget))
    }

    /// How many nodes there are.
    pub fn nodes_count(&self) -> usize {
        self.nodes.len()
    }

    /// Defragments one part, for `Object::move_part`.
    pub(in crate::keyspace) fn move_part(&mut self, part: usize, mover: &mut Mover<'_>) -> bool {
        self.nodes.move_part(part, mover)
    }
}

impl Share for Log {
    fn share(&mut self) -> Self {
        Log { nodes: self.nodes.share(), idempotency: self.idempotency.clone(), trail: Trail::default(), ..*self }
    }
}

/// Does another entry go into the node?
fn has_room(node: &Node, added_bytes: u64, limits: NodeLimits) -> bool {
    let bytes_max = if limits.bytes == 0 { NODE_BYTES_MAX } else { limits.bytes.min(NODE_BYTES_MAX) };
    let bytes = (node.listpack().total_bytes() as u64).saturating_add(added_bytes);
    bytes < bytes_max && (limits.entries == 0 || node.all() < limits.entries)
}

/// The entry of an id in the node, unless it is deleted.
fn find(node: &Node, base: StreamId, id: StreamId) -> Option<Head> {
    node.forward(base).find(|head| head.is_live() && head.id >= id).filter(|head| head.id == id)
}

/// Entries from the front; see [`Log::range`].
#[derive(Clone)]
pub struct Range<'a> {
    nodes: &'a Nodes,
    /// The next node.
    place: Option<NodePlace>,
    entries: Option<(&'a Node, Forward<'a>)>,
    start: StreamId,
    end: StreamId,
}

impl<'a> Iterator for Range<'a> {
    type Item = Entry<'a>;

    fn next(&mut self) -> Option<Entry<'a>> {
        loop {
            if let Some((node, entries)) = &mut self.entries {
                let start = self.start;
                if let Some(head) = entries.find(|head| head.is_live() && head.id >= start) {
                    return (head.id <= self.end).then_some(Entry { node, head });
                }
            }
            let place = self.place?;
            let (base, node) = self.nodes.get(place).filter(|(base, _)| *base <= self.end)?;
            self.place = self.nodes.next(place);
            self.entries = Some((node, node.forward(base)));
        }
    }
}

/// Entries from the end; see [`Log::range_back`].
#[derive(Clone)]
pub struct RangeBack<'a> {
    nodes: &'a Nodes,
    /// The next node.
    place: Option<NodePlace>,
    entries: Option<(&'a Node, Backward<'a>)>,
    start: StreamId,
    end: StreamId,
}

impl<'a> Iterator for RangeBack<'a> {
    type Item = Entry<'a>;

    fn next(&mut self) -> Option<Entry<'a>> {
        loop {
            if let Some((node, entries)) = &mut self.entries {
                let end = self.end;
                if let Some(head) = entries.find(|head| head.is_live() && head.id <= end) {
                    return (head.id >= self.start).then_some(Entry { node, head });
                }
            }
            let place = self.place?;
            let (base, node) = self.nodes.get(place)?;
            // What stands before a node that begins at or before the start is before the start, too.
            self.place = if base <= self.start { None } else { self.nodes.previous(place) };
            self.entries = Some((node, node.backward(base)));
        }
    }
}
