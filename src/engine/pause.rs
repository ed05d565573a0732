//! CLIENT PAUSE, and what the node holds by itself: until when which commands wait.

use crate::base::clock::UnixMillis;
use crate::base::verdict::Reason;

/// The pause of one core; every core has the same.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pause {
    until: Option<UnixMillis>,
    everything: bool,
    /// The node holds writes: it hands over to a replica, or ends.
    holds_writes: bool,
    /// Core 0 has not spoken with the cluster for a while.
    is_cut_off: bool,
    /// A slow core keeps the writes of this one from the replicas.
    awaits_log: bool,
    /// All cores stand between two requests, and one of them runs a request alone.
    pub is_at_barrier: bool,
}

impl Pause {
    /// Begins or extends a pause. A pause of everything is not weakened to writes by a second call, and the later
    /// end wins, as in Redis.
    pub fn begin(&mut self, until: UnixMillis, everything: bool, now: UnixMillis) {
        let running = self.until.filter(|end| *end > now);
        self.everything = everything || (running.is_some() && self.everything);
        self.until = Some(running.map_or(until, |end| end.max(until)));
    }

    pub fn end(&mut self) {
        *self = Pause { until: None, everything: false, ..*self };
    }

    /// The node holds writes by itself, or does no more. True when that is a change.
    pub fn hold_writes(&mut self, holds_writes: bool) -> bool {
        std::mem::replace(&mut self.holds_writes, holds_writes) != holds_writes
    }

    /// What is written while this is so would be lost if a replica took over.
    pub fn cut_off(&mut self, is_cut_off: bool) {
        self.is_cut_off = is_cut_off;
    }

    pub fn is_cut_off(&self) -> bool {
        self.is_cut_off
    }

    /// Lets writes wait until the log can take them, or ends that. Returns true if this is a change.
    pub fn await_log(&mut self, awaits_log: bool) -> bool {
        std::mem::replace(&mut self.awaits_log, awaits_log) != awaits_log
    }

    pub fn awaits_log(&self) -> bool {
        self.awaits_log
    }

    /// Whether the node does no more writes: it hands over to a replica, or ends.
    pub fn holds_all_writes(&self) -> bool {
        self.holds_writes
    }

    /// Until when anything waits.
    pub fn until(&self, now: UnixMillis) -> Option<UnixMillis> {
        if self.is_of_node() {
            return Some(UnixMillis(i64::MAX));
        }
        self.until.filter(|end| *end > now)
    }

    /// The milliseconds that CLIENT PAUSE still lasts.
    pub fn client_pause_left_ms(&self, now: UnixMillis) -> Option<i64> {
        self.until.filter(|end| *end > now).map(|end| end.since(now))
    }

    /// Whether CLIENT PAUSE is in force. In either mode the data must not change.
    #[inline]
    pub fn is_by_client(&self, now: UnixMillis) -> bool {
        self.until.is_some_and(|end| end > now)
    }

    /// Whether the node holds writes by itself.
    pub fn is_of_node(&self) -> bool {
        self.holds_writes || self.is_cut_off || self.awaits_log
    }

    /// Does a command wait? `writes`: it may change data or be propagated.
    #[inline]
    pub fn holds(&self, writes: bool, now: UnixMillis) -> bool {
        (self.is_cut_off || self.awaits_log) && writes || self.holds_late(writes, now)
    }

    /// Why [`Pause::holds`] is true, if it is.
    pub fn reason(&self, writes: bool, now: UnixMillis) -> Option<Reason> {
        self.holds(writes, now).then(|| match () {
            () if self.is_by_client(now) => Reason::Paused,
            () if self.holds_writes => Reason::Handover,
            () => Reason::CutOff,
        })
    }

    /// The same for what has passed the gate before: a core that is cut off ends what it has begun.
    pub fn holds_late(&self, writes: bool, now: UnixMillis) -> bool {
        self.holds_writes && writes || self.is_by_client(now) && (self.everything || writes)
    }
}
