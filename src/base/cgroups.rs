//! Finds the cgroups of the process (v1 and v2), and whether they limit its CPU time.

use std::fs;
use std::path::{Path, PathBuf};

/// Returns the text of a file.
pub(super) type Reader<'a> = &'a dyn Fn(&Path) -> Option<String>;

pub(super) fn read_text(path: &Path) -> Option<String> {
    fs::read(path).ok().map(String::from_utf8_lossy_owned)
}

/// The version of a hierarchy of cgroups, which decides the names of its files.
#[derive(Clone, Copy)]
pub(super) enum Version {
    V1,
    V2,
}

/// The folders of the process's cgroup and of those above it, in all hierarchies that may have this controller. `None`
/// without /proc.
pub(super) fn folders(read: Reader<'_>, controller: &str) -> Option<Vec<(PathBuf, Version)>> {
    let (groups, mounts) = (read("/proc/self/cgroup".as_ref())?, read("/proc/self/mountinfo".as_ref())?);
    Some(mounts.lines().filter_map(|mount| folders_of_mount(mount, &groups, controller)).flatten().collect())
}

/// Like [`folders`], if this line of mountinfo is such a hierarchy.
///
/// ```text
/// mountinfo   id parent device root mount-point options ... - type source super-options
/// cgroup      id:controllers:path
/// ```
fn folders_of_mount(mount: &str, groups: &str, controller: &str) -> Option<Vec<(PathBuf, Version)>> {
    let (place, kind) = mount.split_once(" - ")?;
    let has = |list: &str, name: &str| list.split(',').any(|item| item == name);
    let (version, listed_name) = match kind.split(' ').collect::<Vec<_>>()[..] {
        ["cgroup2", ..] => (Version::V2, ""),
        ["cgroup", _, options] if has(options, controller) => (Version::V1, controller),
        _ => return None,
    };
    let mut paths =
        place.split(' ').skip(3).map(|path| PathBuf::from(path.replace("\\040", " ").replace("\\134", "\\")));
    let (root, mount_point) = (paths.next()?, paths.next()?);
    let mut memberships = groups.lines().filter_map(|line| line.split_once(':')?.1.split_once(':'));
    let (_, group) = memberships.find(|(controllers, _)| has(controllers, listed_name))?;
    let levels = Path::new(group).strip_prefix(root).ok()?.ancestors();
    Some(levels.map(|level| (mount_point.join(level), version)).collect())
}

/// Whether the process's cgroup, or one above it, has a quota of CPU time. True if that cannot be known.
pub fn may_have_cpu_quota() -> bool {
    may_have_cpu_quota_with(&read_text)
}

fn may_have_cpu_quota_with(read: Reader<'_>) -> bool {
    let has_quota = |(folder, version): &(PathBuf, Version)| {
        let file = match version {
            Version::V1 => "cpu.cfs_quota_us",
            Version::V2 => "cpu.max",
        };
        // Without a quota, the first word is `-1` or `max`.
        read(&folder.join(file)).is_some_and(|text| text.starts_with(|first: char| first.is_ascii_digit()))
    };
    folders(read, "cpu").is_none_or(|all| all.iter().any(has_quota))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quota_counts_in_the_group_and_above_it_in_both_versions() {
        let v1 = ("3:cpu,cpuacct:/a/b", "31 24 0:27 / /cg ro - cgroup cgroup rw,cpu,cpuacct");
        let v2 = ("0::/a/b", "30 24 0:26 / /cg rw shared:4 - cgroup2 cgroup2 rw");
        for ((groups, mounts), file, text, expected) in [
            (v2, "/cg/a/b/cpu.max", "max 100000\n", false),
            (v2, "/cg/a/b/cpu.max", "50000 100000\n", true),
            (v2, "/cg/a/cpu.max", "200000 100000\n", true),
            (v2, "/cg/other/cpu.max", "50000 100000\n", false),
            (v1, "/cg/a/b/cpu.cfs_quota_us", "-1\n", false),
            (v1, "/cg/a/b/cpu.cfs_quota_us", "50000\n", true),
        ] {
            let files = [("/proc/self/cgroup", groups), ("/proc/self/mountinfo", mounts), (file, text)];
            let read = |path: &Path| {
                files.iter().find(|(name, _)| path == Path::new(name)).map(|(_, text)| (*text).to_owned())
            };
            assert_eq!(may_have_cpu_quota_with(&read), expected, "{file}: {text}");
        }
        assert!(may_have_cpu_quota_with(&|_| None));
    }
}
