//! Draws made-up clusters into ratatui's `TestBackend`, and presses keys.

use ratatui::Terminal;
use ratatui::backend::TestBackend;
use ratatui::buffer::Buffer;
use ratatui::style::{Color, Modifier};

use super::app::{App, Page};
use super::keys;
use super::view::{self, Scene};
use crate::admin::monitor::hottest::{HotKey, HottestKeys};
use crate::admin::monitor::inspect::{ClientEntry, Clients, SlotHeat, SlowEntry};
use crate::admin::monitor::model::*;
use crate::admin::monitor::sample::{LargeKey, LargestKeys};
use crate::base::slot::SLOTS_COUNT;

const NARROW: (u16, u16) = (80, 24);
const WIDE: (u16, u16) = (200, 50);
const LOAD: Load = Load {
    sync_wait_us: None,
    requests_per_s: Some(12_345.0),
    command_us: Some(1.5),
    ping_us: Some(80.0),
    memory_bytes: Some(1_572_864.0),
    lookups_per_s: Some(100.0),
    hit_ratio: Some(0.95),
    evictions_per_s: Some(0.0),
    errors_per_s: None,
    network_bytes_per_s: None,
};

fn node(port: u16, is_replica: bool) -> Node {
    let cores = vec![Core { busy_percent: 42.0, slots: 2731, ..Core::default() }; 2];
    let server = "slotcore 0.1.0".to_owned();
    Node {
        id: format!("{port:a<40}"),
        host: "10.0.0.1".to_owned(),
        port,
        is_replica,
        stats: Some(Stats {
            server,
            keys: port.into(),
            load: LOAD,
            cores,
            memory_max_bytes: 1 << 21,
            ..Stats::default()
        }),
        replication: is_replica.then_some(Replication {
            offset: Some(1),
            is_link_up: true,
            lag_bytes: Some(512),
            ..Replication::default()
        }),
        ..Node::default()
    }
}

/// Primaries have the ports from 7000 on, and their replicas those from 8000 on.
fn cluster(shards: u16) -> Snapshot {
    let first = |shard: u16| (usize::from(shard) * SLOTS_COUNT / usize::from(shards)) as u16;
    let shard = |shard: u16| Shard {
        primary: node(7000 + shard, false),
        replicas: vec![node(8000 + shard, true)],
        slots: vec![Range { first: first(shard), last: first(shard + 1) - 1 }],
        service: Service::Full,
    };
    let shards = (0..shards).map(shard).collect();
    Snapshot { entry: "10.0.0.1:7000".to_owned(), is_cluster: true, shards, load: LOAD, ..Snapshot::default() }
}

/// Three shards, with a suspected and a failed primary, a move, and two findings.
fn troubled() -> Snapshot {
    let mut snapshot = cluster(3);
    let failed = &mut snapshot.shards[2].primary;
    (failed.status, failed.stats, failed.problem) = (Status::Failed, None, Some("Connection refused".to_owned()));
    snapshot.shards[1].primary.status = Status::Suspected;
    (snapshot.shards[1].service, snapshot.shards[2].service) = (Service::Unknown, Service::Nothing);
    snapshot.moves.push(Move {
        from: "10.0.0.1:7000".to_owned(),
        to: "10.0.0.1:7001".to_owned(),
        slots: vec![Range { first: 100, last: 100 }],
        keys_moved: Some(30),
        keys_total: Some(100),
        ..Move::default()
    });
    let finding = |severity, title: &str, command: String| Finding {
        severity,
        title: title.to_owned(),
        advice: "Mend it.".to_owned(),
        command,
        can_lose_data: false,
    };
    snapshot.findings = vec![
        finding(Severity::Critical, "10.0.0.1:7002 has failed", "redis-cli cluster failover force".to_owned()),
        finding(
            Severity::Note,
            "One host",
            format!("slotcore cluster add-node NEW_HOST:PORT --cluster-master-id {}", "f".repeat(40)),
        ),
    ];
    snapshot
}

struct Session {
    app: App,
    snapshot: Snapshot,
    size: (u16, u16),
}

impl Session {
    fn new(snapshot: Snapshot, size: (u16, u16)) -> Session {
        Session { app: App::new(true), snapshot, size }
    }

    fn buffer(&mut self) -> Buffer {
        let history: Vec<Point> = (0..100).map(|second| Point { second, load: LOAD }).collect();
        let scene = Scene { snapshot: &self.snapshot, total_history: &history, node_history: &history, now_s: 1000 };
        let mut terminal = Terminal::new(TestBackend::new(self.size.0, self.size.1)).unwrap();
        terminal.draw(|frame| view::draw(frame, &mut self.app, &scene)).unwrap().buffer.clone()
    }

    fn text(&mut self) -> String {
        let buffer = self.buffer();
        let lines = buffer.content.chunks(usize::from(self.size.0));
        lines.map(|cells| cells.iter().map(|cell| cell.symbol()).collect::<String>() + "\n").collect()
    }

    fn press(&mut self, input: &str) -> &mut Session {
        for key in keys::decode(input.as_bytes()) {
            assert!(self.app.press(key, &self.snapshot).is_continue(), "{key:?} quits");
        }
        self
    }

    /// Asserts that the screen has each of `parts`. Any number of blanks counts as one.
    #[track_caller]
    fn shows(&mut self, parts: &[&str]) -> &mut Session {
        let text = self.text();
        let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
        parts.iter().for_each(|part| assert!(words.contains(part), "no '{part}' in\n{text}"));
        self
    }

    /// Gives each panel of the open node an answer, with `text` in all places that clients choose.
    fn answer(&mut self, text: &str) -> &mut Session {
        let Page::Node(page) = &mut self.app.page else { panic!("no node is open") };
        let text = || text.to_owned();
        let keys = (0..SLOTS_COUNT).map(|slot| (slot < 5461).then_some(if slot == 866 { 9000 } else { 10 })).collect();
        page.slots.answer = Some(Ok(SlotHeat { keys, cpu_us: Vec::new() }));
        let words = vec!["KEYS".to_owned(), text()];
        let slow = SlowEntry { time_s: 990, duration_us: 12_500, words, client_address: text(), client_name: text() };
        page.slow_log.answer = Some(Ok(vec![slow]));
        let client = ClientEntry {
            id: 7,
            address: "10.0.0.9:5".to_owned(),
            name: text(),
            user: text(),
            last_command: "get".to_owned(),
            age_s: 0,
            idle_s: 0,
            memory_bytes: 2048,
        };
        page.clients.answer = Some(Ok(Clients { count: 500, largest: vec![client; 100] }));
        let keys = vec![LargeKey { name: text(), database: 3, kind: "hash".to_owned(), memory_bytes: 1 << 30 }];
        page.largest_keys.answer = Some(Ok(LargestKeys { sampled: 5, total: 9, keys }));
        let keys = vec![HotKey { name: text(), database: 0, cpu_us: 30.0 }];
        page.hottest_keys.answer = Some(Ok(HottestKeys { is_estimate: false, total_us: 40.0, seconds: 1.0, keys }));
        self
    }
}

#[test]
fn the_overview_has_totals_charts_and_all_nodes() {
    for size in [NARROW, WIDE] {
        Session::new(cluster(3), size)
            .shows(&[
                "● healthy 6/6 up",
                "Requests",
                "12.3k/s",
                "1.5 µs",
                "1.50 MiB",
                "95.0%",
                "Evictions",
                "⣿⣿⣿",
                "q quit",
            ])
            .shows(&["1 10.0.0.1:7000 2 10.0.0.1:7001 3 10.0.0.1:7002", "1 10.0.0.1:7000 primary up 5461 7.00k 12.3k"])
            .shows(&["└ 10.0.0.1:8002 replica up", "512 B"]);
    }
    Session::new(cluster(3), WIDE).shows(&[
        "Round trip",
        "slotcore 0.1.0",
        "10922-16383",
        "■■■■■■■■··",
        "10.0.0.1:7000 Enter shows more",
    ]);
}

#[test]
fn failures_moves_and_findings_are_shown() {
    for size in [NARROW, WIDE] {
        Session::new(troubled(), size)
            .shows(&[
                "✗ 1 critical 4/6 up",
                "✗ 5462 slots not served",
                "??✗✗",
                "»█",
                "$ redis-cli cluster failover force",
            ])
            .shows(&["1 slot 10.0.0.1:7000 → 10.0.0.1:7001 ■■■······· 30/100 keys"])
            .press("Gk")
            .shows(&["10.0.0.1:7002 primary failed"])
            .press("\r")
            .shows(&["Connection refused"]);
    }
    let whole_command = format!("--cluster-master-id \\ {}", "f".repeat(40));
    Session::new(troubled(), NARROW).shows(&["1 more: press f"]).press("f").shows(&["Mend it.", &whole_command]);
}

#[test]
fn a_hundred_nodes_scroll_sort_and_filter() {
    for size in [NARROW, WIDE] {
        let mut session = Session::new(cluster(50), size);
        assert!(!session.text().contains(":8049"));
        session.press("G").shows(&["10.0.0.1:8049", "100 of 100", "┃"]).press("gjj").shows(&["3 of 100"]);
        assert!(!session.press("\x1b[6~").text().contains(" 3 of 100"));
        session.press("ssss").shows(&["by keys", "1 of 100", "50 10.0.0.1:8049"]);
        session.press("/:702").shows(&["1 of 10 ", "10.0.0.1:7029"]).press("q").shows(&["No node matches"]);
        session.press("\x1b").shows(&["of 100"]);
    }
}

#[test]
fn the_selection_follows_its_node_until_that_is_gone() {
    let mut session = Session::new(cluster(3), NARROW);
    session.press("j");
    session.snapshot.shards.swap(0, 2);
    session.shows(&["6 of 6"]).press("\r").shows(&["10.0.0.1:8000 up replica of 10.0.0.1:7000 lag 512 B"]);
    session.snapshot.shards.pop();
    session.shows(&["no longer known"]).press("\x1b").shows(&["4 of 4"]);
}

#[test]
fn a_node_has_six_panels_which_a_wide_terminal_shows_together() {
    let panels = [
        "2731",
        "slot 866: 9.00k",
        "10s 12.5 ms app KEYS app",
        "the 100 of 500",
        "hash db3 app",
        "75.0% ■■■■■■■■·· 30 µs app",
    ];
    Session::new(cluster(3), WIDE)
        .press("\r")
        .shows(&["Asking the node", "find the hottest keys"])
        .answer("app")
        .shows(&panels);
    let mut narrow = Session::new(cluster(3), NARROW);
    narrow.press("\r").answer("app");
    for part in panels {
        narrow.shows(&[part, "1 Cores", "6 Hottest keys"]).press("\t");
    }
}

#[test]
fn a_node_shows_the_guards_that_have_acted() {
    for size in [NARROW, WIDE] {
        let mut session = Session::new(cluster(1), size);
        assert!(!session.press("\r").text().contains("guards"));
        let guard = |name: &str, delay_us, is_active| GuardActions {
            name: name.to_owned(),
            count: 3,
            delay_us,
            is_active,
            ..GuardActions::default()
        };
        session.snapshot.shards[0].primary.stats.as_mut().unwrap().failures.guards =
            vec![guard("disk", 41_200, true), guard("size_limit", 0, false)];
        session.shows(&["guards disk now 3× 41.2 ms size_limit 3×", "1 Cores"]);
    }
}

#[test]
fn a_replica_shows_the_progress_and_the_buffer_of_its_full_synchronisation() {
    let mut session = Session::new(cluster(1), NARROW);
    assert!(!session.press("j\r").text().contains("full sync"));
    let full_sync =
        FullSync { received_bytes: 1 << 20, buffered_bytes: 12 << 20, spilled_bytes: 10 << 20, ..FullSync::default() };
    session.snapshot.shards[0].replicas[0].replication =
        Some(Replication { is_syncing: true, full_sync, ..Replication::default() });
    session.shows(&["full sync 1.00 MiB received, 12.0 MiB buffered, 10.0 MiB of it on disk"]);
}

#[test]
fn text_from_nodes_has_no_control_characters_on_the_screen() {
    let mut session = Session::new(cluster(3), WIDE);
    session.press("\r").answer("a\x1b[2J\x1b]0;title\x07\u{9b}31m\r\nz").shows(&["KEYS a"]);
    assert!(!session.buffer().content.iter().any(|cell| cell.symbol().contains(char::is_control)));
}

#[test]
fn without_colors_the_selection_is_still_marked() {
    let mut session = Session::new(troubled(), WIDE);
    session.app.has_colors = false;
    let cells = session.buffer().content;
    assert!(cells.iter().all(|cell| (cell.fg, cell.bg) == (Color::Reset, Color::Reset)));
    let marked = cells.iter().filter(|cell| cell.modifier.contains(Modifier::REVERSED)).map(|cell| cell.symbol());
    assert!(marked.collect::<String>().contains("10.0.0.1:7000"));
}

#[test]
fn every_page_can_be_drawn_at_any_size() {
    let standalone = Snapshot { is_cluster: false, ..cluster(1) };
    for size in [(0, 0), (1, 1), (39, 30), (40, 10), (41, 16), (60, 22), (142, 36)] {
        for snapshot in [troubled(), standalone.clone()] {
            let mut session = Session::new(snapshot, size);
            for input in ["G", "?", " f", "G", "\x1b", "g\r"] {
                session.press(input).buffer();
            }
            session.answer(&"键".repeat(256));
            (0..6).for_each(|_| drop(session.press("\tG").buffer()));
        }
        Session::new(Snapshot::default(), size).press("j\r").buffer();
    }
}

#[test]
fn the_stalls_of_all_nodes_are_shown_and_a_missing_answer_is_named() {
    use super::details::Detail;

    let snapshot = cluster(3);
    let ids: Vec<String> = snapshot.nodes().map(|node| node.id.clone()).collect();
    let mut session = Session::new(snapshot, WIDE);
    session.press("t").shows(&["Only slotcore nodes"]);
    let stall = |duration_us, words: &str| {
        let words = words.split(' ').map(str::to_owned).collect();
        SlowEntry { time_s: 990, duration_us, words, client_address: String::new(), client_name: "worker".to_owned() }
    };
    let answers = [
        Ok(vec![stall(12_000, "guard core-0 disk")]),
        Ok(vec![stall(90_000, "command core-3 sort app:list")]),
        Err("It refuses COMMANDLOG".to_owned()),
    ];
    let Page::Stalls(stalls, _) = &mut session.app.page else { panic!("the page is not open") };
    for (id, answer) in ids.into_iter().zip(answers) {
        stalls.0.entry(id).or_insert(Detail::on_request(|_| Ok(Vec::new()))).answer = Some(answer);
    }
    let text = session.shows(&["core-3 command worker sort app:list", "core-0 guard worker disk", "It refuses"]).text();
    assert!(text.find("app:list") < text.find("disk"), "{text}");
}
