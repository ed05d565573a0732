//! What a core has recorded and the disk does not have for certain: slices of its journal.
//!
//! The bytes of each file are a *part*. The parts are written in their order, and synced in their order: a later part may be
//! written while an earlier one is being synced. A part may wait for its file; its bytes stay in memory meanwhile. If that file
//! is not to be, they go on in the file before it.
//!
//! Positions are those of the journal. A *count* is a number of bytes since the backlog began, annotations included.
//! Used by `writer` alone; nothing here does I/O.

use std::collections::VecDeque;

use bytes::Bytes;

use super::format::{FileEnd, predecessors};
use super::orders::{AppendFile, Succession};

/// Limits of one write: the kernel's UIO_MAXIOV, and its bytes.
const WRITE_SLICES_MAX: usize = 1024;
const WRITE_BYTES_MAX: u64 = 64 << 20;
/// The list of slices keeps room for so many more.
const SPARE_SLICES_COUNT: usize = 64;

/// The bytes of one file.
struct Part<F> {
    file: Option<AppendFile<F>>,
    begin: Reach,
    /// The annotations that name the file's predecessors. They are written with the part's first bytes, and have no count.
    head: String,
    head_written_bytes: usize,
    /// It gets no fsync yet.
    awaits_givers: bool,
}

impl<F> Part<F> {
    fn new(begin: Reach) -> Part<F> {
        Part { file: None, begin, head: String::new(), head_written_bytes: 0, awaits_givers: false }
    }

    /// The length of the file when it has the bytes up to this count.
    fn length_at(&self, count: u64) -> u64 {
        let head_bytes = if count > self.begin.count { self.head.len() } else { self.head_written_bytes };
        self.file.as_ref().map_or(0, |file| file.length_bytes) + head_bytes as u64 + count - self.begin.count
    }
}

/// A place in the backlog, such as the one that a write or an fsync reaches if it succeeds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Reach {
    count: u64,
    /// All records up to this position stand before the place.
    pub position: u64,
}

/// The bytes of a write, slice by slice.
pub struct Slices<'a> {
    head: &'a [u8],
    rest: std::collections::vec_deque::Iter<'a, (Reach, Bytes)>,
    counts: std::ops::Range<u64>,
}

impl<'a> Iterator for Slices<'a> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<&'a [u8]> {
        if !self.head.is_empty() {
            return Some(std::mem::take(&mut self.head));
        }
        let (end, bytes) = self.rest.next().filter(|_| !self.counts.is_empty())?;
        let index = |count: u64| bytes.len() - (end.count - count) as usize;
        let until = end.count.min(self.counts.end);
        Some(&bytes[index(std::mem::replace(&mut self.counts.start, until))..index(until)])
    }
}

/// All bytes that are not written, while they belong to one file.
pub struct Unwritten<'a, F> {
    pub file: &'a AppendFile<F>,
    /// Their offsets in that file.
    pub offsets: std::ops::Range<u64>,
    backlog: &'a Backlog<F>,
}

impl<'a, F> Unwritten<'a, F> {
    /// The bytes from one of these offsets to the end.
    pub fn slices_from(&self, offset: u64) -> Slices<'a> {
        let Backlog { slices, gathered, .. } = self.backlog;
        let count = gathered.count - (self.offsets.end - offset);
        let first = slices.len() - slices.iter().rev().take_while(|(end, _)| end.count > count).count();
        Slices { head: &[], rest: slices.range(first..), counts: count..gathered.count }
    }
}

/// A write.
pub struct Piece<'a, F> {
    pub file: &'a AppendFile<F>,
    pub slices: Slices<'a>,
    pub offset: u64,
    pub reach: Reach,
    /// All earlier bytes are durable, so syncing these would make everything up to `reach` durable.
    pub may_sync: bool,
}

/// What one core has recorded, from its first file on.
pub struct Backlog<F> {
    /// Never empty.
    parts: VecDeque<Part<F>>,
    /// A base has everything before this place.
    needed_from: Reach,
    /// Each with the place behind it. None is empty.
    slices: VecDeque<(Reach, Bytes)>,
    /// What stands before is not written again.
    kept_from: Reach,
    written: Reach,
    /// Up to this position, the tail has what is not written.
    copied_position: u64,
    gathered: Reach,
    durable: Reach,
    /// The files that are done with. Closing one may wait for the disk.
    pub ended_files: Vec<F>,
}

impl<F> Backlog<F> {
    /// For what the journal records from `position` on.
    pub fn new(position: u64) -> Backlog<F> {
        let begin = Reach { count: 0, position };
        Backlog {
            parts: VecDeque::from([Part::new(begin)]),
            needed_from: begin,
            slices: VecDeque::new(),
            kept_from: begin,
            written: begin,
            copied_position: position,
            gathered: begin,
            durable: begin,
            ended_files: Vec::new(),
        }
    }

    /// Returns the backlog that follows this one, from `position` on. All files of this one are its ended files.
    pub fn successor(&mut self, position: u64) -> Backlog<F> {
        let files = self.parts.iter_mut().filter_map(|part| Some(part.file.take()?.file));
        Backlog { ended_files: self.ended_files.drain(..).chain(files).collect(), ..Backlog::new(position) }
    }

    /// All that was taken from the journal.
    pub fn gathered_position(&self) -> u64 {
        self.gathered.position
    }

    pub fn written_position(&self) -> u64 {
        self.written.position
    }

    /// Up to here everything survives a kill: it is written, or copied.
    pub fn kernel_position(&self) -> u64 {
        self.written.position.max(self.copied_position)
    }

    /// Offers the unwritten bytes to `copy`, if they could be written now. It returns true if they survive a kill.
    pub fn copy_unwritten(&mut self, copy: impl FnOnce(&Unwritten<'_, F>) -> bool) {
        if let Some(part @ Part { file: Some(file), .. }) = self.parts.back()
            && self.kernel_position() < self.gathered.position
            && (part.begin.count..self.gathered.count).contains(&self.written.count)
            && part.head_written_bytes == part.head.len()
            && copy(&Unwritten { file, offsets: part.length_at(self.written.count)..self.end_offset(), backlog: self })
        {
            self.copied_position = self.gathered.position;
        }
    }

    /// Up to here an fsync has covered everything.
    pub fn durable_position(&self) -> u64 {
        self.durable.position
    }

    /// The place behind all bytes.
    pub fn end(&self) -> Reach {
        self.gathered
    }

    /// Bytes in the file that is gathered for, or on their way.
    pub fn end_offset(&self) -> u64 {
        self.parts.back().map_or(0, |part| part.length_at(self.gathered.count))
    }

    /// Appends bytes that end at this position.
    pub fn gather(&mut self, slices: impl IntoIterator<Item = Bytes>, position: u64) {
        let earlier_count = self.gathered.count;
        slices.into_iter().for_each(|slice| {
            if !slice.is_empty() {
                self.gathered.count += slice.len() as u64;
                self.slices.push_back((self.gathered, slice));
            }
        });
        if let Some((end, _)) = self.slices.back_mut().filter(|(end, _)| end.count > earlier_count) {
            (end.position, self.gathered.position) = (position, position);
        }
    }

    /// What follows belongs to another file, which comes later.
    pub fn begin_part(&mut self) {
        self.parts.push_back(Part::new(self.gathered));
    }

    /// Gives the first part that has no file its file.
    ///
    /// # Panics
    /// When no part waits for a file.
    pub fn take_file(&mut self, file: AppendFile<F>, succession: Succession) {
        let waiting = self.parts.iter_mut().find(|part| part.file.is_none());
        let part = waiting.expect("a file comes to a part that waits for it");
        part.file = Some(file);
        match succession {
            Succession::Follows => {}
            Succession::Replaces => self.needed_from = part.begin,
            Succession::Overlaps { predecessors, awaits_givers } => {
                (part.head, part.awaits_givers) = (predecessors::encode(&predecessors), awaits_givers);
            }
        }
    }

    /// Lets all parts be synced.
    pub fn stop_awaiting_givers(&mut self) {
        self.parts.iter_mut().for_each(|part| part.awaits_givers = false);
    }

    /// Notes that a base has replaced the files with numbers below `first`.
    pub fn rebase(&mut self, first: u64) {
        let needed = self.parts.iter().find(|part| part.file.as_ref().is_some_and(|file| file.sequence >= first));
        self.needed_from = needed.map_or(self.needed_from, |part| part.begin.max(self.needed_from));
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

    /// Skips what a base has made needless. No write may be under way. Returns true if there was any.
    pub fn skip_needless(&mut self) -> bool {
        let skips = self.has_needless();
        if skips {
            self.written = self.written.max(self.needed_from);
            self.synced(self.needed_from);
        }
        skips
    }

    /// Ends the files whose parts are durable. `in_use` is the least place that an operation under way reaches.
    pub fn end_durable_files(&mut self, in_use: Option<Reach>) {
        // Each part gets its file, also one that is empty, or goes on in the one before it.
        while let Some(next) = self.parts.get(1).filter(|next| next.file.is_some())
            && next.begin.count <= self.durable.count
            && in_use.is_none_or(|reach| reach.count > next.begin.count)
        {
            self.ended_files.extend(self.parts.pop_front().and_then(|part| Some(part.file?.file)));
        }
        // The first part has no predecessor of its own core that is not durable.
        let first = &mut self.parts[0];
        if first.begin.count == self.gathered.count && !first.awaits_givers {
            first.head.clear();
        }
    }

    /// Whether there are bytes for [`Backlog::skip_needless`].
    pub fn has_needless(&self) -> bool {
        self.durable.count < self.needed_from.count
    }

    /// Whether the result of an operation that reaches this place is of no use.
    pub fn is_needless(&self, reach: Reach) -> bool {
        reach.count <= self.needed_from.count
    }

    /// Whether new bytes must wait for their file.
    pub fn awaits_file(&self) -> bool {
        self.parts.back().is_some_and(|part| part.file.is_none())
    }

    /// Whether there are bytes that are not written, and have their file.
    pub fn has_to_write(&self) -> bool {
        self.has_file_behind(self.written)
    }

    /// Whether there are bytes that no fsync has covered, and that have their file.
    pub fn has_to_sync(&self) -> bool {
        self.has_file_behind(self.durable)
    }

    fn has_file_behind(&self, place: Reach) -> bool {
        place.count < self.gathered.count && self.parts[self.part_at(place.count)].file.is_some()
    }

    /// The index of the part that has the byte behind this count.
    fn part_at(&self, count: u64) -> usize {
        (1..self.parts.len()).rfind(|index| self.parts[*index].begin.count <= count).unwrap_or(0)
    }

    /// The end of the part with this index.
    fn end_of_part(&self, index: usize) -> Reach {
        self.parts.get(index + 1).map_or(self.gathered, |next| next.begin)
    }

    /// The file that has the last byte before this place, and its length there. `None` unless that byte is written, and not
    /// durable.
    pub fn file_end(&self, place: Reach) -> Option<FileEnd> {
        let last = (self.has_written(place) && !self.is_durable(place)).then(|| place.count - 1)?;
        let part = &self.parts[self.part_at(last)];
        Some(FileEnd { sequence: part.file.as_ref()?.sequence, length_bytes: part.length_at(place.count) })
    }

    /// The index of the slice that has the byte behind this count.
    fn index_at(&self, count: u64) -> usize {
        self.slices.partition_point(|(end, _)| end.count <= count)
    }

    /// What is to be written next.
    pub fn next_piece(&self) -> Option<Piece<'_, F>> {
        let index = self.part_at(self.written.count);
        let part = &self.parts[index];
        let file = part.file.as_ref().filter(|_| self.written.count < self.gathered.count)?;
        let head = &part.head.as_bytes()[part.head_written_bytes..];
        let rest = self.slices.range(self.index_at(self.written.count)..);
        let limit = self.end_of_part(index).count.min(self.written.count + WRITE_BYTES_MAX);
        let ends = rest.clone().take(WRITE_SLICES_MAX - usize::from(!head.is_empty())).map(|(end, _)| *end);
        let reach = ends.take_while(|end| end.count <= limit).last().unwrap_or(Reach { count: limit, ..self.written });
        let slices = Slices { head, rest, counts: self.written.count..reach.count };
        let continues_head = self.written.count == part.begin.count && part.head_written_bytes > 0;
        let may_sync = self.is_durable(self.written) && !continues_head && !part.awaits_givers;
        Some(Piece { file, slices, offset: part.length_at(self.written.count), reach, may_sync })
    }

    /// So many bytes of a piece are written. True when that is all of it.
    pub fn wrote(&mut self, count: usize, reach: Reach) -> bool {
        let index = self.part_at(self.written.count);
        let part = &mut self.parts[index];
        let head_bytes = count.min(part.head.len() - part.head_written_bytes);
        part.head_written_bytes += head_bytes;
        self.written.count += (count - head_bytes) as u64;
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

    /// Whether an fsync has covered all bytes before this place.
    pub fn is_durable(&self, reach: Reach) -> bool {
        self.durable.count >= reach.count
    }

    /// The file that may be synced next, and what that would cover.
    pub fn next_sync(&self) -> Option<(&F, Reach)> {
        let index = self.part_at(self.durable.count);
        let part = Some(&self.parts[index]).filter(|part| !part.awaits_givers)?;
        Some((&part.file.as_ref()?.file, self.written.min(self.end_of_part(index))))
    }

    /// An fsync has succeeded.
    pub fn synced(&mut self, reach: Reach) {
        assert!(reach.position >= self.durable.position, "what is durable stays so");
        self.durable = reach;
        self.forget_until(reach.max(self.kept_from));
    }

    /// Frees the bytes that are written. They cannot be written again if an fsync fails.
    pub fn drop_written(&mut self) {
        self.forget_until(self.written);
    }

    /// Counts all bytes that are kept as not written, because an fsync has failed. If it should have covered others too,
    /// returns the number of the file that may have lost them.
    pub fn rewind(&mut self) -> Option<u64> {
        self.written = self.kept_from;
        for part in self.parts.iter_mut().filter(|part| part.begin.count >= self.kept_from.count) {
            part.head_written_bytes = 0;
        }
        let file = self.parts[self.part_at(self.durable.count)].file.as_ref();
        file.filter(|_| !self.is_durable(self.kept_from)).map(|file| file.sequence)
    }

    /// Nothing before this place is written again.
    fn forget_until(&mut self, place: Reach) {
        self.kept_from = place;
        self.slices.drain(..self.index_at(place.count));
        // `memory_bytes` counts no more room than for twice the slices.
        if self.slices.capacity() > SPARE_SLICES_COUNT + 2 * self.slices.len() {
            self.slices.shrink_to(SPARE_SLICES_COUNT + self.slices.len());
        }
    }

    /// The bytes that are kept until an fsync covers them. They lie in the chunks of the journal.
    pub fn kept_bytes(&self) -> u64 {
        self.gathered.count - self.kept_from.count
    }

    /// The memory of those bytes, and of the list of their slices.
    pub fn memory_bytes(&self) -> u64 {
        // The list grows by doubling.
        self.kept_bytes() + (2 * self.slices.len() * size_of::<(Reach, Bytes)>()) as u64
    }

    /// Bytes that are written, and not durable.
    pub fn unsynced_bytes(&self) -> u64 {
        self.written.count - self.durable.count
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
        AppendFile { sequence: 1, ..AppendFile::<()>::default() }
    }

    /// A backlog with its first file that has these bytes.
    fn with(bytes: &[u8]) -> Backlog<()> {
        let mut backlog = Backlog::new(100);
        backlog.take_file(file(), Succession::Follows);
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
    fn the_next_part_is_written_when_it_has_its_file() {
        let mut backlog = with(b"first");
        backlog.begin_part();
        gather(&mut backlog, b"next");
        assert_eq!(write(&mut backlog), Some((b"first".to_vec(), 0)));
        assert_eq!(write(&mut backlog), None);
        assert!(!backlog.skip_needless() && backlog.has_to_sync() && !backlog.has_to_write());
        sync(&mut backlog);
        assert_eq!(backlog.durable_position(), 105);
        assert!(!backlog.skip_needless());
        assert_eq!(write(&mut backlog), None);
        backlog.take_file(file(), Succession::Follows);
        backlog.end_durable_files(None);
        assert_eq!(write(&mut backlog), Some((b"next".to_vec(), 0)));
        sync(&mut backlog);
        assert_eq!((backlog.durable_position(), backlog.kept_bytes()), (109, 0));
    }

    #[test]
    fn a_write_syncs_itself_only_if_all_earlier_bytes_are_durable() {
        let mut backlog = with(b"one");
        assert!(backlog.next_piece().unwrap().may_sync);
        write(&mut backlog);
        gather(&mut backlog, b"two");
        assert!(!backlog.next_piece().unwrap().may_sync);
        sync(&mut backlog);
        assert!(backlog.next_piece().unwrap().may_sync);

        let mut backlog = overlapping(false);
        sync(&mut backlog);
        backlog.wrote(1, backlog.next_piece().unwrap().reach);
        assert!(!backlog.next_piece().unwrap().may_sync, "a part of the head is not durable");
    }

    const SECOND_FILE: &[u8] = b"#slotcore-follows 1 5\r\nnext";

    /// A backlog whose first part is written, and whose second part has its file.
    fn overlapping(awaits_givers: bool) -> Backlog<()> {
        let mut backlog = with(b"first");
        write(&mut backlog);
        let predecessors = Vec::from_iter(backlog.file_end(backlog.end()));
        backlog.begin_part();
        gather(&mut backlog, b"next");
        backlog.take_file(AppendFile { sequence: 2, ..file() }, Succession::Overlaps { predecessors, awaits_givers });
        backlog
    }

    #[test]
    fn a_file_is_written_before_its_predecessors_are_durable_and_synced_after_them() {
        let mut backlog = overlapping(true);
        assert!(!backlog.next_piece().unwrap().may_sync);
        assert_eq!(write(&mut backlog), Some((SECOND_FILE.to_vec(), 0)));
        sync(&mut backlog);
        backlog.end_durable_files(None);
        assert_eq!((backlog.written_position(), backlog.durable_position(), backlog.ended_files.len()), (109, 105, 1));
        assert!(backlog.next_sync().is_none());
        backlog.stop_awaiting_givers();
        sync(&mut backlog);
        assert_eq!((backlog.durable_position(), backlog.end_offset()), (109, SECOND_FILE.len() as u64));
    }

    #[test]
    fn the_head_of_a_file_survives_short_writes_and_failed_fsyncs() {
        for count in 1..SECOND_FILE.len() {
            let mut backlog = overlapping(false);
            assert!(!backlog.wrote(count, backlog.next_piece().unwrap().reach));
            assert_eq!(write(&mut backlog), Some((SECOND_FILE[count..].to_vec(), count as u64)));
            assert_eq!(backlog.rewind(), None);
            assert_eq!(write(&mut backlog), Some((b"first".to_vec(), 0)));
            assert_eq!(write(&mut backlog), Some((SECOND_FILE.to_vec(), 0)));
        }
    }

    #[test]
    fn a_replaced_file_stays_open_for_its_fsync_and_holds_no_write() {
        let mut backlog = overlapping(false);
        let (_, syncing) = backlog.next_sync().unwrap();
        backlog.rebase(2);
        assert!(backlog.skip_needless() && backlog.is_needless(syncing));
        backlog.end_durable_files(Some(syncing));
        assert!(backlog.ended_files.is_empty() && write(&mut backlog).is_some());
        backlog.end_durable_files(None);
        assert_eq!(backlog.ended_files.len(), 1);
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
                assert!(!backlog.skip_needless());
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
        backlog.end_durable_files(None);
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
        backlog.end_durable_files(None);
        backlog.take_file(file(), Succession::Follows);
        backlog.end_durable_files(None);
        assert_eq!(write(&mut backlog), None);
        backlog.take_file(file(), Succession::Follows);
        backlog.end_durable_files(None);
        assert_eq!(write(&mut backlog), Some((b"third".to_vec(), 0)));
    }

    #[test]
    fn what_is_replaced_is_not_written() {
        let mut backlog = with(b"first");
        backlog.begin_part();
        gather(&mut backlog, b"next");
        backlog.take_file(file(), Succession::Replaces);
        assert!(backlog.has_needless() && backlog.skip_needless() && !backlog.has_needless());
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
        assert_eq!(backlog.rewind(), None);
        assert_eq!(write(&mut backlog), Some((b"two".to_vec(), 3)));
        // What was not kept cannot be, but another fsync can be tried.
        backlog.drop_written();
        assert!(backlog.rewind() == Some(1) && backlog.has_to_sync());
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
