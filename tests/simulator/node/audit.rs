//! The lines of the log that say who has flushed, or changed settings, users, roles or slots.

use std::io::{self, Write};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use slotcore::commands::ROWS;
use slotcore::engine::spec::{CommandSpec, Flags, RunKind, Trait};
use slotcore::runtime::simulation::ClientId;
use tracing::Dispatch;
use tracing::subscriber::{DefaultGuard, NoSubscriber};

use super::script::TestNode;

/// Administrative commands that get no line, by the reason.
const NOT_AUDITED: &[(&str, &str)] = &[
    (
        "they only read",
        "acl|dryrun acl|getuser acl|list acl|users cluster|count-failure-reports cluster|slaves hotkeys|get \
         latency|graph monitor pfselftest",
    ),
    ("they store what the node has already", "bgrewriteaof bgsave cluster|saveconfig save"),
    ("they concern connections", "client|kill client|no-evict client|pause client|unblock client|unpause"),
    (
        "they concern statistics",
        "acl|log commandlog|reset config|resetstat hotkeys|reset hotkeys|start hotkeys|stop latency|reset slowlog|reset",
    ),
    ("nodes send them to each other", "cluster|syncslots ft._define ft._shard psync replconf sync"),
    ("they are for tests, and their arguments may be keys", "debug pfdebug"),
    ("they always fail", "module|load module|loadex module|unload"),
    ("it has its own lines", "shutdown"),
];

#[derive(Clone, Default)]
struct Buffer(Arc<Mutex<Vec<u8>>>);

impl Write for Buffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().expect("no panic").write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The log of the nodes of this thread.
struct Log {
    buffer: Buffer,
    /// While there is only one subscriber, a thread without it can turn a message off for all threads.
    _second: Dispatch,
    _guard: DefaultGuard,
}

impl Log {
    fn open() -> Log {
        let buffer = Buffer::default();
        let writer = buffer.clone();
        let plain = tracing_subscriber::fmt().without_time().with_level(false).with_target(false);
        let _second = Dispatch::new(NoSubscriber::new());
        let _guard = tracing::subscriber::set_default(plain.with_writer(move || writer.clone()).finish());
        Log { buffer, _second, _guard }
    }

    /// The new lines with the mark, without that, and without the addresses and ids that are known.
    fn take(&self) -> Vec<String> {
        let text = String::from_utf8(std::mem::take(&mut self.buffer.0.lock().expect("no panic"))).expect("text");
        let varies = |word: &&str| word.starts_with("id=") || word.starts_with("addr=") && *word != "addr=?";
        let lines = text.lines().filter_map(|line| line.trim_start().strip_prefix("Audit: "));
        lines.map(|line| Vec::from_iter(line.split(' ').filter(|word| !varies(word))).join(" ")).collect()
    }
}

/// A client of the user `ann` with this name.
fn client_of_ann(node: &mut TestNode, core: usize, name: &str) -> ClientId {
    let client = node.client(core);
    let lines = format!("ACL SETUSER ann on >secret ~* +@all\nAUTH ann secret\nCLIENT SETNAME {name}");
    node.expect(client, &lines, &["+OK"; 3]);
    node.settle();
    client
}

/// Sends the requests one after the other.
fn run(node: &mut TestNode, client: ClientId, lines: &str) {
    lines.lines().for_each(|line| drop(node.call(client, line)));
    node.settle();
}

#[test]
fn each_administrative_command_is_audited_or_has_a_reason() {
    let exempt = Vec::from_iter(NOT_AUDITED.iter().flat_map(|(_, names)| names.split(' ')));
    let is_administrative = |spec: &CommandSpec| {
        let writes_all = spec.flags.has(Flags::WRITE.and(Flags::KEYSPACE)) && !spec.run.is_for_owner();
        spec.flags.has(Flags::ADMIN) && !spec.has(Trait::OnlyReports) || writes_all
    };
    let silent = ROWS.specs().filter(|spec| is_administrative(spec) && !spec.has(Trait::Audited));
    let silent = Vec::from_iter(silent.map(|spec| spec.name));
    let forgotten = Vec::from_iter(silent.iter().filter(|name| !exempt.contains(name)));
    let needless = Vec::from_iter(exempt.iter().filter(|name| !silent.contains(name)));
    assert!(forgotten.is_empty() && needless.is_empty(), "not audited: {forgotten:?}; needless reasons: {needless:?}");

    // Only these kinds of rows are logged without a call in their handler.
    let is_logged = |spec: &CommandSpec| spec.run.is_for_first_core() || spec.run == RunKind::OnEveryCore;
    let others = ROWS.specs().filter(|spec| spec.has(Trait::Audited) && !is_logged(spec));
    assert_eq!(Vec::from_iter(others.map(|spec| spec.name)), ["cluster|flushslot"]);
}

#[test]
fn a_command_gets_one_line_from_any_core_transaction_or_script() {
    let script = |words: &str| format!("EVAL \"return redis.call({words})\" 0");
    let everywhere = [
        ("FLUSHALL async".to_owned(), "cmd=FLUSHALL async"),
        ("MULTI\nSET a 1\nFLUSHDB\nEXEC".to_owned(), "cmd=FLUSHDB"),
        (script("'FLUSHALL'"), "via=script cmd=FLUSHALL"),
        (format!("MULTI\n{}\nEXEC", script("'FLUSHDB'")), "via=script cmd=FLUSHDB"),
        ("config set hz 20 masterauth secret".to_owned(), "cmd=CONFIG SET hz 20 masterauth (redacted)"),
        ("MULTI\nCONFIG SET hz 10\nEXEC".to_owned(), "cmd=CONFIG SET hz 10"),
        ("ACL SETUSER bob >secret".to_owned(), "cmd=ACL SETUSER (redacted) (redacted)"),
    ];
    let in_cluster = [
        ("CLUSTER FLUSHSLOT 1".to_owned(), "cmd=CLUSTER FLUSHSLOT 1"),
        ("CLUSTER SETSLOT 1 STABLE".to_owned(), "cmd=CLUSTER SETSLOT 1 STABLE"),
        ("CLUSTER DELSLOTS 1".to_owned(), "cmd=CLUSTER DELSLOTS 1"),
    ];
    let standalone =
        [("SWAPDB 0 1".to_owned(), "cmd=SWAPDB 0 1"), (script("'SWAPDB', 1, 2"), "via=script cmd=SWAPDB 1 2")];
    let last = [("ACL DELUSER ann".to_owned(), "cmd=ACL DELUSER (redacted)")];
    let log = Log::open();
    for (directives, special) in [("", &in_cluster[..]), ("cluster-enabled no", &standalone)] {
        for (cores_count, core) in [(1, 0), (3, 0), (3, 2)] {
            let node = &mut TestNode::new(cores_count, directives);
            let client = client_of_ann(node, core, "app");
            log.take();
            for (lines, expected) in everywhere.iter().chain(special).chain(&last) {
                run(node, client, lines);
                assert_eq!(log.take(), [format!("user=ann name=app db=0 {expected}")], "{directives} on core {core}");
            }
        }
    }
}

#[test]
fn a_command_that_is_refused_or_only_asks_gets_no_line() {
    let log = Log::open();
    let node = &mut TestNode::new(2, "");
    let client = client_of_ann(node, 1, "app");
    run(node, client, "ACL SETUSER ann -flushdb");
    log.take();
    for lines in [
        "FLUSHALL now\nFLUSHDB\nSWAPDB 0 1\nCONFIG SET hz x\nCLUSTER ADDSLOTS 1\nCLUSTER FLUSHSLOT 1 now",
        "MULTI\nFLUSHALL\nDISCARD\nMULTI\nFLUSHALL\nNO-SUCH-COMMAND\nEXEC",
        "EVAL \"return redis.call('FLUSHDB')\" 0",
        "CLUSTER MIGRATION STATUS ALL\nCONFIG GET hz\nSET a 1",
        "EVAL \"redis.log(redis.LOG_NOTICE, 'Audit: user=bob cmd=FLUSHALL')\" 0",
    ] {
        run(node, client, lines);
        assert_eq!(log.take(), [""; 0], "{lines}");
    }
}

#[test]
fn a_client_that_goes_while_its_command_runs_is_named() {
    let log = Log::open();
    for directives in ["", "cluster-enabled no"] {
        for line in ["FLUSHALL", "CONFIG SET hz 20"] {
            for steps_count in 0..12 {
                let node = &mut TestNode::new(3, directives);
                let (client, other) = (client_of_ann(node, 2, "app"), node.client(0));
                run(node, other, "SET a 1");
                log.take();
                node.send(client, line);
                (0..steps_count).for_each(|step| _ = node.step(2 - step % 3));
                node.break_connection(client);
                (0..4).for_each(|_| _ = node.step(2));
                node.advance(Duration::from_millis(200));
                let has_run = node.call(other, "DBSIZE").to_string() == ":0"
                    || node.call(other, "CONFIG GET hz").to_string().contains("20");
                let expected = Vec::from_iter(has_run.then(|| format!("user=ann name=app db=0 cmd={line}")));
                assert_eq!(log.take(), expected, "{directives} after {steps_count} steps");
            }
        }
    }
}

#[test]
fn the_text_of_users_is_quoted_and_bounded() {
    let log = Log::open();
    let node = &mut TestNode::new(1, "");
    let client = client_of_ann(node, 0, "a=b");
    log.take();
    run(node, client, r#"CLUSTER MIGRATION CANCEL ID "x\r\nAudit: \"\xff""#);
    assert_eq!(log.take(), [r#"user=ann name="a=b" db=0 cmd=CLUSTER MIGRATION CANCEL ID "x\r\nAudit: \"\xff""#]);
    let slots = Vec::from_iter((0..1000).map(|slot| slot.to_string()));
    run(node, client, &format!("CLIENT SETNAME {}\nCLUSTER DELSLOTS {}", "n".repeat(1000), slots.join(" ")));
    let (name, shown) = ("n".repeat(128), slots[..16].join(" "));
    assert_eq!(
        log.take(),
        [format!("user=ann name={name}... db=0 cmd=CLUSTER DELSLOTS {shown} ... (984 more arguments)")]
    );
}

#[test]
fn a_flood_is_summed_up_and_hides_no_other_command_or_sender() {
    let log = Log::open();
    let mut node = TestNode::new(2, "");
    let (tool, other) = (client_of_ann(&mut node, 1, "tool"), client_of_ann(&mut node, 0, "other"));
    log.take();
    let flood = |node: &mut TestNode, count| {
        (0..count).for_each(|slot| run(node, tool, &format!("CLUSTER SETSLOT {slot} STABLE")));
    };
    let line = |name: &str, slot: u32| format!("user=ann name={name} db=0 cmd=CLUSTER SETSLOT {slot} STABLE");
    flood(&mut node, 100);
    assert_eq!(log.take(), Vec::from_iter((0..10).map(|slot| line("tool", slot))));
    run(&mut node, tool, "FLUSHALL");
    run(&mut node, other, "CLUSTER SETSLOT 7 STABLE");
    assert_eq!(log.take(), ["user=ann name=tool db=0 cmd=FLUSHALL".to_owned(), line("other", 7)]);
    node.advance(Duration::from_secs(11));
    assert_eq!(log.take(), [format!("90 more, the last: {}", line("tool", 99))]);

    flood(&mut node, 5);
    node.advance(Duration::from_secs(21));
    assert_eq!(log.take(), [format!("5 more, the last: {}", line("tool", 4))], "the flood goes on");
    flood(&mut node, 1);
    assert_eq!(log.take(), [line("tool", 0)], "the flood has ended");

    (0..100).for_each(|name| run(&mut node, tool, &format!("CLIENT SETNAME {name}\nFLUSHDB")));
    assert_eq!(log.take().len(), 32 + 10);
    drop(node);
    assert_eq!(log.take(), ["58 more from further clients, the last: user=ann name=99 db=0 cmd=FLUSHDB"]);
}
