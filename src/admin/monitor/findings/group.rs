//! The findings about a failover group as a whole, its users and its witnesses.

use super::Findings;
use crate::admin::monitor::model::{Severity, Status};
use crate::admin::output::count;

impl Findings<'_> {
    pub(super) fn check_group(&mut self) {
        let Some(group) = &self.snapshot.group else { return };
        let answering = self.snapshot.nodes().find(|node| node.status == Status::Up);
        let command = answering.map_or_else(|| self.health(&self.snapshot.entry), |node| self.cli(node, "info group"));
        if !group.has_formed {
            let (title, advice) = (format!("The group {} has not formed", group.name), group.outage.as_str());
            // Members that replicate another server are waiting for their promotion.
            let is_copying = self.snapshot.nodes().any(|node| node.is_replica);
            let severity = if is_copying { Severity::Note } else { Severity::Critical };
            return self.add(severity, title, &format!("It elects no primary yet: {advice}."), command);
        }
        if !group.outage.is_empty() {
            let advice = match group.has_majority() {
                true => "A replica should take over within seconds. If none does, the logs of the replicas say why.",
                false => "No majority of its members answers. Start them again, or check the network between them.",
            };
            self.add(Severity::Critical, format!("The group {} takes no writes", group.name), advice, command.clone());
        }
        for member in group.members.iter().filter(|member| member.differing_users_count > 0) {
            let users = count(member.differing_users_count as usize, "user");
            let title = format!("{} has {users} unlike the other members", member.address());
            let advice = "A file counts only for its own member, so a failover would change who may log in. Give all \
                          members the same files, and restart those that have read others.";
            self.add(Severity::Warning, title, advice, command.clone());
        }
        for witness in group.members.iter().filter(|member| member.is_witness && !member.is_up) {
            let (address, advice) = (witness.address(), "Start it again. A failover needs a majority of the members.");
            let command = self.health(&address.to_string());
            self.add(Severity::Warning, format!("The witness {address} does not answer"), advice, command);
        }
    }

    /// Returns advice for a cluster with the commands that these nodes have: in a group, FAILOVER has no CLUSTER before it.
    pub(super) fn with_own_commands(&self, text: &str) -> String {
        match self.snapshot.group {
            Some(_) => text.replace("CLUSTER FAILOVER", "FAILOVER").replace("cluster failover", "failover"),
            None => text.to_owned(),
        }
    }
}
