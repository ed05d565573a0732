//! Draws the lives of three standalone nodes, two of which share a folder. A key that has been in a file of a host stays in
//! one, unless a command, the operator or the rule for copies has deleted it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use slotcore::base::random::Random;

use super::{SAVE_POINTS, files_below};
use crate::cluster::script::sleep_ms;
use crate::cluster::{Client, Value, WAIT_LIMIT, wait_until, words};
use crate::linux::{self, Host, Process};
use crate::program;
use crate::run::simulate;

const OPTIONS: &str = "--dir /data --bind 0.0.0.0 --protected-mode no --rdbcompression no --repl-diskless-sync-delay 0 \
    --shutdown-timeout 1";
const STEPS_COUNT: usize = 90;
/// Longer than the time whose writes a failover may lose, and a replica's next acknowledgement.
const SETTLING_MS: u64 = 3300;
/// What an operator may delete or copy.
const FILES: [&str; 2] = ["dump.rdb", "appendonly-0"];

type Keys = BTreeSet<String>;
type Files = BTreeMap<PathBuf, Vec<u8>>;

struct Server {
    /// An index of [`Life::volumes`].
    volume: usize,
    address: SocketAddr,
    /// From the first to the latest.
    processes: Vec<Process>,
}

struct Volume {
    host: Host,
    /// The keys that each file has had, when it was last seen.
    files: BTreeMap<PathBuf, Keys>,
    saved: Keys,
}

struct Life {
    random: Random,
    servers: [Server; 3],
    volumes: [Volume; 2],
    deleted: Keys,
    backups: Vec<(&'static str, Files)>,
    writes_count: usize,
}

impl Server {
    fn process(&self) -> Option<Process> {
        self.processes.last().copied().filter(|process| process.exit().is_none())
    }

    fn ask(&self, command: &str) -> Value {
        linux::note(format_args!("{}: {command}", self.address));
        Client::connect(self.address, WAIT_LIMIT).unwrap().ask(command)
    }

    fn keys(&self) -> Keys {
        let Value::Array(keys) = self.ask("KEYS *") else { return Keys::new() };
        keys.iter().map(Value::text).collect()
    }
}

impl Life {
    fn new(seed: u64) -> Life {
        let hosts = [1, 2].map(|number| Host::new(&format!("host-{number}"), Ipv4Addr::new(10, 0, 1, number)));
        let server = |(volume, port): (usize, u16)| Server {
            volume,
            address: SocketAddr::from((hosts[volume].ip(), port)),
            processes: Vec::new(),
        };
        Life {
            random: Random::new(seed),
            servers: [(0, 7000), (0, 7001), (1, 7000)].map(server),
            volumes: hosts.map(|host| Volume { host, files: BTreeMap::new(), saved: Keys::new() }),
            deleted: Keys::new(),
            backups: Vec::new(),
            writes_count: 0,
        }
    }

    fn draw(&mut self, count: usize) -> usize {
        self.random.below(count as u64) as usize
    }

    fn step(&mut self) {
        let at = self.draw(3);
        let other = self.servers[(at + 1 + self.random.below(2) as usize) % 3].address;
        let (kind, server) = (self.draw(22), &self.servers[at]);
        match (server.process(), kind) {
            (None, 0..=3) => self.change_files(server.volume),
            (None, _) => self.start(at),
            (Some(_), 0..=5) => self.write(at),
            (Some(_), 6..=7) => _ = server.ask("SAVE"),
            (Some(_), 8) => _ = server.ask(["BGSAVE", "BGREWRITEAOF"][self.writes_count % 2]),
            (Some(_), 9..=11) => _ = server.ask(&format!("REPLICAOF {} {}", other.ip(), other.port())),
            (Some(_), 12..=14) => _ = server.ask("REPLICAOF NO ONE"),
            (Some(process), 15..=16) => {
                linux::note(format_args!("killing {}", server.address));
                process.kill();
            }
            (Some(process), 17..=18) => {
                linux::note(format_args!("stopping {}", server.address));
                process.terminate();
                // As Redis, a node refuses to stop during its first rewrite. Its supervisor kills it then.
                if process.wait(WAIT_LIMIT).is_none() {
                    process.kill();
                }
            }
            (Some(_), 19) => self.delete(at),
            (Some(_), 20) => _ = server.ask(&format!("CONFIG SET appendonly {}", ["yes", "no"][self.writes_count % 2])),
            (Some(_), _) => self.back_up(server.volume),
        }
        sleep_ms([0, 3, 50, 1200][self.draw(4)]);
    }

    fn start(&mut self, at: usize) {
        let (appendonly, cores_count) = (["yes", "no"][self.draw(2)], 1 + self.draw(2));
        let server = &mut self.servers[at];
        let port = server.address.port();
        let options =
            format!("--appendonly {appendonly} --appenddirname appendonly-{} --cores {cores_count}", port % 2);
        linux::note(format_args!("starting {} with {options}", server.address));
        let arguments = words(&format!("--port {port} {OPTIONS} {SAVE_POINTS} {options}"));
        let process = self.volumes[server.volume].host.spawn("slotcore", move || program::node(&arguments));
        server.processes.push(process);
        wait_until("the node is up", || {
            assert_eq!(process.exit(), None, "the node does not start");
            Client::connect(server.address, WAIT_LIMIT).is_ok_and(|mut client| client.ask("PING") == "+PONG")
        });
    }

    /// No failover may lose the write: replicas have been silent for long, or get time to acknowledge it.
    fn write(&mut self, at: usize) {
        sleep_ms(SETTLING_MS);
        self.writes_count += 1;
        self.servers[at].ask(&format!("SET key-{:03} 1", self.writes_count));
        let is_alone = self.servers[at].ask("INFO replication").text().contains("connected_slaves:0");
        sleep_ms(if is_alone { 20 } else { SETTLING_MS });
    }

    fn delete(&mut self, at: usize) {
        let mut keys = self.servers[at].keys();
        let command = match self.draw(3) {
            0 => "FLUSHALL".to_owned(),
            _ => {
                keys = keys.pop_first().into_iter().collect();
                format!("DEL {}", keys.first().map_or("none", String::as_str))
            }
        };
        if !self.servers[at].ask(&command).is_error() {
            self.deleted.extend(keys);
        }
    }

    fn back_up(&mut self, volume: usize) {
        let name = FILES[self.draw(2)];
        let mut files = self.read(volume);
        files.retain(|path, _| path.starts_with(Path::new("/data").join(name)));
        self.backups.push((name, files));
    }

    /// The operator deletes files, or replaces them by a backup. Append-only files are only touched while no node runs.
    fn change_files(&mut self, volume: usize) {
        let choice = self.draw(self.backups.len() + 1);
        let deletion = ([FILES[0], FILES[1], "dump.rdb.provenance"][self.draw(3)], Files::new());
        let (name, files) = self.backups.get(choice).cloned().unwrap_or(deletion);
        if name == FILES[1] && self.processes(volume).next().is_some() {
            return;
        }
        self.check();
        linux::note(format_args!("replacing {name} on host-{} by {} files", volume + 1, files.len()));
        self.processes(volume).for_each(Process::pause);
        self.volumes[volume].host.run(move || {
            let path = Path::new("/data").join(name);
            _ = fs::remove_file(&path);
            files_below(&path).keys().for_each(|path| fs::remove_file(path).unwrap());
            for (path, bytes) in files {
                fs::create_dir_all(path.parent().unwrap()).and_then(|()| fs::write(path, bytes)).unwrap();
            }
        });
        self.volumes[volume].saved.clear();
        self.processes(volume).for_each(Process::resume);
    }

    fn processes(&self, volume: usize) -> impl Iterator<Item = Process> {
        self.servers.iter().filter(move |server| server.volume == volume).filter_map(Server::process)
    }

    fn read(&self, volume: usize) -> Files {
        self.processes(volume).for_each(Process::pause);
        let files = self.volumes[volume].host.run(|| files_below(Path::new("/data")));
        self.processes(volume).for_each(Process::resume);
        files
    }

    fn check(&mut self) {
        for at in 0..self.volumes.len() {
            let keys_in = |bytes: &[u8]| {
                let names = bytes.windows(7).filter(|name| name.starts_with(b"key-"));
                names.map(|name| String::from_utf8_lossy(name).into_owned()).collect::<Keys>()
            };
            let files = self.read(at);
            let found: BTreeMap<_, _> = files.iter().map(|(path, bytes)| (path.clone(), keys_in(bytes))).collect();
            let stored: Keys = found.values().flatten().cloned().collect();
            let servers = self.servers.iter().filter(|server| server.volume == at);
            let log: String = servers.flat_map(|server| &server.processes).map(|process| process.output()).collect();
            let is_surplus = |path: &Path| {
                let mut lines = log.lines().filter(|line| line.contains("only the largest copy and the two newest"));
                lines.any(|line| line.split(' ').any(|word| word.starts_with("/data/") && path.starts_with(word)))
            };
            let volume = &mut self.volumes[at];
            for (_, keys) in volume.files.extract_if(.., |path, _| is_surplus(path)) {
                volume.saved.retain(|key| !keys.contains(key));
            }
            let lost: Vec<_> = volume.saved.difference(&stored).filter(|key| !self.deleted.contains(*key)).collect();
            assert!(lost.is_empty(), "{lost:?} are in no file of host-{}, which had {:?}", at + 1, volume.files);
            volume.saved.retain(|key| stored.contains(key));
            volume
                .saved
                .extend(found.iter().filter(|(path, _)| is_finished(path, &files)).flat_map(|(_, keys)| keys.clone()));
            volume.files = found;
        }
    }
}

/// Whether a start could load this file. A base counts only when its manifest names it.
fn is_finished(path: &Path, files: &Files) -> bool {
    let name = path.file_name().unwrap().to_str().unwrap();
    let manifest = files.get(&path.with_file_name("appendonly.aof.manifest"));
    let is_named = manifest.is_some_and(|text| String::from_utf8_lossy(text).contains(name));
    !name.starts_with("temp-") && (is_named || !name.contains(".base."))
}

#[test]
fn a_saved_key_stays_in_some_file() {
    simulate(20, |seed| {
        let mut life = Life::new(seed);
        for _ in 0..STEPS_COUNT {
            life.step();
            life.check();
        }
        assert!(life.writes_count > 0);
    });
}
