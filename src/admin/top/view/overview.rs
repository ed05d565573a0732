//! The first page: charts of the totals, the slot map, all nodes, and the first findings. Room that is left shows the
//! charts of the selected node.

use std::ops::RangeInclusive;

use ratatui::buffer::Buffer;
use ratatui::layout::Constraint::{Fill, Length};
use ratatui::layout::{Layout, Rect};
use ratatui::style::Stylize;
use ratatui::text::{Line, Span};
use ratatui::widgets::Widget;

use super::table::{self, Column, Place};
use super::{Scene, charts, draw_notice, findings, format, gauge, panel, shard_color, slots, status, with_remark};
use crate::admin::members::SHORT_ID_LEN;
use crate::admin::monitor::model::{Node, Snapshot, Stats};
use crate::admin::top::app::{NodeList, NodeRow, Order, role_name};

/// The borders and the head of the table.
const TABLE_FRAME_LINES: usize = 3;
/// The other boxes give way until the table has this many rows.
const TABLE_ROWS_MIN: usize = 3;
/// The charts of the selected node with their title.
const PREVIEW_LINES: RangeInclusive<usize> = 6..=15;
const GAUGE_WIDTH: usize = 10;

pub fn draw(list: &mut NodeList, scene: &Scene<'_>, area: Rect, buffer: &mut Buffer) {
    let snapshot = scene.snapshot;
    let [charts_area, map_area, table_area, preview_area, findings_area] = areas(snapshot, area);
    let rows = list.rows(snapshot);
    charts::draw(&snapshot.load, scene.total_history, charts_area, buffer);
    let selected = rows.get(list.cursor.row);
    slots::draw_map(snapshot, selected.map(|row| row.shard_index), map_area, buffer);
    if let Some(row) = selected {
        let [title, below] = Layout::vertical([Length(1), Fill(1)]).areas(preview_area);
        Line::from(vec!["  ".into(), name(row.node).cyan().bold(), "  Enter shows more".dim()]).render(title, buffer);
        charts::draw_node(row.node, scene.node_history, below, buffer);
    }
    findings::draw_brief(&snapshot.findings, findings_area, buffer);

    let mut block = panel("Nodes");
    if list.order != Order::SHARD {
        block = block.title(format!(" by {} ", list.order.name()).cyan().not_dim());
    }
    if !list.filter.is_empty() {
        block = block.title(format!(" /{} ", list.filter).cyan().not_dim());
    }
    if rows.is_empty() {
        return draw_notice("No node matches. Esc clears the filter.".dim(), block, table_area, buffer);
    }
    let block = with_remark(block, &format!("{} of {}", list.cursor.row + 1, rows.len()));
    let columns = columns(snapshot, list.order == Order::SHARD && list.filter.is_empty());
    table::draw(&columns, &rows, Place { block, area: table_area, cursor: &mut list.cursor, has_focus: true }, buffer);
}

/// Shares the lines among the charts, the slot map, the table, the selected node's charts and the findings.
fn areas(snapshot: &Snapshot, area: Rect) -> [Rect; 5] {
    let height = usize::from(area.height);
    let mut left = height.saturating_sub(TABLE_FRAME_LINES + TABLE_ROWS_MIN);
    let mut take = |lines: usize| left.checked_sub(lines).inspect(|rest| left = *rest).map_or(0, |_| lines);
    let charts = take(usize::from(charts::height(area.height)));
    let mut findings = take(if snapshot.findings.is_empty() { 0 } else { 2 + findings::BRIEF_LINES });
    let map = take(usize::from(slots::map_height(snapshot)));
    let more_rows = snapshot.nodes().count().saturating_sub(TABLE_ROWS_MIN);
    if findings > 0 {
        // More findings get the lines that the table does not need, or a quarter of what is left.
        let room = left.saturating_sub(more_rows).max(left / 4);
        let lines = (room / findings::BRIEF_LINES).min(snapshot.findings.len() - 1) * findings::BRIEF_LINES;
        (findings, left) = (findings + lines, left - lines);
    }
    let unused = left.saturating_sub(more_rows).min(*PREVIEW_LINES.end());
    let preview = if PREVIEW_LINES.contains(&unused) { unused } else { 0 };
    let [charts, map, preview, findings] = [charts, map, preview, findings].map(|lines| Length(lines as u16));
    Layout::vertical([charts, map, Fill(1), preview, findings]).areas(area)
}

/// With `is_tree`, each replica is drawn as a branch of the primary above it.
fn columns<'a>(snapshot: &Snapshot, is_tree: bool) -> Vec<Column<'static, NodeRow<'a>>> {
    let stat = |title, rank, width, text: fn(&Stats) -> Option<String>| {
        Column::figure(title, rank, width, move |row: &NodeRow<'_>| or_dash(row.node.stats.as_ref().and_then(text)))
    };
    let share = |title, rank, share: fn(&Stats) -> Option<f64>| {
        Column::text(title, rank, move |row: &NodeRow<'_>| {
            row.node.stats.as_ref().and_then(share).map_or_else(Vec::new, |share| gauge(share, GAUGE_WIDTH))
        })
    };
    let is_primary = |row: &NodeRow<'_>| row.node.id == row.shard.primary.id;
    let mut columns = vec![
        Column::figure("#", 1, 1, move |row: &NodeRow<'_>| {
            let is_last = row.shard.replicas.last().is_some_and(|last| last.id == row.node.id);
            let branch = if is_last { "└" } else { "├" };
            let text = if is_tree && !is_primary(row) { branch.to_owned() } else { (row.shard_index + 1).to_string() };
            text.fg(shard_color(row.shard_index))
        }),
        Column::text("Node", 0, move |row: &NodeRow<'_>| {
            let name = Span::from(name(row.node));
            if is_primary(row) { name.bold() } else { name }
        }),
        Column::text("Role", 7, |row: &NodeRow<'_>| role_name(row.node)),
        Column::text("Status", 1, |row: &NodeRow<'_>| status(row.node)),
        stat("Keys", 5, 5, |stats| Some(format::number(stats.keys as f64))),
        stat("Req/s", 2, 6, |stats| stats.load.requests_per_s.map(format::number)),
        stat("Latency", 10, 7, |stats| stats.load.command_us.map(format::microseconds)),
        stat("Hits", 13, 6, |stats| stats.load.hit_ratio.map(format::percent)),
        stat("CPU", 6, 4, |stats| stats.cpu_percent.map(|percent| format!("{percent:.0}%"))),
        share("Busiest core", 14, |stats| {
            let busiest = stats.cores.iter().map(|core| core.busy_percent).reduce(f64::max);
            busiest.or(stats.cpu_percent).map(|percent| percent / 100.0)
        }),
        stat("Memory", 3, 8, |stats| stats.load.memory_bytes.map(format::bytes)),
        stat("Clients", 9, 5, |stats| Some(format::number(stats.clients as f64))),
        Column::figure("Lag", 4, 8, |row: &NodeRow<'_>| lag(row.node)),
        stat("Uptime", 15, 6, |stats| Some(format::seconds(stats.uptime_s))),
        Column::text("Server", 16, |row: &NodeRow<'_>| {
            or_dash(row.node.stats.as_ref().map(|stats| stats.server.clone()))
        }),
    ];
    if snapshot.nodes().any(|node| node.stats.as_ref().is_some_and(|stats| stats.memory_max_bytes > 0)) {
        let used = |stats: &Stats| {
            Some(stats.counted_bytes()? / stats.memory_max_bytes as f64).filter(|share| share.is_finite())
        };
        columns.insert(11, share("Of limit", 11, used));
    }
    if snapshot.is_cluster {
        let of_primary = move |row: &NodeRow<'_>, text: String| if is_primary(row) { text } else { String::new() };
        columns.insert(
            4,
            Column::figure("Slots", 8, 5, move |row: &NodeRow<'_>| {
                of_primary(row, row.shard.slots_count().to_string())
            }),
        );
        columns.extend([
            Column::text("Id", 17, |row: &NodeRow<'_>| short_id(row.node).dim()),
            Column::rest("Ranges", 18, 11, move |row: &NodeRow<'_>| of_primary(row, format::ranges(&row.shard.slots))),
        ]);
    }
    columns
}

/// Returns the address of a node, or the start of its id if the cluster knows no address.
pub fn name(node: &Node) -> String {
    if node.host.is_empty() { short_id(node) } else { node.address() }
}

pub fn short_id(node: &Node) -> String {
    node.id.chars().take(SHORT_ID_LEN).collect()
}

/// Returns how far a replica is behind, or why that is not known.
pub fn lag(node: &Node) -> Span<'static> {
    let Some(replication) = node.replication else { return Span::default() };
    match (replication.lag_s, replication.lag_bytes) {
        _ if replication.is_syncing => "syncing".yellow(),
        _ if !replication.is_link_up => "no link".red(),
        (Some(lag_s @ 2..), _) => format::seconds(lag_s).yellow(),
        (_, Some(lag_bytes)) => format::bytes(lag_bytes as f64).into(),
        (_, None) => "-".dim(),
    }
}

fn or_dash(text: Option<String>) -> Line<'static> {
    text.map_or_else(|| "-".dim().into(), Line::from)
}
