//! The values that keys had at earlier cuts, for as long as a view may load them.
//!
//! The first write to a key after a cut saves its value in the open *generation*, and the next cut closes that. A view finds a
//! key in the first generation that was closed after its own cut. If none has it, the key has not changed.

use std::collections::BTreeMap;
use std::ops::Bound;

use crate::base::slot::{Slot, SlotSet};
use crate::search::document::SavedValue;
use crate::search::index::Pins;

/// Stands for the cut that will close the open generation.
const OPEN: u64 = u64::MAX;
/// About what the tables take for a key.
const ENTRY_BYTES: usize = 128;

/// `None` if the key was no document.
type Saved = Option<Box<dyn SavedValue>>;
type Values = BTreeMap<Slot, BTreeMap<Box<[u8]>, Saved>>;

/// What a key was at a cut.
pub enum Earlier<'a> {
    Unchanged,
    Saved(Option<&'a dyn SavedValue>),
    /// Its slot was flushed, or the value was given up for lack of memory.
    Unknown,
}

#[derive(Debug, Default)]
struct Generation {
    values: Values,
    /// Other keys of these slots may have changed too.
    lost: Option<Box<SlotSet>>,
    bytes: usize,
    shared_bytes: usize,
}

/// The saved values of one core.
#[derive(Debug, Default)]
pub struct Versions {
    /// By the cut that has closed them.
    generations: BTreeMap<u64, Generation>,
    /// A generation whose values are moving to the one before it, because no view lies between them.
    joining: Option<u64>,
    trash: Vec<Generation>,
    /// A value that is being freed.
    dying: Saved,
    /// The last cut that the core knows of, and what has come with it.
    pub last_cut: u64,
    pins: Pins,
    bytes_max: usize,
    /// The sum over `generations`, and that over the trash too.
    bytes: usize,
    shared_bytes: usize,
    /// The generations that were given up for lack of memory, until the core counts them.
    pub lost_count: usize,
}

impl Generation {
    fn get(&self, key: &[u8], slot: Slot) -> Option<Earlier<'_>> {
        match self.values.get(&slot).and_then(|values| values.get(key)) {
            Some(saved) => Some(Earlier::Saved(saved.as_deref())),
            None => self.lost.as_ref().filter(|lost| lost.contains(slot)).map(|_| Earlier::Unknown),
        }
    }

    fn insert(&mut self, key: Box<[u8]>, slot: Slot, saved: Saved) {
        self.bytes += bytes_of(&key, &saved);
        self.shared_bytes += shared_bytes_of(&saved);
        self.values.entry(slot).or_default().insert(key, saved);
    }

    fn pop(&mut self) -> Option<(Box<[u8]>, Slot, Saved)> {
        let mut values = self.values.last_entry()?;
        let slot = *values.key();
        let (key, saved) = values.get_mut().pop_last().expect("no table is empty");
        if values.get().is_empty() {
            values.remove();
        }
        self.bytes -= bytes_of(&key, &saved);
        self.shared_bytes -= shared_bytes_of(&saved);
        Some((key, slot, saved))
    }

    fn lose(&mut self, slots: &SlotSet) {
        let lost = self.lost.get_or_insert_default();
        **lost = lost.with(slots);
    }
}

impl Versions {
    /// What a key was at the cut with this number.
    #[inline]
    pub fn get(&self, cut: u64, key: &[u8], slot: Slot) -> Earlier<'_> {
        let mut later = self.generations.range((Bound::Excluded(cut), Bound::Unbounded));
        later.find_map(|(_, generation)| generation.get(key, slot)).unwrap_or(Earlier::Unchanged)
    }

    /// Whether a change of this key is not known since the last cut.
    pub fn lacks(&self, key: &[u8], slot: Slot) -> bool {
        self.generations.get(&OPEN).is_none_or(|open| open.get(key, slot).is_none())
    }

    /// Saves a value that it [lacks](Versions::lacks). Above the limit of bytes, the oldest generations are given up, but not
    /// the open one if it `is_needed`.
    pub fn save(&mut self, key: &[u8], slot: Slot, saved: Saved, is_needed: bool) {
        self.bytes += bytes_of(key, &saved);
        self.shared_bytes += shared_bytes_of(&saved);
        self.generations.entry(OPEN).or_default().insert(key.into(), slot, saved);
        for (cut, generation) in &mut self.generations {
            if self.bytes <= self.bytes_max || *cut == OPEN && is_needed {
                break;
            } else if generation.bytes > 0 {
                self.lost_count += 1;
                self.bytes -= generation.bytes;
                self.trash.push(std::mem::take(generation));
                generation.lose(&SlotSet::full());
            }
        }
        // Each write pays for the upkeep that it causes.
        (0..2).for_each(|_| self.keep_up());
    }

    /// Notes that the keys of these slots are changing without being saved.
    pub fn lose(&mut self, slots: &SlotSet) {
        self.generations.entry(OPEN).or_default().lose(slots);
    }

    /// Closes the open generation.
    pub fn pass(&mut self, cut: u64, pins: Pins, bytes_max: usize) {
        self.last_cut = cut;
        self.pins = pins;
        self.bytes_max = bytes_max;
        let open = self.generations.remove(&OPEN);
        self.generations.extend(open.map(|open| (cut, open)));
        self.review();
    }

    /// Looks for closed generations that no view needs by themselves.
    pub fn review(&mut self) {
        let pins = self.pins.clone();
        let mut pinned = pins.iter().filter(|(_, pin)| !pin.is_freed()).map(|(cut, _)| *cut).peekable();
        self.discard_until(pinned.peek().copied().unwrap_or(self.last_cut));
        let mut closed = self.generations.range(..OPEN).map(|(cut, _)| *cut);
        self.joining = closed.find(|cut| std::iter::from_fn(|| pinned.next_if(|pin| pin < cut)).count() == 0);
    }

    /// Gives up all generations. No view may read keys, and no cut may be waiting for its delivery.
    pub fn clear(&mut self) {
        self.discard_until(OPEN);
    }

    pub fn is_empty(&self) -> bool {
        self.generations.is_empty()
    }

    /// The bytes that views keep, about.
    pub fn memory_bytes(&self) -> usize {
        self.bytes
    }

    /// The bytes of the values that share their parts with keys. These were allocated as data.
    pub fn shared_bytes(&self) -> usize {
        self.shared_bytes
    }

    pub fn has_upkeep(&self) -> bool {
        self.dying.is_some() || self.joining.is_some() || !self.trash.is_empty()
    }

    /// Frees or moves one value, or a part of one.
    pub fn keep_up(&mut self) {
        if self.dying.is_none() {
            match self.trash.last_mut() {
                Some(generation) => self.dying = generation.pop().and_then(|(_, _, saved)| saved),
                None => self.join_one(),
            }
            self.trash.pop_if(|generation| generation.values.is_empty());
        }
        self.shared_bytes -= shared_bytes_of(&self.dying.take_if(|value| !value.free_some()));
    }

    /// Takes out what it has of these slots.
    pub fn take_slots(&mut self, slots: &SlotSet) -> Versions {
        let Versions { last_cut, bytes_max, .. } = *self;
        let mut taken = Versions { last_cut, bytes_max, pins: self.pins.clone(), ..Versions::default() };
        for (cut, own) in &mut self.generations {
            let values: Values = own.values.extract_if(.., |slot, _| slots.contains(*slot)).collect();
            let bytes = values.values().flatten().map(|(key, saved)| bytes_of(key, saved)).sum();
            let shared_bytes = values.values().flatten().map(|(_, saved)| shared_bytes_of(saved)).sum();
            own.bytes -= bytes;
            own.shared_bytes -= shared_bytes;
            self.bytes -= bytes;
            self.shared_bytes -= shared_bytes;
            let lost = own.lost.as_ref().map(|lost| Box::new(lost.common(slots)));
            taken.generations.insert(*cut, Generation { values, lost, bytes, shared_bytes });
        }
        taken
    }

    /// Takes over what [`Versions::take_slots`] has returned for these slots on another core.
    pub fn put_slots(&mut self, slots: &SlotSet, other: Versions) {
        self.generations.values_mut().flat_map(|own| &mut own.lost).for_each(|lost| **lost = lost.without(slots));
        for (cut, Generation { values, lost, bytes, shared_bytes }) in other.generations {
            let own = self.generations.entry(cut).or_default();
            own.values.extend(values);
            lost.into_iter().for_each(|lost| own.lose(&lost));
            own.bytes += bytes;
            own.shared_bytes += shared_bytes;
            self.bytes += bytes;
            self.shared_bytes += shared_bytes;
        }
        if other.last_cut > self.last_cut {
            self.last_cut = other.last_cut;
            self.pins = other.pins;
            self.bytes_max = other.bytes_max;
        }
        self.review();
    }

    fn discard_until(&mut self, cut: u64) {
        self.joining = None;
        for (_, generation) in self.generations.extract_if(..=cut, |_, _| true) {
            self.bytes -= generation.bytes;
            self.trash.push(generation);
        }
    }

    fn join_one(&mut self) {
        let Some(cut) = self.joining else { return };
        let mut both = self.generations.range_mut(..=cut).rev().map(|(_, generation)| generation);
        let (later, earlier) = both.next().zip(both.next()).expect("a view needs the first generation");
        match later.pop() {
            Some((key, slot, saved)) if earlier.get(&key, slot).is_none() => earlier.insert(key, slot, saved),
            Some((key, _, saved)) => {
                self.bytes -= bytes_of(&key, &saved);
                self.dying = saved;
            }
            None => {
                later.lost.iter().for_each(|lost| earlier.lose(lost));
                self.generations.remove(&cut);
                self.review();
            }
        }
    }
}

fn bytes_of(key: &[u8], saved: &Saved) -> usize {
    ENTRY_BYTES + key.len() + saved.as_ref().map_or(0, |value| value.memory_bytes())
}

fn shared_bytes_of(saved: &Saved) -> usize {
    saved.as_ref().filter(|value| value.is_shared()).map_or(0, |value| value.memory_bytes())
}
