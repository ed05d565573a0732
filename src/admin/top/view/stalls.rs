//! The page with the stalls of all nodes.

use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::style::Stylize;

use super::table::{self, Column, Place};
use super::{Scene, draw_notice, format, panel, with_remark};
use crate::admin::monitor::inspect::SlowEntry;
use crate::admin::top::app::Cursor;
use crate::admin::top::stalls::Stalls;

type Row<'a> = (String, &'a SlowEntry);

pub fn draw(stalls: &Stalls, cursor: &mut Cursor, scene: &Scene<'_>, area: Rect, buffer: &mut Buffer) {
    let (rows, problem) = (stalls.rows(scene.snapshot), stalls.problem(scene.snapshot));
    if rows.is_empty() {
        let notice = problem.map_or("No stall is recorded.".dim(), Stylize::yellow);
        return draw_notice(notice, panel("Stalls"), area, buffer);
    }
    let word = |entry: &SlowEntry, at: usize| entry.words.get(at).cloned().unwrap_or_default();
    let columns = [
        Column::figure("Ago", 1, 6, |(_, entry): &Row<'_>| format::seconds(scene.now_s.saturating_sub(entry.time_s))),
        Column::figure("Took", 0, 7, |(_, entry): &Row<'_>| format::microseconds(entry.duration_us as f64).yellow()),
        Column::text("Node", 2, |(address, _): &Row<'_>| address.clone()),
        Column::text("Core", 4, |(_, entry): &Row<'_>| word(entry, 1).dim()),
        Column::text("Cause", 0, |(_, entry): &Row<'_>| word(entry, 0)),
        Column::text("Client", 3, |(_, entry): &Row<'_>| {
            if entry.client_name.is_empty() { &entry.client_address } else { &entry.client_name }.clone().dim()
        }),
        Column::rest("What", 0, 16, |(_, entry): &Row<'_>| entry.words.get(2..).unwrap_or_default().join(" ")),
    ];
    let block = with_remark(panel("Stalls"), problem.unwrap_or("the longest first"));
    table::draw(&columns, &rows, Place { block, area, cursor, has_focus: true }, buffer);
}
