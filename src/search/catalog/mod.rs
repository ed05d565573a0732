//! The indexes, aliases, synonyms and dictionaries of a node. Core 0 has them. `vocabulary` has the last two, and `peer` reads
//! the indexes in Redis's snapshots.
//!
//! Each name has an entry with a version. Of two entries for one name, the later version wins, so nodes that exchange
//! their entries in any order end with the same ones. In a cluster, a name that was dropped keeps an empty entry.
//!
//! Files, replicas and other shards get entries as an *update*, in the terms of `codec`:
//!
//! ```text
//! update    MARKER, 0 to merge or 1 to replace all entries, entry ...
//! entry     kind, name, time in milliseconds, random number, content
//!
//! kind           name                                   content
//! 0 index        its own                                the list of FT.CREATE's arguments, and one for each FT.ALTER
//! 1 alias        its own                                the name of its index
//! 2 synonym      index as bytes, group as bytes, word   1
//! 3 word         dictionary as bytes, word              1
//! ```

mod definitions;
mod peer;
mod signals;
mod vocabulary;

use std::collections::BTreeMap;

use xxhash_rust::xxh3::xxh3_64;

pub use definitions::{Defined, Definitions, Lease};
pub use peer::{PeerField, read_peer_dictionaries, read_peer_record};
pub use signals::{Gauge, Pressure, Seal, Sealed};
use vocabulary::SynonymTable;
pub use vocabulary::{Vocabulary, WordList};

use super::codec::{Reader, put_bytes, put_list, put_number};
use super::error::{SearchError, SearchResult, check_limit, refuse};
use super::schema::Definition;
use super::words::Words;
use crate::base::account::Account;
use crate::base::immutable::Immutable;
use crate::base::sorting::CompactSort;
use crate::resp::{Args, ArgsBuf};

/// How an update begins. The journal has it as the argument of PING, which other servers ignore.
pub const MARKER: &[u8] = b"slotcore-search-1:";

/// The most empty entries of each kind. Older ones are forgotten.
const DROPPED_MAX: usize = 1024;

/// When an entry was made. That of its first entry on a node is the id of an index there.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version {
    pub time_ms: u64,
    /// Tells apart the entries of different nodes.
    pub random: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Index,
    Alias,
    Synonyms,
    Dictionary,
}

impl Kind {
    const ALL: [Kind; 4] = [Kind::Index, Kind::Alias, Kind::Synonyms, Kind::Dictionary];

    /// The plural for errors, the most entries of a node, and the most bytes of a name and its content together.
    fn limits(self) -> (&'static str, usize, usize) {
        match self {
            Kind::Index => ("indexes", 4096, 256 << 10),
            Kind::Alias => ("aliases", 4096, 256 << 10),
            Kind::Synonyms => ("synonyms", 262_144, 1 << 10),
            Kind::Dictionary => ("words in dictionaries", 262_144, 1 << 10),
        }
    }
}

#[derive(Clone, Debug)]
struct Entry {
    version: Version,
    /// Empty if the name was dropped.
    content: Immutable<[u8]>,
    /// What the content of an index says.
    definition: Option<Immutable<Definition>>,
    /// For an index in a catalog: its id, and what the cores get.
    defined: Option<(Version, Defined)>,
}

/// An index in the catalog.
#[derive(Clone, Copy)]
pub struct Listed<'a> {
    pub name: &'a [u8],
    pub version: Version,
    /// It stays the same when fields are added.
    pub id: Version,
    pub definition: &'a Immutable<Definition>,
}

/// Entries on their way into a catalog.
#[derive(Debug, Default)]
pub struct Update {
    replaces_all: bool,
    entries: Vec<(Kind, Box<[u8]>, Entry)>,
}

/// All entries of a node. The methods that prepare a change take the version that it is to have, and leave the catalog as it is.
#[derive(Debug, Default)]
pub struct Catalog {
    /// By kind and name.
    entries: [BTreeMap<Box<[u8]>, Entry>; Kind::ALL.len()],
    revision: u64,
    /// What follows from the entries.
    tally: Tally,
    definitions: Immutable<Definitions>,
    synonyms: SynonymTable,
}

/// Sums over all entries, kept up to date so that a change need not visit them.
#[derive(Debug, Default)]
struct Tally {
    digest: u64,
    full_digest: u64,
    /// By kind: the entries that have a content.
    present_counts: [usize; Kind::ALL.len()],
    latest_ms: u64,
}

impl Tally {
    /// Counts an entry that has come, or else one that has gone.
    fn count(&mut self, kind: Kind, name: &[u8], entry: &Entry, has_come: bool) {
        let hash = xxh3_64(name) ^ entry.version.time_ms.rotate_left(32) ^ u64::from(entry.version.random);
        let change = if has_come { hash } else { hash.wrapping_neg() };
        self.full_digest = self.full_digest.wrapping_add(change);
        self.latest_ms = self.latest_ms.max(entry.version.time_ms);
        if !entry.content.is_empty() {
            self.digest = self.digest.wrapping_add(change);
            let count = &mut self.present_counts[kind as usize];
            *count = if has_come { *count + 1 } else { *count - 1 };
        }
    }
}

impl Catalog {
    /// Counts the changes.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Equal on nodes that have the same entries, apart from empty ones. 0 without any.
    pub fn digest(&self) -> u64 {
        self.tally.digest
    }

    /// Equal on nodes that have the same entries, empty ones included.
    pub fn full_digest(&self) -> u64 {
        self.tally.full_digest
    }

    /// The indexes, as the cores need them.
    pub fn definitions(&self) -> &Immutable<Definitions> {
        &self.definitions
    }

    /// Whether there is no entry, not even an empty one.
    pub fn is_empty(&self) -> bool {
        self.entries.iter().all(BTreeMap::is_empty)
    }

    /// All indexes, in the order of their names.
    pub fn indexes(&self) -> impl Iterator<Item = Listed<'_>> {
        self.entries[Kind::Index as usize].iter().filter_map(|(name, entry)| entry.listed(name))
    }

    /// The index with this name or alias.
    ///
    /// # Errors
    /// There is none.
    pub fn find(&self, name: &[u8]) -> SearchResult<Listed<'_>> {
        let found = self.index(name).or_else(|| self.index(self.content(Kind::Alias, name)?));
        found.ok_or_else(|| SearchError::unknown_index("", name))
    }

    /// The names of the aliases of an index.
    pub fn aliases_of<'a>(&'a self, index: &'a [u8]) -> impl Iterator<Item = &'a [u8]> {
        self.entries[Kind::Alias as usize]
            .iter()
            .filter(move |(_, entry)| *entry.content == *index)
            .map(|(name, _)| &**name)
    }

    /// The time of the latest entry that it has had, in milliseconds. 0 without any.
    pub fn latest_ms(&self) -> u64 {
        self.tally.latest_ms
    }

    /// Prepares FT.CREATE, whose arguments follow the name.
    ///
    /// # Errors
    /// The name is taken, or the arguments are wrong.
    pub fn create(&self, name: &[u8], arguments: Args<'_>, version: Version) -> SearchResult<Update> {
        if self.index(name).is_some() {
            refuse!("Index already exists");
        }
        let mut content = Vec::new();
        put_list(arguments.iter(), &mut content);
        self.prepare(Kind::Index, name, content, version)
    }

    /// Prepares FT.ALTER with the arguments behind `SCHEMA ADD`.
    ///
    /// # Errors
    /// There is no such index, or the arguments are wrong.
    pub fn alter(&self, name: &[u8], arguments: Args<'_>, version: Version) -> SearchResult<Update> {
        let name = self.find(name)?.name;
        let mut content = self.content(Kind::Index, name).unwrap_or_default().to_vec();
        put_list(arguments.iter(), &mut content);
        self.prepare(Kind::Index, name, content, version)
    }

    /// Prepares FT.ALIASADD, or with `may_replace` FT.ALIASUPDATE.
    ///
    /// # Errors
    /// There is no such index, or the name is taken.
    pub fn alias(&self, alias: &[u8], index: &[u8], may_replace: bool, version: Version) -> SearchResult<Update> {
        if self.index(index).is_none() {
            refuse!("Unknown index name (or name is an alias itself)");
        }
        if self.index(alias).is_some() {
            refuse!("Alias conflicts with an existing index name");
        }
        if !may_replace && self.alias_target(alias).is_some() {
            refuse!("Alias already exists");
        }
        self.prepare(Kind::Alias, alias, index.to_vec(), version)
    }

    /// The index of an alias.
    fn alias_target(&self, alias: &[u8]) -> Option<Listed<'_>> {
        self.index(self.content(Kind::Alias, alias)?)
    }

    /// Prepares the end of an alias.
    ///
    /// # Errors
    /// There is no such alias.
    pub fn drop_alias(&self, alias: &[u8], version: Version) -> SearchResult<Update> {
        if self.content(Kind::Alias, alias).is_none() {
            refuse!("Alias does not exist");
        }
        Ok(Update::dropping([(Kind::Alias, alias)].into_iter(), version))
    }

    /// Prepares the end of an index, of its aliases and of its synonyms.
    pub fn drop_index(&self, name: &[u8], version: Version) -> Update {
        let aliases = self.aliases_of(name).map(|alias| (Kind::Alias, alias));
        let synonyms = self.synonym_entries(name).map(|(synonym, _)| (Kind::Synonyms, synonym));
        Update::dropping(aliases.chain(synonyms).chain([(Kind::Index, name)]), version)
    }

    /// Prepares the end of all names whose entries are not later than `time_ms`, and of all synonyms of these indexes.
    pub fn drop_until(&self, time_ms: u64) -> Update {
        // Not the present time: another shard may have created one of these names again since the flush.
        let version = Version { time_ms: time_ms + 1, random: 0 };
        let old = self.all().filter(|(_, _, entry)| entry.version.time_ms <= time_ms && !entry.content.is_empty());
        let mut update = Update::dropping(old.map(|(kind, name, _)| (kind, name)), version);
        let old_indexes = self.indexes().filter(|listed| listed.version.time_ms <= time_ms);
        for (name, entry) in old_indexes.flat_map(|listed| self.synonym_entries(listed.name)) {
            let later = Version { time_ms: entry.version.time_ms + 1, random: 0 };
            update.append(Update::dropping((later > version).then_some((Kind::Synonyms, name)).into_iter(), later));
        }
        update
    }

    /// Takes the entries of an update that are later than the own ones. Returns an encoded update with just these, or `None`
    /// if nothing has changed. Without `keeps_dropped`, no empty entry stays.
    pub fn apply(&mut self, update: Update, keeps_dropped: bool) -> Option<Vec<u8>> {
        let _scope = Account::Data.enter();
        let mut news = header(update.replaces_all);
        let mut has_changed = update.replaces_all && !self.is_empty();
        let mut has_other_indexes = has_changed;
        if update.replaces_all {
            self.entries = Default::default();
            self.synonyms = SynonymTable::default();
            self.tally = Tally::default();
        }
        let mut has_dropped = [false; Kind::ALL.len()];
        for (kind, name, entry) in update.entries {
            if !self.is_news(kind, &name, entry.version) {
                continue;
            }
            entry.encode(kind, &name, &mut news);
            has_dropped[kind as usize] |= entry.content.is_empty();
            let defined = self.define(&name, &entry);
            // The name of the update was allocated as work.
            self.put(kind, name[..].into(), Entry { defined, ..entry });
            has_changed = true;
            has_other_indexes |= kind == Kind::Index;
        }
        if !has_changed {
            return None;
        }
        for kind in Kind::ALL.into_iter().filter(|kind| has_dropped[*kind as usize]) {
            self.forget_dropped(kind, if keeps_dropped { DROPPED_MAX } else { 0 });
        }
        self.revision += 1;
        if has_other_indexes {
            let indexes = self.entries[Kind::Index as usize].values().filter_map(|entry| entry.defined.clone());
            self.definitions = Immutable::new(Definitions::new(self.revision, indexes));
        }
        Some(news)
    }

    /// Like [`Update::decode`], but passes over the entries that [`Catalog::apply`] would not take now.
    ///
    /// # Errors
    /// As [`Update::decode`].
    pub fn decode_news(&self, bytes: &[u8]) -> SearchResult<Update> {
        Update::decode_some(bytes, &|kind, name, version| self.is_news(kind, name, version))
    }

    /// All entries, as an update that merges.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = header(false);
        self.all().for_each(|(kind, name, entry)| entry.encode(kind, name, &mut out));
        out
    }

    fn all(&self) -> impl Iterator<Item = (Kind, &[u8], &Entry)> {
        Kind::ALL
            .into_iter()
            .flat_map(|kind| self.entries[kind as usize].iter().map(move |(name, entry)| (kind, &**name, entry)))
    }

    /// The id and the definition for a new entry, if that has an index. One that only adds fields continues the present index.
    fn define(&self, name: &[u8], entry: &Entry) -> Option<(Version, Defined)> {
        let (definition, revision) = (entry.definition.clone()?, self.revision + 1);
        let is_extended =
            |own: &&Entry| entry.content.len() > own.content.len() && entry.content.starts_with(&own.content);
        Some(
            match self.entries[Kind::Index as usize].get(name).filter(is_extended).and_then(|own| own.defined.as_ref())
            {
                Some((id, defined)) => (*id, defined.extended(definition, revision)),
                None => (entry.version, Defined::new(definition, revision)),
            },
        )
    }

    fn is_news(&self, kind: Kind, name: &[u8], version: Version) -> bool {
        self.entries[kind as usize].get(name).is_none_or(|own| own.version < version)
    }

    fn index(&self, name: &[u8]) -> Option<Listed<'_>> {
        let (name, entry) = self.entries[Kind::Index as usize].get_key_value(name)?;
        entry.listed(name)
    }

    fn content(&self, kind: Kind, name: &[u8]) -> Option<&[u8]> {
        Some(&self.entries[kind as usize].get(name)?.content[..]).filter(|content| !content.is_empty())
    }

    fn prepare(&self, kind: Kind, name: &[u8], content: Vec<u8>, version: Version) -> SearchResult<Update> {
        self.check_limits(kind, self.content(kind, name).is_none().into(), name.len() + content.len())?;
        if name.is_empty() {
            refuse!("ERR the name must not be empty");
        }
        Ok(Update { replaces_all: false, entries: vec![(kind, name.into(), Entry::new(kind, version, &content)?)] })
    }

    /// Checks that there is room for so many new entries, of which the largest has `bytes` in its name and content.
    fn check_limits(&self, kind: Kind, new_count: usize, bytes: usize) -> SearchResult<()> {
        let (plural, count_max, bytes_max) = kind.limits();
        if new_count > 0 && self.tally.present_counts[kind as usize] + new_count > count_max {
            return Err(SearchError::too_many(plural, count_max));
        }
        check_limit("bytes in the definition", bytes, bytes_max)
    }

    fn put(&mut self, kind: Kind, name: Box<[u8]>, entry: Entry) {
        if kind == Kind::Synonyms {
            self.synonyms.set(&name, !entry.content.is_empty());
        }
        if let Some(old) = self.entries[kind as usize].get(&name) {
            self.tally.count(kind, &name, old, false);
        }
        self.tally.count(kind, &name, &entry, true);
        self.entries[kind as usize].insert(name, entry);
    }

    /// Forgets the empty entries of a kind, except for the latest `dropped_max`.
    fn forget_dropped(&mut self, kind: Kind, dropped_max: usize) {
        let entries = &mut self.entries[kind as usize];
        if entries.len() - self.tally.present_counts[kind as usize] <= dropped_max {
            return;
        }
        let mut dropped: Vec<Version> =
            entries.values().filter(|entry| entry.content.is_empty()).map(|entry| entry.version).collect();
        dropped.compact_sort();
        // Names that were dropped together have one version, and stay together.
        let first_kept = dropped.get(dropped.len() - dropped_max).copied();
        let is_old = |entry: &Entry| entry.content.is_empty() && first_kept.is_none_or(|first| entry.version < first);
        for (name, entry) in entries.extract_if(.., |_, entry| is_old(entry)) {
            self.tally.count(kind, &name, &entry, false);
        }
    }
}

impl Update {
    fn encode(&self) -> Vec<u8> {
        let mut out = header(self.replaces_all);
        self.entries.iter().for_each(|(kind, name, entry)| entry.encode(*kind, name, &mut out));
        out
    }

    /// Adds the entries of a later update.
    pub fn append(&mut self, later: Update) {
        self.replaces_all |= later.replaces_all;
        self.entries.extend(later.entries);
    }

    /// An update that removes all entries.
    pub fn clearing() -> Update {
        Update { replaces_all: true, entries: Vec::new() }
    }

    /// Reads an update.
    ///
    /// # Errors
    /// The bytes are damaged, or have a definition that this release cannot read.
    pub fn decode(bytes: &[u8]) -> SearchResult<Update> {
        Update::decode_some(bytes, &|_, _, _| true)
    }

    /// An update without entries, encoded.
    pub fn encode_empty() -> Vec<u8> {
        header(false)
    }

    /// The definitions that the update brings.
    pub fn definitions(&self) -> impl Iterator<Item = &Definition> {
        self.entries.iter().filter_map(|(_, _, entry)| entry.definition.as_deref())
    }

    /// An update that replaces all entries keeps also those that are not `is_wanted`.
    fn decode_some(bytes: &[u8], is_wanted: &dyn Fn(Kind, &[u8], Version) -> bool) -> SearchResult<Update> {
        let mut reader = Reader(bytes.strip_prefix(MARKER).ok_or_else(damaged)?);
        let mut update = Update { replaces_all: reader.number().ok_or_else(damaged)? == 1, entries: Vec::new() };
        while !reader.0.is_empty() {
            let (kind, name, version, content) = read_entry(&mut reader).ok_or_else(damaged)?;
            if update.replaces_all || is_wanted(kind, name, version) {
                update.entries.push((kind, name.into(), Entry::new(kind, version, content)?));
            }
        }
        Ok(update)
    }

    fn dropping<'a>(names: impl Iterator<Item = (Kind, &'a [u8])>, version: Version) -> Update {
        let entry = Entry { version, content: Immutable::default(), definition: None, defined: None };
        let entries = names.map(|(kind, name)| (kind, name.into(), entry.clone()));
        Update { replaces_all: false, entries: entries.collect() }
    }
}

impl Entry {
    fn new(kind: Kind, version: Version, content: &[u8]) -> SearchResult<Entry> {
        let mut definition: Option<Definition> = None;
        let mut reader = Reader(content);
        while kind == Kind::Index && !reader.0.is_empty() {
            let arguments: ArgsBuf = reader.list().ok_or_else(damaged)?.into_iter().collect();
            match &mut definition {
                None => definition = Some(Definition::parse(Words(arguments.as_args()))?),
                Some(definition) => definition.add_fields(Words(arguments.as_args()))?,
            }
        }
        Ok(Entry {
            version,
            content: content.to_vec().into(),
            definition: definition.map(Immutable::new),
            defined: None,
        })
    }

    fn listed<'a>(&'a self, name: &'a [u8]) -> Option<Listed<'a>> {
        Some(Listed {
            name,
            version: self.version,
            id: self.defined.as_ref()?.0,
            definition: self.definition.as_ref()?,
        })
    }

    fn encode(&self, kind: Kind, name: &[u8], out: &mut Vec<u8>) {
        put_number(kind as u64, out);
        put_bytes(name, out);
        put_number(self.version.time_ms, out);
        put_number(self.version.random.into(), out);
        put_bytes(&self.content, out);
    }
}

fn header(replaces_all: bool) -> Vec<u8> {
    [MARKER, &[u8::from(replaces_all)]].concat()
}

fn read_entry<'a>(reader: &mut Reader<'a>) -> Option<(Kind, &'a [u8], Version, &'a [u8])> {
    let kind = *Kind::ALL.get(usize::try_from(reader.number()?).ok()?)?;
    let name = reader.bytes()?;
    let time_ms = reader.number().filter(|time_ms| i64::try_from(*time_ms).is_ok())?;
    Some((kind, name, Version { time_ms, random: reader.number()?.try_into().ok()? }, reader.bytes()?))
}

fn damaged() -> SearchError {
    SearchError("ERR the definitions of search indexes are damaged".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(time_ms: u64) -> Version {
        Version { time_ms, random: 7 }
    }

    fn create(catalog: &mut Catalog, name: &str, field: &str, time_ms: u64) {
        let arguments: ArgsBuf = ["SCHEMA", field, "TAG"].into_iter().collect();
        let update = catalog.create(name.as_bytes(), arguments.as_args(), at(time_ms)).unwrap();
        catalog.apply(update, true).unwrap();
    }

    fn exchange(one: &mut Catalog, other: &mut Catalog) {
        other.apply(Update::decode(&one.encode()).unwrap(), true);
        one.apply(Update::decode(&other.encode()).unwrap(), true);
        assert_eq!((one.digest(), one.encode()), (other.digest(), other.encode()));
    }

    #[test]
    fn the_later_entry_wins_and_a_dropped_index_does_not_return() {
        let mut one = Catalog::default();
        let mut other = Catalog::default();
        create(&mut one, "index", "early", 1);
        create(&mut other, "index", "late", 2);
        exchange(&mut one, &mut other);
        assert!(one.find(b"index").unwrap().definition.field_named(b"late").is_some());

        other.apply(other.alias(b"alias", b"index", false, at(3)).unwrap(), true);
        exchange(&mut one, &mut other);
        assert_eq!(one.find(b"alias").unwrap().name, b"index");

        one.apply(one.drop_index(b"index", at(4)), true);
        exchange(&mut other, &mut one);
        assert_eq!((other.indexes().count(), other.digest()), (0, 0));
        assert!(other.apply(Update::decode(&one.encode()).unwrap(), true).is_none());
    }

    #[test]
    fn synonyms_follow_their_index_and_dictionaries_do_not() {
        let mut one = Catalog::default();
        let mut other = Catalog::default();
        create(&mut one, "index", "field", 1);
        let words = |text: &'static str| text.split(' ').map(str::as_bytes);
        one.apply(one.add_synonyms(b"index", b"g", words("Boy child"), at(2)).unwrap(), true);
        one.apply(one.add_synonyms(b"index", b"g", words("lad"), at(3)).unwrap(), true);
        one.apply(one.add_synonyms(b"index", b"h", words("child kid"), at(4)).unwrap(), true);
        one.apply(one.change_dictionary(b"slang", words("yo"), true, at(5)).unwrap().0, true);
        exchange(&mut one, &mut other);
        assert_eq!(other.vocabulary(b"index").synonyms_of(b"boy", 9).unwrap(), [&b"child"[..], b"lad"]);
        assert_eq!(other.vocabulary(b"index").synonyms_of(b"child", 9).unwrap(), [&b"boy"[..], b"kid", b"lad"]);
        assert!(other.vocabulary(b"inde").synonyms_of(b"child", 9).unwrap().is_empty());

        other.apply(other.drop_index(b"index", at(6)), true);
        create(&mut other, "index", "field", 7);
        exchange(&mut one, &mut other);
        assert!(one.vocabulary(b"index").synonyms_of(b"child", 9).unwrap().is_empty());
        assert!(one.dictionary(b"slang").unwrap().iter().eq(words("yo")));
    }

    #[test]
    fn words_that_two_nodes_add_at_once_all_stay() {
        let [mut one, mut other] = [(); 2].map(|()| Catalog::default());
        create(&mut one, "index", "field", 1);
        exchange(&mut one, &mut other);
        for (catalog, word) in [(&mut one, &b"a"[..]), (&mut other, b"b")] {
            catalog.apply(catalog.change_dictionary(b"d", [word].into_iter(), true, at(2)).unwrap().0, true);
            catalog.apply(catalog.add_synonyms(b"index", b"g", [word, b"c"].into_iter(), at(5)).unwrap(), true);
        }
        exchange(&mut one, &mut other);
        assert!(one.dictionary(b"d").unwrap().iter().eq([b"a", b"b"]));
        assert_eq!(one.vocabulary(b"index").synonyms_of(b"c", 2).unwrap(), [b"a", b"b"]);
        assert_eq!(one.vocabulary(b"index").synonyms_of(b"c", 1), None);

        // The synonyms are later than the flush.
        one.apply(one.drop_until(3), true);
        exchange(&mut one, &mut other);
        assert_eq!((other.digest(), other.full_digest()), (0, one.full_digest()));
    }

    #[test]
    fn a_standalone_node_keeps_nothing_of_a_dropped_index() {
        let mut catalog = Catalog::default();
        create(&mut catalog, "index", "field", 1);
        catalog.apply(catalog.drop_index(b"index", at(2)), false).unwrap();
        assert!(catalog.is_empty());
    }
}
