//! Leaves the keys of a core to queries while it sleeps (`cores::sleepers`).

use super::Worker;
use crate::runtime::cores::sleepers::SleepingKeys;
use crate::runtime::io::backend::Backend;

/// Where a core's keys are.
#[derive(Default)]
pub(super) enum Keys {
    /// With the core, which has never left them.
    #[default]
    Here,
    /// With the core. The box has the empty keyspace that stands in for them while it sleeps.
    Back(Box<SleepingKeys>),
    Left,
}

impl<B: Backend> Worker<B> {
    /// Must be the core's last use of its keys before it sleeps.
    #[inline(never)]
    pub(super) fn leave_keys(&mut self) {
        let (core, mesh) = (&mut self.server.core, &self.server.mesh);
        let mut keys = match std::mem::replace(&mut self.idle.keys, Keys::Left) {
            Keys::Back(mut keys) => {
                keys.keyspace.stats.dirty = core.keyspace.stats.dirty;
                std::mem::swap(&mut keys.keyspace, &mut core.keyspace);
                keys
            }
            Keys::Here | Keys::Left => Box::new(SleepingKeys { keyspace: core.keyspace.lend(), state_version: 0 }),
        };
        keys.state_version = mesh.state_version();
        mesh.loans.sleepers.put(core.id, keys);
    }

    /// Takes the keys back, if the core has left them.
    #[inline]
    pub(super) fn take_keys(&mut self) {
        while let Keys::Left = self.idle.keys {
            let core = &mut self.server.core;
            match self.server.mesh.loans.sleepers.take(core.id) {
                Some(mut keys) => {
                    std::mem::swap(&mut keys.keyspace, &mut core.keyspace);
                    self.idle.keys = Keys::Back(keys);
                }
                None => self.backend.yield_cpu(),
            }
        }
    }
}
