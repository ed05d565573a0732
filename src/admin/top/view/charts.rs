//! The row of charts: the present value of each figure, and its last seconds as an area of Braille dots.

use std::convert::identity;

use ratatui::buffer::Buffer;
use ratatui::layout::Constraint::Fill;
use ratatui::layout::{Layout, Rect};
use ratatui::style::{Color, Stylize};
use ratatui::text::Line;
use ratatui::widgets::Widget;

use super::{format, panel};
use crate::admin::monitor::model::{Load, Node, Point};

const CHART_WIDTH_MIN: u16 = 15;
/// A Braille character has two columns of four dots. These are their bits, from the bottom up.
const DOTS: [[u32; 4]; 2] = [[0x40, 0x04, 0x02, 0x01], [0x80, 0x20, 0x10, 0x08]];
const BRAILLE_BLANK: u32 = 0x2800;

struct Chart {
    title: &'static str,
    color: Color,
    value: fn(&Load) -> Option<f64>,
    text: fn(f64) -> String,
    /// Returns the value at the upper edge for the highest value that is shown.
    top: fn(f64) -> f64,
}

/// The most important first: a narrow terminal leaves out the last ones.
const CHARTS: [Chart; 6] = [
    Chart::new("Requests", Color::Cyan, |load| load.requests_per_s, format::rate),
    Chart::new("Latency", Color::Magenta, |load| load.command_us, format::microseconds),
    Chart { top: |peak| peak * 1.5, ..Chart::new("Memory", Color::Blue, |load| load.memory_bytes, format::bytes) },
    Chart { top: |_| 1.0, ..Chart::new("Hit ratio", Color::Green, |load| load.hit_ratio, format::percent) },
    Chart::new("Evictions", Color::Yellow, |load| load.evictions_per_s, format::rate),
    Chart::new("Round trip", Color::Magenta, |load| load.ping_us, format::microseconds),
];

/// Returns the lines that the charts get on a page of `page_height` lines.
pub fn height(page_height: u16) -> u16 {
    match page_height {
        ..14 => 0,
        14..20 => 3,
        _ => (page_height / 5).clamp(5, 10),
    }
}

/// Draws as many charts as fit side by side. `now` is newer than the last point of `history`.
pub fn draw(now: &Load, history: &[Point], area: Rect, buffer: &mut Buffer) {
    let count = usize::from(area.width / CHART_WIDTH_MIN).min(CHARTS.len());
    for (chart, area) in CHARTS.iter().zip(Layout::horizontal(vec![Fill(1); count]).split(area).iter()) {
        chart.draw(now, history, *area, buffer);
    }
}

/// As [`draw`], for one node.
pub fn draw_node(node: &Node, history: &[Point], area: Rect, buffer: &mut Buffer) {
    draw(&node.stats.as_ref().map(|stats| stats.load).unwrap_or_default(), history, area, buffer);
}

impl Chart {
    /// A chart whose upper edge is the highest value that is shown.
    const fn new(title: &'static str, color: Color, value: fn(&Load) -> Option<f64>, text: fn(f64) -> String) -> Chart {
        Chart { title, color, value, text, top: identity }
    }

    fn draw(&self, now: &Load, history: &[Point], area: Rect, buffer: &mut Buffer) {
        let block = panel(self.title);
        let inner = block.inner(area);
        if inner.is_empty() {
            return;
        }
        let values = self.last_values(history, usize::from(inner.width) * 2);
        let peak = values.iter().flatten().copied().chain((self.value)(now)).fold(0.0, f64::max);
        let remark = Line::from(format!(" max {} ", (self.text)(peak))).right_aligned();
        let has_remark = peak > 0.0 && remark.width() <= usize::from(inner.width);
        if has_remark { block.title_bottom(remark) } else { block }.render(area, buffer);
        let present = (self.value)(now).map_or_else(|| "-".dim(), |value| (self.text)(value).bold());
        buffer.set_span(inner.x + 1, inner.y, &present, inner.width - 1);
        let plot = Rect { y: inner.y + 1, height: inner.height - 1, ..inner };
        draw_area(&values, (self.top)(peak), self.color, plot, buffer);
    }

    /// Returns the value of each of the last `count` seconds, the oldest first.
    fn last_values(&self, history: &[Point], count: usize) -> Vec<Option<f64>> {
        let newest = history.last().map_or(0, |point| point.second);
        let mut values = vec![None; count];
        for point in history {
            if let Some(value) = values.iter_mut().nth_back(newest.saturating_sub(point.second) as usize) {
                *value = (self.value)(&point.load);
            }
        }
        values
    }
}

/// Draws two values in each column of `area`. A value of 0 gets one dot, so that it differs from a missing value.
fn draw_area(values: &[Option<f64>], top: f64, color: Color, area: Rect, buffer: &mut Buffer) {
    let dots_max = usize::from(area.height) * DOTS[0].len();
    let dots = |value: f64| ((value / top * dots_max as f64).round() as usize).max(1);
    for (x, pair) in (area.left()..area.right()).zip(values.chunks(2)) {
        for (row, y) in (area.top()..area.bottom()).rev().enumerate() {
            let filled = |value: &Option<f64>| value.map_or(0, dots).saturating_sub(row * DOTS[0].len());
            let bits: u32 = pair.iter().zip(&DOTS).flat_map(|(value, column)| column.iter().take(filled(value))).sum();
            if let Some(symbol) = char::from_u32(BRAILLE_BLANK + bits).filter(|_| bits > 0) {
                buffer[(x, y)].set_char(symbol).set_fg(color);
            }
        }
    }
}
