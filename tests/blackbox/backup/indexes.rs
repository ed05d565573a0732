//! Search indexes and their aliases in backups and imports.

use std::slice::from_ref;

use super::follow::Follower;
use super::peer::{Peer, snapshot};
use super::*;
use crate::support::check;

const REDIS: &str = "redis_version:8.8.0";
const IMPORT_ADVICE: &str = "'slotcore cluster import' copies them from the running server";

/// Has every option that FT.INFO shows.
const CREATE_ALL: &str = "FT.CREATE all ON HASH PREFIX 2 doc: b: FILTER @n>1 LANGUAGE german SCORE 0.5 SCORE_FIELD sc \
    PAYLOAD_FIELD pl NOFREQS STOPWORDS 2 bar foo SCHEMA t AS tt TEXT WEIGHT 2.5 NOSTEM WITHSUFFIXTRIE INDEXEMPTY \
    INDEXMISSING SORTABLE UNF g TAG SEPARATOR ; CASESENSITIVE SORTABLE n NUMERIC SORTABLE NOINDEX p GEO \
    v VECTOR HNSW 10 TYPE FLOAT32 DIM 4 DISTANCE_METRIC COSINE M 8 EF_CONSTRUCTION 50 INDEXMISSING \
    w VECTOR FLAT 6 TYPE FLOAT16 DIM 2 DISTANCE_METRIC L2";
/// What Redis with search 2.10 says of that index, without most figures.
const REDIS_INFO: &str = "[index_name all index_options [NOFREQS] index_definition [key_type HASH prefixes [doc: b:] \
    filter @n>1 default_language german default_score 0.5 score_field sc payload_field pl] attributes [\
    [identifier t attribute tt type TEXT WEIGHT 2.5 SORTABLE UNF NOSTEM WITHSUFFIXTRIE INDEXEMPTY INDEXMISSING] \
    [identifier g attribute g type TAG SEPARATOR ; CASESENSITIVE SORTABLE UNF] \
    [identifier n attribute n type NUMERIC SORTABLE UNF NOINDEX] [identifier p attribute p type GEO] \
    [identifier v attribute v type VECTOR algorithm HNSW data_type FLOAT32 dim :4 distance_metric COSINE M :8 \
    ef_construction :50 INDEXMISSING] \
    [identifier w attribute w type VECTOR algorithm FLAT data_type FLOAT16 dim :2 distance_metric L2]] \
    num_docs :1 stopwords_list [bar foo]]";

fn run(server: &Server, lines: &[&str]) {
    let mut client = server.connect();
    lines.iter().for_each(|line| drop(client.must(line)));
}

/// For each index: what FT.INFO says of its definition, and its aliases.
fn definitions(server: &Server) -> Vec<String> {
    let mut client = server.connect();
    let names = client.must("FT._LIST");
    let describe = |name: &Value| {
        let info = client.cmd(&[b"FT.INFO", name.bytes()]).value;
        let parts = ["index_options", "index_definition", "attributes", "stopwords_list"];
        let parts = parts.map(|part| info.field(part).map(Value::to_string));
        format!("{name} {parts:?} {}", client.cmd(&[b"FT.ALIASLIST", name.bytes()]).value)
    };
    names.items().iter().map(describe).collect()
}

/// The definitions that these commands give a node.
fn definitions_after(lines: &[&str]) -> Vec<String> {
    let server = standalone(Kind::Slotcore, &[]);
    run(&server, lines);
    definitions(&server)
}

fn redis_with_index() -> Peer {
    let peer = Peer::start(REDIS, snapshot("ft_index0", &["all", "tt", "doc:", "current"]));
    peer.answers("FT._LIST", "[all]");
    peer.answers("FT.INFO all", REDIS_INFO);
    peer.answers("FT.INFO current", REDIS_INFO);
    peer
}

#[test]
fn a_restore_brings_indexes_and_aliases_back_also_after_they_were_dropped() {
    let source = three_shards(Kind::Slotcore, 0, &[]);
    let folder = Folder::new();
    let backup = folder.path("backup");
    run(&source[0], &[CREATE_ALL, "FT.CREATE gone SCHEMA t TAG", "FT.CREATE json ON JSON SCHEMA $.a AS a TAG"]);
    run(
        &source[1],
        &["FT.ALTER json SCHEMA ADD $.v AS v VECTOR HNSW 8 TYPE FLOAT32 DIM 2 DISTANCE_METRIC IP EF_RUNTIME 33"],
    );
    run(&source[2], &["FT.ALIASADD current all", "FT.DROPINDEX gone"]);
    write(&source, &["HSET doc:1 t hello n 7", "HSET doc:2 t hello n 8", "HSET doc:3 t hello n 0"]);
    let expected = definitions(&source[0]);
    cluster(&["backup", &source[0].address(), &backup]).must(0, &["Saved 3 keys"]);

    run(&source[1], &["FT.DROPINDEX all DD", "FT.CREATE gone SCHEMA t TAG"]);
    cluster(&["restore", &source[0].address(), &backup]).must(0, &["Copied 2 search indexes and 1 alias."]);
    check(&mut source[2].connect(), &[("FT.SEARCH current hello LIMIT 0 0", "[:2]"), ("FT.DROPINDEX gone", "+OK")]);
    assert_eq!(definitions(&source[2]), expected);

    let target = standalone(Kind::Slotcore, &[]);
    let restore = |options: &[&str]| cluster(&[&["restore", &target.address(), &backup], options].concat());
    run(&target, &["FT.CREATE json SCHEMA other TAG", "FT.ALIASADD current json"]);
    restore(&[]).must(1, &["the target has the search index 'json' with other contents"]);
    check(&mut target.connect(), &[("DBSIZE", ":0")]);
    restore(&["--cluster-replace"]).must(0, &[]);
    restore(&[]).must(0, &["same contents: 3 keys"]);
    assert_eq!(definitions(&target), expected);
    run(&target, &["FT.ALIASUPDATE current json"]);
    restore(&[]).must(1, &["the target has the alias 'current' with other contents"]);

    let without_search = standalone(Kind::Redis, &[]);
    cluster(&["restore", &without_search.address(), &backup]).must(1, &["refuses FT.INFO 'all'"]);
    cluster(&["restore", &without_search.address(), &backup, "--cluster-no-indexes"]).must(0, &["has 3 keys"]);
}

#[test]
fn an_import_follows_the_indexes_of_a_cluster_and_of_a_standalone_node() {
    let shards = three_shards(Kind::Slotcore, 0, &[]);
    let single = [standalone(Kind::Slotcore, &[])];
    for (source, target) in [(&shards[..], &single[..]), (&single, &shards)] {
        run(&source[0], &[CREATE_ALL, "FT.ALIASADD current all", "FT.CREATE old SCHEMA t TAG"]);
        write(source, &["HSET doc:1 t hello n 7"]);
        let follower = Follower::in_step(&target[0], &source[0]);
        assert_eq!(definitions(&target[0]), definitions(&source[0]));
        let last = source.last().unwrap();
        run(last, &["FT.ALTER all SCHEMA ADD more TAG", "FT.DROPINDEX old", "FT.CREATE old SCHEMA t TEXT"]);
        run(last, &["FT.CREATE new SCHEMA n NUMERIC", "FT.ALIASADD next new", "FT.ALIASUPDATE next old"]);
        follower.finish();
        assert_eq!(definitions(&target[0]), definitions(&source[0]));
        check(&mut target[0].connect(), &[("FT.SEARCH next hello NOCONTENT", "[:1, 'doc:1']")]);

        let follower = Follower::in_step(&target[0], &source[0]);
        source.iter().for_each(|node| run(node, &["FLUSHALL"]));
        wait_for("the indexes are dropped", || target[0].connect().must("FT._LIST").items().is_empty());
        follower.finish();
    }
}

#[test]
fn an_import_from_redis_brings_indexes_and_aliases_and_follows_its_commands() {
    let peer = redis_with_index();
    let target = standalone(Kind::Slotcore, &[]);
    let follower = Follower::start_from(&target, &peer.address);
    follower.wait_for("The lag is zero");
    assert_eq!(definitions(&target), definitions_after(&[CREATE_ALL, "FT.ALIASADD current all"]));
    check(&mut target.connect(), &[("FT.SEARCH current hello NOCONTENT", "[:1, 'doc:1']")]);

    peer.replicate(&[
        "FT._CREATEIFNX new SCHEMA t TEXT",
        "FT._CREATEIFNX new SCHEMA t TEXT",
        "FT._ALIASADDIFNX next new",
        "FT._ALIASADDIFNX short new",
        "FT._ALTERIFNX new SCHEMA ADD n NUMERIC",
        "FT._ALTERIFNX next SCHEMA ADD n NUMERIC",
        "FT.ALIASUPDATE current new",
        "FT._ALIASDELIFX short",
        "FT._DROPINDEXIFX all _FORCEKEEPDOCS",
        "FT.SYNUPDATE new group a b",
        "FT._CREATEIFNX shapes SCHEMA s GEOSHAPE",
    ]);
    follower.ended().must(1, &["GEOSHAPE is not supported"]);
    check(&mut target.connect(), &[("FT.SYNDUMP new", "['a', ['group'], 'b', ['group']]")]);
    let expected = ["FT.CREATE new SCHEMA t TEXT n NUMERIC", "FT.ALIASADD next new", "FT.ALIASADD current new"];
    assert_eq!(definitions(&target), definitions_after(&expected));
    check(&mut target.connect(), &[("FT.SEARCH current '@n:[7 7]' NOCONTENT", "[:1, 'doc:1']")]);
}

/// The reply has the form in the manual of valkey-search.
#[test]
fn an_import_from_valkey_asks_again_when_its_indexes_change() {
    let peer = Peer::start("valkey_version:9.1.0", snapshot("Vk-Search", &["sections"]));
    peer.answers("FT._LIST", "[first]");
    let info = "[index_name first index_definition [key_type HASH prefixes [doc:] default_score 1 score_field ''] \
        attributes [[identifier t attribute t user_indexed_memory :5 type TEXT WITH_SUFFIX_TRIE 0 NO_STEM 1 WEIGHT 1] \
        [identifier g attribute g type TAG SEPARATOR , CASESENSITIVE 0 size 0 SORTABLE 1 UNF 0] \
        [identifier v attribute w type VECTOR index [capacity :10240 dimensions :3 distance_metric IP size 0 \
        data_type FLOAT32 algorithm [name HNSW m :4 ef_construction :100 ef_runtime :20]]]] num_docs :1 language english]";
    let schema = "PREFIX 1 doc: SCHEMA t TEXT NOSTEM g TAG SORTABLE \
        v AS w VECTOR HNSW 12 TYPE FLOAT32 DIM 3 DISTANCE_METRIC IP M 4 EF_CONSTRUCTION 100 EF_RUNTIME 20";
    peer.answers("FT.INFO first", info);
    let target = standalone(Kind::Slotcore, &[]);
    let follower = Follower::start_from(&target, &peer.address);
    follower.wait_for("The lag is zero");
    assert_eq!(definitions(&target), definitions_after(&[&format!("FT.CREATE first {schema}")]));

    peer.answers("FT._LIST", "[second]");
    peer.answers("FT.INFO second", &info.replace("first", "second"));
    peer.replicate(&["FT.INTERNAL_UPDATE id entry header"]);
    follower.finish();
    assert_eq!(definitions(&target), definitions_after(&[&format!("FT.CREATE second {schema}")]));
}

#[test]
fn indexes_that_cannot_be_created_are_named_before_anything_is_copied() {
    let peer = redis_with_index();
    peer.answers("FT._LIST", "[all shapes synonyms]");
    let info = |kind| {
        format!("[index_definition [key_type HASH prefixes ['']] attributes [[identifier s attribute s type {kind}]]]")
    };
    peer.answers("FT.INFO shapes", &info("GEOSHAPE coord_system FLAT"));
    peer.answers("FT.INFO synonyms", &info("TEXT WEIGHT 1"));
    peer.answers("FT.SYNDUMP synonyms", "[a [group]]");
    let reasons = ["'shapes' cannot be created in slotcore: GEOSHAPE is not supported"];
    let target = standalone(Kind::Slotcore, &[]);
    let import = ["import", &target.address(), "--cluster-from", &peer.address];
    cluster(&import).must(1, &reasons);
    check(&mut target.connect(), &[("DBSIZE", ":0"), ("FT._LIST", "[]")]);
    cluster(&[&import[..], &["--cluster-no-indexes"]].concat()).must(0, &["has 1 key"]);
    check(&mut target.connect(), &[("FT._LIST", "[]")]);

    peer.answers("MODULE LIST", "[[name search ver :21005]]");
    peer.answers("SCAN 0 COUNT 1000", "[0 []]");
    let verdicts = ["has search indexes (3)", "'slotcore cluster import' copies", "only commands that slotcore has"];
    cluster(&["check", "--for-replacement", &peer.address]).must(1, &verdicts).must(1, &reasons);
    run(&target, &[CREATE_ALL]);
    cluster(&["check", "--for-replacement", &target.address()]).must(0, &["Nothing was found"]);
}

#[test]
fn indexes_that_a_node_loads_pass_the_check() {
    let peer = Peer::start(REDIS, fs::read("tests/fixtures/redis-stack-7.4-indexes/dump.rdb").expect("the fixture"));
    peer.answers("MODULE LIST", "[[name search ver :21005]]");
    peer.answers("FT._LIST", "[all]");
    peer.answers("SCAN 0 COUNT 1000", "[0 []]");
    cluster(&["check", "--for-replacement", &peer.address]).must(0, &["search indexes (1), and a node loads"]);
    peer.answers("PSYNC ? -1", "no");
    cluster(&["check", "--for-replacement", &peer.address]).must(1, &["can only be judged by its snapshot"]);
}

#[test]
fn synonyms_and_dictionaries_are_imported() {
    let peer = redis_with_index();
    peer.answers("FT.SYNDUMP all", "[boy [one] kid [one two]]");
    let (first, second) = (standalone(Kind::Slotcore, &[]), standalone(Kind::Slotcore, &[]));
    cluster(&["import", &first.address(), "--cluster-from", &peer.address]).must(0, &[]);
    run(&first, &["FT.DICTADD own halo"]);
    cluster(&["import", &second.address(), "--cluster-from", &first.address()]).must(0, &[]);
    let table = [("FT.SYNDUMP all", "['boy', ['one'], 'kid', ['one', 'two']]"), ("FT.DICTDUMP own", "['halo']")];
    check(&mut second.connect(), &table);
}

#[test]
fn the_indexes_in_the_snapshot_of_a_peer_are_never_lost_silently() {
    for record in ["ft_index0", "Vk-Search"] {
        let peer = Peer::start(REDIS, snapshot(record, &["index"]));
        let target = standalone(Kind::Slotcore, &[]);
        let folder = Folder::new();
        let backup = folder.path("backup");
        cluster(&["import", &target.address(), "--cluster-from", &peer.address]).must(1, &["refuses FT._LIST"]);
        cluster(&["backup", &peer.address, &backup]).must(0, &["Saved 1 key", IMPORT_ADVICE]);
        cluster(&["restore", &target.address(), &backup]).must(1, &[IMPORT_ADVICE]);

        run(&target, &[&format!("REPLICAOF {}", peer.address.replace(':', " "))]);
        wait_for("the node refuses the snapshot", || target.log().contains(IMPORT_ADVICE));
        check(&mut target.connect(), &[("REPLICAOF NO ONE", "+OK"), ("DBSIZE", ":0")]);
        cluster(&["restore", &target.address(), &backup, "--cluster-no-indexes"]).must(0, &[]);
        assert_eq!(contents(from_ref(&target)).into_keys().collect::<Vec<_>>(), [b"doc:1"]);
    }
}
