//! What INFO tells of replication: of this node's replicas, and of its primary.

use super::replicas::SyncCounts;
use super::state::Replication;
use super::throttle::WriteLimit;
use super::upstream::UpstreamFigures;
use crate::base::clock::MonotonicMillis;
use crate::base::hex::HexId;
use crate::config::Config;

const NO_FAILOVER: &str = "no-failover";

/// A copy of core 0's books, as INFO needs them.
#[derive(Clone, Debug)]
pub struct ReplicationFigures {
    /// `slave0` and so on, without their names.
    pub replicas: Vec<String>,
    /// Of a replica: its primary.
    pub upstream: Option<UpstreamFigures>,
    pub good_replicas: usize,
    /// `master_failover_state`.
    pub failover_state: &'static str,
    /// `shutdown_in_milliseconds`, while the node waits for its replicas to end.
    pub leaves_in_ms: Option<i64>,
    /// See [`Replication::hold_left_ms`].
    pub hold_left_ms: i64,
    pub id: HexId,
    pub second: (HexId, i64),
    /// `master_repl_offset`.
    pub place: u64,
    pub log: LogFigures,
    pub write_limit: WriteLimit,
    pub syncs: SyncCounts,
    /// Of writes that this node took as a primary, and that its successors lacked.
    pub discarded_bytes: u64,
}

/// What the log contains, and who holds its memory.
#[derive(Clone, Copy, Debug, Default)]
pub struct LogFigures {
    /// The offset at which it begins. `None` if no log is kept.
    pub begin: Option<u64>,
    pub kept_bytes: u64,
    pub memory_bytes: u64,
    /// The part of the memory that exceeds `repl-backlog-size` because replicas have not been sent it.
    pub replicas_memory_bytes: u64,
}

impl LogFigures {
    fn of(replication: &Replication, config: &Config) -> LogFigures {
        let log = &replication.log;
        let unsent_bytes = replication.replicas.least_place().map_or(0, |place| log.end().saturating_sub(place));
        let (memory_bytes, size_bytes) = (log.memory_bytes() as u64, config.repl_backlog_size);
        LogFigures {
            begin: log.is_kept().then(|| log.begin()),
            kept_bytes: log.kept_bytes(),
            memory_bytes,
            replicas_memory_bytes: if unsent_bytes > size_bytes { memory_bytes.saturating_sub(size_bytes) } else { 0 },
        }
    }

    /// `mem_replication_backlog`.
    pub fn backlog_memory_bytes(self) -> u64 {
        self.memory_bytes - self.replicas_memory_bytes
    }
}

impl ReplicationFigures {
    pub fn of(replication: &Replication, config: &Config, now: MonotonicMillis) -> ReplicationFigures {
        let (log, replicas) = (&replication.log, &replication.replicas);
        let line = |replica: &super::replicas::Replica| {
            let lag_s = if replica.state.is_online() { replica.lag_s(now) } else { 0 };
            format!(
                "ip={},port={},state={},offset={},lag={lag_s}{}",
                replica.host,
                replica.facts.port,
                replica.state.name(),
                replica.acked.unwrap_or(0),
                if replica.facts.channel.is_compressed { ",compression=zstd" } else { "" },
            )
        };
        ReplicationFigures {
            replicas: replicas.list.iter().map(line).collect(),
            upstream: replication.upstream.as_ref().map(|upstream| upstream.figures(log.end(), now)),
            good_replicas: replicas.good_count(config, now),
            failover_state: replication.failover.as_ref().map_or(NO_FAILOVER, |failover| failover.stage.name()),
            leaves_in_ms: replication.leaves_by.map(|by| by.since(now)),
            hold_left_ms: replication.hold_left_ms(now),
            id: replication.history.id,
            second: replication.history.second(),
            place: log.end(),
            log: LogFigures::of(replication, config),
            write_limit: replicas.write_limit,
            syncs: replicas.syncs,
            discarded_bytes: replication.lineage.discarded_bytes,
        }
    }

    /// `repl_backlog_first_byte_offset`: counted from 1, 0 without a log.
    pub fn first_byte(&self) -> u64 {
        self.log.begin.map_or(0, |begin| begin + 1)
    }
}

impl Default for ReplicationFigures {
    fn default() -> ReplicationFigures {
        ReplicationFigures {
            replicas: Vec::new(),
            upstream: None,
            good_replicas: 0,
            failover_state: NO_FAILOVER,
            leaves_in_ms: None,
            hold_left_ms: 0,
            id: HexId::ZEROS,
            second: (HexId::ZEROS, -1),
            place: 0,
            log: LogFigures::default(),
            write_limit: WriteLimit::default(),
            syncs: SyncCounts::default(),
            discarded_bytes: 0,
        }
    }
}
