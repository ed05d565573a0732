//! Projects one load on one layout (`slotcore::runtime::simulation::projection`). `tools/bench --only projection` runs it.
//!
//! ```text
//! projection costs                 prints the measured costs as NAME=NANOSECONDS
//! projection NAME=VALUE...         prints the figures of one run in the same form
//! ```
//!
//! The names of a run are those of the costs, and: `data` and `load` (files as `tools/benchmark/load.rs` reads them), `cores`,
//! `cpus`, `clients`, `warm_up_us`, `time_us`, `replica` (0 or 1), and `directives` (lines of redis.conf).
//! The figure `applied` is the replica's changes of keys, divided by the primary's.

mod costs;

use std::collections::HashMap;
use std::error::Error;
use std::time::Duration;

use slotcore::runtime::process::allocator::CountingAllocator;
use slotcore::runtime::simulation::Options;
use slotcore::runtime::simulation::projection::{Costs, Machine, Pipeline, Projection, Shard};

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

fn read_pipelines(path: &str) -> Result<Vec<Pipeline>> {
    let (file, mut pipelines) = (std::fs::read(path)?, Vec::new());
    let mut rest = &file[..];
    while let Some((&[a, b, c, d, e, f, g, h], behind)) = rest.split_first_chunk() {
        let (count, length) = (u32::from_le_bytes([a, b, c, d]), u32::from_le_bytes([e, f, g, h]));
        let (bytes, behind) = behind.split_at_checked(length as usize).ok_or("the file is cut off")?;
        pipelines.push(Pipeline { replies_count: count as usize, bytes: bytes.to_vec() });
        rest = behind;
    }
    Ok(pipelines)
}

/// Prints the CPUs that a node has used, and the shares of its busiest core and of core 0.
fn print_load(prefix: &str, shares: &[f64]) {
    let cpus: f64 = shares.iter().sum();
    let busiest = shares.iter().copied().fold(0.0, f64::max);
    println!("{prefix}cpus={cpus:.3} {prefix}busiest={busiest:.3} {prefix}core_0={:.3}", shares[0]);
}

fn project(settings: &HashMap<String, String>) -> Result<()> {
    let text = |name: &str| settings.get(name).ok_or_else(|| format!("{name}=... is missing"));
    let number = |name: &str| -> Result<f64> { Ok(text(name)?.parse()?) };
    let costs = Costs {
        receive_ns: number("receive_ns")?,
        send_ns: number("send_ns")?,
        byte_ns: number("byte_ns")?,
        system_call_ns: number("system_call_ns")?,
        wake_ns: number("wake_ns")?,
        line_ns: number("line_ns")?,
        client_ns: number("client_ns")?,
    };
    let directives = format!("auto-aof-rewrite-min-size 100gb\n{}", text("directives")?);
    let (cores_count, clients_count) = (number("cores")? as usize, number("clients")? as usize);
    let options = Options { seed: 1, cores_count, directives: &directives, has_short_io: false, clock_reading_ns: 1 };
    let mut shard = if number("replica")? > 0.0 { Shard::with_replica(&options) } else { Shard::alone(&options) }?;
    shard.fill(&read_pipelines(text("data")?)?)?;
    let machine = Machine { costs, is_measured: true, cpus: number("cpus")?, noise: 0.0 };
    let mut projection = Projection::new(shard, machine, clients_count)?;
    projection.set_load(&read_pipelines(text("load")?)?, clients_count, Duration::ZERO);
    projection.run(Duration::from_micros(number("warm_up_us")? as u64))?;
    let figures = projection.run(Duration::from_micros(number("time_us")? as u64))?;
    let latency_ns = |percent: usize| figures.latencies_ns.get(figures.latencies_ns.len() * percent / 100);
    let (median_ns, p99_ns) = latency_ns(50).zip(latency_ns(99)).ok_or("no pipeline was answered")?;
    println!("requests_per_s={:.0} median_ns={median_ns} p99_ns={p99_ns}", figures.requests_per_s);
    println!("active_cores={}", projection.layout().active_cores);
    print_load("", &figures.primary.cpu_shares);
    if let Some(replica) = figures.replica {
        print_load("replica_", &replica.cpu_shares);
        println!("applied={:.3}", replica.changes_count.max(1) as f64 / figures.primary.changes_count.max(1) as f64);
    }
    Ok(())
}

fn main() -> Result<()> {
    // As in a node with default settings.
    slotcore::runtime::postpone_huge_pages();
    slotcore::runtime::process::pages::configure();
    if std::env::args().nth(1).as_deref() == Some("costs") {
        let Costs { receive_ns, send_ns, byte_ns, system_call_ns, wake_ns, line_ns, client_ns } = costs::measure()?;
        println!(
            "receive_ns={receive_ns:.0} send_ns={send_ns:.0} byte_ns={byte_ns:.3} system_call_ns={system_call_ns:.0} \
             wake_ns={wake_ns:.0} line_ns={line_ns:.0} client_ns={client_ns:.0}"
        );
        return Ok(());
    }
    let setting = |argument: String| argument.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned()));
    project(&std::env::args().skip(1).filter_map(setting).collect())
}
