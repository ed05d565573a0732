//! When the faults stop, the cluster agrees and serves again within a bound, and each slot has one owner. It does so
//! by itself. Only a move that a node may have forgotten gets `fix` before the checks.

use std::time::Duration;

use super::super::administrator::{fix_forgotten_import, fix_undone_moves, settle_members, tidy_up};
use super::super::clients::{Call, Ledger, Request, Router, SLOTS, tag};
use super::super::history::Answer;
use super::super::stage::Stage;
use crate::cluster::{Routes, Survey, eventually};

/// An election that fails is repeated after four node timeouts, and a primary that was declared failed counts as such
/// for two. This leaves room for both twice.
const BOUND_IN_NODE_TIMEOUTS: u32 = 12;
/// For a link to a primary that has gone silent (`repl-timeout`), and the synchronisation after it.
const BOUND_FOR_REPLICAS: Duration = Duration::from_secs(6);

/// How long the cluster may take.
pub fn recovery_bound(stage: &Stage) -> Duration {
    stage.plan.node_timeout() * BOUND_IN_NODE_TIMEOUTS + BOUND_FOR_REPLICAS
}

/// # Panics
/// A node has exited that no event has ended.
pub fn assert_running(stage: &Stage) {
    for node in stage.cluster.nodes() {
        assert!(node.is_running(), "a node has exited: {node}, with {:?}", node.process().exit());
    }
}

/// Waits until the cluster of a data life has recovered, and lets the administrator finish what was interrupted.
pub fn recover(stage: &Stage) {
    let bound = recovery_bound(stage);
    eventually(bound, || {
        assert_running(stage);
        settle_members(stage)?;
        let survey = Survey::take(&stage.cluster.nodes())?;
        if !survey.unclaimed_slots().is_empty() {
            fix_undone_moves(stage);
        }
        survey.check_agreement()
    });
    // Clients find every key of a half moved slot, too. A key that does not exist takes the longest way.
    let (nodes, probes) = (stage.cluster.nodes(), SLOTS.map(|slot| format!("EXISTS {}absent", tag(slot))));
    eventually(bound, || {
        let routes = Routes::probe(&nodes, &probes)?;
        SLOTS.into_iter().enumerate().try_for_each(|(index, slot)| {
            let way = routes.follow(index);
            if way.as_ref().is_err_and(|why| why.contains("says -ASK ")) {
                fix_forgotten_import(stage, slot);
            }
            way.map(drop)
        })
    });
    let (mut router, mut element) = (Router::new(stage, "the check"), 0);
    for slot in SLOTS {
        eventually(bound, || {
            element += 1;
            let request = Request { slot, calls: vec![Call::append(slot, Ledger::List, element)] };
            let exchange = router.send(&[request], None).remove(0);
            let is_served = matches!(exchange.answer, Answer::Replies(_));
            is_served.then_some(()).ok_or_else(|| format!("a slot is not served: {exchange}"))
        });
    }
    tidy_up(stage);
}
