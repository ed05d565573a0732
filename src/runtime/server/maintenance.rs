//! Maintenance between turns: active expiry, lazy free and compaction.
//!
//! It runs after the replies of a turn have left. [`Upkeep`] decides how long it may take.

use super::CoreServer;
use super::tick;
use super::upkeep::{SLICE_NS, Upkeep};
use crate::engine::core::Core;
use crate::keyspace::ExpireRound;
use crate::runtime::process::pages;

/// Allocations freed between two looks at the clock: some microseconds.
const FREED_PER_LOOK: usize = 64;
/// Of what is freed in the background, so much stays resident for a while, to be used again.
const REUSED_BYTES_MAX: u64 = 8 << 20;
/// Names told of keys that have left, the same.
const TOLD_PER_LOOK: usize = 32;

/// One core's state of this work.
#[derive(Default)]
pub struct Maintenance {
    /// The pass through the keys with an expiry that is under way.
    expiring: Option<ExpireRound>,
    /// A suspended script has prevented the last slice of expiry. The next tick may meet another one.
    pub is_expiry_owed: bool,
    expiry_upkeep: Upkeep,
    garbage_upkeep: Upkeep,
}

impl Maintenance {
    /// Whether keys may expire before the next turn.
    pub fn is_expiring(&self) -> bool {
        self.expiring.is_some()
    }

    /// Whether there is something to work off: the core does not sleep then.
    #[inline]
    pub fn is_due(&self, core: &Core) -> bool {
        self.expiring.is_some() || has_waste(core) || core.keyspace.is_compacting()
    }
}

/// Whether there is memory to free.
#[inline]
fn has_waste(core: &Core) -> bool {
    core.keyspace.has_garbage() || core.keyspace.leaving_slots().next().is_some()
}

/// A tick: a round of compaction begins if one is due. A core that is never idle gets only this slice.
pub fn begin_compacting(core: &mut Core) {
    core.keyspace.begin_compaction();
    pages::compact(&mut core.keyspace);
}

impl CoreServer {
    /// Works off what is due, for as long as requests may wait for it; `is_asked` when some do.
    #[inline]
    pub fn run_maintenance(&mut self, is_asked: bool) {
        if self.maintenance.is_due(&self.core) {
            self.pay(is_asked);
        }
    }

    fn pay(&mut self, is_asked: bool) {
        let turn_ns = self.core.nanos.now_ns().saturating_sub(self.core.stats.turn_begun_ns);
        if self.maintenance.expiring.is_some() {
            let allowed_ns = self.maintenance.expiry_upkeep.allowance_ns(turn_ns, is_asked);
            if allowed_ns > 0 {
                // More keys have expired than one slice removes.
                pages::releasing_at_once(|| self.expire_for(allowed_ns));
            }
        }
        if has_waste(&self.core) {
            let allowed_ns = self.maintenance.garbage_upkeep.allowance_ns(turn_ns, is_asked);
            if allowed_ns > 0 && self.core.keyspace.garbage_bytes() > REUSED_BYTES_MAX {
                pages::releasing_at_once(|| self.free_for(allowed_ns));
            } else if allowed_ns > 0 {
                self.free_for(allowed_ns);
            }
        }
        if !is_asked {
            pages::compact(&mut self.core.keyspace);
        }
    }

    /// A tick: another round through the keys with a time to live begins, unless the last one still has something to do.
    pub fn begin_expiring(&mut self) {
        if self.maintenance.expiring.is_some() {
            self.core.stats.expire_budget_reached += 1;
        } else {
            self.maintenance.expiring = Some(self.core.keyspace.begin_expire_round());
        }
        self.expire_for(SLICE_NS);
    }

    fn expire_for(&mut self, time_ns: u64) {
        let Some(mut round) = self.maintenance.expiring.take() else { return };
        self.maintenance.is_expiry_owed = self.core.is_busy();
        let begun_ns = self.core.nanos.now_ns();
        if tick::expire(&mut self.core, &mut round, time_ns) {
            self.maintenance.expiring = Some(round);
        }
        self.core.settle();
        self.carry_out_effects();
        let spent_ns = self.core.nanos.now_ns().saturating_sub(begun_ns);
        // As long as many of the keys that are looked at are dead, the number of keys tells whether the dead become more.
        let keyspace = &self.core.keyspace;
        let keys = (0..keyspace.databases()).map(|db| keyspace.volatile_len(db) + keyspace.expiring_hashes(db)).sum();
        self.maintenance.expiry_upkeep.worked(spent_ns, if self.maintenance.expiring.is_some() { keys } else { 0 });
    }

    fn free_for(&mut self, time_ns: u64) {
        let begun_ns = self.core.nanos.now_ns();
        let spent_ns = loop {
            match self.core.keyspace.has_garbage() {
                true => _ = self.core.keyspace.free_slice(FREED_PER_LOOK),
                false => _ = self.tell_dropped(TOLD_PER_LOOK),
            }
            let spent_ns = self.core.nanos.now_ns().saturating_sub(begun_ns);
            if !has_waste(&self.core) || spent_ns >= time_ns {
                break spent_ns;
            }
        };
        self.maintenance.garbage_upkeep.worked(spent_ns, self.core.keyspace.garbage_bytes());
    }
}
