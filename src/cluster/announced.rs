//! What a node announces for clients only: its zone, and the addresses at which they reach it.
//!
//! Pings carry these values and nodes.conf stores them, both in the formats of Valkey 9.1. Nodes never connect to a
//! client address: the bus, replication and slot migration use `NodeAddress`.

use std::fmt::Write as _;
use std::net::{Ipv4Addr, Ipv6Addr};

use crate::config::Config;

/// How a client is connected. This decides which address and port of a node it is given.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClientKind {
    pub is_tls: bool,
    /// A Unix socket counts as IPv4.
    pub is_ipv6: bool,
}

impl ClientKind {
    /// In the order of [`ClientKind::index`].
    pub const ALL: [ClientKind; 4] = [
        ClientKind { is_tls: false, is_ipv6: false },
        ClientKind { is_tls: true, is_ipv6: false },
        ClientKind { is_tls: false, is_ipv6: true },
        ClientKind { is_tls: true, is_ipv6: true },
    ];

    /// The position in [`ClientKind::ALL`].
    pub fn index(self) -> usize {
        usize::from(self.is_tls) + 2 * usize::from(self.is_ipv6)
    }
}

/// A node's `availability-zone` and `cluster-announce-client-*`. What is not set is empty, or 0.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Announced {
    pub zone: String,
    pub ipv4: String,
    pub ipv6: String,
    pub port: u16,
    pub tls_port: u16,
}

impl Announced {
    pub fn of(config: &Config) -> Announced {
        Announced {
            zone: config.availability_zone.clone(),
            ipv4: config.cluster_announce_client_ipv4.clone(),
            ipv6: config.cluster_announce_client_ipv6.clone(),
            port: config.cluster_announce_client_port,
            tls_port: config.cluster_announce_client_tls_port,
        }
    }

    /// The IP address for clients of this kind, if one is set.
    pub fn ip_for(&self, client: ClientKind) -> Option<&str> {
        Some(if client.is_ipv6 { self.ipv6.as_str() } else { self.ipv4.as_str() }).filter(|ip| !ip.is_empty())
    }

    /// The port for clients with TLS, or without, if one is set.
    pub fn port_with(&self, is_tls: bool) -> Option<u16> {
        Some(if is_tls { self.tls_port } else { self.port }).filter(|port| *port != 0)
    }

    /// Appends `,name=value` for each value that is set. Redis 7.2 refuses a nodes.conf with these fields.
    pub(super) fn write_fields(&self, text: &mut String) {
        let port = |is_tls| self.port_with(is_tls).map(|port| port.to_string()).unwrap_or_default();
        let fields = [
            ("availability-zone", &self.zone),
            ("client-tls-port", &port(true)),
            ("client-tcp-port", &port(false)),
            ("client-ipv6", &self.ipv6),
            ("client-ipv4", &self.ipv4),
        ];
        for (name, value) in fields.into_iter().filter(|(_, value)| !value.is_empty()) {
            // Writing to a string does not fail.
            let _ = write!(text, ",{name}={value}");
        }
    }

    /// Takes a field of nodes.conf. Returns false for another field, and for a value that does not fit.
    pub(super) fn read_field(&mut self, name: &str, value: &str) -> bool {
        match (name, value.parse::<u16>()) {
            ("availability-zone", _) => self.zone = value.to_owned(),
            ("client-tls-port", Ok(port)) => self.tls_port = port,
            ("client-tcp-port", Ok(port)) => self.port = port,
            ("client-ipv6", _) if value.parse::<Ipv6Addr>().is_ok() => self.ipv6 = value.to_owned(),
            ("client-ipv4", _) if value.parse::<Ipv4Addr>().is_ok() => self.ipv4 = value.to_owned(),
            _ => return false,
        }
        true
    }
}
