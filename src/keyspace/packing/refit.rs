//! One large dictionary for all values, as the last step before a node evicts data that have fitted before.
//!
//! Data that were written one kind after the other have a dictionary for each kind. No dictionary is stored or sent, and a
//! snapshot mixes the kinds. So the same data can need more memory after a load or a slot move, or after a change of old
//! values. A *refit* is due then. If the node gets above its limit, all cores draw a *survey* of their values, a dictionary
//! is trained on that, and the sweeps compress the values once more.

use hashbrown::HashSet;

use super::Packing;
use super::dictionary::{Encoder, Sample};
use super::form;
use super::walk::Packer;
use crate::base::random::Random;
use crate::keyspace::database::Database;
use crate::keyspace::entry::Stored;
use crate::keyspace::eviction::sample_runs;
use crate::keyspace::{EvictionOrder, EvictionRule};

/// A core's part of a survey looks at no more keys, and draws about so many at a time.
const DRAWS_COUNT_MAX: u64 = 40_000;
const DRAWS_AT_ONCE: u64 = 32;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Refit {
    /// Values of so many bytes have lost the dictionary that they had.
    Counting(usize),
    Due,
    /// The node is above its limit, and the driver must ask for a survey.
    Wanted,
    Awaited,
}

impl Default for Refit {
    fn default() -> Refit {
        Refit::Counting(0)
    }
}

impl Packing {
    /// Notes that another node, or an earlier run, has decided how many values this keyspace gets.
    pub fn expect_misfit(&mut self) {
        self.count_misfit(usize::MAX);
    }

    /// Notes that the data fit with room to spare. What fills the node later is no reason for a refit.
    pub fn note_fit(&mut self) {
        if self.refit == Refit::Due {
            self.refit = Refit::default();
        }
    }

    /// A cache that evicts anyway counts nothing.
    pub(super) fn count_misfit(&mut self, bytes: usize) {
        if let (Refit::Counting(old_bytes), false) = (self.refit, self.turnover.is_full()) {
            let bytes = old_bytes.saturating_add(bytes);
            self.refit = if bytes > self.recent.budget.new_bytes { Refit::Due } else { Refit::Counting(bytes) };
        }
    }

    /// Whether a refit must end before a key is evicted, or a write refused.
    pub(super) fn promises_refit(&self) -> bool {
        !matches!(self.refit, Refit::Counting(_)) && self.is_routine() && self.has_dictionary()
    }

    /// Notes that the node is above its limit. A refit that is due begins once nothing else promises room.
    pub fn note_excess(&mut self, can_evict: bool) {
        if self.refit == Refit::Due && self.promises_refit() && !self.promises_packing(can_evict) {
            self.refit = Refit::Wanted;
        }
    }

    /// Returns true once if the cores must draw a survey. [`Packing::end_refit`] must follow.
    pub fn take_wish_for_survey(&mut self) -> bool {
        let is_wanted = self.refit == Refit::Wanted;
        if is_wanted {
            self.refit = Refit::Awaited;
        }
        is_wanted
    }

    /// Takes the result of the training on a survey.
    pub fn end_refit(&mut self, encoder: Option<Encoder>) {
        self.refit = Refit::default();
        encoder.into_iter().for_each(|encoder| self.adopt(encoder));
    }
}

impl Packer<'_> {
    /// Returns about so many bytes of random values that are packed. [`Packing::end_refit`] must follow.
    pub fn survey(&mut self, bytes: usize, random: &mut Random) -> Sample {
        const ANY: EvictionRule = EvictionRule { volatile_only: false, order: EvictionOrder::Random };
        let Packer { packing, databases, .. } = self;
        packing.refit = Refit::Awaited;
        let mut sample = Sample::for_survey(packing.compressor.as_ref().and_then(|own| own.encoder()));
        let keys_count: u64 = databases.iter().map(Database::len).sum();
        let mut draws_left = keys_count.min(DRAWS_COUNT_MAX);
        let (mut seen, mut drawn, mut body) = (HashSet::new(), Vec::new(), Vec::new());
        while draws_left > 0 && sample.bytes_count() < bytes {
            for database in databases.iter_mut().filter(|database| database.len() > 0) {
                let count = (database.len() * DRAWS_AT_ONCE).div_ceil(keys_count);
                draws_left = draws_left.saturating_sub(count);
                sample_runs(database, ANY, count, random, |slot, place| drawn.push((slot, place)));
                for entry in drawn.drain(..).filter_map(|(slot, place)| Some(database.table(slot)?.entry(place))) {
                    if let Stored::Packed(packed) = entry.stored()
                        && seen.insert(entry.key().as_ptr())
                    {
                        body.clear();
                        packing.unpacker.write_body(packed, &mut body);
                        sample.add(form::content_of(&body), bytes);
                    }
                }
            }
        }
        sample
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_that_fit_end_only_a_refit_that_has_not_begun() {
        for (before, after) in [(Refit::Due, Refit::default()), (Refit::Awaited, Refit::Awaited)] {
            let mut packing = Packing { refit: before, ..Packing::default() };
            packing.note_fit();
            assert_eq!(packing.refit, after);
        }
    }
}
