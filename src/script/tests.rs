//! Scripts that try to end the process, to outlast a kill, or to reach the scripts of other users.

use super::{Demand, Digest, Engine, Exchange, Job, Outcome, ReplyFormat, Supply};
use crate::resp::{ArgsBuf, Reply, RespVersion};

/// Makes `sparse`, a table with 30 elements and a length of 2^29.
const SPARSE: &str = "local fields = '' for n = 29, 0, -1 do fields = fields .. '[2^' .. n .. '] = 1,' end \
    local sparse = loadstring('return {' .. fields .. '}')() assert(#sparse == 2^29)";

struct Bench {
    engine: Engine,
    /// How many ticks the last job had.
    ticks_count: usize,
    reply_bytes_max: Option<usize>,
}

impl Bench {
    fn new() -> Bench {
        Bench { engine: Engine::new(1, |_| 0).unwrap(), ticks_count: 0, reply_bytes_max: None }
    }

    /// Does a job, and kills it at the tick with this number. Commands answer 1.
    fn run(&mut self, job: Job, kill_at: usize) -> String {
        let mut supply = Supply::Start(job);
        self.ticks_count = 0;
        loop {
            supply = match self.engine.resume(supply) {
                Demand::Done { outcome: Outcome::Reply { exchange, .. }, .. } => {
                    return String::from_utf8_lossy(&exchange.reply.to_vec()).trim_end().to_owned();
                }
                Demand::Done { outcome: Outcome::Failed(text), .. } => return String::from_utf8(text).unwrap(),
                Demand::Done { outcome: Outcome::ReplyTooLong, .. } => return "too long".to_owned(),
                Demand::Done { .. } => return "done".to_owned(),
                _ if self.ticks_count >= kill_at => panic!("the script goes on after the kill"),
                Demand::Tick { .. } => {
                    self.ticks_count += 1;
                    if self.ticks_count == kill_at { Supply::Kill(b"killed".to_vec()) } else { Supply::GoOn }
                }
                Demand::Call(mut command) => {
                    Reply::new(&mut command.reply, command.version).integer(1);
                    Supply::Reply(command)
                }
                Demand::Check(_) | Demand::Log { .. } | Demand::ReplyBudget => Supply::GoOn,
            };
        }
    }

    fn eval_until(&mut self, code: &str, kill_at: usize) -> String {
        let digest = Digest::of(code.as_bytes());
        assert_eq!(self.run(Job::Compile { digest, code: code.into() }, usize::MAX), "done", "{code}");
        let format = ReplyFormat { version: RespVersion::V2, bytes_max: self.reply_bytes_max };
        let exchange = Exchange::new(&ArgsBuf::default().as_args(), 0, format, None);
        self.run(Job::Run { digest, exchange }, kill_at)
    }

    fn eval(&mut self, code: &str) -> String {
        self.eval_until(code, usize::MAX)
    }

    /// Each script's reply must contain its text.
    fn check(&mut self, rows: &[(&str, &str)]) {
        for (code, expected) in rows {
            let reply = self.eval(code);
            assert!(reply.contains(expected), "{code}: {reply:.300}");
        }
    }
}

#[test]
fn functions_without_a_result_return_nothing() {
    let calls = ["redis.log(0, 'x')", "redis.setresp(2)", "redis.set_repl(3)", "math.randomseed(1)", "redis.debug(1)"];
    let mut bench = Bench::new();
    calls.iter().for_each(|call| bench.check(&[(&format!("return select('#', {call})"), ":0")]));
}

/// A script that has no ticks hangs this test.
#[test]
fn every_endless_script_ticks_and_ends_at_the_kill() {
    let mut bench = Bench::new();
    for code in [
        "while true do end",
        "while true do pcall(function() while true do redis.call('ping') end end) end",
        "local function retry() while true do pcall(retry) end end retry()",
        "local function deep() return 1 + deep() end while true do xpcall(deep, function() while true do end end) end",
        "local function spin() while true do end end while true do xpcall(spin, spin) end",
        "local function spin() while true do xpcall(spin, spin) end end spin()",
        "loadstring('while true do pcall(loadstring(\"while true do end\", \"=prelude\")) end', '=prelude')()",
        "pcall(error, setmetatable({}, {__index = function() while true do end end}))",
        "while true do pcall(tostring, setmetatable({}, {__tostring = function() while true do end end})) end",
        "load(function() return ' ' end)",
        // The handler is called for an overflow in the collector's call of a finalizer, while Lua allows no hooks.
        "local function descend(depth)
            if depth > 0 then return (('a'):gsub('a', function() descend(depth - 1) end)) end
            while true do local _ = {nil, nil, nil, nil, nil, nil, nil, nil} end
        end
        pcall(cmsgpack.pack) xpcall(function() descend(197) end, function() while true do end end)",
        // No coroutine runs more than a few instructions.
        "local function f(n) if n > 0 then coroutine.wrap(f)(n - 1) coroutine.wrap(f)(n - 1) end end f(60)",
        "local function f() while true do coroutine.resume(coroutine.create(f)) end end f()",
        "local f = coroutine.wrap(function() while true do coroutine.yield() end end) while true do pcall(f) end",
        "return ('a'):rep(99):find(('a*'):rep(30) .. 'b')",
        "return ('a'):rep(99):match(('a-'):rep(30) .. 'b')",
        "return ('a'):rep(99):gsub(('a?'):rep(60) .. 'b', '')",
        "while true do pcall(('a'):rep(99):gmatch(('.*'):rep(30) .. 'b')) end",
        "return ('('):rep(1e6):find('%b()')",
        "return ('a'):rep(1e5):gsub('', ('%1'):rep(1e5))",
        "return ('a'):rep(1e6):gsub('.', string.len)",
        "local s, t = (' '):rep(2^24) .. '1', {} for i = 1, 7000 do t[i] = s end return math.max(unpack(t))",
        "local s, t = (' '):rep(2^24) .. '1', {} for i = 1, 7000 do t[i] = s end return bit.bor(unpack(t))",
        "table.insert({}, -2^31, 1)",
        "table.remove(sparse, 1)",
        "table.sort(sparse, rawequal)",
        "table.foreachi(sparse, math.randomseed)",
        "local t = {('9'):rep(7000):byte(1, -1)} table.sort(t) table.sort(t)",
        "loadstring('local x if x then ' .. ('elseif x then '):rep(1e6) .. 'end')",
        "local t = {} for i = 1, 60 do t = {t, t} end return t",
        "local t = {} for i = 1, 60 do t = {map = {[t] = t}} end return t",
        "local t = {} for i = 1, 60 do t = {t, t} end pcall(cjson.encode, t)",
        "local t = {} for i = 1, 15 do t = {t, t, t, t} end pcall(cmsgpack.pack, t)",
        "cjson.decode('[' .. ('1,'):rep(1e6) .. '1]')",
        "cmsgpack.unpack('\\221\\0\\16\\0\\0' .. ('\\1'):rep(2^20))",
    ] {
        for kill_at in [60, 97].into_iter().take(crate::base::assertions::repetitions(2) as usize) {
            let reply = bench.eval_until(&format!("{SPARSE} {code}"), kill_at);
            assert!(reply.starts_with("-ERR killed"), "{code}: {reply:.300}");
        }
        assert_eq!(bench.eval("return select(2, pcall(redis.call, 'ping'))"), ":1", "after {code}");
    }
}

#[test]
fn a_kill_names_the_line_of_the_script() {
    let reply = Bench::new().eval_until("\n\nwhile true do pcall(type, 1) end", 5);
    assert!(reply.starts_with("-ERR killed script: ") && reply.ends_with(", on @user_script:3."), "{reply}");
}

#[test]
fn the_code_of_a_library_and_the_compiler_can_be_killed() {
    let mut bench = Bench::new();
    for code in ["while true do end", "('a'):rep(99):find(('a*'):rep(30) .. 'b')"] {
        let reply = bench.run(Job::Load { generation: 1, code: code.into() }, 5);
        assert_eq!(reply, "Error registering functions: ERR killed");
    }
    let code = format!("local x if x then {}end", "elseif x then ".repeat(1_000_000)).into_bytes();
    assert_eq!(bench.run(Job::Compile { digest: Digest::of(b""), code: code.clone() }, 5), "killed");
    assert_eq!(bench.run(Job::Load { generation: 1, code }, 5), "Error compiling function: killed");
    assert_eq!(bench.eval("return 1"), ":1");
}

#[test]
fn instructions_that_can_take_long_tick_more_often() {
    let mut bench = Bench::new();
    let mut ticks_of = |code: &str| {
        assert_eq!(bench.eval(code), "$-1");
        bench.ticks_count
    };
    let count = "for i = 1, 100000 do end";
    assert!(ticks_of(&format!("local s = ('x'):rep(2^24) {count}")) > 1000);
    assert!(ticks_of(&format!("collectgarbage() {count}")) < 110, "the long string is gone");
    assert!(ticks_of("local s = ('x'):rep(2^18) for i = 1, 50 do local _ = s .. i end") >= 50);
    assert!(ticks_of("for i = 1, 50 do collectgarbage() end") >= 50);
    assert!(ticks_of("for i = 1, 50 do redis.pcall({}) end") >= 50);
}

#[test]
fn a_reply_stops_at_the_output_limit() {
    let mut bench = Bench { reply_bytes_max: Some(1 << 20), ..Bench::new() };
    for leaf in ["1", "('x'):rep(2^19)", "{ok = ('x'):rep(2^19)}", "{}", "{set = {a = 1}}"] {
        assert_eq!(bench.eval(&format!("local t = {leaf} for i = 1, 60 do t = {{t, t}} end return t")), "too long");
    }
    assert_eq!(bench.eval("return ('x'):rep(2^21)"), "too long");
    assert!(bench.eval("return {('x'):rep(2^19)}").starts_with("*1\r\n$524288\r\n"));
}

#[test]
fn protected_calls_return_no_more_values_than_their_function() {
    let mut bench = Bench::new();
    for (body, count) in [("", 1), ("return nil", 2), ("return 1, nil, nil", 4), ("error()", 2)] {
        for call in ["pcall(f)", "xpcall(f, tostring)", "coroutine.resume(coroutine.create(f))"] {
            let code = format!("local function f() {body} end return select('#', {call})");
            assert_eq!(bench.eval(&code), format!(":{count}"), "{code}");
        }
    }
    let code = "return select('#', coroutine.resume(coroutine.create(function() coroutine.yield() end)))";
    assert_eq!(bench.eval(code), ":1");
}

#[test]
fn extreme_numbers_give_an_error_or_the_right_value() {
    Bench::new().check(&[
        // CVE-2025-46817
        ("return {unpack({1, 2, 3}, 0, 2^31 - 1)}", "too many results to unpack"),
        ("return {unpack({1, 2, 3}, -2^31, 2^31 - 1)}", "too many results to unpack"),
        ("return {unpack({1, 2, 3}, -2^31, 1)}", "too many results to unpack"),
        ("return unpack({[2^31 - 1] = 7}, 2^31 - 1, 2^31 - 1)", ":7"),
        ("return unpack({1, [-2^31] = 7}, -2^31, -2^31)", ":7"),
        ("return table.concat({[2^31 - 2] = 'a', [2^31 - 1] = 'b'}, '-', 2^31 - 2, 2^31 - 1)", "a-b"),
        ("local t = {} table.insert(t, 2^31 - 1, 7) return t[2^31 - 1]", ":7"),
        ("return select(-2^31, 1)", "index out of range"),
        ("return ('abc'):byte(-2^63, 2^62)", ":97"),
        ("return ('x'):rep(9000):byte(1, -1)", "string slice too long"),
        ("return ('abc'):find('b', -2^63)", ":2"),
        ("return #(''):rep(2^31 - 1)", ":0"),
        ("return #('%99.99f'):format(-1e308)", ":410"),
        // CVE-2024-31449
        ("return bit.tohex(65535, -2^31)", "0000FFFF"),
        // CVE-2015-8080, CVE-2020-14147, CVE-2018-11219
        ("return struct.pack('>I2147483648', '10')", "integral size overflow"),
        ("return struct.unpack('c2147483647', 'a', 2^31)", "data string too short"),
        ("return struct.unpack('b', 'a', -2^31)", "data string too short"),
        // CVE-2022-24834
        ("return cmsgpack.unpack('\\219\\255\\255\\255\\255a')", "Missing bytes"),
        ("return cmsgpack.unpack('\\221\\255\\255\\255\\255a')", "Missing bytes"),
    ]);
}

#[test]
fn huge_strings_are_refused_before_they_take_memory() {
    let mut bench = Bench::new();
    let many = "local s, t = ('x'):rep(2^24), {} for i = 1, 4000 do t[i] = s end";
    for code in [
        // CVE-2025-46819 needs code of 2 GiB.
        "return ('='):rep(2^31 - 1)",
        "return s:rep(2^31 - 1)",
        "return table.concat(t)",
        "return table.concat({(' '):rep(4000):byte(1, -1)}, s)",
        "return ('%s'):rep(4000):format(unpack(t))",
        "redis.log(redis.LOG_DEBUG, unpack(t))",
        "return loadstring('local s = ... return s' .. ('..s'):rep(149))(s .. s)",
    ] {
        let reply = bench.eval(&format!("{many} {code}"));
        assert!(reply.starts_with("-ERR not enough memory"), "{code}: {reply:.300}");
    }
}

#[test]
fn deep_and_wide_values_overflow_no_stack() {
    Bench::new().check(&[
        // CVE-2014-5461
        (
            "local names = 'a' for i = 1, 190 do names = names .. ', a' .. i end \
             local f = loadstring('local function f(' .. names .. ', ...) ' ..
                 'return a > 0 and f(a - 1) + 1 or 0 end return f')
             return f()(300)",
            ":300",
        ),
        // CVE-2018-11218
        ("return cmsgpack.pack(unpack({}, 1, 7000))", "Too many arguments"),
        ("return cmsgpack.unpack(('\\145'):rep(1e5))", "stack overflow"),
        ("return cmsgpack.unpack(('\\144'):rep(1e4))", "stack overflow"),
        ("return cmsgpack.unpack(('\\161a'):rep(1e4))", "stack overflow"),
        // CVE-2021-32626
        ("local t = {} for i = 1, 1e4 do t = {t} end return t", "reached lua stack limit"),
        ("return cjson.decode(('['):rep(1e5))", "too many nested"),
        ("return select(2, loadstring(('do '):rep(1e5)))", "too many syntax levels"),
        ("return select(2, loadstring('return ' .. ('1 ^ '):rep(1e5)))", "too many syntax levels"),
        ("return select(2, loadstring('local a ' .. ('a, '):rep(1e5)))", "variables in assignment"),
        ("local function f() return (('a'):gsub('a', f)) end return f()", "C stack overflow"),
        ("local function f() table.sort({1, 2}, f) end return f()", "C stack overflow"),
        ("return tostring(setmetatable({}, {__tostring = tostring}))", "C stack overflow"),
        ("return select('#', pcall(unpack, {}, 1, 7000))", ":7001"),
        ("return select('#', xpcall(function() return unpack({}, 1, 7000) end, type))", ":7001"),
    ]);
}

#[test]
fn a_function_gets_its_own_arguments_or_refuses_their_number() {
    let mut bench = Bench::new();
    // Calls `f` with `count` times `value`. Lua's own functions return at most 8000 values.
    let hundred = "value, ".repeat(100);
    let call = format!(
        "local function call(f, count, value, ...)
            if count == 0 then return f(...) end
            return call(f, count - 100, value, {hundred}...)
        end"
    );
    assert_eq!(bench.eval(&format!("{call} return call(bit.bor, 9900, 1)")), ":1");
    for function in ["bit.bor", "math.random", "math.randomseed", "redis.sha1hex", "redis.log", "redis.debug"] {
        let reply = bench.eval(&format!("{call} return call({function}, 10000, 1)"));
        assert!(reply.starts_with("-ERR stack overflow"), "{function}: {reply}");
    }
    // cjson reads its arguments on Lua's stack, so it sees their number.
    let reply = bench.eval(&format!("{call} return call(cjson.encode, 10000, 1)"));
    assert!(reply.contains("expected 1 argument"), "{reply}");
    // mlua can refer to about 8000 strings at a time.
    let sweep = "local t = {} for i = 1, 7998 do t[i] = '1' end
        for _, f in ipairs({bit.bor, math.random, redis.log, struct.pack, cmsgpack.unpack, cjson.new}) do
            for count = 7900, 7997 do pcall(function() return f(unpack(t, 1, count)) end) end
        end
        return bit.bor('1', '2')";
    assert_eq!(bench.eval(sweep), ":3");
}

/// Failed calls leave finalizers behind. At the limit of nested calls, the collector's call of one raises an error.
#[test]
fn a_finalizer_at_the_limit_of_nested_calls_leaks_nothing() {
    let code = "local decode, text = cjson.decode, '[' .. ('[],'):rep(20000) .. '1]'
        local function descend(depth)
            if depth > 0 then return (('a'):gsub('a', function() descend(depth - 1) end)) end
            decode(text)
        end
        local function kilobytes() for i = 1, 10 do collectgarbage() end return collectgarbage('count') end
        local before = kilobytes()
        for depth = 195, 199 do
            collectgarbage()
            for i = 1, 20 do pcall(cmsgpack.pack) end
            pcall(descend, depth)
        end
        return kilobytes() - before < 20";
    assert_eq!(Bench::new().eval(code), ":1");
}

#[test]
fn a_script_cannot_load_bytecode_or_change_what_others_see() {
    Bench::new().check(&[
        // CVE-2015-4335
        ("return select(2, loadstring(string.dump(function() end)))", "unexpected symbol near 'char(27)'"),
        // CVE-2025-49844
        (
            "local pieces, at = {'r', 'eturn +'}, 0
             local function read() collectgarbage() at = at + 1 return pieces[at] end
             return select(2, load(read, '=' .. 'na' .. 'me'))",
            "name:1: unexpected symbol",
        ),
        // CVE-2024-46981
        ("return newproxy(true)", "cannot make a metatable"),
        (
            "collectgarbage('setpause', 0) collectgarbage('setstepmul', 0)
             for i = 1, 1e5 do local _ = {} end return 1",
            ":1",
        ),
        // CVE-2025-46818, CVE-2022-24735, CVE-2022-24736
        ("getmetatable('').__index = {}", "readonly table"),
        ("getmetatable('').__index.len = 1", "readonly table"),
        ("setfenv(0, {})", "readonly table"),
        ("setfenv(pcall, {})", "readonly table"),
        ("getfenv(pcall).x = 1", "readonly table"),
        ("setmetatable(_G, nil)", "readonly table"),
        ("rawset(redis, 'call', 1)", "readonly table"),
        ("table.insert(_G, 1)", "readonly table"),
        ("table.insert(redis, 1, 1)", "readonly table"),
        ("local t = setmetatable({}, {}) table.insert(t, 7) return t[1]", ":7"),
        // CVE-2025-67733
        ("return redis.error_reply('A b\\r\\n+OK')", "-A b  +OK"),
        ("error('a\\r\\n+OK')", "a  +OK"),
    ]);
}
