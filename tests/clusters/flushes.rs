//! The snapshot that follows FLUSHALL is in the way of no command.

use std::time::Duration;

use crate::cluster::{Node, wait_until};
use crate::linux::Disk;
use crate::run::simulate;

const OPTIONS: &str = "--dir /data --bind 0.0.0.0 --protected-mode no --enable-debug-command yes --cores 2 \
    --active-cores all --save \"3600 1000\"";

#[test]
fn a_command_that_saves_waits_for_the_snapshot_of_a_flush() {
    simulate(2, |_| {
        let node = Node::new(0, OPTIONS);
        node.restart();
        node.host.set_disk(Disk { sync_time: Duration::from_millis(200), ..Disk::default() });
        let is_saving = || node.info("rdb_bgsave_in_progress") == "1";
        for (command, reply) in [("SAVE", "+OK"), ("BGSAVE", "+Background saving started"), ("DEBUG RELOAD", "+OK")] {
            let mut client = node.client();
            client.check(&[("SET old 1", "+OK"), ("FLUSHALL", "+OK")]);
            wait_until("the snapshot of the flush begins", is_saving);
            client.check(&[("SET new 1", "+OK"), (command, reply)]);
            wait_until("the snapshot ends", || !is_saving());
            node.lose_power();
            node.restart();
            assert_eq!(node.ask("KEYS *"), "['new']", "{command}");
        }
    });
}

#[test]
fn save_follows_a_flush_that_has_ended_a_background_snapshot() {
    simulate(4, |seed| {
        let node = Node::new(0, &format!("{OPTIONS} {}", ["", "--save \"\""][seed as usize % 2]));
        node.restart();
        node.host.set_disk(Disk { sync_time: Duration::from_millis(200), ..Disk::default() });
        let replies = node.client().ask_all(&["SET old 1", "BGSAVE", "FLUSHALL", "SET new 1", "SAVE"]);
        assert!(!replies.iter().any(|reply| reply.is_error()), "{replies:?}");
        node.lose_power();
        node.restart();
        assert_eq!(node.ask("KEYS *"), "['new']");
    });
}
