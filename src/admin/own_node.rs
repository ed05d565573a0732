//! Where the node of this machine can be asked, from its configuration: for `slotcore health`, and for discovery, which runs inside of the
//! node. Never at an address of another host, where another node may answer.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs};
use std::path::{Path, PathBuf};

use nix::ifaddrs::getifaddrs;

use super::client::{Client, Credentials, Trouble};
use crate::base::sorting::CompactSort;
use crate::config::Config;
use crate::tls::Connector;

/// One place where the node listens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ListenAddress {
    Port(SocketAddr),
    Socket(PathBuf),
}

impl fmt::Display for ListenAddress {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ListenAddress::Port(address) => address.fmt(out),
            ListenAddress::Socket(path) => path.display().fmt(out),
        }
    }
}

/// The places to try, in this order: loopback addresses, other addresses in the order of `bind`, and without a port the Unix socket. Without
/// both, the addresses have the TLS port. There is always one. `folder`: where the node works, as this process names it.
pub fn places(config: &Config, folder: &Path) -> Vec<ListenAddress> {
    let own = own_addresses();
    let port = if has_only_tls(config) { config.tls_port } else { config.port };
    let mut ports: Vec<SocketAddr> = config.bind.iter().filter_map(|name| address_of(name, port)).collect();
    ports.retain(|address| address.ip().is_loopback() || own.contains(&address.ip()));
    ports.compact_sort_by_key(|address| !address.ip().is_loopback());
    let socket = || ListenAddress::Socket(folder.join(&config.unixsocket));
    let mut places: Vec<ListenAddress> = match (config.port, config.unixsocket.is_empty()) {
        (0, false) => vec![socket()],
        _ => ports.into_iter().map(ListenAddress::Port).collect(),
    };
    if places.is_empty() {
        places.push(ListenAddress::Port(SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), port)));
    }
    places
}

/// Whether `places` need TLS.
pub fn has_only_tls(config: &Config) -> bool {
    config.port == 0 && config.unixsocket.is_empty() && config.tls_port != 0
}

/// The TLS that `places` need; `None` for none. The node's certificate is not checked: the node is on this machine, and its
/// CAs may be those of its clients alone.
///
/// # Errors
/// One line: a file cannot be used.
pub fn connector(config: &Config) -> Result<Option<Connector>, String> {
    has_only_tls(config).then(|| Connector::of_node(config, false)).transpose().map_err(|error| error.reason)
}

/// Connects to the first place where the node answers.
///
/// # Errors
/// Nobody answers, or the password is refused: what the first place said. A refusal stands before a place where nobody
/// listens.
pub fn connect(places: &[ListenAddress], credentials: &Credentials) -> Result<Client, Trouble> {
    let mut first: Option<Trouble> = None;
    for place in places {
        match Client::connect_here(place, credentials) {
            Ok(client) => return Ok(client),
            Err(trouble) => {
                if first.as_ref().is_none_or(|first| first.reply().is_none() && trouble.reply().is_some()) {
                    first = Some(trouble);
                }
            }
        }
    }
    Err(first.expect("a node has a place"))
}

/// Where a client of this machine reaches what listens at a word of `bind`. A name stands for its first IPv4 address, or for its first
/// where it has none, as for the node.
fn address_of(name: &str, port: u16) -> Option<SocketAddr> {
    let mut address = match name.strip_prefix('-').unwrap_or(name) {
        "*" | "" => SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), port),
        "::*" => SocketAddr::new(IpAddr::V6(Ipv6Addr::UNSPECIFIED), port),
        name => {
            let addresses: Vec<SocketAddr> = (name, port).to_socket_addrs().ok()?.collect();
            *addresses.iter().find(|address| address.is_ipv4()).or(addresses.first())?
        }
    };
    match address.ip() {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => address.set_ip(IpAddr::V4(Ipv4Addr::LOCALHOST)),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => address.set_ip(IpAddr::V6(Ipv6Addr::LOCALHOST)),
        _ => {}
    }
    Some(address)
}

/// The addresses of this machine's network interfaces.
fn own_addresses() -> Vec<IpAddr> {
    let addresses = getifaddrs().into_iter().flatten().filter_map(|interface| interface.address);
    let ip = |address: nix::sys::socket::SockaddrStorage| {
        let v4 = address.as_sockaddr_in().map(|v4| IpAddr::V4(v4.ip()));
        v4.or_else(|| address.as_sockaddr_in6().map(|v6| IpAddr::V6(v6.ip())))
    };
    addresses.filter_map(ip).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_asked_where_it_listens_on_this_machine() {
        let config =
            |bind: &str| Config { bind: bind.split(' ').map(str::to_owned).collect(), port: 7000, ..Config::default() };
        // 192.0.2.0/24 is for documentation: no machine has these addresses.
        for (bind, expected) in [
            ("* -::*", "127.0.0.1:7000 [::1]:7000"),
            ("::*", "[::1]:7000"),
            ("::", "[::1]:7000"),
            ("-::*", "[::1]:7000"),
            ("0.0.0.0", "127.0.0.1:7000"),
            ("-192.0.2.1 127.0.0.2 -::*", "127.0.0.2:7000 [::1]:7000"),
            ("-192.0.2.1", "127.0.0.1:7000"),
        ] {
            let found: Vec<String> =
                places(&config(bind), Path::new("")).iter().map(ListenAddress::to_string).collect();
            assert_eq!(found.join(" "), expected, "{bind}");
        }
        let socket = |port| {
            let config = Config { unixsocket: "s".to_owned(), port, ..config("*") };
            places(&config, Path::new("/data"))[0].to_string()
        };
        assert_eq!((socket(0).as_str(), socket(1).as_str()), ("/data/s", "127.0.0.1:1"));
        let with_tls = |port| places(&Config { tls_port: 2, port, ..config("*") }, Path::new(""))[0].to_string();
        assert_eq!([with_tls(0), with_tls(1)], ["127.0.0.1:2", "127.0.0.1:1"]);
    }
}
