//! The data of `replication-mode sync`: the shard map, and how the voters agree on it. docs/internals/sync-protocol.md
//! has the protocol and its invariants. `machine::{in_sync, consensus, ownership::map_roles}` run it.

pub mod consensus;
pub mod floor;
pub mod map;
pub mod message;
#[cfg(test)]
mod tests;

use consensus::Acceptor;
use floor::Floor;
use map::ShardMap;

use crate::base::hex::HexId;
use crate::base::leadership::{HistoryMark, HistoryPlace};
use crate::base::member::CopyId;

/// The names of the variables in nodes.conf.
const MAP: &str = "sync-map";
const ACCEPTOR: &str = "sync-acceptor";
const COPY: &str = "sync-copy";
const FSYNC: &str = "sync-fsync";
const BOOT: &str = "sync-boot";
const LEASE: &str = "sync-lease";
const SERIES: &str = "sync-series";
const FLOORS: &str = "sync-floors";
const STOPPED_AT: &str = "sync-stopped-at";

/// What a node keeps in nodes.conf for this mode.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredSync {
    /// The latest map that is known to be chosen.
    pub map: ShardMap,
    /// This node's votes on the next version.
    pub acceptor: Acceptor,
    /// Names this node's data. It changes whenever they may lack something that the node has acknowledged.
    pub copy: CopyId,
    /// `appendfsync` is not `always`, so the files may lack acknowledged writes after a loss of power.
    pub delays_fsync: bool,
    /// The kernel's id of the boot in which the node has last run.
    pub boot_id: Option<u128>,
    /// No lease that the node has granted, and that may still hold, is longer. In milliseconds.
    pub lease_ms: u64,
    /// Where the data were when the node was shut down. A snapshot from there has all of them.
    pub stopped_at: Option<HistoryPlace>,
    /// Names the offsets of this node for as long as they have only grown. Files without an offset end a series.
    pub series: CopyId,
    /// The floors of other nodes.
    pub floors: Vec<(HexId, Floor)>,
}

impl StoredSync {
    /// The variables for nodes.conf, each with a blank before it. Empty in a cluster that has never used the mode.
    pub fn variables(&self) -> String {
        let mut text = String::new();
        if self.map.version > 0 {
            let fsync = if self.delays_fsync { "delayed" } else { "always" };
            text += &format!(" {MAP} {} {COPY} {} {FSYNC} {fsync}", self.map, self.copy);
            text.extend(self.boot_id.map(|id| format!(" {BOOT} {id:032x}")));
            text.extend((self.lease_ms > 0).then(|| format!(" {LEASE} {}", self.lease_ms)));
            text.extend((self.series != CopyId::NONE).then(|| format!(" {SERIES} {}", self.series)));
            let floors: Vec<String> = self.floors.iter().map(|(node, floor)| format!("{node}:{floor}")).collect();
            text.extend((!floors.is_empty()).then(|| format!(" {FLOORS} {}", floors.join("+"))));
        }
        if self.acceptor != Acceptor::default() {
            text += &format!(" {ACCEPTOR} {}", self.acceptor);
        }
        if let Some(HistoryPlace { history, offset }) = self.stopped_at {
            text += &format!(" {STOPPED_AT} {:016x}:{offset}", history.0);
        }
        text
    }

    /// Reads one variable of nodes.conf, and passes over those of other names. Returns `None` for an invalid value.
    pub fn read_variable(&mut self, name: &[u8], value: &[u8]) -> Option<()> {
        let text = || std::str::from_utf8(value).ok();
        match std::str::from_utf8(name).unwrap_or_default() {
            MAP => self.map = ShardMap::parse(text()?)?,
            ACCEPTOR => self.acceptor = Acceptor::parse(text()?)?,
            COPY => self.copy = CopyId::parse(text()?)?,
            FSYNC => self.delays_fsync = value != b"always",
            BOOT => self.boot_id = Some(u128::from_str_radix(text()?, 16).ok()?),
            LEASE => self.lease_ms = text()?.parse::<u32>().ok()?.into(),
            SERIES => self.series = CopyId::parse(text()?)?,
            FLOORS => {
                let entry = |text: &str| {
                    let (node, floor) = text.split_once(':')?;
                    HexId::parse(node.as_bytes()).zip(Floor::parse(floor))
                };
                self.floors = text()?.split('+').map(entry).collect::<Option<_>>()?;
            }
            STOPPED_AT => {
                let (history, offset) = text()?.split_once(':')?;
                let history = HistoryMark(u64::from_str_radix(history, 16).ok()?);
                self.stopped_at = Some(HistoryPlace { history, offset: offset.parse().ok()? });
            }
            _ => {}
        }
        Some(())
    }
}
