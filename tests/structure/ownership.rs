//! Who may change what. The compiler says most of it, as long as the guarded types keep their fields private.
//!
//! Places are the beginnings of paths below `src/`, with spaces between them.

use crate::assert_none;
use crate::source::{Source, items, leading_word, lines_with, members, sources};

/// The types whose state the compiler guards: the place of their definition, and the only fields that are `pub`.
const GUARDED: &[(&str, &str, &str)] = &[
    ("Accounts", "engine/accounts/", ""),
    ("Attempt", "engine/scripts/", ""),
    ("Background", "runtime/server/background", ""),
    ("Blocked", "engine/waiters/", ""),
    ("ClientWalk", "runtime/server/client_walk", ""),
    ("Clients", "engine/clients", "subscriptions caching"),
    ("CoreMemory", "engine/memory/", "work transfers system_bytes"),
    ("CoreServer", "runtime/server/", "core mesh census begun_requests"),
    ("CoreTime", "engine/core/time", ""),
    ("KeyUsers", "engine/key_users", "watches blocked key_moves own_expiries"),
    ("Keyspace", "keyspace/", "stats no_touch expires_nothing is_dumping lazy_free packing"),
    ("LongReads", "engine/long_reads", ""),
    ("Machine", "cluster/machine/", ""),
    ("Maintenance", "runtime/server/maintenance", ""),
    ("Mesh", "runtime/cores/mesh/", "order records to_wake own_replies barrier loans tied_slots traffic"),
    ("NodeView", "engine/view", ""),
    ("Observations", "engine/observed", "slot_usage command_logs latency stall_watch"),
    ("OwnExpiries", "engine/own_expiries", ""),
    ("ParkedScripts", "engine/scripts/", ""),
    ("RunningCommand", "engine/running", "long_reads"),
    ("Scheduler", "engine/scheduler/", ""),
    ("Scripting", "engine/scripts/", "parked attempt"),
    ("StallWatch", "engine/stall_watch", ""),
    ("Stalls", "engine/stalls", ""),
    ("Transfers", "engine/memory/state", ""),
    ("Watches", "engine/watch", ""),
    ("WorkBudget", "engine/memory/work", ""),
    ("WriteLog", "engine/write_log/", "journal"),
];

/// Code that only some places may contain.
const RESERVED: &[(&str, &str)] = &[
    ("impl Core", "engine/core/ search/tests/ admin/"),
    ("impl Keyspace", "keyspace/"),
    ("impl CoreServer", "runtime/server/"),
    ("&mut CoreServer", "runtime/server/ runtime/simulation/"),
    ("SLICE_NS", "engine/scheduler/"),
    // Each reason for which writers wait is begun and ended by its owner.
    ("set(Guard::Compression", "engine/memory_limit runtime/server/limits"),
    ("set(Guard::CutOff", "runtime/features/bus/"),
    ("set(Guard::Disk", "engine/stalls"),
    ("set(Guard::FullContainer", "runtime/server/backstop"),
    ("set(Guard::Handover", "engine/updates.rs"),
    ("set(Guard::Merge", "runtime/server/merging runtime/server/mail"),
    ("set(Guard::Replica", "runtime/features/replication/throttle"),
    ("set(Guard::SlowCore", "runtime/features/replication/lag"),
    ("set(Guard::WorkMemory", "engine/memory/work"),
];

/// Each walk through all clients of a core, outside of commands, with its occasion. A tick is none.
const CLIENT_WALKS: &[(&str, &str)] = &[
    ("engine/access.rs", "a user has changed"),
    ("engine/clients.rs", "the core has few clients, or no round of visits has ended lately"),
    ("engine/relocation/mod.rs", "slots change their core"),
    ("engine/tracking.rs", "all keys are flushed"),
    ("engine/updates.rs", "a primary's data replace the node's"),
    ("runtime/features/group/dismissal.rs", "the primary of a group hands over"),
    ("runtime/features/scaling/mod.rs", "the core has few clients"),
    ("runtime/server/backstop.rs", "the backstop of a full container begins"),
    ("runtime/server/departures.rs", "the node is no longer the primary of its group"),
    ("runtime/server/gather.rs", "a command shows the buffers of clients"),
    ("runtime/server/held_output.rs", "the node no longer leads an in-sync set"),
    ("runtime/server/limits.rs", "clients exceed maxmemory-clients"),
    ("runtime/server/worker.rs", "the core stops"),
];

fn is_in(source: &Source, places: &str) -> bool {
    places.split_whitespace().any(|place| source.path.starts_with(place))
}

/// The `pub` fields of the struct with this name.
fn public_fields<'s>(sources: &'s [Source], place: &str, name: &str) -> Vec<&'s str> {
    let mut structs = sources.iter().filter(|source| is_in(source, place)).flat_map(|source| items(source, "struct"));
    let item = structs.find(|item| leading_word(item) == name).unwrap_or_else(|| panic!("{place} has no {name}"));
    members(item)
        .filter_map(|line| line.strip_prefix("pub ").or(line.strip_prefix("pub(crate) ")))
        .map(leading_word)
        .collect()
}

#[test]
fn guarded_types_keep_their_fields_private() {
    let sources = sources();
    for (name, place, fields) in GUARDED {
        assert_eq!(public_fields(&sources, place, name).join(" "), *fields, "{name}");
    }
}

#[test]
fn reserved_code_stays_with_its_owners() {
    let sources = sources();
    let mut wrong = Vec::new();
    for (code, places) in RESERVED {
        let users: Vec<_> = sources.iter().filter(|source| !lines_with(&source.code, code).is_empty()).collect();
        assert!(!users.is_empty(), "nothing contains {code}");
        wrong.extend(users.iter().filter(|user| !is_in(user, places)).map(|user| format!("src/{}: {code}", user.path)));
    }
    assert_none("code outside of its owner", &wrong);
}

#[test]
fn all_clients_are_walked_only_on_the_listed_occasions() {
    // In these places, `core.clients` is a measured load, or no part of a real node.
    let others = "engine/relocation/clients engine/relocation/scaling/ runtime/simulation/";
    let mut found = Vec::new();
    for source in sources().iter().filter(|source| is_in(source, "engine/ runtime/") && !is_in(source, others)) {
        let code =
            source.code.split_whitespace().collect::<String>().replace("core_mut()", "core").replace("core()", "core");
        let walk = if source.path == "engine/clients.rs" { "self.table.iter" } else { "core.clients.iter" };
        let count = code.matches(walk).count() + code.matches("core.clients{").count();
        found.extend(std::iter::repeat_n(source.path.clone(), count));
    }
    assert_eq!(found, CLIENT_WALKS.iter().map(|(path, _)| *path).collect::<Vec<_>>());
}
