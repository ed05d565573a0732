//! The findings about users, functions and directives that differ between nodes. Each of these subjects is one finding.

use std::cmp::Reverse;

use super::Findings;
use crate::admin::monitor::model::{Node, Severity};
use crate::admin::monitor::setup::{Listing, Setup};
use crate::admin::monitor::text::escaped;
use crate::base::sorting::CompactSort;

/// A finding names so many nodes in one list, and describes so many ways in which nodes differ.
const NODES_MAX: usize = 3;
/// It has so many names of users or libraries in one list, each with so many characters.
const NAMES_MAX: usize = 5;
const NAME_CHARACTERS_MAX: usize = 64;

/// A list of named things that each node has for itself.
struct Subject {
    title: &'static str,
    of: fn(&Setup) -> Option<&Listing>,
    /// What differs if two nodes have the same name.
    contents: &'static str,
    advice: &'static str,
    /// The command that shows a node's list.
    words: &'static str,
}

const SUBJECTS: [Subject; 2] = [
    Subject {
        title: "users",
        of: |setup| setup.users.as_ref(),
        contents: "other rules or passwords for",
        advice: "Users are not replicated, so clients may be refused after a move or a failover. Give all nodes the same users.",
        words: "acl list",
    },
    Subject {
        title: "functions",
        of: |setup| setup.libraries.as_ref(),
        contents: "other code in",
        advice: "The result of FCALL depends on the slot of its keys. Load the same libraries on all primaries.",
        words: "function list withcode",
    },
];

struct Directive {
    name: &'static str,
    of: fn(&Setup) -> Option<&String>,
    advice: &'static str,
}

const DIRECTIVES: [Directive; 2] = [
    Directive {
        name: "maxmemory-policy",
        of: |setup| setup.memory_policy.as_ref(),
        advice: "A move or a failover changes which keys are evicted, and whether writes fail at the limit.",
    },
    Directive {
        name: "appendonly",
        of: |setup| setup.append_only.as_ref(),
        advice: "A move or a failover changes which writes survive a restart.",
    },
];

/// Nodes that have the same value.
struct Alike<'a, T> {
    value: &'a T,
    nodes: Vec<&'a Node>,
}

impl<'a> Findings<'a> {
    pub(super) fn check_differences(&mut self) {
        SUBJECTS.iter().for_each(|subject| self.compare_listings(subject));
        DIRECTIVES.iter().for_each(|directive| self.compare_values(directive));
    }

    fn compare_listings(&mut self, subject: &Subject) {
        let mut sets = self.sets_by(subject.of);
        // Against mere names, no other difference would show.
        let Some(usual) = sets.iter().position(|set| set.value.has_contents).or((!sets.is_empty()).then_some(0)) else {
            return;
        };
        let usual = sets.remove(usual);
        let described = sets.iter().filter_map(|set| Some((set, describe(set.value, usual.value, subject.contents)?)));
        let described: Vec<_> = described.collect();
        let odd: Vec<&Node> = described.iter().flat_map(|(set, _)| set.nodes.iter().copied()).collect();
        let Some(first) = odd.first() else { return };
        let title =
            format!("The {} of {} differ from those of {}", subject.title, addresses(&odd), addresses(&usual.nodes));
        let sentences = described.iter().map(|(set, text)| format!("On {}: {text}.", addresses(&set.nodes)));
        let advice = Vec::from_iter(sentences.take(NODES_MAX).chain([subject.advice.to_owned()])).join(" ");
        self.add(Severity::Warning, title, &advice, self.cli(first, subject.words));
    }

    fn compare_values(&mut self, Directive { name, of, advice }: &Directive) {
        let sets = self.sets_by(*of);
        let [_, odd, ..] = &sets[..] else { return };
        let values = sets.iter().map(|set| format!("{} on {}", set.value, addresses(&set.nodes)));
        let title = format!("{name} differs: {}", Vec::from_iter(values.take(NODES_MAX)).join("; "));
        let advice = format!("{advice} Give all nodes the same value, also in their configuration files.");
        self.add(Severity::Warning, title, &advice, self.cli(odd.nodes[0], &format!("config get {name}")));
    }

    /// Sorts the nodes that have a value into sets, the largest first.
    fn sets_by<T: PartialEq>(&self, value_of: fn(&Setup) -> Option<&T>) -> Vec<Alike<'a, T>> {
        let mut sets: Vec<Alike<'a, T>> = Vec::new();
        for node in self.snapshot.nodes() {
            let Some(value) = value_of(&node.setup) else { continue };
            match sets.iter_mut().find(|set| set.value == value) {
                Some(set) => set.nodes.push(node),
                None => sets.push(Alike { value, nodes: vec![node] }),
            }
        }
        sets.compact_sort_by_key(|set| Reverse(set.nodes.len()));
        sets
    }
}

/// Says how `own` differs from `usual`, such as `missing 'a' and 'b'; additional 'c'`. `None` if nothing is known to differ.
fn describe(own: &Listing, usual: &Listing, contents: &str) -> Option<String> {
    let has_contents = own.has_contents && usual.has_contents;
    let (own, usual) = (&*own.entries, &*usual.entries);
    let is_changed = |name: &&Vec<u8>| has_contents && usual.get(*name).is_some_and(|other| *other != own[*name]);
    let kinds: [(&str, Vec<&Vec<u8>>); 3] = [
        ("missing", usual.keys().filter(|name| !own.contains_key(*name)).collect()),
        ("additional", own.keys().filter(|name| !usual.contains_key(*name)).collect()),
        (contents, own.keys().filter(is_changed).collect()),
    ];
    let quoted = |name: &&Vec<u8>| format!("'{}'", escaped(name, NAME_CHARACTERS_MAX));
    let clauses = kinds.iter().filter(|(_, names)| !names.is_empty());
    let clauses = clauses.map(|(kind, names)| format!("{kind} {}", some_of(names.iter().map(quoted), NAMES_MAX)));
    Some(Vec::from_iter(clauses).join("; ")).filter(|text| !text.is_empty())
}

fn addresses(nodes: &[&Node]) -> String {
    some_of(nodes.iter().map(|node| node.address()), NODES_MAX)
}

/// `a`, `a and b`, `a, b and 3 more`.
fn some_of(all: impl ExactSizeIterator<Item = String>, count_max: usize) -> String {
    let others_count = all.len().saturating_sub(count_max);
    let mut shown: Vec<String> = all.take(count_max).collect();
    shown.extend((others_count > 0).then(|| format!("{others_count} more")));
    let last = shown.pop().unwrap_or_default();
    if shown.is_empty() { last } else { format!("{} and {last}", shown.join(", ")) }
}
