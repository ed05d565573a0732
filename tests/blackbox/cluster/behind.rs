//! A replica with a core that is behind with its primary's stream: snapshots wait until all cores have caught up.

use super::moving::tags;
use super::nodes::{LIMIT, join, meet, patient_node, replicate};
use crate::support::client::encode;
use crate::support::{Client, Server, holds_within};

const SAID: &str = "-ERR Errors trying to SHUTDOWN. Check logs.";

struct Stage {
    replica: Server,
    at_primary: Client,
    /// Clients of the replica's cores.
    at_cores: [Client; 2],
    /// A key of each core.
    keys: [String; 2],
    writes: u32,
    /// It need only live.
    _primary: Server,
}

impl Stage {
    fn new(args: &[&str]) -> Stage {
        let primary = patient_node(&[]);
        let replica = patient_node(&[&["--cores", "2", "--core-ports", "yes", "--save", ""], args].concat());
        join(&[&primary]);
        meet(&primary, &[&replica]);
        replicate(&[&primary, &replica], &replica, &primary);
        let at_cores = [0, 1].map(|core| Stage::connect(&replica, core));
        let keys = [(0, 63), (64, 127)].map(|(first, last)| tags(first, last, 1).swap_remove(0));
        let mut stage = Stage { at_primary: primary.connect(), replica, at_cores, keys, writes: 0, _primary: primary };
        assert!(holds_within(LIMIT, || stage.has_no_rewrite()));
        stage.write_and_wait_for(1);
        stage
    }

    fn connect(replica: &Server, core: u16) -> Client {
        let address = format!("127.0.0.1:{}", replica.port + 100 + core);
        let mut client = Client::connect(&address).expect("a core's port");
        client.must("READONLY");
        client
    }

    fn has_no_rewrite(&mut self) -> bool {
        let text = self.at_cores[0].must("INFO persistence").text();
        ["aof_rewrite_in_progress:0", "aof_rewrite_scheduled:0"].iter().all(|line| text.contains(line))
    }

    /// Writes to both cores, the second one first.
    fn write(&mut self) {
        self.writes += 1;
        for key in self.keys.iter().rev() {
            self.at_primary.must(&format!("SET {key} {}", self.writes));
        }
    }

    /// Writes, and waits until a core of the replica has it.
    fn write_and_wait_for(&mut self, core: usize) {
        self.write();
        let (line, value) = (format!("GET {}", self.keys[core]), format!("'{}'", self.writes));
        let has_come = holds_within(LIMIT, || self.at_cores[core].line(&line).to_string() == value);
        assert!(has_come, "the replica does not follow: {}", self.replica.log());
    }

    /// Has the second core sleep, and the first one send it something of the stream meanwhile.
    fn fall_behind(&mut self) {
        self.at_cores[1].send(b"DEBUG SLEEP 0.5\r\n");
        self.write_and_wait_for(0);
    }

    /// On the second core.
    fn run_endless_script(&mut self) {
        self.at_cores[1].send(&encode(&["EVAL_RO", "while true do end", "1", &self.keys[1]]));
    }

    fn kill_script(&mut self) {
        assert!(holds_within(LIMIT, || self.at_cores[0].line("SCRIPT KILL").to_string() == "+OK"));
        assert!(self.at_cores[1].read().is_error());
    }

    fn wake_up(&mut self) {
        assert_eq!(self.at_cores[1].read().to_string(), "+OK");
    }
}

#[test]
fn a_save_leaves_a_rewrite_alone_that_waits_too() {
    for appendonly in ["yes", "no"] {
        let mut stage = Stage::new(&["--appendonly", appendonly]);
        let mut saver = Stage::connect(&stage.replica, 0);
        for _ in 0..2 {
            stage.fall_behind();
            stage.at_cores[0].must("BGREWRITEAOF");
            assert_eq!(saver.line("SAVE").to_string(), "+OK");
            stage.wake_up();
            assert!(holds_within(LIMIT, || stage.has_no_rewrite()), "{}", stage.replica.log());
            stage.write_and_wait_for(1);
        }
        stage.at_cores[0].must("BGSAVE");
    }
}

#[test]
fn a_shutdown_whose_snapshot_waits_can_be_called_off() {
    let mut stage = Stage::new(&[]);
    let mut ender = Stage::connect(&stage.replica, 0);
    for before in ["PING", "BGREWRITEAOF"] {
        stage.fall_behind();
        stage.at_cores[0].must(before);
        ender.send(b"SHUTDOWN SAVE\r\n");
        assert!(holds_within(LIMIT, || stage.at_cores[0].line("SHUTDOWN ABORT").to_string() == "+OK"));
        assert_eq!(ender.read().to_string(), SAID);
        stage.wake_up();
        // The link goes on, too.
        stage.write_and_wait_for(1);
        assert_eq!(stage.at_cores[0].line("SAVE").to_string(), "+OK");
    }
}

/// The snapshot is asked for before the script counts as slow, while its core has something to apply.
#[test]
fn the_stream_goes_on_after_a_snapshot_has_waited_for_a_slow_script() {
    let mut stage = Stage::new(&["--busy-reply-threshold", "1000"]);
    stage.run_endless_script();
    stage.write_and_wait_for(0);
    stage.at_cores[0].must("BGSAVE");
    stage.write();
    stage.kill_script();
    stage.write_and_wait_for(1);
}

/// What is needed at once does not wait for a script without end.
#[test]
fn a_replica_serves_another_after_a_slow_script() {
    let mut stage = Stage::new(&["--busy-reply-threshold", "10"]);
    stage.run_endless_script();
    // Not by the port of a core, where this is about that core alone.
    let mut any = stage.replica.connect();
    assert!(holds_within(LIMIT, || any.line("DBSIZE").to_string().starts_with("-BUSY")));
    stage.write();
    let last = Server::slotcore(&[]);
    last.connect().must(&format!("REPLICAOF 127.0.0.1 {}", stage.replica.port));
    // As in Redis, its PING gets BUSY until then.
    stage.kill_script();
    let value = format!("'{}'", stage.writes);
    let is_there = || stage.keys.iter().all(|key| last.connect().line(&format!("GET {key}")).to_string() == value);
    assert!(holds_within(LIMIT, is_there), "{}", stage.replica.log());
    stage.write_and_wait_for(1);
}
