//! Turns bytes from users into text for the log, and applies `hide-user-data-from-log`.
//!
//! User data are keys, values, other arguments, and the names of clients and ACL users. Every log message that may
//! contain them gets them from a function here. The log itself escapes line ends and quotes, as its format requires.

use std::fmt::Write;
use std::sync::atomic::{AtomicBool, Ordering};

/// What the log shows in place of user data, as in Valkey.
const REDACTED: &str = "*redacted*";
/// In an error reply of another node, a user name or the arguments of the request follow these words.
const BEFORE_USER_DATA: [&str; 2] = ["NOPERM ", "with args beginning with: "];

static IS_HIDDEN: AtomicBool = AtomicBool::new(false);

/// Applies `hide-user-data-from-log` to all threads.
pub fn set_hidden(is_hidden: bool) {
    IS_HIDDEN.store(is_hidden, Ordering::Relaxed);
}

fn is_hidden() -> bool {
    IS_HIDDEN.load(Ordering::Relaxed)
}

/// Returns the bytes as text, with `\xNN` for each byte that is not UTF-8. It hides nothing: use it for messages that
/// a user has asked to log.
pub fn text(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        let _ = write!(text, "{}", chunk.invalid().escape_ascii());
    }
    text
}

/// Returns a key, an argument or a name for the log.
pub fn value(bytes: &[u8]) -> String {
    if is_hidden() { REDACTED.to_owned() } else { text(bytes) }
}

/// Returns the sentence that tells how to see a hidden [`value`], with its separator. It is empty if nothing is hidden.
pub fn how_to_show() -> &'static str {
    if is_hidden() { ". With hide-user-data-from-log no, this message names the key" } else { "" }
}

/// Returns the error of a user's command for the log. Such an error may repeat any argument, so only its code, such as
/// `WRONGTYPE`, remains if user data are hidden.
pub fn command_error(line: &[u8]) -> String {
    if is_hidden() { only_code(line) } else { text(line) }
}

/// Returns a message for the log that may quote another node's reply to a request of this node. The arguments of AUTH
/// are always left out: a node that has renamed the command repeats the password in its error.
pub fn peer_reply(message: &str) -> String {
    let quotes_auth = message.to_ascii_lowercase().replace('`', "'").contains("command 'auth'");
    if is_hidden() || quotes_auth { without_quoted_request(message) } else { message.to_owned() }
}

fn only_code(line: &[u8]) -> String {
    let line = line.strip_prefix(b"-").unwrap_or(line);
    let code_length = line.iter().take_while(|byte| byte.is_ascii_uppercase()).count();
    match line.split_at(code_length) {
        (code @ [_, ..], [b' ', ..]) => format!("{} {REDACTED}", text(code)),
        _ => REDACTED.to_owned(),
    }
}

fn without_quoted_request(message: &str) -> String {
    match BEFORE_USER_DATA.iter().filter_map(|words| Some(message.find(words)? + words.len())).min() {
        Some(end) => format!("{}{REDACTED}", &message[..end]),
        None => message.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_that_are_not_utf8_are_escaped() {
        assert_eq!(text(b"gr\xc3\xbcn \xff\xc3 \"a\""), "grün \\xff\\xc3 \"a\"");
    }

    #[test]
    fn a_password_that_a_peer_repeats_is_never_shown() {
        for name in ["'AUTH'", "`auth`"] {
            let shown = peer_reply(&format!("-ERR unknown command {name}, with args beginning with: 'secret' "));
            assert!(shown.ends_with("with: *redacted*"), "{shown}");
        }
    }

    #[test]
    fn a_hidden_error_keeps_only_its_code() {
        assert_eq!(only_code(b"-NOGROUP No such key 'secret'"), "NOGROUP *redacted*");
        assert_eq!(only_code(b"ERR Unsupported option secret"), "ERR *redacted*");
        for line in ["", "SECRET", "Secret key", " secret"] {
            assert_eq!(only_code(line.as_bytes()), REDACTED, "{line}");
        }
    }

    #[test]
    fn a_hidden_reply_loses_user_names_and_arguments() {
        for (reply, shown) in [
            ("Refused: -NOPERM User alice has no permissions", "Refused: -NOPERM *redacted*"),
            (
                "-ERR unknown command 'AUTH', with args beginning with: 'NOPERM x'",
                "-ERR unknown command 'AUTH', with args beginning with: *redacted*",
            ),
            ("-LOADING Redis is loading", "-LOADING Redis is loading"),
        ] {
            assert_eq!(without_quoted_request(reply), shown);
        }
    }
}
