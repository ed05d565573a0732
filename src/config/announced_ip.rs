//! `cluster-announce-ip`: an IP address or a host name, which must fit into nodes.conf.
//!
//! CONFIG SET refuses any other value. Earlier releases took any text and wrote it to their configuration files, so a
//! start corrects it instead, with a warning. A name that is too long for the bus is only given to this node's clients.

use std::net::IpAddr;

use super::value::{Kind, Line, Origin, text_or_unset};

/// A packet has 46 bytes for the address and its end mark.
const BUS_BYTES_MAX: usize = 45;
/// The longest host name.
const BYTES_MAX: usize = 255;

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

    fn rewrite(&self, name: &str, value: &String, default: &String) -> Vec<Line> {
        text_or_unset().rewrite(name, value, default)
    }
}

/// Whether the directive takes this value.
pub fn is_valid(value: &str) -> bool {
    check(value).is_ok()
}

/// The value as the packets of the bus have it. It is empty if it does not fit: peers then use the link's address.
pub fn for_bus(value: &str) -> &str {
    if value.len() <= BUS_BYTES_MAX { value } else { "" }
}

/// The warning for a value that other nodes do not learn.
pub fn length_warning(value: &str) -> Option<String> {
    (for_bus(value) != value).then(|| {
        format!(
            "'cluster-announce-ip {value}' has more than {BUS_BYTES_MAX} characters, so only this node gives it to \
             clients. Other nodes use its IP address. For a long name on all nodes, use cluster-announce-hostname"
        )
    })
}

/// Makes a value from a file, a variable or an option usable: trims it, or else unsets it. Returns a warning then.
pub fn correct(value: &mut String) -> Option<String> {
    let reason = check(value).err()?;
    let given = std::mem::take(value);
    let shown = given.escape_debug();
    if check(given.trim()).is_err() {
        return Some(format!("'cluster-announce-ip {shown}' is ignored: {reason}"));
    }
    given.trim().clone_into(value);
    Some(format!("'cluster-announce-ip {shown}' is read without the white space around its value"))
}

/// Redis 8 also refuses names that do not fit the bus, and underscores. Names of containers have them.
fn check(value: &str) -> Result<(), &'static str> {
    if value.parse::<IpAddr>().is_ok() {
        return Ok(());
    }
    if value.len() > BYTES_MAX {
        return Err("Hostnames for cluster-announce-ip must be less than 256 characters");
    }
    if !value.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_')) {
        return Err("Hostnames may only contain alphanumeric characters, hyphens or dots");
    }
    Ok(())
}
