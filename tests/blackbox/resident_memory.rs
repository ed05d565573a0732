//! Memory goes back to the system, counts where it is, and can be limited by a share of what there is.

use std::time::Duration;

use crate::support::server::{Kind, fresh_dir};
use crate::support::{Client, Server, holds_within};

const SOON: Duration = Duration::from_secs(60);

/// Runs Lua code for each `i` up to 60,000, on core 0. `v` has 900 bytes.
fn for_each(client: &mut Client, code: &str) {
    let script = format!("local v = string.rep('v', 900) for i = 1, 60000 do {code} end return 1");
    assert_eq!(client.cmd(&["EVAL", &script, "0"]).to_string(), ":1");
}

#[test]
fn sparse_pages_go_back_to_the_system_once_activedefrag_is_on() {
    for (add, remove) in [("'SET', i, v", "'DEL', i"), ("'HSET', i % 7, i, v", "'HDEL', i % 7, i")] {
        let server = Server::slotcore(&["--activedefrag", "no", "--enable-debug-command", "yes"]);
        let mut client = server.connect();
        for_each(&mut client, &format!("redis.call({add})"));
        for_each(&mut client, &format!("if i % 5 > 0 then redis.call({remove}) end"));
        let (digest, before_bytes) = (client.must("DEBUG DIGEST"), client.info_number("used_memory_rss"));
        assert_eq!(client.info_number("active_defrag_hits"), 0);
        client.must("CONFIG SET activedefrag yes");
        assert!(holds_within(SOON, || client.info_number("used_memory_rss") < before_bytes - (30 << 20)), "{add}");
        assert!(holds_within(SOON, || client.info_number("active_defrag_running") == 0), "{add}");
        assert!(client.info_number("active_defrag_key_hits") > 0);
        assert_eq!(client.must("DEBUG DIGEST"), digest);
    }
}

#[test]
fn the_spare_capacity_of_large_values_hides_no_waste() {
    let server = Server::slotcore(&["--active-defrag-threshold-lower", "5", "--active-defrag-ignore-bytes", "10mb"]);
    let mut client = server.connect();
    // APPEND doubles the capacity, and the second half is never written.
    let grow = "redis.call('SETRANGE', 'large' .. i, 270000, v) redis.call('APPEND', 'large' .. i, v)";
    for_each(&mut client, &format!("if i <= 400 then {grow} end redis.call('SET', i, v)"));
    assert!(holds_within(SOON, || client.info_number("active_defrag_running") == 0));
    let before_bytes = client.info_number("used_memory_rss");
    for_each(&mut client, "if i % 5 > 0 then redis.call('DEL', i) end");
    assert!(holds_within(SOON, || client.info_number("used_memory_rss") < before_bytes - (20 << 20)));
}

#[test]
fn a_large_value_counts_as_the_pages_that_it_fills() {
    let server = Server::slotcore(&["--enable-debug-command", "yes"]);
    let mut client = server.connect();
    // The first key of a core and of a slot allocates tables.
    client.must("DEBUG POPULATE 1000 {tag}");
    for bytes in [33_000, 66_000, 270_000, 530_000] {
        let before_bytes = client.info_number("used_memory");
        client.must(&format!("DEBUG POPULATE 100 {{tag}}{bytes} {bytes}"));
        let each_bytes = (client.info_number("used_memory") - before_bytes) / 100;
        assert!((bytes..bytes + 7000).contains(&each_bytes), "{bytes} bytes count as {each_bytes}");
    }
}

#[test]
fn the_memory_of_a_slot_counts_for_the_core_that_has_it() {
    let server = Server::slotcore(&["--cores", "2", "--active-cores", "1"]);
    let mut client = server.connect();
    for_each(&mut client, "redis.call('SET', i, v)");
    for (active_cores, percents) in [(2, 40..60), (1, 0..5)] {
        client.must(&format!("CONFIG SET active-cores {active_cores}"));
        assert!(holds_within(SOON, || client.info_number("slot_cores") == active_cores));
        let line = client.info("core1").unwrap();
        let bytes: i64 = line.split(',').find_map(|field| field.strip_prefix("memory=")).unwrap().parse().unwrap();
        assert!(percents.contains(&(bytes * 100 / client.info_number("used_memory"))), "{line}");
    }
}

#[test]
fn maxmemory_takes_a_percentage_and_the_file_keeps_it() {
    let file = fresh_dir().join("node.conf");
    std::fs::write(&file, "maxmemory 50%\n").unwrap();
    let server = Server::start_with_file(Kind::Slotcore, &file, &[]);
    let mut client = server.connect();
    let limits = ["container_memory_limit", "total_system_memory"].map(|field| client.info_number(field));
    let all_bytes = limits.into_iter().find(|bytes| *bytes > 0).unwrap();
    assert_eq!(client.info_number("maxmemory"), all_bytes / 2);
    for wrong in ["101%", "-1%", "%", "7.5%"] {
        assert!(client.line(&format!("CONFIG SET maxmemory {wrong}")).to_string().contains("percent"), "{wrong}");
    }
    client.must("CONFIG SET maxmemory 25%");
    assert_eq!(client.must("CONFIG GET maxmemory").to_string(), format!("['maxmemory', '{}']", all_bytes / 4));
    client.must("CONFIG REWRITE");
    assert!(std::fs::read_to_string(&file).unwrap().contains("maxmemory 25%\n"));
}
