//! Holds the shape of the source tree: which folder may import which (`imports`), the layers of the engine (`layers`),
//! what drivers may name (`drivers`), who may change what (`ownership`), which structs may be large (`sizes`),
//! and what stays inside `runtime/`.
//!
//! Text is read, not parsed: comments, strings and tests are cut out, then names are looked for (`source`).

mod allowances;
mod command_names;
mod drivers;
mod guards;
mod imports;
mod large_keys;
mod layers;
mod ownership;
mod sizes;
mod source;

use std::fs;
use std::path::Path;

use slotcore::config::{Applies, DIRECTIVES};

use source::{Source, is_word, lines_with, sources};

/// What only `runtime/` may name: rings, sockets and what threads share.
const RUNTIME_ONLY: &[&str] = &[
    "io_uring",
    "TcpStream",
    "TcpListener",
    "UnixStream",
    "UnixListener",
    "UdpSocket",
    "Mutex",
    "RwLock",
    "Arc",
    "OnceLock",
    "LazyLock",
    "Condvar",
    "AtomicBool",
    "AtomicU8",
    "AtomicU16",
    "AtomicU32",
    "AtomicU64",
    "AtomicUsize",
    "AtomicI32",
    "AtomicI64",
    "AtomicPtr",
    "thread_local",
    "mpsc",
];

/// Files that may say `unsafe`, below `src/`; each has its reason beside the block.
const UNSAFE_FILES: &[&str] = &[
    "main.rs",
    "admin/backup/follow.rs",
    "base/account/blocks.rs",
    "base/folder.rs",
    "base/hyperloglog/dense_avx2.rs",
    "base/byte_window.rs",
    "base/vectors.rs",
    "keyspace/block.rs",
    "keyspace/bucket.rs",
    "keyspace/entry.rs",
    "keyspace/entry_ref.rs",
    "keyspace/inline/views.rs",
    "search/vectors/avx2.rs",
    "runtime/cores/mailbox.rs",
    "runtime/process/allocator.rs",
    "runtime/process/crash.rs",
    "runtime/process/foreign_blocks.rs",
    "runtime/process/pages.rs",
    "runtime/net/connection/mod.rs",
    "runtime/net/connection/receive.rs",
    "runtime/process/forbidden.rs",
    "runtime/process/log/time.rs",
    "runtime/io/backend.rs",
    "runtime/io/socket.rs",
    "runtime/io/epoll/mod.rs",
    "runtime/io/epoll/files.rs",
    "runtime/io/epoll/waiters.rs",
    "runtime/features/aof/writer.rs",
    "runtime/io/disk.rs",
    "runtime/io/mapping.rs",
    "runtime/process/priority.rs",
    "runtime/io/ring.rs",
    "runtime/server/worker.rs",
    "runtime/server/worker/receiving.rs",
    "runtime/simulation/backend.rs",
    "script/calls.rs",
    "script/compiler.rs",
    "script/engine.rs",
    "script/entry.rs",
    "script/memory.rs",
    "script/reply.rs",
    "script/running.rs",
    "script/stack.rs",
    "script/stdlib/base.rs",
    "script/stdlib/call.rs",
    "script/stdlib/coroutines.rs",
    "script/stdlib/mod.rs",
    "script/stdlib/tables.rs",
    "script/stdlib/text.rs",
    "script/strings.rs",
    "script/values.rs",
    "script/watchdog.rs",
    "script/words.rs",
];

/// Words of `RUNTIME_ONLY` that stand elsewhere all the same: file or folder, word, why.
const EXCEPTIONS: &[(&str, &str, &str)] = &[
    (
        "admin/stream.rs",
        "TcpStream",
        "administration is a client in a process of its own, where no core waits for a socket",
    ),
    ("admin/stream.rs", "UnixStream", "a node without a port is asked there, by the same client"),
    (
        "admin/announce.rs",
        "UnixStream",
        "the container engine is asked through a socket of that kind, by a process of its own",
    ),
    ("http/", "TcpListener", "HTTP is served on a thread of its own, which no core waits for"),
    ("http/", "TcpStream", "the connections of that thread"),
    ("admin/dashboard/mod.rs", "TcpListener", "the dashboard is a process of its own"),
    ("admin/", "mpsc", "the threads of the dashboard and of top report to the one that shows the model"),
    ("base/simulated.rs", "thread_local", "a simulation replaces the clocks of its own thread only"),
    ("base/simulated.rs", "AtomicBool", "a simulation of whole clusters replaces the clocks of all threads"),
    ("base/simulated.rs", "AtomicUsize", "such a simulation also replaces the resident size that all threads see"),
    ("engine/running.rs", "thread_local", "the signal handler that reports a crash cannot reach the core"),
    ("base/account/mod.rs", "thread_local", "the allocator takes no argument that could name an account"),
    ("base/account/blocks.rs", "AtomicBool", "any thread may free a block, and must find its account"),
    ("base/account/blocks.rs", "AtomicPtr", "any thread may free a block, and must find its account"),
    ("base/account/blocks.rs", "AtomicU64", "any thread may free a block, and must find its account"),
    ("base/user_data.rs", "AtomicBool", "the process has one log, and every thread words messages for it"),
    ("base/sharing.rs", "Arc", "a slot may move to another core while a snapshot still reads parts of its values"),
    ("base/immutable.rs", "Arc", "all cores read the catalog and the views of search, and dictionaries"),
    ("base/shared_number.rs", "Arc", "each index of search has numbers that all cores keep"),
    ("base/shared_number.rs", "AtomicU64", "a write tells all cores at once that their views of an index have ended"),
    ("tls/", "Arc", "rustls shares its settings between sessions, and they never change"),
    ("engine/table.rs", "OnceLock", "the table of commands is built once and never changes"),
];

fn assert_none(what: &str, found: &[String]) {
    assert!(found.is_empty(), "{what}:\n  {}", found.join("\n  "));
}

#[test]
fn sockets_executors_and_shared_state_stay_in_the_runtime() {
    let mut wrong = Vec::new();
    for source in sources().iter().filter(|source| source.folder() != "runtime") {
        for word in RUNTIME_ONLY {
            if EXCEPTIONS.iter().any(|(path, name, _)| source.path.starts_with(path) && name == word) {
                continue;
            }
            for line in lines_with(&source.code, word) {
                wrong.push(format!("src/{}:{line}: {word}", source.path));
            }
        }
    }
    assert_none("what only runtime/ may name", &wrong);
}

/// Where the state machines of the features are.
const MACHINES: &[&str] = &[
    "cluster/machine/",
    "cluster/migration/",
    "engine/key_locks/",
    "engine/key_moves/",
    "engine/migration/",
    "engine/relocation/",
    "persistence/aof/",
    "persistence/loading/",
    "persistence/snapshots/",
    "replication/",
];

#[test]
fn machines_use_no_file_thread_or_clock() {
    let (sources, mut wrong) = (sources(), Vec::new());
    for folder in MACHINES {
        assert!(sources.iter().any(|source| source.path.starts_with(folder)), "there is no {folder}");
    }
    for source in sources.iter().filter(|source| MACHINES.iter().any(|folder| source.path.starts_with(folder))) {
        // `File` may be named as a type.
        let code = source.code.replace("std::fs::File;", "");
        for word in ["fs", "File::open", "File::create", "thread", "Instant", "SystemTime", "Clock::read", "nanos"] {
            wrong.extend(lines_with(&code, word).iter().map(|line| format!("src/{}:{line}: {word}", source.path)));
        }
    }
    assert_none("what a state machine must not use", &wrong);
}

/// A thread that is started in another way inherits the one CPU of a pinned core.
#[test]
fn threads_are_started_in_one_place() {
    let starters = ["runtime/process/threads.rs", "runtime/core_threads.rs", "admin/threads.rs"];
    let may_start = |source: &Source| starters.contains(&source.path.as_str());
    let starts = |source: &Source| ["thread::Builder", "thread::spawn"].iter().any(|call| source.code.contains(call));
    let wrong = sources().into_iter().filter(|source| starts(source) && !may_start(source));
    assert_none("threads that `runtime::threads` does not start", &wrong.map(|source| source.path).collect::<Vec<_>>());
}

#[test]
fn unsafe_stands_in_named_files_with_its_reason() {
    let mut wrong = Vec::new();
    for source in sources() {
        let lines = lines_with(&source.code, "unsafe");
        let named = UNSAFE_FILES.contains(&source.path.as_str());
        if !named {
            wrong.extend(
                lines.iter().map(|line| format!("src/{}:{line}: unsafe in a file that is not named", source.path)),
            );
        } else if !lines.is_empty() {
            let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src").join(&source.path);
            let text = fs::read_to_string(root).expect("a source file");
            // A file that only declares unsafe functions states their conditions instead.
            if !text.contains("SAFETY:") && (source.code.contains("unsafe {") || !text.contains("# Safety")) {
                wrong.push(format!("src/{}: unsafe without a SAFETY: reason", source.path));
            }
        }
    }
    assert_none("unsafe", &wrong);
}

#[test]
fn every_module_says_what_it_is() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let wrong: Vec<String> = sources()
        .iter()
        .filter(|source| !fs::read_to_string(root.join(&source.path)).expect("a source file").starts_with("//! "))
        .map(|source| format!("src/{}", source.path))
        .collect();
    assert_none("files without a module doc on their first line", &wrong);
}

/// Whether code reads this setting: its field behind a configuration.
fn reads_setting(source: &Source, field: &str) -> bool {
    let code = &source.code;
    code.match_indices(&format!(".{field}")).any(|(at, found)| {
        let after = code[at + found.len()..].bytes().next();
        let owner = code[..at].trim_end();
        let is_config = ["config", "config()", "settings", "new", "old"].iter().any(|name| owner.ends_with(name));
        let is_whole = !after.is_some_and(|byte| is_word(byte) || byte == b'(');
        is_whole && (is_config || source.folder() == "config" && owner.ends_with("self"))
    })
}

/// Discovery reads these with CONFIG GET, from its own node and from the others.
const ASKED_BY_DISCOVERY: [&str; 2] = ["cluster-discovery-host", "cluster-discovery-leaving"];

#[test]
fn what_the_table_of_directives_says_of_their_effect_is_true() {
    let sources: Vec<Source> = sources().into_iter().filter(|source| source.path != "config/table.rs").collect();
    let mut wrong = Vec::new();
    for directive in DIRECTIVES {
        let is_read = ASKED_BY_DISCOVERY.contains(&directive.name)
            || sources.iter().any(|source| reads_setting(source, &directive.name.replace('-', "_")));
        match directive.applies {
            Applies::Now if !is_read => wrong.push(format!("{}: in effect, but nothing reads it", directive.name)),
            Applies::Later(_) | Applies::Never(_) if is_read => {
                wrong.push(format!("{}: without effect, but something reads it", directive.name));
            }
            _ => {}
        }
    }
    assert_none("directives", &wrong);
}

/// A name that no test has would leave out what it was meant to run.
#[test]
fn tests_with_other_numbers_of_cores_exist() {
    let table = fs::read_to_string("tests/cores.txt").expect("the table");
    for line in table.lines().filter(|line| !line.starts_with('#') && !line.is_empty()) {
        let name = line.split(' ').next().expect("a name").trim_end_matches("::");
        let path = Path::new("tests/blackbox").join(name.replace("::", "/"));
        // The last part may also be the beginning of a test's name.
        let module = path.parent().and_then(|module| fs::read_to_string(module.with_extension("rs")).ok());
        let test = format!("#[test]\nfn {}", name.rsplit("::").next().expect("a part"));
        let is_test = module.is_some_and(|source| source.contains(&test));
        assert!(path.is_dir() || path.with_extension("rs").is_file() || is_test, "tests/cores.txt: {line}");
    }
}

/// `tools/test` skips a row of any program, but `--variants` runs only these.
#[test]
fn slow_tests_belong_to_programs_that_the_variants_run() {
    let table = fs::read_to_string("tests/slow.txt").expect("the table");
    for line in table.lines().filter(|line| !line.starts_with('#') && !line.is_empty()) {
        let words: Vec<&str> = line.split_whitespace().collect();
        let is_run = matches!(words[..], ["blackbox" | "units" | "clusters" | "simulator", _]);
        assert!(is_run, "tests/slow.txt: {line}");
    }
}
