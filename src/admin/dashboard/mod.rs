//! `slotcore dashboard`: serves the model of `monitor` as a web page.
//!
//! One thread serves HTTP and owns all state. Whatever waits for a node runs on another thread.
//!
//! | File | Contains |
//! |---|---|
//! | `routes` | The table of paths, each with the right that it needs |
//! | `gate`, `guard` | The check of that right; of the Host header, the origin and the password of the page |
//! | `server` | The responses |
//! | `accounts`, `data/` | The key browser and the console, with the logins to the nodes that they need |
//! | `changes` | Changes to the cluster, with their progress |
//! | `assets`, `page/` | The page: HTML, CSS and JavaScript modules, served as they are written |

mod accounts;
mod assets;
mod changes;
mod data;
mod gate;
mod guard;
mod routes;
mod server;

use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::rc::Rc;

use clap::ArgMatches;
use nix::sys::signal::{SigSet, Signal};

use super::client::Credentials;
use super::monitor::Monitor;
use super::output::Output;
use super::target::Target;
use super::{EXIT_OK, Failure, arguments, threads};
use crate::config::{PASSWORD_FILE_VARIABLE, password_in, process_variable};
use crate::http;
use crate::tls::Connector;
use accounts::Accounts;
use gate::Gate;
use guard::Guard;
use server::Dashboard;

/// Has the password of the page. It does not begin with `SLOTCORE_`, which a node would take for a directive.
const PASSWORD_VARIABLE: &str = "DASHBOARD_PASSWORD";
/// The body of a request may have an edited value, with up to five characters for each byte.
const BODY_BYTES_MAX: usize = 512 << 10;

/// Serves the page until SIGTERM or SIGINT ends the process.
///
/// # Errors
/// The node does not answer and `--wait` is not given, the address is taken, or a file cannot be used.
pub fn run(given: &ArgMatches, console_use_of: fn(&str) -> super::ConsoleUse) -> Result<(), Failure> {
    let failed = |what: &str, error: std::io::Error| Failure::line(format!("{what}: {error}"));
    exit_on_signal().map_err(|error| failed("cannot wait for signals", error))?;
    let listen: SocketAddr = arguments::one(given, "listen");
    let (target, chosen_password) = (Target::read(given, "slotcore-dashboard")?, chosen_password(given)?);
    let listener = TcpListener::bind(listen).and_then(|listener| Ok((listener.local_addr()?, listener)));
    let (address, listener) = listener
        .map_err(|error| Failure::line(format!("cannot listen on {listen} ({error}); name another with --listen")))?;
    let Credentials { password: nodes_password, password_file, tls, .. } = &target.credentials;
    // The page would lend these rights to every user of the machine.
    let logs_in =
        nodes_password.is_some() || password_file.is_some() || tls.as_ref().is_some_and(Connector::has_certificate);
    let monitor = if given.get_flag("wait") { Monitor::start_waiting(target) } else { Monitor::start(target)? };

    let mut output = Output::new();
    let mut password = chosen_password;
    // With a host name, a proxy brings other machines to the loopback address.
    let is_public = !listen.ip().to_canonical().is_loopback() || given.contains_id("allow-host");
    let makes_password = password.is_none() && (is_public || logs_in);
    if makes_password {
        let random = guard::secret().map_err(|error| failed("cannot make a password", error))?;
        output.line(&format!("Log in with the password {random}, or choose one in {PASSWORD_VARIABLE}."));
        password = Some(random.into_bytes());
    }
    let hosts = arguments::many(given, "allow-host");
    let guard = Guard::new(hosts, password.as_deref()).map_err(|error| failed("cannot make a token", error))?;
    // A browser sends no fragment, so the token reaches no log of a proxy.
    let fragment = if makes_password { format!("#token={}", guard.token()) } else { String::new() };
    output.line(&format!("The dashboard of {} is at http://{address}/{fragment}", monitor.snapshot().entry));

    let gate = Gate {
        allows_data: given.get_flag("allow-data"),
        allows_changes: given.get_flag("allow-changes"),
        guard,
        accounts: Accounts::default(),
    };
    let dashboard = Rc::new(Dashboard::new(monitor, gate, given.get_one("login-file").cloned(), console_use_of));
    let background = Rc::clone(&dashboard).keep_updated();
    let Err(error) = http::serve_beside(vec![listener], BODY_BYTES_MAX, background, async move |request| {
        dashboard.respond(request).await
    });
    Err(failed("cannot serve HTTP", error))
}

/// Returns the password that the user has chosen for the page.
fn chosen_password(given: &ArgMatches) -> Result<Option<Vec<u8>>, Failure> {
    let Some(file) = given.get_one::<PathBuf>("login-file") else { return Ok(process_variable(PASSWORD_VARIABLE)) };
    let password =
        password_in(file).map_err(|line| Failure::line(line.replace(PASSWORD_FILE_VARIABLE, "--login-file")))?;
    password.map(Some).ok_or_else(|| Failure::line(format!("{} has no password", file.display())))
}

/// Makes SIGTERM and SIGINT end the process with the exit code 0. The first process of a container would ignore them
/// otherwise. Must be called before other threads start, since these inherit the blocked signals.
fn exit_on_signal() -> std::io::Result<()> {
    let signals = SigSet::from_iter([Signal::SIGTERM, Signal::SIGINT]);
    signals.thread_block()?;
    threads::spawn("signals", move || {
        let _ = signals.wait();
        std::process::exit(EXIT_OK.into())
    })
}
