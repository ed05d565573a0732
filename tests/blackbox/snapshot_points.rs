//! A snapshot has the data of its beginning, whatever random writes do to large values of every type meanwhile.

use std::time::Duration;

use crate::support::random::Random;
use crate::support::server::cores;
use crate::support::{Client, Server, holds_within, number_from_env};

const LIMIT: Duration = Duration::from_secs(60);
const ELEMENTS_COUNT: usize = 5000;

/// A key, the requests that begin it, the request that adds element `#`, and other writes. `%` is below 100.
/// `@` is 6000 bytes that hardly compress.
type Kind = (&'static str, &'static [&'static str], &'static str, &'static [&'static str]);

const KINDS: &[Kind] = &[
    ("string", &["SETRANGE string 900000 end"], "SETRANGE string #00 v#", &["SETBIT string #999 1", "APPEND string #"]),
    (
        "list",
        &[],
        "RPUSH list 0123456789012345678901234567890123456789#",
        &["LPOP list 300", "LSET list # new", "LPUSH list @"],
    ),
    ("set", &[], "SADD set m#", &["SPOP set 20", "SREM set m#"]),
    ("hash", &[], "HSET hash f# v#", &["HDEL hash f#", "HEXPIRE hash 9999 FIELDS 1 f#", "HSET hash f# @"]),
    ("zset", &[], "ZADD zset # m#", &["ZINCRBY zset 777 m#", "ZPOPMIN zset 20"]),
    (
        "stream",
        &["XGROUP CREATE stream g 0 MKSTREAM"],
        "XADD stream #-1 f v#",
        &[
            "XACK stream g #-1",
            "XCLAIM stream g other 0 #-1",
            "XADD stream * f v",
            "XTRIM stream MINID #",
            "XGROUP DELCONSUMER stream g other",
        ],
    ),
    (
        "json",
        &["JSON.SET json $ []"],
        "JSON.ARRAPPEND json $ '{\"name\":\"item number #\"}'",
        &["JSON.ARRPOP json $ #"],
    ),
    ("bloom", &["BF.RESERVE bloom 0.001 500000"], "BF.ADD bloom #", &["BF.ADD bloom new#"]),
    (
        "series",
        &["TS.CREATE series ENCODING UNCOMPRESSED DUPLICATE_POLICY LAST"],
        "TS.ADD series # #.5",
        &["TS.DEL series # #9"],
    ),
    ("array", &[], "ARSET array # 0123456789012345678901234567890#", &["ARDEL array #"]),
    ("vectors", &[], "VADD vectors VALUES 2 # 1 item#", &["VREM vectors item#"]),
    ("pages", &[], "HSET pages f% @", &["HDEL pages f%"]),
];

/// Writes to the whole key `K`.
const WHOLE_KEY_WRITES: &[&str] =
    &["UNLINK K", "PEXPIRE K 1", "EXPIRE K 99999", "RENAME K K#", "COPY K K#", "MOVE K 1", "SET K @"];

fn filled_in(line: &str, number: usize, random: &mut Random) -> String {
    let mut line = line.replace('#', &number.to_string()).replace('%', &(number % 100).to_string());
    if line.contains('@') {
        line = line.replace('@', &(0..1000).map(|_| format!("{:06x}", random.below(1 << 24))).collect::<String>());
    }
    line
}

fn fill(client: &mut Client, random: &mut Random) {
    for (key, beginning, add, _) in KINDS {
        let count = if *key == "pages" { 100 } else { ELEMENTS_COUNT };
        beginning.iter().for_each(|line| _ = client.must(line));
        let lines: Vec<String> = (1..=count).map(|number| filled_in(add, number, random)).collect();
        assert!(client.pipeline(&lines).iter().all(|reply| !reply.is_error()), "{add}");
    }
    client.must("XREADGROUP GROUP g consumer STREAMS stream >");
}

/// One write. It may fail, because an earlier one has removed its key. As a script, it also reaches an undeclared key, and may
/// be undone and run again.
fn random_write(random: &mut Random) -> String {
    let (key, _, add, others) = KINDS[random.index(KINDS.len())];
    let line = match random.below(200) {
        0..4 => WHOLE_KEY_WRITES[random.index(WHOLE_KEY_WRITES.len())].replace(" K", &format!(" {key}")),
        4 => format!("CONFIG SET active-cores {}", 1 + random.index(cores() as usize)),
        5..70 => add.to_owned(),
        _ => others[random.index(others.len())].to_owned(),
    };
    let line = filled_in(&line, 1 + random.index(ELEMENTS_COUNT), random);
    match line.split_once(&format!(" {key} ")).filter(|_| random.below(10) == 0 && !line.contains('"')) {
        Some((command, rest)) => {
            let script = "redis.pcall(ARGV[1], KEYS[1], unpack(ARGV, 2)) redis.call('INCR', 'undeclared')";
            format!("EVAL \"{script}\" 1 {key} {command} {rest}")
        }
        None => line,
    }
}

#[test]
fn a_snapshot_under_random_writes_has_the_data_of_its_beginning() {
    let seed = number_from_env("SLOTCORE_SEED", 1);
    println!("seed {seed}");
    let mut random = Random::new(seed);
    let server = Server::slotcore(&["--enable-debug-command", "yes", "--save", ""]);
    let mut client = server.connect();
    fill(&mut client, &mut random);
    let before = client.must("DEBUG DIGEST").text();
    // With the long delay, all values are copied before they are begun. Without any, they change while they are saved.
    for (delay_us, has_room) in [(1_000_000_000, 1), (0, 1), (2000, 1), (0, 0)] {
        client.must(&format!("CONFIG SET rdb-key-save-delay {delay_us}"));
        client.must(&format!("DEBUG SET-SNAPSHOT-ROOM {}", if has_room == 1 { "auto" } else { "0" }));
        client.must("BGSAVE");
        for round in 0..60 {
            let mut lines: Vec<String> = (0..10).map(|_| random_write(&mut random)).collect();
            // Slots move between cores only when the snapshot has passed them.
            lines.retain(|line| delay_us < 1_000_000 || !line.starts_with("CONFIG"));
            lines.extend((round == 40).then(|| "CONFIG SET rdb-key-save-delay 0".to_owned()));
            client.pipeline(&lines);
        }
        assert!(holds_within(LIMIT, || client.info_number("rdb_bgsave_in_progress") == 0), "the save ends");
        client.must("DEBUG RELOAD NOSAVE");
        assert_eq!(client.must("DEBUG DIGEST").text(), before, "delay {delay_us}, room {has_room}");
    }
}
