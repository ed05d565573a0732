//! Checks README.md, ARCHITECTURE.md and the pages in `docs/` and `.github/`: links, lengths, and the tables that repeat what
//! the program knows.
//!
//! No server is started. The examples of the pages are run by `tools/manual-test`.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use slotcore::base::guards::{Effect, Guard, Row};
use slotcore::config::{Applies, DIFFERENCES, DIRECTIVES};

const README_LINES_MAX: usize = 119;
const README_LINE_CHARS_MAX: usize = 100;
const PAGE_LINES_MAX: usize = 299;
/// Folders whose files the pages name with their full path.
const FOLDERS: &[&str] = &["conf", "docs", "src", "tests", "tools"];

struct Page {
    path: PathBuf,
    text: String,
}

impl Page {
    fn read(path: PathBuf) -> Page {
        let text = fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        Page { path, text }
    }

    /// The path for messages, such as `docs/guides/cluster.md`.
    fn name(&self) -> String {
        self.path.strip_prefix(root()).unwrap_or(&self.path).display().to_string()
    }
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn pages() -> Vec<Page> {
    let mut paths = vec![root().join("README.md"), root().join("ARCHITECTURE.md"), root().join("CHANGELOG.md")];
    let mut folders = vec![root().join("docs"), root().join(".github")];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).expect("a folder") {
            let path = entry.expect("an entry").path();
            if path.is_dir() {
                folders.push(path);
            } else if path.extension().is_some_and(|end| end == "md") {
                paths.push(path);
            }
        }
    }
    paths.sort();
    paths.into_iter().map(Page::read).collect()
}

/// The lines outside of fenced blocks. A block ends with at least as many backquotes as it began with.
fn prose(text: &str) -> Vec<&str> {
    let mut fence: Option<usize> = None;
    let mut lines = Vec::new();
    for line in text.lines() {
        let start = line.trim_start();
        let marks = start.len() - start.trim_start_matches('`').len();
        match fence {
            Some(opened) if marks >= opened => fence = None,
            Some(_) => {}
            None if marks >= 3 => fence = Some(marks),
            None => lines.push(line),
        }
    }
    lines
}

/// The targets of links in a line.
fn links(line: &str) -> impl Iterator<Item = &str> {
    line.split("](").skip(1).filter_map(|rest| rest.split(')').next())
}

/// What links to headings of a page end with: `## Back up` is `#back-up`.
fn anchors(text: &str) -> BTreeSet<String> {
    let headings = prose(text).into_iter().filter(|line| line.starts_with('#'));
    let anchor = |heading: &str| -> String {
        let title = heading.trim_start_matches('#').trim().to_lowercase();
        let kept = title.chars().filter(|c| c.is_alphanumeric() || matches!(c, ' ' | '-' | '_'));
        kept.map(|c| if c == ' ' { '-' } else { c }).collect()
    };
    headings.map(anchor).collect()
}

fn assert_none(what: &str, found: &[String]) {
    assert!(found.is_empty(), "{what}:\n  {}", found.join("\n  "));
}

#[test]
fn every_link_leads_somewhere() {
    let mut wrong = Vec::new();
    for page in pages() {
        for link in prose(&page.text).into_iter().flat_map(links).filter(|link| !link.contains("://")) {
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            let folder = page.path.parent().expect("the page's folder");
            let target = if file.is_empty() { page.path.clone() } else { folder.join(file) };
            let is_there = match anchor {
                "" => target.exists(),
                anchor => fs::read_to_string(&target).is_ok_and(|text| anchors(&text).contains(anchor)),
            };
            if !is_there {
                wrong.push(format!("{}: {link}", page.name()));
            }
        }
    }
    assert_none("links that lead nowhere", &wrong);
}

#[test]
fn the_package_has_all_that_the_readme_links_to() {
    let manifest = fs::read_to_string(root().join("Cargo.toml")).expect("the manifest");
    let included = manifest.lines().find(|line| line.starts_with("include = ")).expect("the list of packed files");
    let patterns: Vec<&str> = included.split('"').skip(1).step_by(2).collect();
    let is_packed = |file: &str| {
        patterns.iter().any(|pattern| match pattern.split_once('*') {
            Some((start, end)) => file.starts_with(start) && file.ends_with(end.trim_start_matches('*')),
            None => file == *pattern,
        })
    };
    let readme = Page::read(root().join("README.md"));
    let linked = prose(&readme.text).into_iter().flat_map(links).filter(|link| !link.contains("://"));
    let linked = linked.filter_map(|link| link.split('#').next()).filter(|file| !file.is_empty());
    let missing: Vec<String> = linked.filter(|file| !is_packed(&format!("/{file}"))).map(str::to_owned).collect();
    assert_none("files that Cargo.toml does not include", &missing);
}

/// `tools/cluster` in a text or an example; in ARCHITECTURE.md also `runtime/ring.rs`, which is below `src/`.
#[test]
fn files_that_pages_name_exist() {
    let mut wrong = Vec::new();
    for page in pages() {
        for word in page.text.split(|c: char| !c.is_alphanumeric() && !"/._-".contains(c)) {
            let word = word.trim_matches(|c: char| !c.is_alphanumeric());
            let folder = word.split_once('/').map_or("", |(folder, _)| folder);
            let file = if FOLDERS.contains(&folder) {
                root().join(word)
            } else if !folder.is_empty() && root().join("src").join(folder).is_dir() {
                root().join("src").join(word)
            } else {
                continue;
            };
            if !file.exists() {
                wrong.push(format!("{}: {word}", page.name()));
            }
        }
    }
    assert_none("files that do not exist", &wrong);
}

#[test]
fn the_index_lists_every_page() {
    let index = Page::read(root().join("docs/README.md"));
    let listed: BTreeSet<String> = links(&index.text).map(|link| format!("docs/{link}")).collect();
    let names = pages().into_iter().map(|page| page.name());
    let missing = names.filter(|name| name.starts_with("docs/") && *name != index.name() && !listed.contains(name));
    assert_none("docs/README.md lacks pages", &Vec::from_iter(missing));
}

#[test]
fn the_changelog_has_this_version() {
    let heading = concat!("## ", env!("CARGO_PKG_VERSION_MAJOR"), ".", env!("CARGO_PKG_VERSION_MINOR"));
    let changelog = Page::read(root().join("CHANGELOG.md"));
    assert!(changelog.text.lines().any(|line| line == heading), "CHANGELOG.md lacks '{heading}'");
}

#[test]
fn pages_are_short() {
    let mut wrong = Vec::new();
    for page in pages() {
        let name = page.name();
        let lines_max = if name == "README.md" { README_LINES_MAX } else { PAGE_LINES_MAX };
        let lines_count = page.text.lines().count();
        if lines_count > lines_max {
            wrong.push(format!("{name} has {lines_count} lines, at most {lines_max} are allowed"));
        }
        if name == "README.md" {
            let long = (1..).zip(page.text.lines()).filter(|(_, line)| line.chars().count() > README_LINE_CHARS_MAX);
            wrong.extend(long.map(|(number, _)| format!("{name}:{number} is longer than {README_LINE_CHARS_MAX}")));
        }
    }
    assert_none("too long", &wrong);
}

/// The rows below a heading, without the head of the table.
fn rows_below<'a>(page: &'a Page, heading: &str) -> Vec<&'a str> {
    let from = page.text.lines().skip_while(|line| *line != heading).skip(1);
    from.take_while(|line| !line.starts_with('#')).filter(|line| line.starts_with("| `")).collect()
}

#[test]
fn the_page_on_guards_has_the_rows_of_their_table() {
    let page = Page::read(root().join("docs/reference/guards.md"));
    for (effect, heading) in [
        (Effect::Delays, "## Guards that delay"),
        (Effect::Refuses, "## Guards that refuse"),
        (Effect::Closes, "## Guards that close clients"),
        (Effect::Discards, "## Guards that discard"),
    ] {
        let line = |Row { name, cause, remedy, directive, .. }: &Row| {
            let directive = if directive.is_empty() { "None".to_owned() } else { format!("`{directive}`") };
            format!("| `{name}` | {cause} | {remedy} | {directive} |")
        };
        let rows = Guard::ALL.iter().map(|guard| guard.row()).filter(|row| row.effect == effect);
        assert_eq!(rows_below(&page, heading), rows.map(line).collect::<Vec<_>>());
    }
}

#[test]
fn directives_without_effect_are_those_of_the_program() {
    // Heading, reason, names.
    let mut groups: Vec<(&str, &str, Vec<String>)> = Vec::new();
    for directive in DIRECTIVES {
        let (heading, reason) = match directive.applies {
            Applies::Now => continue,
            Applies::Later(what) => ("### Not supported yet", what),
            Applies::Never(why) => ("### Nothing to set", why),
            Applies::Refused(why) => ("### Refused", why),
        };
        let name = format!("`{}`", directive.name);
        match groups.iter_mut().find(|group| group.0 == heading && group.1 == reason) {
            Some(group) => group.2.push(name),
            None => groups.push((heading, reason, vec![name])),
        }
    }
    let page = Page::read(root().join("docs/reference/configuration.md"));
    for heading in ["### Not supported yet", "### Nothing to set", "### Refused"] {
        let of_heading = groups.iter().filter(|group| group.0 == heading);
        let rows: Vec<String> =
            of_heading.map(|(_, reason, names)| format!("| {} | {reason} |", names.join(", "))).collect();
        let expected = rows.join("\n");
        let shown = rows_below(&page, heading).join("\n");
        assert!(shown == expected, "{}, below '{heading}', should have these rows:\n{expected}", page.name());
    }
}

#[test]
fn directives_that_redis_lacks_are_listed() {
    let page = Page::read(root().join("docs/reference/configuration.md"));
    let missing = DIFFERENCES.iter().filter(|(name, _)| !page.text.contains(&format!("`{name}`")));
    let missing: Vec<String> = missing.map(|(name, _)| (*name).to_owned()).collect();
    assert_none("docs/reference/configuration.md lacks directives", &missing);
}

#[test]
fn the_reader_of_this_test_passes_over_examples() {
    let text = "# A `b`, c\n[x](y.md#z)\n````\n```console\n[no](no)\n```\n````\n[u](v) [w](#a-b-c)";
    let found: Vec<&str> = prose(text).into_iter().flat_map(links).collect();
    assert_eq!(found, ["y.md#z", "v", "#a-b-c"]);
    assert!(anchors(text).contains("a-b-c"));
}
