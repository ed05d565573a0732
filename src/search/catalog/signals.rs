//! What the cores tell each other about one index without a message: whether a key has changed, how far indexing is behind, and how large
//! a document is.

use crate::base::immutable;
use crate::base::shared_number::SharedNumber;

/// Tells whether any core has begun to change a document of an index. The number is odd while the seal is intact.
#[derive(Clone, Debug, Default)]
pub struct Seal(SharedNumber);

/// A [`Seal`] from one moment on.
#[derive(Clone, Debug)]
pub struct Sealed {
    seal: Seal,
    number: u64,
}

/// How large the backlog of an index is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Pressure {
    #[default]
    None,
    /// All workers have enough to do, so the walk over existing keys waits.
    Busy,
    /// Each writer of the index gets one write a turn.
    Behind,
    /// The writers of the index wait.
    FarBehind,
}

/// The [`Pressure`] of an index, and its bytes for each document. Core 0 sets them, and all cores read them.
#[derive(Clone, Debug, Default)]
pub struct Gauge {
    pressure: SharedNumber,
    doc_bytes: SharedNumber,
}

impl Seal {
    /// Mends the seal if it is broken. Only core 0 may call this. A change that has begun earlier may leave the seal intact.
    pub fn renew(&self) -> Sealed {
        let number = self.0.get() | 1;
        if self.0.get() < number {
            self.0.raise_to(number);
        }
        Sealed { seal: self.clone(), number }
    }

    /// Must come before each change. A query takes its lease and then looks at the seal. So either the query sees that the seal is
    /// broken, or the caller sees the lease.
    #[inline]
    pub fn tear(&self) {
        let number = self.0.get();
        if number % 2 == 1 {
            self.0.raise_to(number + 1);
            immutable::order_handles();
        }
    }
}

impl Sealed {
    pub fn is_intact(&self) -> bool {
        self.seal.0.get() == self.number
    }

    /// As [`Seal::tear`].
    pub fn tear(&self) {
        self.seal.tear();
    }
}

impl Gauge {
    #[inline]
    pub fn get(&self) -> Pressure {
        [Pressure::None, Pressure::Busy, Pressure::Behind, Pressure::FarBehind][self.pressure.get() as usize]
    }

    pub fn set(&self, pressure: Pressure) {
        self.pressure.set(pressure as u64);
    }

    /// About what the index frees when a document goes.
    pub fn doc_bytes(&self) -> usize {
        self.doc_bytes.get() as usize
    }

    pub fn set_doc_bytes(&self, bytes: usize) {
        if bytes != self.doc_bytes() {
            self.doc_bytes.set(bytes as u64);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_renewal_keeps_an_intact_seal_and_never_revives_a_broken_one() {
        let seal = Seal::default();
        let [first, second] = [seal.renew(), seal.renew()];
        assert!(first.is_intact() && second.is_intact());
        seal.tear();
        seal.tear();
        let third = seal.renew();
        assert!(third.is_intact() && !first.is_intact());
    }
}
