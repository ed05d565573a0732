//! A source that serves moved keys again has their target drop its receipts (core 0).
//!
//! That is so when a slot stops MIGRATING and stays here, and when a new primary has got no receipts. Clients may then write
//! these keys here, and a receipt would delete the new value at the next start. The source repeats its request until the
//! target has answered. The target also drops a slot's receipts at each SETSLOT IMPORTING, in case the source has died first.

use std::collections::BTreeMap;

use super::link::{Report, TargetAttempt};
use super::{ownership, safeguard, send, state, state_mut};
use crate::base::client_ref::ClientRef;
use crate::base::hex::HexId;
use crate::base::slot::{Slot, SlotSet};
use crate::engine::error::CommandError;
use crate::resp::Args;
use crate::runtime::features::{FirstHost, Host, retired};

/// The pause after an attempt that has not reached the target.
const RETRY_MS: u64 = 250;

/// What is still to be revoked, by target.
pub(super) type Revocations = BTreeMap<HexId, Revocation>;

/// What one target must be told.
#[derive(Default)]
pub(super) struct Revocation {
    /// The slots that no attempt under way names.
    waiting: SlotSet,
    attempt: Option<(TargetAttempt, SlotSet)>,
    /// When the next attempt may begin, in monotonic milliseconds.
    due_ms: u64,
}

/// Has `target` drop its receipts for the keys of `slot`.
pub(super) fn revoke(host: &mut impl Host, target: HexId, slot: Slot) {
    state_mut(host).revocations.entry(target).or_default().waiting.insert(slot);
}

/// Begins the attempts that are due, and takes their outcomes.
#[inline]
pub(super) fn poll(host: &mut impl FirstHost) {
    if !state(host).revocations.is_empty() {
        let mut revocations = std::mem::take(&mut state_mut(host).revocations);
        revocations.retain(|target, revocation| revocation.go_on(host, *target));
        state_mut(host).revocations = revocations;
    }
}

impl Revocation {
    /// Returns false when nothing is left to do.
    fn go_on(&mut self, host: &mut impl FirstHost, target: HexId) -> bool {
        self.take_outcome(host);
        if self.attempt.is_some() || host.now_ms() < self.due_ms {
            return true;
        }
        if self.waiting.is_empty() || !safeguard::is_slotcore(host, Some(target)) {
            return false;
        }
        match ownership::ask_about(host, target, &["REVOKE"], &self.waiting) {
            Ok(attempt) => self.attempt = Some((attempt, std::mem::take(&mut self.waiting))),
            Err(_) => self.due_ms = host.now_ms() + RETRY_MS,
        }
        true
    }

    /// An error reply ends the matter too: such a target would also refuse to show its receipts.
    fn take_outcome(&mut self, host: &mut impl Host) {
        let report = self.attempt.as_ref().and_then(|(attempt, _)| attempt.outcome());
        let Some((attempt, slots)) = self.attempt.take_if(|_| report.is_some()) else { return };
        retired::join_later(host, [attempt.thread.retire()]);
        if matches!(report, Some(Report::Failed(_))) {
            self.waiting.extend(slots.iter());
            self.due_ms = host.now_ms() + RETRY_MS;
        }
    }
}

/// CLUSTER SYNCSLOTS REVOKE [slot ...].
pub(super) fn hear(host: &mut impl Host, client: ClientRef, args: &Args<'_>) -> Result<(), CommandError> {
    ownership::slots_from(args, 3)?.iter().for_each(|slot| ownership::receipts(host).revoke(slot));
    send(host, client, b"+OK\r\n".into());
    Ok(())
}
