//! What nodes say to each other on the bus in this mode. A message is a word and its values, with blanks between them.
//!
//! The header of each packet has the version of its sender's map. Messages about votes concern the version after that.

use std::fmt;

use super::consensus::{Acceptor, Ballot, Proposal};
use super::map::ShardMap;
use crate::base::member::CopyId;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SyncMessage {
    /// This map is chosen.
    Map(ShardMap),
    /// Has only its header to say: which version the sender knows.
    Version,
    Prepare(Ballot),
    Promise(Acceptor),
    Accept(Proposal),
    Accepted(Ballot),
    /// The voter has promised this ballot, and refuses lower ones.
    Outbid(Ballot),
    /// A primary asks its replica not to serve in its place for `for_ms`. `asked_ms` is the primary's monotonic time.
    AskLease {
        asked_ms: u64,
        for_ms: u64,
    },
    /// The replica promises that, and names its data.
    GrantLease {
        asked_ms: u64,
        for_ms: u64,
        copy: CopyId,
    },
    /// In a failover group, in both modes: an operator has ordered a failover, and the receiver is to take over.
    TakeOver,
}

impl SyncMessage {
    /// Reads what `Display` writes. `None` if the text is damaged, or is a message of a later release.
    pub fn parse(text: &[u8]) -> Option<SyncMessage> {
        let words: Vec<&str> = std::str::from_utf8(text).ok()?.splitn(5, ' ').collect();
        let number = |word: &str| word.parse::<u64>().ok();
        Some(match words[..] {
            ["map", map] => SyncMessage::Map(ShardMap::parse(map)?),
            ["take-over"] => SyncMessage::TakeOver,
            ["version"] => SyncMessage::Version,
            ["prepare", ballot] => SyncMessage::Prepare(number(ballot)?),
            ["promise", acceptor] => SyncMessage::Promise(Acceptor::parse(acceptor)?),
            ["accept", proposal] => SyncMessage::Accept(Proposal::parse(proposal)?),
            ["accepted", ballot] => SyncMessage::Accepted(number(ballot)?),
            ["outbid", ballot] => SyncMessage::Outbid(number(ballot)?),
            ["ask-lease", asked_ms, for_ms] => {
                SyncMessage::AskLease { asked_ms: number(asked_ms)?, for_ms: number(for_ms)? }
            }
            ["grant-lease", asked_ms, for_ms, copy] => SyncMessage::GrantLease {
                asked_ms: number(asked_ms)?,
                for_ms: number(for_ms)?,
                copy: CopyId::parse(copy)?,
            },
            _ => return None,
        })
    }
}

impl fmt::Display for SyncMessage {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SyncMessage::Map(map) => write!(out, "map {map}"),
            SyncMessage::TakeOver => write!(out, "take-over"),
            SyncMessage::Version => write!(out, "version"),
            SyncMessage::Prepare(ballot) => write!(out, "prepare {ballot}"),
            SyncMessage::Promise(acceptor) => write!(out, "promise {acceptor}"),
            SyncMessage::Accept(proposal) => write!(out, "accept {proposal}"),
            SyncMessage::Accepted(ballot) => write!(out, "accepted {ballot}"),
            SyncMessage::Outbid(ballot) => write!(out, "outbid {ballot}"),
            SyncMessage::AskLease { asked_ms, for_ms } => write!(out, "ask-lease {asked_ms} {for_ms}"),
            SyncMessage::GrantLease { asked_ms, for_ms, copy } => write!(out, "grant-lease {asked_ms} {for_ms} {copy}"),
        }
    }
}
