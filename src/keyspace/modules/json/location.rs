//! The place of a value in a document, as bytes that do not borrow from it.
//!
//! ```text
//! step   0, index (4 bytes)  |  1, length (4 bytes), escaped name
//! ```
//!
//! Numbers are big-endian. So in the order of their bytes, a value comes right before those within it, and elements come
//! in the order of their indexes.

use super::Text;

/// From an array or an object to one of its entries.
#[derive(Clone, Copy, Debug)]
pub enum Step<'a> {
    Index(usize),
    Name(Text<'a>),
}

impl Step<'_> {
    /// Appends the step to the bytes of a location.
    pub fn push_to(self, out: &mut Vec<u8>) {
        let (tag, number, name): (u8, usize, &[u8]) = match self {
            Step::Index(index) => (0, index, &[]),
            Step::Name(name) => (1, name.0.len(), name.0),
        };
        let [a, b, c, d] = u32::try_from(number).expect("a document has less than 4 GiB").to_be_bytes();
        out.extend_from_slice(&[tag, a, b, c, d]);
        out.extend_from_slice(name);
    }
}

/// The steps from the root to a value. The root itself has none.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Location<'a>(pub &'a [u8]);

impl<'a> Location<'a> {
    /// Takes the first step off.
    pub(super) fn next(&mut self) -> Option<Step<'a>> {
        let (&[tag, a, b, c, d], rest) = self.0.split_first_chunk()?;
        let number = u32::from_be_bytes([a, b, c, d]) as usize;
        let (name, rest) = rest.split_at(if tag == 0 { 0 } else { number });
        self.0 = rest;
        Some(if tag == 0 { Step::Index(number) } else { Step::Name(Text(name)) })
    }

    /// The steps, from the root on.
    pub fn steps(mut self) -> impl Iterator<Item = Step<'a>> {
        std::iter::from_fn(move || self.next())
    }

    /// How many arrays and objects enclose the value.
    pub fn depth(self) -> usize {
        self.steps().count()
    }

    /// Whether `other` is this location, or within its value.
    pub fn contains(self, other: Location<'_>) -> bool {
        other.0.starts_with(self.0)
    }

    /// The location of the parent, and the step from there. `None` for the root.
    pub fn split_last(self) -> Option<(Location<'a>, Step<'a>)> {
        let mut rest = self;
        loop {
            let parent = Location(&self.0[..self.0.len() - rest.0.len()]);
            let step = rest.next()?;
            if rest.0.is_empty() {
                return Some((parent, step));
            }
        }
    }

    /// The location of the innermost array or object around this value that has a path without escapes and encloses
    /// all of `others` too. The root, if there is none.
    pub fn plain_ancestor<'o>(self, others: impl Iterator<Item = Location<'o>>) -> Location<'a> {
        let parent = |location: Location<'a>| location.split_last().map_or(location, |(parent, _)| parent);
        let mut ancestor = parent(self);
        while ancestor.needs_escapes() {
            ancestor = parent(ancestor);
        }
        for other in others {
            while !ancestor.0.is_empty() && (ancestor.0 == other.0 || !ancestor.contains(other)) {
                ancestor = parent(ancestor);
            }
        }
        ancestor
    }

    /// Whether a name has a backslash, or both kinds of quotes.
    pub fn needs_escapes(self) -> bool {
        let needs_escape = |name: &[u8]| name.contains(&b'\\') || name.contains(&b'"') && name.contains(&b'\'');
        self.steps().any(|step| matches!(step, Step::Name(name) if needs_escape(&name.unescaped())))
    }

    /// A path that selects only this value. It has escapes only where no choice of quotes avoids them.
    pub fn to_path(self) -> Vec<u8> {
        let mut path = vec![b'$'];
        for step in self.steps() {
            path.push(b'[');
            match step {
                Step::Index(index) => path.extend_from_slice(itoa::Buffer::new().format(index).as_bytes()),
                Step::Name(name) => {
                    let name = name.unescaped();
                    let quote = if name.contains(&b'"') { b'\'' } else { b'"' };
                    path.push(quote);
                    for &byte in name.iter() {
                        path.extend((byte == quote || byte == b'\\').then_some(b'\\').into_iter().chain([byte]));
                    }
                    path.push(quote);
                }
            }
            path.push(b']');
        }
        path
    }
}
