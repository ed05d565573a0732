//! What the first bytes of a snapshot say about its data.

use super::file::{ANCESTRY_FACT, INDEXES_FACT};
use super::reader::{ReaderOptions, Record, RecordReader};
use crate::base::hex::HexId;
use crate::persistence::ancestry::{Ancestry, Point};

/// The facts before the first key.
#[derive(Debug, Default)]
pub struct Head {
    /// `None` if the file names no history. Other servers name only one.
    pub ancestry: Option<Ancestry>,
    /// The file has no key, library or index.
    pub is_empty: bool,
    /// More bytes would not change the ancestry.
    pub is_complete: bool,
}

impl Head {
    /// No more bytes than these are needed.
    pub const BYTES_MAX: usize = 256 << 10;

    /// Reads the first bytes of a file. A damaged file has no ancestry, and is not empty.
    pub fn read(bytes: &[u8]) -> Head {
        let mut reader = RecordReader::new(ReaderOptions { checksum: false, total_bytes: None });
        let mut batch = reader.batch(bytes);
        let mut head = Head { is_complete: bytes.len() >= Head::BYTES_MAX, ..Head::default() };
        let mut id = None;
        let mut offset = None;
        let mut has_indexes = false;
        while let Ok(Some(record)) = batch.next_record() {
            head.is_complete |= !matches!(record, Record::Start(_) | Record::Aux { .. });
            match record {
                Record::Aux { name, value } => match (str::from_utf8(&name), str::from_utf8(&value)) {
                    (Ok(ANCESTRY_FACT), Ok(text)) => (head.ancestry, head.is_complete) = (Ancestry::parse(text), true),
                    (Ok("repl-id"), _) => id = HexId::parse(&value),
                    (Ok("repl-offset"), Ok(text)) => offset = text.parse().ok(),
                    (name, _) => has_indexes |= name == Ok(INDEXES_FACT),
                },
                Record::Key(_) | Record::Function(_) => break,
                Record::End(_) => head.is_empty = !has_indexes,
                Record::Start(_) | Record::SelectDb(_) | Record::ResizeDb { .. } | Record::SlotInfo { .. } => {}
            }
        }
        head.ancestry = head.ancestry.or_else(|| Some(Ancestry::at(Point { id: id?, offset: offset? })));
        head
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::persistence::aof::format::EMPTY_BASE;
    use crate::persistence::rdb::file;

    #[test]
    fn only_a_whole_file_without_keys_is_empty() {
        let with_key = b"REDIS0010\xfe\x00\x00\x01k\x01v\xff\0\0\0\0\0\0\0\0";
        let found = [EMPTY_BASE, &EMPTY_BASE[..20], with_key, b"a backup"].map(|bytes| Head::read(bytes).is_empty);
        assert_eq!(found, [true, false, false, false]);
    }

    #[test]
    fn the_snapshot_of_another_server_stands_at_its_offset() {
        let point = Point { id: HexId::ZEROS, offset: 4711 };
        let mut bytes = b"REDIS0010".to_vec();
        file::auxiliary(b"repl-id", point.id.as_bytes(), &mut bytes);
        file::auxiliary(b"repl-offset", b"4711", &mut bytes);
        assert!(!Head::read(&bytes).is_complete);
        file::select_database(0, &mut bytes);
        let head = Head::read(&bytes);
        assert_eq!((head.is_complete, head.ancestry), (true, Some(Ancestry::at(point))));
    }
}
