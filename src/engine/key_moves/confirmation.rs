//! The words around a MIGRATE in a slot that moves to a slotcore node. The keys are deleted here only when they are safe
//! there.
//!
//! ```text
//! CLUSTER SYNCSLOTS SECURE ms NOSYNC          the target waits for its replicas. If they fail it, no key is sent
//! RESTORE-ASKING ...                          (`dialogue`)
//! CLUSTER SYNCSLOTS SECURE ms                 the target syncs its files, and waits for its replicas
//! CLUSTER SYNCSLOTS RELEASE term db key ...   the target keeps receipts (`cluster::migration::receipts`)
//! CLUSTER SYNCSLOTS DISCARD term db key ...   in its place, if the second SECURE fails: the target deletes its copies
//! ```
//!
//! If the connection breaks before that last word, both nodes may have the keys. Once RELEASE is sent, the keys are deleted
//! here whatever becomes of the connection. Pure: bytes in and out.

use crate::base::hex::HexId;
use crate::resp::write_request;

/// How a target says that it does not know SECURE, or that this user may not say it. Any other error, such as LOADING or
/// BUSY, may be over when the keys arrive, so it fails the MIGRATE.
const UNSUPPORTED: [&[u8]; 3] = [b"-ERR ", b"-NOPERM ", b"-NOAUTH "];

/// One job's confirmation.
#[derive(Debug)]
pub struct Confirmation {
    /// This primary's term.
    term: HexId,
    stage: Stage,
}

#[derive(Debug, PartialEq, Eq)]
enum Stage {
    NotBegun,
    Checking,
    Sending,
    Securing,
    Secured,
    Releasing,
    /// The second SECURE has failed with this error.
    Unsafe(Vec<u8>),
    Discarding(Vec<u8>),
    Ended(Verdict),
}

/// What becomes of the keys that the target has acknowledged.
#[derive(Debug, PartialEq, Eq)]
pub enum Verdict {
    Moved,
    /// The target does not know these words, or the user may not say them. Its acknowledgements must do.
    Unsupported,
    /// The connection has broken too early.
    Unconfirmed,
    /// The target's error, without the `-`.
    Refused(Vec<u8>),
}

impl Confirmation {
    pub fn new(term: HexId) -> Confirmation {
        Confirmation { term, stage: Stage::NotBegun }
    }

    /// Begins again on a new connection. Redis 8 closes one on which it has heard these words, so they are not repeated.
    pub fn restart(&mut self) {
        if self.stage != Stage::Ended(Verdict::Unsupported) {
            self.stage = Stage::NotBegun;
        }
    }

    /// Whether the keys may be sent now.
    pub fn takes_keys(&self) -> bool {
        matches!(self.stage, Stage::Sending | Stage::Ended(Verdict::Unsupported))
    }

    /// Whether the target's next line is a reply for [`Confirmation::heard`].
    pub fn awaits_reply(&self) -> bool {
        matches!(self.stage, Stage::Checking | Stage::Securing | Stage::Releasing | Stage::Discarding(_))
    }

    /// Returns the next request when all before it is answered, or `None` if there is no more. The target has acknowledged
    /// `keys`, which are in the database `db`. It must answer well within `timeout_ms`.
    pub fn next_request(&mut self, db: usize, keys: &[&[u8]], timeout_ms: u64) -> Option<Vec<u8>> {
        let (limit_ms, db) = ((timeout_ms - timeout_ms / 4).to_string(), db.to_string());
        let with_keys = |word: &'static [u8]| [&[word, self.term.as_bytes(), db.as_bytes()], keys].concat();
        let (stage, words): (Stage, Vec<&[u8]>) = match &self.stage {
            Stage::NotBegun => (Stage::Checking, vec![b"SECURE", limit_ms.as_bytes(), b"NOSYNC"]),
            Stage::Sending if !keys.is_empty() => (Stage::Securing, vec![b"SECURE", limit_ms.as_bytes()]),
            Stage::Secured => (Stage::Releasing, with_keys(b"RELEASE")),
            Stage::Unsafe(error) => (Stage::Discarding(error.clone()), with_keys(b"DISCARD")),
            _ => return None,
        };
        let mut bytes = Vec::new();
        write_request(&mut bytes, [&[&b"CLUSTER"[..], b"SYNCSLOTS"], words.as_slice()].concat().into_iter());
        self.stage = stage;
        Some(bytes)
    }

    /// A reply has come: its line, without the end.
    pub fn heard(&mut self, line: &[u8]) {
        let error = || line.strip_prefix(b"-").unwrap_or(line).to_vec();
        self.stage = match (&self.stage, line) {
            (Stage::Discarding(error), _) => Stage::Ended(Verdict::Refused(error.clone())),
            (Stage::Releasing, _) => Stage::Ended(Verdict::Moved),
            (Stage::Checking, b"+OK") => Stage::Sending,
            (Stage::Checking, _) if UNSUPPORTED.iter().any(|code| line.starts_with(code)) => {
                Stage::Ended(Verdict::Unsupported)
            }
            (Stage::Checking, _) => Stage::Ended(Verdict::Refused(error())),
            (_, b"+OK") => Stage::Secured,
            _ => Stage::Unsafe(error()),
        };
    }

    pub fn into_verdict(self) -> Verdict {
        match self.stage {
            Stage::NotBegun | Stage::Checking | Stage::Sending | Stage::Securing => Verdict::Unconfirmed,
            Stage::Secured | Stage::Releasing => Verdict::Moved,
            Stage::Unsafe(error) | Stage::Discarding(error) => Verdict::Refused(error),
            Stage::Ended(verdict) => verdict,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether keys are sent, and the verdict, if the target gives these replies and no more.
    fn run(replies: &[&str]) -> (bool, Verdict) {
        let (mut confirmation, mut sends_keys) = (Confirmation::new(HexId::ZEROS), false);
        for reply in replies {
            assert!(confirmation.next_request(0, &[b"k"], 1000).is_some() && confirmation.awaits_reply());
            confirmation.heard(reply.as_bytes());
            sends_keys |= confirmation.takes_keys();
        }
        confirmation.next_request(0, &[b"k"], 1000);
        (sends_keys, confirmation.into_verdict())
    }

    #[test]
    fn keys_move_once_they_are_safe_or_if_the_target_cannot_tell() {
        for (replies, sends_keys, verdict) in [
            (&["+OK", "+OK", "+OK"][..], true, Verdict::Moved),
            (&["+OK", "+OK"], true, Verdict::Moved),
            (&["+OK"], true, Verdict::Unconfirmed),
            (&["-ERR syntax error"], true, Verdict::Unsupported),
            (&["-NOPERM x"], true, Verdict::Unsupported),
            (&["-LOADING x"], false, Verdict::Refused(b"LOADING x".to_vec())),
            (&["-BUSY x"], false, Verdict::Refused(b"BUSY x".to_vec())),
            (&["+OK", "-IOERR x", "+OK"], true, Verdict::Refused(b"IOERR x".to_vec())),
            (&["-NOREPLICAS x"], false, Verdict::Refused(b"NOREPLICAS x".to_vec())),
            (&["+OK", "-LOADING x"], true, Verdict::Refused(b"LOADING x".to_vec())),
        ] {
            assert_eq!(run(replies), (sends_keys, verdict));
        }
    }
}
