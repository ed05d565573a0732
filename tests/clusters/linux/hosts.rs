//! Hosts: their addresses, clocks and power, and the faults of their disks and links.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::mpsc;

use super::disk::{Disk, FileSystem};
use super::kernel::{self, Kernel};
use super::network::Link;
use super::processes::{Exit, Process};

/// The wall clock at the start of a run: January 2030.
const START_UNIX_NS: i64 = 1_893_456_000 * 1_000_000_000;

/// A simulated machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Host(pub(super) usize);

pub struct HostState {
    pub name: String,
    pub ip: Ipv4Addr,
    pub has_power: bool,
    /// The time of the run at which the host has last lost its power.
    pub booted_ns: u64,
    /// The wall clock minus the time of the run.
    pub clock_offset_ns: i64,
    pub files: FileSystem,
    /// The way to each host whose link has been set.
    pub links: BTreeMap<usize, Link>,
    /// The sockets that have bound an address.
    pub bound_sockets: Vec<usize>,
    /// The port of the last outgoing connection.
    pub last_port: u16,
    pub sent_bytes: u64,
    pub written_bytes: u64,
}

impl Host {
    /// Adds a host with 4 CPUs and an empty folder `/data`. Its name resolves to its address.
    pub fn new(name: &str, ip: Ipv4Addr) -> Host {
        kernel::with(|kernel| {
            kernel.hosts.push(HostState {
                name: name.to_owned(),
                ip,
                has_power: true,
                booted_ns: 0,
                clock_offset_ns: START_UNIX_NS,
                files: FileSystem::with_folder(b"data"),
                links: BTreeMap::new(),
                bound_sockets: Vec::new(),
                last_port: 0,
                sent_bytes: 0,
                written_bytes: 0,
            });
            Host(kernel.hosts.len() - 1)
        })
    }

    /// The host of the calling thread.
    pub fn current() -> Host {
        Host(kernel::with(|kernel| kernel.process().host))
    }

    /// The host that has this address now.
    pub fn at(ip: Ipv4Addr) -> Option<Host> {
        kernel::with(|kernel| kernel.hosts.iter().position(|host| host.ip == ip)).map(Host)
    }

    pub fn name(self) -> String {
        self.with(|host| host.name.clone())
    }

    pub fn ip(self) -> Ipv4Addr {
        self.with(|host| host.ip)
    }

    /// Gives the host another address. Connections of the old one go silent.
    pub fn set_ip(self, ip: Ipv4Addr) {
        self.with(|host| host.ip = ip);
    }

    /// The bytes that its processes have sent, without the headers of TCP and IP.
    pub fn sent_bytes(self) -> u64 {
        self.with(|host| host.sent_bytes)
    }

    /// The bytes that its processes have written to files.
    pub fn written_bytes(self) -> u64 {
        self.with(|host| host.written_bytes)
    }

    /// Turns the power on and starts a process in the folder `/`. `main` returns the exit code.
    pub fn spawn(self, name: &str, main: impl FnOnce() -> u8 + Send + 'static) -> Process {
        self.power_on();
        Process::start(self.0, name, main)
    }

    /// Runs `work` in a process of this host, and returns its result.
    pub fn run<T: Send + 'static>(self, work: impl FnOnce() -> T + Send + 'static) -> T {
        let (sender, receiver) = mpsc::channel();
        let process = self.spawn("job", move || u8::from(sender.send(work()).is_err()));
        process.wait(std::time::Duration::MAX);
        receiver.try_recv().expect("the job has not been killed")
    }

    /// Ends all processes without a word to their peers. The disk keeps what was synced, and a part of the rest.
    pub fn lose_power(self) {
        kernel::with(|kernel| {
            kernel.forget_sockets(self.0);
            for process in 0..kernel.processes.len() {
                if kernel.processes[process].host == self.0 {
                    kernel.end_process(process, Exit::Killed);
                }
            }
            let host = &mut kernel.hosts[self.0];
            host.has_power = false;
            host.booted_ns = kernel.scheduler.now_ns();
            host.files.lose_power(&mut kernel.random);
        });
    }

    /// Lets the host answer again. Connections from before the loss of power get a reset when they send.
    pub fn power_on(self) {
        self.with(|host| host.has_power = true);
    }

    pub fn set_disk(self, disk: Disk) {
        self.with(|host| host.files.disk = disk);
    }

    /// Makes the wall clock jump.
    pub fn shift_clock(self, millis: i64) {
        self.with(|host| host.clock_offset_ns += millis * 1_000_000);
    }

    /// Sets the way from this host to `other`. The way back is another link.
    pub fn set_link_to(self, other: Host, link: Link) {
        self.with(|host| host.links.insert(other.0, link));
    }

    /// Resets all connections between the two hosts. Bytes on their way are cut at a random byte.
    pub fn reset_connections_with(self, other: Host) {
        kernel::with(|kernel| kernel.reset_connections(self.0, other.0));
    }

    fn with<T>(self, work: impl FnOnce(&mut HostState) -> T) -> T {
        kernel::with(|kernel| work(&mut kernel.hosts[self.0]))
    }
}

impl Kernel {
    /// The host of the running process.
    pub fn host(&mut self) -> &mut HostState {
        let host = self.process().host;
        &mut self.hosts[host]
    }
}
