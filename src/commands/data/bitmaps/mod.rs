//! Strings as arrays of bits: SETBIT, GETBIT, BITCOUNT, BITPOS, BITOP. Integers within them are in `bitfield`, the
//! work on the bits themselves in `base::bits`.

pub mod bitfield;

use bytes::Bytes;

use crate::base::bits::{self, Operation};
use crate::base::number::parse_i64;
use crate::config::NotifyFlags;
use crate::engine::arguments::{integer, is_word};
use crate::engine::context::DataContext;
use crate::engine::error::CommandError;
use crate::engine::row::{CommandRow, Run};
use crate::engine::spec::{Access, Arity, CommandResult, Flags, Group, Keys};
use crate::keyspace::{Digits, StringValue, ValueKind};
use crate::resp::Args;

/// A bit's place in a string that proto-max-bulk-len allows.
///
/// # Errors
/// The text about bit offsets.
pub(super) fn bit_offset(argument: &[u8], limit_bytes: u64) -> Result<u64, CommandError> {
    parse_i64(argument).and_then(|offset| within(offset, limit_bytes)).ok_or(BAD_OFFSET)
}

/// The offset, if it is none before the string and its byte is within the limit.
pub(super) fn within(offset: i64, limit_bytes: u64) -> Option<u64> {
    u64::try_from(offset).ok().filter(|offset| offset / 8 < limit_bytes)
}

pub(super) const BAD_OFFSET: CommandError =
    CommandError::text_static("ERR bit offset is not an integer or out of range");

/// SETBIT key offset value: the bit that was there. The string grows as needed.
fn setbit(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let offset = bit_offset(&args[2], cx.string_bytes_max())?;
    let bit = match parse_i64(&args[3]) {
        Some(bit @ (0 | 1)) => bit as u64,
        _ => return Err(CommandError::text_static("ERR bit is not an integer or out of range")),
    };
    let key = cx.key(&args[1]);
    let mut entry = cx.keyspace.write(cx.db(), key);
    if let Some(value) = entry.value() {
        value.string()?;
    }
    let (before, changed) = entry.update_ranges(std::iter::once(bytes_of(offset, 1)), |bytes| {
        let grew = grow(bytes, offset);
        let before = bits::field(bytes, offset, 1);
        bits::set_field(bytes, offset, 1, bit);
        let changed = grew || before != bit;
        ((before, changed), changed)
    });
    cx.reply.integer(before as i64);
    if changed {
        cx.notify(NotifyFlags::STRING, "setbit", &args[1]);
    }
    Ok(())
}

/// The bytes that hold `width` bits from the bit `first` on.
fn bytes_of(first: u64, width: u32) -> std::ops::Range<usize> {
    (first / 8) as usize..(first + u64::from(width)).div_ceil(8) as usize
}

/// Pads a string with zeros until it has the bit `last`; whether it had to.
pub(super) fn grow(bytes: &mut Vec<u8>, last: u64) -> bool {
    let len = (last / 8) as usize + 1;
    let is_short = bytes.len() < len;
    if is_short {
        bytes.resize(len, 0);
    }
    is_short
}

/// GETBIT key offset: 0 past the end.
fn getbit(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let offset = bit_offset(&args[2], cx.string_bytes_max())?;
    let key = cx.key(&args[1]);
    let bit = match cx.keyspace.read(cx.db(), key) {
        Some(value) => bits::field(value.string()?.as_bytes(&mut Digits::new()), offset, 1),
        None => 0,
    };
    cx.reply.integer(bit as i64);
    Ok(())
}

/// BITCOUNT key [start [end [BYTE | BIT]]]: how many bits are set. A key that is not there has none.
fn bitcount(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    if args.len() > 5 {
        return Err(CommandError::Syntax);
    }
    let start = args.get(2).map_or(Ok(0), integer)?;
    let end = args.get(3).map_or(Ok(-1), integer)?;
    let unit = args.get(4).map_or(Ok(Unit::Byte), Unit::parse)?;
    let key = cx.key(&args[1]);
    let Some(value) = cx.keyspace.read(cx.db(), key) else {
        cx.reply.integer(0);
        return Ok(());
    };
    let mut digits = Digits::new();
    let bytes = value.string()?.as_bytes(&mut digits);
    let is_backwards = start < 0 && end < 0 && start > end;
    let range = unit.range(start, end, bytes.len()).filter(|_| !is_backwards);
    let count = range.map_or(0, |(first, last)| bits::count_ones_between(bytes, first, last));
    cx.reply.integer(count as i64);
    Ok(())
}

/// BITPOS key bit [start [end [BYTE | BIT]]]: where the first such bit stands, or -1. Zeros follow a string whose range
/// has no given end.
fn bitpos(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let wanted = match integer(&args[2])? {
        0 => false,
        1 => true,
        _ => return Err(CommandError::text_static("ERR The bit argument must be 1 or 0.")),
    };
    if args.len() > 6 {
        return Err(CommandError::Syntax);
    }
    let start = args.get(3).map_or(Ok(0), integer)?;
    let unit = args.get(5).map_or(Ok(Unit::Byte), Unit::parse)?;
    let end = args.get(4).map(integer).transpose()?;
    let key = cx.key(&args[1]);
    let Some(value) = cx.keyspace.read(cx.db(), key) else {
        cx.reply.integer(if wanted { -1 } else { 0 });
        return Ok(());
    };
    let mut digits = Digits::new();
    let bytes = value.string()?.as_bytes(&mut digits);
    let position = match unit.range(start, end.unwrap_or(-1), bytes.len()) {
        None => -1,
        Some((first, last)) => match bits::find_bit(bytes, wanted, first, last) {
            Some(at) => at as i64,
            None if wanted || end.is_some() => -1,
            None => last as i64 + 1,
        },
    };
    cx.reply.integer(position);
    Ok(())
}

/// What a range counts in.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Unit {
    Byte,
    Bit,
}

impl Unit {
    fn parse(argument: &[u8]) -> Result<Unit, CommandError> {
        if is_word(argument, "BIT") {
            Ok(Unit::Bit)
        } else if is_word(argument, "BYTE") {
            Ok(Unit::Byte)
        } else {
            Err(CommandError::Syntax)
        }
    }

    /// The first and the last bit of a range, both included, in a string of `len` bytes; None when it is empty. Negative
    /// ends count from the end of the string.
    fn range(self, start: i64, end: i64, len: usize) -> Option<(u64, u64)> {
        let unit_bits = match self {
            Unit::Byte => 8,
            Unit::Bit => 1,
        };
        let total = len as u64 * (8 / unit_bits);
        let from_start = |index: i64| match u64::try_from(index) {
            Ok(index) => index,
            Err(_) => total.saturating_sub(index.unsigned_abs()),
        };
        let (start, end) = (from_start(start), from_start(end).min(total.checked_sub(1)?));
        (start <= end).then(|| (start * unit_bits, end * unit_bits + unit_bits - 1))
    }
}

const OPERATIONS: [(&str, Operation); 8] = [
    ("AND", Operation::And),
    ("OR", Operation::Or),
    ("XOR", Operation::Xor),
    ("NOT", Operation::Not),
    ("DIFF", Operation::Diff),
    ("DIFF1", Operation::Diff1),
    ("ANDOR", Operation::AndOr),
    ("ONE", Operation::One),
];

/// BITOP operation destkey key [key ...]: the length of what it stores. Of empty strings alone it stores nothing and
/// removes the destination.
fn bitop(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let known = OPERATIONS.into_iter().find(|(name, _)| is_word(&args[1], name));
    let (name, operation) = known.ok_or(CommandError::Syntax)?;
    if operation == Operation::Not && args.len() != 4 {
        return Err(CommandError::text_static("ERR BITOP NOT must be called with a single source key."));
    }
    if matches!(operation, Operation::Diff | Operation::Diff1 | Operation::AndOr) && args.len() < 5 {
        return Err(CommandError::formatted(format!("ERR BITOP {name} must be called with at least two source keys.")));
    }
    let mut sources = Vec::with_capacity(args.len() - 3);
    for name in args.iter().skip(3) {
        let key = cx.key(name);
        sources.push(match cx.keyspace.read(cx.db(), key) {
            None => Bytes::new(),
            Some(value) => match value.string()? {
                StringValue::Shared(bytes) => bytes.clone(),
                short => Bytes::copy_from_slice(short.as_bytes(&mut Digits::new())),
            },
        });
    }
    let slices: Vec<&[u8]> = sources.iter().map(|source| &source[..]).collect();
    let result = Bytes::from(bits::combine(operation, &slices));
    let length = result.len();
    let key = cx.key(&args[2]);
    let mut entry = cx.keyspace.write(cx.db(), key);
    let removed = if length == 0 {
        entry.remove()
    } else {
        entry.note_overwrite(ValueKind::String);
        entry.set_raw_shared(result.clone());
        entry.set_expiry(None);
        false
    };
    cx.reply.integer(length as i64);
    if length > 0 {
        cx.notify(NotifyFlags::STRING, "set", &args[2]);
    } else if removed {
        cx.notify(NotifyFlags::GENERIC, "del", &args[2]);
    }
    // Only Redis 8 knows the other operations, so replicas and files get their result.
    if !matches!(operation, Operation::And | Operation::Or | Operation::Xor | Operation::Not) {
        if length > 0 {
            cx.journal_as(&[b"SET", &args[2], &result]);
        } else if removed {
            cx.journal_as_removal(&args[2], false);
        }
    }
    Ok(())
}

const BITCOUNT: CommandRow = CommandRow {
    name: "bitcount",
    arity: Arity::AtLeast(2),
    flags: Flags::READONLY,
    traits: &[],
    keys: Keys::At(1, Access::READ),
    group: Group::Bitmap,
    since: "2.6.0",
    summary: "Counts the bits that are set in a string or a part of it.",
    complexity: "O(N) in the length of the part",
    syntax: "key [start [end [BYTE | BIT]]]",
    run: Run::OnKeys(bitcount),
};

pub const COMMANDS: &[CommandRow] = &[
    CommandRow {
        name: "setbit",
        arity: Arity::Exactly(4),
        flags: Flags::WRITE.and(Flags::DENYOOM),
        traits: &[],
        keys: Keys::At(1, Access::CHANGE_AND_RETURN),
        group: Group::Bitmap,
        since: "2.2.0",
        summary: "Sets or clears one bit of a string, which grows as needed.",
        complexity: "O(1)",
        syntax: "key offset value",
        run: Run::OnKeys(setbit),
    },
    CommandRow {
        name: "getbit",
        arity: Arity::Exactly(3),
        flags: Flags::READONLY.and(Flags::FAST),
        since: "2.2.0",
        summary: "Returns one bit of a string.",
        complexity: "O(1)",
        syntax: "key offset",
        run: Run::OnKeys(getbit),
        ..BITCOUNT
    },
    BITCOUNT,
    CommandRow {
        name: "bitpos",
        arity: Arity::AtLeast(3),
        since: "2.8.7",
        summary: "Finds the first bit that is set, or clear, in a string or a part of it.",
        syntax: "key bit [start [end [BYTE | BIT]]]",
        run: Run::OnKeys(bitpos),
        ..BITCOUNT
    },
    CommandRow {
        name: "bitop",
        arity: Arity::AtLeast(4),
        flags: Flags::WRITE.and(Flags::DENYOOM),
        traits: &[],
        keys: Keys::Into(2, Access::WRITE),
        group: Group::Bitmap,
        since: "2.6.0",
        summary: "Combines strings bit by bit and stores the result.",
        complexity: "O(N) in the length of the strings together",
        syntax: "<AND | OR | XOR | NOT | DIFF | DIFF1 | ANDOR | ONE> destkey key [key ...]",
        run: Run::OnKeys(bitop),
    },
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_is_cut_at_the_ends_of_the_string() {
        let cases = [
            (Unit::Byte, 0, -1, 3, Some((0, 23))),
            (Unit::Byte, 1, 1, 3, Some((8, 15))),
            (Unit::Byte, -2, 100, 3, Some((8, 23))),
            (Unit::Byte, -100, -100, 3, Some((0, 7))),
            (Unit::Byte, 2, 1, 3, None),
            (Unit::Byte, 3, 5, 3, None),
            (Unit::Byte, 0, -1, 0, None),
            (Unit::Bit, 0, -1, 3, Some((0, 23))),
            (Unit::Bit, 5, 9, 3, Some((5, 9))),
            (Unit::Bit, -3, -2, 3, Some((21, 22))),
            (Unit::Bit, i64::MIN, i64::MAX, 3, Some((0, 23))),
            (Unit::Bit, i64::MAX, i64::MAX, 3, None),
        ];
        for (unit, start, end, len, range) in cases {
            assert_eq!(unit.range(start, end, len), range, "{unit:?} {start} {end} {len}");
        }
    }

    #[test]
    fn an_offset_is_held_within_the_limit() {
        assert_eq!(bit_offset(b"4294967295", 512 << 20), Ok(u32::MAX.into()));
        for bad in [&b"4294967296"[..], b"-1", b"", b"x", b"1.0", b"9223372036854775808"] {
            assert_eq!(bit_offset(bad, 512 << 20), Err(BAD_OFFSET));
        }
    }
}
