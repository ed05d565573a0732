//! A large value of each type, and the examples that use them.

use super::Cache;

pub const SCRIPT: &str = "return redis.call('LRANGE', KEYS[1], 0, -1)";

/// Each key with the Lua code that makes its value. `each` calls a function with 2000 numbers and members of 250 bytes.
pub const VALUES: &[(&str, &str)] = &[
    ("string", "r('SET', string.rep('x', 500000))"),
    ("short", "r('SET', string.rep('ab', 200))"),
    ("hll", "each(function(i) r('PFADD', i) end)"),
    ("list", "each(function(i, m) r('RPUSH', m) end)"),
    ("hash", "each(function(i, m) r('HSET', i, m) end)"),
    ("set", "each(function(i, m) r('SADD', m) end)"),
    ("zset", "each(function(i, m) r('ZADD', i, m) end)"),
    ("geo", "each(function(i, m) r('GEOADD', i / 1000, 0, m) end)"),
    (
        "stream",
        "each(function(i, m) r('XADD', i .. '-0', 'f', m) end) redis.call('XGROUP', 'CREATE', KEYS[1], 'g', 0) \
         redis.call('XREADGROUP', 'GROUP', 'g', 'c', 'STREAMS', KEYS[1], '>')",
    ),
    ("array", "each(function(i, m) r('ARINSERT', m) end)"),
    ("json", "local a = {} each(function(i, m) a[i] = m end) r('JSON.SET', '$', cjson.encode({a = a, n = 1}))"),
    ("bloom", "r('BF.RESERVE', 0.01, 350000) each(function(i) r('BF.ADD', i) end)"),
    ("cuckoo", "r('CF.RESERVE', 500000) each(function(i) r('CF.ADD', i) end)"),
    ("sketch", "r('CMS.INITBYDIM', 20000, 5) each(function(i) r('CMS.INCRBY', i, 1) end)"),
    ("top", "r('TOPK.RESERVE', 1000, 4000, 3, 0.9) each(function(i, m) r('TOPK.ADD', m) end)"),
    ("digest", "r('TDIGEST.CREATE') each(function(i) r('TDIGEST.ADD', i) end)"),
    ("series", "r('TS.CREATE', 'LABELS', 'kind', 'large') for i = 1, 18000 do r('TS.ADD', i * 1000, i % 8 / 4) end"),
    ("vectors", "each(function(i, m) if i <= 300 then r('VADD', 'VALUES', 2, i, 99, m, 'EF', 20) end end)"),
    ("suggestions", "each(function(i, m) r('FT.SUGADD', m, i) end)"),
];

/// The lines of examples.txt.
pub fn examples() -> impl Iterator<Item = &'static str> {
    include_str!("examples.txt").lines().filter(|line| !line.is_empty() && !line.starts_with('#'))
}

impl Cache {
    /// Gives one key of [`VALUES`] its value.
    pub fn create(&mut self, key: &str) {
        let (_, code) = VALUES.iter().find(|(own, _)| *own == key).expect("the key has a row");
        self.must(&format!("DEL {key}"));
        self.run_code(key, code);
    }

    pub fn run_code(&mut self, key: &str, code: &str) {
        let helpers = "local function r(name, ...) redis.call(name, KEYS[1], ...) end \
                       local function each(f) for i = 1, 2000 do f(i, i .. string.rep('x', 246)) end end";
        self.must(&format!("EVAL \"{helpers} {code}\" 1 {key}"));
    }

    /// Creates all that the examples use. Returns the SHA-1 of their script.
    pub fn create_all(&mut self) -> String {
        VALUES.iter().for_each(|(key, _)| self.create(key));
        let function =
            format!("{{function_name = 'read', callback = function(KEYS) {SCRIPT} end, flags = {{'no-writes'}}}}");
        for line in [
            "CONFIG SET search-timeout 0",
            "FT.CREATE index PREFIX 1 doc: SCHEMA user TAG SORTABLE price NUMERIC SORTABLE text TEXT \
             v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2",
            "FT.DICTADD words word",
            "TS.CREATE source",
            "TS.CREATE summary",
            "TS.CREATERULE source summary AGGREGATION sum 10",
            &format!("FUNCTION LOAD \"#!lua name=reads\\nredis.register_function{function}\""),
        ] {
            self.must(line);
        }
        let document = "'HSET', 'doc:' .. i, 'user', m:sub(1, 60), 'price', i % 97, 'text', 'word', 'v', 'abcd'";
        self.run_code("none", &format!("each(function(i, m) redis.call({document}) redis.call('SET', m, i) end)"));
        self.must(&format!("SCRIPT LOAD \"{SCRIPT}\"")).text()
    }
}

/// The words of each request of an example, as the client with this number sends it.
pub fn requests_of(example: &str, number: usize, sha: &str) -> Vec<Vec<String>> {
    let expand = |word: &str| match word {
        "$numbers" => (1..=2000).map(|number: u32| number.to_string()).collect(),
        "$member" => vec![format!("{number}{}", "x".repeat(246))],
        "$large" => vec!["x".repeat(100_000)],
        "$script" => vec![SCRIPT.to_owned()],
        "$sha" => vec![sha.to_owned()],
        _ => vec![word.replace("$n", &number.to_string())],
    };
    example.split(" | ").map(|request| request.split(' ').flat_map(expand).collect()).collect()
}
