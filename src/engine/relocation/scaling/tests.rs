//! The decision against a model of a node and its clients.

use super::*;
use crate::base::client_ref::ClientRef;
use crate::base::random::Random;

const PERIOD_MS: u64 = 100;

/// Clients that want `demand` requests a second of a node that can do `capacity(active cores)`.
struct World {
    scaler: Scaler,
    layout: Layout,
    now_ms: u64,
    cores_max: usize,
    capacity: fn(usize) -> f64,
    commands_share: f64,
    all_keys_share: f64,
    idle_cpus: f64,
    /// Whether the last period has read the idle time. It takes two readings to know the idle CPUs.
    is_measuring: bool,
    /// Whether relocations that move slots fail.
    are_slots_stuck: bool,
    random: Random,
}

impl World {
    fn new(cores_max: usize, capacity: fn(usize) -> f64) -> World {
        World {
            scaler: Scaler::default(),
            layout: Layout { active_cores: 1, slot_cores: 1 },
            now_ms: 0,
            cores_max,
            capacity,
            commands_share: 0.7,
            all_keys_share: 0.0,
            idle_cpus: 64.0,
            is_measuring: false,
            are_slots_stuck: false,
            random: Random::new(7),
        }
    }

    /// Runs for so many seconds. Returns the steps, each with its milliseconds since the beginning and its active cores.
    fn run(&mut self, seconds: u64, demand: f64) -> Vec<(u64, usize)> {
        self.run_periods(seconds * 1000 / PERIOD_MS, demand)
    }

    /// Saturates the node for two seconds, after two idle ones. The load begins within a period.
    fn burst(&mut self) -> Vec<(u64, usize)> {
        self.run(2, 0.0);
        self.run_periods(1, 0.6 * (self.capacity)(1));
        self.run(2, 1e9)
    }

    fn run_periods(&mut self, periods_count: u64, demand: f64) -> Vec<(u64, usize)> {
        let mut steps = Vec::new();
        for period in 1..=periods_count {
            self.now_ms += PERIOD_MS;
            let noise = 0.97 + 0.06 * (self.random.next_u64() % 1000) as f64 / 1000.0;
            let (count, capacity) = (self.layout.active_cores, (self.capacity)(self.layout.active_cores));
            let busy = (demand / capacity).min(1.0);
            let core = CoreLoad {
                busy,
                cpu: busy,
                in_commands: busy * self.commands_share,
                commands_per_s: demand.min(capacity) * noise / count as f64,
                turns_per_s: 1000.0,
                all_keys_requests_per_s: demand.min(capacity) * self.all_keys_share / count as f64,
                clients: vec![ClientLoad { client: ClientRef::default(), bytes: 1, keys_core: None }; 64 / count],
            };
            let cores = vec![core; count];
            let is_measuring = self.scaler.needs_idle_cpus(&cores);
            let has_measured = std::mem::replace(&mut self.is_measuring, is_measuring) && is_measuring;
            let cx = Context {
                now_ms: self.now_ms,
                layout: self.layout,
                cores_max: self.cores_max,
                cores_with_room: &|| usize::MAX,
                may_move_slots: true,
                cores: &cores,
                idle_cpus: has_measured.then_some(self.idle_cpus),
            };
            let step = self.scaler.decide(&cx);
            if let Some(step) = step.filter(|step| !self.are_slots_stuck || step.layout.slot_cores == 1) {
                self.layout = step.layout;
                steps.push((period * PERIOD_MS, step.layout.active_cores));
            }
        }
        steps
    }
}

fn scales(cores_count: usize) -> f64 {
    1e6 * (cores_count as f64).powf(0.8)
}

/// The clients need the CPU that a second core takes.
fn loses(cores_count: usize) -> f64 {
    if cores_count == 1 { 1e6 } else { 0.95e6 }
}

fn counts(steps: &[(u64, usize)]) -> Vec<usize> {
    steps.iter().map(|(_, count)| *count).collect()
}

#[test]
fn a_light_load_stays_on_one_core() {
    assert_eq!(World::new(16, scales).run(120, 0.7e6), []);
}

#[test]
fn cores_spread_within_a_second_up_to_the_cpus_and_gather_when_the_load_ends() {
    let mut world = World::new(12, scales);
    world.run(5, 0.0);
    let steps = world.run(120, 1e9);
    assert_eq!(counts(&steps), [4, 12]);
    assert!(steps[0].0 <= 500 && steps[1].0 <= 1000, "{steps:?}");
    assert_eq!(world.layout.slot_cores, 12);
    let steps = world.run(60, 1e5);
    assert!(matches!(steps[..], [(2000..=3000, 1)]), "{steps:?}");
}

#[test]
fn slots_are_on_one_core_while_many_requests_need_all_keys() {
    let mut world = World::new(4, scales);
    for (all_keys_share, slot_cores) in [(0.5, 1), (0.007, 1), (0.001, 4), (0.007, 4), (0.05, 1)] {
        world.all_keys_share = all_keys_share;
        // This world gains nothing from slots alone, so only the beginning of a load spreads them.
        if slot_cores > world.layout.slot_cores {
            world.run(60, 0.0);
        }
        world.run(10, 1e9);
        assert_eq!(world.layout, Layout { active_cores: 4, slot_cores }, "{all_keys_share}");
    }
}

#[test]
fn a_steady_load_gets_the_cores_that_it_needs_and_keeps_them() {
    assert_eq!(counts(&World::new(16, scales).run(120, 2e6)), [4]);
}

#[test]
fn a_step_without_gain_is_taken_back_and_not_tried_again() {
    for capacity in [|_| 1e6, |count| if count == 1 { 1e6 } else { 0.7e6 }] as [fn(usize) -> f64; 2] {
        assert_eq!(counts(&World::new(16, capacity).run(120, 1e9)), [4, 2, 1]);
    }
}

#[test]
fn another_load_gets_another_trial() {
    let mut world = World::new(2, |_| 1e5);
    assert_eq!(counts(&world.run(10, 1e9)), [2, 1]);
    world.capacity = scales;
    assert!(matches!(world.run(10, 1e9)[..], [(..=1000, 2)]));
}

#[test]
fn without_idle_cpus_only_a_long_saturation_leads_to_a_trial() {
    let mut world = World { idle_cpus: 0.1, ..World::new(2, scales) };
    assert!(matches!(world.run(60, 1e9)[..], [(5000.., 2)]));
}

#[test]
fn beside_a_load_generator_trials_are_short_and_become_rare_but_go_on() {
    let mut world = World { idle_cpus: 0.6, ..World::new(2, loses) };
    let mut tried_bursts = Vec::new();
    for number in 0..200 {
        match world.burst()[..] {
            [] => {}
            [(begun_ms, 2), (ended_ms, 1)] if ended_ms <= begun_ms + 2 * PERIOD_MS => tried_bursts.push(number),
            ref steps => panic!("burst {number}: {steps:?}"),
        }
    }
    assert_eq!(tried_bursts, [0, 5, 15, 35, 74, 113, 152, 191]);
}

#[test]
fn a_steady_load_without_a_free_cpu_gets_short_trials_for_ever() {
    for idle_cpus in [0.0, 0.6] {
        let steps = World { idle_cpus, ..World::new(2, loses) }.run(1800, 1e9);
        // After 20, 40 and 80 seconds, and then every 160.
        assert_eq!(counts(&steps), [2, 1].repeat(14));
        assert!(steps.chunks(2).all(|trial| trial[1].0 <= trial[0].0 + 2 * PERIOD_MS), "{steps:?}");
    }
}

#[test]
fn a_free_cpu_is_taken_at_once_after_crowded_trials_have_failed() {
    let mut world = World { idle_cpus: 0.6, ..World::new(2, loses) };
    (0..20).for_each(|_| _ = world.burst());
    (world.idle_cpus, world.capacity) = (1.0, scales);
    assert_eq!(world.burst(), [(200, 2)]);
}

#[test]
fn one_bad_period_keeps_a_steady_load_from_more_cores_only_for_a_pause() {
    for (idle_cpus, latest_ms) in [(0.6, CROWDED_PAUSE_MS), (1.0, 500)] {
        let mut world = World { idle_cpus: 0.6, ..World::new(2, loses) };
        assert_eq!(counts(&world.run(1, 1e9)), [2, 1]);
        (world.idle_cpus, world.capacity) = (idle_cpus, scales);
        let steps = world.run(60, 1e9);
        assert!(matches!(steps[..], [(begun_ms, 2)] if begun_ms <= latest_ms), "{steps:?}");
    }
}

#[test]
fn part_of_a_cpu_is_taken_at_once_if_that_pays() {
    let mut world = World { idle_cpus: 0.6, ..World::new(2, |count| if count == 1 { 1e6 } else { 1.25e6 }) };
    assert_eq!(world.run(60, 1e9), [(300, 2)]);
}

#[test]
fn cores_spread_beside_load_of_low_priority_on_all_cpus() {
    // The time of programs with `nice` counts as idle, except for their system calls.
    assert_eq!(World { idle_cpus: 12.0, ..World::new(16, scales) }.run(60, 1e9), [(300, 4), (800, 16)]);
    assert_eq!(World { idle_cpus: 0.8, ..World::new(2, scales) }.run(60, 1e9), [(300, 2)]);
    // That of a container with a low weight does not.
    let steps = World { idle_cpus: 0.0, ..World::new(8, scales) }.run(60, 1e9);
    assert_eq!(counts(&steps), [2, 3, 4, 5, 6, 7, 8]);
    assert!(steps[0].0 <= 5100 && steps[6].0 <= 37_000, "{steps:?}");
}

#[test]
fn a_second_core_gets_no_slots_while_the_kernel_has_most_of_the_work() {
    let mut world = World { commands_share: 0.1, ..World::new(2, scales) };
    assert_eq!((counts(&world.run(5, 1.3e6)), world.layout.slot_cores), (vec![2], 1));
}

#[test]
fn a_leap_that_has_gone_too_far_is_followed_by_the_number_between() {
    let mut world = World::new(16, |count| if count == 1 { 1e6 } else { 1.6e6 });
    assert_eq!(counts(&world.run(120, 1e9)).last(), Some(&2));
}

#[test]
fn clients_spread_although_slots_cannot_and_these_follow_later() {
    let mut world = World { are_slots_stuck: true, ..World::new(2, scales) };
    assert_eq!(counts(&world.run(5, 1e9)), [2]);
    world.are_slots_stuck = false;
    assert!(matches!(world.run(60, 1e9)[..], [(20_000.., 2), ..]));
}

#[test]
fn bursts_do_not_make_the_cores_spread_and_gather_for_ever() {
    let mut world = World::new(2, scales);
    let steps_counts: Vec<usize> = (0..20).map(|_| world.run(2, 1e9).len() + world.run(10, 0.0).len()).collect();
    assert_eq!(steps_counts[..2], [2, 2]);
    assert_eq!(steps_counts[5..], [0; 15]);
}
