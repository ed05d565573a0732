//! The value types that Redis has in modules, and their table.
//!
//! A new type is a file or folder here that implements `ModuleType`, a row in `module_types!`, and a family of commands.
//! Everything else reads the table: TYPE and SCAN, files and payloads, digests, slot moves, the screening of replicas,
//! ACL categories, and `check --for-replacement`. `config::modules` has the table of the modules themselves.
//!
//! Arrays are in the table too, because not every server has them. They belong to no module, and have their own stored form.

pub mod array;
mod blob;
pub mod bloom;
pub mod count_min;
pub mod cuckoo;
pub mod json;
mod logarithm;
mod pages;
mod stored;
pub mod suggestions;
pub mod t_digest;
pub mod time_series;
pub mod top_k;
pub mod vector_set;

#[cfg(test)]
mod tests;

use std::ops::RangeInclusive;

use super::defragmentation::Mover;
use super::object::{Collection, Object};
use array::Array;
pub use blob::Blob;
use bloom::BloomFilter;
use count_min::CountMinSketch;
use cuckoo::CuckooFilter;
use json::Document;
pub use pages::{ChunkError, Dumped, FilterError, HasRoom};
pub use stored::{BlobPlace, Damage, Field, FieldSource, Loader, RecordLoader};
use suggestions::Suggestions;
use t_digest::TDigest;
use time_series::TimeSeries;
use top_k::TopK;
use vector_set::VectorSet;

/// A value with so many stored bytes is encoded, decoded and moved in parts.
pub const LARGE_BYTES_MIN: usize = 64 << 10;

/// The names of a type.
#[derive(Debug)]
pub struct TypeInfo {
    /// What TYPE answers, and files store: nine characters for the type of a module.
    pub name: &'static str,
    /// The version of the stored form that a node writes, 0 to 1023.
    pub version: u16,
    /// The module of Redis that has the type. Empty if Redis has it in its core.
    pub module: &'static str,
    /// How the names of its commands begin, in lower case.
    pub prefix: &'static str,
    /// A command that a server has only if it can hold the type.
    pub own_command: &'static str,
    /// The ACL category of its commands.
    pub category: &'static str,
}

/// What the node needs of a type.
trait ModuleType: Clone + Send {
    const INFO: TypeInfo;
    /// The versions of the stored form that a node reads.
    const VERSIONS: RangeInclusive<u16> = Self::INFO.version..=Self::INFO.version;

    /// Allocated bytes. Must not visit all parts of a large value.
    fn memory_bytes(&self) -> usize;

    /// See [`Object::free_effort`].
    fn free_effort(&self) -> usize;

    /// See [`Object::dismantle`].
    fn dismantle(&mut self, budget: &mut usize) -> bool;

    /// See [`Object::move_part`].
    fn move_part(&mut self, part: usize, mover: &mut Mover<'_>) -> bool;

    /// See [`ModuleValue::shared_copy`].
    fn share(&mut self) -> Self;

    /// The size of the stored form in bytes, about. Must not visit all parts of a large value.
    fn stored_bytes(&self) -> usize;

    /// See [`ModuleValue::fields`].
    fn fields(&self) -> Vec<Field>;

    /// See [`ModuleValue::record`].
    fn record(&self, _number: usize) -> Option<Vec<Field>> {
        None
    }

    /// Appends more of the blob with this number, until `out` has about `end` bytes. Returns true at the blob's end.
    fn write_blob(&self, number: usize, place: &mut BlobPlace, end: usize, out: &mut Vec<u8>) -> bool;

    /// See [`ModuleValue::next_chunk`].
    fn next_chunk(&self, _iterator: usize) -> Option<(usize, Vec<u8>)> {
        None
    }

    /// Checks the fields of a stored value, and returns the loader that takes its blobs. A type has either this or
    /// a [`ModuleType::record_loader`].
    fn loader(_fields: &[Field]) -> Result<Box<dyn Loader>, Damage> {
        Err("a value with records cannot be loaded from a list of its fields")
    }

    /// See [`ModuleKind::record_loader`].
    fn record_loader(_version: u16) -> Option<Box<dyn RecordLoader>> {
        None
    }
}

/// Declares the types. A row is `Variant(what the entry holds) for what handlers get`.
macro_rules! module_types {
    ($($variant:ident($held:ty) for $type:ty,)+) => {
        /// A value of one of the types. It must fit into 24 bytes.
        #[derive(Clone, Debug)]
        pub enum ModuleValue { $($variant($held),)+ }

        /// One of the types.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum ModuleKind { $($variant,)+ }

        impl ModuleKind {
            pub const ALL: &[ModuleKind] = &[$(ModuleKind::$variant,)+];

            pub const fn info(self) -> &'static TypeInfo {
                match self { $(ModuleKind::$variant => &<$held>::INFO,)+ }
            }

            /// Whether a node reads this version of the stored form.
            pub fn reads(self, version: u16) -> bool {
                match self { $(ModuleKind::$variant => <$held>::VERSIONS.contains(&version),)+ }
            }

            /// Returns the loader for a stored value with these fields.
            ///
            /// # Errors
            /// The fields are not those of a sound value.
            pub fn loader(self, fields: &[Field]) -> Result<Box<dyn Loader>, Damage> {
                match self { $(ModuleKind::$variant => <$held>::loader(fields),)+ }
            }

            /// The loader of a type whose values have [records](ModuleValue::record). Other types have `loader`.
            pub fn record_loader(self, version: u16) -> Option<Box<dyn RecordLoader>> {
                match self { $(ModuleKind::$variant => <$held>::record_loader(version),)+ }
            }
        }

        impl ModuleValue {
            pub fn kind(&self) -> ModuleKind {
                match self { $(ModuleValue::$variant(_) => ModuleKind::$variant,)+ }
            }

            /// The stored form up to its records. [`ModuleValue::write_blob`] gives the content of its blobs.
            pub fn fields(&self) -> Vec<Field> {
                match self { $(ModuleValue::$variant(value) => ModuleType::fields(value),)+ }
            }

            /// Further fields of a type that has too many for one list. The records are numbered from 0, and their blobs
            /// go on counting. `None` behind the last one.
            pub fn record(&self, number: usize) -> Option<Vec<Field>> {
                match self { $(ModuleValue::$variant(value) => value.record(number),)+ }
            }

            /// Appends more of the blob with this number, until `out` has about `end` bytes. Returns true at the
            /// blob's end. The value must not change before that.
            pub fn write_blob(&self, number: usize, place: &mut BlobPlace, end: usize, out: &mut Vec<u8>) -> bool {
                match self { $(ModuleValue::$variant(value) => value.write_blob(number, place, end, out),)+ }
            }

            /// The next iterator and bytes for the type's LOADCHUNK, beginning with the iterator 0 and the header.
            /// `None` at the end, and for a type without that command.
            pub fn next_chunk(&self, iterator: usize) -> Option<(usize, Vec<u8>)> {
                match self { $(ModuleValue::$variant(value) => value.next_chunk(iterator),)+ }
            }

            /// The size of the stored form in bytes, about.
            pub fn stored_bytes(&self) -> usize {
                match self { $(ModuleValue::$variant(value) => value.stored_bytes(),)+ }
            }

            /// Returns a copy that shares the parts of this value until one of the two changes them.
            pub fn shared_copy(&mut self) -> ModuleValue {
                match self { $(ModuleValue::$variant(value) => ModuleValue::$variant(ModuleType::share(value)),)+ }
            }

            pub(super) fn memory_bytes(&self) -> usize {
                match self { $(ModuleValue::$variant(value) => ModuleType::memory_bytes(value),)+ }
            }

            pub(super) fn free_effort(&self) -> usize {
                match self { $(ModuleValue::$variant(value) => value.free_effort(),)+ }
            }

            pub(super) fn dismantle(&mut self, budget: &mut usize) -> bool {
                match self { $(ModuleValue::$variant(value) => value.dismantle(budget),)+ }
            }

            pub(super) fn move_part(&mut self, part: usize, mover: &mut Mover<'_>) -> bool {
                match self { $(ModuleValue::$variant(value) => value.move_part(part, mover),)+ }
            }
        }

        $(impl Collection for $type {
            #[inline]
            fn of(object: &Object) -> Option<&Self> {
                if let Object::Module(ModuleValue::$variant(value)) = object { Some(value) } else { None }
            }
            #[inline]
            fn of_mut(object: &mut Object) -> Option<&mut Self> {
                if let Object::Module(ModuleValue::$variant(value)) = object { Some(value) } else { None }
            }
            fn into_object(self) -> Object {
                Object::Module(ModuleValue::$variant(self.into()))
            }
        })+
    };
}

module_types! {
    Json(Document) for Document,
    Array(Box<Array>) for Array,
    Bloom(Box<BloomFilter>) for BloomFilter,
    Cuckoo(Box<CuckooFilter>) for CuckooFilter,
    CountMin(Box<CountMinSketch>) for CountMinSketch,
    VectorSet(Box<VectorSet>) for VectorSet,
    Suggestions(Box<Suggestions>) for Suggestions,
    TimeSeries(Box<TimeSeries>) for TimeSeries,
    TopK(Box<TopK>) for TopK,
    TDigest(Box<TDigest>) for TDigest,
}

impl ModuleKind {
    /// The type that a command belongs to, by the command's name in any case.
    pub fn of_command(name: &[u8]) -> Option<ModuleKind> {
        let begins_with =
            |prefix: &str| name.get(..prefix.len()).is_some_and(|own| own.eq_ignore_ascii_case(prefix.as_bytes()));
        ModuleKind::ALL.iter().copied().find(|kind| begins_with(kind.info().prefix))
    }

    /// The type that TYPE calls by this name.
    pub fn named(name: &[u8]) -> Option<ModuleKind> {
        ModuleKind::ALL.iter().copied().find(|kind| kind.info().name.as_bytes() == name)
    }
}

impl ModuleValue {
    /// Whether the value is encoded and moved in parts.
    pub fn is_large(&self) -> bool {
        self.stored_bytes() >= LARGE_BYTES_MIN
    }
}

/// Some of the types: one bit for each.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ModuleKinds(pub u16);

impl ModuleKinds {
    pub const NONE: ModuleKinds = ModuleKinds(0);
    pub const ALL: ModuleKinds = ModuleKinds(u16::MAX >> (u16::BITS as usize - ModuleKind::ALL.len()));

    pub fn contains(self, kind: ModuleKind) -> bool {
        self.0 >> kind as u16 & 1 == 1
    }

    pub fn iter(self) -> impl Iterator<Item = ModuleKind> {
        ModuleKind::ALL.iter().copied().filter(move |kind| self.contains(*kind))
    }
}

impl FromIterator<ModuleKind> for ModuleKinds {
    fn from_iter<I: IntoIterator<Item = ModuleKind>>(kinds: I) -> ModuleKinds {
        ModuleKinds(kinds.into_iter().fold(0, |bits, kind| bits | 1 << kind as u16))
    }
}
