//! The page of one node: what it is, its charts, and six panels. A small terminal shows one panel at a time.

use ratatui::buffer::Buffer;
use ratatui::layout::Constraint::{Fill, Length};
use ratatui::layout::{Layout, Margin, Rect, Size};
use ratatui::style::{Color, Stylize};
use ratatui::text::{Line, Span};
use ratatui::widgets::{Block, Paragraph, Widget, Wrap};

use super::overview::{lag, name, short_id};
use super::table::{self, Column, Place};
use super::{
    SELECTED, Scene, bar, charts, draw_notice, fitting, focused, format, frame, gauge, panel, slots, status,
    with_remark,
};
use crate::admin::monitor::hottest::{HotKey, HottestKeys};
use crate::admin::monitor::inspect::{ClientEntry, Clients, SlowEntry};
use crate::admin::monitor::model::{Core, GuardActions, Node, Shard, Stats};
use crate::admin::monitor::sample::{LargeKey, LargestKeys};
use crate::admin::output::count;
use crate::admin::top::app::{NodePage, Panel, role_name};
use crate::admin::top::details::Detail;

/// The room in which the panels are shown together, in two columns and three rows.
const ALL_PANELS_SIZE: Size = Size::new(140, 24);
/// From this width on, the head shows the whole id of the node.
const WHOLE_ID_WIDTH: u16 = 120;
const BAR_WIDTH: usize = 10;
const ASKING: &str = "Asking the node…";
const LARGEST_KEYS_HINT: &str =
    "Press Enter in this panel to measure a sample of the keys. The node works on it for up to 3 seconds.";
const HOTTEST_KEYS_HINT: &str =
    "Press Enter in this panel to find the hottest keys. That slows the node down for a second.";

pub fn draw(page: &mut NodePage, scene: &Scene<'_>, area: Rect, buffer: &mut Buffer) {
    let mut nodes = scene.snapshot.shards.iter().flat_map(|shard| shard.nodes().map(move |node| (shard, node)));
    let Some((shard, node)) = nodes.find(|(_, node)| node.id == page.id) else {
        return draw_notice("This node is no longer known. Esc goes back.".yellow(), panel("Node"), area, buffer);
    };
    let events = event_lines(node, area.width.saturating_sub(2));
    let heights = [Length(3), Length(events.len() as u16), Length(charts::height(area.height)), Fill(1)];
    let [head, events_area, charts_area, panels] = Layout::vertical(heights).areas(area);
    draw_head(shard, node, head.inner(Margin::new(1, 0)), buffer);
    Paragraph::new(events).render(events_area.inner(Margin::new(1, 0)), buffer);
    charts::draw_node(node, scene.node_history, charts_area, buffer);
    page.shows_all = panels.width >= ALL_PANELS_SIZE.width && panels.height >= ALL_PANELS_SIZE.height;
    if !page.shows_all {
        return draw_panel(
            page,
            page.focus,
            node,
            scene,
            frame().title(tabs(page.focus, panels.width)),
            panels,
            buffer,
        );
    }
    let rows = Layout::vertical([Fill(1); 3]).areas::<3>(panels);
    let areas = rows.into_iter().flat_map(|row| Layout::horizontal([Fill(1); 2]).areas::<2>(row));
    for (shown, area) in Panel::ALL.into_iter().zip(areas) {
        let block = if shown == page.focus { focused(frame()) } else { frame() };
        draw_panel(page, shown, node, scene, block.title(tab(shown, page.focus)), area, buffer);
    }
}

/// Draws who the node is, and below that its figures, or why it has none.
fn draw_head(shard: &Shard, node: &Node, area: Rect, buffer: &mut Buffer) {
    let fact = |label: &'static str, value: Span<'static>| vec![label.dim(), " ".into(), value];
    let mut first = vec![vec![name(node).cyan().bold()], vec![status(node)]];
    if node.id == shard.primary.id {
        first.push(vec![role_name(node).into()]);
        first.extend((!shard.slots.is_empty()).then(|| fact("slots", shard.slots_count().to_string().into())));
    } else {
        first.push(vec![format!("replica of {}", name(&shard.primary)).into()]);
    }
    first.extend(node.replication.map(|_| fact("lag", lag(node))));
    if let Some(set) = node.sync_set() {
        let size = count(set.members.len(), "member");
        first.push(fact("in-sync set", if set.is_member { size.into() } else { "no member".yellow() }));
        let wait_us = node.stats.as_ref().and_then(|stats| stats.load.sync_wait_us);
        first.extend(wait_us.map(|wait_us| fact("replies wait", format::microseconds(wait_us).into())));
    }
    let id = if area.width < WHOLE_ID_WIDTH { short_id(node) } else { node.id.clone() };
    first.extend((node.id != node.address()).then(|| fact("id", id.into())));
    let [top, below] = Layout::vertical([Length(1), Fill(1)]).areas(area);
    fitting(first, area.width).render(top, buffer);
    let Some(stats) = &node.stats else {
        return Paragraph::new(node.problem.clone().unwrap_or_default().yellow())
            .wrap(Wrap { trim: true })
            .render(below, buffer);
    };
    let process = [
        vec![stats.server.clone().into()],
        fact("uptime", format::seconds(stats.uptime_s).into()),
        fact("CPU", stats.cpu_percent.map_or_else(|| "-".to_owned(), |percent| format!("{percent:.0}%")).into()),
        fact("keys", format::number(stats.keys as f64).into()),
        fact("clients", stats.clients.to_string().into()),
    ];
    let memory = [
        fact("resident", format::bytes(stats.process.resident_bytes as f64).into()),
        [fact("maxmemory", Span::default()), memory_limit(stats)].concat(),
        fact("policy", stats.memory_policy.clone().into()),
    ];
    Paragraph::new(vec![fitting(process, area.width), fitting(memory, area.width)]).render(below, buffer);
}

/// The lines below the head, which a quiet node does not have.
fn event_lines(node: &Node, width: u16) -> Vec<Line<'static>> {
    let mut lines = Vec::new();
    if let Some(replication) = node.replication {
        let progress = replication.is_syncing.then(|| replication.full_sync.progress());
        let parts: Vec<String> = progress.into_iter().chain(replication.full_sync.buffer()).collect();
        lines.extend((!parts.is_empty()).then(|| Line::from(vec!["full sync ".dim(), parts.join(", ").yellow()])));
    }
    if let Some(guards) = node.stats.as_ref().map(|stats| &stats.failures.guards).filter(|guards| !guards.is_empty()) {
        lines.push(fitting(std::iter::once(vec!["guards".dim()]).chain(guards.iter().map(guard_actions)), width));
    }
    lines
}

/// `disk now 3× 41.2 ms`: whether it acts, how often it has, and the sum of its waits.
fn guard_actions(guard: &GuardActions) -> Vec<Span<'static>> {
    let name = if guard.is_active { format!("{} now", guard.name).yellow() } else { guard.name.clone().into() };
    let mut spans = vec![name, format!(" {}×", format::number(guard.count as f64)).dim()];
    spans.extend((guard.delay_us > 0).then(|| format!(" {}", format::microseconds(guard.delay_us as f64)).dim()));
    spans
}

fn memory_limit(stats: &Stats) -> Vec<Span<'static>> {
    if stats.memory_max_bytes == 0 {
        return vec!["none".into()];
    }
    let limit = stats.memory_max_bytes as f64;
    let share = stats.counted_bytes().unwrap_or(0.0) / limit;
    [vec![(format::bytes(limit) + " ").into()], gauge(share, BAR_WIDTH), vec![format!(" {:.0}%", share * 100.0).into()]]
        .concat()
}

fn tab(shown: Panel, focus: Panel) -> Span<'static> {
    let title = match shown {
        Panel::Cores => "Cores",
        Panel::Slots => "Slots",
        Panel::SlowLog => "Slow log",
        Panel::Clients => "Clients",
        Panel::LargestKeys => "Largest keys",
        Panel::HottestKeys => "Hottest keys",
    };
    let text = format!(" {} {title} ", shown as usize + 1);
    if shown == focus { Span::styled(text, SELECTED.bold()) } else { text.not_dim() }
}

/// The names of all panels, or only that of `focus` if they do not fit into the border of a box of `width`.
fn tabs(focus: Panel, width: u16) -> Line<'static> {
    let all: Line<'static> = Panel::ALL.into_iter().map(|shown| tab(shown, focus)).collect();
    if all.width() + 2 <= usize::from(width) { all } else { tab(focus, focus).into() }
}

fn draw_panel(
    page: &mut NodePage,
    shown: Panel,
    node: &Node,
    scene: &Scene<'_>,
    block: Block<'static>,
    area: Rect,
    buffer: &mut Buffer,
) {
    let place = Place { block, area, cursor: &mut page.cursors[shown as usize], has_focus: shown == page.focus };
    match shown {
        Panel::Cores => draw_cores(node, place, buffer),
        Panel::Slots if !scene.snapshot.is_cluster => {
            notice("Without cluster mode there are no slots.".dim(), place, buffer)
        }
        Panel::Slots => draw_detail(&page.slots, ASKING, place, buffer, |heat, place, buffer| {
            slots::draw_heat(heat, page.prefers_cpu, place.block, place.area, buffer);
        }),
        Panel::SlowLog => draw_detail(&page.slow_log, ASKING, place, buffer, |entries, place, buffer| {
            draw_slow_log(entries, scene.now_s, place, buffer);
        }),
        Panel::Clients => draw_detail(&page.clients, ASKING, place, buffer, draw_clients),
        Panel::LargestKeys => draw_sample(&page.largest_keys, LARGEST_KEYS_HINT, place, buffer, draw_largest_keys),
        Panel::HottestKeys => draw_sample(&page.hottest_keys, HOTTEST_KEYS_HINT, place, buffer, draw_hottest_keys),
    }
}

/// Draws the last answer with `draw`, or the error, or `hint` if there is no answer yet.
fn draw_detail<T>(
    detail: &Detail<T>,
    hint: &str,
    place: Place<'_>,
    buffer: &mut Buffer,
    draw: impl FnOnce(&T, Place<'_>, &mut Buffer),
) {
    match &detail.answer {
        None => notice(hint.dim(), place, buffer),
        Some(Err(problem)) => notice(problem.as_str().yellow(), place, buffer),
        Some(Ok(answer)) => draw(answer, place, buffer),
    }
}

/// As [`draw_detail`], but an earlier sample is not shown while a new one is taken.
fn draw_sample<T: Send + 'static>(
    detail: &Detail<T>,
    hint: &str,
    place: Place<'_>,
    buffer: &mut Buffer,
    draw: fn(&T, Place<'_>, &mut Buffer),
) {
    if detail.is_waiting() {
        notice("Sampling…".cyan(), place, buffer)
    } else {
        draw_detail(detail, hint, place, buffer, draw)
    }
}

fn notice(text: Span<'_>, place: Place<'_>, buffer: &mut Buffer) {
    draw_notice(text, place.block, place.area, buffer);
}

fn remarked<'a>(place: Place<'a>, remark: &str) -> Place<'a> {
    Place { block: with_remark(place.block, remark), ..place }
}

fn draw_cores(node: &Node, place: Place<'_>, buffer: &mut Buffer) {
    let cores: Vec<(usize, Core)> = match &node.stats {
        None => return notice("The node does not answer.".dim(), place, buffer),
        Some(stats) if stats.cores.is_empty() => {
            return notice("Only slotcore nodes report their cores.".dim(), place, buffer);
        }
        Some(stats) => stats.cores.iter().copied().enumerate().collect(),
    };
    let gauge_width = usize::from(place.area.width / 3);
    let columns: [Column<'_, (usize, Core)>; 7] = [
        Column::figure("Core", 0, 4, |(number, _)| format!("{number}")),
        Column::figure("Busy", 0, 5, |(_, core): &(_, Core)| format!("{:.0}%", core.busy_percent)),
        Column::text("", 1, |(_, core): &(_, Core)| gauge(core.busy_percent / 100.0, gauge_width)),
        Column::figure("Slots", 2, 6, |(_, core): &(_, Core)| core.slots.to_string()),
        Column::figure("Keys", 2, 6, |(_, core): &(_, Core)| format::number(core.keys as f64)),
        Column::figure("Memory", 4, 9, |(_, core): &(_, Core)| format::bytes(core.memory_bytes as f64)),
        Column::figure("Clients", 3, 8, |(_, core): &(_, Core)| core.clients.to_string()),
    ];
    table::draw(&columns, &cores, place, buffer);
}

fn draw_slow_log(entries: &[SlowEntry], now_s: u64, place: Place<'_>, buffer: &mut Buffer) {
    if entries.is_empty() {
        return notice("The slow log is empty.".dim(), place, buffer);
    }
    let columns = [
        Column::figure("Ago", 2, 6, |entry: &SlowEntry| format::seconds(now_s.saturating_sub(entry.time_s))),
        Column::figure("Took", 1, 7, |entry: &SlowEntry| format::microseconds(entry.duration_us as f64).yellow()),
        Column::text("Client", 3, |entry: &SlowEntry| {
            if entry.client_name.is_empty() { &entry.client_address } else { &entry.client_name }.clone().dim()
        }),
        Column::rest("Command", 0, 20, |entry: &SlowEntry| entry.words.join(" ")),
    ];
    table::draw(&columns, entries, remarked(place, "the newest first"), buffer);
}

fn draw_clients(clients: &Clients, place: Place<'_>, buffer: &mut Buffer) {
    let columns = [
        Column::figure("Id", 4, 3, |client: &ClientEntry| client.id.to_string()),
        Column::text("Address", 0, |client: &ClientEntry| client.address.clone()),
        Column::figure("Memory", 1, 8, |client: &ClientEntry| format::bytes(client.memory_bytes as f64)),
        Column::figure("Age", 7, 6, |client: &ClientEntry| format::seconds(client.age_s)),
        Column::figure("Idle", 5, 6, |client: &ClientEntry| format::seconds(client.idle_s)),
        Column::text("Command", 3, |client: &ClientEntry| client.last_command.clone()),
        Column::text("User", 6, |client: &ClientEntry| client.user.clone()),
        Column::rest("Name", 2, 12, |client: &ClientEntry| client.name.clone()),
    ];
    let remark = match clients.largest.len() {
        shown if shown < clients.count => format!("the {shown} of {} with the most memory", clients.count),
        shown => format!("{}, by memory", count(shown, "client")),
    };
    table::draw(&columns, &clients.largest, remarked(place, &remark), buffer);
}

fn draw_largest_keys(largest: &LargestKeys, place: Place<'_>, buffer: &mut Buffer) {
    let Some(first) = largest.keys.first() else { return notice("The sample has no keys.".dim(), place, buffer) };
    let columns = [
        Column::figure("Memory", 1, 8, |key: &LargeKey| format::bytes(key.memory_bytes as f64)),
        Column::text("", 3, |key: &LargeKey| {
            bar(key.memory_bytes as f64 / first.memory_bytes as f64, BAR_WIDTH, Color::Blue)
        }),
        Column::text("Type", 2, |key: &LargeKey| key.kind.clone()),
        Column::rest("Key", 0, 16, |key: &LargeKey| key_name(&key.name, key.database)),
    ];
    let remark = format!("{} of {} keys measured", largest.sampled, largest.total);
    table::draw(&columns, &largest.keys, remarked(place, &remark), buffer);
}

fn draw_hottest_keys(hottest: &HottestKeys, place: Place<'_>, buffer: &mut Buffer) {
    if hottest.keys.is_empty() {
        return notice("No command has named a key during the sample.".dim(), place, buffer);
    }
    let share = |key: &HotKey| key.cpu_us / hottest.total_us;
    let remark = if hottest.is_estimate { "estimated from MONITOR" } else { "measured by HOTKEYS" };
    let columns = [
        Column::figure("Share", 1, 6, |key: &HotKey| format::percent(share(key))),
        Column::text("", 3, |key: &HotKey| bar(share(key), BAR_WIDTH, Color::Magenta)),
        Column::figure("CPU time", 2, 8, |key: &HotKey| format::microseconds(key.cpu_us)),
        Column::rest("Key", 0, 16, |key: &HotKey| key_name(&key.name, key.database)),
    ];
    table::draw(&columns, &hottest.keys, remarked(place, remark), buffer);
}

fn key_name(name: &str, database: u64) -> Line<'static> {
    let prefix = if database == 0 { String::new() } else { format!("db{database} ") };
    Line::from(vec![prefix.dim(), name.to_owned().into()])
}
