//! Lets cores switch files without waiting for an fsync.
//!
//! ```text
//! Prepare   before a rewrite or a relocation: a job makes empty *spare* files, and the manifest names them
//! switch    a core gets its spare file as soon as the records that it builds on are written
//! Settle    when those records are durable: a job notes that in the manifest, and removes unused spare files
//! ```
//!
//! In between, old and new files *overlap*: a loss of power can shorten both. A start notices that
//! (`format::predecessors`). There is one overlap at a time. A core without a spare file waits for its fsync and for a job.

use super::{Action, Context, Files, FolderJob, Stage};
use crate::base::core_id::{CoreId, CoreSet};
use crate::persistence::aof::format::FileEnd;
use crate::persistence::aof::orders::{Boundary, FileOrder, Succession, SwitchKind};

/// The time from the making of spare files until their predecessors are durable.
pub(super) struct Overlap {
    /// The switches that the spare files are for.
    kind: SwitchKind,
    /// The cores that may still take their spare file.
    expected: CoreSet,
    /// The cores that have taken it, and whose switch of this number is not durable.
    unsynced: Vec<(CoreId, u64)>,
}

/// The cores that have given slots away in the last relocation.
#[derive(Default)]
pub(super) struct Givers {
    relocation: u64,
    /// Those whose records from before the relocation are not durable. Once these are written: where they end.
    unsynced: Vec<(CoreId, Option<FileEnd>)>,
    /// The takers that write to their new files, and may not sync them yet.
    pub takers: CoreSet,
}

impl Givers {
    /// Whether the records are durable that the takers in this relocation build on.
    pub fn are_durable(&self, relocation: u64) -> bool {
        relocation <= self.relocation && self.unsynced.is_empty()
    }

    /// Where those records end, as far as they are not durable. `None` until all are written.
    fn ends(&self, relocation: u64) -> Option<Vec<FileEnd>> {
        (relocation == self.relocation).then(|| self.unsynced.iter().map(|(_, end)| *end).collect())?
    }
}

impl Files {
    /// Makes spare files for the takers in the relocation of this number. The caller must repeat the call until it returns
    /// true: the files are ready then, or cannot be made.
    pub fn prepare_relocation<F>(&mut self, cx: &mut Context<'_, F>, relocation: u64, takers: CoreSet) -> bool {
        if self.stage != Stage::On || takers.is_empty() || cx.books.failure().is_some() {
            return true;
        }
        if self.prepared_relocation != relocation && !self.are_pending() {
            self.prepared_relocation = relocation;
            self.begin_overlap(cx, SwitchKind::HandOver(relocation), takers);
        }
        self.prepared_relocation == relocation && self.job.is_none()
    }

    /// The relocation that was prepared does not take place.
    pub fn cancel_relocation<F>(&mut self, cx: &mut Context<'_, F>) {
        if self.overlap.as_ref().is_some_and(|overlap| overlap.kind != SwitchKind::Cut) && !self.does_taker_wait() {
            self.drop_spare_files();
            self.advance(cx);
        }
    }

    /// These cores give slots away in the relocation of this number, and are about to report on their boundaries.
    pub fn expect_givers(&mut self, relocation: u64, givers: CoreSet) {
        self.givers.relocation = relocation;
        self.givers.unsynced = givers.iter().map(|core| (core, None)).collect();
    }

    pub(super) fn begin_overlap<F>(&mut self, cx: &mut Context<'_, F>, kind: SwitchKind, cores: CoreSet) {
        self.begin_job(
            cx,
            FolderJob::Prepare { cores: cores.iter().collect(), is_for_rewrite: kind == SwitchKind::Cut },
        );
        self.overlap = Some(Overlap { kind, expected: cores, unsynced: Vec::new() });
    }

    /// No more cores get their spare files.
    pub(super) fn drop_spare_files(&mut self) {
        self.overlap.iter_mut().for_each(|overlap| overlap.expected = CoreSet::default());
    }

    /// Whether a spare file waits for its core.
    pub(super) fn has_spare_files(&self) -> bool {
        self.overlap.as_ref().is_some_and(|overlap| !overlap.expected.is_empty())
    }

    /// Whether there is an overlap that needs nothing but its last job.
    pub(super) fn is_overlap_over(&self) -> bool {
        let is_synced = self.overlap.as_ref().is_some_and(|overlap| overlap.unsynced.is_empty());
        is_synced && !self.has_spare_files() && self.givers.takers.is_empty()
    }

    pub(super) fn on_boundary_written(&mut self, core: CoreId, boundary: Boundary, end: FileEnd) {
        match boundary {
            Boundary::Switch(number) => self.switch_mut(core, number).into_iter().for_each(|own| own.end = Some(end)),
            Boundary::SlotsLeft(relocation) if relocation == self.givers.relocation => {
                let giver = self.givers.unsynced.iter_mut().filter(|(giver, _)| *giver == core);
                giver.for_each(|(_, written)| *written = Some(end));
            }
            Boundary::SlotsLeft(_) => {}
        }
    }

    pub(super) fn on_boundary_durable<F>(&mut self, cx: &mut Context<'_, F>, core: CoreId, boundary: Boundary) {
        match boundary {
            Boundary::Switch(number) => {
                self.switch_mut(core, number).into_iter().for_each(|own| (own.is_safe, own.end) = (true, None));
                self.overlap.iter_mut().for_each(|overlap| overlap.unsynced.retain(|own| *own != (core, number)));
            }
            Boundary::SlotsLeft(relocation) if relocation == self.givers.relocation => {
                self.givers.unsynced.retain(|(giver, _)| *giver != core);
                if self.givers.unsynced.is_empty() {
                    for taker in std::mem::take(&mut self.givers.takers) {
                        self.order(cx, taker, FileOrder::GiversAreDurable);
                    }
                }
            }
            Boundary::SlotsLeft(_) => {}
        }
    }

    /// Gives their spare files to the cores whose predecessors are written.
    pub(super) fn hand_out_spare_files<F>(&mut self, cx: &mut Context<'_, F>) {
        let is_rewriting = self.is_rewriting();
        let Some(overlap) = &mut self.overlap else { return };
        let of_givers = match overlap.kind {
            SwitchKind::HandOver(relocation) => self.givers.ends(relocation),
            _ if is_rewriting => Some(Vec::new()),
            _ => return self.drop_spare_files(),
        };
        let Some(of_givers) = of_givers else { return };
        for core in overlap.expected {
            let Some(switches) = self.switched.get_mut(core.index()) else { continue };
            let written = switches.pop_front_if(|own| own.kind == overlap.kind && (own.is_safe || own.end.is_some()));
            let Some(switch) = written else { continue };
            overlap.expected.remove(core);
            overlap.unsynced.extend(switch.end.map(|_| (core, switch.number)));
            let awaits_givers = !of_givers.is_empty();
            if awaits_givers {
                self.givers.takers.insert(core);
            }
            let predecessors = of_givers.iter().copied().chain(switch.end).collect();
            let succession = Succession::Overlaps { predecessors, awaits_givers };
            cx.actions.push(Action::GiveSpareFile { core, begun_at: self.begun_at, succession });
        }
    }
}
