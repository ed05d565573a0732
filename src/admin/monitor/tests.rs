//! Tests of the tracker with reports that are written by hand.

use super::info::Info;
use super::model::{Judgement, Range, Service, Severity, Snapshot, Status};
use super::moves::{NodeMoves, OpenSlot};
use super::poller::Report;
use super::tracker::Tracker;
use super::{HISTORY_S, verdict};
use crate::admin::client::HostPort;
use crate::admin::topology::View;
use crate::base::slot::Slot;

/// Three shards of two nodes. Each line has the number of a node, its flags, its primary, its epoch and its slots.
const SIX: [&str; 6] = [
    "1 master - 1 0-5460",
    "2 master - 2 5461-10922",
    "3 master - 3 10923-16383",
    "4 slave 1 1",
    "5 slave 2 2",
    "6 slave 3 3",
];

fn id(node: &str) -> String {
    if node == "-" { node.to_owned() } else { format!("{node:0>40}") }
}

fn address(node: u8) -> HostPort {
    HostPort { host: format!("10.0.0.{node}"), port: 6379 }
}

/// A report with the fields of INFO in `fields`, and with the view `lines` unless that is empty.
fn report(node: u8, second: u64, fields: &str, lines: &[&str]) -> Report {
    let line = |line: &&str| {
        let words: Vec<&str> = line.split(' ').collect();
        let myself = if words[0] == node.to_string() { "myself," } else { "" };
        let (own, primary, slots) = (id(words[0]), id(words[2]), words[4..].join(" "));
        format!(
            "{own} 10.0.0.{}:6379@16379 {myself}{} {primary} 0 0 {} connected {slots}\n",
            words[0], words[1], words[3]
        )
    };
    let view = (!lines.is_empty()).then(|| View::parse(lines.iter().map(line).collect::<String>().as_bytes()).unwrap());
    let info = Info::parse(fields.replace(' ', "\n").as_bytes());
    let facts = verdict::Facts { is_cluster_down: info.text("cluster_state") == "fail", ..Default::default() };
    let verdict = verdict::stated(&info).unwrap_or_else(|| verdict::inferred(b"PONG", &info, &facts));
    let verdict = Judgement { verdict, is_inferred: false };
    Report { second, stats: info.stats(), verdict, info, view, ..Report::default() }
}

fn tell(tracker: &mut Tracker, node: u8, second: u64, fields: &str, lines: &[&str]) {
    tracker.record(&address(node), Ok(report(node, second, fields, lines)));
    tracker.refresh(second);
}

fn silence(tracker: &mut Tracker, node: u8) {
    tracker.record(&address(node), Err("refused".to_owned().into()));
    tracker.refresh(tracker.second());
}

fn six_nodes() -> Tracker {
    let mut tracker = Tracker::new(address(1), String::new());
    (1..=6).for_each(|node| tell(&mut tracker, node, 0, "db0:keys=10", &SIX));
    tracker
}

/// Each shard as the last parts of its hosts, and its number of slots.
fn shards(snapshot: &Snapshot) -> Vec<String> {
    let shard = |shard: &super::model::Shard| {
        let nodes: Vec<&str> = shard.nodes().map(|node| node.host.rsplit('.').next().unwrap()).collect();
        format!("{}:{}", nodes.join(","), shard.slots_count())
    };
    snapshot.shards.iter().map(shard).collect()
}

#[test]
fn a_group_is_one_shard_without_its_witness_and_gets_advice_with_its_own_commands() {
    let fields = |own: &str, state: &str, up: u8, [primary, witness]: [&str; 2]| {
        format!(
            "{own} group_name:jobs {state} group_epoch:1 group_voters:3 group_voters_up:{up} \
             member0:ip=10.0.0.1,port=6379,role=primary,health={primary} member1:ip=10.0.0.2,port=6379,role=replica,health=up \
             member2:ip=10.0.0.3,port=6379,role=witness,health={witness}"
        )
    };
    let replica = |link: &str| {
        format!(
            "role:slave master_host:10.0.0.1 master_port:6379 master_link_status:{link} replica_condition:current \
             master_link_down_since_seconds:1 slave_repl_offset:5"
        )
    };
    let mut tracker = Tracker::new(address(3), String::new());
    for (node, own) in [(3, "role:witness"), (1, "role:master"), (2, &replica("up"))] {
        tell(&mut tracker, node, 0, &fields(own, "group_state:ok", 3, ["up", "up"]), &[]);
    }
    assert_eq!((shards(tracker.snapshot()), titles(&tracker)), (vec!["1,2:0".to_owned()], vec![]));

    silence(&mut tracker, 1);
    silence(&mut tracker, 3);
    let state = "group_state:no-majority group_reason:none";
    tell(&mut tracker, 2, 1, &fields(&replica("down"), state, 1, ["suspected", "suspected"]), &[]);
    let expected = [
        "10.0.0.1:6379 does not answer",
        "The group jobs takes no writes",
        "The witness 10.0.0.3:6379 does not answer",
    ];
    assert_eq!(titles(&tracker)[..3], expected);
    let remedy = &tracker.snapshot().findings[0];
    assert_eq!(remedy.command, "redis-cli -h 10.0.0.2 -p 6379 failover takeover accept-data-loss");
    assert!(remedy.can_lose_data);
}

fn titles(tracker: &Tracker) -> Vec<&str> {
    tracker.snapshot().findings.iter().map(|finding| finding.title.as_str()).collect()
}

#[test]
fn a_healthy_cluster_has_no_findings_and_counts_keys_once() {
    let tracker = six_nodes();
    assert_eq!(shards(tracker.snapshot()), ["1,4:5461", "2,5:5462", "3,6:5461"]);
    assert_eq!((titles(&tracker), tracker.snapshot().keys, tracker.addresses().count()), (vec![], 30, 6));
}

#[test]
fn a_failover_shows_with_the_first_report_of_the_successor_though_the_entry_is_gone() {
    let mut tracker = six_nodes();
    silence(&mut tracker, 1);
    assert_eq!(tracker.snapshot().shards[0].primary.status, Status::Unreachable);
    tell(&mut tracker, 2, 1, "", &[&["1 master,fail - 1 0-5460"], &SIX[1..]].concat());
    assert_eq!(tracker.snapshot().findings[0].severity, Severity::Critical);

    tell(&mut tracker, 4, 2, "", &["1 master,fail - 1", SIX[1], SIX[2], "4 master - 7 0-5460", SIX[4], SIX[5]]);
    // A newer report of a node that has not heard of it does not take it back.
    tell(&mut tracker, 3, 3, "", &SIX);
    assert_eq!(shards(tracker.snapshot()), ["4:5461", "2,5:5462", "3,6:5461", "1:0"]);
    let takeover = "10.0.0.4:6379 has taken over from 10.0.0.1:6379";
    assert_eq!(titles(&tracker), ["10.0.0.1:6379 has failed", "10.0.0.4:6379 has no replica", takeover]);
}

#[test]
fn no_slot_counts_as_served_while_most_primaries_are_dead() {
    let mut tracker = six_nodes();
    let services = |tracker: &Tracker| tracker.snapshot().shards.iter().map(|shard| shard.service).collect::<Vec<_>>();
    (2..=3).for_each(|node| silence(&mut tracker, node));
    assert_eq!(services(&tracker), [Service::Full, Service::Unknown, Service::Unknown]);
    let view = [&[SIX[0], "2 master,fail? - 2 5461-10922", "3 master,fail? - 3 10923-16383"], &SIX[3..]].concat();
    tell(&mut tracker, 1, 1, "cluster_state:fail", &view);
    assert_eq!(services(&tracker), [Service::Nothing; 3]);
    assert!(titles(&tracker).contains(&"The cluster is down for 1 node"));
}

#[test]
fn a_slot_that_only_its_old_owner_has_reported_as_moved_is_not_unassigned() {
    let mut tracker = six_nodes();
    tell(&mut tracker, 1, 1, "", &[&["1 master - 1 1-5460", "2 master - 7 0 5461-10922"], &SIX[2..]].concat());
    assert_eq!(shards(tracker.snapshot()), ["2,5:5463", "1,4:5460", "3,6:5461"]);
    assert_eq!(tracker.snapshot().unassigned, []);
}

#[test]
fn an_entry_that_has_left_the_cluster_does_not_replace_it() {
    let mut tracker = Tracker::new(address(6), String::new());
    [6, 1, 2, 3, 4, 5].into_iter().for_each(|node| tell(&mut tracker, node, 0, "", &SIX));
    (1..=5).for_each(|node| tell(&mut tracker, node, 1, "", &SIX[..5]));
    tell(&mut tracker, 6, 2, "", &["6 master - 0"]);
    assert_eq!(shards(tracker.snapshot()), ["1,4:5461", "2,5:5462", "3:5461"]);
}

#[test]
fn the_last_picture_stays_while_no_node_answers() {
    let mut tracker = six_nodes();
    (1..=6).for_each(|node| silence(&mut tracker, node));
    assert_eq!((shards(tracker.snapshot()).len(), tracker.addresses().count()), (3, 6));
    assert!(tracker.snapshot().nodes().all(|node| node.status == Status::Unreachable));
    assert_eq!(titles(&tracker), ["No node answers"]);

    // The entry returns first, and has forgotten the cluster.
    tell(&mut tracker, 1, 1, "", &["7 myself,master - 0"]);
    (2..=6).for_each(|node| tell(&mut tracker, node, 2, "", &SIX));
    assert_eq!(shards(tracker.snapshot()), ["1,4:5461", "2,5:5462", "3,6:5461"]);
}

/// The fields of a replica of node 1 that has lost its link `down_s` seconds ago, or with -1 has never had one.
fn cut_off(down_s: i64, offset: u64) -> String {
    let link = format!("master_link_status:down master_link_down_since_seconds:{down_s} slave_repl_offset:{offset}");
    format!("role:slave master_host:10.0.0.1 master_port:6379 db0:keys=1 {link}")
}

fn commands(tracker: &Tracker) -> Vec<&str> {
    let critical = tracker.snapshot().findings.iter().filter(|finding| finding.severity == Severity::Critical);
    critical.map(|finding| finding.command.as_str()).collect()
}

#[test]
fn only_the_replica_with_the_most_data_is_advised_to_take_over() {
    let mut tracker = six_nodes();
    let view = ["1 master,fail - 1 0-5460", SIX[1], SIX[2], SIX[3], "5 slave 1 1", "6 slave 1 1"];
    silence(&mut tracker, 1);
    tell(&mut tracker, 4, 1, &cut_off(-1, 900), &view);
    assert_eq!(commands(&tracker), ["slotcore health 10.0.0.1:6379"]);
    tell(&mut tracker, 5, 1, &cut_off(3, 200), &view);
    tell(&mut tracker, 6, 1, &cut_off(3, 100), &view);
    assert_eq!(commands(&tracker), ["redis-cli -h 10.0.0.5 -p 6379 cluster failover force"]);
}

#[test]
fn with_an_in_sync_set_only_a_member_is_advised_to_take_over() {
    let mut tracker = six_nodes();
    let view = ["1 master,fail - 1 0-5460", SIX[1], SIX[2], SIX[3], "5 slave 1 1", SIX[5]];
    let replica =
        |offset, member| format!("{} sync_state:on sync_set_version:4 sync_member:{member}", cut_off(3, offset));
    silence(&mut tracker, 1);
    tell(&mut tracker, 4, 1, &replica(900, 0), &view);
    assert_eq!(commands(&tracker), ["slotcore health 10.0.0.1:6379"]);
    tell(&mut tracker, 5, 1, &replica(200, 1), &view);
    assert_eq!(commands(&tracker), ["redis-cli -h 10.0.0.5 -p 6379 cluster failover force"]);
}

#[test]
fn a_primary_shows_why_it_has_no_in_sync_set_and_then_how_long_replies_wait() {
    let mut tracker = six_nodes();
    tell(&mut tracker, 1, 1, "sync_state:pending sync_reason:because sync_set_version:0", &SIX);
    assert_eq!(titles(&tracker), ["10.0.0.1:6379 does not replicate synchronously yet"]);
    assert!(tracker.snapshot().findings[0].advice.ends_with(": because."));

    let [before, after] = ["sync_waits:10\nsync_waits_usec:900", "sync_waits:14\nsync_waits_usec:1700"]
        .map(|fields| Info::parse(fields.as_bytes()));
    let mut stats = after.stats();
    after.counters(0).add_rates(&before.counters(0), 1.0, &mut stats);
    assert_eq!(stats.load.sync_wait_us, Some(200.0));
}

#[test]
fn no_promotion_is_advised_for_a_replica_that_has_halted_or_is_outdated() {
    let view = [&["1 master,fail - 1 0-5460"], &SIX[1..]].concat();
    for (fields, reason) in [
        (cut_off(1, 100) + " replica_halted_command:arset", "has halted"),
        (cut_off(30, 100), "lost its link long before"),
        (cut_off(-1, 100), "has not synchronised"),
    ] {
        let mut tracker = six_nodes();
        tell(&mut tracker, 1, 60, "", &SIX);
        silence(&mut tracker, 1);
        tell(&mut tracker, 4, 61, &fields, &view);
        assert_eq!(commands(&tracker), ["slotcore health 10.0.0.1:6379"]);
        assert!(tracker.snapshot().findings[0].advice.contains(reason), "{reason}");
    }
}

#[test]
fn a_halted_replica_is_no_working_replica() {
    let mut tracker = six_nodes();
    tell(&mut tracker, 4, 1, &(cut_off(1, 100) + " replica_halted_command:arset"), &SIX);
    let halted = "10.0.0.4:6379 has halted at a command that it cannot apply";
    assert_eq!(titles(&tracker), ["10.0.0.1:6379 has no working replica", halted]);
}

#[test]
fn a_lost_majority_is_critical_though_its_nodes_are_only_suspected() {
    let mut tracker = six_nodes();
    [1, 2].into_iter().for_each(|node| silence(&mut tracker, node));
    let view = [&["1 master,fail? - 1 0-5460", "2 master,fail? - 2 5461-10922"], &SIX[2..]].concat();
    tell(&mut tracker, 4, 1, &cut_off(3, 100), &view);
    assert_eq!(titles(&tracker)[0], "The majority of the primaries is down");
    let takeover = "redis-cli -h 10.0.0.4 -p 6379 cluster failover takeover";
    assert_eq!(commands(&tracker)[1..], [takeover, "slotcore health 10.0.0.2:6379"]);
}

#[test]
fn advice_for_standalone_nodes_never_leads_to_two_primaries() {
    let mut tracker = Tracker::new(address(1), String::new());
    tell(&mut tracker, 1, 0, "role:master slave0:ip=10.0.0.2,port=6379 slave1:ip=10.0.0.3,port=6379", &[]);
    tell(&mut tracker, 2, 0, &cut_off(3, 200), &[]);
    tell(&mut tracker, 3, 0, &cut_off(3, 100).replace(":down", ":up"), &[]);
    silence(&mut tracker, 1);
    assert_eq!(commands(&tracker), ["slotcore health 10.0.0.1:6379"]);
    tell(&mut tracker, 3, 1, &cut_off(3, 100), &[]);
    assert_eq!(commands(&tracker), ["redis-cli -h 10.0.0.2 -p 6379 replicaof no one"]);
    tell(&mut tracker, 2, 2, "role:master", &[]);
    assert_eq!(commands(&tracker), ["slotcore health 10.0.0.1:6379"], "nobody must follow an empty primary");
    tell(&mut tracker, 2, 2, "role:master db0:keys=1", &[]);
    assert_eq!(commands(&tracker), ["redis-cli -h 10.0.0.3 -p 6379 replicaof 10.0.0.2 6379"]);
}

#[test]
fn lag_compares_the_offsets_of_the_same_second() {
    let mut tracker = six_nodes();
    let lag =
        |tracker: &Tracker| tracker.snapshot().shards[0].replicas[0].replication.map(|of| (of.lag_bytes, of.lag_s));
    let replica = "role:slave master_link_status:up slave_repl_offset:100";
    tell(&mut tracker, 1, 1, "master_repl_offset:100", &SIX);
    tell(&mut tracker, 4, 1, replica, &SIX);
    tell(&mut tracker, 1, 2, "master_repl_offset:900", &SIX);
    assert_eq!(lag(&tracker), Some((Some(0), Some(0))));
    tell(&mut tracker, 4, 12, replica, &SIX);
    assert_eq!(lag(&tracker), Some((Some(800), Some(10))));
    assert_eq!(titles(&tracker), ["10.0.0.4:6379 lags 10 s behind its primary"]);
}

#[test]
fn an_open_slot_is_a_finding_once_no_key_moves() {
    let mut tracker = six_nodes();
    let mut tell_keys = |second, [at_source, at_target]: [u64; 2]| {
        for (node, keys) in [(1, at_source), (2, at_target)] {
            let open =
                OpenSlot { slot: Slot::new(7), from: id("1"), to: id("2"), is_importing: node == 2, keys: Some(keys) };
            let moves = NodeMoves { open: vec![open], exports: Vec::new() };
            tracker.record(&address(node), Ok(Report { moves, ..report(node, second, "", &SIX) }));
        }
        tracker.refresh(second);
        tracker.snapshot().clone()
    };
    tell_keys(1, [9, 1]);
    let moving = tell_keys(20, [6, 4]);
    let [step] = moving.moves.as_slice() else { panic!("{:?}", moving.moves) };
    assert_eq!(
        (step.keys_moved, step.keys_total, &step.slots),
        (Some(4), Some(10), &vec![Range { first: 7, last: 7 }])
    );
    assert_eq!(moving.findings, []);
    let finding = &tell_keys(40, [6, 4]).findings[0];
    assert_eq!(finding.title, "1 open slot between 10.0.0.1:6379 and 10.0.0.2:6379");
    assert_eq!(finding.command, "slotcore cluster fix 10.0.0.1:6379");
}

#[test]
fn limits_and_files_give_findings() {
    for (fields, severity, title, command) in [
        (
            "used_memory:95000000 maxmemory:100000000 maxmemory_policy:noeviction",
            Severity::Critical,
            "95 %",
            "maxmemory 144mb",
        ),
        ("used_memory:95 maxmemory:100 maxmemory_policy:allkeys-lru", Severity::Note, "95 %", "maxmemory 1mb"),
        ("container_memory_limit:104857600", Severity::Warning, "no maxmemory for its container of 100 MiB", "70%"),
        ("container_memory_limit:100000000 maxmemory:90000000", Severity::Warning, "too high a maxmemory", "70%"),
        ("connected_clients:91 maxclients:100", Severity::Warning, "91 of at most 100", "maxclients 200"),
        ("tls_server_cert_expires_in_seconds:900000", Severity::Warning, "expires in 10 days", "tls-cert-file"),
        ("tls_ca_cert_expires_in_seconds:0", Severity::Critical, "has expired", "tls-cert-file"),
        ("rdb_last_bgsave_status:err", Severity::Critical, "snapshot", "bgsave"),
        ("aof_last_write_status:err", Severity::Critical, "append-only file", "config get dir"),
    ] {
        let mut tracker = six_nodes();
        tell(&mut tracker, 2, 1, fields, &SIX);
        let [finding] = tracker.snapshot().findings.as_slice() else { panic!("{fields}: {:?}", titles(&tracker)) };
        assert!(finding.title.contains(title) && finding.command.contains(command), "{finding:?}");
        assert!(finding.severity == severity && finding.command.contains("-h 10.0.0.2"), "{finding:?}");
    }
}

#[test]
fn the_newest_copies_that_are_set_aside_are_one_warning_each() {
    let line = |number| format!(r"set_aside_copy{number}:reason=full-sync,bytes=2048,folder=/a\x0a$(b)/{number}");
    let lines: Vec<String> = (0..7).map(line).collect();
    let mut tracker = six_nodes();
    tell(&mut tracker, 5, 1, &format!("set_aside_copies:7 {}", lines.join(" ")), &SIX);
    let [newest, _, _, _, _, rest] = tracker.snapshot().findings.as_slice() else { panic!("{:?}", titles(&tracker)) };
    assert_eq!(newest.severity, Severity::Warning);
    assert_eq!(newest.title, "10.0.0.5:6379 has set aside 2.00 KiB of data (full-sync)");
    assert!(newest.advice.contains(r"in /a\x0a$(b)/6, because "), "{newest:?}");
    assert_eq!(newest.command, r"slotcore cluster restore SPARE_HOST:PORT $'/a\x0a\x24\x28b\x29/6'");
    assert_eq!(rest.title, "10.0.0.5:6379 has 7 copies that are set aside");
}

#[test]
fn check_gets_only_the_findings_for_which_it_has_no_line() {
    let mut tracker = six_nodes();
    let view = ["1 master - 1 1-5460", SIX[1], SIX[2], SIX[3], "5 slave,fail? 2 2", SIX[5]];
    silence(&mut tracker, 6);
    (2..=5).for_each(|node| tell(&mut tracker, node, 1, "", &view));
    tell(&mut tracker, 1, 1, "sync_state:pending sync_reason:because", &view);
    assert_eq!(titles(&tracker).len(), 4, "{:?}", titles(&tracker));
    let found = super::findings::find_for_check(tracker.snapshot(), "", &["1", "2", "3", "4", "5"].map(id));
    let [finding] = found.as_slice() else { panic!("{found:?}") };
    assert_eq!(finding.title, "10.0.0.5:6379 is suspected to have failed");
}

#[test]
fn refused_and_unproven_nodes_of_a_cluster_are_one_warning_each() {
    let mut tracker = six_nodes();
    (1..=6).for_each(|node| tell(&mut tracker, node, 1, "cluster_refused_nodes:0 cluster_unproven_nodes:0", &SIX));
    assert_eq!(tracker.snapshot().findings, []);
    (1..=6).for_each(|node| tell(&mut tracker, node, 2, "cluster_refused_nodes:1 cluster_unproven_nodes:1", &SIX));
    tell(&mut tracker, 2, 2, "cluster_refused_nodes:5 cluster_unproven_nodes:2", &SIX);
    let expected = [
        "Authentication on the bus fails between 10.0.0.2:6379 and 5 addresses",
        "10.0.0.2:6379 admits 2 nodes to the bus without a proof",
    ];
    assert_eq!(titles(&tracker), expected);
    for finding in &tracker.snapshot().findings {
        assert_eq!(finding.severity, Severity::Warning);
        assert_eq!(finding.command, "redis-cli -h 10.0.0.2 -p 6379 info cluster cluster_info");
    }
}

#[test]
fn in_a_group_a_refused_node_and_an_unproven_member_are_warnings() {
    let mut tracker = Tracker::new(address(1), String::new());
    let fields = "role:master group_name:jobs group_state:ok group_refused_nodes:1 group_unproven_members:1 \
                  member0:ip=10.0.0.1,port=6379,role=primary,health=up";
    tell(&mut tracker, 1, 0, fields, &[]);
    let of_bus = tracker.snapshot().findings.iter().filter(|finding| finding.command.ends_with("info group"));
    let expected = [
        (Severity::Warning, "Authentication on the bus fails between 10.0.0.1:6379 and 1 address"),
        (Severity::Warning, "10.0.0.1:6379 admits 1 node to the bus without a proof"),
    ];
    assert_eq!(of_bus.map(|finding| (finding.severity, finding.title.as_str())).collect::<Vec<_>>(), expected);
}

#[test]
fn a_refused_stranger_is_not_given_as_the_cause_of_a_failure() {
    let of_others = SIX.map(|line| line.replace("6 slave", "6 slave,fail"));
    for (member, is_cause) in [(0, false), (1, true)] {
        let mut tracker = six_nodes();
        (1..=5).for_each(|node| tell(&mut tracker, node, 1, "", &of_others.each_ref().map(String::as_str)));
        let line = format!("refused0:ip=10.0.0.1,bus_port=16379,member={member},refused_by=myself,cause=not-invited");
        tell(&mut tracker, 6, 1, &format!("cluster_refused_nodes:1 {line}"), &SIX);
        let finding = &tracker.snapshot().findings[0];
        assert_eq!(finding.title, "10.0.0.6:6379 has failed");
        assert_eq!(finding.advice.contains("authentication"), is_cause, "{}", finding.advice);
    }
}

#[test]
fn a_node_with_a_wrong_secret_is_the_only_one_that_the_findings_name() {
    let mut tracker = six_nodes();
    let of_others = SIX.map(|line| line.replace("6 slave", "6 slave,fail"));
    let of_odd = SIX.map(|line| if line.starts_with('6') { line.to_owned() } else { line.replace("er ", "er,fail? ") });
    let of_odd = of_odd.map(|line| if line.starts_with('6') { line } else { line.replace("ve ", "ve,fail? ") });
    for node in 1..=5 {
        tell(&mut tracker, node, 1, "cluster_refused_nodes:1", &of_others.each_ref().map(String::as_str));
    }
    let fields = "cluster_refused_nodes:5 refused0:ip=10.0.0.1,bus_port=16379,refused_by=peer,cause=other-secret";
    tell(&mut tracker, 6, 1, fields, &of_odd.each_ref().map(String::as_str));
    let snapshot = tracker.snapshot();
    let down = snapshot.nodes().filter(|node| node.status != Status::Up);
    assert_eq!(down.map(|node| node.host.as_str()).collect::<Vec<_>>(), ["10.0.0.6"]);
    assert_eq!(snapshot.findings[0].title, "10.0.0.6:6379 has failed");
    assert!(snapshot.findings[0].advice.ends_with("the same cluster-secret."), "{:?}", snapshot.findings);
}

#[test]
fn the_findings_of_a_group_name_the_member_that_lacks_the_secret_or_has_other_users() {
    let mut tracker = Tracker::new(address(1), String::new());
    let fields = "role:master group_name:jobs group_state:ok group_unproven_members:1 \
                  group_unproven_member:10.0.0.3:6379 member0:ip=10.0.0.1,port=6379,role=primary,health=up \
                  member1:ip=10.0.0.2,port=6379,role=replica,health=up,differing_users=2";
    tell(&mut tracker, 1, 0, fields, &[]);
    let expected = [
        "10.0.0.2:6379 has 2 users unlike the other members",
        "10.0.0.3:6379 lacks the password or the cluster-secret of the others",
    ];
    assert_eq!(titles(&tracker)[..2], expected);
}

#[test]
fn a_member_that_its_group_refuses_is_no_primary() {
    let mut tracker = Tracker::new(address(1), String::new());
    tell(&mut tracker, 1, 0, "role:master group_name:jobs group_state:forming group_refused_nodes:2", &[]);
    assert!(tracker.snapshot().nodes().map(|node| node.is_joining).eq([true]));
}

#[test]
fn a_guard_is_one_finding_while_it_acts_and_a_warning_if_no_load_calls_for_it() {
    let mut tracker = six_nodes();
    let fields = |active: u8| {
        ["merge", "tls_handshake", "unknown"]
            .map(|name| format!("guard_{name}:count=3,usec=0,active={active}"))
            .join(" ")
    };
    tell(&mut tracker, 2, 1, &fields(1), &SIX);
    tell(&mut tracker, 3, 1, "guard_merge:count=1,usec=9,active=1", &SIX);
    let findings = &tracker.snapshot().findings;
    let expected = [
        (Severity::Warning, "The guard tls_handshake acts on 10.0.0.2:6379"),
        (Severity::Note, "The guard merge acts on 10.0.0.2:6379 and 1 other node"),
        (Severity::Note, "The guard unknown acts on 10.0.0.2:6379"),
    ];
    assert_eq!(findings.iter().map(|finding| (finding.severity, finding.title.as_str())).collect::<Vec<_>>(), expected);
    assert!(findings[0].advice.ends_with("Check that the client uses TLS."), "{findings:?}");
    assert_eq!(findings[0].command, "redis-cli -h 10.0.0.2 -p 6379 info guards");

    (2..=3).for_each(|node| tell(&mut tracker, node, 2, &fields(0), &SIX));
    assert_eq!(tracker.snapshot().findings, []);
}

#[test]
fn a_guard_that_the_verdict_names_is_no_second_finding() {
    let mut tracker = six_nodes();
    tell(&mut tracker, 2, 1, "paused_actions:write guard_client_pause:count=1,usec=9,active=1", &SIX);
    assert_eq!(titles(&tracker), ["10.0.0.2:6379 takes no writes: CLIENT PAUSE is in force"]);
}

#[test]
fn a_refusal_on_the_bus_says_who_refuses_whom_and_why() {
    let mut tracker = six_nodes();
    let line = |number: u8, by: &str| {
        format!("refused{number}:ip=10.0.1.{number},bus_port=16379,refused_by={by},cause=no-secret")
    };
    for (by, verb) in [("myself", "refuses"), ("peer", "is refused by")] {
        tell(&mut tracker, 2, 1, &format!("cluster_refused_nodes:1 {}", line(0, by)), &SIX);
        assert_eq!(titles(&tracker), [format!("10.0.0.2:6379 {verb} 10.0.1.0, bus port 16379: no-secret")]);
        assert_eq!(tracker.snapshot().findings[0].advice, "Give all nodes the same cluster-secret.");
    }
    let lines = [0, 1, 2, 3].map(|number| line(number, "peer")).join(" ");
    tell(&mut tracker, 2, 2, &format!("cluster_refused_nodes:4 {lines}"), &SIX);
    assert_eq!(titles(&tracker), ["Authentication on the bus fails between 10.0.0.2:6379 and 4 addresses"]);
    let advice = &tracker.snapshot().findings[0].advice;
    assert!(advice.contains("It is refused by 10.0.1.2, bus port 16379: no-secret. The lines that"), "{advice}");
    assert_eq!(advice.matches("Give all nodes the same cluster-secret.").count(), 1, "{advice}");

    let mixed = format!("{} {}", line(0, "peer"), line(1, "myself").replace("no-secret", "bad-handshake"));
    tell(&mut tracker, 2, 3, &format!("cluster_refused_nodes:2 {mixed}"), &SIX);
    let advice = &tracker.snapshot().findings[0].advice;
    assert!(advice.contains("the same cluster-secret.") && advice.contains("what else uses the bus port."), "{advice}");
}

#[test]
fn a_full_synchronisation_shows_its_progress_and_its_buffer_until_that_is_applied() {
    let syncing = "master_link_status:down master_sync_in_progress:1 master_sync_read_bytes:1048576";
    let spilled = "replica_full_sync_buffer_size:12582912 replica_full_sync_spill_size:10485760";
    let loading = "async_loading:1 loading_total_bytes:1048576 loading_loaded_perc:32.50";
    for (fields, expected) in [
        (format!("{syncing} master_sync_total_bytes:-1"), "is in a full synchronisation: 1.00 MiB received"),
        (
            format!("{syncing} master_sync_total_bytes:4194304 replicas_repl_buffer_size:512"),
            "is in a full synchronisation: 1.00 MiB of 4.00 MiB received, 512 B buffered",
        ),
        (
            format!("{syncing} async_loading:1 loading_total_bytes:0 loading_loaded_bytes:6291456"),
            "is in a full synchronisation: 6.00 MiB received",
        ),
        (
            format!("{syncing} {loading} {spilled}"),
            "is in a full synchronisation: 32 % loaded, 12.0 MiB buffered, 10.0 MiB of it on disk",
        ),
        (
            format!("master_link_status:up replica_condition:loading {spilled}"),
            "catches up after a full synchronisation: 12.0 MiB buffered, 10.0 MiB of it on disk",
        ),
    ] {
        let mut tracker = six_nodes();
        tell(&mut tracker, 4, 1, &format!("role:slave {fields}"), &SIX);
        let expected = format!("10.0.0.4:6379 {expected}");
        assert!(titles(&tracker).contains(&expected.as_str()), "{expected}: {:?}", titles(&tracker));
        assert!(!titles(&tracker).contains(&"10.0.0.1:6379 has no working replica"), "{fields}");
        tell(&mut tracker, 4, 2, "role:slave master_link_status:up slave_repl_offset:5 db0:keys=1", &SIX);
        assert_eq!(tracker.snapshot().findings, []);
    }
}

#[test]
fn a_shard_on_one_host_is_a_warning_unless_all_nodes_are() {
    let mut snapshot = six_nodes().snapshot().clone();
    // The user knows it by a name.
    let replica = &mut snapshot.shards[1].replicas[0];
    (replica.host, replica.ip) = ("entry".to_owned(), "10.0.0.2".to_owned());
    let found = super::findings::find(&snapshot, " --tls");
    assert_eq!((found.len(), found[0].title.as_str()), (1, "10.0.0.2:6379 and its replicas run on one host"));
    assert!(found[0].command.ends_with(&format!("--cluster-master-id {} --tls", id("2"))), "{found:?}");
    for shard in &mut snapshot.shards {
        (shard.primary.host, shard.replicas[0].host) = ("localhost".to_owned(), "127.0.0.2".to_owned());
    }
    let found = super::findings::find(&snapshot, "");
    assert_eq!((found.len(), found[0].severity), (1, Severity::Note));
}

#[test]
fn standalone_nodes_are_found_from_a_replica_and_shown_once() {
    // The entry 9 is another address of node 2, and node 3 is a replica of that replica.
    let mut tracker = Tracker::new(address(9), String::new());
    let middle = "run_id:b role:slave master_host:10.0.0.1 master_port:6379 slave0:ip=10.0.0.3,port=6379";
    tell(&mut tracker, 9, 0, middle, &[]);
    tell(&mut tracker, 1, 0, "run_id:a role:master slave0:ip=10.0.0.2,port=6379", &[]);
    tell(&mut tracker, 2, 0, middle, &[]);
    tell(&mut tracker, 3, 0, "run_id:c role:slave master_host:10.0.0.2 master_port:6379", &[]);
    assert_eq!(shards(tracker.snapshot()), ["1,3,9:0"]);

    // A replica that is gone stays in the picture for a while.
    silence(&mut tracker, 3);
    let without_third = middle.split(" slave0").next().unwrap();
    for second in [1, HISTORY_S, HISTORY_S + 1] {
        [9, 2].into_iter().for_each(|node| tell(&mut tracker, node, second, without_third, &[]));
        assert_eq!(shards(tracker.snapshot()), [if second > HISTORY_S { "1,9:0" } else { "1,3,9:0" }]);
    }
}

#[test]
fn the_history_has_one_point_a_second_and_a_limit() {
    let mut tracker = six_nodes();
    (1..1000).flat_map(|second| [second; 2]).for_each(|second| tracker.refresh(second));
    for node in [None, Some(id("2"))] {
        let seconds: Vec<u64> = tracker.history(node.as_deref()).map(|point| point.second).collect();
        assert_eq!(seconds, (999 - HISTORY_S..999).collect::<Vec<_>>());
    }
}

#[test]
fn a_shard_in_one_of_several_zones_is_a_finding() {
    let mut tracker = six_nodes();
    let mut with_zones = |zones: &str| {
        for (node, zone) in (1..).zip(zones.chars()) {
            tell(&mut tracker, node, 0, &format!("availability_zone:{zone}"), &SIX);
        }
        titles(&tracker).join("; ")
    };
    assert_eq!(with_zones("aaaaaa"), "");
    assert_eq!(with_zones("abcbca"), "");
    assert_eq!(with_zones("abcacb"), "10.0.0.1:6379 and its replicas run in one zone, a");
}

#[test]
fn a_node_that_does_not_answer_at_its_own_address_is_asked_at_that_for_clients() {
    let outside = HostPort { host: "192.0.2.2".to_owned(), port: 30_002 };
    let report_of = |node: u8| {
        let flags = |of: u8| if of == node { "myself,master" } else { "master" };
        let text = format!(
            "{} 10.0.0.1:6379@16379 {} - 0 0 1 connected 0-99\n\
             {} 10.0.0.2:6379@16379,,client={outside} {} - 0 0 2 connected 100-16383\n",
            id("1"),
            flags(1),
            id("2"),
            flags(2)
        );
        Ok(Report { view: View::parse(text.as_bytes()).ok(), ..Report::default() })
    };
    let mut tracker = Tracker::new(address(1), String::new());
    tracker.record(&address(1), report_of(1));
    tracker.refresh(0);
    assert_eq!(tracker.addresses().collect::<Vec<_>>(), [&address(1), &address(2)]);
    silence(&mut tracker, 2);
    tracker.record(&outside, report_of(2));
    for second in [1, 2 * HISTORY_S, 4 * HISTORY_S] {
        tracker.refresh(second);
        let node = tracker.snapshot().node(&id("2")).unwrap();
        assert_eq!((node.address(), node.status), (outside.to_string(), Status::Up));
    }
}

#[test]
fn a_takeover_is_named_for_five_minutes() {
    let mut tracker = six_nodes();
    let after = ["1 slave 4 7", SIX[1], SIX[2], "4 master - 7 0-5460", SIX[4], SIX[5]];
    let note = "10.0.0.4:6379 has taken over from 10.0.0.1:6379";
    for (second, is_named) in [(1, true), (HISTORY_S, true), (HISTORY_S + 1, false)] {
        (1..=6).for_each(|node| tell(&mut tracker, node, second, "db0:keys=10", &after));
        let notes = Vec::from_iter(titles(&tracker).into_iter().filter(|title| title.contains("taken over")));
        assert_eq!(notes, Vec::from_iter(is_named.then_some(note)));
    }
}

#[test]
fn a_new_replica_that_waits_for_its_snapshot_has_no_warning() {
    for (state, expected) in [("wait_bgsave", "is in a full synchronisation"), ("online", "has no link")] {
        let mut tracker = Tracker::new(address(1), String::new());
        let other = "slave1:ip=10.0.0.3,port=6379,state=wait_bgsave";
        tell(&mut tracker, 1, 0, &format!("role:master slave0:ip=10.0.0.2,port=6379,state={state} {other}"), &[]);
        tell(&mut tracker, 2, 0, "role:slave master_host:10.0.0.1 master_port:6379 master_link_status:down", &[]);
        let about = Vec::from_iter(titles(&tracker).into_iter().filter(|title| title.starts_with("10.0.0.2")));
        assert!(about.len() == 1 && about[0].contains(expected), "{about:?}");
    }
}

#[test]
fn a_replica_that_leaves_a_working_primary_has_not_taken_over() {
    let mut tracker = Tracker::new(address(1), String::new());
    tell(&mut tracker, 1, 0, "role:master slave0:ip=10.0.0.2,port=6379", &[]);
    tell(&mut tracker, 2, 0, "role:slave master_host:10.0.0.1 master_port:6379 master_link_status:up", &[]);
    tell(&mut tracker, 2, 1, "role:master", &[]);
    assert!(titles(&tracker).iter().all(|title| !title.contains("taken over")), "{:?}", titles(&tracker));
}
