//! The annotation of a *spanning unit*: a script or transaction whose commands stand in the files of several cores.
//!
//! ```text
//! #slotcore-unit <run, 16 hexadecimal digits> <number> <count of parts>
//! #slotcore-unit <run> <number> settled
//! ```
//!
//! Each part is a transaction with this line in it. A count of 0 stands at the start of a file that builds on the unit, and
//! has no part of it. A crash can leave a unit with parts missing. Then each file ends before its first line with that number
//! or a higher one. No reply has left for anything behind these lines (`engine::write_log`). Other servers skip them.
//!
//! `settled` says that later writes build on the units up to that number as they are, whole or not.

use std::collections::BTreeMap;
use std::fmt;

const PREFIX: &str = "#slotcore-unit ";
const SETTLED: &str = "settled";

/// What the annotation says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnitMark {
    /// Names the process that has written the unit.
    pub run: u64,
    /// Counts the spanning units of that process, from 1.
    pub number: u64,
    /// `None` settles the units up to this one.
    pub parts_count: Option<usize>,
}

impl UnitMark {
    /// Reads an annotation with its line end. `None` for any other one.
    pub fn parse(annotation: &[u8]) -> Option<UnitMark> {
        let mut words = str::from_utf8(annotation).ok()?.strip_prefix(PREFIX)?.strip_suffix("\r\n")?.split(' ');
        let run = u64::from_str_radix(words.next()?, 16).ok()?;
        let (number, parts) = (words.next()?.parse().ok()?, words.next()?);
        Some(UnitMark { run, number, parts_count: if parts == SETTLED { None } else { Some(parts.parse().ok()?) } })
    }
}

impl fmt::Display for UnitMark {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = self.parts_count.map_or(SETTLED.to_owned(), |count| count.to_string());
        write!(out, "{PREFIX}{:016x} {} {parts}\r\n", self.run, self.number)
    }
}

/// Counts the parts that a set of files has. It keeps only the units of which some are missing.
#[derive(Default)]
pub struct PartsTally {
    /// By run and number.
    missing_counts: BTreeMap<(u64, u64), usize>,
    /// By run: the number up to which its units are settled.
    settled: BTreeMap<u64, u64>,
}

impl PartsTally {
    /// Counts a mark whose transaction is whole.
    pub fn add(&mut self, UnitMark { run, number, parts_count }: UnitMark) {
        match parts_count {
            None => _ = self.settled.entry(run).and_modify(|last| *last = number.max(*last)).or_insert(number),
            Some(0) => {}
            Some(parts_count) => {
                let missing_count = self.missing_counts.remove(&(run, number)).unwrap_or(parts_count) - 1;
                self.missing_counts.extend((missing_count > 0).then_some(((run, number), missing_count)));
            }
        }
    }

    /// Whether a file must end before this mark, once all parts have been counted.
    pub fn excludes(&self, UnitMark { run, number, .. }: UnitMark) -> bool {
        let settled = self.settled.get(&run).copied().unwrap_or(0);
        settled < number && self.missing_counts.range((run, settled + 1)..=(run, number)).next().is_some()
    }

    /// The marks that would settle all units which lack parts.
    pub fn settlements(&self) -> Vec<UnitMark> {
        let whole_run = |(run, _): &(u64, u64)| UnitMark { run: *run, number: u64::MAX, parts_count: None };
        let mut marks: Vec<UnitMark> =
            self.missing_counts.keys().map(whole_run).filter(|it| self.excludes(*it)).collect();
        marks.dedup();
        marks
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mark(run: u64, number: u64, parts_count: usize) -> UnitMark {
        UnitMark { run, number, parts_count: Some(parts_count) }
    }

    #[test]
    fn a_mark_is_read_as_it_was_written() {
        let text = mark(0xc0ffee, 17, 3).to_string();
        assert_eq!(text, "#slotcore-unit 0000000000c0ffee 17 3\r\n");
        assert_eq!(UnitMark::parse(text.as_bytes()), Some(mark(0xc0ffee, 17, 3)));
        assert_eq!(UnitMark::parse(b"#slotcore-unit 1 17\r\n"), None);
    }

    #[test]
    fn a_unit_with_a_missing_part_excludes_the_later_ones_of_its_run() {
        let mut tally = PartsTally::default();
        let found = [mark(7, 1, 2), mark(7, 2, 3), mark(7, 3, 2), mark(7, 1, 2), mark(7, 2, 3), mark(7, 3, 2)];
        found.into_iter().chain([mark(7, 2, 0), mark(8, 2, 0)]).for_each(|mark| tally.add(mark));
        let asked = [mark(7, 1, 2), mark(7, 2, 3), mark(7, 3, 2), mark(7, 9, 0), mark(6, 9, 2), mark(8, 2, 0)];
        assert_eq!(asked.map(|mark| tally.excludes(mark)), [false, true, true, true, false, false]);
        for settlement in tally.settlements() {
            tally.add(UnitMark::parse(settlement.to_string().as_bytes()).unwrap());
        }
        assert_eq!((asked.map(|mark| tally.excludes(mark)), tally.settlements()), ([false; 6], Vec::new()));
    }
}
