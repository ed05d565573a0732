//! A user as a line of a file: `user NAME RULE...`.

use super::{Dialect, User, has_blank};
use crate::base::text::trim;
use crate::base::words::{quote_into, split_words};

/// How a file splits its lines into words.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Notation {
    /// As in every line of a configuration file: with quotes.
    Configuration,
    /// At blanks and tabs, so that a password may contain quotes. Only a line that makes no sense that way is read with
    /// quotes.
    AclFile,
}

/// The words of a line. Empty if its quotes are unbalanced.
pub fn read_line(line: &[u8], notation: Notation) -> Vec<Vec<u8>> {
    let line = trim(line);
    let with_quotes = split_words(line);
    if notation == Notation::Configuration {
        return with_quotes.unwrap_or_default();
    }
    let plain: Vec<Vec<u8>> =
        line.split(|byte| has_blank(&[*byte])).filter(|word| !word.is_empty()).map(Vec::from).collect();
    with_quotes.filter(|words| user_in(&plain).is_none() && user_in(words).is_some()).unwrap_or(plain)
}

/// The line that [`read_line`] reads as this user. It is Redis's line, unless that would be read as something else.
pub fn write_line(name: &[u8], user: &User, notation: Notation) -> Vec<u8> {
    let words = [vec![b"user".to_vec(), name.to_vec()], user.rules()].concat();
    let plain = words.join(&b' ');
    if user_in(&read_line(&plain, notation)).is_some_and(|read| (read.0, &read.1) == (name, user)) {
        return plain;
    }
    let mut quoted = b"user".to_vec();
    for word in &words[1..] {
        quoted.push(b' ');
        quote_into(word, &mut quoted);
    }
    quoted
}

/// The name and the user that the words of a line describe. The commands in its rules are not checked.
pub fn user_in(words: &[Vec<u8>]) -> Option<(&[u8], User)> {
    let [keyword, name, rules @ ..] = words else { return None };
    let user = User::new(Dialect::TRUSTING).with_rules(rules, Dialect::TRUSTING).ok();
    Some((name, user.filter(|_| keyword.eq_ignore_ascii_case(b"user") && super::is_valid_name(name))?))
}
