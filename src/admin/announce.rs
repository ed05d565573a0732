//! `slotcore announce`: tells the nodes in containers where this machine's ports lead to them.
//!
//! Docker gives containers ports of the machine that nobody knows before they run, and others after a restart; a node must announce
//! them (`cluster-announce-ip`, `-port` or `-tls-port`, `-bus-port`) where clients and peers do not reach the containers themselves. This asks the
//! engine through its socket, once a second, which containers of its own compose project have the label `slotcore.announce`, and
//! tells each node that announces something else. It only ever reads from the engine: GET /containers/json. A password is said to
//! nodes of that project alone.

use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::ArgMatches;
use serde_json::Value;

use super::Failure;
use super::access;
use super::arguments;
use super::client::{Client, Credentials, HostPort, Trouble};
use super::json_api::{self, array};
use super::output::Output;
use crate::config::process_variable;
use crate::tls::ConnectorOptions;

/// The address to announce, where the command line has none.
const IP_VARIABLE: &str = "SLOTCORE_ANNOUNCE_IP";
/// Marks the containers that nodes run in; its value is the port for clients inside.
const LABEL: &str = "slotcore.announce";
const PROJECT_LABEL: &str = "com.docker.compose.project";
const BUS_PORT_OFFSET: u16 = 10_000;
const INTERVAL: Duration = Duration::from_secs(1);
const ENGINE_LIMIT: Duration = Duration::from_secs(5);

/// The command line.
struct Task {
    once: bool,
    /// Empty: the address that this machine has on the container's network.
    ip: String,
    socket: PathBuf,
    /// The compose project whose nodes are told; `None`: that of the container that this runs in.
    project: Option<String>,
    /// `None`: the variables decide about TLS.
    tls: Option<ConnectorOptions>,
}

/// A node's container and what its node should announce.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Published {
    /// Inside of the containers' network.
    node: HostPort,
    ip: String,
    port: u16,
    bus_port: u16,
}

/// Runs `slotcore announce`, for ever, or once.
///
/// # Errors
/// The command line is wrong, or with `--once` a node was not told.
pub fn run(given: &ArgMatches) -> Result<(), Failure> {
    let task = read(given).map_err(Failure::Usage)?;
    let mut credentials = credentials(given).map_err(Failure::Usage)?;
    let mut output = Output::new();
    let mut said = String::new();
    loop {
        let line = announce_all(&task, &credentials, &mut output).join("; ");
        if task.once {
            return if line.is_empty() { Ok(()) } else { Err(Failure::line(line)) };
        }
        if line != said && !line.is_empty() {
            output.error(&line);
        }
        said = line;
        std::thread::sleep(INTERVAL);
        if !said.is_empty() && credentials.tls.is_some() {
            // The certificates may have been renewed. Files that cannot be read now leave the old ones in use.
            let renewed =
                access::configuration_of_variables().and_then(|config| access::connector(task.tls.as_ref(), &config));
            credentials.tls = renewed.ok().flatten().or(credentials.tls);
        }
    }
}

fn credentials(given: &ArgMatches) -> Result<Credentials, String> {
    let password = super::password_variable()?;
    let config = access::configuration_of_variables()?;
    let account = arguments::account(given, password).map_err(Failure::text)?;
    let tls = access::connector(arguments::tls_options(given).as_ref(), &config)?;
    Ok(Credentials { spare: access::replication_account(&config), tls, ..account })
}

fn read(given: &ArgMatches) -> Result<Task, String> {
    let value = |name| given.get_one::<String>(name).cloned();
    let variable = || String::from_utf8_lossy(&process_variable(IP_VARIABLE).unwrap_or_default()).into_owned();
    let ip = value("ip").unwrap_or_else(variable);
    if !ip.is_empty() && ip.parse::<IpAddr>().is_err() {
        return Err(format!("'{ip}' is no IP address; nodes can announce nothing else"));
    }
    let socket = value("socket").unwrap_or_default().into();
    Ok(Task { once: given.get_flag("once"), ip, socket, project: value("project"), tls: arguments::tls_options(given) })
}

/// One round over all nodes; returns what went wrong.
fn announce_all(task: &Task, credentials: &Credentials, output: &mut Output) -> Vec<String> {
    let published = match look(task, credentials.password.is_some() || credentials.spare.is_some()) {
        Ok(published) => published,
        Err(error) => return vec![format!("{}: {error}", task.socket.display())],
    };
    let mut errors = Vec::new();
    for one in published {
        match announce(&one, credentials) {
            Ok(false) => {}
            Ok(true) => output.line(&format!("{} announces {}:{}@{}", one.node, one.ip, one.port, one.bus_port)),
            Err(trouble) => errors.push(trouble.to_string()),
        }
    }
    errors
}

/// Whether the node had to be told.
fn announce(published: &Published, credentials: &Credentials) -> Result<bool, Trouble> {
    let (port, bus_port) = (published.port.to_string(), published.bus_port.to_string());
    let wanted = [
        ("cluster-announce-ip", published.ip.as_str()),
        (if credentials.tls.is_some() { "cluster-announce-tls-port" } else { "cluster-announce-port" }, port.as_str()),
        ("cluster-announce-bus-port", bus_port.as_str()),
    ];
    let mut client = Client::connect(&published.node, credentials)?;
    let mut words = vec!["CONFIG", "SET"];
    for (name, value) in wanted {
        if client.setting(name)? != value {
            words.extend([name, value]);
        }
    }
    if words.len() == 2 {
        return Ok(false);
    }
    client.ask(&words).map(|_| true)
}

// ---- the engine ---------------------------------------------------------------------------------------------------------

/// The containers of the project that are marked, run, and have both ports; without a project, those of all. A password needs a project.
fn look(task: &Task, has_password: bool) -> io::Result<Vec<Published>> {
    let own = own_container(&task.socket);
    let unknown = own.as_ref().err().map(|error| format!("the engine does not know this container ({error})"));
    let own = own.ok();
    let own_project = || own.as_ref()?["Config"]["Labels"][PROJECT_LABEL].as_str();
    let project = task.project.as_deref().or_else(own_project);
    if project.is_none() && has_password {
        let why = unknown.unwrap_or_else(|| format!("this container has no label {PROJECT_LABEL}"));
        let what = "name the project that may be told the password with --project";
        return Err(io::Error::other(format!("{why}: {what}")));
    }
    let networks = own.as_ref().and_then(|own| own["NetworkSettings"]["Networks"].as_object());
    let networks: Vec<String> = networks.map(|networks| networks.keys().cloned().collect()).unwrap_or_default();
    let containers = get(&task.socket, "/containers/json")?;
    let is_ours = |container: &&Value| project.is_none() || container["Labels"][PROJECT_LABEL].as_str() == project;
    let ours = array(&containers).iter().filter(is_ours);
    Ok(ours.filter_map(|container| read_container(container, &networks, &task.ip)).collect())
}

/// What the engine says of the container that this runs in. It knows it by its id: that is the host name, unless somebody has given it
/// another, and stands in the path of the file that the engine puts in place of /etc/hostname.
fn own_container(socket: &Path) -> io::Result<Value> {
    let host = std::fs::read_to_string("/etc/hostname").unwrap_or_default();
    let by_host = get(socket, &format!("/containers/{}/json", host.trim()));
    let mounts = std::fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    match id_in(&mounts) {
        Some(id) if by_host.is_err() => get(socket, &format!("/containers/{id}/json")),
        _ => by_host,
    }
}

/// The id in a line of proc(5)'s mountinfo: `... /var/lib/docker/containers/ID/hostname /etc/hostname ...`.
fn id_in(mounts: &str) -> Option<&str> {
    let source = mounts.lines().find_map(|line| {
        let mut fields = line.split(' ').skip(3);
        let (source, target) = (fields.next()?, fields.next()?);
        (target == "/etc/hostname").then_some(source)
    })?;
    source.split('/').find(|part| part.len() == 64 && part.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

/// What one entry of /containers/json says; `None`: it is not marked, or has no ports (yet).
fn read_container(container: &Value, networks: &[String], ip: &str) -> Option<Published> {
    let inside: u16 = container["Labels"][LABEL].as_str()?.parse().ok()?;
    let ports = array(&container["Ports"]);
    let all = container["NetworkSettings"]["Networks"].as_object()?;
    let (_, network) = all.iter().find(|(name, _)| networks.contains(name)).or_else(|| all.iter().next())?;
    let known = |name: &str| network[name].as_str().filter(|text| !text.is_empty()).map(str::to_owned);
    let node = HostPort { host: known("IPAddress").or_else(|| known("GlobalIPv6Address"))?, port: inside };
    let ip = if ip.is_empty() { known("Gateway").or_else(|| known("IPv6Gateway"))? } else { ip.to_owned() };
    let address = ip.parse().ok()?;
    let port = public_port(ports, inside, address)?;
    let bus_port = public_port(ports, inside.checked_add(BUS_PORT_OFFSET)?, address)?;
    Some(Published { node, ip, port, bus_port })
}

/// The TCP port of this machine that leads from `address` to the container's port `private`.
///
/// The engine lists a port once for each address that it listens on, and may give each another number. The entry for
/// `address` itself is best, then one of its family. Engines that listen on both families with one socket list only
/// IPv4.
fn public_port(ports: &[Value], private: u16, address: IpAddr) -> Option<u16> {
    let address = address.to_canonical();
    let rank_and_number = |port: &Value| {
        let is_tcp = port["Type"].as_str().is_none_or(|protocol| protocol == "tcp");
        if !is_tcp || number(&port["PrivatePort"]) != Some(private) {
            return None;
        }
        let listed = port["IP"].as_str().and_then(|ip| ip.parse().ok());
        let listed: IpAddr = listed.unwrap_or(Ipv4Addr::UNSPECIFIED.into());
        let is_same_family = listed.is_ipv4() == address.is_ipv4();
        let rank = (listed != address, !is_same_family, !listed.is_unspecified());
        (is_same_family || listed.is_ipv4()).then_some((rank, number(&port["PublicPort"])?))
    };
    ports.iter().filter_map(rank_and_number).min_by_key(|(rank, _)| *rank).map(|(_, number)| number)
}

/// A port; 0 is none.
fn number(value: &Value) -> Option<u16> {
    u16::try_from(value.as_u64()?).ok().filter(|number| *number != 0)
}

/// Asks the engine for one thing, in whichever version of its interface it speaks.
fn get(socket: &Path, path: &str) -> io::Result<Value> {
    let stream = UnixStream::connect(socket)?;
    stream.set_read_timeout(Some(ENGINE_LIMIT))?;
    stream.set_write_timeout(Some(ENGINE_LIMIT))?;
    json_api::get(stream, path, &[("Host", "engine")])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::arguments::{Words, grammar};

    fn container(ports: &str) -> Value {
        let text = format!(
            r#"{{"Labels": {{"slotcore.announce": "6379"}}, "Ports": [{ports}], "NetworkSettings": {{"Networks":
            {{"other": {{"IPAddress": "10.0.0.2", "Gateway": "10.0.0.1"}}, "shared": {{"IPAddress": "172.18.0.3", "Gateway": "172.18.0.1"}}}}}}}}"#
        );
        serde_json::from_str(&text).unwrap()
    }

    #[test]
    fn a_container_with_both_ports_is_announced_at_the_machine_s_address() {
        let port = |ip: &str, private: u16, public: u16| {
            format!(r#"{{"IP": "{ip}", "PrivatePort": {private}, "PublicPort": {public}, "Type": "tcp"}}"#)
        };
        let both = [port("::", 6379, 1), port("0.0.0.0", 6379, 32768), port("0.0.0.0", 16379, 32769)].join(",");
        let shared = ["shared".to_owned()];
        let found = read_container(&container(&both), &shared, "").unwrap();
        assert_eq!((found.node.to_string().as_str(), found.ip.as_str()), ("172.18.0.3:6379", "172.18.0.1"));
        assert_eq!((found.port, found.bus_port), (32768, 32769));
        assert_eq!(read_container(&container(&both), &shared, "192.0.2.1").unwrap().ip, "192.0.2.1");
        for ports in [port("0.0.0.0", 6379, 1), r#"{"PrivatePort": 6379, "Type": "tcp"}"#.to_owned(), String::new()] {
            assert_eq!(read_container(&container(&ports), &shared, ""), None);
        }
        assert_eq!(read_container(&serde_json::from_str(r#"{"Labels": {}}"#).unwrap(), &shared, ""), None);
    }

    #[test]
    fn the_port_is_the_one_that_is_published_for_the_announced_address() {
        let entries = [("0.0.0.0", 1, "udp"), ("192.0.2.7", 2, "tcp"), ("0.0.0.0", 3, "tcp"), ("::", 4, "tcp")];
        let ports = entries.map(|(ip, public, protocol)| {
            let text =
                format!(r#"{{"IP": "{ip}", "PrivatePort": 6379, "PublicPort": {public}, "Type": "{protocol}"}}"#);
            serde_json::from_str::<Value>(&text).unwrap()
        });
        let found = |ports, address: &str| public_port(ports, 6379, address.parse().unwrap());
        for (address, port) in [("192.0.2.7", 2), ("192.0.2.1", 3), ("::ffff:192.0.2.1", 3), ("2001:db8::1", 4)] {
            assert_eq!(found(&ports, address), Some(port), "{address}");
        }
        assert_eq!(found(&ports[..3], "2001:db8::1"), Some(3));
        assert_eq!(found(&ports[3..], "192.0.2.1"), None);
    }

    #[test]
    fn a_container_with_another_name_finds_its_id() {
        let id = "5f".repeat(32);
        let line =
            format!("620 610 254:1 /var/lib/docker/containers/{id}/hostname /etc/hostname rw - ext4 /dev/vda1 rw");
        assert_eq!(id_in(&format!("611 610 0:50 / /proc rw - proc proc rw\n{line}\n")), Some(id.as_str()));
        assert_eq!(id_in("1 0 254:1 / / rw - ext4 /dev/vda1 rw\n"), None);
    }

    #[test]
    fn a_wrong_address_or_option_is_refused() {
        let read = |line: &str| {
            let words: Vec<Vec<u8>> = line.split_whitespace().map(|word| word.as_bytes().to_vec()).collect();
            match arguments::read(grammar::announce(), &words)? {
                Words::Given(given) => read(&given),
                Words::Help(text) => Err(text),
            }
        };
        assert!(read("--ip host").is_err_and(|line| line.contains("no IP address")));
        assert!(read("--ip").is_err() && read("x").is_err());
        let task = read("--once --ip ::1 --socket /s").unwrap();
        assert!(task.once && task.ip == "::1" && task.socket == Path::new("/s"));
    }
}
