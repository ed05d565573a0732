//! CLUSTER MIGRATION: the target asks for slots, which then move as with CLUSTER MIGRATESLOTS.

use crate::cluster::migrate_slots::proxied;
use crate::cluster::moving::{Stop, tags};
use crate::cluster::nodes::{LIMIT, id_of, join, node};
use crate::support::{Client, Kind, check, holds_within};

/// A field of the task with this id. Empty if the node does not know it.
fn status(client: &mut Client, id: &str, field: &str) -> String {
    let tasks = client.must(&format!("CLUSTER MIGRATION STATUS ID {id}"));
    tasks.items().first().map(|task| task.field(field).expect("a field of a task").text()).unwrap_or_default()
}

fn await_state(client: &mut Client, id: &str, state: &str) {
    let came = holds_within(LIMIT, || status(client, id, "state") == state);
    assert!(came, "not {state}: {}", client.must("CLUSTER MIGRATION STATUS ALL"));
}

fn cluster_number(client: &mut Client, field: &str) -> u64 {
    let text = client.must("CLUSTER INFO").text();
    let value = text.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
    value.and_then(|value| value.parse().ok()).unwrap_or_else(|| panic!("{field} is not in {text}"))
}

#[test]
fn an_import_can_be_cancelled_and_then_succeeds_under_one_id_on_both_nodes() {
    let (source, target) = (node(Kind::Slotcore, &[]), proxied(&[]));
    join(&[&source, &target.server]);
    let (from, to) = (&mut source.connect(), &mut target.server.connect());
    let key = format!("{}key", tags(0, 9, 1)[0]);
    from.must(&format!("SET {key} value"));
    check(
        to,
        &[
            ("CLUSTER MIGRATION IMPORT 16383 16383", "-ERR this node is already the owner of the slot range"),
            ("CLUSTER MIGRATION IMPORT 1 2 3", "-ERR wrong number of arguments for 'cluster|migration' command"),
            ("CLUSTER MIGRATION IMPORT 1 x", "-ERR Invalid or out of range slot"),
            ("CLUSTER MIGRATION STATUS x", "-ERR unknown argument"),
            ("CLUSTER MIGRATION STATUS ALL", "[]"),
            ("CLUSTER MIGRATION CANCEL ID x", ":0"),
        ],
    );

    target.proxy.stop_at("SNAPSHOT-EOF", Stop::HoldBefore);
    let id = to.must("CLUSTER MIGRATION IMPORT 0 9").text();
    assert!(holds_within(LIMIT, || target.proxy.has_struck()));
    assert_eq!(cluster_number(to, "cluster_slot_migration_active_tasks"), 1);
    check(to, &[("CLUSTER MIGRATION IMPORT 9 20", "-ERR overlapping import exists for slot range: 0-9")]);
    check(to, &[(&format!("CLUSTER MIGRATION CANCEL ID {id}"), ":1")]);
    await_state(to, &id, "canceled");
    target.proxy.release();
    await_state(from, &id, "failed");
    check(to, &[("DBSIZE", ":0")]);
    check(from, &[(&format!("GET {key}"), "'value'")]);

    let id = to.must("CLUSTER MIGRATION IMPORT 0 9 20 20").text();
    await_state(to, &id, "completed");
    await_state(from, &id, "completed");
    let fields = ["operation", "slots", "source"];
    assert_eq!(fields.map(|field| status(to, &id, field)), ["import", "0-9 20-20", id_of(&source).as_str()]);
    assert_eq!(status(from, &id, "operation"), "migrate");
    check(to, &[(&format!("GET {key}"), "'value'"), ("CLUSTER MIGRATION CANCEL ALL", ":0")]);

    from.must("PUBLISH news hello");
    // The reply does not wait for the bus.
    assert!(holds_within(LIMIT, || cluster_number(to, "cluster_stats_pubsub_bytes_received") > 0));
    let sent = cluster_number(from, "cluster_stats_pubsub_bytes_sent");
    assert!(sent > 0 && sent < cluster_number(from, "cluster_stats_bytes_sent"));
    assert_eq!(cluster_number(to, "cluster_stats_pubsub_bytes_received"), sent);

    from.must("CONFIG SET requirepass secret");
    let id = to.must("CLUSTER MIGRATION IMPORT 30 30").text();
    await_state(to, &id, "failed");
    assert!(status(to, &id, "last_error").starts_with("Received error during handshake to source: -NOAUTH"));
}

#[test]
fn slots_do_not_move_this_way_between_slotcore_and_redis() {
    if !Kind::Redis8.is_there("slots_do_not_move_this_way_between_slotcore_and_redis") {
        return;
    }
    let (ours, redis) = (node(Kind::Slotcore, &[]), node(Kind::Redis8, &[]));
    join(&[&ours, &redis]);
    let refusal = "-ERR CLUSTER MIGRATION IMPORT needs a slotcore node as the source...";
    check(&mut ours.connect(), &[("CLUSTER MIGRATION IMPORT 16383 16383", refusal)]);
    let client = &mut redis.connect();
    let id = client.must("CLUSTER MIGRATION IMPORT 0 0").text();
    let is_told = holds_within(LIMIT, || status(client, &id, "last_error").contains("WRONGPASS"));
    assert!(is_told, "{}", client.must("CLUSTER MIGRATION STATUS ALL"));
    client.must("CLUSTER MIGRATION CANCEL ALL");
    check(&mut ours.connect(), &[(&format!("SET {} 1", tags(0, 0, 1)[0]), "+OK")]);
}
