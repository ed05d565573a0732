//! Sorts keys into families by their names, such as `user:*:cart` or `celery-task-meta-*`. Pure.
//!
//! Names are cut at separators. Where many different parts follow one prefix, the rare ones are taken for ids.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde::Serialize;

use crate::admin::monitor::text::escaped;
use crate::base::sorting::CompactSort;

/// These end a part of a name, and an id.
const STRONG_SEPARATORS: &[u8] = b":/|";
/// These end a part too, but ids contain them: UUIDs, addresses and tokens.
const WEAK_SEPARATORS: &[u8] = b"-_.";
/// The rest of a name with more parts, or of a longer name, becomes one wildcard.
const DEPTH_MAX: usize = 8;
const NAME_BYTES_MAX: usize = 200;
/// Among more parts than this, those with less than [`RARE_SHARE`] of the keys and of the memory are taken for ids.
const FEW_PARTS: usize = 12;
const RARE_SHARE: f64 = 0.02;
/// A rare part keeps its name for its size only with this share of the memory of all keys.
const NAMED_SHARE_MIN: f64 = 0.005;

/// One key.
#[derive(Debug)]
pub struct Measured {
    /// At most [`NAME_BYTES_MAX`] bytes of it.
    name: Vec<u8>,
    is_cut: bool,
    kind: String,
    pub memory_bytes: u64,
    /// What compression would save. 0 unless it was estimated.
    pub saved_bytes: u64,
}

impl Measured {
    /// `kind` is what TYPE says.
    pub fn new(name: &[u8], kind: String, memory_bytes: u64) -> Measured {
        let is_cut = name.len() > NAME_BYTES_MAX;
        Measured { name: name[..name.len().min(NAME_BYTES_MAX)].to_vec(), is_cut, kind, memory_bytes, saved_bytes: 0 }
    }
}

/// Keys of one type with similar names.
#[derive(Debug, Serialize)]
pub struct Group {
    /// The parts of the names, as `text::escaped` writes them. `None` stands for any text.
    path: Vec<Option<String>>,
    /// The character after each part but the last.
    separators: String,
    kind: String,
    pub keys: usize,
    memory_bytes: u64,
    /// The sum of [`Measured::saved_bytes`].
    pub saved_bytes: u64,
}

/// A part of a name, or `None` for any text, with the separator after it. The last part has none.
type Part<'a> = (Option<&'a [u8]>, Option<u8>);

/// A key, with the part of its name that no prefix has taken yet.
type Member<'a> = (&'a Measured, &'a [u8]);

/// Returns the families, the largest first.
pub fn groups_of(keys: &[Measured]) -> Vec<Group> {
    let mut groups = Vec::new();
    let members: Vec<Member<'_>> = keys.iter().map(|key| (key, key.name.as_slice())).collect();
    let named_bytes_min = NAMED_SHARE_MIN * memory_bytes(&members) as f64;
    add_groups(members, named_bytes_min, &mut Vec::new(), &mut groups);
    groups.compact_sort_by_key(|group| Reverse(group.memory_bytes));
    groups
}

/// Splits the next part off a name. An id goes on to the next strong separator.
fn next_part((key, rest): Member<'_>, is_id: bool, is_last: bool) -> (Part<'_>, Member<'_>) {
    let ends_part = |byte: &u8| STRONG_SEPARATORS.contains(byte) || !is_id && WEAK_SEPARATORS.contains(byte);
    match rest.iter().position(ends_part) {
        Some(end) if !is_last => (((!is_id).then_some(&rest[..end]), Some(rest[end])), (key, &rest[end + 1..])),
        end => (((!is_id && !key.is_cut && end.is_none()).then_some(rest), None), (key, &[])),
    }
}

fn memory_bytes(members: &[Member<'_>]) -> u64 {
    members.iter().map(|(key, _)| key.memory_bytes).sum()
}

/// Adds the groups of `members`, whose names begin with `prefix`.
fn add_groups<'a>(
    mut members: Vec<Member<'a>>,
    named_bytes_min: f64,
    prefix: &mut Vec<Part<'a>>,
    groups: &mut Vec<Group>,
) {
    if prefix.last().is_some_and(|(_, separator)| separator.is_none()) {
        members.compact_sort_by_key(|&(key, _)| &key.kind);
        groups.extend(members.chunk_by(|one, other| one.0.kind == other.0.kind).map(|members| Group {
            path: prefix.iter().map(|(part, _)| part.map(|part| escaped(part, usize::MAX))).collect(),
            separators: prefix.iter().filter_map(|(_, separator)| separator.map(char::from)).collect(),
            kind: members[0].0.kind.clone(),
            keys: members.len(),
            memory_bytes: memory_bytes(members),
            saved_bytes: members.iter().map(|(key, _)| key.saved_bytes).sum(),
        }));
        return;
    }
    let is_last = prefix.len() + 1 >= DEPTH_MAX;
    // The keys and the bytes of each part.
    let mut sums: BTreeMap<Part<'_>, (usize, u64)> = BTreeMap::new();
    for member in &members {
        let sum = sums.entry(next_part(*member, false, is_last).0).or_default();
        *sum = (sum.0 + 1, sum.1 + member.0.memory_bytes);
    }
    let keys_min = (RARE_SHARE * members.len() as f64).max(2.0);
    let bytes_min = RARE_SHARE.max(3.0 / sums.len() as f64) * memory_bytes(&members) as f64;
    let bytes_min = bytes_min.max(named_bytes_min);
    let mut by_part: BTreeMap<Part<'_>, Vec<Member<'_>>> = BTreeMap::new();
    for member in members {
        let (keys, bytes) = sums[&next_part(member, false, is_last).0];
        let is_id = sums.len() > FEW_PARTS && (keys as f64) < keys_min && (bytes as f64) < bytes_min;
        let (part, member) = next_part(member, is_id, is_last);
        by_part.entry(part).or_default().push(member);
    }
    for (part, members) in by_part {
        prefix.push(part);
        add_groups(members, named_bytes_min, prefix, groups);
        prefix.pop();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_folded_and_a_large_key_keeps_its_name() {
        let key = |name: &str, kind: &str, bytes| Measured::new(name.as_bytes(), kind.to_owned(), bytes);
        let mut keys = vec![key("user:all", "set", 5000), key("lock", "string", 1), key(&"x".repeat(999), "string", 2)];
        for id in 0..100 {
            keys.push(key(&format!("user:{id}:profile"), "hash", 10));
            keys.push(key(&format!("user:{id}:cart"), "list", 20));
            keys.push(key(&format!("celery-task-meta-{id:08x}-1a-{id}"), "string", 5));
            keys.push(key(&format!("views/products/{id}-2026/a.html"), "string", 4));
        }
        let shown = |Group { path, separators, kind, keys, memory_bytes, .. }: Group| {
            let ends = separators.chars().chain([' ']);
            let name: String =
                path.iter().zip(ends).map(|(part, end)| format!("{}{end}", part.as_deref().unwrap_or("*"))).collect();
            format!("{name}{kind} {keys} {memory_bytes}")
        };
        let expected = [
            "user:all set 1 5000",
            "user:*:cart list 100 2000",
            "user:*:profile hash 100 1000",
            "celery-task-meta-* string 100 500",
            "views/products/*/a.html string 100 400",
            "* string 1 2",
            "lock string 1 1",
        ];
        assert_eq!(groups_of(&keys).into_iter().map(shown).collect::<Vec<_>>(), expected);
    }
}
