//! What happens to a node while it is written to: readers of its changes come and go.

use nix::sys::signal::Signal;

use super::diary::Diary;
use super::requests::slowly;
use super::stage::{LIMIT, Node, Stage, field};
use crate::support::random::Random;
use crate::support::{Server, holds_within};

#[derive(Clone, Copy, Debug)]
pub enum Event {
    /// A replica that is not there comes, one that is there leaves.
    Replica,
    /// The links to the replicas break.
    Cut,
    /// All replicas leave and stay away until the node has given up its log.
    NobodyFollows,
    /// That, and no file is written.
    NobodyReads,
    /// Somebody reads from now on, if nobody does.
    SomebodyReads,
    /// `appendonly` is switched.
    AppendOnly,
    /// Files are written anew.
    Rewrite,
    /// A snapshot is saved, in the background or not.
    Save,
    /// The data are saved and loaded again.
    Reload,
    /// Slots change their core.
    Hop,
    /// A slot changes its node; the next events need not wait for it.
    Move,
    /// A replica takes over, and hands back.
    Failover,
    /// The replica's own clients run slow scripts.
    BusyReplica,
    /// A library takes the place of an older one.
    Library,
    /// The node is asked to end, and started again.
    Restart,
    /// The node is killed, if what it has acknowledged is on the disk, and started again.
    Kill,
}

/// Which readers a round has: what is read first by one of them is found only where another does not read yet.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Readers {
    Files,
    Replicas,
    All,
}

/// What happens in a round.
pub fn draw(random: &mut Random, in_cluster: bool) -> Vec<Event> {
    let readers = *random.pick(&[&Readers::Files, &Readers::Replicas, &Readers::All]);
    let mut events = match readers {
        Readers::Files => vec![Event::NobodyFollows],
        Readers::Replicas => vec![Event::NobodyReads],
        Readers::All => Vec::new(),
    };
    events.extend((0..1 + random.below(4)).map(|_| match random.below(100) {
        _ if in_cluster && random.chance(15) => Event::Hop,
        _ if in_cluster && random.chance(20) => Event::Move,
        _ if readers != Readers::Files && random.chance(12) => Event::Failover,
        _ if readers != Readers::Files && random.chance(8) => Event::BusyReplica,
        0..10 => Event::Rewrite,
        10..20 => Event::Save,
        20..25 => Event::Reload,
        25..30 => Event::Restart,
        30..38 => Event::Kill,
        38..42 => Event::Cut,
        42..44 => Event::NobodyReads,
        44..46 => Event::Library,
        46..70 if readers != Readers::Files => Event::Replica,
        _ if readers == Readers::Replicas => Event::Replica,
        _ => Event::AppendOnly,
    }));
    events.push(Event::SomebodyReads);
    events
}

impl Event {
    pub fn happen(self, stage: &mut Stage, random: &mut Random, diary: &Diary) {
        let number = random.index(stage.nodes.len());
        if let Event::Move = self {
            let tag = random.index(stage.plan.tags.len());
            return super::moves::begin(stage, tag, number, &|line| diary.note(line));
        }
        if let Event::BusyReplica = self {
            diary.note(format!("node {number}: its replica runs slow scripts"));
            return keep_busy(&stage.nodes[number].followers[0].server, &stage.plan.tags);
        }
        if let Event::SomebodyReads = self {
            return stage.nodes.iter_mut().enumerate().for_each(|(number, node)| {
                if !node.has_reader() {
                    let event = if random.chance(50) { Event::AppendOnly } else { Event::Replica };
                    event.happen_to(node, random, &|line| diary.note(format!("node {number}: {line}")));
                }
            });
        }
        self.happen_to(&mut stage.nodes[number], random, &|line| diary.note(format!("node {number}: {line}")));
    }

    fn happen_to(self, node: &mut Node, random: &mut Random, note: &dyn Fn(&str)) {
        match self {
            Event::Replica => {
                let number = random.index(node.followers.len());
                if node.followers[number].follows {
                    node.leave(number);
                    note(&format!("replica {number} has left"));
                } else {
                    note(&format!("replica {number} comes"));
                    node.attach(number);
                }
            }
            Event::Cut => {
                note("the links to replicas are cut");
                node.must("CLIENT KILL TYPE replica");
            }
            Event::NobodyFollows => {
                (0..node.followers.len()).for_each(|number| node.leave(number));
                note("all replicas have left");
                node.wait_for("repl_backlog_active", "0");
                note("the log is given up");
            }
            Event::NobodyReads => {
                if node.appends() {
                    Event::AppendOnly.happen_to(node, random, note);
                }
                Event::NobodyFollows.happen_to(node, random, note);
            }
            Event::AppendOnly => {
                let to = if node.appends() { "no" } else { "yes" };
                note(&format!("appendonly {to}"));
                node.must(&format!("CONFIG SET appendonly {to}"));
                node.must("CONFIG REWRITE");
            }
            Event::Rewrite => ask(node, "BGREWRITEAOF", note),
            Event::Save => {
                let line = random.pick(&["BGSAVE", "BGSAVE SCHEDULE", "SAVE"]);
                ask(node, line, note);
            }
            Event::Reload => {
                let line = if node.appends() && random.chance(50) { "DEBUG LOADAOF" } else { "DEBUG RELOAD" };
                ask(node, line, note);
            }
            Event::Hop => super::moves::hop(node, random, note),
            Event::Failover => {
                if !node.followers[0].follows {
                    note("replica 0 comes");
                    node.attach(0);
                }
                super::roles::there_and_back(node, note);
            }
            Event::Library => {
                note("FUNCTION LOAD");
                node.load_library();
            }
            Event::Restart => restart(node, note),
            Event::Kill if node.is_safe && node.appends() => {
                node.wait_for_files();
                note("kill -9");
                node.server.signal(Signal::SIGKILL);
                node.server.wait_for_exit();
                node.server.restart();
                note("started again");
            }
            Event::Kill | Event::SomebodyReads | Event::Move | Event::BusyReplica => {}
        }
    }
}

/// Runs slow scripts that only read. The server refuses those whose keys it does not have.
fn keep_busy(server: &Server, tags: &[String]) {
    const SCRIPTS: usize = 12;
    let mut client = server.connect();
    client.line("READONLY");
    for tag in tags.iter().cycle().take(SCRIPTS) {
        client.cmd(&["EVAL_RO", &slowly("return redis.call('EXISTS', KEYS[1])"), "1", &format!("{tag}s0")]);
    }
    // Other cores hear a moment later that the last script has ended.
    field(server, "role");
}

/// Asks for what may be refused just now.
fn ask(node: &Node, line: &str, note: &dyn Fn(&str)) {
    note(line);
    note(&format!("{line}: {}", node.ask(line)));
}

/// Without files of its own, the node saves its data first.
fn restart(node: &mut Node, note: &dyn Fn(&str)) {
    if node.appends() {
        note("SIGTERM");
        node.server.stop();
    } else {
        note("SHUTDOWN SAVE");
        let mut client = node.server.connect();
        let is_ending = holds_within(LIMIT, || {
            client.send(b"SHUTDOWN SAVE\r\n");
            let Ok(reply) = client.try_read() else { return true };
            assert!(reply.to_string().starts_with("-BUSY"), "SHUTDOWN SAVE: {reply}");
            false
        });
        assert!(is_ending, "scripts keep the node busy");
        node.server.wait_for_exit();
    }
    node.server.restart();
    note("started again");
}
