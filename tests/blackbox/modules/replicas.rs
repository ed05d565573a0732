//! Replicas with and without the modules.

use super::{WRITES, digests, write};
use crate::replication::fake::Link;
use crate::replication::nodes::{SYNC_LIMIT, follow, node, pair, settle};
use crate::support::{Kind, check, holds_within};

#[test]
fn replicas_get_values_by_snapshot_and_by_commands() {
    let (primary, replica) = pair(Kind::Slotcore, Kind::Slotcore, &[]);
    write(&primary, WRITES[0]);
    settle(&primary, &replica);
    let chained = node(Kind::Slotcore, &[]);
    follow(&chained, replica.port);
    settle(&primary, &chained);
    write(&primary, WRITES[1]);
    for replica in [&replica, &chained] {
        settle(&primary, replica);
        assert_eq!(digests(replica), digests(&primary));
    }
    assert_eq!(primary.connect().info_number("sync_full"), 1);
}

#[test]
fn a_replica_without_the_module_keeps_its_data_and_follows_again_when_the_keys_are_gone() {
    for kind in [Kind::Redis].into_iter().chain(Kind::newer_peers("a_replica_without_the_module_keeps_its_data")) {
        let (primary, replica) = pair(Kind::Slotcore, kind, &[]);
        write(&primary, &["SET before 1"]);
        settle(&primary, &replica);
        write(&primary, &["MULTI", "SET with 1", "JSON.SET doc $ 1", "EXEC", "SET after 1"]);
        let is_refused = || replica.log().contains("keys have the type ReJSON-RL here");
        assert!(holds_within(SYNC_LIMIT, is_refused), "{kind:?}: {}{}", primary.log(), replica.log());
        check(&mut replica.connect(), &[("MGET before with after", "['1', nil, nil]")]);
        write(&primary, &["DEL doc"]);
        settle(&primary, &replica);
        check(&mut replica.connect(), &[("MGET before with after", "['1', '1', '1']")]);
        assert!(!primary.log().contains("Unable to ask"), "{}", primary.log());
    }
}

#[test]
fn a_server_without_a_port_is_refused_and_another_user_does_not_learn_the_password() {
    let primary = node(Kind::Slotcore, &["--masterauth", "secret", "--repl-diskless-sync", "no"]);
    write(&primary, &["JSON.SET doc $ 1", "ACL SETUSER other on nopass +@all"]);
    // A snapshot for replicas makes the node note its types at once.
    let replica = node(Kind::Slotcore, &[]);
    follow(&replica, primary.port);
    settle(&primary, &replica);
    // Unlike a client, a link passes over the empty lines that a primary sends while a replica waits.
    let mut link = Link::to(&primary);
    let mut check_sync = |requests: &[&str], reply_start: &str| {
        for request in requests {
            link.send(format!("{request}\r\n").as_bytes());
            assert_eq!(link.line(), "+OK");
        }
        link.send(b"PSYNC ? -1\r\n");
        let reply = link.line();
        assert!(reply.starts_with(reply_start), "{reply}");
    };
    let refused = "-NOMASTERLINK Can't SYNC: keys have the type ReJSON-RL here";
    check_sync(&["REPLCONF listening-port 0"], refused);

    replica.connect().must("CONFIG SET requirepass secret");
    let introduction = format!("REPLCONF listening-port {}", replica.port);
    check_sync(&["AUTH other any", &introduction], refused);
    check_sync(&["AUTH default any", &introduction], "+FULLRESYNC");
}
