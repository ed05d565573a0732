//! Each command that adds no data runs on large values from 20 clients, on a node that is 95 % full.
//!
//! `SLOTCORE_EXAMPLES=FT.,LRANGE` runs only the examples that begin like that.

use slotcore::engine::spec::Flags;
use slotcore::engine::table::table;

use super::super::reply::Value;
use super::super::script::encode;
use super::Cache;
use super::values::{VALUES, examples, requests_of};

/// The commands without an example, and why. A container stands for its subcommands.
const LEFT_OUT: &[(&str, &str)] = &[
    (
        "acl asking auth client command commandlog config failover ft.config function hello hotkeys lastsave latency module \
         pfselftest pubsub quit readonly readwrite role script select shutdown slowlog time wait waitaof himport|discard \
         himport|discardall memory|doctor memory|malloc-stats ft.aliasdel ft._aliasdelifx ft.aliaslist",
        "they use no value",
    ),
    (
        "cluster clusterscan trimslots migrate psync sync replconf replicaof slaveof ft._shard ft._define",
        "they need a cluster or a second node",
    ),
    ("save bgsave bgrewriteaof debug", "they need threads for files, so the black-box tests of eviction have them"),
    ("ft.cursor", "it only frees the rows of FT.AGGREGATE"),
    ("object|freq", "it needs another policy, and uses no value"),
    ("monitor", "its output is that of a subscriber, which `budget` has"),
];

#[test]
fn each_command_that_adds_no_data_has_an_example() {
    // A node builds the table.
    Cache::new(1, "");
    let requests: Vec<String> =
        examples().flat_map(|line| line.split(" | ")).map(|request| request.to_lowercase() + " ").collect();
    let is_left_out = |name: &str| {
        let mut names = LEFT_OUT.iter().flat_map(|(names, _)| names.split(' '));
        name.ends_with("|help") || names.any(|own| own == name || name.split('|').next() == Some(own))
    };
    let has_example = |name: &str| requests.iter().any(|request| request.starts_with(&(name.replace('|', " ") + " ")));
    let specs = table().rows().map(|(command, _)| command.spec());
    let names = specs.filter(|spec| !spec.flags.has(Flags::DENYOOM) && !spec.run.is_container()).map(|spec| spec.name);
    assert_eq!(names.filter(|name| !has_example(name) && !is_left_out(name)).collect::<Vec<_>>(), [""; 0]);
}

fn sweep(cores_count: usize) {
    let mut cache = Cache::new(cores_count, "");
    let sha = cache.create_all();
    let clients = cache.connect(20);
    let mut faults = Vec::new();
    let chosen = std::env::var("SLOTCORE_EXAMPLES").unwrap_or_default();
    for example in examples().filter(|example| chosen.split(',').any(|start| example.starts_with(start))) {
        cache.fill_up();
        let changes_count = cache.node.changes_count();
        for (client, number) in clients.iter().zip(1..) {
            requests_of(example, number, &sha).iter().for_each(|words| cache.node.send_bytes(*client, &encode(words)));
        }
        println!("{example}");
        let replies = cache.read(&clients, example.split(" | ").count());
        let errors: Vec<String> =
            replies.iter().filter(|reply| matches!(reply, Value::Error(_))).map(Value::to_string).collect();
        // What one client has removed, the others may miss.
        let error = errors.iter().find(|error| errors.len() == clients.len() || error.starts_with("-OOM"));
        faults.extend(cache.fault().iter().chain(error).map(|fault| format!("{example}: {fault}")));
        cache.must("CONFIG SET maxmemory 0");
        if cache.info("evicted_keys") > 0 {
            // Later examples would lack their values.
            break;
        }
        if cache.node.changes_count() != changes_count {
            let changed = VALUES.iter().filter(|(key, _)| example.split(' ').any(|word| word == *key));
            changed.for_each(|(key, _)| cache.create(key));
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[test]
fn on_one_core_no_command_evicts_keys_or_exceeds_the_budget() {
    sweep(1);
}

#[test]
fn on_three_cores_no_command_evicts_keys_or_exceeds_the_budget() {
    sweep(3);
}
