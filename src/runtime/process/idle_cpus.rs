//! How many of the CPUs that this process may use are idle, from `/proc/stat`.

use super::placement;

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
