//! Who uses the keys of a core: clients that watch them or wait for them, jobs that have locked them, and expiries of a replica.
//!
//! These belong to the keys, so they travel with a loan (`loans`). Only this module knows whose users are in place.

use std::mem::{replace, swap, take};

use super::key_locks::KeyMoves;
use super::own_expiries::OwnExpiries;
use super::waiters::Blocked;
use super::watch::Watches;
use crate::base::core_id::{CoreId, CoreSet};

/// The users of the keys in a core's keyspace, and of those that it has borrowed.
pub struct KeyUsers {
    pub watches: Watches,
    pub blocked: Blocked,
    /// Keys that MIGRATE sends to other nodes, or that RESTORE is making of a large value.
    pub key_moves: KeyMoves,
    /// On a replica: keys whose expiry its own clients have set.
    pub own_expiries: OwnExpiries,
    at_hand: KeysAtHand,
}

/// The users of a lender's keys, while these are away.
pub(super) struct LentUsers {
    watches: Watches,
    blocked: Blocked,
    key_moves: KeyMoves,
    own_expiries: OwnExpiries,
}

impl LentUsers {
    pub(super) fn new() -> LentUsers {
        LentUsers {
            watches: Watches::new(),
            blocked: Blocked::new(),
            key_moves: KeyMoves::new(),
            own_expiries: OwnExpiries::new(),
        }
    }
}

/// Whose keys a core works with.
#[derive(Default)]
enum KeysAtHand {
    #[default]
    Own,
    /// Its own, and those of lenders.
    Borrowed(Box<Borrowed>),
    /// Only those of this lender, for the time of `loans::as_owner`.
    OfLender(CoreId),
}

/// What a core has borrowed beside the keyspaces.
pub(super) struct Borrowed {
    pub lenders: CoreSet,
    /// In the order of the lenders, with the number of each one's taps.
    pub parts: Vec<(LentUsers, usize)>,
}

/// The borrower's own users and all its loans, while the users of one lender are in place.
pub(super) struct SetAside(KeysAtHand);

impl KeysAtHand {
    fn parts(&self) -> impl Iterator<Item = &LentUsers> {
        let parts = if let KeysAtHand::Borrowed(borrowed) = self { &borrowed.parts[..] } else { &[] };
        parts.iter().map(|(users, _)| users)
    }

    fn part(&self, lender: CoreId) -> Option<&LentUsers> {
        let KeysAtHand::Borrowed(borrowed) = self else { return None };
        Some(&borrowed.parts[borrowed.lenders.rank_of(lender)?].0)
    }

    fn part_mut(&mut self, lender: CoreId) -> Option<&mut LentUsers> {
        let KeysAtHand::Borrowed(borrowed) = self else { return None };
        Some(&mut borrowed.parts[borrowed.lenders.rank_of(lender)?].0)
    }
}

impl KeyUsers {
    pub(super) fn new() -> KeyUsers {
        KeyUsers {
            watches: Watches::new(),
            blocked: Blocked::new(),
            key_moves: KeyMoves::new(),
            own_expiries: OwnExpiries::new(),
            at_hand: KeysAtHand::default(),
        }
    }

    /// The core whose users are in place. `own` is the core that has this value.
    #[inline]
    pub(super) fn owner(&self, own: CoreId) -> CoreId {
        if let KeysAtHand::OfLender(lender) = self.at_hand { lender } else { own }
    }

    /// Whether other cores have lent this one their keys.
    #[inline]
    pub fn is_borrowing(&self) -> bool {
        matches!(self.at_hand, KeysAtHand::Borrowed(_))
    }

    /// These cores.
    #[inline]
    pub(super) fn lenders(&self) -> CoreSet {
        if let KeysAtHand::Borrowed(borrowed) = &self.at_hand { borrowed.lenders } else { CoreSet::default() }
    }

    /// The cores whose keys the core `own` can use now.
    #[inline]
    pub(super) fn here(&self, own: CoreId) -> CoreSet {
        let mut cores = CoreSet::of(self.owner(own));
        if let KeysAtHand::Borrowed(borrowed) = &self.at_hand {
            cores.extend(borrowed.lenders);
        }
        cores
    }

    /// The jobs that have locked keys which this core can use.
    pub fn active_key_moves(&self) -> impl Iterator<Item = &KeyMoves> {
        let borrowed = self.at_hand.parts().map(|users| &users.key_moves);
        [&self.key_moves].into_iter().chain(borrowed).filter(|moves| moves.is_active())
    }

    /// Whether a waiter of these keys or of borrowed ones has tied slots.
    #[inline]
    pub(super) fn has_ties(&self) -> bool {
        self.blocked.has_ties() || self.at_hand.parts().any(|users| users.blocked.has_ties())
    }

    /// The clients that wait for keys of `lender`. `None` if it has lent nothing to this core.
    pub(super) fn blocked_of(&self, lender: CoreId) -> Option<&Blocked> {
        Some(&self.at_hand.part(lender)?.blocked)
    }

    /// Who watches the keys of `owner`, and who waits for them. Unless it is a lender, these are the users in place.
    pub(super) fn of_owner(&mut self, owner: CoreId) -> (&mut Watches, &mut Blocked) {
        match self.at_hand.part_mut(owner) {
            Some(LentUsers { watches, blocked, .. }) => (watches, blocked),
            None => (&mut self.watches, &mut self.blocked),
        }
    }

    /// Tells the clients that wait for a key of `owner` of its change, and with `is_written` also those that watch it.
    pub(super) fn key_changed(&mut self, owner: CoreId, db: usize, key: &[u8], is_written: bool) {
        let Some(LentUsers { watches, blocked, .. }) = self.at_hand.part_mut(owner) else {
            is_written.then(|| self.watches.key_changed(db, key));
            return self.blocked.key_changed(db, key);
        };
        is_written.then(|| watches.key_changed(db, key));
        blocked.key_changed(db, key);
        self.blocked.adopt_ready(blocked);
    }

    /// Exchanges the users that are in place with others: to lend them, or to take them back.
    pub(super) fn swap_with(&mut self, other: &mut LentUsers) {
        swap(&mut self.watches, &mut other.watches);
        swap(&mut self.blocked, &mut other.blocked);
        swap(&mut self.key_moves, &mut other.key_moves);
        swap(&mut self.own_expiries, &mut other.own_expiries);
    }

    /// Begins a loan. This core serves the waiters of all ready keys from now on.
    pub(super) fn begin_loan(&mut self, mut borrowed: Borrowed) {
        for (users, _) in &mut borrowed.parts {
            users.blocked.retry_unserved();
            self.blocked.adopt_ready(&mut users.blocked);
        }
        let before = replace(&mut self.at_hand, KeysAtHand::Borrowed(Box::new(borrowed)));
        assert!(matches!(before, KeysAtHand::Own), "a core has one loan at a time");
    }

    /// Returns what [`KeyUsers::begin_loan`] has got, and panics without a loan.
    pub(super) fn end_loan(&mut self) -> Borrowed {
        let KeysAtHand::Borrowed(borrowed) = take(&mut self.at_hand) else { panic!("no loan is under way") };
        *borrowed
    }

    /// Puts the users of one lender in place, until [`KeyUsers::leave_lender`].
    pub(super) fn enter_lender(&mut self, lender: CoreId) -> SetAside {
        let mut all = replace(&mut self.at_hand, KeysAtHand::OfLender(lender));
        self.swap_with(all.part_mut(lender).expect("the owner has lent its keys"));
        SetAside(all)
    }

    /// Puts this core's own users in place again.
    pub(super) fn leave_lender(&mut self, lender: CoreId, SetAside(mut all): SetAside) {
        let users = all.part_mut(lender).expect("the owner has lent its keys");
        self.swap_with(users);
        self.blocked.adopt_ready(&mut users.blocked);
        self.at_hand = all;
    }
}
