//! Which folder may import which.

use std::collections::{BTreeMap, BTreeSet};

use crate::assert_none;
use crate::source::{Source, lines_with, sources};

/// Each folder with the folders it may name; a folder that is not here fails the test until it has its place.
const MAY_NAME: &[(&str, &[&str])] = &[
    ("base", &[]),
    ("http", &[]),
    ("acl", &["base"]),
    ("config", &["base", "acl"]),
    ("tls", &["base", "config"]),
    ("resp", &["base"]),
    ("search", &["base", "resp"]),
    ("keyspace", &["base", "config", "resp", "search"]),
    ("persistence", &["base", "config", "resp", "keyspace"]),
    // A replica gets its snapshot in the dialect of RDB that it can load.
    ("replication", &["base", "config", "resp", "keyspace", "persistence"]),
    // The links of the bus are authenticated with passwords and certificates.
    ("cluster", &["base", "acl", "config", "tls", "resp", "keyspace"]),
    ("script", &["base", "resp"]),
    (
        "engine",
        &[
            "base",
            "acl",
            "config",
            "tls",
            "resp",
            "search",
            "keyspace",
            "persistence",
            "replication",
            "cluster",
            "script",
        ],
    ),
    (
        "commands",
        &[
            "base",
            "acl",
            "config",
            "tls",
            "resp",
            "search",
            "keyspace",
            "persistence",
            "replication",
            "cluster",
            "script",
            "engine",
        ],
    ),
    ("metrics", &["base", "config", "replication", "cluster", "engine", "commands"]),
    // Of the last four it needs the formats, for backups.
    ("admin", &["base", "acl", "config", "tls", "resp", "http", "search", "keyspace", "persistence", "replication"]),
    (
        "runtime",
        &[
            "base",
            "http",
            "acl",
            "config",
            "tls",
            "resp",
            "search",
            "keyspace",
            "persistence",
            "replication",
            "cluster",
            "script",
            "engine",
            "commands",
            "metrics",
        ],
    ),
];

/// What the handlers of data commands may name of the engine.
const ENGINE_FOR_DATA: &[&str] = &[
    "arguments",
    "waiters::Nothing",
    "waiters::Timeout",
    "waiters::Wait",
    "context::DataContext",
    "error",
    "row::CommandRow",
    "row::Run",
    "spec",
];

#[test]
fn imports_point_one_way() {
    let mut wrong = Vec::new();
    for source in sources().iter().filter(|source| !matches!(source.folder(), "main" | "lib")) {
        let folder = source.folder();
        let Some((_, allowed)) = MAY_NAME.iter().find(|(name, _)| *name == folder) else {
            wrong.push(format!("{}: folder {folder} has no place in the order", source.path));
            continue;
        };
        for (line, path) in source.paths() {
            if let Some(name) = path.first().filter(|name| *name != folder && !allowed.contains(&name.as_str())) {
                wrong.push(format!("src/{}:{line}: {folder} names {name}", source.path));
            }
        }
    }
    assert_none("imports against the order", &wrong);
}

/// For each folder: the folders next to it that it imports, each with one place where it does.
type Imports = BTreeMap<String, BTreeMap<String, String>>;

fn imports_between_folders(sources: &[Source]) -> Imports {
    let parents = |source: &Source| -> Vec<String> {
        source.path.match_indices('/').map(|(end, _)| source.path[..end].to_owned()).collect()
    };
    let folders: BTreeSet<String> = sources.iter().flat_map(parents).collect();
    let mut imports = Imports::new();
    for source in sources {
        let module = source.module();
        for (line, path) in source.paths() {
            let Some(depth) = module.iter().zip(&path).position(|(own, other)| own != other) else { continue };
            let (from, to) = (module[..=depth].join("/"), path[..=depth].join("/"));
            if folders.contains(&from) && folders.contains(&to) {
                imports.entry(from).or_default().insert(to, format!("src/{}:{line}", source.path));
            }
        }
    }
    imports
}

/// The imports that are part of a circle.
fn circles(imports: &Imports) -> Vec<String> {
    let leads_to = |start: &str, goal: &str| {
        let (mut seen, mut open) = (BTreeSet::new(), vec![start]);
        while let Some(folder) = open.pop() {
            let next = imports.get(folder).into_iter().flat_map(BTreeMap::keys);
            open.extend(next.map(String::as_str).filter(|next| seen.insert(*next)));
        }
        seen.contains(goal)
    };
    let all = imports.iter().flat_map(|(from, to)| to.iter().map(move |(to, place)| (from, to, place)));
    all.filter(|(from, to, _)| leads_to(to, from)).map(|(from, to, place)| format!("{place}: {from} -> {to}")).collect()
}

#[test]
fn no_folders_import_each_other_in_a_circle() {
    assert_none("imports in a circle", &circles(&imports_between_folders(&sources())));
}

#[test]
fn the_parts_of_the_cluster_machine_know_only_earlier_parts() {
    const PARTS: &[&str] =
        &["data", "storing", "group", "peers", "in_sync", "ownership", "failover", "consensus", "cut_off"];
    const COORDINATORS: &[&str] = &["Machine", "dispatch", "drafts", "event", "maps", "orders", "packets", "step"];
    let part_of = |path: &[String]| path.get(2).filter(|_| path[..2] == ["cluster", "machine"]).cloned();
    let rank = |name: &str| PARTS.iter().position(|part| *part == name);
    let mut wrong = Vec::new();
    for source in sources() {
        let Some(own) = part_of(&source.module()).and_then(|name| rank(&name)) else { continue };
        for (line, path) in source.paths() {
            let is_forbidden = |name: &String| rank(name) > Some(own) || COORDINATORS.contains(&name.as_str());
            wrong.extend(part_of(&path).filter(is_forbidden).map(|name| format!("src/{}:{line}: {name}", source.path)));
        }
    }
    assert_none("imports of the machine's parts", &wrong);
}

/// `ClusterState` cannot hide these setters from the other parts, because the reader of nodes.conf needs them too.
#[test]
fn only_one_part_of_the_cluster_machine_sets_owners_and_roles() {
    let is_other_part = |source: &&Source| {
        source.path.starts_with("cluster/machine/") && !source.path.starts_with("cluster/machine/ownership/")
    };
    let mut wrong = Vec::new();
    for source in sources().iter().filter(is_other_part) {
        for word in [
            "set_owner",
            "replace_owner",
            "release_slots_of",
            "release_own_slots",
            "make_primary",
            "make_replica",
            "note_config_epoch",
        ] {
            wrong.extend(
                lines_with(&source.code, word).iter().map(|line| format!("src/{}:{line}: {word}", source.path)),
            );
        }
    }
    assert_none("owners and roles that are set outside of `ownership`", &wrong);
}

#[test]
fn a_circle_is_found_at_any_depth() {
    let source = |path: &str, code: &str| Source { path: path.to_owned(), code: code.to_owned() };
    let sources = [
        source("a/b/x/mod.rs", "use super::y::Y;"),
        source("a/b/y/deep/file.rs", "use crate::a::b::{file, z};"),
        source("a/b/z/mod.rs", "fn f() { super::x::f() }"),
    ];
    assert_eq!(circles(&imports_between_folders(&sources)).len(), 3);
    assert!(circles(&imports_between_folders(&sources[1..])).is_empty());
}

#[test]
fn data_commands_reach_neither_clients_nor_cluster_nor_replication() {
    let mut wrong = Vec::new();
    for source in sources().iter().filter(|source| source.path.starts_with("commands/data/")) {
        for (line, path) in source.paths() {
            let path = path.join("::");
            let is_in =
                |module: &str| path.strip_prefix(module).is_some_and(|rest| rest.is_empty() || rest.starts_with("::"));
            let is_allowed = ["base", "config", "resp", "keyspace", "commands::data"].into_iter().any(is_in)
                || ENGINE_FOR_DATA.iter().any(|name| is_in(&format!("engine::{name}")));
            if !is_allowed {
                wrong.push(format!("src/{}:{line}: {path}", source.path));
            }
        }
        // A closure in such a row would get the whole core without naming it.
        for run in ["ContainerOr", "OnConnection", "OnOwner", "OnFirstCore", "OnEveryCore", "OnFirstCoreAfterAll"] {
            wrong.extend(lines_with(&source.code, run).iter().map(|line| format!("src/{}:{line}: {run}", source.path)));
        }
    }
    assert_none("what data commands must not use", &wrong);
}
