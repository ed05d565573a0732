//! The findings about nodes that answer, and whose verdict says that they refuse or hold requests.

use super::Findings;
use crate::admin::monitor::model::{Node, Severity, Status};
use crate::admin::output::count;
use crate::base::verdict::{Impact, Question, Reason};

impl Findings<'_> {
    /// Adds one finding for a cluster that is down, and one for each node with another reason.
    pub(super) fn check_verdicts(&mut self) {
        let snapshot = self.snapshot;
        let is_down = |node: &&Node| node.outage().is_some_and(|(_, reason)| reason == Reason::ClusterDown);
        let down_count = snapshot.nodes().filter(is_down).count();
        if let Some(first) = snapshot.nodes().find(is_down) {
            let title = format!("The cluster is down for {}", count(down_count, "node"));
            let advice =
                "They answer CLUSTERDOWN, because slots have no working primary or they do not reach most primaries.";
            self.add(Severity::Critical, title, advice, self.cli(first, "cluster nodes"));
        }
        for node in snapshot.nodes().filter(|node| node.status != Status::Failed) {
            let delay = || {
                Some((Question::Writes, node.reason(Question::Writes).filter(|reason| *reason == Reason::SlowReplica)?))
            };
            if let Some(((question, reason), judged)) = node.outage().or_else(delay).zip(node.verdict)
                && let Some((advice, words)) = remedy(reason)
                && !(self.is_for_check() && reason == Reason::NotInSync && !node.is_replica)
            {
                let is_critical = !node.is_replica && reason.impact() == Impact::Outage;
                let severity = if is_critical { Severity::Critical } else { Severity::Warning };
                let title = format!("{} {}", node.address(), judged.verdict.describe(question));
                let advice = &self.with_own_commands(advice);
                self.add(severity, title, advice, self.cli(node, words));
            }
        }
    }
}

/// The advice, and the words for redis-cli. `None` if another rule has the finding, or nothing is wrong.
fn remedy(reason: Reason) -> Option<(&'static str, &'static str)> {
    Some(match reason {
        Reason::BusyScript => (
            "Stop it with SCRIPT KILL or FUNCTION KILL. One that has written stops only with SHUTDOWN NOSAVE, which loses \
             what is not saved or replicated.",
            "script kill",
        ),
        Reason::Loading => ("Wait. INFO says how long it will take.", "info persistence"),
        Reason::LinkDown => {
            ("Its log says why: often the primary is down, or masterauth is wrong.", "info replication")
        }
        Reason::TooFewReplicas => ("Start its replicas again, or find out why they lag.", "info replication"),
        Reason::Paused => (
            "If no failover or tool needs the pause, end it. A pause of reads ends only by its time.",
            "client unpause",
        ),
        Reason::Handover => {
            ("This should end within seconds. If it does not, a replica is not catching up.", "info replication")
        }
        Reason::Blocked => ("Look for the slow command that keeps the core busy.", "slowlog get"),
        Reason::CutOff => ("Check its network, and look for a slow command that keeps a core busy.", "slowlog get"),
        Reason::OutOfMemory => ("Delete keys, add a shard, or raise maxmemory if the host has room.", "info memory"),
        Reason::SlowDisk => ("Replies to writes wait for it. Check what else uses the disk.", "info persistence"),
        Reason::NotInSync => (
            "A replica joins by itself while its primary is up. Otherwise start a node of the set. If none has its data, \
             CLUSTER FAILOVER FORCE ACCEPT-DATA-LOSS lets this node lead.",
            "info replication",
        ),
        Reason::AwaitsSet => (
            "A replica is slow or down. It leaves the set within the node timeout, if a majority of the voters is up.",
            "info replication",
        ),
        Reason::SlowReplica => ("Check the network, and the CPU and the slow log of its replicas.", "info replication"),
        Reason::Witness | Reason::Unconfirmed => return None,
        Reason::ClusterDown | Reason::SaveFailed | Reason::AofFailed => return None,
        Reason::Halted | Reason::NoData | Reason::Unsynchronised | Reason::Outdated | Reason::ShuttingDown => {
            return None;
        }
        Reason::Primary | Reason::Replica | Reason::NoSlots | Reason::NoFailover | Reason::Migration => return None,
    })
}
