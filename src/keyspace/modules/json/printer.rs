//! From values to text: at once, with a layout, or in parts.

use super::container::Content;
use super::{Document, Entries, Form, Json, Step, packed};
use crate::keyspace::modules::BlobPlace;

impl Json<'_> {
    /// The text without white space.
    pub fn to_text(self) -> Vec<u8> {
        let mut text = Vec::with_capacity(self.size_bytes());
        self.write(&mut text);
        text
    }

    /// Appends the text without white space.
    pub fn write(self, out: &mut Vec<u8>) {
        match self {
            Json::Array(Entries::Large(_)) | Json::Object(Entries::Large(_)) => {
                Layout::COMPACT.write(self, 0, out);
            }
            value => write_packed(value, out),
        }
    }
}

#[inline(always)]
fn write_packed(value: Json<'_>, out: &mut Vec<u8>) {
    match value {
        Json::Null => out.extend_from_slice(b"null"),
        Json::Bool(true) => out.extend_from_slice(b"true"),
        Json::Bool(false) => out.extend_from_slice(b"false"),
        Json::Integer(text) | Json::Float(text) => out.extend_from_slice(text),
        Json::String(text) => write_string(text.0, out),
        Json::Array(Entries::Packed { bytes, .. }) => {
            out.push(b'[');
            write_entries(bytes, false, out);
            out.push(b']');
        }
        Json::Object(Entries::Packed { bytes, .. }) => {
            out.push(b'{');
            write_entries(bytes, true, out);
            out.push(b'}');
        }
        Json::Array(Entries::Large(_)) | Json::Object(Entries::Large(_)) => unreachable!("nothing packed has these"),
    }
}

#[inline(always)]
fn write_string(escaped: &[u8], out: &mut Vec<u8>) {
    out.push(b'"');
    out.extend_from_slice(escaped);
    out.push(b'"');
}

/// Appends packed entries, with commas between them.
fn write_entries(mut bytes: &[u8], is_object: bool, out: &mut Vec<u8>) {
    while !bytes.is_empty() {
        if is_object {
            write_string(packed::take_content(&mut bytes), out);
            out.push(b':');
        }
        write_packed(packed::take_value(&mut bytes), out);
        if !bytes.is_empty() {
            out.push(b',');
        }
    }
}

/// Appends more of a document's text, until `out` has about `end` bytes. Returns true at its end.
///
/// From `level` on, `place` has one number for each large value that is begun: its next run, or its next byte.
pub(super) fn write_part(
    document: &Document,
    place: &mut BlobPlace,
    level: usize,
    end: usize,
    out: &mut Vec<u8>,
) -> bool {
    let [open, close] = match &document.0 {
        Form::Packed(_) => {
            document.view().write(out);
            return true;
        }
        Form::LongString(_) => *b"\"\"",
        Form::Container(container) => brackets(container.is_object()),
    };
    if place.len() == level {
        place.push(0);
        out.push(open);
    }
    if let Form::LongString(escaped) = &document.0 {
        let rest = &escaped[place[level]..];
        let count = rest.len().min(end.saturating_sub(out.len()));
        out.extend_from_slice(&rest[..count]);
        place[level] += count;
        if count < rest.len() {
            return false;
        }
    }
    while let Form::Container(container) = &document.0
        && let Some(run) = container.runs().get(place[level])
    {
        if place.len() == level + 1 {
            if out.len() >= end {
                return false;
            }
            out.extend((place[level] > 0).then_some(b','));
            if let Content::Large { name: Some(name), .. } = &run.content {
                write_string(name, out);
                out.push(b':');
            }
        }
        match &run.content {
            Content::Packed { bytes, .. } => write_entries(bytes, container.is_object(), out),
            Content::Large { value, .. } if write_part(value, place, level + 1, end, out) => {}
            Content::Large { .. } => return false,
        }
        place[level] += 1;
    }
    place.pop();
    out.push(close);
    true
}

fn brackets(is_object: bool) -> [u8; 2] {
    if is_object { *b"{}" } else { *b"[]" }
}

/// The white space of JSON.GET, and the limit of its text.
#[derive(Clone, Copy, Debug)]
pub struct Layout<'a> {
    /// Once for each level, at the beginning of a line.
    pub indent: &'a [u8],
    pub newline: &'a [u8],
    /// Behind a colon.
    pub space: &'a [u8],
    /// Writing stops somewhere once the output has more bytes.
    pub bytes_max: usize,
}

impl Layout<'_> {
    /// No white space and no limit.
    pub const COMPACT: Self = Layout { indent: &[], newline: &[], space: &[], bytes_max: usize::MAX };

    fn is_compact(&self) -> bool {
        self.indent.is_empty() && self.newline.is_empty() && self.space.is_empty()
    }

    /// Appends a value that `level` others enclose. Stops somewhere once `out` has more than `bytes_max`.
    pub fn write(&self, value: Json<'_>, level: usize, out: &mut Vec<u8>) {
        let is_object = match value {
            Json::Array(Entries::Packed { .. }) | Json::Object(Entries::Packed { .. }) if self.is_compact() => {
                return write_packed(value, out);
            }
            Json::Array(_) => false,
            Json::Object(_) => true,
            scalar => return write_packed(scalar, out),
        };
        let entries = value.children().map(|(step, child)| match step {
            Step::Name(name) => (name.0, child),
            Step::Index(_) => (&[][..], child),
        });
        self.write_list(is_object, entries, level, out, |child, out| self.write(child, level + 1, out));
    }

    /// Appends an array of values, like [`Layout::write`].
    pub fn write_array(&self, values: &[Json<'_>], level: usize, out: &mut Vec<u8>) {
        let entries = values.iter().map(|value| (&[][..], *value));
        self.write_list(false, entries, level, out, |value, out| self.write(value, level + 1, out));
    }

    /// Appends an object from unescaped names, and from what `write` makes of the item beside each.
    pub fn write_object<T>(&self, members: &[(&[u8], T)], out: &mut Vec<u8>, write: impl FnMut(&T, &mut Vec<u8>)) {
        let escaped = |name: &[u8]| {
            let mut escaped = Vec::new();
            super::strings::push_escaped(name, &mut escaped);
            escaped
        };
        self.write_list(true, members.iter().map(|(name, item)| (escaped(name), item)), 0, out, write);
    }

    fn write_list<T>(
        &self,
        is_object: bool,
        entries: impl Iterator<Item = (impl AsRef<[u8]>, T)>,
        level: usize,
        out: &mut Vec<u8>,
        mut write: impl FnMut(T, &mut Vec<u8>),
    ) {
        let ([open, close], mut is_empty) = (brackets(is_object), true);
        out.push(open);
        for (name, item) in entries {
            if out.len() > self.bytes_max {
                return;
            }
            out.extend((!std::mem::take(&mut is_empty)).then_some(b','));
            self.begin_line(level + 1, out);
            if is_object {
                write_string(name.as_ref(), out);
                out.push(b':');
                out.extend_from_slice(self.space);
            }
            write(item, out);
        }
        if !is_empty {
            self.begin_line(level, out);
        }
        out.push(close);
    }

    #[inline]
    fn begin_line(&self, level: usize, out: &mut Vec<u8>) {
        let indents = std::iter::repeat_n(self.indent, if self.indent.is_empty() { 0 } else { level });
        for piece in [self.newline].into_iter().chain(indents) {
            if !piece.is_empty() && out.len() <= self.bytes_max {
                out.extend_from_slice(piece);
            }
        }
    }
}
