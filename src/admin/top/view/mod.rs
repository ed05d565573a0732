//! Draws one frame: the line at the top, the page, and the keys at the bottom.
//!
//! Colours are the terminal's own 16, so that they suit its theme. No fact is told by colour alone.

mod charts;
mod findings;
mod format;
mod node;
mod overview;
mod slots;
mod stalls;
mod table;

use ratatui::Frame;
use ratatui::buffer::Buffer;
use ratatui::layout::Constraint::{Fill, Length};
use ratatui::layout::{Layout, Rect};
use ratatui::style::{Color, Modifier, Style, Stylize};
use ratatui::text::{Line, Span};
use ratatui::widgets::{Block, BorderType, Clear, Padding, Paragraph, Widget, Wrap};

use super::app::{App, Page, Panel, status_name};
use crate::admin::monitor::model::{Node, Point, Severity, Snapshot, Status};
use crate::admin::output::count;

const WIDTH_MIN: u16 = 40;
const HEIGHT_MIN: u16 = 10;
/// The selected row or tab.
const SELECTED: Style = Style::new().fg(Color::Black).bg(Color::Cyan).remove_modifier(Modifier::DIM);
const HELP: &[(&str, &str)] = &[
    ("↑ ↓  k j", "Move by a row"),
    ("PgUp PgDn  g G", "Move by a page, to the first or last row"),
    ("Enter", "Open the selected node"),
    ("s", "Sort by shard, requests, CPU, memory or keys"),
    ("/", "Filter by address, role, status or id"),
    ("f", "Show all findings, with their commands"),
    ("t", "Show the stalls of all nodes"),
    ("Tab  ← →  1-6", "Node: choose a panel"),
    ("Enter  r", "Node: sample the keys, or refresh the panel"),
    ("c", "Node: show keys or CPU time in the heat map"),
    ("Esc", "Go back, or clear the filter"),
    ("q  Ctrl-C", "Quit"),
];

/// What a frame shows of the nodes.
pub struct Scene<'a> {
    pub snapshot: &'a Snapshot,
    /// The oldest point comes first.
    pub total_history: &'a [Point],
    /// The same for the node that [`App::node_id`] names.
    pub node_history: &'a [Point],
    /// Unix time.
    pub now_s: u64,
}

/// Draws everything. It changes `app` only to fit cursors and panels to the size of the terminal.
pub fn draw(frame: &mut Frame<'_>, app: &mut App, scene: &Scene<'_>) {
    let (area, buffer) = (frame.area(), frame.buffer_mut());
    if area.width < WIDTH_MIN || area.height < HEIGHT_MIN {
        let text = format!("The terminal is too small: slotcore top needs {WIDTH_MIN}x{HEIGHT_MIN}. Press q to quit.");
        return Paragraph::new(text).wrap(Wrap { trim: true }).render(area, buffer);
    }
    let [top, body, bottom] = Layout::vertical([Length(1), Fill(1), Length(1)]).areas(area);
    summary(scene.snapshot, top.width).render(top, buffer);
    match &mut app.page {
        Page::Overview => overview::draw(&mut app.list, scene, body, buffer),
        Page::Findings(cursor) => findings::draw_page(&scene.snapshot.findings, cursor, body, buffer),
        Page::Stalls(all, cursor) => stalls::draw(all, cursor, scene, body, buffer),
        Page::Node(page) => node::draw(page, scene, body, buffer),
    }
    key_line(app, bottom.width).render(bottom, buffer);
    if app.shows_help {
        draw_help(body, buffer);
    }
    finish(buffer, app.has_colors);
}

/// The line at the top: the state of the whole, and its totals.
fn summary(snapshot: &Snapshot, width: u16) -> Line<'static> {
    let with = |severity| snapshot.findings.iter().filter(|finding| finding.severity == severity).count();
    let health = match (with(Severity::Critical), with(Severity::Warning)) {
        (0, 0) => "● healthy".green(),
        (0, warnings) => format!("▲ {}", count(warnings, "warning")).yellow(),
        (critical, _) => format!("✗ {critical} critical").red(),
    };
    let up = snapshot.nodes().filter(|node| node.status == Status::Up).count();
    let total = |number: u64, noun: &str| {
        vec![format::number(number as f64).bold(), format!(" {noun}{}", if number == 1 { "" } else { "s" }).dim()]
    };
    let parts = [
        vec![Span::styled(" slotcore ", SELECTED.bold())],
        vec![health.bold()],
        vec![format!("{up}/{}", snapshot.nodes().count()).bold(), " up".dim()],
        total(snapshot.keys, "key"),
        total(snapshot.clients, "client"),
        vec![snapshot.entry.clone().cyan()],
        match &snapshot.group {
            Some(group) => {
                vec![format!("{}/{}", group.voters_up, group.voters).bold(), format!(" voters of {}", group.name).dim()]
            }
            None if snapshot.is_cluster => total(snapshot.shards.len() as u64, "shard"),
            None => vec!["standalone".dim()],
        },
    ];
    fitting(parts, width)
}

/// The line at the bottom: the keys of the page, or the filter while it is typed.
fn key_line(app: &App, width: u16) -> Line<'static> {
    let mut keys = vec![("q", "quit"), ("?", "help")];
    let mut parts = Vec::new();
    match &app.page {
        _ if app.list.is_typing => {
            parts.push(vec![" /".cyan().bold(), app.list.filter.clone().into(), " ".reversed()]);
            keys = vec![("Enter", "keep"), ("Esc", "clear")];
        }
        Page::Overview => keys.extend([
            ("↑↓", "select"),
            ("Enter", "open"),
            ("f", "findings"),
            ("s", "sort"),
            ("/", "filter"),
            ("t", "stalls"),
        ]),
        Page::Findings(_) | Page::Stalls(..) => keys.extend([("Esc", "back"), ("↑↓", "scroll")]),
        Page::Node(page) => {
            keys.extend([("Esc", "back"), ("Tab", "panel")]);
            keys.extend_from_slice(match page.focus {
                Panel::Cores => &[("↑↓", "scroll")],
                Panel::Slots => &[("r", "refresh"), ("c", "keys or CPU")],
                Panel::SlowLog | Panel::Clients => &[("r", "refresh"), ("↑↓", "scroll")],
                Panel::LargestKeys | Panel::HottestKeys => &[("Enter", "sample"), ("↑↓", "scroll")],
            });
        }
    }
    parts.extend(keys.into_iter().map(|(key, action)| vec![format!(" {key} ").cyan().bold(), action.dim()]));
    fitting(parts, width)
}

fn draw_help(area: Rect, buffer: &mut Buffer) {
    let line =
        |(keys, action): &(&str, &'static str)| Line::from(vec![format!("{keys:<16}").cyan().bold(), (*action).into()]);
    let lines: Vec<Line<'_>> = HELP.iter().map(line).collect();
    let width = lines.iter().map(Line::width).max().unwrap_or(0) + 4;
    let area = area.centered(Length(width as u16), Length(lines.len() as u16 + 2));
    Clear.render(area, buffer);
    Paragraph::new(lines).block(focused(panel("Keys")).padding(Padding::horizontal(1))).render(area, buffer);
}

/// Removes the colours if the user wants none. Also replaces control characters: the model has none, but one that got
/// through would be a command to the terminal.
fn finish(buffer: &mut Buffer, has_colors: bool) {
    for cell in &mut buffer.content {
        if cell.symbol().contains(char::is_control) {
            cell.set_char(char::REPLACEMENT_CHARACTER);
        }
        if !has_colors {
            if cell.bg != Color::Reset {
                cell.modifier |= Modifier::REVERSED;
            }
            (cell.fg, cell.bg) = (Color::Reset, Color::Reset);
        }
    }
}

/// Joins `parts` with two blanks between them. Leaves out those that do not fit into `width` as a whole.
fn fitting(parts: impl IntoIterator<Item = Vec<Span<'static>>>, width: u16) -> Line<'static> {
    let mut line = Line::default();
    for part in parts {
        let gap = if line.spans.is_empty() { "" } else { "  " };
        if line.width() + gap.len() + part.iter().map(Span::width).sum::<usize>() <= usize::from(width) {
            line.push_span(gap);
            line.extend(part);
        }
    }
    line
}

/// A box with a title.
fn panel(title: &str) -> Block<'static> {
    frame().title(format!(" {title} ").bold().not_dim())
}

fn frame() -> Block<'static> {
    Block::bordered().border_type(BorderType::Rounded).border_style(Style::new().dim())
}

fn focused(block: Block<'static>) -> Block<'static> {
    block.border_style(Style::new().cyan())
}

/// Adds a remark to the right end of a box's lower border.
fn with_remark(block: Block<'static>, remark: &str) -> Block<'static> {
    block.title_bottom(Line::from(format!(" {remark} ")).right_aligned())
}

/// Draws a sentence in the place of a box's content.
fn draw_notice(notice: Span<'_>, block: Block<'_>, area: Rect, buffer: &mut Buffer) {
    Paragraph::new(notice).wrap(Wrap { trim: true }).block(block.padding(Padding::horizontal(1))).render(area, buffer);
}

/// The colour of a shard in the table and in the slot map. Red and yellow are kept for problems.
fn shard_color(shard_index: usize) -> Color {
    const COLORS: [Color; 4] = [Color::Cyan, Color::Magenta, Color::Green, Color::Blue];
    COLORS[shard_index % COLORS.len()]
}

/// The status of a node. If that is up, why it refuses requests, if it does.
fn status(node: &Node) -> Span<'static> {
    let name = status_name(node.status);
    match node.status {
        Status::Up => node.outage().map_or(name.green(), |(_, reason)| reason.code().red().bold()),
        Status::Loading | Status::Connecting => name.yellow(),
        Status::Busy | Status::Unreachable | Status::Suspected => name.yellow().bold(),
        Status::Failed => name.red().bold(),
    }
}

/// A bar of `width` cells, of which `share` (0 to 1) is filled.
fn bar(share: f64, width: usize, color: Color) -> Vec<Span<'static>> {
    let filled = ((share.clamp(0.0, 1.0) * width as f64).round() as usize).min(width);
    vec!["■".repeat(filled).fg(color), "·".repeat(width - filled).dim()]
}

/// A [`bar`] that turns yellow and then red as it fills up.
fn gauge(share: f64, width: usize) -> Vec<Span<'static>> {
    let color = match share {
        0.9.. => Color::Red,
        0.7.. => Color::Yellow,
        _ => Color::Green,
    };
    bar(share, width, color)
}
