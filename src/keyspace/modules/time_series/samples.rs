//! The samples of one series in the order of their times: sealed chunks, and behind them a short plain tail.
//!
//! New samples collect in the tail, which is then packed into the last chunk. A late sample unpacks and packs only the
//! chunk that it belongs in. The newest sample is always in the tail. Chunks and tail together are the *parts*.

use std::collections::VecDeque;

use super::packing::{pack, plain_bytes, plain_samples, unpack};
use crate::base::sharing::{CopyOnWrite, Share};
use crate::keyspace::defragmentation::Mover;
use crate::keyspace::entry::size_class;
use crate::keyspace::trail::{Ending, Trail};

/// The most samples of a chunk.
pub const CHUNK_SAMPLES: usize = if cfg!(test) { 140 } else { 512 };
/// The most samples of the tail.
const TAIL_SAMPLES: usize = 32;

/// One measurement.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Sample {
    /// Milliseconds. Not negative.
    pub time: i64,
    pub value: f64,
}

/// The order in which samples are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    Forward,
    Backward,
}

/// Samples with different times.
#[derive(Clone, Debug)]
pub struct Samples {
    tail: Vec<Sample>,
    /// `None` while there is no chunk, which keeps a short series small.
    sealed: Option<Box<Sealed>>,
    is_plain: bool,
}

#[derive(Clone, Debug, Default)]
struct Sealed {
    chunks: VecDeque<Chunk>,
    samples_count: usize,
    /// The memory of the chunks' packed bytes.
    packed_bytes: usize,
    is_plain: bool,
    trail: Trail<Sealed>,
}

#[derive(Clone, Debug)]
struct Chunk {
    first_time: i64,
    last_time: i64,
    count: usize,
    packed: CopyOnWrite<Box<[u8]>>,
}

/// What TS.INFO DEBUG shows of a part.
#[derive(Clone, Copy, Debug)]
pub struct PartInfo {
    pub first_time: i64,
    pub last_time: i64,
    pub count: usize,
    pub bytes: usize,
}

static NO_CHUNKS: VecDeque<Chunk> = VecDeque::new();

impl Samples {
    /// No samples. With `is_plain`, chunks are not compressed.
    pub fn new(is_plain: bool) -> Samples {
        Samples { tail: Vec::new(), sealed: None, is_plain }
    }

    pub fn count(&self) -> usize {
        self.tail.len() + self.sealed.as_ref().map_or(0, |sealed| sealed.samples_count)
    }

    #[inline]
    pub fn newest(&self) -> Option<Sample> {
        self.tail.last().copied()
    }

    /// The chunks and the tail, which counts even if it is empty.
    pub fn parts_count(&self) -> usize {
        self.chunks().len() + 1
    }

    /// Of an empty tail, both times are -1.
    pub fn part_info(&self, part: usize) -> PartInfo {
        if let Some(Chunk { first_time, last_time, count, packed }) = self.chunks().get(part) {
            return PartInfo { first_time: *first_time, last_time: *last_time, count: *count, bytes: packed.len() };
        }
        let [first_time, last_time] = [self.tail.first(), self.tail.last()].map(|end| end.map_or(-1, |end| end.time));
        PartInfo { first_time, last_time, count: self.tail.len(), bytes: size_of_val(&self.tail[..]) }
    }

    /// Replaces the content of `out` with the samples of a part.
    pub fn read_part(&self, part: usize, out: &mut Vec<Sample>) {
        out.clear();
        match self.chunks().get(part) {
            Some(chunk) => chunk.read(self.is_plain, out),
            None => out.extend_from_slice(&self.tail),
        }
    }

    /// Replaces the content of `out` with the next samples from `from` to `to`, both included: those of one part, in the
    /// order of reading. `out` is empty only if there are none.
    pub fn read(&self, from: i64, to: i64, direction: Direction, out: &mut Vec<Sample>) {
        let part = match direction {
            Direction::Forward => self.part_for(from),
            Direction::Backward if self.tail.first().is_some_and(|first| first.time <= to) => self.chunks().len(),
            Direction::Backward => self.chunks().partition_point(|chunk| chunk.first_time <= to).saturating_sub(1),
        };
        let info = self.part_info(part);
        if from > to || info.first_time > to || info.last_time < from {
            return out.clear();
        }
        self.read_part(part, out);
        out.truncate(out.partition_point(|sample| sample.time <= to));
        out.drain(..out.partition_point(|sample| sample.time < from));
        if direction == Direction::Backward {
            out.reverse();
        }
    }

    /// Visits the samples from `from` to `to` in runs, the oldest first.
    pub fn for_each(&self, from: i64, to: i64, visit: &mut dyn FnMut(&[Sample])) {
        let mut run = Vec::new();
        for part in self.parts_between(from, to) {
            self.read(from.max(part.first_time), to, Direction::Forward, &mut run);
            visit(&run);
        }
    }

    /// Whether more than `count` samples lie from `from` to `to`. It unpacks chunks only if their sizes do not tell.
    pub fn has_more_than(&self, count: usize, from: i64, to: i64) -> bool {
        let mut inner_count = 0;
        let mut edges_count = 0;
        for part in self.parts_between(from, to) {
            if from <= part.first_time && part.last_time <= to {
                inner_count += part.count
            } else {
                edges_count += part.count
            }
            if inner_count > count {
                return true;
            }
        }
        let mut exact_count = 0;
        if inner_count + edges_count > count {
            self.for_each(from, to, &mut |run| exact_count += run.len());
        }
        exact_count > count
    }

    /// Appends a sample that is newer than all others.
    #[inline]
    pub fn push(&mut self, sample: Sample) {
        if self.tail.len() >= TAIL_SAMPLES {
            self.seal_tail(self.tail.len());
        }
        if self.tail.len() == self.tail.capacity() {
            self.tail.reserve_exact(self.tail.len().max(1));
        }
        self.tail.push(sample);
    }

    /// Appends a chunk while the tail is empty. [`Samples::push`] must follow.
    pub fn push_chunk(&mut self, samples: &[Sample]) {
        assert!(self.tail.is_empty(), "chunks stand before the tail");
        self.sealed.get_or_insert_with(|| Sealed::new(self.is_plain)).insert(usize::MAX, samples);
    }

    /// Adds a sample that is not newer than the newest. If its time is taken, `resolve` gets the old value and returns the new.
    ///
    /// # Errors
    /// That of `resolve`. Nothing has changed.
    pub fn insert<E>(&mut self, sample: Sample, resolve: impl FnOnce(f64) -> Result<f64, E>) -> Result<(), E> {
        let part = self.part_for(sample.time);
        let mut samples = Vec::with_capacity(self.part_info(part).count + 1);
        self.read_part(part, &mut samples);
        match samples.binary_search_by_key(&sample.time, |own| own.time) {
            Ok(index) => samples[index].value = resolve(samples[index].value)?,
            Err(index) => samples.insert(index, sample),
        }
        self.replace_part(part, &samples);
        Ok(())
    }

    /// Removes the samples from `from` to `to`, both included. Returns how many there were.
    pub fn remove(&mut self, from: i64, to: i64) -> usize {
        if from > to {
            return 0;
        }
        let count_before = self.count();
        let first = self.part_for(from);
        let last = self.part_for(to);
        self.remove_from_part(last, from, to);
        if let Some(sealed) = self.sealed.as_mut().filter(|_| first < last) {
            sealed.remove(first + 1..last);
            self.remove_from_part(first, from, to);
        }
        if self.tail.is_empty()
            && let Some(last) = self.chunks().len().checked_sub(1)
        {
            let mut samples = Vec::new();
            self.read_part(last, &mut samples);
            self.tail.extend(samples.pop());
            self.replace_part(last, &samples);
        }
        self.free_if_unused();
        count_before - self.count()
    }

    /// Removes the chunks that end before `time`. This unpacks nothing.
    #[inline]
    pub fn remove_chunks_before(&mut self, time: i64) {
        if self.chunks().front().is_some_and(|chunk| chunk.last_time < time) {
            let end = self.part_for(time);
            self.sealed.iter_mut().for_each(|sealed| sealed.remove(0..end));
            self.free_if_unused();
        }
    }

    /// Allocated bytes.
    pub fn memory_bytes(&self) -> usize {
        let of_sealed = |sealed: &Sealed| {
            size_class(size_of::<Sealed>()) + sealed.chunks.capacity() * size_of::<Chunk>() + sealed.packed_bytes
        };
        self.tail.capacity() * size_of::<Sample>() + self.sealed.as_deref().map_or(0, of_sealed)
    }

    /// Frees up to `budget` chunks, and lowers it. Returns true if none is left.
    pub fn dismantle(&mut self, budget: &mut usize) -> bool {
        let count = self.chunks().len();
        let kept = count.saturating_sub(*budget);
        self.sealed.iter_mut().for_each(|sealed| sealed.remove(kept..count));
        *budget -= count - kept;
        kept == 0
    }

    /// Lets defragmentation move the memory of a part. Returns whether there are more parts.
    pub fn move_part(&mut self, part: usize, mover: &mut Mover<'_>) -> bool {
        if let Some(chunk) = self.sealed.as_mut().and_then(|sealed| sealed.chunks.get_mut(part)) {
            chunk.packed.unshared().into_iter().for_each(|packed| mover.bytes(packed));
            return true;
        }
        mover.list(&mut self.tail);
        if let Some(sealed) = &mut self.sealed {
            mover.boxed(sealed);
            mover.queue(&mut sealed.chunks);
        }
        false
    }

    #[inline]
    fn chunks(&self) -> &VecDeque<Chunk> {
        self.sealed.as_ref().map_or(&NO_CHUNKS, |sealed| &sealed.chunks)
    }

    /// Whether there are chunks, or were when the trail was opened.
    pub fn has_trail(&self) -> bool {
        self.sealed.is_some()
    }

    /// Opens the trail of the chunks, and returns what restores the tail. `None` if it is open already.
    pub fn open_trail(&mut self) -> Option<impl FnOnce(&mut Samples) + use<>> {
        let tail = self.sealed.as_mut()?.trail.open().then(|| self.tail.clone())?;
        Some(move |samples: &mut Samples| samples.tail = tail)
    }

    pub fn close_trail(&mut self, ending: Ending) {
        self.sealed.iter_mut().for_each(|sealed| std::mem::take(&mut sealed.trail).close(sealed, ending));
        self.free_if_unused();
    }

    fn free_if_unused(&mut self) {
        self.sealed.take_if(|sealed| sealed.chunks.is_empty() && !sealed.trail.is_open());
    }

    /// The first part that does not end before `time`, or else the tail.
    fn part_for(&self, time: i64) -> usize {
        self.chunks().partition_point(|chunk| chunk.last_time < time)
    }

    /// The parts that may have samples from `from` to `to`.
    fn parts_between(&self, from: i64, to: i64) -> impl Iterator<Item = PartInfo> {
        let parts = (self.part_for(from)..self.parts_count()).map(|part| self.part_info(part));
        parts.take_while(move |part| part.first_time <= to)
    }

    fn remove_from_part(&mut self, part: usize, from: i64, to: i64) {
        let info = self.part_info(part);
        if info.first_time <= to && info.last_time >= from {
            let mut samples = Vec::new();
            self.read_part(part, &mut samples);
            samples.retain(|sample| !(from..=to).contains(&sample.time));
            self.replace_part(part, &samples);
        }
    }

    /// A chunk without samples goes, and one with too many is split.
    fn replace_part(&mut self, part: usize, samples: &[Sample]) {
        let Some(sealed) = self.sealed.as_mut().filter(|sealed| part < sealed.chunks.len()) else {
            self.tail.clear();
            self.tail.reserve_exact(samples.len());
            self.tail.extend_from_slice(samples);
            if samples.len() > TAIL_SAMPLES {
                self.seal_tail(samples.len() - 1);
            }
            return;
        };
        let (kept, split_off) = samples.split_at(samples.len() / if samples.len() > CHUNK_SAMPLES { 2 } else { 1 });
        if kept.is_empty() {
            return sealed.remove(part..part + 1);
        }
        sealed.replace(part, sealed.chunk_of(kept));
        if !split_off.is_empty() {
            sealed.insert(part + 1, split_off);
        }
    }

    /// Moves the first `count` samples of the tail into the last chunk, or into a new one.
    #[inline(never)]
    fn seal_tail(&mut self, count: usize) {
        let sealed = self.sealed.get_or_insert_with(|| Sealed::new(self.is_plain));
        match sealed.chunks.back().filter(|last| last.count + count <= CHUNK_SAMPLES) {
            Some(last) => {
                let mut samples = Vec::with_capacity(last.count + count);
                last.read(self.is_plain, &mut samples);
                samples.extend_from_slice(&self.tail[..count]);
                sealed.replace(sealed.chunks.len() - 1, sealed.chunk_of(&samples));
            }
            None => sealed.insert(usize::MAX, &self.tail[..count]),
        }
        self.tail.drain(..count);
    }
}

impl Share for Samples {
    fn share(&mut self) -> Samples {
        let sealed = self.sealed.as_mut().map(|sealed| {
            let chunks = sealed.chunks.iter_mut().map(|chunk| Chunk { packed: chunk.packed.share(), ..*chunk });
            Box::new(Sealed { chunks: chunks.collect(), trail: Trail::default(), ..**sealed })
        });
        Samples { tail: self.tail.clone(), sealed, is_plain: self.is_plain }
    }
}

impl Chunk {
    /// Appends its samples.
    fn read(&self, is_plain: bool, out: &mut Vec<Sample>) {
        if is_plain {
            out.extend(plain_samples(&self.packed))
        } else {
            unpack(&self.packed, self.count, self.first_time, out)
        }
    }
}

impl Sealed {
    fn new(is_plain: bool) -> Box<Sealed> {
        Box::new(Sealed { is_plain, ..Sealed::default() })
    }

    /// Packs at least one sample into a new chunk at `index`, or at the end if that is higher.
    fn insert(&mut self, index: usize, samples: &[Sample]) {
        self.insert_chunk(index.min(self.chunks.len()), self.chunk_of(samples));
    }

    fn insert_chunk(&mut self, index: usize, chunk: Chunk) {
        self.samples_count += chunk.count;
        self.packed_bytes += size_class(chunk.packed.len());
        if self.chunks.len() == self.chunks.capacity() {
            self.chunks.reserve_exact(self.chunks.len() / 4 + 1);
        }
        self.chunks.insert(index, chunk);
        self.trail.add(move |sealed| sealed.remove(index..index + 1));
    }

    fn replace(&mut self, index: usize, chunk: Chunk) {
        let old = std::mem::replace(&mut self.chunks[index], chunk);
        self.samples_count = self.samples_count + self.chunks[index].count - old.count;
        self.packed_bytes =
            self.packed_bytes + size_class(self.chunks[index].packed.len()) - size_class(old.packed.len());
        self.trail.add(move |sealed| sealed.replace(index, old));
    }

    fn remove(&mut self, indexes: std::ops::Range<usize>) {
        let first = indexes.start;
        for old in self.chunks.drain(indexes) {
            self.samples_count -= old.count;
            self.packed_bytes -= size_class(old.packed.len());
            self.trail.add(move |sealed| sealed.insert_chunk(first, old));
        }
    }

    fn chunk_of(&self, samples: &[Sample]) -> Chunk {
        let packed: Box<[u8]> = if self.is_plain { plain_bytes(samples).into() } else { pack(samples) };
        let count = samples.len();
        Chunk { first_time: samples[0].time, last_time: samples[count - 1].time, count, packed: packed.into() }
    }
}
