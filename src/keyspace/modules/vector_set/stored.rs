//! The stored form of a vector set, which is Redis's. It has the graph, so no server builds that again.
//!
//! ```text
//! head     dimensions, elements, quantization + (M << 8), flags, [dimensions before the projection, matrix]
//! record   name, [attributes], vector, how many numbers follow, id, highest level + (version << 24),
//!          level ..., norm + (range << 32)
//! level    links, room for links, id ..., [index of the longest link + (its distance << 32)]
//! ```
//!
//! Norm, range and distance are the bits of floats. Version 0 lacks the longest link. Redis refuses the id 0, and a link
//! that does not go both ways.

use super::encoding::Projection;
use super::{DIMENSIONS_MAX, LINKS_COUNT_MAX, Quantization, Shape, VectorSet};
use crate::base::hash::HashMap;
use crate::keyspace::modules::{BlobPlace, Damage, Field, FieldSource, RecordLoader};
use crate::keyspace::{Collection, Object};
use crate::search::vectors::LEVEL_MAX;

const HAS_PROJECTION: u64 = 1;
const HAS_ATTRIBUTES: u64 = 2;
const LINKS_COUNT_SHIFT: u32 = 8;
const VERSION_SHIFT: u32 = 24;
const VERSION: u64 = 1;

/// The usual size of the numbers of a record.
const NUMBERS_BYTES: usize = 100;
/// No record is shorter.
const RECORD_BYTES_MIN: usize = 16;
/// Loading a record takes as long as copying so many bytes.
const RECORD_EFFORT_BYTES: usize = 2048;

const UNSOUND: Damage = "the numbers of a vector set do not fit together";

/// The size in bytes, about.
pub fn bytes(set: &VectorSet) -> usize {
    let records_bytes = set.rows_count() as usize * (set.shape().raw_bytes() + NUMBERS_BYTES);
    records_bytes + set.texts_bytes + set.projection.as_ref().map_or(0, Projection::bytes)
}

pub fn head(set: &VectorSet) -> Vec<Field> {
    let shape = set.shape();
    let options = shape.quantization as u64 | (shape.links_count as u64) << LINKS_COUNT_SHIFT;
    let flags =
        u64::from(set.projection.is_some()) * HAS_PROJECTION + u64::from(set.attributes_count > 0) * HAS_ATTRIBUTES;
    let mut fields = [shape.dimensions as u64, set.rows_count().into(), options, flags].map(Field::Unsigned).to_vec();
    if let Some(projection) = &set.projection {
        fields.extend([Field::Unsigned(projection.input_dimensions() as u64), Field::Blob(projection.bytes())]);
    }
    fields
}

pub fn record(set: &VectorSet, row: u32) -> Vec<Field> {
    let id = |row: u32| u64::from(row) + 1;
    let levels_count = set.graph.levels_count(row);
    let mut numbers = vec![id(row), (levels_count as u64 - 1) | VERSION << VERSION_SHIFT];
    for level in 0..levels_count {
        let links = set.graph.links(row, level);
        let room = set.shape().links_count * if level == 0 { 2 } else { 1 };
        numbers.extend([links.len() as u64, room.max(links.len()) as u64]);
        numbers.extend(links.iter().copied().map(id));
        // The bits of floats that are not negative have the order of the floats.
        let bits = links.iter().map(|link| (set.distance(row, *link) as f32).abs().to_bits());
        numbers.push(bits.zip(0..).map(|(bits, index)| u64::from(bits) << 32 | index).max().unwrap_or(0));
    }
    let range = set.raw_vector(row).1.unwrap_or(0.0);
    numbers.push(u64::from(range.to_bits()) << 32 | u64::from(set.element(row).norm.to_bits()));
    let lengths = blobs(set, row).map(|blob| Field::Blob(blob.len()));
    lengths.chain([numbers.len() as u64].into_iter().chain(numbers).map(Field::Unsigned)).collect()
}

fn blobs(set: &VectorSet, row: u32) -> impl Iterator<Item = &[u8]> {
    let element = set.element(row);
    let attributes = (set.attributes_count > 0).then(|| element.attributes().unwrap_or_default());
    [Some(element.name()), attributes, Some(set.raw_vector(row).0)].into_iter().flatten()
}

/// The place in the matrix is a row, and in other blobs an offset.
pub fn write_blob(set: &VectorSet, number: usize, place: &mut BlobPlace, end: usize, out: &mut Vec<u8>) -> bool {
    let mut done = place.pop().unwrap_or(0);
    let total = match (&set.projection, number) {
        (Some(Projection { rows }), 0) => {
            while done < rows.rows_count() as usize && out.len() < end {
                out.extend_from_slice(rows.row(done as u32));
                done += 1;
            }
            rows.rows_count() as usize
        }
        _ => {
            let number = number - usize::from(set.projection.is_some());
            let per_record = blobs(set, 0).count();
            let blob = blobs(set, (number / per_record) as u32).nth(number % per_record).expect("records are alike");
            let piece = &blob[done..blob.len().min(done.saturating_add(end.saturating_sub(out.len())))];
            out.extend_from_slice(piece);
            done += piece.len();
            blob.len()
        }
    };
    place.extend((done < total).then_some(done));
    done == total
}

/// Builds a set record by record. A link is made when the second of its ends comes.
#[derive(Debug, Default)]
pub struct SetLoader {
    /// `None` before the head.
    set: Option<VectorSet>,
    elements_count: u32,
    has_attributes: bool,
    rows_by_id: HashMap<u64, u32>,
}

impl RecordLoader for SetLoader {
    fn go_on(&mut self, source: &mut dyn FieldSource, budget_bytes: usize) -> Result<Option<Object>, Damage> {
        let mut set = self.set.take().map_or_else(|| self.read_head(source), Ok)?;
        let mut left_bytes = budget_bytes;
        while set.rows_count() < self.elements_count {
            if left_bytes == 0 {
                self.set = Some(set);
                return Ok(None);
            }
            let before_bytes = source.rest_bytes();
            self.read_record(&mut set, source)?;
            left_bytes = left_bytes.saturating_sub(RECORD_EFFORT_BYTES + (before_bytes - source.rest_bytes()));
        }
        source.end()?;
        set.insertions_count = self.elements_count.into();
        Ok(Some(set.into_object()))
    }
}

impl SetLoader {
    fn read_head(&mut self, source: &mut dyn FieldSource) -> Result<VectorSet, Damage> {
        let dimensions = positive(source.unsigned()?, DIMENSIONS_MAX)?;
        let count_max = (source.rest_bytes() / RECORD_BYTES_MIN).min(i32::MAX as usize);
        self.elements_count = positive(source.unsigned()?, count_max)? as u32;
        let options = source.unsigned()?;
        let quantization = *Quantization::ALL.get(usize::from(options as u8)).ok_or(UNSOUND)?;
        let links_count = positive(options >> LINKS_COUNT_SHIFT, LINKS_COUNT_MAX)?;
        let flags =
            Some(source.unsigned()?).filter(|flags| *flags <= HAS_PROJECTION | HAS_ATTRIBUTES).ok_or(UNSOUND)?;
        self.has_attributes = flags & HAS_ATTRIBUTES != 0;
        // The count may be damaged, and the size of the value unknown.
        self.rows_by_id.reserve((self.elements_count as usize).min(1 << 22));
        let mut set = VectorSet::new(Shape { dimensions, quantization, links_count }, None);
        if flags & HAS_PROJECTION != 0 {
            let input_dimensions = positive(source.unsigned()?, DIMENSIONS_MAX)?;
            set.projection =
                Some(Projection::from_bytes(input_dimensions, dimensions, &source.blob()?).ok_or(UNSOUND)?);
        }
        Ok(set)
    }

    fn read_record(&mut self, set: &mut VectorSet, source: &mut dyn FieldSource) -> Result<(), Damage> {
        let name = source.blob()?;
        if set.find(&name).is_some() {
            return Err("a vector set has an element twice");
        }
        let row = set.append(&name);
        if self.has_attributes {
            set.set_attributes(row, &source.blob()?);
        }
        let raw = source.blob()?.into_owned();
        let numbers = (0..source.unsigned()?).map(|_| source.unsigned()).collect::<Result<Vec<_>, _>>()?;
        let [id, levels, lists @ .., sizes] = &numbers[..] else { return Err(UNSOUND) };
        if raw.len() != set.shape().raw_bytes() || self.rows_by_id.insert(*id, row).is_some() {
            return Err(UNSOUND);
        }
        set.vectors.set_raw(row, &raw, f32::from_bits((sizes >> 32) as u32));
        set.elements.row_mut(row)[0].norm = f32::from_bits(*sizes as u32);
        self.link(set, row, *levels, lists).ok_or(UNSOUND)
    }

    /// `levels` has the highest level and the version. `None` if the lists do not fit them.
    fn link(&self, set: &mut VectorSet, row: u32, levels: u64, mut lists: &[u64]) -> Option<()> {
        let version = Some(levels >> VERSION_SHIFT).filter(|version| *version <= VERSION)?;
        let levels_count = usize::from(levels as u8) + 1;
        set.graph.add_node(row, levels_count.min(LEVEL_MAX + 1));
        for level in 0..levels_count {
            let links_count = usize::try_from(lists.split_off(..2)?[0]).ok()?;
            for other in lists.split_off(..links_count)?.iter().filter_map(|id| self.rows_by_id.get(id)) {
                // Redis lets a list outgrow its level's limit.
                set.graph.attach(row, *other, level, &set.vectors);
            }
            lists.split_off(..usize::from(version > 0))?;
        }
        lists.is_empty().then_some(())
    }
}

fn positive(number: u64, max: usize) -> Result<usize, Damage> {
    usize::try_from(number).ok().filter(|number| (1..=max).contains(number)).ok_or(UNSOUND)
}
