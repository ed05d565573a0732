//! The ancestry of a node's append-only files: the file `<appenddirname>.<appendfilename>.ancestry` in `dir`.
//!
//! ```text
//! <number of the base> <bytes> <margin in bytes> primary|lone-primary|replica <birth of the first incremental file>
//! <ancestry>
//! <checksum of those lines, in hexadecimal>
//! ```
//!
//! The record counts only while the files have that base and birth, and that size or up to the margin more. The margin is for the writes
//! between the last record and a crash. So the record says nothing about files that another server has gone on with, that have
//! lost their end, or that were restored from a copy. It is not synced.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};

use crate::config::Config;
use crate::persistence::ancestry::Ancestry;
use crate::persistence::rdb::Checksum;

/// How far append-only files are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FilesSize {
    /// The number of the base, or 0.
    pub base: u64,
    /// Of the base and the incremental files.
    pub bytes: u64,
}

/// The role of a node at the time of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Primary,
    /// No replica has acknowledged lately, so a failover must not lose its next writes.
    LonePrimary,
    Replica,
}

impl Role {
    const ALL: [Role; 3] = [Role::Primary, Role::LonePrimary, Role::Replica];

    fn name(self) -> &'static str {
        match self {
            Role::Primary => "primary",
            Role::LonePrimary => "lone-primary",
            Role::Replica => "replica",
        }
    }
}

/// What a node has known of its files at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FilesRecord {
    pub size: FilesSize,
    pub margin_bytes: u64,
    pub role: Role,
    pub ancestry: Ancestry,
    /// Tells the files from their copies, and from those of other nodes.
    pub birth: u128,
    /// What the files have got since. This is not stored.
    pub grown_bytes: u64,
}

impl FilesRecord {
    pub fn path(config: &Config) -> PathBuf {
        Path::new(&config.dir).join(format!("{}.{}.ancestry", config.appenddirname, config.appendfilename))
    }

    /// The record for files of this size. `None` if it is missing, damaged, or about other files.
    pub fn read(path: &Path, found: FilesSize) -> Option<FilesRecord> {
        let mut record = FilesRecord::parse(&fs::read_to_string(path).ok()?)?;
        record.grown_bytes = found.bytes.checked_sub(record.size.bytes)?;
        if record.grown_bytes > 0 {
            record.ancestry = record.ancestry.grown();
        }
        (found.base == record.size.base && record.grown_bytes <= record.margin_bytes).then_some(record)
    }

    /// Replaces the record in place. A failure is ignored: it leaves a record that does not count.
    pub fn write(&self, path: &Path) {
        let text = self.text();
        _ = File::options().write(true).create(true).truncate(false).open(path).and_then(|mut file| {
            file.write_all(text.as_bytes())?;
            file.set_len(text.len() as u64)
        });
    }

    fn text(&self) -> String {
        let FilesRecord { size: FilesSize { base, bytes }, margin_bytes, role, ancestry, birth, .. } = self;
        let role = role.name();
        let lines = format!("{base} {bytes} {margin_bytes} {role} {birth}\n{ancestry}\n");
        format!("{lines}{:016x}\n", Checksum::of(lines.as_bytes()))
    }

    fn parse(text: &str) -> Option<FilesRecord> {
        let mut lines = text.lines();
        let mut words = lines.next()?.split(' ');
        let mut number = || words.next()?.parse().ok();
        let record = FilesRecord {
            size: FilesSize { base: number()?, bytes: number()? },
            margin_bytes: number()?,
            role: words.next().and_then(|word| Role::ALL.into_iter().find(|role| role.name() == word))?,
            birth: words.next()?.parse().ok()?,
            ancestry: Ancestry::parse(lines.next()?)?,
            grown_bytes: 0,
        };
        // A crash may have left the end of a longer record.
        text.starts_with(&record.text()).then_some(record)
    }
}
