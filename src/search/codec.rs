//! The bytes of what search stores and sends to other nodes.
//!
//! ```text
//! number   seven bits in each byte, the lowest first; the high bit says that another byte follows
//! float    eight bytes, little-endian
//! bytes    their length as a number, and then themselves
//! ```

/// Appends a number.
#[inline]
pub fn put_number(mut number: u64, out: &mut Vec<u8>) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

/// Appends bytes with their length.
pub fn put_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    put_number(bytes.len() as u64, out);
    out.extend_from_slice(bytes);
}

/// Appends a count, and then so many items as bytes.
pub fn put_list<'a>(items: impl ExactSizeIterator<Item = &'a [u8]>, out: &mut Vec<u8>) {
    put_number(items.len() as u64, out);
    items.for_each(|item| put_bytes(item, out));
}

/// The bytes that have not been read yet. Each method returns `None` if they are damaged or end too early.
#[derive(Clone, Copy)]
pub struct Reader<'a>(pub &'a [u8]);

impl<'a> Reader<'a> {
    #[inline]
    pub fn number(&mut self) -> Option<u64> {
        let first = *self.0.split_off_first()?;
        let mut number = u64::from(first & 0x7f);
        if first < 0x80 {
            return Some(number);
        }
        for shift in (7..64).step_by(7) {
            let byte = *self.0.split_off_first()?;
            number |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(number);
            }
        }
        None
    }

    /// A number that counts items of at least one byte each, which follow.
    pub fn count(&mut self) -> Option<usize> {
        usize::try_from(self.number()?).ok().filter(|count| *count <= self.0.len())
    }

    pub fn float(&mut self) -> Option<f64> {
        Some(f64::from_le_bytes(self.0.split_off(..8)?.try_into().ok()?))
    }

    pub fn bytes(&mut self) -> Option<&'a [u8]> {
        let length = self.count()?;
        self.0.split_off(..length)
    }

    /// What [`put_list`] has written.
    pub fn list(&mut self) -> Option<Vec<&'a [u8]>> {
        (0..self.count()?).map(|_| self.bytes()).collect()
    }
}
