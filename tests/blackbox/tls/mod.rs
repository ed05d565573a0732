//! TLS for clients: requests and replies, certificates as users, new certificates, and handshakes that go wrong.

pub mod authority;
mod handshakes;
mod nodes;

use std::fs;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::time::Duration;

use authority::{Authority, P256};
use rustls::StreamOwned;

use crate::guard_counts::{Guard, assert_silent};
use crate::support::client::encode;
use crate::support::random::Random;
use crate::support::server::cores;
use crate::support::{Client, Kind, check, holds_within};

const LIMIT: Duration = Duration::from_secs(60);

#[test]
fn long_values_and_pipelines_pass_in_both_directions() {
    let authority = Authority::new();
    let node = authority.node(Kind::Slotcore, &[]);
    let mut random = Random::new(1);
    for mut client in (0..cores()).map(|_| authority.connect(node.tls_port)).collect::<Vec<_>>() {
        let values = [0, 1, 16_383, 16_384, 65_537, 3_000_000].map(|length| random.bytes(length));
        let mut requests = Vec::new();
        for (key, value) in (b'a'..).zip(&values) {
            requests.extend(encode(&[&b"SET"[..], &[key], value]));
        }
        // More than the socket holds, and nothing is read before all is sent.
        (b'a'..=b'f').cycle().take(30).for_each(|key| requests.extend(encode(&[&b"GET"[..], &[key]])));
        client.send(&requests);
        values.iter().for_each(|_| assert_eq!(client.read().to_string(), "+OK"));
        values.iter().cycle().take(30).for_each(|value| assert!(client.read().value.bytes() == value));
    }
    assert!(node.server.connect().info("listener2").is_some_and(|line| line.starts_with("name=tls,")));
    assert_silent(Guard::TlsHandshake, &node.server.connect().must("INFO guards").text());
}

#[test]
fn clients_keep_their_sessions_when_they_move_to_another_core() {
    let authority = Authority::new();
    let node = authority.node(Kind::Slotcore, &["--active-cores", "all"]);
    let mut clients: Vec<Client> = (0..2 * cores()).map(|_| authority.connect(node.tls_port)).collect();
    clients.iter_mut().for_each(|client| _ = client.must("INCR counter"));
    clients[0].must("CONFIG SET active-cores 1");
    let on_first_core = format!(",clients={}\r", clients.len());
    assert!(holds_within(LIMIT, || clients[0].must("INFO cores").text().contains(&on_first_core)));
    clients.iter_mut().for_each(|client| _ = client.must("INCR counter"));
    assert_eq!(clients[0].must("GET counter").text(), (4 * cores()).to_string());
}

#[test]
fn a_client_that_ends_its_stream_at_once_still_gets_its_replies_and_a_close_notify() {
    let authority = Authority::new();
    let node = authority.node(Kind::Slotcore, &[]);
    for (number, says_close_notify) in [(1, true), (2, false)] {
        let socket = TcpStream::connect(("127.0.0.1", node.tls_port)).expect("a connection");
        socket.set_read_timeout(Some(LIMIT)).expect("a timeout");
        let mut stream = StreamOwned::new(authority.session(Some("node")), socket);
        stream.write_all(b"INCR n\r\n").expect("a handshake");
        match says_close_notify {
            true => stream.conn.send_close_notify(),
            false => stream.sock.shutdown(Shutdown::Write).expect("an end"),
        }
        let mut replies = String::new();
        // rustls reports an error if the stream ends without close_notify.
        stream.read_to_string(&mut replies).expect("an orderly end");
        assert_eq!(replies, format!(":{number}\r\n"));
    }
}

#[test]
fn plain_text_on_the_tls_port_runs_nothing() {
    let authority = Authority::new();
    let node = authority.node(Kind::Slotcore, &[]);
    let mut client = Client::connect(&format!("127.0.0.1:{}", node.tls_port)).expect("a connection");
    client.send(b"SET a 1\r\n");
    assert!(!client.read_until_closed().starts_with(b"+"));
    check(&mut node.server.connect(), &[("EXISTS a", ":0")]);
    assert!(node.server.log().contains("Error accepting a client connection"));
}

#[test]
fn a_certificate_is_required_optional_or_not_asked_for() {
    let (authority, other) = (Authority::new(), Authority::new());
    for file in ["crt", "key"] {
        fs::copy(other.path(&format!("node.{file}")), authority.path(&format!("foreign.{file}"))).expect("a copy");
    }
    for kind in [Kind::Slotcore, Kind::Redis] {
        let node = authority.node(kind, &[]);
        for (setting, accepted) in [("yes", [true, false, false]), ("optional", [true, true, false]), ("no", [true; 3])]
        {
            node.server.connect().must(&format!("CONFIG SET tls-auth-clients {setting}"));
            let connects = |name| authority.try_connect(node.tls_port, name).is_ok();
            assert_eq!([Some("node"), None, Some("foreign")].map(connects), accepted, "{kind:?}, {setting}");
        }
    }
}

#[test]
fn a_certificate_logs_its_client_in_if_it_names_a_user_that_is_on() {
    const NOBODY: &str = "-NOAUTH Authentication required.";
    let authority = Authority::new();
    ["alice", "bob"].iter().for_each(|name| authority.issue(name, P256));
    let node = authority.node(Kind::Slotcore, &["--tls-auth-clients", "optional"]);
    let mut admin = node.server.connect();
    admin.pipeline(&[
        "ACL SETUSER alice on +@all",
        "ACL SETUSER urn:alice on +@all",
        "ACL SETUSER bob off +@all",
        "ACL SETUSER default off",
    ]);
    for (field, alice) in [("off", NOBODY), ("CN", "'alice'"), ("URI", "'urn:alice'")] {
        admin.must(&format!("CONFIG SET tls-auth-clients-user {field}"));
        for (name, user) in [(Some("alice"), alice), (Some("bob"), NOBODY), (None, NOBODY)] {
            check(&mut authority.try_connect(node.tls_port, name).expect("a connection"), &[("ACL WHOAMI", user)]);
        }
    }
    assert_eq!(admin.info_number("acl_access_denied_tls_cert"), 2);
    let log = admin.must("ACL LOG");
    assert_eq!(
        ["reason", "username"].map(|name| log.items()[0].field(name).expect("a field").text()),
        ["tls-cert", "urn:bob"]
    );
}

#[test]
fn new_certificates_count_for_new_clients_and_old_clients_stay() {
    let (old, new) = (Authority::new(), Authority::new());
    let node = old.node(Kind::Slotcore, &[]);
    let mut clients: Vec<Client> = (0..cores()).map(|_| old.connect(node.tls_port)).collect();
    let serves = |authority: &Authority| {
        let clients: Vec<_> = (0..cores()).map(|_| authority.try_connect(node.tls_port, Some("node"))).collect();
        clients.iter().all(Result::is_ok)
    };
    let set = |admin: &mut Client, certificate: &Authority, key: &Authority| {
        let [certificate, ca] = ["node.crt", "ca.crt"].map(|file| certificate.path(file));
        admin.cmd(&[
            "CONFIG",
            "SET",
            "tls-cert-file",
            &certificate,
            "tls-key-file",
            &key.path("node.key"),
            "tls-ca-cert-file",
            &ca,
        ])
    };
    let serial = clients[0].info("tls_server_cert_serial");
    assert!(
        set(&mut clients[0], &new, &old)
            .to_string()
            .ends_with("Unable to update TLS configuration. Check server logs.")
    );
    assert!(serves(&old));
    assert!(!set(&mut clients[0], &new, &new).is_error());
    assert!(serves(&new) && !serves(&old));
    assert_ne!(clients[0].info("tls_server_cert_serial"), serial);

    // By themselves, once all files fit each other.
    clients[0].must("CONFIG SET tls-auto-reload-interval 1");
    let newest = Authority::new();
    let replace =
        |file| fs::rename(newest.path(file), new.path(file)).and_then(|()| fs::copy(new.path(file), newest.path(file)));
    replace("node.key").expect("a new key");
    assert!(holds_within(LIMIT, || node.server.log().contains("TLS certificates and keys not reloaded")));
    ["node.crt", "ca.crt"].into_iter().for_each(|file| _ = replace(file).expect("a new certificate"));
    assert!(holds_within(LIMIT, || serves(&newest)));
    clients.iter_mut().for_each(|client| check(client, &[("PING", "+PONG")]));
}

#[test]
fn tls_is_turned_on_and_the_plain_port_off_while_the_node_runs() {
    let authority = Authority::new();
    let node = authority.node(Kind::Slotcore, &["--tls-port", "0"]);
    let mut admin = node.server.connect();
    assert!(authority.try_connect(node.tls_port, Some("node")).is_err());
    admin.must(&format!("CONFIG SET tls-port {} port 0", node.tls_port));
    assert!(node.server.try_connect().is_err());
    assert_eq!(authority.connect(node.tls_port).info_number("tcp_port"), i64::from(node.tls_port));
}
