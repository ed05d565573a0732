//! Records a command without copying its large arguments: the readers get the buffers that those were received into.
//!
//! That works for a command that is a unit of its own, and that goes straight to its readers. The merge and transactions
//! need their bytes in one piece.

use bytes::Bytes;

use super::{Journal, Route};
use crate::engine::call::Caller;
use crate::replication::log::Block;
use crate::resp::{Args, LARGE_BYTES_MIN, wire_bytes};

impl Journal {
    /// Like [`Journal::record_of_call`], for the last command of a call. Words that are one of `buffers` are not copied, if
    /// that is possible. The unit is closed then.
    #[inline(never)]
    pub(in crate::engine) fn record_sharing(&mut self, caller: &Caller, words: &[&[u8]], buffers: &[Bytes]) {
        let route = self.ordering.route;
        let is_direct = route == Route::Direct || route == Route::LogMerged && !self.for_log;
        let is_alone = !(self.held || self.has_unfinished_unit() || self.ordering.lent_files.is_some());
        if !(is_direct && is_alone) || caller.is_muted {
            return self.record_of_call(caller, words.iter().copied());
        }
        if self.db.replace(caller.db) != Some(caller.db) {
            self.stream.write_select(caller.db);
        }
        let length = self.stream.open_unit().len() + wire_bytes(words.len(), words.iter().map(|word| word.len()));
        let mut rest = buffers.iter();
        self.stream.begin_command(words.len());
        for word in words {
            self.stream.begin_word(word.len());
            match buffer_of(word, &mut rest) {
                Some(buffer) => self.stream.share(buffer, Block::of_argument),
                None => self.stream.write(word),
            }
        }
        self.stream.end_command();
        self.stream.close(self.stream.open_unit().len());
        self.position += length as u64;
        self.recorded_bytes += length as u64;
        self.unit.is_closed_early = true;
        if self.has_taps() {
            super::taps::feed(self.all_taps(), caller.db, words, buffers);
        }
    }

    /// Like [`Journal::record_sharing`], for a request as it has come.
    #[cold]
    pub(in crate::engine) fn record_request_sharing(&mut self, caller: &Caller, args: &Args<'_>) {
        self.record_sharing(caller, &args.iter().collect::<Vec<_>>(), args.shared_buffers());
    }

    /// Whether the call that has just run has recorded anything. Must be asked once for each call.
    #[inline]
    pub(in crate::engine::write_log) fn take_has_recorded(&mut self) -> bool {
        std::mem::take(&mut self.unit.is_closed_early) | self.has_open_unit()
    }
}

/// The buffer that `word` is, if there is one. Words and `buffers` must have the same order.
#[inline]
pub(super) fn buffer_of<'a>(word: &[u8], buffers: &mut impl Iterator<Item = &'a Bytes>) -> Option<&'a Bytes> {
    (word.len() >= LARGE_BYTES_MIN).then(|| buffers.find(|buffer| std::ptr::eq(&buffer[..], word))).flatten()
}
