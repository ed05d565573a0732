//! The lists of field names that a client has prepared for HIMPORT SET.
//!
//! They belong to the client, on the core of its connection, but the owner of the key runs the write. So the request is
//! *bound* when it leaves the gate: it gets the names as one more argument, and needs no state from then on. A request in a
//! transaction is bound when it is queued, to the fieldsets as the queued commands before it will have left them.
//!
//! ```text
//! names   for each: its length (4 bytes, little-endian), its bytes
//! ```

use super::call::Call;
use super::error::CommandError;
use super::spec::{CommandSpec, Flags};
use crate::base::hash::HashMap;
use crate::base::immutable::Immutable;
use crate::base::sorting::CompactSort;
use crate::resp::{Args, ArgsBuf};

/// The most memory that the fieldsets of one client take.
const BYTES_MAX: usize = 16 << 20;
/// What a fieldset takes besides its name and its field names.
const ENTRY_BYTES: usize = 96;
const LENGTH_BYTES: usize = size_of::<u32>();

/// Where HIMPORT SET has the name of its fieldset, and its first value.
const FIELDSET_AT: usize = 3;
pub const VALUES_AT: usize = 4;

/// What a request gets in place of names, if it has no fieldset or the wrong number of values.
const UNKNOWN: &[u8] = b"";
const MISMATCH: &[u8] = b"#";

/// The fieldsets of one client. A clone is cheap.
#[derive(Clone, Default)]
pub struct Fieldsets(Option<Immutable<Table>>);

#[derive(Clone, Default)]
struct Table {
    by_name: HashMap<Box<[u8]>, Fieldset>,
    memory_bytes: usize,
}

#[derive(Clone)]
struct Fieldset {
    fields_count: usize,
    names: Immutable<Vec<u8>>,
}

impl Fieldsets {
    /// Defines a fieldset, or replaces the one with this name.
    ///
    /// # Errors
    /// A field is named twice, or the fieldsets would take too much memory. Nothing has changed then.
    pub fn prepare(&mut self, name: &[u8], fields: &Args<'_>) -> Result<(), CommandError> {
        let names_bytes = fields.iter().map(|field| LENGTH_BYTES + field.len()).sum();
        let replaced_bytes = self.get(name).map_or(0, |old| memory_bytes(name, old.names.len()));
        let total_bytes = self.memory_bytes() - replaced_bytes + memory_bytes(name, names_bytes);
        if total_bytes > BYTES_MAX {
            return Err(CommandError::text_static("ERR the fieldsets of a connection must not exceed 16 MiB"));
        }
        let mut sorted = Vec::from_iter(fields.iter());
        sorted.compact_sort();
        if sorted.windows(2).any(|pair| pair[0] == pair[1]) {
            return Err(CommandError::text_static("ERR duplicate field name in fieldset"));
        }
        let mut names = Vec::with_capacity(names_bytes);
        for field in fields.iter() {
            names.extend_from_slice(&(field.len() as u32).to_le_bytes());
            names.extend_from_slice(field);
        }
        let table = self.table_mut();
        table.by_name.insert(name.into(), Fieldset { fields_count: fields.len(), names: Immutable::new(names) });
        table.memory_bytes = total_bytes;
        Ok(())
    }

    /// Removes a fieldset. Returns whether it has existed.
    pub fn discard(&mut self, name: &[u8]) -> bool {
        let Some(freed_bytes) = self.get(name).map(|old| memory_bytes(name, old.names.len())) else { return false };
        let table = self.table_mut();
        table.by_name.remove(name);
        table.by_name.shrink_to(2 * table.by_name.len());
        table.memory_bytes -= freed_bytes;
        true
    }

    /// Removes all fieldsets. Returns their number.
    pub fn discard_all(&mut self) -> usize {
        self.0.take().map_or(0, |table| table.by_name.len())
    }

    pub fn memory_bytes(&self) -> usize {
        self.0.as_ref().map_or(0, |table| table.memory_bytes)
    }

    fn get(&self, name: &[u8]) -> Option<&Fieldset> {
        self.0.as_ref()?.by_name.get(name)
    }

    fn table_mut(&mut self) -> &mut Table {
        let table = self.0.get_or_insert_with(Immutable::default);
        if table.is_shared() {
            *table = Immutable::new(Table::clone(table));
        }
        table.get_mut().expect("it has just been copied")
    }

    /// Returns a request of HIMPORT SET with the names of its fields.
    #[inline(never)]
    pub fn bind(&self, args: &Args<'_>) -> ArgsBuf {
        let mut bound = ArgsBuf::from(args);
        bound.push(match self.get(&args[FIELDSET_AT]) {
            Some(fieldset) if fieldset.fields_count == args.len() - VALUES_AT => &fieldset.names,
            Some(_) => MISMATCH,
            None => UNKNOWN,
        });
        bound
    }
}

fn memory_bytes(name: &[u8], names_bytes: usize) -> usize {
    ENTRY_BYTES + name.len() + names_bytes
}

/// Whether the requests of this command are bound.
#[inline]
pub fn is_bound(spec: &CommandSpec) -> bool {
    spec.flags.has(Flags::FIELDSETS.and(Flags::WRITE))
}

/// The arguments of a call as its client has sent them, for monitors and logs.
pub(super) fn as_sent<'a>(call: &Call<'a>) -> Args<'a> {
    call.args.range(0..call.args.len() - usize::from(is_bound(call.command.spec())))
}

/// The field names of a bound request, one for each value.
///
/// # Errors
/// The client has no such fieldset, or it has another number of fields.
pub fn names<'a>(bound: &Args<'a>) -> Result<Vec<&'a [u8]>, CommandError> {
    let mut rest = bound.get(bound.len() - 1).filter(|names| *names != UNKNOWN).ok_or(NO_SUCH_FIELDSET)?;
    let names = Vec::from_iter(std::iter::from_fn(|| {
        let length = u32::from_le_bytes(*rest.split_off(..LENGTH_BYTES)?.first_chunk()?);
        rest.split_off(..length as usize)
    }));
    match !names.is_empty() && VALUES_AT + names.len() + 1 == bound.len() {
        true => Ok(names),
        false => Err(CommandError::text_static("ERR value count does not match fieldset field count")),
    }
}

/// Clients know this text, and prepare their fieldset again when they get it.
pub const NO_SUCH_FIELDSET: CommandError = CommandError::text_static("ERR no such fieldset");
