//! What waits, what fails and who is closed when work reaches `maxmemory-work`.

use std::time::Duration;

use super::super::script::encode;
use super::{BUDGET_BYTES, Cache, MIB};
use crate::guards::{Guard, assert_acted, assert_silent};
use crate::node::reply::Value;

const REFUSAL: &str = "OOM command needs more memory than 'maxmemory-work' allows (5242880 bytes)";
/// Its reply leaves less than an eighth of the budget to the other clients.
const NEARLY_ALL: &str = "SRANDMEMBER set -18500";

fn full_caches(keys: &[&str]) -> impl Iterator<Item = Cache> {
    [1, 3].into_iter().map(|cores_count| {
        let mut cache = Cache::new(cores_count, "");
        keys.iter().for_each(|key| cache.create(key));
        cache.fill_up();
        cache
    })
}

#[test]
fn a_reply_that_can_never_fit_is_an_error_and_changes_nothing() {
    for mut cache in full_caches(&["set", "array"]) {
        for request in [
            "SRANDMEMBER set -9999999",
            "MULTI\nSRANDMEMBER set -9999999\nDEL set\nEXEC",
            &format!("MULTI\n{}DEL set\nEXEC", "SMEMBERS set\n".repeat(40)),
            "EVAL \"redis.call('SRANDMEMBER', KEYS[1], -9999999) redis.call('DEL', KEYS[1])\" 1 set",
            &format!("ARMGET array {}", "1 ".repeat(30_000)),
        ] {
            let reply = cache.last_reply(request);
            assert!(reply.starts_with('-') && reply.contains(REFUSAL), "{request:.50}: {reply}");
            assert_eq!(cache.must("DBSIZE").integer(), 2);
            assert!(cache.peak_bytes - cache.limit_bytes < BUDGET_BYTES * 3 / 2, "{request:.50}: {}", cache.peak_bytes);
        }
    }
}

#[test]
fn a_command_that_would_copy_too_large_a_value_fails_before_it_does() {
    let mut cache = Cache::new(1, "maxmemory-work 1mb");
    cache.run_code("zset", "for i = 1, 50000 do r('ZADD', i, i .. string.rep('x', 80)) end");
    cache.run_code("json", "r('JSON.SET', '$', cjson.encode({string.rep('x', 3000000)}))");
    cache.must("SETRANGE string 2000 x");
    cache.fill_up();
    for request in ["DUMP zset", "SORT zset ALPHA LIMIT 0 1", "ZUNION 1 zset", "JSON.GET json", "LCS string string"] {
        assert!(cache.last_reply(request).contains("'maxmemory-work'"), "{request}");
        assert!(cache.peak_bytes < cache.limit_bytes, "{request}");
    }
}

#[test]
fn a_read_after_a_write_gets_its_reply() {
    for mut cache in full_caches(&["set"]) {
        assert!(cache.last_reply("MULTI\nEXPIRE set 99\nSRANDMEMBER set -30000\nEXEC").contains("xxxx"));
        let reply = cache.last_reply("MULTI\nEXPIRE set 99\nSRANDMEMBER set -30000\nDEL set\nEXEC");
        assert!(reply.contains("xxxx") && !reply.contains("OOM"), "{reply}");
    }
}

#[test]
fn the_reply_of_a_script_must_fit_unless_it_has_written() {
    let table = "local all, text = {}, string.rep('x', 10000) for i = 1, ARGV[1] do all[i] = text end return all";
    for mut cache in full_caches(&["set"]) {
        assert!(cache.last_reply(&format!("EVAL \"{table}\" 0 100")).contains("xxxx"));
        for command in ["EVAL", "EVAL_RO"] {
            assert!(cache.last_reply(&format!("{command} \"{table}\" 0 3000")).contains(REFUSAL));
            assert!(cache.peak_bytes - cache.limit_bytes < BUDGET_BYTES * 3 / 2, "{}", cache.peak_bytes);
        }
        assert!(
            cache.last_reply(&format!("EVAL \"redis.call('EXPIRE', KEYS[1], 99) {table}\" 1 set 800")).contains("xxxx")
        );
        assert!(cache.last_reply(&format!("EVAL \"redis.call('PUBLISH', 'a', 'b') {table}\" 0 800")).contains("xxxx"));
        assert!(cache.last_reply(&format!("MULTI\nEXPIRE set 99\nEVAL \"{table}\" 0 800\nEXEC")).contains("xxxx"));
    }
}

#[test]
fn the_memory_of_a_script_must_fit_unless_it_has_written() {
    let hoard =
        "local all, text = {}, string.rep('x', 100000) pcall(function() for i = 1, 300 do all[i] = i .. text end end)";
    let script = |before: &str| format!("EVAL \"{before} {hoard} return redis.call('EXPIRE', KEYS[1], 99)\" 1 set");
    for mut cache in full_caches(&["set"]) {
        assert!(cache.last_reply(&script("")).contains(REFUSAL));
        assert!(cache.must("TTL set").integer() == -1 && cache.info("used_memory_lua") < 2 << 20);
        assert_eq!(cache.must(&script("redis.call('EXPIRE', KEYS[1], 9)")).integer(), 1);
        cache.must("CONFIG SET maxmemory-work 15%");
        assert_eq!(cache.must(&script("")).integer(), 1);
        cache.must("SCRIPT FLUSH");
        cache.node.set_system_bytes(32 << 20);
        assert!(cache.last_reply(&script("")).contains("'maxmemory-work'"));
    }
}

#[test]
fn work_may_use_what_data_leave_free_and_has_no_limit_without_maxmemory() {
    for setting in ["maxmemory 50mb", "maxmemory 0", "maxmemory-work 0"] {
        let mut cache = full_caches(&["set"]).next().unwrap();
        cache.must(&format!("CONFIG SET {setting}"));
        assert!(cache.last_reply("SRANDMEMBER set -30000").contains("xxxx"), "{setting}");
    }
}

#[test]
fn large_reads_take_turns_if_the_container_has_less_room_than_the_budget() {
    for cores_count in [1, 8] {
        let mut cache = Cache::new(cores_count, "");
        for number in 0..8 {
            cache.run_code(&format!("list{number}"), "for i = 1, 10000 do r('RPUSH', string.rep('x', 100)) end");
        }
        let readers = cache.connect(40);
        cache.fill_up();
        cache.must("CONFIG SET maxmemory-work 200mb");
        // 8 MiB of these are left to the kernel.
        cache.node.set_system_bytes((cache.limit_bytes + 16 * MIB).unsigned_abs());
        cache.rest();
        for (number, reader) in readers.iter().enumerate() {
            cache.node.send(*reader, &format!("LRANGE list{} 0 -1", number % 8));
        }
        assert!(cache.read(&readers, 1).iter().all(|reply| reply.items().len() == 10_000));
        assert!(cache.peak_bytes - cache.limit_bytes < 8 * MIB, "{cores_count}: {}", cache.peak_bytes);
        assert_acted(Guard::WorkMemory, &cache.guards());
    }
}

#[test]
fn a_string_that_is_larger_than_the_budget_can_be_read_and_replaced() {
    let mut cache = Cache::new(1, "");
    let request = encode(&["SET", "large", &"x".repeat(2 * BUDGET_BYTES as usize), "GET"]);
    cache.node.send_bytes(cache.control, &request);
    cache.node.reply(cache.control);
    cache.fill_up();
    cache.node.send_bytes(cache.control, &request);
    assert_eq!(cache.node.reply(cache.control).bytes().len() as i64, 2 * BUDGET_BYTES);
    assert_eq!(cache.must("GET large").bytes().len() as i64, 2 * BUDGET_BYTES);
}

#[test]
fn a_query_and_a_long_read_end_beside_endless_large_reads() {
    for cores_count in [1, 3] {
        let mut cache = Cache::new(cores_count, "");
        cache.create_all();
        let readers = cache.connect(20);
        cache.fill_up();
        readers.iter().for_each(|reader| cache.node.send(*reader, "LRANGE list 0 -1"));
        cache.run();
        for request in ["FT.AGGREGATE index * GROUPBY 1 @user REDUCE COUNT 0 AS n", "TS.RANGE series - +"] {
            cache.node.send(cache.control, request);
            let reply = (0..200).find_map(|_| {
                cache.node.jump(Duration::from_millis(5));
                for reader in &readers {
                    if cache.node.try_frame(*reader).is_some() {
                        cache.node.send(*reader, "LRANGE list 0 -1");
                    }
                }
                cache.run();
                cache.node.try_frame(cache.control)
            });
            assert!(reply.is_some_and(|reply| !reply.to_string().starts_with('-')), "{request}");
        }
    }
}

#[test]
fn an_upload_that_needs_most_of_the_budget_ends_beside_endless_large_reads() {
    for mut cache in full_caches(&["list"]) {
        let readers = cache.connect(20);
        readers.iter().for_each(|reader| cache.node.send(*reader, "LRANGE list 0 -1"));
        cache.run();
        cache.node.send_bytes(cache.control, &encode(&["SISMEMBER", "set", &"x".repeat(4 << 20)]));
        let reply = (0..400).find_map(|_| {
            cache.node.jump(Duration::from_millis(1));
            for reader in &readers {
                if cache.node.try_frame(*reader).is_some() {
                    cache.node.send(*reader, "LRANGE list 0 -1");
                }
            }
            cache.run();
            cache.node.try_frame(cache.control)
        });
        assert_eq!(reply.map(|reply| reply.integer()), Some(0));
    }
}

#[test]
fn long_reads_on_different_cores_take_turns() {
    let mut cache = Cache::new(4, "");
    let keys = ["a", "b", "c", "d", "e", "f", "g", "h"];
    keys.iter().for_each(|key| cache.run_code(key, "for i = 1, 60000 do r('TS.ADD', i, i / 7) end"));
    let clients = cache.connect(keys.len());
    cache.fill_up();
    clients.iter().zip(keys).for_each(|(client, key)| cache.node.send(*client, &format!("TS.RANGE {key} - +")));
    assert!(cache.read(&clients, 1).iter().all(|reply| reply.items().len() == 60000));
    assert!(cache.peak_bytes - cache.limit_bytes < BUDGET_BYTES * 3 / 2, "{}", cache.peak_bytes - cache.limit_bytes);
}

#[test]
fn large_arguments_take_turns() {
    for cores_count in [1, 3] {
        let mut cache = Cache::new(cores_count, "maxmemory-work 32mb");
        let clients = cache.connect(12);
        cache.fill_up();
        let request = encode(&["SISMEMBER", "set", &"x".repeat(6 << 20)]);
        clients.iter().for_each(|client| cache.node.send_bytes(*client, &request));
        cache.read(&clients, 1);
        assert!(cache.peak_bytes - cache.limit_bytes < 32 << 20, "{}", cache.peak_bytes);
        assert_acted(Guard::LargeUpload, &cache.guards());
    }
}

#[test]
fn a_query_or_a_long_read_that_can_never_fit_is_an_error() {
    for cores_count in [1, 3] {
        let mut cache = Cache::new(cores_count, "maxmemory-work 1mb\nsearch-timeout 0");
        cache.must("FT.CREATE i SCHEMA n NUMERIC");
        cache.run_code("none", "each(function(i, m) redis.call('HSET', i, 'n', i, 'text', m:rep(8)) end)");
        cache.run_code("series", "r('TS.CREATE', 'LABELS', 'a', 'b') for i = 1, 60000 do r('TS.ADD', i, i / 7) end");
        cache.fill_up();
        for request in ["FT.AGGREGATE i * LOAD 1 @text", "TS.RANGE series - +", "TS.MRANGE - + FILTER a=b"] {
            assert!(cache.last_reply(request).contains("'maxmemory-work'"), "{request}");
        }
        assert_eq!(cache.info("evicted_keys"), 0);
    }
}

#[test]
fn a_long_read_times_out_while_it_waits_for_memory() {
    let mut cache = Cache::new(1, "search-timeout 300");
    cache.create("set");
    let add = "r('VADD', 'VALUES', 2, math.sin(i), math.cos(i), i .. string.rep('x', 200), 'NOQUANT', 'EF', 8, 'M', 4)";
    cache.run_code("vectors", &format!("for i = 1, 5000 do {add} end"));
    let [reader, stuck] = cache.connect(2)[..] else { unreachable!() };
    cache.fill_up();
    cache.node.send(stuck, NEARLY_ALL);
    cache.run();
    cache.node.send(reader, "VSIM vectors VALUES 2 1 1 COUNT 4500");
    cache.node.advance(Duration::from_millis(200));
    assert!(cache.node.frames(reader).is_empty() && cache.must("INFO").text().contains("work_memory"));
    cache.node.advance(Duration::from_millis(200));
    assert_eq!(cache.node.frames(reader), ["-ERR Timeout limit was reached"]);
}

#[test]
fn a_pipeline_whose_replies_exceed_the_budget_runs_as_they_are_read() {
    for mut cache in full_caches(&["list"]) {
        for client in cache.connect(3) {
            cache.node.send(client, &"LRANGE list 0 39\n".repeat(1500));
            assert_eq!(cache.read(&[client], 1500)[0].items().len(), 40);
            assert_eq!(cache.fault(), None);
        }
        assert_acted(Guard::UnreadOutput, &cache.guards());
    }
}

#[test]
fn a_client_that_reads_is_not_received_from_while_it_waits() {
    let mut cache = full_caches(&["list"]).next().unwrap();
    let client = cache.connect(1)[0];
    let uploads = format!("EXISTS {}\n", "x".repeat(20_000)).repeat(600);
    cache.node.send(client, &("LRANGE list 0 -1\n".repeat(20) + &uploads));
    cache.read(&[client], 620);
    assert_eq!(cache.fault(), None);
}

#[test]
fn pipelines_that_are_not_read_are_received_one_at_a_time() {
    let mut cache = full_caches(&["list"]).next().unwrap();
    let clients = cache.connect(8);
    let pipeline = format!("ECHO {}\n", "x".repeat(10_000)).repeat(400);
    clients.iter().for_each(|client| cache.node.send(*client, &pipeline));
    cache.node.advance(Duration::from_millis(800));
    let is_received = |client: &&str| {
        let bytes = client.split(' ').find_map(|field| field.strip_prefix("tot-net-in="));
        bytes.unwrap().parse::<usize>().unwrap() > pipeline.len()
    };
    assert_eq!(cache.must("CLIENT LIST").text().lines().filter(is_received).count(), 1);
    cache.read(&clients, 400);
}

#[test]
fn a_client_that_does_not_read_delays_nobody_while_it_leaves_room() {
    for mut cache in full_caches(&["set"]) {
        let [other, stuck] = cache.connect(2)[..] else { unreachable!() };
        cache.node.send(stuck, "SRANDMEMBER set -13000");
        cache.node.advance(Duration::from_secs(20));
        cache.node.send(other, "SMEMBERS set");
        assert_eq!(cache.read(&[other], 1)[0].items().len(), 2000);
        assert!(!cache.node.is_closed(stuck));
        assert_silent(Guard::WorkMemory, &cache.guards());
        assert_eq!(cache.fault(), None);
    }
}

#[test]
fn a_client_that_leaves_no_room_delays_only_large_requests_and_is_closed_for_them() {
    for mut cache in full_caches(&["set", "list"]) {
        let [other, stuck] = cache.connect(2)[..] else { unreachable!() };
        cache.node.send(stuck, NEARLY_ALL);
        cache.node.advance(Duration::from_secs(20));
        assert_eq!(cache.must("LRANGE list 0 9").items().len(), 10);
        cache.must("LPUSH list new");
        assert!(!cache.node.is_closed(stuck));
        cache.node.send(other, "SMEMBERS set");
        cache.node.advance(Duration::from_millis(500));
        assert!(cache.node.take_output(other).is_empty() && cache.must("INFO").text().contains("work_memory"));
        assert_eq!(cache.read(&[other], 1)[0].items().len(), 2000);
        assert!(cache.node.is_closed(stuck));
        assert_eq!([cache.info("keyspace_hits"), cache.info("evicted_keys")], [3, 0]);
        assert!(cache.peak_bytes - cache.limit_bytes < BUDGET_BYTES * 3 / 2, "{}", cache.peak_bytes);
        assert_acted(Guard::WorkClose, &cache.guards());
    }
}

#[test]
fn a_write_does_not_wait_behind_a_read_that_waits_for_a_slow_client() {
    for mut cache in full_caches(&["set"]) {
        let [writer, stuck, reader] = cache.connect(3)[..] else { unreachable!() };
        cache.node.send(stuck, NEARLY_ALL);
        cache.node.advance(Duration::from_millis(300));
        cache.node.send(reader, "SMEMBERS set");
        cache.node.advance(Duration::from_millis(100));
        cache.node.send_bytes(writer, &encode(&["SISMEMBER", "set", &"x".repeat(1_000_000)]));
        cache.node.advance(Duration::from_millis(100));
        assert_eq!(cache.node.frames(writer), [":0"]);
        assert!(cache.node.take_output(reader).is_empty());
    }
}

#[test]
fn a_pipeline_that_has_waited_for_its_turn_leaves_the_line_when_memory_is_ample_again() {
    let mut cache = Cache::new(1, "maxmemory-work 40mb");
    cache.create("set");
    cache.fill_up();
    let [first, second, writer] = cache.connect(3)[..] else { unreachable!() };
    for client in [first, second] {
        cache.node.send(client, "SRANDMEMBER set -64000\nPING");
        cache.node.advance(Duration::from_millis(100));
    }
    for _ in 0..6 {
        [first, second].into_iter().for_each(|client| cache.node.send(client, &"PING\n".repeat(4000)));
        cache.node.advance(Duration::from_millis(100));
    }
    cache.node.break_connection(first);
    cache.node.advance(Duration::from_secs(2));
    cache.node.send_bytes(writer, &encode(&["SISMEMBER", "set", &"x".repeat(20 << 20)]));
    assert_eq!(cache.read(&[writer], 1)[0].integer(), 0);
    assert!(!cache.node.is_closed(second));
}

#[test]
fn a_client_that_keeps_only_itself_waiting_stays() {
    for mut cache in full_caches(&["set"]) {
        for client in cache.connect(2) {
            cache.node.send(client, &"SRANDMEMBER set -13000\n".repeat(2));
            cache.node.advance(Duration::from_secs(8));
            assert_eq!(cache.read(&[client], 2)[0].items().len(), 13000);
        }
    }
}

#[test]
fn subscribers_that_do_not_read_are_closed_at_the_budget() {
    for mut cache in full_caches(&["list"]) {
        cache.connect(6).into_iter().for_each(|client| _ = cache.node.call(client, "SUBSCRIBE news"));
        (0..800).for_each(|_| _ = cache.last_reply(&format!("PUBLISH news {}", "x".repeat(10_000))));
        assert_eq!([cache.info("evicted_clients"), cache.info("evicted_keys")], [6, 0]);
        assert!(cache.peak_bytes - cache.limit_bytes < BUDGET_BYTES * 3 / 2);
    }
}

#[test]
fn a_transaction_whose_queue_exceeds_the_budget_is_discarded() {
    for mut cache in full_caches(&["list"]) {
        let requests = format!("MULTI\nDEL list\n{}", format!("EXISTS {}\n", "x".repeat(10_000)).repeat(700));
        assert!(cache.last_reply(&requests).contains(REFUSAL));
        assert!(cache.last_reply("EXEC").starts_with("-EXECABORT"));
        assert_eq!(cache.must("DBSIZE").integer(), 1);
    }
}

#[test]
fn the_queues_of_all_transactions_share_the_hard_limit() {
    let queue = format!("MULTI\n{}", format!("ECHO {}\n", "x".repeat(10_000)).repeat(200));
    for mut cache in full_caches(&["list"]) {
        // Without spare memory, the hard limit is the budget.
        cache.node.set_system_bytes(cache.limit_bytes.unsigned_abs() * 2);
        // Each way to end a transaction returns its room for the next round.
        for end in ["DISCARD", "RESET", "QUIT", "EXEC", "DISCARD"] {
            let clients = cache.connect(4);
            for (number, client) in clients.iter().enumerate() {
                cache.node.send(*client, &queue);
                let reply = cache.read(&[*client], 201)[0].to_string();
                assert!(reply.contains(if number < 2 { "QUEUED" } else { REFUSAL }), "{end}, {number}: {reply}");
            }
            assert!(cache.last_reply("MULTI\nLLEN list\nEXEC").contains("2000"));
            assert!(cache.node.call(clients[3], "EXEC").to_string().starts_with("-EXECABORT"));
            clients[..2].iter().for_each(|client| _ = cache.node.call(*client, end));
        }
        assert_eq!(cache.info("evicted_keys"), 0);
    }
}

#[test]
fn a_transaction_fails_neither_for_other_clients_nor_for_one_large_argument() {
    for mut cache in full_caches(&["set"]) {
        let stuck = cache.connect(1)[0];
        cache.node.send(stuck, "EVAL \"redis.call('DEL', 'none') return string.rep('x', 9e6)\" 0");
        cache.run();
        for (bytes, count) in [(10_000, 100), (BUDGET_BYTES as usize * 2, 1)] {
            let queue = format!("EXISTS {}\n", "x".repeat(bytes)).repeat(count);
            assert!(!cache.last_reply(&format!("MULTI\n{queue}SCARD set\nEXEC")).starts_with('-'));
            cache.node.break_connection(stuck);
        }
    }
}

#[test]
fn limits_of_clients_hold_while_a_reply_grows() {
    for limit in ["maxmemory-clients 512kb", "client-output-buffer-limit normal 512kb 0 0"] {
        let mut cache = Cache::new(1, limit);
        ["set", "array"].into_iter().for_each(|key| cache.create(key));
        for request in ["SRANDMEMBER set -9999999", "ARGETRANGE array 0 999998"] {
            let client = cache.connect(1)[0];
            let before_bytes = cache.node.allocated_bytes();
            cache.node.send(client, request);
            cache.run();
            assert!(cache.node.is_closed(client) && cache.peak_bytes - before_bytes < 2 << 20, "{limit}, {request}");
        }
    }
}

fn numbers_text() -> String {
    format!("[{}[1]]", "[123456789],".repeat(99_999))
}

/// A node with these limits, a sorted set of 400,000 members, and a document with 200,000 values.
fn with_many_elements(directives: &str) -> Cache {
    let mut cache = Cache::new(1, directives);
    for first in (0..400_000).step_by(1000) {
        cache.must(&(first..first + 1000).fold("ZADD zset".to_owned(), |line, at| line + &format!(" {at} m{at}")));
    }
    cache.node.send_bytes(cache.control, &encode(&["JSON.SET", "json", "$", &format!("[{}]", numbers_text())]));
    assert_eq!(cache.read(&[cache.control], 1)[0].to_string(), "+OK");
    cache.rest();
    cache
}

/// The reply to a request of a new client, if that is not closed, and by how much the node has grown meanwhile.
fn reply_and_growth(cache: &mut Cache, request: &str) -> (Option<Value>, i64) {
    let client = cache.connect(1)[0];
    let before_bytes = cache.node.allocated_bytes();
    cache.peak_bytes = 0;
    cache.node.send(client, request);
    cache.run();
    let reply = (!cache.node.is_closed(client)).then(|| cache.read(&[client], 1).remove(0));
    (reply, cache.peak_bytes - before_bytes)
}

#[test]
fn an_output_limit_bounds_the_lists_and_texts_that_a_reply_is_made_from() {
    let mut cache = with_many_elements("maxmemory-work 0\nclient-output-buffer-limit normal 256kb 0 0");
    let indented = format!("JSON.GET json INDENT {}", "x".repeat(200));
    for request in [
        "ZUNION 1 zset",
        "ZINTER 2 zset zset",
        "ZDIFF 2 zset none",
        "SORT zset ALPHA",
        "SORT_RO zset BY nosort GET # GET #",
        "JSON.GET json $..* $[0]..* $.*..* $..[*]",
        "JSON.MGET json $..*",
        &indented,
    ] {
        let (reply, grown_bytes) = reply_and_growth(&mut cache, request);
        assert!(reply.is_none() && grown_bytes < 10 * MIB, "{request:.40}: {grown_bytes}");
    }
    assert_eq!(cache.must("SORT zset ALPHA LIMIT 0 2").items().len(), 2);
    assert_eq!(cache.must("ZUNIONSTORE copy 1 zset").integer(), 400_000);
    assert_eq!(cache.must("ZDIFF 2 zset copy").items().len(), 0);
    assert!(cache.last_reply("SORT zset").contains("can't be converted"));
}

#[test]
fn the_text_of_a_document_takes_no_more_than_the_budget() {
    let mut cache = with_many_elements("");
    cache.fill_up();
    let (reply, grown_bytes) = reply_and_growth(&mut cache, &format!("JSON.GET json INDENT {}", "x".repeat(200)));
    assert!(reply.is_some_and(|reply| reply.to_string().contains(REFUSAL)));
    assert!(grown_bytes < 4 * BUDGET_BYTES, "{grown_bytes}");
    assert!(cache.must("JSON.GET json $[0][*]").text() == numbers_text());
}
