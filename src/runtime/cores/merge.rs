//! Puts messages of several cores into the order of their timestamps (`order`).

use std::cmp::Reverse;
use std::collections::binary_heap::PeekMut;
use std::collections::{BinaryHeap, VecDeque};

use crate::base::core_id::CoreId;
use crate::base::timestamp::Timestamp;

/// An empty queue keeps room for so many messages.
const KEPT_COUNT: usize = 64;

/// The messages that wait for the watermark. Those of one core with the same timestamp stay in their order.
pub struct Merge<M> {
    /// By sender, each with its timestamp and its size in bytes.
    queues: Vec<VecDeque<(Timestamp, usize, M)>>,
    /// The first timestamp of each queue that is not empty.
    heads: BinaryHeap<Reverse<(Timestamp, CoreId)>>,
    len_bytes: usize,
}

impl<M> Merge<M> {
    pub fn new(cores_count: usize) -> Merge<M> {
        Merge { queues: (0..cores_count).map(|_| VecDeque::new()).collect(), heads: BinaryHeap::new(), len_bytes: 0 }
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.heads.is_empty()
    }

    /// The sum of the sizes of the messages.
    pub fn len_bytes(&self) -> usize {
        self.len_bytes
    }

    pub fn push(&mut self, from: CoreId, timestamp: Timestamp, bytes: usize, message: M) {
        let queue = &mut self.queues[from.index()];
        let place = match queue.back().is_none_or(|(last, ..)| *last <= timestamp) {
            true => queue.len(),
            false => queue.partition_point(|(other, ..)| *other <= timestamp),
        };
        if place == 0 {
            if !queue.is_empty() {
                self.heads.retain(|Reverse((_, core))| *core != from);
            }
            self.heads.push(Reverse((timestamp, from)));
        }
        queue.insert(place, (timestamp, bytes, message));
        self.len_bytes += bytes;
    }

    /// The timestamp and the sender of the next message.
    pub fn first(&self) -> Option<(Timestamp, CoreId)> {
        self.heads.peek().map(|head| head.0)
    }

    /// Takes the next message with its sender, if its number is at most `watermark`.
    pub fn pop(&mut self, watermark: u64) -> Option<(CoreId, M)> {
        let mut head = self.heads.peek_mut().filter(|head| head.0.0.ns <= watermark)?;
        let from = head.0.1;
        let queue = &mut self.queues[from.index()];
        let (_, bytes, message) = queue.pop_front()?;
        match queue.front() {
            Some((next, ..)) => head.0.0 = *next,
            None => {
                queue.shrink_to(KEPT_COUNT);
                PeekMut::pop(head);
            }
        }
        self.len_bytes -= bytes;
        Some((from, message))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_leave_by_timestamp_up_to_the_watermark() {
        let mut merge = Merge::new(3);
        for (core, ns, step) in [(2, 10, 1), (2, 30, 0), (0, 20, 0), (0, 10, 2), (1, 10, 0)] {
            merge.push(CoreId::new(core), Timestamp { ns, step }, 100, (ns, step));
        }
        let released: Vec<_> = std::iter::from_fn(|| merge.pop(29)).map(|(_, message)| message).collect();
        assert_eq!(released, [(10, 0), (10, 1), (10, 2), (20, 0)]);
        assert_eq!((merge.len_bytes(), merge.first()), (100, Some((Timestamp::at(30), CoreId::new(2)))));
        assert!(merge.pop(30).is_some() && merge.is_empty());
    }
}
