//! Reads the users in a nodes.conf of format 20 or lower.
//!
//! There the last change of a user counted on all members, whether a command or a file had made it. Here it becomes a
//! command that overrides all earlier lines, so each member keeps its users.
//!
//! ```text
//! changes   change,change...
//! change    [source/]version:name[:line]     name and line are hexadecimal; a deletion has no line
//! source    `load`, `save`, or the version after which a start has found the file edited. A command has none
//! ```

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::UserLines;
use super::command::{Command, digest_of};
use super::shared::SharedUsers;
use super::text::parse_version;
use crate::base::hex;

/// The variables of nodes.conf: the commands, the other changes, `start/read/changes` with what this member's files had,
/// and the digests of the lines that commands have set since.
pub(super) const VARIABLES: [&str; 4] = ["group-users", "group-user-edits", "configured-users", "commanded-users"];

/// The values of [`VARIABLES`]. They stay as they are until the member has read its files.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct StoredHistory(pub [String; 4]);

impl StoredHistory {
    /// The commands that give a member with `in_files` the users that it had. `None` if a value is damaged.
    pub fn migrate(&self, in_files: &UserLines, is_witness: bool) -> Option<SharedUsers> {
        let [commands, edits, configured, commanded] = &self.0;
        let mut commands = commands_of(&format!("{commands},{edits}"))?;
        let before = parse_histories(configured.splitn(3, '/').nth(2).unwrap_or_default())?;
        let commanded = commanded.split_terminator(',').map(|digest| u64::from_str_radix(digest, 16).ok());
        let commanded: Vec<u64> = commanded.collect::<Option<_>>()?;
        for (name, command) in &mut commands {
            let line = in_files.get(name).map(Vec::as_slice);
            let line_before = before.get(name).and_then(|changes| changes.first()?.line.0.as_deref());
            let is_no_edit = is_witness || configured.is_empty() || commanded.contains(&digest_of(line));
            let lines = [line_before].into_iter().chain(is_no_edit.then_some(line));
            command.overridden.extend(lines.map(|line| (digest_of(line), command.version)));
        }
        Some(SharedUsers { commands: commands.into_iter().collect(), ..SharedUsers::default() })
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Source {
    Save,
    Start { edited_after: u64 },
    Load,
    Command,
}

/// The order of the fields is that of the changes.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Change {
    /// 0 for the line with which the group has first seen a user in a file.
    version: u64,
    source: Source,
    line: Reverse<Option<Vec<u8>>>,
}

/// Turns changes into commands. `None` if the text is damaged.
fn commands_of(text: &str) -> Option<BTreeMap<Vec<u8>, Command>> {
    let mut commands = BTreeMap::new();
    for (name, changes) in parse_histories(text)? {
        let Some(last) = last_in_force(&changes) else { continue };
        let was_missing = changes.iter().all(|change| change.version > 0);
        let lines = changes.iter().map(|change| change.line.0.as_deref()).chain(was_missing.then_some(None));
        commands.insert(name, Command::new(last.version.max(1), last.line.0.as_deref(), lines));
    }
    Some(commands)
}

/// The change that counts. A save changes no user, and neither does a start with a line that another member has reported.
fn last_in_force(changes: &[Change]) -> Option<&Change> {
    let mut in_files: Vec<&Change> = Vec::new();
    for change in changes.iter().filter(|change| change.source != Source::Command) {
        let repeats = |after: u64| {
            in_files.iter().filter(|one| one.version > after).chain(in_files.last()).any(|one| one.line == change.line)
        };
        if !matches!(change.source, Source::Start { edited_after } if repeats(edited_after)) {
            in_files.push(change);
        }
    }
    let commands = changes.iter().filter(|change| change.source == Source::Command);
    in_files.into_iter().filter(|change| change.source != Source::Save).chain(commands).max()
}

/// The changes of each name, the oldest first.
fn parse_histories(text: &str) -> Option<BTreeMap<Vec<u8>, Vec<Change>>> {
    let mut histories = BTreeMap::<_, Vec<Change>>::new();
    for change in text.split(',').filter(|change| !change.is_empty()) {
        let (source, entry) = match change.split_once('/') {
            None => (Source::Command, change),
            Some(("load", entry)) => (Source::Load, entry),
            Some(("save", entry)) => (Source::Save, entry),
            Some((version, entry)) => (Source::Start { edited_after: version.parse().ok()? }, entry),
        };
        let mut fields = entry.split(':');
        let version = parse_version(fields.next()?)?;
        let name = hex::decode(fields.next()?.as_bytes())?;
        let line = fields.next().map_or(Some(None), |line| hex::decode(line.as_bytes()).map(Some))?;
        histories.entry(name).or_default().push(Change { version, source, line: Reverse(line) });
    }
    histories.values_mut().for_each(|changes| changes.sort());
    Some(histories)
}
