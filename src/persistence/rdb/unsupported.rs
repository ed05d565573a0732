//! Names the values of other servers that a node cannot hold, for the messages that refuse them.

use super::cursor::Cursor;
use super::module::TypeId;
use super::series;
use super::types::{MODULE, MODULE_PRE_GA};
use crate::base::user_data;
use crate::keyspace::modules::ModuleKind;

const SHOWN_KEY_BYTES: usize = 256;
const KEY_ADVICE: &str = "; on the server that has it, delete it or store its data in a supported type, and try again \
    ('slotcore cluster check --for-replacement' looks for more such keys)";
const SERIES_WITH_RULES: &str = "a time series with compaction rules";
const RULES_ADVICE: &str = "; 'slotcore cluster import' copies it with its rules from the running server";

/// The auxiliary records in which Redis and Valkey keep their search indexes. A node reads only those of Redis Stack 7.4.
pub(super) const REDIS_INDEXES: &str = "ft_index0";
pub(super) const REDIS_DICTIONARIES: &str = "scdtype00";
pub(super) const VALKEY_INDEXES: &str = "Vk-Search";
/// The fact that stands for such a record. Its value has the strings in it that may be names, with zeros between them.
pub const PEER_INDEXES_FACT: &str = "peer-search";
/// What to do about a snapshot with such a record.
pub const INDEXES_ADVICE: &str = "the search indexes of another server cannot be read from its snapshot; \
    'slotcore cluster import' copies them from the running server";

/// Data that a module keeps beside the keys, and that a node cannot load.
pub struct ModuleRecord {
    /// As MODULE LIST names it.
    pub module: &'static str,
    /// The name of its auxiliary record in a snapshot.
    record: &'static str,
    /// What the data are, in the plural.
    pub noun: &'static str,
    /// The command whose reply is empty if the module has none.
    pub listing: &'static [&'static str],
}

/// The modules of Redis and Redis Stack that have such data.
pub const MODULE_RECORDS: &[ModuleRecord] = &[
    ModuleRecord { module: "search", record: REDIS_INDEXES, noun: "search indexes", listing: &["FT._LIST"] },
    ModuleRecord {
        module: "redisgears_2",
        record: "GearsType",
        noun: "libraries of triggers",
        listing: &["TFUNCTION", "LIST"],
    },
];

/// Describes a value of the type `kind` that begins with `bytes`, such as "a value of a module". Returns `None` for a type that is
/// supported or unknown.
pub fn describe(kind: u8, bytes: &[u8]) -> Option<String> {
    match kind {
        MODULE => match Cursor::new(bytes).length().map(TypeId) {
            Ok(id) if series::has_unknown_rules(kind, bytes) => {
                Some(format!("{SERIES_WITH_RULES} in version {}", id.version()))
            }
            Ok(id) if id.kind().is_some() => None,
            Ok(id) if ModuleKind::named(id.name().as_bytes()).is_some() => {
                Some(format!("a value of the module type {} in version {}", id.name(), id.version()))
            }
            Ok(id) => Some(format!("a value of the module type {}", id.name())),
            Err(_) => Some("a value of a module".to_owned()),
        },
        MODULE_PRE_GA => Some("a value of a module".to_owned()),
        _ => None,
    }
}

/// The sentence that refuses a key. `what` describes its value. It ends with what to do.
pub fn refusal(key: &[u8], what: &str) -> String {
    let key = user_data::value(key.get(..SHOWN_KEY_BYTES).unwrap_or(key).escape_ascii().to_string().as_bytes());
    let advice = if what.starts_with(SERIES_WITH_RULES) { RULES_ADVICE } else { KEY_ADVICE };
    format!("the key '{key}' is {what}, which is not supported{advice}{}", user_data::how_to_show())
}

/// The sentence that refuses an opcode. Its length is not known, so a key behind it cannot be found.
pub(super) fn refusal_of_opcode(what: &str) -> String {
    format!(
        "{what}; the key that it may belong to cannot be read. If the file is not damaged, use a newer slotcore, or copy \
         the keys one by one with MIGRATE, which fails for each key that a node cannot hold"
    )
}

/// The sentence that refuses an auxiliary record with this name.
pub(super) fn refusal_of_record(name: &str) -> String {
    if [REDIS_INDEXES, VALKEY_INDEXES].contains(&name) {
        return format!("data of the module {name}: {INDEXES_ADVICE}");
    }
    let noun = MODULE_RECORDS.iter().find(|known| known.record == name).map_or("modules", |known| known.noun);
    format!("data of the module {name}: {noun} are not supported")
}
