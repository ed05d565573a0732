//! A line of configuration: its words, the quotes around them, and how a word is quoted to be read back.
//!
//! The notation is that of redis.conf. Called by the readers of files, variables and options, and by CONFIG REWRITE.

use super::lookup;
use crate::base::text::trim_value;
use crate::base::words::quote_into;
pub use crate::base::words::split_words;

/// The value of an option or a variable, without a byte order mark and without white space at its end. Scripts with
/// CRLF line ends and secrets made with `echo` add these. `source` names the option or variable in messages.
///
/// # Errors
/// One line: the value is a password, and nothing is left of it. The node would be open.
pub fn clean_value<'v>(
    source: &str,
    directive: &[u8],
    value: &'v [u8],
    warnings: &mut Vec<String>,
) -> Result<&'v [u8], String> {
    let clean = trim_value(value);
    if clean.len() == value.len() {
        return Ok(value);
    }
    if clean.is_empty() && lookup(directive).is_some_and(|(row, _)| row.is_sensitive()) {
        return Err(format!("{source} has only white space or a line end. Give it a value, or leave it out"));
    }
    warnings.push(format!("{source} is read without the white space, line end or byte order mark around its value"));
    Ok(clean)
}

/// A word in double quotes, with what is not printable escaped, so that the line splitter reads the same bytes again.
pub fn quoted(word: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(word.len().saturating_add(2));
    quote_into(word, &mut out);
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn split(line: &str) -> Option<Vec<String>> {
        let words = split_words(line.as_bytes())?;
        Some(words.into_iter().map(|word| String::from_utf8_lossy(&word).into_owned()).collect())
    }

    #[test]
    fn words_are_split_as_redis_splits_them() {
        let table: &[(&str, Option<&[&str]>)] = &[
            ("", Some(&[])),
            ("  a\tb  ", Some(&["a", "b"])),
            (r#"a"b c" d"#, Some(&["ab c", "d"])),
            (r#""\x41\n\q\"" ''"#, Some(&["A\nq\"", ""])),
            (r"'it\'s \n'", Some(&[r"it's \n"])),
            (r#""a"b"#, None),
            (r#""a"#, None),
            ("'a", None),
            (r#""a\"#, None),
            (r#""\xZZ""#, Some(&["xZZ"])),
        ];
        for (line, words) in table {
            let words = words.map(|words| words.iter().map(|word| (*word).to_owned()).collect::<Vec<_>>());
            assert_eq!(split(line), words, "{line}");
        }
    }

    proptest! {
        #[test]
        fn no_line_makes_the_splitter_panic(line in proptest::collection::vec(any::<u8>(), 0..200)) {
            let _ = split_words(&line);
        }

        #[test]
        fn what_is_quoted_is_read_back(words in proptest::collection::vec(proptest::collection::vec(any::<u8>(), 0..20), 0..5)) {
            let line: Vec<Vec<u8>> = words.iter().map(|word| quoted(word)).collect();
            prop_assert_eq!(split_words(&line.join(&b' ')), Some(words));
        }
    }
}
