//! The end of the node, by SHUTDOWN or a signal (core 0).
//!
//! ```text
//! `may_end`             its data would not be lost with it (`commands::server::shutdown`)
//! `wait_before_end`     keys that move arrive, and replicas get everything, or have had their time (`replication::leave`)
//! `go_on_ending`        where there are save points, or with SAVE: a snapshot, unless data are being loaded; else SAVE ends first
//! `end_node_with_files` when no core waits for an append-only file (`files`), every core stops after its turn
//! ```
//!
//! SHUTDOWN ABORT, or a snapshot that cannot be written, calls it off: who waits hears of an error, and the node goes on. BGSAVE and
//! BGREWRITEAOF, which it had given up, begin anew. A SIGINT behind another signal ends the process at once.

use super::Requests;
use super::message::Message;
use super::snapshots::{Outcome, Waiting, error_reply};
use crate::base::core_id::CoreId;
use crate::commands::server::shutdown;
use crate::engine::error::CommandError;
use crate::persistence::saving::{SaveFor, ShutdownOptions};
use crate::runtime::process;
use crate::runtime::supervisor;

/// SHUTDOWN, while it waits for a snapshot; core 0's.
pub(super) struct Ending {
    options: ShutdownOptions,
    /// It makes one of its own. Else it waits for that of SAVE, as if nothing had been run beside it.
    saves: bool,
    waiting: Vec<Waiting>,
}

impl Requests {
    /// Ends the node, once its data are in a file if they are to be.
    pub fn shut_down(&mut self, options: ShutdownOptions, waiting: Option<Waiting>) {
        if let Some(ending) = &mut self.ending {
            ending.waiting.extend(waiting);
            return;
        }
        // Replies and files wait for them, and a script may have no end.
        self.apply_put_aside_now();
        self.do_put_off();
        self.send_to_others(|| Message::DoPutOff);
        let Some(waiting) = self.wait_before_end(options, waiting) else { return };
        if self.files.rewrite.is_some() {
            self.give_up_rewrite();
            // If the node goes on after all.
            self.core.node().persistence.append_only.schedule();
        }
        // DEBUG RELOAD that has not begun to load: the data are all there, and go on to be.
        self.saved_to_reload(false);
        // Half of what is being loaded would take the place of the file that has all of it.
        let saves = self.core.has_whole_data() && options.save.unwrap_or(!self.core.config.save.is_empty());
        self.take_saves_back(|purpose| saves || purpose != SaveFor::Foreground);
        self.core.node().persistence.saving.set_shutting_down(true);
        self.ending = Some(Ending { options, saves, waiting: waiting.into_iter().collect() });
        if saves && self.save.is_some() {
            return self.give_up_save(Outcome::GivenUp);
        }
        self.go_on_ending();
    }

    /// SIGINT has come, or SIGTERM (core 0). A SIGINT behind another signal ends the process without what the node waits for.
    pub fn signalled(&mut self, is_interrupt: bool) {
        if is_interrupt && self.is_ending_by_signal() {
            tracing::warn!("You insist... exiting now.");
            self.remove_unfinished_file();
            process::exit(1);
        }
        let config = &self.core.config;
        let (name, options) = match is_interrupt {
            true => ("SIGINT", config.shutdown_on_sigint),
            false => ("SIGTERM", config.shutdown_on_sigterm),
        };
        tracing::warn!("Received {name} scheduling shutdown...");
        self.end_by_signal(name, shutdown::by_signal(options));
    }

    /// Nothing is in the way of the last snapshot, if the node is to end.
    pub(super) fn go_on_ending(&mut self) {
        match self.ending {
            Some(Ending { options, saves: true, .. }) => self.begin_last_save(options),
            Some(Ending { options, .. }) if !self.has_save_in_foreground() => self.end_node_with_files(options),
            _ => {}
        }
    }

    fn begin_last_save(&mut self, options: ShutdownOptions) {
        tracing::info!("Saving the final RDB snapshot before exiting.");
        let (now_s, purpose) = (self.core.clock.unix().seconds(), SaveFor::Shutdown(options));
        self.core.node().persistence.saving.begin(purpose, now_s);
        self.begin_save(purpose, None);
    }

    pub(super) fn saved_for_shutdown(&mut self, options: ShutdownOptions, outcome: Outcome) {
        if outcome == Outcome::Failed {
            tracing::warn!("Error trying to save the DB, can't exit.");
        }
        match outcome {
            Outcome::Saved => self.end_node_with_files(options),
            Outcome::Failed if options.force => self.end_node_with_files(options),
            // SHUTDOWN was called off; there may be another by now.
            Outcome::GivenUp => self.go_on_ending(),
            Outcome::Failed => {
                shutdown::log_failure();
                supervisor::cannot_stop();
                self.call_shutdown_off();
            }
        }
    }

    /// SHUTDOWN ABORT, or the data could not be saved: the node goes on.
    pub(in crate::runtime::requests) fn call_shutdown_off(&mut self) {
        self.stay();
        let Some(ending) = self.ending.take() else { return };
        self.core.node().persistence.saving.set_shutting_down(false);
        self.files.call_end_off();
        if self.is_last_save_under_way() {
            self.give_up_save(Outcome::GivenUp);
        }
        self.take_saves_back(|purpose| matches!(purpose, SaveFor::Shutdown(_)));
        if ending.waiting.is_empty() {
            tracing::warn!(
                "SIGTERM received but errors trying to shut down the server, check the logs for more information"
            );
        }
        self.answer_all_with_shutdown_error(ending.waiting);
        if ending.saves {
            self.release_output();
        }
    }

    pub(super) fn answer_all_with_shutdown_error(&mut self, waiting: Vec<Waiting>) {
        for (target, _) in waiting {
            let error = CommandError::text_static("ERR Errors trying to SHUTDOWN. Check logs.");
            self.answer(target, error_reply(&error));
        }
    }

    /// Every core stops after its turn. A file that is not complete goes.
    pub(super) fn stop_all_cores(&mut self, options: ShutdownOptions) {
        assert!(self.core.id == CoreId::FIRST, "core 0 ends the node");
        // It cannot be called off any more.
        supervisor::stopping();
        self.core.node().persistence.saving.set_shutting_down(false);
        self.remove_unfinished_file();
        self.send_to_others(|| Message::Stop);
        self.stopped = Some(Some(options));
    }
}
