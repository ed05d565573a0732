//! Sorted sets: members with scores, in the order of score, then bytes.
//!
//! `packed` is the compact form, a listpack. The large one is an order tree (`tree`), whose leaves (`leaf`, `leaves`) have
//! the members, and an `index` of their hashes. This file names the encoding as Redis 7.2 does, keeps a tiny set
//! (`keyspace::tiny`) compact whatever its encoding, and gives both forms one face: members
//! are looked for by themselves, by rank, or by a range of scores or members, which is always made ranks first.
//! Called by the commands of sorted sets and of geography; reads no arguments, writes no replies.

mod index;
mod leaf;
mod leaves;
mod packed;
mod range;
mod tree;

use std::cmp::Ordering;
use std::ops::Range;

use super::listpack::{Digits, Element, Listpack};
use super::tiny::is_tiny;
use crate::base::sharing::Share;
use crate::keyspace::defragmentation::Mover;

pub use range::{LexBound, LexRange, ScoreRange};

use packed::Packed;
use tree::OrderTree;

/// A sorted set. Scores are never NaN.
#[derive(Clone, Debug)]
pub struct SortedSet {
    form: Form,
}

#[derive(Clone, Debug)]
enum Form {
    Packed(Packed),
    Large(Box<OrderTree>),
}

impl Default for SortedSet {
    fn default() -> Self {
        SortedSet { form: Form::Packed(Packed::default()) }
    }
}

/// How large the compact form may get (`zset-max-listpack-entries`, `zset-max-listpack-value`).
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    pub entries: u64,
    pub value_bytes: u64,
}

impl Limits {
    fn allow(&self, entries: usize, value_bytes: usize) -> bool {
        entries as u64 <= self.entries && value_bytes as u64 <= self.value_bytes
    }

    /// Whether a set that has left the encoding "listpack" may keep the compact form.
    fn allow_outgrown(&self, entries: usize, total_bytes: usize) -> bool {
        entries as u64 <= self.entries && is_tiny(entries, total_bytes)
    }

    /// An empty set in the compact form that suits members of these lengths, if one does.
    fn packed_for(&self, lengths: impl Iterator<Item = usize>) -> Option<Packed> {
        let (mut count, mut longest, mut total) = (0, 0, 0usize);
        for bytes in lengths {
            (count, longest, total) = (count + 1, bytes.max(longest), total.saturating_add(bytes));
            if count as u64 > self.entries {
                return None;
            }
        }
        if self.allow(count, longest) && Packed::may_hold(total) {
            return Some(Packed::default());
        }
        self.allow_outgrown(count, total).then(|| Packed::default().to_outgrown())
    }
}

/// What a member must satisfy for [`SortedSet::add`] to touch it.
#[derive(Clone, Copy, Debug, Default)]
pub struct AddRules {
    /// Only members that are not there.
    pub nx: bool,
    /// Only members that are there.
    pub xx: bool,
    /// Only to a greater score, if there.
    pub gt: bool,
    /// Only to a lesser score, if there.
    pub lt: bool,
    /// The score is added to the one that is there.
    pub incr: bool,
}

impl AddRules {
    /// What to do with a member that has the score `current`, or is not there.
    #[inline]
    fn decide(self, current: Option<f64>, score: f64) -> Result<Added, NotANumber> {
        let Some(current) = current else { return Ok(if self.xx { Added::Skipped } else { Added::New(score) }) };
        if self.nx {
            return Ok(Added::Skipped);
        }
        let score = if self.incr { current + score } else { score };
        if score.is_nan() {
            return Err(NotANumber);
        }
        if (self.lt && score >= current) || (self.gt && score <= current) {
            return Ok(Added::Skipped);
        }
        Ok(if score == current { Added::Same(score) } else { Added::Updated(score) })
    }
}

/// What adding did.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Added {
    New(f64),
    Updated(f64),
    /// It had this score.
    Same(f64),
    /// The rules did not allow it.
    Skipped,
}

/// A score would be no number (infinities of both signs added).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NotANumber;

impl SortedSet {
    /// Takes over a listpack of members and scores in order (what a dump has).
    #[inline]
    pub fn from_listpack(listpack: Listpack) -> SortedSet {
        SortedSet { form: Form::Packed(Packed::of(listpack)) }
    }

    /// A set of members, each given once, in any order; in the compact form if it fits.
    pub fn from_entries<M: AsRef<[u8]>>(mut entries: Vec<(f64, M)>, limits: Limits) -> SortedSet {
        entries.sort_unstable_by(|one, other| leaf::order((one.0, one.1.as_ref()), (other.0, other.1.as_ref())));
        let sorted = entries.iter().map(|(score, member)| (Element::Bytes(member.as_ref()), *score));
        SortedSet::from_sorted(sorted, limits)
    }

    /// A set of members with scores that were stored in any order, in the form that Redis chooses for them when it loads
    /// them. `None` when a member is there twice.
    pub fn from_stored<M: AsRef<[u8]>>(mut entries: Vec<(f64, M)>, limits: Limits) -> Option<SortedSet> {
        entries.sort_unstable_by(|one, other| leaf::order((one.0, one.1.as_ref()), (other.0, other.1.as_ref())));
        if let Some(mut packed) = limits.packed_for(entries.iter().map(|(_, member)| member.as_ref().len())) {
            entries.iter().for_each(|(score, member)| packed.push_back(*score, member.as_ref()));
            packed.listpack().check_unique(2).ok()?;
            return Some(SortedSet { form: Form::Packed(packed) });
        }
        let sorted = entries.iter().map(|(score, member)| (Element::Bytes(member.as_ref()), *score));
        OrderTree::of_sorted(sorted, entries.len()).map(|large| SortedSet { form: Form::Large(Box::new(large)) })
    }

    /// A set of members, each given once, that come in order; in the compact form if it fits.
    pub fn from_sorted<'a>(entries: impl Iterator<Item = (Element<'a>, f64)> + Clone, limits: Limits) -> SortedSet {
        let mut digits = Digits::new();
        let lengths = entries.clone().map(|(member, _)| member.as_bytes(&mut digits).len());
        if let Some(mut packed) = limits.packed_for(lengths) {
            entries.for_each(|(member, score)| packed.push_back(score, member.as_bytes(&mut digits)));
            return SortedSet { form: Form::Packed(packed) };
        }
        SortedSet { form: Form::Large(tree_of(entries)) }
    }

    /// Leaves the encoding "listpack" if so many members are about to come, or the first of them into an empty set is
    /// that long.
    pub fn expect(&mut self, entries: usize, first_bytes: usize, limits: Limits) {
        let value_bytes = if self.is_empty() { first_bytes } else { 0 };
        if !limits.allow(entries, value_bytes) {
            self.outgrow(entries, value_bytes, limits);
        }
    }

    /// Leaves the encoding "listpack", in the form that suits so many members in all, and so many bytes more.
    fn outgrow(&mut self, entries: usize, added_bytes: usize, limits: Limits) {
        let Form::Packed(packed) = &self.form else { return };
        if !limits.allow_outgrown(entries, packed.listpack().total_bytes().saturating_add(added_bytes)) {
            self.form = Form::Large(tree_of(packed.walk(0, usize::MAX, false)));
        } else if !packed.is_outgrown() {
            self.form = Form::Packed(packed.to_outgrown());
        }
    }

    #[inline]
    pub fn len(&self) -> usize {
        match &self.form {
            Form::Packed(packed) => packed.len(),
            Form::Large(large) => large.len(),
        }
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        match &self.form {
            Form::Packed(packed) => packed.is_empty(),
            Form::Large(large) => large.len() == 0,
        }
    }

    /// What OBJECT ENCODING answers.
    pub fn encoding_name(&self) -> &'static str {
        if self.listpack().is_some() { "listpack" } else { "skiplist" }
    }

    /// Members and scores in turn as Redis has them, if the encoding is "listpack".
    #[inline]
    pub fn listpack(&self) -> Option<&Listpack> {
        self.compact().filter(|listpack| !listpack.is_outgrown())
    }

    /// The bytes of the compact form, whatever the encoding is.
    #[inline]
    pub(super) fn compact(&self) -> Option<&Listpack> {
        match &self.form {
            Form::Packed(packed) => Some(packed.listpack()),
            Form::Large(_) => None,
        }
    }

    pub fn score(&self, member: &[u8]) -> Option<f64> {
        match &self.form {
            Form::Packed(packed) => packed.score(member),
            Form::Large(large) => large.find(large.hashed(member)).map(|found| found.score),
        }
    }

    /// A member's place in the order: by score, then by bytes.
    pub fn order(one: (f64, &[u8]), other: (f64, &[u8])) -> Ordering {
        leaf::order(one, other)
    }

    /// How many members come before this place in the order, whether a member stands there or not.
    pub fn count_before(&self, score: f64, member: &[u8]) -> usize {
        match &self.form {
            Form::Packed(packed) => {
                let mut digits = Digits::new();
                let mut members = packed.walk(0, usize::MAX, false);
                let is_before = |(other, there): (Element<'_>, f64)| {
                    leaf::order((there, other.as_bytes(&mut digits)), (score, member)).is_lt()
                };
                members.by_ref().map(is_before).take_while(|is_before| *is_before).count()
            }
            Form::Large(large) => large.count_before(score, member),
        }
    }

    /// Rank, counted from the lowest, and score of a member.
    pub fn rank(&self, member: &[u8]) -> Option<(usize, f64)> {
        match &self.form {
            Form::Packed(packed) => packed.rank(member),
            Form::Large(large) => large.rank(member),
        }
    }

    /// Adds a member or changes its score, as the rules allow. `score` is a number.
    ///
    /// # Errors
    /// [`NotANumber`]: the sum would be none; nothing has changed.
    pub fn add(&mut self, score: f64, member: &[u8], rules: AddRules, limits: Limits) -> Result<Added, NotANumber> {
        match &mut self.form {
            Form::Packed(packed) => {
                let added = rules.decide(packed.score(member), score)?;
                match added {
                    Added::New(score) => self.insert(score, member, limits),
                    Added::Updated(score) => {
                        packed.remove(member);
                        packed.insert(score, member);
                    }
                    Added::Same(_) | Added::Skipped => {}
                }
                Ok(added)
            }
            Form::Large(large) => {
                let member = large.hashed(member);
                let found = large.find(member);
                let added = rules.decide(found.map(|found| found.score), score)?;
                if let Added::New(score) | Added::Updated(score) = added {
                    if let Some(found) = found {
                        large.remove(found, member);
                    }
                    large.insert(score, member);
                }
                Ok(added)
            }
        }
    }

    /// Inserts a member that is not there.
    fn insert(&mut self, score: f64, member: &[u8], limits: Limits) {
        if let Form::Packed(packed) = &self.form
            && let entries = packed.len() + 1
            && (packed.is_outgrown() || !limits.allow(entries, member.len()) || !packed.has_room(member.len()))
        {
            self.outgrow(entries, member.len(), limits);
        }
        match &mut self.form {
            Form::Packed(packed) => packed.insert(score, member),
            Form::Large(large) => large.insert(score, large.hashed(member)),
        }
    }

    /// Removes a member; its score if it was there.
    pub fn remove(&mut self, member: &[u8]) -> Option<f64> {
        match &mut self.form {
            Form::Packed(packed) => packed.remove(member),
            Form::Large(large) => {
                let member = large.hashed(member);
                let found = large.find(member)?;
                large.remove(found, member);
                Some(found.score)
            }
        }
    }

    /// Removes the members of these ranks; how many there were.
    pub fn remove_ranks(&mut self, ranks: Range<usize>) -> usize {
        let before = self.len();
        match &mut self.form {
            Form::Packed(packed) => packed.remove_range(ranks.start, ranks.len()),
            Form::Large(large) => large.remove_range(ranks.start, ranks.len()),
        }
        before - self.len()
    }

    /// The ranks of the members whose scores are in a range.
    pub fn ranks_by_score(&self, range: &ScoreRange) -> Range<usize> {
        if range.is_empty() {
            return 0..0;
        }
        let count = |before: &dyn Fn(f64) -> bool| match &self.form {
            Form::Packed(packed) => packed.count_while(before),
            Form::Large(large) => large.count_while(|score, _| before(score)),
        };
        let start = count(&|score| !range.is_above_min(score));
        start..count(&|score| range.is_below_max(score)).max(start)
    }

    /// The ranks of the members in a range, without the first `offset` of them (the last, when `reverse`).
    ///
    /// The scores should all be the same. Where they are not, a set in compact form gives what Redis gives.
    pub fn ranks_by_member(&self, range: &LexRange<'_>, offset: usize, reverse: bool) -> Range<usize> {
        match &self.form {
            Form::Packed(packed) => packed.lex_range(range, offset, reverse),
            Form::Large(large) => large.lex_range(range, offset, reverse),
        }
    }

    /// The members of these ranks with their scores, the last one first when `reverse`.
    pub fn walk(&self, ranks: Range<usize>, reverse: bool) -> Walk<'_> {
        let ranks = ranks.start..ranks.end.min(self.len());
        let start = if reverse { ranks.end.saturating_sub(1) } else { ranks.start };
        match &self.form {
            Form::Packed(packed) => Walk::Packed(packed.walk(start, ranks.len(), reverse)),
            Form::Large(large) => Walk::Large(large.walk(start, ranks.len(), reverse)),
        }
    }

    /// All members with their scores, in order.
    pub fn iter(&self) -> Walk<'_> {
        self.walk(0..self.len(), false)
    }

    /// Visits members from `cursor` (0 at the beginning) on, all of the compact form and about `count` of the large
    /// one; returns where to go on, 0 at the end. A member that is there from first to last is visited at least once.
    pub fn scan(&self, cursor: u64, count: usize, visit: &mut dyn FnMut(Element<'_>, f64)) -> u64 {
        match &self.form {
            Form::Packed(packed) => {
                packed.walk(0, usize::MAX, false).for_each(|(member, score)| visit(member, score));
                0
            }
            Form::Large(large) => large.scan(cursor, count, |score, member| visit(Element::Bytes(member), score)),
        }
    }

    /// Bytes allocated; see `Object::memory_bytes`.
    pub fn memory_bytes(&self, samples: usize) -> usize {
        match &self.form {
            Form::Packed(packed) => packed.listpack().memory_bytes(),
            Form::Large(large) => large.memory_bytes(samples),
        }
    }

    /// Allocations, about.
    pub fn free_effort(&self) -> usize {
        match &self.form {
            Form::Packed(_) => 1,
            Form::Large(large) => large.free_effort(),
        }
    }

    /// Frees parts, for `Object::dismantle`.
    pub(in crate::keyspace) fn dismantle(&mut self, budget: &mut usize) -> bool {
        if let Form::Large(large) = &mut self.form { large.dismantle(budget) } else { true }
    }

    /// Defragments one part, for `Object::move_part`.
    pub(in crate::keyspace) fn move_part(&mut self, part: usize, mover: &mut Mover<'_>) -> bool {
        match &mut self.form {
            Form::Packed(packed) => packed.move_blocks(mover),
            Form::Large(large) => return mover.with_first(part, large).move_part(part, mover),
        }
        false
    }
}

/// The large form of members that are each given once, and as a rule come in order.
fn tree_of<'a>(entries: impl Iterator<Item = (Element<'a>, f64)> + Clone) -> Box<OrderTree> {
    Box::new(OrderTree::of_sorted(entries.clone(), entries.size_hint().0).unwrap_or_else(|| {
        // A listpack from outside may be out of order.
        let (mut tree, mut digits) = (OrderTree::default(), Digits::new());
        entries.for_each(|(member, score)| tree.insert(score, tree.hashed(member.as_bytes(&mut digits))));
        tree
    }))
}

impl Share for SortedSet {
    fn share(&mut self) -> Self {
        match &mut self.form {
            Form::Large(large) => SortedSet { form: Form::Large(large.share()) },
            _ => self.clone(),
        }
    }
}

/// Members with their scores, in order.
#[derive(Clone)]
pub enum Walk<'a> {
    Packed(packed::Walk<'a>),
    Large(tree::Walk<'a>),
}

impl<'a> Iterator for Walk<'a> {
    type Item = (Element<'a>, f64);

    #[inline]
    fn next(&mut self) -> Option<(Element<'a>, f64)> {
        match self {
            Walk::Packed(walk) => walk.next(),
            Walk::Large(walk) => walk.next().map(|(score, member)| (Element::Bytes(member), score)),
        }
    }
}

#[cfg(test)]
mod tests;
