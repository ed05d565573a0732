//! What files say about imports. A node that starts must drop the keys of an import that has not succeeded.
//!
//! ```text
//! <name> 0-5 9-9        the import has begun. More facts with this name add ranges
//! <name> success
//! <name> failed <why>
//! ```
//!
//! A snapshot has one fact for each import that is under way. An append-only file has facts as annotations.

use super::{Job, Jobs, Limits, Moment};
use crate::base::hex::HexId;
use crate::base::slot::Slot;

/// An annotation must be shorter than 1 KiB. A range has 12 bytes at most, and a character 4.
const RANGES_MAX: usize = 64;
const MESSAGE_CHARS_MAX: usize = 200;

/// The facts of an import that begins, each short enough for an annotation.
pub fn of_beginning(name: &HexId, ranges: &[(Slot, Slot)]) -> Vec<String> {
    let text = |(first, last): &(Slot, Slot)| format!(" {first}-{last}");
    ranges.chunks(RANGES_MAX).map(|ranges| format!("{name}{}", ranges.iter().map(text).collect::<String>())).collect()
}

/// The fact of an import that is over, short enough for an annotation.
pub fn of_end(name: &HexId, succeeded: bool, message: &str) -> String {
    let why: String = message.chars().filter(|char| !char.is_control()).take(MESSAGE_CHARS_MAX).collect();
    if succeeded { format!("{name} success") } else { format!("{name} failed {why}") }
}

impl Job {
    /// The fact of a snapshot, with all ranges.
    pub fn fact(&self) -> String {
        format!("{} {}", self.name, self.ranges_text())
    }
}

impl Jobs {
    /// Takes note of a fact. Text that is none says nothing.
    pub fn note_fact(&mut self, now: Moment, limits: &Limits, fact: &str) {
        let (name, rest) = fact.split_once(' ').unwrap_or((fact, ""));
        let Some(name) = HexId::parse(name.as_bytes()) else { return };
        if rest == "success" {
            return self.note_end(now, limits, &name, true, String::new());
        }
        if let Some(why) = rest.strip_prefix("failed ") {
            return self.note_end(now, limits, &name, false, why.to_owned());
        }
        let ranges = rest.split(' ').filter_map(range);
        let Some(job) = self.list.iter_mut().find(|job| job.name == name) else {
            return self.note_import(now, name, ranges.collect());
        };
        for (first, last) in ranges {
            if !job.slots.contains(first) {
                job.ranges.push((first, last));
                (first.get()..=last.get()).for_each(|slot| _ = job.slots.insert(Slot::new(slot)));
            }
        }
    }
}

fn range(text: &str) -> Option<(Slot, Slot)> {
    let slot = |digits: &str| digits.parse::<i64>().ok().and_then(Slot::checked);
    let (first, last) = text.split_once('-')?;
    slot(first).zip(slot(last))
}
