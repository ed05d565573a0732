//! A queue from one thread to another in which neither waits. If its ring is full, it continues in a new one.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use rtrb::{Consumer, Producer, RingBuffer};

/// The end that writes.
pub struct Sender<T> {
    /// `None` until the first item of a queue that begins [`without_ring`].
    items: Option<Producer<T>>,
    next: Arc<Successor<T>>,
    capacity: usize,
}

/// The end that reads.
pub struct Receiver<T> {
    items: Option<Consumer<T>>,
    next: Arc<Successor<T>>,
}

/// Takes the reading end of the next ring, once. The reader looks at it often, so it shares no cache line.
#[repr(align(64))]
struct Successor<T> {
    is_set: AtomicBool,
    /// The writer locks it only before `is_set`, and the reader only after.
    receiver: Mutex<Option<Receiver<T>>>,
}

/// Returns a queue whose rings have room for `capacity` items each, at least 1.
pub fn new<T>(capacity: usize) -> (Sender<T>, Receiver<T>) {
    let ((sender, receiver), (producer, consumer)) = (without_ring(capacity), RingBuffer::new(capacity));
    (Sender { items: Some(producer), ..sender }, Receiver { items: Some(consumer), ..receiver })
}

/// Like [`new`], but the first ring comes with the first item. For queues of which most are never used.
pub fn without_ring<T>(capacity: usize) -> (Sender<T>, Receiver<T>) {
    let next = Arc::new(Successor { is_set: AtomicBool::new(false), receiver: Mutex::new(None) });
    (Sender { items: None, next: next.clone(), capacity }, Receiver { items: None, next })
}

impl<T> Sender<T> {
    pub fn push(&mut self, item: T) {
        if self.items.as_ref().is_none_or(Producer::is_full) {
            self.add_ring();
        }
        assert!(self.items.as_mut().is_some_and(|items| items.push(item).is_ok()), "the ring has room");
    }

    #[cold]
    fn add_ring(&mut self) {
        let (sender, receiver) = new(self.capacity);
        let next = std::mem::replace(self, sender).next;
        *next.receiver.lock().unwrap_or_else(PoisonError::into_inner) = Some(receiver);
        next.is_set.store(true, Ordering::Release);
    }
}

impl<T> Receiver<T> {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.is_ring_empty() && !self.has_successor()
    }

    /// Returns the oldest item if `is_due` is true for it.
    pub fn pop_if(&mut self, is_due: impl FnOnce(&T) -> bool) -> Option<T> {
        // In this order: a ring that has a successor gets no more items.
        while self.has_successor() && self.is_ring_empty() {
            let next = self.next.receiver.lock().unwrap_or_else(PoisonError::into_inner).take();
            *self = next?;
        }
        let items = self.items.as_mut()?;
        is_due(items.peek().ok()?).then(|| items.pop().ok())?
    }

    #[inline]
    fn is_ring_empty(&self) -> bool {
        self.items.as_ref().is_none_or(Consumer::is_empty)
    }

    #[inline]
    fn has_successor(&self) -> bool {
        self.next.is_set.load(Ordering::Acquire)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn items_keep_their_order_through_all_rings() {
        const COUNT: u32 = 100_000;
        let (mut sender, mut receiver) = without_ring(4);
        std::thread::scope(|scope| {
            scope.spawn(move || (0..COUNT).for_each(|number| sender.push(number)));
            let received = std::iter::repeat_with(|| receiver.pop_if(|_| true)).flatten();
            assert!(received.take(COUNT as usize).eq(0..COUNT));
        });
        assert!(receiver.is_empty());
    }

    #[test]
    fn an_item_that_is_not_due_stays() {
        let (mut sender, mut receiver) = new(1);
        [1, 2].into_iter().for_each(|number| sender.push(number));
        assert_eq!([1, 1, 2, 2].map(|due| receiver.pop_if(|number| *number <= due)), [Some(1), None, Some(2), None]);
    }
}
