//! Requests whose result depends on keys of several cores: one core *borrows* the keys of the others, and runs them.
//!
//! The lenders hand over their keyspaces, with all that belongs to keys, at one place in the order
//! (`runtime::server::lending`). Handlers notice nothing: the borrower's keyspace leads to the others
//! (`keyspace::borrowed`). The borrower's journal records the changes, so they are one unit.
//!
//! Where each core has an append-only file, each file gets its part of that unit (`journal::lent_files`).

use std::mem::{replace, swap, take};

use super::blocking::Blocked;
use super::core::{Core, Effect};
use super::gate::span;
use super::key_moves::KeyMoves;
use super::keys;
use super::own_expiries::OwnExpiries;
use super::scripting::reach;
use super::spec::footprint::Links;
use super::spec::{CommandSpec, Flags, Keys};
use super::watch::Watches;
use super::write_log::journal::{JournalReader, Tap};
use crate::base::core_id::{CoreId, CoreSet, CoreSetIter};
use crate::base::slot::{Slot, hash_tag, key_slot};
use crate::cluster::view::SlotOwners;
use crate::keyspace::modules::ModuleKind;
use crate::keyspace::modules::time_series::TimeSeries;
use crate::keyspace::{Key, Keyspace, ValueKind};
use crate::persistence::rdb::payload;
use crate::resp::Args;

/// What one core lends.
pub struct Loan {
    keyspace: Keyspace,
    taps: Vec<Tap>,
    users: KeyUsers,
    /// On the way back: what the borrower has recorded for the lender's file.
    units: Vec<u8>,
}

/// Who watches the keys of one core, waits for them, has locked them, or has set their expiries on a replica.
#[derive(Default)]
struct KeyUsers {
    watches: Watches,
    blocked: Blocked,
    key_moves: KeyMoves,
    own_expiries: OwnExpiries,
}

/// Whose keys a core works with.
#[derive(Default)]
pub enum KeysAtHand {
    #[default]
    Own,
    /// Its own, and those of lenders.
    Borrowed(Box<Borrowed>),
    /// Only those of this lender, for the time of [`as_owner`].
    OfLender(CoreId),
}

/// What a core has borrowed beside the keyspaces.
pub struct Borrowed {
    lenders: CoreSet,
    /// In the order of the lenders, with the number of each one's taps.
    parts: Vec<(KeyUsers, usize)>,
}

/// The keyspace of one core, and who watches or waits for its keys.
pub struct Users<'c> {
    pub keyspace: &'c mut Keyspace,
    pub watches: &'c mut Watches,
    pub blocked: &'c mut Blocked,
    pub owners: &'c SlotOwners,
}

impl KeyUsers {
    fn swap_with(&mut self, core: &mut Core) {
        swap(&mut self.watches, &mut core.watches);
        swap(&mut self.blocked, &mut core.blocked);
        swap(&mut self.key_moves, &mut core.key_moves);
        swap(&mut self.own_expiries, &mut core.own_expiries);
    }
}

impl KeysAtHand {
    fn parts(&self) -> impl Iterator<Item = &KeyUsers> {
        let parts = if let KeysAtHand::Borrowed(borrowed) = self { &borrowed.parts[..] } else { &[] };
        parts.iter().map(|(users, _)| users)
    }

    fn part(&self, lender: CoreId) -> Option<&KeyUsers> {
        let KeysAtHand::Borrowed(borrowed) = self else { return None };
        Some(&borrowed.parts[borrowed.lenders.rank_of(lender)?].0)
    }

    fn part_mut(&mut self, lender: CoreId) -> Option<&mut KeyUsers> {
        let KeysAtHand::Borrowed(borrowed) = self else { return None };
        Some(&mut borrowed.parts[borrowed.lenders.rank_of(lender)?].0)
    }
}

impl Loan {
    /// Takes the keys out of a core. It must run nothing until [`Loan::put_back`].
    pub fn take(core: &mut Core) -> Loan {
        core.memory.transfers.note_loan();
        let mut users = KeyUsers::default();
        users.swap_with(core);
        Loan { keyspace: core.keyspace.lend(), taps: take(&mut core.log.journal.taps), users, units: Vec::new() }
    }

    /// Gives the keys back to the core that they were taken from.
    pub fn put_back(mut self, core: &mut Core) {
        let now = core.keyspace.now().max(self.keyspace.now());
        (core.keyspace, core.log.journal.taps) = (self.keyspace, self.taps);
        self.users.swap_with(core);
        if !self.units.is_empty() && core.log.journal.is_for(JournalReader::File) {
            core.log.journal.append_for_file(&self.units);
        }
        core.set_clock(core.clock);
        core.set_time_of_keys(now);
    }
}

impl Core {
    /// The core whose keys `keyspace` holds: this one, except within [`as_owner`].
    #[inline]
    pub fn keys_owner(&self) -> CoreId {
        if let KeysAtHand::OfLender(lender) = self.keys_at_hand { lender } else { self.id }
    }

    /// Whether other cores have lent this one their keys.
    #[inline]
    pub fn is_borrowing(&self) -> bool {
        matches!(self.keys_at_hand, KeysAtHand::Borrowed(_))
    }

    /// Whether this core can use every key of the node now. Only core 0 may.
    #[inline]
    pub fn has_all_keys(&self) -> bool {
        self.id == CoreId::FIRST && here(self).includes(self.view.slot_cores())
    }

    /// The jobs that have locked keys which this core can use.
    pub fn active_key_moves(&self) -> impl Iterator<Item = &KeyMoves> {
        let borrowed = self.keys_at_hand.parts().map(|users| &users.key_moves);
        [&self.key_moves].into_iter().chain(borrowed).filter(|moves| moves.is_active())
    }
}

/// Adds the slots of the keys that a command names to `slots`. `None` if it may use any key, or needs core 0.
pub fn add_slots(core: &Core, spec: &CommandSpec, args: &Args<'_>, slots: &mut Vec<Slot>) -> Option<()> {
    if spec.is_publish() || super::gate::place_without_keys(spec.run) == super::gate::RunsOn::Connection {
        return Some(());
    }
    let names_keys = !matches!(spec.keys, Keys::None | Keys::SlotNumber(_)) && !span::has_key_patterns(spec, args);
    let may_roam = core.is_roaming_script(spec, args) || reach::may_be_undone(core, spec, args);
    if !spec.run.is_for_owner() || !names_keys || may_roam {
        return None;
    }

    slots.extend(keys::indexes(spec, args).ok()?.map(|index| key_slot(&args[index])));
    Some(())
}

/// The slots of the keys that a command names, as for [`add_slots`].
pub fn slots_of(core: &Core, spec: &CommandSpec, args: &Args<'_>) -> Option<Vec<Slot>> {
    let mut slots = Vec::new();
    add_slots(core, spec, args, &mut slots).map(|()| slots)
}

/// The cores with the sources and destinations of the time series that a request names, if it may use them. Only series that
/// are at hand count, so a loan may show that a larger one is needed.
pub fn linked_owners(core: &Core, spec: &CommandSpec, args: &Args<'_>) -> CoreSet {
    linked_slots(core, spec, args)
        .map_or(core.view.slot_cores(), |all| all.iter().map(|slot| core.view.owners.owner(*slot)).collect())
}

/// Whether a request may use keys of other slots that are linked to those which it names.
pub fn uses_links(core: &Core, spec: &CommandSpec, args: &Args<'_>) -> bool {
    !core.view.cluster.enabled
        && (spec.footprint().links == Links::Renamed || span::reaches_linked_keys(spec, args) || spec.runs_script())
}

/// Whether all series that a request may use beside those which it names are in this slot.
pub fn are_links_within(core: &Core, spec: &CommandSpec, args: &Args<'_>, slot: Slot) -> bool {
    linked_slots(core, spec, args).is_some_and(|all| all.iter().all(|linked| *linked == slot))
}

/// Whether a request that [uses links](uses_links) may create series in other slots, by `ts-compaction-policy`.
pub fn may_create_destinations(core: &Core, spec: &CommandSpec, args: &Args<'_>) -> bool {
    !core.view.config.ts_compaction_policy.rules.is_empty()
        && spec.flags.has(Flags::DENYOOM)
        && keys::named(spec, args).any(|key| hash_tag(key).len() == key.len())
}

/// Whether a request with a loan may begin a compaction rule between two slots.
pub fn may_link(core: &Core, spec: &CommandSpec, args: &Args<'_>) -> bool {
    let links =
        || spec.runs_script() || matches!(spec.keys, Keys::Pair(..)) || may_create_destinations(core, spec, args);
    uses_links(core, spec, args) && links() || restores_series(core, spec, args)
}

/// Whether a request stores a time series whose rules may lead to other cores.
#[inline]
pub fn restores_series(core: &Core, spec: &CommandSpec, args: &Args<'_>) -> bool {
    !core.view.cluster.enabled
        && spec.footprint().links == Links::Restored
        && args.get(3).and_then(payload::module_kind) == Some(ModuleKind::TimeSeries)
}

/// The slots for [`linked_owners`]. `None` if the request may create destinations in any slot.
fn linked_slots(core: &Core, spec: &CommandSpec, args: &Args<'_>) -> Option<Vec<Slot>> {
    let mut slots = Vec::new();
    if !uses_links(core, spec, args) {
        return Some(slots);
    }
    if may_create_destinations(core, spec, args) {
        return None;
    }
    // A transaction or a script may select any database.
    let databases = 0..core.keyspace.databases();
    for key in keys::named(spec, args).map(Key::new) {
        let used = databases.clone().filter(|db| core.keyspace.has_module_values(*db, key.slot));
        // A value of another type may be compressed. An expired key has no type here, but can still have links.
        let series = ValueKind::Module(ModuleKind::TimeSeries);
        let used = used.filter(|db| core.keyspace.kind_of(*db, key).is_none_or(|kind| kind == series));
        let all = used.filter_map(|db| core.keyspace.entry_as_it_is(db, key)?.value.collection::<TimeSeries>().ok());
        slots.extend(all.flat_map(TimeSeries::linked_keys).map(key_slot));
    }
    Some(slots)
}

/// Gives a core the loans of `lenders`, in their order. There must be at least one.
pub fn borrow(core: &mut Core, lenders: CoreSet, loans: Vec<Loan>) {
    let (mut keyspaces, mut parts) = (Vec::with_capacity(loans.len()), Vec::with_capacity(loans.len()));
    for Loan { keyspace, mut taps, mut users, .. } in loans {
        users.blocked.retry_unserved();
        core.blocked.ready.append(&mut users.blocked.ready);
        keyspaces.push(keyspace);
        parts.push((users, taps.len()));
        core.log.journal.borrowed_taps.append(&mut taps);
    }
    let before = replace(&mut core.keys_at_hand, KeysAtHand::Borrowed(Box::new(Borrowed { lenders, parts })));
    assert!(matches!(before, KeysAtHand::Own), "a core has one loan at a time");
    core.log.begin_loan(&core.view);
    core.memory.transfers.note_loan();
    core.keyspace.borrow_all(core.view.owners.table(), lenders, keyspaces);
    super::attention::settings_changed(core);
}

/// Takes from a core what [`borrow`] has given it.
///
/// # Panics
/// The core has borrowed nothing.
pub fn end(core: &mut Core) -> Vec<Loan> {
    // What a flush has left to be freed is no reason to evict keys.
    super::memory_limit::publish(core);
    for place in take(&mut core.blocked.ready) {
        users_of(core, holder(core, &place.1)).blocked.ready.push_back(place);
    }
    let KeysAtHand::Borrowed(borrowed) = take(&mut core.keys_at_hand) else { panic!("no loan is under way") };
    let all = core.keyspace.return_all().into_iter().zip(borrowed.parts).zip(borrowed.lenders);
    let log = &mut core.log;
    let loan = |((keyspace, (users, count)), owner)| {
        let taps = log.journal.borrowed_taps.drain(..count).collect();
        Loan { keyspace, taps, users, units: log.take_records_for(owner) }
    };
    let loans = all.map(loan).collect();
    core.log.end_loan();
    super::attention::settings_changed(core);
    loans
}

/// Sends the other cores their parts of an atomic record that has ended after its last loan.
pub fn send_late_parts(core: &mut Core) {
    if !core.is_borrowing() {
        core.log.send_late_parts(|owner, bytes| core.effects.push(Effect::UnitPart { owner, bytes }));
    }
}

/// The cores whose keys this one has borrowed.
#[inline]
pub fn lenders(core: &Core) -> CoreSetIter {
    if let KeysAtHand::Borrowed(borrowed) = &core.keys_at_hand { borrowed.lenders } else { CoreSet::default() }.iter()
}

/// The lenders whose keys a script that runs now may use. In cluster mode, any other core than core 0 borrows
/// only to check watches.
pub fn lenders_for_script(core: &Core) -> CoreSet {
    lenders(core).filter(|_| !core.view.cluster.enabled || core.id == CoreId::FIRST).collect()
}

/// The cores whose keys this one can use now.
#[inline]
pub fn here(core: &Core) -> CoreSet {
    let mut cores = CoreSet::of(core.keys_owner());
    if let KeysAtHand::Borrowed(borrowed) = &core.keys_at_hand {
        cores.extend(borrowed.lenders);
    }
    cores
}

/// The owner of a key that this core can use now.
#[inline]
pub fn holder(core: &Core, key: &[u8]) -> CoreId {
    if core.is_borrowing() { core.view.owners.owner(key_slot(key)) } else { core.keys_owner() }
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
    let mut all = replace(&mut core.keys_at_hand, KeysAtHand::OfLender(owner));
    let users = all.part_mut(owner).expect("the owner has lent its keys");
    users.swap_with(core);
    let result = work(core);
    users.swap_with(core);
    core.blocked.ready.append(&mut users.blocked.ready);
    core.keys_at_hand = all;
    core.keyspace.leave_borrowed(borrowed);
    result
}

/// The keys of this core or of a lender, and their users.
pub fn users_of(core: &mut Core, owner: CoreId) -> Users<'_> {
    let Core { keys_at_hand, keyspace, watches, blocked, view, .. } = core;
    let owners = &view.owners;
    match keys_at_hand.part_mut(owner) {
        Some(KeyUsers { watches, blocked, .. }) => {
            Users { keyspace: keyspace.keyspace_of(owner), watches, blocked, owners }
        }
        None => Users { keyspace, watches, blocked, owners },
    }
}

/// The clients that wait for keys of `owner`. `None` if these keys are not here.
pub(super) fn blocked_of(core: &Core, owner: CoreId) -> Option<&Blocked> {
    if owner == core.keys_owner() { Some(&core.blocked) } else { Some(&core.keys_at_hand.part(owner)?.blocked) }
}

/// Whether a slot that this core can use may be tied to one of another core (`blocking`).
#[inline]
pub fn has_ties(core: &Core) -> bool {
    core.view.are_slots_spread()
        && (core.blocked.has_ties() || core.keys_at_hand.parts().any(|users| users.blocked.has_ties()))
}

/// Tells the clients that wait for a key of its change, and with `is_written` also those that watch it.
pub(super) fn key_changed(core: &mut Core, db: usize, key: &[u8], is_written: bool) {
    let owner = holder(core, key);
    let lent = core.keys_at_hand.part_mut(owner);
    let Some(KeyUsers { watches, blocked, .. }) = lent else {
        is_written.then(|| core.watches.key_changed(db, key));
        return core.blocked.key_changed(db, key);
    };
    is_written.then(|| watches.key_changed(db, key));
    blocked.key_changed(db, key);
    core.blocked.ready.append(&mut blocked.ready);
}
