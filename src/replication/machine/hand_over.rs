//! FAILOVER: writes stop on all cores, a replica gets everything, and this node becomes its replica.
//!
//! The state is `failover` in the books.

use super::{Action, Context};
use crate::base::hex::HexId;
use crate::config::Primary;
use crate::replication::failover::{Failover, Stage};
use crate::replication::state::{Hold, HoldStage, Replication};

/// All cores have stopped writing, and the log has what they have written.
pub fn writes_have_stopped(cx: &mut Context<'_>) {
    let place = cx.books.place_of_data();
    if let Some(failover) = cx.books.failover.as_mut().filter(|failover| failover.stage == Stage::Stopping) {
        failover.stage = Stage::Waiting { place };
        // The question comes behind everything. So a replica that answers it stands where this log ends.
        cx.books.replicas.must_be_asked = true;
    }
}

/// Hands over if a replica has everything. Forces it or calls it off if the time is over.
pub fn go_on(cx: &mut Context<'_>) {
    let Some(failover) = cx.books.failover.clone().filter(|failover| failover.stage != Stage::HandingOver) else {
        return;
    };
    if let Some(replica) = ready_replica(cx.books, &failover) {
        return hand_over_to(cx, replica);
    }
    match failover {
        _ if failover.deadline_ms.is_none_or(|deadline_ms| cx.now_ms() < deadline_ms) => {}
        // Writes have not waited yet. The replica gets what there is up to now.
        Failover { force: true, .. } if cx.books.hold(Hold::HandOver) == Some(HoldStage::EndsMoves) => {
            cx.actions.push(Action::MovesEnded(Hold::HandOver));
        }
        Failover { force: true, target: Some(target), .. } => {
            tracing::warn!("Failover to {}:{} time out exceeded, failing over.", target.host, target.port);
            hand_over_to(cx, target);
        }
        _ => call_off(cx, "Replica never caught up before timeout"),
    }
}

/// FAILOVER ABORT, or what the failover waits for does not happen.
pub fn call_off(cx: &mut Context<'_>, why: &str) {
    let Some(failover) = cx.books.failover.take() else { return };
    tracing::info!("Aborting failover: {why}");
    if failover.stage == Stage::HandingOver {
        // First, so that no core is shown a replica without a failover. It would dismiss its blocked clients.
        cx.actions.insert(0, Action::Lead);
    }
    end(cx);
}

/// Judges the PSYNC with which this node's primary hands over to it.
///
/// # Errors
/// The text of the error reply.
pub fn may_take_over(books: &Replication, id: Option<HexId>) -> Result<(), &'static str> {
    match books.upstream {
        None => Err("ERR PSYNC FAILOVER can't be sent to a master."),
        Some(_) if id != Some(books.history.id) => Err("ERR PSYNC FAILOVER replid must match my replid."),
        Some(_) => Ok(()),
    }
}

/// The primary has accepted this node as a replica. If it was asked to take over, it has.
pub(super) fn accepted(cx: &mut Context<'_>) {
    if cx.books.failover.take().is_some() {
        tracing::info!("Failover target has taken over.");
        end(cx);
    }
}

/// The primary has refused this node as a replica.
pub(super) fn refused(cx: &mut Context<'_>) {
    if cx.books.failover.as_ref().is_some_and(|failover| failover.stage == Stage::HandingOver) {
        call_off(cx, "Failover target rejected psync request");
    }
}

/// A replica that may take over, and has everything.
fn ready_replica(books: &Replication, failover: &Failover) -> Option<Primary> {
    let Stage::Waiting { place } = failover.stage else { return None };
    let ready = books.replicas.list.iter().filter(|replica| replica.has(Some(place)));
    ready
        .map(|replica| Primary { host: replica.host.clone(), port: replica.facts.port })
        .find(|replica| failover.target.as_ref().is_none_or(|target| target == replica))
}

fn hand_over_to(cx: &mut Context<'_>, replica: Primary) {
    tracing::info!("Failover target is {}:{}, failing over.", replica.host, replica.port);
    if let Some(failover) = &mut cx.books.failover {
        failover.stage = Stage::HandingOver;
    }
    cx.actions.push(Action::HandOverTo(replica));
}

fn end(cx: &mut Context<'_>) {
    if let Some(upstream) = &mut cx.books.upstream {
        upstream.takes_over = false;
    }
    cx.actions.push(Action::Release(Hold::HandOver));
}
