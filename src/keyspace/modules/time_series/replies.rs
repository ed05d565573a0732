//! Writes samples and labels as Redis does. A value is a double in RESP3, and a simple string in RESP2.

use super::packing::plain_bytes;
use super::range::RangeReader;
use super::{RangeQuery, Refusal, Sample, TimeSeries};
use crate::base::number::{format_double_resp3, format_i64};
use crate::base::steps::pause;
use crate::resp::{Reply, RespVersion};

/// A step writes rows of so many bytes.
const STEP_ROWS_BYTES: usize = 8 << 10;
/// From here on, RESP2 shows a value with an exponent. So it does below 1.
const PLAIN_END: f64 = 1e16;

/// Writes the reply to TS.RANGE, and pauses between its steps (`base::steps`). `latest` is [`TimeSeries::latest`], if the
/// query wants it.
///
/// # Errors
/// There are too many empty buckets. A part of the reply has been written.
pub async fn write_range(
    query: &RangeQuery,
    series: &TimeSeries,
    latest: Option<Sample>,
    reply: &mut Reply<'_>,
) -> Result<(), Refusal> {
    let mut reader = RangeReader::new(query, series, latest);
    let mut rows = Vec::new();
    let mut rows_count = 0;
    let array = reply.begin_array();
    loop {
        rows.clear();
        let is_done = reader.step(query, series, &mut rows)?;
        write_rows(&rows, query.row_bytes(), reply).await;
        rows_count += rows.len() / query.row_bytes();
        if is_done || reply.is_cut_off() {
            reply.finish(array, rows_count);
            return Ok(());
        }
        pause().await;
    }
}

/// Writes one sample, or an empty array.
pub fn write_newest(sample: Option<Sample>, reply: &mut Reply<'_>) {
    let Some(sample) = sample else { return reply.array(0) };
    let row = plain_bytes(&[sample]);
    write_some_rows(&row, row.len(), reply);
}

/// Begins named entries: a map in RESP3, and an array of arrays in RESP2.
pub fn begin_entries(count: usize, reply: &mut Reply<'_>) {
    if reply.version() == RespVersion::V2 { reply.array(count) } else { reply.map(count) }
}

/// Writes the name of an entry. `fields_count` fields follow. In RESP3, `facts_count` maps stand between those.
pub fn begin_entry(name: &[u8], fields_count: usize, facts_count: usize, reply: &mut Reply<'_>) {
    if reply.version() == RespVersion::V2 {
        reply.array(1 + fields_count);
        reply.bulk(name);
    } else {
        reply.bulk(name);
        reply.array(fields_count + facts_count);
    }
}

/// Writes names with their values: a map in RESP3, and an array of pairs in RESP2.
pub fn write_labels(labels: &[(&[u8], Option<&[u8]>)], reply: &mut Reply<'_>) {
    begin_entries(labels.len(), reply);
    for (name, value) in labels {
        if reply.version() == RespVersion::V2 {
            reply.array(2);
        }
        reply.bulk(name);
        if let Some(value) = value { reply.bulk(value) } else { reply.null() }
    }
}

/// Writes each row as an array. It pauses between steps.
pub(super) async fn write_rows(rows: &[u8], row_bytes: usize, reply: &mut Reply<'_>) {
    let step_bytes = STEP_ROWS_BYTES.next_multiple_of(row_bytes);
    for step in rows.chunks(step_bytes) {
        write_some_rows(step, row_bytes, reply);
        if step.len() == step_bytes {
            pause().await;
        }
    }
}

fn write_some_rows(rows: &[u8], row_bytes: usize, reply: &mut Reply<'_>) {
    let is_v2 = reply.version() == RespVersion::V2;
    let mut digits = itoa::Buffer::new();
    let mut text = Vec::with_capacity(rows.len() * 3);
    for row in rows.chunks_exact(row_bytes) {
        let [time, values @ ..] = row.as_chunks().0 else { continue };
        if values.len() == 1 {
            text.extend_from_slice(b"*2\r\n:");
        } else {
            text.push(b'*');
            text.extend_from_slice(digits.format(values.len() + 1).as_bytes());
            text.extend_from_slice(b"\r\n:");
        }
        text.extend_from_slice(digits.format(i64::from_le_bytes(*time)).as_bytes());
        for value in values.iter().map(|bytes| f64::from_le_bytes(*bytes)) {
            text.extend_from_slice(if is_v2 { b"\r\n+" } else { b"\r\n," });
            format_value(value, is_v2, &mut text);
        }
        text.extend_from_slice(b"\r\n");
    }
    reply.raw(&text);
}

/// Appends the shortest digits that read back as the value. RESP2 has forms like `12.5`, `5E-1` and `1.5E300`.
pub(super) fn format_value(value: f64, is_v2: bool, out: &mut Vec<u8>) {
    /// With fewer than 16 digits, no other decimal number of that length is the same double.
    const THOUSANDTHS_END: f64 = 1e12;
    let magnitude = value.abs();
    let thousandths = (magnitude * 1000.0 + 0.5) as u64;
    if (1.0..THOUSANDTHS_END).contains(&magnitude) && thousandths as f64 / 1000.0 == magnitude {
        // Most measurements are of this kind, and need no search for their digits.
        format_i64(value as i64, out);
        let fraction = thousandths % 1000;
        let decimals =
            [b'.', b'0' + (fraction / 100) as u8, b'0' + (fraction / 10 % 10) as u8, b'0' + (fraction % 10) as u8];
        let zeros_count = if fraction == 0 { 4 } else { decimals.iter().rev().take_while(|own| **own == b'0').count() };
        out.extend_from_slice(&decimals);
        return out.truncate(out.len() - zeros_count);
    }
    if !is_v2 || value == 0.0 || value.is_infinite() {
        return format_double_resp3(value, out);
    }
    if value.is_nan() {
        return out.extend_from_slice(b"NaN");
    }
    let mut buffer = ryu::Buffer::new();
    let text = buffer.format_finite(magnitude);
    out.extend((value < 0.0).then_some(b'-'));
    match text.strip_prefix("0.") {
        _ if (1.0..PLAIN_END).contains(&magnitude) => {
            out.extend_from_slice(text.strip_suffix(".0").unwrap_or(text).as_bytes())
        }
        None => out.extend(text.bytes().map(|byte| byte.to_ascii_uppercase())),
        Some(decimals) => {
            let (first, rest) = decimals.trim_start_matches('0').split_at(1);
            let point = if rest.is_empty() { "" } else { "." };
            [first, point, rest, "E-"].iter().for_each(|piece| out.extend_from_slice(piece.as_bytes()));
            format_i64((decimals.len() - rest.len()) as i64, out);
        }
    }
}
