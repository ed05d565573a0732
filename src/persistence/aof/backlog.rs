//! What a core has recorded and the disk does not have for certain: slices of its journal.
//!
//! The bytes of each file are a *part*. Only the first part is written. The next one follows when it has its file and the first is
//! durable, or when nothing before the next is needed any more. A part may wait for its file; its bytes stay in memory meanwhile. If
//! that file is not to be, they go on in the file before it.
//!
//! Positions are those of the journal. A *count* is a number of bytes since the backlog began, annotations included.
//! Used by `writer` alone; nothing here does I/O.

use std::collections::VecDeque;

use bytes::Bytes;

use super::orders::AppendFile;

/// Limits of one write: the kernel's UIO_MAXIOV, and its bytes.
const WRITE_SLICES_MAX: usize = 1024;
const WRITE_BYTES_MAX: u64 = 64 << 20;

/// The bytes of one file.
struct Part<F> {
    file: Option<F>,
    begin: Reach,
    /// Where in the file its first byte goes.
    offset: u64,
}

/// A place in the backlog, such as the one that a write or an fsync reaches if it succeeds.
#[derive(Clone, Copy, Debug)]
pub struct Reach {
    count: u64,
    /// All records up to this position stand before the place.
    pub position: u64,
}

/// The bytes of a write, slice by slice.
pub struct Slices<'a> {
    rest: std::collections::vec_deque::Iter<'a, (Reach, Bytes)>,
    counts: std::ops::Range<u64>,
}

impl<'a> Iterator for Slices<'a> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<&'a [u8]> {
        let (end, bytes) = self.rest.next().filter(|_| !self.counts.is_empty())?;
        let index = |count: u64| bytes.len() - (end.count - count) as usize;
        let until = end.count.min(self.counts.end);
        Some(&bytes[index(std::mem::replace(&mut self.counts.start, until))..index(until)])
    }
}

/// A write.
pub struct Piece<'a, F> {
    pub file: &'a F,
    pub slices: Slices<'a>,
    pub offset: u64,
    pub reach: Reach,
}

/// What one core has recorded, from its first file on.
pub struct Backlog<F> {
    /// Never empty.
    parts: VecDeque<Part<F>>,
    /// So many of the first parts are not needed any more.
    needless: usize,
    /// Each with the place behind it. None is empty.
    slices: VecDeque<(Reach, Bytes)>,
    /// What stands before is not written again.
    kept_from: Reach,
    written: Reach,
    gathered: Reach,
    durable_position: u64,
    /// The files that are done with. Closing one may wait for the disk.
    pub ended_files: Vec<F>,
}

impl<F> Backlog<F> {
    /// For what the journal records from `position` on.
    pub fn new(position: u64) -> Backlog<F> {
        let begin = Reach { count: 0, position };
        Backlog {
            parts: VecDeque::from([Part { file: None, begin, offset: 0 }]),
            needless: 0,
            slices: VecDeque::new(),
            kept_from: begin,
            written: begin,
            gathered: begin,
            durable_position: position,
            ended_files: Vec::new(),
        }
    }

    /// Returns the backlog that follows this one, from `position` on. All files of this one are its ended files.
    pub fn successor(&mut self, position: u64) -> Backlog<F> {
        let files = self.parts.iter_mut().filter_map(|part| part.file.take());
        Backlog { ended_files: self.ended_files.drain(..).chain(files).collect(), ..Backlog::new(position) }
    }

    /// All that was taken from the journal.
    pub fn gathered_position(&self) -> u64 {
        self.gathered.position
    }

    pub fn written_position(&self) -> u64 {
        self.written.position
    }

    /// Up to here an fsync has covered everything.
    pub fn durable_position(&self) -> u64 {
        self.durable_position
    }

    /// Bytes in the file that is gathered for, or on their way.
    pub fn end_offset(&self) -> u64 {
        self.parts.back().map_or(0, |part| part.offset + self.gathered.count - part.begin.count)
    }

    /// Appends bytes that end at this position.
    pub fn gather(&mut self, slices: impl IntoIterator<Item = Bytes>, position: u64) {
        let mut slices = slices.into_iter().filter(|slice| !slice.is_empty()).peekable();
        while let Some(slice) = slices.next() {
            self.gathered.count += slice.len() as u64;
            if slices.peek().is_none() {
                self.gathered.position = position;
            }
            self.slices.push_back((self.gathered, slice));
        }
    }

    /// What follows belongs to another file, which comes later.
    pub fn begin_part(&mut self) {
        self.parts.push_back(Part { file: None, begin: self.gathered, offset: 0 });
    }

    /// The file of the first part that has none. `replaces`: nothing that stands before it is needed any more.
    ///
    /// # Panics
    /// When no part waits for a file.
    pub fn take_file(&mut self, file: AppendFile<F>, replaces: bool) {
        let waiting = self.parts.iter().position(|part| part.file.is_none());
        let at = waiting.expect("a file comes to a part that waits for it");
        if replaces {
            self.needless = at;
        }
        let part = &mut self.parts[at];
        part.file = Some(file.file);
        part.offset = file.length_bytes;
    }

    /// The first part that waits for a file gets none: it goes on in the file before it.
    ///
    /// # Panics
    /// When no part waits, or there is no file before it.
    pub fn join_waiting(&mut self) {
        let waiting = self.parts.iter().position(|part| part.file.is_none());
        self.parts.remove(waiting.filter(|at| *at > 0).expect("a part that waits stands behind another"));
    }

    /// No more files come: what waits for one is dropped.
    pub fn drop_waiting(&mut self) {
        let Some(at) = self.parts.iter().position(|part| part.file.is_none()) else { return };
        self.gathered = self.parts[at].begin;
        self.parts.truncate(at.max(1));
        self.slices.truncate(self.index_at(self.gathered.count));
    }

    /// Goes on to the next part when the first is done with. Nothing may be under way. True when bytes were dropped with it that
    /// are not needed any more.
    pub fn settle(&mut self) -> bool {
        let mut has_dropped = false;
        while let Some(next) = self.parts.get(1) {
            let begin = next.begin;
            // Each part gets its file, also one that is empty, or goes on in the one before it.
            let awaits_file = self.parts[0].file.is_none() || next.file.is_none();
            if awaits_file || self.needless == 0 && self.durable_position < begin.position {
                break;
            }
            has_dropped |= self.durable_position < begin.position;
            self.needless = self.needless.saturating_sub(1);
            self.ended_files.extend(self.parts.pop_front().and_then(|part| part.file));
            self.written = begin;
            self.synced(begin);
        }
        has_dropped
    }

    /// Whether the first part is not needed any more: nothing is to be done for it.
    pub fn is_needless(&self) -> bool {
        self.needless > 0
    }

    /// Whether all bytes belong to one file, and that file has come.
    pub fn has_one_file(&self) -> bool {
        self.parts.len() == 1 && self.parts[0].file.is_some()
    }

    /// Whether the first part has a file, and bytes that are to be written there.
    pub fn has_to_write(&self) -> bool {
        self.parts[0].file.is_some() && self.written.position < self.first_end().position
    }

    /// Whether the first part has a file, and bytes that no fsync has covered.
    pub fn has_to_sync(&self) -> bool {
        self.parts[0].file.is_some() && self.durable_position < self.first_end().position
    }

    /// The end of the first part.
    fn first_end(&self) -> Reach {
        self.parts.get(1).map_or(self.gathered, |next| next.begin)
    }

    /// The index of the slice that has the byte behind this count.
    fn index_at(&self, count: u64) -> usize {
        self.slices.partition_point(|(end, _)| end.count <= count)
    }

    /// What is to be written next.
    pub fn next_piece(&self) -> Option<Piece<'_, F>> {
        let part = &self.parts[0];
        let file = part.file.as_ref().filter(|_| self.has_to_write())?;
        let rest = self.slices.range(self.index_at(self.written.count)..);
        let limit = self.first_end().count.min(self.written.count + WRITE_BYTES_MAX);
        let ends = rest.clone().take(WRITE_SLICES_MAX).map(|(end, _)| *end).take_while(|end| end.count <= limit);
        let reach = ends.last().unwrap_or(Reach { count: limit, ..self.written });
        let slices = Slices { rest, counts: self.written.count..reach.count };
        Some(Piece { file, slices, offset: part.offset + self.written.count - part.begin.count, reach })
    }

    /// So many bytes of a piece are written. True when that is all of it.
    pub fn wrote(&mut self, count: usize, reach: Reach) -> bool {
        self.written.count += count as u64;
        assert!(self.written.count <= reach.count, "no more is written than was asked");
        if self.has_written(reach) {
            self.written = reach;
        }
        self.has_written(reach)
    }

    /// Whether all bytes before this place are written.
    pub fn has_written(&self, reach: Reach) -> bool {
        self.written.count >= reach.count
    }

    /// What an fsync would cover.
    pub fn next_sync(&self) -> Option<(&F, Reach)> {
        Some((self.parts[0].file.as_ref()?, self.written))
    }

    /// An fsync has succeeded.
    pub fn synced(&mut self, reach: Reach) {
        assert!(reach.position >= self.durable_position, "what is durable stays so");
        self.durable_position = reach.position;
        self.forget_until(reach);
    }

    /// What is written is not kept: no fsync is promised.
    pub fn drop_written(&mut self) {
        self.forget_until(self.written);
    }

    /// All that is not durable counts as not written. False when some of it was not kept, so that only another fsync can be tried.
    pub fn rewind(&mut self) -> bool {
        self.written = self.kept_from;
        self.durable_position >= self.kept_from.position
    }

    /// Nothing before this place is written again.
    fn forget_until(&mut self, place: Reach) {
        self.kept_from = place;
        self.slices.drain(..self.index_at(place.count));
        if self.slices.is_empty() {
            self.slices.shrink_to(WRITE_SLICES_MAX);
        }
    }

    /// The bytes that are kept until an fsync covers them. They lie in the chunks of the journal.
    pub fn kept_bytes(&self) -> u64 {
        self.gathered.count - self.kept_from.count
    }

    /// The memory of those bytes, and of the list of their slices.
    pub fn memory_bytes(&self) -> u64 {
        let listed_count = if self.slices.is_empty() { 0 } else { self.slices.capacity() };
        self.kept_bytes() + (listed_count * size_of::<(Reach, Bytes)>()) as u64
    }

    /// Bytes that are not written.
    pub fn unwritten_bytes(&self) -> u64 {
        self.gathered.count - self.written.count
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file() -> AppendFile<()> {
        AppendFile { file: (), length_bytes: 0, before_bytes: 0 }
    }

    /// A backlog with its first file that has these bytes.
    fn with(bytes: &[u8]) -> Backlog<()> {
        let mut backlog = Backlog::new(100);
        backlog.take_file(file(), false);
        gather(&mut backlog, bytes);
        backlog
    }

    fn gather(backlog: &mut Backlog<()>, bytes: &[u8]) {
        let position = backlog.gathered_position() + bytes.len() as u64;
        backlog.gather([Bytes::copy_from_slice(bytes)], position);
    }

    /// What one write writes, all of it, and where.
    fn write(backlog: &mut Backlog<()>) -> Option<(Vec<u8>, u64)> {
        let piece = backlog.next_piece()?;
        let (bytes, offset, reach) = (piece.slices.collect::<Vec<_>>().concat(), piece.offset, piece.reach);
        assert!(backlog.wrote(bytes.len(), reach));
        Some((bytes, offset))
    }

    fn sync(backlog: &mut Backlog<()>) {
        let (_, reach) = backlog.next_sync().unwrap();
        backlog.synced(reach);
    }

    #[test]
    fn the_next_file_is_written_when_the_first_is_durable() {
        let mut backlog = with(b"first");
        backlog.begin_part();
        gather(&mut backlog, b"next");
        assert_eq!(write(&mut backlog), Some((b"first".to_vec(), 0)));
        assert_eq!(write(&mut backlog), None);
        assert!(!backlog.settle() && backlog.has_to_sync() && !backlog.has_to_write());
        sync(&mut backlog);
        assert_eq!(backlog.durable_position(), 105);
        assert!(!backlog.settle());
        assert_eq!(write(&mut backlog), None);
        backlog.take_file(file(), false);
        backlog.settle();
        assert_eq!(write(&mut backlog), Some((b"next".to_vec(), 0)));
        sync(&mut backlog);
        assert_eq!((backlog.durable_position(), backlog.kept_bytes()), (109, 0));
    }

    #[test]
    fn what_waits_for_a_file_that_is_not_to_be_goes_on_in_the_one_before() {
        for (has_written, has_synced) in [(false, false), (true, false), (true, true)] {
            let mut backlog = with(b"first");
            if has_written {
                write(&mut backlog);
            }
            backlog.begin_part();
            gather(&mut backlog, b"next");
            if has_synced {
                sync(&mut backlog);
                assert!(!backlog.settle());
            }
            backlog.begin_part();
            gather(&mut backlog, b"last");
            backlog.join_waiting();
            let expected = if has_written { (b"next".to_vec(), 5) } else { (b"firstnext".to_vec(), 0) };
            assert_eq!(write(&mut backlog), Some(expected));
            assert_eq!((write(&mut backlog), backlog.unwritten_bytes()), (None, 4));
            backlog.join_waiting();
            assert_eq!(write(&mut backlog), Some((b"last".to_vec(), 9)));
            gather(&mut backlog, b"more");
            assert_eq!(write(&mut backlog), Some((b"more".to_vec(), 13)));
            sync(&mut backlog);
            assert_eq!((backlog.durable_position(), backlog.kept_bytes(), backlog.end_offset()), (117, 0, 17));
        }
    }

    #[test]
    fn what_is_written_takes_memory_until_it_is_durable() {
        let mut backlog = with(&[1; 10]);
        gather(&mut backlog, &[2; 1000]);
        backlog.begin_part();
        gather(&mut backlog, &[3]);
        while write(&mut backlog).is_some() {}
        assert_eq!((backlog.unwritten_bytes(), backlog.kept_bytes()), (1, 1011));
        sync(&mut backlog);
        backlog.settle();
        assert_eq!(backlog.kept_bytes(), 1);
        backlog.drop_waiting();
        assert_eq!(backlog.memory_bytes(), 0);
    }

    #[test]
    fn a_position_is_written_only_with_its_last_byte() {
        let mut backlog = with(b"");
        backlog.gather(vec![Bytes::from_static(b"ab"); WRITE_SLICES_MAX + 1], 5000);
        assert_eq!(write(&mut backlog), Some((b"ab".repeat(WRITE_SLICES_MAX), 0)));
        assert!(!backlog.wrote(1, backlog.next_piece().unwrap().reach));
        assert_eq!(backlog.written_position(), 100);
        assert_eq!(write(&mut backlog), Some((b"b".to_vec(), 2 * WRITE_SLICES_MAX as u64 + 1)));
        assert_eq!(backlog.written_position(), 5000);
    }

    #[test]
    fn each_part_gets_its_file_even_if_nothing_is_in_it() {
        let mut backlog = with(b"first");
        write(&mut backlog);
        sync(&mut backlog);
        backlog.begin_part();
        backlog.begin_part();
        gather(&mut backlog, b"third");
        backlog.settle();
        backlog.take_file(file(), false);
        backlog.settle();
        assert_eq!(write(&mut backlog), None);
        backlog.take_file(file(), false);
        backlog.settle();
        assert_eq!(write(&mut backlog), Some((b"third".to_vec(), 0)));
    }

    #[test]
    fn what_is_replaced_is_not_written() {
        let mut backlog = with(b"first");
        backlog.begin_part();
        gather(&mut backlog, b"next");
        backlog.take_file(file(), true);
        assert!(backlog.is_needless() && backlog.settle() && !backlog.is_needless());
        assert_eq!((backlog.durable_position(), backlog.written_position()), (105, 105));
        assert_eq!(write(&mut backlog), Some((b"next".to_vec(), 0)));
    }

    #[test]
    fn what_an_fsync_did_not_cover_is_written_again() {
        let mut backlog = with(b"one");
        write(&mut backlog);
        sync(&mut backlog);
        gather(&mut backlog, b"two");
        assert_eq!(write(&mut backlog), Some((b"two".to_vec(), 3)));
        assert!(backlog.rewind());
        assert_eq!(write(&mut backlog), Some((b"two".to_vec(), 3)));
        // What was not kept cannot be, but another fsync can be tried.
        backlog.drop_written();
        assert!(!backlog.rewind() && backlog.has_to_sync());
        assert_eq!(write(&mut backlog), None);
        sync(&mut backlog);
        assert_eq!(backlog.durable_position(), 106);
    }

    #[test]
    fn what_waits_for_a_file_that_does_not_come_is_dropped() {
        let mut backlog = with(b"first");
        backlog.begin_part();
        gather(&mut backlog, b"next");
        backlog.drop_waiting();
        assert_eq!((backlog.gathered_position(), backlog.kept_bytes()), (105, 5));
        let mut backlog = Backlog::new(7);
        gather(&mut backlog, b"all");
        backlog.drop_waiting();
        assert!((backlog.gathered_position(), backlog.kept_bytes()) == (7, 0) && !backlog.has_to_sync());
    }
}
