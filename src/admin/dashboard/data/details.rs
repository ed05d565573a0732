//! The tables that a value has beside its elements, such as the groups of a stream. The page formats each cell by its kind.

use serde::Serialize;

use super::values::{ELEMENTS_MAX, Text};
use crate::admin::monitor::text::escaped;
use crate::admin::reply::Reply;

/// One table.
#[derive(Debug, Serialize)]
pub(super) struct Details {
    title: &'static str,
    /// Without any, each row is a name and its value.
    heads: &'static [&'static str],
    rows: Vec<Vec<Cell>>,
    /// The rows that there are, of which the first are shown.
    total: u64,
}

#[derive(Debug, Serialize)]
#[serde(tag = "kind", content = "value", rename_all = "snake_case")]
pub(super) enum Cell {
    Text(Text),
    /// The name of a key, which the page links to.
    Key(String),
    /// As the node has written it.
    Number(String),
    Milliseconds(u64),
    /// The node has no value.
    Missing,
}

impl Details {
    /// `None` without rows.
    pub fn new(title: &'static str, heads: &'static [&'static str], mut rows: Vec<Vec<Cell>>) -> Option<Details> {
        let total = rows.len() as u64;
        rows.truncate(ELEMENTS_MAX as usize);
        (total > 0).then_some(Details { title, heads, rows, total })
    }

    /// The same, if only some of `total` rows were fetched.
    pub fn of_total(self, total: u64) -> Details {
        Details { total: total.max(self.total), ..self }
    }

    /// The names and values of a reply such as that to VINFO.
    pub fn properties(info: &Reply) -> Option<Details> {
        let row = |[name, value]: &[Reply; 2]| vec![Cell::text(name), Cell::number(value)];
        Details::new("Properties", &[], info.items().as_chunks().0.iter().map(row).collect())
    }
}

impl Cell {
    pub fn word(word: &str) -> Cell {
        Cell::Text(Text::whole(word.as_bytes()))
    }

    pub fn text(reply: &Reply) -> Cell {
        if *reply == Reply::Nil { Cell::Missing } else { Cell::Text(Text::of(reply)) }
    }

    pub fn key(reply: &Reply) -> Cell {
        Cell::Key(escaped(reply.bytes(), usize::MAX))
    }

    /// A text if the reply is no number.
    pub fn number(reply: &Reply) -> Cell {
        match reply {
            Reply::Integer(number) => Cell::Number(number.to_string()),
            _ if reply.text().parse::<f64>().is_ok() => Cell::Number(reply.text()),
            _ => Cell::text(reply),
        }
    }

    pub fn milliseconds(reply: &Reply) -> Cell {
        reply.count().map_or(Cell::Missing, Cell::Milliseconds)
    }
}

/// The value of a name in a map, or nil.
pub(super) fn field<'a>(map: &'a Reply, name: &str) -> &'a Reply {
    map.field(name).unwrap_or(&Reply::Nil)
}
