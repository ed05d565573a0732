//! A step: an event or an order, then what follows from it, then what the caller must do.

use super::event::Event;
use super::invariants::{self, Floor};
use super::peers::Peers;
use super::{Action, Machine, Now, consensus, drafts, failover, group, in_sync, maps, orders, ownership, peers};
use crate::base::assertions::test_assert;
use crate::base::hex::HexId;
use crate::base::leadership::Files;
use crate::cluster::node::NodeIndex;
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
    machine.apply(group::note_starting_role);
    while let Some(id) = machine.storing.next_stored_member() {
        machine.state.find(&id).into_iter().for_each(|index| machine.apply::<Peers, _>(|scope| scope.ping(now, index)));
    }
    machine.apply(|scope| failover::tend_manual_failover(scope, now));
    machine.apply(|scope| failover::tend_election(scope, now));
    if let Some(files) = machine.data.uncompared_files() {
        let is_serving = in_sync::is_serving(machine.read(), now);
        let is_over = machine.apply(|scope| failover::compare_copies(scope, now, files, is_serving));
        machine.data.note_comparison(!is_over);
    }
    maps::tend(machine, now);
    machine.apply(|scope| group::follow_primary_of_group(scope, now));
    drafts::step_down_without_disk(machine, now);
    machine.apply(ownership::drop_lost_slots);
    machine.apply(ownership::follow_primary);
    machine.apply(consensus::report_new_map);
    let is_handing_over = machine.state.is_in_group() && machine.failover.is_about_to_leave(&machine.state);
    if std::mem::replace(&mut machine.state.outlook.is_handing_over, is_handing_over) != is_handing_over {
        (machine.outbox.has_news, machine.outbox.is_unpublished) = (true, true);
    }
    if machine.outbox.is_unpublished {
        machine.apply(ownership::report_open_slots);
    }
    if std::mem::take(&mut machine.outbox.is_unjudged) && machine.state.evaluate(now.ms) {
        machine.outbox.is_unpublished = true;
        // The other members of a group send clients here, or stop doing so.
        machine.outbox.has_news |= machine.state.is_in_group();
    }
    if std::mem::take(&mut machine.outbox.has_news) {
        machine.apply::<Peers, _>(|scope| scope.broadcast_pong(&|_| true));
    }
    machine.storing.watch(now.ms);
}

/// This node has started from `files`, and its keys are known. If it is a primary and the files may lack writes, it first
/// finds out whether a replica has them.
pub(super) fn start(machine: &mut Machine, now: Now, files: Files) {
    machine.data.note_files(&machine.state, files);
    let judgement = in_sync::judge_copy(machine.read(), files);
    if judgement.must_save {
        drafts::keep_copy(machine);
    }
    orders::note_fsync_policy(machine);
    machine.apply(|scope| in_sync::note_start(scope, now, files, judgement.is_whole));
    if files == Files::Rewound {
        return;
    }
    let is_complete = matches!(files, Files::Complete(_));
    machine.data.note_comparison(is_complete || judgement.is_whole);
    if !is_complete && machine.state.own_set().is_none() {
        machine.apply(|scope| failover::look_for_newer_data(scope, now, files));
    }
}

/// What is due ten times a second.
pub(super) fn tick(machine: &mut Machine, now: Now) {
    machine.state.outlook.note_return(now.ms);
    machine.apply(|scope| peers::notice_standstill(scope, now));
    machine.peers.note_tick(now);
    machine.storing.watch(now.ms);
    let excused = machine.storing.waits.tick(now.ms);
    machine.apply::<Peers, _>(|scope| scope.announce_storing(now));
    machine.apply(|scope| failover::tick_overtime(scope, now, excused.for_failover_ms));
    machine.apply(|scope| consensus::excuse(scope, now, excused.for_round_ms));
    machine.apply(|scope| ownership::resolve_doubts(scope, now));
    machine.ownership.forget_taken(&machine.state, now);
    machine.apply(|scope| peers::tick_meetings(scope, now));
    if machine.state.is_in_group() {
        let listed = machine.group.due_addresses(&machine.state, now);
        machine.apply(|scope| peers::tick_group_meetings(scope, now, listed));
        machine.apply(|scope| group::tick_users(scope, now));
    }
    machine.apply(|scope| ownership::find_partners(scope, now));
    machine.apply(|scope| ownership::reapply_map(scope, now));
    machine.apply(|scope| peers::tick_links(scope, now));
    machine.apply(|scope| peers::tick_host_names(scope, now));
    machine.apply(|scope| peers::tick_grace(scope, now));
    machine.apply(failover::ask_to_hand_over);
    let may_run = replicas_that_may_run(machine, now);
    machine.apply(|scope| failover::tick_recovery(scope, now, &may_run));
    machine.apply(|scope| in_sync::tick_floors(scope, now));
    machine.apply(failover::report_late_copy);
    machine.apply(|scope| failover::tick_handover(scope, now));
    machine.apply(|scope| failover::tick_failing_disk(scope, now));
    machine.apply(|scope| failover::tick_step_down(scope, now));
    machine.apply(|scope| peers::tick_presence(scope, now));
    machine.apply(|scope| peers::tick_confirmations(scope, now));
    machine.apply(|scope| ownership::leave_sub_replica(scope, now));
    machine.apply(|scope| ownership::leave_shared_shard(scope, now));
    machine.apply(|scope| ownership::consider_migration(scope, now));
    machine.apply(|scope| ownership::settle_uncertain(scope, now));
    machine.apply(|scope| ownership::take_abandoned(scope, now));
    machine.apply(|scope| peers::tick_stand_in(scope, now));
    machine.outbox.is_unjudged |= machine.state.health() == Health::Fail;
}

/// The replicas of a recovering primary that have not shown that their process has ended.
fn replicas_that_may_run(machine: &Machine, now: Now) -> Vec<HexId> {
    if !machine.failover.is_recovering() {
        return Vec::new();
    }
    let replicas = machine.state.replicas_of(NodeIndex::MYSELF).map(|index| machine.state.node(index));
    replicas.filter(|node| machine.peers.may_run(node, now)).map(|node| node.id).collect()
}
