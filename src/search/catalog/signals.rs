//! What the cores tell each other about one index without a message: whether a key has changed, and how far indexing is behind.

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

/// The [`Pressure`] of an index. Core 0 sets it, and all cores read it.
#[derive(Clone, Debug, Default)]
pub struct Gauge(SharedNumber);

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
        [Pressure::None, Pressure::Busy, Pressure::Behind, Pressure::FarBehind][self.0.get() as usize]
    }

    pub fn set(&self, pressure: Pressure) {
        self.0.set(pressure as u64);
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
