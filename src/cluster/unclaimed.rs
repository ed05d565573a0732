//! Slots that their owner does not claim for the time being.
//!
//! A primary claims all its slots with one epoch. Slots that it has granted to another node (`machine::ownership::grants`) it leaves out of its
//! claims from its next epoch on, so that the other's claim counts, whatever the owner's epoch is by now. They stay the owner's until
//! another node claims them: clients are better redirected than refused. This is kept in nodes.conf.

use std::collections::BTreeMap;

use super::node::Epoch;
use crate::base::slot::{Slot, SlotSet};

/// For each slot of this node the epoch in which it was granted: the other claims it with a later one. For those of others 0.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Unclaimed(BTreeMap<Slot, Epoch>);

impl Unclaimed {
    /// The owner claims these no more. Where that was known before, nothing changes.
    pub(super) fn leave_out(&mut self, slots: &SlotSet, granted_in: Epoch) {
        slots.iter().for_each(|slot| self.leave_out_one(slot, granted_in));
    }

    pub(super) fn leave_out_one(&mut self, slot: Slot, granted_in: Epoch) {
        self.0.entry(slot).or_insert(granted_in);
    }

    /// The owner claims the slot again, or another node has it.
    pub(super) fn remove(&mut self, slot: Slot) {
        self.0.remove(&slot);
    }

    pub(super) fn clear(&mut self) {
        self.0.clear();
    }

    pub(super) fn contains(&self, slot: Slot) -> bool {
        self.0.contains_key(&slot)
    }

    /// Asked for each packet: most nodes have no such slots.
    pub(super) fn has_any_of(&self, slots: &SlotSet) -> bool {
        self.0.keys().any(|slot| slots.contains(*slot))
    }

    pub(super) fn epoch(&self, slot: Slot) -> Option<Epoch> {
        self.0.get(&slot).copied()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The slots that were granted before `epoch`.
    pub(super) fn before(&self, epoch: Epoch) -> SlotSet {
        self.0.iter().filter(|(_, granted_in)| **granted_in < epoch).map(|(slot, _)| *slot).collect()
    }

    pub(super) fn slots(&self) -> SlotSet {
        self.0.keys().copied().collect()
    }

    /// As nodes.conf has it: `7@5,9-12@6`.
    pub(super) fn text(&self) -> String {
        let mut ranges: Vec<(Slot, Slot, Epoch)> = Vec::new();
        for (slot, epoch) in &self.0 {
            match ranges.last_mut() {
                Some((_, last, same)) if *same == *epoch && last.get() + 1 == slot.get() => *last = *slot,
                _ => ranges.push((*slot, *slot, *epoch)),
            }
        }
        let texts = ranges.iter().map(|(first, last, epoch)| match first == last {
            true => format!("{first}@{epoch}"),
            false => format!("{first}-{last}@{epoch}"),
        });
        texts.collect::<Vec<_>>().join(",")
    }

    /// Reads what `text` has written; `None` when it is something else.
    pub(super) fn parse(text: &str) -> Option<Unclaimed> {
        let slot = |digits: &str| digits.parse::<u16>().ok().and_then(|number| Slot::checked(number.into()));
        let mut unclaimed = Unclaimed::default();
        for range in text.split(',') {
            let (slots, epoch) = range.split_once('@')?;
            let (first, last) = slots.split_once('-').unwrap_or((slots, slots));
            let epoch = Epoch(epoch.parse().ok()?);
            for number in slot(first)?.get()..=slot(last)?.get() {
                unclaimed.0.insert(Slot::new(number), epoch);
            }
        }
        Some(unclaimed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_written_is_read_again() {
        let mut unclaimed = Unclaimed::default();
        for (slots, epoch) in [(vec![7, 9, 10, 11], 5), (vec![11, 12], 6), (vec![16383], 0)] {
            unclaimed.leave_out(&slots.into_iter().map(Slot::new).collect(), Epoch(epoch));
        }
        let text = "7@5,9-11@5,12@6,16383@0";
        assert_eq!(unclaimed.text(), text);
        assert_eq!(Unclaimed::parse(text), Some(unclaimed));
        for damaged in ["", "7", "7@", "@5", "16384@1", "7-@1", "7@5,", "7@-1"] {
            assert_eq!(Unclaimed::parse(damaged), None, "{damaged}");
        }
    }
}
