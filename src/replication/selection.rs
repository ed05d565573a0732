//! SELECT in a log that several cores feed.
//!
//! A core does not know what the others have selected, so all that it sends begins with SELECT. Core 0 leaves that out
//! if the database is selected already. Replicas then get the stream that a single core would write.

use super::state::Replication;
use crate::base::number::parse_i64;
use crate::resp::write_request;

const MULTI: &[u8] = b"*1\r\n$5\r\nMULTI\r\n";
const SELECT: &[u8] = b"*2\r\n$6\r\nSELECT\r\n$";

/// The databases of the units that a core sends at once.
#[derive(Clone, Copy, Debug)]
pub struct Selection {
    /// The first database, and whether MULTI stands before its SELECT.
    first: Option<(i64, bool)>,
    /// The database that is selected after the units, if it is known.
    last_db: Option<u16>,
}

/// What is selected at the end of the log. It holds only in this term and until the next cut, whose replicas have
/// selected nothing.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Selected {
    db: i64,
    term: u64,
    cut: u64,
}

impl Selection {
    /// Removes SELECT, or MULTI and SELECT, from the start of `units`.
    pub fn split_off(units: &mut &[u8], last_db: Option<u16>) -> Selection {
        let after_multi = units.strip_prefix(MULTI);
        let first = after_multi.unwrap_or(units).strip_prefix(SELECT).and_then(|argument| {
            let mut lines = argument.splitn(3, |byte| *byte == b'\n');
            let db = parse_i64(lines.nth(1)?.trim_ascii_end())?;
            *units = lines.next()?;
            Some((db, after_multi.is_some()))
        });
        Selection { first, last_db }
    }
}

impl Replication {
    /// Gives the log what must stand before the next units of `core`. With `None`, these are complete as they are.
    pub fn select(&mut self, core: usize, selection: Option<Selection>) {
        let Some(Selection { first, last_db }) = selection else { return self.selected = None };
        let (term, cut) = (self.term, self.intake.last_ended_cut());
        let selected = |db: i64| cut.map(|cut| Selected { db, term, cut });
        if let Some((db, has_multi)) = first {
            let mut bytes = if has_multi { MULTI.to_vec() } else { Vec::new() };
            if self.selected.is_none() || self.selected != selected(db) {
                write_request(&mut bytes, [&b"SELECT"[..], db.to_string().as_bytes()].into_iter());
            }
            if !bytes.is_empty() {
                self.intake.put(&mut self.log, core, &bytes[..]);
            }
        }
        self.selected = last_db.map(i64::from).and_then(selected);
    }
}
