//! The replies of one node, in RESP2 and RESP3.
//!
//! A line of a table is `request => reply` in RESP2, and then `=3> reply` if that of RESP3 is checked too. Errors,
//! statuses and integers are the same in both. `request ~> keys` lists the hits of FT.SEARCH in both, sorted.

use std::time::Duration;

use super::{CREATE, assert_cursor_reads_all, hits, write_all};
use crate::support::{Server, Value, check, holds_within};

fn replay(table: &str) {
    let server = Server::slotcore(&[]);
    for protocol in [2, 3] {
        let client = &mut server.connect();
        client.pipeline(&[format!("HELLO {protocol}"), "FLUSHALL".to_owned()]);
        for line in table.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
            if let Some((request, keys)) = line.split_once(" ~>") {
                assert_eq!(hits(client, request), keys.trim(), "RESP{protocol}: {request}");
                continue;
            }
            let (request, replies) = line.split_once(" => ").expect("a request and its reply");
            let any = if replies.starts_with('[') { "?" } else { replies };
            let (second, third) = replies.split_once(" =3> ").unwrap_or((replies, any));
            check(client, &[(request, if protocol == 2 { second } else { third })]);
        }
    }
}

#[test]
fn queries_find_their_documents() {
    replay(include_str!("queries.txt"));
}

#[test]
fn words_are_marked_completed_corrected_and_expanded() {
    replay(include_str!("words.txt"));
}

#[test]
fn vector_queries_find_the_nearest_documents() {
    replay(include_str!("vectors.txt"));
}

#[test]
fn aggregations_compute_their_rows() {
    replay(include_str!("aggregations.txt"));
}

#[test]
fn definitions_change_and_wrong_requests_are_refused() {
    replay(include_str!("definitions.txt"));
}

#[test]
fn a_request_beyond_a_limit_is_refused_with_the_limit() {
    let server = Server::slotcore(&[]);
    let client = &mut server.connect();
    client.must(CREATE);
    let many =
        |count: usize, item: &str| String::from_iter((0..count).map(|number| item.replace('#', &number.to_string())));
    let nested = |depth: usize| format!("{}1{}", "(".repeat(depth), ")".repeat(depth));
    for (request, what, limit) in [
        (format!("FT.CREATE x SCHEMA {}", many(1025, "f# TAG ")), "fields", 1024),
        (format!("FT.CREATE x PREFIX 1025 {} SCHEMA t TAG", many(1025, "p# ")), "arguments for PREFIX", 1024),
        (format!("FT.CREATE x SCHEMA {} TAG", "f".repeat(256 << 10)), "bytes in the definition", 256 << 10),
        (format!("FT.SEARCH i {}", nested(257)), "levels in the query", 256),
        (format!("FT.SEARCH i '{}'", many(4097, "w# ")), "clauses in the query", 4096),
        (format!("FT.SEARCH i '{}'", many(257, "w#* ")), "prefixes, wildcards and fuzzy words", 256),
        (format!("FT.SEARCH i '\"{}\"'", many(65, "w# ")), "words in phrases, or with SLOP or INORDER", 64),
        (format!("FT.SEARCH i '{}' SLOP 1", many(65, "w# ")), "words in phrases, or with SLOP or INORDER", 64),
        (format!("FT.SEARCH i * RETURN 1025 {}", many(1025, "f# ")), "fields for RETURN", 1024),
        (format!("FT.AGGREGATE i * FILTER {}", nested(33)), "levels in the expression", 32),
        (format!("FT.AGGREGATE i * {}", many(257, "FILTER 1 ")), "steps", 256),
        (format!("FT.AGGREGATE i * {}", many(17, "GROUPBY 1 @n ")), "GROUPBY steps", 16),
    ] {
        assert_eq!(client.line(&request).to_string(), format!("-ERR too many {what}: the limit is {limit}"));
    }
    check(client, &[(&format!("FT.SEARCH i {}", nested(255)), "[:0]"), ("FT._LIST", "['i']")]);
}

#[test]
fn a_cursor_returns_each_row_once_and_ends() {
    let server = Server::slotcore(&[]);
    let client = &mut server.connect();
    client.must(CREATE);
    write_all(client, 0..30);
    assert_cursor_reads_all(client, 30);

    let open = "FT.AGGREGATE i * SORTBY 1 @n WITHCURSOR COUNT 1";
    let cursor = client.must(open).items()[1].integer();
    let (read, delete) = (format!("FT.CURSOR READ i {cursor} COUNT 2"), format!("FT.CURSOR DEL i {cursor}"));
    let page = server.connect().must(&read);
    assert_eq!(Value::Array(page.items()[0].items()[1..].to_vec()).to_string(), "[['n', '1'], ['n', '2']]");
    check(client, &[(&delete, "+OK"), (&read, "-Cursor not found")]);

    let cursor = client.must("FT.AGGREGATE i * WITHCURSOR COUNT 30").items()[1].integer();
    check(client, &[(&format!("FT.CURSOR READ i {cursor}"), "[[:0], :0]")]);

    client.must(&format!("{open} MAXIDLE 1"));
    let mut are_gone = || client.must("FT.INFO i").to_string().contains("+global_total, :0,");
    assert!(holds_within(Duration::from_secs(20), &mut are_gone));
    assert!(client.pipeline(&[open; 1024]).iter().all(|reply| !reply.is_error()));
    check(client, &[(open, "-ERR too many cursors: the limit is 1024")]);
}

#[test]
fn info_shows_the_definition_and_counts_what_cannot_be_indexed() {
    let server = Server::slotcore(&[]);
    let client = &mut server.connect();
    client.must("FT.CREATE i PREFIX 1 d SCHEMA t AS text TEXT NOSTEM n NUMERIC");
    client.pipeline(&["HSET d1 t one n 1", "HSET d2 t two n many"]);
    assert_eq!(hits(client, "FT.SEARCH i *"), "d1");
    let info = client.must("FT.INFO i");
    let attributes = "[[+identifier, 't', +attribute, 'text', +type, +TEXT, +WEIGHT, '1', +NOSTEM], \
                      [+identifier, 'n', +attribute, 'n', +type, +NUMERIC]]";
    let errors = "[+indexing failures, :1, +last indexing error, 'Invalid numeric value: \\'many\\'', \
                  +last indexing error key, 'd2']";
    for (name, value) in [
        ("index_name", "'i'"),
        ("index_definition", "[+key_type, +HASH, +prefixes, ['d'], +default_score, '1']"),
        ("attributes", attributes),
        ("num_docs", ":1"),
        ("hash_indexing_failures", ":1"),
        ("indexing", ":0"),
        ("percent_indexed", "'1'"),
        ("Index Errors", errors),
    ] {
        assert_eq!(info.field(name).expect(name).to_string(), value);
    }
    check(client, &[("HGET d2 n", "'many'"), ("HSET d2 n 2", ":0"), ("HELLO 3", "?")]);
    let info = client.must("FT.INFO i");
    assert_eq!(info.field("num_docs").expect("a count").integer(), 2);
    let text = "{+identifier: 't', +attribute: 'text', +type: +TEXT, +WEIGHT: ,1, +flags: [+NOSTEM]}";
    assert_eq!(info.field("attributes").expect("the fields").items()[0].to_string(), text);
}

#[test]
fn the_digest_of_suggestions_covers_their_texts_and_scores() {
    let server = Server::slotcore(&["--enable-debug-command", "yes"]);
    let mut client = server.connect();
    client.pipeline(&["FT.SUGADD a one 1", "FT.SUGADD b one 1", "FT.SUGADD c two 1", "FT.SUGADD d one 2"]);
    let [a, b, c, d] = ["a", "b", "c", "d"].map(|key| client.must(&format!("DEBUG DIGEST-VALUE {key}")).to_string());
    assert!(a == b && a != c && a != d, "{a} {b} {c} {d}");
}
