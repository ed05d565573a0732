//! Replies, as recorded from Redis 8.8 with JSON 2.8.3, Bloom 2.8.2 and time series 1.12.2, and where slotcore differs on purpose.
//!
//! A line of a recording is `request => reply`, and then `=3> reply` if that of RESP3 is another one. A line that begins
//! with `@` names a request that comes before each of the following ones.

use crate::support::{Server, check};

pub fn replay(recording: &str) {
    let server = Server::slotcore(&[]);
    for protocol in [2, 3] {
        let (mut client, mut before) = (server.connect(), "PING");
        client.pipeline(&[format!("HELLO {protocol}"), "FLUSHALL".to_owned()]);
        for line in recording.lines() {
            if let Some(request) = line.strip_prefix("@ ") {
                before = request;
                continue;
            }
            let (request, replies) = line.split_once(" => ").expect("a request and its reply");
            let (second, third) = replies.split_once(" =3> ").unwrap_or((replies, replies));
            let reply = client.pipeline(&[before, request])[1].to_string();
            assert_eq!(reply, if protocol == 2 { second } else { third }, "RESP{protocol}: {request}");
        }
    }
}

#[test]
fn json_commands_reply_as_in_redis() {
    replay(include_str!("json_commands.txt"));
    replay(include_str!("json_options.txt"));
}

#[test]
fn paths_select_what_they_select_in_redis() {
    replay(include_str!("json_paths.txt"));
}

#[test]
fn filter_commands_reply_as_in_redis() {
    replay(include_str!("filters.txt"));
}

#[test]
fn time_series_commands_reply_as_in_redis() {
    replay(include_str!("time_series.txt"));
}

#[test]
fn an_error_changes_nothing_and_no_write_is_dropped() {
    let server = Server::slotcore(&[]);
    let table = [
        (r#"JSON.SET k $ '{"a":1,"b":1e308,"o":{"x":1,"y":2},"l":[[1],[2,3]]}'"#, "+OK"),
        ("JSON.NUMMULTBY k $.* 10", "-..."),
        ("JSON.ARRINSERT k $.l[*] 2 0", "-ERR index out of bounds"),
        ("JSON.MSET k $.a 5 missing $.a 5", "-ERR new objects must be created at the root"),
        ("JSON.SET k $.a '5 6'", "-trailing characters..."),
        ("JSON.GET k $.a $.l", r#"'{"$.a":[1],"$.l":[[[1],[2,3]]]}'"#),
        ("JSON.NUMINCRBY k .a 9223372036854775807", "'9.223372036854776e18'"),
        ("JSON.SET k $.o[?(@>1)] 9", "+OK"),
        ("JSON.DEL k $.a", ":1"),
        ("JSON.GET k", r#"'{"b":1e308,"o":{"x":1,"y":9},"l":[[1],[2,3]]}'"#),
        ("JSON.MSET k $ {} k $.a [] k $.b 1", "+OK"),
        ("JSON.GET k", r#"'{"a":[],"b":1}'"#),
        ("JSON.MSET k $.c 2 k $.b {} k $.d 3", "+OK"),
        ("JSON.MSET k $.b.x 4 k $.b 5", "+OK"),
        (r#"JSON.SET k "$['\xff']" 1"#, "-ERR the name of a member must be UTF-8"),
        ("JSON.GET k", r#"'{"a":[],"b":5,"c":2,"d":3}'"#),
        ("JSON.SET k $ [0.1,2049.0] FPHA FP16", "+OK"),
        ("JSON.GET k $[1]", "'[2048.0]'"),
        ("JSON.SET k $ 1", "+OK"),
        ("JSON.DEL k $[?(@==1)]", ":0"),
    ];
    check(&mut server.connect(), &table);
}

#[test]
fn the_node_names_the_modules_that_it_replaces() {
    let server = Server::slotcore(&[]);
    let mut client = server.connect();
    let modules = client.must("MODULE LIST");
    let names = modules.items().iter().map(|module| module.field("name").expect("a name").text());
    assert_eq!(Vec::from_iter(names), ["ReJSON", "bf", "timeseries", "vectorset", "search"]);
    assert!(client.must("INFO modules").text().contains("module:name=ReJSON,ver=80800"));
    check(
        &mut client,
        &[("CONFIG SET bf-initial-size 7", "+OK"), ("BF.ADD f a", ":1"), ("BF.INFO f CAPACITY", "[:7]")],
    );
}
