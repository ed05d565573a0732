//! Where a node runs: its zone and its host. Replicas are placed far from their primary. Pure.

use std::net::IpAddr;

/// Where a node runs.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    /// `availability-zone`; empty if the node has none.
    pub zone: String,
    /// `cluster-discovery-host`, or the node's IP address.
    pub host: String,
}

impl Place {
    /// How likely two nodes fail together: 3 on the same host, 1 on different hosts of one zone, and else 0.
    pub fn closeness(&self, other: &Place) -> u32 {
        if self.host == other.host { 3 } else { u32::from(self.shares_zone(other)) }
    }

    /// Whether both have a zone, and it is the same.
    pub fn shares_zone(&self, other: &Place) -> bool {
        !self.zone.is_empty() && self.zone == other.zone
    }
}

impl From<IpAddr> for Place {
    /// The place of a node of which only the address is known.
    fn from(ip: IpAddr) -> Place {
        Place { zone: String::new(), host: ip.to_canonical().to_string() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_is_closer_than_a_zone_and_no_zone_is_not_shared() {
        let place = |zone: &str, host: &str| Place { zone: zone.to_owned(), host: host.to_owned() };
        assert_eq!(place("a", "1").closeness(&place("a", "1")), 3);
        assert_eq!(place("a", "1").closeness(&place("a", "2")), 1);
        assert_eq!(place("a", "1").closeness(&place("b", "2")), 0);
        assert_eq!(place("", "1").closeness(&place("", "2")), 0);
    }
}
