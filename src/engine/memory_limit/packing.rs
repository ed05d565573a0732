//! Room by packing values (`keyspace::packing`). It comes before eviction, and before writes are refused.
//!
//! A core sweeps for no longer at a time than it would evict. What happens if the node is still above its limit then does not
//! depend on how much CPU time the cores get:
//!
//! | Writes | Compression frees much, on any core | Otherwise |
//! |---|---|---|
//! | Are slower than the sweeps | Run | Evict keys. Without such keys, they run while this core sweeps |
//! | Are faster | Wait at the gate (`stalls`) | Evict keys, or are refused |

use super::account::excess_bytes;
use super::{eviction_rule, slot_cores, time_limit_ns};
use crate::base::guards::Guard;
use crate::engine::core::{Core, Effect};
use crate::engine::loans;

/// How the node stands to its limit after a slice of packing.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Outcome {
    /// Within it. If another core takes it above again a moment later, packing comes first again.
    HasRoom,
    /// Above it, and further packing is likely to make the room.
    UnderWay,
    /// Above it, and keys must go or writes be refused.
    NoHelp,
}

/// Packs values for one slice that has begun at `begun_ns`, while the node is above its limit. Reports a stall if
/// writes must wait for further slices.
#[cold]
pub(super) fn make_room(core: &mut Core, begun_ns: u64) -> Outcome {
    let (limit_bytes, time_ns) =
        (core.view.config.maxmemory.bytes, time_limit_ns(core.view.config.maxmemory_eviction_tenacity));
    let core_bytes = usize::try_from(limit_bytes).unwrap_or(usize::MAX) / core.view.owners.cores_count();
    let (here, mut has_work) = (loans::here(core), false);
    for owner in here.iter() {
        has_work |= loans::as_owner(core, owner, |core| {
            let can_evict = can_evict(core);
            let mut has_work = core.keyspace.packing.wants_sweep(can_evict);
            while has_work && excess_bytes(core) > 0 {
                // Beside evictions, a sweep that frees nothing gets only single steps.
                has_work = core.keyspace.packer().sweep(can_evict, core_bytes)
                    && !(can_evict && core.keyspace.packing.is_sweep_vain());
                if core.time.nanos.now_ns().saturating_sub(begun_ns) > time_ns {
                    break;
                }
            }
            if !has_work && !core.view.disk.loading && excess_bytes(core) > 0 {
                core.keyspace.packing.note_excess(can_evict);
            }
            offer(core);
            has_work
        });
    }
    let excess_bytes = excess_bytes(core);
    if excess_bytes <= 0 {
        return Outcome::HasRoom;
    }
    let outcome = |will_help| if will_help { Outcome::UnderWay } else { Outcome::NoHelp };
    let is_lagging = core.memory.is_lagging(&core.view.config, excess_bytes);
    let (now_us, mut is_awaited) = (core.time.clock.monotonic_us(), false);
    let may_wake = core.memory.may_wake_packers(now_us);
    for packer in slot_cores(core) {
        if !core.memory.ledger().would_pack(packer) {
            continue;
        }
        is_awaited = true;
        if may_wake && !here.contains(packer) {
            // It may sleep on values that are still plain.
            core.effects.push(Effect::FreeMemory(packer));
            core.memory.note_packer_woken(now_us);
        }
    }
    if is_awaited {
        // No key is evicted meanwhile, and a request that stayed open would keep this core awake.
        core.memory.ledger().answer(core.keys_owner(), core.memory.ledger().asked(core.keys_owner()));
    }
    core.stalls.set(Guard::Compression, is_awaited && is_lagging);
    outcome(is_awaited || has_work && !is_lagging)
}

/// Whether this core has packing to go on with, if the node is above its limit.
pub(super) fn is_under_way(core: &Core) -> bool {
    core.keyspace.packing.is_sweeping() || core.keyspace.packing.is_list_due(can_evict(core))
}

/// Tells all cores whether this one's sweep is worth waiting for.
#[inline]
pub(super) fn offer(core: &Core) {
    let packing = &core.keyspace.packing;
    let would_pack =
        packing.has_compression() && !core.scripting.parked.is_busy() && packing.promises_room(can_evict(core));
    core.memory.ledger().offer_packing(core.keys_owner(), would_pack);
}

/// Whether the policy evicts keys. Under a volatile one, that takes a key with an expiry on this core.
fn can_evict(core: &Core) -> bool {
    eviction_rule(core).is_some_and(|rule| !rule.volatile_only || core.keyspace.evictable_len(rule) > 0)
}
