//! The messages of the handshake, and their bytes. Anybody may have sent those that are parsed.
//!
//! ```text
//! message     1 kind, then its fields. Bytes after the last field are for later releases, and are ignored
//! hello       40 node id, 2 bus port, 32 process key, 16 nonce, flag: has a secret, optional group,
//!             flag: wants a password, flag: wants a certificate for it, optional 32 node key, flag: knows the dialler
//!   group     text name, text origin, optional 16 key id, flag: witness, flag: wants a certificate, list of text users
//! proof       32 process tag, optional 32 group key tag, list of 32 secret tags, list of 32 digest tags,
//!             list of (text user, text masked password), optional (list of text certificates, 2 scheme, text signature),
//!             optional 32 node key tag, optional side, optional 32 former key tag
//!   side      optional 2048 slots, flag: may have keys, text of 8 for each member
//! refusal     1 cause, flag: provisional
//! key         16 key id, 32 masked key
//!
//! flag: 0 or 1     optional: a flag, then the value     text: 4 length, bytes     list: 1 count, items
//! ```
//!
//! In 0.15, the hello and the proof end before the node key.

use bytes::{BufMut, Bytes};

use super::refusals::Cause;
use super::side::{MEMBERS_MAX, Side};
use crate::base::hex::{HEX_ID_LEN, HexId};
use crate::base::member::CopyId;
use crate::base::slot::SlotSet;
use crate::cluster::group_key::KeyId;
use crate::cluster::node_key::PublicKey;
use crate::tls::Signature;

/// An HMAC-SHA-256.
pub type Tag = [u8; 32];

/// No list has more items. That bounds the work which one message of a stranger can cause.
pub const LIST_ITEMS_MAX: usize = 16;

const HELLO: u8 = 1;
const PROOF: u8 = 2;
const REFUSAL: u8 = 3;
const KEY: u8 = 4;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AuthMessage {
    Hello(Hello),
    Proof(Proof),
    /// With `is_provisional`, the sender may admit the receiver once it has dialled it.
    Refusal {
        cause: Cause,
        is_provisional: bool,
    },
    /// The group's key, which only the other end of this link can unmask.
    Key {
        id: KeyId,
        masked: [u8; 32],
    },
}

/// What a node claims before it has proved anything. All proofs cover the hellos of both ends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hello {
    pub node: HexId,
    pub bus_port: u16,
    pub process: PublicKey,
    pub nonce: [u8; 16],
    /// It has a `cluster-secret`.
    pub has_secret: bool,
    /// `None` from a node of a cluster.
    pub group: Option<GroupHello>,
    /// Of a node of a cluster: a dialler must show a password, or with the second flag a certificate.
    pub wants_password: bool,
    pub wants_certificate: bool,
    /// The key in the nodes.conf of a cluster's node.
    pub key: Option<PublicKey>,
    /// Of an acceptor: the dialler is a member there.
    pub knows_dialler: bool,
    /// It is too old to be a member. The hello of such a release ends after the group.
    pub is_earlier_release: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupHello {
    pub name: Vec<u8>,
    /// [`CopyId::NONE`] until the node has joined.
    pub origin: CopyId,
    pub key: Option<KeyId>,
    pub is_witness: bool,
    pub wants_certificate: bool,
    /// Of a node that has not joined: the users whose passwords it has. A member shows that it knows their digests.
    pub users: Vec<Vec<u8>>,
}

/// Everything that the sender can prove on this link.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Proof {
    /// It has the private key of [`Hello::process`].
    pub process: Tag,
    /// It has the group's key.
    pub group_key: Option<Tag>,
    /// One for each value of its `cluster-secret`.
    pub secrets: Vec<Tag>,
    /// One for each password digest that it knows of [`GroupHello::users`].
    pub digests: Vec<Tag>,
    /// Users with their passwords, each masked with its own digest.
    pub passwords: Vec<(Vec<u8>, Vec<u8>)>,
    pub certificate: Option<Signature>,
    /// It has the private key of [`Hello::key`].
    pub node_key: Option<Tag>,
    /// The cluster that it belongs to. `None` in a group.
    pub side: Option<Side>,
    /// It has the private key that it has named before a reset.
    pub former_key: Option<Tag>,
}

impl AuthMessage {
    /// The bytes of the message. Lists are cut after [`LIST_ITEMS_MAX`] items.
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        match self {
            AuthMessage::Hello(hello) => write_hello(hello, &mut out),
            AuthMessage::Proof(proof) => write_proof(proof, &mut out),
            AuthMessage::Refusal { cause, is_provisional } => {
                out.extend([REFUSAL, *cause as u8, u8::from(*is_provisional)]);
            }
            AuthMessage::Key { id, masked } => out.extend([&[KEY][..], &id.0, masked].concat()),
        }
        out.into()
    }

    /// Reads what [`AuthMessage::encode`] writes. `None` if the bytes are damaged.
    pub fn parse(bytes: &[u8]) -> Option<AuthMessage> {
        let fields = &mut Reader(bytes);
        Some(match fields.byte()? {
            HELLO => AuthMessage::Hello(read_hello(fields)?),
            PROOF => AuthMessage::Proof(read_proof(fields)?),
            REFUSAL => AuthMessage::Refusal { cause: Cause::of_code(fields.byte()?), is_provisional: fields.flag()? },
            KEY => AuthMessage::Key { id: KeyId(fields.array()?), masked: fields.array()? },
            _ => return None,
        })
    }
}

fn write_hello(hello: &Hello, out: &mut Vec<u8>) {
    out.put_u8(HELLO);
    out.put_slice(hello.node.as_bytes());
    out.put_u16(hello.bus_port);
    out.put_slice(&hello.process);
    out.put_slice(&hello.nonce);
    out.put_u8(hello.has_secret.into());
    write_optional(hello.group.as_ref(), out, |group, out| {
        write_text(&group.name, out);
        write_text(group.origin.to_string().as_bytes(), out);
        write_optional(group.key, out, |id, out| out.put_slice(&id.0));
        out.extend([u8::from(group.is_witness), u8::from(group.wants_certificate)]);
        write_list(&group.users, out, |user, out| write_text(user, out));
    });
    if hello.is_earlier_release {
        return;
    }
    out.extend([u8::from(hello.wants_password), u8::from(hello.wants_certificate)]);
    write_optional(hello.key, out, |key, out| out.put_slice(&key));
    out.put_u8(hello.knows_dialler.into());
}

fn read_hello(fields: &mut Reader<'_>) -> Option<Hello> {
    Some(Hello {
        node: HexId::parse(&fields.array::<HEX_ID_LEN>()?)?,
        bus_port: u16::from_be_bytes(fields.array()?),
        process: fields.array()?,
        nonce: fields.array()?,
        has_secret: fields.flag()?,
        group: fields.optional(|fields| {
            Some(GroupHello {
                name: fields.text()?,
                origin: CopyId::parse(std::str::from_utf8(&fields.text()?).ok()?)?,
                key: fields.optional(|fields| fields.array().map(KeyId))?,
                is_witness: fields.flag()?,
                wants_certificate: fields.flag()?,
                users: fields.list(Reader::text)?,
            })
        })?,
        is_earlier_release: fields.0.is_empty(),
        wants_password: fields.unless_ended(Reader::flag)?,
        wants_certificate: fields.unless_ended(Reader::flag)?,
        key: fields.unless_ended(|fields| fields.optional(Reader::array))?,
        knows_dialler: fields.unless_ended(Reader::flag)?,
    })
}

fn write_proof(proof: &Proof, out: &mut Vec<u8>) {
    out.put_u8(PROOF);
    out.put_slice(&proof.process);
    write_optional(proof.group_key, out, |tag, out| out.put_slice(&tag));
    write_list(&proof.secrets, out, |tag, out| out.put_slice(tag));
    write_list(&proof.digests, out, |tag, out| out.put_slice(tag));
    write_list(&proof.passwords, out, |(user, masked), out| {
        write_text(user, out);
        write_text(masked, out);
    });
    write_optional(proof.certificate.as_ref(), out, |signature, out| {
        write_list(&signature.chain, out, |certificate, out| write_text(certificate, out));
        out.put_u16(signature.scheme);
        write_text(&signature.bytes, out);
    });
    write_optional(proof.node_key, out, |tag, out| out.put_slice(&tag));
    write_optional(proof.side.as_ref(), out, |side, out| {
        write_optional(side.slots.as_ref(), out, |slots, out| out.put_slice(&slots.to_bytes()));
        out.put_u8(side.may_have_keys.into());
        write_text(&Vec::from_iter(side.members.iter().take(MEMBERS_MAX).flat_map(|member| member.to_be_bytes())), out);
    });
    write_optional(proof.former_key, out, |tag, out| out.put_slice(&tag));
}

fn read_proof(fields: &mut Reader<'_>) -> Option<Proof> {
    Some(Proof {
        process: fields.array()?,
        group_key: fields.optional(Reader::array)?,
        secrets: fields.list(Reader::array)?,
        digests: fields.list(Reader::array)?,
        passwords: fields.list(|fields| Some((fields.text()?, fields.text()?)))?,
        certificate: fields.optional(|fields| {
            let chain = fields.list(Reader::text)?;
            Some(Signature { chain, scheme: u16::from_be_bytes(fields.array()?), bytes: fields.text()? })
        })?,
        node_key: fields.unless_ended(|fields| fields.optional(Reader::array))?,
        side: fields.unless_ended(|fields| fields.optional(read_side))?,
        former_key: fields.unless_ended(|fields| fields.optional(Reader::array))?,
    })
}

fn read_side(fields: &mut Reader<'_>) -> Option<Side> {
    Some(Side {
        slots: fields.optional(|fields| Some(Box::new(SlotSet::from_bytes(&fields.array()?))))?,
        may_have_keys: fields.flag()?,
        members: fields.text()?.as_chunks().0.iter().take(MEMBERS_MAX).map(|hash| u64::from_be_bytes(*hash)).collect(),
    })
}

fn write_text(text: &[u8], out: &mut Vec<u8>) {
    out.put_u32(text.len() as u32);
    out.put_slice(text);
}

fn write_optional<T>(value: Option<T>, out: &mut Vec<u8>, write: impl FnOnce(T, &mut Vec<u8>)) {
    out.put_u8(value.is_some().into());
    if let Some(value) = value {
        write(value, out);
    }
}

fn write_list<T>(items: &[T], out: &mut Vec<u8>, write: impl Fn(&T, &mut Vec<u8>)) {
    let items = &items[..items.len().min(LIST_ITEMS_MAX)];
    out.put_u8(items.len() as u8);
    items.iter().for_each(|item| write(item, out));
}

/// The bytes that are still to be read. Each method returns `None` if they end too early, or are invalid.
struct Reader<'a>(&'a [u8]);

impl Reader<'_> {
    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (array, rest) = self.0.split_first_chunk()?;
        self.0 = rest;
        Some(*array)
    }

    fn byte(&mut self) -> Option<u8> {
        self.array().map(u8::from_be_bytes)
    }

    fn flag(&mut self) -> Option<bool> {
        self.byte().filter(|byte| *byte <= 1).map(|byte| byte == 1)
    }

    fn text(&mut self) -> Option<Vec<u8>> {
        let length = usize::try_from(u32::from_be_bytes(self.array()?)).ok()?;
        let (text, rest) = self.0.split_at_checked(length)?;
        self.0 = rest;
        Some(text.to_vec())
    }

    fn optional<T>(&mut self, read: impl FnOnce(&mut Self) -> Option<T>) -> Option<Option<T>> {
        if self.flag()? { read(self).map(Some) } else { Some(None) }
    }

    /// A field that an earlier release does not send.
    fn unless_ended<T: Default>(&mut self, read: impl FnOnce(&mut Self) -> Option<T>) -> Option<T> {
        if self.0.is_empty() { Some(T::default()) } else { read(self) }
    }

    fn list<T>(&mut self, read: impl Fn(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        let count = self.byte().filter(|count| usize::from(*count) <= LIST_ITEMS_MAX)?;
        (0..count).map(|_| read(self)).collect()
    }
}
