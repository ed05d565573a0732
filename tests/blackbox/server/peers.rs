//! What the tests of newer directives and commands share: their expectations are also checked against Redis 8 or Valkey 9.

use std::time::Duration;

use crate::support::{Client, Kind, Server};

pub const LIMIT: Duration = Duration::from_secs(60);

/// Runs `test` against slotcore, and against `peer` if that is installed.
pub fn beside(peer: Kind, name: &str, args: &[&str], test: impl Fn(&Server)) {
    test(&Server::slotcore(args));
    if peer.is_there(name) {
        test(&Server::start(peer, args));
    }
}

/// A field of the client's line in CLIENT INFO.
pub fn own_field(client: &mut Client, name: &str) -> String {
    let line = client.must("CLIENT INFO").text();
    let value = line.split_whitespace().find_map(|field| field.strip_prefix(name)?.strip_prefix('='));
    value.unwrap_or_else(|| panic!("{name} is not in {line}")).to_owned()
}
