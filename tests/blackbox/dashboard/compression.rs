//! What `value-compression` would save, and what it saves: in the API and on the memory view.

use std::ops::Range;

use super::browser::Browser;
use super::data::start;
use super::http::Json;
use super::page::assert_fits_a_phone;
use super::{LIMIT, form_cluster};
use crate::support::{Kind, Server, holds_within};

/// Part of every value of [`add_records`].
const PRIVATE: &str = "private-street";

/// Sets `PREFIX:NUMBER` to JSON of about 600 bytes, most of which all records share.
fn add_records(server: &Server, prefix: &str, numbers: Range<u64>) {
    let line = |number: u64| {
        let setting = |at: u64| format!(r#""notification_setting_{at}":{}"#, (number >> at) & 1 == 1);
        let settings: Vec<String> = (0..16).map(setting).collect();
        format!(r#"SET {prefix}:{number} '{{"id":{number},"address":"{PRIVATE}-{number}",{}}}'"#, settings.join(","))
    };
    let replies = server.connect().pipeline(&numbers.map(line).collect::<Vec<_>>());
    assert!(replies.iter().all(|reply| reply.raw == b"+OK\r\n"));
}

fn number(json: &Json, path: &str) -> f64 {
    json.at(path).number().unwrap_or_else(|| panic!("no number at {path}: {json}"))
}

#[test]
fn a_sample_of_slotcore_redis_and_valkey_is_scaled_to_all_keys_and_shows_no_value() {
    let third = if Kind::Valkey.is_there("the estimate beside Valkey") { Kind::Valkey } else { Kind::Redis };
    let servers = form_cluster(&[Kind::Slotcore, Kind::Redis, third], "0");
    // These hash tags belong to the first, second and third shard. The last has so few keys that it is scanned.
    for (server, (prefix, count)) in servers.iter().zip([("{b}", 6000), ("{c}", 3000), ("{a}", 1000)]) {
        add_records(server, prefix, 0..count);
    }
    let dashboard = start(&servers[0], &[], 3);
    let user = dashboard.log_in("", "");
    let savings = user.post("0/compression", "").json();
    assert_eq!((savings.at("problems").text(), number(&savings, "total")), ("[]".to_owned(), 10_000.0));
    assert!((1000.0..=2003.0).contains(&number(&savings, "values")), "{savings}");
    assert!((10_000.0 * 250.0..10_000.0 * 800.0).contains(&number(&savings, "saved_bytes")), "{savings}");
    let groups = savings.at("groups").items();
    let paths: Vec<String> = groups.iter().map(|group| group.at("path").text()).collect();
    assert_eq!(paths, [r#"["{b}",null]"#, r#"["{c}",null]"#, r#"["{a}",null]"#]);
    assert!(groups.iter().all(|group| number(group, "saved_bytes") < number(group, "memory_bytes")), "{savings}");
    assert!(!savings.text().contains(PRIVATE));
}

#[test]
fn the_sample_fetches_no_large_value_and_is_no_use_of_the_keys() {
    let server =
        Server::slotcore(&["--maxmemory-policy", "allkeys-lfu", "--lfu-log-factor", "0", "--lfu-decay-time", "0"]);
    add_records(&server, "user", 0..300);
    let mut client = server.connect();
    let large = "v".repeat(64 << 10);
    client.cmd(&["SET", "string", &large]);
    client.cmd(&["RPUSH", "list", "first", &large]);
    client.must("XADD stream * field value");
    let frequency = client.line("OBJECT FREQ user:7").raw;
    let dashboard = start(&server, &[], 1);
    let savings = dashboard.log_in("", "").post("0/compression", "").json();
    assert_eq!([number(&savings, "sampled"), number(&savings, "values")], [303.0, 300.0]);
    assert!(client.must("INFO commandstats").text().contains("cmdstat_dump:calls=300,"));
    assert_eq!(client.line("OBJECT FREQ user:7").raw, frequency);
}

#[test]
fn the_estimate_covers_what_the_user_may_read_and_needs_dump_and_enough_values() {
    let server = Server::slotcore(&[]);
    add_records(&server, "app", 0..200);
    add_records(&server, "secret", 0..20);
    server.connect().pipeline(&[
        "ACL SETUSER reader on >word ~app:* +@read +@connection -@dangerous",
        "ACL SETUSER few on >word ~secret:* %W~app:* +@read",
        "ACL SETUSER limited on >word ~* +@all -dump",
    ]);
    let dashboard = start(&server, &[], 1);
    let ask = |user, what| dashboard.log_in(user, "word").post(what, "").json();

    let savings = ask("reader", "0/compression");
    assert!(number(&savings, "values") == 200.0 && number(&savings, "saved_bytes") > 0.0, "{savings}");
    assert!(!savings.text().contains("secret"));

    let savings = ask("few", "0/compression");
    assert_eq!(["values", "saved_bytes", "problems"].map(|name| savings.at(name).text()), ["20", "null", "[]"]);

    let savings = ask("limited", "0/compression");
    assert!(savings.at("problems.0").text().ends_with("This user may not run DUMP, which reads the sample."));
    assert_eq!(savings.at("saved_bytes").text(), "null");
    assert_eq!(number(&ask("limited", "0/memory"), "sampled"), 220.0);
}

#[test]
fn a_small_payload_that_decodes_to_a_large_list_is_not_kept() {
    let server = Server::slotcore(&["--list-compress-depth", "1"]);
    add_records(&server, "user", 0..200);
    let mut client = server.connect();
    let element = "a".repeat(8000);
    for _ in 0..100 {
        client.cmd(&["RPUSH", "list", &element]);
    }
    let dashboard = start(&server, &[], 1);
    let savings = dashboard.log_in("", "").post("0/compression", "").json();
    assert!(client.must("INFO commandstats").text().contains("cmdstat_dump:calls=201,"), "the list looks small");
    assert_eq!(["sampled", "values", "problems"].map(|name| savings.at(name).text()), ["201", "200", "[]"]);
}

#[test]
fn tiny_values_save_nothing_and_do_not_count_as_values() {
    let server = Server::slotcore(&[]);
    server.connect().pipeline(&(0..200).map(|number| format!("SET tiny:{number} v{number}")).collect::<Vec<_>>());
    let dashboard = start(&server, &[], 1);
    let user = dashboard.log_in("", "");
    let ask = || {
        let savings = user.post("0/compression", "").json();
        ["values", "saved_bytes", "problems"].map(|name| savings.at(name).text())
    };
    assert_eq!(ask(), ["0", "0", "[]"]);
    add_records(&server, "user", 0..5);
    assert_eq!(ask(), ["5", "null", "[]"]);
}

#[test]
fn a_value_is_measured_in_the_encoding_that_it_has_on_its_node() {
    let server = Server::slotcore(&["--hash-max-listpack-entries", "1000", "--zset-max-listpack-entries", "0"]);
    let fields: String = (0..600).map(|at| format!(" field-{at} enabled")).collect();
    let members: String = (0..20).map(|at| format!(" {at} member-{at}")).collect();
    let mut client = server.connect();
    for number in 0..120 {
        client.must(&format!("HSET listpack:{number}{fields}"));
        client.must(&format!("ZADD skiplist:{number}{members}"));
    }
    let dashboard = start(&server, &[], 1);
    let savings = dashboard.log_in("", "").post("0/compression", "").json();
    assert_eq!([number(&savings, "sampled"), number(&savings, "values")], [240.0, 120.0]);
    assert_eq!(savings.at("groups.0.kind").text(), "hash");
    assert!(number(&savings, "saved_bytes") > 120.0 * 2000.0, "{savings}");
}

#[test]
fn an_estimate_that_rests_on_a_few_keys_has_a_warning() {
    let server = Server::slotcore(&[]);
    add_records(&server, "user", 0..200);
    let mut client = server.connect();
    for number in 0..10 {
        client.cmd(&["SET", &format!("page:{number}"), &"<p>text</p>".repeat(4000)]);
    }
    let dashboard = start(&server, &[], 1);
    let savings = dashboard.log_in("", "").post("0/compression", "").json();
    assert!(number(&savings, "saved_bytes") > 0.0, "{savings}");
    assert!(savings.at("problems.0").text().starts_with("Fewer than 30 keys of the sample give most"), "{savings}");
}

#[test]
fn values_that_are_still_compressed_do_not_hide_the_estimate() {
    let server = Server::slotcore(&["--value-compression", "yes"]);
    add_records(&server, "old", 0..1000);
    let mut client = server.connect();
    assert_eq!(client.info_number("value_compression"), 1);
    assert!(holds_within(2 * LIMIT, || client.info_number("compressed_values") > 0));
    client.must("CONFIG SET value-compression no");
    assert_eq!(client.info_number("value_compression"), 0);
    add_records(&server, "new", 0..500);
    let dashboard = start(&server, &[], 1);
    let savings = dashboard.log_in("", "").post("0/compression", "").json();
    assert!(client.info_number("compressed_values") > 0);
    assert_eq!(number(&savings, "total"), 1500.0);
    assert!(number(&savings, "saved_bytes") > 500.0 * 250.0, "{savings}");
}

#[test]
fn the_memory_view_shows_an_estimate_and_after_its_command_the_real_figures() {
    let server = Server::slotcore(&[]);
    add_records(&server, "user", 0..5);
    let dashboard = start(&server, &[], 1);
    let browser = Browser::start();
    browser.open(&format!("http://{}/#memory", dashboard.address));
    browser.click("#account button");
    browser.click("#sample button");
    browser.wait_for_text("#savings", "The sample has 5 values that a node could compress. An estimate needs 100.");
    browser.wait_for_text("#memory-groups", "user:");

    add_records(&server, "user", 5..10_000);
    browser.click("#sample button.primary");
    browser.wait_for_text("#savings-title", "% of the memory in keys");
    browser.wait_for_text("#savings", "of 10,000 keys");
    browser.wait_for_text("#savings td", "user:*");
    assert!(!browser.evaluate("document.body.textContent").text().contains(PRIVATE));
    assert_fits_a_phone(&browser);

    let mut client = server.connect();
    client.must(&browser.evaluate("all('#savings .command')[0].textContent").text());
    assert!(holds_within(2 * LIMIT, || client.info_number("compressed_values") > 0));
    browser.wait_for_text("#compression-title", "on 1 node");
    browser.wait_for("all('#savings').length === 0");
    assert_fits_a_phone(&browser);
    assert_eq!(browser.errors(), [""; 0]);

    let state = || dashboard.get("/api/state/0").json();
    assert!(holds_within(LIMIT, || number(&state(), "snapshot.shards.0.primary.compression.saved_bytes") > 0.0));
    assert_eq!(number(&dashboard.log_in("", "").post("0/compression", "").json(), "sampled"), 0.0);
}
