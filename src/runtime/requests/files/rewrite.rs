//! Rewrites of the append-only files: a snapshot that becomes their base. Core 0's.
//!
//! The snapshot is written under a name of its own. Only the thread that has the folder makes it the base, and commits the manifest that
//! names it: a rewrite that was given up before has changed nothing, whenever its snapshot is done.
//!
//! The first rewrite after `appendonly yes` begins the files. With `appendonly no` a rewrite writes a base that stands alone; the folder
//! is open, and locked, only meanwhile.

use std::path::PathBuf;

use super::{Files, RETRY_AFTER_MS, Stage};
use crate::base::core_id::CoreId;
use crate::persistence::saving::SaveFor;
use crate::runtime::persistence::append_only::Folder;
use crate::runtime::persistence::append_only::folder::remove;
use crate::runtime::requests::Requests;
use crate::runtime::requests::snapshots::Outcome;

/// A rewrite under way.
pub(in crate::runtime::requests) struct Rewrite {
    /// Where the snapshot is written. No other file is ever called so.
    pub folder: PathBuf,
    pub name: String,
    /// The number of the first incremental file behind the base.
    pub(super) first: u64,
    /// The snapshot is complete, and no base yet.
    is_written: bool,
    /// It is of no use any more.
    is_given_up: bool,
    /// There were no append-only files before: the cores begin to record at its cut.
    pub begins: bool,
    /// `appendonly no`: no core records what follows.
    pub stands_alone: bool,
}

impl Rewrite {
    pub(super) fn path(&self) -> PathBuf {
        self.folder.join(&self.name)
    }

    pub(super) fn is_given_up(&self) -> bool {
        self.is_given_up
    }

    /// Whether the snapshot is to become the base now.
    pub(super) fn is_ready(&self) -> bool {
        self.is_written && !self.is_given_up
    }
}

impl Files {
    /// Deletes snapshots that are of no use. They may be large, so that a thread does it; without one they stay until the next time.
    fn clear_away(&mut self) {
        if self.needless.is_empty() {
            return;
        }
        let paths = self.needless.clone();
        let thread = std::thread::Builder::new().name("append-only".to_owned());
        if thread.spawn(move || remove(paths)).is_ok() {
            self.needless.clear();
        }
    }
}

impl Requests {
    /// Whether nothing is in the way of a rewrite.
    fn may_rewrite(&self) -> bool {
        let is_free = match self.files.stage {
            Stage::On => self.folder.is_some(),
            // While a primary's data are missing the old files stay as they are.
            Stage::Off if self.now_ms() < self.files.retry_ms => false,
            Stage::Off => self.core.records_in_files() || !self.core.config.appendonly,
            Stage::Begins | Stage::Ends { .. } => false,
        };
        is_free
            && self.files.rewrite.is_none()
            && !self.are_files_pending()
            && self.save.is_none()
            && self.asked_saves.is_empty()
            && self.ending.is_none()
            && self.core.has_whole_data()
            && !self.has_received_data()
            && !self.is_relocating()
    }

    /// Begins a rewrite if one is due. True when it has.
    pub(super) fn begin_due_rewrite(&mut self) -> bool {
        let (now_s, is_busy) = (self.core.clock.unix().seconds(), !self.may_rewrite());
        let node = self.core.node();
        let is_due = node.persistence.append_only.is_rewrite_due(&node.config, now_s, is_busy);
        if is_due {
            node.persistence.append_only.begin_rewrite(now_s);
            self.begin_rewrite();
        }
        is_due
    }

    /// Begins a rewrite, which `commands::persistence` has in its books already.
    pub(in crate::runtime::requests) fn begin_rewrite(&mut self) {
        let now_s = self.core.clock.unix().seconds();
        if !self.may_rewrite() {
            // In a moment.
            let books = &mut self.core.node().persistence.append_only;
            books.end_rewrite(None, now_s);
            return books.schedule();
        }
        let is_off = self.files.stage == Stage::Off;
        let begins = is_off && self.core.records_in_files();
        let folder = match self.folder.take() {
            Some(folder) => Ok(folder),
            None => Folder::open(&self.core.config),
        };
        let failure = folder.as_ref().err().cloned();
        if begins {
            self.core.node().persistence.append_only.folder_reports(failure.clone());
            self.publish_disk_view();
        }
        let Ok(folder) = folder else {
            tracing::warn!("{}", failure.unwrap_or_default());
            self.files.retry_ms = self.now_ms() + RETRY_AFTER_MS;
            return self.core.node().persistence.append_only.end_rewrite(Some(false), now_s);
        };
        tracing::info!("Background append only file rewriting started by pid {}", self.core.facts.process_id);
        self.files.rewrites_count += 1;
        self.files.rewrite = Some(Rewrite {
            folder: folder.path().to_owned(),
            name: folder.temporary_name("rewriteaof", self.files.rewrites_count),
            first: folder.next_increment(),
            is_written: false,
            is_given_up: false,
            begins,
            stands_alone: is_off && !begins,
        });
        self.folder = Some(folder);
        self.core.node().persistence.append_only.has_folder = true;
        self.begin_save(SaveFor::Rewrite, None);
    }

    /// The snapshot for the base has ended; `outcome` is `None` when it was given up.
    pub(in crate::runtime::requests) fn base_is_written(&mut self, outcome: Option<bool>) {
        match (&mut self.files.rewrite, outcome) {
            (Some(rewrite), Some(true)) if !rewrite.is_given_up => rewrite.is_written = true,
            (Some(rewrite), _) if rewrite.is_given_up => self.end_rewrite(None),
            (Some(_), _) => self.end_rewrite(outcome),
            (None, _) => {}
        }
    }

    pub(super) fn end_rewrite(&mut self, outcome: Option<bool>) {
        let now_s = self.core.clock.unix().seconds();
        let Some(rewrite) = self.files.rewrite.take() else { return };
        match outcome {
            Some(true) => tracing::info!("Background AOF rewrite finished successfully"),
            Some(false) => tracing::warn!("Background AOF rewrite terminated with error"),
            None => tracing::warn!("Background AOF rewrite was given up"),
        }
        if outcome != Some(true) {
            self.files.needless.push(rewrite.path());
        } else if self.core.config.appendonly {
            self.cluster_step(|machine, _| machine.end_files());
        }
        self.core.node().persistence.append_only.end_rewrite(outcome, now_s);
        if self.files.stage == Stage::Off {
            self.close_folder();
        }
        if outcome != Some(true) && rewrite.begins {
            if outcome.is_some() {
                self.files.retry_ms = self.now_ms() + RETRY_AFTER_MS;
            }
            self.end_files();
        }
    }

    /// Gives the rewrite under way up, unless its base is already being named.
    pub(in crate::runtime::requests) fn give_up_rewrite(&mut self) {
        let is_naming = self.files.is_naming();
        let Some(rewrite) = self.files.rewrite.as_mut().filter(|_| !is_naming) else { return };
        rewrite.is_given_up = true;
        if self.is_saving_for(SaveFor::Rewrite) {
            // It ends when all cores have cleared it away.
            return self.give_up_save(Outcome::GivenUp);
        }
        self.take_saves_back(|purpose| purpose == SaveFor::Rewrite);
        self.end_rewrite(None);
    }

    /// Core 0's look at what is due, at each tick.
    pub(in crate::runtime::requests) fn tick_files(&mut self) {
        let figures = self.core.append_figures;
        self.append_size(CoreId::FIRST, figures.size_bytes, figures.base_bytes);
        if self.retired_writers.is_empty() {
            self.files.clear_away();
        }
        if !self.awaits_base() {
            self.tell_of_base();
        }
        self.advance_files();
        self.begin_due_rewrite();
    }
}
