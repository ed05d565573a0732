//! A large struct needs a reason.

use std::collections::BTreeMap;

use crate::assert_none;
use crate::source::{Source, items, leading_word, members, sources};

const SIZE_MAX: Size = Size { fields: 15, methods: 60 };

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
    ("engine", "CoreStats", "counters for INFO"),
    ("keyspace", "Bucket", "the only code that knows the layout of its unsafe memory"),
    ("keyspace", "Keyspace", "the one way to all keys, in one file per subject"),
    ("persistence", "AppendOnly", "what INFO shows of rewrites"),
    ("persistence", "Writer", "the timers of all three values of appendfsync"),
    ("runtime", "Connection", "the buffers of a socket, and the state of its operations in the ring"),
    ("runtime", "CoreServer", "the way of a request from its connection to its reply, in one file per step"),
    ("runtime", "Mesh", "one core's end of all that the cores exchange, flat because each turn reads it"),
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
