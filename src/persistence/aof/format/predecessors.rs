//! The annotations at the start of an incremental file that was written to before its *predecessors* were durable.
//!
//! ```text
//! #slotcore-follows <number of an incremental file> <its length in bytes>
//! ```
//!
//! The commands of the file build on those bytes. If a loss of power has left a predecessor shorter, they must not be
//! loaded. No fsync covers the file before its predecessors, so none of its commands was reported as durable then.
//! The annotations count only while the manifest says that files are being switched. Other servers skip them.

const PREFIX: &str = "#slotcore-follows ";

/// A length of an incremental file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileEnd {
    /// The file's number in the manifest.
    pub sequence: u64,
    pub length_bytes: u64,
}

/// Returns the annotations that name these predecessors.
pub fn encode(predecessors: &[FileEnd]) -> String {
    predecessors.iter().map(|end| format!("{PREFIX}{} {}\r\n", end.sequence, end.length_bytes)).collect()
}

/// Returns the predecessors that the first bytes of a file name.
pub fn decode(start: &[u8]) -> Vec<FileEnd> {
    let parse = |line| {
        let (sequence, length) =
            str::from_utf8(line).ok()?.strip_prefix(PREFIX)?.strip_suffix("\r\n")?.split_once(' ')?;
        Some(FileEnd { sequence: sequence.parse().ok()?, length_bytes: length.parse().ok()? })
    };
    start.split_inclusive(|byte| *byte == b'\n').map_while(parse).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_lines_before_the_first_command_count() {
        let ends = [FileEnd { sequence: 3, length_bytes: 4096 }, FileEnd { sequence: 12, length_bytes: 70 }];
        let text = encode(&ends);
        assert_eq!(text, "#slotcore-follows 3 4096\r\n#slotcore-follows 12 70\r\n");
        assert_eq!(decode(format!("{text}*1\r\n{text}").as_bytes()), ends);
        assert_eq!(decode(&text.as_bytes()[..text.len() - 3]), ends[..1]);
    }
}
