//! `active-cores auto` on a large machine, in the projection. Each load is compared with all fixed numbers of cores.
//!
//! The machine is much slower than a real one, so that seconds of it take few requests.
//! `SLOTCORE_PROJECTED_CORES` is its number of cores (default 16).

use std::time::Duration;

use slotcore::runtime::simulation::Options;
use slotcore::runtime::simulation::projection::{Costs, Figures, Machine, Pipeline, Projection, Shard};

const PIPELINE: usize = 4;
const CLIENTS_PER_CORE: usize = 6;
const MEASURED: Duration = Duration::from_millis(200);

fn cores_count() -> usize {
    std::env::var("SLOTCORE_PROJECTED_CORES").map_or(16, |text| text.parse().unwrap())
}

/// The cost of a command. A larger machine has more clients, whose requests one core must still answer within a tick.
fn command_ns() -> f64 {
    480_000.0 / cores_count() as f64
}

fn costs() -> Costs {
    let unit_ns = command_ns();
    Costs {
        receive_ns: unit_ns,
        send_ns: 4.0 * unit_ns,
        byte_ns: unit_ns / 10_000.0,
        system_call_ns: unit_ns / 2.0,
        wake_ns: unit_ns * 5.0 / 3.0,
        line_ns: unit_ns / 25.0,
        client_ns: 5.0 * unit_ns,
    }
}

#[derive(Clone, Copy)]
struct Load {
    keys_count: usize,
    pipeline: usize,
    senders_count: usize,
    pause: Duration,
}

fn heavy() -> Load {
    Load {
        keys_count: 4000,
        pipeline: PIPELINE,
        senders_count: CLIENTS_PER_CORE * cores_count(),
        pause: Duration::ZERO,
    }
}

/// All clients together send as much as so many cores could run without hops.
fn paced(cores: f64) -> Load {
    let pipeline_s = (costs().receive_ns + costs().send_ns + PIPELINE as f64 * command_ns()) / 1e9;
    Load { pause: Duration::from_secs_f64(pipeline_s * heavy().senders_count as f64 / cores), ..heavy() }
}

fn machine() -> Machine {
    Machine { costs: costs(), is_measured: false, cpus: cores_count() as f64, noise: 0.0 }
}

fn start(machine: Machine, active_cores: &str) -> Projection {
    start_with(cores_count(), machine, active_cores)
}

fn start_with(cores_count: usize, machine: Machine, active_cores: &str) -> Projection {
    let directives = &format!("active-cores {active_cores}");
    let options =
        Options { seed: 1, cores_count, directives, has_short_io: false, clock_reading_ns: command_ns() as u64 };
    Projection::new(Shard::alone(&options).unwrap(), machine, heavy().senders_count).unwrap()
}

fn apply(projection: &mut Projection, load: Load) {
    let request = |number: usize| format!("INCR key:{}\r\n", number % load.keys_count);
    let pipeline = |first: usize| {
        let requests: String = (first..first + load.pipeline).map(request).collect();
        Pipeline { replies_count: load.pipeline, bytes: requests.into_bytes() }
    };
    let pipelines: Vec<Pipeline> = (0..4000).step_by(load.pipeline).map(pipeline).collect();
    projection.set_load(&pipelines, load.senders_count, load.pause);
}

/// Requests a second, and the CPUs that they take.
fn summary(figures: &Figures) -> (f64, f64) {
    (figures.requests_per_s, figures.primary.cpu_shares.iter().sum())
}

fn after(projection: &mut Projection, wait_ms: u64) -> (f64, f64) {
    projection.run(Duration::from_millis(wait_ms)).unwrap();
    summary(&projection.run(MEASURED).unwrap())
}

/// The figures of 1, 2, 4, ... active cores.
fn fixed(machine: Machine, load: Load) -> Vec<(f64, f64)> {
    let measure = move |power: u32| {
        let mut projection = start(machine, &(1 << power).to_string());
        apply(&mut projection, load);
        after(&mut projection, 100)
    };
    // A thread has one simulation at a time.
    std::thread::spawn(move || (0..=cores_count().ilog2()).map(measure).collect()).join().unwrap()
}

/// Applies a load, and checks the throughput after two seconds. `settles_ms` later it checks the CPU time too.
#[track_caller]
fn assert_adapts(projection: &mut Projection, load: Load, settles_ms: u64) {
    let fixed = fixed(projection.machine(), load);
    let best = fixed.iter().map(|(rate, _)| *rate).fold(0.0, f64::max);
    apply(projection, load);
    let (rate, _) = after(projection, 2000);
    println!("{rate:.0}/s on {:?}; fixed: {fixed:.1?}", projection.layout());
    assert!(rate >= 0.9 * best, "{rate:.0} requests a second of {best:.0}");
    let (rate, cpus) = after(projection, settles_ms);
    println!("{rate:.0}/s with {cpus:.1} CPUs on {:?}", projection.layout());
    let is_better = |(fixed_rate, fixed_cpus): &(f64, f64)| *fixed_rate >= 0.97 * rate && 2.0 * fixed_cpus <= cpus;
    assert!(rate >= 0.9 * best && !fixed.iter().any(is_better), "{rate:.0} requests a second take {cpus:.1} CPUs");
}

#[test]
fn a_step_to_full_load_takes_all_cores_despite_noise() {
    let mut projection = start(Machine { noise: 0.5, ..machine() }, "auto");
    projection.run(Duration::from_secs(1)).unwrap();
    assert_adapts(&mut projection, heavy(), 0);
}

#[test]
fn the_cores_follow_waves() {
    let mut projection = start(machine(), "auto");
    for (load, settles_ms) in [(paced(2.0), 5000), (heavy(), 0), (paced(0.5), 12_000)] {
        assert_adapts(&mut projection, load, settles_ms);
    }
}

#[test]
fn one_hot_key_gets_no_more_cores_than_help() {
    assert_adapts(&mut start(machine(), "auto"), Load { keys_count: 1, ..heavy() }, 6000);
}

#[test]
fn clients_without_pipelines_spread_too() {
    assert_adapts(&mut start(machine(), "auto"), Load { pipeline: 1, ..heavy() }, 0);
}

#[test]
fn under_a_quota_more_cores_than_cpus_are_given_up() {
    assert_adapts(&mut start(Machine { cpus: 3.0, ..machine() }, "auto"), heavy(), 10_000);
}

#[test]
fn no_core_becomes_active_without_room_for_it() {
    let mut projection = start(machine(), "auto");
    apply(&mut projection, heavy());
    let taken_bytes = (16 << 20) + cores_count() as u64 * (512 << 10);
    for (room_mib, most_count) in [(7, 1), (20, 3)] {
        projection.set_system_bytes(taken_bytes + (room_mib << 20));
        let active_cores =
            (0..15).map(|_| projection.run(Duration::from_millis(100)).map(|_| projection.layout().active_cores));
        let counts: Vec<usize> = active_cores.collect::<Result<_, _>>().unwrap();
        assert_eq!(counts.iter().max(), Some(&most_count), "{counts:?}");
    }
}

#[test]
fn a_core_that_waits_for_its_cpu_counts_as_saturated() {
    let mut projection = start_with(2, Machine { cpus: 0.4, ..machine() }, "auto");
    apply(&mut projection, heavy());
    let active_cores =
        (0..100).map(|_| projection.run(Duration::from_millis(100)).map(|_| projection.layout().active_cores));
    let counts: Vec<usize> = active_cores.collect::<Result<_, _>>().unwrap();
    assert!(counts.contains(&2) && counts.ends_with(&[1]), "{counts:?}");
}

#[test]
fn the_replica_of_a_projection_applies_and_acknowledges() {
    let pipeline =
        |number| Pipeline { replies_count: 2, bytes: format!("INCR key:{number}\r\nWAIT 1 0\r\n").into_bytes() };
    let pipelines: Vec<Pipeline> = (0..100).map(pipeline).collect();
    for (cores_count, directives) in [(1, ""), (8, "cluster-enabled yes\nappendonly yes")] {
        let options = Options { seed: 1, cores_count, directives, has_short_io: false, clock_reading_ns: 100 };
        let mut projection = Projection::new(Shard::with_replica(&options).unwrap(), machine(), 8).unwrap();
        let mut changes_counts = [0, 0];
        for senders_count in [8, 0] {
            projection.set_load(&pipelines, senders_count, Duration::ZERO);
            let figures = projection.run(MEASURED).unwrap();
            changes_counts[0] += figures.primary.changes_count;
            changes_counts[1] += figures.replica.unwrap().changes_count;
        }
        // Without acknowledgements, each client would write once.
        assert!(changes_counts[0] > 16 && changes_counts[0] == changes_counts[1], "{changes_counts:?}");
    }
}

/// The stream must neither be limited by the cores that the replica wakes, nor pause while the primary holds its writers.
#[test]
fn a_replica_with_64_cores_applies_large_writes_at_a_steady_rate() {
    let costs = Costs {
        receive_ns: 2205.0,
        send_ns: 7459.0,
        byte_ns: 0.062,
        system_call_ns: 1384.0,
        wake_ns: 8591.0,
        line_ns: 133.0,
        client_ns: 50_000.0,
    };
    let set = |number: usize| super::script::encode(&["SET", &format!("key:{number}"), &"v".repeat(1024)]);
    let pipeline = |first: usize| Pipeline { replies_count: 8, bytes: (first..first + 8).flat_map(set).collect() };
    let directives = "cluster-enabled yes";
    let options = Options { seed: 1, cores_count: 64, directives, has_short_io: false, clock_reading_ns: 1000 };
    let machine = Machine { costs, cpus: 64.0, ..machine() };
    let mut projection = Projection::new(Shard::with_replica(&options).unwrap(), machine, 512).unwrap();
    projection.set_load(&(0..8000).step_by(8).map(pipeline).collect::<Vec<_>>(), 512, Duration::ZERO);
    let counts = [(); 2].map(|()| projection.run(Duration::from_millis(10)).unwrap().replica.unwrap().changes_count);
    assert!(counts.iter().all(|count| *count > 30_000), "{counts:?}");
}
