//! Asks the source how far `import --follow` is behind.
//!
//! The offsets of the links tell that only while the linked nodes get all writes. So in a cluster, each reading also
//! checks that these nodes still serve the slots that they had at the start.

use std::time::Duration;

use super::import::{Feed, Import};
use super::layout::Shard;
use crate::admin::Failure;
use crate::admin::client::{Client, Trouble};
use crate::admin::monitor::Info;
use crate::admin::topology::{KnownNode, View};
use crate::base::clock::Clock;

/// The longest that one node may take to answer.
const ANSWER_LIMIT: Duration = Duration::from_secs(2);

/// Two streams have no common order, and a new shard has no link. So the keys of a slot that moves could be lost.
pub const SLOTS_HAVE_MOVED: &str = "slots have moved between shards of the source";

/// The INFO of each feed's node, or why the lag is unknown for now.
pub type Sources = Result<Vec<Info>, String>;

/// Connections to the nodes that send the writes.
#[derive(Default)]
pub struct Probe {
    clients: Vec<Client>,
}

impl Probe {
    /// Reads the state of the source, and notes its offsets in `import.completeness`.
    ///
    /// # Errors
    /// A slot of the source has left its shard, or its keys are leaving.
    pub fn read(&mut self, import: &mut Import) -> Result<Sources, Failure> {
        let time = Clock::read().unix();
        let (infos, views) = match self.ask(import) {
            Ok(answers) => answers,
            Err(trouble) => return Ok(Err(trouble.to_string())),
        };
        if import.source.shards.iter().zip(&views).any(|(shard, view)| have_slots_moved(shard, view)) {
            return Err(import.blame_source(Failure::line(SLOTS_HAVE_MOVED)));
        }
        // After a failover, the link may still be with the former primary, which need not know that it was replaced.
        let is_linked = |node: &KnownNode| views.iter().any(|view| view.myself().id == node.id);
        let mut owners = views.iter().flat_map(View::settled).filter(|node| !node.slots.is_empty());
        if let Some(owner) = owners.find(|owner| !is_linked(owner)) {
            return Ok(Err(format!("{}:{} serves slots, and the import has no link to it", owner.ip, owner.port)));
        }
        // A node that has restarted without its data reports a low offset, of another stream.
        let offset = |(feed, info): (&Feed, &Info)| {
            info.number("master_repl_offset").filter(|_| info.text("master_replid") == feed.replication_id)
        };
        if let Some(offsets) = import.feeds.iter().zip(&infos).map(offset).collect() {
            import.completeness.note(time, offsets);
        }
        Ok(Ok(infos))
    }

    /// Returns the INFO of each feed's node, and in a cluster its view, which is read later. After an error, the next
    /// call connects again.
    fn ask(&mut self, import: &Import) -> Result<(Vec<Info>, Vec<View>), Trouble> {
        let mut old = std::mem::take(&mut self.clients).into_iter();
        let (mut infos, mut views) = (Vec::new(), Vec::new());
        for feed in &import.feeds {
            let mut client = match old.next().filter(|client| client.name() == feed.node.to_string()) {
                Some(client) => client,
                None => Client::connect_within(&feed.node, &import.credentials, ANSWER_LIMIT, ANSWER_LIMIT)?,
            };
            client.renew()?;
            infos.push(client.info(&[])?);
            if import.source.is_cluster {
                views.push(client.view()?);
            }
            self.clients.push(client);
        }
        Ok((infos, views))
    }
}

/// Whether `view`, which is that of a node of `shard`, shows that slots have left or entered the shard, or are open.
fn have_slots_moved(shard: &Shard, view: &View) -> bool {
    let myself = view.myself();
    if !myself.is_replica {
        return shard.slots != myself.served().collect() || myself.open_slots().next().is_some();
    }
    // A primary that gives its last slot away becomes a replica in the shard that has taken it.
    let is_of_shard = |node: &KnownNode| {
        shard.replicas.iter().chain([&shard.primary]).any(|own| own.host == node.ip && own.port == node.port)
    };
    myself.primary.and_then(|id| view.get(id)).is_some_and(|primary| !is_of_shard(primary))
}

/// How many bytes of the sources' streams are not applied, given each source's INFO. It is not 0 while a link is
/// broken, since the offset may then be that of another stream.
pub fn lag_bytes(import: &Import, infos: &[Info]) -> u64 {
    let offset = |info: &Info| info.number("master_repl_offset").unwrap_or(u64::MAX);
    let lag = |(feed, info): (&Feed, &Info)| offset(info).saturating_sub(feed.offset).max(u64::from(!feed.is_linked));
    import.feeds.iter().zip(infos).map(lag).fold(0, u64::saturating_add)
}
