//! Why writers wait now. A *stall* is a [`Guard`] that holds writers for as long as some state lasts. A feature reports its own
//! here, and the gate, the server and INFO ask here.
//!
//! | Kind | Who waits | Stalls |
//! |---|---|---|
//! | Hold | Writes, before they run | The rows of `holds` |
//! | Slowdown | A client that has just written (`runtime::server::writers`) | `Merge`, `Replica`, `SyncThrottle`, `Search` |
//! | Some keys | Writes to these keys | `Migration`, `Snapshot` |
//! | Large work | What finds no room in the line (`memory::line`) | `WorkMemory` |
//!
//! A stall ends by itself. For states in which writes are refused instead, such as a failed disk, see `rules`.

use super::holds::{BY_ENTRY, Entry, HOLDS, Hold, Kind, guards_of};
use super::view::NodeView;
use crate::base::clock::{Clock, UnixMillis};
use crate::base::guards::{Guard, GuardSet};
use crate::base::verdict::Reason;
use crate::keyspace::{Keyspace, search};

const PAUSES: GuardSet = guards_of(Entry::Client, Some(Kind::Pause));
const NO_ROOM: GuardSet = guards_of(Entry::Client, Some(Kind::NoRoom));
const THROTTLES: GuardSet = GuardSet::NONE.with(Guard::Replica).with(Guard::SyncThrottle);
/// These concern only a core whose records go to core 0.
const OF_RECORDS: GuardSet = THROTTLES.with(Guard::Merge);

/// The stalls of one core.
#[derive(Clone, Copy, Debug, Default)]
pub struct Stalls {
    /// Those that have been reported. [`Stalls::present`] adds those that follow from the time or from the keys.
    reported: GuardSet,
    /// Those of `NO_ROOM` that `reported` had at the last [`Stalls::update`]. It changes only between requests of the slow path, so
    /// that the fast path and the gate agree.
    without_room: GuardSet,
    client_pause_end: Option<UnixMillis>,
    pauses_reads: bool,
    /// Replies have waited long for the in-sync set.
    is_commit_overdue: bool,
    /// Since when the file of any core is behind, in monotonic microseconds.
    disk_behind_since_us: Option<u64>,
}

impl Stalls {
    /// Reports that a stall has begun or ended. Returns true if this is a change.
    ///
    /// # Panics
    /// The stall is one that only [`Stalls::present`] knows.
    #[inline]
    pub fn set(&mut self, stall: Guard, is_on: bool) -> bool {
        let was_on = self.has(stall);
        self.reported.set(stall, is_on);
        was_on != is_on
    }

    /// Whether a stall has been reported. Panics like [`Stalls::set`].
    #[inline]
    pub fn has(&self, stall: Guard) -> bool {
        assert!(!matches!(stall, Guard::ClientPause | Guard::Search | Guard::Migration | Guard::Snapshot));
        self.reported.has(stall)
    }

    /// Admits a write that comes by this entry. `is_concerned` says whether the work counts as a write for a kind of hold.
    ///
    /// # Errors
    /// The first hold that makes it wait.
    #[inline]
    pub fn admit(
        &self,
        entry: Entry,
        now: UnixMillis,
        is_concerned: impl Fn(Kind) -> bool,
    ) -> Result<(), &'static Hold> {
        let mut raised = self.reported.common(PAUSES);
        raised.extend(self.without_room);
        raised.set(Guard::ClientPause, self.is_paused_by_client(now));
        let raised = raised.common(BY_ENTRY[entry as usize]);
        if raised.is_empty() {
            return Ok(());
        }
        std::hint::cold_path();
        HOLDS.iter().find(|hold| raised.has(hold.guard) && is_concerned(hold.kind)).map_or(Ok(()), Err)
    }

    /// The guard of the first hold of this kind for a write that comes by this entry.
    #[inline]
    pub fn holder(&self, entry: Entry, kind: Kind, now: UnixMillis) -> Option<Guard> {
        self.admit(entry, now, |of_hold| of_hold == kind).err().map(|hold| hold.guard)
    }

    /// Whether writes wait at the gate for the disk, for compression or for memory.
    #[inline]
    pub fn lacks_room(&self) -> bool {
        !self.without_room.is_empty()
    }

    /// Whether writes are limited for a replica.
    #[inline]
    pub fn is_throttled(&self) -> bool {
        self.reported.has_any(THROTTLES)
    }

    /// Whether the merge or a replica may slow down a client whose records go to core 0.
    #[inline]
    pub fn slows_records(&self) -> bool {
        self.reported.has_any(OF_RECORDS)
    }

    /// Whether replies have waited long for the in-sync set.
    pub fn is_commit_overdue(&self) -> bool {
        self.is_commit_overdue
    }

    /// Reports that. Only the server's held output knows.
    #[inline]
    pub fn set_commit_overdue(&mut self, is_overdue: bool) {
        self.is_commit_overdue = is_overdue;
    }

    /// Begins or extends CLIENT PAUSE. A second call does not free the reads, and the later end wins, as in Redis.
    pub fn pause_clients(&mut self, until: UnixMillis, pauses_reads: bool, now: UnixMillis) {
        let running = self.client_pause_end.filter(|end| *end > now);
        self.pauses_reads = pauses_reads || running.is_some() && self.pauses_reads;
        self.client_pause_end = Some(running.map_or(until, |end| end.max(until)));
    }

    /// Takes over the CLIENT PAUSE of another core.
    pub fn adopt_client_pause(&mut self, other: &Stalls) {
        self.client_pause_end = other.client_pause_end;
        self.pauses_reads = other.pauses_reads;
    }

    pub fn unpause_clients(&mut self) {
        self.client_pause_end = None;
    }

    /// The milliseconds that CLIENT PAUSE still lasts.
    pub fn client_pause_left_ms(&self, now: UnixMillis) -> Option<i64> {
        self.client_pause_end.filter(|end| *end > now).map(|end| end.since(now))
    }

    /// Whether CLIENT PAUSE is in force.
    #[inline]
    pub fn is_paused_by_client(&self, now: UnixMillis) -> bool {
        self.client_pause_end.is_some_and(|end| end > now)
    }

    /// Whether any pause is in force. The data must not change then.
    #[inline]
    pub fn is_paused(&self, now: UnixMillis) -> bool {
        self.reported.has_any(PAUSES) || self.is_paused_by_client(now)
    }

    /// Whether a pause holds a request at the gate. With `writes`, the request may change data or be replicated.
    pub fn pauses(&self, writes: bool, now: UnixMillis) -> bool {
        if writes { self.is_paused(now) } else { self.pauses_late(false, now) }
    }

    /// Whether a pause holds a request that has passed the gate before.
    pub fn pauses_late(&self, writes: bool, now: UnixMillis) -> bool {
        let holder = self.holder(Entry::Late, Kind::Pause, now);
        holder.is_some_and(|guard| writes || guard == Guard::ClientPause && self.pauses_reads)
    }

    /// What the node's verdict says of the pause that holds reads, or with `writes` writes.
    pub fn pause_reason(&self, writes: bool, now: UnixMillis) -> Option<Reason> {
        self.pauses(writes, now).then(|| match () {
            () if self.is_paused_by_client(now) => Reason::Paused,
            () if self.has(Guard::Handover) => Reason::Handover,
            () => Reason::CutOff,
        })
    }

    /// All stalls of this core.
    pub fn present(&self, view: &NodeView, clock: &Clock, keyspace: &Keyspace) -> GuardSet {
        let mut stalls = self.reported;
        stalls.set(Guard::ClientPause, self.is_paused_by_client(clock.unix()));
        stalls.set(Guard::Search, search::is_behind(keyspace));
        stalls.set(Guard::Migration, view.migration.held.is_some());
        stalls.set(Guard::Snapshot, keyspace.is_snapshot_awaited());
        stalls
    }

    /// The guard for which a request waits that a pause, a migration or a brief load holds.
    pub fn pausing_guard(&self, view: &NodeView, clock: &Clock) -> Guard {
        let otherwise = if view.disk.loading { Guard::Loading } else { Guard::Migration };
        self.holder(Entry::Client, Kind::Pause, clock.unix()).unwrap_or(otherwise)
    }

    /// Whether a pause or a migration may make requests wait at the gate.
    #[inline]
    pub fn has_pause_or_migration(&self, view: &NodeView, clock: &Clock) -> bool {
        self.is_paused(clock.unix()) || view.migration.held.is_some()
    }

    /// Whether the requests that a pause holds are dropped when their client closes. That is so for the long pauses: a primary
    /// that is cut off from the other nodes, and CLIENT PAUSE unless the node itself makes requests wait too.
    pub fn drops_abandoned_requests(&self, view: &NodeView, clock: &Clock) -> bool {
        let is_held = self.reported.has_any(PAUSES) || view.migration.held.is_some();
        view.cluster.is_cut_off || self.is_paused_by_client(clock.unix()) && !is_held
    }

    /// For how long the disk has been behind without a break, in microseconds.
    pub fn disk_behind_us(&self, clock: &Clock) -> u64 {
        self.disk_behind_since_us.map_or(0, |since_us| clock.monotonic_us().saturating_sub(since_us))
    }

    /// Notes whether the file of any core is behind.
    #[inline]
    pub(super) fn follow_disk(&mut self, is_behind: bool, clock: &Clock) {
        let since_us = &mut self.disk_behind_since_us;
        *since_us = is_behind.then(|| since_us.unwrap_or(clock.monotonic_us()));
    }

    /// Decides whether the writes that come next have room.
    #[inline]
    pub(super) fn update(&mut self, view: &NodeView, is_budget_spent: bool) {
        self.set(Guard::Disk, (is_budget_spent || self.disk_behind_since_us.is_some()) && view.disk.refusal.is_none());
        self.without_room = self.reported.common(NO_ROOM);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_entry_waits_for_the_holds_of_its_column() {
        use Entry::{Background, Client, Import, Late, Stream};
        for (guard, held) in [
            (Guard::CutOff, &[Client][..]),
            (Guard::Handover, &[Client, Late]),
            (Guard::Compression, &[Client, Late, Import]),
            (Guard::FullContainer, &[Client, Late, Stream, Import, Background]),
        ] {
            let mut stalls = Stalls::default();
            stalls.set(guard, true);
            stalls.without_room = stalls.reported.common(NO_ROOM);
            for entry in [Client, Late, Stream, Import, Background] {
                let holder = stalls.admit(entry, UnixMillis(0), |_| true).err().map(|hold| hold.guard);
                assert_eq!(holder, held.contains(&entry).then_some(guard), "{guard:?}, {entry:?}");
                assert!(stalls.admit(entry, UnixMillis(0), |_| false).is_ok());
            }
        }
    }

    #[test]
    fn stalls_begin_and_end_one_by_one() {
        let mut stalls = Stalls::default();
        assert_eq!(stalls.reported.to_string(), "none");
        assert!(stalls.set(Guard::Replica, true) && stalls.set(Guard::CutOff, true));
        assert!(!stalls.set(Guard::CutOff, true));
        stalls.unpause_clients();
        assert_eq!(stalls.reported.to_string(), "cut_off,replica");
        assert!(stalls.is_paused(UnixMillis(0)) && !stalls.pauses_late(true, UnixMillis(0)));
        assert!(stalls.set(Guard::CutOff, false));
        assert!(stalls.slows_records() && !stalls.is_paused(UnixMillis(0)));
    }
}
