//! The CPUs that the cores' threads are pinned to (`server-cpulist`). The list is read before there are threads.

use std::collections::BTreeSet;
use std::fs;
use std::sync::OnceLock;
use std::thread::{self, Thread};
use std::time::Duration;

use nix::sched::{CpuSet, sched_getaffinity, sched_setaffinity};
use nix::unistd::{Pid, SysconfVar, sysconf};

use super::{forbidden, threads};
use crate::base::cgroups::may_have_cpu_quota;

/// The calling thread, as the system calls name it.
const CALLING: Pid = Pid::from_raw(0);

/// The CPUs that the process was started with. Set only when a core is pinned.
static PROCESS_CPUS: OnceLock<CpuSet> = OnceLock::new();
/// The CPUs that the cores run on, if that is known.
static CORES_CPUS: OnceLock<CpuSet> = OnceLock::new();
static ALLOWS_POLLING: OnceLock<bool> = OnceLock::new();

/// The CPUs of `server-cpulist` that this process may use, in the order of the list. Empty for no pinning.
///
/// # Errors
/// One line: the text is no list of CPUs.
pub fn cpus(list: &str) -> Result<Vec<usize>, String> {
    let named = read_list(list)?;
    if named.is_empty() {
        return Ok(named);
    }
    if !forbidden::is_allowed(pin_to_same) {
        tracing::warn!(
            "'server-cpulist' has no effect: a filter of system calls forbids it here. Set CPUAffinity= of the service instead."
        );
        return Ok(Vec::new());
    }
    let usable = usable(&named);
    if usable.is_empty() {
        tracing::warn!("'server-cpulist' has no effect: this process may use none of the CPUs {list}.");
    }
    Ok(usable)
}

/// How many cores can run at the same time, if they are pinned to `cpus` (empty: not pinned). At least 1.
pub fn usable_cpus_count(cpus: &[usize]) -> usize {
    // This also obeys the CPU quota of a container.
    let available = std::thread::available_parallelism().map_or(1, usize::from);
    if cpus.is_empty() { available } else { available.min(BTreeSet::from_iter(cpus).len()) }
}

/// Whether the machine has CPUs for clients beside a core that polls, and the process has no quota that polling would use up.
/// The calling thread must not be pinned.
fn has_cpus_to_spare() -> bool {
    let count = |set: CpuSet| (0..CpuSet::count()).filter(|cpu| set.is_set(*cpu) == Ok(true)).count();
    match sched_getaffinity(CALLING).map(count) {
        // The count of usable CPUs is 1 under any quota.
        Ok(1) => sysconf(SysconfVar::_NPROCESSORS_ONLN).is_ok_and(|online| online > Some(1)) && !may_have_cpu_quota(),
        Ok(count) => usable_cpus_count(&[]) >= count,
        Err(_) => false,
    }
}

/// Whether the cores may poll for work. False before [`note_cores_cpus`].
pub fn allows_polling() -> bool {
    ALLOWS_POLLING.get() == Some(&true)
}

/// Notes which CPUs the cores will run on: `cpus`, or those of the calling thread if that is empty.
pub fn note_cores_cpus(cpus: &[usize]) {
    ALLOWS_POLLING.get_or_init(has_cpus_to_spare);
    let mut set = CpuSet::new();
    cpus.iter().for_each(|cpu| _ = set.set(*cpu));
    if let Some(set) = if cpus.is_empty() { sched_getaffinity(CALLING).ok() } else { Some(set) } {
        CORES_CPUS.get_or_init(|| set);
    }
}

/// Whether a core may run on this CPU.
pub fn may_use(cpu: usize) -> bool {
    CORES_CPUS.get().is_none_or(|set| set.is_set(cpu) == Ok(true))
}

/// Keeps the calling thread on one CPU.
///
/// # Errors
/// The process may not use this CPU.
pub fn pin_to(cpu: usize) -> nix::Result<()> {
    let before = sched_getaffinity(CALLING)?;
    PROCESS_CPUS.get_or_init(|| before);
    let mut set = CpuSet::new();
    set.set(cpu)?;
    sched_setaffinity(CALLING, &set)
}

/// Lets the calling thread use all CPUs that the process was started with. Makes no system call unless cores are
/// pinned, because a filter may forbid that call.
pub fn unpin() {
    if let Some(cpus) = PROCESS_CPUS.get()
        && let Err(error) = sched_setaffinity(CALLING, cpus)
    {
        tracing::warn!("A background thread stays on the CPU of its core: {}", error.desc());
    }
}

/// Lets the kernel's threads for the file operations of rings use all CPUs of the process, within a second. Call this when
/// such an operation has ended. Does nothing unless cores are pinned.
///
/// Such a thread inherits its core's CPU. On current kernels, `IORING_REGISTER_IOWQ_AFF` cannot widen that.
#[inline]
pub fn unpin_ring_threads() {
    static FINDER: OnceLock<Option<Thread>> = OnceLock::new();
    let Some(cpus) = PROCESS_CPUS.get() else { return };
    let start = || {
        let started = threads::spawn("placement", || keep_ring_threads_on(cpus));
        let warn =
            |error: &_| tracing::warn!("The threads for append-only files stay on the CPUs of their cores: {error}");
        started.inspect_err(warn).ok().map(|handle| handle.thread().clone())
    };
    FINDER.get_or_init(start).iter().for_each(Thread::unpark);
}

/// Looks for the threads of rings each time that the calling thread is unparked, but at most once a second.
fn keep_ring_threads_on(cpus: &CpuSet) {
    loop {
        thread::park();
        for task in fs::read_dir("/proc/self/task").into_iter().flatten().flatten() {
            if fs::read(task.path().join("comm")).is_ok_and(|name| name.starts_with(b"iou-wrk"))
                && let Ok(id) = task.file_name().to_string_lossy().parse()
            {
                // The thread may have ended, and old kernels refuse this.
                _ = sched_setaffinity(Pid::from_raw(id), cpus);
            }
        }
        thread::sleep(Duration::from_secs(1));
    }
}

/// `0-3`, `0,2`, `0-6:2` as in Redis. CPUs beyond the last that the system can number are left out.
fn read_list(list: &str) -> Result<Vec<usize>, String> {
    let mut cpus = Vec::new();
    for part in list.split(',').map(str::trim).filter(|part| !part.is_empty()) {
        let (range, step) = part.split_once(':').unwrap_or((part, "1"));
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        let number = |text: &str| {
            text.trim().parse::<usize>().map_err(|_| format!("server-cpulist: '{part}' is no list of CPUs"))
        };
        let (first, last, step) = (number(first)?, number(last)?, number(step)?.max(1));
        cpus.extend((first..=last.min(CpuSet::count() - 1)).step_by(step));
    }
    Ok(cpus)
}

/// Those that exist and that the container allows. The kernel tells: of the CPUs that a thread asks for, it gets these.
fn usable(named: &[usize]) -> Vec<usize> {
    let Ok(before) = sched_getaffinity(CALLING) else { return Vec::new() };
    let mut wanted = CpuSet::new();
    named.iter().for_each(|cpu| _ = wanted.set(*cpu));
    let given = sched_setaffinity(CALLING, &wanted).and_then(|()| sched_getaffinity(CALLING));
    // These CPUs were the thread's until now.
    let _ = sched_setaffinity(CALLING, &before);
    let is_given = |cpu: &usize| given.is_ok_and(|given| given.is_set(*cpu) == Ok(true));
    named.iter().copied().filter(is_given).collect()
}

/// Asks for the CPUs that the calling thread has.
fn pin_to_same() -> nix::Result<()> {
    sched_getaffinity(CALLING).and_then(|set| sched_setaffinity(CALLING, &set))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_has_numbers_ranges_and_steps() {
        assert_eq!(read_list("0-3, 8,10-14:2").unwrap(), [0, 1, 2, 3, 8, 10, 12, 14]);
        assert!(read_list("").unwrap().is_empty());
        assert_eq!(read_list("1-99999999999").unwrap().len(), CpuSet::count() - 1);
        for wrong in ["x", "1-", "1:x", "-1"] {
            assert_eq!(read_list(wrong).unwrap_err(), format!("server-cpulist: '{wrong}' is no list of CPUs"));
        }
    }

    #[test]
    fn each_cpu_of_the_list_counts_once() {
        let available = usable_cpus_count(&[]);
        assert_eq!(usable_cpus_count(&[3, 3]), 1);
        assert_eq!(usable_cpus_count(&[0, 1, 0]), available.min(2));
    }

    #[test]
    fn cpus_that_this_machine_lacks_are_left_out() {
        let before = sched_getaffinity(CALLING).unwrap();
        let own = (0..CpuSet::count()).find(|cpu| before.is_set(*cpu) == Ok(true)).unwrap();
        let last = CpuSet::count() - 1;
        assert_eq!(usable(&[last, own, last]), [own]);
        assert!(usable(&[last]).is_empty());
        assert_eq!(sched_getaffinity(CALLING).unwrap(), before);
    }
}
