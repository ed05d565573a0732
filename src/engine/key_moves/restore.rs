//! A large value that is being made for RESTORE, in slices between which the core serves others.
//!
//! The handler begins it and is run again, with the same request, when the value is there. Until then the key is on its way, as with
//! MIGRATE: it can be read as it was, and who writes it waits.

use crate::engine::client::Caller;
use crate::engine::core::Core;
use crate::engine::execute::{Call, OwnedCall};
use crate::engine::spec::{CommandSpec, Flags};
use crate::keyspace::LoadedValue;
use crate::persistence::rdb::Sliced;
use crate::persistence::rdb::payload::PayloadError;
use crate::resp::Args;

/// A payload of so many bytes may be a value that is made in slices.
const PAYLOAD_BYTES_MIN: usize = 64 << 10;
/// Elements between two looks at the clock.
const STEP_ELEMENTS: usize = 128;

/// One value in the making.
pub struct Restore {
    call: OwnedCall,
    /// The place of the request among its client's.
    pub sequence: u32,
    /// None once the value is made.
    sliced: Option<Sliced>,
    made: Option<Result<LoadedValue<'static>, PayloadError>>,
}

/// Whether the value of this RESTORE may be made in slices: not where the next command must not wait for it.
pub fn may_be_sliced(caller: &Caller, args: &Args<'_>) -> bool {
    !caller.must_not_wait && has_large_payload(args)
}

fn has_large_payload(args: &Args<'_>) -> bool {
    args.get(3).is_some_and(|payload| payload.len() >= PAYLOAD_BYTES_MIN)
}

/// Whether this request may lock keys: it is MIGRATE, or the RESTORE of a large value.
#[inline]
pub fn may_lock(spec: &CommandSpec, args: &Args<'_>) -> bool {
    spec.flags.has_any(Flags::LATE.and(Flags::SLICED))
        && spec.run.is_for_owner()
        && (spec.flags.has(Flags::LATE) || spec.flags.has(Flags::WRITE) && has_large_payload(args))
}

impl Restore {
    pub(super) fn new(call: &Call<'_>, sequence: u32, sliced: Sliced) -> Restore {
        Restore { call: OwnedCall::new(call), sequence, sliced: Some(sliced), made: None }
    }

    pub(super) fn key(&self) -> &[u8] {
        self.call.args.as_args().get(1).unwrap_or_default()
    }

    /// Goes on with the first of those in the making; the value itself when it is complete now. `None` when there is none.
    pub fn go_on(core: &mut Core) -> Option<Option<Restore>> {
        let key_moves = &mut core.key_moves;
        let (number, restore) = key_moves.restores.iter_mut().next()?;
        let failed = |error: crate::persistence::rdb::RdbError| PayloadError::Value(error.to_string());
        let made = match restore.sliced.as_mut()?.go_on(STEP_ELEMENTS) {
            Ok(true) => return Some(None),
            Ok(false) => restore.sliced.take()?.finish().map_err(failed),
            Err(error) => Err(failed(error)),
        };
        restore.made = Some(made);
        let restore = key_moves.restores.remove(number);
        key_moves.unlock(restore.key());
        Some(Some(restore))
    }

    /// Lets the handler have the value that is made; the request that is to be run now. [`Restore::done`] follows.
    pub fn prepare(self, core: &mut Core) -> OwnedCall {
        core.key_moves.made = self.made;
        core.blocked.resume_put_off();
        self.call
    }

    /// The request has been run, or refused.
    pub fn done(core: &mut Core) {
        core.key_moves.made = None;
    }
}
