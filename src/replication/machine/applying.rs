//! How far the cores have applied the primary's stream.
//!
//! Core 0 applies its own part at once, and sends the other cores theirs in batches. The node has applied the stream up
//! to a place when all cores have.

use crate::base::core_id::CoreId;

/// No more is received while the cores have more than this to apply. Below half of it, receiving goes on.
const UNAPPLIED_BYTES_MAX: u64 = 16 << 20;

#[derive(Clone, Copy, Debug, Default)]
struct Progress {
    applied_place: u64,
    unapplied_bytes: u64,
}

/// What is on its way to the cores.
#[derive(Default)]
pub struct Applying {
    cores: Vec<Progress>,
    /// Nothing is received for now.
    is_paused: bool,
}

impl Applying {
    /// A stream begins or goes on at a place up to which the cores have everything, or will have.
    pub(super) fn begin(&mut self, cores_count: usize, place: u64) {
        self.cores.resize(cores_count, Progress::default());
        self.is_paused = false;
        self.cores.iter_mut().filter(|core| core.unapplied_bytes == 0).for_each(|core| core.applied_place = place);
    }

    /// A core is sent a batch about so many bytes of the stream, at least one.
    pub fn sent(&mut self, core: CoreId, bytes: u64) {
        self.cores[core.index()].unapplied_bytes += bytes;
    }

    /// A core has applied such a batch, and has everything up to `place`.
    pub fn applied(&mut self, core: CoreId, place: u64, bytes: u64) {
        let Some(progress) = self.cores.get_mut(core.index()) else { return };
        progress.applied_place = place;
        progress.unapplied_bytes = progress.unapplied_bytes.saturating_sub(bytes);
    }

    /// Up to where all cores have applied the stream, if it has come up to `end`.
    pub fn place(&self, end: u64) -> u64 {
        let behind = self.cores.iter().filter(|core| core.unapplied_bytes > 0);
        behind.map(|core| core.applied_place).min().unwrap_or(end)
    }

    /// Whether some core has not applied everything that it was sent.
    #[inline]
    pub fn is_behind(&self) -> bool {
        self.unapplied_bytes() > 0
    }

    /// Whether receiving must pause. `aside_bytes` wait on core 0.
    pub fn is_full(&self, aside_bytes: usize) -> bool {
        self.unapplied_bytes().max(aside_bytes as u64) >= UNAPPLIED_BYTES_MAX
    }

    /// Whether receiving may go on after a pause.
    pub fn has_room(&self, aside_bytes: usize) -> bool {
        self.unapplied_bytes().max(aside_bytes as u64) < UNAPPLIED_BYTES_MAX / 2
    }

    #[inline]
    pub fn is_paused(&self) -> bool {
        self.is_paused
    }

    /// Returns true if this is a change.
    pub fn set_paused(&mut self, is_paused: bool) -> bool {
        std::mem::replace(&mut self.is_paused, is_paused) != is_paused
    }

    fn unapplied_bytes(&self) -> u64 {
        self.cores.iter().map(|core| core.unapplied_bytes).sum()
    }
}
