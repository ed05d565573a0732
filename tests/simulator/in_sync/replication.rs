//! What the runtime does around the machine: the replication stream, the commit point, and the files.

use std::collections::{BTreeMap, VecDeque};

use slotcore::base::leadership::HistoryPlace;
use slotcore::cluster::machine::{Event, Fact, ReplicaFacts};
use slotcore::cluster::state::Health;

use super::life::{Life, ROUND_MS};
use crate::data::{Data, Link};

/// The bytes of one write.
pub const WRITE_BYTES: u64 = 10;

/// What stays of a node when its process ends.
#[derive(Default)]
pub struct Host {
    pub boots_count: u128,
    /// Data that are surely on the disk. They are a few seconds old.
    pub saved: Data,
    /// How long the stream takes to reach this node, and how long a full synchronisation does.
    pub lag_ms: u64,
    pub load_ms: u64,
    /// The last stop was a normal one.
    pub has_stopped: bool,
    /// The files lack some of the data that the process had.
    pub has_lost_writes: bool,
    /// Its volume has gone back, which the node cannot know by itself.
    pub has_older_volume: bool,
    pub process: Process,
}

/// What a process knows of replication.
#[derive(Default)]
pub struct Process {
    /// It takes no more writes, because it is about to end.
    pub is_ending: bool,
    pub started_ms: u64,
    /// It was a replica after its last step.
    pub has_followed: bool,
    /// Its link to its primary is down, although the bus works.
    pub is_starved: bool,
    /// Replicas with less data than this need a full synchronisation.
    pub backlog_start: u64,
    /// The links of its replicas, by node.
    pub links: BTreeMap<usize, ReplicaFacts>,
    /// Its primary's data, each with the time at which they arrive.
    arriving: VecDeque<(u64, Data)>,
    /// The snapshot that it has received, and when it will have loaded it.
    loading: Option<(u64, Data)>,
    term: Option<Term>,
    /// Until when it answers as a primary, in the world's time, unless a step changes that.
    pub answers_until_ms: u64,
}

/// A time as the primary of a set.
#[derive(Clone, Copy)]
struct Term {
    /// All members must have this place before anything is answered.
    first: HistoryPlace,
    is_serving: bool,
}

impl Life {
    pub fn is_linked(&self, node: usize) -> bool {
        self.world.nodes[node].replica.link == Link::Up
    }

    /// One round: clients write, replicas read, and primaries judge their links.
    pub fn replicate(&mut self) {
        let running: Vec<usize> = (0..self.hosts.len()).filter(|node| self.world.is_running(*node)).collect();
        for node in running {
            if self.world.random.below(2000 / ROUND_MS) == 0 && !self.world.nodes[node].replica.is_lacking {
                self.hosts[node].saved = self.world.nodes[node].replica.data.clone();
            }
            let (own, host) = (&mut self.world.nodes[node].replica, &mut self.hosts[node]);
            if let Some((_, data)) = host.process.loading.take_if(|(due_ms, _)| *due_ms <= self.world.now_ms) {
                (host.process.backlog_start, host.saved) = (data.end(), data.clone());
                (own.data, own.is_lacking) = (data, false);
            }
            match self.world.nodes[node].replica.following {
                Some(primary) => self.follow(node, primary),
                None => self.lead(node),
            }
            let own = &mut self.world.nodes[node];
            let machine = own.machine.as_mut().unwrap();
            machine.note(Fact::LacksData(own.replica.is_lacking));
            machine.note(Fact::DiskFails(own.disk_fails));
            own.replica.data.place().into_iter().for_each(|place| machine.note(Fact::StoredOffset(place)));
        }
    }

    /// Whether the node is a primary with its data, and its view lets it run requests.
    fn runs_requests(&self, node: usize) -> bool {
        let (machine, state) = (self.world.machine(node), self.world.state(node));
        state.myself().slots_count() > 0 && state.health() == Health::Ok && machine.failover().has_data_of_shard()
    }

    /// Whether `min-replicas-to-write` keeps the node from acknowledging writes.
    fn lacks_copies(&self, node: usize) -> bool {
        self.plan.needs_replica && self.world.state(node).in_sync_replicas_count() == Some(0)
    }

    fn lead(&mut self, node: usize) {
        let gets_writes = self.runs_requests(node) && !self.is_idle && !self.lacks_copies(node);
        let own = &mut self.world.nodes[node];
        if gets_writes && !own.holds_writes && !own.disk_fails && !self.hosts[node].process.is_ending {
            own.replica.data.write(WRITE_BYTES);
        }
        // Only a replica that can be reached is seen to close its link.
        let world = &self.world;
        let is_open = |replica: usize| {
            let other = &world.nodes[replica].replica;
            world.is_up(replica) && other.following == Some(node) && other.link != Link::Down
        };
        self.hosts[node].process.links.retain(|replica, _| is_open(*replica) || !world.are_connected(node, *replica));
        if self.world.now_ms.is_multiple_of(2 * ROUND_MS) && self.world.state(node).map().is_on() {
            let links: Vec<ReplicaFacts> = self.hosts[node].process.links.values().copied().collect();
            let end = self.world.nodes[node].replica.data.end();
            self.step(node, Event::Replicas { end, data_end: end, links: &links });
        }
        self.commit(node);
    }

    fn follow(&mut self, node: usize, primary: usize) {
        self.hosts[node].process.links.clear();
        if !self.world.are_connected(node, primary) || self.world.is_up(primary) && !self.world.is_running(primary) {
            return;
        }
        // A replica closes its link before a write that its disk would not take.
        let own = &mut self.world.nodes[node];
        if own.disk_fails && own.replica.link == Link::Up && !self.is_idle {
            own.machine.as_mut().unwrap().note(Fact::WriteRefused);
        }
        let is_served = !own.disk_fails
            && self.world.is_up(primary)
            && !self.hosts[node].process.is_starved
            && self.world.nodes[primary].replica.following.is_none()
            && self.world.machine(primary).failover().reason_against_replicas().is_none();
        if !is_served || !self.hosts[primary].process.links.contains_key(&node) {
            self.world.nodes[node].replica.link = Link::Down;
        }
        if !is_served {
            return;
        }
        self.synchronise(node, primary);
        if self.world.nodes[node].replica.link == Link::Down {
            return;
        }
        let (machine, own) = (self.world.machine(node), &self.world.nodes[node]);
        let is_linked = own.replica.link == Link::Up;
        let may_acknowledge = is_linked && !own.disk_fails && !machine.data().holds_acknowledgements();
        let safe = machine.in_sync().copy_to_acknowledge().map(|copy| (copy, own.replica.data.end()));
        let new = ReplicaFacts { node: self.world.id(node), safe: None, needs_snapshot: false };
        let link = self.hosts[primary].process.links.entry(node).or_insert(new);
        (link.needs_snapshot, link.safe) = (!is_linked, safe.filter(|_| may_acknowledge).or(link.safe));
        self.commit(primary);
    }

    /// Moves a replica's link on, and applies what has arrived.
    fn synchronise(&mut self, node: usize, primary: usize) {
        let (now_ms, theirs) = (self.world.now_ms, self.world.nodes[primary].replica.data.clone());
        let (until_ms, own) = (now_ms + self.hosts[node].load_ms / 2, &self.world.nodes[node].replica);
        let link = match own.link {
            _ if own.is_lacking => own.link,
            Link::Down => {
                let is_in_backlog = own.data.end() >= self.hosts[primary].process.backlog_start;
                let goes_on = is_in_backlog && own.data.is_beginning_of(&theirs);
                self.hosts[primary].process.links.remove(&node);
                self.hosts[node].process.arriving.clear();
                match () {
                    () if goes_on => Link::Up,
                    () if self.world.machine(primary).failover().may_have_more(&self.world.id(node)) => Link::Down,
                    () => Link::Waits { until_ms },
                }
            }
            Link::Waits { until_ms: due_ms } if now_ms >= due_ms && !self.world.nodes[node].disk_fails => {
                self.destroyed.push(self.world.state(node).own_member());
                self.step(node, Event::ReplacingData);
                let own = &mut self.world.nodes[node].replica;
                (own.data, own.is_lacking, self.hosts[node].saved) = (Data::default(), true, Data::default());
                self.hosts[node].process.loading = Some((until_ms, theirs.clone()));
                Link::Receives { until_ms }
            }
            Link::Receives { .. } => Link::Up,
            link => link,
        };
        let (own, host) = (&mut self.world.nodes[node].replica, &mut self.hosts[node]);
        own.link = link;
        if link == Link::Up {
            own.heard_ms = Some(now_ms);
            // The reply to PSYNC names the primary's history at once.
            own.data = theirs.up_to(own.data.end());
            host.process.arriving.push_back((now_ms + host.lag_ms, theirs));
            while let Some((_, data)) = host.process.arriving.pop_front_if(|(due_ms, _)| *due_ms <= now_ms) {
                own.data = data;
            }
        }
    }

    /// Acknowledges the writes that all awaited replicas have, if the node is a primary and its lease holds.
    pub fn commit(&mut self, node: usize) {
        self.hosts[node].process.answers_until_ms = 0;
        if !self.plan.is_sync {
            let end = self.world.nodes[node].replica.data.place().filter(|_| self.runs_requests(node));
            return end.into_iter().for_each(|end| self.acknowledge(node, end));
        }
        let Some(committed) = self.advance_term(node).filter(|_| self.runs_requests(node)) else { return };
        let now_ms = self.world.nodes[node].now(self.world.now_ms).ms;
        let left_ms = self.world.machine(node).in_sync().lease_until_ms(now_ms).saturating_sub(now_ms);
        if left_ms > 0 {
            self.hosts[node].process.answers_until_ms = self.world.now_ms.saturating_add(left_ms);
            self.check_answer(node);
            self.acknowledge(node, committed);
        }
    }

    /// Returns the commit point, or `None` unless the node leads a set whose members have all that it had at first.
    fn advance_term(&mut self, node: usize) -> Option<HistoryPlace> {
        let (machine, lacks_copies) = (self.world.machine(node), self.lacks_copies(node));
        let data_end = self.world.nodes[node].replica.data.end();
        let awaits_reserve = !lacks_copies && machine.in_sync().is_reserve_behind(data_end);
        let leads = machine.state().own_set().is_some() && machine.failover().has_data_of_shard();
        let (own, process) = (&mut self.world.nodes[node], &mut self.hosts[node].process);
        let end = own.replica.data.place().filter(|_| leads && own.replica.following.is_none());
        process.term.take_if(|term| end.is_none_or(|end| end.history != term.first.history));
        let end = end?;
        let term = process.term.get_or_insert_with(|| {
            own.replica.data.write(1);
            Term { first: HistoryPlace { offset: end.offset + 1, ..end }, is_serving: false }
        });
        let mut offset = (!awaits_reserve).then(|| own.replica.data.end())?;
        for member in own.machine.as_ref()?.in_sync().awaited_members() {
            let (copy, safe) = process.links.values().find(|link| link.node == member.node)?.safe?;
            offset = offset.min((copy == member.copy).then_some(safe)?);
        }
        if !term.is_serving && offset >= term.first.offset {
            term.is_serving = true;
            self.world.step(node, Event::Serving);
        }
        term.is_serving.then_some(HistoryPlace { offset: offset.max(term.first.offset), ..end })
    }

    fn acknowledge(&mut self, node: usize, end: HistoryPlace) {
        let (shard, lacks_copies) = (self.shard_of(node), self.lacks_copies(node));
        let record = &mut self.records[shard];
        if self.is_idle || lacks_copies {
            // A read counts as service then.
            (record.acknowledged_ms, record.primary) = (self.world.now_ms, node);
        }
        let is_new = !lacks_copies && record.acknowledged.is_none_or(|last| !last.covers(&end));
        if is_new {
            let count = end.offset.saturating_sub(record.acknowledged.map_or(0, |last| last.offset)) / WRITE_BYTES;
            (record.acknowledged, record.acknowledged_ms, record.primary) = (Some(end), self.world.now_ms, node);
            if self.plan.is_sync {
                record.writes_count += count;
                self.coverage.count_writes(count);
            }
            self.check_members(shard);
        }
    }
}
