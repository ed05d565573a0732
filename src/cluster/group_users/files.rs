//! The users in the files of a member. Most members have the same, so these are named by a digest, and copies share them.

use std::ops::Deref;

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::command::Line;
use super::{NamedLines, UserLines};
use crate::base::immutable::Immutable;

/// Lines of users that never change.
#[derive(Clone, Debug, Default)]
pub(super) struct FileLines {
    lines: Immutable<UserLines>,
    digest: u64,
}

/// The users that a member's files had when it last read or wrote them. A witness has none. Each start raises the version.
///
/// The version 0 marks a stand-in: only the default user of that member is known.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct MemberFiles {
    pub version: u64,
    pub lines: FileLines,
}

impl FileLines {
    pub fn new(lines: UserLines) -> FileLines {
        let digests = lines.iter().map(|(name, line)| xxh3_64_with_seed(line, xxh3_64(name)));
        FileLines { digest: digests.fold(0, u64::wrapping_add), lines: Immutable::new(lines) }
    }

    /// 0 without lines. It is stored and sent, so all releases must compute the same.
    pub fn digest(&self) -> u64 {
        self.digest
    }

    pub fn line(&self, name: &[u8]) -> Line<'_> {
        self.lines.get(name).map(Vec::as_slice)
    }

    /// The changes that turn `base` into these lines.
    pub fn changes_since<'a>(&'a self, base: &'a FileLines) -> Vec<(&'a Vec<u8>, Line<'a>)> {
        if self == base {
            return Vec::new();
        }
        let set = self.iter().filter(|(name, line)| base.get(*name) != Some(*line));
        let deleted = base.keys().filter(|name| !self.contains_key(*name));
        set.map(|(name, line)| (name, Some(line.as_slice()))).chain(deleted.map(|name| (name, None))).collect()
    }

    pub fn with_changes(&self, changes: NamedLines) -> FileLines {
        if changes.is_empty() {
            return self.clone();
        }
        let mut lines = UserLines::clone(self);
        for (name, line) in changes {
            match line {
                Some(line) => lines.insert(name, line),
                None => lines.remove(&name),
            };
        }
        FileLines::new(lines)
    }
}

impl Deref for FileLines {
    type Target = UserLines;

    fn deref(&self) -> &UserLines {
        &self.lines
    }
}

impl PartialEq for FileLines {
    fn eq(&self, other: &FileLines) -> bool {
        self.digest == other.digest
    }
}

impl MemberFiles {
    pub fn line(&self, name: &[u8]) -> Line<'_> {
        self.lines.line(name)
    }

    /// Whether these replace the `known` files of the same member. The lines decide a tie.
    pub fn replaces(&self, known: &MemberFiles) -> bool {
        self != known && (self.version, &*self.lines) > (known.version, &*known.lines)
    }
}
