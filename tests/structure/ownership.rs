//! Who may change what, where Rust's privacy cannot say it: a field that all may read is one that all could assign.
//!
//! Places are the beginnings of paths below `src/`, with spaces between them.

use crate::assert_none;
use crate::source::{Source, is_word, items, leading_word, lines_with, members, sources};

const ANYWHERE: &str = "engine/ commands/ runtime/";

/// Each field of `Core`, and the places beside `engine/core.rs` that may assign to it or into it, or borrow it mutably. All
/// other code reads it, or calls its methods.
const CORE_WRITERS: &[(&str, &str)] = &[
    ("id view monitors long_reads resting_figures", ""),
    // The working material of requests.
    ("keyspace clients effects random stats", ANYWHERE),
    ("node", "engine/node commands/debug/ commands/server/config runtime/server/effects"),
    ("active_clients", "runtime/server/"),
    ("client_sums", "runtime/server/client_walk"),
    ("running", "engine/"),
    ("is_at_barrier", "runtime/server/at_barrier"),
    ("clock core_clock nanos", "engine/time"),
    ("order_time", "engine/time runtime/server/lending"),
    ("accounts", "engine/accounts/"),
    ("limits_replies", "engine/settings"),
    // What goes with the keys in a loan.
    ("keys_at_hand watches", "engine/loans"),
    ("blocked", "engine/blocking/ engine/loans"),
    ("key_moves", "engine/key_moves/ engine/loans runtime/features/key_moves/"),
    ("own_expiries", "engine/loans engine/own_expiries"),
    ("log", "engine/ runtime/features/aof/ runtime/features/replication/"),
    // The state of one feature each.
    ("memory", "engine/memory_limit runtime/simulation/"),
    ("ledger", "engine/memory_limit engine/context runtime/server/limits"),
    ("stalls", "engine/stalls runtime/server/ordering"),
    ("scripting", "engine/scripting/ engine/transactions"),
    ("search_results_bytes", "runtime/features/search/"),
    ("subscriptions caching", "runtime/server/"),
    ("observed", "engine/command_log engine/hot_keys engine/settings commands/server/hot_keys"),
    ("debug", "commands/debug/"),
];

/// The types whose state the compiler guards: the place of their definition, and the only fields that are `pub`.
const GUARDED: &[(&str, &str, &str)] = &[
    ("Background", "runtime/server/background", ""),
    ("ClientWalk", "runtime/server/client_walk", ""),
    ("CoreMemory", "engine/memory_limit/", "work transfers system_bytes"),
    ("CoreServer", "runtime/server/", "core mesh census begun_requests"),
    ("Keyspace", "keyspace/", "stats no_touch expires_nothing is_dumping lazy_free packing"),
    ("LongReads", "engine/long_reads", ""),
    ("Machine", "cluster/machine/", ""),
    ("Maintenance", "runtime/server/maintenance", ""),
    ("Mesh", "runtime/cores/mesh/", "order records to_wake own_replies barrier loans tied_slots traffic"),
    ("Scheduler", "engine/scheduler/", ""),
    ("Stalls", "engine/stalls", ""),
    ("Transfers", "engine/memory_limit/by_core", ""),
    ("WorkBudget", "engine/memory_limit/work", ""),
    ("WriteLog", "engine/write_log/", "journal"),
];

/// Code that only some places may contain.
const RESERVED: &[(&str, &str)] = &[
    ("impl Core", "engine/ search/tests/ admin/"),
    ("impl Keyspace", "keyspace/"),
    ("impl CoreServer", "runtime/server/"),
    ("&mut CoreServer", "runtime/server/ runtime/simulation/"),
    ("SLICE_NS", "engine/scheduler/"),
    // Each reason for which writers wait is begun and ended by its owner.
    ("set(Guard::Compression", "engine/memory_limit runtime/server/limits"),
    ("set(Guard::CutOff", "runtime/features/bus/"),
    ("set(Guard::Disk", "engine/stalls"),
    ("set(Guard::Handover", "engine/core.rs"),
    ("set(Guard::Merge", "runtime/server/merging runtime/server/mail"),
    ("set(Guard::Replica", "runtime/features/replication/throttle"),
    ("set(Guard::SlowCore", "runtime/features/replication/lag"),
    ("set(Guard::WorkMemory", "engine/memory_limit/work"),
];

/// Each walk through all clients of a core, outside of commands, with its occasion. A tick is none.
const CLIENT_WALKS: &[(&str, &str)] = &[
    ("engine/accounts/mod.rs", "a user has changed"),
    ("engine/client_figures.rs", "the core has few clients, or no round of visits has ended lately"),
    ("engine/core.rs", "a primary's data replace the node's"),
    ("engine/relocation/mod.rs", "slots change their core"),
    ("engine/tracking/mod.rs", "all keys are flushed"),
    ("runtime/features/group/dismissal.rs", "the primary of a group hands over"),
    ("runtime/features/scaling/mod.rs", "the core has few clients"),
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

/// The fields of `owner` that `code` assigns to or into, or borrows mutably.
fn written_fields<'c>(code: &'c str, owner: &str) -> Vec<&'c str> {
    let is_in_path = |letter: char| letter == '.' || is_word(letter as u8);
    let written = |(at, _)| {
        let (before, rest) = (&code[..at], code[at + owner.len()..].strip_prefix('.')?);
        let after = rest.trim_start_matches(is_in_path);
        let is_assigned =
            after.split_whitespace().next().is_some_and(|word| ["=", "+=", "-=", "|=", "&="].contains(&word));
        let is_borrowed =
            before.trim_end_matches(is_in_path).trim_end_matches('*').ends_with("&mut ") && !after.starts_with('(');
        (!before.bytes().last().is_some_and(is_word) && (is_assigned || is_borrowed)).then(|| leading_word(rest))
    };
    code.match_indices(owner).filter_map(written).collect()
}

#[test]
fn each_field_of_a_core_is_changed_only_by_its_owners() {
    let sources = sources();
    let mut fields = public_fields(&sources, "engine/core.rs", "Core");
    let mut listed: Vec<&str> = CORE_WRITERS.iter().flat_map(|(names, _)| names.split(' ')).collect();
    fields.sort_unstable();
    listed.sort_unstable();
    assert_eq!(fields, listed, "each field needs a row");
    let mut wrong = Vec::new();
    for source in sources.iter().filter(|source| is_in(source, ANYWHERE) && source.path != "engine/core.rs") {
        let methods = items(source, "impl").filter(|item| leading_word(item) == "Core").map(|item| (item, "self"));
        let texts = methods.chain(["core", "core_mut()"].map(|owner| (source.code.as_str(), owner)));
        for field in texts.flat_map(|(code, owner)| written_fields(code, owner)) {
            let row = CORE_WRITERS.iter().find(|(names, _)| names.split(' ').any(|name| name == field));
            if row.is_some_and(|(_, places)| !is_in(source, places)) {
                wrong.push(format!("src/{}: {field}", source.path));
            }
        }
    }
    assert_none("changes of another's state; give its type a method instead", &wrong);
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
        let count = code.matches("core.clients.iter").count() + code.matches("core.clients{").count();
        found.extend(std::iter::repeat_n(source.path.clone(), count));
    }
    assert_eq!(found, CLIENT_WALKS.iter().map(|(path, _)| *path).collect::<Vec<_>>());
}

#[test]
fn writes_are_told_from_reads() {
    let code = "core.a = 1; x.core.b.c += 1; f(&mut self.core.d); core.e == 1; score.f = 1; core.g.h(); f(&core.i)";
    assert_eq!(written_fields(code, "core"), ["a", "b", "d"]);
}
