//! The synonyms of indexes, and the dictionaries of FT.SPELLCHECK. Both are entries of the catalog.
//!
//! A query expands its words by the synonyms. So a change applies to all documents at once, and rebuilds no index.

use std::collections::BTreeSet;

use super::{Catalog, Kind, Update, Version};
use crate::base::immutable::Immutable;
use crate::search::codec::{Reader, put_bytes};
use crate::search::error::SearchResult;
use crate::search::text::lowercase;

/// Different words in ascending order, as the content of an entry has them.
#[derive(Clone, Debug)]
pub struct WordList(Immutable<[u8]>);

/// The groups that each word is in. An item is the word behind the name of its index, and the name of the group's entry.
#[derive(Debug, Default)]
pub(super) struct SynonymTable(BTreeSet<(Vec<u8>, Box<[u8]>)>);

/// What the queries of one index may look up. The default has nothing.
#[derive(Clone, Copy, Debug, Default)]
pub struct Vocabulary<'a> {
    catalog: Option<&'a Catalog>,
    index: &'a [u8],
}

impl WordList {
    pub fn iter(&self) -> impl Iterator<Item = &[u8]> {
        words_in(&self.0)
    }
}

impl SynonymTable {
    /// Notes that the entry with this name has another content.
    pub fn replace(&mut self, name: &[u8], old: &[u8], new: &[u8]) {
        let Some(index) = Reader(name).bytes() else { return };
        words_in(old).for_each(|word| _ = self.0.remove(&(qualified(index, word), name.into())));
        self.0.extend(words_in(new).map(|word| (qualified(index, word), name.into())));
    }
}

impl Vocabulary<'_> {
    /// The other words of all groups that have this word, in ascending order. `word` must be in lower case.
    pub fn synonyms_of(self, word: &[u8]) -> Vec<Vec<u8>> {
        let Some(catalog) = self.catalog.filter(|catalog| !catalog.synonyms.0.is_empty()) else { return Vec::new() };
        let first = (qualified(self.index, word), Box::default());
        let groups = catalog.synonyms.0.range(&first..).take_while(|(other, _)| *other == first.0);
        let words = groups.flat_map(|(_, name)| words_in(catalog.content(Kind::Synonyms, name).unwrap_or_default()));
        words.filter(|other| *other != word).collect::<BTreeSet<_>>().into_iter().map(Vec::from).collect()
    }

    /// As [`Catalog::dictionary`].
    pub fn dictionary(self, name: &[u8]) -> Option<WordList> {
        self.catalog?.dictionary(name)
    }
}

impl Catalog {
    /// `index` must be the name of an index, and no alias.
    pub fn vocabulary<'a>(&'a self, index: &'a [u8]) -> Vocabulary<'a> {
        Vocabulary { catalog: Some(self), index }
    }

    /// The groups of synonyms of an index, each with its words.
    pub fn synonyms_of(&self, index: &[u8]) -> impl Iterator<Item = (&[u8], WordList)> {
        let prefix_bytes = qualified(index, b"").len();
        self.synonym_entries(index).map(move |(name, words)| (&name[prefix_bytes..], words))
    }

    /// `None` if there is no such dictionary. None is empty.
    pub fn dictionary(&self, name: &[u8]) -> Option<WordList> {
        let entry = self.entries[Kind::Dictionary as usize].get(name).filter(|entry| !entry.content.is_empty())?;
        Some(WordList(entry.content.clone()))
    }

    /// All dictionaries, with their names.
    pub fn dictionaries(&self) -> impl Iterator<Item = (&[u8], WordList)> {
        self.entries[Kind::Dictionary as usize].keys().filter_map(|name| Some((&**name, self.dictionary(name)?)))
    }

    /// Prepares FT.SYNUPDATE, which adds words to a group.
    ///
    /// # Errors
    /// There is no such index, or a limit is exceeded.
    pub fn add_synonyms<'w>(
        &self,
        index: &[u8],
        group: &[u8],
        words: impl Iterator<Item = &'w [u8]>,
        version: Version,
    ) -> SearchResult<Update> {
        let name = qualified(self.find(index)?.name, group);
        let added: Vec<Vec<u8>> = words.map(lowercase).collect();
        let old = words_in(self.content(Kind::Synonyms, &name).unwrap_or_default());
        self.prepare(Kind::Synonyms, &name, encode_words(old.chain(added.iter().map(Vec::as_slice)).collect()), version)
    }

    /// Prepares FT.DICTADD, or else FT.DICTDEL. Also returns how many words that adds or deletes.
    ///
    /// # Errors
    /// A limit is exceeded.
    pub fn change_dictionary<'w>(
        &self,
        name: &[u8],
        words: impl Iterator<Item = &'w [u8]>,
        adds: bool,
        version: Version,
    ) -> SearchResult<(Update, usize)> {
        let mut all: BTreeSet<&[u8]> = words_in(self.content(Kind::Dictionary, name).unwrap_or_default()).collect();
        let mut count = 0;
        for word in words.filter(|word| !word.is_empty()) {
            count += usize::from(if adds { all.insert(word) } else { all.remove(word) });
        }
        match count {
            0 => Ok((Update::default(), 0)),
            _ => Ok((self.prepare(Kind::Dictionary, name, encode_words(all), version)?, count)),
        }
    }

    /// The groups of synonyms of an index, by the names of their entries.
    pub(super) fn synonym_entries(&self, index: &[u8]) -> impl Iterator<Item = (&[u8], WordList)> + use<'_> {
        let prefix: Box<[u8]> = qualified(index, b"").into();
        let from_prefix = self.entries[Kind::Synonyms as usize].range(prefix.clone()..);
        let own = from_prefix.take_while(move |(name, _)| name.starts_with(&prefix));
        own.filter(|(_, entry)| !entry.content.is_empty())
            .map(|(name, entry)| (&**name, WordList(entry.content.clone())))
    }
}

/// A group's name or a word, behind the name of its index.
fn qualified(index: &[u8], name: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(2 + index.len() + name.len());
    put_bytes(index, &mut bytes);
    bytes.extend_from_slice(name);
    bytes
}

fn encode_words(words: BTreeSet<&[u8]>) -> Vec<u8> {
    let mut content = Vec::new();
    words.into_iter().for_each(|word| put_bytes(word, &mut content));
    content
}

fn words_in(content: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut reader = Reader(content);
    std::iter::from_fn(move || reader.bytes())
}
