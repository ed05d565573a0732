//! A target that could not make the keys of a MIGRATE safe deletes them again, because their source keeps them.
//!
//! The source asks for that while it still holds writes to the keys (`key_moves::confirmation`). A request that comes after
//! the source has given up could delete newer values. So the target obeys it only on the connection on which it has refused
//! SECURE, and only for as long as that SECURE was allowed to wait.

use super::{MigrationDriver, Said, ownership, send, state_mut};
use crate::base::client_ref::ClientRef;
use crate::base::hex::HexId;
use crate::base::slot::{Slot, key_slot};
use crate::engine::error::CommandError;
use crate::engine::flush;
use crate::engine::migration::Discard;
use crate::resp::Args;
use crate::runtime::features::{Driver, FirstHost, Host};

const TOO_LATE: &str = "ERR CLUSTER SYNCSLOTS DISCARD must follow a refused SECURE at once";

/// Lets `client` discard keys once, within `limit_ms` (core 0).
pub(super) fn permit(host: &mut impl Host, client: ClientRef, limit_ms: u64) {
    let now_ms = host.now_ms();
    let permits = &mut state_mut(host).discard_permits;
    permits.retain(|(other, deadline_ms)| *other != client && now_ms < *deadline_ms);
    permits.push((client, now_ms + limit_ms));
}

/// CLUSTER SYNCSLOTS DISCARD term db key [key ...]: deletes keys of one IMPORTING slot, and their receipts (core 0).
pub(super) fn hear(host: &mut impl FirstHost, client: ClientRef, args: &Args<'_>) -> Result<(), CommandError> {
    let (term, db) = ownership::term_and_database(args)?;
    let slot = key_slot(args.get(5).ok_or(CommandError::Syntax)?);
    let keys: Vec<Box<[u8]>> = args.iter().skip(5).filter(|key| key_slot(key) == slot).map(Box::from).collect();
    let permit = state_mut(host).discard_permits.extract_if(.., |(other, _)| *other == client).next();
    let (_, deadline_ms) = permit.ok_or(CommandError::text_static(TOO_LATE))?;
    if !is_sent_by(host, term, slot) {
        return Err(CommandError::text_static("ERR The slot is not being imported from this primary"));
    }
    ownership::receipts(host).revoke_keys(slot, db, &keys);
    let owner = host.core().view.owners.owner(slot);
    MigrationDriver::send(host, owner, Said::Discard(Box::new(Discard { client, slot, db, keys, deadline_ms })));
    Ok(())
}

/// Whether `slot` is IMPORTING, and the primary of `term` is not known to have been replaced.
fn is_sent_by(host: &mut impl FirstHost, term: HexId, slot: Slot) -> bool {
    ownership::sources_of_open_slots(host).contains_key(&slot) && ownership::receipts(host).accepts(slot, term)
}

/// Deletes the keys on the core that has their slot, and replies (any core).
pub(super) fn carry_out(host: &mut impl Host, discard: Box<Discard>) {
    let owner = host.core().view.owners.owner(discard.slot);
    if host.now_ms() >= discard.deadline_ms {
        send(host, discard.client, format!("-{TOO_LATE}\r\n").into());
    } else if owner != host.core().view.id {
        MigrationDriver::send(host, owner, Said::Discard(discard));
    } else {
        flush::drop_moved_keys(host.core_mut(), discard.keys.iter().map(|key| (usize::from(discard.db), &**key)));
        send(host, discard.client, b"+OK\r\n".into());
        host.carry_out_effects();
    }
}
