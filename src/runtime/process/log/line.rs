//! One line of the log in each `log-format`. Fields and their names are Valkey's:
//!
//! ```text
//! 7:M 21 Nov 2026 06:30:00.123 * Ready
//! pid=7 role=primary timestamp="21 Nov 2026 06:30:00.123" level=notice message="Ready"
//! {"pid":7,"role":"primary","timestamp":"21 Nov 2026 06:30:00.123","level":"notice","message":"Ready"}
//! ```
//!
//! No message can end its field or its line, or send control characters to a terminal.

use std::fmt::{self, Display, Formatter, Write};

use super::time::Timestamp;
use crate::config::LogFormat;

/// How important a message is, with the names of `loglevel`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    Debug,
    Verbose,
    Notice,
    Warning,
}

/// A line, without its end.
pub struct Line<'a> {
    pub format: LogFormat,
    pub process_id: u32,
    pub is_replica: bool,
    pub timestamp: Timestamp,
    pub severity: Severity,
    pub message: &'a str,
}

impl Display for Line<'_> {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        let Line { process_id, timestamp, message, .. } = self;
        let (letter, role) = if self.is_replica { ('S', "replica") } else { ('M', "primary") };
        let (sign, level) = match self.severity {
            Severity::Debug => ('.', "debug"),
            Severity::Verbose => ('-', "info"),
            Severity::Notice => ('*', "notice"),
            Severity::Warning => ('#', "warning"),
        };
        match self.format {
            LogFormat::Legacy => write!(out, "{process_id}:{letter} {timestamp} {sign} {}", OneLine(message)),
            LogFormat::Logfmt => {
                // Valkey replaces these characters, so its readers may take the next quote for the end of the field.
                let message = message.replace('"', "'").replace(['\r', '\n'], " ");
                let message = Quoted(&message);
                write!(out, r#"pid={process_id} role={role} timestamp="{timestamp}" level={level} message={message}"#)
            }
            LogFormat::Json => write!(
                out,
                r#"{{"pid":{process_id},"role":"{role}","timestamp":"{timestamp}","level":"{level}","message":{}}}"#,
                Quoted(message)
            ),
        }
    }
}

/// Whether a terminal or a reader of lines may act on the character.
fn is_unsafe(character: char) -> bool {
    character.is_control() || matches!(character, '\u{2028}' | '\u{2029}')
}

/// Shows text without quotes, with `\n`, `\r` or `\xNN` for control characters other than the tab.
pub struct OneLine<'a>(pub &'a str);

impl Display for OneLine<'_> {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        self.0.chars().try_for_each(|character| match is_unsafe(character) && character != '\t' {
            true => write!(out, "{}", character.encode_utf8(&mut [0; 4]).as_bytes().escape_ascii()),
            false => out.write_char(character),
        })
    }
}

/// Shows text as a JSON string. Parsers of logfmt know the same escapes.
struct Quoted<'a>(&'a str);

impl Display for Quoted<'_> {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        out.write_char('"')?;
        self.0.chars().try_for_each(|character| match character {
            '"' | '\\' | '\n' | '\r' | '\t' => write!(out, "{}", character.escape_default()),
            _ if is_unsafe(character) => write!(out, "\\u{:04x}", u32::from(character)),
            _ => out.write_char(character),
        })?;
        out.write_char('"')
    }
}
