//! Each guard is counted somewhere, and has two tests: its disaster, and the nearest ordinary load.

use std::fs;
use std::path::{Path, PathBuf};

use slotcore::base::guards::{ERRORS, Guard};
use slotcore::config::DIRECTIVES;

use crate::assert_none;

/// The text of all Rust files in these folders, without lines of comments and without the table of guards.
fn text_of(folders: &[&str]) -> String {
    let mut paths: Vec<PathBuf> = folders.iter().map(|name| Path::new(env!("CARGO_MANIFEST_DIR")).join(name)).collect();
    let mut code = String::new();
    while let Some(path) = paths.pop() {
        if path.is_dir() && !path.ends_with("base/guards") {
            paths.extend(fs::read_dir(path).expect("a folder").map(|entry| entry.expect("an entry").path()));
        } else if path.extension().is_some_and(|end| end == "rs") {
            let text = fs::read_to_string(path).expect("a source file");
            code.extend(text.lines().filter(|line| !line.trim_start().starts_with("//")));
        }
    }
    code
}

#[test]
fn each_guard_has_a_test_in_which_it_acts_and_one_in_which_it_is_silent() {
    let code: String = text_of(&["tests/blackbox", "tests/clusters", "tests/simulator"]).split_whitespace().collect();
    let calls =
        Guard::ALL.iter().flat_map(|guard| ["acted", "silent"].map(|it| format!("assert_{it}(Guard::{guard:?},")));
    assert_none("no test has these calls", &calls.filter(|call| !code.contains(call)).collect::<Vec<_>>());
}

#[test]
fn each_guard_is_used_and_names_a_directive_that_exists() {
    let code = text_of(&["src"]);
    let is_used =
        |guard: &Guard| code.contains(&format!("Guard::{guard:?}")) || ERRORS.iter().any(|(.., it)| it == guard);
    let has_directive = |guard: &Guard| {
        let name = guard.row().directive;
        name.is_empty() || DIRECTIVES.iter().any(|directive| directive.name == name)
    };
    let wrong = Guard::ALL.iter().filter(|guard| !(is_used(guard) && has_directive(guard)));
    assert_none("unused guards, or unknown directives", &wrong.map(|guard| format!("{guard:?}")).collect::<Vec<_>>());
}

#[test]
fn the_errors_of_guards_are_those_that_the_node_sends() {
    let code = text_of(&["src"]);
    // Search makes these from the name of the limit.
    let is_sent = |start: &str| {
        code.contains(start)
            || start.strip_prefix("ERR too many ").is_some_and(|name| code.contains(&format!("(\"{name}\",")))
    };
    let wrong = ERRORS.iter().filter(|(start, ..)| !is_sent(start)).map(|(start, ..)| (*start).to_owned());
    assert_none("no code has these errors", &wrong.collect::<Vec<_>>());
}
