//! Streams: `log` has the entries, `groups` who reads them together; `node` is the byte format of Redis for entries that lie
//! together, `id` what they are ordered by, `idempotency` what recognises a repeated XADD, `references` which groups
//! still need an entry.
//!
//! Called by the stream commands through [`Stream`], whose two halves may be borrowed apart: a group is changed while entries
//! are read. Nothing here reads a clock; times come in with each call.

mod groups;
mod id;
mod id_map;
mod idempotency;
mod log;
mod node;
mod nodes;
mod references;

use crate::base::sharing::Share;
use crate::keyspace::defragmentation::Mover;
use crate::keyspace::trail::{Ending, Inverse, Trailed, inverse};

#[cfg(test)]
mod tests;

pub use groups::{Consumer, ConsumerId, Group, Groups, Pending, Referrers};
pub use id::{IdText, StreamId};
pub use idempotency::{Idempotency, Producer, Retention, id_of_content};
pub use log::{Entry, Log, NODE_BYTES_MAX, NodeLimits, Threshold, Trim};
pub use node::Fields;

/// A stream. It stays a value when it has no entries: its last id and its groups still count.
#[derive(Clone, Debug, Default)]
pub struct Stream {
    pub log: Box<Log>,
    pub groups: Groups,
}

impl Stream {
    /// Whether the stream has state that only Redis 8 has a format for: idempotent ids, or released entries.
    pub fn has_redis_8_state(&self) -> bool {
        self.log.idempotency().is_some() || self.groups.iter().any(|(_, group)| group.released().len() > 0)
    }

    /// Bytes allocated; see `Object::memory_bytes`.
    pub fn memory_bytes(&self, samples: usize) -> usize {
        size_of::<Log>() + self.log.memory_bytes(samples) + self.groups.memory_bytes(samples)
    }

    /// Allocations, about, without a look at all of them: the first group stands for the others.
    pub fn free_effort(&self) -> usize {
        let groups = self.groups.iter().next().map_or(0, |(_, first)| self.groups.len() * (1 + first.pending().len()));
        self.log.nodes_count() + 1 + groups + self.log.idempotency().map_or(0, Idempotency::free_effort)
    }

    /// Frees parts, for `Object::dismantle`.
    pub(in crate::keyspace) fn dismantle(&mut self, budget: &mut usize) -> bool {
        self.groups.dismantle(budget) && self.log.dismantle(budget)
    }

    /// Defragments one part, for `Object::move_part`.
    pub(in crate::keyspace) fn move_part(&mut self, part: usize, mover: &mut Mover<'_>) -> bool {
        if part == 0 {
            self.groups.move_blocks(mover);
        }
        mover.with_first(part, &mut self.log).move_part(part, mover)
    }
}

impl Share for Stream {
    fn share(&mut self) -> Self {
        Stream { log: self.log.share(), groups: self.groups.share() }
    }
}

impl Trailed for Stream {
    fn open_trails(&mut self) -> Option<Inverse> {
        let restore_counters = self.log.open_trail()?;
        let had_groups = self.groups.open_trail();
        Some(inverse(move |stream: &mut Stream| {
            restore_counters(&mut stream.log);
            if !had_groups {
                stream.groups = Groups::default();
            }
        }))
    }

    fn close_trails(&mut self, ending: Ending) {
        self.log.close_trail(ending);
        self.groups.close_trail(ending);
    }
}
