//! The layers of `engine`. A module imports only from its own layer and from those below it.

use std::collections::{BTreeMap, BTreeSet};

use crate::assert_none;
use crate::source::{Source, items, leading_word, lines_with, sources};

/// The layers from the bottom up, each with its modules.
const LAYERS: &[(&str, &str)] = &[
    (
        "commands and requests",
        "accounts arguments call error fieldsets keys origin redact spec table transaction_queue",
    ),
    (
        "parts of a core",
        "audit caching client client_figures clients command_log defragmentation delivery disk_waits durations effect holds \
         host hot_key_session key_locks key_users latency long_reads memory node node_search observed own_expiries readiness \
         running scheduler scripts series_task slot_usage stall_watch stalls stats subscriptions view waiters watch write_log",
    ),
    ("the core", "core"),
    (
        "work on a core that runs no command",
        "access attention emptied_documents events flush hot_keys large_writes loans migration monitor placement pubsub \
         relocation replay routing rules span split tracking",
    ),
    ("one call of a handler", "context execute memory_limit row"),
    ("requests that last", "blocking key_moves scripting search transactions"),
    ("ways in", "compression gate group_users primary_stream settings updates verdict"),
];

/// The modules that still import each other. A circle may only shrink.
const CIRCLES: &[&str] = &["client write_log", "compression settings", "node readiness"];

/// The most files that may import each other, within a module or across such a circle.
const CIRCLE_FILES_MAX: usize = 10;

/// For each module or file: those that it imports.
type Graph = BTreeMap<String, BTreeSet<String>>;

fn engine_sources() -> Vec<Source> {
    let all = sources().into_iter().filter(|source| source.folder() == "engine" && source.path != "engine/mod.rs");
    // The path in a visibility is no import.
    all.map(|source| Source { code: source.code.replace("pub(in crate::", "pub(in_"), ..source }).collect()
}

/// The imports within `engine`. `node_of` names the module or file to which a path below `engine` belongs.
fn graph(sources: &[Source], node_of: impl Fn(&[String]) -> String) -> Graph {
    let mut graph = Graph::new();
    for source in sources {
        let own = node_of(&source.module()[1..]);
        let paths = source.paths().into_iter().filter(|(_, path)| path.len() > 1 && path[0] == "engine");
        let others = paths.map(|(_, path)| node_of(&path[1..])).filter(|other| *other != own);
        graph.entry(own.clone()).or_default().extend(others);
    }
    graph
}

/// The groups of nodes that all lead to each other.
fn circles(graph: &Graph) -> BTreeSet<Vec<&str>> {
    let mut reached = BTreeMap::new();
    for start in graph.keys() {
        let (mut seen, mut open) = (BTreeSet::new(), vec![start.as_str()]);
        while let Some(node) = open.pop() {
            open.extend(graph.get(node).into_iter().flatten().map(String::as_str).filter(|next| seen.insert(*next)));
        }
        reached.insert(start.as_str(), seen);
    }
    let leads_to = |from: &str, to: &str| reached.get(from).is_some_and(|seen| seen.contains(to));
    let groups =
        reached.iter().map(|(start, seen)| Vec::from_iter(seen.iter().copied().filter(|n| leads_to(n, start))));
    groups.filter(|group| !group.is_empty()).collect()
}

fn layer_of(module: &str) -> Option<usize> {
    LAYERS.iter().position(|(_, modules)| modules.split_whitespace().any(|name| name == module))
}

#[test]
fn no_import_of_the_engine_points_upwards() {
    let graph = graph(&engine_sources(), |path| path[0].clone());
    let mut listed = Vec::from_iter(LAYERS.iter().flat_map(|(_, modules)| modules.split_whitespace()));
    listed.sort_unstable();
    assert_eq!(Vec::from_iter(graph.keys().map(String::as_str)), listed, "each module needs one layer");
    let imports = graph.iter().flat_map(|(from, all)| all.iter().map(move |to| (from, to)));
    let upwards = imports.filter(|(from, to)| layer_of(to) > layer_of(from));
    assert_none("imports from a higher layer", &Vec::from_iter(upwards.map(|(from, to)| format!("{from} -> {to}"))));
}

#[test]
fn only_the_listed_modules_of_the_engine_form_circles() {
    let graph = graph(&engine_sources(), |path| path[0].clone());
    assert_eq!(Vec::from_iter(circles(&graph).iter().map(|circle| circle.join(" "))), CIRCLES);
}

#[test]
fn no_folder_of_the_engine_hides_a_large_circle() {
    let sources = engine_sources();
    let files: BTreeSet<String> = sources.iter().map(|source| source.module()[1..].join("/")).collect();
    let file_of = |path: &[String]| {
        (1..=path.len()).rev().map(|end| path[..end].join("/")).find(|file| files.contains(file)).expect("a module")
    };
    let mut graph = graph(&sources, file_of);
    // A file names the files below it without `crate::` or `super::`.
    for source in &sources {
        let own = source.module()[1..].join("/");
        let is_named = |child: &str| !lines_with(&source.code, &format!("use {child}")).is_empty();
        let below = files.iter().filter(|file| file.strip_prefix(&format!("{own}/")).is_some_and(is_named));
        graph.entry(own.clone()).or_default().extend(below.cloned());
    }
    let large = circles(&graph).into_iter().filter(|circle| circle.len() > CIRCLE_FILES_MAX);
    assert_none("large circles of files", &Vec::from_iter(large.map(|circle| circle.join(" "))));
}

/// A method is called without an import. So one that a higher module adds to a type could be used from below.
#[test]
fn a_type_of_the_engine_has_its_methods_in_its_own_module() {
    let sources = engine_sources();
    let mut types = BTreeSet::new();
    for source in &sources {
        let names = items(source, "struct").chain(items(source, "enum")).map(leading_word);
        types.extend(names.map(|name| (source.module().swap_remove(1), name)));
    }
    let mut wrong = Vec::new();
    for source in &sources {
        let heads = items(source, "impl").filter_map(|item| item.lines().next()).filter(|head| !head.contains(" for "));
        for head in heads {
            let name = if head.starts_with('<') {
                head.trim_end_matches(" {").rsplit_once("> ").map_or(head, |(_, name)| name)
            } else {
                head
            };
            if !types.contains(&(source.module().swap_remove(1), leading_word(name))) {
                wrong.push(format!("src/{}: impl {name}", source.path));
            }
        }
    }
    assert_none("methods of another module's type", &wrong);
}
