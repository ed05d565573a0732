//! How the voters choose the next version of the shard map: one instance of Paxos for each version.
//!
//! ```text
//! proposer  Prepare(ballot)      -> voter: promises to accept no lower ballot, and tells what it has accepted
//! proposer  Accept(ballot, map)  -> voter: accepts, unless it has promised a higher ballot
//! ```
//!
//! The proposer must offer the accepted map with the highest ballot, if the promises name any. A map that enough voters
//! have accepted is chosen. A voter promises each ballot once, so two proposers never both get through with the same.

use std::fmt;

use super::map::ShardMap;
use crate::base::hex::HexId;

/// Numbers the attempts at one version. The first is 1.
pub type Ballot = u64;

/// A map that a voter has accepted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proposal {
    pub ballot: Ballot,
    pub map: ShardMap,
}

impl Proposal {
    /// Reads what `Display` writes: `ballot/map`.
    pub fn parse(text: &str) -> Option<Proposal> {
        let (ballot, map) = text.split_once('/')?;
        Some(Proposal { ballot: ballot.parse().ok()?, map: ShardMap::parse(map)? })
    }
}

impl fmt::Display for Proposal {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}/{}", self.ballot, self.map)
    }
}

/// A voter's state. It must be on the disk before the voter answers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Acceptor {
    pub promised: Ballot,
    pub accepted: Option<Proposal>,
}

impl Acceptor {
    pub fn may_promise(&self, ballot: Ballot) -> bool {
        ballot > self.promised
    }

    pub fn may_accept(&self, ballot: Ballot) -> bool {
        ballot >= self.promised
    }

    /// Reads what `Display` writes: `promised` or `promised/proposal`.
    pub fn parse(text: &str) -> Option<Acceptor> {
        Some(match text.split_once('/') {
            Some((promised, accepted)) => {
                Acceptor { promised: promised.parse().ok()?, accepted: Some(Proposal::parse(accepted)?) }
            }
            None => Acceptor { promised: text.parse().ok()?, accepted: None },
        })
    }
}

impl fmt::Display for Acceptor {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}", self.promised)?;
        self.accepted.iter().try_for_each(|accepted| write!(out, "/{accepted}"))
    }
}

/// One attempt of a proposer.
#[derive(Clone, Debug)]
pub struct Round {
    pub ballot: Ballot,
    pub voters: Vec<HexId>,
    /// So many of them must answer in each phase.
    quorum: usize,
    answered: Vec<HexId>,
    refused: Vec<HexId>,
    phase: Phase,
}

#[derive(Clone, Debug)]
enum Phase {
    /// With the accepted proposal of the highest ballot so far.
    Preparing(Option<Proposal>),
    Accepting(ShardMap),
}

impl Round {
    pub fn new(ballot: Ballot, voters: Vec<HexId>, quorum: usize) -> Round {
        Round { ballot, voters, quorum, answered: Vec::new(), refused: Vec::new(), phase: Phase::Preparing(None) }
    }

    /// Counts a promise. Returns true for the one that completes the quorum: call [`Round::propose`] then.
    pub fn count_promise(&mut self, voter: HexId, promise: Acceptor) -> bool {
        let is_new = promise.promised == self.ballot && self.is_awaited(voter);
        let (Phase::Preparing(highest), true) = (&mut self.phase, is_new) else { return false };
        let ballot_of = |proposal: &Option<Proposal>| proposal.as_ref().map(|proposal| proposal.ballot);
        if ballot_of(&promise.accepted) > ballot_of(highest) {
            *highest = promise.accepted;
        }
        self.answered.push(voter);
        self.answered.len() == self.quorum
    }

    /// The map that must be proposed, because it may have been chosen already.
    pub fn binding_map(&self) -> Option<&ShardMap> {
        match &self.phase {
            Phase::Preparing(highest) => highest.as_ref().map(|proposal| &proposal.map),
            Phase::Accepting(map) => Some(map),
        }
    }

    /// Begins the second phase. `map` must be the [`Round::binding_map`], if there is one.
    pub fn propose(&mut self, map: ShardMap) {
        self.answered.clear();
        self.refused.clear();
        self.phase = Phase::Accepting(map);
    }

    /// Counts an acceptance. Returns the map when it is chosen.
    pub fn count_acceptance(&mut self, voter: HexId, ballot: Ballot) -> Option<ShardMap> {
        let (Phase::Accepting(map), true) = (&self.phase, ballot == self.ballot && self.is_awaited(voter)) else {
            return None;
        };
        self.answered.push(voter);
        (self.answered.len() == self.quorum).then(|| map.clone())
    }

    /// Counts a refusal. Returns true if the voters that have agreed, or that still `may_answer`, are no quorum.
    pub fn count_refusal(&mut self, voter: HexId, may_answer: impl Fn(&HexId) -> bool) -> bool {
        if self.is_awaited(voter) && !self.refused.contains(&voter) {
            self.refused.push(voter);
        }
        let may_agree = |id: &&HexId| self.answered.contains(id) || !self.refused.contains(id) && may_answer(id);
        self.voters.iter().filter(may_agree).count() < self.quorum
    }

    fn is_awaited(&self, voter: HexId) -> bool {
        self.voters.contains(&voter) && !self.answered.contains(&voter)
    }
}
