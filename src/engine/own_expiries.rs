//! Keys with a time to live that clients of a replica have set, which they may where `replica-read-only` is no.
//!
//! What the primary has written expires when the primary says so. Of these it knows nothing: without a look of this node's own
//! they would be hidden when their time is over, and stay.

use std::collections::VecDeque;

use super::attention;
use super::core::Core;
use super::execute::Call;
use super::keys;
use super::loans;
use super::scheduler::TimeSlice;
use crate::base::hash::HashSet;
use crate::base::slot::{SlotSet, key_slot};
use crate::keyspace::{Key, Lookup};

/// Keys that are looked at between two looks at the clock.
const LOOKS_AT_ONCE: usize = 100;
/// It goes on before the next tick while one in so many has expired.
const ONE_DEAD_IN: usize = 10;

/// A database and a key.
type Name = (u16, Box<[u8]>);

/// The keys of one core that clients of a replica have given a time to live.
#[derive(Default)]
pub struct OwnExpiries {
    keys: HashSet<Name>,
    /// The same, in the order in which they are looked at.
    queue: VecDeque<Name>,
}

impl OwnExpiries {
    /// How many keys there are.
    pub fn len(&self) -> usize {
        self.keys.len()
    }

    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Takes out the keys of these slots, which move to another core.
    pub fn take_slots(&mut self, slots: &SlotSet) -> OwnExpiries {
        let (mut moved, all) = (OwnExpiries::default(), std::mem::take(self));
        for name in all.queue {
            if slots.contains(key_slot(&name.1)) { moved.add(name) } else { self.add(name) }
        }
        moved
    }

    /// Adds the keys of slots that have come from another core.
    pub fn put_slots(&mut self, moved: OwnExpiries) {
        moved.queue.into_iter().for_each(|name| self.add(name));
    }

    fn add(&mut self, name: Name) {
        if self.keys.insert(name.clone()) {
            self.queue.push_back(name);
        }
    }
}

/// A client of a replica has written.
#[cold]
pub fn written(core: &mut Core, call: &Call<'_>) {
    let db = call.caller.db;

    // What could not be found is in no key either.
    let _ = keys::for_each_key(call.command.spec(), &call.args, &mut |key| {
        if core
            .keyspace
            .inspect(usize::from(db), Key::new(key), Lookup::Quiet)
            .is_some_and(|info| info.expiry.is_some())
        {
            loans::as_owner(core, loans::holder(core, key), |core| core.own_expiries.add((db, key.into())));
        }
        Ok(())
    });
}

/// Removes those whose time is over, for one slice. True when there is more to do before the next tick.
pub fn expire(core: &mut Core, slice: TimeSlice) -> bool {
    if core.own_expiries.is_empty() {
        return false;
    }
    core.keyspace.set_clock(core.clock.unix(), false);
    let count = core.own_expiries.queue.len();
    let (mut looked, mut gone, mut has_time) = (0, 0, true);
    while looked < count && has_time {
        let Some(name) = core.own_expiries.queue.pop_front() else { break };
        let found = core.keyspace.inspect(usize::from(name.0), Key::new(&name.1), Lookup::Quiet);
        if found.is_some_and(|info| info.expiry.is_some()) {
            core.own_expiries.queue.push_back(name);
        } else {
            core.own_expiries.keys.remove(&name);
            gone += 1;
        }
        looked += 1;
        has_time = looked % LOOKS_AT_ONCE != 0 || slice.lasts(&core.nanos);
    }
    core.keyspace.set_clock(core.clock.unix(), true);
    attention::settle_apart(core);
    !has_time && looked < count && gone * ONE_DEAD_IN >= looked
}
