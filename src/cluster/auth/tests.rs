use super::credentials::Evidence;
use super::message::{GroupHello, Proof};
use super::session::Subject;
use super::*;
use crate::acl::PasswordDigest;
use crate::base::clock::UnixMillis;
use crate::base::member::CopyId;
use crate::base::random::Random;
use crate::base::slot::SlotSet;
use crate::cluster::group::GroupContact;
use crate::cluster::group_key::GroupKey;
use crate::cluster::machine::Ends;
use crate::cluster::message::{Extensions, Gossip, decode};
use crate::cluster::nodes_conf;
use crate::cluster::settings::ClusterSettings;
use crate::cluster::standing::{Kin, REVISION};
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
        false,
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
fn a_node_key_counts_only_on_its_own_link_and_only_from_its_owner() {
    let ((dialler, acceptor), key, verifier) = (sessions(1), NodeKey::new([7; 32]), ProcessKey::new(&[2; 32]));
    let tag = dialler.node_tag(&key).unwrap();
    assert!(verifier.is_node_tag(&acceptor, &key.public, &tag));
    assert!(!verifier.is_node_tag(&sessions(2).1, &key.public, &tag), "replayed");
    assert!(!verifier.is_node_tag(&acceptor, &key.public, &dialler.node_tag(&NodeKey::new([8; 32])).unwrap()));
}

#[test]
fn a_message_is_read_as_it_was_written_and_may_end_only_before_an_optional_field() {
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
        key: Some([4; 32]),
        knows_dialler: true,
        is_earlier_release: false,
    };
    let side = Some(Side { slots: Some(Box::new(SlotSet::full())), may_have_keys: true, members: vec![1, u64::MAX] });
    let proof = credentials("word", "word").prove(&sessions(1).0.outgoing, None, Some(&new_member()));
    for message in [
        AuthMessage::Hello(hello),
        AuthMessage::Proof(Proof {
            group_key: Some([1; 32]),
            secrets: vec![[2; 32]],
            certificate: Some(signature),
            node_key: Some([5; 32]),
            former_key: Some([6; 32]),
            side,
            ..proof
        }),
        AuthMessage::Refusal { cause: Cause::OtherSecret, is_provisional: true },
        AuthMessage::Key { id: KeyId([1; 16]), masked: [2; 32] },
    ] {
        let packet = Message { header: Header::anonymous(), body: Body::Auth(message.encode()) }.encode();
        let Body::Auth(bytes) = decode(&packet).unwrap().body else { panic!("{message:?}") };
        let optional_count = match message {
            AuthMessage::Hello(_) => 4,
            AuthMessage::Proof(_) => 3,
            _ => 0,
        };
        assert_eq!((0..bytes.len()).filter_map(|length| AuthMessage::parse(&bytes[..length])).count(), optional_count);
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
        assert_eq!(self.auth.filter(&mut self.machine, ready.actions).len(), 1, "only the hello leaves");
        link
    }

    /// Dials `ip`, where `answer` comes in place of a hello. Returns whether the link is admitted.
    fn dial(&mut self, ip: &str, answer: Message) -> bool {
        let link = self.greet(ip);
        self.auth.receive(&mut self.machine, NOW, link, answer);
        self.auth.may_send(link)
    }

    /// Accepts a link whose first packet is no hello. Returns whether it is admitted.
    fn accept(&mut self, pong: Message) -> bool {
        let Body::Pong(gossip) = pong.body else { panic!("{pong:?}") };
        let link = self.machine.accepted(NOW, Ends::default());
        self.auth.receive(&mut self.machine, NOW, link, Message { body: Body::Ping(gossip), ..pong });
        self.auth.may_send(link)
    }
}

/// A pong of the other voter. Without a revision it is from another server.
fn pong(revision: Option<u8>) -> Message {
    let group = revision.and(GroupContact::parse("jobs 1f empty 0 0 0 - 0 1 0 0 0 0 0 0 0"));
    let kin = revision.map(|revision| Kin { revision, ..Kin::default() });
    let header = Header { sender: HexId::parse(VOTER.as_bytes()).unwrap(), kin, ..Header::anonymous() };
    let extensions = Extensions { are_known: true, group, ..Extensions::default() };
    Message { header, body: Body::Pong(Gossip { nodes: Vec::new(), extensions }) }
}

#[test]
fn not_even_a_voter_at_its_address_counts_without_the_handshake() {
    for (revision, cause) in [
        (Some(REVISION_MIN - 1), Cause::EarlierRelease),
        (Some(REVISION), Cause::BadHandshake),
        (None, Cause::OtherGroup),
    ] {
        let mut member = Member::new();
        assert!(!member.dial("10.0.0.2", pong(revision)));
        assert_eq!(member.auth.status(member.machine.state()).refusals[0].cause, cause);
        assert!(!member.accept(pong(revision)));
    }
}

#[test]
fn a_member_of_a_group_that_tells_no_digest_of_its_users_is_of_an_earlier_release() {
    let (mut member, mut packet) = (Member::new(), pong(Some(REVISION)));
    let Body::Pong(gossip) = &mut packet.body else { panic!("{packet:?}") };
    gossip.extensions.group = GroupContact::parse("jobs 1f empty 0 0 0 - 0 1 0 0 0 0 0 0");
    assert!(!member.dial("10.0.0.2", packet));
    assert_eq!(member.auth.status(member.machine.state()).refusals[0].cause, Cause::EarlierRelease);
}

/// A node of a cluster with a password, whose other member has this key in nodes.conf.
fn guarded_cluster(key: Option<PublicKey>) -> Member {
    let users = ReplicaUsers::from([(b"default".to_vec(), Some(vec![PasswordDigest::of(b"word")]))]);
    let mut member = Member::of("", "", BusCredentials::new(&Config::default(), users, None, false));
    member.machine.note(Fact::MemberKey(pong(None).header.sender, key));
    member
}

#[test]
fn only_a_member_without_a_key_counts_by_its_id_at_another_address() {
    assert!(guarded_cluster(None).accept(pong(None)));
    assert!(!guarded_cluster(Some([1; 32])).accept(pong(None)));
    let mut stranger = pong(None);
    stranger.header.sender = HexId::parse(&[b'c'; 40]).unwrap();
    assert!(!guarded_cluster(None).accept(stranger));
}

#[test]
fn another_server_that_takes_over_a_members_folder_and_address_stays_in_without_its_key() {
    let mut member = guarded_cluster(Some([1; 32]));
    let link = member.greet("10.0.0.2");
    (0..2).for_each(|_| member.auth.receive(&mut member.machine, NOW, link, pong(None)));
    assert!(member.auth.may_send(link) && member.machine.state().nodes()[1].key.is_none());
}

#[test]
fn a_release_with_a_short_hello_is_refused_on_both_links() {
    let mut member = Member::of("", "", BusCredentials::default());
    let inbound = member.machine.accepted(NOW, Ends { peer_ip: "10.0.0.2".to_owned(), own_ip: String::new() });
    let mut packet = pong(Some(REVISION));
    packet.header.bus_port = 2;
    packet.body = Body::Ping(Gossip::default());
    member.auth.receive(&mut member.machine, NOW, inbound, packet.clone());
    assert!(member.auth.may_send(inbound));
    let short = [&[1], VOTER.as_bytes(), &[0, 2], &[9; 48], &[0, 0]].concat();
    assert!(!member.dial("10.0.0.2", Message { header: Header::anonymous(), body: Body::Auth(short.into()) }));
    member.auth.receive(&mut member.machine, NOW, inbound, packet);
    assert!(!member.auth.may_send(inbound));
    assert_eq!(member.auth.status(member.machine.state()).refusals[0].cause, Cause::EarlierRelease);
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
