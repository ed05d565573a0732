//! A map by slot that finds a value in constant time, and takes memory only for the values that it has.

use super::slot::Slot;

/// So many consecutive slots share a list.
const GROUP_SLOTS: usize = u64::BITS as usize;

/// The map. Its directory grows to at most 8 KiB, and stays.
#[derive(Default)]
pub struct SlotMap<V> {
    groups: Vec<Group<V>>,
}

#[derive(Default)]
struct Group<V> {
    /// One bit for each slot that has a value.
    present: u64,
    /// In the order of their slots.
    values: Vec<(Slot, V)>,
}

impl<V> Group<V> {
    /// The index of a slot's value, or else where it belongs.
    #[inline]
    fn position(&self, slot: Slot) -> Result<usize, usize> {
        let index = (self.present & (bit_of(slot) - 1)).count_ones() as usize;
        if self.present & bit_of(slot) == 0 { Err(index) } else { Ok(index) }
    }
}

impl<V: Default> SlotMap<V> {
    #[inline]
    pub fn get_mut(&mut self, slot: Slot) -> Option<&mut V> {
        let group = self.groups.get_mut(slot.index() / GROUP_SLOTS)?;
        let index = group.position(slot).ok()?;
        Some(&mut group.values[index].1)
    }

    /// The value of a slot, which gets the default one if it is new.
    pub fn get_or_default(&mut self, slot: Slot) -> &mut V {
        let number = slot.index() / GROUP_SLOTS;
        if number >= self.groups.len() {
            self.groups.resize_with((number + 1).next_power_of_two(), Group::default);
        }
        let group = &mut self.groups[number];
        let index = group.position(slot).unwrap_or_else(|index| {
            group.present |= bit_of(slot);
            group.values.insert(index, (slot, V::default()));
            index
        });
        &mut group.values[index].1
    }

    pub fn remove(&mut self, slot: Slot) -> Option<V> {
        let group = self.groups.get_mut(slot.index() / GROUP_SLOTS)?;
        let (_, value) = group.values.remove(group.position(slot).ok()?);
        group.present &= !bit_of(slot);
        if group.present == 0 {
            group.values = Vec::new();
        }
        Some(value)
    }

    /// The slots from `first` on, in their order, with their values.
    pub fn iter_from(&self, first: Slot) -> impl Iterator<Item = &(Slot, V)> {
        let groups = self.groups.iter().skip(first.index() / GROUP_SLOTS);
        groups.flat_map(|group| &group.values).skip_while(move |(slot, _)| *slot < first)
    }

    /// All slots in their order, with their values.
    pub fn into_pairs(self) -> impl Iterator<Item = (Slot, V)> {
        self.groups.into_iter().flat_map(|group| group.values)
    }
}

#[inline]
fn bit_of(slot: Slot) -> u64 {
    1 << (slot.index() % GROUP_SLOTS)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::base::random::Random;

    #[test]
    fn it_acts_like_an_ordered_map() {
        let (mut map, mut model) = (SlotMap::<u32>::default(), BTreeMap::<Slot, u32>::new());
        let mut random = Random::new(1);
        for _ in 0..3000 {
            let slot = Slot::new(((16_300 + random.below(200)) % 16_384) as u16);
            assert_eq!(map.get_mut(slot), model.get_mut(&slot));
            if random.below(2) == 0 {
                *map.get_or_default(slot) += 1;
                *model.entry(slot).or_default() += 1;
            } else {
                assert_eq!(map.remove(slot), model.remove(&slot));
            }
            assert!(map.iter_from(slot).map(|(slot, value)| (slot, value)).eq(model.range(slot..)));
        }
        assert!(map.into_pairs().eq(model));
    }
}
