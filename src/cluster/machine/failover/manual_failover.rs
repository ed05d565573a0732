//! CLUSTER FAILOVER: a replica takes over from a primary that is well, and nothing is lost.
//!
//! ```text
//! replica  order -> it is in step with its primary -> MFSTART, with each tick until it is heard -> primary
//! primary  lets keys arrive that MIGRATE moves, then holds writes back; once all cores do, and what they had written is in the log, says its offset, marked as standing still
//! replica  has that offset of the same history -> syncs its files -> asks for votes, marked as ordered -> wins as in any election
//! primary  sees its slots claimed -> becomes a replica, releases the writes, which are redirected
//! ```
//!
//! If the time runs out, the replica may have won without the primary hearing of it. So the primary holds its writes until
//! the replica or a majority has answered new pings, and so would have told it of the new owner.

use super::Failover;
use crate::base::hex::HexId;
use crate::cluster::health::Doubt;
use crate::cluster::machine::storing::Intention;
use crate::cluster::machine::{Action, LinkId, Machine, Now, ownership, peers};
use crate::cluster::message::Body;
use crate::cluster::node::NodeIndex;
use crate::cluster::standing::Standing;

/// If the action that releases writes is dropped, the runtime releases them after so many times `cluster-manual-failover-timeout`.
const HOLD_TIMES: u64 = 2;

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
    Replica { stage: Stage },
}

/// How far a primary is. Each of these lasts at most `cluster-manual-failover-timeout`.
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
    /// It has the primary's data, and waits for its append-only files at most until this monotonic time. Otherwise a crash
    /// right after the election would lose writes that the primary's files had.
    SyncingFiles { until_ms: u64 },
    /// The vote may be asked for.
    Ready,
}

impl Failover {
    /// Whether a replica waits for this node to stand still.
    pub fn is_asked_to_stand_still(&self) -> bool {
        matches!(self.manual, Some(ManualFailover { part: Part::Primary { .. }, .. }))
    }

    /// Whether this replica is the one to take over: it is kept up to date with each tick.
    pub fn is_handing_over_to(&self, id: &HexId) -> bool {
        let manual = self.manual.as_ref().map(|manual| &manual.part);
        matches!(manual, Some(Part::Primary { replica, pause: Pause::Announced }) if replica == id)
    }

    /// Whether this node has written nothing since it told this replica its offset.
    pub fn has_paused_for(&self, id: &HexId) -> bool {
        let manual = self.manual.as_ref().map(|manual| &manual.part);
        matches!(manual, Some(Part::Primary { replica, pause }) if replica == id && *pause != Pause::Requested)
    }

    fn stage(&self) -> Option<Stage> {
        match self.manual.as_ref()?.part {
            Part::Replica { stage } => Some(stage),
            Part::Primary { .. } => None,
        }
    }

    /// Whether the vote may be asked for.
    pub fn may_start_manual(&self) -> bool {
        self.stage() == Some(Stage::Ready)
    }

    /// All cores have carried out the last [`Action::SyncFiles`].
    pub fn files_are_synced(&mut self) {
        if matches!(self.stage(), Some(Stage::SyncingFiles { .. })) {
            self.become_ready();
        }
    }

    fn become_ready(&mut self) {
        self.enter(Stage::Ready);
        self.forget_election();
        tracing::info!("All master replication stream processed, manual failover can start.");
    }

    fn enter(&mut self, next: Stage) {
        if let Some(ManualFailover { part: Part::Replica { stage }, .. }) = &mut self.manual {
            *stage = next;
        }
    }

    /// Whether a manual failover of this node, a primary, is under way: whoever takes over has to have all that it has.
    pub fn is_handing_over(&self) -> bool {
        self.manual.is_some()
    }
}

/// The order, on a replica that may carry it out.
pub fn begin_manual_failover(machine: &mut Machine, now: Now, kind: FailoverKind) {
    end_manual_failover(machine);
    let stage = if kind == FailoverKind::Force { Stage::Ready } else { Stage::Synchronising };
    let part = Part::Replica { stage };
    machine.failover.manual =
        Some(ManualFailover { ends_ms: now.ms + machine.state.settings.manual_failover_ms, part });
    // It has no delay and no rank, whatever election there was before.
    machine.failover.forget_election();
    match kind {
        FailoverKind::Takeover => {
            tracing::info!("Taking over the master (user request).");
            ownership::take_epoch(machine, machine.state.current_epoch.of_election());
            ownership::replace_primary(machine, now);
        }
        FailoverKind::Force => tracing::info!("Forced failover user request accepted."),
        FailoverKind::Ordered => {
            tracing::info!("Manual failover user request accepted.");
            tend_manual_failover(machine, now);
        }
    }
}

/// A replica of this node asks it to hold writes back.
pub fn begin_handing_over(machine: &mut Machine, now: Now, sender: NodeIndex) {
    let node = machine.state.node(sender);
    if machine.state.myself().is_replica() || node.primary != Some(NodeIndex::MYSELF) {
        return;
    }
    let (replica, name) = (node.id, node.log_name());
    // It asks again until it is told where this node stands still.
    let refuse = |why| tracing::debug!("Manual failover requested by replica {replica} ({name}) while {why}: not now.");
    if machine.ownership.may_have_lost_slots(&machine.state) {
        return refuse("slots change hands");
    }
    let ends_ms = now.ms + machine.state.settings.manual_failover_ms;
    match &mut machine.failover.manual {
        Some(ManualFailover { part: Part::Primary { replica: first, .. }, .. }) if *first != replica => {
            return refuse("another one takes over");
        }
        // The replica may have got a new order, so the pause must outlast that attempt too.
        Some(ManualFailover { part: Part::Primary { pause, .. }, ends_ms: end }) if *pause != Pause::Requested => {
            (*pause, *end) = (Pause::Announced, ends_ms);
        }
        Some(_) => {}
        None => {
            tracing::info!("Manual failover requested by replica {replica} ({name}).");
            let part = Part::Primary { replica, pause: Pause::Requested };
            machine.failover.manual = Some(ManualFailover { ends_ms, part });
        }
    }
    machine.failover.holds_writes = true;
    machine.outbox.actions.push(Action::HoldWrites { for_ms: machine.state.settings.manual_failover_ms * HOLD_TIMES });
}

/// All cores hold writes back, and `note_data` has told the offset that this left.
pub fn writes_are_held(machine: &mut Machine, now: Now) {
    let Some(ManualFailover { part: Part::Primary { replica, pause }, ends_ms }) = &mut machine.failover.manual else {
        return;
    };
    // Longer than the replica tries.
    (*pause, *ends_ms) = (Pause::Announced, now.ms + machine.state.settings.manual_failover_ms);
    let replica = *replica;
    if let Some(index) = machine.state.find(&replica) {
        peers::ping(machine, now, index);
    }
}

/// The primary of this node says where its data stand still.
pub fn note_paused_place(machine: &mut Machine, now: Now, link: LinkId, sender: NodeIndex, primary: &Standing) {
    if machine.state.myself().primary != Some(sender)
        || !matches!(machine.failover.stage(), Some(Stage::Asking | Stage::Catching { .. }))
    {
        return;
    }
    // A packet about the pause of an earlier attempt may have waited in a socket. Only the answer to a new ping cannot be one.
    let contact = &machine.state.node(sender).contact;
    let is_new =
        |asked_ms| contact.link == Some(link) && contact.ping_sent_ms.unwrap_or(contact.answered_ms) >= asked_ms;
    if !machine.failover.asked_again_ms.is_none_or(is_new) {
        if contact.ping_sent_ms.is_none() {
            peers::ping(machine, now, sender);
        }
        return;
    }
    if let Some(ManualFailover { part: Part::Replica { stage }, .. }) = &mut machine.failover.manual {
        if *stage == Stage::Asking {
            tracing::info!("Received replication offset for paused master manual failover: {}", primary.offset);
        }
        // A later word counts: the first replica after a start gives the primary a new history.
        *stage = Stage::Catching { primary: *primary };
    }
}

/// Whether this replica waits for its primary's last data, and has them. Offsets are compared where both have one history only.
pub fn is_paused_place_reached(machine: &Machine) -> bool {
    let Some(Stage::Catching { primary }) = machine.failover.stage() else { return false };
    machine.data.place_in_step(&machine.state).is_some_and(|own| match primary.place {
        Some(paused) => own.covers(&paused),
        // Another server: that the histories are one, the link has told.
        None => own.offset >= primary.offset,
    })
}

pub fn tend_manual_failover(machine: &mut Machine, now: Now) {
    let Some(ManualFailover { part, ends_ms }) = &mut machine.failover.manual else { return };
    if let Part::Primary { replica, pause: pause @ Pause::Announced } = part
        && now.ms >= *ends_ms
    {
        *pause = Pause::Expired(Round { since_ms: now.ms, is_second: false });
        *ends_ms = now.ms + machine.state.settings.manual_failover_ms;
        // The replica was pinged with each tick, and a late pong must not count as its answer.
        return machine
            .state
            .find(replica)
            .into_iter()
            .for_each(|index| peers::ping_anew(&mut machine.peers_scope(), now, index));
    }
    let ends_ms = *ends_ms;
    if let Part::Primary { replica, pause: Pause::Expired(round) } = *part {
        return check_outcome(machine, now, replica, round, ends_ms);
    }
    if now.ms >= ends_ms {
        tracing::warn!("Manual failover timed out.");
        return end_manual_failover(machine);
    }
    if machine.failover.stage() == Some(Stage::Synchronising) && machine.data.place_in_step(&machine.state).is_some() {
        machine.failover.asked_again_ms =
            std::mem::replace(&mut machine.failover.has_asked_for_pause, true).then_some(now.ms);
        machine.failover.enter(Stage::Asking);
        ask_to_hand_over(machine);
    } else if is_paused_place_reached(machine) && machine.state.settings.has_files {
        machine.failover.enter(Stage::SyncingFiles { until_ms: now.ms + (ends_ms - now.ms) / 2 });
        machine.outbox.actions.push(Action::SyncFiles);
    } else if is_paused_place_reached(machine) {
        machine.failover.become_ready();
    } else if matches!(machine.failover.stage(), Some(Stage::SyncingFiles { until_ms }) if now.ms >= until_ms) {
        tracing::warn!("The AOF is not synced yet. The manual failover goes on without waiting for the disk.");
        machine.failover.become_ready();
    }
}

/// Ends an expired pause once the replica or a majority has answered. If neither does in time, this node refuses
/// requests until it reaches a majority again.
fn check_outcome(machine: &mut Machine, now: Now, replica: HexId, round: Round, ends_ms: u64) {
    let (has_replica_answered, has_majority) = ask_for_outcome(machine, now, replica, round.since_ms);
    if has_replica_answered {
        tracing::warn!("Manual failover timed out.");
    } else if has_majority && !round.is_second {
        let pause = Pause::Expired(Round { since_ms: now.ms + 1, is_second: true });
        machine.failover.manual = Some(ManualFailover { ends_ms, part: Part::Primary { replica, pause } });
        ask_for_outcome(machine, now, replica, now.ms + 1);
        return;
    } else if has_majority && !machine.state.may_be_replaced(now.ms) {
        // It may have won and crashed. When it returns, its claim must not beat what is written from now on.
        if machine.storing.may_carry_out(Intention::OutbidReplica) {
            machine.reclaim_slots();
        } else if !machine.storing.has_draft_failed() {
            return;
        }
        tracing::warn!("Manual failover timed out. Replica {replica} does not answer, and has claimed no slots.");
    } else if now.ms >= ends_ms {
        tracing::warn!("Manual failover timed out. Replica {replica} may have taken over: waiting for a majority.");
        machine.outbox.is_unpublished |= machine.state.doubt(now.ms, Doubt::UntilRejoined);
    } else {
        return;
    }
    end_manual_failover(machine);
}

/// Returns whether `replica`, and whether a majority, has answered a ping from `since_ms` or later. Pings the rest.
fn ask_for_outcome(machine: &mut Machine, now: Now, replica: HexId, since_ms: u64) -> (bool, bool) {
    let (mut voters_count, mut has_replica_answered) = (usize::from(machine.state.votes()), false);
    for index in machine.state.indexes().skip(1) {
        let node = machine.state.node(index);
        let is_voter = machine.state.is_voter(node);
        if node.contact.answered_ms >= since_ms {
            voters_count += usize::from(is_voter);
            has_replica_answered |= node.id == replica;
        } else if (is_voter || node.id == replica) && node.contact.ping_sent_ms.is_none() {
            peers::ping(machine, now, index);
        }
    }
    (has_replica_answered, voters_count >= machine.state.quorum())
}

/// Asks the primary to stand still, if it has not said that it does. It may not have heard, or could not then.
pub fn ask_to_hand_over(machine: &mut Machine) {
    if let Some(primary) = machine.state.myself().primary.filter(|_| machine.failover.stage() == Some(Stage::Asking)) {
        peers::send_to(machine, primary, Body::ManualFailoverStart);
    }
}

/// It is over, done or not. Votes that were given for it count no more.
pub fn end_manual_failover(machine: &mut Machine) {
    if machine.failover.may_start_manual() {
        machine.failover.forget_election();
    }
    machine.failover.manual = None;
    if std::mem::take(&mut machine.failover.holds_writes) {
        machine.outbox.actions.push(Action::ReleaseWrites);
    }
}
