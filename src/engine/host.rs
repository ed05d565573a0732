//! What commands ask of the process and of the operating system, answered at once.
//!
//! The runtime implements it and core 0 has it, in its `Node`: a handler that changes a setting must know before it
//! replies whether the change took place. Everything here is rare; nothing is called for ordinary requests.

use std::io;

use crate::config::Config;

/// Memory of the process as the kernel counts it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ProcessMemory {
    /// Pages of the process in memory.
    pub resident_bytes: u64,
    /// Memory of the machine.
    pub system_bytes: u64,
    /// The limit of the process's cgroup, if it has one.
    pub container_limit_bytes: Option<u64>,
    /// Most bytes that all cores together had allocated, at the times when this was looked at.
    pub peak_allocated_bytes: u64,
}

/// CPU time in microseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CpuTime {
    pub user_us: u64,
    pub system_us: u64,
}

/// CPU time of whom.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CpuTimes {
    /// All threads.
    pub process: CpuTime,
    /// Children that have ended.
    pub children: CpuTime,
    /// Core 0's thread.
    pub first_core: CpuTime,
}

/// File calls for a thread that is no core. An error is a line for the log.
pub type AppendOnlyJob = Box<dyn FnOnce() -> Result<(), String> + Send>;

/// The process and the system under the node.
pub trait Host {
    fn memory(&self) -> ProcessMemory;

    fn cpu_times(&self) -> CpuTimes;

    /// Applies the level and the formats of the log, and whether it hides user data.
    fn configure_log(&self, config: &Config);

    /// Shows in `ps` what the settings say now.
    fn show_title(&self, config: &Config);

    /// Applies `oom-score-adj` for a node with this role. It costs nothing unless the result has changed.
    ///
    /// # Errors
    /// The system's reason.
    fn adjust_oom_score(&self, config: &Config, is_replica: bool) -> io::Result<()>;

    /// Makes `folder` the working directory.
    ///
    /// # Errors
    /// The system's reason.
    fn change_folder(&self, folder: &str) -> io::Result<()>;

    /// Returns the file calls that must precede a change of `appendonly` to its value in `config`. For `yes`, they check that
    /// the files can be written; this node must have none open. For `no`, they mark the files as incomplete.
    fn append_only_job(&self, config: &Config) -> AppendOnlyJob;

    /// Makes room for the descriptors of `maxclients`.
    ///
    /// # Errors
    /// How many clients there is room for.
    fn fit_open_files(&self, config: &Config) -> Result<(), u32>;

    /// Listens on the addresses and the port of `config` in place of those before. When that fails the node goes on
    /// listening where it did.
    ///
    /// # Errors
    /// A line for the log.
    fn listen(&self, config: &Config) -> Result<(), String>;
}
