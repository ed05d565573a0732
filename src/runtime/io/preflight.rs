//! Finds out whether io_uring can be used. Each failure is one line for the operator, with the remedy.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};

use nix::sys::prctl;
use nix::sys::resource::{RLIM_INFINITY, Resource, getrlimit, setrlimit};
use nix::unistd::getuid;

use super::ring;
use crate::runtime::process::forbidden;

/// The oldest kernel with multishot receive and `DEFER_TASKRUN`.
const KERNEL_FLOOR: (u32, u32) = (6, 1);
const FORBIDDEN: &str = "io_uring is forbidden here: allow io_uring_setup, io_uring_enter and io_uring_register in the \
                         container's seccomp profile, or set kernel.io_uring_disabled=0.";

/// Checks the kernel and the seccomp filter, and raises the limit that rings may be counted against. Must be called
/// before the first thread is started.
///
/// # Errors
/// One line: what is missing and how to mend it.
pub fn check() -> Result<(), String> {
    let system = nix::sys::utsname::uname().map_err(|error| format!("uname: {error}"))?;
    judge_kernel(&system.release().to_string_lossy())?;
    if forbidden::is_fatal(ring::make_empty_calls) {
        return Err(FORBIDDEN.to_owned());
    }
    raise_lockable_memory();
    Ok(())
}

/// `release` as uname tells it: `6.1.0-18-amd64`.
fn judge_kernel(release: &str) -> Result<(), String> {
    let mut numbers = release.split(|c: char| !c.is_ascii_digit()).map(|part| part.parse::<u32>().unwrap_or(0));
    let version = (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0));
    if version < KERNEL_FLOOR {
        return Err(format!(
            "Linux {release} is too old: io_uring needs {}.{} or newer here (DEFER_TASKRUN and multishot receive). Upgrade the kernel.",
            KERNEL_FLOOR.0, KERNEL_FLOOR.1
        ));
    }
    Ok(())
}

/// To all that is allowed: the rings of other processes count, too. Where raising it fails, the rings tell.
fn raise_lockable_memory() {
    let Ok((soft, hard)) = getrlimit(Resource::RLIMIT_MEMLOCK) else { return };
    if soft < hard {
        let _ = setrlimit(Resource::RLIMIT_MEMLOCK, hard, hard);
    }
}

/// Whether [`postpone_huge_pages`] has switched them off.
static ARE_HUGE_PAGES_POSTPONED: AtomicBool = AtomicBool::new(false);

/// Switches huge pages off until the configuration is known. Call it before the first allocation: reading the
/// configuration would otherwise leave 4 MB resident.
pub extern "C" fn postpone_huge_pages() {
    let has_switched = prctl::get_thp_disable() == Ok(false) && prctl::set_thp_disable(true).is_ok();
    ARE_HUGE_PAGES_POSTPONED.store(has_switched, Ordering::Relaxed);
}

/// `disable-thp yes`: the allocator asks for huge pages, and a core that grows then waits for the kernel to clear 2 MB at a time: 5 ms were
/// measured in a virtual machine that had to ask its host for them.
pub fn set_huge_pages(are_off: bool) {
    if (are_off || ARE_HUGE_PAGES_POSTPONED.load(Ordering::Relaxed))
        && let Err(error) = prctl::set_thp_disable(are_off)
    {
        tracing::warn!("Can't switch transparent huge pages: {error}");
    }
}

/// Why the kernel gives a core no ring, and how to mend it.
pub fn explain(error: &io::Error, cores_count: usize) -> String {
    match error.raw_os_error() {
        Some(libc::EPERM | libc::EACCES) => FORBIDDEN.to_owned(),
        Some(libc::ENOSYS) => "This kernel has no io_uring: use Linux 6.1 or newer built with CONFIG_IO_URING. A seccomp profile that forbids io_uring, such as Podman's, can give the same error.".to_owned(),
        Some(libc::EINVAL) => "This kernel's io_uring lacks a feature (SINGLE_ISSUER, DEFER_TASKRUN or provided buffer rings): use Linux 6.1 or newer.".to_owned(),
        Some(libc::ENOMEM) => {
            let needed = ring::rings_bytes(cores_count) / 1024;
            let limit = getrlimit(Resource::RLIMIT_MEMLOCK).map_or(0, |(_, hard)| hard);
            if limit == RLIM_INFINITY {
                return format!("Too little memory for io_uring: {needed} KiB are needed for {cores_count} core(s).");
            }
            format!(
                "Too little lockable memory for io_uring: {needed} KiB are needed for {cores_count} core(s). The limit is {} KiB for all processes of user {} together, those in other containers included. Raise it with 'ulimit -l', LimitMEMLOCK= of the service or --ulimit memlock of the container.",
                limit / 1024,
                getuid()
            )
        }
        _ => format!("io_uring could not be set up: {error}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kernels_from_6_1_on_will_do() {
        for release in ["6.1", "6.1.0-18-amd64", "6.10.3", "6.18.44-fc", "7.0.0", "10.2"] {
            assert_eq!(judge_kernel(release), Ok(()), "{release}");
        }
        for release in ["6.0.19", "5.15.0-91-generic", "2.6.78", "4.19", "6", "", "x"] {
            let line = judge_kernel(release).unwrap_err();
            assert!(line.starts_with(&format!("Linux {release} is too old: io_uring needs 6.1 ")), "{line}");
        }
    }

    #[test]
    fn what_the_kernel_refuses_is_one_line_with_the_way_to_mend_it() {
        for (error, mends) in [
            (libc::EPERM, "seccomp profile, or set kernel.io_uring_disabled=0"),
            (libc::EACCES, "seccomp profile"),
            (libc::ENOSYS, "CONFIG_IO_URING"),
            (libc::EINVAL, "use Linux 6.1 or newer"),
            (libc::ENOMEM, "memory for io_uring: 512 KiB are needed for 2 core(s)."),
            (libc::EMFILE, "Too many open files"),
        ] {
            let line = explain(&io::Error::from_raw_os_error(error), 2);
            assert!(line.contains(mends) && !line.contains('\n'), "{line}");
        }
    }
}
