//! What a member stores of its group's users.
//!
//! nodes.conf has the commands, in the form that release 0.15 reads too. Of each member's files it has only the default user and
//! a digest. Their lines are in the users file beside it, once for all members that have the same. That file is a cache: without
//! it the default users stand in, until the members have told their files again.

use std::collections::BTreeSet;

use super::files::{FileLines, MemberFiles};
use super::history::{self, StoredHistory};
use super::shared::{SharedUsers, TOMBSTONES_MAX};
use super::{GroupUsers, UserLines};
use crate::acl::DEFAULT_USER;

/// The variable of nodes.conf for [`SharedUsers`]. It may stand several times, and its values are merged.
pub const STATE_VARIABLE: &str = "group-user-state";
/// The variable that names the lines in the users file.
const FILES_VARIABLE: &str = "group-user-files";
const WAS_OPEN_VARIABLE: &str = "group-was-open";

/// The users at one moment. Taking them reads no user, so the thread that writes the files makes all texts.
#[derive(Clone, Debug, PartialEq)]
pub struct StoredUsers {
    shared: SharedUsers,
    was_open: bool,
    unmigrated: Option<StoredHistory>,
    unread_files: Option<String>,
}

impl GroupUsers {
    pub fn stored(&self) -> StoredUsers {
        StoredUsers {
            shared: self.shared.clone(),
            was_open: self.was_open,
            unmigrated: self.unmigrated.clone(),
            unread_files: self.unread_files.clone(),
        }
    }

    /// Takes a variable of nodes.conf, and ignores those of others. `None` if its value is damaged.
    pub fn read_variable(&mut self, name: &[u8], value: &[u8]) -> Option<()> {
        let is_named = |own: &str| name.eq_ignore_ascii_case(own.as_bytes());
        if is_named(STATE_VARIABLE) {
            self.unmigrated = None;
            self.merge_stored(SharedUsers::parse(str::from_utf8(value).ok()?, Vec::new())?);
        } else if is_named(FILES_VARIABLE) {
            let value = str::from_utf8(value).ok()?;
            SharedUsers::parse(value, Vec::new())?;
            self.unread_files = Some(value.to_owned());
        } else if let Some(place) = history::VARIABLES.into_iter().position(is_named) {
            let history = self.unmigrated.get_or_insert_default();
            history.0[place] = str::from_utf8(value).ok()?.to_owned();
            history.migrate(&UserLines::new(), false)?;
        }
        self.was_open |= is_named(WAS_OPEN_VARIABLE);
        Some(())
    }

    /// Takes the lines that nodes.conf names from the content of the users file, as far as that has them.
    /// Returns the digests of all lines that it has.
    pub fn read_users_file(&mut self, content: &[u8]) -> BTreeSet<u64> {
        let cached = str::from_utf8(content).ok().and_then(|text| SharedUsers::parse(text.trim_end(), Vec::new()));
        let cached = cached.unwrap_or_default();
        if let Some(files) = self.unread_files.take().and_then(|text| cached.parse_news(&text)) {
            self.merge_stored(files);
        }
        cached.file_lines().map(FileLines::digest).collect()
    }

    fn merge_stored(&mut self, stored: SharedUsers) {
        self.highest_version = self.highest_version.max(stored.highest_version());
        self.shared.merge(stored);
        self.derived = Default::default();
    }
}

impl StoredUsers {
    /// The variables for nodes.conf, each with a blank in front.
    pub fn variables(&self) -> String {
        let values: Vec<(&str, String)> = match &self.unmigrated {
            Some(StoredHistory(values)) => history::VARIABLES.into_iter().zip(values.clone()).collect(),
            None if self.shared == SharedUsers::default() => Vec::new(),
            None => vec![
                (STATE_VARIABLE, self.with_stand_ins().text()),
                (FILES_VARIABLE, self.unread_files.clone().unwrap_or_else(|| self.names_of_cached_files())),
                (WAS_OPEN_VARIABLE, if self.was_open { "1" } else { "" }.to_owned()),
            ],
        };
        values.iter().filter(|(_, value)| !value.is_empty()).flat_map(|(name, value)| [" ", name, " ", value]).collect()
    }

    /// The variable that gives these users when it is read behind those of `earlier`, with a blank in front. Empty if nothing
    /// has changed. `None` if more than commands have changed, or if the variables of `earlier` have no [`STATE_VARIABLE`].
    pub fn variable_since(&self, earlier: &StoredUsers) -> Option<String> {
        let (commands, known) = (&self.shared.commands, &earlier.shared.commands);
        let mut expected = earlier.clone();
        expected.shared.commands = commands.clone();
        if *self != expected || earlier.unmigrated.is_some() || earlier.shared == SharedUsers::default() {
            return None;
        }
        let mut news = SharedUsers::default();
        for name in commands.changed_names(known) {
            let mut merged = known.get(name).cloned().unwrap_or_default();
            match commands.get(name) {
                Some(command) => {
                    merged.merge(command.clone());
                    (merged == *command).then(|| news.commands.insert(name.clone(), merged))?;
                }
                // The next start drops this tombstone again.
                None if merged.line.is_none() && commands.tombstones_count() >= TOMBSTONES_MAX => {}
                None => return None,
            }
        }
        Some(if news == SharedUsers::default() { String::new() } else { format!(" {STATE_VARIABLE} {}", news.text()) })
    }

    /// The digests of the lines that the users file must have.
    pub fn cached_digests(&self) -> BTreeSet<u64> {
        self.cached_files().file_lines().map(FileLines::digest).collect()
    }

    /// The content of the users file.
    pub fn users_file(&self) -> String {
        self.cached_files().text_of_changes(Vec::new()) + "\n"
    }

    fn cached_files(&self) -> SharedUsers {
        let mut files = self.shared.files.clone();
        files.retain(|_, files| is_cached(files));
        SharedUsers { files, ..SharedUsers::default() }
    }

    fn names_of_cached_files(&self) -> String {
        let cached = self.cached_files();
        if cached.files.is_empty() { String::new() } else { cached.text_of_news(&cached) }
    }

    fn with_stand_ins(&self) -> SharedUsers {
        let mut shared = self.shared.clone();
        for files in shared.files.values_mut().filter(|files| is_cached(files)) {
            let default = files.line(DEFAULT_USER).map(|line| (DEFAULT_USER.to_vec(), line.to_vec()));
            *files = MemberFiles { version: 0, lines: FileLines::new(default.into_iter().collect()) };
        }
        shared
    }
}

/// Whether these files have more than the default user.
fn is_cached(files: &MemberFiles) -> bool {
    files.lines.len() > 1
}
