//! Decodes a large value in steps, while its bytes come. So no core stalls, and nobody holds all of its stored form.

use bytes::Bytes;
use corosensei::stack::DefaultStack;
use corosensei::{Coroutine, CoroutineResult};

use super::{LoadLimits, elements, whole_value};
use crate::base::account::Account;
use crate::base::lzf;
use crate::keyspace::LoadedValue;
use crate::keyspace::modules::LARGE_BYTES_MIN;
use crate::persistence::rdb::cursor::Cursor;
use crate::persistence::rdb::error::RdbError;
use crate::persistence::rdb::feed::{Feed, Input, Purpose, Suspension};
use crate::persistence::rdb::grammar::is_one_string;
use crate::persistence::rdb::module::expanded_bytes;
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
    /// Whether a whole value of this type with these stored bytes may take too long for one step.
    #[inline]
    pub fn may_pay(kind: u8, stored: &[u8]) -> bool {
        let expands =
            || lzf::expanded_max(stored.len()) >= LARGE_BYTES_MIN && expanded_bytes(stored) >= LARGE_BYTES_MIN as u64;
        (stored.len() >= LARGE_BYTES_MIN || kind == MODULE && expands()) && !is_one_string(kind)
    }

    /// Begins with a value of type `kind`. Its first portion must come before the first step.
    ///
    /// # Errors
    /// The system has no address space for the stack.
    pub fn new(kind: u8, limits: LoadLimits, purpose: Purpose) -> Result<ValueDecoder, RdbError> {
        ValueDecoder::running(purpose, move |cursor| {
            Ok(whole_value(kind, cursor, &limits)?.map(LoadedValue::into_owned))
        })
    }

    /// Begins a value of a [`PlainType`](super::PlainType) that is not built. Each step gives `each` the elements that it has
    /// read, as [`read_elements`](super::read_elements) does.
    ///
    /// # Errors
    /// As [`ValueDecoder::new`].
    pub fn of_elements(kind: u8, mut each: impl FnMut(&[&[u8]]) + 'static) -> Result<ValueDecoder, RdbError> {
        ValueDecoder::running(Purpose::Check, move |cursor| elements::read(kind, cursor, &mut each).map(|()| None))
    }

    fn running(
        purpose: Purpose,
        decode: impl FnOnce(&mut Cursor<'_>) -> Result<Decoded, RdbError> + 'static,
    ) -> Result<ValueDecoder, RdbError> {
        let stack = DefaultStack::new(STACK_BYTES).map_err(|_| RdbError::new(0, "there is no memory to decode it"))?;
        let coroutine = Coroutine::with_stack(stack, move |yielder, first: Input| {
            // A value that comes whole is read in place.
            let (whole, streamed) = match first {
                Input::Portion(bytes, true) => (bytes, (Bytes::new(), true)),
                Input::Portion(bytes, false) => (Bytes::new(), (bytes, false)),
                Input::Nothing => (Bytes::new(), (Bytes::new(), false)),
                Input::GiveUp => return Ok(None),
            };
            let feed = Feed::new(yielder, purpose, streamed);
            decode(&mut Cursor::with_feed(&whole, &feed))
        });
        Ok(ValueDecoder { coroutine, input: Input::Nothing })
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
        self.input = Input::Portion(portion, is_last);
    }

    /// Works for some tens of microseconds. Must not be called after [`Step::Done`] or an error.
    ///
    /// # Errors
    /// The bytes are no such value. The offset counts from its beginning.
    pub fn step(&mut self) -> Result<Step, RdbError> {
        let _scope = Account::Data.enter();
        Ok(match self.coroutine.resume(std::mem::take(&mut self.input)) {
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

/// A suspended coroutine unwinds when it is dropped, which aborts a program that is built with `panic = "abort"`.
impl Drop for ValueDecoder {
    fn drop(&mut self) {
        if !self.coroutine.done() {
            self.coroutine.resume(Input::GiveUp);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;
    use crate::persistence::rdb::encode::put_length;
    use crate::persistence::rdb::types::SET;

    /// A set that announces `count` members, and has 20,000.
    fn stored_set(count: u64) -> Vec<u8> {
        let mut bytes = Vec::new();
        put_length(count, &mut bytes);
        (0..20_000).for_each(|number| bytes.extend(format!("\x06m{number:05}").bytes()));
        bytes
    }

    fn decoder() -> ValueDecoder {
        let purpose = Purpose::Load { stored_bytes_max: 1 << 30 };
        ValueDecoder::new(SET, LoadLimits::of(&Config::default()), purpose).unwrap()
    }

    #[test]
    fn a_decoder_that_is_dropped_does_not_unwind() {
        struct Watched(Vec<u8>, std::sync::mpsc::Sender<bool>);
        impl AsRef<[u8]> for Watched {
            fn as_ref(&self) -> &[u8] {
                &self.0
            }
        }
        impl Drop for Watched {
            fn drop(&mut self) {
                self.1.send(std::thread::panicking()).unwrap();
            }
        }
        for is_last in [true, false] {
            let ((sender, was_unwinding), mut decoder) = (std::sync::mpsc::channel(), decoder());
            decoder.feed(Bytes::from_owner(Watched(stored_set(20_000), sender)), is_last);
            assert!(matches!(decoder.step(), Ok(Step::Paused)));
            drop(decoder);
            assert_eq!(was_unwinding.try_recv(), Ok(false));
        }
    }

    #[test]
    fn a_damaged_count_reserves_no_more_than_its_elements_justify() {
        let (mut decoder, before_bytes) = (decoder(), crate::base::account::data_bytes());
        assert!(matches!(decoder.take(stored_set(100_000_000).into(), false), Ok(Step::NeedsBytes)));
        assert!(crate::base::account::data_bytes() - before_bytes < 4 << 20);
        assert!(decoder.take(Bytes::new(), true).is_err());
    }

    #[test]
    fn a_set_in_portions_has_the_members_that_came_before_its_table() {
        let mut decoder = decoder();
        decoder.take(stored_set(20_000).into(), false).unwrap();
        let Ok(Step::Done(Some(LoadedValue::Object(crate::keyspace::Object::Set(set))))) =
            decoder.take(Bytes::new(), true)
        else {
            panic!("no set");
        };
        assert_eq!(set.len(), 20_000);
    }

    #[test]
    fn a_value_of_a_module_is_large_by_the_lengths_that_it_has() {
        let stored = |head: &[u8]| [b"\x01\x05", head, &[0; 1000], b"\x00"].concat();
        assert!(!ValueDecoder::may_pay(MODULE, &stored(b"\x43\xe8")));
        assert!(!ValueDecoder::may_pay(MODULE, &stored(b"\xc3\x43\xe8\x50\x00")));
        assert!(ValueDecoder::may_pay(MODULE, &stored(b"\xc3\x43\xe8\x80\x00\x01\x00\x00")));
    }
}
