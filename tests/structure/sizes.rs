//! How large a struct may grow.

use std::collections::BTreeMap;

use crate::assert_none;
use crate::source::{Source, item_length, leading_word, sources};

const FIELDS_MAX: usize = 15;
const METHODS_MAX: usize = 60;

/// Structs that are larger: the top folder, the name, and why.
const LARGE: &[(&str, &str, &str)] = &[
    ("admin", "KnownNode", "a line of CLUSTER NODES"),
    ("cluster", "ClusterNode", "a line of nodes.conf"),
    ("cluster", "ClusterSettings", "the directives of the cluster"),
    ("cluster", "Contact", "the times and facts that the protocol keeps of one node"),
    ("cluster", "Job", "what CLUSTER GETSLOTMIGRATIONS shows, and the timers of a migration"),
    ("cluster", "Machine", "one state machine, whose rules stand in one file per subject"),
    ("commands", "Figures", "everything that INFO shows"),
    ("engine", "Caller", "flags that travel with each request, flat so that they are copied quickly"),
    ("engine", "Client", "what CLIENT LIST shows, and the client's settings"),
    ("engine", "Core", "the list of everything that a core owns. Data commands do not see it"),
    ("engine", "CoreStats", "counters for INFO"),
    ("keyspace", "Bucket", "the only code that knows the layout of its unsafe memory"),
    ("keyspace", "Keyspace", "the one way to all keys, in one file per subject"),
    ("persistence", "AppendOnly", "what INFO shows of rewrites"),
    ("persistence", "Writer", "the timers of all three values of appendfsync"),
    ("runtime", "Connection", "the buffers of a socket, and the state of its operations in the ring"),
    ("runtime", "CoreServer", "the way of a request from its connection to its reply, in one file per step"),
    ("runtime", "Mesh", "one core's end of all that the cores exchange, flat because each turn reads it"),
];

/// The items at the top level of a file that begin with this word, each from behind that word.
fn items<'s>(source: &'s Source, word: &'s str) -> impl Iterator<Item = &'s str> {
    source.code.match_indices(word).filter_map(move |(at, _)| {
        let before = source.code[..at].rsplit('\n').next().unwrap_or_default();
        let rest = &source.code[at + word.len()..];
        let begins_line = before.is_empty() || before.starts_with("pub") && before.split(' ').count() == 2;
        (begins_line && rest.starts_with([' ', '<'])).then(|| rest[..item_length(rest)].trim_start())
    })
}

/// The lines of an item's members. The code is formatted, so these have four spaces in front.
fn members(item: &str) -> impl Iterator<Item = &str> {
    item.lines().filter_map(|line| line.strip_prefix("    ")).filter(|line| !line.starts_with(' '))
}

/// What is too large, by top folder and name.
fn too_large(sources: &[Source]) -> BTreeMap<(String, String), String> {
    let (mut large, mut methods) = (BTreeMap::new(), BTreeMap::new());
    for source in sources {
        let key = |name: &str| (source.folder().to_owned(), leading_word(name).to_owned());
        for item in items(source, "struct") {
            let count = members(item).filter(|line| line.contains(": ")).count();
            if count > FIELDS_MAX {
                large.insert(key(item), format!("{count} fields"));
            }
        }
        for item in items(source, "impl") {
            let head = item.lines().next().unwrap_or_default();
            let name = if head.starts_with('<') { head.split_once("> ").map_or(head, |(_, name)| name) } else { head };
            if !head.contains(" for ") {
                *methods.entry(key(name)).or_default() += members(item).filter(|line| line.contains("fn ")).count();
            }
        }
    }
    for (key, count) in methods.into_iter().filter(|(_, count): &(_, usize)| *count > METHODS_MAX) {
        large.entry(key).or_insert_with(String::new).push_str(&format!(" {count} methods"));
    }
    large
}

#[test]
fn large_structs_are_listed_with_their_reasons() {
    let mut large = too_large(&sources());
    let mut wrong = Vec::new();
    for (folder, name, _) in LARGE {
        if large.remove(&((*folder).to_owned(), (*name).to_owned())).is_none() {
            wrong.push(format!("{folder}: {name} is listed, but is not large"));
        }
    }
    wrong.extend(large.iter().map(|((folder, name), size)| format!("{folder}: {name} has {}", size.trim())));
    assert_none("sizes of structs", &wrong);
}
