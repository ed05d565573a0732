//! When the faults stop, the cluster agrees and serves again within a bound, and each slot has one owner.

use std::time::Duration;

use super::super::administrator::{fix_forgotten_import, fix_undone_moves, settle_members, tidy_up};
use super::super::clients::{Call, Ledger, Request, Router, SLOTS};
use super::super::history::Answer;
use super::super::stage::Stage;
use crate::cluster::eventually;

/// An election that fails is repeated after four node timeouts, and a primary that was declared failed counts as such
/// for two. This leaves room for both twice.
const BOUND_IN_NODE_TIMEOUTS: u32 = 12;
/// For a link to a primary that has gone silent (`repl-timeout`), and the synchronisation after it.
const BOUND_FOR_REPLICAS: Duration = Duration::from_secs(6);

/// Waits for that, and lets the administrator finish what was interrupted.
pub fn recover(stage: &Stage) {
    let bound = stage.plan.node_timeout() * BOUND_IN_NODE_TIMEOUTS + BOUND_FOR_REPLICAS;
    eventually(bound, || {
        for node in stage.cluster.nodes() {
            assert!(node.is_running(), "a node has exited: {node}, with {:?}", node.process().exit());
        }
        settle_members(stage)?;
        stage.cluster.settled().inspect_err(|_| fix_undone_moves(stage))
    });
    // Before `fix`: clients find every key of a half moved slot, too.
    let (mut router, mut element) = (Router::new(stage, "the check"), 0);
    for slot in SLOTS {
        eventually(bound, || {
            element += 1;
            let request = Request { slot, calls: vec![Call::append(slot, Ledger::List, element)] };
            let exchange = router.send(&[request], None).remove(0);
            let is_served = matches!(exchange.answer, Answer::Replies(_));
            if matches!(&exchange.answer, Answer::Refused(error) if error.starts_with("ASK ")) {
                fix_forgotten_import(stage, slot);
            }
            is_served.then_some(()).ok_or_else(|| format!("a slot is not served: {exchange}"))
        });
    }
    tidy_up(stage);
}
