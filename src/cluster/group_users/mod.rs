//! The users of a failover group, as one member knows them.
//!
//! 1. **A file counts for its own member,** as in Redis.
//! 2. **A command counts for all.** It records the lines that the members' files have, and holds on each member whose file has
//!    one of these, or the line of an earlier command. It is forgotten once it changes nothing on any member with data.
//!
//! A witness takes the files of a member with data as its own. So does a member without a password, for its default user, until
//! no member has one. `machine::group::users` exchanges what members know, and `engine::group_users` applies the result.
//!
//! Versions come from a hybrid logical clock: the Unix time, but above every version that the member knows. So the wall clock
//! only orders commands whose members did not know of each other, as in a partition.
//!
//! A command costs time, disk and network for its own user, however many others there are. For that, the commands (`table`) and
//! the lines of files (`files`) have digests, and copies share what they have in common.

mod command;
mod files;
mod history;
mod shared;
mod stored;
mod table;
mod text;

pub use command::Line;
pub use shared::{SharedUsers, UserInventory};
pub use stored::{STATE_VARIABLE, StoredUsers};

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};

use crate::acl::{self, DEFAULT_USER, Notation, User};
use crate::base::hex::HexId;
use command::Command;
use files::{FileLines, MemberFiles};
use history::StoredHistory;

/// Users by name, as lines of a configuration file.
pub type UserLines = BTreeMap<Vec<u8>, Vec<u8>>;
/// Names with their lines, or with `None` for a deletion.
pub type NamedLines = Vec<(Vec<u8>, Option<Vec<u8>>)>;
/// The names whose users may have changed. `None` if nothing at all has changed.
pub type ChangedNames = Option<BTreeSet<Vec<u8>>>;

/// What has happened to the users of this member.
pub enum UserEvent {
    /// It has started, and its files have these users.
    Started { lines: UserLines, is_witness: bool },
    /// A command has changed these users.
    Changed(NamedLines),
    /// ACL LOAD has changed these users, and has found these lines in its files.
    Loaded(NamedLines, UserLines),
    /// It has written these users to its files.
    Saved(UserLines),
    /// It is the primary, and these voters have shown a password or a certificate.
    Trusted(BTreeSet<HexId>),
}

/// What follows from [`SharedUsers`], once somebody has asked for it.
#[derive(Clone, Debug, Default)]
struct Derived {
    whole_digest: OnceCell<u64>,
    differing_counts: OnceCell<BTreeMap<HexId, usize>>,
}

/// What one member knows.
#[derive(Clone, Debug, Default)]
pub struct GroupUsers {
    shared: SharedUsers,
    derived: Derived,
    highest_version: u64,
    /// The users of this member's files.
    own: FileLines,
    /// What [`GroupUsers::base`] was when changed names were last reported.
    reported_base: FileLines,
    is_witness: bool,
    /// No member has had a password since this one last had one. So another member's first password does not count here.
    was_open: bool,
    unmigrated: Option<StoredHistory>,
    /// The variable of nodes.conf that names lines in the users file, until that is read.
    unread_files: Option<String>,
}

impl GroupUsers {
    /// The user that this member must have.
    pub fn line(&self, name: &[u8]) -> Line<'_> {
        let own = self.shared.line_on(self.base(), name);
        let borrows = name == DEFAULT_USER && !self.was_open && is_open(own);
        borrows.then(|| self.default_with_password()).flatten().or(own)
    }

    /// The names that a command or the files of a member have.
    pub fn names(&self) -> BTreeSet<&Vec<u8>> {
        let commanded = self.shared.commands.iter().filter(|(_, command)| command.line.is_some()).map(|(name, _)| name);
        self.shared.file_lines().chain([&self.own]).flat_map(|lines| lines.keys()).chain(commanded).collect()
    }

    /// The users of this member's files.
    pub fn configured(&self) -> &UserLines {
        &self.own
    }

    pub fn shared(&self) -> &SharedUsers {
        &self.shared
    }

    /// Equal on members that know the same.
    pub fn digest(&self) -> u64 {
        self.shared.digest()
    }

    /// The digest that members of release 0.15 compare. The first call after a change reads all users.
    pub fn whole_digest(&self) -> u64 {
        *self.derived.whole_digest.get_or_init(|| self.shared.whole_digest())
    }

    /// The voters that may replicate by the group's key.
    pub fn trusted(&self) -> &BTreeSet<HexId> {
        &self.shared.trusted.1
    }

    /// Whether a member has data. `None` until it has told its files.
    pub fn has_data(&self, member: &HexId) -> Option<bool> {
        self.shared.files.get(member).map(|files| !files.lines.is_empty())
    }

    /// How many users a member has unlike most members with data. 0 for a witness.
    pub fn differing_count(&self, member: &HexId) -> usize {
        self.derived.differing_counts.get_or_init(|| self.shared.differing_counts()).get(member).copied().unwrap_or(0)
    }

    /// Whether all members with data have this line from their files. False for the default user, which a member may borrow.
    pub fn is_in_all_files(&self, name: &[u8], line: Line<'_>) -> bool {
        name != DEFAULT_USER
            && self.shared.commands.get(name).is_none_or(Command::is_forgotten)
            && self.base().line(name) == line
            && self.shared.data_files().all(|(_, files)| files.line(name) == line)
    }

    /// Whether ACL LOAD must pass over a line, because the files of another member have a newer one. On the primary, only a
    /// saved command is newer: an edit that was taken back looks like none to a member that has never read it.
    pub fn is_outdated(&self, me: &HexId, name: &[u8], line: Line<'_>, is_primary: bool) -> bool {
        let before = self.own.line(name);
        let command = self.shared.commands.get(name).filter(|command| command.applied_to(line) != line);
        // This member's file has had the command, so the line is a later edit.
        let has_had = |command: &Command| {
            let has_read = self.shared.files.get(me).is_some_and(|files| files.version >= command.version);
            before == command.line.as_deref() && (has_read || command.is_saved_by(me))
        };
        !command.is_some_and(has_had)
            && self.shared.data_files().any(|(member, files)| {
                let (other, set) = (files.line(name), command.map(|command| command.line.as_deref()));
                let has_saved = command.is_some_and(|command| {
                    let is_saved = command.saved_by.get(member).is_some_and(|version| *version >= command.loaded);
                    is_saved && Some(command.applied_to(other)) == set
                });
                let has_newer = has_saved || !is_primary && (line == before || Some(other) == set);
                member != me && other != line && has_newer
            })
    }

    /// Takes note of an event on the member `me` at this Unix time. Returns the news, which the caller must merge and send.
    pub fn record(&mut self, event: UserEvent, me: HexId, now_ms: u64) -> SharedUsers {
        let (mut news, is_start) = (SharedUsers::default(), matches!(event, UserEvent::Started { .. }));
        match event {
            UserEvent::Started { lines, is_witness } => {
                (self.own, self.is_witness) = (FileLines::new(lines), is_witness);
                if let Some(migrated) = self.unmigrated.take().and_then(|old| old.migrate(&self.own, is_witness)) {
                    self.merge(migrated);
                }
                // A start sets all users.
                self.reported_base = self.base().clone();
            }
            UserEvent::Changed(users) => news.commands = self.commands_for(users, now_ms).collect(),
            UserEvent::Loaded(users, lines) => {
                for (name, mut command) in self.commands_for(users, now_ms) {
                    // A load that only repeats another command must not let a later edit take that back.
                    let repeats = |last: &Command| {
                        !last.is_forgotten() && last.loaded < last.version && last.line == command.line
                    };
                    command.loaded =
                        if self.shared.commands.get(&name).is_some_and(repeats) { 0 } else { command.version };
                    news.commands.insert(name, command);
                }
                self.own = FileLines::new(lines);
            }
            UserEvent::Saved(lines) => {
                for (name, command) in self.shared.commands.iter() {
                    if !command.is_forgotten() && !command.is_saved_by(&me) && command.line.as_ref() == lines.get(name)
                    {
                        let saved_by = [(me, command.version)].into();
                        news.commands.insert(name.clone(), Command { saved_by, ..command.clone() });
                    }
                }
                self.own = FileLines::new(lines);
            }
            UserEvent::Trusted(members) => news.trusted = (self.next_version(now_ms), members),
        }
        SharedUsers { files: self.own_files(me, now_ms, is_start).files, ..news }
    }

    /// The news of this member's files, at its start or if the group has others for it. Empty otherwise.
    pub fn own_files(&self, me: HexId, now_ms: u64, is_start: bool) -> SharedUsers {
        let none = FileLines::default();
        let lines = if self.is_witness { &none } else { &self.own };
        let is_told = self.shared.files.get(&me).is_some_and(|files| files.version > 0 && files.lines == *lines);
        let files = (is_start || !is_told)
            .then(|| (me, MemberFiles { version: self.next_version(now_ms), lines: lines.clone() }));
        SharedUsers { files: files.into_iter().collect(), ..SharedUsers::default() }
    }

    /// The news that ends the commands that no member with data needs. The caller must know the present files of all of them.
    /// Commands that were `reviewed` with the same files are passed over.
    pub fn needless_commands(&self, reviewed: &SharedUsers) -> SharedUsers {
        let none = SharedUsers::default();
        let reviewed = if reviewed.files == self.shared.files { reviewed } else { &none };
        let names = self.shared.commands.changed_names(&reviewed.commands);
        let changed = names.filter_map(|name| Some((name, self.shared.commands.get(name)?)));
        let needless = changed.filter(|(name, command)| !command.is_forgotten() && !self.is_needed(name, command));
        let commands = needless.map(|(name, command)| (name.clone(), command.tombstone())).collect();
        SharedUsers { commands, ..SharedUsers::default() }
    }

    pub fn merge(&mut self, news: SharedUsers) -> ChangedNames {
        let before = self.shared.clone();
        self.highest_version = self.highest_version.max(news.highest_version());
        self.shared.merge(news);
        self.shared.limit_tombstones();
        self.note_changes(&before)
    }

    /// Periodic work: drops the files of former members, and notes whether the group is open.
    pub fn follow_voters(&mut self, me: HexId, voters: &[HexId]) -> ChangedNames {
        let before = self.shared.clone();
        self.shared.files.retain(|member, _| *member == me || voters.contains(member));
        let mut names = self.note_changes(&before);
        let knows_all = !voters.is_empty() && voters.iter().all(|voter| self.shared.files.contains_key(voter));
        let is_open = is_open(self.shared.line_on(self.base(), DEFAULT_USER))
            && (self.was_open || knows_all && self.default_with_password().is_none());
        if std::mem::replace(&mut self.was_open, is_open) != is_open {
            names.get_or_insert_default();
        }
        names
    }

    /// Brings what is derived up to date with the changes since `before`.
    fn note_changes(&mut self, before: &SharedUsers) -> ChangedNames {
        if self.shared == *before {
            return None;
        }
        let mut names: BTreeSet<Vec<u8>> = self.shared.commands.changed_names(&before.commands).cloned().collect();
        let counts = std::mem::take(&mut self.derived).differing_counts.into_inner();
        if let Some(mut counts) = counts.filter(|_| self.shared.files == before.files) {
            for name in &names {
                self.shared.differing_members(name).into_iter().for_each(|id| *counts.entry(id).or_default() += 1);
                before.differing_members(name).into_iter().for_each(|id| *counts.entry(id).or_default() -= 1);
            }
            self.derived.differing_counts = counts.into();
        }
        let base = self.base().clone();
        names.extend(base.changes_since(&self.reported_base).into_iter().map(|(name, _)| name.clone()));
        self.reported_base = base;
        Some(names)
    }

    fn commands_for(&self, users: NamedLines, now_ms: u64) -> impl Iterator<Item = (Vec<u8>, Command)> {
        users.into_iter().map(move |(name, line)| {
            let files = self.shared.data_files().map(|(_, files)| &files.lines).chain([self.base()]);
            let command = Command::new(self.next_version(now_ms), line.as_deref(), files.map(|it| it.line(&name)));
            (name, command)
        })
    }

    fn is_needed(&self, name: &[u8], command: &Command) -> bool {
        let members = || self.shared.data_files();
        let has_line = |files: &MemberFiles| files.line(name) == command.line.as_deref();
        let has_read_since = |files: &MemberFiles| files.version >= command.version;
        if members().all(|(_, files)| has_line(files)) {
            // Where only saves have written the line, a new member or an unread file may still have the old one.
            let unsaved = || members().filter(|(member, _)| !command.is_saved_by(member));
            let is_copied = unsaved().count() > 0 && unsaved().all(|(_, files)| has_read_since(files));
            return unsaved().count() < members().count() && !is_copied;
        }
        // An operator can remove a saved user from the files, and can take back an edit that was loaded.
        let is_overridden = |(member, files): (&HexId, &MemberFiles)| {
            let line = files.line(name);
            command.applied_to(line) != line && !(line.is_none() && command.is_saved_by(member))
        };
        let is_taken_back =
            command.loaded == command.version && members().all(|(_, files)| has_read_since(files) && !has_line(files));
        members().any(is_overridden) && !is_taken_back
    }

    /// The files that count for this member. A witness takes those that were read the longest time ago.
    fn base(&self) -> &FileLines {
        let oldest = || self.shared.told_files().map(|(_, files)| files).min_by_key(|files| files.version);
        self.is_witness.then(oldest).flatten().map_or(&self.own, |files| &files.lines)
    }

    /// The default user of a member that asks for a password.
    fn default_with_password(&self) -> Line<'_> {
        let defaults =
            self.shared.data_files().map(|(_, files)| (files.version, self.shared.line_on(&files.lines, DEFAULT_USER)));
        defaults.filter(|(_, line)| !is_open(*line)).min()?.1
    }

    fn next_version(&self, now_ms: u64) -> u64 {
        now_ms.max(self.highest_version + 1).min(i64::MAX as u64)
    }
}

/// The name and the user of a line. `None` if this release cannot read it.
pub fn parse_line(line: &[u8]) -> Option<(Vec<u8>, User)> {
    acl::user_in(&acl::read_line(line, Notation::Configuration)).map(|(name, user)| (name.to_vec(), user))
}

/// Whether a default user lets clients in without a password.
fn is_open(line: Line<'_>) -> bool {
    line.and_then(parse_line).is_some_and(|(_, user)| user.is_open())
}

#[cfg(test)]
mod tests;
