//! TLS between nodes: replicas, the bus, MIGRATE, migrations of slots, core ports, and slotcore's own tools.

use std::process::Command;

use super::LIMIT;
use super::authority::{Authority, Node};
use crate::cluster::nodes::{CLUSTER, PATIENT, id_of, state, wait_until_linked};
use crate::replication::compare::{Sameness, assert_same};
use crate::replication::nodes::{Info, fill, follow, granted, part_of, settle, wait_for_replicas};
use crate::support::ports::free_port;
use crate::support::{Kind, check, holds_within};

const REPLICATION: &[&str] =
    &["--tls-replication", "yes", "--repl-diskless-sync-delay", "0", "--enable-debug-command", "yes"];

#[test]
fn replicas_get_snapshot_and_stream_from_either_kind_of_primary() {
    let authority = Authority::new();
    for (kinds, diskless) in [
        ([Kind::Slotcore, Kind::Slotcore], "yes"),
        ([Kind::Slotcore, Kind::Slotcore], "no"),
        ([Kind::Slotcore, Kind::Redis], "yes"),
        ([Kind::Redis, Kind::Slotcore], "yes"),
    ] {
        let args = [REPLICATION, &["--repl-diskless-sync", diskless, "--rdbcompression", "no"]].concat();
        let [primary, replica] = kinds.map(|kind| authority.node(kind, &args));
        fill(&primary.server, 500, 20_000);
        // This client takes core 0, so that the replica's connection must move there.
        let mut writer = primary.server.connect();
        follow(&replica.server, primary.tls_port);
        wait_for_replicas(&primary.server, 1);
        check(&mut writer, &[("SETRANGE long 500000 x", ":500001"), ("WAIT 1 0", ":1")]);
        assert_eq!(part_of(&Info::of(&primary.server), 0, "port"), Some(replica.tls_port.to_string()));
        check(&mut writer, &[("CLIENT KILL TYPE replica", ":1"), ("SET later 1", "+OK")]);
        settle(&primary.server, &replica.server);
        assert_eq!(granted(&primary.server), (1, 1), "{kinds:?}");
        assert_same(&primary.server, &[&replica.server], Sameness::All);
    }
}

#[test]
fn a_replica_follows_no_primary_of_another_authority() {
    let (own, other) = (Authority::new(), Authority::new());
    let primary = other.node(Kind::Slotcore, &["--tls-auth-clients", "no"]);
    let replica = own.node(Kind::Slotcore, REPLICATION);
    follow(&replica.server, primary.tls_port);
    assert!(holds_within(LIMIT, || replica.server.log().contains("invalid peer certificate")));
    assert_eq!(granted(&primary.server), (0, 0));
}

fn member(authority: &Authority, kind: Kind, args: &[&str]) -> Node {
    authority.node(kind, &[CLUSTER, PATIENT, REPLICATION, &["--tls-cluster", "yes"], args].concat())
}

/// Gives all slots to the first node, and waits until the others know that.
fn join(nodes: &[&Node]) {
    let mut first = nodes[0].server.connect();
    first.pipeline(&["CLUSTER SET-CONFIG-EPOCH 1", "CLUSTER ADDSLOTSRANGE 0 16383"]);
    nodes[1..].iter().for_each(|node| _ = first.must(&format!("CLUSTER MEET 127.0.0.1 {}", node.tls_port)));
    let ids: Vec<String> = nodes.iter().map(|node| id_of(&node.server)).collect();
    for mut client in nodes.iter().map(|node| node.server.connect()) {
        assert!(holds_within(LIMIT, || {
            let known = client.must("CLUSTER NODES").text();
            state(&mut client) == "ok" && ids.iter().all(|id| known.contains(id))
        }));
    }
}

#[test]
fn a_cluster_with_redis_redirects_each_client_to_a_port_of_its_kind_and_moves_keys() {
    let authority = Authority::new();
    for kinds in [[Kind::Slotcore, Kind::Redis], [Kind::Redis, Kind::Slotcore]] {
        let [owner, other] = kinds.map(|kind| member(&authority, kind, &[]));
        join(&[&owner, &other]);
        for (mut client, port) in
            [(other.server.connect(), owner.server.port), (authority.connect(other.tls_port), owner.tls_port)]
        {
            check(&mut client, &[("GET a", &format!("-MOVED 15495 127.0.0.1:{port}"))]);
            assert_eq!(client.must("CLUSTER SLOTS").items()[0].items()[2].items()[1].integer(), i64::from(port));
            assert!(client.must("CLUSTER NODES").text().contains(&format!(":{port}@{}", owner.tls_port + 10_000)));
        }
        let (mut source, mut target) = (authority.connect(owner.tls_port), authority.connect(other.tls_port));
        target.must(&format!("CLUSTER SETSLOT 15495 IMPORTING {}", id_of(&owner.server)));
        source.must("CONFIG SET rdbcompression no");
        source.must("SETRANGE a 8000000 x");
        source.must(&format!("CLUSTER SETSLOT 15495 MIGRATING {}", id_of(&other.server)));
        let migrate = |port| format!("MIGRATE 127.0.0.1 {port} a 0 20000");
        let ask = format!("-ASK 15495 127.0.0.1:{}", other.tls_port);
        check(&mut source, &[(&migrate(other.tls_port), "+OK"), ("GET a", &ask)]);
        check(&mut target, &[("ASKING", "+OK"), ("STRLEN a", ":8000001")]);

        // A long packet on the bus.
        target.must("SUBSCRIBE channel");
        source.cmd(&["PUBLISH", "channel", &"x".repeat(3_000_000)]);
        assert_eq!(target.read().value.items()[2].bytes().len(), 3_000_000);
    }
}

#[test]
fn the_bus_admits_no_node_without_a_certificate_of_the_authority() {
    let (authority, other) = (Authority::new(), Authority::new());
    let node = member(&authority, Kind::Slotcore, &["--tls-auth-clients", "no", "--loglevel", "debug"]);
    // It trusts the node, but the node does not trust it.
    let stranger = member(&other, Kind::Slotcore, &["--tls-ca-cert-file", &authority.path("ca.crt")]);
    stranger.server.connect().must(&format!("CLUSTER MEET 127.0.0.1 {}", node.tls_port));
    assert!(holds_within(LIMIT, || node.server.log().contains("invalid peer certificate")));
    assert_eq!(node.server.connect().must("CLUSTER NODES").text().lines().count(), 1);
}

#[test]
fn slots_migrate_and_a_replica_takes_over_with_core_ports() {
    let authority = Authority::new();
    let [source, target, replica] = [(); 3].map(|()| member(&authority, Kind::Slotcore, &["--core-ports", "yes"]));
    join(&[&source, &target, &replica]);
    replica.server.connect().must(&format!("CLUSTER REPLICATE {}", id_of(&target.server)));
    wait_until_linked(&replica.server);
    let mut client = authority.connect(source.tls_port);
    client.must("SETRANGE a 1000000 x");
    client.must("CONFIG SET primaryuser mover primaryauth x");
    let migrate = format!("CLUSTER MIGRATESLOTS SLOTSRANGE 15495 15495 NODE {}", id_of(&target.server));
    // The source's user must be allowed to write what it sends.
    let mut receiver = target.server.connect();
    receiver.must("ACL SETUSER mover on >x ~* +cluster|syncslots");
    client.must(&migrate);
    assert!(holds_within(LIMIT, || client.must("CLUSTER GETSLOTMIGRATIONS").to_string().contains("'failed'")));
    assert_eq!(receiver.info_number("acl_access_denied_cmd"), 1);
    receiver.must("ACL SETUSER mover +@write");
    client.must(&migrate);
    let mut owned_by = |node: &Node| {
        let core_port = node.tls_port + 100 + (15495 / 64 % crate::support::server::cores()) as u16;
        assert!(holds_within(LIMIT, || client.line("STRLEN a").to_string()
            == format!("-MOVED 15495 127.0.0.1:{core_port}")));
        let mut owner = authority.connect(core_port);
        assert!(holds_within(LIMIT, || owner.line("STRLEN a").to_string() == ":1000001"));
    };
    owned_by(&target);
    check(&mut source.server.connect(), &[("GET a", &format!("-MOVED 15495 127.0.0.1:{}", target.server.port))]);
    let mut admin = replica.server.connect();
    assert!(holds_within(LIMIT, || admin.line("GET a").to_string().ends_with(&format!(":{}", target.server.port))));
    admin.must("CLUSTER FAILOVER");
    owned_by(&replica);
}

#[test]
fn the_own_tools_create_and_check_a_cluster_that_has_only_tls() {
    let authority = Authority::new();
    let nodes = [(); 3].map(|()| member(&authority, Kind::Slotcore, &[]));
    nodes.iter().for_each(|node| _ = node.server.connect().must("CONFIG SET port 0"));
    let [certificate, key, ca] = ["node.crt", "node.key", "ca.crt"].map(|file| authority.path(file));
    let addresses = nodes.each_ref().map(|node| format!("127.0.0.1:{}", node.tls_port));
    let run = |words: &[&str]| {
        let mut command = Command::new(&Kind::Slotcore.command_line()[0]);
        let output =
            command.args(words).args(["--tls", "--cert", &certificate, "--key", &key, "--cacert", &ca]).output();
        let output = output.expect("slotcore starts");
        assert!(output.status.success(), "{words:?}: {output:?}");
    };
    run(&["cluster", "create", &addresses[0], &addresses[1], &addresses[2], "--yes"]);
    run(&["cluster", "check", &addresses[1]]);
    run(&["health", &addresses[2]]);

    // Without --cacert, the CAs of the system count.
    let is_trusted_with = |bundle: &str| {
        let mut command = Command::new(&Kind::Slotcore.command_line()[0]);
        command.args(["health", &addresses[2], "--tls", "--cert", &certificate, "--key", &key]);
        command.env("SSL_CERT_FILE", bundle).env("SSL_CERT_DIR", "").output().expect("slotcore starts").status.success()
    };
    assert!(is_trusted_with(&ca) && !is_trusted_with("/dev/null"));
}

#[test]
fn a_replica_that_cannot_reach_its_primary_without_tls_is_a_replica_and_says_why() {
    let authority = Authority::new();
    let [primary, replica] = [(); 2].map(|()| member(&authority, Kind::Slotcore, &["--tls-replication", "no"]));
    join(&[&primary, &replica]);
    let (id, mut client) = (id_of(&primary.server), replica.server.connect());
    primary.server.connect().must("CONFIG SET port 0");
    assert!(holds_within(LIMIT, || client.line("GET a").to_string().ends_with(&format!(":{}", primary.tls_port))));
    check(&mut client, &[(&format!("CLUSTER REPLICATE {id}"), "+OK"), ("FLUSHALL", "-READONLY...")]);
    assert!(holds_within(LIMIT, || replica.server.log().contains("it has no plain port, and tls-replication is no")));
    client.must("CONFIG SET tls-replication yes");
    wait_until_linked(&replica.server);
}

#[test]
fn nodes_with_tls_and_the_shipped_users_form_a_cluster_by_themselves() {
    let authority = Authority::new();
    let users = std::fs::read_to_string("conf/users.acl").expect("the shipped users");
    let rights = "+psync +cluster +config|get +dbsize +client|setname +client|list";
    let users = users.replace("replica off", "replica on >x").replace("+psync", rights);
    std::fs::write(authority.path("users.acl"), users).expect("a file");
    let ports = [(); 3].map(|()| free_port().to_string());
    let hosts = format!("hosts:{}", ports.each_ref().map(|port| format!("127.0.0.1:{port}")).join(","));
    let nodes = ports.each_ref().map(|port| {
        let users = ["--aclfile", &authority.path("users.acl"), "--masteruser", "replica", "--masterauth", "x"];
        let discovery = ["--tls-port", port, "--cluster-discovery", &hosts, "--cluster-discovery-replicas", "0"];
        member(&authority, Kind::Slotcore, &[&users[..], &discovery].concat())
    });
    for mut client in nodes.iter().map(|node| node.server.connect()) {
        client.must("AUTH replica x");
        assert!(holds_within(LIMIT, || state(&mut client) == "ok"));
        assert_eq!(client.info_number("acl_access_denied_cmd"), 0);
    }
}
