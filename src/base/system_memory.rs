//! What Linux says about memory: its tables in /proc, and the limit and the usage of the process's cgroup (v1 and v2).

use std::fs;
use std::io::Read;
use std::path::PathBuf;

use nix::unistd::{SysconfVar, sysconf};

use super::cgroups::{self, Reader, Version, read_text};

/// `maxmemory` above this share of the container's limit leaves too little for buffers and fragmentation.
const MAXMEMORY_MAX_PERCENT: u64 = 80;
/// The share that warnings advise.
pub const MAXMEMORY_ADVISED_PERCENT: u64 = 70;
/// All cgroups of the process are read at least so often. In between, only the tightest one is.
const SURVEY_EVERY_MS: u64 = 1000;
/// cgroup v1 does not say how much of the kernel's memory is cache, such as the names of files. All is taken for cache but so much,
/// this fraction of the limit for page tables, and so much for the thread and the ring of each core.
const KERNEL_BYTES: u64 = 2 << 20;
const KERNEL_DIVISOR: u64 = 256;
const KERNEL_BYTES_PER_CORE: u64 = 160 << 10;

/// The number of KiB behind `name` in one of the kernel's tables, in bytes. `None` if it cannot be read.
pub fn kib_line(path: &str, name: &str) -> Option<u64> {
    kib_field(&fs::read_to_string(path).ok()?, name)
}

fn kib_field(table: &str, name: &str) -> Option<u64> {
    let value = table.lines().find_map(|line| line.strip_prefix(name))?;
    value.trim().trim_end_matches(" kB").parse::<u64>().ok()?.checked_mul(1024)
}

/// The size of the kernel's pages in bytes: 4 KiB on x86-64, and up to 64 KiB on ARM.
pub fn page_bytes() -> usize {
    sysconf(SysconfVar::PAGE_SIZE).ok().flatten().and_then(|bytes| usize::try_from(bytes).ok()).unwrap_or(4096)
}

/// The resident memory of this process, in bytes.
pub fn resident_bytes() -> Option<u64> {
    resident_and_mapped_bytes().map(|(resident_bytes, _)| resident_bytes)
}

/// The same without mapped files, which the kernel can drop.
pub fn anonymous_bytes() -> Option<u64> {
    resident_and_mapped_bytes().map(|(resident_bytes, mapped_bytes)| resident_bytes.saturating_sub(mapped_bytes))
}

/// This file takes a fifth of the time of `/proc/self/status`.
fn resident_and_mapped_bytes() -> Option<(u64, u64)> {
    let mut line = [0; 160];
    let length = fs::File::open("/proc/self/statm").ok()?.read(&mut line).ok()?;
    let fields = str::from_utf8(&line[..length]).ok()?.split(' ').skip(1);
    let mut sizes = fields.map(|pages_count| pages_count.parse::<u64>().ok()?.checked_mul(page_bytes() as u64));
    sizes.next()?.zip(sizes.next()?)
}

/// The physical memory of the machine, in bytes. The table comes first, because some containers show their limit there.
pub fn machine_bytes() -> Option<u64> {
    kib_line("/proc/meminfo", "MemTotal:").or_else(|| Some(nix::sys::sysinfo::sysinfo().ok()?.ram_total()))
}

/// The lowest limit of this process's cgroup and of those above it, in bytes. `None` unless it is below the machine's memory.
///
/// `memory.high` counts like `memory.max`: above it the kernel slows a process down until it hardly answers.
pub fn container_limit_bytes() -> Option<u64> {
    // Some runtimes show the limit as the memory of the machine.
    lowest_limit(&read_text).filter(|bytes| *bytes <= machine_bytes().unwrap_or(1 << 60))
}

/// The most memory that this process can have, in bytes: its container's limit, or else the machine's memory.
pub fn usable_bytes() -> Option<u64> {
    container_limit_bytes().or_else(machine_bytes)
}

/// Whether the kernel may kill or throttle a node before `maxmemory` (0 for none) stops its growth.
pub fn is_maxmemory_unsafe(maxmemory_bytes: u64, limit_bytes: u64) -> bool {
    maxmemory_bytes == 0
        || u128::from(maxmemory_bytes) * 100 > u128::from(limit_bytes) * u128::from(MAXMEMORY_MAX_PERCENT)
}

/// Measures how much memory this process can still get.
#[derive(Default)]
pub struct AvailableMemory {
    /// The text of /proc/self/cgroup, and the cgroups that it means. Finding them takes the table of mounts, which can be long.
    memberships: String,
    cgroups: Vec<Cgroup>,
    /// The last survey of all of them, if a cgroup had less left than the machine.
    tightest: Option<Tightest>,
    /// What the kernel keeps for the threads and rings of the process.
    threads_bytes: u64,
}

/// The cgroup that had the least memory left. For a second, it alone is read again.
#[derive(Clone, Copy)]
struct Tightest {
    index: usize,
    limit_bytes: u64,
    usable_bytes: u64,
    until_ms: u64,
}

/// One result of [`AvailableMemory::measure`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Measurement {
    /// The least that the machine, the process's cgroup or one above it has left. Page cache counts as free, and swap does not.
    pub available_bytes: u64,
    /// As [`usable_bytes`].
    pub usable_bytes: u64,
    /// As [`anonymous_bytes`].
    pub anonymous_bytes: u64,
}

impl AvailableMemory {
    /// For a node with so many cores.
    pub fn new(cores_count: usize) -> AvailableMemory {
        AvailableMemory { threads_bytes: KERNEL_BYTES_PER_CORE * cores_count as u64, ..AvailableMemory::default() }
    }

    /// `now_ms` is monotonic. `None` without /proc. The cost depends on the machine, so the tests that count instructions leave
    /// this function out, by its name.
    #[inline(never)]
    pub fn measure(&mut self, now_ms: u64) -> Option<Measurement> {
        let anonymous_bytes = anonymous_bytes()?;
        let (left_bytes, usable_bytes) = self.measure_with(&read_text, now_ms)?;
        // A cgroup may hide its usage, and on a host with many CPUs its figures lag.
        let available_bytes = left_bytes.min(usable_bytes.saturating_sub(anonymous_bytes));
        Some(Measurement { available_bytes, usable_bytes, anonymous_bytes })
    }

    /// The available and the usable bytes.
    fn measure_with(&mut self, read: Reader<'_>, now_ms: u64) -> Option<(u64, u64)> {
        if let Some(known) = self.tightest.take().filter(|known| now_ms < known.until_ms)
            && let Some((limit_bytes, left_bytes)) = self.cgroups[known.index].limit_and_rest(read, self.threads_bytes)
            && limit_bytes == known.limit_bytes
        {
            self.tightest = Some(known);
            return Some((left_bytes, known.usable_bytes));
        }
        let memberships = read("/proc/self/cgroup".as_ref()).unwrap_or_default();
        if memberships != self.memberships {
            self.cgroups = cgroups(read).unwrap_or_default();
            self.memberships = memberships;
        }
        let table = read("/proc/meminfo".as_ref())?;
        let machine_bytes = kib_field(&table, "MemTotal:")?;
        let mut available_bytes = kib_field(&table, "MemAvailable:").unwrap_or(machine_bytes);
        let (mut usable_bytes, mut tightest) = (machine_bytes, None);
        for (index, cgroup) in self.cgroups.iter().enumerate() {
            let limited = cgroup
                .limit_and_rest(read, self.threads_bytes)
                .filter(|(limit_bytes, _)| *limit_bytes <= machine_bytes);
            let Some((limit_bytes, left_bytes)) = limited else { continue };
            usable_bytes = usable_bytes.min(limit_bytes);
            if left_bytes <= available_bytes {
                available_bytes = left_bytes;
                tightest = Some((index, limit_bytes));
            }
        }
        self.tightest = tightest.map(|(index, limit_bytes)| Tightest {
            index,
            limit_bytes,
            usable_bytes,
            until_ms: now_ms + SURVEY_EVERY_MS,
        });
        Some((available_bytes, usable_bytes))
    }
}

/// The names that one version of cgroups uses.
struct CgroupNames {
    limits: &'static [&'static str],
    /// The line of memory.stat with the lowest limit of all parents, which a container cannot see otherwise.
    inherited_limit: Option<&'static str>,
    usage: &'static str,
    /// The file with the kernel's own memory, if memory.stat does not say how much of that is cache.
    kernel_usage: Option<&'static str>,
    /// The lines of memory.stat with what the kernel can drop. Files in tmpfs are in none of them.
    caches: &'static [&'static str],
}

const V1_NAMES: CgroupNames = CgroupNames {
    limits: &["memory.limit_in_bytes"],
    inherited_limit: Some("hierarchical_memory_limit"),
    usage: "memory.usage_in_bytes",
    kernel_usage: Some("memory.kmem.usage_in_bytes"),
    caches: &["total_active_file", "total_inactive_file"],
};
const V2_NAMES: CgroupNames = CgroupNames {
    limits: &["memory.max", "memory.high"],
    inherited_limit: None,
    usage: "memory.current",
    kernel_usage: None,
    caches: &["active_file", "inactive_file", "slab_reclaimable"],
};

/// The process's cgroup, or one above it.
struct Cgroup {
    folder: PathBuf,
    names: &'static CgroupNames,
}

impl Cgroup {
    fn number(&self, read: Reader<'_>, file: &str) -> Option<u64> {
        read(&self.folder.join(file))?.trim().parse().ok()
    }

    /// Its limit, and what all its processes leave of that. Page cache counts as free, and so does a usage that is hidden.
    fn limit_and_rest(&self, read: Reader<'_>, threads_bytes: u64) -> Option<(u64, u64)> {
        let own_bytes = self.names.limits.iter().filter_map(|file| self.number(read, file)).min();
        if own_bytes.is_none() && self.names.inherited_limit.is_none() {
            return None;
        }
        let table = read(&self.folder.join("memory.stat")).unwrap_or_default();
        let usage_bytes = self.number(read, self.names.usage).unwrap_or(0);
        let fields = || table.lines().filter_map(|line| line.split_once(' '));
        let inherited = fields().find(|(name, _)| Some(*name) == self.names.inherited_limit);
        let limit_bytes = own_bytes.into_iter().chain(inherited.and_then(|(_, bytes)| bytes.parse().ok())).min()?;
        let caches = fields().filter(|(name, _)| self.names.caches.contains(name));
        let used_bytes = caches.filter_map(|(_, bytes)| bytes.parse().ok()).fold(usage_bytes, u64::saturating_sub);
        let kernel_bytes = self.names.kernel_usage.and_then(|file| self.number(read, file)).unwrap_or(0);
        let slab_bytes = kernel_bytes.saturating_sub(KERNEL_BYTES + limit_bytes / KERNEL_DIVISOR + threads_bytes);
        Some((limit_bytes, limit_bytes.saturating_sub(used_bytes.saturating_sub(slab_bytes))))
    }
}

fn lowest_limit(read: Reader<'_>) -> Option<u64> {
    cgroups(read)?.iter().filter_map(|cgroup| Some(cgroup.limit_and_rest(read, 0)?.0)).min()
}

fn cgroups(read: Reader<'_>) -> Option<Vec<Cgroup>> {
    let cgroup = |(folder, version)| match version {
        Version::V1 => Cgroup { folder, names: &V1_NAMES },
        Version::V2 => Cgroup { folder, names: &V2_NAMES },
    };
    Some(cgroups::folders(read, "memory")?.into_iter().map(cgroup).collect())
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    const V2: &str = "24 1 0:5 / /proc rw - proc proc rw\n30 24 0:26 / /cg rw shared:4 - cgroup2 cgroup2 rw,nsdelegate";

    fn limit(groups: &str, mounts: &str, files: &[(&str, &str)]) -> Option<u64> {
        let all = [&[("/proc/self/cgroup", groups), ("/proc/self/mountinfo", mounts)], files].concat();
        lowest_limit(&|path| all.iter().find(|(name, _)| Path::new(name) == path).map(|(_, text)| format!("{text}\n")))
    }

    #[test]
    fn the_lowest_limit_of_the_group_and_its_parents_counts() {
        assert_eq!(limit("0::/", V2, &[("/cg/memory.max", "500")]), Some(500));
        assert_eq!(limit("0::/", V2, &[("/cg/memory.max", "max")]), None);
        let files = [("/cg/a/b/c/memory.max", "max"), ("/cg/a/b/memory.max", "900"), ("/cg/a/memory.max", "700")];
        assert_eq!(limit("0::/a/b/c", V2, &files), Some(700));
        assert_eq!(limit("0::/other", V2, &files), None);
    }

    #[test]
    fn memory_high_counts_like_memory_max() {
        let names = ["/cg/a/b/memory.max", "/cg/a/b/memory.high", "/cg/a/memory.max", "/cg/a/memory.high"];
        for (texts, expected) in [
            (["max", "max", "max", "max"], None),
            (["max", "500", "max", "max"], Some(500)),
            (["900", "500", "max", "max"], Some(500)),
            (["400", "500", "max", "max"], Some(400)),
            (["900", "800", "700", "600"], Some(600)),
            (["max", "800", "700", "max"], Some(700)),
        ] {
            let files: Vec<_> = names.into_iter().zip(texts).collect();
            assert_eq!(limit("0::/a/b", V2, &files), expected, "{files:?}");
        }
        assert_eq!(limit("0::/", V2, &[("/cg/memory.high", "500")]), Some(500));
    }

    #[test]
    fn a_container_with_cgroup_v1_sees_its_group_at_the_mount_point() {
        let mounts = "31 24 0:27 /docker/x /cg/cpu ro - cgroup cgroup rw,cpu\n32 24 0:28 /docker/x /cg/memory ro - cgroup cgroup rw,memory";
        let files = [("/cg/memory/memory.limit_in_bytes", "300")];
        assert_eq!(limit("5:cpu,cpuacct:/y\n4:memory:/docker/x\n0::/", mounts, &files), Some(300));
        let below_pod = [files[0], ("/cg/memory/memory.stat", "rss 1\nhierarchical_memory_limit 200")];
        assert_eq!(limit("4:memory:/docker/x", mounts, &below_pod), Some(200));
    }

    fn available(gauge: &mut AvailableMemory, groups: &str, mounts: &str, files: &[(&str, &str)]) -> Option<u64> {
        let table = "MemTotal:  100 kB\nMemFree:  1 kB\nMemAvailable:  50 kB";
        let own = [("/proc/self/cgroup", groups), ("/proc/self/mountinfo", mounts), ("/proc/meminfo", table)];
        let all = [&own, files].concat();
        let read = |path: &Path| all.iter().find(|(name, _)| Path::new(name) == path).map(|(_, it)| (*it).to_owned());
        gauge.tightest = None;
        let (available_bytes, usable_bytes) = gauge.measure_with(&read, 0)?;
        assert_eq!(usable_bytes, lowest_limit(&read).unwrap_or(u64::MAX).min(100 << 10));
        Some(available_bytes)
    }

    #[test]
    fn the_least_that_the_machine_or_a_cgroup_has_left_is_available() {
        let files = [
            ("/cg/pod/memory.max", "9000"),
            ("/cg/pod/memory.current", "8900"),
            ("/cg/pod/memory.stat", "file 3000\nshmem 1000\nactive_file 500\ninactive_file 1500"),
            ("/cg/pod/node/memory.max", "8000"),
            ("/cg/pod/node/memory.current", "1000"),
            ("/cg/pod/node/memory.stat", ""),
            ("/cg/large/memory.max", "90000"),
            ("/cg/large/memory.current", "0"),
            ("/cg/large/memory.stat", ""),
            ("/cg/hidden/memory.max", "9000"),
        ];
        let gauge = &mut AvailableMemory::default();
        for (groups, bytes) in
            [("0::/pod/node", 2100), ("0::/large", 50 << 10), ("0::/", 50 << 10), ("0::/hidden", 9000)]
        {
            assert_eq!(available(gauge, groups, V2, &files), Some(bytes), "{groups}");
        }
        let mounts = "32 24 0:28 / /cg ro - cgroup cgroup rw,memory";
        let files = [
            ("/cg/memory.limit_in_bytes", "9000"),
            ("/cg/memory.usage_in_bytes", "9000"),
            ("/cg/memory.stat", "inactive_file 1\ntotal_inactive_file 300\ntotal_active_file 400"),
        ];
        assert_eq!(available(gauge, "4:memory:/", mounts, &files), Some(700));
    }

    #[test]
    fn the_tightest_cgroup_alone_is_read_again_for_a_second_or_until_its_limit_changes() {
        let gauge = &mut AvailableMemory::default();
        let measurements = [(0, "9000", "1000", "0"), (1, "9000", "2000", "19000"), (2, "8000", "2000", "19000")];
        let later = [(3, "8000", "2000", "18000"), (4, "8000", "7500", "18000"), (1002, "8000", "7500", "18000")];
        let found = [measurements, later].concat().into_iter().map(|(now_ms, limit, own_usage, pod_usage)| {
            let files = [
                ("/proc/self/cgroup", "0::/pod/node"),
                ("/proc/self/mountinfo", V2),
                ("/proc/meminfo", "MemTotal:  100 kB\nMemAvailable:  50 kB"),
                ("/cg/pod/memory.max", "20000"),
                ("/cg/pod/memory.current", pod_usage),
                ("/cg/pod/node/memory.max", limit),
                ("/cg/pod/node/memory.current", own_usage),
            ];
            let read = |path: &Path| files.iter().find(|(name, _)| Path::new(name) == path).map(|it| it.1.to_owned());
            gauge.measure_with(&read, now_ms).unwrap().0
        });
        assert_eq!(found.collect::<Vec<_>>(), [8000, 7000, 1000, 2000, 2000, 500]);
    }

    #[test]
    fn on_cgroup_v1_the_kernel_s_memory_is_cache_beyond_what_a_node_needs() {
        let cgroup = Cgroup { folder: PathBuf::new(), names: &V1_NAMES };
        let left_mib = |kernel_mib: u64| {
            let files = [
                ("memory.limit_in_bytes", 256),
                ("memory.usage_in_bytes", 250),
                ("memory.kmem.usage_in_bytes", kernel_mib),
            ];
            let read =
                |path: &Path| files.iter().find(|(name, _)| Path::new(name) == path).map(|it| (it.1 << 20).to_string());
            cgroup.limit_and_rest(&read, 1 << 20).unwrap().1 >> 20
        };
        assert_eq!([2, 4, 54].map(left_mib), [6, 6, 56]);
    }

    #[test]
    fn a_hidden_limit_counts_against_the_usage_of_the_highest_visible_cgroup() {
        let mounts = "32 24 0:28 /pod/box /cg ro - cgroup cgroup rw,memory";
        let files = [
            ("/cg/memory.usage_in_bytes", "8000"),
            ("/cg/memory.stat", "hierarchical_memory_limit 9000"),
            ("/cg/node/memory.usage_in_bytes", "1000"),
            ("/cg/node/memory.stat", "hierarchical_memory_limit 9000"),
        ];
        assert_eq!(available(&mut AvailableMemory::default(), "4:memory:/pod/box/node", mounts, &files), Some(1000));
    }

    #[test]
    fn maxmemory_must_be_set_and_leave_a_fifth() {
        assert_eq!(
            [0, 1, 800, 801, u64::MAX].map(|bytes| is_maxmemory_unsafe(bytes, 1000)),
            [true, false, false, true, true]
        );
    }

    #[test]
    fn the_kernel_s_tables_are_read() {
        assert!(kib_line("/proc/self/status", "VmRSS:").unwrap_or(0) > 1 << 20);
        assert!(kib_line("/proc/meminfo", "MemTotal:").unwrap_or(0) > 1 << 24);
        assert_eq!(kib_line("/proc/self/status", "Nothing:").unwrap_or(0), 0);
        assert_eq!(kib_line("/proc/nothing", "VmRSS:").unwrap_or(0), 0);
    }
}
