//! Who supervises the process (`supervised`), and what systemd is told: that the node loads, is ready, and ends.
//!
//! systemd (`Type=notify`) reads datagrams from the socket that NOTIFY_SOCKET names. Upstart (`expect stop`) waits until the process
//! stops itself, and lets it go on then.

use std::ffi::OsStr;
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::OnceLock;
use std::time::Duration;

use nix::sys::signal::{Signal, raise};

use crate::config::Supervised;
use crate::persistence::loading::Progress;

const SYSTEMD_VARIABLE: &str = "NOTIFY_SOCKET";
const UPSTART_VARIABLE: &str = "UPSTART_JOB";
/// How long a core waits for systemd to take a message, at most.
const SEND_MAX: Duration = Duration::from_secs(1);
/// While data are loaded, systemd is asked to wait for so long from each message on.
const LOADING_EXTENSION: Duration = Duration::from_secs(60);

enum Supervisor {
    Upstart,
    Systemd(SocketAddr),
}

static SUPERVISOR: OnceLock<Supervisor> = OnceLock::new();

/// Looks for the supervisor that `supervised` names, and tells it that the node starts. False when there is none, and the node is to look
/// after itself. Must be called before the first thread is started, since Upstart's way stops the process for a moment.
pub fn meet(supervised: Supervised) -> bool {
    let is_set = |variable| std::env::var_os(variable).is_some();
    let found = match supervised {
        Supervised::Auto if is_set(UPSTART_VARIABLE) => meet_upstart(),
        Supervised::Auto if is_set(SYSTEMD_VARIABLE) => meet_systemd(),
        Supervised::No | Supervised::Auto => None,
        Supervised::Upstart => meet_upstart(),
        Supervised::Systemd => meet_systemd(),
    };
    let is_found = found.is_some();
    found.into_iter().for_each(|supervisor| _ = SUPERVISOR.set(supervisor));
    tell("STATUS=slotcore is starting");
    is_found
}

fn meet_upstart() -> Option<Supervisor> {
    if std::env::var_os(UPSTART_VARIABLE).is_none() {
        tracing::warn!("upstart supervision requested, but {UPSTART_VARIABLE} not found");
        return None;
    }
    tracing::info!("supervised by upstart, will stop to signal readiness");
    raise(Signal::SIGSTOP).ok().map(|()| Supervisor::Upstart)
}

fn meet_systemd() -> Option<Supervisor> {
    let Some(name) = std::env::var_os(SYSTEMD_VARIABLE) else {
        tracing::warn!("systemd supervision requested, but {SYSTEMD_VARIABLE} not found");
        return None;
    };
    match address_of(&name) {
        Ok(address) => Some(Supervisor::Systemd(address)),
        Err(error) => {
            tracing::warn!("{SYSTEMD_VARIABLE} {} is no address of a socket: {error}", name.display());
            None
        }
    }
}

/// A path, or behind `@` the name of an abstract socket.
fn address_of(name: &OsStr) -> io::Result<SocketAddr> {
    match name.as_bytes() {
        [b'@', name @ ..] => SocketAddr::from_abstract_name(name),
        [b'/', ..] => SocketAddr::from_pathname(name),
        _ => Err(io::Error::other("it begins neither with / nor with @")),
    }
}

/// The supervisor's name, as INFO has it.
pub fn name() -> &'static str {
    match SUPERVISOR.get() {
        None => "no",
        Some(Supervisor::Upstart) => "upstart",
        Some(Supervisor::Systemd(_)) => "systemd",
    }
}

/// The node serves.
pub fn ready() {
    tell("STATUS=Ready to accept connections\nREADY=1");
}

/// The node loads its data, and is so far. systemd would end a start that takes longer than TimeoutStartSec=, 90 seconds by default.
pub fn loading(progress: &Progress) {
    tell(&format!(
        "STATUS=Loading data: {:.0} %\nEXTEND_TIMEOUT_USEC={}",
        progress.percent(),
        LOADING_EXTENSION.as_micros()
    ));
}

/// The node was to end, and goes on since its data would be lost.
pub fn cannot_stop() {
    tell("STATUS=Errors trying to shut down the server, check the logs");
}

/// The node ends, and nothing calls that off.
pub fn stopping() {
    tell("STATUS=slotcore is ending\nSTOPPING=1");
}

fn tell(message: &str) {
    let Some(Supervisor::Systemd(address)) = SUPERVISOR.get() else { return };
    if let Err(error) = send(message, address) {
        tracing::warn!("Can't notify systemd: {error}");
    }
}

fn send(message: &str, address: &SocketAddr) -> io::Result<()> {
    let socket = UnixDatagram::unbound()?;
    socket.set_write_timeout(Some(SEND_MAX))?;
    socket.send_to_addr(message.as_bytes(), address).map(|_| ())
}
