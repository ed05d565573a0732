//! Finds the node's [`Verdict`], by asking the code that refuses or holds requests about a plain read and a plain write.
//!
//! Each core judges its own state, and the answers are merged. Core 0 adds what exists once per node.

use super::core::Core;
use super::node::Node;
use super::routing;
use super::rules;
use crate::base::leadership::Condition;
use crate::base::verdict::{Question, Reason, Verdict};
use crate::config::AppendFsync;
use crate::persistence::state::WriteRefusal;
use crate::replication::upstream::Upstream;

/// One core's verdict. Changes nothing.
pub fn of_core(core: &Core) -> Verdict {
    let mut verdict = Verdict::default();
    for (question, writes) in [(Question::Reads, false), (Question::Writes, true)] {
        verdict.add(question, rules::reason(core, writes));
        verdict.add(question, core.stalls.pause_reason(writes, core.time.clock.unix()));
        verdict.add(question, routing::is_down_for(core, writes).then_some(Reason::ClusterDown));
        verdict.add(question, core.view.migration.may_hold(writes).then_some(Reason::Migration));
    }
    verdict.add(Question::Writes, core.memory.was_full(&core.time.clock).then_some(Reason::OutOfMemory));
    verdict.add(Question::Writes, core.log.file().stats().is_stalled.then_some(Reason::SlowDisk));
    // With `always`, a read of a changed key waits for the fsync too.
    let holds_reads = core.log.file().stats().is_stalled && core.view.config.appendfsync == AppendFsync::Always;
    verdict.add(Question::Reads, holds_reads.then_some(Reason::SlowDisk));
    verdict.add(Question::Writes, core.stalls.is_commit_overdue().then_some(Reason::AwaitsSet));
    if let Some(node) = &core.node {
        add_node(core, node, &mut verdict);
    }
    verdict
}

fn add_node(core: &Core, node: &Node, verdict: &mut Verdict) {
    let mut is_replica = node.replication.upstream.is_some();
    if core.view.config.group_witness {
        return Question::ALL.into_iter().for_each(|question| verdict.add(question, [Reason::Witness]));
    }
    if let Some(machine) =
        node.cluster.as_deref().map(|cluster| cluster.machine()).filter(|one| !one.group().takes_replicaof())
    {
        let (state, myself) = (machine.state(), machine.state().myself());
        if myself.primary().map_or(myself, |primary| state.node(primary)).slots_count() == 0 && !state.is_in_group() {
            verdict.add_to_requests(Reason::NoSlots);
        }
        is_replica = myself.is_replica();
        if !is_replica && machine.state().is_in_sync() == Some(false) {
            verdict.add_to_requests(Reason::NotInSync);
        }
        // In a cluster it redirects writes, whatever `replica-read-only` says.
        verdict.add(Question::Writes, (is_replica && !state.is_in_group()).then_some(Reason::Replica));
        verdict.add(Question::Promotion, machine.data().reason_against_election());
    } else if let Some(upstream) = &node.replication.upstream {
        verdict.add(Question::Promotion, Reason::of_condition(condition_without_cluster(core, upstream)));
        // Sentinel heeds this.
        verdict.add(Question::Promotion, (core.view.config.replica_priority == 0).then_some(Reason::NoFailover));
    }
    // It still answers, but its data get older without a limit.
    let is_halted = node.replication.upstream.as_ref().is_some_and(|upstream| upstream.halt.is_some());
    verdict.add(Question::Reads, is_halted.then_some(Reason::Halted));
    let of_disk = core.view.disk.refusal.as_ref().map(|refusal| match refusal {
        WriteRefusal::Snapshot => Reason::SaveFailed,
        WriteRefusal::AppendOnly(_) => Reason::AofFailed,
    });
    verdict.add(Question::Promotion, of_disk);
    verdict.add(Question::Promotion, (!is_replica).then_some(Reason::Primary));
    verdict.add(Question::Promotion, node.is_shutting_down().then_some(Reason::ShuttingDown));
    verdict.add(Question::Writes, node.replication.replicas.write_limit.current.lowest().map(|_| Reason::SlowReplica));
}

/// Such a replica cannot know whether its primary has gone on without it, so it is never outdated.
fn condition_without_cluster(core: &Core, upstream: &Upstream) -> Condition {
    match () {
        () if core.view.hides_data() || upstream.has_large_buffer => Condition::Loading,
        () if upstream.halt.is_some() => Condition::Halted,
        () if !upstream.resumes && !upstream.is_linked() || rules::lacks_data(core) => Condition::Missing,
        () if !upstream.has_synced => Condition::Unsynchronised,
        () => Condition::Current,
    }
}
