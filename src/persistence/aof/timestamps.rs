//! Decides which annotations tell the time in one core's append-only files (`aof-timestamp-enabled`).
//!
//! `check-aof --truncate-to-timestamp` must know which records a timestamp covers. So the files also say where the
//! setting went on or off.

use super::format::{self, TIMESTAMPS_OFF, TIMESTAMPS_ON};

/// What a core has last said about time in its files.
#[derive(Default)]
pub struct Timestamps {
    /// The files say that their records have timestamps.
    are_on: bool,
    /// The last timestamp of the current file in Unix seconds, or 0.
    last_s: i64,
}

impl Timestamps {
    /// Whether the setting has gone on, and the file does not say so yet. It must, even if no record follows: only a
    /// timestamp shows that the records before it are older than a given time.
    pub fn must_begin(&self, is_enabled: bool) -> bool {
        is_enabled && !self.are_on
    }

    /// The next records go to another file, which needs a timestamp of its own.
    pub fn begin_file(&mut self) {
        self.last_s = 0;
    }

    /// Returns the annotations that must precede records of the Unix second `now_s`. Mostly there are none.
    #[inline]
    pub fn take_due(&mut self, is_enabled: bool, now_s: i64) -> String {
        let change = match (std::mem::replace(&mut self.are_on, is_enabled), is_enabled) {
            (false, true) => TIMESTAMPS_ON,
            (true, false) => TIMESTAMPS_OFF,
            (true, true) if now_s > self.last_s => "",
            _ => return String::new(),
        };
        self.last_s = now_s;
        format::timestamp(now_s) + change
    }
}
