//! Passwords that come from the environment: the file that `SLOTCORE_PASSWORD_FILE` names, and variables of other
//! images that ask for a password and have no effect here.

use std::os::unix::fs::FileTypeExt;
use std::path::Path;

use crate::base::folder;
use crate::base::text::{decode, lines, read_bytes, trim, trim_value};

/// Names the file that the password is read from.
pub const PASSWORD_FILE_VARIABLE: &str = "SLOTCORE_PASSWORD_FILE";
/// The largest password file.
const FILE_BYTES_MAX: u64 = 64 << 10;

/// What variables of the Bitnami, Valkey, Redis Stack and similar images begin with, and our own.
const IMAGES: [&str; 5] = ["REDIS_", "VALKEY_", "KEYDB_", "DFLY_", "SLOTCORE_"];
/// The rest of the names that hold a password or users, each also with `_FILE`.
const PASSWORD_NAMES: [&str; 6] = ["PASSWORD", "PASS", "REQUIREPASS", "MASTER_PASSWORD", "PRIMARY_PASSWORD", "ACLFILE"];
/// The rest of the names that hold options for the server.
const OPTIONS_NAMES: [&str; 3] = ["ARGS", "EXTRA_ARGS", "EXTRA_FLAGS"];
const PASSWORD_OPTIONS: [&str; 3] = ["--requirepass", "--aclfile", "--user"];

/// The password in a file: its first line, without white space at the end. `/dev/null`, by whatever name, says that
/// there is none.
///
/// # Errors
/// One line with the file and the reason. An empty first line is an error: whoever names a file wants a password.
pub fn password_in(path: &Path) -> Result<Option<Vec<u8>>, String> {
    let cannot =
        |why: &str| format!("Can't read the password in '{}' ({PASSWORD_FILE_VARIABLE}): {why}", path.display());
    let contents = read_bytes(path, FILE_BYTES_MAX).map_err(|error| cannot(&folder::reason(&error)))?;
    let text = decode(&contents).map_err(cannot)?;
    // In a file with LF line ends, a CR is a part of its line.
    let before_lf = memchr::memchr(b'\n', &text).map_or(&[][..], |end| trim_value(&text[..end]));
    if before_lf.contains(&b'\r') {
        return Err(cannot("it has a line end (CR) inside its first line"));
    }
    match trim_value(lines(&text).next().unwrap_or_default()) {
        [] if path.metadata().is_ok_and(|found| found.file_type().is_char_device()) => Ok(None),
        [] => Err(cannot("its first line is empty")),
        line if is_assignment(line) => Err(cannot("it has the form name=value. Write the password alone")),
        password => Ok(Some(password.to_vec())),
    }
}

/// Whether a line comes from an env file or a configuration file, such as `REDIS_PASSWORD=secret`.
fn is_assignment(line: &[u8]) -> bool {
    let line = String::from_utf8_lossy(line).to_ascii_uppercase();
    let line = line.strip_prefix("EXPORT ").unwrap_or(&line).trim_start();
    let Some((name, rest)) = line.find(['=', ' ', '\t']).map(|end| line.split_at(end)) else { return false };
    let is_variable = matches!(name.rsplit('_').next(), Some("PASSWORD" | "REQUIREPASS"))
        || asks_for_password(name.as_bytes(), b"any");
    name == "REQUIREPASS" || is_variable && rest.trim_start().starts_with('=')
}

/// Whether a variable that sets no directive asks for a password.
pub(super) fn asks_for_password(name: &[u8], value: &[u8]) -> bool {
    let (name, value) = (String::from_utf8_lossy(name).to_ascii_uppercase(), String::from_utf8_lossy(trim(value)));
    let Some(rest) = IMAGES.iter().find_map(|image| name.strip_prefix(image)) else { return false };
    if OPTIONS_NAMES.contains(&rest) {
        return PASSWORD_OPTIONS.iter().any(|option| value.contains(option));
    }
    PASSWORD_NAMES.contains(&rest.strip_suffix("_FILE").unwrap_or(rest)) && !value.is_empty() && value != "/dev/null"
}

/// Decides about a node that asks for no password, although the variables `names` do
/// ([`super::Environment::ignored_passwords`]). With `is_protected`, only its own machine can use it. Returns a
/// warning.
///
/// # Errors
/// One line: the node would be open to the network.
pub fn check_ignored_passwords(names: &[String], is_protected: bool) -> Result<Option<String>, String> {
    if names.is_empty() {
        return Ok(None);
    }
    let line = format!(
        "slotcore does not read {}, so this node has no password. Set SLOTCORE_REQUIREPASS or {PASSWORD_FILE_VARIABLE} \
         instead, or remove the variable",
        names.join(" or ")
    );
    if is_protected { Ok(Some(line)) } else { Err(line) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_of_other_images_ask_for_a_password() {
        let table = [
            ("REDIS_PASSWORD", "x", true),
            ("VALKEY_PASSWORD_FILE", "/run/secrets/x", true),
            ("SLOTCORE_PASSWORD", "x", true),
            ("SLOTCORE_REQUIREPASS_FILE", "x", true),
            ("slotcore_requirepass", "x", true),
            ("REDIS_ARGS", "--save 60 1 --requirepass x", true),
            ("VALKEY_EXTRA_FLAGS", "--aclfile /users.acl", true),
            ("REDIS_ARGS", "--save 60 1", false),
            ("REDIS_PASSWORD", "", false),
            ("REDIS_PASSWORD_FILE", "/dev/null", false),
            ("REDISCLI_AUTH", "x", false),
            ("POSTGRES_PASSWORD", "x", false),
        ];
        for (name, value, asks) in table {
            assert_eq!(asks_for_password(name.as_bytes(), value.as_bytes()), asks, "{name}={value}");
        }
    }

    #[test]
    fn a_password_may_contain_an_equals_sign() {
        for line in [
            "REDIS_PASSWORD=x",
            "export SLOTCORE_REQUIREPASS=x",
            "password = x",
            "requirepass x",
            "requirepass\tc2VjcmV0MQ==",
            "REDIS_PASS=x",
        ] {
            assert!(is_assignment(line.as_bytes()), "{line}");
        }
        for line in ["c2VjcmV0==", "a=b", "password", "my password"] {
            assert!(!is_assignment(line.as_bytes()), "{line}");
        }
    }
}
