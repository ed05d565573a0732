//! Writes the replies that have rows.

use std::collections::VecDeque;

use super::port::Port;
use crate::resp::{Reply, RespVersion};
use crate::search::load::unpack;
use crate::search::plan::{Layout, Output, SEARCH_COLUMNS, ShownColumn};
use crate::search::rows::Row;
use crate::search::value::{Value, format_exactly, format_number};

/// Writes the rows and removes them. `total` is the number of rows before the last limit.
pub(super) async fn write_rows(
    port: &Port,
    reply: &mut Reply<'_>,
    output: &Output,
    total: u64,
    rows: &mut VecDeque<Row>,
) {
    let count = rows.len();
    let is_v3 = reply.version() == RespVersion::V3;
    let total = total.cast_signed();
    match output {
        Output::Hybrid { .. } => {
            reply.map(4);
            reply.simple("total_results");
            reply.integer(total);
            reply.simple("results");
            reply.array(count);
        }
        _ if is_v3 => {
            reply.raw(b"%5\r\n+attributes\r\n*0\r\n+total_results\r\n");
            reply.integer(total);
            reply.raw(b"+format\r\n+STRING\r\n+results\r\n");
            reply.array(count);
        }
        _ => {
            reply.array(1 + count * items_per_row(output));
            reply.integer(total);
        }
    }
    while let Some(row) = rows.pop_front() {
        write_row(reply, output, &row);
        port.pace().await;
    }
    match output {
        Output::Hybrid { .. } => reply.raw(b"+warnings\r\n*0\r\n+execution_time\r\n"),
        _ if is_v3 => reply.raw(b"+warning\r\n*0\r\n"),
        _ => {}
    }
}

fn items_per_row(output: &Output) -> usize {
    match output {
        Output::Search { layout, with_scores, with_payloads, with_sort_keys } => {
            [true, *with_scores, *with_payloads, *with_sort_keys, layout.is_some()].into_iter().map(usize::from).sum()
        }
        _ => 1,
    }
}

/// In RESP3 a row is a map. In RESP2 its items follow each other without their names.
fn write_row(reply: &mut Reply<'_>, output: &Output, row: &Row) {
    let has_names = reply.version() == RespVersion::V3 && !matches!(output, Output::Hybrid { .. });
    let name = |reply: &mut Reply<'_>, name| has_names.then(|| reply.simple(name));
    has_names.then(|| reply.map(items_per_row(output) + 1));
    let layout = match output {
        Output::Aggregate { layout, .. } | Output::Hybrid { layout } => Some(layout),
        Output::TagValues | Output::Spelling(_) => None,
        Output::Search { layout, with_scores, with_payloads, with_sort_keys } => {
            name(reply, "id");
            reply.bulk(&row.key);
            if *with_scores {
                name(reply, "score");
                reply.double(row.get(SEARCH_COLUMNS.score).number().unwrap_or(0.0));
            }
            if *with_payloads {
                name(reply, "payload");
                write_value(reply, row.get(SEARCH_COLUMNS.payload), true);
            }
            if *with_sort_keys {
                name(reply, "sortkey");
                match row.get(SEARCH_COLUMNS.sort_key) {
                    Value::Number(number) => reply.bulk(format!("#{}", format_exactly(*number)).as_bytes()),
                    Value::Text(text) => reply.bulk(&[b"$", &text[..]].concat()),
                    _ => reply.null(),
                }
            }
            layout.as_ref()
        }
    };
    if let Some(layout) = layout {
        name(reply, "extra_attributes");
        write_fields(reply, layout, row);
    }
    has_names.then(|| reply.raw(b"+values\r\n*0\r\n"));
}

/// The bytes of the texts that the reply has for a row. The reply is longer.
pub(super) fn text_bytes(output: &Output, row: &Row) -> usize {
    let (Output::Aggregate { layout, .. } | Output::Hybrid { layout } | Output::Search { layout: Some(layout), .. }) =
        output
    else {
        return 0;
    };
    let of_columns = columns(layout, row).map(|(_, value)| if let Value::Text(text) = value { text.len() } else { 0 });
    of_columns.chain(packed_fields(layout, row).map(|(_, value)| value.map_or(0, <[u8]>::len))).sum()
}

/// The shown columns that a row has.
fn columns<'a>(layout: &'a Layout, row: &'a Row) -> impl Iterator<Item = (&'a ShownColumn, &'a Value)> + Clone {
    layout.columns.iter().map(|shown| (shown, row.get(shown.column))).filter(|(_, value)| **value != Value::Missing)
}

/// The packed fields of a row. A column takes the place of one with the same name.
fn packed_fields<'a>(layout: &'a Layout, row: &'a Row) -> impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)> + Clone {
    let packed = unpack(layout.content.map_or(&Value::Missing, |column| row.get(column)));
    packed.filter(|(name, _)| columns(layout, row).all(|(shown, _)| *shown.name != **name))
}

fn write_fields(reply: &mut Reply<'_>, layout: &Layout, row: &Row) {
    let columns = columns(layout, row);
    let packed = packed_fields(layout, row);
    reply.map(columns.clone().count() + packed.clone().count());
    for (shown, value) in columns {
        reply.bulk(&shown.name);
        write_value(reply, value, shown.is_stored);
    }
    for (name, value) in packed {
        reply.bulk(name);
        match value {
            Some(value) => reply.bulk(value),
            None => reply.null(),
        }
    }
}

/// A number that `is_stored` keeps all its digits.
fn write_value(reply: &mut Reply<'_>, value: &Value, is_stored: bool) {
    match value {
        Value::Missing | Value::Null => reply.null(),
        Value::Number(number) if is_stored => reply.bulk(format_exactly(*number).as_bytes()),
        Value::Number(number) => reply.bulk(format_number(*number).as_bytes()),
        Value::Text(text) => reply.bulk(text),
        Value::List(items) => {
            reply.array(items.len());
            items.iter().for_each(|item| write_value(reply, item, is_stored));
        }
    }
}
