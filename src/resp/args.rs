//! The arguments of one request: views into the bytes that were received, or an owned copy.

use std::ops::Index;

use bytes::Bytes;

use super::request::LARGE_BYTES_MIN;
use crate::base::assertions::test_assert;

/// Where an argument lies: in the request's bytes, or in its list of large arguments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    start: u32,
    length: u32,
}

impl Span {
    /// `start` of a span that is an index into the large arguments; the index is the length.
    const LARGE: u32 = u32::MAX;

    /// # Panics
    /// From 4 GiB on: requests end at `REQUEST_BYTES_MAX`, and who reads files looks before.
    #[inline]
    pub fn of(start: usize, length: usize) -> Span {
        assert!(start < Span::LARGE as usize && length < Span::LARGE as usize);
        Span { start: start as u32, length: length as u32 }
    }

    pub(super) fn large(index: usize) -> Span {
        Span { start: Span::LARGE, length: index as u32 }
    }
}

/// The arguments of one request, the command's name first. Cheap to copy.
#[derive(Clone, Copy)]
pub struct Args<'a> {
    data: &'a [u8],
    spans: &'a [Span],
    large: &'a [Bytes],
}

impl<'a> Args<'a> {
    /// Arguments that someone laid out with `copy_into`, or that the parser found.
    pub fn from_parts(data: &'a [u8], spans: &'a [Span], large: &'a [Bytes]) -> Args<'a> {
        Args { data, spans, large }
    }

    #[inline]
    pub fn len(&self) -> usize {
        self.spans.len()
    }

    pub fn is_empty(&self) -> bool {
        self.spans.is_empty()
    }

    #[inline]
    pub fn get(&self, index: usize) -> Option<&'a [u8]> {
        self.spans.get(index).map(|span| self.resolve(*span))
    }

    #[inline]
    fn resolve(&self, span: Span) -> &'a [u8] {
        match span.start {
            Span::LARGE => &self.large[span.length as usize],
            start => &self.data[start as usize..start as usize + span.length as usize],
        }
    }

    pub fn iter(&self) -> impl ExactSizeIterator<Item = &'a [u8]> + Clone + use<'a> {
        let args = *self;
        self.spans.iter().map(move |span| args.resolve(*span))
    }

    /// The arguments from `first` on. None if there are fewer.
    pub fn skip(&self, first: usize) -> Args<'a> {
        Args { spans: self.spans.get(first..).unwrap_or_default(), ..*self }
    }

    /// The arguments with these indexes.
    ///
    /// # Panics
    /// There are fewer.
    pub fn range(&self, range: std::ops::Range<usize>) -> Args<'a> {
        Args { spans: &self.spans[range], ..*self }
    }

    /// The argument as a shared buffer, when it was large enough to be received into one: no copy.
    #[inline]
    pub fn shared(&self, index: usize) -> Option<Bytes> {
        let span = self.spans.get(index)?;
        let buffer = (span.start == Span::LARGE).then(|| &self.large[span.length as usize])?;
        // A shorter one would keep its whole request allocated (`ArgsBuf::into_shared`).
        (buffer.len() >= LARGE_BYTES_MIN).then(|| buffer.clone())
    }

    /// The buffers that large arguments were received into. Those of other requests may be among them. One that is shorter than
    /// `LARGE_BYTES_MIN` is only a part of a buffer.
    #[inline]
    pub fn shared_buffers(&self) -> &'a [Bytes] {
        self.large
    }

    /// Bytes of all arguments together.
    #[inline]
    pub fn total_bytes(&self) -> usize {
        let length = |span: &Span| match span.start {
            Span::LARGE => self.large[span.length as usize].len(),
            _ => span.length as usize,
        };
        self.spans.iter().map(length).sum()
    }

    /// Bytes of the request as the protocol has it: an array of bulk strings.
    pub fn wire_bytes(&self) -> usize {
        wire_bytes(self.len(), self.iter().map(<[u8]>::len))
    }

    /// Like [`Args::copy_into`], for arguments that lie in their order, as a parser finds them. It copies the bytes
    /// between them too, because one copy is faster than several.
    #[inline(always)]
    pub fn copy_at_once(&self, data: &mut Vec<u8>, spans: &mut Vec<Span>, large: &mut Vec<Bytes>) {
        let ([first, ..], [.., last], true) = (self.spans, self.spans, self.large.is_empty()) else {
            return self.copy_into(data, spans, large, large.len());
        };
        test_assert!(self.spans.is_sorted_by_key(|span| span.start));
        let bytes = &self.data[first.start as usize..last.start as usize + last.length as usize];
        assert!(data.len() + bytes.len() < Span::LARGE as usize);
        let shift = (data.len() as u32).wrapping_sub(first.start);
        let shifted = |span: Span| Span { start: span.start.wrapping_add(shift), length: span.length };
        match *self.spans {
            // For so few, `extend` would take longer to choose among its loops.
            [name, key] => spans.extend_from_slice(&[shifted(name), shifted(key)]),
            [name, key, value] => spans.extend_from_slice(&[shifted(name), shifted(key), shifted(value)]),
            _ => spans.extend(self.spans.iter().copied().map(shifted)),
        }
        data.extend_from_slice(bytes);
    }

    /// Lays the arguments out at the end of shared buffers: small ones copied, large ones shared. `large_base` is where
    /// this request's large arguments begin in `large`.
    pub fn copy_into(&self, data: &mut Vec<u8>, spans: &mut Vec<Span>, large: &mut Vec<Bytes>, large_base: usize) {
        for span in self.spans {
            if span.start == Span::LARGE {
                spans.push(Span::large(large.len() - large_base));
                large.push(self.large[span.length as usize].clone());
            } else {
                let bytes = self.resolve(*span);
                spans.push(Span::of(data.len(), bytes.len()));
                data.extend_from_slice(bytes);
            }
        }
    }
}

/// `args[i]` for an index below the arity that the gate has checked.
impl Index<usize> for Args<'_> {
    type Output = [u8];

    #[inline]
    fn index(&self, index: usize) -> &[u8] {
        self.resolve(self.spans[index])
    }
}

/// Arguments that own their bytes.
#[derive(Clone, Debug, Default)]
pub struct ArgsBuf {
    data: Vec<u8>,
    spans: Vec<Span>,
    large: Vec<Bytes>,
}

impl ArgsBuf {
    /// No arguments, and room for `count` of them with `bytes` together.
    pub fn with_room(count: usize, bytes: usize) -> ArgsBuf {
        ArgsBuf { data: Vec::with_capacity(bytes), spans: Vec::with_capacity(count), large: Vec::new() }
    }

    /// Arguments whose spans name parts of `data`, or of the `large` ones.
    pub(super) fn from_parts(data: Vec<u8>, spans: Vec<Span>, large: Vec<Bytes>) -> ArgsBuf {
        ArgsBuf { data, spans, large }
    }

    /// Makes further copies of a huge request cheap: they share its longer arguments. It stays as it is unless those are most of
    /// its bytes, because one of them would keep all bytes allocated beside the copies of the shorter ones.
    #[must_use]
    pub fn into_shared(self) -> ArgsBuf {
        /// A handle would save little of a shorter argument.
        const SHARED_BYTES_MIN: u32 = 256;
        let is_short = |span: &Span| span.start != Span::LARGE && span.length < SHARED_BYTES_MIN;
        let bytes_of = |is_wanted: &dyn Fn(&Span) -> bool| -> usize {
            self.spans.iter().filter(|span| is_wanted(span)).map(|span| span.length as usize).sum()
        };
        if bytes_of(&|span| span.start != Span::LARGE && !is_short(span)) < self.data.len() - self.data.len() / 8 {
            return self;
        }
        let mut own = ArgsBuf::with_room(self.spans.len(), bytes_of(&is_short));
        let request = Bytes::from(self.data);
        let args = Args::from_parts(&request, &self.spans, &self.large);
        for (index, (span, bytes)) in self.spans.iter().zip(args.iter()).enumerate() {
            if is_short(span) {
                own.push(bytes);
            } else {
                own.spans.push(Span::large(own.large.len()));
                own.large.push(args.shared(index).unwrap_or_else(|| request.slice_ref(bytes)));
            }
        }
        own
    }

    pub fn as_args(&self) -> Args<'_> {
        Args::from_parts(&self.data, &self.spans, &self.large)
    }

    /// The sizes of the allocations, those of large arguments included.
    pub fn allocations(&self) -> impl Iterator<Item = usize> {
        let lists = [self.spans.capacity() * size_of::<Span>(), self.large.capacity() * size_of::<Bytes>()];
        self.large.iter().map(Bytes::len).chain(lists).chain([self.data.capacity()])
    }

    /// Removes all arguments. Up to `kept_bytes` of memory stay for the next ones.
    #[inline]
    pub fn clear(&mut self, kept_bytes: usize) {
        if !self.large.is_empty() || self.data.capacity() + self.spans.capacity() * size_of::<Span>() > kept_bytes {
            *self = ArgsBuf::default();
        }
        self.data.clear();
        self.spans.clear();
        self.large.clear();
    }

    /// Appends arguments as [`Args::copy_at_once`] does. This buffer must have no large ones.
    #[inline]
    pub fn push_all(&mut self, args: &Args<'_>) {
        args.copy_at_once(&mut self.data, &mut self.spans, &mut self.large);
    }

    /// Appends an argument.
    #[inline]
    pub fn push(&mut self, bytes: &[u8]) {
        self.spans.push(Span::of(self.data.len(), bytes.len()));
        self.data.extend_from_slice(bytes);
    }
}

impl From<&Args<'_>> for ArgsBuf {
    fn from(args: &Args<'_>) -> ArgsBuf {
        let small = args.spans.iter().filter(|span| span.start != Span::LARGE);
        let mut copy = ArgsBuf::with_room(args.len(), small.map(|span| span.length as usize).sum());
        args.copy_into(&mut copy.data, &mut copy.spans, &mut copy.large, 0);
        copy
    }
}

impl<B: AsRef<[u8]>> FromIterator<B> for ArgsBuf {
    fn from_iter<I: IntoIterator<Item = B>>(arguments: I) -> ArgsBuf {
        let mut args = ArgsBuf::default();
        arguments.into_iter().for_each(|argument| args.push(argument.as_ref()));
        args
    }
}

/// The size in RESP of an array of `count` bulk strings with these lengths.
#[inline]
pub fn wire_bytes(count: usize, lengths: impl Iterator<Item = usize>) -> usize {
    let framed = |length: usize| 3 + length.checked_ilog10().map_or(1, |power| power as usize + 1);
    framed(count) + lengths.map(|length| framed(length) + length + 2).sum::<usize>()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resp::write_request;

    #[test]
    fn a_request_is_shared_only_if_few_of_its_bytes_must_be_copied() {
        for (short_count, long_count, is_shared) in [(100, 100, true), (100, 1, false), (100, 0, false)] {
            let words = [vec![vec![b's'; 100]; short_count], vec![vec![b'l'; 4000]; long_count]].concat();
            let request = words.iter().collect::<ArgsBuf>().into_shared();
            let copy = ArgsBuf::from(&request.as_args());
            assert!(copy.as_args().iter().eq(words.iter().map(Vec::as_slice)));
            let last = words.len() - 1;
            assert_eq!(std::ptr::eq(&copy.as_args()[last], &request.as_args()[last]), is_shared);
            assert!(copy.as_args().shared(last).is_none(), "no value may keep the whole request allocated");
        }
    }

    #[test]
    fn wire_bytes_are_those_of_the_request_written_out() {
        let words = |count: usize, length: usize| vec![vec![b'x'; length]; count];
        for arguments in [words(1, 0), words(1, 9), words(9, 10), words(10, 99), words(101, 1000)] {
            let args: ArgsBuf = arguments.iter().collect();
            let mut written = Vec::new();
            write_request(&mut written, args.as_args().iter());
            assert_eq!(args.as_args().wire_bytes(), written.len());
        }
    }
}
