//! Indexing on several cores, and queries on the core of their client.

use std::ops::Range;
use std::time::Duration;

use slotcore::runtime::simulation::ClientId;

use super::script::TestNode;

const CREATE: &str =
    "FT.CREATE articles PREFIX 1 a: SCHEMA t TEXT n NUMERIC\nFT.CREATE users PREFIX 1 u: SCHEMA name TAG";
const ARTICLES: &str = "FT.SEARCH articles * LIMIT 0 0";
const USERS: &str = "FT.SEARCH users @name:{ann} NOCONTENT";
const WORDS: [&str; 7] = ["running", "runs", "dogs", "dog", "jumped", "over", "fences"];

/// A node with both indexes, and a client of core 0.
fn node(cores_count: usize, directives: &str) -> (TestNode, ClientId) {
    let mut node = TestNode::new(cores_count, &format!("cluster-enabled no\n{directives}"));
    let client = node.client(0);
    node.expect(client, &format!("{CREATE}\n{ARTICLES}\n{USERS}"), &["+OK", "+OK", "[:0]", "[:0]"]);
    node.advance(Duration::from_millis(300));
    (node, client)
}

/// A text of about 5 KB. Numbers that differ by a multiple of 21 have the same.
fn text(number: usize) -> String {
    (0..900).map(|at| WORDS[(number + at * (1 + number % 3)) % WORDS.len()]).collect::<Vec<_>>().join(" ")
}

/// Writes of articles whose keys are on core 0.
fn articles(node: &TestNode, numbers: Range<usize>) -> String {
    let write = |number| format!("HSET {} t '{}'", node.key(0, &format!("a:{number}:")), text(number));
    numbers.map(write).collect::<Vec<_>>().join("\n")
}

/// Holds all cores but core 0, and gives one of them a batch of 100 articles.
fn stall_a_batch(node: &mut TestNode, client: ClientId) {
    (1..4).for_each(|core| node.hold(core));
    let writes = articles(node, 0..100);
    node.expect(client, &writes, &[":1"; 100]);
    node.advance(Duration::from_millis(30));
}

#[test]
fn a_query_waits_only_for_the_backlog_of_its_own_index() {
    let (mut node, client) = node(4, "active-cores auto");
    let reader = node.client(0);
    stall_a_batch(&mut node, client);
    node.send(reader, ARTICLES);
    node.settle();
    let user = node.key(0, "u:");
    node.expect(client, &format!("HSET {user} name ann\n{USERS}"), &[":1", &format!("[:1, '{user}']")]);
    let later = articles(&node, 100..200);
    node.expect(client, &later, &[":1"; 100]);
    assert!(node.frames(reader).is_empty());
    (1..4).for_each(|core| node.release(core));
    assert_eq!(node.reply(reader).to_string(), "[:100]");
    node.expect(client, ARTICLES, &["[:200]"]);
}

#[test]
fn a_backlog_slows_only_the_writers_of_its_index() {
    let (mut node, client) = node(4, "active-cores auto");
    let importer = node.client(0);
    (1..4).for_each(|core| node.hold(core));
    // Each round has 2 MB, of which little takes time to index.
    let text = format!("word{}", " ".repeat(200_000));
    let stopped_round = (0..20).find(|round| {
        (0..10).for_each(|number| node.send(importer, &format!("HSET a:{round}:{number} t '{text}'")));
        node.settle();
        node.frames(importer).len() < 10
    });
    let count = 10 * (stopped_round.expect("the importer is stopped") + 1);
    assert!(count > 100, "{count}");
    let (user, plain) = (node.key(0, "u:"), node.key(0, "p:"));
    let others = format!("HSET {user} name bob\nHSET {user} name ann\nSET {plain} 1\nSET {plain} 2\n{USERS}");
    node.expect(client, &others, &[":1", ":0", "+OK", "+OK", &format!("[:1, '{user}']")]);
    (1..4).for_each(|core| node.release(core));
    node.advance(Duration::from_millis(200));
    node.frames(importer);
    node.expect(importer, ARTICLES, &[&format!("[:{count}]")]);
}

#[test]
fn a_script_does_the_work_of_a_resting_core_itself() {
    let (mut node, client) = node(4, "active-cores auto");
    stall_a_batch(&mut node, client);
    let reader = node.client(0);
    node.send(reader, ARTICLES);
    node.settle();
    assert!(node.frames(reader).is_empty());
    node.expect(client, "EVAL \"return redis.call('FT.SEARCH', 'articles', '*', 'LIMIT', 0, 0)\" 0", &["[:100]"]);
    assert_eq!(node.reply(reader).to_string(), "[:100]");
    (1..4).for_each(|core| node.release(core));
    node.settle();
    node.expect(client, ARTICLES, &["[:100]"]);
}

#[test]
fn an_index_that_is_dropped_releases_its_queries_and_forgets_its_batches() {
    let (mut node, client) = node(4, "active-cores auto");
    let reader = node.client(0);
    stall_a_batch(&mut node, client);
    node.send(reader, ARTICLES);
    node.send(client, "FT.DROPINDEX articles\nFT.CREATE articles PREFIX 1 b: SCHEMA t TEXT");
    node.settle();
    (1..4).for_each(|core| node.release(core));
    assert_eq!([(); 2].map(|()| node.reply(client).to_string()), ["+OK", "+OK"]);
    let reply = node.reply(reader);
    assert!(reply.is_error() || reply.to_string() == "[:0]", "{reply}");
    node.expect(client, ARTICLES, &["[:0]"]);
}

#[test]
fn segments_of_workers_answer_like_those_of_one_core() {
    let queries = ["* NOCONTENT", "run NOCONTENT", "'\"dogs dog\"' NOCONTENT", "@n:[3,5] NOCONTENT", "fen* RETURN 1 n"];
    let [one, four] = [1, 4].map(|cores_count| {
        let (mut node, client) = node(cores_count, "");
        for round in 0..8 {
            let request = |number: usize| match (number + round) % 9 {
                0 => format!("DEL a:{{x}}{number}"),
                1 => format!("HSET a:{{x}}{number} n none"),
                2 | 3 => format!("HSET a:{{x}}{number} other {round}"),
                _ => format!("HSET a:{{x}}{number} t '{}' n {}", text(number + round / 3), number % 10),
            };
            let requests: Vec<String> = (0..150).map(|at| request((at * 7 + round * 50) % 400)).collect();
            node.send(client, &requests.join("\n"));
            requests.iter().for_each(|_| _ = node.reply(client));
            node.advance(Duration::from_millis(25));
        }
        queries.map(|query| node.call(client, &format!("FT.SEARCH articles {query} LIMIT 0 400 SCORER DOCSCORE")))
    });
    assert!(one.iter().all(|reply| reply.items()[0].integer() > 20));
    assert_eq!(one.map(|reply| reply.to_string()), four.map(|reply| reply.to_string()));
}

/// Repeats a query until the core of its client has a view, and checks that it then needs no core 0.
#[track_caller]
fn expect_local(node: &mut TestNode, client: ClientId, query: &str, reply: &str) {
    (0..3).for_each(|_| node.expect(client, query, &[reply]));
    node.settle();
    node.hold(0);
    node.expect(client, query, &[reply]);
    node.release(0);
}

#[test]
fn a_query_on_the_core_of_its_client_sees_each_write_and_expiry() {
    let (mut node, admin) = node(4, "");
    let (client, user) = (node.client(2), node.key(3, "u:"));
    let query = "FT.SEARCH users @name:{ann} RETURN 1 age";
    expect_local(&mut node, client, query, "[:0]");
    for age in 1..3 {
        node.call(admin, &format!("HSET {user} name ann age {age}"));
        expect_local(&mut node, client, query, &format!("[:1, '{user}', ['age', '{age}']]"));
    }
    node.expect(admin, &format!("DEBUG SET-ACTIVE-EXPIRE 0\nPEXPIRE {user} 500"), &["+OK", ":1"]);
    expect_local(&mut node, client, USERS, &format!("[:1, '{user}']"));
    node.advance(Duration::from_secs(1));
    expect_local(&mut node, client, USERS, "[:0]");
    let uses = node.call(admin, "FT.INFO users").field("number_of_uses").map(|count| count.integer());
    assert_eq!(uses, Some(1 + 5 * 4));
}

#[test]
fn writes_to_another_index_leave_a_core_its_view() {
    let (mut node, admin) = node(4, "");
    let client = node.client(2);
    expect_local(&mut node, client, USERS, "[:0]");
    node.expect(admin, &format!("HSET {} t word", node.key(1, "a:")), &[":1"]);
    node.hold(0);
    node.expect(client, USERS, &["[:0]"]);
    node.release(0);
}

#[test]
fn a_query_on_the_core_of_its_client_loads_the_values_of_its_moment() {
    let (mut node, admin) = node(4, "");
    let (client, writer, user) = (node.client(2), node.client(3), node.key(3, "u:"));
    let (query, old) = ("FT.SEARCH users @name:{ann} RETURN 1 age", format!("[:1, '{user}', ['age', '1']]"));
    node.call(admin, &format!("HSET {user} name ann age 1"));
    expect_local(&mut node, client, query, &old);
    node.hold(3);
    node.send(client, query);
    node.step(2);
    node.hold(2);
    node.send(writer, &format!("HSET {user} name bob age 2"));
    node.release(3);
    node.settle();
    node.release(2);
    assert_eq!(node.reply(client).to_string(), old);
    node.expect(client, query, &["[:0]"]);
}

#[test]
fn changes_of_names_synonyms_and_rights_end_the_view_of_a_core() {
    let (mut node, admin) = node(4, "");
    let (client, query) = (node.client(2), "FT.SEARCH any hound LIMIT 0 0");
    node.expect(admin, "HSET a:1 t dog\nHSET a:2 t hound\nFT.ALIASADD any users", &[":1", ":1", "+OK"]);
    expect_local(&mut node, client, query, "[:0]");
    node.expect(admin, "FT.ALIASUPDATE any articles", &["+OK"]);
    expect_local(&mut node, client, query, "[:1]");
    let stranger = node.client(2);
    node.expect(stranger, "ACL SETUSER u on nopass +@all ~u:*\nAUTH u any", &["+OK", "+OK"]);
    assert!(node.call(stranger, query).to_string().contains("NOPERM"));
    node.expect(admin, "FT.SYNUPDATE articles g dog hound", &["+OK"]);
    (0..4).for_each(|_| node.expect(client, query, &["[:2]"]));
    expect_local(&mut node, client, USERS, "[:0]");
    node.expect(admin, "FT.DROPINDEX users", &["+OK"]);
    assert!(node.call(client, USERS).is_error());
}

#[test]
fn an_index_shows_that_it_is_complete_although_the_end_of_its_walk_finds_nothing() {
    let (mut node, client) = node(1, "");
    let fill = "for i = 1, 5000 do redis.call('SET', 'other:' .. i, i) end";
    node.call(client, &format!("EVAL \"{fill}\" 0"));
    // This tag has slot 0, where the walk begins.
    (0..100).for_each(|number| _ = node.call(client, &format!("HSET b:{{06S}}{number} t '{}'", text(number))));
    node.send(client, "FT.CREATE late PREFIX 1 b: SCHEMA t TEXT\nFT.INFO late");
    (0..2).for_each(|_| _ = node.reply(client));
    node.advance(Duration::from_secs(1));
    let info = node.call(client, "FT.INFO late");
    assert_eq!(["indexing", "num_docs"].map(|name| info.field(name).map(|it| it.integer())), [Some(0), Some(100)]);
}

#[test]
fn a_transaction_finds_more_of_its_own_writes_than_core_0_indexes_at_other_times() {
    let (mut node, client) = node(2, "active-cores auto");
    let writes = articles(&node, 0..100);
    node.send(client, &format!("MULTI\n{writes}\n{ARTICLES}\nEXEC"));
    (0..102).for_each(|_| _ = node.reply(client));
    assert_eq!(node.reply(client).items()[100].to_string(), "[:100]");
}

#[test]
fn core_0_takes_over_the_batch_of_a_worker_that_is_stuck() {
    let (mut node, client) = node(4, "active-cores auto");
    stall_a_batch(&mut node, client);
    node.send(client, ARTICLES);
    node.settle();
    assert!(node.frames(client).is_empty());
    node.advance(Duration::from_millis(700));
    assert_eq!(node.frames(client), ["[:100]"]);
    (1..4).for_each(|core| node.release(core));
    node.expect(client, ARTICLES, &["[:100]"]);
}

#[test]
fn a_small_maxmemory_leaves_the_indexing_to_core_0() {
    let (mut node, client) = node(4, "active-cores auto\nmaxmemory 200mb");
    stall_a_batch(&mut node, client);
    node.send(client, ARTICLES);
    node.settle();
    assert_eq!(node.frames(client), ["[:100]"]);
}

#[test]
fn each_of_several_queries_gets_its_reply_after_many_documents_have_expired() {
    let (mut node, admin) = node(1, "");
    let clients = [(); 3].map(|()| node.client(0));
    node.expect(admin, "DEBUG SET-ACTIVE-EXPIRE 0", &["+OK"]);
    // Which query ends the removal depends on the number of its steps.
    for round in 1..16 {
        let write = format!(
            "redis.call('HSET', 'u:{round}:' .. i, 'name', 'ann') redis.call('PEXPIRE', 'u:{round}:' .. i, 2000)"
        );
        node.call(admin, &format!("EVAL \"for i = 1, {} do {write} end\" 0", 256 * round));
        node.call(admin, USERS);
        node.advance(Duration::from_millis(2500));
        clients.iter().for_each(|client| node.send(*client, USERS));
        node.settle();
        assert_eq!(clients.map(|client| node.frames(client)).concat(), ["[:0]"; 3], "{round}");
    }
}
