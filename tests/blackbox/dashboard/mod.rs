//! `slotcore dashboard`: its API beside slotcore, Redis and Valkey (`api`, `data`, `compression`), and its page in headless Chromium
//! (`page`).

mod api;
pub mod browser;
mod compression;
mod console;
mod data;
pub mod http;
mod page;
mod values;

use std::io::{BufRead, BufReader};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::Duration;

use crate::admin::{cluster, program};
use crate::support::ports::free_port;
use crate::support::{Kind, Server, holds_within};
use http::{Json, Response};

/// More than anything here takes on a loaded machine.
const LIMIT: Duration = Duration::from_secs(60);
/// Text that would become an element, and run a script, if the page took it for markup. It has no blank, so that it can
/// be the name of a client.
const MARKUP: &str = "<img/src=x/onerror=window.ran=1>&amp;'\"";

/// A running dashboard, which is killed when it is dropped.
pub struct Dashboard {
    child: Child,
    /// `host:port` on loopback.
    pub address: String,
    /// What it has printed, up to its address.
    greeting: String,
    /// The value of the header Authorization, with the token in the address that it has printed.
    authorization: String,
    _output: BufReader<ChildStdout>,
}

impl Dashboard {
    fn command(node: &str, options: &[&str]) -> Command {
        let mut command = Command::new(program());
        command.args(["dashboard", node]).args(options).env_remove("REDISCLI_AUTH").env_remove("DASHBOARD_PASSWORD");
        if !options.contains(&"--listen") {
            command.args(["--listen", "127.0.0.1:0"]);
        }
        command
    }

    pub fn start(node: &Server, options: &[&str]) -> Dashboard {
        Dashboard::spawn(&mut Dashboard::command(&node.address(), options))
    }

    fn spawn(command: &mut Command) -> Dashboard {
        let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
        let (mut output, mut text) = (BufReader::new(child.stdout.take().unwrap()), String::new());
        while !text.contains("http://") {
            assert!(output.read_line(&mut text).unwrap() > 0, "the dashboard has ended: {text}");
        }
        let (port, fragment) = text.trim_end().rsplit(':').next().unwrap().split_once('/').unwrap();
        let authorization = fragment.replace("#token=", "Bearer ");
        Dashboard { child, address: format!("127.0.0.1:{port}"), authorization, greeting: text, _output: output }
    }

    fn get(&self, path: &str) -> Response {
        http::request(&self.address, &format!("GET {path}"), &[("Authorization", &self.authorization)], "")
    }

    fn post(&self, path: &str, body: &str) -> Response {
        let origin = format!("http://{}", self.address);
        let headers = [("Origin", origin.as_str()), ("Authorization", &self.authorization)];
        http::request(&self.address, &format!("POST {path}"), &headers, body)
    }

    /// The id under which the page shows a node, once it has asked it.
    pub fn id_of(&self, node: &Server) -> String {
        let find = |state: &Json| {
            let shards = state.at("snapshot.shards").items();
            let mut nodes =
                shards.iter().flat_map(|shard| [vec![shard.at("primary")], shard.at("replicas").items()].concat());
            nodes.find(|shown| {
                shown.at("port").number() == Some(node.port.into()) && shown.at("status").text() != "connecting"
            })
        };
        find(&self.wait_for("the node", |state| find(state).is_some())).unwrap().at("id").text()
    }

    /// Waits until the state fulfils `condition`, and returns it.
    fn wait_for(&self, what: &str, condition: impl Fn(&Json) -> bool) -> Json {
        let mut state = Json::default();
        let holds = holds_within(LIMIT, || {
            std::thread::sleep(Duration::from_millis(50));
            state = self.get("/api/state/0").json();
            condition(&state)
        });
        assert!(holds, "never {what}: {}", state.at("snapshot"));
        state
    }
}

impl Drop for Dashboard {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Starts one node of each of `kinds`, and forms a cluster with `replicas` for each primary.
fn form_cluster(kinds: &[Kind], replicas: &str) -> Vec<Server> {
    let start = |kind: &Kind| {
        let bus_port = free_port().to_string();
        let cluster = ["--cluster-enabled", "yes", "--cluster-node-timeout", "2000", "--cluster-port", &bus_port];
        Server::start(*kind, &[&cluster[..], &["--repl-diskless-sync-delay", "0", "--save", ""]].concat())
    };
    let servers: Vec<Server> = kinds.iter().map(start).collect();
    let addresses: Vec<String> = servers.iter().map(Server::address).collect();
    let mut words = vec!["create", "--yes", "--replicas", replicas];
    words.extend(addresses.iter().map(String::as_str));
    cluster(&words).must(0, &["[OK] All 16384 slots covered."]);
    servers
}

fn id_of(server: &Server) -> String {
    server.connect().must("CLUSTER MYID").text()
}
