//! The key pair by which a member of a cluster proves its id, at any address and with any password.
//!
//! nodes.conf has this node's private key and the public keys of the other members. They are variables, because Redis skips
//! unknown variables and refuses unknown fields of a node.

use std::fmt;

use aws_lc_rs::agreement::{PrivateKey, X25519};

use super::group_key::{GROUP_KEY_VARIABLE, GroupKey};
use super::node::NodeIndex;
use super::state::ClusterState;
use crate::base::hex::{self, HexId};

/// The variable with this node's private key, in 64 hexadecimal digits.
const OWN_VARIABLE: &str = "node-key";
/// The variable with the public keys of the other members: `id:key+id:key`.
const MEMBERS_VARIABLE: &str = "member-keys";

/// An X25519 public key.
pub type PublicKey = [u8; 32];

/// An X25519 key pair.
#[derive(Clone, PartialEq, Eq)]
pub struct NodeKey {
    secret: [u8; 32],
    pub public: PublicKey,
}

impl NodeKey {
    /// `secret` must be random.
    pub fn new(secret: [u8; 32]) -> NodeKey {
        let public = private_key(&secret).compute_public_key().ok().and_then(|key| key.as_ref().try_into().ok());
        NodeKey { secret, public: public.expect("a key of X25519 has 32 bytes") }
    }

    pub(super) fn private(&self) -> PrivateKey {
        private_key(&self.secret)
    }
}

impl fmt::Debug for NodeKey {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("NodeKey")
    }
}

/// The keys that have been read from nodes.conf: those of a cluster, or the one of a group.
#[derive(Default)]
pub(super) struct StoredKeys {
    group: Option<GroupKey>,
    own: Option<NodeKey>,
    members: Vec<(HexId, PublicKey)>,
}

impl StoredKeys {
    /// Reads a variable of nodes.conf, if it is one of these. `None` if its value is damaged.
    pub fn read_variable(&mut self, name: &[u8], value: &[u8]) -> Option<()> {
        if name.eq_ignore_ascii_case(GROUP_KEY_VARIABLE.as_bytes()) {
            self.group = Some(GroupKey::parse(value)?);
        } else if name.eq_ignore_ascii_case(OWN_VARIABLE.as_bytes()) {
            self.own = Some(NodeKey::new(parse_key(value)?));
        } else if name.eq_ignore_ascii_case(MEMBERS_VARIABLE.as_bytes()) {
            let member = |entry: &[u8]| {
                let (id, key) = entry.split_at(memchr::memchr(b':', entry)?);
                Some((HexId::parse(id)?, parse_key(&key[1..])?))
            };
            self.members = value.split(|byte| *byte == b'+').map(member).collect::<Option<_>>()?;
        }
        Some(())
    }

    /// Gives the nodes their keys. The key of a node whose line an operator has deleted is dropped.
    pub fn apply(self, state: &mut ClusterState) {
        state.group_key = self.group;
        state.node_key = self.own;
        for (id, key) in self.members {
            if let Some(index) = state.find(&id).filter(|index| *index != NodeIndex::MYSELF) {
                state.node_mut(index).key = Some(key);
            }
        }
    }
}

/// The variables for nodes.conf, each after a blank.
pub(super) fn variables(state: &ClusterState) -> String {
    let mut text = Vec::new();
    if let Some(key) = &state.node_key {
        text.extend(format!(" {OWN_VARIABLE} ").bytes());
        hex::encode(&key.secret, &mut text);
    }
    for (number, (id, key)) in state.nodes().iter().filter_map(|node| Some((node.id, node.key?))).enumerate() {
        text.extend(if number == 0 { format!(" {MEMBERS_VARIABLE} {id}:") } else { format!("+{id}:") }.bytes());
        hex::encode(&key, &mut text);
    }
    String::from_utf8_lossy(&text).into_owned()
}

fn parse_key(digits: &[u8]) -> Option<[u8; 32]> {
    hex::decode(digits)?.try_into().ok()
}

fn private_key(secret: &[u8; 32]) -> PrivateKey {
    PrivateKey::from_private_key(&X25519, secret).expect("any 32 bytes are a key of X25519")
}
