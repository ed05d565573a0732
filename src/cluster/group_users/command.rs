//! The last command for one user, and the lines of files that it overrides.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use crate::base::hex::HexId;

/// A command overrides at most so many lines. Those of the oldest commands go first.
const OVERRIDDEN_MAX: usize = 256;

/// A user as a line of a configuration file. `None` stands for no such user.
pub type Line<'a> = Option<&'a [u8]>;

/// Merging the same commands in any order gives the same result. Members of release 0.15 compare the hash of these fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Command {
    pub version: u64,
    /// `None` for a deletion.
    pub line: Option<Vec<u8>>,
    /// The digests of lines, each with the version of the last command that has overridden or set it.
    pub overridden: BTreeMap<u64, u64>,
    /// The commands up to this version no longer count. It keeps a member that was away from bringing them back.
    pub forgotten: u64,
    /// The version of the last command that was ACL LOAD, or 0.
    pub loaded: u64,
    /// The members that have written a command to their files, each with the version of the last one.
    pub saved_by: BTreeMap<HexId, u64>,
}

impl Command {
    pub fn new<'a>(version: u64, line: Line<'a>, overridden: impl IntoIterator<Item = Line<'a>>) -> Command {
        let overridden = overridden.into_iter().chain([line]).map(|line| (digest_of(line), version)).collect();
        Command { version, line: line.map(Vec::from), overridden, ..Command::default() }
    }

    /// What makes all members forget this command.
    pub fn tombstone(&self) -> Command {
        Command { version: self.version, forgotten: self.version, ..Command::default() }
    }

    pub fn is_forgotten(&self) -> bool {
        self.version <= self.forgotten
    }

    /// The user on a member whose files have `in_files`.
    pub fn applied_to<'a>(&'a self, in_files: Line<'a>) -> Line<'a> {
        if self.overridden.contains_key(&digest_of(in_files)) { self.line.as_deref() } else { in_files }
    }

    /// Whether a member has written this very command to its files.
    pub fn is_saved_by(&self, member: &HexId) -> bool {
        self.saved_by.get(member) == Some(&self.version)
    }

    /// Keeps the later command, which also overrides the line of the earlier one. A deletion wins a tie.
    pub fn merge(&mut self, other: Command) {
        if (other.version, Reverse(&other.line)) > (self.version, Reverse(&self.line)) {
            (self.version, self.line) = (other.version, other.line);
        }
        (self.forgotten, self.loaded) = (self.forgotten.max(other.forgotten), self.loaded.max(other.loaded));
        merge_versions(&mut self.overridden, other.overridden, self.forgotten);
        merge_versions(&mut self.saved_by, other.saved_by, self.forgotten);
        self.loaded = if self.loaded > self.forgotten { self.loaded } else { 0 };
        if self.is_forgotten() {
            *self = self.tombstone();
        } else if self.overridden.len() > OVERRIDDEN_MAX {
            let mut by_age: Vec<(u64, u64)> = std::mem::take(&mut self.overridden).into_iter().collect();
            by_age.sort_unstable_by_key(|&(digest, version)| Reverse((version, digest)));
            self.overridden.extend(by_age.into_iter().take(OVERRIDDEN_MAX));
        }
    }
}

/// Keeps the higher version of each key, unless that is `forgotten` or lower.
fn merge_versions<K: Ord>(own: &mut BTreeMap<K, u64>, other: BTreeMap<K, u64>, forgotten: u64) {
    for (key, version) in other {
        own.entry(key).and_modify(|known| *known = version.max(*known)).or_insert(version);
    }
    own.retain(|_, version| *version > forgotten);
}

/// nodes.conf stores these digests. So a release that writes a user's line differently needs a migration.
pub(super) fn digest_of(line: Line<'_>) -> u64 {
    line.into_iter().flatten().fold(0, |digest, byte| (digest ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3))
}
