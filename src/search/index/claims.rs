//! Gives queries their views.
//!
//! ```text
//! claim   the query has arrived. It waits for a cut, unless no core has changed a document since the last one
//! mark    the backlog of its index has all changes up to the cut, and a stop behind them
//! view    the index has come to the stop
//! ```
//!
//! While the seal of an index is intact, its last mark stays *current*. Later queries then need no cut, whatever is written to other
//! indexes, and other cores can have a [`SharedView`].

use super::Indexes;
use super::backlog::Stop;
use super::view::{Lack, Moment, SharedView, SlotView, Status, View, Wish};
use crate::base::account::Account;
use crate::base::clock::UnixMillis;
use crate::base::immutable::{Immutable, Observer};
use crate::search::catalog::{Lease, Sealed, Version};

/// A wish since its arrival. Its view has all writes that had run then.
#[derive(Debug)]
pub struct Claim {
    wish: Wish,
    time: UnixMillis,
    /// The number of the first cut that begins after the arrival.
    first_cut: u64,
    lease: Option<Lease>,
    /// The seal of the index since the arrival.
    sealed: Option<Sealed>,
    mark: Option<Mark>,
    /// In a cluster: the slots at the arrival.
    pub slots: Option<Box<SlotView>>,
}

/// Where a cut has ended in the backlog of one index.
#[derive(Clone, Debug)]
struct Mark {
    stop: Stop,
    cut: u64,
    pin: Immutable<()>,
    /// As in [`Status`].
    unindexed_share: f64,
}

/// The mark that an index is at, and behind which none of its keys has changed while `sealed` is intact.
#[derive(Debug)]
pub(super) struct Current {
    mark: Mark,
    sealed: Sealed,
    /// Other cores only observe it. So it keeps no segment and no page from being changed in place.
    shared: Option<Immutable<SharedView>>,
}

impl Claim {
    /// Keeps its view from becoming current. No other command may see a moment within a transaction.
    pub fn make_private(&mut self) {
        self.sealed = None;
    }
}

impl Indexes {
    /// Notes the arrival of a wish. `slots` is `None` outside of a cluster.
    pub fn claim(&self, wish: Wish, time: UnixMillis, slots: Option<Box<SlotView>>) -> Claim {
        let defined = self.all.get(&wish.index).map(|index| &index.defined);
        let lease = defined.filter(|_| wish.reads_keys).map(|defined| defined.readers.lease());
        let sealed = defined.map(|defined| defined.seal.renew());
        Claim { wish, time, first_cut: self.inbox.last_cut() + 1, lease, sealed, mark: None, slots }
    }

    /// Returns the view for a claim. In a cluster, the caller adds its slots.
    ///
    /// # Errors
    /// What must happen first.
    pub fn view(&mut self, claim: &mut Claim) -> Result<View, Lack> {
        let Claim { wish, time, .. } = *claim;
        let id = wish.index;
        let index = self.all.get(&id).ok_or(Lack::Index)?;
        let is_walked = |revision| index.is_walked() || revision < self.inbox.built_below(self.cores);
        if !wish.last_field.is_none_or(|field| is_walked(index.defined.revision_of(field))) {
            return Err(Lack::Build);
        }
        let known = claim.mark.take().filter(|mark| !mark.stop.is_passed()).or_else(|| self.current_mark(id));
        let mark = known.map_or_else(|| self.place_mark(claim), Ok)?;
        let is_reached = self.all[&id].backlog.is_at(&mark.stop);
        if is_reached {
            self.expire_some(id, time);
        }
        let index = self.all.get_mut(&id).expect("the index was found");
        if !is_reached || index.expiring.is_some() {
            claim.mark = Some(mark);
            self.review_backlog(id);
            return Err(Lack::Backlog);
        }
        if mark.cut < index.first_exact_cut {
            return Err(Lack::Cut);
        }
        let cut = mark.cut;
        // The rest of a walk may have found no document.
        let unindexed_share = if index.is_built() { 0.0 } else { mark.unindexed_share };
        let hold = claim.lease.clone().map(|lease| (lease, mark.pin.clone()));
        if let Some(sealed) = claim.sealed.take().filter(|sealed| sealed.is_intact() && index.is_built()) {
            self.current.entry(id).or_insert(Current { mark, sealed, shared: None });
        }
        let status = || Status { sizes: index.sizes(), unindexed_share, failures: index.failures.clone() };
        Ok(View {
            moment: Moment { index: id, definition: index.defined.definition.clone(), cut, time, hold },
            status: wish.reads_status.then(|| Immutable::new(status())),
            contents: index.part.as_ref().map(|part| part.contents.clone()).unwrap_or_default(),
            vectors: index.part.as_mut().filter(|_| wish.reads_vectors).map(|part| part.snapshot()),
            slots: None,
        })
    }

    /// A view for this wish that other cores can use until a key of the index changes. `None` unless the index is current and at rest.
    pub fn share(&mut self, wish: Wish) -> Option<Observer<SharedView>> {
        let Current { mark, sealed, shared } = self.current.get_mut(&wish.index).filter(|it| it.sealed.is_intact())?;
        let index = self.all.get_mut(&wish.index).filter(|index| index.is_at_rest())?;
        shared.take_if(|shared| wish.reads_vectors && !shared.has_vectors);
        let shared = shared.get_or_insert_with(|| {
            Immutable::new(SharedView {
                index: wish.index,
                defined: index.defined.clone(),
                sealed: sealed.clone(),
                cut: mark.cut,
                pin: mark.pin.clone(),
                next_expiry: index.part.as_ref().and_then(|part| part.expiries.earliest()),
                contents: index.part.as_ref().map(|part| part.contents.clone()).unwrap_or_default(),
                vectors: index.part.as_mut().filter(|_| wish.reads_vectors).map(|part| part.snapshot()),
                has_vectors: wish.reads_vectors,
            })
        });
        Some(shared.observer())
    }

    /// Ends all current marks and shared views at once, because names, definitions or slots change.
    pub fn unseal(&mut self) {
        std::mem::take(&mut self.current).values().for_each(|current| current.sealed.tear());
    }

    /// Ends the current marks of earlier cuts, because the cores keep old values for them. To be called several times a second.
    pub fn review_current(&mut self) {
        self.current.retain(|_, current| current.sealed.is_intact());
        let earlier = self.current.extract_if(.., |_, current| current.mark.cut < self.inbox.last_cut());
        earlier.for_each(|(_, current)| current.sealed.tear());
    }

    /// Removes some documents that had expired at this time. If more are left, the index goes on with that before all else.
    pub(super) fn expire_some(&mut self, id: Version, time: UnixMillis) {
        let index = self.all.get_mut(&id).expect("the index was found");
        let earlier = index.expiring.take();
        self.remove_expired(id, earlier.map_or(time, |earlier| earlier.max(time)));
        if earlier.is_some() && self.all[&id].expiring.is_none() {
            self.note_stop();
        }
    }

    fn remove_expired(&mut self, id: Version, time: UnixMillis) {
        let index = self.all.get_mut(&id).expect("the index was found");
        let Some(part) = index.part.as_mut().filter(|part| part.expiries.has_due(time)) else { return };
        let _scope = Account::Data.enter();
        self.current.get_mut(&id).into_iter().for_each(|current| current.shared = None);
        let stale_count = self.stale.len();
        part.expire_some(time, &mut self.stale);
        index.expiring = part.expiries.has_due(time).then_some(time);
        if self.stale.len() > stale_count {
            index.first_exact_cut = self.inbox.last_cut() + 1;
            self.current.remove(&id);
        }
        self.upkeep.review(id, index);
    }

    fn current_mark(&mut self, id: Version) -> Option<Mark> {
        let current = self.current.get(&id)?;
        if current.sealed.is_intact() && !current.mark.stop.is_passed() {
            return Some(current.mark.clone());
        }
        self.current.remove(&id);
        None
    }

    fn place_mark(&mut self, claim: &Claim) -> Result<Mark, Lack> {
        let id = claim.wish.index;
        if self.inbox.is_cutting() {
            return Err(Lack::Cut);
        }
        // Keys with expired fields are read again at a cut, so finding them now saves one. But nothing may expire by a later time than
        // that of a cut whose view is still to be taken: a write behind that cut may have put the expiry off.
        if !self.all[&id].is_awaited() {
            self.expire_some(id, claim.time);
            self.review_backlog(id);
        }
        let index = self.all.get_mut(&id).expect("the index was found");
        let cut = self.inbox.last_cut();
        let is_recent = cut >= claim.first_cut || index.is_walked() && self.inbox.changed(self.cores).is_empty();
        if !(self.inbox.is_at_cut() && is_recent && cut >= index.first_exact_cut) {
            return Err(Lack::Cut);
        }
        let unindexed_share = self.inbox.unwalked_share(self.cores, index.defined.revision());
        Ok(Mark { stop: index.backlog.add_stop(), cut, pin: self.inbox.pin(), unindexed_share })
    }
}
