//! A step: an event or an order, then what follows from it, then what the caller must do.

use super::data::{Circumstances, Report};
use super::event::Event;
use super::invariants::{self, Floor};
use super::{Action, Machine, Now, consensus, failover, group, in_sync, ownership, peers, storing};
use crate::base::assertions::test_assert;
use crate::cluster::state::Health;

/// What the caller must do after a step.
#[derive(Debug)]
#[must_use]
pub struct Ready {
    /// nodes.conf must be written first, and the actions stay in the machine until then. The caller reports the outcome
    /// with [`Machine::saved`] or [`Machine::not_saved`], and then asks [`Machine::ready`] again.
    pub must_save: bool,
    /// The view by which the cores route requests is out of date. It stays so until [`Machine::take_unpublished`].
    pub is_unpublished: bool,
    /// What to send and to do, in order.
    pub actions: Vec<Action>,
}

impl Machine {
    /// Handles one event as a whole step.
    pub fn step(&mut self, now: Now, event: Event<'_>) -> Ready {
        self.step_with(now, |machine, now| machine.handle(now, event)).1
    }

    /// A step of several events, or of an order with a result.
    pub fn step_with<T>(&mut self, now: Now, act: impl FnOnce(&mut Machine, Now) -> T) -> (T, Ready) {
        let before = Floor::of(&self.state);
        let outcome = act(self, now);
        settle(self, now);
        test_assert!(invariants::violation(self, before).is_none(), "{:?}", invariants::violation(self, before));
        (outcome, self.ready())
    }

    /// What is left to do. A step returns this by itself; after an order or a save, the caller asks for it.
    pub fn ready(&mut self) -> Ready {
        let must_save = self.storing.must_save();
        let actions = if must_save { Vec::new() } else { self.outbox.take_actions() };
        Ready { must_save, is_unpublished: self.outbox.is_unpublished, actions }
    }
}

/// Draws the conclusions of a step. It follows every event, before the actions are taken.
pub(super) fn settle(machine: &mut Machine, now: Now) {
    group::note_starting_role(machine);
    storing::ping_stored_members(machine, now);
    failover::tend_manual_failover(machine, now);
    failover::tend_election(machine, now);
    in_sync::tend_sync(machine, now);
    group::follow_primary_of_group(machine, now);
    storing::step_down_without_disk(machine, now);
    ownership::drop_lost_slots(&mut machine.ownership_scope());
    ownership::follow_primary(&mut machine.ownership_scope());
    consensus::report_new_map(machine);
    let is_handing_over = machine.state.is_in_group() && machine.failover.is_about_to_leave(&machine.state);
    if std::mem::replace(&mut machine.state.outlook.is_handing_over, is_handing_over) != is_handing_over {
        (machine.outbox.has_news, machine.outbox.is_unpublished) = (true, true);
    }
    if machine.outbox.is_unpublished {
        ownership::report_open_slots(&mut machine.ownership_scope());
    }
    if std::mem::take(&mut machine.outbox.is_unjudged) && machine.state.evaluate(now.ms) {
        machine.outbox.is_unpublished = true;
        // The other members of a group send clients here, or stop doing so.
        machine.outbox.has_news |= machine.state.is_in_group();
    }
    if std::mem::take(&mut machine.outbox.has_news) {
        peers::broadcast_pong(machine, |_, _| true);
    }
}

/// What this node says of its data.
pub(super) fn report(machine: &Machine) -> Report {
    let Machine { state, data, failover, peers, .. } = machine;
    let (is_leaving, has_lost_data) = (failover.is_leaving(), failover.has_lost_data(state));
    data.report(
        state,
        Circumstances { is_leaving, has_lost_data, has_seen_all_primaries: peers.has_seen_all_primaries() },
    )
}

/// Keeps in nodes.conf what the next start must know of the data.
pub(super) fn store_data(machine: &mut Machine) {
    let stored = machine.data.to_store(&machine.state, machine.failover.has_lost_data(&machine.state));
    machine.outbox.is_unsaved |= std::mem::replace(&mut machine.state.data, stored) != stored;
}

/// What is due ten times a second.
pub(super) fn tick(machine: &mut Machine, now: Now) {
    machine.state.outlook.note_return(now.ms);
    peers::notice_standstill(machine, now);
    machine.peers.note_tick(now);
    ownership::resolve_doubts(machine, now);
    machine.ownership.forget_taken(&machine.state, now);
    peers::tick_meetings(&mut machine.peers_scope(), now);
    group::tick_group_meetings(machine, now);
    ownership::find_partners(machine, now);
    ownership::reapply_map(machine, now);
    peers::tick_links(machine, now);
    peers::tick_grace(machine, now);
    failover::ask_to_hand_over(machine);
    failover::tick_recovery(machine, now);
    failover::tick_handover(machine, now);
    failover::tick_failing_disk(machine, now);
    failover::tick_step_down(machine, now);
    peers::tick_presence(machine, now);
    ownership::leave_sub_replica(machine, now);
    ownership::leave_shared_shard(machine, now);
    ownership::consider_migration(machine, now);
    ownership::settle_uncertain(machine, now);
    ownership::take_abandoned(machine, now);
    machine.outbox.is_unjudged |= machine.state.health() == Health::Fail;
}
