//! Files that a release has written must open in every later one. They are in `tests/fixtures`, and never change.

use std::fs;

use crate::cluster::nodes::wait_until_loaded;
use crate::support::server::fresh_dir;
use crate::support::{Kind, Server, check};

/// Format 3 adds the open slots to snapshots. Its commands add the count of a group's reads, and `UnLinK` for a key
/// whose slot has moved. A cluster node with two cores wrote this folder.
#[test]
fn the_append_only_files_of_format_3_open_whole() {
    for kind in [Kind::Slotcore, Kind::Redis] {
        let dir = fresh_dir();
        let folder = dir.join("appendonlydir");
        fs::create_dir_all(&folder).expect("a folder");
        for file in fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/format-3")).expect("the fixture")
        {
            let file = file.expect("a file");
            fs::copy(file.path(), folder.join(file.file_name())).expect("a copy");
        }
        let server = Server::start(kind, &["--dir", dir.to_str().expect("a path of text"), "--appendonly", "yes"]);
        wait_until_loaded(&server);
        let group = "[['name', 'g', 'consumers', :1, 'pending', :1, 'last-delivered-id', '1-1', 'entries-read', :1, 'lag', :1]]";
        let table = [("MGET foo bar {06S}moved", "['1', '2', nil]"), ("XLEN s", ":2"), ("XINFO GROUPS s", group)];
        check(&mut server.connect(), &table);
        assert!(!server.log().contains("damaged"), "{}", server.log());
        drop(server);
        fs::remove_dir_all(&dir).expect("the folder can be removed");
    }
}
