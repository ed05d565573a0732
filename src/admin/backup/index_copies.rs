//! Gives the target the search indexes, aliases, synonyms and dictionaries of the source, with the commands that a client would send.
//!
//! The target's own indexes and aliases are never dropped, and are replaced only with `--cluster-replace`. Each change
//! goes to all primaries, which may have heard of it from each other already.

use std::collections::{BTreeMap, BTreeSet};

use super::loader::conflict;
use super::pipeline::Pipeline;
use crate::admin::Failure;
use crate::admin::client::HostPort;
use crate::admin::indexes::{Definitions, WordSets, arguments, described, is_missing};
use crate::admin::monitor::text::printable;
use crate::admin::reply::Reply;
use crate::search::schema::Definition;

/// What the target has of the source. Requests must go to database 0.
#[derive(Default)]
pub struct IndexCopies {
    /// Whether the target's own indexes and aliases may be replaced.
    replaces: bool,
    /// The arguments of FT.CREATE for each index.
    indexes: BTreeMap<Vec<u8>, Vec<Vec<u8>>>,
    /// The index of each alias.
    aliases: BTreeMap<Vec<u8>, Vec<u8>>,
    /// The groups of each index.
    synonyms: BTreeMap<Vec<u8>, WordSets>,
    dictionaries: WordSets,
}

impl IndexCopies {
    pub fn new(replaces: bool) -> IndexCopies {
        IndexCopies { replaces, ..IndexCopies::default() }
    }

    /// `2 search indexes and 1 alias`, unless there are none.
    pub fn summary(&self) -> Option<String> {
        let counted = |count: usize, noun: &str| format!("{count} {noun}{}", if count == 1 { "" } else { "es" });
        let indexes = counted(self.indexes.len(), "search index");
        (!self.indexes.is_empty()).then(|| format!("{indexes} and {}", counted(self.aliases.len(), "alias")))
    }

    /// Creates and drops what differs from `wanted`. An index that has changed is created again. No key is deleted.
    ///
    /// # Errors
    /// The target has one of the names with another meaning, refuses a command, or is gone.
    pub fn follow(&mut self, wanted: &Definitions, pipeline: &mut Pipeline) -> Result<(), Failure> {
        let index_of = |alias: &Vec<u8>| wanted.aliases.get(alias).filter(|index| wanted.indexes.contains_key(*index));
        for (alias, _) in self.aliases.extract_if(.., |alias, index| index_of(alias) != Some(&*index)) {
            change(&[b"FT.ALIASDEL", &alias], is_missing, pipeline)?;
        }
        // No command removes a synonym.
        let has_lost_synonyms = |name: &Vec<u8>| {
            let kept = |group| wanted.synonyms.get(name).and_then(|groups| groups.get(group));
            self.synonyms
                .get(name)
                .into_iter()
                .flatten()
                .any(|(group, sent)| kept(group).is_none_or(|words| !sent.is_subset(words)))
        };
        let is_outdated = |name: &Vec<u8>, sent: &mut Vec<Vec<u8>>| {
            wanted.indexes.get(name).is_none_or(|definition| arguments::of(definition) != *sent)
                || has_lost_synonyms(name)
        };
        for (name, _) in self.indexes.extract_if(.., is_outdated).collect::<Vec<_>>() {
            change(&[b"FT.DROPINDEX", &name], is_missing, pipeline)?;
            self.aliases.retain(|_, index| *index != name);
            self.synonyms.remove(&name);
        }
        for (name, definition) in &wanted.indexes {
            if !self.indexes.contains_key(name) {
                self.create(name, definition, pipeline)?;
            }
        }
        for (alias, index) in wanted.aliases.keys().filter_map(|alias| Some((alias, index_of(alias)?))) {
            if !self.aliases.contains_key(alias) {
                self.add_alias(alias, index, pipeline)?;
            }
        }
        self.follow_words(wanted, pipeline)
    }

    /// The target keeps the words that it had itself.
    fn follow_words(&mut self, wanted: &Definitions, pipeline: &mut Pipeline) -> Result<(), Failure> {
        for (index, groups) in wanted.synonyms.iter().filter(|(index, _)| wanted.indexes.contains_key(*index)) {
            for (group, words) in groups {
                let sent = self.synonyms.entry(index.clone()).or_default().entry(group.clone()).or_default();
                // With the option, no word is taken for it.
                send_words(&[b"FT.SYNUPDATE", index, group, b"SKIPINITIALSCAN"], words, sent, pipeline)?;
                sent.clone_from(words);
            }
        }
        let none = BTreeSet::new();
        for (name, sent) in &self.dictionaries {
            send_words(&[b"FT.DICTDEL", name], sent, wanted.dictionaries.get(name).unwrap_or(&none), pipeline)?;
        }
        for (name, words) in &wanted.dictionaries {
            send_words(&[b"FT.DICTADD", name], words, self.dictionaries.get(name).unwrap_or(&none), pipeline)?;
        }
        self.dictionaries.clone_from(&wanted.dictionaries);
        Ok(())
    }

    fn create(&mut self, name: &[u8], definition: &Definition, pipeline: &mut Pipeline) -> Result<(), Failure> {
        let arguments = arguments::of(definition);
        let words: Vec<&[u8]> = [b"FT.CREATE", name].into_iter().chain(arguments.iter().map(Vec::as_slice)).collect();
        if let Some(node) = change(&words, exists, pipeline)? {
            let own = described::definition(&pipeline.ask(&node, &[b"FT.INFO", name])?);
            if !own.is_ok_and(|own| arguments::look_alike(&own, definition)) {
                if !self.replaces {
                    return Err(conflict("search index", name));
                }
                change(&[b"FT.DROPINDEX", name], is_missing, pipeline)?;
                change(&words, exists, pipeline)?;
            }
        }
        self.indexes.insert(name.to_vec(), arguments);
        Ok(())
    }

    fn add_alias(&mut self, alias: &[u8], index: &[u8], pipeline: &mut Pipeline) -> Result<(), Failure> {
        if let Some(node) = change(&[b"FT.ALIASADD", alias, index], exists, pipeline)?
            && pipeline.ask(&node, &[b"FT.INFO", alias])?.field("index_name").map(Reply::bytes) != Some(index)
        {
            if !self.replaces {
                return Err(conflict("alias", alias));
            }
            change(&[b"FT.ALIASUPDATE", alias, index], |_| false, pipeline)?;
        }
        self.aliases.insert(alias.to_vec(), index.to_vec());
        Ok(())
    }
}

/// Sends a command with those of `words` that are not among `others`, if there are any.
fn send_words(
    command: &[&[u8]],
    words: &BTreeSet<Vec<u8>>,
    others: &BTreeSet<Vec<u8>>,
    pipeline: &mut Pipeline,
) -> Result<(), Failure> {
    let request: Vec<&[u8]> = command.iter().copied().chain(words.difference(others).map(Vec::as_slice)).collect();
    if request.len() > command.len() { change(&request, |_| false, pipeline).map(drop) } else { Ok(()) }
}

fn exists(reply: &Reply) -> bool {
    reply.text().contains("already exists")
}

/// Sends a command to all primaries. `is_done` knows the error of a node that needs no change. Returns the first primary
/// if that was such a node.
fn change(words: &[&[u8]], is_done: fn(&Reply) -> bool, pipeline: &mut Pipeline) -> Result<Option<HostPort>, Failure> {
    let replies = pipeline.change_primaries(words)?;
    if let Some((node, reply)) = replies.iter().find(|(_, reply)| matches!(reply, Reply::Error(_)) && !is_done(reply)) {
        return Err(Failure::line(format!(
            "{node} refuses {} '{}': {}; --cluster-no-indexes leaves all search indexes out",
            printable(words[0]),
            printable(words[1]),
            printable(reply.bytes())
        )));
    }
    Ok(replies.into_iter().next().filter(|(_, reply)| is_done(reply)).map(|(node, _)| node))
}
