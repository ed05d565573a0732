//! A large value that is being made for RESTORE, in slices between which the core serves others.
//!
//! The handler begins it and is run again, with the same request, when the value is there. Until then the key is on its way, as with
//! MIGRATE: it can be read as it was, and who writes it waits.

use super::KeyMoves;
use crate::engine::call::{Call, OwnedCall};
use crate::engine::waiters::Blocked;
use crate::keyspace::LoadedValue;
use crate::persistence::rdb::Sliced;
use crate::persistence::rdb::payload::PayloadError;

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

impl Restore {
    pub(super) fn new(call: &Call<'_>, sequence: u32, sliced: Sliced) -> Restore {
        Restore { call: OwnedCall::new(call), sequence, sliced: Some(sliced), made: None }
    }

    pub(super) fn key(&self) -> &[u8] {
        self.call.args.as_args().get(1).unwrap_or_default()
    }

    /// Goes on with the first of those in the making; the value itself when it is complete now. `None` when there is none.
    pub fn go_on(key_moves: &mut KeyMoves) -> Option<Option<Restore>> {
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
    pub fn prepare(self, key_moves: &mut KeyMoves, blocked: &mut Blocked) -> OwnedCall {
        key_moves.made = self.made;
        blocked.resume_put_off();
        self.call
    }

    /// The request has been run, or refused.
    pub fn done(key_moves: &mut KeyMoves) {
        key_moves.made = None;
    }
}
