//! `entries-read` and `lag` of consumer groups under random commands: beside Valkey, on replicas, and after a restart.
//!
//! `SLOTCORE_DIFF_SEED` repeats a run.

use super::APPENDING;
use crate::replication::nodes::{follow, node, pair, settle, wait_until_up};
use crate::support::random::Random;
use crate::support::{Client, Kind, Server, check, fresh_seed, number_from_env};

const STREAMS: usize = 150;
const COMMANDS_PER_STREAM: usize = 30;

fn seeded() -> Random {
    let seed = number_from_env("SLOTCORE_DIFF_SEED", fresh_seed());
    println!("SLOTCORE_DIFF_SEED={seed}");
    Random::new(seed)
}

/// Makes a stream with a group, and changes both. All ids are close to each other, so that the group often stands at an
/// end of the stream or at a deleted entry, and XSETID often goes back behind deleted entries.
pub fn stream_commands(random: &mut Random, key: &str) -> Vec<String> {
    let mut last = 0;
    let mut lines = vec![format!("XGROUP CREATE {key} g 0 MKSTREAM")];
    lines.extend((0..COMMANDS_PER_STREAM).map(|_| {
        let (id, other) = ((last + 1u64).saturating_sub(random.below(6)), random.below(last + 1));
        let (few, consumer) = (random.below(5), random.pick(&["ann", "bob"]));
        match random.below(22) {
            0..7 => {
                last += 1;
                format!("XADD {key} {last} f v")
            }
            7..10 => format!("XDEL {key} {id}"),
            10 => format!("XTRIM {key} MAXLEN {few}"),
            11 => format!("XTRIM {key} MINID {id}"),
            12 => format!("XGROUP SETID {key} g {id}"),
            13 => format!("XGROUP SETID {key} g {id} ENTRIESREAD {other}"),
            14 => format!("XSETID {key} {last} ENTRIESADDED {} MAXDELETEDID {other}", last + few),
            15 => format!("XCLAIM {key} g {consumer} 0 {id} FORCE JUSTID LASTID {id}"),
            16 => format!("XREADGROUP GROUP g {consumer} COUNT {few} NOACK STREAMS {key} >"),
            _ => format!("XREADGROUP GROUP g {consumer} COUNT {few} STREAMS {key} >"),
        }
    }));
    lines
}

/// These fields of the stream's groups.
pub fn group_fields(client: &mut Client, key: &[u8], names: &[&str]) -> String {
    let groups = client.cmd(&[b"XINFO", &b"GROUPS"[..], key]).value;
    let fields = groups.items().iter().flat_map(|group| names.iter().map(|name| (name, group.field(name))));
    format!("{}: {:?}", key.escape_ascii(), fields.collect::<Vec<_>>())
}

#[test]
fn groups_count_as_those_of_valkey() {
    if !Kind::Valkey.is_there("groups_count_as_those_of_valkey") {
        return;
    }
    let random = &mut seeded();
    let servers = [Kind::Slotcore, Kind::Valkey].map(|kind| Server::start(kind, &["--stream-node-max-entries", "4"]));
    let mut clients = servers.each_ref().map(Server::connect);
    for number in 0..STREAMS {
        let commands = stream_commands(random, &format!("s{number}"));
        let lines: Vec<String> =
            commands.into_iter().flat_map(|line| [line, format!("XINFO GROUPS s{number}")]).collect();
        let [ours, theirs] = clients.each_mut().map(|client| client.pipeline(&lines));
        for (at, (our, their)) in ours.iter().zip(&theirs).enumerate() {
            assert_eq!(our.to_string(), their.to_string(), "after {:#?}", &lines[..=at]);
        }
    }
}

#[test]
fn a_count_above_the_added_entries_is_lowered_also_on_replicas() {
    let (primary, replica) = pair(Kind::Slotcore, Kind::Redis, &[]);
    let lines = ["XADD s 1 f v", "XGROUP CREATE s a 0 ENTRIESREAD 7", "XGROUP CREATE s b 0", "XADD s 2 f v"];
    lines.iter().chain(&["XGROUP SETID s b 1 ENTRIESREAD 7"]).for_each(|line| _ = primary.connect().must(line));
    settle(&primary, &replica);
    for server in [&primary, &replica] {
        let groups = server.connect().must("XINFO GROUPS s");
        let counts = groups.items().iter().map(|group| group.field("entries-read").expect("a count").integer());
        assert_eq!(counts.collect::<Vec<_>>(), [1, 2], "{:?}", server.kind);
    }
}

#[test]
fn replicas_and_files_have_the_counts_of_the_primary() {
    let random = &mut seeded();
    let mut primary = node(Kind::Slotcore, APPENDING);
    let replicas = [Kind::Slotcore, Kind::Redis].map(|kind| node(kind, &[]));
    for replica in &replicas {
        follow(replica, primary.port);
        wait_until_up(replica);
    }
    let keys: Vec<String> = (0..STREAMS).map(|number| format!("s{number}")).collect();
    let lines: Vec<String> = keys.iter().flat_map(|key| stream_commands(random, key)).collect();
    let mut client = primary.connect();
    lines.chunks(500).for_each(|some| drop(client.pipeline(some)));
    let all = |server: &Server| -> Vec<String> {
        let (client, names) = (&mut server.connect(), ["last-delivered-id", "pending", "entries-read"]);
        keys.iter().map(|key| group_fields(client, key.as_bytes(), &names)).collect()
    };
    let expected = all(&primary);
    for replica in &replicas {
        settle(&primary, replica);
        expected.iter().zip(all(replica)).for_each(|(ours, theirs)| assert_eq!(*ours, theirs, "{:?}", replica.kind));
        assert!(!replica.log().contains("CRITICAL"), "{}", replica.log());
    }
    super::restarts::restart(&mut primary);
    expected.iter().zip(all(&primary)).for_each(|(before, after)| assert_eq!(*before, after));
}

/// Redis 7.0 records only the claims. So did earlier releases in their append-only files.
#[test]
fn a_replica_counts_the_reads_of_a_primary_that_does_not_record_the_count() {
    let (primary, replica) = (node(Kind::Redis, &[]), node(Kind::Slotcore, &[]));
    let client = &mut primary.connect();
    client.pipeline(&["XADD s 1 f v", "XGROUP CREATE s g 0", "XREADGROUP GROUP g c STREAMS s >"]);
    follow(&replica, primary.port);
    wait_until_up(&replica);
    client.pipeline(&["XADD s 2 f v", "XADD s 3 f v", "XADD s 4 f v", "XREADGROUP GROUP g c COUNT 2 STREAMS s >"]);
    settle(&primary, &replica);
    let group =
        "[['name', 'g', 'consumers', :1, 'pending', :3, 'last-delivered-id', '3-0', 'entries-read', :3, 'lag', :1]]";
    check(&mut replica.connect(), &[("XINFO GROUPS s", group)]);
}

/// Redis 7.0 accepts an XSETID that later versions refuse.
#[test]
fn a_replica_follows_a_last_id_that_goes_back_behind_a_deleted_entry() {
    let (primary, replica) = (node(Kind::Redis, &[]), node(Kind::Slotcore, &[]));
    follow(&replica, primary.port);
    wait_until_up(&replica);
    let client = &mut primary.connect();
    client.pipeline(&["XADD s 1 f v", "XADD s 3 f v", "XDEL s 3", "XSETID s 1-0", "XADD s 2 f new"]);
    settle(&primary, &replica);
    let entries = client.must("XRANGE s - +").to_string();
    check(&mut replica.connect(), &[("XRANGE s - +", &entries), ("DEBUG RELOAD", "+OK"), ("XRANGE s - +", &entries)]);
}
