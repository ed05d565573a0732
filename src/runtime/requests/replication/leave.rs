//! The end of a node: for `shutdown-timeout` at most it waits until keys that MIGRATE moves have arrived, then until its replicas have
//! everything. Writes wait only for the replicas.

use crate::commands::server::shutdown;
use crate::persistence::saving::ShutdownOptions;
use crate::replication::state::Hold;
use crate::runtime::requests::Requests;
use crate::runtime::requests::snapshots::Waiting;

/// A node that is to end when no keys move and its replicas have all; core 0's.
pub(super) struct Leaving {
    options: ShutdownOptions,
    waiting: Vec<Waiting>,
    deadline_ms: u64,
    /// Until when keys may move where there are replicas, for which the rest of the time is.
    moves_end_ms: u64,
    /// Up to where replicas are to have everything; none while something may still be written.
    place: Option<u64>,
    /// The wait is over.
    is_over: bool,
}

impl Requests {
    /// SHUTDOWN waits for keys that move, and for replicas that have not everything (core 0). Gives back who waits for the end when there is
    /// nothing to wait for.
    #[expect(clippy::option_option, reason = "who waits, if anybody; unless it is kept")]
    pub(in crate::runtime::requests) fn wait_before_end(
        &mut self,
        options: ShutdownOptions,
        waiting: Option<Waiting>,
    ) -> Option<Option<Waiting>> {
        if let Some(leaving) = &mut self.replicating.leaving {
            if options.now || leaving.is_over {
                return Some(waiting);
            }
            leaving.waiting.extend(waiting);
            return None;
        }
        let (now_ms, timeout_s) = (self.core.clock.monotonic_us() / 1000, self.core.config.shutdown_timeout);
        if options.now || timeout_s == 0 || self.core.node().replication.upstream.is_some() {
            return Some(waiting);
        }
        let leaves_by = self.core.clock.unix().plus(i64::from(timeout_s) * 1000);
        self.core.node().replication.leaves_by = Some(leaves_by);
        self.core.node().persistence.saving.set_shutting_down(true);
        self.replicating.leaving = Some(Leaving {
            options,
            waiting: waiting.into_iter().collect(),
            deadline_ms: now_ms + u64::from(timeout_s) * 1000,
            moves_end_ms: now_ms + u64::from(timeout_s) * 500,
            place: None,
            is_over: false,
        });
        self.hold_writes(Hold::Leaving);
        None
    }

    /// No keys move any more (core 0). Returns whether writes are to wait now; the node ends at once if it has no replicas.
    pub(super) fn leaves_replicas(&mut self) -> bool {
        // What other cores have acknowledged may still be on its way to the log: how far a replica is says nothing yet.
        if !self.core.node().replication.replicas.list.is_empty() {
            return true;
        }
        self.leave_when_replicas_follow();
        self.leave_if_replicas_follow();
        false
    }

    /// All cores have stopped writing, and the log has what they have written (core 0).
    pub(super) fn leave_when_replicas_follow(&mut self) {
        let replication = &self.core.node().replication;
        let place = replication.place_of_data();
        if replication.replicas.behind(place).next().is_some() {
            tracing::info!("Waiting for replicas before shutting down.");
            self.replicating.asks_acks = true;
        }
        if let Some(leaving) = &mut self.replicating.leaving {
            leaving.place = Some(place);
        }
    }

    /// Ends the node if its replicas have all, or have had their time (core 0).
    pub(super) fn leave_if_replicas_follow(&mut self) {
        let now_ms = self.core.clock.monotonic_us() / 1000;
        let has_replicas = self.core.node.as_ref().is_some_and(|node| !node.replication.replicas.list.is_empty());
        let Some(leaving) = self.replicating.leaving.as_ref().filter(|leaving| !leaving.is_over) else { return };
        let moves_end_ms = if has_replicas { leaving.moves_end_ms } else { leaving.deadline_ms };
        let is_late = leaving.place.is_none() && now_ms >= moves_end_ms;
        if is_late && self.awaits_end_of_moves(Hold::Leaving) {
            return self.hold_writes_now(Hold::Leaving);
        }
        let (deadline_ms, options, place) = (leaving.deadline_ms, leaving.options, leaving.place);
        if place.is_none() && now_ms < deadline_ms {
            return;
        }
        let replication = &self.core.node().replication;
        let place = place.unwrap_or_else(|| replication.place_of_data());
        let lagging: Vec<String> = replication
            .replicas
            .behind(place)
            .map(|replica| {
                format!(
                    "Lagging replica {} reported offset {} behind master",
                    replica.name(),
                    place.saturating_sub(replica.acked)
                )
            })
            .collect();
        if !lagging.is_empty() && now_ms < deadline_ms {
            return;
        }
        lagging.iter().for_each(|line| tracing::warn!("{line}"));
        let count = self.core.node().replication.replicas.list.len();
        if count > 0 {
            tracing::info!("{} of {count} replicas are in sync when shutting down.", count - lagging.len());
        }
        // Meanwhile append-only files may have been asked for.
        if !shutdown::may_end(&mut self.core, options) {
            return self.call_shutdown_off();
        }
        let Some(leaving) = &mut self.replicating.leaving else { return };
        leaving.is_over = true;
        let mut waiting = std::mem::take(&mut leaving.waiting).into_iter();
        self.shut_down(options, waiting.next());
        waiting.for_each(|waiting| self.shut_down(options, Some(waiting)));
    }

    /// The node does not end after all: writes go on (core 0).
    pub(in crate::runtime::requests) fn stay(&mut self) {
        let Some(leaving) = self.replicating.leaving.take() else { return };
        self.core.node().persistence.saving.set_shutting_down(false);
        self.core.node().replication.leaves_by = None;
        self.release_writes(Hold::Leaving);
        self.answer_all_with_shutdown_error(leaving.waiting);
    }
}
