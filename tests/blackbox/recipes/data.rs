//! The procedures that save, copy and restore data.

use std::fs::{self, File};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::manual::Section;
use super::site::{PASSWORD, Site, copy_folder, wait_for};
use crate::cluster::nodes::wait_until_loaded;
use crate::support::server::fresh_dir;
use crate::support::{Client, Kind, Server, check};

const TARGET: &str = "10.0.1.1:6379";

fn fill(client: &mut Client) {
    for line in
        ["SET app:string 1 EX 1000", "HSET app:hash a 1", "HEXPIRE app:hash 1000 FIELDS 1 a", "RPUSH app:list a"]
    {
        client.must(line);
    }
}

fn assert_filled(client: &mut Client) {
    check(client, &[("STRLEN app:string", ":1"), ("HLEN app:hash", ":1"), ("LLEN app:list", ":1")]);
}

#[test]
fn the_shipped_configuration_takes_over_a_snapshot_and_loses_no_write_in_a_kill() {
    let shipped = include_str!("../../../conf/slotcore.conf");
    let folder = fresh_dir();
    let file = folder.join("slotcore.conf");
    fs::write(&file, shipped.replace("\nappendonly yes\n", "\n")).expect("a configuration");
    let mut server = Server::start_with_file(Kind::Slotcore, &file, &["--save", "3600 1"]);
    assert_eq!(server.connect().info_number("aof_enabled"), 0);
    fill(&mut server.connect());
    // An upgrade of the package replaces the file, and then restarts the node.
    fs::write(&file, shipped).expect("a configuration");
    for (signal, count) in [(Signal::SIGTERM, ":1"), (Signal::SIGKILL, ":2"), (Signal::SIGKILL, ":3")] {
        check(&mut server.connect(), &[("INCR count", count)]);
        server.signal(signal);
        server.wait_for_exit();
        server.restart();
        wait_until_loaded(&server);
        assert_filled(&mut server.connect());
    }
    fs::remove_dir_all(folder).expect("the folder can be removed");
}

#[test]
fn the_shipped_users_back_up_and_restore() {
    let mut site = Site::secured("");
    let source = "10.0.0.1:6379";
    site.start(TARGET, "conf/slotcore.conf", "");
    site.start_cluster_of_one(source, "");
    fill(&mut site.connect(source, "application"));

    let backup = Section::of("guides/backups.md", "Back up").command("cluster backup");
    site.run("backup", &backup);
    let folder = site.path(backup.rsplit(' ').next().expect("a folder"));
    for name in ["first.rdb", "second.rdb"] {
        fs::copy(folder.join("shard-1-of-1.rdb"), site.path(name)).expect("a snapshot");
    }
    // As Notepad saves it.
    let manifest = fs::read_to_string(folder.join("manifest.json")).expect("a manifest");
    fs::write(folder.join("manifest.json"), format!("\u{feff}{}", manifest.replace('\n', "\r\n"))).expect("a manifest");

    site.run("restore", &Section::of("guides/backups.md", "Restore").commands().join("\n"));
    assert_filled(&mut site.connect(TARGET, "application"));

    let mut application = site.connect(source, "application");
    application.pipeline(&["DEL app:hash", "RPUSH app:list b"]);
    let undo = Section::of("guides/backups.md", "Bring back deleted or overwritten keys").commands().join("\n");
    site.run("restore", &undo.replace("price:", "app:")).must(0, &["Would be added: 1 key", "Copied 1 key "]);
    check(&mut application, &[("HLEN app:hash", ":1"), ("LLEN app:list", ":2")]);
    site.assert_nothing_was_refused();
}

#[test]
fn the_shipped_users_import_and_follow() {
    let mut site = Site::secured("");
    let source = "old-redis:6379";
    site.start(source, "conf/slotcore.conf", "");
    site.start_cluster_of_one(TARGET, "");
    let mut application = site.connect(source, "application");
    fill(&mut application);
    let import = Section::of("guides/backups.md", "Import").command("cluster import");
    let import = format!("{import} --cluster-from-user backup --cluster-from-pass {PASSWORD}");
    site.run("restore", &import);
    assert_filled(&mut site.connect(TARGET, "application"));

    let section = Section::of("guides/backups.md", "Follow the source");
    let log = site.path("import.log");
    let mut follow = site.shell("restore", &format!("{import} {} 2>&1", section.quote("--follow")));
    let mut child = follow.env("EXEC", "exec").stdout(File::create(&log).expect("a log")).spawn().expect("a shell");
    let printed = || fs::read_to_string(&log).expect("the log");
    let mut wait_for_line = |line: &str| {
        wait_for(line, || printed().contains(line) || child.try_wait().expect("a status").is_some());
    };
    wait_for_line(section.quote("The copy is"));
    application.must("XADD app:stream * a 1");
    wait_for_line(section.quote("The lag is"));
    assert!(child.try_wait().expect("a status").is_none(), "{}", printed());
    kill(Pid::from_raw(child.id().cast_signed()), Signal::SIGTERM).expect("a signal");
    assert!(child.wait().expect("a status").success(), "{}", printed());
    check(&mut site.connect(TARGET, "application"), &[("XLEN app:stream", ":1")]);
    site.assert_nothing_was_refused();
}

#[test]
fn a_node_turns_on_append_only_files_and_its_own_files_are_restored() {
    let mut site = Site::secured("");
    let [first, second] = ["127.0.0.1:6379", "10.0.0.2:6379"];
    let folder = site.start(first, "conf/slotcore.conf", "appendonly no\n").dir.clone();
    fill(&mut site.connect(first, "application"));
    let mut administrator = site.connect(first, "administrator");

    let turn_on = Section::of("guides/persistence.md", "Turn on append-only files");
    site.run("administrator", &turn_on.command("config set"));
    let is_complete = |info: String| turn_on.block("aof_").lines().all(|line| info.contains(line));
    wait_for("the first file is complete", || is_complete(administrator.must("INFO persistence").text()));

    let copy = Section::of("guides/backups.md", "Copy a node's own files");
    site.run("administrator", &copy.command("save"));
    fs::copy(folder.join("dump.rdb"), site.path("dump.rdb")).expect("a snapshot");
    administrator.must(copy.quote("CONFIG SET"));
    copy_folder(&folder.join("appendonlydir"), &site.path("appendonlydir"));
    for command in Section::of("guides/persistence.md", "Check and repair files").quotes("slotcore check-") {
        site.run("", command);
    }

    let folder = site.start(second, "conf/slotcore.conf", "").dir.clone();
    assert!(!site.node(second).log().contains("dump.rdb"));
    let restore = |site: &mut Site, put_files: &dyn Fn(&Site)| {
        site.node(second).stop();
        fs::remove_dir_all(folder.join("appendonlydir")).expect("the old files");
        put_files(site);
        site.node(second).restart();
        (site.connect(second, "application"), site.node(second).log())
    };
    let (mut client, log) =
        restore(&mut site, &|site| _ = fs::copy(site.path("dump.rdb"), folder.join("dump.rdb")).expect("a copy"));
    assert_filled(&mut client);
    assert!(!log.contains("aside"), "{log}");

    let (mut client, log) =
        restore(&mut site, &|site| copy_folder(&site.path("appendonlydir"), &folder.join("appendonlydir")));
    assert_filled(&mut client);
    assert!(!log.contains("aside"), "{log}");
}
