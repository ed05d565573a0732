//! Reads the arguments of a search command from left to right.

use super::error::{Quoted, SearchError, SearchResult, refuse};
use super::value::parse_number;
use crate::resp::Args;

/// The arguments that have not been read yet. A parameter `option` names the option for the error text.
#[derive(Clone, Copy)]
pub struct Words<'a>(pub Args<'a>);

impl<'a> Words<'a> {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Reads the next argument, if there is one.
    pub fn next_word(&mut self) -> Option<&'a [u8]> {
        let word = self.0.get(0)?;
        self.0 = self.0.skip(1);
        Some(word)
    }

    /// Reads the next argument as the name of an option, in upper case.
    pub fn next_option(&mut self) -> Option<Vec<u8>> {
        self.next_word().map(<[u8]>::to_ascii_uppercase)
    }

    /// Reads the next argument if it is this keyword, in any case.
    pub fn take(&mut self, keyword: &str) -> bool {
        let is_next = self.0.get(0).is_some_and(|word| word.eq_ignore_ascii_case(keyword.as_bytes()));
        is_next && self.next_word().is_some()
    }

    /// Reads an argument that must be there.
    pub fn value(&mut self, option: &str) -> SearchResult<&'a [u8]> {
        self.next_word().ok_or_else(|| bad_arguments(option, "Expected an argument, but none provided"))
    }

    /// Reads an integer from 0 on.
    pub fn unsigned(&mut self, option: &str) -> SearchResult<usize> {
        parse_unsigned(self.value(option)?).ok_or_else(|| not_convertible(option))
    }

    /// Reads an integer within a range.
    pub fn within(&mut self, option: &str, min: usize, max: usize) -> SearchResult<usize> {
        let number = Some(self.unsigned(option)?).filter(|number| (min..=max).contains(number));
        number.ok_or_else(|| bad_arguments(option, &format!("Value is outside acceptable bounds ({min} to {max})")))
    }

    /// Reads the offset and the count behind LIMIT.
    pub fn limit(&mut self) -> SearchResult<(usize, usize)> {
        let Some((first, count)) = self.next_word().zip(self.next_word()) else {
            refuse!("LIMIT requires two arguments")
        };
        parse_unsigned(first)
            .zip(parse_unsigned(count))
            .ok_or_else(|| SearchError("LIMIT needs two numeric arguments".to_owned()))
    }

    /// Reads a finite number from 0 on.
    pub fn magnitude(&mut self, option: &str) -> SearchResult<f64> {
        let number = parse_number(self.value(option)?).filter(|number| number.is_finite() && *number >= 0.0);
        number.ok_or_else(|| not_convertible(option))
    }

    /// Reads a count, and then so many arguments.
    pub fn list(&mut self, option: &str) -> SearchResult<Words<'a>> {
        let count = self.unsigned(option)?;
        if count > self.0.len() {
            return Err(bad_arguments(option, "Expected an argument, but none provided"));
        }
        let list = self.0.range(0..count);
        self.0 = self.0.skip(count);
        Ok(Words(list))
    }

    /// Reads one of these names, in any case.
    pub fn choice<T: Copy>(&mut self, option: &str, choices: &[(&str, T)]) -> SearchResult<T> {
        let word = self.value(option)?;
        named(word, choices).ok_or_else(|| bad_arguments(option, &format!("Unknown argument `{}`", Quoted(word))))
    }
}

/// The choice with this name, in any case.
pub fn named<T: Copy>(word: &[u8], choices: &[(&str, T)]) -> Option<T> {
    choices.iter().find(|(name, _)| word.eq_ignore_ascii_case(name.as_bytes())).map(|(_, choice)| *choice)
}

/// An integer from 0 to `i64::MAX`.
pub fn parse_unsigned(word: &[u8]) -> Option<usize> {
    usize::try_from(str::from_utf8(word).ok()?.parse::<i64>().ok()?).ok()
}

/// Redis's error for the arguments of an option.
pub fn bad_arguments(option: &str, reason: &str) -> SearchError {
    SearchError(format!("Bad arguments for {option}: {reason}"))
}

fn not_convertible(option: &str) -> SearchError {
    bad_arguments(option, "Could not convert argument to expected type")
}

/// The error for an option that the command does not have. Those of Redis that are in `unsupported` get another text.
pub fn unknown_option(option: &[u8], unsupported: &[&str]) -> SearchError {
    match unsupported.iter().find(|name| option.eq_ignore_ascii_case(name.as_bytes())) {
        Some(name) => SearchError::unsupported(name),
        None => SearchError(format!("Unknown argument `{}`", Quoted(option))),
    }
}
