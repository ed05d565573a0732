//! Checks that the target still has the writes that it has acknowledged.
//!
//! A primary that restarts, or a replica that takes over, may have older values under the same number of keys. So each
//! check notes the process and the replication offset of every primary, and the next one looks for them again.

use std::time::Duration;

use super::pipeline::Pipeline;
use crate::admin::Failure;
use crate::admin::client::HostPort;
use crate::admin::monitor::Info;

/// How often the primaries are read while the layout names one that has become a replica.
const READ_ATTEMPTS: usize = 50;
const READ_INTERVAL: Duration = Duration::from_millis(100);
const INFO: [&[u8]; 1] = [b"INFO"];

type Primaries = Vec<(HostPort, Info)>;

pub struct History {
    /// The primaries that had slots at the last check, with their INFO.
    primaries: Primaries,
    /// The number of changes that the target had got by then.
    changes: u64,
}

impl History {
    /// Notes the state of the target before the first write.
    ///
    /// # Errors
    /// A primary is gone or refuses.
    pub fn begin(pipeline: &mut Pipeline) -> Result<History, Failure> {
        let mut history = History { primaries: Vec::new(), changes: 0 };
        history.check(pipeline, 0).map(|()| history)
    }

    /// Checks that no write was lost since the last call. `changes` is a number that grows with each write.
    ///
    /// # Errors
    /// A primary has restarted, has been replaced by a node that may lack writes, or is gone.
    pub fn check(&mut self, pipeline: &mut Pipeline, changes: u64) -> Result<(), Failure> {
        let (mut now, without_slots) = read_primaries(pipeline)?;
        for (node, then) in &self.primaries {
            let is_same_process = |info: &Info| info.text("run_id") == then.text("run_id");
            if now.iter().any(|(_, info)| is_same_process(info) && info.is_replica() == then.is_replica()) {
                continue;
            }
            let id = then.text("master_replid");
            // After further writes, only the former primary itself knows the offset of the last one.
            let needed = if changes == self.changes {
                end_of_stream(then, id)
            } else {
                let former = pipeline.ask(node, &INFO).ok().map(|reply| Info::parse(reply.bytes()));
                former.filter(is_same_process).and_then(|info| end_of_stream(&info, id))
            };
            let successors = now.iter().filter(|(other, _)| other != node);
            let reached = successors.filter_map(|(_, info)| end_of_stream(info, id)).max();
            if needed.is_none() || reached < needed {
                return Err(Failure::line(format!(
                    "the target's primary {node} has restarted or was replaced, and may have lost writes; empty the \
                     target and repeat the command"
                )));
            }
        }
        now.retain(|(node, _)| !without_slots.contains(node));
        *self = History { primaries: now, changes };
        Ok(())
    }
}

/// Returns all primaries with their INFO, and the addresses of those that have no slots.
fn read_primaries(pipeline: &mut Pipeline) -> Result<(Primaries, Vec<HostPort>), Failure> {
    let mut attempts = 1..READ_ATTEMPTS;
    loop {
        let layout = pipeline.current_layout()?;
        let replies = pipeline.ask_primaries(&INFO)?;
        let primaries: Primaries =
            replies.into_iter().map(|(node, reply)| (node, Info::parse(reply.bytes()))).collect();
        let is_outdated = layout.is_cluster && primaries.iter().any(|(_, info)| info.is_replica());
        if !is_outdated || attempts.next().is_none() {
            let without_slots = layout.shards.into_iter().filter(|shard| shard.slots.is_empty());
            return Ok((primaries, without_slots.map(|shard| shard.primary).collect()));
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
