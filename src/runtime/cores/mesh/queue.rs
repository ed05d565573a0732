//! A queue from one thread to another that needs no lock. If its ring is full, it continues in a new one.

use rtrb::{Consumer, Producer, RingBuffer};

/// The end that writes.
pub struct Sender<T> {
    items: Producer<T>,
    /// Takes the reading end of the next ring, once.
    next: Producer<Receiver<T>>,
}

/// The end that reads.
pub struct Receiver<T> {
    items: Consumer<T>,
    next: Consumer<Receiver<T>>,
}

/// Returns a queue whose rings have room for `capacity` items each, at least 1.
pub fn new<T>(capacity: usize) -> (Sender<T>, Receiver<T>) {
    let (items, next) = (RingBuffer::new(capacity), RingBuffer::new(1));
    (Sender { items: items.0, next: next.0 }, Receiver { items: items.1, next: next.1 })
}

impl<T> Sender<T> {
    pub fn push(&mut self, item: T) {
        if self.items.is_full() {
            let (sender, receiver) = new(self.items.buffer().capacity());
            assert!(std::mem::replace(self, sender).next.push(receiver).is_ok(), "a ring has one successor");
        }
        assert!(self.items.push(item).is_ok(), "the ring has room");
    }
}

impl<T> Receiver<T> {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.items.is_empty() && self.next.is_empty()
    }

    /// Returns the oldest item if `is_due` is true for it.
    pub fn pop_if(&mut self, is_due: impl FnOnce(&T) -> bool) -> Option<T> {
        // In this order: a ring that has a successor gets no more items.
        while !self.next.is_empty() && self.items.is_empty() {
            *self = self.next.pop().ok()?;
        }
        is_due(self.items.peek().ok()?).then(|| self.items.pop().ok())?
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn items_keep_their_order_through_all_rings() {
        const COUNT: u32 = 100_000;
        let (mut sender, mut receiver) = new(4);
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
