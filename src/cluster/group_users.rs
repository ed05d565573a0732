//! The users that were changed through `group-port`, as each member keeps them in nodes.conf (`engine::accounts::group`).
//!
//! Each change has a version, and the highest one of a name counts. Users come only with the replication stream. Deletions
//! also spread over the bus, from any member to any, so a primary that has missed one cannot bring the user back.
//!
//! ```text
//! entry,entry...      each is   version:name   for a deletion, or   version:name:line   with hexadecimal names and lines
//! ```

use std::collections::BTreeMap;

use crate::base::hex;

/// Only so many of the latest deletions are kept, because users with a short life would fill nodes.conf.
const DELETIONS_MAX: usize = 10_000;

/// The last change of one user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UserChange {
    pub name: Vec<u8>,
    /// The primary's Unix time in milliseconds, or one more than the version before.
    pub version: u64,
    /// The user as a line of a configuration file. `None` for a deletion.
    pub line: Option<Vec<u8>>,
}

impl UserChange {
    /// Reads a list as [`GroupUsers::text`] writes it. `None` if it is damaged.
    pub fn parse_all(text: &str) -> Option<Vec<UserChange>> {
        let parse = |entry: &str| {
            let mut fields = entry.split(':');
            let (version, name) = (fields.next()?.parse::<i64>().ok()?.try_into().ok()?, from_hex(fields.next()?)?);
            Some(UserChange { name, version, line: fields.next().map_or(Some(None), |line| from_hex(line).map(Some))? })
        };
        text.split_terminator(',').map(parse).collect()
    }
}

/// What one member knows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupUsers {
    /// By name: the version and the line. Each is later than the name's deletion.
    users: BTreeMap<Vec<u8>, (u64, Vec<u8>)>,
    /// By name: the version of the last deletion, also if the user has been created again.
    deletions: BTreeMap<Vec<u8>, u64>,
    deletions_digest: u64,
}

impl GroupUsers {
    pub fn is_empty(&self) -> bool {
        self.users.is_empty() && self.deletions.is_empty()
    }

    /// The version of the last change of a name. 0 without one.
    pub fn version_of(&self, name: &[u8]) -> u64 {
        self.users.get(name).map(|(version, _)| *version).or(self.deletions.get(name).copied()).unwrap_or(0)
    }

    /// Two members with the same digest know the same deletions.
    pub fn deletions_digest(&self) -> u64 {
        self.deletions_digest
    }

    /// Takes over the changes that are not older than what is known, and returns those that count now.
    pub fn merge(&mut self, changes: Vec<UserChange>) -> Vec<UserChange> {
        let has_deletion = changes.iter().any(|change| change.line.is_none());
        let counting = changes.into_iter().filter(|change| self.merge_one(change)).collect();
        if has_deletion {
            self.limit_deletions();
        }
        counting
    }

    fn limit_deletions(&mut self) {
        if let Some(excess) = self.deletions.len().checked_sub(DELETIONS_MAX).filter(|excess| *excess > 0) {
            let mut by_age: Vec<(u64, Vec<u8>)> = self.deletions.iter().map(|(name, at)| (*at, name.clone())).collect();
            by_age.select_nth_unstable(excess).0.iter().for_each(|(_, name)| _ = self.deletions.remove(name));
        }
        let bytes = self.deletions.iter().flat_map(|(name, version)| name.iter().copied().chain(version.to_le_bytes()));
        self.deletions_digest =
            bytes.fold(0, |digest: u64, byte| (digest ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3));
    }

    fn merge_one(&mut self, UserChange { name, version, line }: &UserChange) -> bool {
        let deleted_at = self.deletions.get(name).copied();
        let counts = *version >= self.version_of(name) && (line.is_none() || deleted_at < Some(*version));
        match line {
            Some(line) if counts => _ = self.users.insert(name.clone(), (*version, line.clone())),
            Some(_) => {}
            None => {
                self.deletions.insert(name.clone(), deleted_at.unwrap_or(0).max(*version));
                counts.then(|| self.users.remove(name));
            }
        }
        counts
    }

    /// The last change of each name.
    pub fn latest(&self) -> impl Iterator<Item = UserChange> {
        self.all_deletions().filter(|change| !self.users.contains_key(&change.name)).chain(self.all_users())
    }

    /// Everything, for nodes.conf. It has no blanks.
    pub fn text(&self) -> String {
        text_of(self.all_deletions().chain(self.all_users()))
    }

    /// Only the deletions, for the bus.
    pub fn deletions_text(&self) -> String {
        text_of(self.all_deletions())
    }

    fn all_deletions(&self) -> impl Iterator<Item = UserChange> {
        self.deletions.iter().map(|(name, version)| UserChange { name: name.clone(), version: *version, line: None })
    }

    fn all_users(&self) -> impl Iterator<Item = UserChange> {
        let change = |(name, (version, line)): (&Vec<u8>, &(u64, Vec<u8>))| UserChange {
            name: name.clone(),
            version: *version,
            line: Some(line.clone()),
        };
        self.users.iter().map(change)
    }
}

fn text_of(changes: impl Iterator<Item = UserChange>) -> String {
    let entry = |UserChange { name, version, line }| {
        let mut text = version.to_string().into_bytes();
        for field in [name].iter().chain(&line) {
            text.push(b':');
            hex::encode(field, &mut text);
        }
        String::from_utf8_lossy(&text).into_owned()
    };
    changes.map(entry).collect::<Vec<_>>().join(",")
}

fn from_hex(text: &str) -> Option<Vec<u8>> {
    (0..text.len()).step_by(2).map(|at| u8::from_str_radix(text.get(at..at + 2)?, 16).ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(name: &str, version: u64, line: Option<&str>) -> UserChange {
        UserChange { name: name.into(), version, line: line.map(Vec::from) }
    }

    #[test]
    fn the_latest_change_counts_in_any_order() {
        let all =
            [change("a", 1, Some("old")), change("a", 2, None), change("a", 3, Some("new")), change("b,:", 2, None)];
        for order in [[0, 1, 2, 3], [2, 1, 0, 3], [3, 2, 0, 1], [1, 0, 3, 2]] {
            let (mut users, mut read) = (GroupUsers::default(), GroupUsers::default());
            order.into_iter().for_each(|index| _ = users.merge(vec![all[index].clone()]));
            assert_eq!(users.latest().collect::<Vec<_>>(), [all[3].clone(), all[2].clone()]);
            assert_eq!(users.text(), "2:61,2:622c3a,3:61:6e6577");
            read.merge(UserChange::parse_all(&users.text()).unwrap());
            assert_eq!(read, users);
        }
    }

    #[test]
    fn an_older_version_does_not_bring_a_deleted_user_back() {
        let mut users = GroupUsers::default();
        users.merge(vec![change("a", 5, None)]);
        assert_eq!(users.merge(vec![change("a", 4, Some("on")), change("a", 5, Some("on"))]), []);
        assert_ne!(users.deletions_digest(), GroupUsers::default().deletions_digest());
    }

    #[test]
    fn only_the_latest_deletions_are_kept() {
        let mut users = GroupUsers::default();
        users
            .merge((1..=DELETIONS_MAX as u64 + 2).map(|version| change(&version.to_string(), version, None)).collect());
        assert_eq!([b"2", b"3"].map(|name| users.version_of(name)), [0, 3]);
    }
}
