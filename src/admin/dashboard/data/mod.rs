//! The keys and values that the page shows with `--allow-data`. Everything here runs with the account that the user has
//! logged in with, and never with that of the dashboard.
//!
//! No request may keep a node busy for long, or fetch a whole large value. So each does a bounded part, and returns a
//! cursor. These functions block. Errors are sentences that are safe to show.
//!
//! | File | Contains |
//! |---|---|
//! | `keys` | The search for keys, and the deletion of what it finds |
//! | `values`, `edits` | A page of a value, and changes to it |
//! | `modules`, `series` | The same for the types of modules, and the plot of a time series |
//! | `details`, `streams` | The tables beside the elements of a value, and those of a stream |
//! | `memory`, `families` | Memory by prefix and type |
//! | `compression` | What `value-compression` would save |
//! | `indexes` | Search indexes, and queries on them |
//! | `console`, `limits` | Commands that the user types, and which of them may run |

pub mod compression;
pub mod console;
mod details;
pub mod edits;
mod families;
pub mod indexes;
pub mod keys;
mod limits;
pub mod memory;
mod modules;
mod series;
mod streams;
pub mod values;

use crate::admin::client::{Client, Credentials, HostPort, Trouble};
use crate::admin::monitor::model::{Node, Range, Snapshot, Status};
use crate::admin::monitor::text::printable;
use crate::admin::reply::Reply;
use crate::base::slot::{Slot, key_slot};

/// A longer reply is given up.
const REPLY_BYTES_MAX: u64 = 4 << 20;
const TOO_LONG: &str = "The reply is too long to show.";
const REDIRECTIONS_MAX: usize = 4;

/// A node of the snapshot.
#[derive(Clone, Debug)]
struct Member {
    id: String,
    address: HostPort,
    /// Whether it is the primary of a shard that has keys.
    has_keys: bool,
    /// Whether the monitor has tried it and got no answer.
    is_unreachable: bool,
    /// Whether `value-compression` is on.
    is_compressing: bool,
    slots: Vec<Range>,
}

/// The nodes as one user reaches them, for the time of one request.
#[derive(Debug)]
pub struct Nodes {
    members: Vec<Member>,
    is_cluster: bool,
    has_moves: bool,
    credentials: Credentials,
    database: u64,
    /// By the index in `members`.
    clients: Vec<Option<Client>>,
}

/// Why a request has no result: a sentence.
#[derive(Debug)]
pub struct Error(pub String);

impl From<Trouble> for Error {
    fn from(trouble: Trouble) -> Error {
        if trouble.is_too_long() {
            return TOO_LONG.into();
        }
        // The advice of the command line does not apply here.
        let text = trouble.reply().map_or_else(|| trouble.to_string(), str::to_owned);
        Error(printable(text.as_bytes()))
    }
}

impl From<&str> for Error {
    fn from(text: &str) -> Error {
        Error(text.to_owned())
    }
}

impl Nodes {
    /// Connects to nothing yet.
    pub fn new(snapshot: &Snapshot, credentials: Credentials, database: u64) -> Nodes {
        // Without a cluster, a second shard is a former primary, or a replica that has lost its own.
        let serving =
            snapshot.shards.iter().position(|shard| shard.primary.stats.is_some() && !shard.primary.is_replica);
        let members = snapshot.shards.iter().enumerate().flat_map(|(index, shard)| {
            // A primary without slots may import its first one.
            let has_keys = if snapshot.is_cluster {
                !shard.slots.is_empty() || shard.primary.stats.as_ref().is_some_and(|stats| stats.keys > 0)
            } else {
                index == serving.unwrap_or(0)
            };
            let member = move |node: &Node| Member {
                id: node.id.clone(),
                address: HostPort { host: node.host.clone(), port: node.port },
                has_keys: has_keys && node.id == shard.primary.id,
                is_unreachable: node.stats.is_none() && !matches!(node.status, Status::Busy | Status::Connecting),
                is_compressing: node.compression.is_some_and(|compression| compression.is_on),
                slots: shard.slots.clone(),
            };
            shard.nodes().map(member)
        });
        Nodes {
            members: members.collect(),
            is_cluster: snapshot.is_cluster,
            has_moves: !snapshot.moves.is_empty(),
            credentials,
            database,
            clients: snapshot.nodes().map(|_| None).collect(),
        }
    }

    /// The indexes of the primaries that have keys.
    fn primaries(&self) -> Vec<usize> {
        (0..self.members.len()).filter(|index| self.members[*index].has_keys).collect()
    }

    fn find(&self, id: &str) -> Result<usize, Error> {
        self.members.iter().position(|member| member.id == id).ok_or_else(|| "The node is not known any more.".into())
    }

    /// The slot of a key, in cluster mode.
    fn slot(&self, key: &[u8]) -> Option<u16> {
        self.is_cluster.then(|| key_slot(key).get())
    }

    fn owner(&self, slot: Slot) -> Result<usize, Error> {
        let has_slot = |range: &Range| (range.first..=range.last).contains(&slot.get());
        let serves = |member: &Member| member.has_keys && (!self.is_cluster || member.slots.iter().any(has_slot));
        self.members.iter().position(serves).ok_or_else(|| Error(format!("No node serves slot {slot}.")))
    }

    /// The connection to a member, with the database selected.
    fn client(&mut self, member: usize) -> Result<&mut Client, Trouble> {
        let mut client = match self.clients[member].take() {
            Some(client) => client,
            None => Client::connect(&self.members[member].address, &self.credentials)?,
        };
        client.renew()?;
        client.limit_replies(REPLY_BYTES_MAX);
        client.select(self.database)?;
        Ok(self.clients[member].insert(client))
    }

    /// Sends a request to `member`, and follows redirections to other members. Returns the one that has answered, and its
    /// reply, which may be an error.
    fn send(&mut self, mut member: usize, words: &[&[u8]]) -> Result<(usize, Reply), Trouble> {
        let mut reply = self.client(member)?.raw(words)?;
        for _ in 0..REDIRECTIONS_MAX {
            let Some((next, is_ask)) = self.redirection(&reply) else { break };
            let client = self.client(next)?;
            if is_ask {
                client.raw(&[b"ASKING"])?;
            }
            (member, reply) = (next, client.raw(words)?);
        }
        Ok((member, reply))
    }

    /// The member that MOVED or ASK names, and whether it is ASK. An address that the snapshot lacks is not followed.
    fn redirection(&self, reply: &Reply) -> Option<(usize, bool)> {
        let Reply::Error(_) = reply else { return None };
        let text = reply.text();
        let [kind @ ("MOVED" | "ASK"), _slot, address] = text.split(' ').collect::<Vec<_>>()[..] else { return None };
        Some((self.members.iter().position(|member| member.address.to_string() == address)?, kind == "ASK"))
    }

    /// Sends a request about `key` to its node. An error reply is an error.
    fn ask(&mut self, key: &[u8], words: &[&[u8]]) -> Result<Reply, Error> {
        let (_, reply) = self.send(self.owner(key_slot(key))?, words)?;
        accepted(reply)
    }
}

fn accepted(reply: Reply) -> Result<Reply, Error> {
    if let Reply::Error(text) = &reply { Err(Error(printable(text))) } else { Ok(reply) }
}
