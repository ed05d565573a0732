//! One pool bounds all work, with and without `maxmemory`, and a full container slows writes down before the kernel ends the node.

use std::time::Duration;

use super::{Cache, MIB};
use crate::guards::{Guard, assert_acted, assert_silent};
use crate::node::script::encode;

/// A node with default limits in a container of this size.
fn node_in(cores_count: usize, container_mib: u64) -> Cache {
    let mut cache = Cache::new(cores_count, "maxmemory-work auto\nsearch-timeout 0");
    cache.node.set_system_bytes(container_mib << 20);
    cache.rest();
    cache
}

/// A cache with 40 MB of values that has reached `maxmemory`.
fn full_cache_in(cores_count: usize, container_mib: u64) -> Cache {
    let mut cache = node_in(cores_count, container_mib);
    cache.node.set_resident_waste_bytes(0);
    cache.must("DEBUG POPULATE 10000 old 4000");
    cache.rest();
    let limit_bytes = cache.info("used_memory");
    cache.must(&format!("CONFIG SET maxmemory {limit_bytes}"));
    cache.rest();
    (cache.limit_bytes, cache.peak_bytes) = (limit_bytes, 0);
    cache
}

/// An MSET of so many new values of 4000 bytes.
fn mset(count: usize) -> Vec<u8> {
    let pairs = (0..count).flat_map(|number| [format!("new{number}"), format!("{number:04000}")]);
    encode(&["MSET".to_owned()].into_iter().chain(pairs).collect::<Vec<_>>())
}

/// The same as a transaction, which has `count + 2` replies.
fn transaction(count: usize) -> Vec<u8> {
    let writes = (0..count).map(|number| encode(&["SET", &format!("new{number}"), &format!("{number:04000}")]));
    [encode(&["MULTI"])].into_iter().chain(writes).chain([encode(&["EXEC"])]).flatten().collect()
}

#[test]
fn a_node_without_maxmemory_refuses_only_a_reply_that_its_container_cannot_hold() {
    for (container_mib, directive, is_served) in [(64, "auto", false), (256, "auto", true), (64, "0", true)] {
        let mut cache = node_in(1, container_mib);
        cache.must(&format!("CONFIG SET maxmemory-work {directive}"));
        cache.must(&format!("SADD set {}", "x".repeat(10_000)));
        let reply = cache.last_reply("SRANDMEMBER set -7000");
        assert_eq!(reply.contains("xxxx"), is_served, "{container_mib} MiB, {directive}: {reply}");
    }
}

#[test]
fn a_full_cache_stores_a_large_write_without_room_for_two_copies() {
    const COUNT: usize = 5000;
    // With several cores, the request is copied once more.
    for (cores_count, container_mib) in [(1, 78), (3, 88)] {
        for (request, replies_count) in [(mset(COUNT), 1), (transaction(COUNT), COUNT + 2)] {
            let mut cache = full_cache_in(cores_count, container_mib);
            let client = cache.connect(1)[0];
            cache.node.send_bytes(client, &request);
            assert!(!cache.read(&[client], replies_count)[0].is_error());
            assert_eq!(cache.must("GET new4999").text(), format!("{:04000}", 4999));
            let peak_mib = cache.peak_bytes.unsigned_abs() >> 20;
            assert!(peak_mib < container_mib, "{cores_count} cores, {replies_count} replies: {peak_mib}");
        }
    }
}

#[test]
fn a_large_write_evicts_more_than_it_stores_only_if_it_has_arrived_and_lacks_room() {
    for (container_mib, evicts) in [(128, false), (78, true)] {
        let mut cache = full_cache_in(1, container_mib);
        let client = cache.connect(1)[0];
        // Each value replaces the one before.
        let pairs = (0..5000).flat_map(|number| ["same".to_owned(), format!("{number:04000}")]);
        let request = encode(&["MSET".to_owned()].into_iter().chain(pairs).collect::<Vec<_>>());
        cache.node.send_bytes(client, &request[..request.len() - 1]);
        cache.rest();
        assert!(cache.info("evicted_keys") < 100, "{container_mib} MiB");
        cache.node.send_bytes(client, b"\n");
        assert_eq!(cache.read(&[client], 1)[0].to_string(), "+OK");
        assert_eq!(cache.info("evicted_keys") > 1000, evicts, "{container_mib} MiB");
        cache.rest();
        let evicted_count = cache.info("evicted_keys");
        cache.must("DEBUG POPULATE 1000 later 4000");
        cache.rest();
        assert!(!evicts || cache.info("evicted_keys") == evicted_count, "the room is free for other keys again");
    }
}

#[test]
fn no_key_is_evicted_for_a_length_that_is_announced_or_for_a_script_that_stores_little() {
    let values = ["v".repeat(500_000)].into_iter().chain((1..200).map(|_| "v".to_owned()));
    let words = ["EVAL", "return 1", "200"].map(String::from).into_iter();
    let script = encode(&words.chain((0..200).map(|number| format!("new{number}"))).chain(values).collect::<Vec<_>>());
    let announce =
        |mib: i64| format!("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n${}\r\n{}", mib * MIB, "v".repeat(200_000)).into_bytes();
    for request in [announce(25), announce(400), script] {
        let mut cache = full_cache_in(1, 64);
        let client = cache.connect(1)[0];
        cache.node.send_bytes(client, &request);
        (0..40).for_each(|_| cache.node.advance(Duration::from_millis(100)));
        assert!(cache.info("evicted_keys") < 100, "{} bytes", request.len());
    }
}

#[test]
fn a_huge_write_is_refused_only_if_its_values_need_memory_that_the_container_lacks() {
    let mut cache = node_in(1, 128);
    let send = |cache: &mut Cache| {
        cache.node.send_bytes(cache.control, &mset(9000));
        cache.read(&[cache.control], 1)[0].to_string()
    };
    assert_eq!(send(&mut cache), "+OK");
    cache.must("DEBUG POPULATE 7000 old 4000");
    assert_eq!(send(&mut cache), "+OK", "the values replace others");
    cache.must("FLUSHALL SYNC");
    cache.must("DEBUG POPULATE 16000 old 4000");
    assert!(send(&mut cache).contains("'maxmemory-work'"));
    assert_eq!(cache.must("DBSIZE").integer(), 16000);
}

#[test]
fn core_0_judges_the_huge_write_of_a_client_that_cannot_see_the_keys() {
    let mut cache = Cache::new(2, "maxmemory-work auto\nactive-cores 1");
    cache.node.set_system_bytes(76 << 20);
    cache.rest();
    let (client, value) = (cache.node.client(1), "v".repeat(24 << 20));
    for (key, is_refused) in [("old", false), ("new", true), ("old", false)] {
        cache.node.send_bytes(client, &encode(&["HSET", key, "field", &value]));
        let reply = cache.read(&[client], 1)[0].to_string();
        assert_eq!(reply.contains("'maxmemory-work'"), is_refused, "{key}: {reply}");
    }
    assert_eq!(cache.must("DBSIZE").integer(), 1);
}

#[test]
fn huge_writes_of_several_cores_take_turns_only_if_their_copies_do_not_fit_together() {
    for (container_mib, waits) in [(72, false), (44, true)] {
        let mut cache = node_in(3, 1024);
        let clients = cache.connect(3);
        // Each request has 8 MiB, and its keys are on the next core.
        let requests = [1, 2, 0].map(|core| {
            let tag = cache.node.key(core, "tag");
            let pairs = (0..2000).flat_map(|number| [format!("{{{tag}}}{number}"), format!("{number:04000}")]);
            encode(&["MSET".to_owned()].into_iter().chain(pairs).collect::<Vec<_>>())
        });
        for (client, request) in clients.iter().zip(&requests) {
            cache.node.send_bytes(*client, &request[..request.len() - 1]);
        }
        cache.rest();
        cache.node.set_system_bytes(container_mib << 20);
        cache.rest();
        cache.must("CONFIG RESETSTAT");
        clients.iter().for_each(|client| cache.node.send_bytes(*client, b"\nPING\r\n"));
        assert!(cache.read(&clients, 2).iter().all(|reply| reply.to_string() == "+PONG"));
        assert_eq!(cache.must("DBSIZE").integer(), 6000);
        let check = if waits { assert_acted } else { assert_silent };
        check(Guard::LargeUpload, &cache.guards());
    }
}

#[test]
fn uploads_that_fit_only_one_at_a_time_do_not_all_wait_for_the_backstop() {
    let mut cache = node_in(1, 128);
    cache.must("CONFIG SET activedefrag yes maxmemory 64mb");
    let (clients, request) = (cache.connect(16), mset(500));
    let (first, rest) = request.split_at(request.len() - 100_000);
    clients.iter().for_each(|client| cache.node.send_bytes(*client, first));
    cache.rest();
    // The container has about 16 MiB left, and the requests would store 30 MiB if their keys differed.
    let waste_bytes = 102 * MIB - cache.node.allocated_bytes();
    cache.node.set_resident_waste_bytes(waste_bytes as usize);
    cache.node.advance(Duration::from_millis(50));
    for part in rest.chunks(50_000) {
        clients.iter().for_each(|client| cache.node.send_bytes(*client, part));
        (0..50).for_each(|_| cache.node.advance(Duration::from_millis(1)));
    }
    assert!(clients.iter().all(|client| cache.node.frames(*client) == ["+OK"]));
}

#[test]
fn clients_keep_their_input_buffers_only_while_memory_is_ample() {
    for (container_mib, keeps) in [(1024, true), (88, false)] {
        let mut cache = full_cache_in(1, container_mib);
        let (clients, request) = (cache.connect(100), mset(100));
        for client in clients {
            cache.node.send_bytes(client, &request);
            assert_eq!(cache.read(&[client], 1)[0].to_string(), "+OK");
        }
        let grown_bytes = cache.node.allocated_bytes() - cache.limit_bytes;
        assert_eq!(grown_bytes > 24 * MIB, keeps, "{container_mib} MiB: {grown_bytes}");
    }
}

#[test]
fn a_full_container_leaves_the_rest_of_many_uploads_in_their_sockets() {
    for values_count in [50, 200] {
        let mut cache = node_in(1, 128);
        cache.must("CONFIG SET activedefrag yes maxmemory 64mb");
        let (clients, request) = (cache.connect(60), mset(values_count));
        let (first, rest) = request.split_at(request.len() * 2 / 5);
        clients.iter().for_each(|client| cache.node.send_bytes(*client, first));
        cache.rest();
        cache.node.set_resident_waste_bytes(120 << 20);
        cache.node.advance(Duration::from_millis(50));
        for part in rest.chunks(8000) {
            clients.iter().for_each(|client| cache.node.send_bytes(*client, part));
            cache.run();
        }
        let received_bytes = cache.info("total_net_input_bytes") as usize / clients.len();
        assert!(received_bytes < first.len() + (64 << 10), "{received_bytes} of {}", request.len());
        let reader = cache.connect(1)[0];
        cache.node.send(reader, &format!("EXISTS {}", "some_missing_key ".repeat(3000)));
        cache.run();
        assert_eq!(cache.node.frames(reader), [":0"]);
        cache.node.set_resident_waste_bytes(0);
        assert!(cache.read(&clients, 1).iter().all(|reply| reply.to_string() == "+OK"));
    }
}

#[test]
fn a_full_container_leaves_short_writes_in_their_sockets_too() {
    let mut cache = node_in(1, 128);
    cache.must("CONFIG SET activedefrag yes maxmemory 64mb");
    let (clients, request) = (cache.connect(60), mset(15));
    cache.node.set_resident_waste_bytes(120 << 20);
    cache.node.advance(Duration::from_millis(150));
    for part in request.chunks(8000) {
        clients.iter().for_each(|client| cache.node.send_bytes(*client, part));
        cache.run();
    }
    let received_bytes = cache.info("total_net_input_bytes") as usize / clients.len();
    assert!(received_bytes < request.len() * 2 / 3, "{received_bytes} of {}", request.len());
    cache.node.set_resident_waste_bytes(0);
    assert!(cache.read(&clients, 1).iter().all(|reply| reply.to_string() == "+OK"));
}

#[test]
fn a_cache_at_ninety_percent_of_its_container_is_ordinary() {
    for cores_count in [1, 3] {
        let mut cache = node_in(cores_count, 256);
        cache.must("CONFIG SET maxmemory 230mb activedefrag yes");
        cache.must("DEBUG POPULATE 1000 old 230000");
        cache.node.set_resident_waste_bytes(4 << 20);
        let clients = cache.connect(20);
        for round in 0..20 {
            for (number, client) in clients.iter().enumerate() {
                let key = format!("new{round}:{number}");
                cache.node.send_bytes(
                    *client,
                    &[encode(&["SET", &key, &"v".repeat(100_000)]), encode(&["GET", &key])].concat(),
                );
            }
            assert!(cache.read(&clients, 2).iter().all(|reply| !reply.is_error()));
        }
        assert!(cache.info("evicted_keys") > 0 && cache.info("used_memory_data") > 228 * MIB);
        let guards = cache.guards();
        for guard in [Guard::FullContainer, Guard::LargeUpload, Guard::WorkMemory, Guard::WorkRefusal] {
            assert_silent(guard, &guards);
        }
    }
}

#[test]
fn a_request_that_is_larger_than_the_container_closes_its_client() {
    for (value_mib, is_closed) in [(50, false), (70, true)] {
        let mut cache = node_in(1, 64);
        cache.node.set_resident_waste_bytes(0);
        let client = cache.connect(1)[0];
        for part in encode(&["SET", "large", &"v".repeat(value_mib << 20)]).chunks(1 << 20) {
            cache.node.send_bytes(client, part);
            cache.node.advance(Duration::from_millis(2));
        }
        assert_eq!((cache.node.is_closed(client), cache.must("DBSIZE").integer()), (is_closed, i64::from(!is_closed)));
    }
}

#[test]
fn copies_of_large_arguments_and_of_short_ones_need_room_too() {
    let mut cache = node_in(3, 64);
    cache.must("DEBUG POPULATE 5000 old 4000");
    let value = "v".repeat(24 << 20);
    let pairs = (0..80_000).flat_map(|number| [format!("new{number}"), "v".repeat(200)]);
    let short_values: Vec<String> = ["MSET".to_owned()].into_iter().chain(pairs).collect();
    for (request, is_refused) in [
        (encode(&["HSET", "hash", "field", &value]), true),
        (encode(&short_values), true),
        (encode(&["SET", "string", &value]), false),
    ] {
        cache.node.send_bytes(cache.control, &request);
        assert_eq!(cache.read(&[cache.control], 1)[0].to_string().contains("'maxmemory-work'"), is_refused);
    }
}

#[test]
fn a_huge_transaction_of_one_core_needs_room_for_its_record() {
    for (container_mib, is_stored) in [(78, false), (128, true)] {
        let mut cache = Cache::new(1, "maxmemory-work auto\nappendonly yes");
        cache.node.set_system_bytes(container_mib << 20);
        cache.must("DEBUG POPULATE 12000 new 4000");
        cache.rest();
        let client = cache.connect(1)[0];
        cache.node.send_bytes(client, &transaction(4000));
        (0..10).for_each(|_| cache.node.advance(Duration::from_millis(100)));
        let frames = cache.node.frames(client);
        assert!(frames[..4001].iter().all(|frame| frame.starts_with('+')), "the queue fits");
        assert_eq!(!frames[4001].starts_with("-EXECABORT"), is_stored, "{container_mib}");
        let check = if is_stored { assert_silent } else { assert_acted };
        check(Guard::WorkRefusal, &cache.guards());
    }
}

#[test]
fn transactions_that_have_paused_take_turns_again() {
    let mut cache = full_cache_in(1, 88);
    let (clients, request) = (cache.connect(5), transaction(3000));
    let (first, rest) = request.split_at(2 << 20);
    clients.iter().for_each(|client| cache.node.send_bytes(*client, first));
    cache.node.advance(Duration::from_millis(500));
    clients.iter().for_each(|client| cache.node.send_bytes(*client, rest));
    assert!(!cache.read(&clients, 3002).iter().any(|reply| reply.is_error()));
    assert_acted(Guard::LargeUpload, &cache.guards());
}

#[test]
fn nobody_waits_long_for_a_transaction_that_stays_open() {
    let mut cache = full_cache_in(1, 88);
    let [holder, other] = cache.connect(2)[..] else { unreachable!() };
    let request = transaction(4000);
    cache.node.send_bytes(holder, &request[..request.len() - encode(&["EXEC"]).len()]);
    cache.read(&[holder], 4001);
    cache.node.send_bytes(other, &encode(&["SET", "large", &"v".repeat(2 << 20)]));
    for _ in 0..8 {
        cache.node.expect(holder, "PING", &["+QUEUED"]);
        cache.node.advance(Duration::from_millis(50));
    }
    assert_eq!(cache.node.frames(other), ["+OK"]);
}

#[test]
fn the_largest_maxmemory_overflows_nothing() {
    let mut cache = node_in(1, 1024);
    cache.must(&format!("CONFIG SET maxmemory {}", u64::MAX));
    cache.node.send_bytes(cache.control, &mset(500));
    assert!(!cache.read(&[cache.control], 1)[0].is_error());
}

#[test]
fn no_write_is_refused_for_one_that_has_not_arrived() {
    for policy in ["noeviction", "volatile-lru"] {
        let mut cache = full_cache_in(1, 88);
        cache.must(&format!("CONFIG SET maxmemory-policy {policy} maxmemory {}", cache.limit_bytes + MIB));
        let client = cache.connect(1)[0];
        cache.node.send_bytes(client, &mset(5000)[..19_000_000]);
        cache.rest();
        cache.must("SET small 1");
    }
}

#[test]
fn a_huge_request_keeps_its_place_in_a_pipeline_and_none_of_its_memory() {
    for cores_count in [1, 3] {
        let mut cache = node_in(cores_count, 1024);
        let client = cache.connect(1)[0];
        cache.must("CLIENT PAUSE 200 WRITE");
        let large = "l".repeat(100_000);
        let mut words = vec!["RPUSH", "list"];
        let page = "p".repeat(20_000);
        (0..100).for_each(|_| words.extend(["", "short", &page, &large]));
        let pipeline = [encode(&["LLEN", "list"]), encode(&words), encode(&["LLEN", "list"])].concat();
        cache.node.send_bytes(client, &pipeline);
        cache.rest();
        assert_eq!(cache.node.frames(client), [":0", ":400", ":400"]);
        let last: Vec<String> = cache.must("LRANGE list -4 -1").items().iter().map(|item| item.text()).collect();
        assert_eq!(last, ["", "short", &page, &large]);
        cache.rest();
        assert!(cache.info("used_memory_work") < MIB);
        cache.node.send_bytes(client, &[&mset(1000)[..1], b"9999", &mset(1000)[5..], b"?\r\n"].concat());
        assert!(cache.read(&[client], 1)[0].to_string().contains("Protocol error: expected '$'"));
    }
}

#[test]
fn writes_wait_while_waste_fills_the_container_and_reads_go_on() {
    let mut cache = full_cache_in(1, 128);
    cache.must("CONFIG SET activedefrag yes");
    let writer = cache.connect(1)[0];
    cache.node.set_resident_waste_bytes(30 << 20);
    cache.rest();
    cache.node.expect(writer, "SET a 1", &["+OK"]);
    assert_silent(Guard::FullContainer, &cache.guards());
    cache.node.set_resident_waste_bytes(90 << 20);
    cache.node.advance(Duration::from_millis(100));
    cache.must("PING");
    cache.node.send(writer, "SET a 2");
    cache.node.advance(Duration::from_millis(100));
    assert_eq!((cache.node.frames(writer).len(), cache.must("GET a").text().as_str()), (0, "1"));
    cache.node.set_resident_waste_bytes(10 << 20);
    cache.node.advance(Duration::from_millis(10));
    assert_eq!(cache.node.frames(writer), ["+OK"]);
    assert_acted(Guard::FullContainer, &cache.guards());
}

#[test]
fn writers_that_have_waited_for_a_full_container_go_on_only_while_it_has_room() {
    let mut cache = node_in(1, 128);
    cache.must("CONFIG SET maxmemory 0");
    cache.must("DEBUG POPULATE 10000 old 4000");
    cache.must("CONFIG SET activedefrag yes");
    let writers = cache.connect(8);
    cache.node.set_resident_waste_bytes(90 << 20);
    cache.node.advance(Duration::from_millis(100));
    cache.must("PING");
    for (number, writer) in writers.iter().enumerate() {
        cache.node.send(*writer, &format!("SETRANGE large{number} {} x", 2 * MIB));
    }
    cache.node.advance(Duration::from_millis(10));
    assert_eq!(cache.must("DBSIZE").integer(), 10000);
    // The backstop begins at 120 MiB, so this leaves room for one or two of the writes.
    let waste_bytes = 117 * MIB - cache.info("used_memory");
    cache.node.set_resident_waste_bytes(waste_bytes as usize);
    cache.node.advance(Duration::from_millis(10));
    let written_count = cache.must("DBSIZE").integer() - 10000;
    assert!((1..=2).contains(&written_count), "{written_count}");
    cache.node.set_resident_waste_bytes(0);
    cache.read(&writers, 1);
    assert_eq!(cache.must("DBSIZE").integer(), 10008);
}

#[test]
fn waste_that_never_returns_holds_writes_for_half_a_second_once() {
    // It cannot evict.
    let mut cache = node_in(1, 128);
    cache.must("CONFIG SET maxmemory 0");
    cache.must("DEBUG POPULATE 10000 old 4000");
    cache.must("CONFIG SET activedefrag yes");
    let writer = cache.connect(1)[0];
    cache.node.set_resident_waste_bytes(90 << 20);
    cache.node.advance(Duration::from_millis(800));
    for _ in 0..20 {
        cache.node.send(writer, "SET a 1");
        cache.node.settle();
        assert_eq!(cache.node.frames(writer), ["+OK"]);
        cache.node.advance(Duration::from_millis(100));
    }
}

#[test]
fn a_cache_evicts_below_maxmemory_only_while_waste_keeps_its_container_full() {
    let mut cache = full_cache_in(1, 128);
    cache.must("CONFIG SET activedefrag yes");
    let pass = |cache: &mut Cache, waste_mib: usize, ticks_count| {
        cache.node.set_resident_waste_bytes(waste_mib << 20);
        (0..ticks_count).for_each(|_| cache.node.advance(Duration::from_millis(100)));
        cache.info("used_memory") * 100 / cache.limit_bytes
    };
    assert!(pass(&mut cache, 70, 20) >= 97);
    assert!((73..80).contains(&pass(&mut cache, 100, 20)));
    pass(&mut cache, 10, 50);
    cache.must("DEBUG POPULATE 2000 new 4000");
    assert!(pass(&mut cache, 10, 2) >= 90);
}

#[test]
fn a_script_with_many_keys_evicts_ahead_only_if_the_container_lacks_room() {
    for (container_mib, evicts) in [(54, true), (160, false)] {
        let mut cache = full_cache_in(2, container_mib);
        cache.node.set_resident_waste_bytes(1 << 20);
        let client = cache.connect(1)[0];
        let words = ["EVAL", "return 1", "2000"].map(String::from).into_iter();
        let words = words.chain((0..2000).map(|number| format!("new{number}"))).chain(["v".repeat(4000)]);
        cache.node.send_bytes(client, &encode(&words.collect::<Vec<_>>()));
        (0..8).for_each(|_| cache.node.advance(Duration::from_millis(100)));
        assert_eq!(cache.node.frames(client), [":1"]);
        assert_eq!(cache.info("evicted_keys") > 500, evicts, "{container_mib}");
    }
}

#[test]
fn info_and_the_doctor_name_who_holds_the_work() {
    let mut cache = node_in(3, 1024);
    assert!(cache.info("mem_work_clients") < MIB && cache.info("mem_work_queries") == 0);
    cache.must("DEBUG POPULATE 2000 old 4000");
    assert!(!cache.must("MEMORY DOCTOR").text().contains("beside the data"));
    let client = cache.connect(2)[1];
    let request = transaction(2000);
    cache.node.send_bytes(client, &request[..request.len() - 1]);
    cache.rest();
    assert!((7 * MIB..10 * MIB).contains(&cache.info("mem_work_clients")));
    let report = cache.must("MEMORY DOCTOR").text();
    assert!(report.contains(" * clients: ") && !report.contains(" * queries"), "{report}");
    cache.node.break_connection(client);
    cache.rest();
    assert!(cache.info("mem_work_clients") < MIB);
}

#[test]
fn a_query_stops_at_the_output_limit() {
    for cores_count in [1, 3] {
        let mut cache = node_in(cores_count, 1024);
        cache.must("FT.CREATE i SCHEMA n NUMERIC SORTABLE");
        cache.run_code("none", "each(function(i, m) redis.call('HSET', 'd' .. i, 'n', i, 'text', m:rep(40)) end)");
        cache.must("CONFIG SET client-output-buffer-limit \"normal 1mb 0 0\"");
        cache.rest();
        for request in ["FT.SEARCH i * LIMIT 0 2000", "FT.AGGREGATE i * LOAD 1 @text WITHCURSOR COUNT 1000"] {
            let before_bytes = cache.node.allocated_bytes();
            cache.peak_bytes = 0;
            assert!(cache.last_reply(request).contains("would exceed client-output-buffer-limit"), "{request}");
            assert!(cache.peak_bytes - before_bytes < 5 * MIB, "{request}: {}", cache.peak_bytes - before_bytes);
        }
        cache.run_code("none", "each(function(i, m) redis.call('SET', m:rep(20), 1) end)");
        assert!(cache.last_reply("KEYS *").contains("would exceed client-output-buffer-limit"));
        assert_eq!(cache.must("KEYS d*").items().len(), 2000);
        assert_eq!(cache.must("FT.SEARCH i * LIMIT 0 90").items().len(), 181);
        assert_eq!(cache.must("FT.SEARCH i * LIMIT 0 2000 RETURN 1 n").items().len(), 4001);
    }
}
