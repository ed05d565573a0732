//! Memory that waits (to be freed, for a replica, for a file) and `maxmemory`: it costs no key and refuses no write.

use std::time::Duration;

use crate::cluster::migrate_slots::{begin_move, last_job, proxied};
use crate::cluster::moving::{Stop, slot_of};
use crate::cluster::nodes::{LIMIT, join_with};
use crate::cluster_one_node::own_all_slots;
use crate::replication::fake::Link;
use crate::support::client::encode;
use crate::support::server::cores;
use crate::support::{Client, Server, holds_within, on_both};

const SOON: Duration = Duration::from_secs(30);
/// Bytes of a value, and how many keys are written with one send.
const VALUE_BYTES: usize = 10_000;
const BATCH: usize = 100;
/// Room for keys: more than sockets and the window of a snapshot take.
const ROOM_BYTES: i64 = 32 << 20;
/// A snapshot goes to the sockets of replicas at once, as long as it is.
const STREAMED: &[&str] =
    &["--repl-diskless-sync", "yes", "--repl-diskless-sync-delay", "0", "--rdbcompression", "no", "--save", ""];

/// Sets `prefix:0`..; how many were refused.
fn fill(client: &mut Client, prefix: &str, count: usize) -> usize {
    let value = "v".repeat(VALUE_BYTES);
    let mut refused = 0;
    for first in (0..count).step_by(BATCH) {
        let lines = (first..count.min(first + BATCH)).map(|number| format!("SET {prefix}:{number} {value}"));
        let replies = client.pipeline(&lines.collect::<Vec<_>>());
        refused += replies.iter().filter(|reply| reply.to_string() != "+OK").count();
    }
    refused
}

fn limit_to(client: &mut Client, policy: &str, room_bytes: i64) {
    let limit = client.info_number("used_memory") + room_bytes;
    client.must(&format!("CONFIG SET maxmemory {limit} maxmemory-policy {policy}"));
}

/// Writes until keys are evicted.
fn fill_up(client: &mut Client) {
    limit_to(client, "allkeys-lru", ROOM_BYTES);
    let mut round = 0;
    while client.info_number("evicted_keys") == 0 {
        assert_eq!(fill(client, &format!("old{round}"), BATCH), 0);
        round += 1;
    }
}

/// A replica that takes its snapshot and does not read it.
fn stalled_replica(server: &Server, client: &mut Client) -> Link {
    let mut link = Link::to(server);
    link.send(b"REPLCONF listening-port 1 capa eof capa psync2\r\nPSYNC ? -1\r\n");
    // A short one is soon on its way as a whole.
    let receives = |line: &str| line == "rdb_bgsave_in_progress:1" || line.contains("state=online");
    let has_begun = || client.must("INFO").text().lines().any(receives);
    assert!(holds_within(SOON, has_begun));
    link
}

#[test]
fn flushes_without_keys_leave_nothing_behind() {
    on_both(|server| {
        let client = &mut server.connect();
        for db in 0..3 {
            client.must(&format!("SELECT {db}"));
            client.must("SET k v");
        }
        client.must("FLUSHALL ASYNC");
        let before = client.info_number("used_memory");
        client.pipeline(&vec!["FLUSHALL ASYNC".to_owned(); 100]);
        client.pipeline(&vec!["FLUSHDB ASYNC".to_owned(); 100]);
        assert!(holds_within(SOON, || client.info_number("used_memory") < before + (4 << 20)));
    });
}

#[test]
fn what_waits_to_be_freed_goes_before_a_write_is_refused() {
    let server = Server::slotcore(&[]);
    let client = &mut server.connect();
    let members = (0..2000).map(|number| format!(" member:{number}")).collect::<String>();
    for removes in
        ["FLUSHALL ASYNC".to_owned(), format!("UNLINK{}", (0..200).map(|n| format!(" s{n}")).collect::<String>())]
    {
        client.must("CONFIG SET maxmemory 0");
        client.must("FLUSHALL SYNC");
        client.pipeline(&(0..200).map(|number| format!("SADD s{number}{members}")).collect::<Vec<_>>());
        limit_to(client, "noeviction", 1 << 20);
        let value = "v".repeat(VALUE_BYTES);
        // Twice the room, and with the requests that wait between the cores still less than the sets took (6 MB).
        let writes = (0..200).map(|number| format!("SET k{number} {value}"));
        let replies = client.pipeline(&std::iter::once(removes.clone()).chain(writes).collect::<Vec<_>>());
        let refused = replies[1..].iter().filter(|reply| reply.to_string() != "+OK").count();
        assert_eq!(refused, 0, "after {}", &removes[..6]);
    }
}

#[test]
fn what_waits_to_be_freed_goes_before_a_key_is_evicted() {
    let server = Server::slotcore(&["--maxmemory-policy", "allkeys-lru", "--enable-debug-command", "yes"]);
    let client = &mut server.connect();
    assert_eq!(fill(client, "kept", BATCH), 0);
    // Much more room than the requests below take in buffers, and much less than the flushed keys of one core.
    let set_limit = format!("CONFIG SET maxmemory {}", client.info_number("used_memory") + (12 << 20));
    client.must("SELECT 1");
    client.must("DEBUG POPULATE 200000 gone 400");
    client.pipeline(&["MULTI", "FLUSHDB ASYNC", &set_limit, "EXEC", "SELECT 0"].map(str::to_owned));
    assert_eq!(fill(client, "new", BATCH), 0);
    assert!(holds_within(SOON, || server.log().contains("is less than what is in use")));
    assert!(holds_within(SOON, || client.info_number("lazyfree_pending_objects") == 0));
    assert_eq!((client.info_number("evicted_keys"), client.must("DBSIZE").integer()), (0, 200));
}

#[test]
fn a_replica_that_does_not_read_costs_as_many_keys_as_are_written() {
    let server = Server::slotcore(STREAMED);
    let client = &mut server.connect();
    fill_up(client);
    let _link = stalled_replica(&server, client);
    let (evicted, keys) = (client.info_number("evicted_keys"), client.must("DBSIZE").integer());
    assert_eq!(fill(client, "new", 1000), 0);
    let evicted = client.info_number("evicted_keys") - evicted;
    assert!((500..1500).contains(&evicted), "{evicted} of {keys} keys were evicted for 1000");
}

#[test]
fn a_replica_that_lets_too_much_of_its_snapshot_wait_is_dropped() {
    let limit = ["--client-output-buffer-limit", "replica 4mb 0 0"];
    let server = Server::slotcore(&[STREAMED, &limit].concat());
    let client = &mut server.connect();
    fill_up(client);
    let _link = stalled_replica(&server, client);
    for round in 0..30 {
        assert_eq!(fill(client, &format!("new{round}"), BATCH), 0);
    }
    assert!(holds_within(SOON, || client.info_number("connected_slaves") == 0));
    assert!(client.must("DBSIZE").integer() > 2000);
}

#[test]
fn after_a_flush_there_is_room_whatever_a_snapshot_has_still_to_see() {
    let server = Server::slotcore(STREAMED);
    let client = &mut server.connect();
    fill_up(client);
    let _link = stalled_replica(&server, client);
    client.must("FLUSHALL");
    assert_eq!(fill(client, "new", 1000), 0);
    assert_eq!(client.must("DBSIZE").integer(), 1000);
}

/// A sample finds the first of these keys, and misses the second.
#[test]
fn flushed_keys_that_a_snapshot_keeps_count_with_their_real_size() {
    for large in ["{06S}large", "large"] {
        let server = Server::slotcore(&["--enable-debug-command", "yes", "--rdb-key-save-delay", "60000000"]);
        let client = &mut server.connect();
        // The snapshot stalls in database 0.
        for line in ["DEBUG POPULATE 1000", "SELECT 1", "DEBUG POPULATE 20000", &format!("SETRANGE {large} 8000000 x")]
        {
            client.must(line);
        }
        client.must("BGSAVE");
        client.must("FLUSHDB");
        let mut spared_bytes = 0;
        let is_right = holds_within(LIMIT, || {
            spared_bytes = client.info_number("mem_not_counted_for_evict");
            (8_000_000..20_000_000).contains(&spared_bytes)
        });
        assert!(is_right, "{large}: {spared_bytes} bytes");
    }
}

#[test]
fn what_waits_for_an_fsync_costs_no_key() {
    let server = Server::slotcore(&["--appendonly", "yes", "--auto-aof-rewrite-percentage", "0"]);
    let client = &mut server.connect();
    assert_eq!(fill(client, "k", BATCH), 0);
    limit_to(client, "allkeys-lru", ROOM_BYTES / 2);
    // More than is kept from one fsync to the next, whatever is written in a second.
    (0..100).for_each(|_| assert_eq!(fill(client, "k", BATCH), 0));
    assert_eq!((client.info_number("evicted_keys"), client.must("DBSIZE").integer()), (0, BATCH as i64));
}

#[test]
fn what_waits_for_a_node_that_slots_are_on_their_way_to_costs_no_key_and_has_a_limit() {
    let [source, target] = [(); 2].map(|()| proxied(&[]));
    join_with(&[&source.server, &target.server], &[16383, 1]);
    let client = &mut source.server.connect();
    assert_eq!(fill(client, "{t}k", BATCH), 0);
    target.proxy.stop_at("SNAPSHOT-EOF", Stop::HoldBefore);
    begin_move(&source.server, &target.server, slot_of("t"), slot_of("t"));
    assert!(holds_within(LIMIT, || target.proxy.has_struck()));
    limit_to(client, "allkeys-lru", ROOM_BYTES);
    (0..60).for_each(|_| assert_eq!(fill(client, "{t}k", BATCH), 0));
    assert_eq!((client.info_number("evicted_keys"), client.must("DBSIZE").integer()), (0, BATCH as i64));
    assert_eq!(last_job(&source.server, "state"), "replicating");
    client.cmd(&["CONFIG", "SET", "client-output-buffer-limit", "replica 8mb 0 0"]);
    assert!(holds_within(LIMIT, || last_job(&source.server, "state") == "failed"));
    assert!(last_job(&source.server, "message").contains("client-output-buffer-limit"));
    assert_eq!(fill(client, "{t}k", BATCH), 0);
    assert_eq!(client.info_number("evicted_keys"), 0);
}

#[test]
fn what_a_busy_core_has_still_to_give_to_replicas_costs_no_key() {
    if cores() == 1 {
        return;
    }
    let options = ["--cluster-enabled", "yes", "--enable-debug-command", "yes", "--lua-time-limit", "3000"];
    let server = Server::slotcore(&[STREAMED, &options].concat());
    let client = &mut server.connect();
    own_all_slots(client);
    let mut tag_on = |is_first: bool| {
        let tags = (0..).map(|number| format!("t{number}"));
        let mut is_there =
            |tag: &String| (client.must(&format!("DEBUG SLOT-CORE {}", slot_of(tag))).integer() == 0) == is_first;
        tags.into_iter().find(|tag| is_there(tag)).expect("each core has slots")
    };
    let (busy, free) = (tag_on(true), format!("{{{}}}k", tag_on(false)));
    assert_eq!(fill(client, &free, BATCH), 0);
    let _link = stalled_replica(&server, client);
    limit_to(client, "allkeys-lru", ROOM_BYTES);
    let mut clients: Vec<Client> = (0..4).map(|_| server.connect()).collect();
    clients.iter_mut().for_each(|client| _ = client.must("PING"));
    // Core 0 has the log, and looks at nothing until the time limit is over.
    let mut caller = server.connect();
    caller.send(&encode(&["EVAL", "while true do end", "1", &busy]));
    // Clients of other cores write until the queue to core 0 is full. Then they get BUSY, or wait for the script's end.
    // The queue may be full before any client has written a whole batch.
    let write = |writer: &mut Client| {
        let refused_counts = (0..60).map(|_| fill(writer, &free, BATCH));
        let last = refused_counts.enumerate().find(|(_, refused_count)| *refused_count > 0);
        last.map_or(60 * BATCH, |(batches_count, refused_count)| (batches_count + 1) * BATCH - refused_count)
    };
    std::thread::scope(|scope| {
        let writers: Vec<_> = clients.iter_mut().map(|writer| scope.spawn(|| write(writer))).collect();
        assert!(holds_within(SOON, || server.log().contains("Slow script")));
        assert!(holds_within(SOON, || !client.line("SCRIPT KILL").is_error()));
        assert!(writers.into_iter().map(|writer| writer.join().expect("it ends")).sum::<usize>() > 0);
    });
    assert!(caller.read().is_error());
    assert_eq!((client.info_number("evicted_keys"), client.must("DBSIZE").integer()), (0, BATCH as i64));
}

#[test]
fn writes_that_need_all_keys_evict_on_all_cores() {
    let server = Server::slotcore(&[]);
    let client = &mut server.connect();
    assert_eq!(fill(client, "first", BATCH), 0);
    limit_to(client, "allkeys-lru", 4 << 20);
    let script = "EVAL \"redis.call('SETRANGE', ARGV[1], 100000, 'x') return redis.call('DBSIZE')\" 0";
    let sizes = client.pipeline(&(0..1000).map(|number| format!("{script} k{number}")).collect::<Vec<_>>());
    let last = sizes[100..].iter().map(|size| size.integer()).max();
    assert!(last < Some(BATCH as i64 + 80), "{last:?} keys of 100 kB were there at once");
}
