//! What HSCAN, SSCAN and ZSCAN have in common: their arguments, and the reply of cursor and elements.

use crate::base::glob;
use crate::base::number::parse_unsigned;
use crate::engine::arguments::{integer, is_word, text};
use crate::engine::error::CommandError;
use crate::keyspace::listpack::{Digits, Element};
use crate::resp::{Args, Reply, ReplyBuffer};

/// Elements looked at when the client does not say how many.
const COUNT_DEFAULT: usize = 10;

/// Reads the cursor of SCAN, HSCAN, SSCAN or ZSCAN.
///
/// # Errors
/// `InvalidCursor`.
pub fn parse_cursor(argument: &[u8]) -> Result<u64, CommandError> {
    parse_unsigned(text(argument)).ok_or(CommandError::InvalidCursor)
}

/// The option with which a scan returns only the names of elements.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum NamesOnly {
    /// Of HSCAN.
    NoValues,
    /// Of ZSCAN.
    NoScores,
}

impl NamesOnly {
    /// Whether `option` is the command's `own` one.
    ///
    /// # Errors
    /// It is that of another command.
    pub fn check(option: &[u8], own: Option<NamesOnly>) -> Result<bool, CommandError> {
        const ALL: [(&str, NamesOnly, &str); 2] = [
            ("NOVALUES", NamesOnly::NoValues, "ERR NOVALUES option can only be used in HSCAN"),
            ("NOSCORES", NamesOnly::NoScores, "ERR NOSCORES option can only be used in ZSCAN"),
        ];
        match ALL.into_iter().find(|(name, ..)| is_word(option, name)) {
            Some((_, given, refusal)) if own != Some(given) => Err(CommandError::text_static(refusal)),
            found => Ok(found.is_some()),
        }
    }
}

/// COUNT, MATCH, and NOVALUES or NOSCORES.
pub struct ScanOptions<'a> {
    pub count: usize,
    pub names_only: bool,
    pattern: Option<&'a [u8]>,
}

impl<'a> ScanOptions<'a> {
    /// Reads what stands behind key and cursor. Redis reads it only once it has found a collection of the right kind.
    /// `own` is the option that the command has beside COUNT and MATCH.
    ///
    /// # Errors
    /// `Syntax`, `NotAnInteger`, or the text that names the command to which an option belongs.
    pub fn parse(args: &Args<'a>, own: Option<NamesOnly>) -> Result<ScanOptions<'a>, CommandError> {
        let mut options = ScanOptions { count: COUNT_DEFAULT, names_only: false, pattern: None };
        let mut index = 3;
        while let Some(option) = args.get(index) {
            if NamesOnly::check(option, own)? {
                options.names_only = true;
                index += 1;
                continue;
            }
            let argument = args.get(index + 1).ok_or(CommandError::Syntax)?;
            if is_word(option, "COUNT") {
                let count = integer(argument)?;
                options.count = usize::try_from(count).ok().filter(|count| *count > 0).ok_or(CommandError::Syntax)?;
            } else if is_word(option, "MATCH") {
                options.pattern = (argument != b"*").then_some(argument);
            } else {
                return Err(CommandError::Syntax);
            }
            index += 2;
        }
        Ok(options)
    }

    /// Whether an element's name matches the pattern.
    pub fn wants(&self, name: Element<'_>) -> bool {
        self.pattern.is_none_or(|pattern| glob::matches(pattern, name.as_bytes(&mut Digits::new()), false))
    }
}

/// Elements found by a call: they are known before the cursor, which stands in front of them.
pub struct Found {
    bulks: ReplyBuffer,
    count: usize,
}

impl Found {
    /// Has the same limits of memory as `reply`.
    pub fn for_reply(reply: &Reply<'_>) -> Found {
        Found { bulks: reply.new_buffer(), count: 0 }
    }

    pub fn push(&mut self, element: Element<'_>) {
        self.bulks.append(|tail| Reply::append_bulk(tail, element.as_bytes(&mut Digits::new())));
        self.count += 1;
    }

    /// Writes the cursor and the elements.
    pub fn reply(mut self, cursor: u64, reply: &mut Reply<'_>) {
        reply.array(2);
        reply.bulk(Digits::new().format(cursor).as_bytes());
        reply.array(self.count);
        reply.append(&mut self.bulks);
    }
}
