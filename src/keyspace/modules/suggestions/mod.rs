//! Suggestions: texts with scores, which are found by their beginnings in any case. `best` finds them.
//!
//! They are sorted by their lower case, in pages. The stored form is Redis's:
//!
//! ```text
//! head     count
//! record   text and a zero byte, score, payload and one more byte
//! ```

mod best;
#[cfg(test)]
mod tests;

pub use best::FUZZY_BYTES_MAX;

use super::stored::write_terminated;
use super::{BlobPlace, Damage, Field, FieldSource, ModuleType, RecordLoader, TypeInfo};
use crate::base::sharing::{CopyOnWrite, Share};
use crate::keyspace::defragmentation::Mover;
use crate::keyspace::entry::size_class;
use crate::keyspace::trail::{Ending, Inverse, Trail, Trailed};
use crate::keyspace::{Collection, Object};
use crate::search::text::lowercase;

/// The most bytes of a suggestion's text.
pub const TEXT_BYTES_MAX: usize = 16 << 10;
/// A page with more suggestions is split.
const PAGE_MAX: usize = if cfg!(test) { 4 } else { 128 };
/// The tags and lengths of a record, and its score.
const RECORD_BYTES: usize = 16;

/// A text with its score and its payload.
#[derive(Clone, Debug)]
pub struct Suggestion {
    /// The text in lower case unless that is the same, the text, and the payload.
    bytes: Box<[u8]>,
    text_start: u16,
    text_end: u16,
    score: f32,
}

#[derive(Clone, Debug, Default)]
struct Page {
    /// At least one.
    suggestions: Vec<Suggestion>,
    /// No score in the page is higher.
    score_max: f32,
}

/// All suggestions of a key.
#[derive(Clone, Debug, Default)]
pub struct Suggestions {
    pages: Vec<CopyOnWrite<Page>>,
    /// For each page: how many suggestions it and the earlier ones have.
    ends: Vec<usize>,
    /// The allocations of all texts and payloads.
    texts_bytes: usize,
    trail: Trail<Suggestions>,
}

/// The indexes of a page, and of a suggestion in it.
type Place = (usize, usize);

impl Suggestion {
    fn new(text: &[u8], score: f32, payload: &[u8]) -> Suggestion {
        let folded = Some(lowercase(text)).filter(|folded| folded != text).unwrap_or_default();
        // The lower case of a letter has at most half as many bytes again.
        let offset = |bytes: usize| u16::try_from(bytes).expect("a text is short enough");
        let (text_start, text_end) = (offset(folded.len()), offset(folded.len() + text.len()));
        Suggestion { bytes: [&folded, text, payload].concat().into(), text_start, text_end, score }
    }

    pub fn text(&self) -> &[u8] {
        &self.bytes[self.text_start.into()..self.text_end.into()]
    }

    /// Empty if it has none.
    pub fn payload(&self) -> &[u8] {
        &self.bytes[self.text_end.into()..]
    }

    /// The text in lower case.
    fn folded(&self) -> &[u8] {
        if self.text_start == 0 { self.text() } else { &self.bytes[..self.text_start.into()] }
    }
}

impl Suggestions {
    pub fn count(&self) -> usize {
        self.ends.last().copied().unwrap_or(0)
    }

    pub fn contains(&self, text: &[u8]) -> bool {
        self.find(text).is_ok()
    }

    /// Adds a text of 1 to [`TEXT_BYTES_MAX`] bytes, or gives it this score. With `increments`, the score is added to its own.
    /// Without a payload, it keeps its own. Returns how many suggestions there are.
    pub fn add(&mut self, text: &[u8], mut score: f32, increments: bool, payload: Option<&[u8]>) -> usize {
        let found = self.find(text);
        let (page, at) = found.unwrap_or_else(|place| place);
        let old = found.ok().map(|place| self.get(place));
        score += old.filter(|_| increments).map_or(0.0, |old| old.score);
        let new = Suggestion::new(
            text,
            score.clamp(f32::MIN, f32::MAX),
            payload.or(old.map(Suggestion::payload)).unwrap_or_default(),
        );
        self.texts_bytes =
            self.texts_bytes + size_class(new.bytes.len()) - old.map_or(0, |old| size_class(old.bytes.len()));
        if self.pages.is_empty() {
            self.pages.push(CopyOnWrite::default());
            self.ends.push(0);
        }
        let Page { suggestions, score_max } = &mut *self.pages[page];
        *score_max = score_max.max(new.score);
        if found.is_ok() {
            let old = std::mem::replace(&mut suggestions[at], new);
            self.trail.add(move |all| all.put_back(&old));
            return self.count();
        }
        if self.trail.is_open() {
            let text = text.to_vec();
            self.trail.add(move |all| all.remove(&text));
        }
        suggestions.insert(at, new);
        self.ends[page..].iter_mut().for_each(|end| *end += 1);
        if suggestions.len() > PAGE_MAX {
            let later = Page::of(suggestions.split_off(PAGE_MAX / 2));
            suggestions.shrink_to_fit();
            self.ends.insert(page, self.ends[page] - later.suggestions.len());
            self.pages.insert(page + 1, later.into());
        }
        self.count()
    }

    /// Removes a text, if it is there.
    pub fn remove(&mut self, text: &[u8]) {
        let Ok((page, at)) = self.find(text) else { return };
        let suggestions = &mut self.pages[page].suggestions;
        let old = suggestions.remove(at);
        self.texts_bytes -= size_class(old.bytes.len());
        self.trail.add(move |all| all.put_back(&old));
        suggestions.shrink_to(2 * suggestions.len());
        self.ends[page..].iter_mut().for_each(|end| *end -= 1);
        if suggestions.is_empty() {
            self.pages.remove(page);
            self.ends.remove(page);
        }
    }

    fn put_back(&mut self, old: &Suggestion) {
        self.add(old.text(), old.score, false, Some(old.payload()));
    }

    fn get(&self, (page, at): Place) -> &Suggestion {
        &self.pages[page].suggestions[at]
    }

    /// The place of a text, or else where it belongs.
    fn find(&self, text: &[u8]) -> Result<Place, Place> {
        let folded = lowercase(text);
        let (page, at) = self.partition_point(|other| (other.folded(), other.text()) < (&folded, text));
        let found = self.pages.get(page).and_then(|page| page.suggestions.get(at));
        if found.is_some_and(|found| found.text() == text) { Ok((page, at)) } else { Err((page, at)) }
    }

    /// The place of the first suggestion that is not before something. Behind the last one, it is the end of the last page.
    fn partition_point(&self, is_before: impl Fn(&Suggestion) -> bool) -> Place {
        let Some((_, others)) = self.pages.split_last() else { return (0, 0) };
        let page = others.partition_point(|page| page.suggestions.last().is_some_and(&is_before));
        (page, self.pages[page].suggestions.partition_point(is_before))
    }

    /// The suggestion with so many before it.
    fn nth(&self, index: usize) -> &Suggestion {
        let page = self.ends.partition_point(|end| *end <= index);
        self.get((page, index + self.pages[page].suggestions.len() - self.ends[page]))
    }
}

impl Trailed for Suggestions {
    fn open_trails(&mut self) -> Option<Inverse> {
        self.trail.open().then(|| Box::new(|_: &mut Object| ()) as Inverse)
    }

    fn close_trails(&mut self, ending: Ending) {
        std::mem::take(&mut self.trail).close(self, ending);
    }
}

impl Page {
    fn of(suggestions: Vec<Suggestion>) -> Page {
        Page { score_max: suggestions.iter().map(|one| one.score).fold(0.0, f32::max), suggestions }
    }
}

impl ModuleType for Box<Suggestions> {
    const INFO: TypeInfo = TypeInfo {
        name: "trietype0",
        version: 1,
        module: "search",
        prefix: "ft.sug",
        own_command: "ft.sugadd",
        category: "@search",
    };

    /// The list of a page is about two thirds full.
    fn memory_bytes(&self) -> usize {
        size_class(size_of::<Suggestions>())
            + self.pages.capacity() * (size_of::<CopyOnWrite<Page>>() + size_of::<usize>())
            + self.count() * size_of::<Suggestion>() * 3 / 2
            + self.texts_bytes
    }

    fn free_effort(&self) -> usize {
        self.count()
    }

    fn dismantle(&mut self, budget: &mut usize) -> bool {
        while *budget > 0 {
            let Some(page) = self.pages.pop() else { return true };
            self.ends.pop();
            *budget = budget.saturating_sub(page.suggestions.len());
        }
        self.pages.is_empty()
    }

    /// A part is a page.
    fn move_part(&mut self, part: usize, mover: &mut Mover<'_>) -> bool {
        let all = mover.with_first(part, self);
        if let Some(page) = all.pages.get_mut(part).and_then(CopyOnWrite::unshared) {
            mover.list(&mut page.suggestions);
            page.suggestions.iter_mut().for_each(|suggestion| mover.bytes(&mut suggestion.bytes));
        }
        part + 1 < all.pages.len()
    }

    fn share(&mut self) -> Self {
        let pages = self.pages.iter_mut().map(Share::share).collect();
        Box::new(Suggestions { pages, ends: self.ends.clone(), texts_bytes: self.texts_bytes, trail: Trail::default() })
    }

    fn stored_bytes(&self) -> usize {
        self.texts_bytes + self.count() * RECORD_BYTES
    }

    fn fields(&self) -> Vec<Field> {
        vec![Field::Unsigned(self.count() as u64)]
    }

    /// The records of one page.
    fn record(&self, number: usize) -> Option<Vec<Field>> {
        let fields = |one: &Suggestion| {
            [Field::Blob(one.text().len() + 1), Field::Double(one.score.into()), Field::Blob(one.payload().len() + 1)]
        };
        Some(self.pages.get(number)?.suggestions.iter().flat_map(fields).collect())
    }

    /// The place is an offset.
    fn write_blob(&self, number: usize, place: &mut BlobPlace, end: usize, out: &mut Vec<u8>) -> bool {
        let suggestion = self.nth(number / 2);
        let blob = if number.is_multiple_of(2) { suggestion.text() } else { suggestion.payload() };
        write_terminated(blob, place, end, out)
    }

    fn record_loader(_: u16) -> Option<Box<dyn RecordLoader>> {
        Some(Box::<SuggestionsLoader>::default())
    }
}

/// Builds the value record by record.
#[derive(Debug, Default)]
struct SuggestionsLoader {
    all: Suggestions,
    /// `None` before the head.
    left_count: Option<u64>,
}

impl RecordLoader for SuggestionsLoader {
    fn go_on(&mut self, source: &mut dyn FieldSource, mut budget_bytes: usize) -> Result<Option<Object>, Damage> {
        /// Loading a record takes as long as copying so many bytes.
        const RECORD_EFFORT_BYTES: usize = 1024;
        const UNSOUND: Damage = "a suggestion is damaged";
        let left_count = self.left_count.map_or_else(|| source.unsigned(), Ok)?;
        for left_count in (1..=left_count).rev() {
            if budget_bytes == 0 {
                self.left_count = Some(left_count);
                return Ok(None);
            }
            let before_bytes = source.rest_bytes();
            let text = source.blob()?.into_owned();
            let text =
                text.strip_suffix(&[0]).filter(|text| (1..=TEXT_BYTES_MAX).contains(&text.len())).ok_or(UNSOUND)?;
            let score = Some(source.double()? as f32).filter(|score| !score.is_nan()).ok_or(UNSOUND)?;
            // Redis writes any byte behind a payload.
            self.all.add(text, score, false, Some(source.blob()?.split_last().ok_or(UNSOUND)?.1));
            budget_bytes = budget_bytes.saturating_sub(RECORD_EFFORT_BYTES + (before_bytes - source.rest_bytes()));
        }
        source.end()?;
        Ok(Some(std::mem::take(&mut self.all).into_object()))
    }
}
