//! The process and the system under the node, for core 0's commands.

use std::cell::{Cell, RefCell};
use std::io;
use std::rc::Rc;
use std::sync::Arc;

use nix::sys::resource::{Usage, UsageWho, getrusage};
use nix::sys::time::TimeVal;

use crate::base::clock::monotonic_us;
use crate::base::system_memory;
use crate::config::Config;
use crate::engine::host::{AppendOnlyJob, CpuTime, CpuTimes, Host, ProcessMemory};
use crate::runtime::cores::census::Census;
use crate::runtime::features::aof::Folder;
use crate::runtime::features::aof::marker::{Gap, Marker};
use crate::runtime::net::acceptor::Acceptor;
use crate::runtime::process;
use crate::runtime::process::log;
use crate::runtime::process::oom_score::OomScore;
use crate::runtime::process::open_files;

/// A container or a machine can be resized, but reading their sizes takes several files.
const SIZES_KEPT_US: u64 = 5_000_000;
/// Reading the resident size takes three system calls. Redis reads it only `hz` times a second.
const RESIDENT_KEPT_US: u64 = 1000;

/// This process.
pub struct Process {
    census: Arc<Census>,
    acceptor: Rc<RefCell<dyn Acceptor>>,
    /// The limit of the container, the memory of the machine, and when both are read again, in monotonic microseconds.
    sizes: Cell<(Option<u64>, u64, u64)>,
    /// The resident bytes, and when they are read again, in monotonic microseconds.
    resident: Cell<(u64, u64)>,
    oom_score: OomScore,
}

impl Process {
    pub fn new(census: Arc<Census>, acceptor: Rc<RefCell<dyn Acceptor>>) -> Process {
        Process { census, acceptor, sizes: Cell::default(), resident: Cell::default(), oom_score: OomScore::default() }
    }
}

impl Host for Process {
    fn memory(&self) -> ProcessMemory {
        let now_us = monotonic_us();
        if now_us >= self.sizes.get().2 {
            let machine_bytes = system_memory::machine_bytes().unwrap_or(0);
            self.sizes.set((system_memory::container_limit_bytes(), machine_bytes, now_us + SIZES_KEPT_US));
        }
        if now_us >= self.resident.get().1 {
            self.resident.set((system_memory::resident_bytes().unwrap_or(0), now_us + RESIDENT_KEPT_US));
        }
        let (container_limit_bytes, system_bytes, _) = self.sizes.get();
        ProcessMemory {
            container_limit_bytes,
            resident_bytes: self.resident.get().0,
            system_bytes,
            peak_allocated_bytes: self.census.ledger.allocated_peak_bytes(),
        }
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

    fn adjust_oom_score(&self, config: &Config, is_replica: bool) -> io::Result<()> {
        self.oom_score.apply(config, is_replica)
    }

    fn change_folder(&self, folder: &str) -> io::Result<()> {
        std::env::set_current_dir(folder)
    }

    fn append_only_job(&self, config: &Config) -> AppendOnlyJob {
        let config = config.clone();
        Box::new(move || {
            if config.appendonly {
                return Folder::probe(&config);
            }
            Marker::of(&config).iter_mut().for_each(|marker| marker.set(Gap::LastWrites));
            Ok(())
        })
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
}

fn cpu_time(who: UsageWho) -> CpuTime {
    let micros = |time: TimeVal| time.tv_sec().max(0).unsigned_abs() * 1_000_000 + time.tv_usec().max(0).unsigned_abs();
    let usage = |usage: Usage| CpuTime { user_us: micros(usage.user_time()), system_us: micros(usage.system_time()) };
    getrusage(who).map_or_else(|_| CpuTime::default(), usage)
}
