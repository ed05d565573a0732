//! Turns `group-members` into the addresses of cluster buses.

use std::net::IpAddr;

use super::names::{Answer, Names};
use crate::cluster::settings::{BUS_PORT_OFFSET, ClusterSettings};
use crate::config::{Config, Discovery};

/// What `group-members` stands for now.
pub struct ListedMembers {
    /// IP addresses and bus ports.
    pub addresses: Vec<(String, u16)>,
    /// Every name has an address.
    pub is_complete: bool,
}

impl ListedMembers {
    /// Uses what `names` knows, and begins the look-ups that are due. `None` without `group-members`.
    pub fn resolve(config: &Config, names: &mut Names, now_ms: u64) -> Option<ListedMembers> {
        let bus_port = |port: Option<u16>| match port {
            Some(port) if config.cluster_port == 0 => port.saturating_add(BUS_PORT_OFFSET),
            _ => ClusterSettings::bus_port(config),
        };
        let (hosts, each_count_max) = match Discovery::parse(&config.group_members).ok()?? {
            Discovery::Dns { name, port } => (vec![(name, bus_port(port))], usize::MAX),
            Discovery::Hosts(hosts) => {
                (hosts.into_iter().map(|(host, port)| (host, bus_port(Some(port)))).collect(), 1)
            }
        };
        let mut listed = ListedMembers { addresses: Vec::new(), is_complete: true };
        for (host, bus_port) in hosts {
            let ips = match host.parse::<IpAddr>() {
                Ok(ip) => vec![ip],
                Err(_) => match names.resolve(&host, now_ms) {
                    // With both families, a name has two addresses for each member.
                    Answer::Found(ips) => ips.iter().filter(|ip| ip.is_ipv4() == ips[0].is_ipv4()).copied().collect(),
                    Answer::Failed(_) | Answer::Pending => Vec::new(),
                },
            };
            listed.is_complete &= !ips.is_empty();
            listed.addresses.extend(ips.iter().take(each_count_max).map(|ip| (ip.to_string(), bus_port)));
        }
        Some(listed)
    }
}
