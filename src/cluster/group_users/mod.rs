//! The users of a failover group, as each member keeps them in nodes.conf.
//!
//! Commands and edits of files become [`Change`]s, on any member. The latest change of a name counts (`history`), so members
//! that know the same changes have the same users, whichever of them leads. A name without a change is as configured.
//! `machine::group::users` exchanges the changes, and `engine::group_users` applies them. Here a user is only a line.
//!
//! Versions come from a hybrid logical clock: the Unix time, but above every version that the member knows. So the wall clock
//! only orders changes whose members did not know of each other, as in a partition.

mod history;
mod text;

pub use history::{Change, Source};
pub use text::{format_changes, parse_changes};

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use history::History;

/// The files of every member have this user.
pub(super) const DEFAULT_USER: &[u8] = b"default";
/// Only so many deletions are kept, because users with a short life would fill nodes.conf.
const DELETIONS_MAX: usize = 10_000;
/// The highest version that nodes.conf and the bus may have.
const VERSION_MAX: u64 = i64::MAX as u64;

/// Users by name, as lines of a configuration file.
pub type UserLines = BTreeMap<Vec<u8>, Vec<u8>>;
/// Changes with the names of their users.
pub type Changes = Vec<(Vec<u8>, Change)>;
/// Names with their lines, or with `None` for a deletion.
pub type NamedLines = Vec<(Vec<u8>, Option<Vec<u8>>)>;

/// A member remembers so many lines that commands have set.
const COMMANDED_MAX: usize = 256;

/// What has happened to the users of this member.
pub enum UserEvent {
    /// It has started, and its files have these users.
    Started(UserLines),
    /// The same, but the files would let clients in without the group's password. One member may only lack its secret,
    /// so this edit of the default user waits until all have it.
    StartedOpen(UserLines),
    /// It has started as a witness, whose files count only at ACL LOAD.
    StartedAsWitness(UserLines),
    /// A command has changed these users.
    Changed(NamedLines),
    /// ACL LOAD has set these users as the file has them.
    Loaded(NamedLines),
    /// ACL LOAD has found these lines, and has ignored them because they are out of date.
    Ignored(NamedLines),
    /// It has written its files, which have these users now.
    Saved(UserLines),
}

/// What a member tells of its users in each ping.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UsersSummary {
    /// Equal on members that know the same changes.
    pub changes_digest: u64,
    /// Equal on members whose files have the same users.
    pub files_digest: u64,
    /// The version at which its process has started.
    pub started_ms: u64,
}

/// The users that this member's files had when it last read or wrote them. Its times are versions.
#[derive(Clone, Debug, PartialEq, Eq)]
struct OwnFiles {
    lines: UserLines,
    digest: u64,
    started_ms: u64,
    read_ms: u64,
    /// The digests of the lines that commands have set since, the oldest first. An operator who copies such a line into the
    /// files makes no new change, so it must not undo a later command.
    commanded: VecDeque<u64>,
}

impl OwnFiles {
    fn new(lines: UserLines, started_ms: u64, read_ms: u64) -> OwnFiles {
        OwnFiles {
            digest: digest_of(lines.values().flatten().copied()),
            lines,
            started_ms,
            read_ms,
            commanded: VecDeque::new(),
        }
    }

    fn note_command(&mut self, line: &[u8]) {
        let digest = digest_of(line.iter().copied());
        self.commanded.retain(|old| *old != digest);
        if self.commanded.len() >= COMMANDED_MAX {
            self.commanded.pop_front();
        }
        self.commanded.push_back(digest);
    }

    fn is_commanded(&self, line: Option<&Vec<u8>>) -> bool {
        line.is_some_and(|line| self.commanded.contains(&digest_of(line.iter().copied())))
    }
}

/// What one member knows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupUsers {
    histories: BTreeMap<Vec<u8>, History>,
    /// The sum of the digests of all histories.
    changes_digest: u64,
    /// No known change, and no start of a member, has a higher version.
    highest_version: u64,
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

    /// Takes over changes, and returns those that are new.
    pub fn merge(&mut self, mut changes: Changes) -> Changes {
        changes.retain(|(name, change)| {
            self.highest_version = self.highest_version.max(change.version);
            let history = self.histories.entry(name.clone()).or_default();
            if history.all().any(|known| known == change) {
                return false;
            }
            let of_others = self.changes_digest.wrapping_sub(digest_of_history(name, history));
            let is_new = history.add(change);
            self.changes_digest = of_others.wrapping_add(digest_of_history(name, history));
            is_new
        });
        if let Some(files) = &mut self.files {
            let commands = changes.iter().filter(|(_, change)| change.source == Source::Command);
            commands.filter_map(|(_, change)| change.line.as_ref()).for_each(|line| files.note_command(line));
        }
        if !changes.is_empty() {
            self.limit_deletions();
        }
        changes
    }

    /// Takes note of an event at this Unix time, and returns the changes that it has made.
    pub fn record(&mut self, event: UserEvent, now_ms: u64) -> Changes {
        let version = self.next_version(now_ms);
        let changes = match event {
            UserEvent::Started(lines) => self.note_start(lines, version),
            UserEvent::StartedOpen(lines) => {
                self.note_start(lines, version).into_iter().filter(|(name, _)| name != DEFAULT_USER).collect()
            }
            UserEvent::StartedAsWitness(lines) => {
                self.files.get_or_insert_with(|| OwnFiles::new(lines, version, version));
                Vec::new()
            }
            UserEvent::Changed(users) => new_changes(users, Source::Command, version),
            UserEvent::Loaded(users) => {
                self.note_lines(&users, version);
                new_changes(users, Source::Load, version)
            }
            UserEvent::Ignored(users) => {
                self.note_lines(&users, version);
                Vec::new()
            }
            UserEvent::Saved(lines) => {
                let saved = new_changes(self.first_saved_in(&lines), Source::Save, version);
                self.note_files(lines, version);
                saved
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

    /// Puts this member's start after the changes that it has `missed` while it was down, if a wrong clock has dated them in
    /// the future. `edits` are those that it has found at its start. Returns the edits that count anew.
    pub fn redate_start(&mut self, edits: &Changes, missed: &Changes, now_ms: u64) -> Changes {
        if missed.iter().all(|(_, change)| change.version <= now_ms) {
            return Vec::new();
        }
        let is_outranked = |(name, edit): &&(Vec<u8>, Change)| {
            let Some(history) = self.histories.get(name) else { return false };
            let is_missed = |latest: &Change| missed.iter().any(|(other, change)| other == name && change == latest);
            history.latest().is_some_and(is_missed) && history.is_outranked_from_future(edit, now_ms)
        };
        let users = edits.iter().filter(is_outranked).map(|(name, edit)| (name.clone(), edit.line.clone())).collect();
        let version = self.next_version(now_ms);
        self.files.iter_mut().for_each(|files| files.started_ms = version);
        self.merge(new_changes(users, Source::Load, version))
    }

    /// The line that this member's files had for the name when it last read or wrote them.
    pub fn configured_line(&self, name: &[u8]) -> Option<&Vec<u8>> {
        self.files.as_ref()?.lines.get(name)
    }

    /// Whether the files of a member have had this line of this member's files, and a later one since. `None` is no line.
    pub fn is_outdated(&self, name: &[u8], line: Option<&Vec<u8>>) -> bool {
        let (Some(files), Some(history)) = (&self.files, self.histories.get(name)) else { return false };
        let versions = history.file_versions();
        let is_seen_edit = || versions.iter().any(|one| one.version > files.read_ms && one.line.as_ref() == line);
        versions.last().is_some_and(|last| last.line.as_ref() != line)
            && (files.lines.get(name) == line || is_seen_edit())
    }

    /// Whether the last version of the name in any member's files was written by that member, not by an operator.
    pub fn is_saved(&self, name: &[u8]) -> bool {
        let last = self.histories.get(name).and_then(|history| history.file_versions().pop());
        last.is_some_and(|last| last.source == Source::Save)
    }

    /// Another member has reached this version. This member's next changes get higher ones.
    pub fn note_version(&mut self, version: u64) {
        self.highest_version = self.highest_version.max(version.min(VERSION_MAX));
    }

    /// A version above those of all known changes, and above that of this member's start.
    fn next_version(&self, now_ms: u64) -> u64 {
        let own = self.files.as_ref().map_or(0, |files| files.started_ms.max(files.read_ms));
        now_ms.max(self.highest_version.max(own).saturating_add(1)).min(VERSION_MAX)
    }

    /// Returns how `lines` differ from what this member's files had, unless the group has these edits already.
    fn note_start(&mut self, lines: UserLines, version: u64) -> Changes {
        let Some(before) = self.files.replace(OwnFiles::new(lines.clone(), version, version)) else {
            return Vec::new();
        };
        let names: BTreeSet<&Vec<u8>> = before.lines.keys().chain(lines.keys()).collect();
        let edited = names
            .into_iter()
            .filter(|name| before.lines.get(*name) != lines.get(*name) && !before.is_commanded(lines.get(*name)));
        let users = edited.map(|name| (name.clone(), lines.get(name).cloned())).collect();
        let mut edits = new_changes(users, Source::Start { edited_after_ms: before.read_ms }, version);
        edits.retain(|(name, edit)| !self.histories.get(name).is_some_and(|history| history.is_repeated_by(edit)));
        edits
    }

    fn note_lines(&mut self, users: &NamedLines, version: u64) {
        let mut lines = self.configured();
        for (name, line) in users {
            match line {
                Some(line) => lines.insert(name.clone(), line.clone()),
                None => lines.remove(name),
            };
        }
        self.note_files(lines, version);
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

    fn note_files(&mut self, lines: UserLines, version: u64) {
        let started_ms = self.files.as_ref().map_or(version, |files| files.started_ms);
        self.files = Some(OwnFiles::new(lines, started_ms, version));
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

fn new_changes(users: NamedLines, source: Source, version: u64) -> Changes {
    users.into_iter().map(|(name, line)| (name, Change { version, source, line })).collect()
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
