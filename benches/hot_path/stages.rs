//! The stages of a request and of a script on one core, without a network: time and allocations per request.
//!
//! `cargo bench -F criterion --bench hot_path -- stages`.

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::hint::black_box;

use criterion::Criterion;
use slotcore::acl::{DEFAULT_USER, User, Users};
use slotcore::base::core_id::CoreId;
use slotcore::commands::ROWS;
use slotcore::config::Config;
use slotcore::engine::call::{Call, NO_DESCRIPTOR};
use slotcore::engine::client::{Client, Endpoint};
use slotcore::engine::core::Core;
use slotcore::engine::execute;
use slotcore::engine::gate::{self, fast_path::FastPath, late};
use slotcore::engine::table::table;
use slotcore::keyspace::Key;
use slotcore::resp::{ArgsBuf, Lookahead, Reply, ReplyBuffer, RequestParser, RespVersion, write_request};
use slotcore::runtime::detached_core;
use slotcore::runtime::process::allocator::CountingAllocator;

use super::LIMITS;

const KEY: &str = "key:000000000042";
const VALUE: &str = "value:0000000042";
/// Runs of a stage over which its allocations are counted.
const COUNTED_RUNS: u32 = 10_000;

/// Each script does one thing more than the one before, except for the last, which is what job queues do.
const SCRIPTS: [(&str, &[&str]); 4] = [
    ("nothing", &["return 1", "0"]),
    ("inputs", &["return 1", "1", "counter", VALUE]),
    ("one_call", &["return redis.call('INCR', KEYS[1])", "1", "counter", VALUE]),
    (
        "job",
        &[
            "local job = cjson.decode(ARGV[1]) job.tries = redis.call('HINCRBY', KEYS[1], 'tries', 1) \
             redis.call('HSET', KEYS[1], 'data', cjson.encode(job)) return redis.call('HGETALL', KEYS[1])",
            "1",
            "job",
            r#"{"name":"mail","to":["someone@example.org"],"options":{"delay":0,"attempts":3}}"#,
        ],
    ),
];

thread_local! {
    static ALLOCATIONS: Cell<u32> = const { Cell::new(0) };
}

/// The program's allocator, with a count of its calls.
struct Tally;

#[global_allocator]
static TALLY: Tally = Tally;

// SAFETY: every call is passed on unchanged.
unsafe impl GlobalAlloc for Tally {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        ALLOCATIONS.set(ALLOCATIONS.get().wrapping_add(1));
        // SAFETY: as above.
        unsafe { CountingAllocator.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        // SAFETY: as above.
        unsafe { CountingAllocator.dealloc(pointer, layout) }
    }

    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        ALLOCATIONS.set(ALLOCATIONS.get().wrapping_add(1));
        // SAFETY: as above.
        unsafe { CountingAllocator.realloc(pointer, layout, new_size) }
    }
}

/// Times a stage. If it is among those that were asked for, also prints its allocations.
fn measure<R>(criterion: &mut Criterion, name: &str, mut stage: impl FnMut() -> R) {
    let (name, mut has_run) = (format!("stages/{name}"), false);
    criterion.bench_function(&name, |bench| {
        has_run = true;
        bench.iter(&mut stage);
    });
    if has_run {
        ALLOCATIONS.set(0);
        (0..COUNTED_RUNS).for_each(|_| _ = black_box(stage()));
        println!("{name}: {:.2} allocations\n", f64::from(ALLOCATIONS.get()) / f64::from(COUNTED_RUNS));
    }
}

/// A core with one client, at index 0.
fn core_with_client() -> Core {
    let config = Config::default();
    ROWS.build_table(&config).expect("no command is renamed");
    let mut core = detached_core(config, Users::from([(DEFAULT_USER.to_vec(), User::unrestricted(b""))]));
    let nowhere = || Endpoint::Unix(String::new());
    let client = Client::new(1, 0, NO_DESCRIPTOR, nowhere(), nowhere(), core.time.clock.monotonic());
    core.clients.insert(Client { authenticated: true, ..client });
    core
}

fn call_of<'a>(core: &Core, words: &'a ArgsBuf) -> Call<'a> {
    let args = words.as_args();
    let command = table().find(&args[0]).expect("a command");
    Call { command, caller: core.clients[0].caller(CoreId::FIRST), slot: None, args }
}

/// Measures a handler with all that `execute` does around it.
fn measure_handler(criterion: &mut Criterion, core: &mut Core, name: &str, words: &[&str]) {
    let (words, mut output) = (words.iter().collect::<ArgsBuf>(), ReplyBuffer::new());
    let call = call_of(core, &words);
    execute::run(core, &call, &mut output);
    assert!(!output.to_vec().starts_with(b"-"), "{}", output.to_vec().escape_ascii());
    measure(criterion, name, || {
        output.clear();
        execute::run(core, black_box(&call), &mut output);
        // A pause of the bench looks like a slow command.
        core.effects.clear();
    });
}

pub fn all(criterion: &mut Criterion) {
    let core = &mut core_with_client();
    let get: ArgsBuf = ["GET", KEY].into_iter().collect();
    core.keyspace.write(0, Key::new(KEY.as_bytes())).set_string(VALUE.as_bytes());

    let (mut bytes, mut parser, mut ahead) = (Vec::new(), RequestParser::new(), Lookahead::default());
    write_request(&mut bytes, get.as_args().iter());
    measure(criterion, "request/parse", || ahead.fill(&mut parser, black_box(&bytes), &mut 0, &LIMITS, 1));
    measure(criterion, "request/gate", || gate::check(core, 0, black_box(&get.as_args())));
    let mut fast = FastPath::of(core, 0, true).expect("an ordinary client");
    measure(criterion, "request/pass", || fast.admit(core, black_box(get.as_args()), None, |_| true).is_some());
    let call = call_of(core, &get);
    measure(criterion, "request/door", || late::judge_call(core, black_box(&call)));
    measure(criterion, "request/look_up", || core.keyspace.read(0, Key::new(black_box(KEY.as_bytes()))).is_some());
    let mut output = ReplyBuffer::new();
    measure(criterion, "request/reply", || {
        output.clear();
        Reply::new(&mut output, RespVersion::V2).bulk(black_box(VALUE.as_bytes()));
    });
    measure_handler(criterion, core, "request/handler_get", &["GET", KEY]);
    measure_handler(criterion, core, "request/handler_set", &["SET", KEY, VALUE]);
    for (name, words) in SCRIPTS {
        measure_handler(criterion, core, &format!("script/{name}"), &[&["EVAL"], words].concat());
    }
}
