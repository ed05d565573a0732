//! The console: runs one line on the node of its keys, and gives the page the help for all commands.

use std::fmt::Write;

use serde::{Deserialize, Serialize};

use super::limits::{self, Facts, Permission, Spec};
use super::{Error, Nodes, accepted};
use crate::admin::ConsoleUse;
use crate::admin::client::{Client, Trouble};
use crate::admin::monitor::sample::memory_usage;
use crate::admin::monitor::text::{escaped, plain, printable};
use crate::admin::reply::Reply;
use crate::base::slot::key_slot;
use crate::base::sorting::CompactSort;
use crate::base::words::split_words;
use crate::resp::{BOUNDED_REPLY_BYTES, REPLY_TOO_LONG};

/// A reply is cut after so many bytes of text.
const OUTPUT_BYTES_MAX: usize = 128 << 10;
/// A line with more keys is taken to use large ones.
const MEASURED_KEYS_MAX: usize = 200;

/// What the page asks for.
#[derive(Debug, Deserialize)]
pub struct Line {
    /// With quotes as for redis-cli.
    text: String,
    /// The id of the node for a command without keys. `None` for the first primary.
    node: Option<String>,
    /// The user has confirmed a warning for this line.
    is_confirmed: bool,
}

/// What has become of a line.
#[derive(Debug, Serialize)]
pub struct Outcome {
    /// `reply`, `error`, `refused`, or `confirm` for a line that has not run yet.
    kind: &'static str,
    text: String,
    /// The id of the node that has answered, or that the line is meant for.
    node: Option<String>,
}

/// Runs a line, unless `limits` forbid that.
///
/// # Errors
/// The node does not answer, or does not say what the command does.
pub fn run(
    nodes: &mut Nodes,
    line: Line,
    allows_changes: bool,
    use_of: fn(&str) -> ConsoleUse,
) -> Result<Outcome, Error> {
    let words =
        split_words(line.text.as_bytes()).filter(|words| !words.is_empty()).ok_or("The quotes are not balanced.")?;
    let request: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
    let mut member = match &line.node {
        Some(id) => nodes.find(id)?,
        None => nodes.first_answering()?,
    };
    let client = nodes.client(member)?;
    let Some(mut spec) = spec_of(client, &words)? else {
        return Ok(Outcome {
            kind: "error",
            text: format!("ERR unknown command '{}'", printable(&words[0])),
            node: None,
        });
    };
    let keys = if spec.has_keys { keys_of(client, &spec, &request)? } else { Reply::Nil };
    spec.complexity = complexity_of(client, &spec.name)?;
    spec.console_use = use_of(&spec.name);
    let mut facts = Facts::default();
    if spec.may_walk_keys() {
        facts.all_keys_count = client.raw(&[b"DBSIZE"])?.count().unwrap_or(u64::MAX);
    }
    if let Some(key) = keys.items().first() {
        member = nodes.owner(key_slot(key.bytes()))?;
        facts.keys_bytes = size_of(nodes, keys.items())?;
    }
    facts.bounds_replies = nodes.bound_replies(member)?;
    let node = Some(nodes.members[member].id.clone());
    let without_reply = |kind, text| Ok(Outcome { kind, text, node });
    match limits::judge(&spec, &words, facts, allows_changes) {
        Permission::Refuse(reason) => return without_reply("refused", reason),
        Permission::Confirm(warning) if !line.is_confirmed => return without_reply("confirm", warning),
        Permission::Run | Permission::Confirm(_) => {}
    }
    let (member, reply) = match nodes.send(member, &request) {
        Ok((_, Reply::Error(text))) if text == REPLY_TOO_LONG.as_bytes() => {
            let limit_mib = BOUNDED_REPLY_BYTES >> 20;
            let advice = "Ask for a part, or use the key browser.";
            return without_reply("refused", format!("The reply has more than {limit_mib} MiB. {advice}"));
        }
        Err(trouble) if trouble.is_too_long() => {
            return without_reply("error", "The command has run, but its reply is too long to show.".to_owned());
        }
        answer => answer?,
    };
    let mut text = String::new();
    show(&reply, 0, &mut text);
    if text.len() > OUTPUT_BYTES_MAX {
        text.truncate(text.floor_char_boundary(OUTPUT_BYTES_MAX));
        text.push_str("\n… The rest is not shown.");
    }
    let kind = if matches!(reply, Reply::Error(_)) { "error" } else { "reply" };
    Ok(Outcome { kind, text, node: Some(nodes.members[member].id.clone()) })
}

fn lacks_command() -> Error {
    "The console must ask the node what a command does. Give the user the right +command.".into()
}

/// What COMMAND INFO says of the line's subcommand, or else of its command.
///
/// Only the first word is sent. A node hides passwords from MONITOR and its slow log only in the commands that take them.
fn spec_of(client: &mut Client, words: &[Vec<u8>]) -> Result<Option<Spec>, Error> {
    let name = words.join(&b'|').to_ascii_lowercase();
    // A node with a slow script refuses COMMAND INFO.
    if let Some(name) = ["script|kill", "function|kill"].into_iter().find(|kill| kill.as_bytes() == name) {
        return Ok(Some(Spec { name: name.to_owned(), ..Spec::default() }));
    }
    match client.raw(&[b"COMMAND", b"INFO", &words[0]])? {
        Reply::Error(text) if text.starts_with(b"NOPERM ") => Err(lacks_command()),
        reply => {
            Ok(accepted(reply)?.items().first().and_then(|entry| Spec::parse(entry, words.get(1).map(Vec::as_slice))))
        }
    }
}

/// The reply to COMMAND GETKEYS, which has no items for a line without keys or with wrong arguments.
fn keys_of(client: &mut Client, spec: &Spec, request: &[&[u8]]) -> Result<Reply, Error> {
    let mut words = [&[&b"COMMAND"[..], b"GETKEYS"], request].concat();
    // See `spec_of`.
    for at in (2..words.len()).filter(|_| spec.name == "migrate") {
        let secrets_count = [&b"AUTH"[..], b"AUTH2"].iter().position(|name| words[at].eq_ignore_ascii_case(name));
        words.iter_mut().skip(at + 1).take(secrets_count.map_or(0, |place| place + 1)).for_each(|word| *word = b"-");
    }
    let keys = client.raw(&words)?;
    if keys.bytes().starts_with(b"NOPERM ") { Err(lacks_command()) } else { Ok(keys) }
}

/// What COMMAND DOCS says of the time of a command. Empty if it says nothing.
fn complexity_of(client: &mut Client, name: &str) -> Result<String, Error> {
    let docs = client.raw(&[b"COMMAND", b"DOCS", name.as_bytes()])?;
    Ok(docs.items().get(1).and_then(|docs| docs.field("complexity")).map(Reply::text).unwrap_or_default())
}

/// The memory of these keys together, as far as it matters to `limits`.
fn size_of(nodes: &mut Nodes, keys: &[Reply]) -> Result<u64, Error> {
    let mut sum_bytes = if keys.len() > MEASURED_KEYS_MAX { u64::MAX } else { 0 };
    for key in keys.iter().map(Reply::bytes) {
        if sum_bytes > limits::LARGE_BYTES {
            break;
        }
        sum_bytes = match nodes.send(nodes.owner(key_slot(key))?, &memory_usage(key))?.1 {
            Reply::Error(text) if text.starts_with(b"NOPERM ") && text.ends_with(b"command") => u64::MAX,
            // The node refuses the line too, and says why.
            Reply::Error(text) if text.starts_with(b"NOPERM ") => 0,
            reply => sum_bytes.saturating_add(accepted(reply)?.count().unwrap_or(0)),
        };
    }
    Ok(sum_bytes)
}

/// Appends a reply as redis-cli shows it. The lines after the first are indented by `indent` blanks.
fn show(reply: &Reply, indent: usize, out: &mut String) {
    let quoted = |bytes: &[u8]| {
        let lines = bytes.split(|byte| *byte == b'\n').map(|line| escaped(line, OUTPUT_BYTES_MAX));
        lines.collect::<Vec<_>>().join(r"\n").replace('"', "\\\"")
    };
    let _ = match reply {
        Reply::Simple(text) => write!(out, "{}", escaped(text, OUTPUT_BYTES_MAX)),
        Reply::Error(text) => write!(out, "(error) {}", escaped(text, OUTPUT_BYTES_MAX)),
        Reply::Integer(number) => write!(out, "(integer) {number}"),
        Reply::Nil => write!(out, "(nil)"),
        // Reports such as INFO end with a line end.
        Reply::Bulk(bytes) if indent == 0 && bytes.ends_with(b"\n") => {
            let lines = String::from_utf8_lossy(bytes).replace("\r\n", "\n");
            match plain(lines.as_bytes()).filter(|_| std::str::from_utf8(bytes).is_ok()) {
                Some(text) => write!(out, "{}", text.trim_end()),
                None => write!(out, "\"{}\"", quoted(bytes)),
            }
        }
        Reply::Bulk(bytes) => write!(out, "\"{}\"", quoted(bytes)),
        Reply::Array(items) if items.is_empty() => write!(out, "(empty array)"),
        Reply::Array(items) => {
            let width = items.len().to_string().len();
            for (item, number) in items.iter().zip(1..) {
                if out.len() > OUTPUT_BYTES_MAX {
                    break;
                }
                let _ = if number == 1 {
                    write!(out, "{number:>width$}) ")
                } else {
                    write!(out, "\n{:indent$}{number:>width$}) ", "")
                };
                show(item, indent + width + 2, out);
            }
            Ok(())
        }
    };
}

/// The help for one command or subcommand.
#[derive(Debug, Serialize)]
pub struct Help {
    /// In capitals, such as `CONFIG GET`.
    name: String,
    /// The arguments. Empty if the node does not describe them.
    syntax: String,
    summary: String,
    complexity: String,
}

/// Returns the help from COMMAND DOCS, sorted by name.
///
/// # Errors
/// The node does not answer, or refuses.
pub fn help(nodes: &mut Nodes) -> Result<Vec<Help>, Error> {
    let (member, mut all) = (nodes.first_answering()?, Vec::new());
    add_help(&accepted(nodes.client(member)?.raw(&[b"COMMAND", b"DOCS"])?)?, &mut all);
    all.compact_sort_by(|one, other| one.name.cmp(&other.name));
    Ok(all)
}

fn add_help(commands: &Reply, all: &mut Vec<Help>) {
    for [name, docs] in commands.items().as_chunks().0 {
        let text = |field| docs.field(field).map(|text| printable(text.bytes())).unwrap_or_default();
        match docs.field("subcommands") {
            Some(subcommands) => add_help(subcommands, all),
            None => all.push(Help {
                name: printable(name.bytes()).to_ascii_uppercase().replace('|', " "),
                syntax: syntax(docs, " "),
                summary: text("summary"),
                complexity: text("complexity"),
            }),
        }
    }
}

/// The arguments of a command or of a group of arguments, as in `key [NX | XX] field [field ...]`.
fn syntax(parent: &Reply, separator: &str) -> String {
    let one = |argument: &Reply| {
        let text = |field| argument.field(field).map(|text| printable(text.bytes()));
        let has = |flag: &str| {
            argument.field("flags").is_some_and(|flags| flags.items().iter().any(|own| own.bytes() == flag.as_bytes()))
        };
        let value = match text("type").as_deref() {
            Some("pure-token") => None,
            Some("oneof") if has("optional") && text("token").is_none() => Some(syntax(argument, " | ")),
            Some("oneof") => Some(format!("<{}>", syntax(argument, " | "))),
            Some("block") => Some(syntax(argument, " ")),
            _ => text("display_text").or_else(|| text("name")),
        };
        let once = text("token").into_iter().chain(value.clone()).collect::<Vec<_>>().join(" ");
        let again = if has("multiple_token") { once.clone() } else { value.unwrap_or_default() };
        let all = if has("multiple") { format!("{once} [{again} ...]") } else { once };
        if has("optional") { format!("[{all}]") } else { all }
    };
    parent.field("arguments").map_or(&[][..], Reply::items).iter().map(one).collect::<Vec<_>>().join(separator)
}

impl Nodes {
    /// Lets the nodes stop long replies: this member, and those to which its keys have led. Returns whether all do.
    fn bound_replies(&mut self, member: usize) -> Result<bool, Trouble> {
        self.client(member)?;
        self.clients.iter_mut().flatten().try_fold(true, |do_all, client| {
            Ok(client.raw(&[b"CLIENT", b"REPLY", b"BOUNDED"])?.status() == b"OK" && do_all)
        })
    }

    /// The first primary with keys that takes the connection, or else any node.
    pub(super) fn first_answering(&mut self) -> Result<usize, Error> {
        let mut last: Option<Trouble> = None;
        for member in self.primaries().into_iter().chain(0..self.members.len()) {
            match self.client(member) {
                Ok(_) => return Ok(member),
                Err(trouble) if trouble.reply().is_some() => return Err(trouble.into()),
                Err(trouble) => last = Some(trouble),
            }
        }
        Err(last.map_or_else(|| "No node is known.".into(), Error::from))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_look_as_in_redis_cli_and_have_no_control_characters() {
        let bulk = |bytes: &[u8]| Reply::Bulk(bytes.to_vec());
        let nested =
            Reply::Array(vec![bulk(b"0"), Reply::Array(vec![bulk(b"\"\x1b\n"), Reply::Integer(2), Reply::Nil])]);
        for (reply, expected) in [
            (nested, "1) \"0\"\n2) 1) \"\\\"\\x1b\\n\"\n   2) (integer) 2\n   3) (nil)"),
            (bulk(b"# Server\r\nos:Linux\r\n"), "# Server\nos:Linux"),
            (bulk(b"\xff\n"), "\"\\xff\\n\""),
        ] {
            let mut text = String::new();
            show(&reply, 0, &mut text);
            assert_eq!(text, expected);
        }
    }
}
