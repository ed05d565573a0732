//! Tests that count instructions, with valgrind's callgrind. Unlike time, a count does not depend on what else the
//! machine does.
//!
//! A core enters its ring once per turn, through libc's `syscall`. Callgrind writes a file there. So each file has the
//! instructions of one turn: the time for which other clients would wait.

mod growth;
mod hops;
mod requests;
mod stalls;

use std::fs;
use std::process::Command;
use std::time::Duration;

use crate::support::{Client, Server, skip};

const FILE: &str = "counts";
/// Callgrind slows the server down some fifty times.
const LIMIT: Duration = Duration::from_secs(120);

/// Once a second, the tick reads the kernel's tables of memory. Their number and length depend on the machine.
const KERNEL_TABLES: &[&str] = &["AvailableMemory>::measure"];
/// Work that is due by the clock. The busier the machine, the more turns have some of it. None of these calls another.
const PERIODIC_WORK: &[&str] = &[
    "CoreServer>::tick",
    "CoreServer>::follow_backstop",
    "CoreClock>::reread",
    "features::bus::tick::*",
    "offset_marks::mark_lower_end*",
    "stall_log::log_stalls",
];

/// The command that counts all instructions outside of some functions. `left_out` has patterns for the ends of their names.
fn callgrind(left_out: &[&str], options: &[&str]) -> Vec<String> {
    // Valgrind runs one thread at a time. Without fair scheduling, the core starves the thread that writes files.
    let mut words = ["valgrind", "-q", "--tool=callgrind", "--vgdb=no", "--fair-sched=yes"].map(String::from).to_vec();
    words.extend(left_out.iter().map(|function| format!("--toggle-collect=*{function}")));
    // Without this option behind them, only those functions would be counted.
    words.push("--collect-atstart=yes".to_owned());
    words.push(format!("--callgrind-out-file={FILE}"));
    words.extend(options.iter().map(|option| (*option).to_owned()));
    words
}

/// A node with one core whose turns are counted, and a client of it.
struct Counted {
    server: Server,
    client: Client,
}

impl Counted {
    /// `None` if this machine has no valgrind.
    fn start(test: &str, args: &[&str]) -> Option<Counted> {
        Counted::start_without(KERNEL_TABLES, test, args)
    }

    /// Like [`Counted::start`], but the functions of `left_out` are not counted.
    fn start_without(left_out: &[&str], test: &str, args: &[&str]) -> Option<Counted> {
        if Command::new("valgrind").arg("--version").output().is_err() {
            skip(test, "valgrind is not installed");
            return None;
        }
        let tool = callgrind(left_out, &["--dump-before=syscall"]);
        let tool: Vec<&str> = tool.iter().map(String::as_str).collect();
        let args = [&["--cores", "1", "--hz", "1", "--slowlog-log-slower-than", "-1"], args].concat();
        // The memory of valgrind would count as waste.
        let args = [&["--active-defrag-ignore-bytes", "10gb"], &args[..]].concat();
        // Turns are told apart by the system call of io_uring, whichever backend the other tests use.
        let server = Server::slotcore_behind(&tool, &[&["--io-backend", "io_uring"], &args[..]].concat());
        let client = server.connect();
        client.set_read_timeout(LIMIT);
        Some(Counted { server, client })
    }

    /// The instructions of each turn while `work` runs, the largest first.
    fn turns(&mut self, work: impl FnOnce(&mut Client)) -> Vec<u64> {
        self.turns_calling(&[], work)
    }

    /// Like [`Counted::turns`], for the turns that call all of `functions`. Each is a part of a function's path.
    fn turns_calling(&mut self, functions: &[&str], work: impl FnOnce(&mut Client)) -> Vec<u64> {
        self.take_counts(functions);
        work(&mut self.client);
        let mut counts = self.take_counts(functions);
        counts.sort_unstable_by(|one, other| other.cmp(one));
        counts
    }

    /// The counts of the turns up to now that have called all of `functions`. The files of all turns are removed.
    fn take_counts(&mut self, functions: &[&str]) -> Vec<u64> {
        // The file of a turn is written before its replies leave.
        self.client.must("PING");
        let mut counts = Vec::new();
        for file in fs::read_dir(&self.server.dir).expect("the server's folder").flatten() {
            if file.file_name().to_string_lossy().starts_with(FILE) {
                // A file without its last line is of a later turn.
                let text = fs::read_to_string(file.path()).expect("a file of counts");
                if let Some(total) = text.lines().rev().find_map(|line| line.strip_prefix("totals: ")?.parse().ok()) {
                    counts.extend(functions.iter().all(|function| text.contains(function)).then_some::<u64>(total));
                    fs::remove_file(file.path()).expect("the file can be removed");
                }
            }
        }
        counts
    }
}

/// Sends the requests at once. None may fail.
fn all(client: &mut Client, lines: impl IntoIterator<Item = String>) {
    let lines: Vec<String> = lines.into_iter().collect();
    for (line, reply) in lines.iter().zip(client.pipeline(&lines)) {
        assert!(!reply.value.is_error(), "{line:.100}: {:?}", reply.value);
    }
}
