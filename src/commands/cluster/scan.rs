//! CLUSTERSCAN: a scan of the whole cluster, slot by slot.
//!
//! A cursor is `fingerprint-{tag}-position`, as in Valkey. Clients and the gate route it like a key, so the hash tag takes
//! each call to the node and the core of its slot. A position means something only to the process that has made it. With
//! another fingerprint, the scan of the slot begins again.

use super::needs_cluster;
use super::slots::slot as parse_slot;
use crate::base::glob;
use crate::base::number::parse_u64;
use crate::base::slot::{Slot, key_slot, slot_of_pattern, tag_of_slot};
use crate::engine::arguments::{integer, is_word};
use crate::engine::context::Context;
use crate::engine::error::CommandError;
use crate::engine::spec::CommandResult;
use crate::keyspace::{ScanCursor, ValueKind};
use crate::resp::{Args, Reply};

const COUNT_DEFAULT: usize = 10;
/// The fingerprint is the beginning of the process's run id.
const FINGERPRINT_BYTES: usize = 8;

struct Options<'a> {
    count: usize,
    pattern: Option<&'a [u8]>,
    type_name: Option<&'static str>,
    slot: Option<Slot>,
}

impl<'a> Options<'a> {
    fn parse(args: &Args<'a>) -> Result<Options<'a>, CommandError> {
        let mut options = Options { count: COUNT_DEFAULT, pattern: None, type_name: None, slot: None };
        let mut words = args.iter().skip(2);
        while let Some(option) = words.next() {
            let argument = words.next().ok_or(CommandError::Syntax)?;
            if is_word(option, "COUNT") {
                let count = usize::try_from(integer(argument)?).ok();
                options.count = count.filter(|count| *count > 0).ok_or(CommandError::Syntax)?;
            } else if is_word(option, "MATCH") {
                options.pattern = (argument != b"*").then_some(argument);
            } else if is_word(option, "TYPE") {
                let known = ValueKind::all().map(ValueKind::type_name).find(|name| is_word(argument, name));
                options.type_name =
                    Some(known.ok_or_else(|| CommandError::quoting("ERR unknown type name '", argument, "'"))?);
            } else if !is_word(option, "SLOT") {
                return Err(CommandError::Syntax);
            } else if options.slot.is_some() {
                return Err(CommandError::text_static("ERR SLOT option can only be specified once"));
            } else {
                options.slot = Some(parse_slot(argument)?);
            }
        }
        Ok(options)
    }

    fn wants(&self, key: &[u8], type_name: &str) -> bool {
        self.type_name.is_none_or(|wanted| wanted == type_name)
            && self.pattern.is_none_or(|pattern| glob::matches(pattern, key, false))
    }
}

/// Reads a cursor other than `0`.
fn parse_cursor(text: &[u8], fingerprint: &[u8]) -> Result<ScanCursor, CommandError> {
    let mut parts = text.splitn(3, |byte| *byte == b'-');
    let (Some(origin), Some(_), Some(position)) = (parts.next(), parts.next(), parts.next().and_then(parse_position))
    else {
        return Err(CommandError::text_static("ERR Invalid cursor"));
    };
    let (slot, cursor) = (key_slot(text), ScanCursor::new(position));
    Ok(if origin == fingerprint && cursor.slot_index() == slot.index() { cursor } else { ScanCursor::before(slot) })
}

/// Decimal digits, which may begin with zeros.
fn parse_position(digits: &[u8]) -> Option<u64> {
    let zeros_count = digits.iter().take(digits.len().saturating_sub(1)).take_while(|digit| **digit == b'0').count();
    parse_u64(&digits[zeros_count..])
}

fn format_cursor(cursor: Option<ScanCursor>, fingerprint: &[u8]) -> Vec<u8> {
    let Some(cursor) = cursor else { return b"0".to_vec() };
    let tag = tag_of_slot(cursor.slot());
    if cursor == ScanCursor::before(cursor.slot()) {
        return [&b"0-{"[..], &tag, b"}-0"].concat();
    }
    [fingerprint, b"-{", &tag, b"}-", cursor.get().to_string().as_bytes()].concat()
}

/// The keys of a reply, as bulk strings. They are known before the cursor, which stands in front of them.
#[derive(Default)]
struct Found {
    bulks: Vec<u8>,
    count: usize,
}

/// CLUSTERSCAN cursor [MATCH pattern] [COUNT count] [TYPE type] [SLOT slot]: the next cursor, and keys.
pub fn cluster_scan(cx: &mut Context<'_>, args: &Args<'_>) -> CommandResult {
    needs_cluster(cx)?;
    let options = Options::parse(args)?;
    let run_id = cx.core.view.facts.run_id;
    let fingerprint = &run_id.as_bytes()[..FINGERPRINT_BYTES];
    let cursor = (&args[1] != b"0").then(|| parse_cursor(&args[1], fingerprint)).transpose()?;
    if cursor.zip(options.slot).is_some_and(|(cursor, slot)| cursor.slot() != slot) {
        return Err(CommandError::text_static("ERR Cursor slot mismatch with SLOT argument"));
    }
    let of_pattern = options.pattern.and_then(slot_of_pattern);
    let only_slot = options.slot.or(of_pattern);
    let mut found = Found::default();
    let next = match (cursor, only_slot) {
        _ if of_pattern.is_some() && of_pattern != only_slot => None,
        (None, _) => Some(only_slot.map_or(ScanCursor::START, ScanCursor::before)),
        (Some(cursor), Some(slot)) if cursor.slot() != slot => (cursor.slot() < slot).then(|| ScanCursor::before(slot)),
        (Some(cursor), _) => scan(cx, cursor, &options, only_slot.is_some(), &mut found),
    };
    cx.reply.array(2);
    cx.reply.bulk(&format_cursor(next, fingerprint));
    cx.reply.array(found.count);
    cx.reply.raw(&found.bulks);
    Ok(())
}

/// Visits about `options.count` keys from `cursor` on. Stops at a slot of another core or node. Returns where the scan
/// continues, or `None` at its end.
fn scan(
    cx: &Context<'_>,
    mut cursor: ScanCursor,
    options: &Options<'_>,
    is_one_slot: bool,
    found: &mut Found,
) -> Option<ScanCursor> {
    let (core, mut left) = (&*cx.core, options.count);
    loop {
        let stopped = core.keyspace.scan_slot(cx.db(), cursor, &mut left, &mut |key, kind| {
            if options.wants(key, kind.type_name()) {
                Reply::append_bulk(&mut found.bulks, key);
                found.count += 1;
            }
        });
        if stopped.is_some() || is_one_slot {
            return stopped;
        }
        let slot = Slot::checked(i64::from(cursor.slot().get()) + 1)?;
        cursor = ScanCursor::before(slot);
        // An empty slot costs nothing here, and would cost the client a call.
        let is_full = left == 0 && core.keyspace.slot_len(cx.db(), slot) > 0;
        if is_full || core.view.owners.owner(slot) != core.keys_owner() || !core.view.cluster.is_of_own_shard(slot) {
            return Some(cursor);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cursor_of_each_slot_leads_to_that_slot() {
        for slot in Slot::all() {
            let text = format_cursor(Some(ScanCursor::before(slot)), b"own");
            assert_eq!((key_slot(&text), parse_cursor(&text, b"own")), (slot, Ok(ScanCursor::before(slot))));
        }
    }
}
