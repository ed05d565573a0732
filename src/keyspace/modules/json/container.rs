//! Arrays and objects that are too large for one allocation.
//!
//! The entries stand in runs. Each entry has a number, which a binary search turns into its run. In an array that is its
//! position. In an object it is given when the member is added, and an index finds it by the name. Members are only
//! added at the end, so these numbers rise too, and the index need not change when runs split or join.

use std::mem::take;
use std::ops::Range;

use super::view::{Entries, Json};
use super::{Document, PACKED_BYTES_MAX, Span, Step, packed};
use crate::base::sharing::{CopyOnWrite, Share};
use crate::keyspace::defragmentation::Mover;
use crate::keyspace::entry::size_class;
use crate::keyspace::modules::ModuleType;
use crate::keyspace::packed_map::PackedMap;

/// A run with several entries has at most so many bytes.
const RUN_BYTES_MAX: usize = PACKED_BYTES_MAX / 4;
/// How many entries of the index stand for all of them when its memory is estimated.
const INDEX_SAMPLES: usize = 32;

/// What a value or a run amounts to.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Weight {
    /// Exact. That of a run includes one separator for each name and each value.
    pub text_bytes: usize,
    pub memory_bytes: usize,
    pub blocks_count: usize,
}

impl Weight {
    fn add(&mut self, other: Weight) {
        self.text_bytes += other.text_bytes;
        self.memory_bytes += other.memory_bytes;
        self.blocks_count += other.blocks_count;
    }

    fn subtract(&mut self, other: Weight) {
        self.text_bytes -= other.text_bytes;
        self.memory_bytes -= other.memory_bytes;
        self.blocks_count -= other.blocks_count;
    }
}

/// At least one entry.
#[derive(Clone, Debug)]
pub(super) struct Run {
    pub content: Content,
    weight: Weight,
}

#[derive(Clone, Debug)]
pub(super) enum Content {
    Packed {
        count: u32,
        bytes: CopyOnWrite<Box<[u8]>>,
    },
    /// An entry that is too large to be packed.
    Large {
        name: Option<Box<[u8]>>,
        value: Document,
    },
}

impl Run {
    fn packed(bytes: Box<[u8]>, count: usize, text_bytes: usize) -> Run {
        let weight = Weight { text_bytes, memory_bytes: size_class(bytes.len()), blocks_count: 1 };
        Run { content: Content::Packed { count: count as u32, bytes: bytes.into() }, weight }
    }

    fn large(name: Option<Box<[u8]>>, value: Document) -> Run {
        let mut run = Run { content: Content::Large { name, value }, weight: Weight::default() };
        run.weigh_large();
        run
    }

    fn weigh_large(&mut self) {
        if let Content::Large { name, value } = &self.content {
            self.weight = value.weight();
            self.weight.text_bytes += name.as_ref().map_or(0, |name| name.len() + 3) + 1;
            self.weight.memory_bytes += name.as_ref().map_or(0, |name| size_class(name.len()));
        }
    }

    fn count(&self) -> usize {
        if let Content::Packed { count, .. } = self.content { count as usize } else { 1 }
    }

    fn as_packed(&self) -> Option<&[u8]> {
        if let Content::Packed { bytes, .. } = &self.content { Some(bytes) } else { None }
    }

    fn first_name(&self) -> &[u8] {
        match &self.content {
            Content::Packed { bytes, .. } => packed::take_content(&mut &bytes[..]),
            Content::Large { name, .. } => name.as_deref().unwrap_or_default(),
        }
    }
}

/// The numbers of an object's members.
#[derive(Clone, Debug, Default)]
struct Index {
    /// By escaped name: the number in little-endian order, without its high zeros.
    numbers: PackedMap,
    next_number: u64,
}

impl Index {
    fn get(&self, name: &[u8]) -> Option<u64> {
        Some(self.numbers.get(name)?.iter().rev().fold(0, |number, byte| number << 8 | u64::from(*byte)))
    }

    /// Gives a name the next number. Returns false if it has one.
    fn add(&mut self, name: &[u8]) -> bool {
        if self.numbers.contains(name) {
            return false;
        }
        self.set(name, self.next_number);
        self.next_number += 1;
        true
    }

    fn set(&mut self, name: &[u8], number: u64) {
        self.numbers.insert(name, &number.to_le_bytes()[..8 - number.leading_zeros() as usize / 8]);
    }
}

/// A large array or object.
#[derive(Clone, Debug, Default)]
pub struct Container {
    runs: Vec<Run>,
    /// For each run, a number that is above those of the earlier runs' entries, and not above that of its first entry.
    starts: Vec<u64>,
    len: usize,
    runs_weight: Weight,
    /// Only an object has one.
    index: Option<Box<Index>>,
}

impl Container {
    pub(super) fn unpacked(value: Json<'_>) -> Container {
        let mut builder = Builder::new(matches!(value, Json::Object(_)));
        if let Json::Array(Entries::Packed { bytes, .. }) | Json::Object(Entries::Packed { bytes, .. }) = value {
            builder.push_packed(bytes);
        }
        builder.finish()
    }

    /// The packed form, if the container has become small. It must be well below the limit, so that an edit and its
    /// reversal do not change the form each time.
    pub(super) fn packed(&self) -> Option<Box<[u8]>> {
        const BYTES_MAX: usize = PACKED_BYTES_MAX / 2;
        let add = |sum: usize, run: &Run| Some(sum + run.as_packed()?.len()).filter(|sum| *sum <= BYTES_MAX);
        let length = self.runs.iter().try_fold(0, add)?;
        let mut bytes = Vec::with_capacity(packed::HEADER_BYTES + length);
        bytes.extend_from_slice(&packed::container_header(self.is_object(), length, self.len));
        self.runs.iter().filter_map(Run::as_packed).for_each(|run| bytes.extend_from_slice(run));
        Some(bytes.into_boxed_slice())
    }

    pub(super) fn is_object(&self) -> bool {
        self.index.is_some()
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn runs(&self) -> &[Run] {
        &self.runs
    }

    pub(super) fn text_bytes(&self) -> usize {
        1 + self.runs_weight.text_bytes.max(1)
    }

    pub(super) fn weight(&self) -> Weight {
        let index = self.index.as_ref().map(|index| &index.numbers);
        let own_bytes = size_of::<Container>() + self.runs.capacity() * (size_of::<Run>() + size_of::<u64>());
        let index_bytes = index.map_or(0, |index| size_of::<Index>() + index.memory_bytes(INDEX_SAMPLES));
        Weight {
            text_bytes: self.text_bytes(),
            memory_bytes: own_bytes + index_bytes + self.runs_weight.memory_bytes,
            blocks_count: 1 + index.map_or(0, PackedMap::free_effort) + self.runs_weight.blocks_count,
        }
    }

    fn run_of(&self, number: u64) -> usize {
        self.starts.partition_point(|start| *start <= number).saturating_sub(1)
    }

    /// The run of an element, and how many elements of that run stand before it.
    pub(super) fn locate_element(&self, position: usize) -> (usize, usize) {
        let run = self.run_of(position as u64);
        (run, position - self.starts.get(run).map_or(0, |start| *start as usize))
    }

    /// The run of an entry that exists.
    fn locate(&self, step: Step<'_>) -> Option<usize> {
        match (step, &self.index) {
            (Step::Name(name), Some(index)) => Some(self.run_of(index.get(name.0)?)),
            (Step::Index(position), None) if position < self.len => Some(self.run_of(position as u64)),
            _ => None,
        }
    }

    pub(super) fn child(&self, step: Step<'_>) -> Option<Json<'_>> {
        let run = self.locate(step)?;
        Some(match (&self.runs[run].content, step) {
            (Content::Large { value, .. }, _) => value.view(),
            (Content::Packed { bytes, .. }, Step::Name(name)) => packed::decode(packed::find_member(bytes, name.0)?.1),
            (Content::Packed { bytes, .. }, Step::Index(position)) => {
                packed::decode(packed::skip(bytes, position - self.starts[run] as usize))
            }
        })
    }

    /// A copy of an entry that shares its large parts.
    pub(super) fn copy_child(&mut self, step: Step<'_>) -> Option<Document> {
        let run = self.locate(step)?;
        match &mut self.runs[run].content {
            Content::Large { value, .. } => Some(value.shared_copy()),
            Content::Packed { .. } => self.child(step).map(Document::from),
        }
    }

    /// The number of a member of an object.
    pub(super) fn number_of(&self, name: &[u8]) -> Option<u64> {
        self.index.as_ref()?.get(name)
    }

    /// Gives a member of an object its old number and value, or removes it if it had none.
    pub(super) fn restore_member(&mut self, name: &[u8], old: Option<(u64, Document)>) {
        let (number, value) = match old {
            Some(old) if self.number_of(name).is_none() => old,
            _ => return self.replace(&Span::Member(name), Vec::from_iter(old.map(|(_, value)| value))),
        };
        let at = self.run_of(number);
        let index = self.index.as_mut().expect("only objects have members");
        index.set(name, number);
        let mut members = vec![(name, value)];
        match self.runs.get_mut(at).map(|run| &mut run.content) {
            Some(Content::Large { name, value }) => members.push((name.as_deref().unwrap_or_default(), take(value))),
            Some(Content::Packed { count, bytes }) => {
                let mut rest = &(**bytes)[..];
                let next = |_| (packed::take_content(&mut rest), packed::take_value(&mut rest).into());
                members.extend((0..*count).map(next));
            }
            None => {}
        }
        let mut writer = RunWriter::new(true);
        let place = members[1..].partition_point(|(other, _)| index.get(other) < Some(number));
        members[..=place].rotate_left(1);
        members.into_iter().for_each(|(name, value)| writer.push(Some(name), value));
        self.set_runs(at..self.runs.len().min(at + 1), writer.take_runs());
    }

    /// Lets `change` edit an entry in place. Returns false if there is none, or it is packed.
    pub(super) fn edit_large_child(&mut self, step: Step<'_>, change: &mut dyn FnMut(&mut Document)) -> bool {
        let Some(run) = self.locate(step).map(|run| &mut self.runs[run]) else { return false };
        let Content::Large { value, .. } = &mut run.content else { return false };
        change(value);
        if value.as_packed().is_some() {
            let value = take(value);
            self.replace(&Span::of(step), vec![value]);
        } else {
            self.runs_weight.subtract(run.weight);
            run.weigh_large();
            self.runs_weight.add(run.weight);
        }
        true
    }

    pub(super) fn replace(&mut self, span: &Span<'_>, values: Vec<Document>) {
        // The first and the last run that change. An empty container has none.
        let (first, last) = match span {
            Span::Elements(range) => {
                (self.run_of(range.start as u64), self.run_of(range.end.saturating_sub(1).max(range.start) as u64))
            }
            Span::Member(name) => {
                let index = self.index.as_mut().expect("only objects have members");
                let number = index.get(name).unwrap_or(u64::MAX);
                _ = if values.is_empty() { index.numbers.remove(name) } else { index.add(name) };
                (self.run_of(number), self.run_of(number))
            }
        };
        if first != last || !self.replace_in_run(first, span, &values) {
            self.rewrite_runs(first..self.runs.len().min(last + 1), span, values);
        }
    }

    /// The part of a span that is in one run, with positions that count from the run's beginning.
    fn within<'a>(&self, run: usize, span: &Span<'a>) -> Span<'a> {
        let Span::Elements(range) = span else { return span.clone() };
        let relative = |position: usize| position.saturating_sub(self.starts[run] as usize).min(self.runs[run].count());
        Span::Elements(relative(range.start)..relative(range.end))
    }

    /// The usual edit, after which a packed run still has a good size. Returns false for any other.
    fn replace_in_run(&mut self, at: usize, span: &Span<'_>, values: &[Document]) -> bool {
        let Some((run, bytes)) = self.runs.get(at).and_then(|run| Some((run, run.as_packed()?))) else { return false };
        let Some(added_bytes) = packed::entries_bytes(span.name(), values) else { return false };
        let (old, old_count) = packed::locate(bytes, &self.within(at, span));
        let (length, count) = (bytes.len() - old.len() + added_bytes, run.count() - old_count + values.len());
        let bytes_max = if count == 1 { PACKED_BYTES_MAX } else { RUN_BYTES_MAX };
        if !(bytes.len().min(RUN_BYTES_MAX / 4)..=bytes_max).contains(&length) {
            return false;
        }
        let mut new = Vec::with_capacity(length);
        new.extend_from_slice(&bytes[..old.start]);
        packed::push_entries(span.name(), values, &mut new);
        let text_bytes =
            run.weight.text_bytes + packed::text_bytes(&new[old.start..]) - packed::text_bytes(&bytes[old.clone()]);
        new.extend_from_slice(&bytes[old.end..]);
        self.set_runs(at..at + 1, vec![Run::packed(new.into_boxed_slice(), count, text_bytes)]);
        true
    }

    /// Writes the entries of some runs anew, with `values` in place of a span. Small neighbours join them.
    fn rewrite_runs(&mut self, changed: Range<usize>, span: &Span<'_>, mut values: Vec<Document>) {
        let small = |at: usize| self.runs.get(at)?.as_packed().filter(|bytes| bytes.len() < RUN_BYTES_MAX / 2);
        let (before, behind) = (changed.start.checked_sub(1).and_then(small), small(changed.end));
        let all = changed.start - usize::from(before.is_some())..changed.end + usize::from(behind.is_some());
        let mut writer = RunWriter::new(self.is_object());
        writer.push_packed(before.unwrap_or_default());
        let behind = behind.unwrap_or_default().to_vec();
        let mut push_values =
            |writer: &mut RunWriter| values.drain(..).for_each(|value| writer.push(span.name(), value));
        for at in changed {
            let own = self.within(at, span);
            match (&mut self.runs[at].content, own) {
                (Content::Packed { count, .. }, Span::Elements(range)) if range.len() == *count as usize => {}
                (Content::Packed { bytes, .. }, own) => {
                    let (old, _) = packed::locate(bytes, &own);
                    writer.push_packed(&bytes[..old.start]);
                    push_values(&mut writer);
                    writer.push_packed(&bytes[old.end..]);
                }
                (Content::Large { .. }, Span::Elements(range)) if !range.is_empty() => {}
                (Content::Large { name, .. }, Span::Member(wanted)) if name.as_deref() == Some(wanted) => {}
                (Content::Large { name, value }, own) => {
                    if matches!(own, Span::Elements(Range { start: 0, .. })) {
                        push_values(&mut writer);
                    }
                    writer.push(name.as_deref(), take(value));
                }
            }
        }
        push_values(&mut writer);
        writer.push_packed(&behind);
        self.set_runs(all, writer.take_runs());
    }

    /// Replaces runs. The index must have the names in the new ones.
    fn set_runs(&mut self, old: Range<usize>, new: Vec<Run>) {
        let old_len = self.len;
        for run in &self.runs[old.clone()] {
            self.len -= run.count();
            self.runs_weight.subtract(run.weight);
        }
        let mut position = self.starts.get(old.start).copied().unwrap_or(old_len as u64);
        let mut starts = Vec::with_capacity(new.len());
        for run in &new {
            self.len += run.count();
            self.runs_weight.add(run.weight);
            starts.push(
                self.index.as_ref().map_or(Some(position), |index| index.get(run.first_name())).expect("it is indexed"),
            );
            position += run.count() as u64;
        }
        if !self.is_object() && self.len != old_len {
            let shift = (self.len as u64).wrapping_sub(old_len as u64);
            self.starts[old.end..].iter_mut().for_each(|start| *start = start.wrapping_add(shift));
        }
        self.starts.splice(old.clone(), starts);
        self.runs.splice(old, new);
        if self.runs.len() < self.runs.capacity() / 4 {
            self.runs.shrink_to_fit();
            self.starts.shrink_to_fit();
        }
    }

    /// See `Object::dismantle`.
    pub(super) fn dismantle(&mut self, budget: &mut usize) -> bool {
        while let Some(last) = self.runs.last_mut() {
            if *budget == 0 {
                return false;
            }
            if let Content::Large { value, .. } = &mut last.content
                && !value.dismantle(budget)
            {
                return false;
            }
            self.runs.pop();
            *budget = budget.saturating_sub(1);
        }
        self.index.as_mut().is_none_or(|index| index.numbers.dismantle(budget))
    }

    /// See `Document::move_blocks`.
    pub(super) fn move_blocks(&mut self, blocks: Range<usize>, mover: &mut Mover<'_>) {
        /// Skipping so many runs takes as long as a look at one block.
        const SKIPS_PER_LOOK: usize = 16;
        if blocks.start == 0 {
            mover.list(&mut self.runs);
            mover.list(&mut self.starts);
        }
        let mut first = 1;
        let mut own_blocks = |count: usize| {
            let own = blocks.start.saturating_sub(first)..blocks.end.saturating_sub(first).min(count);
            first += count;
            own
        };
        if let Some(index) = &mut self.index {
            own_blocks(index.numbers.free_effort()).for_each(|part| _ = index.numbers.move_part(part, mover));
        }
        mover.spend(self.runs.len() / SKIPS_PER_LOOK);
        for run in &mut self.runs {
            match (own_blocks(run.weight.blocks_count), &mut run.content) {
                (own, _) if own.is_empty() => {}
                (own, Content::Large { value, .. }) => value.move_blocks(own, mover),
                (_, Content::Packed { bytes, .. }) => bytes.unshared().into_iter().for_each(|bytes| mover.bytes(bytes)),
            }
        }
    }
}

impl Share for Container {
    fn share(&mut self) -> Self {
        let share_run = |run: &mut Run| {
            let content = match &mut run.content {
                Content::Packed { count, bytes } => Content::Packed { count: *count, bytes: bytes.share() },
                Content::Large { name, value } => Content::Large { name: name.clone(), value: value.shared_copy() },
            };
            Run { content, weight: run.weight }
        };
        Container {
            runs: self.runs.iter_mut().map(share_run).collect(),
            starts: self.starts.clone(),
            index: self.index.as_mut().map(|index| Box::new(Index { numbers: index.numbers.share(), ..**index })),
            ..*self
        }
    }
}

/// Cuts entries into runs.
#[derive(Debug)]
struct RunWriter {
    is_object: bool,
    runs: Vec<Run>,
    /// The entries of the next run, and their number.
    open: Vec<u8>,
    open_count: usize,
}

impl RunWriter {
    fn new(is_object: bool) -> RunWriter {
        RunWriter { is_object, runs: Vec::new(), open: Vec::new(), open_count: 0 }
    }

    /// Counts an entry of so many bytes, which the caller appends to `open`.
    fn make_room(&mut self, bytes: usize) {
        if self.open.len() + bytes > RUN_BYTES_MAX {
            self.close();
        }
        self.open_count += 1;
    }

    fn close(&mut self) {
        if !self.open.is_empty() {
            self.runs.push(Run::packed(
                self.open[..].into(),
                take(&mut self.open_count),
                packed::text_bytes(&self.open),
            ));
            self.open.clear();
        }
    }

    fn push_packed(&mut self, mut entries: &[u8]) {
        while !entries.is_empty() {
            let entry = packed::take_entry(&mut entries, self.is_object);
            self.make_room(entry.len());
            self.open.extend_from_slice(entry);
        }
    }

    fn push(&mut self, name: Option<&[u8]>, value: Document) {
        let values = std::slice::from_ref(&value);
        if let Some(bytes) = packed::entries_bytes(name, values).filter(|bytes| *bytes <= PACKED_BYTES_MAX) {
            self.make_room(bytes);
            packed::push_entries(name, values, &mut self.open);
        } else {
            self.close();
            self.runs.push(Run::large(name.map(Box::from), value));
        }
    }

    fn take_runs(&mut self) -> Vec<Run> {
        self.close();
        take(&mut self.runs)
    }
}

/// Makes a container from entries in their order. Of two members with one name, the first gives the place and the second
/// the value.
#[derive(Debug)]
pub(super) struct Builder {
    container: Container,
    writer: RunWriter,
}

impl Builder {
    pub fn new(is_object: bool) -> Builder {
        let container = Container { index: is_object.then(Box::default), ..Container::default() };
        Builder { container, writer: RunWriter::new(is_object) }
    }

    pub fn push_packed(&mut self, mut entries: &[u8]) {
        while !entries.is_empty() {
            let entry = packed::take_entry(&mut entries, self.writer.is_object);
            let mut value = entry;
            let name = self.writer.is_object.then(|| packed::take_content(&mut value));
            if entry.len() <= PACKED_BYTES_MAX && self.is_new(name) {
                self.writer.make_room(entry.len());
                self.writer.open.extend_from_slice(entry);
            } else {
                self.push(name, packed::decode(value).into());
            }
        }
    }

    pub fn push(&mut self, name: Option<&[u8]>, value: Document) {
        if self.is_new(name) {
            return self.writer.push(name, value);
        }
        self.flush();
        self.container.replace(&Span::Member(name.unwrap_or_default()), vec![value]);
    }

    /// Enters a name into the index, unless it is there.
    fn is_new(&mut self, name: Option<&[u8]>) -> bool {
        self.container.index.as_mut().zip(name).is_none_or(|(index, name)| index.add(name))
    }

    fn flush(&mut self) {
        let end = self.container.runs.len();
        self.container.set_runs(end..end, self.writer.take_runs());
    }

    pub fn finish(mut self) -> Container {
        self.flush();
        self.container
    }
}
