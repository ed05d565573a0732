//! The checks for the parsers that scripts reach: JSON, MessagePack, `struct`, patterns, and Lua source itself.
//!
//! All run on the engine that a node uses. The checks of the libraries are the scripts in `lua/`.

use std::cell::RefCell;

use mlua::{Function, Lua, LuaString};
use slotcore::commands::ROWS;
use slotcore::engine::keys::key_indexes;
use slotcore::engine::scripts::reach::Reach;
use slotcore::engine::table;
use slotcore::resp::{Args, ArgsBuf, Reply, RespVersion};
use slotcore::script::tokens::{Token, tokens};
use slotcore::script::{Demand, Digest, Engine, Exchange, Job, Outcome, ReplyFormat, Shebang, Supply};

const FORMAT: ReplyFormat = ReplyFormat { version: RespVersion::V2, bytes_max: Some(1 << 20) };
const KILLED: &[u8] = b"killed by the check";

fn new_engine() -> Engine {
    Engine::new(1, |_| 0).expect("there is room for a stack")
}

/// Runs a job to its end, or kills it at tick `ticks_max`. `on_call` sees each command, and each is answered with 1.
fn run(engine: &mut Engine, job: Job, ticks_max: usize, on_call: &dyn Fn(&Args<'_>)) -> Outcome {
    let mut supply = Supply::Start(job);
    let mut ticks_count = 0;
    loop {
        let demand = engine.resume(supply);
        assert!(ticks_count < ticks_max || matches!(demand, Demand::Done { .. }), "the script goes on after the kill");
        supply = match demand {
            Demand::Done { outcome, .. } => return outcome,
            Demand::Tick { .. } => {
                ticks_count += 1;
                if ticks_count == ticks_max { Supply::Kill(KILLED.to_vec()) } else { Supply::GoOn }
            }
            Demand::Call(mut command) => {
                on_call(&command.args.as_args());
                Reply::new(&mut command.reply, command.version).integer(1);
                Supply::Reply(command)
            }
            Demand::Check(_) => Supply::Flag(true),
            Demand::Log { .. } | Demand::ReplyBudget => Supply::GoOn,
        };
    }
}

// ---- libraries -------------------------------------------------------------------------------------------------

/// A script of `lua/`, compiled on an engine of its own.
struct Script {
    engine: RefCell<Engine>,
    digest: Digest,
}

impl Script {
    fn new(code: &str) -> Script {
        let mut engine = new_engine();
        let digest = Digest::of(code.as_bytes());
        if let Outcome::Failed(text) = run(&mut engine, Job::Compile { digest, code: code.into() }, usize::MAX, &|_| ())
        {
            panic!("{}", text.escape_ascii());
        }
        Script { engine: RefCell::new(engine), digest }
    }

    /// Returns the reply in RESP2, or `None` if the script was killed. Panics if the script raises an error.
    fn call(&self, argv: &[&[u8]], ticks_max: usize) -> Option<Vec<u8>> {
        let exchange = Exchange::new(&argv.iter().collect::<ArgsBuf>().as_args(), 0, FORMAT, None);
        let job = Job::Run { digest: self.digest, exchange };
        let Outcome::Reply { exchange, failed, .. } = run(&mut self.engine.borrow_mut(), job, ticks_max, &|_| ())
        else {
            panic!("the script has no reply")
        };
        let reply = exchange.reply.to_vec();
        let was_killed = reply.strip_prefix(b"-ERR ").is_some_and(|text| text.starts_with(KILLED));
        assert!(!failed || was_killed, "{}", reply.escape_ascii());
        (!was_killed).then_some(reply)
    }
}

/// One byte of settings, then a document for `cjson.decode`.
pub fn lua_json(data: &[u8]) {
    thread_local!(static SCRIPT: Script = Script::new(include_str!("lua/json.lua")));
    let Some((settings, text)) = data.split_at_checked(1) else { return };
    SCRIPT.with(|script| script.call(&[settings, text], usize::MAX));
}

/// The argument of `cmsgpack.unpack`.
pub fn lua_msgpack(data: &[u8]) {
    thread_local!(static SCRIPT: Script = Script::new(include_str!("lua/msgpack.lua")));
    SCRIPT.with(|script| script.call(&[data], usize::MAX));
}

/// A format of `struct`, a NUL, and the bytes to unpack.
pub fn lua_struct(data: &[u8]) {
    thread_local!(static SCRIPT: Script = Script::new(include_str!("lua/struct.lua")));
    SCRIPT.with(|script| script.call(&fields::<2>(data, 0), usize::MAX));
}

/// A pattern, a replacement, a number and a subject, one in a line. Our string functions must answer as Lua's own do.
pub fn lua_patterns(data: &[u8]) {
    /// Lua's own matcher recurses without a limit, and the thread of a test has a small stack.
    const INPUT_BYTES_MAX: usize = 512;
    /// A tick comes after 1000 instructions, or 100,000 steps of a match.
    const TICKS_MAX: usize = 4;
    const CODE: &str = include_str!("lua/patterns.lua");
    thread_local! {
        static OURS: Script = Script::new(CODE);
        static STOCK: (Lua, Function) = {
            let lua = Lua::new();
            let function = lua.load(CODE).set_name("@user_script").into_function().expect("the script compiles");
            (lua, function)
        };
    }
    let argv = fields::<4>(&data[..data.len().min(INPUT_BYTES_MAX)], b'\n');
    // A match can take exponential time, and Lua's own matcher cannot be stopped.
    let Some(ours) = OURS.with(|script| script.call(&argv, TICKS_MAX)) else { return };
    let stock = STOCK.with(|(lua, function)| {
        let argv = argv.map(|bytes| lua.create_string(bytes).expect("a string"));
        lua.globals().set("ARGV", argv).expect("a global");
        function.call::<LuaString>(()).expect("the script catches all errors").as_bytes().to_vec()
    });
    let stock = [format!("${}\r\n", stock.len()).as_bytes(), &stock, b"\r\n"].concat();
    assert!(ours == stock, "ours: {}\nLua's: {}", ours.escape_ascii(), stock.escape_ascii());
}

/// Splits `data` into `N` fields. The last one takes the rest, and missing ones are empty.
fn fields<const N: usize>(data: &[u8], separator: u8) -> [&[u8]; N] {
    let mut parts = data.splitn(N, |byte| *byte == separator);
    std::array::from_fn(|_| parts.next().unwrap_or_default())
}

// ---- source ----------------------------------------------------------------------------------------------------

/// Each large string brings a tick. With a few more ticks, a loop around `..` would take gigabytes.
const SOURCE_TICKS_MAX: usize = 1;
const KEYS: [&[u8]; 2] = [b"first", b"second"];
const ARGV: [&[u8]; 3] = [b"other", b"get", b"1"];

/// The argument of `EVAL` or of `FUNCTION LOAD`. When it runs, it uses no more keys than `Reach` has proven.
pub fn lua_source(data: &[u8]) {
    thread_local!(static ENGINE: RefCell<Engine> = RefCell::new(new_engine()));
    ROWS.build_table_once();
    // One call of `string.rep` may take a gigabyte, which libFuzzer would report as a fault.
    if tokens(data).any(|token| matches!(token, Token::Word(b"rep") | Token::Text(b"rep"))) {
        return;
    }
    ENGINE.with_borrow_mut(|engine| {
        if let Ok(shebang) = Shebang::of_script(data) {
            check_script(engine, &data[shebang.length_bytes..]);
        }
        if let Ok((_, start)) = Shebang::of_library(data) {
            check_library(engine, &data[start..]);
        }
    });
}

fn check_script(engine: &mut Engine, code: &[u8]) {
    let reach = Reach::of_script(code);
    let digest = Digest::of(code);
    run(engine, Job::Compile { digest, code: code.to_vec() }, SOURCE_TICKS_MAX, &|_| ());
    let job = Job::Run { digest, exchange: exchange(KEYS) };
    run(engine, job, SOURCE_TICKS_MAX, &|args| assert_within(reach, KEYS, args));
    run(engine, Job::Forget { digest }, usize::MAX, &|_| ());
}

fn check_library(engine: &mut Engine, code: &[u8]) {
    let job = Job::Load { generation: 1, code: code.to_vec() };
    let loaded = run(engine, job, SOURCE_TICKS_MAX, &|_| panic!("a library calls a command while it loads"));
    let Outcome::Loaded(functions) = loaded else { return };
    let reaches = Reach::of_functions(code, &functions);
    // The second round has other keys, so that a key kept from an earlier call is noticed.
    for keys in [KEYS, [b"third", b"fourth"]] {
        for (facts, reach) in functions.iter().zip(&reaches) {
            let job = Job::Call { generation: 1, function: facts.name.clone(), exchange: exchange(keys) };
            run(engine, job, SOURCE_TICKS_MAX, &|args| assert_within(*reach, keys, args));
        }
    }
    run(engine, Job::Unload { generation: 1 }, usize::MAX, &|_| ());
}

fn exchange(keys: [&[u8]; 2]) -> Box<Exchange> {
    Exchange::new(&keys.into_iter().chain(ARGV).collect::<ArgsBuf>().as_args(), keys.len(), FORMAT, None)
}

/// Panics if the command `args` uses more than `reach` allows with these `declared` keys.
fn assert_within(reach: Reach, declared: [&[u8]; 2], args: &Args<'_>) {
    let Some(spec) = table::table().find_request(args).map(|command| command.spec()) else { return };
    if reach == Reach::WholeNode || !spec.arity.accepts(args.len()) {
        return;
    }
    let is_about_node = ["scan", "keys", "dbsize", "randomkey", "flushall", "flushdb"].contains(&spec.name);
    assert!(!is_about_node, "{reach:?}, but the script calls {}", spec.name);
    for index in key_indexes(spec, args).unwrap_or_default() {
        let key = &args[index];
        let is_allowed = match reach {
            Reach::DeclaredKeys => declared.contains(&key),
            Reach::ExtendedKeys => declared.iter().any(|start| key.starts_with(start)),
            Reach::AnyKey | Reach::WholeNode => true,
        };
        assert!(is_allowed, "{reach:?}, but the script calls {} with the key {}", spec.name, key.escape_ascii());
    }
}
