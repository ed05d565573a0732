//! The file that says at which replication offset the append-only files end: `appendonly.aof.offset`.
//!
//! A node writes it when it shuts down, so that a partial resynchronisation can follow. It counts only
//! while every file of the manifest has the size and the time that it lists. So whatever is written later, by this node
//! or by another server, makes it void, and nobody needs to delete it. Other servers do not read it.
//!
//! ```text
//! repl-id <40 hexadecimal digits>
//! repl-offset <bytes>
//! repl-stream-db <database>
//! file <name> <bytes> <modified, in Unix nanoseconds>      one line for the base, and for each incremental file
//! crc64 <16 hexadecimal digits>                            of the lines above
//! ```

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::time::UNIX_EPOCH;

use super::Folder;
use crate::base::hex::HexId;
use crate::persistence::rdb::Checksum;
use crate::replication::history::HistoryFacts;
use crate::runtime::features::data_dir::names::OFFSET_EXTENSION;

/// No more of the file is read.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Where a node stands in the replication stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StreamOffset {
    pub id: HexId,
    pub offset: u64,
    /// The database that the stream has selected there.
    pub db: u16,
}

/// An offset, and the state of the files at one moment. Two are equal only if no file has changed in between.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FilesEnd {
    pub at: StreamOffset,
    checksum: u64,
}

impl FilesEnd {
    /// # Errors
    /// A file cannot be examined.
    pub fn of(folder: &Folder, at: StreamOffset) -> io::Result<FilesEnd> {
        Ok(FilesEnd { at, checksum: Checksum::of(text_of(folder, at)?.as_bytes()) })
    }
}

/// Notes that the files lead to the data at the offset of `end`.
///
/// # Errors
/// A file has changed since `end` or cannot be examined, or the offset file cannot be written. What is left of it counts
/// for nothing.
pub fn write(folder: &Folder, end: FilesEnd) -> io::Result<()> {
    let text = text_of(folder, end.at)?;
    if Checksum::of(text.as_bytes()) != end.checksum {
        return Err(io::Error::other("the files have changed"));
    }
    File::create(folder.files().path_with(OFFSET_EXTENSION))?.write_all(text.as_bytes())
}

/// Returns the offset at which the files end. It has no id and no offset if that is not known.
pub fn read(folder: &Folder) -> HistoryFacts {
    let mut text = String::new();
    if File::open(folder.files().path_with(OFFSET_EXTENSION))
        .and_then(|file| file.take(FILE_BYTES_MAX).read_to_string(&mut text))
        .is_err()
    {
        return HistoryFacts::default();
    }
    match parse(&text).filter(|at| text_of(folder, *at).is_ok_and(|expected| expected == text)) {
        Some(StreamOffset { id, offset, db }) => {
            HistoryFacts { id: Some(id), place: Some(offset), db: Some(db), ..HistoryFacts::default() }
        }
        None => {
            tracing::info!("The append-only files have changed since their replication offset was saved.");
            HistoryFacts::default()
        }
    }
}

fn parse(text: &str) -> Option<StreamOffset> {
    let mut lines = text.lines();
    let mut value = |name: &str| lines.next()?.strip_prefix(name);
    Some(StreamOffset {
        id: HexId::parse(value("repl-id ")?.as_bytes())?,
        offset: value("repl-offset ")?.parse::<i64>().ok()?.try_into().ok()?,
        db: value("repl-stream-db ")?.parse().ok()?,
    })
}

fn text_of(folder: &Folder, StreamOffset { id, offset, db }: StreamOffset) -> io::Result<String> {
    let mut text = format!("repl-id {id}\nrepl-offset {offset}\nrepl-stream-db {db}\n");
    for entry in folder.files().entries() {
        let file = fs::metadata(folder.files().path_of(entry))?;
        let modified_ns = file.modified()?.duration_since(UNIX_EPOCH).map_err(io::Error::other)?.as_nanos();
        text += &format!("file {} {} {modified_ns}\n", entry.name.escape_ascii(), file.len());
    }
    Ok(format!("{text}crc64 {:016x}\n", Checksum::of(text.as_bytes())))
}
