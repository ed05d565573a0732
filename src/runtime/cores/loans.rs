//! The hand-over of keys between lenders and a borrower (`engine::loans`). No function here waits or does I/O.
//!
//! The borrower sends a [`Handover`] to the lenders and to itself, in a batch of its own. So all come to it at the same place
//! in the order, and no two loans wait for each other.
//!
//! ```text
//! Open       each lender comes, and leaves its keys at its desk
//! Taken      all have come, and the borrower has the keys      Cancelled   a core that has come has lost its patience
//! Returned   the keys are at the desks again                               with the others. Each lender takes its keys back
//! ```
//!
//! After a cancellation, the borrower does not ask the cores that were late until they have come. So a slow command holds up
//! the other owners once, and only for [`PATIENCE_US`]. A core that runs one slow command after the other is late each time. So
//! the patience grows with each cancellation, until a loan has served all that waits on the borrower.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU8};

use super::barrier::PATIENCE_US;
use super::mailbox::Mailbox;
use crate::base::clock::UnixMillis;
use crate::base::core_id::{CoreId, CoreSet};
use crate::engine::loans::Loan;
use crate::engine::scripts::Busy;
use crate::runtime::io::wake::Wakers;

/// By this factor each cancellation raises the patience.
const PATIENCE_GROWTH: u64 = 4;

const OPEN: u8 = 0;
const TAKEN: u8 = 1;
const RETURNED: u8 = 2;
const CANCELLED: u8 = 3;

/// The keys of a lender, and what the core that gets them must know about the one that had them.
pub struct Parcel {
    pub loan: Loan,
    pub script: ScriptNews,
    /// The number of the last state update that it has applied.
    pub state_version: u64,
    /// The number before its pinned requests that wait. `u64::MAX` if there are none.
    pub limit_ns: u64,
    /// The end of its last slow turn (`engine::core::time`).
    pub slow_until: UnixMillis,
    /// The latest time that its requests have seen.
    pub seen_time: UnixMillis,
}

/// The state of a core's suspended script. News with a higher number are later.
#[derive(Clone, Copy)]
pub struct ScriptNews {
    pub number: u64,
    pub busy: Option<Busy>,
}

/// What the cores of one loan share.
pub struct Handover {
    borrower: CoreId,
    lenders: CoreSet,
    patience_us: u64,
    state: AtomicU8,
    /// In the order of the lenders: whether it has come, and its keys.
    desks: Box<[(AtomicBool, Mailbox<Parcel>)]>,
}

impl Handover {
    /// The lenders that have not come yet.
    fn missing(&self) -> CoreSet {
        let all = self.lenders.iter().zip(&self.desks);
        all.filter(|(_, (has_come, _))| !has_come.load(SeqCst)).map(|(lender, _)| lender).collect()
    }

    fn desk(&self, lender: CoreId) -> &(AtomicBool, Mailbox<Parcel>) {
        &self.desks[self.lenders.rank_of(lender).expect("only lenders have desks")]
    }

    /// Leaves `OPEN`. Returns false if another core has done that.
    fn close(&self, state: u8) -> bool {
        self.state.compare_exchange(OPEN, state, SeqCst, SeqCst).is_ok()
    }
}

/// What a core that has come to a hand-over must do next.
pub enum Turn {
    Wait,
    /// It is the borrower, and has the parcels of these lenders. It must call [`Loans::give_back`].
    Run(CoreSet, Vec<Parcel>),
    /// It is a lender, and has its keys again. They come from this borrower, unless the loan was cancelled.
    TakeBack(Option<CoreId>, Box<Parcel>),
    /// It is the borrower, and the loan was cancelled.
    GiveUp,
}

/// One core's part in loans.
pub struct Loans {
    me: CoreId,
    wakers: Wakers,
    /// The hand-over at which this core stands, and the end of its patience in monotonic microseconds.
    current: Option<(Arc<Handover>, u64)>,
    /// This core has asked for a loan, and has not passed its place yet.
    is_asking: bool,
    /// This core's hand-overs that others may still have. It frees them itself, so that its memory is counted right.
    sent: Vec<Arc<Handover>>,
    /// That of the next hand-over.
    patience_us: u64,
}

impl Loans {
    pub fn new(me: CoreId, wakers: Wakers) -> Loans {
        Loans { me, wakers, current: None, is_asking: false, sent: Vec::new(), patience_us: PATIENCE_US }
    }

    /// Whether this core has asked for a loan that has not ended.
    #[inline]
    pub fn is_asking(&self) -> bool {
        self.is_asking
    }

    /// Whether this core stands at a hand-over. It must not use keys then.
    #[inline]
    pub fn is_waiting(&self) -> bool {
        self.current.is_some()
    }

    /// The cores that have not come to a cancelled loan of this core yet.
    pub fn late_cores(&self) -> CoreSet {
        self.sent.iter().flat_map(|handover| handover.missing()).collect()
    }

    /// Makes a hand-over, which must be sent to `lenders` and to this core.
    pub fn ask(&mut self, lenders: CoreSet) -> Arc<Handover> {
        assert!(!self.is_asking && !lenders.contains(self.me), "a core asks others for one loan at a time");
        let (desks, state) = (lenders.iter().map(|_| Default::default()).collect(), AtomicU8::new(OPEN));
        let handover = Arc::new(Handover { borrower: self.me, lenders, patience_us: self.patience_us, state, desks });
        self.sent.retain(|earlier| Arc::strong_count(earlier) > 1);
        self.sent.push(handover.clone());
        self.is_asking = true;
        handover
    }

    /// Whether this core must leave its keys at the hand-over.
    pub fn is_lender(&self, handover: &Handover) -> bool {
        handover.borrower != self.me
    }

    /// Comes to a hand-over, a lender with its parcel. [`Loans::poll`] must follow until it returns more than `Wait`.
    pub fn arrive(&mut self, handover: Arc<Handover>, parcel: Option<Parcel>, now_us: u64) {
        assert!(self.current.is_none() && parcel.is_some() == self.is_lender(&handover), "lenders come with keys");
        if let Some(parcel) = parcel {
            let (has_come, mailbox) = handover.desk(self.me);
            mailbox.put(Box::new(parcel));
            has_come.store(true, SeqCst);
            if handover.missing().is_empty() {
                self.wakers.wake(handover.borrower);
            }
        }
        let until_us = now_us.saturating_add(handover.patience_us);
        self.current = Some((handover, until_us));
    }

    /// Whether [`Loans::poll`] has more to return than `Wait`, even if no time passes.
    pub fn has_news(&self) -> bool {
        self.current.as_ref().is_some_and(|(handover, _)| match handover.state.load(SeqCst) {
            OPEN => !self.is_lender(handover) && handover.missing().is_empty(),
            state => state != TAKEN,
        })
    }

    /// Takes the next step at the hand-over. `u64::MAX` for `now_us` cancels a loan that has not begun.
    ///
    /// # Panics
    /// The core stands at no hand-over.
    pub fn poll(&mut self, now_us: u64) -> Turn {
        let (handover, until_us) = self.current.as_ref().expect("the core has arrived");
        let is_lender = self.is_lender(handover);
        if !is_lender && handover.missing().is_empty() && handover.close(TAKEN) {
            let parcel = |(_, mailbox): &(_, Mailbox<Parcel>)| *mailbox.take().expect("each lender has come");
            return Turn::Run(handover.lenders, handover.desks.iter().map(parcel).collect());
        }
        if now_us >= *until_us && handover.close(CANCELLED) {
            handover.lenders.iter().chain([handover.borrower]).for_each(|core| self.wakers.wake(core));
        }
        let turn = match handover.state.load(SeqCst) {
            OPEN | TAKEN => return Turn::Wait,
            state if is_lender => {
                let parcel = handover.desk(self.me).1.take().expect("the keys are at the desk");
                Turn::TakeBack((state == RETURNED).then_some(handover.borrower), parcel)
            }
            _ => {
                (self.is_asking, self.patience_us) = (false, self.patience_us.saturating_mul(PATIENCE_GROWTH));
                Turn::GiveUp
            }
        };
        self.current = None;
        turn
    }

    /// Returns the parcels of [`Turn::Run`], and wakes the lenders.
    pub fn give_back(&mut self, parcels: impl IntoIterator<Item = Parcel>) {
        let (handover, _) = self.current.take().expect("the core has borrowed keys");
        handover.desks.iter().zip(parcels).for_each(|((_, mailbox), parcel)| mailbox.put(Box::new(parcel)));
        assert!(handover.state.swap(RETURNED, SeqCst) == TAKEN, "only keys that were taken are returned");
        handover.lenders.iter().for_each(|lender| self.wakers.wake(lender));
        self.is_asking = false;
    }

    /// Notes that nothing on this core waits for a loan any more.
    pub fn reset_patience(&mut self) {
        self.patience_us = PATIENCE_US;
    }
}
