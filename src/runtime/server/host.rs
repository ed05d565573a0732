//! The process and the system under the node, for core 0's commands.

use std::cell::{Cell, RefCell};
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

use nix::sys::resource::{Usage, UsageWho, getrusage};
use nix::sys::time::TimeVal;

use crate::base::clock::monotonic_us;
use crate::base::folder;
use crate::base::system_memory::{self, kib_line};
use crate::config::Config;
use crate::engine::host::{CpuTime, CpuTimes, Host, ProcessMemory};
use crate::runtime::cores::census::Census;
use crate::runtime::features::aof::Folder;
use crate::runtime::net::acceptor::Acceptor;
use crate::runtime::process;
use crate::runtime::process::log;
use crate::runtime::process::open_files;

/// A container or a machine can be resized, but reading their sizes takes several files.
const SIZES_KEPT_US: u64 = 5_000_000;

/// This process.
pub struct Process {
    census: Arc<Census>,
    acceptor: Rc<RefCell<dyn Acceptor>>,
    /// The limit of the container, the memory of the machine, and when both are read again, in monotonic microseconds.
    sizes: Cell<(Option<u64>, u64, u64)>,
}

impl Process {
    pub fn new(census: Arc<Census>, acceptor: Rc<RefCell<dyn Acceptor>>) -> Process {
        Process { census, acceptor, sizes: Cell::default() }
    }
}

impl Host for Process {
    fn memory(&self) -> ProcessMemory {
        let now_us = monotonic_us();
        if now_us >= self.sizes.get().2 {
            let machine_bytes = system_memory::machine_bytes().unwrap_or(0);
            self.sizes.set((system_memory::container_limit_bytes(), machine_bytes, now_us + SIZES_KEPT_US));
        }
        let (container_limit_bytes, system_bytes, _) = self.sizes.get();
        ProcessMemory {
            container_limit_bytes,
            resident_bytes: system_memory::resident_bytes().unwrap_or(0),
            system_bytes,
            peak_allocated_bytes: self.census.ledger.allocated_peak_bytes(),
        }
    }

    fn huge_pages_bytes(&self) -> u64 {
        kib_line("/proc/self/smaps_rollup", "AnonHugePages:").unwrap_or(0)
    }

    fn cpu_times(&self) -> CpuTimes {
        CpuTimes {
            process: cpu_time(UsageWho::RUSAGE_SELF),
            children: cpu_time(UsageWho::RUSAGE_CHILDREN),
            first_core: cpu_time(UsageWho::RUSAGE_THREAD),
        }
    }

    fn configure_log(&self, config: &Config) {
        log::configure(config);
    }

    fn show_title(&self, config: &Config) {
        if let Err(error) = process::show_title(config, "") {
            tracing::warn!("Can't change the title of the process: {error}");
        }
    }

    fn change_folder(&self, folder: &str) -> io::Result<()> {
        std::env::set_current_dir(folder)
    }

    fn try_append_folder(&self, config: &Config) -> Result<(), String> {
        Folder::open(config).map(|_| ())
    }

    fn fit_open_files(&self, config: &Config) -> Result<(), u32> {
        match open_files::fit(config, self.census.cores_count()) {
            Ok(fitting) if fitting >= config.maxclients => Ok(()),
            Ok(fitting) => Err(fitting),
            Err(_) => Err(0),
        }
    }

    fn listen(&self, config: &Config) -> Result<(), String> {
        self.acceptor.borrow_mut().reopen_tcp(config, self.census.cores_count())
    }

    fn read_file(&self, path: &str) -> io::Result<Vec<u8>> {
        match fs::read(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            result => result,
        }
    }

    fn replace_file(&self, path: &str, content: &[u8]) -> io::Result<()> {
        let path = Path::new(path);
        let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
        let mut name = path.file_name().unwrap_or_default().to_owned();
        name.push(format!(".{}.tmp", std::process::id()));
        let temporary = folder.join(name);
        let written = write_through(&temporary, path, content).and_then(|()| fs::rename(&temporary, path));
        if written.is_err() {
            let _ = fs::remove_file(&temporary);
        }
        written?;
        folder::sync(folder)
    }
}

/// Writes a new file to the disk, with the permissions of the one that it will replace. At no time can more users read it than can read
/// that one: it may have passwords.
fn write_through(path: &Path, like: &Path, content: &[u8]) -> io::Result<()> {
    // One that a node which was killed has left behind has permissions of its own.
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let old = fs::metadata(like).ok();
    let mode = if old.is_some() { 0o600 } else { 0o644 };
    let mut file = File::options().write(true).create_new(true).mode(mode).open(path)?;
    file.write_all(content)?;
    if let Some(old) = old {
        file.set_permissions(old.permissions())?;
    }
    file.sync_all()
}

fn cpu_time(who: UsageWho) -> CpuTime {
    let micros = |time: TimeVal| time.tv_sec().max(0).unsigned_abs() * 1_000_000 + time.tv_usec().max(0).unsigned_abs();
    let usage = |usage: Usage| CpuTime { user_us: micros(usage.user_time()), system_us: micros(usage.system_time()) };
    getrusage(who).map_or_else(|_| CpuTime::default(), usage)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kernel_s_tables_are_read() {
        assert!(kib_line("/proc/self/status", "VmRSS:").unwrap_or(0) > 1 << 20);
        assert!(kib_line("/proc/meminfo", "MemTotal:").unwrap_or(0) > 1 << 24);
        assert_eq!(kib_line("/proc/self/status", "Nothing:").unwrap_or(0), 0);
        assert_eq!(kib_line("/proc/nothing", "VmRSS:").unwrap_or(0), 0);
    }

    #[test]
    fn a_file_that_is_replaced_is_written_where_nobody_else_can_read() {
        use std::io::Read;
        use std::os::unix::fs::PermissionsExt;
        let folder = std::env::temp_dir().join(format!("slotcore-replace-{}", std::process::id()));
        fs::create_dir_all(&folder).unwrap();
        let (old, new) = (folder.join("node.conf"), folder.join("node.conf.tmp"));
        fs::write(&old, "old").unwrap();
        fs::set_permissions(&old, fs::Permissions::from_mode(0o600)).unwrap();
        // Left behind by a node that was killed, and open in another process.
        fs::write(&new, "").unwrap();
        let mut reader = File::open(&new).unwrap();
        write_through(&new, &old, b"requirepass secret").unwrap();
        let mut seen = String::new();
        reader.read_to_string(&mut seen).unwrap();
        let mode = fs::metadata(&new).unwrap().permissions().mode();
        assert_eq!((seen.as_str(), mode & 0o777), ("", 0o600));
        fs::remove_dir_all(&folder).unwrap();
    }
}
