//! The log: its formats, text from users in it, and `hide-user-data-from-log`.

use std::fs;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde_json::Value;

use crate::support::client::encode;
use crate::support::ports::free_port;
use crate::support::server::fresh_dir;
use crate::support::{Kind, Server, check, holds_within};

const LIMIT: Duration = Duration::from_secs(20);
/// Text that tries to end its field and its line.
const AWKWARD: &[u8] = b"<a\"} level=x\r\n1:M \x1b[2J\0\xff\xc3\xbc\xe2\x80\xa8\\";

/// Has a script log `message`, and returns the line of the log that has `mark`.
fn logged(server: &Server, level: &str, mark: &str, message: &[u8]) -> String {
    let script = format!("redis.log(redis.LOG_{level}, ARGV[1])");
    let message = [mark.as_bytes(), message].concat();
    assert!(server.connect().cmd(&[b"EVAL", script.as_bytes(), b"0", &message]).is_nil());
    server.log().lines().find(|line| line.contains(mark)).expect("a line with the message").to_owned()
}

/// Replaces each digit with 0.
fn shape(line: &str) -> String {
    line.replace(|character: char| character.is_ascii_digit(), "0")
}

fn json_lines(log: &str) -> Vec<Value> {
    log.lines().map(|line| serde_json::from_str(line).unwrap_or_else(|_| panic!("no JSON: {line}"))).collect()
}

fn field<'a>(line: &'a Value, name: &str) -> &'a str {
    let Some(Value::String(text)) = line.get(name) else { panic!("no {name} in {line:?}") };
    text
}

/// Starts a node that must fail to load this append-only file, and returns all that it has printed.
fn failed_start(aof: &[u8], args: &[&str]) -> String {
    let dir = fresh_dir();
    fs::write(dir.join("appendonly.aof"), aof).expect("a file");
    let args: Vec<String> = ["--appendonly", "yes", "--cores", "1"].iter().chain(args).map(|&arg| arg.into()).collect();
    let mut command = Server::command(Kind::Slotcore, None, free_port(), &dir, &args);
    let output = command.env("TZ", "XYZ3:30").output().expect("the program runs");
    fs::remove_dir_all(dir).expect("the folder can be removed");
    assert_eq!(output.status.code(), Some(1));
    assert!(!output.stderr.is_empty());
    String::from_utf8([output.stdout, output.stderr].concat()).expect("the log is UTF-8")
}

#[test]
fn lines_have_valkeys_layout_in_every_format() {
    if !Kind::Slotcore.is_slotcore() || !Kind::Valkey.is_there("log::lines_have_valkeys_layout") {
        return;
    }
    let servers = [Kind::Slotcore, Kind::Valkey].map(|kind| Server::start(kind, &["--loglevel", "debug"]));
    for role in ["NO ONE".to_owned(), format!("127.0.0.1 {}", free_port())] {
        for (format, time, level) in [
            ("legacy", "legacy", "NOTICE"),
            ("legacy", "milliseconds", "VERBOSE"),
            ("logfmt", "iso8601", "VERBOSE"),
            ("logfmt", "legacy", "WARNING"),
            ("json", "milliseconds", "DEBUG"),
            ("json", "iso8601", "NOTICE"),
        ] {
            let mark = format!("{role} {format} {time}");
            let message: &[u8] = if format == "legacy" { b" \"a\"" } else { b" \"a\"\r\nb" };
            let [ours, theirs] = servers.each_ref().map(|server| {
                let client = &mut server.connect();
                client.must(&format!("REPLICAOF {role}"));
                client.must(&format!("CONFIG SET log-format {format} log-timestamp-format {time}"));
                // Valkey names the module that runs its scripts.
                let line = logged(server, level, &mark, message).replace("<lua> ", "");
                shape(&line.replacen(&server.pid().to_string(), "PID", 1))
            });
            assert_eq!(ours, theirs);
        }
    }
}

#[test]
fn text_from_users_stays_in_its_field_and_line() {
    if !Kind::Slotcore.is_slotcore() {
        return;
    }
    let server = Server::slotcore(&["--enable-debug-command", "yes"]);
    let client = &mut server.connect();
    for (format, end) in [
        ("legacy", r#"<a"} level=x\r\n1:M \x1b[2J\x00\xffü\xe2\x80\xa8\"#),
        ("logfmt", r#"<a'} level=x  1:M \u001b[2J\u0000\\xffü\u2028\\""#),
        ("json", r#"<a\"} level=x\r\n1:M \u001b[2J\u0000\\xffü\u2028\\"}"#),
    ] {
        client.must(&format!("CONFIG SET log-format {format}"));
        let line = logged(&server, "WARNING", format, AWKWARD);
        assert!(line.ends_with(end), "{line}");
        client.cmd(&[b"DEBUG", b"LOG".as_slice(), AWKWARD]);
        assert!(server.log().contains(&format!("DEBUG LOG: {end}\n")), "{}", server.log());
    }
    let refusal = "-ERR CONFIG SET failed (possibly related to argument 'log-format') - argument(s) must be one of the \
                   following: legacy, logfmt, json";
    check(client, &[("CONFIG SET log-format xml", refusal), ("CONFIG GET log-format", "['log-format', 'json']")]);
}

#[test]
fn a_json_log_has_only_json_also_on_standard_error() {
    if !Kind::Slotcore.is_slotcore() {
        return;
    }
    let aof = encode(&[AWKWARD]);
    let log = failed_start(&aof, &["--log-format", "json", "--log-timestamp-format", "iso8601"]);
    let lines = json_lines(&log);
    assert!(lines.iter().all(|line| field(line, "timestamp").ends_with("-03:30")), "{log}");
    assert!(field(lines.last().expect("a line"), "message").contains("<a\"} level=x\r\n1:M "), "{log}");

    let now_ms = || SystemTime::now().duration_since(UNIX_EPOCH).expect("a time").as_millis();
    let before_ms = now_ms();
    let lines = json_lines(&failed_start(&aof, &["--log-format", "json", "--log-timestamp-format", "milliseconds"]));
    assert!((before_ms..=now_ms()).contains(&field(&lines[0], "timestamp").parse().expect("a number")));
}

#[test]
fn keys_and_client_names_are_shown_only_on_request() {
    if !Kind::Slotcore.is_slotcore() {
        return;
    }
    // The log has the name of a client only if core 0 serves it.
    let server = Server::slotcore(&["--enable-debug-command", "yes", "--loglevel", "debug", "--cores", "1"]);
    let client = &mut server.connect();
    client.must("DEBUG SET-SKIP-CHECKSUM-VALIDATION 1");
    for (name, shown) in [("secret", "*redacted*"), ("public", "public")] {
        client.must(&format!("CLIENT SETNAME {name}"));
        client.line(&format!(r#"RESTORE {name} 0 "\x0b\x02ab\x09\x0012345678""#));
        client.must(&format!("REPLICAOF 127.0.0.1 {}", free_port()));
        client.must("REPLICAOF NO ONE");
        let log = server.log();
        assert!(log.contains(&format!("RESTORE of key {shown}: ")), "{log}");
        assert_eq!(log.matches(&format!(" name={shown}')")).count(), 2, "{log}");
        // The line for this command names its client already.
        server.connect().must("CONFIG SET hide-user-data-from-log no");
    }
    assert!(!server.log().contains("secret"), "{}", server.log());
}

#[test]
fn keys_in_damaged_files_are_shown_only_on_request() {
    if !Kind::Slotcore.is_slotcore() {
        return;
    }
    let rdb = |records: &[u8]| [b"REDIS0009\xfe\x00", records, b"\xff\0\0\0\0\0\0\0\0"].concat();
    let empty_and_twice = rdb(b"\x02\x07secret1\x00\x00\x07secret2\x01a\x00\x07secret2\x01b");
    let failing = encode(&["XCLAIM", "secret3", "group", "consumer", "0", "1-1"]);
    for (aof, secrets) in [(empty_and_twice, &["secret1", "secret2"][..]), (failing, &["secret3"])] {
        let log = failed_start(&aof, &["--hide-user-data-from-log", "no"]);
        assert!(secrets.iter().all(|secret| log.contains(secret)), "{log}");
        let log = failed_start(&aof, &[]);
        assert!(!log.contains("secret") && log.contains("*redacted*"), "{log}");
    }
}

#[test]
fn a_user_name_in_the_primarys_refusal_is_hidden() {
    if !Kind::Slotcore.is_slotcore() {
        return;
    }
    let primary = Server::slotcore(&[]);
    primary.connect().must("ACL SETUSER secret on >password +ping");
    let replica = Server::slotcore(&["--masteruser", "secret", "--masterauth", "password"]);
    replica.connect().must(&format!("REPLICAOF 127.0.0.1 {}", primary.port));
    assert!(holds_within(LIMIT, || replica.log().contains("NOPERM *redacted*")), "{}", replica.log());
    assert!(!replica.log().contains("secret"), "{}", replica.log());
}

#[test]
fn only_the_node_that_a_client_has_asked_names_it() {
    if !Kind::Slotcore.is_slotcore() {
        return;
    }
    let audit_lines = |server: &Server| {
        Vec::from_iter(server.log().lines().filter_map(|line| Some(line.split_once("Audit: ")?.1.to_owned())))
    };
    let mut primary = Server::slotcore(&["--appendonly", "yes", "--repl-diskless-sync-delay", "0"]);
    let replica = Server::slotcore(&["--replicaof", "127.0.0.1", &primary.port.to_string()]);
    assert!(holds_within(LIMIT, || replica.connect().info("master_link_status").as_deref() == Some("up")));
    let client = &mut primary.connect();
    client.must("CLIENT SETNAME app");
    let info = client.must("CLIENT INFO").text();
    let [id, address] = ["id=", "addr="].map(|name| info.split(' ').find(|one| one.starts_with(name)).expect(name));
    for (line, names, shown) in [
        ("CONFIG SET hz 20", ["*redacted*"; 2], "CONFIG SET hz *redacted*"),
        ("CONFIG SET hide-user-data-from-log no", ["default", "app"], "CONFIG SET hide-user-data-from-log no"),
        ("CONFIG SET masterauth secret", ["default", "app"], "CONFIG SET masterauth (redacted)"),
        ("SWAPDB 0 1", ["default", "app"], "SWAPDB 0 1"),
        ("FLUSHDB", ["default", "app"], "FLUSHDB"),
    ] {
        client.must(line);
        let expected = format!("user={} {address} name={} {id} db=0 cmd={shown}", names[0], names[1]);
        assert!(holds_within(LIMIT, || audit_lines(&primary).last() == Some(&expected)), "{}", primary.log());
    }
    client.pipeline(&["FLUSHDB"; 20]);
    client.must("SET last 1");
    assert!(holds_within(LIMIT, || replica.connect().must("EXISTS last").integer() == 1));
    assert_eq!(audit_lines(&replica), [""; 0]);

    primary.stop();
    let before = audit_lines(&primary);
    assert!(before.iter().any(|line| line.contains(" more, the last: ")), "{before:?}");
    primary.restart();
    assert!(holds_within(LIMIT, || primary.connect().line("EXISTS last").to_string() == ":1"));
    assert!(before.starts_with(&audit_lines(&primary)), "{}", primary.log());
}
