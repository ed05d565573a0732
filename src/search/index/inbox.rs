//! Orders the deliveries of all cores, so that the backlogs of the indexes pass through the state of one moment: that of a *cut*.
//!
//! ```text
//! core 0      sends the cut to the cores whose seals are gone. It has one place in the order on all of them
//! each core   delivers its changes up to there, and says so
//! core 0      holds later deliveries back, until the backlogs have all earlier ones and the stops of the queries
//! ```
//!
//! A core that was not asked may have run half of a transaction meanwhile. So its seal is checked again when all cores are
//! past the place of the cut. If it is gone, the next cut asks all cores.

use std::collections::{BTreeMap, VecDeque};

use super::delivery::{Delivery, Pins, Receipt};
use super::due::DueQueue;
use crate::base::core_id::{CoreId, CoreSet};
use crate::base::immutable::{Immutable, Observer};

/// What is known of one core.
#[derive(Debug, Default)]
struct Source {
    received_number: u64,
    routed_number: u64,
    /// That of the last cut which it was asked for.
    seal: Option<Observer<()>>,
    /// As in its last `News::Built`, and its last `Passed`.
    built_below: u64,
    unwalked: Vec<(u64, f64)>,
}

/// The cut that is under way.
#[derive(Debug)]
struct Running {
    awaited: CoreSet,
    unasked: CoreSet,
    /// The cores that were not asked have run all that comes before it.
    is_settled: bool,
    is_exact: bool,
}

/// The deliveries that the backlogs do not have yet.
#[derive(Debug, Default)]
pub struct Inbox {
    pub(super) due: DueQueue,
    /// Those behind the running cut.
    held: VecDeque<(CoreId, Immutable<Delivery>)>,
    sources: BTreeMap<CoreId, Source>,
    last_cut: u64,
    running: Option<Running>,
    /// The indexes and their backlogs have exactly the changes before the last cut.
    is_at_cut: bool,
    pins: Vec<(u64, Observer<()>)>,
    /// Something has happened that a query may wait for.
    pub has_news: bool,
    /// A delivery has come since the last look.
    pub(super) has_received: bool,
}

impl Inbox {
    /// Takes the next delivery of a core, or ignores one that it has had.
    pub fn receive(&mut self, from: CoreId, delivery: Immutable<Delivery>) {
        let source = self.sources.entry(from).or_default();
        if delivery.number <= source.received_number {
            return;
        }
        source.received_number = delivery.number;
        self.has_received = true;
        if let Some(running) = &mut self.running {
            if !running.awaited.contains(from) {
                return self.held.push_back((from, delivery));
            }
            if let Some(passed) = delivery.passed.as_ref().filter(|passed| passed.number == self.last_cut) {
                running.awaited.remove(from);
                running.is_exact &= passed.is_exact;
                source.unwalked.clone_from(&passed.unwalked);
            }
        }
        self.due.push(from, delivery);
    }

    /// Repeats the last receipt for a core, which may be on its way.
    pub fn last_receipt(&self, core: CoreId) -> Receipt {
        Receipt { number: self.sources.get(&core).map_or(0, |source| source.routed_number) }
    }

    /// Whether a cut is under way.
    pub fn is_cutting(&self) -> bool {
        self.running.is_some()
    }

    /// Whether the cut with this number waits for [`Inbox::settle`].
    pub fn is_unsettled(&self, number: u64) -> bool {
        number == self.last_cut && self.running.as_ref().is_some_and(|running| !running.is_settled)
    }

    /// Notes that all cores are past the place of the cut with this number.
    pub fn settle(&mut self, number: u64) {
        self.running.iter_mut().for_each(|running| running.is_settled |= number == self.last_cut);
    }

    /// Ends the running cut if the backlogs have all that comes before it. Claims must be served before they get more.
    pub fn end_cut(&mut self) -> bool {
        let is_complete = self.due.is_empty() && self.is_answered();
        let Some(running) = self.running.take_if(|_| is_complete) else { return false };
        self.release_held();
        self.has_news = true;
        self.is_at_cut = running.is_exact && self.changed(running.unasked).is_empty();
        if !self.is_at_cut {
            self.distrust();
        }
        true
    }

    /// Gives up the running cut, and makes the next view wait for one of all cores.
    pub fn distrust(&mut self) {
        self.running = None;
        self.is_at_cut = false;
        self.has_news = true;
        self.release_held();
        self.due.hurry();
        self.sources.values_mut().for_each(|source| source.seal = None);
    }

    /// Whether a delivery can be routed, or a cut ended.
    pub fn has_work(&self) -> bool {
        self.due.is_ready() || self.is_answered()
    }

    /// How many changes the core of the next delivery had left.
    pub fn next_backlog(&self) -> usize {
        self.due.next_backlog()
    }

    /// The index in `due` of the delivery whose next news must be routed now.
    pub(super) fn choose(&mut self) -> Option<usize> {
        if self.is_answered() {
            self.due.hurry();
        }
        self.due.choose().inspect(|_| self.is_at_cut = false)
    }

    /// Removes a delivery that has been routed. Returns its core, and the receipt for that.
    pub(super) fn end(&mut self, index: usize) -> (CoreId, Receipt) {
        let due = self.due.remove(index);
        let number = due.delivery.number;
        self.sources.entry(due.from).or_default().routed_number = number;
        (due.from, Receipt { number })
    }

    pub(super) fn last_cut(&self) -> u64 {
        self.last_cut
    }

    pub(super) fn is_at_cut(&self) -> bool {
        self.is_at_cut
    }

    /// Those of these cores that may have changed a document since the last cut.
    pub(super) fn changed(&self, cores: CoreSet) -> CoreSet {
        let seal_of = |core: &CoreId| self.sources.get(core)?.seal.as_ref();
        cores.iter().filter(|core| seal_of(core).is_none_or(Observer::is_freed)).collect()
    }

    /// Begins a cut, and returns the pins of the earlier ones. Each of the `asked` cores must get a [seal](Inbox::seal).
    pub(super) fn begin_cut(&mut self, asked: CoreSet, unasked: CoreSet) -> Pins {
        assert!(self.running.is_none(), "one cut is under way at a time");
        self.last_cut += 1;
        self.is_at_cut = false;
        self.running = Some(Running { awaited: asked, unasked, is_settled: unasked.is_empty(), is_exact: true });
        self.pins.retain(|(_, pin)| !pin.is_freed());
        self.pins.iter().cloned().collect()
    }

    pub(super) fn seal(&mut self, core: CoreId) -> Immutable<()> {
        let seal = Immutable::new(());
        self.sources.entry(core).or_default().seal = Some(seal.observer());
        seal
    }

    /// While the result lasts, the cores keep the values that keys had at the last cut.
    pub(super) fn pin(&mut self) -> Immutable<()> {
        let known = self.pins.pop_if(|(number, _)| *number == self.last_cut);
        let pin = known.and_then(|(_, pin)| pin.handle()).unwrap_or_default();
        self.pins.push((self.last_cut, pin.observer()));
        pin
    }

    pub(super) fn note_built(&mut self, core: CoreId, below: u64) {
        self.sources.entry(core).or_default().built_below = below;
        self.has_news = true;
    }

    pub(super) fn forget_built(&mut self) {
        self.sources.values_mut().for_each(|source| source.built_below = 0);
    }

    /// The first revision whose indexes may lack keys of these cores.
    pub(super) fn built_below(&self, cores: CoreSet) -> u64 {
        cores.iter().map(|core| self.sources.get(&core).map_or(0, |source| source.built_below)).min().unwrap_or(0)
    }

    /// Those of these cores whose keys an index of this revision may lack.
    pub(super) fn unbuilt(&self, cores: CoreSet, revision: u64) -> CoreSet {
        cores.iter().filter(|core| self.sources.get(core).is_none_or(|source| source.built_below <= revision)).collect()
    }

    /// The share of the slots that the slowest core had still to go through for this revision at its last cut, 0 to 1.
    pub(super) fn unwalked_share(&self, cores: CoreSet, revision: u64) -> f64 {
        let build_of = |core| self.sources.get(&core)?.unwalked.iter().rfind(|(first, _)| *first <= revision);
        let shares = self.unbuilt(cores, revision).iter().map(|core| build_of(core).map_or(1.0, |(_, share)| *share));
        shares.fold(0.0, f64::max)
    }

    fn release_held(&mut self) {
        self.held.drain(..).for_each(|(from, delivery)| self.due.push(from, delivery));
    }

    fn is_answered(&self) -> bool {
        self.running.as_ref().is_some_and(|running| running.awaited.is_empty() && running.is_settled)
    }
}
