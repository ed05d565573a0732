//! CLUSTER FAILOVER: a replica takes over from a primary that is well, and nothing is lost.
//!
//! ```text
//! replica  order -> it is in step with its primary -> MFSTART, with each tick until it is heard -> primary
//! primary  lets keys arrive that MIGRATE moves, then holds writes back; once all cores do, and what they had written is in the log, says its offset, marked as standing still
//! replica  has that offset of the same history -> asks for votes, marked as ordered, and syncs its files -> wins as in any election
//! primary  sees its slots claimed -> becomes a replica, releases the writes, which are redirected
//! ```
//!
//! If the time runs out, the replica may have won without the primary hearing of it. So the primary holds its writes until
//! the replica or a majority has answered new pings, and so would have told it of the new owner. Time in which the replica waits for
//! disks does not count (`overtime`).

use super::Failover;
use crate::base::hex::HexId;
use crate::cluster::health::Doubt;
use crate::cluster::machine::outbox::Effect;
use crate::cluster::machine::scope::{Reader, Scope};
use crate::cluster::machine::storing::Intention;
use crate::cluster::machine::{Action, LinkId, Now, ownership};
use crate::cluster::message::Body;
use crate::cluster::node::NodeIndex;
use crate::cluster::standing::Standing;
use crate::cluster::state::ClusterState;

/// If the action that releases writes is dropped, the runtime releases them after so many times `cluster-manual-failover-timeout`.
const HOLD_TIMES: u64 = 2;
/// Slow disks prolong one attempt by so much at most, because clients wait for it.
const OVERTIME_MAX_MS: u64 = 120_000;

/// CLUSTER FAILOVER's kinds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailoverKind {
    /// With the primary's help.
    Ordered,
    /// Without its help, with the votes of the others.
    Force,
    /// Without anybody's.
    Takeover,
}

/// One that is under way.
#[derive(Clone, Debug)]
pub(super) struct ManualFailover {
    ends_ms: u64,
    part: Part,
}

#[derive(Clone, Debug)]
enum Part {
    /// Of the primary: who takes over, and how far the pause of writes is.
    Primary { replica: HexId, pause: Pause },
    /// Of the replica: where the primary's data stand still.
    Replica { stage: Stage, allowance: Allowance },
}

/// The time that a replica would like to have. Moments are monotonic milliseconds.
#[derive(Clone, Copy, Debug)]
struct Allowance {
    /// The end of the attempt if waits for disks do not count, and the latest one in any case.
    wanted_ms: u64,
    limit_ms: u64,
    /// Its primary pauses for it.
    is_helped: bool,
}

/// How far a primary is. Each of these lasts at most `cluster-manual-failover-timeout`, and the time that it grants.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Pause {
    /// Some cores may still write.
    Requested,
    /// All cores hold writes, and the replica is told so.
    Announced,
    /// The replica's time has run out. Writes are held until it is known whether it has won.
    Expired(Round),
}

/// A round of pings. The voters get two, because Redis sends its UPDATE after its pong.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Round {
    since_ms: u64,
    is_second: bool,
}

/// How far a replica is.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Stage {
    /// It does not have its primary's data yet, which need not hold its writes back meanwhile.
    Synchronising,
    /// The primary has been asked to stand still.
    Asking,
    /// It does, here.
    Catching { primary: Standing },
    /// It has the primary's data, and asks for votes. It wins only when its append-only files are synced, or at this monotonic
    /// time. Otherwise a crash right after the election would lose writes that the primary's files had.
    SyncingFiles { until_ms: u64 },
    /// It may win.
    Ready,
}

impl Failover {
    /// Whether a replica waits for this node to stand still.
    pub fn is_asked_to_stand_still(&self) -> bool {
        matches!(self.manual, Some(ManualFailover { part: Part::Primary { .. }, .. }))
    }

    /// The replica that has been told this primary's offset, and still has time to take over. Each tick pings it.
    pub fn announced_heir(&self) -> Option<HexId> {
        match self.manual.as_ref()?.part {
            Part::Primary { replica, pause: Pause::Announced } => Some(replica),
            _ => None,
        }
    }

    /// The replica that has been told this primary's offset, if nothing has been written since.
    pub fn paused_for(&self) -> Option<HexId> {
        match self.manual.as_ref()?.part {
            Part::Primary { replica, pause } if pause != Pause::Requested => Some(replica),
            _ => None,
        }
    }

    fn stage(&self) -> Option<Stage> {
        match self.manual.as_ref()?.part {
            Part::Replica { stage, .. } => Some(stage),
            Part::Primary { .. } => None,
        }
    }

    /// Whether the vote may be asked for.
    pub fn may_start_manual(&self) -> bool {
        self.stage() == Some(Stage::Ready) || self.is_syncing_files()
    }

    pub(super) fn is_syncing_files(&self) -> bool {
        matches!(self.stage(), Some(Stage::SyncingFiles { .. }))
    }

    /// All cores have carried out the last [`Action::SyncFiles`].
    pub fn files_are_synced(&mut self) {
        if self.is_syncing_files() {
            self.enter(Stage::Ready);
        }
    }

    /// Keeps an announced pause at least until this monotonic time.
    pub(super) fn prolong_pause(&mut self, until_ms: u64) {
        if let Some(ManualFailover { part: Part::Primary { pause: Pause::Announced, .. }, ends_ms }) = &mut self.manual
        {
            *ends_ms = until_ms.max(*ends_ms);
        }
    }

    /// This replica has waited for disks. Returns how many milliseconds it wants from now on, if it stands by order.
    pub(super) fn excuse_manual_failover(&mut self, state: &ClusterState, now_ms: u64, excused_ms: u64) -> Option<u64> {
        let is_standing = self.may_start_manual();
        let ManualFailover { part, ends_ms } = self.manual.as_mut().filter(|_| is_standing)?;
        let Part::Replica { allowance, .. } = part else { return None };
        let fresh_ms = now_ms + state.settings.manual_failover_ms;
        allowance.wanted_ms = (allowance.wanted_ms + excused_ms).min(fresh_ms).min(allowance.limit_ms);
        let primary = state.node(state.myself().primary()?);
        let is_recovering =
            primary.contact.lifecycle.has_lost_data && !primary.has_failed() && state.shard_set().is_none();
        if !allowance.is_helped && !is_recovering {
            *ends_ms = allowance.wanted_ms.max(*ends_ms);
        }
        Some(allowance.wanted_ms.saturating_sub(now_ms))
    }

    /// A node says that it takes no writes before this monotonic time. That counts if it is this replica's primary.
    pub fn take_granted_time(&mut self, state: &ClusterState, sender: NodeIndex, until_ms: u64) {
        if let Some(ManualFailover { part: Part::Replica { allowance, .. }, ends_ms }) = &mut self.manual
            && state.myself().primary() == Some(sender)
        {
            *ends_ms = until_ms.min(allowance.wanted_ms).max(*ends_ms);
        }
    }

    fn begin_election(&mut self, stage: Stage) {
        self.enter(stage);
        self.forget_election();
        tracing::info!("All master replication stream processed, manual failover can start.");
    }

    fn enter(&mut self, next: Stage) {
        if let Some(ManualFailover { part: Part::Replica { stage, .. }, .. }) = &mut self.manual {
            *stage = next;
        }
    }
}

/// The order, on a replica that may carry it out.
pub fn begin_manual_failover(scope: &mut Scope<'_, Failover>, now: Now, kind: FailoverKind) {
    end_manual_failover(scope);
    let stage = if kind == FailoverKind::Force { Stage::Ready } else { Stage::Synchronising };
    let ends_ms = now.ms + scope.state.settings.manual_failover_ms;
    let is_helped = kind == FailoverKind::Ordered;
    let allowance = Allowance { wanted_ms: ends_ms, limit_ms: ends_ms + OVERTIME_MAX_MS, is_helped };
    scope.own.manual = Some(ManualFailover { ends_ms, part: Part::Replica { stage, allowance } });
    // It has no delay and no rank, whatever election there was before.
    scope.own.forget_election();
    match kind {
        FailoverKind::Takeover => {
            tracing::info!("Taking over the master (user request).");
            ownership::take_epoch(scope, scope.state.current_epoch().of_election());
            scope.outbox.effects.push(Effect::ReplacePrimary(now));
        }
        FailoverKind::Force => tracing::info!("Forced failover user request accepted."),
        FailoverKind::Ordered => {
            tracing::info!("Manual failover user request accepted.");
            tend_manual_failover(scope, now);
        }
    }
}

/// A replica of this node asks it to hold writes back.
pub fn begin_handing_over(scope: &mut Scope<'_, Failover>, now: Now, sender: NodeIndex) {
    let node = scope.state.node(sender);
    if scope.state.myself().is_replica() || node.primary() != Some(NodeIndex::MYSELF) {
        return;
    }
    let (replica, name) = (node.id, node.log_name());
    // It asks again until it is told where this node stands still.
    let refuse = |why| tracing::debug!("Manual failover requested by replica {replica} ({name}) while {why}: not now.");
    if scope.others.may_have_lost_slots(scope.state) {
        return refuse("slots change hands");
    }
    let ends_ms = now.ms + scope.state.settings.manual_failover_ms;
    match &mut scope.own.manual {
        Some(ManualFailover { part: Part::Primary { replica: first, .. }, .. }) if *first != replica => {
            return refuse("another one takes over");
        }
        // The replica may have got a new order, so the pause must outlast that attempt too.
        Some(ManualFailover { part: Part::Primary { pause, .. }, ends_ms: end }) if *pause != Pause::Requested => {
            (*pause, *end) = (Pause::Announced, ends_ms.max(*end));
        }
        Some(_) => {}
        None => {
            tracing::info!("Manual failover requested by replica {replica} ({name}).");
            let part = Part::Primary { replica, pause: Pause::Requested };
            scope.own.manual = Some(ManualFailover { ends_ms, part });
        }
    }
    scope.own.holds_writes = true;
    scope.outbox.actions.push(Action::HoldWrites { for_ms: scope.state.settings.manual_failover_ms * HOLD_TIMES });
}

/// All cores hold writes back, and `note_data` has told the offset that this left.
pub fn writes_are_held(scope: &mut Scope<'_, Failover>, now: Now) {
    let Some(ManualFailover { part: Part::Primary { replica, pause }, ends_ms }) = &mut scope.own.manual else {
        return;
    };
    // Longer than the replica tries.
    *pause = Pause::Announced;
    *ends_ms = (now.ms + scope.state.settings.manual_failover_ms).max(*ends_ms);
    let replica = *replica;
    if let Some(index) = scope.state.find(&replica) {
        scope.ping(now, index);
    }
}

/// The primary of this node says where its data stand still.
pub fn note_paused_place(
    scope: &mut Scope<'_, Failover>,
    now: Now,
    link: LinkId,
    sender: NodeIndex,
    primary: &Standing,
) {
    if scope.state.myself().primary() != Some(sender)
        || !matches!(scope.own.stage(), Some(Stage::Asking | Stage::Catching { .. }))
    {
        return;
    }
    // A packet about the pause of an earlier attempt may have waited in a socket. Only the answer to a new ping cannot be one.
    let contact = &scope.state.node(sender).contact;
    let is_new =
        |asked_ms| contact.link == Some(link) && contact.ping_sent_ms.unwrap_or(contact.answered_ms) >= asked_ms;
    if !scope.own.asked_again_ms.is_none_or(is_new) {
        if contact.ping_sent_ms.is_none() {
            scope.ping(now, sender);
        }
        return;
    }
    if let Some(ManualFailover { part: Part::Replica { stage, .. }, .. }) = &mut scope.own.manual {
        if *stage == Stage::Asking {
            tracing::info!("Received replication offset for paused master manual failover: {}", primary.offset);
        }
        // A later word counts: the first replica after a start gives the primary a new history.
        *stage = Stage::Catching { primary: *primary };
    }
}

/// Whether this replica waits for its primary's last data, and has them. Offsets are compared where both have one history only.
pub fn is_paused_place_reached(reader: Reader<'_, Failover>) -> bool {
    let Some(Stage::Catching { primary }) = reader.own.stage() else { return false };
    reader.others.data.place_in_step(reader.state).is_some_and(|own| match primary.place {
        Some(paused) => own.covers(&paused),
        // Another server: that the histories are one, the link has told.
        None => own.offset >= primary.offset,
    })
}

pub fn tend_manual_failover(scope: &mut Scope<'_, Failover>, now: Now) {
    let Some(ManualFailover { part, ends_ms }) = &mut scope.own.manual else { return };
    if let Part::Primary { replica, pause: pause @ Pause::Announced } = part
        && now.ms >= *ends_ms
    {
        *pause = Pause::Expired(Round { since_ms: now.ms, is_second: false });
        *ends_ms = now.ms + scope.state.settings.manual_failover_ms;
        // The replica was pinged with each tick, and a late pong must not count as its answer.
        return scope.state.find(replica).into_iter().for_each(|index| scope.ping_anew(now, index));
    }
    let ends_ms = *ends_ms;
    if let Part::Primary { replica, pause: Pause::Expired(round) } = *part {
        return check_outcome(scope, now, replica, round, ends_ms);
    }
    if now.ms >= ends_ms {
        tracing::warn!("Manual failover timed out.");
        return end_manual_failover(scope);
    }
    if scope.own.stage() == Some(Stage::Synchronising) && scope.others.data.place_in_step(scope.state).is_some() {
        scope.own.asked_again_ms = std::mem::replace(&mut scope.own.has_asked_for_pause, true).then_some(now.ms);
        scope.own.enter(Stage::Asking);
        ask_to_hand_over(scope);
    } else if is_paused_place_reached(scope.reader()) && scope.state.settings.has_files {
        scope.own.begin_election(Stage::SyncingFiles { until_ms: now.ms + (ends_ms - now.ms) / 2 });
        scope.outbox.actions.push(Action::SyncFiles);
    } else if is_paused_place_reached(scope.reader()) {
        scope.own.begin_election(Stage::Ready);
    } else if matches!(scope.own.stage(), Some(Stage::SyncingFiles { until_ms }) if now.ms >= until_ms) {
        tracing::warn!("The AOF is not synced yet. The manual failover goes on without waiting for the disk.");
        scope.own.enter(Stage::Ready);
    }
}

/// Ends an expired pause once the replica or a majority has answered. If neither does in time, this node refuses
/// requests until it reaches a majority again.
fn check_outcome(scope: &mut Scope<'_, Failover>, now: Now, replica: HexId, round: Round, ends_ms: u64) {
    let (has_replica_answered, has_majority) = ask_for_outcome(scope, now, replica, round.since_ms);
    if has_replica_answered {
        tracing::warn!("Manual failover timed out.");
    } else if has_majority && !round.is_second {
        let pause = Pause::Expired(Round { since_ms: now.ms + 1, is_second: true });
        scope.own.manual = Some(ManualFailover { ends_ms, part: Part::Primary { replica, pause } });
        ask_for_outcome(scope, now, replica, now.ms + 1);
        return;
    } else if has_majority && !scope.state.may_be_replaced(now.ms) {
        // It may have won and crashed. When it returns, its claim must not beat what is written from now on.
        if scope.storing.may_carry_out(Intention::OutbidReplica) {
            ownership::reclaim_slots(scope);
        } else if !scope.storing.has_draft_failed() {
            return;
        }
        tracing::warn!("Manual failover timed out. Replica {replica} does not answer, and has claimed no slots.");
    } else if now.ms >= ends_ms {
        tracing::warn!("Manual failover timed out. Replica {replica} may have taken over: waiting for a majority.");
        scope.outbox.is_unpublished |= scope.state.doubt(now.ms, Doubt::UntilRejoined);
    } else {
        return;
    }
    end_manual_failover(scope);
}

/// Returns whether `replica`, and whether a majority, has answered a ping from `since_ms` or later. Pings the rest.
fn ask_for_outcome(scope: &mut Scope<'_, Failover>, now: Now, replica: HexId, since_ms: u64) -> (bool, bool) {
    let (mut voters_count, mut has_replica_answered) = (usize::from(scope.state.votes()), false);
    for index in scope.state.indexes().skip(1) {
        let node = scope.state.node(index);
        let is_voter = scope.state.is_voter(node);
        if node.contact.answered_ms >= since_ms {
            voters_count += usize::from(is_voter);
            has_replica_answered |= node.id == replica;
        } else if (is_voter || node.id == replica) && node.contact.ping_sent_ms.is_none() {
            scope.ping(now, index);
        }
    }
    (has_replica_answered, voters_count >= scope.state.quorum())
}

/// Asks the primary to stand still, if it has not said that it does. It may not have heard, or could not then.
pub fn ask_to_hand_over(scope: &mut Scope<'_, Failover>) {
    if let Some(primary) = scope.state.myself().primary().filter(|_| scope.own.stage() == Some(Stage::Asking)) {
        scope.send_to(primary, Body::ManualFailoverStart);
    }
}

/// It is over, done or not. Votes that were given for it count no more.
pub fn end_manual_failover(scope: &mut Scope<'_, Failover>) {
    if scope.own.may_start_manual() {
        scope.own.forget_election();
    }
    scope.own.manual = None;
    if std::mem::take(&mut scope.own.holds_writes) {
        scope.outbox.actions.push(Action::ReleaseWrites);
    }
}

/// This node has a new role, so its manual failover and its election are over.
pub fn end_attempts(scope: &mut Scope<'_, Failover>) {
    end_manual_failover(scope);
    scope.own.forget_election();
}
