//! A time series: its settings, labels and rules, its plot, and one page of its samples, the newest first.

use serde::Serialize;

use super::details::{Cell, Details, field};
use super::values::{ELEMENTS_MAX, Row, Text, Value};
use super::{Error, Nodes};
use crate::admin::reply::Reply;

/// A plot has at most so many points.
const BUCKETS_MAX: u64 = 300;

/// The samples of one point of a plot.
#[derive(Debug, Serialize)]
pub(super) struct Bucket {
    /// The timestamp at which it begins.
    time: u64,
    lowest: f64,
    mean: f64,
    highest: f64,
}

/// Fills in the length of `value`, its details, its plot, and the page whose newest timestamp is `cursor`.
///
/// # Errors
/// The node refuses.
pub fn read(nodes: &mut Nodes, key: &[u8], cursor: &str, value: &mut Value) -> Result<(), Error> {
    let info = nodes.ask(key, &[b"TS.INFO", key])?;
    let figure = |name| field(&info, name).count().unwrap_or(0);
    value.details.extend(details(&info).into_iter().flatten());
    value.length = Some(figure("totalSamples"));
    let newest = cursor.parse::<u64>().map_or_else(|_| "+".to_owned(), |time| time.to_string());
    let count = (ELEMENTS_MAX + 1).to_string();
    let page = nodes.ask(key, &[b"TS.REVRANGE", key, b"-", newest.as_bytes(), b"COUNT", count.as_bytes()])?;
    for sample in page.items() {
        let [time, number] = sample.items() else { continue };
        let time = time.count().unwrap_or(0).to_string();
        match value.rows.len() as u64 {
            ELEMENTS_MAX => value.next = Some(time),
            _ => value.rows.push(Row::new(Text::whole(time.as_bytes()), vec![Text::whole(number.status())])),
        }
    }
    let first = figure("firstTimestamp");
    let width = (figure("lastTimestamp").saturating_sub(first) / BUCKETS_MAX + 1).to_string();
    let range = format!("{first} + COUNT {BUCKETS_MAX} ALIGN start AGGREGATION min,avg,max {width}");
    let words: Vec<&[u8]> = [b"TS.RANGE", key].into_iter().chain(range.split(' ').map(str::as_bytes)).collect();
    value.plot = nodes.ask(key, &words)?.items().iter().filter_map(bucket).collect();
    Ok(())
}

/// The tables for a reply to TS.INFO.
fn details(info: &Reply) -> [Option<Details>; 3] {
    let retention_ms = field(info, "retentionTime").count().filter(|retention_ms| *retention_ms > 0);
    let source = Some(field(info, "sourceKey")).filter(|source| **source != Reply::Nil);
    let mut properties = vec![
        vec![Cell::word("Retention"), retention_ms.map_or_else(|| Cell::word("unlimited"), Cell::Milliseconds)],
        vec![Cell::word("Duplicates"), Cell::text(field(info, "duplicatePolicy"))],
    ];
    properties.extend(source.map(|source| vec![Cell::word("Source"), Cell::key(source)]));
    let labels = field(info, "labels").items().iter().map(|label| label.items().iter().map(Cell::text).collect());
    let rules = field(info, "rules").items().iter().filter_map(|rule| {
        let [key, bucket, aggregator, rest @ ..] = rule.items() else { return None };
        let alignment = rest.first().map_or(Cell::Missing, Cell::number);
        Some(vec![Cell::key(key), Cell::text(aggregator), Cell::milliseconds(bucket), alignment])
    });
    [
        Details::new("Properties", &[], properties),
        Details::new("Labels", &[], labels.collect()),
        Details::new("Rules", &["Destination", "Aggregator", "Bucket", "Alignment"], rules.collect()),
    ]
}

/// `None` for a bucket without a finite value.
fn bucket(reply: &Reply) -> Option<Bucket> {
    let number = |reply: &Reply| str::from_utf8(reply.status()).ok()?.parse().ok().filter(|it: &f64| it.is_finite());
    let [time, lowest, mean, highest] = reply.items() else { return None };
    Some(Bucket { time: time.count()?, lowest: number(lowest)?, mean: number(mean)?, highest: number(highest)? })
}
