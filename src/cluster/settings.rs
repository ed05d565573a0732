//! The part of the configuration that the cluster state follows.

use super::announced::Announced;
use super::group::GroupSettings;
use crate::base::leadership::Validity;
use crate::config::{AppendFsync, Config, EndpointType, ReplicationMode};

/// The bus listens this much above the port unless cluster-port says otherwise.
pub const BUS_PORT_OFFSET: u16 = 10_000;
/// About 50 days. A longer `cluster-node-timeout` acts as this one, so that its multiples and sums do not overflow.
const NODE_TIMEOUT_MAX_MS: u64 = u32::MAX as u64;
/// More than a century. The same for `cluster-blacklist-ttl`.
const BAN_MAX_S: u64 = u32::MAX as u64;
/// Less than a tick. A group has few members, so each can be pinged with every tick, and silence is noticed at once.
const GROUP_PING_INTERVAL_MS: u64 = 50;

/// What this node announces of itself and how it judges the cluster; compared whole to see whether anything moved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterSettings {
    /// Empty: learned from peers.
    pub announce_ip: String,
    pub port: u16,
    pub tls_port: u16,
    pub bus_port: u16,
    pub hostname: String,
    pub human_name: String,
    pub announced: Announced,
    pub no_failover: bool,
    pub require_full_coverage: bool,
    pub node_timeout_ms: u64,
    /// cluster-ping-interval; 0 for half the node timeout.
    pub ping_interval_ms: u64,
    /// cluster-message-gossip-perc: 1 to 100.
    pub gossip_percent: usize,
    /// A manual failover is over after so long, done or not.
    pub manual_failover_ms: u64,
    /// `replication-mode sync`.
    pub wants_sync: bool,
    /// `appendonly`.
    pub has_files: bool,
    /// `appendfsync always`, also during rewrites.
    pub fsyncs_always: bool,
    /// `min-replicas-to-write` is on, so a primary that is alone in its in-sync set acknowledges no write.
    pub needs_replica: bool,
    /// `cluster-allow-reads-when-down`.
    pub allows_reads_when_down: bool,
    /// `cluster-hold-writes-when-cut-off`.
    pub holds_writes_when_cut_off: bool,
    /// Gossip does not bring back a forgotten node for so long.
    pub ban_ms: u64,
    /// Replicas that a primary keeps before one of them may migrate.
    pub migration_barrier: usize,
    /// This node may change its shard by itself: for a primary without replicas, or after its shard's last slot.
    pub allow_replica_migration: bool,
    /// A replica whose primary was last heard longer ago than this many node timeouts does not take over; 0: however long.
    pub validity_factor: u64,
    /// repl-ping-replica-period: so long may be between two words of a primary that is well.
    pub replica_ping_ms: u64,
    /// The bus speaks TLS: its packets name the port for TLS first.
    pub tls_cluster: bool,
    /// A replica connects to the TLS port of its primary.
    pub tls_replication: bool,
    pub endpoint_type: EndpointType,
    /// `None` in a cluster.
    pub group: Option<GroupSettings>,
}

impl ClusterSettings {
    pub fn of(config: &Config) -> ClusterSettings {
        ClusterSettings::beside_bus(config, ClusterSettings::bus_port(config))
    }

    /// The same for a node whose bus listens on `bus_port`: it stays there when `port` changes.
    pub fn beside_bus(config: &Config, bus_port: u16) -> ClusterSettings {
        let announced = |announced: u16, own: u16| if announced != 0 { announced } else { own };
        ClusterSettings {
            announce_ip: config.cluster_announce_ip.clone(),
            port: announced(config.cluster_announce_port, config.port),
            tls_port: announced(config.cluster_announce_tls_port, config.tls_port),
            bus_port: announced(config.cluster_announce_bus_port, bus_port),
            hostname: config.cluster_announce_hostname.clone(),
            human_name: config.cluster_announce_human_nodename.clone(),
            announced: Announced::of(config),
            no_failover: config.cluster_replica_no_failover || config.is_in_group() && config.replica_priority == 0,
            require_full_coverage: config.cluster_require_full_coverage,
            node_timeout_ms: config.cluster_node_timeout.min(NODE_TIMEOUT_MAX_MS),
            ping_interval_ms: match config.cluster_ping_interval {
                0 if config.is_in_group() => GROUP_PING_INTERVAL_MS,
                interval_ms => interval_ms,
            },
            gossip_percent: config.cluster_message_gossip_perc as usize,
            manual_failover_ms: u64::from(config.cluster_manual_failover_timeout),
            wants_sync: config.replication_mode == ReplicationMode::Sync,
            has_files: config.appendonly,
            allows_reads_when_down: config.cluster_allow_reads_when_down,
            holds_writes_when_cut_off: config.cluster_hold_writes_when_cut_off,
            needs_replica: config.min_replicas_to_write > 0 && config.min_replicas_max_lag > 0,
            fsyncs_always: config.appendfsync == AppendFsync::Always && !config.no_appendfsync_on_rewrite,
            ban_ms: config.cluster_blacklist_ttl.min(BAN_MAX_S) * 1000,
            migration_barrier: config.cluster_migration_barrier as usize,
            // With resizing, discovery places the nodes. One that changed its shard by itself would undo the plan, or
            // would copy a primary's data just before it is removed.
            allow_replica_migration: config.cluster_allow_replica_migration && !config.cluster_discovery_resize,
            validity_factor: u64::from(config.cluster_replica_validity_factor),
            replica_ping_ms: u64::from(config.repl_ping_replica_period) * 1000,
            tls_cluster: config.tls_cluster,
            tls_replication: config.tls_replication,
            endpoint_type: config.cluster_preferred_endpoint_type,
            group: GroupSettings::of(config),
        }
    }

    /// For how long a replica without a link may still be elected.
    pub(super) fn validity(&self) -> Validity {
        Validity {
            factor: self.validity_factor,
            node_timeout_ms: self.node_timeout_ms,
            replica_ping_ms: self.replica_ping_ms,
        }
    }

    /// Where the bus of a node that starts now listens.
    pub fn bus_port(config: &Config) -> u16 {
        let default_port = if config.tls_cluster { config.tls_port } else { config.port };
        if config.cluster_port != 0 { config.cluster_port } else { default_port.saturating_add(BUS_PORT_OFFSET) }
    }

    /// A port that leaves no room for the bus is refused at the start.
    ///
    /// # Errors
    /// Redis's line for the operator.
    pub fn check_ports(config: &Config) -> Result<(), String> {
        let port = if config.tls_cluster { config.tls_port } else { config.port };
        if config.cluster_port == 0 && port > u16::MAX - BUS_PORT_OFFSET {
            return Err(
                "Redis port number too high. Cluster communication port is 10,000 port numbers higher than your \
                        Redis port. Your Redis port number must be 55535 or less."
                    .to_owned(),
            );
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn announced_ports_win_over_own_ones() {
        let mut config = Config { port: 7000, ..Config::default() };
        let ports = |config: &Config| {
            let settings = ClusterSettings::of(config);
            (settings.port, settings.bus_port)
        };
        assert_eq!(ports(&config), (7000, 17000));
        config.cluster_port = 9000;
        assert_eq!(ports(&config), (7000, 9000));
        (config.cluster_announce_port, config.cluster_announce_bus_port) = (1, 2);
        assert_eq!(ports(&config), (1, 2));
    }

    #[test]
    fn the_bus_needs_room_above_the_port() {
        let config = |port, cluster_port| Config { port, cluster_port, ..Config::default() };
        assert!(ClusterSettings::check_ports(&config(55535, 0)).is_ok());
        assert!(ClusterSettings::check_ports(&config(55536, 0)).is_err());
        assert!(ClusterSettings::check_ports(&config(55536, 1)).is_ok());
    }
}
