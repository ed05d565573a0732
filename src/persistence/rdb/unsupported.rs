//! Names the values of other servers that a node cannot hold, for the messages that refuse them.

use super::cursor::Cursor;
use super::types::{ARRAY, MODULE, MODULE_PRE_GA};
use crate::base::user_data;

/// The module type of the vector sets that are built into Redis 8.
const VECTOR_SET: &str = "vectorset";
const SHOWN_KEY_BYTES: usize = 256;

/// Describes a value of the type `kind` that begins with `bytes`, such as "an array". Returns `None` for a type that is
/// supported or unknown.
pub fn describe(kind: u8, bytes: &[u8]) -> Option<String> {
    match kind {
        ARRAY => Some("an array".to_owned()),
        MODULE => Some(match Cursor::new(bytes).length().map(module_name) {
            Ok(name) if name == VECTOR_SET => "a vector set".to_owned(),
            Ok(name) => format!("a value of the module type {name}"),
            Err(_) => "a value of a module".to_owned(),
        }),
        MODULE_PRE_GA => Some("a value of a module".to_owned()),
        _ => None,
    }
}

/// Describes the value that a write command of Redis 8 works on, if a node cannot hold it.
pub fn describe_written_by(command: &[u8]) -> Option<&'static str> {
    match command.to_ascii_uppercase().as_slice() {
        b"ARDEL" | b"ARDELRANGE" | b"ARINSERT" | b"ARMSET" | b"ARRING" | b"ARSEEK" | b"ARSET" => Some("an array"),
        b"VADD" | b"VREM" | b"VSETATTR" => Some("a vector set"),
        _ => None,
    }
}

/// The sentence that refuses a key. `what` describes its value.
pub fn refusal(key: &[u8], what: &str) -> String {
    let key = user_data::value(key.get(..SHOWN_KEY_BYTES).unwrap_or(key).escape_ascii().to_string().as_bytes());
    format!("the key '{key}' is {what}, which is not supported")
}

/// The name of a module's type: nine letters of six bits above ten bits of a version.
pub(super) fn module_name(id: u64) -> String {
    const LETTERS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    (0..9).map(|index| char::from(LETTERS[(id >> (58 - 6 * index)) as usize & 0x3f])).collect()
}
