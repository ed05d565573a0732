//! The users of a failover group, as each member keeps them in nodes.conf.
//!
//! Commands and edits of files become [`Change`]s, on any member. The latest change of a name counts (`history`), so members
//! that know the same changes have the same users, whichever of them leads. A name without a change is as configured.
//! `machine::group::users` exchanges the changes, and `engine::accounts::group` applies them. Here a user is only a line.

mod history;
mod text;

pub use history::{Change, Source};
pub use text::{format_changes, parse_changes};

use std::collections::{BTreeMap, BTreeSet};

use history::History;

/// The files of every member have this user.
pub(super) const DEFAULT_USER: &[u8] = b"default";
/// Only so many deletions are kept, because users with a short life would fill nodes.conf.
const DELETIONS_MAX: usize = 10_000;
/// Earlier releases read versions as signed numbers.
const VERSION_MAX: u64 = i64::MAX as u64;

/// Users by name, as lines of a configuration file.
pub type UserLines = BTreeMap<Vec<u8>, Vec<u8>>;
/// Changes with the names of their users.
pub type Changes = Vec<(Vec<u8>, Change)>;
/// Names with their lines, or with `None` for a deletion.
pub type NamedLines = Vec<(Vec<u8>, Option<Vec<u8>>)>;

/// What has happened to the users of this member.
pub enum UserEvent {
    /// It is about to start with these users, from an ACL file that was last changed at this Unix time in milliseconds.
    Edited(UserLines, u64),
    /// It has started, and its files have these users.
    Started(UserLines),
    /// The same, but the files would let clients in without the group's password. One member may only lack its secret,
    /// so this edit of the default user waits until all have it.
    StartedOpen(UserLines),
    /// A command has changed these users.
    Changed(NamedLines),
    /// ACL LOAD has set these users as the file has them.
    Loaded(NamedLines),
    /// It has written its files, which have these users now.
    Saved(UserLines),
    /// A member of an earlier release has told of these changes. It calls all of them commands, also those that it got from here.
    ToldByEarlierRelease(Changes),
}

/// What a member tells of its users in each ping.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UsersSummary {
    /// Equal on members that know the same changes.
    pub changes_digest: u64,
    /// Equal on members whose files have the same users.
    pub files_digest: u64,
    /// When its process has started, in Unix milliseconds.
    pub started_ms: u64,
}

/// The users that this member's files had when it last read or wrote them. Times are Unix milliseconds.
#[derive(Clone, Debug, PartialEq, Eq)]
struct OwnFiles {
    lines: UserLines,
    digest: u64,
    started_ms: u64,
    read_ms: u64,
}

impl OwnFiles {
    fn new(lines: UserLines, started_ms: u64, read_ms: u64) -> OwnFiles {
        OwnFiles { digest: digest_of(lines.values().flatten().copied()), lines, started_ms, read_ms }
    }
}

/// What one member knows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupUsers {
    histories: BTreeMap<Vec<u8>, History>,
    /// The sum of the digests of all histories.
    changes_digest: u64,
    deletions_digest: u64,
    /// `None` on a new member, and after an upgrade from a release that did not keep it.
    files: Option<OwnFiles>,
}

impl GroupUsers {
    /// The change that counts for a name.
    pub fn latest_of(&self, name: &[u8]) -> Option<&Change> {
        self.histories.get(name)?.latest()
    }

    /// The change that counts for each name.
    pub fn latest(&self) -> impl Iterator<Item = (&[u8], &Change)> {
        self.histories.iter().filter_map(|(name, history)| Some((&name[..], history.latest()?)))
    }

    /// All changes that are kept.
    pub fn all(&self) -> impl Iterator<Item = (&[u8], &Change)> {
        self.histories.iter().flat_map(|(name, history)| history.all().map(move |change| (&name[..], change)))
    }

    /// The users of this member's files.
    pub fn configured(&self) -> UserLines {
        self.files.as_ref().map(|files| files.lines.clone()).unwrap_or_default()
    }

    /// The users that this member's files had, or the last files that the group has seen.
    pub fn names_in_files(&self) -> BTreeSet<&[u8]> {
        let is_there = |history: &History| history.file_versions().last().is_some_and(|change| change.line.is_some());
        let of_group = self.histories.iter().filter(|(_, history)| is_there(history)).map(|(name, _)| name);
        of_group.chain(self.files.iter().flat_map(|files| files.lines.keys())).map(Vec::as_slice).collect()
    }

    /// Whether the group has taken this name from the files of a member.
    pub fn was_in_files(&self, name: &[u8]) -> bool {
        self.histories.get(name).is_some_and(History::was_in_files)
    }

    pub fn summary(&self) -> UsersSummary {
        let (files_digest, started_ms) = self.files.as_ref().map_or((0, 0), |files| (files.digest, files.started_ms));
        UsersSummary { changes_digest: self.changes_digest, files_digest, started_ms }
    }

    /// The digest by which earlier releases compare their deletions.
    pub fn deletions_digest(&self) -> u64 {
        self.deletions_digest
    }

    /// The deletions as earlier releases read them.
    pub fn deletions_text(&self) -> String {
        self.deletions().map(|(name, version)| text::format_entry(version, name, None)).collect::<Vec<_>>().join(",")
    }

    /// Takes over changes, and returns those that are new.
    pub fn merge(&mut self, mut changes: Changes) -> Changes {
        changes.retain(|(name, change)| {
            let history = self.histories.entry(name.clone()).or_default();
            if history.all().any(|known| known == change) {
                return false;
            }
            let of_others = self.changes_digest.wrapping_sub(digest_of_history(name, history));
            let is_new = history.add(change);
            self.changes_digest = of_others.wrapping_add(digest_of_history(name, history));
            is_new
        });
        if !changes.is_empty() {
            self.limit_deletions();
            let bytes = self.deletions().flat_map(|(name, version)| name.iter().copied().chain(version.to_le_bytes()));
            self.deletions_digest = digest_of(bytes);
        }
        changes
    }

    /// Takes note of an event at this Unix time, and returns the changes that it has made.
    pub fn record(&mut self, event: UserEvent, now_ms: u64) -> Changes {
        let changes = match event {
            UserEvent::Edited(lines, edited_ms) => self.dated_edits(&lines, edited_ms.min(now_ms)),
            UserEvent::Started(lines) => self.note_start(lines, now_ms),
            UserEvent::StartedOpen(lines) => {
                self.note_start(lines, now_ms).into_iter().filter(|(name, _)| name != DEFAULT_USER).collect()
            }
            UserEvent::Changed(users) => self.new_changes(users, Source::Command, now_ms),
            UserEvent::Loaded(users) => self.note_load(users, now_ms),
            UserEvent::Saved(lines) => {
                let saved = self.new_changes(self.first_saved_in(&lines), Source::Save, now_ms);
                self.note_files(lines, now_ms);
                saved
            }
            UserEvent::ToldByEarlierRelease(mut changes) => {
                changes.retain(|(name, told)| self.latest_of(name).is_none_or(|known| known.version < told.version));
                changes
            }
        };
        self.merge(changes)
    }

    /// The users of this member's files that the group has seen in no file. Any other change of their names wins.
    pub fn first_versions(&self) -> Changes {
        let unknown = self.files.iter().flat_map(|files| &files.lines).filter(|(name, _)| !self.was_in_files(name));
        let first = |line: &Vec<u8>| Change { version: 0, source: Source::Load, line: Some(line.clone()) };
        unknown.map(|(name, line)| (name.clone(), first(line))).collect()
    }

    /// The edits that no single member has reported, for example because it was replaced. All members have this one's
    /// files, and the first of them has started at `started_ms`. The edits count from then.
    pub fn edits_in_all_files(&self, started_ms: u64) -> Changes {
        let version = started_ms.min(VERSION_MAX);
        let edit = |(name, history): (&Vec<u8>, &History)| {
            let line = self.files.as_ref()?.lines.get(name);
            let last = history.last_edit().filter(|last| last.version < version && last.line.as_ref() != line)?;
            let source = Source::Start { edited_after_ms: last.version };
            let change = Change { version, source, line: line.cloned() };
            (!history.is_repeated_by(&change)).then(|| (name.clone(), change))
        };
        self.histories.iter().filter_map(edit).collect()
    }

    /// How `lines` differ from what this member's files had, unless the group has these edits already.
    fn edits_in(&self, lines: &UserLines, now_ms: u64) -> Changes {
        let Some(before) = &self.files else { return Vec::new() };
        let names: BTreeSet<&Vec<u8>> = before.lines.keys().chain(lines.keys()).collect();
        let edited = names.into_iter().filter(|name| before.lines.get(*name) != lines.get(*name));
        let users = edited.map(|name| (name.clone(), lines.get(name).cloned())).collect();
        let mut edits = self.new_changes(users, Source::Start { edited_after_ms: before.read_ms }, now_ms);
        edits.retain(|(name, edit)| !self.histories.get(name).is_some_and(|history| history.is_repeated_by(edit)));
        edits
    }

    /// The edits of an ACL file as of their time, so that later commands win. The default user may come from elsewhere.
    fn dated_edits(&self, lines: &UserLines, edited_ms: u64) -> Changes {
        // An old file that was put back has a time that tells nothing.
        let is_dated = self.files.as_ref().is_some_and(|before| before.read_ms < edited_ms);
        let mut edits = self.edits_in(lines, edited_ms);
        edits.retain(|(name, _)| is_dated && name != DEFAULT_USER);
        for (name, edit) in &mut edits {
            let last = self.histories.get(name).and_then(|history| history.file_versions().pop());
            edit.version = last.map_or(0, |last| last.version + 1).max(edited_ms).min(VERSION_MAX);
        }
        edits
    }

    fn note_start(&mut self, lines: UserLines, now_ms: u64) -> Changes {
        let edits = self.edits_in(&lines, now_ms);
        self.files = Some(OwnFiles::new(lines, now_ms, now_ms));
        edits
    }

    fn note_load(&mut self, users: NamedLines, now_ms: u64) -> Changes {
        let mut lines = self.configured();
        for (name, line) in &users {
            match line {
                Some(line) => lines.insert(name.clone(), line.clone()),
                None => lines.remove(name),
            };
        }
        self.note_files(lines, now_ms);
        self.new_changes(users, Source::Load, now_ms)
    }

    /// The group's users that `lines` have as they are now, while the last file had them otherwise.
    fn first_saved_in(&self, lines: &UserLines) -> NamedLines {
        let saved = |(name, history): (&Vec<u8>, &History)| {
            let line = lines.get(name);
            let before = history.file_versions().pop().and_then(|change| change.line.as_ref());
            (history.latest()?.line.as_ref() == line && before != line).then(|| (name.clone(), line.cloned()))
        };
        self.histories.iter().filter_map(saved).collect()
    }

    fn note_files(&mut self, lines: UserLines, now_ms: u64) {
        let started_ms = self.files.as_ref().map_or(now_ms, |files| files.started_ms);
        self.files = Some(OwnFiles::new(lines, started_ms, now_ms));
    }

    /// Changes that are later than all known ones, whatever the clocks of the other members say.
    fn new_changes(&self, users: NamedLines, source: Source, now_ms: u64) -> Changes {
        let change = |(name, line): (Vec<u8>, Option<Vec<u8>>)| {
            let known = self.histories.get(&name).into_iter().flat_map(History::all);
            let version = known.map(|change| change.version + 1).fold(now_ms, u64::max).min(VERSION_MAX);
            (name, Change { version, source, line })
        };
        users.into_iter().map(change).collect()
    }

    fn deletions(&self) -> impl Iterator<Item = (&[u8], u64)> {
        self.latest().filter(|(_, change)| change.line.is_none()).map(|(name, change)| (name, change.version))
    }

    /// Forgets the oldest deletions. Those of configured users go last, because a file could bring them back.
    fn limit_deletions(&mut self) {
        let excess = self.deletions().count().saturating_sub(DELETIONS_MAX);
        if excess == 0 {
            return;
        }
        let mut by_age: Vec<_> =
            self.deletions().map(|(name, at)| (self.was_in_files(name), at, name.to_vec())).collect();
        for (_, _, name) in by_age.select_nth_unstable(excess).0 {
            let history = self.histories.remove(name).unwrap_or_default();
            self.changes_digest = self.changes_digest.wrapping_sub(digest_of_history(name, &history));
        }
    }
}

/// 0 for an empty history.
fn digest_of_history(name: &[u8], history: &History) -> u64 {
    digest_of(format_changes(history.all().map(|change| (name, change))).bytes())
}

fn digest_of(bytes: impl Iterator<Item = u8>) -> u64 {
    bytes.fold(0, |digest, byte| (digest ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3))
}

#[cfg(test)]
mod tests;
