//! Builds a value that is too large for one request under a temporary name, and renames it. So an interruption leaves
//! no partial value under the key.

use super::loader::{describe, type_name};
use super::pipeline::{Pipeline, Purpose, Refusal};
use super::values::{append_command, for_each_element};
use super::{CHUNK_BYTES, reserve};
use crate::admin::Failure;
use crate::admin::monitor::text::printable;
use crate::base::slot::{Slot, key_slot};
use crate::config::Config;
use crate::keyspace::LoadedValue;
use crate::persistence::rdb::{KeyRecord, LoadLimits, decode_value, string_length};

/// About what RESP adds to each word.
const HEADER_BYTES: usize = 16;
/// A decoded collection is taken to need so many times its stored size.
const DECODED_FACTOR: usize = 2;

/// Gives the target the key of `record`, which expires at `expiry_ms` unless that is 0. No refusal may be pending.
///
/// # Errors
/// The value is a string of more than `string_bytes_max`, has a type without pieces, or does not fit into memory. Or
/// the target refuses a piece, or is gone.
pub fn send(
    record: &KeyRecord<'_>,
    expiry_ms: i64,
    string_bytes_max: Option<usize>,
    pipeline: &mut Pipeline,
) -> Result<(), Failure> {
    let name = format!("the key '{}' ({})", printable(&record.key), type_name(record.kind));
    let length = string_length(record.kind, &record.value);
    if let Some((length, limit)) = length.zip(string_bytes_max).filter(|(length, limit)| length > limit) {
        return Err(Failure::line(format!(
            "the target refuses {name}: it has {length} bytes, and proto-max-bulk-len is {limit}; raise that"
        )));
    }
    let value = decode(record, length)?;
    let Some((command, value)) = value.as_ref().and_then(|value| Some((append_command(value)?, value))) else {
        return Err(Failure::line(format!(
            "{name} is too large for one request, with {} bytes, and cannot be sent in pieces; raise \
             proto-max-bulk-len and client-query-buffer-limit in the target",
            record.value.len()
        )));
    };
    let slot = key_slot(&record.key);
    let mut partial = Partial { pipeline, name, slot, key: temporary_key(slot) };
    partial.run("UNLINK", &[])?;
    let (mut piece, mut piece_bytes) = (Vec::<Vec<u8>>::new(), 0);
    for_each_element(value, |words| {
        let bytes: usize = words.iter().map(|word| word.len() + HEADER_BYTES).sum();
        if piece_bytes + bytes > CHUNK_BYTES && !piece.is_empty() {
            partial.run(command, &std::mem::take(&mut piece))?;
            piece_bytes = 0;
        }
        piece.extend(words.iter().map(|word| word.to_vec()));
        piece_bytes += bytes;
        Ok(())
    })?;
    partial.run(command, &piece)?;
    partial.finish(&record.key, expiry_ms)
}

/// Returns the value of `record`, unless it is damaged. `string_length` is its length, if it is a string.
fn decode<'r>(record: &'r KeyRecord<'_>, string_length: Option<usize>) -> Result<Option<LoadedValue<'r>>, Failure> {
    let needed_bytes = match string_length {
        // A string that is not compressed is borrowed.
        Some(length) if length <= record.value.len() => 0,
        Some(length) => length,
        None => record.value.len().saturating_mul(DECODED_FACTOR),
    };
    // The decoder aborts the process if an allocation fails, so its memory is asked for beforehand.
    reserve(std::hint::black_box(&mut Vec::new()), needed_bytes)?;
    Ok(decode_value(record.kind, &record.value, &LoadLimits::of(&Config::default())).ok().flatten())
}

/// A value that is being built.
struct Partial<'p> {
    pipeline: &'p mut Pipeline,
    /// The final key and its type, for errors.
    name: String,
    slot: Slot,
    /// The temporary key.
    key: Vec<u8>,
}

impl Partial<'_> {
    /// Runs a command on the temporary key. If the target refuses it, removes the partial value.
    fn run(&mut self, command: &str, arguments: &[Vec<u8>]) -> Result<(), Failure> {
        let Some(Refusal { node, error, .. }) = self.attempt(command, arguments)? else { return Ok(()) };
        self.pipeline.query("UNLINK", [self.key.as_slice()].into_iter())?;
        Err(Failure::line(format!("{node} refuses {}: {error}", self.name)))
    }

    /// Runs a command on the temporary key, and returns its refusal.
    fn attempt(&mut self, command: &str, arguments: &[Vec<u8>]) -> Result<Option<Refusal>, Failure> {
        let words = [command.as_bytes(), &self.key].into_iter().chain(arguments.iter().map(Vec::as_slice));
        self.pipeline.push(self.slot, Purpose::Write { key_hash: None }, &words.collect::<Vec<_>>())?;
        self.pipeline.drain()?;
        Ok(self.pipeline.take_refusals().into_iter().next())
    }

    /// Gives the value its expiry and its key.
    fn finish(mut self, key: &[u8], expiry_ms: i64) -> Result<(), Failure> {
        // RENAME keeps the expiry. A value that expired meanwhile is deleted by PEXPIREAT, and has nothing to rename.
        if expiry_ms != 0 {
            self.run("PEXPIREAT", &[expiry_ms.to_string().into_bytes()])?;
        }
        let has_expired = |refusal: &Refusal| expiry_ms != 0 && refusal.error == "ERR no such key";
        match self.attempt("RENAME", &[key.to_vec()])? {
            Some(refusal) if !has_expired(&refusal) => Err(describe(&refusal)),
            _ => Ok(()),
        }
    }
}

/// A key in `slot` that is the same in every run, so that a repeated run removes what an interrupted one has left.
fn temporary_key(slot: Slot) -> Vec<u8> {
    let mut names = (0_u32..).map(|number| format!("slotcore-partial-value:{number}").into_bytes());
    names.find(|name| key_slot(name) == slot).expect("the numbers reach every slot")
}
