//! `cluster-announce-ip`: an IP address or a host name, which must fit into the packets of the bus and into nodes.conf.
//!
//! CONFIG SET refuses any other value. Earlier releases took any text and wrote it to their configuration files, so a
//! start corrects it instead, with a warning.

use std::net::IpAddr;

use super::value::{Kind, Origin, Rewrite, text_or_unset};

/// A packet has 46 bytes for the address and its end mark.
const BYTES_MAX: usize = 45;

/// The kind of the directive.
pub struct AnnouncedIp;

impl Kind for AnnouncedIp {
    type Value = String;

    fn parse(&self, words: &[Vec<u8>], old: &String, origin: Origin) -> Result<String, String> {
        let kind = if origin == Origin::Command { text_or_unset().checked(check) } else { text_or_unset() };
        kind.parse(words, old, origin)
    }

    fn format(&self, value: &String) -> Vec<u8> {
        text_or_unset().format(value)
    }

    fn rewrite(&self, name: &str, value: &String, default: &String) -> Rewrite {
        text_or_unset().rewrite(name, value, default)
    }
}

/// Makes a value from a file, a variable or an option usable: trims it, or else unsets it. Returns a warning then.
pub fn correct(value: &mut String) -> Option<String> {
    let reason = check(value).err()?;
    let given = std::mem::take(value);
    let shown = given.escape_debug();
    if check(given.trim()).is_err() {
        return Some(format!(
            "'cluster-announce-ip {shown}' is ignored: {reason}. To give clients a long name, use cluster-announce-hostname"
        ));
    }
    given.trim().clone_into(value);
    Some(format!("'cluster-announce-ip {shown}' is read without the white space around its value"))
}

/// The errors are those of Redis 8, which also refuses underscores. Names of containers have them.
fn check(value: &str) -> Result<(), &'static str> {
    if value.parse::<IpAddr>().is_ok() {
        return Ok(());
    }
    if value.len() > BYTES_MAX {
        return Err("Hostnames for cluster-announce-ip must be less than 46 characters");
    }
    if !value.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_')) {
        return Err("Hostnames may only contain alphanumeric characters, hyphens or dots");
    }
    Ok(())
}
