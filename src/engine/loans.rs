//! Requests whose result depends on keys of several cores: one core *borrows* the keys of the others, and runs them.
//!
//! The lenders hand over their keyspaces, with all that belongs to keys, at one place in the order
//! (`runtime::server::lending`). Handlers notice nothing: the borrower's keyspace leads to the others
//! (`keyspace::borrowed`). The borrower's journal records the changes, so they are one unit.
//!
//! Where each core has an append-only file, each file gets its part of that unit (`journal::lent_files`).

use std::mem::take;

use super::core::{Core, Effect};
use super::key_users::{Borrowed, LentUsers};
use super::waiters::Blocked;
use super::watch::Watches;
use super::write_log::journal::{JournalReader, Tap};
use crate::base::core_id::{CoreId, CoreSet, CoreSetIter};
use crate::base::slot::key_slot;
use crate::cluster::view::SlotOwners;
use crate::keyspace::Keyspace;

/// What one core lends.
pub struct Loan {
    keyspace: Keyspace,
    taps: Vec<Tap>,
    users: LentUsers,
    /// On the way back: what the borrower has recorded for the lender's file.
    units: Vec<u8>,
}

/// The keyspace of one core, and who watches or waits for its keys.
pub struct Users<'c> {
    pub keyspace: &'c mut Keyspace,
    pub watches: &'c mut Watches,
    pub blocked: &'c mut Blocked,
    pub owners: &'c SlotOwners,
}

impl Loan {
    /// Takes the keys out of a core. It must run nothing until [`Loan::put_back`].
    pub fn take(core: &mut Core) -> Loan {
        core.memory.transfers.note_loan();
        let mut users = LentUsers::new();
        core.key_users.swap_with(&mut users);
        Loan { keyspace: core.keyspace.lend(), taps: take(&mut core.log.journal.taps), users, units: Vec::new() }
    }

    /// Gives the keys back to the core that they were taken from.
    pub fn put_back(mut self, core: &mut Core) {
        let now = core.keyspace.now().max(self.keyspace.now());
        (core.keyspace, core.log.journal.taps) = (self.keyspace, self.taps);
        core.key_users.swap_with(&mut self.users);
        if !self.units.is_empty() && core.log.journal.is_for(JournalReader::File) {
            core.log.journal.append_for_file(&self.units);
        }
        core.set_clock(core.time.clock);
        core.set_time_of_keys(now);
    }
}

/// Gives a core the loans of `lenders`, in their order. There must be at least one.
pub fn borrow(core: &mut Core, lenders: CoreSet, loans: Vec<Loan>) {
    let (mut keyspaces, mut parts) = (Vec::with_capacity(loans.len()), Vec::with_capacity(loans.len()));
    for Loan { keyspace, mut taps, users, .. } in loans {
        keyspaces.push(keyspace);
        parts.push((users, taps.len()));
        core.log.journal.borrowed_taps.append(&mut taps);
    }
    core.key_users.begin_loan(Borrowed { lenders, parts });
    core.log.begin_loan(&core.view);
    core.memory.transfers.note_loan();
    core.keyspace.borrow_all(core.view.owners.table(), lenders, keyspaces);
    core.update_notes();
}

/// Takes from a core what [`borrow`] has given it.
///
/// # Panics
/// The core has borrowed nothing.
pub fn end(core: &mut Core) -> Vec<Loan> {
    // What a flush has left to be freed is no reason to evict keys.
    core.memory.publish(&core.keyspace, keyspaces(core));
    for place in core.key_users.blocked.take_ready() {
        users_of(core, holder(core, &place.1)).blocked.return_ready(place);
    }
    let borrowed = core.key_users.end_loan();
    let all = core.keyspace.return_all().into_iter().zip(borrowed.parts).zip(borrowed.lenders);
    let log = &mut core.log;
    let loan = |((keyspace, (users, count)), owner)| {
        let taps = log.journal.borrowed_taps.drain(..count).collect();
        Loan { keyspace, taps, users, units: log.take_records_for(owner) }
    };
    let loans = all.map(loan).collect();
    core.log.end_loan();
    core.update_notes();
    loans
}

/// Sends the other cores their parts of an atomic record that has ended after its last loan.
pub fn send_late_parts(core: &mut Core) {
    if !core.key_users.is_borrowing() {
        core.log.send_late_parts(|owner, bytes| core.effects.push(Effect::UnitPart { owner, bytes }));
    }
}

/// The cores whose keys this one has borrowed.
#[inline]
pub fn lenders(core: &Core) -> CoreSetIter {
    core.key_users.lenders().iter()
}

/// The lenders whose keys a script that runs now may use. In cluster mode, any other core than core 0 borrows
/// only to check watches.
pub fn lenders_for_script(core: &Core) -> CoreSet {
    lenders(core).filter(|_| !core.view.cluster.enabled || core.view.id == CoreId::FIRST).collect()
}

/// The cores whose keys this one can use now.
#[inline]
pub fn here(core: &Core) -> CoreSet {
    core.key_users.here(core.view.id)
}

/// The owner of a key that this core can use now.
#[inline]
pub fn holder(core: &Core, key: &[u8]) -> CoreId {
    if core.key_users.is_borrowing() { core.view.owners.owner(key_slot(key)) } else { core.keys_owner() }
}

/// This core's keyspace and those that it has borrowed, with their owners.
#[inline]
pub fn keyspaces(core: &Core) -> impl Iterator<Item = (CoreId, &Keyspace)> {
    [(core.keys_owner(), &core.keyspace)].into_iter().chain(lenders(core).zip(core.keyspace.borrowed()))
}

/// Runs `work` with only the keys of `owner`, which is this core or a lender.
pub fn as_owner<T>(core: &mut Core, owner: CoreId, work: impl FnOnce(&mut Core) -> T) -> T {
    if owner == core.keys_owner() {
        return work(core);
    }
    let borrowed = core.keyspace.enter_borrowed(owner);
    let aside = core.key_users.enter_lender(owner);
    let result = work(core);
    core.key_users.leave_lender(owner, aside);
    core.keyspace.leave_borrowed(borrowed);
    result
}

/// The keys of this core or of a lender, and their users.
pub fn users_of(core: &mut Core, owner: CoreId) -> Users<'_> {
    let is_lent = core.key_users.lenders().contains(owner);
    let keyspace = if is_lent { core.keyspace.keyspace_of(owner) } else { &mut core.keyspace };
    let (watches, blocked) = core.key_users.of_owner(owner);
    Users { keyspace, watches, blocked, owners: &core.view.owners }
}

/// The clients that wait for keys of `owner`. `None` if these keys are not here.
pub(super) fn blocked_of(core: &Core, owner: CoreId) -> Option<&Blocked> {
    if owner == core.keys_owner() { Some(&core.key_users.blocked) } else { core.key_users.blocked_of(owner) }
}

/// Whether a slot that this core can use may be tied to one of another core (`blocking`).
#[inline]
pub fn has_ties(core: &Core) -> bool {
    core.view.are_slots_spread() && core.key_users.has_ties()
}
