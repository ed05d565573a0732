//! What the drivers in `runtime/features/` may name.

use crate::assert_none;
use crate::source::{Source, leading_word, lines_with, sources};

/// The modules of `runtime/features/`, from the bottom up. Each may name those before it. It reaches the others only
/// through `events`.
const ORDER: &[&str] = &[
    "replies",
    "host",
    "retired",
    "disk",
    "data_dir",
    "tls",
    "defragmentation",
    "packing",
    "busy_script",
    "key_moves",
    "long_reads",
    "search",
    "bus",
    "group",
    "snapshots",
    "aof",
    "aof/manager",
    "loading",
    "replication",
    "migration",
    "shutdown",
    "relocation",
    "scaling",
    "metrics",
];

/// The files with the tables of features and of events, which name all drivers.
const TABLES: &[&str] = &["runtime/features/mod.rs", "runtime/features/events.rs"];

/// The place in `ORDER` of a module, or of an item in it. The path begins at the crate's root.
fn rank(path: &[String]) -> Option<usize> {
    let path = path.join("/") + "/";
    ORDER.iter().rposition(|name| path.starts_with(&format!("runtime/features/{name}/")))
}

fn is_driver(source: &Source) -> bool {
    source.path.starts_with("runtime/features/") && !TABLES.contains(&source.path.as_str())
}

fn against_the_order(sources: &[Source]) -> Vec<String> {
    let mut wrong = Vec::new();
    for source in sources.iter().filter(|source| is_driver(source)) {
        let Some(own) = rank(&source.module()) else {
            wrong.push(format!("src/{}: has no place in the order", source.path));
            continue;
        };
        let above = source.paths().into_iter().filter(|(_, path)| rank(path).is_some_and(|other| other > own));
        wrong.extend(above.map(|(line, path)| format!("src/{}:{line}: {}", source.path, path.join("::"))));
    }
    wrong
}

/// The places where a driver names the state of another, or that of all.
fn foreign_state(sources: &[Source]) -> Vec<String> {
    let drivers = || sources.iter().filter(|source| is_driver(source));
    let mut names: Vec<(&str, Option<usize>)> = Vec::new();
    for source in drivers() {
        let states = source.code.split("impl Feature for ").skip(1).map(leading_word);
        names.extend(states.map(|name| (name, rank(&source.module()))));
    }
    let host = ORDER.iter().position(|name| *name == "host");
    names.extend(["Features", "FeatureMessage", "parts_mut", "parts()", "server()"].map(|name| (name, host)));
    let mut wrong = Vec::new();
    for source in drivers() {
        for (name, _) in names.iter().filter(|(_, owner)| *owner != rank(&source.module())) {
            let lines = lines_with(&source.code, name);
            wrong.extend(lines.iter().map(|line| format!("src/{}:{line}: {name}", source.path)));
        }
    }
    wrong
}

#[test]
fn drivers_name_only_drivers_below_them() {
    assert_none("drivers that name one above them; emit an event instead", &against_the_order(&sources()));
}

#[test]
fn drivers_name_only_their_own_state() {
    assert_none("drivers that name the state of another", &foreign_state(&sources()));
}

/// `FirstCore` and `First` rely on this: they check for the node's state once, when they are made.
#[test]
fn the_state_of_the_node_is_never_taken_from_its_core() {
    let mut wrong = Vec::new();
    for source in sources() {
        for (index, line) in source.code.lines().enumerate() {
            let moves = ["core.node.take", "core.node = ", "take(&mut core.node", "take(&mut self.core.node"];
            if moves.iter().any(|text| line.contains(text)) {
                wrong.push(format!("src/{}:{}", source.path, index + 1));
            }
        }
    }
    assert_none("places that take or replace `Core::node`", &wrong);
}

#[test]
fn features_do_not_name_the_server() {
    let mut wrong = Vec::new();
    for source in sources().iter().filter(|source| source.path.starts_with("runtime/features/")) {
        let paths = source.paths().into_iter().filter(|(_, path)| path.join("::").starts_with("runtime::server"));
        wrong.extend(paths.map(|(line, _)| format!("src/{}:{line}", source.path)));
    }
    assert_none("features that name the server; use `Host` instead", &wrong);
}

#[test]
fn the_turn_loop_names_no_driver() {
    let sources = sources();
    let source = sources.iter().find(|source| source.path == "runtime/server/worker.rs").expect("the turn loop");
    let drivers = ORDER.iter().skip_while(|name| **name != "retired");
    let is_named = |name: &&&str| {
        source.code.contains(&format!("features::{name}::"))
            || source.paths().iter().any(|(_, path)| rank(path).is_some_and(|rank| ORDER[rank] == **name))
    };
    let wrong: Vec<String> = drivers.filter(is_named).map(|name| (*name).to_owned()).collect();
    assert_none("drivers that the turn loop names; use a hook of `Feature` instead", &wrong);
}

#[test]
fn a_call_upwards_and_foreign_state_are_found() {
    let source = |path: &str, code: &str| Source { path: format!("runtime/features/{path}"), code: code.to_owned() };
    let sources = [
        source("bus/mod.rs", "use super::{Host, shutdown}; impl Feature for BusDriver {}"),
        source("shutdown/mod.rs", "use super::bus::BusDriver;"),
        source("new/mod.rs", ""),
    ];
    assert_eq!(against_the_order(&sources).len(), 2);
    assert_eq!(foreign_state(&sources), ["src/runtime/features/shutdown/mod.rs:1: BusDriver"]);
}
