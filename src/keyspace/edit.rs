//! A list, set, hash or sorted set that a command changes.
//!
//! Each method here does what the collection's method of that name does, and first tells the keyspace's `recorder` of the elements
//! concerned. Any other change goes through `DerefMut`, and counts as one of the whole value. So no change escapes.
//!
//! If an undo log has no room for the old elements, the change is left out. That log will be rolled back.

use std::ops::{ControlFlow, Deref, DerefMut, Range};

use super::Collection;
use super::followed::{Changes, ListChange};
use super::hash::{Decide, FieldEdit, Hash, HashLimits};
use super::list::{End, Incoming, List, ListLimits, Side, position};
use super::listpack::Element;
use super::recorder::Sink;
use super::set::{Set, SetLimits};
use super::sorted_set::{AddRules, Added, Limits, NotANumber, SortedSet};
use super::trail::inverse;
use super::undo::Room;
use crate::base::account::Account;
use crate::base::clock::UnixMillis;
use crate::base::sharing::Share;

/// Only collections in their large form are restored by element, and these limits keep them there.
const LARGE_HASH: HashLimits = HashLimits { entries: 0, value_bytes: 0 };
const LARGE_SET: SetLimits = SetLimits { intset_entries: 0, listpack_entries: 0, listpack_value_bytes: 0 };
const LARGE_SORTED_SET: Limits = Limits { entries: 0, value_bytes: 0 };

/// Mutable access to a collection.
pub struct Edit<'a, T> {
    value: &'a mut T,
    sink: Option<Sink<'a>>,
}

impl<'a, T: Collection> Edit<'a, T> {
    #[inline(always)]
    pub(super) fn new(value: &'a mut T, sink: Option<Sink<'a>>) -> Self {
        Edit { value, sink }
    }

    /// For a collection that belongs to no key.
    #[inline(always)]
    pub fn unrecorded(value: &'a mut T) -> Self {
        Edit { value, sink: None }
    }

    /// Records a change that is about to happen: `follow` notes it for a migration, and `save` returns what takes it back.
    /// Returns false if the change must be left out.
    #[inline(never)]
    fn record<F: FnOnce(&mut T) + Send + 'static>(
        &mut self,
        follow: impl FnOnce(&mut Changes),
        save: impl FnOnce(&T, &mut Room) -> Option<F>,
    ) -> bool {
        let _scope = Account::Work.enter();
        match &mut self.sink {
            Some(Sink::Undo(log)) => {
                return save(self.value, &mut log.room).map(|undo| log.add(inverse(undo))).is_some();
            }
            Some(Sink::Followed(changes)) => follow(changes),
            None => {}
        }
        true
    }

    /// Like [`Edit::record`], for one field or member. `save` also gets a copy of its name.
    #[inline(always)]
    fn record_named<F: FnOnce(&mut T) + Send + 'static>(
        &mut self,
        name: Element<'_>,
        save: impl FnOnce(&T, Vec<u8>, &mut Room) -> Option<F>,
    ) -> bool {
        let follow = move |changes: &mut Changes| changes.note_element(name.to_vec());
        self.sink.is_none() || self.record(follow, move |value, room| save(value, room.copy(name)?, room))
    }
}

impl<T> Deref for Edit<'_, T> {
    type Target = T;

    #[inline(always)]
    fn deref(&self) -> &T {
        self.value
    }
}

impl<T: Collection + Share + Send> DerefMut for Edit<'_, T> {
    fn deref_mut(&mut self) -> &mut T {
        match self.sink.take() {
            Some(Sink::Undo(log)) => {
                let old = self.value.share();
                log.add(inverse(move |value: &mut T| *value = old));
            }
            Some(Sink::Followed(changes)) => changes.is_broken = true,
            None => {}
        }
        self.value
    }
}

impl Edit<'_, Hash> {
    #[inline]
    pub fn make_room<'p>(&mut self, parts: impl ExactSizeIterator<Item = &'p [u8]>, limits: HashLimits) {
        self.value.make_room(parts, limits);
    }

    #[inline]
    pub fn set(&mut self, field: &[u8], value: &[u8], limits: HashLimits) -> bool {
        self.record_field(field) && self.value.set(field, value, limits)
    }

    #[inline]
    pub fn update(&mut self, field: &[u8], value: &[u8], limits: HashLimits) -> bool {
        self.record_field(field) && self.value.update(field, value, limits)
    }

    #[inline]
    pub fn remove(&mut self, field: &[u8]) -> bool {
        self.record_field(field) && self.value.remove(field)
    }

    pub fn set_all_expiring(&mut self, pairs: &[[&[u8]; 2]], expiry: UnixMillis, limits: HashLimits) {
        if pairs.iter().all(|[field, _]| self.record_field(field)) {
            self.value.set_all_expiring(pairs, expiry, limits);
        }
    }

    pub fn edit_fields(&mut self, fields: &[&[u8]], decide: Decide<'_>) {
        if !matches!(self.sink, Some(Sink::Undo(_))) {
            fields.iter().for_each(|field| _ = self.record_field(field));
            return self.value.edit_fields(fields, decide);
        }
        // The undo log needs a copy only of a value that is removed.
        for field in fields {
            match decide(self.get(field).map(|value| (value, self.expiry(field)))) {
                FieldEdit::Expire(expiry) if self.record_expiry(field) => self.value.set_expiry(field, expiry),
                FieldEdit::Remove => _ = self.remove(field),
                FieldEdit::Keep | FieldEdit::Expire(_) => {}
            }
        }
    }

    /// Removes and returns the field with the earliest expiry, if that is before `now`.
    pub fn pop_expired(&mut self, now: UnixMillis) -> Option<Box<[u8]>> {
        let field: Box<[u8]> = self.first_expired(now)?.into();
        self.remove(&field).then_some(field)
    }

    fn record_expiry(&mut self, field: &[u8]) -> bool {
        self.record_named(Element::Bytes(field), |hash, field, _| {
            let old = hash.expiry(&field);
            Some(move |hash: &mut Hash| hash.set_expiry(&field, old))
        })
    }

    #[inline(always)]
    fn record_field(&mut self, field: &[u8]) -> bool {
        self.record_named(Element::Bytes(field), |hash, field, room| {
            let old = match hash.get(&field) {
                Some(value) => Some((room.copy(value)?, hash.expiry(&field))),
                None => None,
            };
            Some(move |hash: &mut Hash| match old {
                Some((value, Some(expiry))) => _ = hash.set_expiring(&field, &value, expiry, LARGE_HASH),
                Some((value, None)) => _ = hash.set(&field, &value, LARGE_HASH),
                None => _ = hash.remove(&field),
            })
        })
    }
}

impl Edit<'_, Set> {
    #[inline]
    pub fn make_room(&mut self, count: usize, limits: SetLimits) {
        self.value.make_room(count, limits);
    }

    #[inline]
    pub fn add(&mut self, member: Element<'_>, limits: SetLimits) -> bool {
        self.record_member(member) && self.value.add(member, limits)
    }

    #[inline]
    pub fn remove(&mut self, member: Element<'_>) -> bool {
        self.record_member(member) && self.value.remove(member)
    }

    #[inline(always)]
    fn record_member(&mut self, member: Element<'_>) -> bool {
        self.record_named(member, |set, member, _| {
            let has_existed = set.contains(Element::Bytes(&member));
            Some(move |set: &mut Set| match has_existed {
                true => _ = set.add(Element::Bytes(&member), LARGE_SET),
                false => _ = set.remove(Element::Bytes(&member)),
            })
        })
    }
}

impl Edit<'_, SortedSet> {
    #[inline]
    pub fn expect(&mut self, entries: usize, first_bytes: usize, limits: Limits) {
        self.value.expect(entries, first_bytes, limits);
    }

    /// # Errors
    /// Those of [`SortedSet::add`].
    #[inline]
    pub fn add(&mut self, score: f64, member: &[u8], rules: AddRules, limits: Limits) -> Result<Added, NotANumber> {
        if self.record_score(member) { self.value.add(score, member, rules, limits) } else { Ok(Added::Skipped) }
    }

    #[inline]
    pub fn remove(&mut self, member: &[u8]) -> Option<f64> {
        if self.record_score(member) { self.value.remove(member) } else { None }
    }

    #[inline]
    pub fn remove_ranks(&mut self, ranks: Range<usize>) -> usize {
        let is_recorded = self.sink.is_none()
            || ranks.clone().all(|rank| {
                let member = self.walk(rank..rank + 1, false).next().map(|(member, _)| member.to_vec());
                member.is_none_or(|member| self.record_score(&member))
            });
        if is_recorded { self.value.remove_ranks(ranks) } else { 0 }
    }

    #[inline(always)]
    fn record_score(&mut self, member: &[u8]) -> bool {
        self.record_named(Element::Bytes(member), |set, member, _| {
            let old = set.score(&member);
            Some(move |set: &mut SortedSet| {
                // An update would take 0 and -0 for the same score.
                set.remove(&member);
                if let Some(score) = old {
                    set.add(score, &member, AddRules::default(), LARGE_SORTED_SET).expect("a stored score is a number");
                }
            })
        })
    }
}

impl Edit<'_, List> {
    #[inline]
    pub fn grow_for(&mut self, added_count: usize, added_bytes: usize, limits: ListLimits) {
        self.value.grow_for(added_count, added_bytes, limits);
    }

    #[inline]
    pub fn shrunk(&mut self, limits: ListLimits) {
        self.value.shrunk(limits);
        if self.sink.is_some() && self.listpack().is_some() {
            self.record(|_| {}, |_, _| Some(move |list: &mut List| list.grow_for(usize::MAX, usize::MAX, limits)));
        }
    }

    #[inline]
    pub fn push(&mut self, end: End, new: Incoming<'_>) {
        if self.sink.is_some() {
            let follow = |changes: &mut Changes| {
                if end == End::Front {
                    changes.note_of_list(ListChange::Pushed(vec![new.bytes.into()]));
                }
            };
            self.record(follow, |_, _| Some(move |list: &mut List| list.remove_end(end, 1)));
        }
        self.value.push(end, new);
    }

    pub fn set(&mut self, index: i64, new: Incoming<'_>) -> bool {
        position(index, self.len()).is_some_and(|at| self.sink.is_none() || self.record_set(at, new.bytes))
            && self.value.set(index, new)
    }

    pub fn insert(&mut self, pivot: &[u8], side: Side, new: Incoming<'_>) -> bool {
        for index in self.indexes_to_record(pivot, End::Front, 1) {
            let change = || ListChange::Inserted { index, pivot: pivot.into(), side, element: new.bytes.into() };
            self.record_splice(index + usize::from(side == Side::After), 0, 1, |changes| {
                changes.note_of_list(change())
            });
        }
        self.value.insert(pivot, side, new)
    }

    pub fn remove_range(&mut self, start: usize, count: usize) {
        if self.sink.is_none() || self.record_removal(start, count) {
            self.value.remove_range(start, count);
        }
    }

    #[inline]
    pub fn remove_end(&mut self, end: End, count: usize) {
        let start = || if end == End::Front { 0 } else { self.len().saturating_sub(count) };
        if self.sink.is_none() || self.record_removal(start(), count) {
            self.value.remove_end(end, count);
        }
    }

    pub fn remove_matching(&mut self, element: &[u8], nearest: End, max: usize) -> usize {
        let indexes = self.indexes_to_record(element, nearest, max);
        let is_recorded = indexes.is_empty() || self.record_matching(indexes, element, nearest);
        if is_recorded { self.value.remove_matching(element, nearest, max) } else { 0 }
    }

    /// The indexes of up to `max` equal elements, beginning at one end. Empty if nothing is recorded.
    fn indexes_to_record(&self, element: &[u8], from: End, max: usize) -> Vec<usize> {
        let mut found = Vec::new();
        let mut indexes = 0..if self.sink.is_some() { self.len() } else { 0 };
        self.walk(0, indexes.len(), from, |item| {
            let index = if from == End::Front { indexes.next() } else { indexes.next_back() };
            found.extend(index.filter(|_| item.element().is(element)));
            if found.len() < max { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        found
    }

    /// Records that the equal elements at `indexes` will be removed, which begin at the end `nearest`.
    fn record_matching(&mut self, mut indexes: Vec<usize>, element: &[u8], nearest: End) -> bool {
        if let Some(Sink::Followed(changes)) = &mut self.sink {
            let _scope = Account::Work.enter();
            changes.note_of_list(ListChange::Removed { indexes, element: element.into(), nearest });
            return true;
        }
        let save = |_: &List, room: &mut Room| {
            let element = room.copy(Element::Bytes(element))?;
            if nearest == End::Back {
                indexes.reverse();
            }
            Some(move |list: &mut List| indexes.into_iter().for_each(|at| list.put_back(at, &element)))
        };
        self.record(|_| {}, save)
    }

    #[cold]
    fn record_set(&mut self, index: usize, element: &[u8]) -> bool {
        self.record_splice(index, 1, 1, |changes| {
            changes.note_of_list(ListChange::Set { index, element: element.into() })
        })
    }

    /// Records that up to `count` elements from `start` on will be removed.
    fn record_removal(&mut self, start: usize, count: usize) -> bool {
        let rest_count = self.len().saturating_sub(start);
        let count = count.min(rest_count);
        let follow = |changes: &mut Changes| match start {
            0 => changes.note_of_list(ListChange::Popped(count)),
            _ if count == rest_count => changes.note_of_list(ListChange::Cut(start)),
            _ => changes.is_broken = true,
        };
        count == 0 || self.record_splice(start, count, 0, follow)
    }

    /// Records that `new_count` elements will replace `count` from `start` on.
    fn record_splice(
        &mut self,
        start: usize,
        count: usize,
        new_count: usize,
        follow: impl FnOnce(&mut Changes),
    ) -> bool {
        let save = |list: &List, room: &mut Room| {
            let mut old = Vec::new();
            list.walk(start, count, End::Front, |item| {
                old.extend(room.copy(item.element()));
                if room.is_exceeded() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
            });
            (old.len() == count).then_some(move |list: &mut List| {
                list.remove_range(start, new_count);
                (start..).zip(old).for_each(|(at, element)| list.put_back(at, &element));
            })
        };
        self.record(follow, save)
    }
}
