//! The way of loans (`engine::loans`) between core 0 and each other core. A loan
//! cannot travel in an envelope, because a core without its keys must open none.

#![allow(unsafe_code)]

use rtrb::{Consumer, Producer, RingBuffer};

use crate::engine::loans::Loan;

struct Parcel(Box<Loan>);

// SAFETY: a loan is not `Send` only because the sink of a snapshot shares an `Rc` with the driver on the lender's thread.
// That thread runs no driver until it has the loan back (see `LoanLink::send`), and the queue orders the accesses.
unsafe impl Send for Parcel {}

/// One end of the way between core 0 and another core.
pub struct LoanLink {
    to: Producer<Parcel>,
    from: Consumer<Parcel>,
}

impl LoanLink {
    /// Returns the links of each core. Core 0 has one to core 1, one to core 2, and so on. The others have one to core 0.
    pub fn build(cores_count: usize) -> Vec<Vec<LoanLink>> {
        let mut links = vec![Vec::new()];
        for _ in 1..cores_count {
            let (out, back) = (RingBuffer::new(1), RingBuffer::new(1));
            links[0].push(LoanLink { to: back.0, from: out.1 });
            links.push(vec![LoanLink { to: out.0, from: back.1 }]);
        }
        links
    }

    /// Sends a loan to core 0, or back.
    ///
    /// # Safety
    /// From sending its loan until it has received it again, the lender must run no request and no driver.
    pub unsafe fn send(&mut self, loan: Loan) {
        assert!(self.to.push(Parcel(Box::new(loan))).is_ok(), "a core has one loan");
    }

    /// Whether [`LoanLink::receive`] has something to return.
    pub fn has_arrived(&self) -> bool {
        !self.from.is_empty()
    }

    /// # Panics
    /// The other core has sent nothing.
    pub fn receive(&mut self) -> Loan {
        *self.from.pop().expect("the loan has arrived").0
    }
}
