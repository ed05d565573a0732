//! Which replica an operator may promote when its primary is down. Applies `base::leadership` to the replicas' INFO, for
//! the advice of `check`, `fix`, the dashboard and `top`.

use super::client::Client;
use super::copies;
use super::members::{Cluster, Member};
use super::monitor::Info;
use crate::base::hex::HexId;
use crate::base::leadership::{
    self, Candidate, Condition, DataCopy, HistoryMark, HistoryPlace, Objection, Predecessor, Validity,
};

/// The `slave_repl_offset` of a replica that has given up its history for a full synchronisation.
const NO_OFFSET: u64 = 1;

/// The field in which a replica of slotcore in cluster mode says how its own elections judge it.
const CONDITION_FIELD: &str = "replica_condition";

/// Returns the data of a replica of slotcore, Redis or Valkey. Only `replica_condition` can show that they are outdated.
pub fn copy_of(info: &Info) -> DataCopy {
    // The time is -1 until there has been a link.
    let was_linked = info.text("master_link_status") == "up" || info.number("master_link_down_since_seconds").is_some();
    let offset = info.number("slave_repl_offset").filter(|offset| *offset != NO_OFFSET);
    let condition = if info.is_set("loading") {
        Condition::Loading
    } else if let Some(own) = Condition::parse(info.text(CONDITION_FIELD)) {
        own
    } else if !info.text("replica_halted_command").is_empty() {
        Condition::Halted
    } else if info.databases().is_empty() && !(was_linked && offset.is_some()) {
        Condition::Missing
    } else if was_linked {
        Condition::Current
    } else {
        Condition::Unsynchronised
    };
    let history = HexId::parse(info.text("master_replid").as_bytes()).map(|id| HistoryMark::of(&id));
    DataCopy {
        condition,
        place: history.zip(offset).map(|(history, offset)| HistoryPlace { history, offset }),
        primary_offset: offset.filter(|_| was_linked).unwrap_or(0),
    }
}

/// Returns the best of a shard's replicas, with the objection to its promotion if there is one.
pub fn best<T>(replicas: impl Iterator<Item = (T, DataCopy)>) -> Option<(T, Result<(), Objection>)> {
    let replicas: Vec<(T, DataCopy)> = replicas.collect();
    let copies: Vec<DataCopy> = replicas.iter().map(|(_, copy)| *copy).collect();
    // Among replicas that have synchronised, the offset decides: a link that has lasted longer may have lagged.
    let class = |copy: &DataCopy| copy.condition.min(Condition::Outdated);
    let (replica, copy) = replicas.into_iter().max_by(|(_, one), (_, other)| {
        class(one).cmp(&class(other)).then(one.compare(other)).then(one.condition.cmp(&other.condition))
    })?;
    let predecessor = Predecessor::Down { accepts_old_data: false, has_majority_restarted: false };
    Some((replica, leadership::may_lead(Candidate::of(copy), predecessor, copies)))
}

/// Returns what to do about each shard whose in-sync set has no member left, and about each primary that has slots and does
/// not answer, and whose replicas do. With `replication-mode sync`, also about one without such replicas.
pub fn advice(cluster: &mut Cluster) -> Vec<String> {
    let reports = copies::reports(cluster);
    let Cluster { members, missing, .. } = cluster;
    let is_sync = !missing.is_empty() && has_sync_sets(members);
    let lost = missing
        .iter()
        .filter(|missing| !missing.node.slots.is_empty() && reports.iter().all(|(id, _)| *id != missing.node.id));
    lost.filter_map(|primary| {
        let is_its_replica = |member: &&mut Member| member.myself().primary == Some(primary.node.id);
        if is_sync && members.iter().all(|member| member.myself().primary != Some(primary.node.id)) {
            return Some(format!(
                "no node of the shard of {} answers: start one; only if all are gone for good, add an empty node, and send it \
                 CLUSTER REPLICATE {} and then CLUSTER FAILOVER FORCE ACCEPT-DATA-LOSS",
                primary.name(),
                primary.node.id
            ));
        }
        if members.iter_mut().filter(is_its_replica).any(|replica| replica.replication().is_ok_and(has_set)) {
            return Some(format!(
                "{} does not answer: wait until a member of its in-sync set takes over, or start it again; only if all \
                 members are gone for good, send a replica CLUSTER FAILOVER FORCE ACCEPT-DATA-LOSS",
                primary.name()
            ));
        }
        let replicas = members.iter_mut().filter(is_its_replica);
        let (replica, verdict) = best(replicas.map(|replica| {
            let copy = ask_for_copy(&mut replica.client);
            ((replica.name().to_owned(), copy.is_some()), copy.unwrap_or_else(|| copy_of(&Info::default())))
        }))?;
        let (primary, (replica, has_answered)) = (primary.name(), replica);
        Some(match verdict {
            Ok(()) => format!(
                "{primary} does not answer, but its replica {replica} has its keys: wait until that takes over, or send it \
                 CLUSTER FAILOVER TAKEOVER, which loses the writes that it has not received"
            ),
            Err(objection) => format!(
                "{primary} does not answer, and its replica {replica} {}: start the primary again; only if its data are \
                 gone for good, send the replica CLUSTER FAILOVER TAKEOVER, which loses the writes that it lacks",
                if has_answered { objection.to_string() } else { "does not answer INFO".to_owned() }
            ),
        })
    })
    .chain(reports.iter().flat_map(|(_, lines)| lines).cloned())
    .collect()
}

/// Whether any of these nodes has an in-sync set.
fn has_sync_sets(members: &mut [Member]) -> bool {
    members.iter_mut().any(|member| member.replication().is_ok_and(has_set))
}

fn has_set(info: Info) -> bool {
    info.number("sync_set_version").is_some_and(|version| version > 0)
}

/// Returns the data of a replica in cluster mode as its elections judge them. `None` if it does not answer.
fn ask_for_copy(client: &mut Client) -> Option<DataCopy> {
    let info = client.info(&[]).ok()?;
    let mut copy = copy_of(&info);
    if let Some(down_s) = info.number("master_link_down_since_seconds")
        && info.text(CONDITION_FIELD).is_empty()
        && ask_for_validity(client).is_exceeded_by(down_s.saturating_mul(1000))
    {
        copy.condition = copy.condition.min(Condition::Outdated);
    }
    Some(copy)
}

/// Reads a replica's settings. Where CONFIG is refused, Redis's defaults stand in for them.
fn ask_for_validity(client: &mut Client) -> Validity {
    let mut setting = |name| client.ask(&["CONFIG", "GET", name]).ok()?.field(name)?.text().parse::<u64>().ok();
    Validity {
        factor: setting("cluster-replica-validity-factor").unwrap_or(10),
        node_timeout_ms: setting("cluster-node-timeout").unwrap_or(15_000),
        replica_ping_ms: setting("repl-ping-replica-period").unwrap_or(10).saturating_mul(1000),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn copy(fields: &str) -> DataCopy {
        copy_of(&Info::parse(fields.replace(' ', "\r\n").as_bytes()))
    }

    #[test]
    fn the_highest_offset_of_the_synchronised_replicas_is_best() {
        let at = |condition, primary_offset| DataCopy { condition, place: None, primary_offset };
        let copies = [at(Condition::Halted, 900), at(Condition::Outdated, 200), at(Condition::Current, 100)];
        assert_eq!(best(copies.into_iter().enumerate()), Some((1, Err(Objection::Unfit(Condition::Outdated)))));
    }

    #[test]
    fn info_tells_the_condition() {
        for (fields, expected) in [
            ("master_link_down_since_seconds:3 slave_repl_offset:90 db0:keys=1", Condition::Current),
            ("master_link_down_since_seconds:3 slave_repl_offset:90", Condition::Current),
            ("master_link_down_since_seconds:3 slave_repl_offset:1", Condition::Missing),
            ("master_link_down_since_seconds:-1 slave_repl_offset:90", Condition::Missing),
            ("master_link_down_since_seconds:-1 slave_repl_offset:90 db0:keys=1", Condition::Unsynchronised),
            ("master_link_down_since_seconds:3 replica_halted_command:arset db0:keys=1", Condition::Halted),
            ("master_link_down_since_seconds:3 replica_condition:outdated db0:keys=1", Condition::Outdated),
            ("master_link_down_since_seconds:3 loading:1 db0:keys=1", Condition::Loading),
        ] {
            assert_eq!(copy(fields).condition, expected, "{fields}");
        }
    }
}
