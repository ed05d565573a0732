//! What is said to a target, and what its answers come to. Pure: bytes in and out.

use std::collections::VecDeque;

use crate::engine::error::CommandError;
use crate::engine::key_locks::MoveOptions;
use crate::resp::write_request;

/// How Redis, Valkey and slotcore refuse the version of a payload.
const WRONG_VERSION: &[u8] = b"ERR DUMP payload version or checksum are wrong";

/// A reply that is awaited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Awaited {
    Auth,
    Select,
    /// Of the key at this place.
    Restore(usize),
}

/// How a job has ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    Moved,
    /// The target has answered with this error, without the leading `-`.
    Refused(Vec<u8>),
    /// No connection came about.
    Unreachable,
    /// The connection broke, or nothing moved for the time limit.
    Broken {
        while_writing: bool,
    },
}

impl Outcome {
    /// The error that the client gets, in Redis's words.
    pub fn error(&self) -> Option<CommandError> {
        match self {
            Outcome::Moved => None,
            Outcome::Refused(line) => {
                // A line of an error has no ends of lines within.
                let line: Vec<u8> =
                    line.iter().map(|byte| if matches!(byte, b'\r' | b'\n') { b' ' } else { *byte }).collect();
                let text = [&b"ERR Target instance replied with error: "[..], line.trim_ascii_end()].concat();
                Some(CommandError::Text(text.into()))
            }
            Outcome::Unreachable => Some(CommandError::text_static("IOERR error or timeout connecting to the client")),
            Outcome::Broken { while_writing: true } => {
                Some(CommandError::text_static("IOERR error or timeout writing to target instance"))
            }
            Outcome::Broken { while_writing: false } => {
                Some(CommandError::text_static("IOERR error or timeout reading to target instance"))
            }
        }
    }
}

/// One conversation with a target.
#[derive(Debug, Default)]
pub struct Dialogue {
    awaited: VecDeque<Awaited>,
    /// AUTH or SELECT were refused: whatever becomes of the keys does not count.
    access_refusal: Option<Vec<u8>>,
    refusal: Option<Vec<u8>>,
    /// The places of the keys whose payloads have a version that the target does not accept.
    wrong_version: Vec<usize>,
    /// Keys that are there now, by their places.
    moved: Vec<usize>,
    has_heard_of_keys: bool,
    /// No key may be sent until SELECT has succeeded. The target would put it into another database.
    awaits_database: bool,
}

/// Which database a connection to a target has selected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Selection {
    /// It needs no SELECT for this one.
    Database(i64),
    /// It has this one, but gets a SELECT all the same, as from Redis: it is new, or the target has refused a key.
    Unconfirmed(i64),
    /// The target has refused a login or a SELECT, so it may have any.
    Unknown,
}

impl Dialogue {
    /// Begins on a connection with this selection; appends what is to be sent first.
    pub fn begin(order: &MoveOptions, selection: Selection, into: &mut Vec<u8>) -> Dialogue {
        let mut dialogue = Dialogue::default();
        if let Some(login) = &order.login {
            let words = [Some(&b"AUTH"[..]), login.user.as_deref(), Some(login.password.as_slice())];
            let words: Vec<&[u8]> = words.into_iter().flatten().collect();
            write_request(into, words.into_iter());
            dialogue.awaited.push_back(Awaited::Auth);
        }
        if selection != Selection::Database(order.db) {
            let number = order.db.to_string();
            write_request(into, [&b"SELECT"[..], number.as_bytes()].into_iter());
            dialogue.awaited.push_back(Awaited::Select);
            dialogue.awaits_database = selection != Selection::Unconfirmed(order.db);
        }
        dialogue
    }

    /// The RESTORE of the key at this place is being sent.
    pub fn expect_key(&mut self, place: usize) {
        self.awaited.push_back(Awaited::Restore(place));
    }

    /// A reply has come: its line, without the end. False when nobody has asked for it.
    pub fn heard(&mut self, line: &[u8]) -> bool {
        let Some(awaited) = self.awaited.pop_front() else { return false };
        // Whatever else answers at the target's port does not have the key.
        let refusal = (line != b"+OK").then(|| line.strip_prefix(b"-").unwrap_or(line));
        match awaited {
            Awaited::Auth | Awaited::Select => {
                if let Some(refusal) = refusal {
                    self.access_refusal.get_or_insert_with(|| refusal.to_vec());
                }
                if awaited == Awaited::Select && self.awaits_database {
                    self.refusal.clone_from(&self.access_refusal);
                    self.awaits_database = self.refusal.is_some();
                }
            }
            Awaited::Restore(place) => {
                self.has_heard_of_keys = true;
                match self.access_refusal.as_deref().or(refusal) {
                    Some(WRONG_VERSION) => self.wrong_version.push(place),
                    Some(refusal) => _ = self.refusal.get_or_insert_with(|| refusal.to_vec()),
                    None => self.moved.push(place),
                }
            }
        }
        true
    }

    /// Whether keys may be sent. If not, and everything is answered, none ever may.
    pub fn takes_keys(&self) -> bool {
        !self.awaits_database
    }

    /// Whether everything that was asked is answered.
    pub fn is_answered(&self) -> bool {
        self.awaited.is_empty()
    }

    /// The places of the keys that the target has acknowledged.
    pub fn acknowledged(&self) -> &[usize] {
        &self.moved
    }

    /// Returns the places of the keys that were refused for their version. They count as refused no more.
    pub fn take_wrong_version(&mut self) -> Vec<usize> {
        std::mem::take(&mut self.wrong_version)
    }

    /// Whether a key was spoken of: then the conversation is not begun anew.
    pub fn has_heard_of_keys(&self) -> bool {
        self.has_heard_of_keys
    }

    /// What the connection has selected now. `db` is the database that was asked for.
    pub fn selection(&self, db: i64) -> Selection {
        if self.access_refusal.is_some() {
            Selection::Unknown
        } else if self.refusal.is_some() || !self.wrong_version.is_empty() {
            Selection::Unconfirmed(db)
        } else {
            Selection::Database(db)
        }
    }

    /// The keys that have moved, and what it came to if the connection is in order (`None`) or has failed in this way.
    pub fn into_outcome(self, failure: Option<Outcome>) -> (Vec<usize>, Outcome) {
        let refusal = self.refusal.or_else(|| (!self.wrong_version.is_empty()).then(|| WRONG_VERSION.to_vec()));
        let outcome = refusal.map(Outcome::Refused).or(failure).unwrap_or(Outcome::Moved);
        (self.moved, outcome)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::key_locks::Login;

    fn order(login: Option<Login>) -> MoveOptions {
        let (host, port) = (b"h".to_vec(), b"1".to_vec());
        MoveOptions { host, port, db: 2, timeout_ms: 1, copies: false, replaces: false, login }
    }

    fn said(login: Option<Login>, selected_db: Option<i64>, keys: usize) -> (String, Dialogue) {
        let mut bytes = Vec::new();
        let mut dialogue = Dialogue::begin(
            &order(login),
            selected_db.map_or(Selection::Unconfirmed(0), Selection::Database),
            &mut bytes,
        );
        (0..keys).for_each(|place| dialogue.expect_key(place));
        (String::from_utf8(bytes).unwrap(), dialogue)
    }

    fn text(outcome: &Outcome) -> String {
        outcome.error().map_or("OK".to_owned(), |error| error.text().into_owned())
    }

    #[test]
    fn auth_and_select_are_said_where_they_are_needed() {
        let login =
            |user: Option<&str>| Some(Login { user: user.map(|u| u.as_bytes().to_vec()), password: b"p".to_vec() });
        assert_eq!(said(None, Some(2), 0).0, "");
        assert_eq!(said(None, None, 0).0, "*2\r\n$6\r\nSELECT\r\n$1\r\n2\r\n");
        assert_eq!(said(login(None), Some(2), 0).0, "*2\r\n$4\r\nAUTH\r\n$1\r\np\r\n");
        assert_eq!(said(login(Some("u")), Some(2), 0).0, "*3\r\n$4\r\nAUTH\r\n$1\r\nu\r\n$1\r\np\r\n");
    }

    #[test]
    fn what_is_acknowledged_has_moved_whatever_comes_of_the_rest() {
        let (_, mut dialogue) = said(None, Some(1), 3);
        assert!(!dialogue.has_heard_of_keys());
        for line in ["+OK", "+OK", "-BUSYKEY Target key name already exists.", "+OK"] {
            assert!(!dialogue.is_answered());
            assert!(dialogue.heard(line.as_bytes()));
        }
        assert!(dialogue.is_answered() && dialogue.has_heard_of_keys());
        assert_ne!(dialogue.selection(2), Selection::Database(2));
        assert!(!dialogue.heard(b"+OK"));
        let (moved, outcome) = dialogue.into_outcome(None);
        assert_eq!(moved, [0, 2]);
        let expected = "ERR Target instance replied with error: BUSYKEY Target key name already exists.";
        assert_eq!(text(&outcome), expected);
    }

    #[test]
    fn a_broken_connection_is_told_unless_the_target_has_refused_before() {
        let broken = || Some(Outcome::Broken { while_writing: false });
        let (_, mut dialogue) = said(None, Some(2), 2);
        dialogue.heard(b"+OK");
        let (moved, outcome) = dialogue.into_outcome(broken());
        assert_eq!((moved, text(&outcome).as_str()), (vec![0], "IOERR error or timeout reading to target instance"));
        let (_, mut dialogue) = said(None, Some(2), 2);
        dialogue.heard(b"-OOM command not allowed");
        let (moved, outcome) = dialogue.into_outcome(broken());
        let refused = "ERR Target instance replied with error: OOM command not allowed";
        assert_eq!((moved, text(&outcome).as_str()), (vec![], refused));
    }

    #[test]
    fn keys_wait_for_their_database() {
        for (line, takes_keys) in [("+OK", true), ("-ERR DB index is out of range", false)] {
            let (_, mut dialogue) = said(None, None, 0);
            assert!(!dialogue.takes_keys());
            dialogue.heard(line.as_bytes());
            assert_eq!(dialogue.takes_keys(), takes_keys);
            assert_eq!(dialogue.into_outcome(None).1 == Outcome::Moved, takes_keys);
        }
    }

    #[test]
    fn keys_do_not_count_where_access_was_refused() {
        let (_, mut dialogue) = said(Some(Login { user: None, password: b"x".to_vec() }), None, 1);
        for line in ["-WRONGPASS no", "-NOAUTH first", "+OK"] {
            assert!(dialogue.heard(line.as_bytes()));
        }
        let (moved, outcome) = dialogue.into_outcome(None);
        assert_eq!((moved, text(&outcome).as_str()), (vec![], "ERR Target instance replied with error: WRONGPASS no"));
    }
}
