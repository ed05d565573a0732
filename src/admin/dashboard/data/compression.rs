//! What `value-compression yes` would save. Random keys of each primary are fetched with DUMP, and compressed here as a
//! node would compress them. Only sums and the patterns of names leave this module, and never a value.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::HashSet;
use std::time::{Duration, Instant};

use serde::Serialize;

use super::families::{Group, Measured, groups_of};
use super::keys::{ask_holder, measure_keys, of_present_key};
use super::{Error, Nodes, accepted};
use crate::admin::client::Client;
use crate::admin::monitor::text::printable;
use crate::admin::reply::Reply;
use crate::base::sorting::CompactSort;
use crate::config::{Config, RdbVersionCheck};
use crate::keyspace::LoadedValue;
use crate::keyspace::packing::{self, VALUE_BYTES_MAX};
use crate::persistence::rdb::{LoadLimits, payload};

/// The size of the sample. The primaries share both limits in proportion to their keys.
const SAMPLE_KEYS_MAX: usize = 2000;
const SAMPLE_BYTES_MAX: usize = 8 << 20;
/// No further keys are fetched after this time.
const SAMPLE_LIMIT: Duration = Duration::from_secs(10);
/// Fewer values train no useful dictionary.
const SAMPLE_VALUES_MIN: usize = 100;
/// If fewer keys of the sample give most of the saving, another sample may give a very different estimate.
const SAVING_KEYS_MIN: usize = 30;
/// A family with fewer keys in the sample has no figure of its own.
const GROUP_KEYS_MIN: usize = 10;
const GROUPS_MAX: usize = 20;
/// The keys of one round trip. Other clients wait for that.
const BATCH_KEYS_MAX: usize = 50;
const BATCH_KEYS_MIN: usize = 4;
/// What TYPE says of the values that a node can compress.
const KINDS: [&[u8]; 6] = [b"string", b"hash", b"list", b"set", b"zset", b"ReJSON-RL"];
/// The RDB types of sets, sorted sets and hashes that are tables on their node.
const TABLE_TYPES: [u8; 4] = [2, 3, 4, 5];
/// The RDB types of intsets, and of sets, sorted sets and hashes that are listpacks or their predecessors.
const COMPACT_TYPES: [u8; 7] = [9, 11, 12, 13, 16, 17, 20];
/// The `list-max-listpack-size` for 64 KiB.
const LARGEST_LIST_SIZE: i32 = -5;

/// The estimate for one database, on the primaries that have compression off.
#[derive(Debug, Default, Serialize)]
pub struct Savings {
    /// The keys of these primaries, without those that were left out.
    total: u64,
    /// The keys of the sample, including those that are too large to compress, or that the user may not read.
    sampled: usize,
    /// The values of the sample that a node could compress.
    values: usize,
    /// The fewest `values` that give an estimate.
    values_min: usize,
    /// Scaled to all keys. `None` if there are too few `values`, but 0 if the sample has nothing to compress.
    saved_bytes: Option<u64>,
    /// The families that save most, first. Their bytes are scaled to all keys, and their keys are those of the sample.
    groups: Vec<Group>,
    /// Why primaries or values were left out, or why the estimate is rough.
    problems: Vec<String>,
}

/// A key of the sample that the user may read. It has no `Debug`, which would show the value.
struct Drawn {
    name: Vec<u8>,
    kind: Vec<u8>,
    memory_bytes: u64,
    content: Content,
    /// How many keys of its node it stands for.
    weight: f64,
}

/// What is known of the value of a key.
enum Content {
    /// A node never compresses it.
    Plain,
    /// The user may not read it.
    Refused,
    Undecoded,
    /// With about the bytes that it has after decoding.
    Compressible(LoadedValue<'static>, usize),
}

/// Draws a sample and compresses it. Where the user may run CLIENT NO-TOUCH, this is no use of the keys for eviction.
pub fn estimate(nodes: &mut Nodes) -> Savings {
    let mut savings = Savings { values_min: SAMPLE_VALUES_MIN, ..Savings::default() };
    let sample = draw_from_all(nodes, &mut savings);
    let saved = compress(&sample, &mut savings);
    if savings.values < SAMPLE_VALUES_MIN {
        let saves_nothing = !sample.is_empty() && sample.iter().all(|key| matches!(key.content, Content::Plain));
        savings.saved_bytes = saves_nothing.then_some(0);
        return savings;
    }
    let scaled = |(key, saved_bytes): (&Drawn, u64)| {
        let scale = |bytes: u64| (bytes as f64 * key.weight).round() as u64;
        let mut measured = Measured::new(&key.name, printable(&key.kind), scale(key.memory_bytes));
        measured.saved_bytes = scale(saved_bytes);
        measured
    };
    let measured: Vec<Measured> = sample.iter().zip(saved).map(scaled).collect();
    savings.saved_bytes = Some(measured.iter().map(|key| key.saved_bytes).sum());
    if (1..SAVING_KEYS_MIN).contains(&keys_with_most_of_the_saving(&measured)) {
        let fact = format!("Fewer than {SAVING_KEYS_MIN} keys of the sample give most of the saving.");
        savings.problems.push(format!("{fact} The real saving can be much smaller or larger."));
    }
    savings.groups = groups_of(&measured);
    savings.groups.retain(|group| group.keys >= GROUP_KEYS_MIN);
    savings.groups.compact_sort_by_key(|group| Reverse(group.saved_bytes));
    savings.groups.truncate(GROUPS_MAX);
    savings
}

/// The fewest keys that give half of the saving. 0 if nothing is saved.
fn keys_with_most_of_the_saving(measured: &[Measured]) -> usize {
    let mut saved: Vec<u64> = measured.iter().map(|key| key.saved_bytes).collect();
    saved.compact_sort();
    let mut missing_bytes = saved.iter().sum::<u64>().div_ceil(2);
    while missing_bytes > 0
        && let Some(largest_bytes) = saved.pop()
    {
        missing_bytes = missing_bytes.saturating_sub(largest_bytes);
    }
    measured.len() - saved.len()
}

/// Returns the sample of all primaries that have compression off, and counts their keys in `savings`.
fn draw_from_all(nodes: &mut Nodes, savings: &mut Savings) -> Vec<Drawn> {
    let left_out = |nodes: &Nodes, member: usize, Error(reason)| {
        format!("{} is left out of the estimate: {reason}", nodes.members[member].address)
    };
    let mut primaries = nodes.primaries();
    primaries.retain(|member| !nodes.members[*member].is_compressing);
    let mut counts = Vec::new();
    for member in primaries {
        match count_keys(nodes, member) {
            Ok(0) => {}
            Ok(keys_count) => counts.push((member, keys_count)),
            Err(error) => savings.problems.push(left_out(nodes, member, error)),
        }
    }
    let counted = counts.iter().fold(0_u64, |sum, (_, keys_count)| sum.saturating_add(*keys_count));
    let deadline = Instant::now() + SAMPLE_LIMIT;
    let mut sample = Vec::new();
    for (index, &(member, keys_count)) in counts.iter().enumerate() {
        let share = keys_count as f64 / counted as f64;
        // A slow primary must leave time for the others.
        let own_deadline = part_of_the_time(deadline, counts.len() - index);
        let client = check_time(deadline).and_then(|()| nodes.client(member).map_err(Error::from));
        match client.and_then(|client| draw(client, keys_count, share, own_deadline)) {
            Ok((keys, sampled)) => {
                sample.extend(keys);
                savings.sampled += sampled;
                savings.total = savings.total.saturating_add(keys_count);
            }
            Err(error) => savings.problems.push(left_out(nodes, member, error)),
        }
    }
    sample
}

fn count_keys(nodes: &mut Nodes, member: usize) -> Result<u64, Error> {
    if nodes.members[member].is_unreachable {
        return Err("The dashboard does not reach it.".into());
    }
    Ok(accepted(nodes.client(member)?.raw(&[b"DBSIZE"])?)?.count().unwrap_or(0))
}

/// Returns a node's `share` of the sample, and how many keys it has looked at for that. At the deadline, it
/// returns what it has, which is at least one batch.
fn draw(client: &mut Client, keys_count: u64, share: f64, deadline: Instant) -> Result<(Vec<Drawn>, usize), Error> {
    // Redis before 7.2 refuses this, and so may the user's rules. The sample is then taken without it.
    client.raw(&[b"CLIENT", b"NO-TOUCH", b"ON"])?;
    let wanted = (share * SAMPLE_KEYS_MAX as f64).ceil() as usize;
    let names = random_names(client, keys_count, wanted, part_of_the_time(deadline, 2))?;
    let bytes_max = (share * SAMPLE_BYTES_MAX as f64) as u64;
    // The last batch passes the limit, and does so on each node.
    let batch_keys = (bytes_max as usize / VALUE_BYTES_MAX).clamp(BATCH_KEYS_MIN, BATCH_KEYS_MAX);
    let mut keys = Vec::new();
    let mut fetched_bytes = 0;
    let mut sampled = 0;
    for batch in names.chunks(batch_keys) {
        let first = keys.len();
        measure_keys(
            client,
            &Vec::from_iter(batch.iter().map(Vec::as_slice)),
            &mut 0,
            &mut |name, kind, memory_bytes| {
                let (name, kind) = (name.to_vec(), kind.to_vec());
                keys.push(Drawn { name, kind, memory_bytes, content: Content::Plain, weight: 1.0 });
            },
        )?;
        fetched_bytes += fetch(client, &mut keys[first..])?;
        sampled += batch.len();
        if fetched_bytes >= bytes_max || Instant::now() >= deadline {
            break;
        }
    }
    keys.iter_mut().for_each(|key| key.weight = keys_count as f64 / sampled as f64);
    Ok((keys, sampled))
}

/// The end of the first of so many equal parts of the time that is left.
fn part_of_the_time(deadline: Instant, parts_count: usize) -> Instant {
    let now = Instant::now();
    now + deadline.saturating_duration_since(now).div_f64(parts_count as f64)
}

fn check_time(deadline: Instant) -> Result<(), Error> {
    if Instant::now() < deadline { Ok(()) } else { Err("The sample has taken too long.".into()) }
}

/// Returns up to `wanted` different names in a random order. At the deadline, it returns those that it has.
///
/// A value that came twice would be measured with a dictionary that has seen it.
fn random_names(client: &mut Client, keys_count: u64, wanted: usize, deadline: Instant) -> Result<Vec<Vec<u8>>, Error> {
    let mut names = HashSet::new();
    if keys_count <= SAMPLE_KEYS_MAX as u64 {
        // RANDOMKEY would repeat many of so few keys.
        let mut at = b"0".to_vec();
        loop {
            let reply = accepted(client.raw(&[b"SCAN", &at, b"COUNT", b"200"])?)?;
            let [next, keys] = reply.items() else { return Err("The reply to SCAN is not understood.".into()) };
            names.extend(keys.items().iter().map(|key| key.bytes().to_vec()));
            at = next.bytes().to_vec();
            if at == b"0" || names.len() >= SAMPLE_KEYS_MAX {
                break;
            }
            if names.is_empty() {
                check_time(deadline)?;
            } else if Instant::now() >= deadline {
                break;
            }
        }
    } else {
        for drawn in (0..wanted).step_by(BATCH_KEYS_MAX) {
            for reply in client.pipeline(&vec![vec!["RANDOMKEY"]; BATCH_KEYS_MAX.min(wanted - drawn)])? {
                if let Reply::Bulk(name) = accepted(reply)? {
                    names.insert(name);
                }
            }
            if Instant::now() >= deadline {
                break;
            }
        }
    }
    Ok(names.into_iter().take(wanted).collect())
}

/// Fetches and decodes the values that a node could compress. Returns the bytes that count towards the sample's limit.
fn fetch(client: &mut Client, keys: &mut [Drawn]) -> Result<u64, Error> {
    let is_small = |key: &&mut Drawn| key.memory_bytes < VALUE_BYTES_MAX as u64;
    let mut small: Vec<_> =
        keys.iter_mut().filter(|key| KINDS.contains(&key.kind.as_slice())).filter(is_small).collect();
    // The first size can miss a large element. It has shown that there are few elements, so all can be measured.
    let requests = small.iter().map(|key| vec![b"MEMORY".as_slice(), b"USAGE", &key.name, b"SAMPLES", b"0"]);
    let sizes = ask_holder(client, &requests.collect::<Vec<_>>())?;
    for (key, size) in small.iter_mut().zip(sizes) {
        key.memory_bytes = of_present_key(size)?.count().unwrap_or(key.memory_bytes);
    }
    small.retain(is_small);
    let dumps = ask_holder(client, &small.iter().map(|key| vec![b"DUMP".as_slice(), &key.name]).collect::<Vec<_>>())?;
    let mut fetched_bytes = 0;
    for (key, dump) in small.into_iter().zip(dumps) {
        match dump {
            Reply::Error(text) if text.starts_with(b"NOPERM ") && printable(&text).contains("'dump'") => {
                return Err("This user may not run DUMP, which reads the sample.".into());
            }
            // TYPE also answers for a key that the user may only write.
            Reply::Error(text) if text.starts_with(b"NOPERM ") => key.content = Content::Refused,
            dump => {
                // The value may have grown meanwhile.
                if let Reply::Bulk(payload) = of_present_key(dump)?
                    && payload.len() < VALUE_BYTES_MAX
                {
                    key.content = decode(&payload);
                    let kept_bytes = if let Content::Compressible(_, bytes) = key.content { bytes } else { 0 };
                    fetched_bytes += key.memory_bytes.max(payload.len().max(kept_bytes) as u64);
                }
            }
        }
    }
    Ok(fetched_bytes)
}

/// Keeps a value only if a node could compress it. A small payload can decode to megabytes, as with `list-compress-depth`.
fn decode(payload: &[u8]) -> Content {
    let limits = limits_for(payload);
    let decoded = payload::open_with(payload, false, RdbVersionCheck::Relaxed).and_then(|sealed| sealed.value(&limits));
    // The decoder's reason is dropped, since it may quote the value.
    let Ok(value) = decoded else { return Content::Undecoded };
    let Some(content_bytes) = packing::compressible_bytes(&value) else { return Content::Plain };
    let owned = match value {
        LoadedValue::Integer(integer) => LoadedValue::Integer(integer),
        LoadedValue::Bytes(bytes) => LoadedValue::Bytes(Cow::Owned(bytes.into_owned())),
        LoadedValue::Object(object) => LoadedValue::Object(object),
    };
    Content::Compressible(owned, content_bytes)
}

/// The limits with which a value keeps the encoding that it has on its node, whatever the directives are there.
fn limits_for(payload: &[u8]) -> LoadLimits {
    let mut limits = LoadLimits::of(&Config::default());
    limits.list.size = LARGEST_LIST_SIZE;
    let limit = match payload.first() {
        Some(kind) if TABLE_TYPES.contains(kind) => 0,
        Some(kind) if COMPACT_TYPES.contains(kind) => VALUE_BYTES_MAX as u64,
        _ => return limits,
    };
    limits.hash.entries = limit;
    limits.hash.value_bytes = limit;
    limits.set.intset_entries = limit;
    limits.set.listpack_entries = limit;
    limits.set.listpack_value_bytes = limit;
    limits.sorted_set.entries = limit;
    limits.sorted_set.value_bytes = limit;
    limits
}

/// Returns the bytes that each key of the sample would save, and counts the values in `savings`.
fn compress(sample: &[Drawn], savings: &mut Savings) -> Vec<u64> {
    let mut places = Vec::new();
    let mut values = Vec::new();
    let mut undecoded = 0_usize;
    for (place, key) in sample.iter().enumerate() {
        match &key.content {
            Content::Compressible(value, _) => {
                places.push(place);
                values.push((key.name.len(), value.clone()));
            }
            Content::Undecoded => undecoded += 1,
            Content::Plain | Content::Refused => {}
        }
    }
    if undecoded > 0 {
        let fact = format!("slotcore cannot decode the values of {undecoded} of the {} sampled keys.", sample.len());
        savings.problems.push(format!("{fact} The estimate counts no saving for them."));
    }
    savings.values = values.len();
    let mut saved = vec![0; sample.len()];
    if values.len() >= SAMPLE_VALUES_MIN {
        for (place, footprint) in places.into_iter().zip(packing::estimate(&values)) {
            let saved_bytes = footprint.plain_bytes.saturating_sub(footprint.compressed_bytes) as u64;
            // The key may need less than its plain value does here: on Redis or Valkey, or if it is still compressed.
            let excess_bytes = sample[place].memory_bytes.saturating_sub(footprint.compressed_bytes as u64);
            saved[place] = saved_bytes.min(excess_bytes);
        }
    }
    saved
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_payload_that_cannot_be_decoded_saves_nothing_and_is_not_quoted() {
        let drawn = |content| Drawn {
            name: b"key".to_vec(),
            kind: b"string".to_vec(),
            memory_bytes: 100,
            content,
            weight: 1.0,
        };
        let mut savings = Savings::default();
        assert_eq!(compress(&[drawn(decode(b"a private value")), drawn(Content::Plain)], &mut savings), [0, 0]);
        let expected =
            "slotcore cannot decode the values of 1 of the 2 sampled keys. The estimate counts no saving for them.";
        assert_eq!((savings.values, savings.problems), (0, vec![expected.to_owned()]));
    }
}
