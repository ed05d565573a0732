//! The errors for conflicts, and for requests that the target has refused.

use crate::admin::Failure;
use crate::admin::backup::pipeline::{Purpose, Refusal};
use crate::admin::monitor::text::printable;
use crate::persistence::rdb::form_name;

pub const OOM_ADVICE: &str = "; raise maxmemory there or add shards, and repeat the command";

/// The error for a key, a library or an index that the target has with other contents.
pub fn conflict(noun: &str, name: &[u8]) -> Failure {
    let name = printable(name);
    Failure::line(format!("the target has the {noun} '{name}' with other contents; --cluster-replace overwrites it"))
}

/// A key with the name and the number of its RDB type, for errors.
pub fn describe_key(key: &[u8], kind: u8) -> String {
    format!("the key '{}' ({}, RDB type {kind})", printable(key), form_name(kind))
}

/// The error for a request that the target has refused.
pub fn describe(refusal: &Refusal) -> Failure {
    let request = match (refusal.purpose, refusal.words.as_slice()) {
        (Purpose::Repeatable, [name, key, _, payload, ..]) if name == b"RESTORE" => {
            describe_key(key, payload.first().copied().unwrap_or_default())
        }
        (_, words) => format!("'{}'", show_command(words)),
    };
    refused(refusal, &request)
}

/// The same, where the request is described already.
pub fn refused(Refusal { node, error, .. }: &Refusal, request: &str) -> Failure {
    let advice = if error.starts_with("OOM") { OOM_ADVICE } else { "" };
    Failure::line(format!("{node} refuses {request}: {error}{advice}"))
}

/// The name and the first argument of a command, which is usually its key.
pub fn show_command(words: &[impl AsRef<[u8]>]) -> String {
    words.iter().take(2).map(|word| printable(word.as_ref())).collect::<Vec<_>>().join(" ")
}
