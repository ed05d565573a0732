//! JSON documents.
//!
//! A value of up to [`PACKED_BYTES_MAX`] is one allocation (`packed`). A larger array or object is a `container`: a list
//! of runs, each with some packed entries or with one large value. So an edit copies a few KiB at each level, whatever
//! the size of the document.
//!
//! Strings and numbers are kept as the text that Redis prints for them. `view` reads values, `parser` makes them from
//! text, and `printer` makes text. `path` selects values, and gives their `location`. `editor` changes them, and `batch`
//! makes many edits at once.

mod batch;
mod container;
mod editor;
mod loader;
mod location;
mod number;
mod packed;
mod parser;
pub mod path;
mod printer;
mod strings;
mod view;

#[cfg(test)]
mod tests;

use std::ops::Range;

use super::stored::Fields;
use super::{BlobPlace, Damage, Field, Loader, ModuleType, TypeInfo};
use crate::base::sharing::{CopyOnWrite, Share};
use crate::keyspace::defragmentation::Mover;
use crate::keyspace::entry::size_class;
use container::{Container, Weight};
pub use editor::Editor;
pub use location::{Location, Step};
pub use number::{Number, Precision};
pub use parser::{ParseError, Parsed, Strictness, parse};
pub use printer::Layout;
pub use strings::Text;
pub use view::{Entries, Json};

/// The largest value that is one allocation.
const PACKED_BYTES_MAX: usize = if cfg!(test) { 64 } else { 8 << 10 };

/// A JSON value that owns its memory: a whole document, or a part of one.
#[derive(Clone, Debug)]
pub struct Document(Form);

#[derive(Clone, Debug)]
enum Form {
    Packed(Box<[u8]>),
    /// Escaped, without its quotes.
    LongString(Box<CopyOnWrite<Vec<u8>>>),
    Container(Box<Container>),
}

/// Entries of an array or an object that are to be replaced.
#[derive(Clone, Debug)]
enum Span<'a> {
    Elements(Range<usize>),
    /// The member with this escaped name. If there is none, the end of the object.
    Member(&'a [u8]),
}

impl<'a> Span<'a> {
    fn of(step: Step<'a>) -> Span<'a> {
        match step {
            Step::Index(index) => Span::Elements(index..index + 1),
            Step::Name(name) => Span::Member(name.0),
        }
    }

    fn name(&self) -> Option<&'a [u8]> {
        if let Span::Member(name) = self { Some(name) } else { None }
    }
}

impl Default for Document {
    /// `null`.
    fn default() -> Document {
        Document::from(Json::Null)
    }
}

impl From<Json<'_>> for Document {
    /// Copies a value.
    fn from(value: Json<'_>) -> Document {
        match value {
            Json::Array(Entries::Large(container)) | Json::Object(Entries::Large(container)) => {
                Document(Form::Container(Box::new(container.clone())))
            }
            Json::String(text) => Document::of_string(text.0),
            value => Document(Form::Packed(packed::encode(value))),
        }
    }
}

impl Document {
    /// A string from its escaped text.
    fn of_string(escaped: &[u8]) -> Document {
        Document(match escaped.len() + packed::HEADER_BYTES <= PACKED_BYTES_MAX {
            true => Form::Packed(packed::encode(Json::String(Text(escaped)))),
            false => Form::LongString(Box::new(escaped.to_vec().into())),
        })
    }

    fn of_container(container: Container) -> Document {
        Document(container.packed().map_or_else(|| Form::Container(Box::new(container)), Form::Packed))
    }

    /// A copy of what [`Document::as_packed`] has returned.
    pub(in crate::keyspace) fn from_packed(bytes: &[u8]) -> Document {
        Document(Form::Packed(bytes.into()))
    }

    /// The bytes of a document that is one allocation.
    pub(in crate::keyspace) fn as_packed(&self) -> Option<&[u8]> {
        if let Form::Packed(bytes) = &self.0 { Some(bytes) } else { None }
    }

    #[inline]
    pub fn view(&self) -> Json<'_> {
        match &self.0 {
            Form::Packed(bytes) => packed::decode(bytes),
            Form::LongString(escaped) => Json::String(Text(escaped)),
            Form::Container(container) if container.is_object() => Json::Object(Entries::Large(container)),
            Form::Container(container) => Json::Array(Entries::Large(container)),
        }
    }

    /// Returns a copy that shares the large parts of this document until one of the two changes them.
    pub fn shared_copy(&mut self) -> Document {
        Document(match &mut self.0 {
            Form::Packed(bytes) => Form::Packed(bytes.clone()),
            Form::LongString(escaped) => Form::LongString(Share::share(escaped)),
            Form::Container(container) => Form::Container(Share::share(container)),
        })
    }

    fn weight(&self) -> Weight {
        let text_bytes = self.view().text_bytes();
        match &self.0 {
            Form::Packed(bytes) => Weight { text_bytes, memory_bytes: size_class(bytes.len()), blocks_count: 1 },
            Form::LongString(escaped) => Weight { text_bytes, memory_bytes: escaped.capacity(), blocks_count: 1 },
            Form::Container(container) => container.weight(),
        }
    }

    /// Moves the allocations with numbers in `blocks` that `mover` picks. They are numbered as `weight` counts them.
    fn move_blocks(&mut self, blocks: Range<usize>, mover: &mut Mover<'_>) {
        match &mut self.0 {
            Form::Container(container) => mover.with_first(blocks.start, container).move_blocks(blocks, mover),
            _ if blocks.start > 0 => {}
            Form::Packed(bytes) => mover.bytes(bytes),
            Form::LongString(escaped) => escaped.unshared().into_iter().for_each(|escaped| mover.list(escaped)),
        }
    }
}

impl ModuleType for Document {
    const INFO: TypeInfo = TypeInfo {
        name: "ReJSON-RL",
        version: 3,
        module: "ReJSON",
        prefix: "json.",
        own_command: "json.set",
        category: "@json",
    };

    fn memory_bytes(&self) -> usize {
        self.as_packed().map_or_else(|| self.weight().memory_bytes, |bytes| size_class(bytes.len()))
    }

    fn free_effort(&self) -> usize {
        if let Form::Container(container) = &self.0 { container.weight().blocks_count } else { 1 }
    }

    fn dismantle(&mut self, budget: &mut usize) -> bool {
        if let Form::Container(container) = &mut self.0 { container.dismantle(budget) } else { true }
    }

    fn move_part(&mut self, part: usize, mover: &mut Mover<'_>) -> bool {
        const BLOCKS_PER_PART: usize = if cfg!(test) { 3 } else { 64 };
        let blocks = part * BLOCKS_PER_PART..(part + 1) * BLOCKS_PER_PART;
        self.move_blocks(blocks.clone(), mover);
        blocks.end < self.free_effort()
    }

    fn share(&mut self) -> Self {
        self.shared_copy()
    }

    fn stored_bytes(&self) -> usize {
        self.view().size_bytes()
    }

    /// One blob, which is the text.
    fn fields(&self) -> Vec<Field> {
        vec![Field::Blob(self.view().text_bytes())]
    }

    fn write_blob(&self, _: usize, place: &mut BlobPlace, end: usize, out: &mut Vec<u8>) -> bool {
        printer::write_part(self, place, 0, end, out)
    }

    fn loader(fields: &[Field]) -> Result<Box<dyn Loader>, Damage> {
        let mut fields = Fields(fields.iter());
        let text_bytes = fields.blob()?;
        fields.finish()?;
        Ok(Box::new(loader::TextLoader::new(text_bytes)))
    }
}
