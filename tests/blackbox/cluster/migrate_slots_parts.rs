//! Large streams and strings that move in parts under random writes. A standalone node gets the same writes, and says
//! what the target must have.

use super::migrate_slots::{Proxied, begin_move, is_over, last_job, moves, proxied_as};
use super::migrate_slots_large::sent_bytes;
use super::nodes::{LIMIT, PATIENT, join, patient_node};
use crate::support::random::Random;
use crate::support::{Client, Kind, Server, Value, fresh_seed, holds_within};

const KEY: &str = "{t}large";
/// The slot of the tag.
const SLOT: u16 = 15891;
/// Much more than the window of a walk and the buffers of its sockets hold.
const VALUE_BYTES: u64 = 24 << 20;
const ENTRIES: u64 = VALUE_BYTES / 2000;
/// Writes while the target gets nothing, and the most that follow.
const HELD_WRITES: u64 = 500;
const WRITES_MAX: u64 = 20_000;
/// No attempt may run it, because it also reads keys of other slots.
const SCRIPT: &str = "redis.pcall(unpack(ARGV)) for i = 1, 20 do redis.pcall('get', 'other' .. i) end";

/// A type of value.
struct Subject {
    fill: fn() -> Vec<String>,
    /// The random write with this number.
    write: fn(&mut Random, u64) -> String,
    /// A command of its first pieces.
    command: &'static str,
}

const STREAM: Subject = Subject { fill: fill_stream, write: write_to_stream, command: "XCLAIM" };
const STRING: Subject = Subject { fill: fill_string, write: write_to_string, command: "SETRANGE" };

/// Group `g0` has many pending entries and `g1` few. Some of those are deleted, and some trimmed.
fn fill_stream() -> Vec<String> {
    let text = "x".repeat(2000);
    let mut lines: Vec<String> = (1..=ENTRIES).map(|ms| format!("XADD {KEY} {ms}-1 n {ms} text {text}")).collect();
    lines.extend((0..3).map(|group| format!("XGROUP CREATE {KEY} g{group} 0")));
    lines.extend((0..50).map(|turn| format!("XREADGROUP GROUP g0 c{} COUNT 100 STREAMS {KEY} >", turn % 3)));
    lines.push(format!("XREADGROUP GROUP g1 c0 COUNT 300 STREAMS {KEY} >"));
    lines
        .extend((1..200).map(|ms| format!("XCLAIM {KEY} g0 c4 0 {}-1 TIME {ms} RETRYCOUNT {} JUSTID", ms * 7, ms % 5)));
    lines.push(format!("XGROUP CREATECONSUMER {KEY} g0 idle"));
    lines.push(format!("XDEL {KEY} 140-1 141-1 4000-1 {ENTRIES}-1"));
    lines.push(format!("XTRIM {KEY} MINID 100"));
    lines.push(format!("PEXPIREAT {KEY} 9000000000000"));
    lines
}

fn write_to_stream(random: &mut Random, number: u64) -> String {
    let new = ENTRIES + number;
    let id = format!("{}-1", random.below(new));
    let (group, consumer) = (format!("g{}", random.below(4)), format!("c{}", random.below(40)));
    match random.below(16) {
        0 | 1 => format!("XADD {KEY} {new}-1 other {number}"),
        2 => format!("XADD {KEY} MAXLEN ~ {} {new}-1 n {number}", ENTRIES - 200 - number / 4),
        3 => format!("XTRIM {KEY} MINID {} {}", random.pick(&["=", "~"]), number / 4),
        4 => format!("XDEL {KEY} {id} {}-1", new - 1),
        5 | 6 => format!("XREADGROUP GROUP {group} {consumer} COUNT 3 STREAMS {KEY} >"),
        7 => format!("XREADGROUP GROUP {group} {consumer} COUNT 2 STREAMS {KEY} 0"),
        8 => format!("XREADGROUP GROUP {group} {consumer} COUNT 2 NOACK STREAMS {KEY} >"),
        9 => format!("XACK {KEY} {group} {id}"),
        10 => format!("XCLAIM {KEY} {group} {consumer} 0 {id} TIME {number} {}", random.pick(&["FORCE", "JUSTID"])),
        11 => format!("XAUTOCLAIM {KEY} {group} {consumer} 0 {id} COUNT 2 JUSTID"),
        12 => format!("XGROUP {} {KEY} {group} {consumer}", random.pick(&["CREATECONSUMER", "DELCONSUMER"])),
        13 => format!("XGROUP {} {KEY} {group} {id}", random.pick(&["CREATE", "SETID"])),
        14 => format!("XGROUP DESTROY {KEY} g3"),
        _ => format!("XSETID {KEY} {new}-0"),
    }
}

/// Every eighth MiB is zeros.
fn fill_string() -> Vec<String> {
    let parts = (0..VALUE_BYTES >> 20).filter(|part| part % 8 != 1);
    parts.map(|part| format!("SETRANGE {KEY} {} {}", part << 20, format!("{part:03}x").repeat(1 << 18))).collect()
}

fn write_to_string(random: &mut Random, number: u64) -> String {
    let offset = random.below(VALUE_BYTES);
    match random.below(6) {
        0 => format!("SETBIT {KEY} {} {}", offset * 8 + 1, number % 2),
        1 => format!("SETRANGE {KEY} {offset} {}", number.to_string().repeat(1 + random.index(100))),
        2 => format!("APPEND {KEY} {number}"),
        3 => format!("BITFIELD {KEY} INCRBY u13 {} 77 SET i64 #{} {number}", offset * 8 + 5, offset / 16),
        4 => format!("SETBIT {KEY} {} 0", (VALUE_BYTES + number * 100) * 8),
        _ => format!("BITFIELD {KEY} OVERFLOW FAIL INCRBY u2 {} 9", (VALUE_BYTES + number * 100) * 8),
    }
}

/// All that a node knows of the key, except times that depend on its clock.
fn describe(client: &mut Client) -> Vec<(String, Value)> {
    let mut facts = vec![("expiry".to_owned(), client.must(&format!("PEXPIRETIME {KEY}")))];
    if client.must(&format!("TYPE {KEY}")).text() != "stream" {
        facts.push(("bytes".to_owned(), client.must(&format!("GET {KEY}"))));
        return facts;
    }
    let field = |of: &Value, name: &str| of.field(name).expect("a field of XINFO").clone();
    let stream = client.must(&format!("XINFO STREAM {KEY} FULL COUNT 0"));
    let names = ["length", "last-generated-id", "max-deleted-entry-id", "entries-added", "recorded-first-entry-id"];
    facts.extend(names.into_iter().chain(["entries"]).map(|name| (name.to_owned(), field(&stream, name))));
    for group in field(&stream, "groups").items() {
        let mut add = |what: &str, value| facts.push((format!("{what} of {}", field(group, "name").text()), value));
        ["last-delivered-id", "entries-read"].into_iter().for_each(|name| add(name, field(group, name)));
        field(group, "consumers").items().iter().for_each(|consumer| add("a consumer", field(consumer, "name")));
        for pending in field(group, "pending").items() {
            let mut parts = pending.items().to_vec();
            parts[2] = Value::Integer(parts[2].integer().min(1 << 40));
            add(&format!("pending {}", parts[0].text()), Value::Array(parts));
        }
    }
    facts
}

/// Sends the same writes to the source and to the model.
struct Writer {
    source: Client,
    model: Client,
    random: Random,
    count: u64,
}

impl Writer {
    /// Returns false if the slot has left the source.
    fn write(&mut self, subject: &Subject) -> bool {
        self.count += 1;
        let line = match self.random.below(40) {
            0 => format!("PEXPIREAT {KEY} {}", 9_000_000_000_000 + self.count),
            1 => format!("PERSIST {KEY}"),
            _ => (subject.write)(&mut self.random, self.count),
        };
        let line = if self.random.chance(5) { format!("EVAL \"{SCRIPT}\" 1 {KEY} {line}") } else { line };
        self.send(&line)
    }

    fn send(&mut self, line: &str) -> bool {
        let is_here = !matches!(&self.source.line(line).value, Value::Error(text) if text.starts_with("MOVED"));
        if is_here {
            self.model.line(line);
        }
        is_here
    }
}

/// Moves a value under writes. The `events` happen when a part of it has been sent. Returns the bytes that were sent.
fn check_move(subject: &Subject, kind: Kind, events: &[&str]) -> u64 {
    let Proxied { server: target, proxy } = proxied_as(kind, PATIENT);
    let (source, model) = (patient_node(&[]), Server::start(Kind::Slotcore, &[]));
    join(&[&target, &source]);
    let mut writer =
        Writer { source: source.connect(), model: model.connect(), random: Random::new(fresh_seed()), count: 0 };
    for lines in (subject.fill)().chunks(100) {
        for client in [&mut writer.source, &mut writer.model] {
            client.pipeline(lines).iter().for_each(|reply| assert!(!reply.is_error(), "{reply}"));
        }
    }
    proxy.hold_command(subject.command);
    begin_move(&source, &target, SLOT, SLOT);
    assert!(holds_within(LIMIT, || proxy.has_struck()));
    assert!((0..HELD_WRITES).all(|_| writer.write(subject)));
    assert!(events.iter().all(|line| writer.send(line)));
    proxy.release();
    while writer.count < WRITES_MAX && writer.write(subject) {}
    assert!(holds_within(LIMIT, || is_over(&last_job(&source, "state")) && is_over(&last_job(&target, "state"))));
    assert_eq!(last_job(&source, "state"), "success", "{}", last_job(&target, "message"));
    let (is, expected) = (describe(&mut target.connect()), describe(&mut writer.model));
    for (is, expected) in is.iter().zip(&expected) {
        assert!(is == expected, "{:.300} in place of {:.300}", format!("{is:?}"), format!("{expected:?}"));
    }
    assert_eq!(is.len(), expected.len());
    sent_bytes(&source)
}

#[test]
fn a_stream_and_a_string_that_change_all_the_time_are_sent_once() {
    for subject in [STREAM, STRING] {
        assert!(check_move(&subject, Kind::Slotcore, &[]) < VALUE_BYTES * 5 / 4);
    }
}

#[test]
fn a_stream_and_a_string_that_change_all_the_time_arrive_at_valkey() {
    if Kind::Valkey.is_there("a_stream_and_a_string_that_change_all_the_time_arrive_at_valkey") {
        for subject in [STREAM, STRING] {
            assert!(check_move(&subject, Kind::Valkey, &[]) < VALUE_BYTES * 5 / 4);
        }
    }
}

#[test]
fn a_stream_and_a_string_that_are_renamed_and_back_begin_anew_once() {
    let events = ["RENAME {t}large {t}other", "RENAME {t}other {t}large"];
    for subject in [STREAM, STRING] {
        assert!(check_move(&subject, Kind::Slotcore, &events) < VALUE_BYTES * 9 / 4);
    }
}

#[test]
fn nothing_stays_of_a_stream_or_a_string_that_is_removed_or_overwritten_on_its_way() {
    check_move(&STREAM, Kind::Slotcore, &["DEL {t}large", "XGROUP CREATE {t}large g0 0 MKSTREAM"]);
    check_move(&STREAM, Kind::Slotcore, &["SET {t}large text"]);
    check_move(&STRING, Kind::Slotcore, &["PEXPIREAT {t}large 1"]);
}

#[test]
fn a_large_stream_keeps_its_released_entries_and_idempotent_ids() {
    let nodes = [patient_node(&[]), patient_node(&[])];
    join(&[&nodes[0], &nodes[1]]);
    let mut client = nodes[1].connect();
    fill_stream().chunks(100).for_each(|lines| _ = client.pipeline(lines));
    client.must(&format!("XNACK {KEY} g0 FAIL IDS 3 900-1 140-1 500-1"));
    let add = format!("XADD {KEY} IDMP producer 7 * n 1");
    let (id, before) = (client.must(&add), describe(&mut client));
    assert_eq!(moves(&nodes[1], &nodes[0], SLOT, SLOT), "success");
    let mut client = nodes[0].connect();
    assert!(describe(&mut client) == before && client.must(&add) == id);
    let claimed = client.must(&format!("XREADGROUP GROUP g0 c0 COUNT 1 CLAIM 100000000 STREAMS {KEY} >"));
    assert_eq!(claimed.items()[0].items()[1].items()[0].items()[0].text(), "900-1");
}

#[test]
fn entries_that_only_the_move_still_needs_do_not_count_against_maxmemory() {
    let Proxied { server: target, proxy } = proxied_as(Kind::Slotcore, PATIENT);
    let source = patient_node(&[]);
    join(&[&target, &source]);
    let mut client = source.connect();
    fill_stream().chunks(100).for_each(|lines| _ = client.pipeline(lines));
    let limit_bytes = client.info_number("used_memory") + (4 << 20);
    client.must(&format!("CONFIG SET maxmemory {limit_bytes}"));
    proxy.hold_command(STREAM.command);
    begin_move(&source, &target, SLOT, SLOT);
    assert!(holds_within(LIMIT, || proxy.has_struck()));
    // Most of these entries have not been sent.
    client.must(&format!("XTRIM {KEY} MAXLEN 1"));
    let add = format!("SET {{t}}other {}", "x".repeat(1 << 20));
    for number in 0..10 {
        client.must(&add.replacen("other", &format!("other{number}"), 1));
    }
    proxy.release();
    assert!(holds_within(LIMIT, || is_over(&last_job(&source, "state"))));
    assert_eq!(last_job(&source, "state"), "success");
}

#[test]
fn a_stream_begins_anew_if_its_old_entries_take_half_of_the_room() {
    let Proxied { server: target, proxy } = proxied_as(Kind::Slotcore, PATIENT);
    let source = patient_node(&["--enable-debug-command", "yes"]);
    join(&[&target, &source]);
    let mut client = source.connect();
    fill_stream().chunks(100).for_each(|lines| _ = client.pipeline(lines));
    let full_bytes = client.info_number("used_memory");
    client.must("DEBUG SET-SNAPSHOT-ROOM 1000000");
    proxy.hold_command(STREAM.command);
    begin_move(&source, &target, SLOT, SLOT);
    assert!(holds_within(LIMIT, || proxy.has_struck()));
    client.must(&format!("XTRIM {KEY} MAXLEN 100"));
    assert!(holds_within(LIMIT, || client.info_number("used_memory") < full_bytes - VALUE_BYTES as i64 / 2));
    let expected = describe(&mut client);
    proxy.release();
    assert!(holds_within(LIMIT, || is_over(&last_job(&source, "state")) && is_over(&last_job(&target, "state"))));
    assert!(describe(&mut target.connect()) == expected);
}

#[test]
fn large_arguments_for_a_slot_that_has_been_sent_arrive_without_a_copy_on_the_source() {
    let Proxied { server: target, proxy } = proxied_as(Kind::Slotcore, PATIENT);
    let source = patient_node(&["--cores", "1"]);
    join(&[&target, &source]);
    let mut client = source.connect();
    fill_string().chunks(100).for_each(|lines| _ = client.pipeline(lines));
    proxy.hold_command(STRING.command);
    // The slot of the tag `d` is 11298, so the walk has passed it when it comes to the string.
    begin_move(&source, &target, 11298, SLOT);
    assert!(holds_within(LIMIT, || proxy.has_struck()));
    let work_bytes = client.info_number("used_memory_work");
    let values = ["a", "b", "c"].map(|letter| letter.repeat(8 << 20));
    client.must(&format!("MSET {{d}}0 {} {{d}}short s {{d}}1 {}", values[0], values[1]));
    client.must(&format!("SET {{d}}2 {} EX 9999", values[2]));
    // The walk may still have been filling its window, which is much smaller than one of the values.
    let grown_bytes = client.info_number("used_memory_work") - work_bytes;
    assert!(grown_bytes < 8 << 20, "{grown_bytes}");
    proxy.release();
    assert!(holds_within(LIMIT, || last_job(&source, "state") == "success"));
    let arrived = target.connect().must("MGET {d}0 {d}1 {d}2 {d}short");
    let arrived: Vec<String> = arrived.items().iter().map(Value::text).collect();
    assert!(arrived[..3] == values && arrived[3] == "s");
}
