//! Edits many values of a document in one pass. One by one, each edit would search and copy its packed neighbours again.

use super::container::Builder;
use super::{Document, Editor, Entries, Json, Location, Step};
use crate::base::hash::HashMap;

/// So many edited entries of one array or object are worth a common copy.
const BATCH_MIN: usize = 4;
/// Elements are copied together if at most so many indexes lie between them, and none has more bytes.
const GAP_MAX: usize = 8;
const ELEMENT_BYTES_MAX: usize = 256;
/// Bounds the memory of a copy.
const BATCH_MAX: usize = 1024;

/// A value to edit, with a number that the caller gives it.
pub type Target<'a> = (Location<'a>, usize);
/// Edits the value of the target with this number. Returns false if it must be removed.
type Change<'c> = &'c mut dyn FnMut(&mut Editor<'_>, usize) -> bool;

/// The targets within one entry of an array or an object.
struct Group<'t, 'a> {
    step: Step<'a>,
    targets: &'t [Target<'a>],
    /// How many bytes of their locations lead to that entry.
    depth_bytes: usize,
}

impl Group<'_, '_> {
    /// Returns false if the entry must be removed.
    fn edit(&self, entry: &mut Editor<'_>, change: Change<'_>) -> bool {
        entry.edit_within(self.targets, self.depth_bytes, change)
    }

    fn index(&self) -> Option<usize> {
        if let Step::Index(index) = self.step { Some(index) } else { None }
    }
}

impl Editor<'_> {
    /// Lets `change` edit each target that exists, and removes those for which it returns false, except the root.
    /// The targets must be in descending order, so that later and inner values come first.
    pub fn edit_each(&mut self, targets: &[Target<'_>], mut change: impl FnMut(&mut Editor<'_>, usize) -> bool) {
        self.edit_within(targets, 0, &mut change);
    }

    fn edit_within(&mut self, targets: &[Target<'_>], depth_bytes: usize, change: Change<'_>) -> bool {
        let (inner, own) = targets.split_at(targets.partition_point(|(location, _)| location.0.len() > depth_bytes));
        if inner.len() < BATCH_MIN {
            groups(inner, depth_bytes).for_each(|group| self.edit_entry(&group, change));
        } else {
            self.edit_entries(&Vec::from_iter(groups(inner, depth_bytes)), change);
        }
        own.iter().fold(true, |is_kept, (_, number)| change(self, *number) && is_kept)
    }

    fn edit_entries(&mut self, groups: &[Group<'_, '_>], change: Change<'_>) {
        if groups.len() >= BATCH_MIN && matches!(self.view(), Json::Object(Entries::Packed { .. })) {
            return self.edit_packed_members(groups, change);
        }
        let are_close = |later: &Group<'_, '_>, earlier: &Group<'_, '_>| {
            later.index().zip(earlier.index()).is_some_and(|(later, earlier)| later - earlier <= GAP_MAX)
        };
        for batch in groups.chunk_by(are_close).flat_map(|close| close.chunks(BATCH_MAX)) {
            if batch.len() < BATCH_MIN || self.edit_small_elements(batch, change).is_none() {
                batch.iter().for_each(|group| self.edit_entry(group, change));
            }
        }
    }

    fn edit_entry(&mut self, group: &Group<'_, '_>, change: Change<'_>) {
        let mut is_kept = true;
        self.edit_child(group.step, &mut |entry| is_kept = group.edit(entry, change));
        if !is_kept {
            self.remove(group.step);
        }
    }

    /// Returns `None` without a change unless this is an array in which all elements of the batch's range are small.
    fn edit_small_elements(&mut self, batch: &[Group<'_, '_>], change: Change<'_>) -> Option<()> {
        let range = batch.last()?.index()?..batch.first()?.index()? + 1;
        let Json::Array(array) = self.view() else { return None };
        let copy =
            |element: Json<'_>| (element.size_bytes() <= ELEMENT_BYTES_MAX).then(|| Some(Document::from(element)));
        let elements: Option<Vec<_>> = array.elements(range.start).take(range.len()).map(copy).collect();
        let mut elements = elements.filter(|elements| elements.len() == range.len())?;
        for group in batch {
            elements[group.index()? - range.start]
                .take_if(|element| !group.edit(&mut Editor::unrecorded(element), change));
        }
        self.splice(range, elements.into_iter().flatten().collect());
        Some(())
    }

    fn edit_packed_members(&mut self, groups: &[Group<'_, '_>], change: Change<'_>) {
        let Json::Object(object) = self.view() else { return };
        let mut members: Vec<_> = object.members().map(|(name, value)| (name.0, Some(Document::from(value)))).collect();
        let places: HashMap<&[u8], usize> = members.iter().map(|(name, _)| *name).zip(0..).collect();
        for group in groups {
            if let Step::Name(name) = group.step
                && let Some(place) = places.get(name.0)
            {
                members[*place].1.take_if(|value| !group.edit(&mut Editor::unrecorded(value), change));
            }
        }
        let mut builder = Builder::new(true);
        for (name, value) in members {
            value.into_iter().for_each(|value| builder.push(Some(name), value));
        }
        drop(places);
        self.set(Document::of_container(builder.finish()));
    }
}

/// Divides targets by the step that follows the first `depth_bytes` of their locations. Each must have one.
fn groups<'t, 'a>(mut targets: &'t [Target<'a>], depth_bytes: usize) -> impl Iterator<Item = Group<'t, 'a>> {
    std::iter::from_fn(move || {
        let (first, _) = *targets.first()?;
        let mut rest = Location(&first.0[depth_bytes..]);
        let step = rest.next()?;
        let entry = Location(&first.0[..first.0.len() - rest.0.len()]);
        let count = targets.iter().take_while(|(location, _)| entry.contains(*location)).count();
        Some(Group { step, targets: targets.split_off(..count)?, depth_bytes: entry.0.len() })
    })
}
