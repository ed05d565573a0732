//! Makes the reply to a [`Query`] from the partial results of `selection`. These may come from other nodes, so they are checked.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use super::aggregation::Summary;
use super::labels::Pairs;
use super::query::ShownLabels;
use super::range::put_row;
use super::replies::{write_labels, write_newest, write_rows};
use super::{Direction, Query, QueryKind, RangeQuery, Refusal, Sample};
use crate::base::sorting::CompactSort;
use crate::base::steps::pause;
use crate::config::time_series::Aggregator;
use crate::resp::{Reply, RespVersion};

/// A step handles so many series, or reduces so many times as many rows.
const STEP_SERIES: usize = 32;
const DAMAGED: &str = "ERR TSDB: a shard has sent a damaged result";

/// One series of a partial result.
struct Record<'a> {
    key: &'a [u8],
    labels: Pairs<'a>,
    rows: &'a [u8],
}

/// Writes the reply, with the series in the order of their keys. A key that comes several times counts once. It pauses
/// between its steps (`base::steps`).
///
/// # Errors
/// A partial result is damaged. Nothing has been written.
pub async fn write_merged(query: &Query, partials: &[&[u8]], reply: &mut Reply<'_>) -> Result<(), Refusal> {
    let mut records = Vec::new();
    for mut rest in partials.iter().copied() {
        while !rest.is_empty() {
            records.push(read_record(&mut rest, query.range.row_bytes()).ok_or(DAMAGED)?);
        }
        pause().await;
    }
    records.compact_sort_by_key(|record| record.key);
    records.dedup_by_key(|record| record.key);
    if let Some((label, reducer)) = &query.grouping {
        records.retain(|record| record.labels.value_of(label).is_some());
        records.compact_sort_by_key(|record| record.labels.value_of(label));
        let groups = records.chunk_by(|one, other| one.labels.value_of(label) == other.labels.value_of(label));
        begin_entries(groups.clone().count(), reply);
        for members in groups.collect::<Vec<_>>() {
            write_group(query, label, *reducer, members, reply).await;
        }
        return Ok(());
    }
    if query.kind == QueryKind::Keys {
        reply.set(records.len())
    } else {
        begin_entries(records.len(), reply)
    }
    for step in records.chunks(STEP_SERIES) {
        for record in step {
            write_series(query, record, reply).await;
        }
        pause().await;
    }
    Ok(())
}

fn read_record<'a>(rest: &mut &'a [u8], row_bytes: usize) -> Option<Record<'a>> {
    let mut field = || {
        let (length, behind) = rest.split_first_chunk()?;
        *rest = behind;
        rest.split_off(..u32::from_le_bytes(*length) as usize)
    };
    let record = Record { key: field()?, labels: Pairs(field()?), rows: field()? };
    record.rows.len().is_multiple_of(row_bytes).then_some(record)
}

fn begin_entries(count: usize, reply: &mut Reply<'_>) {
    if reply.version() == RespVersion::V2 { reply.array(count) } else { reply.map(count) }
}

/// Writes the name of an entry. In RESP2, labels and samples follow. In RESP3, `facts_count` maps stand between those.
fn begin_entry(name: &[u8], facts_count: usize, reply: &mut Reply<'_>) {
    if reply.version() == RespVersion::V2 {
        reply.array(3);
        reply.bulk(name);
    } else {
        reply.bulk(name);
        reply.array(2 + facts_count);
    }
}

/// Writes a map with one list, which only RESP3 has.
fn write_fact(name: &str, words: &[&[u8]], reply: &mut Reply<'_>) {
    if reply.version() != RespVersion::V2 {
        reply.map(1);
        reply.bulk(name.as_bytes());
        reply.array(words.len());
        words.iter().for_each(|word| reply.bulk(word));
    }
}

fn write_shown_labels(shown: &ShownLabels, labels: &[(&[u8], &[u8])], reply: &mut Reply<'_>) {
    let value_of = |name: &[u8]| labels.iter().find(|(own, _)| *own == name).map(|(_, value)| *value);
    let pairs: Vec<_> = match shown {
        ShownLabels::None => Vec::new(),
        ShownLabels::All => labels.iter().map(|(name, value)| (*name, Some(*value))).collect(),
        ShownLabels::Selected(names) => names.iter().map(|name| (&name[..], value_of(name))).collect(),
    };
    write_labels(&pairs, reply);
}

async fn write_series(query: &Query, record: &Record<'_>, reply: &mut Reply<'_>) {
    if query.kind == QueryKind::Keys {
        return reply.bulk(record.key);
    }
    begin_entry(record.key, (query.kind != QueryKind::Newest).into(), reply);
    write_shown_labels(&query.shown_labels, &record.labels.collect::<Vec<_>>(), reply);
    if query.kind == QueryKind::Newest {
        return write_newest(first_row(record.rows), reply);
    }
    let names: Vec<_> = query.range.aggregators().iter().map(|aggregator| aggregator.name().as_bytes()).collect();
    write_fact("aggregators", &names, reply);
    reply.array(record.rows.len() / query.range.row_bytes());
    write_rows(record.rows, query.range.row_bytes(), reply).await;
}

/// Writes the entry for the series that have one value of `label`.
async fn write_group(query: &Query, label: &[u8], reducer: Aggregator, members: &[Record<'_>], reply: &mut Reply<'_>) {
    let value = members[0].labels.value_of(label).unwrap_or_default();
    let keys: Vec<&[u8]> = members.iter().map(|member| member.key).collect();
    let sources = keys.join(&b',');
    let labels = [(label, value), (b"__reducer__", reducer.name().as_bytes()), (b"__source__", &sources)];
    let has_facts = reply.version() != RespVersion::V2 && query.shown_labels == ShownLabels::All;
    begin_entry(&[label, value].join(&b'='), 2, reply);
    write_shown_labels(&query.shown_labels, if has_facts { &labels[..1] } else { &labels }, reply);
    write_fact("reducers", &[reducer.name().as_bytes()], reply);
    write_fact("sources", &keys, reply);
    let rows = reduce(&query.range, reducer, members).await;
    reply.array(rows.len() / query.range.row_bytes());
    write_rows(&rows, query.range.row_bytes(), reply).await;
    pause().await;
}

/// Makes one row of all rows with the same time. Each row has one value.
async fn reduce(range: &RangeQuery, reducer: Aggregator, members: &[Record<'_>]) -> Vec<u8> {
    let rank = |sample: Sample| if range.direction == Direction::Forward { sample.time } else { !sample.time };
    let mut rests: Vec<&[u8]> = members.iter().map(|member| member.rows).collect();
    let head = |member: usize, rest: &[u8]| Some(Reverse((rank(first_row(rest)?), member)));
    let mut heads: BinaryHeap<_> = rests.iter().enumerate().filter_map(|(member, rest)| head(member, rest)).collect();
    let mut rows = Vec::new();
    let mut rows_left = range.rows_max;
    let mut summary = Summary::EMPTY;
    let mut taken_count = 0usize;
    while let Some(Reverse((own_rank, member))) = heads.pop().filter(|_| rows_left > 0) {
        let sample = first_row(rests[member]).expect("a member with a head has a row");
        summary.add(sample.value);
        rests[member] = &rests[member][range.row_bytes()..];
        heads.extend(head(member, rests[member]));
        if heads.peek().is_none_or(|Reverse((next_rank, _))| *next_rank != own_rank) {
            let value =
                if reducer == Aggregator::Sum && summary.count == 0 { f64::NAN } else { summary.value(reducer) };
            put_row(Sample { time: sample.time, value }, &mut rows);
            rows_left -= 1;
            summary = Summary::EMPTY;
        }
        taken_count += 1;
        if taken_count.is_multiple_of(STEP_SERIES * STEP_SERIES) {
            pause().await;
        }
    }
    rows
}

fn first_row(rows: &[u8]) -> Option<Sample> {
    let [time, value] = rows.as_chunks().0.first_chunk()?;
    Some(Sample { time: i64::from_le_bytes(*time), value: f64::from_le_bytes(*value) })
}
