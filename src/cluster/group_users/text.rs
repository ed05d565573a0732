//! The users of a group in nodes.conf and on the bus. No text has blanks.
//!
//! ```text
//! changes   change,change...
//! change    [source/]version:name[:line]     name and line are hexadecimal; a deletion has no line
//! source    `load`, `save`, or the time of `Source::Start`. A command has none
//! files     started_ms/read_ms/changes
//! digests   digest,digest...                 hexadecimal
//! ```

use super::{Change, Changes, GroupUsers, OwnFiles, Source};
use crate::base::hex;

/// The variables of nodes.conf: the commands, the other changes, what this member's files had, and the commands since.
const COMMANDS: &str = "group-users";
const EDITS: &str = "group-user-edits";
const OWN_FILES: &str = "configured-users";
const COMMANDED: &str = "commanded-users";

impl GroupUsers {
    /// The variables for nodes.conf, each with a blank in front.
    pub fn variables(&self) -> String {
        let (commands, edits): (Vec<_>, Vec<_>) = self.all().partition(|(_, change)| change.source == Source::Command);
        let files = self.files.as_ref().map(OwnFiles::text).unwrap_or_default();
        let digests = self.files.iter().flat_map(|files| &files.commanded).map(|digest| format!("{digest:x}"));
        let commanded = digests.collect::<Vec<_>>().join(",");
        let values = [
            (COMMANDS, format_changes(commands)),
            (EDITS, format_changes(edits)),
            (OWN_FILES, files),
            (COMMANDED, commanded),
        ];
        values.iter().filter(|(_, value)| !value.is_empty()).flat_map(|(name, value)| [" ", name, " ", value]).collect()
    }

    /// Takes a variable of nodes.conf, and ignores those of others. `None` if its value is damaged.
    pub fn read_variable(&mut self, name: &[u8], value: &[u8]) -> Option<()> {
        let is_named = |own: &str| name.eq_ignore_ascii_case(own.as_bytes());
        if is_named(COMMANDS) || is_named(EDITS) {
            self.merge(parse_changes(std::str::from_utf8(value).ok()?)?);
        } else if is_named(OWN_FILES) {
            self.files = Some(OwnFiles::parse(std::str::from_utf8(value).ok()?)?);
        } else if let Some(files) = self.files.as_mut().filter(|_| is_named(COMMANDED)) {
            let digests =
                std::str::from_utf8(value).ok()?.split(',').map(|digest| u64::from_str_radix(digest, 16).ok());
            files.commanded = digests.collect::<Option<_>>()?;
        }
        Some(())
    }
}

impl OwnFiles {
    fn text(&self) -> String {
        let lines: Vec<String> = self.lines.iter().map(|(name, line)| format_entry(0, name, Some(line))).collect();
        format!("{}/{}/{}", self.started_ms, self.read_ms, lines.join(","))
    }

    fn parse(text: &str) -> Option<OwnFiles> {
        let [started_ms, read_ms, lines] = text.splitn(3, '/').collect::<Vec<_>>()[..] else { return None };
        let lines = parse_changes(lines)?.into_iter().map(|(name, change)| Some((name, change.line?)));
        Some(OwnFiles::new(lines.collect::<Option<_>>()?, started_ms.parse().ok()?, read_ms.parse().ok()?))
    }
}

/// The text of changes, each with its user's name.
pub fn format_changes<'a>(changes: impl IntoIterator<Item = (&'a [u8], &'a Change)>) -> String {
    let format = |(name, change): (&[u8], &Change)| {
        let entry = format_entry(change.version, name, change.line.as_deref());
        match change.source {
            Source::Command => entry,
            Source::Load => format!("load/{entry}"),
            Source::Save => format!("save/{entry}"),
            Source::Start { edited_after_ms } => format!("{edited_after_ms}/{entry}"),
        }
    };
    changes.into_iter().map(format).collect::<Vec<_>>().join(",")
}

/// A change without its source.
fn format_entry(version: u64, name: &[u8], line: Option<&[u8]>) -> String {
    let mut text = version.to_string().into_bytes();
    for field in [name].into_iter().chain(line) {
        text.push(b':');
        hex::encode(field, &mut text);
    }
    String::from_utf8_lossy(&text).into_owned()
}

/// Reads what [`format_changes`] writes. `None` if it is damaged.
pub fn parse_changes(text: &str) -> Option<Changes> {
    let parse = |text: &str| {
        let (source, entry) = match text.split_once('/') {
            None => (Source::Command, text),
            Some(("load", entry)) => (Source::Load, entry),
            Some(("save", entry)) => (Source::Save, entry),
            Some((time, entry)) => (Source::Start { edited_after_ms: time.parse().ok()? }, entry),
        };
        let mut fields = entry.split(':');
        let version = fields.next()?.parse::<i64>().ok()?.try_into().ok()?;
        let name = hex::decode(fields.next()?.as_bytes())?;
        let line = fields.next().map_or(Some(None), |line| hex::decode(line.as_bytes()).map(Some))?;
        Some((name, Change { version, source, line }))
    };
    text.split_terminator(',').map(parse).collect()
}
