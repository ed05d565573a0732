//! The cryptography of the handshake: X25519 and HMAC-SHA-256, from the crate that TLS uses.
//!
//! The key of a session follows from the process keys and the hellos of both ends. So a tag is valid only on its own link
//! and in its own direction, and a recording of the link gives nothing to test passwords against.

use aws_lc_rs::agreement::{self, PrivateKey, UnparsedPublicKey, X25519};
use aws_lc_rs::{constant_time, hmac};

use super::message::Tag;
use crate::acl::PasswordDigest;
use crate::cluster::group_key::{GroupKey, KeyId};
use crate::cluster::node_key::{NodeKey, PublicKey};

/// A masked password has a multiple of this length, which hides its own.
const PASSWORD_BLOCK_BYTES: usize = 64;
/// A longer password is no proof. It would not fit into a packet beside the others.
pub const PASSWORD_BYTES_MAX: usize = 8 << 10;

/// The secrets of this process. They all follow from one random seed.
pub struct ProcessKey {
    seed: hmac::Key,
    draws_count: u64,
    private: PrivateKey,
    pub public: PublicKey,
}

impl ProcessKey {
    /// `seed` must be secret and random.
    pub fn new(seed: &[u8; 32]) -> ProcessKey {
        let seed = hmac::Key::new(hmac::HMAC_SHA256, seed);
        let key = NodeKey::new(tag_of(&seed, &[b"process key"]));
        ProcessKey { seed, draws_count: 0, private: key.private(), public: key.public }
    }

    /// Random bytes that nobody can derive from earlier ones.
    pub fn draw<const N: usize>(&mut self) -> [u8; N] {
        self.draws_count += 1;
        let tag = tag_of(&self.seed, &[b"draw", &self.draws_count.to_be_bytes()]);
        std::array::from_fn(|index| tag[index])
    }

    /// The session with the process that has sent `peer_hello`. `None` if `peer` is no valid key.
    pub fn session(&self, peer: &PublicKey, own_hello: &[u8], peer_hello: &[u8], is_dialler: bool) -> Option<Session> {
        let shared = hmac::Key::new(hmac::HMAC_SHA256, &agree(&self.private, peer)?);
        let hellos = if is_dialler { [own_hello, peer_hello] } else { [peer_hello, own_hello] };
        let direction = |is_from_dialler: bool| {
            let key = tag_of(&shared, &[&[u8::from(is_from_dialler)], hellos[0], hellos[1]]);
            Direction(hmac::Key::new(hmac::HMAC_SHA256, &key))
        };
        Some(Session { peer: *peer, outgoing: direction(is_dialler), incoming: direction(!is_dialler) })
    }

    /// Whether `tag` is the [`Session::node_tag`] of the peer, made with the private half of `key`.
    pub fn is_node_tag(&self, session: &Session, key: &PublicKey, tag: &Tag) -> bool {
        agree(&self.private, key).is_some_and(|shared| session.incoming.is_among(Subject::NodeKey(&shared), &[*tag]))
    }
}

/// The keys of one link.
pub struct Session {
    /// The process at the other end.
    pub peer: PublicKey,
    pub outgoing: Direction,
    pub incoming: Direction,
}

impl Session {
    /// Shows the peer that this node has the private half of `key`: only the two of them can compute it.
    pub fn node_tag(&self, key: &NodeKey) -> Option<Tag> {
        Some(self.outgoing.tag(Subject::NodeKey(&agree(&key.private(), &self.peer)?)))
    }
}

/// What a tag shows that its sender has. The tags of different subjects have nothing in common.
#[derive(Clone, Copy)]
pub enum Subject<'a> {
    Process,
    Key(&'a GroupKey),
    /// The secret that the sender's node key and the receiver's process key agree on.
    NodeKey(&'a [u8]),
    Ticket(&'a GroupKey),
    Secret(&'a [u8]),
    Digest(&'a PasswordDigest),
}

/// The key for what one end of a link sends.
pub struct Direction(hmac::Key);

impl Direction {
    pub fn tag(&self, subject: Subject<'_>) -> Tag {
        match subject {
            Subject::Process => tag_of(&self.0, &[b"process"]),
            Subject::Key(key) => tag_of(&self.0, &[b"key", &key.0]),
            Subject::NodeKey(shared) => tag_of(&self.0, &[b"node key", shared]),
            Subject::Ticket(key) => tag_of(&self.0, &[b"ticket", &key.0]),
            Subject::Secret(secret) => tag_of(&self.0, &[b"secret", secret]),
            Subject::Digest(digest) => tag_of(&self.0, &[b"digest", &digest.text()]),
        }
    }

    /// Whether one of `tags` is right for `subject`. The time does not tell where a wrong one differs.
    pub fn is_among(&self, subject: Subject<'_>, tags: &[Tag]) -> bool {
        let right = self.tag(subject);
        tags.iter().any(|tag| constant_time::verify_slices_are_equal(tag, &right).is_ok())
    }

    /// The message that the key of a certificate signs. Its first words keep it apart from what TLS signs.
    pub fn message_to_sign(&self) -> Vec<u8> {
        [&b"slotcore cluster bus\0"[..], &tag_of(&self.0, &[b"certificate"])].concat()
    }

    /// Masks a password of at most [`PASSWORD_BYTES_MAX`] with its own digest, as SCRAM masks its client key (RFC 5802).
    /// The receiver needs the digest to check it, and the sender needs more than the digest.
    pub fn mask_password(&self, password: &[u8]) -> Vec<u8> {
        let mut padded = [&(password.len() as u16).to_be_bytes(), password].concat();
        padded.resize(padded.len().next_multiple_of(PASSWORD_BLOCK_BYTES), 0);
        self.mask(b"password", &PasswordDigest::of(password).text(), &mut padded);
        padded
    }

    /// Whether `masked` is the password that has this digest.
    pub fn is_password(&self, masked: &[u8], digest: &PasswordDigest) -> bool {
        if masked.len() > PASSWORD_BYTES_MAX + PASSWORD_BLOCK_BYTES {
            return false;
        }
        let mut padded = masked.to_vec();
        self.mask(b"password", &digest.text(), &mut padded);
        let password =
            padded.split_first_chunk().and_then(|(length, rest)| rest.get(..u16::from_be_bytes(*length).into()));
        password.is_some_and(|password| PasswordDigest::of(password) == *digest)
    }

    pub fn mask_key(&self, key: &GroupKey) -> [u8; 32] {
        let mut masked = key.0;
        self.mask(b"group key", &key.id().0, &mut masked);
        masked
    }

    /// Undoes [`Direction::mask_key`]. `None` if the result is not the key with this id.
    pub fn unmask_key(&self, id: KeyId, mut masked: [u8; 32]) -> Option<GroupKey> {
        self.mask(b"group key", &id.0, &mut masked);
        Some(GroupKey(masked)).filter(|key| key.id() == id)
    }

    /// XORs `bytes` with a key stream. `salt` must differ for different bytes with one `purpose`.
    fn mask(&self, purpose: &[u8], salt: &[u8], bytes: &mut [u8]) {
        for (number, block) in (0_u32..).zip(bytes.chunks_mut(size_of::<Tag>())) {
            let stream = tag_of(&self.0, &[purpose, salt, &number.to_be_bytes()]);
            block.iter_mut().zip(stream).for_each(|(byte, mask)| *byte ^= mask);
        }
    }
}

/// The shared secret of X25519. `None` if `public` is no valid key.
fn agree(private: &PrivateKey, public: &PublicKey) -> Option<Vec<u8>> {
    agreement::agree(private, UnparsedPublicKey::new(&X25519, public), (), |shared| Ok(shared.to_vec())).ok()
}

/// The HMAC of several fields. Each comes after its length, so that no two lists of fields have the same bytes.
fn tag_of(key: &hmac::Key, fields: &[&[u8]]) -> Tag {
    let mut context = hmac::Context::with_key(key);
    for field in fields {
        context.update(&(field.len() as u64).to_be_bytes());
        context.update(field);
    }
    let tag = context.sign();
    std::array::from_fn(|index| tag.as_ref()[index])
}
