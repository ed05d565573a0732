//! Keeps track of the source's search indexes and aliases. `index_copies` gives them to the target.
//!
//! | source | at the start | later |
//! |---|---|---|
//! | slotcore | an update in each snapshot | updates, as the argument of PING |
//! | Redis, Valkey | FT._LIST and FT.INFO, since only their modules can read their snapshots' records | FT commands |
//!
//! Each shard of a source sends the same changes, so every change can be repeated.

use std::collections::BTreeSet;

use crate::admin::Failure;
use crate::admin::arguments::copy::LoadOptions;
use crate::admin::client::{Client, Credentials, HostPort};
use crate::admin::indexes::peer::Listing;
use crate::admin::indexes::{self, Definitions, arguments};
use crate::admin::reply::Reply;
use crate::admin::trees::CollectTree;
use crate::search::catalog::{Catalog, MARKER, Update, WordList};
use crate::search::schema::Definition;

const ADVICE: &str = "--cluster-no-indexes copies the keys without any search index";

#[derive(Default)]
pub struct Indexes {
    options: LoadOptions,
    /// What slotcore nodes have sent.
    catalog: Catalog,
    /// A cluster remembers dropped names, and a standalone node does not.
    is_of_cluster: bool,
    /// What the other servers have.
    of_peers: Definitions,
    /// Why one of these has not listed its indexes.
    refusal: Option<String>,
    /// The strings in their snapshots' records, among which are the aliases.
    candidates: BTreeSet<Vec<u8>>,
    /// The source has had a record or an index, which may have changed between its listing and its snapshot.
    has_peer_data: bool,
    /// `of_peers` must be read again.
    is_stale: bool,
    /// The target may lack a change.
    has_news: bool,
}

impl Indexes {
    pub fn new(options: LoadOptions, is_of_cluster: bool) -> Indexes {
        Indexes { options, is_of_cluster, ..Indexes::default() }
    }

    /// Whether a command of a replication stream is for [`Indexes::apply`].
    pub fn is_concerned_by(words: &[Vec<u8>]) -> bool {
        match words {
            [name, update] if name.eq_ignore_ascii_case(b"PING") => update.starts_with(MARKER),
            // Suggestions are keys, and dictionaries belong to no index.
            [name, ..] => verb_of(name).is_some_and(|verb| !verb.starts_with(b"SUG") && !verb.starts_with(b"DICT")),
            [] => false,
        }
    }

    /// Whether the indexes of the source's peers must be read again.
    pub fn is_stale(&self) -> bool {
        self.is_stale
    }

    /// All indexes and aliases, if they may have changed since the last call.
    pub fn take_news(&mut self) -> Option<Definitions> {
        std::mem::take(&mut self.has_news).then(|| self.definitions())
    }

    /// Takes an update of a slotcore node.
    ///
    /// # Errors
    /// It is damaged, or of a later release.
    pub fn merge(&mut self, update: &[u8]) -> Result<(), Failure> {
        if self.indexed_db() == Some(0) {
            let update = Update::decode(update)
                .map_err(|error| Failure::line(format!("the search indexes cannot be read: {}; {ADVICE}", error.0)))?;
            self.has_news |= self.catalog.apply(update, self.is_of_cluster).is_some();
        }
        Ok(())
    }

    /// Takes the strings of a peer's record, with zeros between them.
    ///
    /// # Errors
    /// A peer has refused to list its indexes.
    pub fn note_record(&mut self, strings: &[u8]) -> Result<(), Failure> {
        if let Some(refusal) = &self.refusal {
            return Err(Failure::line(format!("the source has search indexes, but {refusal}; {ADVICE}")));
        }
        self.candidates.extend(strings.split(|byte| *byte == 0).filter(|name| !name.is_empty()).map(Vec::from));
        self.has_peer_data = true;
        Ok(())
    }

    /// Notes that all snapshots have arrived. Later changes are in the streams.
    pub fn note_copied(&mut self) {
        self.is_stale |= self.has_peer_data;
    }

    /// Notes a FLUSHDB of this database, or a FLUSHALL. Servers differ in which of these drop indexes.
    pub fn note_flush(&mut self, db: Option<u64>) {
        self.is_stale |= !self.of_peers.indexes.is_empty();
        // In a cluster of slotcore, an update follows.
        if !self.is_of_cluster && (db.is_none() || db == self.indexed_db()) {
            self.has_news |= self.catalog.apply(Update::clearing(), false).is_some();
            self.of_peers.aliases.clear();
        }
    }

    /// Asks those of the source's primaries that are not slotcore for their indexes.
    ///
    /// # Errors
    /// A node is gone or refuses, or has indexes that the target cannot have. All of these are named.
    pub fn read_peers(&mut self, nodes: &[HostPort], credentials: &Credentials) -> Result<(), Failure> {
        self.is_stale = false;
        let Some(indexed_db) = self.indexed_db() else { return Ok(()) };
        let candidates = std::mem::take(&mut self.candidates);
        let mut listing = Listing::default();
        for node in nodes {
            let mut client = Client::connect(node, credentials)?;
            let info = client.info(&[])?;
            match info.server().0 {
                "slotcore" => continue,
                // Without search, the user need not have the right to SELECT.
                "Valkey" if !matches!(client.raw(&[b"FT._LIST"])?, Reply::Error(_)) => {
                    let is_misplaced = |db: &u64| self.options.target_db(*db).is_some_and(|db| db != 0);
                    for db in info.databases().into_iter().map(|(db, _)| db).filter(is_misplaced) {
                        listing.add_misplaced(&mut client, db)?;
                    }
                    client.select(indexed_db)?;
                }
                "Redis" if indexed_db != 0 => continue,
                _ => {}
            }
            listing.add_indexes(&mut client)?;
            listing.add_aliases(&mut client, &candidates)?;
        }
        let Listing { definitions: mut found, problems, refusal, .. } = listing;
        if !problems.is_empty() {
            return Err(Failure::Failed(problems.into_iter().chain([ADVICE.to_owned()]).collect()));
        }
        self.refusal = refusal;
        for (name, definition) in &mut found.indexes {
            // A command of the stream has options that FT.INFO does not show.
            if let Some(known) =
                self.of_peers.indexes.get(name).filter(|known| arguments::look_alike(known, definition))
            {
                definition.clone_from(known);
            }
        }
        self.has_peer_data |= !found.indexes.is_empty();
        self.has_news |= self.has_peer_data || !self.of_peers.indexes.is_empty();
        self.of_peers.aliases.append(&mut found.aliases);
        self.of_peers.aliases.retain(|_, index| found.indexes.contains_key(index));
        self.of_peers.indexes = found.indexes;
        self.of_peers.synonyms = found.synonyms;
        Ok(())
    }

    /// Takes a command that the source has run in the database `db`.
    ///
    /// # Errors
    /// Why it cannot have the same effect in the target.
    pub fn apply(&mut self, words: &[Vec<u8>], db: u64) -> Result<(), String> {
        let Some(indexed_db) = self.indexed_db() else { return Ok(()) };
        let Some(verb) = verb_of(&words[0]) else { return self.merge(&words[1]).map_err(Failure::text) };
        let Definitions { indexes, aliases, synonyms, .. } = &mut self.of_peers;
        let is = |word: &[u8], wanted: &str| word.eq_ignore_ascii_case(wanted.as_bytes());
        match (verb.as_slice(), &words[1..]) {
            // These carry a definition in a form of the module.
            (b"INTERNAL_UPDATE" | b"RESTORE", _) => self.is_stale = true,
            (b"CREATE", _) if db != indexed_db && self.options.target_db(db).is_some() => {
                return Err("only database 0 can have indexes".to_owned());
            }
            // Redis takes an index's name in any database. In Valkey it means another index there.
            _ if db != indexed_db => self.is_stale = true,
            (b"CREATE", [name, arguments @ ..]) => {
                let definition = indexes::parse(arguments)?;
                indexes.entry(name.clone()).or_insert(definition);
            }
            (b"ALTER", [name, schema, add, fields @ ..]) if is(schema, "SCHEMA") && is(add, "ADD") => {
                let name = if indexes.contains_key(name) { name } else { aliases.get(name).unwrap_or(name) };
                if let Some(definition) = indexes.get_mut(name) {
                    let on = &arguments::of(definition)[..2];
                    let mut added = indexes::parse(&[on, std::slice::from_ref(schema), fields].concat())?.fields;
                    added.retain(|field| definition.field_named(&field.name).is_none());
                    definition.fields.append(&mut added);
                }
            }
            (b"ALTER", _) => return Err("only SCHEMA ADD without options is supported".to_owned()),
            (b"DROP" | b"DROPINDEX", [name, options @ ..]) => {
                let has = |wanted| options.iter().any(|option| is(option, wanted));
                // Redis sends the deletions by themselves, and then says so.
                if !has("_FORCEKEEPDOCS") && (has("DD") || verb == b"DROP" && !has("KEEPDOCS")) {
                    return Err("it does not name the keys that it has deleted".to_owned());
                }
                let name = if indexes.contains_key(name) { name } else { aliases.get(name).unwrap_or(name) }.clone();
                indexes.remove(&name);
                synonyms.remove(&name);
                aliases.retain(|_, index| *index != name);
            }
            (b"ALIASADD" | b"ALIASUPDATE", [alias, index]) => _ = aliases.insert(alias.clone(), index.clone()),
            (b"SYNUPDATE", [name, group, words @ ..]) => {
                let name = if indexes.contains_key(name) { name } else { aliases.get(name).unwrap_or(name) };
                let skipped_count = usize::from(words.first().is_some_and(|word| is(word, "SKIPINITIALSCAN")));
                let group = synonyms.entry(name.clone()).or_default().entry(group.clone()).or_default();
                group.extend(words.iter().skip(skipped_count).cloned());
            }
            (b"ALIASDEL", [alias]) => _ = aliases.remove(alias),
            _ => return Err("it is not supported".to_owned()),
        }
        self.has_news = true;
        Ok(())
    }

    fn definitions(&self) -> Definitions {
        let mut all = self.of_peers.clone();
        let owned = |(name, words): (&[u8], WordList)| (name.to_vec(), words.iter().map(Vec::from).collect_tree());
        all.dictionaries.extend(self.catalog.dictionaries().map(owned));
        for listed in self.catalog.indexes() {
            all.indexes.insert(listed.name.to_vec(), Definition::clone(listed.definition));
            all.synonyms.insert(listed.name.to_vec(), self.catalog.synonyms_of(listed.name).map(owned).collect_tree());
            let aliases = self.catalog.aliases_of(listed.name);
            all.aliases.extend(aliases.map(|alias| (alias.to_vec(), listed.name.to_vec())));
        }
        all
    }

    /// The database of the source whose indexes are copied, which is the one that becomes database 0.
    fn indexed_db(&self) -> Option<u64> {
        (!self.options.skips_indexes).then(|| self.options.only_db.unwrap_or(0))
    }
}

/// `CREATE` for FT.CREATE, and for the forms in which Redis replicates it, such as FT._CREATEIFNX and _FT.CREATE.
fn verb_of(name: &[u8]) -> Option<Vec<u8>> {
    let (family, verb) = name.strip_prefix(b"_").unwrap_or(name).split_at_checked(3)?;
    let verb = family.eq_ignore_ascii_case(b"FT.").then(|| verb.to_ascii_uppercase())?;
    let verb = verb.strip_prefix(b"_").unwrap_or(&verb);
    Some(verb.strip_suffix(b"IFNX").or_else(|| verb.strip_suffix(b"IFX")).unwrap_or(verb).to_vec())
}
