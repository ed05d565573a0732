//! When the documents of an index expire. The keyspace may remove them much later.

use super::segment::DocId;
use crate::base::clock::UnixMillis;

const BLOCK_DOCS: usize = 256;
const NEVER: UnixMillis = UnixMillis(i64::MAX);

/// The next change of a document that no write announces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expiry {
    Key(UnixMillis),
    Field(UnixMillis),
}

#[derive(Debug)]
struct Block {
    times: [UnixMillis; BLOCK_DOCS],
    are_of_fields: [bool; BLOCK_DOCS],
}

/// Expiries by id. Documents without any take next to no memory.
#[derive(Debug, Default)]
pub struct Expiries {
    /// Each with a time that none of its own is before.
    blocks: Vec<(UnixMillis, Option<Box<Block>>)>,
    blocks_count: usize,
    earliest: Option<UnixMillis>,
}

impl Expiries {
    pub fn set(&mut self, id: DocId, expiry: Option<Expiry>) {
        let (number, at) = (id as usize / BLOCK_DOCS, id as usize % BLOCK_DOCS);
        let Some(Expiry::Key(time) | Expiry::Field(time)) = expiry else {
            if let Some((_, Some(block))) = self.blocks.get_mut(number) {
                block.times[at] = NEVER;
            }
            return;
        };
        self.blocks.resize_with(self.blocks.len().max(number + 1), || (NEVER, None));
        let (earliest, block) = &mut self.blocks[number];
        self.blocks_count += usize::from(block.is_none());
        let block = block.get_or_insert_with(|| Box::new(Block { times: [NEVER; _], are_of_fields: [false; _] }));
        block.times[at] = time;
        block.are_of_fields[at] = matches!(expiry, Some(Expiry::Field(_)));
        *earliest = time.min(*earliest);
        self.earliest = Some(time.min(self.earliest.unwrap_or(NEVER)));
    }

    /// Whether some expiry may be before `now`.
    pub fn has_due(&self, now: UnixMillis) -> bool {
        self.earliest.is_some_and(|earliest| earliest < now)
    }

    /// A time that no expiry is before. `None` if there has been none.
    pub fn earliest(&self) -> Option<UnixMillis> {
        self.earliest
    }

    /// Takes out some hundred of the expiries before `now`, or all if they are fewer.
    pub fn take_due(&mut self, now: UnixMillis) -> Vec<(DocId, Expiry)> {
        let mut due = Vec::new();
        for (number, (earliest, block)) in self.blocks.iter_mut().enumerate() {
            let Some(block) = block.as_mut().filter(|_| *earliest < now && due.len() < BLOCK_DOCS) else { continue };
            for (at, time) in block.times.iter_mut().enumerate().filter(|(_, time)| **time < now) {
                let kind = if block.are_of_fields[at] { Expiry::Field } else { Expiry::Key };
                due.push(((number * BLOCK_DOCS + at) as DocId, kind(std::mem::replace(time, NEVER))));
            }
            *earliest = block.times.into_iter().fold(NEVER, UnixMillis::min);
        }
        self.earliest = self.blocks.iter().map(|(earliest, _)| *earliest).min();
        due
    }

    /// Allocated bytes.
    pub fn memory_bytes(&self) -> usize {
        self.blocks_count * size_of::<Block>() + size_of_val(&self.blocks[..])
    }
}
