//! The steps of a job that wait for nodes.conf: the source's grant, the target's claim, and the claim with which the source
//! takes a grant back. Writes to the job's slots are held meanwhile.

use std::task::{Poll, ready};

use super::{export, import, job_named, ownership, safeguard, say_words, state_mut, step};
use crate::base::hex::HexId;
use crate::cluster::machine::{ClaimRefusal, Event as ClusterEvent};
use crate::cluster::membership::{Durability, Membership, Requester};
use crate::cluster::migration::{CLAIM_WITHIN_MS, Event, GRANT_MS, State, Word};
use crate::cluster::node::Epoch;
use crate::runtime::features::{FirstHost, bus};

/// What a job waits to have stored.
#[derive(Clone, Copy)]
pub(super) enum Change {
    Grant,
    /// After `until_ms`, in monotonic milliseconds, the source's shard may take the slots back with a new epoch. So a
    /// later claim must not go beyond `epoch`, the last current epoch before that time.
    Claim {
        source: HexId,
        until_ms: u64,
        epoch: Epoch,
    },
    Reclaim,
}

/// Tells the target that it may take the slots, once a restart of this node would know of that.
pub(super) fn grant(host: &mut impl FirstHost, job: HexId) {
    export::note_grants(host);
    match ownership::cluster(host).is_some_and(|cluster| cluster.state().own_set().is_some()) {
        // The shard map decides who has the slots.
        true => say_granted(host, job),
        false => begin(host, job, Change::Grant),
    }
}

/// Makes the slots this node's, if that can be stored.
pub(super) fn claim(host: &mut impl FirstHost, job: HexId) {
    let Some((found, cluster)) = job_named(host, job).zip(ownership::cluster(host)) else { return };
    let Some(source) = found.source else { return };
    if let Some(why) = obstacle(cluster) {
        step(host, job, Event::Claimed(Err(why.to_owned())));
    } else if cluster.state().map().is_on() {
        let slots = found.slots.clone();
        bus::step(host, ClusterEvent::MoveGranted { job, source, slots });
        import::end_proposed_moves(host);
    } else {
        let until_ms = found.asked_ms + CLAIM_WITHIN_MS;
        let epoch = cluster.state().current_epoch();
        begin(host, job, Change::Claim { source, until_ms, epoch });
    }
}

/// Does nothing if the job waits already.
pub(super) fn begin(host: &mut impl FirstHost, job: HexId, change: Change) {
    let changes = &mut state_mut(host).changes;
    if changes.iter().all(|(other, _)| *other != job) {
        changes.push((job, change));
        note_claims(host);
        host.waker().wake();
    }
}

/// Goes on with the changes whose turn it is. Returns true if any has ended.
#[inline]
pub(super) fn poll(host: &mut impl FirstHost) -> bool {
    !state_mut(host).changes.is_empty() && poll_changes(host)
}

fn poll_changes(host: &mut impl FirstHost) -> bool {
    let mut has_ended = false;
    let mut place = 0;
    while let Some((job, mut change)) = state_mut(host).changes.get(place).copied() {
        if store(host, job, &mut change).is_ready() {
            state_mut(host).changes.remove(place);
            bus::end_orders(host, Requester::Job(job));
            note_claims(host);
            has_ended = true;
        } else {
            state_mut(host).changes[place].1 = change;
            place += 1;
        }
    }
    has_ended
}

fn store(host: &mut impl FirstHost, job: HexId, change: &mut Change) -> Poll<()> {
    let Some((found, cluster)) = job_named(host, job).zip(ownership::cluster(host)) else { return Poll::Ready(()) };
    if !cluster.is_turn_of(Requester::Job(job)) {
        return Poll::Pending;
    }
    match (change, found.target.filter(|_| found.state == State::FailoverGranted)) {
        (Change::Claim { source, until_ms, epoch }, _) => {
            let current = cluster.state().current_epoch();
            if host.now_ms() <= *until_ms {
                *epoch = current;
            }
            let is_late = current != *epoch || found.state != State::FailoverGranted || cluster.state().map().is_on();
            // Other servers take writes again when the grant is over, without a new epoch.
            let is_over = host.now_ms() > found.asked_ms + GRANT_MS && !safeguard::is_slotcore(host, found.source);
            let obstacle = obstacle(cluster)
                .or(found.claim_obstacle)
                .or(is_over.then_some("The claim was stored too late"))
                .or(is_late.then_some("The cluster has changed while the claim was stored"));
            store_claim(host, job, *source, obstacle)
        }
        (_, None) => Poll::Ready(()),
        // A node whose disk fails can still give its slots away.
        (Change::Grant, Some(_)) => {
            bus::order(host, Requester::Job(job), Durability::Written, |_, _| ()).map(|_| say_granted(host, job))
        }
        (Change::Reclaim, Some(target)) => store_reclaim(host, job, target),
    }
}

/// A refusal is stored too, because the file may have the claim already.
fn store_claim(host: &mut impl FirstHost, job: HexId, source: HexId, obstacle: Option<&'static str>) -> Poll<()> {
    let slots = job_named(host, job).map(|job| job.slots.clone()).unwrap_or_default();
    let stored = bus::order(host, Requester::Job(job), Durability::Synced, |machine, now| match obstacle {
        Some(why) => Err(why),
        None => machine.claim_slots(now, &slots, &source).map_err(text_of),
    });
    let claimed = match ready!(stored) {
        Ok(claimed) => claimed.map_err(str::to_owned),
        Err(error) => Err(format!("The cluster config file cannot be written: {error}")),
    };
    if claimed.is_ok() {
        ownership::note_received(host, &slots, source);
    }
    step(host, job, Event::Claimed(claimed));
    Poll::Ready(())
}

/// If this fails, the job asks for it again.
fn store_reclaim(host: &mut impl FirstHost, job: HexId, target: HexId) -> Poll<()> {
    let stored = bus::order(host, Requester::Job(job), Durability::Synced, |machine, now| {
        let (_, has_failed) = machine.last_answer(now, &target);
        has_failed.then(|| machine.reclaim_slots())
    });
    if let Ok(Some(())) = ready!(stored) {
        step(host, job, Event::Claimed(Ok(())));
    }
    Poll::Ready(())
}

fn say_granted(host: &mut impl FirstHost, job: HexId) {
    say_words(host, job, &[Word::FailoverGranted.text().as_bytes()]);
}

fn note_claims(host: &mut impl FirstHost) {
    let source_of = |(_, change): &(HexId, Change)| match change {
        Change::Claim { source, .. } => Some(*source),
        Change::Grant | Change::Reclaim => None,
    };
    let sources = state_mut(host).changes.iter().filter_map(source_of).collect();
    bus::step(host, ClusterEvent::PendingClaims(sources));
}

/// Why this node must take no slots now.
fn obstacle(cluster: &Membership) -> Option<&'static str> {
    match () {
        // The replica that takes over has been told where this node's data end.
        () if cluster.machine().failover().is_handing_over() => Some("A failover of the target is under way"),
        // RESET or FLUSHSLOTS has found no keys, because these were hidden. It would give the slots up with their keys.
        () if cluster.is_closed() => Some("The target is giving up its slots"),
        () => None,
    }
}

fn text_of(refusal: ClaimRefusal) -> &'static str {
    match refusal {
        ClaimRefusal::Replica => "A failover occurred during slot import",
        ClaimRefusal::NotTheSources => "Slots are no longer owned by source node",
        ClaimRefusal::CutOff => "The target was cut off from the majority",
    }
}
