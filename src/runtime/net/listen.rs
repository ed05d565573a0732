//! Listening sockets and what an accepted connection is made of.
//!
//! Core 0 accepts for all and hands a connection to the core whose port it came to, or to the core that has the fewest. Measured over 300 rounds with two
//! listeners: SO_REUSEPORT's hashing gives the busier core 68 % of 4 connections (11 % of the time all of them) and 55 % of
//! 50 (at worst 72 %); counting gives it half.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, Shutdown, SocketAddr, TcpListener};
use std::os::fd::OwnedFd;
use std::os::unix::fs::PermissionsExt;
use std::time::{Duration, Instant};

use socket2::{Domain, SockAddr, SockRef, Socket, Type};

use super::tcp;
use crate::base::core_id::CoreId;
use crate::cluster::core_ports::CorePorts;
use crate::cluster::settings::ClusterSettings;
use crate::config::Config;
use crate::engine::client::Endpoint;
use crate::runtime::io::socket;
use crate::runtime::process;

/// How long a node that starts waits for a port: whoever starts it may not have waited for the end of the one before.
const START_PATIENCE: Duration = Duration::from_millis(1000);

/// A socket that listens.
pub struct Listener {
    pub descriptor: OwnedFd,
    /// The path to remove at the end, for a Unix socket.
    pub unix_path: Option<String>,
    /// The core that serves whoever comes here; the one that has the fewest clients otherwise.
    pub core: Option<CoreId>,
    pub is_tls: bool,
}

/// An accepted connection on its way to the core that serves it.
pub struct Accepted {
    pub descriptor: socket::Socket,
    pub peer: Endpoint,
    pub local: Endpoint,
    pub id: u64,
    /// The core to whose own port it has come.
    pub port_of: Option<CoreId>,
    pub is_tls: bool,
    /// The error with which it is closed after its handshake.
    pub refusal: Option<&'static str>,
}

/// Opens every listening socket that the configuration names.
///
/// # Errors
/// One line that says which address and why. Passed over are optional addresses (a leading `-`) that this machine does not have, and
/// those of a protocol that its kernel does not know.
pub fn listen(config: &Config, cores_count: usize) -> Result<Vec<Listener>, String> {
    let mut listeners = open_all_tcp(config, cores_count, START_PATIENCE)?;
    if !config.unixsocket.is_empty() {
        let listener = listen_unix(config)
            .map_err(|error| format!("Failed opening Unix socket: bind: {}: {error}", config.unixsocket))?;
        listeners.push(listener);
    }
    if listeners.is_empty() {
        return Err("Configured to not listen anywhere, exiting.".to_owned());
    }
    Ok(listeners)
}

/// Opens the listening sockets of `port`, of `tls-port`, of the cores' ports and of `bind`; none without a port.
///
/// # Errors
/// As [`listen`].
pub fn tcp_listeners(config: &Config, cores_count: usize) -> Result<Vec<Listener>, String> {
    let listeners = open_all_tcp(config, cores_count, Duration::ZERO)?;
    if listeners.is_empty() && config.main_port() != 0 && !config.bind.is_empty() {
        return Err("None of the addresses to bind to is there".to_owned());
    }
    Ok(listeners)
}

fn open_all_tcp(config: &Config, cores_count: usize, patience: Duration) -> Result<Vec<Listener>, String> {
    let mut listeners = open_tcp(config, config.port, "tcp", patience)?;
    let with_tls = open_tcp(config, config.tls_port, "tls", patience)?;
    listeners.extend(with_tls.into_iter().map(|listener| Listener { is_tls: true, ..listener }));
    let is_tls = CorePorts::use_tls(config.tls_cluster, config.port, config.tls_port);
    let Some(base) = CorePorts::base_of(config) else { return Ok(listeners) };
    if CorePorts::checked(base, cores_count).is_none() {
        return Err(format!("core-port-base {base} leaves no room for the ports of {cores_count} cores"));
    }
    for (core, port) in (0..cores_count).map(CoreId::new).zip(base..=u16::MAX) {
        let of_core = open_tcp(config, port, "core", patience)?;
        listeners.extend(of_core.into_iter().map(|listener| Listener { core: Some(core), is_tls, ..listener }));
    }
    Ok(listeners)
}

/// Opens the sockets of the cluster bus, at the addresses of `bind`; none without a cluster or a failover group.
///
/// # Errors
/// As [`listen`].
pub fn listen_for_bus(config: &Config) -> Result<Vec<Listener>, String> {
    if !config.has_bus() {
        return Ok(Vec::new());
    }
    open_tcp(config, ClusterSettings::bus_port(config), "cluster", START_PATIENCE)
}

/// Opens the sockets of `group-port` or `group-sentinel-port`, at the addresses of `bind`; none for the port 0.
///
/// # Errors
/// As [`listen`].
pub fn listen_for_group(config: &Config, port: u16) -> Result<Vec<TcpListener>, String> {
    let listeners = open_tcp(config, port, "group", START_PATIENCE)?;
    Ok(listeners.into_iter().map(|listener| listener.descriptor.into()).collect())
}

/// Opens the sockets of `metrics-port` at the addresses of `metrics-bind`; none without that port.
///
/// # Errors
/// As [`listen`], or there is a port and no address for it.
pub fn listen_for_metrics(config: &Config) -> Result<Vec<TcpListener>, String> {
    let port = config.metrics_port;
    let listeners = open_tcp_at(config, &config.metrics_bind, port, "metrics", START_PATIENCE)?;
    if listeners.is_empty() && port != 0 {
        return Err(format!("Failed listening on port {port} (metrics): metrics-bind has no address of this machine"));
    }
    Ok(listeners.into_iter().map(|listener| listener.descriptor.into()).collect())
}

/// Opens a port at the addresses of `bind`. `whose`: as Redis calls those who connect there.
fn open_tcp(config: &Config, port: u16, whose: &str, patience: Duration) -> Result<Vec<Listener>, String> {
    open_tcp_at(config, &config.bind, port, whose, patience)
}

fn open_tcp_at(
    config: &Config,
    addresses: &[String],
    port: u16,
    whose: &str,
    patience: Duration,
) -> Result<Vec<Listener>, String> {
    let mut listeners = Vec::new();
    if port == 0 {
        return Ok(listeners);
    }
    for name in addresses {
        let optional = name.starts_with('-');
        let address = name.strip_prefix('-').unwrap_or(name);
        match listen_patiently(address, port, config.tcp_backlog, patience) {
            Ok(listener) => listeners.push(listener),
            Err(error) if optional && error.kind() == io::ErrorKind::AddrNotAvailable => {}
            Err(error) if is_unknown_protocol(&error) => {
                if !optional {
                    tracing::warn!("Could not create server TCP listening socket {address}:{port}: {error}");
                }
            }
            // The public test suite waits for these words.
            Err(error) => {
                return Err(format!(
                    "Failed listening on port {port} ({whose}), aborting. Could not create server TCP listening socket {address}:{port}: {error}"
                ));
            }
        }
    }
    Ok(listeners)
}

impl Listener {
    /// Takes no more connections and gives the address free; connections not yet accepted are reset.
    pub fn suspend(&self) {
        let _ = SockRef::from(&self.descriptor).shutdown(Shutdown::Both);
    }

    /// Takes connections again at the same address.
    pub fn resume(&self, backlog: u32) {
        if let Err(error) = SockRef::from(&self.descriptor).listen(backlog_of(backlog)) {
            tracing::warn!("Can't go on listening: {error}");
        }
    }
}

/// A kernel without IPv6 says so in several ways.
fn is_unknown_protocol(error: &io::Error) -> bool {
    use libc::{EAFNOSUPPORT, ENOPROTOOPT, EPFNOSUPPORT, EPROTONOSUPPORT, ESOCKTNOSUPPORT};
    matches!(error.raw_os_error(), Some(EAFNOSUPPORT | ENOPROTOOPT | EPFNOSUPPORT | EPROTONOSUPPORT | ESOCKTNOSUPPORT))
}

/// `*` is every IPv4 address, `::*` every IPv6 address, as in redis.conf. A name stands for its first IPv4 address, or for its first
/// where it has none.
fn resolve(address: &str, port: u16) -> io::Result<SocketAddr> {
    use std::net::ToSocketAddrs;
    match address {
        "*" | "" => Ok(SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), port)),
        "::*" => Ok(SocketAddr::new(IpAddr::V6(Ipv6Addr::UNSPECIFIED), port)),
        _ => preferred((address, port).to_socket_addrs()?)
            .ok_or_else(|| io::Error::new(io::ErrorKind::AddrNotAvailable, "the name has no address")),
    }
}

fn preferred(mut addresses: impl Iterator<Item = SocketAddr>) -> Option<SocketAddr> {
    let first = addresses.next()?;
    Some(std::iter::once(first).chain(addresses).find(SocketAddr::is_ipv4).unwrap_or(first))
}

fn listen_patiently(address: &str, port: u16, backlog: u32, patience: Duration) -> io::Result<Listener> {
    let deadline = Instant::now() + patience;
    loop {
        match listen_tcp(address, port, backlog) {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse && Instant::now() < deadline => {
                std::thread::sleep(patience / 100);
            }
            outcome => return outcome,
        }
    }
}

fn listen_tcp(address: &str, port: u16, backlog: u32) -> io::Result<Listener> {
    let address = resolve(address, port)?;
    let socket = Socket::new(Domain::for_address(address), Type::STREAM.nonblocking(), None)?;
    socket.set_reuse_address(true)?;
    if address.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    socket.bind(&address.into())?;
    socket.listen(backlog_of(backlog))?;
    Ok(Listener { descriptor: socket.into(), unix_path: None, core: None, is_tls: false })
}

fn listen_unix(config: &Config) -> io::Result<Listener> {
    let (path, permissions) = (config.unixsocket.as_str(), config.unixsocketperm);
    let group = group_id(&config.unixsocketgroup)?;
    let _ = std::fs::remove_file(path); // a socket left behind by a process that was killed
    let socket = Socket::new(Domain::UNIX, Type::STREAM.nonblocking(), None)?;
    socket.bind(&SockAddr::unix(path)?)?;
    if group.is_some() {
        std::os::unix::fs::chown(path, None, group)?;
    }
    let permissions = if permissions == 0 { process::socket_permissions() } else { permissions };
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(permissions))?;
    socket.listen(backlog_of(config.tcp_backlog))?;
    Ok(Listener { descriptor: socket.into(), unix_path: Some(path.to_owned()), core: None, is_tls: false })
}

/// The id of the group that `unixsocketgroup` names. `None` if it is empty.
fn group_id(name: &str) -> io::Result<Option<u32>> {
    if name.is_empty() {
        return Ok(None);
    }
    let group = nix::unistd::Group::from_name(name)?;
    let group = group.ok_or_else(|| io::Error::other(format!("unixsocketgroup: there is no group '{name}'")))?;
    Ok(Some(group.gid.as_raw()))
}

/// The kernel cuts the backlog to net.core.somaxconn by itself.
pub fn backlog_of(backlog: u32) -> i32 {
    i32::try_from(backlog.max(1)).unwrap_or(i32::MAX)
}

impl Accepted {
    /// Takes over a descriptor that accept returned, with the options that Redis sets on it.
    ///
    /// # Errors
    /// When the peer is gone already.
    pub fn new(descriptor: OwnedFd, listener: &Listener, id: u64, keepalive_s: u32) -> io::Result<Accepted> {
        let (peer, local) = match &listener.unix_path {
            Some(path) => (Endpoint::Unix(path.clone()), Endpoint::Unix(path.clone())),
            None => {
                let socket = SockRef::from(&descriptor);
                let ends = (endpoint(&socket.peer_addr()?)?, endpoint(&socket.local_addr()?)?);
                tcp::set_options(&descriptor, keepalive_s)?;
                ends
            }
        };
        let Listener { core: port_of, is_tls, .. } = *listener;
        Ok(Accepted { descriptor: descriptor.into(), peer, local, id, port_of, is_tls, refusal: None })
    }
}

/// The address without the scope of IPv6, which Redis does not show either.
fn endpoint(address: &SockAddr) -> io::Result<Endpoint> {
    let address = address.as_socket().ok_or(io::ErrorKind::Unsupported)?;
    Ok(Endpoint::Tcp(SocketAddr::new(address.ip(), address.port())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_backlog_is_cut_before_the_kernel_sees_it() {
        assert_eq!([511, 65535, i32::MAX as u32].map(backlog_of), [511, 65535, i32::MAX]);
        listen_tcp("127.0.0.1", 0, i32::MAX as u32).unwrap();
    }

    #[test]
    fn a_name_stands_for_its_ipv4_address_if_it_has_one() {
        let choose = |list: &[&str]| preferred(list.iter().map(|text| text.parse().unwrap())).map(|a| a.to_string());
        assert_eq!(choose(&["[::1]:1", "127.0.0.1:1", "127.0.0.2:1"]).as_deref(), Some("127.0.0.1:1"));
        assert_eq!(choose(&["[::2]:1", "[::1]:1"]).as_deref(), Some("[::2]:1"));
        assert_eq!(choose(&[]), None);
    }
}
