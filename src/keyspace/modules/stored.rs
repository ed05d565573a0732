//! The stored form of a module's value, as its type sees it: a list of numbers and blobs. `persistence::rdb` has the
//! bytes.

use std::borrow::Cow;

use super::Blob;
use crate::keyspace::Object;

/// One field of a stored value.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Field {
    Unsigned(u64),
    Double(f64),
    /// A string of so many bytes.
    Blob(usize),
}

/// Why stored bytes are no sound value.
pub type Damage = &'static str;

/// How far a blob has been written. It is empty at the beginning, and only the type knows what the numbers mean.
pub type BlobPlace = Vec<usize>;

/// A value that is being built from its blobs.
pub trait Loader: Send + std::fmt::Debug {
    /// Takes about `budget_bytes` more of the blobs, which are as the last call has left them. Returns the value when it is
    /// complete. Must not be called after that.
    ///
    /// # Errors
    /// The content of a blob is not sound.
    fn go_on(&mut self, blobs: &mut [Blob<'_>], budget_bytes: usize) -> Result<Option<Object>, Damage>;
}

/// The fields of a stored value that have not been read yet. Each method fails if the next field is of another kind.
pub trait FieldSource {
    fn unsigned(&mut self) -> Result<u64, Damage>;

    fn double(&mut self) -> Result<f64, Damage>;

    fn blob(&mut self) -> Result<Cow<'_, [u8]>, Damage>;

    /// Reads the end of the value.
    fn end(&mut self) -> Result<(), Damage>;

    /// The fields that are left have at most so many stored bytes.
    fn rest_bytes(&self) -> usize;
}

/// A value that is being built from its fields, one by one.
pub trait RecordLoader: Send + std::fmt::Debug {
    /// Reads on, for about as long as it takes to copy `budget_bytes`. Returns the value when it is complete. Must not be
    /// called after that, or after an error.
    ///
    /// # Errors
    /// The fields are not those of a sound value.
    fn go_on(&mut self, source: &mut dyn FieldSource, budget_bytes: usize) -> Result<Option<Object>, Damage>;
}

/// Reads fields in their order.
pub(super) struct Fields<'a>(pub std::slice::Iter<'a, Field>);

const UNEXPECTED: Damage = "a value of a module has other fields than its type";

impl Fields<'_> {
    /// The next field, which must be a number that fits into `T`.
    pub fn unsigned<T: TryFrom<u64>>(&mut self) -> Result<T, Damage> {
        match self.0.next() {
            Some(Field::Unsigned(number)) => T::try_from(*number).map_err(|_| "a number of a value is out of range"),
            _ => Err(UNEXPECTED),
        }
    }

    pub fn double(&mut self) -> Result<f64, Damage> {
        if let Some(Field::Double(number)) = self.0.next() { Ok(*number) } else { Err(UNEXPECTED) }
    }

    /// The length of the next field, which must be a blob.
    pub fn blob(&mut self) -> Result<usize, Damage> {
        if let Some(Field::Blob(length)) = self.0.next() { Ok(*length) } else { Err(UNEXPECTED) }
    }

    /// Checks that no field is left.
    pub fn finish(mut self) -> Result<(), Damage> {
        self.0.next().map_or(Ok(()), |_| Err(UNEXPECTED))
    }
}

/// Reads the little-endian numbers of a header of SCANDUMP.
pub(super) struct Header<'a>(pub &'a [u8]);

impl Header<'_> {
    /// The next number of `bytes` bytes, which are at most 8.
    pub fn number(&mut self, bytes: usize) -> Option<u64> {
        let mut word = [0; 8];
        word[..bytes].copy_from_slice(self.0.split_off(..bytes)?);
        Some(u64::from_le_bytes(word))
    }
}

/// Writes a header of SCANDUMP from numbers and their sizes in bytes.
pub(super) fn write_header(numbers: &[(u64, usize)], out: &mut Vec<u8>) {
    numbers.iter().for_each(|(number, bytes)| out.extend_from_slice(&number.to_le_bytes()[..*bytes]));
}

/// Writes a blob that is `item` and a zero byte. `place` has an offset in the item.
pub(super) fn write_terminated(item: &[u8], place: &mut BlobPlace, end: usize, out: &mut Vec<u8>) -> bool {
    let start = place.pop().unwrap_or(0);
    let done = item.len().min(start.saturating_add(end.saturating_sub(out.len())));
    out.extend_from_slice(&item[start..done]);
    if done < item.len() {
        place.push(done);
        return false;
    }
    out.push(0);
    true
}
