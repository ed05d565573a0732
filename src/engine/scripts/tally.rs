//! Applies the output limit of subscribers to messages that have not reached their connections yet.

use crate::base::client_ref::ClientRef;
use crate::base::hash::HashMap;

/// The bytes of messages that are queued for each subscriber, by client id.
#[derive(Default)]
pub struct Tally(HashMap<u64, u64>);

impl Tally {
    /// Counts a message of `bytes` for each client in `to`, and removes those that are now above `limit_bytes`. Returns
    /// the clients that this message has taken above it: they must be closed. A limit of 0 is none.
    pub fn add(&mut self, to: &mut Vec<ClientRef>, bytes: usize, limit_bytes: u64) -> Vec<ClientRef> {
        let mut overrun = Vec::new();
        to.retain(|client| {
            if limit_bytes == 0 {
                return true;
            }
            let total_bytes = self.0.entry(client.id).or_default();
            let was_within = *total_bytes <= limit_bytes;
            *total_bytes += bytes as u64;
            overrun.extend((was_within && *total_bytes > limit_bytes).then_some(*client));
            *total_bytes <= limit_bytes
        });
        overrun
    }

    /// Forgets all counts, because the messages have reached their connections.
    #[inline]
    pub fn clear(&mut self) {
        if !self.0.is_empty() {
            *self = Tally::default();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subscriber_above_its_limit_is_reported_once_and_gets_no_more() {
        let [old, new] = [1, 2].map(|id| ClientRef { id, ..ClientRef::default() });
        let mut tally = Tally::default();
        assert_eq!(tally.add(&mut vec![old], 60, 100), []);
        for overrun in [vec![old], vec![]] {
            let mut to = vec![old, new];
            assert_eq!((tally.add(&mut to, 50, 100), to), (overrun, vec![new]));
        }
    }
}
