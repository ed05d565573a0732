//! What unions, intersections and differences are made from: sorted sets, and sets, whose members all count 1.

use crate::commands::data::elements::Member;
use crate::engine::error::CommandError;
use crate::keyspace::listpack::Digits;
use crate::keyspace::set::{Set, SetForm, SetIter};
use crate::keyspace::sorted_set::{self, SortedSet};
use crate::keyspace::{Key, Keyspace, Value};

/// The score that members of a set have.
const SCORE_OF_SETS: f64 = 1.0;

/// One of the inputs.
#[derive(Clone, Copy)]
pub enum Source<'a> {
    /// The key is not there.
    Missing,
    Plain(&'a Set),
    Sorted(&'a SortedSet),
}

/// Looks the keys up to be read, in order.
///
/// # Errors
/// `WrongType`: one of the values is neither a set nor a sorted set.
pub fn look_up<'k>(keyspace: &'k mut Keyspace, db: usize, keys: &[Key<'_>]) -> Result<Vec<Source<'k>>, CommandError> {
    for key in keys {
        Source::of(keyspace.read(db, *key))?;
    }
    let keyspace = &*keyspace;
    keys.iter().map(|key| Source::of(keyspace.glance(db, *key))).collect()
}

impl<'a> Source<'a> {
    /// # Errors
    /// As [`look_up`].
    pub fn of(value: Option<Value<'a>>) -> Result<Source<'a>, CommandError> {
        let Some(value) = value else { return Ok(Source::Missing) };
        if let Ok(set) = value.collection() {
            return Ok(Source::Plain(set));
        }
        Ok(Source::Sorted(value.collection()?))
    }

    pub fn len(self) -> usize {
        match self {
            Source::Missing => 0,
            Source::Plain(set) => set.len(),
            Source::Sorted(set) => set.len(),
        }
    }

    /// Whether each look-up walks the members.
    pub fn is_listpack(self) -> bool {
        match self {
            Source::Missing => false,
            Source::Plain(set) => matches!(set.form(), SetForm::Small(_)),
            Source::Sorted(set) => set.listpack().is_some(),
        }
    }

    /// The score of a member, if it is in.
    pub fn score(self, member: Member<'_>) -> Option<f64> {
        match self {
            Source::Missing => None,
            Source::Plain(set) => set.contains(member.as_element()).then_some(SCORE_OF_SETS),
            Source::Sorted(set) => set.score(member.as_element().as_bytes(&mut Digits::new())),
        }
    }

    /// All members with their scores.
    pub fn iter(self) -> Members<'a> {
        match self {
            Source::Missing => Members::Missing,
            Source::Plain(set) => Members::Plain(set.iter()),
            Source::Sorted(set) => Members::Sorted(set.iter()),
        }
    }
}

/// Members of a source.
pub enum Members<'a> {
    Missing,
    Plain(SetIter<'a>),
    Sorted(sorted_set::Walk<'a>),
}

impl<'a> Iterator for Members<'a> {
    type Item = (Member<'a>, f64);

    #[inline]
    fn next(&mut self) -> Option<(Member<'a>, f64)> {
        match self {
            Members::Missing => None,
            Members::Plain(members) => members.next().map(|member| (Member::of(member), SCORE_OF_SETS)),
            Members::Sorted(entries) => entries.next().map(|(member, score)| (Member::of(member), score)),
        }
    }
}
