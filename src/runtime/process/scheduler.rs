//! What the kernel's scheduler tells in `/proc`: how many CPUs are idle, and how long a thread has waited for one.

use super::placement;
use crate::base::simulated;

/// How long the calling thread has been ready to run without a CPU, in nanoseconds. That includes the time in which a CPU
/// quota has stopped it. `None` if the kernel does not tell.
pub fn queued_ns() -> Option<u64> {
    if let Some(scheduler) = simulated::scheduler() {
        return Some(scheduler.queued_ns);
    }
    std::fs::read_to_string("/proc/thread-self/schedstat").ok()?.split(' ').nth(1)?.parse().ok()
}

/// The clock ticks of some CPUs since the machine started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Ticks {
    cpus_count: u32,
    all: u64,
    /// Includes the time of processes with a low priority, which would give way.
    idle: u64,
}

/// Measures from one call to the next.
#[derive(Default)]
pub struct IdleCpus {
    last: Option<Ticks>,
}

impl IdleCpus {
    /// Returns the mean number of idle CPUs since the last call, if both calls were `is_wanted` and the system tells.
    pub fn measure(&mut self, is_wanted: bool) -> Option<f64> {
        if let Some(scheduler) = simulated::scheduler() {
            return scheduler.idle_cpus.filter(|_| is_wanted);
        }
        let text = is_wanted.then(|| std::fs::read_to_string("/proc/stat").ok()).flatten();
        let now = text.map(|text| parse(&text, placement::may_use));
        let (before, now) = std::mem::replace(&mut self.last, now).zip(now)?;
        let all = now.all.checked_sub(before.all).filter(|all| *all > 0)?;
        Some(now.idle.saturating_sub(before.idle) as f64 / all as f64 * f64::from(now.cpus_count))
    }
}

/// Adds up the lines `cpuN user nice system idle iowait irq softirq steal ...` of the CPUs that count.
fn parse(text: &str, counts: impl Fn(usize) -> bool) -> Ticks {
    let mut sum = Ticks::default();
    for line in text.lines().filter_map(|line| line.strip_prefix("cpu")) {
        let Some((cpu, fields)) = line.split_once(' ') else { continue };
        let ticks: Vec<u64> = fields.split_whitespace().take(8).map_while(|field| field.parse().ok()).collect();
        if let (true, [_, nice, _, idle, waiting, ..]) = (cpu.parse().is_ok_and(&counts), &ticks[..]) {
            sum.cpus_count += 1;
            sum.all += ticks.iter().sum::<u64>();
            sum.idle += nice + idle + waiting;
        }
    }
    sum
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_lines_of_usable_cpus_count() {
        let text =
            "cpu  9 9 9 9 9 9 9 9 0 0\ncpu0 1 2 3 4 5 6 7 8 100 0\ncpu1 9 9 9 9 9 9 9 9 0 0\ncpu2 1 0\nintr 5 5\n";
        assert_eq!(parse(text, |cpu| cpu != 1), Ticks { cpus_count: 1, all: 36, idle: 11 });
    }
}
