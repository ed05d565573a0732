//! Keeps an attempt that fails again and again from flooding the log.

use super::hash::HashMap;

/// A line is not repeated for so long.
const QUIET_MS: u64 = 60_000;
/// So many lines are remembered, and so logged within that time.
const LINES_MAX: usize = 4096;

/// The lines that were logged in the last minute.
#[derive(Debug, Default)]
pub struct Repeats {
    /// When each was logged, in monotonic milliseconds.
    logged_ms: HashMap<String, u64>,
}

impl Repeats {
    /// Logs a warning, unless the same one was logged in the last minute. Returns whether it was logged now.
    pub fn warn(&mut self, now_ms: u64, line: &str) -> bool {
        let is_recent = |logged_ms: &u64| now_ms.saturating_sub(*logged_ms) < QUIET_MS;
        if self.logged_ms.get(line).is_some_and(is_recent) {
            return false;
        }
        self.logged_ms.retain(|_, logged_ms| is_recent(logged_ms));
        if self.logged_ms.len() >= LINES_MAX {
            return false;
        }
        self.logged_ms.insert(line.to_owned(), now_ms);
        tracing::warn!("{line}");
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_line_is_logged_once_a_minute() {
        let mut repeats = Repeats::default();
        let attempts = [(0, "a"), (1, "b"), (2, "a"), (QUIET_MS - 1, "a"), (QUIET_MS, "a"), (QUIET_MS, "b")];
        assert_eq!(attempts.map(|(now_ms, line)| repeats.warn(now_ms, line)), [true, true, false, false, true, false]);
    }
}
