//! Orders of events that random lives meet too rarely.

use slotcore::cluster::machine::FailoverKind;

use super::life::{Life, Persistence, Plan};
use crate::world::Order;

/// Runs `script` with the primary and a replica of a cluster's shard, and of a group.
fn in_cluster_and_group(script: impl Fn(&mut Life, usize, usize)) {
    for (seed, is_group) in (0..6).zip([false, true].into_iter().cycle()) {
        let shard_size = if is_group { 3 } else { 2 };
        let plan = Plan {
            is_group,
            is_sync: true,
            needs_replica: false,
            shard_size,
            persistence: Persistence::Everysec,
            timeout_ms: 5000,
        };
        let mut life = Life::found(seed, plan);
        let primary = life.records[0].primary;
        let replica = life.nodes_of(0).into_iter().find(|node| *node != primary).unwrap();
        script(&mut life, primary, replica);
    }
}

#[test]
fn a_lease_holds_after_a_restart_with_a_shorter_timeout() {
    in_cluster_and_group(|life, primary, replica| {
        life.isolate(primary);
        life.crash(replica, false);
        life.world.nodes[replica].settings.node_timeout_ms = 500;
        life.start(replica);
        life.run(300);
        life.world.order(replica, Order::FailOver(FailoverKind::Force));
        assert!(life.run_until(10_000, |life| life.records[0].primary != primary));
    });
}

#[test]
fn a_restarted_primary_answers_only_when_its_last_proposal_is_decided() {
    in_cluster_and_group(|life, _, replica| {
        life.crash_primary_while_replica_joins(replica);
        assert!(!life.world.cut.is_empty(), "the replica has not joined");
        life.run(20_000);
    });
}

#[test]
fn a_distant_replica_joins_only_with_all_earlier_writes() {
    in_cluster_and_group(|life, _, replica| {
        life.crash(replica, false);
        life.run(2000);
        life.hosts[replica].lag_ms = 800;
        life.start(replica);
        assert!(life.run_until(20_000, |life| life.is_whole(0)));
    });
}

#[test]
fn a_primary_that_was_not_replaced_serves_right_after_a_standstill() {
    in_cluster_and_group(|life, primary, _| {
        life.world.nodes[primary].stopped_until_ms = life.world.now_ms + 4800;
        life.run(4800);
        let resumed_ms = life.world.now_ms;
        assert!(life.run_until(1000, |life| life.records[0].acknowledged_ms > resumed_ms));
    });
}

#[test]
fn a_replica_takes_over_although_no_node_has_heard_that_it_is_a_member() {
    in_cluster_and_group(|life, primary, replica| {
        life.crash_primary_while_replica_joins(replica);
        life.crash(primary, true);
        life.world.cut.clear();
        assert!(life.run_until(10_000, |life| life.records[0].primary != primary));
    });
}

#[test]
fn a_primary_with_a_full_disk_is_replaced_by_a_replica_that_it_cannot_reach() {
    in_cluster_and_group(|life, primary, replica| {
        life.world.nodes[primary].disk_fails = true;
        life.world.cut.extend([(primary, replica), (replica, primary)]);
        assert!(life.run_until(10_000, |life| life.records[0].primary != primary));
    });
}

#[test]
fn a_primary_without_its_data_is_replaced_by_a_replica_that_it_cannot_reach() {
    in_cluster_and_group(|life, primary, replica| {
        life.world.cut.extend([(primary, replica), (replica, primary)]);
        life.crash(primary, true);
        life.start(primary);
        assert!(life.run_until(10_000, |life| life.records[0].primary != primary));
    });
}

#[test]
fn a_primary_in_a_minority_is_replaced_although_a_voter_still_reaches_it() {
    for is_sync in [false, true] {
        let plan = Plan {
            is_group: true,
            is_sync,
            needs_replica: false,
            shard_size: 5,
            persistence: Persistence::Everysec,
            timeout_ms: 5000,
        };
        let mut life = Life::found(1, plan);
        let primary = life.records[0].primary;
        let [dead, cut @ ..] = [1, 2, 3].map(|distance| (primary + distance) % 5);
        life.crash(dead, false);
        life.world.cut.extend(cut.into_iter().flat_map(|other| [(primary, other), (other, primary)]));
        assert!(life.run_until(10_000, |life| life.records[0].primary != primary));
    }
}

/// No node reaches the silent ones, so the primary must keep its place.
#[test]
fn a_primary_does_not_step_down_when_a_majority_stands_still() {
    for (is_sync, shard_size, for_ms) in [(false, 3, 1500), (false, 3, 12_000), (true, 3, 12_000), (false, 5, 12_000)] {
        let plan = Plan {
            is_group: true,
            is_sync,
            needs_replica: false,
            shard_size,
            persistence: Persistence::Always,
            timeout_ms: 5000,
        };
        let mut life = Life::found(1, plan);
        let primary = life.records[0].primary;
        life.crash(primary, false);
        life.start(primary);
        for replica in (1..=shard_size / 2 + 1).map(|distance| (primary + distance) % shard_size) {
            life.world.nodes[replica].stopped_until_ms = life.world.now_ms + for_ms;
        }
        life.disturbed_ms = u64::MAX;
        assert!(!life.run_until(for_ms + 10_000, |life| life.records[0].primary != primary), "{plan:?}");
        assert!(life.is_whole(0), "{plan:?}");
    }
}

#[test]
fn two_primaries_that_were_cut_off_declare_no_healthy_node_failed() {
    for (seed, is_sync) in (0..12).zip([false, true].into_iter().cycle()) {
        let plan = Plan {
            is_group: false,
            is_sync,
            needs_replica: false,
            shard_size: 2,
            persistence: Persistence::Always,
            timeout_ms: 5000,
        };
        let mut life = Life::found(seed, plan);
        let cut_off = [life.records[1].primary, life.records[2].primary];
        cut_off.into_iter().for_each(|node| life.isolate(node));
        life.disturbed_ms = u64::MAX;
        life.run(20_000 + 400 * seed);
        // The two meet first.
        life.world.cut.retain(|(from, to)| !(cut_off.contains(from) && cut_off.contains(to)));
        let have_met = |life: &Life| cut_off.iter().all(|node| life.world.state(*node).reaches_majority());
        assert!(life.run_until(10_000, have_met), "seed {seed}");
        life.run(100);
        life.world.cut.clear();
        let sees_failure =
            |life: &Life| cut_off.iter().any(|node| life.world.state(*node).nodes().iter().any(|one| one.has_failed()));
        assert!(!life.run_until(10_000, sees_failure), "seed {seed}");
    }
}

/// In these lives, a primary stops while it is cut off, and starts with its suspicions when the partition ends.
#[test]
fn suspicions_from_before_a_restart_declare_no_healthy_node_failed() {
    for seed in [2536, 2625] {
        let mut life = Life::found(seed, Plan::drawn(seed));
        (0..super::EPISODES_COUNT).for_each(|_| life.play_episode());
    }
}

#[test]
fn a_reserve_answers_only_when_its_primary_has_stopped_to() {
    for seed in 0..6 {
        let (persistence, needs_replica) = (Persistence::Everysec, seed % 2 == 0);
        let plan = Plan { is_group: false, is_sync: true, needs_replica, shard_size: 2, persistence, timeout_ms: 5000 };
        let mut life = Life::found(seed, plan);
        let primary = life.records[0].primary;
        let replica = life.nodes_of(0).into_iter().find(|node| *node != primary).unwrap();
        life.is_idle = !needs_replica;
        life.run(500);
        life.crash(replica, false);
        life.run(15_000);
        assert_eq!(life.chosen_set(0).map(|set| set.reserves.len()), Some(1));
        life.world.cut.extend([(primary, replica), (replica, primary)]);
        life.start(replica);
        life.run(7000);
        life.isolate(primary);
        life.world.order(replica, Order::FailOver(FailoverKind::Force));
        assert!(life.run_until(8000, |life| life.records[0].primary == replica));
    }
}
