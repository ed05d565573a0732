//! The texts of users on the bus and in files.
//!
//! ```text
//! text      item,item...                     no text has blanks
//! item      c/name/version/line/forgotten/loaded/digest:version+.../id:version+...
//!                                            a command; a deletion has `-` as its line
//!           f/id/version/name:line+...       the files of a member
//!           d/id/version/digest/base/name:line+...
//!                                            the same as changes to the lines with the digest `base`; 0.15 cannot read it
//!           t/version/id+...                 the trusted members
//! inventory digest/id:version:digest+.../bucket:digest+...
//! ```
//!
//! Names and lines are hexadecimal.

use std::collections::BTreeMap;
use std::fmt;

use super::command::{Command, Line};
use super::files::{FileLines, MemberFiles};
use super::shared::{SharedUsers, UserInventory};
use crate::base::hex::{self, HexId};

impl SharedUsers {
    /// The text with all lines of all files.
    pub fn text(&self) -> String {
        self.text_with(self.files.iter().map(|(member, MemberFiles { version, lines })| {
            let lines = lines.iter().map(|(name, line)| (name, Some(line.as_slice())));
            format!("f/{member}/{version}/{}", lines_text(lines))
        }))
    }

    /// The text for a reader that has the `known` lines. Files are told as the fewest changes to these, or to earlier ones.
    pub(super) fn text_of_changes<'a>(&'a self, mut known: Vec<&'a FileLines>) -> String {
        let none = FileLines::default();
        self.text_with(self.files.iter().map(|(member, MemberFiles { version, lines })| {
            let same = known.iter().copied().find(|base| *base == lines);
            let nearest = || known.iter().copied().chain([&none]).min_by_key(|base| lines.changes_since(base).len());
            let base = same.or_else(nearest).unwrap_or(&none);
            let changes = lines_text(lines.changes_since(base));
            let item = format!("d/{member}/{version}/{}/{}/{changes}", lines.digest(), base.digest());
            known.push(lines);
            item
        }))
    }

    /// Reads either text. Passes over the files whose base is not `known`. `None` if the text is damaged.
    pub(super) fn parse(text: &str, mut known: Vec<FileLines>) -> Option<SharedUsers> {
        known.push(FileLines::default());
        let mut shared = SharedUsers::default();
        for item in text.split(',') {
            match item.split('/').collect::<Vec<_>>()[..] {
                ["c", name, version, line, forgotten, loaded, overridden, saved_by] => {
                    let command = Command {
                        version: parse_version(version)?,
                        line: parse_line(line)?,
                        overridden: pairs(overridden, |digest, at| Some((digest.parse().ok()?, parse_version(at)?)))?,
                        forgotten: parse_version(forgotten)?,
                        loaded: parse_version(loaded)?,
                        saved_by: pairs(saved_by, |member, at| id(member).zip(parse_version(at)))?,
                    };
                    shared.commands.insert(bytes(name)?, command);
                }
                ["f", member, version, lines] => {
                    let lines = FileLines::new(pairs(lines, |name, line| bytes(name).zip(bytes(line)))?);
                    shared.files.insert(id(member)?, MemberFiles { version: parse_version(version)?, lines });
                }
                ["d", member, version, digest, base, changes] => {
                    let (member, version) = id(member).zip(parse_version(version))?;
                    let (digest, base) = digest.parse::<u64>().ok().zip(base.parse::<u64>().ok())?;
                    let changes = pairs(changes, |name, line| bytes(name).zip(parse_line(line)))?;
                    let Some(base) = known.iter().find(|lines| lines.digest() == base) else { continue };
                    let lines = base.with_changes(changes.into_iter().collect());
                    if lines.digest() != digest {
                        return None;
                    }
                    known.push(lines.clone());
                    shared.files.insert(member, MemberFiles { version, lines });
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

    fn text_with(&self, files: impl Iterator<Item = String>) -> String {
        let commands = self.commands.iter().map(|(name, command)| command_item(name, command));
        let trusted = format!("t/{}/{}", self.trusted.0, list(&self.trusted.1));
        commands.chain(files).chain([trusted]).collect::<Vec<_>>().join(",")
    }
}

impl UserInventory {
    /// Reads what `Display` writes. `None` if the text is damaged.
    pub fn parse(text: &str) -> Option<UserInventory> {
        let [digest, files, buckets] = text.splitn(3, '/').collect::<Vec<_>>()[..] else { return None };
        let files = pairs(files, |member, files| {
            let (version, digest) = files.split_once(':')?;
            id(member).zip(parse_version(version).zip(digest.parse().ok()))
        })?;
        let buckets = pairs(buckets, |number, digest| number.parse().ok().zip(digest.parse().ok()))?;
        Some(UserInventory { digest: digest.parse().ok()?, files, buckets })
    }
}

impl fmt::Display for UserInventory {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let files = list(self.files.iter().map(|(member, (version, digest))| format!("{member}:{version}:{digest}")));
        let buckets = list(self.buckets.iter().map(|(number, digest)| format!("{number}:{digest}")));
        write!(out, "{}/{files}/{buckets}", self.digest)
    }
}

pub(super) fn command_item(name: &[u8], command: &Command) -> String {
    let Command { version, line, overridden, forgotten, loaded, saved_by } = command;
    let overridden = list(overridden.iter().map(|(digest, version)| format!("{digest}:{version}")));
    let saved_by = list(saved_by.iter().map(|(member, version)| format!("{member}:{version}")));
    let line = line_text(line.as_deref());
    format!("c/{}/{version}/{line}/{forgotten}/{loaded}/{overridden}/{saved_by}", hex_text(name))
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

fn line_text(line: Line<'_>) -> String {
    line.map_or_else(|| "-".to_owned(), hex_text)
}

fn lines_text<'a>(lines: impl IntoIterator<Item = (&'a Vec<u8>, Line<'a>)>) -> String {
    list(lines.into_iter().map(|(name, line)| format!("{}:{}", hex_text(name), line_text(line))))
}

fn list(items: impl IntoIterator<Item = impl ToString>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join("+")
}

/// The inner `None` is a deletion.
fn parse_line(text: &str) -> Option<Option<Vec<u8>>> {
    if text == "-" { Some(None) } else { bytes(text).map(Some) }
}

fn bytes(text: &str) -> Option<Vec<u8>> {
    hex::decode(text.as_bytes())
}

fn id(text: &str) -> Option<HexId> {
    HexId::parse(text.as_bytes())
}

fn pairs<K: Ord, V>(text: &str, parse: impl Fn(&str, &str) -> Option<(K, V)>) -> Option<BTreeMap<K, V>> {
    text.split_terminator('+').map(|pair| pair.split_once(':').and_then(|(key, value)| parse(key, value))).collect()
}
