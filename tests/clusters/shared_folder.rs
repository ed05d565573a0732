//! What a folder keeps while `appendonly` changes, and while two nodes use it.

use std::collections::BTreeSet;
use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::Duration;

use slotcore::base::random::Random;

use crate::cluster::{Client, Cluster, Value, WAIT_LIMIT, wait_until, words};
use crate::linux::{self, Disk, Exit, Host, Process};
use crate::only_copy::{Copy, copies};
use crate::program;
use crate::run::simulate;

const OPTIONS: &str =
    "--dir /data --bind 0.0.0.0 --protected-mode no --cores 2 --appendfsync always --rdbcompression no";
const SAVE_POINTS: &str = "--save \"3600 1\"";
const STEPS_COUNT: usize = 60;

type Keys = BTreeSet<String>;

/// A standalone node on a host that others may use too.
struct Tenant {
    host: Host,
    port: u16,
    process: Option<Process>,
}

impl Tenant {
    fn pair() -> [Tenant; 2] {
        let host = Host::new("shared", Ipv4Addr::new(10, 0, 1, 1));
        [7000, 7001].map(|port| Tenant { host, port, process: None })
    }

    fn spawn(&mut self, options: &str) -> Process {
        linux::note(format_args!("starting {} with {options}", self.port));
        let arguments = words(&format!("--port {} {OPTIONS} {options}", self.port));
        *self.process.insert(self.host.spawn("slotcore", move || program::node(&arguments)))
    }

    fn start(&mut self, options: &str) {
        let process = self.spawn(options);
        let ping = || Client::connect(self.address(), WAIT_LIMIT)?.try_ask("PING");
        wait_until("the node is up", || {
            assert_eq!(process.exit(), None, "the node does not start");
            ping().is_ok_and(|reply| reply == "+PONG")
        });
    }

    fn address(&self) -> SocketAddr {
        SocketAddr::from((self.host.ip(), self.port))
    }

    fn ask(&self, command: &str) -> Value {
        linux::note(format_args!("{}: {command}", self.port));
        let reply = Client::connect(self.address(), WAIT_LIMIT).unwrap().ask(command);
        assert!(!reply.is_error(), "{command}: {reply:?}");
        reply
    }

    fn setting(&self, name: &str) -> String {
        let Value::Array(pair) = self.ask(&format!("CONFIG GET {name}")) else { panic!("no array") };
        pair[1].text()
    }

    fn keys(&self) -> Keys {
        let Value::Array(keys) = self.ask("KEYS *") else { panic!("no array") };
        keys.iter().map(Value::text).collect()
    }

    fn wait_for_rewrite(&self) {
        let lines = ["aof_rewrite_in_progress:0", "aof_rewrite_scheduled:0", "aof_last_bgrewrite_status:ok"];
        wait_until("the rewrite ends", || {
            let info = self.ask("INFO persistence").text();
            lines.iter().all(|line| info.contains(line))
        });
    }

    fn wait_for_own_snapshot(&self) {
        let path = format!("/data/dump.port-{}.rdb", self.port);
        wait_until("the node has saved", || {
            let path = path.clone();
            self.host.run(move || Path::new(&path).exists())
        });
    }

    fn stop(&mut self) {
        linux::note(format_args!("stopping {}", self.port));
        let process = self.process.take().unwrap();
        process.terminate();
        assert_eq!(process.wait(WAIT_LIMIT), Some(Exit::Code(0)));
    }

    fn kill(&mut self) {
        linux::note(format_args!("killing {}", self.port));
        self.process.take().unwrap().kill();
    }

    fn is_running(&self) -> bool {
        self.process.is_some()
    }
}

fn paths_below(folder: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    paths.flat_map(|path| if path.is_dir() { paths_below(&path) } else { vec![path] }).collect()
}

/// The files that have been set aside, each as the reason and its path in the copy.
fn set_aside(host: Host) -> Vec<String> {
    let names = |copy: Copy| copy.files.into_keys().map(move |path| format!("{}/{}", copy.reason, path.display()));
    copies(host).into_iter().flat_map(names).collect()
}

/// Draws starts with either setting, writes, saves, switches and stops for the first `count` nodes.
fn play(seed: u64, count: u64) {
    let mut random = Random::new(seed);
    let mut tenants = Tenant::pair();
    let host = tenants[0].host;
    // All keys that were ever saved, and those of the last snapshot.
    let (mut saved, mut last_saved) = (Keys::new(), Keys::new());
    for step in 0..STEPS_COUNT {
        let at = random.below(count) as usize;
        // The append-only files have a lock, which stops the start of a second user.
        let may_append = !(tenants[1 - at].is_running() && tenants[1 - at].setting("appendonly") == "yes");
        let appendonly = if may_append && random.below(2) == 0 { "yes" } else { "no" };
        let node = &mut tenants[at];
        match random.below(10) {
            _ if !node.is_running() => {
                let save = [SAVE_POINTS, "--save \"\""][usize::from(random.below(4) == 0)];
                let folder = ["appendonlydir", &format!("of-{at}")][seed as usize % 2].to_owned();
                node.start(&format!("--appendonly {appendonly} {save} --appenddirname {folder}"));
                let keys = node.keys();
                assert!(count > 1 || keys.is_superset(&last_saved), "{keys:?} lacks some of {last_saved:?}");
            }
            0..=2 => _ = node.ask(&format!("SET key-{step:03} 1")),
            3 | 4 => {
                node.ask("SAVE");
                last_saved = node.keys();
            }
            5 => {
                node.ask(&format!("CONFIG SET appendonly {appendonly}"));
                node.wait_for_rewrite();
                // The other node may take the files only when they are closed.
                sleep(Duration::from_millis(if count > 1 { 500 } else { 0 }));
            }
            6 | 7 => {
                if !node.setting("save").is_empty() {
                    last_saved = node.keys();
                }
                node.stop();
            }
            8 => node.kill(),
            _ => {
                host.lose_power();
                tenants.iter_mut().for_each(|tenant| tenant.process = None);
            }
        }
        saved.extend(last_saved.iter().cloned());
        let read = |path| String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned();
        // Files may be renamed or removed while they are read.
        tenants.iter().filter_map(|tenant| tenant.process).for_each(Process::pause);
        let stored: String = host.run(move || paths_below(Path::new("/data")).into_iter().map(read).collect());
        tenants.iter().filter_map(|tenant| tenant.process).for_each(Process::resume);
        let lost: Vec<_> = saved.iter().filter(|key| !stored.contains(*key)).collect();
        assert!(lost.is_empty(), "{lost:?} were saved, and are in no file");
    }
}

#[test]
fn one_node_starts_with_all_that_it_has_saved_whatever_appendonly_is() {
    simulate(40, |seed| play(seed, 1));
}

#[test]
fn what_two_nodes_of_one_folder_have_saved_is_always_in_some_file() {
    simulate(40, |seed| play(seed, 2));
}

#[test]
fn a_crash_during_the_first_start_with_append_only_files_loses_no_key() {
    simulate(10, |seed| {
        let mut random = Random::new(seed);
        let [mut node, _] = Tenant::pair();
        node.start(SAVE_POINTS);
        (0..100).for_each(|number| _ = node.ask(&format!("SET key-{number} {number}")));
        let keys = node.keys();
        node.stop();
        let step = Duration::from_millis(2);
        node.host.set_disk(Disk { write_delay_max: step, sync_time: step, ..Disk::default() });
        let mut outcomes = BTreeSet::new();
        for round in 0..20 {
            node.spawn("--appendonly yes");
            sleep(step * 2 * round + Duration::from_micros(random.below(4000)));
            if random.below(2) == 0 {
                node.kill()
            } else {
                node.host.lose_power()
            }
            outcomes.insert(node.host.run(|| Path::new("/data/appendonlydir/appendonly.aof.manifest").exists()));
            node.start("--appendonly yes");
            assert_eq!((node.keys(), set_aside(node.host)), (keys.clone(), Vec::new()));
            node.kill();
            node.host.run(|| {
                paths_below(Path::new("/data/appendonlydir")).iter().for_each(|path| fs::remove_file(path).unwrap());
                fs::File::open("/data/appendonlydir").unwrap().sync_all().unwrap();
            });
        }
        assert_eq!(outcomes.len(), 2, "the crashes must come before and after the manifest");
    });
}

#[test]
fn a_crash_while_files_are_set_aside_leaves_them_whole() {
    simulate(20, |seed| {
        let [mut node, _] = Tenant::pair();
        node.start("--appendonly yes --save \"\"");
        node.ask("SET old 1");
        node.stop();
        node.start("--save \"\"");
        let step = Duration::from_millis(2);
        node.host.set_disk(Disk { sync_time: step, sync_delay_max: Duration::ZERO, ..Disk::default() });
        Client::connect(node.address(), WAIT_LIMIT).unwrap().send(&["BGSAVE"]).unwrap();
        sleep(step / 2 * seed as u32);
        node.host.lose_power();
        node.start("--appendonly yes");
        let names = set_aside(node.host);
        let has = |name| names.contains(&format!("not-loaded/appendonlydir/appendonly.aof.{name}"));
        let is_whole = ["manifest", "1.base.rdb", "1.incr.aof"].into_iter().all(has);
        assert!(if node.keys().contains("old") { names.is_empty() } else { is_whole }, "{names:?}");
    });
}

#[test]
fn an_expired_key_of_the_snapshot_does_not_take_later_writes_with_it() {
    simulate(1, |_| {
        let [mut node, _] = Tenant::pair();
        node.start(SAVE_POINTS);
        node.ask("RPUSH list old");
        node.ask("EXPIRE list 5");
        node.stop();
        sleep(Duration::from_secs(6));
        node.start("--appendonly yes");
        node.ask("RPUSH list new");
        node.kill();
        node.start("--appendonly yes");
        assert_eq!(node.ask("LRANGE list 0 -1"), "['new']");
    });
}

#[test]
fn ordinary_restarts_set_nothing_aside() {
    simulate(4, |seed| {
        // The first node has the append-only files. The other one stops and saves while they are not locked.
        let mut nodes = Tenant::pair();
        let own_name = ["", "--dbfilename other.rdb"][seed as usize % 2];
        let options = [format!("--appendonly yes {SAVE_POINTS}"), format!("{SAVE_POINTS} {own_name}")];
        for round in 0..4 {
            let mut order = [0, 1];
            order.rotate_left(if round > 0 { (round + seed as usize / 2) % 2 } else { 0 });
            order.iter().for_each(|at| nodes[*at].start(&options[*at]));
            for node in &mut nodes {
                assert_eq!(node.ask(&format!("INCR rounds-of-{}", node.port)).integer(), round as i64 + 1);
                assert_eq!(node.keys().len(), 1);
                node.stop();
            }
        }
        assert_eq!(set_aside(nodes[0].host), [""; 0]);
    });
}

#[test]
fn a_start_without_its_configuration_that_gets_no_write_changes_nothing() {
    simulate(2, |seed| {
        let [mut node, mut stray] = Tenant::pair();
        node.start("--appendonly yes");
        (seed % 2 == 1).then(|| node.ask("SAVE"));
        node.ask("SET key 1");
        node.kill();
        for _ in 0..2 {
            stray.start(SAVE_POINTS);
            stray.stop();
        }
        node.start(&format!("--appendonly yes {SAVE_POINTS}"));
        assert_eq!(node.ask("GET key"), "'1'");
        node.stop();
        assert_eq!(set_aside(node.host), [""; 0]);
    });
}

#[test]
fn a_second_node_starts_from_the_shared_snapshot_and_keeps_its_name_after_a_crash() {
    simulate(2, |seed| {
        let [mut first, mut second] = Tenant::pair();
        first.start(SAVE_POINTS);
        first.ask("SET key 1");
        first.ask("SAVE");
        let options = format!("{SAVE_POINTS} --appendonly {}", ["no", "yes"][seed as usize % 2]);
        second.start(&options);
        assert_eq!(second.ask("GET key"), "'1'");
        second.wait_for_own_snapshot();
        first.ask("SET first 1");
        second.ask("SET second 1");
        second.ask("SAVE");
        first.stop();
        second.kill();
        second.start(&options);
        assert_eq!(second.setting("dbfilename"), "dump.port-7001.rdb");
        assert_eq!(second.ask("MGET first second"), "[nil, '1']");
    });
}

#[test]
fn a_snapshot_with_a_port_name_is_not_loaded_in_place_of_one_that_covers_it() {
    simulate(1, |_| {
        let [mut primary, mut replica] = Tenant::pair();
        primary.start(&format!("{SAVE_POINTS} --repl-diskless-sync-delay 0"));
        primary.ask("SET key old");
        replica.start(&format!("{SAVE_POINTS} --replicaof 10.0.1.1 7000"));
        wait_until("the replica is linked", || replica.ask("INFO replication").text().contains("link_status:up"));
        replica.stop();
        primary.ask("SET key new");
        primary.stop();
        replica.start(SAVE_POINTS);
        assert_eq!((replica.setting("dbfilename"), replica.ask("GET key").text()), ("dump.rdb".into(), "new".into()));
    });
}

#[test]
fn a_node_takes_its_configured_name_back_when_that_is_free_and_covered() {
    simulate(1, |_| {
        let [mut primary, mut replica] = Tenant::pair();
        primary.start(&format!("{SAVE_POINTS} --repl-diskless-sync-delay 0"));
        primary.ask("SET key old");
        replica.start(&format!("{SAVE_POINTS} --replicaof 10.0.1.1 7000"));
        wait_until("the replica is linked", || replica.ask("INFO replication").text().contains("link_status:up"));
        primary.stop();
        replica.ask("REPLICAOF NO ONE");
        replica.ask("SET key new");
        replica.stop();
        replica.start(SAVE_POINTS);
        assert_eq!((replica.setting("dbfilename"), replica.ask("GET key").text()), ("dump.rdb".into(), "new".into()));
        assert_eq!(set_aside(replica.host), ["other-node/dump.rdb"]);
    });
}

#[test]
fn a_former_replica_that_deletes_its_keys_leaves_those_of_its_primary() {
    simulate(2, |seed| {
        let mut nodes = Tenant::pair();
        let [primary, replica] = &mut nodes;
        primary.start(&format!("{SAVE_POINTS} --repl-diskless-sync-delay 0"));
        primary.ask("SET key 1");
        replica.start(&format!("{SAVE_POINTS} --replicaof 10.0.1.1 7000"));
        wait_until("the replica is linked", || replica.ask("INFO replication").text().contains("link_status:up"));
        replica.ask("REPLICAOF NO ONE");
        replica.ask("FLUSHALL");
        nodes.iter_mut().for_each(Tenant::stop);
        [seed, 1 - seed].into_iter().for_each(|at| nodes[at as usize].start(SAVE_POINTS));
        assert_eq!(nodes.each_ref().map(|node| node.keys().len()), [1, 0]);
    });
}

#[test]
fn the_copy_for_a_branch_is_not_replaced_by_a_later_snapshot_of_that_branch() {
    simulate(1, |_| {
        let [mut old, mut branch] = Tenant::pair();
        let options = format!("{SAVE_POINTS} --repl-diskless-sync-delay 0");
        let follow = |replica: &Tenant, primary: &Tenant| {
            replica.ask(&format!("REPLICAOF 10.0.1.1 {}", primary.port));
            wait_until("the replica is linked", || replica.ask("INFO replication").text().contains("link_status:up"));
        };
        old.start(&options);
        old.ask("SET precious 1");
        branch.start(&options);
        follow(&branch, &old);
        ["REPLICAOF NO ONE", "FLUSHALL", "SET test 1"].into_iter().for_each(|line| _ = branch.ask(line));
        for round in 0..3 {
            old.stop();
            branch.stop();
            branch.start(&options);
            branch.ask(&format!("SET round {round}"));
            branch.ask("SAVE");
            old.start(&options);
            follow(&old, &branch);
        }
        let kept = copies(old.host);
        assert!(matches!(&kept[..], [copy] if copy.has("precious")), "{} copies", kept.len());
    });
}

#[test]
fn a_killed_primary_loads_the_latest_snapshot_of_its_stopped_replicas() {
    simulate(1, |_| {
        let [mut primary, first] = Tenant::pair();
        let mut replicas = [Tenant { port: 7002, process: None, ..first }, first];
        primary.start(&format!("{SAVE_POINTS} --repl-diskless-sync-delay 0"));
        for replica in &mut replicas {
            replica.start(&format!("{SAVE_POINTS} --replicaof 10.0.1.1 7000"));
            wait_until("the replica is linked", || replica.ask("INFO replication").text().contains("link_status:up"));
        }
        primary.ask("SAVE");
        for replica in replicas.iter_mut().rev() {
            primary.ask(&format!("SET before-{} 1", replica.port));
            sleep(Duration::from_millis(200));
            replica.stop();
        }
        primary.kill();
        primary.start(SAVE_POINTS);
        assert_eq!(primary.keys().len(), 2);
    });
}

#[test]
fn a_second_node_on_a_full_disk_takes_writes() {
    simulate(1, |_| {
        let [mut first, mut second] = Tenant::pair();
        first.start(SAVE_POINTS);
        first.ask("SET key 1");
        first.ask("SAVE");
        first.host.set_disk(Disk { free_bytes: Some(0), ..Disk::default() });
        second.start(SAVE_POINTS);
        sleep(Duration::from_secs(2));
        second.ask("SET key 2");
    });
}

#[test]
fn a_cluster_node_loads_the_shared_snapshot_only_if_it_has_a_role() {
    simulate(1, |_| {
        let [mut first, mut second] = Tenant::pair();
        first.start(SAVE_POINTS);
        first.ask("SET key 1");
        first.ask("SAVE");
        second.start("--cluster-enabled yes");
        assert_eq!(second.ask("DBSIZE").integer(), 0);
        second.ask("CLUSTER ADDSLOTSRANGE 0 16383");
        second.wait_for_own_snapshot();
        second.kill();
        second.host.run(|| fs::remove_file("/data/dump.port-7001.rdb").unwrap());
        second.start("--cluster-enabled yes");
        assert_eq!(second.ask("DBSIZE").integer(), 1);
    });
}

#[test]
fn a_node_that_comes_second_keeps_its_snapshot() {
    simulate(2, |seed| {
        let [mut node, mut other] = Tenant::pair();
        let options = format!("{SAVE_POINTS} --appendonly {}", ["no", "yes"][seed as usize % 2]);
        node.start(&options);
        node.ask("SET key 1");
        node.stop();
        other.start("--save \"\"");
        node.start(&options);
        node.wait_for_own_snapshot();
        node.kill();
        node.host.run(|| fs::remove_file("/data/dump.rdb").unwrap());
        node.start(SAVE_POINTS);
        assert_eq!(node.ask("GET key"), "'1'");
    });
}

#[test]
fn the_base_is_the_snapshot_that_was_loaded_although_another_takes_its_name() {
    simulate(1, |_| {
        let [mut node, _] = Tenant::pair();
        node.start(SAVE_POINTS);
        node.ask("SET key 1");
        node.stop();
        node.spawn("--appendonly yes --key-load-delay 1000000");
        sleep(Duration::from_millis(500));
        node.host.run(|| {
            fs::write("/data/other", "other").and_then(|()| fs::rename("/data/other", "/data/dump.rdb")).unwrap()
        });
        wait_until("it has loaded", || node.ask("INFO persistence").text().contains("\nloading:0"));
        node.kill();
        node.start("--appendonly yes");
        assert_eq!(node.ask("GET key"), "'1'");
    });
}

#[test]
fn a_backup_under_another_name_leaves_the_files_in_force() {
    simulate(1, |_| {
        let [mut node, _] = Tenant::pair();
        node.start("--appendonly yes --enable-protected-configs yes");
        ["SET key 1", "CONFIG SET appendonly no dbfilename backup.rdb", "SAVE"]
            .iter()
            .for_each(|line| _ = node.ask(line));
        node.kill();
        node.start("--appendonly yes");
        assert_eq!(node.ask("GET key"), "'1'");
    });
}

#[test]
fn a_backup_under_another_name_leaves_the_snapshot_covered() {
    simulate(1, |_| {
        let [mut node, _] = Tenant::pair();
        node.start("--appendonly yes --enable-protected-configs yes");
        for line in ["SAVE", "SET key 1", "CONFIG SET dbfilename backup.rdb", "SAVE"] {
            node.ask(line);
        }
        node.kill();
        node.start("--appendonly yes");
        node.ask("SAVE");
        assert_eq!(set_aside(node.host), [""; 0]);
    });
}

#[test]
fn new_files_do_not_cover_the_snapshot_of_another_process() {
    simulate(1, |_| {
        let [mut node, _] = Tenant::pair();
        node.start("");
        node.ask("SET key 1");
        node.host.run(|| fs::write("/data/dump.rdb", "of another process").unwrap());
        node.ask("CONFIG SET appendonly yes");
        node.wait_for_rewrite();
        node.kill();
        node.start("--appendonly yes");
        node.ask("SAVE");
        assert_eq!(set_aside(node.host), ["not-loaded/dump.rdb"]);
    });
}

#[test]
fn files_that_do_not_name_their_node_cover_no_snapshot_whatever_their_times() {
    simulate(2, |seed| {
        let [mut node, _] = Tenant::pair();
        node.start("--appendonly yes --save \"\"");
        node.ask("SET early 1");
        for line in if seed % 2 == 0 { ["SAVE", "SET key 1"] } else { ["SET key 1", "SAVE"] } {
            sleep(Duration::from_secs(1));
            node.ask(line);
        }
        node.kill();
        node.host.run(|| {
            fs::remove_file("/data/appendonlydir/appendonly.aof.user").unwrap();
            fs::remove_file("/data/dump.rdb.provenance").unwrap();
        });
        node.start("--appendonly yes");
        node.ask("SAVE");
        assert_eq!(node.ask("EXISTS key").integer(), 1);
        assert_eq!(set_aside(node.host), ["not-loaded/dump.rdb"]);
    });
}

#[test]
fn the_newest_snapshot_of_a_shard_leads_also_after_two_starts_with_append_only_files() {
    simulate(2, |_| {
        let cluster = Cluster::create(3, 1, SAVE_POINTS);
        let primary = cluster.primary_of(crate::cluster::slot_of("key"));
        let replica = cluster.replica_of(&primary);
        assert_eq!(primary.client().ask_all(&["SET key old", "SAVE", "SET key new", "WAIT 1 0"])[3].integer(), 1);
        assert_eq!(replica.ask("SAVE"), "+OK");
        for node in cluster.nodes() {
            node.kill();
            node.add_options("--appendonly yes");
        }
        for node in [&primary, &replica] {
            node.start();
            node.wait_until_up();
            node.kill();
        }
        cluster.nodes().iter().for_each(|node| node.start());
        wait_until("the replica leads with the new value", || {
            replica.try_ask("GET key").is_ok_and(|value| value == "'new'")
        });
    });
}

#[test]
fn switching_appendonly_every_night_keeps_nothing() {
    simulate(2, |_| {
        let [mut node, _] = Tenant::pair();
        node.start("--appendonly yes");
        for night in 0..3 {
            for command in
                ["CONFIG SET appendonly no", &format!("SET night {night}"), "SAVE", "CONFIG SET appendonly yes"]
            {
                node.ask(command);
            }
            node.wait_for_rewrite();
        }
        assert_eq!(set_aside(node.host), [""; 0]);
    });
}

#[test]
fn a_successor_waits_for_the_last_snapshot_and_takes_its_name() {
    simulate(2, |seed| {
        let [mut old, mut new] = Tenant::pair();
        new.port -= seed as u16 % 2;
        old.start(SAVE_POINTS);
        old.ask("SET last 1");
        old.host.set_disk(Disk { sync_time: Duration::from_secs(2), ..Disk::default() });
        old.process.unwrap().terminate();
        sleep(Duration::from_millis(100));
        new.start(SAVE_POINTS);
        assert_eq!((new.setting("dbfilename"), new.ask("EXISTS last").integer()), ("dump.rdb".to_owned(), 1));
        new.stop();
        assert_eq!(set_aside(new.host), [""; 0]);
    });
}

#[test]
fn a_primary_that_has_only_an_old_snapshot_gives_way_to_its_replica() {
    simulate(4, |seed| {
        let cluster = Cluster::create(3, 1, "--appendonly yes --appendfsync always");
        let primary = cluster.primary_of(crate::cluster::slot_of("key"));
        let replica = cluster.replica_of(&primary);
        let replies = primary.client().ask_all(&["SET key old", "SAVE", "SET key new", "WAIT 1 0"]);
        assert_eq!(replies[3].integer(), 1);
        primary.kill();
        // A replica that has restarted too has the newer data only in its files.
        if seed % 2 == 1 {
            replica.process().terminate();
            replica.wait_until_stopped();
            replica.start();
        }
        primary.host.run(|| {
            paths_below(Path::new("/data/appendonlydir")).iter().for_each(|path| fs::remove_file(path).unwrap())
        });
        // The second start finds files whose base is that snapshot.
        if seed >= 2 {
            replica.process().pause();
            primary.start();
            primary.wait_until_up();
            primary.kill();
            replica.process().resume();
        }
        primary.start();
        primary.wait_until_up();
        wait_until("the replica leads with the new value", || {
            replica.try_ask("GET key").is_ok_and(|value| value == "'new'")
        });
    });
}
