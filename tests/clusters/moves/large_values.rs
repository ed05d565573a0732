//! Large values move under each kind of write, although the source has no room for a copy of them.

use std::time::Duration;

use super::TAG;
use crate::cluster::script::{PATIENT, with_cores};
use crate::cluster::{Client, Cluster, Node, Value, wait_until};
use crate::linux::{self, Link};
use crate::run::simulate;

/// Each value has about 8 MB. That is more than a walk may copy without asking, and more than its window.
const ELEMENTS_COUNT: usize = 800;
const ELEMENT_BYTES: usize = 10_000;
/// A value that is sent once takes fewer bytes.
const ONCE_BYTES_MAX: usize = ELEMENTS_COUNT * ELEMENT_BYTES * 5 / 4;
const WRITES_MAX: usize = 5000;
/// Changes nothing in the end, but the value must begin anew.
const RENAME: &str = "EVAL \"redis.call('rename', KEYS[1], KEYS[2]) redis.call('rename', KEYS[2], KEYS[1])\" 2 @a @b";

/// In its commands, `@` stands for the hash tag, `#` for a number that counts up, and `%` for a long text.
struct Subject {
    create: &'static [&'static str],
    /// Runs [`ELEMENTS_COUNT`] times.
    add: Option<&'static str>,
    /// It moves as one RESTORE, which needs room.
    is_payload: bool,
    /// Writes that follow the value, so that it is sent once.
    followed: &'static [&'static str],
    /// Writes after each of which it begins anew. Each has a move of its own.
    restarting: &'static [&'static str],
}

const PLAIN: Subject = Subject { create: &[], add: None, is_payload: false, followed: &[], restarting: &[RENAME] };
const PAYLOAD: Subject = Subject { is_payload: true, restarting: &[], ..PLAIN };

const LIST: Subject = Subject {
    add: Some("RPUSH @a #%"),
    followed: &[
        "LREM @a 1 #%",
        "LSET @a 5 same",
        "LSET @a -5 same",
        "LINSERT @a AFTER same #",
        "LINSERT @a BEFORE 700% same",
        "LREM @a -2 same",
        "LMOVE @a @a RIGHT LEFT",
        "LMOVE @a @b LEFT RIGHT",
        "RPUSH @a new#",
    ],
    restarting: &["SORT @a BY nosort STORE @a"],
    ..PLAIN
};
const HASH: Subject =
    Subject { add: Some("HSET @a # %"), followed: &["HSET @a # new", "HDEL @a 1#", "HINCRBY @a n 1"], ..PLAIN };
const SET: Subject = Subject {
    add: Some("SADD @a #%"),
    followed: &["SADD @a new#", "SMOVE @a @b #%"],
    restarting: &["SUNIONSTORE @a @a"],
    ..PLAIN
};
const SORTED_SET: Subject = Subject {
    add: Some("ZADD @a # #%"),
    followed: &["ZINCRBY @a 500 #%", "ZPOPMIN @a", "ZADD @a # new#"],
    restarting: &["ZUNIONSTORE @a 1 @a"],
    ..PLAIN
};
const STRING: Subject = Subject {
    add: Some("APPEND @a #%"),
    followed: &["SETRANGE @a 1#000 new", "APPEND @a #", "SETBIT @a # 1"],
    restarting: &["BITOP OR @a @a"],
    ..PLAIN
};
const STREAM: Subject = Subject {
    create: &["XGROUP CREATE @a g 0 MKSTREAM"],
    add: Some("XADD @a 1-* f %"),
    followed: &["XADD @a 2-* f #", "XDEL @a 1-#"],
    ..PLAIN
};
const BLOOM: Subject = Subject {
    create: &["BF.RESERVE @a 0.001 4000000"],
    add: Some("BF.ADD @a #"),
    restarting: &["BF.ADD @a new#"],
    ..PLAIN
};
const CUCKOO: Subject =
    Subject { create: &["CF.RESERVE @a 8000000"], add: Some("CF.ADD @a #"), restarting: &["CF.ADD @a new#"], ..PLAIN };
/// No value is large, but each round finds all of them changed.
const MANY_KEYS: Subject = Subject {
    add: Some("SET @k# %"),
    restarting: &["EVAL \"for i = 0, 799 do redis.call('setrange', KEYS[1] .. i, 0, ARGV[1]) end\" 1 @k #"],
    ..PLAIN
};

const DOCUMENT: Subject = Subject {
    create: &["EVAL \"redis.call('json.set', KEYS[1], '$', '[]')\" 1 @a"],
    add: Some("EVAL \"redis.call('json.arrappend', KEYS[1], '$', cjson.encode(ARGV[1]))\" 1 @a #%"),
    followed: &["JSON.ARRAPPEND @a $ #", "JSON.MSET @a $[0] # @b $ #"],
    restarting: &[RENAME],
    ..PAYLOAD
};
const ARRAY: Subject = Subject { add: Some("ARSET @a # #%"), followed: &["ARSET @a # new"], ..PAYLOAD };
const SKETCH: Subject = Subject {
    create: &["CMS.INITBYDIM @a 250000 4", "CMS.INITBYDIM @c 250000 4", "CMS.INCRBY @c item 1"],
    followed: &["CMS.INCRBY @a # 1"],
    restarting: &["CMS.MERGE @a 1 @c"],
    ..PAYLOAD
};
const VECTOR_SET: Subject =
    Subject { add: Some("VADD @a VALUES 2 # 1 #%"), followed: &["VADD @a VALUES 2 1 # new#", "VREM @a #%"], ..PAYLOAD };
const SERIES: Subject = Subject {
    create: &["TS.CREATE @a ENCODING UNCOMPRESSED", "TS.CREATE @c"],
    add: Some("EVAL \"for i = 1, 250 do redis.call('ts.add', KEYS[1], ARGV[1] * 250 + i, math.sin(i)) end\" 1 @a #"),
    followed: &["TS.MADD @a 1000000# # @c # #"],
    restarting: &["EVAL \"redis.pcall('ts.createrule', KEYS[1], KEYS[2], 'aggregation', 'sum', 2) \
        redis.call('ts.add', KEYS[1], ARGV[1], 1)\" 2 @a @c 1000000#"],
    ..PAYLOAD
};

fn expand(pattern: &str, number: usize) -> String {
    pattern.replace('@', TAG).replace('#', &number.to_string()).replace('%', &"x".repeat(ELEMENT_BYTES))
}

fn fill(node: &Node, subject: &Subject) {
    let created = subject.create.iter().map(|pattern| expand(pattern, 0));
    let added =
        subject.add.into_iter().flat_map(|pattern| (0..ELEMENTS_COUNT).map(move |number| expand(pattern, number)));
    for lines in Vec::from_iter(created.chain(added)).chunks(50) {
        let replies = node.client().ask_all(lines);
        assert!(!replies.iter().any(|reply| reply.is_error()), "{replies:?}");
    }
}

/// A field of the node's last move.
fn job_field(client: &mut Client, name: &str) -> Value {
    client.ask("CLUSTER GETSLOTMIGRATIONS").items()[0].field(name).expect("a field of a move").clone()
}

/// A source with slot 0, its target behind a slow link, and a standalone node that gets the same writes as the source.
struct Nodes {
    source: Node,
    target: Node,
    model: Node,
}

impl Nodes {
    fn start(seed: u64) -> Nodes {
        let cluster = Cluster::joined(2, &[], &with_cores(seed, PATIENT));
        let [source, target] = cluster.first();
        let slow = Link { latency: Duration::from_millis(5), window_bytes: 128 << 10, ..Link::default() };
        source.host.set_link_to(target.host, slow.clone());
        target.host.set_link_to(source.host, slow);
        Nodes { source, target, model: cluster.start_node_with("--cluster-enabled no") }
    }

    /// Moves slot 0 while a client repeats `writes`. Returns the state in which the move ends.
    fn move_under(&self, writes: &[&str]) -> String {
        let (mut source, mut model) = (self.source.client(), self.model.client());
        self.source.must(&format!("CLUSTER MIGRATESLOTS SLOTSRANGE 0 0 NODE {}", self.target.id()));
        for (number, pattern) in writes.iter().cycle().take(WRITES_MAX).enumerate() {
            let line = expand(pattern, number);
            let reply = source.ask(&line).to_string();
            if !reply.starts_with("-MOVED") {
                assert!(!reply.starts_with('-') && model.ask(&line).to_string() == reply, "{pattern}: {reply:.100}");
            }
            let state = job_field(&mut source, "state").text();
            if state == "success" || state == "failed" {
                return state;
            }
            // The client's pace.
            std::thread::sleep(Duration::from_millis(10));
        }
        panic!("the move does not end under {writes:?}");
    }

    /// Moves a new value under `writes`, compares it with the model, and brings the empty slot back. Returns how many
    /// bytes the source has sent.
    fn check_move(&self, subject: &Subject, writes: &[&str]) -> usize {
        let Nodes { source, target, model } = self;
        [source, model].into_iter().for_each(|node| fill(node, subject));
        assert_eq!(self.move_under(writes), "success", "{writes:?}: {}", job_field(&mut source.client(), "message"));
        assert_eq!(target.must("DEBUG DIGEST"), model.must("DEBUG DIGEST"), "{writes:?}");
        let sent_bytes = job_field(&mut source.client(), "sent_bytes").integer() as usize;
        linux::note(format_args!("{sent_bytes} bytes were sent under {writes:?}"));
        [target, model].into_iter().for_each(|node| _ = node.must("FLUSHALL"));
        target.must(&format!("CLUSTER MIGRATESLOTS SLOTSRANGE 0 0 NODE {}", source.id()));
        wait_until("the slot is back", || job_field(&mut target.client(), "state").text() == "success");
        sent_bytes
    }
}

fn sweep(subjects: &'static [Subject]) {
    simulate(2, move |seed| {
        let nodes = Nodes::start(seed);
        for subject in subjects {
            nodes
                .source
                .must(&format!("DEBUG SET-SNAPSHOT-ROOM {}", if subject.is_payload { "auto" } else { "1000000" }));
            if !subject.followed.is_empty() {
                let sent_bytes = nodes.check_move(subject, subject.followed);
                assert!(sent_bytes < ONCE_BYTES_MAX, "{:?}: {sent_bytes}", subject.followed);
            }
            for write in subject.restarting {
                assert!(nodes.check_move(subject, &[write]) > ONCE_BYTES_MAX, "{write} has restarted nothing");
            }
        }
    });
}

#[test]
fn collections_move_without_room_under_any_write() {
    sweep(&[LIST, HASH, SET, SORTED_SET, STREAM]);
}

#[test]
fn strings_and_filters_move_without_room_under_any_write() {
    sweep(&[STRING, MANY_KEYS, BLOOM, CUCKOO]);
}

#[test]
fn values_that_move_as_one_payload_do_so_under_any_write() {
    sweep(&[DOCUMENT, ARRAY, SKETCH, VECTOR_SET, SERIES]);
}

#[test]
fn a_move_fails_if_a_payload_or_one_element_has_no_room() {
    const ONE_FIELD: Subject =
        Subject { create: &["EVAL \"redis.call('hset', KEYS[1], 'f', string.rep('x', 8e6))\" 1 @a"], ..PLAIN };
    const ELEMENT: Subject = Subject {
        create: &["EVAL \"redis.call('rpush', KEYS[1], string.rep('x', 8e6))\" 1 @a"],
        add: Some("RPUSH @a #"),
        ..PLAIN
    };
    const ENTRY: Subject = Subject {
        create: &["EVAL \"redis.call('xadd', KEYS[1], '1-0', 'f', string.rep('x', 8e6))\" 1 @a"],
        add: Some("XADD @a 1-* f #"),
        ..PLAIN
    };
    simulate(2, |seed| {
        let nodes = Nodes::start(seed);
        let Nodes { source, model, .. } = &nodes;
        source.must("DEBUG SET-SNAPSHOT-ROOM 1000000");
        for subject in [DOCUMENT, ARRAY, ONE_FIELD, ELEMENT, ENTRY] {
            [source, model].into_iter().for_each(|node| fill(node, &subject));
            assert_eq!(nodes.move_under(&["PEXPIREAT @a 9000000000000", "PERSIST @a"]), "failed");
            assert!(job_field(&mut source.client(), "message").text().contains("no room"));
            assert_eq!(source.must("DEBUG DIGEST"), model.must("DEBUG DIGEST"));
            wait_until("the target gives up", || job_field(&mut nodes.target.client(), "state").text() == "failed");
            [source, model].into_iter().for_each(|node| _ = node.must(&expand("DEL @a", 0)));
        }
    });
}
