//! A large value that is being made for RESTORE, in slices between which the core serves others.
//!
//! The handler begins it and is run again, with the same request, when the value is there. Until then the key is on its way, as with
//! MIGRATE: it can be read as it was, and who writes it waits.

use super::KeyMoves;
use crate::engine::call::{Call, OwnedCall};
use crate::engine::waiters::Blocked;
use crate::keyspace::LoadedValue;
use crate::persistence::rdb::payload::{LargePayload, PayloadError};
use crate::persistence::rdb::{Step, ValueDecoder};

/// One value in the making.
pub struct Restore {
    call: OwnedCall,
    /// The place of the request among its client's.
    pub sequence: u32,
    payload: LargePayload,
    made: Option<Result<LoadedValue<'static>, PayloadError>>,
}

/// The decoder of one core, with the number of its [`Restore`]. Unlike that, it cannot be lent to another core.
#[derive(Default)]
pub struct Decoding(Option<(usize, ValueDecoder)>);

impl Restore {
    pub(super) fn new(call: &Call<'_>, sequence: u32, payload: LargePayload) -> Restore {
        Restore { call: OwnedCall::new(call), sequence, payload, made: None }
    }

    pub(super) fn key(&self) -> &[u8] {
        self.call.args.as_args().get(1).unwrap_or_default()
    }

    /// Goes on with the first of those in the making; the value itself when it is complete now. `None` when there is none.
    pub fn go_on(key_moves: &mut KeyMoves, Decoding(decoding): &mut Decoding) -> Option<Option<Restore>> {
        let number =
            decoding.as_ref().map(|(number, _)| *number).or(key_moves.restores.iter().next().map(|it| it.0))?;
        let restore = key_moves.restores.get_mut(number)?;
        let decoder = decoding.take().map_or_else(|| restore.payload.decoder(), |(_, decoder)| Ok(decoder));
        let made = match decoder.and_then(|mut decoder| Ok((decoder.step()?, decoder))) {
            Ok((Step::Paused | Step::NeedsBytes, decoder)) => {
                *decoding = Some((number, decoder));
                return Some(None);
            }
            Ok((Step::Done(value), _)) => value.ok_or_else(|| PayloadError::Value("there are no elements".to_owned())),
            Err(error) => Err(PayloadError::Value(error.to_string())),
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
