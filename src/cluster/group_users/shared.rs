//! What the members of a group tell each other about users, and its text on the bus and in nodes.conf.
//!
//! ```text
//! text      item,item...                     no text has blanks
//! item      c/name/version/line/forgotten/loaded/digest:version+.../id:version+...
//!                                            a command; a deletion has `-` as its line
//!           f/id/version/name:line+...       the files of a member
//!           t/version/id+...                 the trusted members
//! ```
//!
//! Names and lines are hexadecimal.

use std::collections::{BTreeMap, BTreeSet};

use super::UserLines;
use super::command::{Command, Line};
use crate::base::hex::{self, HexId};

/// Only so many deleted users and forgotten commands are kept, because users with a short life would fill nodes.conf.
pub(super) const TOMBSTONES_MAX: usize = 10_000;

/// The users that a member's files had when it last read or wrote them. A witness has none. Each start raises the version.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct MemberFiles {
    pub version: u64,
    pub lines: UserLines,
}

impl MemberFiles {
    pub fn line(&self, name: &[u8]) -> Line<'_> {
        self.lines.get(name).map(Vec::as_slice)
    }
}

/// All that a member knows, or only its news. Merging the same parts in any order gives the same result.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct SharedUsers {
    pub(super) commands: BTreeMap<Vec<u8>, Command>,
    pub(super) files: BTreeMap<HexId, MemberFiles>,
    /// The voters that have shown a primary a password or a certificate, behind the version of this list.
    pub(super) trusted: (u64, BTreeSet<HexId>),
}

impl SharedUsers {
    /// Takes over `news`. Returns the names whose users may have changed, or `None` if nothing was new.
    pub(super) fn merge(&mut self, news: SharedUsers) -> Option<BTreeSet<Vec<u8>>> {
        let mut names = None::<BTreeSet<Vec<u8>>>;
        for (name, command) in news.commands {
            let known = self.commands.entry(name.clone()).or_default();
            let before = known.clone();
            known.merge(command);
            if *known != before {
                names.get_or_insert_default().insert(name);
            }
        }
        for (member, files) in news.files {
            if self.files.get(&member).is_none_or(|known| *known < files) {
                names.get_or_insert_default().extend(self.names_in_files().chain(files.lines.keys()).cloned());
                self.files.insert(member, files);
            }
        }
        if self.trusted < news.trusted {
            self.trusted = news.trusted;
            names.get_or_insert_default();
        }
        self.limit_tombstones();
        names
    }

    /// The same without the files of other nodes than these.
    pub fn with_files_of(mut self, members: &[HexId]) -> SharedUsers {
        self.files.retain(|member, _| members.contains(member));
        self
    }

    pub(super) fn names_in_files(&self) -> impl Iterator<Item = &Vec<u8>> {
        self.files.values().flat_map(|files| files.lines.keys())
    }

    /// The files of the members with data.
    pub(super) fn data_files(&self) -> impl Iterator<Item = (&HexId, &MemberFiles)> {
        self.files.iter().filter(|(_, files)| !files.lines.is_empty())
    }

    pub(super) fn highest_version(&self) -> u64 {
        let of_commands = self.commands.values().map(|command| command.version);
        of_commands.chain(self.files.values().map(|files| files.version)).fold(self.trusted.0, u64::max)
    }

    /// Drops the oldest commands without a line: first the forgotten ones, and last the deletions of users that a file has.
    fn limit_tombstones(&mut self) {
        let tombstones = || self.commands.iter().filter(|(_, command)| command.line.is_none());
        if self.commands.len() <= TOMBSTONES_MAX || tombstones().count() <= TOMBSTONES_MAX {
            return;
        }
        let is_in_files = |name: &[u8]| self.files.values().any(|files| files.lines.contains_key(name));
        let rank = |(name, command): (&Vec<u8>, &Command)| {
            ((!command.is_forgotten()).then(|| is_in_files(name)), command.version, name.clone())
        };
        let mut by_age: Vec<_> = tombstones().map(rank).collect();
        let excess = by_age.len() - TOMBSTONES_MAX;
        by_age.select_nth_unstable(excess).0.iter().for_each(|(.., name)| _ = self.commands.remove(name));
    }

    pub fn text(&self) -> String {
        let commands = self.commands.iter().map(|(name, command)| {
            let Command { version, line, overridden, forgotten, loaded, saved_by } = command;
            let line = line.as_deref().map_or("-".to_owned(), hex_text);
            let overridden = list(overridden.iter().map(|(digest, version)| format!("{digest}:{version}")));
            let saved_by = list(saved_by.iter().map(|(member, version)| format!("{member}:{version}")));
            format!("c/{}/{version}/{line}/{forgotten}/{loaded}/{overridden}/{saved_by}", hex_text(name))
        });
        let files = self.files.iter().map(|(member, MemberFiles { version, lines })| {
            let lines = list(lines.iter().map(|(name, line)| format!("{}:{}", hex_text(name), hex_text(line))));
            format!("f/{member}/{version}/{lines}")
        });
        let trusted = format!("t/{}/{}", self.trusted.0, list(&self.trusted.1));
        commands.chain(files).chain([trusted]).collect::<Vec<_>>().join(",")
    }

    /// Reads what [`SharedUsers::text`] writes. `None` if it is damaged.
    pub fn parse(text: &str) -> Option<SharedUsers> {
        let bytes = |text: &str| hex::decode(text.as_bytes());
        let id = |text: &str| HexId::parse(text.as_bytes());
        let mut shared = SharedUsers::default();
        for item in text.split(',') {
            match item.split('/').collect::<Vec<_>>()[..] {
                ["c", name, version, line, forgotten, loaded, overridden, saved_by] => {
                    let command = Command {
                        version: parse_version(version)?,
                        line: if line == "-" { None } else { Some(bytes(line)?) },
                        overridden: pairs(overridden, |digest, at| Some((digest.parse().ok()?, parse_version(at)?)))?,
                        forgotten: parse_version(forgotten)?,
                        loaded: parse_version(loaded)?,
                        saved_by: pairs(saved_by, |member, at| id(member).zip(parse_version(at)))?,
                    };
                    shared.commands.insert(bytes(name)?, command);
                }
                ["f", member, version, lines] => {
                    let lines = pairs(lines, |name, line| bytes(name).zip(bytes(line)))?;
                    shared.files.insert(id(member)?, MemberFiles { version: parse_version(version)?, lines });
                }
                ["t", version, members] => {
                    let members = members.split_terminator('+').map(id).collect::<Option<_>>()?;
                    shared.trusted = (parse_version(version)?, members);
                }
                _ => return None,
            }
        }
        Some(shared)
    }
}

/// A version is at most `i64::MAX`.
pub(super) fn parse_version(text: &str) -> Option<u64> {
    text.parse::<i64>().ok()?.try_into().ok()
}

pub(super) fn hex_text(bytes: &[u8]) -> String {
    let mut text = Vec::new();
    hex::encode(bytes, &mut text);
    String::from_utf8_lossy(&text).into_owned()
}

fn list(items: impl IntoIterator<Item = impl ToString>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join("+")
}

fn pairs<K: Ord, V>(text: &str, parse: impl Fn(&str, &str) -> Option<(K, V)>) -> Option<BTreeMap<K, V>> {
    text.split_terminator('+').map(|pair| pair.split_once(':').and_then(|(key, value)| parse(key, value))).collect()
}
