//! The way of loans (`engine::loans`) between core 0 and each other core. A loan
//! cannot travel in an envelope, because a core without its keys must open none.

use rtrb::{Consumer, Producer, RingBuffer};

use crate::engine::loans::Loan;

/// One end of the way between core 0 and another core.
pub struct LoanLink {
    to: Producer<Box<Loan>>,
    from: Consumer<Box<Loan>>,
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
    /// # Panics
    /// The other core has not received the last loan.
    pub fn send(&mut self, loan: Loan) {
        assert!(self.to.push(Box::new(loan)).is_ok(), "a core has one loan");
    }

    /// Whether [`LoanLink::receive`] has something to return.
    pub fn has_arrived(&self) -> bool {
        !self.from.is_empty()
    }

    /// # Panics
    /// The other core has sent nothing.
    pub fn receive(&mut self) -> Loan {
        *self.from.pop().expect("the loan has arrived")
    }
}
