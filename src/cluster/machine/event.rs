//! What the outside tells the machine, and which part hears of it.

use bytes::Bytes;

use super::cut_off::{self, Acknowledgement};
use super::drafts::Draft;
use super::in_sync::{ReplicaFacts, SyncState};
use super::ownership::Grant;
use super::peers::Peers;
use super::{
    BusBytes, DataFacts, Ends, LinkId, Machine, Now, data, drafts, failover, group, in_sync, orders, ownership,
    packets, peers, step,
};
use crate::base::hex::HexId;
use crate::base::leadership::{Files, HistoryPlace};
use crate::base::slot::SlotSet;
use crate::cluster::clones::FilesVersion;
use crate::cluster::core_ports::CorePorts;
use crate::cluster::group_key::GroupKey;
use crate::cluster::group_users::UserEvent;
use crate::cluster::message::Message;
use crate::cluster::node_key::{NodeKey, PublicKey};
use crate::cluster::settings::ClusterSettings;
use crate::cluster::slot_changes::SlotChanges;

/// Something has happened. [`Machine::step`] handles it and draws the conclusions.
#[allow(
    clippy::large_enum_variant,
    reason = "an event is never stored, and a box would cost each packet an allocation"
)]
pub enum Event<'a> {
    /// Nothing new. The step goes on with what facts and saves have left.
    Idle,
    /// Is due ten times a second.
    Tick,
    /// The process may have stood still. It must come before the requests that have arrived meanwhile.
    Woken,
    /// A packet has come.
    Packet { link: LinkId, message: Message },
    /// The size of the packets that have come, for the counters.
    BytesReceived(BusBytes),
    /// A connection that was asked for is open.
    LinkUp { link: LinkId, ends: Ends },
    /// A connection was lost, or could not be opened.
    LinkDown(LinkId),
    /// More waits in a connection than `cluster-link-sendbuf-limit` allows.
    LinkOverran(LinkId),
    /// A packet could not be read. With `is_lost`, no later one can.
    LinkDamaged { link: LinkId, is_lost: bool },
    /// A link has failed the authentication, for this reason. [`Event::LinkUnwanted`] follows.
    LinkRefused(LinkId, &'static str),
    /// The other end of a link is no member of this cluster or group, and cannot become one.
    Stranger(LinkId),
    /// A link must be closed, because its other end is not admitted, or no longer.
    LinkUnwanted(LinkId),
    /// A client of this node has published a message.
    Published { channel: Bytes, message: Bytes, is_sharded: bool },
    /// This node has started from these files. [`Fact::LoadedKeys`] comes first.
    Started(Files),
    /// A shutdown has begun, or is cancelled.
    Leaving(bool),
    /// This node takes no more writes, and ends with files of this version.
    LastFiles(FilesVersion),
    /// This slotcore replica must be asked to take over. `None` ends that.
    HeirChosen(Option<HexId>),
    /// All cores hold writes back, and [`Machine::note_data`] has told the offset that this left.
    WritesHeld,
    /// All cores have carried out the last `Action::SyncFiles`.
    FilesSynced,
    /// What the primary's stream or snapshot says of its open slots.
    SlotChanges(&'a SlotChanges),
    /// The slots that other nodes may be about to take.
    Grants(Vec<Grant>),
    /// The nodes from which slots are being claimed.
    PendingClaims(Vec<HexId>),
    /// Whether slots are on their way to this node.
    Importing(bool),
    /// This node is about to ask for the grant of this job.
    GrantRequested(HexId),
    /// The source has granted slots under the shard map. [`Machine::take_move_outcomes`] tells whether they have come.
    MoveGranted { job: HexId, source: HexId, slots: Box<SlotSet> },
    /// Where the replication stream of this primary ends, with and without its last pings, and what the links of its replicas show.
    Replicas { end: u64, data_end: u64, links: &'a [ReplicaFacts] },
    /// What the replicas have last acknowledged. Is due ten times a second.
    Acknowledgements(&'a [Acknowledgement<'a>]),
    /// All members have everything that this primary had when it began to lead the set.
    Serving,
    /// This node's data or files are about to lack what it has acknowledged. It leaves its in-sync set.
    LosingData,
    /// The same as a pledge, even without a map. The data must stay as they are until it is stored.
    ReplacingData,
    /// This replica could not apply a command of its primary.
    DataDiverged,
    /// REPLICAOF has run on a member of a group that has not formed. `is_promoted` stands for NO ONE.
    Replicaof { is_promoted: bool },
    /// A draft is on the disk. This must be the first event of its step.
    DraftStored(&'a Draft),
    /// A draft could not be stored.
    DraftFailed,
}

/// Something that the machine must know, but need not act on at once. What follows comes with the next step.
pub enum Fact<'a> {
    /// The settings, which may have changed.
    Settings(&'a ClusterSettings),
    /// Where this node's cores are reached, and which slots they have.
    CorePorts(Option<CorePorts>),
    /// The IP addresses and bus ports that `group-members` stands for now.
    ListedAddresses { addresses: Vec<(String, u16)>, are_names_resolved: bool },
    /// The kernel's id of this boot.
    Boot(Option<u128>),
    /// This node has started with keys of these slots.
    LoadedKeys(&'a SlotSet),
    /// This node has started with function libraries.
    LoadedLibraries,
    /// Whether this replica is without data for now, as while it loads its primary's.
    LacksData(bool),
    /// Whether this node refuses writes because it cannot write its files.
    DiskFails(bool),
    /// For that reason this replica has closed its link before a write.
    WriteRefused,
    /// The append-only files name this place as safely as they have acknowledged writes.
    StoredOffset(HistoryPlace),
    /// The node ends. On a primary, `data_end` is the replication offset without its last pings.
    Stop { data_end: Option<u64> },
    /// A draft is on the disk, but the present state is about to replace it.
    DraftOvertaken(&'a Draft),
    /// nodes.conf may have the result of an order that was not carried out. It must be synced again at once.
    FileAhead,
    /// Something has happened to the users of this member of a group, at this Unix time.
    Users { event: UserEvent, at_ms: u64 },
    /// This node has started with files of this version.
    FirstFiles(FilesVersion),
    /// How many changes all cores have made to their keys, as of their last ticks.
    ChangesCount(u64),
    /// This member has drawn the key of its group, or has been sent it.
    GroupKey(GroupKey),
    /// This node of a cluster has drawn its key.
    NodeKey(NodeKey),
    /// The member with this id has proved this key, or has none.
    MemberKey(HexId, Option<PublicKey>),
    /// Whether this node has keys in any database.
    HasKeys(bool),
    /// CONFIG RESETSTAT has run.
    StatsReset,
}

impl Machine {
    /// Handles an event within a step or an order. It draws no conclusions.
    pub fn handle(&mut self, now: Now, event: Event<'_>) {
        match event {
            Event::Idle => {}
            Event::Tick if self.state.outlook.is_duplicate => self.apply(|scope| peers::tick_inquiries(scope, now)),
            Event::Woken if self.state.outlook.is_duplicate => {}
            Event::Tick => step::tick(self, now),
            Event::Woken => self.apply(|scope| peers::notice_standstill(scope, now)),
            Event::Packet { link, message } => packets::handle_packet(self, now, link, message),
            Event::BytesReceived(bytes) => self.peers.count_received(bytes),
            Event::LinkUp { link, ends } => self.apply(|scope| peers::link_up(scope, now, link, ends)),
            Event::LinkDown(link) => self.apply(|scope| peers::link_down(scope, now, link)),
            Event::LinkOverran(link) => self.apply(|scope| peers::link_overran(scope, link)),
            Event::LinkDamaged { link, is_lost } => self.apply(|scope| peers::link_damaged(scope, link, is_lost)),
            Event::LinkRefused(link, explanation) => {
                if let Some(index) = self.peers.dialled_node(link) {
                    self.group.note_refusal(&self.state, index, explanation);
                }
            }
            Event::Stranger(link) => packets::handle_stranger(self, now, link),
            Event::LinkUnwanted(link) => self.apply(|scope| peers::close_link(scope, link)),
            Event::Published { channel, message, is_sharded } => {
                self.apply(|scope| peers::publish(scope, channel, message, is_sharded))
            }
            Event::Started(files) => step::start(self, now, files),
            Event::Leaving(is_leaving) => self.apply(|scope| failover::set_leaving(scope, is_leaving)),
            Event::LastFiles(version) => self.apply(|scope| peers::tell_last_files(scope, version)),
            Event::HeirChosen(replica) => self.apply(|scope| failover::ask_to_take_over(scope, replica)),
            Event::WritesHeld => self.apply(|scope| failover::writes_are_held(scope, now)),
            Event::FilesSynced => self.failover.files_are_synced(),
            Event::SlotChanges(changes) => self.apply(|scope| ownership::apply_slot_changes(scope, now, changes)),
            Event::Grants(grants) => {
                if grants.is_empty() {
                    self.in_sync.forget_revoked_grants();
                }
                self.apply(|scope| ownership::note_grants(scope, grants));
            }
            Event::PendingClaims(sources) => {
                for (link, id) in self.storing.note_pending_claims(sources) {
                    if let Some(sender) = self.state.find(&id).filter(|_| self.peers.link(link).is_some()) {
                        self.apply::<Peers, _>(|scope| scope.answer_ping(link, sender));
                    }
                }
            }
            Event::Importing(is_importing) => self.in_sync.note_importing(is_importing),
            Event::GrantRequested(job) => self.in_sync.note_grant_request(&self.state, job),
            Event::MoveGranted { job, source, slots } => self.in_sync.propose_move(job, source, slots),
            Event::Replicas { end, data_end, links } => {
                self.in_sync.note_data_end(data_end);
                let may_lead = in_sync::may_have_followers(self.read());
                self.in_sync.note_replicas(&self.state, may_lead, now, end, links);
            }
            Event::Acknowledgements(all) => self.apply(|scope| cut_off::check(scope, now, all)),
            Event::Serving => self.in_sync.note_serving(&self.state),
            Event::LosingData => self.apply(in_sync::renew_copy::<SyncState>),
            Event::ReplacingData => self.apply(in_sync::pledge_to_leave_set),
            Event::DataDiverged => {
                self.data.note_divergence();
                self.apply(in_sync::renew_copy::<SyncState>);
            }
            Event::Replicaof { is_promoted } => self.group.note_replicaof(is_promoted),
            Event::DraftStored(draft) => drafts::draft_stored(self, now, draft),
            Event::DraftFailed => drafts::draft_failed(self),
        }
        while let Some((link, message)) = self.apply(|scope| peers::next_released_packet(scope, now)) {
            packets::handle_packet(self, now, link, message);
        }
    }

    /// Says what the data are like. Returns true if a manual failover has waited for them, so that a step must follow at once.
    pub fn note_data(&mut self, facts: DataFacts) -> bool {
        self.outbox.has_news |= self.data.note_facts(&self.state, facts);
        let has_lost_data = self.failover.has_lost_data(&self.state);
        self.data.store(&mut self.state, &mut self.outbox, has_lost_data);
        failover::is_paused_place_reached(self.read())
    }

    /// Takes note of a fact, within a step or between two.
    pub fn note(&mut self, fact: Fact<'_>) {
        match fact {
            Fact::Settings(settings) => orders::follow_settings(self, settings),
            Fact::CorePorts(ports) => orders::note_core_ports(self, ports),
            Fact::ListedAddresses { addresses, are_names_resolved } => {
                self.group.note_listed_addresses(addresses, are_names_resolved)
            }
            Fact::Boot(boot_id) => self.in_sync.note_boot(boot_id),
            Fact::LoadedKeys(slots) => {
                self.group.note_loaded_keys(!slots.is_empty());
                self.data.note_start(&self.state, slots);
            }
            Fact::LoadedLibraries => self.group.note_loaded_libraries(),
            Fact::LacksData(is_lacking) => self.data.note_lack_of_data(is_lacking),
            Fact::DiskFails(is_failing) => self.outbox.has_news |= self.data.note_disk(&self.state, is_failing),
            Fact::StoredOffset(place) => self.in_sync.note_stored_offset(&self.state, place),
            Fact::WriteRefused => self.data.note_refused_write(),
            Fact::Stop { data_end } => {
                self.apply(|scope| in_sync::note_stop(scope, data_end));
                let is_outlived = data::is_outlived(&self.state);
                self.outbox.is_unsaved |=
                    std::mem::replace(&mut self.state.data.is_outlived, is_outlived) != is_outlived;
            }
            Fact::DraftOvertaken(draft) => drafts::release_pledges(self, draft.last_pledge),
            Fact::FileAhead => self.storing.pledge(&mut self.outbox),
            Fact::Users { event, at_ms } => self.apply(|scope| group::record_users(scope, event, at_ms)),
            Fact::FirstFiles(version) => self.apply(|scope| peers::note_first_files(scope, version)),
            Fact::ChangesCount(count) => self.peers.note_changes_count(count),
            Fact::GroupKey(key) => (self.state.group_key, self.outbox.is_unsaved) = (Some(key), true),
            Fact::NodeKey(key) => (self.state.node_key, self.outbox.is_unsaved) = (Some(key), true),
            Fact::MemberKey(id, key) => self.apply(|scope| peers::note_member_key(scope, &id, key)),
            Fact::HasKeys(has_keys) => self.apply(|scope| peers::note_own_keys(scope, has_keys)),
            Fact::StatsReset => self.peers.reset_stats(),
        }
    }
}
