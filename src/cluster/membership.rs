//! This node's membership: the state machine and the file that its state is kept in.
//!
//! Owned by core 0. Every event is a `step`: the machine decides, and the caller carries out the actions and publishes the
//! view that come back. A thread writes the file (`next_save`), and the machine holds back what must wait for that.
//! What an operator orders is done once it is on disk, or not at all (`orders`).

mod orders;
mod pace;

pub use orders::{Durability, Requester};
pub use pace::SAVE_INTERVAL_MS;

use std::io;

use bytes::Bytes;

use super::announced::ClientKind;
use super::auth::{AuthStatus, Authenticator, BusCredentials};
use super::core_ports::CorePorts;
use super::file::NodesFile;
use super::group::GroupProgress;
use super::group_users::UserEvent;
use super::journal::{self, Journal};
use super::machine::{Action, BusBytes, DataFacts, Draft, Event, Fact, LifeSign, LinkId, Machine, Now, Ready};
use super::message::{Damage, Message};
use super::node::{ClusterNode, Epoch};
use super::nodes_conf;
use super::replies::{Replies, Shown};
use super::settings::ClusterSettings;
use super::state::{ClusterState, Health, Outage};
use super::store::{Save, SaveTask, Store};
use super::view::{ClusterView, GroupRole};
use crate::acl::PasswordDigest;
use crate::base::clock::Clock;
use crate::base::hex::HexId;
use crate::base::random::{self, Random};
use crate::base::slot::SlotSet;
use crate::base::text;
use crate::config::{Config, ReplicationMode};
use orders::Orders;
use pace::Pace;

/// Why a standalone node refuses `replication-mode sync`.
pub const SYNC_NEEDS_CLUSTER: &str =
    "replication-mode sync needs cluster-enabled yes or group-name: voters must store the in-sync set";

/// Why nodes.conf cannot be used with these settings: it was written for a group and not a cluster, or the other way round.
fn mismatch(state: &ClusterState) -> Option<&'static str> {
    let has_slots = state.nodes().iter().any(|node| node.slots_count() > 0);
    let has_data = state.myself().is_replica() || state.myself().slots_count() > 0;
    match &state.settings.group {
        None if state.map().is_group() => Some("is that of a failover group, but cluster-enabled is set"),
        Some(_) if !state.map().is_group() && (has_slots || state.map().version > 0) => {
            Some("is that of a cluster, but group-name is set")
        }
        Some(group) if group.is_witness && has_data => Some("is that of a member with data, but group-witness is set"),
        _ => None,
    }
}

/// The id that the kernel has given to this boot of the machine.
fn boot_id() -> Option<u128> {
    let text = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    u128::from_str_radix(&text.trim().replace('-', ""), 16).ok()
}

/// The state machine and the file of its state.
pub struct Membership {
    machine: Machine,
    auth: Authenticator,
    /// As [`ClusterView::replica_tickets`], from the last tick.
    replica_tickets: Vec<PasswordDigest>,
    /// Where the bus has listened since the start.
    bus_port: u16,
    store: Store,
    pace: Pace,
    orders: Orders,
    /// What was logged last of the file: it could not be written.
    has_failed: bool,
    reported: Option<Health>,
    reported_outage: Option<Outage>,
    reported_group: Option<(GroupProgress, Option<Epoch>)>,
    /// Counts the changes of what is published.
    generation: u64,
    /// It is being decided whether this node gives up its slots.
    is_closed: bool,
    replies: Replies,
}

/// What is to be done after an event.
#[derive(Default)]
#[must_use]
pub struct Step {
    pub actions: Vec<Action>,
    /// For every core.
    pub view: Option<ClusterView>,
}

impl Membership {
    /// Takes nodes.conf up, or begins one. `None` for a node that is in no cluster and no group.
    ///
    /// # Errors
    /// One line for the operator: the file is in use or damaged; a new one cannot be written; the port leaves no room for the bus.
    pub fn open(config: &Config, clock: &Clock, random: &mut Random) -> Result<Option<Membership>, String> {
        if !config.has_bus() && config.replication_mode == ReplicationMode::Sync {
            return Err(SYNC_NEEDS_CLUSTER.to_owned());
        }
        if !config.has_bus() {
            return Ok(None);
        }
        ClusterSettings::check_ports(config)?;
        let mut seed = [0; 32];
        random::fill_secret(&mut seed).map_err(|error| format!("Can't draw the keys of the cluster bus: {error}"))?;
        let name = config.cluster_config_file.as_str();
        let settings = ClusterSettings::of(config);
        let (mut file, stored) = NodesFile::open(name)?;
        let is_exposed = file.hide_from_others();
        // An editor may have saved the file. One with the zeros of a power loss, or with only blanks, stays as it is.
        let whole = journal::without_torn_end(&stored);
        let mut content = text::normalize(whole).ok().filter(|text| !text.is_empty()).unwrap_or_else(|| whole.to_vec());
        if !nodes_conf::is_complete(&content)
            && let Some(synced) = file.last_synced().map_err(|error| format!("Can't read {name}.synced: {error}"))?
            && nodes_conf::is_complete(journal::without_torn_end(&synced))
            // An operator may have put the file of another node here.
            && nodes_conf::own_id(&content).is_none_or(|id| Some(id) == nodes_conf::own_id(&synced))
        {
            tracing::warn!("The cluster config file {name} is incomplete, as after a power loss. Using {name}.synced");
            content = journal::without_torn_end(&synced).to_vec();
        }
        let mut state = if content.is_empty() {
            let state = ClusterState::new(HexId::random(random), HexId::random(random), settings);
            tracing::info!("No cluster configuration found, I'm {}", state.myself().id);
            state
        } else {
            let state = nodes_conf::parse(&content, &settings, clock.unix(), random).map_err(|damage| {
                format!(
                    "Unrecoverable error: corrupted cluster config file {name}, line {}: {}",
                    damage.line, damage.reason
                )
            })?;
            if let Some(mismatch) = mismatch(&state) {
                return Err(format!("The file {name} {mismatch}. Delete it to start as a new node"));
            }
            tracing::info!("Node configuration loaded, I'm {}", state.myself().id);
            state
        };
        let mut auth = Authenticator::new(&seed);
        // A key from the file counts even if the file cannot be written now.
        auth.note_stored(&state);
        state.node_key = auth.missing_key(&state).or(state.node_key.take());
        let mut journal = Journal::open(file, &mut state.group_users);
        // An older version's file, or one whose announced address is another one now, is brought up to date.
        let current = nodes_conf::content(&state);
        let is_outdated = is_exposed || journal.file().is_unsynced() || current.text().as_bytes() != stored;
        let saved = if is_outdated { journal.write(current, true) } else { Ok(()) };
        let mut machine = Machine::new(state, Random::new(random.next_u64()), now(clock));
        // A node without data files loads nothing, so nothing else would tell the machine.
        machine.note(Fact::LoadedKeys(&SlotSet::new()));
        if config.replication_mode == ReplicationMode::Sync || machine.state().map().is_on() || config.is_in_group() {
            machine.note(Fact::Boot(boot_id()));
        }
        match &saved {
            // A new node would have another id after each start.
            Err(error) if content.is_empty() => {
                return Err(format!("Fatal: can't update cluster config file {name}: {error}"));
            }
            Err(_) => machine.not_noted(),
            Ok(()) => auth.note_stored(machine.state()),
        }
        let mut membership = Membership {
            machine,
            auth,
            replica_tickets: Vec::new(),
            bus_port: ClusterSettings::bus_port(config),
            store: Store::new(journal),
            pace: Pace::default(),
            orders: Orders::default(),
            has_failed: false,
            reported: None,
            reported_outage: None,
            reported_group: None,
            generation: 0,
            is_closed: false,
            replies: Replies::default(),
        };
        membership.note_outcome(&saved);
        Ok(Some(membership))
    }

    pub fn state(&self) -> &ClusterState {
        self.machine.state()
    }

    pub fn machine(&self) -> &Machine {
        &self.machine
    }

    /// CONFIG RESETSTAT.
    pub fn reset_stats(&mut self) {
        self.machine.note(Fact::StatsReset);
    }

    /// Counts the changes of what cores route by.
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// The address of this node's primary, if it has one. The port is 0 while the address is unknown.
    pub fn primary_address(&self) -> Option<(String, u16)> {
        let address = &self.state().node(self.state().myself().primary()?).address;
        Some((address.ip.clone(), address.port_for_replica(self.state().settings.tls_replication).unwrap_or(0)))
    }

    /// The answers that describe the topology, and what they are to show. `own_offset`: how far this node's data are.
    pub fn replies(&mut self, own_offset: u64, client: ClientKind) -> (&mut Replies, Shown<'_>) {
        let generation = (!self.machine.is_unpublished()).then_some(self.generation);
        (&mut self.replies, Shown { state: self.machine.state(), own_offset, generation, client })
    }

    /// The view for every core; the caller must publish it.
    pub fn publish(&mut self) -> ClusterView {
        self.generation += 1;
        self.machine.take_unpublished();
        let mut view = self.state().view();
        view.replica_tickets.clone_from(&self.replica_tickets);
        if self.is_closed() {
            view.close();
        }
        view
    }

    /// Lets this node serve nothing until it is decided whether it gives up its slots, or serve them again. The view for every core; the
    /// caller must publish it.
    pub fn close(&mut self, is_closed: bool) -> ClusterView {
        self.is_closed = is_closed;
        self.publish()
    }

    /// Whether it is being decided if this node gives up its slots (see [`Membership::close`]).
    pub fn is_closed(&self) -> bool {
        self.is_closed || !self.orders.closers.is_empty()
    }

    /// Says where this node's cores are reached; what follows comes with the next step.
    pub fn note_core_ports(&mut self, ports: Option<CorePorts>) {
        self.machine.note(Fact::CorePorts(ports));
    }

    /// As [`Fact::Users`]. What follows comes with the next step.
    pub fn note_users(&mut self, clock: &Clock, event: UserEvent) {
        self.machine.note(Fact::Users { event, at_ms: u64::try_from(clock.unix().get()).unwrap_or(0) });
    }

    /// As [`Fact::ListedAddresses`]. What follows comes with the next tick.
    pub fn note_listed_addresses(&mut self, addresses: Vec<(String, u16)>, are_names_resolved: bool) {
        self.machine.note(Fact::ListedAddresses { addresses, are_names_resolved });
    }

    /// Tells the machine a fact. What follows from it comes with the next step.
    pub fn note(&mut self, fact: Fact<'_>) {
        self.machine.note(fact);
    }

    /// Says what the data are like, whether there are any, and whether they can be stored. True when a manual failover has
    /// waited for them: a step goes on with it.
    pub fn note_data(&mut self, data: DataFacts, lacks_data: bool, is_disk_failing: bool) -> bool {
        self.machine.note(Fact::DiskFails(is_disk_failing));
        self.machine.note(Fact::LacksData(lacks_data));
        self.machine.note_data(data)
    }

    /// Lets the machine take note of an event.
    pub fn step(&mut self, clock: &Clock, event: Event<'_>) -> Step {
        let ready = self.machine.step(now(clock), event);
        self.save_and_end_step(ready)
    }

    /// Handles what one read of a link has brought, as one step. `bytes` counts those packets.
    pub fn receive(
        &mut self,
        clock: &Clock,
        link: LinkId,
        bytes: BusBytes,
        messages: impl Iterator<Item = Result<Message, Damage>>,
    ) -> Step {
        let ((), ready) = self.machine.step_with(now(clock), |machine, now| {
            machine.handle(now, Event::BytesReceived(bytes));
            for message in messages {
                match message {
                    Ok(message) => self.auth.receive(machine, now, link, message),
                    Err(damage) => handle_damage(machine, now, link, damage),
                }
            }
        });
        self.save_and_end_step(ready)
    }

    /// What the links of the bus are authenticated with.
    pub fn credentials(&self) -> &BusCredentials {
        self.auth.credentials()
    }

    /// As [`Authenticator::set_credentials`].
    pub fn set_credentials(&mut self, credentials: BusCredentials) {
        self.auth.set_credentials(&self.machine, credentials);
    }

    /// As [`Authenticator::own_ticket`].
    pub fn own_ticket(&self) -> Option<Vec<u8>> {
        self.auth.own_ticket(self.state())
    }

    /// `None` if this node asks for no proof on the bus, and has been refused by no other.
    pub fn auth_status(&self) -> Option<AuthStatus> {
        let status = self.auth.status(self.state());
        (self.auth.asks_for_proof(self.state()) || !status.refusals.is_empty()).then_some(status)
    }

    /// As [`Machine::step_with`].
    pub fn step_with<T>(&mut self, clock: &Clock, event: impl FnOnce(&mut Machine, Now) -> T) -> (T, Step) {
        let (outcome, ready) = self.machine.step_with(now(clock), event);
        (outcome, self.save_and_end_step(ready))
    }

    /// The next write of the file, if one is due. The caller must start it, and give its task to [`Membership::watch`].
    #[inline]
    pub fn next_save(&mut self, clock: &Clock) -> Option<Save> {
        let is_outdated = self.machine.is_unsaved()
            || self.machine.storing().awaits_disk()
            || self.pace.is_unsynced()
            || !self.orders.is_empty();
        if is_outdated && !self.store.is_busy() { self.begin_save(now(clock)) } else { None }
    }

    #[cold]
    fn begin_save(&mut self, now: Now) -> Option<Save> {
        let has_rested = self.pace.has_rested(now.ms);
        let may_retry = has_rested || !self.has_failed;
        let (content, draft, is_synced) = if let Some(order) = self.orders.begin_save(may_retry) {
            (order.content.clone(), order.draft(), order.must_sync || self.pace.is_order_late(now.ms))
        } else {
            let is_urgent = self.machine.take_removal() | self.machine.storing().awaits_disk();
            let is_overdue = self.pace.is_overdue(now.ms);
            // The text of the next order will have the other changes too.
            let is_due = self.orders.is_empty() && (self.machine.is_unsaved() || is_overdue && has_rested);
            if !(may_retry && (is_urgent || is_due)) {
                return None;
            }
            self.orders.overtake();
            let (content, draft) = self.machine.draft(now);
            let expects_votes = self.machine.failover().is_handing_over()
                || self.state().nodes().iter().any(ClusterNode::is_unreachable);
            let is_put_off = (expects_votes || self.pace.is_disk_slow()) && !is_overdue && !self.has_failed;
            (content, draft, is_urgent || has_rested && !is_put_off)
        };
        self.pace.begin(now.ms, is_synced);
        self.store.begin(content, draft, is_synced)
    }

    /// Keeps the task of the save that [`Membership::next_save`] has returned.
    pub fn watch(&mut self, task: Box<dyn SaveTask>) {
        self.store.watch(task);
    }

    /// The outcome of the save under way, if it has ended. It must be the next event of the machine.
    #[inline]
    pub fn ended_save(&mut self, clock: &Clock) -> Option<Result<Draft, io::ErrorKind>> {
        let outcome = self.store.poll()?;
        self.pace.end(now(clock).ms);
        self.note_outcome(&outcome);
        Some(self.orders.end_save(outcome))
    }

    /// Whether a pledge is on its way to the disk. False if the disk has refused it.
    pub fn is_storing_pledge(&self) -> bool {
        self.machine.storing().has_unstored_pledge() && !self.has_failed
    }

    /// As [`Machine::signs_of_life`].
    pub fn signs_of_life(&mut self, clock: &Clock, sign: LifeSign<'_>) -> Vec<(LinkId, Bytes)> {
        let mut packets = self.machine.signs_of_life(now(clock), sign);
        packets.retain(|(link, _)| self.auth.may_send(*link));
        packets
    }

    /// The node ends: brings the file to the disk, so that no synced copy stays beside it. See
    /// [`Fact::Stop`] for `data_end`.
    pub fn end(&mut self, data_end: Option<u64>) {
        self.orders.has_ended = true;
        self.machine.note(Fact::Stop { data_end });
        let is_outdated = !self.orders.is_empty() || self.store.is_busy() || self.machine.is_unsaved();
        if is_outdated || self.state().sync.stopped_at.is_some() || self.journal().file().is_unsynced() {
            let saved = self.write();
            self.note_outcome(&saved);
        }
    }

    /// Takes over changed settings at once; the file and the other cores get them with the next step.
    pub fn follow(&mut self, config: &Config) {
        self.machine.note(Fact::Settings(&ClusterSettings::beside_bus(config, self.bus_port)));
    }

    /// What is due some ten times a second.
    pub fn tick(&mut self, clock: &Clock) -> Step {
        if !(self.machine.is_unsaved() || self.store.is_busy() || self.pace.is_unsynced() || self.has_failed) {
            self.auth.note_stored(self.machine.state());
        }
        let ((), ready) = self.machine.step_with(now(clock), |machine, now| {
            self.auth.tick(machine, now);
            machine.handle(now, Event::Tick);
        });
        let tickets = self.auth.accepted_tickets(&self.machine);
        let is_unpublished = std::mem::replace(&mut self.replica_tickets, tickets) != self.replica_tickets;
        let mut step = self.save_and_end_step(ready);
        step.view = step.view.or_else(|| is_unpublished.then(|| self.publish()));
        step
    }

    /// Waits for the save under way. The caller must write the present state.
    fn journal(&mut self) -> &mut Journal {
        self.orders.overtake();
        let (journal, ended) = self.store.wait();
        if let Some(Ok(draft)) = ended {
            self.machine.note(Fact::DraftOvertaken(&draft));
        }
        journal
    }

    fn write(&mut self) -> io::Result<()> {
        let content = nodes_conf::content(self.machine.state());
        let written = self.journal().write(content, true);
        match written {
            Ok(()) => {
                self.machine.saved();
                self.pace.note_synced();
            }
            Err(_) => {
                self.machine.not_saved();
                self.machine.not_noted();
            }
        }
        written
    }

    /// A disk that fails goes on failing: it is said once.
    fn note_outcome<T>(&mut self, outcome: &io::Result<T>) {
        match outcome {
            Err(error) if !std::mem::replace(&mut self.has_failed, true) => {
                tracing::warn!("Can't update the cluster config file, trying again: {error}");
            }
            Ok(_) if std::mem::take(&mut self.has_failed) => {
                tracing::info!("The cluster config file is written again")
            }
            _ => {}
        }
    }

    fn save_and_end_step(&mut self, ready: Ready) -> Step {
        if !ready.must_save {
            return self.step_of(ready);
        }
        let saved = self.write();
        self.note_outcome(&saved);
        self.end_step()
    }

    /// Ends a step whose save is over.
    fn end_step(&mut self) -> Step {
        let ready = self.machine.ready();
        self.step_of(ready)
    }

    fn step_of(&mut self, ready: Ready) -> Step {
        if self.state().is_in_group() {
            self.log_group();
        } else {
            self.log_health();
        }
        let view = (std::mem::take(&mut self.orders.must_reopen) || ready.is_unpublished).then(|| self.publish());
        Step { actions: self.auth.filter(&mut self.machine, ready.actions), view }
    }

    /// Logs each change of the group's state. The reason why a group does not form may change without a new view.
    fn log_group(&mut self) {
        if !self.machine.is_unpublished() && self.state().map().is_group() {
            return;
        }
        let own_epoch =
            (self.state().group_role() == GroupRole::Serving).then_some(self.state().myself().config_epoch());
        let progress = self.machine.group().group_status().map(|status| (status.progress, own_epoch));
        match &progress {
            _ if progress == self.reported_group => {}
            Some((GroupProgress::Forming(reason), _)) => tracing::info!("The group has not formed yet: {reason}."),
            Some((_, Some(epoch))) => tracing::info!("Group state changed: ok. Serving as the master of epoch {epoch}"),
            Some((GroupProgress::Ok, _)) => tracing::info!("Group state changed: ok"),
            Some((other, _)) => tracing::warn!("Group state changed: {}", other.name()),
            None => {}
        }
        self.reported_group = progress;
    }

    fn log_health(&mut self) {
        let health = self.state().health();
        if self.reported != Some(health) {
            match health {
                Health::Ok => tracing::info!("Cluster state changed: ok"),
                Health::Fail if self.reported.is_some() => tracing::warn!("Cluster state changed: fail"),
                Health::Fail => {}
            }
            self.reported = Some(health);
        }
        let outage = self.state().outage();
        if let Some(outage) = outage.filter(|_| outage != self.reported_outage) {
            tracing::warn!("Cluster is currently down: {}.", outage.explanation());
        }
        self.reported_outage = outage;
    }
}

/// Tells the machine that a packet could not be decoded.
fn handle_damage(machine: &mut Machine, now: Now, link: LinkId, damage: Damage) {
    let peer_ip = machine.peers().link(link).map_or("", |link| &link.ends.peer_ip);
    tracing::debug!("A packet on the cluster bus from {peer_ip} is damaged: {damage}");
    machine.handle(now, Event::LinkDamaged { link, is_lost: matches!(damage, Damage::Signature | Damage::Length) });
}

fn now(clock: &Clock) -> Now {
    Now { ms: clock.monotonic_us() / 1000, unix: clock.unix() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::slot::{Slot, SlotSet};
    use crate::cluster::state::SlotOrder;
    use crate::cluster::view::Serving;

    fn config(name: &str) -> (std::path::PathBuf, Config) {
        let path = std::env::temp_dir().join(format!("slotcore-membership-{}-{name}", std::process::id()));
        let file = path.display().to_string();
        (path, Config { cluster_enabled: true, cluster_config_file: file, port: 7000, ..Config::default() })
    }

    fn open(config: &Config) -> Result<Option<Membership>, String> {
        Membership::open(config, &Clock::at(1_000, 1_000), &mut Random::new(5))
    }

    #[test]
    fn a_node_keeps_its_identity_and_its_slots() {
        let (path, config) = config("identity");
        let mut membership = open(&config).unwrap().unwrap();
        let id = membership.state().myself().id;
        let slots: SlotSet = Slot::all().collect();
        let assign = |machine: &mut Machine, _| machine.order_slots(SlotOrder::Assign, &slots);
        let ((), step) = membership.order_now(&Clock::at(0, 0), Durability::Synced, assign).unwrap();
        assert!(step.view.is_some_and(|view| view.serving(Slot::new(1)) == Serving::Here && view.ok));
        assert!(membership.tick(&Clock::at(0, 2_000_000)).view.is_none());
        drop(membership);
        let membership = open(&config).unwrap().unwrap();
        assert_eq!(membership.state().myself().id, id);
        assert_eq!(membership.state().slot_counts(), [16384]);
        drop(membership);
        std::fs::remove_file(path).unwrap();
    }

    #[test]
    fn a_file_that_a_power_loss_has_cut_gives_way_to_the_last_synced_one() {
        let (path, config) = config("power-loss");
        let id = open(&config).unwrap().unwrap().state().myself().id;
        let losses: [fn(&mut Vec<u8>); 4] =
            [|_| {}, Vec::clear, |text| text.truncate(text.len() - 2), |text| text[..50].fill(0)];
        for (number, lose) in (0..).zip(losses) {
            assign_soon(&mut open(&config).unwrap().unwrap(), number).unwrap();
            let mut text = std::fs::read(&path).unwrap();
            lose(&mut text);
            std::fs::write(&path, text).unwrap();
            let mut membership = open(&config).unwrap().unwrap();
            // Only the first file is whole, so only its slot is kept.
            assert_eq!((membership.state().myself().id, membership.state().slot_counts()), (id, vec![1]));
            assert!(membership.journal().file().last_synced().unwrap().is_none());
        }
        std::fs::remove_file(path).unwrap();
    }

    /// Gives the node one more slot, and writes that without waiting for the disk.
    fn assign_soon(membership: &mut Membership, slot: u16) -> io::Result<()> {
        let slots: SlotSet = [Slot::new(slot)].into_iter().collect();
        membership
            .order_now(&Clock::at(0, 0), Durability::Written, |machine, _| {
                machine.order_slots(SlotOrder::Assign, &slots)
            })
            .map(drop)
    }

    #[test]
    fn the_file_of_an_operator_does_not_give_way_to_the_synced_one() {
        let (path, config) = config("replaced");
        let line = |id: &str| format!("{id} 127.0.0.1:7000@17000 myself,master - 0 0 0 connected 5-6\n");
        for (id, end) in [("a", ""), ("b", "vars currentEpoch 0 lastVoteEpoch 0"), ("b", "vars currentEpoch 0\n\n")] {
            let id = id.repeat(40);
            assign_soon(&mut open(&config).unwrap().unwrap(), 1).unwrap();
            std::fs::write(&path, line(&id) + end).unwrap();
            let membership = open(&config).unwrap().unwrap();
            assert_eq!((membership.state().myself().id.to_string(), membership.state().slot_counts()), (id, vec![2]));
        }
        let mut membership = open(&config).unwrap().unwrap();
        assign_soon(&mut membership, 1).unwrap();
        membership.end(None);
        assert!(!membership.journal().file().is_unsynced());
        std::fs::remove_file(path).unwrap();
    }

    #[test]
    fn a_known_node_starts_but_takes_no_slot_while_its_file_cannot_be_written() {
        let (path, config) = config("unwritable");
        let obstacle = format!("{}.tmp", path.display());
        let mut membership = open(&config).unwrap().unwrap();
        assign_soon(&mut membership, 1).unwrap();
        std::fs::create_dir(&obstacle).unwrap();
        assert!(assign_soon(&mut membership, 2).is_err());
        assert_eq!(membership.state().slot_counts(), [1]);
        drop(membership);
        let mut membership = open(&config).unwrap().unwrap();
        assert!(assign_soon(&mut membership, 2).is_err());
        std::fs::remove_dir(&obstacle).unwrap();
        assign_soon(&mut membership, 2).unwrap();
        assert_eq!(membership.state().slot_counts(), [2]);
        std::fs::remove_file(path).unwrap();
    }

    #[test]
    fn a_damaged_file_stops_the_start_with_its_name_and_line() {
        let (path, config) = config("damaged");
        std::fs::write(&path, "\nnonsense\n").unwrap();
        let line = open(&config).err().unwrap();
        assert!(line.contains(path.to_str().unwrap()) && line.contains("line 2") && !line.contains('\n'), "{line}");
        std::fs::remove_file(path).unwrap();
    }

    #[test]
    fn changed_settings_reach_the_file_and_the_cores() {
        let (path, mut config) = config("settings");
        let mut membership = open(&config).unwrap().unwrap();
        let _ = membership.tick(&Clock::at(0, 0));
        config.cluster_announce_hostname = "here".into();
        membership.follow(&config);
        assert!(membership.tick(&Clock::at(0, 0)).view.is_some());
        membership.next_save(&Clock::at(0, 0)).unwrap().run();
        assert!(std::fs::read_to_string(&path).unwrap().contains(":7000@17000,here,tls-port=0,"));
        std::fs::remove_file(path).unwrap();
    }

    #[test]
    fn without_cluster_mode_there_is_no_membership() {
        assert!(open(&Config::default()).is_ok_and(|membership| membership.is_none()));
    }
}
