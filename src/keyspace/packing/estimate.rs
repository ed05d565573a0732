//! What compression would save, judged by a sample of values. The dashboard shows it.

use super::dictionary::Sample;
use super::form::{self, Form};
use super::{COMPRESSED_BYTES_MIN, PackMode, PackSettings, Packing};
use crate::keyspace::entry::EntryBox;
use crate::keyspace::garbage::entry_bytes;
use crate::keyspace::{LoadedValue, StringValue, Value};

/// The sample is split into so many parts. Each is measured with a dictionary that the others have trained.
const PARTS_COUNT: usize = 3;
/// The largest sample that a node trains with.
const SAMPLE_BYTES_MAX: usize = 1 << 20;

/// Memory of one key with its value, without its share of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Footprint {
    pub plain_bytes: usize,
    pub compressed_bytes: usize,
}

/// About how many bytes the content of a value has. `None` if a node never compresses it, for its type, encoding or size.
pub fn compressible_bytes(value: &LoadedValue<'_>) -> Option<usize> {
    let (_, content_bytes) = Form::of(match value {
        LoadedValue::Integer(integer) => Value::String(StringValue::Integer(*integer)),
        LoadedValue::Bytes(bytes) => Value::String(StringValue::Bytes(bytes)),
        LoadedValue::Object(object) => Value::Object(object),
    })?;
    (content_bytes >= COMPRESSED_BYTES_MIN).then_some(content_bytes)
}

/// Returns a footprint for each length of a key with its value, in order. A value that a node would not compress has two
/// equal numbers. Takes some 100 ms of CPU time for each MiB of the sample.
pub fn estimate(sample: &[(usize, LoadedValue<'_>)]) -> Vec<Footprint> {
    let entry_of = |(key_bytes, value): &(usize, LoadedValue<'_>)| {
        value.clone().place(*key_bytes, |value| EntryBox::new(&vec![0; *key_bytes], value, false, None, 0))
    };
    let mut entries: Vec<EntryBox> = sample.iter().map(entry_of).collect();
    let mut packings: Vec<Packing> = (0..PARTS_COUNT).map(|part| trained_without(&entries, part)).collect();
    let measure = |(index, entry): (usize, &mut EntryBox)| {
        let plain_bytes = entry_bytes(entry.borrow()) as usize;
        packings[index % PARTS_COUNT].loaded(entry);
        Footprint { plain_bytes, compressed_bytes: entry_bytes(entry.borrow()) as usize }
    };
    entries.iter_mut().enumerate().map(measure).collect()
}

/// A state that compresses with a dictionary from all entries but those of one part.
fn trained_without(entries: &[EntryBox], part: usize) -> Packing {
    let mut packing = Packing::default();
    let (mut sample, mut body) = (Sample::default(), Vec::new());
    for (_, entry) in entries.iter().enumerate().filter(|(index, _)| index % PARTS_COUNT != part) {
        body.clear();
        let form = packing.unpacker.with_value(entry.borrow(), |value| form::write_body(value, &mut body));
        if form.is_some() && form::content_of(&body).len() >= COMPRESSED_BYTES_MIN {
            sample.add(form::content_of(&body), SAMPLE_BYTES_MAX);
        }
    }
    packing.configure(PackSettings { mode: PackMode::Compress, sample_bytes: 0 });
    packing.adopt(sample.train().ok().flatten().unwrap_or_else(|| sample.untrained()));
    packing
}
