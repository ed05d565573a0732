//! Pinned requests that cannot run when their turn has come (`net::connection::lane`).
//!
//! Other cores have run earlier or later requests of the same connection, or other parts of the same request. So such a
//! request keeps its place in the order: no later request uses this core's keys before it, and the watermark stays below
//! it. That is rare: no core pins requests while a script is suspended, or from before keys are locked (`precautions`).

use std::collections::VecDeque;

use super::CoreServer;
use super::work::Work;
use crate::base::hash::HashSet;
use crate::base::timestamp::{PartOf, Timestamp};
use crate::engine::core::Core;
use crate::engine::gate::late;
use crate::engine::search::views;

/// A pinned request, and its place in the order.
pub struct Pinned {
    pub work: Work,
    pub timestamp: Timestamp,
    pub part_of: Option<PartOf>,
}

impl Pinned {
    /// Whether it must not get BUSY, because other cores carry out the rest of its request, or later writes of its pipeline.
    fn is_bound(&self) -> bool {
        self.part_of == Some(PartOf::Transaction) || self.work.may_write()
    }
}

/// The pinned requests that wait on one core, in their order.
pub struct Backlog {
    queue: VecDeque<Pinned>,
    /// The ids of the clients that have added to the queue since it was last empty.
    clients: HashSet<u64>,
    /// The number of the suspended script, if that is pinned.
    script_ns: Option<u64>,
    /// The number before those of all these requests. `u64::MAX` if there are none.
    limit_ns: u64,
    /// The core's place in the order, to which it returns when it has run them.
    pub place_ns: u64,
}

impl Default for Backlog {
    fn default() -> Backlog {
        Backlog {
            queue: VecDeque::new(),
            clients: HashSet::default(),
            script_ns: None,
            limit_ns: u64::MAX,
            place_ns: 0,
        }
    }
}

impl Backlog {
    #[inline]
    pub fn limit_ns(&self) -> u64 {
        self.limit_ns
    }

    #[inline]
    pub fn is_stalled(&self) -> bool {
        self.limit_ns != u64::MAX
    }

    /// Lets work wait at its place in the order.
    pub fn push(&mut self, core: &mut Core, mut pinned: Pinned) {
        pinned.work.prepare_to_wait(core);
        self.clients.insert(pinned.work.client().id);
        self.queue.push_back(pinned);
        self.update_limit();
    }

    /// Keeps the place of a pinned request if its script has just been suspended.
    #[inline]
    pub fn note_pinned_script(&mut self, core: &Core, ns: u64) {
        if core.scripting.parked.has_parked_script() {
            self.script_ns = Some(ns);
            self.update_limit();
        }
    }

    fn update_limit(&mut self) {
        if self.queue.is_empty() {
            self.clients = HashSet::default();
        }
        let first_ns = self.script_ns.or(self.queue.front().map(|first| first.timestamp.ns));
        self.limit_ns = first_ns.map_or(u64::MAX, |first_ns| first_ns - 1);
    }
}

impl CoreServer {
    /// Runs or refuses a pinned request, or puts it into the backlog.
    pub(super) fn admit_pinned(&mut self, pinned: Pinned) {
        let client_id = pinned.work.client().id;
        let must_wait = match self.core.is_under_script() {
            true if self.core.scripting.parked.holds_requests() => true,
            // The others get BUSY.
            true => {
                pinned.is_bound()
                    || self.backlog.clients.contains(&client_id)
                    || self.core.scripting.parked.is_busy_with(self.core.view.id, client_id)
            }
            false => self.backlog.is_stalled() || pinned.work.is_locked(&self.core),
        };
        if !must_wait {
            return self.run_pinned(pinned);
        }
        self.backlog.push(&mut self.core, pinned);
    }

    /// Runs the backlog as far as it need not wait any more. This must follow the end of a script or of a lock at once.
    #[inline(always)]
    pub(super) fn run_backlog(&mut self) {
        if self.core.is_under_script() {
            return;
        }
        views::pass_deferred(&mut self.core, self.backlog.is_stalled());
        if self.backlog.is_stalled() {
            self.drain_backlog();
            views::pass_deferred(&mut self.core, self.backlog.is_stalled());
        }
    }

    #[cold]
    fn drain_backlog(&mut self) {
        self.backlog.script_ns = None;
        while let Some(first) =
            self.backlog.queue.pop_front_if(|first| !(self.core.is_under_script() || first.work.is_locked(&self.core)))
        {
            let ns = first.timestamp.ns;
            self.backlog.limit_ns = u64::MAX;
            self.core.begin_requests();
            // It has waited for slow work.
            self.core.time.pass(self.core.time.clock.unix());
            self.enter_time(ns, true);
            self.enter(first.timestamp, first.part_of);
            self.run_pinned(first);
            if self.backlog.queue.front().is_none_or(|next| next.timestamp.ns != ns) {
                self.end_parts(ns);
            }
        }
        self.backlog.update_limit();
        self.enter_place(self.backlog.place_ns, false);
    }

    fn run_pinned(&mut self, pinned: Pinned) {
        let verdict = match &pinned.work {
            Work::Call { call, .. } if pinned.is_bound() => match pinned.part_of {
                Some(_) => late::judge_bound_part(&self.core, &call.as_call()),
                None => late::judge_bound_call(&self.core, &call.as_call()),
            },
            Work::Exec { exec, .. } if pinned.is_bound() => late::judge_bound_transaction(&self.core, exec),
            work => work.judge(&self.core),
        };
        let had_script = self.core.scripting.parked.has_parked_script();
        self.run_judged(pinned.work, verdict);
        if !had_script {
            self.backlog.note_pinned_script(&self.core, pinned.timestamp.ns);
        }
    }

    /// This core has run its parts of the request with this number. Blocked clients may be served now.
    #[inline]
    pub(super) fn end_parts(&mut self, ns: u64) {
        self.enter(Timestamp::after(ns), None);
        self.carry_out_effects();
        self.core.advance_clock();
    }
}
