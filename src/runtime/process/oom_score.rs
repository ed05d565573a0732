//! `oom-score-adj`: how readily the kernel ends this process when the machine runs out of memory.

use std::cell::Cell;
use std::{fs, io};

use crate::config::{Config, OomScoreAdj};

const PATH: &str = "/proc/self/oom_score_adj";
/// The kernel takes adjustments from minus this to this.
const ADJUSTMENT_MAX: i32 = 1000;

/// What this process has written.
#[derive(Default)]
pub struct OomScore {
    /// The adjustment from before the first change, and the one that was last wanted. `None` while nothing is changed.
    changed: Cell<Option<(i32, i32)>>,
}

impl OomScore {
    /// Gives the process the adjustment for its role, or the one that it has started with. Writes only a new value.
    ///
    /// # Errors
    /// The kernel refuses, as it does a lower value without `CAP_SYS_RESOURCE`. The same value is not tried again.
    pub fn apply(&self, config: &Config, is_replica: bool) -> io::Result<()> {
        let (first, last) = match self.changed.get() {
            Some(changed) => changed,
            None if config.oom_score_adj == OomScoreAdj::No => return Ok(()),
            None => read().map(|first| (first, first)).inspect_err(|_| self.changed.set(Some((0, 0))))?,
        };
        let value = config.oom_score_adj_values[usize::from(is_replica)];
        let wanted = match config.oom_score_adj {
            OomScoreAdj::No => first,
            OomScoreAdj::Relative => first + value,
            OomScoreAdj::Absolute => value,
        };
        let wanted = wanted.clamp(-ADJUSTMENT_MAX, ADJUSTMENT_MAX);
        self.changed.set((config.oom_score_adj != OomScoreAdj::No).then_some((first, wanted)));
        if wanted == last { Ok(()) } else { fs::write(PATH, wanted.to_string()) }
    }
}

fn read() -> io::Result<i32> {
    fs::read_to_string(PATH)?.trim().parse().map_err(io::Error::other)
}
