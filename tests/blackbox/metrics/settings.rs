//! The directives `metrics-port` and `metrics-bind`.

use std::fs;
use std::net::{TcpListener, TcpStream};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::{Watched, eventually, get};
use crate::support::ports::free_port;
use crate::support::server::fresh_dir;
use crate::support::{Kind, Server, check};

#[test]
fn without_the_port_there_is_no_thread_for_it() {
    let server = Server::slotcore(&[]);
    check(&mut server.connect(), &[("CONFIG GET metrics-port", "['metrics-port', '0']")]);
    let tasks = fs::read_dir(format!("/proc/{}/task", server.pid())).expect("the threads");
    let mut names = tasks.flatten().filter_map(|task| fs::read_to_string(task.path().join("comm")).ok());
    assert!(!names.any(|name| name.trim() == "metrics"));
}

#[test]
fn the_port_is_on_loopback_whatever_bind_says_and_stays_as_it_was_started() {
    let dir = fresh_dir();
    let file = dir.join("node.conf");
    fs::write(&file, "bind 127.0.0.1 127.0.0.2\n").expect("a configuration");
    let node = Watched::start_with(|own| Server::start_with_file(Kind::Slotcore, &file, own));
    node.assert_alive();
    // This address is free only if the node does not listen there.
    drop(TcpListener::bind(("127.0.0.2", node.port)).expect("a free address"));
    let mut client = node.server.connect();
    check(&mut client, &[("CONFIG GET metrics-bind", "['metrics-bind', '127.0.0.1 -::1']"), ("CONFIG REWRITE", "+OK")]);
    for line in ["CONFIG SET metrics-port 1", "CONFIG SET metrics-bind 127.0.0.2"] {
        assert!(client.line(line).to_string().contains("immutable"), "{line}");
    }
    let text = fs::read_to_string(&file).expect("the configuration");
    assert!(text.contains(&format!("metrics-port {}\n", node.port)) && !text.contains("metrics-bind"), "{text}");
    fs::remove_dir_all(dir).expect("the folder can be removed");
}

#[test]
fn a_node_does_not_start_without_its_metrics_port() {
    let (dir, port) = (fresh_dir(), free_port());
    let _taken = TcpListener::bind(("127.0.0.1", port + 1)).expect("a free port");
    for (metrics_port, addresses, reason) in
        [(port + 1, "127.0.0.1", "Address already in use"), (port + 2, "", "metrics-bind has no address")]
    {
        let args = ["--metrics-port", &metrics_port.to_string(), "--metrics-bind", addresses].map(str::to_owned);
        let output = Server::command(Kind::Slotcore, None, port, &dir, &args).output().expect("slotcore runs");
        let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert_eq!(output.status.code(), Some(1), "{said}");
        assert!(said.contains(&format!("port {metrics_port} (metrics)")) && said.contains(reason), "{said}");
    }
    fs::remove_dir_all(dir).expect("the folder can be removed");
}

#[test]
fn a_node_in_the_background_serves_the_port_that_its_variables_name() {
    let (dir, port) = (fresh_dir(), free_port());
    let args = ["--daemonize", "yes", "--pidfile", "node.pid", "--cores", "1", "--save", ""].map(str::to_owned);
    let mut command = Server::command(Kind::Slotcore, None, port, &dir, &args);
    command.env("SLOTCORE_METRICS_PORT", (port + 1).to_string()).env("SLOTCORE_METRICS_BIND", "127.0.0.1 127.0.0.2");
    assert!(command.status().expect("slotcore runs").success());
    let is_ready = eventually(|| get(port + 1, "/readyz").is_ok_and(|(status, _)| status == 200));
    let has_second_address = TcpStream::connect(("127.0.0.2", port + 1)).is_ok();
    let pid = fs::read_to_string(dir.join("node.pid")).expect("a pidfile").trim().parse().expect("a process id");
    kill(Pid::from_raw(pid), Signal::SIGTERM).expect("the node runs");
    // The signal must reach core 0, and not the thread of the port.
    assert!(eventually(|| !dir.join("node.pid").exists()));
    assert!(is_ready && has_second_address);
    fs::remove_dir_all(dir).expect("the folder can be removed");
}
