//! Finds the keys among the arguments of a request, as its row describes them.

use std::ops::Range;

use super::arguments::is_word;
use super::error::CommandError;
use super::spec::{Access, CommandSpec, Keys};
use crate::base::number::parse_u64_lenient;
use crate::resp::Args;

/// Calls `visit` for each key of the command, in order.
///
/// # Errors
/// The error of `visit`, or that of the row's key finder if the arguments are invalid.
pub fn for_each_key(
    spec: &CommandSpec,
    args: &Args<'_>,
    visit: &mut dyn FnMut(&[u8]) -> Result<(), CommandError>,
) -> Result<(), CommandError> {
    indexes(spec, args)?.try_for_each(|index| visit(&args[index]))
}

/// The keys of the command, in order. A request whose arguments the row's key finder refuses has none.
pub fn named<'a>(spec: &CommandSpec, args: &'a Args<'_>) -> impl Iterator<Item = &'a [u8]> {
    indexes(spec, args).into_iter().flatten().map(|index| &args[index])
}

/// Reads the number of keys from the argument at `count_at`. Digits count up to the first other character, as in C's
/// `atoi`. Returns `None` if there is no number, or if it is larger than the number of arguments behind it. The handler
/// returns the error for these cases.
#[inline]
pub fn keys_count(args: &Args<'_>, count_at: usize) -> Option<usize> {
    let count = match args.get(count_at)? {
        [digit @ b'0'..=b'9'] => usize::from(digit - b'0'),
        text => leading_number(text)?,
    };
    (0..args.len().saturating_sub(count_at)).contains(&count).then_some(count)
}

fn leading_number(text: &[u8]) -> Option<usize> {
    let text = text.trim_ascii_start();
    let text = text.strip_prefix(b"+").unwrap_or(text);
    let digits = text.iter().position(|byte| !byte.is_ascii_digit()).map_or(text, |end| &text[..end]);
    usize::try_from(parse_u64_lenient(digits)?).ok()
}

/// Returns the argument indexes of the command's keys. No index is past the end.
///
/// # Errors
/// That of the row's key finder, if the arguments are invalid.
pub fn key_indexes(spec: &CommandSpec, args: &Args<'_>) -> Result<Vec<usize>, CommandError> {
    indexes(spec, args).map(Iterator::collect)
}

/// Like [`key_indexes`]. It allocates only for rows that have a key finder.
///
/// # Errors
/// That of the row's key finder, if the arguments are invalid.
pub fn indexes(spec: &CommandSpec, args: &Args<'_>) -> Result<impl Iterator<Item = usize> + use<>, CommandError> {
    let (count, mut found) = (args.len(), Vec::new());
    let counted = |count_at: usize| count_at + 1..count_at + 1 + keys_count(args, count_at).unwrap_or(0);
    // One key, and then every so many of a range.
    let (first, range, step) = match spec.keys {
        Keys::None | Keys::SlotNumber(_) => (None, 0..0, 1),
        Keys::At(at, _) => (Some(at), 0..0, 1),
        Keys::Pair(at, _, _) => (None, at..at + 2, 1),
        Keys::Range { first, last, step, .. } => {
            let last = if last < 0 { count as isize + last } else { last };
            (None, first..last.max(0) as usize + 1, step)
        }
        Keys::Into(at, _) => (None, at..count, 1),
        Keys::Counted { count_at, .. } => (None, counted(count_at), 1),
        Keys::CountedPairs { count_at, .. } => {
            let Range { start, end } = counted(count_at);
            (None, start..2 * end - start, 2)
        }
        Keys::IntoCounted { into, count_at } => {
            let sources = counted(count_at);
            ((!sources.is_empty()).then_some(into), sources, 1)
        }
        // Redis searches from the same index for all of these commands, whatever their key specification says.
        Keys::AndStore { .. } => (Some(1), stored_key(args, STORE_FROM).map_or(0..0, |at| at..at + 1), 1),
        Keys::AtAndFound { finder, .. } | Keys::Behind { finder, .. } | Keys::AtOrBehind { finder, .. } => {
            finder(args, &mut found)?;
            (None, 0..0, 1)
        }
    };
    Ok(first.into_iter().chain(range.step_by(step)).chain(found).filter(move |index| *index < count))
}

/// The argument that is most likely a key, without a look at the command's row: the first one, or the third for
/// scripts. This is right for nearly all pipelined commands.
#[inline(always)]
pub fn likely_key<'a>(args: &Args<'a>) -> Option<&'a [u8]> {
    if is_likely_script(args) {
        return args.get(3).filter(|_| &args[2] != b"0");
    }
    args.get(1)
}

/// Whether a request looks like a script or function with arguments, without a look at the command's row.
#[inline(always)]
pub fn is_likely_script(args: &Args<'_>) -> bool {
    let is_script = |name: &[u8; 4]| name.eq_ignore_ascii_case(b"eval") || name.eq_ignore_ascii_case(b"fcal");
    args.len() > 3 && args[0].first_chunk().is_some_and(is_script)
}

/// What the request does with the key at `index`, which [`key_indexes`] has returned.
#[inline]
pub fn access_at(spec: &CommandSpec, args: &Args<'_>, index: usize) -> Access {
    match spec.keys {
        Keys::At(_, access) => access.of_request.map_or(access, |of_request| of_request(args)),
        Keys::Range { access, .. }
        | Keys::Counted { access, .. }
        | Keys::CountedPairs { access, .. }
        | Keys::Behind { access, .. }
        | Keys::AtOrBehind { access, .. } => access,
        Keys::Pair(first, access, _) | Keys::Into(first, access) if index == first => access,
        Keys::Into(..) => Access::READ,
        Keys::AtAndFound { at, access, .. } if index == at => access,
        Keys::AtAndFound { access, more, .. } => more.last().copied().unwrap_or(access),
        Keys::Pair(_, _, access) => access,
        Keys::IntoCounted { into, .. } if index == into => Access::WRITE,
        Keys::AndStore { .. } if index > 1 => Access::WRITE,
        Keys::IntoCounted { .. } | Keys::AndStore { .. } => Access::READ,
        Keys::None | Keys::SlotNumber(_) => unreachable!("a row without keys has none to ask about"),
    }
}

/// Where the options begin in the shortest command with STORE.
const STORE_FROM: usize = 5;

/// Returns the index of the key after the last STORE or STOREDIST.
fn stored_key(args: &Args<'_>, from: usize) -> Option<usize> {
    let (mut index, mut found) = (from, None);
    while let Some(option) = args.get(index) {
        if index + 1 < args.len() && (is_word(option, "STORE") || is_word(option, "STOREDIST")) {
            index += 1;
            found = Some(index);
        }
        index += 1;
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resp::ArgsBuf;

    #[test]
    fn a_count_names_keys_as_far_as_it_is_a_number_and_they_are_there() {
        for (line, count) in [
            ("lmpop 2 a b left", Some(2)),
            ("lmpop 02x a b left", Some(2)),
            ("lmpop +1.5 a b left", Some(1)),
            ("lmpop 0 a b left", Some(0)),
            ("lmpop 3 a b left", Some(3)),
            ("lmpop 4 a b left", None),
            ("lmpop -1 a b left", None),
            ("lmpop x a b left", None),
            ("lmpop 99999999999999999999 a b left", None),
            ("lmpop", None),
        ] {
            let args: ArgsBuf = line.split(' ').collect();
            assert_eq!(keys_count(&args.as_args(), 1), count, "{line}");
        }
    }
}
