//! What became of the keys of the snapshots, and the lines that say so.

use super::Mode;
use crate::admin::arguments::copy::Existing;
use crate::admin::backup::sample::Sample;
use crate::admin::output::{Output, keys};

#[derive(Default)]
pub struct Tally {
    /// Sent to the target, or compared with it. This includes the next three.
    pub sent: u64,
    /// The target lacks them. Only a preview counts these.
    pub lacking: Sample,
    pub equal: Sample,
    /// The target had them with other contents, or with contents that were not compared because they are replaced.
    pub differing: Sample,
    pub expired: Sample,
    /// In a database that `--cluster-db` leaves out.
    pub other_db: u64,
    /// In a slot that their shard did not serve. Clients of the source could not see them.
    pub stray: u64,
}

impl Tally {
    /// How many of the sent keys a restore has written.
    pub fn written(&self, existing: Existing) -> u64 {
        let kept = if existing == Existing::Keep { self.differing.count() } else { 0 };
        self.sent - self.equal.count() - kept
    }

    /// Prints a line for each outcome, except for the keys that were simply copied.
    pub fn print(&self, mode: Mode, existing: Existing, output: &mut Output) {
        let counted = |number: u64| (number > 0).then(|| keys(number));
        let named = |sample: &Sample| (!sample.is_empty()).then(|| sample.as_keys());
        let is_preview = mode == Mode::Preview;
        let equal = match is_preview {
            true => ("Would be left, with the same contents", named(&self.equal)),
            false => ("Already there with the same contents", counted(self.equal.count())),
        };
        for (label, which) in [
            ("Would be added", is_preview.then(|| self.lacking.as_keys())),
            (label_of_differing(is_preview, existing), named(&self.differing)),
            equal,
            ("Skipped as expired", named(&self.expired)),
            ("Skipped in other databases", counted(self.other_db)),
            ("Skipped in slots that their shard did not serve", counted(self.stray)),
        ] {
            if let Some(which) = which {
                output.line(&format!("{label}: {which}."));
            }
        }
    }
}

/// What happens to things that the target has with other contents.
pub fn label_of_differing(is_preview: bool, existing: Existing) -> &'static str {
    match (existing, is_preview) {
        (Existing::Refuse, _) => "In conflict",
        (Existing::Keep, true) => "Would be kept, with other contents",
        (Existing::Keep, false) => "Kept, with other contents",
        (Existing::Replace, true) => "Would be replaced",
        (Existing::Replace, false) => "Replaced",
    }
}
