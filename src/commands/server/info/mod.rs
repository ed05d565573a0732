//! INFO: what the node can tell about itself, in sections of `name:value` lines.
//!
//! `fields` is the table of what is shown, `figures` gathers it: each core copies its counters, and the core of the
//! connection merges the copies and writes the text. `metrics` reads the same table and the same figures.

mod common;
mod fields;
mod figures;
mod set_aside;

pub use common::CommonFigures;
pub use fields::{FIELDS, Field, Section, Show};
pub use figures::{CoreFigures, DatabaseFigures, Figures, Share, Wanted, add_resting_calls, human};

use crate::engine::context::Context;
use crate::engine::error::CommandError;
use crate::engine::row::{CommandRow, Run};
use crate::engine::spec::{Arity, CommandResult, Flags, Group, Keys, Part, Trait};
use crate::resp::Args;

/// About the length of a section's text.
const SECTION_BYTES: usize = 768;

/// The rows of this family.
pub const COMMANDS: &[CommandRow] = &[CommandRow {
    name: "info",
    arity: Arity::AtLeast(1),
    flags: Flags::LOADING.and(Flags::STALE).and(Flags::DANGEROUS),
    traits: &[Trait::OnlyReports, Trait::ReportsSections],
    keys: Keys::None,
    group: Group::Server,
    since: "1.0.0",
    summary: "Tells about the node and counts what it has done.",
    complexity: "O(1)",
    syntax: "[section [section ...]]",
    run: Run::OnEveryCore { part: info_part, merge: info_merge },
}];

/// Which sections the arguments ask for. Names that are no section ask for nothing.
fn sections(args: &Args<'_>) -> Vec<Section> {
    let asked: Vec<&[u8]> = args.iter().skip(1).collect();
    let has = |name: &str| asked.iter().any(|argument| argument.eq_ignore_ascii_case(name.as_bytes()));
    let all = has("all") || has("everything");
    let default = asked.is_empty() || has("default");
    let wanted = |section: &Section| {
        all && section.is_in_all()
            // As in Redis, only this name includes the sections of modules.
            || *section == Section::Search && has("everything")
            || default && section.is_default()
            || asked.iter().any(|argument| section.is_named(argument))
    };
    let mut sections = Section::ALL.to_vec();
    sections.retain(wanted);
    sections
}

/// Whether this INFO shows the memory of clients.
pub fn shows_memory(args: &Args<'_>) -> bool {
    sections(args).contains(&Section::Memory)
}

/// Whether this INFO shows the section on replication.
pub fn shows_replication(args: &Args<'_>) -> bool {
    sections(args).contains(&Section::Replication)
}

/// INFO [section ...], one core's share.
fn info_part(cx: &mut Context<'_>, args: &Args<'_>) -> Result<Part, CommandError> {
    Ok(Share::of(cx, wanted(&sections(args))).part())
}

/// What the shares of this INFO must contain.
fn wanted(sections: &[Section]) -> Wanted {
    Wanted {
        commands: sections.contains(&Section::Commandstats),
        latencies: sections.contains(&Section::Latencystats),
        tables: false,
        clients: [Section::Clients, Section::Memory, Section::Cores].iter().any(|section| sections.contains(section)),
        memory: sections.contains(&Section::Memory),
        cluster: sections.contains(&Section::ClusterInfo),
        search: sections.contains(&Section::Search),
    }
}

fn info_merge(cx: &mut Context<'_>, args: &Args<'_>, parts: Vec<Part>) -> CommandResult {
    let sections = sections(args);
    let has_totals =
        |one: &Section| !matches!(one, Section::Server | Section::Clients | Section::Cluster | Section::Keyspace);
    let of_resting = (sections.iter().any(has_totals) && !cx.caller.needs_all_keys).then(|| wanted(&sections));
    let mut figures = Figures::merge(cx.core, parts, of_resting);
    if sections.contains(&Section::Cores) {
        figures.common.count_slots(cx.core);
    }
    let mut text = Vec::with_capacity(sections.len() * SECTION_BYTES);
    for section in sections.into_iter().filter(|section| *section != Section::Group || figures.group.is_some()) {
        let gap = if text.is_empty() { "" } else { "\r\n" };
        [gap, "# ", section.title(), "\r\n"].iter().for_each(|part| text.extend_from_slice(part.as_bytes()));
        fields_of(section).iter().for_each(|field| append(field, &figures, &mut text));
    }
    cx.reply.verbatim("txt", &text);
    Ok(())
}

/// The rows of a section.
fn fields_of(section: Section) -> &'static [Field] {
    /// By section: the index of its first row, and the index behind its last row.
    const BOUNDS: [(usize, usize); Section::ALL.len()] = {
        let (mut bounds, mut at) = ([(0, 0); Section::ALL.len()], 0);
        while at < FIELDS.len() {
            let (start, end) = &mut bounds[FIELDS[at].section as usize];
            assert!(*end == 0 || *end == at, "the rows of a section follow each other");
            *start = if *end == 0 { at } else { *start };
            at += 1;
            *end = at;
        }
        bounds
    };
    let (start, end) = BOUNDS[section as usize];
    &FIELDS[start..end]
}

fn append(field: &Field, figures: &Figures<'_>, text: &mut Vec<u8>) {
    let mut digits = itoa::Buffer::new();
    let value = match field.show {
        Show::Integer(value) => Some(value(figures, &mut digits).into()),
        _ => field.value(figures),
    };
    if let Some(value) = value {
        text.extend_from_slice(field.name.as_bytes());
        text.push(b':');
        match *value.as_bytes() {
            // Most values are 0, which is not worth a call of `memcpy`.
            [digit] => text.push(digit),
            ref bytes => text.extend_from_slice(bytes),
        }
        return text.extend_from_slice(b"\r\n");
    }
    let mut put = |parts: &[&[u8]]| parts.iter().for_each(|part| text.extend_from_slice(part));
    if let Show::Lines(lines) = field.show {
        lines(figures).iter().for_each(|line| put(&[line.as_bytes(), b"\r\n"]));
    } else if let Show::ByteLines(lines) = field.show {
        lines(figures).iter().for_each(|line| put(&[line, b"\r\n"]));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resp::ArgsBuf;

    #[test]
    fn the_fields_of_a_section_stand_together() {
        let mut runs: Vec<_> =
            FIELDS.chunk_by(|a, b| a.section == b.section).map(|run| run[0].section.title()).collect();
        runs.sort_unstable();
        assert!(runs.windows(2).all(|pair| pair[0] != pair[1]), "{runs:?}");
    }

    fn titles(arguments: &[&str]) -> Vec<&'static str> {
        let args: ArgsBuf = std::iter::once(&"info").chain(arguments).collect();
        sections(&args.as_args()).into_iter().map(Section::title).collect()
    }

    #[test]
    fn arguments_choose_sections_once_and_in_order() {
        assert_eq!(titles(&["keyspace", "CPU", "cpu", "nonsense"]), ["CPU", "Keyspace"]);
        assert_eq!(titles(&[]), titles(&["default"]));
        assert_eq!(titles(&[]).len(), 12);
        assert_eq!(titles(&["all", "search"]), titles(&["everything"]));
        assert_eq!(titles(&["all", "cpu"]).len(), 17);
        assert_eq!(titles(&["all", "debug"]).len(), 18);
        assert_eq!(titles(&["CORES"]), ["Cores"]);
        assert_eq!(titles(&["default", "commandstats"]).len(), 13);
        assert_eq!(titles(&["sentinel"]), Vec::<&str>::new());
    }
}
