//! `restore` of the copies that a node sets aside, and of other append-only files.

use std::path::Path;
use std::process::Command;
use std::slice;

use super::*;
use crate::admin::{Ended, ended, program};
use crate::cluster::nodes::wait_until_loaded;
use crate::stored_formats::dir_with;
use crate::support::check;

const COPY: &str = "20270109T211005.123Z-full-sync";
const INCREMENT: &str = "appendonly.aof.1.incr.aof";

/// All files below a folder, with their bytes.
fn files_below(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = BTreeMap::new();
    for path in fs::read_dir(folder).expect("a folder").map(|entry| entry.expect("an entry").path()) {
        if path.is_dir() {
            files.extend(files_below(&path));
        } else {
            files.insert(path.clone(), fs::read(&path).expect("a file"));
        }
    }
    files
}

/// Runs `restore`, which must change nothing in `path`, leave nothing in `TMPDIR`, and ignore the settings of nodes.
fn restore(target: &Server, path: &Path) -> Ended {
    let temporary = Folder::new();
    // Longer than the path of a socket may be.
    let tmpdir = temporary.0.join("t".repeat(120));
    fs::create_dir(&tmpdir).expect("a folder");
    let folder = if path.is_dir() { path } else { path.parent().expect("a folder") };
    let before = files_below(folder);
    let mut command = Command::new(program());
    command.args(["cluster", "restore", &target.address()]).arg(path).env_remove("REDISCLI_AUTH");
    let ended = ended(command.env("TMPDIR", &tmpdir).env("SLOTCORE_APPENDONLY", "no"), "");
    assert!(files_below(folder) == before, "{}", ended.all());
    assert_eq!(fs::read_dir(tmpdir).expect("the folder").count(), 0, "{}", ended.all());
    ended
}

/// Makes the empty folder of a copy.
fn copy_in(folder: &Folder, snapshot_name: &str) -> PathBuf {
    let copy = folder.0.join(format!("{snapshot_name}.set-aside")).join(COPY);
    fs::create_dir_all(&copy).expect("a folder");
    copy
}

/// Writes a snapshot with the key `saved`.
fn save_to(path: &Path) {
    let server = standalone(Kind::Slotcore, &[]);
    server.connect().pipeline(&["SET saved 1", "SAVE"]);
    fs::copy(server.dir.join("dump.rdb"), path).expect("a snapshot");
}

/// Writes append-only files with these commands.
fn append_to(folder: &Path, commands: &[u8]) {
    fs::create_dir_all(folder).expect("a folder");
    fs::write(folder.join("appendonly.aof.manifest"), format!("file {INCREMENT} seq 1 type i\n")).expect("a manifest");
    fs::write(folder.join(INCREMENT), commands).expect("a file");
}

fn request(line: &str) -> Vec<u8> {
    encode(&split_line(line))
}

#[test]
fn append_only_files_that_a_node_has_set_aside_are_restored_into_a_cluster() {
    let names = ["--dbfilename", "data", "--appenddirname", "my files", "--appendfilename", "my log"];
    let mut node = standalone(Kind::Slotcore, &[&names[..], &["--appendonly", "yes"]].concat());
    wait_until_loaded(&node);
    fill(slice::from_ref(&node), 20);
    let expected = contents(slice::from_ref(&node));
    node.add_args(&["--appendonly", "no"]);
    node.restart();
    wait_until_loaded(&node);
    node.connect().pipeline(&["SET other 1", "SAVE"]);
    wait_for("a copy", || node.connect().info_number("set_aside_copies") == 1);
    let line = node.connect().info("set_aside_copy0").expect("a line");

    let target = three_shards(Kind::Slotcore, 0, &[]);
    restore(&target[0], Path::new(line.split_once("folder=").expect("a folder").1)).must(0, &["has 140 keys"]);
    assert!(contents(&target) == expected);
    check(&mut target[1].connect(), &[("FCALL one 0", ":1")]);
}

#[test]
fn append_only_files_win_over_the_snapshot_of_a_copy_and_their_tails_count() {
    let (folder, target, fixture) = (Folder::new(), standalone(Kind::Slotcore, &[]), Folder(dir_with("format-17")));
    let copy = copy_in(&folder, "dump.rdb");
    fs::rename(fixture.0.join("appendonlydir"), copy.join("appendonlydir")).expect("the files");
    save_to(&copy.join("dump.rdb"));
    restore(&target, &copy).must(0, &["[OK]"]);
    check(&mut target.connect(), &[("MGET b saved", "['1000', nil]")]);
}

#[test]
fn the_snapshot_of_a_copy_may_have_any_name() {
    let (folder, target) = (Folder::new(), standalone(Kind::Slotcore, &[]));
    let copy = copy_in(&folder, "shard.db");
    restore(&target, &copy).must(1, &["has neither a snapshot nor append-only files"]);
    save_to(&copy.join("shard.db"));
    fs::write(copy.join("nodes.conf"), "vars currentEpoch 0\n").expect("a file");
    assert!(!restore(&target, &copy).must(0, &["has 1 key"]).out.contains("Replaying"));
}

#[test]
fn the_single_file_of_an_old_server_is_replayed_with_its_rdb_part_and_its_databases() {
    let (folder, target) = (Folder::new(), standalone(Kind::Slotcore, &["--databases", "100"]));
    let copy = copy_in(&folder, "dump.rdb");
    let file = copy.join("old.aof");
    save_to(&file);
    let parts = [fs::read(&file).expect("a file"), request("INCR saved"), request("SELECT 99"), request("SET far 1")];
    fs::write(file, parts.concat()).expect("a file");
    restore(&target, &copy).must(0, &["has 2 keys"]);
    check(&mut target.connect(), &[("GET saved", "'2'"), ("SELECT 99", "+OK"), ("GET far", "'1'")]);
}

#[test]
fn damaged_files_are_refused_and_a_torn_end_gives_a_warning() {
    let (folder, target) = (Folder::new(), standalone(Kind::Slotcore, &[]));
    append_to(&folder.0, &[request("SET a 1"), b"damage\r\n".to_vec(), request("SET b 1")].concat());
    restore(&target, &folder.0).must(1, &["cannot replay", "Bad file format"]);
    check(&mut target.connect(), &[("DBSIZE", ":0")]);
    append_to(&folder.0, &[request("SET a 1"), b"*3\r\n$3\r\nSE".to_vec()].concat());
    restore(&target, &folder.0).must(0, &["warning: ", "short read", "has 1 key"]);
    fs::remove_file(folder.0.join("appendonly.aof.manifest")).expect("a manifest");
    restore(&target, &folder.0).must(1, &["without their manifest"]);
}

#[test]
fn the_folder_of_all_copies_is_refused_with_their_names() {
    let (folder, target) = (Folder::new(), standalone(Kind::Slotcore, &[]));
    let copy = copy_in(&folder, "dump.rdb");
    let all = copy.parent().expect("a folder");
    append_to(&copy.join("appendonlydir"), &request("SET a 1"));
    restore(&target, all).must(1, &["has a folder for each copy", "name one", COPY]);
    fs::remove_dir_all(&copy).expect("the copy");
    restore(&target, all).must(1, &["and has none"]);
}

#[test]
fn in_another_folder_the_rdb_files_count_unless_the_manifest_is_named() {
    let (folder, target) = (Folder::new(), standalone(Kind::Slotcore, &[]));
    save_to(&folder.0.join("dump.rdb"));
    append_to(&folder.0.join("appendonlydir"), &request("SET appended 1"));
    restore(&target, &folder.0).must(0, &["only the RDB files are restored", "has 1 key"]);
    restore(&target, &folder.0.join("appendonlydir/appendonly.aof.manifest")).must(0, &["has 2 keys"]);
}

#[test]
fn a_copy_in_which_a_node_has_set_the_files_aside_again_is_refused() {
    let (folder, target) = (Folder::new(), standalone(Kind::Slotcore, &[]));
    let copy = copy_in(&folder, "dump.rdb");
    save_to(&copy.join("dump.rdb"));
    let inner = "dump.rdb.set-aside/20270110T000000.000Z-not-loaded";
    append_to(&copy.join(inner).join("appendonlydir"), &request("SET kept 1"));
    assert!(restore(&target, &copy).all().contains(inner));
    check(&mut target.connect(), &[("DBSIZE", ":0")]);
}

#[test]
fn the_single_file_of_an_old_server_is_restored_by_its_name_and_its_errors_are_shown() {
    let (folder, target) = (Folder::new(), standalone(Kind::Slotcore, &[]));
    let file = folder.0.join("appendonly.aof");
    fs::write(&file, request("SET kept 1")).expect("a file");
    assert!(restore(&target, &folder.0).all().contains("appendonly.aof"));
    restore(&target, &file);
    check(&mut target.connect(), &[("GET kept", "'1'")]);
    fs::write(&file, ["SET kept 1", "LPUSH kept a"].map(request).concat()).expect("a file");
    assert!(restore(&target, &file).all().contains("WRONGTYPE Operation"));
}
