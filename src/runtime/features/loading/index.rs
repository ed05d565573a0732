//! A first pass through a file of commands, which finds its sections and what they change. No file says that: it may be
//! of any number of cores, and Redis may have gone on with it. All files take this pass at the same time.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::commands::{CommandCutter, FILE_KIND};
use super::parcel::Shared;
use super::plan::PlannedFile;
use super::section::{self, Section};
use super::window::Window;
use crate::engine::replay::{Destination, Routes};
use crate::engine::spec::Trait;
use crate::persistence::loading::interleaving::{Reach, Subject, Track};
use crate::runtime::features::aof::start::{Findings, ScanRules};

/// What the pass has found.
pub struct Index {
    pub file: Arc<PlannedFile>,
    /// The sections have no bytes.
    pub track: Track<Section>,
    pub findings: Findings,
}

impl Index {
    /// Whether the pass pays for a file, if all incremental files have `increments_bytes`. Little could run beside a file
    /// that has most of these.
    pub fn pays(file: &PlannedFile, increments_bytes: u64, routes: &Routes) -> bool {
        routes.owners.cores_count() > 1 && file.inspected().is_incremental() && file.bytes <= increments_bytes / 3 * 2
    }

    /// Reads the whole file, which counts as half of its loading. `None` if it begins as an RDB file.
    ///
    /// # Errors
    /// A line for the operator.
    pub fn of(
        file: Arc<PlannedFile>,
        routes: &Routes,
        shared: &Shared,
        rules: &ScanRules,
    ) -> Result<Option<Index>, String> {
        let window = Window::open(&file, FILE_KIND)?;
        if window.has_records() {
            return Ok(None);
        }
        let mut cutter = CommandCutter::new(window, routes, rules);
        let mut reach = Reach::default();
        let mut sections = Vec::new();
        let mut buffer = Vec::new();
        while let Some(mut section) = cutter.next_section(buffer, |offset, args| {
            if let Some(subject) = subject_of(section::destination(&file, offset, args, routes)?) {
                reach.note(subject, offset);
            }
            Ok(())
        })? {
            buffer = std::mem::take(&mut section.bytes);
            let half_bytes = section.progress_bytes / 2;
            section.progress_bytes -= half_bytes;
            shared.handed_bytes.fetch_add(half_bytes, Ordering::Relaxed);
            sections.push((section.offset, section));
        }
        Ok(Some(Index { file, track: Track::new(sections, &reach), findings: cutter.finish()? }))
    }
}

/// What a command may read or change.
#[inline]
fn subject_of(destination: Destination) -> Option<Subject> {
    Some(match destination {
        Destination::Select(_) | Destination::Nowhere => return None,
        Destination::Core { command, slot: Some(slot), .. } if !command.spec().runs_script() => Subject::Slot(slot),
        Destination::Core { command, .. } if command.spec().has(Trait::ChangesDefinitions) => Subject::Libraries,
        Destination::Core { .. } | Destination::EveryCore(_) => Subject::Everything,
    })
}
