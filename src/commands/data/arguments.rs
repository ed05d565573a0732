//! Arguments that several families read in the same way, with the same errors.

use crate::base::number::parse_i64;
use crate::engine::arguments::{is_word, text};
use crate::engine::error::CommandError;
use crate::resp::Args;

/// The longest part of a sub-command's name that is quoted back.
const QUOTED_BYTES_MAX: usize = 128;

/// A count from 0 on. Any other argument gets the error `refusal`.
pub fn not_negative(argument: &[u8], refusal: &'static str) -> Result<usize, CommandError> {
    parse_i64(argument).and_then(|count| usize::try_from(count).ok()).ok_or(CommandError::text_static(refusal))
}

/// Like [`not_negative`], with Redis's usual text.
pub fn plain_count(argument: &[u8]) -> Result<usize, CommandError> {
    not_negative(argument, "ERR value is out of range, must be positive")
}

/// A count from 1 on. Any other argument gets the error `refusal`.
pub fn at_least_one(argument: &[u8], refusal: &'static str) -> Result<usize, CommandError> {
    not_negative(argument, refusal).ok().filter(|count| *count > 0).ok_or(CommandError::text_static(refusal))
}

/// The index of an option from `first` on, wherever it stands. Redis ignores other words there.
pub fn position(args: &Args<'_>, first: usize, option: &str) -> Option<usize> {
    (first..args.len()).find(|index| is_word(&args[*index], option))
}

/// The error for a known sub-command with arguments that no form of it has.
pub fn unknown_form(args: &Args<'_>, container: &str) -> CommandError {
    let before = b"ERR unknown subcommand or wrong number of arguments for '";
    let given = text(&args[1][..args[1].len().min(QUOTED_BYTES_MAX)]);
    CommandError::Text([&before[..], given, b"'. Try ", container.as_bytes(), b" HELP."].concat().into())
}
