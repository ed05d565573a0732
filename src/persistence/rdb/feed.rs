//! What a [`Cursor`](super::cursor::Cursor) needs to pause, and to read bytes that have not come yet.
//!
//! The decoders are plain functions. A [`ValueDecoder`](super::ValueDecoder) runs them on a stack of their own, and the
//! feed suspends that stack when a step is over or a portion is used up.

use std::cell::{Cell, RefCell};

use bytes::{Buf, Bytes};
use corosensei::Yielder;

/// One step does about as much work as copying so many bytes.
pub(super) const STEP_BYTES: usize = 32 << 10;
/// Adding one element to a collection takes as long as copying so many.
const ELEMENT_BYTES: usize = 256;

/// What the value is decoded for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// It is wanted. Its stored form has at most so many bytes, which bounds what a damaged length can reserve.
    Load { stored_bytes_max: u64 },
    /// Only damage matters. Strings, lists, arrays and the entries of streams are not kept. Of a large set, hash or sorted
    /// set, 8 bytes for each element are. The result is meaningless.
    Check,
}

/// What the decoder gets when it goes on.
#[derive(Default)]
pub(super) enum Input {
    #[default]
    Nothing,
    /// The next stored bytes, and whether they are the last.
    Portion(Bytes, bool),
    /// Nobody wants the value any more. Its bytes end here, and the decoder returns without another pause.
    GiveUp,
}

/// Why the decoder has stopped.
pub(super) enum Suspension {
    EndOfStep,
    NeedsBytes,
}

pub(super) struct Feed<'y> {
    yielder: &'y Yielder<Input, Suspension>,
    pub purpose: Purpose,
    /// What is left of the present portion.
    portion: RefCell<Bytes>,
    is_last: Cell<bool>,
    is_given_up: Cell<bool>,
    /// Where in the value this step ends. Each element brings that nearer.
    step_end: Cell<usize>,
}

impl<'y> Feed<'y> {
    pub fn new(yielder: &'y Yielder<Input, Suspension>, purpose: Purpose, (portion, is_last): (Bytes, bool)) -> Self {
        Feed {
            yielder,
            purpose,
            portion: portion.into(),
            is_last: is_last.into(),
            is_given_up: false.into(),
            step_end: STEP_BYTES.into(),
        }
    }

    /// Counts an element that ends at `at`, and pauses if the step is over. Returns false if the value is given up.
    #[inline]
    pub fn count_element(&self, at: usize) -> bool {
        self.step_end.set(self.step_end.get().saturating_sub(ELEMENT_BYTES));
        if at >= self.step_end.get() {
            self.end_step(at);
        }
        !self.is_given_up.get()
    }

    pub fn end_step(&self, at: usize) {
        self.step_end.set(at + STEP_BYTES);
        self.suspend(Suspension::EndOfStep);
    }

    fn suspend(&self, why: Suspension) {
        let input = if self.is_given_up.get() { Input::GiveUp } else { self.yielder.suspend(why) };
        self.is_given_up.set(matches!(input, Input::GiveUp));
        let (portion, is_last) = match input {
            Input::Nothing => return,
            Input::Portion(portion, is_last) => (portion, is_last),
            Input::GiveUp => (Bytes::new(), true),
        };
        self.portion.replace(portion);
        self.is_last.set(is_last);
    }

    /// Waits for a portion if none is left. Returns false at the end of the value.
    pub fn has_more(&self) -> bool {
        while self.portion.borrow().is_empty() && !self.is_last.get() {
            // The memory of the used portion goes back to its owner.
            self.portion.take();
            self.suspend(Suspension::NeedsBytes);
        }
        !self.portion.borrow().is_empty()
    }

    /// Gives `take` the next bytes, at most `count`. Returns how many, which is 0 only at the end. `take` must not pause.
    #[inline]
    pub fn read(&self, count: usize, take: impl FnOnce(&[u8])) -> usize {
        self.has_more();
        let mut portion = self.portion.borrow_mut();
        let count = count.min(portion.len());
        take(&portion[..count]);
        portion.advance(count);
        count
    }
}
