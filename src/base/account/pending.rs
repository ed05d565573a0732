//! Data that are still being built, and count as work until they replace other data.

use super::{count_data, data_bytes};

/// The bytes of a copy that is under construction. They are no reason to evict keys, because the original is freed when the
/// copy is complete. They become data when this is dropped, on any thread.
#[derive(Debug, Default)]
pub struct PendingData {
    bytes: i64,
}

impl PendingData {
    /// Runs a step of the construction. The data that this thread allocates and frees meanwhile must all belong to the copy.
    pub fn build<T>(&mut self, step: impl FnOnce() -> T) -> T {
        let before_bytes = data_bytes();
        let result = step();
        let grown_bytes = data_bytes() - before_bytes;
        count_data(-grown_bytes);
        self.bytes += grown_bytes;
        result
    }
}

impl Drop for PendingData {
    fn drop(&mut self) {
        count_data(self.bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::account::Account;

    #[test]
    fn a_copy_is_data_only_when_it_is_complete() {
        let _scope = Account::Data.enter();
        let before_bytes = data_bytes();
        let mut pending = PendingData::default();
        let mut copy = Vec::new();
        for _ in 0..100 {
            pending.build(|| copy.extend([0_u8; 10_000]));
            assert_eq!(data_bytes(), before_bytes);
        }
        drop(pending);
        assert!(data_bytes() >= before_bytes + 1_000_000);
        drop(copy);
        assert_eq!(data_bytes(), before_bytes);
    }
}
