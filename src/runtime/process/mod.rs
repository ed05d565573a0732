//! The process as others on this machine see it: its title in `ps`, its pidfile, and who may write to its files.

pub mod allocator;
pub mod crash;
pub mod forbidden;
pub mod foreign_blocks;
pub mod log;
pub mod oom_score;
pub mod open_files;
pub mod pages;
pub mod placement;
pub mod priority;
pub mod restart;
pub mod scheduler;
pub mod supervisor;
pub mod threads;
pub mod work_time;

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::OnceLock;

use nix::sys::signal::{SigSet, Signal};
use nix::sys::stat::{Mode, umask};
use nix::unistd::daemon;

use crate::config::Config;

/// What a title is made of and where it goes; read before the first one is written.
struct Title {
    program: String,
    config_file: String,
    /// Where the kernel has the command line: an address, and how long it is.
    place: (u64, usize),
}

static TITLE: OnceLock<Title> = OnceLock::new();
/// The umask that the node was started with.
static GIVEN_UMASK: OnceLock<Mode> = OnceLock::new();
/// The file that has this process's id.
static PIDFILE: OnceLock<PathBuf> = OnceLock::new();
/// The pidfile of a node in the background for which none is set, as in Redis.
const BACKGROUND_PIDFILE: &str = "/var/run/redis.pid";

/// Puts the title of `proc-title-template` in place of the command line, which may have passwords and can be read by every user of the
/// machine. Nothing happens with `set-proc-title no`. The first call has the file of the configuration.
///
/// # Errors
/// When the kernel does not say where the command line is, or lets nobody write there.
pub fn show_title(config: &Config, config_file: &str) -> io::Result<()> {
    if !config.set_proc_title {
        return Ok(());
    }
    if TITLE.get().is_none() {
        let program = std::env::args_os().next().unwrap_or_default().to_string_lossy().into_owned();
        let _ = TITLE.set(Title { program, config_file: config_file.to_owned(), place: command_line_place()? });
    }
    let Some(title) = TITLE.get() else { return Ok(()) };
    let (address, length) = title.place;
    let text = fill_in(&config.proc_title_template, |name| variable(name, config, title));
    let mut bytes = cut(&text, length.saturating_sub(1)).as_bytes().to_vec();
    bytes.resize(length, 0);
    File::options().write(true).open("/proc/self/mem")?.write_all_at(&bytes, address)
}

/// `arg_start` and `arg_end`, the 48th and 49th field of proc(5)'s stat.
fn command_line_place() -> io::Result<(u64, usize)> {
    let stat = std::fs::read_to_string("/proc/self/stat")?;
    // The name of the program, in brackets, is the second field and may have blanks.
    let behind_name = stat.rsplit(')').next().unwrap_or_default();
    let mut ends = behind_name.split_whitespace().skip(45).map(|field| field.parse::<u64>().unwrap_or(0));
    let (begin, end) = (ends.next().unwrap_or(0), ends.next().unwrap_or(0));
    match end.checked_sub(begin) {
        Some(length @ 1..) if begin > 0 => Ok((begin, length as usize)),
        _ => Err(io::Error::other("/proc/self/stat does not say where the command line is")),
    }
}

fn variable(name: &str, config: &Config, title: &Title) -> String {
    match name {
        "title" => title.program.clone(),
        "listen-addr" if config.main_port() == 0 => format!("unixsocket:{}", config.unixsocket),
        "listen-addr" => format!("{}:{}", config.bind.first().map_or("*", String::as_str), config.main_port()),
        "server-mode" if config.cluster_enabled => "[cluster]".to_owned(),
        "config-file" => title.config_file.clone(),
        "port" => config.port.to_string(),
        "tls-port" => config.tls_port.to_string(),
        "unixsocket" => config.unixsocket.clone(),
        _ => String::new(),
    }
}

/// Puts values in place of `{name}`; `{{` is a brace. The table of directives lets only templates pass that can be read so.
fn fill_in(template: &str, value: impl Fn(&str) -> String) -> String {
    let (mut text, mut rest) = (String::new(), template);
    while let Some((before, after)) = rest.split_once('{') {
        text.push_str(before);
        if let Some(after) = after.strip_prefix('{') {
            text.push('{');
            rest = after;
            continue;
        }
        let (name, after) = after.split_once('}').unwrap_or((after, ""));
        text.push_str(&value(name));
        rest = after;
    }
    text.push_str(rest);
    text.trim_end().to_owned()
}

/// As many whole words as there is room for: half a port would mislead.
fn cut(text: &str, length_max: usize) -> &str {
    if text.len() <= length_max {
        return text;
    }
    let end = text.rmatch_indices(' ').map(|(at, _)| at).find(|at| *at <= length_max);
    &text[..end.unwrap_or(0)]
}

/// Makes a write beyond the limit of the file size (`ulimit -f`) fail with `EFBIG`, like a write to a full disk. By
/// default, `SIGXFSZ` would end the process. Must be called before the first thread starts, which inherits the mask.
pub fn survive_file_size_limit() {
    SigSet::from(Signal::SIGXFSZ).thread_block().expect("a valid signal can be blocked");
}

/// From now on nobody but the node's own user can write to the files that it makes, whatever umask it was started with.
pub fn keep_files_from_others() {
    // The umask can only be read by setting it.
    let others = Mode::S_IWGRP | Mode::S_IWOTH;
    let given = umask(others);
    umask(given | others);
    let _ = GIVEN_UMASK.set(given);
}

/// The permissions of a unix socket for which none are set: those that the umask at the start gives. Who may not write to it cannot connect.
pub fn socket_permissions() -> u32 {
    0o777 & !GIVEN_UMASK.get().map_or(0o022, |given| given.bits())
}

/// Goes on in the background: in a session of its own, with `/dev/null` for the standard streams. The process that was started ends
/// successfully at once. Must be called before the first thread is started.
///
/// # Errors
/// One line: there can be no second process, or no `/dev/null`.
pub fn detach(config: &mut Config) -> Result<(), String> {
    let (keeps_folder, keeps_streams) = (true, false);
    daemon(keeps_folder, keeps_streams).map_err(|error| format!("Can't go on in the background: {error}"))?;
    if config.pidfile.is_empty() {
        config.pidfile = BACKGROUND_PIDFILE.to_owned();
    }
    Ok(())
}

/// Tells the log that clients are served, once for each kind of connection as Redis does.
pub fn log_readiness(config: &Config) {
    if config.port != 0 {
        tracing::info!("Ready to accept connections tcp");
    }
    if !config.unixsocket.is_empty() {
        tracing::info!("Ready to accept connections unix");
    }
    if config.tls_port != 0 {
        tracing::info!("Ready to accept connections tls");
    }
}

/// Writes `pidfile`. A node that cannot goes on, as Redis does.
pub fn write_pidfile(config: &Config) {
    if config.pidfile.is_empty() {
        return;
    }
    // `dir` may change.
    let path = std::path::absolute(&config.pidfile).unwrap_or_else(|_| config.pidfile.clone().into());
    match std::fs::write(&path, format!("{}\n", std::process::id())) {
        Ok(()) => _ = PIDFILE.set(path),
        Err(error) => tracing::warn!("Failed to write PID file '{}': {error}", config.pidfile),
    }
}

/// Ends the process as one that has crashed. Its pidfile goes.
pub fn abort() -> ! {
    log::flush();
    remove_pidfile();
    crash::expect_abort();
    std::process::abort()
}

fn remove_pidfile() {
    if let Some(path) = PIDFILE.get() {
        let _ = std::fs::remove_file(path);
    }
}

/// Ends the process. Its pidfile goes.
pub fn exit(status: u8) -> ! {
    log::flush();
    remove_pidfile();
    std::process::exit(status.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_title_has_values_for_its_variables_and_whole_words() {
        let value = |name: &str| if name == "server-mode" { String::new() } else { name.to_uppercase() };
        assert_eq!(fill_in("{title} {listen-addr} {server-mode}", value), "TITLE LISTEN-ADDR");
        assert_eq!(fill_in("a {{b} {port}", value), "a {b} PORT");
        assert_eq!((cut("slotcore *:6379", 15), cut("slotcore *:6379", 14)), ("slotcore *:6379", "slotcore"));
        assert_eq!((cut("slotcore *:6379", 8), cut("slotcore *:6379", 7)), ("slotcore", ""));
    }
}
