//! The report on a shard whose in-sync set has no member left: which copy has what, and what each choice loses.

use super::members::{Cluster, Member};
use super::monitor::Info;
use super::output::keys;
use crate::base::hex::HexId;
use crate::base::sorting::CompactSort;

const ORDER: &str = "CLUSTER FAILOVER FORCE ACCEPT-DATA-LOSS";

/// A node of the shard that answers.
struct Copy {
    name: String,
    is_primary: bool,
    keys_count: u64,
    /// The replication id that its data belong to, and how many bytes of that stream they include.
    place: Option<(String, u64)>,
}

impl Copy {
    fn of(name: &str, info: &Info) -> Copy {
        // A primary that has started from a snapshot has its place under the second id, which counts from 1.
        let (id, offset) = match info.is_replica() {
            true => (info.text("master_replid"), info.number("slave_repl_offset").filter(|offset| *offset > 1)),
            false => {
                (info.text("master_replid2"), info.number("second_repl_offset").map(|next| next.saturating_sub(1)))
            }
        };
        Copy {
            name: name.to_owned(),
            is_primary: !info.is_replica(),
            keys_count: info.databases().iter().map(|(_, keys_count)| keys_count).sum(),
            place: offset.map(|offset| (id.to_owned(), offset)),
        }
    }

    /// How many bytes of the replication stream `other` has beyond this copy. `None` if the two cannot be compared.
    fn bytes_behind(&self, other: &Copy) -> Option<u64> {
        let ((own_id, own), (other_id, theirs)) = self.place.as_ref().zip(other.place.as_ref())?;
        (own_id == other_id).then(|| theirs.saturating_sub(*own))
    }

    /// What the copy has, and what is lost if it leads.
    fn describe(&self, all: &[Copy]) -> String {
        let (role, lost) = match self.is_primary {
            true => ("primary", "the writes that it has not loaded from files at its start"),
            false => ("replica", "the writes that were acknowledged since it left the set"),
        };
        let keys = keys(self.keys_count);
        let offset = self.place.as_ref().map_or("no known offset".to_owned(), |(_, offset)| format!("offset {offset}"));
        let ahead = all.iter().filter_map(|other| Some((self.bytes_behind(other).filter(|bytes| *bytes > 0)?, other)));
        let gap = ahead
            .max_by_key(|(bytes, _)| *bytes)
            .map_or(String::new(), |(bytes, other)| format!(", with {bytes} bytes of writes that {} has", other.name));
        format!("  the {role} {} has {keys} and {offset}: {ORDER} there loses {lost}{gap}", self.name)
    }
}

/// Returns the report on each shard that is down until an operator acts, by the id of its primary.
pub fn reports(cluster: &mut Cluster) -> Vec<(HexId, Vec<String>)> {
    let mut nodes: Vec<(Info, &Member)> =
        cluster.members.iter_mut().map(|member| (info_of(member), &*member)).collect();
    let primary_of = |(_, member): &(Info, &Member)| member.myself().primary.unwrap_or(member.id());
    nodes.compact_sort_by_key(primary_of);
    let shards = nodes.chunk_by(|one, other| primary_of(one) == primary_of(other));
    let report = |nodes: &[(Info, &Member)]| {
        let is_in_set = |id: HexId| nodes.iter().any(|(info, _)| info.text("sync_set").contains(id.as_str()));
        let silent = cluster.missing.iter().filter(|missing| is_in_set(missing.node.id)).map(|missing| missing.name());
        let copies: Vec<Copy> = nodes.iter().map(|(info, member)| Copy::of(member.name(), info)).collect();
        (primary_of(&nodes[0]), lines(silent, &copies))
    };
    shards.filter(|nodes| nodes.iter().all(|(info, _)| info.text("sync_state") == "no-member")).map(report).collect()
}

/// Only a node whose shard is down is asked for its keys. One that refuses INFO says nothing.
fn info_of(member: &mut Member) -> Info {
    let replication = member.replication().unwrap_or_default();
    if replication.text("sync_state") != "no-member" {
        return replication;
    }
    member.client.info(&[]).unwrap_or(replication)
}

/// `silent` are the members of the set that do not answer.
fn lines(silent: impl Iterator<Item = String>, copies: &[Copy]) -> Vec<String> {
    let names: Vec<&str> = copies.iter().map(|copy| copy.name.as_str()).collect();
    let heading = format!(
        "the shard of {} is down, because no member of its in-sync set is up with its data; the node that you choose \
         replaces the data of the others:",
        names.join(" and ")
    );
    let start =
        |name| format!("  the member {name} does not answer: if it has kept all its data, starting it loses nothing");
    std::iter::once(heading).chain(silent.map(start)).chain(copies.iter().map(|copy| copy.describe(copies))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copies_of_one_stream_are_compared() {
        let copies = [
            ("a:1", "role:master master_replid:y master_replid2:x second_repl_offset:101 db0:keys=1"),
            ("b:1", "role:slave master_replid:x slave_repl_offset:250 db0:keys=2 db1:keys=5"),
            ("c:1", "role:slave master_replid:z slave_repl_offset:1"),
        ];
        let copies = copies.map(|(name, fields)| Copy::of(name, &Info::parse(fields.replace(' ', "\r\n").as_bytes())));
        let lines = lines(["d:1".to_owned()].into_iter(), &copies);
        let expected = [
            ("the shard of a:1 and b:1 and c:1 is down", "the others:"),
            ("  the member d:1 does not answer", "loses nothing"),
            ("  the primary a:1 has 1 key and offset 100:", "with 150 bytes of writes that b:1 has"),
            ("  the replica b:1 has 7 keys and offset 250:", "since it left the set"),
            ("  the replica c:1 has 0 keys and no known offset:", "since it left the set"),
        ];
        assert_eq!(lines.len(), expected.len());
        for (line, (start, end)) in lines.iter().zip(expected) {
            assert!(line.starts_with(start) && line.ends_with(end), "{line}");
        }
    }
}
