//! Replicas and files beside Valkey 9. The tests are left out where this machine has no valkey-server.

use std::fs;

use super::compare::{Sameness, assert_same};
use super::load::Load;
use super::nodes::{Info, SYNC_LIMIT, fill, follow, is_up, node};
use super::seed;
use crate::support::random::Random;
use crate::support::{Kind, Server, holds_within};

fn digest(server: &Server) -> String {
    let mut client = server.connect();
    assert!(holds_within(SYNC_LIMIT, || client.info_number("loading") == 0));
    client.must("DEBUG DIGEST").text()
}

#[test]
fn each_kind_follows_the_other_under_load_and_takes_over() {
    if !Kind::Valkey.is_there("each_kind_follows_the_other_under_load_and_takes_over") {
        return;
    }
    let mut random = Random::new(seed("valkey"));
    for kinds in [[Kind::Valkey, Kind::Slotcore], [Kind::Slotcore, Kind::Valkey]] {
        let [first, second] = kinds.map(|kind| node(kind, &[]));
        fill(&first, 100, 500);
        let load = Load::start(&first, random.next());
        follow(&second, first.port);
        assert!(holds_within(SYNC_LIMIT, || is_up(&second)), "{}", second.log());
        load.finish();
        assert_same(&first, &[&second], Sameness::All);
        first.connect().must("FAILOVER");
        assert!(holds_within(SYNC_LIMIT, || Info::of(&second).is("role", "master") && is_up(&first)));
        Load::start(&second, random.next()).finish();
        assert_same(&second, &[&first], Sameness::All);
    }
}

#[test]
fn snapshots_and_append_only_files_go_to_valkey_and_come_back() {
    if !Kind::Valkey.is_there("snapshots_and_append_only_files_go_to_valkey_and_come_back") {
        return;
    }
    let mut random = Random::new(seed("files"));
    for (appendonly, shutdown) in [("no", "SHUTDOWN SAVE\r\n"), ("yes", "SHUTDOWN NOSAVE\r\n")] {
        let dir = crate::support::server::fresh_dir();
        let args = ["--dir", dir.to_str().expect("a path of text"), "--appendonly", appendonly];
        let mut before = None;
        for kind in [Kind::Slotcore, Kind::Valkey, Kind::Slotcore] {
            let mut server = node(kind, &args);
            assert!(before.is_none_or(|before| before == digest(&server)), "{kind:?}, appendonly {appendonly}");
            let load = Load::start(&server, random.next());
            server.connect().must(if appendonly == "yes" { "BGREWRITEAOF" } else { "SAVE" });
            load.finish();
            super::compare::expire_all(&server);
            before = Some(digest(&server));
            server.connect().send(shutdown.as_bytes());
            server.wait_for_exit();
        }
        fs::remove_dir_all(dir).expect("the folder goes");
    }
}
