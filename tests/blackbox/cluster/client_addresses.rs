//! `availability-zone` and `cluster-announce-client-*`: what clients are told, and that nodes and tools keep working.

use std::fs;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::thread;

use super::nodes::{LIMIT, PATIENT, id_of, lines, meet, node, patient_node, state, wait_until_linked};
use crate::admin::cluster;
use crate::support::server::fresh_dir;
use crate::support::{Client, Kind, Server, check, holds_within, uninterrupted};

/// Addresses at which nothing listens.
const ANNOUNCED: &str = "availability-zone z1 cluster-announce-client-ipv4 127.0.0.9 cluster-announce-client-ipv6 ::9 \
    cluster-announce-client-port 1 cluster-announce-client-tls-port 2";

fn nodes_conf(server: &Server) -> String {
    server.connect().must("CLUSTER SAVECONFIG");
    fs::read_to_string(server.dir.join("nodes.conf")).expect("nodes.conf")
}

fn address_of(client: &mut Client, id: &str) -> String {
    lines(client).into_iter().find(|line| line.id == id).map(|line| line.address).unwrap_or_default()
}

/// `owner` has all slots and announces addresses. `other` tells them to its clients until they are taken back.
fn check_spread(owner: Kind, other: Kind) {
    let (owner, other) = (node(owner, PATIENT), node(other, PATIENT));
    let (id, client) = (id_of(&owner), &mut other.connect());
    owner.connect().must(&format!("CONFIG SET {ANNOUNCED}"));
    owner.connect().must("CLUSTER ADDSLOTSRANGE 0 16383");
    meet(&other, &[&owner]);
    assert!(holds_within(LIMIT, || address_of(client, &id).starts_with("127.0.0.9:1") && state(client) == "ok"));
    let slots = format!("[[:0, :16383, ['127.0.0.9', :1, '{id}', ['availability-zone', 'z1']]]]");
    check(client, &[("GET foo", "-MOVED 12182 127.0.0.9:1"), ("CLUSTER SLOTS", &slots)]);
    let shards = client.must("CLUSTER SHARDS").to_string();
    assert!(shards.contains("'port', :1, 'ip', '127.0.0.9', 'endpoint', '127.0.0.9', 'role'"), "{shards}");
    assert!(shards.contains("'health', 'online', 'availability-zone', 'z1']"), "{shards}");
    let fields = ",availability-zone=z1,client-tls-port=2,client-tcp-port=1,client-ipv6=::9,client-ipv4=127.0.0.9,";
    assert!(nodes_conf(&other).contains(fields), "{}", nodes_conf(&other));

    let unset = ["availability-zone", "cluster-announce-client-ipv4", "cluster-announce-client-ipv6"];
    for name in unset {
        assert!(!owner.connect().cmd(&["CONFIG", "SET", name, ""]).is_error());
    }
    owner.connect().must("CONFIG SET cluster-announce-client-port 0 cluster-announce-client-tls-port 0");
    assert!(holds_within(LIMIT, || !nodes_conf(&other).contains("client-")));
    check(client, &[("GET foo", &format!("-MOVED 12182 {}", owner.address()))]);
    assert!(!nodes_conf(&other).contains("zone"));
}

#[test]
fn other_nodes_tell_their_clients_what_a_node_announces() {
    check_spread(Kind::Slotcore, Kind::Slotcore);
}

#[test]
fn announcements_spread_to_and_from_valkey() {
    if Kind::Valkey.is_there("announcements_spread_to_and_from_valkey") {
        check_spread(Kind::Slotcore, Kind::Valkey);
        check_spread(Kind::Valkey, Kind::Slotcore);
    }
}

#[test]
fn a_node_shows_its_zone_and_refuses_what_would_damage_nodes_conf() {
    let server = node(Kind::Slotcore, &[]);
    let client = &mut server.connect();
    assert_eq!(client.must("HELLO").items().len(), 14);
    client.must(&format!("CONFIG SET {ANNOUNCED}"));
    assert_eq!(client.info("availability_zone").as_deref(), Some("z1"));
    assert!(client.must("HELLO").to_string().ends_with("'availability_zone', 'z1']"));
    assert!(client.must("CLUSTER NODES INTERNAL").text().contains(",,client=127.0.0.9:1 myself"));
    check(client, &[("CLUSTER NODES other", "-ERR wrong number of arguments for 'cluster|nodes' command")]);
    for zone in ["a b", "a,b", "a=b", "a\nb", "a\"b"] {
        assert!(client.cmd(&["CONFIG", "SET", "availability-zone", zone]).is_error(), "{zone}");
    }
    assert!(client.line("CONFIG SET cluster-announce-client-ipv4 ::1").is_error());
    assert!(client.line("CONFIG SET cluster-announce-client-ipv6 127.0.0.1").is_error());
}

#[test]
fn a_nodes_conf_with_zones_and_client_addresses_opens_whole() {
    let (dir, stored) = (fresh_dir(), include_str!("../../fixtures/client-addresses/nodes.conf"));
    fs::create_dir_all(&dir).expect("a folder");
    fs::write(dir.join("nodes.conf"), stored).expect("a copy");
    let server = node(Kind::Slotcore, &["--dir", dir.to_str().expect("a path of text")]);
    let (client, peer) = (&mut server.connect(), "b".repeat(40));
    let slots = format!("[[:0, :16383, ['127.0.0.9', :30001, '{peer}', ['availability-zone', 'z1']]]]");
    check(client, &[("CLUSTER SLOTS", &slots), ("CLUSTER SAVECONFIG", "+OK")]);
    let address = stored.lines().find(|line| line.starts_with(&peer)).and_then(|line| line.split(' ').nth(1));
    assert!(fs::read_to_string(dir.join("nodes.conf")).expect("nodes.conf").contains(address.expect("the peer")));
    drop(server);
    fs::remove_dir_all(&dir).expect("the folder can be removed");
}

/// Forwards a new port of 127.0.0.2 to the node, as a load balancer does, and returns it. It ends each connection over
/// which a node would replicate or move keys.
fn forward_to(server: &Server) -> u16 {
    let (listener, target) = (TcpListener::bind("127.0.0.2:0").expect("a port"), server.address());
    let port = listener.local_addr().expect("an address").port();
    let copy = |mut from: TcpStream, mut to: TcpStream| {
        let mut buffer = [0; 16 << 10];
        while let Ok(count @ 1..) = uninterrupted(|| from.read(&mut buffer)) {
            let text = String::from_utf8_lossy(&buffer[..count]);
            let is_of_node =
                ["PSYNC\r\n", "RESTORE-ASKING\r\n", "ESTABLISH\r\n"].iter().any(|word| text.contains(word));
            if is_of_node || to.write_all(&buffer[..count]).is_err() {
                break;
            }
        }
        let _ = to.shutdown(Shutdown::Both);
    };
    thread::spawn(move || {
        for outer in listener.incoming().flatten() {
            let Ok(inner) = TcpStream::connect(&target) else { return };
            let ends = (inner.try_clone().expect("a socket"), outer.try_clone().expect("a socket"));
            thread::spawn(move || copy(ends.0, ends.1));
            thread::spawn(move || copy(outer, inner));
        }
    });
    port
}

/// Creates a cluster of the first three, adds the last as a replica, and moves a key in both ways.
fn administer(servers: &[Server], addresses: &[String]) {
    let [first, second, third, last] = addresses else { panic!("four nodes") };
    cluster(&["create", first, second, third, "--cluster-yes"]).must(0, &["[OK] All 16384"]);
    cluster(&["add-node", last, first, "--cluster-replica"]).must(0, &["[OK]"]);
    wait_until_linked(&servers[3]);
    // This key has the slot 0.
    servers[0].connect().must("SET 06S value");
    for (from, to, way) in [(0, 1, &["--cluster-key-by-key"][..]), (1, 2, &[])] {
        let (from_id, to_id) = (id_of(&servers[from]), id_of(&servers[to]));
        let words = ["reshard", first, "--from", &from_id, "--to", &to_id, "--slots", "1", "--yes"];
        cluster(&[&words, way].concat()).must(0, &["[OK] 1 slot"]);
        check(&mut servers[to].connect(), &[("GET 06S", "'value'")]);
        assert!(holds_within(LIMIT, || !cluster(&["check", first]).all().contains("[ERR]")));
    }
    cluster(&["check", first]).must(0, &[first, second, third, last]);
}

#[test]
fn tools_inside_do_not_need_the_addresses_for_clients() {
    let servers = [(); 4].map(|()| patient_node(&[]));
    servers.iter().for_each(|server| drop(server.connect().must(&format!("CONFIG SET {ANNOUNCED}"))));
    administer(&servers, &servers.each_ref().map(Server::address));
}

#[test]
fn tools_outside_use_the_addresses_for_clients_and_tell_nodes_their_own() {
    let servers =
        [(); 4].map(|()| patient_node(&["--bind", "127.0.0.1", "--cluster-announce-client-ipv4", "127.0.0.2"]));
    let addresses = servers.each_ref().map(|server| {
        let port = forward_to(server);
        server.connect().must(&format!("CONFIG SET cluster-announce-client-port {port}"));
        format!("127.0.0.2:{port}")
    });
    administer(&servers, &addresses);
}

#[test]
fn create_and_add_node_place_replicas_in_another_zone() {
    let servers = ["a", "a", "b", "b", "c", "c", "a"].map(|zone| patient_node(&["--availability-zone", zone]));
    let addresses = servers.each_ref().map(Server::address);
    let six: Vec<&str> = addresses[..6].iter().map(String::as_str).collect();
    cluster(&[&["create", "--cluster-replicas", "1", "--cluster-yes"], &six[..]].concat()).must(0, &[]);
    cluster(&["add-node", &addresses[6], &addresses[0], "--cluster-replica"]).must(0, &[]);
    let zone_of = |id: &str| {
        servers.iter().find(|server| id_of(server) == id).and_then(|server| server.connect().info("availability_zone"))
    };
    let all = lines(&mut servers[0].connect());
    let (primaries, replicas): (Vec<_>, Vec<_>) = all.iter().partition(|line| line.primary == "-");
    let mut zones: Vec<String> = primaries.iter().filter_map(|line| zone_of(&line.id)).collect();
    zones.sort();
    assert_eq!(zones, ["a", "b", "c"]);
    assert!(replicas.iter().all(|line| zone_of(&line.id) != zone_of(&line.primary)), "{all:#?}");
}
