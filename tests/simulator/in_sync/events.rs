//! What happens to the nodes. An episode has a few events that overlap, then time to serve despite them, and then repairs.

use slotcore::base::leadership::{Extent, Files};
use slotcore::cluster::machine::{Event, Fact, FailoverKind, ReplicaFacts};
use slotcore::cluster::nodes_conf;

use super::life::{Life, Persistence, ROUND_MS};
use super::replication::Process;
use crate::data::{Data, Link};
use crate::world::Order;

/// How long a planned stop may pause the writes of a shard that is whole.
const PLANNED_PAUSE_MS: u64 = 1000;
/// `shutdown-timeout`, for the handover and for the last wait for replicas each.
const SHUTDOWN_WAIT_MS: u64 = 5000;
const LAG_MAX_MS: u64 = 800;
/// A primary measures a replica's lag in reports, each of which may add so much.
const LAG_ERROR_MS: u64 = 3 * ROUND_MS;

impl Life {
    pub fn play_episode(&mut self) {
        let timeout_ms = self.plan.timeout_ms;
        // Faults of one shard meet each other most often.
        let shard = self.draw(self.plan.shards_count() as u64) as usize;
        for _ in 0..=self.draw(4) {
            let nodes = if self.draw(4) == 0 { (0..self.hosts.len()).collect() } else { self.nodes_of(shard) };
            let node = if self.draw(3) == 0 { self.records[shard].primary } else { self.pick(&nodes) };
            self.strike(node);
            let pause_ms = [self.draw(200), self.draw(timeout_ms), self.draw(2 * timeout_ms)][self.draw(3) as usize];
            self.run(pause_ms);
        }
        if self.draw(3) > 0 {
            self.run(4 * timeout_ms);
        }
        self.repair();
        self.run(4 * timeout_ms);
        self.wait_until_whole();
    }

    pub fn draw(&mut self, limit: u64) -> u64 {
        self.world.random.below(limit)
    }

    pub fn pick(&mut self, nodes: &[usize]) -> usize {
        nodes[self.draw(nodes.len() as u64) as usize]
    }

    pub fn shuffled(&mut self, mut nodes: Vec<usize>) -> Vec<usize> {
        nodes.sort_by_cached_key(|_| self.world.random.next_u64());
        nodes
    }

    fn strike(&mut self, node: usize) {
        let (timeout_ms, nodes) = (self.plan.timeout_ms, self.nodes_of(self.shard_of(node)));
        if !self.world.is_up(node) {
            return self.start(node);
        }
        if !self.world.is_running(node) {
            return;
        }
        match self.draw(17) {
            0 => self.stop(node),
            1 => self.crash(node, false),
            2 => self.crash(node, true),
            3 => {
                let for_ms = 1 + self.draw(3 * timeout_ms);
                self.note(format_args!("node {node} stands still for {for_ms} ms"));
                self.world.nodes[node].stopped_until_ms = self.world.now_ms + for_ms;
                self.run(for_ms - 1);
                self.note(format_args!("node {node} goes on"));
                self.run(1);
                self.step(node, Event::Woken);
            }
            4 => self.isolate(node),
            5 | 6 => {
                let other = self.draw(self.hosts.len() as u64) as usize;
                self.cut(node, &[other]);
            }
            7 if self.plan.persistence != Persistence::Snapshots => {
                self.note(format_args!("the disk of node {node} is full"));
                self.world.nodes[node].disk_fails = true;
            }
            8 => {
                let (lag_ms, load_ms) = (self.draw(LAG_MAX_MS), self.draw(4 * timeout_ms));
                self.note(format_args!("node {node} lags by {lag_ms} ms, and loads for {load_ms} ms"));
                (self.hosts[node].lag_ms, self.hosts[node].load_ms) = (lag_ms, load_ms);
                self.stop(node);
                self.start(node);
            }
            9 => {
                self.shuffled(nodes.clone()).into_iter().for_each(|node| self.stop(node));
                for node in self.shuffled(nodes) {
                    let pause_ms = self.draw(timeout_ms);
                    self.run(pause_ms);
                    self.start(node);
                }
            }
            10 => (0..3).for_each(|_| {
                self.crash(node, false);
                self.start(node);
                let pause_ms = self.draw(timeout_ms);
                self.run(pause_ms);
            }),
            11 => self.restart_with_other_settings(node),
            12 => {
                let kind = [FailoverKind::Ordered, FailoverKind::Force][self.draw(2) as usize];
                self.note(format_args!("node {node} is ordered to fail over: {kind:?}"));
                self.ordered_ms = Some(self.world.now_ms);
                self.world.order(node, Order::FailOver(kind));
            }
            13 => self.crash_primary_while_replica_joins(node),
            14 if self.plan.is_group && self.is_whole(0) => {
                self.shuffled(nodes).into_iter().for_each(|node| self.replace(node))
            }
            15 => self.crash_beside_stale_replica(node),
            16 => {
                let is_idle = !self.is_idle;
                self.note(format_args!("the clients only read: {is_idle}"));
                self.is_idle = is_idle;
            }
            _ => {}
        }
    }

    /// A replica misses writes. Then its primary, and perhaps its siblings, lose their power, and some of them start again.
    fn crash_beside_stale_replica(&mut self, stale: usize) {
        let primary = self.records[self.shard_of(stale)].primary;
        self.note(format_args!("node {stale} gets no stream"));
        self.hosts[stale].process.is_starved = true;
        self.run(4000);
        let restarts_primary = self.draw(2) == 0;
        for node in self.nodes_of(self.shard_of(stale)).into_iter().filter(|node| *node != stale) {
            self.crash(node, true);
            if node != primary || restarts_primary {
                self.start(node);
            }
        }
        self.run(self.plan.timeout_ms);
        self.note(format_args!("node {stale} may get the stream again"));
        self.hosts[stale].process.is_starved = false;
    }

    pub fn isolate(&mut self, node: usize) {
        self.cut(node, &(0..self.hosts.len()).collect::<Vec<_>>());
    }

    fn cut(&mut self, node: usize, others: &[usize]) {
        self.note(format_args!("node {node} is cut off from {others:?}"));
        for other in others.iter().filter(|other| **other != node) {
            self.world.cut.extend([(node, *other), (*other, node)]);
        }
    }

    /// Ends all faults. A lag above 0.4 times the shortest node timeout is one, because it keeps a replica out of its set.
    pub fn repair(&mut self) {
        self.note(format_args!("all faults end"));
        self.world.cut.clear();
        self.is_idle = false;
        let timeout_ms = self.world.nodes.iter().map(|node| node.settings.node_timeout_ms).min().unwrap();
        let lag_max_ms = (timeout_ms * 4 / 10).saturating_sub(LAG_ERROR_MS);
        for node in 0..self.hosts.len() {
            self.world.nodes[node].disk_fails = false;
            (self.hosts[node].lag_ms, self.hosts[node].load_ms) = (lag_max_ms.min(self.hosts[node].lag_ms / 2), 0);
        }
        (0..self.hosts.len()).for_each(|node| self.start(node));
    }

    /// Without faults, every shard that has kept a copy of its data gets all its members back.
    pub fn wait_until_whole(&mut self) {
        for shard in 0..self.plan.shards_count() {
            if self.nodes_of(shard).into_iter().any(|node| self.has_data_of_shard(node)) || !self.plan.is_sync {
                let is_whole = self.run_until(6 * self.plan.timeout_ms, |life| life.is_whole(shard));
                assert!(is_whole, "shard {shard} does not get all its members back");
            } else {
                self.accept_loss(shard);
            }
        }
    }

    /// All members have lost their data, so an operator lets another copy lead.
    fn accept_loss(&mut self, shard: usize) {
        let node = self.pick(&self.nodes_of(shard));
        self.note(format_args!("the operator lets node {node} lead"));
        self.coverage.forfeit(std::mem::take(&mut self.records[shard].writes_count));
        self.records[shard].acknowledged = None;
        let has_led = (0..5).any(|_| {
            self.world.step_with(node, |machine, now| {
                machine.begin_order();
                let _ = machine.fail_over_with_loss(now, FailoverKind::Force);
            });
            self.note(format_args!("the order is given"));
            self.run_until(4 * self.plan.timeout_ms, |life| life.is_whole(shard))
        });
        assert!(
            has_led || self.records[shard].acknowledged.is_some(),
            "shard {shard} stays down after its loss was accepted"
        );
    }

    // ---- processes -------------------------------------------------------------------------------------------------

    /// SIGTERM with a handover. If all was well, writes must go on at once.
    pub fn stop(&mut self, node: usize) {
        if !self.world.is_running(node) {
            return;
        }
        let shard = self.shard_of(node);
        let is_calm = self.world.cut.is_empty()
            && self.world.nodes.iter().all(|node| !node.disk_fails)
            && self.hosts.iter().all(|host| host.lag_ms == 0)
            && self.world.now_ms >= self.disturbed_ms + 2 * self.plan.timeout_ms
            && (0..self.plan.shards_count()).all(|shard| self.is_whole(shard));
        self.note(format_args!("node {node} stops"));
        self.planned_pause_max_ms = is_calm.then_some((shard, PLANNED_PAUSE_MS));
        self.step(node, Event::Leaving(true));
        self.hand_over(node);
        self.note(format_args!("node {node} takes no more writes"));
        self.hosts[node].process.is_ending = true;
        let end = self.world.nodes[node].replica.data.end();
        let has_all = |life: &Life, replica: &usize| life.world.nodes[*replica].replica.data.end() >= end;
        self.run_until(SHUTDOWN_WAIT_MS, |life| {
            life.hosts[node].process.links.keys().all(|other| has_all(life, other))
        });
        self.step(node, Event::Idle);
        let own = &mut self.world.nodes[node];
        let machine = own.machine.as_mut().unwrap();
        machine.note(Fact::Stop { data_end: None });
        if own.disk_fails {
            return self.crash(node, false);
        }
        own.disk = Some(nodes_conf::format(machine.state()));
        self.end_process(node, true);
        self.note(format_args!("node {node} has stopped"));
        if is_calm {
            self.run(2 * PLANNED_PAUSE_MS);
        }
        self.planned_pause_max_ms = None;
    }

    fn hand_over(&mut self, node: usize) {
        let (machine, links) = (self.world.machine(node), &self.hosts[node].process.links);
        let can_take_over = |(replica, link): &(&usize, &ReplicaFacts)| {
            let answers = self.world.is_running(**replica) && self.world.are_connected(node, **replica);
            answers && !link.needs_snapshot && machine.failover().heir(Some(link.node)).is_some()
        };
        let heir = links.iter().find(can_take_over).filter(|_| machine.state().reaches_majority());
        let Some(heir) = heir.map(|(_, link)| link.node) else { return };
        self.ordered_ms = Some(self.world.now_ms);
        self.step(node, Event::HeirChosen(Some(heir)));
        if self.run_until(SHUTDOWN_WAIT_MS, |life| life.world.state(node).myself().is_replica()) {
            self.run_until(SHUTDOWN_WAIT_MS, |life| life.world.machine(node).failover().is_successor_known());
        }
        self.step(node, Event::HeirChosen(None));
    }

    /// `kill -9`, or a loss of power. The files may then lack the last writes.
    pub fn crash(&mut self, node: usize, loses_power: bool) {
        if !self.world.is_up(node) {
            return;
        }
        self.note(format_args!("node {node} {}", if loses_power { "loses power" } else { "is killed" }));
        let settings = &self.world.nodes[node].settings;
        let loses_writes = !settings.has_files || loses_power && !settings.fsyncs_always;
        if loses_writes {
            self.destroyed.push(self.world.state(node).own_member());
            self.world.nodes[node].replica.data = self.hosts[node].saved.clone();
        }
        self.end_process(node, false);
        self.hosts[node].boots_count += u128::from(loses_power);
        self.hosts[node].has_lost_writes = loses_writes;
    }

    fn end_process(&mut self, node: usize, is_normal: bool) {
        self.world.kill(node);
        let (host, own) = (&mut self.hosts[node], &mut self.world.nodes[node].replica);
        (host.process, host.has_stopped, host.has_lost_writes) = (Process::default(), is_normal, false);
        (host.saved, own.link) = (own.data.clone(), Link::Down);
    }

    /// Starts a node from its files, unless it is up or its disk is full.
    pub fn start(&mut self, node: usize) {
        if self.world.is_up(node) || self.world.nodes[node].disk_fails {
            return;
        }
        let (host, own) = (&mut self.hosts[node], &mut self.world.nodes[node]);
        let (settings, place) = (&own.settings, own.replica.data.place());
        let extent = place.map(|place| Extent { limit: Some(place.offset), ..Extent::at(place) });
        let files = match () {
            () if std::mem::take(&mut own.replica.is_lacking) || place.is_none() => {
                Files::Absent { are_expected: true }
            }
            () if !settings.has_files => Files::Snapshot(place),
            // The runtime goes by the policy that it has now.
            () if host.has_lost_writes && !settings.fsyncs_always => Files::Incomplete(extent),
            () => Files::Complete(extent),
        };
        // After a crash, the offset in append-only files is only a lower bound, from which no replica can go on.
        host.process.backlog_start = own.replica.data.end() + u64::from(settings.has_files && !host.has_stopped);
        self.note(format_args!("node {node} starts from {files:?}"));
        self.hosts[node].process.started_ms = self.world.now_ms;
        self.world.start(node);
        self.finish_start(node, files);
    }

    /// A crash, and a start with a shorter node timeout or a stricter `appendfsync`.
    fn restart_with_other_settings(&mut self, node: usize) {
        let loses_power = self.draw(2) == 0;
        self.crash(node, loses_power);
        let (timeout_ms, fsyncs_always) = (self.plan.timeout_ms / (1 + self.draw(3)), self.draw(2) == 0);
        self.note(format_args!("node {node} gets the timeout {timeout_ms}, fsyncs always: {fsyncs_always}"));
        let settings = &mut self.world.nodes[node].settings;
        (settings.node_timeout_ms, settings.fsyncs_always) = (timeout_ms, fsyncs_always && settings.has_files);
        self.start(node);
    }

    /// The primary dies when the voters have chosen a set with a replica, and has not heard of that. The replica is then cut off.
    pub fn crash_primary_while_replica_joins(&mut self, replica: usize) {
        let (shard, id, limit_ms) = (self.shard_of(replica), self.world.id(replica), 2 * self.plan.timeout_ms);
        let primary = self.records[shard].primary;
        let is_member =
            |life: &Life| life.chosen_set(shard).is_some_and(|set| set.members.iter().any(|one| one.node == id));
        if replica == primary || !is_member(self) {
            return;
        }
        self.stop(replica);
        let has_left = self.run_until(limit_ms, |life| !is_member(life));
        self.start(replica);
        if has_left && self.run_until(limit_ms, is_member) && self.world.is_running(primary) {
            self.crash(primary, false);
            self.isolate(replica);
            self.start(primary);
        }
    }

    /// A member of a group stops, and a new node takes its address. The next one may go as soon as the group is whole.
    fn replace(&mut self, node: usize) {
        if !self.run_until(4 * self.plan.timeout_ms, |life| life.is_whole(0)) {
            return;
        }
        let member = self.world.state(node).own_member();
        self.stop(node);
        self.destroyed.push(member);
        self.world.wipe(node);
        (self.hosts[node].saved, self.world.nodes[node].disk_fails) = (Data::default(), false);
        self.start(node);
    }
}
