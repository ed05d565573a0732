//! Consumer groups of a stream: how far each has read, who its consumers are, and which entries wait to be acknowledged.
//!
//! A pending entry stands once in its group, by id, and names its consumer by a small number; each consumer has the set of
//! its own ids. Both are changed together and only here. An entry that XNACK has released has no consumer.

use std::collections::{BTreeMap, BTreeSet};

use slab::Slab;

use super::id::StreamId;
use super::id_map::{IdMap, IdSet};
use super::log::Log;
use super::references::References;
use crate::base::sharing::Share;
use crate::keyspace::defragmentation::Mover;
use crate::keyspace::object::extrapolate;
use crate::keyspace::trail::{Ending, Trail};

/// Up to so many groups, asking each of them about an entry costs less than keeping an index.
const UNINDEXED_GROUPS_MAX: usize = 8;

/// The groups of a stream by name. Most streams have none: that takes no memory.
#[derive(Clone, Debug, Default)]
pub struct Groups(Option<Box<Table>>);

#[derive(Clone, Debug, Default)]
struct Table {
    by_name: BTreeMap<Box<[u8]>, Group>,
    references: Option<Box<References>>,
    trail: Trail<Groups>,
}

/// Tells which groups of a stream still need an entry. The cost does not grow with the number of groups.
pub struct Referrers<'a>(&'a Groups);

impl<'a> Referrers<'a> {
    /// The last id that all groups have read. [`StreamId::MAX`] if there is no group.
    pub fn least_read(&self) -> StreamId {
        let least = match self.index() {
            Some(index) => index.least_read(),
            None => self.0.iter().map(|(_, group)| group.last_id).min(),
        };
        least.unwrap_or(StreamId::MAX)
    }

    /// Whether an entry is pending in any group.
    pub fn is_pending(&self, id: StreamId) -> bool {
        match self.index() {
            Some(index) => index.pending_in(id).next().is_some(),
            None => self.0.iter().any(|(_, group)| group.pending.contains_key(&id)),
        }
    }

    /// The names of the groups in which an entry is pending.
    pub fn pending_in(&self, id: StreamId) -> Vec<&'a [u8]> {
        match self.index() {
            Some(index) => index.pending_in(id).collect(),
            None => self.0.iter().filter(|(_, group)| group.pending.contains_key(&id)).map(|(name, _)| name).collect(),
        }
    }

    fn index(&self) -> Option<&'a References> {
        self.0.0.as_ref()?.references.as_deref()
    }
}

impl Groups {
    pub fn len(&self) -> usize {
        self.0.as_ref().map_or(0, |table| table.by_name.len())
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub fn get(&self, name: &[u8]) -> Option<&Group> {
        self.0.as_ref()?.by_name.get(name)
    }

    pub fn get_mut(&mut self, name: &[u8]) -> Option<&mut Group> {
        let Table { by_name, references, trail } = &mut **self.0.as_mut()?;
        let group = match references {
            Some(references) => references.open(by_name, name)?,
            None => by_name.get_mut(name)?,
        };
        if trail.is_open() && group.trail.open() {
            let position = (group.last_id, group.entries_read);
            group.trail.add(move |group| (group.last_id, group.entries_read) = position);
            let name = name.to_vec();
            trail.on_close(move |groups, ending| {
                groups
                    .get_mut(&name)
                    .into_iter()
                    .for_each(|group| std::mem::take(&mut group.trail).close(group, ending));
            });
        }
        Some(group)
    }

    /// Opens the trail. Returns false if the stream has never had a group, and so has none.
    pub(super) fn open_trail(&mut self) -> bool {
        self.0.as_mut().is_some_and(|table| table.trail.open())
    }

    pub(super) fn close_trail(&mut self, ending: Ending) {
        self.0.as_mut().map(|table| std::mem::take(&mut table.trail)).unwrap_or_default().close(self, ending);
    }

    /// Groups in the order of their names, to be changed while they are loaded. Drops the index of references.
    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut Group> {
        self.0.iter_mut().flat_map(|table| {
            if let Some(mut references) = table.references.take() {
                references.update(&mut table.by_name);
            }
            table.by_name.values_mut()
        })
    }

    /// Prepares questions about the references to entries. With many groups, the first call builds an index, in
    /// O(N log N) for N pending entries.
    pub fn referrers(&mut self) -> Referrers<'_> {
        if let Some(Table { by_name, references, .. }) = self.0.as_deref_mut() {
            match references {
                Some(references) => references.update(by_name),
                None if by_name.len() > UNINDEXED_GROUPS_MAX => *references = Some(Box::new(References::of(by_name))),
                None => {}
            }
        }
        Referrers(self)
    }

    /// Groups in the order of their names.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], &Group)> {
        self.0.iter().flat_map(|table| table.by_name.iter()).map(|(name, group)| (&**name, group))
    }

    /// Adds a group; false when there is one of this name.
    pub fn create(&mut self, name: &[u8], group: Group) -> bool {
        let Table { by_name, references, trail } = &mut **self.0.get_or_insert_default();
        if by_name.contains_key(name) {
            return false;
        }
        if let Some(references) = references {
            references.add(name, &group);
        }
        by_name.insert(name.into(), group);
        let name = name.to_vec();
        trail.add(move |groups| _ = groups.remove(&name));
        true
    }

    /// Removes a group, and returns what is left to be freed.
    pub fn remove(&mut self, name: &[u8]) -> Option<Group> {
        let Table { by_name, references, trail } = &mut **self.0.as_mut()?;
        references.iter_mut().for_each(|references| references.update(by_name));
        let (name, mut group) = by_name.remove_entry(name)?;
        references.iter_mut().for_each(|references| references.remove(&name, &group));
        if trail.is_open() {
            let old = std::mem::take(&mut group);
            trail.add(move |groups| _ = groups.create(&name, old));
        }
        Some(group)
    }

    /// Bytes allocated, about. The first `samples` groups, and as many consumers of each, stand for the others.
    pub fn memory_bytes(&self, samples: usize) -> usize {
        let index = self.0.as_ref().and_then(|table| table.references.as_deref()).map_or(0, References::memory_bytes);
        let groups = self.iter().map(|(name, group)| (1, name.len() + group.memory_bytes(samples)));
        index + extrapolate(groups, self.len(), samples)
    }

    /// Copies all groups if `mover` picks one of their allocations. The nodes of a B-tree cannot move by themselves, so
    /// groups that are too large for one step stay.
    pub(super) fn move_blocks(&mut self, mover: &mut Mover<'_>) {
        const ITEMS_MAX: usize = 1024;
        let Some(table) = self.0.as_mut().filter(|table| table.by_name.len() <= ITEMS_MAX) else { return };
        let groups = &table.by_name;
        let items_count: usize =
            groups.values().map(|group| 1 + group.pending.len() + group.consumers.capacity()).sum();
        let mut picks = |name: &[u8], group: &Group| {
            mover.picks(name.as_ptr(), name.len())
                || mover.picks(group, size_of::<Group>())
                || group.pending.first_key_value().is_some_and(|(_, first)| mover.picks(first, size_of::<Pending>()))
                || group.consumers().any(|one| {
                    mover.picks(one, size_of::<Consumer>()) || mover.picks(one.name.as_ptr(), one.name.len())
                })
        };
        if items_count <= ITEMS_MAX && groups.iter().any(|(name, group)| picks(name, group)) {
            *table = table.clone();
        }
        mover.spend(items_count);
    }

    /// Frees groups, for `Object::dismantle`.
    pub(super) fn dismantle(&mut self, budget: &mut usize) -> bool {
        let Some(table) = &mut self.0 else { return true };
        if table.references.as_mut().is_some_and(|references| !references.dismantle(budget)) {
            return false;
        }
        while let Some(mut first) = table.by_name.first_entry() {
            if !first.get_mut().dismantle(budget) {
                return false;
            }
            first.remove();
        }
        true
    }
}

/// A consumer's number within its group; another consumer may get it once this one is gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConsumerId(u32);

impl ConsumerId {
    /// Stands in a released entry. No consumer has this number.
    const NOBODY: ConsumerId = ConsumerId(u32::MAX);
}

/// An entry that was delivered and not acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pending {
    /// When it was delivered last, in unix milliseconds.
    pub delivered_ms: i64,
    pub deliveries: i64,
    /// Of no use if the entry [is released](Pending::is_released).
    pub consumer: ConsumerId,
}

impl Pending {
    /// Whether XNACK has taken the entry from its consumer. Its time of delivery is 0 then.
    pub fn is_released(&self) -> bool {
        self.consumer == ConsumerId::NOBODY
    }

    /// Whether the entry may be claimed by a consumer that asks for entries which have been idle this long.
    pub fn is_idle_for(&self, min_idle_ms: i64, now_ms: i64) -> bool {
        min_idle_ms <= 0 || self.is_released() || now_ms.saturating_sub(self.delivered_ms) >= min_idle_ms
    }
}

/// The released entries of a group, in the order of their release. Each release draws a higher number.
#[derive(Clone, Debug, Default)]
struct Released {
    by_number: BTreeMap<u64, StreamId>,
    numbers: BTreeMap<StreamId, u64>,
}

#[derive(Clone, Debug)]
pub struct Consumer {
    name: Box<[u8]>,
    /// When it last asked for something, in unix milliseconds.
    pub seen_ms: i64,
    /// When it last got something new, in unix milliseconds; -1 for never.
    pub active_ms: i64,
    pending: IdSet,
}

impl Consumer {
    pub fn name(&self) -> &[u8] {
        &self.name
    }

    /// Ids of the entries that wait for it.
    pub fn pending(&self) -> &IdSet {
        &self.pending
    }
}

/// A consumer group.
#[derive(Clone, Debug, Default)]
pub struct Group {
    /// The last entry that was delivered.
    pub last_id: StreamId,
    /// How many entries of the stream were read, deleted ones included; `None` when that is not known.
    pub entries_read: Option<i64>,
    pending: IdMap<Pending>,
    consumers: Slab<Consumer>,
    by_name: BTreeMap<Box<[u8]>, ConsumerId>,
    released: Released,
    /// The entries that have a consumer, by time of delivery. Only a group that XREADGROUP CLAIM reads has this index.
    by_time: Option<BTreeSet<(i64, StreamId)>>,
    /// While the index of references has this group open: the ids that have entered or left `pending`.
    changed: Option<Vec<StreamId>>,
    trail: Trail<Group>,
}

impl Group {
    pub fn new(last_id: StreamId, entries_read: Option<i64>) -> Group {
        Group { last_id, entries_read, ..Group::default() }
    }

    /// A copy in which only the released entries are pending.
    pub fn without_owned_entries(&self) -> Group {
        let mut copy = Group::new(self.last_id, self.entries_read);
        for consumer in self.consumers() {
            let (id, _) = copy.consumer_or_new(&consumer.name, consumer.seen_ms);
            copy.consumer_mut(id).active_ms = consumer.active_ms;
        }
        self.released().for_each(|id| copy.assign(id, self.pending[&id]));
        copy
    }

    /// Entries that wait to be acknowledged.
    pub fn pending(&self) -> &IdMap<Pending> {
        &self.pending
    }

    /// The released entries, in the order of their release.
    pub fn released(&self) -> impl ExactSizeIterator<Item = StreamId> {
        self.released.by_number.values().copied()
    }

    /// The name of an entry's consumer. It is empty for a released entry, as Redis shows it.
    pub fn owner_name(&self, pending: &Pending) -> &[u8] {
        if pending.is_released() { &[] } else { self.consumer(pending.consumer).name() }
    }

    /// The pending entries in the order in which XREADGROUP CLAIM takes them: released ones, then the longest idle.
    /// The first call on a group builds an index, in O(N log N).
    pub fn longest_idle_first(&mut self) -> impl Iterator<Item = (StreamId, Pending)> {
        let Group { pending, released, by_time, .. } = self;
        let pending = &*pending;
        let by_time = &*by_time.get_or_insert_with(|| {
            let owned = pending.iter().filter(|(_, entry)| !entry.is_released());
            owned.map(|(id, entry)| (entry.delivered_ms, *id)).collect()
        });
        released.by_number.values().chain(by_time.iter().map(|(_, id)| id)).map(move |id| (*id, pending[id]))
    }

    /// Changes the consumers, in the order of their names.
    pub fn for_each_consumer(&mut self, mut change: impl FnMut(&mut Consumer)) {
        self.by_name.values().for_each(|id| change(&mut self.consumers[id.0 as usize]));
    }

    /// Consumers in the order of their names.
    pub fn consumers(&self) -> impl ExactSizeIterator<Item = &Consumer> {
        self.by_name.values().map(|id| self.consumer(*id))
    }

    pub fn find_consumer(&self, name: &[u8]) -> Option<ConsumerId> {
        self.by_name.get(name).copied()
    }

    /// # Panics
    /// When the consumer is gone: pending entries never name one that is.
    pub fn consumer(&self, id: ConsumerId) -> &Consumer {
        &self.consumers[id.0 as usize]
    }

    /// As [`Group::consumer`], to set its times.
    pub fn consumer_mut(&mut self, id: ConsumerId) -> &mut Consumer {
        let consumer = &mut self.consumers[id.0 as usize];
        let Consumer { seen_ms, active_ms, .. } = *consumer;
        self.trail.add(move |group| {
            group.consumer_mut(id).seen_ms = seen_ms;
            group.consumer_mut(id).active_ms = active_ms;
        });
        consumer
    }

    /// The consumer of this name, and whether it had to be created.
    pub fn consumer_or_new(&mut self, name: &[u8], now_ms: i64) -> (ConsumerId, bool) {
        if let Some(id) = self.find_consumer(name) {
            return (id, false);
        }
        let consumer = Consumer { name: name.into(), seen_ms: now_ms, active_ms: -1, pending: IdSet::default() };
        let id = ConsumerId(u32::try_from(self.consumers.insert(consumer)).expect("fewer than 2^32 consumers"));
        self.by_name.insert(name.into(), id);
        self.trail.add(move |group| _ = group.by_name.remove(&group.consumers.remove(id.0 as usize).name));
        (id, true)
    }

    /// How many entries wait for the consumer with this name. 0 if there is none.
    pub fn pending_count_of(&self, name: &[u8]) -> usize {
        self.by_name.get(name).map_or(0, |id| self.consumers[id.0 as usize].pending.len())
    }

    /// Removes a consumer with all that waits for it. Returns how many entries that were, and what is left to be freed.
    /// `None` if there is no such consumer.
    pub fn remove_consumer(&mut self, name: &[u8]) -> Option<(usize, Group)> {
        let id = self.by_name.remove(name)?;
        let (consumer, mut remains) = (self.consumers.remove(id.0 as usize), Group::default());
        let count = consumer.pending.len();
        self.note_changed(consumer.pending.iter().copied());
        if self.trail.is_open() {
            consumer.pending.iter().for_each(|id| self.save_pending(*id));
            let old = Consumer { name: name.into(), pending: IdSet::default(), ..consumer };
            self.trail.add(move |group| {
                group.by_name.insert(old.name.clone(), id);
                assert_eq!(group.consumers.insert(old), id.0 as usize, "a slab reuses the place that was freed last");
            });
        }
        if count > 2 * (self.pending.len() - count + self.consumers.capacity()) {
            // It costs less to copy the entries that stay.
            let owned = self.consumers.iter().flat_map(|(_, other)| other.pending.iter());
            let kept = owned.chain(self.released.numbers.keys()).map(|id| (*id, self.pending[id])).collect();
            (remains.pending, remains.by_time) = (std::mem::replace(&mut self.pending, kept), self.by_time.take());
            let (id, _) = remains.consumer_or_new(name, 0);
            *remains.consumer_mut(id) = consumer;
        } else {
            for id in consumer.pending.iter() {
                if let (Some(pending), Some(by_time)) = (self.pending.remove(id), &mut self.by_time) {
                    by_time.remove(&(pending.delivered_ms, *id));
                }
            }
        }
        Some((count, remains))
    }

    /// Moves the group to `id`, the next entry that it reads, and counts the entries up to there. Does nothing if the group
    /// is past `id`.
    pub fn advance(&mut self, log: &Log, id: StreamId) {
        if id <= self.last_id {
            return;
        }
        let has_missed_none = self.last_id >= log.first_id() && !log.has_gaps_from(self.last_id);
        let read = match self.entries_read {
            Some(read) if has_missed_none => read.checked_add(1),
            _ if log.entries_added() > 0 => log.entries_added_up_to(id),
            unchanged => unchanged,
        };
        // Clients can set counters that overflow. XGROUP SETID could not tell a replica of a negative count.
        self.entries_read = read.filter(|read| *read >= 0);
        self.last_id = id;
    }

    /// How many entries are there for the group to read; `None` when that cannot be told.
    pub fn lag(&self, log: &Log) -> Option<i64> {
        let added = log.entries_added().cast_signed();
        if added == 0 {
            return Some(0);
        }
        match self.entries_read {
            Some(read) if !log.has_gaps_from(self.last_id) => Some(added.wrapping_sub(read)),
            _ => log.entries_added_up_to(self.last_id).map(|read| added.wrapping_sub(read)),
        }
    }

    /// The entry waits for the consumer, delivered for the first time, whoever had it before.
    pub fn deliver(&mut self, id: StreamId, consumer: ConsumerId, now_ms: i64) {
        self.assign(id, Pending { delivered_ms: now_ms, deliveries: 1, consumer });
        self.consumer_mut(consumer).active_ms = now_ms;
    }

    /// A pending entry was given to its consumer once more.
    pub fn redeliver(&mut self, id: StreamId, now_ms: i64) {
        if let Some(&pending) = self.pending.get(&id) {
            self.assign(
                id,
                Pending { delivered_ms: now_ms, deliveries: pending.deliveries.saturating_add(1), ..pending },
            );
        }
    }

    /// Makes `pending` what is known of an entry, and moves it to its consumer.
    pub fn assign(&mut self, id: StreamId, pending: Pending) {
        self.save_pending(id);
        match self.pending.insert(id, pending) {
            Some(old) => self.unlist(id, &old),
            None => self.note_changed([id]),
        }
        if pending.is_released() {
            let number = self.released.by_number.last_key_value().map_or(0, |(last, _)| last + 1);
            self.released.by_number.insert(number, id);
            self.released.numbers.insert(id, number);
            return;
        }
        self.consumers[pending.consumer.0 as usize].pending.0.insert(id, ());
        if let Some(by_time) = &mut self.by_time {
            by_time.insert((pending.delivered_ms, id));
        }
    }

    /// Makes an entry pending without a consumer, as the last of the released ones.
    pub fn release(&mut self, id: StreamId, deliveries: i64) {
        self.assign(id, Pending { delivered_ms: 0, deliveries, consumer: ConsumerId::NOBODY });
    }

    /// The entry waits no longer; whether it did.
    pub fn acknowledge(&mut self, id: StreamId) -> bool {
        self.save_pending(id);
        let Some(pending) = self.pending.remove(&id) else { return false };
        self.unlist(id, &pending);
        self.note_changed([id]);
        true
    }

    /// From now on, remembers the ids that become pending or cease to be.
    pub(super) fn begin_noting_changes(&mut self) {
        self.changed = Some(Vec::new());
    }

    /// Returns the ids since [`Group::begin_noting_changes`].
    pub(super) fn end_noting_changes(&mut self) -> Vec<StreamId> {
        self.changed.take().unwrap_or_default()
    }

    fn note_changed(&mut self, ids: impl IntoIterator<Item = StreamId>) {
        if let Some(changed) = &mut self.changed {
            changed.extend(ids);
        }
    }

    /// Adds the state of an entry to the trail, if that is open.
    #[inline]
    fn save_pending(&mut self, id: StreamId) {
        if !self.trail.is_open() {
            return;
        }
        let old = self.pending.get(&id).copied();
        let old_number = self.released.numbers.get(&id).copied();
        self.trail.add(move |group| {
            group.acknowledge(id);
            old.into_iter().for_each(|pending| group.assign(id, pending));
            if let Some(number) = old_number {
                group.released.by_number.pop_last();
                group.released.by_number.insert(number, id);
                group.released.numbers.insert(id, number);
            }
        });
    }

    /// Removes an entry from all lists but `pending`.
    fn unlist(&mut self, id: StreamId, pending: &Pending) {
        if let Some(number) = self.released.numbers.remove(&id) {
            self.released.by_number.remove(&number);
            return;
        }
        self.consumers[pending.consumer.0 as usize].pending.0.remove(&id);
        if let Some(by_time) = &mut self.by_time {
            by_time.remove(&(pending.delivered_ms, id));
        }
    }

    /// Bytes allocated, about: both orders of pending entries with the maps' spare places.
    fn memory_bytes(&self, samples: usize) -> usize {
        let pending = self.pending.len() * (2 * size_of::<StreamId>() + size_of::<Pending>()) * 3 / 2;
        let names = extrapolate(self.by_name.keys().map(|name| (1, 2 * name.len())), self.by_name.len(), samples);
        let consumers = self.by_name.len() * (size_of::<Consumer>() + size_of::<(Box<[u8]>, ConsumerId)>() * 3 / 2);
        let ordered_count = 2 * self.released.numbers.len() + self.by_time.as_ref().map_or(0, BTreeSet::len);
        size_of::<Group>() + pending + names + consumers + ordered_count * size_of::<(i64, StreamId)>() * 3 / 2
    }

    /// Frees what is pending, then one consumer after the other. Whether all is gone.
    fn dismantle(&mut self, budget: &mut usize) -> bool {
        self.pending.dismantle(budget);
        while *budget > 0 && self.by_time.as_mut().and_then(BTreeSet::pop_first).is_some() {
            *budget -= 1;
        }
        while *budget > 0 && self.released.by_number.pop_first().is_some() {
            self.released.numbers.pop_first();
            *budget -= 1;
        }
        let has_indexes_left = *budget == 0;
        while *budget > 0
            && let Some(consumer) = self.by_name.first_entry()
        {
            if self.consumers[consumer.get().0 as usize].pending.0.dismantle(budget) {
                *budget = budget.saturating_sub(1);
                self.consumers.remove(consumer.remove().0 as usize);
            }
        }
        !has_indexes_left && self.by_name.is_empty()
    }
}

/// The copy lacks the indexes that are built on demand.
impl Share for Groups {
    fn share(&mut self) -> Groups {
        Groups(self.0.as_mut().map(|table| {
            let by_name = table.by_name.iter_mut().map(|(name, group)| (name.clone(), group.share())).collect();
            Box::new(Table { by_name, ..Table::default() })
        }))
    }
}

impl Share for Group {
    fn share(&mut self) -> Group {
        // A clone of the slab also has the order of its free places, on which an undo log counts.
        let lists: Vec<IdSet> = self.consumers.iter_mut().map(|(_, own)| std::mem::take(&mut own.pending)).collect();
        let mut consumers = self.consumers.clone();
        for (((_, own), (_, copy)), mut list) in self.consumers.iter_mut().zip(&mut consumers).zip(lists) {
            copy.pending = IdSet(list.0.share());
            own.pending = list;
        }
        Group {
            pending: self.pending.share(),
            consumers,
            by_name: self.by_name.clone(),
            released: self.released.clone(),
            ..Group::new(self.last_id, self.entries_read)
        }
    }
}
