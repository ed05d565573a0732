//! Which peers are taken, what they are called, and which of them may resume a session.

use std::process::Command;
use std::sync::Arc;

use rustls::ClientConfig;
use rustls::client::{Resumption, Tls12Resumption};
use rustls::pki_types::{ServerName, UnixTime};

use super::{CA, Folder, shake_hands};
use crate::base::text::tests::saved_forms;
use crate::config::{Config, TlsAuthClients, TlsClientUser};
use crate::tls::files::Files;
use crate::tls::trust::{self, Trust};
use crate::tls::verifier::ServerVerifier;
use crate::tls::{Connector, ConnectorOptions, Credentials, Peer, Session, ciphers, key, pem};

/// Whether `name` is taken as a client, and as a server, by a node that trusts `ca`. OpenSSL must agree.
fn verdicts(folder: &Folder, name: &str, ca: &str) -> (bool, bool) {
    let (peer, judge) = (folder.credentials(name, "ca"), folder.credentials("node", ca));
    let as_client = shake_hands(peer.connect("::1"), judge.accept(Peer::Node)).is_ok();
    let as_server = shake_hands(judge.connect("::1"), peer.accept(Peer::Node)).is_ok();
    for (purpose, ours) in [("sslclient", as_client), ("sslserver", as_server)] {
        let words =
            format!("verify -auth_level 2 -purpose {purpose} -trusted {ca}.crt -untrusted {name}.crt {name}.crt");
        let output = Command::new("openssl").args(words.split(' ')).current_dir(&folder.0).output().unwrap();
        assert_eq!(ours, output.status.success(), "{words}: {}", String::from_utf8_lossy(&output.stderr));
    }
    (as_client, as_server)
}

const BOTH: (bool, bool) = (true, true);
const NEITHER: (bool, bool) = (false, false);

#[test]
fn a_certificate_serves_only_its_purposes() {
    let folder = Folder::new("purposes");
    let table = [
        ("", BOTH),
        (CA, BOTH),
        ("subjectAltName=DNS:elsewhere.test basicConstraints=CA:FALSE", BOTH),
        ("extendedKeyUsage=clientAuth", (true, false)),
        ("extendedKeyUsage=serverAuth", (false, true)),
        ("extendedKeyUsage=codeSigning", NEITHER),
        ("nsCertType=critical,client", (true, false)),
        ("nsCertType=server keyUsage=digitalSignature,keyEncipherment", (false, true)),
        ("keyUsage=cRLSign", NEITHER),
        ("1.2.3.4=critical,ASN1:NULL", NEITHER),
    ];
    for (extensions, expected) in table {
        folder.issue("peer", "ca", extensions);
        assert_eq!(verdicts(&folder, "peer", "ca"), expected, "{extensions}");
    }
    for options in ["-days -1", "-sha1"] {
        folder.issue_with("peer", "peer", "ca", "", options);
        assert_eq!(verdicts(&folder, "peer", "ca"), NEITHER, "{options}");
    }
}

#[test]
fn only_a_valid_ca_vouches_for_others() {
    let folder = Folder::new("issuers");
    // The extensions and days of an issuer; the verdicts if it is an intermediate CA, and if it is a root.
    let table = [
        (CA, 2, BOTH, BOTH),
        (CA, -1, NEITHER, NEITHER),
        ("basicConstraints=CA:FALSE", 2, NEITHER, NEITHER),
        ("subjectAltName=DNS:a.test", 2, NEITHER, NEITHER),
        ("basicConstraints=CA:TRUE keyUsage=digitalSignature", 2, NEITHER, NEITHER),
        ("basicConstraints=CA:TRUE extendedKeyUsage=serverAuth", 2, (false, true), (false, true)),
        ("basicConstraints=CA:TRUE nameConstraints=permitted;DNS:other.test", 2, NEITHER, NEITHER),
    ];
    for (extensions, days, as_intermediate, as_root) in table {
        for (above, expected) in [("ca", as_intermediate), ("issuer", as_root)] {
            folder.issue_with("issuer", "issuer", above, extensions, &format!("-days {days}"));
            folder.issue("peer", "issuer", "subjectAltName=DNS:peer.test");
            folder.append("peer", "issuer");
            folder.write("trusted.crt", &folder.read("ca.crt"));
            folder.append("trusted", above);
            assert_eq!(verdicts(&folder, "peer", "trusted"), expected, "{extensions} {days} {above}");
        }
    }
    folder.issue("peer", "node", "");
    folder.append("peer", "node");
    assert_eq!(verdicts(&folder, "peer", "ca"), NEITHER, "a peer of version 1 is no CA");
}

#[test]
fn a_chain_must_reach_a_root_that_we_have() {
    let folder = Folder::new("chains");
    folder.issue("middle", "ca", CA);
    folder.issue("peer", "middle", "");
    assert_eq!(verdicts(&folder, "peer", "ca"), NEITHER);
    assert_eq!(verdicts(&folder, "peer", "middle"), NEITHER);
    folder.append("middle", "ca");
    assert_eq!(verdicts(&folder, "peer", "middle"), BOTH);
    let completed = folder.credentials("peer", "middle");
    assert!(shake_hands(completed.connect("a"), folder.credentials("node", "ca").accept(Peer::Node)).is_ok());

    folder.issue_with("forger", "ca", "forger", CA, "");
    folder.issue("peer", "forger", "");
    folder.append("peer", "forger");
    assert_eq!(verdicts(&folder, "peer", "ca"), NEITHER);

    folder.issue("short", "short", "basicConstraints=CA:TRUE,pathlen:0");
    folder.issue("middle", "short", CA);
    folder.issue("peer", "middle", "");
    folder.append("peer", "middle");
    folder.append("short", "ca");
    assert_eq!(verdicts(&folder, "peer", "short"), NEITHER);
}

/// Makes `name`.crt, a CA with the key of `like`.crt and this common name, written in the string types of `mask`.
fn renew(folder: &Folder, name: &str, like: &str, issuer: &str, common_name: &str, mask: &str) {
    let settings =
        format!("[req]\nprompt=no\ndistinguished_name=dn\nstring_mask={mask}\n[dn]\nO=test\nCN={common_name}\n");
    folder.write("settings", settings.as_bytes());
    folder.write("extensions", CA.as_bytes());
    folder.openssl(&format!("req -new -config settings -key {like}.key -out request"));
    let signer =
        if issuer == like { format!("-signkey {like}.key") } else { format!("-CA {issuer}.crt -CAkey {issuer}.key") };
    folder.openssl(&format!("x509 -req -in request {signer} -set_serial 7 -extfile extensions -out {name}.crt"));
}

#[test]
fn names_are_compared_as_openssl_compares_them() {
    let folder = Folder::new("names-compared");
    folder.issue("middle", "ca", CA);
    folder.issue("peer", "middle", "");
    let alone = folder.read("peer.crt");
    // PrintableString, BMPString, other case, another name.
    let table =
        [("", "nombstr", BOTH), ("", "MASK:0x800", BOTH), ("upper", "utf8only", BOTH), ("x", "utf8only", NEITHER)];
    for (change, mask, expected) in table {
        let changed = |name: &str| if change == "upper" { name.to_uppercase() } else { format!("{name}{change}") };
        renew(&folder, "new-ca", "ca", "ca", &changed("ca"), mask);
        assert_eq!(verdicts(&folder, "node", "new-ca"), expected, "the root: {change} {mask}");
        renew(&folder, "new-middle", "middle", "ca", &changed("middle"), mask);
        folder.write("peer.crt", &[alone.clone(), folder.read("new-middle.crt")].concat());
        assert_eq!(verdicts(&folder, "peer", "ca"), expected, "a CA that is sent: {change} {mask}");
        folder.write("peer.crt", &alone);
        folder.append("new-middle", "ca");
        assert_eq!(verdicts(&folder, "peer", "new-middle"), expected, "a CA that we have: {change} {mask}");
        let (completed, judge) = (folder.credentials("peer", "new-middle"), folder.credentials("node", "ca"));
        assert_eq!(shake_hands(completed.connect("a"), judge.accept(Peer::Node)).is_ok(), expected.0);
    }
}

#[test]
fn a_peer_cannot_change_the_case_of_its_name() {
    let folder = Folder::new("changed-case");
    folder.issue("peer", "ca", "subjectKeyIdentifier=hash");
    let trust = Files::on_disk(folder.0.to_str().unwrap()).trust("ca.crt", "").unwrap();
    let genuine = pem::certificates(&folder.read("peer.crt")).unwrap().remove(0);
    let mut changed = genuine.to_vec();
    let at = changed.windows(4).position(|bytes| bytes == b"peer").unwrap();
    changed[at] = b'P';
    let algorithms = rustls::crypto::aws_lc_rs::default_provider().signature_verification_algorithms.all;
    let sent = [genuine.clone()];
    let is_trusted = |peer: &[u8]| trust.verify(peer, &sent, &trust::CLIENT, UnixTime::now(), algorithms).is_ok();
    assert!(is_trusted(&genuine) && !is_trusted(&changed));
}

#[test]
fn the_cas_of_the_system_come_from_a_bundle_and_from_folders() {
    let folder = Folder::new("system");
    let damaged = b"-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
    folder.write("bundle", &[damaged, &folder.read("ca.crt")[..]].concat());
    folder.write("00000000.0", b"no certificate");
    folder.write("00000001.0", &folder.read("ca.crt"));
    let has_ca = |file: &str, folders: &[&str]| {
        let folders: Vec<String> = folders.iter().map(|name| (*name).to_owned()).collect();
        Files::on_disk(folder.0.to_str().unwrap()).system_trust(Some(file.to_owned()), &folders).facts().is_some()
    };
    assert!(has_ca("bundle", &["missing"]) && has_ca("missing", &["missing", "."]) && !has_ca("missing", &[]));
}

#[test]
fn pem_files_are_read_as_any_editor_saves_them() {
    let folder = Folder::new("saved");
    let files = ["ca.crt", "node.crt", "node.key"].map(|name| (name, String::from_utf8(folder.read(name)).unwrap()));
    for form in 0..saved_forms("").len() {
        files.iter().for_each(|(name, text)| folder.write(name, &saved_forms(text)[form]));
        super::pair(&folder.credentials("node", "ca"));
    }
}

#[test]
fn a_self_signed_peer_is_taken_if_it_is_among_the_cas() {
    let folder = Folder::new("self-signed");
    for extensions in ["", CA, "basicConstraints=CA:FALSE"] {
        folder.issue("peer", "peer", extensions);
        assert_eq!(verdicts(&folder, "peer", "ca"), NEITHER);
        folder.write("trusted.crt", &[folder.read("ca.crt"), folder.read("peer.crt")].concat());
        assert_eq!(verdicts(&folder, "peer", "trusted"), BOTH, "{extensions}");
    }
}

#[test]
fn a_certificate_with_any_bit_changed_is_refused() {
    let folder = Folder::new("bits");
    folder.issue("marked", "ca", "basicConstraints=CA:TRUE nsCertType=client");
    let certificate = |name| pem::certificates(&folder.read(name)).unwrap().remove(0);
    let mut trust = Trust::default();
    trust.add(certificate("ca.crt")).unwrap();
    let algorithms = rustls::crypto::aws_lc_rs::default_provider().signature_verification_algorithms.all;
    let is_taken = |der: &[u8]| trust.verify(der, &[], &trust::CLIENT, UnixTime::now(), algorithms).is_ok();
    for original in [certificate("node.crt"), certificate("marked.crt")] {
        assert!(is_taken(&original) && !is_taken(&[&original[..], &[0]].concat()));
        for bit in 0..original.len() * 8 {
            let mut changed = original.to_vec();
            changed[bit / 8] ^= 1 << (bit % 8);
            assert!(!is_taken(&changed), "bit {bit}");
        }
    }
}

/// A client that shows node.crt, signs with `key_file`, and resumes sessions.
fn client_config(folder: &Folder, protocols: &str, key_file: &str) -> ClientConfig {
    let choice = ciphers::choose(protocols, "", "").unwrap();
    let trust = Files::on_disk(folder.0.to_str().unwrap()).trust("ca.crt", "").unwrap();
    let chain = pem::certificates(&folder.read("node.crt")).unwrap();
    let signer = rustls::sign::CertifiedKey::new(chain, key::load(&folder.read(key_file), "").unwrap());
    ClientConfig::builder_with_provider(choice.provider.clone())
        .with_protocol_versions(&choice.versions)
        .unwrap()
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(ServerVerifier::new(Some(Arc::new(trust)), &choice.provider)))
        .with_client_cert_resolver(Arc::new(rustls::sign::SingleCertAndKey::from(signer)))
}

fn client(config: &ClientConfig) -> Session {
    Session::client(Arc::new(config.clone()), ServerName::try_from("node.test").unwrap())
}

#[test]
fn a_certificate_without_its_key_is_refused() {
    let folder = Folder::new("stolen");
    for protocols in ["TLSv1.2", "TLSv1.3"] {
        let thief = client(&client_config(&folder, protocols, "ca.key"));
        assert!(shake_hands(thief, folder.credentials("node", "ca").accept(Peer::Client)).is_err());
    }
}

#[test]
fn clients_need_what_the_directive_says_and_nodes_always_a_certificate() {
    let folder = Folder::new("demands");
    folder.issue("stranger", "stranger", "");
    let anonymous = Connector::load(&ConnectorOptions { insecure: true, ..Default::default() }).unwrap();
    let stranger = folder.credentials("stranger", "ca");
    let table = [(TlsAuthClients::Yes, NEITHER), (TlsAuthClients::Optional, (true, false)), (TlsAuthClients::No, BOTH)];
    for (tls_auth_clients, expected) in table {
        let node = Credentials::load(&Config { tls_auth_clients, ..folder.config("node", "ca") }).unwrap();
        let is_taken = |connector: &Connector, peer| {
            let ends = shake_hands(connector.connect("a"), node.accept(peer));
            ends.inspect(|(_, server)| assert!(server.peer_name(TlsClientUser::CommonName).is_empty())).is_ok()
        };
        assert_eq!((is_taken(&anonymous, Peer::Client), is_taken(stranger.connector(), Peer::Client)), expected);
        assert_eq!((is_taken(&anonymous, Peer::Node), is_taken(stranger.connector(), Peer::Node)), NEITHER);
    }
}

#[test]
fn names_come_from_the_client_certificate() {
    let folder = Folder::new("names");
    let names = |extensions, field| {
        folder.issue("alice", "ca", extensions);
        let mut config = folder.config("node", "ca");
        (config.tls_client_cert_file, config.tls_client_key_file) = ("alice.crt".into(), "alice.key".into());
        super::pair(&Credentials::load(&config).unwrap()).1.peer_name(field)
    };
    assert_eq!(names("", TlsClientUser::CommonName), [b"alice"]);
    assert_eq!(names("subjectAltName=URI:b:1,DNS:c.test,URI:a:2", TlsClientUser::Uri), [b"b:1", b"a:2"]);
    assert_eq!(names("subjectAltName=DER:30088603610062860163", TlsClientUser::Uri), [b"c"]);
    assert!(names("", TlsClientUser::Uri).is_empty() && names("", TlsClientUser::Off).is_empty());
}

#[test]
fn a_session_resumes_only_where_it_began() {
    let folder = Folder::new("resume");
    let (ticket, id) = (Tls12Resumption::SessionIdOrTickets, Tls12Resumption::SessionIdOnly);
    for (protocols, how) in [("TLSv1.3", ticket), ("TLSv1.2", ticket), ("TLSv1.2", id)] {
        let resumes = |first: Session, second: Session| {
            let mut config = client_config(&folder, protocols, "node.key");
            config.resumption = Resumption::default().tls12_resumption(how);
            // Small records, so that each message of the handshake has several.
            config.max_fragment_size = Some(64);
            shake_hands(client(&config), first).unwrap();
            let (_, server) = shake_hands(client(&config), second).unwrap();
            assert_eq!(server.peer_name(TlsClientUser::CommonName), [b"node"]);
            server.is_resumed()
        };
        let (node, reloaded) = (folder.credentials("node", "ca"), folder.credentials("node", "ca"));
        let forgetful =
            Credentials::load(&Config { tls_session_caching: false, ..folder.config("node", "ca") }).unwrap();
        assert!(resumes(node.accept(Peer::Client), node.accept(Peer::Client)), "{protocols} {how:?}");
        assert!(!resumes(node.accept(Peer::Client), node.accept(Peer::Node)));
        assert!(!resumes(node.accept(Peer::Client), reloaded.accept(Peer::Client)));
        assert!(!resumes(forgetful.accept(Peer::Client), forgetful.accept(Peer::Client)));
    }
}

#[test]
fn name_constraints_hold_for_a_common_name_that_is_a_host() {
    let folder = Folder::new("constraints");
    folder.issue("team", "ca", &format!("{CA} nameConstraints=critical,permitted;DNS:team.test"));
    let server = folder.credentials("node", "ca");
    for (common_name, extensions, is_accepted) in [
        ("a.team.test", "", true),
        ("alice", "certificatePolicies=critical,1.2.3", true),
        ("admin.corp.test", "", false),
        ("admin.corp.test", "subjectAltName=IP:127.0.0.1", false),
    ] {
        folder.issue_with("peer", common_name, "team", extensions, "-days 2");
        folder.append("peer", "team");
        let client = folder.credentials("peer", "ca").connect("node.test");
        assert_eq!(shake_hands(client, server.accept(Peer::Client)).is_ok(), is_accepted, "{common_name} {extensions}");
    }
}

#[test]
fn a_chain_is_completed_with_the_intermediate_that_has_the_issuers_key() {
    let folder = Folder::new("new-key");
    let with_ids = "subjectKeyIdentifier=hash authorityKeyIdentifier=keyid";
    for name in ["old", "new"] {
        folder.issue_with(name, "middle", "ca", &format!("{CA} {with_ids}"), "-days 2");
    }
    folder.issue("peer", "new", with_ids);
    folder
        .write("all.crt", &["ca.crt", "old.crt", "new.crt"].map(|file| folder.read(file)).join("\u{feff}".as_bytes()));
    let (client, server) = (folder.credentials("node", "ca"), folder.credentials("peer", "all"));
    assert!(shake_hands(client.connect("node.test"), server.accept(Peer::Client)).is_ok());
}
