//! Rewrites: a snapshot becomes the base of the append-only files.
//!
//! The snapshot is written under a name of its own. Only a job on the folder makes it the base, and commits the manifest
//! that names it. So a rewrite that was given up before has changed nothing, whenever its snapshot is done.
//!
//! The first rewrite after `appendonly yes` begins the files. With `appendonly no`, a rewrite writes a base that stands
//! alone. The folder is open and locked only meanwhile.

use std::path::PathBuf;

use super::{Action, Context, Files, FolderFacts, RETRY_AFTER_MS, Stage};
use crate::base::core_id::CoreSet;
use crate::persistence::aof::orders::SwitchKind;

/// Where the snapshot of a rewrite is written.
pub struct RewritePlace {
    pub folder: PathBuf,
    /// No other file ever has this name.
    pub name: String,
    /// The number of the first incremental file behind the base.
    pub first: u64,
}

/// A rewrite under way.
pub struct Rewrite {
    pub place: RewritePlace,
    /// There were no append-only files before. The cores begin to record at its cut.
    pub begins_files: bool,
    /// The cores switch to new files at its cut.
    pub switches_files: bool,
    /// The snapshot is complete, and not the base yet.
    is_written: bool,
    is_given_up: bool,
}

impl Rewrite {
    pub(super) fn path(&self) -> PathBuf {
        self.place.folder.join(&self.place.name)
    }

    /// Whether the snapshot must become the base now.
    pub(super) fn is_ready(&self) -> bool {
        self.is_written && !self.is_given_up
    }
}

impl Files {
    pub fn rewrite(&self) -> Option<&Rewrite> {
        self.rewrite.as_ref()
    }

    /// Whether a rewrite is under way that has not been given up.
    pub(super) fn is_rewriting(&self) -> bool {
        self.rewrite.as_ref().is_some_and(|rewrite| !rewrite.is_given_up)
    }

    /// Begins a rewrite if one is due, and returns true then.
    pub fn begin_due_rewrite<F>(&mut self, cx: &mut Context<'_, F>) -> bool {
        let is_busy = !self.may_rewrite(cx);
        let is_due = cx.books.is_rewrite_due(cx.config, cx.facts.now_s, is_busy, cx.facts.is_importing);
        if is_due {
            cx.books.begin_rewrite(cx.facts.now_s);
            self.begin_rewrite(cx);
        }
        is_due
    }

    /// Begins the rewrite that the books have already. Schedules it if something is in its way.
    pub fn begin_rewrite<F>(&mut self, cx: &mut Context<'_, F>) {
        if !self.may_rewrite(cx) {
            cx.books.end_rewrite(None, cx.facts.now_s);
            return cx.books.schedule();
        }
        self.rewrites_count += 1;
        if self.stage == Stage::Off {
            self.opening = Some(cx.wants_records());
            cx.books.has_folder = true;
        } else if self.overlap.is_none() {
            return self.begin_overlap(cx, SwitchKind::Cut, CoreSet::first(cx.facts.writers_count));
        }
        self.drop_spare_files();
        cx.actions.push(Action::OpenFolder(self.rewrites_count));
    }

    /// The spare files for the rewrite are made, or cannot be. Something may have come in its way meanwhile.
    pub(super) fn on_rewrite_prepared<F>(&mut self, cx: &mut Context<'_, F>) {
        let is_wanted = self.stage == Stage::On && cx.wants_records();
        if is_wanted && !self.are_being_made() && cx.facts.may_save {
            return cx.actions.push(Action::OpenFolder(self.rewrites_count));
        }
        cx.books.end_rewrite(None, cx.facts.now_s);
        if is_wanted {
            cx.books.schedule();
        }
        self.advance(cx);
    }

    /// The folder is open for the rewrite, or this line for the log says why not.
    pub fn folder_opened<F>(&mut self, cx: &mut Context<'_, F>, opened: Result<(FolderFacts, RewritePlace), String>) {
        let is_off = self.stage == Stage::Off;
        let begins_files = is_off && cx.wants_records();
        if let Some(was_to_begin_files) = self.opening.take() {
            let is_unwanted = was_to_begin_files && !begins_files;
            if is_unwanted || !self.may_rewrite(cx) {
                cx.books.end_rewrite(None, cx.facts.now_s);
                if !is_unwanted {
                    cx.books.schedule();
                }
                return self.close_folder(cx);
            }
            cx.books.has_folder = opened.is_ok();
        }
        if begins_files {
            cx.books.folder_reports(opened.as_ref().err().cloned());
            cx.actions.push(Action::PublishRefusal);
        }
        match opened {
            Ok((folder, place)) => {
                let rewrite =
                    Rewrite { place, begins_files, switches_files: !is_off, is_written: false, is_given_up: false };
                (self.folder, self.rewrite, cx.books.has_folder) = (Some(folder), Some(rewrite), true);
                cx.actions.push(Action::BeginSnapshot);
            }
            Err(line) => {
                tracing::warn!("{line}");
                self.retry_ms = cx.facts.now_ms + RETRY_AFTER_MS;
                cx.books.end_rewrite(Some(false), cx.facts.now_s);
            }
        }
    }

    /// The snapshot for the base has ended. `outcome` is `None` if it was given up.
    pub fn base_is_written<F>(&mut self, cx: &mut Context<'_, F>, outcome: Option<bool>) {
        match &mut self.rewrite {
            Some(rewrite) if rewrite.is_given_up => self.end_rewrite(cx, None),
            Some(rewrite) if outcome == Some(true) => rewrite.is_written = true,
            _ => self.end_rewrite(cx, outcome),
        }
    }

    /// Gives up the rewrite under way, unless its base is already being named.
    pub fn give_up_rewrite<F>(&mut self, cx: &mut Context<'_, F>) {
        let is_naming = self.is_naming();
        let Some(rewrite) = self.rewrite.as_mut().filter(|_| !is_naming) else { return };
        rewrite.is_given_up = true;
        if cx.facts.is_writing_base {
            // The rewrite ends when all cores have cleared the snapshot away.
            return cx.actions.push(Action::GiveUpSnapshot);
        }
        cx.actions.push(Action::TakeSnapshotBack);
        self.end_rewrite(cx, None);
    }

    pub(super) fn end_rewrite<F>(&mut self, cx: &mut Context<'_, F>, outcome: Option<bool>) {
        let Some(rewrite) = self.rewrite.take() else { return };
        match outcome {
            Some(true) => tracing::info!("Background AOF rewrite finished successfully"),
            Some(false) => tracing::warn!("Background AOF rewrite terminated with error"),
            None => tracing::warn!("Background AOF rewrite was given up"),
        }
        cx.books.end_rewrite(outcome, cx.facts.now_s);
        if self.stage == Stage::Off {
            self.close_folder(cx);
        }
        if outcome == Some(true) {
            return;
        }
        cx.actions.push(Action::Delete(rewrite.path()));
        if rewrite.begins_files {
            if outcome.is_some() {
                self.retry_ms = cx.facts.now_ms + RETRY_AFTER_MS;
            }
            self.end(cx);
        }
    }

    /// Whether nothing is in the way of a rewrite.
    fn may_rewrite<F>(&self, cx: &Context<'_, F>) -> bool {
        let is_free = match self.stage {
            Stage::On => self.folder.is_some() && self.unopened_count == 0,
            // While a primary's data are missing, the old files stay as they are.
            Stage::Off => cx.facts.now_ms >= self.retry_ms && (cx.wants_records() || !cx.config.appendonly),
            Stage::Begins | Stage::Ends { .. } => false,
        };
        // An overlap with a file that cannot be synced ends only by a rewrite.
        let is_pending = if cx.books.failure().is_some() { self.are_being_made() } else { self.are_pending() };
        is_free && self.rewrite.is_none() && !is_pending && cx.facts.may_save
    }
}
