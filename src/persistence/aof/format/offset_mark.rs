//! The annotation that tells how far the files are in the replication stream.
//!
//! ```text
//! #slotcore-offset <replication id> <offset>
//! ```
//!
//! Files in which this line is found have at least the writes up to that offset, whatever a crash has cut off behind it. They
//! may have more, so the offset serves to compare copies, and not to resume replication. Other servers skip the line.

use std::fmt;

use crate::base::hex::HexId;

const PREFIX: &str = "#slotcore-offset ";

/// What the annotation says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OffsetMark {
    pub id: HexId,
    pub offset: u64,
}

impl OffsetMark {
    /// Reads an annotation with its line end. `None` for any other one.
    pub fn parse(annotation: &[u8]) -> Option<OffsetMark> {
        let (id, offset) =
            str::from_utf8(annotation).ok()?.strip_prefix(PREFIX)?.strip_suffix("\r\n")?.split_once(' ')?;
        Some(OffsetMark { id: HexId::parse(id.as_bytes())?, offset: offset.parse::<i64>().ok()?.try_into().ok()? })
    }
}

impl fmt::Display for OffsetMark {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{PREFIX}{} {}\r\n", self.id, self.offset)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mark_is_read_as_it_was_written() {
        let mark = OffsetMark { id: HexId::ZEROS, offset: 4711 };
        let text = mark.to_string();
        assert_eq!(text, format!("#slotcore-offset {} 4711\r\n", "0".repeat(40)));
        assert_eq!(OffsetMark::parse(text.as_bytes()), Some(mark));
        assert_eq!(OffsetMark::parse(text.replace("4711", "-1").as_bytes()), None);
    }
}
