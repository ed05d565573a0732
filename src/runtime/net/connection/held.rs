//! Output of a connection that waits for append-only files, or for the commit point of `replication-mode sync`.

use std::collections::VecDeque;

use super::UNANSWERED_BYTES_MAX;
use crate::base::lsn::ReplyCondition;
use crate::resp::ReplyBuffer;

/// No further request of a client begins while more of its output than this waits.
const WAITING_BYTES_MAX: usize = 1 << 20;

/// What a stretch of output waits for.
#[derive(Clone, Copy, Default)]
pub struct Mark {
    pub condition: ReplyCondition,
    /// Since when it waits, in monotonic microseconds.
    pub since_us: u64,
    /// How many bytes the client had sent by then.
    pub received_bytes: u64,
}

/// Output that comes before `Connection::output`: first what is released, and then what waits.
#[derive(Default)]
pub struct HeldOutput {
    pub(super) released: ReplyBuffer,
    waiting: ReplyBuffer,
    /// The stretches of `waiting`, the oldest first, with their bytes. An empty one holds the output behind it too.
    marks: VecDeque<(Mark, usize)>,
    /// How many of them wait for the commit point.
    uncommitted_count: usize,
    /// The connection is in its core's list of those that wait.
    pub is_listed: bool,
    /// While the in-sync set keeps it waiting for long: up to when that has been counted, in monotonic microseconds.
    pub counted_until_us: Option<u64>,
}

impl HeldOutput {
    /// Takes all of `output`, which must not leave before `mark` allows it.
    pub(super) fn hold(&mut self, output: &mut ReplyBuffer, mark: Mark) {
        let bytes = output.len_bytes();
        let ReplyCondition { commit, files } = mark.condition;
        match self.marks.back_mut().filter(|(last, _)| last.condition.commit >= commit && files.is_empty()) {
            Some((_, last_bytes)) => *last_bytes += bytes,
            None => {
                self.uncommitted_count += usize::from(commit > 0);
                self.marks.push_back((mark, bytes));
            }
        }
        move_bytes(output, &mut self.waiting, bytes);
    }

    pub fn oldest(&mut self) -> Option<&mut Mark> {
        self.marks.front_mut().map(|(mark, _)| mark)
    }

    /// Lets the oldest stretch leave.
    pub fn release_oldest(&mut self) {
        if let Some((mark, bytes)) = self.marks.pop_front() {
            self.uncommitted_count -= usize::from(mark.condition.commit > 0);
            move_bytes(&mut self.waiting, &mut self.released, bytes);
        }
    }

    #[inline]
    pub fn is_waiting(&self) -> bool {
        !self.marks.is_empty()
    }

    pub fn awaits_commit(&self) -> bool {
        self.uncommitted_count > 0
    }

    /// Whether some output waits only for files.
    pub fn awaits_file(&self) -> bool {
        self.marks.len() > self.uncommitted_count
    }

    /// Whether `Connection::output` cannot be sent yet.
    #[inline]
    pub(super) fn comes_first(&self) -> bool {
        self.is_waiting() || !self.released.is_empty()
    }

    /// Whether the client must wait. This limits the memory that it can fill while the disk or a replica stalls.
    pub fn is_full(&self) -> bool {
        let Some(((first, _), (last, _))) = self.marks.front().zip(self.marks.back()) else { return false };
        self.waiting.len_bytes() + self.marks.len() * size_of::<Mark>() > WAITING_BYTES_MAX
            || last.received_bytes.saturating_sub(first.received_bytes) > UNANSWERED_BYTES_MAX as u64
    }

    pub(super) fn len_bytes(&self) -> usize {
        self.released.len_bytes() + self.waiting.len_bytes()
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.released.memory_bytes() + self.waiting.memory_bytes()
    }
}

/// Moves the first `count` bytes. Mostly these are all, and the buffers only change places.
fn move_bytes(from: &mut ReplyBuffer, to: &mut ReplyBuffer, count: usize) {
    match (count == from.len_bytes(), to.is_empty()) {
        (true, true) => std::mem::swap(from, to),
        _ => from.drain_into(to, count),
    }
}
