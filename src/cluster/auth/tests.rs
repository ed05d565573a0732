use super::credentials::Evidence;
use super::message::{GroupHello, Proof};
use super::session::Subject;
use super::*;
use crate::acl::PasswordDigest;
use crate::base::clock::UnixMillis;
use crate::base::member::CopyId;
use crate::base::random::Random;
use crate::cluster::group::GroupContact;
use crate::cluster::group_key::GroupKey;
use crate::cluster::machine::Ends;
use crate::cluster::message::{Extensions, Gossip, decode};
use crate::cluster::nodes_conf;
use crate::cluster::settings::ClusterSettings;
use crate::cluster::standing::Kin;
use crate::config::Config;

/// The two ends of a link: the dialler's, and the acceptor's. `number` stands for their nonces.
fn sessions(number: u8) -> (Session, Session) {
    let (dialler, acceptor) = (ProcessKey::new(&[1; 32]), ProcessKey::new(&[2; 32]));
    let one = dialler.session(&acceptor.public, &[number], b"answer", true).unwrap();
    (one, acceptor.session(&dialler.public, b"answer", &[number], false).unwrap())
}

/// A node whose `masterauth` is `own`, and whose default user has the password `wanted`.
fn credentials(own: &str, wanted: &str) -> BusCredentials {
    let users = ReplicaUsers::from([(b"default".to_vec(), Some(vec![PasswordDigest::of(wanted.as_bytes())]))]);
    BusCredentials::new(
        &Config { masterauth: own.into(), group_name: "jobs".to_owned(), ..Config::default() },
        users,
        None,
    )
}

fn new_member() -> GroupHello {
    let users = vec![b"default".to_vec()];
    GroupHello { name: Vec::new(), origin: CopyId::NONE, key: None, is_witness: false, wants_certificate: false, users }
}

#[test]
fn a_password_counts_only_on_its_own_link_and_in_its_own_direction() {
    let (dialler, acceptor) = sessions(1);
    for password in ["p", &"long".repeat(500)] {
        let node = credentials(password, password);
        let proof = node.prove(&dialler.outgoing, None, Some(&new_member()));
        assert!(node.examine(&acceptor.incoming, None, &proof).unwrap().has_login);
        assert_eq!(node.examine(&dialler.incoming, None, &proof), None, "reflected");
        assert_eq!(node.examine(&sessions(2).1.incoming, None, &proof), None, "replayed");
        assert_eq!(credentials("other", "other").examine(&acceptor.incoming, None, &proof), Some(Evidence::default()));
    }
}

#[test]
fn a_digest_alone_entitles_nobody() {
    let (dialler, acceptor) = sessions(1);
    let digest = String::from_utf8(PasswordDigest::of(b"word").text()).unwrap();
    let proof = credentials(&digest, "word").prove(&dialler.outgoing, None, Some(&new_member()));
    let evidence = credentials("word", "word").examine(&acceptor.incoming, None, &proof).unwrap();
    assert_eq!(evidence, Evidence { knows_digest: true, ..Evidence::default() });
}

#[test]
fn a_key_is_unmasked_only_at_the_other_end_of_its_link() {
    let ((dialler, acceptor), key) = (sessions(1), GroupKey([7; 32]));
    let masked = dialler.outgoing.mask_key(&key);
    assert_ne!(masked, key.0);
    assert_eq!(acceptor.incoming.unmask_key(key.id(), masked), Some(key.clone()));
    assert_eq!(sessions(2).1.incoming.unmask_key(key.id(), masked), None);
    assert!(!acceptor.incoming.is_among(Subject::Secret(&key.0), &[dialler.outgoing.tag(Subject::Key(&key))]));
}

#[test]
fn a_message_is_read_as_it_was_written_and_no_beginning_of_it_is_one() {
    let signature = crate::tls::Signature { chain: vec![vec![1, 2], vec![3]], scheme: 0x0403, bytes: vec![4] };
    let group = Some(GroupHello { key: Some(KeyId([3; 16])), ..new_member() });
    let hello = Hello {
        node: HexId::ZEROS,
        bus_port: 7,
        process: [1; 32],
        nonce: [2; 16],
        has_secret: true,
        group,
        wants_password: true,
        wants_certificate: true,
    };
    let proof = credentials("word", "word").prove(&sessions(1).0.outgoing, None, Some(&new_member()));
    for message in [
        AuthMessage::Hello(hello),
        AuthMessage::Proof(Proof { key: Some([1; 32]), secrets: vec![[2; 32]], certificate: Some(signature), ..proof }),
        AuthMessage::Refusal { cause: Cause::OtherSecret, is_provisional: true },
        AuthMessage::Key { id: KeyId([1; 16]), masked: [2; 32] },
    ] {
        let packet = Message { header: Header::anonymous(), body: Body::Auth(message.encode()) }.encode();
        let Body::Auth(bytes) = decode(&packet).unwrap().body else { panic!("{message:?}") };
        let optional_bytes = if matches!(message, AuthMessage::Hello(_)) { 2 } else { 0 };
        assert!((0..bytes.len() - optional_bytes).all(|length| AuthMessage::parse(&bytes[..length]).is_none()));
        assert_eq!(AuthMessage::parse(&[&bytes[..], b"later"].concat()), Some(message));
    }
}

// ---- no handshake ---------------------------------------------------------------------------------------------------

const NOW: Now = Now { ms: 1000, unix: UnixMillis(1000) };
const VOTER: &str = "bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb";

/// A member of a group with a password. Its other voter is at 10.0.0.2.
struct Member {
    machine: Machine,
    auth: Authenticator,
}

impl Member {
    fn new() -> Member {
        Member::of("jobs", &format!(" sync-map 1.1f.{}+{VOTER}", "a".repeat(40)), credentials("word", "word"))
    }

    fn of(group_name: &str, variables: &str, credentials: BusCredentials) -> Member {
        let own = "a".repeat(40);
        let text = format!(
            "{own} 10.0.0.1:1@2 myself,master - 0 0 1 connected 0-16383\n{VOTER} 10.0.0.2:1@2 slave {own} 0 0 1 connected\n\
             vars currentEpoch 1 lastVoteEpoch 0{variables}\n"
        );
        let settings = ClusterSettings::of(&Config { group_name: group_name.to_owned(), ..Config::default() });
        let state = nodes_conf::parse(text.as_bytes(), &settings, NOW.unix, &mut Random::new(1)).unwrap();
        let mut member =
            Member { machine: Machine::new(state, Random::new(1), NOW), auth: Authenticator::new(&[1; 32]) };
        member.auth.set_credentials(&member.machine, credentials);
        member
    }

    /// Dials `ip`, and sends the hello.
    fn greet(&mut self, ip: &str) -> LinkId {
        let is_dialled = |action: &Action| match action {
            Action::Connect { link, ip: dialled, .. } if dialled == ip => Some(*link),
            _ => None,
        };
        let link = self.machine.step(NOW, Event::Tick).actions.iter().find_map(is_dialled).unwrap();
        let ends = Ends { peer_ip: ip.to_owned(), own_ip: String::new() };
        let ready = self.machine.step(NOW, Event::LinkUp { link, ends });
        assert_eq!(self.auth.filter(&self.machine, ready.actions).len(), 1, "only the hello leaves");
        link
    }

    /// Dials `ip`, where `answer` comes in place of a hello. Returns whether the link is admitted.
    fn dial(&mut self, ip: &str, answer: Message) -> bool {
        let link = self.greet(ip);
        self.auth.receive(&mut self.machine, NOW, link, answer);
        self.auth.may_send(self.machine.state(), link)
    }

    /// Accepts a link whose first packet is no hello. Returns whether it is admitted.
    fn accept(&mut self, pong: Message) -> bool {
        let Body::Pong(gossip) = pong.body else { panic!("{pong:?}") };
        let link = self.machine.accepted(NOW, Ends::default());
        self.auth.receive(&mut self.machine, NOW, link, Message { body: Body::Ping(gossip), ..pong });
        self.auth.may_send(self.machine.state(), link)
    }
}

/// A pong of the other voter. Without a revision it is from another server.
fn pong(revision: Option<u8>) -> Message {
    let group = revision.and(GroupContact::parse("jobs 1f empty 0 0 0 - 0 1 0 0 0 0 0 0"));
    let kin = revision.map(|revision| Kin { revision, ..Kin::default() });
    let header = Header { sender: HexId::parse(VOTER.as_bytes()).unwrap(), kin, ..Header::anonymous() };
    let extensions = Extensions { are_known: true, group, ..Extensions::default() };
    Message { header, body: Body::Pong(Gossip { nodes: Vec::new(), extensions }) }
}

#[test]
fn not_even_a_voter_at_its_address_counts_without_the_handshake() {
    for (revision, cause) in
        [(Some(REVISION - 1), Cause::EarlierRelease), (Some(REVISION), Cause::BadHandshake), (None, Cause::OtherGroup)]
    {
        let mut member = Member::new();
        assert!(!member.dial("10.0.0.2", pong(revision)));
        assert_eq!(member.auth.status(member.machine.state()).refusals[0].cause, cause);
        assert!(!member.accept(pong(revision)));
    }
}

#[test]
fn a_cluster_without_a_password_sends_an_earlier_release_no_ping_after_its_refusal() {
    let mut member = Member::of("", "", BusCredentials::default());
    let inbound = member.machine.accepted(NOW, Ends { peer_ip: "10.0.0.2".to_owned(), own_ip: String::new() });
    let mut ping = pong(Some(REVISION - 1));
    ping.header.bus_port = 2;
    member.auth.receive(&mut member.machine, NOW, inbound, ping);
    let link = member.greet("10.0.0.2");
    assert!(!member.auth.may_send(member.machine.state(), link));
}

#[test]
fn a_link_whose_hello_gets_no_answer_is_closed_after_the_node_timeout() {
    let mut member = Member::new();
    let link = member.greet("10.0.0.2");
    let limit_ms = member.machine.state().timeout_ms().max(HANDSHAKE_MIN_MS);
    for (waited_ms, is_open) in [(limit_ms, true), (limit_ms + 1, false)] {
        member.auth.tick(&mut member.machine, Now { ms: NOW.ms + waited_ms, ..NOW });
        assert_eq!(member.machine.peers().link(link).is_some(), is_open, "after {waited_ms} ms");
    }
}
