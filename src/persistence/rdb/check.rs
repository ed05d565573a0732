//! Finds damage in the values of a file, which may come in portions.

use bytes::Bytes;

use super::decode::{LoadLimits, ValueDecoder, decode_value};
use super::error::RdbError;
use super::feed::Purpose;
use super::reader::{KeyRecord, Portion};

/// Decodes values, and drops them.
pub struct ValueCheck {
    limits: LoadLimits,
    purpose: Purpose,
    /// Of the value whose last portion has not come.
    open: Option<ValueDecoder>,
}

impl ValueCheck {
    /// `purpose` is for the values that come in portions.
    pub fn new(limits: LoadLimits, purpose: Purpose) -> ValueCheck {
        ValueCheck { limits, purpose, open: None }
    }

    /// Takes the next record of a file. Must not be called after an error.
    ///
    /// # Errors
    /// The value is damaged. The offset counts from the beginning of the file.
    pub fn take(&mut self, record: &KeyRecord<'_>) -> Result<(), RdbError> {
        self.decode(record).map_err(|error| error.shifted(record.value_offset))
    }

    fn decode(&mut self, record: &KeyRecord<'_>) -> Result<(), RdbError> {
        if record.portion == Portion::Whole {
            return decode_value(record.kind, &record.value, &self.limits).map(drop);
        }
        let begin = || ValueDecoder::new(record.kind, self.limits, self.purpose);
        let mut decoder = self.open.take().map_or_else(begin, Ok)?;
        decoder.take(Bytes::copy_from_slice(&record.value), record.portion.is_last())?;
        self.open = (!record.portion.is_last()).then_some(decoder);
        Ok(())
    }
}
