//! Without cluster mode, core 0 writes the only incremental file. While the slots are spread, all cores *relay* their records
//! to it, through its merge (`engine::journal`).
//!
//! A command can change keys of any cores there, so only one file can have all changes in an order that leads to the data.
//!
//! ```text
//! any core   holds the replies to its writes, and asks core 0 behind its records of the turn
//! core 0     has merged these, and confirms them when they are as safe as `appendfsync` requires
//! that core  releases the replies
//! ```

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use super::writer;
use crate::base::core_id::CoreId;
use crate::config::AppendFsync;
use crate::engine::journal::{JournalReader, Route};
use crate::persistence::aof::relayed::Stage;
use crate::runtime::features::{Driver, Feature, Host};

/// What a relaying core and core 0 tell each other. Positions count the bytes that the relaying core has recorded.
pub enum RelayMessage {
    /// The merge has released the sender's records up to `position`. The batches of writes with these numbers end in them.
    Merged { position: u64, batches: Option<RangeInclusive<u64>> },
    /// The records up to `position` are merged, but the disk is slow. Replies to reads may leave.
    Delayed { position: u64 },
    /// Replies that wait for `position` may leave.
    Confirmed { position: u64, has_file: bool },
}

/// Reads of changed keys wait for the write of the change, but only so long. Then the disk counts as slow.
const READ_PATIENCE_MS: u64 = 250;

/// The state of a relaying core, and that of core 0.
#[derive(Default)]
pub struct RelayDriver {
    sent_position: u64,
    /// `appendonly` is off, and core 0 has closed the file.
    has_file_ended: bool,
    /// On core 0, by relaying core: its last position that is not confirmed, and since when it has got no confirmation.
    held: BTreeMap<CoreId, (u64, u64)>,
}

impl Feature for RelayDriver {
    type Message = RelayMessage;

    fn receive(host: &mut impl Host, from: CoreId, message: RelayMessage) {
        match message {
            RelayMessage::Merged { position, batches } => {
                if !writer::hold_confirmation(host, from, position) {
                    confirm(host, from, position);
                } else if host.core().config.appendfsync != AppendFsync::Always {
                    let now_ms = host.now_ms();
                    let (last, since_ms) = host.split::<Self>().1.held.entry(from).or_insert((position, now_ms));
                    *last = position;
                    if now_ms - *since_ms >= READ_PATIENCE_MS {
                        Self::send(host, from, RelayMessage::Delayed { position });
                    }
                }
                batches.into_iter().for_each(|numbers| writer::add_batches(host, from, numbers));
            }
            RelayMessage::Delayed { position } => writer::release_relayed(host, Stage::Merged, position),
            RelayMessage::Confirmed { position, has_file } => {
                host.split::<Self>().1.has_file_ended = !has_file && !host.core().config.appendonly;
                writer::release_relayed(host, Stage::Safe, position);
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

    fn tick(host: &mut impl Host) {
        release_overdue_reads(host);
    }
}

/// Lets the cores answer reads that have had no confirmation for too long (core 0).
fn release_overdue_reads(host: &mut impl Host) {
    let now_ms = host.now_ms();
    let held = host.split::<RelayDriver>().1.held.iter();
    let overdue: Vec<_> = held
        .filter(|(_, (_, since_ms))| now_ms - since_ms >= READ_PATIENCE_MS)
        .map(|(core, (position, _))| (*core, *position))
        .collect();
    overdue.into_iter().for_each(|(core, position)| RelayDriver::send(host, core, RelayMessage::Delayed { position }));
}

/// Asks core 0 to confirm what this core has recorded for the file, if it relays that.
#[inline]
pub fn flush(host: &mut impl Host) {
    if host.core().journal.ordering.route() == Route::AllMerged && !host.core().journal.has_open_unit() {
        ask_for_confirmation(host);
        if host.core().relays_records() {
            follow_setting(host);
        }
    }
}

/// Tells a relaying core that its replies up to this position may leave (core 0).
pub fn confirm(host: &mut impl Host, to: CoreId, position: u64) {
    let (has_file, now_ms) = (host.core().journal.has_file(), host.now_ms());
    let held = &mut host.split::<RelayDriver>().1.held;
    let rest = held.remove(&to).filter(|(last, _)| *last > position);
    held.extend(rest.map(|(last, _)| (to, (last, now_ms))));
    RelayDriver::send(host, to, RelayMessage::Confirmed { position, has_file });
}

fn ask_for_confirmation(host: &mut impl Host) {
    let (core, own) = host.split::<RelayDriver>();
    let (position, batches) = (core.journal.recorded_bytes(), core.stamps.for_file.take());
    let is_new = std::mem::replace(&mut own.sent_position, position) < position;
    if is_new && core.journal.has_file() || batches.is_some() {
        RelayDriver::send_in_order(host, CoreId::FIRST, RelayMessage::Merged { position, batches });
    } else if is_new {
        // These records are only for the log. No reply may wait for them when a file begins.
        writer::release_relayed(host, Stage::Safe, position);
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
        let position = core.journal.recorded_bytes();
        writer::release_relayed(host, Stage::Safe, position);
    }
}
