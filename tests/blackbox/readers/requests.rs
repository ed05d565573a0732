//! What the writers of these tests send: numbers counted up in every way, and requests of all kinds.

use crate::replication::requests::{fill, next, next_that_leaves_the_rest};
use crate::support::random::Random;

/// Few enough that a comparison takes no time.
const KEYS_OF_A_TYPE: u64 = 6;

pub type Words = Vec<Vec<u8>>;

/// Requests that belong together.
pub struct Unit {
    pub requests: Vec<Words>,
    /// The number that the last request adds one to, and tells.
    pub counts: Option<Vec<u8>>,
}

/// What the code of the library `readers` has.
pub const LIBRARY: &str = "#!lua name=readers\n\
    redis.register_function('count', function(keys) return redis.call('INCR', keys[1]) end)\n\
    redis.register_function('store', function(keys, args) redis.call('SET', keys[1], args[1], 'PX', 50000) \
    redis.call('RPUSH', keys[2], args[1]) return redis.call('SPOP', keys[3]) end)";

const COUNT: &str = "return redis.call('INCR', KEYS[1])";

/// Scripts with the keys that they are given. Many write nothing, or fail.
const SCRIPTS: &[(&str, &str)] = &[
    ("return 1", "0"),
    ("return redis.call('GET', KEYS[1])", "1 <s>"),
    ("return redis.call('SET', KEYS[1], ARGV[1], 'PX', 300)", "1 <s> <v>"),
    (
        "redis.call('SET', KEYS[1], ARGV[1]) redis.call('EXPIRE', KEYS[1], 100000) return redis.call('DEL', KEYS[2])",
        "2 <s> <any> <v>",
    ),
    ("return redis.call('SPOP', KEYS[1], 2)", "1 <t>"),
    ("redis.call('SET', KEYS[1], 'half') return redis.call('LPUSH', KEYS[1], 'fails')", "1 <s>"),
    (
        "redis.call('HINCRBYFLOAT', KEYS[1], 'float', 0.1) return redis.call('XADD', KEYS[2], '*', 'f', ARGV[1])",
        "2 <h> <x> <v>",
    ),
    ("return redis.error_reply('of the script itself')", "1 <s>"),
];

/// Requests that wait for what others bring, a short time at most.
const WAITS: &[&str] = &[
    "BLPOP <l> <l> <l> 0.05",
    "BLMOVE <l> <l> LEFT RIGHT 0.05",
    "BZPOPMIN <z> <z> 0.05",
    "BZMPOP 0.05 2 <z> <z> MAX COUNT 2",
    "XREADGROUP GROUP g1 c2 BLOCK 50 STREAMS <x> >",
    "BRPOP wait:l 0.05",
];

/// Where a writer is.
pub struct Here<'a> {
    /// In a cluster, the hash tag that all keys have, braces included; nothing otherwise.
    pub tag: &'a str,
    pub database: usize,
    pub writer: usize,
    pub has_flushes: bool,
}

/// The next thing to send.
pub fn unit(random: &mut Random, here: &Here<'_>) -> Unit {
    match random.below(100) {
        0..45 => count(random, here),
        45..60 => one(words_of_script(random, here)),
        60..64 => one(tagged(fill(random, "FCALL store 3 <s> <l> <t> <v>"), here.tag)),
        64..68 => {
            let mut requests = vec![words("MULTI")];
            requests.extend((0..1 + random.below(4)).map(|_| any(random, here)));
            requests.push(words(if random.chance(95) { "EXEC" } else { "DISCARD" }));
            Unit { requests, counts: None }
        }
        68..70 => one(tagged(words("RPUSH wait:l served"), here.tag)),
        70 if random.chance(20) => {
            let script = slowly("return redis.call('SET', KEYS[1], ARGV[1])");
            one(eval(&script, "1 <s> <v>", random, here))
        }
        _ => one(any(random, here)),
    }
}

/// The script, behind a loop that takes longer than `busy-reply-threshold`.
pub fn slowly(script: &str) -> String {
    format!("for _ = 1, 1500000 do end {script}")
}

/// A request that waits.
pub fn wait(random: &mut Random, here: &Here<'_>) -> Words {
    let template = random.pick(WAITS);
    tagged(fill(random, template), here.tag)
}

/// Counts a number up: plainly most of the time, since what a reader begins with is a single write often.
pub fn count(random: &mut Random, here: &Here<'_>) -> Unit {
    let key = |how: &str| format!("{}count:{}:{}:{how}", here.tag, here.writer, here.database);
    let (key, requests) = match random.below(10) {
        0 => {
            let key = key("script");
            let words = [b"EVAL".to_vec(), COUNT.as_bytes().to_vec(), b"1".to_vec(), key.clone().into_bytes()];
            (key, vec![words.to_vec()])
        }
        1 => {
            let key = key("function");
            let line = format!("FCALL count 1 {key}");
            (key, vec![words(&line)])
        }
        2 => {
            let key = key("transaction");
            let lines = ["MULTI".to_owned(), format!("INCR {key}:too"), format!("INCR {key}"), "EXEC".to_owned()];
            (key, lines.iter().map(|line| words(line)).collect())
        }
        _ => {
            let key = key("plain");
            let line = format!("INCR {key}");
            (key, vec![words(&line)])
        }
    };
    Unit { requests, counts: Some(key.into_bytes()) }
}

fn one(request: Words) -> Unit {
    Unit { requests: vec![request], counts: None }
}

pub fn words(line: &str) -> Words {
    line.split(' ').map(|word| word.as_bytes().to_vec()).collect()
}

fn words_of_script(random: &mut Random, here: &Here<'_>) -> Words {
    let (script, arguments) = SCRIPTS[random.index(SCRIPTS.len())];
    eval(script, arguments, random, here)
}

fn eval(script: &str, arguments: &str, random: &mut Random, here: &Here<'_>) -> Words {
    let mut request = vec![b"EVAL".to_vec(), script.as_bytes().to_vec()];
    request.extend(tagged(fill(random, &format!("EVAL {arguments}")), here.tag).split_off(1));
    request
}

/// A request of the generator of replication; in a cluster one that keeps to its only database.
fn any(random: &mut Random, here: &Here<'_>) -> Words {
    loop {
        let request = if here.has_flushes { next(random) } else { next_that_leaves_the_rest(random) };
        let selects = [&b"SELECT"[..], b"MOVE", b"SWAPDB"].contains(&&*request[0]) || request.contains(&b"DB".to_vec());
        // Within a transaction a SELECT would count elsewhere. PFCOUNT changes the bytes of its key even on a node that is a
        // replica for the moment, as in Redis.
        if request[0] != b"SELECT" && request[0] != b"PFCOUNT" && (here.tag.is_empty() || !selects) {
            return tagged(request, here.tag);
        }
    }
}

/// The request with the tag before each key, and with fewer keys: a letter with a number behind it, as the generator names them. Groups of
/// streams look the same and are named alike.
fn tagged(mut request: Words, tag: &str) -> Words {
    for word in request.iter_mut().skip(1) {
        if word == b"wait:l" {
            word.splice(..0, tag.bytes());
        }
        let [letter, digits @ ..] = &word[..] else { continue };
        let number = std::str::from_utf8(digits).ok().and_then(|digits| digits.parse::<u64>().ok());
        if let (true, Some(number)) = (b"slhtzxpbgnf".contains(letter), number) {
            *word = format!("{tag}{}{}", char::from(*letter), number % KEYS_OF_A_TYPE).into_bytes();
        }
    }
    request
}
