//! Without cluster mode, core 0 writes the only incremental file. While the slots are spread, all cores *relay* their records
//! to it, through its merge (`engine::journal`).
//!
//! A command can change keys of any cores there, so only one file can have all changes in an order that leads to the data.
//! Replies wait as they do for a core's own file (`engine::file_waits`).

use std::convert::Infallible;

use crate::engine::core::Core;
use crate::engine::journal::JournalReader;
use crate::engine::stalls;
use crate::persistence::aof::budget::transit_bytes_max;
use crate::runtime::features::{Feature, Host};

/// Makes a relaying core record for the file while there is one.
#[derive(Default)]
pub struct RelayDriver;

impl Feature for RelayDriver {
    type Message = Infallible;

    #[inline]
    fn begin_turn(host: &mut impl Host) {
        follow_setting(host);
    }

    #[inline]
    fn end_turn(host: &mut impl Host) {
        follow_setting(host);
        renew_budget(host.core_mut());
    }
}

/// Limits what a relaying core records in its next turn. The limits of the mesh and the merge see records only between turns.
#[inline]
fn renew_budget(core: &mut Core) {
    if core.view.relays_records() {
        let max_bytes =
            core.journal.recorded_bytes() + transit_bytes_max(&core.view.config, core.view.active_cores) as u64;
        core.stalls.set_disk_budget(core.journal.has_file().then_some(max_bytes));
        stalls::update(core);
    }
}

/// A core relays from before the file begins until after it has ended. Core 0 drops what it does not need.
#[inline]
pub fn follow_setting(host: &mut impl Host) {
    let core = host.core_mut();
    if core.view.relays_records()
        && core.view.config.appendonly != core.journal.has_file()
        && !core.journal.has_open_unit()
        && (core.view.config.appendonly || !core.stamps.board.is_first_recording())
    {
        core.set_journal(JournalReader::File, core.view.config.appendonly);
    }
}
