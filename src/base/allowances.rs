//! The pool: how much memory each background consumer may hold now (`consumers`).
//!
//! Together they get half of the memory that data and clients leave. So they yield when clients need more, and their sum is
//! bounded. Each keeps what it holds, and gets a part of the rest in proportion to its share. None waits for another,
//! because each always has its minimum.
//!
//! A share is a fraction of the *data limit*: `maxmemory`, or without that the part of the container or machine that the manual
//! advises for it. So a node with default settings is as careful in a small container as a configured one.

use super::consumers::{ByConsumer, Claim, Consumer, ROWS, Row};
use super::system_memory::MAXMEMORY_ADVISED_PERCENT;

/// Stands for the memory of a system whose size is unknown. Sums of such figures do not overflow.
const SYSTEM_BYTES_MAX: u64 = 1 << 56;

/// The bytes that the data are expected to take at most. `maxmemory_bytes` is 0 if it is not set. `system_bytes` is the limit of
/// the container, or else the machine's memory.
pub fn data_limit_bytes(maxmemory_bytes: u64, system_bytes: u64) -> u64 {
    match maxmemory_bytes {
        0 => system_bytes.min(SYSTEM_BYTES_MAX) / 100 * MAXMEMORY_ADVISED_PERCENT,
        bytes => bytes,
    }
}

/// The allowances of one node at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Allowances {
    data_limit_bytes: u64,
    bytes: ByConsumer<u64>,
}

impl Allowances {
    pub const UNLIMITED: Allowances =
        Allowances { data_limit_bytes: u64::MAX, bytes: ByConsumer([u64::MAX; ROWS.len()]) };

    /// Divides the pool. `free_bytes` is what the node could allocate beside all that is `held`.
    pub fn new(data_limit_bytes: u64, held: &ByConsumer<u64>, free_bytes: u64) -> Allowances {
        let share_of = |row: &Row| match row.claim {
            Claim::OnDemand => 0,
            Claim::Background { divisor, .. } => data_limit_bytes / divisor,
        };
        let background = || ROWS.iter().filter(|row| row.claim != Claim::OnDemand);
        let shares_bytes: u64 = background().map(share_of).sum();
        let held_bytes: u64 = background().map(|row| held[row.consumer]).sum();
        let pool_bytes = free_bytes.midpoint(held_bytes);
        let part =
            |bytes: u64, own: u64, all: u64| (u128::from(bytes) * u128::from(own) / u128::from(all.max(1))) as u64;
        let bytes = ByConsumer::from_rows(|row| {
            let Claim::Background { least_bytes, .. } = row.claim else { return u64::MAX };
            let fitting_bytes = match pool_bytes.checked_sub(held_bytes) {
                Some(rest_bytes) => held[row.consumer] + part(rest_bytes, share_of(row), shares_bytes),
                None => part(pool_bytes, held[row.consumer], held_bytes),
            };
            fitting_bytes.max(least_bytes).min(share_of(row))
        });
        Allowances { data_limit_bytes, bytes }
    }

    /// As [`data_limit_bytes`], and at most the memory of the container or machine.
    #[inline]
    pub fn data_limit_bytes(&self) -> u64 {
        self.data_limit_bytes
    }

    /// The bytes that a consumer may hold, on all cores together.
    #[inline]
    pub fn bytes_of(&self, consumer: Consumer) -> u64 {
        self.bytes[consumer]
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn without_maxmemory_the_data_limit_is_the_advised_one() {
        assert_eq!([0, 200, 5000].map(|bytes| data_limit_bytes(bytes, 1000)), [700, 200, 5000]);
    }

    #[test]
    fn a_consumer_has_its_share_with_room_and_its_minimum_without() {
        let write_log = |held_mib, free_mib| {
            let mut held = ByConsumer::default();
            held[Consumer::WriteLog] = held_mib * MIB;
            Allowances::new(1000 * MIB, &held, free_mib * MIB).bytes_of(Consumer::WriteLog) / MIB
        };
        assert_eq!([write_log(0, 2000), write_log(0, 0)], [100, 4]);
        // It may grow until it has half of the room, and must shrink when clients have taken the other half.
        assert_eq!([write_log(10, 90), write_log(50, 50), write_log(50, 10)], [17, 50, 30]);
    }

    proptest! {
        #[test]
        fn the_allowances_fit_into_half_of_the_room(held in any::<[u32; ROWS.len()]>(), free_bytes in 0..1_u64 << 36) {
            let held = ByConsumer(held.map(u64::from));
            let allowances = Allowances::new(1 << 36, &held, free_bytes);
            let (mut granted_bytes, mut room_bytes) = (0, free_bytes);
            for row in &ROWS {
                if let Claim::Background { least_bytes, .. } = row.claim {
                    granted_bytes += allowances.bytes_of(row.consumer) - least_bytes;
                    room_bytes += held[row.consumer];
                }
            }
            prop_assert!(granted_bytes <= room_bytes / 2);
        }
    }
}
