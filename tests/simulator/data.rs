//! The data of a modelled node, as the histories that they were written in; and replication, a step of it with each tick.

use slotcore::base::leadership::{HistoryMark, HistoryPlace};
use slotcore::cluster::machine::{DataFacts, UpstreamFacts};
use slotcore::cluster::state::Health;

use crate::world::World;

/// The histories that a node's data come from, each with its end there: the next one goes on from it.
#[derive(Clone, Debug, Default)]
pub struct Data(Vec<HistoryPlace>);

impl Data {
    /// What is written from now on has a name of its own.
    pub fn begin_history(&mut self, name: u64) {
        let offset = self.end();
        self.0.push(HistoryPlace { history: HistoryMark(name), offset });
    }

    pub fn write(&mut self, bytes: u64) {
        self.0.last_mut().expect("a node begins a history when it starts").offset += bytes;
    }

    pub fn end(&self) -> u64 {
        self.0.last().map_or(0, |place| place.offset)
    }

    pub fn place(&self) -> Option<HistoryPlace> {
        self.0.last().copied()
    }

    /// Whether what was written up to that place is there.
    pub fn has(&self, place: &HistoryPlace) -> bool {
        self.0.iter().any(|end| end.covers(place))
    }

    /// The same histories, cut at `offset`.
    pub fn up_to(&self, offset: u64) -> Data {
        let count = self.0.iter().take_while(|end| end.offset <= offset).count() + 1;
        let cut = |end: &HistoryPlace| HistoryPlace { offset: end.offset.min(offset), ..*end };
        Data(self.0.iter().take(count).map(cut).collect())
    }

    /// The data as they were when the last history began.
    pub fn before_last_history(&self) -> Data {
        Data(self.0[..self.0.len().saturating_sub(1)].to_vec())
    }

    /// Whether the two have anything in common.
    pub fn is_related_to(&self, other: &Data) -> bool {
        self.0.iter().any(|place| other.0.iter().any(|theirs| theirs.history == place.history))
    }

    /// Whether whoever has these can go on with the stream of whoever has the others.
    pub fn is_beginning_of(&self, other: &Data) -> bool {
        let Some((last, before)) = self.0.split_last() else { return false };
        other.0.starts_with(before) && other.0.get(before.len()).is_some_and(|theirs| theirs.covers(last))
    }
}

/// How far a replica is with its primary.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Link {
    #[default]
    Down,
    /// The primary will send all data, and has not begun.
    Waits {
        until_ms: u64,
    },
    Receives {
        until_ms: u64,
    },
    Up,
}

/// What a node has, and from whom.
#[derive(Default)]
pub struct Replica {
    pub data: Data,
    pub link: Link,
    /// All data are to come anew.
    pub is_lacking: bool,
    pub following: Option<usize>,
    /// When a primary was last heard.
    pub heard_ms: Option<u64>,
    /// The last place that it has acknowledged.
    pub acknowledged: Option<HistoryPlace>,
}

impl Replica {
    /// A process has started with what its disk has.
    pub fn start(&mut self) {
        *self = Replica { data: std::mem::take(&mut self.data), is_lacking: self.is_lacking, ..Replica::default() };
    }

    /// `heir_ms`: now, when this node has handed over to that primary.
    pub fn follow(&mut self, primary: Option<usize>, heir_ms: Option<u64>) {
        let was_primary = self.following.is_none();
        (self.following, self.link, self.acknowledged) = (primary, Link::Down, None);
        if was_primary {
            self.heard_ms = heir_ms;
        }
    }

    pub fn lead(&mut self, history: u64) {
        (self.following, self.link, self.is_lacking) = (None, Link::Down, false);
        self.data.begin_history(history);
    }

    pub fn facts(&self, world_ms: u64) -> DataFacts {
        let upstream = self.following.map(|_| UpstreamFacts {
            is_linked: self.link == Link::Up,
            has_synced: self.link == Link::Up,
            age_ms: self.heard_ms.map(|heard_ms| world_ms - heard_ms),
        });
        DataFacts { place: self.data.place().filter(|_| !self.is_lacking), upstream }
    }
}

impl World {
    /// What replication does between two ticks.
    pub fn replicate(&mut self, index: usize) {
        let myself = self.state(index).myself();
        let is_serving = myself.is_primary() && myself.slots_count() > 0;
        if is_serving && !self.nodes[index].holds_writes && self.state(index).health() == Health::Ok {
            let bytes = self.random.below(100);
            self.nodes[index].replica.data.write(bytes);
        }
        let Some(primary) = self.nodes[index].replica.following else { return };
        if !self.are_connected(index, primary)
            || !self.is_running(primary)
            || !self.state(primary).myself().is_primary()
        {
            self.nodes[index].replica.link = Link::Down;
            return;
        }
        self.go_on_copying(index, primary);
    }

    fn go_on_copying(&mut self, index: usize, primary: usize) {
        let now_ms = self.now_ms;
        let (until_ms, is_late) = (now_ms + self.random.below(self.sync_max_ms + 1), self.random.below(3) == 0);
        let theirs = self.nodes[primary].replica.data.clone();
        let node = &mut self.nodes[index];
        let replica = &mut node.replica;
        let goes_on = !replica.is_lacking && replica.data.is_beginning_of(&theirs);
        replica.link = match replica.link {
            Link::Down | Link::Up if goes_on => Link::Up,
            Link::Down | Link::Up => Link::Waits { until_ms },
            Link::Waits { until_ms: due_ms } if now_ms >= due_ms => {
                replica.is_lacking = true;
                Link::Receives { until_ms }
            }
            Link::Receives { until_ms: due_ms } if now_ms >= due_ms => {
                (replica.data, replica.is_lacking) = (theirs.clone(), false);
                Link::Up
            }
            waits => waits,
        };
        if replica.link != Link::Up {
            return;
        }
        replica.heard_ms = Some(now_ms);
        if !is_late {
            replica.data = theirs;
        }
        if node.machine.as_ref().is_some_and(|machine| !machine.data().holds_acknowledgements()) {
            replica.acknowledged = replica.data.place();
        }
    }
}
