//! What a request waits for before it begins, so that no request gets stuck half way on some core.
//!
//! A request that locks keys first stops all cores from pinning requests (`backlog`). A command of all cores first lets
//! slow turns of other cores end.

use std::collections::BTreeMap;

use super::CoreServer;
use super::message::Message;
use super::waits::Until;
use crate::base::client_ref::ClientRef;
use crate::engine::gate::Place;
use crate::engine::key_moves;
use crate::engine::spec::{CommandSpec, Flags};
use crate::resp::Args;

/// A core whose turn takes longer than this is slow.
const SLOW_TURN_US: u64 = 100_000;

/// The clients of one core that take a precaution.
#[derive(Default)]
pub struct Precautions {
    /// Those that may be locking keys.
    lockers: Vec<ClientRef>,
    /// By client id: the turns that began before this monotonic time must end.
    awaited_turns_us: BTreeMap<u64, (ClientRef, u64)>,
}

impl Precautions {
    /// Whether a client of this core may be locking keys on any core.
    #[inline]
    pub fn has_lockers(&self) -> bool {
        !self.lockers.is_empty()
    }
}

impl CoreServer {
    /// What a request that the gate has accepted for `place` must wait for, if anything. It passes the gate again then.
    #[inline]
    pub(super) fn precaution(
        &mut self,
        client: ClientRef,
        spec: &CommandSpec,
        args: &Args<'_>,
        place: Place,
    ) -> Option<Until> {
        match place {
            Place::Every => self.awaits_slow_core(client, spec).then_some(Until::NextTick),
            _ if key_moves::may_lock(spec, args) => self.announce_lock(client),
            _ => None,
        }
    }

    /// Stops the pinning of requests. The client must wait until those that are pinned already have their places in the order.
    #[cold]
    fn announce_lock(&mut self, client: ClientRef) -> Option<Until> {
        let is_needed = self.core.are_slots_spread() && !self.core.pause.is_at_barrier;
        if !is_needed || self.precautions.lockers.contains(&client) {
            return None;
        }
        self.precautions.lockers.push(client);
        self.mesh.order.show_obstacles(true, self.backlog.is_stalled());
        // The merge releases it when every core has sent what it had pinned without knowing of the obstacle.
        self.mesh.send(client.core, Message::ToMerge(Box::new(Message::CaughtUp(client))));
        Some(Until::MergeHasCaughtUp)
    }

    /// Whether a command of all cores must not begin, because one of them may be running a script that takes too long. The
    /// gate can refuse it as a whole once that is known. It does not wait for turns that begin later.
    #[cold]
    fn awaits_slow_core(&mut self, client: ClientRef, spec: &CommandSpec) -> bool {
        let slow_before_us = self.core.clock.monotonic_us().saturating_sub(SLOW_TURN_US);
        let waited = self.precautions.awaited_turns_us.remove(&client.id);
        let before_us = waited.map_or(slow_before_us, |(_, before_us)| before_us);
        let must_wait = !spec.flags.has(Flags::ALLOW_BUSY)
            && !self.core.pause.is_at_barrier
            && self.mesh.order.is_any_in_turn_since(before_us);
        if must_wait {
            self.precautions.awaited_turns_us.insert(client.id, (client, before_us));
        }
        must_wait
    }

    /// Forgets the clients whose requests have ended. Called with each tick, before it ends any waits.
    pub(super) fn end_precautions(&mut self) {
        let CoreServer { core, connections, precautions, .. } = self;
        let mut is_under_way = |client: ClientRef| {
            connections.of(core, client).is_some_and(|own| own.is_waiting || own.pending.has_running())
        };
        precautions.lockers.retain(|client| is_under_way(*client));
        precautions.awaited_turns_us.retain(|_, (client, _)| is_under_way(*client));
    }
}
