//! The definitions of search indexes, as the tools carry them from one server to another.
//!
//! A definition is read with the node's own parser. So a tool knows what a node refuses before it sends anything.
//!
//! | file | has |
//! |---|---|
//! | `described` | a definition from the reply to FT.INFO |
//! | `arguments` | a definition as the arguments of FT.CREATE |
//! | `peer` | all definitions of a running Redis or Valkey |

pub mod arguments;
pub mod described;
pub mod peer;

use std::collections::{BTreeMap, BTreeSet};

use super::monitor::text::printable;
use super::reply::Reply;
use crate::keyspace::search::is_json_path;
use crate::resp::ArgsBuf;
use crate::search::schema::Definition;
use crate::search::words::Words;

/// Sets of words, by the names of their groups or dictionaries.
pub type WordSets = BTreeMap<Vec<u8>, BTreeSet<Vec<u8>>>;

/// Indexes, aliases and dictionaries, by their names.
#[derive(Clone, Debug, Default)]
pub struct Definitions {
    pub indexes: BTreeMap<Vec<u8>, Definition>,
    /// The name of each alias's index.
    pub aliases: BTreeMap<Vec<u8>, Vec<u8>>,
    /// The groups of each index.
    pub synonyms: BTreeMap<Vec<u8>, WordSets>,
    pub dictionaries: WordSets,
}

/// Reads the arguments of FT.CREATE behind the name of the index.
///
/// # Errors
/// Why a node refuses them.
pub fn parse(arguments: &[Vec<u8>]) -> Result<Definition, String> {
    let arguments: ArgsBuf = arguments.iter().collect();
    let definition = Definition::parse(Words(arguments.as_args()))
        .map_err(|error| printable(error.0.strip_prefix("ERR ").unwrap_or(&error.0).as_bytes()))?;
    if let Some(path) = definition.json_paths().find(|path| !is_json_path(path)) {
        return Err(format!("the JSON path '{}' is not supported", printable(path)));
    }
    Ok(definition)
}

/// The sentence for an index that a node cannot have.
pub fn refusal(name: &[u8], reason: &str) -> String {
    format!("the search index '{}' cannot be created in slotcore: {reason}", printable(name))
}

/// Whether a reply says that there is no such index or alias. Each server has its own words for that.
pub fn is_missing(reply: &Reply) -> bool {
    let text = reply.text().to_ascii_lowercase();
    let texts = ["unknown index", "no such index", "not found", "does not exist"];
    matches!(reply, Reply::Error(_)) && texts.iter().any(|part| text.contains(part))
}
