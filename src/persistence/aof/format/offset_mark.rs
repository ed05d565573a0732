//! The annotations that tell how far the files are in the replication stream.
//!
//! ```text
//! #slotcore-offset <replication id> <offset>
//! #slotcore-reach <replication id> <offset> <limit>
//! ```
//!
//! Files with the first line have at least the writes up to that offset, whatever a crash has cut off behind it. The second
//! says that the node has come to that offset, and writes another such line when it passes the limit. Together they give
//! a range, which serves to compare copies, and not to resume replication. Other servers skip the lines.

use std::fmt;

use crate::base::hex::HexId;
use crate::base::leadership::{Extent, HistoryMark};

const OFFSET_PREFIX: &str = "#slotcore-offset ";
const REACH_PREFIX: &str = "#slotcore-reach ";

/// The lower end of the range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OffsetMark {
    pub id: HexId,
    pub offset: u64,
}

/// The upper end of the range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReachMark {
    pub id: HexId,
    pub offset: u64,
    pub limit: u64,
}

impl ReachMark {
    /// The least distance of the limit from the offset. PINGs advance the offset, and should rarely cause a mark.
    pub const HEADROOM_MIN_BYTES: u64 = 256;
}

/// The last marks of some files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LastMarks {
    offset: Option<OffsetMark>,
    reach: Option<ReachMark>,
}

impl LastMarks {
    /// The marks of files that are known to end exactly here.
    pub fn exactly(id: HexId, offset: u64) -> LastMarks {
        let limit = offset.saturating_add(ReachMark::HEADROOM_MIN_BYTES);
        LastMarks { offset: Some(OffsetMark { id, offset }), reach: Some(ReachMark { id, offset, limit }) }
    }

    /// Takes the next annotation, with its line end. Passes over those of other kinds.
    pub fn read(&mut self, annotation: &[u8]) {
        let offset = parse(annotation, OFFSET_PREFIX).map(|(id, [offset])| OffsetMark { id, offset });
        let reach = parse(annotation, REACH_PREFIX).map(|(id, [offset, limit])| ReachMark { id, offset, limit });
        self.append(LastMarks { offset, reach });
    }

    /// Takes the marks of what follows.
    pub fn append(&mut self, later: LastMarks) {
        // Earlier releases write only the lower end.
        self.reach.take_if(|reach| later.offset.is_some_and(|mark| mark.id != reach.id || mark.offset > reach.limit));
        *self = LastMarks { offset: later.offset.or(self.offset), reach: later.reach.or(self.reach) };
    }

    /// The marks of files that have every acknowledged write, and so all of those up to where the node has come.
    pub fn completed(self) -> LastMarks {
        let reached =
            self.reach.zip(self.extent()).map(|(reach, extent)| OffsetMark { id: reach.id, offset: extent.reached });
        LastMarks { offset: reached.or(self.offset), ..self }
    }

    /// The same marks, of a node that may have gone on without writing any.
    pub fn without_limit(self) -> LastMarks {
        LastMarks { reach: None, ..self }
    }

    /// An offset up to which the files have all writes, with its history.
    pub fn at_least(self) -> Option<(HexId, u64)> {
        self.offset.map(|mark| (mark.id, mark.offset))
    }

    /// The range in the last history of the files. `None` without marks.
    pub fn extent(self) -> Option<Extent> {
        let id = self.reach.map(|reach| reach.id).or(self.offset.map(|mark| mark.id))?;
        let least = self.offset.filter(|mark| mark.id == id).map_or(0, |mark| mark.offset);
        let reached = self.reach.map_or(least, |reach| reach.offset.max(least));
        let limit = self.reach.map(|reach| reach.limit.max(reached));
        Some(Extent { history: HistoryMark::of(&id), least, reached, limit })
    }
}

fn parse<const N: usize>(annotation: &[u8], prefix: &str) -> Option<(HexId, [u64; N])> {
    let mut words = str::from_utf8(annotation.strip_prefix(prefix.as_bytes())?).ok()?.strip_suffix("\r\n")?.split(' ');
    let id = HexId::parse(words.next()?.as_bytes())?;
    let mut offsets = [0; N];
    for offset in &mut offsets {
        *offset = words.next()?.parse::<i64>().ok()?.try_into().ok()?;
    }
    words.next().is_none().then_some((id, offsets))
}

impl fmt::Display for OffsetMark {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{OFFSET_PREFIX}{} {}\r\n", self.id, self.offset)
    }
}

impl fmt::Display for ReachMark {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{REACH_PREFIX}{} {} {}\r\n", self.id, self.offset, self.limit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_marks_give_the_range() {
        let [one, other] = b"01".map(|digit| HexId::parse(&[digit; 40]).unwrap());
        let mark = |id, offset| OffsetMark { id, offset }.to_string();
        let reach = |id, offset, limit| ReachMark { id, offset, limit }.to_string();
        assert_eq!(mark(one, 4711), format!("#slotcore-offset {one} 4711\r\n"));
        assert_eq!(reach(one, 1, 2), format!("#slotcore-reach {one} 1 2\r\n"));
        let mut marks = LastMarks::default();
        for (line, expected) in [
            (mark(one, 10), (10, 10, None)),
            (mark(one, 4711).replace("4711", "-1"), (10, 10, None)),
            (reach(one, 50, 300), (10, 50, Some(300))),
            (mark(one, 20), (20, 50, Some(300))),
            (mark(one, 301), (301, 301, None)),
            (reach(other, 400, 700), (0, 400, Some(700))),
            (mark(one, 5), (5, 5, None)),
        ] {
            marks.read(line.as_bytes());
            let Extent { least, reached, limit, .. } = marks.extent().unwrap();
            assert_eq!((least, reached, limit), expected, "{line}");
            assert_eq!(marks.completed().extent().unwrap().least, reached);
        }
    }
}
