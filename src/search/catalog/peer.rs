//! Reads the indexes in a snapshot of Redis Stack 7.4. The layout follows from files that its search module 2.10 has written.
//!
//! ```text
//! record   when it is loaded, count, index ...
//! index    name, flags, count, field ..., key type, count, prefix ..., [filter], [language field], [score field],
//!          [payload field], score, language, stop words, synonyms, timeout, count, alias ...
//! field    name, [path], type, options, sort index, and by its type:
//!          text: id, weight | tag: flags, separator | vector: bytes, algorithm, and its options
//! ```
//!
//! `[x]` is 0, or 1 and x. Only the flags say whether stop words and synonyms are there. Most texts end with a zero byte.

use std::collections::BTreeMap;

use xxhash_rust::xxh3::xxh3_64;

use super::{Catalog, Update, Version};
use crate::resp::ArgsBuf;

/// The version of the record that has this layout.
const VERSION: u16 = 23;
const DICTIONARIES_VERSION: u16 = 1;

/// Flags of an index, and those whose absence stands for an option.
const HAS_STOP_WORDS: u64 = 1 << 3;
const HAS_SYNONYMS: u64 = 1 << 8;
const IS_TEMPORARY: u64 = 1 << 9;
const MISSING_FLAGS: [(u64, &str); 4] = [(1 << 4, "NOFREQS"), (1 << 1, "NOFIELDS"), (1, "NOOFFSETS"), (1 << 6, "NOHL")];
/// The options of a field, by their bits, in an order that FT.CREATE takes.
const FIELD_OPTIONS: [(u64, &[&str]); 8] = [
    (1 << 1, &["NOSTEM"]),
    (1 << 3, &["PHONETIC", "dm:en"]),
    (1 << 6, &["WITHSUFFIXTRIE"]),
    (1 << 8, &["INDEXEMPTY"]),
    (1 << 9, &["INDEXMISSING"]),
    (1, &["SORTABLE"]),
    (1 << 5, &["UNF"]),
    (1 << 2, &["NOINDEX"]),
];
/// Names, by their numbers.
const LANGUAGES: &str = "english arabic basque catalan chinese danish dutch finnish french german greek hindi hungarian italian \
                         indonesian irish lithuanian nepali norwegian portuguese romanian russian spanish swedish tamil \
                         turkish armenian serbian yiddish";
const ELEMENTS: &str = "FLOAT32 FLOAT64 BFLOAT16 FLOAT16";
const METRICS: &str = "L2 IP COSINE";

/// One field of a module's record.
#[derive(Clone, Debug)]
pub enum PeerField {
    Number(u64),
    Float(f64),
    Bytes(Vec<u8>),
}

/// The fields that have not been read yet, and the arguments of FT.CREATE so far. Methods return `None` for another layout.
struct Record<'a> {
    fields: std::slice::Iter<'a, PeerField>,
    arguments: Vec<Vec<u8>>,
}

/// Returns the indexes, aliases and synonyms of the record `ft_index0` as an encoded update. `None` if the record has another
/// version or layout, or something that a node cannot have.
pub fn read_peer_record(version: u16, fields: &[PeerField]) -> Option<Vec<u8>> {
    let mut record = Record { fields: fields.get(1..).filter(|_| version == VERSION)?.iter(), arguments: Vec::new() };
    let mut catalog = Catalog::default();
    for _ in 0..record.number()? {
        record.read_index(&mut catalog)?;
    }
    record.fields.next().is_none().then(|| catalog.encode())
}

/// Returns the dictionaries of the record `scdtype00` as an encoded update, which adds to the indexes. After their count,
/// each has its name, a count, and so many words with scores. `None` if the record has another version or layout.
pub fn read_peer_dictionaries(version: u16, fields: &[PeerField]) -> Option<Vec<u8>> {
    let fields = fields.get(1..).filter(|_| version == DICTIONARIES_VERSION)?.iter();
    let (mut record, mut update) = (Record { fields, arguments: Vec::new() }, Update::default());
    for _ in 0..record.number()? {
        let name = record.text()?;
        let words = (0..record.number()?).map(|_| record.text().filter(|_| record.fields.next().is_some()));
        // The limit of words does not apply to a file.
        for word in words {
            update.append(
                Catalog::default().change_dictionary(name, [word?].into_iter(), true, version_of(name)).ok()?.0,
            );
        }
    }
    record.fields.next().is_none().then(|| update.encode())
}

/// All shards of a cluster give an entry the same version, which any later change replaces.
fn version_of(name: &[u8]) -> Version {
    let hash = xxh3_64(name);
    Version { time_ms: 1 + (hash >> 40), random: hash as u32 }
}

impl<'a> Record<'a> {
    fn read_index(&mut self, catalog: &mut Catalog) -> Option<()> {
        let name = self.text()?;
        let version = version_of(name);
        let flags = self.number().filter(|flags| flags & IS_TEMPORARY == 0)?;
        self.push("SCHEMA");
        (0..self.number()?).try_for_each(|_| self.read_field())?;
        let schema = std::mem::take(&mut self.arguments);
        self.read_options(flags)?;
        let arguments: ArgsBuf = self.arguments.drain(..).chain(schema).collect();
        catalog.apply(catalog.create(name, arguments.as_args(), version).ok()?, false);
        let mut groups: BTreeMap<&[u8], Vec<&[u8]>> = BTreeMap::new();
        for _ in 0..if flags & HAS_SYNONYMS == 0 { 0 } else { self.number()? } {
            let word = self.text()?;
            for _ in 0..self.number()? {
                groups.entry(self.text()?).or_default().push(word);
            }
        }
        for (group, words) in groups {
            catalog.apply(catalog.add_synonyms(name, group, words.into_iter(), version).ok()?, false);
        }
        self.skip_numbers(1)?;
        for _ in 0..self.number()? {
            catalog.apply(catalog.alias(self.text()?, name, false, version).ok()?, false);
        }
        Some(())
    }

    fn read_options(&mut self, flags: u64) -> Option<()> {
        self.push("ON");
        self.copy_text()?;
        self.copy_list("PREFIX", Record::text)?;
        for option in ["FILTER", "LANGUAGE_FIELD", "SCORE_FIELD", "PAYLOAD_FIELD"] {
            if self.number()? == 1 {
                self.push(option);
                self.copy_text()?;
            }
        }
        self.copy_float("SCORE")?;
        self.copy_name("LANGUAGE", LANGUAGES)?;
        MISSING_FLAGS.iter().filter(|(flag, _)| flags & flag == 0).for_each(|(_, option)| self.push(option));
        if flags & HAS_STOP_WORDS == 0 { Some(()) } else { self.copy_list("STOPWORDS", Record::bytes) }
    }

    fn read_field(&mut self) -> Option<()> {
        let name = self.text()?;
        let path = if self.number()? == 1 { self.text()? } else { name };
        [path, b"AS", name].into_iter().for_each(|word| self.push(word));
        let [kind, options, _] = [self.number()?, self.number()?, self.number()?];
        match kind {
            1 => {
                self.push("TEXT");
                self.skip_numbers(1)?;
                self.copy_float("WEIGHT")?;
            }
            2 => self.push("NUMERIC"),
            4 => self.push("GEO"),
            8 => {
                self.push("TAG");
                if self.number()? & 1 == 1 {
                    self.push("CASESENSITIVE");
                }
                if let separator @ [_] = self.bytes()? {
                    self.push("SEPARATOR");
                    self.push(separator);
                }
            }
            16 => self.read_vector()?,
            _ => return None,
        }
        let set = FIELD_OPTIONS.iter().filter(|(option, _)| options & option != 0);
        set.flat_map(|(_, words)| *words).for_each(|word| self.push(word));
        Some(())
    }

    fn read_vector(&mut self) -> Option<()> {
        self.skip_numbers(1)?;
        let has_graph = match self.number()? {
            0 => false,
            2 if self.number()? == 1 => self.skip_numbers(1).map(|()| true)?,
            _ => return None,
        };
        (if has_graph { ["VECTOR", "HNSW", "12"] } else { ["VECTOR", "FLAT", "6"] })
            .iter()
            .for_each(|word| self.push(word));
        self.copy_name("TYPE", ELEMENTS)?;
        self.copy_number("DIM")?;
        self.copy_name("DISTANCE_METRIC", METRICS)?;
        // Whether a document may have several vectors, and sizes of allocations.
        self.skip_numbers(if has_graph { 2 } else { 3 })?;
        ["M", "EF_CONSTRUCTION", "EF_RUNTIME"]
            .into_iter()
            .filter(|_| has_graph)
            .try_for_each(|option| self.copy_number(option))
    }

    fn number(&mut self) -> Option<u64> {
        if let PeerField::Number(number) = self.fields.next()? { Some(*number) } else { None }
    }

    fn skip_numbers(&mut self, count: usize) -> Option<()> {
        (0..count).try_for_each(|_| self.number().map(drop))
    }

    fn bytes(&mut self) -> Option<&'a [u8]> {
        if let PeerField::Bytes(bytes) = self.fields.next()? { Some(bytes) } else { None }
    }

    fn text(&mut self) -> Option<&'a [u8]> {
        self.bytes()?.strip_suffix(&[0])
    }

    fn push(&mut self, word: impl AsRef<[u8]>) {
        self.arguments.push(word.as_ref().to_vec());
    }

    fn copy_text(&mut self) -> Option<()> {
        self.text().map(|text| self.push(text))
    }

    fn copy_number(&mut self, option: &str) -> Option<()> {
        self.push(option);
        self.number().map(|number| self.push(number.to_string()))
    }

    fn copy_float(&mut self, option: &str) -> Option<()> {
        let PeerField::Float(number) = self.fields.next()? else { return None };
        self.push(option);
        // Redis keeps weights and scores with the digits of a 32-bit float.
        self.push((*number as f32).to_string());
        Some(())
    }

    /// Copies the one of `names` that the next number stands for.
    fn copy_name(&mut self, option: &str, names: &str) -> Option<()> {
        self.push(option);
        names.split(' ').nth(usize::try_from(self.number()?).ok()?).map(|name| self.push(name))
    }

    fn copy_list(&mut self, option: &str, item: fn(&mut Record<'a>) -> Option<&'a [u8]>) -> Option<()> {
        let count = self.number()?;
        self.push(option);
        self.push(count.to_string());
        (0..count).try_for_each(|_| item(self).map(|item| self.push(item)))
    }
}
