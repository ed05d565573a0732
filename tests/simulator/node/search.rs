//! Queries on a node whose slots are spread.

use std::time::Duration;

use super::script::TestNode;

const COUNT: &str = "FT.SEARCH i @n:[0,9] LIMIT 0 0";

#[test]
fn a_small_query_wakes_no_sleeping_core_and_sees_every_write() {
    let mut node = TestNode::new(4, "cluster-enabled no");
    let client = node.client(0);
    node.expect(client, "FT.CREATE i SCHEMA n NUMERIC", &["+OK"]);
    for core in 0..4 {
        let key = node.key(core, "k");
        node.expect(client, &format!("HSET {key} n {core}\n{COUNT}"), &[":1", &format!("[:{}]", core + 1)]);
    }
    let short_lived = node.key(2, "k");
    node.expect(client, &format!("DEBUG SET-ACTIVE-EXPIRE 0\nPEXPIRE {short_lived} 1020"), &["+OK", ":1"]);
    node.advance(Duration::from_secs(1));
    node.settle();
    (1..4).for_each(|core| node.hold(core));
    node.expect(client, COUNT, &["[:4]"]);
    // The time of a sleeping core is that of the query.
    node.advance(Duration::from_millis(30));
    node.expect(client, COUNT, &["[:3]"]);
    (1..4).for_each(|core| node.release(core));
    node.expect(client, &format!("DEL {}\n{COUNT}", node.key(3, "k")), &[":1", "[:2]"]);
}

#[test]
fn a_query_after_a_write_asks_only_the_core_of_that_write() {
    let mut node = TestNode::new(4, "cluster-enabled no");
    let client = node.client(0);
    node.expect(client, &format!("FT.CREATE i SCHEMA n NUMERIC\n{COUNT}"), &["+OK", "[:0]"]);
    node.settle();
    (2..4).for_each(|core| node.hold(core));
    node.expect(client, &format!("HSET {} n 1\n{COUNT}", node.key(1, "k")), &[":1", "[:1]"]);
    (2..4).for_each(|core| node.release(core));
}

#[test]
fn a_query_waits_for_the_other_half_of_a_transaction() {
    let mut node = TestNode::new(4, "cluster-enabled no");
    let (reader, writer) = (node.client(0), node.client(1));
    node.expect(reader, &format!("FT.CREATE i SCHEMA n NUMERIC\n{COUNT}"), &["+OK", "[:0]"]);
    node.settle();
    node.hold(2);
    node.send(writer, &format!("MULTI\nHSET {} n 1\nHSET {} n 2\nEXEC", node.key(1, "k"), node.key(2, "k")));
    node.settle();
    node.send(reader, COUNT);
    node.settle();
    assert!(node.frames(reader).is_empty());
    node.release(2);
    assert_eq!(node.reply(reader).to_string(), "[:2]");
}

#[test]
fn a_later_query_lets_nothing_expire_for_one_that_waits() {
    let mut node = TestNode::new(2, "cluster-enabled no");
    let (first, second) = (node.client(0), node.client(0));
    let (kept, other) = (node.key(0, "k"), node.key(1, "k"));
    let setup = format!("FT.CREATE i SCHEMA n NUMERIC\nHSET {kept} n 1\nPEXPIRE {kept} 500\n{COUNT}");
    node.expect(first, &setup, &["+OK", ":1", ":1", "[:1]"]);
    node.expect(first, &format!("HSET {other} n 2"), &[":1"]);
    node.settle();
    node.hold(1);
    node.send(first, COUNT);
    node.settle();
    assert!(node.frames(first).is_empty());
    node.expect(second, &format!("PERSIST {kept}"), &[":1"]);
    node.advance(Duration::from_millis(600));
    node.send(second, COUNT);
    node.settle();
    node.release(1);
    assert_eq!([first, second].map(|client| node.reply(client).to_string()), ["[:2]", "[:2]"]);
}

#[test]
fn a_cursor_keeps_its_moment_through_writes_a_new_field_and_other_layouts() {
    for directives in ["cluster-enabled no", ""] {
        let mut node = TestNode::new(4, directives);
        let client = node.client(0);
        node.expect(client, "FT.CREATE i SCHEMA n NUMERIC", &["+OK"]);
        let keys = [0, 1, 2, 3].map(|core| node.key(core, "k"));
        (0..4).for_each(|at| node.expect(client, &format!("HSET {} n 1 t old{at}", keys[at]), &[":2"]));
        let cursor = node.call(client, "FT.AGGREGATE i * LOAD 1 t WITHCURSOR COUNT 1").items()[1].integer();
        let changes = [
            format!("HSET {} t new\nCONFIG SET active-cores 1", keys[1]),
            format!("FT.ALTER i SCHEMA ADD t TAG\nSET {} text", keys[2]),
            format!("PEXPIRE {} 1\nCONFIG SET active-cores 4", keys[3]),
        ];
        for (at, change) in (1..).zip(changes) {
            change.lines().for_each(|line| assert!(!node.call(client, line).is_error(), "{line}"));
            node.advance(Duration::from_secs(1));
            node.expect(
                client,
                &format!("FT.CURSOR READ i {cursor}"),
                &[&format!("[[:4, ['t', 'old{at}']], :{cursor}]")],
            );
        }
        node.expect(client, "FT.SEARCH i @t:{new|old0|old2|old3} LIMIT 0 0", &["[:2]"]);
    }
}

#[test]
fn merged_segments_answer_like_those_that_were_written_at_once() {
    let queries = ["run WITHSCORES", "'\"dogs run\"'", "@n:[103,105]", "ismissing(@g)", "@g:{g1} SORTBY n DESC"];
    let [plain, merged] = [false, true].map(|has_views| {
        let mut node = TestNode::new(1, "cluster-enabled no");
        let client = node.client(0);
        let schema = "$.t AS t TEXT $.n AS n NUMERIC $.g AS g TAG INDEXMISSING";
        node.expect(client, &format!("FT.CREATE i ON JSON SCHEMA {schema}"), &["+OK"]);
        for n in 0..40 {
            let text = ["running dogs", "dogs run", "cats", "runs runs"][n % 4];
            let name = if n % 3 == 0 { "other" } else { "g" };
            let document = format!(r#"{{"t":"{text}","n":[{n},{}],"{name}":"g{}"}}"#, 100 + n, n % 2);
            node.expect(client, &format!("JSON.SET d{n} $ '{document}'"), &["+OK"]);
            has_views.then(|| node.call(client, "FT.AGGREGATE i * WITHCURSOR COUNT 1"));
        }
        queries.map(|query| node.call(client, &format!("FT.SEARCH i {query} NOCONTENT LIMIT 0 40 DIALECT 2")))
    });
    assert_eq!(plain.each_ref().map(|reply| reply.items()[0].integer()), [30, 10, 3, 14, 13]);
    assert_eq!(plain.map(|reply| reply.to_string()), merged.map(|reply| reply.to_string()));
}

#[test]
fn queries_that_arrive_together_run_on_several_cores() {
    let mut node = TestNode::new(2, "cluster-enabled no");
    let clients = [node.client(0), node.client(0)];
    let nearest = "FT.SEARCH i '*=>[KNN 1 @v $q]' PARAMS 2 q aa NOCONTENT DIALECT 2";
    let create = "FT.CREATE i SCHEMA v VECTOR HNSW 6 TYPE UINT8 DIM 2 DISTANCE_METRIC L2";
    node.expect(clients[0], &format!("{create}\nHSET k v ab\n{nearest}"), &["+OK", ":1", "[:1, 'k']"]);
    node.settle();
    node.hold(1);
    clients.iter().for_each(|client| node.send(*client, nearest));
    node.settle();
    assert_eq!(clients.map(|client| node.frames(client)).concat(), ["[:1, 'k']"]);
    node.release(1);
    node.settle();
    assert_eq!(clients.map(|client| node.frames(client)).concat(), ["[:1, 'k']"]);
}

#[test]
fn a_load_behind_a_sorting_gives_the_stored_value() {
    let mut node = TestNode::new(2, "cluster-enabled no");
    let client = node.client(0);
    node.expect(client, "FT.CREATE i SCHEMA c TAG SORTABLE\nHSET k c Xk", &["+OK", ":1"]);
    for rest in ["LOAD 1 @c", "LOAD *", "LOAD 1 @c FILTER \"@c=='Xk'\""] {
        node.expect(client, &format!("FT.AGGREGATE i * SORTBY 1 @c {rest}"), &["[:1, ['c', 'Xk']]"]);
    }
}

#[test]
fn documents_with_equal_scores_come_in_the_order_of_their_writes() {
    let mut node = TestNode::new(4, "cluster-enabled no");
    let (client, reader) = (node.client(2), node.client(0));
    node.expect(client, &format!("FT.CREATE i SCHEMA n NUMERIC\n{COUNT}"), &["+OK", "[:0]"]);
    let keys: Vec<String> = (0..12).map(|at| node.key([3, 1, 0, 3, 2, 1][at % 6], &format!("k{at}"))).collect();
    let writes = String::from_iter(keys.iter().map(|key| format!("HSET {key} n 1\n")));
    let script = "EVAL \"for _, key in ipairs(KEYS) do redis.call('HSET', key, 'n', 1) end\"";
    let requests = [
        writes.trim_end().to_owned(),
        format!("MULTI\n{writes}EXEC"),
        format!("MULTI\n{writes}{COUNT}\nEXEC"),
        format!("WATCH other\nMULTI\n{writes}EXEC"),
        format!("{script} {} {}", keys.len(), keys.join(" ")),
    ];
    for request in requests {
        node.hold(3);
        node.send(client, &request);
        node.settle();
        // Its cut must not make the index take the writes of the other cores first.
        node.send(reader, COUNT);
        node.settle();
        node.release(3);
        node.settle();
        node.frames(client);
        let found = node.call(client, "FT.SEARCH i @n:[1,1] NOCONTENT LIMIT 0 20");
        assert_eq!(Vec::from_iter(found.items()[1..].iter().map(|key| key.text())), keys, "{request}");
        node.expect(client, &format!("DEL {}\n{COUNT}", keys.join(" ")), &[":12", "[:0]"]);
    }
}
