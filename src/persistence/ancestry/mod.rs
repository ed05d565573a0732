//! Where a node's data come from, and the one rule for "do these data cover those?".
//!
//! Data grow along *histories*, which are named by replication ids. An [`Ancestry`] lists the histories that have led to some
//! data, and how far the data have followed each. It also names their last write. New data *cover* old ones if they have passed
//! that write. Only covered data may be overwritten, and what cannot be proved is not covered.
//!
//! Snapshots have their ancestry in their header, and append-only files in a file beside their folder. `tracker` keeps that of
//! the data in memory. As text, an ancestry is one line:
//!
//! ```text
//! <last write> <settled write> <ancestor>...      a write: <id>:<offset>      an ancestor: <id>:<offset>:<ending>
//! ```

mod tracker;

use std::fmt;

use crate::base::hex::HexId;

pub use tracker::{Observation, Tracker};

/// Only so many histories are remembered. Each restart, failover and first replica begins one.
const ANCESTORS_MAX: usize = 64;

/// A point in a history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Point {
    pub id: HexId,
    /// The replication offset. A history without a replication backlog counts changes instead, and no other node follows it.
    pub offset: u64,
}

impl Point {
    /// The offset of files whose end is not known, because their node has crashed.
    const OPEN: u64 = u64::MAX;

    fn parse(text: &str) -> Option<Point> {
        let (id, offset) = text.split_once(':')?;
        Some(Point { id: HexId::parse(id.as_bytes())?, offset: offset.parse().ok()? })
    }
}

/// How data have left a history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ending {
    /// Their node has stopped, saved, or chosen another id.
    Plain,
    /// They were those of a replica, which has taken over or has followed one that did.
    Failover,
    /// This is no history, but a name for data that came from nowhere known, such as a restored backup.
    Origin,
    /// They have not left it: the rest follows in the replication stream. This is never stored.
    Followed,
}

impl Ending {
    const STORED: [Ending; 3] = [Ending::Plain, Ending::Failover, Ending::Origin];

    fn letter(self) -> &'static str {
        match self {
            Ending::Plain | Ending::Followed => "p",
            Ending::Failover => "f",
            Ending::Origin => "o",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Ancestor {
    end: Point,
    ending: Ending,
}

/// The histories that have led to some data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ancestry {
    /// From the oldest to the newest, each id once.
    ancestors: Vec<Ancestor>,
    last_write: Point,
    /// The last write that a failover must not lose. Later ones are the price of asynchronous replication.
    settled_write: Point,
}

impl Ancestry {
    /// Whether these data descend from the `old` ones, so that those may be overwritten. After a failover, they need not have the
    /// writes of the last two seconds in which the old data had a replica.
    pub fn covers(&self, old: &Ancestry) -> bool {
        let has_taken_over = self.ending_of(old.last_write.id) == Some(Ending::Failover);
        self.has_passed(old.last_write) || has_taken_over && self.has_passed(old.settled_write)
    }

    /// Whether these data cover the `old` ones, and are no branch: nobody has written to them after a replica has taken over, or after
    /// they were restored. All that covers a [duplicate](Ancestry::duplicated) continues it.
    pub fn continues(&self, old: &Ancestry) -> bool {
        let is_known = |id: HexId| old.ending_of(id).is_some();
        let fork = self.ancestors.iter().rposition(|ancestor| is_known(ancestor.end.id));
        let later = fork.map_or(&[][..], |fork| &self.ancestors[fork..]);
        let mut before_last_write = later.iter().take_while(|ancestor| ancestor.end.id != self.last_write.id);
        let is_straight = is_known(self.last_write.id) || before_last_write.all(|it| it.ending == Ending::Plain);
        self.has_passed(old.last_write) && (!is_known(old.last_write.id) || is_straight)
    }

    /// The same data on a replica. If that goes on in another history, it has taken over.
    pub fn of_replica(mut self) -> Ancestry {
        self.ancestors.last_mut().into_iter().for_each(|newest| newest.ending = Ending::Failover);
        self
    }

    /// Of data that are known only to stand at this point, as in a snapshot of another server.
    pub fn at(point: Point) -> Ancestry {
        let ancestors = vec![Ancestor { end: point, ending: Ending::Plain }];
        Ancestry { ancestors, last_write: point, settled_write: point }
    }

    /// Of data that no others cover so far. `origin` must be a point that nothing else has.
    pub fn unknown(origin: Point) -> Ancestry {
        Ancestry::at(origin).restored(origin)
    }

    /// The same data, which an operator has put in place. They cover what they did, but later data of their history must not
    /// overwrite them. `origin` must be a point that nothing else has.
    pub fn restored(mut self, origin: Point) -> Ancestry {
        self.enter(origin).ending = Ending::Origin;
        (self.last_write, self.settled_write) = (origin, origin);
        self
    }

    /// A duplicate for another node. Whatever covers the original covers it, but what grows from it never replaces the original.
    pub fn duplicated(self) -> Ancestry {
        Ancestry { ancestors: Vec::new(), ..self }
    }

    /// Of the snapshot that a primary sends. It stands at `point`, and its header has said `told`.
    pub fn of_primary(point: Point, told: Option<Ancestry>) -> Ancestry {
        let mut ancestry = told.unwrap_or_else(|| Ancestry::at(point));
        ancestry.enter(point).ending = Ending::Followed;
        ancestry
    }

    /// Of append-only files that have grown a little since this was recorded.
    pub fn grown(mut self) -> Ancestry {
        if let Some(newest) = self.ancestors.last() {
            self.last_write = Point { offset: Point::OPEN, ..newest.end };
        }
        self
    }

    /// Of files that may lack the writes which were not settled.
    pub fn lacking_last_writes(mut self) -> Ancestry {
        let settled = self.settled_write;
        if let Some(Ancestor { end, .. }) = self.ancestors.last_mut() {
            end.offset = if settled.id == end.id { settled.offset } else { 0 };
        }
        self
    }

    /// Of a primary's files that have all its writes, and have got so many bytes since this was recorded. The stream has got
    /// about as many. The files may be a copy, so they say nothing about later writes.
    pub fn having_written(mut self, bytes: u64) -> Ancestry {
        if let Some(Ancestor { end, .. }) = self.ancestors.last_mut().filter(|_| bytes > 0) {
            end.offset += bytes;
            self.last_write = *end;
        }
        self
    }

    /// The same data, of which a failover must lose nothing.
    pub fn settled(self) -> Ancestry {
        Ancestry { settled_write: self.last_write, ..self }
    }

    /// Notes that the data have followed a history at least up to `point`.
    pub fn pass(&mut self, point: Point) {
        match self.ancestors.iter_mut().find(|ancestor| ancestor.end.id == point.id) {
            Some(ancestor) => ancestor.end.offset = ancestor.end.offset.max(point.offset),
            None => self.ancestors.insert(0, Ancestor { end: point, ending: Ending::Plain }),
        }
    }

    /// Reads what `Display` writes.
    pub fn parse(text: &str) -> Option<Ancestry> {
        let ancestor = |word: &str| {
            let (point, letter) = word.rsplit_once(':')?;
            let ending = Ending::STORED.into_iter().find(|ending| ending.letter() == letter)?;
            Some(Ancestor { end: Point::parse(point)?, ending })
        };
        let mut words = text.split(' ');
        let last_write = Point::parse(words.next()?)?;
        let settled_write = Point::parse(words.next()?)?;
        Some(Ancestry { ancestors: words.map(ancestor).collect::<Option<_>>()?, last_write, settled_write })
    }

    /// The id of the history that has the last write.
    pub fn last_written_history(&self) -> HexId {
        self.last_write.id
    }

    /// Whether the two have the same writes and histories. They may differ by PINGs.
    pub fn is_like(&self, other: &Ancestry) -> bool {
        let newest = |ancestry: &Ancestry| ancestry.ancestors.last().map(|newest| newest.end.id);
        (self.last_write, self.settled_write, newest(self)) == (other.last_write, other.settled_write, newest(other))
    }

    /// Makes the history of `point` the newest, and lets it end there.
    fn enter(&mut self, point: Point) -> &mut Ancestor {
        self.ancestors.retain(|ancestor| ancestor.end.id != point.id);
        self.ancestors.drain(..(self.ancestors.len() + 1).saturating_sub(ANCESTORS_MAX));
        self.ancestors.push_mut(Ancestor { end: point, ending: Ending::Plain })
    }

    fn has_passed(&self, point: Point) -> bool {
        self.ancestors.iter().filter(|ancestor| ancestor.end.id == point.id).any(|ancestor| {
            ancestor.end.offset >= point.offset || point.offset == Point::OPEN && ancestor.ending == Ending::Followed
        })
    }

    fn ending_of(&self, id: HexId) -> Option<Ending> {
        self.ancestors.iter().find(|ancestor| ancestor.end.id == id).map(|ancestor| ancestor.ending)
    }
}

impl fmt::Display for Point {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}:{}", self.id, self.offset)
    }
}

impl fmt::Display for Ancestry {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} {}", self.last_write, self.settled_write)?;
        self.ancestors.iter().try_for_each(|ancestor| write!(out, " {}:{}", ancestor.end, ancestor.ending.letter()))
    }
}

#[cfg(test)]
mod tests;
