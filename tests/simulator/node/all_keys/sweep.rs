//! Each write costs what it changes, also in a script that can be undone. And undoing it restores the exact value.
//!
//! `SLOTCORE_EXAMPLES=XADD,JSON.` runs only the examples whose requests begin like that.

use slotcore::commands::ROWS;
use slotcore::engine::spec::Flags;
use slotcore::runtime::simulation::ClientId;

use super::undo::state_of;
use crate::node::memory::peak::growth_in;
use crate::node::reply::Value;
use crate::node::scaling::info;
use crate::node::script::{TestNode, encode};

/// What is not asked of a command. Each includes the earlier ones.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
enum Waived {
    MemoryInScript,
    Memory,
    Example,
}

/// Commands, or the beginnings of their names before a `*`, with the reason. The first match counts.
const EXCEPTIONS: &[(&str, Waived, &str)] = &[
    ("pfadd", Waived::MemoryInScript, "the undo log copies the registers, which have at most 12 KiB"),
    ("getset getdel getex", Waived::Memory, "the reply is the whole value"),
    ("linsert", Waived::Memory, "it splits a full node of 8 KiB"),
    ("ts.del", Waived::Memory, "it unpacks a chunk of up to 512 samples"),
    ("cms.merge", Waived::Memory, "it writes all counters"),
    ("json.*", Waived::Memory, "an edit copies up to 8 KiB"),
    ("restore* himport|set migrate", Waived::Example, "they take whole values that no line can hold"),
    ("flush* swapdb trimslots cluster|* function|* ft.*", Waived::Example, "they are about no single key"),
];

/// Each value with the requests that make it. Words behind `[` are repeated for each element `$i` of `$size`. A request with
/// `$i` but no `[` is repeated as a whole.
const VALUES: &[(&str, &str)] = &[
    ("string", "SETRANGE $k $size x"),
    ("number", "SET $k 5"),
    ("hll", "PFADD $k [ m$i"),
    ("list", "RPUSH $k [ m$i"),
    ("hash", "HSET $k [ m$i $i"),
    ("expiring", "HSET $k [ m$i $i | HEXPIRE $k 99999 FIELDS 4 m1 m2 m3 m4"),
    ("set", "SADD $k [ m$i"),
    ("zset", "ZADD $k [ $i m$i"),
    ("places", "GEOADD $k [ 1 1 m$i"),
    (
        "stream",
        "XADD $k $i-1 f v | XGROUP CREATE $k unread 0 | XGROUP CREATE $k read 0 | \
         XREADGROUP GROUP read first COUNT 1 STREAMS $k > | XREADGROUP GROUP read c STREAMS $k >",
    ),
    ("array", "ARINSERT $k [ m$i"),
    ("series", "TS.CREATE $k | TS.MADD [ $k $i $i"),
    ("bloom", "BF.RESERVE $k 0.001 $size0 | BF.MADD $k [ m$i | EXPIRE $k 99999"),
    ("cuckoo", "CF.RESERVE $k $size0 | CF.INSERT $k ITEMS [ m$i"),
    ("sketch", "CMS.INITBYDIM $k $size 2 | CMS.INCRBY $k [ m$i 1"),
    ("top", "TOPK.RESERVE $k 10 | TOPK.ADD $k [ m$i"),
    ("grown", "CF.RESERVE $k $size EXPANSION 1 | CF.INSERT $k ITEMS [ m$i x$i"),
    ("wide", "TOPK.RESERVE $k 10 $size 7 0.9 | TOPK.ADD $k [ m$i"),
    ("digest", "TDIGEST.CREATE $k | TDIGEST.ADD $k [ $i"),
    ("json", r#"JSON.SET $k . {"a":[],"n":2,"s":"","b":true} | JSON.ARRAPPEND $k .a [ $i"#),
    ("members", r#"JSON.SET $k . {"a":[]} | JSON.SET $k .m$i $i"#),
    ("vectors", "VADD $k VALUES 2 $i 99 m$i EF 10"),
    ("suggestions", "FT.SUGADD $k m$i $i"),
];

/// Runs the commands in its arguments, each with its words in one string.
const SCRIPT: &str = "for _, line in ipairs(ARGV) do local words = {} \
    for word in string.gmatch(line, '%S+') do words[#words + 1] = word end redis.call(unpack(words)) end";

/// A line of writes.txt.
#[derive(Clone, Copy)]
struct Example {
    uses_value_up: bool,
    value: &'static str,
    requests: &'static str,
}

fn examples() -> impl Iterator<Item = Example> {
    include_str!("writes.txt").lines().filter(|line| !line.is_empty() && !line.starts_with('#')).map(|line| {
        let (value, requests) = line.trim_start_matches("! ").split_once(' ').unwrap();
        Example { uses_value_up: line.starts_with('!'), value, requests }
    })
}

fn chosen_examples() -> impl Iterator<Item = Example> {
    let chosen = std::env::var("SLOTCORE_EXAMPLES").unwrap_or_default();
    examples().filter(move |example| chosen.split(',').any(|start| example.requests.starts_with(start)))
}

fn waived_for(request: &str) -> Option<Waived> {
    let name = request.split(' ').next()?.to_lowercase();
    let matches = |own: &str| own.strip_suffix('*').map_or(own == name, |start| name.starts_with(start));
    EXCEPTIONS.iter().find(|(names, ..)| names.split(' ').any(matches)).map(|(_, waived, _)| *waived)
}

/// A standalone node with two cores. The client and all keys are on core 1.
struct Stage {
    node: TestNode,
    client: ClientId,
    tag: String,
}

impl Stage {
    fn new() -> Stage {
        let mut node = TestNode::new(2, "cluster-enabled no\nlatency-tracking no");
        Stage { client: node.client(1), tag: format!("{{{}}}", node.key(1, "t")), node }
    }

    fn must(&mut self, request: &str) -> Value {
        self.node.send_bytes(self.client, &encode(&Vec::from_iter(request.split(' '))));
        let reply = self.node.reply(self.client);
        assert!(!reply.is_error(), "{request:.99}: {reply}");
        reply
    }

    /// The key of a value that no example changes. The first call creates it.
    fn template(&mut self, value: &str, size: usize) -> String {
        let key = format!("{}{value}{size}", self.tag);
        if self.must(&format!("EXISTS {key}")).integer() == 1 {
            return key;
        }
        let (_, requests) = VALUES.iter().find(|(name, _)| *name == value).unwrap();
        for request in requests.replace("$k", &key).replace("$size", &size.to_string()).split(" | ") {
            let (head, repeated) = request.split_once(" [ ").unwrap_or(("", request));
            let count = if repeated.contains("$i") { size } else { 1 };
            let all = Vec::from_iter((1..=count).map(|number| repeated.replace("$i", &number.to_string())));
            for some in all.chunks(1000) {
                let lines = if head.is_empty() { some } else { &[format!("{head} {}", some.join(" "))] };
                let bytes = lines.iter().flat_map(|line| encode(&Vec::from_iter(line.split(' '))));
                self.node.send_bytes(self.client, &Vec::from_iter(bytes));
                lines.iter().for_each(|line| assert!(!self.node.reply(self.client).is_error(), "{line:.99}"));
            }
        }
        key
    }

    /// Gives the keys their values if this run needs that, and returns its requests.
    fn prepare(&mut self, example: Example, size: usize, run: usize) -> Vec<String> {
        let [key, other, new] = self.keys();
        if run == 1 || example.uses_value_up {
            let [full, small] = [size, 9].map(|size| self.template(example.value, size));
            let lines =
                format!("SELECT 1,DEL {key},SELECT 0,DEL {key} {other} {new},COPY {full} {key},COPY {small} {other}");
            lines.split(',').for_each(|line| _ = self.must(line));
        }
        let requests = example.requests.replace("$k", &key).replace("$o", &other).replace("$new", &new);
        requests.replace("$n", &run.to_string()).split(" | ").map(str::to_owned).collect()
    }

    fn keys(&self) -> [String; 3] {
        ["k", "o", "new"].map(|name| format!("{}{name}", self.tag))
    }

    /// Each example has its own script, so that it inherits no habit.
    fn script(&self, example: Example, requests: &[String]) -> Vec<u8> {
        let head = ["EVAL".to_owned(), format!("{SCRIPT} -- {}", example.requests), "1".to_owned(), self.tag.clone()];
        encode(&[&head, requests].concat())
    }

    /// The most memory that an example takes at a time. The best of three runs leaves out buffers that grow now and then.
    fn cost_bytes(&mut self, example: Example, size: usize, is_in_script: bool) -> i64 {
        let of_run = |run| {
            let requests = self.prepare(example, size, run);
            let encoded = match is_in_script {
                true => vec![self.script(example, &requests)],
                false => requests.iter().map(|line| encode(&Vec::from_iter(line.split(' ')))).collect(),
            };
            let of_request = |bytes: &Vec<u8>| {
                self.node.settle();
                self.node.send_bytes(self.client, bytes);
                let grown_bytes = (0..4).map(|_| growth_in(|| _ = self.node.step(1))).max().unwrap();
                let reply = self.node.try_frame(self.client);
                assert!(reply.is_some() || !is_in_script, "the measured steps have not run {requests:?}");
                let reply = reply.unwrap_or_else(|| self.node.reply(self.client));
                assert!(!reply.is_error(), "{requests:?}: {reply}");
                grown_bytes
            };
            encoded.iter().map(of_request).max().unwrap()
        };
        (1..=3).map(of_run).min().unwrap()
    }

    fn counter(&mut self, name: &str) -> u64 {
        info(&mut self.node, self.client, name)[0]
    }
}

#[test]
fn each_write_has_an_example() {
    let requests = Vec::from_iter(examples().flat_map(|one| one.requests.split(" | ")).map(str::to_lowercase));
    let has_example = |name: &str| requests.iter().any(|request| request.starts_with(&(name.replace('|', " ") + " ")));
    let writes = ROWS.specs().filter(|spec| spec.flags.has(Flags::WRITE)).map(|spec| spec.name);
    assert_eq!(
        Vec::from_iter(writes.filter(|name| !has_example(name) && waived_for(name) < Some(Waived::Example))),
        [""; 0]
    );
}

#[test]
fn a_write_of_one_element_costs_the_same_on_a_large_key_and_stops_no_core() {
    let mut stage = Stage::new();
    let mut faults = Vec::new();
    for example in chosen_examples() {
        let loans_count = stage.counter("key_loans");
        // A graph is slow to build.
        let large_size = if example.value == "vectors" { 10_000 } else { 100_000 };
        for (is_in_script, waiver) in [(false, Waived::Memory), (true, Waived::MemoryInScript)] {
            let [small, large] = [100, large_size].map(|size| stage.cost_bytes(example, size, is_in_script));
            if large > 2 * small + 2048 && waived_for(example.requests) < Some(waiver) {
                faults
                    .push(format!("{}: {large} bytes against {small}; in a script: {is_in_script}", example.requests));
            }
        }
        if stage.counter("key_loans") > loans_count {
            faults.push(format!("{}: stops another core", example.requests));
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[test]
fn undoing_any_write_restores_the_exact_values() {
    let mut stage = Stage::new();
    let reader = stage.node.client(1);
    let states = |stage: &mut Stage| stage.keys().map(|key| state_of(&mut stage.node, reader, &key));
    let mut faults = Vec::new();
    for example in chosen_examples() {
        for size in [100, 3000] {
            let mut requests = stage.prepare(example, size, 1);
            requests.push(format!("GET {}", stage.node.key(0, "foreign")));
            let before = states(&mut stage);
            let reruns_count = stage.counter("script_reruns");
            // Core 0 cannot run the script again yet.
            stage.node.hold(0);
            let script = stage.script(example, &requests);
            stage.node.send_bytes(stage.client, &script);
            stage.node.settle();
            if states(&mut stage) != before {
                faults.push(format!("{requests:?} on {size} elements is not undone"));
            }
            stage.node.release(0);
            let reply = stage.node.reply(stage.client);
            if stage.counter("script_reruns") == reruns_count || states(&mut stage) == before {
                faults.push(format!("{requests:?} on {size} elements had nothing to undo: {reply}"));
            }
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[test]
fn a_bulk_move_does_not_multiply_an_element_that_the_undo_log_has_no_room_for() {
    const ELEMENT_BYTES: usize = 5 << 20;
    let mut stage = Stage::new();
    let example = Example { uses_value_up: true, value: "list", requests: "LMOVEM $k $new LEFT RIGHT COUNT 40 BULK" };
    let requests = stage.prepare(example, 100, 1);
    let [key, _, new] = stage.keys();
    stage.must(&format!("LPUSH {key} {}", "x".repeat(ELEMENT_BYTES)));
    let script = stage.script(example, &requests);
    stage.node.send_bytes(stage.client, &script);
    let grown_bytes = (0..4).map(|_| growth_in(|| _ = stage.node.step(1))).max().unwrap();
    assert!(!stage.node.reply(stage.client).is_error());
    assert!((1..20).contains(&(grown_bytes / ELEMENT_BYTES as i64)), "{grown_bytes}");
    assert_eq!(stage.counter("script_reruns"), 1);
    assert_eq!(stage.must(&format!("LLEN {new}")).integer(), 40);
}

#[test]
fn small_changes_of_values_above_the_undo_share_are_not_run_again() {
    const VALUE_BYTES: usize = 5 << 20;
    let mut stage = Stage::new();
    let [key, other, new] = stage.keys();
    let text = "x".repeat(VALUE_BYTES);
    stage.must(&format!("SET {key} {text}"));
    stage.must(&format!("HSET {other} huge {text} small 1"));
    stage.must(&format!(r#"JSON.SET {new} . {{"s":"{text}","n":1}}"#));
    let requests = [
        format!("APPEND {key} v"),
        format!("HEXPIRE {other} 999 FIELDS 1 huge"),
        format!(r#"JSON.STRAPPEND {new} .s "v""#),
        format!("JSON.NUMINCRBY {new} .n 1"),
    ];
    let script = stage.script(Example { uses_value_up: true, value: "", requests: "" }, &requests);
    stage.node.send_bytes(stage.client, &script);
    assert!(!stage.node.reply(stage.client).is_error());
    assert_eq!(stage.counter("script_reruns"), 0);
}

#[test]
fn a_restore_in_a_script_is_undone_only_with_its_script() {
    let mut stage = Stage::new();
    let [key, other, _] = stage.keys();
    let foreign = stage.node.key(0, "foreign");
    stage.must(&format!("SET {key} old"));
    stage.must(&format!("RPUSH {other} a"));
    let payload = stage.must(&format!("DUMP {other}")).bytes().to_vec();
    let code = b"local old = redis.call('TYPE', KEYS[1]) redis.call('RESTORE', ARGV[1], 0, ARGV[2], 'REPLACE') \
        redis.call('GET', ARGV[3]) return old";
    let missing = format!("{}missing", stage.tag);
    for (restored, read, reply, reruns_count) in
        [(&key, &foreign, "+string", 1), (&key, &missing, "+list", 1), (&foreign, &missing, "+list", 2)]
    {
        let words = [b"EVAL", &code[..], b"1", key.as_bytes(), restored.as_bytes(), &payload, read.as_bytes()];
        stage.node.send_bytes(stage.client, &encode(&words));
        stage.node.expect(stage.client, &format!("LLEN {restored}"), &[reply, ":1"]);
        assert_eq!(stage.counter("script_reruns"), reruns_count);
    }
}

#[test]
fn a_change_with_too_many_undo_records_is_left_out_of_the_attempt() {
    let mut stage = Stage::new();
    for (value, requests) in [("stream", "XGROUP DELCONSUMER $k read c"), ("grown", "CF.COMPACT $k")] {
        let example = Example { uses_value_up: true, value, requests };
        let requests = stage.prepare(example, 100_000, 1);
        let (script, reruns_count) = (stage.script(example, &requests), stage.counter("script_reruns"));
        stage.node.hold(0);
        stage.node.send_bytes(stage.client, &script);
        let grown_bytes = (0..4).map(|_| growth_in(|| _ = stage.node.step(1))).max().unwrap();
        assert!(grown_bytes < 1 << 20, "{requests:?}: {grown_bytes}");
        stage.node.release(0);
        assert!(!stage.node.reply(stage.client).is_error());
        assert_eq!(stage.counter("script_reruns"), reruns_count + 1);
    }
}

#[test]
fn undoing_a_compaction_brings_the_freed_tables_of_a_cuckoo_filter_back() {
    let mut stage = Stage::new();
    let example = Example { uses_value_up: true, value: "grown", requests: "" };
    let (reader, [key, ..]) = (stage.node.client(1), stage.keys());
    stage.prepare(example, 100, 1);
    let before = state_of(&mut stage.node, reader, &key);
    let each = |command, name| Vec::from_iter((1..=100).map(|number| format!("{command} {key} {name}{number}")));
    let leave = vec![format!("GET {}", stage.node.key(0, "foreign"))];
    let requests = [each("CF.DEL", "m"), each("CF.DEL", "x"), each("CF.ADD", "a"), each("CF.ADD", "b"), leave].concat();
    let script = stage.script(example, &requests);
    stage.node.hold(0);
    stage.node.send_bytes(stage.client, &script);
    stage.node.settle();
    assert_eq!(state_of(&mut stage.node, reader, &key), before);
}
