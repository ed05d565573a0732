//! Without cluster mode, core 0 writes the only incremental file, and the other cores *relay* their records to it.
//!
//! A command can change keys of any cores there, so only one file can have all changes in an order that leads to the data.
//!
//! ```text
//! any core   holds the replies to its writes, and sends core 0 its journal at the end of the turn
//! core 0     appends that to its own journal, and confirms it when a reply to a write of its own could leave
//! that core  releases the replies
//! ```
//!
//! No record is in flight while keys are lent or slots move, so each key's changes stay in order. The cut of a rewrite
//! begins during a loan for the same reason (`snapshots::wants_loan`).

use std::ops::RangeInclusive;

use super::writer::{self, Unreleased};
use crate::base::core_id::CoreId;
use crate::engine::journal::{Databases, JournalReader};
use crate::engine::memory_limit;
use crate::persistence::aof::recorder::KeyScope;
use crate::runtime::features::events::{Event, emit};
use crate::runtime::features::{Driver, Feature, Host};
use crate::runtime::process::allocator::Uncounted;

/// What a relaying core and core 0 tell each other. Positions are those of the relaying core's journal.
pub enum RelayMessage {
    /// What the sender has recorded up to `position`, and the numbers of the batches of writes that end in it.
    Records { units: Uncounted, databases: Databases, position: u64, batches: Option<RangeInclusive<u64>> },
    /// Replies that wait for `position` may leave.
    Confirmed { position: u64, has_file: bool },
}

/// The state of a relaying core.
#[derive(Default)]
pub struct RelayDriver {
    sent_position: u64,
    /// `appendonly` is off, and core 0 has closed the file.
    has_file_ended: bool,
}

impl Feature for RelayDriver {
    type Message = RelayMessage;

    fn receive(host: &mut impl Host, from: CoreId, message: RelayMessage) {
        match message {
            RelayMessage::Records { units, databases, position, batches } => {
                append(host, from, &units, databases, position);
                batches.into_iter().for_each(|numbers| writer::add_batches(host, from, numbers));
            }
            RelayMessage::Confirmed { position, has_file } => {
                host.split::<Self>().1.has_file_ended = !has_file && !host.core().config.appendonly;
                writer::release_relayed(host, position);
            }
        }
    }

    #[inline]
    fn begin_turn(host: &mut impl Host) {
        if host.core().relays_records() {
            follow_setting(host);
        }
    }

    #[inline]
    fn end_turn(host: &mut impl Host) {
        flush(host);
    }
}

/// Sends core 0 what this core has recorded for the file, if it is a relaying core. The log must have had it.
#[inline]
pub fn flush(host: &mut impl Host) {
    if host.core().relays_records() && !host.core().journal.has_open_unit() {
        if host.core().journal.has_file() {
            send_records(host);
        }
        follow_setting(host);
    }
}

/// Tells a relaying core that its replies up to this position may leave (core 0).
pub fn confirm(host: &mut impl Host, to: CoreId, position: u64) {
    let has_file = host.core().journal.has_file();
    RelayDriver::send(host, to, RelayMessage::Confirmed { position, has_file });
}

fn send_records(host: &mut impl Host) {
    let awaited_position = writer::recorder(host).last_awaited_position();
    let (core, own) = host.split::<RelayDriver>();
    // A reply can wait for changes that core 0 has made to this core's keys.
    let batches = core.stamps.for_file.take();
    if !core.journal.is_empty() || awaited_position > own.sent_position || batches.is_some() {
        own.sent_position = core.journal.position();
        let (units, databases) = core.journal.take_relayed();
        let message = RelayMessage::Records { units: units.into(), databases, position: own.sent_position, batches };
        RelayDriver::send(host, CoreId::FIRST, message);
    }
}

/// A core relays from before the file begins until after it has ended. Core 0 drops what it does not need.
#[inline]
fn follow_setting(host: &mut impl Host) {
    let (core, own) = host.split::<RelayDriver>();
    own.has_file_ended &= !core.config.appendonly;
    let is_on = core.journal.has_file();
    let must_be_on = core.config.appendonly || is_on && !own.has_file_ended;
    if must_be_on != is_on {
        core.set_journal(JournalReader::File, must_be_on);
        let position = core.journal.position();
        writer::release_relayed(host, position);
    }
}

fn append(host: &mut impl Host, from: CoreId, units: &[u8], databases: Databases, position: u64) {
    if host.core().journal.has_file() && !units.is_empty() {
        host.core_mut().journal.break_unit();
        emit(host, Event::JournalBoundary);
        host.core_mut().journal.append_relayed(units, databases);
        // Other cores must not evict keys for these bytes.
        memory_limit::enter_spared(host.core_mut());
    }
    match writer::awaited_position(host, KeyScope::Write(None)) {
        Some(awaited) => writer::hold(host, awaited, Unreleased::Relayed { from, position }),
        None => confirm(host, from, position),
    }
}
