//! Loading, as a state machine of core 0: at the start, for a primary's data, and for DEBUG RELOAD and DEBUG LOADAOF.
//!
//! ```text
//! a reload   all cores refuse requests, and write their journals. Then the snapshot is saved, if the client wants it
//! all three  each core loads its part, and reports which slots have keys. When all have, the node serves again
//! ```

use super::Reload;
use crate::base::slot::SlotSet;

/// Why data are loaded. `T` is a client that waits.
#[derive(Debug)]
pub enum LoadFor<T> {
    Start,
    /// DEBUG RELOAD or DEBUG LOADAOF.
    Command(T),
    /// They are the data of this node's primary.
    Primary,
}

/// Why a reload does not happen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReloadRefusal {
    Loading,
    Saving,
    /// Keys that come and go meanwhile would not be in the file.
    Migrating,
    /// A journal or the snapshot could not be written.
    NotSaved,
    NotLoaded,
}

/// What a reload must know about the rest of the node.
#[derive(Clone, Copy, Debug, Default)]
pub struct Facts {
    pub cores_count: usize,
    pub is_loading: bool,
    pub is_saving: bool,
    pub has_migrations: bool,
}

/// What the caller must do, in this order.
#[derive(Debug)]
pub enum Action<T> {
    Refuse(T, ReloadRefusal),
    /// Tell all cores whether they must refuse requests.
    PublishLoading(bool),
    /// Have every core write its journal, and call [`Loader::journal_written`] for each, with this number.
    WriteJournals(u64),
    /// Save the snapshot, and call [`Loader::saved`].
    Save,
    /// Open the files, and call [`Loader::begin`] or [`Loader::give_up`].
    Load(T, Reload),
    /// All cores are done. In cluster mode, these slots have keys.
    Finish(LoadFor<T>, Box<SlotSet>),
}

/// A reload that has been accepted, and does not load yet.
struct Accepted<T> {
    client: T,
    order: Reload,
    /// Cores whose journal is not written yet.
    missing: usize,
    /// A core cannot write its journal, so the data stay as they are.
    is_vain: bool,
}

struct Underway<T> {
    purpose: LoadFor<T>,
    /// Cores that are not done.
    missing: usize,
    slots: Box<SlotSet>,
}

/// The state of the machine. Each event returns its actions.
pub struct Loader<T> {
    asked: Vec<(T, Reload)>,
    accepted: Option<Accepted<T>>,
    /// How many reloads have been accepted. Answers may still come for one that was called off.
    accepted_count: u64,
    underway: Option<Underway<T>>,
}

impl<T> Default for Loader<T> {
    fn default() -> Self {
        Loader { asked: Vec::new(), accepted: None, accepted_count: 0, underway: None }
    }
}

impl<T> Loader<T> {
    /// A client wants a reload. It waits until [`Loader::judge_asked`].
    pub fn ask(&mut self, client: T, order: Reload) {
        self.asked.push((client, order));
    }

    /// Accepts one of the reloads that were asked for, if it can, and refuses the others.
    pub fn judge_asked(&mut self, facts: Facts) -> Vec<Action<T>> {
        let mut actions = Vec::new();
        for (client, order) in std::mem::take(&mut self.asked) {
            let refusal = match () {
                () if facts.is_loading || self.accepted.is_some() => ReloadRefusal::Loading,
                () if order.saves && facts.is_saving => ReloadRefusal::Saving,
                () if facts.has_migrations => ReloadRefusal::Migrating,
                () => {
                    self.accepted = Some(Accepted { client, order, missing: facts.cores_count, is_vain: false });
                    self.accepted_count += 1;
                    actions.extend([Action::PublishLoading(true), Action::WriteJournals(self.accepted_count)]);
                    continue;
                }
            };
            actions.push(Action::Refuse(client, refusal));
        }
        actions
    }

    /// A core has written its journal, or cannot.
    pub fn journal_written(&mut self, number: u64, is_written: bool) -> Vec<Action<T>> {
        let Some(accepted) = self.accepted.as_mut().filter(|_| number == self.accepted_count) else {
            return Vec::new();
        };
        accepted.missing -= 1;
        accepted.is_vain |= !is_written;
        match accepted {
            Accepted { missing: 1.., .. } => Vec::new(),
            Accepted { is_vain: true, .. } => self.call_off(),
            Accepted { order: Reload { saves: true, .. }, .. } => vec![Action::Save],
            Accepted { .. } => self.load(),
        }
    }

    /// The snapshot of a reload is written, or will not be.
    pub fn saved(&mut self, is_saved: bool) -> Vec<Action<T>> {
        match &self.accepted {
            Some(Accepted { missing: 0, .. }) if is_saved => self.load(),
            Some(Accepted { missing: 0, .. }) => self.call_off(),
            _ => Vec::new(),
        }
    }

    /// Refuses the reload that has been accepted, and does not load yet.
    pub fn call_off(&mut self) -> Vec<Action<T>> {
        self.accepted.take().map_or(Vec::new(), |accepted| Self::give_up(accepted.client, ReloadRefusal::NotSaved))
    }

    fn load(&mut self) -> Vec<Action<T>> {
        self.accepted.take().map(|Accepted { client, order, .. }| Action::Load(client, order)).into_iter().collect()
    }

    /// An accepted reload does not happen. The data stay as they are.
    pub fn give_up(client: T, refusal: ReloadRefusal) -> Vec<Action<T>> {
        vec![Action::PublishLoading(false), Action::Refuse(client, refusal)]
    }

    /// So many cores begin to load.
    pub fn begin(&mut self, purpose: LoadFor<T>, cores_count: usize) {
        self.underway = Some(Underway { purpose, missing: cores_count, slots: Box::default() });
    }

    /// A core has loaded its part. In cluster mode, it has keys in these slots.
    pub fn part_loaded(&mut self, slots: Option<&SlotSet>) {
        let Some(underway) = &mut self.underway else { return };
        underway.missing -= 1;
        underway.slots.extend(slots.into_iter().flat_map(SlotSet::iter));
    }

    /// Whether all cores have loaded their parts, and the load waits for [`Loader::finish`].
    pub fn are_all_parts_loaded(&self) -> bool {
        self.underway.as_ref().is_some_and(|underway| underway.missing == 0)
    }

    /// Ends the load if all cores have loaded their parts.
    pub fn finish(&mut self) -> Vec<Action<T>> {
        let done = self.underway.take_if(|underway| underway.missing == 0);
        done.map(|Underway { purpose, slots, .. }| Action::Finish(purpose, slots)).into_iter().collect()
    }

    /// Whether reloads wait to be judged.
    #[inline]
    pub fn is_asked(&self) -> bool {
        !self.asked.is_empty()
    }

    /// Whether one of those reloads is that of the append-only files.
    pub fn is_asked_for_commands(&self) -> bool {
        self.asked.iter().any(|(_, order)| order.append_only)
    }

    /// Whether a reload has been accepted, and does not load yet.
    pub fn is_preparing(&self) -> bool {
        self.accepted.is_some()
    }

    /// Why the cores are loading, if they are.
    pub fn purpose(&self) -> Option<&LoadFor<T>> {
        self.underway.as_ref().map(|underway| &underway.purpose)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ORDER: Reload = Reload { append_only: false, saves: true, empties: true, replaces: false };
    const FACTS: Facts = Facts { cores_count: 2, is_loading: false, is_saving: false, has_migrations: false };

    #[test]
    fn one_of_two_reloads_saves_and_loads_when_all_journals_are_written() {
        let mut loader = Loader::default();
        (1..=2).for_each(|client| loader.ask(client, ORDER));
        let actions = loader.judge_asked(FACTS);
        assert!(matches!(actions[..], [_, Action::WriteJournals(1), Action::Refuse(2, ReloadRefusal::Loading)]));
        assert!(loader.journal_written(1, true).is_empty());
        assert!(matches!(loader.journal_written(1, true)[..], [Action::Save]));
        assert!(matches!(loader.saved(true)[..], [Action::Load(1, ORDER)]));
    }

    #[test]
    fn what_comes_for_a_reload_that_was_called_off_does_not_count_for_the_next() {
        let mut loader = Loader::default();
        for client in 1..=2 {
            loader.call_off();
            loader.ask(client, ORDER);
            loader.judge_asked(FACTS);
        }
        assert!((0..2).all(|_| loader.journal_written(1, true).is_empty()));
        assert!(loader.saved(true).is_empty() && loader.is_preparing());
    }

    #[test]
    fn data_stay_if_one_journal_cannot_be_written() {
        let mut loader = Loader::default();
        loader.ask(1, ORDER);
        loader.judge_asked(FACTS);
        loader.journal_written(1, false);
        let actions = loader.journal_written(1, true);
        assert!(matches!(actions[..], [Action::PublishLoading(false), Action::Refuse(1, ReloadRefusal::NotSaved)]));
    }
}
