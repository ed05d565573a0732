//! The configuration of Redis 8 and Valkey 9.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt;

use nix::unistd::{Gid, Group, getegid, geteuid};

use crate::support::server::fresh_dir;
use crate::support::{Client, Kind, Server, check};

fn all_settings(client: &mut Client) -> BTreeMap<String, String> {
    client.must("CONFIG GET *").items().chunks(2).map(|pair| (pair[0].text(), pair[1].text())).collect()
}

#[test]
fn every_directive_of_the_peers_is_listed_and_takes_their_default() {
    let ours = Server::slotcore(&[]);
    let listed = all_settings(&mut ours.connect());
    for kind in Kind::newer_peers("every_directive_of_the_peers_is_listed_and_takes_their_default") {
        let peer = Server::start(kind, &[]);
        let theirs = all_settings(&mut peer.connect());
        let missing: Vec<&String> = theirs.keys().filter(|name| !listed.contains_key(*name)).collect();
        assert!(missing.is_empty(), "{kind:?} has {missing:?}");
        // These name the peer's own files and port, or have no word for their empty value.
        let is_copied = |name: &str| !matches!(name, "dir" | "port" | "logfile" | "pidfile" | "replicaof" | "slaveof");
        let lines =
            theirs.iter().filter(|(name, _)| is_copied(name)).map(|(name, value)| format!("{name} \"{value}\"\n"));
        let file = fresh_dir().join("all.conf");
        fs::write(&file, lines.collect::<String>()).expect("a configuration");
        Server::start_with_file(Kind::Slotcore, &file, &[]).connect().must("PING");
    }
}

#[test]
fn hidden_directives_of_valkey_are_accepted_and_have_its_defaults() {
    let names = "cluster-message-gossip-perc io-threads-always-active min-io-threads-avoid-copy-reply debug-context \
        min-string-size-avoid-copy-reply min-string-size-avoid-copy-reply-threaded enable-debug-assert lua-enable-insecure-api";
    let settings = |server: &Server| {
        let client = &mut server.connect();
        names.split(' ').map(|name| client.must(&format!("CONFIG GET {name}")).items()[1].text()).collect::<Vec<_>>()
    };
    let defaults = settings(&Server::slotcore(&[]));
    if Kind::Valkey.is_there("hidden_directives_of_valkey_are_accepted_and_have_its_defaults") {
        assert_eq!(defaults, settings(&Server::start(Kind::Valkey, &[])));
    }
}

#[test]
fn files_that_the_peers_have_written_start_a_node_with_their_users() {
    for kind in Kind::newer_peers("files_that_the_peers_have_written_start_a_node_with_their_users") {
        let (settings, rules) = match kind {
            Kind::Redis8 => (
                "lookahead 4 cluster-slot-stats-enabled \"cpu net\" repl-diskless-load flushdb notify-keyspace-events Kga",
                "-@array -vadd -hotkeys|start",
            ),
            _ => {
                ("commandlog-execution-slower-than 7 repl-diskless-load flush-before-load", "-commandlog|reset -module")
            }
        };
        for has_aclfile in [false, true] {
            let dir = fresh_dir();
            let (file, aclfile) = (dir.join("peer.conf"), dir.join("users.acl"));
            fs::write(&aclfile, "").expect("a file for users");
            let text = if has_aclfile { format!("aclfile {}\n", aclfile.display()) } else { String::new() };
            fs::write(&file, text).expect("a configuration");
            let peer = Server::start_with_file(kind, &file, &[]);
            let client = &mut peer.connect();
            client.must(&format!("CONFIG SET {settings}"));
            client.must(&format!("ACL SETUSER app on >secret ~app:* +@all -flushall {rules}"));
            client.must("CONFIG REWRITE");
            if has_aclfile {
                client.must("ACL SAVE");
            }
            let node = Server::start_with_file(Kind::Slotcore, &file, &[]);
            let rows = [
                ("AUTH app secret", "+OK"),
                ("SET app:1 1", "+OK"),
                ("GET b", "-NOPERM..."),
                ("FLUSHALL", "-NOPERM..."),
            ];
            check(&mut node.connect(), &rows);
        }
    }
}

#[test]
fn all_that_config_get_lists_can_be_set_again_unless_redis_refuses_that_too() {
    let (ours, redis) = (Server::slotcore(&[]), Server::redis(&[]));
    let (client, of_redis) = (&mut ours.connect(), all_settings(&mut redis.connect()));
    let settings = all_settings(client);
    assert!(["cores", "import-mode", "primaryauth"].iter().all(|name| settings.contains_key(*name)));
    for (name, value) in settings.iter().filter(|(name, _)| !of_redis.contains_key(*name)) {
        assert_eq!(client.cmd(&["CONFIG", "SET", name.as_str(), value.as_str()]).to_string(), "+OK", "{name}");
    }
}

#[test]
fn the_unix_socket_gets_its_group_or_the_node_does_not_start() {
    // Only root can give a file to a group that it is no member of.
    let gid = if geteuid().is_root() { Gid::from_raw(1) } else { getegid() };
    let group = Group::from_gid(gid).expect("the list of groups").expect("a group").name;
    let dir = fresh_dir();
    let socket = dir.join("node.sock");
    let path = socket.to_str().expect("a path");
    let server = Server::slotcore(&["--unixsocket", path, "--unixsocketgroup", &group]);
    assert_eq!(fs::metadata(&socket).expect("a socket").gid(), gid.as_raw());
    drop(server);
    let args = ["--unixsocket", path, "--unixsocketgroup", "no-such-group"].map(str::to_owned);
    let output = Server::command(Kind::Slotcore, None, 0, &dir, &args).output().expect("the program starts");
    assert!(!output.status.success());
}

#[test]
fn the_compression_methods_of_valkey_mean_yes() {
    let server = Server::slotcore(&["--rdbcompression", "lz4", "--repl-compression", "LZ4"]);
    for name in ["rdbcompression", "repl-compression"] {
        assert_eq!(server.connect().must(&format!("CONFIG GET {name}")).items()[1].text(), "yes");
    }
}
