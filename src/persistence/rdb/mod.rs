//! RDB: Redis's binary format for a data set, and for one value in DUMP and RESTORE.
//!
//! ```text
//! file     magic (9 bytes), item ..., EOF, CRC64 of all before it (8 bytes, little-endian, 0 for none; from version 5 on)
//! item     opcode and what belongs to it, or: type of the value, key, value
//! payload  type of the value, value, version (2 bytes, little-endian), CRC64 of all before it    (DUMP)
//! ```
//!
//! Written is version 10, which Redis from 7.0 on and every Valkey load, or what the reader's [`Dialect`] has for data that
//! do not fit it. [`file`] has the frame of a file, [`Encoder`] values
//! and entries. Read are versions 1 to 17 of Redis and 80 and 81 of Valkey, with the types of `module`: a
//! [`RecordReader`] cuts a file into records and finds the ends of values without a look inside, so that one core can deal them
//! out to those that own the keys; [`decode_value`] makes the value there, and a [`ValueDecoder`] does that in steps
//! and from portions. [`payload`] is the frame of a single value.
//!
//! Everything read is checked in full, whatever `sanitize-dump-payload` says: nothing damaged is loaded in silence, and what is
//! allocated stays in proportion to the bytes at hand. An [`RdbError`] says where the damage is and what it is.

pub mod active_times;
mod array;
mod blob;
mod check;
mod checksum;
mod cursor;
mod decode;
mod dialect;
mod encode;
mod error;
mod feed;
pub mod file;
mod grammar;
mod head;
mod large_string;
mod module;
mod parts;
pub mod payload;
mod reader;
pub mod series;
mod stream_state;
mod survey;
mod templates;
mod types;
pub mod unsupported;

#[cfg(test)]
mod tests;

pub use check::ValueCheck;
pub use checksum::Checksum;
pub use cursor::string_length;
pub use decode::{LoadLimits, PlainType, Step, ValueDecoder, decode_value, read_elements};
pub use dialect::Dialect;
pub use encode::Encoder;
pub use error::RdbError;
pub use feed::Purpose;
pub use head::Head;
pub use large_string::StringParts;
pub use parts::Parts;
pub use reader::{
    Batch, ChecksumVerdict, IMPORT_REASON, KeyRecord, Portion, Progress, ReaderOptions, Record, RecordReader,
};
pub use survey::{KeyHashes, Survey, SurveyPart};
pub use types::{Format, WRITTEN_VERSION, form_name};
