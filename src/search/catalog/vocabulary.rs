//! The synonyms of indexes, and the dictionaries of FT.SPELLCHECK.
//!
//! Each word is an entry of the catalog. So words that two nodes get at once both stay, and a change records only its words.
//! A query expands its words by the synonyms. So a change applies to all documents at once, and rebuilds no index.

use std::collections::{BTreeMap, BTreeSet};

use super::{Catalog, Entry, Kind, Update, Version};
use crate::base::immutable::Immutable;
use crate::search::codec::{Reader, put_bytes};
use crate::search::error::SearchResult;
use crate::search::text::lowercase;

/// The content of the entry of a word that has not been deleted.
const PRESENT: &[u8] = &[1];

/// Different words in ascending order.
#[derive(Clone, Debug)]
pub struct WordList(Immutable<[u8]>);

/// The groups that each word is in. An item is the word behind the name of its index, and how the group's entries begin.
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
        let mut reader = Reader(&self.0);
        std::iter::from_fn(move || reader.bytes())
    }

    fn of<'w>(words: impl Iterator<Item = &'w [u8]>) -> WordList {
        let mut bytes = Vec::new();
        words.for_each(|word| put_bytes(word, &mut bytes));
        WordList(bytes.into())
    }
}

impl SynonymTable {
    /// Notes whether the entry of a synonym with this name has a content.
    pub fn set(&mut self, name: &[u8], is_present: bool) {
        let mut reader = Reader(name);
        let Some((index, _group)) = reader.bytes().zip(reader.bytes()) else { return };
        let item = (entry_name(&[index], reader.0), name[..name.len() - reader.0.len()].into());
        _ = if is_present { self.0.insert(item) } else { self.0.remove(&item) };
    }
}

impl Vocabulary<'_> {
    /// The other words of all groups that have this word, in ascending order. `word` must be in lower case. `None` if
    /// these groups have more than `count_max` other words together.
    pub fn synonyms_of(self, word: &[u8], count_max: usize) -> Option<Vec<Vec<u8>>> {
        let Some(catalog) = self.catalog.filter(|catalog| !catalog.synonyms.0.is_empty()) else {
            return Some(Vec::new());
        };
        let first = (entry_name(&[self.index], word), Box::default());
        let groups = catalog.synonyms.0.range(&first..).take_while(|(other, _)| *other == first.0);
        let words = groups.flat_map(|(_, group)| catalog.words(Kind::Synonyms, group.to_vec()));
        let others: Vec<&[u8]> = words.filter(|other| *other != word).take(count_max + 1).collect();
        (others.len() <= count_max).then(|| BTreeSet::from_iter(others).into_iter().map(Vec::from).collect())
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

    /// `index` must be the name of an index, and no alias.
    pub fn has_synonyms(&self, index: &[u8]) -> bool {
        !self.synonyms.0.is_empty() && self.synonym_entries(index).next().is_some()
    }

    /// The groups of synonyms of an index, each with its words.
    pub fn synonyms_of(&self, index: &[u8]) -> impl Iterator<Item = (&[u8], WordList)> + use<'_> {
        lists(self.words(Kind::Synonyms, entry_name(&[index], b"")))
    }

    /// `None` if there is no such dictionary. None is empty.
    pub fn dictionary(&self, name: &[u8]) -> Option<WordList> {
        Some(WordList::of(self.words(Kind::Dictionary, entry_name(&[name], b"")))).filter(|list| !list.0.is_empty())
    }

    /// All dictionaries, with their names.
    pub fn dictionaries(&self) -> impl Iterator<Item = (&[u8], WordList)> {
        lists(self.words(Kind::Dictionary, Vec::new()))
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
        let index = self.find(index)?.name;
        self.add_words(Kind::Synonyms, words.map(|word| entry_name(&[index, group], &lowercase(word))), version)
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
        let names = words.filter(|word| !word.is_empty()).map(|word| entry_name(&[name], word));
        let update = if adds {
            self.add_words(Kind::Dictionary, names, version)?
        } else {
            let present: BTreeSet<Vec<u8>> =
                names.filter(|name| self.content(Kind::Dictionary, name).is_some()).collect();
            Update::dropping(present.iter().map(|name| (Kind::Dictionary, &name[..])), version)
        };
        let count = update.entries.len();
        Ok((update, count))
    }

    /// The entries of the synonyms of an index, with their names.
    pub(super) fn synonym_entries(&self, index: &[u8]) -> impl Iterator<Item = (&[u8], &Entry)> + use<'_> {
        self.present_entries(Kind::Synonyms, entry_name(&[index], b""))
    }

    fn add_words(&self, kind: Kind, names: impl Iterator<Item = Vec<u8>>, version: Version) -> SearchResult<Update> {
        let new: BTreeSet<Vec<u8>> = names.filter(|name| self.content(kind, name).is_none()).collect();
        self.check_limits(kind, new.len(), new.iter().map(Vec::len).max().unwrap_or(0))?;
        let entry = Entry::new(kind, version, PRESENT)?;
        let entries = new.into_iter().map(|name| (kind, name.into(), entry.clone()));
        Ok(Update { replaces_all: false, entries: entries.collect() })
    }

    fn present_entries(&self, kind: Kind, prefix: Vec<u8>) -> impl Iterator<Item = (&[u8], &Entry)> {
        let from_prefix = self.entries[kind as usize].range(Box::<[u8]>::from(&prefix[..])..);
        let own = from_prefix.take_while(move |(name, _)| name.starts_with(&prefix));
        own.filter(|(_, entry)| !entry.content.is_empty()).map(|(name, entry)| (&**name, entry))
    }

    /// What follows a prefix in the names of the entries that have a content.
    fn words(&self, kind: Kind, prefix: Vec<u8>) -> impl Iterator<Item = &[u8]> {
        let prefix_bytes = prefix.len();
        self.present_entries(kind, prefix).map(move |(name, _)| &name[prefix_bytes..])
    }
}

/// A word behind the names of what it belongs to.
fn entry_name(owners: &[&[u8]], word: &[u8]) -> Vec<u8> {
    let mut name = Vec::new();
    owners.iter().for_each(|owner| put_bytes(owner, &mut name));
    name.extend_from_slice(word);
    name
}

/// Sorts words, which each stand behind the name of their list, into these lists.
fn lists<'a>(names: impl Iterator<Item = &'a [u8]>) -> impl Iterator<Item = (&'a [u8], WordList)> {
    let mut lists: BTreeMap<&[u8], Vec<&[u8]>> = BTreeMap::new();
    for mut reader in names.map(Reader) {
        if let Some(list) = reader.bytes() {
            lists.entry(list).or_default().push(reader.0);
        }
    }
    lists.into_iter().map(|(name, words)| (name, WordList::of(words.into_iter())))
}
