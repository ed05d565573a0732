//! What the borrower records during a loan in a cluster node, where each core has its own append-only file.
//!
//! Files are read one after the other, so all changes of a key must stand in one. Each command of a unit therefore goes to
//! the file of its slot's owner, as a transaction if that gets several. If several files get a part, each has a mark
//! (`format::spanning`).

use super::taps::slot_of;
use super::{EXEC, Journal, MULTI, write_select};
use crate::base::core_id::{CoreId, CoreSet};
use crate::base::number::parse_i64;
use crate::base::slot::SLOTS_COUNT;
use crate::cluster::view::SlotOwners;
use crate::persistence::aof::format::{CommandReader, Step, UnitMark};
use crate::resp::Args;

/// The units that the owners of slots must add to their journals.
pub struct LentFiles {
    owners: Box<[CoreId; SLOTS_COUNT]>,
    borrower: CoreId,
    /// As in a [`UnitMark`].
    run: u64,
    /// By core. Each unit selects its database.
    units: Vec<Vec<u8>>,
}

/// What one file gets of a unit.
#[derive(Clone, Default)]
struct Share {
    bytes: Vec<u8>,
    commands_count: usize,
    db: Option<i64>,
}

impl LentFiles {
    pub fn new(owners: &SlotOwners, borrower: CoreId, run: u64) -> LentFiles {
        let cores_count = owners.cores_count().max(borrower.index() + 1);
        LentFiles { owners: owners.table(), borrower, run, units: vec![Vec::new(); cores_count] }
    }

    /// Takes the owners of a further loan, for a unit that began in an earlier one.
    pub fn follow(&mut self, owners: &SlotOwners) {
        self.owners = owners.table();
        self.units.resize(self.units.len().max(owners.cores_count()), Vec::new());
    }

    /// The cores that have got units.
    pub fn written(&self) -> CoreSet {
        (0..self.units.len()).filter(|core| !self.units[*core].is_empty()).map(CoreId::new).collect()
    }

    /// Takes the units of one core, for [`Journal::append_for_file`]. A lender may have no slots, and then has no units.
    pub fn take(&mut self, core: CoreId) -> Vec<u8> {
        self.units.get_mut(core.index()).map(std::mem::take).unwrap_or_default()
    }

    /// Gives each command of a unit to its file, and returns what the borrower's gets. The first one is in the database `db`.
    /// `units_count` counts the spanning units.
    pub(super) fn distribute(&mut self, mut unit: &[u8], mut db: i64, units_count: &mut u64) -> Vec<u8> {
        let (mut shares, mut reader) = (vec![Share::default(); self.units.len()], CommandReader::default());
        while let Ok(step @ (Step::Command { bytes } | Step::Annotation { bytes })) = reader.next(unit) {
            let is_command = matches!(step, Step::Command { .. });
            let words: Vec<&[u8]> = Args::from_parts(unit, reader.spans(), &[]).iter().filter(|_| is_command).collect();
            if let [b"SELECT", number] = words[..] {
                db = parse_i64(number).expect("the journal has written this number");
            } else {
                let share =
                    &mut shares[slot_of(&words).map_or(self.borrower, |slot| self.owners[slot.index()]).index()];
                if share.db.replace(db) != Some(db) {
                    write_select(&mut share.bytes, db as usize);
                }
                share.bytes.extend_from_slice(&unit[..bytes]);
                share.commands_count += usize::from(is_command);
            }
            reader.pass();
            unit = &unit[bytes..];
        }
        if !unit.is_empty() {
            // The reader refuses a command of more than 4 GiB. A node with one core would write it, too.
            let share = &mut shares[self.borrower.index()];
            write_select(&mut share.bytes, db as usize);
            share.bytes.extend_from_slice(unit);
            share.commands_count += 2;
        }
        let parts_count = shares.iter().filter(|share| !share.bytes.is_empty()).count();
        let mut mark = String::new();
        // Other borrowers write to one slot. What else they record are expired keys, which a start would remove again.
        if parts_count > 1 && self.borrower == CoreId::FIRST {
            *units_count += 1;
            mark = UnitMark { run: self.run, number: *units_count, parts_count: Some(parts_count) }.to_string();
        }
        for (units, share) in self.units.iter_mut().zip(shares).filter(|(_, share)| !share.bytes.is_empty()) {
            let is_transaction = share.commands_count > 1 || !mark.is_empty();
            let (before, after) = if is_transaction { (MULTI, EXEC) } else { Default::default() };
            [before, mark.as_bytes(), &share.bytes, after].iter().for_each(|bytes| units.extend_from_slice(bytes));
        }
        self.take(self.borrower)
    }
}

impl Journal {
    /// Adds whole units that select their databases, and that the log gets in another way. Only allowed between units.
    pub(in crate::engine) fn append_for_file(&mut self, units: &[u8]) {
        self.stream.write(units);
        self.stream.close(units.len());
        self.position += units.len() as u64;
        self.recorded_bytes += units.len() as u64;
        self.db = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lender_without_slots_gets_nothing_and_a_later_owner_has_its_place() {
        let mut files = LentFiles::new(&SlotOwners::striped(2), CoreId::FIRST, 1);
        assert!(files.take(CoreId::new(3)).is_empty());
        files.follow(&SlotOwners::striped(4));
        assert_eq!(files.owners.iter().map(|owner| owner.index() + 1).max(), Some(files.units.len()));
        assert_eq!(files.units.len(), 4);
    }
}
