//! Requests whose keys may be on any core: core 0 runs them while it has all keys.
//!
//! Core 0 has all keys while the slots are not spread. Otherwise the other cores *lend* it theirs at the barrier
//! (`runtime::server::lending`), with everything that belongs to keys. Handlers notice nothing: the keyspace of core 0
//! leads to the others (`keyspace::borrowed`). The journal of core 0 records the changes, so they are one unit.
//!
//! A loan ends within its step of the barrier. So it is of no use to a command that waits, such as BLPOP. Where each core
//! has an append-only file, a crash can keep the changes in one file and lose those in another. So there it serves only
//! requests that are expected to change one slot. In the other cases the slots move to core 0 ([`Lack`]).

use std::mem::{replace, swap, take};

use super::blocking::{self, Blocked};
use super::core::Core;
use super::execute::Call;
use super::journal::{JournalReader, LentFiles, Tap};
use super::key_moves::KeyMoves;
use super::keys;
use super::own_expiries::OwnExpiries;
use super::scripting::parked::Busy;
use super::spec::{CommandSpec, Flags, Keys, Run};
use super::watch::Watches;
use crate::base::core_id::{CoreId, CoreSet};
use crate::base::slot::{Slot, key_slot};
use crate::keyspace::Keyspace;
use crate::resp::Args;

/// What one core lends.
pub struct Loan {
    keyspace: Keyspace,
    taps: Vec<Tap>,
    users: KeyUsers,
    /// On the way back: what core 0 has recorded for the lender's file.
    units: Vec<u8>,
    /// On the way back: the parked script of core 0. The lender must know of it before it uses a key.
    pub busy: Option<Busy>,
}

/// Who watches the keys of one core, waits for them, has locked them, or has set their expiries on a replica.
#[derive(Default)]
struct KeyUsers {
    watches: Watches,
    blocked: Blocked,
    key_moves: KeyMoves,
    own_expiries: OwnExpiries,
}

/// What core 0 has borrowed beside the keyspaces.
#[derive(Default)]
pub struct Loans {
    /// From core 1, core 2 and so on, with the number of each one's taps. It is empty for a core that is no lender.
    parts: Vec<(KeyUsers, usize)>,
    lenders: CoreSet,
    /// Some cores with slots are no lenders.
    is_partial: bool,
}

/// What must happen before core 0 can run a request that needs all keys.
pub enum Lack {
    /// The other cores lend it their keys.
    Loan,
    /// These slots move to core 0.
    Slots(Vec<Slot>),
    /// All slots move to core 0.
    AllSlots,
}

impl KeyUsers {
    fn swap_with(&mut self, core: &mut Core) {
        swap(&mut self.watches, &mut core.watches);
        swap(&mut self.blocked, &mut core.blocked);
        swap(&mut self.key_moves, &mut core.key_moves);
        swap(&mut self.own_expiries, &mut core.own_expiries);
    }
}

impl Loan {
    /// Takes the keys out of a core. It must run nothing until [`Loan::put_back`].
    pub fn take(core: &mut Core) -> Loan {
        let mut users = KeyUsers::default();
        users.swap_with(core);
        Loan {
            keyspace: core.keyspace.lend(),
            taps: take(core.journal.taps_mut()),
            users,
            units: Vec::new(),
            busy: None,
        }
    }

    /// What stands for a core that is no lender. Any use of its keys panics.
    fn nothing() -> Loan {
        let (taps, users, units) = Default::default();
        Loan { keyspace: Keyspace::without_databases(), taps, users, units, busy: None }
    }

    /// Gives the keys back to the core that they were taken from.
    pub fn put_back(mut self, core: &mut Core) {
        let now = core.keyspace.now().max(self.keyspace.now());
        (core.keyspace, *core.journal.taps_mut()) = (self.keyspace, self.taps);
        self.users.swap_with(core);
        if !self.units.is_empty() && core.journal.is_for(JournalReader::File) {
            core.journal.append_for_file(&self.units);
        }
        core.note_busy(CoreId::FIRST, self.busy);
        core.set_clock(core.clock);
        core.set_time_of_keys(now);
    }
}

impl Core {
    /// Whether more than one core has slots.
    #[inline]
    pub fn are_slots_spread(&self) -> bool {
        self.owners.cores_count() > 1
    }

    /// Whether this is core 0, and others have lent it their keys.
    #[inline]
    pub fn is_borrowing(&self) -> bool {
        !self.loans.parts.is_empty()
    }

    /// Whether this core can use every key of the node now.
    #[inline]
    pub fn has_all_keys(&self) -> bool {
        self.id == CoreId::FIRST && (!self.are_slots_spread() || self.is_borrowing() && !self.loans.is_partial)
    }

    /// Whether a unit with keys of several cores stays whole in the files. It does not if each core has its own.
    pub fn keeps_units_whole(&self) -> bool {
        !(self.cluster.enabled && self.journal.has_file())
    }

    /// The jobs that have locked keys which this core can use.
    pub fn active_key_moves(&self) -> impl Iterator<Item = &KeyMoves> {
        let borrowed = self.loans.parts.iter().map(|(users, _)| &users.key_moves);
        [&self.key_moves].into_iter().chain(borrowed).filter(|moves| moves.is_active())
    }
}

/// What keeps core 0 from running a request that needs all keys. `call` is the request, unless it is a transaction.
/// `owners` returns the cores of its keys, if these are known. `has_one_slot`: it is expected to change only one slot.
pub fn lack(
    core: &Core,
    call: Option<&Call<'_>>,
    has_one_slot: bool,
    owners: impl FnOnce() -> Option<CoreSet>,
) -> Option<Lack> {
    if let Some(call) = call.filter(|call| call.may_wait() && !call.caller.must_not_wait) {
        let slots = slots_to_gather(core, call)?;
        // A blocking command is tried first: it may not have to wait.
        if !call.may_block() {
            return Some(Lack::Slots(slots));
        }
    }
    if !(has_one_slot || core.keeps_units_whole()) {
        return Some(Lack::AllSlots);
    }
    let are_here = |owners: CoreSet| owners.iter().all(|owner| owner == core.id || core.loans.lenders.contains(owner));
    let has_keys = core.has_all_keys() || core.is_borrowing() && owners().is_some_and(are_here);
    (!has_keys).then_some(Lack::Loan)
}

/// The cores that own the keys of a command. `None` unless it uses only keys, and only those at fixed places.
pub fn owners_of(core: &Core, spec: &CommandSpec, args: &Args<'_>) -> Option<CoreSet> {
    use Keys::{At, Counted, CountedPairs, Into, IntoCounted, Pair, Range};
    let has_fixed_places = matches!(
        spec.keys,
        At(..) | Pair(..) | Into(..) | Range { .. } | Counted { .. } | CountedPairs { .. } | IntoCounted { .. }
    );
    if !has_fixed_places || !matches!(spec.run, Run::OnKeys(_)) || spec.flags.has(Flags::SORTS) {
        return None;
    }
    let mut owners = CoreSet::default();
    for index in keys::indexes(spec, args).ok()? {
        owners.insert(core.owners.owner(key_slot(&args[index])));
        if owners.iter().count() == core.owners.cores_count() {
            break;
        }
    }
    Some(owners)
}

/// The slots of a request's keys, unless this core owns them all.
pub fn slots_to_gather(core: &Core, call: &Call<'_>) -> Option<Vec<Slot>> {
    // A request with wrong keys fails by itself.
    let indexes = keys::indexes(call.command.spec(), &call.args).into_iter().flatten();
    let slots: Vec<Slot> = indexes.map(|index| key_slot(&call.args[index])).collect();
    slots.iter().any(|slot| core.owners.owner(*slot) != core.id).then_some(slots)
}

/// Gives core 0 the loans of the other cores that have slots, in their order. Those with `None` keep their keys.
pub fn borrow(core: &mut Core, loans: Vec<Option<Loan>>) {
    let mut keyspaces = Vec::with_capacity(loans.len());
    for (loan, owner) in loans.into_iter().zip((1..).map(CoreId::new)) {
        if loan.is_some() {
            core.loans.lenders.insert(owner)
        } else {
            core.loans.is_partial = true
        }
        let Loan { keyspace, mut taps, users, .. } = loan.unwrap_or_else(Loan::nothing);
        keyspaces.push(keyspace);
        core.loans.parts.push((users, taps.len()));
        core.journal.borrowed_taps_mut().append(&mut taps);
    }
    if !core.keeps_units_whole() {
        core.journal.ordering.lent_files = Some(LentFiles::new(core.owners.table(), core.owners.cores_count()));
    }
    core.keyspace.borrow_all(core.owners.table(), keyspaces);
    super::attention::settings_changed(core);
}

/// Takes from core 0 what [`borrow`] has given it.
pub fn end(core: &mut Core) -> Vec<Option<Loan>> {
    // What a flush has left to be freed is no reason to evict keys.
    super::memory_limit::enter_spared(core);
    let Loans { parts, lenders, .. } = take(&mut core.loans);
    let all = core.keyspace.return_all().into_iter().zip(parts);
    let mut files = core.journal.ordering.lent_files.take();
    let taps = core.journal.borrowed_taps_mut();
    let loan = |((keyspace, (users, count)), owner)| {
        let units = files.as_mut().map_or_else(Vec::new, |files| files.take(owner));
        let loan = Loan { keyspace, taps: taps.drain(..count).collect(), users, units, busy: None };
        lenders.contains(owner).then_some(loan)
    };
    let loans = all.zip((1..).map(CoreId::new)).map(loan).collect();
    super::attention::settings_changed(core);
    loans
}

/// The cores whose keys this one has borrowed.
pub fn lenders(core: &Core) -> impl Iterator<Item = CoreId> + use<> {
    core.loans.lenders.iter()
}

/// This core's keyspace and those that it has borrowed, with their owners.
#[inline]
pub fn keyspaces(core: &Core) -> impl Iterator<Item = (CoreId, &Keyspace)> {
    [(core.id, &core.keyspace)].into_iter().chain(lenders(core).zip(core.keyspace.borrowed()))
}

/// Runs `work` as the core `owner` would, with its number and only its keys. That is this core or a lender.
pub fn as_owner<T>(core: &mut Core, owner: CoreId, work: impl FnOnce(&mut Core) -> T) -> T {
    if owner == core.id {
        return work(core);
    }
    let (borrowed, mut loans) = (core.keyspace.enter_borrowed(owner), take(&mut core.loans));
    let id = replace(&mut core.id, owner);
    let users = &mut loans.parts[owner.index() - 1].0;
    users.swap_with(core);
    let result = work(core);
    users.swap_with(core);
    (core.id, core.loans) = (id, loans);
    core.keyspace.leave_borrowed(borrowed);
    result
}

/// The watches and the blocked clients that may concern a key.
pub(super) fn users_of<'c>(core: &'c mut Core, key: &[u8]) -> (&'c mut Watches, &'c mut Blocked) {
    let lender = core.is_borrowing().then(|| core.owners.owner(key_slot(key)).index().checked_sub(1)).flatten();
    match lender.map(|index| &mut core.loans.parts[index].0) {
        Some(users) => (&mut users.watches, &mut users.blocked),
        None => (&mut core.watches, &mut core.blocked),
    }
}

/// Whether the borrowed keys that a client watches are unchanged.
pub(super) fn are_watches_intact(core: &Core, client_id: u64) -> bool {
    core.loans.parts.iter().all(|(users, _)| users.watches.are_intact(&core.keyspace, client_id) != Some(false))
}

/// Serves the clients that wait for borrowed keys which have changed, so that they come before the next request.
pub fn serve_blocked_clients(core: &mut Core) {
    for lender in lenders(core) {
        if core.loans.parts[lender.index() - 1].0.blocked.has_ready() {
            as_owner(core, lender, blocking::serve);
        }
    }
}
