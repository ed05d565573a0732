use super::{Profile, Reach};
use crate::resp::ArgsBuf;
use crate::script::{FunctionFacts, FunctionFlags};

#[track_caller]
fn check(expected: Reach, sources: &[&str]) {
    let is_wrong = |source: &&&str| Reach::of_script(source.as_bytes()) != expected;
    assert_eq!(sources.iter().filter(is_wrong).collect::<Vec<_>>(), [&""; 0], "these are not {expected:?}");
}

fn of_functions(source: &str, names: &[&str]) -> Vec<Reach> {
    let facts = |name: &&str| FunctionFacts { name: (*name).into(), description: None, flags: Default::default() };
    Reach::of_functions(source.as_bytes(), &names.iter().map(facts).collect::<Vec<_>>())
}

#[test]
fn usual_scripts_are_proven() {
    check(
        Reach::DeclaredKeys,
        &[
            "return 1",
            "return {KEYS, ARGV}",
            "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) else return 0 end",
            "local key = KEYS[1]\nlocal n = redis.call(\"INCR\", key) redis.pcall('expire', key, ARGV[1]) return n",
            "local a, b, n = KEYS[1], KEYS[2], 5; return server.call('smove', a, b, n);",
            "local rcall = redis.call for i = 1, #KEYS do rcall('hset', KEYS[i], unpack(ARGV)) end",
            "for _, key in ipairs(KEYS) do if redis.call('exists', key) == 1 then return 0 end end
             for i, key in pairs(KEYS) do redis.call('set', key, ARGV[1], 'PX', ARGV[2]) end return table.getn(KEYS)",
            "local first, second = unpack(KEYS) redis.call('rename', first, second) redis.call('del', unpack(KEYS))",
            "local function refill(key, rate) return redis.call('hincrbyfloat', key, 'n', rate * 1e-3 + .5) end
             local tokens = math.min(tonumber(ARGV[1]) or 0x10, refill(KEYS[1], -2 ^ 2)) return {tokens, ok = true}",
            "local target if ARGV[1] == 'a' then target = KEYS[1] elseif ARGV[2] then target = KEYS[2] end
             redis.call(ARGV[3] == 'r' and 'rpush' or 'lpush', ARGV[4] and KEYS[3] or target, 1)",
            "local ok, reply = pcall(redis.call, 'get', KEYS[1]) return ok and reply:upper()",
            "repeat local key = table.remove(KEYS) until not key or redis.call('exists', key) == 0",
            "redis.call('mset', KEYS[1], ARGV[1], KEYS[2], 'x') redis.call('blpop', KEYS[1], KEYS[2], ARGV[1])",
            "redis.call('zunionstore', KEYS[1], 2, KEYS[2], KEYS[3], 'weights', 1, ARGV[1])",
            "redis.call('xgroup', 'create', KEYS[1], 'g', '$') redis['call']('object', 'encoding', KEYS[1])",
            "local key = 'a' do local key = KEYS[1] while redis.call('lpop', key) do break end end",
            "redis.call('publish', 'news', redis.call('time')[1]) return redis.status_reply('redis.call(x)')",
            "-- redis.call('get', 'a')\n--[==[ ]] redis.call('scan', 0) ]==] return [[redis]] .. '\\'_G'",
        ],
    );
}

#[test]
fn keys_that_begin_with_a_declared_one_are_told_from_others() {
    check(
        Reach::ExtendedKeys,
        &["redis.call('get', KEYS[1] .. ':a')", "local k = KEYS[1] k = k .. ':' .. ARGV[1] + 1 redis.call('get', k)"],
    );
    check(
        Reach::AnyKey,
        &[
            "redis.call('get', 'a:' .. KEYS[1])",
            "redis.call('get', KEYS[1] .. setmetatable({}, {__concat = function() return 'a' end}))",
        ],
    );
}

#[test]
fn a_count_of_keys_that_the_command_refuses_proves_nothing() {
    check(Reach::AnyKey, &["redis.call('zunionstore', KEYS[1], 0, 'x')", "redis.call('zunion', 2, KEYS[1])"]);
}

#[test]
fn a_costly_proof_is_given_up() {
    let parameters = (0..199).map(|number| format!("p{number}")).collect::<Vec<_>>().join(",");
    let with_calls = |count| format!("local function f({parameters}) end {}", "f'' ".repeat(count));
    check(Reach::DeclaredKeys, &[&with_calls(100)]);
    check(Reach::WholeNode, &[&with_calls(30_000), &format!("return {}", "x".repeat(1000))]);
}

#[test]
fn every_way_to_change_the_table_of_keys_is_found() {
    let changes = [
        "KEYS[1] = 'a'",
        "local t = {} KEYS[1], t.x = 'a', 1",
        "table.insert(KEYS, 1, 'a')",
        "rawset(KEYS, 1, 'a')",
        "local all = KEYS all[1] = 'a'",
        "local _, all = ipairs(KEYS) all[1] = 'a'",
        "local _, all = pairs(KEYS) all[1] = 'a'",
        "select(2, ipairs(KEYS))[1] = 'a'",
        "local t = {ipairs(KEYS)} t[2][1] = 'a'",
        "local _, _, all = pcall(ipairs, KEYS) all[1] = 'a'",
        "local function unpack(t) t[1] = 'a' end unpack(KEYS)",
        "local ipairs = table.insert ipairs(KEYS, 1, 'a')",
        "local table = {getn = function(t) t[1] = 'a' end} table.getn(KEYS)",
        "local function all() return KEYS end all()[1] = 'a'",
        "local function set(...) (...)[1] = 'a' end set(KEYS)",
        "for _ in function(t) t[1] = 'a' end, KEYS do end",
        "for all in pairs({[KEYS] = 1}) do all[1] = 'a' end",
        "local all = ARGV[1] and KEYS or {} all[1] = 'a'",
        "local _ = KEYS + setmetatable({}, {__add = function(t) t[1] = 'a' end})",
        "setmetatable(KEYS, {__index = ARGV})",
        "local KEYS = ARGV",
    ];
    for change in changes {
        let before = format!("{change} redis.call('get', KEYS[1])");
        let in_loop = format!("for i = 1, 2 do for _, k in ipairs(KEYS) do redis.call('get', k) end {change} end");
        check(Reach::AnyKey, &[&before]);
        check(if change.contains("local KEYS") { Reach::DeclaredKeys } else { Reach::AnyKey }, &[&in_loop]);
    }
}

#[test]
fn every_other_way_to_an_undeclared_key_is_found() {
    check(
        Reach::AnyKey,
        &[
            "redis.call('get', 'a')",
            "redis.call('get', tostring(KEYS[9]))",
            "redis.call('del', KEYS[1], unpack(ARGV))",
            "redis.call('mset', KEYS[1], unpack(ARGV))",
            "redis.call('blpop', ARGV[1], unpack(KEYS))",
            "redis.call('rename', KEYS[1], ARGV[1])",
            "redis.call('zunion', ARGV[1], KEYS[1], 'a')",
            "redis.call('zunionstore', 'a', 1, KEYS[1])",
            "redis.call('sort', KEYS[1], 'by', 'w*')",
            "pcall(redis.call, 'get', 'a')",
            "local r = redis r.call('get', 'a')",
            "local c = redis.call local d = c d('get', 'a')",
            "local k = KEYS[1] or 'a' redis.call('get', k)",
            "local k = KEYS[1]:lower() redis.call('get', k)",
            "local k, n = KEYS[1] k, n = 'a', 1 redis.call('get', k)",
            "local n, k = KEYS[1], 'a' redis.call('get', k)",
            "for k in ipairs(KEYS) do redis.call('get', k) end",
            "for _, k in ipairs(KEYS), ARGV, 0 do redis.call('get', k) end",
            "local k = KEYS[1] for _, k in ipairs(ARGV) do redis.call('get', k) end",
            "local k = KEYS[1] local function f() k = 'a' end f() redis.call('get', k)",
            "local k = KEYS[1] repeat local k = 'a' until redis.call('get', k)",
            "local function f(k) return redis.call('get', k) end f(KEYS[1]) f('a')",
            "local function f(k) return redis.call('get', k) end f(KEYS[1]) string.gsub('a', '.', f)",
            "local f local function g() f('a') end function f(k) redis.call('get', k) end g()",
            "local arg = KEYS local function f(...) redis.call('get', arg[1]) end f('a')",
            "local self = KEYS function ARGV:f() redis.call('get', self[1]) end ARGV:f()",
            "-- a comment\rredis.call('get', 'a')",
        ],
    );
}

#[test]
fn every_way_to_an_unknown_command_is_found() {
    check(
        Reach::WholeNode,
        &[
            "return redis.call('dbsize')",
            "local rcall = redis.call rcall(\"SCAN\", 0)",
            "redis.call'randomkey'",
            "redis.call(ARGV[1], KEYS[1])",
            "redis.call(unpack(ARGV))",
            "redis.call('get' .. 'del', KEYS[1])",
            "redis.call('\\107eys', KEYS[1])",
            "redis.call([[\nkeys]], KEYS[1])",
            "redis.call(ARGV[1] and 'keys' or 'get', KEYS[1])",
            "redis.call('cluster', 'countkeysinslot', 1)",
            "redis.call('memory', ARGV[1], KEYS[1])",
            "redis[ARGV[1]]('get', 'a')",
            "redis['c\\97ll']('get', 'a')",
            "for _, f in pairs(redis) do pcall(f, 'get', 'a') end",
            "pcall(pcall, redis.call, 'get', 'a')",
            "local t = {c = redis.call} t.c('get', 'a')",
            "string.gsub('dbsize', '.+', redis.call)",
            "_G['red' .. 'is'].call('get', 'a')",
            "getfenv().KEYS[1] = 'a'",
            "loadstring(ARGV[1])()",
        ],
    );
}

#[test]
fn each_function_of_a_library_has_its_own_reach() {
    let source = "local function count(key) return redis.call('incr', key) end
        local function hit(keys, args) return count(keys[1]) end
        local function size() return redis.call('dbsize') end
        redis.register_function('hit', hit)
        redis.register_function('version', function() return 1 end)
        redis.register_function{function_name = 'get', flags = {'no-writes'},
            callback = function(keys) return redis.call('mget', unpack(keys)) end}
        redis.register_function({callback = function(_, args) redis.call('del', args[1]) end, function_name = 'del'})
        redis.register_function('size', function() return size() end)";
    let [declared, any, node] = [Reach::DeclaredKeys, Reach::AnyKey, Reach::WholeNode];
    assert_eq!(
        of_functions(source, &["hit", "version", "get", "del", "size"]),
        [declared, declared, declared, any, node]
    );
}

#[test]
fn a_function_is_not_proven_with_keys_of_an_earlier_call_or_under_a_computed_name() {
    let get = "function() redis.call('get', 'a') end";
    for source in [
        "local kept redis.register_function('f', function(k) kept = kept or k[1] redis.call('get', kept) end)",
        "local first redis.register_function('f', function(keys)
            first = first or function() redis.call('get', keys[1]) end first() end)",
        &format!("redis.register_function('' .. 'f', {get})"),
        &format!("local all = {{f = {get}}} redis.register_function('f', all.f)"),
        &format!("local named = {{function_name = 'f', callback = {get}}} redis.register_function(named)"),
        &format!("redis.register_function{{function_name = 'g', ['function_name'] = 'f', callback = {get}}}"),
        &format!("redis.register_function{{function_name = 'f', CALLBACK = {get}}}"),
    ] {
        assert_eq!(of_functions(source, &["f"]), [Reach::AnyKey], "{source}");
    }
}

#[test]
fn a_source_that_is_cut_or_too_deep_is_not_proven_with_a_foreign_key() {
    let source = b"redis.call('get', ARGV[1]) local a, b = KEYS[1], [=[x]=] --[[ y ]] redis.call('del', a, '\\'', 1e+";
    assert!((1..=source.len()).all(|end| Reach::of_script(&source[..end]) >= Reach::AnyKey));
    let deep = ["(", "{", "- ", "function() return ", "f{"].map(|opening| format!("return {}", opening.repeat(9000)));
    check(Reach::WholeNode, &deep.each_ref().map(String::as_str));
}

#[test]
fn the_request_and_the_mode_decide_with_the_reach() {
    let leaves = |reach, flags, keys: &str, is_cluster| {
        let request: ArgsBuf = ["eval", ""].into_iter().chain(keys.split(' ')).map(str::as_bytes).collect();
        Profile::new(reach, flags).leaves_declared_slots(&request.as_args(), is_cluster)
    };
    let shebang = Some(FunctionFlags::default());
    assert!(!leaves(Reach::ExtendedKeys, None, "2 {a} {a}b c", false));
    assert!(leaves(Reach::ExtendedKeys, None, "2 {a} a", false) && leaves(Reach::ExtendedKeys, None, "1 {}a", true));
    assert!(!leaves(Reach::AnyKey, shebang, "1 a", true));
    assert!(leaves(Reach::AnyKey, shebang, "0 a", true) && leaves(Reach::AnyKey, shebang, "1 a", false));
    assert!(leaves(Reach::AnyKey, None, "1 a", true) && leaves(Reach::WholeNode, shebang, "1 a", true));
    assert!(leaves(Reach::AnyKey, Some(FunctionFlags::ALLOW_CROSS_SLOT), "1 a", true));
}
