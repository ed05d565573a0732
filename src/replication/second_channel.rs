//! The second connection, over which a replica gets its snapshot. The stream comes over the first one meanwhile, and does not
//! pile up on the primary. Between slotcore nodes the protocol is that of Redis.
//!
//! This file has the replica's side, and `machine::channels` has the primary's.
//!
//! ```text
//! Redis   first   PSYNC ...                                   +RDBCHANNELSYNC <client id>, later the stream
//!         second  REPLCONF ... main-ch-client-id <client id>  +OK
//!         second  PSYNC ? -1                                  +FULLRESYNC <id> <offset>, the snapshot
//! Valkey  first   PSYNC ...                                   +DUALCHANNELSYNC
//!         second  REPLCONF ...                                +OK
//!         second  SYNC                                        $ENDOFF:<offset> <id> <db> <client id>, the snapshot
//!         first   REPLCONF set-rdb-client-id <client id>      +OK
//!         first   PSYNC <id> <offset + 1>                     +CONTINUE <id>, the stream
//! ```

use super::handshake::{Introduction, VALKEY_VERSION, history_place, shown, words};
use crate::base::client_ref::ClientRef;
use crate::base::hex::HexId;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// `repl-rdb-channel`.
    Redis,
    /// `dual-channel-replication-enabled`.
    Valkey,
}

/// What a client has said about its connections with REPLCONF.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ChannelFacts {
    /// The protocols that the replica wants to use.
    pub takes_redis: bool,
    pub takes_valkey: bool,
    /// This client is the second connection. With Redis's protocol, it has named the first one.
    pub is_second: bool,
    pub main_client_id: Option<u64>,
    /// With Valkey's protocol, the first connection has named the second one.
    pub snapshot_client_id: Option<u64>,
    /// It gets its snapshot and its stream in `frames`, over one connection or two.
    pub is_compressed: bool,
}

/// A replica's second connection, as its primary keeps it.
#[derive(Clone, Copy, Debug)]
pub struct SnapshotChannel {
    pub client: ClientRef,
    pub protocol: Protocol,
    /// The connection is gone, and another client may have its index.
    pub has_left: bool,
}

/// The second channel that a primary has offered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SecondChannel {
    /// With the client id of the first connection.
    Redis(Vec<u8>),
    Valkey,
}

/// A connection to the primary.
pub trait Channel {
    /// Sends a request, and returns the next line that is not empty.
    ///
    /// # Errors
    /// A line for the log.
    fn ask(&mut self, words: &[&[u8]]) -> Result<Vec<u8>, String>;
}

impl SecondChannel {
    /// Reads the offer from an answer to PSYNC, if it is one.
    pub fn parse(line: &[u8]) -> Option<SecondChannel> {
        let redis = line.strip_prefix(b"+RDBCHANNELSYNC ").map(|id| SecondChannel::Redis(id.to_vec()));
        redis.or((line == b"+DUALCHANNELSYNC").then_some(SecondChannel::Valkey))
    }

    /// Asks for the snapshot and the stream. Returns the replication id and the offset of the snapshot.
    ///
    /// # Errors
    /// A line for the log.
    pub fn open<C: Channel>(&self, own: &Introduction, first: &mut C, second: &mut C) -> Result<(HexId, u64), String> {
        if let Some(login) = own.login() {
            exchange(second, &login, b"+OK")?;
        }
        let port = own.port.to_string();
        let mut request: Vec<&[u8]> = words(b"REPLCONF capa eof rdb-only 1 rdb-channel 1 listening-port").collect();
        request.push(port.as_bytes());
        if !own.address.is_empty() {
            request.extend([b"ip-address", own.address.as_bytes()]);
        }
        match self {
            SecondChannel::Redis(client_id) => request.extend([b"main-ch-client-id", client_id.as_slice()]),
            SecondChannel::Valkey => request.extend([b"version", VALKEY_VERSION]),
        }
        exchange(second, &request, b"+OK")?;
        match self {
            SecondChannel::Redis(_) => ask_redis(second),
            SecondChannel::Valkey => ask_valkey(first, second),
        }
    }
}

fn ask_redis(second: &mut impl Channel) -> Result<(HexId, u64), String> {
    let answer = exchange(second, &[b"PSYNC", b"?", b"-1"], b"+FULLRESYNC")?;
    let mut words = words(&answer);
    history_place(words.next(), words.next()).ok_or_else(|| unexpected(&answer))
}

fn ask_valkey(first: &mut impl Channel, second: &mut impl Channel) -> Result<(HexId, u64), String> {
    let answer = exchange(second, &[b"SYNC"], b"$ENDOFF:")?;
    // The snapshot names the database too.
    let [offset, id, _, client_id] = words(&answer).collect::<Vec<_>>()[..] else { return Err(unexpected(&answer)) };
    let (id, offset) = history_place(Some(id), Some(offset)).ok_or_else(|| unexpected(&answer))?;
    exchange(first, &[b"REPLCONF", b"set-rdb-client-id", client_id], b"+OK")?;
    let next = offset.saturating_add(1).to_string();
    exchange(first, &[b"PSYNC", id.as_bytes(), next.as_bytes()], format!("+CONTINUE {id}").as_bytes())?;
    Ok((id, offset))
}

/// Sends a request whose answer must begin with `prefix`. Returns the rest of the answer.
fn exchange(channel: &mut impl Channel, request: &[&[u8]], prefix: &[u8]) -> Result<Vec<u8>, String> {
    let line = channel.ask(request)?;
    line.strip_prefix(prefix).map(<[u8]>::to_vec).ok_or_else(|| unexpected(&line))
}

fn unexpected(line: &[u8]) -> String {
    format!("Unexpected reply from the master while opening a second channel: {}", shown(line))
}
