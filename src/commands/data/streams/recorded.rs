//! How the journal tells of what groups were given: an XCLAIM for each entry, which makes its pending entry what it came to
//! whatever was there before, and XGROUP SETID if the group has moved: XCLAIM cannot say how many entries it has read.
//!
//! As in Redis, replicas and files do not learn of a consumer without entries, or of a read of a consumer's history.
//! The target of a slot migration does, because its stream replaces this one.
//!
//! Handlers collect while they have the stream in hand, and record when they have let go of it.

use crate::config::NotifyFlags;
use crate::engine::context::DataContext;
use crate::keyspace::listpack::Digits;
use crate::keyspace::stream::{Group, IdText, Pending, StreamId};

/// Changes of a group that are to be recorded; none while the journal is off.
pub(super) struct Recorded {
    claims: Option<Vec<Claim>>,
    /// The group's place, if it has moved.
    place: Option<GroupProgress>,
}

/// A pending entry.
struct Claim {
    id: Vec<u8>,
    /// `None` for a released entry. It is recorded only when it is dropped because the stream no longer has it.
    consumer: Option<Vec<u8>>,
    delivered_ms: i64,
    deliveries: i64,
    last_id: StreamId,
}

/// How far a group has read.
#[derive(Clone, Copy)]
struct GroupProgress {
    last_id: StreamId,
    entries_read: Option<i64>,
}

impl Recorded {
    pub(super) fn new(journals: bool) -> Recorded {
        Recorded { claims: journals.then(Vec::new), place: None }
    }

    /// Notes what is known of a pending entry, by its id as the client wrote it.
    pub(super) fn claim(&mut self, id: &[u8], group: &Group, pending: &Pending) {
        let Some(claims) = &mut self.claims else { return };
        claims.push(Claim {
            id: id.to_vec(),
            consumer: (!pending.is_released()).then(|| group.owner_name(pending).to_vec()),
            delivered_ms: pending.delivered_ms,
            deliveries: pending.deliveries,
            last_id: group.last_id,
        });
    }

    /// As [`Recorded::claim`], for an entry as it stands in the group.
    pub(super) fn claim_of(&mut self, id: StreamId, group: &Group) {
        if self.claims.is_some()
            && let Some(pending) = group.pending().get(&id)
        {
            self.claim(id.format(&mut IdText::new()), group, pending);
        }
    }

    /// Notes how far the group has read.
    pub(super) fn place_of(&mut self, group: &Group) {
        self.place = Some(GroupProgress { last_id: group.last_id, entries_read: group.entries_read });
    }

    /// Records all of it in place of the request.
    pub(super) fn record(self, cx: &mut DataContext<'_>, key: &[u8], group: &[u8]) {
        cx.journal_nothing();
        let Some(claims) = self.claims else { return };
        claims.iter().for_each(|claim| claim.record(key, group, |words| cx.journal_as(words)));
        if let Some(GroupProgress { last_id, entries_read }) = self.place {
            let mut text = IdText::new();
            let words: [&[u8]; 6] = [b"XGROUP", b"SETID", key, group, last_id.format(&mut text), b"ENTRIESREAD"];
            // A value from Redis may have a count that has overflowed, which no command accepts.
            cx.journal_as_number(&words, entries_read.filter(|&count| count >= 0).unwrap_or(-1));
        }
    }

    /// Like [`Recorded::record`], for the targets of slot migrations alone.
    pub(super) fn record_for_taps(self, cx: &mut DataContext<'_>, key: &[u8], group: &[u8]) {
        cx.journal_nothing();
        self.claims.iter().flatten().for_each(|claim| claim.record(key, group, |words| cx.journal_for_taps(words)));
    }
}

/// Tells subscribers and the targets of slot migrations of a consumer that a read or a claim has created.
pub(super) fn announce_consumer(cx: &mut DataContext<'_>, key: &[u8], group: &[u8], consumer: &[u8]) {
    cx.notify(NotifyFlags::STREAM, "xgroup-createconsumer", key);
    cx.journal_for_taps(&[b"XGROUP", b"CREATECONSUMER", key, group, consumer]);
}

impl Claim {
    fn record(&self, key: &[u8], group: &[u8], journal: impl FnOnce(&[&[u8]])) {
        let Some(consumer) = &self.consumer else { return journal(&[b"XACK", key, group, &self.id]) };
        let (mut time, mut count, mut last_id) = (Digits::new(), Digits::new(), IdText::new());
        journal(&[
            b"XCLAIM",
            key,
            group,
            consumer,
            b"0",
            &self.id,
            b"TIME",
            time.format(self.delivered_ms).as_bytes(),
            b"RETRYCOUNT",
            count.format(self.deliveries).as_bytes(),
            b"FORCE",
            b"JUSTID",
            b"LASTID",
            self.last_id.format(&mut last_id),
        ]);
    }
}
