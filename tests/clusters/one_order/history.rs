//! What one run has shown, and whether one order of its requests explains all of that.
//!
//! Each fact says that one event comes before another. The events are the requests, and the moments of which copies
//! were made. An order exists unless these facts form a circle, and the shortest circle is the counterexample.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use super::requests::{Change, Request, marks};
use crate::linux;

/// Keys and their values.
pub type Data = BTreeMap<String, String>;

/// A request that a client has sent.
pub struct Exchange {
    pub request: Request,
    pub client: usize,
    pub is_on_replica: bool,
    pub sent: Duration,
    /// `None` if the node has crashed first.
    pub answered: Option<Duration>,
    /// The values that a read has got. A key that does not exist has an empty one.
    pub values: Data,
}

/// All data at one moment, such as a snapshot.
pub struct Image {
    pub name: &'static str,
    pub data: Data,
    /// It must have all writes that were answered before this time.
    pub covers: Duration,
}

/// Writes as they were recorded, such as the replication stream.
pub struct Recording {
    pub name: &'static str,
    /// For each command or transaction that has marks: their numbers.
    pub units: Vec<BTreeSet<usize>>,
    /// It began before the first write, so a write that it lacks comes after its end.
    pub is_from_start: bool,
}

#[derive(Default)]
pub struct History {
    /// Those of each client are in their order.
    pub exchanges: Vec<Exchange>,
    pub images: Vec<Image>,
    pub recordings: Vec<Recording>,
}

/// Why one event comes before another.
#[derive(Clone, Copy)]
enum Reason<'h> {
    Connection,
    RealTime,
    /// The later event shows the earlier one's change of this key.
    Shown(&'h str),
    /// The earlier event lacks the later one's change of this key.
    Lacked(&'h str),
    /// The value of this key has their marks in this order.
    Appended(&'h str),
    /// The recording of this name has them in this order.
    Recorded(&'h str),
    /// The recording of this name has only the earlier one.
    NotRecorded(&'h str),
}

/// The events are the exchanges, and then the images.
struct Graph<'h> {
    history: &'h History,
    /// The event of each request, by its number.
    events: BTreeMap<usize, usize>,
    /// By event: those that come after it.
    later: Vec<BTreeMap<usize, Reason<'h>>>,
}

impl History {
    /// # Panics
    /// No order explains the history. The log ends with the counterexample.
    pub fn check(&self) {
        let events = self.exchanges.iter().enumerate().map(|(event, one)| (one.request.number, event)).collect();
        let later = vec![BTreeMap::new(); self.exchanges.len() + self.images.len()];
        let mut graph = Graph { history: self, events, later };
        graph.add_connections_and_real_time();
        for (event, exchange) in self.exchanges.iter().enumerate() {
            graph.add_data(event, &exchange.values, false);
        }
        for (place, image) in self.images.iter().enumerate() {
            graph.add_image(self.exchanges.len() + place, image);
        }
        self.recordings.iter().for_each(|recording| graph.add_recording(recording));
        if graph.has_circle() {
            let circles = (0..graph.later.len()).filter_map(|event| graph.shortest_circle(event));
            graph.note(&circles.min_by_key(Vec::len).unwrap());
            panic!("no order explains the events above: they form a circle");
        }
    }

    /// The exchanges that change data, with their events.
    pub fn writes(&self) -> impl Iterator<Item = (usize, &Exchange)> {
        self.exchanges.iter().enumerate().filter(|(_, exchange)| !exchange.request.changes.is_empty())
    }
}

impl<'h> Graph<'h> {
    fn add(&mut self, earlier: usize, later: usize, reason: Reason<'h>) {
        self.later[earlier].entry(later).or_insert(reason);
    }

    /// A replica may be behind its primary, so real time orders only the requests of one node.
    fn add_connections_and_real_time(&mut self) {
        let exchanges = &self.history.exchanges;
        for (earlier, one) in exchanges.iter().enumerate() {
            for (later, other) in exchanges.iter().enumerate() {
                if one.client == other.client && earlier < later {
                    self.add(earlier, later, Reason::Connection);
                } else if one.is_on_replica == other.is_on_replica && one.answered.is_some_and(|at| at < other.sent) {
                    self.add(earlier, later, Reason::RealTime);
                }
            }
        }
    }

    fn add_image(&mut self, event: usize, image: &'h Image) {
        self.add_data(event, &image.data, true);
        for (write, exchange) in self.history.writes() {
            if exchange.answered.is_some_and(|at| at < image.covers) {
                self.add(write, event, Reason::RealTime);
            }
        }
    }

    /// Places an event after the writes that its data show, and before those that they lack.
    fn add_data(&mut self, event: usize, data: &'h Data, has_all_keys: bool) {
        for (write, exchange) in self.history.writes() {
            for change in &exchange.request.changes {
                let has_mark = |value: &String| marks(value).any(|number| number == exchange.request.number);
                let (key, is_shown) = match change {
                    Change::Appends(key) => (key, data.get(key).is_some_and(has_mark)),
                    Change::Creates(key) => (key, data.contains_key(key)),
                    Change::Removes(key) => (key, !data.contains_key(key)),
                };
                if is_shown && (has_all_keys || data.contains_key(key)) {
                    self.add(write, event, Reason::Shown(key));
                } else if has_all_keys || data.contains_key(key) {
                    self.add(event, write, Reason::Lacked(key));
                }
            }
        }
        for (key, value) in data {
            let writes: Vec<usize> = marks(value).map(|number| self.events[&number]).collect();
            writes.windows(2).for_each(|pair| self.add(pair[0], pair[1], Reason::Appended(key)));
        }
    }

    fn add_recording(&mut self, recording: &'h Recording) {
        let name = recording.name;
        let mut recorded: Vec<usize> = Vec::new();
        for write in recording.units.iter().flatten().map(|number| self.events[number]).collect::<Vec<_>>() {
            assert!(!recorded.contains(&write), "{name} has this in two pieces, or twice: {}", self.name(write));
            recorded.push(write);
        }
        // The writes of one unit take effect together, in any order.
        let units: Vec<Vec<usize>> =
            recording.units.iter().map(|unit| unit.iter().map(|number| self.events[number]).collect()).collect();
        for (at, unit) in units.iter().enumerate() {
            for later in units[at + 1..].iter().flatten() {
                unit.iter().for_each(|earlier| self.add(*earlier, *later, Reason::Recorded(name)));
            }
        }
        for (write, _) in
            self.history.writes().filter(|(write, _)| recording.is_from_start && !recorded.contains(write))
        {
            recorded.iter().for_each(|earlier| self.add(*earlier, write, Reason::NotRecorded(name)));
        }
    }

    /// Removes events that nothing comes before, as long as there are any. What is left has a circle.
    fn has_circle(&self) -> bool {
        let mut earlier_counts = vec![0; self.later.len()];
        self.later.iter().flat_map(BTreeMap::keys).for_each(|event| earlier_counts[*event] += 1);
        let mut free: Vec<usize> = (0..self.later.len()).filter(|event| earlier_counts[*event] == 0).collect();
        while let Some(event) = free.pop() {
            for later in self.later[event].keys() {
                earlier_counts[*later] -= 1;
                free.extend((earlier_counts[*later] == 0).then_some(*later));
            }
        }
        earlier_counts.iter().any(|count| *count > 0)
    }

    /// The events of the shortest circle through `start`, which is the first and the last of them.
    fn shortest_circle(&self, start: usize) -> Option<Vec<usize>> {
        let mut is_reached = vec![false; self.later.len()];
        let mut paths = VecDeque::from([vec![start]]);
        while let Some(path) = paths.pop_front() {
            for &next in self.later[path[path.len() - 1]].keys() {
                if next == start {
                    return Some([path, vec![start]].concat());
                }
                if !std::mem::replace(&mut is_reached[next], true) {
                    paths.push_back([&path[..], &[next]].concat());
                }
            }
        }
        None
    }

    /// Writes a circle to the log.
    fn note(&self, circle: &[usize]) {
        linux::note(self.name(circle[0]));
        for pair in circle.windows(2) {
            let reason = match self.later[pair[0]][&pair[1]] {
                Reason::Connection => "its connection has sent it first".to_owned(),
                Reason::RealTime => "it was answered before the next began".to_owned(),
                Reason::Shown(key) => format!("the next shows its change of {key}"),
                Reason::Lacked(key) => format!("it lacks the next one's change of {key}"),
                Reason::Appended(key) => format!("the value of {key} has it first"),
                Reason::Recorded(name) => format!("{name} has it first"),
                Reason::NotRecorded(name) => format!("{name} has it, and not the next"),
            };
            linux::note(format_args!("    comes before the next: {reason}"));
            linux::note(self.name(pair[1]));
        }
    }

    fn name(&self, event: usize) -> String {
        let exchanges = &self.history.exchanges;
        let Some(exchange) = exchanges.get(event) else {
            return self.history.images[event - exchanges.len()].name.to_owned();
        };
        let node = if exchange.is_on_replica { " of the replica" } else { "" };
        format!("client {}{node}: {}", exchange.client, exchange.request.commands.join("; "))
    }
}
