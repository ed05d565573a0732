//! `value-compression`, which no peer has. That replies stay the same is shown by the
//! runs of other tests with `debug-compress-all` (`tests/cores.txt`).

mod plain_values;
mod travel;

use std::ops::Range;
use std::time::Duration;

use crate::cluster::migrate_slots::moves;
use crate::cluster::moving::tags;
use crate::cluster::nodes::{join, node};
use crate::support::client::encode;
use crate::support::random::Random;
use crate::support::{Client, Kind, Server, holds_within};

const SOON: Duration = Duration::from_secs(60);
const DEBUG: [&str; 4] = ["--enable-debug-command", "yes", "--save", ""];
const LIMIT_BYTES: i64 = 16 << 20;
const LIMITED: [&str; 4] = ["--value-compression", "yes", "--maxmemory", "16mb"];
const CACHE: [&str; 2] = ["--maxmemory-policy", "allkeys-lru"];
/// So many records take more than twice that limit while they are plain.
const RECORDS_COUNT: usize = 36_000;

/// A JSON text of about 900 bytes. Its names are the same in all records.
fn record(number: usize) -> String {
    let mut random = Random::new(number as u64);
    let field = |at| format!("\"the_attribute_with_the_number_{at}\":\"state-{}\"", random.below(100));
    format!("{{{}}}", (0..20).map(field).collect::<Vec<_>>().join(","))
}

/// Sends one request for each number. None may fail.
fn for_each(client: &mut Client, numbers: Range<usize>, request_of: impl Fn(usize) -> Vec<String>) {
    for batch in numbers.collect::<Vec<_>>().chunks(50) {
        client.send(&batch.iter().flat_map(|number| encode(&request_of(*number))).collect::<Vec<_>>());
        batch.iter().for_each(|number| assert!(!client.read().value.is_error(), "{:?}", request_of(*number)));
    }
}

fn set_records(client: &mut Client, numbers: Range<usize>) {
    for_each(client, numbers, |number| vec!["SET".into(), format!("k{number}"), record(number)]);
}

fn wait_until_packed(client: &mut Client, count: usize) {
    let is_done =
        || client.info_number("compressed_values") >= count as i64 && client.info_number("packing_in_progress") == 0;
    assert!(holds_within(SOON, is_done), "{}", client.must("INFO memory").text());
}

/// Sets `maxmemory` so that the node is so many percent full.
fn fill_to(client: &mut Client, percent: i64) -> i64 {
    // A limit adds a reserve to what counts.
    client.must("CONFIG SET maxmemory 1gb");
    let limit_bytes =
        (client.info_number("used_memory") - client.info_number("mem_not_counted_for_evict")) * 100 / percent;
    client.must(&format!("CONFIG SET maxmemory {limit_bytes}"));
    limit_bytes
}

fn usage(client: &mut Client, key: &str) -> i64 {
    client.must(&format!("MEMORY USAGE {key}")).integer()
}

#[test]
fn cold_values_shrink_and_nobody_is_told() {
    let server = Server::slotcore(&[&DEBUG[..], &["--notify-keyspace-events", "KEA"]].concat());
    let [mut client, mut watcher, mut listener] = [(); 3].map(|()| server.connect());
    set_records(&mut client, 0..3000);
    for_each(&mut client, 0..1000, |number| vec!["JSON.SET".into(), format!("j{number}"), "$".into(), record(number)]);
    for_each(&mut client, 0..1000, |number| vec!["HSET".into(), format!("h{number}"), "a".into(), record(number)]);
    watcher.must("WATCH k1 j1 h1");
    for line in ["HELLO 3", "CLIENT TRACKING ON BCAST", "PSUBSCRIBE *"] {
        listener.must(line);
    }
    let questions = ["DEBUG DIGEST", "OBJECT ENCODING k1", "OBJECT ENCODING h1", "TYPE j1", "DUMP j1", "DUMP h1"];
    let answers = questions.map(|line| client.must(line));
    let (used_bytes, changes_count) =
        (client.info_number("used_memory"), client.info_number("rdb_changes_since_last_save"));
    client.must("CONFIG SET value-compression yes");
    wait_until_packed(&mut client, 5000);
    assert!(client.must("OBJECT IDLETIME k1").integer() >= 1);
    assert_eq!(questions.map(|line| client.must(line)), answers);
    assert_eq!(client.info_number("rdb_changes_since_last_save"), changes_count);
    assert!(
        client.info_number("compression_saved_bytes") > 5000 * 600 && client.info_number("used_memory") < used_bytes
    );
    assert!(client.info_number("total_compression_usec") > 0 && client.info_number("total_decompressions") >= 5000);
    assert_eq!(watcher.pipeline(&["MULTI", "PING", "EXEC"])[2].value.items().len(), 1);
    assert_eq!(listener.must("PING").text(), "PONG");
    client.must("FLUSHALL SYNC");
    let fields = ["compressed_values", "compression_saved_bytes", "compression_dictionaries"];
    assert_eq!(fields.map(|field| client.info_number(field)), [0; 3]);
    client.must("CONFIG RESETSTAT");
    assert_eq!(["total_compressions", "total_decompressions"].map(|field| client.info_number(field)), [0; 2]);
}

#[test]
fn a_value_that_is_read_often_becomes_plain() {
    let server = Server::slotcore(&["--value-compression", "yes"]);
    let mut client = server.connect();
    set_records(&mut client, 0..500);
    wait_until_packed(&mut client, 500);
    assert!(usage(&mut client, "k7") < 450);
    assert!(holds_within(SOON, || {
        (0..5).for_each(|_| assert_eq!(client.must("GET k7").text(), record(7)));
        usage(&mut client, "k7") > 900
    }));
    assert_eq!(client.info_number("compressed_values"), 499);
}

#[test]
fn a_full_cache_compresses_first_and_loses_no_key_to_reads_or_to_the_directive() {
    let server = Server::slotcore(&[&DEBUG[..], &LIMITED, &CACHE].concat());
    let mut client = server.connect();
    set_records(&mut client, 0..RECORDS_COUNT);
    assert_eq!(client.info_number("evicted_keys"), 0);
    wait_until_packed(&mut client, RECORDS_COUNT);
    assert!(holds_within(SOON, || client.info_number("total_dictionary_trainings") > 0));
    wait_until_packed(&mut client, RECORDS_COUNT);
    let limit_bytes = client.info_number("used_memory") + (512 << 10);
    client.must(&format!("CONFIG SET maxmemory {limit_bytes} value-compression no"));
    // Each key is read often enough to be hot.
    for_each(&mut client, 0..5 * RECORDS_COUNT, |number| vec!["BITCOUNT".into(), format!("k{}", number / 5)]);
    client.must("SAVE");
    assert_eq!((client.must("DBSIZE").integer(), client.info_number("evicted_keys")), (RECORDS_COUNT as i64, 0));
    assert!(client.info_number("used_memory") - client.info_number("mem_not_counted_for_evict") <= limit_bytes);
    assert_eq!(client.must("GET k35999").text(), record(35_999));
    assert!(holds_within(SOON, || server.log().contains("value-compression is off, and the plain data need")));
}

#[test]
fn one_command_that_reads_all_values_evicts_no_key() {
    let server = Server::slotcore(&[&LIMITED[..], &CACHE].concat());
    let mut client = server.connect();
    let members =
        |number: usize| (0..100).map(move |member| format!("a member with a rather long name, {}", number + member));
    for_each(&mut client, 0..400, |number| vec!["SET".into(), format!("{{t}}k{number}"), record(number).repeat(50)]);
    for_each(&mut client, 0..4000, |number| {
        ["SADD".into(), format!("{{t}}s{number}")].into_iter().chain(members(number)).collect()
    });
    wait_until_packed(&mut client, 4400);
    let names = |prefix: &str, count| (0..count).map(|number| format!(" {{t}}{prefix}{number}")).collect::<String>();
    assert_eq!(client.must(&format!("MGET{}", names("k", 400))).items()[399].text(), record(399).repeat(50));
    let replies = client.pipeline(&[&format!("SINTERCARD 4000{}", names("s", 4000)), "SET {t}new value"]);
    assert_eq!(replies.iter().map(ToString::to_string).collect::<Vec<_>>(), [":0", "+OK"]);
    assert_eq!(client.info_number("evicted_keys"), 0);
}

#[test]
fn few_large_values_among_many_small_keys_are_compressed_before_a_key_is_evicted() {
    let server = Server::slotcore(&[&DEBUG[..], &CACHE].concat());
    let mut client = server.connect();
    client.must("DEBUG POPULATE 50000");
    let set_large = |client: &mut Client, numbers| {
        for_each(client, numbers, |number| vec!["SET".into(), format!("k{number}"), record(number).repeat(25)]);
    };
    set_large(&mut client, 0..800);
    client.must("CONFIG SET value-compression yes maxmemory 16mb");
    set_large(&mut client, 800..2000);
    assert_eq!((client.must("DBSIZE").integer(), client.info_number("evicted_keys")), (52_000, 0));
}

#[test]
fn writes_wait_while_the_core_with_the_plain_values_gets_no_cpu() {
    for policy in ["allkeys-lru", "noeviction"] {
        let cores = ["--cores", "2", "--core-ports", "yes", "--maxmemory-policy", policy];
        let server = node(Kind::Slotcore, &[&DEBUG[..], &cores].concat());
        join(&[&server]);
        let connect = |core: u16| Client::connect(&format!("127.0.0.1:{}", server.port + 100 + core)).unwrap();
        let [mut first, mut second] = [0, 1].map(connect);
        let [first_tag, second_tag] = [(0, 63), (64, 127)].map(|(from, to)| tags(from, to, 1).swap_remove(0));
        for_each(&mut second, 0..20_000, |number| vec!["SET".into(), format!("{second_tag}{number}"), record(number)]);
        let mut whole = server.connect();
        let limit_bytes = whole.info_number("used_memory");
        second.must(&format!("CONFIG SET value-compression yes maxmemory {limit_bytes}"));
        second.send(b"DEBUG SLEEP 1\r\n");
        // These values are too large to be compressed.
        for number in 0..70 {
            first.must(&format!("SETRANGE {first_tag}{number} 100000 x"));
        }
        assert_eq!((whole.must("DBSIZE").integer(), whole.info_number("evicted_keys")), (20_070, 0), "{policy}");
        assert!(whole.info_number("used_memory_peak") < limit_bytes + (5 << 20), "{policy}");
    }
}

#[test]
fn large_requests_fill_a_node_with_short_slices_before_one_is_refused() {
    let slow = ["--cores", "1", "--hz", "1", "--maxmemory-eviction-tenacity", "0"];
    let server = Server::slotcore(&[&LIMITED[..], &slow].concat());
    let mut client = server.connect();
    let set_large = |number| vec!["SET".into(), format!("k{number}"), record(number).repeat(50)];
    for_each(&mut client, 0..800, set_large);
    let is_refused = |number: usize| {
        let pairs = (0..500).flat_map(|at| [format!("{number}:{at}"), record(at)]);
        client.cmd(&["MSET".to_owned()].into_iter().chain(pairs).collect::<Vec<_>>()).is_error()
    };
    assert!((40..400).contains(&(0..400).position(is_refused).expect("the node becomes full")));
}

#[test]
fn values_that_do_not_shrink_hold_no_write_up() {
    let server = Server::slotcore(&CACHE);
    let mut client = server.connect();
    let set_noise = |numbers: Range<usize>, client: &mut Client| {
        for number in numbers {
            let mut random = Random::new(number as u64);
            let noise: Vec<u8> = (0..20_000).map(|_| random.below(256) as u8).collect();
            assert_eq!(client.cmd(&[&b"SET"[..], format!("k{number}").as_bytes(), &noise]).to_string(), "+OK");
        }
    };
    set_noise(0..1000, &mut client);
    client.must("CONFIG SET value-compression yes maxmemory 16mb");
    set_noise(1000..1500, &mut client);
    assert!(holds_within(SOON, || client.must("DBSIZE").integer() < LIMIT_BYTES / 20_000));
    // The first values of each core are its first dictionary.
    assert!(client.info_number("compressed_values") < 100);
}

#[test]
fn writes_that_change_nothing_evict_no_key_after_the_directive_is_turned_off() {
    let server = Server::slotcore(&[&LIMITED[..], &CACHE].concat());
    let mut client = server.connect();
    for_each(&mut client, 0..20_000, |number| vec!["HSET".into(), format!("h{number}"), "a".into(), record(number)]);
    wait_until_packed(&mut client, 20_000);
    client.must("CONFIG SET value-compression no");
    for_each(&mut client, 0..20_000, |number| vec!["HDEL".into(), format!("h{number}"), "absent".into()]);
    assert_eq!((client.must("DBSIZE").integer(), client.info_number("evicted_keys")), (20_000, 0));
}

#[test]
fn data_of_twice_the_limit_fit_after_a_restart_and_on_a_new_replica() {
    let fits = |server: &Server, digest: &str| {
        let mut client = server.connect();
        assert_eq!(client.must("DEBUG DIGEST").text(), digest);
        // The peak includes the buffers of the load.
        assert!(client.info_number("used_memory_peak") < 2 * LIMIT_BYTES, "{}", client.must("INFO memory").text());
        assert!(holds_within(SOON, || client.info_number("used_memory") < LIMIT_BYTES));
    };
    let files = ["--appendonly", "yes", "--auto-aof-rewrite-percentage", "0", "--repl-diskless-sync-delay", "0"];
    let mut primary = Server::slotcore(&[&DEBUG[..], &LIMITED, &files].concat());
    set_records(&mut primary.connect(), 0..RECORDS_COUNT);
    let digest = primary.connect().must("DEBUG DIGEST").text();
    for rewrites in [false, true] {
        if rewrites {
            let mut client = primary.connect();
            client.must("BGREWRITEAOF");
            assert!(holds_within(SOON, || !client.has_rewrite()));
        }
        primary.restart();
        assert!(holds_within(SOON, || primary.connect().info_number("loading") == 0));
        fits(&primary, &digest);
    }
    for way in ["disabled", "swapdb"] {
        let link = ["--repl-diskless-load", way, "--replicaof", "127.0.0.1", &primary.port.to_string()];
        let replica = Server::slotcore(&[&DEBUG[..], &LIMITED, &link].concat());
        assert!(holds_within(SOON, || replica.connect().info("master_link_status").as_deref() == Some("up")));
        fits(&replica, &digest);
    }
}

#[test]
fn restored_and_moved_values_are_compressed_as_they_come() {
    let nodes = [(); 2].map(|()| node(Kind::Slotcore, &LIMITED));
    join(&nodes.each_ref());
    let [mut source, mut target] = nodes.each_ref().map(Server::connect);
    // The tag is of slot 3300.
    for_each(&mut source, 0..RECORDS_COUNT, |number| vec!["SET".into(), format!("{{b}}{number}"), record(number)]);
    assert_eq!(moves(&nodes[0], &nodes[1], 3300, 3300), "success");
    assert_eq!(target.must("DBSIZE").integer(), RECORDS_COUNT as i64);
    assert!(target.info_number("used_memory_peak") < 2 * LIMIT_BYTES, "{}", target.must("INFO memory").text());
    let payload = target.must("DUMP {b}7");
    assert_eq!(target.cmd(&[b"RESTORE", &b"{b}new"[..], b"0", payload.bytes()]).to_string(), "+OK");
    assert!(usage(&mut target, "{b}new") < 450);
    assert_eq!(target.must("GET {b}new").text(), record(7));
}

#[test]
fn the_buffers_of_a_slot_move_do_not_fill_a_target_that_has_room_for_the_keys() {
    let nodes =
        [node(Kind::Slotcore, &[]), node(Kind::Slotcore, &["--value-compression", "yes", "--maxmemory", "9mb"])];
    join(&nodes.each_ref());
    // The tags are of slots 3300 and 7365. With two cores, one of them is not on the core of the connection.
    for (tag, slot) in [("b", 3300), ("c", 7365)] {
        let set = |number| vec!["SET".into(), format!("{{{tag}}}{number}"), record(number)];
        for_each(&mut nodes[0].connect(), 0..12_000, set);
        assert_eq!(moves(&nodes[0], &nodes[1], slot, slot), "success");
    }
    assert_eq!(nodes[1].connect().must("DBSIZE").integer(), 24_000);
}
