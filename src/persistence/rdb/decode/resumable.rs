//! Decodes a large value in steps, while its bytes come. So no core stalls, and nobody holds all of its stored form.

use bytes::Bytes;
use corosensei::stack::DefaultStack;
use corosensei::{Coroutine, CoroutineResult};

use super::{LoadLimits, whole_value};
use crate::base::account::Account;
use crate::base::lzf;
use crate::keyspace::LoadedValue;
use crate::keyspace::modules::LARGE_BYTES_MIN;
use crate::persistence::rdb::cursor::Cursor;
use crate::persistence::rdb::error::RdbError;
use crate::persistence::rdb::feed::{Feed, Input, Purpose, Suspension};
use crate::persistence::rdb::grammar::is_one_string;
use crate::persistence::rdb::types::MODULE;

/// Address space, of which a decoder touches a few pages. Freeing a deep JSON document takes the most.
const STACK_BYTES: usize = 1 << 20;

/// As the result of [`decode_value`](super::decode_value).
type Decoded = Option<LoadedValue<'static>>;

/// What a step has come to.
#[derive(Debug)]
pub enum Step {
    /// There is more to do with the bytes at hand.
    Paused,
    /// The decoder has let go of its portion, and needs the next.
    NeedsBytes,
    /// `None` for a collection without elements.
    Done(Decoded),
}

/// One value that is being decoded. It stays on its thread.
pub struct ValueDecoder {
    coroutine: Coroutine<Input, Suspension, Result<Decoded, RdbError>>,
    input: Input,
}

impl ValueDecoder {
    /// Whether a whole value of this type with so many stored bytes may take too long for one step.
    #[inline]
    pub fn may_pay(kind: u8, stored_bytes: usize) -> bool {
        let bytes_max = if kind == MODULE { lzf::expanded_max(stored_bytes) } else { stored_bytes };
        bytes_max >= LARGE_BYTES_MIN && !is_one_string(kind)
    }

    /// Begins with a value of type `kind`. Its first portion must come before the first step.
    ///
    /// # Errors
    /// The system has no address space for the stack.
    pub fn new(kind: u8, limits: LoadLimits, purpose: Purpose) -> Result<ValueDecoder, RdbError> {
        let stack = DefaultStack::new(STACK_BYTES).map_err(|_| RdbError::new(0, "there is no memory to decode it"))?;
        let coroutine = Coroutine::with_stack(stack, move |yielder, first: Input| {
            // A value that comes whole is read in place.
            let (whole, streamed) = match first.unwrap_or_default() {
                (bytes, true) => (bytes, (Bytes::new(), true)),
                portion => (Bytes::new(), portion),
            };
            let feed = Feed::new(yielder, purpose, streamed);
            let value = whole_value(kind, &mut Cursor::with_feed(&whole, &feed), &limits)?;
            Ok(value.map(LoadedValue::into_owned))
        });
        Ok(ValueDecoder { coroutine, input: None })
    }

    /// Begins with a value whose bytes are all there.
    ///
    /// # Errors
    /// As [`ValueDecoder::new`].
    pub fn of_whole(kind: u8, bytes: Bytes, limits: LoadLimits) -> Result<ValueDecoder, RdbError> {
        let mut decoder = ValueDecoder::new(kind, limits, Purpose::Load { stored_bytes_max: bytes.len() as u64 })?;
        decoder.feed(bytes, true);
        Ok(decoder)
    }

    /// Takes the first portion, or the next one after [`Step::NeedsBytes`]. A portion may end anywhere.
    pub fn feed(&mut self, portion: Bytes, is_last: bool) {
        self.input = Some((portion, is_last));
    }

    /// Works for some tens of microseconds. Must not be called after [`Step::Done`] or an error.
    ///
    /// # Errors
    /// The bytes are no such value. The offset counts from its beginning.
    pub fn step(&mut self) -> Result<Step, RdbError> {
        let _scope = Account::Data.enter();
        Ok(match self.coroutine.resume(self.input.take()) {
            CoroutineResult::Yield(Suspension::EndOfStep) => Step::Paused,
            CoroutineResult::Yield(Suspension::NeedsBytes) => Step::NeedsBytes,
            CoroutineResult::Return(decoded) => Step::Done(decoded?),
        })
    }

    /// Decodes a portion without pauses. The result is never [`Step::Paused`].
    ///
    /// # Errors
    /// As [`ValueDecoder::step`].
    pub fn take(&mut self, portion: Bytes, is_last: bool) -> Result<Step, RdbError> {
        self.feed(portion, is_last);
        loop {
            match self.step()? {
                Step::Paused => {}
                step => return Ok(step),
            }
        }
    }
}
