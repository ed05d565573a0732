//! The replacements against Lua's own functions: the same code must give the same values and the same errors.

use std::rc::Rc;

use mlua::Lua;
use proptest::prelude::*;
use proptest::sample::select;

use crate::script::memory::Apart;
use crate::script::watchdog::Watchdog;

/// Defines `show`, which turns any values into one text.
const HELPERS: &str = "
    function show(...)
        local text = select('#', ...) .. ':'
        for index = 1, select('#', ...) do
            local value = select(index, ...)
            if type(value) == 'table' then
                for key = -4, 60 do
                    if value[key] ~= nil then text = text .. key .. '=' .. tostring(value[key]) .. ',' end
                end
            else
                text = text .. type(value) .. ' ' .. (type(value) == 'function' and '' or tostring(value)) .. ';'
            end
        end
        return text
    end";

/// A stock machine, and one with the replacements.
struct Machines {
    stock: Lua,
    ours: Apart,
}

impl Machines {
    fn new() -> Machines {
        let ours = Apart::new(&Lua::new(), |_| 0, Rc::new(Watchdog::new(|_| None))).unwrap();
        super::install(&ours, &ours.lua().create_table().unwrap()).unwrap();
        let machines = Machines { stock: Lua::new(), ours };
        [&machines.stock, machines.ours.lua()].iter().for_each(|lua| lua.load(HELPERS).exec().unwrap());
        machines
    }

    fn assert_same(&self, code: &str) {
        let source = format!("local function run() {code} end return show(pcall(function() return show(run()) end))");
        let run = |lua: &Lua| {
            let text: mlua::LuaString = lua.load(&source).set_name("@test").eval().unwrap();
            text.as_bytes().escape_ascii().to_string()
        };
        assert_eq!(self.ours.watch(|| run(self.ours.lua())).0, run(&self.stock), "{code}");
    }
}

thread_local! {
    static MACHINES: Machines = Machines::new();
}

fn assert_same(code: &str) {
    MACHINES.with(|machines| machines.assert_same(code));
}

/// A Lua string of up to `count_max` of these parts.
fn string_of(parts: &'static [&'static str], count_max: usize) -> impl Strategy<Value = String> {
    prop::collection::vec(select(parts), 0..=count_max).prop_map(|parts| format!("'{}'", parts.concat()))
}

const SUBJECT_PARTS: &[&str] =
    &["a", "a", "b", "ab", "A", "1", " ", "(", ")", "]", "-", "%", "^", "\\000", "\\011", "\\200"];
const PATTERN_PARTS: &[&str] = &[
    "a", "a", "b", ".", ".", "*", "+", "-", "?", "(", ")", "()", "(.)", "(a*)", "[", "]", "[^", "^", "$", "%", "%a",
    "%A", "%d", "%s", "%w", "%p", "%z", "%1", "%2", "%0", "%b", "%b()", "%baa", "%f", "%f[%w]", "%f[%z]", "[a-b]",
    "[^%s]", "[a-%%]", "[]]", "\\000",
];
const TEMPLATE_PARTS: &[&str] = &["x", "%", "%0", "%1", "%2", "%%", "%a"];

proptest! {
    #![proptest_config(ProptestConfig { cases: crate::base::assertions::repetitions(2000), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn patterns_match_as_in_lua(
        subject in string_of(SUBJECT_PARTS, 10),
        pattern in string_of(PATTERN_PARTS, 5),
        template in string_of(TEMPLATE_PARTS, 3),
        number in -12..12,
    ) {
        let both = format!("{subject}, {pattern}");
        for code in [
            format!("return string.find({both})"),
            format!("return string.find({both}, {number})"),
            format!("return string.find({both}, {number}, true)"),
            format!("return string.match({both}, {number})"),
            format!("return string.gsub({both}, {template})"),
            format!("return string.gsub({both}, show, {number})"),
            format!("return string.gsub({both}, {{a = 1, b = false, ab = {{}}, [2] = 'two'}})"),
            format!("local all = '' for a, b in string.gmatch({both}) do all = all .. show(a, b) end return all"),
        ] {
            assert_same(&code);
        }
    }

    #[test]
    fn tables_change_as_in_lua(numbers in prop::collection::vec(0..30, 0..40), first in -3..44, last in -3..44) {
        let numbers: Vec<String> = numbers.iter().map(i32::to_string).collect();
        let table = format!("local t = {{{}}}", numbers.join(", "));
        let record = "local calls = '' local function by(is_less) return function(a, b)
            calls = calls .. tostring(a) .. '<' .. tostring(b) .. ' '
            assert(#calls < 9999) return is_less(a, b) end end";
        let sort = |is_less: &str| {
            format!("{record} return show(pcall(table.sort, t, by(function(a, b) return {is_less} end))), t, calls")
        };
        for code in [
            "table.sort(t) return t".to_owned(),
            sort("a % 5 < b % 5"),
            sort("a <= b"),
            sort("#calls % 3 > 0"),
            format!("table.insert(t, {first}, 'new') return t"),
            format!("return table.remove(t, {first}), t"),
            format!("return table.concat(t, ', ', {first}, {last})"),
            format!("return unpack(t, {first}, {last})"),
            format!("return table.foreachi(t, function(k, v) if v == {first} then return k end end)"),
            format!("return table.foreach(t, function(k, v) if v == {first} then return k end end)"),
        ] {
            assert_same(&format!("{table} {code}"));
        }
    }
}

#[test]
fn every_class_has_the_bytes_that_it_has_in_lua() {
    let all = "local all = '' for byte = 0, 255 do all = all .. string.char(byte) end";
    for letter in ('a'..='z').chain('A'..='Z') {
        assert_same(&format!("{all} return all:gsub('[%{letter}]', '')"));
    }
}

#[test]
fn arguments_are_checked_as_in_lua() {
    let values = ["nil", "2", "-1", "'2'", "'a'", "{'x', 'y'}", "type", "true"];
    let functions = "unpack loadstring coroutine.resume coroutine.wrap string.find string.match \
        string.gmatch string.gsub string.rep string.format table.concat table.foreach table.foreachi \
        table.insert table.remove table.sort";
    for function in functions.split(' ') {
        assert_same(&format!("return {function}()"));
        for first in values {
            assert_same(&format!("return {function}({first})"));
            for second in values {
                assert_same(&format!("return {function}({first}, {second})"));
                values.iter().for_each(|third| assert_same(&format!("return {function}({first}, {second}, {third})")));
            }
        }
    }
}

#[test]
fn long_strings_coroutines_and_settings_are_as_in_lua() {
    for code in [
        "return ('abc'):rep(1000), ('a'):rep(256), ('a'):rep(257), ('a'):rep(2^32 + 2)",
        "return ('abc'):rep(1000):gsub('b', '%0%0')",
        "return ('abc'):rep(300):gsub('.', function(c) collectgarbage() return c:rep(9) end)",
        "local t = {} for i = 1, 999 do t[i] = i / 7 end return table.concat(t, ' ')",
        "return ('a'):rep(40):match(('(a)'):rep(32))",
        "return ('a'):rep(40):match(('(a)'):rep(33))",
        "return loadstring(('local x = \"a\\0b\"\\n'):rep(150) .. 'return x')()",
        "return loadstring(('x = 1\\n'):rep(999) .. '+', '=name')",
        "return collectgarbage('setpause', 150), collectgarbage('setpause', 200), collectgarbage('setstepmul', 200)",
        "return collectgarbage('other')",
        "local f = coroutine.wrap(function(...) return coroutine.yield(...) end)
         return show(f(1, 2)), show(f(3, nil)), f()",
        "return coroutine.wrap(function() error('text') end)()",
        "return coroutine.wrap(function() error({7}) end)()",
        "local c = coroutine.create(function() error() end) return show(coroutine.resume(c)), coroutine.resume(c, 1)",
        "local c c = coroutine.create(function() return coroutine.resume(c, 1) end) return coroutine.resume(c)",
        "local f f = coroutine.wrap(function() return coroutine.wrap(function() return f() end)() end) return f()",
        "local function f() return coroutine.wrap(f)() end return f()",
        "return coroutine.wrap(function() return ('a'):gsub('a', coroutine.yield) end)()",
        "return coroutine.wrap(function() return 1, unpack({}, 1, 7997) end)(unpack({}, 1, 7997)) and 1",
    ] {
        assert_same(code);
    }
}

#[test]
fn formats_give_what_lua_gives() {
    let machines = Machines::new();
    for format in ["", "%d", "%s", "a%%b%d%s", "%s:%d%", "%5d%s", "%d%q", "\\0%d\\0", "%s%s%s"] {
        for arguments in ["", ", 1", ", -7.9, 'x'", ", '12', 3", ", 'a\\0b', 2", ", {}", ", 2^53, ('y'):rep(300), nil"]
        {
            machines.assert_same(&format!("return string.format('{format}'{arguments})"));
        }
    }
    machines.assert_same("return string.format(12), pcall(string.format)");
}
