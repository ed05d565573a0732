//! How an operator learns of a copy that is set aside: from INFO, the metrics and `slotcore cluster check`.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use super::{Scrape, Watched};
use crate::admin::{cluster, ended, program};
use crate::cluster::nodes::CLUSTER;
use crate::support::{Server, check};

/// Has the node save over a snapshot that it has not loaded. Returns the folder of the copy, and its size.
fn set_aside(node: &Watched, snapshot_name: &str) -> (PathBuf, u64) {
    let other = Server::slotcore(&[]);
    other.connect().pipeline(&["SET only here", "SAVE"]);
    let bytes = fs::copy(other.dir.join("dump.rdb"), node.server.dir.join(snapshot_name)).expect("a snapshot");
    node.server.connect().must("SAVE");
    node.expect(&[("set_aside_copies", 1.0), ("set_aside_bytes", bytes as f64)]);
    let mut copies = fs::read_dir(node.server.dir.join(format!("{snapshot_name}.set-aside"))).expect("a folder");
    (copies.next().expect("a copy").expect("an entry").path(), bytes)
}

/// The metrics of a node that has a copy.
pub fn scrape_with_copy() -> Scrape {
    let node = Watched::start(&[]);
    set_aside(&node, "dump.rdb");
    node.expect(&[("set_aside_copies", 1.0)])
}

#[test]
fn a_copy_is_reported_with_its_folder_size_and_reason_until_it_is_deleted() {
    let (name, escaped_name) = ("a b,=:'\"$(x)\nö", r"a\x20b\x2c\x3d\x3a\x27\x22\x24\x28x\x29\x0a\xc3\xb6");
    let node = Watched::start(&[CLUSTER, &["--dbfilename", name]].concat());
    let mut client = node.server.connect();
    client.must("CLUSTER ADDSLOTSRANGE 0 16383");
    let (copy, bytes) = set_aside(&node, name);
    let folder = copy.to_str().expect("text").replace(name, escaped_name);

    let line = client.info("set_aside_copy0").expect("a line");
    let end = format!(",bytes={bytes},folder={folder}");
    assert!(line.starts_with("reason=not-loaded,time=") && line.ends_with(&end), "{line}");
    assert_eq!((client.info_number("set_aside_copies"), client.info("set_aside_bytes")), (1, Some(bytes.to_string())));
    let series = format!(r#"set_aside_copy_bytes{{folder="{}",reason="not-loaded"}}"#, folder.replace('\\', r"\\"));
    node.expect(&[(&series, bytes as f64)]).lint();

    // The finding is no error, and its command works in a shell.
    let check_cluster = || cluster(&["check", &node.server.address()]);
    let said = check_cluster()
        .must(0, &[&format!("has set aside {bytes} B of data (not-loaded)"), "#copies-that-are-set-aside"]);
    let (_, word) = said.err.lines().find_map(|line| line.split_once("restore SPARE_HOST:PORT ")).expect("a command");
    let spare = Server::slotcore(&[]);
    let script = format!(r#""$0" cluster restore {} {word}"#, spare.address());
    ended(Command::new("bash").args(["-c", &script, &program()]), "").must(0, &["has 1 key"]);
    check(&mut spare.connect(), &[("GET only", "'here'")]);

    fs::remove_dir_all(copy).expect("the copy");
    assert!(node.expect(&[("set_aside_copies", 0.0)]).values("set_aside_copy_bytes").is_empty());
    assert_eq!(client.info("set_aside_copy0"), None);
    assert!(!check_cluster().must(0, &[]).err.contains("set aside"));
}
