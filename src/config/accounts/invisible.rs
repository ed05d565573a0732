//! Invisible characters in the line of a user, such as the no-break space of a line that was copied from a web page.
//!
//! Such a character looks like the end of a rule, but names, patterns and passwords may contain it. So a line can be
//! valid and still lack a rule that its reader sees.

use crate::acl::{Dialect, RuleFault, User};
use crate::base::text::is_invisible;

/// The first invisible character in a password of the line `user NAME RULE...`.
pub fn in_password(words: &[Vec<u8>]) -> Option<char> {
    let mut passwords = words.iter().skip(2).filter(|word| word.starts_with(b">"));
    passwords.find_map(|word| String::from_utf8_lossy(word).chars().find(|character| is_hidden(*character)))
}

/// The first invisible character that stands where a blank was meant: at the start or the end of a word, or before a
/// rule. One between two parts of a name or a pattern, as in `~New\u{a0}York`, is not returned.
pub fn as_separator(words: &[Vec<u8>]) -> Option<char> {
    words.iter().find_map(|word| {
        let word = String::from_utf8_lossy(word);
        let word = word.trim_end_matches(')');
        let mut hidden = word.char_indices().filter(|(_, character)| is_hidden(*character));
        let separates = |(at, character): &(usize, char)| {
            let next = word[at + character.len_utf8()..].split(is_hidden).next().unwrap_or_default();
            *at == 0 || next.is_empty() || is_rule(next)
        };
        hidden.find(separates).map(|(_, character)| character)
    })
}

/// Whether the line is what `ACL SAVE` and `CONFIG REWRITE` write for `user`. Then a node has had exactly this user.
pub fn is_as_saved(words: &[Vec<u8>], user: &User) -> bool {
    words.get(2..).is_some_and(|rules| rules.join(&b' ') == user.rules().join(&b' '))
}

fn is_hidden(character: char) -> bool {
    !character.is_ascii() && is_invisible(character)
}

fn is_rule(word: &str) -> bool {
    match word.as_bytes() {
        // The names of commands are not known here.
        [b'+' | b'-', name @ ..] => name.first().is_some_and(|first| first.is_ascii_alphabetic() || *first == b'@'),
        rule => match User::new(Dialect::TRUSTING).with_rules(&[rule.to_vec()], Dialect::TRUSTING) {
            Ok(_) => true,
            Err(error) => !matches!(error.fault, RuleFault::Syntax | RuleFault::BadDigest),
        },
    }
}
