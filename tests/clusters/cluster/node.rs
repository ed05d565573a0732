//! One node of a [`Cluster`](super::Cluster): its host, its process, and questions to it.

use std::fmt;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::view::{self, Member};
use super::{Client, Value, WAIT_LIMIT, wait_until, words};
use crate::linux::{self, Exit, Host, Process};
use crate::program;

pub const PORT: u16 = 7000;

/// How long a question waits that may go unanswered, because the node may be paused or without power.
const GLANCE_LIMIT: Duration = Duration::from_millis(200);

/// A handle: its clones are the same node. Node N is on the host `node-N`, at first with the address 10.0.1.(N+1).
#[derive(Clone)]
pub struct Node {
    pub index: usize,
    pub host: Host,
    state: Arc<Mutex<State>>,
}

struct State {
    options: String,
    /// What the test's clients send with AUTH. Empty for nothing.
    password: String,
    /// The latest process, which may have ended.
    process: Option<Process>,
    is_retired: bool,
}

impl Node {
    /// A host for a node, which does not run yet.
    pub fn new(index: usize, options: &str) -> Node {
        let last_byte = u8::try_from(index + 1).expect("at most 254 nodes");
        let host = Host::new(&format!("node-{index}"), Ipv4Addr::new(10, 0, 1, last_byte));
        let state = State {
            options: format!("--port {PORT} {options}"),
            password: String::new(),
            process: None,
            is_retired: false,
        };
        Node { index, host, state: Arc::new(Mutex::new(state)) }
    }

    /// The index of the node that has this address, or else of the one that had it before it changed its address.
    pub fn index_at(address: SocketAddr) -> usize {
        let SocketAddr::V4(address) = address else { panic!("{address} is no node's") };
        Host::at(*address.ip()).and_then(Node::index_on).unwrap_or_else(|| usize::from(address.ip().octets()[3]) - 1)
    }

    /// The index of the node on `host`, if that is a node's.
    pub fn index_on(host: Host) -> Option<usize> {
        host.name().strip_prefix("node-")?.parse().ok()
    }

    pub fn address(&self) -> SocketAddr {
        SocketAddr::from((self.host.ip(), PORT))
    }

    /// Gives the host an address that it has not had before.
    pub fn change_address(&self) {
        let [first, second, third, last] = self.host.ip().octets();
        self.host.set_ip(Ipv4Addr::new(first, second, third + 1, last));
        linux::note(format_args!("{self} has the address {} now", self.address()));
    }

    /// Gives each of the two hosts the other's address.
    pub fn swap_addresses(&self, other: &Node) {
        let own = self.host.ip();
        self.host.set_ip(other.host.ip());
        other.host.set_ip(own);
        linux::note(format_args!("{self} has the address {} now, and {other} {}", self.address(), other.address()));
    }

    /// Adds options for the next starts. They win against the earlier ones.
    pub fn add_options(&self, options: &str) {
        self.state.lock().unwrap().options += &format!(" {options}");
    }

    /// Makes all later connections of the test log in with this password, unless it is empty.
    pub fn log_in_with(&self, password: &str) {
        password.clone_into(&mut self.state.lock().unwrap().password);
    }

    fn connect(&self, timeout: Duration) -> io::Result<Client> {
        let (mut client, password) =
            (Client::connect(self.address(), timeout)?, self.state.lock().unwrap().password.clone());
        if !password.is_empty() {
            client.try_ask(&format!("AUTH {password}"))?;
        }
        Ok(client)
    }

    /// Starts the process, with the files that the host has. Does not wait for it.
    pub fn start(&self) {
        assert!(!self.is_running(), "{self} runs already");
        linux::note(format_args!("starting {self}"));
        let mut state = self.state.lock().unwrap();
        let arguments = words(&state.options);
        state.process = Some(self.host.spawn("slotcore", move || program::node(&arguments)));
    }

    /// Waits until the node answers and has loaded its data.
    pub fn wait_until_up(&self) {
        wait_until(&format!("{self} is up"), || self.try_ask("PING").is_ok_and(|reply| reply == "+PONG"));
    }

    /// The latest process, which may have ended.
    pub fn process(&self) -> Process {
        self.state.lock().unwrap().process.expect("the node was started")
    }

    pub fn is_running(&self) -> bool {
        self.state.lock().unwrap().process.is_some_and(|process| process.exit().is_none())
    }

    /// `kill -9`.
    pub fn kill(&self) {
        linux::note(format_args!("killing {self}"));
        self.process().kill();
    }

    pub fn lose_power(&self) {
        linux::note(format_args!("{self} loses its power"));
        self.host.lose_power();
    }

    /// Waits for the end of a node that was told to stop.
    ///
    /// # Panics
    /// It does not end with the status 0.
    pub fn wait_until_stopped(&self) {
        assert_eq!(self.process().wait(WAIT_LIMIT), Some(Exit::Code(0)), "{self} does not stop");
    }

    /// Ends the node for good: its cluster no longer counts it.
    pub fn retire(&self) {
        self.dismiss();
        self.kill();
    }

    /// As [`retire`](Self::retire), but the process goes on.
    pub fn dismiss(&self) {
        self.state.lock().unwrap().is_retired = true;
    }

    pub fn is_retired(&self) -> bool {
        self.state.lock().unwrap().is_retired
    }

    /// A new connection from the current host, whose replies may take 30 seconds.
    pub fn client(&self) -> Client {
        self.connect(WAIT_LIMIT).unwrap_or_else(|error| panic!("{self} is not there: {error}"))
    }

    /// Sends one command over a new connection.
    ///
    /// # Panics
    /// No reply comes.
    pub fn ask(&self, command: &str) -> Value {
        self.client().ask(command)
    }

    /// As [`ask`](Self::ask), but gives up after 200 ms.
    pub fn try_ask(&self, command: &str) -> io::Result<Value> {
        self.connect(GLANCE_LIMIT)?.try_ask(command)
    }

    /// As [`try_ask`](Self::try_ask), for a pipeline.
    pub fn try_ask_all(&self, commands: &[&str]) -> io::Result<Vec<Value>> {
        let mut client = self.connect(GLANCE_LIMIT)?;
        client.send(commands)?;
        commands.iter().map(|_| client.receive()).collect()
    }

    /// The value of the line `name:value` in the reply to a command such as `INFO`. `None` without such a reply or line.
    pub fn field(&self, command: &str, name: &str) -> Option<String> {
        let text = self.try_ask(command).ok().filter(|reply| !reply.is_error())?.text();
        text.lines().find_map(|line| Some(line.strip_prefix(name)?.strip_prefix(':')?.to_owned()))
    }

    /// `CLUSTER NODES`, in the order of the ids. `None` if the node does not answer.
    pub fn view(&self) -> Option<Vec<Member>> {
        let reply = self.try_ask("CLUSTER NODES").ok().filter(|reply| !reply.is_error())?;
        Some(view::parse(&reply.text()))
    }

    /// The node's own line of its [`view`](Self::view).
    pub fn myself(&self) -> Option<Member> {
        self.view()?.into_iter().find(|member| member.has_flag("myself"))
    }

    pub fn is_primary(&self) -> bool {
        self.myself().is_some_and(|myself| myself.is_primary())
    }

    pub fn id(&self) -> String {
        self.ask("CLUSTER MYID").text()
    }
}

impl PartialEq for Node {
    fn eq(&self, other: &Node) -> bool {
        self.index == other.index
    }
}

impl fmt::Display for Node {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "node-{}", self.index)
    }
}
