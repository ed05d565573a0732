//! A time series: its plot, and one page of its samples, the newest first.

use serde::Serialize;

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

/// Fills in the length of `value`, its plot, and the page whose newest timestamp is `cursor`.
///
/// # Errors
/// The node refuses.
pub fn read(nodes: &mut Nodes, key: &[u8], cursor: &str, value: &mut Value) -> Result<(), Error> {
    let info = nodes.ask(key, &[b"TS.INFO", key])?;
    let figure = |name: &str| {
        let pair = info.items().as_chunks::<2>().0.iter().find(|[field, _]| field.status() == name.as_bytes());
        pair.and_then(|[_, number]| number.count()).unwrap_or(0)
    };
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

/// `None` for a bucket without a finite value.
fn bucket(reply: &Reply) -> Option<Bucket> {
    let number = |reply: &Reply| str::from_utf8(reply.status()).ok()?.parse().ok().filter(|it: &f64| it.is_finite());
    let [time, lowest, mean, highest] = reply.items() else { return None };
    Some(Bucket { time: time.count()?, lowest: number(lowest)?, mean: number(mean)?, highest: number(highest)? })
}
