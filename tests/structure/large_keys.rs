//! `tools/large-keys` has a row for each type of value, and for each purpose of a snapshot or a load.

use std::fs;
use std::path::Path;

use crate::assert_none;
use crate::source::{Source, items, leading_word, members, sources};

/// Variants that only wrap the variants of another enum.
const WRAPPERS: &[&str] = &["Object", "Module"];

/// The text of the table that begins with this line, without lines of comments.
fn table(file: &str, first_line: &str) -> String {
    let text = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(file)).expect("the file of a table");
    let lines = text.lines().skip_while(|line| !line.starts_with(first_line));
    let rows = lines.take_while(|line| !line.starts_with(['}', ']']));
    rows.filter(|line| !line.trim_start().starts_with('#') && !line.trim_start().starts_with("//")).collect()
}

fn source<'s>(sources: &'s [Source], path: &str) -> &'s Source {
    sources.iter().find(|source| source.path == path).unwrap_or_else(|| panic!("src/{path} has moved"))
}

/// The words with which the members of an item begin.
fn names(item: &str) -> Vec<&str> {
    let names: Vec<&str> = members(item).map(leading_word).filter(|name| !name.is_empty()).collect();
    assert!(names.len() > 1, "no members are found in {item}");
    names
}

fn variants<'s>(sources: &'s [Source], path: &str, name: &str) -> Vec<&'s str> {
    let item = items(source(sources, path), "enum").find(|item| leading_word(item) == name);
    names(item.unwrap_or_else(|| panic!("src/{path} has no enum {name}")))
}

fn types(sources: &[Source]) -> Vec<&str> {
    let modules = items(source(sources, "keyspace/modules/mod.rs"), "module_types!").next();
    let mut types = variants(sources, "keyspace/value.rs", "Value");
    types.extend(variants(sources, "keyspace/object.rs", "Object"));
    types.extend(names(modules.expect("the table of the types of modules")));
    types.retain(|name| !WRAPPERS.contains(name));
    types
}

#[test]
fn each_type_has_a_row_in_the_sweep_and_in_its_short_form() {
    let sources = sources();
    let mut missing = Vec::new();
    for (file, first_line) in
        [("tools/lib/large_keys/values.py", "VALUES = "), ("tests/blackbox/large_keys.rs", "const SHAPES")]
    {
        let rows = table(file, first_line);
        let lacking = types(&sources).into_iter().filter(|name| !rows.contains(&format!("\"{name}\",")));
        missing.extend(lacking.map(|name| format!("{name} in {file}")));
    }
    assert_none("types without a row", &missing);
}

#[test]
fn each_purpose_of_a_snapshot_or_a_load_has_an_event_in_the_sweep() {
    let sources = sources();
    let rows = table("tools/lib/large_keys/events.py", "EVENTS = ");
    let mut missing = Vec::new();
    for (path, name) in [("persistence/snapshots/saving.rs", "SaveFor"), ("persistence/loading/machine.rs", "LoadFor")]
    {
        let purposes = variants(&sources, path, name).into_iter().map(|variant| format!("\"{name}::{variant}\""));
        missing.extend(purposes.filter(|purpose| !rows.contains(purpose.as_str())));
    }
    assert_none("no row of EVENTS in tools/lib/large_keys/events.py has these purposes", &missing);
}
