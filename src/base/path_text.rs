//! Paths as words that are safe in a line of INFO, in the label of a metric, in a terminal and in a shell.

use std::fmt::Write;

/// Keeps ASCII letters, digits and `/._-`, and writes every other byte as `\xNN`. Different paths give different words.
pub fn escape(path: &[u8]) -> String {
    let mut word = String::with_capacity(path.len());
    for &byte in path {
        if byte.is_ascii_alphanumeric() || b"/._-".contains(&byte) {
            word.push(char::from(byte));
        } else {
            _ = write!(word, "\\x{byte:02x}");
        }
    }
    word
}

/// One word without blanks that bash and zsh read as this path. No shell runs any part of it.
pub fn shell_word(path: &[u8]) -> String {
    let word = escape(path);
    if word.contains('\\') { format!("$'{word}'") } else { word }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_plain_paths_stay_as_they_are() {
        assert_eq!(shell_word(b"/var/lib/node_1/dump.rdb.set-aside"), "/var/lib/node_1/dump.rdb.set-aside");
        assert_eq!(escape("/a b,=:\r\n\\\"ö".as_bytes()), r"/a\x20b\x2c\x3d\x3a\x0d\x0a\x5c\x22\xc3\xb6");
        assert_eq!(shell_word(b"/it's$(x)"), r"$'/it\x27s\x24\x28x\x29'");
    }
}
