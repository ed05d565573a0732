//! Which module types a replica can hold, and how to ask a replica that does not say.
//!
//! A slotcore replica names each type as a capability. Others are asked for a command that only a server with the type
//! has. The names of modules would not do: Valkey's `bf` has other filters than Redis's.

use memchr::memmem;

use crate::config::ReplicaModules;
use crate::keyspace::modules::{ModuleKind, ModuleKinds};
use crate::resp::write_request;

/// What is known about the module types of a replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PeerModules {
    /// It has not mattered so far.
    #[default]
    Unknown,
    /// The replica's stream waits at a command of a module. It must be asked, or is being asked.
    Wanted,
    Asked,
    Known(ModuleKinds),
}

impl PeerModules {
    pub const ALL: PeerModules = PeerModules::Known(ModuleKinds::ALL);

    /// What `replica-modules` says of replicas that have not named their types.
    pub fn configured(setting: ReplicaModules) -> PeerModules {
        match setting {
            ReplicaModules::Auto => PeerModules::Unknown,
            ReplicaModules::None => PeerModules::Known(ModuleKinds::NONE),
            ReplicaModules::Json => PeerModules::Known([ModuleKind::Json].into_iter().collect()),
            ReplicaModules::All => PeerModules::ALL,
        }
    }

    /// The types that the replica is known to have.
    pub fn kinds(self) -> ModuleKinds {
        if let PeerModules::Known(kinds) = self { kinds } else { ModuleKinds::NONE }
    }

    /// One of the `needed` types that the replica is not known to have.
    pub fn lacks(self, needed: ModuleKinds) -> Option<ModuleKind> {
        needed.iter().find(|kind| !self.kinds().contains(*kind))
    }

    /// Notes a capability of the replica, which may be the name of a type.
    pub fn note_capability(&mut self, name: &[u8]) {
        if let Some(kind) = ModuleKind::named(name) {
            *self = PeerModules::Known(self.kinds().iter().chain([kind]).collect());
        }
    }
}

/// The words of REPLCONF with which a replica names all types.
pub fn capabilities() -> impl Iterator<Item = &'static [u8]> {
    ModuleKind::ALL.iter().flat_map(|kind| [b"capa", kind.info().name.as_bytes()])
}

/// The requests for a replica's own port. `login` is a user, which may be empty, and a password.
pub fn question(login: Option<(&[u8], &[u8])>) -> Vec<u8> {
    let mut requests: Vec<Vec<&[u8]>> = Vec::new();
    requests.extend(
        login.map(
            |(user, password)| if user.is_empty() { vec![b"AUTH", password] } else { vec![b"AUTH", user, password] },
        ),
    );
    // Before a login, a request may have only ten words.
    requests
        .extend(ModuleKind::ALL.iter().map(|kind| vec![&b"COMMAND"[..], b"INFO", kind.info().own_command.as_bytes()]));
    requests.extend([vec![&b"INFO"[..], b"replication"], vec![b"QUIT"]]);
    let mut bytes = Vec::new();
    requests.into_iter().for_each(|words| write_request(&mut bytes, words.into_iter()));
    bytes
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answer {
    Has(ModuleKinds),
    NeedsLogin,
    /// Why the replies say nothing about the replica.
    Unusable(&'static str),
}

/// Reads all replies to a [`question`].
pub fn answer(replies: &[u8]) -> Answer {
    // valkey-json names its commands in upper case.
    let lower = replies.to_ascii_lowercase();
    let has_line = |line: &str| memmem::find(&lower, format!("\r\n{line}\r\n").as_bytes()).is_some();
    let has_error = |code: &str| replies.split(|byte| *byte == b'\n').any(|line| line.starts_with(code.as_bytes()));
    if has_error("-NOAUTH") || has_error("-NOPERM") || has_error("-WRONGPASS") {
        Answer::NeedsLogin
    } else if !has_line("role:slave") {
        // Behind NAT, the address can be that of another server.
        Answer::Unusable("the server at its address is no replica")
    } else {
        Answer::Has(ModuleKinds::ALL.iter().filter(|kind| has_line(kind.info().own_command)).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_replica_that_knows_a_command_has_its_type() {
        let commands = "*4\r\n*10\r\n$8\r\nJSON.SET\r\n:-1\r\n$-1\r\n$-1\r\n$-1\r\n";
        let replies = |role: &str| format!("{commands}$40\r\n# Replication\r\nrole:{role}\r\n\r\n+OK\r\n");
        assert_eq!(answer(replies("slave").as_bytes()), Answer::Has([ModuleKind::Json].into_iter().collect()));
        assert!(matches!(answer(replies("master").as_bytes()), Answer::Unusable(_)));
        assert_eq!(answer(b"-NOAUTH Authentication required.\r\n+OK\r\n"), Answer::NeedsLogin);
    }
}
