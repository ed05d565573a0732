//! Finds the best suggestions for a prefix. As in Redis, a score is divided by the root of one more than the bytes that the
//! prefix lacks, and the suggestion that is the prefix itself comes first.

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};

use super::{Place, Suggestion, Suggestions};
use crate::search::text::lowercase;

/// The most bytes of a prefix with FUZZY. Each of its letters costs a pass over the letters that can stand there.
pub const FUZZY_BYTES_MAX: usize = 100;
/// The score of the suggestion that is the prefix itself.
const EXACT_SCORE: f32 = i32::MAX as f32;
/// What one edit of the prefix multiplies a score by: e to the power of -2.
const EDIT_FACTOR: f32 = 0.135_335_28;

/// The best suggestions so far. The worst of them is the greatest.
struct Ranking<'a> {
    /// In lower case.
    prefix: &'a [u8],
    count: usize,
    /// The order of a score, the place of its suggestion, and the bits of the score.
    best: BinaryHeap<(Reverse<i32>, Place, u32)>,
}

impl Suggestions {
    /// Up to `count` suggestions that begin with the prefix in any case, with their scores for it, the best first. With
    /// `is_fuzzy`, one letter of the prefix may be inserted, removed or replaced.
    pub fn best(&self, prefix: &[u8], is_fuzzy: bool, count: usize) -> Vec<(&Suggestion, f32)> {
        let prefix = lowercase(prefix);
        let mut ranking = Ranking { prefix: &prefix, count, best: BinaryHeap::new() };
        let mut beginnings = BTreeSet::from([prefix.clone()]);
        if is_fuzzy {
            self.add_edits(&prefix, &mut beginnings);
        }
        let mut last: Option<&[u8]> = None;
        for beginning in &beginnings {
            // A shorter beginning has covered the suggestions of this one.
            if !last.is_some_and(|last| beginning.starts_with(last)) {
                self.rank(last.insert(beginning), &mut ranking);
            }
        }
        ranking
            .best
            .into_sorted_vec()
            .into_iter()
            .map(|(_, place, score)| (self.get(place), f32::from_bits(score)))
            .collect()
    }

    /// Adds the texts that one edit makes of the prefix, as far as suggestions can begin with them.
    fn add_edits(&self, prefix: &[u8], beginnings: &mut BTreeSet<Vec<u8>>) {
        let mut at = 0;
        while at < prefix.len() {
            let (before, rest) = prefix.split_at(at);
            let behind = &rest[first_letter(rest).len()..];
            beginnings.insert([before, behind].concat());
            let mut next = self.first_where_not(|other| other <= before);
            while let Some(other) = next.and_then(|next| next.folded().strip_prefix(before)) {
                let head = [before, first_letter(other)].concat();
                beginnings.extend([rest, behind].map(|tail| [&head, tail].concat()));
                next = self.first_where_not(|other| other < &head[..] || other.starts_with(&head));
            }
            at = prefix.len() - behind.len();
        }
    }

    /// The first suggestion for whose lower case `is_before` is false.
    fn first_where_not(&self, is_before: impl Fn(&[u8]) -> bool) -> Option<&Suggestion> {
        let (page, at) = self.partition_point(|other| is_before(other.folded()));
        self.pages.get(page)?.suggestions.get(at)
    }

    /// Offers the suggestions with a beginning. Passes over the pages whose scores are all too low.
    fn rank(&self, beginning: &[u8], ranking: &mut Ranking<'_>) {
        let (first_page, first) = self.partition_point(|other| other.folded() < beginning);
        for (number, page) in self.pages.iter().enumerate().skip(first_page) {
            let start = if number == first_page { first } else { 0 };
            let rest = &page.suggestions[start..];
            let own = &rest[..rest.partition_point(|other| other.folded().starts_with(beginning))];
            let Some((lowest, highest)) = own.first().zip(own.last()) else { return };
            if ranking.may_take(page.score_max) || (lowest.folded()..=highest.folded()).contains(&ranking.prefix) {
                own.iter().zip(start..).for_each(|(suggestion, at)| ranking.offer(suggestion, (number, at)));
            }
        }
    }
}

impl Ranking<'_> {
    fn may_take(&self, score: f32) -> bool {
        self.best.len() < self.count || self.best.peek().is_some_and(|(Reverse(worst), ..)| order_of(score) > *worst)
    }

    fn offer(&mut self, suggestion: &Suggestion, place: Place) {
        let text = suggestion.text();
        let factor = if suggestion.folded().starts_with(self.prefix) { 1.0 } else { EDIT_FACTOR };
        let divisor = (1.0 + text.len().abs_diff(self.prefix.len()) as f64).sqrt();
        let score =
            if text == self.prefix { EXACT_SCORE } else { (f64::from(suggestion.score * factor) / divisor) as f32 };
        if self.may_take(score) {
            self.best.push((Reverse(order_of(score)), place, score.to_bits()));
            if self.best.len() > self.count {
                self.best.pop();
            }
        }
    }
}

/// An integer with the order of the score.
fn order_of(score: f32) -> i32 {
    let bits = (score + 0.0).to_bits().cast_signed();
    if bits < 0 { bits ^ i32::MAX } else { bits }
}

/// The bytes of the first character of a text that is not empty.
fn first_letter(text: &[u8]) -> &[u8] {
    &text[..1 + text[1..].iter().take_while(|byte| **byte & 0xc0 == 0x80).count()]
}
