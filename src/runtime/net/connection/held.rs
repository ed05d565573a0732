//! Output of a connection that waits for the commit point of `replication-mode sync`.

use std::collections::VecDeque;

use crate::resp::ReplyBuffer;

/// No further request of a client begins while more of its output than this waits.
const WAITING_BYTES_MAX: usize = 1 << 20;

/// A stretch of output.
#[derive(Clone, Copy)]
pub struct Mark {
    /// The batch of writes that must be committed before it leaves.
    pub number: u64,
    /// Since when it waits, in monotonic microseconds.
    pub since_us: u64,
    bytes: usize,
}

/// Output that comes before `Connection::output`: first what is released, and then what waits.
#[derive(Default)]
pub struct HeldOutput {
    pub(super) released: ReplyBuffer,
    waiting: ReplyBuffer,
    /// The stretches of `waiting`, the oldest first.
    marks: VecDeque<Mark>,
    /// The connection is in its core's list of those that wait.
    pub is_listed: bool,
}

impl HeldOutput {
    /// Takes all of `output`, which must not leave before the batch with this number is committed.
    pub(super) fn hold(&mut self, output: &mut ReplyBuffer, number: u64, now_us: u64) {
        let bytes = output.len_bytes();
        match self.marks.back_mut().filter(|last| last.number >= number) {
            Some(last) => last.bytes += bytes,
            None => self.marks.push_back(Mark { number, since_us: now_us, bytes }),
        }
        move_bytes(output, &mut self.waiting, bytes);
    }

    pub fn oldest(&self) -> Option<Mark> {
        self.marks.front().copied()
    }

    /// Lets the oldest stretch leave if its batch is at most `committed`, and returns it.
    pub fn release(&mut self, committed: u64) -> Option<Mark> {
        let mark = self.marks.pop_front_if(|mark| mark.number <= committed)?;
        move_bytes(&mut self.waiting, &mut self.released, mark.bytes);
        Some(mark)
    }

    pub fn is_full(&self) -> bool {
        self.waiting.len_bytes() > WAITING_BYTES_MAX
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
