//! HIGHLIGHT and SUMMARIZE: marks the words of a query in a text, and cuts the text down to the fragments around them.

mod matches;

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ops::Range;

use matches::{Match, Wanted};

use super::error::{Quoted, SearchError, SearchResult, check_limit, refuse};
use super::query::{Leaf, Pattern, Query};
use super::schema::{Definition, FieldKind};
use super::text::{Language, is_in_word};
use super::words::Words;
use crate::base::sorting::CompactSort;

/// Each different word of a text is compared with all words of the query.
const WORDS_MAX: usize = 256;
const TAG_BYTES_MAX: usize = 1024;
/// The most for FRAGS and for LEN.
const COUNT_MAX: usize = 65_535;
/// As in Redis, the context of a fragment is measured in bytes, with so many for a word.
const WORD_BYTES: usize = 6;
/// A match begins a new fragment if more other words stand before it.
const GAP_WORDS_MAX: usize = 8;

/// What is done to the text fields of a reply.
#[derive(Clone, Debug, Default)]
pub struct Markup {
    highlight: Option<Highlight>,
    summary: Option<Summary>,
    /// What the query searches for, each with the indexes of its fields.
    wanted: Vec<(Vec<usize>, Pattern)>,
}

#[derive(Clone, Debug)]
struct Highlight {
    /// The indexes of the fields. None stands for all.
    fields: Vec<usize>,
    /// What comes before and behind a match.
    tags: [Vec<u8>; 2],
}

#[derive(Clone, Debug)]
struct Summary {
    /// As in [`Highlight`].
    fields: Vec<usize>,
    fragments_count: usize,
    /// The words of a fragment, about.
    words_count: usize,
    separator: Vec<u8>,
}

impl Markup {
    /// Reads the arguments behind HIGHLIGHT.
    ///
    /// # Errors
    /// Redis's text for arguments that are wrong, or for an unknown field.
    pub fn read_highlight(&mut self, words: &mut Words<'_>, definition: &Definition) -> SearchResult<()> {
        let fields = read_fields(words, definition, "HIGHLIGHT")?;
        let mut tags = [b"<b>".to_vec(), b"</b>".to_vec()];
        if words.take("TAGS") {
            tags = [read_tag(words, "HIGHLIGHT")?, read_tag(words, "HIGHLIGHT")?];
        }
        self.highlight = Some(Highlight { fields, tags });
        Ok(())
    }

    /// Reads the arguments behind SUMMARIZE.
    ///
    /// # Errors
    /// As [`Markup::read_highlight`].
    pub fn read_summary(&mut self, words: &mut Words<'_>, definition: &Definition) -> SearchResult<()> {
        let fields = read_fields(words, definition, "SUMMARIZE")?;
        let mut summary = Summary { fields, fragments_count: 3, words_count: 20, separator: b"... ".to_vec() };
        let count = |words: &mut Words<'_>| words.within("", 0, COUNT_MAX).map_err(|_| bad_arguments("SUMMARIZE"));
        loop {
            match () {
                () if words.take("FRAGS") => summary.fragments_count = count(words)?,
                () if words.take("LEN") => summary.words_count = count(words)?,
                () if words.take("SEPARATOR") => summary.separator = read_tag(words, "SUMMARIZE")?,
                () => break,
            }
        }
        self.summary = Some(summary);
        Ok(())
    }

    /// Takes the words of the query. `None` if there is nothing to do: it has no words, or neither option was read.
    ///
    /// # Errors
    /// The query has too many words.
    pub fn for_query(mut self, query: &Query) -> SearchResult<Option<Box<Markup>>> {
        if self.highlight.is_some() || self.summary.is_some() {
            query.root.for_each_leaf(false, &mut |leaf| {
                if let Leaf::Text { fields, pattern } = &query.leaves[leaf] {
                    self.wanted.push((fields.clone(), pattern.clone()));
                }
            });
        }
        check_limit("words for HIGHLIGHT or SUMMARIZE", self.wanted.len(), WORDS_MAX)?;
        Ok((!self.wanted.is_empty()).then(|| Box::new(self)))
    }

    /// What the reply shows for the text at a path. `None` if that is the text itself. `language` is the document's own.
    /// `effort` is what the document's other texts have cost. Words beyond a limit of that are not marked.
    pub fn apply(
        &self,
        definition: &Definition,
        path: &[u8],
        text: &[u8],
        language: Option<Language>,
        effort: &mut usize,
    ) -> Option<Vec<u8>> {
        let is_text = |kind| matches!(kind, FieldKind::Text { .. });
        let field = definition.fields.iter().position(|field| *field.path == *path && is_text(field.kind))?;
        let is_among = |fields: &[usize]| fields.is_empty() || fields.contains(&field);
        let tags = self.highlight.as_ref().filter(|it| is_among(&it.fields)).map(|highlight| &highlight.tags);
        let summary = self.summary.as_ref().filter(|summary| is_among(&summary.fields));
        if tags.is_none() && summary.is_none() {
            return None;
        }
        let FieldKind::Text { has_stems, has_sounds, .. } = definition.fields[field].kind else { return None };
        let wanted = Wanted {
            patterns: self.wanted.iter().filter(|(fields, _)| fields.contains(&field)).map(|(_, it)| it).collect(),
            language: has_stems.then(|| language.unwrap_or(definition.language)),
            has_sounds,
            stop_words: &definition.stop_words,
        };
        let matches = wanted.find_in(text, effort);
        let mut out = Vec::new();
        match summary {
            None => write_marked(text, 0..text.len(), &matches, tags, &mut out),
            Some(summary) if matches.is_empty() => out.extend_from_slice(summary.beginning_of(text)),
            Some(summary) => {
                for (bytes, matches) in summary.fragments_of(text, &matches) {
                    write_marked(text, bytes, matches, tags, &mut out);
                    out.extend_from_slice(&summary.separator);
                }
            }
        }
        Some(out)
    }
}

impl Summary {
    /// What is shown of a text without a match.
    fn beginning_of<'t>(&self, text: &'t [u8]) -> &'t [u8] {
        let end = (self.words_count * self.fragments_count + 1) * WORD_BYTES;
        if end >= text.len() {
            return text;
        }
        let last_separator = text[..=end].iter().rposition(|byte| !is_in_word(*byte)).unwrap_or(0);
        text[..last_separator].trim_ascii_end()
    }

    /// The fragments with the most different words of the query, in the order of the text, each with its matches.
    fn fragments_of<'m>(&self, text: &[u8], matches: &'m [Match]) -> Vec<(Range<usize>, &'m [Match])> {
        let mut groups: Vec<&[Match]> = matches.chunk_by(|_, next| next.gap_words <= GAP_WORDS_MAX).collect();
        groups.compact_sort_by_key(|group| Reverse(group.iter().map(|one| one.wanted).collect::<BTreeSet<_>>().len()));
        groups.truncate(self.fragments_count);
        groups.compact_sort_by_key(|group| group[0].bytes.start);
        let core_of = |group: &[Match]| group[0].bytes.start..group[group.len() - 1].bytes.end;
        let with_context = |(at, group): (usize, &&'m [Match])| {
            let others_count = group[1..].iter().map(|one| one.gap_words).sum();
            let context_bytes = self.words_count.saturating_sub(others_count) / 2 * WORD_BYTES;
            let floor = at.checked_sub(1).map_or(0, |before| core_of(groups[before]).end);
            let ceiling = groups.get(at + 1).map_or(text.len(), |next| core_of(next).start);
            let core = core_of(group);
            let before = floor.max(core.start.saturating_sub(context_bytes))..core.start;
            let behind = core.end..ceiling.min(core.end + context_bytes + 1);
            (first_whole_word(text, before)..end_of_context(text, behind), *group)
        };
        groups.iter().enumerate().map(with_context).collect()
    }
}

/// Where the context before a match begins. As in Redis, its first word counts as cut, even at the start of the text.
fn first_whole_word(text: &[u8], context: Range<usize>) -> usize {
    let cut_bytes = text[context.clone()].iter().take_while(|byte| is_in_word(**byte)).count();
    let start = context.start + cut_bytes;
    start + text[start..context.end].iter().take_while(|byte| !is_in_word(**byte)).count()
}

/// Where the context behind a match ends: before its last word, which counts as cut. The byte behind the match stays.
fn end_of_context(text: &[u8], context: Range<usize>) -> usize {
    let bytes = &text[context.clone()];
    let whole = &bytes[..bytes.iter().rposition(|byte| !is_in_word(*byte)).unwrap_or(0)];
    let last = whole.iter().rposition(|byte| is_in_word(*byte)).unwrap_or(0);
    context.end.min(context.start + last + 1)
}

fn write_marked(text: &[u8], bytes: Range<usize>, matches: &[Match], tags: Option<&[Vec<u8>; 2]>, out: &mut Vec<u8>) {
    let mut at = bytes.start;
    if let Some([opening, closing]) = tags {
        for Match { bytes, .. } in matches {
            [&text[at..bytes.start], opening, &text[bytes.clone()], closing]
                .into_iter()
                .for_each(|piece| out.extend_from_slice(piece));
            at = bytes.end;
        }
    }
    out.extend_from_slice(&text[at..bytes.end]);
}

fn read_fields(words: &mut Words<'_>, definition: &Definition, option: &str) -> SearchResult<Vec<usize>> {
    if !words.take("FIELDS") {
        return Ok(Vec::new());
    }
    let Words(names) = words.list(option).map_err(|_| bad_arguments(option))?;
    let field = |name| match definition.field_named(name) {
        Some(field) => Ok(field),
        None => refuse!("No such property `{}`", Quoted(name)),
    };
    names.iter().map(field).collect()
}

fn read_tag(words: &mut Words<'_>, option: &str) -> SearchResult<Vec<u8>> {
    let tag = words.next_word().ok_or_else(|| bad_arguments(option))?;
    check_limit("bytes in a tag or a separator", tag.len(), TAG_BYTES_MAX)?;
    Ok(tag.to_vec())
}

fn bad_arguments(option: &str) -> SearchError {
    SearchError(format!("Bad arguments for {option}"))
}
