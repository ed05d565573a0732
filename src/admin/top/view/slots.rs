//! The two pictures of slots: who serves which in the cluster, and how full or busy those of one node are.

use std::cmp::Reverse;
use std::ops::RangeInclusive;

use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::style::{Color, Stylize};
use ratatui::text::{Line, Span};
use ratatui::widgets::{Block, Padding, Paragraph, Widget};

use super::table::shortened;
use super::{bar, draw_notice, fitting, format, panel, shard_color, with_remark};
use crate::admin::monitor::inspect::SlotHeat;
use crate::admin::monitor::model::{Move, Range, Service, Snapshot, slots_count};
use crate::admin::output::count;
use crate::base::slot::SLOTS_COUNT;
use crate::base::sorting::CompactSort;

const MOVES_SHOWN_MAX: usize = 3;
/// The cells of the heat map, from the lowest value above 0 to the highest.
const HEAT: [(&str, Color); 4] = [("░", Color::Cyan), ("▒", Color::Green), ("▓", Color::Yellow), ("█", Color::Red)];
/// The scale of the heat map reaches at least this many times the mean, so that an even load looks cool.
const HEAT_RANGE_MIN: f64 = 6.0;
/// The number of a slot, and a blank.
const HEAT_LABEL_WIDTH: usize = 6;
const HOTTEST_SLOTS_SHOWN: usize = 8;

/// What a cell of the slot map shows. A cell stands for many slots, and shows the last of these that applies to one.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Cell {
    /// With the index of the shard.
    Served(usize),
    /// Their primary takes no writes, or it does not answer and nobody says that it is down.
    InDoubt,
    Moving,
    Down,
}

/// Returns the lines that the slot map needs, with its border.
pub fn map_height(snapshot: &Snapshot) -> u16 {
    if snapshot.is_cluster { 4 + snapshot.moves.len().min(MOVES_SHOWN_MAX) as u16 } else { 0 }
}

/// Draws all slots as one bar, the shards' numbers below it, and the moves. The shard `selected` is drawn taller.
pub fn draw_map(snapshot: &Snapshot, selected: Option<usize>, area: Rect, buffer: &mut Buffer) {
    let mut block = panel("Slots").padding(Padding::horizontal(1));
    let width = usize::from(block.inner(area).width);
    if width == 0 || area.is_empty() {
        return;
    }
    let owners = owners(snapshot, width);
    let mut cells: Vec<Cell> = owners.iter().map(|owner| owner.map_or(Cell::Down, Cell::Served)).collect();
    let failed = snapshot.shards.iter().filter(|shard| shard.service == Service::Nothing);
    let down: Vec<Range> = failed.flat_map(|shard| &shard.slots).chain(&snapshot.unassigned).copied().collect();
    let moving = snapshot.moves.iter().flat_map(|step| &step.slots).map(|range| (range, Cell::Moving));
    let silent = snapshot.shards.iter().filter(|shard| matches!(shard.service, Service::Unknown | Service::ReadsOnly));
    let in_doubt = silent.flat_map(|shard| &shard.slots).map(|range| (range, Cell::InDoubt));
    for (range, cell) in in_doubt.chain(moving).chain(down.iter().map(|range| (range, Cell::Down))) {
        cells[cells_of(*range, width)].fill(cell);
    }
    let symbol = |cell: &Cell| match *cell {
        Cell::Served(shard) => if Some(shard) == selected { "█" } else { "▄" }.fg(shard_color(shard)),
        Cell::InDoubt => "?".yellow(),
        Cell::Moving => "»".yellow().bold(),
        Cell::Down => "✗".red().bold(),
    };
    let mut lines = vec![cells.iter().map(symbol).collect(), labels(snapshot, &owners)];
    lines.extend(snapshot.moves.iter().take(MOVES_SHOWN_MAX).map(|step| shortened(move_line(step), width)));
    if !down.is_empty() {
        let text = format!(" ✗ {} not served ", count(slots_count(&down), "slot"));
        block = block.title(Line::from(text.red().bold().not_dim()).right_aligned());
    }
    if snapshot.moves.len() > MOVES_SHOWN_MAX {
        block = with_remark(block, &count(snapshot.moves.len(), "move"));
    }
    Paragraph::new(lines).block(block).render(area, buffer);
}

/// Returns the cells that show `range` in a bar of `width` cells.
fn cells_of(range: Range, width: usize) -> RangeInclusive<usize> {
    let cell = |slot: u16| (usize::from(slot) * width / SLOTS_COUNT).min(width - 1);
    cell(range.first)..=cell(range.last)
}

/// Returns for each cell the index of a shard that has slots in it.
fn owners(snapshot: &Snapshot, width: usize) -> Vec<Option<usize>> {
    let shards = snapshot.shards.iter().enumerate();
    let mut ranges: Vec<(usize, Range)> =
        shards.flat_map(|(index, shard)| shard.slots.iter().map(move |range| (index, *range))).collect();
    // Short ranges are drawn last, so that long ones do not hide them.
    ranges.compact_sort_by_key(|(_, range)| Reverse(range.last - range.first));
    let mut owners = vec![None; width];
    ranges.into_iter().for_each(|(index, range)| owners[cells_of(range, width)].fill(Some(index)));
    owners
}

/// Names the owner below each run of cells, in as much detail as the run has room for.
fn labels(snapshot: &Snapshot, owners: &[Option<usize>]) -> Line<'static> {
    let label = |run: &[Option<usize>]| {
        let width = run.len();
        let Some(index) = run[0] else { return Span::from(" ".repeat(width)) };
        let (number, primary) = (index + 1, &snapshot.shards[index].primary);
        let texts = [format!("{number} {}", primary.address()), number.to_string()];
        let text = texts.into_iter().find(|text| text.len() < width).unwrap_or_default();
        format!("{text:<width$}").fg(shard_color(index))
    };
    owners.chunk_by(PartialEq::eq).map(label).collect()
}

fn move_line(step: &Move) -> Line<'static> {
    let slots = count(slots_count(&step.slots), if step.is_open { "open slot" } else { "slot" });
    let mut line = Line::from(vec!["» ".yellow().bold(), format!("{slots} {} → {} ", step.from, step.to).into()]);
    if let Some((moved, total)) = step.keys_moved.zip(step.keys_total).filter(|(_, total)| *total > 0) {
        line.extend(bar(moved as f64 / total as f64, 10, Color::Yellow));
        line.push_span(format!(" {}/{} keys ", format::number(moved as f64), format::number(total as f64)));
    }
    line.push_span(step.phase.clone().dim());
    line
}

/// Draws the slots that a node's shard serves, in rows, and names the highest ones. A cell shows its highest slot.
pub fn draw_heat(heat: &SlotHeat, prefers_cpu: bool, block: Block<'static>, area: Rect, buffer: &mut Buffer) {
    let (figures, remark, text): (_, _, fn(f64) -> String) = match (prefers_cpu, heat.cpu_us.is_empty()) {
        (true, false) => (&heat.cpu_us, "CPU time per slot", format::microseconds),
        (true, true) => (&heat.keys, "keys per slot: CPU time needs cluster-slot-stats-enabled", format::number),
        (false, _) => (&heat.keys, "keys per slot", format::number),
    };
    let mut slots: Vec<(usize, u64)> =
        figures.iter().enumerate().filter_map(|(slot, value)| Some((slot, (*value)?))).collect();
    if slots.is_empty() {
        return draw_notice("Its shard serves no slots.".dim(), block, area, buffer);
    }
    let block = with_remark(block, remark).padding(Padding::horizontal(1));
    let inner = block.inner(area);
    let columns = usize::from(inner.width).saturating_sub(HEAT_LABEL_WIDTH).max(1);
    let rows = usize::from(inner.height).saturating_sub(1).max(1);
    let highest = |cell: &[(usize, u64)]| (cell[0].0, cell.iter().map(|(_, value)| *value).max().unwrap_or(0) as f64);
    let cells: Vec<(usize, f64)> = slots.chunks(slots.len().div_ceil(columns * rows)).map(highest).collect();
    let values = || cells.iter().map(|(_, value)| *value);
    let top = values().fold(1.0, f64::max).max(HEAT_RANGE_MIN * values().sum::<f64>() / cells.len() as f64);
    let symbol = |(_, value): &(usize, f64)| match (value / top * HEAT.len() as f64).ceil() as usize {
        0 => "·".dim(),
        level => HEAT.get(level - 1).map_or_else(Span::default, |(symbol, color)| symbol.fg(*color)),
    };
    let row =
        |row: &[(usize, f64)]| [format!("{:>5} ", row[0].0).dim()].into_iter().chain(row.iter().map(symbol)).collect();
    let mut lines: Vec<Line<'_>> = cells.chunks(columns).map(row).collect();

    slots.compact_sort_by_key(|(_, value)| Reverse(*value));
    let hottest = slots.iter().take(HOTTEST_SLOTS_SHOWN).filter(|(_, value)| *value > 0);
    let named = hottest.map(|(slot, value)| vec![format!("slot {slot}: ").dim(), text(*value as f64).bold()]);
    lines.insert(0, fitting(named, inner.width));
    Paragraph::new(lines).block(block).render(area, buffer);
}
