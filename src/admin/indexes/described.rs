//! Reads a definition from the reply to FT.INFO, as Redis, valkey-search and slotcore give it in RESP2.
//!
//! The reply becomes the arguments of FT.CREATE, which the node's parser then judges. Redis does not show `TEMPORARY`,
//! `PHONETIC` and `EPSILON`, and older versions do not show `EF_RUNTIME`.

use crate::admin::monitor::text::printable;
use crate::admin::reply::Reply;
use crate::search::schema::Definition;

/// Names in `index_definition`, each with its option and the value that means that it was not given.
const INDEX_OPTIONS: [(&str, &str, &str); 8] = [
    ("key_type", "ON", ""),
    ("filter", "FILTER", ""),
    ("default_language", "LANGUAGE", ""),
    ("language_field", "LANGUAGE_FIELD", "__language"),
    ("default_score", "SCORE", ""),
    ("score_field", "SCORE_FIELD", ""),
    ("payload_field", "PAYLOAD_FIELD", ""),
    ("indexes_all", "INDEXALL", "false"),
];

/// Names in the description of a vector field, each with its option.
const VECTOR_OPTIONS: [(&str, &str); 8] = [
    ("data_type", "TYPE"),
    ("dim", "DIM"),
    ("dimensions", "DIM"),
    ("distance_metric", "DISTANCE_METRIC"),
    ("M", "M"),
    ("m", "M"),
    ("ef_construction", "EF_CONSTRUCTION"),
    ("ef_runtime", "EF_RUNTIME"),
];

/// The options of a field that have no value, without the underscores that valkey-search puts into some.
const FLAGS: [&str; 8] =
    ["NOSTEM", "CASESENSITIVE", "WITHSUFFIXTRIE", "INDEXEMPTY", "INDEXMISSING", "SORTABLE", "UNF", "NOINDEX"];

/// Returns the definition in `info`.
///
/// # Errors
/// Why a node cannot have the index.
pub fn definition(info: &Reply) -> Result<Definition, String> {
    let general = info.field("index_definition").ok_or("the reply to FT.INFO is not understood")?;
    let mut words: Vec<Vec<u8>> = Vec::new();
    for (name, option, absent) in INDEX_OPTIONS {
        let value = general.field(name).map(word).filter(|value| !value.is_empty() && value != absent.as_bytes());
        words.extend(value.into_iter().flat_map(|value| [option.into(), value]));
    }
    words.extend(info.field("language").into_iter().flat_map(|language| ["LANGUAGE".into(), word(language)]));
    words.extend(info.field("index_options").map_or(&[][..], Reply::items).iter().map(word));
    let stop_words = info.field("stopwords_list").or_else(|| info.field("stop_words"));
    for (option, list) in [("PREFIX", general.field("prefixes")), ("STOPWORDS", stop_words)] {
        if let Some(Reply::Array(items)) = list {
            words.extend([option.into(), items.len().to_string().into()]);
            words.extend(items.iter().map(word));
        }
    }
    words.push("SCHEMA".into());
    for attribute in info.field("attributes").map_or(&[][..], Reply::items) {
        add_field(attribute, &mut words)?;
    }
    super::parse(&words)
}

/// A string, or the digits of an integer.
pub fn word(reply: &Reply) -> Vec<u8> {
    if let Reply::Integer(number) = reply { number.to_string().into() } else { reply.bytes().to_vec() }
}

/// What FT.INFO says of one field.
#[derive(Default)]
struct Attribute<'r> {
    pairs: Vec<(&'r [u8], &'r Reply)>,
    flags: Vec<&'static str>,
}

impl<'r> Attribute<'r> {
    /// Options are in upper case, and one that is not known is an error. Other names that are not known are figures.
    fn read(&mut self, items: &'r [Reply]) -> Result<(), String> {
        let mut items = items.iter().peekable();
        while let Some(item) = items.next() {
            let name = item.text();
            if let Some(flag) = FLAGS.into_iter().find(|flag| *flag == name.replace('_', "")) {
                // Redis names a flag only if it is set. valkey-search gives it a value.
                let value = items.next_if(|value| matches!(&word(value)[..], b"0" | b"1"));
                self.flags.extend(value.is_none_or(|value| word(value) == b"1").then_some(flag));
            } else if name == name.to_ascii_uppercase() && !["WEIGHT", "SEPARATOR", "M"].contains(&name.as_str()) {
                return Err(format!("{} is not supported", printable(item.bytes())));
            } else if let Some(value) = items.next() {
                match value {
                    // valkey-search nests the options of a vector field.
                    Reply::Array(nested) if name == "index" || name == "algorithm" => self.read(nested)?,
                    _ => self.pairs.push((item.bytes(), value)),
                }
            }
        }
        Ok(())
    }

    fn get(&self, name: &str) -> Option<Vec<u8>> {
        self.pairs.iter().find(|(own, _)| *own == name.as_bytes()).map(|(_, value)| word(value))
    }

    /// The option with its value, unless that is missing or empty.
    fn option(&self, name: &str, option: &str) -> Vec<Vec<u8>> {
        self.get(name).filter(|value| !value.is_empty()).map_or_else(Vec::new, |value| vec![option.into(), value])
    }
}

fn add_field(described: &Reply, words: &mut Vec<Vec<u8>>) -> Result<(), String> {
    let mut attribute = Attribute::default();
    attribute.read(described.items())?;
    let [path, name, kind] = ["identifier", "attribute", "type"].map(|name| attribute.get(name).unwrap_or_default());
    let is_vector = kind == b"VECTOR";
    words.extend([path, "AS".into(), name, kind]);
    if is_vector {
        let options: Vec<_> = VECTOR_OPTIONS.iter().flat_map(|(name, option)| attribute.option(name, option)).collect();
        words.push(attribute.get("algorithm").or_else(|| attribute.get("name")).unwrap_or_default());
        words.push(options.len().to_string().into());
        words.extend(options);
    }
    words.extend(["WEIGHT", "SEPARATOR"].into_iter().flat_map(|option| attribute.option(option, option)));
    words.extend(FLAGS.into_iter().filter(|flag| attribute.flags.contains(flag)).map(Vec::from));
    Ok(())
}
