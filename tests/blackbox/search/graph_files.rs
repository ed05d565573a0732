//! The graphs of vector fields are stored beside the snapshot, as hints.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use crate::cluster::nodes::wait_until_loaded;
use crate::support::{Server, check, holds_within};

const PATIENCE: Duration = Duration::from_secs(60);

fn files(server: &Server) -> Vec<PathBuf> {
    let entries = fs::read_dir(server.dir.join("dump.rdb.graphs")).into_iter().flatten().flatten();
    entries.map(|entry| entry.path()).filter(|path| path.extension().is_some_and(|last| last == "graph")).collect()
}

/// Waits until the graph has all vectors, and asks it for the nearest one.
fn assert_linked(server: &Server) {
    wait_until_loaded(server);
    let client = &mut server.connect();
    check(client, &[("FT.SEARCH i * LIMIT 0 0", "[:1200]")]);
    let is_linked = || client.must("FT.INFO i").field("vectors_awaiting_graph").expect("a count").integer() == 0;
    assert!(holds_within(PATIENCE, is_linked));
    let nearest = r#"FT.SEARCH i '*=>[KNN 1 @v $q EF_RUNTIME 100]' NOCONTENT PARAMS 2 q "\x07\x09" DIALECT 2"#;
    check(client, &[(nearest, "[:1, '{a}7:9']")]);
}

fn fill(server: &Server) {
    let client = &mut server.connect();
    client.must("FT.CREATE i SCHEMA v VECTOR HNSW 8 TYPE UINT8 DIM 2 DISTANCE_METRIC L2 EF_CONSTRUCTION 32");
    let points = (0..40).flat_map(|x| (0..30).map(move |y| (x, y)));
    client.pipeline(&Vec::from_iter(points.map(|(x, y)| format!(r#"HSET {{a}}{x}:{y} v "\x{x:02x}\x{y:02x}""#))));
}

#[test]
fn a_graph_that_cannot_be_stored_is_logged() {
    let server = Server::slotcore(&["--appendonly", "yes"]);
    fs::write(server.dir.join("dump.rdb.graphs"), "no folder").unwrap();
    fill(&server);
    assert!(holds_within(PATIENCE, || server.log().contains("Can't write a vector graph")));
    assert_linked(&server);
}

#[test]
fn a_graph_is_stored_and_may_be_damaged_and_goes_with_its_index() {
    let mut server = Server::slotcore(&["--appendonly", "yes"]);
    fill(&server);
    assert!(holds_within(PATIENCE, || files(&server).len() == 1));
    server.restart();
    assert_linked(&server);

    let file = files(&server).remove(0);
    let mut bytes = fs::read(&file).unwrap();
    bytes[20] ^= 1;
    fs::write(&file, &bytes).unwrap();
    server.restart();
    assert_linked(&server);
    assert!(holds_within(PATIENCE, || fs::read(&file).unwrap() != bytes), "the new graph is stored");

    server.connect().must("FT.DROPINDEX i");
    assert!(holds_within(PATIENCE, || !server.dir.join("dump.rdb.graphs").exists()));
}

#[test]
fn the_files_of_an_earlier_release_stay_until_the_whole_graph_is_stored() {
    // Version 0.10 wrote these for two cores, and the last one for one core.
    const NAMES: [&str; 3] = ["627d17c2885d5f78.graph", "ab1325e3f9a83d37.graph", "e3fc191e2716b302.graph"];
    let server = Server::slotcore(&["--cores", "2"]);
    let client = &mut server.connect();
    client.must("FT.CREATE i SCHEMA v VECTOR HNSW 8 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2 EF_CONSTRUCTION 16");
    let folder = server.dir.join("dump.rdb.graphs");
    for (round, names) in [&NAMES[..2], &NAMES[2..]].into_iter().enumerate() {
        // The node removes the folder while that is empty.
        let write = |name: &str| fs::create_dir_all(&folder).and_then(|()| fs::write(folder.join(name), "")).is_ok();
        names.iter().chain(&["unused.graph"]).for_each(|name| assert!(holds_within(PATIENCE, || write(name))));
        client.must(&format!("FT.CREATE other{round} SCHEMA n NUMERIC"));
        assert!(holds_within(PATIENCE, || files(&server).len() == names.len()));
        assert!(names.iter().all(|name| folder.join(name).exists()));
    }
}
