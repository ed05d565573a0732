//! The keyspaces of other cores, while this core has borrowed them (`engine::loans`).
//!
//! No key moves. Each method that takes a key asks for the key's *holder*, and works in that keyspace. So a snapshot under
//! way, marks and readers need no care. The borrower collects the notes and the count of changes, so that handlers see
//! one keyspace. Methods without a key concern only the keyspace on which they are called.

use super::{AccessPolicy, Keyspace, KeyspaceOptions, NotesWanted};
use crate::base::core_id::{CoreId, CoreSet};
use crate::base::slot::{SLOTS_COUNT, Slot};

/// What a core has borrowed.
pub struct Borrowed {
    owners: Box<[CoreId; SLOTS_COUNT]>,
    lenders: CoreSet,
    /// In the order of the lenders.
    keyspaces: Vec<Lent>,
    /// The index of the only one that may have notes and changes which are not collected.
    last_used: usize,
}

struct Lent {
    keyspace: Keyspace,
    /// What the keyspace had when it came. Meanwhile it counts changes from 0, and notes what the borrower wants.
    dirty: u64,
    dirty_at_flush: Option<u64>,
    wanted: NotesWanted,
}

impl Keyspace {
    /// Takes everything out, and leaves a keyspace without databases.
    pub fn lend(&mut self) -> Keyspace {
        let mut empty = Keyspace::new(KeyspaceOptions { databases: 0, hash_seeds: [0; 4], access: AccessPolicy::Lru });
        (empty.expiry_time, empty.stats.dirty) = (self.expiry_time, self.stats.dirty);
        (empty.request_time, empty.access) = (self.request_time, self.access);
        std::mem::replace(self, empty)
    }

    /// Makes the keyspaces of `lenders` part of this one. There must be at least one. Until [`Keyspace::return_all`], no key
    /// may be used whose owner is neither a lender nor this core.
    pub fn borrow_all(&mut self, owners: Box<[CoreId; SLOTS_COUNT]>, lenders: CoreSet, keyspaces: Vec<Keyspace>) {
        let lent = |mut keyspace: Keyspace| Lent {
            dirty: std::mem::take(&mut keyspace.stats.dirty),
            dirty_at_flush: keyspace.stats.dirty_at_flush.take(),
            wanted: keyspace.notes_wanted(),
            keyspace,
        };
        let keyspaces = keyspaces.into_iter().map(lent).collect();
        self.borrowed = Some(Box::new(Borrowed { owners, lenders, keyspaces, last_used: 0 }));
    }

    /// Returns what [`Keyspace::borrow_all`] has taken.
    pub fn return_all(&mut self) -> Vec<Keyspace> {
        self.collect_borrowed();
        let restore = |Lent { mut keyspace, dirty, dirty_at_flush, wanted }| {
            keyspace.stats.dirty = dirty;
            keyspace.stats.dirty_at_flush =
                keyspace.stats.dirty_at_flush.map(|in_loan| dirty + in_loan).or(dirty_at_flush);
            keyspace.set_notes(wanted);
            self.new_links.append(&mut keyspace.new_links);
            keyspace
        };
        self.borrowed.take().into_iter().flat_map(|borrowed| borrowed.keyspaces).map(restore).collect()
    }

    /// The keyspaces that this one has borrowed.
    pub fn borrowed(&self) -> impl Iterator<Item = &Keyspace> {
        self.borrowed.iter().flat_map(|borrowed| &borrowed.keyspaces).map(|lent| &lent.keyspace)
    }

    /// Puts the keyspace of `lender` in the place of this one, until [`Keyspace::leave_borrowed`] gets the result.
    ///
    /// # Panics
    /// That keyspace is not borrowed.
    pub fn enter_borrowed(&mut self, lender: CoreId) -> Box<Borrowed> {
        self.keyspace_of(lender);
        let mut borrowed = self.borrowed.take().expect("keyspaces are borrowed");
        std::mem::swap(self, &mut borrowed.keyspaces[borrowed.last_used].keyspace);
        borrowed
    }

    /// Undoes [`Keyspace::enter_borrowed`].
    pub fn leave_borrowed(&mut self, mut borrowed: Box<Borrowed>) {
        std::mem::swap(self, &mut borrowed.keyspaces[borrowed.last_used].keyspace);
        self.borrowed = Some(borrowed);
        self.collect_borrowed();
    }

    /// `stats.dirty`, with the changes that the running command has made in borrowed keyspaces.
    pub fn dirty_mut(&mut self) -> &mut u64 {
        self.collect_borrowed();
        &mut self.stats.dirty
    }

    /// The keyspace that has the keys of this slot.
    #[inline(always)]
    pub(super) fn holder(&self, slot: Slot) -> &Keyspace {
        let Some(borrowed) = &self.borrowed else { return self };
        std::hint::cold_path();
        borrowed
            .lenders
            .rank_of(borrowed.owners[slot.index()])
            .map_or(self, |index| &borrowed.keyspaces[index].keyspace)
    }

    /// The keyspace that has the keys of this slot, with the time and the modes of this one.
    #[inline(always)]
    pub(super) fn holder_mut(&mut self, slot: Slot) -> &mut Keyspace {
        match &self.borrowed {
            None => self,
            Some(borrowed) => self.keyspace_of(borrowed.owners[slot.index()]),
        }
    }

    /// The keyspace of a lender, with the time and the modes of this one. For any other core, this one.
    #[cold]
    pub fn keyspace_of(&mut self, core: CoreId) -> &mut Keyspace {
        // Notes must stay in the order of what has happened.
        self.collect_borrowed();
        let Some(index) = self.borrowed.as_ref().and_then(|all| all.lenders.rank_of(core)) else { return self };
        let borrowed = self.borrowed.as_mut().expect("keyspaces are borrowed");
        borrowed.last_used = index;
        let other = &mut borrowed.keyspaces[index].keyspace;
        (other.expiry_time, other.access, other.keeps_expired) = (self.expiry_time, self.access, self.keeps_expired);
        other.request_time = self.request_time;
        (other.no_touch, other.expires_nothing) = (self.no_touch, self.expires_nothing);
        other.set_notes(self.attention.wanted());
        if let Some((own, borrowed)) = self.attention.delta.as_mut().zip(other.attention.delta.as_mut()) {
            own.lend_place(borrowed);
        }
        other
    }

    /// Takes over the notes and the count of changes of the borrowed keyspaces.
    #[inline]
    pub(super) fn collect_borrowed(&mut self) {
        if let Some(borrowed) = &mut self.borrowed {
            let other = &mut borrowed.keyspaces[borrowed.last_used].keyspace;
            self.stats.dirty += std::mem::take(&mut other.stats.dirty);
            self.attention.take_notes_of(&mut other.attention);
        }
    }
}
