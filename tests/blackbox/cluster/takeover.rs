//! The ways in from Redis 8 and Valkey 9, and the way back: docs/guides/replace-redis.md. `stored_formats` has their
//! files.

use std::time::Duration;

use super::nodes::{PATIENT, id_of, is_primary, join_with, meet, node, replicate, wait_until_linked};
use crate::admin::cluster;
use crate::streams::newer::{STATE, catch_up, check_state, replica_of, write_state};
use crate::support::{Kind, Server, check, holds_within};

const LIMIT: Duration = Duration::from_secs(60);
const QUICK_SYNC: &[&str] = &["--repl-diskless-sync-delay", "0"];

#[test]
fn streams_come_from_redis_8_and_go_back_with_their_state() {
    if !Kind::Redis8.is_there("streams_come_from_redis_8_and_go_back_with_their_state") {
        return;
    }
    let old = Server::start(Kind::Redis8, QUICK_SYNC);
    let early = replica_of(Kind::Slotcore, &old);
    write_state(&mut old.connect());
    catch_up(&early, &old);
    let (late, target) = (replica_of(Kind::Slotcore, &old), Server::slotcore(QUICK_SYNC));
    for replica in [&early, &late] {
        replica.connect().must("REPLICAOF NO ONE");
        check_state(&mut replica.connect());
    }
    cluster(&["import", &target.address(), "--cluster-from", &old.address()]).must(0, &["Copied 1 key "]);
    old.connect().must("DEL s");
    for (from, to) in [(&target, &old), (&old, &target)] {
        check(&mut from.connect(), &[(&format!("MIGRATE 127.0.0.1 {} s 0 30000", to.port), "+OK")]);
    }
    check_state(&mut target.connect());

    target.connect().must("DEL s");
    let back = replica_of(Kind::Redis8, &target);
    write_state(&mut target.connect());
    catch_up(&back, &target);
    back.connect().must("REPLICAOF NO ONE");
    check_state(&mut back.connect());
}

#[test]
fn an_array_of_redis_8_passes_the_check_and_migrates() {
    if !Kind::Redis8.is_there("an_array_of_redis_8_passes_the_check_and_migrates") {
        return;
    }
    let (old, new) = (Server::start(Kind::Redis8, QUICK_SYNC), Server::slotcore(&[]));
    let check_old = || cluster(&["check", "--for-replacement", &old.address()]);
    old.connect().must("SET plain 1");
    check_old().must(0, &["runs Redis 8.", "supported types: string (1)", "Nothing was found"]);
    old.connect().must("ARSET a 0 x");
    check_old().must(0, &["supported types: array (1), string (1)", "Nothing was found"]);
    old.connect().must(&format!("MIGRATE 127.0.0.1 {} a 0 30000", new.port));
    check(&mut new.connect(), &[("ARGET a 0", "'x'")]);
}

#[test]
fn a_cluster_of_redis_7_can_be_replaced() {
    let old = node(Kind::Redis, PATIENT);
    join_with(&[&old], &[16384]);
    old.connect().must("RPUSH list a");
    let ended = cluster(&["check", "--for-replacement", &old.address()]);
    ended.must(0, &["has run only commands that slotcore has", "supported types: list (1)"]);
}

#[test]
fn a_node_takes_over_in_a_cluster_of_a_newer_server_and_hands_back() {
    for kind in Kind::newer_peers("a_node_takes_over_in_a_cluster_of_a_newer_server_and_hands_back") {
        let (old, new) = (node(kind, PATIENT), node(Kind::Slotcore, PATIENT));
        join_with(&[&old], &[16384]);
        STATE[..4].iter().for_each(|line| _ = old.connect().must(line));
        meet(&new, &[&old]);
        replicate(&[&old, &new], &new, &old);
        for (length, (primary, replica)) in (5..).zip([(&new, &old), (&old, &new)]) {
            primary.connect().must("CLUSTER FAILOVER");
            assert!(holds_within(LIMIT, || is_primary(primary) && !is_primary(replica)), "{}", primary.log());
            wait_until_linked(replica);
            assert!(holds_within(LIMIT, || !primary.connect().line("XADD s * a 1").is_error()));
            catch_up(replica, primary);
            check(&mut replica.connect(), &[("READONLY", "+OK"), ("XLEN s", &format!(":{length}"))]);
        }
    }
}

#[test]
fn a_replica_follows_while_redis_8_moves_slots() {
    if !Kind::Redis8.is_there("a_replica_follows_while_redis_8_moves_slots") {
        return;
    }
    let (first, second, new) =
        (node(Kind::Redis8, PATIENT), node(Kind::Redis8, PATIENT), node(Kind::Slotcore, PATIENT));
    join_with(&[&first, &second], &[8192, 8192]);
    meet(&new, &[&first, &second]);
    replicate(&[&first, &second, &new], &new, &first);
    // The slots are 3300, 7365 and 15495.
    check(&mut first.connect(), &[("SET b 1", "+OK"), ("SET c 1", "+OK")]);
    second.connect().must("SET a 1");
    for (target, slot, keys) in [(&second, 3300, 1), (&first, 15495, 2)] {
        target.connect().must(&format!("CLUSTER MIGRATION IMPORT {slot} {slot}"));
        assert!(holds_within(LIMIT, || first.connect().must("DBSIZE").integer() == keys));
        assert!(holds_within(LIMIT, || new.connect().must("DBSIZE").integer() == keys), "{}", new.log());
    }
    catch_up(&new, &first);
}

#[test]
fn an_atomic_move_keeps_the_state_of_a_stream() {
    let (source, target) = (node(Kind::Slotcore, PATIENT), node(Kind::Slotcore, PATIENT));
    join_with(&[&source, &target], &[8192, 8192]);
    let mut client = source.connect();
    write_state(&mut client);
    let slot = client.must("CLUSTER KEYSLOT s").integer();
    let refusal = format!("-ERR the slot {slot} is served by this node");
    check(
        &mut client,
        &[(&format!("TRIMSLOTS RANGES 1 {slot} {slot}"), &refusal), ("TRIMSLOTS RANGES 1 9000 9001", "+OK")],
    );
    client.must(&format!("CLUSTER MIGRATESLOTS SLOTSRANGE {slot} {slot} NODE {}", id_of(&target)));
    assert!(holds_within(LIMIT, || !target.connect().line("XLEN s").is_error()));
    check_state(&mut target.connect());
}
