//! The Lua machine itself: its globals, the scripts and functions that it has compiled, and the jobs that it does.

use std::cell::Cell;
use std::ffi::CStr;
use std::rc::Rc;

use hashbrown::HashMap;
use mlua::chunk::ChunkMode;
use mlua::{Function, Lua, LuaOptions, RegistryKey, StdLib, Table, Value};

use super::api::{self, Context};
use super::digest::Digest;
use super::engine::{Demand, Edge, Supply};
use super::library::{FunctionFacts, Registered, Registry, key_of};
use super::memory::{self, Apart};
use super::reply::Stopped;
use super::running::{Callee, Exchange, Runner};
use super::watchdog::{Kill, Watchdog};
use super::{compiler, native, stdlib, values};
use crate::base::block_size::Counter;

/// After so many scripts the machine collects garbage for a while, rather than all of it at once some time.
const COLLECT_PERIOD: u32 = 50;
/// A smaller machine leaves that to Lua. Each time it would go through all that it has.
const COLLECT_FROM_BYTES: usize = 1 << 20;

/// What a machine can be asked to do.
pub enum Job {
    /// Compile a script and keep it under its digest.
    Compile { digest: Digest, code: Vec<u8> },
    /// Free a script that was compiled.
    Forget { digest: Digest },
    /// Run a script that was compiled.
    Run { digest: Digest, exchange: Box<Exchange> },
    /// Run the code of a library, which registers functions; they are kept under `generation`.
    Load { generation: u64, code: Vec<u8> },
    /// Forget what a library has registered.
    Unload { generation: u64 },
    /// Free all garbage.
    Collect,
    /// Take a short step of that. It ends with `Outcome::Done` at the end of a cycle.
    CollectSome,
    /// Call a function of a library.
    Call { generation: u64, function: Vec<u8>, exchange: Box<Exchange> },
}

/// How a job ended.
pub enum Outcome {
    /// Compiled, forgotten, unloaded or collected.
    Done,
    /// The cycle of the collector needs more steps.
    Collecting,
    /// The text of why code could not be compiled, or a library not be loaded.
    Failed(Vec<u8>),
    /// What a library has registered.
    Loaded(Vec<FunctionFacts>),
    /// What the script has returned, or the error that has ended it. `is_counted`: the error is one that a command was answered
    /// with, and in the books already.
    Reply { exchange: Box<Exchange>, failed: bool, is_counted: bool },
    /// The script has ended, but its reply is longer than its `ReplyFormat` allows.
    ReplyTooLong,
    /// The reply exceeds the answer to `Demand::ReplyBudget`, or the core has killed the script for its memory.
    OverBudget,
}

impl Outcome {
    /// The error reply with this line.
    fn error(line: &[u8], is_counted: bool) -> Outcome {
        let mut exchange = Box::<Exchange>::default();
        exchange.reply = values::error_reply(line);
        Outcome::Reply { exchange, failed: true, is_counted }
    }
}

/// Whatever Rust holds of the machine's values takes a place on one stack of 8000. So what there can be any number of stands in tables of
/// the machine or in its registry, and here is only what there is once.
pub(super) struct LuaState {
    lua: Lua,
    apart: Apart,
    context: Rc<Context>,
    /// Compiled scripts by their digests.
    scripts: HashMap<Digest, RegistryKey>,
    /// By generation a table with the functions of the library, by their names.
    libraries: Table,
    /// What scripts see, and what libraries do.
    script_env: Table,
    library_env: Table,
    /// Lets libraries see what they see while they are loaded, or all.
    switch_library: Function,
    runner: Runner,
    registry: Registry,
    runs_count: Cell<u32>,
}

impl LuaState {
    pub fn new(edge: Edge, seed: u32, counter: Counter) -> mlua::Result<LuaState> {
        let lua = Lua::new_with(StdLib::TABLE | StdLib::STRING | StdLib::MATH, LuaOptions::new())?;
        let watchdog = Rc::new(Watchdog::new(move |grown_bytes| match edge.ask(Demand::Tick { grown_bytes }) {
            Supply::Kill(text) => Some(text),
            _ => None,
        }));
        lua.set_app_data(watchdog.clone());
        let apart = Apart::new(&lua, counter, watchdog)?;
        let read_only = lua.create_table()?;
        stdlib::install(&apart, &read_only)?;
        let context = Rc::new(Context::new(edge, seed));
        let registry = Registry::default();
        let raw = api::functions(&lua, &context)?;
        let prelude = lua.load(include_str!("prelude.lua")).set_name("=prelude").set_mode(ChunkMode::Text);
        let (make_globals, make_library_globals, explain, settle_strings): (Function, Function, Function, Function) =
            prelude.call((raw, read_only))?;
        let extend_scripts = api::for_scripts(&lua)?;
        let extend_libraries = api::for_libraries(&lua, &registry)?;
        let (globals, script_env): (Table, Table) = make_globals.call(extend_scripts)?;
        let (library_env, switch_library): (Table, Function) = make_library_globals.call(extend_libraries)?;
        settle_strings.call::<()>(&script_env)?;
        // Whatever is compiled from now on finds nothing else, and nobody finds more by getfenv.
        lua.set_globals(script_env.clone())?;
        lua.gc_collect()?;
        let (runner, libraries) = (Runner::new(&lua, explain, globals)?, lua.create_table()?);
        Ok(LuaState {
            lua,
            apart,
            context,
            scripts: HashMap::new(),
            libraries,
            script_env,
            library_env,
            switch_library,
            runner,
            registry,
            runs_count: Cell::new(0),
        })
    }

    pub fn memory_bytes(&self) -> usize {
        self.lua.used_memory()
    }

    pub fn run(&mut self, job: Job) -> Outcome {
        let outcome = match job {
            Job::Compile { digest, code } => self.compile(digest, &code),
            Job::Forget { digest } => self.forget(digest),
            Job::Run { digest, exchange } => self.run_script(digest, exchange),
            Job::Load { generation, code } => self.load(generation, &code),
            Job::Unload { generation } => self.libraries.raw_set(generation, Value::Nil).map(|()| Outcome::Done),
            Job::Collect => self.lua.gc_collect().map(|()| Outcome::Done),
            Job::CollectSome => memory::collect_some(&self.lua)
                .map(|has_ended| if has_ended { Outcome::Done } else { Outcome::Collecting }),
            Job::Call { generation, function, exchange } => self.call(generation, &function, exchange),
        };
        // A script that does not compile, or a lack of memory.
        outcome.unwrap_or_else(|error| Outcome::Failed(native::text_of(&error)))
    }

    fn compile(&mut self, digest: Digest, code: &[u8]) -> mlua::Result<Outcome> {
        let function = self.chunk(code, c"@user_script", &self.script_env)?;
        self.scripts.insert(digest, self.lua.create_registry_value(function)?);
        Ok(Outcome::Done)
    }

    fn forget(&mut self, digest: Digest) -> mlua::Result<Outcome> {
        if let Some(script) = self.scripts.remove(&digest) {
            self.lua.remove_registry_value(script)?;
        }
        Ok(Outcome::Done)
    }

    fn chunk(&self, code: &[u8], name: &CStr, env: &Table) -> mlua::Result<Function> {
        let function = match self.apart.watch(|| compiler::compile(&self.apart, code, name)) {
            (_, Some(kill)) => return Err(mlua::Error::runtime(String::from_utf8_lossy(&kill.text))),
            (compiled, None) => compiled?,
        };
        function.set_environment(env.clone())?;
        Ok(function)
    }

    /// The script must have been compiled.
    fn run_script(&mut self, digest: Digest, exchange: Box<Exchange>) -> mlua::Result<Outcome> {
        match self.scripts.get(&digest) {
            Some(script) => self.execute(digest.as_bytes(), Callee::Script(script), exchange),
            None => Ok(Outcome::Failed(b"the script is not there".to_vec())),
        }
    }

    fn call(&mut self, generation: u64, name: &[u8], exchange: Box<Exchange>) -> mlua::Result<Outcome> {
        let library: Option<Table> = self.libraries.raw_get(generation)?;
        let function = library.map_or(Ok(None), |functions| functions.raw_get::<Option<Function>>(key_of(name)))?;
        let Some(function) = function else {
            return Ok(Outcome::Failed(b"the function is not there".to_vec()));
        };
        self.execute(name, Callee::Function(&function), exchange)
    }

    fn load(&mut self, generation: u64, code: &[u8]) -> mlua::Result<Outcome> {
        let failed = |prefix: &[u8], text: &[u8]| Ok(Outcome::Failed([prefix, text].concat()));
        let function = match self.chunk(code, c"@user_function", &self.library_env) {
            Ok(function) => function,
            Err(error) => return failed(b"Error compiling function: ", &native::text_of(&error)),
        };
        self.registry.begin(self.lua.create_table()?);
        self.context.is_loading.set(true);
        self.switch_library.call::<()>(true)?;
        let (ended, kill) =
            self.apart.watch(|| self.runner.run(&self.lua, Callee::Library(&function), &Exchange::default()));
        let result = ended.and_then(|ended| Ok((ended.has_returned, ended.value()?)));
        self.context.is_loading.set(false);
        self.switch_library.call::<()>(false)?;
        let Registered { facts, functions } = self.registry.end();
        match kill.map_or_else(|| result.map_err(|error| native::text_of(&error)), |kill| Err(kill.text)) {
            Err(text) => failed(b"Error registering functions: ERR ", &text),
            Ok((false, problem)) => failed(b"Error registering functions: ", &api::error_line(&self.lua, &problem)?.0),
            Ok(_) if facts.is_empty() => Ok(Outcome::Failed(b"No functions registered".to_vec())),
            Ok(_) => self.libraries.raw_set(generation, functions).map(|()| Outcome::Loaded(facts)),
        }
    }

    /// Calls a script or function, and makes a reply of what comes back. `name` is for error messages.
    fn execute(&self, name: &[u8], callee: Callee<'_>, exchange: Box<Exchange>) -> mlua::Result<Outcome> {
        self.context.begin_run();
        let (outcome, kill) = self.apart.watch(|| self.call_and_reply(name, callee, exchange));
        self.runs_count.set(self.runs_count.get().wrapping_add(1));
        if self.runs_count.get().is_multiple_of(COLLECT_PERIOD) && self.memory_bytes() >= COLLECT_FROM_BYTES {
            memory::collect_some(&self.lua)?;
        }
        let Some(Kill { text, position }) = kill else { return outcome };
        let mut line = [b"ERR ", &*text].concat();
        if let Some(position) = position {
            api::append_position(&mut line, name, &position.source, position.line.to_string().as_bytes());
        }
        Ok(Outcome::error(&line, false))
    }

    /// The outcome has no meaning if the script was killed.
    #[inline]
    fn call_and_reply(&self, name: &[u8], callee: Callee<'_>, mut exchange: Box<Exchange>) -> mlua::Result<Outcome> {
        let ended = self.runner.run(&self.lua, callee, &exchange)?;
        if ended.has_returned {
            match ended.reply(self.apart.watchdog(), &self.context, &mut exchange) {
                Ok(()) => {}
                Err(Stopped::OverBudget) => return Ok(Outcome::OverBudget),
                Err(Stopped::TooLong | Stopped::Killed) => return Ok(Outcome::ReplyTooLong),
            }
            let first = exchange.reply.as_slice().or_else(|| exchange.reply.slices(1).next());
            let failed = first.is_some_and(|bytes| bytes.starts_with(b"-"));
            let is_counted = failed && api::error_line(&self.lua, &ended.value()?)?.1;
            return Ok(Outcome::Reply { exchange, failed, is_counted });
        }
        let value = ended.value()?;
        let (mut line, is_counted) = api::error_line(&self.lua, &value)?;
        api::add_position(&self.lua, &mut line, &value, name)?;
        Ok(Outcome::error(&line, is_counted))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resp::{ArgsBuf, Reply, RespVersion};
    use crate::script::{Engine, ReplyFormat};

    fn format(version: RespVersion) -> ReplyFormat {
        ReplyFormat { version, bytes_max: None }
    }

    /// Does a job on an engine whose commands answer how many words they had, and returns what it came to.
    fn run(engine: &mut Engine, job: Job) -> Outcome {
        let mut supply = Supply::Start(job);
        loop {
            supply = match engine.resume(supply) {
                Demand::Done { outcome, .. } => return outcome,
                Demand::Call(mut command) => {
                    Reply::new(&mut command.reply, command.version).integer(command.args.as_args().len() as i64);
                    Supply::Reply(command)
                }
                _ => Supply::GoOn,
            };
        }
    }

    fn reply(engine: &mut Engine, digest: &str, argv: Vec<Vec<u8>>) -> String {
        let exchange = Exchange::new(&argv.iter().collect::<ArgsBuf>().as_args(), 0, format(RespVersion::V3), None);
        let job = Job::Run { digest: Digest::of(digest.as_bytes()), exchange };
        let Outcome::Reply { exchange, .. } = run(engine, job) else { panic!("a script that is there has a reply") };
        String::from_utf8(exchange.reply.to_vec()).unwrap()
    }

    fn compile(engine: &mut Engine, digest: &str, code: &str) {
        let job = Job::Compile { digest: Digest::of(digest.as_bytes()), code: code.as_bytes().to_vec() };
        assert!(matches!(run(engine, job), Outcome::Done), "{code}");
    }

    #[test]
    fn scripts_take_no_room_from_each_other_nor_from_their_arguments() {
        let engine = &mut Engine::new(1, |_| 0).unwrap();
        compile(engine, "all", "return redis.call('rpush', 'key', unpack(ARGV))");
        compile(engine, "caught", "return redis.pcall('rpush', unpack(ARGV))");
        let argv = || vec![b"x".to_vec(); 7999];
        for count in [0, 9000] {
            (0..count).for_each(|number| compile(engine, &number.to_string(), &format!("return {number}")));
            assert_eq!(reply(engine, "all", argv()), ":8001\r\n", "beside {count} scripts");
            assert_eq!(reply(engine, "caught", argv()), ":8000\r\n", "beside {count} scripts");
        }
        assert_eq!(reply(engine, "0", Vec::new()), ":0\r\n");
        assert_eq!(reply(engine, "8999", Vec::new()), ":8999\r\n");
    }

    #[test]
    fn a_reply_has_any_number_of_pairs_and_members() {
        let engine = &mut Engine::new(1, |_| 0).unwrap();
        let fill = "local all = {} for number = 1, 9000 do all['n' .. number] = 'v' .. number end return";
        compile(engine, "map", &format!("{fill} {{map = all}}"));
        compile(engine, "set", &format!("{fill} {{set = all}}"));
        assert!(reply(engine, "map", Vec::new()).starts_with("%9000\r\n$"));
        assert!(reply(engine, "set", Vec::new()).starts_with("~9000\r\n$"));
    }

    #[test]
    fn a_library_has_any_number_of_functions() {
        let engine = &mut Engine::new(1, |_| 0).unwrap();
        let code = "for number = 1, 9000 do
            redis.register_function('F' .. number, function() return number end)
        end";
        let Outcome::Loaded(facts) = run(engine, Job::Load { generation: 1, code: code.into() }) else {
            panic!("the library is right")
        };
        assert_eq!(facts.len(), 9000);
        let job = Job::Call { generation: 1, function: b"F8999".to_vec(), exchange: Box::default() };
        let Outcome::Reply { exchange, .. } = run(engine, job) else { panic!("the function is there") };
        assert_eq!(exchange.reply.to_vec(), b":8999\r\n");
    }
}
