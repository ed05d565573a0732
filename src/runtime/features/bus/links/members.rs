//! Turns `group-members` into the addresses of cluster buses.

use std::net::{IpAddr, Ipv4Addr};

use crate::cluster::settings::{BUS_PORT_OFFSET, ClusterSettings};
use crate::config::{Config, Discovery};
use crate::runtime::net::names::{Answer, Names};

/// Debian and Ubuntu resolve the name of their own host to this address.
const OWN_NAME_IP: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 1, 1));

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
            // With `tls-cluster`, the bus is above the `tls-port`, whichever of its ports a member is listed with.
            Some(port) if config.cluster_port == 0 && port != config.port => port.saturating_add(BUS_PORT_OFFSET),
            _ => ClusterSettings::bus_port(config),
        };
        let (hosts, each_count_max) = match Discovery::parse(&config.group_members).ok()?? {
            Discovery::Dns { name, port } => (vec![(name, bus_port(port))], usize::MAX),
            Discovery::Hosts(hosts) => {
                (hosts.into_iter().map(|(host, port)| (host, bus_port(Some(port)))).collect(), 1)
            }
        };
        let mut listed = ListedMembers { addresses: Vec::new(), is_complete: true };
        let own_bus_port = ClusterSettings::bus_port(config);
        let mut has_own_name = false;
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
            has_own_name |= host.parse::<IpAddr>().is_err() && ips.contains(&OWN_NAME_IP) && bus_port == own_bus_port;
            listed.addresses.extend(ips.iter().take(each_count_max).map(|ip| (ip.to_string(), bus_port)));
        }
        if has_own_name {
            listed.drop_own_name();
        }
        Some(listed)
    }

    /// Leaves this node out if the others are on other machines. It may not listen on [`OWN_NAME_IP`], and no other member
    /// could reach it there. It learns its address from them.
    fn drop_own_name(&mut self) {
        let is_remote = |(ip, _): &(String, u16)| ip.parse().is_ok_and(|ip: IpAddr| !ip.is_loopback());
        if self.addresses.iter().any(is_remote) {
            self.addresses.retain(|(ip, _)| ip.parse() != Ok(OWN_NAME_IP));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_own_name_is_left_out_only_beside_other_machines() {
        for (other, kept_count) in [("10.0.0.2", 1), ("127.0.0.2", 2)] {
            let addresses = ["127.0.1.1", other].map(|ip| (ip.to_owned(), 16379)).to_vec();
            let mut listed = ListedMembers { addresses, is_complete: true };
            listed.drop_own_name();
            assert_eq!((listed.addresses.len(), listed.addresses.pop()), (kept_count, Some((other.to_owned(), 16379))));
        }
    }
}
