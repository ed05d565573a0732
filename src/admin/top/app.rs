//! What the user has chosen, and what each key does to it.

use std::ops::ControlFlow;

use super::details::Detail;
use super::keys::Key;
use super::stalls::Stalls;
use crate::admin::monitor::Monitor;
use crate::admin::monitor::hottest::{HottestKeys, hottest_keys};
use crate::admin::monitor::inspect::{self, Clients, SlotHeat, SlowEntry};
use crate::admin::monitor::model::{Node, Shard, Snapshot, Stats, Status};
use crate::admin::monitor::sample::{self, LargestKeys};
use crate::base::sorting::CompactSort;

const FILTER_CHARACTERS_MAX: usize = 64;

/// The state of the user interface.
pub struct App {
    pub has_colors: bool,
    pub page: Page,
    pub list: NodeList,
    pub shows_help: bool,
}

pub enum Page {
    Overview,
    Findings(Cursor),
    Stalls(Stalls, Cursor),
    Node(Box<NodePage>),
}

impl App {
    pub fn new(has_colors: bool) -> App {
        App { has_colors, page: Page::Overview, list: NodeList::default(), shows_help: false }
    }

    /// Returns the id of the node whose page is open, or else of the selected one.
    pub fn node_id(&mut self, snapshot: &Snapshot) -> Option<String> {
        match &self.page {
            Page::Node(page) => Some(page.id.clone()),
            _ => self.list.rows(snapshot).get(self.list.cursor.row).map(|row| row.node.id.clone()),
        }
    }

    /// Acts on a key. Breaks if the user quits.
    pub fn press(&mut self, key: Key, snapshot: &Snapshot) -> ControlFlow<()> {
        match (key, &mut self.page) {
            _ if self.list.is_typing => self.list.edit_filter(key, snapshot),
            (Key::Character('q'), _) => return ControlFlow::Break(()),
            _ if self.shows_help => self.shows_help = false,
            (Key::Character('?'), _) => self.shows_help = true,
            (Key::Escape | Key::Backspace, Page::Findings(_) | Page::Stalls(..) | Page::Node(_))
            | (Key::Character('f'), Page::Findings(_))
            | (Key::Character('t'), Page::Stalls(..)) => self.page = Page::Overview,
            (Key::Character('f'), _) => self.page = Page::Findings(Cursor::default()),
            (Key::Character('t'), _) => self.page = Page::Stalls(Stalls::default(), Cursor::default()),
            (Key::Enter, Page::Overview) => {
                if let Some(id) = self.node_id(snapshot) {
                    self.page = Page::Node(Box::new(NodePage::new(id)));
                }
            }
            (_, Page::Overview) => self.list.press(key, snapshot),
            (_, Page::Findings(cursor) | Page::Stalls(_, cursor)) => cursor.press(key),
            (_, Page::Node(page)) => page.press(key),
        }
        ControlFlow::Continue(())
    }
}

/// A place in a list that scrolls.
#[derive(Clone, Copy, Debug, Default)]
pub struct Cursor {
    /// It can be beyond the end until [`Cursor::fit`] is called.
    pub row: usize,
    /// The first row that is shown.
    pub offset: usize,
    /// The rows that were shown last.
    page_rows: usize,
}

impl Cursor {
    fn press(&mut self, key: Key) {
        self.row = match key {
            Key::Up | Key::Character('k') => self.row.saturating_sub(1),
            Key::Down | Key::Character('j') => self.row.saturating_add(1),
            Key::PageUp | Key::Control('b') => self.row.saturating_sub(self.page_rows),
            Key::PageDown | Key::Control('f') | Key::Character(' ') => self.row.saturating_add(self.page_rows),
            Key::Home | Key::Character('g') => 0,
            Key::End | Key::Character('G') => usize::MAX,
            _ => self.row,
        };
    }

    /// Keeps the row within a list of `rows`, and scrolls until it is among the `page_rows` that are shown.
    pub fn fit(&mut self, rows: usize, page_rows: usize) {
        self.page_rows = page_rows.max(1);
        self.row = self.row.min(rows.saturating_sub(1));
        let lowest = (self.row + 1).saturating_sub(self.page_rows);
        self.offset = self.offset.clamp(lowest, self.row).min(rows.saturating_sub(self.page_rows));
    }
}

/// The order of the nodes. Figures are sorted with the highest first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Order(usize);

/// The name of each order, and the figure that it sorts by.
const ORDERS: [(&str, Figure); 5] = [
    ("shard", |_| None),
    ("requests", |stats| stats.load.requests_per_s),
    ("CPU", |stats| stats.cpu_percent),
    ("memory", |stats| stats.load.memory_bytes),
    ("keys", |stats| Some(stats.keys as f64)),
];
type Figure = fn(&Stats) -> Option<f64>;

impl Order {
    pub const SHARD: Order = Order(0);

    pub fn name(self) -> &'static str {
        ORDERS[self.0].0
    }

    fn next(self) -> Order {
        Order((self.0 + 1) % ORDERS.len())
    }

    fn figure(self, stats: &Stats) -> Option<f64> {
        ORDERS[self.0].1(stats)
    }
}

/// The table of the overview.
#[derive(Debug, Default)]
pub struct NodeList {
    pub cursor: Cursor,
    /// The node that the user has moved to. The cursor follows it when the rows change.
    selected_id: Option<String>,
    pub order: Order,
    /// Text that the address, role or status must contain, or that the id must begin with.
    pub filter: String,
    /// Keys go to the filter.
    pub is_typing: bool,
}

/// One node of the table.
pub struct NodeRow<'a> {
    /// The place of `shard` in the snapshot.
    pub shard_index: usize,
    pub shard: &'a Shard,
    pub node: &'a Node,
}

impl NodeList {
    /// Returns the nodes that pass the filter, in their order, and puts the cursor on the selected one.
    pub fn rows<'a>(&mut self, snapshot: &'a Snapshot) -> Vec<NodeRow<'a>> {
        let shards = snapshot.shards.iter().enumerate();
        let rows =
            shards.flat_map(|(shard_index, shard)| shard.nodes().map(move |node| NodeRow { shard_index, shard, node }));
        let mut rows: Vec<NodeRow<'a>> = rows.filter(|row| self.passes(row.node)).collect();
        let figure =
            |row: &NodeRow<'_>| row.node.stats.as_ref().and_then(|stats| self.order.figure(stats)).unwrap_or(-1.0);
        rows.compact_sort_by(|one, other| figure(other).total_cmp(&figure(one)));
        let selected = rows.iter().position(|row| Some(&row.node.id) == self.selected_id.as_ref());
        self.cursor.row = selected.unwrap_or(self.cursor.row).min(rows.len().saturating_sub(1));
        rows
    }

    fn passes(&self, node: &Node) -> bool {
        let texts = [&node.address().to_ascii_lowercase(), role_name(node), status_name(node.status)];
        texts.iter().any(|text| text.contains(&self.filter)) || node.id.starts_with(&self.filter)
    }

    fn press(&mut self, key: Key, snapshot: &Snapshot) {
        match key {
            Key::Character('/') => self.is_typing = true,
            Key::Escape => self.filter.clear(),
            Key::Character('s') => (self.order, self.selected_id, self.cursor.row) = (self.order.next(), None, 0),
            _ => {
                let rows = self.rows(snapshot);
                self.cursor.press(key);
                self.selected_id = rows.get(self.cursor.row).or(rows.last()).map(|row| row.node.id.clone());
            }
        }
    }

    fn edit_filter(&mut self, key: Key, snapshot: &Snapshot) {
        match key {
            Key::Character(_) if self.filter.len() == FILTER_CHARACTERS_MAX => {}
            Key::Character(character) => self.filter.push(character.to_ascii_lowercase()),
            Key::Backspace => self.is_typing = self.filter.pop().is_some(),
            Key::Enter => self.is_typing = false,
            Key::Escape => (self.is_typing, self.filter) = (false, String::new()),
            _ => self.press(key, snapshot),
        }
    }
}

pub fn role_name(node: &Node) -> &'static str {
    match (node.is_replica, node.is_joining) {
        (true, _) => "replica",
        (false, true) => "joining",
        (false, false) => "primary",
    }
}

pub fn status_name(status: Status) -> &'static str {
    match status {
        Status::Up => "up",
        Status::Loading => "loading",
        Status::Busy => "busy",
        Status::Connecting => "connecting",
        Status::Unreachable => "unreachable",
        Status::Suspected => "suspected",
        Status::Failed => "failed",
    }
}

/// A part of a node's page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Panel {
    Cores,
    Slots,
    SlowLog,
    Clients,
    LargestKeys,
    HottestKeys,
}

impl Panel {
    /// In the order of their declaration, which is that of the keys 1 to 6.
    pub const ALL: [Panel; 6] =
        [Panel::Cores, Panel::Slots, Panel::SlowLog, Panel::Clients, Panel::LargestKeys, Panel::HottestKeys];

    fn after(self, steps: usize) -> Panel {
        Panel::ALL[(self as usize + steps) % Panel::ALL.len()]
    }
}

/// The page of one node.
pub struct NodePage {
    pub id: String,
    /// The panel that gets the keys.
    pub focus: Panel,
    /// The terminal had room for all panels at the last frame. Otherwise only `focus` is shown.
    pub shows_all: bool,
    /// The heat map shows CPU time and not keys, if the node counts it.
    pub prefers_cpu: bool,
    /// For each panel.
    pub cursors: [Cursor; Panel::ALL.len()],
    pub slots: Detail<SlotHeat>,
    pub slow_log: Detail<Vec<SlowEntry>>,
    pub clients: Detail<Clients>,
    pub largest_keys: Detail<LargestKeys>,
    pub hottest_keys: Detail<HottestKeys>,
}

impl NodePage {
    fn new(id: String) -> NodePage {
        NodePage {
            id,
            focus: Panel::Cores,
            shows_all: false,
            prefers_cpu: false,
            cursors: Default::default(),
            slots: Detail::repeated(inspect::slot_heat),
            slow_log: Detail::repeated(inspect::slow_log),
            clients: Detail::repeated(inspect::clients),
            largest_keys: Detail::on_request(sample::largest_keys),
            hottest_keys: Detail::on_request(hottest_keys),
        }
    }

    /// Asks the node for the panels that are shown, and takes in its answers. Returns whether anything has changed.
    pub fn update(&mut self, monitor: &Monitor) -> bool {
        let Some(access) = monitor.access(&self.id) else { return false };
        let is_shown = |panel| self.shows_all || self.focus == panel;
        let changes = [
            is_shown(Panel::Slots) && monitor.snapshot().is_cluster && self.slots.update(&access),
            is_shown(Panel::SlowLog) && self.slow_log.update(&access),
            is_shown(Panel::Clients) && self.clients.update(&access),
            self.largest_keys.update(&access),
            self.hottest_keys.update(&access),
        ];
        changes.contains(&true)
    }

    fn press(&mut self, key: Key) {
        match key {
            Key::Tab | Key::Right | Key::Character('l') => self.focus = self.focus.after(1),
            Key::BackTab | Key::Left | Key::Character('h') => self.focus = self.focus.after(Panel::ALL.len() - 1),
            Key::Character(digit @ '1'..='6') => self.focus = Panel::Cores.after(digit as usize - '1' as usize),
            Key::Character('c') => self.prefers_cpu = !self.prefers_cpu,
            Key::Enter | Key::Character('r') => match self.focus {
                Panel::Cores => {}
                Panel::Slots => self.slots.request(),
                Panel::SlowLog => self.slow_log.request(),
                Panel::Clients => self.clients.request(),
                Panel::LargestKeys => self.largest_keys.request(),
                Panel::HottestKeys => self.hottest_keys.request(),
            },
            _ => self.cursors[self.focus as usize].press(key),
        }
    }
}
