//! Two shards and a replica, with TLS between the nodes and the users of `conf/users.acl`.

use std::fs;

use super::rights::DENIED;
use super::{CREATE, assert_complete, assert_cursor_reads_all, write};
use crate::cluster::nodes::{CLUSTER, LIMIT, PATIENT, lines, state};
use crate::support::{Client, Kind, check, holds_within};
use crate::tls::authority::{Authority, Node};

const DOCUMENTS_COUNT: u8 = 30;

/// The first two nodes are primaries, and the third is a replica of the first. They have the index `i` with its documents.
pub struct Shards {
    pub nodes: [Node; 3],
    _authority: Authority,
}

impl Shards {
    pub fn start() -> Shards {
        let authority = Authority::new();
        let users = fs::read_to_string("conf/users.acl").expect("the shipped users");
        let users = users.replace("replica off", "replica on >x").replace("application off", "application on >x");
        let file = authority.path("users.acl");
        fs::write(&file, users + "user root on >x ~* +@all\n").expect("a file");
        let login = ["--aclfile", &file, "--masteruser", "replica", "--masterauth", "x"];
        let links = ["--tls-cluster", "yes", "--tls-replication", "yes", "--cluster-ping-interval", "100"];
        let args = [CLUSTER, PATIENT, &login, &links].concat();
        let nodes = [(); 3].map(|()| authority.node(Kind::Slotcore, &args));
        let shards = Shards { nodes, _authority: authority };
        shards.join();
        let [mut first, mut second, _] = shards.clients("application");
        second.must(CREATE);
        wait_for(&mut first, "FT._LIST", "['i']");
        for line in (0..DOCUMENTS_COUNT).map(write) {
            if first.line(&line).is_error() {
                second.must(&line);
            }
        }
        shards
    }

    fn join(&self) {
        let mut clients = self.clients("root");
        clients[0].pipeline(&["CLUSTER SET-CONFIG-EPOCH 1", "CLUSTER ADDSLOTSRANGE 0 8191"]);
        clients[1].pipeline(&["CLUSTER SET-CONFIG-EPOCH 2", "CLUSTER ADDSLOTSRANGE 8192 16383"]);
        for node in &self.nodes[1..] {
            clients[0].must(&format!("CLUSTER MEET 127.0.0.1 {}", node.tls_port));
        }
        let replicate = format!("CLUSTER REPLICATE {}", clients[0].must("CLUSTER MYID").text());
        assert!(holds_within(LIMIT, || !clients[2].line(&replicate).is_error()));
        for client in &mut clients {
            assert!(
                holds_within(LIMIT, || state(client) == "ok" && lines(client).iter().any(|line| line.flags == "slave"))
            );
        }
        assert!(holds_within(LIMIT, || clients[2].info("master_link_status").is_some_and(|status| status == "up")));
    }

    pub fn clients(&self, user: &str) -> [Client; 3] {
        self.nodes.each_ref().map(|node| {
            let mut client = node.server.connect();
            client.must(&format!("AUTH {user} x"));
            client
        })
    }
}

pub fn wait_for(client: &mut Client, request: &str, reply: &str) {
    holds_within(LIMIT, || client.line(request).to_string() == reply);
    check(client, &[(request, reply)]);
}

#[test]
fn any_node_answers_for_all_shards() {
    let shards = Shards::start();
    let mut clients = shards.clients("application");
    check(&mut clients[0], &[(CREATE, "-Index already exists"), ("FT.ALIASADD alias i", "+OK")]);
    let hybrid = r#"FT.HYBRID i SEARCH w0 VSIM @v "\xff" KNN 2 K 1 COMBINE RRF 2 CONSTANT 0 SORTBY 1 @__key"#;
    let fused =
        "[+total_results, :2, +results, [['__key', 'app:0', '__score', '1'], ['__key', 'app:29', '__score', '1']]...";
    for client in &mut clients {
        assert_complete(client, "alias", DOCUMENTS_COUNT);
        assert_cursor_reads_all(client, DOCUMENTS_COUNT);
        assert_eq!(client.must("FT.INFO i").field("num_docs").expect("a count").integer(), 30);
        let page = (
            "FT.SEARCH i * SORTBY n DESC LIMIT 1 2 RETURN 1 c",
            "[:30, 'app:28', ['c', 'even'], 'app:27', ['c', 'odd']]",
        );
        check(client, &[page, (hybrid, fused), ("MULTI", "+OK"), ("FT.SEARCH i *", "+QUEUED")]);
        check(client, &[("EXEC", "[-ERR in a cluster, this search command is not allowed...")]);
    }

    // After READONLY a replica searches its own copy, so its primary is not asked.
    let [mut primary, mut other, mut replica] = shards.clients("root");
    let keys_count = primary.must("DBSIZE").to_string();
    assert_ne!(keys_count, ":0");
    wait_for(&mut replica, "DBSIZE", &keys_count);
    wait_for(&mut replica, "FT.ALIASLIST i", "['alias']");
    replica.must("READONLY");
    primary.must("CONFIG RESETSTAT");
    assert_complete(&mut replica, "i", DOCUMENTS_COUNT);
    assert_eq!(primary.info("cmdstat_ft._shard"), None);
    replica.must("READWRITE");
    assert_complete(&mut replica, "i", DOCUMENTS_COUNT);
    assert!(primary.info("cmdstat_ft._shard").is_some());

    other.must("FT.DROPINDEX i DD");
    for client in [&mut primary, &mut other, &mut replica] {
        wait_for(client, "DBSIZE", ":0");
        wait_for(client, "FT._LIST", "[]");
        assert_eq!(client.info_number("acl_access_denied_cmd"), 0);
    }
}

#[test]
fn the_rights_of_a_user_hold_on_every_shard() {
    let shards = Shards::start();
    let [mut first, mut second, _] = shards.clients("root");
    first.must("FT.CREATE all SCHEMA t TEXT");
    let mut clients = shards.clients("application");
    clients.iter_mut().for_each(|client| check(client, &[("FT.SEARCH all *", DENIED)]));
    second.must("ACL SETUSER application resetkeys ~other:*");
    for client in &mut clients {
        let reply = client.line("FT.SEARCH i *").to_string();
        assert!(reply.starts_with("-NOPERM"), "{reply}");
    }
}

#[test]
fn a_flush_of_all_shards_drops_the_indexes_and_that_of_one_does_not() {
    let shards = Shards::start();
    let mut clients = shards.clients("root");
    let left = format!("[{}]", clients[1].must("DBSIZE"));
    clients[0].must("FLUSHALL");
    clients.iter_mut().for_each(|client| check(client, &[("FT.SEARCH i word LIMIT 0 0", &left)]));
    clients[1].must("FLUSHALL");
    clients.iter_mut().for_each(|client| check(client, &[("FT.SEARCH i *", "-i: no such index")]));
    check(&mut clients[0], &[(CREATE, "+OK"), ("FT.SEARCH i *", "[:0]")]);
}

#[test]
fn flushes_in_any_order_drop_an_index_that_was_just_created() {
    let shards = Shards::start();
    let mut clients = shards.clients("root");
    for order in [[0, 1], [1, 0], [1, 0], [0, 1]] {
        order.into_iter().for_each(|shard| _ = clients[shard].must("FLUSHALL"));
        check(&mut clients[order[1]], &[(CREATE, "+OK")]);
    }
}

#[test]
fn a_shard_that_refuses_writes_learns_a_new_index() {
    let shards = Shards::start();
    let [mut first, mut second, _] = shards.clients("root");
    second.must("CONFIG SET min-replicas-to-write 1");
    first.must(&CREATE.replace(" i ", " new "));
    assert_complete(&mut first, "new", DOCUMENTS_COUNT);
}

#[test]
fn no_shard_deletes_documents_if_one_refuses() {
    let shards = Shards::start();
    let [mut first, mut second, _] = shards.clients("root");
    second.must("CONFIG SET min-replicas-to-write 1");
    for client in [&mut first, &mut second] {
        check(client, &[("FT.DROPINDEX i DD", "-NOREPLICAS...")]);
        assert_complete(client, "i", DOCUMENTS_COUNT);
    }
}

#[test]
fn all_shards_have_the_synonyms_and_count_for_spelling_and_tags() {
    let shards = Shards::start();
    let mut clients = shards.clients("application");
    clients[1].pipeline(&["FT.SYNUPDATE i group word term", "FT.DICTADD own wort"]);
    let table = [
        ("FT.SEARCH i term LIMIT 0 0", "[:30]"),
        ("FT.SPELLCHECK i ward", "[[+TERM, 'ward', [['1', 'word']]]]"),
        ("FT.SPELLCHECK i wort TERMS EXCLUDE own", "[]"),
        ("FT.TAGVALS i c", "['even', 'odd']"),
    ];
    clients.iter_mut().for_each(|client| check(client, &table));
}

#[test]
fn a_node_that_was_reset_has_no_definitions() {
    let shards = Shards::start();
    let [mut first, _, mut replica] = shards.clients("root");
    wait_for(&mut replica, "FT._LIST", "['i']");
    check(&mut replica, &[("CLUSTER RESET HARD", "+OK"), ("FT._LIST", "[]")]);
    assert_complete(&mut first, "i", DOCUMENTS_COUNT);
}

#[test]
fn shards_are_reached_by_their_announced_host_names() {
    let shards = Shards::start();
    let mut clients = shards.clients("root");
    clients[1].must("CONFIG SET cluster-announce-ip localhost");
    assert!(holds_within(LIMIT, || clients[0].must("CLUSTER NODES").text().contains(" localhost:")));
    assert_complete(&mut clients[0], "i", DOCUMENTS_COUNT);
}

#[test]
fn a_replica_answers_while_a_slot_of_its_shard_is_migrating() {
    let shards = Shards::start();
    let [mut first, mut second, mut replica] = shards.clients("root");
    let (source, target) = (first.must("CLUSTER MYID").text(), second.must("CLUSTER MYID").text());
    second.must(&format!("CLUSTER SETSLOT 0 IMPORTING {source}"));
    first.must(&format!("CLUSTER SETSLOT 0 MIGRATING {target}"));
    assert!(holds_within(LIMIT, || replica.must("CLUSTER NODES").text().contains("[0->-")));
    replica.must("READONLY");
    assert_complete(&mut replica, "i", DOCUMENTS_COUNT);
}

#[test]
fn the_error_names_a_shard_that_does_not_answer() {
    let mut shards = Shards::start();
    let [mut first, mut second, _] = shards.clients("root");
    let id = second.must("CLUSTER MYID").text();
    shards.nodes[1].server.stop();
    check(&mut first, &[("FT.SEARCH i * TIMEOUT 50", "-Timeout limit was reached")]);
    let reply = first.line("FT.SEARCH i *").to_string();
    assert!(reply.starts_with("-CLUSTERDOWN The shard of ") && reply.contains(&id), "{reply}");
}
