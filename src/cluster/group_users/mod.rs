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

mod command;
mod history;
mod shared;

pub use command::Line;
pub use shared::SharedUsers;

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash, Hasher};

use crate::acl::{self, DEFAULT_USER, Notation, User};
use crate::base::hex::HexId;
use command::Command;
use history::StoredHistory;
use shared::MemberFiles;

/// The variables of nodes.conf for [`SharedUsers`] and for `was_open`.
const SHARED: &str = "group-user-state";
const WAS_OPEN: &str = "group-was-open";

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
    digest: OnceCell<u64>,
    differing_counts: OnceCell<BTreeMap<HexId, usize>>,
}

/// What one member knows.
#[derive(Clone, Debug, Default)]
pub struct GroupUsers {
    shared: SharedUsers,
    derived: Derived,
    highest_version: u64,
    /// The users of this member's files.
    own: UserLines,
    is_witness: bool,
    /// No member has had a password since this one last had one. So another member's first password does not count here.
    was_open: bool,
    unmigrated: Option<StoredHistory>,
}

impl GroupUsers {
    /// The user that this member must have.
    pub fn line(&self, name: &[u8]) -> Line<'_> {
        let own = self.line_on(self.base(), name);
        let borrows = name == DEFAULT_USER && !self.was_open && is_open(own);
        borrows.then(|| self.default_with_password()).flatten().or(own)
    }

    /// The names that a command or the files of a member have.
    pub fn names(&self) -> BTreeSet<&Vec<u8>> {
        let commanded = self.shared.commands.iter().filter(|(_, command)| command.line.is_some()).map(|(name, _)| name);
        self.own.keys().chain(self.shared.names_in_files()).chain(commanded).collect()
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
        *self.derived.digest.get_or_init(|| {
            let mut hasher = xxhash_rust::xxh3::Xxh3Default::new();
            self.shared.hash(&mut hasher);
            hasher.finish()
        })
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
        let count = |own: &UserLines| {
            let differs = |name: &&Vec<u8>| {
                let is_same =
                    |(_, files): &(_, &MemberFiles)| self.line_on(&files.lines, name) == self.line_on(own, name);
                2 * self.told_files().filter(is_same).count() <= self.told_files().count()
            };
            match self.told_files().all(|(_, files)| files.lines == *own) {
                true => 0,
                false => self.shared.names_in_files().collect::<BTreeSet<_>>().into_iter().filter(differs).count(),
            }
        };
        let count_all = || self.told_files().map(|(member, files)| (*member, count(&files.lines))).collect();
        self.derived.differing_counts.get_or_init(count_all).get(member).copied().unwrap_or(0)
    }

    /// Whether ACL LOAD must pass over a line, because the files of another member have a newer one. On the primary, only a
    /// saved command is newer: an edit that was taken back looks like none to a member that has never read it.
    pub fn is_outdated(&self, me: &HexId, name: &[u8], line: Line<'_>, is_primary: bool) -> bool {
        let before = self.own.get(name).map(Vec::as_slice);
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
                (self.own, self.is_witness) = (lines, is_witness);
                if let Some(migrated) = self.unmigrated.take().and_then(|old| old.migrate(&self.own, is_witness)) {
                    self.merge(migrated);
                }
            }
            UserEvent::Changed(users) => news.commands = self.commands_for(users, now_ms),
            UserEvent::Loaded(users, lines) => {
                news.commands = self.commands_for(users, now_ms);
                for (name, command) in &mut news.commands {
                    // A load that only repeats another command must not let a later edit take that back.
                    let repeats = |last: &Command| {
                        !last.is_forgotten() && last.loaded < last.version && last.line == command.line
                    };
                    command.loaded =
                        if self.shared.commands.get(name).is_some_and(repeats) { 0 } else { command.version };
                }
                self.own = lines;
            }
            UserEvent::Saved(lines) => {
                for (name, command) in &self.shared.commands {
                    if !command.is_forgotten() && command.line.as_ref() == lines.get(name) {
                        let saved_by = [(me, command.version)].into();
                        news.commands.insert(name.clone(), Command { saved_by, ..command.clone() });
                    }
                }
                self.own = lines;
            }
            UserEvent::Trusted(members) => news.trusted = (self.next_version(now_ms), members),
        }
        SharedUsers { files: self.own_files(me, now_ms, is_start).files, ..news }
    }

    /// The news of this member's files, at its start or if the group has others for it. Empty otherwise.
    pub fn own_files(&self, me: HexId, now_ms: u64, is_start: bool) -> SharedUsers {
        let none = UserLines::new();
        let lines = if self.is_witness { &none } else { &self.own };
        let is_told = self.shared.files.get(&me).is_some_and(|files| files.version > 0 && files.lines == *lines);
        let files = (is_start || !is_told)
            .then(|| (me, MemberFiles { version: self.next_version(now_ms), lines: lines.clone() }));
        SharedUsers { files: files.into_iter().collect(), ..SharedUsers::default() }
    }

    /// The news that ends the commands that no member with data needs. The caller must know the present files of all of them.
    pub fn needless_commands(&self) -> SharedUsers {
        let live = self.shared.commands.iter().filter(|(_, command)| !command.is_forgotten());
        let needless = live.filter(|(name, command)| !self.is_needed(name, command));
        let commands = needless.map(|(name, command)| (name.clone(), command.tombstone())).collect();
        SharedUsers { commands, ..SharedUsers::default() }
    }

    pub fn merge(&mut self, news: SharedUsers) -> ChangedNames {
        self.highest_version = self.highest_version.max(news.highest_version());
        self.shared.merge(news).inspect(|_| self.derived = Derived::default())
    }

    /// Periodic work: drops the files of former members, and notes whether the group is open.
    pub fn follow_voters(&mut self, me: HexId, voters: &[HexId]) -> ChangedNames {
        let mut names = None::<BTreeSet<Vec<u8>>>;
        if self.shared.files.keys().any(|member| *member != me && !voters.contains(member)) {
            names = Some(self.shared.names_in_files().cloned().collect());
            self.shared.files.retain(|member, _| *member == me || voters.contains(member));
            self.derived = Derived::default();
        }
        let knows_all = !voters.is_empty() && voters.iter().all(|voter| self.shared.files.contains_key(voter));
        let is_open = is_open(self.line_on(self.base(), DEFAULT_USER))
            && (self.was_open || knows_all && self.default_with_password().is_none());
        if std::mem::replace(&mut self.was_open, is_open) != is_open {
            names.get_or_insert_default();
        }
        names
    }

    /// The variables for nodes.conf, each with a blank in front.
    pub fn variables(&self) -> String {
        let values: Vec<(&str, String)> = match &self.unmigrated {
            Some(StoredHistory(values)) => history::VARIABLES.into_iter().zip(values.clone()).collect(),
            None if self.shared == SharedUsers::default() => Vec::new(),
            None => vec![
                (history::VARIABLES[0], self.history_text()),
                (SHARED, self.shared.text()),
                (WAS_OPEN, if self.was_open { "1" } else { "" }.to_owned()),
            ],
        };
        values.iter().filter(|(_, value)| !value.is_empty()).flat_map(|(name, value)| [" ", name, " ", value]).collect()
    }

    /// Takes a variable of nodes.conf, and ignores those of others. `None` if its value is damaged.
    pub fn read_variable(&mut self, name: &[u8], value: &[u8]) -> Option<()> {
        let is_named = |own: &str| name.eq_ignore_ascii_case(own.as_bytes());
        if is_named(SHARED) {
            self.unmigrated = None;
            self.merge(SharedUsers::parse(str::from_utf8(value).ok()?)?);
        } else if let Some(place) = history::VARIABLES.into_iter().position(is_named) {
            let history = self.unmigrated.get_or_insert_default();
            history.0[place] = str::from_utf8(value).ok()?.to_owned();
            history.migrate(&UserLines::new(), false)?;
        }
        self.was_open |= is_named(WAS_OPEN);
        Some(())
    }

    fn commands_for(&self, users: NamedLines, now_ms: u64) -> BTreeMap<Vec<u8>, Command> {
        let command = |(name, line): (Vec<u8>, Option<Vec<u8>>)| {
            let files = self.shared.data_files().map(|(_, files)| &files.lines).chain([self.base()]);
            let overridden = files.map(|lines| lines.get(&name).map(Vec::as_slice));
            let command = Command::new(self.next_version(now_ms), line.as_deref(), overridden);
            (name, command)
        };
        users.into_iter().map(command).collect()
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
    fn base(&self) -> &UserLines {
        let oldest = || self.told_files().map(|(_, files)| files).min_by_key(|files| files.version);
        self.is_witness.then(oldest).flatten().map_or(&self.own, |files| &files.lines)
    }

    /// The files of the members with data that have told them.
    fn told_files(&self) -> impl Iterator<Item = (&HexId, &MemberFiles)> {
        self.shared.data_files().filter(|(_, files)| files.version > 0)
    }

    /// The user on a member whose files have `lines`.
    fn line_on<'a>(&'a self, lines: &'a UserLines, name: &[u8]) -> Line<'a> {
        let in_files = lines.get(name).map(Vec::as_slice);
        self.shared.commands.get(name).map_or(in_files, |command| command.applied_to(in_files))
    }

    /// The default user of a member that asks for a password.
    fn default_with_password(&self) -> Line<'_> {
        let defaults =
            self.shared.data_files().map(|(_, files)| (files.version, self.line_on(&files.lines, DEFAULT_USER)));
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
