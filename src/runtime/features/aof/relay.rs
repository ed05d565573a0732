//! Without cluster mode, core 0 writes the only incremental file. While the slots are spread, all cores *relay* their records
//! to it, through its merge (`engine::write_log::journal`).
//!
//! A command can change keys of any cores there, so only one file can have all changes in an order that leads to the data.
//! Replies wait as they do for a core's own file (`engine::write_log`).

use crate::engine::write_log::journal::JournalReader;
use crate::runtime::features::{Feature, Host};

/// Makes a relaying core record for the file while there is one.
#[derive(Default)]
pub struct RelayDriver;

impl Feature for RelayDriver {
    type Message = !;

    #[inline]
    fn begin_turn(host: &mut impl Host) {
        follow_setting(host);
    }

    #[inline]
    fn end_turn(host: &mut impl Host) {
        follow_setting(host);
        let core = host.core_mut();
        if core.view.relays_records() {
            core.log.renew_relay_budget(&core.view);
            core.update_stalls();
        }
    }
}

/// A core relays from before the file begins until after it has ended. Core 0 drops what it does not need.
#[inline]
pub fn follow_setting(host: &mut impl Host) {
    let core = host.core_mut();
    if core.view.relays_records()
        && core.view.config.appendonly != core.log.journal.has_file()
        && !core.log.journal.has_open_unit()
        && (core.view.config.appendonly || !core.log.positions().is_first_recording())
    {
        core.set_journal(JournalReader::File, core.view.config.appendonly);
    }
}
