//! What nodes say to each other on the bus in this mode. A message is a word and its values, with blanks between them.
//!
//! The header of each packet has the version of its sender's map. Messages about votes concern the version after that.

use std::fmt;

use super::consensus::{Acceptor, Ballot, Proposal};
use super::floor::Floor;
use super::map::ShardMap;
use crate::base::hex::HexId;
use crate::base::member::CopyId;
use crate::cluster::clones::{FilesVersion, KnownClones, VacancyAnswer};
use crate::cluster::group_users::UserInventory;
use crate::cluster::standing::ProcessMark;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SyncMessage {
    /// This map is chosen.
    Map(ShardMap),
    /// Has only its header to say: which version the sender knows.
    Version,
    /// The receiver must remember how far the sender's files are.
    MyFloor(Floor),
    /// What the sender remembers of the receiver's files.
    YourFloor(Floor),
    Prepare(Ballot),
    Promise(Acceptor),
    Accept(Proposal),
    Accepted(Ballot),
    /// The voter has promised this ballot, and refuses lower ones.
    Outbid(Ballot),
    /// The sender's round waits for disks, and no other one should begin.
    Proposing,
    /// In both modes: an answer to the receiver waits for the sender's disk.
    Storing,
    /// In all modes: the sender runs a slow script, and has unread input on this link. The packet is anonymous.
    Receipt,
    /// In both modes: a candidate waits for disks, and may take over for `for_ms` more. With 0 it withdraws.
    AskTime {
        asked_ms: u64,
        for_ms: u64,
    },
    /// Its primary takes no writes for that time. `asked_ms` is the candidate's monotonic time.
    GrantTime {
        asked_ms: u64,
        for_ms: u64,
    },
    /// Its sibling could take over, and has just written nodes.conf in so many milliseconds.
    StandBy(u64),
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
    /// A primary with reserves asks a voter whether it has accepted no later version. The number is its monotonic time.
    AskConfirmation(u64),
    Confirmation(u64),
    /// In a failover group, in both modes: an operator has ordered a failover, and the receiver is to take over.
    TakeOver,
    /// In a failover group: the text of `SharedUsers`.
    Users(String),
    /// In a failover group: the sender wants the users that it lacks. A candidate asks before it asks for the vote.
    AskUsers {
        inventory: UserInventory,
        is_candidate: bool,
    },
    /// In all modes: a node has heard two processes with one id, and asks whether the first still runs.
    AskUptime {
        probe: u64,
    },
    Uptime {
        probe: u64,
        uptime_ms: u64,
    },
    /// Another process has the receiver's id. It has run for so long, and clients reach it at this address.
    Duplicate {
        uptime_ms: u64,
        address: String,
    },
    /// Like `AskUptime`, if the other process has these clones. A stand-in that is among them leaves instead of answering.
    GiveWay {
        probe: u64,
        clones: KnownClones,
    },
    /// A duplicate asks whether this id is free. The packet is anonymous.
    AskVacancy(HexId),
    Vacancy(VacancyAnswer),
    /// This process has the receiver's id, and is kept out.
    Clone(ProcessMark),
    /// The sender has a clone, and ends with files of this version.
    Files(FilesVersion),
}

impl SyncMessage {
    /// Reads what `Display` writes. `None` if the text is damaged, or is a message of a later release.
    pub fn parse(text: &[u8]) -> Option<SyncMessage> {
        let words: Vec<&str> = std::str::from_utf8(text).ok()?.splitn(5, ' ').collect();
        let number = |word: &str| word.parse::<u64>().ok();
        Some(match words[..] {
            ["map", map] => SyncMessage::Map(ShardMap::parse(map)?),
            ["take-over"] => SyncMessage::TakeOver,
            ["user-state", text] => SyncMessage::Users(text.to_owned()),
            ["ask-users", is_candidate, inventory] => {
                SyncMessage::AskUsers { inventory: UserInventory::parse(inventory)?, is_candidate: is_candidate == "1" }
            }
            ["ask-uptime", probe] => SyncMessage::AskUptime { probe: number(probe)? },
            ["uptime", probe, uptime_ms] => {
                SyncMessage::Uptime { probe: number(probe)?, uptime_ms: number(uptime_ms)? }
            }
            ["duplicate", uptime_ms, address] => {
                SyncMessage::Duplicate { uptime_ms: number(uptime_ms)?, address: address.to_owned() }
            }
            ["give-way", probe, clones] => {
                SyncMessage::GiveWay { probe: number(probe)?, clones: KnownClones::parse(clones.as_bytes())? }
            }
            ["ask-vacancy", node] => SyncMessage::AskVacancy(HexId::parse(node.as_bytes())?),
            ["vacancy", answer] => SyncMessage::Vacancy(VacancyAnswer::parse(answer)?),
            ["clone", process] => SyncMessage::Clone(process.parse().ok()?),
            ["files", version] => SyncMessage::Files(FilesVersion::parse(version)?),
            ["version"] => SyncMessage::Version,
            ["prepare", ballot] => SyncMessage::Prepare(number(ballot)?),
            ["my-floor", floor] => SyncMessage::MyFloor(Floor::parse(floor)?),
            ["your-floor", floor] => SyncMessage::YourFloor(Floor::parse(floor)?),
            ["promise", acceptor] => SyncMessage::Promise(Acceptor::parse(acceptor)?),
            ["accept", proposal] => SyncMessage::Accept(Proposal::parse(proposal)?),
            ["accepted", ballot] => SyncMessage::Accepted(number(ballot)?),
            ["proposing"] => SyncMessage::Proposing,
            ["stand-by", write_ms] => SyncMessage::StandBy(number(write_ms)?),
            ["storing"] => SyncMessage::Storing,
            ["receipt"] => SyncMessage::Receipt,
            ["ask-time", asked_ms, for_ms] => {
                SyncMessage::AskTime { asked_ms: number(asked_ms)?, for_ms: number(for_ms)? }
            }
            ["grant-time", asked_ms, for_ms] => {
                SyncMessage::GrantTime { asked_ms: number(asked_ms)?, for_ms: number(for_ms)? }
            }
            ["outbid", ballot] => SyncMessage::Outbid(number(ballot)?),
            ["ask-confirmation", asked_ms] => SyncMessage::AskConfirmation(number(asked_ms)?),
            ["confirmation", asked_ms] => SyncMessage::Confirmation(number(asked_ms)?),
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
            SyncMessage::Users(text) => write!(out, "user-state {text}"),
            SyncMessage::AskUsers { inventory, is_candidate } => {
                write!(out, "ask-users {} {inventory}", u8::from(*is_candidate))
            }
            SyncMessage::AskUptime { probe } => write!(out, "ask-uptime {probe}"),
            SyncMessage::Uptime { probe, uptime_ms } => write!(out, "uptime {probe} {uptime_ms}"),
            SyncMessage::Duplicate { uptime_ms, address } => write!(out, "duplicate {uptime_ms} {address}"),
            SyncMessage::GiveWay { probe, clones } => write!(out, "give-way {probe} {clones}"),
            SyncMessage::AskVacancy(node) => write!(out, "ask-vacancy {node}"),
            SyncMessage::Vacancy(vacancy) => write!(out, "vacancy {vacancy}"),
            SyncMessage::Clone(process) => write!(out, "clone {process}"),
            SyncMessage::Files(version) => write!(out, "files {version}"),
            SyncMessage::Version => write!(out, "version"),
            SyncMessage::Prepare(ballot) => write!(out, "prepare {ballot}"),
            SyncMessage::MyFloor(floor) => write!(out, "my-floor {floor}"),
            SyncMessage::YourFloor(floor) => write!(out, "your-floor {floor}"),
            SyncMessage::Promise(acceptor) => write!(out, "promise {acceptor}"),
            SyncMessage::Accept(proposal) => write!(out, "accept {proposal}"),
            SyncMessage::Accepted(ballot) => write!(out, "accepted {ballot}"),
            SyncMessage::Proposing => write!(out, "proposing"),
            SyncMessage::StandBy(write_ms) => write!(out, "stand-by {write_ms}"),
            SyncMessage::Storing => write!(out, "storing"),
            SyncMessage::Receipt => write!(out, "receipt"),
            SyncMessage::AskTime { asked_ms, for_ms } => write!(out, "ask-time {asked_ms} {for_ms}"),
            SyncMessage::GrantTime { asked_ms, for_ms } => write!(out, "grant-time {asked_ms} {for_ms}"),
            SyncMessage::Outbid(ballot) => write!(out, "outbid {ballot}"),
            SyncMessage::AskConfirmation(asked_ms) => write!(out, "ask-confirmation {asked_ms}"),
            SyncMessage::Confirmation(asked_ms) => write!(out, "confirmation {asked_ms}"),
            SyncMessage::AskLease { asked_ms, for_ms } => write!(out, "ask-lease {asked_ms} {for_ms}"),
            SyncMessage::GrantLease { asked_ms, for_ms, copy } => write!(out, "grant-lease {asked_ms} {for_ms} {copy}"),
        }
    }
}
