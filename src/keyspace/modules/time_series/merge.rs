//! Makes the reply to a [`Query`] from the partial results of `selection`. These may come from other nodes, so they are checked.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use super::aggregation::Summary;
use super::labels::Pairs;
use super::packing::plain_samples;
use super::query::ShownLabels;
use super::range::put_row;
use super::replies::{begin_entries, begin_entry, write_labels, write_newest, write_rows};
use super::{Direction, Query, QueryKind, RangeQuery, Refusal, Sample};
use crate::base::steps::pause;
use crate::config::time_series::Aggregator;
use crate::resp::{Reply, RespVersion};

/// The effort of one step. The unit is a comparison of two keys, or one row.
const STEP_EFFORT: usize = 1024;
/// The effort of writing a series, beside one unit for so many of its bytes.
const SERIES_EFFORT: usize = 8;
const EFFORT_BYTES: usize = 16;
const BLOCK_SERIES: usize = 256;
const DAMAGED: &str = "ERR TSDB: a shard has sent a damaged result";

/// One series of a partial result.
struct Record<'a> {
    key: &'a [u8],
    labels: Pairs<'a>,
    rows: &'a [u8],
    /// Its value of the label of GROUPBY.
    group: &'a [u8],
}

/// The effort since the last pause.
#[derive(Default)]
struct Pace(usize);

impl Pace {
    #[inline]
    async fn after(&mut self, effort: usize) {
        self.0 += effort;
        if self.0 >= STEP_EFFORT {
            self.0 = 0;
            pause().await;
        }
    }
}

/// Writes the reply, with the series in the order of their keys. A key that comes several times counts once. It pauses
/// between its steps (`base::steps`).
///
/// # Errors
/// A partial result is damaged. Nothing has been written.
pub async fn write_merged(query: &Query, partials: &[&[u8]], reply: &mut Reply<'_>) -> Result<(), Refusal> {
    let pace = &mut Pace::default();
    let blocks = read_records(query, partials, pace).await?;
    let mut records = Vec::with_capacity(blocks.len() * BLOCK_SERIES);
    for block in &blocks {
        records.extend(block);
        pace.after(SERIES_EFFORT).await;
    }
    let mut records = sorted(records, |record| record.key, pace).await;
    remove_repeated(&mut records, pace).await;
    if let Some((label, reducer)) = &query.grouping {
        let records = sorted(records, |record| record.group, pace).await;
        let groups = groups_of(&records, pace).await;
        begin_entries(groups.len(), reply);
        for members in groups {
            write_group(query, label, *reducer, members, reply, pace).await;
        }
        return Ok(());
    }
    if query.kind == QueryKind::Keys {
        reply.set(records.len())
    } else {
        begin_entries(records.len(), reply)
    }
    for record in records {
        write_series(query, record, reply).await;
        pace.after(SERIES_EFFORT + (record.key.len() + record.labels.0.len() + record.rows.len()) / EFFORT_BYTES).await;
    }
    Ok(())
}

/// Returns the records in blocks, so that no step moves all of them. With GROUPBY, series without its label are left out.
async fn read_records<'a>(
    query: &Query,
    partials: &[&'a [u8]],
    pace: &mut Pace,
) -> Result<Vec<Vec<Record<'a>>>, Refusal> {
    let mut blocks = Vec::new();
    let mut block = Vec::new();
    for mut rest in partials.iter().copied() {
        while !rest.is_empty() {
            let record = read_record(&mut rest, query.range.row_bytes()).ok_or(DAMAGED)?;
            pace.after(1 + record.labels.0.len() / EFFORT_BYTES).await;
            block.extend(match &query.grouping {
                Some((label, _)) => record.labels.value_of(label).map(|group| Record { group, ..record }),
                None => Some(record),
            });
            if block.len() == BLOCK_SERIES {
                blocks.push(std::mem::take(&mut block));
            }
        }
    }
    blocks.push(block);
    Ok(blocks)
}

fn read_record<'a>(rest: &mut &'a [u8], row_bytes: usize) -> Option<Record<'a>> {
    let mut field = || {
        let (length, behind) = rest.split_first_chunk()?;
        *rest = behind;
        rest.split_off(..u32::from_le_bytes(*length) as usize)
    };
    let record = Record { key: field()?, labels: Pairs(field()?), rows: field()?, group: &[] };
    record.rows.len().is_multiple_of(row_bytes).then_some(record)
}

/// A stable merge sort that can pause.
async fn sorted<'a>(
    mut records: Vec<&'a Record<'a>>,
    key: fn(&Record<'a>) -> &'a [u8],
    pace: &mut Pace,
) -> Vec<&'a Record<'a>> {
    let mut merged = Vec::with_capacity(records.len());
    let mut run_length = 1;
    while run_length < records.len() {
        for pair in records.chunks(2 * run_length) {
            let (mut left, mut right) = pair.split_at(run_length.min(pair.len()));
            for _ in pair {
                let takes_left =
                    left.first().is_some_and(|own| right.first().is_none_or(|other| key(own) <= key(other)));
                merged.extend(if takes_left { left.split_off_first() } else { right.split_off_first() }.copied());
                pace.after(1).await;
            }
        }
        std::mem::swap(&mut records, &mut merged);
        merged.clear();
        run_length *= 2;
    }
    records
}

/// Keeps the first of the neighbours that have one key.
async fn remove_repeated(records: &mut Vec<&Record<'_>>, pace: &mut Pace) {
    let mut last_kept = 0;
    for at in 1..records.len() {
        if records[at].key != records[last_kept].key {
            last_kept += 1;
            records[last_kept] = records[at];
        }
        pace.after(1).await;
    }
    records.truncate(last_kept + 1);
}

/// Divides records that are sorted by their groups.
async fn groups_of<'a>(records: &'a [&'a Record<'a>], pace: &mut Pace) -> Vec<&'a [&'a Record<'a>]> {
    let mut groups = Vec::new();
    let mut first = 0;
    for end in 1..=records.len() {
        if records.get(end).is_none_or(|next| next.group != records[first].group) {
            groups.push(&records[first..end]);
            first = end;
        }
        pace.after(1).await;
    }
    groups
}

/// Writes a map with one list, which only RESP3 has.
fn write_fact(name: &str, words: &[&[u8]], reply: &mut Reply<'_>) {
    if reply.version() != RespVersion::V2 {
        begin_fact(name, words.len(), reply);
        words.iter().for_each(|word| reply.bulk(word));
    }
}

fn begin_fact(name: &str, words_count: usize, reply: &mut Reply<'_>) {
    reply.map(1);
    reply.bulk(name.as_bytes());
    reply.array(words_count);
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
    begin_entry(record.key, 2, (query.kind != QueryKind::Newest).into(), reply);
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
async fn write_group(
    query: &Query,
    label: &[u8],
    reducer: Aggregator,
    members: &[&Record<'_>],
    reply: &mut Reply<'_>,
    pace: &mut Pace,
) {
    let value = members[0].group;
    let has_facts = reply.version() != RespVersion::V2;
    let shows_only_own = has_facts && query.shown_labels == ShownLabels::All;
    let mut sources = Vec::new();
    if !shows_only_own && query.shown_labels != ShownLabels::None {
        for member in members {
            sources.extend_from_slice(member.key);
            sources.push(b',');
            pace.after(1 + member.key.len() / EFFORT_BYTES).await;
        }
        sources.pop();
    }
    let labels = [(label, value), (b"__reducer__", reducer.name().as_bytes()), (b"__source__", &sources)];
    begin_entry(&[label, value].join(&b'='), 2, 2, reply);
    write_shown_labels(&query.shown_labels, if shows_only_own { &labels[..1] } else { &labels }, reply);
    write_fact("reducers", &[reducer.name().as_bytes()], reply);
    if has_facts {
        begin_fact("sources", members.len(), reply);
        for member in members {
            reply.bulk(member.key);
            pace.after(1 + member.key.len() / EFFORT_BYTES).await;
        }
    }
    let rows = reduce(&query.range, reducer, members, pace).await;
    reply.array(rows.len() / query.range.row_bytes());
    write_rows(&rows, query.range.row_bytes(), reply).await;
    pace.after(SERIES_EFFORT + rows.len() / EFFORT_BYTES).await;
}

/// Makes one row of all rows with the same time. Each row has one value.
async fn reduce(range: &RangeQuery, reducer: Aggregator, members: &[&Record<'_>], pace: &mut Pace) -> Vec<u8> {
    let rank = |sample: Sample| if range.direction == Direction::Forward { sample.time } else { !sample.time };
    let head = |member: usize, rest: &[u8]| Some(Reverse((rank(first_row(rest)?), member)));
    let mut rests = Vec::with_capacity(members.len());
    let mut heads = BinaryHeap::with_capacity(members.len());
    for member in members {
        heads.extend(head(rests.len(), member.rows));
        rests.push(member.rows);
        pace.after(1).await;
    }
    let mut rows = Vec::new();
    let mut rows_left = range.rows_max;
    let mut summary = Summary::EMPTY;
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
        pace.after(1).await;
    }
    rows
}

fn first_row(rows: &[u8]) -> Option<Sample> {
    plain_samples(rows).next()
}
