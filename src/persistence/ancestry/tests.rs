use super::*;

fn id(digit: u8) -> HexId {
    HexId::parse(&[digit; 40]).unwrap()
}

/// A node whose clock and stream the test moves.
struct Node {
    tracker: Tracker,
    seen: Observation,
}

impl Node {
    fn primary(ancestry: Ancestry, history: u8) -> Node {
        let seen = Observation {
            now_ms: 100_000,
            changes: 0,
            point: Point { id: id(history), offset: 0 },
            data_offset: 0,
            fork: None,
            has_offsets: true,
            is_replica: false,
            is_linked: false,
            acknowledged_ms: None,
        };
        Node { tracker: Tracker::new(ancestry, 0), seen }
    }

    fn new(history: u8) -> Node {
        Node::primary(Ancestry::unknown(Point { id: id(b'z'), offset: history.into() }), history)
    }

    /// A replica that has just copied this node.
    fn replica(&mut self) -> Node {
        let tracker = Tracker::new(self.sent(), 0);
        Node { tracker, seen: Observation { changes: 0, is_replica: true, is_linked: true, ..self.seen } }
    }

    /// Writes on each of so many ticks of 100 ms.
    fn write(&mut self, ticks_count: u64, is_acknowledged: bool) {
        for _ in 0..ticks_count {
            let seen = &mut self.seen;
            (seen.now_ms, seen.changes, seen.point.offset) =
                (seen.now_ms + 100, seen.changes + 1, seen.point.offset + 30);
            (seen.data_offset, seen.acknowledged_ms) = (seen.point.offset, is_acknowledged.then_some(seen.now_ms));
            self.tracker.observe(seen);
        }
    }

    fn lead(&mut self, history: u8) {
        self.seen.fork = Some(self.seen.point);
        (self.seen.point.id, self.seen.is_replica, self.seen.is_linked) = (id(history), false, false);
    }

    fn saved(&mut self) -> Ancestry {
        Ancestry::parse(&self.tracker.observe_snapshot(&self.seen).to_string()).unwrap()
    }

    fn sent(&mut self) -> Ancestry {
        Ancestry::of_primary(self.seen.point, Some(self.saved()))
    }
}

#[test]
fn a_later_point_of_the_same_history_covers_an_earlier_one_and_no_other_node() {
    for has_offsets in [true, false] {
        let (mut node, mut stranger) = (Node::new(b'1'), Node::new(b'2'));
        node.seen.has_offsets = has_offsets;
        node.write(1, false);
        let early = node.saved();
        node.write(1, false);
        let late = node.saved();
        assert!(late.covers(&early) && late.covers(&late) && !early.covers(&late));
        assert!(!stranger.sent().covers(&early) && !late.covers(&stranger.saved()));
    }
}

#[test]
fn a_failover_may_lose_two_seconds_in_which_a_replica_has_acknowledged() {
    for (ticks_count, is_acknowledged, is_covered) in
        [(0, false, true), (19, false, true), (21, true, false), (21, false, false)]
    {
        let mut primary = Node::new(b'1');
        primary.write(50, true);
        let mut replica = primary.replica();
        primary.write(ticks_count, is_acknowledged);
        replica.lead(b'2');
        assert_eq!(replica.sent().covers(&primary.saved()), is_covered, "{ticks_count} {is_acknowledged}");
    }
}

#[test]
fn one_write_long_after_the_last_acknowledgement_is_not_covered() {
    let mut primary = Node::new(b'1');
    primary.write(50, true);
    let mut replica = primary.replica();
    primary.seen.now_ms += 5000;
    primary.write(1, false);
    replica.lead(b'2');
    assert!(!replica.sent().covers(&primary.saved()));
}

#[test]
fn a_primary_that_restarts_from_an_older_snapshot_does_not_cover_its_replica() {
    let mut primary = Node::new(b'1');
    primary.write(50, true);
    let (snapshot, mut replica) = (primary.saved(), primary.replica());
    assert!(Node::primary(snapshot.clone(), b'2').sent().covers(&replica.saved()));
    replica.write(1, false);
    assert!(!Node::primary(snapshot, b'2').sent().covers(&replica.saved()));
}

#[test]
fn an_old_snapshot_is_covered_after_many_failovers_unless_an_operator_has_restored_it() {
    let mut node = Node::new(b'0');
    node.write(5, false);
    let old = node.saved();
    for history in b'a'..=b't' {
        node = node.replica();
        node.lead(history);
        node.write(5, true);
    }
    assert!(node.sent().covers(&old));
    assert!(!node.sent().covers(&old.restored(Point { id: id(b'y'), offset: 0 })));
}

#[test]
fn what_grows_from_a_duplicate_does_not_cover_the_original() {
    let mut first = Node::new(b'1');
    first.write(5, false);
    let mut second = Node::primary(first.saved().duplicated(), b'2');
    assert!(first.saved().covers(&second.saved()));
    second.write(1, false);
    assert!(!second.saved().covers(&first.saved()) && !first.saved().covers(&second.saved()));
}

#[test]
fn files_without_a_known_end_are_covered_only_by_a_primary_that_goes_on() {
    let mut primary = Node::new(b'1');
    primary.write(50, true);
    let crashed = primary.replica().saved().grown();
    primary.write(5, true);
    assert!(primary.sent().covers(&crashed) && !primary.saved().covers(&crashed));
}

#[test]
fn the_files_of_a_primary_cover_only_the_writes_that_their_size_shows() {
    let mut primary = Node::new(b'1');
    primary.write(50, true);
    let recorded = primary.saved().grown();
    primary.write(2, true);
    let mut replica = primary.replica();
    let mut covers = |files: Ancestry| Node::primary(files, b'2').sent().covers(&replica.saved());
    assert!(covers(recorded.clone().having_written(60)));
    assert!(!covers(recorded.clone().having_written(30)) && !covers(recorded.lacking_last_writes()));
}

#[test]
fn a_burst_on_a_quiet_node_is_settled_when_another_replica_has_acknowledged_for_two_seconds() {
    let mut primary = Node::new(b'1');
    primary.write(50, true);
    let mut stale = primary.replica();
    primary.write(1, true);
    stale.lead(b'2');
    assert!(stale.sent().covers(&primary.saved()));
    primary.seen.now_ms += 2000;
    primary.seen.acknowledged_ms = Some(primary.seen.now_ms);
    assert!(!stale.sent().covers(&primary.saved()));
}

#[test]
fn a_replica_continues_the_data_of_its_primary_until_it_writes_itself() {
    let mut primary = Node::new(b'1');
    primary.write(5, true);
    let old = primary.saved();
    primary.write(5, true);
    let mut replica = primary.replica();
    assert!(replica.saved().continues(&old));
    replica.lead(b'2');
    replica.write(1, false);
    assert!(replica.saved().covers(&old) && !replica.saved().continues(&old));
    assert!(replica.saved().continues(&old.duplicated()));
}

#[test]
fn a_restarted_primary_continues_its_data_and_a_replica_that_restarts_as_a_primary_does_not() {
    let mut primary = Node::new(b'1');
    primary.write(5, true);
    let (own, copied) = (primary.saved(), primary.replica().saved());
    let after_restart = |ancestry: &Ancestry| {
        let mut node = Node::primary(ancestry.clone(), b'2');
        node.write(1, false);
        node.saved()
    };
    assert!(after_restart(&own).continues(&copied) && !after_restart(&copied).continues(&own));
}

#[test]
fn the_data_of_a_crashed_node_cover_themselves() {
    let mut primary = Node::new(b'1');
    primary.write(5, true);
    let files = primary.saved().grown();
    for loaded in [files.clone().having_written(30), files.lacking_last_writes()] {
        let mut restarted = Node::primary(loaded, b'2');
        let mut replica = restarted.replica();
        assert!(restarted.sent().covers(&replica.saved()));
    }
}

#[test]
fn a_damaged_line_is_no_ancestry() {
    let line = Node::new(b'1').saved().to_string();
    for damaged in ["", &line[..50], &line[..line.len() - 1], &line.replace(":p", ":?"), &line.replace(":0", ":-1")] {
        assert_eq!(Ancestry::parse(damaged), None, "{damaged}");
    }
}

#[test]
fn a_write_just_before_a_demotion_is_not_covered_without_a_replica() {
    let mut primary = Node::new(b'1');
    primary.write(50, true);
    let mut replica = primary.replica();
    replica.lead(b'2');
    (primary.seen.now_ms, primary.seen.is_replica) = (primary.seen.now_ms + 5000, true);
    primary.write(1, false);
    assert!(!replica.sent().covers(&primary.saved()));
}
