//! What the engine and the driver do for the indexes of one node, in single steps.

use std::collections::{BTreeMap, VecDeque};

use super::documents::{Hash, Keys, key_of, slot_of};
use crate::base::clock::UnixMillis;
use crate::base::core_id::{CoreId, CoreSet};
use crate::base::immutable::Immutable;
use crate::base::slot::{Slot, SlotSet};
use crate::search::catalog::Definitions;
use crate::search::delta::Delta;
use crate::search::document::Document;
use crate::search::index::{IndexTask, Indexes, Moment, SlotView};
use crate::search::scan::Holdings;

pub struct Core {
    pub keys: Keys,
    pub delta: Delta,
    pub view: SlotView,
    /// It is the only core of its node.
    has_all: bool,
    /// The first core of a node has those of all workers.
    tasks: VecDeque<IndexTask>,
}

/// The indexes of a node, and its cores.
pub struct Node<'a> {
    pub indexes: &'a mut Indexes,
    pub cores: &'a mut [Core],
}

impl Core {
    pub fn new(served: SlotSet, has_all: bool, now: UnixMillis) -> Core {
        let view = SlotView { served, ..SlotView::default() };
        Core {
            keys: Keys { hashes: BTreeMap::new(), now },
            delta: Delta::default(),
            view,
            has_all,
            tasks: VecDeque::new(),
        }
    }

    pub fn put(&mut self, id: usize, hash: Option<Hash>) {
        let (key, slot) = (key_of(id), slot_of(id));
        if let Some(old) = self.keys.hashes.remove(&(slot, id))
            && self.delta.before_change(&key, slot)
        {
            self.delta.save(&key, slot, Box::new(old));
        }
        if hash.is_some() && self.delta.lacks_change(&key) {
            self.delta.after_change(&key, slot);
        }
        self.keys.hashes.extend(hash.map(|hash| ((slot, id), hash)));
    }

    pub fn drop_slot(&mut self, slot: Slot) {
        if self.keys.hashes.extract_if(.., |(other, _), _| *other == slot).count() > 0 {
            self.delta.drop_slots(&SlotSet::from_iter([slot]));
        }
    }
}

impl Holdings for Core {
    fn has(&self, slot: Slot) -> bool {
        self.has_all || self.view.served.contains(slot)
    }

    fn read_at(&self, moment: &Moment, key: &[u8], slot: Slot, visit: &mut dyn FnMut(&dyn Document, bool)) -> bool {
        self.delta.read_at(moment, (key, slot), &self.keys, visit)
    }
}

impl Node<'_> {
    pub fn follow(&mut self, definitions: &Immutable<Definitions>) {
        self.indexes.set_cores(CoreSet::first(self.cores.len()));
        // Batches have about a dozen documents.
        self.indexes.configure_workers(self.cores.len(), (self.cores.len() + 1) << 14);
        self.indexes.follow(definitions);
        self.cores.iter_mut().for_each(|core| core.delta.follow(definitions));
    }

    pub fn cut(&mut self, versions_bytes_max: usize) {
        for (core, cut) in self.indexes.begin_cut(self.cores[0].keys.now, versions_bytes_max, Vec::new()) {
            let Core { keys, delta, .. } = &mut self.cores[core.index()];
            self.indexes.inbox.settle(cut.number);
            delta.pass(cut, true, keys);
        }
    }

    /// Lets one core deliver, and takes a step of routing, and of a backlog or a worker. Returns false if nothing was possible.
    pub fn index_some(&mut self, core: usize) -> bool {
        let Core { keys, delta, .. } = &mut self.cores[core];
        let can_deliver = delta.can_deliver();
        if can_deliver && let Some(delivery) = delta.deliver(keys) {
            self.indexes.inbox.receive(CoreId::new(core), delivery);
        }
        let has_applied = self.indexes.route_some() | self.indexes.index_some(keys.now) || self.work_some();
        self.indexes.receipts.drain(..).for_each(|(to, receipt)| self.cores[to.index()].delta.confirm(receipt));
        can_deliver || has_applied
    }

    /// Takes a step of the next task, or ends the lingering. Returns false if there is neither.
    pub fn work_some(&mut self) -> bool {
        let tasks = &mut self.cores[0].tasks;
        tasks.extend(self.indexes.take_tasks());
        let Some(mut task) = tasks.pop_front() else {
            return self.indexes.is_lingering().then(|| self.indexes.end_lingering()).is_some();
        };
        if task.step() {
            self.indexes.end_task(task)
        } else {
            tasks.push_back(task)
        }
        true
    }

    /// Takes a step of all upkeep. Returns false if none is left.
    pub fn keep_up(&mut self) -> bool {
        self.indexes.review_pinned();
        self.indexes.keep_up();
        let has_worked = self.work_some();
        for Core { delta, .. } in self.cores.iter_mut() {
            delta.review_versions();
            delta.keep_up();
        }
        has_worked || self.indexes.has_upkeep() || self.cores.iter().any(|core| core.delta.has_upkeep())
    }

    /// Indexes all writes, and does all upkeep.
    pub fn settle(&mut self) {
        while (0..self.cores.len()).any(|core| self.index_some(core)) {}
        assert!((0..1_000_000).any(|_| !self.keep_up()), "the upkeep does not end");
    }
}
