//! How large a struct may grow, and how many functions may change it.

use std::collections::BTreeMap;

use crate::assert_none;
use crate::source::{Source, item_length, leading_word, sources};

const SIZE_MAX: Size = Size { fields: 15, methods: 60 };

/// No reason lets a type in `cluster/` have more methods.
const CLUSTER_METHODS_MAX: usize = 80;

/// Structs that are larger: the top folder, the name, and why.
const LARGE: &[(&str, &str, &str)] = &[
    ("admin", "KnownNode", "a line of CLUSTER NODES"),
    ("cluster", "ClusterNode", "a line of nodes.conf"),
    ("cluster", "ClusterSettings", "the directives of the cluster"),
    ("cluster", "ClusterState", "the content of nodes.conf, and the questions that it alone answers"),
    ("cluster", "Contact", "the times and facts that the protocol keeps of one node"),
    ("cluster", "Job", "what CLUSTER GETSLOTMIGRATIONS shows, and the timers of a migration"),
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

/// The most fields and methods of the types that every request passes. They grow with each feature unless something stops them.
const CEILINGS: &[(&str, &str, Size)] = &[
    ("engine", "Caller", Size { fields: 22, methods: 2 }),
    ("engine", "Client", Size { fields: 50, methods: 21 }),
    ("engine", "Core", Size { fields: 43, methods: 116 }),
    ("keyspace", "Keyspace", Size { fields: 24, methods: 180 }),
    ("runtime", "Connection", Size { fields: 26, methods: 44 }),
    ("runtime", "CoreServer", Size { fields: 28, methods: 165 }),
    ("runtime", "Mesh", Size { fields: 25, methods: 55 }),
];

/// The most functions that may take one of the central types mutably, methods or not. Each can change all of its parts.
const WRITERS_MAX: &[(&str, &str, usize)] = &[
    ("cluster", "Machine", 90),
    ("engine", "Core", 373),
    ("keyspace", "Keyspace", 132),
    ("runtime", "CoreServer", 158),
];

#[derive(Clone, Copy, Debug, Default)]
struct Size {
    fields: usize,
    methods: usize,
}

impl Size {
    fn exceeds(self, limit: Size) -> bool {
        self.fields > limit.fields || self.methods > limit.methods
    }
}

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

/// The size of each type, by top folder and name.
fn sizes(sources: &[Source]) -> BTreeMap<(String, String), Size> {
    let mut sizes = BTreeMap::<_, Size>::new();
    for source in sources {
        let key = |name: &str| (source.folder().to_owned(), leading_word(name).to_owned());
        for item in items(source, "struct") {
            let size = sizes.entry(key(item)).or_default();
            size.fields = size.fields.max(members(item).filter(|line| line.contains(": ")).count());
        }
        for item in items(source, "impl") {
            let head = item.lines().next().unwrap_or_default();
            let name = if head.starts_with('<') { head.split_once("> ").map_or(head, |(_, name)| name) } else { head };
            if !head.contains(" for ") {
                sizes.entry(key(name)).or_default().methods +=
                    members(item).filter(|line| line.contains("fn ")).count();
            }
        }
    }
    sizes
}

/// How many functions take `&mut name`, or `&mut self` in an `impl` of that type in `folder`.
fn writers_count(sources: &[Source], folder: &str, name: &str) -> usize {
    let count_in = |code: &str, parameter: &str| {
        let is_whole_word = |rest: &str| leading_word(rest).is_empty();
        let signatures = code.split("fn ").skip(1).map(|rest| rest.split(['{', ';']).next().unwrap_or_default());
        signatures.filter(|signature| signature.split(parameter).skip(1).any(is_whole_word)).count()
    };
    let count_of = |source: &Source| {
        let own = items(source, "impl").filter(|item| source.folder() == folder && leading_word(item) == name);
        count_in(&source.code, &format!("&mut {name}")) + own.map(|item| count_in(item, "&mut self")).sum::<usize>()
    };
    sources.iter().map(count_of).sum()
}

#[test]
fn no_more_functions_take_a_central_type_mutably() {
    let sources = sources();
    let excess = |(folder, name, count_max): &(&str, &str, usize)| {
        let count = writers_count(&sources, folder, name);
        (count > *count_max).then(|| format!("{folder}: {count} functions take {name} mutably, and {count_max} may"))
    };
    assert_none("functions that take central types", &WRITERS_MAX.iter().filter_map(excess).collect::<Vec<_>>());
}

#[test]
fn large_structs_are_listed_with_their_reasons() {
    let mut large = sizes(&sources());
    large.retain(|_, size| size.exceeds(SIZE_MAX));
    let mut wrong = Vec::new();
    for (folder, name, _) in LARGE {
        if large.remove(&((*folder).to_owned(), (*name).to_owned())).is_none() {
            wrong.push(format!("{folder}: {name} is listed, but is not large"));
        }
    }
    wrong.extend(large.iter().map(|((folder, name), size)| format!("{folder}: {name} has {size:?}")));
    assert_none("sizes of structs", &wrong);
}

#[test]
fn central_types_stay_below_their_ceilings() {
    let sizes = sizes(&sources());
    let mut wrong = Vec::new();
    for (folder, name, ceiling) in CEILINGS {
        let size = sizes[&((*folder).to_owned(), (*name).to_owned())];
        if size.exceeds(*ceiling) {
            wrong.push(format!("{folder}: {name} has {size:?}, and may have {ceiling:?}"));
        }
    }
    assert_none("ceilings of types", &wrong);
}

#[test]
fn no_type_of_the_cluster_has_too_many_methods() {
    let mut large = sizes(&sources());
    large.retain(|(folder, _), size| folder == "cluster" && size.methods > CLUSTER_METHODS_MAX);
    let wrong: Vec<String> = large.iter().map(|((_, name), size)| format!("{name} has {size:?}")).collect();
    assert_none("methods of the cluster's types", &wrong);
}
