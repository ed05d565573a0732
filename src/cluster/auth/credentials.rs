//! What this node can prove, and what it checks the proofs of others against.

use std::collections::BTreeMap;

use super::message::{GroupHello, Proof};
use super::session::{Direction, PASSWORD_BYTES_MAX, Subject};
use crate::acl::{DEFAULT_USER, PasswordDigest};
use crate::cluster::group_key::GroupKey;
use crate::config::{Config, Login, TlsAuthClients, TlsClientUser};
use crate::tls;

/// A longer name of a user is not sent. It would not fit into a packet beside the others.
const USER_BYTES_MAX: usize = 1 << 10;
/// The same for a chain of certificates.
const CHAIN_BYTES_MAX: usize = 32 << 10;

/// The users that are on and may replicate, each with the digests of its passwords, or `None` for `nopass`.
pub type ReplicaUsers = BTreeMap<Vec<u8>, Option<Vec<PasswordDigest>>>;

/// A copy of the settings, users and certificates that the handshake needs.
#[derive(Default)]
pub struct BusCredentials {
    /// The values of `cluster-secret`.
    pub(super) secrets: Vec<Vec<u8>>,
    masteruser: Vec<u8>,
    masterauth: Vec<u8>,
    requirepass: Vec<u8>,
    /// As [`Config::plain_passwords`].
    plain_passwords: Vec<Login>,
    users: ReplicaUsers,
    tls: Option<tls::Credentials>,
    /// The field by which a certificate logs a replica in. `None` if it does not.
    certificate_field: Option<TlsClientUser>,
    replicates_with_tls: bool,
    is_in_group: bool,
    /// This node of a cluster refuses clients from other hosts, and has neither a secret nor TLS on its bus.
    pub(super) is_protected: bool,
}

/// What a proof has shown.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Evidence {
    /// The value of `cluster-secret` that both ends have.
    pub secret: Option<Vec<u8>>,
    /// It has the group's key, or the key that this node has stored for its id.
    pub has_key: bool,
    /// It has the password or the certificate of a user that may replicate.
    pub has_login: bool,
    /// It knows the digest of one of this node's passwords.
    pub knows_digest: bool,
    /// It has a certificate of this node's CA, whoever that names.
    pub is_certified: bool,
    /// A user as which it may replicate without a password.
    pub open_user: Option<Vec<u8>>,
}

impl BusCredentials {
    /// `refuses_clients` is true if protected mode lets only local clients in.
    pub fn new(
        config: &Config,
        users: ReplicaUsers,
        tls: Option<&tls::Credentials>,
        refuses_clients: bool,
    ) -> BusCredentials {
        BusCredentials {
            secrets: config.cluster_secret.clone(),
            masteruser: config.masteruser.clone(),
            masterauth: config.masterauth.clone(),
            requirepass: config.requirepass.clone(),
            plain_passwords: config.plain_passwords.clone(),
            users,
            tls: tls.cloned(),
            certificate_field: certificate_field(config),
            replicates_with_tls: config.tls_replication,
            is_in_group: config.is_in_group(),
            is_protected: is_protected(config, refuses_clients),
        }
    }

    /// Whether these were made from the same settings and certificates. The caller must watch the users.
    pub fn are_of(&self, config: &Config, tls: Option<&tls::Credentials>, refuses_clients: bool) -> bool {
        let is_same_tls = match (&self.tls, tls) {
            (Some(own), Some(other)) => own.has_same_files(other),
            (own, other) => own.is_none() && other.is_none(),
        };
        self.secrets == config.cluster_secret
            && self.masteruser == config.masteruser
            && self.masterauth == config.masterauth
            && self.requirepass == config.requirepass
            && self.plain_passwords == config.plain_passwords
            && self.is_protected == is_protected(config, refuses_clients)
            && self.certificate_field == certificate_field(config)
            && self.replicates_with_tls == config.tls_replication
            && is_same_tls
    }

    /// The users and passwords with which this node could log in as a replica.
    fn logins(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        let user = if self.masteruser.is_empty() { DEFAULT_USER } else { &self.masteruser };
        let as_replica = (user, &self.masterauth[..]);
        let as_default = Some((DEFAULT_USER, &self.requirepass[..])).filter(|login| *login != as_replica);
        std::iter::once(as_replica).chain(as_default).filter(fits)
    }

    /// The users and passwords that this node shows: its logins, and those of its users' lines that are still valid.
    fn passwords(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        let is_valid =
            |(user, password): &(&[u8], &[u8])| self.digests_of(user).contains(&PasswordDigest::of(password));
        let in_lines = self.plain_passwords.iter().map(|login| (&login.user[..], &login.password[..]));
        self.logins()
            .chain(in_lines.filter(fits).filter(is_valid).filter(|one| self.logins().all(|login| login != *one)))
    }

    /// Whether this node asks for a password, and a node with the same settings would not admit it as a new node.
    pub(super) fn proves_nothing(&self) -> bool {
        self.wants_password() && self.passwords().next().is_none() && !self.wants_certificate(false)
    }

    /// The users of [`GroupHello::users`].
    pub(super) fn own_users(&self) -> Vec<Vec<u8>> {
        let mut users: Vec<Vec<u8>> = self.logins().map(|(user, _)| user.to_vec()).collect();
        users.dedup();
        users
    }

    /// Whether anybody may replicate from this node as this user.
    pub(super) fn is_open(&self, user: &[u8]) -> bool {
        self.users.get(user).is_some_and(Option::is_none)
    }

    /// The default user or one of `named`, if anybody may replicate from this node as that user.
    fn open_user<'u>(&self, named: impl IntoIterator<Item = &'u [u8]>) -> Option<Vec<u8>> {
        std::iter::once(DEFAULT_USER).chain(named).find(|user| self.is_open(user)).map(Vec::from)
    }

    /// Whether this is a node of a cluster that asks replicas for a password, and has no `cluster-secret` in its place.
    pub(super) fn wants_password(&self) -> bool {
        !self.is_in_group && self.secrets.is_empty() && !self.users.is_empty() && !self.is_open(DEFAULT_USER)
    }

    /// Whether any certificate of this node's CA counts for a password. Nodes that are set up like this one can show nothing else.
    fn trusts_certificates(&self) -> bool {
        !self.is_in_group && self.logins().next().is_none()
    }

    /// Whether a certificate of the other end could decide anything. `is_new` is true until a member has joined its group.
    pub(super) fn wants_certificate(&self, is_new: bool) -> bool {
        let has_use =
            self.certificate_field.is_some() || self.trusts_certificates() || self.replicates_with_tls && is_new;
        self.tls.is_some() && has_use
    }

    /// Whether this node, as a replica, would follow a primary that has shown `evidence`.
    pub(super) fn would_follow(&self, evidence: &Evidence) -> bool {
        evidence.knows_digest || self.masterauth.is_empty() && (evidence.is_certified || !self.replicates_with_tls)
    }

    /// Makes this node's proof for a peer of this group, or of a cluster. The key alone is enough if the peer has it too.
    pub(super) fn prove(&self, outgoing: &Direction, key: Option<&GroupKey>, peer: Option<&GroupHello>) -> Proof {
        let secrets = self.secrets.iter().map(|secret| outgoing.tag(Subject::Secret(secret))).collect();
        let proof = Proof { process: outgoing.tag(Subject::Process), secrets, ..Proof::default() };
        let Some(peer) = peer else { return proof };
        if let Some(key) = key.filter(|key| Some(key.id()) == peer.key) {
            return Proof { group_key: Some(outgoing.tag(Subject::Key(key))), ..proof };
        }
        let digests = peer.users.iter().flat_map(|user| self.digests_of(user));
        let digests = digests.map(|digest| outgoing.tag(Subject::Digest(digest))).collect();
        self.with_logins(Proof { digests, ..proof }, outgoing, peer.wants_certificate)
    }

    /// Adds this node's passwords to a proof, and its certificate if that is wanted.
    pub(super) fn with_logins(&self, proof: Proof, outgoing: &Direction, wants_certificate: bool) -> Proof {
        let signer = self.tls.as_ref().filter(|_| wants_certificate);
        let certificate = signer.and_then(|tls| tls.sign(&outgoing.message_to_sign()));
        Proof {
            passwords: self
                .passwords()
                .map(|(user, password)| (user.to_vec(), outgoing.mask_password(password)))
                .collect(),
            certificate: certificate
                .filter(|signed| signed.chain.iter().map(Vec::len).sum::<usize>() <= CHAIN_BYTES_MAX),
            ..proof
        }
    }

    /// Checks a peer's proof. `None` if it was not made for this link and this direction.
    pub(super) fn examine(&self, incoming: &Direction, key: Option<&GroupKey>, proof: &Proof) -> Option<Evidence> {
        incoming.is_among(Subject::Process, &[proof.process]).then_some(())?;
        let has_key = key.is_some_and(|key| incoming.is_among(Subject::Key(key), proof.group_key.as_slice()));
        let has_password = proof
            .passwords
            .iter()
            .any(|(user, masked)| self.digests_of(user).iter().any(|digest| incoming.is_password(masked, digest)));
        let knows_digest =
            |(_, password)| incoming.is_among(Subject::Digest(&PasswordDigest::of(password)), &proof.digests);
        let field = self.certificate_field.unwrap_or(TlsClientUser::Off);
        let signed = self.tls.as_ref().zip(proof.certificate.as_ref());
        let names = signed.and_then(|(tls, signature)| tls.verify(signature, &incoming.message_to_sign(), field));
        let has_certificate = names.iter().flatten().any(|name| self.users.contains_key(name))
            || names.is_some() && self.trusts_certificates();
        Some(Evidence {
            secret: self
                .secrets
                .iter()
                .find(|secret| incoming.is_among(Subject::Secret(secret), &proof.secrets))
                .cloned(),
            has_key,
            has_login: has_password || has_certificate,
            knows_digest: self.logins().any(knows_digest),
            is_certified: names.is_some(),
            open_user: self.open_user(proof.passwords.iter().map(|(user, _)| &user[..])),
        })
    }

    fn digests_of(&self, user: &[u8]) -> &[PasswordDigest] {
        self.users.get(user).and_then(Option::as_deref).unwrap_or_default()
    }
}

/// Whether a user and its password fit into a proof.
fn fits((user, password): &(&[u8], &[u8])) -> bool {
    user.len() <= USER_BYTES_MAX && (1..=PASSWORD_BYTES_MAX).contains(&password.len())
}

fn is_protected(config: &Config, refuses_clients: bool) -> bool {
    refuses_clients && config.cluster_enabled && config.cluster_secret.is_empty() && !config.tls_cluster
}

fn certificate_field(config: &Config) -> Option<TlsClientUser> {
    let is_asked_for = config.tls_auth_clients != TlsAuthClients::No;
    Some(config.tls_auth_clients_user).filter(|field| is_asked_for && *field != TlsClientUser::Off)
}
