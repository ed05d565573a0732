//! What one node remembers of another's files, so that it can tell when they have gone back (`machine::in_sync::floors`).

use std::fmt;

use crate::base::member::CopyId;

/// An offset that the files of a copy have named. They name no lower one at any later start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Floor {
    pub copy: CopyId,
    /// Offsets of different series cannot be compared.
    pub series: CopyId,
    /// A random name of the process that has told the offset.
    pub run: CopyId,
    pub offset: u64,
}

impl Floor {
    /// Reads what `Display` writes.
    pub fn parse(text: &str) -> Option<Floor> {
        let mut words = text.splitn(4, ':');
        let mut id = || CopyId::parse(words.next()?);
        Some(Floor { copy: id()?, series: id()?, run: id()?, offset: words.next()?.parse().ok()? })
    }
}

impl fmt::Display for Floor {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}:{}:{}:{}", self.copy, self.series, self.run, self.offset)
    }
}
