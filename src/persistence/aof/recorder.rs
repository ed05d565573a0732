//! One core's part in the append-only files, as a state machine: events in, actions out.
//!
//! After each event the caller begins the [`Recorder::next_operation`] on the disk, and carries out every
//! [`Recorder::next_action`].
//!
//! The recorder says when a [`Place`] of the journal is *safe*, so that replies to its writes may leave: when it is written to
//! the file, or copied to its tail. With `appendfsync always`, and beyond `aof-max-unsynced-ms`, it must be durable.
//!
//! After a flush, and after slots have come from another core, replies also wait for the next file. Until that has come,
//! a start would not find the data as they are now.

use std::collections::VecDeque;

pub use super::backlog::Unwritten;
pub use super::orders::Asker;
pub use super::writer::{Conditions, Operation, Source};

use super::books::AppendFigures;
use super::orders::{AppendFile, Boundary, FileReport, Order, Succession, SwitchKind};
use super::writer::{News, Writer};
use crate::base::clock::Clock;
use crate::config::Config;

/// What the caller must do. `F` is a file.
#[derive(Debug)]
pub enum Action<F> {
    /// Close this file, which may wait for the disk.
    Close(F),
    /// Tell the asker that its writes are durable, or that there are no files any more.
    Tell { asker: Asker, is_durable: bool },
    /// Tell core 0.
    Report(FileReport),
    /// The journal must record nothing more for the file.
    StopRecording,
    /// An operation has taken so long, for the latency monitor.
    Took { event: &'static str, duration_ns: u64 },
}

/// What the files must have come to, so that a start finds the data as they were at some moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Place {
    /// The switch whose file must have come.
    switch: u64,
    pub position: u64,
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

/// One core's state. `F` is a file.
pub struct Recorder<F> {
    writer: Writer<F>,
    /// They are carried out at the end of the turn.
    orders: Vec<Order<F>>,
    actions: VecDeque<Action<F>>,
    /// The cut at which this core began to record, 0 for the start of the node. `None` while it does not, or is to end.
    begun_at: Option<u64>,
    switches: Switches,
    /// Sorted by the positions that they wait for.
    askers: VecDeque<(u64, Asker)>,
    /// Those that first wait for the next file.
    awaiting_file: Vec<(Place, Asker)>,
    /// What core 0 was last told about the buffer.
    is_full: bool,
    released_position: u64,
    durable_position: u64,
    /// The node may be a member of an in-sync set. A start takes its files for whole, so nothing is released that a failing
    /// disk has refused.
    pub is_member: bool,
}

impl<F> Default for Recorder<F> {
    fn default() -> Self {
        Recorder {
            writer: Writer::new(),
            orders: Vec::new(),
            actions: VecDeque::new(),
            begun_at: None,
            switches: Switches::default(),
            askers: VecDeque::new(),
            awaiting_file: Vec::new(),
            is_full: false,
            released_position: 0,
            is_member: false,
            durable_position: 0,
        }
    }
}

impl<F> Recorder<F> {
    // ---- files -------------------------------------------------------------------------------------------------------

    /// Data have been loaded. What the core records from this position on belongs in this file.
    pub fn open(&mut self, file: Box<AppendFile<F>>, position: u64) {
        self.begun_at = Some(0);
        self.orders.push(Order::Open { file, position });
        self.report(FileReport::Opened);
    }

    /// The core records from this position on, which is the cut of this number. Its file comes later.
    pub fn begin(&mut self, cut: u64, position: u64) {
        self.begun_at = Some(cut);
        self.switches = Switches { count: 1, ..Switches::default() };
        self.orders.push(Order::Begin { position });
        self.report(FileReport::Switched { kind: SwitchKind::Cut, number: 1 });
        // There was nothing before.
        self.report(FileReport::IsDurable(Boundary::Switch(1)));
    }

    /// Takes an order of core 0. It comes too late if it is for a recording that began at another cut.
    pub fn take_order(&mut self, begun_at: u64, order: Order<F>) {
        if self.begun_at != Some(begun_at) {
            if let Order::File { file, .. } = order {
                self.actions.push_back(Action::Close(file.file));
            }
            return;
        }
        if matches!(order, Order::End) {
            self.begun_at = None;
        }
        self.orders.push(order);
    }

    /// Ends the file with what the journal has now. What follows waits in memory for the next file.
    pub fn switch(&mut self, kind: SwitchKind, journal: &mut impl Source) {
        self.switches.count += 1;
        let number = self.switches.count;
        if kind != SwitchKind::Cut {
            self.switches.last_required = number;
        }
        self.add_boundary(Boundary::Switch(number), journal);
        self.report(FileReport::Switched { kind, number });
    }

    /// Tells core 0 when the records that the journal has now are written, and when they are durable.
    pub fn add_boundary(&mut self, boundary: Boundary, journal: &mut impl Source) {
        let last = journal.take_slices().collect();
        self.orders.push(Order::Boundary { boundary, last, position: journal.position() });
    }

    /// Makes the journal durable up to this position at once, whatever `appendfsync` says.
    pub fn sync_until(&mut self, position: u64) {
        self.orders.push(Order::SyncUntil(position));
    }

    /// The node ends. Everything is to become durable now, whatever `appendfsync` says.
    pub fn begin_end(&mut self) {
        self.writer.begin_end();
    }

    // ---- who waits ---------------------------------------------------------------------------------------------------

    /// The place of the data as they are now. `position` is the journal's.
    pub fn place(&self, position: u64) -> Place {
        Place { switch: self.switches.last_required, position }
    }

    /// Whether replies to the writes up to this place may leave.
    pub fn is_safe(&self, place: Place) -> bool {
        let has_no_file = self.begun_at.is_none() && self.orders.is_empty() && !self.writer.is_open();
        let is_always = self.writer.releases_only_durable();
        let last_switch = if is_always { self.switches.last_recoverable() } else { self.switches.files_count };
        has_no_file || place.switch <= last_switch && place.position <= self.released_position
    }

    /// Whether a new place must wait for more than a write: for another file, or for a disk that is behind.
    pub fn is_delayed(&self) -> bool {
        self.writer.is_delayed()
    }

    /// How many more bytes the journal may record within the budget.
    pub fn free_bytes(&self) -> u64 {
        self.writer.free_bytes()
    }

    /// When the oldest operation began that writes must wait for, in monotonic milliseconds.
    pub fn blocked_since_ms(&self) -> Option<u64> {
        self.writer.blocked_since_ms()
    }

    /// Tells the asker when an fsync has covered the journal up to `position`.
    pub fn ask(&mut self, position: u64, asker: Asker) {
        match self.requires_next_file() {
            true => self.awaiting_file.push((self.place(position), asker)),
            false => self.tell_when_synced(position, asker),
        }
    }

    // ---- events ------------------------------------------------------------------------------------------------------

    /// A turn ends: carries out the orders, and takes what the journal has recorded.
    pub fn turn_ends(&mut self, journal: &mut impl Source, clock: &Clock, config: &Config, node: Conditions) {
        for order in std::mem::take(&mut self.orders) {
            match order {
                Order::Open { file, position } => self.writer.open(*file, position),
                Order::Begin { position } => self.writer.begin(position),
                Order::File { file, succession } => {
                    if let Succession::Overlaps { awaits_givers: true, .. } = succession {
                        self.switches.awaits_givers.get_or_insert(self.switches.files_count + 1);
                    }
                    self.writer.take_file(*file, succession);
                    self.file_came();
                }
                Order::GoBack => {
                    self.writer.go_back();
                    self.file_came();
                }
                Order::End => {
                    // Before any reply leaves: what it leads to must not be recorded.
                    self.actions.push_front(Action::StopRecording);
                    let news = self.writer.turn_ends(journal, clock, config, Conditions { spares_disk: false, ..node });
                    self.conclude(news, journal.position());
                    self.close();
                }
                Order::GiversAreDurable => {
                    self.writer.on_givers_durable();
                    self.switches.awaits_givers = None;
                    self.resume_askers();
                }
                Order::Boundary { boundary, last, position } => {
                    self.writer.add_boundary(boundary, last, position, clock, config);
                }
                Order::SyncUntil(position) => self.writer.sync_until(position),
                Order::Rebased { base_bytes, first } => self.writer.rebased(base_bytes, first),
            }
        }
        let news = self.writer.turn_ends(journal, clock, config, node);
        self.conclude(news, journal.position());
    }

    /// The write under way has ended. `result` is a number of bytes, or a negated error number.
    pub fn wrote(&mut self, result: i32, journal: &impl Source, clock: &Clock) {
        let news = self.writer.wrote(result, clock.monotonic_us() / 1000);
        self.conclude(news, journal.position());
    }

    /// The fsync under way has ended. `result` is 0, or a negated error number.
    pub fn synced(&mut self, result: i32, journal: &impl Source, clock: &Clock) {
        let news = self.writer.synced(result, clock.monotonic_us() / 1000);
        self.conclude(news, journal.position());
    }

    // ---- what follows ------------------------------------------------------------------------------------------------

    /// Returns what the disk must do now. The caller must report its end, and ask again until there is nothing.
    /// `can_link`: the disk can do a write and an fsync as one operation. `may_write` is asked before a write, with the bytes
    /// that wait, and whether anybody waits for their fsync.
    pub fn next_operation(
        &mut self,
        can_link: bool,
        may_write: impl FnOnce(u64, bool) -> bool,
    ) -> Option<Operation<'_, F>> {
        // Otherwise the next fsync could leave out what an asker waits for.
        let is_asked = self.askers.back().is_some_and(|(position, _)| *position > self.writer.written_position());
        self.writer.next_operation(can_link, |unwritten_bytes| may_write(unwritten_bytes, is_asked))
    }

    /// Offers the unwritten bytes to the tail: `copy` returns true if they survive a kill. Returns true if no reply must wait
    /// for a write now.
    pub fn copy_unwritten(&mut self, copy: impl FnOnce(&Unwritten<'_, F>) -> bool) -> bool {
        let is_released = self.writer.copy_unwritten(copy);
        if is_released {
            self.released_position = self.writer.released_position();
        }
        is_released
    }

    /// Whether an fsync has covered all that was recorded.
    pub fn is_all_durable(&self) -> bool {
        self.writer.is_all_durable()
    }

    pub fn next_action(&mut self) -> Option<Action<F>> {
        self.actions.pop_front().or_else(|| self.writer.next_ended_file().map(Action::Close))
    }

    /// Whether orders or actions wait for the end of a turn.
    #[inline]
    pub fn has_orders(&self) -> bool {
        !(self.orders.is_empty() && self.actions.is_empty())
    }

    /// Whether the end of the node must wait: an operation is under way, or is still to be tried.
    pub fn delays_end(&self) -> bool {
        self.writer.has_more_to_do()
    }

    /// The position of the journal up to which an fsync has covered everything. `None` while a start would not find the records
    /// up to there.
    pub fn recoverable_position(&self) -> Option<u64> {
        (self.begun_at.is_some() && !self.requires_next_file()).then_some(self.durable_position)
    }

    /// Whether the core records for a file, and has not been told to end.
    pub fn is_recording(&self) -> bool {
        self.begun_at.is_some()
    }

    /// The system's reason why nothing can be written.
    pub fn failure(&self) -> Option<&str> {
        self.writer.failure()
    }

    pub fn figures(&self) -> AppendFigures {
        self.writer.figures()
    }

    #[inline]
    fn requires_next_file(&self) -> bool {
        self.switches.last_required > self.switches.last_recoverable()
    }

    fn report(&mut self, report: FileReport) {
        self.actions.push_back(Action::Report(report));
    }

    fn tell_when_synced(&mut self, position: u64, asker: Asker) {
        if position <= self.durable_position {
            return self.actions.push_back(Action::Tell { asker, is_durable: true });
        }
        let place = self.askers.partition_point(|(other, _)| *other <= position);
        self.askers.insert(place, (position, asker));
    }

    /// The next of the files that bytes wait for has come.
    fn file_came(&mut self) {
        self.switches.files_count += 1;
        self.resume_askers();
    }

    /// Lets the askers whose file has come wait for its fsync.
    fn resume_askers(&mut self) {
        let last_switch = self.switches.last_recoverable();
        let due: Vec<_> = self.awaiting_file.extract_if(.., |(place, _)| place.switch <= last_switch).collect();
        due.into_iter().for_each(|(place, asker)| self.tell_when_synced(place.position, asker));
    }

    /// Nothing more is recorded, so nobody waits for another file.
    fn close(&mut self) {
        self.writer.close();
        self.switches.files_count = self.switches.count;
        self.switches.awaits_givers = None;
        self.actions.extend(self.awaiting_file.drain(..).map(|(_, asker)| Action::Tell { asker, is_durable: false }));
        self.actions.extend(self.askers.drain(..).map(|(_, asker)| Action::Tell { asker, is_durable: false }));
    }

    /// Draws the conclusions from what the writer has done. `position` is the journal's.
    fn conclude(&mut self, news: News, position: u64) {
        if let Some((event, duration_ns)) = news.latency {
            self.actions.push_back(Action::Took { event, duration_ns });
        }
        if news.failure_changed {
            self.report(FileReport::Failure(self.failure().map(str::to_owned)));
        }
        if news.has_doubts {
            self.report(FileReport::HasDoubts);
        }
        if self.is_full != self.writer.is_full() {
            self.is_full = !self.is_full;
            self.report(FileReport::IsFull(self.is_full));
        }
        let is_refused = self.is_member && self.failure().is_some();
        let released_position = if is_refused { self.released_position } else { self.writer.released_position() };
        self.release(self.writer.durable_position(), released_position);
        while let Some(report) = self.writer.next_report() {
            self.report(report);
        }
        if self.writer.has_closed() {
            // Everything has been done that could be, so nobody waits for the disk any more.
            self.is_full = false;
            self.release(position, position);
            self.report(FileReport::Closed);
        }
    }

    fn release(&mut self, durable_position: u64, released_position: u64) {
        (self.durable_position, self.released_position) = (durable_position, released_position);
        while let Some((_, asker)) = self.askers.pop_front_if(|(wanted, _)| *wanted <= durable_position) {
            self.actions.push_back(Action::Tell { asker, is_durable: true });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::core_id::CoreId;
    use crate::persistence::aof::budget::Budget;

    /// A journal that has recorded nothing.
    struct Empty;

    impl Source for Empty {
        fn skip_position(&mut self) {}

        fn is_empty(&self) -> bool {
            true
        }

        fn position(&self) -> u64 {
            0
        }

        fn take_slices(&mut self) -> impl Iterator<Item = bytes::Bytes> {
            std::iter::empty()
        }
    }

    #[test]
    fn a_flush_is_durable_only_if_its_file_has_come() {
        let file = || Box::new(AppendFile { sequence: 1, ..AppendFile::<()>::default() });
        let node = Conditions { spares_disk: false, budget: Budget::new(0, 1) };
        for (order, is_expected) in
            [(Order::File { file: file(), succession: Succession::Replaces }, true), (Order::End, false)]
        {
            let mut recorder = Recorder::<()>::default();
            let end_turn = |recorder: &mut Recorder<()>| -> Vec<bool> {
                recorder.turn_ends(&mut Empty, &Clock::at(0, 0), &Config::default(), node);
                let told = |action| if let Action::Tell { is_durable, .. } = action { Some(is_durable) } else { None };
                std::iter::from_fn(|| recorder.next_action()).filter_map(told).collect()
            };
            recorder.open(file(), 0);
            recorder.switch(SwitchKind::Flush, &mut Empty);
            recorder.ask(0, Asker { core: CoreId::FIRST, ticket: 0 });
            assert!(end_turn(&mut recorder).is_empty());
            recorder.take_order(0, order);
            assert_eq!(end_turn(&mut recorder), [is_expected]);
        }
    }
}
