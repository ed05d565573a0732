//! The table of *holds*: the states of a node that make writes wait before they run, and whose writes each of them holds.
//!
//! A new reason to hold writers takes a row here, and the place that raises it with `Stalls::set`. Every entry asks
//! `Stalls::admit`. Waits that concern only some keys or one client are no holds (`runtime::server::waits`).

use crate::base::guards::{Guard, GuardSet};

/// The way by which work comes to a core.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Entry {
    /// A request at the gate.
    Client,
    /// A request that has passed the gate before: it has come from another core, or has waited.
    Late,
    /// The stream of this replica's primary.
    Stream,
    /// The writes of the node from which slots are moving here.
    Import,
    /// The load of a file, and indexing.
    Background,
}

/// What a hold is for. That decides which requests count as writes, and how their waits end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The data must not change, so no key expires or is evicted either. All waits end together.
    Pause,
    /// More writes would need memory that the node lacks. The writers go on one at a time, while there is room.
    NoRoom,
}

/// One row of [`HOLDS`].
#[derive(Debug)]
pub struct Hold {
    /// Its waits count for this guard.
    pub guard: Guard,
    pub kind: Kind,
    entries: &'static [Entry],
}

const fn hold(guard: Guard, kind: Kind, entries: &'static [Entry]) -> Hold {
    Hold { guard, kind, entries }
}

/// If several are on, a wait counts for the first one.
pub(super) const HOLDS: &[Hold] = {
    use Entry::{Background, Client, Import, Late, Stream};
    use Kind::{NoRoom, Pause};
    &[
        // No pause holds an import: two nodes that move slots to each other would wait for each other.
        hold(Guard::ClientPause, Pause, &[Client, Late, Stream]),
        hold(Guard::Handover, Pause, &[Client, Late]),
        // A core that is cut off ends what it has begun.
        hold(Guard::CutOff, Pause, &[Client]),
        hold(Guard::SlowCore, Pause, &[Client]),
        // Other nodes have their own limits for the disk.
        hold(Guard::Disk, NoRoom, &[Client, Late]),
        hold(Guard::FullContainer, NoRoom, &[Client, Late, Stream, Import, Background]),
        hold(Guard::Compression, NoRoom, &[Client, Late, Import]),
    ]
};

/// The guards of the holds for this entry. With a `kind`, only those of that kind.
pub(super) const fn guards_of(entry: Entry, kind: Option<Kind>) -> GuardSet {
    let (mut guards, mut row) = (GuardSet::NONE, 0);
    while row < HOLDS.len() {
        let (hold, mut place) = (&HOLDS[row], 0);
        let has_kind = match kind {
            Some(kind) => kind as u8 == hold.kind as u8,
            None => true,
        };
        while place < hold.entries.len() {
            if has_kind && hold.entries[place] as u8 == entry as u8 {
                guards = guards.with(hold.guard);
            }
            place += 1;
        }
        row += 1;
    }
    guards
}

/// [`guards_of`] each entry, in the order of the variants.
pub(super) const BY_ENTRY: [GuardSet; 5] = [
    guards_of(Entry::Client, None),
    guards_of(Entry::Late, None),
    guards_of(Entry::Stream, None),
    guards_of(Entry::Import, None),
    guards_of(Entry::Background, None),
];
