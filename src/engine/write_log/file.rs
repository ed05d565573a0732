//! The write log's way to its append-only file, as a state machine. The driver gives each [`Event`] to [`WriteLog::step`],
//! begins every [`WriteLog::next_operation`] on the disk, and then carries out what is [`WriteLog::ready`].
//!
//! The `Writer` counts in bytes of the journal. This module adds the switches from one file to the next, and publishes the
//! writer's progress as LSNs. After a flush, and after slots have come from another core, nothing is safe before the next
//! file has come: until then, a start would not find the data as they are now.

use std::collections::VecDeque;
use std::fs::File;

use super::WriteLog;
use super::batch_ends::{BatchEnds, FilePoint};
use super::journal::{Journal, JournalReader};
use super::positions::SharedPositions;
use crate::base::clock::Clock;
use crate::base::core_id::{CoreId, CoreSet};
use crate::cluster::view::SyncRole;
use crate::config::{AppendFsync, Config};
use crate::engine::view::NodeView;
use crate::persistence::aof::books::{AppendFigures, FileSize, TailStatus};
use crate::persistence::aof::budget::{Budget, transit_bytes_max};
use crate::persistence::aof::orders::{
    AppendFile, Asker, Boundary, Durability, FileOrder, FileReport, Succession, SwitchKind,
};
use crate::persistence::aof::writer::{Conditions, News, Operation, Source, Unwritten, Writer};

/// Without `appendfsync always`, reads wait for the write of a change only until a batch has waited for so long.
const SLOW_MS: u64 = 100;
/// The disk counts as stalled when a batch has waited for so long.
const STALL_MS: u64 = 1000;

/// What has happened to a core's file.
pub enum Event {
    /// Data have been loaded. What the core records from now on belongs in this file.
    Opened(Box<AppendFile>),
    /// The core records from now on, which is the snapshot point of this number. Its file comes later.
    Begun(u64),
    /// The file ends here. What follows waits in memory for the next one.
    Switched(SwitchKind),
    /// The core has given slots away in the relocation of this number. The takers' next files build on its records so far.
    SlotsLeft(u64),
    /// Core 0 orders something for the recording that began at this snapshot point.
    Ordered { begun_at: u64, order: FileOrder },
    /// Somebody waits until all that this core has recorded so far has this durability.
    Asked(Asker, Durability),
    /// The files have their base now, or none is wanted any more (core 0).
    BaseSettled,
    /// A loop iteration ends. With `spares_disk` there are no fsyncs now (`no-appendfsync-on-rewrite`).
    IterationEnded { spares_disk: bool },
    /// The write under way has ended, with a number of bytes or a negated error number.
    Wrote(i32),
    /// The fsync under way has ended, with 0 or a negated error number.
    Synced(i32),
    /// The node ends. Everything is to become durable now, whatever `appendfsync` says.
    Stopping,
}

/// What the state machine must know about its core.
#[derive(Clone, Copy)]
pub struct Inputs<'a> {
    pub view: &'a NodeView,
    pub clock: &'a Clock,
    /// The files are on but have no base yet, so nothing in them is of use. Only core 0 knows.
    pub awaits_base: bool,
}

/// What the driver must do after some steps.
#[must_use]
pub struct Ready {
    /// New positions have been published: replies may leave, and writes may have more or less room.
    pub has_advanced: bool,
    /// In their order.
    pub actions: Vec<Action>,
}

/// One thing that the driver must do.
#[derive(Debug)]
pub enum Action {
    /// Close this file, which may wait for the disk.
    Close(File),
    /// Tell the asker that the records have their durability, or that there are no files.
    Answer { asker: Asker, has_files: bool },
    /// Pass a question on to core 0, behind this core's records. Core 0 has the file for them.
    Relay(Asker, Durability),
    /// Tell core 0.
    Report(FileReport),
    /// The journal must record nothing more for the file.
    StopRecording,
    /// An operation has taken so long, for the latency monitor.
    Took { event: &'static str, duration_ns: u64 },
}

/// The changes from one file to the next. They are counted from 1.
#[derive(Default)]
struct Switches {
    count: u64,
    /// How many of the next files have come.
    files_count: u64,
    /// The last switch for a flush or a relocation. The files do not lead to the data before its file has come.
    last_required: u64,
    /// The switch whose file builds on records of other cores that are not durable.
    awaits_givers: Option<u64>,
}

impl Switches {
    /// The last switch whose file has come, and builds only on durable records of other cores.
    fn last_recoverable(&self) -> u64 {
        self.awaits_givers.map_or(self.files_count, |number| number - 1)
    }
}

/// Who has asked this core ([`Event::Asked`]), the oldest first.
#[derive(Default)]
struct Askers {
    for_safe: VecDeque<(FilePoint, Asker)>,
    for_durable: VecDeque<(FilePoint, Asker)>,
    /// They ask again when there is a base.
    for_base: Vec<(Asker, Durability)>,
}

/// The state of one core's file.
#[derive(Default)]
pub struct FileState {
    writer: Writer<File>,
    /// They are carried out at the end of the loop iteration.
    orders: Vec<FileOrder>,
    actions: Vec<Action>,
    /// The snapshot point at which this core began to record, 0 for the start of the node. `None` while it does not, or is
    /// to end.
    begun_at: Option<u64>,
    switches: Switches,
    /// Up to these positions the journal is safe, and durable.
    safe_position: u64,
    durable_position: u64,
    /// The batches that have reached this core's journal whole, and whose ends are not known yet.
    new_batches: Vec<(CoreId, u64)>,
    batch_ends: BatchEnds,
    askers: Askers,
    /// The writer has had an event since the positions were published.
    has_advanced: bool,
    /// What core 0 was last told about the buffer.
    is_full: bool,
    budget: RecordingBudget,
    pub(super) demand: Demand,
    /// As of the last publication.
    stats: AppendFigures,
}

/// How much the journal may record before writes wait for the disk, as values of `Journal::recorded_bytes`.
#[derive(Default)]
struct RecordingBudget {
    /// The writer has taken so much.
    taken_bytes: u64,
    /// `None` without a file.
    max_bytes: Option<u64>,
}

/// Who waits for the next write.
#[derive(Default)]
pub(super) struct Demand {
    /// Counts how often a client has begun to wait for an open batch.
    pub waits_count: u64,
    /// On a replica's core 0: the last file LSN of any core that an acknowledgement waits for.
    pub acknowledged: u64,
}

/// Notes that a flush has recorded its keys by name, in so many bytes. These start no rewrite.
pub fn note_flush_records(log: &mut WriteLog, bytes: usize) {
    if log.journal.is_for(JournalReader::File) {
        log.file.writer.add_flush_bytes(bytes as u64);
    }
}

impl WriteLog {
    /// Takes one event. Each caller knows its event, so only that arm remains of the match.
    #[inline(always)]
    pub fn step(&mut self, event: Event, inputs: Inputs<'_>) {
        let (file, journal, now_ms) = (&mut self.file, &mut self.journal, inputs.clock.monotonic_us() / 1000);
        match event {
            Event::Opened(opened) => {
                file.begun_at = Some(0);
                file.orders.push(FileOrder::Open { file: opened, position: journal.position() });
                file.report(FileReport::Opened);
            }
            Event::Begun(snapshot_point) => {
                file.begun_at = Some(snapshot_point);
                file.switches = Switches { count: 1, ..Switches::default() };
                file.orders.push(FileOrder::Begin { position: journal.position() });
                file.report(FileReport::Switched { kind: SwitchKind::Cut, number: 1 });
                // There was nothing before.
                file.report(FileReport::IsDurable(Boundary::Switch(1)));
            }
            Event::Switched(kind) => {
                file.place_batches(journal.position(), now_ms);
                file.switch(kind, journal);
                if kind != SwitchKind::Cut {
                    // The files do not lead to the data before the next one has come.
                    self.note_file_change(None);
                }
                self.journal.restart();
                self.mark_new_file(inputs.view);
            }
            Event::SlotsLeft(relocation) => file.add_boundary(Boundary::SlotsLeft(relocation), journal),
            Event::Ordered { begun_at, order } => file.take_order(begun_at, order),
            Event::Asked(asker, durability) => self.ask(asker, durability, inputs),
            Event::BaseSettled => {
                for (asker, durability) in std::mem::take(&mut file.askers.for_base) {
                    self.ask(asker, durability, inputs);
                }
                self.file.answer_askers();
            }
            Event::IterationEnded { spares_disk } => {
                file.budget.taken_bytes = journal.recorded_bytes();
                file.end_iteration(journal, spares_disk, inputs);
                file.place_batches(journal.position(), now_ms);
            }
            Event::Wrote(result) => {
                let news = file.writer.wrote(result, now_ms);
                file.conclude(news, journal.position());
            }
            Event::Synced(result) => {
                let news = file.writer.synced(result, now_ms);
                file.conclude(news, journal.position());
            }
            Event::Stopping => file.writer.begin_end(),
        }
    }

    /// Whether any output waits for records that are not written.
    #[inline]
    pub fn is_write_awaited(&self, view: &NodeView) -> bool {
        // Core 0 of a read-only replica knows better, because it sends the acknowledgements.
        let has_no_waiting_clients = self.core == CoreId::FIRST
            && view.replication.role.is_replica()
            && view.config.replica_read_only
            && !view.reads_await_disk();
        let last_awaited = if has_no_waiting_clients { self.file.demand.acknowledged } else { u64::MAX };
        self.file.batch_ends.has_pending_up_to(last_awaited) || !self.file.askers.for_safe.is_empty()
    }

    /// Offers the unwritten bytes to a faster way into the kernel: `copy` returns true if they survive a kill, and so count
    /// as written. Returns true if no reply must wait for a write now.
    pub fn copy_unwritten(&mut self, copy: impl FnOnce(&Unwritten<'_, File>) -> bool) -> bool {
        let is_all_safe = self.file.writer.copy_unwritten(copy);
        if is_all_safe {
            self.file.safe_position = self.file.writer.safe_position();
        }
        is_all_safe
    }

    /// Returns what the disk must do now. The driver must report its end, and ask again until there is nothing.
    ///
    /// `can_link`: the disk can do a write and an fsync as one operation. `may_write` can put a write off. It gets the bytes
    /// that wait, and whether anybody waits for their fsync.
    #[inline]
    pub fn next_operation(
        &mut self,
        can_link: bool,
        may_write: impl FnOnce(u64, bool) -> bool,
    ) -> Option<Operation<'_, File>> {
        let FileState { writer, askers, switches, .. } = &mut self.file;
        let written_position = writer.written_position();
        writer.next_operation(can_link, |unwritten_bytes| {
            let askers = &askers.for_durable;
            let with_file = askers.partition_point(|(point, _)| point.switch <= switches.last_recoverable());
            // Otherwise the next fsync could leave out what an asker waits for.
            may_write(unwritten_bytes, with_file > 0 && askers[with_file - 1].0.position > written_position)
        })
    }

    /// Publishes how far the file has come, and returns what the driver must do. `tail` is for the statistics.
    #[inline(always)]
    pub fn ready(&mut self, inputs: Inputs<'_>, tail: TailStatus) -> Ready {
        let has_advanced = std::mem::take(&mut self.file.has_advanced);
        if has_advanced {
            self.publish_positions(inputs, tail);
            if self.file.publish_pressure(&*self.positions) {
                self.outbox.to_wake.extend(CoreSet::first(inputs.view.active_cores));
            }
        }
        let file = &mut self.file;
        if !(file.askers.for_safe.is_empty() && file.askers.for_durable.is_empty()) {
            file.answer_askers();
        }
        while let Some(ended) = file.writer.next_ended_file() {
            file.actions.push(Action::Close(ended));
        }
        Ready { has_advanced, actions: std::mem::take(&mut file.actions) }
    }

    /// The state of the file, to read.
    #[inline]
    pub fn file(&self) -> &FileState {
        &self.file
    }

    /// Whether the journal has recorded all that may wait for the disk.
    #[inline]
    pub fn is_budget_spent(&self) -> bool {
        self.file.budget.max_bytes.is_some_and(|max_bytes| self.journal.recorded_bytes() >= max_bytes)
    }

    /// Limits what a core without a file of its own records in its next loop iteration. The limits of the mesh and the merge
    /// see records only between iterations.
    #[inline]
    pub fn renew_relay_budget(&mut self, view: &NodeView) {
        let max_bytes = self.journal.recorded_bytes()
            + transit_bytes_max(&view.config, view.allowances(), view.active_cores) as u64;
        self.file.budget.max_bytes = self.journal.has_file().then_some(max_bytes);
    }

    fn ask(&mut self, asker: Asker, durability: Durability, inputs: Inputs<'_>) {
        let (file, is_first) = (&mut self.file, self.core == CoreId::FIRST);
        let point = file.point_at(self.journal.position());
        match durability {
            // No reply may leave before the base is on the disk.
            Durability::Safe if inputs.awaits_base => file.askers.for_base.push((asker, Durability::DurableNow)),
            _ if inputs.awaits_base => file.askers.for_base.push((asker, durability)),
            // Core 0 has a file whenever there are any.
            Durability::Durable | Durability::DurableNow if !self.journal.is_for(JournalReader::File) => {
                file.actions.push(Action::Answer { asker, has_files: !is_first });
            }
            _ if inputs.view.relays_records() && self.journal.has_file() => {
                file.actions.push(Action::Relay(asker, durability));
            }
            Durability::Safe => file.askers.for_safe.push_back((point, asker)),
            Durability::Durable | Durability::DurableNow => {
                file.orders
                    .extend((durability == Durability::DurableNow).then_some(FileOrder::SyncUntil(point.position)));
                file.askers.for_durable.push_back((point, asker));
            }
        }
    }

    /// Lets all cores know which batches are safe in this core's file, and which are durable.
    #[inline(always)]
    fn publish_positions(&mut self, Inputs { view, clock, awaits_base }: Inputs<'_>, tail: TailStatus) {
        let safe = self.file.safe_point();
        let woken = self.file.batch_ends.publish_safe(&*self.positions, |point| point.is_within(safe));
        self.outbox.to_wake.extend(woken);
        self.follow_safe_position(view);

        let (file, now_ms) = (&mut self.file, clock.monotonic_us() / 1000);
        let waited_ms = file.batch_ends.waiting_since_ms().map(|since_ms| now_ms.saturating_sub(since_ms));
        // On a replica, no reads wait but the acknowledgements. They must not pass a switch of files at once.
        let is_delayed = file.writer.is_delayed() && !view.replication.role.is_replica();
        let is_slow = waited_ms.is_some_and(|waited_ms| waited_ms >= SLOW_MS || is_delayed);
        self.outbox.to_wake.extend(self.positions.publish_slow(is_slow));
        file.stats = AppendFigures { tail, ..file.writer.figures() };
        file.stats.is_stalled |= waited_ms >= Some(STALL_MS);

        if file.begun_at.is_some() && file.switches.last_required <= file.switches.last_recoverable() {
            file.batch_ends.publish_durable(&*self.positions, file.durable_position);
        }
        if self.core == CoreId::FIRST {
            let has_base = view.records_in_files() && !view.disk.loading && !awaits_base;
            self.positions.publish_has_files(has_base && file.begun_at.is_some());
        }
    }
}

impl FileState {
    /// Whether events wait for the end of a loop iteration.
    #[inline]
    pub fn has_work(&self) -> bool {
        !(self.orders.is_empty() && self.actions.is_empty() && self.new_batches.is_empty())
    }

    /// Whether anything has been recorded in the core's `journal`, or a batch has ended, since the end of the last loop iteration.
    #[inline]
    pub fn has_new_records(&self, journal: &Journal) -> bool {
        !(journal.is_empty() && journal.recorded_bytes() == self.budget.taken_bytes && self.new_batches.is_empty())
    }

    /// Whether the passing of time matters no sooner than at the next tick: no batch waits, and the disk has nothing to do.
    #[inline]
    pub fn may_rest(&self) -> bool {
        self.writer.is_idle() && !self.has_work() && !self.batch_ends.has_pending_up_to(u64::MAX)
    }

    /// Whether the core records for its own file, and has not been told to end.
    pub fn is_recording(&self) -> bool {
        self.begun_at.is_some()
    }

    /// The state of the writes and fsyncs.
    pub fn writer(&self) -> &Writer<File> {
        &self.writer
    }

    /// What core 0 needs to decide about a rewrite.
    pub fn size(&self) -> FileSize {
        let AppendFigures { size_bytes, base_bytes, .. } = self.stats;
        FileSize { size_bytes, base_bytes, flush_bytes: self.writer.flush_bytes() }
    }

    /// The statistics of the file, as of the last published positions.
    #[inline]
    pub fn stats(&self) -> &AppendFigures {
        &self.stats
    }

    /// Since when a batch or an operation waits for the disk, in monotonic milliseconds.
    pub fn waiting_since_ms(&self) -> Option<u64> {
        self.writer.blocked_since_ms().into_iter().chain(self.batch_ends.waiting_since_ms()).min()
    }

    /// Counts how often a client has begun to wait for an open batch.
    pub fn waits_count(&self) -> u64 {
        self.demand.waits_count
    }

    /// Notes that the journal has the whole batch of `core` with this file LSN.
    pub(super) fn add_batch(&mut self, core: CoreId, lsn: u64) {
        self.new_batches.push((core, lsn));
    }

    /// The point of the data as they are now. `position` is the journal's.
    fn point_at(&self, position: u64) -> FilePoint {
        FilePoint { switch: self.switches.last_required, position }
    }

    /// Replies to the writes up to this point may leave.
    fn safe_point(&self) -> FilePoint {
        if self.begun_at.is_none() && self.orders.is_empty() && !self.writer.is_open() {
            return FilePoint { switch: u64::MAX, position: u64::MAX };
        }
        let switch = match self.writer.policy() {
            AppendFsync::Always => self.switches.last_recoverable(),
            AppendFsync::EverySecond | AppendFsync::No => self.switches.files_count,
        };
        FilePoint { switch, position: self.safe_position }
    }

    /// A start after a power loss finds the writes up to this point.
    fn durable_point(&self) -> FilePoint {
        FilePoint { switch: self.switches.last_recoverable(), position: self.durable_position }
    }

    #[inline]
    fn place_batches(&mut self, position: u64, now_ms: u64) {
        let end = self.point_at(position);
        self.new_batches.iter().for_each(|(core, lsn)| self.batch_ends.add(*core, *lsn, end, now_ms));
        self.new_batches.clear();
    }

    /// Lets the gates of all cores know whether writes must wait for this core's file. Returns true if it has caught up.
    #[inline]
    fn publish_pressure(&mut self, positions: &dyn SharedPositions) -> bool {
        let free_bytes = self.begun_at.map(|_| self.writer.free_bytes());
        self.budget.max_bytes = free_bytes.map(|free_bytes| self.budget.taken_bytes + free_bytes);
        positions.publish_behind(free_bytes.is_some_and(|bytes| bytes == 0 || self.stats.is_stalled))
    }

    fn answer_askers(&mut self) {
        let (durable, safe) = (self.durable_point(), self.safe_point());
        for (askers, reached) in [(&mut self.askers.for_durable, durable), (&mut self.askers.for_safe, safe)] {
            while let Some((_, asker)) = askers.pop_front_if(|(point, _)| point.is_within(reached)) {
                self.actions.push(Action::Answer { asker, has_files: true });
            }
        }
    }

    fn report(&mut self, report: FileReport) {
        self.actions.push(Action::Report(report));
    }

    /// An order comes too late if it is for a recording that began at another snapshot point.
    fn take_order(&mut self, begun_at: u64, order: FileOrder) {
        match order {
            FileOrder::File { file, .. } if self.begun_at != Some(begun_at) => {
                self.actions.push(Action::Close(file.file))
            }
            _ if self.begun_at != Some(begun_at) => {}
            order => {
                self.begun_at.take_if(|_| matches!(order, FileOrder::End));
                self.orders.push(order);
            }
        }
    }

    fn switch(&mut self, kind: SwitchKind, journal: &mut impl Source) {
        self.switches.count += 1;
        let number = self.switches.count;
        if kind != SwitchKind::Cut {
            self.switches.last_required = number;
        }
        self.add_boundary(Boundary::Switch(number), journal);
        self.report(FileReport::Switched { kind, number });
    }

    /// Lets core 0 be told when the records that the journal has now are written, and when they are durable.
    fn add_boundary(&mut self, boundary: Boundary, journal: &mut impl Source) {
        let last = journal.take_slices().collect();
        self.orders.push(FileOrder::Boundary { boundary, last, position: journal.position() });
    }

    /// Carries out the orders, and gives the writer what the journal has recorded.
    #[inline(always)]
    fn end_iteration(&mut self, journal: &mut impl Source, spares_disk: bool, Inputs { view, clock, .. }: Inputs<'_>) {
        let config = &view.config;
        let budget = Budget::new(view.allowances(), view.writers_count().min(view.owners.cores_count()));
        let conditions = Conditions { spares_disk, is_member: view.cluster.sync != SyncRole::Off, budget };
        if !self.orders.is_empty() {
            self.carry_out_orders(journal, conditions, clock, config);
        }
        let news = self.writer.turn_ends(journal, clock, config, conditions);
        self.conclude(news, journal.position());
    }

    #[cold]
    fn carry_out_orders(&mut self, journal: &mut impl Source, conditions: Conditions, clock: &Clock, config: &Config) {
        for order in std::mem::take(&mut self.orders) {
            match order {
                FileOrder::Open { file, position } => self.writer.open(*file, position),
                FileOrder::Begin { position } => self.writer.begin(position),
                FileOrder::File { file, succession } => {
                    if let Succession::Overlaps { awaits_givers: true, .. } = succession {
                        self.switches.awaits_givers.get_or_insert(self.switches.files_count + 1);
                    }
                    self.writer.take_file(*file, succession);
                    self.switches.files_count += 1;
                }
                FileOrder::GoBack => {
                    self.writer.go_back();
                    self.switches.files_count += 1;
                }
                FileOrder::End => {
                    let news =
                        self.writer.turn_ends(journal, clock, config, Conditions { spares_disk: false, ..conditions });
                    self.conclude(news, journal.position());
                    self.close();
                }
                FileOrder::GiversAreDurable => {
                    self.writer.on_givers_durable();
                    self.switches.awaits_givers = None;
                }
                FileOrder::Boundary { boundary, last, position } => {
                    self.writer.add_boundary(boundary, last, position, clock, config);
                }
                FileOrder::SyncUntil(position) => self.writer.sync_until(position),
                FileOrder::Rebased { base_bytes, first } => self.writer.rebased(base_bytes, first),
            }
        }
    }

    /// Nothing more is recorded, so nobody waits for another file, an fsync or a base.
    fn close(&mut self) {
        // Before any reply leaves: what it leads to must not be recorded.
        self.actions.insert(0, Action::StopRecording);
        self.answer_askers();
        self.writer.close();
        self.switches.files_count = self.switches.count;
        self.switches.awaits_givers = None;
        let Askers { for_durable, for_base, .. } = &mut self.askers;
        let askers = for_base.drain(..).map(|(asker, _)| asker).chain(for_durable.drain(..).map(|(_, asker)| asker));
        self.actions.extend(askers.map(|asker| Action::Answer { asker, has_files: false }));
    }

    /// Draws the conclusions from what the writer has done. `position` is the journal's.
    fn conclude(&mut self, news: News, position: u64) {
        self.has_advanced = true;
        if let Some((event, duration_ns)) = news.latency {
            self.actions.push(Action::Took { event, duration_ns });
        }
        if news.failure_changed {
            self.report(FileReport::Failure(self.writer.failure().map(str::to_owned)));
        }
        if news.has_doubts {
            self.report(FileReport::HasDoubts);
        }
        if self.is_full != self.writer.is_full() {
            self.is_full = !self.is_full;
            self.report(FileReport::IsFull(self.is_full));
        }
        self.durable_position = self.writer.durable_position();
        if !self.writer.withholds_replies() {
            self.safe_position = self.writer.safe_position();
        }
        while let Some(report) = self.writer.next_report() {
            self.report(report);
        }
        if self.writer.has_closed() {
            // Everything has been done that could be, so nobody waits for the disk any more.
            self.is_full = false;
            (self.safe_position, self.durable_position) = (position, position);
            self.report(FileReport::Closed);
        }
    }
}
