//! Finds out whether the target still has the writes that it has acknowledged.
//!
//! A count of keys cannot tell: other keys hide missing ones, and a primary that restarts or a replica that takes over
//! may have older values. So each update notes the process, the replication offset and the evictions of every primary,
//! and the next one compares them.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::layout::Shard;
use super::pipeline::Pipeline;
use crate::admin::Failure;
use crate::admin::client::HostPort;
use crate::admin::monitor::Info;
use crate::base::slot::SlotSet;

/// How often the primaries are read while the layout names one that has become a replica.
const READ_ATTEMPTS: usize = 50;
const READ_INTERVAL: Duration = Duration::from_millis(100);

/// A primary of the target at one moment.
struct Primary {
    node: HostPort,
    slots: SlotSet,
    info: Info,
}

impl Primary {
    fn is_process_of(&self, info: &Info) -> bool {
        self.info.text("run_id") == info.text("run_id")
    }

    /// Whether this process has kept its role and its data since `then`. It may have been a replica in between, and have
    /// copied a node that lacked writes. Then it has another replication id.
    fn continues(&self, then: &Primary) -> bool {
        // A primary also gets another id when it creates or frees its backlog. It was not promoted then, so it has no second id.
        let was_promoted = self.info.text("master_replid") != then.info.text("master_replid")
            && self.info.number("second_repl_offset").is_some();
        self.info.is_replica() == then.info.is_replica() && !was_promoted
    }
}

pub struct History {
    /// As of the last update.
    primaries: Vec<Primary>,
    /// The number of changes that the target had got by then.
    changes: u64,
    updated: Instant,
    /// The first primary whose writes may be lost.
    doubted: Option<HostPort>,
    /// How many keys each primary has evicted since the beginning.
    evicted: BTreeMap<HostPort, u64>,
}

impl History {
    /// Notes the state of the target before the first write.
    ///
    /// # Errors
    /// A primary is gone or refuses.
    pub fn begin(pipeline: &mut Pipeline) -> Result<History, Failure> {
        Ok(History {
            primaries: read_primaries(pipeline)?,
            changes: pipeline.changes(),
            updated: Instant::now(),
            doubted: None,
            evicted: BTreeMap::new(),
        })
    }

    /// The time since the last update.
    pub fn age(&self) -> Duration {
        self.updated.elapsed()
    }

    /// A primary that has restarted, or was replaced by a node that may lack writes.
    pub fn doubted(&self) -> Option<&HostPort> {
        self.doubted.as_ref()
    }

    /// A primary that has evicted keys, and how many.
    pub fn evicted(&self) -> Option<(&HostPort, u64)> {
        self.evicted.iter().map(|(node, count)| (node, *count)).find(|(_, count)| *count > 0)
    }

    /// Compares the target with its state at the last update, after all earlier requests.
    ///
    /// # Errors
    /// A primary is gone or refuses.
    pub fn update(&mut self, pipeline: &mut Pipeline) -> Result<(), Failure> {
        let now = read_primaries(pipeline)?;
        for then in &self.primaries {
            let same = now.iter().find(|now| then.is_process_of(&now.info));
            if let Some(same) = same.filter(|same| same.continues(then)) {
                let [before, after] = [then, same].map(|primary| primary.info.number("evicted_keys").unwrap_or(0));
                *self.evicted.entry(same.node.clone()).or_default() += after.saturating_sub(before);
            } else if self.doubted.is_none() && !self.has_handed_over(then, &now, pipeline) {
                self.doubted = Some(then.node.clone());
            }
        }
        (self.primaries, self.changes, self.updated) = (now, pipeline.changes(), Instant::now());
        Ok(())
    }

    /// Whether the primaries of `now` have all writes of `then`, whose process is no longer a primary.
    fn has_handed_over(&self, then: &Primary, now: &[Primary], pipeline: &mut Pipeline) -> bool {
        if then.slots.is_empty() {
            // It has had writes only if it has got slots since.
            return now.iter().all(|now| now.node != then.node || now.slots.is_empty());
        }
        // The address may be a `group-port`, which leads to the successor by now.
        let layout = pipeline.layout().clone();
        let mut addresses = std::iter::once(&then.node).chain(layout.nodes().filter(|_| layout.is_group));
        let former = addresses.find_map(|address| {
            let info = Info::parse(pipeline.ask(address, &[b"INFO"]).ok()?.bytes());
            then.is_process_of(&info).then_some(info)
        });
        let mut heirs = now.iter().filter(|now| now.slots.overlaps(&then.slots));
        // It has given its slots to other shards, and has become a replica for that reason.
        let is_other_shard = |heir: &Primary| {
            heir.node != then.node && self.primaries.iter().any(|known| known.is_process_of(&heir.info))
        };
        if former.is_some() && heirs.all(is_other_shard) {
            return true;
        }
        let id = then.info.text("master_replid");
        // After further writes, only the former primary itself knows the offset of the last one.
        let witness = if pipeline.changes() == self.changes { Some(&then.info) } else { former.as_ref() };
        let needed = witness.and_then(|info| end_of_stream(info, id));
        let successors =
            now.iter().filter(|other| other.node != then.node || layout.is_group && !then.is_process_of(&other.info));
        needed.is_some() && successors.filter_map(|other| end_of_stream(&other.info, id)).max() >= needed
    }
}

/// Returns all primaries, also those without slots.
fn read_primaries(pipeline: &mut Pipeline) -> Result<Vec<Primary>, Failure> {
    let mut attempts = 1..READ_ATTEMPTS;
    loop {
        let infos = pipeline.read_infos()?;
        // The request may have waited for a failover, which changes the layout.
        let layout = pipeline.layout();
        let primary = |((node, info), shard): (_, &Shard)| Primary { node, slots: shard.slots.clone(), info };
        let primaries: Vec<Primary> = infos.into_iter().zip(&layout.shards).map(primary).collect();
        let is_outdated = layout.is_elected() && primaries.iter().any(|primary| primary.info.is_replica());
        if !is_outdated || attempts.next().is_none() {
            return Ok(primaries);
        }
        std::thread::sleep(READ_INTERVAL);
    }
}

/// The offset up to which a node has the replication stream `id`. `None` if it does not know that stream.
fn end_of_stream(info: &Info, id: &str) -> Option<u64> {
    if info.text("master_replid") == id {
        info.number("master_repl_offset")
    } else if info.text("master_replid2") == id {
        info.number("second_repl_offset")?.checked_sub(1)
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn primary(id: &str, second_offset: i64) -> Primary {
        let fields = format!("role:master\r\nmaster_replid:{id}\r\nsecond_repl_offset:{second_offset}");
        let node = HostPort { host: "node".to_owned(), port: 1 };
        Primary { node, slots: SlotSet::new(), info: Info::parse(fields.as_bytes()) }
    }

    #[test]
    fn a_primary_that_was_a_replica_in_between_does_not_continue() {
        let then = primary("a", 50);
        assert!(primary("a", 50).continues(&then));
        assert!(primary("b", -1).continues(&then), "it has got its first replica");
        assert!(!primary("c", 90).continues(&then));
    }
}
